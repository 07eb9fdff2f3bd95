//! The flags of `service create` and `service update`, in Docker Swarm's words.

use std::path::PathBuf;

use clap::Args;
use model::service::{FailureAction, Promotion, RestartCondition, UpdateOrder, container::PullPolicy};

use super::{HookFlags, RuntimeFlags, SecurityFlags, WaitFlags};
use crate::choice;

/// `service create`
#[derive(Debug, Clone, Default, Args)]
pub struct Create {
    /// Its name: letters, digits, _ . and -, at most 63; of a cron: a-z, 0-9 and -, at most 40
    #[arg(long)]
    pub name: Option<String>,
    /// Replicated, or one task on every node that fits
    #[arg(long, value_enum)]
    pub mode: Option<ModeArg>,
    /// Take the declaration from a TOML or JSON file; other flags apply on top of it
    #[arg(long, value_name = "SPEC")]
    pub file: Option<PathBuf>,
    /// What may be given several times.
    #[command(flatten)]
    pub lists: CreateLists,
    /// Everything else.
    #[command(flatten)]
    pub flags: SpecFlags,
    /// How to wait.
    #[command(flatten)]
    pub wait: WaitFlags,
    /// The image
    #[arg(id = IMAGE)]
    pub image: Option<String>,
    /// Arguments that replace the image's; after -- if they begin with a flag that orchctl has too
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    pub args: Vec<String>,
}

/// Tells the image that is an argument from flags of that name.
pub const IMAGE: &str = "IMAGE";

/// The lists of `service create`.
#[derive(Debug, Clone, Default, Args)]
pub struct CreateLists {
    /// Environment; KEY alone takes the value from here
    #[arg(long, short, value_name = "KEY[=VALUE]")]
    pub env: Vec<String>,
    /// Read environment from a file of KEY=VALUE lines, with quotes and comments as Compose has them
    #[arg(long, value_name = "FILE")]
    pub env_file: Vec<PathBuf>,
    /// A label of the service
    #[arg(long, short, value_name = "KEY=VALUE")]
    pub label: Vec<String>,
    /// A label of its containers
    #[arg(long, value_name = "KEY=VALUE")]
    pub container_label: Vec<String>,
    /// Only on nodes that match, such as node.labels.beamline==id23-1 or node.hostname!=h1
    #[arg(long)]
    pub constraint: Vec<String>,
    /// Spread over the values of a label, such as spread=node.labels.rack
    #[arg(long, value_name = "spread=ATTRIBUTE")]
    pub placement_pref: Vec<String>,
    /// Mount, such as type=bind,src=/data,dst=/data,ro; a part with commas stands in quotes:
    /// "volume-opt=o=addr=nas,rw"
    ///
    /// A volume (type=volume,src=NAME) stays on its node and has one writer there. `shared` allows more, `cache` says that it may be lost
    #[arg(long)]
    pub mount: Vec<String>,
    /// Mount memory: /PATH[:size=64m,mode=1777,uid=1000,gid=1000,exec]
    #[arg(long)]
    pub tmpfs: Vec<String>,
    /// A secret as a file, /run/secrets/NAME unless told otherwise: NAME[,target=PATH,uid=UID,gid=GID,mode=0400]
    #[arg(long, value_name = "SECRET")]
    pub secret: Vec<String>,
    /// A config as a file, /NAME unless told otherwise: NAME[,target=PATH,uid=UID,gid=GID,mode=0444]
    #[arg(long, value_name = "CONFIG")]
    pub config: Vec<String>,
    /// A network to be in: services of one network reach each other by name; name=shop,alias=db gives it a further name there; host = the node's own, which needs a grant
    #[arg(long, value_name = "NETWORK")]
    pub network: Vec<String>,
    /// Publish a port or a range: 8080:80 or 514:514/udp on every server node; 80, 127.0.0.1:8080:80 or
    /// published=8080,target=80,mode=host on the replica's node; 80:8080,http,host=ispyb.example,path=/ispyb by request
    ///
    /// Rules follow after commas: allow=10.1.0.0/16, and for HTTP rate-limit=100/s, burst=200, strip-prefix, header=NAME:VALUE
    #[arg(long, short, value_name = "PORT")]
    pub publish: Vec<String>,
    /// A limit such as nofile=1024:4096
    #[arg(long)]
    pub ulimit: Vec<String>,
    /// A file in the container whose lines `orchctl logs` finds like what it prints, such as /opt/jboss/wildfly/standalone/log/server.log
    /// or '/usr/local/tomcat/logs/localhost.*.log', where the newest one is read
    #[arg(long, value_name = "PATH")]
    pub log_file: Vec<String>,
}

/// `service update`
#[derive(Debug, Clone, Default, Args)]
pub struct Update {
    /// Name, id, or the beginning of an id
    pub service: String,
    /// Take the declaration from a TOML or JSON file; other flags apply on top of it
    #[arg(long, value_name = "SPEC")]
    pub file: Option<PathBuf>,
    /// The new image
    #[arg(long)]
    pub image: Option<String>,
    /// Arguments that replace the image's, as one text: --args "-v --port 80"
    #[arg(long, allow_hyphen_values = true)]
    pub args: Option<String>,
    /// Replace the replicas although nothing changed
    #[arg(long)]
    pub force: bool,
    /// What may be given several times.
    #[command(flatten)]
    pub lists: UpdateLists,
    /// Everything else.
    #[command(flatten)]
    pub flags: SpecFlags,
    /// How to wait.
    #[command(flatten)]
    pub wait: WaitFlags,
}

/// The lists of `service update`; what is removed goes before what is added.
#[derive(Debug, Clone, Default, Args)]
pub struct UpdateLists {
    /// Set environment; KEY alone takes the value from here
    #[arg(long, value_name = "KEY[=VALUE]")]
    pub env_add: Vec<String>,
    /// Remove environment
    #[arg(long, value_name = "KEY")]
    pub env_rm: Vec<String>,
    /// Set a label of the service
    #[arg(long, value_name = "KEY=VALUE")]
    pub label_add: Vec<String>,
    /// Remove a label of the service
    #[arg(long, value_name = "KEY")]
    pub label_rm: Vec<String>,
    /// Set a label of its containers
    #[arg(long, value_name = "KEY=VALUE")]
    pub container_label_add: Vec<String>,
    /// Remove a label of its containers
    #[arg(long, value_name = "KEY")]
    pub container_label_rm: Vec<String>,
    /// Add a constraint
    #[arg(long, value_name = "CONSTRAINT")]
    pub constraint_add: Vec<String>,
    /// Remove a constraint
    #[arg(long, value_name = "CONSTRAINT")]
    pub constraint_rm: Vec<String>,
    /// Add a placement preference
    #[arg(long, value_name = "spread=ATTRIBUTE")]
    pub placement_pref_add: Vec<String>,
    /// Remove a placement preference
    #[arg(long, value_name = "spread=ATTRIBUTE")]
    pub placement_pref_rm: Vec<String>,
    /// Add or replace a mount
    #[arg(long, value_name = "MOUNT")]
    pub mount_add: Vec<String>,
    /// Remove a mount by its target
    #[arg(long, value_name = "TARGET")]
    pub mount_rm: Vec<String>,
    /// Mount a secret, or mount it otherwise: NAME[,target=PATH,uid=UID,gid=GID,mode=0400]
    #[arg(long, value_name = "SECRET")]
    pub secret_add: Vec<String>,
    /// Mount a secret no more, by its name
    #[arg(long, value_name = "NAME")]
    pub secret_rm: Vec<String>,
    /// Mount a config, or mount it otherwise: NAME[,target=PATH,uid=UID,gid=GID,mode=0444]
    #[arg(long, value_name = "CONFIG")]
    pub config_add: Vec<String>,
    /// Mount a config no more, by its name
    #[arg(long, value_name = "NAME")]
    pub config_rm: Vec<String>,
    /// Add a network
    #[arg(long, value_name = "NETWORK")]
    pub network_add: Vec<String>,
    /// Leave a network
    #[arg(long, value_name = "NETWORK")]
    pub network_rm: Vec<String>,
    /// Add or replace a published port
    #[arg(long, value_name = "PORT")]
    pub publish_add: Vec<String>,
    /// Remove the published ports of a target, or one of them: [PUBLISHED:]TARGET[/PROTOCOL]
    #[arg(long, value_name = "PORT")]
    pub publish_rm: Vec<String>,
    /// Add or replace a limit such as nofile=1024:4096
    #[arg(long, value_name = "ULIMIT")]
    pub ulimit_add: Vec<String>,
    /// Remove a limit by its name
    #[arg(long, value_name = "NAME")]
    pub ulimit_rm: Vec<String>,
    /// Keep the lines of a file in the container, too
    #[arg(long, value_name = "PATH")]
    pub log_file_add: Vec<String>,
    /// Keep the lines of a file no more
    #[arg(long, value_name = "PATH")]
    pub log_file_rm: Vec<String>,
}

/// What `create` and `update` say alike.
#[derive(Debug, Clone, Default, Args)]
pub struct SpecFlags {
    /// How many
    #[arg(long, value_name = "N")]
    pub replicas: Option<u32>,
    /// Let the managers choose the number of replicas: min=2,max=10 and cpu=70% or requests=20 (in flight at each replica); off (default)
    ///
    /// cpu is a part of the CPU reservation, else of the limit, else of one core. down-after=5m is how long the load must stay low
    #[arg(long, value_name = "POLICY")]
    pub autoscale: Option<String>,
    /// An HTML file that `service maintenance NAME on` shows; "" = the default page
    #[arg(long, value_name = "FILE")]
    pub maintenance_page: Option<String>,
    /// A command that runs in each container after its start, and must succeed before it is ready; may be repeated; "" = none
    #[arg(long, value_name = "COMMAND")]
    pub post_start: Vec<String>,
    /// A command that runs in each container before the stop signal; may be repeated; "" = none
    #[arg(long, value_name = "COMMAND")]
    pub pre_stop: Vec<String>,
    /// What has to be there before its replicas start: services that are healthy, and addresses outside the cluster that managers can connect to, as "mariadb,tcp:ldap.example.org:636"; "" = none
    #[arg(long, value_name = "SERVICES")]
    pub needs: Option<String>,
    /// At most so many replicas on one node; 0 = no limit
    #[arg(long, value_name = "N")]
    pub replicas_max_per_node: Option<u32>,
    /// Replaces the image's entry point
    #[arg(long, value_name = "COMMAND", allow_hyphen_values = true)]
    pub entrypoint: Option<String>,
    /// A secret with logins for pulling the image, one HOST USERNAME:PASSWORD on each line; "" = none (default)
    #[arg(long, value_name = "SECRET")]
    pub pull_secret: Option<String>,
    /// When to pull the image
    #[arg(long, value_enum)]
    pub pull: Option<PullArg>,
    /// The user: NAME, UID, NAME:GROUP or UID:GID
    #[arg(long, short)]
    pub user: Option<String>,
    /// The working directory
    #[arg(long, short, value_name = "DIR")]
    pub workdir: Option<String>,
    /// The host name; may contain {{.Task.Slot}}, {{.Service.Name}}, {{.Node.Hostname}} and the like
    #[arg(long)]
    pub hostname: Option<String>,
    /// Run an init as process 1
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    pub init: Option<bool>,
    /// The root file system is read-only
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    pub read_only: Option<bool>,
    /// The signal that asks it to stop
    #[arg(long, value_name = "SIGNAL")]
    pub stop_signal: Option<String>,
    /// How long connections and requests that are under way may last before it is asked to stop;
    /// "" = the default, 10s
    #[arg(long, value_name = "DURATION")]
    pub drain: Option<String>,
    /// How long it may take to stop before it is killed; "" = the default, 10s
    #[arg(long, value_name = "DURATION")]
    pub stop_grace_period: Option<String>,
    /// At most one container of a replica runs in the whole cluster: it ends so long after its node was last heard, then another
    /// node starts it; 0: no lease
    #[arg(long, value_name = "DURATION")]
    pub lease: Option<String>,
    /// Let a single replica start on another node without the data in its node's directories and
    /// in its anonymous volumes (default: false)
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    pub movable: Option<bool>,
    /// How long a replica's node may be silent before the replica is replaced; auto (default): at once if two
    /// replicas may run side by side, else 15s
    #[arg(long, value_name = "DURATION")]
    pub lost_after: Option<String>,
    /// What happens when the node is lost that has its volume. It needs --lease
    #[arg(long, value_enum, value_name = "WHAT")]
    pub failover: Option<FailoverArg>,
    /// How long the node has to be away for that (default: 10m)
    #[arg(long, value_name = "DURATION")]
    pub failover_after: Option<String>,
    /// The other service of a primary and its secondary; each names the other
    #[arg(long, value_name = "SERVICE")]
    pub failover_peer: Option<String>,
    /// Runs with sh in a secondary before its data becomes the primary's, and prevents that by failing
    #[arg(long, value_name = "COMMAND")]
    pub failover_hook: Option<String>,
    /// Size of one log file on the node
    #[arg(long, value_name = "SIZE")]
    pub log_max_size: Option<String>,
    /// Log files kept on the node
    #[arg(long, value_name = "N")]
    pub log_max_files: Option<u32>,

    /// Names, kernel, terminal, log driver.
    #[command(flatten)]
    pub runtime: RuntimeFlags,

    /// Limit of CPU, in cores
    #[arg(long, value_name = "CORES", help_heading = "Resources")]
    pub limit_cpu: Option<String>,
    /// Limit of memory
    #[arg(long, value_name = "SIZE", help_heading = "Resources")]
    pub limit_memory: Option<String>,
    /// Limit of processes and threads
    #[arg(long, value_name = "N", help_heading = "Resources")]
    pub limit_pids: Option<u32>,
    /// CPU kept free for it, in cores
    #[arg(long, value_name = "CORES", help_heading = "Resources")]
    pub reserve_cpu: Option<String>,
    /// Memory kept free for it
    #[arg(long, value_name = "SIZE", help_heading = "Resources")]
    pub reserve_memory: Option<String>,

    /// When to restart
    #[arg(long, value_enum, help_heading = "Restart")]
    pub restart_condition: Option<ConditionArg>,
    /// The first pause between restarts in a row; it doubles with every failure. From 30s on,
    /// also the pause after each run that ends well
    #[arg(long, value_name = "DURATION", help_heading = "Restart")]
    pub restart_delay: Option<String>,
    /// The longest pause between restarts
    #[arg(long, value_name = "DURATION", help_heading = "Restart")]
    pub restart_max_delay: Option<String>,
    /// Give up after so many restarts within the window; 0 = never
    #[arg(long, value_name = "N", help_heading = "Restart")]
    pub restart_max_attempts: Option<u32>,
    /// The span that the attempts are counted in; 0 = for ever
    #[arg(long, value_name = "DURATION", help_heading = "Restart")]
    pub restart_window: Option<String>,
    /// After running so long, the failures count as past
    #[arg(long, value_name = "DURATION", help_heading = "Restart")]
    pub restart_stable_after: Option<String>,

    /// Replicas replaced at the same time
    #[arg(long, value_name = "N", help_heading = "Update")]
    pub update_parallelism: Option<u32>,
    /// Which replica comes first
    #[arg(long, value_enum, help_heading = "Update")]
    pub update_order: Option<OrderArg>,
    /// The pause between two batches
    #[arg(long, value_name = "DURATION", help_heading = "Update")]
    pub update_delay: Option<String>,
    /// How long a healthy new replica is watched before it counts as good; beside the old one at least the slow-start of its HTTP ports
    #[arg(long, value_name = "DURATION", help_heading = "Update")]
    pub update_monitor: Option<String>,
    /// How long a new replica may take to become healthy
    #[arg(long, value_name = "DURATION", help_heading = "Update")]
    pub update_progress_deadline: Option<String>,
    /// What happens when more new replicas fail than may
    #[arg(long, value_enum, help_heading = "Update")]
    pub update_failure_action: Option<FailureActionArg>,
    /// So many replicas, or such a part of them, may fail before that happens
    #[arg(long, value_name = "N|P%", help_heading = "Update")]
    pub update_max_failures: Option<String>,
    /// Such a part of a new replica's requests may be seen to fail by routers while it is watched; 100% = all
    #[arg(long, value_name = "P%", help_heading = "Update")]
    pub update_max_errors: Option<String>,
    /// How long the replicas of the release before stand by after a start-first update, so that a rollback takes no start; 0 = not; auto, the default, is 10m with --on-standby and 0 without
    #[arg(long, value_name = "DURATION", help_heading = "Update")]
    pub update_standby: Option<String>,
    /// What to run in a replica once it stands by, such as stopping its scheduled jobs: exec:PROGRAM ARGUMENT…[,within=5s]; none for none
    #[arg(long, value_name = "WHAT", help_heading = "Update")]
    pub on_standby: Option<String>,
    /// What to run in it when a rollback takes it back. A restarted agent runs the hook that fits
    /// once more in every replica, so both have to be harmless when repeated
    #[arg(long, value_name = "WHAT", help_heading = "Update")]
    pub on_resume: Option<String>,
    /// How long a whole update may take; 0 = what the other settings add up to
    #[arg(long, value_name = "DURATION", help_heading = "Update")]
    pub update_deadline: Option<String>,
    /// First so many replicas, or such a part of them, and the others when these were good; 0 = none
    #[arg(long, value_name = "N|P%", help_heading = "Update")]
    pub update_canary: Option<String>,
    /// How long the canaries must be good in a row
    #[arg(long, value_name = "DURATION", help_heading = "Update")]
    pub update_canary_soak: Option<String>,
    /// Who lets the others follow
    #[arg(long, value_enum, help_heading = "Update")]
    pub update_canary_promotion: Option<PromotionArg>,
    /// Releases kept for `service history` and `service rollback --to`
    #[arg(long, value_name = "N", help_heading = "Update")]
    pub update_history: Option<u32>,
    /// Replicas replaced at the same time in a rollback; 0 = all (default: as in an update)
    #[arg(long, value_name = "N", help_heading = "Rollback")]
    pub rollback_parallelism: Option<u32>,
    /// Which replica comes first in a rollback (default: as in an update)
    #[arg(long, value_enum, help_heading = "Rollback")]
    pub rollback_order: Option<OrderArg>,
    /// The pause between two batches of a rollback (default: as in an update)
    #[arg(long, value_name = "DURATION", help_heading = "Rollback")]
    pub rollback_delay: Option<String>,
    /// How long a replica is watched in a rollback (default: as in an update)
    #[arg(long, value_name = "DURATION", help_heading = "Rollback")]
    pub rollback_monitor: Option<String>,
    /// What happens when replicas fail in a rollback: pause or continue (default: as in an update)
    #[arg(long, value_enum, help_heading = "Rollback")]
    pub rollback_failure_action: Option<FailureActionArg>,
    /// So many replicas, or such a part of them, may fail before that happens (default: as in an update)
    #[arg(long, value_name = "N|P%", help_heading = "Rollback")]
    pub rollback_max_failures: Option<String>,
    /// What runs before a release.
    #[command(flatten)]
    pub hook: HookFlags,
    /// Power over the node.
    #[command(flatten)]
    pub security: SecurityFlags,

    /// The command of the health check, run by a shell; "" = that of the image
    #[arg(long, value_name = "COMMAND", help_heading = "Health", conflicts_with = "no_healthcheck")]
    pub health_cmd: Option<String>,
    /// Between two checks
    #[arg(long, value_name = "DURATION", help_heading = "Health", conflicts_with = "no_healthcheck")]
    pub health_interval: Option<String>,
    /// For one check
    #[arg(long, value_name = "DURATION", help_heading = "Health", conflicts_with = "no_healthcheck")]
    pub health_timeout: Option<String>,
    /// Failures in a row until it counts as unhealthy
    #[arg(long, value_name = "N", help_heading = "Health", conflicts_with = "no_healthcheck")]
    pub health_retries: Option<u32>,
    /// Failures during this time after the start do not count
    #[arg(long, value_name = "DURATION", help_heading = "Health", conflicts_with = "no_healthcheck")]
    pub health_start_period: Option<String>,
    /// Between two checks during --health-start-period; engines before Docker 25 take --health-interval
    #[arg(long, value_name = "DURATION", help_heading = "Health", conflicts_with = "no_healthcheck")]
    pub health_start_interval: Option<String>,
    /// Turn the image's health check off
    #[arg(long, help_heading = "Health")]
    pub no_healthcheck: bool,
    /// Asked by the node until it succeeds; the other probes wait for it: http:PORT/PATH, tcp:PORT, grpc:PORT, exec:COMMAND or none
    ///
    /// Options follow after commas: interval=5s, timeout=2s, failures=3, successes=1, parallel=1 (so many questions at once, all to be answered well), deadline=10m (then the attempt has failed); for http
    /// method=, header=NAME:VALUE, status=200-399, body=REGEX, body-not=REGEX, json=/POINTER:VALUE. exec runs without a shell; a comma within a value is written \,
    #[arg(long, value_name = "PROBE", help_heading = "Health")]
    pub probe_startup: Option<String>,
    /// Requests that a replica answers before its first client's, so that no client meets a cold one. Written as --probe-startup, such as http:8080/app/,successes=50,parallel=4
    #[arg(long, value_name = "PROBE", help_heading = "Health")]
    pub probe_warm_up: Option<String>,
    /// Whether a replica takes traffic; one that stays out of it is replaced after restart-after=, 5m unless said otherwise. Written as --probe-startup, such as http:8080/health,body-not=Exception
    #[arg(long, value_name = "PROBE", help_heading = "Health")]
    pub probe_readiness: Option<String>,
    /// Restarts a replica that fails it again and again. Written as --probe-startup
    #[arg(long, value_name = "PROBE", help_heading = "Health")]
    pub probe_liveness: Option<String>,
    /// What an unhealthy replica is asked before it is restarted: signal:SIGQUIT (a JVM prints its threads), exec:COMMAND or none
    ///
    /// within=5s after a comma: how long the program may take, or the process has to print. `orchctl logs TASK` shows what came of it
    #[arg(long, value_name = "QUESTION", help_heading = "Health")]
    pub diagnose: Option<String>,
    /// What to run in a replica while it is not ready, before it is restarted: exec:PROGRAM ARGUMENT…[,within=5s]; none for none
    #[arg(long, value_name = "WHAT", help_heading = "Health")]
    pub remedy: Option<String>,
}

/// `--failover`
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum FailoverArg {
    /// It waits for its node
    Wait,
    /// Another node starts it with the newest verified backup of the volume
    Backup,
    /// The same; without a verified backup with the newest one
    AnyBackup,
    /// It is a primary, and goes on with the data of its secondary (--failover-peer)
    Secondary,
    /// It is a secondary, and another node copies its primary anew (--failover-peer)
    Primary,
}

/// `--mode`
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum ModeArg {
    /// As many as --replicas says
    Replicated,
    /// One on every node that fits
    Global,
}

choice!(
    /// `--pull`
    PullArg => PullPolicy {
        /// When the node does not have it
        Missing => PullPolicy::Missing,
        /// Before every start
        Always => PullPolicy::Always,
        /// Never
        Never => PullPolicy::Never,
    }
);
choice!(
    /// `--restart-condition`
    ConditionArg => RestartCondition {
        /// Never
        None => RestartCondition::None,
        /// After a failure
        OnFailure => RestartCondition::OnFailure,
        /// Always
        Any => RestartCondition::Any,
    }
);
choice!(
    /// `--update-order`
    OrderArg => UpdateOrder {
        /// The old one stops, then the new one starts
        StopFirst => UpdateOrder::StopFirst,
        /// The new one is healthy before the old one stops
        StartFirst => UpdateOrder::StartFirst,
        /// Start-first where two replicas can live side by side, stop-first elsewhere
        Auto => UpdateOrder::Auto,
    }
);
choice!(
    /// `--update-canary-promotion`
    PromotionArg => Promotion {
        /// The managers, when they were good for long enough
        Automatic => Promotion::Automatic,
        /// A person, by `deploy promote`
        Manual => Promotion::Manual,
    }
);
choice!(
    /// `--update-failure-action`
    FailureActionArg => FailureAction {
        /// Stop here and wait for a person
        Pause => FailureAction::Pause,
        /// Go on
        Continue => FailureAction::Continue,
        /// Return to the previous declaration
        Rollback => FailureAction::Rollback,
        /// Roll back, but pause after a migration or if a new replica has changed its data (default)
        Auto => FailureAction::Auto,
    }
);
