//! Keeps managers with an outdated state from acting on it.
//!
//! A state becomes outdated by `restore` and `recover`, which record that, or by a data directory or
//! VM snapshot that was copied back, which only the nodes can reveal ([`checkpoint`]). From then on
//! the restore is *pending*: the leader accepts sessions and reports, but decides nothing, renews no
//! lease, and sends no assignments or routes, so every node continues with what it has. The status
//! lists what confirming would change (`restore_differences`), and credentials that were revoked in the
//! lost history are revoked again ([`restore_credentials`]). One request of an admin ends this.
//!
//! The whole cluster stops, not only the nodes that differ: any other node would otherwise start
//! the old release of a replica that a differing node still runs.

use std::collections::BTreeMap;

use model::{
    access::identity::Identity,
    cluster::restore::{CONFIRM_COMMAND, Checkpoint},
    command::{Command, RestoreStep},
    id::NodeId,
    message,
    request::{ApiError, ErrorCode},
    status::Message,
};
use store::Store;

use crate::{
    agents::{
        Agents, checkpoint,
        checkpoint::{Issuer, Position, checkpoint_key},
        restore_credentials,
        restore_credentials::CredentialList,
        restore_differences::NodeReport,
        session::Hello,
        volume_copies::note_copies_lost_by,
    },
    effects::{Effects, proposals::Purpose},
    pki::Pki,
    raft::Raft,
    recover::under_way,
};

/// What the leader remembers about checkpoints and a pending restore.
#[derive(Default)]
pub(crate) struct RestoreGuard {
    pub(super) issuer: Issuer,
    /// A node has proven a newer state, and the log does not record that yet.
    is_detected: bool,
    /// What the nodes ran when they connected during a pending restore.
    pub(super) reports: BTreeMap<NodeId, NodeReport>,
}

impl Agents {
    /// Whether the leader must not change anything on nodes.
    pub(crate) fn is_restore_pending(&self, store: &Store) -> bool {
        store.pending_restore().is_some() || self.lead.as_ref().is_some_and(|lead| lead.restore.is_detected)
    }

    /// Compares a connecting node's checkpoint with the state. Returns false if the session has to
    /// wait until the log records a restore.
    pub(super) fn check_checkpoint(
        &mut self,
        raft: &Raft,
        effects: &mut Effects,
        pki: &Pki,
        node: NodeId,
        hello: &mut Hello,
    ) -> bool {
        let store = raft.store();
        let (position, credentials) = open_checkpoint(store, pki, &hello.checkpoint);
        let restored = store.cluster().and_then(|cluster| cluster.restored);
        let revocations = credentials.as_ref().map(|list| list.revocations(store)).unwrap_or_default();
        let is_from_before = position.is_some_and(|position| position.restored < restored);
        let is_newer = position.is_some_and(|position| position.is_lost(store))
            || (position.is_some() && !is_from_before && !revocations.is_empty());
        let pending = store.pending_restore();
        let Some(lead) = &mut self.lead else { return true };
        if pending.is_none() && is_newer {
            lead.restore.is_detected = true;
        }
        if lead.restore.is_detected {
            return false;
        }
        hello.is_from_before |= position.is_some_and(|position| position.restored != restored);
        if pending.is_some() {
            lead.restore.reports.insert(node, NodeReport::of(hello));
        }
        // A node that was off until after the confirmation may know of further revocations.
        if let Some(list) = credentials.filter(|_| pending.is_some() || is_from_before) {
            let blocks = list.login_blocks(&store.clone(), || effects.next_id());
            for command in revocations.into_iter().chain(blocks) {
                note_copies_lost_by(raft, effects, &command);
                effects.propose_own(command, Purpose::Nobody);
            }
            if pending.is_some_and(|pending| !pending.credentials_checked) {
                effects.propose_own(Command::Restore(RestoreStep::CredentialsChecked), Purpose::Nobody);
            }
        }
        true
    }

    /// Proposes a restore that a node has revealed, once no decision is in flight.
    pub(crate) fn record_detected_restore(&self, raft: &mut Raft, effects: &mut Effects) {
        let is_detected = self.lead.as_ref().is_some_and(|lead| lead.restore.is_detected);
        let is_busy =
            effects.proposals().any(|purpose| matches!(purpose, Purpose::Decide | Purpose::Restore));
        // Managers of the previous release cannot read the entry.
        if !is_detected || is_busy || !raft.runs_one_version() {
            return;
        }
        let at = raft.take_stamp();
        let decisions = under_way(raft.store(), at, true).into_iter().map(|(decision, _)| decision).collect();
        effects.propose_own(Command::Restore(RestoreStep::Detected { at, decisions }), Purpose::Restore);
    }

    /// The log records the restore: all nodes connect again and report what they run.
    pub(crate) fn on_restore_recorded(&mut self, raft: &Raft, effects: &mut Effects, pki: &Pki) {
        self.lead.iter_mut().for_each(|lead| lead.restore.is_detected = false);
        effects.warn(format!(
            "a node has seen a newer state than the managers have; nothing changes on nodes until an admin \
             has reviewed `orchctl status` and run `{CONFIRM_COMMAND}`"
        ));
        for connection in self.sessions.by_node.values().copied().collect::<Vec<_>>() {
            self.drop_session(raft, effects, pki, connection, "the managers' state was restored");
        }
        self.admit_waiting_sessions(raft, effects, pki);
    }
}

/// The parts of a checkpoint that managers of this cluster have signed. Without the signature
/// any node could stop the cluster.
fn open_checkpoint(
    store: &Store,
    pki: &Pki,
    checkpoint: &Checkpoint,
) -> (Option<Position>, Option<CredentialList>) {
    let Some(key) = checkpoint_key(store, pki) else { return (None, None) };
    (checkpoint::open(&key, &checkpoint.position), checkpoint::open(&key, &checkpoint.credentials))
}

/// Builds the command for an admin's confirmation.
///
/// # Errors
/// Conflict: no restore is pending, or revoked credentials might become valid again unasked.
pub(crate) fn confirm_restore(
    store: &Store,
    caller: &Identity,
    keep_credentials: bool,
) -> Result<Command, ApiError> {
    let conflict = |message: Message| Err(ApiError::new(ErrorCode::Conflict, message));
    let Some(pending) = store.pending_restore() else {
        return conflict(message!(NoRestorePending));
    };
    // A user cannot vouch for credentials that may include their own.
    let is_vouched_for = keep_credentials && matches!(caller, Identity::Operator { .. });
    if !pending.credentials_checked && !is_vouched_for && restore_credentials::has_any(store) {
        return conflict(restore_credentials::unchecked_message());
    }
    Ok(Command::Restore(RestoreStep::Confirmed))
}
