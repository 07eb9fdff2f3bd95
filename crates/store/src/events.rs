//! The bounded, resumable stream of events (invariant I18).
//!
//! A watcher names the last revision that it saw and gets everything after it, or is told that the ring has moved on.
//! Never a gap in silence.

use std::sync::Arc;

use imbl::Vector;
use model::{
    event::{Event, Revision},
    time::ClusterTime,
};
use planted::Bug;
use serde::{Deserialize, Serialize};

use crate::{
    Store,
    hash::{Table, object_hash},
};

/// Events kept. A watcher that was away for longer starts again from the objects themselves; at 100 events a second
/// that is 40 s, far beyond a reconnect.
pub const MAX_EVENTS: usize = 4096;

/// After a restore or recovery the log goes on so much further: clients and agents have seen what
/// was lost, under numbers that must not come again with other contents. A busy cluster needs
/// months for as many entries.
pub const INDEX_GAP: u64 = 1_000_000_000;

/// The events between the wanted revision and now are not all kept: read the objects again, then watch from `at`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the events after that revision are no longer kept; the stream goes on after {at}")]
pub struct Resync {
    /// Where the stream stands now; for a watch from zero, the newest event that is no longer kept.
    pub at: Revision,
}

/// The newest [`MAX_EVENTS`] events, in order.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct EventRing {
    /// Oldest first.
    ring: Vector<Arc<Event>>,
    /// The newest event that is no longer kept.
    dropped: Option<Revision>,
}

impl Store {
    /// The newest event; `None` before the first.
    pub fn newest_event(&self) -> Option<&Event> {
        self.events.ring.back().map(|event| &**event)
    }

    /// Whether an event with this revision and time can belong to this state's history. Exact for
    /// the events that are kept; an older one only has to precede them in time.
    pub fn may_have_had_event(&self, revision: Revision, at: ClusterTime) -> bool {
        let EventRing { ring, dropped } = &self.events;
        if dropped.is_some_and(|dropped| revision <= dropped) {
            return ring.front().is_none_or(|oldest| at <= oldest.at);
        }
        ring.binary_search_by(|event| event.revision.cmp(&revision)).is_ok_and(|found| ring[found].at == at)
    }
}

impl EventRing {
    /// Adds the newest event; gives back what the sum of hashes gains.
    pub fn push(&mut self, event: Event) -> u64 {
        let mut gain = object_hash(Table::Event, &event);
        self.ring.push_back(Arc::new(event));
        if self.ring.len() > planted::ring(MAX_EVENTS)
            && let Some(oldest) = self.ring.pop_front()
        {
            gain = gain.wrapping_sub(object_hash(Table::Event, &*oldest));
            self.dropped = Some(oldest.revision);
        }
        gain
    }

    /// The newest revision, zero before the first event.
    pub fn newest(&self) -> Revision {
        self.ring.back().map_or_else(Revision::default, |event| event.revision)
    }

    /// Everything after a revision, or everything kept.
    pub fn after(
        &self,
        after: Option<Revision>,
        applied: u64,
    ) -> Result<impl Iterator<Item = &Event>, Resync> {
        let start = match after {
            None => 0,
            // Zero asks for all that is kept: the stream goes on with the oldest, not at its end.
            Some(seen) if seen == Revision::default() && self.has_dropped(seen) => {
                return Err(Resync { at: self.dropped.unwrap_or_default() });
            }
            Some(seen) if seen.index > applied || self.has_dropped(seen) => {
                return Err(Resync { at: self.newest() });
            }
            Some(seen) => match self.ring.binary_search_by(|event| event.revision.cmp(&seen)) {
                Ok(found) => found + 1,
                // It has seen what a restore or recovery has lost.
                Err(next)
                    if self
                        .ring
                        .get(next)
                        .is_some_and(|it| it.revision.index - seen.index > INDEX_GAP / 2) =>
                {
                    return Err(Resync { at: self.newest() });
                }
                Err(next) => next,
            },
        };
        Ok((start..self.ring.len()).filter_map(|position| self.ring.get(position)).map(|event| &**event))
    }

    fn has_dropped(&self, seen: Revision) -> bool {
        self.dropped.is_some_and(|dropped| seen < dropped) && !planted::is(Bug::RingWrapsSilently)
    }

    /// The sum of the hashes of all kept events.
    pub fn sum(&self) -> u64 {
        self.ring.iter().fold(0, |sum, event| sum.wrapping_add(object_hash(Table::Event, &**event)))
    }

    /// Whether the order and the bound hold.
    pub fn is_ordered(&self) -> bool {
        let mut last = self.dropped;
        self.ring.len() <= MAX_EVENTS
            && self.ring.iter().all(|event| {
                let grows = last.is_none_or(|last| last < event.revision);
                last = Some(event.revision);
                grows
            })
    }
}
