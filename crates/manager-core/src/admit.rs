//! From a request to a command: names become ids, ids are chosen, everything is validated. What cannot be right is
//! refused here; what may change until the entry is applied is checked there again.

use std::{
    collections::BTreeSet,
    net::{Ipv4Addr, SocketAddrV4},
    time::Duration,
};

use model::{
    backup::SealTo,
    cluster::{ClusterSettings, Object, ObjectKind, Ownership, Token},
    command::{Command, Rejection},
    container::{Mount, MountSource},
    id::{DeployTokenId, MemberId, NetworkId, RequestId, ServiceId, TokenId, UserId},
    identity::{Identity, JoinRole},
    item::ItemKind,
    network::{NetworkSpec, base_of},
    node::{Availability, Node, NodeSpec, NodeState},
    reads,
    registry::DefaultRegistry,
    request::{ApiError, ErrorCode, NodeChange, Reply, Request, Response},
    service::{Mode, ReleaseNote, Rollout, RolloutStep, Service, ServiceSpec},
    share::{Resource, ResourceKind},
    validate::Problem,
};

use model::{message, status::Message};
use planted::Bug;

use crate::{
    Manager, SpaceState,
    audit::{Asked, origin_of},
    exec::{Opening, end_of},
    issue::Issue,
    proposal::{Purpose, Subject},
    query::Ask,
};

/// Letters of an id that `docker service ls` shows.
const SHOWN_ID: usize = 12;

/// What a change turns into.
enum Work {
    Propose(Command),
    Issue(Issue),
    Transfer(Option<MemberId>),
    RemoveMember(MemberId),
    RotateKey,
    /// The whole state, sealed.
    Backup(SealTo),
    /// A command in a task.
    Exec(Box<Opening>),
    /// Somebody was refused elsewhere.
    Refuse(Asked, String),
    /// Nothing is changed.
    Answer(Response),
}

impl Manager {
    /// Carries a change out; this member leads and serves.
    pub(crate) fn carry_on(&mut self, ask: Ask) {
        let asked = Asked { origin: origin_of(&self.store, &ask), ..Asked::of(&ask) };
        if ask.is_preview {
            return self.preview(ask, &asked);
        }
        let Ask { handle, identity, request_id, request, .. } = ask;
        let full = self.space != SpaceState::Enough && !planted::is(Bug::FullDiskIgnored);
        if full && !matches!(request, Request::TransferLeader { .. }) {
            if self.leaves_full_disk() {
                let message = message!(LeaderLeavesFullDisk);
                return self.refuse(&asked, ApiError::new(ErrorCode::Unavailable, message));
            }
            let message = message!(LeaderDiskFull);
            return self.refuse(&asked, ApiError::new(ErrorCode::Exhausted, message));
        }
        let allowed = self
            .authorize(&identity, &request)
            .and_then(|()| self.has_room_in_state(&request))
            .and_then(|()| self.is_settled(&identity))
            .and_then(|()| self.is_resolved(&identity, &request));
        let work = allowed.and_then(|()| self.admit(handle, &identity, request, &asked));
        let outcome = match work.and_then(|work| self.need_not_wait(&work).map(|()| work)) {
            Ok(Work::Propose(command)) => match self.admits(&identity, &command) {
                // A retry of what was admitted is answered as it was then: the log knows.
                Err(refusal) if request_id.is_some() => {
                    let error = ApiError::from(refusal);
                    let command = self.probe(&asked, &error);
                    let purpose = Purpose::Probe { handle, refusal: Box::new(error) };
                    self.propose_for(&asked, command, purpose)
                }
                Err(refusal) => Err(refusal.into()),
                Ok(()) => {
                    self.note_owners(&command);
                    self.note_copies_lost_by(&command);
                    let purpose = self.purpose_of(handle, &command);
                    self.propose_for(&asked, command, purpose)
                }
            },
            Ok(Work::Issue(issue)) => {
                let origin = asked.origin.clone();
                self.queue_issue(Issue { request_id, actor: identity, origin, ..issue })
            }
            Ok(Work::Transfer(to)) => self.note_transfer(&asked, to),
            Ok(Work::RemoveMember(id)) => self.may_remove_member(id).and_then(|()| {
                let command = Command::RemoveMember { id };
                self.propose_for(&asked, command, Purpose::Client { handle })
            }),
            Ok(Work::RotateKey) => self.rotate_key(&asked),
            Ok(Work::Backup(to)) => self.note_backup(&asked, to),
            Ok(Work::Exec(opening)) => self.note_exec(&asked, *opening),
            Ok(Work::Refuse(elsewhere, reason)) => {
                self.refuse(
                    &elsewhere,
                    ApiError::new(ErrorCode::Unauthenticated, message!(ConnectionRefused { detail: reason })),
                );
                Ok(())
            }
            Ok(Work::Answer(response)) => {
                self.reply(handle, Ok(Reply { response, index: self.node.applied(), stale: false }));
                Ok(())
            }
            Err(error) => match request_id.filter(|id| self.may_be_done(*id, &error)) {
                Some(_) => {
                    let command = self.probe(&asked, &error);
                    let purpose = Purpose::Probe { handle, refusal: Box::new(error) };
                    self.propose_for(&asked, command, purpose)
                }
                None => Err(error),
            },
        };
        if let Err(error) = outcome {
            self.refuse(&asked, error);
        }
    }

    /// Whether a request may be refused just because it was done: a removal finds nothing, a
    /// service finds its own volume taken. Then the log is asked.
    fn may_be_done(&self, id: RequestId, error: &ApiError) -> bool {
        let is_of_state =
            matches!(error.code, ErrorCode::Invalid | ErrorCode::Conflict | ErrorCode::AlreadyExists);
        error.code == ErrorCode::NotFound || (is_of_state && self.store.remembers(id))
    }

    /// # Errors
    /// Something that ends by itself has to come first; clients ask again.
    fn need_not_wait(&self, work: &Work) -> Result<(), ApiError> {
        let Work::Propose(command) = work else { return Ok(()) };
        // Settings that replace all others were not made of those, and an update names what it was
        // made of.
        let waits = |subject: &Subject| !matches!(subject, Subject::Settings | Subject::Service(_));
        if let Some(subject) = Subject::of(command).filter(waits) {
            self.proposals.has_no_change_of(&subject)?;
        }
        // These were judged by declarations that would be others by then.
        let is_settled = |id| self.proposals.has_no_change_of(&Subject::Service(id));
        match command {
            Command::ScaleServices(scales) => scales.iter().try_for_each(|(id, _)| is_settled(*id))?,
            Command::RollbackService { id, to, .. } => {
                is_settled(*id)?;
                self.store.way_back(*id, *to).map_or(Ok(()), |spec| self.has_no_writer_coming(&spec))?;
            }
            // One that names a state to come would land behind the change that makes it.
            Command::UpdateService { id, expected, .. }
                if self.store.service(*id).is_some_and(|it| it.generation < *expected) =>
            {
                is_settled(*id)?
            }
            Command::SteerRollout { id, release, step, .. }
                if *step == RolloutStep::Abort
                    || self.store.service(*id).is_some_and(|it| it.template != *release) =>
            {
                is_settled(*id)?
            }
            // What outlived a removal would reach whoever has that name next.
            Command::Put { object: Object::Share(share), .. } => {
                share.name.parse().map_or(Ok(()), |it| self.proposals.has_no_holder_of(&it))?
            }
            Command::RemoveNetwork { .. } => {
                self.held_by(command).iter().try_for_each(|it| self.proposals.has_no_holder_of(it))?
            }
            Command::UpdateItem { kind, name, .. } => {
                let mounts =
                    |it: &&Service| it.spec.template.container.mounts_item(*kind, name).next().is_some();
                self.store.services().filter(mounts).try_for_each(|service| is_settled(service.id))?;
            }
            _ => {}
        }
        self.execs.is_not_cut_by(&self.store, command)?;
        self.awaits_no_move(command)
    }

    /// What the policies say to a command, with what only the leader knows.
    fn admits(&self, identity: &Identity, command: &Command) -> Result<(), Rejection> {
        let proposed = self.proposals.purposes().flat_map(|purpose| match purpose {
            Purpose::Declare { counted, .. } => &counted[..],
            _ => &[],
        });
        let mut verdict = self.store.may_propose(identity, command, proposed);
        if let Err(Rejection::Refused(refusal)) = &mut verdict {
            self.explain_signature(command, refusal);
        }
        verdict
    }

    fn admit(
        &mut self,
        handle: u64,
        identity: &Identity,
        request: Request,
        asked: &Asked,
    ) -> Result<Work, ApiError> {
        let command = match request {
            Request::CreateService(spec) => {
                self.is_no_id(&spec.name)?;
                let fits = self.has_one_writer(None, None, &spec);
                let fits = fits.and_then(|()| self.host_ports_are_free(None, &spec));
                // Who creates it twice must not be advised to share its volume with itself.
                fits.map_err(|error| match self.store.service_by_name(&spec.name) {
                    Some(old) if !old.removing => {
                        Rejection::Exists { kind: "service".into(), name: spec.name.clone() }.into()
                    }
                    _ => error,
                })?;
                self.check_startable(&spec)?;
                self.check_failover_volume(None, &spec)?;
                let spec = self.pinned(self.in_a_network(spec, None))?;
                let spec = self.signed(spec.clone(), &spec.name, None);
                Command::CreateService { id: ServiceId(self.next_id()), spec }
            }
            Request::UpdateService { service, expected, spec } => {
                let old = self.store.resolve_service(&service)?;
                self.host_ports_are_free(Some(old), &spec)?;
                self.check_startable(&spec)?;
                let spec = self.pinned(self.in_a_network(spec, Some(&old.spec)))?;
                self.has_one_writer(Some(old), None, &spec)?;
                keeps_options(&old.spec, &spec)?;
                self.check_failover_volume(Some(&old.spec), &spec)?;
                self.check_replaced_volumes(&old.spec.name, &old.spec, &spec)?;
                if let Some(why) = control::excludes_home(&self.store, old, &spec) {
                    let has_same_mounts =
                        old.spec.template.container.mounts == spec.template.container.mounts;
                    let field = if has_same_mounts { "placement.constraints" } else { "container.mounts" };
                    return Err(vec![Problem { path: format!("template.{field}"), message: why }].into());
                }
                let (id, spec) = (old.id, self.signed(spec.clone(), &spec.name, Some(old)));
                let note = self.note_of_update(old, &spec);
                // Nobody asked the registry for this request, and the tag may have moved just now.
                if old.spec.template.container.image == spec.template.container.image
                    && let Some(lead) = &mut self.lead
                {
                    lead.registries.forget(&spec.template.container.image);
                }
                Command::UpdateService { id, expected, spec, note }
            }
            Request::ScaleServices(scales) => self.scale(&scales)?,
            Request::RollbackService(service) => self.return_to(&service, None, ReleaseNote::default())?,
            Request::ReturnTo { service, release, note } => self.return_to(&service, release, *note)?,
            Request::Deploy { service, image, note } => self.deploy(&service, image, *note)?,
            Request::SteerRollout { service, release, step } => self.steer(&service, release, step)?,
            Request::RemoveService(service) => {
                Command::RemoveService { id: self.store.resolve_service(&service)?.id }
            }
            Request::UpdateNode { node, change } => {
                if let Some(reason) = &change.despite_freeze {
                    self.notice(format!("{identity} changes node \"{node}\" despite a freeze: {reason}"));
                }
                self.update_node(&node, &change)?
            }
            Request::RemoveNode { node, force } => {
                let node = self.store.resolve_node(&node)?;
                if node.state == NodeState::Ready && node.spec.availability != Availability::Drain {
                    let hint = "Drain it first, with --despite-freeze REASON";
                    self.not_frozen(std::iter::once(node.id), hint)?;
                }
                Command::RemoveNode { id: node.id, force }
            }
            Request::CreateNetwork(spec) => self.network(spec)?,
            Request::RemoveNetwork(network) => self.remove_network(&network)?,
            Request::Put { object, expected, .. } => {
                self.may_plan(identity, &object)?;
                self.has_one_spelling(&object)?;
                self.shares_what_stays(&object)?;
                Command::Put { object: self.sealed(object)?, expected }
            }
            Request::MoveVolume { volume, to, replace } => {
                self.move_volume(volume, to.as_deref(), replace)?
            }
            Request::SetVolumeHome { volume, node } => self.set_volume_home(&volume, &node)?,
            Request::Delete { kind, name } => {
                if kind == ObjectKind::Volume {
                    self.store.may_forget_volume(&name)?;
                }
                Command::Delete { kind, name }
            }
            Request::SetCron(spec) => self.set_cron(spec)?,
            Request::RemoveCron(name) => Command::RemoveCron { id: self.cron(&name)?.id },
            Request::SuspendCron { name, suspended } => self.suspend_cron(&name, suspended)?,
            Request::RunCron(name) => self.run_cron(&name)?,
            Request::Rebalance => Command::MoveTasks(
                control::moves(&self.present()).into_iter().map(|moved| moved.task).collect(),
            ),
            Request::CreateToken { role, ttl, uses, node_spec } => self.token(role, ttl, uses, node_spec),
            Request::RevokeToken(id) => Command::RevokeToken { id },
            Request::SetSettings(settings) => self.settings(settings)?,
            Request::TransferLeader { to } => return Ok(Work::Transfer(to)),
            Request::RemoveMember(id) => return Ok(Work::RemoveMember(id)),
            Request::UpdateMember { address, version } => {
                let Identity::Manager(id) = *identity else {
                    return Err(ApiError::new(ErrorCode::Denied, message!(OnlyOwnAddress)));
                };
                Command::UpdateMember { id, address, version, key: None }
            }
            Request::ReplaceMember { address, csr } => {
                let Identity::Manager(old) = *identity else {
                    return Err(ApiError::new(ErrorCode::Denied, message!(OnlyOwnId)));
                };
                return self.may_replace_member(old).map(|known| {
                    Work::Issue(match known {
                        Some(new) => Issue::renewal(handle, Identity::Manager(new), csr),
                        None => Issue::replacement(handle, old, address, csr),
                    })
                });
            }
            Request::Join(_) | Request::Reenrol(_) if *identity == Identity::Anonymous => {
                // The lead came here after the shell had looked, so that nobody verified the proof.
                return Err(ApiError::new(ErrorCode::Unavailable, message!(LeaderJustChanged)));
            }
            Request::Join(join) => {
                self.check_joiner_version(&join)?;
                let waits = self.await_approval(&join, &asked.origin)?;
                return Ok(waits.map_or_else(|| Work::Issue(Issue::join(handle, *join)), Work::Answer));
            }
            Request::JudgeJoiner { joiner, approve } => self.judge_joiner(&joiner, approve)?,
            Request::Reenrol(request) => return self.reenrol(handle, identity, *request).map(Work::Issue),
            Request::RenewCertificate { csr, key } => {
                self.may_renew(identity)?;
                let renewal = Issue::renewal(handle, identity.clone(), csr);
                return Ok(Work::Issue(Issue { key, ..renewal }));
            }
            Request::RotateAuthority { current, successor } => self.rotate_authority(current, successor)?,
            Request::FinishRotation { current, leave_behind } => {
                self.finish_rotation(current, leave_behind)?
            }
            Request::CreateUser(spec) => Command::CreateUser { id: UserId(self.next_id()), spec },
            Request::UpdateUser { user, change } => self.update_user(&user, change)?,
            Request::RevokeInitCertificate => crate::users::revoke_init_certificate(identity)?,
            Request::RemoveUser(user) => self.remove_user(&user)?,
            Request::CertifyUser { user, csr } => {
                return self.certify_user(handle, identity, &user, csr).map(Work::Issue);
            }
            Request::CreateDeployToken { spec, ttl, digest } => {
                let expires = self.stamps.peek(self.now) + ttl;
                Command::CreateDeployToken { id: DeployTokenId(self.next_id()), spec: *spec, digest, expires }
            }
            Request::RemoveDeployToken(name) => Command::RemoveDeployToken { name },
            Request::Exchange(exchange) => self.exchange(*exchange)?,
            Request::CreateItem { spec, value } => self.create_item(spec, &value)?,
            Request::UpdateItem { kind, name, value, same, except } => {
                self.update_item(kind, name, &value, same, except)?
            }
            Request::RemoveItem { kind, name } => self.remove_item(kind, name)?,
            Request::ConfirmRestore { keep_credentials } => {
                self.confirm_restore(identity, keep_credentials)?
            }
            Request::RotateKey => return Ok(Work::RotateKey),
            Request::Backup(to) => return Ok(Work::Backup(to)),
            Request::NoteRefusal { who, source, reason } => {
                let Identity::Manager(manager) = identity else {
                    return Err(ApiError::internal("only managers say who was refused"));
                };
                return Ok(Work::Refuse(Asked::at(handle, *manager, who, source), reason));
            }
            Request::Exec { of, exec } => {
                return self.place_exec(identity, &of, exec).map(|opening| Work::Exec(Box::new(opening)));
            }
            Request::NoteExec(end) => {
                self.data_ended(&end);
                end_of(*end, asked)
            }
            Request::SetLoginMethod { spec, password } => self.login_method(spec, password)?,
            Request::ChangeSession(change) => Command::ChangeSession(change),
            Request::RemoveLoginMethod(name) => Command::RemoveLoginMethod { name },
            Request::LogIn(_) => {
                return Err(ApiError::internal("a proof was taken for a change"));
            }
            Request::Preview(_) => {
                return Err(ApiError::internal("a preview was taken for a change"));
            }
            reads!() => {
                return Err(ApiError::internal("a read was taken for a change"));
            }
        };
        Ok(Work::Propose(command))
    }

    /// What a change that [can be previewed](Request::can_be_previewed) comes to in the log, as the policies admit it.
    ///
    /// # Errors
    /// It would be refused.
    pub(crate) fn command_of(
        &mut self,
        handle: u64,
        identity: &Identity,
        request: Request,
        asked: &Asked,
    ) -> Result<Command, ApiError> {
        match self.admit(handle, identity, request, asked)? {
            Work::Propose(command) => {
                self.admits(identity, &command).map(|()| command).map_err(ApiError::from)
            }
            _ => Err(ApiError::internal("a change that can be previewed has no command")),
        }
    }

    fn scale(&self, scales: &[(String, u32)]) -> Result<Command, ApiError> {
        let mut problems = Vec::new();
        let mut resolved = Vec::new();
        for (name, count) in scales {
            let service = self.store.resolve_service(name)?;
            let mut wrong = |message: Message| problems.push(Problem { path: name.clone(), message });
            if service.spec.mode == Mode::Global {
                wrong(message!(NotScalable));
            }
            let may_return = service.rollout.as_ref().is_some_and(Rollout::is_unfinished);
            let mut specs = service.previous.iter().filter(|_| may_return).chain([&service.spec]);
            if *count > 1 && specs.any(|spec| spec.failover.is_some()) {
                wrong(message!(FailoverNeedsOneReplica));
            }
            let scaled = ServiceSpec { mode: Mode::Replicated(*count), ..(*service.spec).clone() };
            for problem in control::two_writers(&self.store, Some(service), None, &scaled) {
                wrong(problem.message);
            }
            if resolved.iter().any(|(id, _)| *id == service.id) {
                wrong(message!(NamedTwice));
            }
            resolved.push((service.id, *count));
        }
        if problems.is_empty() { Ok(Command::ScaleServices(resolved)) } else { Err(problems.into()) }
    }

    /// # Errors
    /// Whoever writes this name may mean another service: by its id, as long as Docker shows it, or
    /// one of its tasks.
    fn is_no_id(&self, name: &str) -> Result<(), ApiError> {
        let is_id = name.len() >= SHOWN_ID;
        let by_id = self.store.resolve_service(name).ok().filter(|other| is_id && other.spec.name != name);
        let task = self.store.resolve_task(name).ok().filter(|_| is_id || name.contains('.'));
        let (what, other) = match (by_id, task.and_then(|task| self.store.service(task.service))) {
            (Some(other), _) => ("the id", other),
            (None, Some(other)) => ("a task", other),
            (None, None) => return Ok(()),
        };
        let message = message!(NameIsId { what, service: other.spec.name });
        Err(vec![Problem { path: "name".into(), message }].into())
    }

    /// # Errors
    /// The same registry is declared in other letters, and images would go on with that one's login.
    fn has_one_spelling(&self, object: &Object) -> Result<(), ApiError> {
        let Object::Registry(new) = object else { return Ok(()) };
        let hosts =
            || self.store.cluster().into_iter().flat_map(|it| it.registries.iter()).map(|it| &it.spec.host);
        match hosts().find(|host| host.eq_ignore_ascii_case(&new.host)) {
            Some(known) if hosts().all(|host| *host != new.host) => {
                Err(vec![Problem { path: "host".into(), message: message!(RegistrySpelling { known }) }]
                    .into())
            }
            _ => Ok(()),
        }
    }

    /// # Errors
    /// A port would be a container's on some nodes and another service's on all, or is kept for a
    /// way back.
    pub(crate) fn host_ports_are_free(
        &self,
        old: Option<&Service>,
        new: &ServiceSpec,
    ) -> Result<(), ApiError> {
        let problems = control::host_port_clashes(&self.present(), old, new);
        if !problems.is_empty() {
            return Err(problems.into());
        }
        let kept = control::port_of_way_back(&self.store, old, new);
        kept.map_or(Ok(()), |why| Err(ApiError::new(ErrorCode::Conflict, why)))
    }

    /// # Errors
    /// Two containers would write to one volume at once, and the declaration does not say that they may.
    pub(crate) fn has_one_writer(
        &self,
        old: Option<&Service>,
        cron: Option<&ServiceSpec>,
        new: &ServiceSpec,
    ) -> Result<(), ApiError> {
        let problems = control::two_writers(&self.store, old, cron, new);
        if !problems.is_empty() {
            return Err(problems.into());
        }
        self.has_no_writer_coming(new)
    }

    /// What is on its way into the log is not among the services yet.
    fn has_no_writer_coming(&self, new: &ServiceSpec) -> Result<(), ApiError> {
        let mounts = &new.template.container.mounts;
        for volume in mounts.iter().filter_map(Mount::exclusive_volume) {
            let writes = |purpose: &Purpose| matches!(purpose, Purpose::Declare { volumes, .. } if volumes.iter().any(|other| other == volume));
            if self.proposals.any(writes) {
                let message = message!(VolumeBeingClaimed { volume });
                return Err(ApiError::new(ErrorCode::Unavailable, message));
            }
        }
        Ok(())
    }

    fn update_node(&self, reference: &str, change: &NodeChange) -> Result<Command, ApiError> {
        let node = self.store.resolve_node(reference)?;
        let spec = changed_spec(node, change);
        if !change.resources.is_empty() {
            let problems = model::validate::validate_node_spec(&spec);
            if !problems.is_empty() {
                return Err(problems.into());
            }
        }
        let drains =
            spec.availability == Availability::Drain && node.spec.availability != Availability::Drain;
        if drains && change.despite_freeze.is_none() {
            self.not_frozen(std::iter::once(node.id), "--despite-freeze REASON drains it all the same")?;
        }
        if change.despite_freeze.is_none()
            && let Some(why) = control::disturbed(&self.present(), node, &spec)
        {
            let hint = format!("{why}; --despite-freeze REASON changes it all the same");
            self.not_frozen(std::iter::once(node.id), &format!("The change is refused: {hint}"))?;
        }
        let relabels = spec.labels != node.spec.labels && spec.availability != Availability::Drain;
        if spec.availability == Availability::Pause && node.spec.availability == Availability::Active {
            self.is_not_taking_over(node)?;
        }
        if (drains || relabels) && change.if_room {
            self.is_not_taking_over(node)?;
            self.has_room_elsewhere(node, &spec)?;
        }
        if change.if_room && (spec.labels != node.spec.labels || spec.class != node.spec.class) {
            let changed = Node { spec: spec.clone(), ..node.clone() };
            if relabels {
                self.keeps_labels_of_templates(node, &changed)?;
            }
            self.brings_none_together(&changed)?;
        }
        Ok(Command::UpdateNode { id: node.id, expected: Some(node.generation), spec })
    }

    /// # Errors
    /// Only their constraints kept two services from one volume or port, and this node meets both.
    fn brings_none_together(&self, changed: &Node) -> Result<(), ApiError> {
        let mut problems = control::writers_meeting_on(&self.store, changed);
        problems.extend(control::ports_meeting_on(&self.store, changed));
        if problems.is_empty() {
            return Ok(());
        }
        let message = message!(NodeChangeJoinsServices { node: changed.facts.hostname });
        Err(ApiError { problems, ..ApiError::new(ErrorCode::Conflict, message) })
    }

    /// # Errors
    /// Some replicas of the node would have no other place; each with what is missing.
    fn has_room_elsewhere(&self, node: &Node, spec: &NodeSpec) -> Result<(), ApiError> {
        // Of two drains at once each would count on the other's node.
        let is_of_node =
            |purpose: &Purpose| matches!(purpose, Purpose::Declare { subject: Some(Subject::Node(_)), .. });
        if self.proposals.any(is_of_node) && self.store.tasks_on_node(node.id).next().is_some() {
            let message = message!(NodeChangeInProgress);
            return Err(ApiError::new(ErrorCode::Unavailable, message));
        }
        let stuck = control::stuck(&self.store, node.id, spec);
        if stuck.is_empty() {
            return Ok(());
        }
        let replicas =
            if stuck.len() == 1 { "1 replica has" } else { &format!("{} replicas have", stuck.len()) };
        let (refused, force) = match spec.availability {
            Availability::Drain => ("is not drained", "--force stops what cannot move, until there is room"),
            Availability::Active | Availability::Pause => {
                ("keeps its labels", "orchctl node update --force changes them all the same")
            }
        };
        let message = message!(NoRoomElsewhere { node: node.facts.hostname, refused, replicas, force });
        let problem = |stuck: control::Stuck| Problem { path: stuck.replica, message: stuck.why };
        let problems = stuck.into_iter().map(problem).collect();
        Err(ApiError { problems, ..ApiError::new(ErrorCode::Conflict, message) })
    }

    /// Networks keep their addresses: the pool says only where the next ones come from.
    fn settings(&self, mut settings: ClusterSettings) -> Result<Command, ApiError> {
        if let Some(read) = settings.read.take() {
            self.proposals.has_no_change_of(&Subject::Settings)?;
            let present = self.store.cluster().map_or(&*read, |cluster| &cluster.settings);
            settings = settings.changed_since(&read, present);
        }
        for (volume, home) in &settings.volume_homes {
            self.execs.not_restoring_elsewhere(volume, *home)?;
            self.keeps_home_while_moved(volume, *home)?;
        }
        let repository = self.store.cluster().map(|cluster| &cluster.settings.volume_repository);
        if settings.volume_repository.is_empty() {
            settings.volume_repository = repository.cloned().unwrap_or_default();
        } else if Some(&settings.volume_repository) != repository {
            let name = &settings.volume_repository;
            self.store.item(ItemKind::Secret, name).ok_or_else(|| not_found("secret", name))?;
        }
        // A client that leaves a setting out keeps its current value.
        if settings.default_registry == DefaultRegistry::Undeclared {
            settings.default_registry = self.store.default_registry();
        }
        if settings.ownership == Ownership::Undeclared {
            settings.ownership =
                self.store.cluster().map(|cluster| cluster.settings.ownership).unwrap_or_default();
        }
        Ok(Command::SetSettings(settings))
    }

    /// A new network gets the first /16 of the pool that no other has, and in which no manager
    /// or node is: nodes would take its address for a container's.
    fn network(&mut self, spec: NetworkSpec) -> Result<Command, ApiError> {
        if spec.default {
            let mut others = self.store.default_networks(&spec.labels).into_iter().map(|other| &other.spec);
            if let Some(other) = others.find(|other| other.labels == spec.labels && other.name != spec.name) {
                let message = message!(DefaultNetworkTaken { network: other.name });
                return Err(ApiError::new(ErrorCode::Conflict, message));
            }
        }
        let pool = self.store.cluster().map(|cluster| cluster.settings.pool).unwrap_or_default();
        let managers = self.store.members().map(|member| member.address.as_str());
        let machines = managers.chain(self.store.nodes().filter_map(|node| node.facts.mesh.as_deref()));
        let machines = machines.filter_map(|address| Some(*address.parse::<SocketAddrV4>().ok()?.ip()));
        let taken = machines.chain(self.store.networks().map(|network| network.base));
        let taken: BTreeSet<Ipv4Addr> = taken.map(base_of).collect();
        let free = pool.bases().find(|base| !taken.contains(base));
        let base = free.ok_or_else(|| {
            // Who creates it twice must not be advised to make room for it.
            if self.store.network_by_name(&spec.name).is_some() {
                let name = spec.name.clone();
                return ApiError::from(Rejection::Exists { kind: "network".into(), name });
            }
            let message = message!(PoolExhausted { networks: pool.networks, base: pool.base });
            ApiError::new(ErrorCode::Exhausted, message)
        })?;
        Ok(Command::CreateNetwork { id: NetworkId(self.next_id()), base, spec })
    }

    /// Its services are asked for when the entry is applied; its crons here, because old log
    /// entries must still apply without that check.
    fn remove_network(&self, reference: &str) -> Result<Command, ApiError> {
        let network = self.store.resolve_network(reference)?;
        let name = &network.spec.name;
        if let Some(cron) =
            self.store.crons().find(|cron| cron.spec.job.template.container.networks.contains(name))
        {
            let message = message!(NetworkUsedByCron { cron: cron.spec.name, name });
            return Err(ApiError::new(ErrorCode::Conflict, message));
        }
        Ok(Command::RemoveNetwork { id: network.id })
    }

    /// The share of a service ends when its removal begins, and a later one would not. That of a
    /// job may begin at any moment, unasked.
    fn shares_what_stays(&self, object: &Object) -> Result<(), ApiError> {
        let Object::Share(share) = object else { return Ok(()) };
        let resource = share.name.parse::<Resource>().ok().filter(|it| it.kind == ResourceKind::Service);
        match resource.and_then(|it| self.store.service_by_name(&it.name)) {
            Some(service) if service.removing || service.spec.job.is_some() => {
                let why = if service.removing {
                    "is being removed"
                } else {
                    "is a job, whose names cannot be shared: choose other ones"
                };
                Err(ApiError::new(
                    ErrorCode::Conflict,
                    message!(ServiceNameUnusable { service: service.spec.name, detail: why }),
                ))
            }
            _ => Ok(()),
        }
    }

    fn token(&mut self, role: JoinRole, ttl: Duration, uses: u32, node_spec: NodeSpec) -> Command {
        let created = self.stamps.peek(self.now);
        let id = TokenId(self.next_id());
        let token = Token { id, role, expires: created + ttl, uses_left: uses, created, node_spec };
        Command::CreateToken(token)
    }
}

/// # Errors
/// A volume keeps its name and gets other options. Engines that have it would keep the former ones.
pub(crate) fn keeps_options(old: &ServiceSpec, new: &ServiceSpec) -> Result<(), ApiError> {
    // For other drivers the name may be what finds the data.
    fn local_name(mount: &Mount) -> Option<&String> {
        match &mount.source {
            MountSource::Volume(name) => Some(name),
            MountSource::Remote { name, driver, .. } if driver == "local" => Some(name),
            _ => None,
        }
    }
    let before = &old.template.container.mounts;
    for (position, mount) in new.template.container.mounts.iter().enumerate() {
        let Some(name) = local_name(mount) else { continue };
        if before.iter().any(|it| local_name(it) == Some(name))
            && before.iter().all(|it| it.source != mount.source)
        {
            let advice = if matches!(mount.source, MountSource::Volume(_)) {
                "write them again (driver_opts, volume-opt): without them another name is an empty volume"
                    .to_owned()
            } else {
                format!("give it another name, such as {name}-2: its files stay where they lie")
            };
            let message = message!(VolumeOptionsChanged { name, advice });
            let path = format!("template.container.mounts[{position}].source");
            return Err(vec![Problem { path, message }].into());
        }
    }
    Ok(())
}

fn changed_spec(node: &Node, change: &NodeChange) -> NodeSpec {
    let mut spec = node.spec.clone();
    if let Some(availability) = change.availability {
        // Nobody was promised room by a drain that was forced, or that of a node that was down.
        let is_checked = spec.availability != Availability::Drain && node.state == NodeState::Ready;
        spec.drains_if_room =
            availability == Availability::Drain && change.if_room && (is_checked || spec.drains_if_room);
        spec.availability = availability;
    }
    spec.class = change.class.unwrap_or(spec.class);
    for key in &change.remove_labels {
        spec.labels.remove(key);
    }
    spec.labels.extend(change.set_labels.iter().cloned());
    spec.resources.extend(change.resources.clone());
    spec.resources.retain(|_, count| *count > 0);
    spec
}

/// A reference that names nothing is "not found", not a rejection by the state.
pub(crate) fn not_found(kind: &str, name: &str) -> ApiError {
    Rejection::Missing { kind: kind.into(), name: name.into() }.into()
}
