//! The steps that lanes consist of, and the commands that each step stands for.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::PathBuf;
use std::process::Command;

use ::tests::binaries::workspace;
use ::tests::command::cargo;
use ::tests::versions::{self, Version};
use anyhow::{Result, ensure};

use super::targets::TestProgram;

/// The package of the laboratory and its test files.
const LABORATORY: &str = "tests";
/// Tests that run at a time for each core. Most tests wait for daemons, so one a core leaves the
/// processor half idle.
const TESTS_PER_CORE: usize = 2;
/// More cores do not help: the tests then wait for the disk and for the kernel's network lock.
const MAX_CORES: usize = 8;
/// Simulated clusters beside those of the kept seeds.
const FRESH_SEEDS: &str = "100";
/// The sources that decide what a simulated cluster does.
const SIMULATED: [&str; 6] = ["model", "store", "control", "manager-core", "agent-core", "sim"];
/// Tests of a node that an engine of another version could fail.
const OF_ENGINES: [&str; 5] = ["images::", "cases::", "failures::", "engine::", "declared_file"];
/// Tests that `--quick` skips, by a part of their names: they need an engine, try many cases, wait
/// for seconds, or simulate hours.
const SLOW: [&str; 21] = [
    "sbom::tests::",
    "a_young_certificate_",
    "silence_ends_an_answer",
    "a_resolver_that_was_silent",
    "a_download_that_fails",
    "engine::tests::",
    "whatever_",
    "shrink::",
    "fleet::",
    "volume_plans::",
    "disks::",
    "faults::",
    "_of_its_life_",
    "_nothing_is_left_",
    "every_zone_and_every_hour",
    "a_rollout_leaves_the_replicas_spread",
    "_at_any_byte_",
    "no_flipped_bit",
    "_altered_anywhere_",
    "used_id_tokens_",
    "a_follower_goes_on_at_its_cursor",
];

pub enum Step {
    /// The tests inside all sources, and the test files of all packages but the laboratory.
    Units,
    /// The same without the [`SLOW`] tests.
    QuickUnits,
    /// These test files of the laboratory.
    Files(&'static [&'static str]),
    /// The tests of this file of the laboratory that are marked `#[ignore]`.
    Ignored(&'static str),
    /// A node's tests on an engine of this version.
    Engine(Version),
    /// The simulator with the kept seeds and fresh ones.
    Seeds,
    /// Cargo with these arguments.
    Cargo(&'static str),
    /// This program with these arguments.
    Lab(&'static str),
    Deny,
}

impl Step {
    /// Whether the step runs programs that [`super::targets::build`] compiles.
    pub fn has_tests(&self) -> bool {
        !matches!(self, Step::Seeds | Step::Cargo(_) | Step::Lab(_) | Step::Deny)
    }

    /// The commands to run, one after the other.
    pub fn commands(&self, programs: &[TestProgram]) -> Result<Vec<Command>> {
        let is_unit = |test: &TestProgram| test.unit || test.package != LABORATORY;
        let files = |names: &[&str], args: &[&str]| {
            tests(programs, |test| !is_unit(test) && names.contains(&test.name.as_str()), args)
        };
        match self {
            Step::Units => tests(programs, is_unit, &[]),
            Step::QuickUnits => {
                let skip: Vec<&str> = SLOW.into_iter().flat_map(|part| ["--skip", part]).collect();
                // Each test of the agent's daemon needs an engine.
                tests(programs, |test| is_unit(test) && test.name != "daemon", &skip)
            }
            Step::Files(names) => files(names, &[]),
            Step::Ignored(name) => files(&[name], &["--ignored"]),
            Step::Engine(version) => {
                let mut commands = files(&["nodes"], &OF_ENGINES)?;
                commands.iter_mut().for_each(|command| _ = command.env(versions::VARIABLE, version.name));
                Ok(commands)
            }
            Step::Seeds => {
                let line = format!("sim --kept --all --from {} --seeds {FRESH_SEEDS}", first_fresh_seed()?);
                Ok(vec![with_args(Command::new(own_program()?), &line)])
            }
            Step::Cargo(line) => Ok(vec![with_args(cargo(), line)]),
            Step::Lab(line) => Ok(vec![with_args(Command::new(own_program()?), line)]),
            Step::Deny => Ok(vec![with_args(crate::cargo::deny()?, "check bans licenses sources")]),
        }
    }
}

fn with_args(mut command: Command, line: &str) -> Command {
    command.args(line.split(' '));
    command
}

/// The selected test programs, to be run in their packages' directories.
fn tests(
    programs: &[TestProgram],
    select: impl Fn(&TestProgram) -> bool,
    args: &[&str],
) -> Result<Vec<Command>> {
    let cores = std::thread::available_parallelism().map_or(1, usize::from).min(MAX_CORES);
    let command = |test: &TestProgram| {
        let mut command = Command::new(&test.program);
        command.current_dir(&test.directory).args(args);
        if std::env::var_os("RUST_TEST_THREADS").is_none() {
            command.env("RUST_TEST_THREADS", (TESTS_PER_CORE * cores).to_string());
        }
        command
    };
    let commands: Vec<Command> = programs.iter().filter(|test| select(test)).map(command).collect();
    ensure!(!commands.is_empty(), "no test program matches this step");
    Ok(commands)
}

/// A hash of the simulated sources: each change of them meets new seeds, and the same sources meet
/// the same seeds on every machine, so that CI repeats the author's run.
fn first_fresh_seed() -> Result<u64> {
    let mut hasher = DefaultHasher::new();
    for package in SIMULATED {
        let mut files = ::tests::files::below(&workspace().join("crates").join(package).join("src"))?;
        files.sort();
        for file in files {
            std::fs::read(file)?.hash(&mut hasher);
        }
    }
    Ok(hasher.finish() % 1_000_000_000)
}

/// This program once more. A build may have replaced its file, but not the process's own link to it.
fn own_program() -> Result<PathBuf> {
    // Not /proc/self, which is another program behind `nice`.
    let own = PathBuf::from(format!("/proc/{}/exe", std::process::id()));
    if own.exists() { Ok(own) } else { Ok(std::env::current_exe()?) }
}
