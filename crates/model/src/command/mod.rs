//! Commands: what lies in the log. A command is a decision, never an input: ids, random choices and times are fixed when
//! it is built, so that every version of the software applies it the same way.

mod decision;
mod stack;

use std::{net::Ipv4Addr, sync::Arc};

use serde::{Deserialize, Serialize};

use crate::{
    access::{
        UserChange, UserSpec,
        binding::Exchange,
        dashboard::SessionChange,
        deployer::{DeployTokenSpec, TokenDigest},
        identity::{Identity, JoinRole},
    },
    audit::{Note, Origin},
    cluster::{
        Authority, ClusterSettings, Object, ObjectKind, Token,
        alert::Told,
        sealed::{KeyId, LoginAt, Sealed},
    },
    id::{
        ClusterId, CronId, DeployTokenId, Generation, MemberId, NetworkId, NodeId, RequestId, ServiceId,
        TaskId, TokenId, UserId,
    },
    login::{LogIn, LoginMethodSpec},
    message,
    node::{Facts, Incarnation, NodeSpec, session::TaskReport},
    policy::Refusal,
    service::{
        ImagePin, ReleaseNote, RolloutStep, ServiceSpec, TemplateVersion,
        cron::CronSpec,
        item::{ItemKind, ItemSpec, NewVersion},
    },
    status::Message,
    time::ClusterTime,
    traffic::{acme::Certificate, network::NetworkSpec},
    volume::VolumeMove,
};

pub use decision::Decision;
pub use stack::{StackChange, StackStep, StepNote};

/// One entry of the log.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Entry {
    /// The leader's stamp.
    pub at: ClusterTime,
    /// The client's request, so that a retry is applied once; `None` for the managers' own decisions.
    pub request: Option<RequestId>,
    /// Who asked; a manager for its own decisions.
    pub actor: Identity,
    /// What to do.
    pub command: Command,
    /// Where the request came from; managers of 0.1.0 do not say it.
    #[serde(default, skip_serializing_if = "Origin::is_unknown")]
    pub origin: Origin,
    /// The leader has judged the command by the policies, so applying it does not. Entries of 0.3 and
    /// earlier, and those made during an upgrade, are judged when they are applied.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_admitted: bool,
}

/// What the state machine is told to do.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Command {
    /// The first entry of a cluster: its identity, authority and first member.
    Bootstrap {
        /// The cluster.
        cluster: ClusterId,
        /// Its settings.
        settings: ClusterSettings,
        /// Its authority.
        authority: Authority,
        /// The first member's name.
        name: String,
        /// The first member's address.
        address: String,
        /// The fingerprint of data key 1, which the first member keeps and the authority's key is sealed with.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        data_key: Option<u64>,
    },
    /// Replaces the settings.
    SetSettings(ClusterSettings),
    /// A new service. Rejected when the name is taken.
    CreateService {
        /// Chosen by the leader.
        id: ServiceId,
        /// The declaration, valid.
        spec: Arc<ServiceSpec>,
    },
    /// A new declaration. A changed template becomes the target of a rollout.
    UpdateService {
        /// Which.
        id: ServiceId,
        /// The generation that the client saw; rejected when the service has moved on.
        expected: Generation,
        /// The whole new declaration; its name must be the old one.
        spec: Arc<ServiceSpec>,
        /// What is told of the release that it makes.
        #[serde(default, skip_serializing_if = "ReleaseNote::is_empty")]
        note: ReleaseNote,
    },
    /// New replica counts, all or none. Idempotent; needs no generation.
    ScaleServices(Vec<(ServiceId, u32)>),
    /// A step of the autoscaler. Rejected if the service has changed since it was decided.
    Autoscale {
        /// Which service.
        id: ServiceId,
        /// The generation that it was decided on.
        expected: Generation,
        /// The new count, which may be the present one.
        replicas: u32,
        /// Why.
        why: Message,
    },
    /// Shows the maintenance page on a service's HTTP ports, or ends that.
    SetMaintenance {
        /// Which service.
        id: ServiceId,
        /// Whether the page is shown.
        enabled: bool,
    },
    /// The previous declaration again, or that of a kept release. Rejected when there is none.
    RollbackService {
        /// Which.
        id: ServiceId,
        /// Whose declaration; `None` = the previous one.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        to: Option<TemplateVersion>,
        /// What is told of the release that it makes.
        #[serde(default, skip_serializing_if = "ReleaseNote::is_empty")]
        note: ReleaseNote,
    },
    /// A person's word on the rollout under way. Rejected when it is not that one's time.
    SteerRollout {
        /// Whose.
        id: ServiceId,
        /// The release that it brings; rejected when another one has come.
        release: TemplateVersion,
        /// What to do.
        step: RolloutStep,
        /// For an abort: see [`ReleaseNote::keeps_secrets`].
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        keeps_secrets: bool,
    },
    /// Stop the tasks, then forget the service.
    RemoveService {
        /// Which.
        id: ServiceId,
    },
    /// What a template's tag means; the first answer wins.
    PinImage {
        /// Which service.
        service: ServiceId,
        /// Which of its templates.
        template: TemplateVersion,
        /// What it was resolved to.
        pin: ImagePin,
    },
    /// Routers saw too many requests to a new replica fail. The first word on a task since its rollout began or was resumed counts.
    NoteFault {
        /// Which.
        task: TaskId,
        /// The release that it was seen for; rejected when another one has come.
        release: TemplateVersion,
        /// In words.
        #[serde(flatten)]
        message: Message,
    },
    /// An address outside the cluster that services need can be reached again, or no longer.
    NoteExternal {
        /// `host:port`.
        address: String,
        /// Why it cannot; empty: it can.
        problem: String,
    },
    /// What the receiver of an alert has heard, or why it has not.
    NoteDelivery {
        /// The alert's name.
        alert: String,
        /// What it was told and is not over.
        told: Vec<Told>,
        /// Why the last message was not taken; empty: it was.
        problem: String,
    },
    /// The nodes' key was added to the root repository with this fingerprint.
    NoteRepositoryKey(String),
    /// A backup of a volume has ended.
    NoteBackup {
        /// The volume's name.
        volume: String,
        /// Why it failed; empty: it is good.
        problem: String,
    },
    /// Whether a volume's schedule is [suspended](crate::volume::VolumeSpec::backup_suspended) from
    /// now on.
    SuspendBackups {
        /// Its name.
        volume: String,
        /// `false`: it goes on.
        suspended: bool,
    },
    /// Whether a volume counts as [lost](crate::volume::VolumeSpec::lost) from now on.
    NoteLoss {
        /// Its name.
        volume: String,
        /// `false`: its data is right again.
        lost: bool,
    },
    /// Sets the state of a node's copy of a volume.
    NoteCopy {
        /// The volume's name.
        volume: String,
        /// The node, which may have been removed.
        node: NodeId,
        /// `None`: the copy needs no confirmation.
        state: Option<crate::volume::copy::CopyState>,
    },
    /// Confirms that containers start with whatever a node has of a volume, or with an empty one.
    ConfirmVolume {
        /// The volume's name.
        volume: String,
        /// The node.
        node: NodeId,
        /// The node becomes the volume's home. Not where each replica has its own copy.
        is_home: bool,
        /// The nodes whose lost copies the replicas stop waiting for.
        abandoned: Vec<NodeId>,
    },
    /// What has happened to a volume's data.
    NoteData {
        /// Its name.
        volume: String,
        /// What.
        note: crate::volume::DataNote,
    },
    /// A volume's way to another node begins, or has come further. Rejected when it has already.
    MoveVolume {
        /// The volume's name.
        volume: String,
        /// In place of what was noted.
        moving: Box<VolumeMove>,
    },
    /// How far the managers have come with a certificate of published ports.
    NoteCertificate {
        /// In place of what was noted of the same secret.
        certificate: Box<Certificate>,
        /// The certificate and its key, when it has come.
        #[serde(default)]
        value: Option<NewVersion>,
    },
    /// No port wants a certificate any more, and it has ended.
    ForgetCertificate {
        /// The secret that holds it.
        secret: String,
    },
    /// A new network. Rejected when the name or the addresses are taken.
    CreateNetwork {
        /// Chosen by the leader.
        id: NetworkId,
        /// The first address of its /16, chosen by the leader.
        base: Ipv4Addr,
        /// The declaration, valid.
        spec: NetworkSpec,
    },
    /// Forget a network. Rejected while a service is in it, or would be after a rollback.
    RemoveNetwork {
        /// Which.
        id: NetworkId,
    },
    /// An object, in place of the one of its name.
    Put {
        /// The declaration, valid.
        object: Object,
        /// The generation that the client saw, 0 for none; rejected when it has moved on. `None`: whatever it is.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        expected: Option<Generation>,
    },
    /// Forgets an object.
    Delete {
        /// Which kind.
        kind: ObjectKind,
        /// Its name.
        name: String,
    },
    /// A cron, in place of the one of its name. Times up to this entry are not its.
    SetCron {
        /// Chosen by the leader; not used when there is one of the name.
        id: CronId,
        /// The declaration, valid.
        spec: Arc<CronSpec>,
        /// The first time after this, as the leader worked it out.
        next: Option<ClusterTime>,
    },
    /// Ends a cron. Its jobs that run go on to their end.
    RemoveCron {
        /// Which.
        id: CronId,
    },
    /// A run that somebody asked for, beside the schedule. Rejected while an earlier one goes on, unless they may overlap.
    RunCron {
        /// Which.
        id: CronId,
        /// Its job, chosen by the leader.
        job: ServiceId,
    },
    /// Replicas that go when successors on other nodes are good. What is gone already is left out.
    MoveTasks(Vec<TaskId>),
    /// A new join token.
    CreateToken(Token),
    /// Ends a token.
    RevokeToken {
        /// Which.
        id: TokenId,
    },
    /// A node joins: uses a token once, records the node and its first certificate's serial number. Rejected when the
    /// token is unknown, used up or expired at the entry's stamp, or was made for managers.
    JoinNode {
        /// Chosen by the leader.
        id: NodeId,
        /// The token.
        token: TokenId,
        /// What its agent reported.
        facts: Facts,
        /// The serial number of its certificate: `last_serial + 1`, rejected otherwise.
        serial: u64,
        /// SHA-256 of its key, in hex.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        key: Option<String>,
    },
    /// What an admin decides about a node.
    UpdateNode {
        /// Which.
        id: NodeId,
        /// The generation seen; `None` = whatever it is.
        expected: Option<Generation>,
        /// The whole new decision.
        spec: NodeSpec,
    },
    /// Forget a node; its tasks are lost, its certificate is refused from then on. Rejected unless it is down or `force`.
    RemoveNode {
        /// Which.
        id: NodeId,
        /// Although it is up.
        force: bool,
    },
    /// A node's agent registered: the node is ready under this incarnation.
    NodeUp {
        /// Which.
        id: NodeId,
        /// At least the stored one.
        incarnation: Incarnation,
        /// What it reported.
        facts: Facts,
    },
    /// A registered node's facts changed (engine gone or back, labels).
    NodeFacts {
        /// Which.
        id: NodeId,
        /// Must be the stored one.
        incarnation: Incarnation,
        /// What it reported.
        facts: Facts,
    },
    /// A node was silent for longer than its class allows.
    NodeDown {
        /// Which.
        id: NodeId,
        /// The generation that the decision was made on.
        expected: Generation,
        /// In words.
        #[serde(flatten)]
        message: Message,
    },
    /// What an agent observed, folded per task. Reports on tasks of other nodes, and of older incarnations, are ignored.
    Observe {
        /// Whose agent.
        node: NodeId,
        /// Its registration.
        incarnation: Incarnation,
        /// The transitions.
        reports: Vec<TaskReport>,
    },
    /// A manager joins: uses a token once and records the member; the membership change follows.
    JoinMember {
        /// `last_member + 1`, rejected otherwise.
        id: MemberId,
        /// The token.
        token: TokenId,
        /// The host's name.
        name: String,
        /// Where it is reached.
        address: String,
        /// The serial number of its certificate: `last_serial + 1`, rejected otherwise.
        serial: u64,
        /// Of what it presents; counts where managers have to be approved.
        #[serde(default, skip_serializing_if = "String::is_empty")]
        fingerprint: String,
        /// A member of the same name and address that lost all it had, and comes back as this one.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        replaces: Option<MemberId>,
    },
    /// A manager lost its log: it leaves under its old id, of which nobody hears again, and joins under a new one.
    ReplaceMember {
        /// The id that is gone for good.
        old: MemberId,
        /// `last_member + 1`, rejected otherwise.
        id: MemberId,
        /// Where it is reached.
        address: String,
        /// The serial number of its certificate: `last_serial + 1`, rejected otherwise.
        serial: u64,
    },
    /// A member's address or version changed.
    UpdateMember {
        /// Which.
        id: MemberId,
        /// Where it is reached.
        address: String,
        /// Its software's version.
        version: String,
        /// It durably keeps every data key up to this one.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        key: Option<KeyId>,
    },
    /// A member that left the Raft group is forgotten; its certificate is refused from then on.
    RemoveMember {
        /// Which.
        id: MemberId,
    },
    /// After `recover`: the survivor is the only member.
    RecoverMembers {
        /// The survivor, under its new id.
        survivor: MemberId,
        /// Where it is reached.
        address: String,
        /// The state is that of a backup, not of the survivor's disk.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        from_backup: bool,
        /// It becomes a [rehearsal](crate::cluster::Cluster::rehearsal), without alerts.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        rehearsal: bool,
    },
    /// A certificate was issued: raises the serial number.
    CertificateIssued {
        /// `last_serial + 1`, rejected otherwise.
        serial: u64,
        /// For which node, if for a node.
        node: Option<NodeId>,
        /// A certificate that has run out, whose holder proved that it has its key. Rejected when the node has had a later one.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        proven: Option<u64>,
        /// For which manager, if for a manager.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        member: Option<MemberId>,
        /// SHA-256 of a node's key, in hex.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        key: Option<String>,
    },
    /// Another authority in place of the one that has this certificate (PEM); rejected while a rotation is under way. Join tokens end.
    RotateAuthority {
        /// The present one's certificate.
        current: String,
        /// The new one's.
        certificate: String,
        /// For the new one, by the present one.
        bridge: String,
        /// The new one's key, sealed with the active data key.
        sealed: Sealed,
    },
    /// What authorities before the present one have issued counts no more. Rejected while a manager's certificate is among it.
    FinishRotation {
        /// The present one's certificate.
        current: String,
        /// Although nodes' certificates are among it.
        leave_behind: bool,
    },
    /// One batch of the managers' own decisions. Each stands alone: a rejected one does not stop the others.
    Decide(Vec<Decision>),
    /// A new user. Rejected when the name is taken.
    CreateUser {
        /// Chosen by the leader.
        id: UserId,
        /// The declaration, valid.
        spec: UserSpec,
    },
    /// A disabled user for somebody who is not logged in. Rejected when the name is taken.
    DisableLogin {
        /// Chosen by the leader.
        id: UserId,
        /// The login method.
        method: String,
        /// The name that a login would give the user, with the method's.
        name: String,
    },
    /// Other roles, another life of certificates, disabled or not.
    UpdateUser {
        /// Which.
        id: UserId,
        /// What.
        change: UserChange,
    },
    /// Refuses the certificate of `orch-manager init` and its renewals from then on.
    RevokeInitCertificate,
    /// Forgets a user: its certificates are refused from then on.
    RemoveUser {
        /// Which.
        id: UserId,
    },
    /// A new deploy token. Rejected when the name is taken.
    CreateDeployToken {
        /// Chosen by the leader.
        id: DeployTokenId,
        /// What it grants, valid.
        spec: DeployTokenSpec,
        /// Of its secret.
        digest: TokenDigest,
        /// When it ends.
        expires: ClusterTime,
    },
    /// Ends a deploy token: nothing of it is applied from then on.
    RemoveDeployToken {
        /// Its name.
        name: String,
    },
    /// From here on everything that is done or refused is recorded. Rejected when it has begun.
    BeginAudit,
    /// What is to be recorded and does not come into the log by itself. Rejected, though recorded, when it notes
    /// a refusal or nothing: so a refused request that comes again is not taken for one that was done.
    Audit(Vec<Note>),
    /// A new secret or config. Rejected when the name is taken.
    CreateItem {
        /// The declaration, valid.
        spec: ItemSpec,
        /// Its first version.
        version: NewVersion,
    },
    /// A new version of a secret or config; the services that mount it get it as a release of theirs.
    UpdateItem {
        /// Which kind.
        kind: ItemKind,
        /// Which.
        name: String,
        /// The value. The newest version as it is changes nothing.
        version: NewVersion,
        /// Services, by name, that keep their version.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        except: Vec<String>,
        /// Crons, by name, that keep their version.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        except_crons: Vec<String>,
        /// Services, by name, whose way back leads past a release that is not done
        /// ([`ReleaseNote::skips_unfinished`]).
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        skipping: Vec<String>,
    },
    /// Forget a secret or config with all its versions. Rejected while a service mounts it, or would after a way back.
    RemoveItem {
        /// Which kind.
        kind: ItemKind,
        /// Which.
        name: String,
    },
    /// A data key that is to follow the active one. One that was to follow it before and never became active is forgotten.
    AddKey {
        /// Beyond every earlier one; rejected otherwise.
        id: KeyId,
        /// Tells it from others.
        fingerprint: u64,
    },
    /// From now on things are sealed with this key. Rejected while a member does not keep it.
    UseKey {
        /// The one that is to follow.
        id: KeyId,
    },
    /// A value sealed anew with the active key.
    Reseal {
        /// Of which kind of item.
        kind: ItemKind,
        /// Of which.
        name: String,
        /// Which version.
        number: u64,
        /// The key that it was sealed with; rejected when it is another.
        from: KeyId,
        /// The same value.
        value: Sealed,
    },
    /// Forget a data key. Rejected while something is sealed with it.
    DropKey {
        /// Which.
        id: KeyId,
    },
    /// A session for a job whose ID token the leader has verified. Rejected when the ID token was used before.
    Exchange(Box<Exchange>),
    /// A login sealed with the active key.
    ResealLogin {
        /// Which one.
        at: LoginAt,
        /// When that was declared; rejected when it was declared anew.
        set: ClusterTime,
        /// The key that it was sealed with, `None` in clear; rejected when it is another.
        from: Option<KeyId>,
        /// The same secret.
        value: Sealed,
    },
    /// The authority's key sealed with the active key.
    ResealAuthority {
        /// The key that it was sealed with, `None` in clear; rejected when it is another.
        from: Option<KeyId>,
        /// The same key.
        value: Sealed,
    },
    /// A login method, in place of the one of its name.
    SetLoginMethod {
        /// The declaration.
        spec: Box<LoginMethodSpec>,
        /// The password of its [`account`](LoginMethodSpec::account). Rejected when there is one without the other.
        password: Option<Sealed>,
    },
    /// Forgets a login method with all users that came by it.
    RemoveLoginMethod {
        /// Its name.
        name: String,
    },
    /// Somebody proved oneself: a user, new or known, with a certificate. Rejected when the method was declared anew or removed
    /// meanwhile, or the name is somebody else's.
    LogIn(Box<LogIn>),
    /// A step of a restore of the managers' state.
    Restore(RestoreStep),
    /// Changes a dashboard session of the actor. Rejected when a login token is unknown, used or expired.
    ChangeSession(SessionChange),
    /// Whether a manager that joins may.
    JudgeJoiner {
        /// Of what it presents.
        fingerprint: String,
        /// As it calls itself.
        name: String,
        /// It may.
        approved: bool,
    },
    /// A step of a stack's deployment.
    Stack(Box<StackChange>),
}

impl Command {
    /// The steps of a stack's change, or else the command itself.
    pub fn parts(&self) -> impl Iterator<Item = &Self> {
        let (steps, own) = match self {
            Self::Stack(change) => (&change.steps[..], None),
            own => (&[][..], Some(own)),
        };
        steps.iter().map(|step| &step.command).chain(own)
    }

    /// An object, whatever there is of its name.
    pub fn put(object: Object) -> Self {
        Self::Put { object, expected: None }
    }

    /// The end of an object.
    pub fn delete(kind: ObjectKind, name: impl Into<String>) -> Self {
        Self::Delete { kind, name: name.into() }
    }
}

/// A step of a restore, as the log records it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RestoreStep {
    /// A node has proven that the cluster had a newer state.
    Detected {
        /// The time of the restore from now on; `decisions` refer to it.
        at: ClusterTime,
        /// Stops the releases, jobs and cron runs that the lost history may have finished.
        decisions: Vec<Decision>,
    },
    /// Sets [`credentials_checked`](crate::cluster::restore::PendingRestore::credentials_checked).
    CredentialsChecked,
    /// An admin has accepted the restored state.
    Confirmed,
}

/// What an applied command answers to the client that asked.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Answer {
    /// Nothing to say but that it is done.
    Done,
    /// The service, and the generation to wait for.
    Service {
        /// Which.
        id: ServiceId,
        /// Its new generation.
        generation: Generation,
    },
    /// The cron.
    Cron {
        /// Which.
        id: CronId,
    },
    /// The network.
    Network {
        /// Which.
        id: NetworkId,
    },
    /// The node.
    Node {
        /// Which.
        id: NodeId,
        /// Its new generation.
        generation: Generation,
    },
    /// The member.
    Member {
        /// Which.
        id: MemberId,
    },
    /// The token; its text is composed by the manager that answers the client.
    Token {
        /// Which.
        id: TokenId,
        /// When it ends.
        expires: ClusterTime,
    },
    /// The user.
    User {
        /// Which.
        id: UserId,
    },
    /// The deploy token; its text is composed by the client, who has the secret.
    DeployToken {
        /// Which.
        id: DeployTokenId,
        /// When it ends.
        expires: ClusterTime,
    },
    /// The secret or config, and the services that its new version goes to.
    Item {
        /// The newest version.
        version: u64,
        /// By name.
        services: Vec<String>,
    },
    /// The deployment to wait for.
    Stack {
        /// The number of its revision.
        revision: u64,
    },
}

/// Why a command was not applied. The state is unchanged.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Rejection {
    /// Something of that name exists.
    Exists {
        /// Such as "service".
        kind: String,
        /// Its name.
        name: String,
    },
    /// There is nothing of that name or id.
    Missing {
        /// Such as "service".
        kind: String,
        /// Its name or id.
        name: String,
    },
    /// It has changed since the client or the control loop looked.
    Stale {
        /// Such as "service".
        kind: String,
        /// Its name or id.
        name: String,
        /// Decided on.
        expected: Generation,
        /// Now.
        actual: Generation,
    },
    /// It contradicts the present state.
    Conflict(#[serde(with = "crate::status::wire::text")] Message),
    /// The token does not admit it.
    Token {
        /// Which.
        id: TokenId,
        /// What it was presented for.
        role: JoinRole,
        /// Unknown, used up, expired, of another role.
        #[serde(with = "crate::status::wire::text")]
        why: Message,
    },
    /// It is not valid.
    Invalid(#[serde(with = "crate::status::wire::text")] Message),
    /// Who asked for it may not, or was not welcome any more when it was applied.
    Unwelcome(#[serde(with = "crate::status::wire::text")] Message),
    /// A policy is against it.
    Refused(Box<Refusal>),
}

impl Rejection {
    /// The reason, with its words.
    pub fn message(&self) -> Message {
        match self {
            Self::Exists { kind, name } => message!(AlreadyExists { kind, name }),
            Self::Missing { kind, name } => message!(NotFound { kind, name }),
            Self::Stale { kind, name, expected, actual } => {
                message!(GenerationChanged { kind, name, expected, actual })
            }
            Self::Token { id, role, why } => message!(JoinTokenRefused { role, id }).because(why),
            Self::Conflict(message) | Self::Invalid(message) | Self::Unwelcome(message) => message.clone(),
            Self::Refused(refusal) => refusal.message(),
        }
    }
}

impl std::fmt::Display for Rejection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.message().fmt(f)
    }
}

impl std::error::Error for Rejection {}
