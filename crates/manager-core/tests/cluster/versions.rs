//! Managers and agents of different versions in one cluster.

use std::time::Duration;

use model::{
    access::{
        UserChange,
        identity::{Identity, JoinRole},
    },
    cluster::{Object, ObjectKind},
    id::MemberId,
    node::{
        NodeState,
        freeze::{FreezeSpec, Window},
        session::AgentMessage,
    },
    request::{ApiError, ErrorCode, Request, Response},
    time::ClusterTime,
};

use crate::{
    agent::Agent,
    world::{CSR, ONE, THREE, TWO, World, admin, spec, text},
};

#[test]
fn changes_pause_until_all_managers_run_one_version() {
    let mut world = World::with_older_manager(41);
    let windows = vec![Window { from: ClusterTime(1), until: ClusterTime(2) }];
    let freeze = FreezeSpec { name: "beam".into(), windows, ..FreezeSpec::default() };
    let create = Request::CreateService(spec("web", 1).into());
    let changes = [
        create.clone(),
        Request::ScaleServices(vec![("web".into(), 2)]),
        Request::put(Object::Freeze(freeze)),
        Request::delete(ObjectKind::Policy, "images"),
        Request::RotateKey,
    ];
    for request in changes {
        let refusal = ask_once(&mut world, request).expect_err("paused");
        assert_eq!(refusal.code, ErrorCode::Unavailable);
        assert!(refusal.message.as_str().contains("orchctl upgrade"), "{refusal}");
    }
    world.admin(Request::Preview(Box::new(create.clone())));

    world.restart_as(TWO, "1");
    world.admin(create);
}

#[test]
fn the_cluster_keeps_running_while_the_managers_versions_differ() {
    let mut world = World::of_three(42);
    let first = world.join_node();
    world.create("web", 2);
    world.until("two replicas", |world| running(world) == 2);
    restart_and_report(&mut world, TWO, "0.3.0");

    let second = world.join_node();
    let renewal = Request::RenewCertificate { csr: CSR.into(), key: None };
    world.insist(Identity::Node(second), renewal).expect("certificates are renewed");
    world.admin(Request::ListServices);
    world.admin(Request::TransferLeader { to: None });
    world.away.insert(first);
    world.hang_up(first);
    world.until("the replicas are replaced", |world| world.agents[&second].running() == 2);
    world.admin(Request::RemoveNode { node: first.to_string(), force: true });
}

#[test]
fn a_task_s_storage_enters_the_log_once_all_managers_run_one_version() {
    let mut world = World::of_three(52);
    let node = world.join_node();
    world.create("db", 1);
    world.until("a replica", |world| running(world) == 1);
    restart_and_report(&mut world, TWO, "0.3.0");
    world.until("a session", |world| world.agents[&node].session.is_some());
    world.run_for(Duration::from_secs(1));
    let task =
        |world: &World| world.store(ONE).tasks().find(|task| task.is_active()).expect("a task").clone();
    let mut observed = task(&world).observed;
    let volumes = [("/data".to_owned(), "0a".repeat(32))].into();
    observed.storage = Some(Box::new(model::service::storage::Storage { volumes, ..Default::default() }));
    observed.restarts = 1;
    let report = model::node::session::TaskReport { task: task(&world).id, observed };
    world.say(node, AgentMessage::Report(vec![report]));
    world.until("the rest of the report", |world| task(world).observed.restarts == 1);
    assert_eq!(task(&world).observed.storage, None);

    assert_ne!(world.leader(), Some(TWO), "the agent keeps its session");
    world.restart_as(TWO, "1");
    world.until("the storage", |world| task(world).observed.storage.is_some());
}

#[test]
fn a_node_s_volume_options_enter_the_log_once_all_managers_run_one_version() {
    let mut world = World::of_three(52);
    let node = world.join_node();
    restart_and_report(&mut world, TWO, "0.3.0");
    world.until("a session", |world| world.agents[&node].session.is_some());
    world.run_for(Duration::from_secs(1));
    let mut facts = world.agents[&node].facts();
    facts.volumes.insert("nfs".into());
    facts.volumes_with_options.insert("nfs".into());
    world.say(node, AgentMessage::Facts(facts));
    let stored = |world: &World| world.store(ONE).node(node).expect("the node").facts.clone();
    world.until("the other facts", |world| stored(world).volumes.contains("nfs"));
    assert!(stored(&world).volumes_with_options.is_empty());

    world.restart_as(TWO, "1");
    world.until("the options", |world| stored(world).volumes_with_options.contains("nfs"));
}

#[test]
fn a_user_can_be_disabled_but_not_enabled_while_changes_are_paused() {
    let mut world = World::with_older_manager(48);
    let mut code = |disabled| {
        let change = UserChange { disabled: Some(disabled), ..UserChange::default() };
        ask_once(&mut world, Request::UpdateUser { user: "ann".into(), change })
            .expect_err("no such user")
            .code
    };
    assert_eq!([code(true), code(false)], [ErrorCode::NotFound, ErrorCode::Unavailable]);
}

#[test]
fn a_patch_release_pauses_nothing() {
    let mut world = World::of_three(49);
    for (member, version) in [(ONE, "0.4.0"), (TWO, "0.4.1"), (THREE, "0.4.2")] {
        restart_and_report(&mut world, member, version);
    }
    ask_once(&mut world, Request::CreateService(spec("web", 1).into())).expect("accepted");
}

#[test]
fn a_manager_of_an_earlier_release_cannot_join_an_upgraded_cluster() {
    let mut world = World::new(50);
    restart_and_report(&mut world, ONE, "0.4.0");
    let (identity, Request::Join(mut join)) = world.join_request(JoinRole::Manager, "old", "manager-2:7443")
    else {
        panic!("a join request")
    };
    join.facts.agent = "0.3.0".into();
    assert_eq!(world.insist(identity, Request::Join(join)).expect_err("too old").code, ErrorCode::Invalid);
}

#[test]
fn daemons_of_0_2_cannot_join() {
    let mut world = World::new(43);
    for (role, address) in [(JoinRole::Agent, ""), (JoinRole::Manager, "manager-2:7443")] {
        let (identity, Request::Join(mut join)) = world.join_request(role, "old", address) else {
            panic!("a join request")
        };
        join.facts.agent = "0.2.0".into();
        let refusal = world.insist(identity, Request::Join(join)).expect_err("unsupported");
        assert!(refusal.message.as_str().contains("0.2.0 is not supported; install version"), "{refusal}");
    }
}

#[test]
fn an_agent_of_0_2_is_refused_and_its_node_says_why() {
    let mut world = World::new(47);
    let node = world.join_node();
    world.create("web", 1);
    world.until("a replica", |world| running(world) == 1);
    // As an earlier manager recorded it.
    world.agents.get_mut(&node).expect("an agent").version = "0.2.0";
    world.say(node, AgentMessage::Facts(world.agents[&node].facts()));
    world.run_for(Duration::from_secs(1));

    world.agents.get_mut(&node).expect("an agent").protocol = 6;
    world.hang_up(node);
    world.until("the refusal", |world| world.agents[&node].refused);
    world.until("the node is down", |world| world.store(ONE).nodes().all(|it| it.state == NodeState::Down));
    assert_eq!(running(&world), 1, "its container is not touched");
    let why = text(&control::explain(world.store(ONE), &node.to_string()));
    assert!(why.contains("version 0.2.0, which the managers refuse; upgrade it: orchctl upgrade"), "{why}");
}

#[test]
fn a_manager_stops_under_a_leader_of_0_2() {
    let mut world = World::of_three(44);
    restart_and_report(&mut world, TWO, "0.2.0");
    assert_eq!(world.running().count(), 3, "a follower of 0.2 stops nobody");
    let leader = world.leader().expect("a leader");
    world.ask(leader, admin(), Some(1), Request::TransferLeader { to: Some(TWO) });
    world.until("it leads", |world| world.leader() == Some(TWO));
    world.ask(TWO, admin(), Some(2), Request::RevokeToken(model::id::TokenId(1)));
    world.until("the others stop", |world| [ONE, THREE].iter().any(|id| world.hosts[id].halted.is_some()));
    let reason = [ONE, THREE].iter().find_map(|id| world.hosts[id].halted.clone()).expect("halted");
    assert!(reason.contains("Upgrade all managers to 0.3 first"), "{reason}");
}

#[test]
fn a_manager_whose_record_says_0_2_starts_as_a_later_version() {
    let mut world = World::new(45);
    let node = world.join_node();
    world.create("web", 1);
    world.until("a replica", |world| running(world) == 1);
    restart_and_report(&mut world, ONE, "0.2.0");
    restart_and_report(&mut world, ONE, "1");
    world.join_member();
    world.admin(Request::ScaleServices(vec![("web".into(), 2)]));
    world.until("two replicas", |world| world.agents[&node].running() == 2);
}

#[test]
fn a_node_is_outdated_once_all_managers_are_newer_and_until_its_agent_is_upgraded() {
    let mut world = World::of_three(46);
    let node = world.join_node();
    for member in [ONE, TWO, THREE] {
        restart_and_report(&mut world, member, "0.4.0");
    }
    let is_outdated = |world: &mut World| match world.admin(Request::GetNode(node.to_string())) {
        Response::Node(view) => view.outdated,
        other => panic!("{other:?}"),
    };
    for member in [ONE, TWO, THREE] {
        assert!(!is_outdated(&mut world));
        restart_and_report(&mut world, member, "0.10.0");
    }
    assert!(is_outdated(&mut world));
    world.create("web", 1);
    world.run_for(Duration::from_secs(5));
    assert_eq!(running(&world), 0);

    world.agents.get_mut(&node).expect("an agent").version = "0.10.0";
    world.hang_up(node);
    world.until("the replica runs", |world| running(world) == 1);
    assert!(!is_outdated(&mut world));
}

fn running(world: &World) -> usize {
    world.agents.values().map(Agent::running).sum()
}

fn restart_and_report(world: &mut World, member: MemberId, version: &str) {
    world.restart_as(member, version);
    world.until("its version is recorded", |world| {
        let recorded = world.leader().and_then(|leader| world.store(leader).member(member));
        recorded.is_some_and(|recorded| recorded.version == version)
    });
}

fn ask_once(world: &mut World, request: Request) -> Result<Response, ApiError> {
    let leader = world.leader().expect("a leader");
    let handle = world.ask(leader, admin(), None, request);
    world.until("an answer", |world| world.answer(handle).is_some());
    world.answer(handle).cloned().expect("answered").map(|reply| reply.response)
}
