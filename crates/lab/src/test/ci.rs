//! The lane of `--full` that CI adds to the default suite. The commit's hash chooses it, so that every
//! lane runs now and then, and a repeated run of a commit runs the same lane.

use std::process::Command;
use std::time::Duration;

use ::tests::binaries::workspace;
use ::tests::command::run;

use super::lanes::Lane;

/// A run should end within this time, which is half of what CI allows.
const BUDGET: Duration = Duration::from_mins(45);

/// The first digits of the checked-out commit's hash; `None` in a source archive.
pub fn commit() -> Option<u64> {
    // Without this check, git would find a repository that the archive was unpacked into.
    workspace().join(".git").exists().then_some(())?;
    let hash = run(Command::new("git").args(["rev-parse", "HEAD"]).current_dir(workspace())).ok()?;
    u64::from_str_radix(hash.get(..8)?, 16).ok()
}

/// The lane for `commit`, or why none runs. `elapsed` is the time that the run has taken so far.
pub fn extra_lane(mut lanes: Vec<Lane>, commit: Option<u64>, elapsed: Duration) -> Result<Lane, String> {
    let commit = commit.ok_or("the sources are not a git checkout")?;
    lanes.retain(|lane| lane.ci_minutes.is_some());
    let lane = lanes.swap_remove((commit % lanes.len() as u64) as usize);
    if elapsed + Duration::from_mins(lane.ci_minutes.unwrap_or_default()) > BUDGET {
        return Err(format!("lane {} does not fit into {} minutes", lane.name, BUDGET.as_secs() / 60));
    }
    Ok(lane)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::test::lanes::{self, Suite};

    #[test]
    fn commits_reach_every_lane_of_the_full_suite_but_those_with_a_moving_source() {
        let chosen = |commit| extra_lane(lanes::all(false), Some(commit), Duration::ZERO).unwrap().name;
        let chosen: BTreeSet<&str> = (0..100).map(chosen).collect();
        for lane in lanes::all(false) {
            let is_moving = lane.name == "mixed-engines" || lane.name.starts_with("docker-28");
            assert_eq!(chosen.contains(lane.name), lane.suite == Suite::Full && !is_moving, "{}", lane.name);
        }
    }

    #[test]
    fn no_lane_is_added_without_a_commit_or_without_time() {
        assert!(extra_lane(lanes::all(false), None, Duration::ZERO).is_err());
        assert!(extra_lane(lanes::all(false), Some(1), BUDGET).is_err());
    }
}
