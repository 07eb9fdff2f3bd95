//! `volume …`

use clap::{Args, Subcommand};
use model::volume::LATEST;

use super::ListFlags;

/// `volume …`
#[derive(Debug, Subcommand)]
pub enum VolumeCommand {
    /// List named volumes: which nodes have them, and which services use them
    Ls(ListFlags),
    /// Make a volume on a node: a directory of the node, or what a driver of its engine offers. A service that mounts it runs there
    #[command(after_help = "Examples:\n  orchctl volume create scans --node n1 --directory /srv/scans\n  \
                      orchctl volume create raw --node n1 --directory /mnt/nas/raw --mounted /mnt/nas\n  \
                      orchctl volume create raw --node n1 --opt type=nfs --opt o=addr=nas.example.org,rw --opt device=:/raw")]
    Create(VolumeCreate),
    /// Show how a volume was made, and what its node has of it
    Inspect {
        /// The volume
        name: String,
        /// The node that is meant, where several have a volume of this name
        #[arg(long)]
        node: Option<String>,
    },
    /// Remove a volume from its node
    Rm {
        /// The volume
        name: String,
        /// The node that is meant, where several have a volume of this name
        #[arg(long)]
        node: Option<String>,
        /// The volume's name once more: remove its data too
        #[arg(long, value_name = "NAME")]
        confirm: Option<String>,
    },
    /// Confirm that a volume's services start with what a node has of it, or with an empty volume. Copies nothing
    SetHome {
        /// The volume
        name: String,
        /// The node that is to have it
        node: String,
        /// The volume's name once more, for scripts; people are asked for it
        #[arg(long, value_name = "NAME")]
        confirm: Option<String>,
    },
    /// Make a snapshot of a volume's data in the repository
    #[command(after_help = "Examples:\n  orchctl volume backup uploads\n  \
                      orchctl volume backup ispyb-db --hook 'exec mariadb-dump --single-transaction -A -R -E --flush-privileges -p\"$(cat /run/secrets/db-password)\"'")]
    Backup(VolumeBackup),
    /// List the snapshots of a volume
    Snapshots {
        /// The volume
        name: String,
        /// How to list
        #[command(flatten)]
        flags: ListFlags,
    },
    /// Bring a volume's data back from a snapshot, on the node that has it or on another one
    #[command(after_help = "Examples:\n  orchctl volume restore uploads --to n2\n  \
                      orchctl volume restore ispyb-db --hook 'exec mariadb -p\"$(cat /run/secrets/db-password)\"' --confirm ispyb-db")]
    Restore(VolumeRestore),
    /// Say when a volume is backed up, and how
    #[command(after_help = "Examples:\n  orchctl volume set uploads --backup '0 2 * * *' --keep 14\n  \
                      orchctl volume set ispyb-db --hook 'exec mariadb-dump --single-transaction -A -R -E --flush-privileges -p\"$(cat /run/secrets/db-password)\"'")]
    Set(VolumeSet),
    /// Move a volume's data to another node, with the services that use it: they stop meanwhile
    Move {
        /// The volume
        name: String,
        /// The node that is to have it
        #[arg(long, value_name = "NODE", required_unless_present = "cancel")]
        to: Option<String>,
        /// Give up the move that is under way: the volume stays where it was, with its services
        #[arg(long, conflicts_with_all = ["to", "confirm"])]
        cancel: bool,
        /// The volume's name once more: replace a volume of this name that the node has already
        #[arg(long, value_name = "NAME")]
        confirm: Option<String>,
    },
    /// Say which secret tells where snapshots of volumes are kept, or see which one does
    Repository {
        /// A secret with RESTIC_REPOSITORY=, RESTIC_PASSWORD= and what else restic needs there, a line each
        secret: Option<String>,
    },
}

/// `volume create`
#[derive(Debug, Args)]
pub struct VolumeCreate {
    /// The volume
    pub name: String,
    /// The node that is to have it
    #[arg(long)]
    pub node: Option<String>,
    /// A directory of the node that is the volume; its owner and its rights stay as they are
    #[arg(long, value_name = "PATH", conflicts_with_all = ["driver", "opt"])]
    pub directory: Option<String>,
    /// The engine's driver (default: local)
    #[arg(long)]
    pub driver: Option<String>,
    /// What the driver is told, as of `docker volume create`
    #[arg(long, value_name = "KEY=VALUE", value_parser = crate::value::pair)]
    pub opt: Vec<(String, String)>,
    /// No container starts with the volume unless something is mounted on this directory of the node
    #[arg(long, value_name = "PATH")]
    pub mounted: Option<String>,
}

/// `volume set`
#[derive(Debug, Clone, Args)]
pub struct VolumeSet {
    /// The volume
    pub name: String,
    /// When: minute, hour, day of month, month, day of week
    #[arg(long, value_name = "SCHEDULE", required_unless_present_any = ["zone", "keep", "hook", "no_hook", "verify", "no_verify", "no_backup"])]
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub backup: Option<String>,
    /// By the clocks of this place, such as Europe/Paris (default: UTC)
    #[arg(long)]
    pub zone: Option<String>,
    /// Keep so many snapshots of each kind (files or dump, verified or not), the newest ones; 0
    /// keeps all
    #[arg(long, value_name = "COUNT")]
    pub keep: Option<u32>,
    /// A command for `sh` in the container of the service that the volume belongs to: its output is backed up in place of the files
    #[arg(long, value_name = "COMMAND")]
    pub hook: Option<String>,
    /// Back up the files again
    #[arg(long, conflicts_with = "hook")]
    pub no_hook: bool,
    /// A command for `sh` that verifies each backup, in a throw-away container of that service: it finds the restored files, or reads what the
    /// hook wrote. Only backups for which it ends with exit code 0 count as good
    #[arg(long, value_name = "COMMAND")]
    pub verify: Option<String>,
    /// Verify backups no more
    #[arg(long, conflicts_with = "verify")]
    pub no_verify: bool,
    /// Back it up only when asked, and end a scheduled backup that runs; hook and verification stay
    #[arg(long, conflicts_with = "backup")]
    pub no_backup: bool,
}

/// `volume backup`
#[derive(Debug, Args)]
pub struct VolumeBackup {
    /// The volume
    pub name: String,
    /// A command for `sh` in the container that uses the volume: its output is backed up in place of the volume's files
    #[arg(long, value_name = "COMMAND")]
    pub hook: Option<String>,
    /// Copy the files, although a hook is declared
    #[arg(long, conflicts_with = "hook")]
    pub files: bool,
    /// The node that is meant, where several have a volume of this name
    #[arg(long)]
    pub node: Option<String>,
    /// Do it on a frozen node too, and why
    #[arg(long, value_name = "REASON")]
    pub despite_freeze: Option<String>,
}

/// `volume restore`
#[derive(Debug, Args)]
pub struct VolumeRestore {
    /// The volume
    pub name: String,
    /// Which snapshot: the beginning of its id. `latest` leaves those out whose verification failed
    #[arg(long, value_name = "ID", default_value = LATEST)]
    pub snapshot: String,
    /// The node that is to have the data; without it the one that has the volume
    #[arg(long, value_name = "NODE")]
    pub to: Option<String>,
    /// A command for `sh` in the container that uses the volume: it reads what a hook once wrote
    #[arg(long, value_name = "COMMAND")]
    pub hook: Option<String>,
    /// The volume's name once more: replace data that is there or in use
    #[arg(long, value_name = "NAME")]
    pub confirm: Option<String>,
    /// Do it on a frozen node too, and why
    #[arg(long, value_name = "REASON")]
    pub despite_freeze: Option<String>,
}
