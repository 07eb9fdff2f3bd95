//! The cluster's time, and the freezes that depend on it.

use std::time::Duration;

use model::{
    id::NodeId,
    message,
    request::{ApiError, ErrorCode},
    time::ClusterTime,
};
use store::Store;

use crate::raft::Raft;

impl Raft {
    /// The time that the next entry would get: never before that of an entry, whichever manager's clock it was.
    pub(crate) fn cluster_time(&self) -> ClusterTime {
        self.stamps.peek(self.now)
    }

    /// The state as of now. The store's own time is that of its last entry, which in a quiet
    /// cluster may be from before a freeze began or ended.
    pub(crate) fn present(&self) -> Store {
        self.store.seen_at(self.cluster_time())
    }

    /// Whether a window of a freeze is open for a node now.
    pub(crate) fn is_frozen(&self, node: NodeId) -> bool {
        self.store.freeze_of(node, self.cluster_time()).is_some()
    }

    /// What the cluster's time was so long ago.
    pub(crate) fn time_before(&self, ago: Duration) -> ClusterTime {
        let ago = u64::try_from(ago.as_micros()).unwrap_or(u64::MAX);
        ClusterTime(self.cluster_time().0.saturating_sub(ago))
    }

    /// # Errors
    /// One of the nodes is in a freeze; with what may be done.
    pub(crate) fn not_frozen(
        &self,
        mut nodes: impl Iterator<Item = NodeId>,
        hint: &str,
    ) -> Result<(), ApiError> {
        let frozen = nodes.find(|node| self.is_frozen(*node));
        match frozen.and_then(|node| control::frozen_sentence(&self.present(), node)) {
            Some(why) => Err(ApiError::new(ErrorCode::Frozen, message!(FrozenRefusal { why, hint }))),
            None => Ok(()),
        }
    }

    /// The time against which credentials expire. A follower uses the last entry's, since its clock may
    /// differ from the leader's.
    pub(crate) fn expiry_time(&self) -> ClusterTime {
        if self.lead.is_some() { self.cluster_time() } else { self.store.time() }
    }

    /// Gives out a time that is later than all earlier ones.
    pub(crate) fn take_stamp(&mut self) -> ClusterTime {
        self.stamps.take(self.now)
    }
}
