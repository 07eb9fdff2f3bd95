//! One container of a task, as far as the agent knows it.

use std::{net::Ipv4Addr, time::Duration};

use model::{
    service::task::{BoundPort, Health},
    status::Message,
    time::Instant,
};

use crate::data_changes::Stage;
use crate::listening::Listening;
use crate::{
    engine::{Cause, CheckResult},
    probes::Probing,
};

/// What a container does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    Created,
    Running,
    /// Final: what the engine says later of an ended container is checked by a look, never believed at once.
    Ended,
}

/// How far a container's `post_start` hooks are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum PostStart {
    Pending,
    /// They have succeeded, or there are none.
    Done,
    Failed(Message),
}

/// One container of the task.
#[derive(Debug)]
pub(crate) struct Container {
    pub attempt: u32,
    pub phase: Phase,
    pub started: Option<Instant>,
    pub health: Health,
    /// When the engine last described it.
    pub seen: Instant,
    /// What the health check said when it failed.
    pub check: CheckResult,
    /// When the kernel last killed one of its processes for memory.
    pub out_of_memory: Option<Instant>,
    /// When the engine last sent it a signal.
    pub signalled: Option<Instant>,
    /// See [`UnseenStop::WithEngine`](crate::engine::UnseenStop::WithEngine).
    pub ended_with_engine: bool,
    /// What its log names as the cause of its end, or of why it is not well.
    pub cause: Option<Cause>,
    /// That was read after its process had ended, which the next event tells.
    pub is_ending: bool,
    /// Why it was found unhealthy when its stop began.
    pub stopped_for: Message,
    /// Its log was searched for that since it was last well.
    pub examined: bool,
    /// Its health changed, or a list lacked it, since the last look began: the answer may be older.
    pub overtaken: bool,
    /// It must be looked at before anything is concluded about it.
    pub doubted: bool,
    /// This agent saw its creation succeed, with the steps that follow the engine's own call.
    pub is_complete: bool,
    /// The engine has only listed it so far.
    pub is_unseen: bool,
    /// It is being stopped because it counts as unhealthy.
    pub unfit: bool,
    /// It was asked what it does, before that.
    pub diagnosed: bool,
    pub post_start: PostStart,
    /// Its `pre_stop` hooks have begun.
    pub pre_stopped: bool,
    /// When its remedy last began.
    pub remedied: Option<Instant>,
    /// It was told that it stands by, or takes requests; `None`: nobody knows.
    pub told_standby: Option<bool>,
    /// How the hook that told it so has failed; empty if it has not.
    pub hook_failure: Message,
    /// Dumps that it reads, or copies from it after its end, that are under way.
    pub readers: u8,
    /// It ran already when this agent first saw it.
    pub adopted: bool,
    /// It was adopted, and may have had clients before.
    pub was_ready: bool,
    /// Its probes; `None` until they begin.
    pub probing: Option<Probing>,
    /// The search for its ports; `None` if nothing depends on them.
    pub listening: Option<Box<Listening>>,
    /// How long it ran before it was first ready; `None` until then.
    pub startup: Option<Duration>,
    /// What it was doing when the last scan of its data began.
    pub scanned: Option<Stage>,
    /// Stops that failed.
    pub stop_failures: u32,
    /// While its task is wanted it is not tidied away before this.
    pub remove_at: Instant,
    pub image: String,
    pub ports: Vec<BoundPort>,
    /// By the engine's names of its networks.
    pub addresses: Vec<(String, Ipv4Addr)>,
    /// What the engine showed of the container's mounts; `None` until the container has run.
    pub storage: Option<model::service::storage::Storage>,
}

impl Container {
    /// When it ended: `now`, unless that happened while the agent was `away`.
    pub(crate) fn ended_at(&self, ran: Duration, away: bool, now: Instant) -> Instant {
        self.started.filter(|_| away).map_or(now, |started| started + ran)
    }

    pub(crate) fn new(attempt: u32) -> Self {
        Self {
            attempt,
            phase: Phase::Created,
            started: None,
            health: Health::None,
            seen: Instant::default(),
            check: CheckResult::default(),
            out_of_memory: None,
            signalled: None,
            ended_with_engine: false,
            cause: None,
            is_ending: false,
            stopped_for: Message::NONE,
            examined: false,
            overtaken: false,
            doubted: false,
            is_complete: false,
            is_unseen: false,
            unfit: false,
            diagnosed: false,
            post_start: PostStart::Done,
            pre_stopped: false,
            remedied: None,
            told_standby: Some(false),
            hook_failure: Message::NONE,
            readers: 0,
            adopted: false,
            was_ready: false,
            probing: None,
            listening: None,
            startup: None,
            scanned: None,
            stop_failures: 0,
            remove_at: Instant::ZERO,
            image: String::new(),
            ports: Vec::new(),
            addresses: Vec::new(),
            storage: None,
        }
    }
}
