//! Volumes: whose a named volume is, also when no service mounts it any more, and the life of its data.
//! The data itself lies where an engine has made it; managers note the owner when the first service
//! declares the volume.
//!
//! Snapshots of the data lie in [restic repositories](crate::volume::repository) outside the cluster, which an administrator names
//! once (`ClusterSettings::volume_repository`). The agent of the volume's node makes and reads them.

pub mod copy;
pub mod repository;

use std::{collections::BTreeMap, fmt, time::Duration};

use serde::{Deserialize, Serialize};

use crate::{
    access::hidden::{HIDDEN, concealed_option},
    cluster::{
        declared::{Declaration, Declared},
        sealed::Clear,
    },
    id::{NodeId, ServiceId},
    message,
    problems::{Problems, labels},
    status::Message,
    text,
    time::ClusterTime,
};

/// Owners of volumes that are kept at most.
pub const MAX_VOLUMES: usize = 4_096;

/// Who may mount a volume: whoever may change a service of this name with these labels.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct VolumeSpec {
    /// The volume's name, the same on every node.
    pub name: String,
    /// The service (or cron) that it belongs to, which may be gone.
    pub service: String,
    /// That one's labels.
    pub labels: BTreeMap<String, String>,
    /// When and how its data is backed up; `None`: its files, when somebody asks for it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup: Option<BackupPlan>,
    /// When the last good backup ended. The managers write it; what a declaration says here is not read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backed_up: Option<ClusterTime>,
    /// Why the last scheduled backup failed; empty: it did not. Written as the field before.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub backup_problem: String,
    /// It was removed or got another home by hand, so its data may be none or old: its schedule
    /// rests until it is restored or backed up there by hand. Written as the fields before.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub backup_suspended: bool,
    /// When its home was found to be without it, unless somebody has restored it or backed it up
    /// since. Written as the fields before.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lost: Option<ClusterTime>,
    /// When somebody removed it at its home, unless it was restored since: older snapshots are of
    /// other data. Written as the fields before.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub removed: Option<ClusterTime>,
    /// A restore by hook that has not ended well yet. Written as the fields before.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub load: Option<DumpLoad>,
    /// Its files are being restored. Written as the fields before.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub restoring: bool,
    /// Its way to another node: the one that is under way, or the last one. Written as the fields before.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub moving: Option<Box<VolumeMove>>,
    /// It is a secondary's whose files have become the primary's: what its home has under its name
    /// is of earlier times, and is set aside before it starts. Written as the fields before.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub outdated: bool,
    /// The node of each slot's copy, if the last service that wrote to it and was removed had one
    /// replica on each node. Written as the fields before.
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    pub slots: Box<[(u32, NodeId)]>,
    /// The one node on which it was written to when such a service was removed. Written as the
    /// fields before.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub written_on: Option<NodeId>,
}

/// A dump that a replica reads into a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DumpLoad {
    /// When it began, or was cut off.
    pub since: ClusterTime,
    /// It failed or was cut off, and the volume may have a part of the data.
    pub is_cut: bool,
}

/// Which of a volume's snapshots, oldest first, is meant by the beginning of an id or by
/// [`LATEST`].
pub fn chosen<'a>(all: &'a [Snapshot], wanted: &str) -> Option<&'a Snapshot> {
    all.iter().rfind(|snapshot| match wanted {
        LATEST => snapshot.verified != Some(false) && !snapshot.foreign && !snapshot.partial,
        _ => snapshot.id.starts_with(wanted),
    })
}

/// What has happened to a volume's data at its home.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DataNote {
    /// A replica begins to read a dump.
    Loading,
    /// A restore of its files begins.
    Restoring,
    /// Neither goes on any more. Says nothing of a restore that has ended well.
    Cut,
    /// A restore has ended well.
    Restored,
    /// Somebody has backed it up by hand, and so says that it is right.
    Accepted,
    /// Somebody has removed it.
    Removed,
}

/// A volume's way to another node, with the services that use it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct VolumeMove {
    /// The node that has it.
    pub from: NodeId,
    /// The node that is to have it.
    pub to: NodeId,
    /// Also in place of data that the other node has under its name.
    pub replace: bool,
    /// How far it has come.
    pub step: MoveStep,
    /// The services that were stopped for it, with their replicas.
    pub services: Vec<(ServiceId, u32)>,
    /// Why it came to nothing, once it is done; empty: it did not.
    pub problem: String,
    /// Why the present step of a failover has failed and is tried again; empty: it has not.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub last_try: String,
    /// Set when `from` is lost, and something else takes the place of its data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failover: Option<VolumeFailover>,
}

/// What is special about the move of a volume away from a lost node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct VolumeFailover {
    /// The service that declares it.
    pub service: ServiceId,
    /// When the node was lost.
    pub lost: ClusterTime,
    /// The backup that the other node gets; `None`: none, or it is not chosen yet.
    pub backup: Option<UsedBackup>,
    /// The volume of its secondary, whose data it gets.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secondary: Option<String>,
}

/// The backup that a service goes on with.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct UsedBackup {
    /// The repository's name for it.
    pub snapshot: String,
    /// When it was begun: what was written later is not in it.
    pub taken: ClusterTime,
    /// It is the output of a hook, not the volume's files.
    pub dump: bool,
    /// The command that its volume declares for that has ended well.
    pub verified: bool,
}

/// The steps of a [`VolumeMove`], in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum MoveStep {
    /// The files are copied to the other node, while the services run.
    Copy,
    /// So is what they have written meanwhile.
    #[serde(alias = "prepare")]
    CatchUp,
    /// The first step of a failover to a secondary: its hook runs, and the primary is kept stopped.
    Promote,
    /// The services stop.
    Stop,
    /// What has changed since is copied, and the copy becomes the volume.
    CopyRest,
    /// The first step of a failover to a backup: the other node says which backups it sees.
    Choose,
    /// The other node sets aside what it has under the volume's name. All that a secondary needs.
    Clear,
    /// The other node unpacks the backup.
    Restore,
    /// The service runs on the other node without requests, and reads what a hook wrote.
    Fill,
    /// The files of the secondary's volume become those of the primary's.
    Adopt,
    /// The services run again: there, or where they were.
    Done,
}

impl VolumeMove {
    /// Whether a secondary is being stopped for it, or is: without its primary it would not become
    /// healthy again, so there is no way back while that is lost.
    pub fn is_committed(&self) -> bool {
        self.secondary().is_some() && self.is_under_way() && self.step >= MoveStep::Stop
    }

    /// The volume of the secondary that takes over.
    pub fn secondary(&self) -> Option<&str> {
        self.failover.as_ref()?.secondary.as_deref()
    }

    /// Whether the volume stays on its node, which only sets an [outdated](VolumeSpec::outdated)
    /// copy aside.
    pub fn is_in_place(&self) -> bool {
        self.from == self.to
    }

    /// Whether it is not done.
    pub fn is_under_way(&self) -> bool {
        self.step != MoveStep::Done
    }
}

impl VolumeFailover {
    /// Which data the service has gone on with and how old that is, in words.
    pub fn data(&self) -> String {
        let UsedBackup { snapshot, taken, verified, .. } = match (&self.backup, &self.secondary) {
            (Some(backup), _) => backup,
            (None, Some(volume)) => return format!("the data is that of its secondary, volume {volume}"),
            (None, None) => return "the data is copied anew from its primary".into(),
        };
        let id = snapshot.get(..SHORT_SNAPSHOT).unwrap_or(snapshot);
        let unverified = if *verified { "" } else { ", which was never verified" };
        format!(
            "the data is that of backup {id}{unverified}, made {} before the node was lost",
            span(self.lost.since(*taken))
        )
    }
}

/// The name of the volume in which a node collects another one that is on its way there.
pub fn copy_of(volume: &str) -> String {
    format!("{volume}.moving")
}

/// The name under which a volume's data is set aside, at so many seconds since 1970.
pub fn former_of(volume: &str, at: u64) -> String {
    // `replaced_of` knows it by ten digits, also where the clock has begun anew in 1970.
    format!("{volume}.before-{at:010}")
}

/// Ends the name of a volume that has files of a restore which has not come to its end.
pub const UNFINISHED: &str = ".unfinished";

/// The name of the volume that a restore fills before it sets data aside under the name `former`.
pub fn unfinished_of(former: &str) -> String {
    format!("{former}{UNFINISHED}")
}

/// The volume that [`former_of`] would make this name of.
pub fn replaced_of(name: &str) -> Option<&str> {
    let (volume, at) = name.rsplit_once(".before-")?;
    let at = at.strip_suffix(UNFINISHED).unwrap_or(at);
    // People call their own copies `db.before-upgrade` or `db.before-2024`.
    (at.len() == 10 && at.bytes().all(|byte| byte.is_ascii_digit())).then_some(volume)
}

/// The volume whose former data is in the one of this name; `None` also for an unfinished restore.
pub fn set_aside_of(name: &str) -> Option<&str> {
    replaced_of(name).filter(|_| !name.ends_with(UNFINISHED))
}

/// The volume that [`copy_of`] or [`former_of`] would make this name of, or one like it.
pub fn origin_of(name: &str) -> Option<&str> {
    name.strip_suffix(".moving").or_else(|| Some(name.rsplit_once(".before-")?.0))
}

/// Letters of a snapshot's id that people read.
const SHORT_SNAPSHOT: usize = 8;

/// A length of time for people, in its two greatest units.
fn span(time: Duration) -> String {
    let seconds = time.as_secs();
    match (seconds / 86_400, seconds / 3_600 % 24, seconds / 60 % 60, seconds % 60) {
        (0, 0, 0, seconds) => format!("{seconds} s"),
        (0, 0, minutes, seconds) => format!("{minutes} min {seconds} s"),
        (0, hours, minutes, _) => format!("{hours} h {minutes} min"),
        (days, hours, ..) => format!("{days} d {hours} h"),
    }
}

/// How a volume is backed up, and when without being asked.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct BackupPlan {
    /// Minute, hour, day of month, month, day of week; empty: only when somebody asks for it.
    pub schedule: String,
    /// An IANA name such as Europe/Paris.
    pub zone: String,
    /// So many snapshots of each kind stay (files or dump, verified or not), the newest ones; 0:
    /// all.
    pub keep: u32,
    /// A command for `sh` in the container of the service that the volume belongs to, whose output is backed up in place of the files.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hook: Option<String>,
    /// A command for `sh` that verifies each backup, in a throw-away container of that service with a volume of its own: the files are restored
    /// there, or the command reads what the hook wrote. A backup is good only when it ends with exit code 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub verify: Option<String>,
}

impl Default for BackupPlan {
    fn default() -> Self {
        Self { schedule: String::new(), zone: "UTC".into(), keep: 0, hook: None, verify: None }
    }
}

impl VolumeSpec {
    /// Its plan, if that has a schedule.
    pub fn scheduled(&self) -> Option<&BackupPlan> {
        self.backup.as_ref().filter(|plan| !plan.schedule.is_empty())
    }

    /// Without what the managers write into it.
    #[must_use]
    pub fn as_declared(self) -> Self {
        let Self { name, service, labels, backup, .. } = self;
        Self { name, service, labels, backup, ..Self::default() }
    }

    /// Whether the repository may have snapshots of it.
    pub fn may_have_snapshots(&self) -> bool {
        self.backed_up.is_some() || self.backup_suspended
    }

    /// Whether a restore of its files, or by hook, is under way.
    pub fn is_being_restored(&self) -> bool {
        self.restoring || self.load.is_some_and(|load| !load.is_cut)
    }

    /// That a restore by hook was cut off, and the ways on, in words.
    pub fn why_partial(&self) -> Option<Message> {
        let name = &self.name;
        self.load.filter(|load| load.is_cut).map(|_| message!(RestoreIncomplete { volume: name }))
    }

    /// That its schedule is [suspended](Self::backup_suspended), and the ways on, in words.
    pub fn why_suspended(&self) -> Option<Message> {
        let (name, hook) = (&self.name, self.hook_flag());
        self.scheduled()
            .filter(|_| self.backup_suspended)
            .map(|_| message!(BackupsSuspended { volume: name, flags: hook }))
    }

    /// What an advised `volume restore` needs besides: its backups may be dumps.
    pub fn hook_flag(&self) -> &'static str {
        if self.backup.as_ref().is_some_and(|plan| plan.hook.is_some()) { " --hook COMMAND" } else { "" }
    }
}

impl Declaration for VolumeSpec {
    fn name(&self) -> &str {
        &self.name
    }

    fn has_generation(&self) -> bool {
        true
    }

    fn check(&self, problems: &mut Problems) {
        problems.judge("name", text::volume_name(&self.name));
        problems.judge("service", text::object_name(&self.service));
        labels(problems, "labels", &self.labels);
        if let Some(BackupPlan { schedule, zone, hook, verify, .. }) = &self.backup {
            if !schedule.is_empty() {
                problems.line("backup.schedule", schedule, MAX_SCHEDULE);
            }
            problems.line("backup.zone", zone, MAX_SCHEDULE);
            problems.ensure(hook.iter().chain(verify).all(|command| command != HIDDEN), "backup", || {
                format!("{HIDDEN} stands for a command that you may not see; write the command")
            });
            if let Some(hook) = hook {
                problems.line("backup.hook", hook, MAX_HOOK);
            }
            if let Some(verify) = verify {
                problems.script("backup.verify", verify, MAX_HOOK);
            }
        }
    }
}

/// A volume's owner as the cluster keeps it.
pub type Volume = Declared<VolumeSpec>;

/// Bytes of a schedule and of a zone's name at most.
const MAX_SCHEDULE: usize = 128;
/// Bytes of a hook's command at most.
pub const MAX_HOOK: usize = 4_096;
/// The newest complete snapshot whose verification has not failed.
pub const LATEST: &str = "latest";
/// Names a file in memory that an agent keeps open during a backup or restore. `orchctl` looks for
/// it on hosts, whatever their version.
pub const AT_WORK: &str = "orch-data-work";

/// Something to be done with a volume's data.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DataWork {
    /// What.
    pub task: DataTask,
    /// On which node; `None`: on the one that has the volume.
    pub node: Option<String>,
    /// A command for `sh` in the container that uses the volume. Its output is the backup, or it reads what is restored. Empty: the
    /// volume's files are. `None`: as its declaration says.
    pub hook: Option<String>,
    /// What the agent needs beside. The leader writes it; nothing that a client says here is read.
    pub order: Option<DataOrder>,
}

/// What can be done with a volume's data.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DataTask {
    /// Tell which snapshots there are. Answered by [`Snapshot`]s as JSON, and nothing is changed.
    #[default]
    List,
    /// Tell what the node's engine knows of the volume. Answered by a [`VolumeFacts`] as JSON, and nothing is changed.
    Inspect,
    /// Make the volume on a node that has none of its name. Answered by a [`VolumeFacts`] as JSON.
    Create(VolumeOptions),
    /// Remove the volume from its node. Answered by a [`VolumeFacts`] as JSON: what it was.
    Remove {
        /// With the data that it has.
        with_data: bool,
    },
    /// Keep the volume's data under another name, so that the next container begins with an empty one. Answered by a [`VolumeFacts`] as
    /// JSON: what it was.
    SetAside,
    /// Give the volume, which is empty, the files of another one on its node. Idempotent.
    Adopt {
        /// The one that is left empty.
        from: String,
    },
    /// Add the nodes' key to the [root repository](crate::volume::repository). Idempotent.
    AddKey,
    /// Make a snapshot. Answered by a [`BackedUp`] as JSON.
    Backup,
    /// Send what another node lacks of the files. Managers join this stream with that of the other
    /// node's [`Receive`](Self::Receive).
    Send {
        /// Nobody uses the volume any more.
        last: bool,
    },
    /// Bring the [copy](copy_of) of another node's volume up to date.
    Receive {
        /// Although the volume has data here.
        replace: bool,
        /// Then the copy becomes the volume.
        last: bool,
    },
    /// Bring a snapshot back. Answered by a [`Restored`] as JSON.
    Restore {
        /// The beginning of its id, or [`LATEST`].
        snapshot: String,
        /// Also into a volume that has data or is in use.
        replace: bool,
    },
}

/// How an engine makes a volume.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct VolumeOptions {
    /// The engine's driver; empty: its own, `local`.
    pub driver: String,
    /// What the driver is told, such as `type=nfs`.
    pub options: BTreeMap<String, String>,
    /// A directory of the node on which something has to be mounted whenever a container gets the volume; empty: none.
    pub mounted: String,
}

/// A volume on a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct VolumeFacts {
    /// How it was made.
    pub made: VolumeOptions,
    /// Where the node has its files; of a file system from elsewhere only while a container runs with it.
    pub directory: String,
    /// Whether it has any files; `None`: that cannot be seen from outside of a container.
    pub has_files: Option<bool>,
    /// Containers that have it, running or not.
    pub containers: Vec<String>,
}

/// What only the leader knows of a [`DataWork`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DataOrder {
    /// The volume's name.
    pub volume: String,
    /// The [root repository](crate::volume::repository): lines of `NAME=VALUE`, as restic reads them in its
    /// environment. For a backup its password opens nothing. Agents of 0.3 use no other.
    pub repository: Clear,
    /// In the same form the volume's own repository, or for [`DataTask::AddKey`] the root with the new key.
    pub target: Clear,
    /// After a backup, forget all but so many snapshots; 0: none.
    pub keep: u32,
    /// The command that verifies the backup, in a container like that of the task; `None`: there is none.
    pub verify: Option<String>,
    /// A restore is for a failover: one that ends halfway has harmed no data.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_failover: bool,
    /// The time that a snapshot gets. Their order decides which is restored and which are removed,
    /// so it is not left to the clocks of nodes.
    pub at: Option<ClusterTime>,
    /// The node. Of a backup only where several have a copy of their own: its snapshots are then
    /// counted by themselves, and are the [`LATEST`] for no other node. Of a restore unless the
    /// volume has a home, whose data may have come from another node's copy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copy: Option<NodeId>,
}

/// A volume's data at some time, in the repository.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Snapshot {
    /// The repository's name for it.
    pub id: String,
    /// When it was begun, as RFC 3339 has it.
    pub time: String,
    /// The host name of the machine that made it.
    pub host: String,
    /// It is the output of a hook, not the volume's files.
    pub dump: bool,
    /// Whether the command that its volume declares for that ended well; `None`: there was none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verified: Option<bool>,
    /// Another cluster made it. It is restored only by its id, and never removed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub foreign: bool,
    /// It lacks files or directories that were removed or renamed while it was made.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub partial: bool,
    /// The node whose [copy](DataOrder::copy) it is of, where several had their own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copy: Option<NodeId>,
}

/// A snapshot that was just made.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct BackedUp {
    /// The repository's name for it.
    pub snapshot: String,
    /// Bytes that it holds.
    pub bytes: u64,
    /// Bytes that the repository grew by.
    pub added: u64,
    /// It is the output of a hook, not the volume's files.
    pub dump: bool,
    /// What the command wrote that verified it; `None`: there was none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verified: Option<String>,
}

/// A snapshot that was just brought back.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Restored {
    /// The repository's name for it.
    pub snapshot: String,
    /// The volume that has what was in its place; `None`: nothing was, or the hook knows.
    pub former: Option<String>,
    /// Containers that were restarted, since they used what was there before.
    pub restarted: usize,
}

/// Options of a volume at most; engines know some ten.
const MAX_OPTIONS: usize = 32;

impl VolumeOptions {
    pub(crate) fn check(&self, problems: &mut Problems) {
        problems.at_most(self.options.len(), MAX_OPTIONS, "options", "options");
        let values = self.options.iter().flat_map(|(name, value)| [name, value]);
        for text in values.chain([&self.driver]).filter(|text| !text.is_empty()) {
            problems.line("options", text, MAX_HOOK);
        }
        if !self.mounted.is_empty() {
            problems.judge("mounted", text::absolute_path(&self.mounted));
        }
    }
}

impl DataTask {
    /// Whether it takes the repository of snapshots.
    pub fn needs_repository(&self) -> bool {
        matches!(self, Self::List | Self::Backup | Self::Restore { .. })
    }

    /// Whether it is a step of a move, which no client asks for.
    pub fn is_for_managers(&self) -> bool {
        matches!(self, Self::AddKey | Self::Adopt { .. } | Self::Send { .. } | Self::Receive { .. })
    }

    /// Whether nothing is changed by it.
    pub fn is_read(&self) -> bool {
        matches!(self, Self::List | Self::Inspect)
    }

    /// The word for it in the audit.
    pub fn verb(&self) -> &'static str {
        match self {
            Self::List => "list snapshots of",
            Self::Inspect => "inspect",
            Self::Create(_) => "create",
            Self::Remove { .. } => "remove",
            Self::SetAside => "set aside",
            Self::Adopt { .. } => "fail over",
            Self::AddKey => "add a key to",
            Self::Backup => "back up",
            Self::Send { .. } | Self::Receive { .. } => "copy",
            Self::Restore { .. } => "restore",
        }
    }
}

impl fmt::Display for DataWork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.task {
            DataTask::List => f.write_str("snapshots")?,
            DataTask::Inspect | DataTask::Remove { .. } | DataTask::SetAside => f.write_str("the volume")?,
            DataTask::Create(made) => {
                let told =
                    |(name, value): (&String, &String)| format!("{name}={}", concealed_option(name, value));
                let options: Vec<String> = made.options.iter().map(told).collect();
                write!(f, "the volume with options {}", options.join(" "))?;
            }
            DataTask::Adopt { from } => write!(f, "the files of volume {from}")?,
            DataTask::AddKey => f.write_str("the key of the nodes")?,
            DataTask::Backup => f.write_str("a snapshot")?,
            DataTask::Send { .. } | DataTask::Receive { .. } => f.write_str("the files")?,
            DataTask::Restore { snapshot, .. } => write!(f, "snapshot {snapshot}")?,
        }
        self.hook
            .as_ref()
            .map_or(Ok(()), |hook| write!(f, " through {}", crate::printable::on_one_line(hook)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partial_snapshot_is_restored_only_by_its_id() {
        let snapshot = |id: &str, partial| Snapshot { id: id.into(), partial, ..Snapshot::default() };
        let all = [snapshot("aa", false), snapshot("bb", true)];
        assert_eq!([LATEST, "bb"].map(|wanted| chosen(&all, wanted)), [Some(&all[0]), Some(&all[1])]);
        assert_eq!(chosen(&all[1..], LATEST), None);
    }

    #[test]
    fn a_copy_that_somebody_has_named_is_not_one_that_was_set_aside() {
        let own = former_of("db", 1_800_000_000);
        assert_eq!([&*own, &unfinished_of(&own)].map(replaced_of), [Some("db"); 2]);
        assert_eq!(replaced_of(&former_of("db", 2024)), Some("db"));
        assert_eq!(["db.before-upgrade", "db.before-2024"].map(replaced_of), [None; 2]);
    }
}
