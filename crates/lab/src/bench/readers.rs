//! What open dashboards cost a manager. They are simulated: each has a connection of its own, and
//! asks what a browser asks.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use http_body_util::BodyExt as _;
use model::request::Request;
use tests::cluster::{Cluster, PATIENCE};
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};
use tonic::{body::Body, codegen::http};

use super::table::Table;
use crate::{
    client::{Client, block_on},
    usage,
};

const CLIENTS: u32 = 100;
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

/// Scales a service up and down.
async fn write(client: &Client, count: u32, pause: Duration) -> Result<()> {
    for number in 0..count {
        client.call(&Request::ScaleServices(vec![("service-0".into(), 11 - number % 2)]), PATIENCE).await?;
        sleep(pause).await;
    }
    Ok(())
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
