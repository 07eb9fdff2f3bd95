//! Rate limits of routes, by the generic cell rate algorithm: for each client, the time at which it is owed a full burst again.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv6Addr},
    time::Duration,
};

use model::{time::Instant, traffic::rules::RateLimit};

/// Clients that are tracked at once. Beyond that, one of them is forgotten and gets a new burst.
const MAX_CLIENTS: usize = 65_536;

/// The recent requests of all clients on all routes of one node.
#[derive(Debug, Default)]
pub struct RateLimiter(BTreeMap<(u64, IpAddr), Instant>);

impl RateLimiter {
    /// Counts a request.
    ///
    /// # Errors
    /// The client is over the limit: the time until its next request is admitted.
    pub fn admit(
        &mut self,
        route: u64,
        limit: RateLimit,
        client: IpAddr,
        now: Instant,
    ) -> Result<(), Duration> {
        let key = (route, subscriber(client));
        let interval = limit.per / limit.requests.max(1);
        let burst = if limit.burst == 0 { limit.requests } else { limit.burst };
        let debt = self.0.get(&key).map_or(Duration::ZERO, |due| due.since(now));
        let allowed = interval.saturating_mul(burst.saturating_sub(1));
        if debt > allowed {
            return Err(debt.saturating_sub(allowed));
        }
        if self.0.insert(key, now + debt + interval).is_none() && self.0.len() > MAX_CLIENTS {
            self.0.pop_last();
        }
        Ok(())
    }

    /// Forgets the clients that have a full burst again.
    pub fn sweep(&mut self, now: Instant) {
        self.0.retain(|_, due| *due > now);
    }
}

/// One IPv6 host can choose among all addresses of its /64.
fn subscriber(client: IpAddr) -> IpAddr {
    match client.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address @ IpAddr::V4(_) => address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: RateLimit = RateLimit { requests: 10, per: Duration::from_secs(1), burst: 3 };

    fn admitted(limiter: &mut RateLimiter, route: u64, client: &str, millis: u64) -> usize {
        let now = Instant::ZERO + Duration::from_millis(millis);
        (0..20).filter(|_| limiter.admit(route, LIMIT, client.parse().unwrap(), now).is_ok()).count()
    }

    #[test]
    fn client_gets_its_burst_and_then_the_rate() {
        let mut limiter = RateLimiter::default();
        let counts = [0, 99, 100, 350, 5_000].map(|millis| admitted(&mut limiter, 1, "10.0.0.1", millis));
        assert_eq!(counts, [3, 0, 1, 2, 3]);
    }

    #[test]
    fn routes_and_clients_are_counted_separately() {
        let mut limiter = RateLimiter::default();
        let requests = [(1, "10.0.0.1"), (2, "10.0.0.1"), (1, "10.0.0.2"), (1, "fd00::1"), (1, "fd00::2")];
        assert_eq!(requests.map(|(route, client)| admitted(&mut limiter, route, client, 0)), [3, 3, 3, 3, 0]);
    }

    #[test]
    fn memory_is_bounded() {
        let mut limiter = RateLimiter::default();
        for client in 0..70_000_u32 {
            limiter.admit(1, LIMIT, IpAddr::V4(client.into()), Instant::ZERO).unwrap();
        }
        assert_eq!(limiter.0.len(), MAX_CLIENTS);
        limiter.sweep(Instant::ZERO + Duration::from_secs(1));
        assert!(limiter.0.is_empty());
    }
}
