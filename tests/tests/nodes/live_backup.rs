//! Backups of files that a program is writing, and a manager whose directory is copied back.

use std::process::Command;
use std::time::Duration;

use tests::cluster::{Cluster, Plan};
use tests::command::run;
use tests::image::MIMIC_1;
use tests::require::{LAB, Need, can_run};
use tests::shell::{SHELL, shell_archive};
use tests::shim::Shim;
use tests::wait;

use super::{PATIENCE, Site};

/// Appends each row to two files, the first and the last that a backup reads. In every state that
/// existed, `a` is one row ahead of `z` at most.
const WRITER: &str = "cd /data; head -c 30000000 /dev/urandom > m; while :; do echo >> a; echo >> z; done";

#[test]
fn snapshot_of_live_files_is_a_state_that_existed_and_the_writer_stays_ready() {
    let Some((site, _directory)) = with_writer("a backup of live files", WRITER) else { return };
    let before = site.running("db");
    let events = || site.ok(&["events", "--after", "0.0", "--filter", "kind=task"]);
    let events_before = events();
    assert!(events_before.contains("running"), "{events_before}");
    site.ok(&["volume", "backup", "rows"]);
    assert_eq!((site.running("db"), events()), (before, events_before), "the replica noticed nothing");
    assert!(!is_paused(&site));
    wait::until_true("no staging copy", PATIENCE, || !has_staging_copy(&site)).expect("removed");

    site.ok(&["scale", "db=0"]);
    wait::until_true("no writer", PATIENCE, || site.running("db").is_empty()).expect("stopped");
    site.ok(&["volume", "restore", "rows", "--confirm", "rows"]);
    let rows = |file: &str| -> usize {
        let size =
            run(site.host().command("stat").args(["-c", "%s", &format!("{}/{file}", mountpoint(&site))]));
        size.expect("restored").trim().parse().expect("a size")
    };
    let (first, last) = (rows("a"), rows("z"));
    assert!(last > 0 && (last..=last + 1).contains(&first), "a has {first} rows, z has {last}");
}

#[test]
fn writer_is_resumed_when_the_pause_is_too_short_and_when_the_agent_is_killed() {
    let writer = "cd /data; truncate -s 256K table; while :; do echo 1<> table; echo >> z; sleep 0.1; done";
    let Some((site, _directory)) = with_writer("a pause that is too short", writer) else { return };
    let (ctl, agent) = (site.cluster.ctl(), site.node().agent());
    // Every pass reads the changed table, which takes longer than a pause may last.
    agent.set_shim(Shim::create(site.cluster.dir(), "agent").expect("a shim"));
    agent.shim().expect("set").delay_large_reads(Duration::from_millis(2_100)).expect("ordered");
    agent.stop().and_then(|_| agent.start()).expect("restarted");
    wait::until_true("the agent", PATIENCE, || ctl.say(&["volume", "snapshots", "rows"]).code == 0)
        .expect("back");
    let before = site.running("db");
    let failed = ctl.say(&["volume", "backup", "rows"]);
    assert!(failed.code != 0 && failed.err.contains("--hook") && failed.err.contains("2 s"), "{failed:?}");
    assert!(!is_paused(&site));

    let mut backup = ctl.command(&["volume", "backup", "rows"]).spawn().expect("orchctl");
    wait::until_true("the pause", 4 * PATIENCE, || is_paused(&site)).expect("it begins");
    agent.kill().expect("killed");
    wait::until_true("the writer to run again", PATIENCE, || !is_paused(&site)).expect("resumed");
    assert!(!backup.wait().expect("it ends").success());
    agent.start().expect("started");
    wait::until_true("no staging copy", PATIENCE, || !has_staging_copy(&site)).expect("removed");
    let snapshots = || ctl.json(&["volume", "snapshots", "rows"]).ok();
    assert_eq!(wait::until("a list", PATIENCE, snapshots).expect("listed"), serde_json::json!([]));
    assert_eq!(site.running("db"), before);
}

#[test]
fn volume_that_cannot_be_copied_is_read_in_place_and_counts_only_if_unchanged() {
    let writer = "cd /data; echo > z; until test -e go; do sleep 0.1; done; while :; do echo >> z; done";
    let Some((site, _directory)) = with_writer("a backup in place", writer) else { return };
    let (ctl, data) = (site.cluster.ctl(), mountpoint(&site));
    // A device file takes the same path as a disk without room.
    run(site.host().command("mknod").args([&format!("{data}/null"), "c", "1", "3"])).expect("made");
    let made = ctl.json(&["volume", "backup", "rows"]).expect("a snapshot");
    run(site.host().command("touch").arg(format!("{data}/go"))).expect("made");
    let failed = ctl.say(&["volume", "backup", "rows"]);
    assert!(failed.code != 0 && failed.err.contains("--hook"), "{failed:?}");
    let all = ctl.json(&["volume", "snapshots", "rows"]).expect("a list");
    assert_eq!((all.as_array().map(Vec::len), &all[0]["id"]), (Some(1), &made["snapshot"]), "{all}");
    assert!(all[0]["verified"].is_null(), "{all}");
}

#[test]
fn manager_whose_directory_was_copied_back_removes_nothing_until_it_is_confirmed() {
    let Some(site) = Site::start("a manager that was set back") else { return };
    let (ctl, manager, agent) = (site.cluster.ctl(), site.cluster.manager(0), site.node().agent());
    let copy = site.cluster.dir().join("copy");
    manager.stop().expect("stopped");
    run(Command::new("cp").arg("-a").arg(manager.dir()).arg(&copy)).expect("copied");
    manager.start().expect("started");
    site.create("late", 1, &[MIMIC_1]);
    let before = site.running("late");

    // The agent restarts too, so the evidence has to come from its disk.
    manager.stop().expect("stopped");
    agent.stop().expect("stopped");
    std::fs::remove_dir_all(manager.dir())
        .and_then(|()| std::fs::rename(&copy, manager.dir()))
        .expect("set back");
    manager.start().expect("started");
    agent.start().expect("started");
    let is_listed = || ctl.say(&["status"]).out.contains("service late: node");
    wait::until_true("the difference", PATIENCE, is_listed).expect("it is listed");
    assert_eq!((ctl.say(&["check"]).code, site.running("late")), (2, before));
    site.ok(&["manager", "confirm-restore"]);
    wait::until_true("its removal", PATIENCE, || site.running("late").is_empty()).expect("removed");
}

fn with_writer(test: &str, script: &str) -> Option<(Site, tempfile::TempDir)> {
    if !can_run(&format!("nodes: {test}"), &[&LAB[..], &[Need::Restic]].concat()) {
        return None;
    }
    let site = Site { cluster: Cluster::start(Plan::lab(1, 1)).expect("a manager and a node") };
    site.cluster.load(&shell_archive().expect("an image with a shell")).expect("loaded");
    let mount = "type=volume,src=rows,dst=/data";
    site.create("db", 1, &["--mount", mount, "--stop-grace-period", "1s", SHELL, "sh", "-c", script]);
    let directory = tempfile::tempdir().expect("a directory");
    site.with_repository(directory.path());
    let last = format!("{}/z", mountpoint(&site));
    wait::until_true("the first row", PATIENCE, || exists(&site, &last)).expect("written");
    Some((site, directory))
}

fn mountpoint(site: &Site) -> String {
    let inspect = ["volume", "inspect", "--format", "{{.Mountpoint}}", "rows"];
    site.node().engine().docker(&inspect).expect("a volume").trim().to_owned()
}

fn exists(site: &Site, path: &str) -> bool {
    run(site.host().command("test").args(["-e", path])).is_ok()
}

fn has_staging_copy(site: &Site) -> bool {
    exists(site, &format!("{}/../backup", mountpoint(site)))
}

fn is_paused(site: &Site) -> bool {
    !site.node().engine().lines(&["ps", "--quiet", "--filter", "status=paused"]).expect("a list").is_empty()
}
