//! Programs that run in a container with a stream in both directions, and their end.
//!
//! The stream is read here and not by bollard, so that a program of somebody else's cannot decide
//! how many bytes are collected.
//!
//! Engines cannot end a program that they run beside a container's own, and let it run on when its stream breaks. But each has a
//! session of its own ([`end_session`]), whose processes this machine's kernel knows.

use std::{
    fs, io,
    path::Path,
    pin::pin,
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use bollard::{
    models::{ExecConfig, ExecInspectResponse},
    query_parameters::ResizeExecOptionsBuilder,
};
use bytes::Bytes;
use http::{Request, header};
use http_body_util::Full;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use model::exec::{MAX_DATA, Program, TerminalSize};
use rustix::{
    io::Errno,
    process::{Pid, Signal, kill_process},
};
use tokio::{
    io::{AsyncReadExt as _, BufReader, ReadHalf, WriteHalf, split},
    sync::{OwnedSemaphorePermit, Semaphore, mpsc},
    time::{MissedTickBehavior, interval, timeout},
};

use super::{
    Engine, chain,
    error::{Doing, sorted},
};
use crate::engine::logs::raw::HEADER;

/// Between two questions whether a program has ended that has closed its output. Nearly all end with it, so that one question does; the
/// engine's events would take a subscription for each program.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// An engine that was asked for a program has begun it within this time, or does not.
const BEGINS_WITHIN: Duration = Duration::from_secs(10);
/// Processes that are told that their client has gone get so long to put things in order.
/// Less than the agent gives itself to stop.
const GRACE: Duration = Duration::from_millis(1_500);

/// Two seconds after a program's end the engine drops what it could not pass on, and tells nobody
/// (`tests/upstream/docker-exec-drops-the-end-of-output.sh`). So while its reader is behind, the
/// engine is asked so often whether it has ended. No answer within the same time counts as an end.
const END_SEEN_WITHIN: Duration = Duration::from_millis(250);
/// Bytes that are then read ahead: more than the pipes and sockets on the way hold.
const READ_AHEAD: usize = 1 << 20;
/// Bytes of memory that output takes while it waits for its reader, at most. An engine that is only
/// slow makes it be read ahead too.
const MAX_WAITING: u32 = 8 << 20;
/// What a piece of it takes beside its bytes.
const OF_A_PIECE: usize = 128;

/// An agent that does not get to read for this long may miss those two seconds.
const STALL: Duration = Duration::from_millis(1_500);
/// The engine's socket holds at least this many bytes, each piece counted with [`PIECE_IN_SOCKET`].
/// Output that stays below was never held back by the engine.
const SOCKET_HOLDS: usize = 64 << 10;
const PIECE_IN_SOCKET: usize = 1 << 10;

type Stream = TokioIo<Upgraded>;
/// Bytes of output, and whether they are of standard error.
type Piece = (bool, Bytes);
/// A piece with its share of [`MAX_WAITING`].
type Waiting = (io::Result<Piece>, OwnedSemaphorePermit);

/// A program that runs.
pub struct Attached {
    /// The engine's id of it.
    pub id: String,
    /// What it writes.
    pub output: Output,
    /// What it reads; its end is to be shut down.
    pub input: WriteHalf<Stream>,
    /// It reads from a pipe whose end has not been sent. Who sends the end clears this.
    pub awaits_input: bool,
}

/// What a program writes.
pub struct Output(mpsc::UnboundedReceiver<Waiting>);

impl Output {
    /// The next bytes, and whether they are of standard error; `None` at the end.
    ///
    /// # Errors
    /// The engine broke off; with [`io::ErrorKind::UnexpectedEof`], output may be missing.
    pub async fn next(&mut self) -> io::Result<Option<Piece>> {
        self.0.recv().await.map(|(piece, _)| piece).transpose()
    }
}

/// Notices that the agent did not read for so long that the engine may have dropped output.
struct Stalls {
    last_awake: Instant,
    /// What was read since a stall, while the program has not been seen running after it.
    read_since: Option<usize>,
}

impl Stalls {
    /// Notes that the agent is awake. Returns whether it has been stalled until now.
    fn wake(&mut self, now: Instant) -> bool {
        let was_stalled = now - std::mem::replace(&mut self.last_awake, now) > STALL;
        if was_stalled {
            self.read_since.get_or_insert(0);
        }
        was_stalled
    }

    fn note_running(&mut self) {
        self.read_since = None;
    }

    fn note_read(&mut self, length: usize) {
        self.read_since = self.read_since.map(|read| read + length + PIECE_IN_SOCKET);
    }

    fn may_have_lost_output(&self) -> bool {
        self.read_since.is_some_and(|read| read >= SOCKET_HOLDS)
    }
}

/// The engine's stream of it.
struct Pieces {
    stream: BufReader<ReadHalf<Stream>>,
    is_terminal: bool,
    /// Of the piece that is being read: whether it is of standard error, and how many bytes are still to come.
    piece: (bool, usize),
    buffer: Vec<u8>,
}

impl Pieces {
    /// Passes them on as fast as they are taken, and the last ones at once. `id`: of the program.
    async fn pass_on(mut self, engine: Engine, id: String, to: &mpsc::UnboundedSender<Waiting>) {
        let room = Arc::new(Semaphore::new(MAX_WAITING as usize));
        let (mut looks, mut ahead) = (interval(END_SEEN_WITHIN), 0_usize);
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut stalls = Stalls { last_awake: Instant::now(), read_since: None };
        loop {
            while ahead == 0 {
                tokio::select! {
                    biased;
                    _ = room.acquire_many(MAX_WAITING - MAX_DATA as u32) => break,
                    _ = looks.tick() => {
                        stalls.wake(Instant::now());
                        if engine.is_known_to_run(&id).await {
                            stalls.note_running();
                        } else {
                            ahead = READ_AHEAD;
                        }
                    }
                }
            }
            let mut next = pin!(self.next());
            let piece = loop {
                let piece = tokio::select! {
                    biased;
                    piece = &mut next => Some(piece),
                    _ = looks.tick() => None,
                };
                // An engine that was stalled too may not answer at the first time.
                let is_in_doubt =
                    stalls.wake(Instant::now()) || (stalls.read_since.is_some() && piece.is_none());
                if is_in_doubt && engine.is_known_to_run(&id).await {
                    stalls.note_running();
                }
                if let Some(piece) = piece {
                    break piece;
                }
            };
            let piece = match piece.transpose() {
                Some(piece) => piece,
                None if stalls.may_have_lost_output() => Err(io::ErrorKind::UnexpectedEof.into()),
                None => return,
            };
            let length = piece.as_ref().map(|(_, bytes)| bytes.len()).ok();
            let share = room.clone().acquire_many_owned((length.unwrap_or(0) + OF_A_PIECE) as u32).await;
            let sent = to.send((piece, share.expect("it is never closed")));
            let (Ok(()), Some(length)) = (sent, length) else { return };
            ahead = ahead.saturating_sub(length);
            stalls.note_read(length);
        }
    }

    async fn next(&mut self) -> io::Result<Option<Piece>> {
        while !self.is_terminal && self.piece.1 == 0 {
            let mut header = [0; HEADER];
            // The stream ends between two pieces.
            match self.stream.read_exact(&mut header).await {
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
                read => read?,
            };
            let [stream, _, _, _, length @ ..] = header;
            self.piece = (stream == 2, u32::from_be_bytes(length) as usize);
        }
        let (stderr, left) = self.piece;
        let most = if self.is_terminal { MAX_DATA } else { left.min(MAX_DATA) };
        let read = self.stream.read(&mut self.buffer[..most]).await?;
        if read == 0 && left > 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        self.piece.1 = left.saturating_sub(read);
        Ok((read > 0).then(|| (stderr, Bytes::copy_from_slice(&self.buffer[..read]))))
    }
}

impl Engine {
    /// Begins a program in a container.
    ///
    /// # Errors
    /// The container does not run, or the engine cannot be asked; in words. A program that is not there ends with 126 or 127.
    pub async fn attach(&self, container: &str, program: &Program) -> Result<Attached, String> {
        // Engines of before 23 (API 1.42) do not know it, and are told when the program runs.
        let size = program.terminal.map(|size| vec![usize::from(size.rows), usize::from(size.columns)]);
        let options = ExecConfig {
            attach_stdin: Some(program.stdin),
            attach_stdout: Some(true),
            attach_stderr: Some(true),
            console_size: size.clone(),
            tty: Some(program.terminal.is_some()),
            env: Some(program.env.iter().map(|(key, value)| format!("{key}={value}")).collect()),
            cmd: Some(program.command.clone()),
            user: program.user.clone(),
            working_dir: program.workdir.clone(),
            ..ExecConfig::default()
        };
        let failed = |error| sorted(Doing::Use, &error).message;
        let client = self.client().await.map_err(failed)?;
        let id = client.create_exec(container, options).await.map_err(failed)?.id;
        let is_terminal = program.terminal.is_some();
        let body =
            serde_json::json!({ "Detach": false, "Tty": is_terminal, "ConsoleSize": size }).to_string();
        let request = Request::post(format!("/v{}/exec/{id}/start", client.client_version()))
            .header(header::CONNECTION, "Upgrade")
            .header(header::UPGRADE, "tcp")
            .header(header::CONTENT_TYPE, "application/json")
            .body(Full::new(Bytes::from(body)))
            .map_err(|error| error.to_string())?;
        let stream = hyper::upgrade::on(self.send(request).await?).await.map_err(|error| chain(&error));
        let (read, input) = split(TokioIo::new(stream?));
        let stream = BufReader::new(read);
        let pieces = Pieces { stream, is_terminal, piece: (false, 0), buffer: vec![0; MAX_DATA] };
        let ((to, output), engine, own) = (mpsc::unbounded_channel(), self.clone(), id.clone());
        tokio::spawn(async move {
            tokio::select! {
                () = pieces.pass_on(engine, own, &to) => {}
                () = to.closed() => {}
            }
        });
        Ok(Attached { id, output: Output(output), input, awaits_input: program.stdin && !is_terminal })
    }

    /// Whether the engine says in time that a program has not ended.
    async fn is_known_to_run(&self, id: &str) -> bool {
        let state = timeout(END_SEEN_WITHIN, async { self.client().await?.inspect_exec(id).await }).await;
        matches!(state, Ok(Ok(state)) if state.running == Some(true))
    }

    /// Gives a program's terminal another size. One that has ended needs none.
    pub async fn resize(&self, id: &str, size: TerminalSize) {
        let Ok(client) = self.client().await else { return };
        let size = ResizeExecOptionsBuilder::new().h(size.rows.into()).w(size.columns.into()).build();
        if let Err(error) = client.resize_exec(id, size).await {
            tracing::debug!(%error, "a terminal keeps its size");
        }
    }

    /// Waits for a program's end; its exit code.
    ///
    /// # Errors
    /// The engine cannot be asked, or has forgotten it with its container; in words.
    pub async fn exit_code(&self, id: &str) -> Result<i64, String> {
        let failed = |error| sorted(Doing::Use, &error).message;
        loop {
            let client = self.client().await.map_err(failed)?;
            let state = client.inspect_exec(id).await.map_err(failed)?;
            match state.exit_code.filter(|_| state.running != Some(true)) {
                Some(code) => return Ok(code),
                None => tokio::time::sleep(LOOK_EVERY).await,
            }
        }
    }

    /// Ends what is left of a program: itself, and what it began and did not send away into a session of its own.
    /// `is_cut`: it has had only a part of its input.
    pub async fn end(&self, container: &str, id: &str, is_cut: bool) {
        let Ok(client) = self.client().await else { return };
        let until = Instant::now() + BEGINS_WITHIN;
        let state = loop {
            let Ok(state) = client.inspect_exec(id).await else { return };
            if !is_to_begin(&state) || Instant::now() > until {
                break state;
            }
            tokio::time::sleep(LOOK_EVERY).await;
        };
        let Some(session) = state.pid.and_then(|pid| i32::try_from(pid).ok()).filter(|pid| *pid > 1) else {
            return;
        };
        let (own, is_running) = (container.to_owned(), state.running == Some(true));
        let ended =
            tokio::task::spawn_blocking(move || end_session(Path::new("/proc"), &own, session, is_cut)).await;
        match ended {
            Ok(Ok(0)) if is_running => {
                tracing::warn!(container, "a command goes on: its process is not seen from here");
            }
            Ok(Ok(count)) => tracing::debug!(container, count, "processes of a command were ended"),
            Ok(Err(error)) => tracing::warn!(container, %error, "a command goes on: it cannot be ended"),
            Err(error) => tracing::error!(%error, "the end of a command"),
        }
    }
}

/// Whether a program has yet to get its process. The engine answers before, and says that it runs before, too.
fn is_to_begin(state: &ExecInspectResponse) -> bool {
    state.exit_code.is_none() && state.pid.is_none_or(|pid| pid < 1)
}

/// Ends the processes of a container's session: asks them as the end of a terminal does, and kills what is left a little later. Returns
/// how many there were.
///
/// # Errors
/// This process may not end them.
fn end_session(proc: &Path, container: &str, session: i32, is_cut: bool) -> io::Result<usize> {
    let found = members(proc, container, session);
    if is_cut {
        // In `gunzip | client` the client must not outlive `gunzip`: it would commit half a dump.
        signal(&found, Signal::STOP)?;
        signal(&members(proc, container, session), Signal::KILL)?;
        return Ok(found.len());
    }
    signal(&found, Signal::HUP)?;
    // One that is stopped hears it only when it goes on.
    signal(&found, Signal::CONT)?;
    let until = Instant::now() + GRACE;
    let mut left = members(proc, container, session);
    while !left.is_empty() && Instant::now() < until {
        thread::sleep(LOOK_EVERY);
        left = members(proc, container, session);
    }
    signal(&left, Signal::KILL)?;
    Ok(found.len())
}

fn signal(processes: &[i32], signal: Signal) -> io::Result<()> {
    for process in processes.iter().filter_map(|process| Pid::from_raw(*process)) {
        match kill_process(process, signal) {
            // It has ended just now.
            Ok(()) | Err(Errno::SRCH) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

/// The living processes of a session. They have to be of the container: a number can have come to mean another process, and a number of
/// another machine means nothing here.
fn members(proc: &Path, container: &str, session: i32) -> Vec<i32> {
    let entries = fs::read_dir(proc).into_iter().flatten().flatten();
    let numbers = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok());
    let is_member = |process: &i32| {
        let of = proc.join(process.to_string());
        let Ok(stat) = fs::read_to_string(of.join("stat")) else { return false };
        // NUMBER (NAME) STATE PARENT GROUP SESSION …, where a name may have anything in it.
        let mut fields = stat.rsplit(')').next().unwrap_or_default().split_ascii_whitespace();
        let is_alive = fields.next().is_some_and(|state| !matches!(state, "Z" | "X"));
        is_alive
            && fields.nth(2) == Some(&session.to_string())
            && fs::read_to_string(of.join("cgroup")).is_ok_and(|groups| groups.contains(container))
    };
    numbers.filter(is_member).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_may_be_lost_only_if_a_program_filled_the_socket_and_ended_during_a_stall() {
        let lost = |pause, still_runs, pieces: &[usize]| {
            let start = Instant::now();
            let mut stalls = Stalls { last_awake: start, read_since: None };
            if stalls.wake(start + Duration::from_secs(pause)) && still_runs {
                stalls.note_running();
            }
            pieces.iter().for_each(|length| stalls.note_read(*length));
            stalls.may_have_lost_output()
        };
        assert!(lost(3, false, &[MAX_DATA]));
        assert!(lost(3, false, &[2; 100]));
        assert!(!lost(3, false, &[80; 10]));
        assert!(!lost(3, true, &[MAX_DATA; 10]));
        assert!(!lost(1, false, &[MAX_DATA; 10]));
    }

    #[test]
    fn a_program_that_is_said_to_run_and_has_no_process_is_still_to_begin() {
        let state = |running, pid, exit_code| ExecInspectResponse {
            running: Some(running),
            pid: Some(pid),
            exit_code,
            ..ExecInspectResponse::default()
        };
        assert!(is_to_begin(&state(false, 0, None)) && is_to_begin(&state(true, 0, None)));
        assert!(!is_to_begin(&state(true, 4711, None)) && !is_to_begin(&state(false, 0, Some(127))));
    }

    #[test]
    fn processes_of_a_session_are_those_of_its_container_that_live() {
        let proc = tempfile::tempdir().unwrap();
        let process = |number: i32, stat: &str, group: &str| {
            let of = proc.path().join(number.to_string());
            fs::create_dir(&of).unwrap();
            fs::write(of.join("stat"), format!("{number} {stat}")).unwrap();
            fs::write(of.join("cgroup"), format!("0::/system.slice/docker-{group}.scope\n")).unwrap();
        };
        process(70, "(sh) S 1 70 70 0", "c1");
        process(71, "(a) S 9 (b) S 70 70 70 0", "c1");
        process(72, "(sleep) S 70 72 72 0", "c1");
        process(73, "(sh) Z 1 70 70 0", "c1");
        process(74, "(sh) S 1 70 70 0", "c2");
        let mut found = members(proc.path(), "c1", 70);
        found.sort_unstable();
        assert_eq!(found, [70, 71]);
    }
}
