//! Filters every response by the caller's roles.
//!
//! Teams and beamlines get the [redacted](crate::views::redact) view of other teams' objects. Viewers read
//! all declarations, but not the values of variables, the passwords of mounts or the contents of
//! configs. Only admins read the paths of webhooks.

use std::sync::Arc;

use model::{
    access::{UserRole, hidden::HIDDEN, identity::Identity},
    cluster::alert::AlertView,
    message,
    request::{Difference, ItemView, Response, ServiceView},
    service::{Service, ServiceSpec, TaskTemplate, container::ContainerSpec, cron::Cron, release::Release},
    status::Message,
    validate::DOCKER_LABEL,
};
use store::{Owner, Store};

use crate::{
    access::{Person, roles},
    views::{deployer::narrowed, redact::Redactor},
};

/// An answer as an identity may read it. Whatever holds a declaration passes here.
pub(crate) fn shown_to(store: &Store, identity: &Identity, mut response: Response) -> Response {
    let roles = roles(store, identity).unwrap_or_default();
    let person = Person { store, identity, roles: &roles };
    if let Some(redactor) = Redactor::of(&person) {
        redactor.response(&mut response);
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
        Response::Stacks(mut views) if matches!(identity, Identity::Deployer { .. }) => {
            for details in views.iter_mut().filter_map(|view| view.details.as_mut()) {
                (details.services, details.drift) =
                    (details.services.drain(..).map(narrowed).collect(), None);
            }
            Response::Stacks(views)
        }
        // A token that may deploy a stack may also compare it.
        plan @ Response::StackPlan(_) if matches!(identity, Identity::Deployer { .. }) => plan,
        Response::Stacks(mut views) => {
            for details in views.iter_mut().filter_map(|view| view.details.as_mut()) {
                for view in details.services.iter_mut().filter(|view| !person.may_change(&view.service)) {
                    view.service = without_values(view.service.clone());
                }
                details
                    .drift
                    .iter_mut()
                    .flatten()
                    .for_each(|difference| conceal_difference(&person, difference));
            }
            Response::Stacks(views)
        }
        Response::StackPlan(mut plan) => {
            plan.differences.iter_mut().for_each(|difference| conceal_difference(&person, difference));
            Response::StackPlan(plan)
        }
        Response::Crons(mut crons) => {
            let others = crons.iter_mut().filter(|cron| !person.may_change_cron(cron));
            others.for_each(conceal_cron);
            Response::Crons(crons)
        }
        Response::Item(view) if view.value.is_some() && !person.has_item(&view.spec) => {
            Response::Item(Box::new(ItemView { value: None, hidden: true, ..*view }))
        }
        Response::Alerts(mut views) if !sees_all() => {
            let is_own = |view: &AlertView| {
                view.alert.spec.team.clone().is_some_and(|team| person.is(&UserRole::Team(team)))
            };
            views.iter_mut().filter(|view| !is_own(view)).for_each(conceal_alert);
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
pub(crate) fn explained_to(store: &Store, identity: &Identity, of: &str, sentences: &mut Vec<Message>) {
    let roles = roles(store, identity).unwrap_or_default();
    if let Some(redactor) = Redactor::of(&Person { store, identity, roles: &roles }) {
        redactor.explanation(of, sentences);
    }
}

/// The state of a stack's deployment, as an identity may read it.
pub(crate) fn stack_explained_to(store: &Store, identity: &Identity, stack: &str, state: Message) -> Message {
    let roles = roles(store, identity).unwrap_or_default();
    let person = Person { store, identity, roles: &roles };
    if Redactor::of(&person).is_none() || person.reads_stack(stack) {
        state
    } else {
        message!(OfOtherTeam { name: stack })
    }
}

fn conceal_difference(person: &Person<'_>, Difference { specs, crons, .. }: &mut Difference) {
    if let Some((live, wanted)) = specs.as_mut().filter(|(live, _)| !person.may_change_owned(Owner::of(live)))
    {
        [live, wanted].into_iter().for_each(conceal_spec);
    }
    if let Some((live, wanted)) = crons
        && !person.may_change_owned(Owner::of_cron(live.as_ref().unwrap_or(wanted)))
    {
        live.iter_mut().chain([wanted]).for_each(|cron| conceal_spec(&mut Arc::make_mut(cron).job));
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
        spec.labels.retain(|key, _| key != DOCKER_LABEL && key != model::legacy::STACK_DIGEST);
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
