//! What containers print, as frames of a log stream.

use std::{future::ready, path::Path, pin::pin, time::Duration};

use agent_core::{
    engine::EngineErrorKind,
    labels::{LOG_FILES, SERVICE_NAME, SLOT},
};
use bollard::models::ContainerInspectResponse;
use bollard::query_parameters::LogsOptionsBuilder;
use bollard::{container::LogOutput, errors::Error as DockerError, query_parameters::LogsOptions};
use bytes::{Bytes, BytesMut};
use futures_util::{Stream, StreamExt, TryStreamExt as _, stream};
use logs::{Source, Stamp};
use model::session::{LogFrame, LogOptions};
use time::{OffsetDateTime, format_description::well_known::Rfc3339};
use tokio::{sync::mpsc::Sender, time::sleep};

use super::{
    Engine,
    error::{Doing, sorted},
    layers::Layers,
    view,
};
use crate::kept::file::Place;

/// Larger frames would delay others on the same connection.
const MAX_FRAME: usize = 64 << 10;
/// How long a line waits for others to share its frame.
const GATHER: Duration = Duration::from_millis(10);

impl Engine {
    /// Pours what a container prints; until nobody takes the frames any more, when it is followed.
    ///
    /// # Errors
    /// It cannot be read; in words.
    pub async fn pour_log(
        &self,
        container: &str,
        options: &LogOptions,
        frames: &Sender<LogFrame>,
    ) -> Result<(), String> {
        self.pour(container, options, frames).await.map_err(|error| sorted(Doing::Use, &error).message)
    }

    /// Whose a container's log is, and where the files lie that belong to it; `None` when it is gone or not ours.
    ///
    /// # Errors
    /// The engine cannot be asked; in words.
    pub async fn log_source(&self, container: &str) -> Result<Option<(Source, Vec<Place>)>, String> {
        let failed = |error| sorted(Doing::Use, &error);
        let client = self.client().await.map_err(|error| failed(error).message)?;
        let inspected = match client.inspect_container(container, None).await.map_err(failed) {
            Err(error) if error.kind == EngineErrorKind::NotFound => return Ok(None),
            inspected => inspected.map_err(|error| error.message)?,
        };
        let labels = inspected.config.as_ref().and_then(|config| config.labels.clone()).unwrap_or_default();
        let Some(own) = view::labels(&labels) else { return Ok(None) };
        let text = |key: &str| labels.get(key).cloned().unwrap_or_default();
        let mut places = Vec::new();
        for file in text(LOG_FILES).lines() {
            match self.place(&inspected, file) {
                Ok(place) => places.push(place),
                Err(why) => tracing::warn!(container, file, why, "a log file is not kept"),
            }
        }
        let source = Source {
            service: own.service,
            name: text(SERVICE_NAME),
            slot: text(SLOT),
            release: own.template.0,
            task: own.task,
            attempt: own.attempt,
            file: String::new(),
        };
        Ok(Some((source, places)))
    }

    /// Where a file of a container lies on this machine.
    fn place(&self, container: &ContainerInspectResponse, file: &str) -> Result<Place, &'static str> {
        if !self.0.address.starts_with("unix://") {
            return Err("the engine is on another machine");
        }
        let layers = Layers::of(container);
        let is_mount = |path: &Path| {
            let mut mounts = container.mounts.iter().flatten();
            mounts.any(|mount| mount.destination.as_deref().is_some_and(|to| Path::new(to) == path))
        };
        let file = layers.real(Path::new(file), is_mount);
        let mounts = container.mounts.iter().flatten().filter_map(|mount| {
            let path = file.strip_prefix(mount.destination.as_ref()?).ok()?;
            Some((path, mount))
        });
        if let Some((path, mount)) = mounts.min_by_key(|(path, _)| path.as_os_str().len()) {
            // The agent could read more in a directory of the machine than the container's user.
            if mount.typ.as_deref() != Some("volume") {
                return Err(
                    "it lies in a directory of the node or in memory; only the container's own and volumes are read",
                );
            }
            let root = mount.source.as_deref().unwrap_or_default().into();
            return Ok(Place { root, path: path.to_owned() });
        }
        let root = layers
            .own()
            .ok_or("neither the engine nor the kernel says where the container's files are")?
            .into();
        Ok(Place { root, path: file.strip_prefix("/").unwrap_or(&file).to_owned() })
    }

    /// What a container has printed since a time, and prints until it stops; each piece with its time, and whether it is of standard
    /// error. The engine knows whole seconds only, so some of it is older.
    ///
    /// # Errors
    /// The engine cannot be asked; in words. So does an item that says what went wrong.
    pub async fn growing_log(
        &self,
        container: &str,
        since: Option<Stamp>,
    ) -> Result<impl Stream<Item = Result<(bool, Bytes), String>> + Send + use<>, String> {
        let failed = |error| sorted(Doing::Use, &error).message;
        let pieces = self.pieces(container, true, None, since.map_or(0, |since| since.unix_seconds())).await;
        Ok(pieces.map_err(failed)?.map(move |piece| piece.map_err(failed)))
    }

    /// The pieces of a log from a second of Unix time on, each behind its stamp, and whether it is
    /// of standard error.
    ///
    /// Docker 20.10 ends a follower that is behind when the container stops, without an error
    /// (`findings/docker-follower-ends-with-container.sh`). So what is left is read after it.
    async fn pieces(
        &self,
        container: &str,
        follow: bool,
        tail: Option<u32>,
        since: i64,
    ) -> Result<impl Stream<Item = Result<(bool, Bytes), DockerError>> + Send + use<>, DockerError> {
        let (client, container) = (self.client().await?, container.to_owned());
        let open = move |query| {
            let pieces = client.logs(&container, Some(query));
            pieces.map_ok(|piece| (matches!(piece, LogOutput::StdErr { .. }), piece.into_bytes()))
        };
        let first =
            (open(query(follow, tail, since)).boxed(), ReadPosition::default(), follow.then_some(open));
        Ok(stream::unfold(first, move |(mut pieces, mut read, mut again)| async move {
            loop {
                match pieces.next().await {
                    Some(Ok((_, piece))) if !read.is_new(Stamp::of(&piece)) => {}
                    Some(piece) => {
                        let again = again.filter(|_| piece.is_ok());
                        return Some((piece, (pieces, read, again)));
                    }
                    None => {
                        let rest = again.take()?(query(false, None, read.rewind(tail, since)?));
                        // The container may be removed by now: its stream has ended well all the same.
                        pieces = rest.take_while(|piece| ready(piece.is_ok())).boxed();
                    }
                }
            }
        }))
    }

    async fn pour(
        &self,
        container: &str,
        options: &LogOptions,
        frames: &Sender<LogFrame>,
    ) -> Result<(), DockerError> {
        let since = options.since.map(before_now);
        let second = since.map_or(0, OffsetDateTime::unix_timestamp);
        let output = self.pieces(container, options.follow, options.tail, second).await?;
        let shown = output.try_filter_map(|(stderr, bytes)| {
            let (stamp, text) = stamped(&bytes);
            // The engine knows whole seconds only.
            let is_asked = stamp.zip(since).is_none_or(|(stamp, since)| stamp >= since);
            let start = if options.timestamps { 0 } else { bytes.len() - text.len() };
            ready(Ok(is_asked.then(|| (stderr, bytes.slice(start..)))))
        });
        Gathered::new(frames).pour(shown).await
    }
}

/// How far a log was read. Stamps repeat in the parts of a long line, and those of standard output
/// and standard error are not quite in order.
#[derive(Default)]
struct ReadPosition {
    has_read: bool,
    is_rewound: bool,
    /// The stamp of the last piece; `None` once a second reading has passed it.
    last: Option<Stamp>,
    /// Pieces that had this stamp.
    repeats: usize,
    newest: Option<Stamp>,
}

impl ReadPosition {
    /// Begins the second reading, and says at which second of Unix time; `None`: what was read
    /// cannot be told from the rest. `tail` and `since` are those of the first reading.
    fn rewind(&mut self, tail: Option<u32>, since: i64) -> Option<i64> {
        self.is_rewound = true;
        let whole = (tail.is_none() && !self.has_read).then_some(since);
        self.last.map(|last| last.unix_seconds()).or(whole)
    }

    /// Whether the next piece was not read before.
    fn is_new(&mut self, stamp: Option<Stamp>) -> bool {
        if !self.is_rewound {
            self.has_read = true;
            if stamp.is_some() {
                self.repeats = if stamp == self.last { self.repeats + 1 } else { 1 };
                (self.last, self.newest) = (stamp, self.newest.max(stamp));
            }
            return true;
        }
        // The last piece may have been rotated away.
        if self.last.is_none() || stamp > self.newest {
            self.last = None;
            return true;
        }
        if stamp == self.last {
            self.repeats -= 1;
            self.last = self.last.filter(|_| self.repeats > 0);
        }
        false
    }
}

/// Pieces that come close together go in one frame: the engine makes one of each line and hands
/// them over one by one, and a frame has to pass several programs.
struct Gathered<'a> {
    frames: &'a Sender<LogFrame>,
    stderr: bool,
    bytes: BytesMut,
}

impl<'a> Gathered<'a> {
    fn new(frames: &'a Sender<LogFrame>) -> Self {
        Self { frames, stderr: false, bytes: BytesMut::new() }
    }

    /// Sends pieces until they end or fail, or nobody takes the frames.
    async fn pour<E>(mut self, pieces: impl Stream<Item = Result<(bool, Bytes), E>>) -> Result<(), E> {
        let mut pieces = pin!(pieces);
        let mut due = pin!(sleep(GATHER));
        let mut end = Ok(());
        while !self.frames.is_closed() {
            tokio::select! {
                () = &mut due, if !self.bytes.is_empty() => self.send().await,
                piece = pieces.try_next() => {
                    let Ok(Some((stderr, bytes))) = piece else {
                        end = piece.map(drop);
                        break;
                    };
                    if self.bytes.is_empty() {
                        due.set(sleep(GATHER));
                    }
                    self.add(stderr, &bytes).await;
                }
            }
        }
        self.send().await;
        end
    }

    async fn add(&mut self, stderr: bool, bytes: &[u8]) {
        if stderr != self.stderr {
            self.send().await;
            self.stderr = stderr;
        }
        for piece in bytes.chunks(MAX_FRAME) {
            if self.bytes.len() + piece.len() > MAX_FRAME {
                self.send().await;
            }
            self.bytes.extend_from_slice(piece);
        }
    }

    /// Sends what there is. Nobody may take it any more.
    async fn send(&mut self) {
        if !self.bytes.is_empty() {
            let bytes = self.bytes.split().freeze();
            drop(self.frames.send(LogFrame::Data { stderr: self.stderr, bytes }).await);
        }
    }
}

/// So long ago; the beginning of all logs where that is further than time goes.
pub(crate) fn before_now(span: Duration) -> OffsetDateTime {
    let span = time::Duration::try_from(span).ok();
    let then = span.and_then(|span| OffsetDateTime::now_utc().checked_sub(span));
    then.unwrap_or(OffsetDateTime::UNIX_EPOCH)
}

/// The time stamp before the first blank, and what follows.
pub(crate) fn stamped(line: &[u8]) -> (Option<OffsetDateTime>, &[u8]) {
    let blank = line.iter().position(|byte| *byte == b' ');
    let stamp = blank.and_then(|at| str::from_utf8(&line[..at]).ok());
    match (stamp.and_then(|stamp| OffsetDateTime::parse(stamp, &Rfc3339).ok()), blank) {
        (Some(stamp), Some(at)) => (Some(stamp), &line[at + 1..]),
        _ => (None, line),
    }
}

fn query(follow: bool, tail: Option<u32>, since: i64) -> LogsOptions {
    let tail = tail.map_or("all".to_owned(), |lines| lines.to_string());
    let query = LogsOptionsBuilder::new().stdout(true).stderr(true).timestamps(true);
    query.follow(follow).tail(&tail).since(i32::try_from(since.max(0)).unwrap_or(i32::MAX)).build()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What the second reading adds to the first; pieces by the nanoseconds of their stamps.
    fn rest(first: &[i64], second: &[i64]) -> Vec<i64> {
        let stamp =
            |nanos| Some(Stamp::from(OffsetDateTime::UNIX_EPOCH + time::Duration::nanoseconds(nanos)));
        let mut read = ReadPosition::default();
        assert!(first.iter().all(|at| read.is_new(stamp(*at))));
        assert_eq!(read.rewind(None, 0), Some(0));
        second.iter().copied().filter(|at| read.is_new(stamp(*at))).collect()
    }

    #[test]
    fn a_second_reading_goes_on_where_the_first_ended() {
        assert_eq!(rest(&[], &[1, 2]), [1, 2]);
        assert_eq!(rest(&[1, 2, 2], &[1, 2, 2, 2, 3]), [2, 3], "in the middle of a long line");
        assert_eq!(rest(&[1, 4, 3], &[1, 4, 3, 2, 5]), [2, 5], "two streams out of order");
        assert_eq!(rest(&[1, 2], &[7, 6]), [7, 6], "the last piece was rotated away");
        assert_eq!(ReadPosition::default().rewind(Some(0), 0), None, "older lines were not asked for");
    }

    #[tokio::test]
    async fn lines_that_come_one_by_one_share_frames_and_wait_for_no_more() {
        const LINES: usize = 10_000;
        let (sender, mut frames) = tokio::sync::mpsc::channel(16);
        let lines = stream::iter(0..LINES).then(|_| async {
            tokio::task::yield_now().await;
            Ok::<_, ()>((false, Bytes::from("\n")))
        });
        tokio::spawn(async move { Gathered::new(&sender).pour(lines.chain(stream::pending())).await });
        let mut lengths = Vec::new();
        while lengths.iter().sum::<usize>() < LINES {
            let Some(LogFrame::Data { bytes, .. }) = frames.recv().await else { panic!("an end") };
            lengths.push(bytes.len());
        }
        assert!(lengths.len() < LINES / 2, "{} frames", lengths.len());
    }

    #[tokio::test]
    async fn lines_that_are_there_already_share_a_frame() {
        let (sender, mut frames) = tokio::sync::mpsc::channel(16);
        let mut gathered = Gathered::new(&sender);
        for (stderr, text) in [(true, "one\n"), (true, "two\n"), (false, "three\n"), (false, "four\n")] {
            gathered.add(stderr, text.as_bytes()).await;
        }
        gathered.add(false, &vec![b'x'; MAX_FRAME + 1]).await;
        gathered.send().await;
        gathered.send().await;
        drop(sender);
        let mut sent = Vec::new();
        while let Some(frame) = frames.recv().await {
            let LogFrame::Data { stderr, bytes } = frame else { panic!("{frame:?}") };
            sent.push((stderr, bytes.len()));
        }
        assert_eq!(sent, [(true, 8), (false, 11), (false, MAX_FRAME), (false, 1)]);
    }
}
