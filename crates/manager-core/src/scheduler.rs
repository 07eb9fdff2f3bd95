//! Runs the control loop on the leader: one batch of decisions at a time.
//!
//! All state here is soft. A new leader starts without it, looks at everything, and reaches the
//! same decisions.

use std::time::Duration;

use control::{Control, Fetch};
use model::{
    access::identity::Identity,
    command::{Command, Decision, Rejection},
    id::NodeId,
    service::{Service, cron::CronStep},
    status::{Message, ReasonCode},
    time::{ClusterTime, Instant},
};
use planted::Rare;
use store::{Change, Store};

use crate::{
    SpaceState,
    agents::Agents,
    effects::{Effects, proposals::Purpose},
    raft::Raft,
};

/// The pause after a batch that was rejected as a whole.
const AFTER_REJECTION: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(crate) struct Scheduler {
    lead: Option<Lead>,
}

/// State that only a leader has.
struct Lead {
    control: Control,
    /// A batch of decisions is proposed and not applied yet.
    deciding: bool,
    /// Something changed since the last decision.
    stale: bool,
    decide_at: Option<Instant>,
    /// A restore is pending, or the first decisions after it are not applied yet.
    is_resuming: bool,
}

impl Scheduler {
    pub(crate) fn begin_lead(&mut self, raft: &Raft) {
        let control = Control::with_fetches().began(raft.cluster_time(), raft.store().time());
        self.lead = Some(Lead { control, deciding: false, stale: true, decide_at: None, is_resuming: false });
    }

    pub(crate) fn end_lead(&mut self) {
        self.lead = None;
    }

    pub(crate) fn note_change(&mut self, change: &Change) {
        if let Some(lead) = &mut self.lead {
            lead.control.mark(change);
            lead.stale = true;
        }
    }

    /// When the next decision is due. While the disk is full nothing is decided; free space comes
    /// as an event.
    pub(crate) fn leader_deadline(&self, space: SpaceState, effects: &Effects) -> Option<Instant> {
        let lead = self.lead.as_ref()?;
        let may_decide = !lead.deciding && space != SpaceState::Exhausted;
        lead.decide_at.filter(|_| may_decide && !effects.proposals().changes_policies())
    }

    /// The state has all that a node has reported.
    pub(crate) fn on_node_reported(&mut self, node: NodeId) {
        if let Some(lead) = &mut self.lead {
            lead.stale |= lead.control.heard(node);
        }
    }

    /// Whether nodes must be told nothing: from a restore until the first decisions after it are applied.
    pub(crate) fn holds_dispatch(&mut self, is_restore_pending: bool) -> bool {
        let Some(lead) = &mut self.lead else { return true };
        lead.is_resuming = is_restore_pending || (lead.is_resuming && lead.deciding);
        lead.is_resuming
    }

    /// Whether a container of the service may still run on a lease.
    pub(crate) fn may_hold_lease_of(&self, raft: &Raft, service: &Service) -> bool {
        self.lead
            .as_ref()
            .is_none_or(|lead| lead.control.may_hold_lease(raft.store(), service, raft.cluster_time()))
    }

    /// The images that rollouts wait for on nodes.
    pub(crate) fn open_fetches(&mut self, store: &Store) -> Vec<Fetch> {
        self.lead.as_mut().map(|lead| lead.control.fetches().open(store)).unwrap_or_default()
    }

    pub(crate) fn on_fetched(&mut self, fetch: Fetch, outcome: Result<ClusterTime, Message>) {
        if let Some(lead) = &mut self.lead {
            lead.control.fetches().settled(fetch, outcome);
        }
        self.note_change(&Change::Service(fetch.service));
    }

    pub(crate) fn on_fetch_delayed(&mut self, fetch: Fetch, why: Message) {
        if let Some(lead) = &mut self.lead {
            lead.control.fetches().delayed(fetch, why);
        }
        self.note_change(&Change::Service(fetch.service));
    }

    /// One batch at a time, as soon as the one before is applied and something has changed or fallen due.
    pub(crate) fn decide(&mut self, raft: &Raft, effects: &mut Effects, agents: &Agents) {
        let store = raft.store();
        let now = raft.cluster_time();
        let mono = raft.now().mono;
        // Which nodes are outdated follows from the managers' recorded versions.
        let own = store.member(raft.config().member);
        if own.is_some_and(|own| own.version != raft.config().version) {
            return;
        }
        let Some(lead) = &mut self.lead else { return };
        let due = lead.stale || lead.decide_at.is_some_and(|at| at <= mono);
        let busy = lead.deciding && !planted::rarely(Rare::DecideTwice);
        // The runs of crons are judged by the policies.
        if busy || !due || raft.space() == SpaceState::Exhausted || effects.proposals().changes_policies() {
            return;
        }
        let nodes = lead.control.nodes_relied_on(store);
        let silent = nodes.into_iter().filter(|node| agents.is_silent(raft, *node)).collect();
        lead.control.set_silent(silent);
        let mut plan = lead.control.decide(store, now, effects);
        lead.stale = false;
        lead.decide_at = plan.wake_at.map(|at| mono + until(now, at));
        if plan.decisions.is_empty() {
            return;
        }
        judge_runs(raft, &mut plan.decisions);
        lead.deciding = true;
        effects.propose_own(Command::Decide(plan.decisions), Purpose::Decide);
    }

    pub(crate) fn on_decided(
        &mut self,
        raft: &Raft,
        effects: &mut Effects,
        command: &Command,
        rejected: &[(usize, Rejection)],
    ) {
        let Some(lead) = &mut self.lead else { return };
        (lead.deciding, lead.stale, lead.is_resuming) = (false, true, false);
        let Command::Decide(decisions) = command else { return };
        if rejected.len() == decisions.len() {
            // Nothing moved: the same look would give the same batch at once.
            (lead.stale, lead.decide_at) = (false, Some(raft.now().mono + AFTER_REJECTION));
        }
        for (position, _) in rejected {
            if let Some(decision) = decisions.get(*position) {
                lead.control.mark(&subject(decision));
            }
        }
        let is_applied = |position: &usize| rejected.iter().all(|(other, _)| other != position);
        for (position, decision) in decisions.iter().enumerate() {
            if let Some(line) = replacement(raft.store(), decision).filter(|_| is_applied(&position)) {
                effects.warn(line);
            }
        }
    }
}

/// The log line for a decision that ends a replica because of a fault.
fn replacement(store: &Store, decision: &Decision) -> Option<String> {
    use ReasonCode::{
        NodeLeftCluster, ReplacedWhileDown, StartedBeforeDependency, TaskEngineDown, TaskNodeDown,
        UnreadyTooLong,
    };
    let (Decision::StopTask { id, reason, .. } | Decision::LoseTask { id, reason, .. }) = decision else {
        return None;
    };
    let faults = [
        NodeLeftCluster,
        ReplacedWhileDown,
        StartedBeforeDependency,
        TaskEngineDown,
        TaskNodeDown,
        UnreadyTooLong,
    ];
    // The cause may quote a container's output, which not every reader of this log may see.
    let fault = reason.reason().filter(|reason| faults.contains(&reason.code()))?;
    let task = store.task(*id)?;
    Some(format!(
        "replica {}.{} (task {id}) is replaced: {fault}",
        store.service(task.service)?.spec.name,
        task.slot
    ))
}

/// Marks the runs of crons that the policies forbid.
fn judge_runs(raft: &Raft, decisions: &mut [Decision]) {
    let (store, actor) = (raft.store(), Identity::Manager(raft.config().member));
    for decision in decisions {
        if let Decision::RunCron { cron, step: CronStep::Start { refusal, .. }, .. } = decision
            && let Some(cron) = store.cron(*cron).filter(|_| store.is_policed())
        {
            *refusal = store.admits_run(&actor, cron).err().map(|rejection| rejection.message());
        }
    }
}

/// How long until a cluster time; a little longer, so that it has come when the timer fires. A
/// minute at most: cluster time runs faster than the timer while it catches up with a clock that
/// was set forward.
pub(crate) fn until(now: ClusterTime, at: ClusterTime) -> Duration {
    at.since(now).min(Duration::from_secs(60)) + Duration::from_millis(1)
}

/// What a rejected decision was about: to be looked at again.
fn subject(decision: &Decision) -> Change {
    match decision {
        Decision::CreateTask { service, .. }
        | Decision::KeepSlots { service, .. }
        | Decision::SetRollout { service, .. }
        | Decision::RollBack { service, .. }
        | Decision::EndJob { service, .. }
        | Decision::RemoveJob { service, .. }
        | Decision::SetFormerHome { service, .. }
        | Decision::DropService { service, .. } => Change::Service(*service),
        Decision::AssignTask { id, .. }
        | Decision::ExplainPending { id, .. }
        | Decision::StopTask { id, .. }
        | Decision::ParkTask { id, .. }
        | Decision::RecallTask { id, .. }
        | Decision::CancelMove { id, .. }
        | Decision::LoseTask { id, .. }
        | Decision::ReapTask { id, .. } => Change::Task(*id),
        Decision::RunCron { cron, .. } => Change::Cron(*cron),
        Decision::DropToken { id } => Change::Token(*id),
    }
}
