//! The two directions of the stream between a command and its client.

use std::{
    sync::{Mutex, PoisonError},
    time::Duration,
};

use model::{exec::Frame, status::Message};
use proto::{codec::Message as _, v1::ExecPull};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep_until},
};
use tonic::Streaming;

/// Why a command ended before it did so itself.
pub(crate) enum Cut {
    /// Nobody is there who could hear why.
    Gone,
    Over(String),
    /// It was ended from outside, and may be partly done.
    Interrupted(Message),
}

impl From<String> for Cut {
    fn from(why: String) -> Self {
        Self::Over(why)
    }
}

/// Adds the likely cause to an error about a file system that cannot be written.
pub(crate) fn with_unit_hint(mut error: String) -> String {
    if error.to_lowercase().contains("read-only file system") {
        // Short, since the audit keeps 256 bytes.
        error.push_str("; add it to ReadWritePaths= (`systemctl edit orch-agent`) and restart the agent");
    }
    error
}

/// What the client sends.
pub(crate) struct FromClient<'a> {
    pub(crate) frames: &'a mut Streaming<ExecPull>,
    pub(crate) quiet: &'a Quiet,
}

impl FromClient<'_> {
    /// The next frame; `None` when the client has gone.
    pub(crate) async fn next(&mut self) -> Option<Frame> {
        let frame = next(self.frames).await;
        self.quiet.no_more();
        frame
    }

    /// Returns when the client has gone.
    pub(crate) async fn gone(mut self) {
        while self.next().await.is_some() {}
    }
}

/// The way to the client.
#[derive(Clone, Copy)]
pub(crate) struct ToClient<'a> {
    pub(crate) frames: &'a mpsc::Sender<Frame>,
    pub(crate) quiet: &'a Quiet,
}

impl ToClient<'_> {
    pub(crate) async fn send(&self, frame: Frame) -> Result<(), Cut> {
        self.frames.send(frame).await.map_err(|_| Cut::Gone)?;
        self.quiet.no_more();
        Ok(())
    }
}

pub(crate) async fn next(frames: &mut Streaming<ExecPull>) -> Option<Frame> {
    Frame::from_bytes(&frames.message().await.ok()??.frame).ok()
}

/// When something was last read or written.
pub(crate) struct Quiet(Mutex<Instant>);

impl Quiet {
    pub(crate) fn since_now() -> Self {
        Self(Mutex::new(Instant::now()))
    }

    pub(crate) fn no_more(&self) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Instant::now();
    }

    /// Returns when nothing has happened for so long.
    pub(crate) async fn for_long(&self, long: Duration) {
        loop {
            let until = *self.0.lock().unwrap_or_else(PoisonError::into_inner) + long;
            if until <= Instant::now() {
                return;
            }
            sleep_until(until).await;
        }
    }
}
