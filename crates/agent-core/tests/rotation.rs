//! Routes, the wait before a stop, and networks, as the agent sees them.

mod world;

use std::{net::Ipv4Addr, sync::Arc, time::Duration};

use agent_core::{
    action::Action,
    engine::{Change, ContainerChange, EngineCall, EngineErrorKind},
    event::Event,
};
use mesh::control::MeshConfig;
use model::{
    cluster::sealed::Clear,
    id::{NetworkId, ServiceId, TaskId},
    node::session::{AgentMessage, ManagerMessage, PortCertificate, RouteChange},
    service::{
        container::ContainerSpec,
        task::{DesiredState, Health},
    },
    traffic::route::{HttpPort, IngressPort, NetworkRoute, PortTls, RouteVersion, ServiceRoute},
};
use world::{World, assignment};

fn change(sequence: u64, whole: bool, services: &[u64]) -> RouteChange {
    let route = |id: &u64| ServiceRoute {
        service: ServiceId(*id),
        name: format!("s{id}"),
        addresses: Vec::new(),
        ports: Vec::new(),
        endpoints: Vec::new(),
        ..ServiceRoute::default()
    };
    RouteChange {
        version: RouteVersion { term: 1, session: 1, sequence },
        whole,
        ingress: true,
        outbound: false,
        upsert: services.iter().map(route).collect(),
        remove: Vec::new(),
        peers: None,
        networks: None,
        removed: None,
        cookies: None,
        challenges: None,
        more: false,
    }
}

fn configs(world: &mut World) -> Vec<MeshConfig> {
    let actions = std::mem::take(&mut world.log);
    actions
        .into_iter()
        .filter_map(|action| match action {
            Action::Mesh(config) => Some(*config),
            _ => None,
        })
        .collect()
}

fn stops(world: &World) -> usize {
    let stop = |action: &&Action| matches!(action, Action::Engine { call: EngineCall::Stop { .. }, .. });
    world.log.iter().filter(stop).count()
}

fn drains(world: &World) -> usize {
    world.log.iter().filter(|action| matches!(action, Action::DrainTask { .. })).count()
}

/// An agent with a mesh, in session, that runs task 1.
fn running(drain: Option<Duration>) -> World {
    let mut world = World::new(1);
    world.engine_up();
    world.open_session();
    let mut task = assignment(1);
    task.container = Arc::new(ContainerSpec { drain, ..(*task.container).clone() });
    world.desired.insert(TaskId(1), task);
    world.assign();
    world.run();
    world.say(ManagerMessage::Routes(Box::new(change(1, true, &[1]))));
    world.feed(Event::MeshUp);
    world.log.clear();
    world
}

fn stop(world: &mut World) {
    world.desired.get_mut(&TaskId(1)).expect("assigned").desired = DesiredState::Stopped;
    world.assign();
    world.store_all();
}

#[test]
fn a_container_stops_when_nothing_of_its_traffic_is_under_way() {
    let mut world = running(None);
    stop(&mut world);
    assert_eq!((drains(&world), stops(&world)), (1, 0));
    world.feed(Event::MeshDrained { task: TaskId(2) });
    assert_eq!(stops(&world), 0, "another task's word");
    world.feed(Event::MeshDrained { task: TaskId(1) });
    assert_eq!((drains(&world), stops(&world)), (1, 1));
}

#[test]
fn traffic_that_does_not_end_is_cut_when_its_time_is_over() {
    let mut world = running(Some(Duration::from_secs(3)));
    stop(&mut world);
    world.advance(Duration::from_millis(2_900));
    assert_eq!(stops(&world), 0);
    world.advance(Duration::from_millis(200));
    assert_eq!((drains(&world), stops(&world)), (1, 1));
}

#[test]
fn a_task_that_stands_by_runs_on_without_clients_until_it_is_wanted_again() {
    let mut world = running(Some(Duration::from_secs(3)));
    let want = |world: &mut World, desired| {
        world.desired.get_mut(&TaskId(1)).expect("assigned").desired = desired;
        world.assign();
        world.store_all();
    };
    want(&mut world, DesiredState::Standby);
    let cut = Action::DrainTask { task: TaskId(1), cut_after: Some(Duration::from_secs(3)) };
    assert!(world.log.contains(&cut) && stops(&world) == 0, "{:?}", world.log);
    assert!(configs(&mut world).last().is_some_and(|config| config.locals.is_empty()));
    want(&mut world, DesiredState::Running);
    assert!(configs(&mut world).last().is_some_and(|config| config.locals.len() == 1));
    want(&mut world, DesiredState::Stopped);
    assert_eq!((drains(&world), stops(&world)), (1, 0), "its clients have their time once more");
}

#[test]
fn a_task_that_stood_by_and_ended_is_not_started_again() {
    let mut world = running(None);
    world.desired.get_mut(&TaskId(1)).expect("assigned").desired = DesiredState::Standby;
    world.assign();
    world.store_all();
    let container = world.container_of(1).expect("it runs");
    let now = world.now;
    world.engine.end(&container, 137, now);
    world.deliver_events();
    world.run();
    world.advance(Duration::from_secs(60));
    let makes = |action: &&Action| matches!(action, Action::Engine { call: EngineCall::Create(_), .. });
    assert_eq!(world.log.iter().filter(makes).count(), 0, "{:?}", world.log);
}

#[test]
fn without_a_mesh_or_without_patience_nothing_waits() {
    let mut world = running(Some(Duration::ZERO));
    stop(&mut world);
    assert_eq!((drains(&world), stops(&world)), (0, 1));
    let mut world = running(None);
    stop(&mut world);
    world.feed(Event::MeshDown { reason: "killed".into() });
    assert_eq!(stops(&world), 1, "its connections ended with it");
}

#[test]
fn a_task_that_is_to_stop_is_opened_by_no_mesh_that_begins_anew() {
    let mut world = running(Some(Duration::from_secs(10)));
    stop(&mut world);
    assert_eq!((drains(&world), stops(&world)), (1, 0));
    world.feed(Event::MeshDown { reason: "killed".into() });
    world.feed(Event::MeshUp);
    let config = configs(&mut world).pop().expect("a configuration");
    assert_eq!(config.locals, [], "its container still runs");
}

#[test]
fn routes_come_as_a_whole_then_as_differences_and_stay_without_a_session() {
    let mut world = running(None);
    world.say(ManagerMessage::Routes(Box::new(change(2, false, &[2]))));
    let config = configs(&mut world).pop().expect("a configuration");
    assert_eq!(config.table.services.len(), 2);
    assert_eq!(config.locals.iter().map(|local| local.task).collect::<Vec<_>>(), [TaskId(1)]);
    let version = config.table.version;
    world.feed(Event::MeshApplied { version });
    let told = |action: &Action| matches!(action, Action::Send { message, .. } if **message == AgentMessage::Routed(version));
    assert!(world.log.iter().any(told), "the manager hears what the node goes by");

    world.close_session();
    assert!(configs(&mut world).is_empty(), "the last routes stay");
    world.open_session();
    world.say(ManagerMessage::Routes(Box::new(change(1, false, &[3]))));
    assert!(configs(&mut world).is_empty(), "a difference to what this session never said");
    let mut first = change(1, true, &[4]);
    first.more = true;
    world.say(ManagerMessage::Routes(Box::new(first)));
    assert!(configs(&mut world).is_empty(), "nothing of it holds before its last part is there");
    world.say(ManagerMessage::Routes(Box::new(change(1, true, &[5]))));
    let config = configs(&mut world).pop().expect("a configuration");
    let services: Vec<u64> = config.table.services.iter().map(|route| route.service.0).collect();
    assert_eq!(services, [4, 5]);
}

#[test]
fn what_cookies_are_made_with_stays_until_the_managers_say_another() {
    let mut world = running(None);
    let of_cookies = |world: &mut World| configs(world).pop().map(|config| config.table.cookies);
    let secret = Clear::new("hunter2");
    world.say(ManagerMessage::Routes(Box::new(RouteChange {
        cookies: Some(secret.clone()),
        ..change(2, false, &[2])
    })));
    assert_eq!(of_cookies(&mut world), Some(secret.clone()));
    world.close_session();
    world.open_session();
    // This manager waits for other nodes.
    world.say(ManagerMessage::Routes(Box::new(change(1, true, &[3]))));
    assert_eq!(of_cookies(&mut world), Some(secret));
}

#[test]
fn a_container_is_made_when_the_addresses_of_its_networks_are_known() {
    let mut world = World::new(1);
    world.engine_up();
    world.open_session();
    let mut task = assignment(1);
    task.container = Arc::new(ContainerSpec { networks: vec!["shop".into()], ..(*task.container).clone() });
    world.desired.insert(TaskId(1), task);
    world.assign();
    world.run();
    assert!(world.engine.containers.is_empty());
    let base = Ipv4Addr::new(10, 128, 0, 0);
    let network =
        NetworkRoute { network: NetworkId(7), name: "shop".into(), base, number: 3, internal: false };
    let mut routes = change(1, true, &[1]);
    routes.networks = Some(vec![network.clone()]);
    world.say(ManagerMessage::Routes(Box::new(routes)));
    let made = world.log.iter().find_map(|action| match action {
        Action::Engine { call: EngineCall::Create(request), .. } => Some(request.networks.clone()),
        _ => None,
    });
    assert_eq!(made, Some(vec![network]));
}

#[test]
fn a_container_that_may_lack_its_second_network_is_made_again_instead_of_started() {
    for is_restart in [true, false] {
        let mut world = World::new(1);
        world.engine_up();
        world.open_session();
        let mut task = assignment(1);
        let networks = vec!["front".to_owned(), "back".to_owned()];
        let route = |(name, id): (&String, u8)| NetworkRoute {
            network: NetworkId(id.into()),
            name: name.clone(),
            base: Ipv4Addr::new(10, id, 0, 0),
            number: 3,
            internal: false,
        };
        let mut routes = change(1, true, &[1]);
        routes.networks = Some(networks.iter().zip(128..).map(route).collect());
        task.container = Arc::new(ContainerSpec { networks, ..(*task.container).clone() });
        world.desired.insert(TaskId(1), task);
        world.say(ManagerMessage::Routes(Box::new(routes.clone())));
        world.assign();
        world.store_all();
        if is_restart {
            world.restart();
            world.engine_up();
            world.open_session();
            world.say(ManagerMessage::Routes(Box::new(routes)));
            world.assign();
        } else {
            world.fail_one(EngineErrorKind::Timeout, "no answer to the second step", true);
        }
        let first = world.container_of(1).expect("it was made");
        for _ in 0..3 {
            world.advance(Duration::from_secs(5));
            world.run();
        }
        let started = world.log.iter().filter_map(|action| match action {
            Action::Engine { call: EngineCall::Start { container }, .. } => Some(container.clone()),
            _ => None,
        });
        let second = world.container_of(1).expect("it was made again");
        assert_ne!(first, second);
        assert_eq!((started.collect::<Vec<_>>(), world.engine.containers.len()), (vec![second], 1));
    }
}

/// A route whose port presents a version of the secret `web`.
fn certified(sequence: u64, version: u64) -> RouteChange {
    let mut change = change(sequence, sequence == 1, &[1]);
    let tls = PortTls { version, ..PortTls::of_secret("web") };
    let http = HttpPort { tls: Some(tls), ..HttpPort::default() };
    let port = IngressPort {
        published: 443,
        target: 80,
        http: Some(http),
        proxy_protocol: false,
        ..IngressPort::default()
    };
    change.upsert[0].ports = vec![port];
    change
}

fn answer(world: &mut World, version: u64) {
    let certificate = PortCertificate { version, value: Clear::new("PEM") };
    world.say(ManagerMessage::Certificate { secret: "web".into(), answer: Ok(certificate) });
}

fn said_of_certificates(world: &mut World) -> Vec<String> {
    let actions = std::mem::take(&mut world.log);
    let of_certificates = |action: Action| match action {
        Action::Send { message, .. } => match *message {
            AgentMessage::CertificateWish { secret } => Some(format!("ask for {secret}")),
            _ => None,
        },
        Action::KeepCertificate { secret, version, .. } => Some(format!("keep {secret} {version}")),
        Action::WipeCertificate { secret } => Some(format!("wipe {secret}")),
        Action::Mesh(_) => Some("mesh".to_owned()),
        _ => None,
    };
    actions.into_iter().filter_map(of_certificates).collect()
}

#[test]
fn certificate_of_a_port_is_asked_for_and_again_when_its_secret_changes_and_wiped_with_the_port() {
    let mut world = World::new(1);
    world.engine_up();
    world.open_session();
    world.say(ManagerMessage::Routes(Box::new(certified(1, 1))));
    assert_eq!(said_of_certificates(&mut world), ["ask for web", "mesh"]);
    answer(&mut world, 1);
    assert_eq!(said_of_certificates(&mut world), ["keep web 1"]);
    let kept = |version| Event::CertificateKept { secret: "web".into(), version, outcome: Ok(()) };
    world.feed(kept(1));
    assert_eq!(said_of_certificates(&mut world), ["mesh"], "it looks again at once");
    world.advance(Duration::from_secs(5));
    assert_eq!(said_of_certificates(&mut world), Vec::<String>::new());

    world.say(ManagerMessage::Routes(Box::new(certified(2, 2))));
    assert_eq!(said_of_certificates(&mut world), ["ask for web", "mesh"]);
    world.say(ManagerMessage::Certificate { secret: "web".into(), answer: Err("no data key".into()) });
    world.advance(Duration::from_secs(3));
    assert_eq!(said_of_certificates(&mut world), ["ask for web"], "a manager that cannot yet is asked again");
    answer(&mut world, 2);
    world.feed(kept(2));
    said_of_certificates(&mut world);

    // Meanwhile the secret was removed, and made again.
    world.close_session();
    world.advance(Duration::from_secs(5));
    world.open_session();
    let anew = |change: RouteChange| {
        let version = RouteVersion { session: 2, ..change.version };
        ManagerMessage::Routes(Box::new(RouteChange { version, ..change }))
    };
    world.say(anew(certified(1, 1)));
    assert!(said_of_certificates(&mut world).contains(&"ask for web".to_owned()));

    world.say(anew(change(2, false, &[1])));
    assert_eq!(said_of_certificates(&mut world), ["wipe web", "mesh"]);
}

#[test]
fn node_that_answers_on_no_published_port_asks_for_no_certificate() {
    let mut world = World::new(1);
    world.engine_up();
    world.open_session();
    world.say(ManagerMessage::Routes(Box::new(RouteChange { ingress: false, ..certified(1, 1) })));
    assert_eq!(said_of_certificates(&mut world), ["mesh"]);
}

#[test]
fn without_managers_the_agent_takes_its_own_unready_task_out_of_rotation() {
    let mut world = running(None);
    let unready = |world: &mut World| configs(world).pop().map(|config| config.locals[0].unready);
    let check = |world: &mut World, health| {
        let id = world.container_of(1).expect("it runs");
        let container = world.engine.containers.get_mut(&id).expect("it runs");
        container.health = health;
        let change = ContainerChange { id, labels: container.labels, change: Change::Health(health) };
        world.feed(Event::EngineChanged(change));
        world.run();
    };
    check(&mut world, Health::Unready);
    assert_eq!(unready(&mut world), None, "the managers do that");
    world.close_session();
    assert_eq!(unready(&mut world), Some(true));
    check(&mut world, Health::Healthy);
    assert_eq!(unready(&mut world), Some(false));
}

#[test]
fn a_restarted_agent_leaves_the_mesh_its_containers_until_the_engine_has_listed_them() {
    let mut world = running(None);
    world.feed(Event::MeshUp);
    let before = configs(&mut world).pop().expect("a configuration");
    assert_eq!((before.locals.len(), before.members.len()), (1, 1));
    world.ledger.mesh = Some(before.clone());
    world.restart();
    world.feed(Event::MeshUp);
    let given = configs(&mut world);
    assert!(!given.is_empty() && given.iter().all(|config| *config == before), "{given:?}");
    world.engine.locked = Some("c1".into());
    world.engine_up();
    let given = configs(&mut world);
    assert!(given.iter().all(|config| *config == before), "the list tells nothing of it: {given:?}");
    world.engine.containers.clear();
    world.run();
    assert!(configs(&mut world).pop().is_some_and(|it| it.locals.is_empty() && it.members.is_empty()));
}
