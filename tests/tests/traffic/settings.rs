//! The mesh process follows its agent's settings and program.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};

use tests::load::Load;
use tests::wait;

use super::{PATIENCE, Site, whole};

const STARTED: &str = "started the mesh\" pid=";

fn site(test: &str) -> Option<Site> {
    let site = Site::start(test, 1)?;
    site.create("web", 1, &["--publish", "published=80,target=8080,slow-start=0s,http"]);
    site.served(80, "/version");
    Some(site)
}

#[test]
fn restarted_agent_brings_new_settings_to_the_mesh_and_survives_wrong_ones() {
    let Some(site) = site("settings") else { return };
    let (node, host) = (site.cluster.node(0), site.host(0));
    let (agent, file) = (node.agent(), node.agent().dir().join("agent.toml"));
    let usual = fs::read_to_string(&file).expect("agent.toml");
    let restart_with = |line: &str| {
        agent.stop().expect("stopped");
        let key = line.split(' ').next().expect("a key");
        let others: Vec<&str> = usual.lines().filter(|usual| !usual.starts_with(key)).collect();
        fs::write(&file, format!("{}\n{line}\n", others.join("\n"))).expect("written");
        agent.start().expect("started");
    };
    let until = |what: &str, probe: &dyn Fn() -> bool| {
        wait::until_true(what, PATIENCE, probe)
            .unwrap_or_else(|error| panic!("{error:#}\n{}", agent.log_text()));
    };
    let is_told = || site.ok(&["status"]).contains("former settings");

    let load = Load::start(site.clients(80));
    restart_with("traffic_user = \"no-such-user\"");
    until("the mistake to be told", &is_told);
    site.ok(&["service", "update", "web", "--quiet", "--publish-add", "8081:8080"]);
    site.served(8081, "/version");
    restart_with("access_log_files = 2");
    until("a new mesh", &|| agent.log_text().contains("another process has taken over"));
    until("the problem to be gone", &|| !is_told());
    load.wait_for(100).expect("requests");
    whole(&load.finish(), "GET while the settings change");

    let loopback = SocketAddr::from((Ipv4Addr::LOCALHOST, 80));
    assert!(host.get(loopback, "/version").is_ok());
    restart_with(&format!("listen_address = \"{}\"", host.address()));
    until("the other addresses to close", &|| host.get(loopback, "/version").is_err());
    site.served(80, "/version");
    assert!(!agent.log_text().contains("has it"), "the port was left to another:\n{}", agent.log_text());
}

#[test]
fn agent_whose_program_was_replaced_still_starts_its_mesh() {
    let Some(site) = site("replaced") else { return };
    let (host, agent) = (site.host(0), site.cluster.node(0).agent());
    let log = agent.log_text();
    let pid = log.split(STARTED).nth(1).and_then(|rest| rest.split_whitespace().next()).expect(&log);
    let place = tempfile::tempdir_in(agent.program().parent().expect("a directory")).expect("made");
    let program = place.path().join("orch-agent");
    fs::hard_link(agent.program(), &program).expect("linked");

    agent.stop().expect("stopped");
    let mut command = host.command(&program);
    command.arg("run").arg("--dir").arg(agent.dir());
    let replaced = host.spawn("replaced", command).expect("started");
    wait::until_true("it to meet the mesh", PATIENCE, || {
        agent.log_text().matches("an agent connected").count() > 1
    })
    .expect("met");
    fs::remove_file(program).expect("removed");
    assert!(host.command("kill").args(["-KILL", pid]).status().expect("kill").success());
    replaced.wait_for_line(STARTED, PATIENCE).expect("a new mesh");
    site.served(80, "/version");
}
