//! Lines that a search finds in what is kept, as frames of a log stream.

use std::time::{Duration, Instant};

use logs::{Query, Search, Source, Stamp, Step, Store};
use model::{
    id::ServiceId,
    node::session::{LogFrame, LogOptions, LogOrigin},
    service::probe::pattern,
};
use tokio::{sync::mpsc::Sender, time::sleep};

use crate::engine::before_now;

/// Larger frames would delay others on the same connection.
const FRAME: usize = 60 << 10;
/// Lines wait so long for others.
const GATHER: Duration = Duration::from_millis(20);
/// Between two looks whether something was written.
const LOOK_EVERY: Duration = Duration::from_millis(200);
/// Lines that wait longer than this to be kept are worth a word.
const BEHIND: Duration = Duration::from_secs(3);
/// After all times: from here on lines are sent as they are written.
const NOW: &str = "9999-12-31T23:59:59.999999999Z";

/// Sends what is there, and then what is written if it is to be followed; until nobody takes the frames any more.
///
/// # Errors
/// The expression is none, the disk fails, or lines that were asked for are not kept yet; in words.
pub async fn send(
    store: Store,
    service: ServiceId,
    options: LogOptions,
    frames: &Sender<LogFrame>,
) -> Result<(), String> {
    let asked = options.search.unwrap_or_default();
    let query = Query {
        service: Some(service),
        slot: asked.slot,
        release: asked.release,
        task: asked.task,
        since: options.since.map(|since| before_now(since).into()),
        until: asked.until.map(|until| before_now(until).into()),
        grep: asked.grep.as_deref().map(pattern).transpose()?,
        tail: options.tail,
    };
    let mut written = store.writes();
    // Before the search: what is written while it runs may be missed.
    let behind = query.behind(&store, before_now(BEHIND).into());
    let begun = store.clone();
    let mut search = blocking(move || Search::new(begun, query)).await?;
    loop {
        let mut sending = Sending::to(frames.clone());
        search = blocking(move || {
            while let Some(step) = search.step()? {
                if !sending.take(step) {
                    break;
                }
            }
            sending.flush();
            Ok(search)
        })
        .await?;
        if !options.follow {
            return behind.map_or(Ok(()), |(Source { name, slot, .. }, from)| {
                Err(format!("what {name}.{slot} wrote from {from} on may be missing: it is still being read"))
            });
        }
        if frames.send(LogFrame::Reached(NOW.to_owned())).await.is_err() {
            return Ok(());
        }
        while store.writes() == written {
            tokio::select! {
                () = sleep(LOOK_EVERY) => {}
                () = frames.closed() => return Ok(()),
            }
        }
        written = store.writes();
        search = blocking(move || search.again().map(|()| search)).await?;
    }
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> std::io::Result<T> + Send + 'static,
) -> Result<T, String> {
    let done = tokio::task::spawn_blocking(work).await.map_err(|error| error.to_string())?;
    done.map_err(|error| format!("what is kept of the logs cannot be read: {error}"))
}

/// Puts lines of one source into one frame.
struct Sending {
    frames: Sender<LogFrame>,
    of: Option<(Source, bool)>,
    lines: Vec<u8>,
    since: Instant,
}

impl Sending {
    fn to(frames: Sender<LogFrame>) -> Self {
        Self { frames, of: None, lines: Vec::new(), since: Instant::now() }
    }

    /// False when nobody takes the frames any more.
    fn take(&mut self, step: Step<'_>) -> bool {
        match step {
            Step::Line { source, stderr, at, text } => {
                let is_other = self.of.as_ref().is_none_or(|(of, err)| (of, *err) != (source, stderr));
                if (is_other || self.lines.len() + text.len() > FRAME) && !self.flush() {
                    return false;
                }
                if is_other {
                    self.of = Some((source.clone(), stderr));
                }
                self.lines.extend_from_slice(at.as_str().as_bytes());
                self.lines.push(b' ');
                self.lines.extend_from_slice(text);
                self.lines.push(b'\n');
                self.since.elapsed() < GATHER || self.flush()
            }
            Step::Reached(time) => self.flush() && self.reached(time),
        }
    }

    fn reached(&self, time: Stamp) -> bool {
        self.frames.blocking_send(LogFrame::Reached(time.to_string())).is_ok()
    }

    fn flush(&mut self) -> bool {
        self.since = Instant::now();
        let Some((source, stderr)) = self.of.as_ref().filter(|_| !self.lines.is_empty()) else {
            return !self.frames.is_closed();
        };
        let Source { name, slot, release, task, file, .. } = source;
        let of =
            LogOrigin { label: format!("{name}.{slot}"), task: *task, release: *release, file: file.clone() };
        let bytes = std::mem::take(&mut self.lines).into();
        self.frames.blocking_send(LogFrame::Found { of, stderr: *stderr, bytes }).is_ok()
    }
}
