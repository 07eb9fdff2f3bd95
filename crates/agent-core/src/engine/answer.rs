//! What each answer of the engine changes about a task.

use std::time::Duration;

use model::{node::session::Assignment, service::task::TaskState, time::Instant};

use model::{
    message,
    status::{Message, ReasonCode},
};
use planted::Bug;

use crate::{
    container::{Container, Phase, PostStart},
    engine::{EngineError, EngineErrorKind, OpOutcome},
    prepare::Failure,
    reconcile::may_come_back,
    task::{Call, Context, Task},
};

/// A look, stop or removal that failed is tried again after this.
const PAUSE: Duration = Duration::from_secs(1);

/// The removal of an ended container that the engine has locked is tried again after this.
const PAUSE_LOCKED: Duration = Duration::from_secs(600);

/// Without managers, a container that cannot be made or started is tried again after this.
const PAUSE_ALONE: Duration = Duration::from_secs(5);

/// Takes the answer to the task's call. `alone`: no manager would hear of a rejection.
pub(crate) fn answered(
    task: &mut Task,
    call: Call,
    outcome: Result<OpOutcome, EngineError>,
    alone: bool,
    context: &mut Context<'_>,
) {
    task.pause_until = None;
    match outcome {
        Ok(outcome) => succeeded(task, call, outcome, context),
        Err(error) => failed(task, call, &error, alone, context),
    }
}

fn succeeded(task: &mut Task, call: Call, outcome: OpOutcome, context: &mut Context<'_>) {
    match (call, outcome) {
        (Call::Pull, _) => {
            if let Some(assignment) = &task.assignment {
                task.prepare.pulled(assignment);
            }
        }
        (Call::Create, OpOutcome::Created { id }) => {
            let attempt = task.attempt;
            task.containers.entry(id).or_insert_with(|| Container::new(attempt)).is_complete = true;
        }
        (Call::Stop { .. }, OpOutcome::Container(view)) => task.seen(&view, false, context),
        (
            ref call @ (Call::Start { ref container } | Call::Look { ref container }),
            OpOutcome::Container(view),
        ) => {
            match call {
                Call::Start { .. } => task.seen(&view, false, context),
                _ => task.looked(&view, context),
            }
            if task.containers.get(container).is_some_and(|container| container.overtaken) {
                task.doubt(container);
            }
        }
        (Call::LookByName, OpOutcome::Container(view)) => {
            task.prepare.name_doubted = false;
            if view.labels.task == task.id {
                task.looked(&view, context);
            } else {
                task.reject(message!(ContainerNameTaken { container: view.id }));
            }
        }
        (Call::Remove { container }, _) => {
            task.gone(&container, context);
        }
        (Call::PostStart { container }, _) => set_post_start(task, &container, PostStart::Done),
        (Call::Diagnose { .. } | Call::Remedy { .. } | Call::Switch { .. } | Call::PreStop { .. }, _) => {}
        (Call::Examine { container }, OpOutcome::Container(view)) => {
            if let Some(container) = task.containers.get_mut(&container) {
                container.cause = view.cause.map(|cause| *cause);
            }
        }
        // An answer of the wrong kind says nothing; whatever it was about is looked at.
        (call, _) => doubt(task, &call),
    }
}

fn failed(task: &mut Task, call: Call, error: &EngineError, alone: bool, context: &mut Context<'_>) {
    // Nobody would start it elsewhere, and a mount may only be late, as after a power cut.
    let start_failed = |task: &mut Task, _: &Assignment| match task.prepare.start_failed(error) {
        Failure::Reject(_) if alone => Failure::Retry(PAUSE_ALONE),
        other => other,
    };
    match &call {
        Call::Pull => {
            prepare_failed(task, error, context, |task, a| task.prepare.pull_failed(a, error, alone))
        }
        Call::Create if error.kind == EngineErrorKind::ImageMissing => {
            prepare_failed(task, error, context, |task, a| task.prepare.image_missing(a));
        }
        Call::Create => {
            doubt_if_uncertain(task, &call, error);
            prepare_failed(task, error, context, start_failed);
        }
        Call::Start { container } => {
            if error.kind == EngineErrorKind::NotFound {
                task.gone(container, context);
            }
            doubt_if_uncertain(task, &call, error);
            prepare_failed(task, error, context, start_failed);
        }
        Call::LookByName if error.kind == EngineErrorKind::NotFound => task.prepare.name_doubted = false,
        // The name belongs to a container that is not ours.
        Call::LookByName if error.kind == EngineErrorKind::Conflict => {
            task.prepare.name_doubted = false;
            if task.is_wanted() {
                task.reject(error.to_message());
            }
        }
        Call::Stop { container } | Call::Remove { container } | Call::Look { container }
            if error.kind == EngineErrorKind::NotFound || planted::is(Bug::ErrorMeansGone) =>
        {
            task.gone(container, context);
        }
        // A look at it would hang too, and the task's running container would wait behind each.
        Call::Remove { container }
            if error.kind == EngineErrorKind::Timeout && is_leftover(task, container) =>
        {
            if let Some(container) = task.containers.get_mut(container) {
                container.remove_at = context.now + PAUSE_LOCKED;
            }
        }
        Call::Stop { container } | Call::Remove { container } => {
            if let Some(container) = task.containers.get_mut(container) {
                container.stop_failures += u32::from(error.kind != EngineErrorKind::Unavailable);
            }
            if task.observed.state == TaskState::Stopping && error.kind != EngineErrorKind::Unavailable {
                let why = if error.kind == EngineErrorKind::Timeout {
                    message!(ContainerLocked)
                } else {
                    error.to_message()
                };
                task.observed.message = message!(ContainerDoesNotStop).because(why);
            }
            doubt(task, &call);
            task.pause_until = Some(context.now + PAUSE);
        }
        Call::Look { .. } | Call::LookByName => task.pause_until = Some(context.now + PAUSE),
        // It is stopped next, whatever became of the question.
        Call::Diagnose { .. } | Call::PreStop { .. } => doubt(task, &call),
        Call::PostStart { .. } if error.kind == EngineErrorKind::Unavailable => {
            task.pause_until = Some(context.now + PAUSE)
        }
        // The container may have ended by itself meanwhile.
        Call::PostStart { container } => {
            set_post_start(
                task,
                container,
                PostStart::Failed(message!(HookFailed { hook: "post_start", detail: error.message })),
            );
            doubt(task, &call);
        }
        // The readiness probe says whether it helped.
        Call::Remedy { .. } => {}
        // It serves as well as before.
        Call::Switch { container, to_standby } => {
            let Some(container) = task.containers.get_mut(container) else { return };
            if error.kind == EngineErrorKind::Unavailable {
                container.told_standby = None;
                task.pause_until = Some(context.now + PAUSE);
            } else {
                let hook = if *to_standby { "on-standby" } else { "on-resume" };
                container.hook_failure = message!(HookFailed { hook, detail: error.message });
            }
        }
        // It stays unexplained.
        Call::Examine { .. } => {}
    }
}

fn set_post_start(task: &mut Task, container: &str, state: PostStart) {
    if let Some(container) = task.containers.get_mut(container) {
        container.post_start = state;
    }
}

/// Whether it has ended, and the task goes on without waiting for its removal.
fn is_leftover(task: &Task, container: &str) -> bool {
    let has_ended = task.containers.get(container).is_some_and(|it| it.phase == Phase::Ended);
    has_ended && task.is_wanted() && may_come_back(task).is_none_or(|id| id != container)
}

fn doubt_if_uncertain(task: &mut Task, call: &Call, error: &EngineError) {
    if error.kind.is_uncertain() {
        doubt(task, call);
    }
}

fn doubt(task: &mut Task, call: &Call) {
    match call {
        Call::Create | Call::LookByName => task.prepare.name_doubted = true,
        Call::Start { container }
        | Call::Stop { container }
        | Call::Remove { container }
        | Call::Look { container }
        | Call::Diagnose { container }
        | Call::Remedy { container }
        | Call::PostStart { container }
        | Call::PreStop { container }
        | Call::Switch { container, .. }
        | Call::Examine { container } => task.doubt(container),
        Call::Pull => {}
    }
}

fn prepare_failed(
    task: &mut Task,
    error: &EngineError,
    context: &mut Context<'_>,
    judge: impl FnOnce(&mut Task, &Assignment) -> Failure,
) {
    let Some(assignment) = task.assignment.clone().filter(|_| task.is_wanted()) else { return };
    match judge(task, &assignment) {
        Failure::Retry(pause) => {
            task.retry_at = Some(context.now + pause);
            if !pause.is_zero() {
                task.observed.message = error.to_message();
            }
        }
        // What was made without an answer is looked for all the same: the task winds down, and nothing stays behind.
        Failure::Reject(message) => task.reject(message),
    }
}

/// Shows that the call is under way.
pub(crate) fn begun(task: &mut Task, call: &Call, now: Instant) {
    match call {
        Call::Pull => show(task, TaskState::Preparing, message!(PullingImage)),
        Call::Create => show(task, TaskState::Starting, Message::NONE),
        Call::Start { container } => {
            show(task, TaskState::Starting, Message::NONE);
            if task.spec().is_some_and(|spec| !spec.post_start.is_empty()) {
                set_post_start(task, container, PostStart::Pending);
            }
        }
        Call::Stop { container } | Call::PreStop { container } => {
            let unfit = task.is_wanted();
            if let Some(container) = task.containers.get_mut(container).filter(|c| c.phase == Phase::Running)
            {
                (container.unfit, container.stopped_for) = (unfit, container.fitness().1);
                container.pre_stopped = true;
            }
        }
        Call::Look { container } => {
            if let Some(container) = task.containers.get_mut(container) {
                container.overtaken = false;
            }
        }
        Call::Remedy { container } => {
            if let Some(container) = task.containers.get_mut(container) {
                container.remedied = Some(now);
            }
        }
        Call::Switch { container, to_standby } => {
            if let Some(container) = task.containers.get_mut(container) {
                container.told_standby = Some(*to_standby);
                if std::mem::take(&mut container.hook_failure) == task.observed.message {
                    task.observed.message = Message::NONE;
                }
            }
        }
        Call::Examine { container } => {
            if let Some(container) = task.containers.get_mut(container) {
                container.examined = true;
            }
        }
        Call::Diagnose { container } => {
            let unfit = task.is_wanted();
            if let Some(container) = task.containers.get_mut(container) {
                container.diagnosed = true;
                // Its signal may end it.
                (container.unfit, container.stopped_for) = (unfit, container.fitness().1);
            }
        }
        Call::Remove { .. } | Call::LookByName | Call::PostStart { .. } => {}
    }
}

/// Shows who pulls first.
pub(crate) fn waits_for_pull(task: &mut Task, others: Message) {
    task.observed.attempt = task.attempt;
    task.observed.state = TaskState::Preparing;
    task.observed.message = message!(WaitsForPull).because(others);
}

/// A further try keeps the message: it says why there had to be one.
fn show(task: &mut Task, state: TaskState, message: Message) {
    task.observed.attempt = task.attempt;
    if task.observed.state != state || task.observed.message.is(ReasonCode::WaitsForPull) {
        task.observed.state = state;
        task.observed.message = message;
    }
}
