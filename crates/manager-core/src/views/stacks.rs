//! Stacks as clients read them.

use std::collections::BTreeMap;

use control::stack::{drift, live};
use model::{
    access::identity::Identity,
    message,
    request::{
        ApiError, DeploymentView, Difference, DifferenceKind, ErrorCode, ServiceRow, ServiceView,
        StackDetails, StackView,
    },
    service::{Service, job::JobState},
    stack::{Deployment, DeploymentState, NAMESPACE, Stack, StackObjectKind, main_service},
    status::{Condition, ConditionType, Conditions, Message},
};
use store::Store;

use super::hidden::{explained_to, stack_explained_to};

/// The objects that a condition names.
const NAMED: usize = 10;

/// One stack with its details, or all stacks without.
///
/// # Errors
/// There is no stack of that name.
pub(super) fn stack_views<R: Iterator<Item = ServiceRow>>(
    store: &Store,
    name: Option<&str>,
    rows: impl FnOnce() -> R,
    service_view: impl Fn(&Service) -> ServiceView,
) -> Result<Vec<StackView>, ApiError> {
    let Some(name) = name else {
        let rows = Vec::from_iter(rows().filter(|row| live::is_declared(&row.service)));
        let mut members = BTreeMap::<&str, Vec<_>>::new();
        for (stack, row) in rows.iter().filter_map(|row| Some((row.service.spec.labels.get(NAMESPACE)?, row)))
        {
            members.entry(stack).or_default().push((&row.service, &row.conditions));
        }
        let stacks = live::names(store).into_iter().filter_map(|name| live::find(store, name));
        let view = |stack: &Stack| {
            summary(stack, members.get(&*stack.name).map_or(&[], Vec::as_slice), &differences(store, stack))
        };
        return Ok(stacks.map(|stack| view(&stack)).collect());
    };
    let stack = live::find(store, name)
        .ok_or_else(|| ApiError::new(ErrorCode::NotFound, message!(StackNotFound { stack: name })))?;
    let mut services = Vec::from_iter(live::services(store, name).map(service_view));
    services.sort_by(|one, other| one.service.spec.name.cmp(&other.service.spec.name));
    let (members, drift) =
        (Vec::from_iter(services.iter().map(|it| (&it.service, &it.conditions))), differences(store, &stack));
    let view = summary(&stack, &members, &drift);
    let publishing = services.iter().map(|it| &it.service).filter(|it| !it.spec.ports.is_empty());
    let port_problems =
        publishing.map(|it| (it.spec.name.clone(), control::problems_on_nodes(store, it))).collect();
    let deployments = stack.deployments.iter().map(deployment_view).collect();
    Ok(vec![StackView {
        deployments,
        details: Some(StackDetails { services, port_problems, drift: Some(drift) }),
        ..view
    }])
}

/// What `why` says of a stack: the state of its deployment, and why of its main service and of those that are not ready.
pub(super) fn explain_stack(
    store: &Store,
    identity: &Identity,
    name: &str,
    service_view: impl Fn(&Service) -> ServiceView,
) -> Vec<Message> {
    let Some(state) = control::explain_stack(store, name) else { return Vec::new() };
    let mut all = vec![stack_explained_to(store, identity, name, state)];
    let drift = store
        .stack(name)
        .filter(|it| !it.newest().progress.state.is_active())
        .map(|it| differences(store, it));
    all.extend(drifted(&drift.unwrap_or_default()));
    let is_of_interest =
        |it: &&Service| it.spec.name == main_service(name) || !service_view(it).conditions.is_ready();
    for service in live::services(store, name).filter(is_of_interest).take(NAMED) {
        let mut sentences = control::explain(store, &service.spec.name);
        explained_to(store, identity, &service.spec.name, &mut sentences);
        all.extend(sentences);
    }
    all
}

/// A stack that exists only as labels has nothing to differ from.
fn differences(store: &Store, stack: &Stack) -> Vec<Difference> {
    store.stack(&stack.name).map(|stack| drift(store, &stack.current().revision)).unwrap_or_default()
}

fn summary(stack: &Stack, members: &[(&Service, &Conditions)], drift: &[Difference]) -> StackView {
    let (newest, has_failed) =
        (stack.newest(), |it: &Service| it.job.as_ref().is_some_and(|job| job.state == JobState::Failed));
    let (state, revision) = (newest.progress.state, newest.revision.number);
    let deploying = message!(DeploymentIs { stack: stack.name, revision, state });
    let names = |wanted: &dyn Fn(&Service, &Conditions) -> bool| {
        Vec::from_iter(
            members.iter().filter(|(it, conditions)| wanted(it, conditions)).map(|(it, _)| &*it.spec.name),
        )
    };
    // The job for which a deployment was rolled back stays only for its logs.
    let mut unready = names(&|it, conditions| {
        !conditions.is_ready() && !(has_failed(it) && state == DeploymentState::RolledBack)
    });
    let missing = drift
        .iter()
        .filter(|it| it.kind == DifferenceKind::Create && it.object.kind == StackObjectKind::Service);
    let services = members.len() + missing.clone().count();
    unready.extend(missing.map(|it| &*it.object.name));
    let not_ready =
        |names: &[&str]| Message::from(listed(names).map(|services| message!(ServicesNotReady { services })));
    let degraded = not_ready(&names(&|_, conditions| conditions.is_degraded()));
    let drifted = Message::from(drifted(drift));
    let unless_active = |message: Message| if state.is_active() { deploying.clone() } else { message };
    let (progressing, drifted) = (state.is_progressing().then(|| deploying.clone()), unless_active(drifted));
    let conditions = [
        Condition::ready(unless_active(not_ready(&unready))),
        Condition::new(ConditionType::Progressing, progressing.is_some(), progressing.into()),
        Condition::new(ConditionType::Degraded, !degraded.is_empty(), degraded),
        Condition::new(ConditionType::Synced, drifted.is_empty(), drifted),
    ];
    let count = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
    StackView {
        name: stack.name.clone(),
        revision: stack.current().revision.number,
        last_good: stack.last_good().map(|it| it.revision.number),
        services: count(services),
        as_declared: count(
            names(&|it, conditions| {
                !conditions.is_degraded()
                    && !has_failed(it)
                    && drift.iter().all(|other| other.object.name != it.spec.name)
            })
            .len(),
        ),
        conditions: Conditions(conditions.into()),
        deployments: vec![deployment_view(newest)],
        details: None,
    }
}

fn drifted(drift: &[Difference]) -> Option<Message> {
    listed(&Vec::from_iter(drift.iter().map(|it| &*it.object.name)))
        .map(|objects| message!(StackDrifted { objects }))
}

fn listed(names: &[&str]) -> Option<String> {
    let more = if names.len() > NAMED { format!(" and {} more", names.len() - NAMED) } else { String::new() };
    (!names.is_empty()).then(|| names[..names.len().min(NAMED)].join(", ") + &more)
}

fn deployment_view(Deployment { revision, progress, .. }: &Deployment) -> DeploymentView {
    let images =
        revision.services.iter().map(|it| (it.spec.name.clone(), it.spec.template.container.image.clone()));
    DeploymentView {
        revision: revision.number,
        by: revision.by.clone(),
        trigger: revision.cause.clone(),
        created: revision.at,
        changes: revision.changes.iter().cloned().collect(),
        started: progress.started,
        ended: progress.ended,
        state: progress.state,
        message: progress.message.clone(),
        failed: progress.failure.as_ref().map(|failure| failure.service.clone()),
        changed: progress.steps.keys().cloned().collect(),
        changed_crons: progress.crons.iter().cloned().collect(),
        images: images.collect(),
        warnings: progress.notes.clone(),
    }
}
