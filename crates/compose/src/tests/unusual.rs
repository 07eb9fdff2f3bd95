//! Files that Compose accepts, and that need a remark or a refusal here.

use model::service::job::OnLost;

use super::*;

/// A stack whose service `a` has these keys, with more at the top level.
fn with(keys: &str, top: &str) -> Result<Stack, InputError> {
    let text = format!("services:\n  a: {{ {keys} }}\n{top}");
    stack(&["compose.yaml"], &[("compose.yaml", &text), ("empty", "")])
}

fn refusal(keys: &str, top: &str) -> String {
    with(keys, top).unwrap_err().to_string()
}

#[test]
fn what_a_deployment_would_refuse_is_refused_when_it_is_read() {
    let secret = "secrets: { pw: { file: ./empty } }";
    assert!(refusal("image: a:1, secrets: [pw]", secret).contains("secrets.pw.file: it has 0 bytes"));
    assert!(with("image: a:1", secret).unwrap().files.is_empty(), "nobody mounts it");
    assert!(refusal("image: '', build: .", "").contains("services.a.image: nodes pull images"));
}

#[test]
fn a_job_without_replicas_is_refused_in_the_words_of_the_file() {
    let other = "  b: { image: b:1, depends_on: { a: { condition: service_completed_successfully } } }";
    let said = refusal("image: a:1, deploy: { replicas: 0 }", other);
    assert!(said.contains("turn it off with a profile") && !said.contains("completions"), "{said}");
}

#[test]
fn an_empty_search_domain_and_a_hundred_and_one_ports_are_taken() {
    let stack = with("image: a:1, dns_search: '', ports: ['5000-5100:5000-5100/udp']", "").unwrap();
    assert_eq!(stack.services[0].ports.len(), 101);
}

#[test]
fn the_networks_of_the_engine_need_no_ports_and_no_network_of_the_cluster() {
    let host = with("image: a:1, network_mode: host, ports: ['80:80', '53:53/udp']", "").unwrap();
    assert!(matches!(verdict(&host, "services.a.ports"), Verdict::Ignored(_)));
    let bridge = with("image: a:1, networks: [bridge]", "networks: { bridge: { external: true } }").unwrap();
    assert!(bridge.services[0].template.container.networks.is_empty());
    assert!(matches!(verdict(&bridge, "services.a.networks"), Verdict::Mapped(_)));
}

#[test]
fn a_sign_of_the_shell_is_named_also_without_spaces_around_it() {
    let is_named = |command: &str| {
        with(&format!("image: a:1, command: {command:?}"), "").is_err_and(|it| it.message.contains("sh -c"))
    };
    assert_eq!(["a 2>&1", "a;b", "a --url=/?b=1&c=2"].map(is_named), [true; 3]);
    assert_eq!(["sh -c 'a&&b'", "a \\;", "a \"|\""].map(is_named), [false; 3]);
}

#[test]
fn an_unset_variable_is_named_wherever_it_is_no_comment() {
    let stack = one("services:\n  a:\n    image: a:1 # it's $NOTE\n    command: |\n      a # $IN_BLOCK\n");
    let named = stack.remarks.iter().map(|remark| &*remark.path).filter(|path| path.starts_with('$'));
    assert_eq!(Vec::from_iter(named), ["${IN_BLOCK}"]);
}

#[test]
fn replicas_on_a_node_each_are_the_only_writers_of_their_volume() {
    let shared = |deploy: &str| {
        let keys = format!("image: a:1, volumes: ['d:/d'], deploy: {{ replicas: 3, {deploy} }}");
        let stack = with(&keys, "volumes: { d: {} }").unwrap();
        let is_told = stack.remarks.iter().any(|remark| remark.path == "volumes.d");
        let is_shared = stack.services[0].template.container.mounts[0].shared;
        assert_eq!(is_told, is_shared, "{deploy}");
        is_shared
    };
    assert!(!shared("placement: { max_replicas_per_node: 1 }"));
    assert!(shared("placement: { max_replicas_per_node: 2 }"));
}

#[test]
fn a_replica_that_has_a_node_and_a_volume_to_itself_stops_first() {
    let deploy = "deploy: { placement: { max_replicas_per_node: 1 }, update_config: { order: start-first } }";
    let stack = with(&format!("image: a:1, volumes: ['d:/d'], {deploy}"), "volumes: { d: {} }").unwrap();
    assert_eq!(stack.services[0].update.order, UpdateOrder::StopFirst);
    assert!(matches!(verdict(&stack, "services.a.deploy.update_config.order"), Verdict::Mapped(_)));
    let stack = with(&format!("image: a:1, {deploy}"), "").unwrap();
    assert_eq!(stack.services[0].update.order, UpdateOrder::StartFirst);
}

#[test]
fn a_host_name_that_is_not_published_is_not_promised() {
    for name in ["a.b", "etcd.{{.Task.Slot}}", "{{.Node.Hostname}}"] {
        let stack = with(&format!("image: a:1, hostname: '{name}'"), "").unwrap();
        let told = verdict(&stack, "services.a.hostname");
        assert!(matches!(told, Verdict::Mapped(text) if text.contains("own name")), "{name}: {told:?}");
    }
}

#[test]
fn a_host_name_that_another_service_has_is_told() {
    for (own, other) in [("b", "image: b:1"), ("same", "image: b:1, hostname: same")] {
        let stack = with(&format!("image: a:1, hostname: {own}"), &format!("  b: {{ {other} }}")).unwrap();
        let told = verdict(&stack, "networks.default");
        assert!(matches!(told, Verdict::Mapped(text) if text.contains(&format!("a and b are called {own}"))));
    }
}

#[test]
fn a_volume_without_a_name_belongs_to_each_slot() {
    let stack = with("image: a:1, scale: 3, volumes: ['/data', { target: /work }]", "").unwrap();
    let spec = &stack.services[0];
    let sources = spec.template.container.mounts.iter().map(|mount| &mount.source);
    assert_eq!(Vec::from_iter(sources), [&model::service::container::MountSource::Anonymous; 2]);
    assert!(spec.order().start_first);
}

#[test]
fn two_crons_take_turns_on_a_volume_and_do_not_share_it() {
    let keys = "image: a:1, volumes: ['d:/d'], x-orch: { schedule: '0 3 * * *' }";
    let stack = with(keys, &format!("  b: {{ {keys} }}\nvolumes: {{ d: {{}} }}")).unwrap();
    assert_eq!(stack.crons.len(), 2);
    assert!(stack.crons.iter().all(|cron| cron.job.template.container.has_exclusive_volume()));
}

#[test]
fn two_jobs_take_turns_on_a_volume_and_do_not_share_it() {
    let keys = "image: a:1, volumes: ['d:/d'], deploy: { mode: replicated-job }";
    let stack = with(keys, &format!("  b: {{ {keys} }}\nvolumes: {{ d: {{}} }}")).unwrap();
    assert_eq!(stack.services.len(), 2);
    assert!(stack.services.iter().all(|job| job.template.container.has_exclusive_volume()));
}

#[test]
fn a_migration_is_retried_only_if_its_file_says_so() {
    let other = "  b: { image: b:1, depends_on: { a: { condition: service_completed_successfully } } }";
    let retries = |keys: &str| {
        with(&format!("image: a:1, {keys}"), other).unwrap().services[0].template.restart.max_attempts
    };
    assert_eq!((retries(""), retries("restart: unless-stopped")), (None, None));
    assert_eq!((retries("restart: on-failure"), retries("restart: 'on-failure:5'")), (Some(3), Some(5)));
}

#[test]
fn a_migration_that_must_not_begin_twice_does_not_after_its_node_is_lost() {
    let other = "  b: { image: b:1, depends_on: { a: { condition: service_completed_successfully } } }";
    let policy = |keys: &str, top| {
        let job = with(&format!("image: a:1, {keys}"), top).unwrap().services.remove(0).job.unwrap();
        (job.on_lost, job.deadline.as_secs() / 3600)
    };
    assert_eq!(policy("", other), (OnLost::Fail, 24));
    assert_eq!(policy("restart: 'no'", other), (OnLost::Fail, 24));
    assert_eq!(policy("restart: 'no', x-orch: { on-lost: run-again }", other), (OnLost::RunAgain, 24));
    assert_eq!(policy("x-orch: { restart-condition: none }", other), (OnLost::Fail, 24));
    let own = "x-orch: { on-lost: fail, deadline: 2h, env: A=1 }";
    assert_eq!(policy(&format!("deploy: {{ mode: replicated-job }}, {own}"), ""), (OnLost::Fail, 2));
    assert!(refusal(&format!("image: a:1, {own}"), "").contains("--deadline"), "it is no job");
    assert!(refusal("image: a:1, x-orch: { deadline: soon }", other).contains("x-orch: deadline"));
}
