//! How long a rollout may take as a whole: what a user declared, or what the steps of its policy add up to.
//!
//! The sum is generous, because a rollout that gets there slowly must not fail for it: every batch may use the whole time of
//! one replica. It is there so that a rollout ends whatever happens; the time of each replica is what finds failures early.

use std::time::Duration;

use model::service::{Promotion, Rollout, Service, UpdateOrder};

use crate::slots::{SLACK, stops_within};

/// The whole time of a rollout of so many slots, from its start or its latest resumption.
pub(super) fn whole(service: &Service, rollout: &Rollout, slots: usize) -> Duration {
    let policy = service.rollout_policy();
    if let Some(declared) = policy.deadline {
        return declared;
    }
    let stop = service.templates.values().map(|template| stops_within(template)).max().unwrap_or_default();
    let batch = service.spec.healthy_within() + service.rollout_spec().watched() + policy.delay + stop;
    let slots = u32::try_from(slots).unwrap_or(u32::MAX).max(1);
    // The canaries are batches of their own: their last one may be smaller than the policy allows.
    let batches =
        slots.div_ceil(policy.parallelism.max(1)).saturating_add(u32::from(rollout.canary.is_some()));
    // Where nodes are full, `auto` keeps the last replica until the others serve.
    let resources = &service.spec.template.container.resources;
    let reserves = resources.memory_reserve > 0 || resources.cpu_reserve_millis > 0;
    let keeps_last = policy.order == UpdateOrder::Auto && reserves && slots.min(policy.parallelism) > 1;
    let batches = batches.saturating_add(u32::from(keeps_last));
    let soak = rollout.holding().filter(|canary| canary.promotion == Promotion::Automatic);
    let hook = rollout.hook.as_ref().map_or(Duration::ZERO, |hook| hook.timeout + SLACK);
    batch.saturating_mul(batches) + hook + soak.map_or(Duration::ZERO, |canary| canary.soak)
}
