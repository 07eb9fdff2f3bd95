//! `orch-manager`: keeps the desired state of a cluster, replicated, and decides what runs where.
//!
//! The deciding is `manager-core`'s; this program waits, feeds it and carries out what it says.
//! Reading order: [`args`], [`run`], [`renewal`], [`replace`], [`keyring`], [`unlock`],
//! [`inputs`], [`shared`], [`core_loop`], [`storage`], [`api`], [`peers`], [`streams`], [`registry`],
//! [`mod@backup`]; for what is no gRPC [`router`], [`mod@http`], [`rest`], [`docker`], [`overview`],
//! [`metrics`]; then the one-time commands [`init`], [`join`], [`reach`], [`recover`], [`restore`],
//! [`membership`].

// They panic when nobody can read them: `telemetry::output` has others.
#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))]

mod acme;
mod alerts;
mod args;
mod backup;
mod client;
mod cmd;
mod config;
mod context;
mod core_loop;
mod dir;
mod docker;
mod edge;
mod entropy;
mod grpc;
mod http;
mod inputs;
mod issuers;
mod keyring;
mod login;
mod metrics;
mod overview;
mod peers;
mod registry;
mod rejections;
mod renewal;
mod rest;
mod router;
mod server;
mod shared;
#[cfg(test)]
mod stand_in;
mod storage;
mod streams;
mod ui;
mod uploads;

use std::process::ExitCode;

use anyhow::Context as _;
use model::printable::printable;
use telemetry::{note, output};

/// This program's version.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");
/// What registries and issuers see of it.
const USER_AGENT: &str = concat!("orch/", env!("CARGO_PKG_VERSION"));

// The simulator's wrong variants of our code are never shipped.
const _: () = assert!(!planted::COMPILED_IN);

// The system allocator is deliberate: mimalloc raises commit throughput by about as much as the
// benchmark varies between runs.
fn main() -> ExitCode {
    match start() {
        Ok(()) => output::exit_code("orch-manager"),
        Err(error) => {
            note!("orch-manager: {}", printable(&format!("{error:#}")));
            ExitCode::from(args::exit_code(&error))
        }
    }
}

fn start() -> anyhow::Result<()> {
    telemetry::forbid_core_dumps().context("core dumps cannot be forbidden")?;
    args::execute()
}
