//! The control API: what a client asks, what it is answered (in a file of its own), how it is refused.

mod answer;
pub(crate) mod error;
mod stack;

use std::{sync::Arc, time::Duration};

use serde::{Deserialize, Serialize};

pub use answer::{
    Aspect, AuthorityView, ClusterStatus, EndpointRow, EndpointsView, ExecPlace, FormerView, ItemVersionView,
    ItemView, JoinerView, KeysView, LogSource, LoginMethodView, MemberStatus, NetworkView, NodeBehind,
    NodeView, PolicyVerdict, Preview, PreviewedMove, PreviewedTask, RegistrySaid, RegistryView, Reply,
    Response, ServiceRow, ServiceView, SlotPhase, SlotStatus, TaskNode, TaskRow, Waiting,
};
pub use error::{ApiError, ErrorCode};
pub use stack::{DeploymentView, Difference, DifferenceKind, StackDetails, StackPlan, StackView};

pub use crate::id::Reference;
use crate::{
    access::{
        UserChange, Verb,
        binding::ExchangeRequest,
        dashboard::SessionChange,
        deployer::TokenDigest,
        identity::{Identity, JoinRole},
    },
    audit,
    audit::About,
    cluster::{ClusterSettings, Object, ObjectKind, alert, backup::SealTo, sealed::Clear},
    command::Rejection,
    event::Revision,
    exec::{Exec, LOAD},
    id::{Generation, MemberId, RequestId, TokenId},
    login::LogInRequest,
    node::{Availability, Facts, NodeClass, NodeSpec, counted::Counts, session::LogOptions},
    policy::{Breach, PolicySpec},
    service::{ReleaseNote, RolloutStep, ServiceSpec, TemplateVersion, item::ItemKind},
    stack::StackRequest,
    traffic::Span,
    volume::Snapshot,
};

/// Which answer is good enough.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Consistency {
    /// Reflects every write acknowledged before the question (ReadIndex); needs a quorum.
    #[default]
    Linearizable,
    /// What this manager has applied, marked as stale; works without a quorum.
    Stale,
}

/// Which tasks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TaskFilter {
    /// Of this service only.
    pub service: Option<Reference>,
    /// On this node only.
    pub node: Option<Reference>,
    /// Ended ones too.
    pub all: bool,
}

/// What changes about a node; `None` leaves a field as it is.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeChange {
    /// Whether it takes tasks.
    pub availability: Option<Availability>,
    /// Its class.
    pub class: Option<NodeClass>,
    /// Labels to set.
    pub set_labels: Vec<(String, String)>,
    /// Labels to remove.
    pub remove_labels: Vec<String>,
    /// Counted resources that it has so many of from now on; 0 takes one away.
    #[serde(skip_serializing_if = "Counts::is_empty")]
    pub resources: Counts,
    /// Why this is done although the node is frozen.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub despite_freeze: Option<String>,
    /// It is drained, or its labels change, only if other nodes have room for the replicas that
    /// would leave it, and no two services come to one volume or port.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub if_room: bool,
}

/// The requests that only read, as a pattern: a `match` over all requests names them by it.
#[macro_export]
macro_rules! reads {
    () => {
        Request::ListServices
            | Request::GetService(_)
            | Request::GetStacks(_)
            | Request::ListTasks(_)
            | Request::List(_)
            | Request::CheckPolicies { .. }
            | Request::GetNetwork(_)
            | Request::GetEndpoints(_)
            | Request::ListNodes
            | Request::GetNode(_)
            | Request::ListMembers
            | Request::ListTokens
            | Request::GetStatus
            | Request::GetTraffic { .. }
            | Request::Explain(_)
            | Request::Watch { .. }
            | Request::Logs { .. }
            | Request::Stats { .. }
            | Request::Whoami
            | Request::CheckSession(_)
            | Request::CanI { .. }
            | Request::GetAudit { .. }
            | Request::GetItem { .. }
            | Request::GetKeys
            | Request::ListLogins
            | Request::ListJoiners
            | Request::GetAuthority
    };
}

/// What a client asks. Reads say in the second group; everything else changes something and carries a request id beside it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Request {
    /// A new service.
    CreateService(Arc<ServiceSpec>),
    /// A new declaration for an existing one.
    UpdateService {
        /// Which.
        service: Reference,
        /// The generation that the client saw.
        expected: Generation,
        /// The whole declaration.
        spec: Arc<ServiceSpec>,
        /// A raised `force` only restarts the replicas. Otherwise it also resolves the image's tag anew.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        keeps_image: bool,
    },
    /// What a change would do; nothing is done. Of those that [can be previewed](Request::can_be_previewed).
    /// A job is never updated: of a deployment of the tag that it has, the answer is whether that
    /// has moved. An update is judged by the service as it is, whichever generation it names.
    Preview(Box<Request>),
    /// New replica counts, all or none.
    ScaleServices(Vec<(Reference, u32)>),
    /// Shows the maintenance page on a service's HTTP ports, or ends that.
    SetMaintenance {
        /// Which service.
        service: Reference,
        /// Whether the page is shown.
        enabled: bool,
    },
    /// The previous declaration again.
    RollbackService(Reference),
    /// The declaration of a kept release again.
    ReturnTo {
        /// Which service.
        service: Reference,
        /// Which release; `None` = the one before the present one.
        release: Option<TemplateVersion>,
        /// What is told of the new release.
        note: Box<ReleaseNote>,
    },
    /// Another image for a service, and nothing else: the managers make the declaration from the stored one. Refused while
    /// another rollout is under way; the same image again changes nothing.
    Deploy {
        /// Which service.
        service: Reference,
        /// The new image.
        image: String,
        /// What is told of the release.
        note: Box<ReleaseNote>,
    },
    /// A word on the rollout under way.
    SteerRollout {
        /// Whose.
        service: Reference,
        /// The release that it brings, as the client saw it; `None` = whichever it is.
        release: Option<TemplateVersion>,
        /// What to do.
        step: RolloutStep,
    },
    /// Stop and forget.
    RemoveService(Reference),
    /// Deploys, rolls back or removes a stack. Answered with the revision whose deployment has begun.
    Stack(Box<StackRequest>),
    /// A change of a node.
    UpdateNode {
        /// Which.
        node: Reference,
        /// What.
        change: NodeChange,
    },
    /// Forget a node.
    RemoveNode {
        /// Which.
        node: Reference,
        /// Although it is up.
        force: bool,
    },
    /// A new join token.
    CreateToken {
        /// For what.
        role: JoinRole,
        /// How long it lives; at most 30 days.
        ttl: Duration,
        /// How often it may be used, 1 to 1000.
        uses: u32,
        /// What a node that joins with it gets.
        node_spec: NodeSpec,
    },
    /// End a token.
    RevokeToken(TokenId),
    /// New settings.
    SetSettings(ClusterSettings),
    /// Hand the lead to another manager.
    TransferLeader {
        /// To whom; `None` = the most advanced follower.
        to: Option<MemberId>,
    },
    /// Take a manager out of the group.
    RemoveMember(MemberId),
    /// A manager that lost its log asks for a new id, under its old one. Repeated, it gets the same new id and another
    /// certificate, until it was heard under the new id.
    ReplaceMember {
        /// `host:port`.
        address: String,
        /// The certificate request, PEM.
        csr: String,
    },
    /// A manager's own new address or version (only from that manager).
    UpdateMember {
        /// `host:port`.
        address: String,
        /// Its software's version.
        version: String,
    },
    /// Declares an object. Most kinds replace the object of the same name; [`Object`] says which do not.
    Put {
        /// The declaration.
        object: Object,
        /// The generation that the client saw, 0 for none; `None`: whatever it is.
        expected: Option<Generation>,
        /// Of a registry: ask it first, and refuse what it refuses.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        check: bool,
    },
    /// Bring a volume's data to another node, with the services that use it; the managers see to it.
    MoveVolume {
        /// Its name.
        volume: String,
        /// The node; `None`: no longer, and the services run where they were.
        to: Option<Reference>,
        /// Also in place of data that the node has under its name.
        replace: bool,
    },
    /// Confirm that the services of a volume start with whatever a node has of it, or with an empty
    /// one. The node becomes the volume's home, except where each replica has its own copy.
    SetVolumeHome {
        /// The volume's name.
        volume: String,
        /// The node.
        node: Reference,
    },
    /// Forget an object.
    Delete {
        /// Which kind.
        kind: ObjectKind,
        /// Its whole name; for a network or a user also its id.
        name: String,
    },
    /// Nothing is due any more, or it is again.
    SuspendCron {
        /// Its whole name.
        name: String,
        /// Whether nothing is.
        suspended: bool,
    },
    /// A run of a cron now, beside its schedule.
    RunCron(String),
    /// Replicas that other nodes suit better move there, each after its successor is good.
    Rebalance,
    /// Use a join token. The manager that leads verifies the secret; for its core the caller is then a
    /// [`Joiner`](crate::access::identity::Identity::Joiner).
    Join(Box<JoinRequest>),
    /// A fresh certificate for the caller's own identity.
    RenewCertificate {
        /// The certificate request, PEM.
        csr: String,
        /// SHA-256 of its key, in hex: the manager that leads verifies the request and notes it.
        #[serde(skip)]
        key: Option<String>,
    },
    /// Another authority in place of the present one.
    RotateAuthority {
        /// The present one's certificate, as the caller knows it.
        current: String,
        /// The manager that leads makes it.
        #[serde(skip)]
        successor: Option<Box<Successor>>,
    },
    /// What earlier authorities have issued counts no more.
    FinishRotation {
        /// The present one's certificate, as the caller knows it.
        current: String,
        /// Although nodes have certificates of an earlier one: they come back by proof of their keys.
        leave_behind: bool,
    },
    /// Refuse the certificate of `orch-manager init` and its renewals, for good.
    RevokeInitCertificate,
    /// Other roles, another life of certificates, disabled or not.
    UpdateUser {
        /// Its name or id.
        user: Reference,
        /// What.
        change: UserChange,
    },
    /// A certificate for a user, over a key that somebody else has made.
    CertifyUser {
        /// Its name or id.
        user: Reference,
        /// The certificate request, PEM.
        csr: String,
    },
    /// A new version of a secret or config; the same value again changes nothing.
    UpdateItem {
        /// Which kind.
        kind: ItemKind,
        /// Its whole name.
        name: String,
        /// The value.
        value: Clear,
        /// Refused if it is another value than the newest one: for clients to whom a value never changes.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        same: bool,
        /// Services, by name, that keep their version: the caller gives them the new one together
        /// with other changes, in one release.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        except: Vec<String>,
    },
    /// A new data key; everything is sealed with it anew.
    RotateKey,
    /// The whole state of the managers, sealed. Answered by a stream of [`Response::Backup`].
    Backup(SealTo),
    /// Accepts a restored state: the managers apply it to the nodes.
    ConfirmRestore {
        /// Also if no node has reported which credentials were revoked after that state.
        #[serde(default)]
        keep_credentials: bool,
    },
    /// A session for a job of a pipeline, which shows its ID token. The manager that leads verifies it.
    Exchange(Box<ExchangeRequest>),
    /// A fresh certificate for a node whose last one has run out. The manager that leads verifies the proof; for its core the caller is
    /// then that [`Node`](crate::access::identity::Identity::Node).
    Reenrol(Box<ReenrolRequest>),
    /// A certificate for whoever proves oneself. The leader has the proof judged.
    LogIn(Box<LogInRequest>),
    /// Open or close a dashboard session of the caller.
    ChangeSession(SessionChange),
    /// Whether a manager that waits may join.
    JudgeJoiner {
        /// Its name, or the beginning of its fingerprint.
        joiner: Reference,
        /// It may.
        approve: bool,
    },

    /// Services.
    ListServices,
    /// One service, with its tasks.
    GetService(Reference),
    /// One stack with its details, or all stacks.
    GetStacks(Option<String>),
    /// Tasks.
    ListTasks(TaskFilter),
    /// All objects of a kind.
    List(ObjectKind),
    /// What of the services and crons that there are would be refused if it came today.
    CheckPolicies {
        /// As if this one were declared too, in place of the one of its name.
        with: Option<Box<PolicySpec>>,
        /// As if teams might name only what is theirs, shared or granted.
        #[serde(default)]
        ownership: bool,
    },
    /// One network, with who is in it.
    GetNetwork(Reference),
    /// How a service is reached, from the leader's view.
    GetEndpoints(Reference),
    /// Nodes.
    ListNodes,
    /// One node, with its tasks.
    GetNode(Reference),
    /// Members.
    ListMembers,
    /// Tokens.
    ListTokens,
    /// Quorum, leader, versions, anything that waits.
    GetStatus,
    /// Requests of services over time, as the leader has counted them.
    GetTraffic {
        /// Only of this one, in finer steps.
        of: Option<Reference>,
        /// How far back.
        span: Span,
    },
    /// Why something is as it is: a service, task or node.
    Explain(Reference),
    /// Events from a revision on (exclusive); `None` = from now. Answered by a stream of [`Response::Events`].
    Watch {
        /// Where to resume.
        after: Option<Revision>,
        /// End with [`Response::EventsEnd`] once all events up to this index of the log were sent; `None` = go on.
        #[serde(default)]
        until: Option<u64>,
        /// Only the events of this stack and of its services. Other watches get no events of stacks.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        stack: Option<String>,
    },
    /// Logs of a service's or one task. Answered by one [`Response::LogPlan`]; the lines come on streams of their own.
    Logs {
        /// A service or a task.
        of: Reference,
        /// What of them.
        options: LogOptions,
    },
    /// What the containers of tasks use. Answered by one [`Response::LogPlan`] with a source for each node, whose frames hold
    /// [`Usage`](crate::node::session::Usage) as JSON.
    Stats {
        /// Of a service or a task; `None`: of all.
        of: Option<Reference>,
        /// Go on, instead of saying it once.
        follow: bool,
    },
    /// A command, or something else that is done in the container of a running task. Answered by one [`Response::Exec`]; what it reads and writes goes on a stream of
    /// its own.
    Exec {
        /// A task, or a service: one of its running tasks is chosen.
        of: Reference,
        /// What.
        exec: Box<Exec>,
    },
    /// Who the caller is, and what it may do.
    Whoami,
    /// As `Whoami` if the caller has this dashboard session; not found otherwise.
    CheckSession(TokenDigest),
    /// Whether the caller may do something.
    CanI {
        /// What.
        verb: Verb,
        /// On what; `None` = on anything at all.
        object: Option<Reference>,
    },
    /// The next part of the audit.
    GetAudit {
        /// Records after this one; 0 = from the first that is kept.
        after: u64,
    },
    /// One secret or config; of a config with its newest value.
    GetItem {
        /// Which kind.
        kind: ItemKind,
        /// Its whole name.
        name: String,
    },
    /// What secrets and configs are sealed with.
    GetKeys,
    /// How one can log in, for whoever is nobody yet.
    ListLogins,
    /// Managers that wait to be approved.
    ListJoiners,
    /// The cluster's authority, and who has certificates of an earlier one.
    GetAuthority,
    /// A manager refused somebody before there was a request: answered with the refusal, once it is on record. Of managers.
    NoteRefusal {
        /// Who it was, as the connection proved it.
        who: Identity,
        /// Where from: an IP address.
        source: String,
        /// What was wrong.
        reason: String,
    },
    /// What somebody did in a task has ended. Of managers.
    NoteExec(Box<ExecEnd>),
}

impl Request {
    /// An object, whatever there is of its name.
    pub fn put(object: Object) -> Self {
        Self::Put { object, expected: None, check: false }
    }

    /// The end of an object.
    pub fn delete(kind: ObjectKind, name: impl Into<String>) -> Self {
        Self::Delete { kind, name: name.into() }
    }

    /// Whether its effect can be told beforehand: what declares, rolls back or removes an object.
    pub fn can_be_previewed(&self) -> bool {
        matches!(
            self,
            Self::CreateService(_)
                | Self::UpdateService { .. }
                | Self::Deploy { .. }
                | Self::RollbackService(_)
                | Self::RemoveService(_)
                | Self::UpdateNode { .. }
                | Self::RemoveNode { .. }
                | Self::Put { .. }
                | Self::Delete { .. }
                | Self::Rebalance
                | Self::UpdateUser { .. }
                | Self::UpdateItem { .. }
        )
    }

    /// Whether it only reads.
    pub fn is_read(&self) -> bool {
        matches!(self, reads!())
    }
}

/// How something that was done in a task ended, as the manager tells it that carried its stream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExecEnd {
    /// Who did it.
    pub who: Identity,
    /// [`Work::verb`](crate::exec::Work::verb).
    pub verb: String,
    /// Under which number the beginning was recorded.
    pub request: Option<RequestId>,
    /// Where, as `SERVICE.SLOT`, or the name of a volume.
    pub task: String,
    /// It was done to a volume, not in a task.
    #[serde(default)]
    pub volume: bool,
    /// On which node, where a client asked for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<crate::id::NodeId>,
    /// It came to its end, with the exit code 0.
    #[serde(default)]
    pub done: bool,
    /// It was a backup as the volume's declaration says, verified if that says so.
    #[serde(default)]
    pub declared: bool,
    /// Its exit code or what ended it, and how long it took.
    pub outcome: String,
    /// The newest snapshots of the volume, oldest first, where a manager asked for them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub snapshots: Vec<Snapshot>,
    /// The number of its first stream, where a manager asked for it; else 0. An end may be told late
    /// and twice.
    #[serde(default)]
    pub stream: u64,
}

impl ExecEnd {
    /// Of something in a task that is not done, has no outcome yet and tells of nothing else.
    pub fn new(who: Identity, verb: &str, task: &str) -> Self {
        Self {
            who,
            verb: verb.to_owned(),
            request: None,
            task: task.to_owned(),
            volume: false,
            node: None,
            done: false,
            declared: false,
            outcome: String::new(),
            snapshots: Vec::new(),
            stream: 0,
        }
    }

    /// What is recorded as done.
    pub fn about(&self) -> About {
        let object = match &*self.verb {
            // It has no record of a beginning.
            alert::TEST => return About::new(alert::TEST, "alert", &self.task),
            LOAD => "node",
            _ if self.volume => "volume",
            _ => "task",
        };
        About::new(&format!("end {}", self.verb), object, &self.task)
    }
}

/// What a joiner presents.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinRequest {
    /// As what.
    pub role: JoinRole,
    /// The token's public part.
    pub token: TokenId,
    /// Its secret; blank once it was verified.
    pub secret: Vec<u8>,
    /// The certificate request, PEM; only its key is used.
    pub csr: String,
    /// What the machine is.
    pub facts: Facts,
    /// For a manager: where it is reached.
    pub address: String,
    /// It listens there while it joins, and tells whoever connects its
    /// [`fingerprint`](Self::fingerprint).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub listens: bool,
    /// SHA-256 of the request's key, in hex: the manager that leads verifies the request and notes it.
    #[serde(skip)]
    pub key: Option<String>,
}

impl JoinRequest {
    /// SHA-256 of the certificate request, the first half of it, for two people to compare: `1f2e-…`.
    pub fn fingerprint(&self) -> String {
        let digest = audit::Digest::of(self.csr.as_bytes()).to_string();
        let groups: Vec<&str> = (0..32).step_by(4).filter_map(|from| digest.get(from..from + 4)).collect();
        groups.join("-")
    }
}

impl std::fmt::Debug for JoinRequest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("JoinRequest")
            .field("role", &self.role)
            .field("token", &self.token)
            .field("secret", &"<redacted>")
            .finish_non_exhaustive()
    }
}

/// What a node presents whose certificate has run out.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReenrolRequest {
    /// That certificate, PEM, however long ago it ended.
    pub certificate: String,
    /// A certificate request over its key, PEM; its signature proves that the caller has the key.
    pub csr: String,
    /// The certificate's number, once it was verified; whatever the caller wrote there is overwritten.
    pub serial: u64,
    /// SHA-256 of the request's key, in hex: the manager that leads verifies the proof and notes it.
    #[serde(skip)]
    pub key: Option<String>,
    /// The certificate is over that key, and of an authority whose word counts; likewise.
    #[serde(skip)]
    pub own: bool,
}

/// An authority that is to take the present one's place, as the leader's shell makes it.
#[derive(Clone, PartialEq, Eq)]
pub struct Successor {
    /// Its certificate, PEM.
    pub certificate: String,
    /// A certificate for it by the present one, PEM.
    pub bridge: String,
    /// Its key, PEM.
    pub key: Clear,
}

impl std::fmt::Debug for Successor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Successor(<redacted>)")
    }
}

impl From<Rejection> for ApiError {
    fn from(rejection: Rejection) -> Self {
        let code = match &rejection {
            Rejection::Exists { .. } => ErrorCode::AlreadyExists,
            Rejection::Missing { .. } => ErrorCode::NotFound,
            Rejection::Stale { .. } | Rejection::Conflict(_) => ErrorCode::Conflict,
            Rejection::Token { .. } => ErrorCode::Denied,
            Rejection::Invalid(_) => ErrorCode::Invalid,
            Rejection::Unwelcome(_) => ErrorCode::Unauthenticated,
            Rejection::Refused(_) => ErrorCode::Denied,
        };
        let mut error = Self::new(code, rejection.message());
        if let Rejection::Refused(refusal) = rejection
            && refusal.breaches.len() > 1
        {
            error.problems = refusal.breaches.iter().map(Breach::problem).collect();
        }
        error
    }
}
