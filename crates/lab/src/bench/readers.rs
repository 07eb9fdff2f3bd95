//! What readers cost: open dashboards a manager, watches and lists a writer. They are simulated:
//! each has a connection of its own, and asks what a browser or the `docker` command asks.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use futures_util::FutureExt as _;
use http_body_util::BodyExt as _;
use model::request::Request;
use tests::cluster::{Cluster, PATIENCE};
use tokio::{
    task::JoinSet,
    time::{interval_at, sleep, timeout},
};
use tonic::{body::Body, codegen::http};

use super::{
    dashboard::create,
    local,
    table::{Goal, Table},
};
use crate::{
    client::{Client, block_on},
    times::{Times, ratio},
    usage,
};

const CLIENTS: u32 = 100;
/// Of each client that watches.
const WATCHES: usize = 10;
/// As the `docker` command asks while it shows a service's progress.
const LIST_EVERY: Duration = Duration::from_millis(200);
const SERVICES: usize = 20;
/// A dashboard asks after each event, and after so long without one.
const REFRESH: Duration = Duration::from_secs(15);

/// Adds the row. The cluster has a service `service-0`.
///
/// # Errors
/// Something is not answered.
pub fn measure(table: &mut Table, cluster: &Cluster) -> Result<()> {
    let connect = || Client::of(cluster.ctl().config(), &cluster.address(0));
    let (writer, clients) = (connect()?, (0..CLIENTS).map(|_| connect()).collect::<Result<Vec<_>>>()?);
    let share = block_on(beside(clients.into_iter().map(dashboard).collect::<Vec<_>>(), async {
        let (began, before) = (Instant::now(), usage::cpu(cluster.manager(0))?);
        write(&writer, 6, Duration::from_secs(5)).await?;
        Ok(100.0 * (usage::cpu(cluster.manager(0))? - before) / began.elapsed().as_secs_f64())
    }))?;
    let what = "manager with 100 simulated dashboards, 1,000 tasks and a change every 5 s";
    table.row(what, format!("{share:.1} % of a core"), "-".into(), "-".into(), "< 5 %");
    Ok(())
}

/// Adds the row of a writer beside 1,000 watches and 100 clients that list all services.
///
/// # Errors
/// Something is not answered.
pub fn beside_a_writer(table: &mut Table) -> Result<()> {
    let cluster = local(1, 0)?;
    (0..SERVICES).try_for_each(|number| create(&cluster, &format!("service-{number}"), "10"))?;
    // One person may have only so many calls open.
    let viewer = cluster.dir().join("viewer.toml");
    cluster.ctl().ok(&["user", "create", "ann", "--role", "viewer", "--out", &viewer.to_string_lossy()])?;
    let connect = |context| Client::of(context, &cluster.address(0));
    let writer = connect(cluster.ctl().config())?;
    let mut readers = Vec::new();
    for number in 0..CLIENTS {
        let (lister, watcher) = (connect(cluster.ctl().config())?, connect(&viewer)?);
        readers.push(list(lister, LIST_EVERY * number / CLIENTS).boxed());
        readers.extend((0..WATCHES).map(|_| watch(watcher.clone()).boxed()));
    }
    let writes = || write(&writer, 50, Duration::from_millis(100));
    let mut alone = block_on(writes())?;
    let among = Times::new(block_on(beside(readers, writes()))?);
    // Their ends are not measured.
    std::thread::sleep(Duration::from_secs(1));
    alone.extend(block_on(writes())?);
    let alone = Times::new(alone);
    let what = format!("a change beside 1,000 watches and 500 lists a second of {SERVICES} services");
    let against = (ratio(&among, &alone), among.p50().as_secs_f64() / alone.p50().as_secs_f64());
    table.judged(&what, among.said(), format!("alone {}", alone.said()), against, Goal::AtMost(1.1));
    Ok(())
}

async fn list(client: Client, first: Duration) -> Result<()> {
    let mut times = interval_at(tokio::time::Instant::now() + first, LIST_EVERY);
    loop {
        times.tick().await;
        get(&client, "/services").await?.collect().await?;
    }
}

async fn watch(client: Client) -> Result<()> {
    client.watch().await?.until(|_| None).await
}

/// Does `work` while readers are at theirs, which never ends unless it fails.
async fn beside<T>(
    readers: Vec<impl Future<Output = Result<()>> + Send + 'static>,
    work: impl Future<Output = Result<T>>,
) -> Result<T> {
    let mut readers: JoinSet<_> = readers.into_iter().collect();
    // Their handshakes are not measured.
    sleep(Duration::from_secs(3)).await;
    let done = work.await;
    readers.try_join_next().transpose()?.transpose()?;
    done
}

/// Scales a service up and down; how long each answer took.
async fn write(client: &Client, count: u32, pause: Duration) -> Result<Vec<Duration>> {
    let mut times = Vec::new();
    for number in 0..count {
        let begun = Instant::now();
        client.call(&Request::ScaleServices(vec![("service-0".into(), 11 - number % 2)]), PATIENCE).await?;
        times.push(begun.elapsed());
        sleep(pause).await;
    }
    Ok(times)
}

async fn dashboard(client: Client) -> Result<()> {
    let mut events = get(&client, "/v1/events").await?;
    loop {
        for path in ["/v1/overview", "/v1/traffic"] {
            get(&client, path).await?.collect().await?;
        }
        sleep(Duration::from_millis(250)).await;
        let mut patience = REFRESH;
        while let Ok(event) = timeout(patience, events.frame()).await {
            ensure!(event.is_some(), "the events have ended");
            patience = Duration::ZERO;
        }
    }
}

async fn get(client: &Client, path: &str) -> Result<Body> {
    let answer = client.web(http::Request::get(path).body(Body::empty())?).await?;
    ensure!(answer.status().is_success(), "{path}: {}", answer.status());
    Ok(answer.into_body())
}
