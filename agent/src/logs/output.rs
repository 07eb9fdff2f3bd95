//! What a task's containers printed, as frames of a log stream.

use std::{pin::pin, time::Duration};

use bytes::{Bytes, BytesMut};
use futures_util::{Stream, TryStreamExt as _, stream};
use logs::{Piece, Position, Stamp};
use model::node::session::{LogFrame, LogOptions};
use tokio::{sync::mpsc::Sender, time::sleep};

use crate::{
    attempts::Line,
    engine::{Engine, before_now, split_stamp},
};

/// Larger frames would delay others on the same connection. There is room for the longest line that
/// Docker's parts are joined to, with its stamp.
const MAX_FRAME: usize = 65 << 10;
/// How long a line waits for others to share its frame.
const GATHER: Duration = Duration::from_millis(10);

/// Sends what was asked for of a task's attempts, which it is given in their order.
///
/// Pieces that come close together go in one frame: the engine makes one of each line and hands
/// them over one by one, and a frame has to pass several programs.
pub struct Output<'a> {
    frames: &'a Sender<LogFrame>,
    options: LogOptions,
    since: Option<Stamp>,
    /// The attempt and the place in it behind the last piece taken: the cursor of the next frame.
    attempt: u32,
    position: Position,
    /// What is still to be skipped of this attempt.
    skipped: Position,
    stderr: bool,
    /// Of standard output and error: whether the last piece that was taken has left a line open.
    open: [bool; 2],
    bytes: BytesMut,
}

impl<'a> Output<'a> {
    /// A cursor that cannot be read counts as none.
    pub fn new(frames: &'a Sender<LogFrame>, mut options: LogOptions) -> Self {
        let after = options.after.as_deref().and_then(|cursor| {
            let (attempt, position) = cursor.split_once(' ')?;
            attempt.parse().ok().zip(position.parse().ok())
        });
        if after.is_some() {
            (options.since, options.tail) = (None, None);
        }
        let (attempt, position) = after.unwrap_or((0, Position::START));
        let since = options.since.map(|since| before_now(since).into());
        Self {
            frames,
            options,
            since,
            attempt,
            position,
            skipped: position,
            stderr: false,
            open: [false; 2],
            bytes: BytesMut::new(),
        }
    }

    /// Turns to an attempt; false when it lies before the cursor.
    pub async fn begin(&mut self, attempt: u32) -> bool {
        if attempt > self.attempt {
            self.end_lines().await;
            if self.skipped.last().is_some() {
                drop(self.frames.send(LogFrame::Gap).await);
            }
            (self.attempt, self.position, self.skipped) = (attempt, Position::START, Position::START);
        }
        attempt == self.attempt
    }

    /// Sends what the attempt's container printed; only the last one is followed.
    ///
    /// # Errors
    /// It cannot be read; in words.
    pub async fn container(&mut self, engine: &Engine, id: &str, is_last: bool) -> Result<(), String> {
        engine.answers_about(id).await?;
        let since = self.skipped.last().or(self.since);
        let pieces = engine.log(id, self.options.follow && is_last, self.options.tail, since).await?;
        self.pour(pieces).await
    }

    /// The attempt is read once more: what was sent of it is left out then.
    pub fn skip_sent(&mut self) {
        self.skipped = self.position;
    }

    /// Sends lines that were kept of the attempt. `is_cut`: there may have been more before them.
    pub async fn kept(&mut self, lines: &[Line], is_cut: bool) {
        let first = lines.first().and_then(|line| split_stamp(&line.text).0);
        // Where a position is looked for, its absence tells. Only a client that resumes gets the frame.
        if is_cut && first >= self.since && self.skipped.last().is_none() && self.options.after.is_some() {
            drop(self.frames.send(LogFrame::Gap).await);
        }
        if !lines.is_empty() && self.skipped.last().is_none() {
            self.end_lines().await;
        }
        let surplus = self.options.tail.map_or(0, |tail| lines.len().saturating_sub(tail as usize));
        let pieces =
            lines[surplus..].iter().map(|line| Ok((line.stderr, [&line.text[..], b"\n"].concat().into())));
        drop(self.pour(stream::iter(pieces.collect::<Vec<_>>())).await);
    }

    /// Ends lines in the middle of which a program has died: what follows is no part of them.
    async fn end_lines(&mut self) {
        for stderr in [false, true] {
            if std::mem::take(&mut self.open[usize::from(stderr)]) {
                self.stderr = stderr;
                self.bytes.extend_from_slice(b"\n");
                self.send().await;
            }
        }
    }

    /// Sends pieces until they end or fail, or nobody takes the frames.
    async fn pour(
        &mut self,
        pieces: impl Stream<Item = Result<(bool, Bytes), String>>,
    ) -> Result<(), String> {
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
                    self.take(stderr, &bytes).await;
                }
            }
        }
        self.send().await;
        end
    }

    /// Adds a piece, which stands behind its stamp, if it was asked for.
    async fn take(&mut self, stderr: bool, piece: &[u8]) {
        let (at, text) = split_stamp(piece);
        match at.map(|at| self.skipped.skip(at)) {
            Some(Piece::Read) => return,
            Some(Piece::AfterGap) => drop(self.frames.send(LogFrame::Gap).await),
            Some(Piece::Unread) | None => {}
        }
        // The engine knows whole seconds only.
        if at.zip(self.since).is_some_and(|(at, since)| at < since) {
            return;
        }
        if stderr != self.stderr {
            self.send().await;
            self.stderr = stderr;
        }
        for part in if self.options.timestamps { piece } else { text }.chunks(MAX_FRAME) {
            if self.bytes.len() + part.len() > MAX_FRAME {
                self.send().await;
            }
            self.bytes.extend_from_slice(part);
        }
        self.open[usize::from(stderr)] = !piece.ends_with(b"\n");
        if let Some(at) = at {
            self.position.advance(at, stderr);
        }
    }

    /// Sends what there is. Nobody may take it any more.
    async fn send(&mut self) {
        if !self.bytes.is_empty() {
            let bytes = self.bytes.split().freeze();
            let cursor = self.options.follow.then(|| format!("{} {}", self.attempt, self.position));
            drop(self.frames.send(LogFrame::Data { stderr: self.stderr, bytes, cursor }).await);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::StreamExt as _;
    use tokio::sync::mpsc::channel;

    use super::*;

    /// The first second of an attempt of which only the last lines are kept.
    const CUT: u32 = 30;

    /// The frames of attempts, each with the seconds of its lines; odd ones are of standard error.
    async fn sent(attempts: &[(u32, &[u32])], options: LogOptions) -> Vec<(String, Option<String>)> {
        let (sender, mut frames) = channel(16);
        let mut output = Output::new(&sender, LogOptions { follow: true, ..options });
        for (attempt, seconds) in attempts {
            let line = |second: &u32| Line {
                stderr: second % 2 == 1,
                text: format!("2026-01-01T00:00:{second:02}Z {attempt}.{second}").into(),
            };
            if output.begin(*attempt).await {
                output
                    .kept(&seconds.iter().map(line).collect::<Vec<_>>(), seconds.first() == Some(&CUT))
                    .await;
            }
        }
        let told = |frame| match frame {
            LogFrame::Data { bytes, cursor, .. } => {
                (String::from_utf8_lossy(&bytes).trim().to_owned(), cursor)
            }
            other => (format!("{other:?}"), None),
        };
        std::iter::from_fn(|| frames.try_recv().ok()).map(told).collect()
    }

    #[tokio::test]
    async fn a_stream_goes_on_behind_any_of_its_frames() {
        // The node's clock was set back before the third attempt.
        let attempts: [(u32, &[u32]); 3] = [(1, &[11, 12]), (2, &[13, 16, 15, 18, 18, 19]), (3, &[1, 2])];
        let all = sent(&attempts, LogOptions::default()).await;
        assert_eq!(all.len(), 9, "{all:?}");
        for (place, (_, after)) in all.iter().enumerate() {
            let options =
                LogOptions { after: after.clone(), since: Some(Duration::ZERO), ..LogOptions::default() };
            assert_eq!(sent(&attempts, options).await, all[place + 1..]);
        }
    }

    #[tokio::test]
    async fn a_stream_says_that_the_line_at_its_cursor_is_gone() {
        let after = sent(&[(1, &[1])], LogOptions::default()).await.remove(0).1;
        for (left, line) in [((1, &[5][..]), "1.5"), ((2, &[1]), "2.1")] {
            let frames = sent(&[left], LogOptions { after: after.clone(), ..LogOptions::default() }).await;
            assert_eq!(frames.iter().map(|(text, _)| text).collect::<Vec<_>>(), ["Gap", line]);
        }
    }

    #[tokio::test]
    async fn a_stream_says_that_the_first_lines_of_an_attempt_are_gone() {
        let attempts: [(u32, &[u32]); 2] = [(1, &[1]), (2, &[CUT, 31])];
        let after = async |after| sent(&attempts, LogOptions { after, ..LogOptions::default() }).await;
        let texts = |frames: Vec<(String, _)>| frames.into_iter().map(|(text, _)| text).collect::<Vec<_>>();
        let all = after(None).await;
        assert_eq!(texts(after(all[0].1.clone()).await), ["Gap", "2.30", "2.31"]);
        assert_eq!(texts(after(all[1].1.clone()).await), ["2.31"]);
        assert_eq!(texts(after(Some(String::new())).await), ["1.1", "Gap", "2.30", "2.31"]);
        assert_eq!(texts(all), ["1.1", "2.30", "2.31"]);
    }

    #[tokio::test]
    async fn a_line_ends_with_its_attempt() {
        let (sender, mut frames) = channel(16);
        let mut output = Output::new(&sender, LogOptions::default());
        for (attempt, text) in [(1, "fatal"), (2, "start\n"), (3, "asks: ")] {
            output.begin(attempt).await;
            output.pour(stream::iter([Ok((false, Bytes::from(text)))])).await.unwrap();
        }
        let mut all = Vec::new();
        while let Ok(LogFrame::Data { bytes, .. }) = frames.try_recv() {
            all.extend(bytes);
        }
        assert_eq!(String::from_utf8_lossy(&all), "fatal\nstart\nasks: ");
    }

    #[tokio::test]
    async fn lines_that_come_one_by_one_share_frames_and_wait_for_no_more() {
        const LINES: usize = 10_000;
        let (sender, mut frames) = channel(16);
        let lines = stream::iter(0..LINES).then(|_| async {
            tokio::task::yield_now().await;
            Ok((false, Bytes::from("\n")))
        });
        let lines = lines.chain(stream::pending());
        tokio::spawn(async move { Output::new(&sender, LogOptions::default()).pour(lines).await });
        let mut lengths = Vec::new();
        while lengths.iter().sum::<usize>() < LINES {
            let Some(LogFrame::Data { bytes, .. }) = frames.recv().await else { panic!("an end") };
            lengths.push(bytes.len());
        }
        assert!(lengths.len() < LINES / 2, "{} frames", lengths.len());
    }

    #[tokio::test]
    async fn lines_that_are_there_already_share_a_frame() {
        let (sender, mut frames) = channel(16);
        let mut output = Output::new(&sender, LogOptions::default());
        for (stderr, text) in [(true, "one\n"), (true, "two\n"), (false, "three\n"), (false, "four\n")] {
            output.take(stderr, text.as_bytes()).await;
        }
        output.take(false, &vec![b'x'; MAX_FRAME + 1]).await;
        output.send().await;
        output.send().await;
        drop(sender);
        let mut sent = Vec::new();
        while let Some(frame) = frames.recv().await {
            let LogFrame::Data { stderr, bytes, .. } = frame else { panic!("{frame:?}") };
            sent.push((stderr, bytes.len()));
        }
        assert_eq!(sent, [(true, 8), (false, 11), (false, MAX_FRAME), (false, 1)]);
    }
}
