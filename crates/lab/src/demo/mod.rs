//! `demo`: all set-up, then the main job on screen: replicas that come back, whatever dies.
//!
//! Read in this order: this file (set-up and end), [`story`] (what happens), [`stage`] (how it looks), [`picture`].

mod picture;
mod stage;
mod story;

use std::io::IsTerminal;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Instant;

use anyhow::{Context, Result};
use clap::Args;
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;
use tests::cluster::{Cluster, Place, Plan};
use tests::command::call;
use tests::{engine, hosts, image, require};

use stage::Stage;

const MANAGERS: &str = "m1, m2 and m3: three processes that agree through Raft";

/// Options of `demo`.
#[derive(Args, Debug)]
pub struct Options {
    /// End after the story instead of leaving the cluster running until Ctrl-C; the default when
    /// standard input is not a terminal
    #[arg(long)]
    exit: bool,
    /// Use this machine's one engine even as root
    #[arg(long)]
    one_engine: bool,
    /// Use preview engines, which need neither Docker nor root, even where Docker is
    #[arg(long, conflicts_with = "one_engine")]
    preview: bool,
    /// Write the story into this file as an SVG, as the README shows it
    #[arg(long, value_name = "FILE")]
    picture: Option<PathBuf>,
}

/// Sets everything up, tells the story, and in a terminal waits for Ctrl-C.
///
/// # Errors
/// The set-up fails, or the cluster does not do what the story says.
pub fn run(options: &Options) -> Result<ExitCode> {
    let mut stage = Stage::new();
    let begun = Instant::now();
    let cluster = set_up(&stage, place(&stage, options)?)?;
    stage.time("set up in", begun.elapsed());
    story::tell(&mut stage, &cluster)?;
    if let Some(path) = &options.picture {
        std::fs::write(path, stage.picture()).with_context(|| path.display().to_string())?;
    }
    if options.exit || !std::io::stdin().is_terminal() {
        return Ok(ExitCode::SUCCESS);
    }
    let mut signals = Signals::new([SIGINT, SIGTERM])?;
    by_hand(&stage, &cluster);
    signals.forever().next().context("no signal came")?;
    stage.print("\nending the cluster, and everything that the demo made");
    drop(cluster);
    Ok(ExitCode::SUCCESS)
}

/// Where the cluster can run here. Without an engine or the rights to make hosts it is a preview, and the screen says why.
fn place(stage: &Stage, options: &Options) -> Result<Place> {
    if options.preview {
        return Ok(Place::Preview);
    }
    let (place, usable) = if options.one_engine || !require::is_root() {
        (Place::Loopback, engine::system().map(drop))
    } else {
        (Place::Lab { uplink: true }, hosts::allowed())
    };
    match usable {
        Ok(()) => Ok(place),
        Err(error) if options.one_engine => Err(error),
        Err(error) => {
            stage.print(&format!("\nNo containers here: {error}"));
            Ok(Place::Preview)
        }
    }
}

fn set_up(stage: &Stage, place: Place) -> Result<Cluster> {
    stage.title("Setting up");
    let plan = Plan { place, ..Plan::lab(3, 3) };
    if place == Place::Preview {
        stage
            .fact("engine", "a PREVIEW without containers: it runs only our test server, as plain processes");
        stage.fact("managers", MANAGERS);
        stage.fact("nodes", "h1, h2 and h3: each with its own preview engine and loopback address");
        return Cluster::start(plan);
    }
    stage.fact("engine", &call("dockerd", &["--version"]).or_else(|_| call("docker", &["version"]))?);
    // The image is made while engines and managers start.
    let cluster = std::thread::scope(|scope| {
        let image = scope.spawn(image::mimic_archive);
        let cluster = Cluster::start(plan)?;
        image.join().expect("making an image does not panic")?;
        anyhow::Ok(cluster)
    })?;
    cluster.load_mimic()?;
    stage.fact("image", &format!("{}, a small server that misbehaves on request", image::MIMIC_1));
    stage.fact("managers", MANAGERS);
    stage.fact(
        "nodes",
        if place == Place::Loopback {
            "h1, h2 and h3: three agents on this machine's ONE engine (root would give each its own host)"
        } else {
            "h1, h2 and h3: each with its own Docker Engine in its own network namespace"
        },
    );
    Ok(cluster)
}

fn by_hand(stage: &Stage, cluster: &Cluster) {
    let bin = cluster.ctl().program().parent().map(|dir| dir.display().to_string()).unwrap_or_default();
    stage.title("The cluster keeps running. Try in another terminal:");
    stage.print(&format!("  export ORCH_CONFIG={}", cluster.ctl().config().display()));
    stage.print(&format!("  export PATH={bin}:$PATH\n"));
    let commands = [
        ("orchctl status", "quorum, leader, nodes, whatever waits and why"),
        ("orchctl dashboard", "the same in a browser"),
        ("orchctl ps", "every replica, where it runs, how often it was restarted"),
        ("orchctl scale ispyb=2", "fewer"),
        ("orchctl service update --image orch/mimic:2 ispyb", "a new version, replica by replica"),
        ("orchctl service rollback ispyb", "and back"),
        ("orchctl node drain h2", "empty a node before maintenance"),
        ("orchctl logs --follow ispyb", "what they print, from all nodes"),
        ("orchctl events --follow", "what happens, as it happens"),
    ];
    for (command, why) in commands {
        stage.print(&format!("  {command:<52}# {why}"));
    }
    if cluster.plan().place != Place::Preview {
        stage.print("");
        for node in cluster.nodes() {
            stage.print(&format!(
                "  docker --host {} ps   # the engine of {}",
                node.engine().url(),
                node.name()
            ));
        }
    }
    stage.print("\nCtrl-C ends it all and leaves nothing behind.");
}
