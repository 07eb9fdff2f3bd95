//! Where an agent's stream meets the client that asked for it. Bulk never passes the core or the session.

use std::{
    collections::HashMap,
    hash::Hash,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use model::{id::NodeId, node::session::LogFrame, request::Request};
use tokio::sync::{Notify, mpsc};

/// Frames of at most 64 KiB that wait for a slow reader, per stream; the agent waits for more room.
const FRAMES: usize = 16;

/// The same for each direction of a command's stream.
pub const EXEC_FRAMES: usize = 4;

/// An agent that is asked for a stream opens it within this time, or it is not there any more.
pub const OPENS_WITHIN: Duration = Duration::from_secs(5);

/// The streams that clients wait for, by what names one, each with what its agent gets of the client. Clones share the list.
pub struct Streams<K, T>(Arc<Inner<K, T>>);

/// Streams of logs.
pub type LogStreams = Streams<u64, mpsc::Sender<LogFrame>>;

/// Streams of commands, by the node that opens them and their numbers, and where the end of each is put on record.
#[derive(Clone)]
pub struct Execs {
    /// Those that agents are to open.
    pub streams: Streams<(NodeId, u64), ExecSide>,
    /// Takes what is to be recorded.
    pub ended: mpsc::Sender<Request>,
}

/// What an agent gets of the client who runs a command; encoded frames.
pub struct ExecSide {
    /// What the command writes.
    pub to_client: mpsc::Sender<Bytes>,
    /// What it reads.
    pub from_client: mpsc::Receiver<Bytes>,
}

struct Inner<K, T> {
    waiting: Mutex<HashMap<K, T>>,
    added: Notify,
}

/// A stream that a client waits for; dropping it forgets the stream.
pub struct Expected<K: Eq + Hash, T> {
    streams: Streams<K, T>,
    key: K,
}

/// A client's side of a log stream.
pub struct LogReader {
    expected: Expected<u64, mpsc::Sender<LogFrame>>,
    frames: mpsc::Receiver<LogFrame>,
}

impl<K: Eq + Hash + Clone, T> Streams<K, T> {
    /// Waits for a stream.
    pub fn wait_for(&self, key: K, side: T) -> Expected<K, T> {
        self.waiting().insert(key.clone(), side);
        self.0.added.notify_waiters();
        Expected { streams: self.clone(), key }
    }

    /// The client's side of a stream that an agent opened; `None` when nobody asks for it within `patience`.
    pub async fn take(&self, key: K, patience: Duration) -> Option<T> {
        let search = async {
            loop {
                let added = self.0.added.notified();
                if let Some(side) = self.waiting().remove(&key) {
                    return side;
                }
                added.await;
            }
        };
        tokio::time::timeout(patience, search).await.ok()
    }
}

impl<K, T> Streams<K, T> {
    /// A panic elsewhere cannot leave the list half-changed, so a poisoned lock is as good as a healthy one.
    fn waiting(&self) -> std::sync::MutexGuard<'_, HashMap<K, T>> {
        self.0.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<K, T> Clone for Streams<K, T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<K, T> Default for Streams<K, T> {
    fn default() -> Self {
        Self(Arc::new(Inner { waiting: Mutex::default(), added: Notify::new() }))
    }
}

impl<K: Eq + Hash, T> Expected<K, T> {
    /// Whether no agent has opened it yet.
    fn is_unopened(&self) -> bool {
        self.streams.waiting().contains_key(&self.key)
    }
}

impl<K: Eq + Hash, T> Drop for Expected<K, T> {
    fn drop(&mut self) {
        self.streams.waiting().remove(&self.key);
    }
}

impl LogStreams {
    /// Waits for the stream of that number.
    pub fn expect(&self, number: u64) -> LogReader {
        let (sink, frames) = mpsc::channel(FRAMES);
        LogReader { expected: self.wait_for(number, sink), frames }
    }
}

impl LogReader {
    /// The next frame; a stream that breaks off, or that the node never opens, ends with one that
    /// says so.
    pub async fn next(&mut self) -> LogFrame {
        self.next_of(OPENS_WITHIN).await
    }

    async fn next_of(&mut self, patience: Duration) -> LogFrame {
        loop {
            match tokio::time::timeout(patience, self.frames.recv()).await {
                Ok(Some(frame)) => return frame,
                Ok(None) => return LogFrame::End(Some(model::exec::NODE_LOST.into())),
                Err(_) if self.expected.is_unopened() => {
                    return LogFrame::End(Some("the node does not answer".into()));
                }
                // It has nothing to say.
                Err(_) => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn stream_that_a_silent_node_never_opens_ends_and_one_without_lines_does_not() {
        let (streams, patience) = (LogStreams::default(), Duration::from_millis(5));
        let mut unopened = streams.expect(1);
        let LogFrame::End(Some(why)) = unopened.next_of(patience).await else { panic!("an end") };
        assert_eq!(why, "the node does not answer");

        let mut quiet = streams.expect(2);
        let sink = streams.take(2, Duration::ZERO).await.expect("it is waited for");
        assert!(tokio::time::timeout(10 * patience, quiet.next_of(patience)).await.is_err());
        drop(sink);
        assert!(matches!(quiet.next_of(patience).await, LogFrame::End(Some(_))));
    }
}
