//! Where a backup is written.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Write},
    os::unix::fs::{MetadataExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
};

/// A file that only its owner can read, and that takes its name when all of it is durable: until then, and when this is
/// dropped before, what was there stays as it was.
#[derive(Debug)]
pub struct NewFile {
    path: PathBuf,
    temporary: PathBuf,
    file: File,
}

impl Drop for NewFile {
    fn drop(&mut self) {
        if self.is_temporary().unwrap_or(false) {
            drop(fs::remove_file(&self.temporary));
        }
    }
}

/// Whether a device, a pipe or a directory has this name, so that no new file may take its place.
pub fn is_special(path: &Path) -> bool {
    // /dev/stdout leads to a file when that is where the output goes.
    fs::metadata(path).is_ok_and(|old| !old.is_file()) || (path.starts_with("/dev") && path.is_symlink())
}

impl NewFile {
    /// Begins a file beside `path`.
    ///
    /// # Errors
    /// The directory cannot be written, or there is a device, a pipe or a directory of that name.
    pub fn create(path: &Path) -> io::Result<Self> {
        if is_special(path) {
            return Err(io::Error::other("it is no regular file; - means standard output"));
        }
        Self::with_mode(path, 0o600)
    }

    /// The same with any mode, and in place of whatever has that name.
    ///
    /// # Errors
    /// The directory cannot be written.
    pub fn with_mode(path: &Path, mode: u32) -> io::Result<Self> {
        let name = path.file_name().ok_or_else(|| io::Error::other("a file needs a name"))?;
        let temporary = path.with_file_name(format!(".{}.new", name.to_string_lossy()));
        // What has that name may be another user's file, or a link.
        drop(fs::remove_file(&temporary));
        let file = OpenOptions::new().write(true).create_new(true).mode(mode).open(&temporary)?;
        Ok(Self { path: path.to_owned(), temporary, file })
    }

    /// Whether the temporary name still means this file. Whoever begins the same path takes it.
    fn is_temporary(&self) -> io::Result<bool> {
        match fs::symlink_metadata(&self.temporary) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            named => Ok(named?.ino() == self.file.metadata()?.ino()),
        }
    }

    /// Makes it durable and gives it its name.
    ///
    /// # Errors
    /// The disk fails or is full, or somebody else has begun the same file meanwhile.
    pub fn keep(self) -> io::Result<()> {
        self.file.sync_all()?;
        if !self.is_temporary()? {
            return Err(io::Error::other("another command has begun to write it meanwhile"));
        }
        fs::rename(&self.temporary, &self.path)?;
        let parent = self.path.parent().filter(|parent| !parent.as_os_str().is_empty());
        File::open(parent.unwrap_or(Path::new(".")))?.sync_all()
    }
}

impl Write for NewFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn what_is_no_regular_file_is_not_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("socket");
        let _listener = std::os::unix::net::UnixListener::bind(&path).unwrap();
        assert!(NewFile::create(&path).is_err());
    }

    #[test]
    fn a_file_that_is_not_kept_leaves_the_old_one() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("backup");
        let write = |text: &[u8]| {
            let mut file = NewFile::create(&path).unwrap();
            file.write_all(text).unwrap();
            file
        };
        write(b"old").keep().unwrap();
        drop(write(b"new"));
        assert_eq!(fs::read(&path).unwrap(), b"old");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        write(b"new").keep().unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"new");
    }

    #[test]
    fn of_two_writers_the_first_leaves_the_file_of_the_second_alone() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("backup");
        fs::write(&path, "old").unwrap();
        let first = NewFile::create(&path).unwrap();
        let mut second = NewFile::create(&path).unwrap();
        first.keep().unwrap_err();
        assert_eq!(fs::read(&path).unwrap(), b"old");
        second.write_all(b"new").unwrap();
        second.keep().unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"new");
    }

    #[test]
    fn nothing_is_written_through_what_has_the_temporary_name() {
        let dir = tempfile::tempdir().unwrap();
        let (path, other) = (dir.path().join("backup"), dir.path().join("other"));
        std::os::unix::fs::symlink(&other, dir.path().join(".backup.new")).unwrap();
        NewFile::create(&path).unwrap().keep().unwrap();
        assert!(!other.exists() && path.is_file());
    }
}
