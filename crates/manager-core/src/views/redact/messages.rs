//! Status messages about other teams' objects.
//!
//! Engines, probes and hooks write them, and they can quote anything that was declared or printed.
//! So a message is hidden as a whole from callers who may not read the logs of its subject.

use std::{mem::take, sync::Arc};

use model::{
    access::{
        hidden::{HIDDEN, hide_output},
        share::ResourceKind,
    },
    event::{Event, EventKind, ObjectChange, ServiceChange},
    message,
    node::{Availability, Node},
    request::{PolicyVerdict, Waiting},
    service::{
        Service,
        task::{Observed, Task},
    },
    status::{Message, SubjectKind},
};

use super::Redactor;

impl Redactor<'_> {
    /// Redacts the answer to `why`.
    pub(crate) fn explanation(&self, of: &str, sentences: &mut Vec<Message>) {
        let (person, store) = (self.person, self.person.store);
        let cron = store.cron_by_name(of);
        let is_workload =
            cron.is_some() || store.resolve_service(of).is_ok() || store.resolve_task(of).is_ok();
        if !is_workload && self.is_foreign_drain(of) {
            *sentences = vec![message!(AboutNode { node: of, why: message!(ForeignDrain) })];
        } else if !is_workload {
            sentences.iter_mut().for_each(hide_output);
        } else if !person.reads_logs(of) || cron.is_some_and(|cron| !person.may_change_cron(cron)) {
            *sentences = vec![message!(OfOtherTeam { name: of })];
        }
    }

    pub(super) fn service_messages(&self, service: &mut Service) {
        if self.person.reads_logs(&service.id.to_string()) {
            return;
        }
        let Service { rollout, job, releases, .. } = service;
        rollout.iter_mut().for_each(|rollout| hide(&mut rollout.message));
        job.iter_mut().for_each(|job| hide(&mut job.message));
        releases.iter_mut().for_each(|release| hide(&mut Arc::make_mut(release).message));
    }

    pub(super) fn task(&self, task: &mut Task) {
        if self.person.reads_logs_of_task(task) {
            return;
        }
        let Task { observed, pending, faulted, .. } = task;
        // An allow-list, as for declarations: agents also report paths of the container.
        *observed = Observed {
            state: observed.state,
            health: observed.health,
            attempt: observed.attempt,
            restarts: observed.restarts,
            container: take(&mut observed.container),
            image: observed.image.clone(),
            message: take(&mut observed.message),
            exit: observed.exit.take(),
            attempts: take(&mut observed.attempts),
            ports: take(&mut observed.ports),
            addresses: take(&mut observed.addresses),
            ..Observed::default()
        };
        let attempts = observed.attempts.iter_mut().map(|attempt| &mut attempt.exit);
        attempts.chain(observed.exit.as_deref_mut()).for_each(|exit| hide(&mut exit.message));
        hide(&mut observed.message);
        // Whoever knows the name of an anonymous volume could mount it.
        observed.storage = None;
        faulted.iter_mut().for_each(|fault| hide(&mut fault.message));
        if let Some(pending) = pending {
            hide(&mut pending.message);
            pending.filters.clear();
        }
    }

    pub(super) fn waiting(&self, waiting: &mut Waiting) {
        let name = &waiting.object.name;
        let is_readable = match waiting.object.kind {
            SubjectKind::Service | SubjectKind::Job => self.person.reads_logs(name),
            SubjectKind::Stack => self.person.reads_stack(name),
            SubjectKind::Cron => self.owns_cron(name),
            SubjectKind::Volume => self.owns(ResourceKind::Volume, name),
            SubjectKind::Node if self.is_foreign_drain(name) => return waiting.why = message!(ForeignDrain),
            _ => return hide_output(&mut waiting.why),
        };
        if !is_readable {
            hide(&mut waiting.why);
        }
    }

    pub(super) fn event(&self, Event { kind, message, .. }: &mut Event) {
        let (person, store) = (self.person, self.person.store);
        let is_readable = match kind {
            _ if message.is_empty() => return,
            EventKind::Task { id, service, .. } => match store.task(*id) {
                Some(task) => person.reads_logs_of_task(task),
                None => person.reads_logs(&service.to_string()),
            },
            EventKind::Stack { name, .. } => person.reads_stack(name),
            EventKind::Rollout { service, .. } => person.reads_logs(&service.to_string()),
            // The state machine composes all but those of rollbacks from names and numbers.
            EventKind::Service { id, change, .. } => {
                *change != ObjectChange::Updated
                    || ServiceChange::of(message).is_some()
                    || person.reads_logs(&id.to_string())
            }
            _ => return hide_output(message),
        };
        if !is_readable {
            hide(message);
        }
    }

    /// A breach quotes the declaration; the name of its rule stays.
    pub(super) fn policy_verdict(&self, verdict: &mut PolicyVerdict) {
        let name = &verdict.object.name;
        let is_own = match verdict.object.kind {
            SubjectKind::Service | SubjectKind::Job => {
                self.person.store.service_by_name(name).is_some_and(|service| self.person.may_change(service))
            }
            SubjectKind::Cron => self.owns_cron(name),
            // Sums of quotas.
            _ => true,
        };
        for breach in verdict.refusal.breaches.iter_mut().filter(|_| !is_own) {
            hide_text(&mut breach.message);
            hide_text(&mut breach.ask);
        }
    }

    /// What delays a drain is told with the directories and errors of other teams' replicas.
    fn is_foreign_drain(&self, node: &str) -> bool {
        let is_hidden = |node: &&Node| {
            let mut tasks = self.person.store.tasks_on_node(node.id);
            (node.spec.availability == Availability::Drain && !self.person.reads_logs_on(node))
                && tasks.any(|it| !it.observed.state.is_terminal() && !self.person.reads_logs_of_task(it))
        };
        self.person.store.resolve_node(node).ok().filter(is_hidden).is_some()
    }

    fn owns_cron(&self, name: &str) -> bool {
        self.person.store.cron_by_name(name).is_some_and(|cron| self.person.may_change_cron(cron))
    }
}

pub(super) fn hide(message: &mut Message) {
    if !message.is_empty() {
        *message = message!(Hidden);
    }
}

pub(super) fn hide_text(text: &mut String) {
    if !text.is_empty() {
        HIDDEN.clone_into(text);
    }
}
