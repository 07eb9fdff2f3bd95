//! Replicas that stand by for a rollback, where only the leader knows whether their node is heard.

use std::time::Duration;

use model::{
    request::Request,
    service::UpdateOrder,
    task::{Task, TaskState},
};

use crate::world::{ONE, World, spec};

fn tasks(world: &World) -> impl Iterator<Item = &Task> {
    world.store(ONE).services().flat_map(|service| world.store(ONE).tasks_of_service(service.id))
}

#[test]
fn rollback_stops_nothing_for_a_replica_that_stands_by_on_a_silent_node() {
    let mut world = World::new(401);
    world.join_node();
    world.join_node();
    let mut spec = spec("web", 1);
    (spec.update.order, spec.template.container.resources.memory_reserve) =
        (UpdateOrder::StartFirst, 1 << 20);
    world.admin(Request::CreateService(spec.clone().into()));
    world.until("it runs", |world| tasks(world).any(|task| task.observed.state == TaskState::Running));
    let expected = world.store(ONE).service_by_name("web").expect("declared").generation;
    spec.template.container.image = "app:2".into();
    world.admin(Request::UpdateService { service: "web".into(), expected, spec: spec.into() });
    world.until("it stands by", |world| tasks(world).any(Task::stands_by));
    world.run_for(Duration::from_secs(1));

    let node = tasks(&world).find(|task| task.stands_by()).and_then(|task| task.node).expect("placed");
    let serving = tasks(&world).find(|task| task.is_active()).expect("its successor").id;
    world.away.insert(node);
    world.hang_up(node);
    world.admin(Request::RollbackService("web".into()));
    world.run_for(Duration::from_millis(300));
    assert!(world.store(ONE).task(serving).is_some_and(Task::is_active));
    assert_eq!(tasks(&world).filter(|task| task.is_active()).count(), 2, "another one is started");
    assert!(tasks(&world).all(|task| !task.is_active() || task.node != Some(node)), "on the silent node");
}
