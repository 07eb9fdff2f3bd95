//! Keeps what containers write: reads the engine's log of each as it grows and writes it where [`logs`] finds it when the container is
//! gone.
//!
//! Where reading ends, it goes on from the last line that is kept: after a restart of the agent or the engine nothing is missing that
//! the engine still has, and nothing is there twice. A container is removed only when its last lines are read, or after
//! a few seconds.

pub mod file;
mod files;
pub mod keeper;
pub mod ship;

use std::{
    collections::{BTreeMap, BTreeSet},
    pin::pin,
    time::Duration,
};

use futures_util::{StreamExt as _, future::join_all};
use logs::{Batch, Limits, Resumed, Source, Store, Writer};
use tokio::{
    sync::{mpsc, oneshot, watch},
    task::JoinSet,
    time::{sleep, timeout},
};

use crate::{
    engine::{ContainerLog, Engine, MISSING, split_stamp},
    kept::keeper::Wish,
};

/// The directory in the agent's own.
pub const DIRECTORY: &str = "logs";
/// MiB on a node's disk, unless its configuration says otherwise.
const TOTAL_MIB: u32 = 2_048;
/// Bytes of the disk that logs leave free.
const FREE: u64 = 1 << 30;
/// Lines written at once are those of so long, so that a container that talks all the time costs little.
const GATHER: Duration = Duration::from_millis(200);
/// Lines written at once, of about 64 KiB at most.
const LINES: usize = 256;
/// An engine that has sent nothing for so long has no more lines of a container.
const CAUGHT_UP: Duration = Duration::from_secs(1);
/// From the end of a container's log until its engine says that it has ended.
const ENDS_WITHIN: Duration = Duration::from_secs(2);
/// Asked for after a log has broken off.
const LAST_LINES: u32 = 100;
/// Until a full disk is tried again.
const RETRY: Duration = Duration::from_secs(10);

/// Where logs are kept in the agent's directory; `None`: an admin wants none.
pub fn store(agent: &std::path::Path, mib: Option<u32>) -> Option<Store> {
    let total = u64::from(mib.unwrap_or(TOTAL_MIB)) << 20;
    (total > 0).then(|| Store::new(agent.join(DIRECTORY), Limits { total, free: FREE }))
}

/// Does what a [`Keeper`](keeper::Keeper) is told; to be driven to the agent's end.
pub async fn keep(engine: Engine, store: Option<Store>, mut wishes: mpsc::UnboundedReceiver<Wish>) {
    let mut work = JoinSet::new();
    // Those that are read, each with who waits for the end.
    let mut read: BTreeMap<String, Vec<oneshot::Sender<()>>> = BTreeMap::new();
    // Those that are to be read once more: they have started again before their end was seen.
    let mut again: BTreeSet<String> = BTreeSet::new();
    loop {
        tokio::select! {
            wish = wishes.recv() => {
                let (container, waits) = match wish {
                    Some(Wish::Follow(container)) => (container, None),
                    Some(Wish::Finish(container, done)) => (container, Some(done)),
                    None => return std::future::pending().await,
                };
                let Some(store) = &store else { continue };
                if let Some(waiting) = read.get_mut(&container) {
                    if waits.is_none() {
                        again.insert(container);
                    }
                    waiting.extend(waits);
                } else {
                    read.insert(container.clone(), waits.into_iter().collect());
                    work.spawn(read_out(engine.clone(), store.clone(), container));
                }
            }
            Some(ended) = work.join_next() => {
                let container: String = ended.expect("reading logs does not panic");
                if again.remove(&container) && let Some(store) = &store {
                    work.spawn(read_out(engine.clone(), store.clone(), container));
                } else {
                    // Whoever waited is told by the drop.
                    read.remove(&container);
                }
            }
        }
    }
}

async fn read_out(engine: Engine, store: Store, container: String) -> String {
    if let Err(reason) = follow(&engine, store, &container).await {
        tracing::debug!(container, reason, "its log is not read any more");
    }
    container
}

/// Keeps a container's log until it stops.
async fn follow(engine: &Engine, store: Store, container: &str) -> Result<(), String> {
    let Some(ContainerLog { source, places, has_output }) = engine.log_source(container).await? else {
        return Ok(());
    };
    let (running, ended) = watch::channel(());
    let files =
        places.into_iter().map(|place| files::keep(store.clone(), source.clone(), place, ended.clone()));
    let output = async {
        let read = if has_output {
            follow_while_running(engine, &store, &source, container).await
        } else {
            engine.until_ended(container).await;
            Ok(())
        };
        // What it wrote last is read from its files, too.
        drop(running);
        read
    };
    let (read, _) = tokio::join!(output, join_all(files));
    read
}

/// An engine that cannot read on in its own file, as after a full disk, ends the log as if the
/// container had stopped. It is asked once more, since the container may have been restarted,
/// and from then on for its last lines, which sooner or later lie behind the damage.
async fn follow_while_running(
    engine: &Engine,
    store: &Store,
    source: &Source,
    container: &str,
) -> Result<(), String> {
    for round in 1..=u32::MAX {
        let tail = (round > 2).then_some(LAST_LINES);
        follow_output(engine, store.clone(), source.clone(), container, tail).await?;
        // It may say a moment later that the container has ended.
        if timeout(RETRY.min(ENDS_WITHIN * round), engine.until_ended(container)).await.is_ok() {
            break;
        }
        if round == 2 {
            tracing::warn!(container, "the engine ends the log of a container that runs");
        }
    }
    Ok(())
}

async fn follow_output(
    engine: &Engine,
    store: Store,
    source: Source,
    container: &str,
    tail: Option<u32>,
) -> Result<(), String> {
    let backlog = store.backlog(source.clone());
    let resumed = blocking(move || Writer::resume(store, source)).await;
    let (mut writer, last) = resumed.map_err(|error| error.to_string())?;
    let mut lines = Unwritten { resumed: Resumed::after(last), ..Unwritten::default() };
    backlog.set(lines.resumed.since());
    let pieces = engine.log(container, true, tail, lines.resumed.since()).await?;
    // The engine hands over piece by piece even where many are waiting, so only time can gather
    // them.
    let mut chunks = pin!(tokio_stream::StreamExt::chunks_timeout(pieces, LINES, GATHER).peekable());
    let mut broken = None;
    loop {
        if timeout(CAUGHT_UP, chunks.as_mut().peek()).await.is_err() {
            backlog.set(None);
        }
        let Some(chunk) = chunks.next().await else { break };
        backlog.set(chunk.iter().flatten().find_map(|(_, piece)| split_stamp(piece).0));
        for piece in chunk {
            match piece {
                Ok((stderr, bytes)) => lines.take(stderr, &bytes),
                Err(error) => broken = Some(error),
            }
        }
        writer = write(writer, &mut lines.batch, container).await;
    }
    match broken {
        // It goes on when the engine is back.
        Some(error) => Err(error),
        None => blocking(move || writer.finish()).await.map_err(|error| error.to_string()),
    }
}

/// Writes lines, as soon as the disk takes them: until then the engine keeps what follows.
async fn write(mut writer: Writer, lines: &mut Batch, container: &str) -> Writer {
    let mut told = false;
    while !lines.is_empty() {
        let batch = std::mem::take(lines);
        let written = tokio::task::spawn_blocking(move || {
            let written = writer.append(&batch);
            (writer, batch, written)
        });
        let (back, batch, written) = written.await.expect("writing logs does not panic");
        writer = back;
        *lines = batch;
        match written {
            Ok(()) => lines.clear(),
            Err(error) => {
                if !std::mem::replace(&mut told, true) {
                    tracing::warn!(container, %error, "its log is not kept for now");
                }
                sleep(RETRY).await;
            }
        }
    }
    writer
}

/// On a thread of its own: a disk that stalls must not hold up the heartbeats.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    tokio::task::spawn_blocking(work).await.expect("reading and writing logs does not panic")
}

/// Lines that are to be written.
#[derive(Default)]
struct Unwritten {
    resumed: Resumed,
    batch: Batch,
}

impl Unwritten {
    /// Takes a line behind its stamp, unless it is kept already.
    fn take(&mut self, stderr: bool, line: &[u8]) {
        let (Some(at), line) = split_stamp(line) else { return };
        let line = line.strip_suffix(b"\n").unwrap_or(line);
        let line = line.strip_suffix(b"\r").unwrap_or(line);
        let awaited = self.resumed.since();
        if self.resumed.is_new(at, stderr, line) {
            if let Some(last) = awaited {
                self.batch.push(last, true, MISSING.as_bytes());
            }
            self.batch.push(at, stderr, line);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Bytes that would be written.
    fn taken(lines: &[&str], last: Option<logs::Last>) -> usize {
        let mut unwritten = Unwritten { resumed: Resumed::after(last), ..Unwritten::default() };
        lines.iter().for_each(|line| unwritten.take(false, line.as_bytes()));
        unwritten.batch.len()
    }

    #[test]
    fn lines_that_are_kept_already_are_not_kept_again() {
        let line = |second: u32, text: &str| format!("2026-01-01T00:00:{second:02}.000000000Z {text}\n");
        let at = logs::Stamp::of(line(5, "").as_bytes()).unwrap();
        let last = logs::Last { at, newest: at, stderr: false, text: b"same".to_vec(), times: 2, mark: None };
        let told = [line(5, "early"), line(5, "same"), line(5, "same"), line(5, "same"), line(6, "new")];
        let told: Vec<&str> = told.iter().map(String::as_str).collect();
        assert_eq!(taken(&told, Some(last.clone())), taken(&told[3..], None));
        // The engine has removed the file with the last line.
        let later = [line(7, "x"), line(8, "y")];
        let later: Vec<&str> = later.iter().map(String::as_str).collect();
        let said = taken(&[&line(5, MISSING)], None);
        assert_eq!(taken(&later, Some(last)), said + taken(&later, None));
    }
}
