//! Leases: containers that run only while managers confirm this node, at most one of a slot in the
//! whole cluster.
//!
//! The agent asks for all of them every second. A lease lasts from the time at which it asked, not
//! from the answer, by its own clock. Before a lease ends the container is asked to stop; whoever
//! is still there at its end is killed by the watchdog, which knows the ends of all leases and
//! outlives the agent. Without a lease no such container starts.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use model::{id::TaskId, message, node::session::AgentMessage, time::Instant};

use crate::{action::Action, agent::Agent, container::Phase, task::Task};

/// From one question to the next.
const EVERY: Duration = Duration::from_secs(1);
/// Questions remembered: an answer to an older one says little.
const MAX_ASKED: usize = 16;
/// Between the end of the stop grace period and that of the lease, for the engine.
const SPARE: Duration = Duration::from_secs(1);

/// What was asked.
#[derive(Debug, Default)]
pub(crate) struct Leases {
    /// The newest questions, with when they were asked.
    asked: VecDeque<(u64, Instant)>,
    number: u64,
    /// When to ask again; `None`: as soon as there is somebody to ask.
    ask_at: Option<Instant>,
}

impl Leases {
    /// When to be woken.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.ask_at
    }
}

impl Task {
    pub(crate) fn lease(&self) -> Option<Duration> {
        self.spec()?.lease
    }

    /// When its container is asked to stop unless the lease is renewed; `None`: it has no lease, or
    /// another life of the agent got it.
    pub(crate) fn lease_stops_at(&self) -> Option<Instant> {
        let grace = self.spec()?.stop_grace() + SPARE;
        Some(Instant(self.leased_until?.0.saturating_sub(crate::task::nanos(grace))))
    }

    /// Whether it has none, or enough of it to start.
    pub(crate) fn may_start(&self, now: Instant) -> bool {
        self.lease().is_none() || self.lease_stops_at().is_some_and(|at| now < at)
    }

    /// Whether a container that ends now ends for want of a lease.
    pub(crate) fn lacks_lease(&self, now: Instant) -> bool {
        self.lease().is_some() && !self.may_start(now)
    }
}

impl Agent {
    /// Asks when it is time. An agent that was not told yet what is wanted does not ask: it may
    /// hold what others have by now.
    pub(crate) fn ask_for_leases(&mut self, now: Instant) {
        let is_leased = |task: &Task| task.lease().is_some() && !task.is_over();
        let asks = self.confirmed && self.session.open().is_some();
        if !asks || !self.tasks.values().any(is_leased) {
            self.leases.ask_at = None;
            return;
        }
        if self.leases.ask_at.is_some_and(|at| at > now) {
            return;
        }
        let leases = &mut self.leases;
        leases.ask_at = Some(now + EVERY);
        leases.number += 1;
        leases.asked.push_back((leases.number, now));
        if leases.asked.len() > MAX_ASKED {
            leases.asked.pop_front();
        }
        let number = leases.number;
        self.tell(AgentMessage::RenewLeases { number });
    }

    pub(crate) fn leases_renewed(&mut self, number: u64) {
        let question = self.leases.asked.iter().find(|(own, _)| *own == number);
        let Some((_, asked)) = question.copied() else { return };
        self.leases.asked.retain(|(own, _)| *own > number);
        for (id, task) in &mut self.tasks {
            if let Some(lease) = task.lease() {
                task.leased_until = task.leased_until.max(Some(asked + lease));
                self.dirty.insert(*id);
            }
        }
        self.tell_watchdog();
    }

    /// When the containers that run, or are about to, must have ended.
    pub(crate) fn tell_watchdog(&mut self) {
        let mut ends = BTreeMap::new();
        for task in self.tasks.values() {
            let Some(end) = task.leased_until else { continue };
            let there = task.containers.iter().filter(|(_, container)| container.phase != Phase::Ended);
            // An engine that hangs has listed none, and the last agent's time for it is running out.
            let remembered = Some(&task.observed.container).filter(|id| !task.verified && !id.is_empty());
            ends.extend(there.map(|(id, _)| id).chain(remembered).map(|id| (id.clone(), end)));
        }
        self.actions.push_back(Action::Leases(ends));
    }

    /// Whether a container may start.
    pub(crate) fn has_lease(&mut self, id: TaskId, now: Instant) -> Result<(), Option<Instant>> {
        let Some(task) = self.tasks.get_mut(&id).filter(|task| !task.may_start(now)) else { return Ok(()) };
        task.observed.message = message!(WaitsForOwnLease);
        self.starts.release(id);
        self.note_wait(id, now);
        // Its renewal looks at the task again.
        Err(None)
    }
}
