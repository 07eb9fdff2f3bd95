//! Filters every response by the caller's roles.
//!
//! Teams and beamlines get the [redacted](crate::views::redact) view of other teams' objects. Viewers read
//! all declarations, but not the values of variables, the passwords of mounts or the contents of
//! configs. Only admins read the paths of webhooks.

use std::sync::Arc;

use model::{
    access::{UserRole, hidden::HIDDEN, identity::Identity},
    cluster::alert::AlertView,
    request::{ItemView, Response, ServiceView},
    service::{Service, ServiceSpec, TaskTemplate, container::ContainerSpec, cron::Cron, release::Release},
    status::Message,
    validate::DOCKER_LABEL,
};
use store::Store;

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
        Response::Crons(mut crons) => {
            let others = crons.iter_mut().filter(|cron| !person.may_change_cron(cron));
            others.for_each(conceal_cron);
            Response::Crons(crons)
        }
        Response::Item(view) if view.value.is_some() && !person.has_item(&view.spec) => {
            Response::Item(Box::new(ItemView { value: None, hidden: true, ..*view }))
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
pub(crate) fn explained_to(store: &Store, identity: &Identity, of: &str, sentences: &mut Vec<Message>) {
    let roles = roles(store, identity).unwrap_or_default();
    if let Some(redactor) = Redactor::of(&Person { store, identity, roles: &roles }) {
        redactor.explanation(of, sentences);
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
