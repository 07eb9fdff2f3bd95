//! What the managers do while the daemons of a cluster run different versions.
//!
//! A manager skips the fields of a log entry that it does not know, and would then hold another
//! state than the others. So no user's change enters the log until all managers run one version.
//! Everything that keeps the cluster running, or that is needed to finish the upgrade, continues.
//! Daemons of an [unsupported](version::is_unsupported) release are refused.
//!
//! Not here: what an outdated node may run, which `control` decides.

use model::{
    access::{
        UserChange,
        identity::{Identity, JoinRole},
    },
    cluster::{Member, ObjectKind},
    exec::Work,
    message,
    request::{ApiError, ErrorCode, JoinRequest, Request},
    version,
    version::OLDEST_SUPPORTED,
    volume::DataTask,
};

use crate::{
    effects::{Effects, ask::Ask},
    raft::Raft,
};

impl Raft {
    /// Whether no manager has reported another version than this one's.
    pub(crate) fn runs_one_version(&self) -> bool {
        self.store.members().next().is_some() && self.member_of_other_version().is_none()
    }

    /// Whether every manager has reported this one's version, so that all can read a new kind of entry.
    pub(crate) fn all_report_own_version(&self) -> bool {
        self.store.members().all(|member| member.version == self.config.version)
    }

    /// Checks that a change may enter the log now.
    ///
    /// # Errors
    /// Unavailable while the managers' versions differ; clients retry.
    pub(crate) fn check_not_upgrading(&self, ask: &Ask) -> Result<(), ApiError> {
        let Some(member) = self.member_of_other_version().filter(|_| pauses_during_upgrade(ask)) else {
            return Ok(());
        };
        let message = message!(UpgradeInProgress {
            manager: member.name,
            version: member.version,
            leader_version: self.config.version
        });
        Err(ApiError::new(ErrorCode::Unavailable, message))
    }

    /// Stops this manager if its leader runs an unsupported release. A leader records its version
    /// in its first entry, so the record is current once an entry of its term has been applied.
    pub(crate) fn halt_under_unsupported_leader(&self, effects: &mut Effects) {
        let leader =
            self.node.leader().filter(|id| *id != self.config.member && self.entry_term == self.node.term());
        let leader = leader.and_then(|id| self.store.member(id));
        if let Some(leader) = leader.filter(|leader| version::is_unsupported(&leader.version)) {
            let own = &self.config.version;
            effects.halt(format!(
                "manager {} leads with version {}, which cannot run beside {own}. Upgrade all managers to \
                 {OLDEST_SUPPORTED} first, or stop all managers and start them as {own}",
                leader.name, leader.version
            ));
        }
    }

    /// Checks the version of a manager or agent that joins.
    ///
    /// # Errors
    /// Invalid: the release is unsupported, or a manager is older than all others. That manager would
    /// pause all changes, and no node would count as outdated.
    pub(crate) fn check_joiner_version(&self, join: &JoinRequest) -> Result<(), ApiError> {
        let is_older_manager = join.role == JoinRole::Manager
            && self
                .store
                .managers_version()
                .is_some_and(|managers| managers.is_newer_than(&join.facts.agent));
        if !version::is_unsupported(&join.facts.agent) && !is_older_manager {
            return Ok(());
        }
        let program = match join.role {
            JoinRole::Agent => "orch-agent",
            JoinRole::Manager => "orch-manager",
        };
        let message = message!(JoinerVersionRefused {
            program,
            version: join.facts.agent,
            wanted: self.config.version
        });
        Err(ApiError::new(ErrorCode::Invalid, message))
    }

    fn member_of_other_version(&self) -> Option<&Member> {
        let own = &self.config.version;
        self.store
            .members()
            .find(|member| !member.is_unheard() && !version::is_same_release(&member.version, own))
    }
}

/// A request that is not listed here pauses, so a new kind of request is safe by default.
fn pauses_during_upgrade(ask: &Ask) -> bool {
    if ask.is_preview || matches!(ask.identity, Identity::Manager(_)) {
        return false;
    }
    match &ask.request {
        // Leadership and membership: an upgrade may have to replace a host.
        Request::TransferLeader { .. }
        | Request::RemoveMember(_)
        | Request::RemoveNode { .. }
        | Request::CreateToken { .. }
        | Request::Join(_)
        | Request::JudgeJoiner { .. }
        // Credentials expire, and revoking one cannot wait.
        | Request::RenewCertificate { .. }
        | Request::Reenrol(_)
        | Request::CertifyUser { .. }
        | Request::LogIn(_)
        | Request::Exchange(_)
        | Request::RevokeToken(_)
        | Request::Delete { kind: ObjectKind::DeployToken, .. }
        | Request::Delete { kind: ObjectKind::User, .. }
        | Request::Backup(_) => false,
        // A user of a directory who is only removed comes back at the next login.
        Request::UpdateUser { change, .. } => *change != UserChange { disabled: Some(true), ..UserChange::default() },
        Request::Exec { exec, .. } => match &exec.work {
            Work::Data(data) => !matches!(data.task, DataTask::List | DataTask::Inspect | DataTask::Backup),
            _ => false,
        },
        _ => true,
    }
}
