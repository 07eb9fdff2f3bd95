//! What the node's agent asks the containers itself, and what follows from the answers.

use std::time::Duration;

use tests::cluster::view::Task;
use tests::image::{MIMIC_1, MIMIC_CHECKED};
use tests::wait;

use super::{PATIENCE, Site};

/// It answers 200 while it is broken, with the text of an exception.
const STATUS: &str =
    "http:8080/ispyb/ispyb-ws/rest/schema/status,body-not=Exception,interval=300ms,failures=2";

impl Site {
    /// Waits until a task of the service is as it should be.
    fn wait_task(&self, what: &str, service: &str, condition: impl Fn(&Task) -> bool) -> Task {
        let tasks = self.cluster.wait_tasks(what, service, PATIENCE, |tasks| tasks.iter().any(&condition));
        tasks.expect("in time").into_iter().find(|task| condition(task)).expect("one of them")
    }
}

#[test]
fn replica_that_answers_200_with_an_exception_takes_no_traffic_and_is_not_restarted() {
    let Some(site) = Site::start("readiness") else { return };
    site.create("web", 2, &["--probe-readiness", STATUS, "--publish", "8080:8080"]);
    let ids = site.ids("web");
    let broken = site.running("web").remove(0);
    site.tell(&broken, "/break");
    let task = site.wait_task("one that is not ready", "web", |task| task.health == "unready");
    assert!(task.message.contains("the body matches Exception"), "{task:?}");
    assert!(task.container.starts_with(&broken.id) || broken.id.starts_with(&task.container), "{task:?}");
    let endpoints = site.ok(&["service", "endpoints", "web"]);
    assert!(endpoints.contains("it is not ready"), "{endpoints}");
    assert!(site.ok(&["why", "web"]).contains("is not ready: its readiness probe says"), "the cause is told");

    // Neither that nor an agent that begins anew restarts anything, or takes the other one out.
    site.stays("web", &ids);
    site.node().agent().kill().expect("killed");
    site.node().agent().start().expect("started");
    site.stays("web", &ids);
    let tasks = site.cluster.tasks("web").expect("tasks");
    assert_eq!(tasks.iter().filter(|task| task.is_healthy()).count(), 1, "{tasks:?}");

    site.tell(&broken, "/mend");
    site.cluster.wait_healthy("web", 2, PATIENCE).expect("ready again");
    assert_eq!(site.ids("web"), ids);
}

#[test]
fn replica_is_not_restarted_for_an_engine_that_hangs_or_pauses_it() {
    let Some(site) = Site::start("engine in the way") else { return };
    let engine = site.host().engine();
    site.create("asked", 1, &["--probe-liveness", "exec:/mimic check,interval=500ms,failures=3"]);
    site.create("checked", 1, &["--health-interval", "3s", MIMIC_CHECKED]);
    let ids = [site.ids("asked"), site.ids("checked")];
    site.cluster.wait_healthy("checked", 1, PATIENCE).expect("healthy");

    engine.docker(&["pause", &ids[1][0]]).expect("paused");
    let task = site.wait_task("one that is not ready", "checked", |task| task.message.contains("is paused"));
    assert_eq!(task.health, "unready");
    engine.docker(&["unpause", &ids[1][0]]).expect("it goes on");
    site.cluster.wait_healthy("checked", 1, PATIENCE).expect("healthy again");
    assert_eq!(site.ids("checked"), ids[1]);

    engine.freeze().expect("frozen");
    let is_fit = || site.cluster.tasks("asked").expect("tasks").iter().all(|task| task.health != "unhealthy");
    wait::steadily("no verdict after three timeouts", Duration::from_secs(9), is_fit).expect("none");
    engine.thaw().expect("thawed");
    site.stays("asked", &ids[0]);

    engine.freeze_containerd().expect("frozen");
    wait::steadily("no verdict without containerd", Duration::from_secs(9), is_fit).expect("none");
    engine.thaw_containerd().expect("thawed");
    site.stays("asked", &ids[0]);
}

#[test]
fn scaling_down_keeps_the_replica_that_is_ready_and_scaling_up_fills_the_gap() {
    let Some(site) = Site::shared("scaling down") else { return };
    site.create("web", 3, &["--probe-readiness", STATUS]);
    let all = site.running("web");
    site.tell(&all[0], "/break");
    site.wait_task("one that is not ready", "web", |task| task.health == "unready");
    site.ok(&["scale", "web=1"]);
    // The first that was ready.
    site.has("web", std::slice::from_ref(&all[1].id));
    site.ok(&["scale", "web=2"]);
    let slots: Vec<String> = site.running("web").into_iter().map(|container| container.slot).collect();
    assert_eq!(slots, ["1", "2"]);
}

#[test]
fn replica_that_hangs_is_restarted_by_its_liveness_probe_and_the_cause_is_told() {
    let Some(site) = Site::shared("liveness") else { return };
    let flags =
        ["--probe-liveness", "http:8080/version,interval=300ms,timeout=500ms", "--restart-delay", "0s"];
    site.create("web", 1, &flags);
    let hung = site.only("web");
    drop(site.get(&hung, "/hang"));
    site.wait_successor("web", &hung);
    site.wait_task("a restart", "web", |task| task.restarts > 0 && task.is_healthy());
    let told = site.ok(&["service", "inspect", "--json", "web"]);
    assert!(
        told.contains("unhealthy: its liveness probe says: GET :8080/version: no answer within 500ms"),
        "{told}"
    );
}

#[test]
fn each_kind_of_probe_is_asked_and_an_attempt_that_does_not_start_in_time_ends() {
    let Some(site) = Site::shared("start-up") else { return };
    let flags = [
        "--env",
        "MIMIC_START_MS=1500",
        "--probe-startup",
        "tcp:8080,deadline=60s",
        "--probe-readiness",
        "exec:/mimic check",
        "--probe-liveness",
        "http:8080/",
    ];
    site.create("web", 1, &flags);
    site.cluster.wait_healthy("web", 1, PATIENCE).expect("started, ready and alive");

    let flags = ["--probe-startup", "grpc:8080,interval=300ms,deadline=2s", "--restart-delay", "0s"];
    site.declare("odd", &[&flags[..], &[MIMIC_1]].concat());
    site.wait_task("an attempt that did not start", "odd", |task| task.restarts > 0);
    let told = site.ok(&["service", "inspect", "--json", "odd"]);
    assert!(told.contains("it did not start within 2.0 s; its start-up probe says: gRPC :8080"), "{told}");
}

#[test]
fn program_of_a_probe_that_hangs_is_ended() {
    let Some(site) = Site::shared("a probe that hangs") else { return };
    site.create("slow", 1, &["--probe-liveness", "exec:/mimic work 600000 0,interval=5s,failures=100"]);
    let container = site.only("slow");
    let (node, _) = site.cluster.locate(&container).expect("on a node");
    let programs = || {
        let all = node.engine().lines(&["top", &container.id, "-o", "pid,args"]).expect("its processes");
        all.into_iter().filter(|line| line.contains("work 600000")).collect::<Vec<_>>()
    };
    let first = site.cluster.ask("a probe", PATIENCE, || programs().pop()).expect("it is asked");
    site.cluster.ask("its end", PATIENCE, || (!programs().contains(&first)).then_some(())).expect("ended");
}

#[test]
fn probe_that_cannot_be_is_refused_with_its_field() {
    let Some(site) = Site::shared("bad probes") else { return };
    let refused = |flag: &str, probe: &str| {
        let said =
            site.cluster.ctl().say(&["service", "create", "--name", "x", "--detach", flag, probe, MIMIC_1]);
        assert_eq!(said.code, 2, "{said:?}");
        said.all()
    };
    let said = refused("--probe-readiness", "http:8080/,body-not=(");
    assert!(said.contains("template.container.probes.readiness.check.http.body_not"), "{said}");
    let said = refused("--probe-liveness", "udp:53");
    assert!(said.contains("--probe-liveness: \"udp:53\" is no probe; write http:PORT/PATH"), "{said}");
}
