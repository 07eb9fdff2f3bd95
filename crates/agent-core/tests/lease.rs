//! Containers with a lease: started only with one, stopped before it ends, and the watchdog knows.

mod world;

use std::{sync::Arc, time::Duration};

use agent_core::{action::Action, engine::EngineCall};
use model::{
    id::TaskId,
    node::session::{AgentMessage, Assignment, ManagerMessage},
    service::{RestartCondition, RestartPolicy, container::ContainerSpec, task::TaskState},
    time::Instant,
};
use world::{World, assignment};

const TASK: TaskId = TaskId(1);
const LEASE: Duration = Duration::from_secs(30);

/// It has 10 s from the stop signal to the kill.
fn leased() -> Assignment {
    let mut task = assignment(1);
    task.container = Arc::new(ContainerSpec { lease: Some(LEASE), ..(*task.container).clone() });
    task.restart = RestartPolicy { condition: RestartCondition::OnFailure, ..RestartPolicy::default() };
    task
}

fn assigned() -> World {
    let mut world = World::new(1);
    world.engine_up();
    world.open_session();
    world.desired.insert(TASK, leased());
    world.assign();
    world.run();
    world
}

/// The newest question, and its number.
fn asked(world: &World) -> Option<u64> {
    world.log.iter().rev().find_map(|action| match action {
        Action::Send { message, .. } => match **message {
            AgentMessage::RenewLeases { number } => Some(number),
            _ => None,
        },
        _ => None,
    })
}

fn renew(world: &mut World) {
    let number = asked(world).expect("it asks");
    world.say(ManagerMessage::LeasesRenewed { number });
    world.run();
}

fn state(world: &World) -> TaskState {
    world.agent.tasks().find(|(id, _)| *id == TASK).expect("it is assigned").1.state
}

fn has_started(world: &World) -> usize {
    let starts = |action: &&Action| matches!(action, Action::Engine { call: EngineCall::Start { .. }, .. });
    world.log.iter().filter(starts).count()
}

/// When the watchdog kills the container, as it was last told.
fn watched(world: &World) -> Option<Instant> {
    let told = world.log.iter().rev().find_map(|action| match action {
        Action::Leases(ends) => Some(ends.values().next().copied()),
        _ => None,
    });
    told.flatten()
}

#[test]
fn container_starts_only_with_a_lease_that_counts_from_the_question() {
    let mut world = assigned();
    assert_eq!(has_started(&world), 0, "nobody has confirmed the node");
    let asked = world.now;
    world.advance(Duration::from_millis(900));
    renew(&mut world);
    assert_eq!((has_started(&world), state(&world)), (1, TaskState::Running));
    assert_eq!(watched(&world), Some(asked + LEASE));
}

#[test]
fn container_stops_before_its_lease_ends_and_starts_again_with_the_next_one() {
    let mut world = assigned();
    renew(&mut world);
    let end = watched(&world).expect("a lease");
    // Heartbeats are answered all the same: this leader has lost its majority.
    world.advance(end.since(world.now) - Duration::from_millis(11_100));
    world.run();
    assert_eq!(state(&world), TaskState::Running);
    world.advance(Duration::from_millis(200));
    world.run();
    assert_eq!(state(&world), TaskState::Starting, "a new one is made and waits");
    world.advance(Duration::from_secs(60));
    world.run();
    assert_eq!(has_started(&world), 1);
    renew(&mut world);
    assert_eq!((has_started(&world), state(&world)), (2, TaskState::Running));
}

#[test]
fn lease_that_comes_during_the_stop_is_still_the_cause_of_it() {
    let mut world = assigned();
    renew(&mut world);
    let end = watched(&world).expect("a lease");
    // The engine is slow to stop it.
    world.advance(end.since(world.now) - Duration::from_secs(1));
    renew(&mut world);
    let (_, observed) = world.agent.tasks().next().expect("it is assigned");
    assert_eq!(observed.attempts[0].exit.message.as_str(), "no manager renewed its lease");
}

#[test]
fn agent_that_begins_anew_neither_stops_nor_forgets_what_has_a_lease() {
    let mut world = assigned();
    renew(&mut world);
    world.restart();
    world.engine_up();
    world.run();
    assert_eq!(state(&world), TaskState::Running, "the watchdog has its time");
    world.open_session();
    world.assign();
    world.run();
    renew(&mut world);
    assert!(watched(&world) > Some(Instant::ZERO + LEASE));
    assert_eq!(has_started(&world), 1);
}

#[test]
fn job_that_ends_before_a_new_agent_has_a_lease_has_completed() {
    let mut world = assigned();
    renew(&mut world);
    world.restart();
    world.engine_up();
    world.run();
    let container = world.container_of(1).expect("it runs");
    world.engine.end(&container, 0, world.now);
    world.deliver_events();
    assert_eq!(state(&world), TaskState::Completed);
}

#[test]
fn lease_is_renewed_by_an_agent_that_has_restarted_beside_an_engine_that_hangs() {
    let mut world = assigned();
    renew(&mut world);
    world.restart_while_hung();
    world.advance(Duration::from_secs(5));
    world.open_session();
    world.assign();
    world.run();
    let asked = world.now;
    renew(&mut world);
    assert_eq!(watched(&world), Some(asked + LEASE));
}
