//! Changes and reads of clients.

use std::{collections::BTreeSet, net::Ipv4Addr, sync::Arc, time::Duration};

use manager_core::{Event, Knobs, SpaceState};
use model::{
    access::identity::{Identity, JoinRole, Role},
    cluster::{ClusterSettings, Object, ObjectKind},
    command::Answer,
    node::Availability,
    request::{Consistency, ErrorCode, NodeChange, Request, Response},
    service::{
        CanaryPolicy, Promotion, ReleaseNote, RestartCondition, RolloutStep, ServiceSpec,
        container::{Mount, MountSource},
        cron::CronSpec,
        job::JobPolicy,
    },
    status::ReasonCode,
    traffic::network::{AddressPool, NetworkSpec},
};

use crate::world::{CSR, ONE, World, admin, spec, told};

fn code(world: &World, handle: u64) -> Option<ErrorCode> {
    world.answer(handle).and_then(|answer| answer.as_ref().err()).map(|error| error.code)
}

#[test]
fn a_cluster_of_one_acknowledges_what_it_keeps_over_a_crash() {
    let mut world = World::new(1);
    let id = world.create("web", 3);
    world.crash(ONE);
    world.restart(ONE);
    world.until("it leads again", |world| world.leader() == Some(ONE));
    assert_eq!(world.store(ONE).service(id).map(|service| service.spec.name.as_str()), Some("web"));
}

#[test]
fn a_retry_with_the_same_request_id_is_applied_once_and_answered_the_same() {
    let mut world = World::new(2);
    let create = Request::CreateService(spec("web", 1).into());
    let first = world.insist_as(admin(), 42, create.clone()).expect("accepted");
    let second = world.insist_as(admin(), 42, create.clone()).expect("accepted");
    let answer = |response| match response {
        Response::Changed { answer, .. } => answer,
        other => panic!("{other:?}"),
    };
    assert_eq!(answer(first), answer(second));
    let other = world.insist_as(admin(), 43, create).expect_err("the name is taken");
    assert_eq!(other.code, ErrorCode::AlreadyExists);
}

#[test]
fn a_retry_is_not_refused_for_what_its_first_attempt_has_done() {
    let mut world = World::new(2);
    world.join_node();
    let mut db = spec("db", 1);
    let (source, target) = (MountSource::Volume("data".into()), "/data".into());
    db.template.container.mounts = vec![Mount {
        source,
        target,
        read_only: false,
        cache: false,
        shared: false,
        subpath: String::new(),
        propagation: Default::default(),
    }];
    for _ in 0..2 {
        world.insist_as(admin(), 42, Request::CreateService(db.clone().into())).expect("accepted");
    }
}

#[test]
fn the_id_of_another_request_gets_nobody_a_certificate_of_a_node() {
    let mut world = World::new(9);
    let node = world.join_node();
    let touch = Request::UpdateNode { node: node.to_string(), change: NodeChange::default() };
    world.insist_as(admin(), 42, touch).expect("accepted");
    let renewed = world.insist_as(admin(), 42, Request::RenewCertificate { csr: CSR.into(), key: None });
    assert!(matches!(renewed, Ok(Response::Joined { node: None, member: None, .. })), "{renewed:?}");
    let (joiner, mut request) = world.join_request(JoinRole::Agent, "other", "");
    let Request::Join(join) = &mut request else { panic!("{request:?}") };
    join.key = Some("another print".into());
    assert_eq!(
        world.insist_as(joiner, 42, request).expect_err("it is not that node").code,
        ErrorCode::Conflict
    );
}

#[test]
fn a_retried_removal_is_acknowledged_although_there_is_nothing_left() {
    let mut world = World::new(3);
    world.create("web", 0);
    let remove = Request::RemoveService("web".into());
    world.insist_as(admin(), 7, remove.clone()).expect("removed");
    world.until("it is gone", |world| world.store(ONE).service_by_name("web").is_none());
    world.insist_as(admin(), 7, remove.clone()).expect("the same answer");
    let other = world.insist_as(admin(), 8, remove).expect_err("there is none");
    assert_eq!(other.code, ErrorCode::NotFound);
}

#[test]
fn a_reader_on_a_follower_is_referred_and_a_stale_reader_is_served() {
    let mut world = World::of_three(4);
    let leader = world.leader().expect("a leader");
    let follower = *world.hosts.keys().find(|id| **id != leader).expect("a follower");
    let handle = world.ask(follower, admin(), None, Request::ListServices);
    assert_eq!(code(&world, handle), Some(ErrorCode::NotLeader));
    let error = world.answer(handle).expect("answered").as_ref().expect_err("refused");
    assert_eq!(error.leader, Some(leader));
    let handle = world.ask_with(follower, admin(), None, Consistency::Stale, Request::ListServices);
    assert!(world.answer(handle).expect("answered").as_ref().expect("served").stale);
}

#[test]
fn a_leader_that_is_cut_off_answers_no_read_and_acknowledges_no_change() {
    let mut world = World::of_three(5);
    let old = world.leader().expect("a leader");
    world.cut.insert(old);
    let read = world.ask(old, admin(), None, Request::ListServices);
    let change = world.ask(old, admin(), Some(1), Request::CreateService(spec("lost", 1).into()));
    world.until("another leads", |world| world.leader().is_some_and(|id| id != old));
    world.create("web", 1);
    world.until("both are answered", |world| world.answer(read).is_some() && world.answer(change).is_some());
    assert!(world.answer(read).expect("answered").is_err());
    assert!(world.answer(change).expect("answered").is_err());
    world.cut.clear();
    world.until("it follows", |world| world.store(old).service_by_name("web").is_some());
    assert!(world.store(old).service_by_name("lost").is_none());
}

#[test]
fn a_request_that_is_not_decided_in_time_is_answered_with_the_deadline() {
    let mut world = World::of_three(6);
    let leader = world.leader().expect("a leader");
    let others: Vec<_> = world.hosts.keys().copied().filter(|id| *id != leader).collect();
    for other in &others {
        world.crash(*other);
    }
    let handle = world.ask(leader, admin(), Some(1), Request::CreateService(spec("web", 1).into()));
    world.until("it is answered", |world| world.answer(handle).is_some());
    let code = code(&world, handle).expect("refused");
    assert!(matches!(code, ErrorCode::Deadline | ErrorCode::Unavailable), "{code:?}");
}

#[test]
fn every_identity_may_do_only_its_own() {
    let mut world = World::new(7);
    let viewer = Identity::Operator { name: "vic".into(), role: Role::Viewer };
    let node = world.join_node();
    let create = || Request::CreateService(spec("web", 1).into());
    let refused = [
        (viewer.clone(), create(), ErrorCode::Denied),
        (Identity::Node(node), Request::ListServices, ErrorCode::Denied),
        (Identity::Manager(ONE), create(), ErrorCode::Denied),
        (Identity::Anonymous, Request::ListServices, ErrorCode::Unauthenticated),
        (Identity::Joiner(model::id::TokenId(1)), Request::ListNodes, ErrorCode::Denied),
        (
            Identity::Node(model::id::NodeId(9)),
            Request::RenewCertificate { csr: CSR.into(), key: None },
            ErrorCode::Unauthenticated,
        ),
    ];
    for (identity, request, expected) in refused {
        let handle = world.ask(ONE, identity, Some(1), request);
        world.until("it is answered", |world| world.answer(handle).is_some());
        assert_eq!(code(&world, handle), Some(expected));
    }
    assert!(world.insist(viewer, Request::ListServices).is_ok());
    let renewed =
        world.insist(Identity::Node(node), Request::RenewCertificate { csr: CSR.into(), key: None });
    assert!(matches!(renewed, Ok(Response::Joined { node: Some(id), .. }) if id == node));
}

#[test]
fn a_join_that_is_repeated_gives_the_same_node_another_certificate() {
    let mut world = World::new(11);
    let (identity, request) = world.join_request(JoinRole::Agent, "n", "");
    let mut joined = || match world.insist_as(identity.clone(), 5, request.clone()).expect("admitted") {
        Response::Joined { node: Some(node), certificate, .. } => (node, certificate),
        other => panic!("{other:?}"),
    };
    let (first, second) = (joined(), joined());
    assert_eq!(first.0, second.0);
    assert_ne!(first.1, second.1);
    assert_eq!(world.store(ONE).node_count(), 1);
    assert_eq!(world.store(ONE).tokens().next().map(|token| token.uses_left), Some(9));
}

#[test]
fn joins_that_come_together_all_get_certificates_of_their_own() {
    let mut world = World::new(12);
    let (identity, request) = world.join_request(JoinRole::Agent, "n", "");
    let handles: Vec<u64> =
        (1..=10).map(|id| world.ask(ONE, identity.clone(), Some(id), request.clone())).collect();
    let late = world.ask(ONE, identity, Some(99), request);
    world.until("all are answered", |world| world.answer(late).is_some());
    let certificates: BTreeSet<String> = handles
        .iter()
        .map(|handle| match &world.answer(*handle).expect("answered").as_ref().expect("admitted").response {
            Response::Joined { certificate, .. } => certificate.clone(),
            other => panic!("{other:?}"),
        })
        .collect();
    assert_eq!(certificates.len(), 10);
    assert_eq!(code(&world, late), Some(ErrorCode::Denied), "the token had ten uses");
}

#[test]
fn an_invalid_declaration_is_refused_with_every_problem() {
    let mut world = World::new(13);
    let mut wrong = spec("Not A Name", 1);
    wrong.template.container.image = String::new();
    let error = world.insist(admin(), Request::CreateService(wrong.into())).expect_err("refused");
    assert_eq!(error.code, ErrorCode::Invalid);
    assert!(error.problems.len() >= 2, "{error:?}");
}

#[test]
fn a_watch_sees_every_event_once_and_in_order() {
    let mut world = World::new(8);
    let watch = world.ask(ONE, admin(), None, Request::Watch { after: None, until: None, stack: None });
    world.until("it began", |world| world.answer(watch).is_some());
    let before = world.store(ONE).revision();
    for name in ["a", "b", "c"] {
        world.create(name, 1);
    }
    world.run_for(Duration::from_millis(100));
    let seen: Vec<_> = world.replies[&watch]
        .iter()
        .flat_map(|reply| match &reply.as_ref().expect("goes on").response {
            Response::Events(events) => events.clone(),
            other => panic!("{other:?}"),
        })
        .collect();
    let all: Vec<_> = world.store(ONE).events_after(Some(before)).expect("kept").cloned().collect();
    assert_eq!(seen, all);
    assert!(seen.len() >= 3);
}

#[test]
fn a_watch_with_an_end_tells_exactly_what_happened_up_to_it() {
    let mut world = World::new(8);
    world.create("a", 1);
    world.until("nothing is left to be sealed", |world| !world.store(ONE).is_in_clear());
    let until = world.store(ONE).applied();
    let upto: Vec<_> = world.store(ONE).events_after(None).expect("kept").cloned().collect();
    world.create("b", 1);
    let told = |world: &mut World, until| {
        let after = Some(model::event::Revision::default());
        let watch = world.ask(ONE, admin(), None, Request::Watch { after, until: Some(until), stack: None });
        world.until("it ends", |world| {
            let end = |reply: &Result<model::request::Reply, _>| {
                matches!(reply.as_ref().map(|reply| &reply.response), Ok(Response::EventsEnd))
            };
            world.replies.get(&watch).is_some_and(|replies| replies.last().is_some_and(end))
        });
        let replies = world.replies[&watch].iter().map(|reply| &reply.as_ref().expect("no refusal").response);
        let events = replies.filter_map(|response| match response {
            Response::Events(events) => Some(events.clone()),
            _ => None,
        });
        events.flatten().collect::<Vec<_>>()
    };
    assert_eq!(told(&mut world, until), upto);
    // One that ends in the future waits for it.
    world.run_for(Duration::from_secs(1));
    let next = world.store(ONE).applied() + 1;
    let watch = world.ask(ONE, admin(), None, Request::Watch { after: None, until: Some(next), stack: None });
    world.run_for(Duration::from_millis(50));
    assert_eq!(world.replies[&watch].len(), 1, "the beginning, and no end");
    world.create("c", 1);
    world.until("it ends", |world| world.replies[&watch].len() > 2);
}

#[test]
fn many_watches_hear_of_a_change_after_its_client_and_of_several_at_once() {
    let mut world = World::new(8);
    let watch = |_| world.ask(ONE, admin(), None, Request::Watch { after: None, until: None, stack: None });
    let watches: Vec<u64> = (0..1_000).map(watch).collect();
    world.run_for(Duration::from_secs(1));
    let before = world.store(ONE).revision();
    let heard = world.replies[&watches[0]].len();
    world.create("a", 0);
    world.create("b", 0);
    assert_eq!(world.replies[&watches[0]].len(), heard, "both clients were answered first");
    world.run_for(Duration::from_millis(21));
    let all: Vec<_> = world.store(ONE).events_after(Some(before)).expect("kept").cloned().collect();
    for watch in watches {
        let [Ok(reply)] = &world.replies[&watch][heard..] else { panic!("one message") };
        assert_eq!(reply.response, Response::Events(all.clone()));
    }
}

#[test]
fn what_reads_many_tasks_is_answered_outside_the_loop() {
    let mut world = World::new(8);
    world.create("few", 3);
    world.admin(Request::ListServices);
    assert_eq!(world.listed, 0);
    world.create("many", 1_000);
    world.until("its tasks are there", |world| world.store(ONE).task_count() == 1_003);
    let Response::Status(status) = world.admin(Request::GetStatus) else { panic!("a status") };
    assert_eq!(status.tasks_running, (0, 1_003));
    assert!(status.waiting.iter().any(|waiting| waiting.what.contains("many")), "{:?}", status.waiting);
    let missing = world.insist(admin(), Request::GetService("other".into())).expect_err("there is none");
    assert_eq!(missing.code, ErrorCode::NotFound);
    assert_eq!(world.listed, 2);
    world.admin(Request::List(ObjectKind::Network));
    world.admin(Request::CheckPolicies { with: None, ownership: true });
    assert_eq!(world.listed, 4);
}

#[test]
fn requests_of_one_turn_go_into_one_write() {
    let mut world = World::new(10);
    world.run_for(Duration::from_secs(1));
    let manager = world.hosts.get_mut(&ONE).and_then(|host| host.manager.as_mut()).expect("runs");
    for handle in 1_000..1_003 {
        let event = Event::Request {
            handle,
            identity: admin(),
            request_id: None,
            consistency: Consistency::Linearizable,
            deadline: None,
            request: Request::CreateService(spec(&format!("s{handle}"), 0).into()),
            origin: Default::default(),
        };
        manager.handle_event(event, world.now);
    }
    assert_eq!(manager.poll_timeout(), Some(world.now.mono), "a shell that asks for no action is woken");
    let Some(manager_core::Action::Persist(write)) = manager.poll_action() else { panic!("a write") };
    assert_eq!(write.entries.len(), 3);
}

#[test]
fn a_large_state_is_not_written_again_for_a_few_small_changes() {
    let mut world = World::with_knobs(10, Knobs { snapshot_entries: 5, ..Knobs::default() });
    let snapshots = |world: &mut World, names: std::ops::Range<u32>| {
        let before = world.snapshots;
        names.for_each(|number| _ = world.create(&format!("s{number}"), 0));
        world.run_for(Duration::from_secs(1));
        world.snapshots - before
    };
    assert!(snapshots(&mut world, 0..20) >= 3);
    world.create("large", 5_000);
    snapshots(&mut world, 20..40);
    assert_eq!(snapshots(&mut world, 40..60), 0);
}

#[test]
fn changes_are_refused_while_the_disk_is_nearly_full() {
    let mut world = World::new(9);
    let manager = world.hosts.get_mut(&ONE).and_then(|host| host.manager.as_mut()).expect("runs");
    manager.handle_event(Event::Space(SpaceState::Low), world.now);
    let handle = world.ask(ONE, admin(), Some(1), Request::CreateService(spec("web", 1).into()));
    assert_eq!(code(&world, handle), Some(ErrorCode::Exhausted));
    let manager = world.hosts.get_mut(&ONE).and_then(|host| host.manager.as_mut()).expect("runs");
    manager.handle_event(Event::Space(SpaceState::Enough), world.now);
    world.create("web", 1);
}

#[test]
fn many_changes_share_one_write() {
    let mut world = World::new(10);
    let handles: Vec<u64> = (0..200)
        .map(|i| {
            world.ask(ONE, admin(), Some(i + 1), Request::CreateService(spec(&format!("s{i}"), 0).into()))
        })
        .collect();
    let began = world.now.mono;
    world.until("all are answered", |world| handles.iter().all(|handle| world.answer(*handle).is_some()));
    for handle in &handles {
        let reply = world.answer(*handle).expect("answered").as_ref().expect("accepted");
        assert!(matches!(&reply.response, Response::Changed { answer: Answer::Service { .. }, .. }));
    }
    let took = world.now.mono.since(began);
    assert!(took < Duration::from_millis(20), "200 changes took {took:?} with writes of 0.5 to 3.5 ms");
}

#[test]
fn network_of_a_cron_is_not_removed() {
    let mut world = World::new(8);
    world.admin(Request::put(Object::Network(NetworkSpec { name: "shop".into(), ..NetworkSpec::default() })));
    let mut job = ServiceSpec { job: Some(JobPolicy::default()), ..ServiceSpec::default() };
    job.template.restart.condition = RestartCondition::None;
    job.template.container.image = "job:1".into();
    job.template.container.networks = vec!["shop".into()];
    let cron = CronSpec {
        name: "sync".into(),
        schedule: "12 4 * * *".into(),
        job: job.into(),
        ..CronSpec::default()
    };
    world.admin(Request::put(Object::Cron(cron.into())));
    let refusal =
        world.insist(admin(), Request::delete(ObjectKind::Network, "shop")).expect_err("it is used");
    assert!(refusal.message.as_str().contains("cron \"sync\""), "{refusal}");
}

#[test]
fn new_networks_come_out_of_the_pool_and_the_others_keep_their_addresses() {
    let mut world = World::new(8);
    let network = |name: &str| {
        Request::put(Object::Network(NetworkSpec { name: name.into(), ..NetworkSpec::default() }))
    };
    let pool = |second: u8, networks: u16| {
        let pool = AddressPool { base: Ipv4Addr::new(10, second, 0, 0), networks };
        Request::SetSettings(ClusterSettings { pool, ..ClusterSettings::default() })
    };
    world.admin(network("shop"));
    let leader = world.leader().expect("a leader");
    world.admin(pool(127, 1));
    world.admin(network("lab"));
    let base = |name: &str| world.store(leader).network_by_name(name).map(|network| network.base);
    assert_eq!((base("shop"), base("lab")), (Some([10, 128, 0, 0].into()), Some([10, 127, 0, 0].into())));
    let again = world.insist(admin(), network("lab")).expect_err("refused");
    assert_eq!(again.code, ErrorCode::AlreadyExists, "it has the last addresses itself");
    // Whoever joins is told where addresses come from.
    let joined = world.join(JoinRole::Agent, "n", "");
    let told = match joined {
        Response::Joined { pool, .. } => pool,
        other => panic!("{other:?}"),
    };
    assert_eq!(told, Some(AddressPool { base: Ipv4Addr::new(10, 127, 0, 0), networks: 1 }));

    world.admin(pool(64, 2));
    world.join(JoinRole::Manager, "m4", "10.64.0.10:7420");
    world.admin(network("office"));
    let office = world.store(leader).network_by_name("office").expect("it is there");
    assert_eq!(office.base, Ipv4Addr::new(10, 65, 0, 0), "a manager is in the first one");
}

#[test]
fn new_services_that_name_no_network_are_in_their_teams() {
    let mut world = World::new(11);
    let of_mx = |name: &str| {
        let labels = [("app".to_owned(), "mx".to_owned())].into();
        ServiceSpec { labels, ..spec(name, 0) }
    };
    let network = |name: &str, labels: &[(&str, &str)], default: bool| {
        let labels = labels.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        Request::put(Object::Network(NetworkSpec { name: name.into(), labels, default, internal: false }))
    };
    world.admin(Request::CreateService(Arc::new(of_mx("before"))));
    world.admin(network("shop", &[("app", "mx")], false));
    world.admin(network("mx", &[("app", "mx")], true));
    world.admin(network("mx-lab", &[("app", "mx"), ("stage", "lab")], true));
    world.admin(network("other", &[("app", "other")], true));

    let mut named = of_mx("named");
    named.template.container.networks = vec!["shop".into()];
    let mut lab = of_mx("lab");
    lab.labels.insert("stage".into(), "lab".into());
    for new in [of_mx("web"), named, lab, spec("nobodys", 0)] {
        world.admin(Request::CreateService(Arc::new(new)));
    }
    let leader = world.leader().expect("a leader");
    // The same declaration again changes nothing, whatever there was when it came first.
    for name in ["web", "before"] {
        let store = world.store(leader);
        let expected = store.service_by_name(name).expect("declared").generation;
        let (service, spec) = (name.to_owned(), Arc::new(of_mx(name)));
        world.admin(Request::UpdateService { service, expected, spec, keeps_image: false });
    }
    let store = world.store(leader);
    let networks = |name: &str| {
        let service = store.service_by_name(name).expect("declared");
        assert_eq!(service.template.0, 1, "{name} has another template");
        service.spec.template.container.networks.join(" ")
    };
    let all = ["web", "lab", "named", "before", "nobodys"].map(networks);
    assert_eq!(all, ["mx", "mx-lab", "shop", "", ""]);
}

fn deploy(image: &str) -> Request {
    Request::Deploy { service: "web".into(), image: image.into(), note: Box::default() }
}

#[test]
fn a_deployment_changes_the_image_alone_and_a_second_one_is_told_who_is_in_the_way() {
    let mut world = World::new(1);
    let id = world.create("web", 0);
    let before = world.store(ONE).service(id).expect("created").spec.clone();
    // It waits for a promotion, so that a service without replicas is not done at once.
    let note = ReleaseNote {
        job: "https://ci.example/1".into(),
        canary: Some(CanaryPolicy { promotion: Promotion::Manual, ..CanaryPolicy::default() }),
        ..ReleaseNote::default()
    };
    world.admin(Request::Deploy { service: "web".into(), image: "web:2".into(), note: Box::new(note) });
    // The managers' own bookkeeping of it is over.
    world.run_for(Duration::from_secs(1));
    let service = world.store(ONE).service(id).expect("there").clone();
    let mut expected = (*before).clone();
    expected.template.container.image = "web:2".into();
    assert_eq!(*service.spec, expected);

    let refusal = world.insist(admin(), deploy("web:3")).expect_err("busy");
    assert_eq!(refusal.code, ErrorCode::Conflict);
    for word in ["web:2", "https://ci.example/1", "operator"] {
        assert!(refusal.message.as_str().contains(word), "{word}: {refusal}");
    }
    world.admin(deploy("web:2"));
    assert_eq!(
        world.store(ONE).service(id).expect("there").template,
        service.template,
        "the same again is none"
    );

    let steer = |step| Request::SteerRollout { service: "web".into(), release: None, step };
    world.admin(steer(RolloutStep::Abort));
    let spec = world.store(ONE).service(id).expect("there").spec.clone();
    assert_eq!(spec, before);
    let wrong = world.insist(admin(), deploy("no image")).expect_err("not an image");
    assert_eq!(wrong.code, ErrorCode::Invalid);
    let viewer = Identity::Operator { name: "eve".into(), role: Role::Viewer };
    for request in [deploy("web:4"), steer(RolloutStep::Pause)] {
        assert_eq!(world.insist(viewer.clone(), request).expect_err("may only read").code, ErrorCode::Denied);
    }
}

#[test]
fn a_retry_of_a_deployment_that_went_stale_is_told_so_and_not_that_the_service_is_busy() {
    let mut world = World::new(1);
    world.create("web", 0);
    world.run_for(Duration::from_secs(1));
    let is_stale = |world: &mut World, id| {
        let error = world.insist_as(admin(), id, deploy("web:2")).expect_err("not deployed");
        assert_eq!(error.code, ErrorCode::Conflict, "{error}");
        error.has(ReasonCode::GenerationChanged)
    };
    world.ask(ONE, admin(), Some(41), Request::ScaleServices(vec![("web".into(), 2)]));
    assert!(is_stale(&mut world, 42));
    world.run_for(Duration::from_secs(1));
    let canary = Some(CanaryPolicy { promotion: Promotion::Manual, ..CanaryPolicy::default() });
    let note = Box::new(ReleaseNote { canary, ..ReleaseNote::default() });
    world.admin(Request::Deploy { service: "web".into(), image: "web:3".into(), note });
    assert!(!is_stale(&mut world, 43), "a new request finds it busy");
    assert!(is_stale(&mut world, 42));
}

#[test]
fn of_two_drains_at_once_neither_counts_on_the_node_of_the_other() {
    let mut world = World::new(94);
    let nodes = [world.join_node(), world.join_node()];
    nodes.iter().for_each(|node| world.connect(*node, None));
    world.create("web", 2);
    let has_task = |world: &World, node| world.store(ONE).tasks_on_node(node).next().is_some();
    world.until("both have one", |world| nodes.iter().all(|node| has_task(world, *node)));
    let change =
        NodeChange { availability: Some(Availability::Drain), if_room: true, ..NodeChange::default() };
    let [first, second] =
        nodes.map(|node| Request::UpdateNode { node: node.to_string(), change: change.clone() });
    world.ask(ONE, admin(), Some(9_001), first);
    assert_eq!(world.insist(admin(), second).expect_err("no place is left").code, ErrorCode::Conflict);
}

#[test]
fn a_node_whose_replicas_have_no_other_place_is_drained_on_request_only() {
    let mut world = World::new(93);
    let node = world.join_node();
    world.connect(node, None);
    let service = world.create("web", 1);
    let is_there =
        |world: &World| world.store(ONE).tasks_of_service(service).any(|task| task.node == Some(node));
    world.until("it is placed", is_there);
    let drain = |if_room| {
        let availability = Some(Availability::Drain);
        let change = NodeChange { availability, if_room, ..NodeChange::default() };
        Request::UpdateNode { node: node.to_string(), change }
    };
    let refused = world.insist(admin(), drain(true)).expect_err("refused");
    assert_eq!(refused.code, ErrorCode::Conflict);
    assert!(refused.message.as_str().contains("1 replica has no other place"), "{refused}");
    assert_eq!(refused.problems[0].to_string(), "web.1: there is no other node");
    let availability = |world: &World| world.store(ONE).node(node).expect("there").spec.availability;
    assert_eq!(availability(&world), Availability::Active);
    // What clients of before ask for is done.
    world.insist(admin(), drain(false)).expect("drained");
    assert_eq!(availability(&world), Availability::Drain);

    // A drain stays one that waits for room until it is forced, and stays forced.
    let empty = world.join_node();
    world.connect(empty, None);
    world.until("it is ready", |world| {
        world.store(ONE).node(empty).is_some_and(|it| it.state == model::node::NodeState::Ready)
    });
    world.admin(Request::RemoveService("web".into()));
    let waits = [true, true, false, true].map(|if_room| {
        let change = NodeChange { availability: Some(Availability::Drain), if_room, ..NodeChange::default() };
        world.insist(admin(), Request::UpdateNode { node: empty.to_string(), change }).expect("drained");
        world.store(ONE).node(empty).expect("there").spec.drains_if_room
    });
    assert_eq!(waits, [true, true, false, false]);
}

#[test]
fn a_freeze_begins_and_ends_also_while_nothing_is_written() {
    use model::node::freeze::{FreezeSpec, FreezeView, Window};
    let mut world = World::new(48);
    let node = world.join_node();
    world.connect(node, None);
    world.run_for(Duration::from_secs(30));
    let after = |world: &World, seconds| world.store(ONE).time() + Duration::from_secs(seconds);
    let windows = vec![Window { from: after(&world, 60), until: after(&world, 120) }];
    let freeze = FreezeSpec { name: "beam".into(), windows, ..FreezeSpec::default() };
    world.admin(Request::put(model::cluster::Object::Freeze(freeze)));
    let is_open = |world: &mut World| {
        let listed = world.admin(Request::List(model::cluster::ObjectKind::Freeze));
        Vec::<FreezeView>::try_from(listed).expect("freezes")[0].open_until.is_some()
    };
    let written = world.store(ONE).applied();
    world.run_for(Duration::from_secs(65));
    assert_eq!(world.store(ONE).applied(), written);
    assert!(is_open(&mut world));
    let change = NodeChange { availability: Some(Availability::Drain), ..NodeChange::default() };
    let drain = Request::UpdateNode { node: node.to_string(), change };
    assert_eq!(world.insist(admin(), drain.clone()).expect_err("refused").code, ErrorCode::Frozen);
    world.run_for(Duration::from_secs(65));
    assert!(!is_open(&mut world));
    world.admin(drain);
}

#[test]
fn label_that_a_replica_needs_is_taken_on_request_only_unless_another_node_has_it() {
    let mut world = World::new(93);
    let nodes = [world.join_node(), world.join_node()];
    let label = |node: usize, zone: &str, if_room| {
        let set_labels = vec![("zone".to_owned(), zone.to_owned())];
        let change = NodeChange { set_labels, if_room, ..NodeChange::default() };
        Request::UpdateNode { node: nodes[node].to_string(), change }
    };
    for node in nodes {
        world.connect(node, None);
    }
    world.admin(label(0, "b", true));
    let mut web = spec("web", 1);
    web.template.placement.constraints.push("node.labels.zone==b".parse().expect("a constraint"));
    world.admin(Request::CreateService(web.into()));
    let is_on = |node: usize| {
        move |world: &World| world.store(ONE).tasks_on_node(nodes[node]).any(|task| task.is_active())
    };
    world.until("it is placed", is_on(0));
    let refused = world.insist(admin(), label(0, "B", true)).expect_err("refused");
    assert!(told(&refused).contains("keeps its labels") && told(&refused).contains("web.1"), "{refused}");
    world.admin(label(1, "b", true));
    world.admin(label(0, "B", true));
    world.until("it has moved", is_on(1));
    world.admin(label(1, "B", false));
}

#[test]
fn a_second_writer_of_a_volume_is_refused_unless_the_declaration_asks_for_it() {
    let mut world = World::new(94);
    world.join_node();
    let with = |name: &str, replicas, shared| {
        let source = MountSource::Volume("data".into());
        let mount = Mount {
            source,
            target: "/data".into(),
            read_only: false,
            cache: false,
            shared,
            subpath: String::new(),
            propagation: Default::default(),
        };
        let mut spec = spec(name, replicas);
        spec.template.container.mounts = vec![mount];
        Arc::new(spec)
    };
    let mut refused = |request: Request| {
        let error = world.insist(admin(), request).expect_err("refused");
        assert_eq!(error.code, ErrorCode::Invalid);
        told(&error)
    };
    let text = refused(Request::CreateService(with("db", 2, false)));
    assert!(text.contains("template.container.mounts[0].shared") && text.contains("\"shared\""), "{text}");
    world.admin(Request::CreateService(with("db", 1, false)));
    let mut refused = |request: Request| told(&world.insist(admin(), request).expect_err("refused"));
    assert!(refused(Request::CreateService(with("other", 1, false))).contains("service db writes"));
    assert!(refused(Request::ScaleServices(vec![("db".into(), 2)])).contains("two replicas on one node"));
    world.admin(Request::CreateService(with("other", 3, true)));

    // Neither is there yet when the other one is looked at.
    let with_new = |name: &str| {
        let mut spec = (*with(name, 1, false)).clone();
        spec.template.container.mounts[0].source = MountSource::Volume("new".into());
        Request::CreateService(Arc::new(spec))
    };
    let both = ["one", "two"].map(|name| world.ask(ONE, admin(), None, with_new(name)));
    world.run_for(Duration::from_secs(1));
    let answers = both.map(|handle| world.answer(handle).expect("an answer").as_ref().err().cloned());
    assert_eq!(answers[0], None);
    assert_eq!(answers[1].as_ref().map(|error| error.code), Some(ErrorCode::Unavailable));
    assert!(
        told(&world.insist(admin(), with_new("two")).expect_err("refused")).contains("service one writes")
    );
}

#[test]
fn ages_are_told_as_of_now_although_nothing_is_logged_meanwhile() {
    let mut world = World::new(30);
    world.create("web", 1);
    world.run_for(Duration::from_secs(90));
    let Response::Explanation(lines) = world.admin(Request::Explain("web".into())) else { panic!("lines") };
    assert!(lines.iter().any(|line| line.as_str().contains("(for 9")), "{lines:?}");
    let Response::Status(status) = world.admin(Request::GetStatus) else { panic!("a status") };
    assert!(status.time.since(status.waiting[0].since) >= Duration::from_secs(89), "{status:?}");
}

#[test]
fn a_watch_ends_when_its_manager_is_cut_off() {
    let mut world = World::of_three(77);
    let watch = world.ask(ONE, admin(), None, Request::Watch { after: None, until: None, stack: None });
    world.run_for(Duration::from_secs(10));
    assert!(world.replies[&watch].iter().all(Result::is_ok));
    world.cut.insert(ONE);
    world.run_for(Duration::from_secs(10));
    let last = world.replies[&watch].last().expect("answers").as_ref();
    assert_eq!(last.map_err(|error| error.code).err(), Some(ErrorCode::Unavailable));
}

#[test]
fn an_idle_manager_answers_a_read_without_waiting_for_a_timer() {
    let mut world = World::new(77);
    world.admin(Request::GetStatus);
    world.run_for(Duration::from_secs(1));
    let read = world.ask(ONE, admin(), None, Request::ListServices);
    assert!(world.answer(read).is_some_and(Result::is_ok));
}
