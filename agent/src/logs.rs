//! Log streams: each on a connection of its own, so that bulk never delays a heartbeat.
//!
//! A task's stream goes attempt by attempt: the engine has what the containers printed that are still there, [`Attempts`] the last
//! lines of those before them.

mod found;
mod output;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures_util::StreamExt;
use logs::Store;
use model::{
    id::{ServiceId, TaskId},
    node::session::{LogFrame, LogOptions, Usage},
};
use proto::{
    codec::Message as _,
    v1::{LogPush, agents_client::AgentsClient},
};
use rpc::tls::{ClientTls, channel};
use tokio::sync::{Semaphore, SemaphorePermit, mpsc};
use tokio_stream::wrappers::ReceiverStream;

use self::output::Output;
use crate::{
    attempts::{Attempts, Kept},
    engine::Engine,
    ours::Ours,
};

/// Streams that are followed at a time, one for each task and follower; each holds a connection to
/// the engine and one to the manager.
const MAX_FOLLOWED: usize = 256;
/// Streams that end by themselves; further ones wait for their turn.
const MAX_READ: usize = 64;
/// Frames read ahead of the network.
const FRAMES: usize = 16;

/// Between two readings of what containers use.
const BETWEEN_READINGS: Duration = Duration::from_secs(2);
/// Between the first two, so that whoever asks once has not to wait.
const FIRST_PAUSE: Duration = Duration::from_millis(500);

/// Sends logs to whoever asked.
#[derive(Debug, Clone)]
pub struct Logs {
    engine: Engine,
    ours: Ours,
    attempts: Attempts,
    kept: Option<Store>,
    tls: ClientTls,
    followed: Arc<Semaphore>,
    read: Arc<Semaphore>,
}

/// One stream as the manager asked for it.
#[derive(Debug)]
pub struct Wanted {
    /// Its number.
    pub stream: u64,
    /// Whose.
    pub task: TaskId,
    /// Its attempts that have a container, with the engine's ids.
    pub containers: Vec<(u32, String)>,
    /// What of it.
    pub options: LogOptions,
}

impl Logs {
    /// Reads from an engine, and what was kept of containers that are gone.
    pub fn new(
        (engine, ours): (Engine, Ours),
        (attempts, kept): (Attempts, Option<Store>),
        tls: ClientTls,
    ) -> Self {
        let [followed, read] = [MAX_FOLLOWED, MAX_READ].map(|most| Arc::new(Semaphore::new(most)));
        Self { engine, ours, attempts, kept, tls, followed, read }
    }

    /// Sends one stream until it ends, or until the manager hangs up.
    pub async fn push(self, address: String, wanted: Wanted) {
        let (number, (sender, frames)) = (wanted.stream, mpsc::channel(FRAMES));
        let pouring = self.clone().pour(wanted, sender);
        self.carry(address, number, frames, pouring).await;
    }

    /// Sends what is kept of a service's logs, and what comes if it is to be followed.
    pub async fn push_found(self, address: String, number: u64, service: ServiceId, options: LogOptions) {
        let (sender, frames) = mpsc::channel(FRAMES);
        let own = self.clone();
        let searching = async move {
            let found = match (own.place(options.follow, &sender).await, own.kept.clone()) {
                (Err(why), _) => Err(why),
                (_, None) => Err("this node is set to keep no logs (logs_mib)".to_owned()),
                (Ok(_place), Some(store)) => found::send(store, service, options, &sender).await,
            };
            drop(sender.send(LogFrame::End(found.err())).await);
        };
        self.carry(address, number, frames, searching).await;
    }

    /// The engine, and which of its containers are ours.
    pub fn engine(&self) -> (Engine, Ours) {
        (self.engine.clone(), self.ours)
    }

    /// Sends what the containers of tasks use, once or until the manager hangs up.
    pub async fn push_usage(self, address: String, number: u64, tasks: Vec<TaskId>, follow: bool) {
        let (sender, frames) = mpsc::channel(FRAMES);
        let pouring = self.clone().pour_usage(tasks, follow, sender);
        self.carry(address, number, frames, pouring).await;
    }

    async fn carry(
        self,
        address: String,
        number: u64,
        frames: mpsc::Receiver<LogFrame>,
        pouring: impl Future<Output = ()>,
    ) {
        // The manager learns from the first frame that the node answers, and a container may be silent.
        let opening = tokio_stream::once(LogFrame::Data { stderr: false, bytes: Bytes::new(), cursor: None });
        let frames = opening.chain(ReceiverStream::new(frames));
        let pushes = frames.map(move |frame| LogPush { stream: number, frame: frame.to_bytes() });
        let mut client = AgentsClient::new(channel(&address, self.tls.clone()));
        let (pushed, ()) = tokio::join!(client.push_logs(pushes), pouring);
        if let Err(status) = pushed {
            tracing::debug!(stream = number, reason = status.message(), "a log stream ended early");
        }
    }

    /// Two readings at least: what cores do is the difference.
    async fn pour_usage(self, tasks: Vec<TaskId>, follow: bool, frames: mpsc::Sender<LogFrame>) {
        let tasks: BTreeSet<String> = tasks.iter().map(ToString::to_string).collect();
        let mut is_first = true;
        let end = loop {
            let used = match self.engine.usage(self.ours, Some(&tasks)).await {
                Ok(used) => used,
                Err(error) => break Some(error.message),
            };
            let all: Vec<Usage> = used.into_iter().map(|used| used.usage).collect();
            let bytes = serde_json::to_vec(&all).unwrap_or_default().into();
            if frames.send(LogFrame::Data { stderr: false, bytes, cursor: None }).await.is_err() {
                return;
            }
            if !follow && !is_first {
                break None;
            }
            tokio::time::sleep(if is_first { FIRST_PAUSE } else { BETWEEN_READINGS }).await;
            is_first = false;
        };
        drop(frames.send(LogFrame::End(end)).await);
    }

    async fn pour(self, wanted: Wanted, frames: mpsc::Sender<LogFrame>) {
        let _place = match self.place(wanted.options.follow, &frames).await {
            Ok(place) => place,
            Err(why) => return drop(frames.send(LogFrame::End(Some(why))).await),
        };
        // A follower of a silent container learns only from this that nobody listens any more.
        tokio::select! {
            () = pour(&self.engine, &self.attempts, wanted, &frames) => {}
            () = frames.closed() => {}
        }
    }

    /// A place among the streams, or why there is none.
    async fn place(
        &self,
        follow: bool,
        frames: &mpsc::Sender<LogFrame>,
    ) -> Result<SemaphorePermit<'_>, String> {
        let place = match follow {
            true => self.followed.try_acquire().ok(),
            false => tokio::select! {
                place = self.read.acquire() => place.ok(),
                () = frames.closed() => None,
            },
        };
        place.ok_or_else(|| {
            format!("this node follows {MAX_FOLLOWED} logs already; end some, or read without --follow")
        })
    }
}

/// Pours everything there is of a task, attempt by attempt; only the last container is followed. A [`LogFrame::End`] is the last frame.
/// Ends early when nobody takes the frames any more.
pub async fn pour(engine: &Engine, attempts: &Attempts, wanted: Wanted, frames: &mpsc::Sender<LogFrame>) {
    let read_kept = async || {
        let (attempts, task) = (attempts.clone(), wanted.task);
        tokio::task::spawn_blocking(move || attempts.of(task)).await.unwrap_or_default()
    };
    let kept = read_kept().await;
    let mut all: BTreeMap<u32, (Option<String>, Kept)> =
        kept.into_iter().map(|(number, kept)| (number, (None, kept))).collect();
    for (number, container) in wanted.containers {
        all.entry(number).or_default().0 = Some(container);
    }
    let mut end = all.is_empty().then(|| "the task has no container on this node".to_owned());
    let last = all.keys().next_back().copied();
    let mut output = Output::new(frames, wanted.options);
    for (number, (container, kept)) in all {
        if !output.begin(number).await {
            continue;
        }
        let is_last = last == Some(number);
        match &container {
            Some(id) if is_last => end = output.container(engine, id, true).await.err(),
            Some(id) => {
                // An older one is removed just when the next has started, and a follower asks.
                if output.container(engine, id, false).await.is_err() {
                    let kept = read_kept().await.remove(&number).unwrap_or_default();
                    output.skip_sent();
                    output.kept(&kept.output, kept.is_cut).await;
                }
            }
            None => output.kept(&kept.output, kept.is_cut).await,
        }
        output.kept(&kept.diagnosis, false).await;
    }
    drop(frames.send(LogFrame::End(end)).await);
}
