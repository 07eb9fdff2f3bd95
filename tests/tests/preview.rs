//! Managers, agents and preview engines on this machine, without Docker and without root: what `cargo xtask demo` and
//! `orchctl dev up` show where there is nothing else. Run as root, all daemons are nobody's.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::time::Duration;

use tests::binaries::Binaries;
use tests::cluster::boot::NOBODY;
use tests::cluster::containers::{self, Container};
use tests::cluster::{Cluster, Plan};
use tests::command::finish;
use tests::http::get;
use tests::image::{MIMIC_1, MIMIC_CHECKED};
use tests::require::is_root;
use tests::wait;

/// Three managers, three agents and three engines start on a busy machine, too.
const PATIENCE: Duration = Duration::from_secs(90);
/// The port that the service is published on; its containers serve the same one.
const PORT: u16 = 8080;

fn start() -> Cluster {
    Cluster::start(Plan::preview(3, 3)).expect("managers, agents and preview engines")
}

fn running(cluster: &Cluster) -> Vec<Container> {
    cluster.containers("web").into_iter().filter(|container| container.running).collect()
}

#[test]
fn a_service_outlives_crashes_a_lost_node_and_a_lost_leader() {
    let cluster = start();
    let ctl = cluster.ctl();
    let publish = format!("{PORT}:8080");
    let words =
        ["service", "create", "--name", "web", "--replicas", "3", "--publish", &publish, MIMIC_CHECKED];
    ctl.ok(&words).expect("created and healthy");
    let tasks = cluster.wait_healthy("web", 3, PATIENCE).expect("three replicas");
    let nodes: std::collections::BTreeSet<&str> = tasks.iter().map(|task| task.node.as_str()).collect();
    assert_eq!(nodes.len(), 3, "one on each node: {tasks:#?}");

    for node in cluster.nodes() {
        let answer = || get((node.address(), PORT).into(), "/version", Duration::from_secs(5)).ok();
        let answer = wait::until("the published port", PATIENCE, || answer().filter(|a| a.status == 200));
        assert!(answer.expect("every node serves it").body.contains("\"version\":\"1\""));
    }
    let logs = || ctl.ok(&["logs", "web"]).expect("logs");
    let told =
        || ["listening on 127.", "GET /version 200"].iter().all(|line| logs().contains(line)).then_some(());
    cluster.ask("its log to say so", PATIENCE, told).unwrap_or_else(|error| panic!("{error:#}: {}", logs()));

    ctl.ok(&["scale", "web=5"]).expect("five replicas");
    let victim = running(&cluster).pop().expect("a replica");
    let (node, _) = cluster.locate(&victim).expect("its engine knows it");
    cluster.kill(&victim).expect("killed");
    let again = |c: &Container| c.running && c.slot == victim.slot && c.id != victim.id;
    let restarted = cluster.ask("the killed replica to run again", PATIENCE, || {
        containers::on(node.engine(), "web").ok()?.into_iter().find(again)
    });
    assert_eq!(restarted.expect("at the same node").task, victim.task, "restarted in place");
    cluster.wait_healthy("web", 5, PATIENCE).expect("healed");

    let lost = cluster.node(1);
    lost.power_off().expect("off");
    cluster.wait_node(lost.name(), "down", PATIENCE).expect("known to be down");
    cluster.wait_healthy("web", 5, PATIENCE).expect("elsewhere");
    assert!(running(&cluster).len() == 5 && containers::on(lost.engine(), "").is_err());

    let leader = cluster.leader().expect("a leader");
    cluster.manager(leader).kill().expect("killed");
    ctl.ok(&["scale", "web=6"]).expect("another one leads");

    cluster.manager(leader).start().expect("back");
    lost.power_on().expect("on");
    lost.agent().start().expect("back");
    cluster.wait_node(lost.name(), "ready", PATIENCE).expect("ready again");
    cluster.wait_healthy("web", 6, PATIENCE).expect("six replicas");
    cluster.wait_one_per_slot("web", 6, PATIENCE).expect("and none twice");
    ctl.ok(&["service", "rm", "web"]).expect("removed");
    cluster
        .ask("no container to be left", PATIENCE, || running(&cluster).is_empty().then_some(()))
        .expect("gone");
}

#[test]
fn machine_with_a_copy_of_a_nodes_directory_is_refused_until_the_node_is_gone() {
    let cluster = Cluster::start(Plan::preview(1, 2)).expect("a manager and two nodes");
    let ctl = cluster.ctl();
    let [first, other] = cluster.nodes() else { panic!("two nodes") };
    let pin = format!("node.hostname=={}", first.name());
    let words = ["service", "create", "--name", "web", "--replicas", "2", "--constraint", &pin, MIMIC_1];
    ctl.ok(&words).expect("created");

    // The other machine becomes a clone of the first one, with an engine and an address of its own.
    other.agent().stop().expect("it ends");
    let settings = std::fs::read(other.agent().dir().join("agent.toml")).expect("its settings");
    std::fs::remove_dir_all(other.agent().dir()).expect("removed");
    finish(Command::new("cp").arg("-a").arg(first.agent().dir()).arg(other.agent().dir())).expect("copied");
    std::fs::write(other.agent().dir().join("agent.toml"), settings).expect("written");
    other.agent().start().expect("started");
    // An agent that hears of nobody starts what it remembers after less than three seconds.
    let refused_for = || {
        let status = ctl.json(&["status"]).ok()?;
        let waiting = status["waiting"].as_array()?.iter();
        let told =
            |why: &serde_json::Value| why.as_str().is_some_and(|why| why.contains("a copy of its identity"));
        let since = waiting.clone().find(|waiting| told(&waiting["why"]))?["since"].as_u64()?;
        Some((status["time"].as_u64()? - since, status["applied"].as_u64()?))
    };
    let long = |least| move |(age, applied): (u64, u64)| (age >= least).then_some(applied);
    let before = cluster.ask("its refusal", PATIENCE, || refused_for().and_then(long(0))).expect("refused");
    let later = cluster.ask("a while", PATIENCE, || refused_for().and_then(long(5_000_000))).expect("still");
    assert!(later < before + 3, "the log grows: {before}, {later}");
    let log = other.agent().log_text();
    let mut warnings = log.lines().filter(|line| line.contains("no session with this manager"));
    assert!(warnings.any(|line| line.contains("orch-agent join with a fresh token")), "{log}");
    assert!(containers::on(other.engine(), "web").expect("its engine").is_empty(), "nothing runs twice");
    assert_eq!(cluster.wait_healthy("web", 2, PATIENCE).expect("undisturbed").len(), 2);

    first.power_off().expect("off");
    cluster
        .ask("the clone to take its place", PATIENCE, || {
            let there = containers::on(other.engine(), "web").ok()?;
            (there.iter().filter(|container| container.running).count() == 2).then_some(())
        })
        .expect("let in");
}

#[test]
fn the_demo_tells_its_whole_story_to_a_user_without_docker_and_without_root() {
    let home = tempfile::tempdir().expect("a directory");
    std::fs::set_permissions(home.path(), Permissions::from_mode(0o777)).expect("open to all");
    let programs = Binaries::get().expect("built").for_everybody(&home.path().join("bin")).expect("copied");
    let mut demo = Command::new(&programs.lab);
    // Its standard input is not a terminal, so the demo ends by itself.
    demo.arg("demo").env("ORCH_BIN_DIR", programs.lab.parent().expect("a directory"));
    demo.env("TMPDIR", home.path()).current_dir(home.path());
    if is_root() {
        demo.uid(NOBODY).gid(NOBODY);
    } else {
        // This user may have Docker.
        demo.arg("--preview");
    }
    let ended = finish(&mut demo).expect("runs");
    let said = String::from_utf8_lossy(&ended.stdout);
    assert!(ended.status.success(), "{said}\n{}", String::from_utf8_lossy(&ended.stderr));
    let reason = said.lines().find_map(|line| line.strip_prefix("No containers here: "));
    assert!(!is_root() || reason.is_some_and(|reason| reason.contains("; try: ")), "{said}");
    for words in
        ["a PREVIEW without containers", "6. Everything comes back", "six containers, one for each slot"]
    {
        assert!(said.contains(words), "{words}: {said}");
    }
}

#[test]
fn what_a_preview_cannot_do_is_said_in_a_sentence() {
    let cluster = Cluster::start(Plan::preview(1, 1)).expect("a manager and a node");
    let say = |flags: &[&str]| {
        let words = ["service", "create", "--name", "other", "--detach"];
        cluster.ctl().ok(&[&words[..], flags].concat()).expect("declared");
        let told = cluster.ask("the reason", PATIENCE, || {
            let said = cluster.ctl().say(&["why", "other"]).out;
            said.contains("preview engine").then_some(said)
        });
        cluster.ctl().ok(&["service", "rm", "other"]).expect("removed");
        told.expect("the engine's sentence")
    };
    let told = say(&["docker.io/library/nginx:stable"]);
    assert!(told.contains("only orch/mimic") && told.contains("docker.io"), "{told}");
    let told = say(&["--mount", "type=volume,src=data,dst=/data", MIMIC_1]);
    assert!(told.contains("no mounts"), "{told}");
}

#[test]
fn jobs_probes_and_stops_end_as_they_do_with_docker() {
    let cluster = Cluster::start(Plan::preview(1, 1)).expect("a manager and a node");
    let ctl = cluster.ctl();
    let said = ctl.say(&["run", MIMIC_1, "work", "0", "3", "hello"]);
    assert_eq!((said.code, said.out.as_str()), (3, "hello"), "{said:?}");
    // It ignores SIGTERM: killed when its grace is over.
    let stubborn = ["--env", "MIMIC_IGNORE_TERM=1", "--stop-grace-period", "1s", MIMIC_1];
    ctl.ok(&[&["service", "create", "--name", "web"], &stubborn[..]].concat()).expect("created");
    ctl.ok(&["scale", "web=0"]).expect("stopped");
    let ended = cluster.ask("its end", PATIENCE, || {
        cluster.history("web").ok()?.into_iter().find(|task| task.state == "stopped")
    });
    assert_eq!(ended.expect("it is stopped").exit, Some(137));
}

#[test]
fn nodes_are_declared_like_everything_else_and_apply_waits_for_replicas() {
    let cluster = Cluster::start(Plan::preview(1, 2)).expect("a manager and two nodes");
    let ctl = cluster.ctl();
    let shown = ctl.ok(&["get", "nodes", "-o", "yaml"]).expect("declarations");
    let same = ctl.say_to(&["diff", "-f", "-"], &shown);
    assert_eq!((same.code, &*same.out), (0, ""), "{}", same.all());
    let name = cluster.node(0).name();
    let paused = format!("kind: node\nname: {name}\navailability: pause\nlabels: {{ rack: r7 }}\n");
    let web =
        "kind: service\nname: web\nmode: { replicated: 2 }\ntemplate: { container: { image: \"IMAGE\" } }\n";
    let all = format!("{}---\n{paused}", web.replace("IMAGE", MIMIC_1));
    let applied = ctl.say_to(&["apply", "-f", "-"], &all);
    assert_eq!(applied.code, 0, "{}", applied.all());
    let line = ["node", "ls", "--filter", "label=rack=r7", "--format", "{{.Hostname}} {{.Availability}}"];
    assert_eq!(ctl.ok(&line).expect("a line"), format!("{name} pause"));
    let nodes = ctl.ok(&["ps", "--filter", "state=running", "--format", "{{.Node}}"]).expect("two lines");
    let other = cluster.node(1).name();
    assert_eq!(nodes, format!("{other}\n{other}"), "the service came after the node was paused");
    let told = ctl.say_to(&["diff", "-f", "-"], &web.replace("IMAGE", MIMIC_CHECKED));
    assert!(told.out.contains(&format!("replaces replicas: 1 on {other}, 2 on {other}")), "{}", told.all());

    let bare = format!("kind: node\nname: {name}\n");
    assert_eq!(ctl.say_to(&["apply", "-f", "-"], &bare).out, format!("node/{name} unchanged"));
    let free = format!("{bare}availability: active\nlabels: {{}}\n");
    assert_eq!(ctl.say_to(&["apply", "-f", "-"], &free).out, format!("node/{name} changed"));
    assert_eq!(ctl.say_to(&["apply", "-f", "-"], &free).out, format!("node/{name} unchanged"));
}
