//! Requests about users. What streams to one that was changed or removed is looked at again at once: see `held`.
//!
//! A change of a user holds for everything that comes after it in the log. So while one is on its way, what that user asks waits:
//! it would be decided on the roles of before and lie in the log behind the change.

use std::borrow::Cow;

use model::{
    access::{UserChange, Verb, Whoami},
    cluster::ObjectKind,
    command::{Command, Rejection},
    id::UserId,
    identity::Identity,
    login::{Provider, SEPARATOR, user_name},
    message,
    request::{ApiError, ErrorCode, Request, Response},
    share::{Resource, ResourceKind},
};

use crate::{
    Manager,
    access::{can, rights, roles},
    issue::Issue,
    proposal::{Purpose, Subject},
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

impl Manager {
    pub(crate) fn update_user(&mut self, reference: &str, change: UserChange) -> Result<Command, ApiError> {
        let missing = match self.store.resolve_user(reference) {
            Ok(user) => return Ok(Command::UpdateUser { id: user.id, change }),
            Err(several @ Rejection::Conflict(_)) => return Err(several.into()),
            Err(missing) => missing,
        };
        // Whoever is not logged in is no user, and has to be kept out all the same.
        let only_disables = change == UserChange { disabled: Some(true), ..UserChange::default() };
        let (method, user) =
            reference.split_once(SEPARATOR).filter(|_| only_disables).ok_or(missing.clone())?;
        let user = match self.store.login_method(method).ok_or(missing)?.spec.provider {
            Provider::Ldap(_) => user.to_ascii_lowercase(),
            Provider::Oidc(_) => user.to_owned(),
        };
        let name = user_name(method, &user)
            .map_err(|why| ApiError::new(ErrorCode::Invalid, message!(UserNameInvalid { detail: why })))?;
        Ok(Command::DisableLogin { id: UserId(self.next_id()), method: method.to_owned(), name })
    }

    pub(crate) fn remove_user(&self, reference: &str) -> Result<Command, ApiError> {
        Ok(Command::RemoveUser { id: self.store.resolve_user(reference)?.id })
    }

    /// A certificate for a user, asked for by `actor`.
    pub(crate) fn certify_user(
        &self,
        handle: u64,
        actor: &Identity,
        reference: &str,
        csr: String,
    ) -> Result<Issue, ApiError> {
        let user = self.store.resolve_user(reference)?;
        if user.disabled {
            let message = message!(UserIsDisabled { user: user.spec.name });
            return Err(ApiError::new(ErrorCode::Conflict, message));
        }
        self.may_renew(&user.identity())?;
        Ok(Issue { actor: actor.clone(), ..Issue::renewal(handle, user.identity(), csr) })
    }

    /// # Errors
    /// Whoever came by a login has to prove oneself again.
    pub(crate) fn may_renew(&self, identity: &Identity) -> Result<(), ApiError> {
        let Identity::User { id, name } = identity else { return Ok(()) };
        let Some(origin) = self.store.user(*id).and_then(|user| user.origin.as_ref()) else { return Ok(()) };
        let message = message!(UserCameByLogin { name, method: origin.method });
        Err(ApiError::new(ErrorCode::Conflict, message))
    }

    /// What a client's change is proposed for: some keep others waiting until they are applied.
    pub(crate) fn purpose_of(&self, handle: u64, command: &Command) -> Purpose {
        let writer = match command {
            Command::CreateService { spec, .. } | Command::UpdateService { spec, .. } => {
                Some(Cow::Borrowed(&**spec))
            }
            Command::SetCron { spec, .. } => Some(Cow::Borrowed(&*spec.job)),
            Command::RollbackService { id, to, .. } => self.store.way_back(*id, *to),
            _ => None,
        };
        let mounts = writer.iter().flat_map(|spec| &spec.template.container.mounts);
        let volumes: Vec<String> =
            mounts.filter_map(|mount| Some(mount.exclusive_volume()?.to_owned())).collect();
        let counted = self.store.counted_of(command);
        let subject = Subject::of(command);
        let holds = self.held_by(command);
        if !volumes.is_empty() || !counted.is_empty() || subject.is_some() || !holds.is_empty() {
            return Purpose::Declare { handle, volumes, counted, subject, holds };
        }
        match command {
            Command::UpdateUser { id, .. } | Command::RemoveUser { id } => {
                Purpose::ChangeUser { handle, user: *id }
            }
            _ => Purpose::Client { handle },
        }
    }

    /// What a command removes, or names without the state checking that when it is removed.
    pub(crate) fn held_by(&self, command: &Command) -> Vec<Resource> {
        let (kind, names): (_, Vec<&String>) = match command {
            Command::RemoveService { id } => {
                (ResourceKind::Service, self.store.service(*id).map(|it| &it.spec.name).into_iter().collect())
            }
            Command::RemoveNetwork { id } => {
                (ResourceKind::Network, self.store.network(*id).map(|it| &it.spec.name).into_iter().collect())
            }
            Command::RemoveItem { kind, name } => ((*kind).into(), vec![name]),
            Command::Delete { kind: ObjectKind::Volume, name } => (ResourceKind::Volume, vec![name]),
            Command::SetCron { spec, .. } => {
                (ResourceKind::Network, spec.job.template.container.networks.iter().collect())
            }
            _ => return Vec::new(),
        };
        names.into_iter().map(|name| Resource::new(kind, name)).collect()
    }

    /// # Errors
    /// A change of this user is on its way.
    pub(crate) fn is_settled(&self, identity: &Identity) -> Result<(), ApiError> {
        let Identity::User { id, name } = identity else { return Ok(()) };
        let origin = self.store.user(*id).and_then(|user| user.origin.as_ref());
        let changing = |purpose: &Purpose| match purpose {
            Purpose::ChangeUser { user, .. } => user == id,
            // Another login brings the roles of today.
            Purpose::Issue(issue) => origin.is_some_and(|origin| issue.admits(origin)),
            _ => false,
        };
        if !self.proposals.any(changing) {
            return Ok(());
        }
        let message = message!(RolesBeingChanged { name });
        Err(ApiError::new(ErrorCode::Unavailable, message))
    }

    /// What is asked about oneself.
    pub(crate) fn about_oneself(&self, identity: &Identity, request: &Request) -> Result<Response, ApiError> {
        if let Request::CanI { verb, object } = request {
            return can(&self.store, identity, *verb, object.as_deref()).map(Response::Verdict);
        }
        if let Request::CheckSession(digest) = request
            && !self.store.has_dashboard_session(identity, digest, self.cluster_time())
        {
            // Not found, so that a manager that lags behind asks the leader.
            return Err(ApiError::new(ErrorCode::NotFound, message!(DashboardSessionNotFound)));
        }
        let grant = match identity {
            Identity::Deployer { id, .. } => self.store.deploy_token(*id),
            _ => None,
        };
        let roles = roles(&self.store, identity)?;
        let user = match identity {
            Identity::User { id, .. } => self.store.user(*id),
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
            clock: self.now.wall,
            rights,
            newer_rights: newer.collect(),
            grant: grant.map(|token| (token.spec.clone(), token.expires)),
            origin,
        })))
    }
}
