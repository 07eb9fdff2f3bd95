//! Lost nodes: from the instant that a host loses its power or its cable until its replicas run elsewhere.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result};
use model::{
    event::EventKind,
    id::NodeId,
    node::NodeState,
    request::{NodeView, Request},
    service::{Mode, ServiceSpec, TaskTemplate, container::ContainerSpec, task::TaskState},
};
use tests::{
    cluster::{Cluster, Place, Plan},
    image::MIMIC_1,
    require,
};

use super::table::{Goal, Table};
use crate::{
    client::{Client, block_on},
    raw_engine::Raw,
    times::{Times, above, short},
};

const SERVICE: &str = "bench";
const REPLICAS: u32 = 3;
const PATIENCE: Duration = Duration::from_secs(60);
/// The mark: from the fault until the engine is asked.
const BEFORE_THE_START: Duration = Duration::from_secs(1);

/// Adds the rows.
///
/// # Errors
/// The replicas do not come up elsewhere.
pub fn measure(table: &mut Table, rounds: usize) -> Result<()> {
    let Some((cluster, client)) = three_nodes("lost nodes", 1)? else { return Ok(()) };
    cluster.load_mimic()?;
    block_on(async { client.call(&Request::CreateService(Arc::new(spec())), PATIENCE).await })?;
    cluster.wait_healthy(SERVICE, REPLICAS as usize, PATIENCE)?;
    for (what, fault) in [("node killed", Fault::Power), ("link cut", Fault::Cable)] {
        let (ours, starts) = times(&cluster, &client, rounds, fault)?;
        let what = format!("{what} -> its replica runs elsewhere");
        let floor = format!("engine create + start {}", starts.said());
        let figure = ours.p50().as_secs_f64() / (BEFORE_THE_START + starts.p50()).as_secs_f64();
        let against = format!("{}, {figure:.2} x (1 s + start)", above(&ours, &starts));
        table.judged(&what, ours.said(), floor, (against, figure), Goal::AtMost(1.0));
    }
    Ok(())
}

/// Adds the row of nodes that were taken for down while nothing was wrong with them, and all cores
/// were busy.
///
/// # Errors
/// The cluster does not come up.
pub fn false_alarms(table: &mut Table, span: Duration) -> Result<()> {
    let Some((_cluster, client)) = three_nodes("false alarms", 3)? else { return Ok(()) };
    let states = || -> Result<Vec<_>> {
        let reply = block_on(client.call(&Request::ListNodes, PATIENCE))?;
        let nodes: Vec<NodeView> = reply.response.try_into()?;
        Ok(nodes.into_iter().map(|view| (view.node.state, view.node.since)).collect())
    };
    let count = || -> Result<usize> {
        let (begun, mut before, mut alarms) = (Instant::now(), states()?, 0);
        while begun.elapsed() < span {
            thread::sleep(Duration::from_secs(1));
            let now = states()?;
            // One that is back already has another time.
            let new = before.iter().zip(&now).filter(|(old, new)| old.0 == NodeState::Ready && old != new);
            for _ in new {
                alarms += 1;
                println!("  a false alarm after {}", short(begun.elapsed()));
            }
            before = now;
        }
        Ok(alarms)
    };
    let (cores, is_over) = (thread::available_parallelism()?.get(), AtomicBool::new(false));
    let alarms = thread::scope(|scope| {
        for _ in 0..2 * cores {
            thread::Builder::new()
                .name("busy".to_owned())
                .spawn_scoped(scope, || {
                    while !is_over.load(Ordering::Relaxed) {
                        std::hint::spin_loop()
                    }
                })
                .expect("a thread");
        }
        let alarms = count();
        is_over.store(true, Ordering::Relaxed);
        alarms
    })?;
    let what = format!("false alarms about 3 servers in {}, two busy threads on each core", short(span));
    table.row(&what, alarms.to_string(), "-".into(), "-".into(), "0 in an hour");
    Ok(())
}

/// A cluster on hosts of their own; `None`, and said so, where there can be none.
fn three_nodes(subject: &str, managers: usize) -> Result<Option<(Cluster, Client)>> {
    if !require::is_root() {
        println!("NOT RUN: {subject}: hosts in network namespaces need root");
        return Ok(None);
    }
    let place = Place::Lab { uplink: true };
    let cluster = Cluster::start(Plan { place, release: true, ..Plan::lab(managers, 3) })?;
    let client = Client::of(cluster.ctl().config(), &cluster.address(0))?;
    Ok(Some((cluster, client)))
}

#[derive(Clone, Copy)]
enum Fault {
    Power,
    Cable,
}

fn spec() -> ServiceSpec {
    let container = ContainerSpec { image: MIMIC_1.to_owned(), ..ContainerSpec::default() };
    ServiceSpec {
        name: SERVICE.to_owned(),
        mode: Mode::Replicated(REPLICAS),
        template: TaskTemplate { container, ..TaskTemplate::default() },
        ..ServiceSpec::default()
    }
}

/// Our times, and in turns with them those of a start on another node.
fn times(cluster: &Cluster, client: &Client, rounds: usize, fault: Fault) -> Result<(Times, Times)> {
    let (mut times, mut starts) = (Vec::new(), Vec::new());
    for _ in 0..rounds {
        let tasks = cluster.wait_healthy(SERVICE, REPLICAS as usize, PATIENCE)?;
        // Several replicas would share the cores while they start.
        let beside = |node: &str| tasks.iter().filter(|task| task.node == node).count();
        let alone = tasks.iter().min_by_key(|task| beside(&task.node)).context("a task")?;
        let lost = cluster.index_of(&alone.node)?;
        let engine = Raw::of(cluster.node((lost + 1) % 3).engine());
        starts.push(engine.create_and_start("floor")?);
        engine.remove("floor")?;
        times.push(block_on(lose(cluster, client, lost, fault))?);
        let host = cluster.node(lost).agent().seat().host().context("a host")?;
        match fault {
            Fault::Power => {
                host.power_on()?;
                host.engine().start()?;
                cluster.node(lost).agent().start()?;
            }
            Fault::Cable => host.restore()?,
        }
        cluster.wait_node(cluster.node(lost).name(), "ready", PATIENCE)?;
    }
    Ok((Times::new(times), Times::new(starts)))
}

async fn lose(cluster: &Cluster, client: &Client, lost: usize, fault: Fault) -> Result<Duration> {
    let mut events = client.watch().await?;
    let node = cluster.node(lost);
    let id = node_id(cluster, node.name())?;
    let replicas = cluster.tasks(SERVICE)?.iter().filter(|task| task.node == node.name()).count();
    let host = node.agent().seat().host().context("a host")?;
    let begun = Instant::now();
    match fault {
        Fault::Power => host.power_off()?,
        Fault::Cable => host.unplug()?,
    }
    let mut running = 0;
    events
        .until(|event| {
            if let EventKind::Task { state: TaskState::Running, node: Some(at), .. } = &event.kind {
                running += usize::from(*at != id);
            }
            (running >= replicas).then_some(())
        })
        .await
        .with_context(|| {
            let tasks = cluster.history(SERVICE);
            format!("{} lost with {replicas} replicas\n{tasks:#?}\n{}", node.name(), cluster.last_words())
        })?;
    Ok(begun.elapsed())
}

fn node_id(cluster: &Cluster, name: &str) -> Result<NodeId> {
    let rows = cluster.ctl().json(&["node", "ls"])?;
    let rows = rows.as_array().context("a list")?;
    let row = rows.iter().find(|row| row["node"]["facts"]["hostname"] == name).context("the node")?;
    Ok(row["node"]["id"].as_str().context("an id")?.parse()?)
}
