//! What is answered: the objects as people see them.

use std::net::Ipv4Addr;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{StackPlan, StackView, error::ApiError};
use crate::{
    access::{
        User, Verdict, Whoami, binding::Binding, deployer::DeployTokenView, identity::Identity,
        issuer::IssuerView,
    },
    audit,
    cluster::{
        ClusterSettings, Member, Object, OfKind, Token,
        alert::AlertView,
        backup::BackupView,
        declared::Declared,
        sealed::{Clear, KeyId},
    },
    command::Answer,
    event::{Event, Revision},
    id::{ClusterId, MemberId, NodeId, TaskId},
    login::{LoginMethodSpec, LoginOffer},
    node::{Node, NodeClass, NodeState, freeze::FreezeView},
    policy::{Policy, Refusal},
    registry::LoginKind,
    service::{Service, Slot, cron::Cron, item::ItemSpec, task::Task},
    status::{Conditions, Message, ObjectRef},
    time::ClusterTime,
    traffic::{Traffic, acme::AcmeView, network::Network, route::IngressPort},
    volume::Volume,
};

/// A member as `manager ls` shows it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MemberStatus {
    /// The record.
    pub member: Member,
    /// Votes, or still a learner.
    pub voter: bool,
    /// Leads.
    pub leader: bool,
    /// The leader heard from it within the last election timeout.
    pub reachable: bool,
    /// Its disk is known to hang: it is reachable, but no help in a commit.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub disk_hangs: bool,
    /// How far its log is known to reach.
    pub matched: u64,
}

/// Something that waits, and why.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Waiting {
    /// The object and its aspect in words, such as "service ispyb slot 3".
    pub what: String,
    /// The object that waits.
    #[serde(default)]
    pub object: ObjectRef,
    /// The part of the object that waits.
    #[serde(default)]
    pub aspect: Aspect,
    /// Why.
    #[serde(flatten, with = "crate::status::wire::why")]
    #[cfg_attr(feature = "schema", schemars(with = "crate::status::wire::why::Fields"))]
    pub why: Message,
    /// Since when.
    pub since: ClusterTime,
    /// A manager's disk or a pending restore keeps all changes from being made.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stops_changes: bool,
}

/// The part of an object that waits.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Aspect {
    /// The object as a whole.
    #[default]
    Object,
    /// The rollout of a service.
    Rollout,
    /// A replica, by its number or, for a global service, its node.
    Slot(String),
    /// So many further objects, which the list leaves out.
    More(usize),
    /// So many further replicas of objects that the list has.
    MoreReplicas(usize),
}

impl Aspect {
    /// This aspect of an object, in words.
    pub fn describe(&self, object: &ObjectRef) -> String {
        match self {
            Self::Object => object.to_string(),
            Self::Rollout => format!("rollout of {}", object.name),
            Self::Slot(slot) => format!("{object} slot {slot}"),
            Self::More(count) => format!("{count} more"),
            Self::MoreReplicas(count) => format!("{count} more replicas"),
        }
    }
}

impl Waiting {
    /// The part of the cluster that a pending restore, and each of its differences, is about.
    pub const RESTORE: &str = "restore";

    /// An object that waits as a whole, without stopping changes.
    pub fn new(object: ObjectRef, why: Message, since: ClusterTime) -> Self {
        Self::of(object, Aspect::Object, why, since)
    }

    /// A part of an object that waits, without stopping changes.
    pub fn of(object: ObjectRef, aspect: Aspect, why: Message, since: ClusterTime) -> Self {
        let what = crate::status::words(aspect.describe(&object));
        Self { what, object, aspect, why, since, stops_changes: false }
    }
}

/// `orchctl status`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ClusterStatus {
    /// The cluster.
    pub cluster: ClusterId,
    /// The settings.
    pub settings: ClusterSettings,
    /// Who answered.
    pub answered_by: MemberId,
    /// Who leads; `None` = nobody known.
    pub leader: Option<MemberId>,
    /// The term.
    pub term: u64,
    /// The applied index of who answered.
    pub applied: u64,
    /// Its time at that index.
    pub time: ClusterTime,
    /// Members.
    pub members: Vec<MemberStatus>,
    /// Nodes ready, of all.
    pub nodes_ready: (u32, u32),
    /// Services.
    pub services: u32,
    /// Tasks running, of those wanted.
    pub tasks_running: (u32, u32),
    /// What waits.
    pub waiting: Vec<Waiting>,
    /// Volumes that are written to and were never backed up. No problem by itself.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volumes_without_backup: Vec<String>,
    /// Volumes whose fresh start is confirmed and has not happened yet.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub confirmed_volumes: Vec<String>,
}

/// A service with the tasks that matter to its reader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ServiceView {
    /// The service.
    pub service: Service,
    /// Its tasks, ended ones included.
    pub tasks: Vec<Task>,
    /// The nodes of these tasks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<TaskNode>,
    /// Tasks wanted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wanted: Option<u32>,
    /// `Ready`, `Progressing` and `Degraded`.
    #[serde(default)]
    pub conditions: Conditions,
    /// How far each wanted replica has come.
    #[serde(default)]
    pub slots: Vec<SlotStatus>,
    /// The tasks that are not wanted any more and still have to stop.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub surplus: Vec<TaskId>,
}

/// One wanted replica of a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SlotStatus {
    /// The slot; `None` for a replica of a global service that has no task yet.
    pub slot: Option<Slot>,
    /// The task that stands for the slot.
    pub task: Option<TaskId>,
    /// How far the slot has come.
    pub phase: SlotPhase,
}

/// How far a slot has come towards its service's declaration.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum SlotPhase {
    /// Its task is healthy or has completed, or it belongs to a node that is down.
    Ready,
    /// Its task works, and is of an earlier release that a rollout is going to replace.
    Outdated,
    /// The release failed here and went on, so the replica of the earlier release stays.
    LeftBehind,
    /// Its task has failed and is not restarted.
    Failed,
    /// No node can take its task.
    Unplaceable,
    /// Its task waits for an administrator to say where its data is.
    Held,
    /// It has no healthy task yet.
    #[serde(other)]
    Starting,
}

/// A node as the reader of a service needs it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TaskNode {
    /// Which.
    pub id: NodeId,
    /// Its host's name.
    pub name: String,
    /// Whether it is up.
    pub state: NodeState,
    /// A window of a freeze is open for it.
    pub frozen: bool,
    /// Its engine has not answered for a minute, so that nothing can be stopped there.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub engine_lost: bool,
    /// Its engine does not answer now, so that nothing is known of its containers.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub engine_down: bool,
    /// Whether it is normal for it to be off.
    #[serde(default)]
    pub class: NodeClass,
}

/// A node with its tasks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NodeView {
    /// The node.
    pub node: Node,
    /// Its tasks.
    pub tasks: Vec<Task>,
    /// Reserved by them: thousandths of a core, bytes.
    pub reserved: (u64, u64),
    /// Its agent is of an earlier release than the managers: the node keeps its tasks and gets no new ones.
    #[serde(default)]
    pub outdated: bool,
}

/// A service in a list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ServiceRow {
    /// The service.
    pub service: Service,
    /// Tasks that take requests: wanted, healthy, and on a node that is not down.
    pub healthy: u32,
    /// Tasks that run, but for those on nodes that are down and those that stand by.
    pub running: u32,
    /// Tasks wanted, without those that have completed.
    pub wanted: u32,
    /// Tasks that completed and are not replaced.
    #[serde(default)]
    pub completed: u32,
    /// `Ready`, `Progressing` and `Degraded`.
    #[serde(default)]
    pub conditions: Conditions,
}

/// A network and who is in it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NetworkView {
    /// The network.
    pub network: Network,
    /// The services in it, by name, each with its address.
    pub services: Vec<(String, Ipv4Addr)>,
    /// The nodes that run a task in it.
    pub nodes: u32,
}

/// A registry as it is shown.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RegistryView {
    /// `host` or `host:port`.
    pub host: String,
    /// Whether there is a login, and of which kind.
    pub login: Option<LoginKind>,
    /// Certificates of its own authorities, PEM.
    pub authority: Option<String>,
    /// It speaks plain HTTP.
    pub plain_http: bool,
    /// Who declared it.
    pub by: Identity,
    /// When.
    pub set: ClusterTime,
    /// What it said when the leader last asked it; `None`: this leader has not asked yet, or this manager does not lead.
    #[serde(default)]
    pub said: Option<RegistrySaid>,
    /// Services with an image of it, by name.
    #[serde(default)]
    pub services: Vec<String>,
}

/// Something that runs, and that would be refused if it came today.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PolicyVerdict {
    /// Such as "service web" or "cron sync".
    pub what: String,
    /// The same as an object; of the kind `cluster` for sums of quotas.
    #[serde(default)]
    pub object: ObjectRef,
    /// Why.
    pub refusal: Refusal,
}

/// What a registry last said.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RegistrySaid {
    /// When.
    pub at: ClusterTime,
    /// What is wrong with it; `None`: it answers.
    pub problem: Option<String>,
}

/// One task of a service as traffic sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct EndpointRow {
    /// Which.
    pub task: TaskId,
    /// Which place of the service.
    pub slot: Slot,
    /// Its node's name, empty without one.
    pub node: String,
    /// Takes new connections and requests.
    pub ready: bool,
    /// Why it does not; empty when it does.
    #[serde(flatten, with = "crate::status::wire::why")]
    #[cfg_attr(feature = "schema", schemars(with = "crate::status::wire::why::Fields"))]
    pub why: Message,
    /// Its addresses in the service's networks.
    pub addresses: Vec<Ipv4Addr>,
    /// Requests that were given up because its answer had not begun in the port's `timeout`; counted
    /// since the routers began.
    #[serde(default)]
    pub late: u64,
}

/// How a service is reached.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct EndpointsView {
    /// Its name.
    pub service: String,
    /// What it publishes on the ingress nodes.
    pub ports: Vec<IngressPort>,
    /// Its networks, each with its address there.
    pub addresses: Vec<(String, Ipv4Addr)>,
    /// Its tasks, ended ones left out.
    pub endpoints: Vec<EndpointRow>,
    /// Ingress nodes that are up, by name, each with the address of its mesh if it can be dialled.
    pub ingress: Vec<(String, Option<String>)>,
    /// Nodes that are connected and have not said yet that they go by the newest routes, by name.
    pub behind: Vec<String>,
    /// What keeps nodes from serving its ports, one message for each node.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<Message>,
}

/// What a change would do.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Preview {
    /// Whether it would change anything at all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub changes: Option<bool>,
    /// Of a service: the replicas that are replaced, in the order in which that happens.
    pub replaced: Vec<PreviewedTask>,
    /// Of a service: the replicas that are stopped for good.
    pub stopped: Vec<PreviewedTask>,
    /// Of a rebalance: the replicas that move.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub moved: Vec<PreviewedMove>,
    /// Of a service: its image by digest, where a declared registry has just said what its tag means.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
}

/// A replica that a rebalance would move.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PreviewedMove {
    /// Its service and slot, such as `ispyb.2`.
    pub replica: String,
    /// The node that it is on, by name.
    pub from: String,
    /// The node that suits it best now; another may by the time that it moves.
    pub to: String,
}

/// A replica that a change would touch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PreviewedTask {
    /// Which.
    pub slot: Slot,
    /// The node that it is on, by name.
    pub node: Option<String>,
}

/// One log stream that the answer consists of.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogSource {
    /// The stream; `None` when the node is away.
    pub stream: Option<u64>,
    /// Whose lines.
    pub task: TaskId,
    /// `ispyb.3`, for prefixes.
    pub label: String,
    /// Which node.
    pub node: String,
    /// Why there is no stream.
    pub missing: Option<String>,
}

/// Where a command runs that somebody asked for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExecPlace {
    /// The stream that its agent opens.
    pub stream: u64,
    /// In whose container.
    pub task: TaskId,
    /// `ispyb.3`.
    pub label: String,
    /// On which node.
    pub on: NodeId,
    /// The node's name.
    pub node: String,
    /// A service was named, and this task chosen.
    pub chosen: bool,
}

/// What a client is answered.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Response {
    /// A change was committed and applied.
    Changed {
        /// What it answered.
        answer: Answer,
        /// The log index; a stale read at or after it sees the change.
        index: u64,
    },
    /// A new token; the only time its secret is shown.
    Token {
        /// The token's whole text.
        text: String,
        /// When it ends.
        expires: ClusterTime,
    },
    /// A signed certificate and who it names.
    Joined {
        /// The certificate, PEM.
        certificate: String,
        /// The authority's certificate, PEM.
        authority: String,
        /// The cluster.
        cluster: ClusterId,
        /// The node, for an agent.
        node: Option<NodeId>,
        /// The member, for a manager.
        member: Option<MemberId>,
        /// All members.
        managers: Vec<crate::node::session::ManagerAddress>,
        /// Where the addresses of networks come from, for an agent to compare with its machine's.
        #[serde(default)]
        pool: Option<crate::traffic::network::AddressPool>,
    },
    /// A list, and whether it may be stale.
    Services(Vec<ServiceRow>),
    /// One service.
    Service(Box<ServiceView>),
    /// Tasks, with the names of their services and nodes in the same order.
    Tasks(Vec<TaskRow>),
    /// Networks.
    Networks(Vec<NetworkView>),
    /// Freezes.
    Freezes(Vec<FreezeView>),
    /// Owners of volumes.
    Volumes(Vec<Volume>),
    /// Objects of a kind of which nothing is shown but what was declared.
    Declared(Vec<Declared<Object>>),
    /// Alerts, with what each has told.
    Alerts(Vec<AlertView>),
    /// Authorities that issue certificates by ACME, with those.
    AcmeAuthorities(Vec<AcmeView>),
    /// Crons.
    Crons(Vec<Cron>),
    /// Registries.
    Registries(Vec<RegistryView>),
    /// Policies.
    Policies(Vec<Policy>),
    /// What would be refused today.
    PolicyCheck(Vec<PolicyVerdict>),
    /// How a service is reached.
    Endpoints(Box<EndpointsView>),
    /// Nodes.
    Nodes(Vec<NodeView>),
    /// One node.
    Node(Box<NodeView>),
    /// Members.
    Members(Vec<MemberStatus>),
    /// Tokens.
    Tokens(Vec<Token>),
    /// Status.
    Status(Box<ClusterStatus>),
    /// To `GetTraffic`.
    Traffic(Box<Traffic>),
    /// Sentences, the most telling first.
    Explanation(#[serde(with = "crate::status::wire::texts")] Vec<Message>),
    /// What a change would do.
    Preview(Preview),
    /// Stacks.
    Stacks(Vec<StackView>),
    /// What the deployment of a stack would do.
    StackPlan(Box<StackPlan>),
    /// The next events of a watch, in order, without a gap.
    Events(Vec<Event>),
    /// The watch cannot go on from where it was (the history is bounded): read the state again, then watch from here.
    Resync {
        /// Where the stream stands now.
        at: Revision,
    },
    /// The watch ends: all events up to the index that it asked for were sent, and none beyond.
    EventsEnd,
    /// The next part of a backup, at most a little over 256 KiB.
    Backup(Bytes),
    /// The backup is complete.
    BackupEnd(Box<BackupView>),
    /// Where the logs come from.
    LogPlan(Vec<LogSource>),
    /// Where a command runs.
    Exec(Box<ExecPlace>),
    /// Users.
    Users(Vec<User>),
    /// Who the caller is.
    Whoami(Box<Whoami>),
    /// Whether the caller may.
    Verdict(Verdict),
    /// Deploy tokens.
    DeployTokens(Vec<DeployTokenView>),
    /// A part of the audit.
    Audit(Box<audit::Page>),
    /// Secrets or configs.
    Items(Vec<ItemView>),
    /// One secret or config.
    Item(Box<ItemView>),
    /// The data keys.
    Keys(KeysView),
    /// Issuers of ID tokens.
    Issuers(Vec<IssuerView>),
    /// Deploy bindings.
    Bindings(Vec<Binding>),
    /// Login methods.
    LoginMethods(Vec<LoginMethodView>),
    /// How one can log in.
    Logins(Vec<LoginOffer>),
    /// Managers that wait to be approved.
    Joiners(Vec<JoinerView>),
    /// The cluster's authority.
    Authority(Box<AuthorityView>),
    /// To a manager that joins: it waits to be approved, and asks again.
    Waits {
        /// What the administrator sees of it.
        fingerprint: String,
    },
}

/// Answers turn into what they hold, for whoever knows what was asked; `[*]`: without its box.
macro_rules! hold {
    ($($variant:ident [$($unbox:tt)?] $held:ty,)*) => {$(
        impl TryFrom<Response> for $held {
            type Error = ApiError;

            fn try_from(response: Response) -> Result<Self, ApiError> {
                match response {
                    Response::$variant(held) => Ok($($unbox)? held),
                    _ => Err(unexpected()),
                }
            }
        }
    )*};
}

hold! {
    AcmeAuthorities [] Vec<AcmeView>, Alerts [] Vec<AlertView>, Audit [*] audit::Page,
    Authority [*] AuthorityView, Bindings [] Vec<Binding>, Crons [] Vec<Cron>,
    DeployTokens [] Vec<DeployTokenView>, Endpoints [*] EndpointsView, Explanation [] Vec<Message>,
    Freezes [] Vec<FreezeView>, Issuers [] Vec<IssuerView>, Item [*] ItemView,
    Items [] Vec<ItemView>, Joiners [] Vec<JoinerView>, Keys [] KeysView,
    LoginMethods [] Vec<LoginMethodView>, Logins [] Vec<LoginOffer>, Members [] Vec<MemberStatus>,
    Networks [] Vec<NetworkView>, Node [*] NodeView, Nodes [] Vec<NodeView>,
    Policies [] Vec<Policy>, PolicyCheck [] Vec<PolicyVerdict>, Preview [] Preview,
    Registries [] Vec<RegistryView>, Service [*] ServiceView, Services [] Vec<ServiceRow>,
    Status [*] ClusterStatus, Tasks [] Vec<TaskRow>, Tokens [] Vec<Token>,
    Traffic [*] Traffic, Users [] Vec<User>, Verdict [] Verdict, Volumes [] Vec<Volume>,
    StackPlan [*] StackPlan, Stacks [] Vec<StackView>, Whoami [*] Whoami,
}

impl Response {
    /// The objects of an answer that is [`Response::Declared`].
    ///
    /// # Errors
    /// It is another answer, or of another kind.
    pub fn declared<S: OfKind + Clone>(&self) -> Result<Vec<Declared<S>>, ApiError> {
        let Self::Declared(all) = self else { return Err(unexpected()) };
        let one = |kept: &Declared<Object>| Some(kept.with(S::of(&kept.spec)?.clone()));
        all.iter().map(one).collect::<Option<_>>().ok_or_else(unexpected)
    }
}

fn unexpected() -> ApiError {
    ApiError::internal("an unexpected answer of the cluster")
}

/// A login method as it is shown.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LoginMethodView {
    /// The declaration.
    pub spec: LoginMethodSpec,
    /// Who declared it.
    pub by: Identity,
    /// When.
    pub set: ClusterTime,
    /// Users that came by it and are let in.
    pub users: u32,
    /// What the leader last heard from who judges its proofs; `None`: it has not asked yet.
    pub said: Option<RegistrySaid>,
}

/// A manager that waits to be approved.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct JoinerView {
    /// As it calls itself.
    pub name: String,
    /// Where it says that it is reached.
    pub address: String,
    /// Of what it presents; it shows the same on its side.
    pub fingerprint: String,
    /// From where it asks.
    pub source: Option<String>,
    /// Since when, as far as the present leader knows.
    pub since: ClusterTime,
}

/// The cluster's authority as it is shown.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AuthorityView {
    /// Its certificate, PEM.
    pub certificate: String,
    /// Those that it has replaced, the last one first.
    pub former: Vec<FormerView>,
    /// Managers with a certificate of a former one that counts still, by name.
    pub managers: Vec<String>,
    /// Nodes with such a certificate.
    pub nodes: Vec<NodeBehind>,
    /// Deploy tokens that were made before the rotation that is under way, by name: they name the former authority.
    pub deploy_tokens: Vec<String>,
}

/// An authority that was replaced, as it is shown.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct FormerView {
    /// Its certificate, PEM.
    pub certificate: String,
    /// When it was replaced.
    pub replaced: ClusterTime,
    /// What it has issued counts still.
    pub trusted: bool,
}

/// A node with a certificate of a former authority.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NodeBehind {
    /// Its name.
    pub name: String,
    /// Whether it is there to get another one.
    pub state: NodeState,
    /// After the rotation it can come back by proof of its key; otherwise it needs a join token.
    pub returns: bool,
}

/// A secret or config as it is shown.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ItemView {
    /// The declaration.
    pub spec: ItemSpec,
    /// Kept versions, the newest last.
    pub versions: Vec<ItemVersionView>,
    /// When it was created.
    pub created: ClusterTime,
    /// When it got its newest version.
    pub updated: ClusterTime,
    /// The newest value, of a config that was asked for by name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<Clear>,
    /// The config's value is left out because the caller may not read it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub hidden: bool,
}

/// A version of a secret or config as it is shown.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ItemVersionView {
    /// From 1.
    pub number: u64,
    /// Bytes of the value.
    pub size: u32,
    /// Who brought it.
    pub by: Identity,
    /// When.
    pub at: ClusterTime,
    /// Services and crons that mount it now, by name.
    pub mounted_by: Vec<String>,
    /// Services with a kept release that mounts it.
    pub kept_for: Vec<String>,
    /// Those of them with a replica that has not been replaced yet, or stands by.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub still_used_by: Vec<String>,
    /// An older version with the value of the newest, as after a change that was taken back.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub same_as_newest: bool,
}

/// The data keys as they are shown.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct KeysView {
    /// What things are sealed with; 0: there is none yet.
    pub active: KeyId,
    /// When it was made.
    pub made: Option<ClusterTime>,
    /// The one that is to follow.
    pub next: Option<KeyId>,
    /// Values that are still sealed with an older one.
    pub behind: u32,
    /// What the next key, or the values, wait for; empty when they wait for nothing.
    pub waits: String,
}

/// A task in a list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TaskRow {
    /// The task.
    pub task: Task,
    /// Its service's name.
    pub service: String,
    /// Its node's name, empty without one.
    pub node: String,
    /// Whether its node is down, so that what it last said may not be so any more.
    #[serde(default)]
    pub node_down: bool,
    /// The same where its node's engine does not answer.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub engine_down: bool,
    /// Its image, as declared.
    pub image: String,
}

/// An answer with what a client must know about it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Reply {
    /// The answer.
    pub response: Response,
    /// The applied index that it reflects.
    pub index: u64,
    /// True when it may miss acknowledged writes.
    pub stale: bool,
}
