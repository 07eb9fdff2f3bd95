//! What the agent asks of the container engine, and what the engine answers, without any engine's own words.
//!
//! Two rules keep the agent honest. An error never reads as "gone": only [`EngineErrorKind::NotFound`] says that
//! something is not there. And a call that may or may not have happened ([`EngineErrorKind::is_uncertain`]) is followed
//! by a look, never by a second call.

pub(crate) mod answer;
pub(crate) mod containers;
pub(crate) mod exit;
pub(crate) mod health;
pub mod labels;

use std::{collections::BTreeMap, net::Ipv4Addr, sync::Arc, time::Duration};

use model::service::hook::LifecycleHook;
use model::{
    id::TaskId,
    message,
    node::session::ImageSource,
    registry::{DefaultRegistry, Login},
    service::{
        ImagePin,
        container::ContainerSpec,
        probe::Diagnosis,
        storage::{SlotData, Storage},
        task::{BoundPort, Exit, Health},
    },
    status::Message,
    traffic::route::NetworkRoute,
};

use crate::engine::labels::Labels;

/// One call to the engine. Every call is answered by exactly one `EngineDone`, unless it was cancelled.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EngineCall {
    /// Does it answer at all? Answered by [`OpOutcome::Done`].
    Ping,
    /// Fetch an image. Answered by [`OpOutcome::Done`].
    Pull {
        /// `name:tag` or `name@sha256:…`.
        image: String,
        /// How to log in at its registry; `None`: as the node does it itself.
        login: Option<Login>,
        /// A node that has it: its layers need not come from the registry.
        from: Option<ImageSource>,
    },
    /// Is one of these images here? Answered by [`OpOutcome::Found`].
    FindImage {
        /// Names, digests or ids.
        images: Vec<String>,
        /// Paths of the node; [`EngineErrorKind::BindMissing`] when it lacks one.
        binds: Vec<String>,
    },
    /// Make a container, without starting it. Answered by [`OpOutcome::Created`];
    /// [`EngineErrorKind::Conflict`] when the name is taken.
    Create(Box<ContainerRequest>),
    /// Start a container that was created, then look at it. Answered by [`OpOutcome::Container`].
    Start {
        /// Its id.
        container: String,
    },
    /// Ask it to stop with its own stop signal, kill it after the grace, then look at it. Answered by
    /// [`OpOutcome::Container`], also when it had ended before.
    Stop {
        /// Its id.
        container: String,
        /// `None`: what it was created with.
        grace: Option<Duration>,
    },
    /// Remove a container. Answered by [`OpOutcome::Done`].
    Remove {
        /// Its id.
        container: String,
        /// Keep the last lines that it printed, under this name. `None`: it never ran.
        keep: Option<AttemptId>,
        /// Kill it if it runs. Without this, one that has started meanwhile is a conflict.
        force: bool,
        /// The anonymous volumes to remove with the container.
        volumes: DiscardVolumes,
    },
    /// Ask a container that is about to be stopped what it does, and keep the answer with its attempt. Answered by
    /// [`OpOutcome::Done`].
    Diagnose {
        /// Its id.
        container: String,
        /// How.
        diagnosis: Diagnosis,
        /// Whose attempt it is.
        attempt: AttemptId,
        /// A program that outlasts its time is not ended.
        runs_on: bool,
    },
    /// Runs commands in a container, one after the other, until one fails or the time is over.
    RunHooks {
        /// Its id.
        container: String,
        /// The commands.
        hooks: Vec<LifecycleHook>,
        /// The time for all of them.
        within: Duration,
        /// Whose attempt it is.
        attempt: AttemptId,
    },
    /// Look at a container. Answered by [`OpOutcome::Container`] or [`EngineErrorKind::NotFound`].
    Inspect {
        /// Its id or its name.
        container: String,
    },
    /// What does this reference mean? Answered by [`OpOutcome::Resolved`].
    ResolveImage {
        /// The reference.
        image: String,
        /// The registry that it is from if it tells none and is not here. No other is asked.
        registry: DefaultRegistry,
        /// What was pulled earlier is no answer while the registry gives none.
        current: bool,
        /// In place of the node's own login.
        login: Option<Login>,
    },
}

/// Which anonymous volumes are removed with a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DiscardVolumes {
    /// All that the engine made for this container; not those that the container took over.
    All,
    /// These, by the engine's names.
    Only(Vec<String>),
}

/// Names one attempt for ever.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct AttemptId {
    /// Of which task.
    pub task: TaskId,
    /// From 1.
    pub number: u32,
}

/// A container to be made.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContainerRequest {
    /// Its name: one per task and attempt, so that the engine itself refuses a double.
    pub name: String,
    /// The image to use: a reference by digest, an image id or a tag; `spec.image` is only what the user wrote.
    pub image: String,
    /// `spec.hostname` with its templates filled in, or the slot's default.
    pub hostname: Option<String>,
    /// `spec.env` with its templates filled in.
    pub env: BTreeMap<String, String>,
    /// `spec.labels` and the agent's own.
    pub labels: BTreeMap<String, String>,
    /// Whose secrets and configs the container mounts, as its [`files`](ContainerSpec::files) say; kept by `KeepFiles` before.
    pub files: Option<TaskId>,
    /// Devices of the node that are handed over to it, such as `nvidia.com/gpu=0`.
    pub devices: Vec<String>,
    /// The networks to be in, each made first where it is not there; empty: the engine's default bridge.
    pub networks: Vec<NetworkRoute>,
    /// The anonymous volumes to mount by name, and what must exist before the container does.
    pub data: SlotData,
    /// Named volumes that have had data here. If one is missing, the call fails with
    /// [`EngineErrorKind::MountMissing`] instead of creating it.
    pub required_volumes: Vec<String>,
    /// Everything else.
    pub spec: Arc<ContainerSpec>,
}

/// What a call brought.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OpOutcome {
    /// It is done; there is nothing to say.
    Done,
    /// The container is made.
    Created {
        /// The engine's id.
        id: String,
    },
    /// The container as it is after the call.
    Container(ContainerView),
    /// What the image means.
    Resolved(ImagePin),
    /// Whether the image is here.
    Found(bool),
}

/// One of our containers as the engine shows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContainerView {
    /// The engine's id.
    pub id: String,
    /// Whose it is.
    pub labels: Labels,
    /// What it does.
    pub status: ContainerStatus,
    /// The image's id.
    pub image: String,
    /// Ports as bound; empty while it does not run.
    pub ports: Vec<BoundPort>,
    /// Its addresses by the engine's names of its networks; empty while it does not run.
    pub addresses: Vec<(String, Ipv4Addr)>,
    /// The container's anonymous volumes and, while it runs, its network mounts.
    pub storage: Box<Storage>,
    /// What its log names as the cause, where it ended or was looked at.
    pub cause: Option<Box<Cause>>,
    /// Only in a list, of one that has ended with 0.
    pub unseen_stop: Option<UnseenStop>,
}

/// Why a container that has ended with 0 may have been stopped while no agent watched.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UnseenStop {
    /// It ran on for so many milliseconds after the engine's last signal, as long as the engine
    /// remembers that.
    AfterSignal(u32),
    /// It ended before this engine began. Only in an agent's first list.
    WithEngine,
}

/// What a container's log names as the cause of an end, or of why it does not answer.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Cause {
    /// An error, with the time where that is known; one short line.
    pub error: Option<String>,
    /// The signal that has ended its process, whatever the exit code says, such as `KILL`.
    pub signal: Option<String>,
}

impl Cause {
    /// In words; `None` when it names nothing.
    pub fn message(&self) -> Option<Message> {
        let ended = || self.signal.as_ref().map(|signal| message!(ProcessSignalled { signal }));
        self.error.as_ref().map(|detail| message!(LoggedError { detail })).or_else(ended)
    }
}

/// The most of a health check's output that is kept: a line, not a page, since every change of it costs a commit.
pub const MAX_CHECK_OUTPUT: usize = 240;

/// What a container does.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ContainerStatus {
    /// The engine lists it and does not answer about it, as during a copy of its files or while its
    /// start waits for a file server. Only in a list.
    Unknown,
    /// Made, never started.
    Created,
    /// Its process runs (or is paused).
    Running {
        /// The health check's word; unready for a pause.
        health: Health,
        /// What the check printed when it last failed: one line, at most [`MAX_CHECK_OUTPUT`]
        /// bytes. Empty unless unhealthy or unready.
        check: CheckResult,
        /// How long it has run.
        running_for: Duration,
    },
    /// Its process ended.
    Ended {
        /// How; `message` may be empty, the agent finds the words.
        exit: Exit,
        /// How long the process ran.
        ran: Duration,
    },
}

/// What the engine's event stream says of one of our containers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContainerChange {
    /// The engine's id.
    pub id: String,
    /// Whose it is.
    pub labels: Labels,
    /// What happened.
    pub change: Change,
}

/// What happened to a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// It was made. The agent hears it from its own calls as well, but not from one that a former life of it had asked for.
    Created,
    /// Its process started.
    Started,
    /// The engine sent it a signal: somebody stops it, or the engine itself goes down.
    Signalled,
    /// The kernel killed one of its processes for memory; `Died` follows when it was the main one.
    OutOfMemory,
    /// Its log names a cause; `Died` follows, or came before where the engine was slow.
    Cause(Cause),
    /// Its process ended.
    Died {
        /// 128 + n for signal n.
        code: i64,
    },
    /// The health check changed its mind. Unready: it was paused, or is no longer.
    Health(Health),
    /// It was removed.
    Destroyed,
}

/// What kind of failure, sorted by what the agent does about it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum EngineErrorKind {
    /// The container is not there.
    NotFound,
    /// The name is taken, or another call works on the same container.
    Conflict,
    /// The image is not on this node; of a pull, not at the registry either.
    ImageMissing,
    /// The registry is not reachable, or failed; it may be better in a moment.
    ImagePullFailed,
    /// The registry wants another login.
    ImageDenied,
    /// A pull failed for what only a person can change on this node: its disk is full, or it does
    /// not trust the registry.
    PullBlocked,
    /// A host port is in use.
    PortTaken,
    /// A bind mount's source or a required volume does not exist.
    MountMissing,
    /// The node lacks the path of a bind mount or device. The error's message is that path.
    BindMissing,
    /// The engine cannot give the container one of its devices.
    DeviceUnavailable,
    /// Another orchestrator's container of the same service still writes to a volume, or a network
    /// that was removed still has the name or the addresses; that is waited for.
    InUse,
    /// The engine cannot make a container of this declaration; trying again will not help.
    Invalid,
    /// The engine is not reachable. It may have done what was asked before the connection broke.
    Unavailable,
    /// No answer in time. It may still be doing what was asked.
    Timeout,
    /// Anything else.
    Other,
}

impl EngineErrorKind {
    /// The call may or may not have happened.
    pub fn is_uncertain(self) -> bool {
        matches!(self, Self::Unavailable | Self::Timeout | Self::Conflict | Self::Other)
    }
}

/// A failed call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EngineError {
    /// What to do about it.
    pub kind: EngineErrorKind,
    /// What the engine said.
    pub message: String,
}

impl EngineError {
    /// The error as the reason of a task.
    pub fn to_message(&self) -> Message {
        let detail = &self.message;
        match self.kind {
            EngineErrorKind::BindMissing => message!(BindSourceMissing { path: detail }),
            EngineErrorKind::DeviceUnavailable => message!(DeviceUnavailable { detail }),
            kind => message!(EngineFailed { detail, kind: format!("{kind:?}") }),
        }
    }
}

/// What the engine knows of a running container's health.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CheckResult {
    /// The output of its last health check, at most [`MAX_CHECK_OUTPUT`] characters; empty without one.
    Output(String),
    /// Somebody has disconnected the container from this network.
    Disconnected(String),
}

impl Default for CheckResult {
    fn default() -> Self {
        Self::Output(String::new())
    }
}
