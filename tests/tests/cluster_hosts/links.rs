//! A host that lives and cannot be heard: its replicas are replaced, and the old ones end when it is back.

use std::time::{Duration, Instant};

use tests::{cluster::view::Task, hosts::switch::Direction};

use super::{PATIENCE, Site};

/// Flickers that must restart nothing.
const FLICKERS: usize = 3;
/// A link that is cut for longer is no flicker: a heartbeat's period before it and TCP's next try
/// after it add 0.4 s to the silence. A busy machine can take so long to cut and restore a link.
const MAX_FLICKER: Duration = Duration::from_millis(500);
/// The link is up for so long between two flickers. Without a heartbeat between them they are one
/// cut.
const BETWEEN_FLICKERS: Duration = Duration::from_millis(600);

#[test]
fn cut_hosts_are_replaced_and_their_own_copies_end_when_the_link_is_back() {
    let Some(site) = Site::start("cut links") else { return };
    site.create("web", 4, &[]);
    for (index, way) in [(0, None), (1, Some(Direction::ToHost)), (2, Some(Direction::FromHost))] {
        let name = site.node(index).name().to_owned();
        let host = site.host(index);
        match way {
            None => host.cut().expect("cut"),
            Some(way) => host.cut_one_way(way).expect("cut"),
        }
        site.becomes(index, "down");
        site.raise_patience();
        site.moved_off("web", 4, &name);
        // Unreachable is not dead: its own copies run on until it hears otherwise.
        host.restore().expect("restored");
        site.becomes(index, "ready");
        site.whole("web", 4);
        site.stays("web");
        site.reset_patience();
        // Spread out again for the next one.
        site.ok(&["scale", "web=1"]);
        site.ok(&["scale", "web=4"]);
        site.whole("web", 4);
    }
}

#[test]
fn replica_of_a_host_that_is_back_serves_while_its_replacement_starts() {
    let Some(site) = Site::start("short cut") else { return };
    let status = "http:8080/ispyb/ispyb-ws/rest/schema/status,interval=300ms";
    site.create(
        "web",
        1,
        &["--env", "MIMIC_START_MS=12000", "--probe-readiness", status, "--update-order", "start-first"],
    );
    let old = site.whole("web", 1).remove(0);
    let index = site.cluster.index_of(&old.node).expect("its node");
    site.host(index).cut().expect("cut");
    let is_replaced = |tasks: &[Task]| tasks.iter().any(|task| task.id != old.id);
    site.cluster.wait_tasks("a replacement", "web", PATIENCE, is_replaced).expect("replaced");
    site.host(index).restore().expect("restored");
    site.becomes(index, "ready");
    // On a slow machine the replacement may be first; then that one serves.
    let is_decided = |tasks: &[Task]| {
        let wanted: Vec<&Task> = tasks.iter().filter(|task| task.is_active()).collect();
        assert!(wanted.iter().any(|task| task.is_healthy()), "nobody serves: {tasks:#?}");
        wanted.len() == 1
    };
    site.cluster.wait_tasks("one of the two to stay", "web", PATIENCE, is_decided).expect("decided");
    site.whole("web", 1);
}

#[test]
fn link_that_flickers_restarts_nothing() {
    let Some(site) = Site::start("flickering link") else { return };
    site.create("web", 3, &[]);
    let (mut before, mut flickers) = (site.ids("web"), 0);
    for _ in 0..FLICKERS * 10 {
        let start = Instant::now();
        site.host(0).cut().expect("cut");
        std::thread::sleep(Duration::from_millis(300));
        site.host(0).restore().expect("restored");
        let short = start.elapsed() < MAX_FLICKER;
        std::thread::sleep(BETWEEN_FLICKERS);
        site.becomes(0, "ready");
        site.whole("web", 3);
        let after = site.ids("web");
        if short {
            assert_eq!(after, before);
            flickers += 1;
        }
        if flickers == FLICKERS {
            return;
        }
        before = after;
    }
    panic!("this machine is too busy to cut a link for less than {MAX_FLICKER:?}");
}

#[test]
fn frozen_agent_is_replaced_and_its_copies_end_when_it_is_thawed() {
    let Some(site) = Site::with_patient_nodes("frozen agent") else { return };
    site.create("web", 3, &["--replicas-max-per-node", "2"]);
    let name = site.node(0).name().to_owned();
    site.make_server(0);
    site.node(0).agent().freeze().expect("frozen");
    site.becomes(0, "down");
    site.moved_off("web", 3, &name);
    site.node(0).agent().thaw().expect("thawed");
    site.becomes(0, "ready");
    site.whole("web", 3);
    let left = tests::cluster::containers::on(site.node(0).engine(), "web").expect("a list");
    assert!(left.iter().all(|container| !container.running), "{left:?}");
    site.cluster
        .ask("the old copies to be gone", PATIENCE, || {
            let left = tests::cluster::containers::on(site.node(0).engine(), "web").ok()?;
            left.iter().all(|container| !container.running).then_some(())
        })
        .expect("gone");
}
