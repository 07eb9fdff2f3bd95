//! Standard error that holds nobody up.
//!
//! A journal whose disk hangs stops reading. A daemon that waited for it would miss its heartbeats,
//! and the watchdog of leases would stop between two kills. So lines are dropped then, and counted.
//!
//! `tracing-appender` does that with a thread. But the mesh must have none when it gives root up,
//! and lines that wait for one are lost with a killed process.

use std::{
    io::{self, Write},
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    io::retry_on_intr,
    pipe::PIPE_BUF,
};

/// How long a line waits for room, unless the one before it was dropped. Less than an election.
const PATIENCE: Timespec = Timespec { tv_sec: 0, tv_nsec: 50_000_000 };
const NOT_AT_ALL: Timespec = Timespec { tv_sec: 0, tv_nsec: 0 };

/// Lines dropped since the last one that was written.
static DROPPED: AtomicU64 = AtomicU64::new(0);

/// Takes a whole line with each write.
pub(crate) struct LossyStderr;

impl Write for LossyStderr {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if DROPPED.load(Relaxed) > 0 {
            if !has_room(&NOT_AT_ALL) {
                DROPPED.fetch_add(1, Relaxed);
                return Ok(line.len());
            }
            if let lines @ 1.. = DROPPED.swap(0, Relaxed) {
                tracing::warn!(lines, "lines of this log were dropped: its reader did not take them");
            }
        }
        let mut stderr = io::stderr().lock();
        // A pipe that has room promises no more than that.
        if !line.chunks(PIPE_BUF).all(|part| has_room(&PATIENCE) && stderr.write_all(part).is_ok()) {
            DROPPED.fetch_add(1, Relaxed);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn has_room(within: &Timespec) -> bool {
    let stderr = io::stderr();
    let mut asked = [PollFd::new(&stderr, PollFlags::OUT)];
    retry_on_intr(|| poll(&mut asked, Some(within))).is_ok() && asked[0].revents() == PollFlags::OUT
}
