//! The loop of a manager: inputs in, outputs out.
//!
//! The manager consists of parts with private state. A part may call only the parts that stand
//! before it among the fields of [`Manager`]; to the others it sends a [`Signal`]. This module decides
//! when each part runs.
//!
//! One rule orders everything: an input changes a part, and then [`Manager::settle`] runs until
//! nothing moves. Committed entries are applied first, then the leader works on the resulting
//! state, and its proposals go back to consensus. No step waits for a timer if it can run at once.

mod entries;
mod inputs;
pub(crate) mod status;

use std::time::Duration;

use consensus::Role;
use model::{
    command::Command,
    time::{Instant, Now},
};

use crate::{
    Action, Config, Event, Recovered,
    agents::Agents,
    api::{Api, Parts},
    audit::{Audit, begin_audit},
    auth::Auth,
    effects::{Effects, proposals::Purpose},
    images::Images,
    members::Members,
    pki::Pki,
    raft::{Raft, records::RecoverError},
    routing::Routing,
    scheduler::Scheduler,
    volumes::{Volumes, backups::follow_loads},
};

/// A leader that is woken so much later than it asked for has stood still.
const STALL: Duration = Duration::from_millis(100);

/// One manager.
pub struct Manager {
    effects: Effects,
    raft: Raft,
    audit: Audit,
    pki: Pki,
    members: Members,
    auth: Auth,
    agents: Agents,
    scheduler: Scheduler,
    images: Images,
    routing: Routing,
    volumes: Volumes,
    api: Api,
    /// Inputs were taken since [`Manager::settle`] ran.
    unsettled: bool,
}

impl Manager {
    /// Starts a manager with what its disk has. With an empty disk and [`Config::bootstrap`] it founds
    /// a cluster of one; with an empty disk alone it waits for the leader that admitted it.
    ///
    /// # Errors
    /// What was recovered cannot be used: refuse to start and print why.
    pub fn new(config: Config, recovered: Recovered, now: Now) -> Result<Self, RecoverError> {
        let mut effects = Effects::new(config.member, config.rng_seed);
        let pki = Pki::new(&config);
        let raft = Raft::new(config, &recovered, now, &mut effects)?;
        let mut manager = Self {
            effects,
            raft,
            audit: Audit::default(),
            pki,
            members: Members::default(),
            auth: Auth::default(),
            agents: Agents::default(),
            scheduler: Scheduler::default(),
            images: Images::default(),
            routing: Routing::default(),
            volumes: Volumes::default(),
            api: Api::default(),
            unsettled: false,
        };
        manager.members.tell_revoked_members(&manager.raft, &mut manager.effects);
        manager.settle();
        Ok(manager)
    }

    /// Takes one input. The consequences of clients' and agents' inputs are worked out when actions
    /// are polled, once for all inputs that came meanwhile.
    pub fn handle_event(&mut self, event: Event, now: Now) {
        // These commit no entry and elect nobody, so the next of them finds the same state.
        let can_wait =
            matches!(event, Event::Request { .. } | Event::Cancel { .. } | Event::AgentMessage { .. });
        // Otherwise the end of a session, for example, would discard its last report.
        if self.unsettled && !can_wait && !self.effects.is_halted() {
            self.settle();
        }
        if self.effects.is_halted() {
            return;
        }
        self.advance_to(now);
        self.unsettled = can_wait;
        self.dispatch_event(event);
        self.deliver_signals();
        if !self.unsettled {
            self.settle();
        }
    }

    /// Does what is due. Harmless when nothing is.
    pub fn handle_timeout(&mut self, now: Now) {
        if self.effects.is_halted() {
            return;
        }
        self.advance_to(now);
        self.settle();
    }

    /// The next thing to carry out, in order.
    pub fn poll_action(&mut self) -> Option<Action> {
        if self.unsettled && !self.effects.has_actions() && !self.effects.is_halted() {
            self.settle();
        }
        self.effects.next_action()
    }

    /// When [`handle_timeout`](Self::handle_timeout) is due.
    pub fn poll_timeout(&self) -> Option<Instant> {
        if self.effects.is_halted() {
            return None;
        }
        if self.unsettled {
            return Some(self.raft.now().mono);
        }
        let deadlines = [
            self.raft.next_deadline(),
            self.effects.next_request_deadline(),
            self.pki.keys_deadline(&self.raft),
            self.members.about_deadline(&self.raft, &self.pki, self.api.has_backup_schedule()),
            self.agents.next_deadline(),
            self.api.next_deadline(),
            self.leader_deadline(),
        ];
        deadlines.into_iter().flatten().min()
    }

    /// When [`work_as_leader`](Self::work_as_leader) has something to do.
    fn leader_deadline(&self) -> Option<Instant> {
        if !self.raft.is_leading() || self.raft.store().cluster().is_none() {
            return None;
        }
        let is_restore_pending = self.agents.is_restore_pending(self.raft.store());
        let deadlines = [
            self.audit.sums_deadline(&self.raft, &self.effects),
            self.members.leader_deadline(),
            self.auth.leader_deadline(),
            self.agents.leader_deadline(),
            self.scheduler.leader_deadline(self.raft.space(), &self.effects).filter(|_| !is_restore_pending),
            self.images.leader_deadline(),
            self.routing.leader_deadline(is_restore_pending),
            self.volumes.leader_deadline().filter(|_| !is_restore_pending),
            self.api.leader_deadline().filter(|_| !is_restore_pending),
        ];
        deadlines.into_iter().flatten().min()
    }

    fn advance_to(&mut self, now: Now) {
        // If this process was stopped or starved, the silence of nodes and disks meanwhile is its own.
        let has_stalled = self.poll_timeout().is_some_and(|due| now.mono.since(due) > STALL);
        if has_stalled {
            self.agents.forgive_stall(now.mono.since(self.raft.now().mono));
        }
        self.raft.advance_clock(now, has_stalled);
        self.effects.expire_requests(self.raft.now().mono);
        self.agents.expire_sessions(&self.raft, &mut self.effects, &self.pki);
        self.deliver_signals();
    }

    /// Runs until nothing moves.
    fn settle(&mut self) {
        self.unsettled = false;
        loop {
            let mut moved = false;
            // A leader whose disk hangs hands over before it does anything else.
            self.raft.tend_disk(&mut self.effects);
            while let Some(output) = self.raft.poll_consensus() {
                self.carry_out(output);
                moved = true;
            }
            // After the entries: a leader serves only when it has applied those of earlier terms.
            self.follow_role();
            self.raft.take_due_snapshot(&mut self.effects);
            if self.raft.is_serving() {
                let read_rounds = self.raft.read_rounds();
                self.work_as_leader();
                // Otherwise the round's messages would wait for the next timer.
                moved |= self.raft.read_rounds() != read_rounds;
            }
            // Last, so that all proposals of this round share one write.
            moved |= self.raft.flush_proposals(&mut self.effects);
            moved |= self.deliver_signals();
            if !moved || self.effects.is_halted() {
                break;
            }
        }
        // These only report the final state, so once is enough. A stream ends before it can show
        // an event that its client has lost the right to.
        self.api.end_forbidden_streams(&self.raft, &mut self.effects);
        self.api.serve_watchers(&self.raft, &mut self.effects);
        self.members.tell_peers(&self.raft, &mut self.effects);
        if self.pki.tell_authority(&self.raft, &mut self.effects) {
            self.agents.tell_agents_of_authority(self.raft.store(), &mut self.effects);
        }
        self.pki.tend_keyring(&self.raft, &mut self.effects);
        self.members.tell_about_me(&self.raft, &mut self.effects, &self.pki, self.api.has_backup_schedule());
    }

    /// One round of a leader's work: take in what is known, decide, and tell the nodes.
    fn work_as_leader(&mut self) {
        if self.raft.store().cluster().is_none() {
            return;
        }
        // First what has been observed or has timed out. The log keeps the order of proposals, so
        // decisions are applied after these facts.
        self.members.record_own_address(&self.raft, &mut self.effects, &self.pki);
        begin_audit(&self.raft, &mut self.effects);
        self.agents.expire_nodes(&self.raft, &mut self.effects, &self.pki);
        self.agents.propose_reports(&self.raft, &mut self.effects);
        self.images.expire_registries(&self.raft, &mut self.effects, &self.pki, &mut self.agents);
        self.deliver_signals();
        self.auth.expire_logins(&self.raft, &mut self.effects, &mut self.audit, &mut self.pki);
        self.images.expire_pins(&self.raft, &mut self.agents);
        self.images.pin_as_admitted(&self.raft, &mut self.effects, &self.pki);
        self.routing.look_at_externals(&self.raft, &mut self.effects);

        // Then the changes to workloads. None is made until an admin has confirmed a restore. Moves
        // come before backups, which give way to them.
        let is_restore_pending = self.agents.is_restore_pending(self.raft.store());
        if is_restore_pending {
            self.agents.record_detected_restore(&mut self.raft, &mut self.effects);
        } else {
            self.volumes.move_volumes(
                &self.raft,
                &mut self.effects,
                &self.pki,
                &self.agents,
                &self.scheduler,
            );
            follow_loads(self.raft.store(), &mut self.effects);
            self.volumes.back_up_volumes(&self.raft, &mut self.effects, &self.pki, &self.agents);
            self.routing.order_certificates(&self.raft, &mut self.effects, &self.pki);
            self.scheduler.decide(&self.raft, &mut self.effects, &self.agents);
            self.with_parts(|api, parts| api.deploy_stacks(parts));
            self.with_parts(|api, parts| api.autoscale(parts));
        }

        self.with_parts(|api, parts| api.admit_stacks(parts));

        // The managers' own upkeep and clients' reads go on during a restore too.
        self.members.move_membership(&mut self.raft, &mut self.effects);
        self.pki.move_keys(&self.raft, &mut self.effects, self.routing.is_ordering_certificates());
        self.pki.next_issue(self.raft.store(), &mut self.effects);
        self.audit.note_refusals(&self.raft, &mut self.effects);
        self.with_parts(|api, parts| api.begin_read_round(parts));
        self.agents.tell_managers(self.raft.store(), &mut self.effects);
        self.deliver_signals();
        self.images.grant_pulls(&self.raft, &mut self.effects, &self.pki, &self.agents);

        // Last, the nodes. After a restore, a lease would let a node that missed a failover start
        // its replica on the old copy.
        if self.scheduler.holds_dispatch(is_restore_pending) {
            return;
        }
        self.agents.confirm_leases(&mut self.raft);
        let mut fetches = self.scheduler.open_fetches(self.raft.store());
        fetches.extend(self.volumes.open_fetches());
        self.images.dispatch_fetches(&self.raft, &mut self.effects, &self.pki, &self.agents, fetches);
        // Routes before assignments: those name their networks, and a node that was away may still
        // know a removed network by such a name.
        self.routing.dispatch_routes(&self.raft, &mut self.effects, &self.pki, &self.agents);
        self.agents.dispatch_dirty(&self.raft, &mut self.effects, &self.pki, &mut self.images);
        // After the routes, which carry the challenges.
        self.routing.meet_challenges(&self.raft, &mut self.effects);
    }

    /// Begins and ends the lead, and tells the shell.
    fn follow_role(&mut self) {
        let serving = self.raft.is_serving();
        if self.raft.is_leading() && !(serving && self.raft.lead_term() == self.raft.node().term()) {
            self.end_lead();
        }
        if self.raft.node().role() != Role::Leader {
            self.proposals_lost();
            self.api.refer_parked(&self.raft, &mut self.effects);
            self.agents.redirect_waiting(&self.raft, &mut self.effects, &self.pki);
        }
        if serving && !self.raft.is_leading() {
            self.begin_lead();
        }
        self.deliver_signals();
        self.members.watch_transfer(&self.raft, &mut self.effects);
        self.members.tell_leader(&self.raft, &mut self.effects, serving);
    }

    /// A leader's state is soft: each part begins empty and derives it from the replicated state.
    fn begin_lead(&mut self) {
        self.raft.begin_lead();
        self.members.begin_lead();
        self.auth.begin_lead();
        self.agents.begin_lead(&self.raft);
        self.scheduler.begin_lead(&self.raft);
        self.images.begin_lead();
        self.routing.begin_lead(self.raft.cluster_time());
        self.volumes.begin_lead();
        self.api.begin_lead(self.raft.store());
        self.found_cluster();
        // After an upgrade this comes first: followers judge the leader by its recorded version.
        let own = self.raft.store().member(self.raft.config().member);
        if own.is_some_and(|own| !own.is_unheard() && own.version != self.raft.config().version) {
            self.members.record_own_address(&self.raft, &mut self.effects, &self.pki);
        }
        self.agents.admit_waiting_sessions(&self.raft, &mut self.effects, &self.pki);
        self.with_parts(|api, parts| api.take_parked(parts));
    }

    fn end_lead(&mut self) {
        self.raft.end_lead();
        self.members.end_lead();
        self.scheduler.end_lead();
        self.routing.end_lead();
        self.volumes.end_lead();
        self.images.end_lead(&mut self.effects);
        self.auth.end_lead(&mut self.effects);
        // Before the parts refuse what they still hold: the outcome of a proposed change is unknown.
        self.proposals_lost();
        self.pki.end_lead(&mut self.effects);
        self.audit.end_refusals(&mut self.effects);
        self.agents.end_lead(&self.raft, &mut self.effects, &self.pki);
        self.api.end_reads(&self.raft, &mut self.effects);
        self.api.end_stacks(&self.raft, &mut self.effects);
        self.api.end_held(&mut self.effects);
        self.api.end_data_work(&mut self.effects);
    }

    /// Proposes the first entry of a cluster, unless it is there already.
    fn found_cluster(&mut self) {
        let Some(bootstrap) = self.raft.config().bootstrap.clone() else { return };
        if self.raft.store().cluster().is_some() {
            return;
        }
        let command = self.pki.founding(&self.raft, bootstrap);
        self.effects.propose_own(command, Purpose::Nobody);
        self.effects.propose_own(Command::BeginAudit, Purpose::BeginAudit);
    }

    /// Calls the API part with all the others.
    fn with_parts<T>(&mut self, call: impl FnOnce(&mut Api, &mut Parts<'_>) -> T) -> T {
        let Self { effects, raft, audit, pki, members, auth, agents, images, routing, volumes, api, .. } =
            self;
        call(api, &mut Parts { raft, effects, audit, pki, members, auth, agents, images, routing, volumes })
    }
}
