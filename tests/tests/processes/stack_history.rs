//! Revisions of a stack, and the names by which people reach it.

use serde_json::Value;
use tests::{
    cluster::{Cluster, Plan},
    image::{MIMIC_1, MIMIC_2},
};

use crate::{
    PATIENCE,
    stack_edits::deploy_below,
    stack_edits::{deploy, ends},
};

pub(crate) fn spec(cluster: &Cluster, service: &str) -> Value {
    cluster.service(service).expect("a service")["service"]["spec"].clone()
}

#[test]
fn a_rollback_restores_any_kept_revision_with_its_configs_and_crons_but_not_its_secrets() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("a manager");
    let ctl = cluster.ctl();
    for version in 1..=3 {
        let text = format!(
            "configs: {{ conf: {{ content: 'conf {version}' }} }}\nsecrets: {{ pw: {{ content: 'pw {version}' }} }}\nservices:
              web: {{ image: 'web:{version}', deploy: {{ replicas: 0 }}, configs: [conf], secrets: [pw] }}
              dump: {{ image: 'dump:1', x-orch: {{ schedule: '0 {version} * * *' }} }}"
        );
        ends(ctl.say_to(&["stack", "deploy", "-c", "-", "s"], &text), 0, "");
    }
    let versions = || {
        let container = &spec(&cluster, "s_web")["template"]["container"];
        format!(
            "{} {} {}",
            container["image"], container["configs"][0]["version"], container["secrets"][0]["version"]
        )
    };
    ends(ctl.say(&["stack", "rollback", "s", "--to", "9"]), 1, "no revision 9");
    ends(ctl.say(&["stack", "rollback", "s", "--to", "1"]), 0, "");
    assert_eq!(versions(), r#""web:1" 1 3"#);
    ends(ctl.say(&["cron", "ls"]), 0, "0 1 * * *");
    ends(ctl.say(&["stack", "rollback", "s", "--to", "2", "--with-secrets"]), 0, "");
    assert_eq!(versions(), r#""web:2" 2 2"#);
    let history = ctl.json(&["stack", "history", "s"]).expect("a history");
    let restored = Vec::from_iter(
        history.as_array().expect("a list").iter().map(|it| it["trigger"]["rollback"]["to"].as_u64()),
    );
    assert_eq!(restored, [None, None, None, Some(1), Some(2)]);
}

#[test]
fn a_deployed_image_stays_until_the_files_name_another() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("a manager");
    let (ctl, image) = (cluster.ctl(), || spec(&cluster, "s_web")["template"]["container"]["image"].clone());
    ends(deploy(&cluster, &[("web", "")], &[]), 0, "");
    ctl.ok(&["deploy", "s_web", "--image", "app:1.1"]).expect("deployed");
    let recorded = || ctl.ok(&["stack", "history", "s"]).ok().filter(|it| it.contains("image of s_web"));
    cluster.ask("a revision for the image", PATIENCE, recorded).expect("recorded");
    ends(deploy(&cluster, &[("web", "environment: [A=1]")], &[]), 0, "keeps its deployed image app:1.1");
    assert_eq!(image(), "app:1.1");
    let text = "services: { web: { image: 'app:2', deploy: { replicas: 0 } } }";
    ends(ctl.say_to(&["stack", "deploy", "-c", "-", "s"], text), 0, "");
    assert_eq!(image(), "app:2");
}

#[test]
fn the_name_of_a_stack_means_its_main_service_and_a_scaled_count_stays() {
    let cluster = Cluster::start(Plan::preview(1, 1)).expect("a manager and a node");
    let ctl = cluster.ctl();
    let deploy = |image: &str| {
        let service =
            format!("{{ image: '{image}', network_mode: bridge, x-orch: {{ update-monitor: 1s }} }}");
        ends(
            ctl.say_to(
                &["stack", "deploy", "-c", "-", "ispyb"],
                &format!("services: {{ ispyb: {service}, db: {service} }}"),
            ),
            0,
            "",
        );
    };
    deploy(MIMIC_1);
    ends(ctl.say(&["scale", "ispyb=2"]), 0, "ispyb_ispyb");
    ends(ctl.say(&["why", "ispyb"]), 0, "revision 1 of stack ispyb: succeeded");
    ends(ctl.say(&["logs", "ispyb"]), 0, "ispyb_ispyb.2");
    ends(ctl.say(&["stack", "logs", "ispyb"]), 0, "ispyb_db.1");
    ends(ctl.say(&["scale", "db=2"]), 1, "did you mean ispyb_db?");
    ends(ctl.say(&["deploy", "ispyb", "--image", MIMIC_2]), 0, "ispyb_ispyb");
    deploy(MIMIC_2);
    assert_eq!(spec(&cluster, "ispyb_ispyb")["mode"]["replicated"], 2);
}

#[test]
fn the_same_files_again_leave_the_history_as_it_is() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("a manager");
    let histories = [(); 2].map(|()| {
        ends(deploy(&cluster, &[("web", "")], &[]), 0, "");
        let history = cluster.ctl().json(&["stack", "history", "s"]).expect("a history");
        (
            history.as_array().map(Vec::len),
            history[0]["created"].clone(),
            history[0]["changes"][0]["name"].clone(),
        )
    });
    assert_eq!(histories[0], histories[1]);
    assert_eq!(histories[1].2, "s_web");
}

#[test]
fn rollback_once_after_a_failed_image_keeps_the_good_revision() {
    let cluster = Cluster::start(Plan::preview(1, 1)).expect("a manager and a node");
    let ctl = cluster.ctl();
    for version in [1, 2] {
        let web = format!(
            "image: '{MIMIC_1}', network_mode: bridge, environment: [V={version}], x-orch: {{ update-monitor: 2s }}"
        );
        ends(
            ctl.say_to(&["stack", "deploy", "-c", "-", "s"], &format!("services: {{ web: {{ {web} }} }}")),
            0,
            "",
        );
    }
    ends(ctl.say(&["deploy", "s_web", "--image", tests::image::MIMIC_FAILING]), 3, "");
    ends(ctl.say(&["stack", "rollback", "--once", "s"]), 0, "was rolled back already");
    assert_eq!(spec(&cluster, "s_web")["template"]["container"]["env"]["V"], "2");
}

#[test]
fn prune_keeps_the_secret_of_a_cron_that_a_rollback_restores() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("a manager");
    let web = "web: { image: 'app:1', deploy: { replicas: 0 } }";
    let dump = "dump: { image: 'app:1', secrets: [pw], x-orch: { schedule: '0 3 * * *' } }";
    let first = format!("services: {{ {web}, {dump} }}\nsecrets: {{ pw: {{ content: x }} }}");
    ends(cluster.ctl().say_to(&["stack", "deploy", "-c", "-", "s"], &first), 0, "");
    ends(deploy_below(&cluster, "s", "", ""), 0, "secret s_pw stays");
    ends(cluster.ctl().say(&["stack", "rollback", "s"]), 0, "cron s-dump was set");
}

#[test]
fn a_removal_waits_for_a_running_migration_and_a_broken_dependency_ends_a_deployment() {
    let cluster = Cluster::start(Plan::preview(1, 1)).expect("a manager and a node");
    let ctl = cluster.ctl();
    let deploy = |services: &str, more: &[&str]| {
        let services = services.replace("MIMIC", &format!("image: '{MIMIC_1}', network_mode: bridge"));
        ctl.say_to(
            &[&["stack", "deploy", "-c", "-", "s"], more].concat(),
            &format!("services: {{ {services} }}"),
        )
    };
    let app = "app: { MIMIC, depends_on: { migrate: { condition: service_completed_successfully } } }";
    ends(
        deploy(&format!("migrate: {{ MIMIC, command: [work, '600000', '0'] }}, {app}"), &["--detach"]),
        0,
        "",
    );
    let runs =
        || cluster.tasks("s_migrate").ok().filter(|tasks| tasks.iter().any(|task| task.state == "running"));
    cluster.ask("the migration", PATIENCE, runs).expect("it runs");
    ends(ctl.say(&["stack", "rm", "s", "--timeout", "2s"]), 7, "orchctl job rm s_migrate");
    assert!(runs().is_some());
    ctl.ok(&["job", "rm", "s_migrate"]).expect("stopped on purpose");
    let is_gone = || ctl.ok(&["stack", "ls", "--quiet"]).ok().filter(|names| names.is_empty());
    cluster.ask("the removal", PATIENCE, is_gone).expect("it continues");

    let db = "db: { MIMIC, command: [work, '0', '1'], restart: 'no' }";
    ends(deploy(db, &[]), 1, "s_db has ended with a failure");
    ends(
        deploy(&format!("{db}, web: {{ MIMIC, depends_on: [db] }}"), &["--timeout", "60s"]),
        1,
        "s_db has ended with a failure",
    );
}
