//! How many replicas a service's load needs: more at once, fewer only after the load has stayed low.
//!
//! The load is that of the ready replicas together, divided by the target for one. Replicas that are still starting add
//! no load, so a step up is not repeated while they start.

use std::collections::VecDeque;

use model::{
    message,
    service::{Mode, Service, autoscale::Autoscale, task::Task},
    status::Message,
    time::ClusterTime,
};
use store::Store;

use crate::routes::out_of_rotation;

/// A load within so many percent above the target adds no replica.
const TOLERANCE_PERCENT: u64 = 10;
/// One step adds at most as many replicas as there are, or this many if that is more.
const SMALL_STEP: u32 = 4;
/// The rounds whose average is the present load. One sample of the requests in flight is mostly chance.
const AVERAGED_ROUNDS: usize = 2;

/// The load of a service's ready replicas in one round of measurements.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Load {
    /// The replicas that were measured.
    pub ready: u32,
    /// Thousandths of a core, of all of them together.
    pub cpu_millis: u64,
    /// Requests and connections in flight, of all of them together.
    pub in_flight: u64,
    /// Every replica is ready, and every node has answered.
    pub is_complete: bool,
}

/// A replica count that differs from the present one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Advice {
    /// What the load needs, without the maximum.
    pub wanted: u32,
    /// The next count; the present one if there is an `obstacle`.
    pub replicas: u32,
    /// The measurement that leads to it.
    pub cause: Message,
    /// What prevents the step.
    pub obstacle: Option<Message>,
}

/// The recent load of one service. A new leader begins with none, and so waits its whole time before a step down.
#[derive(Debug, Default)]
pub struct LoadHistory {
    rounds: VecDeque<Load>,
    /// The count that the rounds were measured with.
    replicas: u32,
    /// Since when fewer replicas would have done, and the most that were needed since, with that measurement.
    low: Option<(ClusterTime, u32, Message)>,
}

/// The replicas whose load counts.
pub fn ready_replicas<'s>(store: &'s Store, service: &Service) -> impl Iterator<Item = &'s Task> {
    store.replicas_of_service(service.id).filter(|task| out_of_rotation(store, task).is_none())
}

impl LoadHistory {
    /// Takes a round's load, and says what follows from it. A service that was scaled to 0 stays there.
    pub fn advise(
        &mut self,
        store: &Store,
        service: &Service,
        load: Load,
        now: ClusterTime,
    ) -> Option<Advice> {
        let (Some(policy), Mode::Replicated(present @ 1..)) = (&service.spec.autoscale, service.spec.mode)
        else {
            *self = Self::default();
            return None;
        };
        if self.replicas != present || load.ready == 0 {
            *self = Self { replicas: present, ..Self::default() };
        }
        let (wanted, cause) = match (policy.min..=policy.max).contains(&present) {
            true => self.wanted(service, policy, load, now)?,
            false => (
                present.clamp(policy.min, policy.max),
                message!(AutoscaleRange { min: policy.min, max: policy.max }),
            ),
        };
        let replicas = wanted.min(policy.max).min((present + present.max(SMALL_STEP)).max(policy.min));
        let nodes = store
            .replicas_of_service(service.id)
            .filter(|task| task.is_active())
            .filter_map(|task| task.node);
        let freeze = nodes.into_iter().find_map(|node| store.freeze_of(node, now));
        let obstacle = match freeze {
            _ if replicas == present => Some(message!(AutoscaleAtMaximum { max: policy.max })),
            Some((freeze, _)) => Some(message!(AutoscaleFrozen { freeze: freeze.spec.name })),
            None => None,
        };
        Some(Advice {
            wanted,
            replicas: if obstacle.is_some() { present } else { replicas },
            cause,
            obstacle,
        })
    }

    fn wanted(
        &mut self,
        service: &Service,
        policy: &Autoscale,
        load: Load,
        now: ClusterTime,
    ) -> Option<(u32, Message)> {
        self.rounds.extend((load.ready > 0).then_some(load));
        self.rounds.drain(..self.rounds.len().saturating_sub(AVERAGED_ROUNDS));
        let (percent, cause) = self.needed(service, policy)?;
        let (present, needed) =
            (self.replicas, u32::try_from(percent.div_ceil(100)).unwrap_or(u32::MAX).max(policy.min));
        let is_settled =
            load.is_complete && !service.rollout.as_ref().is_some_and(|rollout| rollout.state.is_open());
        if needed >= present || !is_settled {
            self.low = None;
            return (percent > u64::from(present) * (100 + TOLERANCE_PERCENT)).then_some((needed, cause));
        }
        let (since, most, why) = self.low.get_or_insert((now, 0, Message::NONE));
        if needed >= *most {
            (*most, *why) = (needed, cause);
        }
        // At most half of the replicas go in one step.
        (now.since(*since) >= policy.down_after).then(|| ((*most).max(present.div_ceil(2)), why.clone()))
    }

    /// Hundredths of a replica that the average load needs, by the target that needs most.
    fn needed(&self, service: &Service, policy: &Autoscale) -> Option<(u64, Message)> {
        let ready = self.rounds.back().filter(|_| self.rounds.len() == AVERAGED_ROUNDS)?.ready;
        let hundredths = |of: fn(&Load) -> u64| {
            self.rounds.iter().map(of).sum::<u64>().saturating_mul(100) / AVERAGED_ROUNDS as u64
        };
        let resources = &service.spec.template.container.resources;
        let whole =
            [resources.cpu_reserve_millis, resources.cpu_limit_millis].into_iter().find(|millis| *millis > 0);
        let (cpu, in_flight) =
            (hundredths(|load| load.cpu_millis) / whole.unwrap_or(1_000), hundredths(|load| load.in_flight));
        let (of_cpu, of_requests) = (policy.cpu_percent, policy.requests);
        let by_cpu = (
            cpu.saturating_mul(100).checked_div(of_cpu.into()),
            message!(CpuLoad { percent: cpu / u64::from(ready), target: of_cpu, ready }),
        );
        let by_requests = (
            in_flight.checked_div(of_requests.into()),
            message!(RequestLoad { in_flight: in_flight / 100, target: of_requests, ready }),
        );
        [by_cpu, by_requests]
            .into_iter()
            .filter_map(|(needed, cause)| Some((needed?, cause)))
            .max_by_key(|(needed, _)| *needed)
    }
}

/// What `orchctl why` says of a service's autoscaling.
pub(crate) fn explain(store: &Store, service: &Service) -> Vec<Message> {
    let Some(policy) = &service.spec.autoscale else { return Vec::new() };
    let state = match service.spec.mode {
        Mode::Replicated(0) => message!(AutoscalePaused),
        _ => message!(AutoscaleRange { min: policy.min, max: policy.max }),
    };
    let steps = service.scaling_steps.iter().map(|step| {
        message!(AutoscaleStep { seconds: store.time().since(step.at).as_secs(), step: step.message.clone() })
    });
    std::iter::once(state).chain(steps).collect()
}
