//! What the bearer of a deploy token may ask: to deploy, roll back and look at one service or one stack (invariant
//! I21). Everything else is refused, with the rule and whom to ask.
//!
//! [`need`] says of every request what it takes; a new request without a line there does not compile. The answer to it is a
//! decision on the token and the state alone, asked when the request comes, again when a read is answered, and in
//! other words (`store::welcome`) when a change is applied.

use std::sync::Arc;

use model::{
    access::{
        UserRole,
        deployer::{DeployToken, DeployTokenSpec, DeployTokenView, DeployVerb, TokenDigest},
        identity::Identity,
    },
    cluster::{Object, ObjectKind},
    id::DeployTokenId,
    message,
    registry::{HUB, tells_registry},
    request::{ApiError, ErrorCode, Request},
    service::{ReleaseNote, Rollout, RolloutStep, ServiceSpec, TemplateVersion, release::ReleaseResult},
    stack::{StackAction, StackRequest},
    time::ClusterTime,
};
use planted::Bug;
use store::Store;

use crate::{access::Person, raft::Raft};

/// What a request takes.
enum Need<'a> {
    /// To bring this image.
    Deploy { service: &'a str, image: &'a str, note: &'a ReleaseNote },
    /// To go back to a release; `None` = the one before.
    Return { service: &'a str, to: Option<TemplateVersion>, note: Option<&'a ReleaseNote> },
    /// To see a service.
    See(&'a str),
    /// To deploy or roll back a stack.
    Stack(&'a StackRequest),
    /// To see a stack.
    SeeStack(&'a str),
    /// To see events; those of the one service are shown.
    Events,
    /// To read what a service or one of its tasks writes.
    Read(&'a str),
    /// Any token's bearer may.
    Nothing,
    /// No deploy token allows it: what it would be to.
    Never(&'static str),
    /// Nor to see or change these.
    Objects(ObjectKind),
}

fn need(request: &Request) -> Need<'_> {
    match request {
        Request::Deploy { service, image, note } => Need::Deploy { service, image, note },
        Request::RollbackService(service) => Need::Return { service, to: None, note: None },
        Request::ReturnTo { service, release, note } => {
            Need::Return { service, to: *release, note: Some(note) }
        }
        Request::SteerRollout { service, step: RolloutStep::Abort, .. } => {
            Need::Return { service, to: None, note: None }
        }
        Request::SteerRollout { .. } => Need::Never("pause, resume or promote a release"),
        Request::GetService(service) => Need::See(service),
        Request::Watch { .. } => Need::Events,
        Request::Logs { of, .. } => Need::Read(of),
        Request::Stats { .. } => Need::Never("see what tasks use"),
        Request::Exec { .. } => Need::Never("run commands in tasks"),
        Request::CreateService(_) => Need::Never("create services"),
        Request::Preview(_) => Need::Never("preview changes of services"),
        Request::UpdateService { .. } => Need::Never("change anything but the image of a service"),
        Request::ScaleServices(_) => Need::Never("scale services"),
        Request::SetMaintenance { .. } => Need::Never("start or end maintenance"),
        Request::RemoveService(_) => Need::Never("remove services"),
        Request::UpdateNode { .. } | Request::RemoveNode { .. } => Need::Never("change nodes"),
        Request::CreateToken { .. } | Request::RevokeToken(_) => Need::Never("make or revoke join tokens"),
        Request::Put { object: Object::DeployToken { .. }, .. }
        | Request::Delete { kind: ObjectKind::DeployToken, .. } => {
            Need::Never("make or remove deploy tokens")
        }
        Request::Put { object: Object::User(_), .. }
        | Request::UpdateUser { .. }
        | Request::Delete { kind: ObjectKind::User, .. }
        | Request::RevokeInitCertificate
        | Request::CertifyUser { .. } => Need::Never("make, change or remove users"),
        Request::List(ObjectKind::User) => Need::Never("list users"),
        Request::Whoami => Need::Nothing,
        Request::CanI { .. } => Need::Never("ask about roles"),
        Request::SetSettings(_) | Request::JudgeJoiner { .. } => Need::Never("change settings"),
        Request::RotateAuthority { .. } | Request::FinishRotation { .. } => {
            Need::Never("replace the authority")
        }
        Request::GetAuthority => Need::Never("see the authority"),
        Request::NoteRefusal { .. } => Need::Never("say who was refused"),
        Request::ConfirmRestore { .. } => Need::Never("confirm a restore"),
        Request::Backup(_) => Need::Never("back up the managers' state"),
        Request::NoteExec(_) => Need::Never("say how a command ended"),
        Request::ListJoiners => Need::Never("list managers"),
        Request::TransferLeader { .. }
        | Request::RemoveMember(_)
        | Request::ReplaceMember { .. }
        | Request::UpdateMember { .. } => Need::Never("change managers"),
        Request::Put { object: Object::Network(_), .. }
        | Request::Delete { kind: ObjectKind::Network, .. } => Need::Never("change networks"),
        Request::Put { object: Object::Cron(_), .. }
        | Request::Delete { kind: ObjectKind::Cron, .. }
        | Request::SuspendCron { .. }
        | Request::RunCron(_) => Need::Never("change or run crons"),
        Request::Rebalance => Need::Never("move replicas"),
        Request::MoveVolume { .. } | Request::SetVolumeHome { .. } => Need::Never("move volumes"),
        Request::Join(_) => Need::Never("join"),
        Request::RenewCertificate { .. } | Request::Reenrol(_) => Need::Never("have a certificate"),
        Request::ListServices => Need::Never("list services"),
        Request::Stack(request) => Need::Stack(request),
        Request::GetStacks(Some(stack)) => Need::SeeStack(stack),
        Request::GetStacks(None) => Need::Never("list stacks"),
        Request::ListTasks(_) => Need::Never("list tasks"),
        Request::List(ObjectKind::Network) | Request::GetNetwork(_) => Need::Never("see networks"),
        Request::List(ObjectKind::Cron) => Need::Never("list crons"),
        Request::Put { object: Object::Item { .. }, .. }
        | Request::UpdateItem { .. }
        | Request::Delete { kind: ObjectKind::Item(_), .. } => Need::Never("change secrets or configs"),
        Request::List(ObjectKind::Item(_)) | Request::GetItem { .. } => Need::Never("see secrets or configs"),
        Request::RotateKey | Request::GetKeys => Need::Never("ask about data keys"),
        Request::Put { object: Object::LoginMethod { .. }, .. }
        | Request::Delete { kind: ObjectKind::LoginMethod, .. } => Need::Never("change login methods"),
        Request::LogIn(_) | Request::ChangeSession(_) | Request::CheckSession(_) => Need::Never("log in"),
        Request::List(ObjectKind::LoginMethod) | Request::ListLogins => Need::Never("list login methods"),
        Request::CheckPolicies { .. } => Need::Never("see policies"),
        Request::GetEndpoints(_) => Need::Never("see endpoints"),
        Request::ListNodes | Request::GetNode(_) => Need::Never("see nodes"),
        Request::ListMembers => Need::Never("list managers"),
        Request::ListTokens => Need::Never("list join tokens"),
        Request::List(ObjectKind::DeployToken) => Need::Never("list deploy tokens"),
        Request::GetAudit { .. } => Need::Never("read the audit"),
        Request::Exchange(_) => Need::Never("present an ID token beside it"),
        Request::GetStatus => Need::Never("see the status of the cluster"),
        Request::GetTraffic { .. } => Need::Never("see the requests of services"),
        Request::Explain(_) => Need::Never("ask why something is as it is"),
        Request::Put { object, .. } => Need::Objects(object.kind()),
        Request::Delete { kind, .. } | Request::List(kind) => Need::Objects(*kind),
    }
}

/// The bearer of a deploy token, once `fits` has found its secret to be that of the digest. For the shell of a leader: no
/// secret enters the core.
pub(crate) fn proven(
    store: &Store,
    id: DeployTokenId,
    fits: impl FnOnce(&TokenDigest) -> bool,
) -> Option<Identity> {
    let token = store.deploy_token(id).filter(|token| fits(&token.digest))?;
    Some(token.identity())
}

/// # Errors
/// Unauthenticated: the token has ended. Denied: which rule, and whom to ask.
pub(super) fn authorize_deployer(
    raft: &Raft,
    identity: &Identity,
    request: &Request,
) -> Result<(), ApiError> {
    let store = raft.store();
    store.welcome_at(identity, raft.cluster_time())?;
    let Identity::Deployer { id, .. } = identity else {
        return Err(ApiError::new(ErrorCode::Denied, message!(NotADeployer { identity })));
    };
    let Some(token) = store.deploy_token(*id).filter(|_| !planted::is(Bug::DeployerUnbounded)) else {
        // Only a planted bug comes here: a token that is not there is not welcome.
        return Ok(());
    };
    if end_by_rotation(store, token).is_some() {
        let message = message!(DeployTokenOfFormerAuthority { name: token.spec.name });
        return Err(ApiError::new(ErrorCode::Unauthenticated, message));
    }
    let refuse = |why: String| Err(denied(token, &why));
    match need(request) {
        Need::Deploy { service, image, note } => {
            check_service(store, token, DeployVerb::Deploy, service)?;
            if let Err(why) = token.spec.admits(image) {
                return refuse(why);
            }
            // Both count as Docker Hub's, but only one of them is pulled from there.
            let is_elsewhere = store.default_registry().host() != Some(HUB);
            if is_elsewhere
                && token.spec.stack.is_none()
                && tells_registry(image) != tells_registry(&token.spec.image)
            {
                let own = &token.spec.image;
                return refuse(format!("it is for images of {own} only, and {image} is another registry's"));
            }
            obeys(store, token, service, note)
        }
        Need::Return { service, to, note } => {
            check_service(store, token, DeployVerb::Rollback, service)?;
            may_return(store, token, service, to)?;
            note.map_or(Ok(()), |note| obeys(store, token, service, note))
        }
        Need::See(service) => check_service(store, token, DeployVerb::Status, service),
        Need::Stack(StackRequest { name, action, dry_run }) => {
            let wanted = match action {
                StackAction::Deploy { .. } => DeployVerb::Deploy,
                // Its plan shows the values of variables.
                StackAction::Rollback(_) if *dry_run => DeployVerb::Deploy,
                StackAction::Rollback(_) => DeployVerb::Rollback,
                StackAction::Remove => return refuse("no deploy token allows to remove stacks".to_owned()),
            };
            check_stack(store, token, wanted, name)
        }
        Need::SeeStack(stack) => check_stack(store, token, DeployVerb::Status, stack),
        Need::Events => match &token.spec.stack {
            Some(stack) => check_stack(store, token, DeployVerb::Status, stack),
            None => check_service(store, token, DeployVerb::Status, &token.spec.service),
        },
        Need::Read(of) => {
            let of_task = store.resolve_task(of).ok().and_then(|task| store.service(task.service));
            match of_task.filter(|_| store.resolve_service(of).is_err()) {
                Some(service) => check_service(store, token, DeployVerb::Logs, &service.spec.name),
                None => check_service(store, token, DeployVerb::Logs, of),
            }
        }
        Need::Nothing => Ok(()),
        Need::Never(what) => refuse(format!("no deploy token allows to {what}")),
        Need::Objects(kind) => refuse(format!("no deploy token allows to see or change {}", kind.plural())),
    }
}

/// The verb is allowed, and the reference means the token's service.
fn check_service(
    store: &Store,
    token: &DeployToken,
    wanted: DeployVerb,
    reference: &str,
) -> Result<(), ApiError> {
    verb(token, wanted)?;
    let grant = &token.spec;
    // What else there is, or is not, is none of the bearer's business.
    let is_own = match (store.resolve_service(reference), &grant.stack) {
        (Ok(service), _) => grant.covers(&service.spec),
        (Err(_), Some(stack)) => reference == stack || reference.starts_with(&format!("{stack}_")),
        (Err(_), None) => reference == grant.service,
    };
    if is_own { Ok(()) } else { Err(of_other(token)) }
}

/// The verb is allowed, and this is the token's stack, all of which belongs to the token's team.
fn check_stack(store: &Store, token: &DeployToken, wanted: DeployVerb, stack: &str) -> Result<(), ApiError> {
    let team = token.spec.acting_team().filter(|_| token.spec.stack.as_deref() == Some(stack));
    let is_own = |team| {
        Person { store, identity: &token.identity(), roles: &[UserRole::Team(team)] }.reads_stack(stack)
    };
    match team.map(is_own) {
        Some(true) => verb(token, wanted),
        Some(false) => Err(denied(token, &format!("stack \"{stack}\" belongs to another team"))),
        None => Err(of_other(token)),
    }
}

fn of_other(token: &DeployToken) -> ApiError {
    let DeployTokenSpec { service, stack, team, .. } = &token.spec;
    let (kind, name) = stack.as_ref().map_or(("service", service), |stack| ("stack", stack));
    let team = team.as_ref().map(|team| format!(" of team {team}")).unwrap_or_default();
    denied(token, &format!("it is for {kind} \"{name}\"{team} and no other"))
}

fn may_return(
    store: &Store,
    token: &DeployToken,
    reference: &str,
    to: Option<TemplateVersion>,
) -> Result<(), ApiError> {
    let service = store.resolve_service(reference)?;
    // Where there is nothing to return to, trying says it better.
    let Some((differs, image)) = store.beyond_image_of_return(service, to) else { return Ok(()) };
    if !differs.is_empty() {
        let differs = differs.join(", ");
        let why = format!("the release to return to differs in more than its image ({differs})");
        return Err(denied(token, &why));
    }
    if !token.spec.holds(&image) {
        let why = format!("the release to return to has {image}, which is none of {}", token.spec.image);
        return Err(denied(token, &why));
    }
    // A way back has no canaries.
    let is_undone = to.is_none() && service.rollout.as_ref().is_some_and(Rollout::is_unfinished);
    let release = to.and_then(|to| service.release(to)).map(|release| &release.spec);
    let target = release.or(service.previous.as_ref()).filter(|_| !is_undone);
    let was_done = |target: &Arc<ServiceSpec>| {
        let mut done = service.releases.iter().filter(|it| it.result == ReleaseResult::Done);
        done.any(|it| it.spec.template == target.template)
    };
    if service.spec.update.canary.is_some() && target.is_some_and(|target| !was_done(target)) {
        let why = "the release to return to was left, and would come without its canaries: deploy it";
        return Err(denied(token, why));
    }
    Ok(())
}

/// What an admin has laid down for releases of the service stays in force.
fn obeys(store: &Store, token: &DeployToken, service: &str, note: &ReleaseNote) -> Result<(), ApiError> {
    if note.despite_freeze.is_some() {
        let why = "it may not override a freeze; --at-next-window waits for its end";
        return Err(denied(token, why));
    }
    let declared = store.resolve_service(service).is_ok_and(|service| service.spec.update.canary.is_some());
    if declared && note.canary.is_some() {
        let why = "the service declares canaries of its own, which it may not replace";
        return Err(denied(token, why));
    }
    Ok(())
}

/// The service and the stack to whose events a watcher is limited.
pub(crate) fn events_for(store: &Store, identity: &Identity) -> (Option<String>, Option<String>) {
    let Identity::Deployer { id, .. } = identity else { return (None, None) };
    let grant = store.deploy_token(*id).map(|token| token.spec.clone()).unwrap_or_default();
    (grant.stack.is_none().then_some(grant.service), grant.stack)
}

/// When the authority of a token's time was replaced, if that counts no more. The fingerprint
/// in a token's text is no proof of its age: its bearer can write another.
fn end_by_rotation(store: &Store, token: &DeployToken) -> Option<ClusterTime> {
    let former = store.cluster()?.authority.former.iter().find(|former| !former.trusted)?;
    Some(former.replaced).filter(|replaced| token.created <= *replaced)
}

pub(crate) fn deploy_token_views(raft: &Raft) -> Vec<DeployTokenView> {
    let now = raft.expiry_time();
    let view = |token: &DeployToken| {
        let ended = end_by_rotation(raft.store(), token);
        let expires = ended.map_or(token.expires, |ended| ended.min(token.expires));
        DeployTokenView {
            id: token.id,
            spec: token.spec.clone(),
            by: token.by.clone(),
            created: token.created,
            expires,
            expired: expires <= now,
            used: token.used,
        }
    };
    raft.store().deploy_tokens().iter().map(view).collect()
}

fn verb(token: &DeployToken, wanted: DeployVerb) -> Result<(), ApiError> {
    // A declaration may omit what is implied.
    if DeployVerb::with_implied(&token.spec.allow).contains(&wanted) {
        return Ok(());
    }
    Err(denied(token, &format!("it does not allow {wanted}")))
}

fn denied(token: &DeployToken, why: &str) -> ApiError {
    let grant = &token.spec;
    let message = message!(DeployTokenRefused { token: token.title(), detail: why, grant });
    ApiError::new(ErrorCode::Denied, message)
}
