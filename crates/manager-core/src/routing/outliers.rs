//! What routers saw of the replicas that a rollout brings: whether their requests fail, however well the probes answer.
//!
//! Counts stay with the leader, as heartbeats do; what follows from them goes into the log once. A mesh counts from its own
//! beginning. What came before the rollout, or before a person let it go on, does not count.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use model::{
    command::Command,
    id::{NodeId, ServiceId, TaskId},
    message,
    node::{Node, NodeState, session::Seen},
    service::{Rollout, RolloutState, Service, Share, Slot, task::Task},
    time::ClusterTime,
};
use store::Store;

use crate::{
    effects::{Effects, proposals::Purpose},
    raft::Raft,
    routing::Routing,
};

/// Failures that are too few to judge by: clients go away, and a start has its first moments.
pub(super) const FEW: u64 = 10;

/// What a node says before it has been back for so long may be of the time when it was away.
const BACK_FOR: Duration = Duration::from_secs(5);

/// A node through which no request has come for so long does not know that a cause is mended.
const RECENT: Duration = Duration::from_secs(120);

/// What one node's mesh saw of one replica.
#[derive(Debug, Clone, Copy)]
struct Observation {
    /// Of which rollout's time.
    begun: ClusterTime,
    /// What it had counted by then.
    before: Seen,
    latest: Seen,
    /// What it saw of the old replicas while it counted for this new one.
    beside: Tally,
}

/// Requests, and how many of them failed.
#[derive(Debug, Clone, Copy, Default)]
struct Tally {
    requests: u64,
    failures: u64,
}

/// By replica that is watched, what each node's mesh last said of it.
#[derive(Debug, Default)]
pub(crate) struct OutlierStats {
    watched: BTreeMap<TaskId, BTreeMap<NodeId, Observation>>,
    /// Of each replica, what the nodes last said whose meshes have seen it fail, and until when
    /// that says something of the present.
    failing: BTreeMap<TaskId, BTreeMap<NodeId, (Seen, ClusterTime)>>,
}

impl Routing {
    pub(crate) fn on_seen(&mut self, raft: &Raft, effects: &mut Effects, node: NodeId, seen: Vec<Seen>) {
        let time = raft.cluster_time();
        let Some(lead) = &mut self.lead else { return };
        let (store, led) = (raft.store(), raft.now().mono.since(raft.lead_began()));
        lead.outliers.failing.retain(|task, _| store.task(*task).is_some_and(Task::is_active));
        for seen in
            seen.iter().filter(|seen| seen.failures.max(seen.late) > 0 && store.task(seen.task).is_some())
        {
            let known = lead.outliers.failing.entry(seen.task).or_default().entry(node);
            let is_just_back =
                store.node(node).is_some_and(|it| it.state == NodeState::Down || time < it.since + BACK_FOR);
            let until = if is_just_back { time } else { time + RECENT };
            let known = known.or_insert((*seen, until));
            if known.0 != *seen {
                *known = (*seen, until);
            }
        }
        let sights = &mut lead.outliers.watched;
        sights.retain(|task, _| concerned(store, *task).is_some());
        let is_known = |now: &&Seen| sights.get(&now.task).is_some_and(|it| it.contains_key(&node));
        let told_of: BTreeSet<ServiceId> =
            seen.iter().filter(is_known).filter_map(|now| Some(store.task(now.task)?.service)).collect();
        let mut of_old: BTreeMap<ServiceId, Tally> = BTreeMap::new();
        let mut judged = Vec::new();
        for now in seen {
            let Some((task, service, rollout)) = concerned(store, now.task) else { continue };
            let of_task = sights.entry(now.task).or_default();
            // Of one that is older than this leader, nobody knows how the others fared meanwhile.
            let is_new = task.created >= rollout.begun() && time.since(task.created) <= led;
            let known = of_task.get(&node).copied();
            let mut observation = Observation::renewed(known, now, is_new, rollout);
            // A node that was cut off has seen every replica of the others fail.
            let was_away = |it: &Node| {
                it.state == NodeState::Down || (rollout.begun() < it.since && time < it.since + BACK_FOR)
            };
            if task.node != Some(node) && store.node(node).is_some_and(was_away) {
                (observation.before, observation.beside) = (now, Tally::default());
            } else if is_baseline(store, task, service, rollout) {
                let news = match known {
                    Some(known) if known.latest.requests <= now.requests => Tally::between(known.latest, now),
                    // A node tells of a replica that it has known for long only once that one or a
                    // new one fails.
                    None if !is_new && told_of.contains(&service.id) => {
                        Tally { requests: now.failures, failures: now.failures }
                    }
                    _ => Tally::between(observation.before, now),
                };
                let sum = of_old.entry(service.id).or_default();
                *sum = sum.plus(news);
            }
            of_task.insert(node, observation);
            judged.extend(is_watched(task, rollout).then_some((task, service, rollout)));
        }
        judged.sort_by_key(|(task, ..)| task.id);
        judged.dedup_by_key(|(task, ..)| task.id);
        for (task, ..) in &judged {
            let sight = sights.get_mut(&task.id).and_then(|it| it.get_mut(&node));
            if let Some((sight, news)) = sight.zip(of_old.get(&task.service)) {
                sight.beside = sight.beside.plus(*news);
            }
        }
        let judge = |(task, service, rollout)| judge(store, task, service, rollout, sights);
        let faults: Vec<Command> = judged.into_iter().filter_map(judge).collect();
        faults.into_iter().for_each(|command| effects.propose_own(command, Purpose::Nobody));
    }
}

impl OutlierStats {
    /// What a removed node saw counts against no release.
    pub(crate) fn forget_node(&mut self, node: NodeId) {
        for sights in self.watched.values_mut() {
            sights.remove(&node);
        }
    }

    /// Answers of a replica that were too late.
    pub(crate) fn late(&self, task: TaskId) -> u64 {
        self.of(task).map(|(seen, _)| seen.late).sum()
    }

    /// Requests to a replica from nodes for which not one of them went well, none was late, and the
    /// last one is recent.
    pub(super) fn all_failed(&self, task: TaskId, now: ClusterTime) -> u64 {
        let recent = self.of(task).filter(|(_, until)| now < *until).map(|(seen, _)| seen);
        let hopeless = recent.filter(|seen| seen.failures == seen.requests && seen.late == 0);
        hopeless.map(|seen| seen.requests).sum()
    }

    /// The replicas that some node has seen fail.
    pub(super) fn failing(&self) -> impl Iterator<Item = TaskId> {
        self.failing.keys().copied()
    }

    fn of(&self, task: TaskId) -> impl Iterator<Item = &(Seen, ClusterTime)> {
        self.failing.get(&task).into_iter().flat_map(BTreeMap::values)
    }
}

impl Observation {
    fn renewed(known: Option<Self>, latest: Seen, is_new: bool, rollout: &Rollout) -> Self {
        let begun = rollout.begun();
        let none = Seen { requests: 0, failures: 0, late: 0, ..latest };
        let before = match known {
            // It began to count anew.
            Some(known) if known.latest.requests > latest.requests => none,
            Some(known) if known.begun == begun => return Self { latest, ..known },
            Some(known) => known.latest,
            None if is_new => none,
            None => latest,
        };
        Self { begun, before, latest, beside: Tally::default() }
    }
}

impl Tally {
    fn between(before: Seen, latest: Seen) -> Self {
        Self {
            requests: latest.requests.saturating_sub(before.requests),
            failures: latest.failures.saturating_sub(before.failures),
        }
    }

    fn plus(self, more: Self) -> Self {
        Self {
            requests: self.requests.saturating_add(more.requests),
            failures: self.failures.saturating_add(more.failures),
        }
    }
}

/// A replica of a service whose rollout is under way.
fn concerned(store: &Store, id: TaskId) -> Option<(&Task, &Service, &Rollout)> {
    let task = store.task(id).filter(|task| task.is_active() && task.slot != Slot::HOOK)?;
    let service = store.service(task.service)?;
    let rollout = service.rollout.as_ref().filter(|rollout| {
        matches!(rollout.state, RolloutState::Updating | RolloutState::AwaitingPromotion)
    })?;
    Some((task, service, rollout))
}

/// Whether the rollout has brought it, and nobody has spoken of it yet.
fn is_watched(task: &Task, rollout: &Rollout) -> bool {
    task.template == rollout.target && task.fault_since(rollout.begun()).is_none()
}

/// Whether its failures excuse those of new replicas. Not if its own release was never done, and it
/// has failed there or runs the same as they do.
fn is_baseline(store: &Store, task: &Task, service: &Service, rollout: &Rollout) -> bool {
    task.template != rollout.target
        && (service.was_done(task.template) || (task.faulted.is_none() && !store.is_current(task)))
}

/// The word on a replica, once there is one. A new replica may fail as often as the old ones do at the same time, and so much more: what
/// the database costs them all is no fault of the release.
fn judge(
    store: &Store,
    task: &Task,
    service: &Service,
    rollout: &Rollout,
    sights: &BTreeMap<TaskId, BTreeMap<NodeId, Observation>>,
) -> Option<Command> {
    let Share::Percent(most) = service.spec.update.max_errors else { return None };
    let sights = sights.get(&task.id)?;
    let sum =
        |count: fn(&Observation) -> Tally| sights.values().map(count).fold(Tally::default(), Tally::plus);
    let Tally { requests, failures } = sum(|sight| Tally::between(sight.before, sight.latest));
    let exceeds = |percent: u64| failures.saturating_mul(100) > requests.saturating_mul(percent);
    // Mostly this settles it, without a look at all old replicas.
    if failures < FEW || !exceeds(u64::from(most)) {
        return None;
    }
    let old: Vec<&Task> = store
        .replicas_of_service(service.id)
        .filter(|old| old.is_active() && old.template != rollout.target)
        .collect();
    if !old.is_empty() && !old.iter().any(|old| old.observed.is_healthy()) {
        return None;
    }
    let Tally { requests: of_old, failures: failed } = sum(|sight| sight.beside);
    // The last few requests of an old replica must not excuse all that the new one gets after it.
    let usual = failed.saturating_mul(100) / of_old.max(requests).max(1);
    if !exceeds(usual.saturating_add(u64::from(most))) {
        return None;
    }
    let others =
        if failed > 0 { format!(", and {failed} of {of_old} of the release before") } else { String::new() };
    let message = message!(RequestsFailed { failures, requests, others });
    Some(Command::NoteFault { task: task.id, release: rollout.target, message })
}
