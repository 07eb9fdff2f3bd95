//! Leases of containers: an agent asks, and is answered when a majority still has this leader and
//! its node is ready.
//!
//! Nothing of it enters the log. A lease lasts from the time at which the agent asked. What this
//! leader had proposed by then, such as that the node is down, is applied before it answers, and no
//! later leader was elected before the agent asked. So whoever reads in the state since when a node
//! is down knows that every lease began before that.

use model::{
    id::NodeId,
    node::{NodeState, session::ManagerMessage},
};

use crate::{Action, agents::Agents, effects::Effects, raft::Raft};

/// One agent's question.
#[derive(Debug, Clone, Copy)]
struct Asked {
    connection: u64,
    node: NodeId,
    number: u64,
}

/// Those that are confirmed together.
#[derive(Debug)]
struct Round {
    number: u64,
    /// What must be applied before they are answered.
    index: u64,
    confirmed: bool,
    asked: Vec<Asked>,
}

/// The questions that were not answered yet.
#[derive(Debug, Default)]
pub(crate) struct Leases {
    next: Vec<Asked>,
    round: Option<Round>,
}

impl Leases {
    pub(crate) fn asked(&mut self, connection: u64, node: NodeId, number: u64) {
        // The newest question of a session is enough.
        self.next.retain(|asked| asked.connection != connection);
        self.next.push(Asked { connection, node, number });
    }

    /// A majority has this leader.
    pub(crate) fn confirmed(&mut self, number: u64, index: u64) {
        if let Some(round) = self.round.as_mut().filter(|round| round.number == number) {
            (round.confirmed, round.index) = (true, round.index.max(index));
        }
    }
}

impl Agents {
    /// Asks the others who leads, for all agents that wait.
    pub(crate) fn confirm_leases(&mut self, raft: &mut Raft) {
        if self.leases.round.is_some() || self.leases.next.is_empty() || self.awaits_nodes_after_restore(raft)
        {
            return;
        }
        if let Some(number) = raft.read_index() {
            let asked = std::mem::take(&mut self.leases.next);
            let index = raft.node().last_index();
            self.leases.round = Some(Round { number, index, confirmed: false, asked });
        }
    }

    /// Answers those that are confirmed.
    pub(crate) fn renew_leases(&mut self, raft: &Raft, effects: &mut Effects) {
        let applied = raft.node().applied();
        let round = self.leases.round.take_if(|round| round.confirmed && round.index <= applied);
        for Asked { connection, node, number } in round.into_iter().flat_map(|round| round.asked) {
            let is_ready = raft.store().node(node).is_some_and(|node| node.state == NodeState::Ready);
            let is_open = self.sessions.of_node(node).is_some_and(|(current, _)| current == connection);
            if is_ready && is_open {
                effects
                    .act(Action::SendAgent { connection, message: ManagerMessage::LeasesRenewed { number } });
            }
        }
    }

    /// A quorum has answered the check with this number.
    pub(crate) fn on_lease_round(&mut self, number: u64, index: u64) {
        self.leases.confirmed(number, index);
    }
}
