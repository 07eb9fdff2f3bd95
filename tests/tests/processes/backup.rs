//! Backups: who gets one, what of a damaged one is told, and those that managers write by themselves.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use tests::cluster::boot::set_managers;
use tests::cluster::ctl::Said;
use tests::cluster::{Cluster, Plan};
use tests::command::finish_with;
use tests::process::Process;

use super::PATIENCE;

const PASSPHRASE: &str = "correct horse battery staple";

/// `orch-manager restore FILE` into a directory, as manager 1 was.
fn restore(cluster: &Cluster, file: &Path, dir: &Path, passphrase: &str, more: &[&str]) -> Said {
    restore_at(cluster, &cluster.address(0), file, dir, passphrase, more)
}

fn restore_at(
    cluster: &Cluster,
    address: &str,
    file: &Path,
    dir: &Path,
    passphrase: &str,
    more: &[&str],
) -> Said {
    let mut command = Command::new(cluster.manager(0).program());
    command.arg("restore").arg(file).arg("--dir").arg(dir).args(["--name", "m1"]);
    command.args(["--address", address, "--listen", address]).args(more);
    finish_with(&mut command, passphrase).expect("it starts").into()
}

fn back_up(cluster: &Cluster, file: &Path) {
    let words = ["backup", "--password-stdin", &file.to_string_lossy()];
    let said = cluster.ctl().say_to(&words, PASSPHRASE);
    assert_eq!(said.code, 0, "{said:?}");
    assert!(said.out.contains("services: 1") && said.out.contains("configs: 1"), "{said:?}");
}

#[test]
fn backup_is_refused_where_it_would_do_harm_and_else_makes_the_same_cluster_again() {
    let mut cluster = Cluster::start(Plan::loopback(3)).expect("three managers");
    let ctl = cluster.ctl();
    let create = ["service", "create", "--name", "precious", "--replicas", "0", "--detach", "orch/mimic:1"];
    ctl.ok(&create).expect("created");
    assert_eq!(ctl.say_to(&["secret", "create", "db", "-"], "canary-1").code, 0);
    let file = cluster.dir().join("orch.age");
    back_up(&cluster, &file);
    let audit = ctl.ok(&["audit", "ls"]).expect("the audit");
    assert!(audit.contains("back up") && audit.contains("sealed to a passphrase"), "{audit}");
    let short = ctl.say_to(&["backup", "--password-stdin", &file.to_string_lossy()], "short");
    assert!(short.code == 2 && short.err.contains("a passphrase has 12 to"), "{short:?}");
    let inspect = ["backup", "inspect", "--password-stdin", "--json", &file.to_string_lossy()];
    let shown = ctl.say_to(&inspect, PASSPHRASE);
    assert!(shown.code == 0 && shown.out.contains("\"services\": 1"), "{shown:?}");

    let fresh = cluster.dir().join("restored");
    let refused = |file: &Path, dir: &Path, passphrase: &str, why: &str| {
        let said = restore(&cluster, file, dir, passphrase, &[]);
        assert!(said.code != 0 && said.err.contains(why), "{why}: {said:?}");
        assert!(dir != fresh || !fresh.exists(), "nothing is written");
    };
    refused(&file, &fresh, PASSPHRASE, "still has a manager at");
    refused(&file, cluster.manager(0).dir(), PASSPHRASE, "is not empty");
    cluster.managers().iter().for_each(|manager| manager.kill().expect("killed"));
    refused(&file, &fresh, "another horse battery", "not the passphrase");
    let whole = fs::read(&file).expect("a backup");
    let damaged = |name: &str, bytes: &[u8]| -> PathBuf {
        let path = cluster.dir().join(name);
        fs::write(&path, bytes).expect("written");
        path
    };
    let mut flipped = whole.clone();
    *flipped.last_mut().expect("bytes") ^= 1;
    refused(&damaged("flipped", &flipped), &fresh, PASSPHRASE, "was cut off, or altered");
    refused(&damaged("cut", &whole[..whole.len() / 2]), &fresh, PASSPHRASE, "was cut off, or altered");
    refused(&damaged("other", b"something else"), &fresh, PASSPHRASE, "this is no backup");

    cluster.managers().iter().for_each(|manager| fs::remove_dir_all(manager.dir()).expect("removed"));
    let said = restore(&cluster, &file, cluster.manager(0).dir(), PASSPHRASE, &[]);
    assert_eq!(said.code, 0, "{said:?}");
    cluster.manager(0).start().expect("started");
    // The context knows three managers, and one of them is there.
    cluster.ask("an answer", PATIENCE, || cluster.ctl().ok(&["status"]).ok()).expect("it serves");
    let services = cluster.ctl().ok(&["service", "ls"]).expect("a list");
    assert!(services.contains("precious"), "{services}");
    let check = cluster.ctl().say(&["check"]);
    assert!(check.code == 2 && check.out.contains("orchctl manager confirm-restore"), "{check:?}");
    cluster.ctl().ok(&["manager", "confirm-restore"]).expect("confirmed");
    let again = cluster.ctl().say_to(&["secret", "update", "db", "-"], "canary-1");
    let secret = cluster.ctl().json(&["secret", "inspect", "db"]).expect("it is there");
    let versions = secret["versions"].as_array().map(Vec::len);
    assert_eq!((again.code, versions), (0, Some(1)), "it opens: the same value is no new version");

    set_managers(cluster.ctl().config(), &[cluster.address(0)]).expect("a context");
    cluster.add_manager().expect("joins");
    cluster.add_manager().expect("joins");
    cluster.wait_voters(3).expect("three voters");
}

#[test]
fn rehearsal_runs_beside_the_real_cluster_without_alerts_and_backups_of_volumes() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("a manager");
    let ctl = cluster.ctl();
    ctl.ok(&["service", "create", "--name", "db", "--replicas", "0", "--detach", "orch/mimic:1"]).unwrap();
    assert_eq!(ctl.say_to(&["secret", "create", "hook", "-"], "https://chat.example/hook").code, 0);
    ctl.ok(&["alert", "set", "it-chat", "--chat", "hook"]).expect("declared");
    let (file, dir) = (cluster.dir().join("orch.age"), cluster.dir().join("copy"));
    back_up(&cluster, &file);
    let said = restore(&cluster, &file, &dir, PASSPHRASE, &["--rehearsal"]);
    assert!(said.code != 0 && said.err.contains("--address: the real nodes look"), "{said:?}");

    let address = format!("127.0.0.1:{}", tests::port::free());
    let said = restore_at(&cluster, &address, &file, &dir, PASSPHRASE, &["--rehearsal"]);
    assert!(said.code == 0 && said.out.contains("It is a rehearsal"), "{said:?}");
    let mut run = Command::new(cluster.manager(0).program());
    run.arg("run").arg("--dir").arg(&dir);
    let _copy = Process::spawn("copy", cluster.dir(), run).expect("started");
    let context = cluster.dir().join("copy.toml");
    fs::copy(ctl.config(), &context).expect("copied");
    set_managers(&context, &[address]).expect("a context");
    let ask = |words: &[&str]| ctl.with_config(context.clone()).say(words);
    let says = || ask(&["status"]).out.contains("restored as a rehearsal").then_some(());
    cluster.ask("the copy to say what it is", PATIENCE, says).expect("it does");
    assert!(ask(&["service", "ls"]).out.contains("db"));
    assert!(!ask(&["alert", "ls"]).out.contains("it-chat"));
    let refused = ask(&["volume", "backup", "data"]);
    assert!(refused.err.contains("this cluster is a rehearsal"), "{refused:?}");
    assert!(ctl.ok(&["alert", "ls"]).expect("the real one's").contains("it-chat"));
}

#[test]
fn leader_writes_backups_by_itself_and_says_when_it_cannot() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    let (manager, directory) = (cluster.manager(0), cluster.dir().join("backups"));
    let key = age::pq::Identity::generate().to_public();
    let settings = manager.dir().join("manager.toml");
    let before = fs::read_to_string(&settings).unwrap_or_default();
    let schedule = format!(
        "{before}\n[backup]\ndirectory = \"{}\"\nrecipients = [\"{key}\"]\nkeep = 2\n",
        directory.display()
    );
    let restart = || {
        manager.stop().expect("stopped");
        manager.start().expect("started");
    };
    fs::write(&settings, schedule).expect("written");
    restart();
    let status = |text: &str| {
        let told = || cluster.ctl().ok(&["status"]).ok().filter(|status| status.contains(text));
        cluster.ask(text, PATIENCE, told).expect("a status")
    };
    status("cannot write the backup that is due");
    fs::create_dir(&directory).expect("made");
    restart();
    let files = || fs::read_dir(&directory).expect("there").flatten().map(|entry| entry.path());
    let whole = |path: &PathBuf| path.extension().is_some_and(|extension| extension == "age");
    let written = cluster.ask("a backup", PATIENCE, || files().find(whole)).expect("written");
    let bytes = fs::read(&written).expect("a file");
    assert!(bytes.starts_with(b"age-encryption.org/v1"));
    status("nothing waits");

    fs::remove_file(&written).expect("another one is due");
    // Not even root unlinks a directory.
    let prefix = written.to_str().and_then(|path| path.rsplitn(4, '-').last()).expect("a name");
    let [oldest, older, old] = [1, 2, 3].map(|day| format!("{prefix}-2020-01-0{day}T000000Z.age"));
    fs::create_dir(&oldest).and(fs::write(&older, "")).and(fs::write(&old, "")).expect("made");
    restart();
    status("keeps old backups: cannot remove");
    assert_eq!([older, old].map(|path| fs::exists(path).expect("known")), [false, true]);
}

#[test]
fn manager_without_configuration_keeps_a_snapshot_that_restores_also_after_its_lock_was_changed() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    let (ctl, manager) = (cluster.ctl(), cluster.manager(0));
    let mount = ["--mount", "type=volume,src=rows,dst=/data", "orch/mimic:1"];
    let create = ["service", "create", "--name", "precious", "--replicas", "0", "--detach"];
    ctl.ok(&[&create[..], &mount].concat()).expect("created");
    assert!(ctl.ok(&["status"]).expect("a status").contains("no backup of rows"));
    assert!(ctl.ok(&["why", "precious"]).expect("sentences").contains("volume rows has no backup"));
    assert_eq!(ctl.say(&["check"]).code, 0);

    let snapshot_in = |dir: &Path| {
        let mut files = fs::read_dir(dir.join("snapshots")).ok()?.flatten().map(|entry| entry.path());
        files.find(|path| path.extension().is_some_and(|extension| extension == "snapshot"))
    };
    let snapshot = || cluster.ask("a snapshot", PATIENCE, || snapshot_in(manager.dir())).expect("written");
    // Without the one of the first start, another one is due at the next.
    let first = snapshot();
    manager.stop().expect("stopped");
    fs::remove_file(first).expect("removed");
    manager.start().expect("started");
    let bytes = fs::read(snapshot()).expect("readable");
    assert!(!bytes.windows(8).any(|part| part == b"precious"), "it is encrypted");
    manager.stop().expect("stopped");
    let locked = manager.call(&["lock", "--key-file"]).expect("it ends");
    assert_eq!(locked.code, 0, "{locked:?}");

    let (old, alone) = (cluster.dir().join("old"), cluster.dir().join("alone.snapshot"));
    fs::rename(manager.dir(), &old).expect("renamed");
    let file = snapshot_in(&old).expect("kept");
    fs::copy(&file, &alone).expect("copied");
    let refused = restore(&cluster, &alone, manager.dir(), "", &[]);
    assert!(refused.code != 0 && refused.err.contains("--identity"), "{refused:?}");
    let said = restore(&cluster, &file, manager.dir(), "", &[]);
    assert!(said.code == 0 && said.out.contains("orchctl manager confirm-restore"), "{said:?}");
    manager.start().expect("started");
    let services = cluster.ask("an answer", PATIENCE, || ctl.ok(&["service", "ls"]).ok()).expect("it serves");
    assert!(services.contains("precious"), "{services}");
}
