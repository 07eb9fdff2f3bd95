//! The packages on fresh systems of Debian: they come, are upgraded, go, and leave nothing.

mod cluster;
mod rpm;
mod system;

use tests::hosts::{Lab, Plan};
use tests::require::{Need, can_run};

use system::{NAMES, System, VERSIONS};

const NEEDS: [Need; 3] = [Need::Root, Need::Network, Need::Packaging];

/// Takes the place of a systemd that runs, and notes what is asked of it.
const BOOT: &str = r#"
mkdir -p /run/systemd/system
printf '#!/bin/sh\necho "$*" >>/run/asked\n' >/usr/bin/systemctl
echo 'case "$*" in *is-enabled*) echo enabled ;; esac' >>/usr/bin/systemctl
"#;

/// A host without an engine.
fn lab() -> Lab {
    Lab::with(Plan { hosts: 1, engines: 0, versions: &[] }).expect("a host")
}

/// What was asked of systemd since the last call, without what it is told for its own sake.
fn asked(system: &System<'_>) -> Vec<String> {
    let asked = system.sh("touch /run/asked; grep -v daemon-reload /run/asked || true; rm /run/asked");
    asked.lines().map(str::to_owned).collect()
}

fn come_and_go(suite: &str) {
    let lab = lab();
    let system = System::new(lab.host(0), suite).expect("a fresh Debian");
    let before = system.files();

    // In an image that is being built, say: systemd is there and does not run.
    system.install(&NAMES, VERSIONS[0]);
    system.sh("orchctl --version; orch-agent version; orch-manager --version");
    assert_eq!(system.sh("getent passwd orch-manager orch-traffic | wc -l"), "2");
    let units = "/usr/lib/systemd/system/orch-manager.service /usr/lib/systemd/system/orch-agent.service";
    system.sh(&format!("systemd-analyze verify --man=no {units}"));
    for page in ["orch-manager", "orch-agent", "orch-agent-join", "orchctl", "orchctl-service-create"] {
        system.sh(&format!("zgrep -q '^.SH SYNOPSIS' /usr/share/man/man1/{page}.1.gz"));
    }
    system.sh("bash -n /usr/share/bash-completion/completions/orchctl");
    system.sh("grep -q '^#compdef orchctl' /usr/share/zsh/vendor-completions/_orchctl");
    system.sh("grep -q 'complete -c orchctl' /usr/share/fish/vendor_completions.d/orchctl.fish");
    for package in NAMES {
        system.sh(&format!("grep -q 'Apache License' /usr/share/doc/{package}/copyright"));
    }
    system.sh("cd /usr/lib/firewalld; ls services/orch-manager.xml services/orch-agent.xml zones/orch.xml");
    let enabled = "find /etc/systemd -name 'orch-*' -type l";
    assert_eq!(system.sh(enabled), "", "nothing starts before the host has joined");

    // What an admin does with them.
    system.sh("systemctl enable orch-manager.service orch-agent.service");
    let links = system.sh(enabled);
    assert_eq!(links.lines().count(), 2, "{links}");
    let drop_in = "/etc/systemd/system/orch-agent.service.d";
    system.sh(&format!("mkdir {drop_in}; echo '[Service]\nNice=-5' >{drop_in}/site.conf"));
    for daemon in ["manager", "agent"] {
        let home = format!("/var/lib/orch-{daemon}");
        system.sh(&format!("mkdir -p {home}/data; echo kept >{home}/data/file"));
        system.sh(&format!("cp /usr/share/doc/orch-{daemon}/examples/{daemon}.toml {home}; echo '#ours' >>{home}/{daemon}.toml"));
    }
    let own = format!("cat /var/lib/orch-*/*.toml /var/lib/orch-*/data/file {drop_in}/site.conf | sha256sum");
    let written = system.sh(&own);

    // On a machine that runs.
    system.sh(BOOT);
    system.install(&NAMES, VERSIONS[1]);
    assert_eq!(asked(&system), ["try-restart orch-manager.service", "try-restart orch-agent.service"]);
    assert_eq!(system.sh("dpkg-query --show --showformat='${Version}' orch-agent"), VERSIONS[1]);
    assert_eq!((system.sh(&own), system.sh(enabled)), (written.clone(), links.clone()));

    system.sh("dpkg --remove orch-manager orch-agent orchctl");
    assert_eq!(asked(&system), ["stop orch-manager.service", "stop orch-agent.service"]);
    assert_eq!(system.sh("find /usr -name 'orch*'"), "", "only what was written later stays");
    assert_eq!((system.sh(&own), system.sh(enabled)), (written, links));

    system.install(&NAMES, VERSIONS[1]);
    let started = asked(&system);
    assert_eq!(started.iter().filter(|line| line.contains(" restart orch-")).count(), 2, "{started:?}");
    system.sh("dpkg --remove orch-manager orch-agent orchctl");
    assert_eq!(asked(&system), ["stop orch-manager.service", "stop orch-agent.service"]);

    system.sh("dpkg --purge orch-manager orch-agent orchctl");
    assert_eq!(asked(&system), [""; 0]);
    // The admin's own file, and what stands for a systemd that runs.
    system.sh(&format!("rm -r {drop_in}; rm -r /run/systemd"));
    assert_eq!(system.changes(&before), [""; 0]);
}

#[test]
fn packages_leave_debian_12_as_it_was() {
    if can_run("packages_leave_debian_12_as_it_was", &NEEDS) {
        come_and_go("bookworm");
    }
}

#[test]
fn packages_leave_debian_13_as_it_was() {
    if can_run("packages_leave_debian_13_as_it_was", &NEEDS) {
        come_and_go("trixie");
    }
}

#[test]
fn archive_is_all_that_a_system_without_packages_needs() {
    if !can_run("archive_is_all_that_a_system_without_packages_needs", &NEEDS) {
        return;
    }
    let lab = lab();
    let system = System::new(lab.host(0), "trixie").expect("a fresh Debian");
    let archive = format!("/mnt/orch-{}-{}-linux.tar.gz", VERSIONS[0], std::env::consts::ARCH);
    // As docs/cluster.md says it.
    system.sh(&format!("tar -xzf {archive} --strip-components=1 -C / && systemd-sysusers"));
    system.sh("orchctl --version; orch-agent version; orch-manager --version");
    assert_eq!(system.sh("getent passwd orch-manager orch-traffic | wc -l"), "2");
    assert_eq!(system.sh("find /usr/bin /usr/lib/systemd -name 'orch*' ! -user root"), "");
}
