//! `scenario year`: what an administrator does with a cluster in a year, on hosts with systemd and by ssh. Clients use a service and write all
//! the time; whatever is planned may cost none of their requests and no acknowledged write, and takes one command.

mod acts;
mod database;
mod images;
mod upgrade;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use clap::Args;
use tests::binaries::Binaries;
use tests::hosts::Host;
use tests::image::{self, MIMIC_1};
use tests::load::{Load, Plan as Clients};
use tests::site::{self, Site};
use tests::wait;
use tests::workload::{Totals, Workload};

use super::events::{Choice, Cost, Event, play};
use crate::package;

const MANAGERS: usize = 3;
const NODES: usize = 5;
/// They join later in the year.
const WORKSTATIONS: usize = 5;
/// Of the short form, which has no workstations.
const FEW_NODES: usize = 2;
/// What clients ask, on every node.
const SERVICE: &str = "web";
const PORT: u16 = 80;
/// Between two looks, each of which costs a process.
const LOOK: Duration = Duration::from_secs(1);
/// Between two writes of a client.
const PAUSE: Duration = Duration::from_millis(250);

/// Options of `scenario year`.
#[derive(Args, Debug)]
pub struct Options {
    #[command(flatten)]
    choice: Choice,
}

const fn planned(name: &'static str, short: bool, act: acts::Act) -> Event<Stage> {
    Event { name, short, lost: Some(0), act }
}

/// Everything is away for a while, so that only what comes back is judged.
const fn outage(name: &'static str, act: acts::Act) -> Event<Stage> {
    Event { name, short: false, lost: None, act }
}

/// In this order: each begins where the one before has ended.
const EVENTS: [Event<Stage>; 11] = [
    planned("upgrade that fails and goes back", true, upgrade::failed),
    planned("upgrade of all but beam time", true, upgrade::all_but_frozen_node),
    planned("upgrade of the rest", true, upgrade::remaining_node),
    planned("downgrade refused", true, upgrade::downgrade),
    planned("patch day", false, acts::patch_day),
    planned("manager's disk replaced", false, acts::disk_replaced),
    outage("all machines off", acts::all_off),
    planned("workstations installed", false, acts::workstations),
    planned("image over a 10 Mbit/s line", false, images::thin_line),
    planned("images fill a disk", false, images::full_disk),
    outage("restored on another machine", acts::restore),
];

/// Everything that an event needs. The hosts are managers, nodes, workstations and a spare one.
struct Stage {
    site: Site,
    nodes: usize,
    /// Directories with programs: of the previous release, and of these sources.
    old: PathBuf,
    new: PathBuf,
    /// A directory with packages of the latter; the short form installs plain programs.
    packages: Option<String>,
    /// See [`directory`](super::data::image::directory).
    database_images: PathBuf,
    is_optimised: bool,
}

/// Founds the cluster with the former programs, then runs every event and prints what it cost.
///
/// # Errors
/// It cannot be set up, or something does not come back.
pub fn run(options: &Options) -> Result<ExitCode> {
    let built = if options.choice.debug { Binaries::get()? } else { Binaries::release()? };
    let Choice { short, debug, .. } = options.choice;
    let (nodes, more) = if short { (FEW_NODES, 0) } else { (NODES, WORKSTATIONS + 1) };
    let site = Site::boot(MANAGERS + nodes + more, !short)?;
    let dir = site.lab().dir();
    let (old, new) = (site::previous_release(dir)?, site::release(&built, dir, 0)?);
    let database_images = super::data::image::directory()?;
    let packages = (!short).then(|| dir.join("packages").display().to_string());
    if let Some(out) = &packages {
        let _success = package::run(&package::Options { out: out.into(), version: None, debug })?;
    }
    let began = Instant::now();
    let stage = Stage { site, nodes, old, new, packages, database_images, is_optimised: !debug };
    stage.found()?;
    upgrade::prepare(&stage)?;
    println!("{MANAGERS} managers and {nodes} nodes after {:.1} s", began.elapsed().as_secs_f64());
    let missed = play(&EVENTS, &options.choice, |event| live_through(&stage, event))?;
    println!("{missed} marks missed");
    Ok(if missed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn live_through(stage: &Stage, event: &Event<Stage>) -> Result<Cost> {
    let load = Load::start(Clients {
        namespace: stage.site.lab().switch().namespace().to_owned(),
        targets: stage.nodes().iter().map(|host| (host.address(), PORT).into()).collect(),
        method: "GET",
        path: "/version".to_owned(),
        clients: 10,
        every: Duration::from_millis(500),
        keep_alive: true,
    });
    load.wait_for(20)?;
    let act = || (event.act)(stage);
    let (figures, written) = match event.lost {
        Some(_) => stage.site.lab().switch().within(|| while_written(stage, act))??,
        None => (act()?, Totals::default()),
    };
    let asked = load.finish();
    let sent = format!(
        "{:>5} requests {:>3} lost, {:>4} writes acknowledged and kept, {:>2} unanswered",
        asked.asked,
        asked.failed(),
        written.acknowledged,
        written.unknown
    );
    Ok(Cost { sent, count: asked.failed(), lost: asked.failures, figures })
}

/// Whatever was acknowledged meanwhile has to be there in the end.
fn while_written<T>(stage: &Stage, act: impl FnOnce() -> Result<T>) -> Result<(T, Totals)> {
    let workload = Workload::named(stage.site.config(), "year-", 2, PAUSE)?;
    let done = workload.run_while(1, act)?;
    let totals = workload.verdict()?;
    workload.clear()?;
    Ok((done, totals))
}

impl Stage {
    /// The servers with engines.
    fn nodes(&self) -> &[Host] {
        &self.site.lab().hosts()[MANAGERS..][..self.nodes]
    }

    fn workstations(&self) -> &[Host] {
        &self.site.lab().hosts()[MANAGERS + self.nodes..][..WORKSTATIONS]
    }

    /// Runs the new `orchctl` with these words, which has to succeed; what it printed.
    fn ok(&self, line: &str) -> Result<String> {
        self.site.ok(&self.new, &line.split_whitespace().collect::<Vec<_>>())
    }

    /// The same with the previous release's `orchctl`.
    fn ok_with_previous(&self, line: &str) -> Result<String> {
        self.site.ok(&self.old, &line.split_whitespace().collect::<Vec<_>>())
    }

    /// As [`Stage::ok`], for a command that brings the new version to hosts.
    fn install(&self, line: &str) -> Result<String> {
        let packages = self.packages.iter().flat_map(|directory| ["--packages", directory]);
        self.site.ok(&self.new, &line.split_whitespace().chain(packages).collect::<Vec<_>>())
    }

    fn found(&self) -> Result<()> {
        self.site.found(&self.old, MANAGERS)?;
        for host in self.nodes() {
            start_engine(host)?;
            self.site.join_node(&self.old, host)?;
        }
        // A node that is not ready yet would get no replica, and its upgrade would show nothing.
        wait::until_true("all nodes to be ready", site::PATIENCE, || {
            let is_ready = |host: &Host| {
                let view = self.site.json(&self.old, &["node", "inspect", host.name()]).unwrap_or_default();
                view["node"]["state"] == "ready" && view["node"]["facts"]["engine_ok"] == true
            };
            self.nodes().iter().all(is_ready)
        })?;
        let replicas = self.nodes().len().to_string();
        let publish = format!("published={PORT},target=8080,http");
        let create = ["service", "create", "--name", SERVICE, "--replicas", &replicas, "--publish", &publish];
        self.site.ok(&self.old, &[&create[..], &["--pull", "never", MIMIC_1]].concat()).map(drop)
    }

    /// Waits until every replica is healthy.
    fn wait_healthy(&self) -> Result<()> {
        let all = self.nodes().len() as u64;
        wait::until_every(LOOK, "all replicas to be healthy", site::PATIENCE, || {
            let services = self.site.json(&self.new, &["service", "ls"]).ok()?;
            let found = services.as_array()?.iter().find(|row| row["service"]["spec"]["name"] == SERVICE)?;
            (found["healthy"] == all).then_some(())
        })
        .with_context(|| self.site.last_words())
    }
}

fn start_engine(host: &Host) -> Result<()> {
    host.start_engine_as_usual()?;
    host.engine().load(&image::mimic_archive()?)
}
