//! What a person types: a line, and a password that the terminal does not show. Also the signals
//! that end a command: Ctrl-C, SIGTERM and SIGHUP.

use std::{
    io::{self, BufRead as _, IsTerminal as _, Write as _},
    sync::{LazyLock, OnceLock},
    time::Duration,
};

use model::printable::printable;
use rustix::process::{Signal, kill_current_process_group};
use rustix::termios::{LocalModes, OptionalActions, SpecialCodeIndex, tcgetattr, tcsetattr};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use tokio::{
    signal::unix::{self, SignalKind, signal},
    sync::broadcast,
};
use zeroize::Zeroizing;

use crate::exit::{Code, Failure};

/// How long a command has after SIGTERM or SIGHUP: one whose output nobody takes would never end.
const TIME_TO_END: Duration = Duration::from_secs(3);

static ENDING_SIGNAL: OnceLock<i32> = OnceLock::new();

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

/// Waits for Ctrl-C, SIGTERM or SIGHUP. While nobody waits for them, they end the process as if
/// nobody ever had: with tokio's `ctrl_c` alone they would be lost, and a command would go on to
/// remove things.
pub async fn interrupted() {
    static HEARD: LazyLock<broadcast::Sender<()>> = LazyLock::new(|| {
        let heard = broadcast::Sender::new(1);
        let others = [SIGTERM, SIGHUP].into_iter().filter(|number| is_heeded(*number));
        for number in others.chain([SIGINT]) {
            if let Ok(signals) = signal(SignalKind::from_raw(number)) {
                tokio::spawn(pass_on(number, signals, heard.clone()));
            }
        }
        heard
    });
    // The only error says that it came several times.
    let _ = HEARD.subscribe().recv().await;
}

async fn pass_on(number: i32, mut signals: unix::Signal, heard: broadcast::Sender<()>) {
    while signals.recv().await.is_some() {
        if number != SIGINT {
            let _ = ENDING_SIGNAL.set(number);
        }
        if heard.send(()).is_err() {
            end_by(number);
        }
        if number != SIGINT {
            tokio::time::sleep(TIME_TO_END).await;
            end_by(number);
        }
    }
}

/// Whether the process does not ignore the signal, as it does SIGHUP under `nohup`. Listening would
/// undo that. Asking `sigaction` needs unsafe code.
fn is_heeded(number: i32) -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let ignored = ignored.and_then(|mask| u128::from_str_radix(mask.trim(), 16).ok());
    ignored.is_some_and(|mask| mask & (1 << (number - 1)) == 0)
}

/// SIGTERM or SIGHUP, if that and not a person's Ctrl-C has [`interrupted`] the command.
pub fn ending_signal() -> Option<i32> {
    ENDING_SIGNAL.get().copied()
}

/// Ends the process by a signal.
pub fn end_by(number: i32) -> ! {
    // The first process of a container cannot end so, and would abort.
    if std::process::id() != 1 {
        let _ = signal_hook::low_level::emulate_default_handler(number);
    }
    std::process::exit(128 + number)
}

#[cfg(test)]
mod tests {
    use signal_hook::consts::{SIGKILL, SIGPIPE};

    #[test]
    fn a_signal_that_is_ignored_is_not_listened_for() {
        // Every Rust program ignores the first, and none can ignore the second.
        assert_eq!([SIGPIPE, SIGKILL].map(super::is_heeded), [false, true]);
    }
}
