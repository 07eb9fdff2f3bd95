//! What answers weigh: lists cost a manager far more than what asks for them. An address that had more than its share
//! waits before the next answer, and nobody else notices.

use std::{
    collections::BTreeMap,
    net::IpAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use model::{
    message,
    request::{ApiError, ErrorCode},
};
use rpc::auth_backoff::source;

/// The share of an address, in bytes a second: ten lists of a thousand services, about a fifth of what one core encodes.
const SHARE: u64 = 32 << 20;
/// So many seconds of it may be had at once, after a pause: scripts that begin by reading everything.
const AT_ONCE: Duration = Duration::from_secs(4);
/// Whoever would wait longer is refused, with the time after which to ask again.
const LONGEST_WAIT: Duration = Duration::from_secs(10);
/// Addresses after which those whose share is whole again are forgotten.
const MANY: usize = 1_024;

/// By address, until when its share is used up. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct Weights(Arc<Mutex<BTreeMap<IpAddr, Instant>>>);

impl Weights {
    /// Notes an answer of so many bytes.
    pub fn note(&self, address: IpAddr, bytes: usize, now: Instant) {
        let cost = Duration::from_secs_f64(bytes as f64 / SHARE as f64);
        let mut used = self.used();
        if used.len() >= MANY {
            used.retain(|_, until| *until > now);
        }
        let until = used.entry(source(address)).or_insert(now);
        *until = now.max(*until) + cost;
    }

    /// How long the next answer to an address has to wait.
    ///
    /// # Errors
    /// Too long; the message says when to ask again.
    pub fn wait(&self, address: IpAddr, now: Instant) -> Result<Duration, ApiError> {
        let used = self.used().get(&source(address)).copied().unwrap_or(now);
        let wait = used.saturating_duration_since(now).saturating_sub(AT_ONCE);
        if wait <= LONGEST_WAIT {
            return Ok(wait);
        }
        let message =
            message!(TooManyBytesInFlight { address, share: SHARE >> 20, seconds: wait.as_secs() + 1 });
        Err(ApiError::new(ErrorCode::Exhausted, message))
    }

    fn used(&self) -> MutexGuard<'_, BTreeMap<IpAddr, Instant>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    const HERE: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
    const THERE: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 2));

    #[test]
    fn who_had_more_than_its_share_waits_then_is_refused_and_nobody_else_is() {
        let (weights, now) = (Weights::default(), Instant::now());
        let second = usize::try_from(SHARE).expect("some megabytes");
        weights.note(HERE, 4 * second, now);
        assert_eq!(weights.wait(HERE, now).expect("what may be had at once"), Duration::ZERO);
        weights.note(HERE, 3 * second, now);
        assert_eq!(weights.wait(HERE, now).expect("a wait"), Duration::from_secs(3));
        assert_eq!(weights.wait(THERE, now).expect("another address"), Duration::ZERO);

        weights.note(HERE, 60 * second, now);
        let refused = weights.wait(HERE, now).expect_err("an hour of lists in a second");
        assert!(
            refused.code == ErrorCode::Exhausted && refused.message.as_str().contains("in 64 s"),
            "{refused}"
        );
        let later = now + Duration::from_secs(64);
        assert_eq!(weights.wait(HERE, later).expect("its share is back"), Duration::ZERO);
    }

    #[test]
    fn whose_share_is_whole_again_is_forgotten() {
        let (weights, now) = (Weights::default(), Instant::now());
        for last in 0..=1_024_u32 {
            weights.note(Ipv4Addr::from_bits(last).into(), 1, now);
        }
        weights.note(HERE, 1, now + Duration::from_secs(1));
        assert_eq!(weights.used().len(), 1);
    }
}
