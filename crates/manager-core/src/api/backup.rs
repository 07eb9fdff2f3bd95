//! A backup: the state at one index with the keys that open what is sealed in it, for the shell to write.
//!
//! It is asked for like a change, and goes through the log as its record in the audit. So the state in which that record is
//! applied has every change that was acknowledged before the question, and nothing stops for it: the shell encodes a
//! constant-time clone.

use model::{
    access::identity::Identity,
    audit::{MAX_TEXT, Verdict, cut},
    cluster::backup::{BackupCounts, BackupView, SealTo, short_key},
    command::Command,
    message,
    request::{ApiError, ErrorCode, Request, Waiting},
    status::SubjectKind,
    time::Instant,
};
use store::Store;

use crate::{
    Action, Backup, LocalSnapshot,
    api::Api,
    auth::authorize::authorize,
    effects::{Effects, ask::Asked, proposals::Purpose},
    members::announcements::TELL_SCHEDULE,
    pki::Pki,
    raft::Raft,
};

/// The backups that managers write by themselves, as the shell of this one tells.
#[derive(Debug, Default)]
pub(crate) struct Backups {
    /// This manager writes them when it leads.
    pub(super) is_scheduled: bool,
    /// Why there is none, since when.
    problem: Option<(String, Instant)>,
    /// When other managers first and last said that they would write them.
    elsewhere: Option<(Instant, Instant)>,
}

impl Api {
    /// What became of the backup that was due; the beginning of a trouble is kept.
    pub(crate) fn on_backup_tried(&mut self, raft: &Raft, problem: Option<String>) {
        self.backups.is_scheduled = true;
        let since = self.backups.problem.as_ref().map_or(raft.now().mono, |(_, since)| *since);
        self.backups.problem = problem.map(|problem| (problem, since));
    }

    /// Another manager would write backups if it led.
    pub(crate) fn on_schedule_heard(&mut self, raft: &Raft) {
        self.backups.elsewhere =
            Some((self.scheduled_elsewhere(raft).unwrap_or(raft.now().mono), raft.now().mono));
    }

    /// Since when.
    fn scheduled_elsewhere(&self, raft: &Raft) -> Option<Instant> {
        let (first, last) = self.backups.elsewhere?;
        (raft.now().mono.since(last) < TELL_SCHEDULE * 3).then_some(first)
    }

    /// Nobody but the leader writes any.
    pub(super) fn backups_wait(&self, raft: &Raft) -> Option<Waiting> {
        if !raft.is_leading() {
            return None;
        }
        let lacks = "has no [backup] in its manager.toml, as others have: none is written while it leads";
        let (problem, since) = match self.backups.is_scheduled {
            true => self.backups.problem.clone()?,
            false => (lacks.to_owned(), self.scheduled_elsewhere(raft)?),
        };
        let since = raft.time_before(raft.now().mono.since(since));
        let why = message!(ManagerBackupProblem { name: raft.config().name, problem });
        Some(Waiting::new(SubjectKind::Cluster.named("backup"), why, since))
    }
}

/// Puts a backup on record; it is made afterwards.
///
/// # Errors
/// This manager lacks a data key, or nothing can be recorded yet.
pub(super) fn note_backup(
    store: &Store,
    effects: &mut Effects,
    pki: &Pki,
    asked: &Asked,
    to: SealTo,
) -> Result<(), ApiError> {
    if store.audit_ends().is_none() {
        let message = message!(BackupNeedsAudit);
        return Err(ApiError::new(ErrorCode::Conflict, message));
    }
    // In a shared directory its files would displace the real cluster's.
    if store.is_rehearsal() {
        let message = message!(BackupOfRehearsal);
        return Err(ApiError::new(ErrorCode::Conflict, message));
    }
    if pki.missing_key_in_use(store).is_some() {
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
    effects.propose_for(asked, Command::Audit(note.into_iter().collect()), purpose)
}

/// It is on record: the shell goes on alone, for as long as the client reads.
pub(crate) fn begin_backup(
    raft: &Raft,
    effects: &mut Effects,
    pki: &Pki,
    handle: u64,
    identity: &Identity,
    to: SealTo,
) {
    if !effects.is_open(handle) {
        return;
    }
    // What was right when it was asked may have changed since.
    let request = Request::Backup(to);
    if let Err(error) = authorize(raft, identity, &request) {
        return effects.reply(handle, Err(error));
    }
    let (Request::Backup(to), Some(LocalSnapshot { view, keyring, state })) =
        (request, capture_state(raft, pki))
    else {
        return;
    };
    effects.close_request(handle);
    effects.act(Action::Backup(Box::new(Backup { handle, to, view, keyring, state })));
}

/// The state as this manager has applied it, in constant time. `None` while it has no leader,
/// replays its log, or lacks the state or a data key.
pub(crate) fn local_snapshot(raft: &Raft, pki: &Pki) -> Option<LocalSnapshot> {
    let node = raft.node();
    // After a restart, only a leader of the present term tells how much of the log is committed.
    let knows_commit = node.leader().is_some() && node.term_of(node.applied()) == Some(node.term());
    let is_ready =
        knows_commit && node.applied() >= node.committed() && pki.missing_key_in_use(raft.store()).is_none();
    is_ready.then(|| capture_state(raft, pki)).flatten()
}

fn capture_state(raft: &Raft, pki: &Pki) -> Option<LocalSnapshot> {
    let (store, cluster) = (raft.store(), raft.store().cluster()?);
    let view = BackupView {
        cluster: cluster.id,
        version: raft.config().version.clone(),
        made: raft.now().wall,
        index: store.applied(),
        term: raft.node().term(),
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
    Some(LocalSnapshot { view, keyring: pki.keyring().clone(), state: Box::new(store.clone()) })
}
