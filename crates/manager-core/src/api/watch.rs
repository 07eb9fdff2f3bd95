//! Watches: an ordered stream without a gap, or the word that it starts anew.

use std::time::Duration;

use model::{
    access::identity::Identity,
    event::{Event, EventKind, Revision},
    message,
    request::{ApiError, ErrorCode, Reply, Response},
    time::Instant,
};
use store::Store;

use crate::{
    Action,
    api::Api,
    auth::deploy_tokens::events_for,
    effects::{Effects, requests::ByHandle},
    lookup::to_u32,
    raft::Raft,
    views::hidden::shown_to,
};

/// Events of one reply: about a chunk of 64 KiB.
const MAX_EVENTS: usize = 256;
/// Watches at once on one manager; a dashboard needs one.
const MAX_WATCHES: usize = 1_024;
/// From so many watches on, news waits a moment for each of them: the client of a change has its
/// answer before they are told, and what happens meanwhile goes with the same message.
const MANY_WATCHES: u32 = 50;
/// About what it takes to send a watch one message.
const PAUSE_PER_WATCH: Duration = Duration::from_micros(20);

/// A manager that knows no leader for so long may be cut off from others that go on.
const WITHOUT_LEADER: Duration = Duration::from_secs(5);

struct Watch {
    identity: Identity,
    after: Revision,
    until: Option<u64>,
    /// Events of this service only.
    only: Option<String>,
    stack: Option<String>,
    stale: bool,
}

/// The events that a client asks for.
pub(super) struct Span {
    pub(super) after: Option<Revision>,
    pub(super) until: Option<u64>,
    pub(super) stack: Option<String>,
}

/// All open watches.
#[derive(Default)]
pub(crate) struct Watchers {
    open: ByHandle<Watch>,
    served: Revision,
    fresh: bool,
    /// The lowest index at which a watch ends.
    ends: Option<u64>,
    /// When they are told what they have not heard yet.
    pub(super) due: Option<Instant>,
    /// Since when no leader is known, while there are watches.
    leaderless: Option<Instant>,
}

impl Watchers {
    pub(crate) fn remove(&mut self, handle: u64) {
        self.open.remove(&handle);
    }
}

impl Api {
    pub(super) fn begin_watch(
        &mut self,
        raft: &Raft,
        effects: &mut Effects,
        handle: u64,
        Span { after, until, stack }: Span,
        identity: Identity,
        stale: bool,
    ) {
        if self.watchers.open.len() >= MAX_WATCHES {
            let message = message!(TooManyWatches { max: MAX_WATCHES });
            return effects.reply(handle, Err(ApiError::new(ErrorCode::Exhausted, message)));
        }
        effects.lift_deadline(handle);
        let after = after.unwrap_or_else(|| raft.store().revision());
        let (only, own_stack) = events_for(raft.store(), &identity);
        let stack = own_stack.or(stack);
        self.watchers.open.insert(handle, Watch { identity, after, until, only, stack, stale });
        self.watchers.fresh = true;
        // So that a client knows that from here on it misses nothing.
        send_stream(raft, effects, handle, Response::Events(Vec::new()), stale);
    }

    /// Sends every watch what is new. Free when nothing is.
    pub(crate) fn serve_watchers(&mut self, raft: &Raft, effects: &mut Effects) {
        self.end_watches_without_leader(raft, effects);
        let newest = raft.store().revision();
        let same = newest == self.watchers.served && !self.watchers.fresh;
        let ends = self.watchers.ends.is_some_and(|index| index <= raft.node().applied());
        if self.watchers.open.is_empty() || (same && !ends) {
            self.watchers.due = None;
            return;
        }
        let open = to_u32(self.watchers.open.len());
        let pause = if open < MANY_WATCHES { Duration::ZERO } else { PAUSE_PER_WATCH * open };
        if *self.watchers.due.get_or_insert(raft.now().mono + pause) > raft.now().mono {
            return;
        }
        (self.watchers.served, self.watchers.fresh, self.watchers.due) = (newest, false, None);
        let handles: Vec<u64> = self.watchers.open.keys().copied().collect();
        for handle in handles {
            self.serve_watch(raft, effects, handle);
            self.end_watch(raft, effects, handle);
        }
        self.watchers.ends = self.watchers.open.values().filter_map(|watch| watch.until).min();
    }

    /// Their clients would take silence for calm. They resume at another manager, by revision.
    fn end_watches_without_leader(&mut self, raft: &Raft, effects: &mut Effects) {
        if self.watchers.open.is_empty() || raft.node().leader().is_some() {
            self.watchers.leaderless = None;
            return;
        }
        if raft.now().mono < *self.watchers.leaderless.get_or_insert(raft.now().mono) + WITHOUT_LEADER {
            return;
        }
        let ended: Vec<u64> =
            self.watchers.open.iter().filter(|(_, watch)| !watch.stale).map(|(handle, _)| *handle).collect();
        for handle in ended {
            self.end_stream(effects, handle, raft.refer());
        }
    }

    /// Ends a watch that has been told all that it asked for.
    fn end_watch(&mut self, raft: &Raft, effects: &mut Effects, handle: u64) {
        let applied = raft.node().applied();
        let ends = |watch: &Watch| watch.until.is_some_and(|until| until <= applied);
        if self.watchers.open.get(&handle).is_some_and(ends) {
            self.watchers.open.remove(&handle);
            effects.reply(handle, Ok(Reply { response: Response::EventsEnd, index: applied, stale: false }));
        }
    }

    fn serve_watch(&mut self, raft: &Raft, effects: &mut Effects, handle: u64) {
        loop {
            let Some(watch) = self.watchers.open.get_mut(&handle) else { return };
            let response = match raft.store().events_after(Some(watch.after)) {
                Ok(events) => {
                    let last = watch.until.unwrap_or(u64::MAX);
                    let wanted = events.take_while(|event| event.revision.index <= last);
                    let events: Vec<&Event> = wanted.take(MAX_EVENTS).collect();
                    let Some(last) = events.last() else { return };
                    watch.after = last.revision;
                    let only = watch.only.as_deref();
                    let shown = events.into_iter().filter(|event| only.is_none_or(|name| is_of(event, name)));
                    let shown = shown.filter(|event| is_watched(raft.store(), event, watch.stack.as_deref()));
                    let shown: Vec<Event> = shown.cloned().collect();
                    if shown.is_empty() {
                        continue;
                    }
                    shown_to(raft.store(), &watch.identity, Response::Events(shown))
                }
                Err(resync) => {
                    watch.after = resync.at;
                    Response::Resync { at: resync.at }
                }
            };
            let stale = watch.stale;
            send_stream(raft, effects, handle, response, stale);
        }
    }
}

pub(super) fn send_stream(raft: &Raft, effects: &mut Effects, handle: u64, response: Response, stale: bool) {
    let reply = Reply { response, index: raft.node().applied(), stale };
    effects.act(Action::Reply { handle, result: Ok(reply), more: true });
}

/// Whether an event is about the service of that name.
fn is_of(event: &Event, service: &str) -> bool {
    match &event.kind {
        EventKind::Service { name, .. } | EventKind::Rollout { name, .. } | EventKind::Task { name, .. } => {
            name == service
        }
        EventKind::Node { .. }
        | EventKind::Member { .. }
        | EventKind::Network { .. }
        | EventKind::Item { .. }
        | EventKind::Stack { .. }
        | EventKind::Token { .. } => false,
    }
}

/// A watch of a stack gets the events of that stack and of its services. Any other watch gets all but those of stacks.
fn is_watched(store: &Store, event: &Event, stack: Option<&str>) -> bool {
    let Some(stack) = stack else { return !matches!(event.kind, EventKind::Stack { .. }) };
    match &event.kind {
        EventKind::Stack { name, .. } => name == stack,
        EventKind::Service { id, .. }
        | EventKind::Rollout { service: id, .. }
        | EventKind::Task { service: id, .. } => {
            store.service(*id).is_some_and(|service| model::stack::is_of(stack, &service.spec.labels))
        }
        _ => false,
    }
}
