//! Replicas of the release before, kept beside their successors for a while: a rollback changes routes and starts nothing.
//!
//! Flow: when a start-first replacement has become good, [`park`] keeps the old task where that is safe; [`look`] has it back when its
//! contents are wanted again, and ends it when its time is over, the next release has come, or somebody needs its place.
//!
//! Guarantees: a task that stands by fills no slot and takes no requests. It is never in the way: a task that finds no room ends
//! those that could make some, and where nodes have less memory than their containers were promised, those that stand by go first.

use std::collections::BTreeMap;

use model::{
    command::Decision,
    message, policy,
    service::{
        RolloutState, Service, Slot, TaskTemplate, TemplateVersion, UpdateOrder,
        task::{PendingReason, Task},
    },
    status::Message,
    time::ClusterTime,
};

use crate::{
    enforce, home,
    home::Home,
    pass::{Key, Pass},
    reconcile::slot::{SlotTasks, has_engine, is_healthy, node_of},
    room,
    routes::is_ingress,
    scheduler::{
        Want,
        filter::{candidates, is_short},
        load::host_ports,
        refusal,
    },
    slots::keeps_its_own,
    volumes::local_data::Pin,
};

/// Keeps a task that its successor has replaced, if a way back may need it and it costs nobody anything. Otherwise it is to be stopped.
pub(crate) fn park(pass: &mut Pass<'_>, service: &Service, old: &Task, successor: &Task) -> bool {
    let Some(template) = service.template_of(old.template) else { return false };
    // What a rollback leaves is not wanted back.
    let returns = service.rollout.as_ref().is_some_and(|rollout| rollout.state == RolloutState::RollingBack);
    // On one node, the two would go on writing to the slot's anonymous volumes.
    let shares_volumes = old.node == successor.node && !old.storage().volumes.is_empty();
    let keeps = !returns
        && !shares_volumes
        && service.spec.keeps_standby_of(&template.container)
        && is_healthy(pass.store, old)
        && has_connections(pass, service, service.rollout_policy().parallelism.into())
        && end(pass, service, old).is_ok();
    if keeps {
        pass.act(old.service, old.slot);
        let (id, expected, service) = (old.id, old.generation, service.generation);
        pass.decisions.push(Decision::ParkTask { id, expected, service, successor: successor.id });
    }
    keeps
}

/// Looks at what stands by in a slot; whether something was decided.
pub(crate) fn look(pass: &mut Pass<'_>, service: &Service, slot: Slot, tasks: &SlotTasks<'_>) -> bool {
    if tasks.standby.is_empty() {
        pass.soft.standby.remove(&(service.id, slot));
        return false;
    }
    for task in &tasks.standby {
        match end(pass, service, task) {
            Err(reason) => pass.stop(task, reason),
            Ok(_) if is_wanted(pass, service, slot, tasks, task) => {
                if let Some(waiting) = tasks.active.iter().find(|active| active.node.is_none()) {
                    pass.stop(waiting, message!(StandbyRecalled));
                    return true;
                }
                pass.act(service.id, slot);
                let (id, expected, service) = (task.id, task.generation, service.generation);
                let alongside = tasks.active.first().map(|active| active.id);
                pass.decisions.push(Decision::RecallTask { id, expected, service, alongside });
                return true;
            }
            Ok(until) => {
                until.into_iter().for_each(|at| pass.wake(at, Key::Slot(service.id, slot)));
                pass.soft.standby.extend(task.node.map(|node| ((service.id, slot), node)));
            }
        }
    }
    pass.has_acted(service.id, slot)
}

/// Whether the slot is to have the contents of a task that stands by, and no other task with a node
/// has them.
fn is_wanted(pass: &Pass<'_>, service: &Service, slot: Slot, tasks: &SlotTasks<'_>, task: &Task) -> bool {
    let placed = || tasks.active.iter().filter(|active| active.node.is_some());
    let arrived = || placed().any(|active| pass.store.is_current(active));
    // It would count as healthy by its node's last word, and the replica that serves would go.
    let is_heard = task.node.is_some_and(|node| !pass.soft.silent.contains(&node));
    (is_heard && has_engine(pass.store, task))
        && pass.store.is_current(task)
        && placed().count() < 2
        && !arrived()
        && !keeps_its_own(pass, service, slot)
}

/// Until when a task may stand by, `None` while its successors are still coming; or why no longer.
fn end(pass: &Pass<'_>, service: &Service, task: &Task) -> Result<Option<ClusterTime>, Message> {
    let Some(rollout) = &service.rollout else { return Err(message!(StandbyWithoutRelease)) };
    if let Some(reason) = enforce::must_leave(pass.store, service, task) {
        return Err(reason);
    }
    if !is_healthy(pass.store, task) {
        return Err(message!(StandbyUnhealthy));
    }
    if node_of(pass.store, task).is_some_and(|node| node.facts.engine_lost) {
        return Err(message!(StandbyEngineLost));
    }
    // A rollback brings back the order too; only with `auto` can it recall one beside the other.
    let may_be_recalled =
        service.rollout_policy().order != UpdateOrder::StopFirst && pass.store.is_current(task);
    if !pass.store.starts_first(service) && !may_be_recalled {
        return Err(message!(StandbyStopFirst));
    }
    let contents = |version| service.template_of(version);
    // A release that changed only the placement may have left it as it was.
    let before = contents(task.template).zip(rollout.from.and_then(contents));
    // One that skips the release which left it standing by may bring a secret or a migration.
    let skips = rollout.from.is_some_and(|from| from.0 + 1 < rollout.target.0);
    let is_before = before.is_some_and(|(own, before)| {
        own.differs_in_placement_at_most(before) && (!skips || service.spec.keeps_standby_of(&own.container))
    });
    if !is_before && !pass.store.is_current(task) {
        return Err(message!(Superseded));
    }
    if has_published_port(pass, service, task) {
        return Err(message!(StandbyPortPublished));
    }
    if !has_memory(pass, task) {
        return Err(message!(StandbyNoMemory));
    }
    if !has_connections(pass, service, 0) {
        return Err(message!(StandbyNoConnections));
    }
    match rollout.state {
        RolloutState::Updating | RolloutState::AwaitingPromotion | RolloutState::RollingBack => Ok(None),
        RolloutState::RolledBack => Err(message!(StandbyRolledBack)),
        RolloutState::Paused | RolloutState::Done => {
            let until = rollout.since + service.spec.update.standby_time();
            if until > pass.now { Ok(Some(until)) } else { Err(message!(StandbyExpired)) }
        }
    }
}

/// Whether it has a number on its node (`mode=host`) that is to lead to its successors there, or to
/// another service. It would go on getting those requests itself.
fn has_published_port(pass: &Pass<'_>, service: &Service, task: &Task) -> bool {
    let ports = service.template_of(task.template).map(|own| host_ports(own)).unwrap_or_default();
    let mut published = pass.store.services().flat_map(|any| &any.spec.ports);
    !ports.is_empty()
        && node_of(pass.store, task).is_some_and(is_ingress)
        && published.any(|port| ports.contains(&port.binding()))
}

/// Whether the containers of its node fit into the node's memory with all that they may take.
fn has_memory(pass: &Pass<'_>, task: &Task) -> bool {
    let Some(node) = node_of(pass.store, task) else { return false };
    let memory = |task: &Task| {
        let template = pass.store.service(task.service)?.template_of(task.template)?;
        Some(template.container.resources.memory())
    };
    let held = pass.store.tasks_on_node(node.id).filter(|task| task.may_have_container());
    held.filter_map(memory).sum::<u64>() <= node.facts.memory
}

/// Whether the service's containers and so many more may all have their connections to databases.
fn has_connections(pass: &Pass<'_>, service: &Service, coming: u64) -> bool {
    // Counting for each that stands by takes long in a large service.
    if service.spec.connections == 0 || pass.store.policies().is_empty() {
        return true;
    }
    let held = pass.store.replicas_of_service(service.id).filter(|task| task.may_have_container());
    policy::has_connections(pass.store.policies(), &service.spec, held.count() as u64 + coming)
}

/// A task of the service was placed: it may need the connections of those that stand by, on
/// whatever node.
pub(crate) fn count_again(pass: &mut Pass<'_>, service: &Service) {
    if service.spec.connections == 0 {
        return;
    }
    let first = pass.soft.standby.range((service.id, Slot::Replica(0))..).next();
    if first.is_some_and(|((of, _), _)| *of == service.id) {
        pass.wake(pass.now, Key::Service(service.id));
    }
}

/// A task found no room: those that stand by in its way end where it would fit then, and it is
/// looked at again.
pub(crate) fn make_room(
    pass: &mut Pass<'_>,
    want: Want<'_>,
    template: &TaskTemplate,
    reason: &PendingReason,
) {
    if pass.soft.standby.is_empty() {
        return;
    }
    let is_short = reason.filters.iter().any(|count| is_short(&count.filter));
    let (ports, has_maximum) = (host_ports(template), template.placement.max_per_node > 0);
    if !is_short && !has_maximum && ports.is_empty() {
        return;
    }
    let of = want.service.id;
    if !pass.asked_standby.insert((of, want.version, want.hook, want.only)) {
        return;
    }
    let nodes = candidates(pass.nodes, template);
    let store = pass.store;
    let is_in_the_way = |task: &Task| {
        let own = store.service(task.service).and_then(|service| service.template_of(task.template));
        (is_short && own.is_some_and(|own| crate::claims::reserves(own)))
            || (has_maximum && task.service == of)
            || own.is_some_and(|own| host_ports(own).iter().any(|port| ports.contains(port)))
    };
    let mut would_fit = BTreeMap::new();
    for ((service, slot), node) in pass.soft.standby.clone() {
        let is_candidate = want.only.is_none_or(|only| only == node)
            && pass.nodes.number(node).is_some_and(|number| nodes.contains(number))
            && *would_fit.entry(node).or_insert_with(|| room::fits_beside_what_stays(store, want, node));
        let standby = store.tasks_of_slot(service, slot).filter(|task| task.stands_by() && is_candidate);
        pass.in_the_way.extend(standby.filter(|task| is_in_the_way(task)).map(|task| (task.id, of)));
    }
}

/// The same for a successor that fits nowhere, and is not made before it does. Returns whether it
/// is about to have room.
pub(crate) fn make_room_ahead(
    pass: &mut Pass<'_>,
    service: &Service,
    version: TemplateVersion,
    slot: Slot,
) -> bool {
    let Some(template) = service.template_of(version) else { return false };
    let only = match home::of(pass.store, service, template, slot) {
        Home::At { node, .. } | Home::Pinned(Pin { node, .. }) => Some(node),
        Home::Open { .. } => None,
        Home::Unclear { .. } | Home::Apart { .. } => return false,
    };
    let want = Want { service, version, only, avoid: &[], hook: false };
    if let Some(known) = pass.room_ahead.get(&(service.id, version, only)) {
        return *known;
    }
    let is_coming = !room::after_standby(pass, want).is_empty();
    if is_coming {
        let reason = refusal(pass.nodes, want);
        make_room(pass, want, template, &reason);
    }
    pass.room_ahead.insert((service.id, version, only), is_coming);
    is_coming
}

/// Ends what was found in the way. This comes last in a plan, so that what is decided for their own
/// services does not depend on the order of the turns.
pub(crate) fn end_those_in_the_way(pass: &mut Pass<'_>) {
    let mut all = std::mem::take(&mut pass.in_the_way);
    if all.is_empty() {
        return;
    }
    for decision in &pass.decisions {
        if let Decision::StopTask { id, .. } | Decision::RecallTask { id, .. } = decision {
            all.remove(id);
        }
    }
    for (id, asked_by) in all {
        let Some(task) = pass.store.task(id) else { continue };
        if pass.is_full() {
            pass.wake(pass.now, Key::Service(asked_by));
            continue;
        }
        pass.act(task.service, task.slot);
        // Whatever else this plan changes of its service.
        let (expected, reason) = (task.generation, message!(StandbyInTheWay));
        pass.decisions.push(Decision::StopTask {
            id,
            expected,
            service: None,
            keeps: None,
            node: None,
            reason,
        });
    }
}
