//! What happens in each event, and how it is undone.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use tests::cluster::PATIENCE;
use tests::cluster::view::Task;
use tests::command::{finish, run};
use tests::hosts::switch::Direction;
use tests::image::MIMIC_1;
use tests::process::Process;
use tests::proxy::{Proxy, Slowness};
use tests::registry::{self, Registry};

use super::super::events::Figure;
use super::{NODES, RECOVERY, REPLICAS, SERVICE, Stage, host_of};

/// Where managers listen.
const MANAGER: u16 = 7420;
const FAR: Duration = Duration::from_millis(300);
const FAST: u32 = 100 << 20;
const CLOCK_S: i64 = 90;

/// Every write to it waits.
pub fn disk_hangs(stage: &Stage) -> Result<Vec<Figure>> {
    let (_, host, disk) = stage.leader()?;
    let frozen = disk.freeze(host)?;
    stage.live_with_it()?;
    drop(frozen);
    Ok(Vec::new())
}

pub fn disk_full(stage: &Stage) -> Result<Vec<Figure>> {
    let (_, host, disk) = stage.leader()?;
    disk.fill(host)?;
    stage.live_with_it()?;
    disk.empty(host)?;
    Ok(Vec::new())
}

pub fn cut(stage: &Stage, direction: Direction) -> Result<Vec<Figure>> {
    let (_, host, _) = stage.leader()?;
    host.cut_one_way(direction)?;
    stage.live_with_it()?;
    host.restore()?;
    Ok(Vec::new())
}

pub fn far_away(stage: &Stage) -> Result<Vec<Figure>> {
    let (_, host, _) = stage.leader()?;
    let proxy = Proxy::start(host, MANAGER, Slowness { delay: FAR, bytes_per_second: FAST })?;
    host.redirect(MANAGER, proxy.port())?;
    host.reset_connections(MANAGER)?;
    stage.live_with_it()?;
    host.end_redirect()?;
    Ok(Vec::new())
}

pub fn clock(stage: &Stage) -> Result<Vec<Figure>> {
    let (manager, ..) = stage.leader()?;
    let shim = manager.shim().context("every daemon has one")?;
    shim.set_clock(CLOCK_S)?;
    stage.live_with_it()?;
    shim.set_clock(0)?;
    Ok(Vec::new())
}

/// Somebody follows the logs of the service: the silent node is to be named, and its replica's successor read.
pub fn silent(stage: &Stage) -> Result<Vec<Figure>> {
    let ((node, host), cluster) = (stage.victim(), &stage.cluster);
    // An earlier event may have moved the replica off this node.
    cluster.ctl().ok(&["rebalance"])?;
    let lost = cluster.tasks(SERVICE)?.into_iter().find(|task| task.node == node.name() && task.is_active());
    let lost = lost.context("a replica on every node")?;
    let follow = cluster.ctl().command(&["logs", "--follow", "--tail", "0", SERVICE]);
    let reader = Process::spawn("reader", &cluster.lab().logs(), follow)?;
    let lines_of = |task: &Task| format!("{SERVICE}.{}@{}", task.slot, task.node);
    reader.wait_for_line(&lines_of(&lost), PATIENCE)?;
    let began = Instant::now();
    host.cut()?;
    let elsewhere = |task: &&Task| task.is_healthy() && task.node != node.name();
    let tasks = cluster.wait_tasks("replicas elsewhere", SERVICE, RECOVERY, |tasks| {
        tasks.iter().filter(elsewhere).count() == REPLICAS
    })?;
    let replaced = Figure::new("replaced after", began.elapsed()).within(Duration::from_secs(10));
    reader.wait_for_line(&format!("on {} are interrupted", node.name()), RECOVERY)?;
    let told = Figure::new("reader told after", began.elapsed()).within(Duration::from_secs(15));
    let successor = tasks.iter().filter(elsewhere).find(|task| task.slot == lost.slot);
    reader.wait_for_line(&lines_of(successor.context("a successor")?), RECOVERY)?;
    let read = Figure::new("successor read after", began.elapsed());
    stage.live_with_it()?;
    host.restore()?;
    Ok(vec![replaced, told, read])
}

/// A machine is copied with its agent's directory, and the copy is started. In the end somebody does there what its log says.
pub fn cloned(stage: &Stage) -> Result<Vec<Figure>> {
    let (node, _) = stage.victim();
    let agent = node.agent();
    // A host of a manager that does not lead has room for an engine.
    let leader = stage.cluster.leader()?;
    let other = stage.cluster.managers().iter().enumerate().find(|(index, _)| *index != leader);
    let host = host_of(other.context("another manager")?.1);
    host.engine().start()?;
    let copy = host.disk().join("agent-copy");
    let before = stage.running();
    agent.stop()?;
    run(host.command("cp").arg("-a").arg(agent.dir()).arg(&copy))?;
    agent.start()?;
    std::fs::write(copy.join("agent.toml"), format!("engine = {:?}\n", host.engine().url()))?;
    let mut command = host.command(agent.program());
    command.arg("run").arg("--dir").arg(&copy);
    let clone = host.spawn("clone", command)?;
    stage.live_with_it()?;
    clone.terminate(PATIENCE)?;
    let touched = stage.running().symmetric_difference(&before).count();
    let left = finish(host.command(agent.program()).arg("leave").arg("--dir").arg(&copy))?;
    ensure!(left.status.success(), "{}", String::from_utf8_lossy(&left.stderr));
    std::fs::remove_dir_all(&copy)?;
    host.engine().stop()?;
    let touched = (touched > 0).then(|| Figure::wrong(format!("{touched} containers came or went")));
    Ok(touched.into_iter().collect())
}

/// Its sockets take questions and nobody answers; containers run on.
pub fn engine_hangs(stage: &Stage) -> Result<Vec<Figure>> {
    let (_, host) = stage.victim();
    host.engine().freeze()?;
    host.engine().freeze_containerd()?;
    stage.live_with_it()?;
    host.engine().thaw_containerd()?;
    host.engine().thaw()?;
    Ok(Vec::new())
}

/// Everybody has to find the next leader, whose name nobody can look up. It has to reach the nodes: one more replica is wanted.
pub fn no_names(stage: &Stage) -> Result<Vec<Figure>> {
    let (cluster, began) = (&stage.cluster, Instant::now());
    cluster.names().freeze()?;
    stage.leader()?.0.kill()?;
    cluster.ctl().ok(&["scale", &format!("{SERVICE}={}", REPLICAS + 1), "--detach"])?;
    cluster.wait_healthy(SERVICE, REPLICAS + 1, RECOVERY)?;
    let scaled = Figure::new("scaled after", began.elapsed()).within(Duration::from_secs(10));
    stage.live_with_it()?;
    cluster.names().thaw()?;
    cluster.ctl().ok(&["scale", &format!("{SERVICE}={REPLICAS}"), "--detach"])?;
    Ok(vec![scaled])
}

/// What runs from its images has to come back without it.
pub fn no_registry(stage: &Stage) -> Result<Vec<Figure>> {
    const NOTES: &str = "notes";
    let cluster = &stage.cluster;
    let registry = Registry::start(cluster.lab(), &registry::Plan::default())?;
    registry.push(cluster.node(0).engine(), MIMIC_1, "mx/notes:1")?;
    let replicas = NODES.to_string();
    let create = ["service", "create", "--name", NOTES, "--replicas", &replicas, "--restart-delay", "0s"];
    cluster.ctl().ok(&[&create[..], &[&registry.image("mx/notes:1")]].concat())?;
    registry.freeze()?;
    let victim = cluster.containers(NOTES).into_iter().find(|found| found.running).context("a replica")?;
    let began = Instant::now();
    cluster.kill(&victim)?;
    cluster.wait_tasks("another attempt", NOTES, RECOVERY, |tasks| {
        let healthy = tasks.iter().filter(|task| task.is_active() && task.is_healthy());
        healthy.filter(|task| task.container != victim.id).count() == NODES
    })?;
    let back = began.elapsed();
    stage.live_with_it()?;
    registry.thaw()?;
    cluster.ctl().ok(&["service", "rm", NOTES])?;
    Ok(vec![Figure::new("replica back after", back).within(Duration::from_secs(5))])
}
