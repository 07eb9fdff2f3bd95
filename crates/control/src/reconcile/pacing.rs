//! Spreads the replacements for servers that were lost together over time.

use std::time::Duration;

use model::{
    id::NodeId,
    node::{Node, NodeClass, NodeState},
    time::ClusterTime,
};
use store::Store;

/// Servers that go down within this time have probably lost one switch, and return together.
const LOST_TOGETHER: Duration = Duration::from_secs(10);
/// The delay of a node's replacements for each server that was lost just before it, and the limit of their sum.
const PACE: Duration = Duration::from_secs(5);
const MAX_PACE: Duration = Duration::from_secs(60);

/// The servers that are down, in the order in which they went.
pub(crate) struct DownServers(Vec<(ClusterTime, NodeId)>);

impl DownServers {
    /// Linear in the nodes.
    pub(crate) fn new(store: &Store) -> Self {
        let is_down = |node: &&Node| (node.spec.class, node.state) == (NodeClass::Server, NodeState::Down);
        let mut down: Vec<_> = store.nodes().filter(is_down).map(|node| (node.since, node.id)).collect();
        down.sort_unstable();
        Self(down)
    }

    /// How long the replacements of a node wait for those of other nodes.
    pub(super) fn delay_of(&self, node: &Node) -> Duration {
        let first = self.0.partition_point(|(since, _)| *since + LOST_TOGETHER < node.since);
        let own = self.0.partition_point(|other| *other < (node.since, node.id));
        PACE.saturating_mul(u32::try_from(own - first).unwrap_or(u32::MAX)).min(MAX_PACE)
    }
}
