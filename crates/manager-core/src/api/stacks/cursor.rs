//! Moves the stored cursors of deployments, one log entry for each stack at a time.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use control::stack::{Executor as _, advance, live, record_images};
use model::{
    cluster::ObjectKind,
    command::{Command, StackChange},
    id::Generation,
    stack::Stack,
    time::Instant,
};
use store::{Change, Store};

use super::rehearsal::Rehearsal;
use crate::{
    SpaceState,
    api::{Parts, changes::announce},
    effects::proposals::Subject,
    scheduler::until,
};

/// The pause after an entry that was rejected.
const AFTER_REJECTION: Duration = Duration::from_millis(100);

pub(super) struct Cursors {
    /// The stacks to look at.
    due: BTreeSet<String>,
    /// The stacks with an active deployment, and when each is due if nothing changes.
    active: BTreeMap<String, Option<Instant>>,
    /// An object is gone, which may have been the last one of any stack.
    is_all_due: bool,
    /// The generation on which each stack's last entry was decided.
    proposed: BTreeMap<String, Generation>,
}

impl Cursors {
    pub(super) fn new(store: &Store) -> Self {
        let due = store.stacks().map(|stack| stack.name.clone()).collect();
        Self { due, active: BTreeMap::new(), is_all_due: false, proposed: BTreeMap::new() }
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.active.values().flatten().min().copied()
    }

    pub(super) fn note_change(&mut self, store: &Store, change: &Change) {
        let stack_of = |id| Some(&store.stack_of(store.service(id)?)?.name);
        match change {
            Change::Stack(name) => drop(self.due.insert(name.clone())),
            Change::Service(id) if store.service(*id).is_some() => self.due.extend(stack_of(*id).cloned()),
            Change::Task(_) if self.active.is_empty() => {}
            Change::Task(id) if let Some(task) = store.task(*id) => {
                self.due
                    .extend(stack_of(task.service).filter(|name| self.active.contains_key(*name)).cloned());
            }
            Change::Task(_) | Change::TaskGone { .. } | Change::Node(_) => {
                self.due.extend(self.active.keys().cloned())
            }
            Change::Service(_) => self.is_all_due = true,
            Change::Cron(id) => self.is_all_due |= store.cron(*id).is_none(),
            Change::Network(id) => self.is_all_due |= store.network(*id).is_none(),
            Change::Object(ObjectKind::Item(kind), name) => {
                self.is_all_due |= store.item(*kind, name).is_none()
            }
            _ => {}
        }
    }

    /// Proposes the next entry of each stack that is due. `is_requested`: a client's request for it goes first.
    pub(super) fn advance(&mut self, parts: &mut Parts<'_>, is_requested: impl Fn(&str) -> bool) {
        let now = parts.raft.now().mono;
        for (name, at) in &mut self.active {
            self.due.extend(at.take_if(|at| *at <= now).map(|_| name.clone()));
        }
        if std::mem::take(&mut self.is_all_due) {
            self.due.extend(parts.raft.store().stacks().map(|stack| stack.name.clone()));
        }
        if self.due.is_empty()
            || parts.raft.space() == SpaceState::Exhausted
            || !parts.raft.runs_one_version()
        {
            return;
        }
        let store = parts.raft.store().clone();
        for name in std::mem::take(&mut self.due) {
            if is_requested(&name)
                || parts.effects.proposals().has_no_change_of(&Subject::Stack(name.clone())).is_err()
            {
                self.due.insert(name);
                continue;
            }
            self.active.remove(&name);
            let proposed = self.proposed.remove(&name);
            let Some(stack) = store.stack(&name) else { continue };
            if proposed == Some(stack.generation) {
                self.active.insert(name, Some(now + AFTER_REJECTION));
            } else if let Some(change) = self.decide(parts, stack) {
                let command = Command::Stack(Box::new(change));
                let purpose = announce(parts, None, &command);
                parts.effects.propose_own(command, purpose);
                self.proposed.insert(name.clone(), stack.generation);
                self.due.insert(name);
            }
        }
    }

    fn decide(&mut self, parts: &mut Parts<'_>, stack: &Stack) -> Option<StackChange> {
        let (newest, store, now) = (stack.newest(), parts.raft.store(), parts.raft.cluster_time());
        let mut change = StackChange::new(stack, &newest.revision.by, store.time());
        if !newest.progress.state.is_active() {
            change.added.extend(record_images(store, stack, now));
            change.forgets = is_gone(store, stack);
            return (change.forgets || !change.added.is_empty()).then_some(change);
        }
        let (mono, mut deployment) = (parts.raft.now().mono, newest.clone());
        let mut rehearsal = Rehearsal::new(parts, &newest.revision);
        let wake_at = advance(&mut rehearsal, &mut deployment, now);
        self.active.insert(stack.name.clone(), wake_at.map(|at| mono + until(now, at)));
        change.forgets = !deployment.progress.state.is_active() && is_gone(rehearsal.store(), stack);
        change.steps = rehearsal.finish();
        change.progress = Some(deployment.progress).filter(|progress| *progress != newest.progress);
        (change.progress.is_some() || !change.steps.is_empty()).then_some(change)
    }
}

fn is_gone(store: &Store, stack: &Stack) -> bool {
    // The first test saves a walk over all services.
    let mut declared = stack.current().revision.services.iter();
    !declared.any(|it| live::service(store, &stack.name, &it.spec.name).is_some())
        && live::is_empty(store, &stack.name)
}
