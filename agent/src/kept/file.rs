//! A file in a container as it grows, read where the engine keeps it on this machine.
//!
//! Nothing stays open between two readings: an open file would keep a volume busy and the room of a removed log. So a file is known by
//! its inode; when another one has taken its name, the rest of the first is looked for under the names beside it.

use std::{
    borrow::Cow,
    fs::File,
    io::{self, Read as _, Seek as _, SeekFrom},
    os::{
        fd::{AsRawFd as _, OwnedFd},
        unix::fs::MetadataExt as _,
    },
    path::{Component, Path, PathBuf},
};

use rustix::{
    fs::{Dir, DirEntry, Mode, OFlags, ResolveFlags, open, openat, openat2},
    io::Errno,
};

/// Read at once.
const PIECE: u64 = 256 << 10;

/// Where a container's file lies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Place {
    /// The container's own files, or a volume of it. No link leads out of it.
    pub root: PathBuf,
    /// Below that. Of files that the `*` in its name stands for, the last by name is meant, which is the newest where they have dates.
    pub path: PathBuf,
    /// The root is a volume, which the replica's next container has too.
    pub is_volume: bool,
}

impl Place {
    fn open(&self, path: &Path, flags: OFlags) -> io::Result<OwnedFd> {
        let root = open(&self.root, OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?;
        let path = if path.as_os_str().is_empty() { Path::new(".") } else { path };
        let flags = flags | OFlags::RDONLY | OFlags::CLOEXEC;
        let bounds = ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS;
        match openat2(&root, path, flags, Mode::empty(), bounds) {
            // Linux before 5.6, as that of Ubuntu 20.04.
            Err(Errno::NOSYS) => Ok(open_without_links(&self.root, path, flags)?),
            opened => Ok(opened?),
        }
    }

    /// The regular file at a path.
    fn file(&self, path: &Path) -> io::Result<(File, u64, u64)> {
        // Looked at before it is opened: a container may make device files, and opening one acts on
        // the machine's device.
        let inode = File::from(self.open(path, OFlags::PATH)?);
        let meta = inode.metadata()?;
        if !meta.is_file() {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "it is no regular file"));
        }
        // A lease on the file would otherwise be waited for.
        let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let file = open(format!("/proc/self/fd/{}", inode.as_raw_fd()), flags, Mode::empty())?;
        Ok((File::from(file), meta.ino(), meta.len()))
    }

    /// The path of the file that is written now.
    fn current(&self) -> io::Result<Cow<'_, Path>> {
        let name = self.path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let Some((before, after)) = name.split_once('*') else { return Ok(Cow::Borrowed(&self.path)) };
        let fits = |name: &str| name.strip_prefix(before).is_some_and(|rest| rest.ends_with(after));
        let names = self.entries()?.filter_map(|entry| entry.file_name().to_str().ok().map(str::to_owned));
        let last = names.filter(|name| fits(name)).max().ok_or(io::ErrorKind::NotFound)?;
        Ok(Cow::Owned(self.path.with_file_name(last)))
    }

    /// What lies in its directory.
    fn entries(&self) -> io::Result<impl Iterator<Item = DirEntry> + use<>> {
        let parent = self.path.parent().unwrap_or(Path::new("."));
        Ok(Dir::new(self.open(parent, OFlags::DIRECTORY)?)?.flatten())
    }

    /// The file of this inode in the same directory.
    fn renamed(&self, inode: u64) -> Option<(File, u64)> {
        let parent = self.path.parent()?;
        let entry = self.entries().ok()?.find(|entry| entry.ino() == inode)?;
        let (file, found, length) = self.file(&parent.join(entry.file_name().to_str().ok()?)).ok()?;
        (found == inode).then_some((file, length))
    }
}

/// Opens a path below `root` name by name. With [`OFlags::PATH`] a link at its end is opened
/// itself.
///
/// # Errors
/// It is not there, or a link or `..` is on the way.
pub fn open_without_links(root: &Path, path: &Path, flags: OFlags) -> rustix::io::Result<OwnedFd> {
    let way = OFlags::PATH | OFlags::DIRECTORY;
    let mut opened = open(root, way | OFlags::CLOEXEC, Mode::empty())?;
    let mut names = path.components().peekable();
    while let Some(name) = names.next() {
        if !matches!(name, Component::Normal(_) | Component::CurDir) {
            return Err(Errno::INVAL);
        }
        let flags = if names.peek().is_some() { way } else { flags };
        opened =
            openat(&opened, name.as_os_str(), flags | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty())?;
    }
    Ok(opened)
}

/// How far a file was read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Position {
    inode: u64,
    offset: u64,
}

impl Position {
    /// Reads what [`Display`](std::fmt::Display) writes.
    pub fn parse(text: &str) -> Option<Self> {
        let (inode, offset) = text.split_once(' ')?;
        Some(Self { inode: inode.parse().ok()?, offset: offset.parse().ok()? })
    }

    /// Whether both are in the same file.
    pub fn is_in_file_of(self, other: Self) -> bool {
        self.inode == other.inode
    }

    /// The same, so many bytes earlier.
    pub fn before(self, bytes: usize) -> Self {
        Self { offset: self.offset.saturating_sub(bytes as u64), ..self }
    }

    /// The next bytes after it, which it then is behind; none while there are none.
    ///
    /// # Errors
    /// There is no such file, or it cannot be read.
    pub fn read(&mut self, place: &Place) -> io::Result<Vec<u8>> {
        let (file, inode, length) = place.file(&place.current()?)?;
        if inode != self.inode {
            let old = place.renamed(self.inode).filter(|(_, length)| *length >= self.offset);
            // logrotate makes the new file, and the server writes to the old one until it is told.
            let may_grow = old.is_some() && length == 0;
            let rest = old.map_or(Ok(Vec::new()), |(file, _)| self.take(file))?;
            if may_grow || !rest.is_empty() {
                return Ok(rest);
            }
            *self = Self { inode, offset: 0 };
        } else if length < self.offset {
            // It was emptied.
            self.offset = 0;
        }
        self.take(file)
    }

    fn take(&mut self, mut file: File) -> io::Result<Vec<u8>> {
        // A file that is emptied under a writer which keeps its offset begins with a hole as long as
        // it was.
        match rustix::fs::seek(&file, rustix::fs::SeekFrom::Data(self.offset)) {
            Ok(data) => self.offset = data,
            Err(Errno::NXIO) => return Ok(Vec::new()),
            Err(_) => drop(file.seek(SeekFrom::Start(self.offset))?),
        }
        let mut bytes = Vec::new();
        self.offset += file.take(PIECE).read_to_end(&mut bytes)? as u64;
        Ok(bytes)
    }
}

impl std::fmt::Display for Position {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {}", self.inode, self.offset)
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, io::Write as _, os::unix::fs::symlink};

    use rustix::fs::CWD;

    use super::*;

    fn world() -> (tempfile::TempDir, Place, PathBuf) {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir(root.path().join("log")).unwrap();
        let place = Place { root: root.path().to_owned(), path: "log/server.log".into(), is_volume: false };
        let file = root.path().join("log/server.log");
        (root, place, file)
    }

    fn write(file: &Path, text: &str) {
        let mut file = fs::OpenOptions::new().append(true).create(true).open(file).unwrap();
        file.write_all(text.as_bytes()).unwrap();
    }

    #[test]
    fn a_hole_is_not_read() {
        let (_root, place, file) = world();
        File::create(&file).unwrap().set_len(1 << 30).unwrap();
        let mut position = Position::default();
        assert!(position.read(&place).unwrap().is_empty());
        write(&file, "one\n");
        assert_eq!(position.read(&place).unwrap(), b"one\n");
        File::options().write(true).open(&file).unwrap().set_len(2 << 30).unwrap();
        fs::rename(&file, file.with_extension("log.1")).unwrap();
        write(&file, "two\n");
        assert!(
            (0..9).any(|_| position.read(&place).unwrap() == b"two\n"),
            "nor does it hold up the next file"
        );
    }

    #[test]
    fn a_file_is_read_on_over_its_rotation_and_a_restart() {
        let (_root, place, file) = world();
        let mut position = Position::default();
        assert!(position.read(&place).is_err(), "it is not there yet");
        write(&file, "one\n");
        assert_eq!(position.read(&place).unwrap(), b"one\n");
        assert!(position.read(&place).unwrap().is_empty());

        write(&file, "two\n");
        fs::rename(&file, file.with_extension("log.1")).unwrap();
        write(&file, "three\n");
        let mut position = Position::parse(&position.to_string()).unwrap();
        assert_eq!(position.read(&place).unwrap(), b"two\n", "the rest of the first one");
        assert_eq!(position.read(&place).unwrap(), b"three\n");

        fs::write(&file, "4\n").unwrap();
        assert_eq!(position.read(&place).unwrap(), b"4\n", "after it was emptied");
    }

    #[test]
    fn a_renamed_file_is_read_on_until_the_new_one_is_written_to() {
        let (_root, place, file) = world();
        let (mut position, old) = (Position::default(), file.with_extension("log.1"));
        write(&file, "one\n");
        assert_eq!(position.read(&place).unwrap(), b"one\n");
        fs::rename(&file, &old).unwrap();
        File::create(&file).unwrap();
        assert!(position.read(&place).unwrap().is_empty());

        write(&old, "two\n");
        assert_eq!(position.read(&place).unwrap(), b"two\n");
        write(&file, "three\n");
        assert_eq!(position.read(&place).unwrap(), b"three\n");
    }

    #[test]
    fn a_file_with_the_date_in_its_name_is_read_on_in_that_of_the_next_day() {
        let (_root, place, file) = world();
        let place = Place { path: "log/localhost.*.log".into(), ..place };
        let day = |date: &str| file.with_file_name(format!("localhost.{date}.log"));
        let mut position = Position::default();
        assert_eq!(position.read(&place).unwrap_err().kind(), io::ErrorKind::NotFound);
        write(&day("2026-12-30"), "old\n");
        write(&day("2026-12-31"), "one\n");
        write(&file.with_file_name("localhost_access.2027-01-01.log"), "another\n");
        assert_eq!(position.read(&place).unwrap(), b"one\n");

        write(&day("2026-12-31"), "two\n");
        write(&day("2027-01-01"), "three\n");
        assert_eq!(position.read(&place).unwrap(), b"two\n", "the rest of the first one");
        assert_eq!(position.read(&place).unwrap(), b"three\n");
        write(&day("2026-12-31"), "late\n");
        assert!(position.read(&place).unwrap().is_empty(), "never back to a file that was read");
    }

    #[test]
    fn no_link_leads_out_of_the_container_and_a_pipe_is_no_log() {
        let (root, place, file) = world();
        let outside = tempfile::NamedTempFile::new().unwrap();
        symlink(outside.path(), &file).unwrap();
        assert!(Position::default().read(&place).is_err());
        fs::remove_file(&file).unwrap();
        symlink("/other.log", &file).unwrap();
        write(&root.path().join("other.log"), "inside\n");
        assert_eq!(Position::default().read(&place).unwrap(), b"inside\n");
        fs::remove_file(&file).unwrap();
        rustix::fs::mknodat(CWD, &file, rustix::fs::FileType::Fifo, Mode::RUSR | Mode::WUSR, 0).unwrap();
        assert!(Position::default().read(&place).is_err());
    }

    #[test]
    fn an_older_kernel_opens_a_file_and_nothing_outside_of_the_root() {
        let (root, place, file) = world();
        write(&file, "one\n");
        symlink("log", root.path().join("link")).unwrap();
        symlink("log/server.log", root.path().join("link.log")).unwrap();
        let read = |path: &Path| {
            let opened = open_without_links(&place.root, path, OFlags::RDONLY).ok()?;
            io::read_to_string(File::from(opened)).ok()
        };
        assert_eq!(read(&place.path).as_deref(), Some("one\n"));
        for path in ["link/server.log", "link.log", "log/../log/server.log", file.to_str().unwrap()] {
            assert_eq!(read(Path::new(path)), None, "{path}");
        }
    }

    #[test]
    fn a_special_file_is_refused_without_being_opened() {
        let (_root, place, file) = world();
        // Opening a socket fails with another error.
        rustix::fs::mknodat(CWD, &file, rustix::fs::FileType::Socket, Mode::RUSR, 0).unwrap();
        assert_eq!(Position::default().read(&place).unwrap_err().to_string(), "it is no regular file");
    }
}
