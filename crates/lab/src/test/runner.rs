//! Runs the steps of a lane, with their output in the lane's log.

use std::ffi::OsString;
use std::fmt;
use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use ::tests::command::line_of;
use ::tests::require::REQUIRE_ALL;
use ::tests::versions::STABLE_ONLY;
use anyhow::{Context, Result, ensure};

use super::lanes::{Kind, Lane, Suite};
use super::step::Step;
use super::summary::{Counts, Ended};
use super::targets::TestProgram;

/// Lines of a failed lane's log that are printed.
const SHOWN: usize = 250;

/// What all lanes of a run share.
pub struct Runner {
    pub programs: Vec<TestProgram>,
    /// Environment variables for the tests.
    pub settings: Vec<(&'static str, OsString)>,
    /// A test that cannot run fails.
    pub strict: bool,
    /// The directory of the lanes' logs. Without one, the output is printed.
    pub logs: Option<PathBuf>,
    pub begun: Instant,
}

/// How a lane ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    Passed,
    /// The command that failed.
    Failed(String),
    /// What is missing.
    NotRun(String),
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Outcome::Passed => f.write_str("passed"),
            Outcome::Failed(what) => write!(f, "FAILED ({what})"),
            Outcome::NotRun(why) => write!(f, "NOT RUN ({why})"),
        }
    }
}

/// What ran, and for how long.
pub struct Timing {
    pub command: String,
    pub took: Duration,
}

impl Runner {
    /// Runs a lane's steps until one fails, and prints a line at its start and at its end.
    pub fn run(&self, lane: &Lane) -> Ended {
        let since = || format!("{:>5.0} s", self.begun.elapsed().as_secs_f64());
        println!("{}  {:<23}{}", since(), lane.name, lane.shows);
        let path = self.logs.as_ref().map(|logs| logs.join(format!("{}.log", lane.name)));
        let (begun, mut timings) = (Instant::now(), Vec::new());
        let outcome = match lane.needs.iter().find_map(|need| need.missing()) {
            Some(reason) => Outcome::NotRun(reason),
            None => match self.run_steps(lane, path.as_deref(), &mut timings) {
                Ok(()) => Outcome::Passed,
                Err(error) => Outcome::Failed(format!("{error:#}")),
            },
        };
        let took = begun.elapsed();
        let log = path.as_deref().filter(|_| !timings.is_empty()).and_then(|path| std::fs::read(path).ok());
        let log = String::from_utf8_lossy(log.as_deref().unwrap_or_default());
        let mut report = format!("{}  {:<23}{outcome} in {:.0} s", since(), lane.name, took.as_secs_f64());
        if let (Outcome::Failed(_), Some(path)) = (&outcome, &path) {
            report += &end_of(&log, path);
        }
        // In one piece, because other lanes print too.
        println!("{report}");
        Ended { name: lane.name, outcome, took, timings, counts: Counts::of(&log) }
    }

    fn run_steps(&self, lane: &Lane, log: Option<&Path>, timings: &mut Vec<Timing>) -> Result<()> {
        let log = log.map(create).transpose().context("cannot create the lane's log")?;
        let print = |line: &str| match log.as_ref() {
            Some(mut log) => writeln!(log, "{line}"),
            None => writeln!(std::io::stdout(), "{line}"),
        };
        for step in &lane.steps {
            if let Step::Engine(version) = step
                && let Some(note) = version.note_if_moved()
            {
                print(&note)?;
            }
            let mut failed = Vec::new();
            for command in step.commands(&self.programs)? {
                let line = line_of(&command);
                let mut command = self.prepare(command, lane);
                if let Some(log) = &log {
                    command.stdout(log.try_clone()?).stderr(log.try_clone()?);
                }
                print(&format!("$ {line}"))?;
                let begun = Instant::now();
                let status = command.status().with_context(|| line.clone())?;
                if !status.success() {
                    failed.push(format!("{line}: {status}"));
                }
                timings.push(Timing { command: line, took: begun.elapsed() });
            }
            ensure!(failed.is_empty(), failed.join(", "));
        }
        Ok(())
    }

    fn prepare(&self, command: Command, lane: &Lane) -> Command {
        let mut command = if lane.kind == Kind::Background { niced(&command) } else { command };
        if self.strict {
            command.env(REQUIRE_ALL, "1");
        }
        if lane.suite != Suite::Full {
            command.env(STABLE_ONLY, "1");
        }
        command.envs(self.settings.iter().map(|(name, value)| (name, value))).stdin(Stdio::null());
        command
    }
}

/// The same command behind `nice`, with its variables and directory.
fn niced(command: &Command) -> Command {
    let mut nice = Command::new("nice");
    nice.arg("-n10").arg(command.get_program()).args(command.get_args());
    if let Some(directory) = command.get_current_dir() {
        nice.current_dir(directory);
    }
    for (name, value) in command.get_envs() {
        match value {
            Some(value) => nice.env(name, value),
            None => nice.env_remove(name),
        };
    }
    nice
}

/// An empty file to which several programs append.
fn create(path: &Path) -> std::io::Result<File> {
    drop(std::fs::remove_file(path));
    File::options().create(true).append(true).open(path)
}

fn end_of(text: &str, path: &Path) -> String {
    let lines: Vec<&str> = text.lines().collect();
    let from = lines.len().saturating_sub(SHOWN);
    format!("\n--- {}, from line {}\n{}\n---", path.display(), from + 1, lines[from..].join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outcome(step: Step) -> Outcome {
        let logs = tempfile::tempdir().unwrap();
        let runner = Runner {
            programs: Vec::new(),
            settings: Vec::new(),
            strict: false,
            logs: Some(logs.path().to_owned()),
            begun: Instant::now(),
        };
        let lane = Lane {
            name: "broken",
            shows: "",
            suite: Suite::Quick,
            kind: Kind::Foreground,
            needs: &[],
            steps: vec![step],
            ci_minutes: None,
        };
        runner.run(&lane).outcome
    }

    #[test]
    fn failing_step_fails_its_lane_and_names_the_command() {
        let outcome = outcome(Step::Cargo("no-such-subcommand"));
        assert!(
            matches!(&outcome, Outcome::Failed(what) if what.contains("no-such-subcommand")),
            "{outcome}"
        );
    }

    #[test]
    fn lane_without_a_test_program_fails() {
        assert!(matches!(outcome(Step::Units), Outcome::Failed(_)));
    }
}
