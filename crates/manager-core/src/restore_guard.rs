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
    command::{Command, RestoreStep},
    id::NodeId,
    identity::Identity,
    message,
    request::{ApiError, ErrorCode, Request},
    restore::{CONFIRM_COMMAND, Checkpoint, PendingRestore},
    status::Message,
};

use crate::{
    Manager,
    access::decide,
    checkpoint::{self, Issuer, Position},
    proposal::Purpose,
    recover::under_way,
    restore_credentials::{self, CredentialList},
    restore_differences::NodeReport,
    session::Hello,
};

/// What the leader remembers about checkpoints and a pending restore.
#[derive(Default)]
pub(crate) struct RestoreGuard {
    pub(crate) issuer: Issuer,
    /// A node has proven a newer state, and the log does not record that yet.
    is_detected: bool,
    /// What the nodes ran when they connected during a pending restore.
    pub(crate) reports: BTreeMap<NodeId, NodeReport>,
    /// The first decisions after the confirmation are not applied yet. Assignments wait for them,
    /// so that a service that the admin has removed or scaled to 0 meanwhile never starts.
    pub(crate) is_resuming: bool,
}

impl Manager {
    /// Whether the leader must not change anything on nodes.
    pub(crate) fn is_restore_pending(&self) -> bool {
        self.pending_restore().is_some() || self.lead.as_ref().is_some_and(|lead| lead.restore.is_detected)
    }

    pub(crate) fn pending_restore(&self) -> Option<PendingRestore> {
        self.store.cluster()?.pending_restore
    }

    /// Compares a connecting node's checkpoint with the state. Returns false if the session has to
    /// wait until the log records a restore.
    pub(crate) fn check_checkpoint(&mut self, node: NodeId, hello: &mut Hello) -> bool {
        let (position, credentials) = self.open_checkpoint(&hello.checkpoint);
        let restored = self.store.cluster().and_then(|cluster| cluster.restored);
        let revocations = credentials.as_ref().map(|list| list.revocations(&self.store)).unwrap_or_default();
        let is_from_before = position.is_some_and(|position| position.restored < restored);
        let is_newer = position.is_some_and(|position| position.is_lost(&self.store))
            || (position.is_some() && !is_from_before && !revocations.is_empty());
        let pending = self.pending_restore();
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
            let blocks = list.login_blocks(&self.store.clone(), || self.next_id());
            for command in revocations.into_iter().chain(blocks) {
                self.note_copies_lost_by(&command);
                self.propose_own(command, Purpose::Nobody);
            }
            if pending.is_some_and(|pending| !pending.credentials_checked) {
                self.propose_own(Command::Restore(RestoreStep::CredentialsChecked), Purpose::Nobody);
            }
        }
        true
    }

    /// The parts of a checkpoint that managers of this cluster have signed. Without the signature
    /// any node could stop the cluster.
    fn open_checkpoint(&self, checkpoint: &Checkpoint) -> (Option<Position>, Option<CredentialList>) {
        let Some(key) = self.checkpoint_key() else { return (None, None) };
        (checkpoint::open(&key, &checkpoint.position), checkpoint::open(&key, &checkpoint.credentials))
    }

    /// Proposes a restore that a node has revealed, once no decision is in flight.
    pub(crate) fn record_detected_restore(&mut self) {
        let is_detected = self.lead.as_ref().is_some_and(|lead| lead.restore.is_detected);
        let is_busy = self.proposals.any(|purpose| matches!(purpose, Purpose::Decide | Purpose::Restore));
        // Managers of the previous release cannot read the entry.
        if !is_detected || is_busy || !self.runs_one_version() {
            return;
        }
        let at = self.stamps.take(self.now);
        let decisions = under_way(&self.store, at, true).into_iter().map(|(decision, _)| decision).collect();
        self.propose_own(Command::Restore(RestoreStep::Detected { at, decisions }), Purpose::Restore);
    }

    /// The log records the restore: all nodes connect again and report what they run.
    pub(crate) fn on_restore_recorded(&mut self) {
        self.lead.iter_mut().for_each(|lead| lead.restore.is_detected = false);
        self.warn(format!(
            "a node has seen a newer state than the managers have; nothing changes on nodes until an admin \
             has reviewed `orchctl status` and run `{CONFIRM_COMMAND}`"
        ));
        for connection in self.sessions.by_node.values().copied().collect::<Vec<_>>() {
            self.drop_session(connection, "the managers' state was restored");
        }
        self.admit_waiting_sessions();
    }

    /// Builds the command for an admin's confirmation.
    ///
    /// # Errors
    /// Conflict: no restore is pending, or revoked credentials might become valid again unasked.
    pub(crate) fn confirm_restore(
        &self,
        caller: &Identity,
        keep_credentials: bool,
    ) -> Result<Command, ApiError> {
        let conflict = |message: Message| Err(ApiError::new(ErrorCode::Conflict, message));
        let Some(pending) = self.pending_restore() else {
            return conflict(message!(NoRestorePending));
        };
        // A user cannot vouch for credentials that may include their own.
        let is_vouched_for = keep_credentials && matches!(caller, Identity::Operator { .. });
        if !pending.credentials_checked && !is_vouched_for && restore_credentials::has_any(&self.store) {
            return conflict(restore_credentials::unchecked_message());
        }
        Ok(Command::Restore(RestoreStep::Confirmed))
    }

    /// Restricts requests during a pending restore: only admins change anything, and credentials
    /// that may have been revoked only read the cluster's overview.
    ///
    /// # Errors
    /// Conflict: the request has to wait for the confirmation.
    pub(crate) fn check_pending_restore(
        &self,
        identity: &Identity,
        request: &Request,
    ) -> Result<(), ApiError> {
        let Some(PendingRestore { credentials_checked }) = self.pending_restore() else { return Ok(()) };
        let is_admin =
            || decide(&self.store, identity, &Request::ConfirmRestore { keep_credentials: false }).is_ok();
        let is_allowed = match (identity, request) {
            (Identity::Manager(_) | Identity::Node(_), _) => true,
            (Identity::Joiner(token), _) => {
                let restored = self.store.cluster().and_then(|cluster| cluster.restored);
                self.store.token(*token).is_none_or(|token| Some(token.created) > restored)
            }
            (_, Request::Logs { .. } | Request::GetItem { .. } | Request::GetAudit { .. })
            | (_, Request::LogIn(_) | Request::RenewCertificate { .. } | Request::ChangeSession(_)) => {
                credentials_checked || matches!(identity, Identity::Operator { .. })
            }
            (_, Request::ConfirmRestore { .. } | Request::Join(_) | Request::Reenrol(_)) => true,
            _ if request.is_read() => true,
            (Identity::Operator { .. }, _) => is_admin(),
            (Identity::User { .. }, _) => credentials_checked && is_admin(),
            _ => false,
        };
        if is_allowed {
            return Ok(());
        }
        let message = message!(RefusedDuringRestore { command: CONFIRM_COMMAND });
        Err(ApiError::new(ErrorCode::Conflict, message))
    }
}
