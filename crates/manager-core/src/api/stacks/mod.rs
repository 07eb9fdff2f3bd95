//! Deploys stacks on the leader. The rules are in [`control::stack`].
//!
//! A request first waits for its image `lookups`. Then `admission` checks all of it, and makes one log entry of the
//! new revision and its first steps. `cursor` takes the later steps. Both run the steps through a `rehearsal`, so
//! that each passes the checks of an ordinary request. All state here is soft: a new leader continues from the
//! stored cursors.

mod admission;
mod cursor;
mod lookups;
mod rehearsal;

use std::collections::VecDeque;

use model::{
    request::{ApiError, Request},
    time::Instant,
};
use store::{Change, Store};

use self::{cursor::Cursors, lookups::Lookups};
use super::autoscaler::Autoscaler;
use crate::{
    api::{Api, Parts},
    effects::{Effects, ask::Ask, proposals::Subject},
    raft::Raft,
};

#[derive(Default)]
pub(super) struct Stacks {
    /// Requests that wait for registries and nodes, or for the stack's previous entry; oldest first.
    requests: VecDeque<(Ask, Lookups)>,
    /// `None` on a follower.
    cursors: Option<Cursors>,
}

impl Api {
    pub(crate) fn begin_lead(&mut self, store: &Store) {
        self.stacks.cursors = Some(Cursors::new(store));
        self.autoscaler = Autoscaler::default();
    }

    pub(crate) fn end_stacks(&mut self, raft: &Raft, effects: &mut Effects) {
        for (ask, _) in std::mem::take(&mut self.stacks).requests {
            effects.reply(ask.handle, Err(raft.refer()));
        }
    }

    pub(crate) fn note_change(&mut self, store: &Store, change: &Change) {
        if let Some(cursors) = &mut self.stacks.cursors {
            cursors.note_change(store, change);
        }
    }

    pub(crate) fn leader_deadline(&self) -> Option<Instant> {
        self.stacks.cursors.as_ref()?.next_deadline().into_iter().chain(self.autoscaler.next_deadline()).min()
    }

    /// Takes the steps of all deployments that are due.
    pub(crate) fn deploy_stacks(&mut self, parts: &mut Parts<'_>) {
        let Stacks { requests, cursors: Some(cursors) } = &mut self.stacks else { return };
        // A busy deployment must not keep the request waiting that supersedes it.
        let is_requested =
            |name: &str| requests.iter().any(|(ask, lookups)| lookups.is_done() && stack_name(ask) == name);
        cursors.advance(parts, is_requested);
    }

    pub(super) fn queue_stack_request(&mut self, parts: &mut Parts<'_>, ask: Ask) {
        let lookups = Lookups::new(parts.raft, &ask);
        self.stacks.requests.push_back((ask, lookups));
    }

    /// Answers or proposes the requests that wait for nothing any more.
    pub(crate) fn admit_stacks(&mut self, parts: &mut Parts<'_>) {
        for (ask, mut lookups) in std::mem::take(&mut self.stacks.requests) {
            if !parts.effects.is_open(ask.handle) {
                continue;
            }
            lookups.ask(parts, &ask);
            let subject = Subject::Stack(stack_name(&ask).to_owned());
            if lookups.is_done() && parts.effects.proposals().has_no_change_of(&subject).is_ok() {
                admission::carry_out(parts, ask, &lookups);
            } else {
                self.stacks.requests.push_back((ask, lookups));
            }
        }
    }

    /// Whether this is no client's request, but a question about an image of a stack.
    pub(crate) fn is_stack_lookup(&self, lookup: &Ask) -> bool {
        self.stacks.requests.iter().any(|(ask, _)| ask.handle == lookup.handle)
    }

    /// A registry or node has answered. `refusal`: it does not have the image.
    pub(crate) fn on_stack_lookup(&mut self, lookup: &Ask, refusal: Option<ApiError>) {
        if let Some((_, lookups)) =
            self.stacks.requests.iter_mut().find(|(ask, _)| ask.handle == lookup.handle)
        {
            lookups.on_answer(&lookup.request, refusal);
        }
    }
}

fn stack_name(ask: &Ask) -> &str {
    match &ask.request {
        Request::Stack(request) => &request.name,
        _ => "",
    }
}
