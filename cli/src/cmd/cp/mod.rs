//! `cp`: files from a task and to one, as tar archives that the engine packs and unpacks.

mod pack;
mod pieces;
mod unpack;

use std::{
    io::{self, Read as _, Write as _},
    path::{Path, PathBuf},
    pin::pin,
};

use model::{
    exec::{Exec, Frame, Work},
    request::Request,
};
use tokio::task::{JoinError, JoinHandle, spawn_blocking};

use self::pieces::{Pieces, Sink, pipe};
use super::Session;
use crate::{
    args::Cp,
    client::{ExecInput, ExecOutput, ExecStream},
    exit::{Code, Failure},
    output,
};

/// One end of a copy.
#[derive(Debug, PartialEq, Eq)]
enum End {
    /// `TASK:/PATH`.
    There { task: String, path: String },
    /// On this machine.
    Here(PathBuf),
    /// `-`: an archive on standard input or output.
    Archive,
}

impl End {
    /// What begins with a `/` or a `.` is a path here, whatever it contains.
    fn of(text: &str) -> Self {
        match text.split_once(':') {
            _ if text == "-" => Self::Archive,
            Some((task, path)) if !task.is_empty() && !text.starts_with(['/', '.']) => {
                Self::There { task: task.to_owned(), path: path.to_owned() }
            }
            _ => Self::Here(text.into()),
        }
    }
}

/// Copies files.
///
/// # Errors
/// It was refused, or something of it cannot be read or written.
pub async fn run(session: &Session, cp: Cp) -> Result<Code, Failure> {
    let (from, to) = (End::of(&cp.from), End::of(&cp.to));
    let (task, work) = match (&from, &to) {
        (End::There { task, path }, End::Here(_) | End::Archive) => {
            let path = path.clone();
            (task, if cp.previous { Work::ReadPrevious { path } } else { Work::Read { path } })
        }
        (End::Here(_) | End::Archive, End::There { .. }) if cp.previous => {
            return Err(Failure::invalid("--previous: nothing is copied into a container that has ended"));
        }
        (End::Here(_) | End::Archive, End::There { task, path }) => {
            (task, Work::Write { path: path.clone() })
        }
        _ => {
            let message = "one of the two is in a task, TASK:/PATH, and the other one here; a path here that contains a colon begins with ./";
            return Err(Failure::invalid(message));
        }
    };
    let exec = Exec { work, limit: session.global.timeout, despite_freeze: cp.despite_freeze };
    let request = Request::Exec { of: task.clone(), exec: Box::new(exec) };
    let stream = session.client()?.exec(request).await?;
    if stream.place.chosen {
        output::note(format!("({} on {})", stream.place.label, stream.place.node));
    }
    match (from, to) {
        (End::There { path, .. }, to) => fetch(stream, path, to).await?,
        (from, End::There { path, .. }) => bring(stream, from, path).await?,
        _ => {}
    }
    Ok(Code::DONE)
}

async fn fetch(stream: ExecStream, path: String, to: End) -> Result<(), Failure> {
    let ExecStream { mut output, input: _held, .. } = stream;
    let (sink, pieces) = pipe();
    let writing = spawn_blocking(move || match to {
        End::Here(to) => unpack::unpack(pieces, &path, &to),
        _ => print(pieces),
    });
    let receiving = async move {
        let came = receive(&mut output, &sink).await;
        if let Err(failure) = &came {
            sink.fail(&failure.message).await;
        }
        drop(sink);
        came
    };
    finish(receiving, writing).await
}

/// Waits for both, but not for the rest of an archive that cannot be written.
async fn finish(
    receiving: impl Future<Output = Result<(), Failure>>,
    mut writing: JoinHandle<Result<(), Failure>>,
) -> Result<(), Failure> {
    let mut receiving = pin!(receiving);
    tokio::select! {
        came = &mut receiving => {
            let written = writing.await.map_err(panicked)?;
            // Why nothing comes any more says more than that an archive is not whole.
            came.and(written)
        }
        written = &mut writing => {
            written.map_err(panicked)??;
            receiving.await
        }
    }
}

async fn receive(output: &mut ExecOutput, sink: &Sink) -> Result<(), Failure> {
    loop {
        match output.next().await.map_err(broke)? {
            // Whoever has read the archive's end, or could not write, reads no more.
            Frame::Data { bytes, .. } => drop(sink.send(bytes).await),
            Frame::Exited(_) => return Ok(()),
            Frame::Failed(why) => return Err(Failure::error(why)),
            Frame::Interrupted(why) => return Err(Failure::error(why.to_string())),
            Frame::Ready | Frame::Found { .. } | Frame::Has(_) | Frame::End | Frame::Resize(_) => {}
        }
    }
}

async fn bring(stream: ExecStream, from: End, path: String) -> Result<(), Failure> {
    let ExecStream { mut output, input, .. } = stream;
    let directory = loop {
        match output.next().await.map_err(broke)? {
            Frame::Found { directory } => break directory,
            Frame::Failed(why) => return Err(Failure::error(why)),
            Frame::Interrupted(why) => return Err(Failure::error(why.to_string())),
            _ => {}
        }
    };
    if from == End::Archive && !directory {
        return Err(Failure::error(format!("{path} is no directory: an archive is unpacked in one")));
    }
    if !directory && path.ends_with('/') && matches!(&from, End::Here(from) if !from.is_dir()) {
        return Err(Failure::error(format!("there is no directory {path} in the task")));
    }
    let (sink, mut pieces) = pipe();
    let reading = spawn_blocking(move || match from {
        End::Here(from) => pack::pack(&from, (!directory).then_some(Path::new(&path)), sink),
        _ => io::copy(&mut io::stdin().lock(), &mut sink.writer())
            .map(drop)
            .map_err(|error| Failure::error(format!("standard input: {error}"))),
    });
    let sending = send(&mut pieces, &input);
    let outcome = tokio::select! {
        // It ended early, and says why.
        outcome = result(&mut output) => outcome,
        whole = sending => match whole {
            true => result(&mut output).await,
            // What went wrong here says the reader.
            false => Ok(()),
        },
    };
    drop(pieces);
    // The reader may wait for standard input for ever.
    outcome?;
    reading.await.map_err(panicked)?
}

/// Sends an archive to its end. False when it broke off: then nothing tells the engine that it is whole.
async fn send(pieces: &mut Pieces, input: &ExecInput) -> bool {
    while let Some(piece) = pieces.next().await {
        let Ok(bytes) = piece else { return false };
        input.send(Frame::Data { stderr: false, bytes }).await;
    }
    input.send(Frame::End).await;
    true
}

async fn result(output: &mut ExecOutput) -> Result<(), Failure> {
    loop {
        let frame = output.next().await;
        match frame.map_err(|why| broke(format!("{why}; the target may be written in part: copy again")))? {
            Frame::Exited(_) => return Ok(()),
            Frame::Failed(why) => return Err(Failure::error(why)),
            Frame::Interrupted(why) => return Err(Failure::error(why.to_string())),
            _ => {}
        }
    }
}

fn print(mut archive: Pieces) -> Result<(), Failure> {
    let mut out = io::stdout().lock();
    let mut buffer = vec![0; model::exec::MAX_DATA];
    let failed = |error: io::Error| Failure::error(format!("standard output: {error}"));
    while let read @ 1.. = archive.read(&mut buffer).map_err(failed)? {
        out.write_all(&buffer[..read]).map_err(failed)?;
    }
    out.flush().map_err(failed)
}

fn broke(why: String) -> Failure {
    Failure::error(format!("the connection broke: {why}"))
}

fn panicked(error: JoinError) -> Failure {
    Failure::error(format!("copying ended: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_end_is_in_a_task_here_or_an_archive() {
        let there = |task: &str, path: &str| End::There { task: task.into(), path: path.into() };
        assert_eq!(End::of("ispyb.2:/var/log"), there("ispyb.2", "/var/log"));
        assert_eq!(End::of("-"), End::Archive);
        for here in ["log", "/a:b", "./a:b", "../x", ":/x"] {
            assert_eq!(End::of(here), End::Here(here.into()));
        }
    }

    #[tokio::test]
    async fn a_write_that_fails_ends_the_copy_before_the_archive_has_come() {
        let writing = spawn_blocking(|| Err(Failure::error("no space")));
        let failure = finish(std::future::pending(), writing).await.unwrap_err();
        assert_eq!(failure.message, "no space");
    }
}
