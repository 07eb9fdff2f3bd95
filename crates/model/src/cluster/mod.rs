//! The cluster itself: its settings, its members, its join tokens, and the list of the kinds of objects
//! that are declared in it.

pub mod alert;
pub mod backup;
pub mod declared;
mod kinds;
pub mod restore;
pub mod sealed;
pub mod silence;
pub mod table;

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Serialize};

pub use self::kinds::{Object, ObjectKind, OfKind};
use self::table::{Row, Table};
use crate::{
    access::{
        User,
        binding::{Binding, Session},
        dashboard::DashboardSession,
        deployer::DeployToken,
        identity::{Identity, JoinRole},
        issuer::Issuer,
        share::Share,
    },
    cluster::{
        alert::{Alert, Delivery},
        declared::is_default,
        restore::PendingRestore,
        sealed::{DataKeys, KeyId, Sealed},
        silence::Silence,
    },
    id::{ClusterId, Generation, MemberId, NodeId, TokenId},
    login::LoginMethod,
    node::{Patience, freeze::Freeze},
    policy::{Grants, Policy},
    registry::{DefaultRegistry, Registry},
    service::storage::FormerHome,
    time::ClusterTime,
    traffic::{
        acme::{Acme, Certificate},
        external::External,
        network::AddressPool,
    },
    volume::Volume,
};

/// The home of a volume that may have moved after the backup that the managers were restored from.
/// Nothing runs on it, or is done with it, until an administrator names a node.
pub const UNKNOWN_HOME: NodeId = NodeId(0);

/// Settings of the whole cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ClusterSettings {
    /// Patience with silent nodes.
    pub patience: Patience,
    /// Where the addresses of new networks come from.
    #[serde(skip_serializing_if = "is_default")]
    pub pool: AddressPool,
    /// Images that the nodes of the cluster fetch at once.
    #[serde(skip_serializing_if = "is_default")]
    pub pulls: PullBound,
    /// Where images are from whose names tell no registry.
    #[serde(skip_serializing_if = "is_default")]
    pub default_registry: DefaultRegistry,
    /// Where volumes are, as an administrator said or a move left them. A change of the settings
    /// names only those that get another home.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub volume_homes: BTreeMap<String, NodeId>,
    /// The secret that says where snapshots of volumes are kept; empty: nobody has said, and clients that know nothing of it leave it
    /// as it is.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub volume_repository: String,
    /// A manager that joins waits until an administrator has approved it.
    #[serde(skip_serializing_if = "is_default")]
    pub approve_managers: bool,
    /// Whether declarations are asked whose it is what they name.
    #[serde(skip_serializing_if = "is_default")]
    pub ownership: Ownership,
    /// In a request: the settings as its client has read them. Then only those change that differ
    /// from these, and what somebody else has changed meanwhile stays. Never stored.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(skip))]
    pub read: Option<Box<ClusterSettings>>,
}

impl ClusterSettings {
    /// These where they differ from those that were `read`, and the `present` ones elsewhere.
    pub fn changed_since(self, read: &Self, present: &Self) -> Self {
        macro_rules! either {
            ($($field:ident).+) => {
                if self.$($field).+ == read.$($field).+ { &present.$($field).+ } else { &self.$($field).+ }.clone()
            };
        }
        Self {
            patience: Patience {
                server: either!(patience.server),
                workstation: either!(patience.workstation),
            },
            pool: either!(pool),
            pulls: either!(pulls),
            default_registry: either!(default_registry),
            volume_repository: either!(volume_repository),
            approve_managers: either!(approve_managers),
            ownership: either!(ownership),
            volume_homes: self.volume_homes,
            read: None,
        }
    }
}

/// Whether a team's declaration may name only what is its team's or was granted to it: volumes, networks, other services' hosts and
/// names, and the nodes' directories.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Ownership {
    /// Nobody has said: as versions up to 0.2 had it, nothing is asked. [`ClusterSettings`] with this value keep the current one.
    #[default]
    Undeclared,
    /// Nothing is asked.
    Off,
    /// It may name nothing else. Clusters begin so.
    On,
}

/// How many pulls each registry gets at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(transparent)]
pub struct PullBound(pub u32);

impl Default for PullBound {
    /// A registry on one line of 1 Gbit/s serves so many nodes with some MB a second each; a hundred at once would all be slow.
    fn default() -> Self {
        Self(16)
    }
}

/// Replaced authorities that the cluster remembers. Whoever knows only an older one has to join anew.
pub const MAX_FORMER: usize = 3;

/// The cluster's certificate authority. Its key lies in the replicated state, so that every manager can sign: sealed with the
/// data key, so that who reads the state alone cannot.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Authority {
    /// The certificate, PEM.
    pub certificate: String,
    /// The PKCS#8 key, PEM, in clear: until it is sealed, which versions before 0.2 never did. Empty from then on.
    pub key: String,
    /// The key, sealed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sealed: Option<Sealed>,
    /// Those that it has replaced, the last one first; at most [`MAX_FORMER`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former: Vec<Former>,
}

/// An authority that was replaced.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Former {
    /// Its certificate, PEM.
    pub certificate: String,
    /// A certificate for the next authority, signed by this one, PEM: it leads from this one to that ("new with old", RFC 4210,
    /// section 4.4).
    pub bridge: String,
    /// The last certificate number that was given out while it was the authority.
    pub last_serial: u64,
    /// When it was replaced.
    pub replaced: ClusterTime,
    /// What it has issued counts still: the rotation is not finished.
    pub trusted: bool,
}

impl Authority {
    /// What everybody is given who is to know the authority: PEM, its certificate first; then those of former ones as long as what they
    /// issued counts, and the bridges from all that are remembered.
    pub fn bundle(&self) -> String {
        let trusted = self.former.iter().filter(|former| former.trusted).map(|former| &former.certificate);
        let parts = std::iter::once(&self.certificate).chain(trusted);
        let parts = parts.chain(self.former.iter().map(|former| &former.bridge));
        parts.map(|part| format!("{}\n", part.trim_end())).collect()
    }

    /// The authority that is being replaced, while a rotation is under way.
    pub fn rotation(&self) -> Option<&Former> {
        self.former.first().filter(|former| former.trusted)
    }

    /// Whether a certificate with this number, of a holder that joined then, is of an authority that is being replaced.
    pub fn is_behind(&self, certificate: u64, joined: ClusterTime) -> bool {
        self.rotation().is_some_and(|former| certificate <= former.last_serial && joined <= former.replaced)
    }
}

impl std::fmt::Debug for Authority {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Authority(<redacted>)")
    }
}

/// The cluster as it is kept.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cluster {
    /// Its identity.
    pub id: ClusterId,
    /// Index of the last change.
    pub generation: Generation,
    /// Its settings.
    pub settings: ClusterSettings,
    /// Its certificate authority.
    pub authority: Authority,
    /// The last certificate serial number given out.
    pub last_serial: u64,
    /// The highest Raft id ever given out: ids are never reused.
    pub last_member: MemberId,
    /// When it was made.
    pub created: ClusterTime,
    /// When it was last restored from a backup, recovered from one of several managers, or found
    /// to be older than what a node had seen.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored: Option<ClusterTime>,
    /// Set from a restore until an admin confirms it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pending_restore: Option<PendingRestore>,
    /// It was restored beside the real cluster, whose id it has: it backs up no volume and orders
    /// no certificate.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub rehearsal: bool,
    /// Times in which nodes are left alone, by name.
    #[serde(default, skip_serializing_if = "Table::is_empty")]
    pub freezes: Table<Freeze>,
    /// Registries of images, by host.
    #[serde(default, skip_serializing_if = "Table::is_empty")]
    pub registries: Table<Registry>,
    /// Users, by name.
    #[serde(default, skip_serializing_if = "Table::is_empty")]
    pub users: Table<User>,
    /// The certificate of `orch-manager init` was revoked.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub init_revoked: bool,
    /// Deploy tokens, by name, expired ones included.
    #[serde(default, skip_serializing_if = "Table::is_empty")]
    pub deploy_tokens: Table<DeployToken>,
    /// What services may ask for, by name. `None`: nobody ever declared any, and entries are applied as versions did that knew of none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub policies: Option<Table<Policy>>,
    /// What secrets and configs are sealed with.
    #[serde(default, skip_serializing_if = "DataKeys::is_empty")]
    pub keys: DataKeys,
    /// Issuers of ID tokens, by name.
    #[serde(default, skip_serializing_if = "Table::is_empty")]
    pub issuers: Table<Issuer>,
    /// Deploy bindings, by name.
    #[serde(default, skip_serializing_if = "Table::is_empty")]
    pub bindings: Table<Binding>,
    /// ID tokens that were used, each until it ends, in the order of their use.
    #[serde(default, skip_serializing_if = "none_of")]
    pub sessions: Arc<Vec<Session>>,
    /// Dashboard sessions and unused login tokens, oldest first.
    #[serde(default, skip_serializing_if = "none_of")]
    pub dashboard_sessions: Arc<Vec<DashboardSession>>,
    /// How people log in, by name.
    #[serde(default, skip_serializing_if = "Table::is_empty")]
    pub login_methods: Table<LoginMethod>,
    /// What was said of managers that join, the oldest first; a bounded number.
    #[serde(default, skip_serializing_if = "none_of")]
    pub judged: Arc<Vec<Judgement>>,
    /// Addresses outside the cluster that services need.
    #[serde(default, skip_serializing_if = "none_of")]
    pub externals: Arc<Vec<External>>,
    /// Owners of named volumes, by name.
    #[serde(default, skip_serializing_if = "Table::is_empty")]
    pub volumes: Table<Volume>,
    /// The [fingerprint](crate::volume::repository::RootSecret::fingerprint) of the root repository that has
    /// the nodes' key; empty: none has.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub keyed_repository: String,
    /// Copies of volumes that are lost, or whose fresh start is confirmed.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub volume_copies: Arc<crate::volume::copy::CopyStates>,
    /// What one team lets another name, by name.
    #[serde(default, skip_serializing_if = "Table::is_empty")]
    pub shares: Table<Share>,
    /// Who is told what needs a person, by name.
    #[serde(default, skip_serializing_if = "Table::is_empty")]
    pub alerts: Table<Alert>,
    /// What became of their messages, by name.
    #[serde(default, skip_serializing_if = "none_of")]
    pub deliveries: Arc<Vec<Delivery>>,
    /// Who issues certificates of published ports, by name.
    #[serde(default, skip_serializing_if = "Table::is_empty")]
    pub acme: Table<Acme>,
    /// How far those have come, by secret.
    #[serde(default, skip_serializing_if = "none_of")]
    pub certificates: Arc<Vec<Certificate>>,
    /// What no alert tells of for a while, by name.
    #[serde(default, skip_serializing_if = "Table::is_empty")]
    pub silences: Table<Silence>,
    /// Whose the removed services and crons were that a grant, deploy token or binding still names.
    #[serde(default, skip_serializing_if = "none_of")]
    pub former_owners: Arc<Vec<FormerOwner>>,
    /// Where removed services left their directories, oldest first.
    #[serde(default, skip_serializing_if = "none_of")]
    pub former_homes: Arc<Vec<FormerHome>>,
}

impl Cluster {
    /// The objects that were changed in the tables since the last call.
    pub fn take_changes(&mut self) -> Vec<(ObjectKind, String)> {
        let tables = [
            (ObjectKind::Freeze, self.freezes.take_changes()),
            (ObjectKind::Registry, self.registries.take_changes()),
            (ObjectKind::User, self.users.take_changes()),
            (ObjectKind::DeployToken, self.deploy_tokens.take_changes()),
            (ObjectKind::Issuer, self.issuers.take_changes()),
            (ObjectKind::DeployBinding, self.bindings.take_changes()),
            (ObjectKind::LoginMethod, self.login_methods.take_changes()),
            (ObjectKind::Volume, self.volumes.take_changes()),
            (ObjectKind::Share, self.shares.take_changes()),
            (ObjectKind::Alert, self.alerts.take_changes()),
            (ObjectKind::AcmeAuthority, self.acme.take_changes()),
            (ObjectKind::Silence, self.silences.take_changes()),
            (ObjectKind::Policy, self.policies.as_mut().map(Table::take_changes).unwrap_or_default()),
        ];
        tables.into_iter().flat_map(|(kind, names)| names.into_iter().map(move |name| (kind, name))).collect()
    }

    /// Whether two records are the same apart from their tables and their generation.
    pub fn has_same_fields(&self, other: &Self) -> bool {
        // A new field has to be named here.
        macro_rules! are_same {
            ($($field:ident)*; $($ignored:ident)*) => {{
                let Self { $($field,)* $($ignored: _,)* } = self;
                $(*$field == other.$field)&&*
            }};
        }
        are_same!(
            id settings authority last_serial last_member created restored pending_restore rehearsal
            init_revoked keys sessions dashboard_sessions judged externals keyed_repository volume_copies
            deliveries certificates former_owners former_homes;
            generation policies freezes registries users deploy_tokens issuers bindings login_methods
            volumes shares alerts acme silences
        )
    }

    /// Where a removed service of this name left its directories.
    pub fn former_home(&self, service: &str) -> Option<&FormerHome> {
        self.former_homes.iter().find(|home| home.service == service)
    }

    /// Where a service may find directories of its predecessors, the likeliest first: under its own
    /// name, then under the names that other services of its stack had.
    pub fn former_homes_of<'a>(
        &'a self,
        spec: &'a crate::service::ServiceSpec,
    ) -> impl Iterator<Item = &'a FormerHome> {
        let stack = spec.labels.get(crate::stack::label::NAMESPACE);
        let is_of_stack = move |home: &&FormerHome| {
            stack.and_then(|stack| home.service.strip_prefix(stack)).is_some_and(|name| name.starts_with('_'))
        };
        self.former_home(&spec.name).into_iter().chain(self.former_homes.iter().rev().filter(is_of_stack))
    }

    /// Whether a grant, a deploy token or a binding is for exactly this name of a service.
    pub fn has_rights_for(&self, name: &str) -> bool {
        let grants = |Policy { spec, .. }: &Policy| {
            spec.grants != Grants::default() && spec.services.names.iter().any(|named| named == name)
        };
        self.policies.iter().flat_map(|all| all.iter()).any(grants)
            || self.deploy_tokens.iter().any(|token| token.spec.service == name)
            || self.bindings.iter().any(|binding| binding.spec.service == name)
    }

    /// Frees the names that no right goes by any more. One that comes later is meant for another.
    pub fn forget_former_owners(&mut self) {
        let is_kept = |former: &&FormerOwner| self.has_rights_for(&former.name);
        if !self.former_owners.iter().all(|former| is_kept(&former)) {
            self.former_owners = Arc::new(self.former_owners.iter().filter(is_kept).cloned().collect());
        }
    }
}

/// A service or cron that was removed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerOwner {
    /// Its name.
    pub name: String,
    /// Those of its labels that teams are known by.
    pub labels: BTreeMap<String, String>,
}

/// What an administrator said of a manager that joins.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Judgement {
    /// Of what it presents: see [`JoinRequest::fingerprint`](crate::request::JoinRequest::fingerprint).
    pub fingerprint: String,
    /// As it calls itself.
    pub name: String,
    /// It may join; otherwise it may not.
    pub approved: bool,
    /// Who said so.
    pub by: Identity,
    /// When.
    pub at: ClusterTime,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde asks so")]
fn is_zero(number: &u64) -> bool {
    *number == 0
}

fn none_of<T>(values: &Arc<Vec<T>>) -> bool {
    values.is_empty()
}

/// A member of the Raft group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Member {
    /// Its Raft id.
    pub id: MemberId,
    /// Index of the last change.
    pub generation: Generation,
    /// The host's name, for people.
    pub name: String,
    /// `host:port` where peers, agents and clients reach it.
    pub address: String,
    /// The version of its software, as it last said.
    pub version: String,
    /// When it joined.
    pub joined: ClusterTime,
    /// The id that this manager had before it lost its log. That id keeps its place among the voters, silent, until this
    /// one has caught up: so the number of copies of an acknowledged write never falls below a majority of the whole.
    #[serde(default)]
    pub replaces: Option<MemberId>,
    /// It durably keeps every data key up to this one, as far as the cluster knows them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<KeyId>,
    /// The number of the certificate that it was issued last, except at joining; 0 = none since.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub certificate: u64,
}

impl Member {
    /// Whether it has not said a word under its id yet.
    pub fn is_unheard(&self) -> bool {
        self.version.is_empty()
    }
}

/// A join token. Its secret is not kept: it is an HMAC of the token's id under the authority's key, so that a repeated
/// request is answered with the same text and a stolen list of tokens admits nobody.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "JoinToken"))]
pub struct Token {
    /// Its public part.
    pub id: TokenId,
    /// What it admits.
    pub role: JoinRole,
    /// When it ends.
    pub expires: ClusterTime,
    /// Uses left.
    pub uses_left: u32,
    /// When it was made.
    pub created: ClusterTime,
    /// Labels and class that a node joining with it gets.
    pub node_spec: crate::node::NodeSpec,
}

/// Makes objects with a named spec rows of a table.
macro_rules! rows {
    ($($row:ty),*) => {$(
        impl Row for $row {
            fn name(&self) -> &str {
                &self.spec.name
            }
        }
    )*};
}
rows!(User, DeployToken, Binding, LoginMethod);
