//! What the policies say about a command. The leader asks before it proposes the command, and while a
//! change of the policies is on its way the command waits (invariant I22).
//!
//! A new command has to be named here: what brings a declaration and is not judged would be a way around every policy.

use std::{borrow::Cow, collections::BTreeMap};

use model::{
    access::{
        UserRole,
        identity::{Identity, Role},
    },
    command::{Command, Rejection},
    id::ServiceId,
    policy::{Policy, Quota, Refusal, Verb, admit, docker_roles, host, ports::OwnPorts, quota, review},
    service::{
        CanaryPolicy, Mode, Promotion, RolloutState, Service, ServiceSpec, TemplateVersion,
        cron::{Cron, cron_of_run},
        job::JobStatus,
    },
    status::{ObjectRef, SubjectKind},
};

use crate::Store;

/// A declaration that counts towards quotas.
#[derive(Debug, Clone)]
pub struct Counted<'a> {
    is_cron: bool,
    /// Of a cron's job, which is counted under the cron's name.
    run: Option<ServiceId>,
    spec: Cow<'a, ServiceSpec>,
    /// What it counts as besides, while its release waits for a person.
    held: Option<ServiceSpec>,
}

impl Counted<'_> {
    /// A cron and a service may have one name.
    fn key(&self) -> (bool, Option<ServiceId>, &str) {
        (self.is_cron, self.run, &self.spec.name)
    }
}

impl Store {
    /// All policies, by name.
    pub fn policies(&self) -> &[Policy] {
        let policies = self.cluster.as_ref().and_then(|cluster| cluster.policies.as_ref());
        policies.map_or(&[], |policies| policies)
    }

    /// Whether entries that no leader has [admitted](model::command::Entry::is_admitted) are judged when they are
    /// applied: since the first policy was declared. What versions wrote that knew of none is
    /// applied as they did it; it was judged when it was proposed, or by nobody.
    pub fn is_policed(&self) -> bool {
        self.cluster.as_ref().is_some_and(|cluster| cluster.policies.is_some())
    }

    /// Whether the policies have a say in a client's command.
    pub fn is_judged(command: &Command) -> bool {
        matches!(
            command,
            Command::CreateService { .. }
                | Command::UpdateService { .. }
                | Command::ScaleServices(_)
                | Command::RollbackService { .. }
                | Command::SetCron { .. }
                | Command::RunCron { .. }
                | Command::Stack(_)
        )
    }

    /// Whether the policies let a command pass. What the command is about may be gone: that is for [`apply`](Self::apply) to say.
    ///
    /// # Errors
    /// What is against it.
    pub fn admits(&self, actor: &Identity, command: &Command) -> Result<(), Rejection> {
        let judge = |verb, old, new: &ServiceSpec| {
            admit(actor, verb, old, new, self.policies())
                .map_err(|refusal| Rejection::Refused(Box::new(refusal)))
        };
        let declared = |id: &ServiceId| self.services.get(id).map(|service| &*service.spec);
        match command {
            Command::CreateService { spec, .. } => judge(Verb::Create, None, spec),
            Command::UpdateService { id, spec, .. } => {
                let old = declared(id);
                // A retry, or the same again.
                if old == Some(&**spec) { Ok(()) } else { judge(Verb::Update, old, spec) }
            }
            Command::ScaleServices(scales) => {
                let known = scales.iter().filter_map(|(id, count)| Some((declared(id)?, *count)));
                known.into_iter().try_for_each(|(old, count)| {
                    let new = ServiceSpec { mode: Mode::Replicated(count), ..old.clone() };
                    judge(Verb::Scale, Some(old), &new)
                })
            }
            Command::RollbackService { id, to, .. } => match self.way_back(*id, *to) {
                Some(spec) => judge(Verb::Rollback, declared(id), &spec),
                None => Ok(()),
            },
            // Nothing is due: whoever suspends a cron that would be refused today does right.
            Command::SetCron { spec, .. } if spec.suspended => Ok(()),
            Command::SetCron { spec, .. } => judge(Verb::Schedule, None, &named(&spec.job, &spec.name)),
            Command::RunCron { id, .. } => self.crons.get(id).map_or(Ok(()), |cron| self.admits_run(actor, cron)),
            Command::Bootstrap { .. }
            | Command::SetSettings(_)
            | Command::SteerRollout { .. }
            | Command::RemoveService { .. }
            | Command::PinImage { .. }
            | Command::NoteFault { .. } | Command::Autoscale { .. } | Command::SetMaintenance { .. }
            | Command::NoteExternal { .. }
            | Command::NoteDelivery { .. }
            | Command::NoteRepositoryKey(_)
            | Command::NoteBackup { .. }
            | Command::SuspendBackups { .. }
            | Command::NoteLoss { .. }
            | Command::NoteCopy { .. }
            | Command::ConfirmVolume { .. }
            | Command::NoteData { .. }
            | Command::MoveVolume { .. }
            | Command::NoteCertificate { .. }
            | Command::ForgetCertificate { .. }
            | Command::CreateNetwork { .. }
            | Command::RemoveNetwork { .. }
            | Command::Put { .. }
            | Command::Delete { .. }
            | Command::RemoveCron { .. }
            | Command::MoveTasks(_)
            | Command::CreateToken(_)
            | Command::RevokeToken { .. }
            | Command::JoinNode { .. }
            | Command::UpdateNode { .. }
            | Command::RemoveNode { .. }
            | Command::NodeUp { .. }
            | Command::NodeFacts { .. }
            | Command::NodeDown { .. }
            | Command::Observe { .. }
            | Command::JoinMember { .. }
            | Command::ReplaceMember { .. }
            | Command::UpdateMember { .. }
            | Command::RemoveMember { .. }
            | Command::RecoverMembers { .. }
            | Command::CertificateIssued { .. }
            | Command::RotateAuthority { .. }
            | Command::FinishRotation { .. }
            | Command::CreateUser { .. }
            | Command::DisableLogin { .. }
            | Command::UpdateUser { .. }
            | Command::RemoveUser { .. }
            | Command::RevokeInitCertificate
            | Command::CreateDeployToken { .. }
            | Command::RemoveDeployToken { .. }
            // A new value of what a service mounts is no other declaration of it.
            | Command::CreateItem { .. }
            | Command::UpdateItem { .. }
            | Command::RemoveItem { .. }
            | Command::AddKey { .. }
            | Command::UseKey { .. }
            | Command::Reseal { .. }
            | Command::DropKey { .. }
            | Command::Exchange { .. }
            | Command::ResealLogin { .. }
            | Command::ResealAuthority { .. }
            | Command::SetLoginMethod { .. }
            | Command::RemoveLoginMethod { .. }
            | Command::LogIn { .. }
            | Command::ChangeSession(_)
            | Command::JudgeJoiner { .. }
            | Command::Restore(_)
            | Command::BeginAudit
            | Command::Audit(_)
            // The leader has each of its steps judged.
            | Command::Stack(_)
            // The scheduler has a cron's run judged; a failed release returns unjudged.
            | Command::Decide(_) => Ok(()),
        }
    }

    /// What a leader has against a command before it proposes it: what the policies say, and what is asked of new declarations alone.
    /// `proposed`: what is on its way into the log, oldest first.
    ///
    /// # Errors
    /// What is against it.
    pub fn may_propose<'a>(
        &self,
        actor: &Identity,
        command: &Command,
        proposed: impl IntoIterator<Item = &'a Counted<'static>>,
    ) -> Result<(), Rejection> {
        let verdict = self
            .admits(actor, command)
            .and_then(|()| self.admits_relabelled(actor, command))
            .and_then(|()| self.has_quota(actor, command, proposed));
        let Some((verb, present, new)) = self.declaration(command) else { return verdict };
        let own_ports = self.own_ports();
        let site = self.site(actor, &own_ports);
        let found = host::judge(verb, present, &new, &site);
        match verdict {
            verdict if found.is_empty() => verdict,
            Err(Rejection::Refused(mut refusal)) => {
                refusal.breaches.extend(found);
                Err(Rejection::Refused(refusal))
            }
            Err(other) => Err(other),
            Ok(()) => Err(Rejection::Refused(Box::new(Refusal::new(actor, verb, &new, found)))),
        }
    }

    /// A cron whose labels change is judged by the policies about its old labels too, as a service
    /// is. Not when the entry is applied: 0.2 did not ask this.
    fn admits_relabelled(&self, actor: &Identity, command: &Command) -> Result<(), Rejection> {
        let Command::SetCron { spec, .. } = command else { return Ok(()) };
        let relabelled = self.cron_by_name(&spec.name).filter(|old| old.spec.job.labels != spec.job.labels);
        let Some(old) = relabelled.map(|old| named(&old.spec.job, &spec.name)) else { return Ok(()) };
        let verdict =
            admit(actor, Verb::Schedule, Some(&old), &named(&spec.job, &spec.name), self.policies());
        verdict.map_err(|refusal| Rejection::Refused(Box::new(refusal)))
    }

    /// Whether the policies let somebody run a command in a container of this declaration, as this user if one is named.
    ///
    /// # Errors
    /// What is against it.
    pub fn admits_exec(
        &self,
        actor: &Identity,
        spec: &ServiceSpec,
        user: Option<&str>,
    ) -> Result<(), Rejection> {
        let mut spec = Cow::Borrowed(spec);
        if let Some(user) = user {
            spec.to_mut().template.container.user = Some(user.to_owned());
        }
        let own_ports = self.own_ports();
        let site = self.site(actor, &own_ports);
        let breaches = host::against_exec(&spec, &site);
        if breaches.is_empty() {
            return Ok(());
        }
        let what = format!("{actor} may not run commands in tasks of service \"{}\"", spec.name);
        Err(Rejection::Refused(Box::new(Refusal { what, breaches })))
    }

    /// What a command brings fits into what is left for all services of each policy.
    fn has_quota<'a>(
        &self,
        actor: &Identity,
        command: &Command,
        proposed: impl IntoIterator<Item = &'a Counted<'static>>,
    ) -> Result<(), Rejection> {
        let brought = self.counted_of(command);
        let Some(first) = brought.first() else { return Ok(()) };
        // No other quota can grow by it.
        let is_concerned = |policy: &&Policy| {
            policy.spec.quota != Quota::default()
                && brought.iter().any(|it| policy.spec.services.covers(&it.spec))
        };
        let policies: Vec<Policy> = self.policies().iter().filter(is_concerned).cloned().collect();
        let mut stored = self.counted_by_quotas();
        stored.retain(|it| policies.iter().any(|policy| policy.spec.services.covers(&it.spec)));
        let mut others: BTreeMap<_, _> = stored.iter().map(|it| (it.key(), it)).collect();
        for newer in proposed {
            others.insert(newer.key(), newer);
        }
        let changes: Vec<_> = brought.iter().map(|it| (others.remove(&it.key()), it)).collect();
        let judge = |spec: for<'s> fn(&'s Counted<'_>) -> &'s ServiceSpec| {
            let changes: Vec<_> = changes.iter().map(|(old, new)| (old.map(spec), spec(new))).collect();
            let others: Vec<_> = others.values().map(|it| spec(it)).collect();
            quota::judge(&policies, &changes, &others, self.nodes.len() as u64)
        };
        // Both, since what is there may stay: a pause alone would make room for a larger
        // declaration.
        let mut found = judge(|it| &it.spec);
        let held = brought.iter().chain(others.values().copied()).find_map(|it| it.held.as_ref());
        if let Some(held) = held.filter(|_| found.is_empty()) {
            found = judge(|it| it.held.as_ref().unwrap_or(&it.spec));
            let hint = format!("; replicas of {} that its release has not replaced count too", held.name);
            found.iter_mut().for_each(|breach| breach.message.push_str(&hint));
        }
        if found.is_empty() {
            return Ok(());
        }
        let verb = self.declaration(command).map_or(Verb::Scale, |(verb, ..)| verb);
        Err(Rejection::Refused(Box::new(Refusal::new(actor, verb, &first.spec, found))))
    }

    /// What quotas would count once a command is applied; nothing while there is no quota.
    pub fn counted_of(&self, command: &Command) -> Vec<Counted<'static>> {
        if self.policies().iter().all(|policy| policy.spec.quota == Quota::default()) {
            return Vec::new();
        }
        let specs: Vec<ServiceSpec> = match command {
            Command::ScaleServices(scales) => {
                let known = scales.iter().filter_map(|(id, count)| Some((self.services.get(id)?, *count)));
                known
                    .map(|(it, count)| ServiceSpec { mode: Mode::Replicated(count), ..(*it.spec).clone() })
                    .collect()
            }
            _ => self.declaration(command).map(|(.., new)| new.into_owned()).into_iter().collect(),
        };
        let is_cron = matches!(command, Command::SetCron { .. });
        let canary = match command {
            Command::UpdateService { spec, note, .. } => note.canary.as_ref().or(spec.update.canary.as_ref()),
            _ => None,
        };
        let counted = |spec| match is_cron {
            true => Counted { is_cron, run: None, spec: Cow::Owned(spec), held: None },
            false => self.counted_service(Cow::Owned(spec), canary),
        };
        specs.into_iter().map(counted).collect()
    }

    /// `canary`: of the release that this declaration makes, if it makes one.
    fn counted_service<'a>(&self, spec: Cow<'a, ServiceSpec>, canary: Option<&CanaryPolicy>) -> Counted<'a> {
        let spec = self.after_move(&spec).map_or(spec, Cow::Owned);
        Counted { is_cron: false, run: None, held: self.while_held(&spec, canary), spec }
    }

    /// The declaration of a service whose release waits for a person, or would, with replicas as
    /// large as the largest that it has: those stay for as long as the person likes.
    fn while_held(&self, spec: &ServiceSpec, canary: Option<&CanaryPolicy>) -> Option<ServiceSpec> {
        let service = self.service_by_name(&spec.name)?;
        let is_manual = |canary: &CanaryPolicy| canary.promotion == Promotion::Manual;
        let is_held = match spec.template == service.spec.template {
            true => service.rollout.as_ref().is_some_and(|rollout| {
                rollout.state == RolloutState::Paused
                    || (rollout.is_held() && rollout.holding().is_some_and(is_manual))
            }),
            false => canary.is_some_and(is_manual),
        };
        if !is_held {
            return None;
        }
        let running = self.tasks_of_service(service.id).filter(|task| task.desired.has_container());
        let templates = running.filter_map(|task| service.template_of(task.template));
        quota::with_largest(spec, templates.map(|template| &template.container))
    }

    /// The declaration of a service that a move or failover has stopped, with the replicas that it
    /// gets back. No quota is asked then, so they count meanwhile.
    fn after_move(&self, spec: &ServiceSpec) -> Option<ServiceSpec> {
        if spec.mode != Mode::Replicated(0) {
            return None;
        }
        let id = self.service_by_name(&spec.name)?.id;
        let moves = self.cluster()?.volumes.iter().filter_map(|volume| volume.spec.moving.as_deref());
        let mut stopped = moves.filter(|moving| moving.is_under_way()).flat_map(|moving| &moving.services);
        let (_, replicas) = stopped.find(|(service, _)| *service == id)?;
        Some(ServiceSpec { mode: Mode::Replicated(*replicas), ..spec.clone() })
    }

    /// What quotas count. A cron stands for its jobs for as long as it is there and declares no
    /// less than they have.
    fn counted_by_quotas(&self) -> Vec<Counted<'_>> {
        let runs =
            |service: &&Service| !service.removing && !service.job.as_ref().is_some_and(JobStatus::is_over);
        let services = self.services().filter(runs).filter_map(|service| {
            let of_cron = service.job.as_ref().and_then(|job| job.cron);
            match of_cron.map(|run| self.cron(run.cron)) {
                Some(Some(cron))
                    if !quota::uses_more(&service.spec, &cron.spec.job, self.nodes.len() as u64) =>
                {
                    None
                }
                Some(_) => {
                    let spec = Cow::Owned(named(&service.spec, self.declared_name(service)));
                    Some(Counted { is_cron: false, run: Some(service.id), spec, held: None })
                }
                None => Some(self.counted_service(Cow::Borrowed(&service.spec), None)),
            }
        });
        let crons = self.crons.values().map(|cron| named(&cron.spec.job, &cron.spec.name));
        services
            .chain(crons.map(|spec| Counted { is_cron: true, run: None, spec: Cow::Owned(spec), held: None }))
            .collect()
    }

    /// The quotas of these policies that what is there exceeds, if any.
    pub fn beyond_quotas(&self, policies: &[Policy]) -> Option<(ObjectRef, Refusal)> {
        let counted = self.counted_by_quotas();
        let all: Vec<quota::Change<'_>> = counted.iter().map(|it| (None, &*it.spec)).collect();
        let breaches = quota::judge(policies, &all, &[], self.nodes.len() as u64);
        let what = SubjectKind::Cluster.named("services together");
        (!breaches.is_empty()).then(|| (what.clone(), Refusal { what: what.to_string(), breaches }))
    }

    /// The declaration that somebody brings with a command, in which way and in place of which. What only counts replicas, and what managers
    /// do by themselves, brings none.
    fn declaration<'a>(
        &'a self,
        command: &'a Command,
    ) -> Option<(Verb, Option<&'a ServiceSpec>, Cow<'a, ServiceSpec>)> {
        let present = |id| self.services.get(id).map(|service| &*service.spec);
        match command {
            Command::CreateService { spec, .. } => Some((Verb::Create, None, Cow::Borrowed(&**spec))),
            Command::UpdateService { id, spec, .. } => {
                Some((Verb::Update, present(id), Cow::Borrowed(&**spec)))
            }
            Command::RollbackService { id, to, .. } => {
                Some((Verb::Rollback, present(id), self.way_back(*id, *to)?))
            }
            // A suspended one too: it can be run by hand.
            Command::SetCron { spec, .. } => {
                let present = self.cron_by_name(&spec.name).map(|cron| &*cron.spec.job);
                let new = named(&spec.job, &spec.name);
                Some((Verb::Schedule, present, Cow::Owned(new)))
            }
            _ => None,
        }
    }

    /// What a declaration by this actor is judged against.
    fn site<'a>(&'a self, actor: &Identity, own_ports: &'a OwnPorts) -> host::Site<'a> {
        host::Site {
            policies: self.policies(),
            own_ports,
            is_admin: self.is_admin(actor),
            asks_owners: self.asks_owners(),
        }
    }

    /// Ports on which this cluster's managers and nodes are reached.
    fn own_ports(&self) -> OwnPorts {
        let managers = self.members().map(|member| member.address.as_str());
        OwnPorts::new(managers, self.nodes().filter_map(|node| node.facts.mesh.as_deref()))
    }

    /// Whether somebody has the role of an admin now.
    fn is_admin(&self, actor: &Identity) -> bool {
        match actor {
            Identity::User { id, name } => {
                self.known_user(*id, name).is_ok_and(|user| user.spec.roles.contains(&UserRole::Admin))
            }
            Identity::Operator { role, .. } => *role == Role::Admin,
            _ => false,
        }
    }

    /// Whether the policies let a cron make its next job.
    ///
    /// # Errors
    /// What they have against it.
    pub fn admits_run(&self, actor: &Identity, cron: &Cron) -> Result<(), Rejection> {
        let job = named(&cron.spec.job, &cron.spec.name);
        let verdict = admit(actor, Verb::Run, None, &job, self.policies());
        verdict.map_err(|refusal| Rejection::Refused(Box::new(refusal)))
    }

    /// The declaration that a rollback brings.
    pub fn way_back(&self, id: ServiceId, to: Option<TemplateVersion>) -> Option<Cow<'_, ServiceSpec>> {
        let service = self.services.get(&id)?;
        let Some(number) = to else { return service.previous.as_deref().map(Cow::Borrowed) };
        service.spec_back_to(number).map(Cow::Owned)
    }

    /// Services and crons that would be refused if they came today under these policies, each as `kind name`; with `asks_owners` as if
    /// a team brought them that may name only what is its own.
    pub fn out_of_policy(&self, policies: &[Policy], asks_owners: bool) -> Vec<(ObjectRef, Refusal)> {
        let own_ports = &self.own_ports();
        self.refused_at(&host::Site { policies, own_ports, is_admin: false, asks_owners })
    }

    /// The part of [`Self::out_of_policy`] that today's policies would refuse to an admin too.
    pub fn out_of_policy_for_admins(&self) -> Vec<(ObjectRef, Refusal)> {
        let (policies, own_ports) = (self.policies(), &self.own_ports());
        self.refused_at(&host::Site { policies, own_ports, is_admin: true, asks_owners: false })
    }

    fn refused_at(&self, site: &host::Site<'_>) -> Vec<(ObjectRef, Refusal)> {
        let verdict = |what: ObjectRef, spec: &ServiceSpec| {
            let mut breaches = review(spec, site.policies);
            breaches.extend(host::findings(spec, site));
            (!breaches.is_empty()).then(|| (what.clone(), Refusal { what: what.to_string(), breaches }))
        };
        let is_over =
            |service: &model::service::Service| service.job.as_ref().is_some_and(|job| job.is_over());
        let services = self.services.values().filter(|service| !service.removing && !is_over(service));
        let services = services.filter_map(|service| {
            let what = SubjectKind::Service.named(&service.spec.name);
            match service.job.as_ref().and_then(|job| job.cron) {
                // It is the cron's, which is told of by itself.
                Some(run) if self.crons.contains_key(&run.cron) => None,
                Some(_) => verdict(what, &named(&service.spec, self.declared_name(service))),
                None => verdict(what, &service.spec),
            }
        });
        let crons = self.crons.values().filter_map(|cron| {
            verdict(SubjectKind::Cron.named(&cron.spec.name), &named(&cron.spec.job, &cron.spec.name))
        });
        services.chain(crons).collect()
    }
}

impl Store {
    /// What a service's containers may do at the managers' Docker API: nothing without a grant.
    pub fn docker_roles(&self, service: &Service) -> Vec<UserRole> {
        docker_roles(self.policies(), &named(&service.spec, self.declared_name(service)))
    }

    /// The name by which policies and teams know a service: that of its cron, if one made it.
    pub fn declared_name<'a>(&'a self, service: &'a Service) -> &'a str {
        let name = service.spec.name.as_str();
        let Some(run) = service.job.as_ref().and_then(|job| job.cron) else { return name };
        // A run outlives the removal of its cron.
        self.cron(run.cron).map_or(cron_of_run(name), |cron| cron.spec.name.as_str())
    }
}

/// A cron's jobs are judged by the cron's name: each has another one of its own.
fn named(job: &ServiceSpec, name: &str) -> ServiceSpec {
    ServiceSpec { name: name.to_owned(), ..job.clone() }
}
