//! What the managers remember of a node's copy of a named volume, so that no container starts with
//! an empty or older volume in its place without a confirmation.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{id::NodeId, message, status::Message};

/// The state of a copy. A copy that is present and in order has none.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CopyState {
    /// The copy disappeared from its node, or the node was removed. The state outlasts the volume's
    /// return, because any `docker run -v` creates an empty volume of the same name.
    Lost,
    /// An administrator confirmed that the next container starts with whatever the node has.
    Confirmed,
    /// The copy was lost, and an administrator confirmed that its replica starts on another node.
    Abandoned,
}

/// The states of copies, by volume name and node.
pub type CopyStates = BTreeMap<String, BTreeMap<NodeId, CopyState>>;

/// The command that confirms a fresh start of a volume on a node.
pub fn confirm_command(volume: &str, node: &str) -> String {
    format!("orchctl volume set-home {volume} {node} --confirm {volume}")
}

/// Why a node refuses to create a container.
pub fn missing_message(volume: &str) -> Message {
    message!(VolumeMissingOnNode { volume })
}
