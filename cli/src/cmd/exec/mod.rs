//! `exec`: a program in a running task, with its input, output and exit code as if it ran here.
//!
//! Nothing is left behind when this command ends, however it does: the managers end the program when its stream breaks.

mod escape;
mod raw;

use std::{
    collections::BTreeMap,
    io::{self, IsTerminal as _, Read as _, Write as _},
    thread,
};

use bytes::Bytes;
use model::{
    exec::{Exec as Wanted, Frame, MAX_DATA, Program, TerminalSize, Work},
    request::Request,
};
use rustix::termios::tcgetwinsize;
use tokio::{
    signal::unix::{Signal, SignalKind, signal},
    sync::mpsc,
    task::spawn_blocking,
};

use self::{escape::Escape, raw::RawTerminal};
use super::Session;
use crate::{
    args::Exec,
    client::ExecStream,
    exit::{Code, Failure},
    output,
};

/// Where nobody names a program: the better shell of those that there are.
const SHELL: [&str; 3] = ["sh", "-c", "command -v bash >/dev/null 2>&1 && exec bash; exec sh"];
/// Pieces of input that are read ahead.
const READ_AHEAD: usize = 2;
/// What shells say of a program whose reader went away (SIGPIPE), and of one that was asked to end (SIGTERM).
const NO_READER: Code = Code(141);
const TERMINATED: Code = Code(143);

/// Runs a program in a task.
///
/// # Errors
/// It was refused, could not be run, or the connection broke.
pub async fn run(session: &Session, exec: Exec) -> Result<Code, Failure> {
    let is_shell = exec.command.is_empty();
    // Ctrl-C is a key like others to a terminal, so its input has to be passed on.
    let interactive = exec.interactive || exec.tty || is_shell;
    let size = if exec.tty || is_shell { Some(terminal_size(is_shell)?) } else { None };
    let program = Program {
        command: if is_shell { SHELL.map(str::to_owned).to_vec() } else { exec.command },
        stdin: interactive,
        terminal: size,
        env: environment(&exec.env, size.is_some())?,
        user: exec.user,
        workdir: exec.workdir,
    };
    let wanted = Wanted {
        work: Work::Run(program),
        limit: session.global.timeout,
        despite_freeze: exec.despite_freeze,
    };
    let client = session.client()?;
    let stream = client.exec(Request::Exec { of: exec.of, exec: Box::new(wanted) }).await?;
    if stream.place.chosen {
        output::note(format!("({} on {})", stream.place.label, stream.place.node));
    }
    talk(stream, interactive, size.is_some()).await
}

/// How large this terminal is, where a program is to have one.
fn terminal_size(is_shell: bool) -> Result<TerminalSize, Failure> {
    if !io::stdin().is_terminal() {
        let message = if is_shell {
            "there is no terminal for a shell: name a program (orchctl exec TASK -- PROGRAM)"
        } else {
            "the input is no terminal: leave --tty out"
        };
        return Err(Failure::invalid(message));
    }
    Ok(size_now().unwrap_or(TerminalSize { columns: 80, rows: 24 }))
}

fn size_now() -> Option<TerminalSize> {
    let size = tcgetwinsize(io::stdin()).ok().filter(|size| size.ws_col > 0 && size.ws_row > 0)?;
    Some(TerminalSize { columns: size.ws_col, rows: size.ws_row })
}

/// The variables that were asked for; with a terminal also which one it is.
fn environment(words: &[String], has_terminal: bool) -> Result<BTreeMap<String, String>, Failure> {
    let mut all = BTreeMap::new();
    if let Some(terminal) = std::env::var("TERM").ok().filter(|_| has_terminal) {
        all.insert("TERM".to_owned(), terminal);
    }
    for word in words {
        let (key, value) = match word.split_once('=') {
            Some((key, value)) => (key, value.to_owned()),
            None => {
                let unknown = |_| Failure::invalid(format!("--env {word}: there is no such variable here"));
                (word.as_str(), std::env::var(word).map_err(unknown)?)
            }
        };
        all.insert(key.to_owned(), value);
    }
    Ok(all)
}

/// What happens beside the program's output.
enum Here {
    Input(Option<io::Result<Vec<u8>>>),
    Resized,
    Asked(Code),
}

async fn talk(stream: ExecStream, interactive: bool, has_terminal: bool) -> Result<Code, Failure> {
    let ExecStream { mut output, input, .. } = stream;
    // Without a terminal a signal ends this process, and with it the program.
    let _raw = if has_terminal { Some(RawTerminal::begin()?) } else { None };
    let mut signals = if has_terminal { Some(Signals::watch()?) } else { None };
    let mut typed = interactive.then(read_input);
    let mut escape = has_terminal.then(Escape::default);
    let here = async {
        loop {
            let happened = tokio::select! {
                bytes = next_input(&mut typed) => Here::Input(bytes),
                happened = next_signal(&mut signals) => happened,
            };
            match happened {
                // Its end would let the program take half of it for all.
                Here::Input(Some(Err(error))) => {
                    return Err(Failure::error(format!("the input cannot be read: {error}")));
                }
                Here::Input(Some(Ok(bytes))) => {
                    let sent = match &mut escape {
                        Some(escape) => match escape.pass(&bytes) {
                            Some(bytes) => bytes,
                            None => return Ok(Code::INTERRUPTED),
                        },
                        None => bytes,
                    };
                    if !sent.is_empty() {
                        input.send(Frame::Data { stderr: false, bytes: sent.into() }).await;
                    }
                }
                Here::Input(None) => {
                    typed = None;
                    input.send(Frame::End).await;
                }
                Here::Resized => {
                    if let Some(size) = size_now() {
                        input.send(Frame::Resize(size)).await;
                    }
                }
                Here::Asked(code) => return Ok(code),
            }
        }
    };
    let there = async {
        let is_terminal = [io::stdout().is_terminal(), io::stderr().is_terminal()];
        let mut screens = is_terminal.map(|it| (it && !has_terminal).then(Screen::default));
        loop {
            match output.next().await.map_err(|why| Failure::error(format!("the connection broke: {why}")))? {
                Frame::Data { stderr, bytes } => {
                    let shown = match &mut screens[usize::from(stderr)] {
                        Some(screen) => screen.show(&bytes),
                        None => bytes,
                    };
                    match write(stderr, shown).await {
                        Ok(()) => {}
                        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => return Ok(NO_READER),
                        Err(error) => {
                            return Err(Failure::error(format!("the output cannot be written: {error}")));
                        }
                    }
                }
                Frame::Exited(code) => {
                    for (stderr, screen) in [false, true].into_iter().zip(&screens) {
                        if let Some(screen) = screen {
                            let _ = write(stderr, screen.rest()).await;
                        }
                    }
                    return Ok(Code(u8::try_from(code & 0xff).unwrap_or(u8::MAX)));
                }
                Frame::Failed(why) => return Err(Failure::error(why)),
                Frame::Interrupted(why) => return Err(Failure::error(why.to_string())),
                Frame::Ready | Frame::Found { .. } | Frame::Has(_) | Frame::End | Frame::Resize(_) => {}
            }
        }
    };
    tokio::select! {
        code = there => code,
        code = here => code,
    }
}

/// This command's input as it comes. It is read on a thread that nobody waits for: a read cannot be given up.
fn read_input() -> mpsc::Receiver<io::Result<Vec<u8>>> {
    let (sender, bytes) = mpsc::channel(READ_AHEAD);
    thread::spawn(move || {
        let mut buffer = vec![0; MAX_DATA];
        let mut stdin = io::stdin().lock();
        loop {
            let read = match stdin.read(&mut buffer) {
                Ok(0) => return,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                read => read.map(|read| buffer[..read].to_vec()),
            };
            if sender.blocking_send(read).is_err() {
                return;
            }
        }
    });
    bytes
}

async fn next_input(typed: &mut Option<mpsc::Receiver<io::Result<Vec<u8>>>>) -> Option<io::Result<Vec<u8>>> {
    match typed {
        Some(typed) => typed.recv().await,
        None => std::future::pending().await,
    }
}

/// Signals that a terminal's user means for this command.
struct Signals {
    resized: Signal,
    hung_up: Signal,
    terminated: Signal,
}

impl Signals {
    fn watch() -> Result<Self, Failure> {
        let watch = |kind| signal(kind).map_err(|error| Failure::error(format!("signals: {error}")));
        Ok(Self {
            resized: watch(SignalKind::window_change())?,
            hung_up: watch(SignalKind::hangup())?,
            terminated: watch(SignalKind::terminate())?,
        })
    }
}

async fn next_signal(signals: &mut Option<Signals>) -> Here {
    let Some(signals) = signals else { return std::future::pending().await };
    tokio::select! {
        _ = signals.resized.recv() => Here::Resized,
        _ = signals.hung_up.recv() => Here::Asked(TERMINATED),
        _ = signals.terminated.recv() => Here::Asked(TERMINATED),
    }
}

/// A terminal here that the program was not given, and that must not obey its output.
#[derive(Default)]
struct Screen {
    /// The last bytes, if they are no whole character: a frame may end in the middle of one.
    held: Vec<u8>,
}

impl Screen {
    /// What is shown when these bytes have come.
    fn show(&mut self, bytes: &[u8]) -> Bytes {
        let mut all = [&self.held[..], bytes].concat();
        let cut = all.utf8_chunks().last().map_or(0, |chunk| chunk.invalid().len());
        self.held = all.split_off(all.len() - cut);
        output::for_terminal(&all, true).into_owned().into()
    }

    /// What is shown when no more come.
    fn rest(&self) -> Bytes {
        output::for_terminal(&self.held, true).into_owned().into()
    }
}

/// Writes the program's output. Whoever reads it slowly keeps no key and no signal waiting.
async fn write(stderr: bool, bytes: Bytes) -> io::Result<()> {
    let write = move || {
        if stderr {
            return io::stderr().lock().write_all(&bytes);
        }
        let mut out = io::stdout().lock();
        out.write_all(&bytes)?;
        out.flush()
    };
    spawn_blocking(write).await?
}

#[cfg(test)]
mod tests {
    use super::Screen;

    #[test]
    fn a_character_that_is_split_between_frames_is_shown_whole() {
        let bytes = ["ü実🔬\u{202e}".as_bytes(), &b"\xff.\xe5"[..]].concat();
        for size in 1..=bytes.len() {
            let mut screen = Screen::default();
            let mut shown: Vec<u8> = bytes.chunks(size).flat_map(|frame| screen.show(frame)).collect();
            shown.extend(screen.rest());
            assert_eq!(String::from_utf8(shown).unwrap(), "ü実🔬\u{fffd}.\u{fffd}", "{size}");
        }
    }
}
