//! What people and scripts read: tables without borders, JSON, progress, ages.
//!
//! Results go to standard output, everything else (progress, warnings, refusals) to standard error, so that a pipe
//! gets what it asked for.
//!
//! Everything passes here, or [`for_terminal`], before a terminal sees it: names, errors and logs come from images and containers.

pub mod age;
pub mod audit;
pub mod authority;
pub mod event;
pub mod items;
pub mod jobs;
pub mod json;
pub mod logins;
pub mod pipelines;
pub mod policy;
pub mod progress;
pub mod redact;
pub mod rows;
pub mod select;
pub mod table;
pub mod users;

#[cfg(test)]
mod tests;

use std::{
    borrow::Cow,
    io::{self, IsTerminal as _, Write as _},
};

use model::printable::printable;

use crate::exit::Failure;

/// What shells report of a program that SIGPIPE has ended.
const READER_IS_GONE: i32 = 141;

/// Prints a line of the result. A reader that has gone away, such as `head`, ends the process
/// quietly, but not as a success: the command may be half done.
pub fn print(text: impl AsRef<str>) {
    raw(&[printable(text.as_ref()).as_bytes(), b"\n"].concat());
}

/// Prints a line about one of several changes. The others are made whether or not somebody reads
/// it.
pub fn step(text: impl AsRef<str>) {
    let _ = writeln!(io::stdout().lock(), "{}", printable(text.as_ref()));
}

/// Prints why the command has failed.
pub fn failure(failure: &Failure, as_json: bool) {
    match as_json {
        true => note(json::escaped(&failure.to_json().to_string())),
        false => note(format!("error: {failure}")),
    }
}

/// Prints bytes of the result: as they are, unless a terminal would obey them.
pub fn raw(bytes: &[u8]) {
    let mut out = io::stdout().lock();
    let shown = for_terminal(bytes, out.is_terminal());
    match out.write_all(&shown).and_then(|()| out.flush()) {
        Ok(()) => {}
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => std::process::exit(READER_IS_GONE),
        Err(error) => {
            note(format!("error: the output cannot be written: {error}"));
            std::process::exit(1);
        }
    }
}

/// Bytes of a container or a config as they go to a stream.
pub fn for_terminal(bytes: &[u8], is_terminal: bool) -> Cow<'_, [u8]> {
    if !is_terminal {
        return Cow::Borrowed(bytes);
    }
    Cow::Owned(printable(&String::from_utf8_lossy(bytes)).into_owned().into_bytes())
}

/// Prints a line beside the result; one that nobody can read is lost.
pub fn note(text: impl AsRef<str>) {
    let _ = writeln!(io::stderr().lock(), "{}", printable(text.as_ref()));
}

/// Prints a warning.
pub fn warn(text: impl AsRef<str>) {
    note(format!("warning: {}", text.as_ref()));
}
