//! `stack …`

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::{KeepMigration, ListFlags, Logs, ShowValues, WaitFlags};

/// `stack …`
#[derive(Debug, Subcommand)]
pub enum StackCommand {
    /// Deploy Compose files as a new revision, which is rolled back as a whole if a service or job fails
    Deploy {
        /// The files.
        #[command(flatten)]
        files: ComposeFiles,
        /// Remove services, networks, secrets and configs that the files do not declare any more; never a volume
        #[arg(long)]
        prune: bool,
        /// Let nodes pull the images with this machine's `docker login`, which is kept as a secret of the stack
        #[arg(long)]
        with_registry_auth: bool,
        /// How to wait.
        #[command(flatten)]
        wait: WaitFlags,
    },
    /// Say what a deployment would change, which replicas it would replace, and what would refuse it
    Diff {
        /// The files.
        #[command(flatten)]
        files: ComposeFiles,
        /// Predict a deployment with --prune
        #[arg(long)]
        prune: bool,
        /// End with 1 when there is something to change, and with 2 after an error
        #[arg(long)]
        exit_code: bool,
        /// What to print.
        #[command(flatten)]
        values: ShowValues,
    },
    /// Say what becomes of each key of Compose files; needs no cluster
    Check {
        /// The files.
        #[command(flatten)]
        files: ComposeFiles,
        /// Keys that mean here what they mean to Compose as well
        #[arg(long, short)]
        all: bool,
    },
    /// Print Compose files as one, with variables filled in; needs no cluster
    Config {
        /// The files.
        #[command(flatten)]
        files: ComposeFiles,
    },
    /// List stacks
    Ls(ListFlags),
    /// List the tasks of a stack
    Ps {
        /// Which
        stack: String,
        /// Ended ones too
        #[arg(long, short)]
        all: bool,
        /// Which of them, and how.
        #[command(flatten)]
        list: ListFlags,
    },
    /// List the services of a stack
    Services {
        /// Which
        stack: String,
        /// Which of them, and how.
        #[command(flatten)]
        list: ListFlags,
    },
    /// Say what somebody changed by hand since the last deployment: exit code 1 when there is something
    Drift {
        /// Which
        stack: String,
        /// What to print.
        #[command(flatten)]
        values: ShowValues,
    },
    /// List the kept revisions of a stack, and how their deployments ended
    History {
        /// Which
        stack: String,
    },
    /// Print the logs of all services of a stack
    #[command(mut_arg("of", |arg| arg.help("The stack").value_name("STACK")))]
    Logs(Logs),
    /// Restore an earlier revision, with its configs and crons
    Rollback {
        /// Which
        stack: String,
        /// The revision, from `stack history`. Default: the last good one before the current one
        #[arg(long, value_name = "REVISION")]
        to: Option<u64>,
        /// Do nothing if the newest deployment is a rollback or was rolled back
        #[arg(long)]
        once: bool,
        /// Restore the revision's replica counts too
        #[arg(long)]
        with_counts: bool,
        /// Restore the revision's values of secrets too
        #[arg(long)]
        with_secrets: bool,
        /// What a migration needs.
        #[command(flatten)]
        migration: KeepMigration,
        /// How to wait.
        #[command(flatten)]
        wait: WaitFlags,
    },
    /// Print the declarations of a stack's services and crons, as `apply` takes them
    Export {
        /// Which
        stack: String,
    },
    /// Remove stacks with their networks, secrets and configs; volumes stay
    Rm {
        /// Which
        #[arg(required = true)]
        stacks: Vec<String>,
    },
}

/// Where Compose files are, and how to read them.
#[derive(Debug, Clone, Args)]
pub struct ComposeFiles {
    /// A Compose file, - for standard input; later ones go on top of earlier ones. Without it those that
    /// docker compose takes: COMPOSE_FILE, or compose.yaml with compose.override.yaml on top
    #[arg(long = "compose-file", short = 'c', value_name = "FILE")]
    pub files: Vec<PathBuf>,
    /// Bring the services of this profile too, * for all; may be repeated, or in COMPOSE_PROFILES
    #[arg(long, value_name = "PROFILE")]
    pub profile: Vec<String>,
    /// Variables, in place of those of .env beside the first file; may be repeated
    #[arg(long, value_name = "FILE")]
    pub env_file: Vec<PathBuf>,
    /// The stack's name; without it the one in the files, or their directory's
    // An empty one is a variable that was not set, and `--prune` would reach another stack.
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub stack: Option<String>,
}

/// Where declarations come from.
#[derive(Debug, Clone, Subcommand)]
pub enum ImportCommand {
    /// Copy the declarations of a Docker Swarm, of which this machine is a manager
    ///
    /// Networks, configs, labels of nodes, and services without replicas: two containers must not write to one volume. What runs in the
    /// Swarm is not touched.
    Swarm {
        /// The socket of the Swarm's engine
        #[arg(long, value_name = "unix://PATH", default_value = "unix:///var/run/docker.sock")]
        from: String,
        /// Only this stack; may be given several times
        #[arg(long, value_name = "NAME")]
        stack: Vec<String>,
        /// Start the services at once, with the replicas that they have
        #[arg(long)]
        start: bool,
        /// Say what would be done and what differs, and do nothing
        #[arg(long)]
        dry_run: bool,
    },
}
