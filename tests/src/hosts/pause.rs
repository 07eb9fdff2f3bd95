//! Stops all processes of a host, and lets them go on.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use anyhow::Result;
use rustix::process::{Pid, Signal, getpid, kill_process};

/// Stopped processes, which go on when this is dropped.
pub(super) struct Paused(BTreeSet<i32>);

/// Stops the processes in the PID namespace of `init`, and their descendants, which include the containers.
pub(super) fn stop(init: i32) -> Result<Paused> {
    let namespace = |pid: i32| fs::read_link(format!("/proc/{pid}/ns/pid"));
    let own = namespace(init)?;
    let pids = fs::read_dir("/proc")?.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
    let parents: BTreeMap<i32, i32> = pids.filter_map(|pid| Some((pid, parent_of(pid)?))).collect();
    let is_inside = |pid: i32| {
        let mut lineage = std::iter::successors(Some(pid), |pid| parents.get(pid).copied());
        lineage.any(|pid| namespace(pid).is_ok_and(|found| found == own))
    };
    let inside: BTreeSet<i32> =
        parents.keys().copied().filter(|pid| *pid != init && is_inside(*pid)).collect();
    inside.iter().for_each(|pid| signal(*pid, Signal::STOP));
    // nsenter stops itself when its child stops.
    let outer = inside.iter().map(|pid| parents[pid]).filter(|parent| *parent != getpid().as_raw_pid());
    Ok(Paused(outer.chain(inside.iter().copied()).collect()))
}

impl Drop for Paused {
    fn drop(&mut self) {
        self.0.iter().for_each(|pid| signal(*pid, Signal::CONT));
    }
}

fn parent_of(pid: i32) -> Option<i32> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    status.lines().find_map(|line| line.strip_prefix("PPid:"))?.trim().parse().ok()
}

/// A process that has ended meanwhile needs no signal.
fn signal(pid: i32, signal: Signal) {
    if let Some(pid) = Pid::from_raw(pid) {
        let _ = kill_process(pid, signal);
    }
}
