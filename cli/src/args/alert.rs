//! `alert …`

use std::{path::PathBuf, time::Duration};

use clap::{Args, Subcommand};
use model::access::Scope;

use super::{ListFlags, Names};

/// `alert …`
#[derive(Debug, Subcommand)]
pub enum AlertCommand {
    /// Declare who is told what needs a person, in place of what was declared under this name
    #[command(
        after_help = "Examples:\n  orchctl secret create chat-hook hook.txt          # the address that Mattermost or Slack gave\n  \
                      orchctl alert set it --chat chat-hook\n  \
                      orchctl alert set mx --mail smtp://mail.site.example --from orch@site.example --to mx@site.example \
                      --about ispyb --about 'mx-*'\n  \
                      orchctl alert set pager --webhook https://pager.example/orch --secret pager-token"
    )]
    Set(Box<AlertSet>),
    /// List alerts, what each has told, and what keeps it from being delivered
    Ls(ListFlags),
    /// Send a message that says that it is a test
    Test {
        /// Its name
        name: String,
    },
    /// Tell nobody any more
    #[command(visible_alias = "remove")]
    Rm(Names),
}

/// `alert set`
#[derive(Debug, Args)]
pub struct AlertSet {
    /// Its name
    pub name: String,
    /// An incoming webhook of Mattermost or Slack: the secret of the cluster that holds its address
    #[arg(long, value_name = "SECRET", required_unless_present_any = ["webhook", "mail"], conflicts_with_all = ["webhook", "mail", "secret"])]
    pub chat: Option<String>,
    /// An address that gets a JSON object: https://…
    #[arg(long, value_name = "URL", conflicts_with = "mail")]
    pub webhook: Option<String>,
    /// A mail server: smtps://HOST[:PORT], smtp://HOST[:PORT] with STARTTLS, or smtp+insecure://HOST[:PORT] to allow clear text
    #[arg(long, value_name = "URL", requires = "from", requires = "to")]
    pub mail: Option<String>,
    /// The secret of the cluster that holds the webhook's token, or the mail server's password
    #[arg(long, value_name = "SECRET")]
    pub secret: Option<String>,
    /// How to log in to the mail server [default: --from]
    #[arg(long, value_name = "NAME", requires = "mail")]
    pub username: Option<String>,
    /// Who mails are from
    #[arg(long, value_name = "ADDRESS", requires = "mail")]
    pub from: Option<String>,
    /// Who gets them; may be given several times
    #[arg(long, value_name = "ADDRESS", requires = "mail")]
    pub to: Vec<String>,
    /// Only about services, nodes and managers of this name, or of this beginning as in 'mx-*'; may be given several times
    #[arg(long, value_name = "NAME")]
    pub about: Vec<String>,
    /// Only about the services of this team, which then manages the alert: LABEL=VALUE [default: your only team]
    #[arg(long, value_name = "TEAM")]
    pub team: Option<Scope>,
    /// How long something has to last until it is told
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = crate::value::duration)]
    pub after: Duration,
    /// Certificates of the authority that vouches for the receiver (PEM)
    #[arg(long, value_name = "FILE")]
    pub ca: Option<PathBuf>,
}
