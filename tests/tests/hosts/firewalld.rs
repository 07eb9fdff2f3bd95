//! A cluster whose hosts run firewalld, with the packages' definitions and the lines of docs/hosts.md.

use std::net::{SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tests::binaries::workspace;
use tests::cluster::{Cluster, PATIENCE, Plan};
use tests::command::{cached, run};
use tests::hosts::Host;
use tests::image::MIMIC_1;
use tests::process::Process;
use tests::require::{LAB, can_run};
use tests::{debian, http, wait};

use super::{ctl, inside};

const SUITE: &str = "bookworm";
const PUBLISHED: u16 = 8125;
/// For one request of a client outside the cluster.
const ANSWER: Duration = Duration::from_secs(2);

/// firewalld on one host. It runs from unpacked packages: installed, it would start on the machine itself.
struct Firewalld<'a> {
    host: &'a Host,
    root: PathBuf,
    _daemon: Process,
}

impl<'a> Firewalld<'a> {
    fn start(host: &'a Host, packages: &Path) -> Result<Self> {
        let directory = host.disk().join("firewalld");
        let mut command = host.command("sh");
        command.args(["-c", include_str!("firewalld.sh"), "firewalld"]);
        command.arg(packages).arg(&directory).arg(workspace().join("deploy/firewalld"));
        let daemon = host.spawn("firewalld", command)?;
        let log = daemon.log().to_owned();
        let firewalld = Firewalld { host, root: directory.join("root"), _daemon: daemon };
        wait::until("firewalld to run", PATIENCE, || firewalld.cmd("--state").ok())
            .with_context(|| std::fs::read_to_string(log).unwrap_or_default())?;
        Ok(firewalld)
    }

    fn cmd(&self, line: &str) -> Result<String> {
        run(self.host.command("chroot").arg(&self.root).arg("/usr/bin/firewall-cmd").args(line.split(' ')))
    }
}

fn create(cluster: &Cluster, name: &str, node: usize, flags: &str) -> Result<()> {
    let place = format!("--constraint node.hostname=={}", cluster.node(node).name());
    let own = format!("--name {name} --hostname {name}-1 -e MIMIC_UDP=8125");
    ctl(cluster, &format!("service create --detach {own} {place} {flags} {MIMIC_1}"))?;
    cluster.wait_healthy(name, 1, PATIENCE).map(drop)
}

/// Repeats `attempt` until it succeeds.
fn eventually<T>(what: &str, attempt: impl Fn() -> Result<T>) -> Result<T> {
    wait::until(what, PATIENCE, || attempt().ok()).or_else(|_| attempt()).context(what.to_owned())
}

/// Requests over TCP and UDP from outside the cluster.
fn ask_from_outside(cluster: &Cluster, target: SocketAddr) -> Result<()> {
    cluster.lab().switch().within(|| {
        http::get(target, "/version", ANSWER)?;
        let socket = UdpSocket::bind("0.0.0.0:0")?;
        socket.connect(target)?;
        socket.set_read_timeout(Some(ANSWER))?;
        socket.send(b"ping")?;
        socket.recv(&mut [0; 100])?;
        Ok(())
    })?
}

fn check_traffic(cluster: &Cluster) -> Result<()> {
    for (client, server) in [("app", "statsd"), ("statsd", "app"), ("clerk", "safe")] {
        for words in [format!("get {server}:8080 /version"), format!("udp {server}:8125 5")] {
            eventually(&format!("{client}: {words}"), || {
                inside(cluster, client, &format!("/mimic {words}"))
            })?;
        }
    }
    for node in cluster.nodes() {
        let target = SocketAddr::from((node.address(), PUBLISHED));
        eventually(&format!("the published port of {}", node.name()), || ask_from_outside(cluster, target))?;
    }
    let other_machine = format!("/mimic get {}:{PUBLISHED} /version", cluster.node(1).address());
    eventually("another machine", || inside(cluster, "app", &other_machine))?;

    // Docker before 28 forgets this isolation at a reload.
    for (client, server) in [("app", "neighbour"), ("app", "clerk"), ("alone", "app"), ("alone", "apart")] {
        let (_, address) = cluster.locate(cluster.containers(server).first().context("a container")?)?;
        let answer = inside(cluster, client, &format!("/mimic udp {}:8125 5", address.ip()));
        ensure!(answer.is_err(), "{client} reaches {server}, which is in another network");
    }
    Ok(())
}

fn live_with_firewalld(cluster: &Cluster) -> Result<()> {
    let packages = cached("debian", &format!("firewalld-{SUITE}"), |root| {
        debian::unpack(SUITE, &["firewalld", "iptables", "netbase"], root)
    })?;
    let start = |host| Firewalld::start(host, &packages);
    let firewalls = cluster.lab().hosts().iter().map(start).collect::<Result<Vec<_>>>()?;
    let (nodes, managers) = firewalls.split_at(cluster.nodes().len());
    for manager in managers {
        manager.cmd("--permanent --add-service=orch-manager")?;
        manager.cmd("--reload")?;
    }
    for node in nodes {
        node.cmd("--permanent --add-service=orch-agent")?;
        node.cmd(&format!("--permanent --add-port={PUBLISHED}/tcp --add-port={PUBLISHED}/udp"))?;
        node.cmd("--reload")?;
        // The engine looks for firewalld only at its start.
        node.host.engine().restart()?;
    }

    for network in ["lab", "other", "--internal vault"] {
        ctl(cluster, &format!("network create {network}"))?;
    }
    create(cluster, "app", 0, "--network lab")?;
    create(cluster, "statsd", 1, "--network lab -p 8125:8125/udp -p 8125:8080")?;
    create(cluster, "clerk", 0, "--network vault")?;
    create(cluster, "safe", 1, "--network vault")?;
    create(cluster, "neighbour", 0, "--network other")?;
    create(cluster, "alone", 0, "")?;
    create(cluster, "apart", 0, "")?;
    check_traffic(cluster).context("before the reload")?;

    for firewall in &firewalls {
        firewall.cmd("--reload")?;
    }
    check_traffic(cluster).context("after the reload")
}

#[test]
fn nodes_work_with_firewalld_and_across_its_reload() -> Result<()> {
    if !can_run("hosts: firewalld", &LAB) {
        return Ok(());
    }
    let cluster = Cluster::start(Plan::lab(1, 2))?;
    cluster.load_mimic()?;
    live_with_firewalld(&cluster).with_context(|| cluster.last_words())
}
