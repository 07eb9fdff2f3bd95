use std::{
    fs::{self, File},
    io,
    net::Shutdown,
    os::unix::{fs::MetadataExt as _, net::UnixStream},
    path::{Path, PathBuf},
    process::Command,
    thread,
    time::{Duration, SystemTime},
};

use anyhow::Result;
use rustix::fs::{XattrFlags, removexattr, setxattr};
use tempfile::TempDir;

use super::{
    receive, send,
    wire::{Attributes, BLOCK, Contents, Item, Kind},
};

/// A volume, and the directory with its copy.
struct Nodes(TempDir, TempDir);

impl Nodes {
    fn with(script: &str) -> Self {
        let nodes = Self(tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        fs::create_dir(nodes.moving()).unwrap();
        sh(nodes.0.path(), script);
        nodes
    }

    /// What a container gets that mounts the copy's volume.
    fn moving(&self) -> PathBuf {
        self.1.path().join("_data")
    }

    fn copy(&self) -> PathBuf {
        receive::files_of(&self.moving())
    }

    /// A pass whose connection breaks after so many bytes; how many were sent.
    fn pass(&self, last: bool, most: u64) -> Result<u64> {
        let ((sender, near), (far, receiver)) = (UnixStream::pair()?, UnixStream::pair()?);
        let pour = |from: &UnixStream, mut to: &UnixStream, most| {
            let count = io::copy(&mut io::Read::take(from, most), &mut to);
            let _ = (to.shutdown(Shutdown::Write), from.shutdown(Shutdown::Read));
            count.unwrap_or_default()
        };
        thread::scope(|scope| {
            scope.spawn(move || send::pass(self.0.path(), (last, false), &sender));
            scope.spawn(|| pour(&far, &near, u64::MAX));
            let receiving = scope.spawn(move || receive::pass(&self.moving(), last, &receiver));
            let sent = pour(&near, &far, most);
            receiving.join().unwrap().map(|()| sent)
        })
    }

    /// Changes the volume; after a pass `tar` has to see no difference. Returns the bytes sent.
    fn check(&self, script: &str) -> u64 {
        sh(self.0.path(), script);
        let sent = self.pass(false, u64::MAX).unwrap();
        let sum = "tar --sort=name --xattrs --pax-option=delete=atime,delete=ctime -c . | cksum";
        assert_eq!(sh(self.0.path(), sum), sh(&self.copy(), sum), "after {script}");
        sent
    }
}

fn sh(directory: &Path, script: &str) -> String {
    let output = Command::new("sh").args(["-ec", script]).current_dir(directory).output().unwrap();
    assert!(output.status.success() && output.stderr.is_empty(), "{script}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn copy_follows_every_kind_of_change() {
    let nodes = Nodes::with("mkdir -p d/e; seq 200000 > a; echo b > d/b; ln -s /nowhere s; mkfifo p");
    for script in [
        "chmod 2750 d; chmod 4755 d/b; chmod 750 .; : > empty; echo > \"$(printf 'x\\377')\"",
        "seq 100000 >> a",
        "truncate -s 300000 a",
        "truncate -s 900000 a",
        "dd if=/dev/zero of=a bs=256k count=1 conv=notrunc status=none",
        "ln a z; ln a d/e/l; ln d/b y",
        "rm a; echo another > a",
        "rm z; cp d/e/l z; echo more >> z",
        "rm -r d s p; echo > d; mkdir s; ln -s a p; echo > s/b",
        "rm -r ./*",
    ] {
        nodes.check(script);
    }
    setxattr(nodes.0.path(), "user.beamline", b"id30", XattrFlags::empty()).unwrap();
    nodes.check("");
    removexattr(nodes.0.path(), "user.beamline").unwrap();
    nodes.check("");
}

#[test]
fn only_changed_blocks_are_sent_and_holes_stay_holes() {
    let nodes = Nodes::with("seq 1000000 > table; truncate -s 20M sparse");
    assert_eq!(nodes.check("") / 1_000_000, 6);
    assert_eq!(fs::metadata(nodes.copy().join("sparse")).unwrap().blocks(), 0);
    let sent = nodes.check("echo row | dd of=table bs=1M seek=3 conv=notrunc status=none");
    assert_eq!(sent / BLOCK as u64, 1);
    // Each of them is compared by another thread, where there are two.
    let sent = nodes
        .check("for at in 0 19; do echo row | dd of=sparse bs=1M seek=$at conv=notrunc status=none; done");
    assert_eq!(sent / BLOCK as u64, 2);
}

#[test]
fn holes_that_are_smaller_than_a_block_stay_holes() {
    let nodes = Nodes::with("");
    let sent = nodes.check(
        "for at in 0 1 4 8 63 64 70 200; do echo row | dd of=table bs=4k seek=$at conv=notrunc status=none; done",
    );
    assert!(sent < BLOCK as u64 / 4, "{sent}");
    assert!(fs::metadata(nodes.copy().join("table")).unwrap().blocks() * 512 < 2 * BLOCK as u64);
}

#[test]
fn zeros_that_have_room_on_the_disk_get_it_in_the_copy_without_being_sent() {
    let nodes = Nodes::with("head -c 4M /dev/zero > log");
    assert!(nodes.check("") < BLOCK as u64);
    let room = |directory: &Path| fs::metadata(directory.join("log")).unwrap().blocks() >= 4 << 11;
    // A file system that compresses has none for them.
    assert_eq!(room(&nodes.copy()), room(nodes.0.path()));
}

#[test]
fn change_is_seen_although_size_and_time_of_modification_are_the_same() {
    let nodes = Nodes::with("echo old > a; touch -d 2020-01-01 a");
    let settled = SystemTime::now() + Duration::from_millis(1_100);
    ::tests::wait::until_true("the next second", Duration::from_secs(90), || SystemTime::now() > settled)
        .unwrap();
    let (new, same) = (nodes.check(""), nodes.check(""));
    assert!(same < new);
    nodes.check("echo new > a; touch -d 2020-01-01 a");
}

#[test]
fn pass_that_breaks_leaves_no_index_of_what_it_has_overwritten() {
    let nodes = Nodes::with("seq 200000 > a");
    nodes.check("");
    sh(nodes.0.path(), "seq 2 200000 > a");
    nodes.pass(false, 2 * BLOCK as u64).unwrap_err();
    assert_eq!(nodes.pass(true, u64::MAX).unwrap_err().to_string(), "the copy was interrupted");
    nodes.check("seq 200000 > a");
}

#[test]
fn pass_fails_and_leaves_the_copy_when_the_volume_is_removed_meanwhile() {
    let nodes = Nodes::with("echo rows > z");
    nodes.check("seq 2000000 > a");
    sh(nodes.0.path(), "seq 2 2000000 > a");
    let ((sender, near), (far, receiver)) = (UnixStream::pair().unwrap(), UnixStream::pair().unwrap());
    let (volume, copy) = (nodes.0.path(), nodes.moving());
    thread::scope(|scope| {
        let sending = scope.spawn(move || send::pass(volume, (false, true), &sender));
        scope.spawn(move || receive::pass(&copy, false, &receiver));
        scope.spawn(|| io::copy(&mut &far, &mut &near));
        io::copy(&mut io::Read::take(&near, 100), &mut &far).unwrap();
        sh(volume, "rm a z");
        let _ = (io::copy(&mut &near, &mut &far), far.shutdown(Shutdown::Both));
        assert!(sending.join().unwrap().is_err());
    });
    assert_eq!(sh(&nodes.copy(), "cat z"), "rows\n");
}

#[test]
fn sender_names_nothing_outside_of_the_copy() {
    let nodes = Nodes::with("echo kept > own; ln -s \"$PWD/own\" link");
    let file =
        |name: &'static str, contents| Item::Entry(name.into(), Kind::File { contents, linked: false });
    let end = || Item::End(Attributes::of(&File::open(nodes.0.path()).unwrap()).unwrap());
    for (items, refusal) in [
        (vec![file("a/b", Contents::New)], "a wrong name"),
        (vec![Item::Entry("..".into(), Kind::Directory)], "a wrong name"),
        (vec![file("a", Contents::New), end(), file("a", Contents::New)], "a wrong name"),
        (vec![file("link", Contents::Changed)], "no such file"),
        (vec![Item::Entry("a".into(), Kind::Link(0))], "a link to no file"),
    ] {
        nodes.check("");
        let (mut sender, receiver) = UnixStream::pair().unwrap();
        items.iter().try_for_each(|item| item.write(&mut sender)).unwrap();
        sender.shutdown(Shutdown::Write).unwrap();
        let error = receive::pass(&nodes.moving(), false, &receiver).unwrap_err();
        assert!(format!("{error:#}").contains(refusal), "{items:?}: {error:#}");
    }
}

#[test]
fn container_with_the_copys_volume_reaches_neither_the_copy_nor_its_index() {
    let nodes = Nodes::with("mkdir d; echo rows > d/a");
    nodes.check("");
    assert_eq!(sh(&nodes.moving(), "find . -mindepth 1 ! -type l; cat files/d/a"), "rows\n");
    sh(&nodes.moving(), "rm files; mkdir files; echo other > index");
    nodes.pass(true, u64::MAX).unwrap();
    assert_eq!(sh(&nodes.moving(), "cat files/d/a"), "rows\n");
}

#[test]
fn holes_that_no_index_has_room_for_are_refused_before_they_are_read() {
    let nodes = Nodes::with("truncate -s 15T sparse");
    let (sender, mut receiver) = UnixStream::pair().unwrap();
    super::wire::write_message(&mut receiver, &[]).unwrap();
    let error = send::pass(nodes.0.path(), (true, true), &sender).unwrap_err();
    assert!(format!("{error:#}").contains("sparse: the volume's files have more"), "{error:#}");
}
