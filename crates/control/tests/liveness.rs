//! Leases: who is silent for too long, by class, across leaders and planned restarts.

mod common;

use std::time::Duration;

use common::{World, facts};
use control::Liveness;
use model::{
    id::NodeId,
    node::{NodeClass, NodeSpec},
    status::{Message, ReasonCode},
    time::Instant,
};

fn cluster() -> (World, NodeId, NodeId) {
    let mut world = World::new();
    let server = world.join(facts("server", 1, 1), NodeSpec::default());
    let spec = NodeSpec { class: NodeClass::Workstation, ..NodeSpec::default() };
    let workstation = world.join(facts("workstation", 1, 1), spec);
    (world, server, workstation)
}

fn at(millis: u64) -> Instant {
    Instant::from_millis(millis)
}

fn names(expired: Vec<(NodeId, Message)>) -> Vec<NodeId> {
    expired.into_iter().map(|(id, _)| id).collect()
}

#[test]
fn a_silent_server_expires_after_its_patience_and_a_workstation_much_later() {
    let (world, server, workstation) = cluster();
    let mut liveness = Liveness::default();
    liveness.beat(&world.store, server, at(0));
    liveness.beat(&world.store, workstation, at(0));
    assert_eq!(liveness.next_deadline(), Some(at(1_000)));
    assert!(liveness.expired(&world.store, at(999)).is_empty());
    assert_eq!(names(liveness.expired(&world.store, at(1_000))), [server]);
    assert_eq!(names(liveness.expired(&world.store, at(30_000))), [server, workstation]);
}

#[test]
fn a_beat_renews_and_a_closed_connection_alone_condemns_nobody() {
    let (world, server, _) = cluster();
    let mut liveness = Liveness::default();
    liveness.beat(&world.store, server, at(0));
    liveness.beat(&world.store, server, at(1_000));
    liveness.closed(server);
    assert!(liveness.expired(&world.store, at(1_999)).is_empty());
    let expired = liveness.expired(&world.store, at(2_000));
    assert_eq!(expired.len(), 1);
    assert!(expired[0].1.has(ReasonCode::ConnectionClosed), "{expired:?}");
}

#[test]
fn a_new_leader_grants_everybody_a_fresh_lease_with_time_to_find_it() {
    let (mut world, server, workstation) = cluster();
    world.down(workstation);
    let mut liveness = Liveness::new_leader(&world.store, at(100_000));
    assert!(liveness.expired(&world.store, at(103_999)).is_empty());
    assert_eq!(
        names(liveness.expired(&world.store, at(200_000))),
        [server],
        "a node that is down is not judged"
    );
}

#[test]
fn an_announced_restart_is_waited_for_but_a_minute_at_most() {
    let (world, server, _) = cluster();
    let mut liveness = Liveness::default();
    liveness.goodbye(&world.store, server, Duration::from_secs(3_600), at(0));
    assert!(liveness.expired(&world.store, at(59_999)).is_empty());
    assert_eq!(names(liveness.expired(&world.store, at(60_000))), [server]);
}

#[test]
fn an_expired_node_is_named_again_until_the_state_says_down() {
    let (mut world, server, _) = cluster();
    let mut liveness = Liveness::default();
    liveness.beat(&world.store, server, at(0));
    assert_eq!(names(liveness.expired(&world.store, at(2_000))), [server]);
    assert!(liveness.expired(&world.store, at(2_999)).is_empty());
    assert_eq!(names(liveness.expired(&world.store, at(3_000))), [server]);
    world.down(server);
    assert!(liveness.expired(&world.store, at(9_000)).is_empty());
    assert_eq!(liveness.next_deadline(), None);
}

/// Five servers that were all heard at the beginning.
fn five_servers() -> (World, Vec<NodeId>, Liveness) {
    let mut world = World::new();
    let names = ["a", "b", "c", "d", "e"];
    let servers = names.map(|name| world.join(facts(name, 1, 1), NodeSpec::default())).to_vec();
    let mut liveness = Liveness::default();
    servers.iter().for_each(|server| liveness.beat(&world.store, *server, at(0)));
    (world, servers, liveness)
}

#[test]
fn a_leader_that_hears_its_servers_only_now_and_then_takes_none_of_them_for_down() {
    let (world, servers, mut liveness) = five_servers();
    for second in 1..120 {
        liveness.beat(&world.store, servers[second % 5], at(1_000 * second as u64));
        assert_eq!(liveness.expired(&world.store, at(1_000 * second as u64 + 600)), [], "after {second} s");
    }
}

#[test]
fn most_servers_that_stay_silent_are_down_after_15_s_and_later_ones_as_soon_as_ever() {
    let (mut world, servers, mut liveness) = five_servers();
    let mut down = Vec::new();
    for millis in (500..60_000).step_by(500) {
        let heard = if millis <= 50_000 { &servers[3..] } else { &servers[4..] };
        heard.iter().for_each(|server| liveness.beat(&world.store, *server, at(millis)));
        for node in names(liveness.expired(&world.store, at(millis))) {
            world.down(node);
            down.push(millis);
        }
    }
    assert_eq!(down, [15_000, 15_000, 15_000, 51_000]);
}

#[test]
fn a_minority_of_silent_servers_is_not_waited_for_longer() {
    let (world, servers, mut liveness) = five_servers();
    servers[2..].iter().for_each(|server| liveness.beat(&world.store, *server, at(900)));
    assert_eq!(liveness.expired(&world.store, at(1_000)).len(), 2);
}

#[test]
fn the_time_in_which_the_leader_stood_still_is_no_part_of_the_15_s() {
    let (world, _, mut liveness) = five_servers();
    liveness.forgive(Duration::from_secs(20));
    assert_eq!(liveness.expired(&world.store, at(34_999)), []);
    assert_eq!(liveness.expired(&world.store, at(35_000)).len(), 5);
}
