//! What becomes of the stored cursor: it pauses, returns, waits for its promotion, ends, or waits between two batches.

use std::time::Duration;

use model::{
    message,
    node::{Availability, Node},
    service::{
        Canary, FailureAction, Mode, Promotion, Rollout, RolloutState, Service, Slot,
        task::{Task, TaskState},
    },
    status::{Message, Reason},
    time::ClusterTime,
    volume::VolumeMove,
};
use planted::Bug;
use store::Store;

use super::{
    bound,
    standing::{Standing, is_unwatched, watched_again},
    state::{Blocker, SlotState},
};
use crate::{
    pass::Pass,
    reconcile::slot::is_coming_back,
    room, slots,
    slots::{SLACK, waits_for_a_person},
    volumes::loads,
};

/// By this much a rollout's wait for an upgrade is extended at a time, each time with a log entry.
const UPGRADE_WAIT: Duration = Duration::from_secs(3_600);

/// Soaks that begin anew prolong a rollout to at most so many times its time.
const MAX_SOAKS: u32 = 3;

/// The next step of a rollout.
#[expect(clippy::large_enum_variant, reason = "returned once for each look, and never kept")]
pub(super) enum Next {
    /// The cursor moves; nothing else in this plan.
    Change(Rollout),
    /// The previous declaration comes back, for this reason; nothing else in this plan.
    Return(Message),
    /// No new replacement before the batch is good (a change says so), or before this time.
    Wait(Option<ClusterTime>),
    /// Replacements may begin.
    Go,
}

pub(super) fn next(store: &Store, service: &Service, standings: &[Standing<'_>], now: ClusterTime) -> Next {
    let Some(rollout) = service.rollout.as_ref().filter(|_| super::is_under_way(service)) else {
        return Next::Go;
    };
    if let Some(failure) = standings.iter().find(|standing| standing.fails_rollout()) {
        let failure = failure.failure.clone().unwrap_or_default();
        return fail(store, service, rollout, standings, failure, now);
    }
    let counted =
        || standings.iter().filter(|it| !it.is_excluded() && !it.seen.held && it.blocker != Blocker::Upgrade);
    let settled = counted().all(|standing| !standing.is_in_flight());
    let remaining =
        counted().any(|standing| standing.goes.is_some() || standing.state == SlotState::EndedOutdated);
    if settled && !remaining {
        let frozen = standings.iter().filter_map(|standing| standing.frozen).max();
        let until = frozen.or_else(|| after_failover(store, service, now));
        let awaits_upgrade = standings.iter().any(|standing| standing.blocker == Blocker::Upgrade);
        return match (until.or_else(|| awaits_upgrade.then(|| upgrade_wait(rollout, now))), rollout.holding())
        {
            (Some(until), _) => thaw(service, rollout, standings.len(), until),
            (None, Some(_)) => hold(store, service, rollout, standings, now),
            // Done, it would come to that node later without a fetch before and a way back after.
            (None, None) if is_untried(service, rollout, standings) => match is_late(rollout, now) {
                true if standings.iter().any(|it| it.seen.was_interrupted) => interrupted(rollout, now),
                true => give_up(store, service, rollout, standings, message!(ReleaseUntried), now),
                false => Next::Wait(None),
            },
            // People switch workstations off for the night, so that time does not count.
            (None, None) if is_out_of_reach(rollout, standings) => {
                thaw(service, rollout, standings.len(), upgrade_wait(rollout, now))
            }
            (None, None) => Next::Change(end(rollout, standings, now)),
        };
    }
    if rollout.state == RolloutState::AwaitingPromotion {
        // A canary is not what it was: it must become good again, and its time begins anew.
        let deadline = rollout.deadline.filter(|_| !waits_for_a_person(rollout));
        return Next::Change(Rollout {
            deadline,
            ..moved(rollout, RolloutState::Updating, Message::NONE, now)
        });
    }
    if is_late(rollout, now) {
        return late(store, service, rollout, standings, now);
    }
    match settled {
        true => pause_between(service, rollout, standings, now),
        false if service.rollout_policy().delay.is_zero() => Next::Go,
        // With a delay the batches are strict: the next one begins when all of this one is good.
        false => Next::Wait(None),
    }
}

/// Until when a primary's release waits while it is stopped to get the data of its secondary.
/// Done, it would start on that data untried and without a way back.
fn after_failover(store: &Store, service: &Service, now: ClusterTime) -> Option<ClusterTime> {
    let stops_it = |moving: &VolumeMove| {
        (moving.is_under_way() && moving.secondary().is_some())
            && moving.failover.as_ref().is_some_and(|failover| failover.service == service.id)
    };
    let volumes = &store.cluster().filter(|_| service.spec.mode == Mode::Replicated(0))?.volumes;
    // A failover has no deadline: the wait is renewed, and shortened at its end.
    let known = service.rollout.as_ref()?.counts_from.filter(|until| *until > now);
    let is_stopped = volumes.iter().any(|volume| volume.spec.moving.as_deref().is_some_and(stops_it));
    is_stopped.then(|| known.unwrap_or(now + model::exec::MAX_LIFE))
}

/// Until when a rollout waits for agents to be upgraded, or nodes to return. The wait is renewed, and shortened at its end.
pub(super) fn upgrade_wait(rollout: &Rollout, now: ClusterTime) -> ClusterTime {
    rollout.counts_from.filter(|until| *until > now).unwrap_or(now + UPGRADE_WAIT)
}

/// Whether no replica has been healthy with the release: all are on nodes that are paused or on
/// servers that are down. Workstations and global services are [out of reach](is_out_of_reach) instead, and
/// a way back does not wait for what does not serve anyway.
fn is_untried(service: &Service, rollout: &Rollout, standings: &[Standing<'_>]) -> bool {
    let is_behind = |standing: &Standing<'_>| {
        let is_paused = standing.is_blocked() && !standing.seen.is_lost;
        let is_down = standing.seen.is_untried_on_server && rollout.state == RolloutState::Updating;
        standing.is_excluded() && standing.failure.is_none() && (is_paused || is_down)
    };
    service.spec.mode != Mode::Global && !standings.is_empty() && standings.iter().all(is_behind)
}

/// Whether all replicas are on nodes that are down, and none of them has been healthy with the release.
fn is_out_of_reach(rollout: &Rollout, standings: &[Standing<'_>]) -> bool {
    let is_behind = |it: &Standing<'_>| {
        (it.is_excluded() && it.seen.is_lost && it.failure.is_none())
            && !it.stays.is_some_and(|task| task.observed.is_healthy())
    };
    rollout.state == RolloutState::Updating && !standings.is_empty() && standings.iter().all(is_behind)
}

pub(super) fn is_late(rollout: &Rollout, now: ClusterTime) -> bool {
    rollout.deadline.is_some_and(|deadline| deadline <= now) && !planted::is(Bug::RolloutDeadlineIgnored)
}

/// The cursor with the time that it has from `begin` on, if it has none yet.
pub(super) fn bounded(service: &Service, slots: usize, begin: ClusterTime) -> Option<Rollout> {
    let rollout = service
        .rollout
        .as_ref()
        .filter(|rollout| super::is_under_way(service) && rollout.deadline.is_none())?;
    let deadline = Some(begin + bound::whole(service, rollout, slots));
    Some(Rollout { deadline, counts_from: None, ..rollout.clone() })
}

/// The cursor with no more than its whole time from `begin` on, once what it has waited for is over
/// sooner than was thought: a freeze that was removed, say.
pub(super) fn shortened(
    service: &Service,
    standings: &[Standing<'_>],
    begin: ClusterTime,
) -> Option<Rollout> {
    let rollout = service.rollout.as_ref().filter(|_| super::is_under_way(service))?;
    let deadline = begin + bound::whole(service, rollout, standings.len());
    // What a hook has left of its time is no reason for an entry.
    let hook = service.spec.update.pre_deploy.as_ref().map_or(Duration::ZERO, |hook| hook.timeout + SLACK);
    let is_beyond = rollout.deadline.is_some_and(|known| known > deadline + hook);
    let counts_from = rollout.counts_from.map(|from| from.min(begin));
    (is_beyond && standings.iter().all(|it| it.frozen.is_none() && it.blocker != Blocker::Upgrade))
        .then(|| Rollout { deadline: Some(deadline), counts_from, ..rollout.clone() })
}

/// A rollout cannot move while no manager leads. After an outage, or if its time ended during an
/// election, it has all of it again from when this leader began.
pub(super) fn renewed(pass: &Pass<'_>, service: &Service, slots: usize) -> Option<Next> {
    let rollout = service.rollout.as_ref().filter(|_| super::is_under_way(service))?;
    let known = rollout.deadline.filter(|known| pass.after_outage || *known < pass.began)?;
    let deadline = pass.began + bound::whole(service, rollout, slots);
    (rollout.begun() < pass.began).then(|| prolonged(rollout, known, deadline)).flatten()
}

/// More replicas, or a policy that was changed since the rollout began, may give it more time.
pub(super) fn after_change(service: &Service, slots: usize) -> Option<Next> {
    let rollout = service.rollout.as_ref().filter(|_| super::is_under_way(service))?;
    // The wait for a promotion does not count.
    let begun = Some(rollout.begun().max(rollout.since)).filter(|begun| service.updated > *begun)?;
    // Nor does that for a freeze.
    let begun = begun.max(rollout.counts_from.unwrap_or_default());
    prolonged(rollout, rollout.deadline?, begun + bound::whole(service, rollout, slots))
}

fn prolonged(rollout: &Rollout, known: ClusterTime, deadline: ClusterTime) -> Option<Next> {
    let has_no_limit = rollout.state == RolloutState::AwaitingPromotion && waits_for_a_person(rollout);
    (known < deadline && !has_no_limit)
        .then(|| Next::Change(Rollout { deadline: Some(deadline), ..rollout.clone() }))
}

/// A release that fits on no node, however empty, would stop a global service and be done, or stop
/// a replica for a successor that never comes. So would a way back, once labels have changed.
pub(super) fn nowhere(pass: &Pass<'_>, service: &Service) -> Option<Next> {
    let replaces = |it: &&Rollout| matches!(it.state, RolloutState::Updating | RolloutState::RollingBack);
    let rollout = service.rollout.as_ref().filter(replaces)?;
    let (store, template, is_global) =
        (pass.store, &service.spec.template, service.spec.mode == Mode::Global);
    // One that is down may be a workstation that is off for the night.
    let admits = |node: &&Node| {
        let has_task = || store.tasks_of_slot(service.id, Slot::Node(node.id)).any(Task::is_active);
        template.placement.admits(node)
            && (node.spec.availability == Availability::Active || !is_global || has_task())
    };
    let would_stop =
        |task: &Task| task.is_active() && task.node.is_some() && (is_global || !store.is_current(task));
    let is_lost = (is_global || !store.starts_first(service))
        && service.rollout_policy().failure_action != FailureAction::Continue
        && !store.nodes().filter(admits).any(|node| room::is_large_enough(node, template))
        && store.replicas_of_service(service.id).any(would_stop);
    is_lost.then(|| {
        let why = match store.nodes().find(admits) {
            Some(_) => message!(ReservationTooLarge),
            None if is_global && rollout.state == RolloutState::RollingBack => {
                message!(NoActiveNodeMeetsConstraints)
            }
            None if is_global => message!(GlobalServiceWouldStop),
            None => message!(NoNodeMeetsConstraints),
        };
        give_up(store, service, rollout, &[], why, pass.now)
    })
}

fn fail(
    store: &Store,
    service: &Service,
    rollout: &Rollout,
    standings: &[Standing<'_>],
    failure: Message,
    now: ClusterTime,
) -> Next {
    match service.rollout_policy().failure_action {
        FailureAction::Continue => Next::Go,
        FailureAction::Rollback | FailureAction::Pause | FailureAction::Auto => {
            give_up(store, service, rollout, standings, failure, now)
        }
    }
}

/// Back to the release before, unless that is what is down: then a person has to look.
fn give_back(
    service: &Service,
    rollout: &Rollout,
    standings: &[Standing<'_>],
    why: Message,
    now: ClusterTime,
) -> Next {
    if rollout.state == RolloutState::RollingBack || service.previous.is_none() {
        return stop(rollout, why, now);
    }
    if changes_only_secret_values(service) {
        let why = why.and(message!(OnlySecretChanged));
        return stop(rollout, why, now);
    }
    let mut left = standings.iter().filter_map(|standing| standing.goes).peekable();
    let has_reserve = standings.iter().any(|standing| standing.seen.held && standing.seen.healthy);
    if !has_reserve
        && left.peek().is_some()
        && !left.any(|task| task.observed.is_healthy() || is_coming_back(task))
    {
        let why = why.and(message!(PreviousReleaseUnhealthy));
        return stop(rollout, why, now);
    }
    Next::Return(why)
}

/// Whether a rollback, which keeps the newest secrets, would start the failing template again.
fn changes_only_secret_values(service: &Service) -> bool {
    let current = &service.spec.template;
    service.previous.as_ref().is_some_and(|previous| {
        let mut restored = previous.template.clone();
        restored.container.secrets.clone_from(&current.container.secrets);
        previous.template != *current
            && previous.template.container.mounts_same_secrets(&current.container)
            && restored == *current
    })
}

/// Its time is over: it ends even where a failed slot would not end it.
fn late(
    store: &Store,
    service: &Service,
    rollout: &Rollout,
    standings: &[Standing<'_>],
    now: ClusterTime,
) -> Next {
    let counted = standings.iter().filter(|standing| !standing.is_excluded());
    let left: Vec<_> =
        counted.filter(|standing| standing.is_in_flight() || standing.goes.is_some()).collect();
    if rollout.state == RolloutState::Updating
        && !left.is_empty()
        && left.iter().all(|it| it.seen.was_interrupted)
    {
        return interrupted(rollout, now);
    }
    let left = left.len();
    let message = message!(RolloutDeadlineExceeded { left, slots: standings.len() });
    give_up(store, service, rollout, standings, message, now)
}

/// It ends here, whatever the policy says of single failures.
pub(super) fn give_up(
    store: &Store,
    service: &Service,
    rollout: &Rollout,
    standings: &[Standing<'_>],
    why: Message,
    now: ClusterTime,
) -> Next {
    match service.rollout_policy().failure_action {
        FailureAction::Auto if rollout.is_unfinished() && service.is_held_by_migration() => {
            stop(rollout, why.and(message!(ReleaseMigrated)), now)
        }
        FailureAction::Auto
            if rollout.is_unfinished() && service.is_held_by_data(store.tasks_of_service(service.id)) =>
        {
            stop(rollout, why.and(message!(ReleaseChangedData)), now)
        }
        FailureAction::Rollback | FailureAction::Auto => give_back(service, rollout, standings, why, now),
        FailureAction::Pause | FailureAction::Continue => stop(rollout, why, now),
    }
}

/// Pauses a release at its deadline, whatever its policy: the release has not failed, and may have
/// changed its data.
fn interrupted(rollout: &Rollout, now: ClusterTime) -> Next {
    stop(rollout, message!(WatchInterrupted), now)
}

/// A rollback that fails has nowhere to go: it says so.
pub(super) fn stop(rollout: &Rollout, why: Message, now: ClusterTime) -> Next {
    let message = match rollout.state {
        RolloutState::RollingBack => message!(RollbackFailed).because(why),
        _ => why,
    };
    let paused_from = Some(rollout.state);
    Next::Change(Rollout { paused_from, ..moved(rollout, RolloutState::Paused, message, now) })
}

/// While a replica of the service, or of one that it needs, reads a dump, none is judged or
/// replaced, and the rollout has its whole time afterwards.
pub(super) fn after_load(pass: &Pass<'_>, service: &Service, slots: usize) -> Option<Next> {
    let (_, since) = loads::awaited(pass.store, service)?;
    Some(match service.rollout.as_ref().filter(|_| super::is_under_way(service)) {
        Some(rollout) => thaw(service, rollout, slots, since + model::exec::MAX_LIFE),
        None => Next::Wait(None),
    })
}

/// Only slots on frozen nodes are left: they have the whole time once their freeze is over.
pub(super) fn thaw(service: &Service, rollout: &Rollout, slots: usize, until: ClusterTime) -> Next {
    let deadline = until + bound::whole(service, rollout, slots);
    match rollout.deadline.is_some_and(|known| known >= deadline) {
        true => Next::Wait(Some(until)),
        false => {
            Next::Change(Rollout { deadline: Some(deadline), counts_from: Some(until), ..rollout.clone() })
        }
    }
}

/// All canaries are good: the others follow when they were so for long enough, or on a person's word.
fn hold(
    store: &Store,
    service: &Service,
    rollout: &Rollout,
    standings: &[Standing<'_>],
    now: ClusterTime,
) -> Next {
    let Some(policy) = rollout.holding() else { return Next::Go };
    let target = |standing: &&Standing<'_>| {
        let task = standing.stays.or(standing.newest.filter(|_| standing.state == SlotState::Completed));
        // A release may have the contents that its replicas have already, under an older number or
        // with another placement.
        let is_target = |task: &Task| {
            let both = service.template_of(task.template).zip(service.template_of(rollout.target));
            both.is_some_and(|(own, target)| own.differs_in_placement_at_most(target))
        };
        task.is_some_and(is_target) && standing.state.is_good() && !standing.is_excluded()
    };
    if !standings.is_empty() && standings.iter().filter(target).count() == 0 {
        // While a person decides, the nodes of good canaries are away at times.
        let is_decided_later = slots::awaits_decision(rollout);
        // As many as fail may fail, but with no good canary nothing tells the others to follow.
        let failed = standings.iter().filter(|it| !(it.seen.held || (it.seen.is_lost && is_decided_later)));
        if let Some(failure) = failed.filter_map(|standing| standing.failure.clone()).next() {
            return give_up(store, service, rollout, standings, failure, now);
        }
        if is_decided_later && rollout.state == RolloutState::Updating {
            return Next::Change(moved(rollout, RolloutState::AwaitingPromotion, Message::NONE, now));
        }
        return match is_late(rollout, now) && !is_decided_later {
            true if standings.iter().any(|it| !it.seen.held && it.seen.was_interrupted) => {
                interrupted(rollout, now)
            }
            true if standings.iter().all(|standing| standing.seen.held || standing.is_excluded()) => {
                give_up(store, service, rollout, standings, message!(CanariesUntried), now)
            }
            true => late(store, service, rollout, standings, now),
            false => Next::Wait(None),
        };
    }
    let mut canaries = standings.iter().filter(target).filter_map(|standing| standing.stays);
    let again = canaries.clone().filter_map(|task| watched_again(store, task, rollout.since, policy.soak));
    let over = again.fold(rollout.since + policy.soak, ClusterTime::max);
    let is_unknown =
        canaries.clone().all(|task| is_unwatched(store, task, over)) && canaries.clone().next().is_some();
    // As after a reboot of which only the end was reported.
    let began_anew =
        canaries.any(|task| task.healthy_since.is_some_and(|at| rollout.since < at && at <= now));
    match (rollout.state, policy.promotion) {
        (RolloutState::AwaitingPromotion, Promotion::Manual) => Next::Wait(None),
        (RolloutState::AwaitingPromotion, Promotion::Automatic) if !began_anew => {
            if (is_unknown || over > rollout.since + policy.soak) && is_late(rollout, now) {
                return interrupted(rollout, now);
            }
            if over > now || is_unknown {
                return Next::Wait(Some(over).filter(|over| *over > now));
            }
            let canary = Some(Canary { policy: policy.clone(), promoted: true });
            Next::Change(Rollout { canary, ..moved(rollout, RolloutState::Updating, Message::NONE, now) })
        }
        (_, Promotion::Automatic) if service.spec.update.deadline.is_none() => {
            // A soak that begins anew would use up the time of the other replicas.
            let whole = |rollout: &Rollout| bound::whole(service, rollout, standings.len());
            let needed = now + policy.soak + whole(&Rollout { canary: None, ..rollout.clone() });
            let deadline = rollout
                .deadline
                .map(|known| known.max(needed.min(rollout.begun() + whole(rollout) * MAX_SOAKS)));
            Next::Change(Rollout {
                deadline,
                ..moved(rollout, RolloutState::AwaitingPromotion, Message::NONE, now)
            })
        }
        _ => Next::Change(moved(rollout, RolloutState::AwaitingPromotion, Message::NONE, now)),
    }
}

fn end(rollout: &Rollout, standings: &[Standing<'_>], now: ClusterTime) -> Rollout {
    let state = match rollout.state {
        RolloutState::RollingBack => RolloutState::RolledBack,
        _ => RolloutState::Done,
    };
    let failed = standings.iter().filter(|standing| standing.failure.is_some()).count();
    let is_skipped = |it: &&Standing<'_>| it.is_excluded() && it.failure.is_none() && !it.is_refused();
    let skipped = standings.iter().filter(is_skipped).count();
    let message = match (failed, skipped) {
        (0, 0) => rollout.message.clone(),
        (0, skipped) => message!(ReplicasSkipped { skipped }),
        (failed, skipped) => message!(ReplicasFailed { failed, skipped }),
    };
    // Why it went back matters more.
    let has_reason = state == RolloutState::RolledBack && failed + skipped > 0 && !rollout.message.is_empty();
    let message = if has_reason { rollout.message.clone().and(message) } else { message };
    moved(rollout, state, message, now)
}

/// The message of [`end`] once the skipped replicas have followed.
pub(super) fn without_skipped(message: &Message) -> Message {
    Message::join(message.parts().into_iter().map(|part| match part.reason() {
        Some(Reason::ReplicasSkipped { .. }) => Message::NONE,
        Some(Reason::ReplicasFailed { failed, .. }) => message!(ReplicasFailed { failed, skipped: 0_u64 }),
        _ => part,
    }))
}

/// The pause between two batches, stored when a batch has become good.
fn pause_between(service: &Service, rollout: &Rollout, standings: &[Standing<'_>], now: ClusterTime) -> Next {
    let policy = service.rollout_policy();
    if policy.delay.is_zero() {
        return Next::Go;
    }
    let current =
        standings.iter().filter_map(|it| it.stays.or(it.newest.filter(|_| it.state == SlotState::Completed)));
    let brought = current.filter(|task| task.created > rollout.started);
    let Some(good_at) = brought.filter_map(|task| good_since(service, task)).max() else { return Next::Go };
    let due = good_at + policy.delay;
    if rollout.next_batch_at < due {
        return Next::Change(Rollout { next_batch_at: due, ..rollout.clone() });
    }
    if rollout.next_batch_at > now { Next::Wait(Some(rollout.next_batch_at)) } else { Next::Go }
}

/// When a replica has been watched for long enough, or has completed if that came first. The end of
/// a long run must not begin the pause anew: the rollout's deadline has no time for that.
fn good_since(service: &Service, task: &Task) -> Option<ClusterTime> {
    if task.observed.state != TaskState::Completed {
        return task.healthy_since.map(|at| at + service.rollout_spec().watched());
    }
    let ran = task.observed.attempts.last().map_or(Duration::ZERO, |attempt| attempt.ran);
    let beyond = ran.saturating_sub(service.rollout_spec().watched());
    Some(ClusterTime(task.since.0.saturating_sub(u64::try_from(beyond.as_micros()).unwrap_or(u64::MAX))))
}

fn moved(rollout: &Rollout, state: RolloutState, message: Message, now: ClusterTime) -> Rollout {
    Rollout { state, message, since: now, ..rollout.clone() }
}
