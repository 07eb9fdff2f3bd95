//! Data that earlier releases stored, and how the current release reads it.
//!
//! Logs, snapshots, backups and agents' directories of every release stay readable. A field that was
//! added since needs only its default; the formats and names that need more are here. The module is in
//! `model` because the codec, the state machine and the agent all use it.
//!
//! Nothing here may change: a log must lead to the same state under every version.

pub(crate) mod sentences;

use serde::Deserialize;

pub use sentences::translate;

use crate::{
    access::{binding::BindingSpec, identity::Identity, issuer::IssuerSpec},
    audit::Origin,
    cluster::{Member, Object, ObjectKind},
    command::{Command, Entry},
    id::{Generation, RequestId},
    node::freeze::FreezeSpec,
    policy::PolicySpec,
    registry::RegistrySpec,
    time::ClusterTime,
};

/// Fields that the state hash leaves out. 0.2 did not store them, so each manager has values only
/// since its own upgrade. Only the leader's decisions and API responses read them.
pub const UNHASHED_FIELDS: [&str; 3] = ["unfit_since", "failing_since", "engine_back"];

/// Files of the traffic process that 0.2 kept directly in the agent's directory.
pub const TRAFFIC_FILES: [&str; 3] = ["mesh.table", "mesh.claims", "access"];

/// The named volume in which 0.3 kept the files of a Compose file's unnamed volume.
pub fn unnamed_volume(service: &str, target: &str) -> String {
    format!("{service}{}", target.replace(|letter: char| !letter.is_ascii_alphanumeric(), "-"))
}

/// Whether a log entry is applied by the rules of 0.2, because the state at that entry lists such a
/// manager. Those rules record neither former owners nor where a volume was last written.
pub fn applies_as_0_2<'a>(mut members: impl Iterator<Item = &'a Member>) -> bool {
    members.any(|member| ["0.0.", "0.1.", "0.2."].iter().any(|old| member.version.starts_with(old)))
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
enum OldCommand {
    SetFreeze(FreezeSpec),
    RemoveFreeze { name: String },
    SetPolicy { spec: Box<PolicySpec>, expected: Option<Generation> },
    RemovePolicy { name: String },
    SetIssuer(Box<IssuerSpec>),
    RemoveIssuer { name: String },
    CreateBinding(Box<BindingSpec>),
    RemoveBinding { name: String },
    SetRegistry(Box<RegistrySpec>),
    RemoveRegistry { host: String },
}

/// A log entry of 0.2 or older with a command that [`Command::Put`] or [`Command::Delete`] replaced.
#[derive(Deserialize)]
pub struct OldEntry {
    at: ClusterTime,
    request: Option<RequestId>,
    actor: Identity,
    command: OldCommand,
    #[serde(default)]
    origin: Origin,
}

impl From<OldEntry> for Entry {
    fn from(OldEntry { at, request, actor, command, origin }: OldEntry) -> Self {
        let command = match command {
            OldCommand::SetFreeze(spec) => Command::put(Object::Freeze(spec)),
            OldCommand::RemoveFreeze { name } => Command::delete(ObjectKind::Freeze, name),
            OldCommand::SetPolicy { spec, expected } => {
                Command::Put { object: Object::Policy(spec), expected }
            }
            OldCommand::RemovePolicy { name } => Command::delete(ObjectKind::Policy, name),
            OldCommand::SetIssuer(spec) => Command::put(Object::Issuer(spec)),
            OldCommand::RemoveIssuer { name } => Command::delete(ObjectKind::Issuer, name),
            OldCommand::CreateBinding(spec) => Command::put(Object::DeployBinding(spec)),
            OldCommand::RemoveBinding { name } => Command::delete(ObjectKind::DeployBinding, name),
            OldCommand::SetRegistry(spec) => Command::put(Object::Registry(spec)),
            OldCommand::RemoveRegistry { host } => Command::delete(ObjectKind::Registry, host),
        };
        Self { at, request, actor, command, origin, is_admitted: false }
    }
}

/// The prefix of the labels in which `orchctl` 0.3 and earlier recorded the deployments of stacks.
pub const STACK_LABELS: &str = "orch.stack.";

/// The label with a hash of the spec as it was deployed. Guesses of its values can be tested against it.
pub const STACK_DIGEST: &str = "orch.stack.digest";

/// The image that the Compose files had for a service of a stack that exists only as labels: that of the
/// release which its last deployment made. A pipeline's later releases carry the same label.
pub fn file_image(service: &crate::service::Service) -> &str {
    const DEPLOYED: &str = "orch.stack.deployed";
    let stamp = service.spec.labels.get(DEPLOYED);
    let mut specs = service.releases.iter().map(|release| &release.spec);
    let deployed = specs.find(|spec| stamp.is_some() && spec.labels.get(DEPLOYED) == stamp);
    &deployed.unwrap_or(&service.spec).template.container.image
}
