//! The packages for systems with RPM, by Debian's `rpm`: what they ask for, and what their scripts do.

use std::collections::BTreeSet;
use std::process::Command;

use tests::command::run;
use tests::require::can_run;

use crate::system::{NAMES, System, VERSIONS, rpm, shelf};
use crate::{NEEDS, lab};

#[test]
fn rpm_packages_come_and_go() {
    if !can_run("rpm_packages_come_and_go", &NEEDS) {
        return;
    }
    let lab = lab();
    let host = lab.host(0);
    let system = System::new(host, "bookworm").expect("a fresh Debian");
    // Debian has their dependencies under other names.
    let ask = |words: &[&str]| {
        let mut rpm = host.command("rpm");
        run(rpm.arg("--root").arg(system.root()).args(words)).unwrap_or_else(|error| panic!("{error:#}"))
    };
    let files = |version: &str| NAMES.map(|name| shelf().join(rpm(name, version)).display().to_string());

    let needs =
        run(Command::new("rpm").args(["--query", "--package", "--requires"]).arg(&files(VERSIONS[0])[1]));
    assert!(
        needs.expect("a package").contains("libc.so.6(GLIBC_2."),
        "the C library that it was linked with"
    );

    // Whether rpm removes a directory of several packages depends on their order.
    let listed = run(Command::new("rpm").args(["--query", "--package", "--list"]).args(files(VERSIONS[0])));
    let listed = listed.expect("packages");
    let mut seen = BTreeSet::new();
    let shared: Vec<&str> = listed.lines().filter(|path| !seen.insert(*path)).collect();
    assert_eq!(shared, [""; 0]);

    // These directories belong to firewalld-filesystem.
    system.sh("mkdir -p /usr/lib/firewalld/services /usr/lib/firewalld/zones");
    let before = system.files();
    let install = |how: &str, version: &str| {
        let files = files(version);
        let mut words = vec![how, "--nodeps"];
        words.extend(files.iter().map(String::as_str));
        ask(&words)
    };
    install("--install", VERSIONS[0]);
    assert_eq!(system.sh("getent passwd orch-manager orch-traffic | wc -l"), "2");
    system.sh("orchctl --version; orch-agent version; orch-manager --version");
    install("--upgrade", VERSIONS[1]);
    assert_eq!(ask(&["--query", "--queryformat=%{VERSION}", "orch-agent"]), VERSIONS[1]);
    ask(&[&["--erase", "--nodeps"][..], &NAMES].concat());
    assert_eq!(system.changes(&before), [""; 0]);
}
