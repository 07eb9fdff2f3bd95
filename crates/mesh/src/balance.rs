//! The choice among replicas, from what this node has seen of them.
//!
//! Of two replicas drawn at random the one with less under way takes the connection: nearly as even as the best of all, without
//! herding onto one that has just become idle. A replica that fails leaves the choice for a time that doubles with each further
//! failure; after it one request is let through as a probe, and its success brings the replica back. When every replica is out,
//! the one whose time ends soonest is tried all the same: a refusal by a replica is no worse than one of our own.
//!
//! Failures count for the port that they were at: a management port on which nothing listens says
//! nothing of the application's. Ports are those of the container, as the service declares them.
//!
//! How long an answer takes says nothing of a replica: reports and exports take their time. One that
//! lets a request wait is asked whether it answers at all, and until it does others are preferred.
//!
//! A replica that has just become ready is cold (a JVM compiles what it runs, a pool has no connections): while others can answer
//! it gets a small share, which grows with time.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    time::Duration,
};

use model::{
    hash::Fnv,
    id::{ServiceId, TaskId},
    time::Instant,
    traffic::WAITS_MS,
};

use planted::Bug;

use crate::{
    control::{ServiceStats, TaskStats},
    retry::Budget,
    table::Table,
};

/// The first exclusion. Long enough that a dead replica costs one connect timeout a second, short enough that one that only
/// restarted is back before anybody asks.
const FIRST_EJECTION: Duration = Duration::from_millis(1_000);
/// The longest exclusion: a healed replica is used again within this time.
const LONGEST_EJECTION: Duration = Duration::from_secs(8);
/// What a planted bug takes for the longest.
const FOR_GOOD: Duration = Duration::from_secs(1 << 30);
/// A replica that its own agent does not open (it drains, or its container is gone): the next table will say so.
const REFUSED_EJECTION: Duration = Duration::from_millis(500);
/// Broken answers in a row until a replica is excluded: one may be the request's own fault.
const STRIKES: u32 = 3;
/// A replica that has not answered our own question for so long hangs.
pub const HANGS: Duration = Duration::from_millis(500);
/// The same where another replica would cost something: a session, or a change that is made twice.
/// Longer than a JVM stops to collect garbage.
pub const HANGS_SURELY: Duration = Duration::from_secs(5);
/// What a replica that has just become ready gets of a full share.
const FIRST_SHARE: f64 = 0.05;
/// Stands for all ports that are reached without being declared, which are too many to keep apart.
pub const OTHER_PORTS: u16 = 0;

/// How an attempt failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Failure {
    /// No connection: nothing was sent.
    Unreachable,
    /// The replica's agent does not open it: nothing was sent.
    Withdrawn,
    /// The connection broke before the answer began.
    Broken,
    /// What came back is no HTTP/1.1.
    Malformed,
    /// The answer did not begin in the time that the port declares.
    Late,
    /// The replica hangs, and another one can answer the request.
    Hung,
}

/// What decides between replicas that are equally fit.
#[derive(Debug, Clone, Copy)]
pub enum Draw {
    /// A random number, and what they have under way.
    Random(u64),
    /// This number alone, so that requests with the same one get the same replica.
    Fixed(u64),
}

impl Draw {
    /// For a sticky client that needs another replica. The requests of one page come at once, with
    /// the same Cookie header: their answers must not name different replicas.
    pub fn of_session(cookies: &str, client: IpAddr) -> Self {
        let mut hash = Fnv::new();
        // Clients that have no cookie but ours differ in nothing else.
        match client {
            IpAddr::V4(address) => hash.write(&address.octets()),
            IpAddr::V6(address) => hash.write(&address.octets()),
        }
        hash.write(cookies.as_bytes());
        // The last bytes have hardly reached the high bits, by which a replica is drawn.
        Self::Fixed(hash.finish().wrapping_mul(0x9e37_79b9_7f4a_7c15))
    }
}

impl From<u64> for Draw {
    fn from(random: u64) -> Self {
        Self::Random(random)
    }
}

/// What this node knows of every replica.
#[derive(Debug, Default)]
pub struct Balancer {
    replicas: BTreeMap<TaskId, Health>,
    services: BTreeMap<ServiceId, Requests>,
    /// Who took traffic by the last table; `None` before the first.
    known: Option<BTreeSet<TaskId>>,
    /// Since when the others have done so, and for how long their share grows.
    cold: BTreeMap<TaskId, (Instant, Duration)>,
}

/// A service's requests.
#[derive(Debug, Default)]
struct Requests {
    budget: Budget,
    waits: [u64; WAITS_MS.len() + 1],
    waited: Duration,
    refused: BTreeMap<u16, u64>,
    errors: u64,
}

#[derive(Debug, Default)]
struct Health {
    in_flight: u32,
    /// Those of them that have become WebSockets: mostly idle, and open for hours.
    upgraded: u32,
    total: u64,
    failed: u64,
    answers: [u64; 5],
    late: u64,
    /// Since when it has been asked whether it answers at all; `None` once it has.
    asked: Option<Instant>,
    /// The ports that have failed since they last took a connection; as a rule none.
    failing: Vec<Failing>,
}

/// A port of a replica that fails.
#[derive(Debug, Default)]
struct Failing {
    port: u16,
    strikes: u32,
    ejections: u32,
    until: Option<Instant>,
    probing: bool,
    /// Since when it has taken no connection.
    unreachable: Option<Instant>,
}

impl Health {
    fn failing(&self, port: u16) -> Option<&Failing> {
        self.failing.iter().find(|it| it.port == port)
    }

    fn failing_mut(&mut self, port: u16) -> Option<&mut Failing> {
        self.failing.iter_mut().find(|it| it.port == port)
    }
}

impl Balancer {
    /// Chooses for a `port` one of `endpoints` that is not among `tried`; `preferred` (a sticky
    /// client's) unless its answers break, or it has been silent or unreachable for
    /// [`HANGS_SURELY`].
    pub fn choose(
        &self,
        endpoints: &mut dyn Iterator<Item = TaskId>,
        port: u16,
        tried: &[TaskId],
        preferred: Option<TaskId>,
        now: Instant,
        draw: impl Into<Draw>,
    ) -> Option<TaskId> {
        let (random, weighs) = match draw.into() {
            Draw::Random(random) => (random, true),
            Draw::Fixed(number) => (number, false),
        };
        let (mut good, mut silent, mut probe, mut least_bad) = (Vec::new(), Vec::new(), None, None);
        let is_just_away =
            |failing: &Failing| failing.unreachable.is_some_and(|at| now.since(at) < HANGS_SURELY);
        for task in endpoints.filter(|task| !tried.contains(task)) {
            let health = self.replicas.get(&task);
            let in_flight = health
                .filter(|_| weighs)
                .map_or(0, |health| health.in_flight.saturating_sub(health.upgraded));
            let silence = health.and_then(|health| health.asked).map(|since| now.since(since));
            let is_kept = preferred == Some(task) && silence.is_none_or(|silence| silence < HANGS_SURELY);
            let failing = health.and_then(|health| health.failing(port));
            match failing.and_then(|failing| failing.until.map(|until| (until, failing.probing))) {
                None if is_kept => return Some(task),
                Some(_) if is_kept && failing.is_some_and(is_just_away) => return Some(task),
                // Its own clients find out whether it is back: one at a time, unless it failed long
                // ago.
                Some((until, probing))
                    if is_kept && until <= now && (!probing || until + LONGEST_EJECTION <= now) =>
                {
                    return Some(task);
                }
                None if silence.is_some() => silent.push((task, in_flight)),
                None => good.push((task, in_flight)),
                Some((until, probing)) => {
                    if until <= now && !probing {
                        probe = probe.or(Some(task));
                    }
                    least_bad = least_bad.into_iter().chain([(until, task)]).min();
                }
            }
        }
        // Replicas that failed together are due together: a request that probed one after the other
        // would have no try left for one that is well.
        let first = probe.filter(|_| tried.is_empty());
        let best = first.or_else(|| self.of_warm(good, now, random)).or(probe);
        best.or_else(|| of_two(&silent, random)).or(least_bad.map(|(_, task)| task))
    }

    /// Cold replicas have their share of the draws, all others the rest.
    fn of_warm(&self, good: Vec<(TaskId, u32)>, now: Instant, random: u64) -> Option<TaskId> {
        if self.cold.is_empty() {
            return of_two(&good, random);
        }
        let (cold, warm): (Vec<_>, Vec<_>) =
            good.into_iter().partition(|(task, _)| self.share(*task, now) < 1.0);
        if warm.is_empty() {
            return of_two(&cold, random);
        }
        let shares: f64 = cold.iter().map(|(task, _)| self.share(*task, now)).sum();
        // Other bits than those by which one of them is drawn.
        let draw = f64::from((random.rotate_left(24) & 0xffff) as u32) / 65_536.0;
        let goes_to_cold = draw * (warm.len() as f64 + shares) < shares;
        of_two(if goes_to_cold { &cold } else { &warm }, random)
    }

    /// What part of a full share a replica gets.
    fn share(&self, task: TaskId, now: Instant) -> f64 {
        let Some((since, ramp)) = self.cold.get(&task) else { return 1.0 };
        (now.since(*since).as_secs_f64() / ramp.as_secs_f64()).max(FIRST_SHARE)
    }

    /// Another table holds: who was not in the last one has just become ready.
    pub fn welcome(&mut self, table: &Table, now: Instant) {
        let is_over = |(since, ramp): &(Instant, Duration)| *since + *ramp <= now;
        self.cold.retain(|task, ramp| table.endpoints.contains(task) && !is_over(ramp));
        if let Some(known) = &self.known {
            let news =
                table.slow_starts.iter().filter(|(task, ramp)| !known.contains(task) && !ramp.is_zero());
            self.cold.extend(news.map(|(task, ramp)| (*task, (now, *ramp))));
        }
        self.known = Some(table.endpoints.clone());
    }

    /// A connection or request goes to a replica. To be followed by one [`Balancer::end`].
    pub fn begin(&mut self, task: TaskId, port: u16, now: Instant) {
        let health = self.replicas.entry(task).or_default();
        health.in_flight += 1;
        health.total += 1;
        if let Some(failing) = health.failing_mut(port) {
            failing.probing |= failing.until.is_some_and(|until| until <= now);
        }
    }

    /// The replica has taken a connection, which the kernel does also for one that hangs.
    pub fn connect(&mut self, task: TaskId, port: u16) {
        self.replicas.entry(task).or_default().failing.retain(|it| it.port != port);
    }

    /// The replica has answered.
    pub fn succeed(&mut self, task: TaskId, port: u16) {
        self.connect(task, port);
        self.replicas.entry(task).or_default().asked = None;
    }

    /// A request has waited long for the replica's answer: it is to be asked whether it answers at all, unless it is already.
    pub fn ask(&mut self, task: TaskId, now: Instant) -> bool {
        let health = self.replicas.entry(task).or_default();
        let is_new = health.asked.is_none();
        health.asked.get_or_insert(now);
        is_new
    }

    /// The replica could not be asked after all: its silence counts from so much later.
    pub fn put_off_question(&mut self, task: TaskId, by: Duration) {
        self.replicas.entry(task).and_modify(|health| health.asked = health.asked.map(|at| at + by));
    }

    /// Whether the replica is still being asked.
    pub fn is_asked(&self, task: TaskId) -> bool {
        self.replicas.get(&task).is_some_and(|health| health.asked.is_some())
    }

    /// Whether the replica was asked `patience` ago or earlier, and has not answered.
    pub fn is_silent(&self, task: TaskId, patience: Duration, now: Instant) -> bool {
        let asked = self.replicas.get(&task).and_then(|health| health.asked);
        asked.is_some_and(|since| now.since(since) >= patience)
    }

    /// Whether the replica has been silent for `patience` and another one of `endpoints` would do
    /// better at the `port`.
    pub fn hangs_alone(
        &self,
        task: TaskId,
        mut endpoints: impl Iterator<Item = TaskId>,
        port: u16,
        patience: Duration,
        now: Instant,
    ) -> bool {
        let is_in = |health: &Health| health.failing(port).is_none_or(|it| it.until.is_none());
        let is_well = |task| self.replicas.get(&task).is_none_or(|it| it.asked.is_none() && is_in(it));
        self.is_silent(task, patience, now) && endpoints.any(|other| other != task && is_well(other))
    }

    /// The replica answered a request with this status, after so long. One that answers with an error stays in the choice: another
    /// replica would hardly do better with the same request.
    pub fn answer(&mut self, service: ServiceId, task: TaskId, port: u16, status: u16, waited: Duration) {
        self.succeed(task, port);
        let class = usize::from(status / 100).clamp(1, 5) - 1;
        self.replicas.entry(task).or_default().answers[class] += 1;
        let requests = self.services.entry(service).or_default();
        requests.waits[WAITS_MS.partition_point(|bound| Duration::from_millis(*bound) < waited)] += 1;
        requests.waited += waited;
        requests.errors += u64::from(status >= 500);
    }

    /// No replica answered a request; its client got this status.
    pub fn refuse(&mut self, service: ServiceId, status: u16) {
        let requests = self.services.entry(service).or_default();
        *requests.refused.entry(status).or_default() += 1;
        requests.errors += u64::from(status >= 500);
    }

    /// The replica failed. Of many requests that fail at once only the first lengthens the exclusion.
    pub fn fail(&mut self, task: TaskId, port: u16, failure: Failure, now: Instant) {
        let health = self.replicas.entry(task).or_default();
        health.failed += 1;
        if failure == Failure::Late {
            health.late += 1;
        }
        if matches!(failure, Failure::Late | Failure::Hung) {
            return;
        }
        let place = health.failing.iter().position(|it| it.port == port).unwrap_or_else(|| {
            health.failing.push(Failing { port, ..Failing::default() });
            health.failing.len() - 1
        });
        let failing = &mut health.failing[place];
        failing.unreachable = (failure == Failure::Unreachable).then(|| failing.unreachable.unwrap_or(now));
        let is_out = failing.until.is_some_and(|until| until > now);
        failing.strikes += 1;
        let enough = match failure {
            Failure::Unreachable | Failure::Withdrawn => true,
            Failure::Broken | Failure::Malformed => failing.probing || failing.strikes >= STRIKES,
            Failure::Late | Failure::Hung => false,
        };
        if !enough || is_out {
            return;
        }
        let span = match failure {
            _ if planted::is(Bug::ExcludedForGood) => FOR_GOOD,
            Failure::Withdrawn => REFUSED_EJECTION,
            _ => (FIRST_EJECTION * 2u32.pow(failing.ejections.min(8))).min(LONGEST_EJECTION),
        };
        failing.ejections += u32::from(failure != Failure::Withdrawn);
        (failing.until, failing.probing, failing.strikes) = (Some(now + span), false, 0);
    }

    /// A connection or request is over.
    pub fn end(&mut self, task: TaskId, port: u16) {
        if let Some(health) = self.replicas.get_mut(&task) {
            health.in_flight = health.in_flight.saturating_sub(1);
            // A probe that ended without a verdict (its client went away) leaves room for the next one.
            if let Some(failing) = health.failing_mut(port) {
                failing.probing = false;
            }
        }
    }

    /// A request under way has become a WebSocket, or is one no more. As such it does not count in
    /// the choice, or a replica that is new would get all requests.
    pub fn set_upgraded(&mut self, task: TaskId, is_upgraded: bool) {
        if let Some(health) = self.replicas.get_mut(&task) {
            health.upgraded = health.upgraded.saturating_add_signed(if is_upgraded { 1 } else { -1 });
        }
    }

    /// Forgets replicas that take no traffic and have none under way, and the budgets of services that are gone.
    pub fn retain(&mut self, endpoints: &BTreeSet<TaskId>, services: &BTreeSet<ServiceId>) {
        self.replicas.retain(|task, health| health.in_flight > 0 || endpoints.contains(task));
        self.services.retain(|service, _| services.contains(service));
    }

    /// A service's allowance for retries.
    pub fn budget(&mut self, service: ServiceId) -> &mut Budget {
        &mut self.services.entry(service).or_default().budget
    }

    /// What was seen of each replica.
    pub fn stats(&self, now: Instant) -> Vec<TaskStats> {
        let one = |(task, health): (&TaskId, &Health)| TaskStats {
            task: *task,
            in_flight: health.in_flight,
            total: health.total,
            failed: health.failed,
            answers: health.answers,
            late: health.late,
            ejected: health.asked.is_some() || health.failing.iter().any(|it| it.until > Some(now)),
        };
        self.replicas.iter().map(one).collect()
    }

    /// What was seen of each service.
    pub fn of_services(&self) -> Vec<ServiceStats> {
        let one = |(service, requests): (&ServiceId, &Requests)| ServiceStats {
            service: *service,
            waits: requests.waits,
            waited: requests.waited,
            refused: requests.refused.clone(),
            errors: requests.errors,
        };
        self.services.iter().map(one).collect()
    }
}

/// The less loaded of two that are drawn at random; of equals the first drawn.
fn of_two(candidates: &[(TaskId, u32)], random: u64) -> Option<TaskId> {
    let count = candidates.len() as u64;
    if count < 2 {
        return candidates.first().map(|(task, _)| *task);
    }
    let first = (random >> 32) % count;
    let second = (first + 1 + (random & 0xffff_ffff) % (count - 1)) % count;
    let [first, second] = [first, second].map(|index| candidates[index as usize]);
    Some(if second.1 < first.1 { second.0 } else { first.0 })
}

#[cfg(test)]
mod tests {
    use super::*;

    const TASKS: [TaskId; 3] = [TaskId(1), TaskId(2), TaskId(3)];
    const PORT: u16 = 8080;

    fn at(millis: u64) -> Instant {
        Instant::from_millis(1_000_000 + millis)
    }

    fn random(seed: u64) -> u64 {
        seed.wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(31).wrapping_mul(0xbf58_476d_1ce4_e5b9)
    }

    fn choose(balancer: &Balancer, tried: &[TaskId], now: Instant, seed: u64) -> Option<TaskId> {
        balancer.choose(&mut TASKS.into_iter(), PORT, tried, None, now, random(seed))
    }

    #[test]
    fn a_sticky_client_stays_with_a_replica_that_is_unreachable_for_a_moment() {
        let mut balancer = Balancer::default();
        let own = Some(TaskId(2));
        for (millis, stays) in [(0, true), (1_500, true), (5_000, false)] {
            balancer.fail(TaskId(2), PORT, Failure::Unreachable, at(millis));
            assert_eq!(balancer.choose(&mut TASKS.into_iter(), PORT, &[], own, at(millis), 7) == own, stays);
            assert_ne!(choose(&balancer, &[], at(millis), 7), own);
        }
    }

    #[test]
    fn a_port_on_which_nothing_listens_moves_no_client_of_another_one() {
        let (mut balancer, own) = (Balancer::default(), Some(TaskId(2)));
        let at_port =
            |balancer: &Balancer, port, now| balancer.choose(&mut TASKS.into_iter(), port, &[], own, now, 7);
        for second in 0..10 {
            balancer.fail(TaskId(2), 9990, Failure::Unreachable, at(second * 1_000));
            assert_eq!(at_port(&balancer, PORT, at(second * 1_000)), own);
        }
        balancer.succeed(TaskId(2), PORT);
        assert_ne!(at_port(&balancer, 9990, at(9_000)), own, "nor does a good port speak for it");
    }

    #[test]
    fn an_outage_that_is_over_moves_no_sticky_client() {
        let mut balancer = Balancer::default();
        TASKS.into_iter().for_each(|task| balancer.fail(task, PORT, Failure::Unreachable, at(0)));
        let own = Some(TaskId(2));
        assert_eq!(balancer.choose(&mut TASKS.into_iter(), PORT, &[], own, at(60_000), 7), own);
        balancer.begin(TaskId(2), PORT, at(5_000));
        let beside_it =
            |millis| balancer.choose(&mut TASKS.into_iter(), PORT, &[], own, at(millis), 7) == own;
        assert_eq!([5_000, 60_000].map(beside_it), [false, true]);
    }

    #[test]
    fn clients_with_the_same_cookie_move_to_all_replicas() {
        let draw = |host| Draw::of_session("orch_1=gone", [192, 0, 2, host].into());
        let choose =
            |host| Balancer::default().choose(&mut TASKS.into_iter(), PORT, &[], None, at(0), draw(host));
        assert_eq!((1..30).filter_map(choose).collect::<BTreeSet<_>>().len(), TASKS.len());
    }

    #[test]
    fn a_thousand_connections_that_stay_spread_evenly() {
        let mut balancer = Balancer::default();
        for seed in 0..999 {
            let task = choose(&balancer, &[], at(0), seed).unwrap();
            balancer.begin(task, PORT, at(0));
        }
        for stats in balancer.stats(at(0)) {
            assert!((323..=343).contains(&stats.in_flight), "{stats:?}");
        }
    }

    #[test]
    fn a_replica_that_has_just_become_ready_gets_a_share_that_grows() {
        let table = |tasks: &[u64]| {
            let mut table = Table::default();
            table.endpoints.extend(tasks.iter().map(|task| TaskId(*task)));
            let ramps = tasks.iter().map(|task| (TaskId(*task), Duration::from_secs(30)));
            table.slow_starts.extend(ramps);
            table
        };
        let mut balancer = Balancer::default();
        balancer.welcome(&table(&[1, 2]), at(0));
        balancer.welcome(&table(&[1, 2, 3]), at(0));
        let hits = |balancer: &Balancer, millis| {
            let chosen = (0..3_000).map(|seed| choose(balancer, &[], at(millis), seed));
            chosen.filter(|task| *task == Some(TaskId(3))).count()
        };
        // Of two full shares and its own.
        for (millis, expected) in [(0, 73), (15_000, 600), (30_000, 1_000)] {
            let hits = hits(&balancer, millis);
            assert!(hits.abs_diff(expected) < expected / 5 + 20, "{hits} of 3000 after {millis} ms");
        }
        balancer.welcome(&table(&[3]), at(1_000));
        assert_eq!(
            balancer.choose(&mut [TaskId(3)].into_iter(), PORT, &[], None, at(1_000), 7),
            Some(TaskId(3))
        );
        balancer.welcome(&table(&[1, 2, 3]), at(1_000));
        assert!(hits(&balancer, 1_000) > 1_000, "those that came back are colder than it is");
    }

    #[test]
    fn a_busy_replica_gets_less_than_idle_ones() {
        let mut balancer = Balancer::default();
        (0..50).for_each(|_| balancer.begin(TaskId(1), PORT, at(0)));
        let hits = (0..300).filter(|seed| choose(&balancer, &[], at(0), *seed) == Some(TaskId(1))).count();
        assert_eq!(hits, 0);
    }

    #[test]
    fn a_replica_that_refuses_is_left_alone_and_probed_later() {
        let mut balancer = Balancer::default();
        balancer.begin(TaskId(2), PORT, at(0));
        balancer.fail(TaskId(2), PORT, Failure::Unreachable, at(0));
        balancer.end(TaskId(2), PORT);
        assert!((0..100).all(|seed| choose(&balancer, &[], at(999), seed) != Some(TaskId(2))));
        assert_eq!(choose(&balancer, &[], at(1_000), 1), Some(TaskId(2)), "the probe");
        balancer.begin(TaskId(2), PORT, at(1_000));
        assert!((0..100).all(|seed| choose(&balancer, &[], at(1_001), seed) != Some(TaskId(2))), "one probe");
        balancer.succeed(TaskId(2), PORT);
        balancer.end(TaskId(2), PORT);
        assert!((0..100).any(|seed| choose(&balancer, &[], at(1_002), seed) == Some(TaskId(2))));
    }

    #[test]
    fn a_request_that_has_failed_is_no_probe_while_a_replica_is_well() {
        let mut balancer = Balancer::default();
        balancer.fail(TaskId(1), PORT, Failure::Unreachable, at(0));
        balancer.fail(TaskId(2), PORT, Failure::Unreachable, at(0));
        let after = |tried: &[TaskId]| choose(&balancer, tried, at(1_000), 7);
        assert_eq!(after(&[]), Some(TaskId(1)));
        assert_eq!(after(&[TaskId(1)]), Some(TaskId(3)));
        assert_eq!(after(&[TaskId(1), TaskId(3)]), Some(TaskId(2)));
    }

    #[test]
    fn each_failed_probe_doubles_the_time_up_to_a_bound() {
        let mut balancer = Balancer::default();
        let (mut now, mut spans) = (at(0), Vec::new());
        for _ in 0..6 {
            balancer.begin(TaskId(1), PORT, now);
            balancer.fail(TaskId(1), PORT, Failure::Unreachable, now);
            balancer.end(TaskId(1), PORT);
            let until = balancer.replicas[&TaskId(1)].failing[0].until.unwrap();
            spans.push(until.since(now).as_secs());
            now = until;
        }
        assert_eq!(spans, [1, 2, 4, 8, 8, 8]);
    }

    #[test]
    fn many_failures_at_once_count_as_one_exclusion() {
        let mut balancer = Balancer::default();
        (0..100).for_each(|_| balancer.fail(TaskId(1), PORT, Failure::Unreachable, at(0)));
        assert_eq!(choose(&balancer, &[TaskId(2), TaskId(3)], at(1_000), 0), Some(TaskId(1)));
        assert_eq!(balancer.replicas[&TaskId(1)].failing[0].until, Some(at(1_000)));
    }

    #[test]
    fn late_answers_take_no_replica_out_and_silence_does() {
        let mut balancer = Balancer::default();
        let gets_some = |balancer: &Balancer, now| {
            (0..100).any(|seed| choose(balancer, &[], now, seed) == Some(TaskId(1)))
        };
        (0..10).for_each(|_| balancer.fail(TaskId(1), PORT, Failure::Late, at(0)));
        assert!(gets_some(&balancer, at(0)), "slow is not dead");
        assert_eq!(balancer.stats(at(0))[0].late, 10);

        assert!(balancer.ask(TaskId(1), at(0)));
        assert!(!balancer.ask(TaskId(1), at(1)), "once is enough");
        assert!(!gets_some(&balancer, at(1)));
        assert_eq!(balancer.choose(&mut [TaskId(1)].into_iter(), PORT, &[], None, at(1), 7), Some(TaskId(1)));
        let hangs = |balancer: &Balancer, among: &[TaskId], now| {
            balancer.hangs_alone(TaskId(1), among.iter().copied(), PORT, HANGS, now)
        };
        assert!(!hangs(&balancer, &TASKS, at(100)), "it has had no time to answer");
        assert!(hangs(&balancer, &TASKS, at(1_000)) && !hangs(&balancer, &[TaskId(1)], at(1_000)));
        balancer.put_off_question(TaskId(1), Duration::from_secs(30));
        assert!(!hangs(&balancer, &TASKS, at(30_000)) && hangs(&balancer, &TASKS, at(31_000)));

        balancer.succeed(TaskId(1), PORT);
        assert!(gets_some(&balancer, at(2)) && !balancer.is_asked(TaskId(1)));
    }

    #[test]
    fn when_all_are_out_the_one_that_is_back_first_is_tried() {
        let mut balancer = Balancer::default();
        for (task, millis) in [(TaskId(1), 200), (TaskId(2), 100), (TaskId(3), 300)] {
            balancer.fail(task, PORT, Failure::Unreachable, at(millis));
        }
        assert_eq!(choose(&balancer, &[], at(400), 7), Some(TaskId(2)));
        assert_eq!(choose(&balancer, &[TaskId(2)], at(400), 7), Some(TaskId(1)));
        assert_eq!(choose(&balancer, &TASKS, at(400), 7), None);
    }

    #[test]
    fn a_sticky_client_stays_until_its_replica_is_out() {
        let mut balancer = Balancer::default();
        (0..50).for_each(|_| balancer.begin(TaskId(1), PORT, at(0)));
        let sticky = |balancer: &Balancer, seed| {
            balancer.choose(&mut TASKS.into_iter(), PORT, &[], Some(TaskId(1)), at(0), random(seed)).unwrap()
        };
        assert!((0..20).all(|seed| sticky(&balancer, seed) == TaskId(1)));
        (0..STRIKES).for_each(|_| balancer.fail(TaskId(1), PORT, Failure::Broken, at(0)));
        assert!((0..20).all(|seed| sticky(&balancer, seed) != TaskId(1)));
    }

    #[test]
    fn a_sticky_client_waits_for_a_pause_of_its_replica_but_not_for_ever() {
        let mut balancer = Balancer::default();
        balancer.ask(TaskId(1), at(0));
        let sticky =
            |millis| balancer.choose(&mut TASKS.into_iter(), PORT, &[], Some(TaskId(1)), at(millis), 7);
        assert_eq!(sticky(4_000), Some(TaskId(1)));
        assert_ne!(sticky(5_000), Some(TaskId(1)));
    }

    #[test]
    fn a_replica_that_left_is_forgotten_when_its_last_connection_ends() {
        let mut balancer = Balancer::default();
        balancer.begin(TaskId(1), PORT, at(0));
        balancer.retain(&BTreeSet::new(), &BTreeSet::new());
        assert_eq!(balancer.stats(at(0)).len(), 1);
        balancer.end(TaskId(1), PORT);
        balancer.retain(&BTreeSet::new(), &BTreeSet::new());
        assert_eq!(balancer.stats(at(0)), []);
    }
}
