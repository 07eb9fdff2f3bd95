//! Deploy tokens, deploy bindings and alerts, which a team manages for its own services. None of them lets a team do
//! or learn more than its role does.

use model::{
    access::{Scope, UserRole, Verb, binding::BindingSpec, deployer::DeployTokenSpec},
    cluster::{Object, ObjectKind, alert::AlertSpec},
    message,
    request::{ApiError, ErrorCode},
    service::item::ItemKind,
};
use store::Owner;

use super::{Person, need::Need};

/// The objects of one kind that a team may have, so that it cannot use up the cluster's limit.
const MAX_PER_TEAM: usize = 16;

impl Person<'_> {
    /// Creates or replaces an object, or deletes it if `new` is `None`.
    pub(super) fn team_object(
        &self,
        kind: ObjectKind,
        name: &str,
        new: Option<&Object>,
    ) -> Result<(), ApiError> {
        let admin_only = Need::Admin(if kind == ObjectKind::Alert { Verb::Settings } else { Verb::Tokens });
        if self.is(&UserRole::Admin) || self.scopes().next().is_none() {
            return self.decide(admin_only);
        }
        let (all, doing) = (self.teams_of(kind), format!("change {kind} \"{name}\""));
        let is_own = |team: &&Scope| self.scopes().any(|own| own == *team);
        if all.iter().any(|(other, team)| *other == name && team.filter(is_own).is_none()) {
            return self.refuse(&doing, "admin, or the team that it belongs to");
        }
        let Some(new) = new else { return Ok(()) };
        let Some(team) = new.team().filter(is_own) else {
            return self.refuse(&doing, "admin, or one of your teams in --team");
        };
        if all.iter().filter(|(other, of)| *other != name && *of == Some(team)).count() >= MAX_PER_TEAM {
            let kinds = format!("{} of team {team}", kind.plural());
            return Err(ApiError::new(
                ErrorCode::Conflict,
                message!(TooManyObjects { max: MAX_PER_TEAM, kinds }),
            ));
        }
        let member = Person { roles: &[UserRole::Team(team.clone())], ..*self };
        match new {
            Object::DeployToken { spec, .. } => member.grants(spec),
            Object::DeployBinding(spec) => member.grants(&spec.grant()).and_then(|()| member.binds(spec)),
            Object::Alert(spec) => member.alerts(spec),
            _ => self.decide(admin_only),
        }
    }

    /// The name and team of each object of a kind.
    fn teams_of(&self, kind: ObjectKind) -> Vec<(&str, Option<&Scope>)> {
        let Some(cluster) = self.store.cluster() else { return Vec::new() };
        match kind {
            ObjectKind::DeployToken => {
                cluster.deploy_tokens.iter().map(|it| (&*it.spec.name, it.spec.team.as_ref())).collect()
            }
            ObjectKind::DeployBinding => {
                cluster.bindings.iter().map(|it| (&*it.spec.name, it.spec.team.as_ref())).collect()
            }
            _ => cluster.alerts.iter().map(|it| (&*it.spec.name, it.spec.team.as_ref())).collect(),
        }
    }

    /// A service or stack that does not exist yet is checked at each use of the token.
    fn grants(&self, grant: &DeployTokenSpec) -> Result<(), ApiError> {
        match (&grant.stack, self.store.service_by_name(&grant.service)) {
            (Some(stack), _) if !self.reads_stack(stack) => self.refuse(
                &format!("let a pipeline deploy stack \"{stack}\", which is another team's"),
                "admin",
            ),
            (None, Some(service)) => self.owns("let a pipeline deploy", Owner::of(&service.spec)),
            _ => Ok(()),
        }
    }

    /// A second binding of a project would make the jobs of the first one ambiguous.
    fn binds(&self, new: &BindingSpec) -> Result<(), ApiError> {
        let is_own = |other: &BindingSpec| {
            let service = self.store.service_by_name(&other.service).filter(|_| other.team.is_none());
            other.team == new.team || service.is_some_and(|service| self.has(Owner::of(&service.spec)))
        };
        let mut others = self.store.bindings().iter().map(|binding| &binding.spec);
        match others.find(|it| (&it.issuer, it.project_id) == (&new.issuer, new.project_id) && !is_own(it)) {
            Some(other) => self.refuse(
                &format!("bind project {}, which has deploy binding \"{}\"", new.project_id, other.name),
                "admin",
            ),
            None => Ok(()),
        }
    }

    /// The managers send the secret's value to the alert's address.
    fn alerts(&self, alert: &AlertSpec) -> Result<(), ApiError> {
        let Some(name) = &alert.secret else { return Ok(()) };
        self.spares_reserved("send", ItemKind::Secret, name)?;
        match self.store.item(ItemKind::Secret, name) {
            Some(secret) => self.owns("send secret", Owner::of_item(&secret.spec)),
            None => Err(ApiError::new(ErrorCode::NotFound, message!(NotFound { kind: "secret", name }))),
        }
    }
}
