//! From a request to a command: names become ids, ids are chosen, everything is validated. What cannot be right is
//! refused here; what may change until the entry is applied is checked there again.

use std::{borrow::Cow, time::Duration};

use model::{
    access::{
        identity::{Identity, JoinRole},
        share::{Resource, ResourceKind},
    },
    cluster::{ClusterSettings, Object, ObjectKind, Ownership, Token, backup::SealTo},
    command::{Command, Rejection},
    id::{DeployTokenId, MemberId, RequestId, ServiceId, TokenId, UserId},
    message,
    node::{Availability, NodeSpec, NodeState},
    reads,
    registry::DefaultRegistry,
    request::{ApiError, ErrorCode, Reply, Request, Response},
    service::{ReleaseNote, RolloutStep, Service, item::ItemKind},
    validate::Problem,
};
use planted::Bug;
use store::Store;

use crate::{
    SpaceState,
    agents::{restore_guard::confirm_restore, volume_copies::note_copies_lost_by},
    api::{
        Parts,
        backup::note_backup,
        crons::{find_cron, run_cron, set_cron, suspend_cron},
        exec::{end_of, note_exec, place_exec},
        items::{create_item, remove_item, update_item, with_item_versions},
        networks::{new_network, remove_network},
        nodes::update_node,
        preview::answer_preview,
        releases::{deploy, note_of_update, return_to, steer},
        services::{
            check_startable, has_no_writer_coming, has_one_writer, host_ports_are_free, in_a_network,
            is_no_id, keeps_options, scale,
        },
    },
    audit::origin_of,
    auth::{
        authorize::authorize,
        exchange::exchange_id_token,
        users::{
            certify_user, check_roles_settled, may_renew, remove_user, revoke_init_certificate, update_user,
        },
    },
    effects::{
        Effects,
        ask::{Ask, Asked},
        certificate_request::Issue,
        execs::Opening,
        proposals::{Purpose, Subject},
    },
    images::Images,
    lookup::not_found,
    members::voters::{may_remove_member, may_replace_member},
    pki::{ca::finish_rotation, issuing::reenrol},
    raft::Raft,
    volumes::{
        backups::may_plan,
        changes::{check_failover_volume, check_replaced_volumes},
        data::set_volume_home,
        move_checks::{awaits_no_move, keeps_home_while_moved, move_volume},
        owners::note_owners,
    },
};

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

/// Carries a change out; this member leads and serves.
pub(crate) fn submit(parts: &mut Parts<'_>, ask: Ask) {
    if ask.is_preview {
        let asked = Asked { origin: origin_of(parts.raft.store(), &ask), ..Asked::of(&ask) };
        return answer_preview(parts, ask, &asked);
    }
    carry_out(parts, ask, |parts, request, asked| {
        admit(parts, asked.handle, &asked.identity, request, asked)
    });
}

/// The same for a request whose command the caller makes.
pub(super) fn submit_with(
    parts: &mut Parts<'_>,
    ask: Ask,
    command: impl FnOnce(&mut Parts<'_>, Request, &Asked) -> Result<Command, ApiError>,
) {
    carry_out(parts, ask, |parts, request, asked| command(parts, request, asked).map(Work::Propose));
}

fn carry_out(
    parts: &mut Parts<'_>,
    ask: Ask,
    admit: impl FnOnce(&mut Parts<'_>, Request, &Asked) -> Result<Work, ApiError>,
) {
    let asked = Asked { origin: origin_of(parts.raft.store(), &ask), ..Asked::of(&ask) };
    let Ask { handle, identity, request_id, request, .. } = ask;
    let full = parts.raft.space() != SpaceState::Enough && !planted::is(Bug::FullDiskIgnored);
    if full && !matches!(request, Request::TransferLeader { .. }) {
        if parts.raft.leaves_full_disk() {
            let message = message!(LeaderLeavesFullDisk);
            return parts.audit.refuse(
                parts.raft,
                parts.effects,
                &asked,
                ApiError::new(ErrorCode::Unavailable, message),
            );
        }
        let message = message!(LeaderDiskFull);
        return parts.audit.refuse(
            parts.raft,
            parts.effects,
            &asked,
            ApiError::new(ErrorCode::Exhausted, message),
        );
    }
    let allowed = authorize(parts.raft, &identity, &request)
        .and_then(|()| parts.raft.check_state_size(&request))
        .and_then(|()| check_roles_settled(parts.raft.store(), parts.effects, &identity))
        .and_then(|()| parts.images.check_tag_resolved(parts.raft, &identity, &request));
    let work = allowed.and_then(|()| admit(parts, request, &asked));
    let outcome =
        match work.and_then(|work| need_not_wait(parts.raft.store(), parts.effects, &work).map(|()| work)) {
            Ok(Work::Propose(command)) => {
                match admits(parts.raft, parts.effects, parts.images, &identity, &command) {
                    // A retry of what was admitted is answered as it was then: the log knows.
                    Err(refusal) if request_id.is_some() => {
                        let error = ApiError::from(refusal);
                        let command = parts.audit.probe_command(parts.raft, parts.effects, &asked, &error);
                        let purpose = Purpose::Probe { handle, refusal: Box::new(error) };
                        parts.effects.propose_for(&asked, command, purpose)
                    }
                    Err(refusal) => Err(refusal.into()),
                    Ok(()) => {
                        let purpose = announce(parts, Some(handle), &command);
                        parts.effects.propose_for(&asked, command, purpose)
                    }
                }
            }
            Ok(Work::Issue(issue)) => {
                let origin = asked.origin.clone();
                parts.pki.queue_issue(Issue { request_id, actor: identity, origin, ..issue })
            }
            Ok(Work::Transfer(to)) => parts.members.note_transfer(parts.raft, parts.effects, &asked, to),
            Ok(Work::RemoveMember(id)) => may_remove_member(parts.raft, parts.pki, id).and_then(|()| {
                let command = Command::RemoveMember { id };
                parts.effects.propose_for(&asked, command, Purpose::Client { handle })
            }),
            Ok(Work::RotateKey) => parts.pki.rotate_key(parts.raft.store(), parts.effects, &asked),
            Ok(Work::Backup(to)) => note_backup(parts.raft.store(), parts.effects, parts.pki, &asked, to),
            Ok(Work::Exec(opening)) => note_exec(parts.effects, &asked, *opening),
            Ok(Work::Refuse(elsewhere, reason)) => {
                parts.audit.refuse(
                    parts.raft,
                    parts.effects,
                    &elsewhere,
                    ApiError::new(ErrorCode::Unauthenticated, message!(ConnectionRefused { detail: reason })),
                );
                Ok(())
            }
            Ok(Work::Answer(response)) => {
                parts
                    .effects
                    .reply(handle, Ok(Reply { response, index: parts.raft.node().applied(), stale: false }));
                Ok(())
            }
            Err(error) => match request_id.filter(|id| may_be_done(parts.raft.store(), *id, &error)) {
                Some(_) => {
                    let command = parts.audit.probe_command(parts.raft, parts.effects, &asked, &error);
                    let purpose = Purpose::Probe { handle, refusal: Box::new(error) };
                    parts.effects.propose_for(&asked, command, purpose)
                }
                None => Err(error),
            },
        };
    if let Err(error) = outcome {
        parts.audit.refuse(parts.raft, parts.effects, &asked, error);
    }
}

/// Checks a change that the leader makes by itself as it would check a client's, and returns the purpose to propose it for.
pub(super) fn admit_own(
    parts: &Parts<'_>,
    identity: &Identity,
    command: &Command,
) -> Result<Purpose, ApiError> {
    need_not_wait(parts.raft.store(), parts.effects, &Work::Propose(command.clone()))?;
    admits(parts.raft, parts.effects, parts.images, identity, command)?;
    Ok(purpose_of(parts.raft.store(), None, command))
}

/// Proposes the records that go before a command in the log, and returns the purpose to propose it for.
pub(super) fn announce(parts: &mut Parts<'_>, handle: Option<u64>, command: &Command) -> Purpose {
    note_owners(parts.raft.store(), parts.effects, command);
    command.parts().for_each(|part| note_copies_lost_by(parts.raft, parts.effects, part));
    purpose_of(parts.raft.store(), handle, command)
}

/// Whether a request may be refused just because it was done: a removal finds nothing, a
/// service finds its own volume taken. Then the log is asked.
fn may_be_done(store: &Store, id: RequestId, error: &ApiError) -> bool {
    let is_of_state =
        matches!(error.code, ErrorCode::Invalid | ErrorCode::Conflict | ErrorCode::AlreadyExists);
    error.code == ErrorCode::NotFound || (is_of_state && store.remembers(id))
}

/// # Errors
/// Something that ends by itself has to come first; clients ask again.
fn need_not_wait(store: &Store, effects: &Effects, work: &Work) -> Result<(), ApiError> {
    let Work::Propose(command) = work else { return Ok(()) };
    // Settings that replace all others were not made of those, and an update names what it was
    // made of.
    if Store::is_judged(command) && effects.proposals().changes_policies() {
        return effects.proposals().has_no_change_of(&Subject::Policies);
    }
    let waits =
        |subject: &Subject| !matches!(subject, Subject::Settings | Subject::Policies | Subject::Service(_));
    if let Some(subject) = Subject::of(command).filter(waits) {
        effects.proposals().has_no_change_of(&subject)?;
    }
    // These were judged by declarations that would be others by then.
    let is_settled = |id| effects.proposals().has_no_change_of(&Subject::Service(id));
    match command {
        Command::ScaleServices(scales) => scales.iter().try_for_each(|(id, _)| is_settled(*id))?,
        Command::RollbackService { id, to, .. } => {
            is_settled(*id)?;
            store.way_back(*id, *to).map_or(Ok(()), |spec| has_no_writer_coming(effects, &spec))?;
        }
        // One that names a state to come would be judged by another state than it changes.
        Command::UpdateService { id, expected, .. }
            if let Some(service) = store.service(*id).filter(|it| it.generation < *expected) =>
        {
            is_settled(*id)?;
            let (kind, name) = ("service".to_owned(), service.spec.name.clone());
            return Err(
                Rejection::Stale { kind, name, expected: *expected, actual: service.generation }.into()
            );
        }
        Command::SteerRollout { id, release, step, .. }
            if *step == RolloutStep::Abort
                || store.service(*id).is_some_and(|it| it.template != *release) =>
        {
            is_settled(*id)?
        }
        // What outlived a removal would reach whoever has that name next.
        Command::Put { object: Object::Share(share), .. } => {
            share.name.parse().map_or(Ok(()), |it| effects.proposals().has_no_holder_of(&it))?
        }
        Command::RunCron { id, .. } if let Some(cron) = store.cron(*id) => {
            effects.proposals().has_no_change_of(&Subject::Cron(cron.spec.name.clone()))?;
        }
        Command::RemoveNetwork { .. } => {
            held_by(store, command).iter().try_for_each(|it| effects.proposals().has_no_holder_of(it))?
        }
        Command::UpdateItem { kind, name, .. } => {
            let mounts = |it: &&Service| it.spec.template.container.mounts_item(*kind, name).next().is_some();
            store.services().filter(mounts).try_for_each(|service| is_settled(service.id))?;
        }
        _ => {}
    }
    effects.execs().is_not_cut_by(store, command)?;
    awaits_no_move(store, command)
}

/// What the policies say to a command, with what only the leader knows.
fn admits(
    raft: &Raft,
    effects: &Effects,
    images: &Images,
    identity: &Identity,
    command: &Command,
) -> Result<(), Rejection> {
    let proposed = effects.proposals().purposes().flat_map(|purpose| match purpose {
        Purpose::Declare { counted, .. } => &counted[..],
        _ => &[],
    });
    let mut verdict = raft.store().may_propose(identity, command, proposed);
    if let Err(Rejection::Refused(refusal)) = &mut verdict {
        images.explain_signature(raft, command, refusal);
    }
    verdict
}

fn admit(
    parts: &mut Parts<'_>,
    handle: u64,
    identity: &Identity,
    request: Request,
    asked: &Asked,
) -> Result<Work, ApiError> {
    let command = match request {
        Request::CreateService(spec) => {
            is_no_id(parts.raft.store(), &spec.name)?;
            let fits = has_one_writer(parts.raft.store(), parts.effects, None, None, &spec);
            let fits = fits.and_then(|()| host_ports_are_free(parts.raft, None, &spec));
            // Who creates it twice must not be advised to share its volume with itself.
            fits.map_err(|error| match parts.raft.store().service_by_name(&spec.name) {
                Some(old) if !old.removing => {
                    Rejection::Exists { kind: "service".into(), name: spec.name.clone() }.into()
                }
                _ => error,
            })?;
            check_startable(parts.raft.store(), &spec)?;
            check_failover_volume(parts.raft.store(), None, &spec)?;
            let spec =
                with_item_versions(parts.raft, parts.pki, in_a_network(parts.raft.store(), spec, None))?;
            let spec = parts.images.with_signatures(parts.raft, spec.clone(), &spec.name, None);
            Command::CreateService { id: ServiceId(parts.effects.next_id()), spec }
        }
        Request::UpdateService { service, expected, spec, keeps_image } => {
            let old = parts.raft.store().resolve_service(&service)?;
            host_ports_are_free(parts.raft, Some(old), &spec)?;
            check_startable(parts.raft.store(), &spec)?;
            let spec = with_item_versions(
                parts.raft,
                parts.pki,
                in_a_network(parts.raft.store(), spec, Some(&old.spec)),
            )?;
            has_one_writer(parts.raft.store(), parts.effects, Some(old), None, &spec)?;
            keeps_options(&old.spec, &spec)?;
            check_failover_volume(parts.raft.store(), Some(&old.spec), &spec)?;
            check_replaced_volumes(parts.raft.store(), &old.spec.name, &old.spec, &spec)?;
            if let Some(why) = control::excludes_home(parts.raft.store(), old, &spec) {
                let has_same_mounts = old.spec.template.container.mounts == spec.template.container.mounts;
                let field = if has_same_mounts { "placement.constraints" } else { "container.mounts" };
                return Err(vec![Problem { path: format!("template.{field}"), message: why }].into());
            }
            let (id, spec) =
                (old.id, parts.images.with_signatures(parts.raft, spec.clone(), &spec.name, Some(old)));
            let (before, after) = (&old.spec.template, &spec.template);
            let keeps_image = (before.container.image == after.container.image
                && before.container.pull == after.container.pull)
                && (keeps_image || before.force == after.force);
            let note =
                ReleaseNote { keeps_image: keeps_image && before != after, ..note_of_update(old, &spec) };
            // Nobody asked the registry for this request, and the tag may have moved just now.
            if old.spec.template.container.image == spec.template.container.image {
                parts.images.forget_tag(&spec.template.container.image);
            }
            Command::UpdateService { id, expected, spec, note }
        }
        Request::ScaleServices(scales) => scale(parts.raft.store(), &scales)?,
        Request::SetMaintenance { service, enabled } => {
            Command::SetMaintenance { id: parts.raft.store().resolve_service(&service)?.id, enabled }
        }
        Request::RollbackService(service) => {
            return_to(parts.raft.store(), &service, None, ReleaseNote::default())?
        }
        Request::ReturnTo { service, release, note } => {
            return_to(parts.raft.store(), &service, release, *note)?
        }
        Request::Deploy { service, image, note } => deploy(parts.raft, parts.images, &service, image, *note)?,
        Request::SteerRollout { service, release, step } => {
            steer(parts.raft.store(), &service, release, step)?
        }
        Request::RemoveService(service) => {
            Command::RemoveService { id: parts.raft.store().resolve_service(&service)?.id }
        }
        Request::UpdateNode { node, change } => {
            if let Some(reason) = &change.despite_freeze {
                parts
                    .effects
                    .notice(format!("{identity} changes node \"{node}\" despite a freeze: {reason}"));
            }
            update_node(parts.raft, parts.effects, parts.pki, &node, &change)?
        }
        Request::RemoveNode { node, force } => {
            let node = parts.raft.store().resolve_node(&node)?;
            if node.state == NodeState::Ready && node.spec.availability != Availability::Drain {
                let hint = "Drain it first, with --despite-freeze REASON";
                parts.raft.not_frozen(std::iter::once(node.id), hint)?;
            }
            Command::RemoveNode { id: node.id, force }
        }
        Request::Put { object: Object::Network(spec), .. } => {
            new_network(parts.raft.store(), parts.effects, spec)?
        }
        Request::Delete { kind: ObjectKind::Network, name: network } => {
            remove_network(parts.raft.store(), &network)?
        }
        Request::MoveVolume { volume, to, replace } => {
            move_volume(parts.raft, parts.effects, volume, to.as_deref(), replace)?
        }
        Request::SetVolumeHome { volume, node } => {
            set_volume_home(parts.raft.store(), parts.effects, &volume, &node)?
        }
        Request::Put { object: Object::Cron(spec), .. } => set_cron(parts, spec)?,
        Request::Delete { kind: ObjectKind::Cron, name } => {
            Command::RemoveCron { id: find_cron(parts.raft.store(), &name)?.id }
        }
        Request::SuspendCron { name, suspended } => suspend_cron(parts, &name, suspended)?,
        Request::RunCron(name) => run_cron(parts.raft.store(), parts.effects, &name)?,
        Request::Rebalance => Command::MoveTasks(
            control::moves(&parts.raft.present()).into_iter().map(|moved| moved.task).collect(),
        ),
        Request::CreateToken { role, ttl, uses, node_spec } => {
            new_token(parts.raft, parts.effects, role, ttl, uses, node_spec)
        }
        Request::RevokeToken(id) => Command::RevokeToken { id },
        Request::SetSettings(settings) => new_settings(parts.raft.store(), parts.effects, settings)?,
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
            return may_replace_member(parts.raft, old).map(|known| {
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
            parts.raft.check_joiner_version(&join)?;
            let waits = parts.members.await_approval(parts.raft, &join, &asked.origin)?;
            return Ok(waits.map_or_else(|| Work::Issue(Issue::join(handle, *join)), Work::Answer));
        }
        Request::JudgeJoiner { joiner, approve } => {
            parts.members.judge_joiner(parts.raft, &joiner, approve)?
        }
        Request::Reenrol(request) => {
            return reenrol(parts.raft.store(), handle, identity, *request).map(Work::Issue);
        }
        Request::RenewCertificate { csr, key } => {
            may_renew(parts.raft.store(), identity)?;
            let renewal = Issue::renewal(handle, identity.clone(), csr);
            return Ok(Work::Issue(Issue { key, ..renewal }));
        }
        Request::RotateAuthority { current, successor } => {
            parts.pki.rotate_authority(parts.raft, current, successor)?
        }
        Request::FinishRotation { current, leave_behind } => {
            finish_rotation(parts.raft, current, leave_behind)?
        }
        Request::Put { object: Object::User(spec), .. } => {
            Command::CreateUser { id: UserId(parts.effects.next_id()), spec }
        }
        Request::UpdateUser { user, change } => {
            update_user(parts.raft.store(), parts.effects, &user, change)?
        }
        Request::RevokeInitCertificate => revoke_init_certificate(identity)?,
        Request::Delete { kind: ObjectKind::User, name: user } => remove_user(parts.raft.store(), &user)?,
        Request::CertifyUser { user, csr } => {
            return certify_user(parts.raft.store(), handle, identity, &user, csr).map(Work::Issue);
        }
        Request::Put { object: Object::DeployToken { spec, ttl, digest }, .. } => {
            let expires = parts.raft.cluster_time() + ttl;
            Command::CreateDeployToken {
                id: DeployTokenId(parts.effects.next_id()),
                spec: *spec,
                digest,
                expires,
            }
        }
        Request::Delete { kind: ObjectKind::DeployToken, name } => Command::RemoveDeployToken { name },
        Request::Exchange(exchange) => exchange_id_token(parts.raft, parts.effects, *exchange)?,
        Request::Put { object: Object::Item { spec, value }, .. } => {
            create_item(parts.raft, parts.pki, spec, &value)?
        }
        Request::UpdateItem { kind, name, value, same, except } => {
            update_item(parts.raft, parts.pki, kind, name, &value, same, except)?
        }
        Request::Delete { kind: ObjectKind::Item(kind), name } => {
            remove_item(parts.raft.store(), kind, name)?
        }
        Request::ConfirmRestore { keep_credentials } => {
            confirm_restore(parts.raft.store(), identity, keep_credentials)?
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
            return place_exec(parts, identity, &of, exec).map(|opening| Work::Exec(Box::new(opening)));
        }
        Request::NoteExec(end) => {
            parts.volumes.data_ended(parts.raft, parts.effects, parts.pki, parts.agents, &end);
            end_of(*end, asked)
        }
        Request::Put { object: Object::LoginMethod { spec, password }, .. } => {
            parts.pki.login_method(parts.raft, spec, password)?
        }
        Request::ChangeSession(change) => Command::ChangeSession(change),
        Request::Delete { kind: ObjectKind::LoginMethod, name } => Command::RemoveLoginMethod { name },
        Request::Stack(_) => {
            return Err(ApiError::internal("a stack was taken for one of its steps"));
        }
        Request::LogIn(_) => {
            return Err(ApiError::internal("a proof was taken for a change"));
        }
        Request::Preview(_) => {
            return Err(ApiError::internal("a preview was taken for a change"));
        }
        reads!() => {
            return Err(ApiError::internal("a read was taken for a change"));
        }
        Request::Put { object, expected, .. } => {
            may_plan(parts.raft, identity, &object)?;
            has_one_spelling(parts.raft.store(), &object)?;
            shares_what_stays(parts.raft.store(), &object)?;
            Command::Put { object: parts.pki.seal_object(parts.raft, object)?, expected }
        }
        Request::Delete { kind, name } => {
            if kind == ObjectKind::Volume {
                parts.raft.store().may_forget_volume(&name)?;
            }
            Command::Delete { kind, name }
        }
    };
    Ok(Work::Propose(command))
}

/// What a change that [can be previewed](Request::can_be_previewed) comes to in the log, as the policies admit it.
///
/// # Errors
/// It would be refused.
pub(super) fn command_of(
    parts: &mut Parts<'_>,
    handle: u64,
    identity: &Identity,
    request: Request,
    asked: &Asked,
) -> Result<Command, ApiError> {
    match admit(parts, handle, identity, request, asked)? {
        Work::Propose(command) => admits(parts.raft, parts.effects, parts.images, identity, &command)
            .map(|()| command)
            .map_err(ApiError::from),
        _ => Err(ApiError::internal("a change that can be previewed has no command")),
    }
}

/// The command for a step of a deployment. `is_judged`: the policies are asked.
///
/// # Errors
/// It would be refused, or has to wait for another change.
pub(super) fn step_of(
    parts: &mut Parts<'_>,
    request: Request,
    asked: &Asked,
    is_judged: bool,
) -> Result<Command, ApiError> {
    let work = admit(parts, asked.handle, &asked.identity, request, asked)?;
    need_not_wait(parts.raft.store(), parts.effects, &work)?;
    let Work::Propose(command) = work else { return Err(ApiError::internal("a step has no command")) };
    // The step was made of the service as it is now.
    Subject::of(&command).map_or(Ok(()), |subject| parts.effects.proposals().has_no_change_of(&subject))?;
    if is_judged {
        admits(parts.raft, parts.effects, parts.images, &asked.identity, &command)?;
    }
    Ok(command)
}

/// # Errors
/// The same registry is declared in other letters, and images would go on with that one's login.
fn has_one_spelling(store: &Store, object: &Object) -> Result<(), ApiError> {
    let Object::Registry(new) = object else { return Ok(()) };
    let hosts = || store.cluster().into_iter().flat_map(|it| it.registries.iter()).map(|it| &it.spec.host);
    match hosts().find(|host| host.eq_ignore_ascii_case(&new.host)) {
        Some(known) if hosts().all(|host| *host != new.host) => {
            Err(vec![Problem { path: "host".into(), message: message!(RegistrySpelling { known }) }].into())
        }
        _ => Ok(()),
    }
}

/// Networks keep their addresses: the pool says only where the next ones come from.
fn new_settings(
    store: &Store,
    effects: &Effects,
    mut settings: ClusterSettings,
) -> Result<Command, ApiError> {
    if let Some(read) = settings.read.take() {
        effects.proposals().has_no_change_of(&Subject::Settings)?;
        let present = store.cluster().map_or(&*read, |cluster| &cluster.settings);
        settings = settings.changed_since(&read, present);
    }
    for (volume, home) in &settings.volume_homes {
        effects.execs().not_restoring_elsewhere(volume, *home)?;
        keeps_home_while_moved(store, volume, *home)?;
    }
    let repository = store.cluster().map(|cluster| &cluster.settings.volume_repository);
    if settings.volume_repository.is_empty() {
        settings.volume_repository = repository.cloned().unwrap_or_default();
    } else if Some(&settings.volume_repository) != repository {
        let name = &settings.volume_repository;
        store.item(ItemKind::Secret, name).ok_or_else(|| not_found("secret", name))?;
    }
    // A client that leaves a setting out keeps its current value.
    if settings.default_registry == DefaultRegistry::Undeclared {
        settings.default_registry = store.default_registry();
    }
    if settings.ownership == Ownership::Undeclared {
        settings.ownership = store.cluster().map(|cluster| cluster.settings.ownership).unwrap_or_default();
    }
    Ok(Command::SetSettings(settings))
}

/// The share of a service ends when its removal begins, and a later one would not. That of a
/// job may begin at any moment, unasked.
fn shares_what_stays(store: &Store, object: &Object) -> Result<(), ApiError> {
    let Object::Share(share) = object else { return Ok(()) };
    let resource = share.name.parse::<Resource>().ok().filter(|it| it.kind == ResourceKind::Service);
    match resource.and_then(|it| store.service_by_name(&it.name)) {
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

fn new_token(
    raft: &Raft,
    effects: &mut Effects,
    role: JoinRole,
    ttl: Duration,
    uses: u32,
    node_spec: NodeSpec,
) -> Command {
    let created = raft.cluster_time();
    let id = TokenId(effects.next_id());
    let token = Token { id, role, expires: created + ttl, uses_left: uses, created, node_spec };
    Command::CreateToken(token)
}

/// What a client's change is proposed for: some keep others waiting until they are applied.
fn purpose_of(store: &Store, handle: Option<u64>, command: &Command) -> Purpose {
    let writers = command.parts().filter_map(|part| match part {
        Command::CreateService { spec, .. } | Command::UpdateService { spec, .. } => {
            Some(Cow::Borrowed(&**spec))
        }
        Command::SetCron { spec, .. } => Some(Cow::Borrowed(&*spec.job)),
        Command::RollbackService { id, to, .. } => store.way_back(*id, *to),
        _ => None,
    });
    let writers = Vec::from_iter(writers);
    let mounts = writers.iter().flat_map(|spec| &spec.template.container.mounts);
    let volumes: Vec<String> =
        mounts.filter_map(|mount| Some(mount.exclusive_volume()?.to_owned())).collect();
    let counted = Vec::from_iter(command.parts().flat_map(|part| store.counted_of(part)));
    let subjects = match command {
        // A policy allows a count beyond its limit if it is lower than the present one.
        Command::ScaleServices(scales) if !store.policies().is_empty() => {
            scales.iter().map(|(id, _)| Subject::Service(*id)).collect()
        }
        Command::Stack(_) => command.parts().chain([command]).filter_map(Subject::of).collect(),
        _ => Vec::from_iter(Subject::of(command)),
    };
    let holds = Vec::from_iter(command.parts().flat_map(|part| held_by(store, part)));
    let claims_nothing = volumes.is_empty() && counted.is_empty() && subjects.is_empty() && holds.is_empty();
    match (handle.filter(|_| claims_nothing), command) {
        (None, _) => Purpose::Declare { handle, volumes, counted, subjects, holds },
        (Some(handle), Command::UpdateUser { id, .. } | Command::RemoveUser { id }) => {
            Purpose::ChangeUser { handle, user: *id }
        }
        (Some(handle), _) => Purpose::Client { handle },
    }
}

/// What a command removes, or names without the state checking that when it is removed.
fn held_by(store: &Store, command: &Command) -> Vec<Resource> {
    let (kind, names): (_, Vec<&String>) = match command {
        Command::RemoveService { id } => {
            (ResourceKind::Service, store.service(*id).map(|it| &it.spec.name).into_iter().collect())
        }
        Command::RemoveNetwork { id } => {
            (ResourceKind::Network, store.network(*id).map(|it| &it.spec.name).into_iter().collect())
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
