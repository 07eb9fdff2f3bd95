//! What agents are told about the data of a slot.

use model::{
    node::session::{AgentMessage, TaskReport},
    request::Request,
    service::{storage::Storage, task::TaskState},
};

use crate::world::{ONE, World};

#[test]
fn agent_learns_that_a_task_no_longer_needs_its_data() {
    let mut world = World::new(1);
    let node = world.join_node();
    let service = world.create("db", 1);
    let task = |world: &World| world.store(ONE).tasks().find(|task| task.is_active()).cloned();
    world.until("a replica", |world| task(world).is_some_and(|it| it.observed.state == TaskState::Running));
    let mut replica = task(&world).expect("a replica");
    let volumes = [("/data".to_owned(), "0a".repeat(32))].into();
    replica.observed.storage = Some(Box::new(Storage { volumes, ..Storage::default() }));
    replica.observed.container = "c1".into();
    world.say(node, AgentMessage::Report(vec![TaskReport { task: replica.id, observed: replica.observed }]));
    world.until("the report", |world| task(world).is_some_and(|it| it.observed.storage.is_some()));
    // A new session sends the assignment with its data.
    world.hang_up(node);
    world.connect(node, None);
    let needs_data = |world: &World| world.agents[&node].held[&replica.id].data.is_required;
    world.until("the data is required", needs_data);

    let present = world.store(ONE).service(service).expect("the service");
    let (mut spec, expected) = ((*present.spec).clone(), present.generation);
    spec.movable = true;
    world.admin(Request::UpdateService {
        service: "db".into(),
        expected,
        spec: spec.into(),
        keeps_image: false,
    });
    world.until("the data is optional", |world| !needs_data(world));
}
