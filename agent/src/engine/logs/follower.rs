//! Follows a container's log without the losses of the engine's own followers.
//!
//! These lose lines in two ways, both without an error, so the log is opened again where it was:
//!
//! - Docker 20.10 ends a follower that is behind when the container stops
//!   (`tests/upstream/docker-follower-ends-with-container.sh`).
//! - At the end of a rotated file a follower goes on with the newest one, and skips those between
//!   (`tests/upstream/docker-follower-skips-rotated-files.sh`). No answer of the engine shows that,
//!   but the age of its files does, where they are on this machine.

use std::{
    path::PathBuf,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use futures_util::{Stream, StreamExt as _, stream, stream::BoxStream};
use logs::{Piece, Position, Stamp};
use rustix::fs::{AtFlags, CWD, StatxFlags, statx};

use super::lines::Stamped;
use crate::engine::logs::split_stamp;

/// The line of standard error that stands where the engine no longer had what came next.
pub const MISSING: &str = "orch: lines may be missing here: the engine dropped them before they were \
                           read (--log-max-size, --log-max-files)";
/// The times of files are behind the clock by up to a tick of the kernel.
const TICK: Duration = Duration::from_millis(20);
/// A stamp's text up to the hundredth of a second.
const HUNDREDTHS: usize = "2026-01-01T00:00:00.00".len();

/// What the engine is asked for.
#[derive(Debug, Clone, Copy)]
pub struct Query {
    /// Until the container stops.
    pub follow: bool,
    /// Only so many lines from the end.
    pub tail: Option<u32>,
    /// Only from this second on.
    pub since: Option<Stamp>,
}

/// The pieces of a log, each once. `open` asks the engine; `rotated` is the engine's newest file
/// but one.
pub fn pieces<Open>(open: Open, query: Query, rotated: Option<PathBuf>) -> impl Stream<Item = Stamped> + Send
where
    Open: Fn(Query) -> BoxStream<'static, Stamped> + Send + Sync,
{
    let follower = Follower {
        pieces: open(query),
        opened: SystemTime::now().into(),
        open,
        query,
        rotated,
        read: Position::START,
        skipped: Position::START,
        is_rest: false,
    };
    stream::unfold(follower, |mut follower| async { Some((follower.next().await?, follower)) })
}

struct Follower<Open> {
    open: Open,
    rotated: Option<PathBuf>,
    /// The newest request, when it was made, and its answer.
    query: Query,
    opened: Stamp,
    pieces: BoxStream<'static, Stamped>,
    /// Behind the last piece that was handed on.
    read: Position,
    /// What is still to be skipped of the answer.
    skipped: Position,
    /// The answer is what was left when the container had stopped.
    is_rest: bool,
}

impl<Open: Fn(Query) -> BoxStream<'static, Stamped>> Follower<Open> {
    async fn next(&mut self) -> Option<Stamped> {
        loop {
            let piece = match self.pieces.next().await {
                Some(Ok(piece)) => piece,
                // The container may be removed by now: its stream has ended well all the same.
                Some(Err(_)) if self.is_rest => return None,
                Some(Err(why)) => {
                    self.query.follow = false;
                    return Some(Err(why));
                }
                // Without a position, the lines that `tail` left out cannot be told from the rest.
                None if self.query.follow && (self.read.last().is_some() || self.query.tail.is_none()) => {
                    self.is_rest = true;
                    self.open_again();
                    continue;
                }
                None => return None,
            };
            let Some(at) = split_stamp(&piece.1).0 else { return Some(Ok(piece)) };
            match (self.skipped.skip(at), self.read.last()) {
                (Piece::Read, _) => {}
                (Piece::AfterGap, Some(last)) => {
                    let rest = std::mem::replace(&mut self.pieces, stream::empty().boxed());
                    self.pieces = stream::iter([Ok(piece)]).chain(rest).boxed();
                    return Some(Ok((true, format!("{last} {MISSING}\n").into())));
                }
                (_, Some(last)) if may_have_skipped(self.window(last, at)).await => self.open_again(),
                _ => {
                    self.read.advance(at, piece.0);
                    return Some(Ok(piece));
                }
            }
        }
    }

    fn open_again(&mut self) {
        let since = self.read.last().or(self.query.since);
        self.query = Query { follow: !self.is_rest, tail: None, since };
        (self.skipped, self.opened) = (self.read, SystemTime::now().into());
        self.pieces = (self.open)(self.query);
    }

    /// The file to look at between two pieces, and since when the engine has read the file of the
    /// first; `None` where no file can lie between them.
    fn window(&self, last: Stamp, at: Stamp) -> Option<(PathBuf, Stamp)> {
        // The engine holds all files open that were there when it was asked.
        let is_followed = self.query.follow && at > self.opened;
        // No file is filled in less, and a busy log is not looked at for each line.
        let is_apart = last.as_str()[..HUNDREDTHS] != at.as_str()[..HUNDREDTHS];
        let file = self.rotated.as_ref().filter(|_| is_followed && is_apart)?;
        Some((file.clone(), last.max(self.opened)))
    }
}

/// Whether a file that is rotated already was begun after that time.
async fn may_have_skipped(window: Option<(PathBuf, Stamp)>) -> bool {
    let Some((file, since)) = window else { return false };
    let found = tokio::task::spawn_blocking(move || statx(CWD, &file, AtFlags::empty(), StatxFlags::BTIME));
    let Ok(Ok(found)) = found.await else { return false };
    // Zero on a file system that does not keep it.
    let (seconds, nanos) = (found.stx_btime.tv_sec.unsigned_abs(), found.stx_btime.tv_nsec);
    Stamp::from(UNIX_EPOCH + Duration::new(seconds, nanos) + TICK) > since
}
