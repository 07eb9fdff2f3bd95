//! A pass on the node that gets the volume.
//!
//! The other node is not trusted with this one's files: a name is one part of a path and comes once
//! in its directory, and nothing is written through a symbolic link.
//!
//! That holds only while nobody else changes the copy, and a team may mount the volume that it is
//! in. So it lies beside that volume's directory, where no container sees it and the engine still
//! removes it with the volume.

use std::{
    collections::HashSet,
    ffi::OsStr,
    fs::{self, File, Metadata, Permissions},
    io::{self, BufReader, Read},
    os::unix::{
        ffi::OsStrExt as _,
        fs::{FileExt as _, MetadataExt as _, PermissionsExt as _, lchown, symlink},
        net::UnixStream,
    },
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, bail, ensure};
use rustix::{
    fs::{AtFlags, CWD, FallocateFlags, Mode, fallocate, fstatvfs, mkfifoat, syncfs, utimensat},
    io::Errno,
};

use super::wire::{self, Attributes, Contents, Item, Kind, MAX_DEPTH, MAX_INDEX};

/// The directory with the copy.
const FILES: &str = "files";
/// Beside it, and only while it is true of the copy.
const INDEX: &str = "index";
/// Bytes that are written between two syncs: gigabytes at once would keep the syncs of databases
/// and managers on the same disk waiting.
const SYNC_EVERY: usize = 32 << 20;

/// A copy leaves a hundredth of its disk free, and at most so many bytes: what runs on this node
/// writes to the same disk.
const MAX_SPARE: u64 = 1 << 30;

struct Receiver<'a> {
    from: &'a mut dyn Read,
    /// Files with several names, by their numbers.
    linked: Vec<PathBuf>,
    durable: bool,
}

/// Where the copy lies for the volume with this directory.
pub fn files_of(volume: &Path) -> PathBuf {
    volume.with_file_name(FILES)
}

/// Brings the copy beside a volume's directory up to date, durably. `last`: no pass follows.
///
/// # Errors
/// Something cannot be written, with its name; the sender breaks the rules; the socket has closed;
/// or it is the last pass, for which services wait, and everything would have to be copied.
pub fn pass(volume: &Path, last: bool, socket: &UnixStream) -> Result<()> {
    pass_with(volume, last, true, socket)
}

/// A [`pass`] that waits for the disk only if it is to be `durable`.
pub fn pass_with(volume: &Path, last: bool, durable: bool, mut socket: &UnixStream) -> Result<()> {
    let (own, index, files) =
        (File::open(volume.join(".."))?, volume.with_file_name(INDEX), files_of(volume));
    // A pass that was given up may still be writing.
    own.lock()?;
    let before = fs::read(&index).unwrap_or_default();
    ensure!(!last || !before.is_empty(), "the copy was interrupted");
    remove(&index)?;
    if durable {
        own.sync_all()?;
    }
    wire::write_message(&mut socket, &before)?;
    let mut from = BufReader::new(socket);
    let is_first = !is(&files, Metadata::is_dir);
    make_directory(&files)?;
    // People find the copy by it, and the volume is not removed as an empty one.
    let link = volume.join(FILES);
    remove(&link)?;
    symlink(Path::new("..").join(FILES), &link)?;
    if let Err(error) = (Receiver { from: &mut from, linked: Vec::new(), durable }).directory(&files, 0) {
        // A later pass keeps its copy, which may be the last one.
        if is_first
            && error.downcast_ref().is_some_and(|it: &io::Error| it.kind() == io::ErrorKind::StorageFull)
        {
            remove(&files)?;
            remove(&link)?;
        }
        return Err(error);
    }
    let new = index.with_extension("new");
    remove(&new)?;
    fs::write(&new, wire::read_message(&mut from, MAX_INDEX)?)?;
    if durable {
        syncfs(&own)?;
    }
    Ok(fs::rename(new, index)?)
}

impl Receiver<'_> {
    fn directory(&mut self, path: &Path, depth: usize) -> Result<()> {
        ensure!(depth < MAX_DEPTH, "more than {MAX_DEPTH} directories deep");
        let mut names = HashSet::new();
        let attributes = loop {
            let (name, kind) = match Item::read(self.from)? {
                Item::Entry(name, kind) => (OsStr::from_bytes(&name).to_owned(), kind),
                Item::End(attributes) => break attributes,
                Item::Block(..) => bail!("the other node sends a block outside of a file"),
            };
            let is_name = Path::new(&name).file_name() == Some(&name);
            ensure!(is_name && names.insert(name.clone()), "the other node sends a wrong name: {name:?}");
            let inner = path.join(&name);
            self.entry(&inner, &kind).with_context(|| name.display().to_string())?;
            if matches!(kind, Kind::Directory) {
                self.directory(&inner, depth + 1)?;
            }
        };
        for entry in fs::read_dir(path)? {
            let entry = entry?;
            if !names.contains(&entry.file_name()) {
                remove(&entry.path())?;
            }
        }
        Ok(attributes.set_on(&File::open(path)?)?)
    }

    fn entry(&mut self, path: &Path, kind: &Kind) -> Result<()> {
        match kind {
            Kind::Directory => make_directory(path)?,
            Kind::File { contents, linked } => {
                self.file(path, *contents)?;
                self.linked.extend(linked.then(|| path.to_owned()));
            }
            Kind::Link(number) => {
                remove(path)?;
                fs::hard_link(self.linked.get(*number).context("a link to no file")?, path)?;
            }
            Kind::Symlink(target, attributes) => {
                remove(path)?;
                symlink(OsStr::from_bytes(target), path)?;
                set_owner_and_time(path, attributes)?;
            }
            Kind::Fifo(attributes) => {
                remove(path)?;
                mkfifoat(CWD, path, Mode::empty())?;
                set_owner_and_time(path, attributes)?;
                fs::set_permissions(path, Permissions::from_mode(attributes.mode))?;
            }
        }
        Ok(())
    }

    fn file(&mut self, path: &Path, contents: Contents) -> Result<()> {
        ensure!(contents == Contents::New || is(path, Metadata::is_file), "the copy has no such file");
        let file = match contents {
            Contents::Same => return Ok(()),
            Contents::Changed => File::options().write(true).open(path)?,
            Contents::New => remove(path).and_then(|()| File::create_new(path))?,
        };
        let mut written = 0;
        let attributes = loop {
            match Item::read(self.from)? {
                Item::Block(offset, bytes) => {
                    has_room(&file, bytes.len() as u64)?;
                    file.write_all_at(&bytes, offset)?;
                    written += bytes.len();
                }
                Item::End(attributes) => break attributes,
                Item::Entry(..) => bail!("the other node sends a name inside of a file"),
            }
            if self.durable && written >= SYNC_EVERY {
                file.sync_data()?;
                written = 0;
            }
        };
        file.set_len(attributes.size)?;
        if attributes.allocated && attributes.size > 0 {
            // Zeros are not sent. A database reserves room with them, and InnoDB damages its files
            // when a write there finds the disk full.
            has_room(&file, attributes.size.saturating_sub(file.metadata()?.blocks() * 512))?;
            match fallocate(&file, FallocateFlags::empty(), 0, attributes.size) {
                Err(Errno::NOTSUP) => {}
                reserved => reserved?,
            }
        }
        Ok(attributes.set_on(&file)?)
    }
}

/// # Errors
/// The disk of a file has no room for so many bytes beside what is to stay free.
pub fn has_room(file: &File, bytes: u64) -> io::Result<()> {
    let disk = fstatvfs(file)?;
    let [all, free] = [disk.f_blocks, disk.f_bavail].map(|blocks| blocks.saturating_mul(disk.f_frsize));
    // File systems that have no limit count none.
    let fits = all == 0 || bytes == 0 || free >= bytes.saturating_add((all / 100).min(MAX_SPARE));
    if fits { Ok(()) } else { Err(Errno::NOSPC.into()) }
}

fn is(path: &Path, kind: fn(&Metadata) -> bool) -> bool {
    fs::symlink_metadata(path).is_ok_and(|found| kind(&found))
}

fn make_directory(path: &Path) -> io::Result<()> {
    if is(path, Metadata::is_dir) { Ok(()) } else { remove(path).and_then(|()| fs::create_dir(path)) }
}

/// Removes whatever is there.
pub fn remove(path: &Path) -> io::Result<()> {
    match if is(path, Metadata::is_dir) { fs::remove_dir_all(path) } else { fs::remove_file(path) } {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

fn set_owner_and_time(path: &Path, attributes: &Attributes) -> io::Result<()> {
    lchown(path, Some(attributes.uid), Some(attributes.gid))?;
    Ok(utimensat(CWD, path, &attributes.times(), AtFlags::SYMLINK_NOFOLLOW)?)
}
