//! A pass on the node that has the volume.
//!
//! Containers change the tree meanwhile, and the agent is root. So each name is opened once, within
//! its open directory and without following a link: nothing outside the volume is ever read.

use std::{
    collections::HashMap,
    ffi::OsStr,
    fs::{File, Metadata},
    hash::{BuildHasher as _, RandomState},
    io::{self, BufWriter, Write},
    ops::Range,
    os::{
        fd::AsRawFd as _,
        unix::{
            ffi::OsStrExt as _,
            fs::{FileExt as _, MetadataExt as _},
            net::UnixStream,
        },
    },
    path::Path,
    thread,
};

use anyhow::{Context as _, Result, bail, ensure};
use bytes::Bytes;
use rustix::{
    fs::{Dir, FileType, Mode, OFlags, SeekFrom, openat, readlinkat, seek, syncfs},
    io::Errno,
    time::{ClockId, clock_gettime},
};
use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_128;

use super::wire::{self, Attributes, BLOCK, Contents, Item, Kind, MAX_DEPTH, MAX_INDEX};

static ZEROS: [u8; BLOCK] = [0; BLOCK];
/// Bytes of the smallest hole on common file systems.
const PAGE: usize = 4 << 10;
/// Blocks that are worth a thread: 4 MiB take a millisecond.
const THREAD_BLOCKS: usize = 16;
/// Threads that read one file; more would only wait for the memory or the disk.
const MAX_THREADS: usize = 8;

/// Blocks whose hashes fit into an index. Holes count: a file of exabytes costs a container nothing,
/// and would be read until the agent's memory is full.
const MAX_BLOCKS: u64 = MAX_INDEX / 18;

/// A file that was written within so many seconds is likely to be written again when its service stops.
const BUSY: i64 = 3_600;

/// What the receiver has.
#[derive(Default, Serialize, Deserialize)]
struct Index {
    /// Of the hashes; unknown to whoever writes the files.
    seed: u64,
    /// By their paths in the volume. A file with several names is here under the first.
    files: HashMap<Bytes, Sent>,
}

#[derive(Default, Serialize, Deserialize)]
struct Sent {
    /// Its inode and when that changed; `None`: so recently that another change need not show.
    stamp: Option<(u64, i64, i64)>,
    blocks: Vec<u128>,
    /// A write sets the time of change when it begins, and the file grows for as long as it takes.
    /// 0 in an index that was stored without it.
    #[serde(default)]
    size: u64,
}

struct Sender<'a> {
    to: &'a mut dyn Write,
    before: Index,
    index: Index,
    /// Whatever is written from now on gives its file a time of change in this second or later.
    began: i64,
    /// No pass follows.
    last: bool,
    /// Nothing is to change meanwhile.
    is_still: bool,
    /// The numbers of files with several names, by device and inode.
    linked: HashMap<(u64, u64), usize>,
    /// Blocks of all files so far.
    counted: u64,
    /// When the pass began, by the clock of file times: seconds and nanoseconds.
    began_exactly: (i64, i64),
    /// An inode has changed since then.
    saw_change: bool,
}

/// Sends what the receiver lacks of a directory. `last`: no pass follows. `is_unused`: no
/// container has it. Returns whether nothing changed meanwhile, so that what was sent is a state
/// that existed.
///
/// # Errors
/// Something cannot be read or is a device, with its path; files come or go although nobody should
/// write; or the socket has closed.
pub fn pass(directory: &Path, (last, is_unused): (bool, bool), mut socket: &UnixStream) -> Result<bool> {
    let before = match &wire::read_message(&mut socket, MAX_INDEX)?[..] {
        [] => Index { seed: RandomState::new().hash_one(()), ..Index::default() },
        index => rmp_serde::from_slice(index).context("the index of the other node's copy")?,
    };
    let (root, now) = (File::open(directory)?, clock_gettime(ClockId::RealtimeCoarse));
    let (began, began_exactly) = (now.tv_sec, (now.tv_sec, now.tv_nsec));
    if !last {
        // A write to a mapped page changes the file's time only if that page was clean.
        syncfs(&root)?;
    }
    let mut to = BufWriter::new(socket);
    let index = Index { seed: before.seed, ..Index::default() };
    // A first pass has no copy to damage.
    let is_still = last || (is_unused && !before.files.is_empty());
    let mut sender = Sender {
        to: &mut to,
        before,
        index,
        began,
        last,
        is_still,
        linked: HashMap::new(),
        counted: 0,
        began_exactly,
        saw_change: false,
    };
    sender.directory(&root, Path::new(""))?;
    let index = if last { Vec::new() } else { rmp_serde::to_vec(&sender.index)? };
    let is_unchanged = !sender.saw_change;
    wire::write_message(&mut to, &index)?;
    to.flush()?;
    Ok(is_unchanged)
}

impl Sender<'_> {
    /// Notes whether an inode that has been read has changed since the pass began. A time in the
    /// future is from before the clock was set back.
    fn note_change(&mut self, found: &Metadata) {
        self.saw_change |= (found.ctime(), found.ctime_nsec()) >= self.began_exactly
            && found.ctime() <= clock_gettime(ClockId::Realtime).tv_sec;
    }

    fn directory(&mut self, directory: &File, path: &Path) -> Result<()> {
        ensure!(path.components().count() < MAX_DEPTH, "more than {MAX_DEPTH} directories deep");
        let changed = |found: Metadata| (found.nlink() > 0).then(|| (found.ctime(), found.ctime_nsec()));
        let (before, mut names) = (changed(directory.metadata()?), Vec::new());
        for entry in Dir::read_from(directory)? {
            names.push(Bytes::copy_from_slice(entry?.file_name().to_bytes()));
        }
        // A name that was made anew meanwhile may be listed twice.
        names.sort_unstable();
        names.dedup();
        for name in names.into_iter().filter(|name| name != "." && name != "..") {
            let path = path.join(OsStr::from_bytes(&name));
            let inner = self.entry(directory, name, &path).with_context(|| path.display().to_string())?;
            inner.map_or(Ok(()), |inner| self.directory(&inner, &path))?;
        }
        // While its services are stopped no container holds the volume, and a prune takes it. At
        // the end of a directory the other node would remove what was not sent.
        let is_whole = !self.is_still || (before.is_some() && before == changed(directory.metadata()?));
        ensure!(is_whole, "files were added or removed during the copy, as by docker volume prune");
        let attributes = Attributes::of(directory)?;
        self.note_change(&directory.metadata()?);
        Item::End(attributes).write(self.to)
    }

    /// Sends one name; returns it opened if it is a directory, whose entries have to follow.
    fn entry(&mut self, directory: &File, name: Bytes, path: &Path) -> Result<Option<File>> {
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let inode = match openat(directory, &*name, flags, Mode::empty()) {
            Err(Errno::NOENT) => return Ok(None),
            opened => File::from(opened?),
        };
        let found = inode.metadata()?;
        let open = || File::open(format!("/proc/self/fd/{}", inode.as_raw_fd()));
        let (kind, inner) = match FileType::from_raw_mode(found.mode()) {
            FileType::RegularFile => return self.file(&open()?, &found, name, path).map(|()| None),
            FileType::Directory => (Kind::Directory, Some(open()?)),
            FileType::Symlink => {
                let target = readlinkat(&inode, "", Vec::new())?.into_bytes();
                (Kind::Symlink(target.into(), Attributes::basic(&found)), None)
            }
            FileType::Fifo => (Kind::Fifo(Attributes::basic(&found)), None),
            // Whoever listens there makes it anew.
            FileType::Socket => return Ok(None),
            _ => bail!("devices are not copied"),
        };
        Item::Entry(name, kind).write(self.to)?;
        Ok(inner)
    }

    fn file(&mut self, file: &File, found: &Metadata, name: Bytes, path: &Path) -> Result<()> {
        let (linked, next) = (found.nlink() > 1, self.linked.len());
        if linked {
            let number = *self.linked.entry((found.dev(), found.ino())).or_insert(next);
            if number != next {
                return Item::Entry(name, Kind::Link(number)).write(self.to);
            }
        }
        self.counted += found.size().div_ceil(BLOCK as u64);
        ensure!(self.counted <= MAX_BLOCKS, "the volume's files have more than 15 TB, holes included");
        let path = Bytes::copy_from_slice(path.as_os_str().as_bytes());
        let stamp = Some((found.ino(), found.ctime(), found.ctime_nsec()));
        let (contents, mut sent) = match self.before.files.remove(&path) {
            None => (Contents::New, Sent::default()),
            Some(sent) if sent.stamp == stamp && sent.size == found.size() => (Contents::Same, sent),
            Some(sent) => (Contents::Changed, sent),
        };
        Item::Entry(name, Kind::File { contents, linked }).write(self.to)?;
        if contents != Contents::Same {
            // Nothing would tell the next pass of the rest of a write that is under way. On ext4
            // and btrfs this waits for its end, as a read does on XFS. The answer does not matter.
            let _ = seek(file, SeekFrom::Data(0));
            sent.blocks = self.blocks(file, found, &sent.blocks)?;
            self.note_change(&file.metadata()?);
            sent.size = found.size();
            sent.stamp = stamp.filter(|_| found.ctime() < self.began);
        } else if !self.last && found.ctime() > self.began - BUSY {
            // A database writes its tables when it stops, and then services wait while the whole
            // file is compared. Read now, it is in memory by then, however long the first pass took.
            unchanged(file, found.size(), &sent.blocks, self.index.seed);
        }
        self.index.files.insert(path, sent);
        Ok(())
    }

    /// Sends the blocks whose hashes are not the `known` ones, and the end; returns all hashes.
    fn blocks(&mut self, file: &File, found: &Metadata, known: &[u128]) -> Result<Vec<u128>> {
        // InnoDB compresses a table with a hole in each page. A file without holes is not cut up.
        let (size, grain) = (found.size(), if Attributes::basic(found).allocated { BLOCK } else { PAGE });
        let (seed, mut hashes, mut offset) = (self.index.seed, Vec::new(), 0);
        let (same, mut room) = (unchanged(file, size, known, seed), vec![0; BLOCK]);
        while offset < size {
            let number = hashes.len();
            if same.get(number) == Some(&true) {
                hashes.push(known[number]);
                offset = size.min(offset + BLOCK as u64);
                continue;
            }
            let block = read_block(file, offset..size, &mut room)?;
            if number < known.len() {
                Item::Block(offset, Bytes::copy_from_slice(block)).write(self.to)?;
            } else {
                // Beyond the end of the copy, what is left out becomes a hole.
                self.without_zeros(offset, block, grain)?;
            }
            hashes.push(XxHash3_128::oneshot_with_seed(seed, block));
            offset += block.len() as u64;
            if block.len() < BLOCK {
                break;
            }
        }
        let mut attributes = Attributes::of(file)?;
        attributes.size = offset;
        Item::End(attributes).write(self.to)?;
        Ok(hashes)
    }

    /// Sends a block without those of its parts of `grain` bytes that are all zeros.
    fn without_zeros(&mut self, offset: u64, block: &[u8], grain: usize) -> Result<()> {
        let has_data: Vec<bool> = block.chunks(grain).map(|part| part != &ZEROS[..part.len()]).collect();
        let mut start = 0;
        for run in has_data.chunk_by(|one, next| one == next) {
            let end = block.len().min(start + run.len() * grain);
            if run[0] {
                Item::Block(offset + start as u64, Bytes::copy_from_slice(&block[start..end]))
                    .write(self.to)?;
            }
            start = end;
        }
        Ok(())
    }
}

/// For each of the `known` hashes, whether that block of the file still has it. Services wait for
/// this in the last pass, so each core reads a part of the file.
fn unchanged(file: &File, size: u64, known: &[u128], seed: u64) -> Vec<bool> {
    let compare = |first: usize, same: &mut [bool]| {
        let mut room = vec![0; BLOCK];
        for (number, same) in (first..).zip(same) {
            // A block that cannot be read is read again to be sent, which tells the error.
            let block = read_block(file, (number * BLOCK) as u64..size, &mut room);
            *same = block.is_ok_and(|block| XxHash3_128::oneshot_with_seed(seed, block) == known[number]);
        }
    };
    let mut same = vec![false; known.len()];
    if known.len() <= THREAD_BLOCKS {
        compare(0, &mut same);
        return same;
    }
    let threads = thread::available_parallelism().map_or(1, usize::from).min(MAX_THREADS);
    let share = known.len().div_ceil(threads).max(THREAD_BLOCKS);
    thread::scope(|scope| {
        for (first, part) in (0..).step_by(share).zip(same.chunks_mut(share)) {
            scope.spawn(move || compare(first, part));
        }
    });
    same
}

/// The first block of a part of a file; shorter where the part or the file ends.
fn read_block<'a>(file: &File, part: Range<u64>, room: &'a mut [u8]) -> io::Result<&'a [u8]> {
    let (wanted, mut read) = (part.end.saturating_sub(part.start).min(BLOCK as u64) as usize, 0);
    while read < wanted {
        match file.read_at(&mut room[read..wanted], part.start + read as u64) {
            Ok(0) => break,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            count => read += count?,
        }
    }
    Ok(&room[..read])
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The index after a pass that finds the file as it is now.
    fn pass_over(file: &File, before: Index) -> Index {
        let mut sender = Sender {
            to: &mut io::sink(),
            before,
            index: Index::default(),
            // Later than any write of the test.
            began: i64::MAX,
            last: false,
            is_still: false,
            linked: HashMap::new(),
            counted: 0,
            began_exactly: (i64::MAX, 0),
            saw_change: false,
        };
        sender.file(file, &file.metadata().unwrap(), Bytes::new(), Path::new("")).unwrap();
        sender.index
    }

    #[test]
    fn write_that_is_under_way_when_a_pass_begins_arrives_whole() {
        let (file, frames) = (tempfile::tempfile().unwrap(), vec![1; 128 * BLOCK]);
        let first = thread::scope(|scope| {
            let writing = scope.spawn(|| file.write_all_at(&frames, 0).unwrap());
            while file.metadata().unwrap().size() == 0 && !writing.is_finished() {
                thread::yield_now();
            }
            pass_over(&file, Index::default())
        });
        let sent = pass_over(&file, first).files.into_values().next().unwrap();
        assert_eq!(sent.blocks, [XxHash3_128::oneshot_with_seed(0, &frames[..BLOCK]); 128]);
    }
}
