//! `share …`

use clap::Subcommand;
use model::access::{UserRole, share::Resource};

use crate::args::ListFlags;

/// `share …`
#[derive(Debug, Subcommand)]
pub enum ShareCommand {
    /// Let other teams name something of yours in their services: volume/NAME, network/NAME, secret/NAME, config/NAME; service/NAME for
    /// names, hosts and paths beside that service's
    ///
    /// Examples:
    ///
    ///   orchctl share set network/front --with team:app=mx
    ///
    ///   orchctl share set volume/calibration --all-teams
    #[command(verbatim_doc_comment)]
    Set {
        /// What is shared, KIND/NAME; a share of it is replaced
        resource: Resource,
        /// With this team, as its role is called: team:SERVICE or team:LABEL=VALUE; may be given several times
        #[arg(long, value_name = "TEAM", required_unless_present = "all_teams")]
        with: Vec<UserRole>,
        /// With every team, including future ones
        #[arg(long, conflicts_with = "with")]
        all_teams: bool,
    },
    /// List what is shared
    Ls(ListFlags),
    /// Share no more; services that name it already go on
    #[command(visible_alias = "remove")]
    Rm {
        /// What was shared, KIND/NAME
        #[arg(required = true)]
        resources: Vec<String>,
    },
}
