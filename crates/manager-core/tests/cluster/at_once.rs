//! Changes that reach the leader in one moment: each is made, and none undoes another.

use model::{
    cluster::{ClusterSettings, Ownership, PullBound},
    item::{ItemKind, ItemSpec},
    network::NetworkSpec,
    request::{ErrorCode, NodeChange, Request},
    sealed::Clear,
};

use crate::world::{ONE, World, admin};

/// Sends all before any is applied; those that are put off are asked again, as clients do.
fn at_once<const N: usize>(world: &mut World, requests: [Request; N]) {
    let asked = requests.map(|request| (world.ask(ONE, admin(), None, request.clone()), request));
    for (handle, request) in asked {
        world.until("an answer", |world| world.answer(handle).is_some());
        if let Some(Err(refusal)) = world.answer(handle) {
            assert_eq!(refusal.code, ErrorCode::Unavailable, "{refusal:?}");
            world.admin(request);
        }
    }
}

fn world(seed: u64) -> World {
    let mut world = World::new(seed);
    world.admin(Request::GetStatus);
    world
}

#[test]
fn settings_that_two_change_have_both_changes() {
    let mut world = world(601);
    let settings = |world: &World| world.store(ONE).cluster().expect("founded").settings.clone();
    let read = ClusterSettings { read: Some(Box::new(settings(&world))), ..settings(&world) };
    let one = ClusterSettings { approve_managers: true, ..read.clone() };
    let other = ClusterSettings { pulls: PullBound(5), ownership: Ownership::Off, ..read };
    at_once(&mut world, [one, other].map(Request::SetSettings));
    let ClusterSettings { approve_managers, pulls, ownership, read, .. } = settings(&world);
    assert_eq!((approve_managers, pulls, ownership, read), (true, PullBound(5), Ownership::Off, None));
}

#[test]
fn networks_get_addresses_of_their_own() {
    let mut world = world(602);
    let create =
        |name: &str| Request::CreateNetwork(NetworkSpec { name: name.into(), ..NetworkSpec::default() });
    at_once(&mut world, ["one", "two", "three"].map(create));
    assert_eq!(world.store(ONE).networks().count(), 3);
}

#[test]
fn node_gets_the_labels_of_both() {
    let mut world = world(603);
    let node = world.join_node();
    let label = |key: &str| {
        let change = NodeChange { set_labels: vec![(key.into(), "1".into())], ..NodeChange::default() };
        Request::UpdateNode { node: node.to_string(), change }
    };
    at_once(&mut world, ["a", "b"].map(label));
    assert_eq!(world.store(ONE).node(node).expect("joined").spec.labels.len(), 2);
}

#[test]
fn secret_gets_a_version_for_each_value() {
    let mut world = world(604);
    let (kind, name) = (ItemKind::Secret, "password");
    let spec = ItemSpec { kind, name: name.into(), labels: [].into(), template: false };
    world.admin(Request::CreateItem { spec, value: Clear::new("first") });
    let update = |value: &str| {
        let value = Clear::new(value.to_owned());
        Request::UpdateItem { kind, name: name.into(), value, same: false, except: Vec::new() }
    };
    at_once(&mut world, ["second", "third"].map(update));
    assert_eq!(world.store(ONE).item(kind, name).expect("it is there").newest().number, 3);
}
