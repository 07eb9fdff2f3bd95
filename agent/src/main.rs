//! `orch-agent`: the daemon around `agent-core`. It waits, feeds the core and carries out what the core wants.
//!
//! Read in this order: `args`, `join`, `leave` and `identity` (being a node), `run` (the loop), `act` (the hands), `engine`
//! (Docker), `connection` and `logs` (managers), `kept` (logs of containers that are gone), `docker_api` (containers that ask managers),
//! `memory` (the ledger), `renew`; `mesh` and `watchdog` are processes of their own.

// They panic when nobody can read them: `telemetry::output` has others.
#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))]

mod act;
mod args;
mod ask;
mod attempts;
mod config;
mod connection;
mod directory;
mod docker_api;
mod engine;
mod exec;
mod files;
mod frame;
mod host;
mod identity;
mod join;
mod kept;
mod leave;
mod load;
mod logs;
mod memory;
mod mesh;
mod metrics;
mod network;
mod ours;
mod probe;
mod renew;
mod run;
mod sharing;
mod traffic;
mod volumes;
mod watchdog;

use std::{process::ExitCode, time::Duration};

use anyhow::{Context, Result};
use clap::{CommandFactory as _, Parser};
use model::printable::printable;
use telemetry::{note, output, say};

use crate::args::{Cli, Command};

// The simulator's wrong variants of our code are never shipped.
const _: () = assert!(!planted::COMPILED_IN);

fn main() -> ExitCode {
    match start(Cli::parse()) {
        Ok(()) => output::exit_code("orch-agent"),
        Err(error) => {
            note!("orch-agent: {}", printable(&format!("{error:#}")));
            ExitCode::FAILURE
        }
    }
}

fn start(cli: Cli) -> Result<()> {
    telemetry::forbid_core_dumps().context("core dumps cannot be forbidden")?;
    if let Command::Mesh(asked) = cli.command {
        let log = mesh::AccessLogBounds { size: asked.access_log_size, files: asked.access_log_files };
        let settings = mesh::Settings { log, listen_address: asked.listen_address, user: asked.user };
        return mesh::run(&asked.dir, &asked.resolv_conf, Duration::from_secs(asked.grace), settings);
    }
    if let Command::Watchdog { leases } = &cli.command {
        return watchdog::run(leases);
    }
    if let Command::Hold(asked) = &cli.command {
        let (source, inode) = (asked.source.as_deref(), asked.inode.as_deref());
        let step = match (asked.into, source) {
            (Some(pid), Some(source)) => engine::mounts::hold::remount(source, pid, &asked.at),
            (_, Some(source)) if asked.make => engine::mounts::hold::make_step(source, inode, &asked.at),
            _ => engine::mounts::hold::step(source, inode, &asked.at, asked.no_links),
        };
        return step.with_context(|| format!("{}", asked.at.display()));
    }
    if let Command::Man { dir } = &cli.command {
        return clap_mangen::generate_to(Cli::command(), dir).with_context(|| dir.display().to_string());
    }
    // One thread: the work is waiting, and an idle agent is to be small.
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().context("the runtime")?;
    let done = match cli.command {
        Command::Join(join) => runtime.block_on(join::join(join)),
        Command::Run(run) => runtime.block_on(run::run(run)),
        Command::Leave(leave) => runtime.block_on(leave::leave(leave)),
        Command::Pause { engine, containers } => {
            runtime.block_on(engine::mounts::pause::run(&engine, &containers))
        }
        // They have no use for this runtime.
        Command::Mesh(_) | Command::Watchdog { .. } | Command::Hold(_) | Command::Man { .. } => Ok(()),
        Command::Version => {
            say!("orch-agent {}", env!("CARGO_PKG_VERSION"));
            Ok(())
        }
    };
    // A thread that waits for a file server which is away would keep the process for as long.
    runtime.shutdown_timeout(std::time::Duration::from_secs(5));
    done
}
