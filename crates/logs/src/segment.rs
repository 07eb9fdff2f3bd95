//! Files of lines. Their names say whose they are and when they begin, so that a search opens only those that it needs.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Read, Seek as _, SeekFrom, Write as _},
    os::unix::fs::{MetadataExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
};

use memchr::memrchr;
use model::id::{ServiceId, TaskId};

use crate::line::{HEAD, MAX_LINE, Stamp, is_whole};

const OPEN: &str = "log";
const PACKED: &str = "zst";
/// Logs are compressed by a tenth with it, at hundreds of MB/s.
const LEVEL: i32 = 3;
/// 512 KiB: what a reader and a writer keep of a segment in memory.
const WINDOW_LOG: u32 = 19;
/// Read at once; a longest line fits.
const BUFFER: usize = 4 * MAX_LINE;

/// Where lines come from: the output of one container, or a file in it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Source {
    /// The service.
    pub service: ServiceId,
    /// Its name.
    pub name: String,
    /// The replica's slot, as people write it.
    pub slot: String,
    /// The number of the release.
    pub release: u64,
    /// The task.
    pub task: TaskId,
    /// Which container of the task, from 1.
    pub attempt: u32,
    /// The name of the file in the container; empty: its output.
    pub file: String,
}

impl Source {
    /// What its segments' names end with.
    fn suffix(&self) -> String {
        let Self { slot, release, task, attempt, file, .. } = self;
        let file = if file.is_empty() { String::new() } else { format!("_{file}") };
        format!("{slot}_{release}_{task}_{attempt}{file}")
    }

    /// The name of its service's directory.
    pub(crate) fn directory(&self) -> String {
        format!("{}.{}", self.name, self.service)
    }
}

/// A file of lines.
#[derive(Debug, Clone)]
pub(crate) struct Segment {
    /// The time of its first line.
    pub start: Stamp,
    /// Whose lines.
    pub source: Source,
    /// Bytes that it takes on the disk.
    pub size: u64,
    pub is_packed: bool,
    /// Without the ending.
    pub stem: PathBuf,
}

impl Segment {
    /// The segment of a source that begins with a line of this time. Nothing is written yet.
    pub fn new(directory: &Path, source: &Source, start: Stamp) -> Self {
        let stem = directory.join(format!("{}_{}", start.as_str().replace(':', "."), source.suffix()));
        Self { start, source: source.clone(), size: 0, is_packed: false, stem }
    }

    /// All of a service's directory, the oldest first.
    pub fn list(directory: &Path) -> io::Result<Vec<Self>> {
        let name = directory.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let Some((name, service)) = name.rsplit_once('.') else { return Ok(Vec::new()) };
        let Ok(service) = service.parse() else { return Ok(Vec::new()) };
        let entries = match fs::read_dir(directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?,
        };
        let mut segments: Vec<Self> =
            entries.flatten().filter_map(|entry| Self::read(&entry, name, service)).collect();
        // For a moment a segment is there twice; the packed one is whole.
        segments.sort_by(|a, b| (&a.stem, b.is_packed).cmp(&(&b.stem, a.is_packed)));
        segments.dedup_by(|second, first| second.stem == first.stem);
        Ok(segments)
    }

    fn read(entry: &fs::DirEntry, name: &str, service: ServiceId) -> Option<Self> {
        let path = entry.path();
        let is_packed = match path.extension()?.to_str()? {
            PACKED => true,
            OPEN => false,
            _ => return None,
        };
        let stem = path.with_extension("");
        let mut parts = stem.file_name()?.to_str()?.splitn(6, '_');
        let start = parts.next()?.replacen('.', ":", 2);
        let source = Source {
            service,
            name: name.to_owned(),
            slot: parts.next()?.to_owned(),
            release: parts.next()?.parse().ok()?,
            task: parts.next()?.parse().ok()?,
            attempt: parts.next()?.parse().ok()?,
            file: parts.next().unwrap_or_default().to_owned(),
        };
        let size = entry.metadata().map_or(0, |meta| meta.blocks() * 512);
        Some(Self { start: Stamp::of(start.as_bytes())?, source, size, is_packed, stem })
    }

    fn path(&self, ending: &str) -> PathBuf {
        let mut path = self.stem.clone().into_os_string();
        path.push(format!(".{ending}"));
        path.into()
    }

    /// Adds lines to an open segment, or none when they do not all fit on the disk; how long it is then.
    pub fn append(&self, lines: &[u8], is_new: bool) -> io::Result<u64> {
        let options = OpenOptions::new().append(true).create(is_new).mode(0o600).clone();
        let mut file = options.open(self.path(OPEN))?;
        let before = file.metadata()?.len();
        if let Err(error) = file.write_all(lines) {
            file.set_len(before)?;
            return Err(error);
        }
        Ok(before + lines.len() as u64)
    }

    /// Cuts off what a crash has left half written; how long it is then.
    pub fn mend(&self) -> io::Result<u64> {
        let mut file = OpenOptions::new().read(true).write(true).open(self.path(OPEN))?;
        let mut lines = Lines::new(Box::new(file.try_clone()?));
        while lines.next_line()?.is_some() {}
        let whole = lines.good;
        if file.metadata()?.len() > whole {
            file.set_len(whole)?;
            file.flush()?;
        }
        Ok(whole)
    }

    /// Compresses it, once nothing more comes.
    pub fn pack(&self) -> io::Result<()> {
        let fresh = self.path("new");
        let mut lines = File::open(self.path(OPEN))?;
        let file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&fresh)?;
        let mut encoder = zstd::Encoder::new(file, LEVEL)?;
        encoder.window_log(WINDOW_LOG)?;
        encoder.include_checksum(true)?;
        let packed = io::copy(&mut lines, &mut encoder).and_then(|_| encoder.finish()?.sync_data());
        if let Err(error) = packed {
            let _ = fs::remove_file(&fresh);
            return Err(error);
        }
        fs::rename(&fresh, self.path(PACKED))?;
        fs::remove_file(self.path(OPEN))
    }

    /// Its lines from a position on, in bytes before it was compressed.
    pub fn lines(&self, from: u64) -> io::Result<Lines> {
        let mut lines = match File::open(self.path(OPEN)) {
            Ok(mut file) if !self.is_packed => {
                // Who follows comes back to every open segment whenever any of them has grown.
                let good = from.min(file.metadata()?.len());
                file.seek(SeekFrom::Start(good))?;
                return Ok(Lines { good, ..Lines::new(Box::new(file)) });
            }
            // It has been packed meanwhile.
            _ => Lines::new(Box::new(zstd::Decoder::new(File::open(self.path(PACKED))?)?)),
        };
        lines.good = io::copy(&mut lines.input.by_ref().take(from), &mut io::sink())?;
        Ok(lines)
    }

    /// Removes it.
    pub fn remove(&self) -> io::Result<()> {
        for path in [self.path(OPEN), self.path(PACKED)] {
            match fs::remove_file(path) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }
}

/// Reads the lines of a segment.
pub(crate) struct Lines {
    input: Box<dyn Read + Send>,
    buffer: Vec<u8>,
    /// What of the buffer has whole lines that are not read yet.
    unread: std::ops::Range<usize>,
    /// What of the buffer is filled.
    filled: usize,
    /// The position after the last whole line that was read.
    pub good: u64,
}

impl Lines {
    fn new(input: Box<dyn Read + Send>) -> Self {
        Self { input, buffer: Vec::new(), unread: 0..0, filled: 0, good: 0 }
    }

    /// The next whole line, without its end.
    pub fn next_line(&mut self) -> io::Result<Option<&[u8]>> {
        self.next_that(|_| Some(0), |_| true)
    }

    /// The next whole line that is wanted. `find` says where in many lines the next one may be, or that none is.
    pub fn next_that(
        &mut self,
        find: impl Fn(&[u8]) -> Option<usize>,
        is_wanted: impl Fn(&[u8]) -> bool,
    ) -> io::Result<Option<&[u8]>> {
        loop {
            while !self.unread.is_empty() {
                let unread = &self.buffer[self.unread.clone()];
                let Some(found) = find(unread) else {
                    self.good += unread.len() as u64;
                    self.unread.start = self.unread.end;
                    break;
                };
                let start = memrchr(b'\n', &unread[..found]).map_or(0, |end| end + 1);
                let end = start + memchr::memchr(b'\n', &unread[start..]).expect("lines are whole");
                let line = self.unread.start + start..self.unread.start + end;
                if !is_whole(&unread[start..end]) {
                    // What a crash of the machine has left; nothing after it can be trusted.
                    self.unread = 0..0;
                    self.filled = 0;
                    self.input = Box::new(io::empty());
                    break;
                }
                self.good += end as u64 + 1;
                self.unread.start = line.end + 1;
                if is_wanted(&self.buffer[line.clone()]) {
                    return Ok(Some(&self.buffer[line]));
                }
            }
            if !self.fill()? {
                return Ok(None);
            }
        }
    }

    /// Reads on; false at the end.
    fn fill(&mut self) -> io::Result<bool> {
        self.buffer.resize(BUFFER, 0);
        self.buffer.copy_within(self.unread.end..self.filled, 0);
        self.filled -= self.unread.end;
        self.unread = 0..0;
        while self.filled < self.buffer.len() {
            match self.input.read(&mut self.buffer[self.filled..]) {
                Ok(0) => break,
                Ok(read) => self.filled += read,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        let whole = memrchr(b'\n', &self.buffer[..self.filled]).map_or(0, |end| end + 1);
        self.unread = 0..whole;
        Ok(whole > 0)
    }
}

/// The text of a stored line.
pub(crate) fn text(line: &[u8]) -> &[u8] {
    line.get(HEAD..).unwrap_or_default()
}
