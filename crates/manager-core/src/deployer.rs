//! What the bearer of a deploy token may ask: to bring an image of one service, to go back, and to look at that service
//! (invariant I21). Everything else is refused, with the rule and whom to ask.
//!
//! [`need`] says of every request what it takes; a new request without a line there does not compile. The answer to it is a
//! decision on the token and the state alone, asked when the request comes, again when a read is answered, and in
//! other words (`store::welcome`) when a change is applied.

use std::{iter::once, sync::Arc};

use model::{
    cluster::ObjectKind,
    container::ContainerSpec,
    deployer::{DeployToken, DeployTokenView, DeployVerb, TokenDigest},
    hook::Hook,
    id::DeployTokenId,
    identity::Identity,
    message,
    placement::Placement,
    registry::{HUB, ImageName, tells_registry},
    release::{Release, ReleaseResult},
    request::{ApiError, ErrorCode, Request, ServiceView},
    service::{
        ReleaseNote, Rollout, RolloutStep, Service, ServiceSpec, TaskTemplate, TemplateVersion, UpdatePolicy,
    },
    time::ClusterTime,
};
use planted::Bug;

use crate::Manager;

/// What a request takes.
enum Need<'a> {
    /// To bring this image.
    Deploy { service: &'a str, image: &'a str, note: &'a ReleaseNote },
    /// To go back to a release; `None` = the one before.
    Return { service: &'a str, to: Option<TemplateVersion>, note: Option<&'a ReleaseNote> },
    /// To see a service.
    See(&'a str),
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
        Request::RemoveService(_) => Need::Never("remove services"),
        Request::UpdateNode { .. } | Request::RemoveNode { .. } => Need::Never("change nodes"),
        Request::CreateToken { .. } | Request::RevokeToken(_) => Need::Never("make or revoke join tokens"),
        Request::CreateDeployToken { .. } | Request::RemoveDeployToken(_) => {
            Need::Never("make or remove deploy tokens")
        }
        Request::CreateUser(_)
        | Request::UpdateUser { .. }
        | Request::RemoveUser(_)
        | Request::RevokeInitCertificate
        | Request::CertifyUser { .. } => Need::Never("make, change or remove users"),
        Request::ListUsers => Need::Never("list users"),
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
        Request::CreateNetwork(_) | Request::RemoveNetwork(_) => Need::Never("change networks"),
        Request::Put { object, .. } => Need::Objects(object.kind()),
        Request::Delete { kind, .. } | Request::List(kind) => Need::Objects(*kind),
        Request::SetCron(_) | Request::RemoveCron(_) | Request::SuspendCron { .. } | Request::RunCron(_) => {
            Need::Never("change or run crons")
        }
        Request::Rebalance => Need::Never("move replicas"),
        Request::MoveVolume { .. } | Request::SetVolumeHome { .. } => Need::Never("move volumes"),
        Request::Join(_) => Need::Never("join"),
        Request::RenewCertificate { .. } | Request::Reenrol(_) => Need::Never("have a certificate"),
        Request::ListServices => Need::Never("list services"),
        Request::ListTasks(_) => Need::Never("list tasks"),
        Request::ListNetworks | Request::GetNetwork(_) => Need::Never("see networks"),
        Request::ListCrons => Need::Never("list crons"),
        Request::CreateItem { .. } | Request::UpdateItem { .. } | Request::RemoveItem { .. } => {
            Need::Never("change secrets or configs")
        }
        Request::ListItems(_) | Request::GetItem { .. } => Need::Never("see secrets or configs"),
        Request::RotateKey | Request::GetKeys => Need::Never("ask about data keys"),
        Request::SetLoginMethod { .. } | Request::RemoveLoginMethod(_) => Need::Never("change login methods"),
        Request::LogIn(_) | Request::ChangeSession(_) | Request::CheckSession(_) => Need::Never("log in"),
        Request::ListLoginMethods | Request::ListLogins => Need::Never("list login methods"),
        Request::CheckPolicies { .. } => Need::Never("see policies"),
        Request::GetEndpoints(_) => Need::Never("see endpoints"),
        Request::ListNodes | Request::GetNode(_) => Need::Never("see nodes"),
        Request::ListMembers => Need::Never("list managers"),
        Request::ListTokens => Need::Never("list join tokens"),
        Request::ListDeployTokens => Need::Never("list deploy tokens"),
        Request::GetAudit { .. } => Need::Never("read the audit"),
        Request::Exchange(_) => Need::Never("present an ID token beside it"),
        Request::GetStatus => Need::Never("see the status of the cluster"),
        Request::GetTraffic { .. } => Need::Never("see the requests of services"),
        Request::Explain(_) => Need::Never("ask why something is as it is"),
    }
}

impl Manager {
    /// The bearer of a deploy token, once `fits` has found its secret to be that of the digest. For the shell of a leader: no
    /// secret enters the core.
    pub fn proven(&self, id: DeployTokenId, fits: impl FnOnce(&TokenDigest) -> bool) -> Option<Identity> {
        let token = self.store.deploy_token(id).filter(|token| fits(&token.digest))?;
        Some(token.identity())
    }

    /// # Errors
    /// Unauthenticated: the token has ended. Denied: which rule, and whom to ask.
    pub(crate) fn authorize_deployer(&self, identity: &Identity, request: &Request) -> Result<(), ApiError> {
        self.store.welcome_at(identity, self.stamps.peek(self.now))?;
        let Identity::Deployer { id, .. } = identity else {
            return Err(ApiError::new(ErrorCode::Denied, message!(NotADeployer { identity })));
        };
        let Some(token) = self.store.deploy_token(*id).filter(|_| !planted::is(Bug::DeployerUnbounded))
        else {
            // Only a planted bug comes here: a token that is not there is not welcome.
            return Ok(());
        };
        if self.end_by_rotation(token).is_some() {
            let message = message!(DeployTokenOfFormerAuthority { name: token.spec.name });
            return Err(ApiError::new(ErrorCode::Unauthenticated, message));
        }
        let refuse = |why: String| Err(denied(token, &why));
        match need(request) {
            Need::Deploy { service, image, note } => {
                self.may(token, DeployVerb::Deploy, service)?;
                if let Err(why) = token.spec.admits(image) {
                    return refuse(why);
                }
                // Both count as Docker Hub's, but only one of them is pulled from there.
                let is_elsewhere = self.store.default_registry().host() != Some(HUB);
                if is_elsewhere && tells_registry(image) != tells_registry(&token.spec.image) {
                    let own = &token.spec.image;
                    return refuse(format!(
                        "it is for images of {own} only, and {image} is another registry's"
                    ));
                }
                self.obeys(token, note)
            }
            Need::Return { service, to, note } => {
                self.may(token, DeployVerb::Rollback, service)?;
                self.may_return(token, service, to)?;
                note.map_or(Ok(()), |note| self.obeys(token, note))
            }
            Need::See(service) => self.may(token, DeployVerb::Status, service),
            Need::Events => verb(token, DeployVerb::Status),
            Need::Read(of) => {
                let of_task =
                    self.store.resolve_task(of).ok().and_then(|task| self.store.service(task.service));
                match of_task.filter(|_| self.store.resolve_service(of).is_err()) {
                    Some(service) => self.may(token, DeployVerb::Logs, &service.spec.name),
                    None => self.may(token, DeployVerb::Logs, of),
                }
            }
            Need::Nothing => Ok(()),
            Need::Never(what) => refuse(format!("no deploy token allows to {what}")),
            Need::Objects(kind) => {
                refuse(format!("no deploy token allows to see or change {}", kind.plural()))
            }
        }
    }

    /// The verb is allowed, and the reference means the token's service.
    fn may(&self, token: &DeployToken, wanted: DeployVerb, reference: &str) -> Result<(), ApiError> {
        verb(token, wanted)?;
        let own = &token.spec.service;
        // What else there is, or is not, is none of the bearer's business.
        let meant = self.store.resolve_service(reference).map(|service| service.spec.name.as_str());
        if meant.unwrap_or(reference) == own {
            return Ok(());
        }
        Err(denied(token, &format!("it is for service \"{own}\" and no other")))
    }

    fn may_return(
        &self,
        token: &DeployToken,
        reference: &str,
        to: Option<TemplateVersion>,
    ) -> Result<(), ApiError> {
        let service = self.store.resolve_service(reference)?;
        // Where there is nothing to return to, trying says it better.
        let Some((differs, image)) = self.store.beyond_image_of_return(service, to) else { return Ok(()) };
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
    fn obeys(&self, token: &DeployToken, note: &ReleaseNote) -> Result<(), ApiError> {
        if note.despite_freeze.is_some() {
            let why = "it may not override a freeze; --at-next-window waits for its end";
            return Err(denied(token, why));
        }
        let declared = self.store.service_by_name(&token.spec.service);
        let declared = declared.is_some_and(|service| service.spec.update.canary.is_some());
        if declared && note.canary.is_some() {
            let why = "the service declares canaries of its own, which it may not replace";
            return Err(denied(token, why));
        }
        Ok(())
    }

    /// A deployer's tag has to mean something now: the leader asked its registry, and what it said is what will run.
    ///
    /// # Errors
    /// Its registry is not declared, or did not say.
    pub(crate) fn is_resolved(&self, identity: &Identity, request: &Request) -> Result<(), ApiError> {
        let (Identity::Deployer { .. }, Request::Deploy { service, image, .. }) = (identity, request) else {
            return Ok(());
        };
        let there = self.store.service_by_name(service).or_else(|| self.store.resolve_service(service).ok());
        let present = there.is_some_and(|service| service.spec.template.container.has_image(image));
        let pinned = ImageName::parse(image).is_some_and(|name| name.is_digest());
        let service = there.map(|service| service.id);
        let fresh = self.lead.as_ref().and_then(|lead| lead.registries.fresh(image, service, self.now.mono));
        if present || pinned || fresh.is_some() {
            return Ok(());
        }
        let (code, why) = match self.store.registry_of(image) {
            Some(_) => {
                (ErrorCode::Unavailable, "its registry does not say what the tag means now: ask again")
            }
            None => (
                ErrorCode::Denied,
                "its registry is not declared (registry set), so nobody knows what the tag means",
            ),
        };
        Err(ApiError::new(code, message!(TagNotAllowed { image, detail: why })))
    }

    /// The service whose events a watcher sees; `None`: all.
    pub(crate) fn events_for(&self, identity: &Identity) -> Option<String> {
        let Identity::Deployer { id, .. } = identity else { return None };
        Some(self.store.deploy_token(*id).map_or_else(String::new, |token| token.spec.service.clone()))
    }

    /// When the authority of a token's time was replaced, if that counts no more. The fingerprint
    /// in a token's text is no proof of its age: its bearer can write another.
    fn end_by_rotation(&self, token: &DeployToken) -> Option<ClusterTime> {
        let former = self.store.cluster()?.authority.former.iter().find(|former| !former.trusted)?;
        Some(former.replaced).filter(|replaced| token.created <= *replaced)
    }

    pub(crate) fn deploy_token_views(&self) -> Vec<DeployTokenView> {
        let now = if self.lead.is_some() { self.stamps.peek(self.now) } else { self.store.time() };
        let view = |token: &DeployToken| {
            let ended = self.end_by_rotation(token);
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
        self.store.deploy_tokens().iter().map(view).collect()
    }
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

/// A service as its pipeline needs it: which images, how many, how far. Environment, commands, mounts and labels are none of
/// its business: passwords lie there.
pub(crate) fn narrowed(view: ServiceView) -> ServiceView {
    let whole = &view.service;
    let narrower = Narrower::new(whole);
    let release = |release: &Arc<Release>| {
        Arc::new(Release { spec: narrower.spec(&release.spec), ..(**release).clone() })
    };
    let rollout = |rollout: Rollout| Rollout { hook: rollout.hook.map(silent), ..rollout };
    let templates = whole.templates.iter().map(|(number, it)| (*number, Arc::new(narrower.template(it))));
    let service = Service {
        spec: narrower.spec(&whole.spec),
        templates: templates.collect(),
        previous: whole.previous.as_deref().map(|spec| narrower.spec(spec)),
        rollout: whole.rollout.clone().map(rollout),
        releases: whole.releases.iter().map(release).collect(),
        ..whole.clone()
    };
    ServiceView { service, ..view }
}

/// Leaves of one service's declarations what its pipeline may see.
struct Narrower<'a> {
    declared: &'a ServiceSpec,
    /// All its templates [`beside_image`], the declared one first.
    kinds: Vec<TaskTemplate>,
}

impl<'a> Narrower<'a> {
    fn new(whole: &'a Service) -> Self {
        let specs = whole.releases.iter().map(|release| &release.spec).chain(&whole.previous);
        let others = whole.templates.values().map(|it| &**it).chain(specs.map(|spec| &spec.template));
        let kinds = once(&whole.spec.template).chain(others).map(beside_image).collect();
        Self { declared: &whole.spec, kinds }
    }

    fn spec(&self, spec: &ServiceSpec) -> Arc<ServiceSpec> {
        let pre_deploy = spec.update.pre_deploy.clone().map(silent);
        Arc::new(ServiceSpec {
            name: spec.name.clone(),
            mode: spec.mode,
            template: self.template(&spec.template),
            update: UpdatePolicy { pre_deploy, ..spec.update.clone() },
            job: spec.job.clone(),
            ..ServiceSpec::default()
        })
    }

    fn template(&self, template: &TaskTemplate) -> TaskTemplate {
        // Its signatures tell that a tag with a digest is the tag that was deployed.
        let (image, signatures) = (template.container.image.clone(), template.container.signatures.clone());
        // Of an image that is never pulled nobody misses what its registry says.
        let pull = template.container.pull;
        let container = ContainerSpec { image, signatures, pull, ..ContainerSpec::default() };
        // Readers compare templates to tell old replicas from new ones and to find the way back.
        // So what differs unseen differs in this number, which is 0 for what is declared now.
        let own = beside_image(template);
        let force = self.kinds.iter().take_while(|kind| **kind != own).count() as u64;
        let mut shown = TaskTemplate { container, force, ..TaskTemplate::default() };
        // Who waits for the deployment must know that such replicas are well between their runs.
        if self.declared.repeats(template) {
            shown.restart.delay = template.restart.delay;
        }
        shown
    }
}

/// A template without its image and placement: the rest, whose change replaces every replica.
fn beside_image(template: &TaskTemplate) -> TaskTemplate {
    let container =
        ContainerSpec { image: String::new(), signatures: Vec::new(), ..template.container.clone() };
    TaskTemplate { container, placement: Placement::default(), ..template.clone() }
}

fn silent(hook: Hook) -> Hook {
    Hook { command: Vec::new(), ..hook }
}
