//! Whose it is what declarations name, and how much a team may have: what only a leader with a log can show.

use std::time::Duration;

use model::{
    access::{
        UserRole, UserSpec,
        identity::Identity,
        share::{ShareSpec, all_teams},
    },
    cluster::{ClusterSettings, Object, ObjectKind, Ownership, alert::AlertSpec, sealed::Clear},
    command::Answer,
    node::{
        Facts,
        session::{AgentMessage, LogOptions, LogSearch},
    },
    policy::{PolicySpec, Quota},
    request::{ErrorCode, Request, Response},
    service::{
        CanaryPolicy, Mode, Promotion, RestartCondition, RolloutStep, ServiceSpec, UpdateOrder,
        container::{Mount, MountSource},
        cron::CronSpec,
        item::{FileMount, ItemKind, ItemSpec},
        job::JobPolicy,
    },
    status::ReasonCode,
    traffic::{
        network::NetworkSpec,
        route::{HttpPort, IngressPort},
    },
    volume::DataTask,
};

use crate::{
    volume_plans,
    world::{ONE, World, admin, spec, told},
};

/// A world that asks owners, with a user of each team.
fn world(seed: u64) -> (World, [Identity; 2]) {
    let mut world = World::new(seed);
    let settings = world.store(ONE).cluster().expect("founded").settings.clone();
    world.admin(Request::SetSettings(ClusterSettings { ownership: Ownership::On, ..settings }));
    let users = [user(&mut world, "ann", "team:app=mx"), user(&mut world, "mal", "team:app=mal")];
    (world, users)
}

fn user(world: &mut World, name: &str, role: &str) -> Identity {
    let roles: Vec<UserRole> = vec![role.parse().expect("a role")];
    let life = Duration::from_secs(3600);
    world.admin(Request::put(Object::User(UserSpec { name: name.into(), roles, life })));
    world.store(ONE).resolve_user(name).expect("created").identity()
}

fn of_team(name: &str, app: &str) -> ServiceSpec {
    let mut spec = spec(name, 1);
    spec.labels.insert("app".into(), app.into());
    spec
}

fn set_cron(name: &str, app: &str) -> Request {
    let mut job = of_team("", app);
    job.job = Some(JobPolicy::default());
    job.template.restart.condition = RestartCondition::None;
    let (name, schedule) = (name.into(), "1 1 1 1 *".into());
    Request::put(Object::Cron(CronSpec { name, schedule, job: job.into(), ..Default::default() }.into()))
}

/// Lets the services and crons whose names fit be so many.
fn allow(world: &mut World, names: &str, services: u64) {
    let mut policy = PolicySpec { name: "few".into(), ..PolicySpec::default() };
    policy.services.names = vec![names.into()];
    policy.quota = Quota { services, ..Quota::default() };
    world.admin(Request::put(Object::Policy(Box::new(policy))));
}

fn with_volume(name: &str, app: &str) -> ServiceSpec {
    let mut spec = of_team(name, app);
    let source = MountSource::Volume("data".into());
    let mount = Mount {
        source,
        target: "/data".into(),
        read_only: false,
        cache: false,
        shared: false,
        subpath: String::new(),
        propagation: Default::default(),
    };
    spec.template.container.mounts.push(mount);
    spec
}

#[test]
fn a_volume_outlives_its_service_and_stays_its_teams() {
    let (mut world, [ann, mal]) = world(91);
    world.insist(ann.clone(), Request::CreateService(with_volume("db", "mx").into())).expect("its own");
    world.insist(ann.clone(), Request::RemoveService("db".into())).expect("its own");
    world.until("it is gone", |world| world.store(ONE).services().count() == 0);
    // The same name does not make it the same team.
    let with = vec!["team:app=em".parse().expect("a team")];
    world.admin(Request::put(Object::Share(ShareSpec { name: "volume/data".into(), with })));
    let stolen = world.insist(mal, Request::CreateService(with_volume("db", "mal").into()));
    let refusal = stolen.expect_err("another team's");
    assert_eq!(refusal.code, ErrorCode::Denied);
    let keeps_the_others = "orchctl share set volume/data --with team:app=em --with team:app=mal";
    assert!(refusal.message.as_str().contains(keeps_the_others), "{refusal}");
    world.insist(ann, Request::CreateService(with_volume("db2", "mx").into())).expect("its own still");
}

#[test]
fn nobody_takes_what_is_meant_for_another_by_another_spelling() {
    let (mut world, [ann, mal]) = world(90);
    let node = world.join_node();
    world.insist(ann, Request::CreateService(of_team("web", "mx").into())).expect("its own");
    world.until("a task", |world| world.store(ONE).tasks().next().is_some());
    let id = world.store(ONE).service_by_name("web").expect("made").id.to_string();
    let mut odd = of_team("odd", "mal");
    let http = Some(HttpPort { path: "/%73hop".into(), ..HttpPort::default() });
    odd.ports = vec![IngressPort {
        published: 8080,
        target: 80,
        proxy_protocol: false,
        http,
        ..IngressPort::default()
    }];
    for (spec, why) in [
        (of_team("web.1", "mal"), "a task of"),
        (of_team(&id[..12], "mal"), "the id of"),
        (odd, "another way"),
    ] {
        let refusal = world.insist(mal.clone(), Request::CreateService(spec.into())).expect_err(why);
        assert!(told(&refusal).contains(why), "{refusal}");
    }
    let other = world.join_node();
    let facts =
        Facts { hostname: node.to_string(), ..world.store(ONE).node(other).expect("joined").facts.clone() };
    world.say(other, AgentMessage::Facts(facts));
    world.until("its name", |world| world.store(ONE).nodes_by_name(&node.to_string()).next().is_some());
    assert_eq!(world.store(ONE).resolve_node(&node.to_string()).expect("known").id, node);
}

#[test]
fn a_guest_of_a_volume_declares_no_failover() {
    let (mut world, [ann, mal]) = world(91);
    world.insist(ann, Request::CreateService(with_volume("db", "mx").into())).expect("its own");
    world.admin(Request::put(Object::Share(ShareSpec {
        name: "volume/data".into(),
        with: vec![all_teams()],
    })));
    let mut guest = with_volume("guest", "mal");
    guest.template.container.mounts[0].read_only = true;
    (guest.failover, guest.template.container.lease) =
        (Some(Default::default()), Some(Duration::from_secs(30)));
    let refusal = world.insist(mal.clone(), Request::CreateService(guest.clone().into()));
    assert!(
        refusal.as_ref().is_err_and(|it| it.message.as_str().contains("declare a failover")),
        "{refusal:?}"
    );

    // Nor for what it had as a cache.
    let mut before = guest.clone();
    let mounts = &mut before.template.container.mounts;
    let (source, target) = (MountSource::Volume("own".into()), "/own".into());
    mounts.push(Mount {
        source,
        target,
        read_only: false,
        cache: false,
        shared: false,
        subpath: String::new(),
        propagation: Default::default(),
    });
    mounts[0].cache = true;
    world.insist(mal.clone(), Request::CreateService(before.into())).expect("for its own");
    let expected = world.store(ONE).service_by_name("guest").expect("made").generation;
    let refusal = world.insist(
        mal,
        Request::UpdateService { service: "guest".into(), expected, spec: guest.into(), keeps_image: false },
    );
    assert!(
        refusal.as_ref().is_err_and(|it| it.message.as_str().contains("declare a failover")),
        "{refusal:?}"
    );
}

#[test]
fn volumes_of_which_nothing_is_left_make_room_for_new_ones() {
    let (mut world, _) = world(399);
    world.admin(Request::CreateService(with_volume("a-db", "a").into()));
    let names = |world: &World| -> Vec<String> {
        world.store(ONE).cluster().expect("founded").volumes.iter().map(|it| it.spec.name.clone()).collect()
    };
    let mounted = names(&world);
    for round in 0..70 {
        let mut review = with_volume(&format!("review-{round}"), "a");
        let like = review.template.container.mounts.remove(0);
        let mount = |number| Mount {
            source: MountSource::Volume(format!("review-{round}-{number}")),
            target: format!("/{number}"),
            ..like.clone()
        };
        (review.mode, review.template.container.mounts) = (Mode::Replicated(0), (0..60).map(mount).collect());
        world.admin(Request::CreateService(review.into()));
        world.admin(Request::RemoveService(format!("review-{round}")));
    }
    let names = names(&world);
    assert!(names.contains(&mounted[0]) && names.contains(&"review-69-59".to_owned()), "{}", names.len());

    // A share that landed behind the forgetting would open the next volume of that name.
    let bob = user(&mut world, "bob", "team:app=a");
    let next = names.iter().find(|name| name.starts_with("review-")).expect("one that is unused");
    let share =
        Request::put(Object::Share(ShareSpec { name: format!("volume/{next}"), with: vec![all_teams()] }));
    let mut more = with_volume("more", "a");
    more.template.container.mounts[0].source = MountSource::Volume("more".into());
    assert!(!is_accepted_behind(&mut world, (admin(), Request::CreateService(more.into())), (bob, share)));
    let cluster = world.store(ONE).cluster().expect("founded");
    assert!(cluster.shares.is_empty() && cluster.volumes.iter().all(|it| it.spec.name != *next));
}

#[test]
fn a_service_that_goes_to_another_team_takes_its_volume_along_and_a_namesake_does_not() {
    let (mut world, [ann, mal]) = world(93);
    let relabel = |world: &mut World, app| {
        let expected = world.store(ONE).resolve_service("db").expect("there").generation;
        world.admin(Request::UpdateService {
            service: "db".into(),
            expected,
            spec: with_volume("db", app).into(),
            keeps_image: false,
        });
    };
    let may_mount = |world: &mut World, who: &Identity, app| {
        let mut reader = with_volume("reader", app);
        reader.template.container.mounts[0].read_only = true;
        world.insist(who.clone(), Request::Preview(Box::new(Request::CreateService(reader.into())))).is_ok()
    };
    world.insist(ann.clone(), Request::CreateService(with_volume("db", "mx").into())).expect("its own");
    // Also by way of teams that nobody is in.
    ["one", "two", "mal"].into_iter().for_each(|app| relabel(&mut world, app));
    assert!(may_mount(&mut world, &mal, "mal") && !may_mount(&mut world, &ann, "mx"));

    world.admin(Request::RemoveService("db".into()));
    world.until("it is gone", |world| world.store(ONE).services().count() == 0);
    world.admin(Request::CreateService(with_volume("db", "other").into()));
    relabel(&mut world, "mx");
    assert!(may_mount(&mut world, &mal, "mal") && !may_mount(&mut world, &ann, "mx"));
}

#[test]
fn a_guest_in_a_network_takes_no_name_that_its_members_find_elsewhere() {
    let (mut world, [ann, mal]) = world(99);
    for (name, default) in [("front", true), ("back", false)] {
        let labels = [("app".to_owned(), "mx".to_owned())].into();
        world.admin(Request::put(Object::Network(NetworkSpec {
            name: name.into(),
            labels,
            default,
            ..Default::default()
        })));
    }
    world.admin(Request::put(Object::Share(ShareSpec {
        name: "network/front".into(),
        with: vec![all_teams()],
    })));
    let mut create = |who: &Identity, name: &str, networks: &[&str], alias: Option<&str>| {
        let mut spec = of_team(name, if *who == ann { "mx" } else { "mal" });
        spec.template.container.networks = networks.iter().map(|&network| network.into()).collect();
        spec.aliases.extend(alias.map(|alias| ("front".to_owned(), vec![alias.to_owned()])));
        world.insist(who.clone(), Request::CreateService(spec.into())).map(drop)
    };
    let is_denied = |error: model::request::ApiError| error.code == ErrorCode::Denied;
    create(&ann, "db", &["back"], None).expect("its own");
    create(&ann, "web", &["front", "back"], Some("www.example.org")).expect("its own");
    let refusal = create(&mal, "guest", &["front"], Some("db")).expect_err("ann's");
    assert!(
        refusal.message.as_str().contains("where \"web\" means by that name service \"db\""),
        "{refusal}"
    );
    assert!(create(&mal, "ldap.example.org", &["front"], None).is_err_and(is_denied));
    create(&mal, "guest", &["front"], Some("cache")).expect("nobody's");
    assert!(create(&ann, "cache", &[], None).is_err_and(is_denied), "in the default network too");

    let mut with_hostname = |hostname: &str| {
        let mut spec = of_team("ldap", "mal");
        spec.template.container.networks = vec!["front".into()];
        spec.template.container.hostname = Some(hostname.into());
        world.insist(mal.clone(), Request::CreateService(spec.into())).map(drop)
    };
    for hostname in ["ldap.example.org", "{{.Service.Name}}.example.org", "db"] {
        assert!(with_hostname(hostname).is_err_and(is_denied), "{hostname}");
    }
    with_hostname("ldap-{{.Task.Slot}}").expect("nobody's");
}

#[test]
fn a_guest_keeps_what_it_had_when_a_share_ends_and_gains_nothing() {
    let (mut world, [ann, mal]) = world(97);
    let labels = [("app".to_owned(), "mx".to_owned())].into();
    world.admin(Request::put(Object::Network(NetworkSpec {
        name: "front".into(),
        labels,
        ..Default::default()
    })));
    world.insist(ann, Request::CreateService(with_volume("db", "mx").into())).expect("its own");
    let mut guest = with_volume("guest", "mal");
    guest.template.container.mounts[0].read_only = true;
    guest.template.container.networks = vec!["front".into()];
    let shares = ["volume/data", "network/front"];
    for name in shares {
        world.admin(Request::put(Object::Share(ShareSpec { name: name.into(), with: vec![all_teams()] })));
    }
    world.insist(mal.clone(), Request::CreateService(guest.clone().into())).expect("shared");
    for name in shares {
        world.admin(Request::Delete { kind: ObjectKind::Share, name: name.into() });
    }
    let update = |world: &mut World, change: fn(&mut ServiceSpec)| {
        let mut spec = guest.clone();
        change(&mut spec);
        let expected = world.store(ONE).resolve_service("guest").expect("there").generation;
        world.insist(
            mal.clone(),
            Request::UpdateService {
                service: "guest".into(),
                expected,
                spec: spec.into(),
                keeps_image: false,
            },
        )
    };
    let writes = update(&mut world, |spec| {
        let mount = &mut spec.template.container.mounts[0];
        (mount.read_only, mount.shared) = (false, true);
    });
    assert!(writes.expect_err("it only read").message.as_str().contains("may not write to volume \"data\""));
    let alias = update(&mut world, |spec| spec.aliases = [("front".into(), vec!["cache".into()])].into());
    assert!(alias.expect_err("it had none").message.as_str().contains("be called \"cache\" in network"));

    let gives_up = |spec: &mut ServiceSpec| {
        spec.template.container.mounts.clear();
        spec.update.canary = Some(CanaryPolicy { promotion: Promotion::Manual, ..Default::default() });
    };
    let steer = |step| Request::SteerRollout { service: "guest".into(), release: None, step };
    update(&mut world, gives_up).expect("it keeps the network");
    world.insist(mal.clone(), steer(RolloutStep::Abort)).expect("back to what ran");
    world.run_for(Duration::from_secs(1));
    let mut without = guest.clone();
    gives_up(&mut without);
    let expected = world.store(ONE).resolve_service("guest").expect("there").generation;
    world.admin(Request::UpdateService {
        service: "guest".into(),
        expected,
        spec: without.into(),
        keeps_image: false,
    });
    let undone = world.insist(mal.clone(), steer(RolloutStep::Abort));
    assert_eq!(undone.expect_err("an admin has taken it away").code, ErrorCode::Denied);
    world.admin(steer(RolloutStep::Abort));
    world.run_for(Duration::from_secs(1));
    let done = |spec: &mut ServiceSpec| {
        spec.template.container.mounts.clear();
        spec.mode = Mode::Replicated(0);
    };
    update(&mut world, done).expect("it keeps the network");
    world.until("it is done", |world| {
        world.store(ONE).resolve_service("guest").is_ok_and(|it| it.is_rolled_out())
    });
    let back = world.insist(mal, Request::RollbackService("guest".into()));
    assert_eq!(back.expect_err("it has given the volume up").code, ErrorCode::Denied);
}

#[test]
fn a_quota_holds_on_every_way_a_declaration_comes() {
    let (mut world, [ann, _]) = world(92);
    let mut policy = PolicySpec { name: "mx".into(), contact: "ops".into(), ..PolicySpec::default() };
    policy.services.labels.insert("app".into(), "mx".into());
    policy.quota = Quota { services: 2, replicas: 4, ..Quota::default() };
    world.admin(Request::put(Object::Policy(Box::new(policy))));
    let create = |name| Request::CreateService(of_team(name, "mx").into());
    world.insist(ann.clone(), create("web")).expect("the first");
    world.insist(ann.clone(), create("api")).expect("the second");
    for (what, request) in [
        ("quota.services", create("more")),
        ("quota.services", set_cron("nightly", "mx")),
        ("quota.services", set_cron("web", "mx")),
        ("quota.replicas", Request::ScaleServices(vec![("web".into(), 9)])),
    ] {
        let refusal = world.insist(ann.clone(), request).expect_err(what);
        let text = told(&refusal);
        assert!(text.contains(what) && text.contains("ask ops"), "{text}");
    }
    world.insist(ann, Request::ScaleServices(vec![("web".into(), 0)])).expect("less is free");
}

#[test]
fn replicas_that_a_held_release_keeps_stay_in_the_quota() {
    let (mut world, [ann, _]) = world(92);
    let quota = Quota { memory: 4 << 30, ..Quota::default() };
    let policy = PolicySpec { name: "all".into(), quota, ..PolicySpec::default() };
    world.admin(Request::put(Object::Policy(Box::new(policy))));
    let sized = |name, replicas, halves: u64| {
        let mut spec = ServiceSpec { mode: Mode::Replicated(replicas), ..of_team(name, "mx") };
        spec.template.container.resources.memory_limit = halves * (512 << 20);
        spec.update.order = UpdateOrder::StopFirst;
        spec.update.canary = Some(CanaryPolicy { promotion: Promotion::Manual, ..Default::default() });
        spec
    };
    world.insist(ann.clone(), Request::CreateService(sized("web", 2, 4).into())).expect("all of it");
    world.run_for(Duration::from_secs(1));
    let expected = world.store(ONE).resolve_service("web").expect("there").generation;
    let update = |spec: ServiceSpec| Request::UpdateService {
        service: "web".into(),
        expected,
        spec: spec.into(),
        keeps_image: false,
    };
    world.insist(ann.clone(), update(sized("web", 8, 1))).expect_err("seven would be large");
    world.insist(ann.clone(), update(sized("web", 2, 1))).expect("smaller");
    for more in
        [Request::CreateService(sized("api", 1, 1).into()), Request::ScaleServices(vec![("web".into(), 3)])]
    {
        let refusal = world.insist(ann.clone(), more).expect_err("nobody has promoted the canary");
        assert!(told(&refusal).contains("of web that its release has not replaced"), "{}", told(&refusal));
    }

    // Neither does a pause make room for a larger declaration, nor has a way back canaries.
    let update = |world: &mut World, spec: ServiceSpec| {
        let expected = world.store(ONE).resolve_service("web").expect("there").generation;
        world.insist(
            ann.clone(),
            Request::UpdateService { service: "web".into(), expected, spec: spec.into(), keeps_image: false },
        )
    };
    let mut many = sized("web", 4, 2);
    many.update.canary = None;
    update(&mut world, many).expect("it replaces all");
    world.admin(Request::SteerRollout { service: "web".into(), release: None, step: RolloutStep::Pause });
    update(&mut world, sized("web", 4, 4)).expect_err("twice the quota");
    world.admin(Request::RemoveService("web".into()));
    world.until("it is gone", |world| world.store(ONE).services().next().is_none());
    world.insist(ann.clone(), Request::CreateService(sized("web", 8, 1).into())).expect("all of it");
    update(&mut world, sized("web", 2, 4)).expect("as much");
    world.run_for(Duration::from_secs(1));
    world.insist(ann, Request::RollbackService("web".into())).expect("as much again");
}

#[test]
fn a_quota_counts_what_is_on_its_way_into_the_log() {
    let (mut world, [ann, _]) = world(93);
    allow(&mut world, "*", 2);
    let leader = world.leader().expect("a leader");
    let asked = ["a", "b", "c"]
        .map(|name| world.ask(leader, ann.clone(), None, Request::CreateService(of_team(name, "mx").into())));
    world.until("all are answered", |world| asked.iter().all(|handle| world.answer(*handle).is_some()));
    assert_eq!(world.store(leader).services().count(), 2);
}

#[test]
fn a_run_stays_in_the_quota_when_its_cron_shrinks() {
    let (mut world, [ann, _]) = world(93);
    let quota = Quota { replicas: 4, ..Quota::default() };
    world.admin(Request::put(Object::Policy(Box::new(PolicySpec {
        name: "all".into(),
        quota,
        ..PolicySpec::default()
    }))));
    let Request::Put { object: Object::Cron(small), .. } = set_cron("sync", "mx") else { panic!("a cron") };
    let job = ServiceSpec { mode: Mode::Replicated(4), ..(*small.job).clone() }.into();
    let large = Request::put(Object::Cron(CronSpec { job, ..(*small).clone() }.into()));
    for request in [large, Request::RunCron("sync".into()), Request::put(Object::Cron(small))] {
        world.insist(ann.clone(), request).expect("within the quota");
    }
    let refusal =
        world.insist(ann, Request::CreateService(of_team("web", "mx").into())).expect_err("it runs");
    assert!(told(&refusal).contains("quota.replicas"), "{refusal}");
}

#[test]
fn a_run_stays_in_the_quota_and_the_team_of_its_cron_when_that_is_removed() {
    let (mut world, _) = world(99);
    allow(&mut world, "sync", 1);
    let bob = user(&mut world, "bob", "team:sync");
    for request in
        [set_cron("sync", "mx"), Request::RunCron("sync".into()), Request::delete(ObjectKind::Cron, "sync")]
    {
        world.admin(request);
    }
    let refusal = world.insist(admin(), set_cron("sync", "mx")).expect_err("its run goes on");
    assert!(told(&refusal).contains("quota.services"), "{refusal}");
    let run = world.store(ONE).services().next().expect("the run").spec.name.clone();
    world.insist(bob, Request::RemoveService(run)).expect("his own");
}

#[test]
fn a_cron_beyond_a_new_quota_can_be_suspended() {
    let (mut world, _) = world(94);
    world.admin(set_cron("mx-a", "mx"));
    world.admin(set_cron("mx-b", "mx"));
    allow(&mut world, "mx-*", 1);
    world.admin(Request::SuspendCron { name: "mx-a".into(), suspended: true });
}

#[test]
fn a_cron_does_not_get_the_name_of_another_teams_service_nor_the_other_way() {
    let (mut world, [ann, mal]) = world(95);
    let create = |name, app| Request::CreateService(of_team(name, app).into());
    world.insist(ann.clone(), create("web", "mx")).expect("her service");
    world.insist(ann.clone(), set_cron("sync", "mx")).expect("her cron");
    for request in [set_cron("web", "mal"), create("sync", "mal")] {
        assert_eq!(world.insist(mal.clone(), request).expect_err("hers").code, ErrorCode::Denied);
    }
    world.insist(ann, set_cron("web", "mx")).expect("both are hers");
}

#[test]
fn a_name_with_a_grant_stays_its_teams_until_the_grant_ends() {
    let (mut world, [ann, mal]) = world(96);
    let mut policy = PolicySpec { name: "backup".into(), ..PolicySpec::default() };
    policy.services.names = vec!["backup".into(), "sync".into()];
    policy.grants.binds = vec!["/etc:ro".into()];
    let grant = Request::put(Object::Policy(Box::new(policy)));
    world.admin(grant.clone());
    let create = |name, app| Request::CreateService(of_team(name, app).into());
    let remove = || Request::RemoveService("backup".into());
    for request in
        [create("backup", "mx"), set_cron("sync", "mx"), remove(), Request::delete(ObjectKind::Cron, "sync")]
    {
        world.insist(ann.clone(), request).expect("hers");
    }
    world.until("it is gone", |world| world.store(ONE).services().count() == 0);
    for request in [create("backup", "mal"), set_cron("backup", "mal"), create("sync", "mal")] {
        assert_eq!(world.insist(mal.clone(), request).expect_err("hers").code, ErrorCode::Denied);
    }
    world.insist(ann, create("backup", "mx")).expect("hers still");
    world.admin(Request::delete(ObjectKind::Policy, "backup"));
    world.admin(grant);
    world.insist(mal, create("sync", "mal")).expect("that grant is a new one");
}

#[test]
fn hooks_and_snapshots_of_a_volume_reach_no_namesake_of_another_team() {
    let mut world = volume_plans::world(97);
    volume_plans::done_by_hand(&mut world, &DataTask::Backup);
    let mut hers = volume_plans::volume(&world).spec;
    hers.labels.insert("app".into(), "mx".into());
    hers.backup.as_mut().expect("planned").hook = Some("dump".into());
    world.admin(Request::put(Object::Volume(hers.clone().into())));
    let ann = user(&mut world, "ann", "team:app=mx");
    assert!(
        world.insist(admin(), Request::put(Object::Volume(hers.into()))).is_err(),
        "it is refused from now on"
    );
    world.run_for(Duration::from_secs(11 * 60));
    assert!(volume_plans::volume(&world).spec.backup_problem.contains("the same labels"));
    world.admin(Request::RemoveService("db".into()));
    let refused =
        world.insist(ann, Request::delete(ObjectKind::Volume, "data")).expect_err("it has snapshots");
    assert!(refused.message.as_str().contains("whose snapshots would go"), "{refused}");
}

#[test]
fn a_default_network_takes_a_label_of_the_team_that_makes_it() {
    let (mut world, [ann, _]) = world(96);
    let network = |name: &str, key: &str, value: &str| {
        let labels = [(key.to_owned(), value.to_owned())].into();
        Request::put(Object::Network(NetworkSpec {
            name: name.into(),
            labels,
            internal: false,
            default: true,
        }))
    };
    let bob = user(&mut world, "bob", "team:shop");
    let refusal = world.insist(bob, network("shop", "env", "prod")).expect_err("not its label");
    assert_eq!(refusal.code, ErrorCode::Denied);
    world.insist(ann, network("mx", "app", "mx")).expect("its own label");
}

#[test]
fn a_network_without_labels_belongs_to_the_cron_in_it_before_and_during_its_runs() {
    let (mut world, [ann, mal]) = world(100);
    let network = NetworkSpec { name: "back".into(), labels: [].into(), internal: false, default: false };
    world.admin(Request::put(Object::Network(network)));
    let Request::Put { object: Object::Cron(cron), .. } = set_cron("sync", "mx") else { panic!("a cron") };
    let mut job = (*cron.job).clone();
    job.template.container.networks = vec!["back".into()];
    let set = Request::put(Object::Cron(CronSpec { job: job.into(), ..(*cron).clone() }.into()));
    world.insist(ann, set).expect("nobody has it");
    let mut guest = of_team("guest", "mal");
    guest.template.container.networks = vec!["back".into()];
    let refusal = world.insist(mal, Request::CreateService(guest.into())).expect_err("the cron's");
    assert!(refusal.message.as_str().contains("which is sync's"), "{refusal}");

    world.admin(Request::RunCron("sync".into()));
    let bob = user(&mut world, "bob", "team:sync");
    let share = ShareSpec { name: "network/back".into(), with: vec![all_teams()] };
    world.insist(bob, Request::put(Object::Share(share))).expect("the run is his too");
}

#[test]
fn a_cron_does_not_leave_a_policy_by_a_change_of_labels() {
    let (mut world, _) = world(97);
    world.admin(set_cron("nightly", "mx"));
    let mut policy = PolicySpec { name: "mx".into(), ..PolicySpec::default() };
    policy.services.labels.insert("app".into(), "mx".into());
    policy.require.digest = true;
    world.admin(Request::put(Object::Policy(Box::new(policy))));
    let refusal = world.insist(admin(), set_cron("nightly", "free")).expect_err("judged as it was");
    assert!(told(&refusal).contains("require.digest"), "{refusal}");
}

#[test]
fn the_staff_of_a_beamline_searches_logs_on_its_own_nodes_only() {
    let (mut world, [ann, _]) = world(98);
    world.join_node();
    let idle = ServiceSpec { labels: of_team("web", "mx").labels, ..spec("web", 0) };
    world.admin(Request::CreateService(idle.into()));
    let joe = user(&mut world, "joe", "beamline:beamline=id23");
    let options = LogOptions { search: Some(LogSearch::default()), ..LogOptions::default() };
    let search = Request::Logs { of: "web".into(), options };
    let sources = |world: &mut World, who: &Identity, request: &Request| match world
        .insist(who.clone(), request.clone())
    {
        Ok(Response::LogPlan(sources)) => sources.len(),
        other => panic!("{other:?}"),
    };
    assert_eq!([&ann, &joe].map(|who| sources(&mut world, who, &search)), [1, 0]);

    for replicas in [1, 0] {
        world.admin(Request::ScaleServices(vec![("web".into(), replicas)]));
        world.run_for(Duration::from_secs(1));
    }
    let options = LogOptions { replaced: true, ..LogOptions::default() };
    let replaced = Request::Logs { of: "web".into(), options };
    assert_eq!([&ann, &joe].map(|who| sources(&mut world, who, &replaced)), [1, 0]);
}

#[test]
fn secrets_that_the_cluster_itself_uses_are_no_teams() {
    let (mut world, [ann, _]) = world(99);
    let operator = user(&mut world, "olga", "operator");
    let create = |name: &str| {
        let labels = [("app".to_owned(), "mx".to_owned())].into();
        let spec = ItemSpec { kind: ItemKind::Secret, name: name.into(), labels, template: false };
        Request::put(Object::Item { spec, value: Clear::new("RESTIC_PASSWORD=x") })
    };
    world.admin(create("backup"));
    let settings = world.store(ONE).cluster().expect("founded").settings.clone();
    world.admin(Request::SetSettings(ClusterSettings { volume_repository: "backup".into(), ..settings }));
    let mut reader = of_team("reader", "mx");
    reader.template.container.secrets = vec![FileMount { name: "backup".into(), ..FileMount::default() }];
    let (kind, name, value) = (ItemKind::Secret, "backup".into(), Clear::new("RESTIC_PASSWORD=y"));
    let update = Request::UpdateItem { kind, name, value, same: false, except: Vec::new() };
    let plain = world.admin(Request::CreateService(of_team("plain", "mx").into()));
    let Response::Changed { answer: Answer::Service { generation: expected, .. }, .. } = plain else {
        panic!("made")
    };
    let spec = ServiceSpec { name: "plain".into(), ..reader.clone() }.into();
    let added = Request::UpdateService { service: "plain".into(), expected, spec, keeps_image: false };
    for request in [added, Request::CreateService(reader.into()), update] {
        for who in [&ann, &operator] {
            let refusal = world.insist(who.clone(), request.clone()).expect_err("refused");
            assert!(refusal.message.as_str().contains("opens the snapshots of all volumes"), "{refusal}");
        }
        world.admin(request);
    }
    world.run_for(Duration::from_secs(5));
    let expected = world.store(ONE).service_by_name("reader").expect("made").generation;
    world.admin(Request::UpdateService {
        service: "reader".into(),
        expected,
        spec: of_team("reader", "mx").into(),
        keeps_image: false,
    });
    let refusal = world.insist(operator, Request::RollbackService("reader".into())).expect_err("refused");
    assert!(refusal.message.as_str().contains("opens the snapshots of all volumes"), "{refusal}");
}

#[test]
fn a_share_with_other_options_takes_another_name() {
    let mut world = World::new(99);
    let on = |name: &str, server: &str| {
        let options = [("type", "nfs"), ("device", ":/raw"), ("o", &format!("addr={server}"))];
        let options = options.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        let mut spec = with_volume("web", "mx");
        spec.template.container.mounts[0].source =
            MountSource::Remote { name: name.into(), driver: "local".into(), options };
        spec
    };
    world.admin(Request::CreateService(on("raw", "nas1").into()));
    let mut update = |spec: ServiceSpec| {
        let expected = world.store(ONE).resolve_service("web").expect("there").generation;
        world.insist(
            admin(),
            Request::UpdateService { service: "web".into(), expected, spec: spec.into(), keeps_image: false },
        )
    };
    assert!(told(&update(on("raw", "nas2")).expect_err("refused")).contains("would keep its former options"));
    let mut plain = with_volume("web", "mx");
    plain.template.container.mounts[0].source = MountSource::Volume("raw".into());
    assert!(told(&update(plain).expect_err("it would still be the share")).contains("write them again"));
    update(on("raw-2", "nas2")).expect("nodes make it anew");
}

#[test]
fn where_alerts_go_is_for_admins_only() {
    let (mut world, [ann, _]) = world(99);
    let operator = user(&mut world, "olga", "operator");
    let chat = AlertSpec { name: "chat".into(), secret: Some("hook".into()), ..AlertSpec::default() };
    let url = "https://pager.example/hooks/abc";
    let pager = AlertSpec { name: "pager".into(), url: url.into(), ..AlertSpec::default() };
    for spec in [chat, pager] {
        world.admin(Request::put(Object::Alert(spec.into())));
    }
    let labels = [("app".to_owned(), "mx".to_owned())].into();
    let (kind, name, value) = (ItemKind::Secret, "hook".to_owned(), Clear::new("https://chat.example/x"));
    let spec = ItemSpec { kind, name: name.clone(), labels, template: false };
    let create = Request::put(Object::Item { spec, value: value.clone() });
    for request in [create, Request::UpdateItem { kind, name, value, same: true, except: Vec::new() }] {
        for who in [&ann, &operator] {
            let refusal = world.insist(who.clone(), request.clone()).expect_err("refused");
            assert!(refusal.message.as_str().contains("is the address of an alert"), "{refusal}");
        }
        world.admin(request);
    }
    let list = Request::List(ObjectKind::Alert);
    assert!(format!("{:?}", world.admin(list.clone())).contains(url));
    let shown = format!("{:?}", world.insist(operator, list).expect("listed"));
    assert!(shown.contains("https://pager.example/(hidden)") && !shown.contains("abc"), "{shown}");
}

/// Sends both at once; whether the second is accepted.
fn is_accepted_behind(world: &mut World, first: (Identity, Request), second: (Identity, Request)) -> bool {
    let asked = [first, second].map(|(who, request)| world.ask(ONE, who, None, request));
    world.until("both are answered", |world| asked.iter().all(|handle| world.answer(*handle).is_some()));
    world.answer(asked[0]).expect("answered").as_ref().expect("the first is accepted");
    world.answer(asked[1]).expect("answered").is_ok()
}

#[test]
fn nothing_of_a_team_outlives_what_it_names() {
    let (mut world, [_, mal]) = world(401);
    world.join_node();
    let share =
        |name: &str| Request::put(Object::Share(ShareSpec { name: name.into(), with: vec![all_teams()] }));
    let labels = of_team("", "mal").labels;
    let spec =
        ItemSpec { kind: ItemKind::Secret, name: "db".into(), labels: labels.clone(), template: false };
    world.insist(mal.clone(), Request::put(Object::Item { spec, value: Clear::new("x") })).expect("its own");
    let remove = Request::Delete { kind: ObjectKind::Item(ItemKind::Secret), name: "db".into() };
    assert!(!is_accepted_behind(&mut world, (mal.clone(), remove), (mal.clone(), share("secret/db"))));

    world.insist(mal.clone(), Request::CreateService(of_team("portal", "mal").into())).expect("its own");
    world.until("a task", |world| world.store(ONE).tasks().count() == 1);
    world.insist(mal.clone(), Request::RemoveService("portal".into())).expect("removed");
    let refused = world.insist(mal.clone(), share("service/portal")).expect_err("it goes");
    assert!(refused.message.as_str().contains("is being removed"), "{refused}");

    let Request::Put { object: Object::Cron(cron), .. } = set_cron("once", "mal") else { panic!("a cron") };
    let job = ServiceSpec { name: "once".into(), ..(*cron.job).clone() };
    world.insist(mal.clone(), Request::CreateService(job.into())).expect("its own");
    assert_eq!(
        world.insist(mal.clone(), share("service/once")).expect_err("a job").code,
        ErrorCode::Conflict
    );

    let network = NetworkSpec { name: "back".into(), labels, internal: false, default: false };
    world.insist(mal.clone(), Request::put(Object::Network(network))).expect("its own");
    let Request::Put { object: Object::Cron(cron), .. } = set_cron("sync", "mal") else { panic!("a cron") };
    let mut job = (*cron.job).clone();
    job.template.container.networks = vec!["back".into()];
    let set = Request::put(Object::Cron(CronSpec { job: job.into(), ..(*cron).clone() }.into()));
    assert!(!is_accepted_behind(
        &mut world,
        (mal.clone(), set),
        (mal, Request::delete(ObjectKind::Network, "back"))
    ));
}

#[test]
fn a_request_for_a_release_to_come_does_not_land_behind_it() {
    let (mut world, [_, mal]) = world(402);
    world.insist(mal.clone(), Request::CreateService(of_team("web", "mal").into())).expect("its own");
    let old = world.store(ONE).resolve_service("web").expect("there").clone();
    let mut next = of_team("web", "mal");
    next.template.force = 1;
    let update = Request::UpdateService {
        service: "web".into(),
        expected: old.generation,
        spec: next.into(),
        keeps_image: false,
    };
    let release = Some(model::service::TemplateVersion(old.template.0 + 1));
    let abort = Request::SteerRollout { service: "web".into(), release, step: RolloutStep::Abort };
    assert!(!is_accepted_behind(&mut world, (admin(), update), (mal, abort)));
}

#[test]
fn a_team_leaves_no_hook_in_a_volume_that_it_gives_away() {
    let (mut world, [_, mal]) = world(403);
    world.insist(mal.clone(), Request::CreateService(with_volume("db", "mal").into())).expect("its own");
    let mut spec = volume_plans::volume(&world).spec;
    spec.backup = Some(model::volume::BackupPlan { hook: Some("dump".into()), ..Default::default() });
    world.insist(mal.clone(), Request::put(Object::Volume(spec.clone().into()))).expect("its own");
    user(&mut world, "eve", "team:app=em");
    spec.labels.insert("app".into(), "em".into());
    let refused = world.insist(mal, Request::put(Object::Volume(spec.into()))).expect_err("another's");
    assert!(refused.message.has(ReasonCode::HookOfOtherTeam), "{refused}");
}

#[test]
fn a_team_does_not_lose_its_volume_to_a_file_without_labels() {
    let (mut world, [_, mal]) = world(405);
    world.insist(mal.clone(), Request::CreateService(with_volume("db", "mal").into())).expect("its own");
    let mut spec = volume_plans::volume(&world).spec;
    spec.labels.clear();
    let request = Request::put(Object::Volume(spec.into()));
    let refused = world.insist(mal, request.clone()).expect_err("in no team");
    assert!(refused.message.as_str().contains("to no team"), "{refused}");
    world.admin(request);
}

#[test]
fn the_hook_of_a_team_that_has_nobody_left_reaches_no_namesake() {
    let mut world = volume_plans::world(404);
    let mut hers = volume_plans::volume(&world).spec;
    hers.labels.insert("app".into(), "mx".into());
    hers.backup.as_mut().expect("planned").hook = Some("dump".into());
    world.admin(Request::put(Object::Volume(hers.clone().into())));
    user(&mut world, "ann", "team:app=mx");
    world.admin(Request::RemoveService("db".into()));
    world.until("it is gone", |world| world.store(ONE).services().count() == 0);
    world.admin(Request::delete(ObjectKind::User, "ann"));

    user(&mut world, "mal", "team:app=mal");
    world.admin(Request::CreateService(with_volume("db", "mal").into()));
    world.run_for(Duration::from_secs(11 * 60));
    assert!(world.volume_backups.is_empty(), "it runs in the other team's container");
    assert!(volume_plans::volume(&world).spec.backup_problem.contains("an earlier service db"));

    hers.labels.insert("app".into(), "mal".into());
    world.admin(Request::put(Object::Volume(hers.into())));
    world.run_for(Duration::from_secs(11 * 60));
    assert_eq!(world.volume_backups, ["data"]);
}

#[test]
fn a_share_that_names_no_team_is_refused() {
    let (mut world, [ann, mal]) = world(120);
    world.insist(ann.clone(), Request::CreateService(with_volume("db", "mx").into())).expect("created");
    let share = ShareSpec { name: "volume/data".into(), with: Vec::new() };
    let refused = world.insist(ann, Request::put(Object::Share(share))).expect_err("no team is named");
    assert_eq!((refused.code, &*refused.problems[0].path), (ErrorCode::Invalid, "with"));
    let guest = world.insist(mal, Request::CreateService(with_volume("guest", "mal").into()));
    assert_eq!(guest.expect_err("the volume is not shared").code, ErrorCode::Denied);
}
