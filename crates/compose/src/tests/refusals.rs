//! A value that changes data or access is carried out or refused, never dropped.

use super::*;

/// A stack whose service `a` has these keys, with more at the top level.
fn with(keys: &str, top: &str) -> Result<Stack, InputError> {
    stack_of(&format!("services:\n  a: {{ image: 'a:1', {keys} }}\n{top}"))
}

/// Checks that there is one problem, at `path`, which names the file and gives `advice`.
#[track_caller]
fn check_refused(result: Result<Stack, InputError>, path: &str, advice: &str) {
    let problems = result.expect_err(path).problems;
    let [problem] = &problems[..] else { panic!("{path}: {problems:?}") };
    assert_eq!(problem.path, path);
    assert!(
        problem.message.as_str().contains(advice) && problem.message.as_str().ends_with("compose.yaml)"),
        "{problem:?}"
    );
}

#[test]
fn mount_option_that_would_be_dropped_is_refused() {
    let bind = |options: &str| format!("{{ type: bind, source: /raw, target: /raw, {options} }}");
    for (entry, key, advice) in [
        ("'/raw:/raw:readonly'", "", "write ro or rw"),
        ("'/raw:/raw:r0'", "", "write ro or rw"),
        ("'/raw:/raw:RO'", "", "write ro or rw"),
        ("'/raw:/raw:ro,rw'", "", "write one"),
        ("'d:/d:nocopy'", "", "remove nocopy"),
        (&bind("bind: { propagation: slavish }"), ".bind.propagation", "rslave"),
        (&bind("bind: { recursive: disabled }"), ".bind.recursive", "submounts"),
        (&bind("bind: { selinux: y }"), ".bind.selinux", "z, Z"),
        (&bind("tmpfs: { size: 1m }"), ".tmpfs", "type: tmpfs"),
        ("{ source: d, target: /d, volume: { nocopy: true } }", ".volume.nocopy", "remove nocopy"),
        ("{ type: tmpfs, source: d, target: /d }", ".source", "type: volume"),
    ] {
        let result = with(&format!("volumes: [{entry}]"), "volumes: { d: {} }");
        check_refused(result, &format!("services.a.volumes[0]{key}"), advice);
    }
}

#[test]
fn service_key_that_would_be_dropped_is_refused() {
    for (keys, key, advice) in [
        ("volumes_from: [db]", "volumes_from", "named volumes"),
        ("runtime: runsc", "runtime", "default runtime"),
        ("userns_mode: host", "userns_mode", "engine"),
        ("cgroup: host", "cgroup", "private"),
        ("device_cgroup_rules: ['c 189:* rmw']", "device_cgroup_rules", "devices"),
        ("devices: ['esrf.fr/camera=left']", "devices", "esrf.fr/camera=1"),
        ("security_opt: ['label=type:confined_t']", "security_opt", "not known"),
        ("oom_score_adj: -500", "oom_score_adj", "0 to 1000"),
        ("entrypoint: ''", "entrypoint", "command"),
        ("command: 'migrate && serve'", "command", "sh -c"),
        ("environment: ['DB_PASSWORD change-me']", "environment", "NAME=VALUE"),
        ("extra_hosts: ['db:192.0.2.1', 'db:192.0.2.2']", "extra_hosts", "write one"),
        ("external_links: ['other_db:db']", "external_links", "external: true"),
        ("networks: { default: { ipv4_address: 10.5.0.2 } }", "networks.default.ipv4_address", "name"),
        ("deploy: { mode: global, replicas: 0 }", "deploy.replicas", "mode: replicated"),
        ("deploy: { endpoint_mode: dns }", "deploy.endpoint_mode", "dnsrr"),
    ] {
        check_refused(with(keys, ""), &format!("services.a.{key}"), advice);
    }
}

#[test]
fn top_level_key_that_would_be_dropped_is_refused() {
    for (top, path, advice) in [
        ("networks: { n: { driver: macvlan } }", "networks.n.driver", "publish ports"),
        ("networks: { n: { ipam: { config: [{ subnet: 10.5.0.0/24 }] } } }", "networks.n.ipam", "pool"),
        ("secrets: { s: { external: true, content: x } }", "secrets.s.content", "external"),
        ("  b: { image: 'b:1', network_mode: bridge, links: [a] }", "services.b.links", "network_mode"),
        ("networks: { n: { external: true, internal: true } }", "networks.n.internal", "remove"),
        (
            "networks: { n: { driver_opts: { com.docker.network.bridge.enable_icc: 'false' } } }",
            "networks.n.driver_opts",
            "enable_icc",
        ),
        (
            "volumes: { d: { driver_opts: { type: none, o: 'bind,noexec', device: /d } } }",
            "volumes.d.driver_opts",
            "noexec",
        ),
        (
            "configs: { c: { content: x, template_driver: golang } }",
            "configs.c.template_driver",
            "--template",
        ),
        ("secrets: { s: { content: x, environment: TAG } }", "secrets.s", "write one"),
    ] {
        check_refused(with("init: true", top), path, advice);
    }
}

#[test]
fn value_that_describes_the_default_or_changes_nothing_is_accepted() {
    let keys = "runtime: runc, cgroup: private, isolation: default, oom_kill_disable: false, post_start: [], \
                userns_mode: '${UNSET:-}', build: ., cpu_shares: 512, ports: ['0.0.0.0:80:80'], \
                volumes: ['/a:/a:ro,z,cached,rprivate', { source: d, target: /d, volume: { nocopy: false } }, \
                { type: bind, source: /b, target: /b, bind: { propagation: rprivate, recursive: enabled } }]";
    let top = "volumes: { d: {} }\nnetworks: { default: { ipam: { driver: default }, enable_ipv6: false } }";
    assert!(with(keys, top).unwrap().services[0].template.container.mounts[0].read_only);
}

#[test]
fn unlimited_processes_and_labels_of_a_secret_are_carried_out() {
    for keys in ["pids_limit: -1", "deploy: { resources: { limits: { pids: -1 } } }"] {
        let stack = with(keys, "").unwrap();
        assert_eq!(stack.services[0].template.container.resources.pids_limit, 4_194_304, "{keys}");
    }
    let stack = with("secrets: [s]", "secrets: { s: { content: x, labels: { app: mx } } }").unwrap();
    assert_eq!(stack.files[0].labels["app"], "mx");
}

#[test]
fn refusal_names_the_file_that_has_the_key() {
    let files = [
        ("base.yaml", "services: { a.b: { image: 'a:1' } }"),
        ("prod.yaml", "services: { a.b: { ports: !override ['80:eighty'] } }"),
    ];
    let error = stack(&["base.yaml", "prod.yaml"], &files).unwrap_err().to_string();
    assert!(error.ends_with("prod.yaml)") && !error.contains("base.yaml"), "{error}");
}

#[test]
fn mistyped_tag_is_refused() {
    for keys in ["ports: !overide ['81:81']", "ports: [!reset '80:80']"] {
        let error = with(keys, "").unwrap_err().to_string();
        assert!(error.contains("compose.yaml") && error.contains("tag (!)"), "{error}");
    }
    with("user: !!str 1000, group_add: [!!str 5]", "").unwrap();
}

#[test]
fn env_file_line_without_an_equals_sign_is_refused_without_its_value() {
    for entry in ["typo.env", "{ path: typo.env, format: raw }"] {
        let text = format!("services: {{ a: {{ image: 'a:1', env_file: [{entry}] }} }}");
        let files = [("c.yaml", text.as_str()), ("typo.env", "DB_USER=logbook\nDB_PASSWORD change-me\n")];
        let error = stack(&["c.yaml"], &files).unwrap_err().to_string();
        assert!(error.contains("typo.env") && error.contains("DB_PASSWORD"), "{error}");
        assert!(!error.contains("change-me"), "{error}");
    }
}

#[test]
fn key_that_a_declaration_file_would_replace_is_refused() {
    let files = [
        ("compose.yaml", "services: { db: { image: 'db:1', read_only: true, x-orch: { file: db.toml } } }"),
        ("db.toml", "name = 'lab_db'\n[template.container]\nimage = 'db:1'\n"),
    ];
    check_refused(stack(&["compose.yaml"], &files), "services.db.read_only", "into that file");
}
