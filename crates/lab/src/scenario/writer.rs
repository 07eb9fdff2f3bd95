//! Somebody who writes all the time: five times a second, one after the other, and nothing twice.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use ::tests::cluster::Cluster;
use ::tests::hosts::{Lab, namespace};
use ::tests::wait;
use anyhow::Result;

const EVERY: Duration = Duration::from_millis(200);

/// One write that was sent; its number is its place among all.
#[derive(Debug, Clone)]
pub struct Write {
    pub sent: Instant,
    pub ended: Instant,
    /// Who accepted it, or why it is lost.
    pub answer: Result<String, String>,
}

/// At work until it is dropped.
pub struct Writer {
    stop: Arc<AtomicBool>,
    writes: Arc<Mutex<Vec<Write>>>,
    /// Held while a write is under way.
    turn: Arc<Mutex<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Writer {
    /// Begins from outside the cluster. `write` is given each write's number, and bounds its time.
    pub fn start(cluster: &Cluster, write: impl FnMut(usize) -> Result<String> + Send + 'static) -> Writer {
        Writer::start_in(cluster.lab(), write)
    }

    /// As [`Writer::start`], on the switch of any laboratory.
    pub fn start_in(lab: &Lab, mut write: impl FnMut(usize) -> Result<String> + Send + 'static) -> Writer {
        let (stop, writes) = (Arc::<AtomicBool>::default(), Arc::<Mutex<Vec<Write>>>::default());
        let place = lab.switch().namespace().to_owned();
        let turn = Arc::<Mutex<()>>::default();
        let (stopped, written, own_turn) = (stop.clone(), writes.clone(), turn.clone());
        let thread = std::thread::spawn(move || {
            namespace::enter(&place).expect("the writer's namespace");
            for number in 0.. {
                if stopped.load(Ordering::Relaxed) {
                    return;
                }
                let turn = own_turn.lock();
                let sent = Instant::now();
                let answer = write(number).map_err(|error| format!("{error:#}"));
                drop(turn);
                let done = Write { sent, ended: Instant::now(), answer };
                written.lock().unwrap_or_else(PoisonError::into_inner).push(done);
                // Never without a pause, in which somebody else may take the turn.
                std::thread::sleep(EVERY.saturating_sub(sent.elapsed()).max(Duration::from_millis(5)));
            }
        });
        Writer { stop, writes, turn, thread: Some(thread) }
    }

    /// Does something while no write is under way.
    pub fn between<T>(&self, work: impl FnOnce() -> T) -> T {
        let _turn = self.turn.lock();
        work()
    }

    /// All writes whose fate is known.
    pub fn writes(&self) -> Vec<Write> {
        self.writes.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Waits for a write that was sent after `since` and accepted; when it was sent, and who accepted it.
    ///
    /// # Errors
    /// None is within `limit`.
    pub fn accepted(&self, since: Instant, limit: Duration) -> Result<(Instant, String)> {
        wait::until("a write to be accepted", limit, || {
            let writes = self.writes();
            let later = writes.iter().filter(|write| write.sent >= since);
            later.filter_map(|write| Some((write.sent, write.answer.clone().ok()?))).next()
        })
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        drop(self.thread.take().map(JoinHandle::join));
    }
}

/// What was lost of some writes: how long after the first one it was sent, and why.
pub fn lost(writes: &[Write]) -> Vec<(Duration, String)> {
    let began = writes.first().map(|write| write.sent);
    let failed = writes.iter().filter_map(|write| Some((write.sent, write.answer.clone().err()?)));
    failed.map(|(sent, why)| (began.map_or(Duration::ZERO, |began| sent - began), why)).collect()
}

/// The longest time from `began` to now without an accepted write.
pub fn longest_pause(writes: &[Write], began: Instant) -> Duration {
    let accepted = writes.iter().filter(|write| write.answer.is_ok()).map(|write| write.ended);
    let ends = accepted.filter(|ended| *ended > began).chain([Instant::now()]);
    let pauses = ends.scan(began, |last, ended| Some(ended - std::mem::replace(last, ended)));
    pauses.max().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pause_lasts_from_one_accepted_write_to_the_next_whatever_was_refused() {
        let began = Instant::now() - Duration::from_secs(10);
        let write = |ended: u64, answer: Result<&str, &str>| {
            let ended = began + Duration::from_secs(ended);
            Write { sent: ended, ended, answer: answer.map(str::to_owned).map_err(str::to_owned) }
        };
        let writes = [write(1, Ok("")), write(2, Ok("")), write(5, Err("late")), write(8, Ok(""))];
        assert_eq!(longest_pause(&writes, began).as_secs(), 6);
        assert_eq!(longest_pause(&writes[..2], began).as_secs(), 8, "it may still last");
        assert_eq!(lost(&writes), [(Duration::from_secs(4), "late".to_owned())]);
    }
}
