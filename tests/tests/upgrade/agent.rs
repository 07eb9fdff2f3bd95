//! Today's agent on a release's directory, with a Docker Engine that has none of its containers,
//! as after a reboot.

use std::collections::BTreeSet;

use serde_json::Value;
use tests::cluster::PATIENCE;
use tests::cluster::containers::{self, Container};
use tests::command::run;
use tests::engine::Engine;
use tests::fixture;
use tests::hosts::Lab;
use tests::process::tail;
use tests::require::{LAB, can_run};
use tests::{image, wait};

use super::compare::assert_same_output;
use super::{RELEASES, open};

/// These services start only when managers have sent their secrets or confirmed their lease.
const NEED_MANAGERS: [&str; 2] = ["web", "db"];

#[test]
fn agent_keeps_its_identity_assignments_and_logs() {
    if !can_run("upgrade: agent", &LAB) {
        return;
    }
    for release in RELEASES {
        let lab = Lab::start(1).expect("a host");
        let engine = lab.host(0).engine();
        engine.load(&image::mimic_archive().expect("the images")).expect("loaded");
        // The recorded node had this volume, and no task starts on a lost one.
        engine.docker(&["volume", "create", "db"]).expect("a volume");
        let (sandbox, expected) = open(release, Some(lab.host(0)));
        let recorded = expected["containers"].as_array().expect("a list of containers");

        // No manager runs yet, so the assignments can only come from the agent's directory.
        let dir = sandbox.unpack(fixture::AGENT).expect("unpacked");
        let agent = sandbox.start_agent(&dir).expect("the agent starts");
        let wait_running = |wanted: BTreeSet<_>| {
            let runs = || running_tasks(engine).is_some_and(|running| running == wanted);
            wait::until_true("the recorded tasks to run", PATIENCE, runs).unwrap_or_else(|error| {
                let log = tail(&agent.log_text(), 30);
                panic!("{release}: {error}\nwanted {wanted:?}\nfound {:?}\n{log}", running_tasks(engine))
            });
        };
        let is_independent = |it: &&Value| NEED_MANAGERS.iter().all(|service| it["service"] != *service);
        wait_running(recorded.iter().filter(is_independent).map(task_and_node).collect());

        // The manager accepts the stored certificate, and sends the secrets of the remaining tasks.
        let dir = sandbox.unpack(fixture::MANAGER).expect("unpacked");
        run(&mut sandbox.manager(&["recover", "--others-are-gone"], &dir)).expect("recovered");
        let _manager = sandbox.start_manager(&dir).expect("the manager starts");
        // The release's agent has no checkpoint that tells of revoked credentials.
        let confirm = || sandbox.ctl(&["manager", "confirm-restore", "--keep-credentials"]).ok();
        wait::until("the confirmation", PATIENCE, confirm).expect("accepted");
        wait_running(recorded.iter().map(task_and_node).collect());
        assert_eq!(read_file(&lab, "web", "run/secrets/db-password"), "second password", "{release}");

        // A search fails while the node is still catching up with a container that has just started.
        let searches = || sandbox.query(expected["logs"].as_object().expect("command lines").keys());
        wait::until("complete searches", PATIENCE, || searches().ok())
            .unwrap_or_else(|error| panic!("{release}: {error}: {:?}", searches()));
        assert_same_output(&sandbox, &expected["logs"], &|_, _| false);
    }
}

fn task_and_node(container: &Value) -> (String, String) {
    let text = |name: &str| container[name].as_str().expect("an id").to_owned();
    (text("task"), text("node"))
}

fn running_tasks(engine: &Engine) -> Option<BTreeSet<(String, String)>> {
    let running = containers::running(engine).ok()?;
    Some(running.into_iter().map(|Container { task, node, .. }| (task, node)).collect())
}

/// Reads a file as a container of the service sees it. The image has no program for that.
fn read_file(lab: &Lab, service: &str, path: &str) -> String {
    let host = lab.host(0);
    let running = containers::running(host.engine()).expect("the engine answers");
    let container = running.iter().find(|container| container.service == service).expect("a container");
    let pid = host.engine().inspect(&container.id, "{{.State.Pid}}").expect("a process");
    run(host.command("cat").arg(format!("/proc/{pid}/root/{path}"))).expect("a readable file")
}
