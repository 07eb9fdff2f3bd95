//! How many requests services get, how fast they answer and how many fail: the last hour and the last day, from what routers tell.
//!
//! All of it stays in the leader's memory, as heartbeats do. The next leader begins anew, and says since when it counts.

use std::{collections::BTreeMap, time::Duration};

use model::{
    id::ServiceId,
    request::ApiError,
    time::ClusterTime,
    traffic::{Counts, ServiceCounts, ServiceTraffic, Span, Traffic},
};
use model::{message, request::Waiting};

use super::outliers::FEW;
use crate::{raft::Raft, routing::Routing};

/// Services that are counted: with a full day of each that is 80 MB. Further ones have no curves.
const MAX_SERVICES: usize = 2_000;
/// Steps of the last hour, in microseconds; as often as nodes tell.
const FINE: u64 = 10_000_000;
/// In a list of all services.
const MINUTE: u64 = 6 * FINE;
/// Steps of the last day.
const COARSE: u64 = 30 * FINE;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;
/// Nodes tell of the last moments within this.
const LATE: u64 = FINE;

/// How far back requests are looked at to tell whether most of them fail.
const RECENT: u64 = 3 * FINE;

/// By when a step began.
type Steps = BTreeMap<u64, Counts>;

#[derive(Debug, Default)]
struct Curve {
    hour: Steps,
    day: Steps,
}

/// What was counted since this manager leads.
#[derive(Debug)]
pub(crate) struct Counters {
    since: ClusterTime,
    services: BTreeMap<ServiceId, Curve>,
}

impl Counters {
    pub(crate) fn new(since: ClusterTime) -> Self {
        Self { since, services: BTreeMap::new() }
    }
}

impl Curve {
    /// Counts what has come within `span` until `now`. Nodes tell at times of their own: each step gets its share.
    fn add(&mut self, now: u64, span: u64, mut counts: Counts) {
        add(&mut self.day, now - now % COARSE, &counts, now.saturating_sub(DAY));
        let begun = now - now % FINE;
        let before = span.saturating_sub(now - begun);
        let (earliest, kept) = (begun.saturating_sub(FINE), now.saturating_sub(HOUR + FINE));
        if before > 0 {
            let earlier = counts.split(before, span);
            add(&mut self.hour, earliest, &earlier, kept);
        }
        add(&mut self.hour, begun, &counts, kept);
    }
}

fn add(steps: &mut Steps, at: u64, counts: &Counts, kept: u64) {
    if counts.requests() > 0 || counts.errors > 0 {
        steps.entry(at).or_default().add(counts);
    }
    while steps.first_key_value().is_some_and(|(first, _)| *first < kept) {
        steps.pop_first();
    }
}

/// A step's numbers, for as many steps as lie between two times.
fn drawn(service: String, steps: &Steps, step: u64, (from, until): (u64, u64)) -> ServiceTraffic {
    let mut drawn = ServiceTraffic { service, ..ServiceTraffic::default() };
    for begin in (from..until).step_by(usize::try_from(step).unwrap_or(usize::MAX)) {
        let mut sum = Counts::default();
        steps.range(begin..begin + step).for_each(|(_, counts)| sum.add(counts));
        drawn.requests.push(sum.requests());
        drawn.errors.push(sum.errors);
        drawn.median_ms.push(sum.percentile_ms(50));
        drawn.slow_ms.push(sum.percentile_ms(95));
    }
    drawn
}

impl Routing {
    /// The services of which more than half of the recent requests have failed.
    pub(super) fn mostly_failing(&self, raft: &Raft) -> Vec<Waiting> {
        let from = raft.cluster_time().0.saturating_sub(RECENT);
        let fails = |counts: &Counts| u64::from(counts.errors) * 2 > u64::from(counts.requests());
        let waiting = |(id, curve): (&ServiceId, &Curve)| {
            let mut sum = Counts::default();
            curve.hour.range(from..).for_each(|(_, counts)| sum.add(counts));
            let (errors, requests) = (u64::from(sum.errors), u64::from(sum.requests()));
            let service = raft.store().service(*id).filter(|_| errors >= FEW && fails(&sum))?;
            // Without a replica, the service has a problem that says more.
            let mut replicas = raft.store().replicas_of_service(*id);
            replicas.find(|task| task.is_active() && task.observed.is_healthy())?;
            let failing = curve.hour.iter().rev().take_while(|(at, counts)| **at >= from || fails(counts));
            let since = ClusterTime(*failing.last()?.0);
            let why = message!(MostRequestsFail { errors, requests, seconds: RECENT / 1_000_000 });
            Some(Waiting::new(control::subject(service), why, since))
        };
        self.lead.iter().flat_map(|lead| &lead.traffic.services).filter_map(waiting).collect()
    }

    pub(crate) fn on_counted(&mut self, raft: &Raft, span: Duration, services: Vec<ServiceCounts>) {
        let now = raft.cluster_time().0;
        // Counts of 32 bits are multiplied by it.
        let span = u64::try_from(span.as_micros()).unwrap_or(u64::MAX).clamp(1, u64::from(u32::MAX));
        let Some(lead) = &mut self.lead else { return };
        let all = &mut lead.traffic.services;
        all.retain(|service, _| raft.store().service(*service).is_some());
        for ServiceCounts { service, counts } in services {
            let has_room = all.len() < MAX_SERVICES || all.contains_key(&service);
            if has_room && raft.store().service(service).is_some() {
                all.entry(service).or_default().add(now, span, counts);
            }
        }
    }

    /// # Errors
    /// There is no such service.
    pub(crate) fn traffic_view(
        &self,
        raft: &Raft,
        of: Option<&str>,
        span: Span,
    ) -> Result<Box<Traffic>, ApiError> {
        let only = of.map(|reference| raft.store().resolve_service(reference)).transpose()?;
        let (step, back) = match (span, only) {
            (Span::Hour, Some(_)) => (FINE, HOUR),
            (Span::Hour, None) => (MINUTE, HOUR),
            (Span::Day, _) => (COARSE, DAY),
        };
        // A minute may begin anywhere: it is made of finer steps.
        let told = raft.cluster_time().0.saturating_sub(LATE);
        let until = told - told % if span == Span::Day { COARSE } else { FINE };
        let Some(lead) = &self.lead else { return Ok(Box::default()) };
        let range = (until.saturating_sub(back), until);
        let of_service = |(id, curve): (&ServiceId, &Curve)| {
            let service = raft.store().service(*id).filter(|_| only.is_none_or(|only| only.id == *id))?;
            let steps = if span == Span::Day { &curve.day } else { &curve.hour };
            Some(drawn(service.spec.name.clone(), steps, step, range))
        };
        let mut services: Vec<_> = lead.traffic.services.iter().filter_map(of_service).collect();
        services.sort_by(|one, other| one.service.cmp(&other.service));
        let step_seconds = u32::try_from(step / 1_000_000).unwrap_or(u32::MAX);
        let (since, until) = (lead.traffic.since, ClusterTime(until));
        Ok(Box::new(Traffic { since, until, step_seconds, services }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn requests(count: u32) -> Counts {
        Counts { refused: count, errors: count, ..Counts::default() }
    }

    fn hour(curve: &Curve, until: u64) -> Vec<u32> {
        drawn(String::new(), &curve.hour, FINE, (until.saturating_sub(HOUR), until)).requests
    }

    #[test]
    fn steady_requests_are_a_flat_curve_whenever_nodes_tell_of_them() {
        let mut curve = Curve::default();
        // Now and then a step has no report, and the next one two.
        let (span, begin) = (FINE * 101 / 100, DAY);
        for report in 1..=200 {
            curve.add(begin + report * span, span, requests(101));
        }
        let steps = &hour(&curve, begin + FINE * 200)[162..];
        assert!(steps.len() > 190 && steps.iter().all(|count| (98..=102).contains(count)), "{steps:?}");
    }

    #[test]
    fn a_busy_service_keeps_an_hour_and_a_day_and_no_more() {
        let mut curve = Curve::default();
        for report in 0..2 * DAY / FINE {
            curve.add(DAY + report * FINE, FINE, requests(1));
        }
        assert!((360..363).contains(&curve.hour.len()), "{}", curve.hour.len());
        assert!((288..290).contains(&curve.day.len()), "{}", curve.day.len());
    }
}
