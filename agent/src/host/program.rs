//! This program, for the processes that run beside the agent and outlive it.

use std::{
    env, fs, io,
    os::unix::{fs::MetadataExt, process::CommandExt},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    thread::{self, JoinHandle},
};

/// The program that runs, also when its file was replaced or removed.
const RUNNING: &str = "/proc/self/exe";

/// Runs the same build as this process, with a subcommand.
pub fn command(subcommand: &str) -> Command {
    // By its path where it still has one, because `ps` and `pgrep` name a process after that.
    let path = env::current_exe().ok().filter(|path| path.exists());
    let mut command = Command::new(path.as_deref().unwrap_or(Path::new(RUNNING)));
    if path.is_none() {
        command.arg0("orch-agent");
    }
    // A group of its own: a Ctrl-C for the agent is none for it.
    command.arg(subcommand).stdin(Stdio::null()).process_group(0);
    command
}

/// Where this program was started from; after an upgrade its successor lies there.
///
/// # Errors
/// There is no `/proc`.
pub fn path() -> io::Result<PathBuf> {
    let path = env::current_exe()?;
    Ok(path
        .to_str()
        .and_then(|path| path.strip_suffix(" (deleted)"))
        .map_or_else(|| path.clone(), PathBuf::from))
}

/// Starts a process, and returns its id and a thread that ends with it. When the agent ends first,
/// the process is init's.
///
/// # Errors
/// No process or no thread can be made.
pub fn spawn(command: &mut Command) -> io::Result<(u32, JoinHandle<()>)> {
    let mut child = command.spawn()?;
    let reaper = thread::Builder::new().name("reaper".into()).stack_size(64 << 10);
    Ok((child.id(), reaper.spawn(move || drop(child.wait()))?))
}

/// Tells builds of one version apart, by the size and the time of the program's file.
pub fn build() -> String {
    fs::metadata(RUNNING).map(|file| format!("{} {}", file.size(), file.mtime())).unwrap_or_default()
}
