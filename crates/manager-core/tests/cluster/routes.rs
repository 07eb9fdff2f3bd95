//! Routes: every node goes by what the state says, and by no more than it may see.

use std::time::Duration;

use control::routes;
use manager_core::Knobs;
use model::{
    cluster::Object,
    id::NodeId,
    node::NodeClass,
    request::{NodeChange, Request, Response},
    service::{CanaryPolicy, Promotion, RolloutStep, Service, ServiceSpec, TemplateVersion},
    traffic::{network::NetworkSpec, route::IngressPort},
};

use crate::{
    agent::Agent,
    world::{ONE, World, spec},
};

fn create(world: &mut World, name: &str, replicas: u32, change: impl FnOnce(&mut ServiceSpec)) {
    let mut spec = spec(name, replicas);
    change(&mut spec);
    world.admin(Request::CreateService(spec.into()));
}

fn published(port: u16) -> impl FnOnce(&mut ServiceSpec) {
    move |spec| {
        spec.ports = vec![IngressPort {
            published: port,
            target: 80,
            http: None,
            proxy_protocol: false,
            ..IngressPort::default()
        }];
    }
}

/// Whether an agent holds exactly what the leader's state says of a service.
fn knows(world: &World, agent: &Agent, name: &str) -> bool {
    let Some(leader) = world.leader() else { return false };
    let store = world.store(leader);
    let Some(service) = store.service_by_name(name) else { return false };
    agent.routes.get(&service.id) == routes::service_route(store, service).as_ref()
}

fn endpoints(agent: &Agent, name: &str) -> usize {
    agent.routes.values().find(|route| route.name == name).map_or(0, |route| route.endpoints.len())
}

#[test]
fn every_ingress_node_goes_by_what_the_state_says_whoever_leads() {
    let mut world = World::of_three(31);
    for _ in 0..4 {
        world.join_node();
    }
    create(&mut world, "web", 3, published(80));
    world.until("all know three endpoints", |world| {
        world.agents.values().all(|agent| endpoints(agent, "web") == 3 && knows(world, agent, "web"))
    });
    world.admin(Request::ScaleServices(vec![("web".into(), 1)]));
    world.until("all know one endpoint", |world| {
        world.agents.values().all(|agent| endpoints(agent, "web") == 1)
    });
    let leader = world.leader().expect("a leader");
    world.crash(leader);
    world.admin(Request::ScaleServices(vec![("web".into(), 2)]));
    world.until("the next leader's word", |world| {
        world.agents.values().all(|agent| endpoints(agent, "web") == 2 && knows(world, agent, "web"))
    });
    world.admin(Request::RemoveService("web".into()));
    world.until("nobody knows it", |world| world.agents.values().all(|agent| agent.routes.is_empty()));
}

#[test]
fn a_target_that_comes_with_a_release_is_for_its_replicas_alone() {
    let mut world = World::new(36);
    let node = world.join_node();
    let update = |world: &mut World, target: u16, image: Option<&str>| {
        let service = world.store(ONE).service_by_name("web").expect("declared");
        let (expected, mut spec) = (service.generation, (*service.spec).clone());
        spec.ports[0].target = target;
        spec.labels.insert("generation".into(), expected.to_string());
        spec.template.container.image = image.map_or(spec.template.container.image, str::to_owned);
        world.admin(Request::UpdateService {
            service: "web".into(),
            expected,
            spec: spec.into(),
            keeps_image: false,
        });
    };
    let lead_to = |world: &mut World, wanted: [u16; 2]| {
        world.until(&format!("targets {wanted:?}"), |world| {
            let Some(route) = world.agents[&node].routes.values().next() else { return false };
            for endpoint in &route.endpoints {
                let task = world.store(ONE).task(endpoint.task);
                let target = endpoint.targets.first().unwrap_or(&route.ports[0].target);
                assert!(task.is_none_or(|task| task.template.0 != 2 || *target == 9090), "it is cut off");
            }
            let own = route.endpoints.iter().map(|endpoint| endpoint.targets.first().copied());
            own.map(|own| own.unwrap_or(route.ports[0].target)).eq(wanted)
        });
    };
    create(&mut world, "web", 2, |spec| {
        published(80)(spec);
        spec.update.canary = Some(CanaryPolicy { promotion: Promotion::Manual, ..CanaryPolicy::default() });
    });
    lead_to(&mut world, [80, 80]);
    // A target that is changed alone was a mistake, and holds for all.
    update(&mut world, 8080, None);
    lead_to(&mut world, [8080, 8080]);
    update(&mut world, 9090, Some("web:2"));
    lead_to(&mut world, [8080, 9090]);
    // A label, then another port.
    update(&mut world, 9090, None);
    let service = world.store(ONE).service_by_name("web").expect("declared");
    let (expected, mut spec) = (service.generation, (*service.spec).clone());
    spec.ports.push(IngressPort {
        published: 8081,
        target: 9100,
        http: None,
        proxy_protocol: false,
        ..IngressPort::default()
    });
    world.admin(Request::UpdateService {
        service: "web".into(),
        expected,
        spec: spec.into(),
        keeps_image: false,
    });
    world.run_for(Duration::from_secs(1));
    lead_to(&mut world, [8080, 9090]);
    let steer = |step| Request::SteerRollout { service: "web".into(), release: None, step };
    world.admin(steer(RolloutStep::Abort));
    lead_to(&mut world, [8080, 8080]);

    update(&mut world, 9090, Some("web:3"));
    lead_to(&mut world, [8080, 9090]);
    // Release 1 came with the target that was a mistake; release 2 is the one that was aborted.
    for (release, target) in [(1, 8080), (2, 9090)] {
        let (service, release) = ("web".into(), Some(TemplateVersion(release)));
        world.admin(Request::ReturnTo { service, release, note: Box::default() });
        world.until("it is back", |world| {
            world.store(ONE).service_by_name("web").is_some_and(Service::is_rolled_out)
        });
        lead_to(&mut world, [target; 2]);
    }
}

#[test]
fn a_node_sees_the_services_that_it_may_reach_and_no_others() {
    let mut world = World::new(32);
    let nodes: Vec<_> = (0..3).map(|_| world.join_node()).collect();
    let class = NodeChange { class: Some(NodeClass::Workstation), ..NodeChange::default() };
    world.admin(Request::UpdateNode { node: nodes[2].to_string(), change: class });
    let network = NetworkSpec { name: "shop".into(), ..NetworkSpec::default() };
    world.admin(Request::put(Object::Network(network)));
    let on = |node: usize| {
        let constraint = format!("node.id=={}", nodes[node]).parse().expect("a constraint");
        move |spec: &mut ServiceSpec| {
            spec.template.placement.constraints = vec![constraint];
            spec.template.container.networks = vec!["shop".into()];
        }
    };
    create(&mut world, "mariadb", 1, on(0));
    world.until("its own node sees it", |world| endpoints(&world.agents[&nodes[0]], "mariadb") == 1);
    world.run_for(Duration::from_secs(2));
    assert!(world.agents[&nodes[1]].routes.is_empty(), "no task of that network");
    create(&mut world, "ispyb", 1, on(1));
    world.until("the other one of the network", |world| endpoints(&world.agents[&nodes[1]], "mariadb") == 1);
    create(&mut world, "web", 1, published(80));
    world.until("ingress nodes see it", |world| endpoints(&world.agents[&nodes[1]], "web") == 1);
    let serves = world.agents[&nodes[2]].held.values().any(|held| held.service_name == "web");
    world.until("a workstation sees what it runs and no more", |world| {
        endpoints(&world.agents[&nodes[2]], "web") == usize::from(serves)
    });
}

#[test]
fn a_node_hears_which_network_a_name_means_before_it_hears_of_a_task_in_it() {
    let mut world = World::new(37);
    let first = world.join_node();
    world.admin(Request::put(Object::Network(NetworkSpec { name: "shop".into(), ..NetworkSpec::default() })));
    create(&mut world, "web", 1, |spec| spec.template.container.networks = vec!["shop".into()]);
    // From then on no assignment waits for what the image's tag means.
    world.until("it runs", |world| world.agents[&first].running() == 1);
    let second = world.join_node();
    world.admin(Request::ScaleServices(vec![("web".into(), 2)]));
    world.until("it runs there too", |world| world.agents[&second].running() == 1);
    let shop = world.store(ONE).network_by_name("shop").expect("declared").id;
    assert_eq!(world.agents[&second].started_with, [shop]);
}

#[test]
fn a_workstation_hears_of_an_ingress_node_that_is_back() {
    let mut world = World::new(35);
    let [server, workstation] = [world.join_node(), world.join_node()];
    world.agents.get_mut(&server).expect("an agent").mesh = Some("server:7421".into());
    let class = NodeChange { class: Some(NodeClass::Workstation), ..NodeChange::default() };
    world.admin(Request::UpdateNode { node: workstation.to_string(), change: class });
    world.run_for(Duration::from_secs(1));
    world.say(server, model::node::session::AgentMessage::Facts(world.agents[&server].facts()));
    world.run_for(Duration::from_secs(1));
    world.away.insert(server);
    world.hang_up(server);
    world.run_for(Duration::from_secs(5));
    create(&mut world, "web", 1, |spec| {
        published(80)(spec);
        spec.template.placement.constraints = vec!["node.class==workstation".parse().expect("a constraint")];
    });
    world.until("it serves", |world| endpoints(&world.agents[&workstation], "web") == 1);
    assert_eq!(world.agents[&workstation].peers, []);

    world.away.remove(&server);
    world.until("it is told whom to dial", |world| world.agents[&workstation].peers == [server]);
}

#[test]
fn a_down_nodes_tasks_leave_the_routes_and_large_tables_come_in_parts() {
    let knobs = Knobs { assignment_part: 2_000, ..Knobs::default() };
    let mut world = World::with_knobs(33, knobs);
    let nodes: Vec<_> = (0..2).map(|_| world.join_node()).collect();
    for number in 0..12 {
        create(&mut world, &format!("web{number}"), 4, published(8_000 + number));
    }
    let all = |world: &World, node: usize, wanted: usize| {
        (0..12).all(|number| endpoints(&world.agents[&nodes[node]], &format!("web{number}")) == wanted)
    };
    world.until("every route is there", |world| all(world, 0, 4) && all(world, 1, 4));
    world.away.insert(nodes[1]);
    world.hang_up(nodes[1]);
    let gone = |world: &World| {
        let here =
            |route: &model::traffic::route::ServiceRoute| route.endpoints.iter().all(|e| e.node == nodes[0]);
        world.agents[&nodes[0]].routes.values().all(here)
    };
    world.until("no route leads to a node that is down", gone);
}

#[test]
fn a_node_that_does_not_confirm_its_routes_is_named() {
    let mut world = World::new(34);
    let node = world.join_node();
    world.agents.get_mut(&node).expect("an agent").routes_at_once = false;
    create(&mut world, "web", 1, published(80));
    world.until("it has routes", |world| endpoints(&world.agents[&node], "web") == 1);
    let behind = |world: &mut World| match world.admin(Request::GetEndpoints("web".into())) {
        Response::Endpoints(view) => view.behind,
        other => panic!("{other:?}"),
    };
    assert_eq!(behind(&mut world).len(), 1);
    let version = world.agents[&node].routed.expect("a version");
    world.say(node, model::node::session::AgentMessage::Routed(version));
    assert!(behind(&mut world).is_empty());
}

#[test]
fn every_node_is_told_which_others_were_removed_also_by_the_next_leader() {
    let mut world = World::of_three(35);
    let nodes: Vec<_> = (0..3).map(|_| world.join_node()).collect();
    create(&mut world, "web", 1, published(80));
    let told = |world: &World, removed: &[NodeId]| {
        nodes[..1].iter().all(|node| world.agents[node].removed == removed)
    };
    world.admin(Request::RemoveNode { node: nodes[2].to_string(), force: true });
    world.until("the first is struck", |world| told(world, &nodes[2..]));
    let leader = world.leader().expect("a leader");
    world.crash(leader);
    world.admin(Request::RemoveNode { node: nodes[1].to_string(), force: true });
    world.until("both are struck", |world| told(world, &[nodes[2], nodes[1]]));
}

/// One node, and the networks `shared` and `back`.
fn with_two_networks(seed: u64) -> (World, NodeId) {
    let mut world = World::new(seed);
    let node = world.join_node();
    for name in ["shared", "back"] {
        world.admin(Request::put(Object::Network(NetworkSpec {
            name: name.into(),
            ..NetworkSpec::default()
        })));
    }
    (world, node)
}

fn update_db(world: &mut World, change: impl FnOnce(&mut ServiceSpec)) {
    let service = world.store(ONE).service_by_name("db").expect("declared");
    let (expected, mut spec) = (service.generation, (*service.spec).clone());
    change(&mut spec);
    world.admin(Request::UpdateService {
        service: "db".into(),
        expected,
        spec: spec.into(),
        keeps_image: false,
    });
}

fn put_in(spec: &mut ServiceSpec, network: &str, aliases: &[&str]) {
    spec.template.container.networks = vec![network.into()];
    spec.aliases = [(network.into(), aliases.iter().map(ToString::to_string).collect())].into();
}

fn is_db_rolled_out(world: &World) -> bool {
    world.store(ONE).service_by_name("db").is_some_and(Service::is_rolled_out)
}

#[test]
fn a_service_that_leaves_a_network_keeps_its_alias_there_from_others() {
    let (mut world, node) = with_two_networks(38);
    let shared = world.store(ONE).network_by_name("shared").expect("declared").id;
    create(&mut world, "web", 1, |spec| put_in(spec, "shared", &[]));
    create(&mut world, "db", 2, |spec| {
        put_in(spec, "shared", &["sql"]);
        spec.labels.insert(model::stack::NAMESPACE.into(), "dev".into());
        spec.update.canary = Some(CanaryPolicy { promotion: Promotion::Manual, ..CanaryPolicy::default() });
    });
    world.until("they run", |world| world.agents[&node].running() == 3);
    let has_alias = |world: &World| {
        world.agents[&node].routes.values().any(|route| route.aliases.contains(&(shared, "sql".into())))
    };
    let is_taken = |world: &World| world.store(ONE).found_as("shared", "sql").next().is_some();

    update_db(&mut world, |spec| put_in(spec, "back", &["sql"]));
    world.run_for(Duration::from_secs(60));
    assert!(has_alias(&world) && is_taken(&world), "one replica is still there");
    world.admin(Request::SteerRollout { service: "db".into(), release: None, step: RolloutStep::Promote });
    world.until("it has left", is_db_rolled_out);
    world.run_for(Duration::from_secs(5));
    assert!(has_alias(&world) && !is_taken(&world), "web must not find another stack's by it");
    world.admin(Request::SteerRollout { service: "db".into(), release: None, step: RolloutStep::Settle });
    world.until("there is no way back", |world| !has_alias(world));
}

#[test]
fn no_rollback_undoes_what_was_done_to_aliases_without_a_release() {
    for release in [None, Some(TemplateVersion(1))] {
        let mut world = World::new(39);
        world.admin(Request::put(Object::Network(NetworkSpec {
            name: "back".into(),
            ..NetworkSpec::default()
        })));
        create(&mut world, "db", 0, |spec| put_in(spec, "back", &["sql", "first"]));
        update_db(&mut world, |spec| put_in(spec, "back", &["sql", "main"]));
        update_db(&mut world, |spec| {
            spec.template.container.image = "db:2".into();
            put_in(spec, "back", &["pg", "main"]);
        });
        world.until("it is done", is_db_rolled_out);
        update_db(&mut world, |spec| put_in(spec, "back", &["pg", "spare"]));
        world.admin(Request::ReturnTo { service: "db".into(), release, note: Box::default() });
        let service = world.store(ONE).service_by_name("db").expect("declared");
        assert_eq!(service.spec.aliases["back"], ["sql", "spare"], "{release:?}");
    }
}

#[test]
fn a_release_that_has_gone_back_leaves_no_alias_in_its_network() {
    let (mut world, node) = with_two_networks(40);
    create(&mut world, "db", 2, |spec| {
        put_in(spec, "back", &["sql"]);
        spec.update.canary = Some(CanaryPolicy { promotion: Promotion::Manual, ..CanaryPolicy::default() });
    });
    world.until("they run", |world| world.agents[&node].running() == 2);
    update_db(&mut world, |spec| put_in(spec, "shared", &["sql"]));
    world.run_for(Duration::from_secs(60));
    world.admin(Request::SteerRollout { service: "db".into(), release: None, step: RolloutStep::Abort });
    world.until("it is back", is_db_rolled_out);
    world.run_for(Duration::from_secs(5));
    assert!(world.agents[&node].routes.values().all(|route| route.aliases.len() == 1));
}
