//! Where what mounts a secret may run: on nodes whose agents keep secrets in memory.

mod common;

use common::{World, facts};
use model::{
    cluster::sealed::{KeyId, Sealed},
    command::Command,
    id::MemberId,
    node::{Facts, NodeSpec},
    service::{
        Mode, ServiceSpec,
        item::{FileMount, ItemKind, ItemSpec, NewVersion},
    },
    status::{Message, ReasonCode},
    traffic::route::{HttpPort, IngressPort, PortTls},
};

/// A cluster with the secret `db`.
fn world() -> World {
    let mut world = World::new();
    let id = KeyId(1);
    world.must(Command::AddKey { id, fingerprint: 1 });
    let (address, version) = ("m1:1".into(), "1".into());
    world.must(Command::UpdateMember { id: MemberId(1), address, version, key: Some(id) });
    world.must(Command::UseKey { id });
    let value = Sealed { key: id, nonce: [0; 12], bytes: vec![1, 2, 3].into() };
    let spec = ItemSpec { kind: ItemKind::Secret, name: "db".into(), labels: [].into(), template: false };
    world
        .must(Command::CreateItem { spec, version: NewVersion { number: 1, value, size: 3, names: vec![] } });
    world
}

fn mounting() -> ServiceSpec {
    let mut spec = ServiceSpec { name: "web".into(), mode: Mode::Replicated(3), ..ServiceSpec::default() };
    spec.template.container.image = "web:1".into();
    spec.template.container.secrets =
        vec![FileMount { name: "db".into(), version: Some(1), ..FileMount::default() }];
    spec
}

fn join(world: &mut World, name: &str, files: bool) -> model::id::NodeId {
    let facts = Facts { files, ..facts(name, 4_000, 8 << 30) };
    let id = world.join(facts, NodeSpec::default());
    world.up(id);
    id
}

#[test]
fn replicas_with_a_secret_are_placed_where_it_can_be_kept_and_wait_elsewhere_with_the_reason() {
    let mut world = world();
    let older = join(&mut world, "older", false);
    let web = world.create(mounting());
    world.settle();
    let waiting = world.store.tasks_of_service(web).next().expect("a task").clone();
    let reason = waiting.pending.expect("it waits");
    assert!(reason.message.has(ReasonCode::NoMemoryForSecrets), "{}", reason.message);
    let newer = join(&mut world, "newer", true);
    world.settle();
    assert_eq!(world.healthy(web), 3);
    assert!(world.store.tasks_of_service(web).all(|task| task.node == Some(newer)));
    assert_eq!(world.store.tasks_on_node(older).count(), 0);
}

#[test]
fn a_service_is_told_of_its_own_certificates_only() {
    let mut world = world();
    let id = world.join(facts("a", 1_000, 1 << 30), NodeSpec::default());
    let node = world.store.node(id).expect("joined").clone();
    let problems = ["the certificate db ended", "port 80 is taken"].map(model::legacy::translate).to_vec();
    let facts = Facts { problems, ..node.facts };
    world.must(Command::NodeFacts { id, incarnation: node.incarnation, facts });
    for (name, published, tls) in [("plain", 80, None), ("secured", 443, Some(PortTls::of_secret("db")))] {
        let mut spec = ServiceSpec { name: name.into(), ..ServiceSpec::default() };
        spec.template.container.image = "web:1".into();
        let http = Some(HttpPort { tls, ..HttpPort::default() });
        spec.ports = vec![IngressPort {
            published,
            target: 80,
            http,
            proxy_protocol: false,
            ..IngressPort::default()
        }];
        world.create(spec);
        let why = Message::join(control::explain(&world.store, name)).to_string();
        assert!(why.contains("port 80 is taken"), "{why}");
        assert_eq!(why.contains("the certificate db"), name == "secured", "{why}");
    }
    let waiting = control::waiting(&world.store);
    let of = |text: &str| -> Vec<&str> {
        waiting.iter().filter(|it| it.why.as_str().contains(text)).map(|it| &*it.what).collect()
    };
    assert_eq!((of("the certificate db"), of("port 80")), (vec!["service secured"], vec!["node a"]));
}

#[test]
fn an_automatic_rollback_restores_the_image_and_keeps_the_new_value_of_a_secret() {
    let mut world = world();
    join(&mut world, "a", true);
    let mut spec = mounting();
    spec.update.failure_action = model::service::FailureAction::Rollback;
    let id = world.create(spec);
    world.settle();
    world.update(id, |spec| spec.template.container.image = "sick:2".into());
    rotate(&mut world, vec!["web".into()]);
    world.settle();
    let container = &world.service(id).spec.template.container;
    assert_eq!((&*container.image, container.secrets[0].version), ("web:1", Some(2)));
}

#[test]
fn a_failed_release_that_changes_only_a_secret_pauses_instead_of_rolling_back() {
    let mut world = world();
    join(&mut world, "a", true);
    let mut spec = mounting();
    spec.template.container.image = "sick:1".into();
    spec.update.failure_action = model::service::FailureAction::Rollback;
    let id = world.create(spec);
    world.settle();
    rotate(&mut world, vec![]);
    world.settle();
    let rollout = world.service(id).rollout.as_ref().expect("a rollout");
    assert_eq!(rollout.state, model::service::RolloutState::Paused);
    assert!(rollout.message.as_str().ends_with("orchctl secret update"), "{}", rollout.message);
}

#[test]
fn a_new_value_comes_to_the_database_before_the_application_that_needs_it() {
    let mut world = world();
    join(&mut world, "a", true);
    let one = |name: &str| ServiceSpec { name: name.into(), mode: Mode::Replicated(1), ..mounting() };
    let db = world.create(one("db"));
    let app = world.create(ServiceSpec { needs: vec!["db".into()], ..one("app") });
    world.settle();
    rotate(&mut world, vec![]);
    world.decide();
    let has_begun = |id| world.store.tasks_of_service(id).any(|task| !task.is_active());
    assert_eq!((has_begun(db), has_begun(app)), (true, false));
    world.settle();
    assert_eq!(world.store.tasks_of_service(app).count(), 2);
}

fn rotate(world: &mut World, skipping: Vec<String>) {
    let value = Sealed { key: KeyId(1), nonce: [0; 12], bytes: vec![4].into() };
    let version = NewVersion { number: 2, value, size: 1, names: vec![] };
    let (kind, name) = (ItemKind::Secret, "db".into());
    world.must(Command::UpdateItem {
        except_crons: Vec::new(),
        kind,
        name,
        version,
        except: vec![],
        skipping,
    });
}
