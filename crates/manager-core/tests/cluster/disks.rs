//! Disks that hang, are full or slow: who leads then, and that nobody is worse off for it.

use std::time::Duration;

use manager_core::{Event, SpaceState};
use model::{
    id::MemberId,
    request::{ErrorCode, Request, Response},
};

use crate::world::{World, admin, spec};

const SECOND: Duration = Duration::from_secs(1);

fn leader(world: &World) -> MemberId {
    world.leader().expect("somebody leads")
}

fn others(world: &World, than: MemberId) -> Vec<MemberId> {
    world.hosts.keys().copied().filter(|id| *id != than).collect()
}

fn waiting(world: &mut World, what: &str) -> Option<String> {
    let Response::Status(status) = world.admin(Request::GetStatus) else { panic!("a status") };
    status.waiting.into_iter().find(|waiting| waiting.what == what).map(|waiting| waiting.why.to_string())
}

fn create(name: &str) -> Request {
    Request::CreateService(spec(name, 1).into())
}

fn are_changes_stopped(world: &mut World) -> bool {
    let Response::Status(status) = world.admin(Request::GetStatus) else { panic!("a status") };
    status.waiting.iter().any(|waiting| waiting.stops_changes)
}

#[test]
fn leader_whose_disk_hangs_hands_over_within_two_seconds_and_stays_out_of_the_lead() {
    for seed in 0..20 {
        let mut world = World::of_three(seed);
        let old = leader(&world);
        world.hung.insert(old);
        let began = world.now.mono;
        let handle = world.ask(old, admin(), Some(7), create("held"));
        world.until("another one leads", |world| world.leader().is_some_and(|id| id != old));
        let took = world.now.mono.since(began);
        assert!(took < 2 * SECOND, "seed {seed}: {took:?}");
        let answer = world.answer(handle).expect("it is answered");
        assert_eq!(answer.as_ref().expect_err("not committed, not promised").code, ErrorCode::Unavailable);
        world.create("web", 1);
        let name = format!("manager {}", world.store(leader(&world)).member(old).expect("known").name);
        assert!(waiting(&mut world, &name).is_some_and(|why| why.contains("does not answer")));

        // Nor does it come back into the lead when the next one ends.
        let next = leader(&world);
        world.crash(next);
        world.run_for(5 * SECOND);
        assert_eq!(world.leader(), None, "seed {seed}: one disk of three works");
        world.restart(next);
        world.until("there is a majority", |world| world.leader().is_some_and(|id| id != old));
        world.release_disk(old);
        world.run_for(5 * SECOND);
        assert_ne!(leader(&world), old, "seed {seed}: nobody gives the lead back for no reason");
        assert!(world.store(old).services().any(|service| service.spec.name == "web"), "it caught up");
    }
}

#[test]
fn leader_that_cannot_hand_over_stops_to_lead() {
    let mut stopped = 0;
    for seed in 0..20 {
        let mut world = World::of_three(seed);
        let old = leader(&world);
        world.loss = 60;
        world.hung.insert(old);
        world.run_for(3 * SECOND);
        world.loss = 0;
        world.until("another one leads", |world| world.leader().is_some_and(|id| id != old));
        stopped += usize::from(world.notices.iter().any(|text| text.contains("it stops to lead")));
    }
    assert!(stopped > 0, "every hand-over went through");
}

#[test]
fn follower_whose_disk_hangs_knows_no_leader_while_it_hears_none() {
    let mut world = World::of_three(1);
    let first = leader(&world);
    let follower = others(&world, first)[0];
    world.hung.insert(follower);
    world.create("web", 1);
    world.run_for(2 * SECOND);
    let named = |world: &World| world.manager(follower).status().leader;
    assert_eq!(named(&world), Some(first));
    world.cut.insert(follower);
    world.until("it names no leader", |world| named(world).is_none());
    world.cut.clear();
    world.until("it follows again", |world| named(world) == Some(first));
}

#[test]
fn status_says_that_changes_wait_once_the_disks_of_a_majority_hang() {
    let mut world = World::of_three(1);
    let first = leader(&world);
    for (before, follower) in others(&world, first).into_iter().enumerate() {
        world.hung.insert(follower);
        // A follower finds out when it has something to write.
        world.ask(first, admin(), Some(7 + follower.0), create(&format!("s{before}")));
        world.run_for(3 * SECOND);
        let Response::Status(status) = world.admin(Request::GetStatus) else { panic!("a status") };
        let hanging = status.members.iter().filter(|row| row.reachable && row.disk_hangs);
        assert_eq!(hanging.count(), before + 1);
        let is_stopped =
            status.waiting.iter().any(|waiting| waiting.why.as_str().contains("too few managers"));
        assert_eq!(is_stopped, before == 1, "{:?}", status.waiting);
        assert_eq!(status.waiting.iter().any(|waiting| waiting.stops_changes), is_stopped);
    }
}

#[test]
fn removal_from_five_leaves_a_majority_of_voters_whose_disks_work() {
    // Without a write before the removal nobody knows that they hang.
    for is_known in [true, false] {
        let mut world = World::of_three(1);
        world.join_member();
        world.join_member();
        world.until("five vote", |world| world.running().all(|(id, _)| world.voters(id) == 5));
        world.run_for(SECOND);
        let first = leader(&world);
        let followers = others(&world, first);
        world.hung.extend([followers[0], followers[1]]);
        if is_known {
            world.create("web", 0);
            world.run_for(3 * SECOND);
        }
        world.admin(Request::RemoveMember(followers[3]));
        world.until("the voters have changed", |world| {
            world.voters(first) == 3 && !world.manager(first).status().membership.is_joint()
        });
        world.create("db", 0);
    }
}

#[test]
fn learner_whose_disk_hangs_gets_no_vote() {
    let mut world = World::of_three(1);
    let first = leader(&world);
    let followers = others(&world, first);
    let learner = world.join_member();
    world.run_for(2 * SECOND);
    world.hung.extend([followers[0], learner]);
    world.create("web", 0);
    world.run_for(3 * SECOND);
    world.admin(Request::RemoveMember(followers[1]));
    world.until("the leader alone votes", |world| world.voters(first) == 1);
    world.create("db", 0);
    world.release_disk(followers[0]);
    world.release_disk(learner);
    world.until("three vote again", |world| world.voters(first) == 3);
}

#[test]
fn idle_leader_notices_that_its_disk_hangs() {
    let mut world = World::of_three(3);
    world.run_for(10 * SECOND);
    let old = leader(&world);
    world.hung.insert(old);
    world.run_for(2 * SECOND);
    assert_ne!(leader(&world), old);
}

#[test]
fn hand_over_that_a_person_asks_for_does_not_wait_for_the_disk() {
    let mut world = World::of_three(4);
    let old = leader(&world);
    world.hung.insert(old);
    world.ask(old, admin(), Some(7), create("held"));
    world.run_for(Duration::from_millis(700));
    let handle = world.ask(old, admin(), Some(8), Request::TransferLeader { to: None });
    world.run_for(Duration::from_millis(200));
    assert!(world.answer(handle).is_some_and(Result::is_ok), "{:?}", world.answer(handle));
    assert_ne!(leader(&world), old);
}

#[test]
fn lead_stays_where_it_is_when_no_other_disk_is_better() {
    for seed in 0..10 {
        // All hang.
        let mut world = World::of_three(seed);
        let (term, old) = (world.manager(leader(&world)).status().term, leader(&world));
        world.hung.extend(world.hosts.keys().copied().collect::<Vec<_>>());
        world.run_for(10 * SECOND);
        assert_eq!((leader(&world), world.manager(old).status().term), (old, term), "seed {seed}");
        others(&world, old).into_iter().for_each(|id| world.release_disk(id));
        world.until("a disk that works leads", |world| world.leader().is_some_and(|id| id != old));

        // All are as slow, which makes changes slow and nothing else.
        let mut world = World::of_three(seed);
        let old = leader(&world);
        let slow = Duration::from_millis(1_300);
        world.slow = world.hosts.keys().map(|id| (*id, slow)).collect();
        for name in ["a", "b", "c", "d"] {
            world.create(name, 1);
        }
        assert_eq!((leader(&world), world.manager(old).status().term), (old, term), "seed {seed}");
    }
}

#[test]
fn single_manager_waits_for_its_disk() {
    let mut world = World::new(5);
    let one = leader(&world);
    world.hung.insert(one);
    let handle = world.ask(one, admin(), Some(7), create("web"));
    world.run_for(3 * SECOND);
    assert_eq!(world.leader(), Some(one));
    let why = waiting(&mut world, "manager manager-1").expect("the status names it");
    assert!(why.contains("does not answer") && why.contains("no other manager"), "{why}");
    assert!(are_changes_stopped(&mut world));
    world.release_disk(one);
    world.run_for(SECOND);
    assert!(world.answer(handle).is_some_and(Result::is_ok));
}

#[test]
fn disk_that_is_slow_for_a_moment_changes_nothing_and_one_that_stays_slow_leads_no_more() {
    let mut world = World::of_three(6);
    let old = leader(&world);
    world.slow.insert(old, Duration::from_millis(600));
    world.create("a", 1);
    world.slow.clear();
    world.run_for(5 * SECOND);
    assert_eq!(leader(&world), old);
    world.slow.insert(old, Duration::from_millis(450));
    world.run_for(6 * SECOND);
    assert_ne!(leader(&world), old);
    world.run_for(20 * SECOND);
    assert_ne!(leader(&world), old);
}

#[test]
fn leader_whose_disk_hangs_hands_over_to_a_slow_one() {
    let mut world = World::of_three(6);
    // Writes that overlap return at short intervals here, which is not slow.
    world.run_for(SECOND);
    let old = leader(&world);
    for other in others(&world, old) {
        world.slow.insert(other, Duration::from_millis(400));
    }
    // So that their disks are known to be slow.
    for number in 0..10 {
        world.create(&format!("s{number}"), 0);
        world.run_for(SECOND / 10);
    }
    for other in others(&world, old) {
        let name = format!("manager {}", world.store(old).member(other).expect("known").name);
        assert!(waiting(&mut world, &name).is_some_and(|why| why.contains("very slow")));
    }
    world.hung.insert(old);
    world.run_for(8 * SECOND);
    assert_ne!(leader(&world), old);
}

#[test]
fn leader_whose_disk_is_full_hands_over_and_the_change_is_made_elsewhere() {
    let mut world = World::of_three(7);
    let old = leader(&world);
    world.feed(old, Event::Space(SpaceState::Low));
    let began = world.now.mono;
    world.create("web", 1);
    assert!(world.now.mono.since(began) < 2 * SECOND);
    assert_ne!(leader(&world), old);
    let name = format!("manager {}", world.store(old).member(old).expect("known").name);
    assert!(waiting(&mut world, &name).is_some_and(|why| why.contains("nearly full")));
    assert!(!are_changes_stopped(&mut world));
    assert!(world.manager(old).disk_is_full() && !world.manager(leader(&world)).disk_is_full());
    world.crash(old);
    world.run_for(20 * SECOND);
    assert!(
        waiting(&mut world, &name).is_some_and(|why| why.contains("last said that its disk is nearly full"))
    );
}

#[test]
fn full_disks_everywhere_refuse_changes_and_keep_a_leader() {
    let mut world = World::of_three(8);
    for id in world.hosts.keys().copied().collect::<Vec<_>>() {
        world.feed(id, Event::Space(SpaceState::Low));
    }
    world.run_for(10 * SECOND);
    let (id, term) = (leader(&world), world.manager(leader(&world)).status().term);
    world.run_for(10 * SECOND);
    assert_eq!((leader(&world), world.manager(id).status().term), (id, term), "the lead does not wander");
    let handle = world.ask(id, admin(), Some(7), create("web"));
    world.run_for(SECOND);
    let error = world.answer(handle).expect("an answer").as_ref().expect_err("refused");
    assert_eq!(error.code, ErrorCode::Exhausted);
    assert!(are_changes_stopped(&mut world));
    world.crash(id);
    world.until("one of the others leads", |world| world.leader().is_some_and(|next| next != id));
}

#[test]
fn leader_without_its_reserve_says_that_nothing_is_replaced() {
    let mut world = World::of_three(9);
    world.create("web", 1);
    for id in world.hosts.keys().copied().collect::<Vec<_>>() {
        world.feed(id, Event::Space(SpaceState::Exhausted));
    }
    world.run_for(10 * SECOND);
    let id = leader(&world);
    let name = format!("manager {}", world.store(id).member(id).expect("known").name);
    assert!(waiting(&mut world, &name).is_some_and(|why| why.contains("not replaced")));
    let why = format!("{:?}", world.insist(admin(), Request::Explain("web".into())));
    assert!(why.contains("ClusterStalled"), "{why}");
}
