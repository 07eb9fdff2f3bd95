//! Users on one and on three managers: changes of them hold at once, on every manager, and for what is under way.

use std::time::Duration;

use model::{
    access::{UserChange, UserSpec, Verb, identity::Identity},
    cluster::{Object, ObjectKind},
    command::Answer,
    id::{MemberId, UserId},
    node::session::{AgentMessage, TaskReport},
    request::{Consistency, ErrorCode, Request, Response, TaskFilter},
    service::{
        RestartPolicy, ServiceSpec,
        container::{Mount, MountSource},
        cron::CronSpec,
        job::JobPolicy,
        task::{Attempt, Exit, Observed, TaskState},
    },
};

use crate::world::{CSR, ONE, World, admin, spec};

pub fn create(world: &mut World, name: &str, roles: &[&str]) -> Identity {
    let roles = roles.iter().map(|role| role.parse().expect("a role")).collect();
    let spec = UserSpec { name: name.into(), roles, life: Duration::from_secs(3_600) };
    match world.admin(Request::put(Object::User(spec))) {
        Response::Changed { answer: Answer::User { id }, .. } => Identity::User { id, name: name.into() },
        other => panic!("{other:?}"),
    }
}

fn roles(world: &mut World, user: &str, roles: &[&str]) {
    let roles = roles.iter().map(|role| role.parse().expect("a role")).collect();
    let change = UserChange { roles: Some(roles), ..UserChange::default() };
    world.admin(Request::UpdateUser { user: user.into(), change });
}

fn scale(service: &str, count: u32) -> Request {
    Request::ScaleServices(vec![(service.into(), count)])
}

fn refusal(world: &World, handle: u64) -> Option<ErrorCode> {
    world.replies.get(&handle)?.last()?.as_ref().err().map(|error| error.code)
}

#[test]
fn a_change_of_roles_holds_for_the_next_request_and_a_removal_for_good() {
    let mut world = World::new(1);
    world.create("web", 1);
    let ann = create(&mut world, "ann", &["viewer"]);
    assert_eq!(
        world.insist(ann.clone(), scale("web", 2)).expect_err("may only read").code,
        ErrorCode::Denied
    );
    roles(&mut world, "ann", &["team:web"]);
    assert!(world.insist(ann.clone(), scale("web", 2)).is_ok());
    let Response::Verdict(verdict) = world
        .insist(ann.clone(), Request::CanI { verb: Verb::Deploy, object: Some("web".into()) })
        .expect("asked")
    else {
        panic!("no verdict")
    };
    assert!(verdict.allowed, "{verdict:?}");
    world.admin(Request::delete(ObjectKind::User, "ann"));
    for request in
        [scale("web", 3), Request::ListServices, Request::RenewCertificate { csr: CSR.into(), key: None }]
    {
        assert_eq!(world.insist(ann.clone(), request).expect_err("removed").code, ErrorCode::Unauthenticated);
    }
    let again = create(&mut world, "ann", &["admin"]);
    assert_ne!(again, ann);
    assert_eq!(world.insist(ann, scale("web", 3)).expect_err("still").code, ErrorCode::Unauthenticated);
}

#[test]
fn a_member_of_one_team_needs_no_label_and_one_of_several_is_told_it() {
    let mut world = World::new(96);
    let ann = create(&mut world, "ann", &["team:app=mx", "team:app=saxs"]);
    let bob = create(&mut world, "bob", &["team:app=em"]);
    world.insist(bob, Request::CreateService(spec("cryo", 1).into())).expect("it is the team's");
    let refused = |world: &mut World, label: Option<&str>| {
        let labels = label.map(|value| ("app".to_owned(), value.to_owned())).into_iter().collect();
        let spec = ServiceSpec { labels, ..spec("report", 1) };
        world.insist(ann.clone(), Request::CreateService(spec.into())).err().map(|error| error.message)
    };
    let said = refused(&mut world, None).expect("refused");
    assert!(said.as_str().contains("the label of your team: --label app=mx"), "{said}");
    let said = refused(&mut world, Some("bio")).expect("refused");
    assert!(!said.as_str().contains("--label"), "it says whose it is: {said}");
    assert_eq!(refused(&mut world, Some("mx")), None);
}

#[test]
fn certificates_of_users_name_them_and_only_admins_and_they_themselves_get_one() {
    let mut world = World::new(2);
    let (ann, bob) = (create(&mut world, "ann", &["admin"]), create(&mut world, "bob", &["operator"]));
    let certify = |user: &str| Request::CertifyUser { user: user.into(), csr: CSR.into() };
    let certificate = |response| match response {
        Response::Joined { certificate, node: None, member: None, .. } => certificate,
        other => panic!("{other:?}"),
    };
    let made = certificate(world.insist(ann.clone(), certify("bob")).expect("an admin asks"));
    assert!(made.ends_with("of user bob"), "{made}");
    assert_eq!(world.insist(bob.clone(), certify("ann")).expect_err("no admin").code, ErrorCode::Denied);
    let renewed = certificate(
        world.insist(bob.clone(), Request::RenewCertificate { csr: CSR.into(), key: None }).expect("its own"),
    );
    assert!(renewed.ends_with("of user bob") && renewed != made, "{renewed}");
    let change = UserChange { disabled: Some(true), ..UserChange::default() };
    world.admin(Request::UpdateUser { user: "bob".into(), change });
    assert_eq!(world.insist(ann, certify("bob")).expect_err("disabled").code, ErrorCode::Conflict);
    let code = world
        .insist(bob, Request::RenewCertificate { csr: CSR.into(), key: None })
        .expect_err("disabled")
        .code;
    assert_eq!(code, ErrorCode::Unauthenticated);
}

#[test]
fn a_watch_ends_with_the_user_and_goes_on_through_a_change_of_roles() {
    let mut world = World::of_three(3);
    let ann = create(&mut world, "ann", &["operator"]);
    let watch = || Request::Watch { after: None, until: None, stack: None };
    let leader = world.leader().expect("a leader");
    let follower = world.hosts.keys().copied().find(|id| *id != leader).expect("a follower");
    world.until("all know ann", |world| world.running().all(|(id, _)| world.store(id).users().len() == 1));
    let here = world.ask(leader, ann.clone(), None, watch());
    let stale = world.ask_with(follower, ann, None, Consistency::Stale, watch());
    world.until("both are open", |world| world.answer(here).is_some() && world.answer(stale).is_some());
    roles(&mut world, "ann", &["viewer"]);
    world.run_for(Duration::from_millis(200));
    assert_eq!((refusal(&world, here), refusal(&world, stale)), (None, None), "a viewer may watch");
    world.admin(Request::delete(ObjectKind::User, "ann"));
    world.run_for(Duration::from_millis(200));
    let gone = Some(ErrorCode::Unauthenticated);
    assert_eq!((refusal(&world, here), refusal(&world, stale)), (gone, gone));
}

#[test]
fn followed_logs_end_when_their_reference_means_another_service() {
    let mut world = World::new(3);
    world.create("web", 1);
    let short = world.store(ONE).service_by_name("web").expect("made").id.to_string()[..6].to_owned();
    let ann = create(&mut world, "ann", &["viewer", &format!("team:{short}")]);
    let logs = world.ask(ONE, ann, None, Request::Logs { of: short.clone(), options: Default::default() });
    world.run_for(Duration::from_secs(1));
    assert_eq!(refusal(&world, logs), None);
    world.create(&short, 1);
    roles(&mut world, "ann", &[&format!("team:{short}")]);
    world.run_for(Duration::from_secs(1));
    assert_eq!(refusal(&world, logs), Some(ErrorCode::Conflict));
}

#[test]
fn a_follower_reads_for_users_that_it_knows_and_leaves_all_others_to_the_leader() {
    let mut world = World::of_three(4);
    let leader = world.leader().expect("a leader");
    let follower = world.hosts.keys().copied().find(|id| *id != leader).expect("a follower");
    let ann = create(&mut world, "ann", &["viewer"]);
    world.until("the follower knows ann", |world| world.store(follower).users().len() == 1);
    let read = |world: &mut World, who: &Identity| {
        let handle = world.ask_with(follower, who.clone(), None, Consistency::Stale, Request::ListServices);
        world.answer(handle).cloned().expect("answered at once")
    };
    assert!(read(&mut world, &ann).expect("known").stale);
    let stranger = Identity::User { id: UserId(4), name: "eve".into() };
    assert_eq!(read(&mut world, &stranger).expect_err("unknown here").code, ErrorCode::NotLeader);
    world.admin(Request::delete(ObjectKind::User, "ann"));
    world.until("the follower knows", |world| world.store(follower).users().is_empty());
    assert_eq!(read(&mut world, &ann).expect_err("removed").code, ErrorCode::NotLeader);
    assert_eq!(
        world.insist(ann, Request::ListServices).expect_err("removed").code,
        ErrorCode::Unauthenticated
    );
}

#[test]
fn what_a_user_asks_while_its_roles_change_is_decided_on_the_new_ones() {
    let mut world = World::new(5);
    world.create("web", 1);
    let ann = create(&mut world, "ann", &["operator"]);
    let change = UserChange { roles: Some(vec!["viewer".parse().expect("a role")]), ..UserChange::default() };
    let demote = world.ask(ONE, admin(), Some(1), Request::UpdateUser { user: "ann".into(), change });
    assert!(world.answer(demote).is_none(), "it is on its way");
    let scales = world.ask(ONE, ann.clone(), Some(2), scale("web", 9));
    assert_eq!(refusal(&world, scales), Some(ErrorCode::Unavailable), "it asks again");
    assert_eq!(
        world.insist_as(ann, 2, scale("web", 9)).expect_err("a viewer by now").code,
        ErrorCode::Denied
    );
    assert!(world.answer(demote).expect("answered").is_ok());
}

#[test]
fn what_a_removed_user_asked_before_the_lead_changed_does_not_happen_after_its_removal() {
    let mut world = World::of_three(6);
    let ann = create(&mut world, "ann", &["operator"]);
    let old = world.leader().expect("a leader");
    world.cut.insert(old);
    let lost = world.ask(old, ann.clone(), Some(7), Request::CreateService(spec("late", 1).into()));
    let others = |world: &World| -> Vec<MemberId> {
        world
            .running()
            .filter(|(id, manager)| *id != old && manager.status().serving)
            .map(|(id, _)| id)
            .collect()
    };
    world.until("another leads", |world| !others(world).is_empty());
    let new = others(&world)[0];
    let removal = world.ask(new, admin(), Some(8), Request::delete(ObjectKind::User, "ann"));
    world.until("ann is removed", |world| world.answer(removal).is_some());
    world.cut.clear();
    world.until("all agree", |world| world.running().all(|(id, _)| world.store(id).users().is_empty()));
    assert_ne!(refusal(&world, lost), None);
    let code =
        world.insist_as(ann, 7, Request::CreateService(spec("late", 1).into())).expect_err("removed").code;
    assert_eq!(code, ErrorCode::Unauthenticated);
    assert!(world.running().all(|(id, _)| world.store(id).service_by_name("late").is_none()));
}

/// A declaration with a password where many have it.
fn with_password(name: &str, force: u64) -> ServiceSpec {
    let mut spec = spec(name, 1);
    spec.template.force = force;
    spec.template.container.env = [("DB_PASSWORD".into(), "hunter2".into())].into();
    for label in [model::legacy::STACK_DIGEST, model::validate::DOCKER_LABEL] {
        spec.labels.insert(label.into(), "made of hunter2".into());
    }
    let options =
        [("type", "cifs"), ("o", "user=shop,password=a: hunter2")].map(|(k, v)| (k.into(), v.into())).into();
    let source = MountSource::Remote { name: "nas".into(), driver: "local".into(), options };
    let share = Mount {
        source,
        target: "/nas".into(),
        read_only: true,
        cache: false,
        shared: false,
        subpath: String::new(),
        propagation: Default::default(),
    };
    spec.template.container.mounts.push(share);
    spec
}

#[test]
fn values_of_the_environment_are_shown_to_their_team_operators_and_admins_only() {
    let mut world = World::new(7);
    world.admin(Request::CreateService(with_password("shop", 0).into()));
    let Response::Service(view) = world.admin(Request::GetService("shop".into())) else {
        panic!("no service")
    };
    // What came before is in the answers too.
    let (expected, spec) = (view.service.generation, with_password("shop", 1).into());
    world.admin(Request::UpdateService { service: "shop".into(), expected, spec, keeps_image: false });
    let mut job = with_password("any", 0);
    (job.template.restart, job.job) = (RestartPolicy::retries(0), Some(JobPolicy::default()));
    let schedule = "12 4 * * *".to_owned();
    let cron = CronSpec {
        name: "shop-sync".into(),
        schedule,
        zone: "UTC".into(),
        job: job.into(),
        ..CronSpec::default()
    };
    world.admin(Request::put(Object::Cron(cron.into())));
    let reads = [
        Request::ListServices,
        Request::GetService("shop".into()),
        Request::List(ObjectKind::Cron),
        Request::ListTasks(TaskFilter { all: true, ..TaskFilter::default() }),
        Request::GetStatus,
        Request::Explain("shop".into()),
        Request::CheckPolicies { with: None, ownership: false },
    ];
    let told = |world: &mut World, identity: &Identity| -> String {
        let answers =
            reads.iter().map(|read| world.insist(identity.clone(), read.clone()).expect("may read"));
        answers.map(|answer| format!("{answer:?}\n")).collect()
    };
    for (name, roles, sees) in [
        ("ann", &["team:shop", "team:shop-sync"][..], true),
        ("bob", &["operator"], true),
        ("eve", &["team:mal", "viewer"], false),
        ("joe", &["beamline:beamline=id23"], false),
    ] {
        let identity = create(&mut world, name, roles);
        let told = told(&mut world, &identity);
        assert!(told.contains("DB_PASSWORD"), "{name} reads the names");
        assert_eq!(told.contains("hunter2"), sees, "{name}: {told}");
    }
    assert!(told(&mut world, &admin()).contains("hunter2"));
}

#[test]
fn what_a_probe_has_printed_is_shown_to_those_who_may_read_the_logs() {
    let mut world = World::new(8);
    let node = world.join_node();
    let watch = |world: &mut World, name, role| {
        let identity = create(world, name, &[role]);
        (
            world.ask(ONE, identity.clone(), None, Request::Watch { after: None, until: None, stack: None }),
            identity,
        )
    };
    let readers = [("ann", "team:shop", true), ("vic", "viewer", true), ("eve", "team:mal", false)];
    let readers = readers.map(|(name, role, sees)| (watch(&mut world, name, role), sees));
    world.create("shop", 1);
    world.until("its task", |world| world.agents[&node].running() == 1);
    let task = *world.agents[&node].held.keys().next().expect("one");
    let message = "unhealthy: its liveness probe says: mysql: ended with 1: hunter2 is wrong".to_owned();
    let exit = Exit { code: 137, oom: false, message: model::legacy::translate(&message) };
    let attempts = vec![Attempt { number: 1, exit: exit.clone(), ..Attempt::default() }];
    let (state, exit) = (TaskState::CrashLoop, Some(Box::new(exit)));
    let observed = Observed {
        state,
        attempt: 1,
        message: model::legacy::translate(&message),
        exit,
        attempts,
        ..Observed::default()
    };
    world.say(node, AgentMessage::Report(vec![TaskReport { task, observed }]));
    world.until("its end", |world| world.store(ONE).task(task).is_some_and(|it| it.observed.state == state));
    for ((watch, identity), sees) in readers {
        let reads = [
            Request::GetService("shop".into()),
            Request::ListTasks(TaskFilter::default()),
            Request::ListNodes,
            Request::GetNode(node.to_string()),
            Request::GetStatus,
            Request::Explain("shop".into()),
        ];
        let told = reads.map(|read| format!("{:?}", world.insist(identity.clone(), read)));
        for told in told.iter().chain([&format!("{:?}", world.replies[&watch])]) {
            assert_eq!(told.contains("its liveness probe says: mysql"), sees, "{identity}: {told}");
            assert_eq!(told.contains("hunter2"), sees, "{identity}: {told}");
        }
    }
}

#[test]
fn a_beamline_reads_no_probe_of_a_service_that_runs_nowhere() {
    let mut world = World::new(9);
    let (node, joe) = (world.join_node(), create(&mut world, "joe", &["beamline:beamline=id23"]));
    world.create("shop", 1);
    world.until("its task", |world| world.agents[&node].running() == 1);
    let task = *world.agents[&node].held.keys().next().expect("one");
    let (state, message) = (TaskState::Rejected, "its health check says: hunter2".to_owned());
    let observed =
        Observed { state, attempt: 1, message: model::legacy::translate(&message), ..Observed::default() };
    world.say(node, AgentMessage::Report(vec![TaskReport { task, observed }]));
    world.until("its end", |world| world.store(ONE).task(task).is_some_and(|it| it.observed.state == state));
    world.admin(scale("shop", 0));
    let mut told = |who| format!("{:?}", world.insist(who, Request::Explain("shop".into())));
    assert!(told(admin()).contains("hunter2"));
    assert!(!told(joe).contains("hunter2"));
}

#[test]
fn another_admin_revokes_the_certificate_of_init_with_its_streams_and_renewals() {
    let mut world = World::new(10);
    let init = Identity::init_admin();
    let watch = world.ask(ONE, init.clone(), None, Request::Watch { after: None, until: None, stack: None });
    let own =
        world.insist(init.clone(), Request::RevokeInitCertificate).expect_err("it would lock itself out");
    assert_eq!(own.code, ErrorCode::Conflict);
    // A user may have the same name.
    let user = create(&mut world, "admin", &["admin"]);
    world.insist(user.clone(), Request::RevokeInitCertificate).expect("revoked");

    world.until("the watch ends", |world| refusal(world, watch) == Some(ErrorCode::Unauthenticated));
    for request in [Request::ListServices, Request::RenewCertificate { csr: CSR.into(), key: None }] {
        assert_eq!(
            world.insist(init.clone(), request).expect_err("revoked").code,
            ErrorCode::Unauthenticated
        );
    }
    world.insist(user, Request::delete(ObjectKind::User, "admin")).expect("the last admin leaves");
    let root = Identity::Operator { name: "root@local".into(), role: model::access::identity::Role::Admin };
    world.insist(root, Request::List(ObjectKind::User)).expect("the local socket still works");
}
