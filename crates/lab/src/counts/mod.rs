//! `counts`: what fixed pieces of work cost, beside the figures on record, so that nothing gets slower unnoticed.
//!
//! A time says little on a shared machine, and half the speed can be lost in steps that no measurement tells from noise. Instructions,
//! allocations, system calls and syncs are the same in every run. The pieces of a manager's work are in `crates/sim/src/counts`, and [`proxy`]
//! has requests, connections and handshakes.
//!
//! Reading order: this file, [`callgrind`], [`proxy`], [`record`].

mod callgrind;
mod proxy;
mod record;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::thread;

use anyhow::{Context, Result, bail};
use clap::Args;
use tests::binaries::{self, Binaries};
use tests::command::run as finish;
use tests::packages;

use callgrind::{Cost, Profile};
use record::Record;

/// What the simulator's program does under these names.
const OF_A_MANAGER: [&str; 6] = ["commit", "batch", "placement", "spread", "report", "snapshot"];
/// The function of that program which is looked at.
const COUNTED: &str = "sim::counts::counted";
/// How often a piece of the proxy is counted at most.
const TRIES: usize = 5;

/// Options of `counts`.
#[derive(Args, Debug)]
pub struct Options {
    /// Put the new figures on record; the commit's message says why a piece costs more
    #[arg(long)]
    update: bool,
}

/// Counts every piece and compares it with the record.
///
/// # Errors
/// Something cannot be built or run. A piece that costs more is no error but a failing exit code.
pub fn run(options: &Options) -> Result<ExitCode> {
    packages::ensure(&packages::COUNTERS)?;
    // Whoever writes the file anew needs no old one.
    let record =
        Record::read().or_else(|error| if options.update { Ok(Record::default()) } else { Err(error) })?;
    let counted = count(&record)?;
    print!("{}", record::table(&record, &counted));
    if options.update {
        counted.write()?;
        println!("These figures are on record now: say in the commit's message why a piece costs more.");
        return Ok(ExitCode::SUCCESS);
    }
    let findings = record::compare(&record, &counted);
    for finding in &findings {
        // The suite repeats such lines at its end, which is all that many CI systems keep.
        println!("{} {finding}", if finding.fails() { "error:" } else { "NOTE" });
    }
    let failed = findings.iter().any(record::Finding::fails);
    if failed {
        println!("Where it goes: callgrind_annotate {}", directory()?.join("PIECE/profile").display());
    }
    Ok(if failed { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

/// All pieces at once.
fn count(record: &Record) -> Result<Record> {
    let (simulator, agent) = (simulator()?, Binaries::get()?.agent);
    let (simulator, agent) = (&simulator, &agent);
    let costs = thread::scope(|scope| {
        let of_proxy =
            proxy::PIECES.map(|piece| (piece.name, scope.spawn(move || count_proxy(agent, piece, record))));
        let of_manager = OF_A_MANAGER.map(|name| (name, scope.spawn(move || count_piece(simulator, name))));
        let joined = of_proxy.into_iter().chain(of_manager).map(|(name, thread)| {
            let cost = thread.join().expect("a failure is an error").with_context(|| name.to_owned())?;
            Ok((name.to_owned(), cost))
        });
        joined.collect::<Result<_>>()
    })?;
    Ok(Record(costs))
}

/// The proxy has real timers. On a busy machine they fire, which only ever adds work or ends a
/// request; what the code has made dearer is so in every try.
fn count_proxy(agent: &Path, piece: proxy::Piece, record: &Record) -> Result<Cost> {
    let name = piece.name;
    let count = || proxy::count(agent, piece, &empty(name)?);
    for _ in 1..TRIES {
        match count() {
            Ok(cost) if !record.is_exceeded(name, &cost) => return Ok(cost),
            Ok(cost) => println!("{name}: counted again after {cost:?}"),
            Err(error) => println!("{name}: counted again after: {error:#}"),
        }
    }
    count()
}

fn count_piece(simulator: &Path, piece: &str) -> Result<Cost> {
    let directory = empty(piece)?;
    let profile = Profile { path: directory.join("profile"), function: COUNTED };
    // The log's path is a part of the work.
    finish(profile.command(simulator).args(["piece", piece, "log"]).current_dir(&directory))?;
    profile.read()
}

/// The same build as that of the simulator's lane.
fn simulator() -> Result<PathBuf> {
    let programs = binaries::build(&crate::sim::BUILD, None)?;
    let Some(program) = programs.into_iter().find(|path| path.ends_with("sim")) else {
        bail!("the package sim has no program of that name");
    };
    Ok(program)
}

/// An empty directory for a piece, in which its profile stays.
fn empty(piece: &str) -> Result<PathBuf> {
    let directory = directory()?.join(piece);
    if directory.exists() {
        std::fs::remove_dir_all(&directory)?;
    }
    std::fs::create_dir_all(&directory)?;
    Ok(directory)
}

fn directory() -> Result<PathBuf> {
    Ok(binaries::target_directory()?.join("counts"))
}
