//! Which tasks must leave their node: it is drained, or its labels no longer meet the service's constraints.

use model::{
    message,
    node::{Availability, NodeState},
    service::{ReleaseResult, Service, TemplateVersion, placement::Constraint, task::Task},
    status::Message,
};
use store::Store;

use crate::{home, reconcile::slot::node_of};

/// Why the task must leave its node; `None` when it may stay. A node that cannot be heard is not judged.
pub(crate) fn must_leave(store: &Store, service: &Service, task: &Task) -> Option<Message> {
    let node = node_of(store, task)?;
    if node.state == NodeState::Down {
        return None;
    }
    if node.spec.availability == Availability::Drain {
        return Some(message!(NodeDrained { node: node.facts.hostname }));
    }
    if let Some(why) = home::moved(store, service, task) {
        return Some(why);
    }
    // Elsewhere it would begin without its data.
    if home::keeps(service, task) {
        return None;
    }
    let broken = constraints(store, service, task)?.find(|it| !it.admits(node))?;
    Some(message!(ConstraintNoLongerMet { node: node.facts.hostname, constraint: broken }))
}

/// Those that a task is held to: the new ones, if it was let stay when they changed.
pub(crate) fn constraints<'s>(
    store: &Store,
    service: &'s Service,
    task: &Task,
) -> Option<impl Iterator<Item = &'s Constraint> + use<'s>> {
    let own = template(store, service, task);
    // A release that has dropped one may have replaced no task, and lie several releases back.
    let done = service.releases.iter().rfind(|it| it.result == ReleaseResult::Done);
    let later = done.filter(|it| it.number > own).map(|it| &it.spec.template.placement.constraints);
    let all = service.template_of(own)?.placement.constraints.iter();
    Some(all.filter(move |constraint| later.is_none_or(|later| later.contains(constraint))))
}

/// The template whose placement counts for a task, and for its successor on another node.
pub(crate) fn template(store: &Store, service: &Service, task: &Task) -> TemplateVersion {
    if store.is_current(task) { service.template } else { last_placed(service, task.template) }
}

/// An older version as it was placed before the present release: one in between may have changed
/// only its placement, and replaced no task.
pub(crate) fn last_placed(service: &Service, version: TemplateVersion) -> TemplateVersion {
    let stands_for_it = |from: &TemplateVersion| {
        let both = service.template_of(version).zip(service.template_of(*from));
        (*from > version && service.pins.get(from) == service.pins.get(&version))
            && service.release(*from).is_some_and(|release| release.result == ReleaseResult::Done)
            && both.is_some_and(|(own, later)| own != later && own.differs_in_placement_at_most(later))
    };
    service.rollout.as_ref().and_then(|rollout| rollout.from).filter(stands_for_it).unwrap_or(version)
}
