//! What of an answer is for some readers only: the values of environment variables, where passwords
//! lie, are shown to those who may change what has them. Everybody else reads the names. The same
//! holds for passwords of mounts and paths of webhooks. What messages quote of a container's output
//! is shown to those who may read its logs.

use std::sync::Arc;

use model::{
    access::UserRole,
    alert::AlertView,
    container::ContainerSpec,
    cron::Cron,
    event::{Event, EventKind},
    hidden::{HIDDEN, hide_output},
    identity::Identity,
    release::Release,
    request::{NodeView, Response, ServiceView, Waiting},
    service::{Service, ServiceSpec, TaskTemplate},
    task::Task,
    validate::DOCKER_LABEL,
};
use store::Store;

use crate::{
    access::{Person, roles},
    deployer::narrowed,
};

/// An answer as an identity may read it. Whatever holds a declaration passes here.
pub(crate) fn shown_to(store: &Store, identity: &Identity, mut response: Response) -> Response {
    let roles = roles(store, identity).unwrap_or_default();
    let person = Person { store, identity, roles: &roles };
    if let Some(reader) = Reader::of(&person) {
        reader.answer(&mut response);
    }
    let sees_all = || person.is(&UserRole::Admin) || matches!(identity, Identity::Manager(_));
    match response {
        Response::Service(view) if matches!(identity, Identity::Deployer { .. }) => {
            Response::Service(Box::new(narrowed(*view)))
        }
        Response::Service(view) if !person.may_change(&view.service) => {
            Response::Service(Box::new(ServiceView { service: without_values(view.service), ..*view }))
        }
        Response::Services(mut rows) => {
            for row in rows.iter_mut().filter(|row| !person.may_change(&row.service)) {
                row.service = without_values(row.service.clone());
            }
            Response::Services(rows)
        }
        Response::Crons(mut crons) => {
            let others = crons.iter_mut().filter(|cron| !person.may_change_cron(cron));
            others.for_each(conceal_cron);
            Response::Crons(crons)
        }
        Response::Alerts(mut views) if !sees_all() => {
            views.iter_mut().for_each(conceal_alert);
            Response::Alerts(views)
        }
        Response::LoginMethods(mut views) if !sees_all() => {
            let problems = views.iter_mut().filter_map(|view| view.said.as_mut()?.problem.as_mut());
            problems
                .for_each(|problem| "it could not judge the last login; admins see why".clone_into(problem));
            Response::LoginMethods(views)
        }
        response => response,
    }
}

/// Why something is as it is, as an identity may read it.
pub(crate) fn explained_to(store: &Store, identity: &Identity, of: &str, sentences: &mut [String]) {
    let roles = roles(store, identity).unwrap_or_default();
    if let Some(reader) = Reader::of(&Person { store, identity, roles: &roles }) {
        sentences.iter_mut().for_each(|sentence| reader.message(of, sentence));
    }
}

/// A user who may read the logs of some services only.
struct Reader<'a>(&'a Person<'a>);

impl<'a> Reader<'a> {
    /// A pipeline asks about its own service only, and has to say why its release has failed.
    fn of(person: &'a Person<'a>) -> Option<Self> {
        let is_user = !matches!(person.identity, Identity::Manager(_) | Identity::Deployer { .. });
        (is_user && !person.reads_all_logs()).then_some(Self(person))
    }

    fn answer(&self, response: &mut Response) {
        let node = |view: &mut NodeView| view.tasks.iter_mut().for_each(|task| self.task(task));
        match response {
            Response::Services(rows) => rows.iter_mut().for_each(|row| self.service(&mut row.service)),
            Response::Service(view) => {
                self.service(&mut view.service);
                view.tasks.iter_mut().for_each(|task| self.task(task));
            }
            Response::Tasks(rows) => rows.iter_mut().for_each(|row| self.task(&mut row.task)),
            Response::Nodes(views) => views.iter_mut().for_each(node),
            Response::Node(view) => node(view),
            Response::Crons(crons) => {
                for Cron { spec, runs, .. } in crons {
                    runs.iter_mut().for_each(|run| self.message(&spec.name, &mut run.message));
                }
            }
            Response::Status(status) => status.waiting.iter_mut().for_each(|it| self.waiting(it)),
            Response::Events(events) => events.iter_mut().for_each(|event| self.event(event)),
            _ => {}
        }
    }

    fn service(&self, service: &mut Service) {
        let Service { id, rollout, job, releases, .. } = service;
        let rollout = rollout.iter_mut().map(|rollout| &mut rollout.message);
        let job = job.iter_mut().map(|job| &mut job.message);
        let releases = releases.iter_mut().filter(|release| !release.message.is_empty());
        for message in rollout.chain(job).chain(releases.map(|it| &mut Arc::make_mut(it).message)) {
            self.message(*id, message);
        }
    }

    fn task(&self, Task { id, observed, .. }: &mut Task) {
        let attempts = observed.attempts.iter_mut().map(|attempt| &mut attempt.exit);
        let exits = attempts.chain(observed.exit.as_deref_mut()).map(|exit| &mut exit.message);
        exits.chain([&mut observed.message]).for_each(|message| self.message(*id, message));
    }

    fn waiting(&self, waiting: &mut Waiting) {
        let of = match waiting.subject() {
            ("service" | "job" | "cron", name) => name.to_owned(),
            // Whoever lists volumes reads why a backup has failed.
            ("volume", _) => return,
            _ => String::new(),
        };
        self.message(of, &mut waiting.why);
    }

    fn event(&self, Event { kind, message, .. }: &mut Event) {
        match kind {
            EventKind::Task { id, .. } if self.0.store.task(*id).is_some() => self.message(*id, message),
            EventKind::Task { service, .. }
            | EventKind::Rollout { service, .. }
            | EventKind::Service { id: service, .. } => self.message(*service, message),
            _ => hide_output(message),
        }
    }

    /// Rights are looked up only for the few messages that quote something.
    fn message(&self, of: impl ToString, message: &mut String) {
        let mut shown = message.clone();
        hide_output(&mut shown);
        if shown != *message && !self.0.reads_logs(&of.to_string()) {
            *message = shown;
        }
    }
}

fn without_values(mut service: Service) -> Service {
    conceal_spec(&mut service.spec);
    service.previous.iter_mut().for_each(conceal_spec);
    service.templates.values_mut().for_each(conceal_template);
    for release in &mut service.releases {
        let Release { spec, .. } = Arc::make_mut(release);
        conceal_spec(spec);
    }
    service
}

/// Whoever knows the path of a webhook can usually write to it.
fn conceal_alert(view: &mut AlertView) {
    let url = &mut view.alert.spec.url;
    let Some((host, path)) = url.strip_prefix("https://").and_then(|rest| rest.split_once(['/', '?'])) else {
        return;
    };
    if !path.is_empty() {
        view.problem = view.problem.replace(&*url, host);
        *url = format!("https://{host}/{HIDDEN}");
    }
}

fn conceal_cron(cron: &mut Cron) {
    conceal_spec(&mut Arc::make_mut(&mut cron.spec).job);
}

fn conceal_spec(spec: &mut Arc<ServiceSpec>) {
    if may_hide(&spec.template.container) {
        let spec = Arc::make_mut(spec);
        conceal(&mut spec.template.container);
        // Earlier builds kept the values in the one, and guesses can be tested against the other.
        spec.labels.retain(|key, _| key != DOCKER_LABEL && key != model::stack::DIGEST);
    }
}

fn conceal_template(template: &mut Arc<TaskTemplate>) {
    if may_hide(&template.container) {
        conceal(&mut Arc::make_mut(template).container);
    }
}

fn may_hide(container: &ContainerSpec) -> bool {
    !container.env.is_empty() || container.mounts.iter().any(|mount| mount.source.concealed() != mount.source)
}

fn conceal(container: &mut ContainerSpec) {
    container.env.values_mut().for_each(|value| HIDDEN.clone_into(value));
    container.mounts.iter_mut().for_each(|mount| mount.source = mount.source.concealed());
}
