//! Requests of services over time: from nodes to whoever asks, and what a change of leaders leaves of them.

use std::time::Duration;

use model::{
    id::{NodeId, TaskId},
    node::{
        NodeState,
        session::{AgentMessage, Seen},
    },
    request::{Request, Response},
    service::{ServiceSpec, UpdateOrder},
    traffic::{Counts, ServiceCounts, Span, Traffic, route::IngressPort},
};

use crate::world::{ONE, World, spec};

fn traffic(world: &mut World, of: Option<&str>) -> Traffic {
    let asked = Request::GetTraffic { of: of.map(str::to_owned), span: Span::Hour };
    let Response::Traffic(traffic) = world.admin(asked) else { panic!("traffic") };
    *traffic
}

#[test]
fn what_nodes_counted_is_added_up_and_the_next_leader_begins_anew() {
    let mut world = World::of_three(4);
    let (one, other) = (world.join_node(), world.join_node());
    let web = world.create("web", 2);
    let counts = Counts { refused: 30, errors: 3, ..Counts::default() };
    for node in [one, other] {
        let services = vec![ServiceCounts { service: web, counts: counts.clone() }];
        world.say(node, AgentMessage::Counted { span: Duration::from_secs(10), services });
    }
    world.run_for(Duration::from_secs(30));
    let seen = traffic(&mut world, Some("web"));
    let sum = |numbers: &[u32]| numbers.iter().sum::<u32>();
    assert_eq!((seen.step_seconds, seen.services[0].requests.len()), (10, 360));
    assert_eq!((sum(&seen.services[0].requests), sum(&seen.services[0].errors)), (60, 6));
    assert_eq!(traffic(&mut world, None).services[0].requests.len(), 60);

    let leader = world.leader().expect("a leader");
    world.crash(leader);
    world.until("another one leads", |world| world.leader().is_some());
    let after = traffic(&mut world, None);
    assert!(after.services.is_empty() && after.since > seen.since, "{after:?}");
}

/// The first replica of a service's second release, which is watched for five minutes.
fn watched_successor(world: &mut World, mut web: ServiceSpec) -> TaskId {
    web.update.monitor = Duration::from_secs(300);
    world.admin(Request::CreateService(web.clone().into()));
    world.run_for(Duration::from_secs(5));
    next_release(world, web)
}

/// Declares this as a new release; its first replica.
fn next_release(world: &mut World, mut web: ServiceSpec) -> TaskId {
    let service = world.store(ONE).resolve_service("web").expect("there");
    let (expected, number) = (service.generation, service.template.0 + 1);
    web.template.force = service.spec.template.force + 1;
    world.admin(Request::UpdateService {
        service: "web".into(),
        expected,
        spec: web.into(),
        keeps_image: false,
    });
    let first = |world: &World| world.store(ONE).tasks().find(|it| it.template.0 == number).map(|it| it.id);
    world.until("it has a replica", |world| first(world).is_some());
    world.run_for(Duration::from_secs(5));
    first(world).expect("a successor")
}

fn is_faulted_by(world: &mut World, node: NodeId, task: TaskId, failures: u64) -> bool {
    world.say(node, AgentMessage::Seen(vec![Seen { task, requests: failures, failures, late: 0 }]));
    world.run_for(Duration::from_secs(10));
    world.store(ONE).task(task).is_none_or(|task| task.faulted.is_some())
}

#[test]
fn failures_that_a_node_saw_while_it_was_cut_off_fail_no_release() {
    let mut world = World::new(5);
    let (home, client) = (world.join_node(), world.join_node());
    let mut web = spec("web", 1);
    web.template.placement.constraints = vec![format!("node.id=={home}").parse().expect("a constraint")];
    let task = watched_successor(&mut world, web);
    let is = |state| move |world: &World| world.store(ONE).node(client).is_some_and(|it| it.state == state);
    world.away.insert(client);
    world.hang_up(client);
    world.until("it is down", is(NodeState::Down));
    world.away.remove(&client);
    world.until("it is back", is(NodeState::Ready));
    assert_eq!([30, 60].map(|failures| is_faulted_by(&mut world, client, task, failures)), [false, true]);
}

#[test]
fn an_outage_that_the_old_replica_shares_fails_no_release() {
    // A node tells of an old replica that has failed before all along, of another from then on.
    for has_failed_before in [true, false] {
        let mut world = World::new(8);
        let node = world.join_node();
        let mut web = spec("web", 1);
        web.update.order = UpdateOrder::StartFirst;
        let new = watched_successor(&mut world, web);
        let old = world.store(ONE).tasks().find(|task| task.template.0 == 1).expect("the old one").id;
        let mut is_faulted_after = |counts: &[(TaskId, u64, u64)]| {
            let seen =
                counts.iter().map(|&(task, requests, failures)| Seen { task, requests, failures, late: 0 });
            world.say(node, AgentMessage::Seen(seen.collect()));
            world.run_for(Duration::from_secs(10));
            world.store(ONE).task(new).is_none_or(|task| task.faulted.is_some())
        };
        if has_failed_before {
            assert!(!is_faulted_after(&[(old, 1_000, 1)]));
            assert!(!is_faulted_after(&[(old, 7_000, 1)]));
        }
        assert!(!is_faulted_after(&[(new, 10, 0)]));
        assert!(!is_faulted_after(&[(old, 7_020, 21), (new, 30, 20)]), "both fail");
        // The old one goes on well, or gets no more requests.
        let of_old = if has_failed_before { 7_220 } else { 7_020 };
        assert!(is_faulted_after(&[(old, of_old, 21), (new, 230, 220)]), "the new one fails alone");
    }
}

#[test]
fn one_old_replica_that_fails_among_good_ones_excuses_no_release() {
    let mut world = World::new(8);
    let node = world.join_node();
    let mut web = spec("web", 4);
    web.update.order = UpdateOrder::StartFirst;
    let new = watched_successor(&mut world, web);
    let old: Vec<TaskId> = world.store(ONE).tasks().filter(|it| it.template.0 == 1).map(|it| it.id).collect();
    let of = |task, requests, failures| Seen { task, requests, failures, late: 0 };
    let mut is_faulted_after = |seen: Vec<Seen>| {
        world.say(node, AgentMessage::Seen(seen));
        world.run_for(Duration::from_secs(10));
        world.store(ONE).task(new).is_none_or(|task| task.faulted.is_some())
    };
    assert!(!is_faulted_after(vec![of(old[0], 7_000, 500), of(new, 0, 0)]));
    // Half of the requests fail at the new one and at one old one.
    let all = |requests| {
        let good = old[1..].iter().map(|task| of(*task, 7_000 + requests, 0));
        let bad = [of(old[0], 7_000 + requests, 500 + requests / 2), of(new, requests, requests / 2)];
        good.chain(bad).collect()
    };
    assert_eq!([20, 200].map(|requests| is_faulted_after(all(requests))), [false, true]);
}

#[test]
fn a_replica_that_has_failed_its_release_excuses_no_successor() {
    let mut world = World::new(8);
    let node = world.join_node();
    let mut web = spec("web", 1);
    web.update.order = UpdateOrder::StopFirst;
    let bad = watched_successor(&mut world, web.clone());
    assert!(is_faulted_by(&mut world, node, bad, 30));
    (web.update.order, web.update.monitor) = (UpdateOrder::StartFirst, Duration::from_secs(300));
    let new = next_release(&mut world, web);
    assert!(!is_faulted_by(&mut world, node, new, 1));
    let seen = [bad, new].map(|task| Seen { task, requests: 200, failures: 200, late: 0 });
    world.say(node, AgentMessage::Seen(seen.to_vec()));
    world.run_for(Duration::from_secs(10));
    assert!(world.store(ONE).task(new).is_none_or(|task| task.faulted.is_some()));
}

#[test]
fn failures_that_a_removed_node_saw_fail_no_release() {
    let mut world = World::new(8);
    let (home, client) = (world.join_node(), world.join_node());
    let mut web = spec("web", 1);
    web.template.placement.constraints = vec![format!("node.id=={home}").parse().expect("a constraint")];
    let task = watched_successor(&mut world, web);
    assert!(!is_faulted_by(&mut world, client, task, 9));
    world.away.insert(client);
    world.admin(Request::RemoveNode { node: client.to_string(), force: true });
    assert_eq!([9, 10].map(|failures| is_faulted_by(&mut world, home, task, failures)), [false, true]);
}

#[test]
fn a_new_leader_counts_failures_of_a_release_from_its_own_beginning() {
    let mut world = World::new(7);
    let node = world.join_node();
    let task = watched_successor(&mut world, spec("web", 1));
    world.crash(ONE);
    world.restart(ONE);
    world.run_for(Duration::from_secs(10));
    assert_eq!([30, 60].map(|failures| is_faulted_by(&mut world, node, task, failures)), [false, true]);
}

#[test]
fn requests_that_all_failed_are_told_only_while_they_are_recent() {
    let mut world = World::new(6);
    let node = world.join_node();
    let mut web = spec("web", 1);
    web.ports = vec![IngressPort {
        published: 80,
        target: 81,
        http: None,
        proxy_protocol: false,
        ..IngressPort::default()
    }];
    world.admin(Request::CreateService(web.into()));
    world.run_for(Duration::from_secs(10));
    let task = world.store(ONE).tasks().next().expect("a replica").id;
    let mut is_told_after = |failures, seconds| {
        world.say(node, AgentMessage::Seen(vec![Seen { task, requests: failures, failures, late: 0 }]));
        world.run_for(Duration::from_secs(seconds));
        format!("{:?}", world.admin(Request::Explain("web".into()))).contains("NoRequestAnswered")
    };
    assert_eq!([is_told_after(12, 100), is_told_after(12, 100), is_told_after(13, 1)], [true, false, true]);
}

#[test]
fn a_service_most_of_whose_requests_fail_is_reported_until_they_succeed() {
    let mut world = World::new(5);
    let node = world.join_node();
    let web = world.create("web", 1);
    let mut is_reported_after = |refused, errors| {
        for _ in 0..4 {
            let services =
                vec![ServiceCounts { service: web, counts: Counts { refused, errors, ..Counts::default() } }];
            world.say(node, AgentMessage::Counted { span: Duration::from_secs(10), services });
            world.run_for(Duration::from_secs(10));
        }
        let Response::Status(status) = world.admin(Request::GetStatus) else { panic!("a status") };
        status.waiting.iter().any(|waiting| waiting.why.is(model::status::ReasonCode::MostRequestsFail))
    };
    assert!(!is_reported_after(1, 1), "too few to judge by");
    assert!(is_reported_after(100, 99));
    assert!(!is_reported_after(100, 5));
}

#[test]
fn the_log_names_a_node_that_is_down_and_the_replica_that_is_replaced() {
    let mut world = World::new(6);
    let lost = world.join_node();
    world.create("web", 1);
    world.run_for(Duration::from_secs(10));
    world.join_node();
    world.away.insert(lost);
    world.hang_up(lost);
    world.run_for(Duration::from_secs(40));
    for line in [" is down: ", "replica web.1 "] {
        assert!(world.notices.iter().any(|notice| notice.contains(line)), "{:?}", world.notices);
    }
}
