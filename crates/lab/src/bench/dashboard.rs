//! The dashboard's first page in Chromium, with a thousand tasks.

use std::{
    thread,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use anyhow::{Context as _, Result};
use serde::Deserialize;
use tests::{browser::browse, cluster::Cluster, image::MIMIC_1, wait};

use super::{local, table::Table};
use crate::times::short;

const SERVICES: usize = 100;
/// Of each service; they wait for a node, which shows more than one that runs.
const REPLICAS: &str = "10";
const LOADS: &str = "11";
const CHANGES: usize = 11;
/// Between two changes, so that each is seen for itself.
const PAUSE: Duration = Duration::from_secs(1);
const PATIENCE: Duration = Duration::from_secs(120);

/// In milliseconds; points in time since 1970.
#[derive(Deserialize)]
struct Seen {
    first: Vec<f64>,
    alone: Vec<f64>,
    seen: Vec<f64>,
}

/// Adds the rows.
///
/// # Errors
/// The cluster or the browser does not come up.
pub fn measure(table: &mut Table) -> Result<()> {
    let cluster = local(1, 0)?;
    for service in 0..SERVICES {
        create(&cluster, &format!("service-{service}"), REPLICAS)?;
    }
    let link = tests::browser::login_link(&cluster)?;
    let ready = cluster.dir().join("browser-is-ready");
    let (said, asked) = thread::scope(|scope| {
        let changes = scope.spawn(|| change(&cluster, &ready));
        let words = [link.trim(), LOADS, &CHANGES.to_string(), &ready.to_string_lossy()];
        (browse(&cluster, "measure", &words), changes.join().expect("it does not panic"))
    });
    let (said, asked) = (said?, asked?);
    let seen: Seen = serde_json::from_str(said.lines().next().context("its times")?)?;
    let late = seen.seen.iter().zip(asked).map(|(seen, asked)| seen - asked).collect();
    let data = short(median(seen.alone));
    table.row(
        "dashboard, first page with 1,000 tasks",
        short(median(seen.first)),
        data,
        "-".into(),
        "< 200 ms",
    );
    let what = "from the start of an orchctl that changes something to the dashboard's screen";
    table.row(what, short(median(late)), "-".into(), "-".into(), "< 300 ms");
    super::readers::measure(table, &cluster)
}

/// Declares services once the browser looks; when each was asked for.
fn change(cluster: &Cluster, ready: &std::path::Path) -> Result<Vec<f64>> {
    wait::until_true("the browser", PATIENCE, || ready.exists())?;
    let one = |number| {
        thread::sleep(PAUSE);
        let asked = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs_f64() * 1e3;
        create(cluster, &format!("change-{number}x"), "0")?;
        Ok(asked)
    };
    (0..CHANGES).map(one).collect()
}

/// Declares a service, and waits for nothing.
pub fn create(cluster: &Cluster, name: &str, replicas: &str) -> Result<()> {
    let words = ["service", "create", "--name", name, "--replicas", replicas, "--detach", "--quiet", MIMIC_1];
    cluster.ctl().ok(&words).map(drop)
}

fn median(mut times: Vec<f64>) -> Duration {
    times.sort_by(f64::total_cmp);
    Duration::from_secs_f64(times[times.len() / 2].max(0.0) / 1e3)
}
