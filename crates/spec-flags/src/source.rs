//! Where the files and variables come from that flags and Compose files name.

use std::{
    io,
    path::{Path, PathBuf},
    sync::OnceLock,
};

/// Files and variables. Readers use nothing else, so a manager never reads its own files for a client.
pub trait Source {
    /// The contents of a file; `-` is standard input.
    ///
    /// # Errors
    /// The file cannot be read.
    fn read(&self, path: &Path) -> io::Result<Vec<u8>>;

    /// Whether a file exists. It is true for one that cannot be looked at: reading it says why.
    fn may_exist(&self, path: &Path) -> bool;

    /// The value of an environment variable.
    fn variable(&self, name: &str) -> Option<String>;

    /// The directory at which relative paths start.
    fn working_directory(&self) -> PathBuf;

    /// The contents of a text file.
    ///
    /// # Errors
    /// The file cannot be read, or is not UTF-8.
    fn text(&self, path: &Path) -> io::Result<String> {
        io::read_to_string(&*self.read(path)?)
    }
}

/// The files and the environment of this process.
#[derive(Debug, Clone, Copy)]
pub struct Local;

impl Source for Local {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        // Compose files that name their project are read twice.
        static STDIN: OnceLock<String> = OnceLock::new();
        if path.as_os_str() != "-" {
            return std::fs::read(path);
        }
        let text = STDIN.get().cloned().map_or_else(|| io::read_to_string(io::stdin()), Ok)?;
        Ok(STDIN.get_or_init(|| text).clone().into_bytes())
    }

    fn may_exist(&self, path: &Path) -> bool {
        path.try_exists().unwrap_or_else(|error| error.kind() != io::ErrorKind::NotADirectory)
    }

    fn variable(&self, name: &str) -> Option<String> {
        std::env::var(name).ok()
    }

    fn working_directory(&self) -> PathBuf {
        std::env::current_dir().unwrap_or_default()
    }
}
