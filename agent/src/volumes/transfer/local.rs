//! A copy of a volume on its own disk, made with the passes of a move, from which a backup is read.

use std::{
    fs::{self, DirBuilder, File},
    hash::{DefaultHasher, Hash as _, Hasher as _},
    io,
    net::Shutdown,
    os::unix::{fs::DirBuilderExt as _, net::UnixStream},
    path::{Path, PathBuf},
    sync::Arc,
    thread,
};

use anyhow::{Result, ensure};
use rustix::{
    fs::{AtFlags, Dir, FileType, Mode, OFlags, Stat, fstat, openat, statat},
    io::Errno,
};

use super::{receive, send, wire::MAX_DEPTH};

/// Beside the volume's directory, where no container sees it and the engine removes it with the volume.
const STAGING: &str = "backup";
/// Stands for the receiving volume of a move.
const RECEIVER: &str = "receiver";

/// A volume's staging directory, used by one backup at a time. It is removed when the last clone is
/// dropped, which is after the last pass has stopped writing.
#[derive(Clone)]
pub struct Staging(Arc<Locked>);

struct Locked {
    volume: PathBuf,
    root: PathBuf,
    lock: Option<File>,
}

impl Drop for Locked {
    fn drop(&mut self) {
        let (root, lock) = (std::mem::take(&mut self.root), self.lock.take());
        // Removing many files takes long.
        thread::spawn(move || {
            if let Err(error) = receive::remove(&root) {
                tracing::warn!(directory = %root.display(), %error, "cannot remove the staging copy of a backup");
            }
            drop(lock);
        });
    }
}

/// Closes a socket when the future that waits for its pass is dropped, which ends the pass.
struct Cancel(UnixStream);

impl Drop for Cancel {
    fn drop(&mut self) {
        let _ = self.0.shutdown(Shutdown::Both);
    }
}

impl Staging {
    /// Where a volume's staging directory is.
    pub fn path_of(volume: &Path) -> PathBuf {
        volume.with_file_name(STAGING)
    }

    /// Takes the staging directory of the volume in `volume`, with whatever a killed agent has left
    /// in it. `None`: another backup has it.
    pub fn try_lock(volume: &Path) -> io::Result<Option<Self>> {
        let lock = File::open(volume.join(".."))?;
        match lock.try_lock() {
            Err(fs::TryLockError::WouldBlock) => return Ok(None),
            locked => locked?,
        }
        let (volume, root) = (volume.to_owned(), Self::path_of(volume));
        Ok(Some(Self(Arc::new(Locked { volume, root, lock: Some(lock) }))))
    }

    /// The staging directory.
    pub fn root(&self) -> &Path {
        &self.0.root
    }

    /// Empties the staging directory. Blocks.
    pub fn clear(&self) -> io::Result<()> {
        receive::remove(self.root())?;
        DirBuilder::new().recursive(true).mode(0o700).create(self.root().join(RECEIVER))
    }

    /// Brings the copy up to date. Returns whether the volume was unchanged throughout, so that the
    /// copy is a state that existed. The `last` pass syncs nothing, since writers wait for it.
    pub async fn pass(&self, last: bool) -> Result<bool> {
        let (sender, receiver) = UnixStream::pair()?;
        let (_cancel, staging) = (Cancel(sender.try_clone()?), self.clone());
        let (sender, receiver) = (Cancel(sender), Cancel(receiver));
        let pass = move || {
            let Locked { volume, root, .. } = &*staging.0;
            thread::scope(|scope| {
                let sending = scope.spawn(move || {
                    let sender = sender;
                    send::pass(volume, (last, false), &sender.0)
                });
                let received = receive::pass_with(&root.join(RECEIVER), last, !last, &receiver.0);
                drop(receiver);
                let sent = sending.join().expect("a panic aborts the agent");
                // When one side fails, the other only sees the socket close.
                let is_cut = |error: &anyhow::Error| {
                    error
                        .downcast_ref()
                        .is_some_and(|it: &io::Error| it.kind() == io::ErrorKind::UnexpectedEof)
                };
                match received {
                    Err(error) if !is_cut(&error) || sent.is_ok() => Err(error),
                    _ => sent,
                }
            })
        };
        tokio::task::spawn_blocking(pass).await?
    }

    /// Gives the finished copy the name of the volume's directory, which snapshots contain.
    pub fn finish(&self) -> io::Result<PathBuf> {
        let copy = self.root().join(self.0.volume.file_name().unwrap_or_default());
        fs::rename(receive::files_of(&self.root().join(RECEIVER)), &copy).map(|()| copy)
    }
}

/// What the inodes of a directory tree say, without reading any file.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Survey {
    bytes: u64,
    has_devices: bool,
    /// Changes with any file or directory.
    fingerprint: u64,
}

impl Survey {
    /// Blocks. Follows no link.
    pub fn of(directory: &Path) -> Result<Self> {
        let (root, mut survey) = (File::open(directory)?, Self::default());
        survey.add(&fstat(&root)?);
        survey.walk(&root, 0)?;
        Ok(survey)
    }

    /// Whether the tree can be copied to the disk of `directory`.
    pub fn can_be_copied_beside(&self, directory: &Path) -> bool {
        // The copy takes at most half of the free space: services keep writing to that disk.
        let twice = self.bytes.saturating_mul(2);
        !self.has_devices && File::open(directory).and_then(|disk| receive::has_room(&disk, twice)).is_ok()
    }

    fn walk(&mut self, directory: &File, depth: usize) -> Result<()> {
        ensure!(depth < MAX_DEPTH, "more than {MAX_DEPTH} directories deep");
        for entry in Dir::read_from(directory)? {
            let entry = entry?;
            let name = entry.file_name();
            if name == c"." || name == c".." {
                continue;
            }
            let found = match statat(directory, name, AtFlags::SYMLINK_NOFOLLOW) {
                Err(Errno::NOENT) => continue,
                found => found?,
            };
            self.add(&found);
            if FileType::from_raw_mode(found.st_mode) == FileType::Directory {
                let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
                match openat(directory, name, flags, Mode::empty()) {
                    Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => {}
                    inner => self.walk(&inner?.into(), depth + 1)?,
                }
            }
        }
        Ok(())
    }

    fn add(&mut self, found: &Stat) {
        let mut hash = DefaultHasher::new();
        (found.st_ino, found.st_size, found.st_ctime, found.st_ctime_nsec).hash(&mut hash);
        self.fingerprint = self.fingerprint.wrapping_add(hash.finish());
        self.bytes += u64::try_from(found.st_blocks).unwrap_or_default() * 512;
        let kind = FileType::from_raw_mode(found.st_mode);
        self.has_devices |= matches!(kind, FileType::BlockDevice | FileType::CharacterDevice);
    }

    /// Whether nothing has changed between the two surveys.
    pub fn is_same_as(&self, other: &Self) -> bool {
        self.fingerprint == other.fingerprint
    }
}
