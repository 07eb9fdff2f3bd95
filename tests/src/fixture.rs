//! Data that the programs of a release stored, kept in `tests/tests/data/VERSION`, and the means to
//! run programs on a copy of that data.
//!
//! Every program runs with its wall clock set to the moment at which the fixture was recorded, so
//! certificates, tokens, freezes and schedules never expire. The generator (`cargo xtask fixture`)
//! records the expected output with the same code that the tests use to read the actual output.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use serde_json::{Map, Value};

use crate::binaries::{Binaries, workspace};
use crate::cluster::PATIENCE;
use crate::cluster::boot::set_managers;
use crate::cluster::ctl::Said;
use crate::command::{finish, run};
use crate::hosts::Host;
use crate::process::{Process, tail};
use crate::shim::Shim;
use crate::{port, wait};

/// The data directory of a manager whose snapshot holds every object, with log entries after it.
pub const MANAGER: &str = "manager.tar.gz";
/// The data directory of another manager of the cluster, which has every object in its log.
pub const WHOLE_LOG: &str = "manager-whole-log.tar.gz";
/// The agent's directory, with its kept logs.
pub const AGENT: &str = "agent.tar.gz";
/// The backup, its private key and the admin's context.
pub const ADMIN: &str = "admin.tar.gz";
/// What the release printed, as compressed JSON: a map from command line to output per section.
pub const EXPECTED: &str = "expected.json.gz";

/// Names of the files in [`ADMIN`].
pub const BACKUP: &str = "backup.age";
pub const BACKUP_KEY: &str = "backup-key.txt";
pub const CONTEXT: &str = "context.toml";

/// The address of the manager of [`MANAGER`]. All addresses in a fixture are on loopback, so
/// programs that run on a copy never dial another machine.
pub const MANAGER_ADDRESS: &str = "127.0.3.1:7420";

/// The directory with the fixture of a release.
pub fn directory(version: &str) -> PathBuf {
    workspace().join("tests/tests/data").join(version)
}

/// Unpacks an archive into a directory, owned by the current user.
///
/// # Errors
/// The archive is missing, or the disk is full.
pub fn unpack(archive: &Path, destination: &Path) -> Result<()> {
    fs::create_dir_all(destination)?;
    let mut tar = Command::new("tar");
    run(tar.args(["--no-same-owner", "-xzSf"]).arg(archive).arg("-C").arg(destination)).map(drop)
}

/// Reads the [`EXPECTED`] file of a fixture.
///
/// # Errors
/// The file is missing or damaged.
pub fn expected(fixture: &Path) -> Result<Value> {
    Ok(serde_json::from_str(&run(Command::new("gzip").arg("-dc").arg(fixture.join(EXPECTED)))?)?)
}

/// Seconds since 1970 on this machine's clock.
///
/// # Errors
/// The clock is set to a time before 1970.
pub fn now_s() -> Result<i64> {
    Ok(SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs().try_into()?)
}

/// A temporary directory in which programs run on a copy of a fixture.
#[derive(Debug)]
pub struct Sandbox<'a> {
    fixture: PathBuf,
    programs: Binaries,
    /// Without a host, programs run on this machine's loopback.
    host: Option<&'a Host>,
    clock: Shim,
    dir: tempfile::TempDir,
}

impl<'a> Sandbox<'a> {
    /// Unpacks the admin's files, and sets the programs' clock to `recorded_at_s`.
    ///
    /// # Errors
    /// The programs or the clock shim do not compile.
    pub fn new(fixture: &Path, recorded_at_s: i64, host: Option<&'a Host>) -> Result<Self> {
        let programs = Binaries::get()?;
        let dir = tempfile::Builder::new().prefix("orch-fixture-").tempdir()?;
        unpack(&fixture.join(ADMIN), dir.path())?;
        let clock = Shim::new(&Shim::compile(dir.path())?, dir.path().join("clock"))?;
        clock.set_clock(recorded_at_s - now_s()?)?;
        Ok(Self { fixture: fixture.to_owned(), programs, host, clock, dir })
    }

    /// The path of a file in the sandbox.
    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Unpacks an archive of the fixture, and returns the directory with its contents.
    ///
    /// # Errors
    /// As [`unpack`].
    pub fn unpack(&self, archive: &str) -> Result<PathBuf> {
        let destination = self.path(archive.trim_end_matches(".tar.gz"));
        unpack(&self.fixture.join(archive), &destination).map(|()| destination)
    }

    /// Restores the backup, and returns the new manager's data directory.
    ///
    /// # Errors
    /// `orch-manager restore` fails.
    pub fn restore(&self) -> Result<PathBuf> {
        let dir = self.path("restored");
        let mut restore = self.manager(&["restore", "--name", "m1", "--address", MANAGER_ADDRESS], &dir);
        run(restore.arg(self.path(BACKUP)).arg("--identity").arg(self.path(BACKUP_KEY))).map(|_| dir)
    }

    /// An `orch-manager` command on a data directory.
    pub fn manager(&self, args: &[&str], dir: &Path) -> Command {
        let mut command = self.command(&self.programs.manager);
        command.args(args).arg("--dir").arg(dir);
        command
    }

    /// Starts a manager, points the admin's context at it, and waits until it answers stale reads.
    ///
    /// # Errors
    /// The manager does not answer in time; the message holds the end of its log.
    pub fn start_manager(&self, dir: &Path) -> Result<Process> {
        // Tests run in parallel, so only a host's own loopback has the recorded address free.
        let listen = match self.host {
            Some(_) => MANAGER_ADDRESS.to_owned(),
            None => format!("127.0.0.1:{}", port::free()),
        };
        set_option(&dir.join("manager.toml"), "listen", &listen)?;
        set_managers(&self.path(CONTEXT), &[listen])?;
        let manager = self.spawn("manager", self.manager(&["run"], dir))?;
        let answers = || self.ctl(&["--stale", "--timeout", "1s", "node", "ls"]).is_ok();
        let log = || tail(&manager.log_text(), 20);
        wait::until_true("the manager to answer", PATIENCE, || answers() || manager.exited().is_some())
            .with_context(log)?;
        ensure!(manager.exited().is_none(), "the manager exited:\n{}", log());
        Ok(manager)
    }

    /// Starts an agent on the engine of the sandbox's host.
    ///
    /// # Errors
    /// The sandbox has no host, or the agent cannot be started.
    pub fn start_agent(&self, dir: &Path) -> Result<Process> {
        let host = self.host.context("an agent needs a host with an engine")?;
        configure_agent(dir, host)?;
        let mut command = self.command(&self.programs.agent);
        command.args(["run", "--dir"]).arg(dir);
        self.spawn("agent", command)
    }

    /// Runs `orchctl` as the fixture's admin, and returns its standard output.
    ///
    /// # Errors
    /// The exit code is not 0.
    pub fn ctl(&self, args: &[&str]) -> Result<String> {
        let mut command = self.command(&self.programs.ctl);
        command.args(args).env("ORCH_CONFIG", self.path(CONTEXT)).current_dir(self.dir.path());
        for name in ["ORCH_CONTEXT", "ORCH_SOCKET", "ORCH_TOKEN", "ORCH_TOKEN_FILE", "ORCH_MANAGERS"] {
            command.env_remove(name);
        }
        let said = Said::from(finish(&mut command)?);
        ensure!(said.code == 0, "orchctl {}: exit code {}\n{}", args.join(" "), said.code, said.all());
        Ok(said.out)
    }

    /// Runs `orchctl` command lines, and returns a map from each line to its [parsed](parse) output.
    ///
    /// # Errors
    /// A command fails.
    pub fn query(&self, lines: impl IntoIterator<Item = impl AsRef<str>>) -> Result<Value> {
        let mut outputs = Map::new();
        for line in lines {
            let args: Vec<&str> = line.as_ref().split(' ').collect();
            outputs.insert(line.as_ref().to_owned(), parse(&self.ctl(&args)?));
        }
        Ok(outputs.into())
    }

    fn command(&self, program: &Path) -> Command {
        let mut command = self.host.map_or_else(|| Command::new(program), |host| host.command(program));
        self.clock.put_under(&mut command);
        command
    }

    fn spawn(&self, name: &str, command: Command) -> Result<Process> {
        match self.host {
            Some(host) => host.spawn(name, command),
            None => Process::spawn(name, &self.path("logs"), command),
        }
    }
}

/// Writes the `agent.toml` for a host. Fixtures omit that file because it holds the host's paths.
///
/// # Errors
/// The directory is missing, or the host is off.
pub fn configure_agent(dir: &Path, host: &Host) -> Result<()> {
    // In the machine's shared memory an agent would find the secrets of an earlier run of its node.
    let memory = dir.with_extension("memory");
    run(host.command("mount").args(["--mkdir", "--types", "tmpfs", "tmpfs"]).arg(&memory))?;
    let engine = host.engine().url();
    let config = format!("engine = {engine:?}\nmemory_dir = {memory:?}\ntraffic_user = \"nobody\"\n");
    Ok(fs::write(dir.join("agent.toml"), config)?)
}

/// One JSON document as itself, several as an array, and any other output as a string.
pub fn parse(output: &str) -> Value {
    let documents: Result<Vec<Value>, _> = serde_json::Deserializer::from_str(output).into_iter().collect();
    match documents {
        Ok(mut documents) if documents.len() == 1 => documents.remove(0),
        Ok(documents) => documents.into(),
        Err(_) => output.into(),
    }
}

fn set_option(file: &Path, key: &str, value: &str) -> Result<()> {
    let text = if file.exists() { fs::read_to_string(file)? } else { String::new() };
    let mut options: toml::Table = toml::from_str(&text)?;
    options.insert(key.to_owned(), value.into());
    Ok(fs::write(file, toml::to_string(&options)?)?)
}
