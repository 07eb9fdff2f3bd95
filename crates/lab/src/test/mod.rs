//! `test`: named lanes, what each took, and a summary that hides nothing.
//!
//! Everything is compiled first. Then two tracks run side by side: one has the lanes that compute,
//! the other those that wait with deadlines, and whichever is through takes over the lanes that wait
//! for events, so that both end together. A lane that cannot run here is listed as NOT RUN with the
//! reason; with `CI=true` that is a failure. Later lanes run after a failed one, so that one run shows
//! everything.

mod lane;
mod summary;
mod targets;

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use anyhow::{Context, Result, bail};
use clap::Args;

use lane::{Ground, Kind, Lane, Outcome, Track};
use summary::Ended;

/// Lines of a failed lane's output that are shown again.
const SHOWN: usize = 250;

/// Options of `test`.
#[derive(Args, Debug, Default)]
pub struct Options {
    /// Only what needs neither engine nor root, without the slow tests and with few simulator
    /// seeds: about two minutes once compiled
    #[arg(long)]
    quick: bool,
    /// Only this lane; may be given several times
    #[arg(long, value_name = "NAME")]
    lane: Vec<String>,
    /// Print the lanes and what each shows, and run nothing
    #[arg(long)]
    list: bool,
    #[arg(skip)]
    ci: bool,
}

impl Options {
    /// Everything, and nothing may be left out.
    pub fn ci() -> Options {
        Options { ci: true, ..Options::default() }
    }

    fn chosen(&self) -> Result<Vec<Lane>> {
        let lanes = lane::all(self.quick);
        if let Some(unknown) = self.lane.iter().find(|name| !lanes.iter().any(|lane| lane.name == **name)) {
            let names: Vec<&str> = lanes.iter().map(|lane| lane.name).collect();
            bail!("there is no lane {unknown}; there are {}", names.join(", "));
        }
        let wanted = |lane: &Lane| match self.lane.as_slice() {
            [] => lane.quick || !self.quick,
            names => names.iter().any(|name| name == lane.name),
        };
        Ok(lanes.into_iter().filter(wanted).collect())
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
            println!("{:<24}{}", lane.name, lane.shows);
        }
        return Ok(ExitCode::SUCCESS);
    }
    let strict = options.ci || std::env::var("CI").is_ok_and(|value| value == "true");
    let begun = Instant::now();
    let ground = if lanes.iter().any(Lane::has_tests) {
        println!("compiling the tests");
        Ground { programs: targets::build()?, settings: targets::settings()?, strict }
    } else {
        Ground { programs: Vec::new(), settings: Vec::new(), strict }
    };
    let compiled = begun.elapsed();
    let logs = ::tests::binaries::target_directory()?.join("lanes");
    std::fs::create_dir_all(&logs)?;
    let run = Run { ground, logs: (lanes.len() > 1).then_some(logs), begun };
    let queue = Queue(Mutex::new(lanes));
    // Taken before the other track looks: a lane that runs alone runs promptly.
    let mut begins = queue.next(Kind::Timed);
    let ended = std::thread::scope(|scope| {
        let prompt = || begins.take().or_else(|| queue.next(Kind::Timed));
        let first = scope.spawn(|| run.one_by_one(Track::Prompt, prompt));
        let mut ended = run.one_by_one(Track::Behind, || queue.next(Kind::Computes))?;
        ended.extend(first.join().expect("a lane's failure is an outcome")?);
        anyhow::Ok(ended)
    })?;
    print!("{}", summary::table(&ended, compiled, begun.elapsed()));
    let failed = ended.iter().any(|lane| match lane.outcome {
        Outcome::Passed => false,
        Outcome::Failed(_) => true,
        Outcome::NotRun(_) => strict,
    });
    Ok(if failed { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

/// Lanes that nobody has begun yet.
struct Queue(Mutex<Vec<Lane>>);

impl Queue {
    /// The first of a track's own kind, or else the first that either track may run.
    fn next(&self, own: Kind) -> Option<Lane> {
        let mut lanes = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let first = |kind| lanes.iter().position(|lane| lane.kind == kind);
        let place = first(own).or_else(|| first(Kind::Patient))?;
        Some(lanes.remove(place))
    }
}

struct Run {
    ground: Ground,
    /// Where each lane's output goes; a lane that runs alone prints it.
    logs: Option<PathBuf>,
    begun: Instant,
}

impl Run {
    fn one_by_one(&self, track: Track, next: impl FnMut() -> Option<Lane>) -> Result<Vec<Ended>> {
        std::iter::from_fn(next).map(|lane| self.one(&lane, track)).collect()
    }

    fn one(&self, lane: &Lane, track: Track) -> Result<Ended> {
        let since = || format!("{:>5.0} s", self.begun.elapsed().as_secs_f64());
        println!("{}  {:<23}{}", since(), lane.name, lane.shows);
        let path = self.logs.as_ref().map(|logs| logs.join(format!("{}.log", lane.name)));
        let log = path.as_deref().map(open).transpose().context("a lane's log")?;
        let begun = Instant::now();
        let (outcome, timings) = lane.run(&self.ground, track, log.as_ref());
        let took = begun.elapsed();
        let text = path.as_deref().map(std::fs::read).transpose()?.unwrap_or_default();
        let text = String::from_utf8_lossy(&text);
        let mut said = format!("{}  {:<23}{outcome} in {:.0} s", since(), lane.name, took.as_secs_f64());
        if let (Outcome::Failed(_), Some(path)) = (&outcome, &path) {
            said += &end_of(&text, path);
        }
        // In one piece: another lane prints too.
        println!("{said}");
        Ok(Ended { name: lane.name, outcome, took, timings, counts: summary::Counts::of(&text) })
    }
}

/// An empty file to which several programs append.
fn open(path: &Path) -> std::io::Result<File> {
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

    #[test]
    fn both_tracks_together_run_every_lane_once() {
        let count = lane::all(false).len();
        let queue = Queue(Mutex::new(lane::all(false)));
        let run = |own| std::iter::from_fn(|| queue.next(own)).map(|lane| lane.name).collect::<Vec<_>>();
        let (behind, prompt) = (run(Kind::Computes), run(Kind::Timed));
        assert_eq!(behind.len() + prompt.len(), count);
        assert!(behind.starts_with(&["fmt"]) && behind.contains(&"nodes"), "{behind:?}");
        assert!(prompt.contains(&"traffic"), "{prompt:?}");
    }
}
