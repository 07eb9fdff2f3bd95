//! `orchctl`, the command line of an Orch cluster.
//!
//! In come arguments, a context file and a person's patience; out go requests to any manager, and text or JSON about
//! what came of them, with an exit code that a script can branch on. Not here: any decision about the cluster; what is
//! decided here is only how to say things.
//!
//! Reading order: [`args`] is the surface, [`cmd`] has one file per command, [`client`] talks to managers, [`context`]
//! knows which, [`spec`] and [`value`] read what people write, [`wait`] judges whether a change has arrived,
//! [`ssh`] does things on
//! other hosts, `oidc` and `terminal` ask people who log in, [`output`] writes, [`exit`] is how
//! commands fail.

pub mod args;
pub mod client;
pub mod cmd;

pub mod context;
pub mod exit;
mod oidc;
pub mod output;
pub mod spec;
pub mod ssh;
mod terminal;
pub mod value;
pub mod wait;

use std::{io::IsTerminal as _, process::ExitCode, time::Duration};

/// Runs this process's command line. Here and not in the program, so that all of this is compiled once.
///
/// Connections run on a thread of their own: they answer pings while a pager holds up the output.
pub fn main() -> ExitCode {
    let runtime = match tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            output::note(format!("error: cannot start: {error}"));
            return ExitCode::FAILURE;
        }
    };
    let code = runtime.block_on(run());
    // To systemd an end by SIGTERM is a clean one, and an exit code of 143 is not.
    if let Some(signal) = terminal::ending_signal() {
        terminal::end_by(signal);
    }
    // A read of standard input or the lookup of a name cannot be given up, and is not waited for.
    runtime.shutdown_timeout(Duration::from_secs(1));
    ExitCode::from(code)
}

async fn run() -> u8 {
    let cli = match args::Cli::read() {
        Ok(cli) => cli,
        Err(error) => {
            // Help and version go to standard output and are no failure; clap knows which is which.
            let _ = error.print();
            if error.use_stderr() && args::Cli::names_command("check") {
                return cmd::check::refuse(&error.to_string()).0;
            }
            return if error.use_stderr() { exit::Code::INVALID.0 } else { exit::Code::DONE.0 };
        }
    };
    let json = cli.global.json;
    match cmd::run(cli).await {
        Ok(code) => code.0,
        Err(mut failure) => {
            if let Some(code) = terminal::ending_signal().and_then(|signal| u8::try_from(128 + signal).ok()) {
                failure.code = exit::Code(code);
            }
            output::failure(&failure, json);
            // A shell goes on with its script, to the next deployment perhaps, unless the command
            // ends by the signal. It says 130 of that too.
            let is_typed = std::io::stdin().is_terminal() || std::io::stderr().is_terminal();
            if failure.code == exit::Code::INTERRUPTED && is_typed {
                terminal::end_by(signal_hook::consts::SIGINT);
            }
            failure.code.0
        }
    }
}
