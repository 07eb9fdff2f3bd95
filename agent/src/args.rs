//! The command line.

use std::{convert::Infallible, net::IpAddr, path::PathBuf};

use clap::{Args, Parser, Subcommand};

use crate::mesh;

/// Runs on every node: makes its Docker Engine match what the managers assigned.
#[derive(Debug, Parser)]
#[command(name = "orch-agent", version, disable_help_subcommand = true)]
pub struct Cli {
    /// What to do.
    #[command(subcommand)]
    pub command: Command,
}

/// What to do.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Make this machine a node of a cluster.
    Join(Join),
    /// Run the agent.
    Run(Run),
    /// Stop and remove this node's containers, then forget its identity. The agent must not run.
    Leave(Leave),
    /// Carry this node's traffic; started by the agent.
    #[command(hide = true)]
    Mesh(Mesh),
    /// Kill containers whose lease has ended; started by the agent.
    #[command(hide = true)]
    Watchdog {
        /// The directory with their leases.
        #[arg(long)]
        leases: PathBuf,
    },
    /// Pause containers until standard input closes, for 2 s at most; started by the agent for a backup.
    #[command(hide = true)]
    Pause {
        /// The engine's address.
        #[arg(long)]
        engine: String,
        /// Their ids.
        #[arg(required = true)]
        containers: Vec<String>,
    },
    /// Mount a place for a container or a backup, or release it, where the agent's service manager does not let it; started by that.
    #[command(hide = true)]
    Hold(Hold),
    /// Write manual pages into a directory; packages bring them.
    #[command(hide = true)]
    Man {
        /// The directory.
        dir: PathBuf,
    },
    /// Print the version.
    Version,
}

/// How to join.
#[derive(Debug, Args)]
pub struct Join {
    /// A file with the join token, as `orchctl token create --role agent` printed it; - is standard input.
    #[arg(long, value_name = "FILE")]
    pub token_file: Option<PathBuf>,
    /// The join token itself, which others on this machine can read then: rather use --token-file.
    #[arg(long, env = "ORCH_JOIN_TOKEN", hide_env_values = true, required_unless_present = "token_file")]
    pub token: Option<String>,
    /// Managers, any of them, as HOST[:PORT].
    #[arg(long = "manager", required = true, value_delimiter = ',', value_name = "HOST[:PORT]", value_parser = parse_manager)]
    pub managers: Vec<String>,
    /// Where the agent keeps its identity and memory.
    #[arg(long, default_value = DEFAULT_DIR)]
    pub dir: PathBuf,
    /// A label for constraints on `engine.labels.KEY`; may be repeated. Those of `node.labels.KEY`
    /// and of freezes come from the token, or from `orchctl node update`.
    #[arg(long = "label", value_name = "KEY=VALUE", value_parser = parse_label)]
    pub labels: Vec<(String, String)>,
    /// The host name to report instead of the machine's own.
    #[arg(long)]
    pub hostname: Option<String>,
}

/// How to run.
#[derive(Debug, Args)]
pub struct Run {
    /// Where the agent keeps its identity and memory.
    #[arg(long, default_value = DEFAULT_DIR)]
    pub dir: PathBuf,
    /// The configuration; by default agent.toml in that directory, if there is one.
    #[arg(long)]
    pub config: Option<PathBuf>,
}

/// How to leave.
#[derive(Debug, Args)]
pub struct Leave {
    /// Where the agent keeps its identity and memory.
    #[arg(long, default_value = DEFAULT_DIR)]
    pub dir: PathBuf,
    /// The configuration; by default agent.toml in that directory, if there is one.
    #[arg(long)]
    pub config: Option<PathBuf>,
    /// The engine is gone for good, and its containers with it: remove the rest.
    #[arg(long)]
    pub without_engine: bool,
}

/// How to carry traffic.
#[derive(Debug, Args)]
pub struct Mesh {
    /// The agent's directory.
    #[arg(long, default_value = DEFAULT_DIR)]
    pub dir: PathBuf,
    /// Names the resolvers for names that are not the cluster's.
    #[arg(long, default_value = "/etc/resolv.conf")]
    pub resolv_conf: PathBuf,
    /// Seconds that connections may go on after SIGTERM.
    #[arg(long, default_value_t = 60)]
    pub grace: u64,
    /// Bytes of one file of the access log.
    #[arg(long, default_value_t = mesh::ACCESS_LOG_SIZE)]
    pub access_log_size: u64,
    /// Files of the access log.
    #[arg(long, default_value_t = mesh::ACCESS_LOG_FILES)]
    pub access_log_files: u32,
    /// Where published ports are opened [default: on all addresses].
    #[arg(long)]
    pub listen_address: Option<IpAddr>,
    /// The user to become when started by root [default: orch-traffic, where there is one].
    #[arg(long)]
    pub user: Option<String>,
}

/// What to hold or release.
#[derive(Debug, Args)]
pub struct Hold {
    /// What to mount; nothing: release all that is held below the directory.
    #[arg(long)]
    pub source: Option<PathBuf>,
    /// Which one that has to be, DEVICE:INODE.
    #[arg(long)]
    pub inode: Option<String>,
    /// Follow no link that lies there.
    #[arg(long)]
    pub no_links: bool,
    /// Create the directory, whose path starts at the source.
    #[arg(long)]
    pub make: bool,
    /// Mount the source in the container of this process.
    #[arg(long)]
    pub into: Option<u32>,
    /// Where.
    #[arg(long)]
    pub at: PathBuf,
}

const DEFAULT_DIR: &str = "/var/lib/orch-agent";

fn parse_manager(text: &str) -> Result<String, Infallible> {
    Ok(rpc::tls::with_port(text))
}

fn parse_label(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        _ => Err(format!("\"{text}\" is no label; expected KEY=VALUE")),
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_command_line_holds_together() {
        Cli::command().debug_assert();
    }

    #[test]
    fn managers_are_given_with_commas_or_one_by_one() {
        let line = "orch-agent join --token t --manager a:1,b:2 --manager c --label gpu=a100";
        let cli = Cli::try_parse_from(line.split(' ')).unwrap();
        let Command::Join(join) = cli.command else { panic!("another command") };
        assert_eq!(join.managers, ["a:1", "b:2", "c:7420"]);
        assert_eq!(join.labels, [("gpu".into(), "a100".into())]);
        assert!(
            Cli::try_parse_from("orch-agent join --token t --manager a:1 --label gpu".split(' ')).is_err()
        );
        assert!(Cli::try_parse_from("orch-agent join --manager a:1 --token-file -".split(' ')).is_ok());
        assert!(Cli::try_parse_from("orch-agent join --manager a:1".split(' ')).is_err(), "without a token");
    }
}
