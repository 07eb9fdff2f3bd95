//! `get`, `apply`, `diff` and `delete`: objects of every kind, alike.

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use model::status::{ConditionStatus, ConditionType};

/// `get`
#[derive(Debug, Clone, Default, Args)]
pub struct Get {
    /// A kind such as services, svc or secret, or KIND/NAME; without one, the kinds that there are
    #[arg(value_name = "KIND")]
    pub kind: Option<String>,
    /// Only these; without one, all
    #[arg(value_name = "NAME")]
    pub names: Vec<String>,
    /// How: declarations as `apply` takes them, KIND/NAME, or the table with labels
    #[arg(long, short, value_enum)]
    pub output: Option<OutputArg>,
    /// Only what has this label
    #[arg(long, short = 'l', value_name = "KEY=VALUE", value_parser = declaration::selector, conflicts_with = "names")]
    pub selector: Option<String>,
}

/// `--output`
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum OutputArg {
    /// Declarations as JSON
    Json,
    /// Declarations as YAML
    Yaml,
    /// Declarations as TOML
    Toml,
    /// KIND/NAME, one per line
    Name,
    /// The table, with labels
    Wide,
}

/// Where declarations are.
#[derive(Debug, Clone, Default, Args)]
pub struct Files {
    /// A file of declarations in YAML, JSON or TOML, a folder of such files, or - for standard input; may be repeated
    #[arg(long = "filename", visible_alias = "file", short = 'f', value_name = "FILE", required = true)]
    pub files: Vec<PathBuf>,
}

/// `diff`
#[derive(Debug, Clone, Args)]
pub struct Diff {
    /// What.
    #[command(flatten)]
    pub files: Files,
    /// What to print.
    #[command(flatten)]
    pub values: ShowValues,
}

/// `--show-values`
#[derive(Debug, Clone, Copy, Args)]
pub struct ShowValues {
    /// Print the values of variables, commands, health checks, labels and configs, which may contain passwords
    #[arg(long)]
    pub show_values: bool,
}

/// `apply`
#[derive(Debug, Clone, Default, Args)]
pub struct Apply {
    /// What.
    #[command(flatten)]
    pub files: Files,
    /// Say what would happen, and do nothing
    #[arg(long)]
    pub dry_run: bool,
    /// Wait until the services of the files, and those that mount their values, are ready (the default)
    #[arg(long, conflicts_with_all = ["dry_run", "detach"])]
    pub wait: bool,
    /// Return as soon as the cluster has accepted the changes
    #[arg(long, short)]
    pub detach: bool,
    /// Delete what has the label of --selector and is in none of the files, of these kinds (services, crons, networks and configs)
    #[arg(
        long,
        value_name = "KIND,…",
        requires = "selector",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "service,cron,network,config",
        value_delimiter = ','
    )]
    pub prune: Vec<String>,
    /// The label of what --prune may delete
    #[arg(long, short = 'l', value_name = "KEY=VALUE", value_parser = declaration::selector, requires = "prune")]
    pub selector: Option<String>,
}

/// `wait`
#[derive(Debug, Clone, Args)]
pub struct Wait {
    /// A kind such as service, node or volume, and names; or KIND/NAME, several of them
    #[arg(value_name = "KIND")]
    pub kind: String,
    /// Names; without any, all objects of the kind
    #[arg(value_name = "NAME")]
    pub names: Vec<String>,
    /// Ready, Progressing or Degraded; with =false until it does not hold; or delete
    #[arg(long = "for", value_name = "CONDITION", default_value = "Ready", value_parser = awaited)]
    pub awaited: Awaited,
}

/// What `wait` waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Awaited {
    /// A condition has this status.
    Condition(ConditionType, ConditionStatus),
    /// The object does not exist.
    Deletion,
}

/// Also takes kubectl's `condition=Ready`.
fn awaited(text: &str) -> Result<Awaited, &'static str> {
    let text = text.to_ascii_lowercase();
    let text = text.strip_prefix("condition=").unwrap_or(&text);
    let (kind, status) = text.split_once('=').unwrap_or((text, "true"));
    let status = match status {
        "true" => ConditionStatus::True,
        "false" => ConditionStatus::False,
        "unknown" => ConditionStatus::Unknown,
        _ => return Err("a status is true, false or unknown"),
    };
    match kind {
        "ready" => Ok(Awaited::Condition(ConditionType::Ready, status)),
        "progressing" => Ok(Awaited::Condition(ConditionType::Progressing, status)),
        "degraded" => Ok(Awaited::Condition(ConditionType::Degraded, status)),
        _ if text == "delete" => Ok(Awaited::Deletion),
        _ => Err("write Ready, Progressing, Degraded or delete"),
    }
}

/// `delete`
#[derive(Debug, Clone, Default, Args)]
pub struct Delete {
    /// A kind such as services, svc or secret, and names; or KIND/NAME, several of them
    #[arg(value_name = "KIND", required_unless_present = "files")]
    pub kind: Option<String>,
    /// Names
    #[arg(value_name = "NAME")]
    pub names: Vec<String>,
    /// Everything that is declared in this file or folder, or on standard input (-); may be repeated
    #[arg(
        long = "filename",
        visible_alias = "file",
        short = 'f',
        value_name = "FILE",
        conflicts_with = "kind"
    )]
    pub files: Vec<PathBuf>,
    /// Say what would be deleted, and do nothing
    #[arg(long)]
    pub dry_run: bool,
}
