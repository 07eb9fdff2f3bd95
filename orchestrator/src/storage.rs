//! The log's own thread: takes what the core wants durable, merges what queued up while the last sync ran, and says what
//! is durable.

use std::{
    path::Path,
    sync::{
        Arc,
        mpsc::{Receiver, RecvTimeoutError, Sender, channel},
    },
    thread::JoinHandle,
    time::Duration,
};

use anyhow::{Context, Result};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use manager_core::{LogRecord, Persist, Recovered, SnapshotBlob, SpaceState};
use wal::{
    Batch, FileDisk, OpenError, Options, PreparedSnapshot, Record, SnapshotMeta, SnapshotWriter, Space,
    Tended, Wal, WalError,
};

/// After so long without work the writer says that the last batch is durable and prepares the next segment.
const IDLE: Duration = Duration::from_millis(20);
/// How often the disk is looked at while nothing is written.
const LOOK_FOR_ROOM: Duration = Duration::from_secs(1);

/// What the thread reports.
#[derive(Debug)]
pub enum Written {
    /// Everything up to this sequence is durable.
    Persisted(u64),
    /// The disk did what it was to try.
    Tried,
    /// The disk's room changed.
    Space(SpaceState),
    /// A write or sync failed: the process must end.
    Failed(String),
}

enum Job {
    Persist(Persist),
    Compact(u64),
    TryDisk,
    /// Answered by the file for a snapshot of so many bytes, if it may be prepared.
    BeginSnapshot(SnapshotMeta, u64, Sender<SnapshotWriter>),
    Prepared(PreparedSnapshot),
}

/// The handle of the thread. Dropping it finishes what is queued and joins.
pub struct Storage {
    jobs: Option<Sender<Job>>,
    thread: Option<JoinHandle<()>>,
}

/// Opens the log of a manager and reads all of it.
///
/// `fresh` allows an empty directory: only for a manager that never vouched for anything.
pub fn open(path: &Path, fresh: bool, log_id: u64) -> Result<(Wal, Recovered)> {
    let disk = FileDisk::open(path).with_context(|| format!("cannot open {}", path.display()))?;
    let options = Options { create: fresh, ..Options::new(log_id) };
    let (wal, found) = Wal::open(Arc::new(disk), options)
        .with_context(|| format!("the log in {} cannot be used", path.display()))?;
    if let Some(tail) = &found.truncated_tail {
        tracing::info!(file = %tail.file, offset = tail.offset, "cut off an unfinished write; nothing acknowledged was in it");
    }
    let snapshot = read_snapshot(&wal)?;
    let entries = found
        .entries
        .into_iter()
        .map(|r| LogRecord { index: r.index, term: r.term, kind: r.kind, payload: r.payload })
        .collect();
    Ok((wal, Recovered { hard_state: found.hard_state, snapshot, entries }))
}

fn read_snapshot(wal: &Wal) -> Result<Option<SnapshotBlob>> {
    let Some(mut reader) = wal.read_snapshot()? else { return Ok(None) };
    let mut contents = BytesMut::new();
    while let Some(chunk) = reader.next_chunk()? {
        contents.put(chunk);
    }
    let SnapshotMeta { index, term } = reader.meta();
    let (conf, bytes) = split_snapshot(contents.freeze()).context("the snapshot is malformed")?;
    Ok(Some(SnapshotBlob { index, term, conf, bytes }))
}

/// Whether a log was refused because what this member has acknowledged may be missing in it, and not because it cannot be
/// read right now.
pub fn is_lost(error: &anyhow::Error) -> bool {
    error.chain().any(|cause| {
        cause.downcast_ref().is_some_and(OpenError::is_loss)
            || cause.downcast_ref().is_some_and(WalError::is_loss)
    })
}

/// Writes what a recovery gave as the only contents of an empty directory.
pub fn write_first(path: &Path, contents: Recovered, log_id: u64) -> Result<()> {
    let (wal, _) = open(path, true, log_id)?;
    let first = Persist {
        sequence: 1,
        hard_state: contents.hard_state,
        truncate_from: None,
        entries: contents.entries,
        snapshot: contents.snapshot,
        reset_log: true,
        must_sync: true,
    };
    let mut now = WriteNow::new(wal);
    now.persist(first)?;
    now.finish()
}

/// Writes on the caller's thread: for one-time commands.
pub struct WriteNow(Writer<fn(Written)>);

impl WriteNow {
    /// Takes the log.
    pub fn new(wal: Wal) -> Self {
        Self(Writer { wal, report: |_| {}, space: SpaceState::Enough })
    }

    /// Writes one step and syncs it.
    pub fn persist(&mut self, persist: Persist) -> Result<()> {
        if persist.snapshot.is_some() {
            return Ok(self.0.install(persist)?);
        }
        let sequence = persist.sequence;
        Ok(self.0.append_all(&[batch_of(persist)], sequence)?)
    }

    /// Seals the log.
    pub fn finish(mut self) -> Result<()> {
        Ok(self.0.wal.seal()?)
    }
}

impl Storage {
    /// Starts the thread. `report` is called on it.
    pub fn start(wal: Wal, report: impl FnMut(Written) + Send + 'static) -> Result<Self> {
        let (jobs, queue) = channel();
        let thread = std::thread::Builder::new()
            .name("log".into())
            .spawn(move || Writer { wal, report, space: SpaceState::Enough }.run(&queue))
            .context("cannot start the log's thread")?;
        Ok(Self { jobs: Some(jobs), thread: Some(thread) })
    }

    /// Queues a step. The core bounds what is under way.
    pub fn persist(&self, persist: Persist) {
        self.send(Job::Persist(persist));
    }

    /// Queues the removal of records up to `index`.
    pub fn compact(&self, index: u64) {
        self.send(Job::Compact(index));
    }

    /// Queues a small write that changes nothing.
    pub fn try_disk(&self) {
        self.send(Job::TryDisk);
    }

    /// What writes a snapshot's contents on its caller's thread, so that the step which stores it
    /// holds no commit up. Where that cannot be done the step writes them, or meets the error.
    pub fn snapshot_preparer(&self) -> impl FnOnce(&SnapshotBlob) + Send + use<> {
        let jobs = self.jobs.clone().expect("present until dropped");
        move |blob| {
            let (meta, (reply, begun)) = (SnapshotMeta { index: blob.index, term: blob.term }, channel());
            let _ = jobs.send(Job::BeginSnapshot(meta, blob.bytes.len() as u64, reply));
            if let Ok(file) = begun.recv()
                && let Ok(prepared) = file.prepare(&[&snapshot_head(blob), &blob.bytes])
            {
                let _ = jobs.send(Job::Prepared(prepared));
            }
        }
    }

    fn send(&self, job: Job) {
        // A writer that failed has reported so and is gone; the process is about to end.
        let _ = self.jobs.as_ref().expect("present until dropped").send(job);
    }
}

impl Drop for Storage {
    fn drop(&mut self) {
        self.jobs = None;
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

struct Writer<R> {
    wal: Wal,
    report: R,
    space: SpaceState,
}

impl<R: FnMut(Written)> Writer<R> {
    fn run(mut self, queue: &Receiver<Job>) {
        if let Err(error) = self.work(queue) {
            (self.report)(Written::Failed(format!("{:#}", anyhow::Error::from(error))));
        }
    }

    fn work(&mut self, queue: &Receiver<Job>) -> Result<(), WalError> {
        loop {
            let first = match queue.recv_timeout(IDLE) {
                Ok(job) => job,
                Err(RecvTimeoutError::Timeout) => match self.idle(queue)? {
                    Some(job) => job,
                    None => return Ok(()),
                },
                Err(RecvTimeoutError::Disconnected) => return self.wal.seal(),
            };
            self.take(first, queue)?;
            // One step of preparing the next segment per turn, after the report: under steady load no append has to.
            self.wal.tend()?;
            self.look_at_space();
        }
    }

    /// Seals, prepares what is to be prepared as long as nothing else is to do, then waits. `None`: the end.
    fn idle(&mut self, queue: &Receiver<Job>) -> Result<Option<Job>, WalError> {
        self.wal.seal()?;
        while self.wal.tend()? == Tended::More {
            if let Ok(job) = queue.try_recv() {
                return Ok(Some(job));
            }
        }
        self.look_at_space();
        // Others fill the disk too while nothing is written here; and while changes are refused for want of room, only looking
        // shows when there is some.
        loop {
            match queue.recv_timeout(LOOK_FOR_ROOM) {
                Ok(job) => return Ok(Some(job)),
                Err(RecvTimeoutError::Disconnected) => return Ok(None),
                Err(RecvTimeoutError::Timeout) => {}
            }
            while self.wal.tend()? == Tended::More {
                if let Ok(job) = queue.try_recv() {
                    return Ok(Some(job));
                }
            }
            self.look_at_space();
        }
    }

    /// Writes a job together with those queued behind it, as far as they fit in one write.
    fn take(&mut self, first: Job, queue: &Receiver<Job>) -> Result<(), WalError> {
        let mut next = Some(first);
        while let Some(job) = next.take() {
            match job {
                Job::Compact(index) => {
                    self.wal.compact(index)?;
                }
                Job::TryDisk => {
                    self.wal.try_disk()?;
                    (self.report)(Written::Tried);
                }
                Job::BeginSnapshot(meta, bytes, reply) => {
                    if let Some(file) = self.wal.begin_beside_batches(meta, bytes)? {
                        let _ = reply.send(file);
                    }
                }
                Job::Prepared(prepared) => self.wal.keep_prepared(prepared),
                Job::Persist(persist) if persist.snapshot.is_some() => self.install(persist)?,
                Job::Persist(persist) => next = self.append(persist, queue)?,
            }
        }
        Ok(())
    }

    /// Appends a step and its followers with one sync; returns the first job that did not fit.
    fn append(&mut self, first: Persist, queue: &Receiver<Job>) -> Result<Option<Job>, WalError> {
        let limit = self.wal.merge_limit();
        let mut sequence = first.sequence;
        let mut batches = vec![batch_of(first)];
        let mut size = batches[0].disk_bytes();
        let mut left = None;
        while let Ok(job) = queue.try_recv() {
            match job {
                Job::Persist(persist) if persist.snapshot.is_none() => {
                    let merged = persist.sequence;
                    let batch = batch_of(persist);
                    if size + batch.disk_bytes() > limit {
                        self.append_all(&batches, sequence)?;
                        (batches, size) = (Vec::new(), 0);
                    }
                    size += batch.disk_bytes();
                    batches.push(batch);
                    sequence = merged;
                }
                other => {
                    left = Some(other);
                    break;
                }
            }
        }
        self.append_all(&batches, sequence)?;
        Ok(left)
    }

    fn append_all(&mut self, batches: &[Batch], sequence: u64) -> Result<(), WalError> {
        match self.wal.append_all(batches) {
            Err(WalError::NoSpace) if self.wal.use_reserve()? => self.wal.append_all(batches)?,
            other => other?,
        }
        (self.report)(Written::Persisted(sequence));
        Ok(())
    }

    fn install(&mut self, persist: Persist) -> Result<(), WalError> {
        let sequence = persist.sequence;
        let Persist { hard_state, snapshot, truncate_from, entries, reset_log, .. } = persist;
        let blob = snapshot.expect("checked by the caller");
        if self.wal.snapshot().is_none_or(|old| old.index < blob.index) {
            let meta = SnapshotMeta { index: blob.index, term: blob.term };
            let parts = [&snapshot_head(&blob)[..], &blob.bytes];
            if self.wal.store_snapshot(meta, &parts, hard_state.clone(), !reset_log)?.is_none() {
                tracing::warn!(index = blob.index, "no room for a snapshot: the log is not cut for now");
            }
        }
        let rest = Persist {
            sequence,
            hard_state,
            truncate_from,
            entries,
            snapshot: None,
            reset_log: false,
            must_sync: true,
        };
        self.append_all(&[batch_of(rest)], sequence)
    }

    fn look_at_space(&mut self) {
        let space = match self.wal.space() {
            Space::Ok => SpaceState::Enough,
            Space::Low => SpaceState::Low,
            Space::Reserve => SpaceState::Exhausted,
        };
        if space != self.space {
            self.space = space;
            (self.report)(Written::Space(space));
        }
    }
}

fn batch_of(persist: Persist) -> Batch {
    let records = persist
        .entries
        .into_iter()
        .map(|e| Record { index: e.index, term: e.term, kind: e.kind, payload: e.payload })
        .collect();
    Batch {
        hard_state: persist.hard_state,
        truncate_from: persist.truncate_from,
        records,
        must_sync: persist.must_sync,
    }
}

/// A stored snapshot is the length of the membership, the membership, the state. These are the
/// first two.
fn snapshot_head(blob: &SnapshotBlob) -> Bytes {
    let mut out = BytesMut::with_capacity(4 + blob.conf.len());
    out.put_u32_le(u32::try_from(blob.conf.len()).expect("a membership has a few hundred bytes"));
    out.put(blob.conf.clone());
    out.freeze()
}

fn split_snapshot(mut contents: Bytes) -> Option<(Bytes, Bytes)> {
    let length = contents.try_get_u32_le().ok()? as usize;
    (length <= contents.len()).then(|| (contents.split_to(length), contents))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_logs_thread_does_not_write_the_contents_of_an_own_snapshot() {
        let disk = wal::MemDisk::new();
        let options = Options { create: true, ..Options::new(1) };
        let (mut wal, _) = Wal::open(Arc::new(disk.clone()), options).unwrap();
        let entry = Record { index: 1, term: 1, kind: 0, payload: Bytes::new() };
        wal.append(&Batch { records: vec![entry], must_sync: true, ..Batch::default() }).unwrap();
        while wal.tend().unwrap() == Tended::More {}
        let (report, reports) = channel();
        let storage = Storage::start(wal, move |written| drop(report.send(written))).unwrap();
        let bytes = Bytes::from(vec![7; 100 * wal::MAX_CHUNK]);
        let blob = SnapshotBlob { index: 1, term: 1, conf: Bytes::from_static(b"conf"), bytes };

        storage.snapshot_preparer()(&blob);
        let before = disk.changes();
        storage.persist(Persist {
            sequence: 1,
            hard_state: None,
            truncate_from: None,
            entries: Vec::new(),
            snapshot: Some(blob.clone()),
            reset_log: false,
            must_sync: true,
        });
        assert!(matches!(reports.recv(), Ok(Written::Persisted(1))));
        assert!(disk.changes() - before < 20, "{} writes and syncs", disk.changes() - before);

        drop(storage);
        disk.crash_to_synced();
        let (wal, _) = Wal::open(Arc::new(disk), Options::new(1)).unwrap();
        assert!(read_snapshot(&wal).unwrap() == Some(blob));
    }

    #[test]
    fn a_snapshot_reads_back_and_a_cut_one_is_refused() {
        let blob = SnapshotBlob {
            index: 1,
            term: 1,
            conf: Bytes::from_static(b"conf"),
            bytes: Bytes::from_static(b"state"),
        };
        let stored = Bytes::from([snapshot_head(&blob), blob.bytes.clone()].concat());
        assert_eq!(split_snapshot(stored.clone()), Some((blob.conf, blob.bytes)));
        assert_eq!(split_snapshot(stored.slice(..6)), None);
    }
}
