//! What a member of one team creates belongs to that team, without a label in the request.

use std::{collections::BTreeMap, sync::Arc};

use control::stack::live;
use model::{
    access::{Scope, UserRole, identity::Identity},
    cluster::Object,
    request::Request,
    service::{ServiceSpec, cron::CronSpec},
    stack::StackAction,
};
use store::{Owner, Store};

use crate::access::{roles, token_team};

/// Gives the objects of a request to the caller's team, where the request names no other.
pub(super) fn add_team_label(store: &Store, identity: &Identity, request: &mut Request) {
    if request.is_read() && !matches!(request, Request::Stack(_)) {
        return;
    }
    let team = only_team(store, identity);
    if let Request::Put { object, .. } = request {
        let stack = match object {
            Object::DeployToken { spec, .. } => spec.stack.as_ref(),
            Object::DeployBinding(spec) => spec.stack.as_ref(),
            _ => None,
        };
        let owner = team.clone().or_else(|| team_of_stack(store, stack?));
        if let Some(unnamed @ None) = object.team_mut() {
            *unnamed = owner;
        }
    }
    let Some(Scope::Label(team)) = team else { return };
    let add = |labels: &mut BTreeMap<String, String>| {
        labels.entry(team.key.clone()).or_insert_with(|| team.value.clone());
    };
    let to_service = |spec: &mut ServiceSpec| add(&mut spec.labels);
    let to_cron = |spec: &mut CronSpec| to_service(Arc::make_mut(&mut spec.job));
    match request {
        Request::CreateService(spec) | Request::UpdateService { spec, .. } => to_service(Arc::make_mut(spec)),
        Request::Put { object: Object::Cron(spec), .. } => to_cron(Arc::make_mut(spec)),
        Request::Put { object: Object::Network(spec), .. } => add(&mut spec.labels),
        Request::Put { object: Object::Item { spec, .. }, .. } => add(&mut spec.labels),
        Request::Stack(stack) => {
            let StackAction::Deploy { spec, .. } = &mut stack.action else { return };
            spec.services.iter_mut().for_each(to_service);
            spec.crons.iter_mut().for_each(to_cron);
            spec.networks.iter_mut().for_each(|network| add(&mut network.labels));
            spec.items.iter_mut().for_each(|item| add(&mut item.spec.labels));
        }
        _ => {}
    }
}

/// The caller's team; `None` for an operator, and for a member of no team or of several.
fn only_team(store: &Store, identity: &Identity) -> Option<Scope> {
    let mut roles = roles(store, identity).ok()?;
    roles.retain(|role| matches!(role, UserRole::Admin | UserRole::Operator | UserRole::Team(_)));
    match &roles[..] {
        [UserRole::Team(team)] => Some(team.clone()),
        _ => token_team(store, identity),
    }
}

/// The first team that has all services of a stack.
fn team_of_stack(store: &Store, stack: &str) -> Option<Scope> {
    let services = Vec::from_iter(live::services(store, stack).map(|service| Owner::of(&service.spec)));
    let has_all = |team: &&Scope| matches!(team, Scope::Label(_)) && services.iter().all(|it| it.is_in(team));
    store.teams().filter(|_| !services.is_empty()).find(has_all).cloned()
}
