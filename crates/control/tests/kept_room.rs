//! The room that is kept for a primary on the node of its stopped secondary.

mod common;

use std::time::Duration;

use common::{World, facts};
use model::{
    cluster::Object,
    command::Command,
    id::{NodeId, ServiceId},
    node::{Availability, NodeSpec},
    service::{
        Mode, ServiceSpec,
        container::{Mount, MountSource},
    },
    volume::{MoveStep, VolumeFailover, VolumeMove, VolumeSpec},
};

/// A node that is lost, and another one that has room for one service of [`large`].
fn world() -> (World, [NodeId; 2]) {
    let mut world = World::new();
    let nodes = ["a", "b"].map(|name| world.join(facts(name, 4_000, 8_000), NodeSpec::default()));
    world.down(nodes[0]);
    (world, nodes)
}

fn large(name: &str) -> ServiceSpec {
    let mut spec = ServiceSpec { name: name.into(), ..ServiceSpec::default() };
    spec.update.monitor = Duration::ZERO;
    spec.template.container.image = "app:1".into();
    spec.template.container.resources.memory_reserve = 5_000;
    spec
}

/// A primary that has got the files of its secondary, and has no task yet.
fn failed_over(world: &mut World, name: &str, [from, to]: [NodeId; 2]) -> ServiceId {
    let mut spec = ServiceSpec { mode: Mode::Replicated(0), ..large(name) };
    spec.template.container.mounts.push(Mount {
        source: MountSource::Volume(name.into()),
        target: "/data".into(),
        read_only: false,
        cache: false,
        shared: false,
        subpath: String::new(),
        propagation: Default::default(),
    });
    let (service, copy) = (world.create(spec), format!("{name}-copy"));
    for name in [name, copy.as_str()] {
        let spec = VolumeSpec { name: name.into(), service: name.into(), ..VolumeSpec::default() };
        world.must(Command::put(Object::Volume(spec.into())));
    }
    let failover = VolumeFailover { service, lost: world.now, backup: None, secondary: Some(copy) };
    for step in [MoveStep::Promote, MoveStep::Done] {
        let (services, failover) = (vec![(service, 1)], Some(failover.clone()));
        let (problem, last_try) = (String::new(), String::new());
        let moving = VolumeMove { from, to, replace: true, step, services, problem, last_try, failover };
        world.must(Command::MoveVolume { volume: name.into(), moving: Box::new(moving) });
    }
    service
}

#[test]
fn one_of_two_primaries_starts_where_there_is_room_for_one() {
    let (mut world, nodes) = world();
    let [one, two] = ["one", "two"].map(|name| failed_over(&mut world, name, nodes));
    world.settle();
    assert_eq!(world.healthy(one) + world.healthy(two), 1);
}

#[test]
fn no_room_is_kept_for_a_primary_that_has_given_up_its_volume() {
    let (mut world, nodes) = world();
    let db = failed_over(&mut world, "db", nodes);
    world.update(db, |spec| spec.template.container.mounts.clear());
    world.join(facts("c", 4_000, 8_000), NodeSpec::default());
    world.change_node(nodes[1], |spec| spec.availability = Availability::Pause);
    world.settle();
    world.change_node(nodes[1], |spec| spec.availability = Availability::Active);
    let other = world.create(large("other"));
    world.settle();
    assert_eq!((world.healthy(db), world.healthy(other)), (1, 1));
}
