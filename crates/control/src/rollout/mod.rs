//! Replaces tasks that need not go at once: a new template (rollout, rollback), a drained node, constraints that no longer
//! hold.
//!
//! Intuition: look at every slot as it is observed now, count how many are not healthy, and spend what the policy's
//! `parallelism` leaves. There is no memory besides the stored cursor ([`model::service::Rollout`]): any leader, at any
//! moment, comes to the same next step, and a new template in the middle of a rollout is simply another answer to "which
//! tasks are outdated".
//!
//! Guarantees (I11): stop-first never stops a healthy replica unless at least N - parallelism stay
//! healthy; start-first never stops one before its successor is good, unless it must leave its node
//! and no node can take the successor, or a way back leaves a release with a lease or a volume of
//! its own. A replica that is not healthy is replaced first and costs nothing; start-first keeps
//! one that is starting again after its engine went down, and gives one 10 s to recover after what
//! it needs is back. What a lost node last said counts as not healthy.
//!
//! Not counted in N, or one dead machine would hold an update for ever: slots whose node is down or
//! paused and that no other node can take, slots that had no room before the rollout either, slots
//! that were given up under `continue`, and, for drains, slots whose task no node can take, that
//! failed for good or have not become healthy within the progress deadline.
//!
//! Failure it prevents: acting twice on one observation. A slot that this very plan already touched counts as not healthy
//! and in flight, and the next plan is made only after this one was applied.
//!
//! `auto` promises what stop-first does, and keeps what start-first does wherever there is room.
//!
//! A rollout with canaries sees the first slots only ([`keeps_its_own`](slots::keeps_its_own)): to the others it is
//! as if it were paused, and its end is the beginning of the wait for its promotion.
//!
//! To a slot on a frozen node ([`frozen`](slots::frozen)) a rollout is paused as well. It waits for the last one, and that time
//! does not count.
//!
//! It waits in the same way for an [agent's upgrade](crate::upgrade) that a successor depends on.
//!
//! While the pre-deploy hook has not succeeded, a rollout is paused to every slot. So it is while
//! it waits for the release of a service that it needs ([`order`](crate::order)). A database's
//! release stops no replica while a service that needs it migrates.
//!
//! Read in this order: [`standing`] (one slot judged), [`cursor`] (what becomes of the rollout), [`hook`] (what comes before
//! the first slot), [`bound`] (how long it may take), [`fetch`] (images before stops), then this file.

mod bound;
mod cursor;
mod fetch;
pub(crate) mod hook;
mod standing;
mod state;

use std::time::Duration;

use model::{
    command::Decision,
    node::NodeState,
    service::{FailureAction, Mode, RolloutState, Service, Slot, task::Task},
};

use planted::Bug;

use self::state::{Blocker, Participation, SlotState};
use crate::{
    claims, enforce, home,
    home::Home,
    lease, needs,
    pass::{Fill, Key, Pass},
    reconcile::{
        slot::{has_ended_for_good, is_coming_back, is_on_lost_node, node_of},
        unready,
    },
    reconnect, room,
    scheduler::Want,
    slots,
    slots::is_under_way,
    standby, upgrade,
    volumes::writers,
};
use cursor::Next;
pub(crate) use fetch::parts as message_parts;
use model::{message, status::Message};
use standing::Standing;

/// Between two looks at a replica that waits for room on a drained or paused node.
const LOOK_FOR_ROOM: Duration = Duration::from_secs(30);
/// Between two successors of a replica that is to move, when the first has ended for good.
const RETRY_AFTER: Duration = Duration::from_secs(60);
/// After so many of them the replica leaves its node all the same.
const MAX_TRIES: usize = 3;

/// Takes the next step of a service: at most one change of the cursor, or as many replacements as the budget allows.
pub(crate) fn advance(pass: &mut Pass<'_>, service: &Service) {
    let slots = standing::slots(pass, service);
    let may_skip = standing::may_skip_unplaced(pass, service);
    let waited = standing::waited_until(pass, service, &slots);
    let mut standings: Vec<Standing<'_>> =
        slots.into_iter().map(|slot| Standing::judge(pass, service, slot, may_skip, waited)).collect();
    fetch::judge(pass, service, &mut standings);
    keep_global_on_outdated_nodes(pass, service, &mut standings);
    keep_on_closed_nodes(pass, service, &mut standings);
    keep_without_room(pass, service, &mut standings);
    keep_with_data(pass, service, &mut standings);
    keep_for_lease(pass, service, &mut standings);
    keep_between_tries(pass, service, &mut standings);
    tolerate(service, &mut standings);
    for at in standings.iter().flat_map(|standing| [standing.next_look, standing.frozen]).flatten() {
        pass.wake(at, Key::Service(service.id));
    }
    let surplus =
        standings.iter().flat_map(|standing| standing.surplus.iter().map(move |task| (standing, task)));
    for (standing, surplus) in surplus {
        if pass.is_full() {
            break;
        }
        pass.stop_beside(surplus, standing.stays.or(standing.goes), message!(HealthierTaskKept));
    }
    let renewed = cursor::renewed(pass, service, standings.len())
        .or_else(|| cursor::after_change(service, standings.len()))
        .or_else(|| cursor::nowhere(pass, service));
    let first = cursor::after_load(pass, service, standings.len())
        .or(renewed)
        .or_else(|| hook::after_migration(pass, service, &standings))
        .or_else(|| hook::after_needed(pass, service, standings.len()))
        .or_else(|| hook::next(pass, service, standings.len()));
    let fetching = fetch::time(pass, service);
    let shortened = |now| cursor::shortened(service, &standings, now + fetching);
    let next = first.unwrap_or_else(|| match cursor::next(pass.store, service, &standings, pass.now) {
        Next::Go => shortened(pass.now).map_or_else(|| fetch::next(pass, service), Next::Change),
        Next::Wait(None) => shortened(pass.now).map_or(Next::Wait(None), Next::Change),
        other => other,
    });
    let delay = match next {
        Next::Change(rollout) => {
            let (service, expected) = (service.id, service.generation);
            pass.decisions.push(Decision::SetRollout { service, expected, rollout });
            return;
        }
        Next::Return(reason) => {
            // A manager of an earlier release would skip the field, and its state would diverge.
            let versions = || pass.store.members().filter(|it| !it.is_unheard()).map(|it| &it.version);
            let (expected, keeps_secrets) = (service.generation, versions().min() == versions().max());
            return pass.decisions.push(Decision::RollBack {
                service: service.id,
                expected,
                reason,
                keeps_secrets,
            });
        }
        Next::Wait(at) => {
            at.into_iter().for_each(|at| pass.wake(at, Key::Service(service.id)));
            true
        }
        Next::Go => false,
    };
    wake_at_deadline(pass, service);
    finish_pairs(pass, service, &standings);
    spend(pass, service, &standings, delay);
    let bounded = cursor::bounded(service, standings.len(), pass.now + fetching);
    if let Some(rollout) = bounded.or_else(|| fetch::catch_up(pass, service, &standings)) {
        // Behind the others: they were decided on the generation that this one ends.
        let (service, expected) = (service.id, service.generation);
        pass.decisions.push(Decision::SetRollout { service, expected, rollout });
    }
}

/// A global service keeps its task on an outdated node. A slot without one gets it after the
/// upgrade, and does not hold up the rollout.
fn keep_global_on_outdated_nodes(pass: &Pass<'_>, service: &Service, standings: &mut [Standing<'_>]) {
    if service.spec.mode != Mode::Global || planted::is(Bug::OutdatedNodeEmptied) {
        return;
    }
    let store = pass.store;
    for standing in standings.iter_mut().filter(|standing| !standing.seen.leaves) {
        let Slot::Node(id) = standing.slot else { continue };
        let Some(node) = store.node(id).filter(|node| store.has_outdated_agent(node)) else { continue };
        if standing.stays.is_some_and(|task| task.node.is_some()) {
            continue;
        }
        let runs = standing.goes.is_some_and(|task| task.node.is_some());
        if runs || standing.stays.is_some() {
            standing.skip();
            standing.block(if runs && node.state == NodeState::Ready {
                Blocker::Upgrade
            } else {
                Blocker::Node
            });
            standing.failure = None;
        }
    }
}

/// A paused or outdated node does not take the successor of its replica. Unless another one would,
/// the replica is passed over like one whose node is down, or waits for the upgrade.
fn keep_on_closed_nodes(pass: &mut Pass<'_>, service: &Service, standings: &mut [Standing<'_>]) {
    let store = pass.store;
    // A place that is free may be meant for another successor.
    let is_unplaced =
        |it: &Standing<'_>| it.is_in_flight() && it.stays.is_none_or(|task| task.node.is_none());
    let mut is_promised = standings.iter().any(|standing| !standing.is_excluded() && is_unplaced(standing));
    let is_closed = |standing: &Standing<'_>| {
        let Some(node) = standing.goes.and_then(|old| node_of(store, old)) else { return false };
        let want = Want { service, version: service.template, only: None, avoid: &[], hook: false };
        // New constraints or reservations may leave the successor only an outdated node.
        let needs_outdated_node = || {
            pass.nodes.has_outdated()
                && upgrade::awaited_node(store, service, standing.slot).is_some()
                && !room::fits_beside_what_stays(store, want, node.id)
        };
        room::takes_no_successor(store, node) || needs_outdated_node()
    };
    let mut closed: Vec<_> =
        standings.iter_mut().filter(|it| it.lacks_successor(service) && is_closed(it)).collect();
    // In the order in which they are replaced.
    closed.sort_by_key(|standing| (standing.seen.healthy, standing.slot));
    for standing in closed {
        let mut has_place = room::has_place(store, pass.nodes, service, standing.slot);
        if !has_place && standby::make_room_ahead(pass, service, service.template, standing.slot) {
            standing.block(Blocker::Node);
            pass.wait(service.id, standing.slot);
            // No room is freed if another task takes the place first.
            pass.wake(pass.now + LOOK_FOR_ROOM, Key::Service(service.id));
            continue;
        }
        if has_place
            && !is_promised
            && !claims::has_free_place(pass, service, standing.slot, !standing.seen.healthy)
        {
            has_place = false;
            // No room is freed when the other one needs the place no more.
            pass.wake(pass.now + LOOK_FOR_ROOM, Key::Service(service.id));
        }
        if has_place {
            if is_promised {
                standing.block(Blocker::Node);
            }
            is_promised |= standing.is_candidate(pass, service);
        } else {
            let awaits_upgrade = upgrade::awaited_node(store, service, standing.slot).is_some();
            standing.block(if awaits_upgrade { Blocker::Upgrade } else { Blocker::Node });
            // One that is not healthy still counts against the others.
            if standing.seen.healthy {
                standing.skip();
            }
        }
        // Also with a place: another service may take it before this replica's turn comes.
        pass.wait(service.id, standing.slot);
    }
}

/// A drain that was not forced had room when it began. If that has gone since, as with a node that
/// is lost, healthy replicas stay and are passed over like those of a paused node. So do those
/// whose node has lost a label, while a standby makes room.
fn keep_without_room(pass: &mut Pass<'_>, service: &Service, standings: &mut [Standing<'_>]) {
    for standing in standings.iter_mut().filter(|it| it.seen.leaves && it.seen.healthy && !it.is_decided()) {
        let Some(old) = standing.goes.filter(|_| standing.stays.is_none_or(|new| new.node.is_none())) else {
            continue;
        };
        let version = slots::version_for(pass, service, standing.slot, Some(old));
        if room::stays_for_room(pass, service, old, version) {
            standing.block(Blocker::Room);
            standing.skip();
            pass.wait(service.id, standing.slot);
            // No room is freed when another replica that counted on it needs it no more.
            pass.wake(pass.now + LOOK_FOR_ROOM, Key::Service(service.id));
        }
    }
}

/// A replica stays with its volume when its node loses a label that it needs, or has a full disk.
/// Its successor could start nowhere, so the release fails while it still runs. For the releases
/// that [`home::excluded`] has not refused when they were declared.
fn keep_with_data(pass: &Pass<'_>, service: &Service, standings: &mut [Standing<'_>]) {
    let template = &service.spec.template;
    let is_way_back = service.rollout.as_ref().is_some_and(|it| it.state == RolloutState::RollingBack);
    for standing in standings.iter_mut().filter(|standing| standing.lacks_successor(service)) {
        let Some(node) = standing.goes.and_then(|old| node_of(pass.store, old)) else { continue };
        let broken = template.placement.constraints.iter().find(|constraint| !constraint.admits(node));
        // The release that is being left may be what fills the disk.
        let full = node.facts.full_disk().filter(|_| standing.seen.healthy && !is_way_back);
        let lacks = broken.map(|broken| message!(DoesNotMeet { constraint: broken }));
        if let Some(lacks) = lacks.or_else(|| full.map(|full| message!(ReportsProblem { cause: full })))
            && let home = home::of(pass.store, service, template, standing.slot)
            && home.node() == Some(node.id)
        {
            let data = match home {
                Home::At { volume, .. } => format!("volume {volume}"),
                Home::Pinned(pin) => pin.data.to_string(),
                Home::Open { .. } | Home::Unclear { .. } | Home::Apart { .. } => continue,
            };
            standing.hold_back(
                service,
                message!(DataNodeUnfit { node: node.facts.hostname, data, cause: lacks }),
            );
        }
    }
}

/// A successor with a lease would wait without end for a container that began without one on a node
/// that is lost, so the release fails while the replica still runs.
fn keep_for_lease(pass: &Pass<'_>, service: &Service, standings: &mut [Standing<'_>]) {
    if service.spec.template.container.lease.is_none() {
        return;
    }
    for standing in standings.iter_mut().filter(|it| it.seen.healthy && it.lacks_successor(service)) {
        if let Some(why) = lease::held_without_end(pass.store, service, standing.slot) {
            standing.hold_back(service, why);
        }
    }
}

/// A successor that is not restarted leaves its slot as it was before the move: without a pause the
/// next one would be made at once, and so on without end.
fn keep_between_tries(pass: &mut Pass<'_>, service: &Service, standings: &mut [Standing<'_>]) {
    for standing in standings
        .iter_mut()
        .filter(|it| it.seen.healthy && it.stays.is_none() && it.state != SlotState::Completed)
    {
        let old = standing.goes.filter(|old| standing.seen.leaves || old.moves);
        let Some((old, new)) = old.zip(standing.newest) else { continue };
        let version = slots::version_for(pass, service, standing.slot, Some(old));
        let is_try =
            |task: &&Task| has_ended_for_good(task) && task.template == version && task.created > old.created;
        let retry = new.since + RETRY_AFTER;
        if is_try(&new) && retry > pass.now {
            standing.block(Blocker::Node);
            standing.tries = pass.store.tasks_of_slot(service.id, standing.slot).filter(is_try).count();
            pass.wake(retry, Key::Service(service.id));
        }
    }
}

/// As many failed slots as the policy allows are given up, and neither fail the rollout nor hold it.
fn tolerate(service: &Service, standings: &mut [Standing<'_>]) {
    let slots = u32::try_from(standings.len()).unwrap_or(u32::MAX);
    let allowed = service.rollout_policy().max_failures.of(slots) as usize;
    if allowed == 0 || !is_under_way(service) {
        return;
    }
    let failed = standings.iter().filter(|standing| standing.fails_rollout()).count();
    if failed <= allowed {
        standings.iter_mut().for_each(Standing::give_up);
    }
}

fn wake_at_deadline(pass: &mut Pass<'_>, service: &Service) {
    let deadline = service.rollout.as_ref().filter(|_| is_under_way(service)).and_then(|r| r.deadline);
    // What waits is judged otherwise once its node is frozen.
    let freezes = pass.store.freezes().iter().filter(|_| is_under_way(service));
    let frozen = freezes.filter_map(|freeze| Some(freeze.next(pass.now)?.from));
    if let Some(at) = frozen.chain(deadline).filter(|at| *at > pass.now).min() {
        pass.wake(at, Key::Service(service.id));
    }
}

/// Ends start-first replacements whose new task is good. A task that must leave its node while no other has room for it goes
/// at once, as with stop-first: waiting would keep the node full, and makes no room. Not so in a
/// drain that [waits for room](keep_without_room).
fn finish_pairs(pass: &mut Pass<'_>, service: &Service, standings: &[Standing<'_>]) {
    let mut serving = standings.iter().filter(|standing| standing.seen.healthy).count();
    // A successor that fits nowhere may need the room of the last replica too.
    let is_tried = |it: &Standing<'_>| {
        let is_hopeless =
            it.seen.is_lost || it.is_refused() || (it.seen.old_failure && it.state == SlotState::Overdue);
        it.stays.is_some() && !it.seen.healthy && !is_hopeless
    };
    let mut is_coming = standings.iter().any(|standing| standing.is_decided() || is_tried(standing));
    for standing in standings {
        let Some(old) = standing.goes.filter(|_| !standing.is_decided() && !pass.is_full()) else { continue };
        if standing.blocker == Blocker::Room {
            continue;
        }
        if let Some(why) = standing.useless_move() {
            pass.cancel_move(old, why);
            continue;
        }
        let is_frozen = || old.node.is_some_and(|node| pass.store.freeze_of(node, pass.now).is_some());
        if old.moves && standing.stays.is_none() && is_frozen() {
            pass.cancel_move(old, message!(MoveFrozen));
            continue;
        }
        // A completed successor is as good as a healthy one; it is no active task any more.
        let succeeded =
            standing.state.is_good() && (standing.stays.is_some() || standing.state == SlotState::Completed);
        let leaves = enforce::must_leave(pass.store, service, old);
        let is_hopeless =
            (standing.stays.is_some() && standing.state == SlotState::Overdue) || standing.tries >= MAX_TRIES;
        let overdue = leaves.is_some() && is_hopeless;
        let idle = old.node.is_none() && standing.stays.is_some();
        // Whatever its parallelism, `auto` keeps the last replica until another one serves.
        let is_last = standing.seen.healthy && serving == 1 && is_coming;
        let yields = !is_last && yields(pass, service, standing);
        (serving, is_coming) = (serving - usize::from(yields && standing.seen.healthy), is_coming || yields);
        let nowhere = (leaves.is_some() && standing.has_no_room(service)) || yields;
        let successor = standing
            .stays
            .filter(|new| succeeded && leaves.is_none() && !old.moves && new.template != old.template);
        if successor.is_some_and(|successor| standby::park(pass, service, old, successor)) {
            continue;
        }
        if succeeded || overdue || idle || nowhere {
            pass.stop_beside(
                old,
                standing.stays,
                leaves.unwrap_or_else(|| replaced_reason(pass, service, old)),
            );
        }
    }
}

/// Whether the old replica goes first, as with stop-first, for a successor that needs its room.
fn yields(pass: &Pass<'_>, service: &Service, standing: &Standing<'_>) -> bool {
    // What is on its way out makes room without costing a replica.
    let leaving = |task: &Task| !task.desired.has_container() && task.may_have_container();
    let mut others =
        pass.store.replicas_of_service(service.id).filter(|task| !is_on_lost_node(pass.store, task));
    standing.seen.needs_its_room && !standing.is_blocked() && !others.any(leaving)
}

/// Starts replacements within the budget: unhealthy replicas first, then drained ones, then by slot.
fn spend(pass: &mut Pass<'_>, service: &Service, standings: &[Standing<'_>], delay: bool) {
    let counted = || standings.iter().filter(|standing| !standing.is_excluded());
    let most = usize::try_from(service.rollout_policy().parallelism.max(1)).unwrap_or(usize::MAX);
    let mut in_flight = counted().filter(|standing| standing.is_in_flight()).count();
    // A slot that completed on the wanted template is done, not down: it would hold the others back for ever.
    let mut unhealthy =
        counted().filter(|standing| !standing.seen.healthy && standing.state != SlotState::Completed).count();
    let mut candidates: Vec<&Standing<'_>> =
        standings.iter().filter(|standing| standing.is_candidate(pass, service)).collect();
    candidates.sort_by_key(|standing| (standing.seen.healthy, !standing.seen.leaves, standing.slot));
    let spares_healthy = has_only_failed(pass, service, standings);
    for &standing in &candidates {
        let unbounded = standing.seen.leaves && planted::is(Bug::DrainIgnoresFloor);
        if (in_flight >= most && !unbounded) || pass.is_full() {
            break;
        }
        if (delay || (spares_healthy && standing.seen.healthy)) && !standing.seen.leaves {
            continue;
        }
        let old = standing.goes.filter(|_| pass.store.starts_first(service) && !standing.seen.leaves);
        if let Some(at) = old.and_then(|old| unready::may_recover_until(pass, service, old)) {
            pass.wake(at, Key::Service(service.id));
            continue;
        }
        let is_worth_keeping = standing.seen.healthy
            || (!standing.seen.is_lost && !standing.seen.leaves && standing.goes.is_some_and(is_coming_back));
        let start_first =
            pass.store.starts_first(service) && is_worth_keeping && !is_alone(service, standing);
        if start_first {
            replace(pass, service, standing, Start::First);
        } else if !standing.seen.healthy {
            replace(pass, service, standing, Start::After(None));
        } else if !standing.seen.leaves
            && needs::missing(pass.store, service).is_some()
            && !standing.goes.is_some_and(|old| room::is_in_the_way(pass.store, service, old))
        {
            // Its successor could not start.
            continue;
        } else if unhealthy < most || unbounded {
            unhealthy += 1;
            // A batch that is still on its way may have stopped the replica whose turn it was before the drain.
            let next =
                candidates.iter().find(|it| standing.seen.leaves && it.seen.healthy && !it.seen.leaves);
            if !fetch::is_verified_first(pass, service, standing) {
                replace(pass, service, standing, Start::After(next.and_then(|it| it.goes)));
            }
        } else {
            continue;
        }
        in_flight += 1;
    }
}

/// Whether a release that was done while nodes were off is healthy nowhere and was given up
/// somewhere. Each replica that followed would fail as well, and there is no way back by itself.
fn has_only_failed(pass: &Pass<'_>, service: &Service, standings: &[Standing<'_>]) -> bool {
    let arrived = || standings.iter().filter(|it| it.stays.is_some_and(|task| pass.store.is_current(task)));
    service.rollout.as_ref().is_some_and(|rollout| rollout.state == RolloutState::Done)
        && service.rollout_policy().failure_action != FailureAction::Continue
        && arrived().any(|standing| standing.participation == Participation::GivenUp)
        && !arrived().any(|standing| standing.state.is_good())
}

/// Whether a way back leaves a release that allows no second container. Whoever declares a new one
/// knows both.
fn is_alone(service: &Service, standing: &Standing<'_>) -> bool {
    let old =
        standing.goes.filter(|_| slots::goes_back(service)).and_then(|old| service.template_of(old.template));
    old.is_some_and(|old| writers::must_end_first(old, &service.spec.template))
}

/// When a successor starts.
#[derive(Clone, Copy)]
enum Start<'a> {
    First,
    /// After the old task, which stops only while this other replica runs.
    After(Option<&'a Task>),
}

fn replace(pass: &mut Pass<'_>, service: &Service, standing: &Standing<'_>, start: Start<'_>) {
    let slot = standing.slot;
    // Not the newest: that may be the failed successor of a rollout that is paused.
    let version = slots::version_for(pass, service, slot, standing.goes.or(standing.newest));
    let fill = |alongside| Fill { service, slot, version, previous: standing.newest, alongside };
    let Some(old) = standing.goes else {
        // The slot is kept by a task that ended for good: nothing to stop.
        pass.create(fill(None));
        return;
    };
    let Start::After(other) = start else {
        pass.create(fill(Some(old.id)));
        return;
    };
    let reason =
        enforce::must_leave(pass.store, service, old).unwrap_or_else(|| replaced_reason(pass, service, old));
    pass.stop_beside(old, other, reason);
    claims::note_stop(pass, service, old);
    if old.node.is_none() {
        // It ends at once, so that its successor need not wait.
        pass.create(fill(None));
    }
}

fn replaced_reason(pass: &Pass<'_>, service: &Service, old: &Task) -> Message {
    if let Some(why) =
        reconnect::reason(pass.store, service, old).filter(|_| !slots::is_outdated(pass, service, old))
    {
        return why;
    }
    if old.moves && old.template == service.template {
        return message!(Moved);
    }
    message!(Replaced { release: service.template.0 })
}

/// Whether a global slot's node takes the task that would come next.
fn takes_new(pass: &Pass<'_>, service: &Service, standing: &Standing<'_>) -> bool {
    let last = standing.goes.or(standing.stays).or(standing.newest);
    service.spec.mode != Mode::Global
        || slots::takes(pass, service, standing.slot, slots::version_for(pass, service, standing.slot, last))
}

/// Whether two tasks are one and the same.
fn is_same(a: Option<&Task>, b: &Task) -> bool {
    a.is_some_and(|a| a.id == b.id)
}
