//! What every request takes. A new request without a line here does not compile.

use model::{
    access::Verb,
    cluster::{Object, ObjectKind},
    exec::Work,
    id::{MemberId, TokenId},
    request::{NodeChange, Request},
    service::{
        RolloutStep, ServiceSpec, TemplateVersion,
        cron::CronSpec,
        item::{ItemKind, ItemSpec},
    },
    stack::StackRequest,
    traffic::network::NetworkSpec,
    volume::DataTask,
};

/// What a request takes, with what of it counts.
#[derive(Debug, Clone, Copy)]
pub(super) enum Need<'a> {
    /// To be known at all: lists are no secret among users, and hold no secrets.
    Read,
    /// To know who one is.
    Myself,
    /// One's own dashboard sessions: for people.
    Session,
    /// Logs of a service or a task.
    Logs(&'a str),
    /// A command in a task.
    Exec { of: &'a str, despite_freeze: bool },
    /// A new service.
    Create(&'a ServiceSpec),
    /// Another declaration of a service.
    Redeclare { service: &'a str, spec: &'a ServiceSpec },
    /// An earlier declaration of a service.
    Return { service: &'a str, to: Option<TemplateVersion>, despite_freeze: bool },
    /// A backup, restore or move of a volume.
    Data { volume: &'a str, despite_freeze: bool },
    /// Images for nodes: whoever loads one says what its name means there.
    Load,
    /// Something of a service that leaves its name and labels as they are.
    Service { verb: Verb, service: &'a str, despite_freeze: bool },
    /// Replica counts.
    Scale(&'a [(String, u32)]),
    /// A cron, in place of the one of its name.
    SetCron(&'a CronSpec),
    /// Something of a cron.
    Cron(&'a str),
    /// A deployment of a stack. Each of its steps has its own need.
    Stack(&'a StackRequest),
    /// A change of a node.
    Node { node: &'a str, change: &'a NodeChange },
    /// An object, in place of the one of its name.
    Put(&'a Object),
    /// The end of an object.
    Delete { kind: ObjectKind, name: &'a str },
    /// A deploy token, deploy binding or alert; without `new` its removal.
    TeamObject { kind: ObjectKind, name: &'a str, new: Option<&'a Object> },
    /// A new network.
    CreateNetwork(&'a NetworkSpec),
    /// The end of a network.
    Network(&'a str),
    /// What concerns everybody's replicas.
    Operate(&'a str),
    /// What only an admin does.
    Admin(Verb),
    /// What was done and refused: for admins.
    Audit,
    /// The lead: for admins and managers.
    Lead,
    /// The whole state with its keys: for admins and managers.
    Backup,
    /// A manager's end: for admins and itself.
    Leave(MemberId),
    /// What a manager says of itself.
    Member,
    /// A new secret or config.
    CreateItem(&'a ItemSpec),
    /// Something of a secret or config.
    Item { kind: ItemKind, name: &'a str },
    /// One's own certificate.
    Renew,
    /// A node's own certificate, by proof of the key of one that has run out.
    Reenrol,
    /// To be admitted with a token.
    Join(TokenId),
    /// A session for an ID token.
    Exchange,
    /// To log in: for whoever has no certificate.
    LogIn,
    /// To be told how one logs in.
    Greet,
}

impl<'a> Need<'a> {
    /// The whole table.
    pub(super) fn of(request: &'a Request) -> Self {
        let service = |verb, service: &'a str| Self::Service { verb, service, despite_freeze: false };
        match request {
            Request::CreateService(spec) => Self::Create(spec),
            Request::Preview(change) => Self::of(change),
            Request::Stack(request) => Self::Stack(request),
            Request::UpdateService { service, spec, .. } => Self::Redeclare { service, spec },
            Request::ScaleServices(scales) => Self::Scale(scales),
            Request::RollbackService(service) => Self::Return { service, to: None, despite_freeze: false },
            Request::ReturnTo { service, release, note } => {
                Self::Return { service, to: *release, despite_freeze: note.despite_freeze.is_some() }
            }
            Request::Deploy { service, note, .. } => {
                Self::Service { verb: Verb::Deploy, service, despite_freeze: note.despite_freeze.is_some() }
            }
            // An abort brings the previous declaration back.
            Request::SteerRollout { service, step: RolloutStep::Abort, .. } => {
                Self::Return { service, to: None, despite_freeze: false }
            }
            Request::SteerRollout {
                service: of,
                step: RolloutStep::Pause | RolloutStep::Resume | RolloutStep::Promote | RolloutStep::Settle,
                ..
            } => service(Verb::Deploy, of),
            Request::SetMaintenance { service: of, .. } => service(Verb::Deploy, of),
            Request::RemoveService(of) => service(Verb::Remove, of),
            Request::UpdateNode { node, change } => Self::Node { node, change },
            Request::RemoveNode { .. } => Self::Admin(Verb::Nodes),
            Request::CreateToken { .. } | Request::RevokeToken(_) => Self::Admin(Verb::Tokens),
            Request::Put {
                object: new @ (Object::DeployToken { .. } | Object::DeployBinding(_) | Object::Alert(_)),
                ..
            } => Self::TeamObject { kind: new.kind(), name: new.name(), new: Some(new) },
            Request::Delete {
                kind: kind @ (ObjectKind::DeployToken | ObjectKind::DeployBinding | ObjectKind::Alert),
                name,
            } => Self::TeamObject { kind: *kind, name, new: None },
            Request::MoveVolume { volume, .. } => Self::Data { volume, despite_freeze: false },
            Request::Exchange(_) => Self::Exchange,
            Request::SetSettings(_) | Request::JudgeJoiner { .. } => Self::Admin(Verb::Settings),
            Request::TransferLeader { .. } => Self::Lead,
            Request::Backup(_) => Self::Backup,
            Request::RemoveMember(id) => Self::Leave(*id),
            Request::ReplaceMember { .. }
            | Request::UpdateMember { .. }
            | Request::NoteRefusal { .. }
            | Request::NoteExec(_) => Self::Member,
            Request::Put { object: Object::Network(spec), .. } => Self::CreateNetwork(spec),
            Request::Delete { kind: ObjectKind::Network, name: network } => Self::Network(network),
            Request::Put { object: Object::Cron(spec), .. } => Self::SetCron(spec),
            Request::Delete { kind: ObjectKind::Cron, name }
            | Request::SuspendCron { name, .. }
            | Request::RunCron(name) => Self::Cron(name),
            Request::Rebalance => Self::Operate("rebalance"),
            Request::Join(join) => Self::Join(join.token),
            Request::RenewCertificate { .. } => Self::Renew,
            Request::Reenrol(_) => Self::Reenrol,
            Request::Put { object: Object::User(_), .. }
            | Request::UpdateUser { .. }
            | Request::Delete { kind: ObjectKind::User, .. }
            | Request::RevokeInitCertificate
            | Request::CertifyUser { .. } => Self::Admin(Verb::Users),
            Request::Put { object: Object::Item { spec, .. }, .. } => Self::CreateItem(spec),
            Request::UpdateItem { kind, name, .. }
            | Request::Delete { kind: ObjectKind::Item(kind), name } => Self::Item { kind: *kind, name },
            Request::RotateKey
            | Request::ConfirmRestore { .. }
            | Request::SetVolumeHome { .. }
            | Request::RotateAuthority { .. }
            | Request::FinishRotation { .. } => Self::Admin(Verb::Settings),
            Request::Put { object: Object::LoginMethod { .. }, .. }
            | Request::Delete { kind: ObjectKind::LoginMethod, .. } => Self::Admin(Verb::Users),
            Request::ChangeSession(_) | Request::CheckSession(_) => Self::Session,
            Request::LogIn(_) => Self::LogIn,
            Request::ListLogins => Self::Greet,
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
            | Request::Stats { .. }
            | Request::GetItem { .. }
            | Request::GetKeys
            | Request::ListJoiners
            | Request::GetAuthority => Self::Read,
            Request::Logs { of, .. } => Self::Logs(of),
            Request::Exec { of, exec } => {
                let despite_freeze = exec.despite_freeze.is_some();
                match &exec.work {
                    // Options reach whatever the node reaches, its own files included.
                    Work::Data(work) if matches!(work.task, DataTask::Create(_)) => {
                        Self::Admin(Verb::Settings)
                    }
                    Work::Data(_) => Self::Data { volume: of, despite_freeze },
                    Work::Load(_) => Self::Load,
                    _ => Self::Exec { of, despite_freeze },
                }
            }
            Request::GetAudit { .. } => Self::Audit,
            Request::Whoami | Request::CanI { .. } => Self::Myself,
            Request::Put { object, .. } => Self::Put(object),
            Request::Delete { kind, name } => Self::Delete { kind: *kind, name },
        }
    }
}
