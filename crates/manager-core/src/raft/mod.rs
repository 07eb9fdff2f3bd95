//! The replicated log and the state that results from it, with this manager's clock and disk. All
//! other parts read the state and the time from here.

mod clock;
mod disk;
pub(crate) mod hashes;
mod log;
pub(crate) mod peer;
pub(crate) mod records;
mod snapshots;
mod time;
mod versions;

use std::{collections::BTreeMap, time::Duration};

use consensus::{ConfChange, Membership, Node, RaftSettings, Role, SnapshotMeta};
use model::{
    id::MemberId,
    time::{Instant, Now},
};
use planted::Bug;
use store::Store;

use crate::{
    Config, Recovered, SpaceState,
    effects::Effects,
    raft::{
        clock::{Stamps, Ticker},
        disk::Disks,
        hashes::{Hashes, Report},
        records::RecoverError,
        snapshots::Snapshots,
    },
};

/// This manager's replica of the cluster's state.
pub(crate) struct Raft {
    config: Config,
    now: Now,
    node: Node,
    store: Store,
    space: SpaceState,
    ticker: Ticker,
    /// The snapshot that is being installed, decoded.
    incoming: Option<(u64, Store)>,
    /// The last entry that was on the disk at the start, or came while catching up. The stamps up
    /// to it say nothing about the present time.
    old_until: u64,
    /// The term of the last applied entry. A leader serves when that is its own term.
    applied_term: u64,
    /// The term of the last applied entry that carried a command; 0 before the first.
    entry_term: u64,
    stamps: Stamps,
    snapshots: Snapshots,
    hashes: Hashes,
    /// When each peer was last heard.
    heard: BTreeMap<MemberId, Instant>,
    disks: Disks,
    /// The number of the last quorum check for reads or leases.
    read_rounds: u64,
    lead: Option<Lead>,
}

/// State that only a serving leader has.
struct Lead {
    term: u64,
    began: Instant,
    reported_hashes: BTreeMap<u64, BTreeMap<MemberId, Report>>,
}

impl Raft {
    /// Opens what was recovered from the disk, or founds a cluster of one manager.
    pub(crate) fn new(
        config: Config,
        recovered: &Recovered,
        now: Now,
        effects: &mut Effects,
    ) -> Result<Self, RecoverError> {
        let empty = recovered.snapshot.is_none() && recovered.entries.is_empty();
        let founding = empty && config.bootstrap.is_some();
        let (mut start, store) = records::start(recovered)?;
        if let Some(found) =
            store.cluster().map(|cluster| cluster.id).filter(|found| *found != config.cluster)
        {
            return Err(RecoverError::OtherCluster { found, expected: config.cluster });
        }
        if founding {
            let membership = Membership::alone(config.member);
            start.snapshot = SnapshotMeta { index: 1, term: 1, membership };
            start.snapshot_bytes = records::encode_state(&store);
        }
        let knobs = &config.knobs;
        let settings = RaftSettings {
            heartbeat_ticks: knobs.heartbeat_ticks,
            election_ticks: knobs.election_ticks,
            election_spread: knobs.election_spread,
            keep_entries: knobs.keep_entries,
            seed: config.rng_seed,
        };
        let applied_term = start.snapshot.term;
        let old_until = recovered.entries.last().map_or(0, |entry| entry.index);
        let founded = founding.then(|| (start.snapshot.clone(), start.snapshot_bytes.clone()));
        let node = Node::new(config.member, settings, start)?;
        let mut raft = Self {
            ticker: Ticker::new(knobs.tick, 2 * knobs.heartbeat_ticks, now.mono),
            stamps: Stamps::default(),
            now,
            node,
            store,
            space: SpaceState::Enough,
            incoming: None,
            old_until,
            applied_term,
            entry_term: 0,
            snapshots: Snapshots::default(),
            hashes: Hashes::default(),
            heard: BTreeMap::new(),
            disks: Disks::default(),
            read_rounds: 0,
            lead: None,
            config,
        };
        if let Some((meta, bytes)) = founded {
            raft.write_founding_snapshot(effects, &meta, bytes);
        }
        if raft.node.membership().voters == Membership::alone(raft.config.member).voters {
            raft.node.campaign();
        }
        Ok(raft)
    }

    pub(crate) fn config(&self) -> &Config {
        &self.config
    }

    pub(crate) fn now(&self) -> Now {
        self.now
    }

    /// The replicated state as applied here.
    pub(crate) fn store(&self) -> &Store {
        &self.store
    }

    /// Puts a copy of the state in its place, on which changes are checked that build on each other. The caller
    /// puts the returned state back before anything else runs.
    pub(crate) fn replace_store(&mut self, copy: Store) -> Store {
        std::mem::replace(&mut self.store, copy)
    }

    /// The consensus node, for its role, term and indices.
    pub(crate) fn node(&self) -> &Node {
        &self.node
    }

    /// The free space on the log's disk.
    pub(crate) fn space(&self) -> SpaceState {
        self.space
    }

    /// What is known of the managers' disks.
    pub(crate) fn disks(&self) -> &Disks {
        &self.disks
    }

    /// Whether this manager does a leader's work.
    pub(crate) fn is_leading(&self) -> bool {
        self.lead.is_some()
    }

    /// The term in which this manager leads; 0 on a follower.
    pub(crate) fn lead_term(&self) -> u64 {
        self.lead.as_ref().map_or(0, |lead| lead.term)
    }

    /// When this manager began to lead; the present on a follower.
    pub(crate) fn lead_began(&self) -> Instant {
        self.lead.as_ref().map_or(self.now.mono, |lead| lead.began)
    }

    pub(crate) fn has_led_for_less_than(&self, time: Duration) -> bool {
        self.is_leading() && self.now.mono < self.lead_began() + time
    }

    /// Whether any peer was heard since this manager started.
    pub(crate) fn has_heard_peers(&self) -> bool {
        !self.heard.is_empty()
    }

    pub(crate) fn begin_lead(&mut self) {
        self.stamps = self.stamps.begin(self.store.time(), self.now);
        self.lead =
            Some(Lead { term: self.node.term(), began: self.now.mono, reported_hashes: BTreeMap::new() });
    }

    pub(crate) fn end_lead(&mut self) {
        self.lead = None;
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        let ticks = self.node.ticks_until_due().map(|ticks| self.ticker.at(ticks));
        ticks.into_iter().chain(self.disks.next_deadline()).min()
    }

    /// Whether this manager leads and has applied all entries of earlier terms. Only then does it
    /// answer, decide and talk to agents.
    pub(crate) fn is_serving(&self) -> bool {
        let applied = self.applied_term == self.node.term() || planted::is(Bug::ServesTooEarly);
        self.node.role() == Role::Leader && applied
    }

    /// Whether this manager serves, and the cluster has been founded.
    pub(crate) fn can_work(&self) -> bool {
        self.is_serving() && self.lead.is_some() && self.store.cluster().is_some()
    }

    /// Moves the clock forward. `has_stalled`: this process was stopped or starved meanwhile.
    pub(crate) fn advance_clock(&mut self, now: Now, has_stalled: bool) {
        if has_stalled {
            self.disks.forgive_stall(now.mono);
        }
        self.now = Now { mono: self.now.mono.max(now.mono), wall: now.wall };
        for _ in 0..self.ticker.take(self.now.mono, self.node.ticks_until_due()) {
            self.node.tick();
        }
    }

    /// Asks a quorum whether this manager still leads. Returns the number that the answer will have.
    pub(crate) fn read_index(&mut self) -> Option<u64> {
        self.node.read_index(self.read_rounds + 1).ok()?;
        self.read_rounds += 1;
        Some(self.read_rounds)
    }

    /// How many read rounds have begun.
    pub(crate) fn read_rounds(&self) -> u64 {
        self.read_rounds
    }

    pub(crate) fn transfer_leader(&mut self, to: MemberId) {
        self.node.transfer_leader(to);
    }

    /// Proposes other voters or learners. Returns whether consensus has taken the proposal.
    pub(crate) fn propose_conf_change(&mut self, change: &ConfChange) -> bool {
        self.node.propose_change(change).is_ok()
    }
}
