//! What the shell and the simulator can read of a manager.

use consensus::{Membership, Role};
use model::{
    access::{deployer::TokenDigest, identity::Identity},
    cluster::sealed::Clear,
    id::{DeployTokenId, MemberId, NodeId},
    request::ApiError,
    time::ClusterTime,
};
use store::Store;

use crate::{LocalSnapshot, Manager, api::backup::local_snapshot, auth::deploy_tokens::proven};

/// What a shell shows of itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ManagerStatus {
    /// Leads and serves.
    pub serving: bool,
    /// Follows, asks for votes, leads.
    pub role: Role,
    /// The term.
    pub term: u64,
    /// Who leads, as far as known.
    pub leader: Option<MemberId>,
    /// The last entry handed to the state.
    pub applied: u64,
    /// The last entry known to be committed.
    pub committed: u64,
    /// The membership.
    pub membership: Membership,
    /// Agents connected.
    pub agents: usize,
    /// Proposals that wait for the disk or a majority.
    pub proposals: usize,
}

impl Manager {
    /// The state as this manager has applied it, in constant time. `None` while it has no leader,
    /// replays its log, or lacks the state or a data key.
    pub fn local_snapshot(&self) -> Option<LocalSnapshot> {
        local_snapshot(&self.raft, &self.pki)
    }

    /// The bearer of a deploy token, once `fits` has found its secret to be that of the digest. For the shell of a leader: no
    /// secret enters the core.
    pub fn proven(&self, id: DeployTokenId, fits: impl FnOnce(&TokenDigest) -> bool) -> Option<Identity> {
        proven(self.raft.store(), id, fits)
    }

    /// Whether the own disk has stopped answering. Nothing new is applied here meanwhile.
    pub fn disk_hangs(&self) -> bool {
        self.raft.disk_hangs()
    }

    /// Whether the own disk has so little room that this manager would refuse changes as leader.
    pub fn disk_is_full(&self) -> bool {
        self.raft.disk_is_full()
    }

    /// The time that the next entry would get: never before that of an entry, whichever manager's clock it was.
    pub fn cluster_time(&self) -> ClusterTime {
        self.raft.cluster_time()
    }

    /// The newest value of a secret, for the shell, which shows it to the receiver of an alert.
    ///
    /// # Errors
    /// There is no such secret, or this manager does not have the data key.
    pub fn secret(&self, name: &str) -> Result<Clear, String> {
        self.pki.secret(&self.raft, name)
    }

    /// A ready node that this leader would never find down; there is none. For the simulator: linear in
    /// the nodes.
    pub fn node_without_lease(&self) -> Option<NodeId> {
        self.agents.node_without_lease(&self.raft)
    }

    /// The replicated state as applied here.
    pub fn store(&self) -> &Store {
        self.raft.store()
    }

    /// What this member is at the moment.
    pub fn status(&self) -> ManagerStatus {
        let node = self.raft.node();
        ManagerStatus {
            serving: self.raft.is_serving(),
            role: node.role(),
            term: node.term(),
            leader: node.leader(),
            applied: node.applied(),
            committed: node.committed(),
            membership: node.membership().clone(),
            agents: self.agents.session_count(),
            proposals: self.effects.proposals().len(),
        }
    }

    /// The key of the cluster's authority, PEM: to sign certificates with.
    ///
    /// # Errors
    /// Unavailable: there is no cluster yet, or this manager does not have the data key yet.
    pub fn authority_key(&self) -> Result<Clear, ApiError> {
        self.pki.authority_key(self.raft.store())
    }

    /// Whether no manager has reported another version than this one's.
    pub fn runs_one_version(&self) -> bool {
        self.raft.runs_one_version()
    }
}
