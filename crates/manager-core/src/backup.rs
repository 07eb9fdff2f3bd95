//! A backup: the state at one index with the keys that open what is sealed in it, for the shell to write.
//!
//! It is asked for like a change, and goes through the log as its record in the audit. So the state in which that record is
//! applied has every change that was acknowledged before the question, and nothing stops for it: the shell encodes a
//! constant-time clone.

use std::time::Duration;

use model::{
    audit::{MAX_TEXT, Verdict, cut},
    backup::{BackupCounts, BackupView, SealTo, short_key},
    command::Command,
    identity::Identity,
    message,
    request::{ApiError, ErrorCode, Request, Waiting},
    status::SubjectKind,
    time::Instant,
};
use seal::Keyring;
use store::Store;

use crate::{Action, Manager, audit::Asked, proposal::Purpose};

/// A follower that would write backups tells its leader so often, and is believed for three times
/// as long.
pub(crate) const TELL_SCHEDULE: Duration = Duration::from_secs(10);

/// What a backup is made of.
#[derive(Debug, Clone)]
pub struct Backup {
    /// Whom to answer.
    pub handle: u64,
    /// Who will be able to open it.
    pub to: SealTo,
    /// What it tells of itself.
    pub view: BackupView,
    /// The data keys.
    pub keyring: Keyring,
    /// The state.
    pub state: Box<Store>,
}

/// A manager's own state, for a snapshot in its data directory.
#[derive(Debug, Clone)]
pub struct LocalSnapshot {
    /// A summary of the state.
    pub view: BackupView,
    /// The data keys.
    pub keyring: Keyring,
    /// The state.
    pub state: Box<Store>,
}

/// The backups that managers write by themselves, as the shell of this one tells.
#[derive(Debug, Default)]
pub(crate) struct Backups {
    /// This manager writes them when it leads.
    pub(crate) is_scheduled: bool,
    /// Why there is none, since when.
    problem: Option<(String, Instant)>,
    /// When other managers first and last said that they would write them.
    elsewhere: Option<(Instant, Instant)>,
}

impl Manager {
    /// Puts a backup on record; it is made afterwards.
    ///
    /// # Errors
    /// This manager lacks a data key, or nothing can be recorded yet.
    pub(crate) fn note_backup(&mut self, asked: &Asked, to: SealTo) -> Result<(), ApiError> {
        if self.store.audit_ends().is_none() {
            let message = message!(BackupNeedsAudit);
            return Err(ApiError::new(ErrorCode::Conflict, message));
        }
        // In a shared directory its files would displace the real cluster's.
        if self.store.is_rehearsal() {
            let message = message!(BackupOfRehearsal);
            return Err(ApiError::new(ErrorCode::Conflict, message));
        }
        if self.missing_key_in_use().is_some() {
            let message = message!(BackupLacksKeys);
            return Err(ApiError::new(ErrorCode::Unavailable, message));
        }
        let sealed = match &to {
            SealTo::Passphrase(_) => "sealed to a passphrase".to_owned(),
            SealTo::Recipients(keys) => {
                let keys: Vec<String> = keys.iter().map(|key| short_key(key)).collect();
                format!("sealed to {}", keys.join(", "))
            }
        };
        let note = asked.note(Verdict::Accepted, cut(&sealed, MAX_TEXT));
        let (handle, identity) = (asked.handle, asked.identity.clone());
        let purpose = Purpose::Backup { handle, identity, to };
        self.propose_for(asked, Command::Audit(note.into_iter().collect()), purpose)
    }

    /// It is on record: the shell goes on alone, for as long as the client reads.
    pub(crate) fn begin_backup(&mut self, handle: u64, identity: &Identity, to: SealTo) {
        if !self.queries.is_open(handle) {
            return;
        }
        // What was right when it was asked may have changed since.
        let request = Request::Backup(to);
        if let Err(error) = self.authorize(identity, &request) {
            return self.reply(handle, Err(error));
        }
        let (Request::Backup(to), Some(LocalSnapshot { view, keyring, state })) = (request, self.capture())
        else {
            return;
        };
        self.queries.close(handle);
        self.act(Action::Backup(Box::new(Backup { handle, to, view, keyring, state })));
    }

    /// The state as this manager has applied it, in constant time. `None` while it has no leader,
    /// replays its log, or lacks the state or a data key.
    pub fn local_snapshot(&self) -> Option<LocalSnapshot> {
        let node = &self.node;
        // After a restart, only a leader of the present term tells how much of the log is committed.
        let knows_commit = node.leader().is_some() && node.term_of(node.applied()) == Some(node.term());
        let is_ready =
            knows_commit && node.applied() >= node.committed() && self.missing_key_in_use().is_none();
        is_ready.then(|| self.capture()).flatten()
    }

    fn capture(&self) -> Option<LocalSnapshot> {
        let (store, cluster) = (&self.store, self.store.cluster()?);
        let view = BackupView {
            cluster: cluster.id,
            version: self.config.version.clone(),
            made: self.now.wall,
            index: store.applied(),
            term: self.node.term(),
            managers: store.members().map(|member| member.address.clone()).collect(),
            counts: BackupCounts {
                services: store.service_count(),
                crons: store.crons().count(),
                nodes: store.node_count(),
                networks: store.networks().count(),
                items: store.items().count(),
                users: store.users().len(),
            },
        };
        Some(LocalSnapshot { view, keyring: self.keys.ring().clone(), state: Box::new(store.clone()) })
    }

    /// What became of the backup that was due; the beginning of a trouble is kept.
    pub(crate) fn on_backup_tried(&mut self, problem: Option<String>) {
        self.backups.is_scheduled = true;
        let since = self.backups.problem.as_ref().map_or(self.now.mono, |(_, since)| *since);
        self.backups.problem = problem.map(|problem| (problem, since));
    }

    /// Another manager would write backups if it led.
    pub(crate) fn on_schedule_heard(&mut self) {
        self.backups.elsewhere = Some((self.scheduled_elsewhere().unwrap_or(self.now.mono), self.now.mono));
    }

    /// Since when.
    fn scheduled_elsewhere(&self) -> Option<Instant> {
        let (first, last) = self.backups.elsewhere?;
        (self.now.mono.since(last) < TELL_SCHEDULE * 3).then_some(first)
    }

    /// Nobody but the leader writes any.
    pub(crate) fn backups_wait(&self) -> Option<Waiting> {
        self.lead.as_ref()?;
        let lacks = "has no [backup] in its manager.toml, as others have: none is written while it leads";
        let (problem, since) = match self.backups.is_scheduled {
            true => self.backups.problem.clone()?,
            false => (lacks.to_owned(), self.scheduled_elsewhere()?),
        };
        let since = self.time_before(self.now.mono.since(since));
        let why = message!(ManagerBackupProblem { name: self.config.name, problem });
        Some(Waiting::new(SubjectKind::Cluster.named("backup"), why, since))
    }
}
