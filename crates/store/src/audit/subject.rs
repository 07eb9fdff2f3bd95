//! Which object a command is about. Exhaustive on purpose: a new command does not build without a word for it here.

use model::{
    audit::Digest,
    cluster::ObjectKind,
    command::Command,
    id::{CronId, MemberId, NetworkId, NodeId, ServiceId, TokenId, UserId},
    service::{ReleaseNote, item::ItemKind},
    stack::Cause,
};
use serde::Serialize;

use crate::Store;

/// What a command does, to what.
pub(super) struct Subject {
    pub(super) verb: &'static str,
    pub(super) kind: &'static str,
    object: Object,
    /// What it is called as long as it is not in the tables.
    pub(super) called: String,
}

/// Where it lies.
enum Object {
    Services(Vec<ServiceId>),
    Network(NetworkId),
    Declared(ObjectKind, String),
    Cron(CronId, String),
    Token(TokenId),
    Node(NodeId),
    Member(MemberId),
    User(UserId),
    DeployToken(String),
    Item(ItemKind, String),
    LoginMethod(String),
    UserNamed(String),
    Settings,
    /// Nowhere.
    None,
}

impl Subject {
    /// `None` for what the managers do and note by themselves: it is nobody's wish, and the state and its events tell of it.
    pub(super) fn of(command: &Command) -> Option<Self> {
        let subject = |verb, kind, object, called: &dyn ToString| {
            Some(Self { verb, kind, object, called: called.to_string() })
        };
        let service = |verb, id: &ServiceId| subject(verb, "service", Object::Services(vec![*id]), id);
        let item = |verb, kind: ItemKind, name: &String| {
            let word = match kind {
                ItemKind::Secret => "secret",
                ItemKind::Config => "config",
            };
            subject(verb, word, Object::Item(kind, name.clone()), name)
        };
        match command {
            Command::Bootstrap { cluster, .. } => subject("found", "cluster", Object::None, cluster),
            Command::SetSettings(_) => subject("set", "settings", Object::Settings, &"cluster"),
            Command::CreateService { id, spec } => {
                subject("create", "service", Object::Services(vec![*id]), &spec.name)
            }
            Command::UpdateService { id, note, .. } => {
                // The leader sets these by itself.
                let own =
                    ReleaseNote { skips_unfinished: false, keeps_targets: false, ..ReleaseNote::clone(note) };
                service(if own.is_empty() { "update" } else { "deploy" }, id)
            }
            Command::ScaleServices(scales) => {
                let ids = scales.iter().map(|(id, _)| *id).collect();
                subject("scale", "service", Object::Services(ids), &"")
            }
            Command::RollbackService { id, .. } => service("roll back", id),
            Command::SteerRollout { id, step, .. } => {
                use model::service::RolloutStep::{Abort, Pause, Promote, Resume, Settle};
                let verb = match step {
                    Pause => "pause",
                    Resume => "resume",
                    Abort => "abort",
                    Promote => "promote",
                    Settle => "settle",
                };
                service(verb, id)
            }
            Command::SetMaintenance { id, enabled } => {
                service(if *enabled { "start maintenance of" } else { "end maintenance of" }, id)
            }
            Command::RemoveService { id } => service("remove", id),
            Command::CreateNetwork { id, spec, .. } => {
                subject("create", "network", Object::Network(*id), &spec.name)
            }
            Command::RemoveNetwork { id } => subject("remove", "network", Object::Network(*id), id),
            Command::Put { object, .. } => {
                let (kind, name) = (object.kind(), object.name());
                subject(object.verb(), kind.word(), Object::Declared(kind, name.to_owned()), &name)
            }
            Command::Delete { kind, name } => {
                subject("remove", kind.word(), Object::Declared(*kind, name.clone()), name)
            }
            Command::SetCron { id, spec, .. } => {
                subject("set", "cron", Object::Cron(*id, spec.name.clone()), &spec.name)
            }
            Command::RemoveCron { id } => subject("remove", "cron", Object::Cron(*id, String::new()), id),
            Command::RunCron { id, .. } => subject("run", "cron", Object::Cron(*id, String::new()), id),
            Command::MoveTasks(tasks) => subject("rebalance", "replicas", Object::None, &tasks.len()),
            Command::CreateToken(token) => subject("create", "token", Object::Token(token.id), &token.id),
            Command::RevokeToken { id } => subject("revoke", "token", Object::Token(*id), id),
            Command::JoinNode { id, facts, .. } => {
                subject("join", "node", Object::Node(*id), &facts.hostname)
            }
            Command::UpdateNode { id, .. } => subject("update", "node", Object::Node(*id), id),
            Command::RemoveNode { id, .. } => subject("remove", "node", Object::Node(*id), id),
            Command::JoinMember { id, name, .. } => subject("join", "manager", Object::Member(*id), name),
            Command::ReplaceMember { old, id, .. } => {
                subject("replace", "manager", Object::Member(*id), &format!("m{}", old.0))
            }
            Command::UpdateMember { id, .. } => subject("update", "manager", Object::Member(*id), &id.0),
            Command::RemoveMember { id } => subject("remove", "manager", Object::Member(*id), &id.0),
            Command::RecoverMembers { survivor, .. } => {
                subject("recover", "cluster", Object::None, &format!("by manager {}", survivor.0))
            }
            Command::MoveVolume { volume, .. } => {
                let object = Object::Declared(ObjectKind::Volume, volume.clone());
                subject("move", "volume", object, volume)
            }
            Command::ConfirmVolume { volume, .. } => {
                let object = Object::Declared(ObjectKind::Volume, volume.clone());
                subject("set the home of", "volume", object, volume)
            }
            Command::RotateAuthority { .. } => subject("rotate", "authority", Object::None, &""),
            Command::FinishRotation { .. } => subject("finish", "rotation", Object::None, &""),
            Command::CertificateIssued { serial, node, proven, .. } => {
                let object = node.map_or(Object::None, Object::Node);
                subject(if proven.is_some() { "re-enrol" } else { "renew" }, "certificate", object, serial)
            }
            Command::CreateUser { id, spec } => subject("create", "user", Object::User(*id), &spec.name),
            Command::DisableLogin { id, name, .. } => subject("update", "user", Object::User(*id), name),
            Command::UpdateUser { id, .. } => subject("update", "user", Object::User(*id), id),
            Command::RevokeInitCertificate => subject("revoke", "certificate", Object::None, &"init"),
            Command::RemoveUser { id } => subject("remove", "user", Object::User(*id), id),
            Command::CreateDeployToken { spec, .. } => {
                subject("create", "deploy-token", Object::DeployToken(spec.name.clone()), &spec.name)
            }
            Command::RemoveDeployToken { name } => {
                subject("remove", "deploy-token", Object::DeployToken(name.clone()), name)
            }
            Command::CreateItem { spec, .. } => item("create", spec.kind, &spec.name),
            Command::UpdateItem { kind, name, .. } => item("update", *kind, name),
            Command::NoteCertificate { certificate, value: Some(_) } => {
                item("update", ItemKind::Secret, &certificate.secret)
            }
            Command::RemoveItem { kind, name } => item("remove", *kind, name),
            Command::AddKey { id, .. } => subject("rotate", "data-key", Object::None, &id.0),
            Command::Exchange(exchange) => {
                let object = Object::Declared(ObjectKind::DeployBinding, exchange.binding.clone());
                subject("exchange", "id-token", object, &exchange.binding)
            }
            Command::JudgeJoiner { name, approved, .. } => {
                subject(if *approved { "approve" } else { "deny" }, "manager", Object::None, name)
            }
            Command::Restore(step) => {
                use model::command::RestoreStep::{Confirmed, CredentialsChecked, Detected};
                match step {
                    Detected { .. } => subject("detect", "restore", Object::None, &""),
                    Confirmed => subject("confirm", "restore", Object::None, &""),
                    CredentialsChecked => None,
                }
            }
            Command::BeginAudit => subject("begin", "audit", Object::None, &""),
            Command::SetLoginMethod { spec, .. } => {
                subject("set", "login-method", Object::LoginMethod(spec.name.clone()), &spec.name)
            }
            Command::RemoveLoginMethod { name } => {
                subject("remove", "login-method", Object::LoginMethod(name.clone()), name)
            }
            Command::ChangeSession(change) => subject(change.verb(), "session", Object::None, &"dashboard"),
            Command::LogIn(user) => {
                subject("log in", "user", Object::UserNamed(user.name.clone()), &user.name)
            }
            Command::Stack(change) => {
                let verb = match change.added.last()?.revision.cause {
                    Cause::Files => "deploy",
                    Cause::Rollback { .. } => "roll back",
                    Cause::Removal => "remove",
                    Cause::Adopted | Cause::Image { .. } => return None,
                };
                subject(verb, "stack", Object::None, &change.name)
            }
            // Its notes are the records.
            Command::Audit(_)
            | Command::NoteFault { .. }
            | Command::Autoscale { .. }
            | Command::NoteExternal { .. }
            | Command::NoteDelivery { .. }
            | Command::NoteRepositoryKey(_)
            | Command::NoteBackup { .. }
            | Command::SuspendBackups { .. }
            | Command::NoteLoss { .. }
            | Command::NoteCopy { .. }
            | Command::NoteData { .. }
            | Command::NoteCertificate { value: None, .. }
            | Command::ForgetCertificate { .. }
            | Command::UseKey { .. }
            | Command::Reseal { .. }
            | Command::DropKey { .. }
            | Command::ResealLogin { .. }
            | Command::ResealAuthority { .. }
            | Command::PinImage { .. }
            | Command::NodeUp { .. }
            | Command::NodeFacts { .. }
            | Command::NodeDown { .. }
            | Command::Observe { .. }
            | Command::Decide(_) => None,
        }
    }
}

impl Store {
    /// The object's name, if there is one, and the digest of what is declared of it.
    pub(super) fn describe(&self, subject: &Subject) -> (Option<String>, Option<Digest>) {
        match &subject.object {
            Object::Services(ids) => {
                let services: Vec<_> = ids.iter().filter_map(|id| self.service(*id)).collect();
                let names: Vec<&str> = services.iter().map(|service| service.spec.name.as_str()).collect();
                let digest = match services[..] {
                    [] => None,
                    [only] => digest(&*only.spec),
                    _ => digest(&services.iter().map(|service| &*service.spec).collect::<Vec<_>>()),
                };
                (Some(names.join(",")).filter(|names| !names.is_empty()), digest)
            }
            Object::Network(id) => {
                known(self.network(*id), |network| (network.spec.name.clone(), digest(&network.spec)))
            }
            Object::Declared(kind, name) => {
                let digest = self.digest_of(*kind, name);
                (digest.is_some().then(|| name.clone()), digest)
            }
            Object::Cron(id, name) => {
                let cron = self.cron(*id).or_else(|| self.cron_by_name(name));
                known(cron, |cron| (cron.spec.name.clone(), digest(&*cron.spec)))
            }
            Object::Token(id) => known(self.token(*id), |token| (token.id.to_string(), digest(token))),
            Object::Node(id) => {
                known(self.node(*id), |node| (node.facts.hostname.clone(), digest(&node.spec)))
            }
            Object::Member(id) => known(self.member(*id), |member| {
                (member.name.clone(), digest(&(&member.name, &member.address, &member.version)))
            }),
            Object::User(id) => {
                known(self.user(*id), |user| (user.spec.name.clone(), digest(&(&user.spec, user.disabled))))
            }
            Object::UserNamed(name) => {
                let user = self.users().iter().find(|user| user.spec.name == *name);
                known(user, |user| (name.clone(), digest(&(&user.spec, user.disabled))))
            }
            Object::LoginMethod(name) => {
                known(self.login_method(name), |method| (name.clone(), digest(&(&method.spec, method.set))))
            }
            Object::DeployToken(name) => {
                let token = self.deploy_tokens().iter().find(|token| token.spec.name == *name);
                known(token, |token| (name.clone(), digest(&(&token.spec, token.expires))))
            }
            Object::Item(kind, name) => known(self.item(*kind, name), |item| {
                (name.clone(), digest(&(&item.spec, item.newest().number)))
            }),
            Object::Settings => {
                known(self.cluster(), |cluster| ("cluster".to_owned(), digest(&cluster.settings)))
            }
            Object::None => (None, None),
        }
    }
}

fn known<T>(
    object: Option<&T>,
    describe: impl FnOnce(&T) -> (String, Option<Digest>),
) -> (Option<String>, Option<Digest>) {
    object.map_or((None, None), |object| {
        let (name, digest) = describe(object);
        (Some(name), digest)
    })
}

/// SHA-256 of the declaration as JSON, in the form of `orchctl … --json`. Fields that an older version does not know are
/// left out of it as long as they say nothing, so two versions of the software agree.
pub(crate) fn digest(value: &impl Serialize) -> Option<Digest> {
    serde_json::to_vec(value).ok().map(|text| Digest::of(&text))
}
