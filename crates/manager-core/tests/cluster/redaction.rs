//! Other teams see names and states only: a password is planted in every text field that is no name.

use std::collections::BTreeMap;

use model::{
    access::{identity::Identity, share::ShareSpec},
    cluster::{Object, ObjectKind, sealed::Clear},
    message,
    node::{
        Availability,
        session::{AgentMessage, TaskReport},
    },
    policy::PolicySpec,
    request::{ErrorCode, NodeChange, Request, Response, TaskFilter},
    service::{
        ReleaseNote, RestartPolicy, ServiceSpec, UpdateOrder,
        container::{Healthcheck, Mount, MountSource},
        cron::CronSpec,
        hook::Hook,
        item::{FileMount, ItemKind, ItemSpec},
        job::JobPolicy,
        probe::{Check, Diagnosis, DiagnosisBy, HttpCheck, Probe},
        runtime::LogDriver,
        storage::Storage,
        task::{Observed, TaskState},
    },
    traffic::{
        network::NetworkSpec,
        route::{HttpPort, IngressPort},
    },
    volume::{BackupPlan, VolumeSpec},
};

use crate::{
    users,
    world::{ONE, World, admin, spec, told},
};

const PASSWORD: &str = "hunter2";

fn planted() -> BTreeMap<String, String> {
    [("note".into(), PASSWORD.into())].into()
}

fn labels() -> BTreeMap<String, String> {
    [("app", "shop"), ("note", PASSWORD), (PASSWORD, "key")].map(|(k, v)| (k.into(), v.into())).into()
}

fn words() -> Vec<String> {
    vec![PASSWORD.into()]
}

fn mount(source: MountSource, target: &str) -> Mount {
    Mount {
        source,
        target: format!("/{target}/{PASSWORD}"),
        read_only: false,
        cache: false,
        shared: false,
        subpath: String::new(),
        propagation: Default::default(),
    }
}

fn job() -> ServiceSpec {
    let mut spec = ServiceSpec { labels: labels(), ..spec("shop", 1) };
    let container = &mut spec.template.container;
    let path = format!("/{PASSWORD}");
    (container.command, container.args) = (words(), words());
    (container.env, container.labels) = (planted(), planted());
    (container.user, container.hostname) = (Some(PASSWORD.into()), Some(PASSWORD.into()));
    container.workdir = Some(path.clone());
    container.mounts = vec![mount(MountSource::Bind(format!("/srv{path}")), "bind")];
    container.configs = vec![FileMount { name: "conf".into(), target: Some(path), ..FileMount::default() }];
    container.runtime.dns_search = words();
    container.runtime.hosts = [(PASSWORD.into(), "192.0.2.1".into())].into();
    let options = [("tag".into(), PASSWORD.into())].into();
    container.runtime.log_driver = Some(LogDriver { name: "syslog".into(), options });
    spec
}

fn service() -> ServiceSpec {
    let mut spec = job();
    let container = &mut spec.template.container;
    let test = vec!["CMD".into(), PASSWORD.into()];
    container.healthcheck = Some(Healthcheck { test, ..Healthcheck::default() });
    let http =
        HttpCheck { port: 80, path: format!("/{PASSWORD}"), headers: planted(), ..HttpCheck::default() };
    container.probes.readiness = Some(Probe::of(Check::Http(http)));
    container.probes.liveness = Some(Probe::of(Check::Exec(words())));
    container.probes.diagnosis =
        Some(Diagnosis { by: DiagnosisBy::Exec(words()), within: Default::default() });
    container.mounts.push(mount(MountSource::Volume("data".into()), "volume"));
    let options = [("share".into(), PASSWORD.into())].into();
    container
        .mounts
        .push(mount(MountSource::Remote { name: "nas".into(), driver: "smb".into(), options }, "nas"));
    spec.update.pre_deploy = Some(Hook { command: words(), ..Hook::default() });
    let http = Some(HttpPort { log_mask: vec![format!("{PASSWORD}/*")], ..HttpPort::default() });
    spec.ports = vec![IngressPort {
        published: 8080,
        target: 80,
        http,
        proxy_protocol: false,
        ..IngressPort::default()
    }];
    spec
}

/// A cluster in which team `app=shop` has one object of each kind, and a failing task.
fn world() -> (World, Identity) {
    let mut world = World::new(1);
    let node = world.join_node();
    let owner = users::create(&mut world, "ann", &["team:app=shop"]);
    for kind in [ItemKind::Config, ItemKind::Secret] {
        let spec = ItemSpec { kind, name: "conf".into(), labels: labels(), template: false };
        world.admin(Request::put(Object::Item { spec, value: Clear::new(PASSWORD) }));
    }
    world.admin(Request::put(Object::Network(NetworkSpec {
        name: "back".into(),
        labels: labels(),
        ..NetworkSpec::default()
    })));
    let created = world.insist(admin(), Request::CreateService(service().into()));
    created.unwrap_or_else(|error| panic!("{}", told(&error)));
    let mut job = ServiceSpec { job: Some(JobPolicy::default()), ..job() };
    job.template.restart = RestartPolicy::retries(0);
    let cron = CronSpec {
        name: "sync".into(),
        schedule: "1 1 1 1 *".into(),
        job: job.into(),
        ..CronSpec::default()
    };
    world.admin(Request::put(Object::Cron(cron.into())));
    world.until("the task runs", |world| world.agents[&node].running() == 1);

    let plan =
        BackupPlan { hook: Some(PASSWORD.into()), verify: Some(PASSWORD.into()), ..BackupPlan::default() };
    let (name, service) = ("data".into(), "shop".into());
    let volume = VolumeSpec { name, service, labels: labels(), backup: Some(plan), ..VolumeSpec::default() };
    world.admin(Request::put(Object::Volume(volume.into())));
    let task = *world.agents[&node].held.keys().next().expect("a task");
    let (state, message) = (TaskState::CrashLoop, format!("exec: {PASSWORD}: executable file not found"));
    let storage =
        Some(Box::new(Storage { network: [format!("/bind/{PASSWORD}")].into(), ..Storage::default() }));
    let observed = Observed {
        state,
        attempt: 1,
        message: message!(LoggedError { detail: message }),
        storage,
        ..Observed::default()
    };
    world.say(node, AgentMessage::Report(vec![TaskReport { task, observed }]));
    world.until("the task fails", |world| {
        world.store(ONE).task(task).is_some_and(|it| it.observed.state == state)
    });
    (world, owner)
}

fn reads() -> Vec<Request> {
    let mut policy = PolicySpec { name: "no-binds".into(), ..PolicySpec::default() };
    policy.forbid.binds = vec!["/srv".into()];
    vec![
        Request::ListServices,
        Request::GetService("shop".into()),
        Request::GetEndpoints("shop".into()),
        Request::ListTasks(TaskFilter { all: true, ..TaskFilter::default() }),
        Request::ListNodes,
        Request::List(ObjectKind::Cron),
        Request::List(ObjectKind::Network),
        Request::GetNetwork("back".into()),
        Request::List(ObjectKind::Volume),
        Request::List(ObjectKind::Item(ItemKind::Secret)),
        Request::List(ObjectKind::Item(ItemKind::Config)),
        get_config(),
        Request::GetStatus,
        Request::Explain("shop".into()),
        Request::Explain("shop.1".into()),
        Request::CheckPolicies { with: Some(policy.into()), ownership: false },
    ]
}

fn get_config() -> Request {
    Request::GetItem { kind: ItemKind::Config, name: "conf".into() }
}

#[test]
fn other_teams_read_no_planted_password() {
    let (mut world, owner) = world();
    let team = users::create(&mut world, "eve", &["team:app=mx"]);
    let beamline = users::create(&mut world, "joe", &["beamline:line=id23"]);
    for (reader, is_owner) in [(owner, true), (team.clone(), false), (beamline, false)] {
        for request in reads() {
            let response = format!("{:?}", world.insist(reader.clone(), request.clone()).expect("readable"));
            assert_eq!(response.contains(PASSWORD), is_owner, "{reader}, {request:?}: {response}");
        }
        let watch = Request::Watch { after: Some(Default::default()), until: None, stack: None };
        let watch = world.ask(ONE, reader.clone(), None, watch);
        world.until("the events arrive", |world| world.replies.get(&watch).is_some_and(|it| it.len() > 1));
        let events = format!("{:?}", world.replies[&watch]);
        assert_eq!(events.contains(PASSWORD), is_owner, "{reader}: {events}");
    }

    // A rollout has its own copy of the hook, and the history has the earlier declaration.
    let note = Box::new(ReleaseNote { job: PASSWORD.into(), ..ReleaseNote::default() });
    world.admin(Request::Deploy { service: "shop".into(), image: "app:2".into(), note });
    let response = format!("{:?}", world.insist(team, Request::GetService("shop".into())).expect("readable"));
    assert!(response.contains("app:1") && !response.contains(PASSWORD), "{response}");
}

#[test]
fn a_drained_node_does_not_tell_why_another_team_s_successor_has_failed() {
    let mut world = World::new(2);
    let drained = world.join_node();
    let owner = users::create(&mut world, "ann", &["team:app=shop"]);
    let team = users::create(&mut world, "eve", &["team:app=mx"]);
    let mut service = ServiceSpec { labels: labels(), ..spec("shop", 1) };
    service.update.order = UpdateOrder::StartFirst;
    world.admin(Request::CreateService(service.into()));
    world.until("the task runs", |world| world.agents[&drained].running() == 1);
    let other = world.join_node();
    let change = NodeChange { availability: Some(Availability::Drain), ..NodeChange::default() };
    world.ask(ONE, admin(), None, Request::UpdateNode { node: drained.to_string(), change });
    let successor = |world: &World| world.store(ONE).tasks_on_node(other).next().map(|task| task.id);
    world.until("the successor is placed", |world| successor(world).is_some());
    let (task, message) = (successor(&world).expect("placed"), format!("exec: {PASSWORD}: not found"));
    let observed = Observed {
        state: TaskState::Rejected,
        attempt: 1,
        message: message!(LoggedError { detail: message }),
        ..Observed::default()
    };
    world.say(other, AgentMessage::Report(vec![TaskReport { task, observed }]));
    world.until("the successor fails", |world| {
        world.store(ONE).task(task).is_some_and(|it| it.observed.state.is_terminal())
    });
    for request in [Request::GetStatus, Request::Explain(drained.to_string())] {
        for (reader, is_owner) in [(&owner, true), (&team, false)] {
            let response = format!("{:?}", world.insist(reader.clone(), request.clone()).expect("readable"));
            assert_eq!(response.contains(PASSWORD), is_owner, "{reader}, {request:?}: {response}");
        }
    }
}

#[test]
fn a_team_viewer_reads_one_team_s_declarations_without_values() {
    let (mut world, _) = world();
    for (name, role, reads) in [("mr", "team-viewer:app=shop", true), ("other", "team-viewer:app=mx", false)]
    {
        let reader = users::create(&mut world, name, &[role]);
        let Ok(Response::Service(view)) = world.insist(reader.clone(), Request::GetService("shop".into()))
        else {
            panic!("{role} lists no service");
        };
        let container = &view.service.spec.template.container;
        assert_eq!((container.command == words(), container.is_redacted()), (reads, !reads), "{role}");
        assert_ne!(container.env["note"], PASSWORD);
        let scale = world.insist(reader, Request::ScaleServices(vec![("shop".into(), 0)]));
        assert_eq!(scale.expect_err("it only reads").code, ErrorCode::Denied);
    }
}

#[test]
fn a_config_is_read_by_those_who_may_mount_it() {
    let (mut world, owner) = world();
    let guest = users::create(&mut world, "eve", &["team:app=mx"]);
    let viewer = users::create(&mut world, "vic", &["viewer"]);
    let reads = |world: &mut World, reader: &Identity| match world.insist(reader.clone(), get_config()) {
        Ok(Response::Item(view)) => view.value == Some(Clear::new(PASSWORD)),
        other => panic!("{other:?}"),
    };
    assert_eq!([&owner, &guest, &viewer].map(|reader| reads(&mut world, reader)), [true, false, false]);
    let with = vec!["team:app=mx".parse().expect("a role")];
    world.admin(Request::put(Object::Share(ShareSpec { name: "config/conf".into(), with })));
    assert!(reads(&mut world, &guest));
}

#[test]
fn a_redacted_service_shows_its_names_and_cannot_be_applied() {
    let mut world = World::new(2);
    users::create(&mut world, "ann", &["team:app=shop"]);
    let other = users::create(&mut world, "eve", &["team:app=mx"]);
    world.admin(Request::CreateService(ServiceSpec { labels: labels(), ..spec("shop", 1) }.into()));
    let Ok(Response::Service(view)) = world.insist(other, Request::GetService("shop".into())) else {
        panic!("no service")
    };
    let (expected, spec) = (view.service.generation, view.service.spec);
    assert_eq!(spec.labels, [("app".into(), "shop".into())].into());
    assert_eq!(spec.template.container.image, "app:1");
    let update = Request::UpdateService { service: "shop".into(), expected, spec, keeps_image: false };
    assert_eq!(world.insist(admin(), update).expect_err("incomplete").code, ErrorCode::Invalid);
}
