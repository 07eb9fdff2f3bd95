//! SIGHUP, which admins and recipes for logrotate send to a daemon out of habit.

use std::{io, thread};

use signal_hook::{consts::SIGHUP, iterator::Signals};

/// Has the process answer SIGHUP with a line in its log. Without this it would end at once, cut
/// what it carries and say nothing. Starts a thread.
///
/// # Errors
/// The process may have no more descriptors or threads.
pub fn outlive_hangups() -> io::Result<()> {
    let mut hangups = Signals::new([SIGHUP])?;
    let answer = move || {
        for _ in hangups.forever() {
            tracing::warn!("SIGHUP changes nothing: the configuration is read at a start");
        }
    };
    thread::Builder::new().name("hangups".into()).spawn(answer).map(drop)
}
