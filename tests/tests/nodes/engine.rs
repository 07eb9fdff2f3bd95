//! The engine dies, restarts, freezes.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::process::Stdio;

use serde_json::json;
use tests::command::run;
use tests::image::MIMIC_1;

use super::{CALM, PATIENCE, Site};

/// An engine that keeps its containers when it is killed ends them when it starts again, unless it is told otherwise
/// (`live-restore`): either way each slot runs once, under the same task.
#[test]
fn killed_engine_is_waited_for_and_each_slot_runs_once_afterwards() {
    let Some(site) = Site::with_web("engine kill", 2, &["--restart-delay", "0s"]) else { return };
    let tasks =
        |site: &Site| site.running("web").into_iter().map(|container| container.task).collect::<Vec<_>>();
    let before = tasks(&site);
    let engine = site.host().engine();
    engine.kill().expect("killed");
    assert!(
        site.cluster.node_state(site.node().name()).is_ok_and(|state| state == "ready"),
        "the node is there"
    );
    engine.start().expect("started");
    site.cluster.wait_one_per_slot("web", 2, PATIENCE).expect("one for each slot");
    site.cluster.wait_healthy("web", 2, PATIENCE).expect("whole");
    assert_eq!(tasks(&site), before, "no manager had to move anything");
    let ids = site.ids("web");
    site.stays("web", &ids);
    // It still listens to the new engine's events.
    let victim = site.only_one_of("web");
    engine.docker(&["kill", &victim.id]).expect("killed");
    site.wait_successor("web", &victim);
    site.cluster.wait_one_per_slot("web", 2, PATIENCE).expect("one for each slot");
}

#[test]
fn restarted_engine_gets_its_containers_back_once_each() {
    let Some(site) = Site::with_web("engine restart", 3, &["--restart-delay", "0s"]) else { return };
    let engine = site.host().engine();
    engine.restart().expect("restarted");
    site.cluster.wait_one_per_slot("web", 3, PATIENCE).expect("one for each slot");
    site.cluster.wait_healthy("web", 3, PATIENCE).expect("whole");
    let ids = site.ids("web");
    site.stays("web", &ids);
}

#[test]
fn replica_that_ends_while_containerd_is_away_is_restarted() {
    let Some(site) = Site::with_web("containerd away", 1, &[]) else { return };
    let (engine, old) = (site.host().engine(), site.only("web"));
    let process = engine.inspect(&old.id, "{{.State.Pid}}").expect("its process");
    engine.kill_containerd().expect("killed");
    run(site.host().command("kill").args(["-KILL", process.trim()])).expect("it ends");
    // Until then its shim has given up telling of it.
    let is_missed = || site.node().agent().log_text().contains("has missed the end");
    tests::wait::until_true("a warning", PATIENCE, is_missed).expect("the agent sees the process");
    engine.start().expect("started");
    site.wait_successor("web", &old);
}

#[test]
fn frozen_engine_is_reported_and_nothing_is_replaced() {
    let Some(site) = Site::with_web("engine freeze", 1, &[]) else { return };
    let before = site.ids("web");
    let engine = site.host().engine();
    engine.freeze().expect("frozen");
    // The node must not look dead: its agent beats on.
    tests::wait::steadily("the node to be ready", CALM, || {
        site.cluster.node_state(site.node().name()).is_ok_and(|state| state == "ready")
    })
    .expect("an engine that hangs is no node that died");
    engine.thaw().expect("thawed");
    site.cluster.wait_healthy("web", 1, PATIENCE).expect("whole");
    site.stays("web", &before);
}

#[test]
fn drain_says_that_it_waits_for_the_engine() {
    let Some(site) = Site::with_web("engine drain", 1, &[]) else { return };
    let name = site.node().name();
    site.host().engine().kill().expect("killed");
    let is_known =
        || site.cluster.ctl().say(&["why", name]).out.contains("engine does not answer").then_some(());
    site.cluster.ask("the managers to know", PATIENCE, is_known).expect("they do");
    let mut drain = site.cluster.ctl().command(&["node", "drain", name, "--force", "--timeout", "90s"]);
    let mut drain = drain.stderr(Stdio::piped()).spawn().expect("it starts");
    let lines = BufReader::new(drain.stderr.take().expect("piped")).lines().map_while(Result::ok);
    let mut lines = lines.inspect(|line| println!("{line}"));
    let is_said = lines.any(|line| line.contains("the engine of its node does not answer"));
    drain.kill().expect("killed");
    drain.wait().expect("it ended");
    assert!(is_said, "{}", site.cluster.last_words());
    site.host().engine().start().expect("started");
}

impl Site {
    fn only_one_of(&self, service: &str) -> tests::cluster::containers::Container {
        self.running(service).into_iter().next().expect("a running container")
    }
}

fn configure(site: &Site, settings: serde_json::Value) {
    fs::write(site.host().disk().join("daemon.json"), settings.to_string()).expect("a configuration");
    site.host().engine().restart().expect("restarted");
}

#[test]
fn container_that_its_engine_has_lost_sight_of_gets_no_successor() {
    let Some(site) = Site::start("hidden containers") else { return };
    configure(&site, json!({ "live-restore": true }));
    site.create("web", 1, &[MIMIC_1]);
    let (ids, engine) = (site.ids("web"), site.host().engine());
    // As with another image store, which not every engine has.
    let (known, aside) = (site.host().disk().join("docker/containers"), site.host().disk().join("aside"));
    engine.stop().expect("stopped");
    fs::rename(&known, &aside).expect("moved");
    engine.start().expect("started");
    let is_told = || site.ok(&["status"]).contains("its engine no longer lists").then_some(());
    site.cluster.ask("the node's problem", PATIENCE, is_told).expect("it is told");
    assert_eq!(engine.lines(&["ps", "--all", "--quiet"]).expect("listed"), [""; 0]);
    engine.stop().expect("stopped");
    fs::rename(&aside, &known).expect("moved back");
    engine.start().expect("started");
    let is_over = || site.ok(&["status"]).contains("nothing waits").then_some(());
    site.cluster.ask("the problem's end", PATIENCE, is_over).expect("it is over");
    site.stays("web", &ids);
}

#[test]
fn settings_of_the_engine_leave_a_declaration_its_meaning() {
    let Some(site) = Site::start("a configured engine") else { return };
    configure(&site, json!({ "mtu": 1400, "no-new-privileges": true }));
    site.ok(&["policy", "set", "grants", "--service", "web", "--grant-new-privileges"]);
    site.create("web", 1, &["--security-opt", "no-new-privileges=false", MIMIC_1]);
    let pid = site.node().engine().inspect(&site.only("web").id, "{{.State.Pid}}").expect("it runs");
    let read = |path: &str| run(site.host().command("cat").arg(format!("/proc/{pid}/{path}"))).expect("read");
    assert!(read("status").contains("NoNewPrivs:\t0"));
    assert_eq!(read("root/sys/class/net/eth0/mtu").trim(), "1400");
}

#[test]
fn networks_take_the_mtu_of_the_nodes_link() {
    let Some(site) = Site::start("a narrow link") else { return };
    run(site.host().command("ip").args(["link", "set", "eth0", "mtu", "1380"])).expect("a smaller MTU");
    site.ok(&["network", "create", "lab"]);
    site.create("web", 1, &["--network", "lab", MIMIC_1]);
    let pid = site.node().engine().inspect(&site.only("web").id, "{{.State.Pid}}").expect("it runs");
    let mtu = run(site.host().command("cat").arg(format!("/proc/{pid}/root/sys/class/net/eth0/mtu")));
    assert_eq!(mtu.expect("read").trim(), "1380");
}

#[test]
fn container_from_a_commit_of_a_replica_is_somebody_elses() {
    let Some(site) = Site::with_web("engine commit", 1, &["--restart-delay", "0s"]) else { return };
    let (engine, replica) = (site.host().engine(), site.only("web"));
    let state = |name: &str| engine.inspect(name, "{{.State.Running}} {{.State.StartedAt}}").ok();
    let before = state(&replica.id);
    engine.docker(&["commit", "--pause=false", &replica.id, "debug/web"]).expect("an image");
    for name in ["brief", "lasting"] {
        engine.docker(&["run", "--detach", "--name", name, "debug/web"]).expect("it runs");
    }
    let copy = state("lasting");
    assert_eq!(site.ok(&["stats", "--no-stream"]).matches("web.1").count(), 1);
    engine.docker(&["rm", "--force", "brief"]).expect("removed");
    tests::wait::steadily("the replica to run on", CALM, || state(&replica.id) == before)
        .expect("not its end");

    site.ok(&["service", "rm", "web"]);
    tests::wait::until_true("the replica's removal", PATIENCE, || state(&replica.id).is_none())
        .expect("gone");
    tests::wait::steadily("the copy to run on", CALM, || state("lasting") == copy).expect("it is left alone");
}

#[test]
fn replica_that_is_disconnected_from_its_network_is_restarted() {
    let Some(site) = Site::with_web("engine disconnect", 1, &["--restart-delay", "0s"]) else { return };
    let (engine, replica) = (site.host().engine(), site.only("web"));
    let network = engine.inspect(&replica.id, "{{.HostConfig.NetworkMode}}").expect("its network");
    engine.docker(&["network", "disconnect", network.trim(), &replica.id]).expect("disconnected");
    site.wait_successor("web", &replica);
    let told = || site.ok(&["why", "web"]).contains("it was disconnected from network");
    tests::wait::until_true("the cause", PATIENCE, told).expect("it is told");
}

#[test]
fn volume_that_a_prune_has_removed_is_missed() {
    let mount = ["--mount", "type=volume,src=rows,dst=/data"];
    let Some(site) = Site::with_web("engine prune", 1, &mount) else { return };
    let engine = site.host().engine();
    site.ok(&["scale", "web=0"]);
    let is_unused = || site.cluster.containers("web").is_empty();
    tests::wait::until_true("no container", PATIENCE, is_unused).expect("removed");
    // Newer engines spare named volumes unless they are told otherwise.
    let all = engine.docker(&["volume", "prune", "--force", "--filter", "all=true"]);
    all.or_else(|_| engine.docker(&["volume", "prune", "--force"])).expect("pruned");
    let told = || site.ok(&["status"]).contains("volume rows");
    tests::wait::until_true("the loss", PATIENCE, told).expect("it is told");

    site.ok(&["scale", "--detach", "web=1"]);
    let confirm = ["volume", "set-home", "rows", site.node().name(), "--confirm", "rows"];
    let waits = || site.ok(&["why", "web"]).contains(&confirm.join(" "));
    tests::wait::until_true("the command", PATIENCE, waits).expect("it is named");
    assert!(engine.lines(&["volume", "ls", "--quiet"]).expect("listed").is_empty());
    site.ok(&confirm);
    site.cluster.wait_one_per_slot("web", 1, PATIENCE).expect("it starts");
}
