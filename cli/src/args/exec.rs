//! `exec`, `cp`, `port-forward`, `stats`, `top`.

use std::time::Duration;

use clap::Args;

/// `exec`
#[derive(Debug, Args)]
pub struct Exec {
    /// Send this command's input to the program; without it the program's input is empty
    #[arg(long, short)]
    pub interactive: bool,
    /// Give the program a terminal
    #[arg(long, short)]
    pub tty: bool,
    /// As this user of the container, USER or USER:GROUP
    #[arg(long, short, value_name = "USER")]
    pub user: Option<String>,
    /// In this directory of the container
    #[arg(long, short, value_name = "PATH")]
    pub workdir: Option<String>,
    /// A variable beside those of the container; without a value, as it is here
    #[arg(long, short, value_name = "KEY[=VALUE]")]
    pub env: Vec<String>,
    /// Why it is run although the node is frozen
    #[arg(long, value_name = "REASON")]
    pub despite_freeze: Option<String>,
    /// A task, as SERVICE.SLOT or by its id; or a service: one of its running tasks is chosen
    pub of: String,
    /// The program and its arguments; without one, a shell
    #[arg(trailing_var_arg = true)]
    pub command: Vec<String>,
}

/// `cp`
#[derive(Debug, Args)]
pub struct Cp {
    /// What: TASK:/PATH, a path here, or - for an archive on standard input
    pub from: String,
    /// Where to: a path here, TASK:/PATH, or - for an archive on standard output
    pub to: String,
    /// From the task's container that ended last, such as a heap dump; its next end removes it
    #[arg(long, short)]
    pub previous: bool,
    /// Why it is copied although the node is frozen
    #[arg(long, value_name = "REASON")]
    pub despite_freeze: Option<String>,
}

/// `port-forward`
#[derive(Debug, Args)]
pub struct PortForward {
    /// A task, as SERVICE.SLOT or by its id; or a service: one of its running tasks is chosen
    pub of: String,
    /// A port here and the one of the task that it leads to; one number stands for both, and 0 here for any free port
    #[arg(required = true, value_name = "[HERE:]THERE", value_parser = ports)]
    pub ports: Vec<(u16, u16)>,
    /// Why it is done although the node is frozen
    #[arg(long, value_name = "REASON")]
    pub despite_freeze: Option<String>,
}

fn ports(text: &str) -> Result<(u16, u16), String> {
    let (here, there) = text.split_once(':').unwrap_or((text, text));
    let pair = here.parse().ok().zip(there.parse().ok().filter(|port| *port > 0));
    pair.ok_or_else(|| "write a port, or two with a colon: 8080 or 9000:8080".to_owned())
}

/// `stats`
#[derive(Debug, Args)]
pub struct Stats {
    /// Only of this service or task
    pub of: Option<String>,
    /// Print once, and not again and again
    #[arg(long)]
    pub no_stream: bool,
}

/// `top`
#[derive(Debug, Args)]
pub struct Top {
    /// Print it once
    #[arg(long)]
    pub once: bool,
    /// Ask the managers again after so long
    #[arg(long, short = 'd', value_name = "DURATION", default_value = "2s", value_parser = crate::value::duration)]
    pub every: Duration,
}
