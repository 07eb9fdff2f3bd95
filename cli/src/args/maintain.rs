//! `node maintain` and `rebalance`

use std::time::Duration;

use clap::Args;

use super::WaitFlags;

/// `node maintain`
#[derive(Debug, Args)]
pub struct Maintain {
    /// Names of nodes and managers
    #[arg(required_unless_present = "all", value_name = "HOST")]
    pub hosts: Vec<String>,
    /// All hosts of the cluster, the leading manager last
    #[arg(long, conflicts_with = "hosts")]
    pub all: bool,
    /// What to run as root on each host while it is empty, such as its updates; nobody answers
    /// questions
    #[arg(long, value_name = "COMMAND")]
    pub run: Option<String>,
    /// Reboot each host; without it only those that say that they need it
    #[arg(long)]
    pub reboot: bool,
    /// Whom to log in as; without it, what ssh's own configuration says
    #[arg(long, short, value_name = "NAME")]
    pub user: Option<String>,
    /// Stop replicas that no other node can take, such as a database whose volume is here
    ///
    /// They run again when their host is back
    #[arg(long, short)]
    pub force: bool,
    /// How long to wait for each step of a host: until backups, restores and moves have ended,
    /// until it is empty, and until it is back and well
    #[arg(long, value_name = "TIME", default_value = "15m", value_parser = crate::value::duration)]
    pub patience: Duration,
}

/// `rebalance`
#[derive(Debug, Args)]
pub struct Rebalance {
    /// Show what would move, and move nothing
    #[arg(long)]
    pub preview: bool,
    /// How to wait.
    #[command(flatten)]
    pub wait: WaitFlags,
}
