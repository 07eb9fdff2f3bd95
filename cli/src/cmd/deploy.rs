//! `deploy`: another image for a service, from a pipeline or by hand.
//!
//! The managers make the new declaration, of the stored one and the image, and refuse a second deployment while one is under
//! way. Here is only asked, looked and told: a deployment whose `orchctl` was killed goes on, and the same command again
//! follows it.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use model::{
    access::identity::Identity,
    registry::names_contents,
    request::{ErrorCode, Request, ServiceView},
    service::{
        ImagePin, Mode, Promotion, Release, ReleaseNote, ReleaseResult, Rollout, RolloutState, RolloutStep,
        Service, TemplateVersion, task::Task,
    },
    status::ReasonCode,
};

use super::{
    Session, logs,
    scale::warn_of_skipped,
    service::{keeps_migrations, warn_of_way_back},
};
use crate::{
    args::{Deploy, DeployCommand, DeployRelease, KeepMigration, Steer, WaitFlags},
    client::{Client, unexpected},
    exit::{Code, Failure},
    output::{self, age, event, json, progress::Progress, rows},
    wait::{
        self, Target,
        converge::{Expected, moved},
    },
};

/// The managers' own bookkeeping may come between our reading and our writing so often.
const ATTEMPTS: usize = 5;
/// A task's last lines come on a stream of their own, which may open after the event that ends the waiting.
const LINES_PATIENCE: Duration = Duration::from_secs(1);

/// A deploy token may not read its service's stack, so `--wait-busy` asks again at this pace.
const STACK_RETRY: Duration = Duration::from_secs(5);

/// Runs `deploy`.
///
/// # Errors
/// Exit 3 when it failed, 5 when another one is under way, 7 when it took too long, and those of the calls.
pub async fn run(session: &Session, deploy: Deploy) -> Result<Code, Failure> {
    match deploy.command {
        None => release(session, &deploy.release).await,
        Some(DeployCommand::Status { service }) => status(session, service).await,
        Some(DeployCommand::Pause(args)) => steer(session, &args, RolloutStep::Pause, None).await,
        Some(DeployCommand::Resume(args)) => steer(session, &args, RolloutStep::Resume, None).await,
        Some(DeployCommand::Promote(args)) => steer(session, &args, RolloutStep::Promote, None).await,
        Some(DeployCommand::Settle(args)) => steer(session, &args, RolloutStep::Settle, None).await,
        Some(DeployCommand::Abort { steer: args, migration }) => {
            steer(session, &args, RolloutStep::Abort, Some(migration)).await
        }
    }
}

/// What stands in the way of a new release, or that it is there.
enum Present {
    /// It runs, and its rollout is over.
    Already,
    /// It is under way.
    Coming,
    /// It was brought, and stopped half-way.
    Stopped(String),
    /// Another one runs.
    Other,
}

async fn release(session: &Session, args: &DeployRelease) -> Result<Code, Failure> {
    let (Some(reference), Some(image)) = (&args.service, &args.image) else { return Err(unexpected()) };
    let client = session.client()?;
    let mut patience = args.wait_busy.map(|patience| Instant::now() + patience);
    let mut attempt = 1;
    loop {
        let (view, index) = super::names::service_or_main(&client, reference).await?;
        let service = view.service;
        // What a tag means now, and whether a freeze holds the image back, the managers find out.
        let is_known = names_contents(image) && args.despite_freeze.is_none();
        if is_known && !matches!(present(&service, image), Present::Other) {
            return stay(session, &client, &service, (image, index), args).await;
        }
        let note = ReleaseNote {
            job: args.job.clone().unwrap_or_default(),
            after: Some(service.template),
            canary: args.canary_policy(),
            at_next_window: args.at_next_window,
            despite_freeze: args.despite_freeze.clone(),
            ..ReleaseNote::default()
        };
        let request =
            Request::Deploy { service: service.id.to_string(), image: image.clone(), note: Box::new(note) };
        let refused = match client.change(request).await {
            Ok((_, index)) => {
                let (now, _) = wait::view(&client, service.id.to_string()).await?;
                if now.service.template == service.template {
                    return stay(session, &client, &now.service, (image, index), args).await;
                }
                // Another one may have come since.
                let number = TemplateVersion(service.template.0 + 1);
                output::note(format!("{}: release {} begins: {image}", service.spec.name, number.0));
                if args.at_next_window && is_held(&now) {
                    return Ok(finished(session, &args.flags, &now.service, "frozen"));
                }
                return follow(
                    session,
                    &client,
                    (&now.service, number),
                    (service.rollout, false),
                    index,
                    &args.flags,
                )
                .await;
            }
            Err(failure) if failure.api == Some(ErrorCode::Conflict) => failure,
            Err(failure) => return Err(failure),
        };
        if refused.has(ReasonCode::DeploymentRuns) {
            let left = patience
                .and_then(|until| until.checked_duration_since(Instant::now()))
                .ok_or_else(|| refused.clone())?;
            output::note(format!("{refused}; waiting for its end"));
            tokio::time::sleep(left.min(STACK_RETRY)).await;
            continue;
        }
        let (again, index) = wait::view(&client, service.id.to_string()).await?;
        // The same tag may be on its way with other contents; or with these, brought at the same
        // moment.
        let other = matches!(present(&again.service, image), Present::Other);
        let busy = again.service.is_rolling() && (other || (attempt > 1 && !names_contents(image)));
        match patience.filter(|_| busy) {
            Some(until) if until > Instant::now() => {
                output::note(format!("{refused}; waiting for its end"));
                free(&client, &again.service, index, until).await?;
                is_not_taken_back(&client, &again.service).await?;
            }
            _ if attempt >= ATTEMPTS => return Err(refused),
            _ if busy => return Err(refused),
            _ => attempt += 1,
        }
        patience = patience.filter(|until| *until > Instant::now());
    }
}

/// Whether a freeze holds some of its replicas back.
fn is_held(view: &ServiceView) -> bool {
    let behind = |task: &&Task| task.is_active() && !view.service.is_current(task.template);
    let mut behind = view.tasks.iter().filter(behind).filter_map(|task| task.node);
    behind.any(|id| view.nodes.iter().any(|node| node.id == id && node.frozen))
}

/// The newest release has this image: says so, or follows it.
async fn stay(
    session: &Session,
    client: &Client,
    service: &Service,
    (image, index): (&str, u64),
    DeployRelease { flags, at_next_window, manual, .. }: &DeployRelease,
) -> Result<Code, Failure> {
    match present(service, image) {
        Present::Already | Present::Other => {
            let (view, index) = wait::view(client, service.id.to_string()).await?;
            // A service is also ready when its rollout has skipped replicas on paused or lost nodes.
            let has_all_moved = view.wanted.is_none_or(|all| wait::converge::moved(&view).1 >= all as usize);
            if flags.detach || (view.conditions.is_ready() && has_all_moved) {
                wait::converge::unpinned(&view).into_iter().for_each(output::warn);
                warn_of_skipped(&view);
                return Ok(finished(session, flags, service, "already"));
            }
            // A deployment that is repeated has arrived no more than the first.
            output::note(format!(
                "{}: it has this image, and its replicas are waited for",
                service.spec.name
            ));
            let before = service.rollout.clone().filter(|rollout| !rollout.has_gone_past_failures());
            follow(session, client, (service, service.template), (before, false), index, flags).await
        }
        Present::Stopped(why) => Err(stopped(client, service, &why)),
        Present::Coming => {
            let (name, number) = (&service.spec.name, service.template.0);
            let declared = service.spec.update.canary.as_ref();
            let is_asked = *manual || declared.is_some_and(|canary| canary.promotion == Promotion::Manual);
            // Exit 0 would say that every replica runs it.
            if !is_asked && service.rollout.as_ref().is_some_and(|it| it.needs_promotion()) {
                let message = format!(
                    "{name}: release {number} has this image for its canaries only, until: orchctl deploy promote {name}"
                );
                return Err(Failure::new(Code::CONFLICT, message));
            }
            output::note(format!("{name}: release {number} with this image is under way"));
            if *at_next_window && is_held(&wait::view(client, service.id.to_string()).await?.0) {
                return Ok(finished(session, flags, service, "frozen"));
            }
            follow(session, client, (service, service.template), (None, false), index, flags).await
        }
    }
}

fn present(service: &Service, image: &str) -> Present {
    let pinned = matches!(service.pins.get(&service.template), Some(ImagePin::Digest(text)) if text == image);
    if !service.spec.template.container.has_image(image) && !pinned {
        return Present::Other;
    }
    match &service.rollout {
        Some(rollout) if rollout.state.is_under_way() => Present::Coming,
        Some(rollout) if rollout.state == RolloutState::Paused => {
            Present::Stopped(rollout.message.to_string())
        }
        _ => Present::Already,
    }
}

/// Waits until no deployment is under way, or until the time is over.
async fn free(client: &Client, service: &Service, index: u64, until: Instant) -> Result<(), Failure> {
    let idle = wait::idle(client, service.id, index, false);
    match tokio::time::timeout_at(until.into(), idle).await {
        Ok(done) => done,
        Err(_) => Ok(()),
    }
}

/// # Errors
/// Exit 5 if somebody has taken back the release that `busy` had under way: the next image most
/// likely has what they did not want.
async fn is_not_taken_back(client: &Client, busy: &Service) -> Result<(), Failure> {
    let now = wait::view(client, busy.id.to_string()).await?.0.service;
    let is_way_back =
        |release: &&Arc<Release>| release.number > busy.template && release.returns_to.is_some();
    let mut by = now.releases.iter().filter(is_way_back).filter_map(|release| release.by.as_ref());
    let Some(by) = by.find(|by| !matches!(by, Identity::Manager(_))) else { return Ok(()) };
    let (name, number) = (&busy.spec.name, busy.template.0);
    let message = format!(
        "{by} has taken back release {number} of service {name}, for which this deployment waited; deploy again if its \
         image is still wanted"
    );
    Err(Failure::new(Code::CONFLICT, message))
}

/// Follows a release to its end, and keeps the last lines of what it starts. `aborts`: the way back
/// is what was asked for.
async fn follow(
    session: &Session,
    client: &Client,
    (service, number): (&Service, TemplateVersion),
    (before, aborts): (Option<Rollout>, bool),
    index: u64,
    flags: &WaitFlags,
) -> Result<Code, Failure> {
    if flags.detach {
        return Ok(finished(session, flags, service, "accepted"));
    }
    // A way back that replaces nothing may be over already.
    let is_back = |rollout: &Rollout| match rollout.state {
        RolloutState::RolledBack => aborts,
        state => state == RolloutState::RollingBack,
    };
    let returning =
        service.rollout.as_ref().is_some_and(|rollout| rollout.target == number && is_back(rollout));
    let expected =
        Expected { before, rollback: returning, release: true, made: Some(number), ..Expected::default() };
    let targets = [Target { id: service.id, name: service.spec.name.clone(), expected }];
    let kept = logs::Kept::default();
    let mut progress = Progress::new(flags.quiet || session.global.json);
    let waited = {
        let waiting = wait::services(client, &targets, index, &mut progress);
        let waiting = wait::bounded(client, "the deployment", waiting);
        let keeping = logs::keep(client, service.id, index, kept.clone());
        tokio::pin!(waiting, keeping);
        let ended = tokio::select! {
            biased;
            done = &mut waiting => done,
            () = &mut keeping => return Err(unexpected()),
        };
        if ended.as_ref().is_err_and(|failure| failure.code == Code::ROLLED_BACK) {
            // What is on its way is worth a moment.
            let _ = tokio::time::timeout(LINES_PATIENCE, &mut keeping).await;
        }
        ended
    };
    progress.finish();
    match waited {
        Ok(views) => {
            let view = views.first().ok_or_else(unexpected)?;
            warn_of_skipped(view);
            let waits =
                view.service.rollout.as_ref().is_some_and(|r| r.state == RolloutState::AwaitingPromotion);
            Ok(finished(session, flags, &view.service, if waits { "awaiting-promotion" } else { "done" }))
        }
        Err(mut failure) if failure.code == Code::ROLLED_BACK => {
            let (view, _) = wait::view(client, service.id.to_string()).await?;
            failure.message.push_str(&last_lines(&view, number, &kept));
            Err(failure)
        }
        Err(failure) => Err(failure),
    }
}

/// What the failed replicas of a release said last.
fn last_lines(view: &ServiceView, release: TemplateVersion, kept: &logs::Kept) -> String {
    let kept = kept.borrow();
    let mut tasks: Vec<_> = view.tasks.iter().filter(|task| task.template == release).collect();
    tasks.sort_by_key(|task| (task.observed.exit.is_none(), std::cmp::Reverse(task.since)));
    let failed = view.service.rollout.as_ref().and_then(|rollout| match rollout.state {
        RolloutState::RollingBack | RolloutState::RolledBack => Some(rollout.started),
        RolloutState::Paused if rollout.target == release => Some(rollout.since),
        _ => None,
    });
    let lines = |task: &&model::service::task::Task| {
        let lines = kept.get(&task.id.to_string()).filter(|lines| !lines.is_empty())?;
        let lines = logs::telling(lines, failed);
        let name = event::task_name(&view.service.spec.name, task.slot);
        let text: Vec<String> = lines.iter().map(|line| format!("\n  | {line}")).collect();
        Some(format!("\nlast lines of {name} ({}):{}", task.id, text.concat()))
    };
    tasks.iter().find_map(lines).unwrap_or_default()
}

fn stopped(client: &Client, service: &Service, why: &str) -> Failure {
    let (name, number) = (&service.spec.name, service.template.0);
    let advice = match client.is_bearer() {
        true => format!("an operator may go on with: orchctl deploy resume {name}; or deploy another image"),
        false if service.rollout.as_ref().is_some_and(Rollout::is_paused_rollback) => format!(
            "go on with: orchctl deploy resume {name}, or name another release: orchctl service rollback {name} --to NUMBER"
        ),
        false => {
            format!("go on with: orchctl deploy resume {name}, or return with: orchctl deploy abort {name}")
        }
    };
    let message =
        format!("service {name} has this image as release {number}, which is paused: {why}\n{advice}");
    Failure::new(Code::ROLLED_BACK, message)
}

/// Says how it ended.
fn finished(session: &Session, flags: &WaitFlags, service: &Service, state: &str) -> Code {
    let (name, number) = (&service.spec.name, service.template.0);
    let image = &service.spec.template.container.image;
    if service.spec.mode == Mode::Replicated(0) {
        output::warn(format!("{name} has no replicas: none has tried this image"));
    }
    if session.global.json {
        json::print(&serde_json::json!({
            "id": service.id, "name": name, "release": number, "image": image, "state": state,
        }));
    } else if flags.quiet {
        output::print(service.id.to_string());
    } else {
        output::print(match state {
            "already" => format!("{name}: release {number} runs {image} already"),
            "accepted" => format!("{name}: release {number} accepted: {image}"),
            "frozen" => format!(
                "{name}: release {number} accepted: {image}; replicas on frozen nodes follow when their freeze ends \
                 (orchctl why {name})"
            ),
            "awaiting-promotion" => wait::converge::how_to_promote(service),
            _ => format!("{name}: release {number} is done: {image}"),
        });
    }
    Code::DONE
}

/// `migration`: the step goes back.
async fn steer(
    session: &Session,
    args: &Steer,
    step: RolloutStep,
    migration: Option<KeepMigration>,
) -> Result<Code, Failure> {
    let client = session.client()?;
    let (seen, _) = wait::view(&client, args.service.clone()).await?;
    let service = seen.service;
    let unfinished = |rollout: &Rollout| {
        !matches!(rollout.state, RolloutState::Done | RolloutState::RolledBack | RolloutState::RollingBack)
    };
    if let Some(migration) = migration.filter(|_| service.rollout.as_ref().is_some_and(unfinished)) {
        keeps_migrations(&service, None, migration)?;
    }
    let release = Some(args.release.map_or(service.template, TemplateVersion));
    let request = Request::SteerRollout { service: service.id.to_string(), release, step };
    let (_, index) = client.change(request).await?;
    let (now, _) = wait::view(&client, service.id.to_string()).await?;
    if step == RolloutStep::Abort {
        warn_of_way_back(&service, None, &now.service);
    }
    match step {
        RolloutStep::Pause | RolloutStep::Settle => {
            let name = &service.spec.name;
            let state = if step == RolloutStep::Pause { "paused" } else { "settled" };
            session.print(&serde_json::json!({ "id": service.id, "name": name, "state": state }), || {
                format!("{name}: release {} is {state}", service.template.0)
            });
            Ok(Code::DONE)
        }
        RolloutStep::Resume | RolloutStep::Promote | RolloutStep::Abort => {
            follow(
                session,
                &client,
                (&now.service, now.service.template),
                (service.rollout, step == RolloutStep::Abort),
                index,
                &args.wait,
            )
            .await
        }
    }
}

async fn status(session: &Session, service: String) -> Result<Code, Failure> {
    let client = session.client()?;
    let (view, _) = wait::view(&client, service).await?;
    let service = &view.service;
    let newest = service.release(service.template);
    let frozen = service.is_rolling() && is_held(&view);
    let document = serde_json::json!({
        "id": service.id, "name": service.spec.name, "release": newest, "rollout": service.rollout,
        "frozen": frozen,
    });
    session.print(&document, || {
        let held = format!(
            "\n  replicas on frozen nodes follow when their freeze ends (orchctl why {})",
            service.spec.name
        );
        format!("{}{}", describe(&view), if frozen { held.as_str() } else { "" })
    });
    Ok(Code::DONE)
}

fn describe(view: &ServiceView) -> String {
    let service = &view.service;
    let now = age::now();
    let name = &service.spec.name;
    let mut lines = vec![match service.release(service.template) {
        Some(release) => {
            let by = release.by.as_ref().map_or_else(String::new, |by| format!(" by {by}"));
            let job = if release.job.is_empty() { String::new() } else { format!(" ({})", release.job) };
            let image = rows::release_image(service, release);
            let when = age::since(release.at, now);
            format!("{name}: release {}{by}{job} {when} ago: {image}", release.number.0)
        }
        None => format!("{name}: release {}: {}", service.template.0, service.spec.template.container.image),
    }];
    if let Some(rollout) = &service.rollout {
        let message =
            if rollout.message.is_empty() { String::new() } else { format!(": {}", rollout.message) };
        let state = event::rollout(rollout.state);
        lines.push(format!("  {state} for {}{message}", age::since(rollout.since, now)));
        let is_manual = rollout.needs_promotion();
        let waits = is_manual && rollout.state == RolloutState::AwaitingPromotion;
        let deadline = rollout.deadline.filter(|at| rollout.state.is_under_way() && !waits && *at > now);
        lines.extend(deadline.map(|at| format!("  ends {} at the latest", age::until(at, now))));
        let hook = rollout.awaited_hook();
        lines.extend(hook.map(|_| format!("  its pre-deploy hook comes first (orchctl why {name})")));
    } else if let Some(release) =
        service.release(service.template).filter(|r| r.result != ReleaseResult::Done)
    {
        lines.push(format!("  {}", release.result));
    }
    let (there, good) = moved(view);
    lines.push(format!("  {there} replicas run it, {good} of them healthy"));
    lines.join("\n")
}
