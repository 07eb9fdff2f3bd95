//! What teams do to their Compose files between two deployments. Without a node, services without
//! replicas are done at once, and the others wait.

use std::thread;

use tests::cluster::{Cluster, Plan, ctl::Said};

use crate::PATIENCE;
use crate::stack_history::spec;

/// Deploys stack `s`. Each service is its name and its fields; it has an image, and no replicas
/// unless it says `deploy`.
pub(crate) fn deploy(cluster: &Cluster, services: &[(&str, &str)], more: &[&str]) -> Said {
    let line = |(name, fields): &(&str, &str)| {
        let idle = if fields.contains("deploy") { "" } else { "deploy: { replicas: 0 }, " };
        format!("  {name}: {{ image: 'app:1', {idle}{fields} }}\n")
    };
    let lines: String = services.iter().map(line).collect();
    let file = tempfile::NamedTempFile::new_in(cluster.dir()).expect("a file");
    std::fs::write(&file, format!("volumes: {{ data: }}\nservices:\n{lines}")).expect("written");
    cluster.ctl().say(&[&["stack", "deploy", "-c", file.path().to_str().expect("text"), "s"], more].concat())
}

#[track_caller]
pub(crate) fn ends(said: Said, code: i32, text: &str) {
    assert!(said.code == code && said.all().contains(text), "{said:?}");
}

fn id(cluster: &Cluster, service: &str) -> String {
    let view = cluster.ctl().json(&["service", "inspect", service]).expect("it is there");
    view[0]["service"]["id"].as_str().expect("an id").to_owned()
}

#[test]
fn renamed_service_needs_prune_and_a_rollback_restores_it() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    let (port, [old, new]) = ("ports: ['8080:80']", ["environment: [DB=db]", "environment: [DB=maria]"]);
    ends(deploy(&cluster, &[("db", port), ("web", old)], &[]), 0, "");
    let db = id(&cluster, "s_db");
    let global = [("maria", port), ("web", "deploy: { mode: global }")];
    ends(deploy(&cluster, &global, &["--prune"]), 2, "stays replicated or global");
    assert_eq!(id(&cluster, "s_db"), db, "it was not removed for nothing");
    let renamed = [("maria", port), ("web", new)];
    ends(deploy(&cluster, &renamed, &[]), 5, "deploy with --prune to make room");
    ends(deploy(&cluster, &renamed, &["--prune"]), 0, "");
    ends(deploy(&cluster, &renamed, &[]), 0, "is as declared");
    ends(
        cluster.ctl().say(&["stack", "rollback", "s"]),
        0,
        "s_maria is not declared any more and was removed",
    );
    assert_eq!(spec(&cluster, "s_db")["ports"][0]["published"], 8080);
    assert_eq!(spec(&cluster, "s_web")["template"]["container"]["env"]["DB"], "db");
}

#[test]
fn another_retry_policy_repeats_no_job_and_an_unnamed_volume_keeps_the_named_one() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    let job = "deploy: { mode: replicated-job }";
    let retried = format!("{job}, restart: on-failure, x-orch: {{ on-lost: run-again }}");
    ends(deploy(&cluster, &[("job", &retried), ("db", "volumes: ['data:/data']")], &["--detach"]), 0, "");
    let first = id(&cluster, "s_job");
    ends(deploy(&cluster, &[("job", job), ("db", "volumes: ['/data']")], &["--detach"]), 0, "");
    assert_eq!(id(&cluster, "s_job"), first);
    let db = cluster.ctl().ok(&["service", "inspect", "--json", "s_db"]).expect("it is there");
    assert!(db.contains("s_data") && !db.contains("anonymous\""), "{db}");
}

#[test]
fn a_label_that_a_network_does_not_get_is_told() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    let file = cluster.dir().join("labelled.yaml");
    let run = |verb: &str, zone: &str, version: u8| {
        let web = format!("image: 'app:1', deploy: {{ replicas: 0, labels: [version={version}] }}");
        let networks = format!("networks: {{ default: {{ labels: [zone={zone}] }} }}");
        std::fs::write(&file, format!("services: {{ web: {{ {web} }} }}\n{networks}\n")).expect("written");
        cluster.ctl().say(&["stack", verb, "-c", file.to_str().expect("text"), "s"])
    };
    for version in [1, 2] {
        let said = run("deploy", "a", version);
        assert!(said.code == 0 && !said.err.contains("does not get the label"), "{said:?}");
    }
    for verb in ["diff", "deploy"] {
        ends(run(verb, "b", 2), 0, "network s_default does not get the label zone=b");
    }
}

#[test]
fn a_rollback_restores_a_dependency_that_is_gone() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    let alone = ("web", "environment: [A=1]");
    ends(deploy(&cluster, &[("db", ""), ("web", "depends_on: [db]")], &[]), 0, "");
    ends(deploy(&cluster, &[("db", ""), alone], &[]), 0, "");

    cluster.ctl().ok(&["service", "rm", "s_db"]).expect("removed");
    ends(cluster.ctl().say(&["stack", "rollback", "s"]), 0, "s_db");
    assert_eq!(spec(&cluster, "s_web")["needs"][0], "s_db");
    id(&cluster, "s_db");
}

#[test]
fn rollback_leaves_no_alias_or_port_without_its_service() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    let [live, idle] =
        ["live", "idle"].map(|alias| format!("networks: {{ default: {{ aliases: [{alias}] }} }}"));
    ends(deploy(&cluster, &[("blue", &live), ("green", &idle)], &[]), 0, "");
    ends(deploy(&cluster, &[("blue", &idle), ("green", &format!("{live}, environment: [A=1]"))], &[]), 0, "");
    ends(cluster.ctl().say(&["stack", "rollback", "s"]), 0, "");
    assert!(spec(&cluster, "s_blue")["aliases"].to_string().contains("live"));
    assert!(spec(&cluster, "s_green")["aliases"].to_string().contains("idle"));
    let port = "ports: ['8080:80']";
    ends(deploy(&cluster, &[("green", port)], &["--prune"]), 0, "");
    ends(deploy(&cluster, &[("green", "environment: [A=2]"), ("new", port)], &[]), 0, "");
    ends(cluster.ctl().say(&["stack", "rollback", "s"]), 0, "s_new is not declared any more");
    assert_eq!(spec(&cluster, "s_green")["ports"][0]["published"], 8080);
}

#[test]
fn slow_deployment_does_not_prune_what_a_later_one_has_declared() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    let slow = ("slow", "environment: [A=1], deploy: { replicas: 1 }");
    ends(deploy(&cluster, &[("slow", ""), ("x", "")], &[]), 0, "");
    let said = thread::scope(|scope| {
        let earlier = scope.spawn(|| deploy(&cluster, &[slow], &["--prune", "--timeout", "60s"]));
        let shown = || cluster.ctl().ok(&["service", "ls"]).ok().filter(|list| list.contains("0/1"));
        cluster.ask("its release", PATIENCE, shown).expect("it begins");
        ends(deploy(&cluster, &[slow, ("x", "environment: [A=1]")], &["--detach"]), 0, "");
        cluster.ctl().ok(&["scale", "s_slow=0"]).expect("its release is done");
        earlier.join().expect("it ends")
    });
    ends(said, 5, "revision 2 of stack s: superseded");
    id(&cluster, "s_x");
}

/// Deploys these with `--prune`, and `meanwhile` acts during the release of `slow`, which it has to
/// end.
fn deploy_during(cluster: &Cluster, services: &[(&str, &str)], meanwhile: impl FnOnce()) -> Said {
    let services = [services, &[("slow", "environment: [A=1], deploy: { replicas: 1 }")]].concat();
    thread::scope(|scope| {
        let deploying = scope.spawn(|| deploy(cluster, &services, &["--prune", "--timeout", "60s"]));
        let shown = || cluster.ctl().ok(&["service", "ls"]).ok().filter(|list| list.contains("0/1"));
        cluster.ask("its release", PATIENCE, shown).expect("it begins");
        meanwhile();
        deploying.join().expect("it ends")
    })
}

#[test]
fn failed_deployment_takes_back_only_its_own_changes() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    let ctl = cluster.ctl();
    ends(deploy(&cluster, &[("a", "ports: ['8080:80']"), ("slow", "")], &[]), 0, "");
    let said = deploy_during(&cluster, &[("a", "ports: ['8081:80']")], || {
        ctl.ok(&["scale", "--detach", "s_a=3"]).expect("scaled");
        ctl.ok(&["service", "update", "--detach", "--label-add", "k=v", "s_a"]).expect("labelled");
        ctl.ok(&["deploy", "abort", "--detach", "s_slow"]).expect("it goes back");
        let is_back = || Some(spec(&cluster, "s_a")).filter(|spec| spec["ports"][0]["published"] == 8080);
        let spec = cluster.ask("the former port", PATIENCE, is_back).expect("it is restored");
        assert_eq!(spec["mode"]["replicated"], 3);
        assert_eq!(spec["labels"]["k"], "v");
        ctl.ok(&["scale", "s_a=0"]).expect("it is ready");
    });
    ends(said, 3, "revision 2 of stack s was rolled back");
}

#[test]
fn prune_spares_what_was_made_or_declared_during_the_release() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    let ctl = cluster.ctl();
    let early = "x-orch: { schedule: '0 3 * * *' }, deploy: {}";
    ends(
        deploy(&cluster, &[("slow", ""), ("x", ""), ("c", early), ("gone", early), ("old", early)], &[]),
        0,
        "",
    );
    let said = deploy_during(&cluster, &[], || {
        ctl.ok(&["cron", "rm", "s-gone"]).expect("removed");
        ctl.ok(&["service", "rm", "s_x"]).expect("removed");
        ctl.ok(&["service", "create", "--name", "s_x", "--replicas", "0", "app:1"]).expect("made");
        ctl.ok(&["cron", "rm", "s-c"]).expect("removed");
        ctl.ok(&[
            "cron",
            "set",
            "--name",
            "s-c",
            "--label",
            "com.docker.stack.namespace=s",
            "--schedule",
            "0 4 * * *",
            "app:1",
        ])
        .expect("made");
        ctl.ok(&["scale", "s_slow=0"]).expect("its release is done");
    });
    ends(said, 0, "cron s-old is not declared any more and was removed");
    id(&cluster, "s_x");
    assert!(ctl.ok(&["cron", "ls"]).expect("a list").contains("s-c"));
}

#[test]
fn replacing_a_job_spares_what_has_taken_its_name_during_the_release() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    let ctl = cluster.ctl();
    let job = |word| format!("deploy: {{ mode: replicated-job }}, depends_on: [slow], command: [{word}]");
    let app = ("app", "depends_on: { job: { condition: service_completed_successfully } }");
    ends(deploy(&cluster, &[("slow", ""), ("job", &job("one")), app], &["--detach"]), 0, "");
    let mut other = String::new();
    let said = deploy_during(&cluster, &[("job", &job("two")), app], || {
        ctl.ok(&["service", "rm", "s_job"]).expect("removed");
        ctl.ok(&["service", "create", "--name", "s_job", "--replicas", "0", "app:1"]).expect("made");
        other = id(&cluster, "s_job");
        ctl.ok(&["scale", "s_slow=0"]).expect("its release is done");
    });
    ends(said, 1, "exists already");
    assert_eq!(id(&cluster, "s_job"), other);
}

#[test]
fn way_back_spares_what_has_taken_the_name_of_a_removed_service() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    let (ctl, port) = (cluster.ctl(), "ports: ['8080:80']");
    ends(deploy(&cluster, &[("db", port), ("slow", "")], &[]), 0, "");
    let mut other = String::new();
    let said = deploy_during(&cluster, &[("maria", port)], || {
        ctl.ok(&["service", "create", "--name", "s_db", "--replicas", "0", "app:1"]).expect("made");
        other = id(&cluster, "s_db");
        ctl.ok(&["deploy", "abort", "--detach", "s_slow"]).expect("it goes back");
    });
    ends(said, 3, "service s_db was changed or removed during the deployment");
    assert_eq!(id(&cluster, "s_db"), other);
}

#[test]
fn change_beside_a_paused_release_does_not_pass_for_its_arrival() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    let (ctl, prune) = (cluster.ctl(), ["--prune", "--timeout", "30s"]);
    let new = |replicas| format!("environment: [A=1], deploy: {{ replicas: {replicas} }}");
    ends(deploy(&cluster, &[("web", ""), ("old", "")], &[]), 0, "");
    ends(deploy(&cluster, &[("web", &new(1)), ("old", "")], &["--detach"]), 0, "");
    ctl.ok(&["deploy", "pause", "s_web"]).expect("paused");
    let said = deploy(&cluster, &[("web", &new(1))], &prune);
    assert!(!said.all().contains("rolled back"), "{said:?}");
    ends(said, 3, "orchctl deploy resume s_web");
    ends(deploy(&cluster, &[("web", &new(0))], &prune), 3, "is paused");
    id(&cluster, "s_old");
    let update = ["service", "update", "--update-progress-deadline", "60s", "--timeout", "30s", "s_web"];
    ends(ctl.say(&update), 3, "orchctl deploy resume s_web");
    ctl.ok(&["service", "rollback", "--detach", "s_web"]).expect("taken back");
    ends(ctl.say(&["service", "history", "s_web"]), 0, "it was paused: paused by");
}

#[test]
fn a_service_gets_no_release_when_its_dependency_is_rolled_back() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    let ctl = cluster.ctl();
    let service = |replicas, more| format!("environment: [A=1], deploy: {{ replicas: {replicas} }}{more}");
    let both = |replicas| [service(replicas, ""), service(replicas, ", depends_on: [db]")];
    ends(deploy(&cluster, &[("db", ""), ("web", "depends_on: [db]")], &[]), 0, "");
    let [db, web] = both(1);
    ends(deploy(&cluster, &[("db", &db), ("web", &web)], &["--detach"]), 0, "");
    ctl.ok(&["deploy", "abort", "--detach", "s_db"]).expect("aborted");
    let is_back =
        || ctl.ok(&["why", "s"]).ok().filter(|why| why.contains("revision 2 of stack s: rolled-back"));
    cluster.ask("the rollback", PATIENCE, is_back).expect("it ends");
    assert_eq!(cluster.service("s_web").expect("a service")["service"]["template"], 1);
    let [db, web] = both(0);
    ends(deploy(&cluster, &[("db", &db), ("web", &web)], &["--timeout", "30s"]), 0, "");
}

#[test]
fn what_is_printed_is_applied_unchanged_and_a_stack_of_crons_is_listed() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    let ctl = cluster.ctl();
    let applied = |name: &str, words: &[&str]| {
        let file = cluster.dir().join(name);
        std::fs::write(&file, ctl.command(words).output().expect("it runs").stdout).expect("written");
        ctl.ok(&["apply", "--detach", "-f", file.to_str().expect("text")]).expect("applied")
    };
    let cron = ("dump", "x-orch: { schedule: '0 3 * * *' }, deploy: {}");
    ends(deploy(&cluster, &[cron], &[]), 0, "");
    assert_eq!(ctl.ok(&["stack", "ls", "--quiet"]).expect("a list").trim(), "s");
    ends(deploy(&cluster, &[cron, ("db", ""), ("web", "")], &[]), 0, "");
    assert_eq!(applied("s.toml", &["stack", "export", "s"]).matches(" unchanged").count(), 3);
    let value = cluster.dir().join("value");
    std::fs::write(&value, "last line  \n\n\n").expect("written");
    ctl.ok(&["config", "create", "c", value.to_str().expect("text")]).expect("a config");
    assert_eq!(applied("c.yaml", &["get", "config", "c", "-o", "yaml"]).trim(), "config/c unchanged");
}

#[test]
fn second_deployment_knows_what_the_managers_have_added_and_says_what_stays() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    let ctl = cluster.ctl();
    ctl.ok(&["network", "create", "mx", "--label", "app=mx", "--default"]).expect("a network");
    assert_eq!(ctl.say_to(&["secret", "create", "db", "-"], "one").code, 0);
    let deploy = |image: &str| {
        let text = format!(
            "secrets: {{ db: {{ external: true }} }}\nservices:\n  \
             web: {{ image: 'app:1', network_mode: bridge, deploy: {{ replicas: 0, labels: {{ app: mx }} }} }}\n  \
             migrate: {{ image: '{image}', secrets: [db], deploy: {{ mode: replicated-job }} }}\n  \
             dump: {{ image: 'app:1', x-orch: {{ schedule: '0 3 * * *' }} }}\n"
        );
        let file = cluster.dir().join("compose.yaml");
        std::fs::write(&file, text).expect("written");
        ctl.say(&["stack", "deploy", "--detach", "-c", file.to_str().expect("text"), "s"])
    };
    let web =
        || ctl.json(&["service", "inspect", "s_web"]).expect("it is there")[0]["service"]["spec"].clone();
    ends(deploy("app:1"), 0, "");
    let first = web();
    assert_eq!(ctl.say_to(&["secret", "update", "db", "-"], "two").code, 0);
    ctl.ok(&["cron", "suspend", "s-dump"]).expect("suspended");
    ends(deploy("app:2"), 0, "cron s-dump stays suspended");
    assert_eq!(web(), first);
}

#[test]
fn apply_and_delete_warn_as_the_commands_of_a_service_do() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    let ctl = cluster.ctl();
    ends(deploy(&cluster, &[("db", ""), ("web", "depends_on: [db]")], &[]), 0, "");
    ctl.ok(&["service", "update", "--image", "app:2", "--replicas", "1", "--detach", "s_web"])
        .expect("begun");
    ctl.ok(&["deploy", "pause", "s_web"]).expect("paused");
    let mut declared = ctl.json(&["get", "service", "s_web"]).expect("a declaration");
    declared["template"]["container"]["env"] = serde_json::json!({ "A": "1" });
    let file = cluster.dir().join("web.json");
    std::fs::write(&file, declared.to_string()).expect("written");
    ends(
        ctl.say(&["apply", "--detach", "-f", file.to_str().expect("text")]),
        0,
        "brings its image app:2 to all replicas",
    );
    ends(ctl.say(&["delete", "service", "s_db"]), 0, "service s_web needs s_db");
}

#[test]
fn rollback_after_a_failed_deployment_warns_or_with_once_leaves_the_good_one() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    ends(deploy(&cluster, &[("web", "")], &[]), 0, "");
    ends(deploy(&cluster, &[("web", "environment: [A=1]")], &[]), 0, "");
    let failing = "environment: [A=2], deploy: { replicas: 1 }, x-orch: { update-progress-deadline: 1s }";
    ends(deploy(&cluster, &[("web", failing)], &["--timeout", "60s"]), 3, "was rolled back");
    let ctl = cluster.ctl();
    let has_good = || ctl.ok(&["stack", "export", "s"]).expect("declarations").contains("A = \"1\"");
    ends(ctl.say(&["stack", "rollback", "--once", "s"]), 0, "was rolled back already");
    assert!(has_good());
    ends(ctl.say(&["stack", "rollback", "s"]), 0, "restores the good revision before the current one");
    assert!(!has_good());
}

#[test]
fn rollback_after_a_failed_deployment_takes_no_service_back_by_two() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    let new = "environment: [A=1]";
    ends(deploy(&cluster, &[("api", ""), ("web", "")], &[]), 0, "");
    ends(deploy(&cluster, &[("api", ""), ("web", new)], &[]), 0, "");
    ends(deploy(&cluster, &[("api", new), ("web", "environment: [A=1], ports: ['8080:80']")], &[]), 0, "");
    let failing = "environment: [A=2], deploy: { replicas: 1 }, x-orch: { update-progress-deadline: 1s }";
    ends(deploy(&cluster, &[("api", new), ("web", failing)], &["--timeout", "60s"]), 3, "was rolled back");
    ends(cluster.ctl().say(&["stack", "rollback", "s"]), 0, "s_api");
    let declared = cluster.ctl().ok(&["stack", "export", "s"]).expect("declarations");
    assert_eq!(declared.matches("A = \"1\"").count(), 1, "{declared}");
}

#[test]
fn repeated_rollback_with_once_ends_as_its_way_back_does() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    ends(deploy(&cluster, &[("web", "")], &[]), 0, "");
    ends(deploy(&cluster, &[("web", "environment: [A=1]")], &[]), 0, "");
    let ctl = cluster.ctl();
    ctl.ok(&["scale", "--detach", "s_web=1"]).expect("a replica that finds no node");
    ctl.ok(&["stack", "rollback", "--once", "--detach", "s"]).expect("on its way back");
    let again = |time| ctl.say(&["stack", "rollback", "--once", "--timeout", time, "s"]);
    ends(again("1s"), 7, "");
    ctl.ok(&["deploy", "pause", "s_web"]).expect("paused");
    ends(again("30s"), 3, "orchctl deploy resume s_web");
}

#[test]
fn rollback_fails_when_another_release_takes_its_place() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    ends(deploy(&cluster, &[("web", "")], &[]), 0, "");
    ends(deploy(&cluster, &[("web", "environment: [A=1]")], &[]), 0, "");
    let ctl = cluster.ctl();
    ctl.ok(&["scale", "--detach", "s_web=1"]).expect("a replica that finds no node");
    let release = || ctl.json(&["service", "inspect", "s_web"]).ok()?[0]["service"]["template"].as_u64();
    let left = release().expect("its release");
    let said = thread::scope(|scope| {
        let returning = scope.spawn(|| cluster.ctl().say(&["stack", "rollback", "--timeout", "60s", "s"]));
        cluster.ask("its way back", PATIENCE, || release().filter(|now| *now > left)).expect("it begins");
        ctl.ok(&["service", "update", "--detach", "--replicas", "0", "--env-add", "A=2", "s_web"])
            .expect("updated");
        returning.join().expect("it ends")
    });
    ends(said, 5, "service s_web was changed or removed during the deployment");
}

#[test]
fn rollback_that_was_cut_short_waits_for_the_service_that_went_first() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    let new = "environment: [A=1]";
    ends(deploy(&cluster, &[("db", ""), ("web", "")], &[]), 0, "");
    ends(deploy(&cluster, &[("db", new), ("web", new)], &[]), 0, "");
    let ctl = cluster.ctl();
    ctl.ok(&["scale", "--detach", "s_db=1"]).expect("a replica that finds no node");
    ctl.ok(&["service", "rollback", "--detach", "s_db"]).expect("on its way back");
    ctl.ok(&["deploy", "pause", "s_db"]).expect("paused");
    let said = ctl.say(&["stack", "rollback", "--once", "--timeout", "30s", "s"]);
    ends(said, 3, "orchctl deploy resume s_db");
    let declared = ctl.ok(&["stack", "export", "s"]).expect("declarations");
    assert!(!declared.contains("A = \"1\""), "the other one has followed: {declared}");
}

#[test]
fn diff_foretells_no_refusal_for_what_the_deployment_makes_first() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    ends(deploy(&cluster, &[("web", "")], &[]), 0, "");
    let file = cluster.dir().join("next.yaml");
    for (used, declared) in
        [("networks: [n]", "networks: { n: }"), ("configs: [c]", "configs: { c: { content: x } }")]
    {
        let text = format!("services: {{ web: {{ image: 'app:1', {used} }} }}\n{declared}");
        std::fs::write(&file, text).expect("written");
        let said = cluster.ctl().say(&["stack", "diff", "-c", file.to_str().expect("text"), "s"]);
        assert!(
            said.code == 0 && said.out.contains("service web") && !said.out.contains("refused"),
            "{said:?}"
        );
    }
}

#[test]
fn change_by_hand_is_no_drift_once_the_files_have_it_and_are_deployed() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    let ctl = cluster.ctl();
    ends(deploy(&cluster, &[("web", "")], &[]), 0, "");
    ctl.ok(&["service", "update", "--force", "--env-add", "A=1", "s_web"]).expect("updated");
    ends(ctl.say(&["stack", "drift", "s"]), 1, "web was changed");
    ends(deploy(&cluster, &[("web", "environment: [A=1]")], &[]), 0, "is as declared");
    ends(ctl.say(&["stack", "drift", "s"]), 0, "is as it was deployed");
}

#[test]
fn files_that_adopt_a_manual_change_need_no_update_that_a_newer_policy_would_refuse() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    let (ctl, services) = (cluster.ctl(), ["db", "web"].map(|name| (name, "environment: [A=1]")));
    ends(deploy(&cluster, &[("db", ""), ("web", "")], &[]), 0, "");
    for service in ["s_db", "s_web"] {
        ctl.ok(&["service", "update", "--force", "--env-add", "A=1", service]).expect("updated");
    }
    ctl.ok(&["policy", "set", "db", "--service", "s_db", "--image", "registry.example/*"]).expect("set");
    ends(deploy(&cluster, &services, &[]), 0, "is as declared");
    ends(ctl.say(&["stack", "drift", "s"]), 0, "is as it was deployed");
    let refusals = ctl.ok(&["audit", "ls", "--verdict", "refused"]).expect("a list");
    assert!(!refusals.contains("require.images"), "{refusals}");
}

#[test]
fn empty_name_is_not_taken_for_none() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    ends(cluster.ctl().say(&["stack", "deploy", "--prune", "-c", "compose.yaml", ""]), 2, "[STACK]");
}

#[test]
fn deployment_that_waits_its_turn_ends_when_somebody_takes_the_one_before_back() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    let ctl = cluster.ctl();
    ends(deploy(&cluster, &[("web", "")], &[]), 0, "");
    ends(deploy(&cluster, &[("web", "environment: [A=1], deploy: { replicas: 1 }")], &["--detach"]), 0, "");
    let log = cluster.dir().join("waiter.log");
    let mut waiter = ctl.command(&["deploy", "s_web", "--image", "app:2", "--wait-busy", "60s", "--detach"]);
    let mut waiter = waiter.stderr(std::fs::File::create(&log).expect("a file")).spawn().expect("it starts");
    let said = || std::fs::read_to_string(&log).unwrap_or_default();
    cluster
        .ask("its wait", PATIENCE, || said().contains("waiting for its end").then_some(()))
        .expect("it waits");
    ctl.ok(&["service", "rollback", "--timeout", "30s", "s_web"]).expect("it is back");
    assert_eq!(waiter.wait().expect("it ends").code(), Some(5), "{}", said());
    assert!(said().contains("has taken back release 2"), "{}", said());
}

#[test]
fn second_deployment_does_not_bring_again_the_release_that_has_gone_back_under_it() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    let ctl = cluster.ctl();
    let bad = |replicas| format!("environment: [BAD=1], deploy: {{ replicas: {replicas} }}");
    ends(deploy(&cluster, &[("web", "")], &[]), 0, "");
    ends(deploy(&cluster, &[("web", &bad(1))], &["--detach"]), 0, "");
    let said = thread::scope(|scope| {
        let second = scope.spawn(|| deploy(&cluster, &[("web", &bad(2))], &["--timeout", "60s"]));
        let shown = || ctl.ok(&["service", "ls"]).ok().filter(|list| list.contains("0/2"));
        cluster.ask("its count", PATIENCE, shown).expect("it is declared");
        ctl.ok(&["deploy", "abort", "--detach", "s_web"]).expect("it goes back");
        ctl.ok(&["scale", "s_web=0"]).expect("it is back");
        second.join().expect("it ends")
    });
    ends(said, 3, "");
    let view = ctl.json(&["service", "inspect", "s_web"]).expect("it is there");
    assert!(!view[0]["service"]["spec"].to_string().contains("BAD"), "{view}");
}

#[test]
fn one_of_two_writers_gives_the_volume_up_or_is_pruned() {
    // Writers meet only where there is a node.
    let cluster = Cluster::start(Plan::preview(1, 1)).expect("a manager and a node");
    let (writes, reads) = ("volumes: ['data:/d']", "volumes: ['data:/d:ro']");
    ends(deploy(&cluster, &[("a", writes), ("db", writes), ("side", writes)], &[]), 0, "");
    let said = deploy(&cluster, &[("a", reads), ("db", writes)], &["--prune"]);
    ends(said, 0, "s_side is not declared any more");
    ends(deploy(&cluster, &[("a", reads), ("db", ""), ("heir", writes)], &[]), 0, "");
    ends(cluster.ctl().say(&["service", "rollback", "s_db"]), 5, "service s_heir's by now");
    ends(cluster.ctl().say(&["stack", "rollback", "s"]), 0, "s_heir is not declared any more");
    // Services are listed by their random ids: most likely the giver stands before a taker.
    let names = ["v1", "v2", "v3", "v4", "v5"];
    let with_writer = |writer| names.map(|name| (name, if name == writer { writes } else { "" }));
    ends(deploy(&cluster, &with_writer("v1"), &["--prune"]), 0, "");
    for taker in &names[1..] {
        ends(deploy(&cluster, &with_writer(taker), &[]), 0, "");
        ends(cluster.ctl().say(&["stack", "rollback", "s"]), 0, "s_v1");
    }
}

#[test]
fn port_that_has_moved_between_two_services_goes_back_with_them() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    let [with, without] = ["ports: ['8080:80']", "environment: [A=1]"];
    ends(deploy(&cluster, &[("a", with), ("b", "")], &[]), 0, "");
    let taker = "environment: [A=1], ports: ['8080:80']";
    // The taker needs the giver, so it goes back last.
    ends(deploy(&cluster, &[("a", without), ("b", &format!("{taker}, depends_on: [a]"))], &[]), 0, "");
    ends(cluster.ctl().say(&["stack", "rollback", "s"]), 0, "");
    let published = |name| {
        let view = cluster.ctl().json(&["service", "inspect", name]).expect("it is there");
        view[0]["service"]["spec"]["ports"].as_array().map_or(0, Vec::len)
    };
    assert_eq!(["s_a", "s_b"].map(published), [1, 0]);
}

#[test]
fn no_service_goes_back_if_one_would_be_refused() {
    let cluster = Cluster::start(Plan::preview(1, 1)).expect("a manager and a node");
    ends(deploy(&cluster, &[("db", "volumes: ['data:/d']"), ("web", "")], &[]), 0, "");
    ends(deploy(&cluster, &[("db", ""), ("web", "environment: [A=1]")], &[]), 0, "");
    let heir =
        ["service", "create", "--name", "heir", "--replicas", "0", "--mount", "src=s_data,dst=/d", "app:1"];
    cluster.ctl().ok(&heir).expect("the volume is free");
    ends(cluster.ctl().say(&["stack", "rollback", "s"]), 2, "nothing of stack s was changed");
    ends(deploy(&cluster, &[("db", ""), ("web", "environment: [A=1]")], &[]), 0, "is as declared");
}

#[test]
fn rollback_warns_of_a_port_that_keeps_its_new_target() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    ends(deploy(&cluster, &[("web", "ports: ['8080:80']")], &[]), 0, "");
    ends(deploy(&cluster, &[("web", "environment: [A=1], ports: ['9090:81']")], &[]), 0, "");
    let said = cluster.ctl().say(&["service", "rollback", "s_web", "--to", "1"]);
    ends(said, 0, "port 9090 still leads to 81, and the older release was published as 8080:80");
}

#[test]
fn what_is_external_and_not_there_is_named_before_anything_changes() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    let ctl = cluster.ctl();
    let text = "networks: { edge: { external: true } }\nsecrets: { key: { external: true } }\nservices:\n  \
                db: { image: 'app:1' }\n  web: { image: 'app:1', networks: [edge], secrets: [key] }\n";
    let file = cluster.dir().join("compose.yaml");
    std::fs::write(&file, text).expect("written");
    let file = file.to_str().expect("text");
    let deploy = || ctl.say(&["stack", "deploy", "--detach", "-c", file, "s"]);
    ends(ctl.say(&["stack", "diff", "-c", file, "s"]), 0, "orchctl network create edge");
    ends(deploy(), 2, "orchctl secret create key");
    std::fs::write(file, text.replace("[key]", "[key], x-orch: { schedule: '0 3 * * *' }")).expect("written");
    ends(deploy(), 2, "orchctl secret create key");
    std::fs::write(file, text).expect("written");
    assert!(!ctl.ok(&["network", "ls"]).expect("a list").contains("s_default"));
    ctl.ok(&["network", "create", "edge"]).expect("a network");
    assert_eq!(ctl.say_to(&["secret", "create", "key", "-"], "one").code, 0);
    ends(deploy(), 0, "");
}

#[test]
fn external_volume_that_no_node_has_is_refused_until_it_is_confirmed() {
    let cluster = Cluster::start(Plan::preview(1, 1)).expect("a manager and a node");
    let deploy =
        || deploy_below(&cluster, "s", "volumes: { dta: { external: true } }", "volumes: ['dta:/data']");
    ends(deploy(), 2, "orchctl volume set-home dta NODE --confirm dta");
    assert!(!cluster.ctl().ok(&["service", "ls"]).expect("a list").contains("s_web"));
    let confirm = ["volume", "set-home", "dta", cluster.node(0).name(), "--confirm", "dta"];
    cluster.ctl().ok(&confirm).expect("confirmed");
    ends(deploy(), 0, "");
}

/// Deploys a stack with a service that has `fields`, below the keys of the `top` level.
pub(crate) fn deploy_below(cluster: &Cluster, stack: &str, top: &str, fields: &str) -> Said {
    let file = cluster.dir().join("compose.yaml");
    let service = format!("web: {{ image: 'app:1', deploy: {{ replicas: 0 }}, {fields} }}");
    std::fs::write(&file, format!("{top}\nservices:\n  {service}\n")).expect("written");
    cluster.ctl().say(&["stack", "deploy", "--prune", "-c", file.to_str().expect("text"), stack])
}

#[test]
fn what_has_become_external_or_cannot_be_read_is_not_pruned() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    let own = "networks: { edge: }\nsecrets: { key: { content: a } }\nconfigs: { page: { content: b } }";
    ends(deploy_below(&cluster, "s", own, ""), 0, "");
    let others = "networks: { edge: { external: true, name: s_edge } }\n\
                  secrets: { key: { external: true, name: s_key } }\nconfigs: { page: { file: absent } }";
    let said = deploy_below(&cluster, "s", others, "");
    assert!(said.code == 0 && !said.all().contains("not declared any more"), "{said:?}");
    ends(deploy_below(&cluster, "s", "", ""), 0, "secret s_key is not declared any more and was removed");
}

#[test]
fn secret_that_another_stack_mounts_keeps_nothing_else_of_a_removed_one() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    let ctl = cluster.ctl();
    ends(deploy_below(&cluster, "s", "secrets: { key: { content: a }, own: { content: b } }", ""), 0, "");
    ends(deploy_below(&cluster, "t", "secrets: { s_key: { external: true } }", "secrets: [s_key]"), 0, "");
    ends(ctl.say(&["stack", "rm", "s"]), 5, "\"t_web\" mounts it");
    assert!(!ctl.ok(&["secret", "ls"]).expect("a list").contains("s_own"));
    assert!(!ctl.ok(&["network", "ls"]).expect("a list").contains("s_default"));
    ends(ctl.say(&["stack", "rm", "t", "s"]), 0, "");
}

#[test]
fn diff_names_the_services_of_others_that_get_a_new_value_and_a_refusal_gives_them_none() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    ends(deploy_below(&cluster, "s", "secrets: { key: { content: a } }", "secrets: [key]"), 0, "");
    ends(deploy_below(&cluster, "t", "secrets: { s_key: { external: true } }", "secrets: [s_key]"), 0, "");
    let text = "secrets: { key: { content: b } }\n\
                services: { web: { image: 'app:1', secrets: [key], privileged: true } }";
    let run = |verb: &str| cluster.ctl().say_to(&["stack", verb, "-c", "-", "s"], text);
    ends(run("diff"), 0, "also those of t_web: at once");
    ends(run("deploy"), 4, "nothing of stack s was changed");
    assert_eq!(spec(&cluster, "t_web")["template"]["container"]["secrets"][0]["version"], 1);
}

#[test]
fn diff_foretells_what_is_refused_of_new_services_and_crons() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    let (ctl, file) = (cluster.ctl(), cluster.dir().join("compose.yaml"));
    let diff = |fields: &str| {
        let services = format!("a: {{ image: 'app:1' }}, b: {{ image: 'app:1', configs: [c], {fields} }}");
        let text = format!("configs: {{ c: {{ content: x }} }}\nservices: {{ {services} }}");
        std::fs::write(&file, text).expect("written");
        ctl.say(&["stack", "diff", "-c", file.to_str().expect("text"), "s"])
    };
    let nightly = "x-orch: { schedule: '0 3 * * *' }";
    for fields in ["init: true", nightly] {
        let said = diff(fields);
        assert!(said.code == 0 && !said.out.contains("refused"), "{said:?}");
        ends(diff(&format!("privileged: true, {fields}")), 0, "needs a grant");
    }
    ctl.ok(&["policy", "set", "few", "--service", "s_*", "--quota-services", "1"]).expect("a quota");
    ends(diff("init: true"), 0, "quota.services");
}

#[test]
fn check_warns_as_a_deployment_does() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    let text = "services: { web: { image: 'app:1', environment: { ID: '{{ .Service.ID }}' } } }";
    ends(cluster.ctl().say_to(&["stack", "check", "-c", "-"], text), 0, "is not filled in");
}

#[test]
fn rollback_does_not_go_past_a_deployment_that_changed_only_a_cron() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    for [web, hour] in [[1, 1], [2, 1], [2, 2]] {
        let web = format!("environment: [A={web}]");
        let cron = format!("x-orch: {{ schedule: '0 {hour} 1 1 *' }}, deploy: {{}}");
        ends(deploy(&cluster, &[("web", &web), ("dump", &cron)], &[]), 0, "");
    }
    ends(cluster.ctl().say(&["stack", "rollback", "s"]), 0, "cron s-dump was set");
    ends(cluster.ctl().say(&["cron", "ls"]), 0, "0 1 1 1 *");
    assert_eq!(spec(&cluster, "s_web")["template"]["container"]["env"]["A"], "2");
}

#[test]
fn deployment_that_is_repeated_after_its_timeout_is_one_for_a_rollback() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    let deploy = |[web, hour]: [u8; 2], more: &[&str]| {
        // The second release of it waits for a node.
        let web = format!("environment: [A={web}], deploy: {{ replicas: {} }}", u8::from(web % 2 == 0));
        let cron = format!("x-orch: {{ schedule: '0 {hour} 1 1 *' }}, deploy: {{}}");
        deploy(&cluster, &[("web", &web), ("dump", &cron)], more)
    };
    ends(deploy([1, 1], &[]), 0, "");
    ends(deploy([2, 2], &["--timeout", "3s"]), 7, "");
    ends(deploy([2, 2], &["--detach"]), 0, "deploy revision 2");
    ends(cluster.ctl().say(&["stack", "rollback", "s", "--with-counts"]), 0, "");
    assert_eq!(spec(&cluster, "s_web")["template"]["container"]["env"]["A"], "1");
    ends(cluster.ctl().say(&["cron", "ls"]), 0, "0 1 1 1 *");
}

#[test]
fn a_renamed_volume_is_told_with_the_way_to_its_data() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    let run = |verb: &str, key: &str, fields: &str| {
        let db = format!("image: 'app:1', deploy: {{ replicas: 0 }}, volumes: ['{key}:/var/lib/mysql']");
        let text = format!("services: {{ db: {{ {db} }} }}\nvolumes: {{ {key}: {{ {fields} }} }}");
        cluster.ctl().say_to(&["stack", verb, "-c", "-", "s"], &text)
    };
    ends(run("deploy", "data", ""), 0, "");
    ends(run("diff", "maria", "name: s_data"), 0, "nothing to change");
    for verb in ["diff", "deploy"] {
        ends(run(verb, "maria", ""), 0, "give the volume `name: s_data`");
    }
    let bind = "driver_opts: { type: none, o: bind, device: /srv/db }";
    ends(run("deploy", "maria", bind), 0, "gets directory /srv/db at /var/lib/mysql; its data");
    ends(run("deploy", "maria", ""), 0, "its data stays in directory /srv/db");
}

#[test]
fn a_port_or_volume_of_another_stack_is_refused_before_anything_changes() {
    let cluster = Cluster::start(Plan::preview(1, 1)).expect("a manager and a node");
    let other = ["service", "create", "--name", "other", "--replicas", "0", "--publish", "8080:80", "app:1"];
    cluster.ctl().ok(&other).expect("a service");
    ends(deploy(&cluster, &[("db", ""), ("web", "")], &[]), 0, "");
    let next = [("db", "init: true"), ("web", "ports: ['8080:80']")];
    ends(deploy(&cluster, &next, &[]), 5, "nothing of stack s was changed");
    let mount = "type=volume,src=s_data,dst=/data";
    let writer = ["service", "create", "--detach", "--name", "writer", "--mount", mount, "app:1"];
    cluster.ctl().ok(&writer).expect("a writer");
    let next = [("db", "init: true"), ("web", "volumes: ['data:/data'], deploy: { replicas: 1 }")];
    let said = deploy(&cluster, &next, &["--detach"]);
    ends(said, 2, "nothing of stack s was changed");
}

#[test]
fn diff_and_deploy_agree_on_quotas_and_count_crons() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    let ctl = cluster.ctl();
    let quota = ["policy", "set", "few", "--service", "s*", "--quota-replicas", "4", "--quota-services", "2"];
    ctl.ok(&quota).expect("a quota");
    let run = |verb: &[&str], services: &[&str]| {
        let text = format!("services: {{ {} }}", services.join(", "));
        ctl.say_to(&[&["stack"], verb, &["-c", "-", "s"]].concat(), &text)
    };
    let [a1, a3, b1, b3] = [("a", 1), ("a", 3), ("b", 1), ("b", 3)].map(|(name, replicas)| {
        let deploy = format!("replicas: {replicas}, update_config: {{ order: stop-first }}");
        format!("{name}: {{ image: 'app:1', deploy: {{ {deploy} }} }}")
    });
    let (deploy, cron) = (["deploy", "--detach"], "c: { image: 'app:1', x-orch: { schedule: '0 3 1 1 *' } }");
    ends(run(&deploy, &[&a1, &b1, cron]), 4, "nothing of stack s was changed");
    ctl.ok(&["job", "create", "--detach", "--name", "s-job", "app:1"]).expect("a job");
    ends(run(&deploy, &[&a1, cron]), 4, "nothing of stack s was changed");
    ctl.ok(&["job", "rm", "s-job"]).expect("it is removed");
    ends(run(&deploy, &[&a1, &b1]), 0, "");
    ends(run(&["diff"], &[&a3, &b3]), 0, "quota.replicas");
    ends(run(&deploy, &[&a1, &b3]), 0, "");
    let said = run(&["diff"], &[&a3, &b1]);
    assert!(said.code == 0 && !said.out.contains("refused"), "{said:?}");
    ends(run(&["diff"], &[&a1, cron]), 0, "deploy with --prune to make room");
    ends(run(&["deploy", "--detach", "--prune"], &[&a1, cron]), 0, "");
}

#[test]
fn a_removal_tells_who_needs_its_services() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    ends(deploy(&cluster, &[("db", "")], &[]), 0, "");
    let other = ["service", "create", "--name", "other", "--replicas", "0", "--needs", "s_db", "app:1"];
    cluster.ctl().ok(&other).expect("a service");
    ends(cluster.ctl().say(&["stack", "rm", "s"]), 0, "service other needs s_db");
}

#[test]
fn prune_ends_a_cron_before_the_service_that_its_runs_use() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    let dump = ("dump", "x-orch: { schedule: '0 3 1 1 *' }, deploy: {}");
    ends(deploy(&cluster, &[("web", ""), ("db", ""), dump], &[]), 0, "");
    cluster.ctl().ok(&["cron", "run-now", "--detach", "s-dump"]).expect("a run that waits for a node");
    let said = deploy(&cluster, &[("web", "")], &["--prune"]);
    assert!(said.err.contains("continues without the removed services: orchctl job rm s-dump-"), "{said:?}");
    let [cron, db] = ["cron s-dump is not", "service s_db is not"].map(|line| said.err.find(line));
    assert!(said.code == 0 && cron.is_some() && cron < db, "{said:?}");
}

#[test]
fn service_that_was_rolled_back_to_an_older_external_config_is_told_of() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    let ctl = cluster.ctl();
    let text = "configs: { key: { external: true } }\n\
                services: { web: { image: 'app:1', configs: [key], deploy: { replicas: 0 } } }";
    let run = |verb: &str| ctl.say_to(&["stack", verb, "-c", "-", "s"], text);
    ends(ctl.say_to(&["config", "create", "key", "-"], "one"), 0, "");
    ends(run("deploy"), 0, "");
    ends(ctl.say_to(&["config", "update", "key", "-"], "two"), 0, "");
    assert!(!run("deploy").err.contains("keeps version"));
    ctl.ok(&["service", "rollback", "s_web"]).expect("it is back");
    for verb in ["diff", "deploy"] {
        ends(run(verb), 0, "s_web keeps version 1 of config key, whose newest is 2");
    }
}
