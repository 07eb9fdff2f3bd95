//! Runs the lanes side by side.
//!
//! On few cores the suite is limited by the processor, so the aim is to keep it busy without starving
//! a test: one foreground lane runs at a time, and background lanes take what it leaves.

use std::sync::{Mutex, PoisonError};

use super::lanes::{Kind, Lane};

/// A thread for each. Two background lanes keep both cores busy while one compiles a single crate.
const WORKERS: [Kind; 3] = [Kind::Foreground, Kind::Background, Kind::Background];

/// Runs every lane once, and returns the results of the foreground lanes first.
pub fn run<T: Send>(lanes: Vec<Lane>, run_lane: impl Fn(&Lane) -> T + Sync) -> Vec<T> {
    let waiting = Mutex::new(lanes);
    let next = |kind| {
        let mut waiting = waiting.lock().unwrap_or_else(PoisonError::into_inner);
        waiting.extract_if(.., |lane| lane.kind == kind).next()
    };
    let work = |kind| std::iter::from_fn(|| next(kind)).map(|lane| run_lane(&lane)).collect::<Vec<T>>();
    std::thread::scope(|scope| {
        let workers = WORKERS.map(|kind| scope.spawn(move || work(kind)));
        workers.into_iter().flat_map(|worker| worker.join().expect("a lane's failure is a result")).collect()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test::lanes;

    #[test]
    fn every_lane_runs_once() {
        let mut names: Vec<&str> = lanes::all(false).iter().map(|lane| lane.name).collect();
        let mut ran = run(lanes::all(false), |lane| lane.name);
        names.sort_unstable();
        ran.sort_unstable();
        assert_eq!(ran, names);
    }
}
