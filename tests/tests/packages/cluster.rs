//! A cluster of one machine on nothing but packages, as docs/cluster.md says it, with a real engine.

use std::time::Duration;

use tests::command::run;
use tests::hosts::{Host, Lab};
use tests::image::{MIMIC_1, mimic_archive};
use tests::process::Process;
use tests::require::{LAB, Need, can_run};
use tests::wait;

use crate::system::{NAMES, System, VERSIONS};

const PATIENCE: Duration = Duration::from_secs(90);

/// The containers that run, by id.
fn containers(host: &Host) -> Vec<String> {
    let listed = host.engine().document("/containers/json?all=true").expect("the engine answers");
    let ids = listed.as_array().expect("a list").iter().map(|one| one["Id"].to_string());
    ids.collect()
}

/// What a node makes beside containers: links, packet rules, processes.
fn traces(system: &System<'_>) -> String {
    let links = "ls /sys/class/net | grep ^or";
    let rules = "nft list tables | grep orch";
    let processes = "readlink /proc/[0-9]*/exe | grep orch-agent";
    system.sh(&format!("({links}; {rules}; {processes}) || true"))
}

fn start(host: &Host, system: &System<'_>, daemon: &str) -> Process {
    host.spawn(daemon, system.command(&[daemon, "run"])).expect("it starts")
}

#[test]
fn purging_the_agent_takes_its_containers_networks_and_processes() {
    let test = "purging_the_agent_takes_its_containers_networks_and_processes";
    if !can_run(test, &[&LAB[..], &[Need::Packaging]].concat()) {
        return;
    }
    let lab = Lab::start(1).expect("a host with an engine");
    let host = lab.host(0);
    host.engine().load(&mimic_archive().expect("the mimic")).expect("loaded");
    let system = System::new(host, "trixie").expect("a fresh Debian");
    system.sh("touch /run/docker.sock");
    system.show(host.engine().socket(), "run/docker.sock").expect("shown");
    // Containers get files of the agent's, which the engine looks for on the host.
    let (theirs, own) = (system.root().join("var/lib"), "/var/lib");
    run(host.command("mount").arg("--bind").arg(theirs).arg(own)).expect("one directory for both");
    system.install(&NAMES, VERSIONS[0]);

    let address = host.address();
    system.sh(&format!("orch-manager init --address {address}"));
    let _manager = start(host, &system, "orch-manager");
    let leads = || system.command(&["orchctl", "status"]).output().is_ok_and(|said| said.status.success());
    wait::until_true("a leader", PATIENCE, leads).expect("the manager leads");
    system.sh("orchctl network create shop");

    for engine_stays in [true, false] {
        system.install(&["orch-agent"], VERSIONS[0]);
        let token = "orchctl token create --quiet --role agent";
        system.sh(&format!("{token} | orch-agent join --manager {address} --token-file -"));
        let agent = start(host, &system, "orch-agent");
        let service = "service create --name web --network shop --publish 8080:8080";
        system.sh(&format!("orchctl {service} {MIMIC_1}"));
        let running = containers(host);
        assert_eq!((running.len(), traces(&system).lines().count() >= 4), (1, true), "{}", traces(&system));

        system.install(&["orch-agent"], VERSIONS[1]);
        system.sh("dpkg --remove orch-agent");
        let said = system.sh("! dpkg --purge orch-agent 2>&1 && ls /var/lib/orch-agent/identity.json");
        assert!(said.contains("orch-agent still runs"), "{said}");
        // As systemd does.
        agent.terminate(PATIENCE).expect("stopped");
        assert_eq!(containers(host), running, "containers go on without the package");

        if !engine_stays {
            host.engine().stop().expect("stopped");
        }
        let said = system.sh("dpkg --purge orch-agent 2>&1");
        assert_eq!(traces(&system), "", "{said}");
        assert_eq!(system.sh("ls -d /var/lib/orch-agent /run/orch-agent 2>/dev/null || true"), "", "{said}");
        if engine_stays {
            assert_eq!(containers(host), [""; 0], "{said}");
            system.sh("orchctl service rm web");
        } else {
            assert!(said.contains("docker ps"), "it says what may be left: {said}");
        }
    }
    let said = system.sh("! dpkg --purge orch-manager 2>&1 && ls /var/lib/orch-manager/raft");
    assert!(said.contains("orch-manager still runs"), "{said}");
}
