//! Deployments that drop or rename services, or are refused: what people are told of them.

use tests::cluster::{Cluster, Plan};

use crate::stack_edits::{deploy, ends};

#[test]
fn rollback_does_not_go_past_a_deployment_that_only_pruned() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    let [old, new] = [("web", "environment: [A=1]"), ("web", "environment: [A=2]")];
    for web in [old, new] {
        ends(deploy(&cluster, &[web, ("worker", "")], &[]), 0, "");
    }
    ends(deploy(&cluster, &[new], &["--prune"]), 0, "s_worker is not declared any more");
    ends(cluster.ctl().say(&["stack", "rollback", "s"]), 0, "s_worker");
    ends(deploy(&cluster, &[new, ("worker", "")], &[]), 0, "is as declared");
}

#[test]
fn prune_tells_of_the_left_out_cron_that_needs_what_it_removes() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    let dump = |db| {
        format!("profiles: [night], depends_on: [{db}], x-orch: {{ schedule: '0 3 1 1 *' }}, deploy: {{}}")
    };
    ends(deploy(&cluster, &[("db", ""), ("dump", &dump("db"))], &["--profile", "night"]), 0, "");
    ends(deploy(&cluster, &[("pg", ""), ("dump", &dump("pg"))], &["--prune"]), 0, "cron s-dump needs s_db");
}

#[test]
fn a_volume_that_is_renamed_with_its_service_is_told_with_the_way_to_its_data() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    ends(deploy(&cluster, &[("db", "volumes: ['data:/var/lib/mysql']")], &[]), 0, "");
    let renamed = [("maria", "volumes: ['/var/lib/mysql']")];
    ends(deploy(&cluster, &renamed, &["--prune"]), 0, "give the volume `name: s_data`");
}

#[test]
fn refused_deployment_gives_a_cron_no_new_config() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    let run = |value: &str, web: &str| {
        let text = format!(
            "configs: {{ c: {{ content: {value} }} }}
services:
  web: {{ image: 'app:1', deploy: {{ {web} }} }}
  dump: {{ image: 'app:1', configs: [c], x-orch: {{ schedule: '0 3 1 1 *' }} }}"
        );
        cluster.ctl().say_to(&["stack", "deploy", "-c", "-", "s"], &text)
    };
    ends(run("old", "replicas: 0"), 0, "");
    ends(run("new", "mode: global"), 2, "nothing of stack s was changed");
    assert!(cluster.ctl().ok(&["config", "inspect", "s_c"]).expect("a config").trim_end().ends_with("old"));
}

#[test]
fn files_that_return_to_the_value_that_a_service_has_make_no_release() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    let ctl = cluster.ctl();
    let run = |value: &str, web: &str| {
        let text = format!(
            "configs: {{ c: {{ content: {value} }} }}
services:
  web: {{ image: 'app:1', deploy: {{ {web} }} }}
  db: {{ image: 'app:1', configs: [c], deploy: {{ replicas: 0 }} }}"
        );
        ctl.say_to(&["stack", "deploy", "-c", "-", "s"], &text)
    };
    let release =
        || ctl.json(&["service", "inspect", "s_db"]).expect("there")[0]["service"]["template"].clone();
    ends(run("old", "replicas: 0"), 0, "");
    ends(run("new", "mode: global"), 2, "stays replicated or global");
    let said = run("old", "replicas: 0");
    assert!(said.code == 0 && !said.err.contains("keeps version"), "{said:?}");
    ends(ctl.say_to(&["config", "update", "s_c", "-"], "old"), 0, "it had this value already");
    assert_eq!(release(), 1);

    ends(run("new", "replicas: 0"), 0, "");
    assert_eq!(release(), 2, "a value of the same size is another one all the same");
}
