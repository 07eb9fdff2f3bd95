//! Whether who asked for a change may still: asked before it is proposed and again when it is applied, since an identity can
//! be taken away between the two, however long the change was under way.

use model::{
    access::{
        User,
        binding::{Binding, Session},
        deployer::{DeployToken, DeployVerb, beyond_image, beyond_image_on_return},
        identity::Identity,
        issuer::Issuer,
    },
    command::{Command, Rejection},
    id::{DeployTokenId, NodeId, ServiceId, TaskId, UserId},
    service::{ReleaseNote, RolloutStep, Service, ServiceSpec, TemplateVersion},
    time::ClusterTime,
};

use model::{command::StackChange, message, stack::Cause, status::Message};
use planted::Bug;

use crate::Store;

impl Store {
    /// All deploy tokens, by name, expired ones included.
    pub fn deploy_tokens(&self) -> &[DeployToken] {
        self.cluster().map(|cluster| &*cluster.deploy_tokens).unwrap_or_default()
    }

    /// One deploy token, or that of a pipeline's session. Linear in their number, which is bounded.
    pub fn deploy_token(&self, id: DeployTokenId) -> Option<&DeployToken> {
        let of_sessions = self.sessions().iter().rev().filter_map(|session| session.token.as_ref());
        self.deploy_tokens().iter().chain(of_sessions).find(|token| token.id == id)
    }

    /// All issuers of ID tokens, by name.
    pub fn issuers(&self) -> &[Issuer] {
        self.cluster().map(|cluster| &*cluster.issuers).unwrap_or_default()
    }

    /// One issuer.
    pub fn issuer(&self, name: &str) -> Option<&Issuer> {
        self.issuers().iter().find(|issuer| issuer.spec.name == name)
    }

    /// All deploy bindings, by name.
    pub fn bindings(&self) -> &[Binding] {
        self.cluster().map(|cluster| &*cluster.bindings).unwrap_or_default()
    }

    /// One deploy binding.
    pub fn binding(&self, name: &str) -> Option<&Binding> {
        self.bindings().iter().find(|binding| binding.spec.name == name)
    }

    /// ID tokens that were used, in the order of their use.
    pub fn sessions(&self) -> &[Session] {
        self.cluster().map(|cluster| cluster.sessions.as_slice()).unwrap_or_default()
    }

    /// Whether an identity may ask for anything at the time of the last entry.
    ///
    /// # Errors
    /// [`Rejection::Unwelcome`]: why not.
    pub fn welcome(&self, identity: &Identity) -> Result<(), Rejection> {
        self.welcome_at(identity, self.time)
    }

    /// As [`welcome`](Self::welcome), at another time: a token may have ended since the last entry.
    ///
    /// # Errors
    /// [`Rejection::Unwelcome`]: why not.
    pub fn welcome_at(&self, identity: &Identity, at: ClusterTime) -> Result<(), Rejection> {
        match identity {
            Identity::Deployer { .. } if planted::is(Bug::TokenOutlivesRemoval) => Ok(()),
            Identity::Deployer { id, name, job } => match self.deploy_token(*id).map(|token| token.expires) {
                Some(expires) if expires > at => Ok(()),
                Some(_) if job.is_some() => Err(unwelcome(message!(PipelineSessionExpired { name }))),
                None if job.is_some() => Err(unwelcome(message!(PipelineSessionEnded { name }))),
                Some(_) => Err(unwelcome(message!(DeployTokenHasExpired { name }))),
                None => Err(unwelcome(message!(DeployTokenRemoved { name }))),
            },
            Identity::User { id, name } => self.known_user(*id, name).and_then(|user| still_in(user, at)),
            Identity::Operator { .. }
                if identity.is_init_admin() && self.cluster().is_some_and(|it| it.init_revoked) =>
            {
                Err(unwelcome(message!(InitCertificateRevoked)))
            }
            Identity::Bearer(_) => Err(unwelcome(message!(DeployTokenUnverified))),
            Identity::Service { name, task, node } => self.known_container(name, *task, *node).map(drop),
            // Their certificates are judged by `is_revoked` when they ask, and what they are told applies whatever becomes of them.
            Identity::Manager(_)
            | Identity::Node(_)
            | Identity::Operator { .. }
            | Identity::Joiner(_)
            | Identity::Anonymous => Ok(()),
        }
    }

    /// The user whom a certificate names, unless it is disabled.
    ///
    /// # Errors
    /// [`Rejection::Unwelcome`], with what to do.
    pub fn known_user(&self, id: UserId, name: &str) -> Result<&User, Rejection> {
        let user = self
            .user(id)
            .filter(|user| user.spec.name == name)
            .ok_or_else(|| unwelcome(message!(UserUnknown { name })))?;
        if user.disabled {
            return Err(unwelcome(message!(UserDisabled { name })));
        }
        Ok(user)
    }

    /// The service whose container asks through its node, which has to run it.
    ///
    /// # Errors
    /// [`Rejection::Unwelcome`]: that node has no such container.
    pub fn known_container(&self, name: &str, task: TaskId, node: NodeId) -> Result<&Service, Rejection> {
        let task = self.task(task).filter(|task| task.node == Some(node) && task.desired.has_container());
        let service = task.and_then(|task| self.service(task.service));
        service
            .filter(|service| service.spec.name == name)
            .ok_or_else(|| unwelcome(message!(NodeWithoutTask { name })))
    }

    /// Whether a change is within what its identity may ever do (invariant I21), on the state that it is applied to.
    ///
    /// # Errors
    /// [`Rejection::Unwelcome`]: why not.
    pub(crate) fn within_scope(&self, identity: &Identity, command: &Command) -> Result<(), Rejection> {
        let Identity::Deployer { id, .. } = identity else { return Ok(()) };
        if planted::is(Bug::DeployerUnbounded) {
            return Ok(());
        }
        // Whether it is still there says `welcome`.
        let Some(token) = self.deploy_token(*id) else { return Ok(()) };
        let scope = Scope { store: self, token };
        match command {
            Command::UpdateService { id, spec, note, .. } => scope.deploys(*id, spec, note),
            Command::RollbackService { id, to, note } => scope.returns(*id, *to, note),
            Command::SteerRollout { id, step: RolloutStep::Abort, .. } => {
                scope.returns(*id, None, &ReleaseNote::default())
            }
            Command::Stack(change) if token.spec.stack.as_ref() == Some(&change.name) => {
                scope.deploys_stack(change)
            }
            _ => Err(scope.beyond(message!(TokenForImagesOnly))),
        }
    }

    /// What differs beside the image between the declaration of a service and the one that a way back brings; `None`: there is none.
    pub fn beyond_image_of_return(
        &self,
        service: &Service,
        to: Option<TemplateVersion>,
    ) -> Option<(Vec<&'static str>, String)> {
        let spec: &ServiceSpec = match to {
            Some(number) => &service.release(number)?.spec,
            None => service.previous.as_ref()?,
        };
        Some((beyond_image_on_return(&service.spec, spec), spec.template.container.image.clone()))
    }
}

/// What one token may do to one state.
struct Scope<'a> {
    store: &'a Store,
    token: &'a DeployToken,
}

impl Scope<'_> {
    fn deploys(&self, id: ServiceId, spec: &ServiceSpec, note: &ReleaseNote) -> Result<(), Rejection> {
        self.may(DeployVerb::Deploy)?;
        let Some(old) = self.own(id)? else { return Ok(()) };
        self.only_image(&beyond_image(&old.spec, spec), &spec.template.container.image)?;
        self.obeys_freezes(note)
    }

    /// The verb was checked before the log: the same files again keep the cause of their revision.
    fn deploys_stack(&self, change: &StackChange) -> Result<(), Rejection> {
        if change.added.iter().any(|deployment| deployment.revision.cause == Cause::Removal) {
            return Err(self.beyond(message!(TokenForImagesOnly)));
        }
        self.may(DeployVerb::Deploy).or_else(|_| self.may(DeployVerb::Rollback))
    }

    fn returns(
        &self,
        id: ServiceId,
        to: Option<TemplateVersion>,
        note: &ReleaseNote,
    ) -> Result<(), Rejection> {
        self.may(DeployVerb::Rollback)?;
        let Some(old) = self.own(id)? else { return Ok(()) };
        if let Some((differs, image)) = self.store.beyond_image_of_return(old, to) {
            self.only_image(&differs, &image)?;
        }
        self.obeys_freezes(note)
    }

    fn may(&self, verb: DeployVerb) -> Result<(), Rejection> {
        let allowed = self.token.spec.allow.contains(&verb);
        if allowed { Ok(()) } else { Err(self.beyond(message!(TokenLacksVerb { verb }))) }
    }

    /// The token's service; `None` when there is no such service any more, which applying the change says better.
    fn own(&self, id: ServiceId) -> Result<Option<&Service>, Rejection> {
        let Some(service) = self.store.service(id) else { return Ok(None) };
        if self.token.spec.covers(&service.spec) {
            return Ok(Some(service));
        }
        Err(self.beyond(message!(TokenOfOtherService { service: self.token.spec.subject() })))
    }

    fn only_image(&self, differs: &[&str], image: &str) -> Result<(), Rejection> {
        if !differs.is_empty() {
            return Err(self.beyond(message!(TokenChangesMore { fields: differs.join(", ") })));
        }
        if !self.token.spec.holds(image) {
            return Err(self.beyond(message!(TokenOfOtherImage { image: self.token.spec.image })));
        }
        Ok(())
    }

    fn obeys_freezes(&self, note: &ReleaseNote) -> Result<(), Rejection> {
        let obeys = note.despite_freeze.is_none();
        if obeys { Ok(()) } else { Err(self.beyond(message!(TokenCannotOverrideFreeze))) }
    }

    fn beyond(&self, why: Message) -> Rejection {
        unwelcome(message!(BeyondToken { token: self.token.title(), why }))
    }
}

/// A login ends, however long a connection of it lives.
fn still_in(user: &User, at: ClusterTime) -> Result<(), Rejection> {
    match &user.origin {
        Some(origin) if origin.expires <= at => {
            let name = &user.spec.name;
            Err(unwelcome(message!(LoginExpired { name })))
        }
        _ => Ok(()),
    }
}

fn unwelcome(why: Message) -> Rejection {
    Rejection::Unwelcome(why)
}
