//! What agents observed.
//!
//! An agent may be wrong, late or hostile: it speaks only of tasks that its node holds, under its present registration; an
//! ended task stays ended; an older attempt never hides a newer one; and what it says is cut to a size.

use model::service::task::MAX_LISTENING;
use model::{
    command::Answer,
    id::NodeId,
    message,
    node::{Incarnation, session::TaskReport},
    service::{
        storage::Storage,
        task::{Attempt, Exit, Health, MAX_ATTEMPTS_KEPT, Observed, STEADY_RUN, Task, TaskState},
    },
    status::Message,
};

use crate::{intern::Texts, requests::Outcome, write::Writer};

/// Bytes kept of any text of a report: enough for an engine's error, and a bound on what a node can make all managers keep.
const MAX_TEXT: usize = 512;
/// Addresses kept: more than any container may have.
const MAX_NETWORKS: usize = 16;
/// Anonymous volumes and network mounts kept: more than any service may mount.
const MAX_MOUNTS: usize = 256;
/// Bound ports kept: more than any service may publish.
const MAX_PORTS: usize = 256;

impl Writer<'_> {
    pub(super) fn observe(
        &mut self,
        node: NodeId,
        incarnation: Incarnation,
        reports: &[TaskReport],
    ) -> Outcome {
        if self.known(node)?.incarnation == incarnation {
            for report in reports {
                self.observe_task(node, report);
            }
        }
        Ok(Answer::Done)
    }

    fn observe_task(&mut self, node: NodeId, report: &TaskReport) {
        let Some(old) = self.store.tasks.get(&report.task).cloned() else { return };
        if old.node != Some(node)
            || old.observed.state.is_terminal()
            || report.observed.state == TaskState::Pending
            || report.observed.attempt < old.observed.attempt
        {
            return;
        }
        let observed = clip(&report.observed, &mut self.store.images);
        if !old.is_changed_by(&observed) {
            return;
        }
        let mut task = (*old).clone();
        let before = std::mem::replace(&mut task.observed, observed);
        self.stamp(&mut task, &before);
        if !task.observed.container.is_empty() {
            task.inherited.unconfirmed = None;
        } else if task.is_held_since_restore() {
            task.mark_unconfirmed();
        }
        let (now, then) = (&task.observed, &before);
        if (now.state, now.health, now.attempt) != (then.state, then.health, then.attempt) {
            let message = describe(now);
            self.task_event(&task, message);
        }
        self.put_task(task);
    }

    /// Since when the state holds and the process is healthy: of the same attempt it goes on, another begins anew.
    fn stamp(&self, task: &mut Task, before: &Observed) {
        let same_attempt = task.observed.attempt == before.attempt;
        if task.observed.state != before.state || !same_attempt {
            if before.state == TaskState::Running && self.at.since(task.since) >= STEADY_RUN {
                task.failing_since = None;
            }
            task.since = self.at;
        }
        if task.observed.restarts > before.restarts || task.observed.state == TaskState::Rejected {
            task.failing_since.get_or_insert(self.at);
        }
        task.healthy_since = match task.observed.is_healthy() {
            false => None,
            true => task.healthy_since.filter(|_| same_attempt).or(Some(self.at)),
        };
        let unfit = matches!(task.observed.health, Health::Unhealthy | Health::Unready);
        let same = same_attempt && task.observed.health == before.health;
        task.unfit_since = match unfit && task.observed.state == TaskState::Running {
            false => None,
            true => task.unfit_since.filter(|_| same).or(Some(self.at)),
        };
        task.generation = self.generation;
    }
}

fn describe(observed: &Observed) -> Message {
    // That of the attempt before says nothing of this one.
    let has_begun_anew = matches!(observed.state, TaskState::Starting | TaskState::Running);
    match &observed.exit {
        Some(exit) if observed.message.is_empty() && !has_begun_anew => {
            if exit.oom {
                message!(ExitCodeOutOfMemory { code: exit.code })
            } else {
                message!(ExitCode { code: exit.code })
            }
        }
        _ => observed.message.clone(),
    }
}

fn clip(observed: &Observed, images: &mut Texts) -> Observed {
    let attempts = observed.attempts.len().saturating_sub(MAX_ATTEMPTS_KEPT);
    Observed {
        state: observed.state,
        health: observed.health,
        attempt: observed.attempt,
        restarts: observed.restarts,
        container: clip_text(&observed.container),
        image: images.share(clipped(&observed.image)),
        message: observed.message.clipped(MAX_TEXT),
        exit: observed.exit.as_deref().map(clip_exit).map(Box::new),
        attempts: observed.attempts[attempts..].iter().map(clip_attempt).collect(),
        ports: observed.ports.iter().take(MAX_PORTS).copied().collect(),
        addresses: observed.addresses.iter().take(MAX_NETWORKS).copied().collect(),
        storage: observed.storage.as_deref().map(clip_storage).map(Box::new),
        changed_data: observed.changed_data,
        listening: observed.listening.clone().filter(|ports| ports.len() <= MAX_LISTENING),
    }
}

fn clip_storage(storage: &Storage) -> Storage {
    let volumes = storage.volumes.iter().take(MAX_MOUNTS);
    Storage {
        volumes: volumes.map(|(target, name)| (clip_text(target), clip_text(name))).collect(),
        network: storage.network.iter().take(MAX_MOUNTS).map(|target| clip_text(target)).collect(),
    }
}

fn clip_attempt(attempt: &Attempt) -> Attempt {
    Attempt {
        number: attempt.number,
        container: clip_text(&attempt.container),
        ran: attempt.ran,
        startup: attempt.startup,
        exit: clip_exit(&attempt.exit),
    }
}

fn clip_exit(exit: &Exit) -> Exit {
    Exit { code: exit.code, oom: exit.oom, message: exit.message.clipped(MAX_TEXT) }
}

fn clip_text(text: &str) -> String {
    clipped(text).to_owned()
}

fn clipped(text: &str) -> &str {
    &text[..text.floor_char_boundary(MAX_TEXT)]
}
