//! The process as a user of its own: it takes over from root's, and sees what root had to tell it.

use std::fs;
use std::process::Command;

use tests::binaries::Binaries;
use tests::command::run;
use tests::process::Process;
use tests::require::{Need, can_run};

use super::backend::Backend;
use super::client::{Load, get};
use super::stage::{LIMIT, Mesh, config, free_port, http, tcp, wait_for};

const USER: &str = "--user=nobody";

/// A port that only root, or who was given the power, may open, and that no usual service has.
fn low_port() -> u16 {
    let free = |port: &u16| std::net::TcpListener::bind(("0.0.0.0", *port)).is_ok();
    (600..1_000).rev().find(free).expect("a low port")
}

/// The effective user of a process.
fn user(process: &Process) -> String {
    let status = fs::read_to_string(format!("/proc/{}/status", process.pid())).expect("it runs");
    let line = status.lines().find(|line| line.starts_with("Uid:")).expect("a user");
    line.split_whitespace().nth(2).expect("an effective one").to_owned()
}

#[test]
fn user_without_root_takes_over_from_root_and_no_request_fails() {
    if !can_run("user_without_root_takes_over_from_root_and_no_request_fails", &[Need::Root]) {
        return;
    }
    let (mut mesh, port, target) = (Mesh::alone(), low_port(), free_port());
    let _backend = Backend::start(1, target);
    let wanted = config(http(port, target), &[1]);
    mesh.serve(&wanted);
    assert_eq!(user(&mesh.process), "0");
    let load = Load::start(port, 2, "GET", true);
    load.wait_for(50);
    for _ in 0..2 {
        let old = mesh.start_again_with(&[USER]);
        assert_eq!(user(&mesh.process), "65534");
        load.wait_for(50);
        mesh.serve(&wanted);
        load.wait_for(50);
        assert!(old.wait_exit(LIMIT).unwrap().success());
    }
    let (done, failed) = load.stop();
    assert!(failed.is_empty(), "{} of {done}: {}\n{}", failed.len(), failed[0], mesh.process.log_text());
    // It opens low ports itself, too.
    let other = low_port();
    mesh.serve(&config(http(other, target), &[1]));
    assert_eq!(get(other, "/").status, 200);
}

#[test]
fn process_of_an_older_version_hands_over_also_after_a_way_back() {
    let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
    let _backend = Backend::start(1, target);
    let wanted = config(http(port, target), &[1]);
    mesh.serve(&wanted);
    // It has its sockets in the agent's directory, and those of the version after it are left.
    for name in ["mesh.sock", "mesh.handover"] {
        let (theirs, left) = (mesh.dir.path().join(name), mesh.dir.path().join("traffic").join(name));
        fs::rename(&left, theirs).unwrap();
        fs::File::create(left).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
    }
    let _old = mesh.start_again();
    mesh.serve(&wanted);
    assert_eq!(get(port, "/").status, 200);
}

#[test]
fn service_with_more_powers_than_ours_keeps_its_port() {
    if !can_run("service_with_more_powers_than_ours_keeps_its_port", &[Need::Root]) {
        return;
    }
    let group = format!("orch-test-{}.service", std::process::id());
    // As systemd mounts it; this machine's may be of the first version.
    let among = |script: &str| {
        let mut command = Command::new("unshare");
        let script = format!("mount -t cgroup2 none /sys/fs/cgroup && {script}");
        command.args(["--mount", "sh", "-c", &script, &group]);
        command
    };
    let port = free_port();
    let mut listen =
        among("mkdir /sys/fs/cgroup/$0 && echo $$ >/sys/fs/cgroup/$0/cgroup.procs && exec \"$1\"");
    listen.arg(Binaries::get().unwrap().mimic).env("MIMIC_PORT", port.to_string());
    let logs = tempfile::tempdir().unwrap();
    let service = Process::spawn("service", logs.path(), listen).unwrap();
    wait_for("the service to listen", || std::net::TcpStream::connect(("127.0.0.1", port)).is_ok());

    let mut mesh = Mesh::within(among("exec \"$@\""), &[USER]);
    let problems = mesh.configure(&config(tcp(port, free_port()), &[1]));
    assert!(problems.len() == 1 && problems[0].contains(&group), "{problems:?}");
    drop(service);
    run(&mut among("rmdir /sys/fs/cgroup/$0")).unwrap();
}
