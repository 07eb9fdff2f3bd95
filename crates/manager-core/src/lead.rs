//! What a leader does besides answering: decides, registers nodes and their silence, moves the membership on.
//!
//! Everything in [`Lead`] is soft: a new leader starts with none of it, marks everything and reaches the same commands.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use control::{Control, IdSource, Liveness};
use model::{
    command::{Command, Decision, Rejection},
    id::{MemberId, NodeId, ServiceId},
    node::NodeState,
    service::TemplateVersion,
    time::{ClusterTime, Instant},
};
use planted::Rare;
use rand_chacha::{ChaCha8Rng, rand_core::Rng as _};
use store::{Change, Store};

use crate::{
    Manager, SpaceState,
    certificates::Certificates,
    dispatch::{Dirty, Shared},
    externals::Externals,
    fetches,
    hashes::Report,
    joiners::Joiners,
    leases::Leases,
    logins::Logins,
    pins::Pins,
    proposal::Purpose,
    pulls::Pulls,
    registries::Registries,
    restore_guard::RestoreGuard,
    routes::Routes,
    seen::OutlierStats,
    traffic::Counters,
    volume_moves::VolumeMoves,
    volume_plans::VolumePlans,
};

/// A leader's own memory.
pub(crate) struct Lead {
    pub(crate) term: u64,
    pub(crate) began: Instant,
    /// A node has come that has had no session since a restore or recovery.
    pub(crate) is_recovered: bool,
    pub(crate) restore: RestoreGuard,
    pub(crate) control: Control,
    pub(crate) liveness: Liveness,
    pub(crate) dirty: Dirty,
    pub(crate) pins: Pins,
    pub(crate) registries: Registries,
    pub(crate) logins: Logins,
    pub(crate) pulls: Pulls,
    pub(crate) fetches: fetches::Told,
    pub(crate) routes: Routes,
    pub(crate) outliers: OutlierStats,
    pub(crate) traffic: Counters,
    pub(crate) externals: Externals,
    pub(crate) certificates: Certificates,
    /// Containers of templates, shared by all assignments that carry them.
    pub(crate) containers: BTreeMap<(ServiceId, TemplateVersion), Shared>,
    /// Counts the sessions of this term; part of every fence.
    pub(crate) session: u64,
    /// A batch of decisions is on its way.
    deciding: bool,
    /// Something changed since the last decision.
    pub(crate) stale: bool,
    decide_at: Option<Instant>,
    /// Nodes whose silence is being recorded.
    downing: BTreeSet<NodeId>,
    /// Members whose address or version is being recorded.
    pub(crate) about: BTreeSet<MemberId>,
    pub(crate) reported_hashes: BTreeMap<u64, BTreeMap<MemberId, Report>>,
    /// Look at the membership again although nothing changed here: a learner catches up in silence.
    pub(crate) membership_at: Instant,
    /// A step of the data keys is on its way.
    pub(crate) keying: bool,
    pub(crate) joiners: Joiners,
    pub(crate) volume_plans: VolumePlans,
    pub(crate) volume_moves: VolumeMoves,
}

impl Lead {
    pub(crate) fn note(&mut self, change: &Change, store: &Store) {
        self.control.mark(change);
        self.routes.note(change, store);
        self.stale = true;
        self.certificates.stale |= matches!(change, Change::Service(_) | Change::Cluster);
        match change {
            Change::Task(id) => {
                if let Some(task) = store.task(*id) {
                    self.dirty.mark_task(*id, task.node);
                    self.routes.note_task(task, store);
                }
            }
            Change::TaskGone { id, node, .. } => self.dirty.mark_task(*id, *node),
            Change::Node(id) => {
                self.dirty.mark_node(*id);
                if store.node(*id).is_none() {
                    self.outliers.forget_node(*id);
                    self.restore.issuer.invalidate();
                }
            }
            Change::Service(id) => {
                self.dirty.mark_service(*id, store);
                self.pins.service_changed(*id, store);
                let service = store.service(*id);
                self.containers.retain(|(of, template), _| {
                    of != id || service.is_some_and(|service| service.template_of(*template).is_some())
                });
            }
            Change::Cluster => {
                self.registries.declared_anew(&store.default_registry());
                self.restore.issuer.invalidate();
            }
            Change::Member(_) | Change::Token(_) | Change::Network(_) | Change::Cron(_) | Change::Items => {}
        }
    }

    /// Has the control loop look at a service of which the state says nothing new. Unlike
    /// [`note`](Self::note), it does not go through the service's tasks.
    pub(crate) fn look_at(&mut self, service: ServiceId) {
        self.control.mark(&Change::Service(service));
        self.stale = true;
    }

    /// When something falls due. While the disk is full nothing is decided, and so nobody is woken for it: the room that
    /// comes back is an event.
    pub(crate) fn next_deadline(&self, space: SpaceState, is_restore_pending: bool) -> Option<Instant> {
        let decide = self.decide_at.filter(|_| !self.deciding && space != SpaceState::Exhausted);
        let changes = [
            decide,
            self.volume_plans.next_deadline(),
            self.volume_moves.next_deadline(),
            self.certificates.next_deadline(),
        ];
        let mine = [
            changes.into_iter().flatten().min().filter(|_| !is_restore_pending),
            self.liveness.next_deadline(),
            self.pins.next_deadline(),
            self.registries.next_deadline(),
            self.logins.next_deadline(),
            self.pulls.next_deadline(),
            self.externals.next_deadline(),
            Some(self.membership_at),
        ];
        mine.into_iter().flatten().min()
    }
}

/// How often the leader looks whether a learner has caught up.
pub(crate) const MEMBERSHIP_EVERY: Duration = Duration::from_millis(100);

/// The pause after a batch that was rejected as a whole.
const AFTER_REJECTION: Duration = Duration::from_millis(100);

/// What nodes get besides to find a manager that starts alone, as after a restore: they go on
/// dialling those that are gone, and wait 2 s for each of up to four.
const ONLY_MANAGER_GRACE: Duration = Duration::from_secs(8);

/// For so long a question to several nodes waits for the last one, which may have died with the
/// leader.
pub(crate) const LAST_NODE_CONNECTS: Duration = Duration::from_secs(3);

/// Ids of new tasks come from the member's seeded generator.
struct Ids<'a>(&'a mut ChaCha8Rng);

impl IdSource for Ids<'_> {
    fn next(&mut self) -> u64 {
        self.0.next_u64().max(1)
    }
}

impl Manager {
    pub(crate) fn begin_lead(&mut self) {
        self.stamps = self.stamps.begin(self.store.time(), self.now);
        let mut liveness = Liveness::new_leader(&self.store, self.now.mono);
        if self.heard.is_empty() {
            liveness.forgive(ONLY_MANAGER_GRACE);
        }
        self.lead = Some(Lead {
            term: self.node.term(),
            began: self.now.mono,
            is_recovered: false,
            restore: RestoreGuard::default(),
            control: Control::with_fetches().began(self.stamps.peek(self.now), self.store.time()),
            liveness,
            dirty: Dirty::default(),
            pins: Pins::default(),
            registries: Registries::default(),
            logins: Logins::default(),
            pulls: Pulls::default(),
            fetches: fetches::Told::default(),
            routes: Routes::default(),
            outliers: OutlierStats::default(),
            traffic: Counters::new(self.stamps.peek(self.now)),
            externals: Externals::default(),
            certificates: Certificates::default(),
            containers: BTreeMap::new(),
            session: 0,
            deciding: false,
            stale: true,
            decide_at: None,
            downing: BTreeSet::new(),
            about: BTreeSet::new(),
            reported_hashes: BTreeMap::new(),
            membership_at: Instant::ZERO,
            keying: false,
            joiners: Joiners::default(),
            volume_plans: VolumePlans::default(),
            volume_moves: VolumeMoves::default(),
        });
        self.found_cluster();
        // After an upgrade this comes first: followers judge the leader by its recorded version.
        let own = self.store.member(self.config.member);
        if own.is_some_and(|own| !own.is_unheard() && own.version != self.config.version) {
            self.record_own_address();
        }
        self.admit_waiting_sessions();
        self.take_parked();
    }

    pub(crate) fn end_lead(&mut self) {
        self.end_registries();
        self.end_logins();
        self.lead = None;
        self.proposals_lost();
        self.end_making();
        self.end_issuing();
        self.end_refusals();
        self.end_sessions();
        self.end_reads();
        self.leases = Leases::default();
        self.end_held();
        self.end_data_work();
    }

    /// The first entry of a cluster, unless it is there already.
    fn found_cluster(&mut self) {
        let Some(bootstrap) = self.config.bootstrap.clone() else { return };
        if self.store.cluster().is_some() {
            return;
        }
        let command = self.founding(bootstrap);
        self.propose_own(command, Purpose::Nobody);
        self.propose_own(Command::BeginAudit, Purpose::BeginAudit);
    }

    pub(crate) fn work_as_leader(&mut self) {
        if self.store.cluster().is_none() {
            return;
        }
        self.record_own_address();
        self.begin_audit();
        self.expire_nodes();
        self.propose_reports();
        self.expire_registries();
        self.expire_logins();
        self.expire_pins();
        self.pin_as_admitted();
        self.look_at_externals();
        let is_restore_pending = self.is_restore_pending();
        if is_restore_pending {
            self.record_detected_restore();
        } else {
            self.move_volumes();
            self.follow_loads();
            self.back_up_volumes();
            self.order_certificates();
            self.decide();
        }
        self.move_membership();
        self.move_keys();
        self.next_issue();
        self.note_refusals();
        self.begin_read_round();
        self.tell_managers();
        self.grant_pulls();
        let Some(lead) = &mut self.lead else { return };
        lead.restore.is_resuming = is_restore_pending || (lead.restore.is_resuming && lead.deciding);
        // A lease would let a node that missed a failover start its replica on the old copy.
        if lead.restore.is_resuming {
            return;
        }
        self.confirm_leases();
        self.dispatch_fetches();
        // Routes first: assignments name their networks, and a node that was away may still know a
        // removed one by such a name.
        self.dispatch_routes();
        self.dispatch_dirty();
        self.meet_challenges();
    }

    fn expire_nodes(&mut self) {
        let Some(lead) = &mut self.lead else { return };
        if lead.liveness.next_deadline().is_none_or(|at| at > self.now.mono) {
            return;
        }
        let before = lead.liveness.long_patience(self.now.mono);
        let expired = lead.liveness.expired(&self.store, self.now.mono);
        if let (None, Some(patience)) = (before, lead.liveness.long_patience(self.now.mono)) {
            self.warn(format!(
                "most servers are silent at once: no node is taken for down before {patience:?} of silence. Is this machine overloaded, or cut off?"
            ));
        }
        for (id, message) in expired {
            let Some(expected) = self.store.node(id).map(|node| node.generation) else { continue };
            let Some(lead) = &mut self.lead else { return };
            if lead.downing.insert(id) {
                self.close_silent(id, message.as_str());
                self.propose_own(Command::NodeDown { id, expected, message }, Purpose::Down { node: id });
            }
        }
    }

    pub(crate) fn on_down(&mut self, node: NodeId) {
        if let Some(lead) = &mut self.lead {
            lead.downing.remove(&node);
        }
        self.register_if_down(node);
    }

    /// A node that is connected although the state says otherwise (it came back while its silence was being recorded)
    /// registers once more.
    fn register_if_down(&mut self, node: NodeId) {
        let down = self.store.node(node).is_some_and(|node| node.state == NodeState::Down);
        if down {
            self.register_again(node);
        }
    }

    /// One batch at a time, as soon as the one before is applied and something has changed or fallen due.
    fn decide(&mut self) {
        let now = self.stamps.peek(self.now);
        let mono = self.now.mono;
        // Which nodes are outdated follows from the managers' recorded versions.
        let own = self.store.member(self.config.member);
        if own.is_some_and(|own| own.version != self.config.version) {
            return;
        }
        let Some(lead) = &mut self.lead else { return };
        let due = lead.stale || lead.decide_at.is_some_and(|at| at <= mono);
        let busy = lead.deciding && !planted::rarely(Rare::DecideTwice);
        if busy || !due || self.space == SpaceState::Exhausted {
            return;
        }
        let nodes = lead.control.nodes_relied_on(&self.store);
        let silent = nodes.into_iter().filter(|node| self.is_silent(*node)).collect();
        let Some(lead) = &mut self.lead else { return };
        lead.control.set_silent(silent);
        let plan = lead.control.decide(&self.store, now, &mut Ids(&mut self.rng));
        lead.stale = false;
        lead.decide_at = plan.wake_at.map(|at| mono + until(now, at));
        if plan.decisions.is_empty() {
            return;
        }
        lead.deciding = true;
        self.propose_own(Command::Decide(plan.decisions), Purpose::Decide);
    }

    pub(crate) fn on_decided(&mut self, command: &Command, rejected: &[(usize, Rejection)]) {
        let Some(lead) = &mut self.lead else { return };
        (lead.deciding, lead.stale, lead.restore.is_resuming) = (false, true, false);
        let Command::Decide(decisions) = command else { return };
        if rejected.len() == decisions.len() {
            // Nothing moved: the same look would give the same batch at once.
            (lead.stale, lead.decide_at) = (false, Some(self.now.mono + AFTER_REJECTION));
        }
        for (position, _) in rejected {
            if let Some(decision) = decisions.get(*position) {
                lead.control.mark(&subject(decision));
            }
        }
    }
}

/// How long until a cluster time; a little longer, so that it has come when the timer fires. A
/// minute at most: cluster time runs faster than the timer while it catches up with a clock that
/// was set forward.
fn until(now: ClusterTime, at: ClusterTime) -> Duration {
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
