//! Looking through what daemons have written.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use memchr::memmem::Finder;

/// Files below a directory; sockets and the like hold nothing.
///
/// # Errors
/// A directory cannot be read.
pub fn below(dir: &Path) -> Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(dir).with_context(|| dir.display().to_string())?.flatten() {
        let Ok(kind) = entry.file_type() else { continue };
        if kind.is_dir() {
            found.extend(below(&entry.path())?);
        } else if kind.is_file() {
            found.push(entry.path());
        }
    }
    Ok(found)
}

/// Files below a directory that hold a text. Those that cannot be read hold nothing: a daemon that
/// runs renames and removes files.
///
/// # Panics
/// A directory cannot be read.
pub fn holding(dir: &Path, text: &str) -> Vec<PathBuf> {
    // A manager's log has 64 MiB in reserve, and tests are not optimised: `windows` takes seconds.
    let finder = Finder::new(text);
    let mut files = below(dir).expect("a directory");
    files.retain(|file| std::fs::read(file).is_ok_and(|bytes| finder.find(&bytes).is_some()));
    files
}
