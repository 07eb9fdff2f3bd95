//! Waiting for a condition with a deadline. The only place of the laboratory that polls.

use std::time::{Duration, Instant};

use anyhow::{Result, bail};

/// Short enough to measure engine starts by, long enough to leave a shared core alone.
const POLL: Duration = Duration::from_millis(5);
/// The longest pause after a probe that costs much.
const LONGEST: Duration = Duration::from_millis(250);

/// Asks `probe` until it gives a value, and returns it. One that costs much is asked more rarely
/// as the wait goes on; see [`backoff`].
///
/// # Errors
/// `limit` passed first; the message says for what it waited.
pub fn until<T>(what: &str, limit: Duration, probe: impl FnMut() -> Option<T>) -> Result<T> {
    poll(backoff, what, limit, probe)
}

/// The pause after a probe that took `cost`, in a wait that has lasted `waited`. A probe that
/// starts a process would take a whole core from what is waited for: it gets a fifth, unless that
/// would make the wait a quarter longer.
fn backoff(waited: Duration, cost: Duration) -> Duration {
    (4 * cost).min(waited / 4).clamp(POLL, LONGEST)
}

/// As [`until`], with a fixed pause between two questions: for a probe that does work, and for
/// measurements.
///
/// # Errors
/// As [`until`].
pub fn until_every<T>(
    pause: Duration,
    what: &str,
    limit: Duration,
    probe: impl FnMut() -> Option<T>,
) -> Result<T> {
    poll(|_, _| pause, what, limit, probe)
}

fn poll<T>(
    pause: impl Fn(Duration, Duration) -> Duration,
    what: &str,
    limit: Duration,
    mut probe: impl FnMut() -> Option<T>,
) -> Result<T> {
    let begun = Instant::now();
    loop {
        let asked = Instant::now();
        if let Some(value) = probe() {
            return Ok(value);
        }
        if begun.elapsed() >= limit {
            bail!("waited {limit:?} in vain for {what}");
        }
        std::thread::sleep(pause(begun.elapsed(), asked.elapsed()));
    }
}

/// Waits until `condition` holds.
///
/// # Errors
/// As [`until`].
pub fn until_true(what: &str, limit: Duration, mut condition: impl FnMut() -> bool) -> Result<()> {
    until(what, limit, || condition().then_some(()))
}

/// Does `work` until it takes less than `limit` for once, and returns what came of it: a busy
/// machine can make anything slow, and nothing fast.
///
/// # Errors
/// It never did, for as long as `patience`.
pub fn until_quick<T>(
    what: &str,
    limit: Duration,
    patience: Duration,
    mut work: impl FnMut() -> T,
) -> Result<T> {
    until(&format!("{what} within {limit:?}"), patience, || {
        let begun = Instant::now();
        let done = work();
        (begun.elapsed() < limit).then_some(done)
    })
}

/// Asks `probe`, every `pause`, until it has given the same value for as long as `calm`; how long it took until it first did.
///
/// # Errors
/// Not within `limit`; the message holds the last error of `probe`.
pub fn until_calm<T: PartialEq>(
    (pause, calm): (Duration, Duration),
    what: &str,
    limit: Duration,
    mut probe: impl FnMut() -> Result<T>,
) -> Result<Duration> {
    let begun = Instant::now();
    let mut missing = None;
    let mut since: Option<(Instant, T)> = None;
    let waited = until_every(pause, what, limit, || {
        let now = probe().map_err(|error| missing = Some(error)).ok();
        match (&since, now) {
            (Some((first, before)), Some(now)) if *before == now => {
                (first.elapsed() > calm).then(|| *first - begun)
            }
            (_, now) => {
                since = now.map(|now| (Instant::now(), now));
                None
            }
        }
    });
    waited.map_err(|error| match missing {
        Some(missing) => error.context(format!("{missing:#}")),
        None => error,
    })
}

/// Checks that `condition` holds at every poll during `span`: for what must *not* happen.
///
/// # Errors
/// The condition failed; the message says after how long.
pub fn steadily(what: &str, span: Duration, mut condition: impl FnMut() -> bool) -> Result<()> {
    let begun = Instant::now();
    loop {
        let asked = Instant::now();
        if !condition() {
            bail!("{what}: no longer true after {:?}", begun.elapsed());
        }
        let Some(left) = span.checked_sub(begun.elapsed()) else { return Ok(()) };
        std::thread::sleep(backoff(begun.elapsed(), asked.elapsed()).min(left));
    }
}
