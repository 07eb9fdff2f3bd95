//! Lines go in by writers and come out by searches, over restarts, limits and damage.

use std::{
    collections::BTreeMap,
    fs::{self, OpenOptions},
    io::Write as _,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use logs::{Batch, Last, Limits, Query, Resumed, Search, Source, Stamp, Step, Store, Writer};
use model::{
    id::{ServiceId, TaskId},
    service::probe::pattern,
};
use tempfile::TempDir;

const MIB: u64 = 1 << 20;

struct World {
    place: TempDir,
    store: Store,
}

impl World {
    fn new() -> Self {
        Self::limited(1 << 40)
    }

    fn limited(total: u64) -> Self {
        let place = tempfile::tempdir().expect("a directory");
        let store = Store::new(place.path().join("logs"), Limits { total, free: 0 });
        Self { place, store }
    }

    fn writer(&self, of: &Source) -> Writer {
        self.resume(of).0
    }

    fn resume(&self, of: &Source) -> (Writer, Option<Last>) {
        Writer::resume(self.store.clone(), of.clone()).expect("a writer")
    }

    fn files(&self) -> Vec<PathBuf> {
        let list =
            |path: &Path| fs::read_dir(path).map(|entries| entries.flatten().map(|e| e.path()).collect());
        let services: Vec<PathBuf> = list(&self.place.path().join("logs")).unwrap_or_default();
        let mut files: Vec<PathBuf> =
            services.iter().flat_map(|service| list(service).unwrap_or_default()).collect();
        files.sort();
        files
    }

    fn found(&self, query: Query) -> Vec<String> {
        rest(&mut Search::new(self.store.clone(), query).expect("a search"))
    }
}

fn rest(search: &mut Search) -> Vec<String> {
    let mut lines = Vec::new();
    while let Some(step) = search.step().expect("a step") {
        if let Step::Line { source, text, .. } = step {
            lines.push(format!("{} {}", source.slot, String::from_utf8_lossy(text)));
        }
    }
    lines
}

fn source(slot: u32, attempt: u32) -> Source {
    Source {
        service: ServiceId(7),
        name: "web".to_owned(),
        slot: slot.to_string(),
        release: 40 + u64::from(attempt),
        task: TaskId(slot.into()),
        attempt,
        file: String::new(),
    }
}

fn all() -> Query {
    Query { service: Some(ServiceId(7)), ..Query::default() }
}

fn at(second: u32) -> Stamp {
    let text =
        format!("2026-01-01T{:02}:{:02}:{:02}.000000000Z", second / 3600, second / 60 % 60, second % 60);
    Stamp::of(text.as_bytes()).expect("a time")
}

fn lines(from: u32, texts: &[&str]) -> Batch {
    let mut batch = Batch::default();
    (from..)
        .zip(texts)
        .for_each(|(second, text)| batch.push(at(second), text.contains("wrong"), text.as_bytes()));
    batch
}

/// A segment's worth of lines, and a little more.
fn many(from: u32) -> Batch {
    let mut batch = Batch::default();
    let mut number = 0_u64;
    // Numbers without an order cannot be compressed to nothing.
    let mut next = || {
        number = number.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        format!("{number:016x}")
    };
    while batch.len() as u64 <= 4 * MIB {
        let text: String = (0..8).map(|_| next()).collect();
        batch.push(at(from), false, text.as_bytes());
    }
    batch
}

#[test]
fn lines_of_all_replicas_come_in_the_order_of_time() {
    let world = World::new();
    let (mut one, mut two) = (world.writer(&source(1, 1)), world.writer(&source(2, 1)));
    one.append(&lines(10, &["a", "b", "wrong c"])).unwrap();
    two.append(&lines(11, &["d"])).unwrap();
    one.finish().unwrap();
    let mut later = world.writer(&source(1, 2));
    later.append(&lines(20, &["e"])).unwrap();
    assert_eq!(world.found(all()), ["1 a", "1 b", "2 d", "1 wrong c", "1 e"]);

    let asked = |query: Query| world.found(query);
    assert_eq!(asked(Query { slot: Some("2".into()), ..all() }), ["2 d"]);
    assert_eq!(asked(Query { release: Some(42), ..all() }), ["1 e"]);
    assert_eq!(asked(Query { task: Some(TaskId(2)), ..all() }), ["2 d"]);
    assert_eq!(asked(Query { since: Some(at(12)), until: Some(at(19)), ..all() }), ["1 wrong c"]);
    assert_eq!(asked(Query { since: Some(at(20)), ..all() }), ["1 e"]);
    assert_eq!(asked(Query { tail: Some(1), ..all() }), ["2 d", "1 e"]);
    assert!(asked(Query { tail: Some(0), ..all() }).is_empty());
    assert!(asked(Query { service: Some(ServiceId(8)), ..all() }).is_empty());
}

#[test]
fn an_expression_is_held_against_the_text_of_each_line() {
    let world = World::new();
    let texts = ["OutOfMemoryError: 2026", "no error", "2 ERRORS", "", "ends in x"];
    world.writer(&source(1, 1)).append(&lines(1, &texts)).unwrap();
    let grep = |text: &str| world.found(Query { grep: Some(pattern(text).unwrap()), ..all() });
    assert_eq!(grep("OutOfMemory"), ["1 OutOfMemoryError: 2026"]);
    assert_eq!(grep("2026"), ["1 OutOfMemoryError: 2026"], "times are no text");
    assert_eq!(grep("^no"), ["1 no error"]);
    assert_eq!(grep("(?i)error"), ["1 OutOfMemoryError: 2026", "1 no error", "1 2 ERRORS"]);
    assert_eq!(grep("error[^x]"), Vec::<String>::new(), "no match reaches into the next line");
    assert_eq!(grep("x$"), ["1 ends in x"]);
}

#[test]
fn a_writer_goes_on_after_the_last_line_that_is_whole() {
    let world = World::new();
    let source = source(1, 1);
    assert_eq!(world.resume(&source).1, None);
    world.writer(&source).append(&lines(5, &["a", "wrong b"])).unwrap();
    // A crash of the machine leaves half a line, or blocks that were never written.
    let file = world.files().pop().unwrap();
    let damage = [&b"2026-01-01T00:00:09.0"[..], &[0; 5_000], b"\n\0\n"].concat();
    OpenOptions::new().append(true).open(&file).unwrap().write_all(&damage).unwrap();
    assert_eq!(world.found(all()), ["1 a", "1 wrong b"]);

    let (mut writer, last) = world.resume(&source);
    let last = last.unwrap();
    assert_eq!((last.at, last.stderr, &last.text[..], last.times), (at(6), true, &b"wrong b"[..], 1));
    writer.append(&lines(7, &["c"])).unwrap();
    writer.finish().unwrap();
    assert_eq!(world.found(all()), ["1 a", "1 wrong b", "1 c"]);
    assert_eq!(world.resume(&source).1.unwrap().text, b"c", "of a compressed segment, too");
}

#[test]
fn lines_that_came_while_the_last_one_was_written_are_known_again() {
    let world = World::new();
    let kept = [(20, false, "epoch 1"), (30, false, "epoch 2"), (10, true, "50%"), (10, true, "100%")];
    let mut batch = Batch::default();
    for (second, stderr, text) in kept {
        batch.push(at(second), stderr, text.as_bytes());
    }
    world.writer(&source(1, 1)).append(&batch).unwrap();
    let mut resumed = Resumed::after(world.resume(&source(1, 1)).1);
    for (second, stderr, text) in kept {
        assert!(!resumed.is_new(at(second), stderr, text.as_bytes()), "{text}");
    }
    assert!(resumed.is_new(at(30), false, b"done"));
}

#[test]
fn a_damaged_segment_hides_no_other() {
    let world = World::new();
    for attempt in 1..=3 {
        let mut writer = world.writer(&source(1, attempt));
        writer.append(&lines(attempt, &["line"])).unwrap();
        writer.finish().unwrap();
    }
    fs::write(&world.files()[0], b"").unwrap();
    fs::write(&world.files()[1], [7; 100]).unwrap();
    assert_eq!(world.found(all()), ["1 line"]);
}

#[test]
fn segments_are_compressed_and_read_on_where_a_search_ended() {
    let world = World::new();
    let mut writer = world.writer(&source(1, 1));
    writer.append(&lines(1, &["first"])).unwrap();
    let mut search = Search::new(world.store.clone(), all()).unwrap();
    assert_eq!(rest(&mut search), ["1 first"]);
    writer.append(&lines(2, &["second"])).unwrap();
    search.again().unwrap();
    assert_eq!(rest(&mut search), ["1 second"]);
    writer.append(&many(3)).unwrap();
    writer.append(&lines(4, &["last"])).unwrap();
    let endings: Vec<_> = world.files().iter().map(|path| path.extension().unwrap().to_owned()).collect();
    assert_eq!(endings, ["zst", "log"]);
    search.again().unwrap();
    let found = rest(&mut search);
    assert_eq!((found.len() > 10_000, found.last().map(String::as_str)), (true, Some("1 last")));
    search.again().unwrap();
    assert!(rest(&mut search).is_empty());
}

#[test]
fn last_lines_of_a_clock_that_was_ahead_hide_no_newer_ones() {
    let world = World::new();
    let mut ahead = Batch::default();
    for (year, text) in [(3000, "a"), (3001, "b")] {
        let at = Stamp::of(format!("{year}-01-01T00:00:00.000000000Z").as_bytes()).unwrap();
        ahead.push(at, false, text.as_bytes());
    }
    world.writer(&source(1, 1)).append(&ahead).unwrap();
    let mut writer = world.writer(&source(1, 2));
    writer.append(&lines(1, &["c", "d"])).unwrap();
    let mut search = Search::new(world.store.clone(), Query { tail: Some(1), ..all() }).unwrap();
    assert_eq!(rest(&mut search), ["1 d", "1 b"]);
    writer.append(&lines(3, &["e"])).unwrap();
    search.again().unwrap();
    assert_eq!(rest(&mut search), ["1 e"]);
}

#[test]
fn a_search_that_goes_on_reads_only_what_is_new() {
    let bytes_read = || {
        let counts = fs::read_to_string("/proc/thread-self/io").unwrap();
        counts.lines().find_map(|line| line.strip_prefix("rchar: ")).unwrap().parse::<u64>().unwrap()
    };
    let world = World::new();
    world.writer(&source(1, 1)).append(&many(1)).unwrap();
    let mut search = Search::new(world.store.clone(), all()).unwrap();
    rest(&mut search);
    world.writer(&source(2, 1)).append(&lines(2, &["new"])).unwrap();
    let before = bytes_read();
    search.again().unwrap();
    assert_eq!(rest(&mut search), ["2 new"]);
    let read = bytes_read() - before;
    assert!(read < MIB, "{read}");
}

#[test]
fn the_runs_of_a_cron_push_out_each_other_and_no_quiet_service() {
    let world = World::new();
    let mut ended = world.writer(&source(1, 1));
    ended.append(&lines(0, &["ended"])).and_then(|()| ended.finish()).unwrap();
    let packed = world.files().remove(0);
    // Its name is like those of the runs.
    let live = Source { name: "sync-db".into(), ..source(2, 1) };
    world.writer(&live).append(&lines(1, &["quiet"])).unwrap();
    for number in 100..1_200 {
        let run = world.place.path().join(format!("logs/sync-{number}.{}", ServiceId(number)));
        fs::create_dir(&run).unwrap();
        fs::hard_link(&packed, run.join(packed.file_name().unwrap())).unwrap();
        let age = std::time::Duration::from_secs(1_200 - number);
        fs::File::open(&run).unwrap().set_modified(std::time::SystemTime::now() - age).unwrap();
    }
    fs::File::open(world.place.path().join(format!("logs/sync-db.{}", live.service)))
        .and_then(|oldest| oldest.set_modified(std::time::UNIX_EPOCH))
        .unwrap();
    world.store.prune().unwrap();
    assert_eq!(world.files().len(), 1_024);
    assert_eq!(world.found(all()), ["1 ended", "2 quiet"]);
    let is_kept = |number| !world.found(Query { service: Some(ServiceId(number)), ..all() }).is_empty();
    assert_eq!([100, 1_199].map(is_kept), [false, true]);
}

#[test]
fn who_writes_most_loses_its_oldest_lines_and_a_quiet_service_none() {
    let world = World::limited(6 * MIB);
    let quiet = Source { service: ServiceId(8), name: "db".to_owned(), ..source(1, 1) };
    world.writer(&quiet).append(&lines(0, &["quiet"])).unwrap();
    let mut loud = world.writer(&source(1, 1));
    for second in 1..=5 {
        loud.append(&many(second)).unwrap();
    }
    loud.finish().unwrap();
    let mut seconds: BTreeMap<Stamp, usize> = BTreeMap::new();
    let mut search = Search::new(world.store.clone(), all()).unwrap();
    while let Some(step) = search.step().unwrap() {
        if let Step::Line { at, .. } = step {
            *seconds.entry(at).or_default() += 1;
        }
    }
    assert!(!seconds.contains_key(&at(1)) && seconds.contains_key(&at(5)), "{seconds:?}");
    let size: u64 = world.files().iter().map(|path| fs::metadata(path).unwrap().len()).sum();
    assert!(size <= 6 * MIB, "{size}");
    assert_eq!(world.found(Query { service: Some(ServiceId(8)), ..all() }), ["1 quiet"]);
}

#[test]
fn a_full_disk_takes_nothing_and_a_writer_whose_segment_was_removed_begins_another() {
    let place = tempfile::tempdir().unwrap();
    let full = Store::new(place.path().join("logs"), Limits { total: MIB, free: u64::MAX });
    let (mut writer, _) = Writer::resume(full, source(1, 1)).unwrap();
    let error = writer.append(&lines(1, &["a"])).unwrap_err();
    assert_eq!(error.kind(), std::io::ErrorKind::StorageFull);

    let world = World::new();
    let mut writer = world.writer(&source(1, 1));
    writer.append(&lines(1, &["a"])).unwrap();
    fs::remove_file(&world.files()[0]).unwrap();
    writer.append(&lines(2, &["b"])).unwrap();
    assert_eq!(world.found(all()), ["1 b"]);
}

#[test]
fn pruning_takes_no_directory_from_a_writer_that_begins_a_segment() {
    let world = World::limited(0);
    let (mut writer, line) = (world.writer(&source(1, 1)), lines(0, &["first"]));
    writer.append(&line).expect("written");
    std::thread::scope(|threads| {
        let pruning = threads.spawn(|| (0..2_000).for_each(|_| world.store.prune().expect("pruned")));
        while !pruning.is_finished() {
            writer.append(&line).expect("written");
        }
    });
}

#[test]
fn lines_of_a_clock_that_was_far_ahead_go_before_newer_ones() {
    let world = World::new();
    let mut ahead = Batch::default();
    ahead.push(Stamp::of(b"3000-01-01T00:00:00.000000000Z").unwrap(), false, b"ahead");
    world.writer(&source(1, 1)).append(&ahead).unwrap();
    world.writer(&source(1, 2)).append(&lines(1, &["newer"])).unwrap();
    let total = world.files().iter().map(|path| fs::metadata(path).unwrap().blocks() * 512).max().unwrap();
    Store::new(world.place.path().join("logs"), Limits { total, free: 0 }).prune().unwrap();
    assert_eq!(world.found(all()), ["1 newer"]);
}
