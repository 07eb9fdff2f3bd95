//! `bench`: the table of figures, each with its floor from the same run.
//!
//! A time on a shared machine says little by itself, so every row stands beside what the disk or the engine needs for the
//! same thing, or a peer does it, taken in turns with it. Marks are what the project set itself; a missed one is printed as it
//! is, and on a machine that is not fit to measure on "noisy" stands there.
//!
//! Read in this order: this file, [`table`] (the rows), [`machine`] (whether it is fit), then one file a
//! subject: [`commits`] (with [`etcd`]), [`containers`], [`releases`], [`nodes`], [`leader`], [`idle`], [`logs`], [`dashboard`],
//! [`readers`], [`fleet`], [`traffic`], [`kernels`].

mod commits;
mod containers;
mod dashboard;
mod etcd;
mod fleet;
mod idle;
mod kernels;
mod leader;
mod logs;
mod machine;
mod nodes;
mod readers;
mod releases;
mod table;
mod traffic;

use std::{process::ExitCode, time::Duration};

use anyhow::Result;
use clap::{Args, ValueEnum};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tests::cluster::{Cluster, Plan};

use table::Table;

/// Options of `bench`.
#[derive(Args, Debug)]
pub struct Options {
    /// Repetitions of what takes seconds (killed leaders, lost nodes)
    #[arg(long, default_value_t = 10)]
    rounds: usize,
    /// Simulated agents of the subject `fleet`
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u16).range(1..))]
    agents: u16,
    /// How long the subject `false-alarms` lasts
    #[arg(long, default_value_t = 2)]
    minutes: u64,
    /// Only these subjects
    #[arg(long, value_enum, value_delimiter = ',')]
    only: Vec<Subject>,
}

/// What is measured.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Subject {
    /// Commits against the disk, and against etcd
    Commits,
    /// Scale and crash against the engine
    Containers,
    /// Updates and rollbacks against the engine
    Releases,
    /// Lost leaders
    Leader,
    /// Lost nodes; needs root
    Nodes,
    /// Nodes that are taken for lost on a busy machine; needs root
    FalseAlarms,
    /// Memory and CPU at rest
    Idle,
    /// Searches over three days of logs, against zstd and grep
    Logs,
    /// The first page in Chromium with 1,000 tasks, and what many readers cost
    Dashboard,
    /// What watchers and lists cost a writer
    Readers,
    /// Placement through the whole system, with simulated agents
    Fleet,
    /// Requests, connections and bulk through the mesh, against HAProxy, nginx and Pingora; needs
    /// root
    Traffic,
    /// Placements, and the simulator
    Kernels,
}

/// Measures and prints the table.
///
/// # Errors
/// Something does not come up. A missed mark is no error.
pub fn run(options: &Options) -> Result<ExitCode> {
    let wanted = |subject| options.only.is_empty() || options.only.contains(&subject);
    // For thousands of connections, also in the daemons that are started here.
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum })?;
    let mut table = Table::begin();
    if wanted(Subject::Commits) {
        commits::measure(&mut table, options.rounds.div_ceil(2))?;
    }
    if [Subject::Idle, Subject::Containers, Subject::Releases].into_iter().any(wanted) {
        let cluster = local(1, 1)?;
        if wanted(Subject::Idle) {
            idle::measure(&mut table, &cluster)?;
        }
        if wanted(Subject::Containers) {
            containers::measure(&mut table, &cluster, options.rounds)?;
        }
        if wanted(Subject::Releases) {
            releases::measure(&mut table, &cluster, options.rounds.div_ceil(2))?;
        }
    }
    if wanted(Subject::Leader) {
        leader::measure(&mut table, options.rounds)?;
    }
    if wanted(Subject::Nodes) {
        nodes::measure(&mut table, options.rounds.div_ceil(2))?;
    }
    if wanted(Subject::FalseAlarms) {
        nodes::false_alarms(&mut table, Duration::from_secs(60 * options.minutes))?;
    }
    if wanted(Subject::Logs) {
        logs::measure(&mut table)?;
    }
    if wanted(Subject::Dashboard) {
        dashboard::measure(&mut table)?;
    }
    if wanted(Subject::Readers) {
        readers::beside_a_writer(&mut table)?;
    }
    if wanted(Subject::Fleet) {
        fleet::measure(&mut table, options.agents.into())?;
    }
    if wanted(Subject::Traffic) {
        traffic::measure(&mut table, options.rounds)?;
    }
    if wanted(Subject::Kernels) {
        kernels::measure(&mut table)?;
    }
    table.print();
    Ok(ExitCode::SUCCESS)
}

/// A cluster of optimised programs on this machine's loopback, with this machine's engine.
fn local(managers: usize, nodes: usize) -> Result<Cluster> {
    if nodes > 0 {
        tests::engine::system()?;
    }
    let cluster = Cluster::start(Plan { nodes, release: true, ..Plan::loopback(managers) })?;
    if nodes > 0 {
        cluster.load_mimic()?;
    }
    Ok(cluster)
}
