//! The last configuration, kept for the case that the mesh starts again before its agent does.

use std::{
    fs::{self, OpenOptions},
    io::{self, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    sync::{Mutex, PoisonError},
};

use anyhow::{Context, Result};
use mesh::control::MeshConfig;

/// The file; replaced as a whole. Not synced: after a power cut the agent configures the mesh anyway.
#[derive(Debug)]
pub struct Storage {
    path: PathBuf,
    /// What could not be written yet.
    unsaved: Mutex<Option<Vec<u8>>>,
}

impl Storage {
    /// In an agent's directory.
    pub fn new(directory: &Path) -> Self {
        Self { path: directory.join("mesh.table"), unsaved: Mutex::default() }
    }

    /// Reads it; `None` when there is none.
    ///
    /// # Errors
    /// It cannot be read or understood.
    pub fn load(&self) -> Result<Option<MeshConfig>> {
        let shown = self.path.display();
        match fs::read(&self.path) {
            Ok(bytes) => {
                proto::codec::decode_bare(&bytes).map(Some).with_context(|| format!("{shown} is damaged"))
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error).with_context(|| format!("{shown}")),
        }
    }

    /// Whether it is known not to be there.
    pub fn is_gone(&self) -> bool {
        matches!(self.path.try_exists(), Ok(false))
    }

    /// Replaces it.
    ///
    /// # Errors
    /// The disk is full or fails; the old one is still there.
    pub fn save(&self, config: &MeshConfig) -> Result<()> {
        let bytes = proto::codec::encode_bare(config).context("the configuration has no encoding")?;
        *self.unsaved.lock().unwrap_or_else(PoisonError::into_inner) = Some(bytes);
        self.flush()
    }

    /// Writes what [`save`](Self::save) could not: an agent that starts would go back to the routes
    /// in the file.
    ///
    /// # Errors
    /// As for that.
    pub fn flush(&self) -> Result<()> {
        let mut unsaved = self.unsaved.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(bytes) = unsaved.as_ref() else { return Ok(()) };
        let fresh = self.path.with_extension("table.new");
        let written = OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(&fresh)
            .and_then(|mut file| file.write_all(bytes))
            .and_then(|()| fs::rename(&fresh, &self.path));
        written.map(|()| *unsaved = None).with_context(|| format!("{}", self.path.display()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_could_not_be_saved_is_written_later() {
        let place = tempfile::tempdir().unwrap();
        let directory = place.path().join("not yet");
        let storage = Storage::new(&directory);
        storage.save(&MeshConfig::default()).unwrap_err();
        fs::create_dir(&directory).unwrap();
        storage.flush().unwrap();
        assert!(storage.load().unwrap().is_some());
    }
}
