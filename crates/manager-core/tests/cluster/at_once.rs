//! Changes that reach the leader in one moment: each is made, and none undoes another.

use model::{
    cluster::{ClusterSettings, Object, Ownership, PullBound, sealed::Clear},
    request::{ErrorCode, NodeChange, Request},
    service::{
        ServiceSpec,
        container::{Mount, MountSource},
        item::{ItemKind, ItemSpec},
    },
    traffic::network::NetworkSpec,
    volume::{BackupPlan, VolumeSpec},
};

use crate::world::{ONE, World, admin, spec};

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
    let create = |name: &str| {
        Request::put(Object::Network(NetworkSpec { name: name.into(), ..NetworkSpec::default() }))
    };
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
    world.admin(Request::put(Object::Item { spec, value: Clear::new("first") }));
    let update = |value: &str| {
        let value = Clear::new(value.to_owned());
        Request::UpdateItem { kind, name: name.into(), value, same: false, except: Vec::new() }
    };
    at_once(&mut world, ["second", "third"].map(update));
    assert_eq!(world.store(ONE).item(kind, name).expect("it is there").newest().number, 3);
}

fn with_volume(name: &str) -> ServiceSpec {
    let mut spec = spec(name, 1);
    let source = MountSource::Volume("data".into());
    spec.template.container.mounts = vec![Mount {
        source,
        target: "/data".into(),
        read_only: false,
        cache: false,
        shared: false,
        subpath: String::new(),
        propagation: Default::default(),
    }];
    spec
}

fn update(world: &mut World, spec: ServiceSpec) -> Request {
    world.run_for(std::time::Duration::from_secs(60));
    let expected = world.store(ONE).service_by_name(&spec.name).expect("declared").generation;
    Request::UpdateService { service: spec.name.clone(), expected, spec: spec.into(), keeps_image: false }
}

/// Whether the second is put off while the first is not applied yet.
fn is_put_off(world: &mut World, first: Request, second: Request) -> bool {
    let handles = [first, second].map(|request| world.ask(ONE, admin(), None, request));
    world.until("two answers", |world| handles.iter().all(|handle| world.answer(*handle).is_some()));
    assert!(matches!(world.answer(handles[0]), Some(Ok(_))), "{:?}", world.answer(handles[0]));
    matches!(world.answer(handles[1]), Some(Err(refusal)) if refusal.code == ErrorCode::Unavailable)
}

#[test]
fn what_was_judged_by_a_declaration_waits_while_that_is_changed() {
    let mut world = world(605);
    world.join_node();
    world.admin(Request::CreateService(spec("db", 1).into()));
    let (gets_volume, scale) =
        (update(&mut world, with_volume("db")), Request::ScaleServices(vec![("db".into(), 3)]));
    assert!(is_put_off(&mut world, gets_volume, scale), "three would write to it");
    let (loses_volume, back) = (update(&mut world, spec("db", 1)), Request::RollbackService("db".into()));
    assert!(is_put_off(&mut world, loses_volume, back.clone()), "it would lead elsewhere");
    world.run_for(std::time::Duration::from_secs(60));
    assert!(is_put_off(&mut world, back, Request::CreateService(with_volume("other").into())));
}

#[test]
fn volume_keeps_the_backups_that_are_declared_with_its_first_service() {
    let mut world = world(606);
    let backup = Some(BackupPlan { schedule: "0 2 * * *".into(), ..BackupPlan::default() });
    let volume = VolumeSpec { name: "data".into(), service: "db".into(), backup, ..VolumeSpec::default() };
    at_once(
        &mut world,
        [Request::put(Object::Volume(volume.into())), Request::CreateService(with_volume("db").into())],
    );
    assert!(world.store(ONE).cluster().expect("founded").volumes[0].spec.backup.is_some());
}
