//! Decides which lanes run side by side, and runs each on a thread of its own.
//!
//! On few cores the suite is limited by the processor, so the aim is to keep it busy: lanes that
//! wait overlap, and background lanes take what is left.

use std::sync::mpsc;

use super::lanes::{Kind, Lane};

/// Lanes of one kind that run at a time. Two are enough for one to use the cores while the other
/// compiles a single crate or waits for its last test.
const AT_A_TIME: usize = 2;

/// Runs every lane once, and returns the results in the order in which the lanes ended.
pub fn run<T: Send>(mut waiting: Vec<Lane>, run_lane: impl Fn(&Lane) -> T + Sync) -> Vec<T> {
    let (mut running, mut results) = (Vec::new(), Vec::new());
    let (sender, ended) = mpsc::channel();
    std::thread::scope(|scope| {
        let mut threads = Vec::new();
        loop {
            while let Some(index) = waiting.iter().position(|lane| may_start(lane.kind, &running)) {
                let lane = waiting.remove(index);
                running.push(lane.kind);
                let (end, run_lane) = (End { thread: threads.len(), sender: sender.clone() }, &run_lane);
                let kind = lane.kind;
                let thread = scope.spawn(move || {
                    let _end = end;
                    run_lane(&lane)
                });
                threads.push(Some((kind, thread)));
            }
            if running.is_empty() {
                return results;
            }
            let index: usize = ended.recv().expect("this thread holds a sender");
            let (kind, thread) = threads[index].take().expect("a lane ends once");
            running.remove(running.iter().position(|other| *other == kind).expect("the lane was running"));
            results.push(thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
        }
    })
}

/// Reports the end of a lane's thread, also after a panic.
struct End {
    thread: usize,
    sender: mpsc::Sender<usize>,
}

impl Drop for End {
    fn drop(&mut self) {
        let _ = self.sender.send(self.thread);
    }
}

fn may_start(kind: Kind, running: &[Kind]) -> bool {
    let count = |kind| running.iter().filter(|other| **other == kind).count();
    match kind {
        Kind::Background => count(Kind::Background) < AT_A_TIME,
        Kind::Shared => count(Kind::Shared) < AT_A_TIME && count(Kind::Exclusive) == 0,
        Kind::Exclusive => count(Kind::Shared) + count(Kind::Exclusive) == 0,
    }
}

#[cfg(test)]
mod tests {
    use super::Kind::{Background, Exclusive, Shared};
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

    #[test]
    fn only_background_lanes_run_beside_an_exclusive_one() {
        assert!(may_start(Exclusive, &[Background, Background]));
        assert!(may_start(Background, &[Exclusive]));
        for other in [Shared, Exclusive] {
            assert!(!may_start(Exclusive, &[other]) && !may_start(other, &[Exclusive]));
        }
        assert!(may_start(Shared, &[Shared]) && !may_start(Shared, &[Shared, Shared]));
    }
}
