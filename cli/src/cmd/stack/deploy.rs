//! Begins a deployment and follows it to its end, in at most five round trips: the request, the stack, one watch, the
//! stack again, and the logs of a failed job. The managers continue when this client ends.

use std::collections::BTreeMap;

use model::{
    command::Answer,
    event::{Event, EventKind},
    message,
    request::{DeploymentView, ErrorCode, Request, ServiceView, StackDetails, StackView},
    service::task::{Health, TaskState},
    stack::{Cause, DeploymentState, StackAction, StackRequest},
    status::{Message, ReasonCode},
};

use super::view;
use crate::{
    args::{Logs, WaitFlags},
    client::{Client, WatchItem, unexpected},
    cmd::{Session, item::if_there, logs, scale},
    exit::{Code, Failure},
    output::{
        self, event,
        progress::{Line, Progress},
    },
    wait::{
        self, Target,
        converge::{Expected, unpinned},
    },
};

/// A request is rejected if somebody changes one of its services at the same moment.
const ATTEMPTS: usize = 3;
/// The lines that are shown of a failed job.
const LAST_LINES: u32 = 20;

/// `stack deploy` and `stack rollback`
pub(super) async fn run(
    session: &Session,
    stack: &str,
    action: StackAction,
    flags: &WaitFlags,
) -> Result<Code, Failure> {
    let (client, is_rollback) = (session.client()?, matches!(action, StackAction::Rollback(_)));
    let (revision, index) = begin(&client, stack, action).await?;
    let (first, seen) = view(&client, stack).await?;
    let warnings = deployment(&first, revision)?.warnings.clone();
    warnings.iter().for_each(print_warning);
    if flags.detach {
        let target = |it: ServiceView| Target {
            id: it.service.id,
            name: it.service.spec.name.clone(),
            expected: Expected::default(),
        };
        let changed = Vec::from_iter(changed(&first, revision)?.into_iter().map(target));
        if !changed.is_empty() || deployment(&first, revision)?.state.is_progressing() {
            output::note(format!(
                "stack {stack}: the managers deploy revision {revision}; orchctl stack history {stack} shows its progress"
            ));
            return Ok(scale::detached(session, &changed, index, flags.quiet));
        }
    }
    let mut progress = Progress::new(flags.quiet || session.global.json);
    let ended =
        wait::bounded(&client, "the deployment", follow(&client, (&first, seen), revision, &mut progress))
            .await;
    progress.finish();
    let last = ended?.ok_or_else(|| Failure::of(Code::CONFLICT, message!(StackNotFound { stack })))?;
    let ended = deployment(&last, revision)?;
    ended.warnings.iter().filter(|note| !warnings.contains(note)).for_each(print_warning);
    // With --once, the answer may be a deployment that was there before.
    let is_back = is_rollback
        && !matches!(ended.trigger, Cause::Rollback { .. })
        && matches!(ended.state, DeploymentState::RolledBack | DeploymentState::Succeeded);
    if let Some(code) = exit_code(ended).filter(|_| !is_back) {
        let is_failed_job = |it: &&ServiceView| {
            it.service.job.is_some() && Some(&it.service.spec.name) == ended.failed.as_ref()
        };
        if let Some(job) = services(&last).iter().find(is_failed_job).filter(|_| !session.global.json) {
            let lines = Logs { of: job.service.id.to_string(), tail: Some(LAST_LINES), ..Logs::default() };
            // The failure counts, whatever becomes of its logs.
            drop(logs::print(session, &client, &lines).await);
        }
        return Err(Failure::of(code, describe(stack, ended)));
    }
    warn_of_services(&first, &last, ended);
    let changed = changed(&last, revision)?;
    if is_back || changed.is_empty() {
        let text = if is_back { "was rolled back already" } else { "is as declared" };
        let crons = if is_back { &[][..] } else { &ended.changed_crons };
        session.print(
            &serde_json::json!({ "stack": stack, "changed": crons, "revision": last.revision }),
            || {
                let set: String = crons.iter().map(|name| format!("cron {name} was set\n")).collect();
                format!("{set}stack {stack} {text}")
            },
        );
        return Ok(Code::DONE);
    }
    Ok(scale::arrived(session, &changed, index, flags))
}

fn print_warning(warning: &Message) {
    let is_routine = [ReasonCode::Pruned, ReasonCode::NotDeclared, ReasonCode::DeployedImageKept]
        .into_iter()
        .any(|code| warning.is(code));
    if is_routine { output::note(warning.as_str()) } else { output::warn(warning.as_str()) }
}

/// `stack rm` of one stack
pub(super) async fn remove(client: &Client, stack: &str) -> Result<(), Failure> {
    let (before, _) = view(client, stack).await?;
    let (revision, _) = begin(client, stack, StackAction::Remove).await?;
    services(&before).iter().for_each(wait::warn_of_removal);

    let removal = wait::bounded(client, "the removal", follow_removal(client, stack, revision)).await?;
    wait::warn_of_nodes_lost_since(client, services(&before)).await;
    wait::warn_of_needs(client, &Vec::from_iter(services(&before).iter().map(|it| &*it.service.spec.name)))
        .await;
    match removal.filter(|it| it.trigger == Cause::Removal && it.state != DeploymentState::Succeeded) {
        Some(ended) => Err(Failure {
            api: Some(ErrorCode::Conflict),
            ..Failure::of(Code::CONFLICT, describe(stack, &ended))
        }),
        None => Ok(()),
    }
}

/// The removal at its end; `None`: the stack is gone. Another stack of its name may exist by then.
async fn follow_removal(
    client: &Client,
    stack: &str,
    revision: u64,
) -> Result<Option<DeploymentView>, Failure> {
    let Some((first, seen)) = if_there(view(client, stack).await)? else { return Ok(None) };
    let waits = first.deployments.last().map(|it| &it.message).filter(|why| why.is(ReasonCode::JobStillRuns));
    waits.into_iter().for_each(|why| output::note(why.as_str()));
    let last = follow(client, (&first, seen), revision, &mut Progress::new(true)).await?;
    Ok(last.and_then(|stack| stack.deployments.into_iter().find(|it| it.revision == revision)))
}

/// Returns the revision whose deployment has begun, and the index of the log.
async fn begin(client: &Client, stack: &str, action: StackAction) -> Result<(u64, u64), Failure> {
    let request = Request::Stack(Box::new(StackRequest { name: stack.to_owned(), action, dry_run: false }));
    let mut attempt = 1;
    loop {
        match client.change(request.clone()).await {
            Ok((Answer::Stack { revision }, index)) => return Ok((revision, index)),
            Ok(_) => return Err(unexpected()),
            Err(failure) if failure.has(ReasonCode::GenerationChanged) && attempt < ATTEMPTS => attempt += 1,
            Err(failure) => return Err(failure),
        }
    }
}

/// Shows the events of a deployment until it ends or needs a person. Returns the stack then; `None`: it is gone.
async fn follow(
    client: &Client,
    (first, seen): (&StackView, u64),
    revision: u64,
    progress: &mut Progress,
) -> Result<Option<StackView>, Failure> {
    let is_over = |stack: &StackView| !deployment(stack, revision).is_ok_and(|it| it.state.is_progressing());
    if is_over(first) {
        return Ok(Some(first.clone()));
    }
    let (mut watch, begun) = (client.watch_stack(&first.name, seen), deployment(first, revision)?);
    let mut lines =
        BTreeMap::from([(String::new(), stack_line(&first.name, revision, begun.state, &begun.message))]);
    loop {
        wait::show(client, progress, &Vec::from_iter(lines.values().cloned()));
        if let WatchItem::Events(events) = watch.next().await? {
            let ends = |event: &Event| matches!(event.kind, EventKind::Stack { revision: of, state, .. } if of == revision && !state.is_progressing());
            lines.extend(events.iter().filter_map(line));
            if !events.iter().any(ends) {
                continue;
            }
        }
        let now = if_there(view(client, &first.name).await)?.map(|(stack, _)| stack);
        if now.as_ref().is_none_or(is_over) {
            return Ok(now);
        }
    }
}

/// The line of progress that an event replaces, with the key that orders it.
fn line(Event { kind, message, .. }: &Event) -> Option<(String, Line)> {
    match kind {
        EventKind::Stack { name, revision, state } => {
            Some((String::new(), stack_line(name, *revision, *state, message)))
        }
        EventKind::Task { name, slot, state, health, .. } => {
            let (label, why) = (event::task_name(name, *slot), message.some().map(|why| format!(": {why}")));
            let text = format!("{state}{}{}", event::health_note(*health), why.unwrap_or_default());
            let is_up = *state == TaskState::Running && matches!(health, Health::Healthy | Health::None);
            Some((
                label.clone(),
                Line {
                    label,
                    text,
                    done: is_up || matches!(state, TaskState::Completed | TaskState::Stopped),
                },
            ))
        }
        _ => None,
    }
}

fn stack_line(stack: &str, revision: u64, state: DeploymentState, message: &Message) -> Line {
    let why = message.some().map(|why| format!(": {why}")).unwrap_or_default();
    Line {
        label: format!("stack {stack}"),
        text: format!("revision {revision} {state}{why}"),
        done: !state.is_active(),
    }
}

/// The exit code of a deployment that has not succeeded.
fn exit_code(deployment: &DeploymentView) -> Option<Code> {
    match deployment.state {
        DeploymentState::Succeeded => None,
        // The files ask for this pause.
        DeploymentState::Paused
            if deployment.failed.is_none() && deployment.message.has(ReasonCode::PromotionAwaited) =>
        {
            None
        }
        DeploymentState::Paused | DeploymentState::RolledBack | DeploymentState::RollingBack => {
            Some(Code::ROLLED_BACK)
        }
        DeploymentState::Superseded => Some(Code::CONFLICT),
        DeploymentState::Failed | DeploymentState::Running => Some(Code::ERROR),
    }
}

fn describe(stack: &str, DeploymentView { revision, state, message, .. }: &DeploymentView) -> Message {
    let revision = *revision;
    match state {
        DeploymentState::RolledBack => message!(StackRolledBack { stack, revision }),
        DeploymentState::Failed => message!(StackFailed { stack, revision }),
        _ => message!(DeploymentIs { stack, revision, state }),
    }
    .because(message)
}

fn deployment(stack: &StackView, revision: u64) -> Result<&DeploymentView, Failure> {
    let found = stack.deployments.iter().find(|deployment| deployment.revision == revision);
    found.ok_or_else(|| Failure::of(Code::CONFLICT, message!(LaterDeployment { revision: stack.revision })))
}

fn services(stack: &StackView) -> &[ServiceView] {
    stack.details.as_ref().map_or(&[], |details| &details.services)
}

/// The services that a deployment changes, or that it has had to wait for.
fn changed(stack: &StackView, revision: u64) -> Result<Vec<ServiceView>, Failure> {
    let names = &deployment(stack, revision)?.changed;
    let is_changed = |it: &&ServiceView| {
        names.contains(&it.service.spec.name)
            || it.service.rollout.as_ref().is_some_and(|it| it.awaits_manual_promotion())
    };
    Ok(services(stack).iter().filter(is_changed).cloned().collect())
}

/// Warns of what the conditions of ready services do not show, and of what pruning has left behind.
fn warn_of_services(first: &StackView, last: &StackView, deployment: &DeploymentView) {
    let Some(StackDetails { services: now, port_problems, .. }) = &last.details else { return };
    for view in now {
        let name = &view.service.spec.name;
        unpinned(view).into_iter().for_each(output::warn);
        wait::pinned::notice(view)
            .filter(|_| deployment.changed.contains(name))
            .into_iter()
            .for_each(output::warn);
        wait::warn_of_port_problems(name, port_problems.get(name).into_iter().flatten().cloned());
    }
    let is_gone = |old: &&ServiceView| now.iter().all(|it| it.service.spec.name != old.service.spec.name);
    services(first).iter().filter(is_gone).for_each(wait::warn_of_removal);
}
