//! What systemd makes of the units in deploy/systemd, and what the daemons do for themselves without it.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use tests::binaries::{Binaries, workspace};
use tests::cluster::{Cluster, PATIENCE, Plan};
use tests::command::run;
use tests::require::{Need, can_run};
use tests::wait;

/// The unit as it would be installed, except that its program is the one of this workspace.
fn unit(program: &Path, into: &Path) -> PathBuf {
    let name = program.file_name().and_then(|name| name.to_str()).expect("a program");
    let file = format!("{name}.service");
    let text = std::fs::read_to_string(workspace().join("deploy/systemd").join(&file)).expect("a unit");
    let start = format!("ExecStart=/usr/bin/{name} run");
    assert!(text.contains(&start), "{file} starts {name}");
    let text = text.replace(&start, &format!("ExecStart={} run", program.display()));
    std::fs::write(into.join(&file), text).expect("written");
    into.join(file)
}

fn analyze(words: &[&str], unit: &Path) -> String {
    run(Command::new("systemd-analyze").args(words).arg(unit)).expect("systemd has nothing to say against it")
}

#[test]
fn systemd_accepts_both_units_and_finds_little_exposed() {
    if !can_run("systemd_accepts_both_units_and_finds_little_exposed", &[Need::Units]) {
        return;
    }
    let programs = Binaries::get().expect("programs");
    let dir = tempfile::tempdir().expect("a directory");
    // In tenths of systemd's measure: a service without any of it has 96, and the agent needs the network's rules and
    // to make its traffic another user's, and restores volumes as they were, with set-uid files.
    for (program, most) in [(programs.manager, 19), (programs.agent, 38)] {
        let unit = unit(&program, dir.path());
        analyze(&["verify", "--man=no"], &unit);
        analyze(&["security", "--offline=true", "--no-pager", &format!("--threshold={most}")], &unit);
        let text = std::fs::read_to_string(&unit).expect("a unit");
        for line in ["LimitCORE=0", "NoNewPrivileges=yes", "ProtectSystem=strict", "UMask=0077"] {
            assert!(text.lines().any(|said| said == line), "{}: no {line}", unit.display());
        }
    }
}

fn agents_unit_has(line: &str) -> bool {
    let text = std::fs::read_to_string(workspace().join("deploy/systemd/orch-agent.service"));
    text.expect("a unit").lines().any(|said| said == line)
}

#[test]
fn agent_starts_after_shares_are_mounted() {
    assert!(agents_unit_has("After=remote-fs.target"));
}

#[test]
fn agent_outlives_a_child_that_runs_out_of_memory() {
    assert!(agents_unit_has("OOMPolicy=continue"));
}

#[test]
fn manager_allows_no_image_of_its_memory() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    let pid = cluster.manager(0).pid().expect("it runs");
    let limits = std::fs::read_to_string(format!("/proc/{pid}/limits")).expect("a process");
    let core = limits.lines().find(|line| line.starts_with("Max core file size")).expect("a limit");
    let words: Vec<&str> = core.split_whitespace().collect();
    assert_eq!(words[4..6], ["0", "0"], "{core}");
}

#[test]
fn manager_needs_no_root_and_root_still_reaches_it_without_a_certificate() {
    if !can_run("manager_needs_no_root_and_root_still_reaches_it_without_a_certificate", &[Need::Root]) {
        return;
    }
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    let manager = cluster.manager(0);
    manager.stop().expect("stopped");
    let home = manager.dir().parent().expect("the test's directory");
    let program = home.join("orch-manager");
    std::fs::copy(manager.program(), &program).expect("a copy that everybody finds");
    std::fs::set_permissions(home, Permissions::from_mode(0o711)).expect("a way to it");
    // As the unit does before each start.
    run(Command::new("chown").arg("-R").arg("nobody:").arg(manager.dir())).expect("its own directory");

    let mut alone = Command::new("setpriv");
    alone.args(["--reuid=nobody", "--regid=nogroup", "--clear-groups", "--bounding-set=-all"]);
    alone.arg(&program).arg("run").arg("--dir").arg(manager.dir());
    let started = alone.stdout(Stdio::null()).stderr(Stdio::null()).spawn();
    let mut started = started.expect("it starts");
    let socket = manager.dir().join("manager.sock");
    let socket = socket.to_str().expect("a path");
    let answered = wait::until_true("its answer to root", PATIENCE, || {
        cluster.ctl().say(&["--socket", socket, "token", "create"]).code == 0
    });
    let of_user = cluster.ctl().say(&["status"]);
    started.kill().and_then(|()| started.wait()).expect("ended");
    answered.expect("root is an admin");
    assert_eq!(of_user.code, 0, "{}", of_user.all());
}
