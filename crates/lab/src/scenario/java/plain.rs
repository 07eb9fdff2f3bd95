//! The application as a Swarm user deploys it: from a plain Compose file, without any setting of Orch.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use tests::cluster::ctl::Said;
use tests::cluster::{Cluster, PATIENCE};

use super::super::events::{Event, Figure};
use super::super::writer;
use super::{Options, RECOVERY, Site, Stage, image, ok, shell};

/// Events that cut a connection lose writes, because a TCP port cannot repeat a request.
const EVENTS: [Event<Stage>; 9] = [
    Event { name: "plain: database killed", short: true, lost: None, act: database_killed },
    Event { name: "plain: JVM killed", short: true, lost: None, act: |stage| stage.hurt("KILL") },
    Event { name: "plain: JVM frozen", short: false, lost: None, act: |stage| stage.hurt("STOP") },
    Event { name: "plain: good release", short: false, lost: Some(0), act: good_release },
    Event { name: "plain: broken release", short: false, lost: Some(0), act: broken_release },
    Event { name: "plain: each host paused for 2 s", short: true, lost: None, act: |stage| paused(stage, 2) },
    Event {
        name: "plain: each host paused for 5 s",
        short: false,
        lost: None,
        act: |stage| paused(stage, 5),
    },
    Event {
        name: "plain: each host paused for 20 s",
        short: false,
        lost: None,
        act: |stage| paused(stage, 20),
    },
    Event { name: "plain: node lost", short: false, lost: None, act: node_lost },
];

pub(super) const SITE: Site =
    Site { application: "ispyb_web", database: "ispyb_mariadb", replicas: |_| 2, set_up, events: &EVENTS };

fn set_up(cluster: &Cluster, _: &Options) -> Result<()> {
    std::fs::write(cluster.dir().join("compose.yaml"), include_str!("compose.yaml"))?;
    ok(&deploy(cluster, "8.1")?)
}

fn deploy(cluster: &Cluster, release: &str) -> Result<Said> {
    shell(cluster, &format!("RELEASE={release} orchctl stack deploy -c compose.yaml ispyb"))
}

fn database_killed(stage: &Stage) -> Result<Vec<Figure>> {
    stage.without_database(Duration::from_secs(30) + stage.start)
}

fn good_release(stage: &Stage) -> Result<Vec<Figure>> {
    let (before, began) = (stage.replicas(), Instant::now());
    ok(&deploy(&stage.cluster, "8.2")?)?;
    ensure!(stage.replicas().is_disjoint(&before), "a replica of the previous release still runs");
    Ok(vec![Figure::new("released", began.elapsed())])
}

fn broken_release(stage: &Stage) -> Result<Vec<Figure>> {
    let (before, began) = (stage.replicas(), Instant::now());
    let said = deploy(&stage.cluster, image::BROKEN)?;
    ensure!(said.code == 3, "exit {} of a broken release\n{}", said.code, said.all());
    ensure!(stage.replicas().is_superset(&before), "a replica of the previous release was touched");
    Ok(vec![Figure::new("rolled back after", began.elapsed())])
}

/// Pauses one node after the other. The first one is also the beamline's way in.
fn paused(stage: &Stage, seconds: u64) -> Result<Vec<Figure>> {
    let (pause, mut figures) = (Duration::from_secs(seconds), Vec::new());
    for (index, node) in stage.cluster.nodes().iter().enumerate() {
        let (replicas, database, began) = (stage.replicas(), stage.database()?.id, Instant::now());
        stage.cluster.lab().host(index).pause(pause)?;
        stage.cluster.wait_node(node.name(), "ready", PATIENCE)?;
        stage.settle()?;
        ensure!(stage.database()?.id == database, "the database was restarted");
        // A replacement that is healthy before the node's return is confirmed takes over.
        let replaced = replicas.difference(&stage.replicas()).count();
        figures.extend((replaced > 0).then(|| Figure::judged(format!("{replaced} replaced"), true)));
        let longest = writer::longest_pause(&stage.beamline.writes(), began);
        figures.push(
            Figure::new(&format!("{} without a write", node.name()), longest)
                .within(pause + Duration::from_secs(2)),
        );
    }
    Ok(figures)
}

/// A node with a replica loses its power; neither the beamline's way in nor the database's home, if there is one.
fn node_lost(stage: &Stage) -> Result<Vec<Figure>> {
    let cluster = &stage.cluster;
    let home = cluster.locate(&stage.database()?)?.0.name().to_owned();
    let tasks = cluster.tasks(SITE.application)?;
    let others = tasks.iter().filter(|task| task.is_healthy() && task.node != home);
    let index = others.filter_map(|task| cluster.index_of(&task.node).ok()).max().context("a second node")?;
    let (node, began) = (cluster.node(index), Instant::now());
    node.power_off()?;
    let elsewhere = |tasks: &[tests::cluster::view::Task]| {
        tasks.iter().filter(|task| task.is_healthy() && task.node != node.name()).count() == 2
    };
    cluster.wait_tasks("replicas elsewhere", SITE.application, RECOVERY, elsewhere)?;
    let figure =
        Figure::new("replicas elsewhere after", began.elapsed()).within(Duration::from_secs(3) + stage.start);
    node.power_on()?;
    node.agent().start()?;
    cluster.wait_node(node.name(), "ready", PATIENCE)?;
    Ok(vec![figure])
}
