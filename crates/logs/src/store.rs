//! Writing lines, and the limits of what is kept.
//!
//! When there is too much, the service that takes most loses its oldest segment: one that talks all the time never costs a quiet one its
//! lines. A disk that others fill gets room first.

use std::{
    cmp::Reverse,
    collections::BTreeMap,
    fs::{self, DirBuilder},
    io,
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::SystemTime,
};

use model::id::TaskId;

use crate::{
    line::{Batch, Stamp, is_mark, is_stderr},
    segment::{Segment, Source, text},
};

/// Bytes of a segment before it is compressed.
const SEGMENT: u64 = 4 << 20;
/// Segments of a service, the newest ones: a crash loop makes one for each attempt.
const SEGMENTS: usize = 4_096;
/// Services whose lines are kept: each run of a cron is one, and all are listed when a container ends.
const SERVICES: usize = 1_024;

/// How much is kept on a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Bytes on the disk, of all services.
    pub total: u64,
    /// Bytes of the disk that are left free; nothing is written when there are fewer.
    pub free: u64,
}

/// The logs of a node. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Store(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    root: PathBuf,
    limits: Limits,
    writes: AtomicU64,
    /// Held by who removes segments, or begins one.
    pruning: Mutex<()>,
    backlogs: Mutex<Backlogs>,
}

/// By task and attempt: the source, and from when on its lines are not written yet.
type Backlogs = BTreeMap<(TaskId, u32), (Source, Stamp)>;

/// Tells searches how far the writer of a container's output is behind; until it is dropped.
#[derive(Debug)]
pub struct Backlog(Store, Source);

impl Backlog {
    /// Lines from this time on are still to be written; `None`: there are none.
    pub fn set(&self, from: Option<Stamp>) {
        let Self(store, source) = self;
        match from {
            Some(from) => store.backlogs().insert((source.task, source.attempt), (source.clone(), from)),
            None => store.backlogs().remove(&(source.task, source.attempt)),
        };
    }
}

impl Drop for Backlog {
    fn drop(&mut self) {
        self.set(None);
    }
}

impl Store {
    /// The logs in a directory. Nothing is made before there is something to keep.
    pub fn new(root: PathBuf, limits: Limits) -> Self {
        Self(Arc::new(Inner {
            root,
            limits,
            writes: AtomicU64::new(0),
            pruning: Mutex::new(()),
            backlogs: Mutex::default(),
        }))
    }

    /// The backlog of a source, empty at first.
    pub fn backlog(&self, source: Source) -> Backlog {
        Backlog(self.clone(), source)
    }

    pub(crate) fn backlogs(&self) -> MutexGuard<'_, Backlogs> {
        self.0.backlogs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts up whenever a line was written.
    pub fn writes(&self) -> u64 {
        self.0.writes.load(Ordering::Acquire)
    }

    /// The last line that another slot of a source's service has kept of a file of the same name.
    ///
    /// # Errors
    /// The disk fails.
    pub fn last_of_other_slots(&self, source: &Source) -> io::Result<Option<Last>> {
        let all = Segment::list(&self.0.root.join(source.directory()))?;
        let newest = all.iter().rfind(|it| it.source.file == source.file && it.source.slot != source.slot);
        newest.map_or(Ok(None), last_of)
    }

    /// The directories of services; several of one that was renamed.
    pub(crate) fn directories(&self) -> io::Result<Vec<PathBuf>> {
        match fs::read_dir(&self.0.root) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            entries => {
                Ok(entries?.flatten().map(|entry| entry.path()).filter(|path| path.is_dir()).collect())
            }
        }
    }

    /// Removes segments until the limits hold.
    ///
    /// # Errors
    /// The disk fails.
    pub fn prune(&self) -> io::Result<()> {
        let _alone = self.0.pruning.lock().unwrap_or_else(PoisonError::into_inner);
        let mut services = Vec::new();
        for directory in without_surplus(self.directories()?) {
            let mut segments = Segment::list(&directory)?;
            in_order_of_removal(&mut segments, SystemTime::now().into());
            let surplus = segments.len().saturating_sub(SEGMENTS);
            segments.drain(..surplus).try_for_each(|segment| segment.remove())?;
            let size: u64 = segments.iter().map(|segment| segment.size).sum();
            services.push((size, segments.into_iter(), directory));
        }
        let mut total: u64 = services.iter().map(|(size, ..)| size).sum();
        let missing = self.0.limits.free.saturating_sub(self.free()?);
        let allowed = self.0.limits.total.min(total.saturating_sub(missing));
        while total > allowed {
            let Some((size, segments, _)) = services.iter_mut().max_by_key(|(size, ..)| *size) else { break };
            let Some(oldest) = segments.next() else { break };
            oldest.remove()?;
            *size -= oldest.size;
            total -= oldest.size;
        }
        for (_, mut segments, directory) in services {
            if segments.next().is_none() {
                // A writer may be packing a segment there.
                let _ = fs::remove_dir(directory);
            }
        }
        Ok(())
    }

    fn free(&self) -> io::Result<u64> {
        let disk = rustix::fs::statvfs(&self.0.root)?;
        Ok(disk.f_bavail * disk.f_frsize)
    }

    fn make_room(&self) -> io::Result<()> {
        if self.free()? >= self.0.limits.free {
            return Ok(());
        }
        self.prune()?;
        if self.free()? >= self.0.limits.free {
            return Ok(());
        }
        let least = self.0.limits.free >> 20;
        Err(io::Error::new(io::ErrorKind::StorageFull, format!("less than {least} MiB of the disk are free")))
    }
}

/// Segments that are dated ahead were written before the clock was set back, and would outlast all
/// that come now. If the last of them is an hour ahead, they all go as if they were an hour old: so
/// a small step of the clock costs no recent lines.
fn in_order_of_removal(segments: &mut [Segment], now: Stamp) {
    let past = segments.partition_point(|segment| segment.start <= now);
    let Some(last) = segments[past..].last() else { return };
    let mirrored = 2 * now.unix_seconds() - last.start.unix_seconds();
    let older = segments[..past].partition_point(|segment| segment.start.unix_seconds() < mirrored);
    segments[older..].rotate_left(past - older);
}

/// Removes the directories beyond [`SERVICES`], and returns the others. The runs of a cron or job
/// differ in what follows the last dash of their names: the one with most runs loses its oldest,
/// unless a container still writes there.
fn without_surplus(directories: Vec<PathBuf>) -> Vec<PathBuf> {
    let mut surplus = directories.len().saturating_sub(SERVICES);
    if surplus == 0 {
        return directories;
    }
    let mut by_name: BTreeMap<String, Vec<_>> = BTreeMap::new();
    for directory in directories {
        let name = directory.file_stem().unwrap_or_default().to_string_lossy();
        let name = name.rsplit_once('-').map_or(&*name, |(name, _)| name).to_owned();
        let age = Reverse(fs::metadata(&directory).and_then(|it| it.modified()).ok());
        by_name.entry(name).or_default().push((age, directory));
    }
    by_name.values_mut().for_each(|runs| runs.sort());
    let mut written = Vec::new();
    while surplus > 0 {
        let most = by_name.values_mut().max_by_key(|runs| (runs.len(), runs.last().map(|(age, _)| *age)));
        let Some((_, oldest)) = most.and_then(Vec::pop) else { break };
        if Segment::list(&oldest).is_ok_and(|all| all.iter().any(|segment| !segment.is_packed)) {
            written.push(oldest);
        } else {
            // What stays is tried again the next time.
            let _ = fs::remove_dir_all(oldest);
            surplus -= 1;
        }
    }
    by_name.into_values().flatten().map(|(_, directory)| directory).chain(written).collect()
}

/// The last line of a source that is kept.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Last {
    /// Its time.
    pub at: Stamp,
    /// The same, or that of the line before it if that is later and of the other stream: a long
    /// line has the time of its beginning, and is kept at its end.
    pub newest: Stamp,
    /// Of standard error.
    pub stderr: bool,
    /// Its text.
    pub text: Vec<u8>,
    /// How often it stands there with the same time.
    pub times: u32,
    /// How far the source was read, and how many lines were written since that was said.
    pub mark: Option<(String, usize)>,
}

/// Knows again the lines that are kept, in what a source is asked for once more after a pause.
#[derive(Debug, Clone, Default)]
pub struct Resumed {
    last: Option<Last>,
    seen: u32,
}

impl Resumed {
    /// After this line.
    pub fn after(last: Option<Last>) -> Self {
        Self { last, seen: 0 }
    }

    /// From when on the source has to be asked.
    pub fn since(&self) -> Option<Stamp> {
        Some(self.last.as_ref()?.at)
    }

    /// Whether the next line of the source is not kept yet. Lines come in the order in which they were kept.
    pub fn is_new(&mut self, at: Stamp, stderr: bool, text: &[u8]) -> bool {
        let Some(last) = &self.last else { return true };
        if (at, stderr) == (last.at, last.stderr) && text.ends_with(&last.text) {
            self.seen += 1;
            if self.seen == last.times {
                self.last = None;
            }
            return false;
        }
        // Two streams of a container may be a little out of order. So late, the last line is gone from the source.
        let is_gone = at.unix_seconds() > last.newest.unix_seconds() + 1;
        if is_gone {
            self.last = None;
        }
        is_gone
    }
}

/// Writes the lines of one source. There is one writer of a source at a time.
#[derive(Debug)]
pub struct Writer {
    store: Store,
    source: Source,
    directory: PathBuf,
    /// The open segment, and its length.
    open: Option<(Segment, u64)>,
}

impl Writer {
    /// Goes on where the lines of a source end, and says which is the last.
    ///
    /// # Errors
    /// The disk fails.
    pub fn resume(store: Store, source: Source) -> io::Result<(Self, Option<Last>)> {
        Self::resume_among(store, source, false)
    }

    /// As [`Self::resume`]. `is_shared`: the containers of a replica have this file in a volume,
    /// and its last line is that of the last of them.
    ///
    /// # Errors
    /// The disk fails.
    pub fn resume_among(store: Store, source: Source, is_shared: bool) -> io::Result<(Self, Option<Last>)> {
        let directory = store.0.root.join(source.directory());
        let mut own = Segment::list(&directory)?;
        let is_same = |other: &Source| (&other.slot, &other.file) == (&source.slot, &source.file);
        own.retain(|segment| segment.source == source || (is_shared && is_same(&segment.source)));
        let mut writer = Self { store, source, directory, open: None };
        let mut last = None;
        // One that a crash has emptied says nothing.
        for segment in own.into_iter().rev() {
            if !segment.is_packed && segment.source == writer.source {
                let length = segment.mend()?;
                if writer.open.is_none() {
                    writer.open = Some((segment.clone(), length));
                }
            }
            last = last_of(&segment)?;
            if last.is_some() {
                break;
            }
        }
        Ok((writer, last))
    }

    /// Keeps lines.
    ///
    /// # Errors
    /// None of them are kept: the disk is full or fails.
    pub fn append(&mut self, lines: &Batch) -> io::Result<()> {
        let Some(first) = Stamp::of(&lines.bytes) else { return Ok(()) };
        if self.open.as_ref().is_some_and(|(open, length)| *length >= SEGMENT && open.start != first) {
            self.finish()?;
        }
        DirBuilder::new().recursive(true).mode(0o700).create(&self.store.0.root)?;
        self.store.make_room()?;
        if let Some((segment, length)) = &mut self.open {
            match segment.append(&lines.bytes, false) {
                Ok(now) => {
                    *length = now;
                    return self.written();
                }
                // It was the oldest one when there was too much.
                Err(error) if error.kind() == io::ErrorKind::NotFound => self.open = None,
                Err(error) => return Err(error),
            }
        }
        // Pruning removes a directory that is still empty.
        let _alone = self.store.0.pruning.lock().unwrap_or_else(PoisonError::into_inner);
        DirBuilder::new().recursive(true).mode(0o700).create(&self.directory)?;
        let segment = Segment::new(&self.directory, &self.source, first);
        let length = segment.append(&lines.bytes, true)?;
        self.open = Some((segment, length));
        self.written()
    }

    fn written(&self) -> io::Result<()> {
        self.store.0.writes.fetch_add(1, Ordering::Release);
        Ok(())
    }

    /// Compresses what is open, when the source has ended or the segment is long enough.
    ///
    /// # Errors
    /// The disk is full or fails; the lines are still there.
    pub fn finish(&mut self) -> io::Result<()> {
        let Some((segment, _)) = self.open.take() else { return Ok(()) };
        match segment.pack() {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => self.store.prune(),
        }
    }
}

fn last_of(segment: &Segment) -> io::Result<Option<Last>> {
    let mut lines = segment.lines(0)?;
    let (mut last, mut mark): (Option<Last>, _) = (None, None);
    while let Ok(Some(line)) = lines.next_line() {
        let (at, stderr, text) = (Stamp::of(line).expect("it is whole"), is_stderr(line), text(line));
        if is_mark(line) {
            mark = Some((String::from_utf8_lossy(text).into_owned(), 0));
            continue;
        }
        if let Some((_, since)) = &mut mark {
            *since += 1;
        }
        match &mut last {
            Some(last) if (last.at, last.stderr, &last.text[..]) == (at, stderr, text) => last.times += 1,
            Some(last) => {
                if last.stderr != stderr {
                    last.newest = last.at.max(at);
                } else if last.at != at {
                    last.newest = at;
                }
                (last.at, last.stderr, last.times) = (at, stderr, 1);
                last.text.clear();
                last.text.extend_from_slice(text);
            }
            None => last = Some(Last { at, newest: at, stderr, text: text.to_vec(), times: 1, mark: None }),
        }
    }
    Ok(last.map(|last| Last { mark, ..last }))
}

/// Whether a directory of this name holds logs of a service.
pub(crate) fn is_of(directory: &Path, service: &str) -> bool {
    let name = directory.file_name().and_then(|name| name.to_str());
    name.and_then(|name| name.rsplit_once('.')).is_some_and(|(_, id)| id == service)
}
