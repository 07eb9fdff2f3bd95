//! The overview: what is wrong, since when and why, what is being released, and what runs where;
//! short enough to be asked for after each event. It holds no declarations, so that it can be shown
//! to whoever passes by.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use futures_util::future::join_all;
use model::{
    access::{Extent, Right, UserRole, Verb, Whoami, hidden::hide_output},
    cluster::ObjectKind,
    id::NodeId,
    message,
    node::{NodeClass, NodeState, freeze::FreezeView, unfit_certificate},
    overview::{Level, Manager, Overview, Place, Problem, Released, Replica, Row},
    request::{
        ApiError, Aspect, ClusterStatus, MemberStatus, NodeView, Reply, Request as Question,
        Response as Answer, ServiceRow, ServiceView, TaskFilter, TaskRow, Waiting,
    },
    service::{
        Release, ReleaseResult, Service, Slot,
        cron::cron_of_run,
        rollout::{Promotion, RolloutState},
        task::{Health, TaskState},
    },
    status::{Message, ObjectRef, ReasonCode, SubjectKind},
    time::ClusterTime,
};

use crate::http::Caller;

/// Releases that ended longer ago are history.
const RECENT: u64 = 24 * 3600 * 1_000_000;
/// Of one service at most: a pipeline that fails in a loop does not hide the others.
const RELEASES_OF_ONE: usize = 3;
/// Services whose releases are told, those that changed last: each is looked up for itself.
const SERVICES_WITH_RELEASES: usize = 30;

/// The label by which Docker's tools and `orchctl stack` know what belongs to a stack.
const STACK: &str = "com.docker.stack.namespace";

/// What the managers answer, all at about one moment.
struct Seen {
    index: u64,
    status: ClusterStatus,
    rows: Vec<ServiceRow>,
    tasks: Vec<TaskRow>,
    nodes: Vec<NodeView>,
    /// Nodes that are left alone: until when, and why.
    frozen: BTreeMap<NodeId, (ClusterTime, String)>,
    rights: Vec<Right>,
}

/// Tasks by the name of their service.
struct ByService<'a>(BTreeMap<&'a str, Vec<&'a TaskRow>>);

impl<'a> ByService<'a> {
    fn new(rows: &'a [TaskRow]) -> Self {
        let mut all: BTreeMap<&str, Vec<&TaskRow>> = BTreeMap::new();
        for row in rows {
            all.entry(&row.service).or_default().push(row);
        }
        Self(all)
    }

    fn of(&self, service: &str) -> &[&'a TaskRow] {
        self.0.get(service).map(Vec::as_slice).unwrap_or_default()
    }
}

/// All of it but the releases, as this manager knows it.
///
/// # Errors
/// The cluster's refusal.
pub async fn see(caller: &Caller) -> Result<Overview, ApiError> {
    Ok(Seen::ask(caller).await?.overview())
}

/// All of it.
///
/// # Errors
/// The cluster's refusal.
pub async fn with_releases(caller: &Caller) -> Result<Overview, ApiError> {
    let seen = Seen::ask(caller).await?;
    Ok(Overview { releases: releases(caller, &seen).await, ..seen.overview() })
}

impl Seen {
    async fn ask(caller: &Caller) -> Result<Self, ApiError> {
        let (status, rows, tasks, nodes, freezes, me) = tokio::try_join!(
            // The leader alone knows which managers, disks and requests fail.
            caller.see(Question::GetStatus, true),
            caller.see(Question::ListServices, false),
            caller.see(Question::ListTasks(TaskFilter::default()), false),
            caller.see(Question::ListNodes, false),
            caller.see(Question::List(ObjectKind::Freeze), false),
            caller.see(Question::Whoami, false),
        )?;
        let index = [&rows, &tasks, &nodes].map(|reply| reply.index).into_iter().min().unwrap_or_default();
        let (freezes, me): (Vec<FreezeView>, Whoami) =
            (freezes.response.try_into()?, me.response.try_into()?);
        Ok(Self {
            index,
            status: status.response.try_into()?,
            rows: rows.response.try_into()?,
            tasks: tasks.response.try_into()?,
            nodes: nodes.response.try_into()?,
            frozen: frozen(&freezes),
            rights: me.rights,
        })
    }

    fn overview(&self) -> Overview {
        let Self { status, rows, nodes, rights, .. } = self;
        let tasks = ByService::new(&self.tasks);
        let line_of = |row: &ServiceRow| {
            let own = tasks.of(&row.service.spec.name).iter().copied();
            let own = own.filter(|it| it.task.is_active() || it.task.may_have_container());
            line(row, own.collect(), nodes, rights)
        };
        let mut services: Vec<Row> = rows.iter().map(line_of).collect();
        // Jobs that are over are history.
        services.retain(|row| !row.job || !row.replicas.is_empty());
        services.sort_by(|one, other| one.name.cmp(&other.name));
        let mut sorted: Vec<&NodeView> = nodes.iter().collect();
        // Of a host that was set up anew, the node that joined last is meant.
        sorted.sort_by_key(|view| (&view.node.facts.hostname, Reverse(view.node.joined)));
        let places = sorted.into_iter().map(|view| place(view, &self.frozen, rights)).collect();
        let (problems, cut_off) = (self.problems(&tasks), status.leader.is_none());
        let worst = problems.first().map(|problem| problem.level);
        Overview {
            summary: summary(rows, &problems, cut_off),
            level: if cut_off { Some(Level::Degraded) } else { worst },
            index: self.index,
            time: status.time,
            cut_off,
            managers: status.members.iter().map(manager).collect(),
            problems,
            releases: Vec::new(),
            services,
            nodes: places,
        }
    }

    /// What waits, by what it is about, the worst first.
    fn problems(&self, tasks: &ByService<'_>) -> Vec<Problem> {
        let mut all: BTreeMap<(SubjectKind, &str), Vec<&Waiting>> = BTreeMap::new();
        // Those are of services that are listed.
        for waiting in
            self.status.waiting.iter().filter(|waiting| !matches!(waiting.aspect, Aspect::MoreReplicas(_)))
        {
            all.entry(self.of_cron(&waiting.object)).or_default().push(waiting);
        }
        let mut all: Vec<Problem> =
            all.into_iter().filter_map(|(about, reasons)| self.problem(about, &reasons, tasks)).collect();
        all.sort_by_key(|problem| (problem.level, problem.since));
        all
    }

    /// What is wrong with a run is its cron's problem: alerts and silences name that.
    fn of_cron<'a>(&self, ObjectRef { kind, name }: &'a ObjectRef) -> (SubjectKind, &'a str) {
        let is_it = |row: &ServiceRow| row.service.spec.name == *name && is_run(&row.service);
        if *kind == SubjectKind::Job && self.rows.iter().any(is_it) {
            (SubjectKind::Cron, cron_of_run(name))
        } else {
            (*kind, name)
        }
    }

    /// `None`: it goes on by itself.
    fn problem(
        &self,
        (kind, name): (SubjectKind, &str),
        reasons: &[&Waiting],
        tasks: &ByService<'_>,
    ) -> Option<Problem> {
        let is_service = matches!(kind, SubjectKind::Service | SubjectKind::Job);
        let row = self.rows.iter().find(|row| is_service && row.service.spec.name == name);
        let moves = |waiting: &Waiting| waiting.aspect == Aspect::Rollout;
        // A JVM fails its probes for minutes, in each release. If it never passes, the release
        // fails.
        let is_released = row.is_some_and(|row| row.service.is_rolling() && row.healthy > 0);
        let is_routine =
            |waiting: &&Waiting| moves(waiting) || (is_released && is_starting(tasks.of(name), waiting));
        // A certificate that will end in some days makes no outage of a release.
        let (certificates, others): (Vec<&Waiting>, Vec<_>) =
            reasons.iter().partition(|it| unfit_certificate(&it.why).is_some());
        let goes_on = row.is_some_and(|row| !needs_person(&row.service)) && others.iter().all(is_routine);
        let (row, reasons) = if goes_on { (None, &certificates[..]) } else { (row, reasons) };
        // People switch workstations off. One that was set up anew leaves a node of its name down.
        let is_up = |it: &NodeView| it.node.facts.hostname == name && it.node.state != NodeState::Down;
        if kind == SubjectKind::Node
            && self.is_down(name, NodeClass::Workstation)
            && !self.nodes.iter().any(is_up)
        {
            return None;
        }
        let is_stopping = row.is_some_and(|ServiceRow { service, .. }| {
            let container = &service.spec.template.container;
            service.removing
                && self.status.time < service.updated + container.drain() + container.stop_grace()
        });
        let is_first_start = row
            .is_some_and(|row| is_first_start(&row.service, tasks.of(name), self.status.time))
            && reasons.iter().all(|reason| matches!(reason.aspect, Aspect::Slot(_)));
        // What stands in its way says more than how far the rollout has come.
        let first = reasons.iter().find(|reason| !moves(reason)).or_else(|| reasons.first())?;
        let slot = if let Aspect::Slot(slot) = &first.aspect { Some(slot) } else { None };
        let (own_kind, own) = (first.object.kind, &first.object.name);
        let row = row.filter(|row| row.service.job.is_none());
        let summary = match (row, slot) {
            _ if own_kind != kind => message!(About { subject: first.what }).because(&first.why),
            (Some(row), Some(slot)) => {
                message!(ReplicasUnavailable { ready: row.healthy, desired: row.wanted, slot })
                    .because(&first.why)
            }
            _ => first.why.clone(),
        };
        let of_slot = tasks
            .of(own)
            .iter()
            .filter(|row| slot.is_some_and(|slot| is_slot(slot, row.task.slot, &row.node)));
        let restarts = of_slot.map(|row| row.task.observed.restarts).max();
        let is_refused = reasons.iter().any(|reason| {
            [
                ReasonCode::CertificateExpired,
                ReasonCode::CertificateWrongHost,
                ReasonCode::OldCertificateExpired,
                ReasonCode::MostRequestsFail,
                ReasonCode::NoRequestAnswered,
            ]
            .into_iter()
            .any(|code| reason.why.has(code))
        });
        let level = self.level(kind, name, row).min(if is_refused { Level::Degraded } else { Level::Waits });
        // A notice that has stood for weeks does not date an outage.
        let of_slots =
            reasons.iter().filter(|reason| level != Level::Waits && matches!(reason.aspect, Aspect::Slot(_)));
        let began = of_slots.map(|reason| reason.since).min();
        // The end of a freeze mends neither.
        let is_given_up = reasons.iter().any(|reason| reason.why.is(ReasonCode::GivenUp));
        let may_be_frozen = certificates.is_empty() && !is_given_up;
        Some(Problem {
            level,
            kind: kind.to_string(),
            name: name.to_owned(),
            summary,
            since: began.or_else(|| reasons.iter().map(|reason| reason.since).min())?,
            restarts: restarts.unwrap_or_default(),
            logs: slot.map(|slot| format!("{own}.{slot}")),
            reasons: reasons.iter().copied().cloned().collect(),
            used_by: if kind == SubjectKind::Volume { self.users_of(name) } else { Vec::new() },
            frozen: is_stopping
                || is_first_start
                || (may_be_frozen && self.is_frozen(own_kind, own, tasks.of(own))),
        })
    }

    fn users_of(&self, volume: &str) -> Vec<String> {
        let services = self.rows.iter().map(|row| &row.service);
        let users = services.filter(|it| it.spec.template.container.volumes().any(|own| own == volume));
        let names = users.map(|it| if is_run(it) { cron_of_run(&it.spec.name) } else { &it.spec.name });
        BTreeSet::from_iter(names).into_iter().map(str::to_owned).collect()
    }

    fn is_down(&self, name: &str, class: NodeClass) -> bool {
        let is_it = |view: &NodeView| view.node.facts.hostname == name && view.node.spec.class == class;
        self.nodes.iter().any(|view| is_it(view) && view.node.state == NodeState::Down)
    }

    /// Whether all that fails is on nodes that are left alone.
    fn is_frozen(&self, kind: SubjectKind, name: &str, tasks: &[&TaskRow]) -> bool {
        let fails = |row: &&TaskRow| {
            let healthy = matches!(row.task.observed.health, Health::None | Health::Healthy);
            let serves = row.task.observed.state == TaskState::Running && healthy && !row.node_down;
            row.task.is_active() && !serves
        };
        let nodes: Vec<Option<NodeId>> = match kind {
            SubjectKind::Node => {
                let named = self.nodes.iter().filter(|view| view.node.facts.hostname == name);
                named.map(|view| Some(view.node.id)).collect()
            }
            SubjectKind::Service | SubjectKind::Job => {
                tasks.iter().copied().filter(fails).map(|row| row.task.node).collect()
            }
            _ => Vec::new(),
        };
        !nodes.is_empty() && nodes.iter().all(|node| node.is_some_and(|node| self.frozen.contains_key(&node)))
    }

    fn level(&self, kind: SubjectKind, name: &str, service: Option<&ServiceRow>) -> Level {
        match (kind, service) {
            (_, Some(row)) if let Some(level) = level_of(row) => level,
            (SubjectKind::Node, _) if self.is_down(name, NodeClass::Server) => Level::Degraded,
            (SubjectKind::Manager, _) => Level::Degraded,
            (SubjectKind::Cluster, _) if name == Waiting::RESTORE => Level::Degraded,
            _ => Level::Waits,
        }
    }
}

/// Whether a sentence means this slot, whose task is on `node`: it calls that of a global service
/// by its node's name.
fn is_slot(said: &str, slot: Slot, node: &str) -> bool {
    said == slot.to_string() || (matches!(slot, Slot::Node(_)) && said == node)
}

/// Whether all that a slot waits for is the first success of a replica's probes.
fn is_starting(tasks: &[&TaskRow], waiting: &Waiting) -> bool {
    let starts = |row: &TaskRow| {
        let observed = &row.task.observed;
        let is_first =
            (observed.state, observed.health, observed.restarts) == (TaskState::Running, Health::Starting, 0);
        is_first
            && !observed.message.is_empty()
            && waiting.why.is(ReasonCode::NotStarted)
            && matches!(&waiting.aspect, Aspect::Slot(slot) if is_slot(slot, row.task.slot, &row.node))
    };
    tasks.iter().copied().any(starts)
}

/// Whether a new service is only starting, within the time that it has declared for that.
fn is_first_start(service: &Service, tasks: &[&TaskRow], now: ClusterTime) -> bool {
    let container = &service.spec.template.container;
    let probed = container.probes.startup.as_ref().map(|_| container.probes.start_deadline());
    let allowed =
        probed.max(container.healthcheck.as_ref().map(|check| check.start_period)).unwrap_or_default();
    let starts = |TaskRow { task, node_down, .. }: &TaskRow| {
        (task.observed.state, task.observed.health) == (TaskState::Running, Health::Starting)
            && task.observed.attempts.is_empty()
            && task.created < service.created + allowed
            && now < task.since + allowed
            && !node_down
    };
    let mut unready = tasks
        .iter()
        .filter(|row| row.task.is_active() && (row.node_down || !row.task.observed.is_healthy()))
        .peekable();
    service.rollout.is_none() && unready.peek().is_some() && unready.all(|row| starts(row))
}

fn manager(status: &MemberStatus) -> Manager {
    let MemberStatus { member, leader, reachable, .. } = status;
    Manager {
        name: member.name.clone(),
        leader: *leader,
        reachable: *reachable,
        version: member.version.clone(),
    }
}

fn place(view: &NodeView, frozen: &BTreeMap<NodeId, (ClusterTime, String)>, rights: &[Right]) -> Place {
    let node = &view.node;
    let covers = |role: &UserRole| matches!(role, UserRole::Beamline(label) if label.is_on(node));
    Place {
        name: node.facts.hostname.clone(),
        state: node.state,
        availability: node.spec.availability,
        outdated: view.outdated,
        class: node.spec.class,
        since: node.since,
        frozen: frozen.get(&node.id).cloned(),
        may: allowed(rights, &[Verb::Drain], covers),
    }
}

fn frozen(freezes: &[FreezeView]) -> BTreeMap<NodeId, (ClusterTime, String)> {
    let mut frozen: BTreeMap<NodeId, (ClusterTime, String)> = BTreeMap::new();
    for (view, until) in freezes.iter().filter_map(|view| Some((view, view.open_until?))) {
        let spec = &view.freeze.spec;
        let why = if spec.reason.is_empty() { &spec.name } else { &spec.reason };
        for (node, _) in &view.nodes {
            let known = frozen.entry(*node).or_insert_with(|| (until, why.clone()));
            if known.0 < until {
                *known = (until, why.clone());
            }
        }
    }
    frozen
}

fn line(row: &ServiceRow, mut tasks: Vec<&TaskRow>, nodes: &[NodeView], rights: &[Right]) -> Row {
    let name_of = |id: NodeId| {
        let mut known = nodes.iter().filter(|view| view.node.id == id);
        known.next().map(|view| view.node.facts.hostname.clone())
    };
    let spec = &row.service.spec;
    // Teams know a run by its cron's name.
    let name = if is_run(&row.service) { cron_of_run(&spec.name) } else { &spec.name };
    let covers = |role: &UserRole| matches!(role, UserRole::Team(scope) if scope.covers(name, &spec.labels));
    let verbs: &[Verb] = match row.service.job {
        // A job never changes.
        Some(_) => &[Verb::Logs],
        None => &[Verb::Logs, Verb::Update, Verb::Deploy, Verb::Scale, Verb::Rollback],
    };
    let replica = |row: &&TaskRow| {
        let observed = &row.task.observed;
        Replica {
            slot: match row.task.slot {
                Slot::Node(node) => name_of(node).unwrap_or_else(|| node.to_string()),
                slot @ Slot::Replica(_) => slot.to_string(),
            },
            node: row.node.clone(),
            state: if row.node_down { TaskState::Lost } else { observed.state },
            health: observed.health,
            standby: row.task.stands_by(),
            engine_down: row.engine_down && !row.node_down,
            since: row.task.healthy_since.unwrap_or(row.task.since),
            restarts: observed.restarts,
            message: row.task.pending.as_ref().map_or(&observed.message, |pending| &pending.message).clone(),
        }
    };
    tasks.sort_by_key(|row| (row.task.slot, row.task.created));
    let replicas = tasks.iter().map(replica).collect();
    Row {
        name: spec.name.clone(),
        image: spec.template.container.image.clone(),
        stack: spec.labels.get(STACK).cloned(),
        job: row.service.job.is_some(),
        wanted: row.wanted,
        healthy: row.healthy,
        level: level_of(row),
        may: allowed(rights, verbs, covers),
        replicas,
    }
}

/// How bad the service's `Degraded` condition is, if it holds.
fn level_of(row: &ServiceRow) -> Option<Level> {
    let is_down = row.conditions.have(ReasonCode::NoReplicaAvailable);
    row.conditions.is_degraded().then_some(if is_down { Level::Down } else { Level::Degraded })
}

/// Whether a cron has made it.
fn is_run(service: &Service) -> bool {
    service.job.as_ref().is_some_and(|job| job.cron.is_some())
}

/// Which of these the rights allow on something that `covers` finds in the scope of a role.
fn allowed(rights: &[Right], verbs: &[Verb], covers: impl Fn(&UserRole) -> bool) -> Vec<Verb> {
    let reaches = |extent: &Extent| match extent {
        Extent::All => true,
        Extent::Only(roles) => roles.iter().any(&covers),
        Extent::Nothing => false,
    };
    let allowed = rights.iter().filter(|right| verbs.contains(&right.verb) && reaches(&right.extent));
    allowed.map(|right| right.verb).collect()
}

/// Whether a service has a release that is under way, or came within the last day.
fn is_recent(service: &Service, now: ClusterTime) -> bool {
    let is_over = service
        .rollout
        .as_ref()
        .is_none_or(|rollout| matches!(rollout.state, RolloutState::Done | RolloutState::RolledBack));
    !is_over || now.0.saturating_sub(service.updated.0) < RECENT
}

/// Lists leave releases out, so that each service is asked about for itself.
async fn releases(caller: &Caller, seen: &Seen) -> Vec<Released> {
    let now = seen.status.time;
    let is_told = |row: &&ServiceRow| row.service.job.is_none() && is_recent(&row.service, now);
    let mut changed: Vec<&ServiceRow> = seen.rows.iter().filter(is_told).collect();
    changed.sort_by_key(|row| Reverse(row.service.updated));
    let ask = |row: &ServiceRow| caller.see(Question::GetService(row.service.id.to_string()), false);
    let views = join_all(changed.into_iter().take(SERVICES_WITH_RELEASES).map(ask)).await;
    let told = views.into_iter().map(|view| match view {
        Ok(Reply { response: Answer::Service(view), .. }) => releases_of(&view, now),
        // One that was removed meanwhile has none.
        _ => Vec::new(),
    });
    let mut releases: Vec<Released> = told.flatten().collect();
    releases.sort_by_key(|release| (release.ended.is_some(), Reverse(release.at)));
    releases
}

fn releases_of(view: &ServiceView, now: ClusterTime) -> Vec<Released> {
    let service = &view.service;
    let is_told = |release: &&Arc<Release>| {
        let waits = matches!(release.result, ReleaseResult::Running | ReleaseResult::Paused);
        waits || now.0.saturating_sub(release.at.0) < RECENT
    };
    let told = |release: &Arc<Release>| {
        let rollout = service.rollout.as_ref().filter(|_| release.number == service.template);
        let active = || view.tasks.iter().filter(|task| task.is_active() && task.slot != Slot::HOOK);
        let moved = active().filter(|task| task.template == release.number).count();
        Released {
            service: service.spec.name.clone(),
            number: release.number.0,
            image: release.spec.template.container.image.clone(),
            by: release.by.as_ref().map(ToString::to_string),
            job: release.job.clone(),
            at: release.at,
            ended: release.ended,
            result: release.result,
            state: rollout.map(|rollout| rollout.state),
            message: release.message.clone(),
            replicas: rollout.map(|_| (moved, active().count())),
        }
    };
    let newest = service.releases.iter().rev().filter(is_told);
    newest.take(RELEASES_OF_ONE).map(told).collect()
}

/// Whether its release has stopped until somebody decides.
fn needs_person(service: &Service) -> bool {
    service.rollout.as_ref().is_some_and(|rollout| match rollout.state {
        RolloutState::Paused => true,
        RolloutState::AwaitingPromotion => {
            rollout.holding().is_some_and(|canary| canary.promotion == Promotion::Manual)
        }
        RolloutState::Updating
        | RolloutState::RollingBack
        | RolloutState::Done
        | RolloutState::RolledBack => false,
    })
}

/// Hides what it quotes of containers' output: for those who have not logged in.
pub fn hide_all_output(overview: &mut Overview) {
    let Overview { summary, problems, releases, services, .. } = overview;
    hide_output(summary);
    for problem in problems {
        hide_output(&mut problem.summary);
        problem.reasons.iter_mut().for_each(|reason| hide_output(&mut reason.why));
    }
    releases.iter_mut().for_each(|release| hide_output(&mut release.message));
    let replicas = services.iter_mut().flat_map(|row| &mut row.replicas);
    replicas.for_each(|replica| hide_output(&mut replica.message));
}

fn summary(rows: &[ServiceRow], problems: &[Problem], cut_off: bool) -> Message {
    if cut_off {
        return message!(ClusterWithoutLeader);
    }
    let services = || rows.iter().filter(|row| row.service.job.is_none());
    let count = services().count();
    let serving = services().filter(|row| level_of(row) != Some(Level::Down)).count();
    let serve = match (problems.first(), count) {
        (Some(worst), _) if worst.level < Level::Waits => {
            return message!(About { subject: worst.name }).because(&worst.summary);
        }
        (_, 0) => message!(NoServices),
        _ if serving < count => message!(SomeServicesServe { serving, count }),
        (_, 1) => message!(OnlyServiceServes),
        (_, count) => message!(AllServicesServe { count }),
    };
    match problems {
        [] => serve,
        [only] => serve.and(message!(OneNeedsAttention { name: only.name })),
        [first, more @ ..] => {
            serve.and(message!(SeveralNeedAttention { name: first.name, more: more.len() }))
        }
    }
}

#[cfg(test)]
mod tests {
    use model::{
        id::{CronId, Generation, ServiceId},
        service::{
            ServiceSpec, TemplateVersion,
            job::{CronRunRef, JobPolicy, JobStatus},
        },
    };

    use super::*;

    #[test]
    fn a_crons_team_is_offered_the_logs_of_a_run_and_no_change() {
        let at = ClusterTime(1);
        let service = Service {
            id: ServiceId(1),
            generation: Generation(1),
            spec: Arc::new(ServiceSpec { name: "db-dump-29000000".into(), ..ServiceSpec::default() }),
            template: TemplateVersion(1),
            templates: BTreeMap::new(),
            previous: None,
            pins: BTreeMap::new(),
            rollout: None,
            releases: Vec::new(),
            maintenance: false,
            scaling_steps: Vec::new(),
            vacant: Vec::new(),
            job: Some(JobStatus::begin(
                &JobPolicy::default(),
                at,
                Some(CronRunRef { cron: CronId(1), due: at }),
            )),
            created: at,
            updated: at,
            removing: false,
        };
        let row = ServiceRow {
            service,
            healthy: 1,
            running: 1,
            wanted: 1,
            completed: 0,
            conditions: model::status::Conditions::default(),
        };
        let team: UserRole = "team:db-dump".parse().expect("a role");
        let rights =
            [Verb::Logs, Verb::Scale].map(|verb| Right { verb, extent: Extent::Only(vec![team.clone()]) });
        assert_eq!(line(&row, Vec::new(), &[], &rights).may, [Verb::Logs]);
    }

    #[test]
    fn the_slot_of_a_global_service_is_known_by_its_nodes_name() {
        assert!(is_slot("n1", Slot::Node(NodeId(1)), "n1"));
        assert!(!is_slot("n2", Slot::Node(NodeId(1)), "n1"));
        assert!(is_slot("2", Slot::Replica(2), "n1"));
        assert!(!is_slot("2", Slot::Replica(1), "2"));
    }
}
