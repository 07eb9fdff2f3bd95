//! Which of an engine's containers and networks are this node's.

use std::collections::HashMap;

use agent_core::engine::labels;
use model::id::{ClusterId, NodeId};

/// Whose containers are ours.
#[derive(Debug, Clone, Copy)]
pub struct Ours {
    /// The cluster.
    pub cluster: ClusterId,
    /// The node.
    pub node: NodeId,
}

impl Ours {
    /// What makes the engine list only those.
    pub fn filters(self) -> HashMap<String, Vec<String>> {
        let labels =
            vec![format!("{}={}", labels::CLUSTER, self.cluster), format!("{}={}", labels::NODE, self.node)];
        HashMap::from([("label".to_owned(), labels)])
    }
}
