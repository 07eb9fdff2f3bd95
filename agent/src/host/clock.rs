//! The process's monotonic clock, as the core counts it.

use std::time::Duration;

use model::time::Instant;
use nix::time::ClockId;

/// The clock begins late, so that what happened before the process began has a time too.
const ORIGIN: Duration = Duration::from_secs(365 * 24 * 3600);

/// Counts from the start of the process, and goes on while the machine sleeps: others count that
/// time as well.
#[derive(Debug, Clone, Copy)]
pub struct Clock(Duration);

impl Clock {
    /// Begins now.
    pub fn start() -> Self {
        Self(since_boot())
    }

    /// The time.
    pub fn now(self) -> Instant {
        Instant::ZERO + ORIGIN + since_boot().saturating_sub(self.0)
    }

    /// When the runtime is to wake for a deadline.
    pub fn deadline(self, at: Instant) -> tokio::time::Instant {
        tokio::time::Instant::now() + at.since(self.now())
    }

    /// A time of this clock as one that all processes of the machine share; see [`since_boot`].
    pub fn shared(self, at: Instant) -> Duration {
        (self.0 + at.since(Instant::ZERO)).saturating_sub(ORIGIN)
    }
}

/// How long ago the machine was started, with the time in which it slept.
pub fn since_boot() -> Duration {
    // Through libc, where tests can move the clock; rustix would call the kernel's vDSO itself.
    ClockId::CLOCK_BOOTTIME.now().expect("Linux has this clock").into()
}
