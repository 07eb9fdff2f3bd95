//! `orch-agent watchdog`: the process that kills containers whose lease has ended.
//!
//! It is a process of its own, started by the agent and outliving it, and asks neither the agent
//! nor the engine: each may hang. What it goes by are files in memory, one for each container, with
//! the time since the machine's start at which it must have ended. The agent writes them anew
//! whenever managers renew the leases. An older watchdog reads the files of a newer agent, so their
//! form stays.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, OpenOptions},
    io,
    os::unix::fs::OpenOptionsExt,
    path::Path,
    thread,
    time::Duration,
};

use anyhow::{Context, Result};
use rustix::{
    io::Errno,
    process::{Pid, Signal, kill_process},
};

use crate::{
    directory::Locked,
    files::Files,
    host::{clock::since_boot, program},
};

/// Between two looks. So long a container may run that an engine starts after its lease has ended.
const LOOK: Duration = Duration::from_millis(50);
/// A container that has not been seen for so long after its end is looked for more rarely.
const OVER: Duration = Duration::from_secs(60);
const LOOK_RARELY: Duration = Duration::from_secs(1);
const LOCK: &str = "lock";

/// The agent's end of it.
#[derive(Debug)]
pub struct Watchdog {
    files: Files,
    /// Containers that this agent has named.
    told: BTreeSet<String>,
}

impl Watchdog {
    /// Nothing is watched yet.
    pub fn new(files: Files) -> Self {
        Self { files, told: BTreeSet::new() }
    }

    /// Has these containers killed at these times since the machine's start, in place of what this
    /// agent said before.
    ///
    /// # Errors
    /// There is no memory to write it down, or no watchdog can be started.
    pub fn tell(&mut self, ends: &BTreeMap<String, Duration>) -> Result<()> {
        let directory = self.files.leases().map_err(anyhow::Error::msg)?;
        for (container, end) in ends {
            let fresh = directory.join(format!(".{container}"));
            fs::write(&fresh, end.as_nanos().to_string())
                .and_then(|()| fs::rename(&fresh, directory.join(container)))
                .with_context(|| directory.display().to_string())?;
            self.told.insert(container.clone());
        }
        for ended in self.told.extract_if(.., |container| !ends.contains_key(container)) {
            drop(fs::remove_file(directory.join(ended)));
        }
        if ends.is_empty() || lock(&directory)?.is_none() {
            return Ok(());
        }
        start(&directory)
    }
}

fn start(directory: &Path) -> Result<()> {
    let started = program::spawn(program::command("watchdog").arg("--leases").arg(directory));
    let (pid, _) = started.context("orch-agent watchdog")?;
    tracing::info!(pid, "started the watchdog of leases");
    Ok(())
}

/// The watchdog's lock; `None`: another one has it.
fn lock(directory: &Path) -> Result<Option<Locked>> {
    let path = directory.join(LOCK);
    let file = OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(&path);
    let file = file.with_context(|| path.display().to_string())?;
    Ok(Locked::take(file))
}

/// Watches until the directory is gone, which happens when the node leaves its cluster.
///
/// # Errors
/// The directory cannot be used, or containers cannot be killed.
pub fn run(directory: &Path) -> Result<()> {
    telemetry::init(&telemetry::LogConfig::default())?;
    telemetry::outlive_hangups().context("SIGHUP")?;
    let Some(_lock) = lock(directory)? else { return Ok(()) };
    let mut told = BTreeSet::new();
    loop {
        let leases = match leases(directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            leases => leases.with_context(|| directory.display().to_string())?,
        };
        let now = since_boot();
        let ended: Vec<_> = leases.into_iter().filter(|(_, end)| *end <= now).collect();
        let lately = ended.iter().any(|(_, end)| now < *end + OVER);
        if !ended.is_empty() {
            let containers: Vec<_> = ended.iter().map(|(container, _)| container.as_str()).collect();
            let left = members(Path::new("/proc"), &containers);
            kill(&left, &told);
            told = left.into_iter().map(|(process, _)| process).collect();
        }
        thread::sleep(if ended.is_empty() || lately { LOOK } else { LOOK_RARELY });
    }
}

/// When each container must have ended.
fn leases(directory: &Path) -> io::Result<Vec<(String, Duration)>> {
    let mut leases = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let Ok(container) = entry.file_name().into_string() else { continue };
        // Gone again, the lock, or on its way.
        let Ok(text) = fs::read_to_string(entry.path()) else { continue };
        let Ok(end) = text.parse() else { continue };
        if !container.starts_with('.') {
            leases.push((container, Duration::from_nanos(end)));
        }
    }
    Ok(leases)
}

/// Kills processes. One that waits for a disk or a file server goes when that answers: it is told
/// of once.
fn kill(processes: &[(i32, &str)], told: &BTreeSet<i32>) {
    for (process, container) in processes {
        let killed = Pid::from_raw(*process).map(|process| kill_process(process, Signal::KILL));
        match killed {
            _ if told.contains(process) => {}
            Some(Ok(())) => tracing::warn!(process, container, "killed: the container's lease has ended"),
            Some(Err(Errno::SRCH)) | None => {}
            Some(Err(error)) => {
                tracing::error!(process, container, %error, "the container's lease has ended, and it cannot be killed");
            }
        }
    }
}

/// The processes of these containers, which their control groups name whatever the engine is.
fn members<'a>(proc: &Path, containers: &[&'a str]) -> Vec<(i32, &'a str)> {
    let entries = fs::read_dir(proc).into_iter().flatten().flatten();
    let processes = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok());
    let of = |process: i32| {
        let groups = fs::read_to_string(proc.join(process.to_string()).join("cgroup")).ok()?;
        let container = containers.iter().find(|container| groups.contains(**container))?;
        Some((process, *container))
    };
    processes.filter_map(of).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn processes_are_found_by_their_container() {
        let proc = tempfile::tempdir().unwrap();
        for (process, groups) in [
            ("70", "0::/system.slice/docker-c1.scope\n"),
            ("71", "12:pids:/docker/c2\n0::/\n"),
            ("72", "0::/user.slice\n"),
            ("self", "0::/system.slice/docker-c1.scope\n"),
        ] {
            fs::create_dir(proc.path().join(process)).unwrap();
            fs::write(proc.path().join(process).join("cgroup"), groups).unwrap();
        }
        let mut found = members(proc.path(), &["c1", "c2", "c3"]);
        found.sort_unstable();
        assert_eq!(found, [(70, "c1"), (71, "c2")]);
    }

    #[test]
    fn what_is_half_written_is_no_lease() {
        let directory = tempfile::tempdir().unwrap();
        for (name, text) in [("c1", "5000000000"), (".c2", "1"), ("c3", ""), (LOCK, "")] {
            fs::write(directory.path().join(name), text).unwrap();
        }
        assert_eq!(leases(directory.path()).unwrap(), [("c1".to_owned(), Duration::from_secs(5))]);
    }
}
