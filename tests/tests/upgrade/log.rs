//! The managers' logs and snapshots, read with the daemon's own libraries.

use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use manager_core::{Recovered, SnapshotBlob};
use model::time::WallTime;
use tests::binaries::Binaries;
use tests::cluster::ctl::Said;
use tests::command::finish;
use tests::fixture;
use wal::{FileDisk, Options, Wal};

use super::RELEASES;

/// Releases from before `cargo xtask fixture`: one manager's data directory each.
const EARLY_RELEASES: [&str; 2] = ["manager-0.1.0.tar.gz", "manager-0.2.0.tar.gz"];
/// The log of another manager of the cluster of `manager-0.2.0`, whose snapshot is of before anything was declared.
const WHOLE_LOG: &str = "log-0.2.0.tar.gz";
/// Enough for a snapshot and some entries behind it, by the lowest setting that a manager takes.
const SERVICES: usize = 60;
/// Any time after the archives were written.
const NOW: WallTime = WallTime(1_900_000_000_000_000);

/// Unpacks an archive, given by its path in the data directory.
fn unpack(archive: &str) -> tempfile::TempDir {
    let dir = tempfile::tempdir().expect("a directory");
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data").join(archive);
    fixture::unpack(&archive, dir.path()).expect("unpacked");
    dir
}

fn manager(words: &[&str], dir: &Path) -> Said {
    let program = Binaries::get().expect("programs").manager;
    finish(Command::new(program).args(words).arg("--dir").arg(dir)).expect("it ends").into()
}

/// Reads the log as the daemon does.
fn recovered(raft: &Path) -> Recovered {
    let disk = Arc::new(FileDisk::open(raft).expect("a log"));
    let (wal, found) = Wal::open(disk, Options { create: false, ..Options::new(0) }).expect("it opens");
    let snapshot = wal.read_snapshot().expect("readable").map(|mut reader| {
        let mut stored = Vec::new();
        while let Some(chunk) = reader.next_chunk().expect("whole") {
            stored.extend_from_slice(&chunk);
        }
        let meta = reader.meta();
        // The length of the membership, the membership, the state.
        let length = u32::from_le_bytes(stored[..4].try_into().expect("four bytes")) as usize;
        let state = stored.split_off(4 + length);
        SnapshotBlob {
            index: meta.index,
            term: meta.term,
            conf: stored.split_off(4).into(),
            bytes: state.into(),
        }
    });
    let entry = |r: wal::Record| manager_core::LogRecord {
        index: r.index,
        term: r.term,
        kind: r.kind,
        payload: r.payload,
    };
    Recovered {
        hard_state: found.hard_state,
        snapshot,
        entries: found.entries.into_iter().map(entry).collect(),
    }
}

#[test]
fn data_directories_of_0_1_and_0_2_are_read_whole() {
    for release in EARLY_RELEASES {
        let dir = unpack(release);
        let check = manager(&["check"], dir.path());
        assert!(check.code == 0 && check.out.contains("The log is intact"), "{release}: {}", check.all());

        let found = recovered(&dir.path().join("raft"));
        assert!(found.snapshot.is_some(), "{release}: a snapshot was taken");
        assert!(!found.entries.is_empty(), "{release}: entries behind the snapshot");
        let state = manager_core::recover(&found, "m1:7420", NOW).expect("every entry is understood").state;
        let services = || state.services().filter(|service| service.spec.name.starts_with("service-"));
        let mut names: Vec<&str> = services().map(|service| service.spec.name.as_str()).collect();
        names.sort_unstable();
        let expected: Vec<String> = (0..SERVICES).map(|number| format!("service-{number:02}")).collect();
        assert_eq!(names, expected, "{release}");
        for service in services() {
            assert_eq!(service.spec.labels.get("team").map(String::as_str), Some("mx"), "{release}");
            assert_eq!(service.spec.template.container.image, "orch/mimic:1", "{release}");
        }

        // The program itself does it too, and gives the survivor a new certificate.
        let said = manager(&["recover", "--others-are-gone"], dir.path());
        assert_eq!(said.code, 0, "{release}: {}", said.all());
        let check = manager(&["check"], dir.path());
        assert_eq!(check.code, 0, "{release}: {}", check.all());
    }
}

#[test]
fn replaying_the_log_of_0_2_gives_the_state_in_its_snapshot() {
    assert_replay_matches_snapshot(EARLY_RELEASES[1], WHOLE_LOG);
}

#[test]
fn replaying_the_log_of_a_fixture_gives_the_state_in_its_snapshot() {
    for release in RELEASES {
        let [snapshot, whole] =
            [fixture::MANAGER, fixture::WHOLE_LOG].map(|name| format!("{release}/{name}"));
        assert_replay_matches_snapshot(&snapshot, &whole);
    }
}

#[test]
fn snapshot_of_a_fixture_keeps_the_records_that_no_command_prints() {
    for release in RELEASES {
        let dir = unpack(&format!("{release}/{}", fixture::MANAGER));
        let check = manager(&["check"], dir.path());
        assert!(check.code == 0 && check.out.contains("The log is intact"), "{release}: {}", check.all());
        let mut found = recovered(&dir.path().join("raft"));
        let taken_at = found.snapshot.as_ref().expect("a snapshot").index;
        let later = found.entries.iter().filter(|entry| entry.index > taken_at).count();
        assert!(later >= 5, "{release}: only {later} entries follow the snapshot");

        found.entries.retain(|entry| entry.index <= taken_at);
        let state = manager_core::recover(&found, "m1:7420", NOW).expect("a readable snapshot").state;
        let cluster = state.cluster().expect("a cluster");
        let approved = cluster.judged.iter().filter(|it| it.approved).map(|it| it.name.as_str());
        assert_eq!(approved.collect::<Vec<_>>(), ["m2", "m3"], "{release}");
        let [session] = &cluster.sessions[..] else { panic!("{release}: {:?}", cluster.sessions) };
        assert!(session.issuer == "gitlab" && session.token.is_some(), "{release}: {session:?}");
        let [owner] = &cluster.former_owners[..] else { panic!("{release}: {:?}", cluster.former_owners) };
        assert_eq!((owner.name.as_str(), owner.labels["app"].as_str()), ("retired", "mx"), "{release}");
        let external = state.external(fixture::MANAGER_ADDRESS).expect("an address that a service needs");
        assert_eq!(external.problem, "", "{release}");
        let node = state.node_by_name("h1").expect("a node").id;
        assert_eq!(cluster.settings.volume_homes.get("db"), Some(&node), "{release}");
        assert_eq!(cluster.authority.former.len(), 1, "{release}");
        assert_eq!(state.removed_nodes().count(), 1, "{release}");
    }
}

/// Each manager has its own newest snapshot, so after an upgrade some managers replay entries that
/// others have in a snapshot of the old version. If the results differed, the managers would halt
/// and the audit's hash chain would fork.
fn assert_replay_matches_snapshot(with_snapshot: &str, with_whole_log: &str) {
    let (snapshot, whole) = (unpack(with_snapshot), unpack(with_whole_log));
    let mut snapshot = recovered(&snapshot.path().join("raft"));
    let mut whole = recovered(&whole.path().join("raft"));
    let taken_at = |found: &Recovered| found.snapshot.as_ref().expect("it has one").index;
    let taken = taken_at(&snapshot);
    assert!(taken_at(&whole) + 50 < taken);
    snapshot.entries.retain(|entry| entry.index <= taken);
    whole.entries.retain(|entry| entry.index <= taken);
    let state =
        |found| manager_core::recover(found, "m1:7420", NOW).expect("every entry is understood").state;
    let (made, applied) = (state(&snapshot), state(&whole));
    assert_eq!(made.applied(), applied.applied());
    for (one, other) in made.services().zip(applied.services()) {
        assert_eq!(one, other);
    }
    for (one, other) in made.audit_after(0).zip(applied.audit_after(0)) {
        assert_eq!(one, other);
    }
    assert_eq!(made.hash(), applied.hash());
}
