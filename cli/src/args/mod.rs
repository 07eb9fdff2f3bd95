//! The command line: every command and flag, with the help that users read.
//!
//! Flags of services use Docker Swarm's words. Values that have problems of their own (sizes, durations, mounts) are
//! taken as text here and read in `spec`, so that all of them are reported at once.

pub(crate) mod access;
mod acme;
mod alert;
mod audit;
mod backup;
mod cluster;
mod deploy;
mod exec;
mod freeze;

mod hosts;
mod image;
mod item;
mod job;
mod maintain;
mod object;
mod registry;

mod service;
mod stack;
mod volume;

use std::{path::PathBuf, time::Duration};

use clap::{
    Args, Parser, Subcommand,
    error::{ContextKind, ContextValue, ErrorKind},
};
use model::event::Revision;
use spec_flags::args::IMAGE;

pub use access::{
    authority::AuthorityCommand,
    deploy_token::{DeployTokenCommand, DeployTokenCreate},
    login::{Dashboard, Login, LoginMethodCommand, LoginMethodSet, Logout},
    pipeline::{BindingCommand, BindingCreate, IssuerCommand, IssuerSet, RefTypeArg},
    policy::{GrantFlags, PolicyCommand, PolicySet},
    share::ShareCommand,
    user::{CanI, Out, UserCommand, UserCreate, UserUpdate},
};
pub use acme::{AcmeCommand, AcmeSet};
pub use alert::{AlertCommand, AlertSet};
pub use audit::{AuditCommand, AuditLs};
pub use backup::{Backup, BackupCommand};
pub use cluster::{
    AvailabilityArg, ClassArg, ContextCommand, DevCommand, ManagerCommand, NetworkCommand, NodeCommand,
    NodeUpdate, PoolCommand, RoleArg, SwitchArg, TokenCommand, TokenCreate,
};
pub use deploy::{Deploy, DeployCommand, DeployRelease, Steer};
pub use exec::{Cp, Exec, PortForward, Stats, Top};
pub use freeze::{FreezeCommand, FreezeSet};

pub use hosts::{HostFlags, NodeInstall, NodeUninstall, Upgrade};
pub use image::{ImageCommand, ImagePush};
pub use item::{ConfigCommand, ItemCreate, ItemUpdate, SecretCommand};
pub use job::{CronCommand, JobCommand};
pub use maintain::{Maintain, Rebalance};
pub use object::{Apply, Awaited, Delete, Diff, Files, Get, OutputArg, ShowValues, Wait};
pub use registry::{RegistryCommand, RegistrySet};

pub use service::ServiceCommand;
pub use spec_flags::args::{
    Create, CreateLists, CronSet, JobCreate, Run, SpecFlags, Update, UpdateLists, WaitFlags,
};
pub use stack::{ComposeFiles, ImportCommand, StackCommand};
pub use volume::{VolumeBackup, VolumeCommand, VolumeCreate, VolumeRestore, VolumeSet};

/// Talks to an Orch cluster.
#[derive(Debug, Parser)]
#[command(name = "orchctl", version, max_term_width = 110)]
#[command(
    after_help = "Exit codes: 0 done, 1 error, 2 invalid, 3 rolled back or paused, 4 denied, 5 busy or conflict, \
                        6 frozen, 7 deadline, 130 interrupted, 141 nobody reads the output."
)]
pub struct Cli {
    /// What every command takes.
    #[command(flatten)]
    pub global: Global,
    /// What to do.
    #[command(subcommand)]
    pub command: Command,
}

impl Cli {
    /// Reads this program's command line and environment. A context that is typed goes before a
    /// socket that the environment still names.
    ///
    /// # Errors
    /// They are not valid, or ask for help.
    pub fn read() -> Result<Self, clap::Error> {
        let matches = <Self as clap::CommandFactory>::command().try_get_matches().map_err(with_tip);
        let matches = matches.map_err(|error| help_after_image(&error).unwrap_or(error))?;
        if let Some(error) = value_apart(&matches) {
            return Err(error);
        }
        let is_typed = |flag| matches.value_source(flag) == Some(clap::parser::ValueSource::CommandLine);
        let mut cli = <Self as clap::FromArgMatches>::from_arg_matches(&matches)?;
        if let Some(flag) = flag_after_image(&matches) {
            crate::output::warn(format!(
                "--{flag} stands after the image and is taken as orchctl's own; write -- before what is for the container"
            ));
        }
        cli.global.is_context_typed = is_typed("context");
        if is_typed("context") && !is_typed("socket") {
            cli.global.socket = None;
        }
        Ok(cli)
    }

    /// Whether the process's arguments name this command, whatever else is wrong with them.
    pub fn names_command(name: &str) -> bool {
        let matches = <Self as clap::CommandFactory>::command().ignore_errors(true).try_get_matches();
        matches.is_ok_and(|matches| matches.subcommand_name() == Some(name))
    }
}

/// Suggests `--env-add` when `service update` is given the `-e` or `--env` of `service create`, and
/// likewise for the other lists. By itself clap would suggest the flag that removes.
pub(crate) fn with_tip(mut error: clap::Error) -> clap::Error {
    let said = |kind| error.get(kind).map(ToString::to_string).unwrap_or_default();
    let (typed, usage) = (said(ContextKind::InvalidArg), said(ContextKind::Usage));
    let lists = <CreateLists as Args>::augment_args(clap::Command::new(""));
    let meant = lists.get_arguments().find_map(|flag| {
        let long = format!("--{}", flag.get_long()?);
        let is_short = flag.get_short().is_some_and(|short| typed == format!("-{short}"));
        (typed == long || is_short).then(|| long + "-add")
    });
    let adding = <UpdateLists as Args>::augment_args(clap::Command::new(""));
    let exists = |meant: &str| adding.get_arguments().any(|flag| flag.get_long() == meant.strip_prefix("--"));
    if let Some(meant) = meant.filter(|meant| usage.contains(" service update ") && exists(meant)) {
        error.remove(ContextKind::Suggested);
        error.insert(ContextKind::SuggestedArg, ContextValue::String(meant));
    }
    error
}

/// What the last subcommand was given.
fn innermost(matches: &clap::ArgMatches) -> &clap::ArgMatches {
    matches.subcommand().map_or(matches, |(_, below)| innermost(below))
}

/// Refuses a `-h` or `--help` that follows the image. `run psql -h db` would print our help and end
/// with 0, and a pipeline would take that for its migration.
fn help_after_image(error: &clap::Error) -> Option<clap::Error> {
    if error.kind() != ErrorKind::DisplayHelp {
        return None;
    }
    let before = std::env::args_os().take_while(|word| word != "-h" && word != "--help");
    let command = <Cli as clap::CommandFactory>::command();
    let matches = command.ignore_errors(true).try_get_matches_from(before).ok()?;
    let own = innermost(&matches);
    let message = "-h or --help stands after the image: write -- before what is for the container, or ask \
                   for help without an image\n";
    own.ids().any(|id| id == IMAGE).then(|| clap::Error::raw(ErrorKind::UnknownArgument, message))
}

/// Refuses `--digest false`: it would turn the rule on, in a policy called `false`.
fn value_apart(matches: &clap::ArgMatches) -> Option<clap::Error> {
    let words: Vec<_> = std::env::args_os().take_while(|word| word != "--").collect();
    let mut pairs = words.windows(2).filter(|pair| pair[1] == "true" || pair[1] == "false").peekable();
    pairs.peek()?;
    let (mut command, mut own) = (&<Cli as clap::CommandFactory>::command(), matches);
    while let Some((name, below)) = own.subcommand() {
        (command, own) = (command.find_subcommand(name)?, below);
    }
    pairs.find_map(|pair| {
        let (long, value) = (pair[0].to_str()?.strip_prefix("--")?, pair[1].display());
        let flag =
            command.get_arguments().find(|it| it.get_long() == Some(long) && it.is_require_equals_set())?;
        let message = format!("write --{long}={value}, or -- before what is no value of that flag\n");
        own.contains_id(flag.get_id().as_str()).then(|| clap::Error::raw(ErrorKind::NoEquals, message))
    })
}

/// A setting of the service that follows the image, where Docker would hand it to the container.
/// Scripts may rely on its being ours.
pub(crate) fn flag_after_image(matches: &clap::ArgMatches) -> Option<String> {
    let own = innermost(matches);
    let typed = |id: &str| {
        let is_typed = own.ids().any(|it| it == id)
            && own.value_source(id) == Some(clap::parser::ValueSource::CommandLine);
        is_typed.then(|| own.indices_of(id)?.next_back())?
    };
    let image = typed(IMAGE)?;
    let settings =
        <CreateLists as Args>::augment_args(<SpecFlags as Args>::augment_args(clap::Command::new("")));
    let mut late =
        settings.get_arguments().filter(|flag| typed(flag.get_id().as_str()).is_some_and(|at| at > image));
    late.next()?.get_long().map(str::to_owned)
}

/// Flags of every command.
#[derive(Debug, Clone, Default, Args)]
pub struct Global {
    /// Use this context instead of the current one.
    #[arg(long, global = true, env = "ORCH_CONTEXT", value_name = "NAME", help_heading = "Global")]
    pub context: Option<String>,
    /// It stands on the command line, not in the environment.
    #[arg(skip)]
    pub is_context_typed: bool,
    /// Ask the manager on this machine through its local socket, as root: no context and no certificate is needed
    #[arg(long, global = true, env = "ORCH_SOCKET", value_name = "PATH", help_heading = "Global")]
    pub socket: Option<PathBuf>,
    /// With an ID token (ORCH_ID_TOKEN): the deploy binding to ask by, where several let the job in
    #[arg(long, global = true, env = "ORCH_BINDING", value_name = "NAME", help_heading = "Global")]
    pub binding: Option<String>,
    /// Print JSON: one document, or one per line where it streams.
    #[arg(long, global = true, help_heading = "Global")]
    pub json: bool,
    /// Answer reads from what one manager has, possibly outdated; works without a quorum.
    #[arg(long, global = true, help_heading = "Global")]
    pub stale: bool,
    /// Wait at most so long for everything together (default: 10m for changes that are waited for, 15s otherwise).
    #[arg(long, global = true, value_name = "DURATION", value_parser = crate::value::duration, help_heading = "Global")]
    pub timeout: Option<Duration>,
}

/// The word that a way back over a migration needs.
#[derive(Debug, Clone, Copy, Default, Args)]
pub struct KeepMigration {
    /// Go back although a release came with a migration, and leave the database as that made it
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_value = "false", default_missing_value = "true")]
    pub keep_migration: bool,
}

/// `… rm`
#[derive(Debug, Clone, Default, Args)]
pub struct Names {
    /// Names
    #[arg(required = true)]
    pub names: Vec<String>,
}

/// Which rows of a list are printed, and how.
#[derive(Debug, Clone, Default, Args)]
pub struct ListFlags {
    /// Print ids only, or names where there are none
    #[arg(long, short)]
    pub quiet: bool,
    /// Only what matches: a column such as name=web* or state=running, label=KEY=VALUE, team=KEY=VALUE; may be repeated
    #[arg(long, short, value_name = "KEY=VALUE")]
    pub filter: Vec<String>,
    /// Print labels too
    #[arg(long)]
    pub labels: bool,
    /// Print each like '{{.Name}}\t{{.Image}}': columns and fields of --json; 'table …' with headings, '{{json .}}'
    #[arg(long, value_name = "TEMPLATE")]
    pub format: Option<String>,
}

/// A command.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Show objects of any kind, also as declarations that `apply` takes
    #[command(
        after_help = "Examples:\n  orchctl get\n  orchctl get services\n  orchctl get service web -o yaml\n  \
                      orchctl get secrets -l team=mx -o name"
    )]
    Get(Get),
    /// Make what files declare true, for objects of any kind
    #[command(
        after_help = "Examples:\n  orchctl apply -f app.yaml\n  orchctl apply -f declarations/ --dry-run\n  \
                      orchctl apply -f app/ --prune -l app=mx"
    )]
    Apply(Apply),
    /// Show what `apply` would change: exit code 0 nothing, 1 something
    Diff(Diff),
    /// Remove objects of any kind
    Delete(Delete),
    /// Wait until objects are ready, or have another condition
    Wait(Wait),
    /// Create, change, look at and remove services
    #[command(subcommand, visible_alias = "services")]
    Service(ServiceCommand),
    /// Deploy, compare and remove applications by their Compose files
    #[command(subcommand, visible_alias = "stacks")]
    Stack(StackCommand),
    /// Bring a new image of a service into production, and watch it land
    Deploy(Box<Deploy>),
    /// Run something once, print what it writes, and end with its exit code
    Run(Box<Run>),
    /// Run things to their end
    #[command(subcommand, visible_alias = "jobs")]
    Job(JobCommand),
    /// Run jobs by the clock
    #[command(subcommand, visible_alias = "crons")]
    Cron(CronCommand),
    /// Set replica counts: orchctl scale ispyb=3 web=2
    Scale(Scale),
    /// Move replicas to where there is more room, each after its successor is good
    Rebalance(Rebalance),
    /// Look at and change nodes
    #[command(subcommand, visible_alias = "nodes")]
    Node(NodeCommand),
    /// Bring a new version of Orch to all managers and nodes, over ssh, without stopping a container
    #[command(
        after_help = "Managers come first, the leader last; then servers one by one, then workstations. Where a step fails, the program\n\
                      of before runs again and nothing else is touched. Hosts that are off or frozen are named: run it again later."
    )]
    Upgrade(Upgrade),
    /// Leave nodes alone for a time, such as beam time
    #[command(subcommand, visible_alias = "freezes")]
    Freeze(FreezeCommand),
    /// Declare registries of images: logins for all nodes, private authorities
    #[command(subcommand, visible_alias = "registries")]
    Registry(RegistryCommand),
    /// Bring images to nodes without a registry
    #[command(subcommand, visible_alias = "images")]
    Image(ImageCommand),
    /// See where the data of services lies
    #[command(subcommand, visible_alias = "volumes")]
    Volume(VolumeCommand),
    /// Say who is told what needs a person: by mail, in a chat, through a webhook
    #[command(subcommand, visible_alias = "alerts")]
    Alert(AlertCommand),
    /// Declare who issues certificates of published ports (ACME): Let's Encrypt, or an authority of the site
    #[command(subcommand)]
    Acme(AcmeCommand),
    /// Say what services may ask for: images, power over nodes, amounts
    #[command(subcommand, visible_alias = "policies")]
    Policy(PolicyCommand),
    /// Let other teams name volumes, networks, secrets and hosts of yours
    #[command(subcommand, visible_alias = "shares")]
    Share(ShareCommand),
    /// Keep passwords and keys, and mount them into containers
    #[command(subcommand, visible_alias = "secrets")]
    Secret(SecretCommand),
    /// Keep configuration files, and mount them into containers
    #[command(subcommand, visible_alias = "configs")]
    Config(ConfigCommand),
    /// Make, list and remove networks of services
    #[command(subcommand, visible_alias = "networks")]
    Network(NetworkCommand),
    /// Look at and change managers
    #[command(subcommand, visible_alias = "managers")]
    Manager(ManagerCommand),
    /// Look at the authority that issues all certificates, and replace it
    #[command(subcommand, visible_alias = "ca")]
    Authority(AuthorityCommand),
    /// Make, list and revoke join tokens
    #[command(subcommand, visible_alias = "tokens")]
    Token(TokenCommand),
    /// Make, change and remove users: who may do what
    #[command(subcommand, visible_alias = "users")]
    User(UserCommand),
    /// Log in with one's password or in a browser, and get a certificate for some hours
    #[command(
        after_help = "Examples:\n  orchctl login --manager m1.example --ca-fingerprint 3f…   # the first time\n  \
                      orchctl login                                           # from then on"
    )]
    Login(Login),
    /// Remove the key and the certificate that came by a login
    Logout(Logout),
    /// Open the managers' dashboard in a browser, logged in as whom the context says
    Dashboard(Dashboard),
    /// Declare how people log in: directories, and which groups have which roles
    #[command(subcommand, visible_alias = "login-methods")]
    LoginMethod(LoginMethodCommand),
    /// Show who one is, which roles one has, and until when
    Whoami,
    /// Ask whether one may do something: exit code 0 yes, 4 no
    #[command(
        after_help = "Examples:\n  orchctl can-i deploy ispyb\n  orchctl can-i drain n1\n  orchctl can-i --list"
    )]
    CanI(CanI),
    /// Make, list and remove tokens with which a pipeline deploys one service
    #[command(subcommand, visible_alias = "deploy-tokens")]
    DeployToken(DeployTokenCommand),
    /// Make, list and remove bindings by which jobs of a GitLab project deploy one service
    #[command(subcommand, visible_alias = "deploy-bindings")]
    DeployBinding(BindingCommand),
    /// Declare who signs ID tokens, such as a GitLab
    #[command(subcommand, visible_alias = "issuers")]
    Issuer(IssuerCommand),
    /// Look at, check and export the record of everything that was done or refused
    #[command(subcommand)]
    Audit(AuditCommand),
    /// List the tasks of all services
    Ps(Ps),
    /// Print logs of a service or a task
    Logs(Logs),
    /// Run a program in a running task, or a shell
    #[command(
        after_help = "Examples:\n  orchctl exec ispyb                      # a shell in one of its tasks\n  \
                      orchctl exec ispyb.2 -- jcmd 0 Thread.print\n  \
                      orchctl exec -i db -- psql ispyb < fix.sql\n\n\
                      In a terminal, ~. at the beginning of a line leaves when the other end hangs."
    )]
    Exec(Box<Exec>),
    /// Copy files from a task, or to one
    #[command(after_help = "Examples:\n  orchctl cp ispyb.1:/opt/jboss/wildfly/standalone/log .\n  \
                      orchctl cp fix.xml ispyb.1:/tmp/\n  \
                      orchctl cp ispyb.1:/data - | tar -t")]
    Cp(Cp),
    /// Reach ports of a task on ports of this machine
    #[command(after_help = "Example:\n  orchctl port-forward ispyb.1 9990 8000:8080")]
    PortForward(PortForward),
    /// Show what tasks use: processor, memory, network, disks
    Stats(Stats),
    /// Show what is wrong, releases, and how services answer, again and again
    #[command(
        after_help = "It is the dashboard's first page. Keys: q quits, arrows choose, Enter says why it is as it is, / searches, \
                            Esc goes back.\nWhere nobody can press a key it prints once."
    )]
    Top(Top),
    /// Print what happens, as it happens
    Events(Events),
    /// Show quorum, leader, versions, and anything that waits
    Status,
    /// Say in one line whether somebody is needed, as a plug-in of Nagios or Icinga
    #[command(
        after_help = "Exit codes: 0 OK, 1 WARNING, 2 CRITICAL, 3 UNKNOWN. It answers within 9 s, or as --timeout says.\n\n\
                      Examples:\n  orchctl check\n  orchctl check ispyb\n  orchctl check node n1"
    )]
    Check(Check),
    /// Write the managers' whole state into one sealed file, from which orch-manager restore makes the cluster again
    #[command(
        after_help = "Examples:\n  orchctl backup orch.age\n  orchctl backup --recipient age1… orch.age\n  \
                            orchctl backup inspect --identity key.txt orch.age\n\n\
                            The file holds the cluster's authority and all secrets."
    )]
    Backup(Backup),
    /// Write one file for whoever helps from afar: all there is about the cluster, and no secret
    SupportBundle(SupportBundle),
    /// Explain why a service, stack, task or node is as it is
    Why {
        /// A service, stack, task or node
        reference: String,
    },
    /// Bring over what another orchestrator runs
    #[command(subcommand)]
    Import(ImportCommand),
    /// Choose and manage clusters to talk to
    #[command(subcommand)]
    Context(ContextCommand),
    /// Run a whole cluster on this machine
    #[command(subcommand)]
    Dev(DevCommand),
    /// Print a script that completes commands in a shell
    Completions {
        /// Which shell
        shell: clap_complete::Shell,
    },
    /// Write manual pages into a directory
    Man {
        /// The directory
        dir: PathBuf,
    },
    /// Print the version
    Version,
}

/// `scale`
#[derive(Debug, Args)]
pub struct Scale {
    /// SERVICE=REPLICAS, all or none
    #[arg(required = true, value_name = "SERVICE=REPLICAS")]
    pub targets: Vec<String>,
    /// How to wait.
    #[command(flatten)]
    pub wait: WaitFlags,
}

/// `check`
#[derive(Debug, Args)]
pub struct Check {
    /// Only about this service; or a kind and a name, such as `cron dump`, `volume rows`, `node n1` or `manager m1`
    #[arg(num_args = 0..=2, value_names = ["SERVICE"])]
    pub of: Vec<String>,
}

/// `support-bundle`
#[derive(Debug, Args)]
pub struct SupportBundle {
    /// Where it goes, a new file [default: orch-support-TIME.tar.gz here]
    #[arg(long, short, value_name = "FILE")]
    pub output: Option<PathBuf>,
}

/// `ps`
#[derive(Debug, Default, Args)]
pub struct Ps {
    /// Only tasks of this service
    #[arg(long)]
    pub service: Option<String>,
    /// Only tasks on this node
    #[arg(long)]
    pub node: Option<String>,
    /// Ended tasks too
    #[arg(long, short)]
    pub all: bool,
    /// Which, and how.
    #[command(flatten)]
    pub list: ListFlags,
}

/// `logs`
#[derive(Debug, Clone, Default, Args)]
pub struct Logs {
    /// A service or a task
    pub of: String,
    /// Go on as new lines come
    #[arg(long, short)]
    pub follow: bool,
    /// Only the last so many lines of each container; a task that was restarted has had several
    #[arg(long, short = 'n', value_name = "LINES")]
    pub tail: Option<u32>,
    /// Only lines of the last so long, such as 3d, or since two seconds before a time;
    /// also of containers that are gone
    #[arg(long, value_name = "DURATION|TIME", value_parser = |text: &str| crate::value::window::age(text, 2))]
    pub since: Option<Duration>,
    /// Only lines that are older than so long, or than a time
    #[arg(long, value_name = "DURATION|TIME", conflicts_with = "follow", value_parser = |text: &str| crate::value::window::age(text, -1))]
    pub until: Option<Duration>,
    /// Only lines that this regular expression matches; (?i) at its beginning ignores case
    #[arg(long, value_name = "REGEX")]
    pub grep: Option<String>,
    /// Only lines of this release
    #[arg(long, value_name = "NUMBER")]
    pub release: Option<u64>,
    /// Only lines of this replica, by its number; of a global service by its node
    #[arg(long, value_name = "SLOT")]
    pub slot: Option<String>,
    /// Only lines of replicas on this node
    #[arg(long, value_name = "NODE")]
    pub node: Option<String>,
    /// Begin lines with the engine's time stamp
    #[arg(long, short)]
    pub timestamps: bool,
    /// Print lines without the task that they come from
    #[arg(long)]
    pub no_prefix: bool,
}

/// `events`
#[derive(Debug, Args)]
pub struct Events {
    /// Begin after this revision, as an earlier run printed it; without --follow, end at the present
    #[arg(long, value_name = "REV", value_parser = parse_revision)]
    pub after: Option<Revision>,
    /// Go on as things happen (the default without --after)
    #[arg(long, short)]
    pub follow: bool,
    /// Only what matches, such as service=web, node=n1, kind=task or state=failed; may be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    pub filter: Vec<String>,
    /// Print each like '{{.Time}} {{.Name}}': columns and fields of --json, or '{{json .}}'
    #[arg(long, value_name = "TEMPLATE")]
    pub format: Option<String>,
}

fn parse_revision(text: &str) -> Result<Revision, String> {
    text.parse()
}
