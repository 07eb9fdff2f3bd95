//! A container without a health check is ready when it listens.

mod world;

use std::time::Duration;

use agent_core::{
    action::Action,
    event::{Event, Listeners},
};
use model::{id::TaskId, service::task::Health, status::ReasonCode};
use world::{World, assignment};

fn started(target_ports: &[u16]) -> World {
    let mut world = World::new(1);
    world.engine_up();
    world.open_session();
    publish(&mut world, target_ports);
    world
}

fn publish(world: &mut World, target_ports: &[u16]) {
    let mut task = assignment(1);
    (task.is_replica, task.target_ports) = (true, target_ports.to_vec());
    world.desired.insert(TaskId(1), task);
    world.assign();
    world.run();
}

/// Answers the agent's next question, and returns the task's health.
fn listens(world: &mut World, listeners: Listeners) -> Health {
    world.advance(Duration::from_secs(1));
    let asked = std::mem::take(&mut world.log).into_iter().find_map(|action| match action {
        Action::ListPorts { task, container } => Some((task, container)),
        _ => None,
    });
    let (task, container) = asked.expect("the agent asks for the ports");
    world.feed(Event::PortsListed { task, container, listeners });
    world.run();
    health(world)
}

fn health(world: &World) -> Health {
    world.agent.tasks().next().expect("one task").1.health
}

#[test]
fn a_replica_is_first_ready_when_one_target_port_listens() {
    let mut world = started(&[8080, 8443]);
    assert_eq!(listens(&mut world, Listeners::Ports(vec![9990])), Health::Starting);
    assert!(world.agent.tasks().all(|(_, observed)| observed.message.has(ReasonCode::PortsNotListening)));
    assert_eq!(listens(&mut world, Listeners::Unknown), Health::Starting);
    assert_eq!(listens(&mut world, Listeners::Ports(vec![8443, 9990])), Health::None);
    world.advance(Duration::from_secs(60));
    assert!(!world.log.iter().any(|action| matches!(action, Action::ListPorts { .. })));
}

#[test]
fn a_corrected_target_port_counts_without_a_new_container() {
    let mut world = started(&[80]);
    assert_eq!(listens(&mut world, Listeners::Ports(vec![8080])), Health::Starting);
    publish(&mut world, &[8080]);
    assert_eq!(listens(&mut world, Listeners::Ports(vec![8080])), Health::None);
}

#[test]
fn a_port_that_is_published_later_takes_nothing_out_of_rotation() {
    let mut world = started(&[]);
    publish(&mut world, &[8080]);
    assert_eq!(health(&world), Health::None);
}

#[test]
fn a_restarted_agent_goes_on_waiting_for_the_port() {
    let mut world = started(&[8080]);
    assert_eq!(listens(&mut world, Listeners::Ports(Vec::new())), Health::Starting);
    world.restart();
    world.engine_up();
    world.run();
    assert_eq!(listens(&mut world, Listeners::Ports(Vec::new())), Health::Starting);
    assert_eq!(listens(&mut world, Listeners::Ports(vec![8080])), Health::None);
}
