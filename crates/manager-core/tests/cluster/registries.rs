//! Declared registries: asked before a change and for what a tag means, and never waited for for long.

use std::time::Duration;

use manager_core::{
    Event, RegistryAnswer, RegistryQuestion, RegistryRefusal, RegistryRequest, RegistryResponse,
};
use model::{
    access::identity::Identity,
    cluster::{ClusterSettings, Object, ObjectKind, PullBound},
    id::{NodeId, TaskId},
    node::session::AgentMessage,
    registry::{Login, RegistrySpec, Secret},
    request::{ApiError, ErrorCode, NodeChange, Request, Response},
    service::{ImagePin, ReleaseNote, ServiceSpec},
};

use crate::world::{ONE, World, admin, spec};

const IMAGE: &str = "reg.example/app:1";

fn of_ones() -> String {
    format!("sha256:{}", "1".repeat(64))
}

fn knows_everything(question: &RegistryQuestion) -> RegistryAnswer {
    match &question.wish {
        RegistryRequest::LogIn => Ok(RegistryResponse::Accepted),
        RegistryRequest::Digest { .. } | RegistryRequest::Signatures { .. } => {
            Ok(RegistryResponse::Digest(of_ones()))
        }
    }
}

fn knows_nothing(question: &RegistryQuestion) -> RegistryAnswer {
    match &question.wish {
        RegistryRequest::LogIn => Ok(RegistryResponse::Accepted),
        RegistryRequest::Digest { .. } | RegistryRequest::Signatures { .. } => {
            Err(RegistryRefusal::Missing("manifest unknown".into()))
        }
    }
}

fn refuses(_question: &RegistryQuestion) -> RegistryAnswer {
    Err(RegistryRefusal::Denied("it refuses the login of ci (401)".into()))
}

fn declaration() -> RegistrySpec {
    let login = Login::Password { username: "ci".into(), password: Secret::new("hunter2") };
    RegistrySpec { host: "reg.example".into(), login: Some(login), ..RegistrySpec::default() }
}

fn declare(world: &mut World, check: bool) -> Result<Response, ApiError> {
    world.insist(
        admin(),
        Request::Put { object: Object::Registry(Box::new(declaration())), expected: None, check },
    )
}

fn service(image: &str) -> ServiceSpec {
    let mut spec = spec("web", 2);
    spec.template.container.image = image.into();
    spec
}

/// A node, a registry that says this, and the service.
fn with_service(registry: fn(&RegistryQuestion) -> RegistryAnswer) -> World {
    let mut world = World::new(41);
    world.join_node();
    world.registry = Some(knows_everything);
    declare(&mut world, true).expect("declared");
    world.registry = Some(registry);
    world.admin(Request::CreateService(service(IMAGE).into()));
    world
}

fn pins(world: &World) -> Vec<ImagePin> {
    world.store(ONE).services().flat_map(|service| service.pins.values().cloned()).collect()
}

fn asked_nodes(world: &World) -> u32 {
    world.agents.values().map(|agent| agent.asked).sum()
}

fn runs(world: &World) -> bool {
    world.agents.values().map(crate::agent::Agent::running).sum::<usize>() == 2
}

#[test]
fn tag_of_a_declared_registry_is_asked_for_once_and_no_node_is() {
    let mut world = with_service(knows_everything);
    world.until("it runs", runs);
    assert_eq!(pins(&world), [ImagePin::Digest(format!("reg.example/app@{}", of_ones()))]);
    assert_eq!(asked_nodes(&world), 0);
    let digests = world.asked.iter().filter(|question| question.wish != RegistryRequest::LogIn);
    assert_eq!(digests.count(), 1, "the answer to the change is the meaning of its tag");
}

#[test]
fn image_that_its_registry_does_not_have_is_refused_before_anything_changes() {
    let mut world = with_service(knows_everything);
    world.until("it runs", runs);
    world.registry = Some(knows_nothing);
    let image = "reg.example/app:2".to_owned();
    let note = Box::<ReleaseNote>::default();
    let refusal = world.insist(admin(), Request::Deploy { service: "web".into(), image, note });
    let refusal = refusal.expect_err("refused");
    assert_eq!(refusal.code, ErrorCode::Invalid);
    assert!(refusal.to_string().contains("reg.example does not have reg.example/app:2"), "{refusal}");
    assert!(world.store(ONE).services().all(|service| !service.is_rolling()));
    // What brings no new image does not ask.
    let before = world.asked.len();
    world.admin(Request::ScaleServices(vec![("web".into(), 3)]));
    assert_eq!(world.asked.len(), before);
}

#[test]
fn registry_that_refuses_or_is_silent_holds_nothing_up_and_the_nodes_say_what_a_tag_means() {
    for silent in [false, true] {
        let mut world = World::new(42);
        world.join_node();
        declare(&mut world, false).expect("declared unasked");
        world.registry = (!silent).then_some(refuses);
        let began = world.now.mono;
        world.admin(Request::CreateService(service(IMAGE).into()));
        world.until("it runs", runs);
        assert_eq!(pins(&world), [ImagePin::Digest(format!("reg.example/app@sha256:{}", "0".repeat(64)))]);
        assert_eq!(asked_nodes(&world), 1);
        assert!(world.now.mono.since(began) < Duration::from_secs(12), "silent: {silent}");
    }
}

#[test]
fn wrong_login_is_told_when_it_is_declared_and_no_secret_is_shown() {
    let mut world = World::new(43);
    world.registry = Some(refuses);
    let refusal = declare(&mut world, true).expect_err("refused");
    assert!(refusal.to_string().contains("refuses the login of ci (401); --no-check"), "{refusal}");
    assert!(world.store(ONE).registries().is_empty());
    declare(&mut world, false).expect("declared unasked");
    let views = world.insist(admin(), Request::List(ObjectKind::Registry)).expect("a list");
    let Response::Registries(rows) = &views else { panic!("{views:?}") };
    assert_eq!(rows.len(), 1);
    assert!(rows[0].said.as_ref().is_some_and(|said| said.problem.is_some()), "{rows:?}");
    for text in [format!("{views:?}"), format!("{:?}", world.asked)] {
        assert!(!text.contains("hunter2"), "{text}");
    }
    world.admin(Request::delete(ObjectKind::Registry, "reg.example"));
    assert!(world.store(ONE).registries().is_empty());
    let again =
        world.insist(admin(), Request::delete(ObjectKind::Registry, "reg.example")).expect_err("gone");
    assert_eq!(again.code, ErrorCode::NotFound);
}

#[test]
fn registry_is_not_declared_again_in_other_letters() {
    let mut world = World::new(43);
    declare(&mut world, false).expect("declared unasked");
    let object = Object::Registry(Box::new(RegistrySpec { host: "Reg.example".into(), ..declaration() }));
    let again = world.insist(admin(), Request::Put { object, expected: None, check: false });
    assert!(again.expect_err("refused").to_string().contains("it is declared as reg.example"));
}

/// Has a node wish for pulls; those that it got leave for by it.
fn wish(world: &mut World, node: NodeId, pulls: &[TaskId]) -> Vec<TaskId> {
    let before = world.agents[&node].granted.len();
    for pull in pulls {
        world.say(node, AgentMessage::PullWish { pull: *pull, image: IMAGE.into() });
    }
    world.run_for(Duration::from_millis(100));
    world.agents[&node].granted[before..].to_vec()
}

#[test]
fn node_gets_leave_for_pulls_of_its_own_tasks_and_for_no_more_than_it_begins() {
    let mut world = with_service(knows_everything);
    world.until("it runs", runs);
    world.admin(Request::ScaleServices(vec![("web".into(), 7)]));
    world.until("all run", |world| world.agents.values().all(|agent| agent.running() == 7));
    let node = *world.agents.keys().next().expect("a node");
    let tasks: Vec<TaskId> = world.agents[&node].held.keys().copied().collect();
    assert_eq!(wish(&mut world, node, &[TaskId(77)]), [], "not its own");
    assert_eq!(wish(&mut world, node, &tasks), tasks[..5]);
    // Somebody else's connection that never says hello takes nothing from it.
    let connection = 1 << 40;
    world.feed(ONE, Event::AgentOpened { connection, identity: Identity::Node(node) });
    world.feed(ONE, Event::AgentClosed { connection });
    assert_eq!(wish(&mut world, node, &tasks[5..]), []);
    world.say(node, AgentMessage::PullEnded { pull: tasks[0], came: true });
    assert_eq!(wish(&mut world, node, &tasks[5..]), tasks[5..6]);
}

#[test]
fn a_slow_registry_does_not_use_up_the_pulls_of_another() {
    let mut world = with_service(knows_everything);
    let settings = world.store(ONE).cluster().expect("a cluster").settings.clone();
    world.admin(Request::SetSettings(ClusterSettings { pulls: PullBound(1), ..settings }));
    world.admin(Request::ScaleServices(vec![("web".into(), 3)]));
    world.until("all run", |world| world.agents.values().all(|agent| agent.running() == 3));
    let node = *world.agents.keys().next().expect("a node");
    let tasks: Vec<TaskId> = world.agents[&node].held.keys().copied().collect();
    assert_eq!(wish(&mut world, node, &tasks[..2]), tasks[..1]);
    world.say(node, AgentMessage::PullWish { pull: tasks[2], image: "other.example/fix:1".into() });
    world.run_for(Duration::from_millis(100));
    assert_eq!(world.agents[&node].granted.last(), Some(&tasks[2]));
}

/// Five nodes with tasks; all but the last are of one site.
fn with_site() -> (World, Vec<NodeId>) {
    let mut world = with_service(knows_everything);
    for _ in 0..4 {
        world.join_node();
    }
    world.admin(Request::ScaleServices(vec![("web".into(), 10)]));
    world.until("all run", |world| world.agents.values().all(|agent| agent.running() == 2));
    let nodes: Vec<NodeId> = world.agents.keys().copied().collect();
    for node in &nodes {
        let agent = world.agents.get_mut(node).expect("it joined");
        agent.mesh = Some(format!("host-{node}:7421"));
        let facts = agent.facts();
        world.say(*node, AgentMessage::Facts(facts));
    }
    world.run_for(Duration::from_secs(1));
    for node in &nodes[..4] {
        let set_labels = vec![("image-site".to_owned(), "mx".to_owned())];
        let change = NodeChange { set_labels, ..NodeChange::default() };
        world.admin(Request::UpdateNode { node: node.to_string(), change });
    }
    (world, nodes)
}

/// Has a node ask for an image with a digest, for the first of its tasks.
fn ask_for_image(world: &mut World, node: NodeId) {
    let image = format!("reg.example/app@{}", of_ones());
    world.say(node, AgentMessage::PullWish { pull: first_task(world, node), image });
    world.run_for(Duration::from_millis(100));
}

fn first_task(world: &World, node: NodeId) -> TaskId {
    *world.agents[&node].held.keys().next().expect("a task")
}

fn end_pull(world: &mut World, node: NodeId, came: bool) {
    world.say(node, AgentMessage::PullEnded { pull: first_task(world, node), came });
    world.run_for(Duration::from_millis(100));
}

/// For each node where its pulls were sent: to another node, to the registry, or there for its
/// whole site, which is itself.
fn sources(world: &World, nodes: &[NodeId]) -> Vec<Vec<Option<NodeId>>> {
    nodes.iter().map(|node| world.agents[node].sources.clone()).collect()
}

#[test]
fn one_node_of_a_site_downloads_an_image_and_the_others_get_it_from_those_that_have_it() {
    let (mut world, nodes) = with_site();
    nodes.iter().for_each(|node| ask_for_image(&mut world, *node));
    assert_eq!(
        sources(&world, &nodes),
        [vec![Some(nodes[0])], vec![], vec![], vec![], vec![None]],
        "one for the whole site, and the node that is elsewhere"
    );
    end_pull(&mut world, nodes[0], true);
    let first = vec![Some(nodes[0])];
    assert_eq!(sources(&world, &nodes[1..4]), [first.clone(), first.clone(), vec![]], "two at a time");
    end_pull(&mut world, nodes[1], true);
    assert_eq!(sources(&world, &nodes[1..4]), [first.clone(), first, vec![Some(nodes[1])]]);
}

#[test]
fn a_tag_beside_the_digest_makes_no_other_image_for_a_site() {
    let (mut world, nodes) = with_site();
    ask_for_image(&mut world, nodes[0]);
    let (pull, image) = (first_task(&world, nodes[1]), format!("{IMAGE}@{}", of_ones()));
    world.say(nodes[1], AgentMessage::PullWish { pull, image });
    world.run_for(Duration::from_millis(100));
    end_pull(&mut world, nodes[0], true);
    assert_eq!(sources(&world, &nodes[1..2]), [vec![Some(nodes[0])]]);
}

#[test]
fn a_download_that_fails_or_takes_too_long_stops_nobody_else_of_the_site() {
    let (mut world, nodes) = with_site();
    nodes[..3].iter().for_each(|node| ask_for_image(&mut world, *node));
    end_pull(&mut world, nodes[0], false);
    let [first, second, third] = [0, 1, 2].map(|node| vec![Some(nodes[node])]);
    assert_eq!(sources(&world, &nodes[..3]), [first, second, vec![]], "the next one tries");
    world.run_for(Duration::from_secs(600));
    // Asking again gives it no more time.
    ask_for_image(&mut world, nodes[1]);
    world.run_for(Duration::from_secs(301));
    assert_eq!(sources(&world, &nodes[2..3]), [third]);
}

#[test]
fn only_the_node_that_was_asked_says_what_a_tag_means() {
    let mut world = World::new(44);
    let nodes = [world.join_node(), world.join_node()];
    world.agents.values_mut().for_each(|agent| agent.resolves = false);
    world.admin(Request::CreateService(service(IMAGE).into()));
    world.until("one is asked", |world| asked_nodes(world) == 1);
    let (asked, other) = if world.agents[&nodes[0]].asked == 1 { (0, 1) } else { (1, 0) };
    let says = |world: &mut World, node: usize, digit: &str| {
        let outcome = Ok(ImagePin::Digest(format!("reg.example/app@sha256:{}", digit.repeat(64))));
        world.say(nodes[node], AgentMessage::ImageResolved { image: IMAGE.into(), outcome });
        world.run_for(Duration::from_millis(100));
    };
    says(&mut world, other, "6");
    assert_eq!(pins(&world), []);
    says(&mut world, asked, "1");
    assert_eq!(pins(&world), [ImagePin::Digest(format!("reg.example/app@{}", of_ones()))]);
}

fn set_default(world: &mut World, host: &str) {
    let mut settings = world.store(ONE).cluster().expect("a cluster").settings.clone();
    settings.default_registry = model::registry::DefaultRegistry::Host(host.into());
    world.admin(Request::SetSettings(settings));
}

#[test]
fn node_gets_the_login_of_the_default_registry_for_a_name_that_tells_none() {
    let mut world = World::new(47);
    let node = world.join_node();
    world.registry = Some(knows_everything);
    declare(&mut world, true).expect("declared");
    set_default(&mut world, "reg.example");
    world.admin(Request::CreateService(service("lab/web:1").into()));
    world.until("it runs", runs);
    let tasks: Vec<TaskId> = world.agents[&node].held.keys().copied().collect();
    for (pull, image) in tasks.into_iter().zip(["reg.example/lab/web:1", "other.example/lab/web:1"]) {
        world.say(node, AgentMessage::PullWish { pull, image: image.into() });
        world.run_for(Duration::from_millis(100));
    }
    let logins: Vec<bool> = world.agents[&node].logins.iter().map(Option::is_some).collect();
    assert_eq!(logins, [true, false]);
}

#[test]
fn node_is_told_which_image_a_rollback_needs() {
    let mut world = with_service(knows_everything);
    world.until("it runs", runs);
    let [ImagePin::Digest(by_tag)] = &pins(&world)[..] else { panic!("one digest") };
    let by_digest = format!("reg.example/other@{}", of_ones());
    for (number, image, previous) in [(2, &*by_digest, by_tag), (3, IMAGE, &by_digest)] {
        let expected = world.store(ONE).resolve_service("web").expect("there").generation;
        world.admin(Request::UpdateService {
            service: "web".into(),
            expected,
            spec: service(image).into(),
            keeps_image: false,
        });
        world.until("a replica of the release knows it", |world| {
            let mut held = world.agents.values().flat_map(|agent| agent.held.values());
            held.any(|it| it.template.0 == number && it.previous_image.as_ref() == Some(previous))
        });
        world.until("it is done", |world| world.store(ONE).services().all(|it| it.is_rolled_out()));
    }
}

#[test]
fn login_that_is_kept_does_not_go_over_plain_http_from_now_on() {
    let mut world = with_service(knows_everything);
    let kept_login = world.store(ONE).registries()[0].spec.login_kind();
    let mut put = |plain_http| {
        let spec = RegistrySpec { login: None, kept_login: kept_login.clone(), plain_http, ..declaration() };
        let object = Object::Registry(Box::new(spec));
        world.insist(admin(), Request::Put { object, expected: None, check: false })
    };
    assert!(put(true).expect_err("refused").to_string().contains("unencrypted"));
    put(false).expect("as before");
}

#[test]
fn login_that_is_refused_for_an_image_in_use_waits_for_a_person() {
    let is_listed = |world: &mut World| match world.insist(admin(), Request::GetStatus) {
        Ok(Response::Status(status)) => status.waiting.iter().any(|it| it.what == "registry reg.example"),
        other => panic!("{other:?}"),
    };
    let deploy = |world: &mut World, image: &str| {
        let (service, note) = ("web".into(), Box::<ReleaseNote>::default());
        drop(world.insist(admin(), Request::Deploy { service, image: image.into(), note }));
    };
    let mut world = with_service(knows_everything);
    world.until("it has a digest", |world| !pins(world).is_empty());
    world.registry = Some(refuses);
    deploy(&mut world, "reg.example/ap:2");
    assert!(!is_listed(&mut world), "its name is mistyped");
    deploy(&mut world, "reg.example/app:2");
    assert!(is_listed(&mut world));
    deploy(&mut world, "reg.example/ap:3");
    assert!(is_listed(&mut world));
    world.registry = Some(knows_everything);
    declare(&mut world, true).expect("another password");
    assert!(!is_listed(&mut world));
}
