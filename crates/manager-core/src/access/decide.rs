//! The decision: may this identity ask this, as the state is?
//!
//! A team's right to a service is judged on the declaration that is there and on the one that is asked for: neither takes a service
//! out of the team's scope, nor puts one into, or takes one out of, the scope of a team that is not the asker's.
//!
//! What a request names and is not there is not refused here: the way of the request says so, and a retry of a removal has to find
//! out that its first attempt was applied.

use model::{
    access::{
        Label, Scope, UserRole, Verb,
        identity::{Identity, Role},
        share::Resource,
    },
    cluster::{Object, ObjectKind, alert::Alert},
    id::MemberId,
    message,
    node::Node,
    request::{ApiError, ErrorCode, NodeChange, Request},
    service::{
        Service, ServiceSpec, TemplateVersion,
        cron::{Cron, cron_of_scheduled},
        item::{ItemKind, ItemSpec},
        task::Task,
    },
};
use store::{Access, Owner, Store};

use super::need::Need;

/// Grants go by name, to services and crons alike: a name of the one is not free for the other.
const NAMESAKE: &str = "use the name of";

/// Admins that a refusal names; more help nobody.
const NAMED: usize = 3;

/// Deny by default.
///
/// # Errors
/// Why not, which role it takes, and whom to ask.
pub(crate) fn decide(store: &Store, identity: &Identity, request: &Request) -> Result<(), ApiError> {
    let need = Need::of(request);
    match identity {
        Identity::User { .. } | Identity::Operator { .. } => {
            let roles = roles(store, identity)?;
            Person { store, identity, roles: &roles }.decide(need)
        }
        Identity::Service { .. } => {
            let roles = roles(store, identity)?;
            match need {
                Need::Renew | Need::Greet | Need::Session => {
                    allow(false, identity, "only ask what its grant says")
                }
                need => Person { store, identity, roles: &roles }.decide(need),
            }
        }
        Identity::Manager(own) => allow(
            manager_may(*own, need),
            identity,
            "read, hand the lead over, leave, come back, renew its certificate and change its address",
        ),
        Identity::Node(_) => {
            allow(matches!(need, Need::Renew | Need::Reenrol), identity, "only renew its own certificate")
        }
        Identity::Joiner(token) => {
            allow(matches!(need, Need::Join(id) if id == *token), identity, "only join")
        }
        // The one is told who leads before it is judged, the other is judged by its token.
        Identity::Bearer(_) | Identity::Deployer { .. } => {
            let message = message!(TokenUnverified { identity });
            Err(ApiError::new(ErrorCode::Unauthenticated, message))
        }
        // Only to be told who leads.
        Identity::Anonymous if matches!(need, Need::Join(_) | Need::Reenrol) => Ok(()),
        // What it may have is for the bindings to say.
        Identity::Anonymous if matches!(need, Need::Exchange) => Ok(()),
        // The proof that it brings is judged next.
        Identity::Anonymous if matches!(need, Need::LogIn | Need::Greet) => Ok(()),
        Identity::Anonymous => {
            let message = message!(CertificateRequired { identity });
            Err(ApiError::new(ErrorCode::Unauthenticated, message))
        }
    }
}

/// Decides as if the identity were a member of this team and had no other role.
///
/// # Errors
/// Why the team may not.
pub(crate) fn decide_for_team(
    store: &Store,
    identity: &Identity,
    team: &Scope,
    request: &Request,
) -> Result<(), ApiError> {
    Person { store, identity, roles: &[UserRole::Team(team.clone())] }.decide(Need::of(request))
}

/// The team with whose rights the deploy token of a stack acts; `None` for any other identity.
pub(crate) fn token_team(store: &Store, identity: &Identity) -> Option<Scope> {
    let Identity::Deployer { id, .. } = identity else { return None };
    store.deploy_token(*id)?.spec.acting_team()
}

/// What an identity may do, as roles of users.
///
/// # Errors
/// A user who is not welcome (any more).
pub(crate) fn roles(store: &Store, identity: &Identity) -> Result<Vec<UserRole>, ApiError> {
    Ok(match identity {
        Identity::User { id, name } => store.known_user(*id, name)?.spec.roles.clone(),
        Identity::Operator { role: Role::Admin, .. } => vec![UserRole::Admin],
        Identity::Operator { role: Role::Viewer, .. } => vec![UserRole::Viewer],
        Identity::Service { name, task, node } => {
            let service = store.known_container(name, *task, *node)?;
            let roles = store.docker_roles(service);
            if roles.is_empty() {
                let message = message!(NoDockerApiGrant { identity, name });
                return Err(ApiError::new(ErrorCode::Denied, message));
            }
            roles
        }
        Identity::Manager(_)
        | Identity::Node(_)
        | Identity::Joiner(_)
        | Identity::Anonymous
        | Identity::Bearer(_)
        | Identity::Deployer { .. } => Vec::new(),
    })
}

fn manager_may(own: MemberId, need: Need<'_>) -> bool {
    match need {
        Need::Read
        | Need::Myself
        | Need::Logs(_)
        | Need::Member
        | Need::Renew
        | Need::Lead
        | Need::Backup
        | Need::Greet => true,
        Need::Leave(member) => member == own,
        _ => false,
    }
}

fn allow(allowed: bool, identity: &Identity, may: &str) -> Result<(), ApiError> {
    if allowed {
        Ok(())
    } else {
        Err(ApiError::new(ErrorCode::Denied, message!(IdentityRestricted { identity, may })))
    }
}

/// A person or a script, and what the state says of it.
pub(crate) struct Person<'a> {
    pub(crate) store: &'a Store,
    pub(crate) identity: &'a Identity,
    pub(crate) roles: &'a [UserRole],
}

impl<'a> Person<'a> {
    pub(super) fn decide(&self, need: Need<'_>) -> Result<(), ApiError> {
        match need {
            Need::Read | Need::Myself | Need::Renew | Need::Greet | Need::Session => Ok(()),
            Need::Logs(of) => self.logs(of),
            Need::Exec { of, despite_freeze } => {
                self.overrides(despite_freeze)?;
                self.exec(of)
            }
            Need::Data { volume, despite_freeze } => {
                self.overrides(despite_freeze)?;
                self.object(ObjectKind::Volume, volume, &self.store.may_delete(ObjectKind::Volume, volume))
            }
            Need::Load => self.must(self.is(&UserRole::Admin), || "load images on nodes".into(), "admin"),
            Need::Create(spec) => {
                self.declares("create", None, Owner::of(spec))?;
                if let Some(cron) = self.store.cron_by_name(&spec.name) {
                    self.owns(NAMESAKE, Owner::of_cron(&cron.spec))?;
                }
                // The run of that minute could not be made.
                if let Some(cron) = cron_of_scheduled(&spec.name).and_then(|it| self.store.cron_by_name(it)) {
                    self.owns("use the name of a run of cron", Owner::of_cron(&cron.spec))?;
                }
                self.inherits(&spec.name)?;
                self.names(None, spec)
            }
            Need::Redeclare { service, spec } => {
                self.on_service(service, |old| {
                    self.declares("update", Some(Owner::of(&old.spec)), Owner::of(spec))?;
                    self.names(Some(&old.spec), spec)
                })?;
                // Operators too, who were not asked above.
                let old = self.store.resolve_service(service);
                old.map_or(Ok(()), |old| self.mounts_nothing_reserved(Some(&old.spec), spec))
            }
            Need::Return { service, to, despite_freeze } => {
                self.overrides(despite_freeze)?;
                self.on_service(service, |old| match declared_by(old, to) {
                    Some(spec) => {
                        self.declares("roll back", Some(Owner::of(&old.spec)), Owner::of(spec))?;
                        let is_undone = to.is_none() && self.has_made_unfinished(old);
                        if is_undone { Ok(()) } else { self.names(Some(&old.spec), spec) }
                    }
                    // There is no way back: whoever is asked says so.
                    None => self.owns(Verb::Rollback.word(), Owner::of(&old.spec)),
                })?;
                // Operators too, as above.
                let Ok(old) = self.store.resolve_service(service) else { return Ok(()) };
                let back = declared_by(old, to).filter(|_| to.is_some() || !self.has_made_unfinished(old));
                back.map_or(Ok(()), |back| self.mounts_nothing_reserved(Some(&old.spec), back))
            }
            Need::Service { verb, service, despite_freeze } => {
                self.overrides(despite_freeze)?;
                self.on_service(service, |old| self.owns(verb.word(), self.subject(old)))
            }
            Need::Scale(scales) => scales.iter().try_for_each(|(service, _)| {
                self.on_service(service, |old| self.owns("scale", Owner::of(&old.spec)))
            }),
            Need::SetCron(spec) => {
                let old = self.store.cron_by_name(&spec.name);
                let old = old.map(|old| Owner::of_cron(&old.spec));
                self.declares("declare", old, Owner::of_cron(spec))?;
                let old = self.store.cron_by_name(&spec.name).map(|old| &*old.spec.job);
                if let Some(service) = self.store.service_by_name(&spec.name).filter(|_| old.is_none()) {
                    self.owns(NAMESAKE, Owner::of(&service.spec))?;
                }
                self.inherits(&spec.name)?;
                self.names(old, &spec.job)
            }
            Need::Cron(name) => match self.store.cron_by_name(name) {
                Some(Cron { spec, .. }) => self.owns("change", Owner::of_cron(spec)),
                None => Ok(()),
            },
            Need::Node { node, change } => self.node(node, change),
            Need::Stack(request) => self.stack(request),
            Need::TeamObject { kind, name, new } => self.team_object(kind, name, new),
            Need::Put(object) => {
                self.object(object.kind(), object.name(), &self.store.may_put(object))?;
                let Object::Volume(spec) = object else { return Ok(()) };
                // A file that only wants a schedule forgets the labels easily.
                let owner = Owner { name: &spec.service, labels: &spec.labels };
                let doing = || format!("leave volume \"{}\" to no team (are its labels missing?)", spec.name);
                self.must(self.operates() || self.store.teams().any(|it| owner.is_in(it)), doing, "operator")
            }
            Need::Delete { kind, name } => {
                self.object(kind, name, &self.store.may_delete(kind, name))?;
                // Snapshots go by the name, which any team could take afterwards.
                let mut volumes = self.store.cluster().into_iter().flat_map(|cluster| cluster.volumes.iter());
                let has_snapshots = kind == ObjectKind::Volume
                    && volumes.any(|it| it.spec.name == name && it.spec.may_have_snapshots());
                let doing =
                    || format!("delete volume \"{name}\", whose snapshots would go to the next of that name");
                self.must(!has_snapshots || self.operates(), doing, "operator")
            }
            Need::CreateNetwork(spec) => {
                self.declares("create", None, Owner::of_network(spec))?;
                self.joins_stack(&spec.labels)?;
                // It takes in every new service with its labels, whatever that is called.
                let own = |scope: &Scope| matches!(scope, Scope::Label(label) if label.is_in(&spec.labels));
                let allowed = !spec.default || self.operates() || self.scopes().any(own);
                let doing = || format!("make \"{}\" the default network of other teams' services", spec.name);
                self.must(allowed, doing, "operator, or the team of one of its labels")
            }
            Need::Network(reference) => match self.store.resolve_network(reference) {
                Ok(network) => self.owns("remove network", Owner::of_network(&network.spec)),
                Err(_) => self.must(self.operates(), || "change networks".into(), "operator"),
            },
            Need::Operate(what) => self.must(self.operates(), || what.into(), "operator"),
            Need::Admin(verb) => self.must(self.is(&UserRole::Admin), || format!("change {verb}"), "admin"),
            Need::Audit => self.must(self.is(&UserRole::Admin), || "read the audit".into(), "admin"),
            Need::CreateItem(spec) => {
                self.spares_reserved("create", spec.kind, &spec.name)?;
                let mut alerts = self.store.cluster().into_iter().flat_map(|cluster| cluster.alerts.iter());
                let is_awaited = spec.kind == ItemKind::Secret
                    && alerts.any(|alert| {
                        let is_of_its_team =
                            alert.spec.team.as_ref().is_some_and(|team| Owner::of_item(spec).is_in(team));
                        alert.spec.secret.as_ref() == Some(&spec.name) && !is_of_its_team
                    });
                let doing = || format!("create secret \"{}\", which an alert is sent with", spec.name);
                self.must(!is_awaited || self.is(&UserRole::Admin), doing, "admin")?;
                self.declares("create", None, Owner::of_item(spec))?;
                self.joins_stack(&spec.labels)
            }
            Need::Item { kind, name } => {
                self.spares_reserved("change", kind, name)?;
                self.item("change", kind, name)
            }
            Need::Backup => {
                self.must(self.is(&UserRole::Admin), || "back up the managers' state".into(), "admin")
            }
            Need::Lead | Need::Leave(_) => {
                self.must(self.is(&UserRole::Admin), || "change managers".into(), "admin")
            }
            Need::Exchange => {
                let message = message!(CertificateWithIdToken { identity: self.identity });
                Err(ApiError::new(ErrorCode::Denied, message))
            }
            Need::LogIn => {
                let message = message!(CertificateWithLogin { identity: self.identity });
                Err(ApiError::new(ErrorCode::Denied, message))
            }
            Need::Member | Need::Reenrol | Need::Join(_) => {
                let message = message!(ForManagersOnly { identity: self.identity });
                Err(ApiError::new(ErrorCode::Denied, message))
            }
        }
    }

    /// Whether a service, or the job of a cron, is theirs to change.
    pub(crate) fn may_change(&self, service: &Service) -> bool {
        self.operates() || self.has(self.subject(service))
    }

    /// Whether a cron is.
    pub(crate) fn may_change_cron(&self, cron: &Cron) -> bool {
        self.operates() || self.has(Owner::of_cron(&cron.spec))
    }

    /// Whether an object with this name and these labels is.
    pub(crate) fn may_change_owned(&self, owner: Owner<'_>) -> bool {
        self.operates() || self.has(owner)
    }

    /// Whether the caller is a viewer of the team that has this service.
    pub(crate) fn views_service(&self, service: &Service) -> bool {
        self.views(self.subject(service))
    }

    /// Whether the caller is a viewer of the team that has this object.
    pub(crate) fn views(&self, owner: Owner<'_>) -> bool {
        self.roles.iter().any(|role| matches!(role, UserRole::TeamViewer(scope) if owner.is_in(scope)))
    }

    /// Whether the logs of all tasks on a node may be read.
    pub(crate) fn reads_logs_on(&self, node: &Node) -> bool {
        self.reads_all_logs() || self.watches(node)
    }

    pub(crate) fn reads_all_logs(&self) -> bool {
        self.operates() || self.is(&UserRole::Viewer)
    }

    /// Whether the logs of this service, task or cron may be read; not of what is gone.
    pub(crate) fn reads_logs(&self, of: &str) -> bool {
        // A beamline may ask for the logs of what runs nowhere: there are none, but messages stay.
        let (service, is_placed) = match (self.store.resolve_service(of), self.store.resolve_task(of)) {
            (Ok(service), _) => {
                let mut tasks = self.store.tasks_of_service(service.id);
                (Some(service), tasks.any(|task| task.desired.has_container() && task.node.is_some()))
            }
            (_, Ok(task)) => (self.store.service(task.service), task.node.is_some()),
            _ => return self.store.cron_by_name(of).is_some_and(|cron| self.may_change_cron(cron)),
        };
        service.is_some_and(|service| self.may_change(service)) || (is_placed && self.logs(of).is_ok())
    }

    /// Whether the logs of a task may be read. Unlike `reads_logs`, it resolves no name.
    pub(crate) fn reads_logs_of_task(&self, task: &Task) -> bool {
        self.store.service(task.service).is_some_and(|service| self.may_change(service))
            || task.node.and_then(|node| self.store.node(node)).is_some_and(|node| self.watches(node))
    }

    /// Whether a resource belongs to one of the caller's teams.
    pub(crate) fn has_resource(&self, resource: &Resource) -> bool {
        self.operates() || self.store.owners(resource).into_iter().any(|owner| self.has(owner))
    }

    /// Whether a secret or config belongs to one of the caller's teams, or is shared with one.
    pub(crate) fn has_item(&self, spec: &ItemSpec) -> bool {
        let share = self.store.share(&Resource::new(spec.kind, &spec.name));
        self.operates()
            || self.has(Owner::of_item(spec))
            || share.is_some_and(|share| self.scopes().any(|team| share.is_with(team)))
    }

    pub(crate) fn is(&self, role: &UserRole) -> bool {
        self.roles.contains(role)
    }

    pub(super) fn operates(&self) -> bool {
        self.is(&UserRole::Admin) || self.is(&UserRole::Operator)
    }

    pub(super) fn scopes(&self) -> impl Iterator<Item = &'a Scope> {
        self.roles.iter().filter_map(|role| match role {
            UserRole::Team(scope) => Some(scope),
            _ => None,
        })
    }

    fn beamlines(&self) -> impl Iterator<Item = &'a Label> {
        self.roles.iter().filter_map(|role| match role {
            UserRole::Beamline(label) => Some(label),
            _ => None,
        })
    }

    pub(super) fn has(&self, subject: Owner<'_>) -> bool {
        self.scopes().any(|scope| subject.is_in(scope))
    }

    /// What a scope looks at of a service: a job that a cron made counts as that cron.
    fn subject<'s>(&self, service: &'s Service) -> Owner<'s>
    where
        'a: 's,
    {
        Owner { name: self.store.declared_name(service), labels: &service.spec.labels }
    }

    fn on_service(
        &self,
        reference: &str,
        judge: impl FnOnce(&Service) -> Result<(), ApiError>,
    ) -> Result<(), ApiError> {
        if self.operates() {
            return Ok(());
        }
        match self.store.resolve_service(reference) {
            Ok(service) => judge(service),
            Err(_) if self.scopes().next().is_some() => Ok(()),
            // Nothing could make it theirs.
            Err(_) => self.refuse(&format!("change service \"{reference}\""), "operator"),
        }
    }

    /// A service (job, cron) that stays what it is.
    pub(crate) fn owns(&self, doing: &str, subject: Owner<'_>) -> Result<(), ApiError> {
        let allowed = self.operates() || self.has(subject);
        self.must(allowed, || format!("{doing} \"{}\"", subject.name), &wanted(subject))
    }

    /// A name that nothing has now, and that rights go by, stays its former team's.
    fn inherits(&self, name: &str) -> Result<(), ApiError> {
        let is_free = self.store.service_by_name(name).is_none() && self.store.cron_by_name(name).is_none();
        let former = self.store.former_owner(name).filter(|_| is_free);
        let doing =
            || format!("{NAMESAKE} \"{name}\", which a grant or a pipeline of a removed service still names");
        former.map_or(Ok(()), |former| self.must(self.operates() || self.has(former), doing, &wanted(former)))
    }

    /// A new declaration, in place of an old one if there is one.
    fn declares(&self, doing: &str, old: Option<Owner<'_>>, new: Owner<'_>) -> Result<(), ApiError> {
        if self.operates() {
            return Ok(());
        }
        if let Some(old) = old {
            self.owns(doing, old)?;
        }
        let leaves = || match old {
            Some(old) => format!("{doing} \"{}\" so that it leaves the scope of its roles", old.name),
            None => format!("{doing} \"{}\"", new.name),
        };
        let forgotten = self.forgotten_label(new).filter(|_| old.is_none());
        let role = forgotten.map_or_else(
            || wanted(new),
            |label| format!("operator, or the label of your team: --label {label}, or in a Compose file below deploy.labels of every service"),
        );
        self.must(self.has(new), leaves, &role)?;
        let own: Vec<&Scope> = self.scopes().collect();
        let others = self.store.teams().filter(|scope| !own.contains(scope));
        let moved = |scope: &&Scope| old.is_some_and(|old| old.is_in(scope)) != new.is_in(scope);
        match others.into_iter().find(moved) {
            Some(scope) => {
                let way = if new.is_in(scope) { "into" } else { "out of" };
                self.refuse(
                    &format!("take \"{}\" {way} the scope of another team, {scope}", new.name),
                    "operator",
                )
            }
            None => Ok(()),
        }
    }

    /// What makes a new declaration theirs, where it says nothing of that kind.
    fn forgotten_label(&self, new: Owner<'_>) -> Option<&'a Label> {
        self.scopes().find_map(|scope| match scope {
            Scope::Label(label) => Some(label).filter(|label| !new.labels.contains_key(&label.key)),
            Scope::Name(_) => None,
        })
    }

    /// A secret or config; one that is not there is nobody's.
    pub(super) fn item(&self, doing: &str, kind: ItemKind, name: &str) -> Result<(), ApiError> {
        match self.store.item(kind, name) {
            Some(item) => self.owns(&format!("{doing} {kind}"), Owner::of_item(&item.spec)),
            None => {
                let some = self.operates() || self.scopes().next().is_some();
                self.must(some, || format!("{doing} {kind} \"{name}\""), "operator")
            }
        }
    }

    /// Secrets with which the cluster acts for all teams are the admins', whoever's their names or
    /// labels are.
    pub(super) fn spares_reserved(&self, doing: &str, kind: ItemKind, name: &str) -> Result<(), ApiError> {
        let Some(cluster) = self.store.cluster().filter(|_| kind == ItemKind::Secret) else { return Ok(()) };
        let is_address = |alert: &Alert| {
            alert.spec.team.is_none()
                && alert.spec.url.is_empty()
                && alert.spec.secret.as_deref() == Some(name)
        };
        let purpose = if cluster.settings.volume_repository == name {
            "opens the snapshots of all volumes"
        } else if cluster.alerts.iter().any(is_address) {
            "is the address of an alert"
        } else if cluster.acme.iter().any(|acme| acme.spec.key.as_deref() == Some(name)) {
            "is the key of an ACME account"
        } else {
            return Ok(());
        };
        self.must(
            self.is(&UserRole::Admin),
            || format!("{doing} secret \"{name}\", which {purpose}"),
            "admin",
        )
    }

    /// Whether all that a way back would undo is unfinished and their own. An operator's release
    /// may be what takes a secret away from them.
    fn has_made_unfinished(&self, service: &Service) -> bool {
        let from = service.rollout.as_ref().filter(|it| it.is_unfinished()).and_then(|it| it.from);
        from.is_some_and(|from| {
            let is_own = |number| {
                service
                    .release(TemplateVersion(number))
                    .is_some_and(|it| it.by.as_ref() == Some(self.identity))
            };
            (from.0 + 1..=service.template.0).all(is_own)
        })
    }

    fn overrides(&self, despite_freeze: bool) -> Result<(), ApiError> {
        self.must(!despite_freeze || self.operates(), || "do this despite a freeze".into(), "operator")
    }

    fn node(&self, reference: &str, change: &NodeChange) -> Result<(), ApiError> {
        let NodeChange {
            availability: _,
            class,
            set_labels,
            remove_labels,
            resources,
            despite_freeze,
            if_room: _,
        } = change;
        self.overrides(despite_freeze.is_some())?;
        let only_availability =
            class.is_none() && set_labels.is_empty() && remove_labels.is_empty() && resources.is_empty();
        if !only_availability {
            let admin = self.is(&UserRole::Admin);
            return self.must(
                admin,
                || format!("change labels, class or resources of node \"{reference}\""),
                "admin",
            );
        }
        if self.operates() {
            return Ok(());
        }
        let found = self.store.resolve_node(reference);
        let name = found.as_ref().map_or(reference, |node| &node.facts.hostname);
        let doing = || format!("change whether node \"{name}\" takes tasks");
        match &found {
            Ok(node) => self.must(self.watches(node), doing, "operator, or beamline with a label of it"),
            Err(_) => self.must(self.beamlines().next().is_some(), doing, "operator"),
        }
    }

    fn watches(&self, node: &Node) -> bool {
        self.beamlines().any(|label| label.is_on(node))
    }

    fn object(&self, kind: ObjectKind, name: &str, access: &Access) -> Result<(), ApiError> {
        match access {
            Access::Admin(verb) => self.decide(Need::Admin(*verb)),
            Access::Nodes(selections) => {
                let some = self.beamlines().next().is_some();
                let own = selections.iter().all(|nodes| self.beamlines().any(|label| label.is_in(nodes)));
                let others = if own { "" } else { ", which covers other nodes too" };
                let doing = || format!("change {kind} \"{name}\"{others}");
                self.must(self.operates() || some && own, doing, "operator, or beamline with its label")
            }
            Access::Owner(resource) => {
                let owners =
                    resource.as_ref().map(|resource| self.store.owners(resource)).unwrap_or_default();
                let own = !owners.is_empty() && owners.iter().all(|owner| self.has(*owner));
                let doing = || format!("change {kind} \"{name}\"");
                self.must(self.operates() || own, doing, "operator, or the team that it belongs to")
            }
        }
    }

    /// Whether somebody who may ask for a service's logs gets what a node keeps of them: the staff
    /// of a beamline gets that of its own nodes.
    pub(crate) fn searches(&self, service: &Service, node: &Node) -> bool {
        let reads_all = self.is(&UserRole::Viewer) || self.may_change(service);
        reads_all || self.beamlines().next().is_none() || self.watches(node)
    }

    fn logs(&self, of: &str) -> Result<(), ApiError> {
        if self.reads_all_logs() {
            return Ok(());
        }
        let (service, tasks): (Option<&Service>, Vec<&Task>) = match self.store.resolve_service(of) {
            Ok(service) => {
                let tasks = self.store.tasks_of_service(service.id);
                (Some(service), tasks.filter(|task| task.desired.has_container()).collect())
            }
            Err(_) => match self.store.resolve_task(of) {
                Ok(task) => (self.store.service(task.service), vec![task]),
                Err(_) => return Ok(()),
            },
        };
        let own = service.is_some_and(|service| self.has(self.subject(service)));
        let node = |task: &Task| task.node.and_then(|node| self.store.node(node));
        let mut placed = tasks.into_iter().filter(|task| task.node.is_some());
        let here = self.beamlines().next().is_some()
            && placed.all(|task| node(task).is_some_and(|node| self.watches(node)));
        self.must(
            own || here,
            || format!("read logs of \"{of}\""),
            "viewer, team of the service, or beamline of all nodes that they are on (name one task: SERVICE.SLOT)",
        )
    }

    /// Whoever is in a container can do what its program can, and read its secrets: that is for those who may declare the service.
    fn exec(&self, of: &str) -> Result<(), ApiError> {
        if self.operates() {
            return Ok(());
        }
        let service = self.store.resolve_service(of).ok();
        let service = service.or_else(|| self.store.service(self.store.resolve_task(of).ok()?.service));
        match service {
            Some(service) => self.owns("run commands in tasks of", self.subject(service)),
            None if self.scopes().next().is_some() => Ok(()),
            None => self.refuse(&format!("run commands in \"{of}\""), "operator"),
        }
    }

    fn must(&self, allowed: bool, doing: impl FnOnce() -> String, role: &str) -> Result<(), ApiError> {
        if allowed { Ok(()) } else { self.refuse(&doing(), role) }
    }

    pub(super) fn refuse(&self, doing: &str, role: &str) -> Result<(), ApiError> {
        let own: Vec<String> = self.roles.iter().map(ToString::to_string).collect();
        let admins = self.store.users().iter().filter(|user| user.spec.roles.contains(&UserRole::Admin));
        let named: Vec<&str> = admins.take(NAMED).map(|user| user.spec.name.as_str()).collect();
        let whom = if named.is_empty() { String::new() } else { format!(" ({})", named.join(", ")) };
        let message =
            message!(RoleRequired { identity: self.identity, roles: own.join(", "), doing, role, whom });
        Err(ApiError::new(ErrorCode::Denied, message))
    }
}

/// The declaration that a way back leads to.
fn declared_by(service: &Service, to: Option<TemplateVersion>) -> Option<&ServiceSpec> {
    match to {
        Some(number) => service.release(number).map(|release| &*release.spec),
        None => service.previous.as_deref().or_else(|| Some(&*service.earlier()?.spec)),
    }
}

fn wanted(subject: Owner<'_>) -> String {
    match subject.name {
        "" => "operator, or team with a label of it".to_owned(),
        name => format!("operator, team:{name}, or team with a label of it"),
    }
}
