//! `test`: runs the suite as named lanes, and ends with a summary of what ran and what did not.
//!
//! The test programs are compiled first. A failed lane stops no other lane, so that one run shows
//! everything. A lane that cannot run here is listed as NOT RUN with the reason; in CI that is a failure.
//!
//! Rejected: cargo-nextest. It runs each test in a process of its own, so tests could not share a
//! cluster, and half of the lanes are commands rather than test programs.
//!
//! Read in this order: [`lanes`], [`step`], [`schedule`], [`runner`], then [`ci`] and [`summary`].

mod ci;
mod lanes;
mod runner;
mod schedule;
mod step;
mod summary;
mod targets;

use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use clap::Args;

use lanes::{Lane, Suite};
use runner::{Outcome, Runner};
use step::Step;

/// Options of `test`.
#[derive(Args, Debug)]
pub struct Options {
    /// Only what needs neither an engine nor root, without the slow tests and with few simulator seeds
    #[arg(long, conflicts_with_all = ["full", "ci"])]
    quick: bool,
    /// Also the slow lanes: other engines, packages, the upgrade, soak, databases, counts, more seeds
    #[arg(long, conflicts_with = "ci")]
    full: bool,
    /// Add the one lane of --full that the commit's hash chooses, and fail if a test cannot run
    #[arg(long, conflicts_with = "lane")]
    ci: bool,
    /// Only this lane, of any suite; may be given several times
    #[arg(long, value_name = "NAME")]
    lane: Vec<String>,
    /// Print the lanes and what each shows, and run nothing
    #[arg(long)]
    list: bool,
    /// How long `cargo xtask` compiled before it started this program
    #[arg(long, hide = true, default_value_t = 0)]
    compiled_s: u64,
}

impl Options {
    fn chosen(&self) -> Result<Vec<Lane>> {
        let mut lanes = lanes::all(self.quick);
        if let Some(unknown) = self.lane.iter().find(|name| !lanes.iter().any(|lane| lane.name == **name)) {
            let names: Vec<&str> = lanes.iter().map(|lane| lane.name).collect();
            bail!("lane \"{unknown}\" not found; the lanes are {}", names.join(", "));
        }
        let suite = match (self.quick, self.full || self.list) {
            (true, _) => Suite::Quick,
            (false, false) => Suite::Default,
            (false, true) => Suite::Full,
        };
        lanes.retain(|lane| match self.lane.as_slice() {
            [] => lane.suite <= suite,
            names => names.iter().any(|name| name == lane.name),
        });
        Ok(lanes)
    }
}

/// Runs the chosen lanes.
///
/// # Errors
/// A lane is not known by that name, or the tests do not compile. Failing lanes are no error but a failing exit code.
pub fn run(options: &Options) -> Result<ExitCode> {
    let lanes = options.chosen()?;
    if options.list {
        for lane in &lanes {
            let suite = if lane.suite == Suite::Full { "--full" } else { "" };
            println!("{:<24}{suite:<8}{}", lane.name, lane.shows);
        }
        return Ok(ExitCode::SUCCESS);
    }
    let strict = options.ci || std::env::var("CI").is_ok_and(|value| value == "true");
    let begun = Instant::now() - Duration::from_secs(options.compiled_s);
    let (programs, settings) = if lanes.iter().flat_map(|lane| &lane.steps).any(Step::has_tests) {
        println!("compiling the tests");
        (targets::build()?, targets::settings()?)
    } else {
        Default::default()
    };
    let compiled = begun.elapsed();
    let logs = ::tests::binaries::target_directory()?.join("lanes");
    std::fs::create_dir_all(&logs)?;
    let runner = Runner { programs, settings, strict, logs: (lanes.len() > 1).then_some(logs), begun };
    let mut ended = schedule::run(lanes, |lane| runner.run(lane));
    if options.ci {
        match ci::extra_lane(lanes::all(false), ci::commit(), begun.elapsed()) {
            Ok(lane) => ended.push(runner.run(&lane)),
            Err(reason) => println!("no lane of --full is added: {reason}"),
        }
    }
    print!("{}", summary::table(&ended, compiled, begun.elapsed()));
    let failed = ended.iter().any(|lane| match lane.outcome {
        Outcome::Passed => false,
        Outcome::Failed(_) => true,
        Outcome::NotRun(_) => strict,
    });
    Ok(if failed { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}
