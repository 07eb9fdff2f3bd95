//! Carries out what has to change, as one release of the whole stack.

use std::{
    cmp::Reverse,
    sync::Arc,
    time::{SystemTime, UNIX_EPOCH},
};

use model::{
    cluster::{Object, ObjectKind, sealed::Clear},
    command::Answer,
    id::ServiceId,
    message,
    request::{ApiError, ErrorCode, Preview, Request},
    service::{
        Mode, Rollout, RolloutState, RolloutStep, Service, ServiceSpec, TaskTemplate, TemplateVersion,
        container::{ContainerSpec, Mount, MountSource},
        cron::{CronSpec, cron_of_run},
        item::ItemSpec,
        job::JobState,
        task::{DesiredState, Task, TaskState},
    },
    status::ReasonCode,
    validate::lint_service,
};

use super::{
    admit::{Quotas, ask_ahead},
    former::FormerConfigs,
    is_declared,
    migrations::{
        await_jobs_of_crons, await_replaced_jobs, digests_before_jobs, no_job_runs_ahead, with_image_of_start,
    },
    note_as_deployed, note_pruned,
    plan::{Change, Plan, Present, ServicePlan, Surplus, is_of},
    present, present_with_tags,
    remove::{after_removal, spare_certificates},
    services,
    undo::{Undo, go_back, take_back},
};
use crate::{
    args::{Logs, WaitFlags},
    client::{Client, unexpected},
    cmd::{Session, item::if_there, logs, made, scale},
    compose::{Stack, StackFile},
    exit::{Code, Failure},
    output::{self, progress::Progress},
    wait::{
        self, Target,
        converge::{Expected, unpinned},
    },
};

/// The cluster may touch a service between our reading and our writing; so often we look again.
const ATTEMPTS: usize = 5;

/// Of a job that has failed, so many lines are shown.
const LAST_LINES: u32 = 20;

/// `stack deploy`. `spread` gets a line for each new value that has reached other services.
pub(super) async fn run(
    session: &Session,
    stack: &Stack,
    prune: bool,
    flags: &WaitFlags,
    spread: &mut Vec<String>,
) -> Result<Code, Failure> {
    let client = session.client()?;
    let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs());
    let former = Arc::new(FormerConfigs::read(&client, stack).await);
    let mut attempt = 1;
    let (mut index, stored) = loop {
        // Another deployment or a removal may come between its reading and its writing.
        let is_overtaken =
            |it: &Failure| matches!(it.api, Some(ErrorCode::AlreadyExists | ErrorCode::NotFound));
        match prepare(&client, stack, now, prune, spread).await {
            Err(failure) if is_overtaken(&failure) && attempt < ATTEMPTS => attempt += 1,
            done => break done?,
        }
    };
    // Only now it is known which values are new.
    let mut present = present_with_tags(&client, stack).await?;
    let mut plan = Plan::new(stack, &present, now);
    if await_replaced_jobs(&client, &plan, &present, (prune, flags.detach)).await? {
        present = present_with_tags(&client, stack).await?;
        plan = Plan::new(stack, &present, now);
    }
    are_newest(stack, &stored, &present)?;
    plan.note_removals(&present);
    present.unsettled.extend(restless(&client, &plan).await?);
    for cron in present.suspended(stack) {
        output::warn(format!("cron {cron} stays suspended: orchctl cron resume {cron}"));
    }
    present.late_labels(stack).into_iter().chain(present.left_volumes(stack)).for_each(output::warn);
    present.older_values(stack, &plan).into_iter().for_each(output::warn);
    advise(&plan, &present);
    let mut targets = Vec::new();
    let (mut changed, mut given_up) = (Vec::new(), Vec::new());
    no_job_runs_ahead(&client, &plan, &present, None).await?;
    // What only gives up replicas leaves room and quota for the others.
    plan.services.sort_by_key(|service| !service.shrinks(&present));
    plan.free_ports_first(&present);
    if present.services.is_empty() {
        plan.services.sort_by_cached_key(|service| turn_for_volumes(&service.spec, stack));
    }
    // A service that gets another name has to leave its volume, its ports and its room first.
    let created = || plan.services.iter().filter(|service| service.change == Change::Create);
    let is_in_the_way = |old: &&Service| {
        let ContainerSpec { resources, counted, .. } = &old.spec.template.container;
        let reserves =
            resources.cpu_reserve_millis > 0 || resources.memory_reserve > 0 || !counted.is_empty();
        created().any(|new| reserves || shares_data(&old.spec, &new.spec))
            || stack.services.iter().any(|new| competes(&old.spec, new))
    };
    let surplus =
        || present.services.iter().filter(|old| prune && plan.surplus.services.contains(&old.spec.name));
    let (quotas, mut going) =
        (Quotas::read(&client).await?, surplus().filter(is_in_the_way).collect::<Vec<_>>());
    if quotas.excess(&plan, &present, &going).is_some() {
        going = surplus().collect();
    }
    super::data::check_early_removals(&client, &going).await?;
    ask_ahead(&client, &plan, &present, quotas.excess(&plan, &present, &going)).await?;
    let mut pruned: Vec<String> = going.iter().map(|old| old.spec.name.clone()).collect();
    for old in going {
        let name = &old.spec.name;
        plan.surplus.services.retain(|other| other != name);
        remove_services(&client, &[old.id.to_string()]).await?;
        changed.push((old.id, Undo::Restore(old.spec.clone(), former.clone())));
        output::note(format!("service {name} is not declared any more and was removed"));
    }
    let digests = digests_before_jobs(&client, &plan, &present).await;
    let is_paused = |rollout: &Rollout, for_needed: bool| {
        let is_for_needed = rollout.message.has(ReasonCode::DependencyRolledBack)
            || rollout.message.has(ReasonCode::DependencyNotReleased);
        rollout.state == RolloutState::Paused && is_for_needed == for_needed
    };
    // Then the deployment fails, and would take back only what it had resumed.
    let stays_paused = plan.services.iter().any(|service| {
        let is_kept =
            |it: &&Service| service.change == Change::Same || it.spec.template == service.spec.template;
        let rollout = present.service(&service.name).filter(is_kept).and_then(|it| it.rollout.as_ref());
        rollout.is_some_and(|it| is_paused(it, false))
    });
    // It has not failed itself: its pause would take this deployment back, migration and all.
    let goes_on =
        |known: &&Service| known.rollout.as_ref().is_some_and(|it| is_paused(it, true)) && !stays_paused;
    for service in &plan.services {
        let known = present.service(&service.name);
        let kept = with_image_of_start(&client, service, known, digests.get(&service.name)).await;
        let service = kept.as_ref().unwrap_or(service);
        // Updates could stop replicas whose successors cannot start before the job is complete.
        let is_awaited = (service.spec.job.is_some() && !present.services.is_empty() && !flags.detach)
            && stack.services.iter().any(|other| other.needs.contains(&service.name));
        if service.change == Change::Same {
            // A deployment that is repeated has arrived no more than the first.
            let Some(known) = known.filter(|_| present.unsettled.contains(&service.name)) else { continue };
            // Its old failure must not end the wait for the others, whose releases would go on.
            let is_needed = stack.services.iter().any(|other| other.needs.contains(&service.name));
            if !is_needed && !flags.detach && has_failed_for_good(&client, known).await? {
                given_up.push(service.name.clone());
                continue;
            }
            let mut before = known.rollout.clone();
            if goes_on(&known) {
                (before, index) = (None, index.max(resume(&client, known).await?));
                changed.push((known.id, Undo::RollBack(known.previous.clone(), Some(known.template))));
            }
            let expected = Expected::again(before);
            targets.push(Target { id: known.id, name: service.name.clone(), expected });
        } else {
            let updated = known.filter(|_| service.change == Change::Update);
            updated
                .iter()
                .filter_map(|known| known.spreads_paused_image(&service.spec))
                .for_each(output::warn);
            let mut first = targets.clone();
            // A migration must not run on what a release that fails leaves behind.
            let is_needed = |other: &Target| is_awaited && service.spec.needs.contains(&other.name);
            first.retain(|other| is_needed(other) || gives_volume(&other.name, service, &plan, &present));
            let is_due = async {
                if !first.is_empty() {
                    await_services(session, &client, first, index, flags).await?;
                    is_not_overtaken(&client, stack, &plan, &present, prune).await?;
                }
                // A freeze may have opened during the waits so far.
                no_job_runs_ahead(&client, &plan, &present, Some(&service.name)).await
            };
            if let Err(failure) = is_due.await {
                let failure = go_back(session, &client, stack, &changed, flags, failure).await;
                return Err(with_what_is_left(failure, &plan, prune));
            }
            let (id, at, made) = match send(&client, service, known).await {
                Ok(sent) => sent,
                Err(failure) => {
                    // A job is removed before its successor can be refused. It cannot come back
                    // under a name that is taken.
                    let is_taken = failure.api == Some(ErrorCode::AlreadyExists);
                    let removed = known.filter(|_| service.change == Change::Again && !is_taken);
                    changed.extend(
                        removed.map(|known| (known.id, Undo::of(service, Some(known), None, &former))),
                    );
                    let (back, is_whole) = take_back(&client, &changed).await;
                    if changed.iter().any(|(_, undo)| undo.removed().is_some()) {
                        back.wait(session, &client, flags).await;
                    }
                    // Without a refusal nobody knows whether the change was made.
                    let is_refused = failure.api.is_some_and(|code| {
                        ![ErrorCode::Unavailable, ErrorCode::NotLeader, ErrorCode::Deadline].contains(&code)
                    });
                    let state = match is_whole && is_refused {
                        true => "the services of the stack are as they were before",
                        false => {
                            "the stack may be deployed in part: deploy it again, `orchctl stack diff` says what is left"
                        }
                    };
                    let mut message = format!("service {}: {failure}; {state}", service.name);
                    if failure.api == Some(ErrorCode::Conflict) && takes_port(service, &plan, &present) {
                        message
                            .push_str(". To move a port between two of them, deploy once with it on neither");
                    }
                    let is_rival = |old: &&Service| {
                        plan.surplus.services.contains(&old.spec.name) && competes(&old.spec, &service.spec)
                    };
                    if let Some(old) = present.services.iter().find(is_rival).filter(|_| is_refused) {
                        message = format!(
                            "service {} is not declared any more, and has a volume or a port of {}: deploy with \
                             --prune; {state}",
                            old.spec.name, service.name
                        );
                    }
                    return Err(Failure { message, problems: Vec::new(), ..failure });
                }
            };
            index = index.max(at);
            let mut before = known.and_then(|it| it.rollout.clone());
            changed.push((id, Undo::of(service, known, made, &former)));
            if let Some(known) = updated.filter(|_| made.is_none()).filter(goes_on) {
                (before, index) = (None, index.max(resume(&client, known).await?));
                changed.push((id, Undo::RollBack(known.previous.clone(), Some(known.template))));
            }
            targets.push(Target {
                id,
                name: service.name.clone(),
                expected: Expected::declared(before, made),
            });
        }
        if is_awaited {
            if let Err(failure) = await_job(session, &client, &service.spec, (&targets, index), flags).await {
                let failure = go_back(session, &client, stack, &changed, flags, failure).await;
                return Err(with_what_is_left(failure, &plan, prune));
            }
            is_not_overtaken(&client, stack, &plan, &present, prune).await?;
        }
    }
    if let Err(failure) = await_jobs_of_crons(session, &client, stack, (&targets, index), flags).await {
        let failure = go_back(session, &client, stack, &changed, flags, failure).await;
        return Err(with_what_is_left(failure, &plan, prune));
    }
    // Only now: the waits in between do not watch a new service once more each.
    for target in &mut targets {
        target.expected.first = present.service(&target.name).is_none();
    }
    let is_same = targets.is_empty();
    if !is_same && let Err(failure) = scale::finish(session, &client, targets, index, flags).await {
        let failure = go_back(session, &client, stack, &changed, flags, failure).await;
        return Err(with_what_is_left(failure, &plan, prune));
    }
    if !is_same {
        is_not_overtaken(&client, stack, &plan, &present, prune).await?;
    }
    // Only now: a release that is taken back needs what it had, and its crons as they were.
    for (cron, _) in &plan.crons {
        // Somebody may have suspended or resumed it during the release.
        let declared = stack.crons.iter().any(|it| it.name == cron.name && it.suspended);
        crate::cmd::cron::declare(&client, CronSpec { suspended: declared, ..cron.clone() }).await?;
    }
    if prune {
        spare_changed(&client, stack, &mut plan.surplus, &present).await?;
        // First, or a run could begin while its database stops.
        let crons = Surplus { crons: std::mem::take(&mut plan.surplus.crons), ..Surplus::default() };
        prune_objects(&client, &crons).await?;
        warn_of_runs(&client, &stack.name, &crons.crons, &plan.surplus.services).await?;
        remove_services(&client, &plan.surplus.services).await?;
        for name in std::mem::take(&mut plan.surplus.services) {
            output::note(format!("service {name} is not declared any more and was removed"));
            pruned.push(name);
        }
        wait::warn_of_needs(&client, &Vec::from_iter(pruned.iter().map(String::as_str))).await;
        pruned.retain(|name| present.service(name).is_some_and(|known| known.job.is_none()));
        note_pruned(&client, &stack.name, &pruned).await;
        if !crons.crons.is_empty() {
            await_ended_runs(&client, &stack.name).await?;
        }
        spare_changed(&client, stack, &mut plan.surplus, &present).await?;
        spare_certificates(&client, stack, &mut plan.surplus).await?;
        prune_objects(&client, &plan.surplus).await?;
    } else {
        let surplus = plan.surplus.names();
        surplus.for_each(|what| output::note(format!("{what} is not declared any more; --prune removes it")));
    }
    // All is deployed; without this, `stack drift` only goes on to tell of an old change.
    drop(note_as_deployed(&client, stack).await);
    if !given_up.is_empty() {
        let line = |name: &String| {
            format!(
                "service {name} had ended with a failure before: orchctl service update --force {name} runs it again"
            )
        };
        let lines: Vec<String> = given_up.iter().map(line).collect();
        return Err(Failure::error(format!("{}\nall else is deployed", lines.join("\n"))));
    }
    if is_same {
        let crons: Vec<&str> = plan.crons.iter().map(|(cron, _)| cron.name.as_str()).collect();
        session.print(&serde_json::json!({ "stack": stack.name, "changed": crons }), || {
            let changed: String = crons.iter().map(|name| format!("cron {name} was set\n")).collect();
            format!("{changed}stack {} is as declared", stack.name)
        });
    }
    Ok(Code::DONE)
}

/// The unchanged services that still scale down, or keep crashing. Their list shows neither. Warns
/// of the others if a replica runs another image than is meant, or a port serves nobody.
async fn restless(client: &Client, plan: &Plan) -> Result<Vec<String>, Failure> {
    let mut names = Vec::new();
    for service in plan.services.iter().filter(|service| service.change == Change::Same) {
        let seen = if_there(wait::view(client, service.name.clone()).await)?;
        let Some((view, _)) = seen else { continue };
        if view.conditions.have(ReasonCode::TasksStopping)
            || view.conditions.have(ReasonCode::ReplicaJustCrashed)
        {
            names.push(service.name.clone());
        } else {
            // Nothing has waited for a replica that a drain has moved, or for a workstation's.
            unpinned(&view).into_iter().for_each(output::warn);
            wait::warn_of_closed_ports(client, &view.service).await;
        }
    }
    Ok(names)
}

/// Warns about what the cluster accepts but nobody should want, unless that was so before.
fn advise(plan: &Plan, present: &Present) {
    let warn = |kind: &str, name: &str, spec: &ServiceSpec| {
        let known = present.service(name).map(|it| lint_service(&it.spec)).unwrap_or_default();
        for advice in lint_service(spec).iter().filter(|it| !known.contains(it)) {
            output::warn(format!("{kind} {name}: {advice}"));
        }
    };
    plan.services.iter().for_each(|service| warn("service", &service.name, &service.spec));
    plan.crons.iter().for_each(|(cron, _)| warn("cron", &cron.name, &cron.job));
}

/// Whether no replica of a service runs or will, and one has ended with a failure.
async fn has_failed_for_good(client: &Client, known: &Service) -> Result<bool, Failure> {
    if known.job.is_some() || known.rollout.as_ref().is_some_and(|it| it.state.is_open()) {
        return Ok(false);
    }
    let tasks = wait::view(client, known.id.to_string()).await?.0.tasks;
    let has_failed =
        |task: &Task| task.desired == DesiredState::Running && task.observed.state == TaskState::Failed;
    Ok(tasks.iter().any(has_failed) && !tasks.iter().any(Task::is_active))
}

/// Lets the paused release of a service go on; returns the log index.
async fn resume(client: &Client, known: &Service) -> Result<u64, Failure> {
    let (service, release) = (known.id.to_string(), Some(known.template));
    let resumed = client.change(Request::SteerRollout { service, release, step: RolloutStep::Resume }).await;
    resumed.map(|(_, index)| index).map_err(|failure| Failure {
        message: format!("service {}: {failure}; the stack is deployed in part", known.spec.name),
        ..failure
    })
}

/// A plan is as old as the wait that it has caused.
///
/// # Errors
/// Exit 5 when another deployment has declared other services meanwhile.
async fn is_not_overtaken(
    client: &Client,
    stack: &Stack,
    plan: &Plan,
    before: &Present,
    prune: bool,
) -> Result<(), Failure> {
    let rows = services(client, &stack.name).await?;
    let now: Vec<Service> = rows.into_iter().map(|row| row.service).collect();
    let Some(name) = plan.overtaken(before, &now, prune) else { return Ok(()) };
    let message = message!(DeploymentSuperseded { stack: stack.name, service: name });
    Err(ApiError::new(ErrorCode::Conflict, message).into())
}

/// After a wait a name may mean what somebody has made since, which is not this deployment's to
/// prune.
async fn spare_changed(
    client: &Client,
    stack: &Stack,
    surplus: &mut Surplus,
    before: &Present,
) -> Result<(), Failure> {
    if surplus.names().next().is_some() {
        let now = present(client, &stack.name).await?;
        for what in surplus.spare_changed(before, &now) {
            output::warn(format!("{what} is not pruned: somebody has changed or removed it meanwhile"));
        }
    }
    Ok(())
}

/// The first user of a new volume decides its node, before the managers know the others. That is
/// best one with constraints, then one that fails over, which has to own the volume; none with
/// several writers, which would spread, and one that ties most volumes together.
fn turn_for_volumes(spec: &ServiceSpec, stack: &Stack) -> impl Ord + use<> {
    let TaskTemplate { container, placement, .. } = &spec.template;
    let others = || stack.services.iter().filter(|other| other.name != spec.name);
    let is_common = |volume: &&str| others().any(|other| other.template.container.has_volume(volume));
    let common: Vec<&str> = container.volumes().filter(is_common).collect();
    let spreads =
        spec.mode != Mode::Replicated(1) && common.iter().any(|volume| container.writes_volume(volume));
    let turn = (!common.is_empty()).then_some((
        placement.constraints.is_empty(),
        spec.failover.is_none(),
        spreads,
        Reverse(common.len()),
    ));
    (turn.is_none(), turn)
}

/// Whether the service `giver` stops writing to a volume that `taker` is to have for itself.
fn gives_volume(giver: &str, taker: &ServicePlan, plan: &Plan, present: &Present) -> bool {
    let (Some(old), Some(new)) = (present.service(giver), plan.services.iter().find(|it| it.name == giver))
    else {
        return false;
    };
    let [old, new] = [&*old.spec, &new.spec].map(|spec| &spec.template.container);
    let mut volumes = taker.spec.template.container.mounts.iter().filter_map(Mount::exclusive_volume);
    volumes.any(|volume| old.writes_volume(volume) && !new.writes_volume(volume))
}

/// Waits for some services in the middle of a deployment, also with `--detach`.
async fn await_services(
    session: &Session,
    client: &Client,
    targets: Vec<Target>,
    index: u64,
    flags: &WaitFlags,
) -> Result<(), Failure> {
    let Some(Target { name, .. }) = targets.first() else { return Ok(()) };
    let what = format!("service {name}, after which the rest has to be deployed again,");
    let mut progress = Progress::new(flags.quiet || session.global.json);
    let waited = wait::bounded(client, &what, wait::services(client, &targets, index, &mut progress)).await;
    progress.finish();
    waited.map(drop)
}

/// Whether a service wants a port of another one that changes after it.
fn takes_port(service: &ServicePlan, plan: &Plan, present: &Present) -> bool {
    let mut later = plan.services.iter().skip_while(|other| other.name != service.name).skip(1);
    later.any(|other| service.wants_port_of(other, present))
}

/// The managers go on with a release that nobody waits for, but not with what comes after it.
fn with_what_is_left(mut failure: Failure, plan: &Plan, prune: bool) -> Failure {
    let mut left: Vec<String> =
        plan.crons.iter().map(|(cron, _)| format!("change cron {}", cron.name)).collect();
    left.extend(plan.surplus.names().filter(|_| prune).map(|what| format!("remove {what}")));
    if !left.is_empty() && [Code::DEADLINE, Code::INTERRUPTED, Code::ERROR].contains(&failure.code) {
        failure.message = format!("{}. Deploy again to {}", failure.message, left.join(", "));
    }
    failure
}

/// Whether two services cannot be there at once, for a volume with one writer or a published port.
pub(super) fn competes(one: &ServiceSpec, other: &ServiceSpec) -> bool {
    let [own, others] = [one, other].map(|spec| &spec.template.container);
    let excludes = |one: &ContainerSpec, other: &ContainerSpec| {
        one.mounts.iter().filter_map(Mount::exclusive_volume).any(|volume| other.writes_volume(volume))
    };
    excludes(own, others)
        || excludes(others, own)
        || one.ports.iter().any(|port| other.ports.iter().any(|other| port.clashes(other)))
        || own.ports.iter().any(|port| {
            port.published != 0 && others.ports.iter().any(|other| other.published == port.published)
        })
}

/// Whether both write to one volume or directory, which the managers allow.
fn shares_data(one: &ServiceSpec, other: &ServiceSpec) -> bool {
    let [own, others] = [one, other].map(|spec| &spec.template.container.mounts);
    let writes = |mount: &&Mount| {
        !mount.read_only
            && !matches!(
                mount.source,
                MountSource::Anonymous | MountSource::Tmpfs(_) | MountSource::DockerApi
            )
    };
    own.iter().filter(writes).any(|own| {
        own.writable_path().is_some_and(|path| other.template.container.uses_directory(path))
            || others.iter().filter(writes).any(|other| other.source == own.source)
    })
}

/// Waits for a job, which is the last of the targets, and for those of them that it needs.
///
/// # Errors
/// Exit 3 when one of them has failed; those of the wait.
pub(super) async fn await_job(
    session: &Session,
    client: &Client,
    spec: &ServiceSpec,
    (targets, index): (&[Target], u64),
    flags: &WaitFlags,
) -> Result<(), Failure> {
    let Some(Target { id, name, .. }) = targets.last() else { return Ok(()) };
    let mut needed = targets.to_vec();
    needed.retain(|target| spec.needs.contains(&target.name));
    await_services(session, client, needed, index, flags).await?;
    let mut progress = Progress::new(flags.quiet || session.global.json);
    let waiting = wait::job(client, *id, index, false, &mut progress);
    let what = format!("job {name}, after which the rest has to be deployed again,");
    let waited = wait::bounded(client, &what, waiting).await;
    progress.finish();
    let Some(job) = waited?.service.job.filter(|job| job.state == JobState::Failed) else { return Ok(()) };
    if !session.global.json {
        // They go with the job.
        let last = Logs { of: id.to_string(), tail: Some(LAST_LINES), ..Logs::default() };
        drop(logs::run(session, last).await);
    }
    Err(Failure::new(Code::ROLLED_BACK, format!("job {name} has failed: {}", job.message)))
}

/// Makes the networks, and stores the values of secrets and configs. The stack's services do not
/// follow those by themselves: each gets all that is new for it in one release, which can be taken
/// back as one. Returns the log index of the last change, and the version of each of its files.
async fn prepare(
    client: &Client,
    stack: &Stack,
    now: u64,
    prune: bool,
    spread: &mut Vec<String>,
) -> Result<(u64, Vec<u64>), Failure> {
    let present = after_removal(client, stack).await?;
    present.keeps_networks(stack)?;
    let mut lacking = Vec::from_iter(present.lacking(stack));
    lacking.extend(super::data::refusals(client, stack, &present, prune).await?);
    if !lacking.is_empty() {
        return Err(Failure::invalid(format!("{}\nnothing was changed", lacking.join("\n"))));
    }
    for other in crate::cmd::cron::crons(client).await? {
        let name = &other.spec.name;
        if !is_of(&stack.name, &other.spec.job.labels) && stack.crons.iter().any(|own| own.name == *name) {
            let message =
                format!("there is a cron {name} that is not of this stack: give the service another name");
            return Err(Failure::invalid(message));
        }
    }
    let plan = Plan::new(stack, &present, now);
    is_not_of_others(client, stack, &present).await?;
    let (mut index, mut stored) = (0, Vec::new());
    for network in plan.networks {
        client.change(Request::put(Object::Network(network))).await?;
    }
    for (file, is_new) in &plan.files {
        let request = if *is_new {
            let (kind, name) = (file.kind, file.name.clone());
            let labels = stack.labels.clone().into_iter().chain(file.labels.clone()).collect();
            let value = Clear::new(file.value.clone());
            Request::put(Object::Item { spec: ItemSpec { kind, name, labels, template: false }, value })
        } else {
            new_value(stack, &present, file)
        };
        let (answer, at) =
            client.change(request).await.map_err(|it| present.explain(&stack.name, file, it))?;
        let Answer::Item { version, services } = answer else { return Err(unexpected()) };
        if !services.is_empty() {
            let (StackFile { kind, name, .. }, others) = (file, services.join(", "));
            spread.push(format!("the new value of {kind} {name} has gone to {others}, outside these files"));
        }
        if present.newest(file.kind, &file.name) < Some(version) {
            spread.extend(present.taken_at_once(file));
        }
        stored.push(version);
        index = at;
    }
    Ok((index, stored))
}

/// # Errors
/// Exit 5 when a secret or config has got a later version than the `stored` one: the services would
/// have that beside the rest of these files.
fn are_newest(stack: &Stack, stored: &[u64], present: &Present) -> Result<(), Failure> {
    for (StackFile { kind, name, .. }, stored) in stack.files.iter().zip(stored) {
        if present.newest(*kind, name) > Some(*stored) {
            let message = message!(ItemChangedByOther { kind, name });
            return Err(ApiError::new(ErrorCode::Conflict, message).into());
        }
    }
    Ok(())
}

/// A stack is only a label, so two teams that choose one name would share it, and neither could
/// prune or remove it.
///
/// # Errors
/// Exit 4 when there is such a stack, and all of its services are other people's.
async fn is_not_of_others(client: &Client, stack: &Stack, present: &Present) -> Result<(), Failure> {
    // A change of a service that is there is judged by itself.
    if stack.services.iter().any(|spec| present.service(&spec.name).is_some()) {
        return Ok(());
    }
    let mut denial = None;
    for service in &present.services {
        denial = removal_denied(client, &service.spec.name).await?;
        if denial.is_none() {
            break;
        }
    }
    let Some(denial) = denial else { return Ok(()) };
    let message =
        format!("there is a stack {} that is not yours: give yours another name ({denial})", stack.name);
    Err(Failure::new(Code::DENIED, message))
}

/// Why whoever asks may not remove a service; `None`: they may.
pub(super) async fn removal_denied(client: &Client, service: &str) -> Result<Option<Failure>, Failure> {
    let removal = Request::Preview(Box::new(Request::RemoveService(service.to_owned())));
    match client.ask::<Preview>(removal).await {
        Err(refusal) if refusal.api.is_some() => {
            Ok((refusal.api == Some(ErrorCode::Denied)).then_some(refusal))
        }
        previewed => previewed.map(|_| None),
    }
}

/// The request that gives a secret or config its value in the files. One that is not the stack's
/// has to have that value already.
pub(super) fn new_value(stack: &Stack, present: &Present, file: &StackFile) -> Request {
    let (kind, name, value) = (file.kind, file.name.clone(), Clear::new(file.value.clone()));
    let except = stack.services.iter().map(|spec| &spec.name).chain(&stack.left_out).cloned().collect();
    Request::UpdateItem { kind, name, value, same: present.is_foreign(&stack.name, file), except }
}

/// Gives a service another declaration; returns the log index, and the release that it has made.
pub(super) async fn declare(
    client: &Client,
    id: ServiceId,
    spec: &Arc<ServiceSpec>,
) -> Result<(u64, Option<TemplateVersion>), Failure> {
    let mut attempt = 1;
    loop {
        let old = wait::view(client, id.to_string()).await?.0.service;
        let mut spec = ServiceSpec::clone(spec);
        // A password may have been rotated since the plan was made, as during a migration.
        for (kind, mount) in spec.template.container.files_mut().filter(|(_, it)| it.version.is_some()) {
            let mounted = old.spec.template.container.mounts_item(kind, &mount.name).max();
            mount.version = mount.version.max(mounted);
        }
        let made = Expected::release_of(&old, &spec);
        let expected = old.generation;
        let request = Request::UpdateService {
            service: id.to_string(),
            expected,
            spec: spec.into(),
            keeps_image: false,
        };
        match client.change(request).await {
            Err(failure) if failure.api == Some(ErrorCode::Conflict) && attempt < ATTEMPTS => attempt += 1,
            done => return Ok((done?.1, made)),
        }
    }
}

/// Declares a service anew.
async fn send(
    client: &Client,
    service: &ServicePlan,
    known: Option<&Service>,
) -> Result<(ServiceId, u64, Option<TemplateVersion>), Failure> {
    let spec = Arc::new(service.spec.clone());
    if let (Change::Update, Some(known)) = (service.change, known) {
        // A job may have been waited for since the plan was made.
        let mut now = ServiceSpec::clone(&wait::view(client, known.id.to_string()).await?.0.service.spec);
        let mut planned = ServiceSpec::clone(&known.spec);
        for spec in [&mut now, &mut planned] {
            spec.template.container.files_mut().for_each(|(_, mount)| mount.version = None);
        }
        if now != planned {
            let name = &now.name;
            output::warn(format!(
                "service {name} was changed during this deployment; the files replace that"
            ));
        }
        let (index, release) = declare(client, known.id, &spec).await?;
        return Ok((known.id, index, release));
    }
    if let Some(known) = known {
        // After a wait its name may mean what somebody has made since.
        remove_services(client, &[known.id.to_string()]).await?;
    }
    let (answer, index) = client.change(Request::CreateService(spec)).await?;
    Ok((made(&answer)?, index, None))
}

/// Removes what is no service, and says so of each.
async fn prune_objects(client: &Client, surplus: &Surplus) -> Result<(), Failure> {
    for (what, request) in removals(surplus) {
        match client.change(request).await {
            Ok(_) => output::note(format!("{what} is not declared any more and was removed")),
            // Somebody has removed it during the release.
            Err(gone) if gone.api == Some(ErrorCode::NotFound) => {}
            // Such as by a release that is kept for a rollback.
            Err(held) if held.api == Some(ErrorCode::Conflict) => {
                output::warn(format!("{what} stays: {held}"))
            }
            Err(failure) => return Err(failure),
        }
    }
    Ok(())
}

/// Warns of the runs of removed `crons`: they go on, and may use the services `leaving`.
async fn warn_of_runs(
    client: &Client,
    stack: &str,
    crons: &[String],
    leaving: &[String],
) -> Result<(), Failure> {
    if crons.is_empty() || leaving.is_empty() {
        return Ok(());
    }
    for row in if_there(services(client, stack).await)?.into_iter().flatten() {
        let (name, job) = (&row.service.spec.name, row.service.job.as_ref());
        if job.is_some_and(|job| job.cron.is_some() && !job.is_over())
            && crons.iter().any(|it| it == cron_of_run(name))
        {
            output::warn(format!("job {name} goes on without {}: orchctl job rm {name}", leaving.join(", ")));
        }
    }
    Ok(())
}

/// Ended runs go some moments after their cron, and hold its secrets and networks so long.
async fn await_ended_runs(client: &Client, stack: &str) -> Result<(), Failure> {
    let all = if_there(services(client, stack).await)?.into_iter().flatten().map(|row| row.service);
    let ids: Vec<ServiceId> = all.filter(|it| it.removing && !is_declared(it)).map(|it| it.id).collect();
    if !ids.is_empty() {
        let mut progress = Progress::new(true);
        wait::bounded(client, "the removal", wait::removal(client, &ids, 0, &mut progress)).await?;
    }
    Ok(())
}

/// What removes all but the services, which go before since they hold the rest; each with its name.
pub(super) fn removals(surplus: &Surplus) -> impl Iterator<Item = (String, Request)> {
    let crons = surplus
        .crons
        .iter()
        .map(|name| (format!("cron {name}"), Request::delete(ObjectKind::Cron, name.clone())));
    let items = surplus.items.iter().cloned();
    let items = items.map(|(kind, name)| {
        (format!("{kind} {name}"), Request::Delete { kind: ObjectKind::Item(kind), name })
    });
    let networks = surplus.networks.iter();
    crons.chain(items).chain(
        networks.map(|name| (format!("network {name}"), Request::delete(ObjectKind::Network, name.clone()))),
    )
}

pub(super) async fn remove_services(client: &Client, names: &[String]) -> Result<(), Failure> {
    let mut views = Vec::new();
    for name in names {
        // Its removal may have been under way.
        views.extend(if_there(wait::view(client, name.clone()).await)?.map(|(view, _)| view));
    }
    if views.is_empty() {
        return Ok(());
    }
    let index = wait::begin_removal(client, &views).await?;
    let ids: Vec<ServiceId> = views.iter().map(|view| view.service.id).collect();
    let mut progress = Progress::new(true);
    let waiting = wait::removal(client, &ids, index, &mut progress);
    wait::bounded(client, "the removal", waiting).await?;
    wait::warn_of_nodes_lost_since(client, &views).await;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_that_is_given_up_names_what_the_managers_will_not_do() {
        let plan = Plan {
            crons: vec![(CronSpec { name: "dump".into(), ..CronSpec::default() }, Vec::new())],
            surplus: Surplus { services: vec!["old".into()], ..Surplus::default() },
            ..Plan::default()
        };
        let said = |code, prune| with_what_is_left(Failure::new(code, "over"), &plan, prune).message;
        assert_eq!(said(Code::DEADLINE, true), "over. Deploy again to change cron dump, remove service old");
        assert_eq!(said(Code::INTERRUPTED, false), "over. Deploy again to change cron dump");
        assert_eq!(said(Code::ROLLED_BACK, true), "over");
    }
}
