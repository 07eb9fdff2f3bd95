//! `service …`

use clap::Subcommand;

use super::{Create, KeepMigration, ListFlags, Logs, Update, WaitFlags};

/// `service …`
#[derive(Debug, Subcommand)]
pub enum ServiceCommand {
    /// Create a service
    Create(Box<Create>),
    /// Change a service; its replicas are replaced one after the other where that is needed
    Update(Box<Update>),
    /// Set replica counts
    Scale(super::Scale),
    /// List services
    Ls(ListFlags),
    /// List the tasks of services
    Ps {
        /// Names, ids, or beginnings of ids
        #[arg(required = true)]
        services: Vec<String>,
        /// Ended tasks too
        #[arg(long, short)]
        all: bool,
        /// Which, and how.
        #[command(flatten)]
        list: ListFlags,
    },
    /// Show everything about services
    Inspect {
        /// Names, ids, or beginnings of ids
        #[arg(required = true)]
        services: Vec<String>,
        /// Print the declaration only, as a file for `service update --file`
        #[arg(long)]
        spec: bool,
    },
    /// Show how a service is reached: its ports, addresses, and which tasks take traffic
    Endpoints {
        /// Name, id, or the beginning of an id
        service: String,
    },
    /// Show a maintenance page on a service's HTTP ports, or end that; the replicas keep running
    Maintenance {
        /// Name, id, or the beginning of an id
        service: String,
        /// Whether the page is shown
        #[arg(value_parser = ["on", "off"])]
        state: String,
    },
    /// Print logs of a service or a task
    Logs(Logs),
    /// Stop and forget services
    #[command(visible_alias = "remove")]
    Rm {
        /// Names, ids, or beginnings of ids
        #[arg(required = true)]
        services: Vec<String>,
        /// How to wait.
        #[command(flatten)]
        wait: WaitFlags,
    },
    /// List the releases of a service: who brought which image when, and what became of it
    History {
        /// Name, id, or the beginning of an id
        service: String,
    },
    /// Return to the previous declaration, or to that of an older release
    Rollback {
        /// Name, id, or the beginning of an id
        service: String,
        /// To this release, as `service history` numbers it
        #[arg(long, value_name = "RELEASE")]
        to: Option<u64>,
        /// Do nothing if the newest release is a way back already, such as after a failed one; with
        /// --to, a way back to that one
        #[arg(long)]
        once: bool,
        /// What brings it, kept in the history: the URL of a CI job
        #[arg(long, value_name = "URL")]
        job: Option<String>,
        /// Also on frozen nodes, for this reason, which is kept
        #[arg(long, value_name = "REASON")]
        despite_freeze: Option<String>,
        /// Which migrations may stay.
        #[command(flatten)]
        migration: KeepMigration,
        /// How to wait.
        #[command(flatten)]
        wait: WaitFlags,
    },
}
