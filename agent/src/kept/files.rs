//! Keeps the lines of a file in a container.

use std::{io, time::Duration};

use logs::{Batch, MAX_LINE, Source, Stamp, Store, Writer};
use model::service::{Slot, container::log_name};
use time::OffsetDateTime;
use tokio::{sync::watch, time::timeout};

use super::{
    RETRY, blocking,
    file::{Place, Position},
};

/// Between two looks whether it has grown.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Reads a file as it grows, until its container has ended.
pub async fn keep(store: Store, source: Source, place: Place, mut ended: watch::Receiver<()>) {
    let file = log_name(&place.path.to_string_lossy());
    let label = format!("{}.{}: {}", source.name, source.slot, place.path.display());
    let source = Source { file, ..source };
    let resume = move || {
        let is_left_out = source.slot == Slot::HOOK_NAME && is_kept_by_replica(&store, &source, &place);
        (!is_left_out).then(|| Reader::resume(store, source, place))
    };
    let mut reader = match blocking(resume).await {
        None => return,
        Some(Ok(reader)) => reader,
        Some(Err(error)) => return tracing::warn!(label, %error, "a log file is not kept"),
    };
    let (mut told, mut is_over) = (false, false);
    loop {
        let (back, read) = blocking(move || {
            let read = reader.read();
            (reader, read)
        })
        .await;
        reader = back;
        let pause = match read {
            Ok(()) => LOOK_EVERY,
            // It is made when there is something to write.
            Err(error) if error.kind() == io::ErrorKind::NotFound => LOOK_EVERY,
            Err(error) => {
                if !std::mem::replace(&mut told, true) {
                    tracing::warn!(label, %error, "a log file is not kept for now");
                }
                RETRY
            }
        };
        if is_over {
            break;
        }
        // Nothing is ever sent: its end is the container's.
        is_over = timeout(pause, ended.changed()).await.is_ok();
    }
    if let Err(error) = blocking(move || reader.finish()).await {
        tracing::warn!(label, %error, "a log file is not compressed");
    }
}

/// Whether a replica has read this very file. In an image's own `VOLUME` each slot has another.
fn is_kept_by_replica(store: &Store, source: &Source, place: &Place) -> bool {
    let last = store.last_of_other_slots(source).ok().flatten();
    last.and_then(|last| last.mark).is_some_and(|(mark, _)| mark.ends_with(&marked(place)))
}

/// What a position is marked with, so that it counts in this place only.
fn marked(place: &Place) -> String {
    format!(" {}", place.root.display())
}

struct Reader {
    place: Place,
    writer: Writer,
    position: Position,
    /// Lines that are kept already, though the position does not say so.
    skip: usize,
    /// The beginning of a line whose end is not written yet.
    partial: Vec<u8>,
    /// Lines that the disk has not taken yet.
    batch: Batch,
}

impl Reader {
    fn resume(store: Store, source: Source, place: Place) -> io::Result<Self> {
        let (writer, last) = Writer::resume_among(store, source, place.is_volume)?;
        // Another container has other files, of which one may have got the same inode; a volume is the same.
        let known = last.and_then(|last| last.mark).and_then(|(mark, lines_since)| {
            Some((Position::parse(mark.strip_suffix(&marked(&place))?)?, lines_since))
        });
        let (position, skip) = known.unwrap_or_default();
        Ok(Self { place, writer, position, skip, partial: Vec::new(), batch: Batch::default() })
    }

    /// Keeps what was written since the last time.
    fn read(&mut self) -> io::Result<()> {
        loop {
            if !self.batch.is_empty() {
                self.writer.append(&self.batch)?;
                self.batch.clear();
            }
            let before = self.position;
            let bytes = self.position.read(&self.place)?;
            if bytes.is_empty() {
                return Ok(());
            }
            let mut now = OffsetDateTime::now_utc();
            if !self.position.is_in_file_of(before) {
                self.line(&mut now, true);
            }
            for piece in bytes.split_inclusive(|byte| *byte == b'\n') {
                self.partial.extend_from_slice(piece);
                self.line(&mut now, false);
            }
            self.mark(now);
        }
    }

    /// Says behind new lines how far the file was read.
    fn mark(&mut self, now: OffsetDateTime) {
        if !self.batch.is_empty() {
            let position = self.position.before(self.partial.len());
            self.batch.mark(now.into(), &format!("{position}{}", marked(&self.place)));
        }
    }

    /// Takes the line that has come if it is whole, or if nothing more comes of it.
    fn line(&mut self, now: &mut OffsetDateTime, is_over: bool) {
        let is_whole = self.partial.ends_with(b"\n") || self.partial.len() >= MAX_LINE;
        if !is_whole && (!is_over || self.partial.is_empty()) {
            return;
        }
        let line = self.partial.strip_suffix(b"\n").unwrap_or(&self.partial);
        // The rest of a hole, up to where the writer went on.
        let line = &line[line.iter().take_while(|byte| **byte == 0).count()..];
        if self.skip > 0 {
            self.skip -= 1;
        } else {
            // Each has a time of its own, so that they stay in order.
            *now += Duration::from_nanos(1);
            self.batch.push(Stamp::from(*now), false, line.strip_suffix(b"\r").unwrap_or(line));
        }
        self.partial.clear();
    }

    fn finish(&mut self) -> io::Result<()> {
        let mut now = OffsetDateTime::now_utc();
        self.line(&mut now, true);
        // Or the next reader would skip this line up to its end, with all that is added to it.
        self.mark(now);
        self.writer.append(&self.batch)?;
        self.writer.finish()
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, path::Path};

    use logs::{Limits, Query, Search, Step};
    use model::id::{ServiceId, TaskId};

    use super::*;

    /// Of the file in a volume.
    fn reader(root: &Path, attempt: u32) -> Reader {
        reader_of(root, attempt, Place { root: root.to_owned(), path: "server.log".into(), is_volume: true })
    }

    fn reader_of(root: &Path, attempt: u32, place: Place) -> Reader {
        let source = Source {
            service: ServiceId(1),
            name: "web".to_owned(),
            slot: "1".to_owned(),
            release: 1,
            task: TaskId(1),
            attempt,
            file: "server.log".to_owned(),
        };
        Reader::resume(store(root), source, place).unwrap()
    }

    fn store(root: &Path) -> Store {
        Store::new(root.join("logs"), Limits { total: 1 << 30, free: 0 })
    }

    fn found(root: &Path) -> Vec<String> {
        let mut search = Search::new(store(root), Query::default()).unwrap();
        let mut lines = Vec::new();
        while let Some(step) = search.step().unwrap() {
            if let Step::Line { text, .. } = step {
                lines.push(String::from_utf8_lossy(text).into_owned());
            }
        }
        lines
    }

    #[test]
    fn each_line_of_a_file_is_kept_once_over_rotation_restarts_and_containers() {
        let root = tempfile::tempdir().unwrap();
        let (root, file) = (root.path(), root.path().join("server.log"));
        let write = |text: &str| {
            let before = fs::read(&file).unwrap_or_default();
            // In place, as a server does it.
            let mut log = fs::OpenOptions::new().append(true).create(true).open(&file).unwrap();
            io::Write::write_all(&mut log, text.as_bytes()).unwrap();
            before.len()
        };
        write("one\r\ntwo\nth");
        let mut first = reader(root, 1);
        first.read().unwrap();
        assert_eq!(found(root), ["one", "two"]);

        // The agent ends without a word, and meanwhile the file is rotated.
        drop(first);
        write("ree\nfour");
        fs::rename(&file, root.join("server.log.1")).unwrap();
        write("five\n");
        let mut second = reader(root, 1);
        second.read().unwrap();
        assert_eq!(found(root), ["one", "two", "three", "four", "five"]);
        second.finish().unwrap();

        // The next container goes on with the same file in a volume.
        write("six\nse");
        let mut third = reader(root, 2);
        third.read().unwrap();
        third.finish().unwrap();
        assert_eq!(found(root), ["one", "two", "three", "four", "five", "six", "se"]);

        // It has died in the middle of a line, and the next one writes on there.
        write("starting\n");
        reader(root, 3).read().unwrap();
        assert_eq!(found(root)[6..], ["se", "starting"]);
    }

    #[tokio::test]
    async fn a_pre_deploy_hook_keeps_a_file_of_its_own_and_not_that_of_the_replica() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path();
        fs::write(root.join("server.log"), "one\n").unwrap();
        let own = tempfile::tempdir().unwrap();
        fs::write(own.path().join("server.log"), "migrated\n").unwrap();
        for (task, slot, volume) in
            [(1, "1", root), (2, Slot::HOOK_NAME, root), (3, Slot::HOOK_NAME, own.path())]
        {
            let source = Source {
                service: ServiceId(1),
                name: "web".to_owned(),
                slot: slot.to_owned(),
                release: 1,
                task: TaskId(task),
                attempt: 1,
                file: String::new(),
            };
            let place = Place { root: volume.to_owned(), path: "server.log".into(), is_volume: true };
            let (running, ended) = watch::channel(());
            drop(running);
            keep(store(root), source, place, ended).await;
        }
        assert_eq!(found(root), ["one", "migrated"]);
    }

    #[test]
    fn a_restart_reads_no_file_again_where_a_replica_has_two_containers() {
        let root = tempfile::tempdir().unwrap();
        let containers = [1, 2].map(|attempt| (attempt, tempfile::tempdir().unwrap()));
        for (attempt, own) in &containers {
            fs::write(own.path().join("server.log"), format!("of {attempt}\n")).unwrap();
        }
        for (attempt, own) in containers.iter().chain(&containers) {
            let place = Place { root: own.path().to_owned(), path: "server.log".into(), is_volume: false };
            reader_of(root.path(), *attempt, place).read().unwrap();
        }
        assert_eq!(found(root.path()), ["of 1", "of 2"]);
    }
}
