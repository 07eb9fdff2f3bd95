//! Nodes: what an admin decides about them, what their agents report, what the cluster believes.

pub mod counted;
pub mod freeze;
pub mod session;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use serde::{Deserialize, Serialize};

use crate::{
    id::{Generation, NodeId},
    node::counted::Counts,
    status::{Message, Reason, ReasonCode},
    time::ClusterTime,
};

/// Whether a node takes tasks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Availability {
    /// Takes new tasks.
    #[default]
    Active,
    /// Keeps its tasks, takes no new one.
    Pause,
    /// Its tasks move elsewhere, it takes none.
    Drain,
}

display_as_stored!(Availability);

/// How patient the managers are with a silent node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum NodeClass {
    /// Always on: down after 1 s of silence, its tasks are replaced elsewhere.
    #[default]
    Server,
    /// Down is normal: a longer patience, nothing pages.
    Workstation,
}

display_as_stored!(NodeClass);

/// What an admin decides.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct NodeSpec {
    /// Whether it takes tasks.
    pub availability: Availability,
    /// Its drain was not forced: a healthy replica stays while no other node has room for it.
    /// The managers set it; in a declaration it has no effect.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub drains_if_room: bool,
    /// How patient the managers are.
    pub class: NodeClass,
    /// Labels for constraints.
    pub labels: BTreeMap<String, String>,
    /// Resources that it has so many of, such as licences of a program.
    #[serde(skip_serializing_if = "Counts::is_empty")]
    pub resources: Counts,
}

/// Repositories that a node lists in [`Facts::local_repositories`].
pub const MAX_LOCAL_REPOSITORIES: usize = 1_000;
/// Named volumes of a node that managers are told of; with the longest names they fill half an entry
/// of the log. Further ones are taken for volumes that no node has.
pub const MAX_VOLUMES: usize = 2_048;
/// Volumes with options that a node reports; the names share the log entry with all others.
pub const MAX_VOLUMES_WITH_OPTIONS: usize = 256;

/// What the agent reports about its machine at registration.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Facts {
    /// The host's name.
    pub hostname: String,
    /// Such as `linux`.
    pub os: String,
    /// Such as `x86_64`.
    pub arch: String,
    /// The kernel's release.
    pub kernel: String,
    /// The engine's version, empty while it is not reachable.
    pub engine: String,
    /// The engine's API version.
    pub engine_api: String,
    /// Thousandths of a core in all.
    pub cpu_millis: u64,
    /// Bytes in all.
    pub memory: u64,
    /// Labels from the agent's config file.
    pub labels: BTreeMap<String, String>,
    /// The agent's version.
    pub agent: String,
    /// Whether the engine answered lately.
    pub engine_ok: bool,
    /// The engine has not answered for a minute: longer than its restart or upgrade takes.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub engine_lost: bool,
    /// Where other nodes dial its mesh, `host:port`; `None`: it only dials out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mesh: Option<String>,
    /// What its agent cannot do at the moment, in words: a published port that is taken, a network that is not whole.
    #[serde(flatten, with = "crate::status::wire::problems")]
    #[cfg_attr(feature = "schema", schemars(with = "crate::status::wire::problems::Fields"))]
    pub problems: Vec<Message>,
    /// Its agent can keep secrets and configs in memory for containers.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub files: bool,
    /// Named volumes that its engine has, at most [`MAX_VOLUMES`].
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub volumes: BTreeSet<String>,
    /// Those of them that have a directory, options or a driver; at most [`MAX_VOLUMES_WITH_OPTIONS`].
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub volumes_with_options: BTreeSet<String>,
    /// The [repositories](crate::registry::short_repository) of the images that were loaded or built on it, at most
    /// [`MAX_LOCAL_REPOSITORIES`]. Docker Hub is not asked for them.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub local_repositories: BTreeSet<String>,
    /// Devices that its CDI specifications describe, such as `nvidia.com/gpu=0`; at most
    /// [`MAX_DEVICES`](crate::node::counted::MAX_DEVICES).
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub devices: BTreeSet<String>,
    /// Set by every agent since 0.3; part of the stored format.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub signatures: bool,
    /// Set by every agent since 0.3; part of the stored format.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub standby: bool,
}

/// The certificate that a node's problem is about.
pub fn problem_certificate(problem: &Message) -> Option<&str> {
    match problem.reason()? {
        Reason::CertificateUnusable { certificate, .. } => {
            Some(certificate.as_str()).filter(|name| !name.is_empty())
        }
        _ => unfit_certificate(problem),
    }
}

/// The certificate that a node's problem is about, if it ends or is not for its host. That is the
/// problem of the services that present it.
pub fn unfit_certificate(problem: &Message) -> Option<&str> {
    problem.reasons().into_iter().find_map(|reason| match reason {
        Reason::CertificateExpiring { certificate, .. }
        | Reason::CertificateExpired { certificate, .. }
        | Reason::CertificateWrongHost { certificate, .. } => Some(certificate.as_str()),
        _ => None,
    })
}

impl Facts {
    /// Its problems, without those of [services' certificates](unfit_certificate).
    pub fn own_problems(&self) -> Vec<&Message> {
        self.problems.iter().filter(|problem| unfit_certificate(problem).is_none()).collect()
    }

    /// The problem that tells of a full disk.
    pub fn full_disk(&self) -> Option<&Message> {
        self.problems.iter().find(|problem| problem.is(ReasonCode::DiskFull))
    }

    /// Whether [`volumes`](Self::volumes) was reported and not truncated.
    pub fn lists_all_volumes(&self) -> bool {
        // Facts that were stored from an agent of 0.2 have neither volumes nor this flag.
        self.standby && self.volumes.len() < MAX_VOLUMES
    }

    /// Whether it is known to have no volume of this name.
    pub fn lacks_volume(&self, name: &str) -> bool {
        self.lists_all_volumes() && self.engine_ok && !self.volumes.contains(name)
    }

    /// An agent that has not reached its engine since it started knows of no volumes. Those that
    /// the node had are still there, and their replicas must not begin elsewhere without them.
    /// Nor has the node shrunk.
    pub fn keep_engine_facts_of(&mut self, known: &Self) {
        if self.engine.is_empty() {
            self.local_repositories.clone_from(&known.local_repositories);
            (self.cpu_millis, self.memory) =
                (self.cpu_millis.max(known.cpu_millis), self.memory.max(known.memory));
            self.volumes
                .extend(known.volumes.iter().take(MAX_VOLUMES.saturating_sub(self.volumes.len())).cloned());
        }
    }
}

/// What the managers believe.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum NodeState {
    /// Joined, never connected.
    #[default]
    Joining,
    /// Connected and beating.
    Ready,
    /// Silent for longer than its class allows.
    Down,
}

display_as_stored!(NodeState);

/// Counts the registrations of a node, from 1; raised when an agent without its ledger (or after a reboot) registers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(transparent)]
pub struct Incarnation(pub u64);

/// A node as the cluster keeps it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Node {
    /// Its identity, chosen by the manager that admitted it.
    pub id: NodeId,
    /// Index of the last change.
    pub generation: Generation,
    /// What an admin decided.
    pub spec: NodeSpec,
    /// What its agent reported.
    pub facts: Facts,
    /// What the managers believe.
    pub state: NodeState,
    /// Since when.
    pub since: ClusterTime,
    /// Why, in words.
    #[serde(flatten)]
    pub message: Message,
    /// The newest registration.
    pub incarnation: Incarnation,
    /// When it joined.
    pub joined: ClusterTime,
    /// The serial number of its newest certificate.
    pub certificate: u64,
    /// Its /24 in every network, 1 to 250; 0 when all were taken, and then it has no part in networks.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub number: u8,
    /// The certificate by whose key it was given its newest one after that had run out. The answer may have been lost: so this one still
    /// counts as a proof, until the node renews.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proven: Option<u64>,
    /// SHA-256 of the key of its newest certificate, in hex: whoever comes back after an authority was replaced proves that it has this
    /// one. `None`: a version that did not note it issued that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// Since when its engine does not answer, or else it reports problems, or else it is drained.
    /// `None`: none of these, or it began under a version that did not note it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unfit_since: Option<ClusterTime>,
    /// When its engine last answered again. `None`: never, or under a version that did not note it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub engine_back: Option<ClusterTime>,
}

impl Node {
    /// Whether what it last said of its containers counts. Those of an engine that hangs may well
    /// serve; but not if that has not answered since the node was down, or for a minute since its
    /// agent began, as after a reboot.
    pub fn has_current_reports(&self) -> bool {
        let Facts { engine, engine_ok, engine_lost, .. } = &self.facts;
        let is_back_without = self.unfit_since.is_some_and(|since| since <= self.since);
        self.state != NodeState::Down
            && (*engine_ok || !(is_back_without || (*engine_lost && engine.is_empty())))
    }

    /// Whether the key of this certificate proves that its holder is the node: it is of the newest one, or of the one before whose
    /// successor may never have arrived. An older key may have been given up because it was stolen.
    pub fn is_proven_by(&self, serial: u64) -> bool {
        serial == self.certificate || Some(serial) == self.proven
    }
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde asks so")]
fn is_zero(number: &u8) -> bool {
    *number == 0
}

/// How long the managers wait for a silent node, by class.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Patience {
    /// For [`NodeClass::Server`].
    pub server: Duration,
    /// For [`NodeClass::Workstation`].
    pub workstation: Duration,
}

impl Default for Patience {
    fn default() -> Self {
        Self { server: Duration::from_secs(1), workstation: Duration::from_secs(30) }
    }
}

impl Patience {
    /// The patience with a class.
    pub fn of(&self, class: NodeClass) -> Duration {
        match class {
            NodeClass::Server => self.server,
            NodeClass::Workstation => self.workstation,
        }
    }
}
