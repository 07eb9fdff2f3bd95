//! The lines of many searches in the order of time. What is no search's passes as it comes.
//!
//! A line waits until every other node has sent a later one, or has said that it is past that time. Of each node one frame waits here,
//! the rest waits there.

use std::collections::BTreeMap;

use bytes::Bytes;
use model::node::session::{LogFrame, LogOrigin};

/// Bytes of a line's time.
const STAMP: usize = 30;

/// Lines that wait, by their sources.
#[derive(Default)]
pub struct Merge {
    open: BTreeMap<usize, Source>,
}

#[derive(Default)]
struct Source {
    /// No earlier line comes any more.
    reached: String,
    found: Option<Found>,
}

struct Found {
    of: LogOrigin,
    stderr: bool,
    lines: Bytes,
}

impl Source {
    fn next(&self) -> &[u8] {
        match &self.found {
            Some(found) => stamp(&found.lines),
            None => self.reached.as_bytes(),
        }
    }
}

fn stamp(line: &[u8]) -> &[u8] {
    &line[..line.len().min(STAMP)]
}

impl Merge {
    /// Waits for all of these.
    pub fn of(sources: impl Iterator<Item = usize>) -> Self {
        Self { open: sources.map(|source| (source, Source::default())).collect() }
    }

    /// Takes a source's next frame; it is to have none that waits. Returns a frame that need not wait.
    pub fn take(&mut self, source: usize, frame: LogFrame) -> Option<LogFrame> {
        match (self.open.get_mut(&source), frame) {
            (Some(open), LogFrame::Found { of, stderr, bytes }) => {
                open.found = Some(Found { of, stderr, lines: bytes }).filter(|found| !found.lines.is_empty());
                None
            }
            (Some(open), LogFrame::Reached(time)) => {
                open.reached = time;
                None
            }
            (_, frame) => {
                if matches!(frame, LogFrame::End(_)) {
                    self.open.remove(&source);
                }
                Some(frame)
            }
        }
    }

    /// Whether a frame of this source waits.
    pub fn is_waiting(&self, source: usize) -> bool {
        self.open.get(&source).is_some_and(|source| source.found.is_some())
    }

    /// The next lines that nothing comes before.
    pub fn next(&mut self) -> Option<(usize, LogFrame)> {
        let waiting = self.open.iter().filter(|(_, source)| source.found.is_some());
        let (&first, _) = waiting.min_by_key(|(_, source)| source.next())?;
        let others = self.open.iter().filter(|(source, _)| **source != first).map(|(_, other)| other.next());
        let limit: Option<Vec<u8>> = others.min().map(<[u8]>::to_vec);
        let source = self.open.get_mut(&first)?;
        let found = source.found.as_mut()?;
        let mut ready = 0;
        for line in found.lines.split_inclusive(|byte| *byte == b'\n') {
            if limit.as_deref().is_some_and(|limit| stamp(line) > limit) {
                break;
            }
            ready += line.len();
        }
        if ready == 0 {
            return None;
        }
        let bytes = found.lines.split_to(ready);
        let frame = LogFrame::Found { of: found.of.clone(), stderr: found.stderr, bytes };
        if found.lines.is_empty() {
            let last = frame_end(&frame);
            source.reached = source.reached.clone().max(last);
            source.found = None;
        }
        Some((first, frame))
    }
}

/// The time of a frame's last line: the next one is no earlier.
fn frame_end(frame: &LogFrame) -> String {
    let LogFrame::Found { bytes, .. } = frame else { return String::new() };
    let last = bytes.trim_ascii_end().rsplit(|byte| *byte == b'\n').next().unwrap_or_default();
    String::from_utf8_lossy(stamp(last)).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(seconds: &[u32]) -> LogFrame {
        let lines = seconds.iter().map(|second| format!("{} x\n", time(*second)));
        LogFrame::Found { of: LogOrigin::default(), stderr: false, bytes: lines.collect::<String>().into() }
    }

    fn time(second: u32) -> String {
        format!("2026-01-01T00:00:{second:02}.000000000Z")
    }

    #[test]
    fn lines_wait_for_what_may_come_before_them() {
        let mut merge = Merge::of(0..3);
        assert_eq!(merge.take(0, found(&[1, 2, 5])), None);
        assert_eq!(merge.next(), None, "nothing is known of the others");
        merge.take(1, found(&[3]));
        assert_eq!(merge.take(2, LogFrame::End(None)), Some(LogFrame::End(None)));
        assert_eq!(merge.next(), Some((0, found(&[1, 2]))));
        assert_eq!(merge.next(), Some((1, found(&[3]))));
        assert!(!merge.is_waiting(1) && merge.is_waiting(0));
        assert_eq!(merge.next(), None, "the second may still have one of before 5");
        merge.take(1, LogFrame::Reached(time(4)));
        assert_eq!(merge.next(), None);
        merge.take(1, LogFrame::Reached(time(6)));
        assert_eq!(merge.next(), Some((0, found(&[5]))));
    }

    #[test]
    fn what_containers_print_is_not_held_up() {
        let mut merge = Merge::of(0..2);
        let line = LogFrame::Data { stderr: true, bytes: Bytes::from_static(b"x\n"), cursor: None };
        assert_eq!(merge.take(1, line.clone()), Some(line));
    }
}
