//! Where replicas go: drain, pause, constraints, spread, a bound per node, global services.

use std::collections::BTreeSet;

use super::{PATIENCE, Site};

#[test]
fn drained_node_ends_empty_and_takes_work_again_when_activated() {
    let Some(site) = Site::with_patient_nodes("drain") else { return };
    site.create("web", 4, &[]);
    site.create("slow", 3, &["--env", "MIMIC_IGNORE_TERM=1", "--stop-grace-period", "1s"]);
    let drained = site.cluster.ctl().say(&["node", "drain", "h1"]);
    assert!(drained.code == 0 && drained.err.contains("it had 1 s to stop"), "{drained:?}");
    site.ok(&["service", "rm", "slow"]);
    assert!(!site.by_node("web").contains_key("h1"), "{:?}", site.by_node("web"));
    site.whole("web", 4);
    let left = tests::cluster::containers::on(site.node(0).engine(), "").expect("a list");
    assert!(left.iter().all(|container| !container.running), "{left:?}");

    site.ok(&["node", "pause", "h2"]);
    let on_h2 = site.by_node("web").get("h2").copied();
    site.ok(&["scale", "web=6"]);
    site.whole("web", 6);
    assert_eq!(
        site.by_node("web").get("h2").copied(),
        on_h2,
        "a paused node keeps what it has and takes nothing"
    );
    assert!(!site.by_node("web").contains_key("h1"));

    site.ok(&["node", "activate", "h1"]);
    site.ok(&["node", "activate", "h2"]);
    site.ok(&["scale", "web=9"]);
    site.whole("web", 9);
    assert!(site.by_node("web").contains_key("h1"), "{:?}", site.by_node("web"));

    // What ran before stays where it is, until somebody asks.
    let before = site.by_node("web");
    assert!(site.ok(&["rebalance", "--preview"]).contains("h3"), "{before:?}");
    assert_eq!(site.by_node("web"), before);
    site.ok(&["rebalance"]);
    site.whole("web", 9);
    let even = ["h1", "h2", "h3"].map(|node| (node.to_owned(), 3));
    assert_eq!(site.by_node("web"), even.into(), "before: {before:?}");

    // A node that is forgotten does not come back; its work runs elsewhere.
    assert_eq!(site.cluster.ctl().say(&["node", "rm", "--force", "h3", "mistyped"]).code, 1);
    let removed = site.cluster.ctl().say(&["node", "rm", "--force", "h3"]);
    assert!(removed.code == 0 && removed.err.contains("orch-agent leave"), "{removed:?}");
    site.cluster
        .wait_tasks("the work elsewhere", "web", PATIENCE, |tasks| {
            tasks.iter().filter(|task| task.node != "h3" && task.is_healthy()).count() == 9
        })
        .expect("moved");
    assert!(site.cluster.node_state("h3").is_err(), "it is gone from the list");
}

#[test]
fn constraints_spread_and_bounds_are_kept() {
    let Some(site) = Site::with_patient_nodes("placement") else { return };
    for (node, rack) in [("h1", "a"), ("h2", "a"), ("h3", "b")] {
        site.ok(&["node", "update", node, "--label-add", &format!("rack={rack}")]);
    }
    site.create("pinned", 2, &["--constraint", "node.labels.rack==b"]);
    assert_eq!(site.by_node("pinned").keys().collect::<Vec<_>>(), ["h3"]);
    site.create("not", 2, &["--constraint", "node.hostname!=h3"]);
    assert!(!site.by_node("not").contains_key("h3"), "{:?}", site.by_node("not"));
    site.create("spread", 4, &["--placement-pref", "spread=node.labels.rack"]);
    let spread = site.by_node("spread");
    assert_eq!(spread.get("h3"), Some(&2), "half in each rack: {spread:?}");
    site.create("even", 3, &[]);
    assert_eq!(site.by_node("even").values().collect::<BTreeSet<_>>(), BTreeSet::from([&1]));

    // A label that changes moves what no longer fits.
    let refused = site.cluster.ctl().say(&["node", "update", "h3", "--label-add", "rack=a"]);
    assert!(refused.code == 5 && refused.err.contains("pinned.1"), "{}", refused.all());
    site.ok(&["node", "update", "h2", "--label-add", "rack=b"]);
    site.ok(&["node", "update", "h3", "--label-add", "rack=a"]);
    site.cluster
        .wait_tasks("the pinned ones to follow their label", "pinned", PATIENCE, |tasks| {
            tasks.iter().filter(|task| task.node == "h2" && task.is_healthy()).count() == 2
        })
        .expect("moved");

    site.ok(&[
        "service",
        "create",
        "--name",
        "bounded",
        "--replicas",
        "5",
        "--replicas-max-per-node",
        "1",
        "--detach",
        tests::image::MIMIC_1,
    ]);
    site.cluster
        .wait_tasks("three to run and two to wait", "bounded", PATIENCE, |tasks| {
            let pending = tasks.iter().filter(|task| task.state == "pending" && !task.message.is_empty());
            tasks.iter().filter(|task| task.is_healthy()).count() == 3 && pending.count() == 2
        })
        .expect("bounded");
    let why = site.ok(&["why", "bounded"]);
    assert!(why.contains("per node"), "it says which bound: {why}");
}

#[test]
fn global_service_has_one_task_on_every_node_that_fits() {
    let Some(site) = Site::start("global") else { return };
    site.ok(&["service", "create", "--name", "probe", "--mode", "global", "--detach", tests::image::MIMIC_1]);
    site.whole("probe", 3);
    assert_eq!(site.by_node("probe").len(), 3);
    site.ok(&["node", "drain", "h2"]);
    site.whole("probe", 2);
    site.ok(&["node", "activate", "h2"]);
    site.whole("probe", 3);
    // It cannot end while its agent is away: who waits for it is told that it was called off.
    site.node(2).agent().stop().expect("stopped");
    std::thread::scope(|scope| {
        let waits = scope.spawn(|| site.cluster.ctl().say(&["node", "drain", "h3"]));
        let is_drained = || site.ok(&["node", "inspect", "h3", "--json"]).contains("\"drain\"").then_some(());
        site.cluster.ask("the drain", PATIENCE, is_drained).expect("it begins");
        site.ok(&["node", "activate", "h3"]);
        let ended = waits.join().expect("it ends");
        assert!(ended.code == 5 && ended.err.contains("ended the drain"), "{ended:?}");
    });
    site.node(2).agent().start().expect("its agent starts");
    site.whole("probe", 3);
    // A dead node's task is nobody else's.
    site.host(0).power_off().expect("off");
    site.becomes(0, "down");
    assert_eq!(site.by_node("probe").iter().filter(|(node, _)| *node != "h1").count(), 2);
    let drained = site.cluster.ctl().say(&["node", "drain", "h1"]);
    assert!(drained.code == 0 && drained.err.contains("h1 is down"), "{drained:?}");
    site.ok(&["node", "activate", "h1"]);
    site.host(0).power_on().expect("on");
    site.host(0).engine().start().expect("its engine starts");
    site.node(0).agent().start().expect("its agent starts");
    site.whole("probe", 3);
    site.ok(&["service", "rm", "probe"]);
    site.cluster
        .ask("no container of it", PATIENCE, || site.cluster.containers("probe").is_empty().then_some(()))
        .expect("removed");
}
