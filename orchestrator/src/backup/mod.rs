//! Seals backups and hands them out; [`schedule`] writes those that come by themselves, and [`local`]
//! each manager's own snapshots.

pub mod local;
pub mod schedule;

use std::{
    io::{self, Write},
    sync::{Mutex, PoisonError},
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use manager_core::Backup;
use model::request::{ApiError, Reply, Response};
use tokio::{runtime::Handle, time::timeout};

use crate::inputs::ReplySink;

/// One part of an answer.
const PART: usize = 256 << 10;
/// A client that takes no part for so long gets no more: others wait for their turn.
const PATIENCE: Duration = Duration::from_secs(60);

/// One at a time: each has the whole state in memory, encoded.
static TURN: Mutex<()> = Mutex::new(());

/// Answers a client with a backup, part by part, as fast as it reads. Takes a thread for as long; `runtime` keeps the time.
pub fn send(backup: Backup, sink: ReplySink, runtime: Handle) {
    let Backup { to, view, keyring, state, .. } = backup;
    let mut parts = Parts { sink, runtime, index: view.index, part: BytesMut::new() };
    // At once, so that nobody takes this manager for a silent one while it encodes.
    if parts.send(Response::Backup(Bytes::new())).is_err() {
        return;
    }
    let _turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
    let state = manager_core::encode_state(&state);
    let last = match ::backup::seal((&view, &keyring, &state), &to, &mut parts) {
        Ok(()) => Ok(Response::BackupEnd(Box::new(view))),
        Err(::backup::SealError::Io(error)) => Err(ApiError::internal(error.to_string())),
        Err(error) => Err(ApiError::malformed(error)),
    };
    // Whoever is gone needs no end.
    drop(parts.answer(last));
}

struct Parts {
    sink: ReplySink,
    runtime: Handle,
    index: u64,
    part: BytesMut,
}

impl Parts {
    fn send(&self, response: Response) -> io::Result<()> {
        self.answer(Ok(response))
    }

    fn answer(&self, answer: Result<Response, ApiError>) -> io::Result<()> {
        let reply = answer.map(|response| Reply { response, index: self.index, stale: false });
        let sent = self.runtime.block_on(async { timeout(PATIENCE, self.sink.send(reply)).await });
        match sent {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) => Err(io::Error::other("the client has gone away")),
            Err(_) => Err(io::Error::other("the client does not read")),
        }
    }
}

impl Write for Parts {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.part.extend_from_slice(bytes);
        if self.part.len() >= PART {
            self.flush()?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        if self.part.is_empty() {
            return Ok(());
        }
        let part = self.part.split().freeze();
        self.send(Response::Backup(part))
    }
}
