//! What a person types: a line, and a password that the terminal does not show.

use std::{
    io::{self, BufRead as _, IsTerminal as _, Write as _},
    sync::LazyLock,
};

use model::printable::printable;
use rustix::process::{Signal, kill_current_process_group};
use rustix::termios::{LocalModes, OptionalActions, SpecialCodeIndex, tcgetattr, tcsetattr};
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::broadcast,
};
use zeroize::Zeroizing;

use crate::exit::{Code, Failure};

/// A line from the terminal. `otherwise`: the flags that say it where there is none.
///
/// # Errors
/// There is no terminal.
pub fn line(prompt: &str, otherwise: &str) -> Result<String, Failure> {
    let stdin = io::stdin();
    if !stdin.is_terminal() {
        return Err(Failure::invalid(format!("there is no terminal to ask: {otherwise}")));
    }
    ask(prompt)?;
    let mut line = String::new();
    stdin.lock().read_line(&mut line).map_err(unreadable)?;
    Ok(line.trim_end_matches(['\r', '\n']).to_owned())
}

/// A password: from the terminal, which does not show it, or, where that is wanted, the first line of standard input.
///
/// # Errors
/// There is none, or no terminal to ask.
pub fn password(prompt: &str, from_stdin: bool) -> Result<Zeroizing<String>, Failure> {
    let stdin = io::stdin();
    let mut text = Zeroizing::new(String::with_capacity(256));
    if from_stdin {
        stdin.lock().read_line(&mut text).map_err(unreadable)?;
    } else if stdin.is_terminal() {
        let shown = tcgetattr(&stdin).map_err(|error| unreadable(error.into()))?;
        let mut hidden = shown.clone();
        // Ctrl-C ends the line and becomes a signal only when the terminal shows input again.
        let interrupt = shown.special_codes[SpecialCodeIndex::VINTR];
        hidden.local_modes.remove(LocalModes::ECHO | LocalModes::ISIG);
        hidden.special_codes[SpecialCodeIndex::VEOL] = interrupt;
        ask(prompt)?;
        tcsetattr(&stdin, OptionalActions::Flush, &hidden).map_err(|error| unreadable(error.into()))?;
        // One read of a terminal is one line, of at most 4,096 bytes.
        let mut line = Zeroizing::new([0; 4096]);
        let read = rustix::io::read(&stdin, &mut line[..]);
        let restored = tcsetattr(&stdin, OptionalActions::Flush, &shown);
        eprintln!();
        let line = &line[..restored.and(read).map_err(|error| unreadable(error.into()))?];
        if line.last() == Some(&interrupt) {
            let _ = kill_current_process_group(Signal::INT);
            return Err(Failure::new(Code::INTERRUPTED, "interrupted"));
        }
        text.push_str(str::from_utf8(line).map_err(|error| unreadable(io::Error::other(error)))?);
    } else {
        return Err(Failure::invalid("there is no terminal to ask for the password: --password-stdin"));
    }
    while text.ends_with(['\r', '\n']) {
        text.pop();
    }
    if text.is_empty() {
        return Err(Failure::invalid("there is no password"));
    }
    Ok(text)
}

fn ask(prompt: &str) -> Result<(), Failure> {
    eprint!("{}", printable(prompt));
    io::stderr().flush().map_err(unreadable)
}

fn unreadable(error: io::Error) -> Failure {
    Failure::error(format!("cannot ask: {error}"))
}

/// Waits for Ctrl-C. While nobody waits for it, it ends the process as if nobody ever had: with
/// tokio's `ctrl_c` alone it would be lost, and a command would go on to remove things.
pub async fn interrupted() {
    static HEARD: LazyLock<broadcast::Sender<()>> = LazyLock::new(|| {
        let heard = broadcast::Sender::new(1);
        if let Ok(mut signals) = signal(SignalKind::interrupt()) {
            let heard = heard.clone();
            tokio::spawn(async move {
                while signals.recv().await.is_some() {
                    if heard.send(()).is_err() {
                        end_as_interrupted();
                    }
                }
            });
        }
        heard
    });
    // The only error says that it came several times.
    let _ = HEARD.subscribe().recv().await;
}

/// Ends the process by the signal of Ctrl-C.
pub fn end_as_interrupted() {
    let _ = signal_hook::low_level::emulate_default_handler(signal_hook::consts::SIGINT);
}
