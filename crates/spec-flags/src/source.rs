//! Where the files and variables come from that flags and Compose files name.

use std::{
    collections::BTreeMap,
    io::{self, Read},
    os::unix::fs::MetadataExt,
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

    /// The files at any depth below a directory, by their paths in it, each with whether it is executable. `None` for
    /// anything but a directory.
    fn files_below(&self, _directory: &Path) -> Option<io::Result<BTreeMap<PathBuf, bool>>> {
        None
    }

    /// The value of an environment variable.
    fn variable(&self, name: &str) -> Option<String>;

    /// The directory at which relative paths start.
    fn working_directory(&self) -> PathBuf;

    /// The contents of a text file.
    ///
    /// # Errors
    /// The file cannot be read, or is neither UTF-8 nor UTF-16.
    fn text(&self, path: &Path) -> io::Result<String> {
        declaration::text::decode(&self.read(path)?)
    }
}

/// The files and the environment of this process.
#[derive(Debug, Clone, Copy)]
pub struct Local;

impl Source for Local {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        // Compose files that name their project are read twice.
        static STDIN: OnceLock<Vec<u8>> = OnceLock::new();
        if path.as_os_str() != "-" {
            return std::fs::read(path);
        }
        let mut bytes = Vec::new();
        if STDIN.get().is_none() {
            io::stdin().read_to_end(&mut bytes)?;
        }
        Ok(STDIN.get_or_init(|| bytes).clone())
    }

    fn may_exist(&self, path: &Path) -> bool {
        path.try_exists().unwrap_or_else(|error| error.kind() != io::ErrorKind::NotADirectory)
    }

    fn files_below(&self, directory: &Path) -> Option<io::Result<BTreeMap<PathBuf, bool>>> {
        let list = || {
            let mut files = BTreeMap::new();
            for entry in walkdir::WalkDir::new(directory).follow_links(true) {
                let entry = entry?;
                if let Some(path) =
                    entry.path().strip_prefix(directory).ok().filter(|_| entry.file_type().is_file())
                {
                    files.insert(path.to_owned(), entry.metadata()?.mode() & 0o100 != 0);
                }
            }
            Ok(files)
        };
        directory.is_dir().then(list)
    }

    fn variable(&self, name: &str) -> Option<String> {
        std::env::var(name).ok()
    }

    fn working_directory(&self) -> PathBuf {
        std::env::current_dir().unwrap_or_default()
    }
}
