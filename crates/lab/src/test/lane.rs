//! The lanes: what each shows, what it needs, which programs and commands it is.

use std::ffi::OsString;
use std::fmt;
use std::io::Write;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use ::tests::command::{cargo, line_of};
use ::tests::require::{LAB, Need, REQUIRE_ALL};
use ::tests::versions::{self, Version};
use anyhow::{Context, Result, bail};

use super::targets::TestProgram;

/// The package of the laboratory and its lanes.
const LABORATORY: &str = "tests";
/// A few rounds from this seed on: between them they kill a manager, an agent, an engine and a whole node, reset
/// connections, fail syncs, fill a disk and damage a log.
const CHAOS: [&str; 6] = ["chaos", "--short", "--rounds", "4", "--seed", "45433"];
/// A minute of what takes hours: that it runs, and that nothing grows at once.
const SOAK: [&str; 7] = ["scenario", "soak", "--debug", "--hours", "0.015", "--agents", "60"];
/// What a Java application with a database has to live through without help, on two nodes.
const JAVA: [&str; 5] = ["scenario", "java", "--debug", "--short", "--tries=3"];
/// A disk that hangs and a node that falls silent, while clients write and ask.
const HALF_DEAD: [&str; 5] = ["scenario", "half-dead", "--debug", "--short", "--tries=3"];
/// What the dashboard says of faults that sites have.
const FAULTS: [&str; 5] = ["scenario", "faults", "--debug", "--short", "--tries=3"];
/// Twelve services from one Compose file.
const STACKS: [&str; 5] = ["scenario", "stacks", "--debug", "--short", "--tries=3"];
/// A MariaDB is restored, moved, and fails over to its secondary.
const DATA: [&str; 4] = ["scenario", "data", "--debug", "--short"];
/// What the scripts of deploy/databases must not lose, with both databases.
const CONTENTS: [&str; 4] = ["scenario", "data", "--debug", "--only=contents"];
/// From the real programs of the previous release to these.
const YEAR: [&str; 4] = ["scenario", "year", "--debug", "--short"];
/// Worlds at full speed: those that once found something, and fixed ones.
const WORLDS: [&str; 5] = ["sim", "--kept", "--all", "--seeds", "600"];
/// Some of the fixed ones, with one that is lived through twice.
const FEW_WORLDS: [&str; 6] = ["sim", "--all", "--from", "81", "--seeds", "20"];
/// Most bugs are found within far fewer seeds; those on record are tried first.
const PLANTED: [&str; 3] = ["planted-bugs", "--bound", "5000"];
const COUNTS: [&str; 1] = ["counts"];
/// Tests of a node that an engine of another version could fail.
const OF_ENGINES: [&str; 5] = ["images::", "cases::", "failures::", "engine::", "declared_file"];

/// Packages that `--quick` tests beside the others, so that both tracks end together.
const OF_MANAGERS: [&str; 4] = ["manager-core", "orchestrator", "store", "wal"];
/// Tests that `--quick` leaves to the whole suite, by a part of their names: they need an engine,
/// try many cases, wait for seconds, or simulate hours.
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

/// One part of the suite.
pub struct Lane {
    pub name: &'static str,
    /// One line for a reader of the list.
    pub shows: &'static str,
    /// Part of `--quick`.
    pub quick: bool,
    pub kind: Kind,
    needs: &'static [Need],
    steps: Vec<Step>,
}

/// What a lane does with its time, which decides beside what it runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// It takes every core that it gets.
    Computes,
    /// It mostly waits, and has clients or scenarios that give up after seconds.
    Timed,
    /// It mostly waits, for events: a busy machine only makes it slower.
    Patient,
}

/// How a lane stands to the one that runs beside it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Track {
    /// The kernel serves it first, so that deadlines are met.
    Prompt,
    /// It gets what the other one leaves.
    Behind,
}

enum Step {
    /// The tests inside all sources, and the test files of all packages but the laboratory.
    Units,
    /// Those of them whose package is one [`OF_MANAGERS`], or is not; without the [`SLOW`] ones.
    QuickUnits {
        of_managers: bool,
    },
    /// These test files of the laboratory.
    Files(&'static [&'static str]),
    /// A node's tests on an engine of this version.
    Engine(Version),
    /// Cargo with these arguments.
    Cargo(&'static str),
    /// Another command of this program.
    Lab(&'static [&'static str]),
    Deny,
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

/// What every lane of a run is given.
pub struct Ground {
    pub programs: Vec<TestProgram>,
    /// Variables for the tests.
    pub settings: Vec<(&'static str, OsString)>,
    /// A test that cannot run fails.
    pub strict: bool,
}

/// What ran, and for how long.
pub struct Timing {
    pub command: String,
    pub took: Duration,
}

/// Every lane. Those of one [`Kind`] run in this order: cheap and likely to fail first.
pub fn all(quick: bool) -> Vec<Lane> {
    // Nothing with a deadline runs beside the quick ones, so both tracks take them.
    let kind = if quick { Kind::Patient } else { Kind::Computes };
    let fast = |name, shows, steps| Lane { name, shows, quick: true, kind, needs: &[], steps };
    let computes =
        |name, shows, step| Lane { quick: false, kind: Kind::Computes, ..fast(name, shows, vec![step]) };
    let unit = match quick {
        true => fast(
            "unit",
            "the packages' own tests and scripts, except the slow ones",
            vec![Step::QuickUnits { of_managers: false }],
        ),
        false => fast(
            "unit",
            "every package's own tests and scripts",
            vec![
                Step::Units,
                Step::Files(&["gitlab"]),
                Step::Cargo("test --workspace --doc --quiet"),
                Step::Cargo("test --workspace --quiet --features declaration/schema --test openapi"),
            ],
        ),
    };
    let timed = |name, shows, step| Lane { kind: Kind::Timed, ..computes(name, shows, step) };
    let lab = |name, shows, step| Lane { needs: &LAB, ..timed(name, shows, step) };
    let patient = |name, shows, step| Lane { kind: Kind::Patient, ..lab(name, shows, step) };
    let sim = Step::Lab(if quick { &FEW_WORLDS } else { &WORLDS });
    let engine = |version: Version| {
        let shows = "images, declarations and failures on this Docker Engine";
        patient(version.name, shows, Step::Engine(version))
    };
    let mut lanes = vec![
        fast("fmt", "the sources are formatted", vec![Step::Cargo("fmt --all --check")]),
        fast(
            "architecture",
            "no import that the picture does not show, no claim about security without a test",
            vec![Step::Files(&["architecture", "circles", "claims"])],
        ),
        unit,
        fast(
            "clippy",
            "no lint fires; the pure crates call no clock",
            vec![Step::Cargo("clippy --workspace --all-targets --quiet -- --deny warnings")],
        ),
        fast("sim", "whole clusters under faults, by seed", vec![sim]),
        computes("planted", "the simulator catches each planted bug", Step::Lab(&PLANTED)),
        Lane {
            needs: &[Need::Counters],
            ..computes("counts", "no fixed piece of work costs more than on record", Step::Lab(&COUNTS))
        },
        computes("deny", "licences, sources and bans of the dependencies", Step::Deny),
        timed(
            "processes",
            "three managers under kills, freezes, decay and bad input; earlier data",
            Step::Files(&["processes", "upgrade"]),
        ),
        timed(
            "mesh",
            "the process that carries traffic: replicas that come, go, hang and break on loopback",
            Step::Files(&["mesh"]),
        ),
        timed("preview", "the demo without Docker and without root", Step::Files(&["preview"])),
        timed(
            "dashboard",
            "a browser sees what is wrong, and presses every button",
            Step::Files(&["dashboard"]),
        ),
        Lane {
            needs: &[Need::Root, Need::Docker, Need::Network, Need::Packaging],
            ..patient(
                "packages",
                "packages come, are upgraded and go on fresh systems of Debian, and leave nothing",
                Step::Files(&["packages"]),
            )
        },
        patient("engine", "one host with a real Docker Engine", Step::Files(&["engine"])),
        patient("nodes", "a manager, an agent and an engine, each hurt in turn", Step::Files(&["nodes"])),
        patient("hosts", "several hosts, cut links and dead hosts", Step::Files(&["hosts"])),
        lab("cluster", "three managers and three nodes on hosts", Step::Files(&["cluster_hosts"])),
        lab("traffic", "published ports, names and sessions on hosts, under load", Step::Files(&["traffic"])),
        patient(
            "docker-api",
            "docker and docker-py work with the managers as with a Swarm",
            Step::Files(&["docker_api"]),
        ),
        lab("chaos", "the same, hurt in some rounds of faults while clients write", Step::Lab(&CHAOS)),
        lab(
            "soak",
            "services that crash all the time beside simulated agents: nobody grows, nobody waits",
            Step::Lab(&SOAK),
        ),
        lab(
            "half-dead",
            "a leader's disk that hangs and a node that falls silent stop neither writes nor requests",
            Step::Lab(&HALF_DEAD),
        ),
        lab(
            "faults",
            "full disks, taken ports, lost nodes and the like: the first page names each cause within 5 s",
            Step::Lab(&FAULTS),
        ),
        lab(
            "stacks",
            "an application of twelve services is deployed, changed, broken, taken back and removed",
            Step::Lab(&STACKS),
        ),
        lab("java", "a WildFly comes back by itself, also when its database was killed", Step::Lab(&JAVA)),
        lab(
            "data",
            "a MariaDB is restored, moves and fails over: no row lost, never two primaries",
            Step::Lab(&DATA),
        ),
        lab(
            "contents",
            "large rows, history and partitions come through a backup and into a new secondary",
            Step::Lab(&CONTENTS),
        ),
        lab(
            "year",
            "a cluster of the previous release is upgraded while clients ask and write",
            Step::Lab(&YEAR),
        ),
    ];
    if quick {
        let steps = vec![Step::QuickUnits { of_managers: true }];
        lanes.push(fast("managers", "the tests of the managers' packages, except the slow ones", steps));
    }
    // The other lanes have that one.
    lanes.extend(versions::ALL.into_iter().filter(|version| !version.is_machines_own()).map(engine));
    lanes
}

fn is_unit(test: &TestProgram) -> bool {
    test.unit || test.package != LABORATORY
}

fn is_of_lab(test: &TestProgram, names: &[&str]) -> bool {
    test.package == LABORATORY && !test.unit && names.contains(&test.name.as_str())
}

impl Lane {
    /// Whether it runs programs that [`super::targets::build`] makes.
    pub fn has_tests(&self) -> bool {
        self.steps.iter().any(|step| {
            matches!(step, Step::Units | Step::QuickUnits { .. } | Step::Files(_) | Step::Engine(_))
        })
    }

    /// Runs the steps until one fails; what they print goes into `log`, or to this process's own output without one.
    pub fn run(&self, ground: &Ground, track: Track, log: Option<&std::fs::File>) -> (Outcome, Vec<Timing>) {
        let mut timings = Vec::new();
        if let Some(reason) = self.needs.iter().find_map(|need| need.missing()) {
            return (Outcome::NotRun(reason), timings);
        }
        for step in &self.steps {
            if let Err(error) = step.run(track, ground, log, &mut timings) {
                return (Outcome::Failed(format!("{error:#}")), timings);
            }
        }
        (Outcome::Passed, timings)
    }
}

impl Step {
    fn run(
        &self,
        track: Track,
        ground: &Ground,
        log: Option<&std::fs::File>,
        timings: &mut Vec<Timing>,
    ) -> Result<()> {
        if let Step::Engine(version) = self
            && let Some(note) = version.note_if_moved()
        {
            match log {
                Some(mut log) => writeln!(log, "{note}")?,
                None => println!("{note}"),
            }
        }
        let mut failed = Vec::new();
        for command in self.commands(ground)? {
            let line = line_of(&command);
            let mut command = match track {
                Track::Prompt => command,
                Track::Behind => niced(&command),
            };
            if ground.strict {
                command.env(REQUIRE_ALL, "1");
            }
            command.envs(ground.settings.iter().map(|(name, value)| (name, value))).stdin(Stdio::null());
            match log {
                Some(mut log) => {
                    writeln!(log, "$ {line}")?;
                    command.stdout(log.try_clone()?).stderr(log.try_clone()?);
                }
                None => println!("$ {line}"),
            }
            let begun = Instant::now();
            let status = command.status().with_context(|| line.clone())?;
            timings.push(Timing { command: line.clone(), took: begun.elapsed() });
            if !status.success() {
                failed.push(format!("{line}: {status}"));
            }
        }
        if failed.is_empty() { Ok(()) } else { bail!(failed.join(", ")) }
    }

    fn commands(&self, ground: &Ground) -> Result<Vec<Command>> {
        Ok(match self {
            Step::Units => programs(ground, is_unit)?,
            Step::QuickUnits { of_managers } => {
                // Each test of the agent's daemon needs an engine.
                let fits = |test: &TestProgram| {
                    is_unit(test)
                        && test.name != "daemon"
                        && OF_MANAGERS.contains(&test.package.as_str()) == *of_managers
                };
                let mut commands = programs(ground, fits)?;
                for command in &mut commands {
                    command.args(SLOW.map(|part| format!("--skip={part}")));
                }
                commands
            }
            Step::Files(names) => programs(ground, |test| is_of_lab(test, names))?,
            Step::Engine(version) => {
                let mut commands = programs(ground, |test| is_of_lab(test, &["nodes"]))?;
                for command in &mut commands {
                    command.args(OF_ENGINES).env(versions::VARIABLE, version.name);
                }
                commands
            }
            Step::Cargo(line) => {
                let mut command = cargo();
                command.args(line.split(' '));
                vec![command]
            }
            Step::Lab(args) => {
                let mut command = Command::new(own_program()?);
                command.args(*args);
                vec![command]
            }
            Step::Deny => {
                let mut command = crate::cargo::deny()?;
                command.args(["check", "bans", "licenses", "sources"]);
                vec![command]
            }
        })
    }
}

/// The test programs that fit, to be run in their packages' directories.
fn programs(ground: &Ground, fits: impl Fn(&TestProgram) -> bool) -> Result<Vec<Command>> {
    let chosen: Vec<&TestProgram> = ground.programs.iter().filter(|test| fits(test)).collect();
    if chosen.is_empty() {
        bail!("no test program fits");
    }
    let command = |test: &TestProgram| {
        let mut command = Command::new(&test.program);
        command.current_dir(&test.directory);
        command
    };
    Ok(chosen.into_iter().map(command).collect())
}

/// The same command behind `nice`, its variables and directory included.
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

/// This program once more. A build may have replaced its file: then the path leads elsewhere, but not the process's own.
fn own_program() -> Result<PathBuf> {
    // Not by /proc/self, which is another program behind `nice`.
    let own = PathBuf::from(format!("/proc/{}/exe", std::process::id()));
    if own.exists() { Ok(own) } else { Ok(std::env::current_exe()?) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ground() -> Ground {
        Ground { programs: Vec::new(), settings: Vec::new(), strict: false }
    }

    #[test]
    fn names_are_unique_and_quick_lanes_need_nothing() {
        let lanes = all(true);
        let mut names: Vec<&str> = lanes.iter().map(|lane| lane.name).collect();
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), lanes.len());
        assert!(lanes.iter().all(|lane| !lane.quick || lane.needs.is_empty()));
    }

    #[test]
    fn every_test_file_of_the_laboratory_is_in_a_lane() {
        let steps = all(false).into_iter().flat_map(|lane| lane.steps);
        let files = |step| if let Step::Files(names) = step { names } else { &[] };
        let named: Vec<&str> = steps.flat_map(files).copied().collect();
        let directory = ::tests::binaries::workspace().join("tests/tests");
        for path in std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()) {
            let is_program = path.extension().is_some_and(|end| end == "rs") || path.join("main.rs").exists();
            let name = path.file_stem().unwrap().to_str().unwrap();
            assert!(!is_program || named.contains(&name), "{} is run by no lane", path.display());
        }
    }

    #[test]
    fn failing_step_fails_its_lane_and_names_the_command() {
        let steps = vec![Step::Cargo("no-such-subcommand")];
        let lane = Lane { name: "broken", shows: "", quick: true, kind: Kind::Timed, needs: &[], steps };
        let (Outcome::Failed(what), _) = lane.run(&ground(), Track::Prompt, None) else {
            panic!("it cannot pass")
        };
        assert!(what.contains("no-such-subcommand"), "{what}");
    }

    #[test]
    fn lane_without_a_test_program_fails() {
        let steps = vec![Step::Units];
        let lane = Lane { name: "empty", shows: "", quick: true, kind: Kind::Computes, needs: &[], steps };
        assert!(matches!(lane.run(&ground(), Track::Prompt, None).0, Outcome::Failed(_)));
    }
}
