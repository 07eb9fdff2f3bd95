//! What versions up to 0.2 wrote of objects that had commands of their own: read as what they
//! are today. Asked only for bytes that cannot be read otherwise.

use model::{
    audit::Origin,
    binding::BindingSpec,
    cluster::{Object, ObjectKind},
    command::{Command, Entry},
    freeze::FreezeSpec,
    id::{Generation, RequestId},
    identity::Identity,
    issuer::IssuerSpec,
    policy::PolicySpec,
    registry::RegistrySpec,
    time::ClusterTime,
};
use serde::Deserialize;

use super::decode;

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

#[derive(Deserialize)]
struct OldEntry {
    at: ClusterTime,
    request: Option<RequestId>,
    actor: Identity,
    command: OldCommand,
    #[serde(default)]
    origin: Origin,
}

/// An entry that an earlier version wrote into the log.
pub(super) fn entry(bytes: &[u8]) -> Option<Entry> {
    let OldEntry { at, request, actor, command, origin } = decode(bytes).ok()?;
    let command = match command {
        OldCommand::SetFreeze(spec) => Command::put(Object::Freeze(spec)),
        OldCommand::RemoveFreeze { name } => Command::delete(ObjectKind::Freeze, name),
        OldCommand::SetPolicy { spec, expected } => Command::Put { object: Object::Policy(spec), expected },
        OldCommand::RemovePolicy { name } => Command::delete(ObjectKind::Policy, name),
        OldCommand::SetIssuer(spec) => Command::put(Object::Issuer(spec)),
        OldCommand::RemoveIssuer { name } => Command::delete(ObjectKind::Issuer, name),
        OldCommand::CreateBinding(spec) => Command::put(Object::DeployBinding(spec)),
        OldCommand::RemoveBinding { name } => Command::delete(ObjectKind::DeployBinding, name),
        OldCommand::SetRegistry(spec) => Command::put(Object::Registry(spec)),
        OldCommand::RemoveRegistry { host } => Command::delete(ObjectKind::Registry, host),
    };
    Some(Entry { at, request, actor, command, origin })
}
