//! Services and tasks for the script of a manager.

use std::{collections::BTreeMap, sync::Arc};

use model::{
    access::identity::Identity,
    cluster::Member,
    command::Answer,
    id::{ClusterId, Generation, MemberId, NodeId, ServiceId, TaskId},
    message,
    node::{Facts, Incarnation, Node, NodeSpec, NodeState},
    request::{
        ClusterStatus, ItemVersionView, ItemView, LogSource, MemberStatus, NodeView, Response, ServiceView,
    },
    service::{
        Mode, Release, ReleaseResult, Rollout, RolloutState, Service, ServiceSpec, Slot, TemplateVersion,
        hook::Hook,
        item::{FileMount, ItemKind, ItemSpec},
        task::{DesiredState, Exit, Inheritance, Observed, Task, TaskState},
    },
    status::{Conditions, Message},
    time::ClusterTime,
};

/// A service with one replica in this state.
pub fn view(state: TaskState) -> ServiceView {
    ServiceView {
        service: service(1),
        tasks: vec![task(state)],
        nodes: Vec::new(),
        wanted: None,
        conditions: Conditions::default(),
        slots: Vec::new(),
        surplus: Vec::new(),
    }
}

pub fn service(generation: u64) -> Service {
    let mut spec = ServiceSpec { name: "ispyb".into(), mode: Mode::Replicated(1), ..ServiceSpec::default() };
    spec.template.container.image = "ispyb:1.2".into();
    spec.update.monitor = std::time::Duration::from_millis(300);
    Service {
        id: ServiceId(1),
        generation: Generation(generation),
        spec: Arc::new(spec),
        template: TemplateVersion(1),
        templates: BTreeMap::new(),
        previous: None,
        pins: BTreeMap::new(),
        rollout: None,
        releases: Vec::new(),
        maintenance: false,
        scaling_steps: Vec::new(),
        vacant: Vec::new(),
        job: None,
        created: ClusterTime(1),
        updated: ClusterTime(1),
        removing: false,
    }
}

pub fn task(state: TaskState) -> Task {
    Task {
        id: TaskId(1),
        generation: Generation(1),
        service: ServiceId(1),
        slot: Slot::Replica(1),
        template: TemplateVersion(1),
        node: None,
        devices: Vec::new(),
        desired: DesiredState::Running,
        observed: Observed { state, ..Observed::default() },
        created: ClusterTime(1),
        since: ClusterTime(1),
        healthy_since: None,
        unfit_since: None,
        failing_since: None,
        pending: None,
        inherited: Inheritance::default(),
        moves: false,
        faulted: None,
    }
}

/// A service whose rollout has failed.
pub fn failed(state: RolloutState) -> ServiceView {
    let mut view = view(TaskState::CrashLoop);
    view.tasks[0].observed.exit = Some(Box::new(Exit { code: 9, oom: false, message: Message::NONE }));
    view.service.rollout = Some(Rollout {
        target: TemplateVersion(1),
        from: None,
        state,
        started: ClusterTime(2),
        since: ClusterTime(3),
        next_batch_at: ClusterTime(0),
        message: message!(LoggedError { detail: "replica 1 crashed" }),
        deadline: None,
        counts_from: None,
        canary: None,
        resumed: None,
        paused_from: None,
        hook_waits: false,
        despite_freeze: None,
        hook: None,
    });
    view
}

/// A node without tasks.
pub fn node() -> NodeView {
    let node = Node {
        id: NodeId(1),
        generation: Generation(1),
        spec: NodeSpec::default(),
        facts: Facts { hostname: "h1".into(), ..Facts::default() },
        state: NodeState::Ready,
        since: ClusterTime(1),
        message: Message::NONE,
        incarnation: Incarnation(1),
        joined: ClusterTime(1),
        certificate: 1,
        number: 1,
        proven: None,
        unfit_since: None,
        engine_back: None,
        key: None,
    };
    NodeView { node, tasks: Vec::new(), reserved: (0, 0), outdated: false }
}

/// A manager that the leader does not hear.
pub fn silent_manager(version: &str) -> MemberStatus {
    let member = Member {
        id: MemberId(2),
        generation: Generation(1),
        name: "m2".into(),
        address: "m2.invalid:7420".into(),
        version: version.into(),
        joined: ClusterTime(1),
        replaces: None,
        key: None,
        certificate: 0,
    };
    MemberStatus { member, voter: true, leader: false, reachable: false, disk_hangs: false, matched: 0 }
}

/// A service whose second release changes a database before its replicas, and is under way.
pub fn with_migration() -> Service {
    let mut service = service(2);
    let first = service.spec.clone();
    let hook = Hook { command: vec!["migrate".into(), "--all".into()], migration: true, ..Hook::default() };
    let mut second = (*first).clone();
    second.update.pre_deploy = Some(hook);
    second.template.container.image = "ispyb:1.3".into();
    service.spec = Arc::new(second);
    service.template = TemplateVersion(2);
    service.previous = Some(first.clone());
    service.rollout = failed(RolloutState::Paused).service.rollout;
    let release = |number, spec: &Arc<ServiceSpec>| {
        Arc::new(Release {
            number: TemplateVersion(number),
            spec: spec.clone(),
            returns_to: None,
            by: None,
            job: String::new(),
            at: ClusterTime(1),
            ended: None,
            result: ReleaseResult::Running,
            message: Message::NONE,
            unprepared: false,
            hook_waits: false,
            former_ports: Vec::new(),
            keeps_image: false,
            deployment: None,
            follows_migration: false,
        })
    };
    service.releases = vec![release(1, &first), release(2, &service.spec)];
    service
}

/// Lets the last release of a service have brought version 2 of secret `db`, which is returned.
pub fn with_new_secret(service: &mut Service) -> ItemView {
    let (kind, name, at) = (ItemKind::Secret, "db".to_owned(), ClusterTime(1));
    let mut before = (*service.spec).clone();
    let mount = FileMount { name: name.clone(), version: Some(1), ..FileMount::default() };
    before.template.container.secrets.push(mount);
    service.spec = Arc::new(before.with_version(kind, &name, 2));
    service.previous = Some(Arc::new(before));
    let (by, mounted_by) = (Identity::Manager(MemberId(1)), vec![service.spec.name.clone()]);
    let newest = ItemVersionView {
        number: 2,
        size: 3,
        by,
        at,
        mounted_by,
        kept_for: Vec::new(),
        still_used_by: Vec::new(),
        same_as_newest: false,
    };
    let spec = ItemSpec { kind, name, labels: BTreeMap::new(), template: false };
    ItemView { spec, versions: vec![newest], created: at, updated: at, value: None, hidden: false }
}

pub fn changed() -> Response {
    Response::Changed { answer: Answer::Service { id: ServiceId(1), generation: Generation(5) }, index: 5 }
}

/// A source of logs; without `why` it can be read.
pub fn source(label: &str, why: Option<&str>) -> LogSource {
    LogSource {
        stream: why.is_none().then_some(1),
        task: TaskId(1),
        label: label.into(),
        node: format!("node-of-{label}"),
        missing: why.map(Into::into),
    }
}

/// A cluster of one node with nothing to tell.
pub fn status() -> ClusterStatus {
    ClusterStatus {
        volumes_without_backup: Vec::new(),
        cluster: ClusterId(1),
        settings: Default::default(),
        answered_by: MemberId(1),
        leader: Some(MemberId(1)),
        term: 1,
        applied: 7,
        time: ClusterTime(1),
        members: Vec::new(),
        nodes_ready: (1, 1),
        services: 0,
        tasks_running: (0, 0),
        waiting: Vec::new(),
        confirmed_volumes: Vec::new(),
    }
}
