//! The records that are kept, each chained to the one before.

use std::sync::Arc;

use imbl::Vector;
use model::{
    audit::{Broken, Link, Record},
    id::ClusterId,
};
use planted::Bug;
use serde::{Deserialize, Serialize};

use crate::hash::{Table, object_hash};

/// Bytes of records that are kept, by the chain's own encoding: some 15,000 records. They lie in the state and in every
/// snapshot; who needs more exports them.
pub const MAX_AUDIT_BYTES: usize = 4 << 20;

/// What a record takes beside its encoding: its two hashes, and the list's own.
const BESIDE: u64 = 128;

/// Records whose chain is checked after every step of a test.
const NEWEST: usize = 16;

/// What is kept of the audit.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Audit {
    /// Before the oldest record; `None`: the audit has not begun.
    anchor: Option<Link>,
    /// Oldest first, chained to the anchor.
    records: Vector<Arc<Record>>,
}

impl Audit {
    pub fn is_begun(&self) -> bool {
        self.anchor.is_some()
    }

    /// The oldest place that is known, and the newest.
    pub fn ends(&self) -> Option<(Link, Link)> {
        let anchor = self.anchor?;
        let newest = self.records.back().map(|record| Link { number: record.number, hash: record.hash });
        Some((anchor, newest.unwrap_or(anchor)))
    }

    /// The records after a number.
    pub fn after(&self, number: u64) -> impl Iterator<Item = &Record> {
        let first = self.records.front().map_or(1, |record| record.number);
        let skip = usize::try_from(number.saturating_add(1).saturating_sub(first)).unwrap_or(usize::MAX);
        let start = skip.min(self.records.len());
        (start..self.records.len()).filter_map(|place| self.records.get(place)).map(|record| &**record)
    }

    /// The chain as it is kept.
    ///
    /// # Errors
    /// The first record that is not as it was written.
    pub fn verify(&self) -> Result<(), Broken> {
        let Some(anchor) = self.anchor else { return Ok(()) };
        anchor.follow_all(self.records.iter().map(|record| &**record)).map(drop)
    }

    /// As [`verify`](Self::verify), for the end of the chain.
    pub fn verify_newest(&self) -> Result<(), Broken> {
        let mut newest = self.records.iter().rev().take(NEWEST).map(|record| &**record).collect::<Vec<_>>();
        newest.reverse();
        let Some(first) = newest.first() else { return Ok(()) };
        let before = Link { number: first.number - 1, hash: first.previous };
        let whole = newest.len() == self.records.len();
        self.anchor.filter(|_| whole).unwrap_or(before).follow_all(newest).map(drop)
    }

    pub fn bytes(&self) -> u64 {
        self.records.iter().map(|record| record.size() + BESIDE).sum()
    }

    /// Stands for all records: the head's hash covers each.
    pub fn sum(&self) -> u64 {
        self.ends().map_or(0, |ends| object_hash(Table::Audit, &ends))
    }

    pub(super) fn begin(&mut self, cluster: ClusterId) {
        self.anchor = Some(Link::genesis(cluster));
    }

    /// Adds a record behind the newest, and returns its size.
    pub(super) fn push(&mut self, mut record: Record) -> u64 {
        let Some((_, head)) = self.ends() else { return 0 };
        head.seal(&mut record);
        let size = record.size() + BESIDE;
        self.records.push_back(Arc::new(record));
        size
    }

    /// Drops the oldest records until so many bytes are gone; returns how many are.
    pub(super) fn drop_oldest(&mut self, bytes: u64) -> u64 {
        let mut gone = 0;
        while gone < bytes
            && let Some(oldest) = self.records.pop_front()
        {
            gone += oldest.size() + BESIDE;
            if !planted::is(Bug::AuditAnchorLost) {
                self.anchor = Some(Link { number: oldest.number, hash: oldest.hash });
            }
        }
        gone
    }
}
