//! Commits against the disk's own sync, and against etcd's.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use model::{
    cluster::{ClusterSettings, Object, ObjectKind, sealed::Clear},
    request::Request,
    service::item::{ItemKind, ItemSpec, MAX_VALUE},
};
use tests::cluster::Cluster;

use super::{
    etcd::{self, Etcd},
    local,
    machine::Disk,
    table::{Goal, Table, median},
};
use crate::{
    client::{Client, block_on, message},
    times::{Times, ratio, short},
};

/// Commits of one client, each followed by a sync of the floor.
const SINGLE: usize = 400;
/// How long many clients write in one round.
const SPAN: Duration = Duration::from_secs(2);
/// Of the largest size: nearly all that a cluster may have.
const CONFIGS: usize = 123;
/// Of entries, after which a manager takes a snapshot.
const SNAPSHOT_BYTES: usize = 32 << 20;
const PATIENCE: Duration = Duration::from_secs(10);

/// Adds the rows.
///
/// # Errors
/// A commit fails.
pub fn measure(table: &mut Table, rounds: usize) -> Result<()> {
    for (managers, goal) in [(1, Goal::AtMost(1.5)), (3, Goal::AtMost(2.5))] {
        let cluster = local(managers, 0)?;
        let client = Client::of(cluster.ctl().config(), &cluster.address(cluster.leader()?))?;
        let (ours, floor) = block_on(single(&client, &cluster))?;
        let what = format!("commit, one client, {managers} manager(s) on one disk");
        let against = ours.p50().as_secs_f64() / floor.p50().as_secs_f64();
        let floor_said = format!("fdatasync {}", floor.said());
        table.judged(&what, ours.said(), floor_said, (ratio(&ours, &floor), against), goal);
        if managers == 3 {
            beside_etcd(table, &cluster, rounds)?;
        }
    }
    beside_snapshots(table, rounds)
}

/// The slowest commit between two snapshots of a large state: in each round the log grows by what
/// has the managers take one.
fn beside_snapshots(table: &mut Table, rounds: usize) -> Result<()> {
    let cluster = local(3, 0)?;
    let client = Client::of(cluster.ctl().config(), &cluster.address(cluster.leader()?))?;
    let timed = |request| {
        let begun = Instant::now();
        block_on(client.call(&request, PATIENCE)).map(|_| begun.elapsed())
    };
    let kind = ItemKind::Config;
    let create = |name: String| {
        let spec = ItemSpec { kind, name, labels: BTreeMap::new(), template: false };
        timed(Request::put(Object::Item { spec, value: Clear::new(vec![b'x'; MAX_VALUE]) }))
    };
    (0..CONFIGS).try_for_each(|number| create(format!("c{number}")).map(drop))?;
    let (mut slowest, mut all) = (Vec::new(), Vec::new());
    for _ in 0..rounds {
        let mut times = Vec::new();
        for _ in 0..=SNAPSHOT_BYTES / MAX_VALUE {
            times.push(timed(Request::Delete { kind: ObjectKind::Item(kind), name: "c0".into() })?);
            times.push(create("c0".into())?);
            all.extend(times.last());
        }
        slowest.extend(times.into_iter().max());
    }
    let (slowest, all) = (Times::new(slowest), Times::new(all));
    let what = format!("slowest commit while 3 managers snapshot {} MiB", (CONFIGS * MAX_VALUE) >> 20);
    let floor = format!("all commits of {} KiB {}", MAX_VALUE >> 10, all.said());
    table.row(&what, slowest.said(), floor, ratio(&slowest, &all), "-");
    Ok(())
}

async fn single(client: &Client, cluster: &Cluster) -> Result<(Times, Times)> {
    client.write(PATIENCE).await?;
    let mut disk = Disk::make(cluster.dir())?;
    let (mut ours, mut floor) = (Vec::new(), Vec::new());
    for _ in 0..SINGLE {
        let begun = Instant::now();
        client.write(PATIENCE).await?;
        ours.push(begun.elapsed());
        floor.push(disk.write()?);
    }
    Ok((Times::new(ours), Times::new(floor)))
}

/// Three managers and three members of etcd on one disk, in turns. Both sync on a majority before they answer.
fn beside_etcd(table: &mut Table, cluster: &Cluster, rounds: usize) -> Result<()> {
    let address = cluster.address(0);
    let address = address.rsplit_once(':').map_or(address.as_str(), |(host, _)| host);
    let etcd = match Etcd::start(cluster.dir(), address) {
        Ok(etcd) => Some(etcd),
        Err(error) => {
            println!("NOT RUN: etcd beside the managers: {error:#}");
            None
        }
    };
    // As many bytes as the managers are sent.
    let value = message(&Request::SetSettings(ClusterSettings::default()), PATIENCE)?.request.to_vec();
    let rows =
        [(1, false, None), (16, false, None), (256, false, Some(Goal::AtLeast(2.0))), (256, true, None)];
    for (in_flight, asks_follower, goal) in rows {
        // Asked anew: the lead may have changed while etcd was compiled.
        let leader = cluster.leader()?;
        let asked = if asks_follower { (leader + 1) % 3 } else { leader };
        let client = Client::of(cluster.ctl().config(), &cluster.address(asked))?;
        let (mut ours, mut theirs) = (Vec::new(), Vec::new());
        for _ in 0..rounds {
            let client = client.clone();
            ours.push(block_on(many(in_flight, move |_| {
                let client = client.clone();
                async move { client.write(PATIENCE).await }
            }))?);
            if let Some(client) = etcd.as_ref().map(Etcd::client) {
                let value = value.clone();
                theirs.push(block_on(many(in_flight, move |writer| {
                    let (client, value) = (client.clone(), value.clone());
                    async move { client.put(&format!("bench/{writer}"), value).await }
                }))?);
            }
        }
        ensure!(cluster.leader()? == leader, "the lead changed during the measurement: run it again");
        let way = if asks_follower { ", through a follower (etcd: its leader)" } else { "" };
        let what = format!("commits/s, {in_flight} in flight, 3 managers on one disk{way}");
        let said = format!("{:.0}/s", median(ours.clone()));
        if theirs.is_empty() {
            table.row(&what, said, "-".into(), "-".into(), "-");
            continue;
        }
        let against = median(ours.iter().zip(&theirs).map(|(ours, theirs)| ours / theirs).collect());
        let peer = format!("etcd {}, 3 members, without TLS: {:.0} puts/s", etcd::RELEASE, median(theirs));
        let told = format!("{against:.2} x etcd");
        match goal {
            Some(goal) => table.judged(&what, said, peer, (told, against), goal),
            None => table.row(&what, said, peer, told, "-"),
        }
    }
    Ok(())
}

/// Writes a second by so many writers, each of which waits for its answer. An answer is the place of the write in the log or
/// history: it has to have moved on by every write that was answered.
async fn many<W>(writers: usize, write: impl Fn(usize) -> W + Clone + Send + 'static) -> Result<f64>
where
    W: Future<Output = Result<u64>> + Send + 'static,
{
    let before = write(0).await?;
    let begun = Instant::now();
    let writers: Vec<_> = (0..writers)
        .map(|writer| {
            let write = write.clone();
            tokio::spawn(async move {
                let (mut count, mut last) = (0u64, 0);
                while begun.elapsed() < SPAN {
                    let place = write(writer).await?;
                    ensure!(place > last, "a write was answered with {place} after one with {last}");
                    (count, last) = (count + 1, place);
                }
                anyhow::Ok((count, last))
            })
        })
        .collect();
    let (mut total, mut newest) = (0, before);
    for writer in writers {
        let (count, last) = writer.await??;
        (total, newest) = (total + count, newest.max(last));
    }
    let took = begun.elapsed();
    ensure!(newest - before >= total, "{total} writes were answered, and {} are there", newest - before);
    println!("  {total} writes in {}", short(took));
    Ok(total as f64 / took.as_secs_f64())
}
