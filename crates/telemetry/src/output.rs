//! What the commands that run once print for people.
//!
//! `println!` panics when the reader is gone or the disk is full, also in the middle of a change.
//! Here the command goes on to its end, and its exit code tells that the result was not written.

use std::{
    fmt::Display,
    io::{self, Write as _},
    process::ExitCode,
    sync::OnceLock,
};

/// As a shell tells of a program that SIGPIPE has ended, and as orchctl does.
const READER_IS_GONE: u8 = 141;

/// The first failure to write to standard output.
static LOST: OnceLock<io::Error> = OnceLock::new();

/// Prints a line of the result, as `println!` does.
#[macro_export]
macro_rules! say {
    ($($text:tt)+) => { $crate::output::out(format_args!("{}\n", format_args!($($text)+))) };
}

/// Prints a line beside the result, as `eprintln!` does.
#[macro_export]
macro_rules! note {
    ($($text:tt)+) => { $crate::output::err(format_args!("{}\n", format_args!($($text)+))) };
}

/// Writes to standard output; [`exit_code`] tells if that has failed.
pub fn out(text: impl Display) {
    let mut stdout = io::stdout().lock();
    if let Err(error) = write!(stdout, "{text}").and_then(|()| stdout.flush()) {
        LOST.get_or_init(|| error);
    }
}

/// Writes to standard error; what nobody can read there is lost.
pub fn err(text: impl Display) {
    let _ = write!(io::stderr().lock(), "{text}");
}

/// How `program` ends when its command is done.
pub fn exit_code(program: &str) -> ExitCode {
    match LOST.get() {
        None => ExitCode::SUCCESS,
        Some(error) if error.kind() == io::ErrorKind::BrokenPipe => ExitCode::from(READER_IS_GONE),
        Some(error) => {
            err(format_args!("{program}: the command is done, but its output cannot be written: {error}\n"));
            ExitCode::FAILURE
        }
    }
}
