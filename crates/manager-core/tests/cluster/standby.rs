//! Replicas that stand by for a rollback, where only the leader knows whether their node is heard.

use std::time::Duration;

use model::{
    exec::{Exec, Work},
    request::{Request, Response},
    service::{
        UpdateOrder,
        task::{Task, TaskState},
    },
};

use crate::world::{ONE, World, spec};

fn tasks(world: &World) -> impl Iterator<Item = &Task> {
    world.store(ONE).services().flat_map(|service| world.store(ONE).tasks_of_service(service.id))
}

/// Two nodes, on which so many replicas stand by.
fn released(replicas: u32) -> World {
    let mut world = World::new(401);
    world.join_node();
    world.join_node();
    let mut spec = spec("web", replicas);
    (spec.update.order, spec.template.container.resources.memory_reserve) =
        (UpdateOrder::StartFirst, 1 << 20);
    spec.update.parallelism = replicas;
    spec.update.standby = Some(spec.update.standby_time());
    world.admin(Request::CreateService(spec.clone().into()));
    world.until("it runs", |world| {
        tasks(world).filter(|task| task.observed.state == TaskState::Running).count() == replicas as usize
    });
    let expected = world.store(ONE).service_by_name("web").expect("declared").generation;
    spec.template.container.image = "app:2".into();
    world.admin(Request::UpdateService {
        service: "web".into(),
        expected,
        spec: spec.into(),
        keeps_image: false,
    });
    world.until("it stands by", |world| {
        tasks(world).filter(|task| task.stands_by()).count() == replicas as usize
    });
    world.run_for(Duration::from_secs(1));
    world
}

#[test]
fn rollback_stops_nothing_for_a_replica_that_stands_by_on_a_silent_node() {
    let mut world = released(1);
    let node = tasks(&world).find(|task| task.stands_by()).and_then(|task| task.node).expect("placed");
    let serving = tasks(&world).find(|task| task.is_active()).expect("its successor").id;
    world.away.insert(node);
    world.hang_up(node);
    world.admin(Request::RollbackService("web".into()));
    world.run_for(Duration::from_millis(300));
    assert!(world.store(ONE).task(serving).is_some_and(Task::is_active));
    assert_eq!(tasks(&world).filter(|task| task.is_active()).count(), 2, "another one is started");
}

#[test]
fn rollback_places_no_replica_on_a_silent_node() {
    let mut world = released(3);
    let standby: Vec<_> =
        tasks(&world).filter(|task| task.stands_by()).filter_map(|task| task.node).collect();
    // The one that the spread would choose.
    let node =
        *standby.iter().min_by_key(|node| standby.iter().filter(|it| it == node).count()).expect("one");
    world.away.insert(node);
    world.hang_up(node);
    world.admin(Request::RollbackService("web".into()));
    world.run_for(Duration::from_millis(300));
    let new: Vec<_> = tasks(&world).filter(|task| task.template.0 == 3).map(|task| task.node).collect();
    assert!(!new.is_empty() && !new.contains(&Some(node)), "{new:?}");
}

#[test]
fn replica_that_stands_by_is_reached_by_its_id_and_not_by_its_service() {
    let mut world = released(1);
    let old = tasks(&world).find(|task| task.stands_by()).expect("it stands by").id;
    let serving = tasks(&world).find(|task| task.is_active()).expect("its successor").id;
    for (of, meant) in [(old.to_string(), old), ("web".into(), serving), ("web.1".into(), serving)] {
        let exec = Box::new(Exec { work: Work::Read { path: "/data".into() }, ..Exec::default() });
        let Response::Exec(place) = world.admin(Request::Exec { of, exec }) else { panic!("no place") };
        assert_eq!(place.task, meant);
    }
}
