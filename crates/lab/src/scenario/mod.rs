//! `scenario`: a cluster on hosts lives through something that users fear, while it is measured what that costs.

mod data;
mod events;
mod faults;
mod half_dead;
mod java;
mod releases;
mod soak;
mod stacks;
mod traffic;
mod trust;
mod writer;
mod year;

use std::process::ExitCode;

use anyhow::Result;
use clap::{Args, Subcommand};
use tests::require;

/// Options of `scenario`.
#[derive(Args, Debug)]
pub struct Options {
    #[command(subcommand)]
    name: Name,
}

#[derive(Debug, Subcommand)]
enum Name {
    /// Published ports, sessions and routes under everything that goes wrong
    Traffic(traffic::Options),
    /// Pipelines that release good and bad images from a registry, while others use the service
    Releases(releases::Options),
    /// A WildFly with its database in a site's week: crashes, a restarted database, releases, power cuts
    Java(java::Options),
    /// Three replicas of WildFly form one cluster, and keep their sessions through a kill and a release
    JavaCluster(java::cluster::Options),
    /// Machines, disks, links and servers that are neither dead nor alive, while clients write and ask
    HalfDead(half_dead::Options),
    /// Ten faults that sites have: does the first page name each cause within five seconds?
    Faults(faults::Options),
    /// Ten applications from their Compose files: deployed, changed, broken, taken back and removed
    Stacks(stacks::Options),
    /// Databases that lose a table, and move to another node, while somebody writes
    Data(data::Options),
    /// A cluster on hosts from its installation on: upgraded, patched, repaired, and never back
    Year(year::Options),
    /// Hours with services that crash all the time: does anything grow, does anybody else wait?
    Soak(soak::Options),
    /// The security model, tried from outside: every request by every caller, attacks, and where secrets lie
    Trust(trust::Options),
}

/// Runs a scenario.
///
/// # Errors
/// It cannot be set up, or something does not come back.
pub fn run(options: &Options) -> Result<ExitCode> {
    if let Some(missing) = require::LAB.iter().find_map(|need| need.missing()) {
        anyhow::bail!("cannot run here: {missing}");
    }
    match &options.name {
        Name::Traffic(options) => traffic::run(options),
        Name::Releases(options) => releases::run(options),
        Name::Java(options) => java::run(options),
        Name::JavaCluster(options) => java::cluster::run(options),
        Name::HalfDead(options) => half_dead::run(options),
        Name::Faults(options) => faults::run(options),
        Name::Stacks(options) => stacks::run(options),
        Name::Data(options) => data::run(options),
        Name::Year(options) => year::run(options),
        Name::Soak(options) => soak::run(options),
        Name::Trust(options) => trust::run(options),
    }
}
