//! The process that served before this one, for as long as it still carries something.
//!
//! The two speak on the socket of the handover, in numbers of eight bytes. The newcomer writes:
//!
//! - a task's id: the old process writes it back when nothing of that task is under way any more.
//!   When the old process ends, everything has;
//! - [`SAVED`]: the configuration's file is up to date;
//! - [`CUT`] and a task's id: what is still open to that task is to be ended.
//!
//! A process that has a predecessor of its own passes all of it on.

use std::{
    collections::BTreeMap,
    io,
    os::unix::net::UnixStream as StdStream,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use model::id::TaskId;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{
        UnixStream,
        unix::{OwnedReadHalf, OwnedWriteHalf},
    },
    sync::{Notify, mpsc, oneshot},
    task::AbortHandle,
};

/// Messages that wait to be written; there are about as many as tasks that drain at a time.
pub const QUEUE: usize = 64;
/// The configuration was saved. No task has so high an id.
pub const SAVED: u64 = u64::MAX;
/// A task's id follows.
pub const CUT: u64 = u64::MAX - 1;

type Waiting = Mutex<BTreeMap<TaskId, Vec<oneshot::Sender<()>>>>;

#[derive(Debug)]
enum Message {
    Drain(TaskId, oneshot::Sender<()>),
    Cut(TaskId),
}

/// Speaks to the old process; to nobody when there is none.
#[derive(Debug, Default)]
pub struct Predecessor {
    conversation: Mutex<Option<(mpsc::Sender<Message>, AbortHandle)>>,
    /// Not in the queue, for which the agent must not wait; one notice is enough for many saves.
    saved: Arc<Notify>,
}

impl Predecessor {
    /// There is one at the other end, until the stream ends.
    ///
    /// # Errors
    /// The runtime does not take the stream.
    pub fn follow(&self, stream: StdStream) -> io::Result<()> {
        stream.set_nonblocking(true)?;
        let (reader, writer) = UnixStream::from_std(stream)?.into_split();
        let (messages, queue) = mpsc::channel(QUEUE);
        let conversation = tokio::spawn(converse(reader, writer, queue, self.saved.clone()));
        *lock(&self.conversation) = Some((messages, conversation.abort_handle()));
        Ok(())
    }

    /// Waits until nothing of a task is under way there.
    pub async fn drained(&self, task: TaskId) {
        let (answer, answered) = oneshot::channel();
        self.send(Message::Drain(task, answer)).await;
        // It has ended: with it all that it carried.
        let _ = answered.await;
    }

    /// Has it end what is still open to a task that drains.
    pub async fn cut(&self, task: TaskId) {
        self.send(Message::Cut(task)).await;
    }

    /// Has it read the configuration's file.
    pub fn saved(&self) {
        self.saved.notify_one();
    }

    /// Tells it nothing any more, which makes it end.
    pub fn dismiss(&self) {
        if let Some((_, conversation)) = lock(&self.conversation).take() {
            conversation.abort();
        }
    }

    /// Waits until it has ended or was dismissed.
    pub async fn ended(&self) {
        if let Some(messages) = self.messages() {
            messages.closed().await;
        }
    }

    async fn send(&self, message: Message) {
        if let Some(messages) = self.messages() {
            drop(messages.send(message).await);
        }
    }

    fn messages(&self) -> Option<mpsc::Sender<Message>> {
        lock(&self.conversation).as_ref().map(|(messages, _)| messages.clone())
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

async fn converse(
    reader: OwnedReadHalf,
    writer: OwnedWriteHalf,
    queue: mpsc::Receiver<Message>,
    saved: Arc<Notify>,
) {
    let waiting = Waiting::default();
    // Either ends with the old process; those who still wait hear it by the end of this.
    tokio::select! {
        _ = tell(writer, queue, &saved, &waiting) => {}
        () = hear(reader, &waiting) => {}
    }
}

async fn tell(
    mut writer: OwnedWriteHalf,
    mut queue: mpsc::Receiver<Message>,
    saved: &Notify,
    waiting: &Waiting,
) -> io::Result<()> {
    loop {
        tokio::select! {
            // A configuration goes before the drains that follow from it.
            biased;
            () = saved.notified() => writer.write_u64(SAVED).await?,
            message = queue.recv() => match message {
                Some(Message::Drain(task, answer)) => {
                    lock(waiting).entry(task).or_default().push(answer);
                    writer.write_u64(task.0).await?;
                }
                Some(Message::Cut(task)) => {
                    writer.write_u64(CUT).await?;
                    writer.write_u64(task.0).await?;
                }
                None => return Ok(()),
            },
        }
    }
}

async fn hear(mut reader: OwnedReadHalf, waiting: &Waiting) {
    while let Ok(task) = reader.read_u64().await {
        let answers = lock(waiting).remove(&TaskId(task));
        for answer in answers.into_iter().flatten() {
            let _ = answer.send(());
        }
    }
}
