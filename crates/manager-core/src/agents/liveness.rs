//! Which nodes are connected, which are about to connect, and which have fallen silent.

use std::time::Duration;

use control::NODES_CONNECT;
use model::{
    command::Command,
    id::NodeId,
    message,
    node::NodeState,
    request::{ApiError, ErrorCode},
    status::Message,
};
use store::Store;

use crate::{
    agents::{
        Agents,
        session::{Open, State},
    },
    effects::{Effects, proposals::Purpose},
    pki::Pki,
    raft::Raft,
};

/// For so long a question to several nodes waits for the last one, which may have died with the
/// leader.
pub(super) const LAST_NODE_CONNECTS: Duration = Duration::from_secs(3);

/// For so long work waits for an agent that may be restarting. Less than clients ask again, so that
/// they hear a refusal if it stays away.
const AGENT_RETURNS: Duration = Duration::from_secs(10);

impl Agents {
    /// Whether a node is ready, and may not have found this manager yet: its lead is new.
    fn is_reconnecting(&self, raft: &Raft, node: Option<NodeId>) -> bool {
        let is_ready = node.is_some_and(|node| raft.store().is_node_ready(node));
        let is_new = raft.has_led_for_less_than(NODES_CONNECT);
        is_ready && is_new && self.connection_of(node).is_none()
    }

    /// Whether a node that is not connected is likely to be in a moment: the lead is new, or it is
    /// ready and was heard lately, as when its agent restarts.
    pub(crate) fn is_coming(&self, raft: &Raft, node: NodeId) -> bool {
        let silence = self.lead.as_ref().and_then(|lead| lead.liveness.silence(node, raft.now().mono));
        let is_restarting =
            raft.store().is_node_ready(node) && silence.is_some_and(|silence| silence < AGENT_RETURNS);
        self.is_reconnecting(raft, Some(node)) || (is_restarting && self.connection_of(Some(node)).is_none())
    }

    /// Whether a question to these nodes is better asked now than in a moment.
    ///
    /// # Errors
    /// Some have not found this leader yet; clients ask again.
    pub(crate) fn have_reconnected(
        &self,
        raft: &Raft,
        nodes: impl Iterator<Item = NodeId> + Clone,
    ) -> Result<(), ApiError> {
        let late = nodes.clone().filter(|node| self.is_reconnecting(raft, Some(*node))).count();
        let is_early = raft.has_led_for_less_than(LAST_NODE_CONNECTS);
        if late > 0 && (is_early || late == nodes.count()) {
            return Err(ApiError::new(ErrorCode::Unavailable, message!(NodesNotReconnected)));
        }
        Ok(())
    }

    /// The refusal of work on a node that is not connected. Clients ask again while it reconnects.
    pub(crate) fn not_connected(&self, raft: &Raft, node: Option<NodeId>, message: Message) -> ApiError {
        let is_coming = node.is_some_and(|node| self.is_coming(raft, node));
        ApiError::new(if is_coming { ErrorCode::Unavailable } else { ErrorCode::Conflict }, message)
    }

    fn agent_of(&self, node: Option<NodeId>) -> Option<(u64, &Open)> {
        let connection = *self.sessions.by_node.get(&node?)?;
        match &self.sessions.by_connection.get(&connection)?.state {
            State::Open(open) => Some((connection, open)),
            _ => None,
        }
    }

    /// The connection of a node whose agent has been welcomed.
    pub(crate) fn connection_of(&self, node: Option<NodeId>) -> Option<u64> {
        self.agent_of(node).map(|(connection, _)| connection)
    }

    /// The connection of a node, even if its agent has not been welcomed yet.
    pub(crate) fn latest_connection(&self, node: NodeId) -> Option<u64> {
        self.sessions.by_node.get(&node).copied()
    }

    /// The nodes that have a connection, by id.
    pub(crate) fn connected_nodes(&self) -> impl Iterator<Item = NodeId> {
        self.sessions.by_node.keys().copied()
    }

    /// Does not count the time for which this process stood still as silence of the nodes.
    pub(crate) fn forgive_stall(&mut self, stall: Duration) {
        if let Some(lead) = &mut self.lead {
            lead.liveness.forgive(stall);
        }
    }

    /// A ready node that this leader would never find down; there is none. For the simulator: linear in
    /// the nodes.
    pub(crate) fn node_without_lease(&self, raft: &Raft) -> Option<NodeId> {
        let liveness = &self.lead.as_ref()?.liveness;
        let ready = raft.store().nodes().filter(|node| node.state == NodeState::Ready);
        ready.map(|node| node.id).find(|id| liveness.silence(*id, raft.now().mono).is_none())
    }

    pub(crate) fn expire_nodes(&mut self, raft: &Raft, effects: &mut Effects, pki: &Pki) {
        let Some(lead) = &mut self.lead else { return };
        if lead.liveness.next_deadline().is_none_or(|at| at > raft.now().mono) {
            return;
        }
        let before = lead.liveness.long_patience(raft.now().mono);
        let expired = lead.liveness.expired(raft.store(), raft.now().mono);
        if let (None, Some(patience)) = (before, lead.liveness.long_patience(raft.now().mono)) {
            effects.warn(format!(
                "most servers are silent at once: no node is taken for down before {patience:?} of silence. Is this machine overloaded, or cut off?"
            ));
        }
        for (id, message) in expired {
            let Some(expected) = raft.store().node(id).map(|node| node.generation) else { continue };
            let Some(lead) = &mut self.lead else { return };
            if lead.downing.insert(id) {
                self.close_silent(raft, effects, pki, id, message.as_str());
                effects.propose_own(Command::NodeDown { id, expected, message }, Purpose::Down { node: id });
            }
        }
    }

    pub(crate) fn on_down(&mut self, store: &Store, effects: &mut Effects, node: NodeId) {
        if let Some(node) = store.node(node).filter(|node| node.state == NodeState::Down) {
            effects.warn(format!("node {} is down: {}", node.facts.hostname, node.message));
        }
        if let Some(lead) = &mut self.lead {
            lead.downing.remove(&node);
        }
        self.register_if_down(store, effects, node);
    }

    /// A node that is connected although the state says otherwise (it came back while its silence was being recorded)
    /// registers once more.
    fn register_if_down(&mut self, store: &Store, effects: &mut Effects, node: NodeId) {
        let down = store.node(node).is_some_and(|node| node.state == NodeState::Down);
        if down {
            self.register_again(effects, node);
        }
    }

    /// Whether a node has no session, or has missed several heartbeats.
    pub(crate) fn is_silent(&self, raft: &Raft, node: NodeId) -> bool {
        let Some(lead) = &self.lead else { return false };
        let Some((_, open)) = self.agent_of(Some(node)) else { return true };
        lead.liveness.silence(node, raft.now().mono).is_some_and(|silence| silence > 3 * open.heartbeat)
    }
}
