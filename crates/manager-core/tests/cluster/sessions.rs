//! Agents: joining, running what they are told, surviving every change of leaders without a restart.

use std::time::Duration;

use manager_core::Event;
use model::{
    access::identity::Identity,
    cluster::ClusterSettings,
    id::{NodeId, TaskId},
    message,
    node::{
        Facts, NodeClass, NodeState, Patience,
        session::{AgentMessage, LogOptions, ManagerMessage, TaskReport},
    },
    request::{NodeChange, Request, Response},
    service::{
        Mode, RestartCondition, ServiceSpec,
        task::{Observed, TaskState},
    },
    status::ReasonCode,
    time::WallTime,
};

use crate::{
    agent::Agent,
    world::{ONE, World, admin, spec},
};

fn running(world: &World) -> usize {
    world.agents.values().map(Agent::running).sum()
}

fn settled(world: &World, count: usize) -> bool {
    let Some(leader) = world.leader() else { return false };
    let tasks = world.store(leader).tasks();
    running(world) == count && tasks.filter(|task| task.observed.state == TaskState::Running).count() == count
}

fn starts(world: &World) -> u32 {
    world.agents.values().flat_map(|agent| agent.starts.values()).sum()
}

#[test]
fn a_service_runs_on_the_nodes_that_joined() {
    let mut world = World::new(1);
    world.join_node();
    world.join_node();
    world.create("web", 4);
    world.until("it runs", |world| settled(world, 4));
    let images = world.agents.values().flat_map(|agent| agent.held.values()).map(|held| held.pin.clone());
    assert!(images.into_iter().all(|pin| pin.is_some()), "every node runs the same contents");
}

/// Has a node report that the first task has completed.
fn complete_one(world: &mut World, node: NodeId) -> TaskId {
    let task = world.store(ONE).tasks().next().expect("a task").clone();
    let observed = Observed { state: TaskState::Completed, ..task.observed };
    let message = AgentMessage::Report(vec![TaskReport { task: task.id, observed }]);
    let connection = world.line(node).connection;
    let manager = world.hosts.get_mut(&ONE).and_then(|host| host.manager.as_mut()).expect("runs");
    manager.handle_event(Event::AgentMessage { connection, message }, world.now);
    task.id
}

#[test]
fn the_last_report_of_a_session_counts_although_it_ends_in_the_same_turn() {
    let mut world = World::new(1);
    let node = world.join_node();
    world.create("web", 1);
    world.until("it runs", |world| settled(world, 1));
    let task = complete_one(&mut world, node);
    world.away.insert(node);
    world.hang_up(node);
    world.run_for(Duration::from_millis(100));
    assert_eq!(world.store(ONE).task(task).map(|task| task.observed.state), Some(TaskState::Completed));
}

#[test]
fn a_replica_that_has_completed_is_not_missing() {
    let mut world = World::new(1);
    let node = world.join_node();
    let mut init = spec("init", 2);
    init.template.restart.condition = RestartCondition::OnFailure;
    world.admin(Request::CreateService(init.into()));
    world.until("both run", |world| settled(world, 2));
    complete_one(&mut world, node);
    world.run_for(Duration::from_millis(100));
    let Response::Services(rows) = world.admin(Request::ListServices) else { panic!("a list") };
    assert_eq!((rows[0].healthy, rows[0].wanted, rows[0].completed), (1, 1, 1));
}

#[test]
fn scaling_down_stops_the_rest_and_forgets_them() {
    let mut world = World::new(2);
    world.join_node();
    world.create("web", 4);
    world.until("it runs", |world| settled(world, 4));
    world.admin(Request::ScaleServices(vec![("web".into(), 1)]));
    world.until("one is left", |world| settled(world, 1));
    world.until("the agent holds one", |world| world.agents.values().all(|agent| agent.held.len() == 1));
}

#[test]
fn a_change_of_leaders_restarts_nothing_and_fences_grow() {
    let mut world = World::of_three(3);
    for _ in 0..3 {
        world.join_node();
    }
    world.create("web", 9);
    world.until("it runs", |world| settled(world, 9));
    for _ in 0..4 {
        let leader = world.leader().expect("a leader");
        world.crash(leader);
        world.until("another leads", |world| world.leader().is_some());
        world.until("all are back", |world| world.agents.values().all(|agent| agent.session.is_some()));
        world.run_for(Duration::from_secs(6));
        world.restart(leader);
        world.run_for(Duration::from_secs(1));
    }
    assert!(settled(&world, 9));
    assert_eq!(starts(&world), 9, "no task was started twice, none was replaced");
    assert!(world.agents.values().all(|agent| agent.incarnation().map(|i| i.0) == Some(1)));
}

#[test]
fn an_agent_that_reconnects_gets_no_whole_set_when_it_has_it() {
    let mut world = World::new(4);
    let node = world.join_node();
    world.create("web", 3);
    world.until("it runs", |world| settled(world, 3));
    world.run_for(Duration::from_secs(1));
    let before = world.agents[&node].whole_sets;
    world.hang_up(node);
    world.until("it is gone", |world| world.agents[&node].session.is_none());
    world.until("it is back", |world| world.agents[&node].session.is_some());
    world.run_for(Duration::from_secs(3));
    assert_eq!(world.agents[&node].whole_sets, before);
    assert_eq!(starts(&world), 3);
}

#[test]
fn a_node_that_stays_away_is_down_and_its_tasks_run_elsewhere() {
    let mut world = World::new(5);
    let gone = world.join_node();
    let stays = world.join_node();
    world.create("web", 4);
    world.until("it runs", |world| settled(world, 4));
    world.away.insert(gone);
    world.hang_up(gone);
    world.until("it is down", |world| {
        world.store(ONE).node(gone).is_some_and(|node| node.state == NodeState::Down)
    });
    world.until("all run on the other", |world| world.agents[&stays].running() == 4);
    world.away.clear();
    world.until("it is back and stopped its own", |world| world.agents[&gone].running() == 0);
    world.until("it is ready", |world| {
        world.store(ONE).node(gone).is_some_and(|node| node.state == NodeState::Ready)
    });
}

#[test]
fn a_node_that_is_gone_again_before_its_welcome_is_found_down() {
    let mut world = World::new(5);
    let gone = world.join_node();
    let state = |world: &World| world.store(ONE).node(gone).map(|node| node.state);
    world.away.insert(gone);
    world.hang_up(gone);
    world.until("it is down", |world| state(world) == Some(NodeState::Down));
    world.run_for(Duration::from_secs(2));
    let connection = 10_000;
    world.feed(ONE, Event::AgentOpened { connection, identity: Identity::Node(gone) });
    world.feed(ONE, Event::AgentMessage { connection, message: world.agents[&gone].hello() });
    world.feed(ONE, Event::AgentClosed { connection });
    world.until("it is registered", |world| state(world) == Some(NodeState::Ready));
    world.until("it is down again", |world| state(world) == Some(NodeState::Down));
}

#[test]
fn what_a_node_said_before_it_went_down_counts_in_no_list() {
    let mut world = World::new(5);
    let gone = world.join_node();
    world.create("web", 2);
    let counted = |world: &mut World| match world.admin(Request::ListServices) {
        Response::Services(rows) => (rows[0].healthy, rows[0].running, rows[0].wanted),
        other => panic!("{other:?}"),
    };
    world.until("it runs", |world| settled(world, 2));
    assert_eq!(counted(&mut world), (2, 2, 2));
    world.away.insert(gone);
    world.hang_up(gone);
    world.until("it is down", |world| {
        world.store(ONE).node(gone).is_some_and(|node| node.state == NodeState::Down)
    });
    assert_eq!(counted(&mut world), (0, 0, 2));
    world.join_node();
    world.until("others run", |world| settled(world, 4));
    assert_eq!(counted(&mut world), (2, 2, 2));
}

#[test]
fn a_new_global_service_wants_its_tasks_before_they_are_made() {
    let mut world = World::new(41);
    let node = world.join_node();
    world.connect(node, None);
    world.run_for(Duration::from_secs(1));
    let global = ServiceSpec { mode: Mode::Global, ..crate::world::spec("probe", 0) };
    world.slow.insert(ONE, Duration::from_millis(100));
    world.admin(Request::CreateService(global.into()));
    let Response::Service(view) = world.admin(Request::GetService("probe".into())) else { panic!("a view") };
    assert_eq!((view.tasks.len(), view.wanted), (0, Some(1)));
}

#[test]
fn a_global_service_lacks_nothing_on_a_workstation_that_is_off() {
    let mut world = World::new(5);
    let (off, _) = (world.join_node(), world.join_node());
    let change = NodeChange { class: Some(NodeClass::Workstation), ..NodeChange::default() };
    world.admin(Request::UpdateNode { node: off.to_string(), change });
    let mut spec = ServiceSpec { name: "probe".into(), mode: Mode::Global, ..ServiceSpec::default() };
    spec.template.container.image = "probe:1".into();
    world.admin(Request::CreateService(spec.into()));
    world.until("it runs", |world| settled(world, 2));
    world.away.insert(off);
    world.hang_up(off);
    world.run_for(Patience::default().workstation + Duration::from_secs(1));
    let Response::Services(rows) = world.admin(Request::ListServices) else { panic!("no list") };
    assert_eq!((rows[0].healthy, rows[0].wanted), (1, 1));
}

#[test]
fn a_manager_that_starts_alone_waits_for_a_node_that_still_dials_others() {
    let mut world = World::new(5);
    let late = world.join_node();
    world.join_node();
    world.create("web", 4);
    world.until("it runs", |world| settled(world, 4));
    world.away.insert(late);
    world.crash(ONE);
    world.restart(ONE);
    world.run_for(Duration::from_secs(10));
    assert!(world.leader().is_some() && world.agents[&late].session.is_none());
    world.away.clear();
    world.until("all are back", |world| world.agents.values().all(|agent| agent.session.is_some()));
    assert_eq!(starts(&world), 4, "no task was replaced");
}

#[test]
fn an_agent_that_lost_its_memory_registers_anew() {
    let mut world = World::new(6);
    let node = world.join_node();
    world.create("web", 2);
    world.until("it runs", |world| settled(world, 2));
    world.hang_up(node);
    world.agents.insert(node, Agent::new(node));
    world.until("it runs again", |world| settled(world, 2));
    assert_eq!(world.agents[&node].incarnation().map(|incarnation| incarnation.0), Some(2));
}

#[test]
fn repeated_reports_and_heartbeats_never_enter_the_log() {
    let mut world = World::new(7);
    let node = world.join_node();
    world.create("web", 5);
    world.until("it runs", |world| settled(world, 5));
    world.run_for(Duration::from_secs(2));
    let before = world.manager(ONE).status().applied;
    for _ in 0..50 {
        let AgentMessage::Hello { reports, .. } = world.agents[&node].hello() else { panic!("a hello") };
        world.say(node, AgentMessage::Report(reports));
        world.run_for(Duration::from_millis(200));
    }
    assert_eq!(world.manager(ONE).status().applied, before);
}

#[test]
fn machine_with_a_copy_of_an_agents_identity_is_refused_while_the_first_one_answers() {
    let mut world = World::new(21);
    let node = world.join_node();
    world.create("web", 2);
    world.until("it runs", |world| settled(world, 2));
    let (session, applied) = (world.agents[&node].session, world.manager(ONE).status().applied);
    for connection in 900..920 {
        world.feed(ONE, Event::AgentOpened { connection, identity: Identity::Node(node) });
        let mut copy = Agent::new(node);
        (copy.run, copy.fence) = (2, world.agents[&node].fence);
        world.feed(ONE, Event::AgentMessage { connection, message: copy.hello() });
        world.run_for(Duration::from_millis(500));
        let told = world.strays.iter().filter(|(to, _)| *to == connection).map(|(_, message)| message);
        let [ManagerMessage::Refused { message, again: Some(_) }] = &told.collect::<Vec<_>>()[..] else {
            panic!("{:?}", world.strays)
        };
        assert!(message.contains("orch-agent join"), "{message}");
    }
    assert_eq!(world.agents[&node].session, session, "the first one is not disturbed");
    assert_eq!(world.manager(ONE).status().applied, applied, "the log does not grow");
    let Response::Status(status) = world.admin(Request::GetStatus) else { panic!("a status") };
    let told = |waiting: &model::request::Waiting| waiting.why.has(ReasonCode::IdentityCopied);
    assert!(status.waiting.iter().any(told), "{:?}", status.waiting);
    assert_eq!(starts(&world), 2);
}

#[test]
fn agent_that_begins_anew_is_let_in_although_its_old_connection_looks_alive() {
    let mut world = World::new(22);
    let node = world.join_node();
    world.create("web", 2);
    world.until("it runs", |world| settled(world, 2));
    let before = world.agents[&node].session.expect("welcome");
    // Nobody reads the old connection any more, and nobody has closed it.
    world.agents.get_mut(&node).expect("an agent").run = 2;
    let began = world.now.mono;
    world.connect(node, Some(ONE));
    world.until("it is welcome again", |world| world.agents[&node].session.is_some_and(|now| now > before));
    assert!(world.now.mono.since(began) < Duration::from_secs(1));
    world.run_for(Duration::from_secs(5));
    assert!(settled(&world, 2) && starts(&world) == 2);
}

#[test]
fn node_that_registers_again_and_again_does_not_fill_the_log() {
    let mut world = World::new(23);
    let node = world.join_node();
    let before = world.manager(ONE).status().applied;
    for turn in 0..200 {
        world.agents.get_mut(&node).expect("an agent").engine_ok = turn % 2 == 0;
        world.connect(node, Some(ONE));
        world.run_for(Duration::from_millis(50));
    }
    let grown = world.manager(ONE).status().applied - before;
    assert!(grown < 40, "{grown} entries in 10 s");
    world.until("it is welcome in the end", |world| world.agents[&node].session.is_some());
}

#[test]
fn a_newer_connection_of_a_node_replaces_the_older_one() {
    let mut world = World::new(11);
    let node = world.join_node();
    world.create("web", 2);
    world.until("it runs", |world| settled(world, 2));
    let before = world.agents[&node].session.expect("welcome");
    world.connect(node, Some(ONE));
    world.until("it is welcome again", |world| world.agents[&node].session.is_some_and(|now| now > before));
    world.run_for(Duration::from_secs(5));
    assert!(settled(&world, 2));
    assert_eq!(starts(&world), 2);
}

#[test]
fn a_registration_on_its_way_does_not_outlive_the_facts_of_a_newer_connection() {
    let mut world = World::new(14);
    let node = world.join_node();
    let is_ready =
        |world: &World| world.store(ONE).node(node).is_some_and(|node| node.state == NodeState::Ready);
    world.until("it is ready", is_ready);
    for engine_ok in [false, true] {
        world.agents.get_mut(&node).expect("an agent").engine_ok = engine_ok;
        world.connect(node, Some(ONE));
    }
    world.run_for(Duration::from_secs(1));
    assert!(world.store(ONE).node(node).expect("known").facts.engine_ok, "as it was said last");
}

#[test]
fn an_agent_that_asks_for_the_whole_set_gets_it() {
    let mut world = World::new(12);
    let node = world.join_node();
    world.create("web", 2);
    world.until("it runs", |world| settled(world, 2));
    let before = world.agents[&node].whole_sets;
    world.say(node, AgentMessage::NeedFullSet);
    world.until("it has it", |world| world.agents[&node].whole_sets == before + 1);
    assert_eq!(world.agents[&node].held.len(), 2);
}

#[test]
fn an_agent_that_said_goodbye_keeps_its_tasks_while_it_is_held() {
    let mut world = World::new(13);
    let node = world.join_node();
    world.join_node();
    world.create("web", 4);
    world.until("it runs", |world| settled(world, 4));
    world.say(node, AgentMessage::Goodbye { hold: Duration::from_secs(20) });
    world.away.insert(node);
    world.hang_up(node);
    world.run_for(Duration::from_secs(15));
    world.away.clear();
    world.until("it is back", |world| world.agents[&node].session.is_some());
    assert!(settled(&world, 4));
    assert_eq!(starts(&world), 4);
}

#[test]
fn a_removed_node_is_refused() {
    let mut world = World::new(8);
    let node = world.join_node();
    world.admin(Request::RemoveNode { node: node.to_string(), force: true });
    world.until("it knows", |world| world.agents[&node].refused);
    assert!(world.store(ONE).node(node).is_none());
}

#[test]
fn images_go_out_by_tag_when_nobody_says_what_the_tag_means() {
    let mut world = World::new(9);
    let node = world.join_node();
    world.agents.get_mut(&node).expect("an agent").resolves = false;
    world.create("web", 1);
    let began = world.now.mono;
    world.until("it runs", |world| settled(world, 1));
    let took = world.now.mono.since(began);
    assert!(took < Duration::from_secs(5), "{took:?}");

    // The registry is back: the question is asked again, and what runs goes on.
    world.agents.get_mut(&node).expect("an agent").resolves = true;
    let pinned = |world: &World| world.store(ONE).services().all(|service| !service.pins.is_empty());
    assert!(!pinned(&world));
    world.until("the tag has a meaning", pinned);
    let took = world.now.mono.since(began);
    assert!(took < Duration::from_secs(20), "{took:?}");
    world.run_for(Duration::from_secs(1));
    assert_eq!(world.agents[&node].starts.values().sum::<u32>(), 1);
}

#[test]
fn a_tag_that_nobody_can_explain_is_asked_for_ever_more_rarely_and_holds_nothing_up() {
    let mut world = World::new(11);
    let node = world.join_node();
    let agent = world.agents.get_mut(&node).expect("an agent");
    agent.resolves = false;
    world.create("web", 1);
    world.until("it runs", |world| settled(world, 1));
    world.run_for(Duration::from_secs(600));
    let asked = world.agents[&node].asked;
    assert!((5..=8).contains(&asked), "{asked} times in ten minutes");
    let began = world.now.mono;
    world.admin(Request::ScaleServices(vec![("web".into(), 2)]));
    world.until("the second one runs", |world| settled(world, 2));
    assert!(world.now.mono.since(began) < Duration::from_secs(1));
}

#[test]
fn a_node_that_has_never_reached_its_engine_serves_nothing_and_is_not_asked_for_an_image() {
    let mut world = World::new(10);
    let node = world.join_node();
    world.create("web", 1);
    world.until("it runs", |world| settled(world, 1));
    let known = world.store(ONE).node(node).expect("joined").facts.clone();
    let mut healthy_with = |engine: &str| {
        let facts = Facts { engine: engine.into(), engine_ok: false, engine_lost: true, ..known.clone() };
        world.say(node, AgentMessage::Facts(facts.clone()));
        world.until("it is known", |world| world.store(ONE).node(node).is_some_and(|it| it.facts == facts));
        let Response::Services(rows) = world.admin(Request::ListServices) else { panic!("services") };
        rows[0].healthy
    };
    assert_eq!([healthy_with("20.10"), healthy_with("")], [1, 0]);

    world.join_node();
    let asked = world.agents[&node].asked;
    let image = world.store(ONE).services().next().expect("web").spec.template.container.image.clone();
    world.admin(Request::Deploy { service: "web".into(), image, note: Box::default() });
    assert_eq!(world.agents[&node].asked, asked);
}

#[test]
fn scaling_down_keeps_the_replica_whose_node_is_heard() {
    let mut world = World::new(10);
    world.join_node();
    world.join_node();
    world.create("web", 2);
    world.until("they run", |world| settled(world, 2));
    let first =
        world.store(ONE).tasks().min_by_key(|task| task.slot).and_then(|task| task.node).expect("placed");
    let change = NodeChange { class: Some(NodeClass::Workstation), ..NodeChange::default() };
    world.admin(Request::UpdateNode { node: first.to_string(), change });
    world.run_for(Duration::from_secs(1));
    world.away.insert(first);
    world.hang_up(first);
    world.run_for(Duration::from_secs(1));
    world.admin(Request::ScaleServices(vec![("web".into(), 1)]));
    world.run_for(Duration::from_secs(1));
    let kept = world.store(ONE).tasks().filter(|task| task.is_active());
    assert_eq!(kept.map(|task| task.node == Some(first)).collect::<Vec<_>>(), [false]);
}

#[test]
fn logs_name_a_stream_per_task() {
    let mut world = World::new(10);
    let node = world.join_node().to_string();
    world.create("web", 3);
    world.until("it runs", |world| settled(world, 3));
    let Response::LogPlan(plan) =
        world.admin(Request::Logs { of: "web".into(), options: Default::default() })
    else {
        panic!("a plan")
    };
    assert_eq!(plan.len(), 3);
    assert!(plan.iter().all(|source| source.stream.is_some() && source.label.starts_with("web.")));

    world.admin(Request::RemoveNode { node: node.clone(), force: true });
    let of = plan[0].task.to_string();
    let logs = Request::Logs { of: of.clone(), options: LogOptions::default() };
    let Response::LogPlan(plan) = world.admin(logs) else { panic!("a plan") };
    assert_eq!((&plan[0].node, plan[0].missing.as_deref()), (&node, Some("its node was removed")));
    let stats = world.admin(Request::Stats { of: Some(of), follow: false });
    assert!(matches!(stats, Response::LogPlan(plan) if plan.is_empty()));
}

#[test]
fn a_node_whose_clock_is_wrong_is_named_until_it_is_right() {
    let mut world = World::new(22);
    let node = world.join_node();
    let mut told = |off_s: i64| {
        let clock = Some(WallTime(world.now.wall.0.saturating_add_signed(off_s * 1_000_000)));
        world.say(node, AgentMessage::Heartbeat { number: 900, engine_age_ms: Some(1), clock });
        let Response::Status(status) = world.admin(Request::GetStatus) else { panic!("a status") };
        let why = status.waiting.into_iter().map(|waiting| waiting.why);
        why.filter_map(|why| Some(why.as_str().strip_prefix("its clock is ")?[..13].to_owned()))
            .collect::<String>()
    };
    assert_eq!([told(5), told(3_601), told(-90), told(0)], ["", "3601 s ahead ", "90 s behind t", ""]);
}

#[test]
fn among_many_agents_a_workstation_beats_rarely_until_it_becomes_a_server() {
    let mut world = World::new(22);
    let node = world.join_node();
    let become_one = |world: &mut World, class| {
        let change = NodeChange { class: Some(class), ..NodeChange::default() };
        world.admin(Request::UpdateNode { node: node.to_string(), change });
    };
    become_one(&mut world, NodeClass::Workstation);
    world.run_for(Duration::from_secs(1));
    world.away.insert(node);
    world.hang_up(node);
    for connection in 10_000..15_000 {
        world.feed(ONE, Event::AgentOpened { connection, identity: Identity::Node(node) });
    }
    let greet = |world: &mut World, connection| {
        world.feed(ONE, Event::AgentMessage { connection, message: world.agents[&node].hello() });
        world.run_for(Duration::from_millis(100));
        world.strays.iter().find_map(|(to, message)| match message {
            ManagerMessage::Welcome { heartbeat, .. } if *to == connection => Some(*heartbeat),
            _ => None,
        })
    };
    assert_eq!(greet(&mut world, 10_000), Some(Duration::from_secs(3)));

    become_one(&mut world, NodeClass::Server);
    let sessions = world.manager(ONE).status().agents;
    let message = AgentMessage::Heartbeat { number: 1, engine_age_ms: None, clock: None };
    world.feed(ONE, Event::AgentMessage { connection: 10_000, message });
    assert_eq!(world.manager(ONE).status().agents, sessions - 1, "it has to come anew");
    world.run_for(Duration::from_secs(3));
    assert_eq!(world.store(ONE).node(node).map(|node| node.state), Some(NodeState::Ready));
    assert_eq!(greet(&mut world, 10_001), Some(Duration::from_millis(200)));
}

#[test]
fn with_the_least_patience_an_agent_is_made_to_beat_five_times_within_it() {
    let mut world = World::new(22);
    let node = world.join_node();
    let patience = Patience { server: Duration::from_millis(500), ..Patience::default() };
    world.admin(Request::SetSettings(ClusterSettings { patience, ..ClusterSettings::default() }));
    world.away.insert(node);
    world.hang_up(node);
    let connection = 10_000;
    world.feed(ONE, Event::AgentOpened { connection, identity: Identity::Node(node) });
    world.feed(ONE, Event::AgentMessage { connection, message: world.agents[&node].hello() });
    world.run_for(Duration::from_millis(100));
    let heartbeat = world.strays.iter().find_map(|(_, message)| match message {
        ManagerMessage::Welcome { heartbeat, .. } => Some(*heartbeat),
        _ => None,
    });
    assert_eq!(heartbeat, Some(Duration::from_millis(100)));
}

#[test]
fn questions_to_several_nodes_wait_a_moment_for_the_last_one_after_an_election() {
    let mut world = World::new(77);
    let [_, late] = [world.join_node(), world.join_node()];
    world.create("web", 2);
    world.until("each runs one", |world| world.agents.values().all(|agent| agent.running() == 1));
    world.away.insert(late);
    world.crash(ONE);
    world.restart(ONE);
    world.until("it leads", |world| world.leader().is_some());
    let search = LogOptions { search: Some(Default::default()), ..LogOptions::default() };
    let logs = |options| Request::Logs { of: "web".into(), options };
    let requests = [logs(LogOptions::default()), logs(search), Request::Stats { of: None, follow: false }];
    for (pause, is_answered) in [(1, false), (3, true)] {
        world.run_for(Duration::from_secs(pause));
        for request in &requests {
            let handle = world.ask(ONE, admin(), None, request.clone());
            world.until("an answer", |world| world.answer(handle).is_some());
            let answer = world.answer(handle).expect("an answer");
            assert_eq!(answer.is_ok(), is_answered, "{request:?}: {answer:?}");
        }
    }
}

#[test]
fn a_node_takes_no_other_nodes_name_and_fills_no_entry() {
    let mut world = World::new(23);
    let node = world.join_node();
    world.create("web", 1);
    world.until("it runs", |world| world.agents[&node].running() == 1);
    let other = world.join_node();
    let facts = |world: &World, node| world.store(ONE).node(node).expect("joined").facts.clone();
    let (own, taken) = (facts(&world, node), facts(&world, other).hostname);
    world.say(node, AgentMessage::Facts(Facts { hostname: taken, ..own.clone() }));
    world.until("it is told", |world| {
        facts(world, node).problems.iter().any(|problem| problem.is(ReasonCode::HostnameTaken))
    });
    assert_eq!(facts(&world, node).hostname, own.hostname);

    let long = "a".repeat(2 << 20);
    let task = world.store(ONE).tasks().next().expect("a task").clone();
    let observed = Observed { message: message!(LoggedError { detail: long }), attempt: 2, ..task.observed };
    world.say(node, AgentMessage::Report(vec![TaskReport { task: task.id, observed }]));
    world.say(node, AgentMessage::Facts(Facts { volumes: [long].into(), ..own }));
    world.run_for(Duration::from_secs(1));
    let log = world.hosts[&ONE].disk.recovered().entries;
    assert!(log.iter().all(|entry| entry.payload.len() < 1 << 20));
}
