//! Applying an entry: find out whether it was applied before, check everything, then write.
//!
//! Every function here checks first and writes last, so that an `Err` has changed nothing. Checks look only at the entry and
//! the tables and never at rules that may differ between two versions of the software (`model::validate` runs before an
//! entry is proposed, not here): all managers must come to the same answer during an upgrade.
//!
//! Read in this order: this file, then `cluster`, `authority`, `service`, `release`, `network`, `node`, `observe`, `decide`, `job`, `cron`, `user`, `login`, `deployer`, `pipeline`, `item`.

mod authority;
mod cluster;
mod cron;
mod dashboard;
mod decide;
mod deployer;
mod external;
mod item;
mod job;
mod joiner;
mod login;
mod network;
mod node;
mod observe;
mod pipeline;
mod release;
mod restore;
mod service;
mod stack;
mod user;
mod volume_copy;

use model::{
    cluster::sealed::LoginAt,
    command::{Answer, Command, Entry, Rejection},
    id::{Generation, RequestId},
};

use model::message;
use planted::Bug;

pub(crate) use cluster::sealed_now;
pub(crate) use pipeline::ended;
pub(crate) use volume_copy::retain_copies;

use crate::{
    Store,
    requests::Outcome,
    write::{Change, Writer},
};

/// What an entry did.
#[derive(Debug, Clone, PartialEq)]
pub struct Applied {
    /// What the client is answered.
    pub outcome: Outcome,
    /// The decisions of a batch that were not applied, by their place in it.
    pub rejected: Vec<(usize, Rejection)>,
    /// What changed, in order; an object may occur more than once.
    pub changes: Vec<Change>,
    /// The request was applied before; `outcome` is what it was answered then.
    pub replay: bool,
}

impl Applied {
    fn without_changes(outcome: Outcome, replay: bool) -> Self {
        Self { outcome, rejected: Vec::new(), changes: Vec::new(), replay }
    }
}

impl Store {
    /// Whether an entry with this id would be answered from memory.
    pub fn remembers(&self, request: RequestId) -> bool {
        self.requests.get(request).is_some()
    }

    /// Applies the entry at a log index. Deterministic, total, and once per [request id](Entry::request): a retry gets the
    /// recorded answer. A rejected command changes no object; it is remembered and recorded like an accepted one. An index that is not
    /// beyond [`applied`](Self::applied) changes nothing at all.
    pub fn apply(&mut self, index: u64, entry: &Entry) -> Applied {
        if index <= self.applied {
            let message = message!(EntryAlreadyApplied { index, applied: self.applied });
            return Applied::without_changes(Err(Rejection::Conflict(message)), false);
        }
        self.applied = index;
        self.time = self.time.max(entry.at);
        if let Some(outcome) = entry.request.and_then(|request| self.requests.get(request))
            && !planted::is(Bug::RetryApplied)
        {
            let outcome = outcome.clone();
            if planted::is(Bug::ReplayAudited) {
                self.record(entry, self.look_at(&entry.command), &outcome);
            }
            return Applied::without_changes(outcome, true);
        }
        let look = self.look_at(&entry.command);
        let mut rejected = Vec::new();
        let judged =
            self.welcome(&entry.actor).and_then(|()| self.within_scope(&entry.actor, &entry.command));
        let mut writer = Writer::new(self, entry);
        let outcome = judged.and_then(|()| match &entry.command {
            Command::Stack(change) => writer.change_stack(entry, change),
            command => writer.command(command, &mut rejected),
        });
        if outcome.is_ok() {
            writer.note_use();
        }
        let changes = writer.changes;
        if let Some(request) = entry.request {
            let gain = self.requests.record(request, outcome.clone());
            self.sum = self.sum.wrapping_add(gain);
        }
        self.record(entry, look, &outcome);
        Applied { outcome, rejected, changes, replay: false }
    }
}

impl Writer<'_> {
    fn command(&mut self, command: &Command, rejected: &mut Vec<(usize, Rejection)>) -> Outcome {
        if self.store.cluster.is_none() && !matches!(command, Command::Bootstrap { .. }) {
            return Err(Rejection::Conflict(message!(NotBootstrapped)));
        }
        if self.judges {
            self.store.admits(self.actor, command)?;
        }
        match command {
            Command::Bootstrap { cluster, settings, authority, name, address, data_key } => {
                self.bootstrap(*cluster, settings, authority, (name, address), *data_key)
            }
            Command::SetSettings(settings) => self.set_settings(settings),
            Command::CreateService { id, spec } => self.create_service(*id, spec),
            Command::UpdateService { id, expected, spec, note } => {
                self.update_service(*id, *expected, spec, note)
            }
            Command::ScaleServices(scales) => self.scale_services(scales),
            Command::Autoscale { id, expected, replicas, why } => {
                self.autoscale(*id, *expected, *replicas, why)
            }
            Command::SetMaintenance { id, enabled } => self.set_maintenance(*id, *enabled),
            Command::RollbackService { id, to, note } => self.rollback_service(*id, *to, note),
            Command::SteerRollout { id, release, step, keeps_secrets } => {
                self.steer_rollout(*id, *release, *step, *keeps_secrets)
            }
            Command::RemoveService { id } => self.remove_service_of(*id),
            Command::NoteFault { task, release, message } => self.note_fault(*task, *release, message),
            Command::NoteExternal { address, problem } => self.note_external(address, problem),
            Command::NoteDelivery { alert, told, problem } => self.note_delivery(alert, told, problem),
            Command::NoteRepositoryKey(fingerprint) => self.note_repository_key(fingerprint),
            Command::NoteBackup { volume, problem } => self.note_backup(volume, problem),
            Command::NoteData { volume, note } => self.note_data(volume, *note),
            Command::NoteLoss { volume, lost } => self.note_loss(volume, *lost),
            Command::NoteCopy { volume, node, state } => self.note_copy(volume, *node, *state),
            Command::ConfirmVolume { volume, node, is_home, abandoned } => {
                self.confirm_volume(volume, *node, *is_home, abandoned)
            }
            Command::SuspendBackups { volume, suspended } => self.suspend_backups(volume, *suspended),
            Command::MoveVolume { volume, moving } => self.move_volume(volume, moving),
            Command::NoteCertificate { certificate, value } => {
                self.note_certificate(certificate, value.as_ref())
            }
            Command::ForgetCertificate { secret } => self.forget_certificate(secret),
            Command::PinImage { service, template, pin } => self.pin_image(*service, *template, pin),
            Command::CreateNetwork { id, base, spec } => self.create_network(*id, *base, spec),
            Command::RemoveNetwork { id } => self.remove_network_of(*id),
            Command::Put { object, expected } => self.put(object, *expected),
            Command::Delete { kind, name } => self.delete(*kind, name),
            Command::SetCron { id, spec, next } => self.set_cron(*id, spec, *next),
            Command::RemoveCron { id } => self.remove_cron_of(*id),
            Command::RunCron { id, job } => self.run_cron_now(*id, *job),
            Command::MoveTasks(tasks) => self.move_tasks(tasks),
            Command::CreateToken(token) => self.create_token(token),
            Command::RevokeToken { id } => self.revoke_token(*id),
            Command::JoinNode { id, token, facts, serial, key } => {
                self.join_node(*id, *token, facts, *serial, key.as_ref())
            }
            Command::UpdateNode { id, expected, spec } => self.update_node(*id, *expected, spec),
            Command::RemoveNode { id, force } => self.remove_node_of(*id, *force),
            Command::NodeUp { id, incarnation, facts } => self.node_up(*id, *incarnation, facts),
            Command::NodeFacts { id, incarnation, facts } => self.node_facts(*id, *incarnation, facts),
            Command::NodeDown { id, expected, message } => self.node_down(*id, *expected, message),
            Command::Observe { node, incarnation, reports } => self.observe(*node, *incarnation, reports),
            Command::JoinMember { id, token, name, address, serial, fingerprint, replaces } => {
                self.join_member(*id, *token, (name, address), *serial, fingerprint, *replaces)
            }
            Command::ReplaceMember { old, id, address, serial } => {
                self.replace_member(*old, *id, address, *serial)
            }
            Command::UpdateMember { id, address, version, key } => {
                self.update_member(*id, address, version, *key)
            }
            Command::RemoveMember { id } => self.remove_member_of(*id),
            Command::RecoverMembers { survivor, address, from_backup, rehearsal } => {
                self.recover_members(*survivor, address, *from_backup, *rehearsal)
            }
            Command::CertificateIssued { serial, node, proven, member, key } => {
                self.certificate_issued(*serial, *node, *proven, *member, key.as_ref())
            }
            Command::RotateAuthority { current, certificate, bridge, sealed } => {
                self.rotate_authority(current, certificate, bridge, sealed)
            }
            Command::FinishRotation { current, leave_behind } => self.finish_rotation(current, *leave_behind),
            Command::Decide(decisions) => {
                for (place, decision) in decisions.iter().enumerate() {
                    if let Err(rejection) = self.decide(decision) {
                        rejected.push((place, rejection));
                    }
                }
                Ok(Answer::Done)
            }
            Command::CreateUser { id, spec } => self.create_user(*id, spec),
            Command::DisableLogin { id, method, name } => self.disable_login(*id, method, name),
            Command::UpdateUser { id, change } => self.update_user(*id, change),
            Command::RevokeInitCertificate => self.revoke_init_certificate(),
            Command::RemoveUser { id } => self.remove_user(*id),
            Command::CreateDeployToken { id, spec, digest, expires } => {
                self.create_deploy_token(*id, spec, *digest, *expires)
            }
            Command::RemoveDeployToken { name } => self.remove_deploy_token(name),
            Command::Restore(step) => self.restore_step(step),
            Command::BeginAudit => self.begin_audit(),
            Command::Audit(notes) => self.note_audit(notes),
            Command::CreateItem { spec, version } => self.create_item(spec, version),
            Command::UpdateItem { kind, name, version, except, except_crons, skipping } => {
                self.update_item(*kind, name, version, (except, except_crons), skipping)
            }
            Command::RemoveItem { kind, name } => self.remove_item_of(*kind, name),
            Command::AddKey { id, fingerprint } => self.add_key(*id, *fingerprint),
            Command::UseKey { id } => self.use_key(*id),
            Command::Reseal { kind, name, number, from, value } => {
                self.reseal(*kind, name, *number, *from, value)
            }
            Command::DropKey { id } => self.drop_key(*id),
            Command::Exchange(exchange) => self.exchange(exchange),
            Command::ResealLogin { at: LoginAt::Registry(host), set, from, value } => {
                self.reseal_login(host, *set, *from, value)
            }
            Command::ResealLogin { at: LoginAt::Directory(method), set, from, value } => {
                self.reseal_account(method, *set, *from, value)
            }
            Command::JudgeJoiner { fingerprint, name, approved } => {
                self.judge_joiner(fingerprint, name, *approved)
            }
            Command::ResealAuthority { from, value } => self.reseal_authority(*from, value),
            Command::SetLoginMethod { spec, password } => self.set_login_method(spec, password.as_ref()),
            Command::RemoveLoginMethod { name } => self.remove_login_method(name),
            Command::ChangeSession(change) => self.change_session(*change),
            Command::LogIn(proven) => self.log_in(proven),
            Command::Stack(_) => {
                Err(Rejection::Invalid(message!(InvalidValue { detail: "a step of a stack is no stack" })))
            }
        }
    }
}

/// Compare-and-set: the object must still be as it was decided on.
pub(crate) fn expect_generation(
    kind: &str,
    name: impl ToString,
    expected: Generation,
    actual: Generation,
) -> Result<(), Rejection> {
    if expected == actual || planted::is(Bug::GenerationIgnored) {
        return Ok(());
    }
    Err(Rejection::Stale { kind: kind.to_owned(), name: name.to_string(), expected, actual })
}
