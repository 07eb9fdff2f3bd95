//! Entries on their way through consensus: proposed, written and applied.

use consensus::{Output, SnapshotMeta};
use model::command::Entry;
use planted::Bug;
use proto::codec::Message as _;
use store::Applied;

use crate::{
    Persist,
    effects::Effects,
    raft::{Raft, records},
};

impl Raft {
    /// Proposes the queued entries, unless a write of entries is under way. Returns whether anything
    /// was proposed.
    pub(crate) fn flush_proposals(&mut self, effects: &mut Effects) -> bool {
        if !self.is_serving() || self.node.is_writing() || !effects.proposals().has_queued() {
            return false;
        }
        // A manager of an earlier release judges every entry when it applies it, so all have to.
        let is_admitted = self.runs_one_version();
        effects.propose_batch(
            |entry| (entry.at, entry.is_admitted) = (self.stamps.take(self.now), is_admitted),
            |batch| self.node.propose(batch).ok(),
        )
    }

    /// The next output of consensus.
    pub(crate) fn poll_consensus(&mut self) -> Option<Output> {
        self.node.poll()
    }

    /// Replaces the state with the leader's snapshot.
    pub(crate) fn install_snapshot(&mut self, restored: &consensus::Restored) {
        let (index, state) = self.incoming.take().expect("a snapshot is decoded before it is installed");
        assert_eq!(index, restored.index, "the snapshot decoded last is the one installed");
        self.store = state;
        self.applied_term = restored.term;
        self.snapshots.restart();
    }

    /// Applies a committed command to the state. An unreadable one halts the manager.
    pub(crate) fn apply_entry(
        &mut self,
        effects: &mut Effects,
        index: u64,
        term: u64,
        bytes: &[u8],
    ) -> Option<(Entry, Applied)> {
        let entry = match Entry::from_bytes(bytes) {
            Ok(entry) => entry,
            Err(error) => {
                effects.halt(format!(
                    "entry {index} of the log cannot be read: {error}. Upgrade this manager to the version of the others"
                ));
                return None;
            }
        };
        if planted::is(Bug::AppliedSavedEarly) && self.store.applied() == self.node.snapshot_index().max(2) {
            return None;
        }
        if index > self.old_until && self.lead.is_none() {
            self.stamps.hear(entry.at, self.now);
        }
        let applied = self.store.apply(index, &entry);
        self.entry_term = term;
        Some((entry, applied))
    }

    /// Counts an entry after all parts have seen it.
    pub(crate) fn finish_entry(&mut self, effects: &mut Effects, index: u64, term: u64, size: u64) {
        self.applied_term = term;
        self.snapshots.count(size);
        self.hash_if_due(effects, index);
    }

    /// The shell has made a write durable.
    pub(crate) fn on_persisted(&mut self, sequence: u64) {
        self.disks.persisted(sequence, self.now.mono);
        self.node.persisted(sequence);
    }

    pub(crate) fn on_disk_tried(&mut self) {
        self.disks.tried(self.now.mono);
    }

    pub(super) fn write_founding_snapshot(
        &mut self,
        effects: &mut Effects,
        meta: &SnapshotMeta,
        bytes: bytes::Bytes,
    ) {
        // Sequence 0 comes before all writes of consensus. Nothing waits for it: consensus waits for its
        // own first write, which follows it.
        self.persist(
            effects,
            Persist {
                sequence: 0,
                hard_state: None,
                truncate_from: None,
                entries: Vec::new(),
                snapshot: Some(records::blob(meta, bytes)),
                reset_log: true,
                must_sync: true,
            },
        );
    }
}
