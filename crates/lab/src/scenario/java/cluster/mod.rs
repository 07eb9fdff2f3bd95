//! `scenario java-cluster`: three replicas of WildFly on three nodes find each other by `peers.NAME`, and keep their HTTP
//! sessions through a kill and a release.

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::Args;
use tests::cluster::{Cluster, Container, Plan};
use tests::{http, wait};

use super::{PORT, image, ok, shell};

const SERVICE: &str = "shop_web";
const REPLICAS: usize = 3;
/// Each session is kept by two replicas; with so many, each pair of replicas has some.
const SESSIONS: usize = 20;
const FILES: [(&str, &str); 3] = [
    ("compose.yaml", include_str!("compose.yaml")),
    ("start.sh", include_str!("start.sh")),
    ("counter.jsp", include_str!("counter.jsp")),
];
/// Three whole servers start at once on two cores.
const START: Duration = Duration::from_secs(600);
/// A request waits while the cluster changes its members.
const ANSWER: Duration = Duration::from_secs(60);
/// Between two rounds over all sessions, and two looks at the logs.
const PAUSE: Duration = Duration::from_secs(1);

/// Options of `scenario java-cluster`.
#[derive(Args, Debug)]
pub struct Options {
    /// Run as a test, with unoptimised programs
    #[arg(long)]
    debug: bool,
}

/// A client's session, and the last count that it was told.
#[derive(Default)]
struct Session {
    cookie: String,
    count: usize,
}

/// Clients outside the cluster. Nothing makes a session stay with one replica.
struct Clients<'a> {
    cluster: &'a Cluster,
    sessions: Vec<Session>,
    sent: usize,
    failures: Vec<String>,
    /// Host names.
    answered_by: BTreeSet<String>,
}

/// Runs it, and prints what each step cost.
///
/// # Errors
/// It cannot be set up, the replicas form no cluster, or a session is lost.
pub fn run(options: &Options) -> Result<ExitCode> {
    let archive = image::archive()?;
    let cluster = Cluster::start(Plan { release: !options.debug, ..Plan::lab(1, REPLICAS) })?;
    cluster.load(&archive)?;
    for (name, text) in FILES {
        std::fs::write(cluster.dir().join(name), text)?;
    }
    live_through(&cluster).with_context(|| cluster.ctl().say(&["why", SERVICE]).all())?;
    Ok(ExitCode::SUCCESS)
}

fn live_through(cluster: &Cluster) -> Result<()> {
    let deploy = |release| {
        ok(&shell(cluster, &format!("RELEASE={release} orchctl stack deploy -c compose.yaml shop"))?)
    };
    let sessions = std::iter::repeat_with(Session::default).take(SESSIONS).collect();
    let mut clients =
        Clients { cluster, sessions, sent: 0, failures: Vec::new(), answered_by: BTreeSet::new() };

    let began = Instant::now();
    deploy("8.1")?;
    let first = one_cluster(cluster)?;
    let nodes = BTreeSet::from_iter(first.iter().map(|replica| &replica.node));
    ensure!(nodes.len() == REPLICAS, "two replicas share a node");
    clients.finish("cold start", began)?;

    let began = Instant::now();
    cluster.kill(&first[0])?;
    let second = clients.during(|| {
        let is_replaced = || running(cluster).iter().filter(|it| it.id != first[0].id).count() == REPLICAS;
        wait::until_true("a successor", START, is_replaced)?;
        one_cluster(cluster)
    })?;
    clients.finish("replica killed", began)?;

    let began = Instant::now();
    let third = clients.during(|| deploy("8.2").and_then(|()| one_cluster(cluster)))?;
    ensure!(third.iter().all(|replica| !second.contains(replica)), "a replica of the previous release runs");
    clients.finish("release", began)
}

fn running(cluster: &Cluster) -> Vec<Container> {
    cluster.containers(SERVICE).into_iter().filter(|container| container.running).collect()
}

/// Waits until all replicas are healthy and have logged the same view of all of them.
fn one_cluster(cluster: &Cluster) -> Result<Vec<Container>> {
    cluster.wait_healthy(SERVICE, REPLICAS, START)?;
    cluster.wait_one_per_slot(SERVICE, REPLICAS, START)?;
    let views = || BTreeSet::from_iter(running(cluster).iter().map(|replica| members(cluster, replica)));
    let is_one = || {
        let views = views();
        (views.len() == 1
            && views.iter().flatten().all(|members| members.len() == REPLICAS)
            && !views.contains(&None))
        .then_some(())
    };
    wait::until_every(PAUSE, "one cluster", START, is_one).with_context(|| format!("{:?}", views()))?;
    Ok(running(cluster))
}

/// The members in the last view of a replica's log: `… cluster view for channel ejb: [a|2] (3) [a, b, c]`.
fn members(cluster: &Cluster, replica: &Container) -> Option<BTreeSet<String>> {
    let log = cluster.locate(replica).ok()?.0.engine().docker(&["logs", &replica.id]).ok()?;
    let (_, view) = log.rsplit_once("cluster view for channel ejb: ")?;
    let (members, _) = view.split_once(") [")?.1.split_once(']')?;
    Some(members.split(", ").map(str::to_owned).collect())
}

impl Clients<'_> {
    /// One request for each session, at the nodes in turn. A failed request is noted; a lost count is an error.
    fn round(&mut self) -> Result<()> {
        for session in &mut self.sessions {
            let target = (self.cluster.node(self.sent % REPLICAS).address(), PORT).into();
            self.sent += 1;
            let cookie = [("Cookie", session.cookie.as_str())];
            let ask = || http::get_with(target, "/counter/counter.jsp?count", &cookie, ANSWER);
            let answer = match self.cluster.lab().switch().within(ask)? {
                Ok(answer) if answer.status == 200 => answer,
                Ok(answer) => {
                    self.failures.push(format!("status {}", answer.status));
                    continue;
                }
                Err(error) => {
                    self.failures.push(format!("{error:#}"));
                    continue;
                }
            };
            let (count, host) = answer.body.trim().split_once(' ').context("a count and a host name")?;
            let count: usize = count.parse()?;
            ensure!(count > session.count, "{host} counts {count} after {} in a session", session.count);
            session.count = count;
            if let Some(cookie) = answer.cookies() {
                session.cookie = cookie;
            }
            self.answered_by.insert(host.to_owned());
        }
        Ok(())
    }

    /// Uses the sessions for as long as `work` runs.
    fn during<T: Send>(&mut self, work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
        std::thread::scope(|scope| {
            let work = scope.spawn(work);
            while !work.is_finished() {
                self.round()?;
                std::thread::sleep(PAUSE);
            }
            work.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }

    /// Checks that every session is served now, by all replicas together, and prints what a step cost.
    fn finish(&mut self, step: &str, began: Instant) -> Result<()> {
        let (took, failures) = (began.elapsed().as_secs(), std::mem::take(&mut self.failures));
        self.answered_by.clear();
        (0..REPLICAS).try_for_each(|_| self.round())?;
        ensure!(self.failures.is_empty(), "after {step}: {:#?}", self.failures);
        ensure!(self.answered_by.len() == REPLICAS, "after {step} only {:?} answer", self.answered_by);
        println!(
            "{step:<16} one cluster after {took} s; all {SESSIONS} sessions kept; {} of {} requests failed",
            failures.len(),
            std::mem::take(&mut self.sent)
        );
        for failure in failures.iter().take(5) {
            println!("    {failure}");
        }
        Ok(())
    }
}
