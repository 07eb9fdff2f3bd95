//! Requests about users. What streams to one that was changed or removed is looked at again at once: see `held`.
//!
//! A change of a user holds for everything that comes after it in the log. So while one is on its way, what that user asks waits:
//! it would be decided on the roles of before and lie in the log behind the change.

use model::{
    access::{UserChange, Verb, Whoami, identity::Identity},
    command::{Command, Rejection},
    id::UserId,
    login::{Provider, SEPARATOR, user_name},
    message,
    request::{ApiError, ErrorCode, Request, Response},
};
use store::Store;

use crate::{
    access::{can, rights, roles},
    effects::{Effects, certificate_request::Issue, proposals::Purpose},
    raft::Raft,
};

/// # Errors
/// The caller would revoke its own certificate. Requiring another admin proves that one can log in.
pub(crate) fn revoke_init_certificate(caller: &Identity) -> Result<Command, ApiError> {
    if caller.is_init_admin() {
        let message = message!(InitCannotRevokeItself);
        return Err(ApiError::new(ErrorCode::Conflict, message));
    }
    Ok(Command::RevokeInitCertificate)
}

pub(crate) fn update_user(
    store: &Store,
    effects: &mut Effects,
    reference: &str,
    change: UserChange,
) -> Result<Command, ApiError> {
    let missing = match store.resolve_user(reference) {
        Ok(user) => return Ok(Command::UpdateUser { id: user.id, change }),
        Err(several @ Rejection::Conflict(_)) => return Err(several.into()),
        Err(missing) => missing,
    };
    // Whoever is not logged in is no user, and has to be kept out all the same.
    let only_disables = change == UserChange { disabled: Some(true), ..UserChange::default() };
    let (method, user) = reference.split_once(SEPARATOR).filter(|_| only_disables).ok_or(missing.clone())?;
    let user = match store.login_method(method).ok_or(missing)?.spec.provider {
        Provider::Ldap(_) => user.to_ascii_lowercase(),
        Provider::Oidc(_) => user.to_owned(),
    };
    let name = user_name(method, &user)
        .map_err(|why| ApiError::new(ErrorCode::Invalid, message!(UserNameInvalid { detail: why })))?;
    Ok(Command::DisableLogin { id: UserId(effects.next_id()), method: method.to_owned(), name })
}

pub(crate) fn remove_user(store: &Store, reference: &str) -> Result<Command, ApiError> {
    Ok(Command::RemoveUser { id: store.resolve_user(reference)?.id })
}

/// A certificate for a user, asked for by `actor`.
pub(crate) fn certify_user(
    store: &Store,
    handle: u64,
    actor: &Identity,
    reference: &str,
    csr: String,
) -> Result<Issue, ApiError> {
    let user = store.resolve_user(reference)?;
    if user.disabled {
        let message = message!(UserIsDisabled { user: user.spec.name });
        return Err(ApiError::new(ErrorCode::Conflict, message));
    }
    may_renew(store, &user.identity())?;
    Ok(Issue { actor: actor.clone(), ..Issue::renewal(handle, user.identity(), csr) })
}

/// # Errors
/// Whoever came by a login has to prove oneself again.
pub(crate) fn may_renew(store: &Store, identity: &Identity) -> Result<(), ApiError> {
    let Identity::User { id, name } = identity else { return Ok(()) };
    let Some(origin) = store.user(*id).and_then(|user| user.origin.as_ref()) else { return Ok(()) };
    let message = message!(UserCameByLogin { name, method: origin.method });
    Err(ApiError::new(ErrorCode::Conflict, message))
}

/// # Errors
/// A change of this user is on its way.
pub(crate) fn check_roles_settled(
    store: &Store,
    effects: &Effects,
    identity: &Identity,
) -> Result<(), ApiError> {
    let Identity::User { id, name } = identity else { return Ok(()) };
    let origin = store.user(*id).and_then(|user| user.origin.as_ref());
    let changing = |purpose: &Purpose| match purpose {
        Purpose::ChangeUser { user, .. } => user == id,
        // Another login brings the roles of today.
        Purpose::Issue(issue) => origin.is_some_and(|origin| issue.admits(origin)),
        _ => false,
    };
    if !effects.proposals().any(changing) {
        return Ok(());
    }
    let message = message!(RolesBeingChanged { name });
    Err(ApiError::new(ErrorCode::Unavailable, message))
}

/// What is asked about oneself.
pub(crate) fn about_oneself(
    raft: &Raft,
    identity: &Identity,
    request: &Request,
) -> Result<Response, ApiError> {
    let store = raft.store();
    if let Request::CanI { verb, object } = request {
        return can(store, identity, *verb, object.as_deref()).map(Response::Verdict);
    }
    if let Request::CheckSession(digest) = request
        && !store.has_dashboard_session(identity, digest, raft.cluster_time())
    {
        // Not found, so that a manager that lags behind asks the leader.
        return Err(ApiError::new(ErrorCode::NotFound, message!(DashboardSessionNotFound)));
    }
    let grant = match identity {
        Identity::Deployer { id, .. } => store.deploy_token(*id),
        _ => None,
    };
    let roles = roles(store, identity)?;
    let user = match identity {
        Identity::User { id, .. } => store.user(*id),
        _ => None,
    };
    let (life, origin) = (user.map(|user| user.spec.life), user.and_then(|user| user.origin.clone()));
    let (newer, rights): (Vec<_>, Vec<_>) =
        rights(&roles).into_iter().partition(|right| right.verb == Verb::Exec);
    let newer = newer.into_iter().map(|right| (right.verb.word().to_owned(), right.extent));
    Ok(Response::Whoami(Box::new(Whoami {
        identity: identity.clone(),
        roles,
        life,
        clock: raft.now().wall,
        rights,
        newer_rights: newer.collect(),
        grant: grant.map(|token| (token.spec.clone(), token.expires)),
        origin,
    })))
}
