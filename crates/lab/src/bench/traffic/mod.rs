//! The mesh beside HAProxy and nginx, as Debian's next release has them, beside [`pingora`], and
//! beside the kernel.
//!
//! Three hosts on one switch: clients, the proxies, two replicas. All take turns in every round, with the same load, the same
//! replicas and the same machine, so that what is compared is the ratio within a round; its median is the figure. What counts is the CPU of
//! the proxy's processes for each request: how many requests a second pass depends on what else the machine does.
//!
//! Read in this order: this file, [`stage`] (hosts and proxies), [`load`] (clients).

mod load;
mod pingora;
mod stage;

use std::time::Duration;

use anyhow::Result;
use tests::require;

use super::table::{Goal, Table, median};
use load::{Load, Sample};
use stage::{Stage, Way};

use crate::times::{Times, short};

/// A round of one contestant.
const ROUND: Duration = Duration::from_secs(1);
const CONNECTIONS: usize = 1_000;

/// Adds the rows.
///
/// # Errors
/// A proxy does not come up, or answers wrongly.
pub fn measure(table: &mut Table, rounds: usize) -> Result<()> {
    if !require::is_root() {
        println!("NOT RUN: traffic: hosts in network namespaces need root");
        return Ok(());
    }
    let stage = Stage::set()?;
    requests(table, &stage, rounds)?;
    bulk(table, &stage, rounds)?;
    memory(table, &stage)
}

/// Requests of layer 7 and connections of layer 4.
fn requests(table: &mut Table, stage: &Stage, rounds: usize) -> Result<()> {
    let mesh = stage.mesh()?;
    let layer7 = [Way::MeshHttp, Way::HaproxyHttp, Way::Nginx, Way::Pingora];
    let secure = [Way::MeshTls, Way::HaproxyTls, Way::NginxTls, Way::PingoraTls];
    let layer4 = [Way::MeshTcp, Way::HaproxyTcp];
    for (what, ways, load, goal) in [
        ("layer 7, kept connections", &layer7[..], Load::Kept, 1.5),
        ("layer 7, a connection for each request", &layer7, Load::Closed, 1.0),
        ("layer 7, answers of 64 KiB", &layer7, Load::Pages, 1.5),
        ("layer 7, uploads of 16 KiB", &layer7, Load::Uploads, 1.5),
        ("TLS 1.3, kept connections", &secure, Load::Kept, 1.5),
        ("TLS 1.3, a connection for each request", &secure, Load::Closed, 1.0),
        ("TLS 1.3, answers of 64 KiB", &secure, Load::Pages, 1.5),
        ("TLS 1.3 and HTTP/2", &secure, Load::Http2, 1.5),
        ("layer 4, a connection for each request", &layer4, Load::Closed, 0.95),
        ("layer 4, kept connections", &layer4, Load::Kept, 0.95),
    ] {
        let mut samples: Vec<Vec<Sample>> = vec![Vec::new(); ways.len()];
        for _ in 0..rounds {
            for (way, samples) in ways.iter().zip(&mut samples) {
                samples.push(load::requests(stage, &mesh, *way, ROUND, load)?);
            }
        }
        let (ours, peers) = samples.split_first().expect("ours comes first");
        let peers = || ways[1..].iter().zip(peers);
        let named: Vec<String> =
            peers().map(|(way, peer)| format!("{}: {}", stage.name_of(*way), told(peer))).collect();
        let ratios: Vec<String> =
            peers().map(|(way, peer)| format!("{:.2} x {way}", against(ours, peer))).collect();
        let least = peers().map(|(_, peer)| against(ours, peer)).fold(f64::INFINITY, f64::min);
        let said = format!("{} (requests per CPU second)", ratios.join(", "));
        table.judged(what, told(ours), named.join("; "), (said, least), Goal::AtLeast(goal));
    }
    Ok(())
}

fn bulk(table: &mut Table, stage: &Stage, rounds: usize) -> Result<()> {
    let _mesh = stage.mesh()?;
    load::send_to_all(stage)?;
    let ways = [Way::Kernel, Way::MeshBulk, Way::HaproxyBulk];
    let mut speeds = [const { Vec::new() }; 3];
    for _ in 0..rounds {
        for (way, speeds) in ways.iter().zip(&mut speeds) {
            speeds.push(load::bulk(stage, *way)?);
        }
    }
    let [kernel, ours, haproxy] =
        speeds.map(|speeds| speeds.into_iter().map(|bytes| bytes * 8.0 / 1e9).collect());
    let said = |speeds: &Vec<f64>| format!("{:.1} Gbit/s", median(speeds.clone()));
    table.row(
        "layer 4, bulk, one connection",
        said(&ours),
        format!("kernel (DNAT): {}; {}: {}", said(&kernel), stage.name_of(Way::HaproxyBulk), said(&haproxy)),
        format!("{:.2} x kernel, {:.2} x HAProxy", ratio(&ours, &kernel), ratio(&ours, &haproxy)),
        ">= 0.9 x kernel",
    );
    Ok(())
}

fn memory(table: &mut Table, stage: &Stage) -> Result<()> {
    let mut said = Vec::new();
    for (what, way) in
        [("idle", None), ("1,000 of layer 4", Some(Way::MeshTcp)), ("1,000 of HTTP", Some(Way::MeshHttp))]
    {
        let mesh = stage.mesh()?;
        let held = way.map(|way| load::hold(stage, way, CONNECTIONS)).transpose()?;
        said.push(format!("{what} {:.1} MB", mesh.memory()? / 1e6));
        drop(held);
    }
    table.row(
        "mesh process, resident, by connections",
        said.join(", "),
        "-".into(),
        "-".into(),
        "idle <= 10 MB",
    );
    Ok(())
}

/// `20123/s, 11.2 us CPU, p50 1.1 ms, p99 2.0 ms`: medians over the rounds.
fn told(samples: &[Sample]) -> String {
    let of = |pick: &dyn Fn(&Sample) -> f64| median(samples.iter().map(pick).collect());
    let said = format!("{:.0}/s, {:.1} us CPU", of(&Sample::rate), of(&|sample| sample.cpu_each() * 1e6));
    let times: Option<Vec<[Duration; 2]>> = samples.iter().map(|sample| sample.times).collect();
    let Some(times) = times else { return said };
    let time = |which: usize| short(Times::new(times.iter().map(|times| times[which]).collect()).p50());
    format!("{said}, p50 {}, p99 {}", time(0), time(1))
}

/// The median over the rounds of how many requests ours answers in the CPU time that a peer takes for one.
fn against(ours: &[Sample], peer: &[Sample]) -> f64 {
    let each = |samples: &[Sample]| samples.iter().map(Sample::cpu_each).collect::<Vec<_>>();
    ratio(&each(peer), &each(ours))
}

fn ratio(ours: &[f64], floor: &[f64]) -> f64 {
    median(ours.iter().zip(floor).map(|(ours, floor)| ours / floor).collect())
}
