//! The cluster under test: three managers and three nodes on hosts, with a shim under every daemon and a small disk under
//! one of them.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result};
use tests::cluster::containers::{self, Container};
use tests::cluster::daemon::Daemon;
use tests::cluster::{Cluster, Node, PATIENCE, Plan};
use tests::hosts::Host;
use tests::image::{MIMIC_1, MIMIC_CHECKED};
use tests::small_disk::SmallDisk;
use tests::wait;

use super::fault::{MANAGERS, NODES, SMALL_DISK};

/// Nobody touches it: whatever happens to its containers on a node that was not hurt is a violation.
pub const STEADY: &str = "steady";
/// Scaled, updated, crashed and hung meanwhile.
pub const BUSY: &str = "busy";
/// With a lease. Its containers lock a file that all nodes share, and note there how long they waited.
const WRITER: &str = "writer";
const STEADY_REPLICAS: usize = 3;
/// Between two looks, each of which costs four processes.
const LOOK: Duration = Duration::from_millis(400);
/// It has to stay so for longer than a new leader waits before it judges a node that has not come back.
const CALM: Duration = Duration::from_secs(4);

/// The cluster, and what hurts it.
pub struct Site {
    pub cluster: Cluster,
    pub small: SmallDisk,
    /// The file of [`WRITER`], where there is that service.
    lock: Option<PathBuf>,
}

impl Site {
    /// Sets everything up; with `lease`, also a service that has one.
    ///
    /// # Errors
    /// Something does not come up.
    pub fn start(lease: bool) -> Result<Site> {
        let cluster = Cluster::start(Plan::lab(MANAGERS, NODES))?;
        cluster.load_mimic()?;
        let small = cluster.prepare_faults(&[SMALL_DISK])?.pop().context("one of three")?;
        let site = Site { lock: lease.then(|| cluster.dir().join("lock")), cluster, small };
        site.create(STEADY, STEADY_REPLICAS, &[MIMIC_1])?;
        site.create(BUSY, 2, &[MIMIC_CHECKED])?;
        if let Some(lock) = &site.lock {
            fs::write(lock, "")?;
            let mount = format!("--mount=type=bind,src={},dst=/lock", lock.display());
            // It does not end when asked to, so the lease is used up.
            let lease = ["--lease=10s", "--stop-grace-period=2s", "--env=MIMIC_IGNORE_TERM=1"];
            site.create(WRITER, 1, &[&lease[..], &[&mount, MIMIC_1, "alone", "/lock"]].concat())?;
        }
        Ok(site)
    }

    fn create(&self, name: &str, replicas: usize, rest: &[&str]) -> Result<()> {
        let replicas = replicas.to_string();
        let args = ["service", "create", "--name", name, "--replicas", &replicas, "--restart-delay", "0s"];
        // Two containers of one slot are counted soon after the last change.
        let args = [&args[..], &["--update-monitor", "0s"]].concat();
        self.cluster.ctl().ok(&[&args[..], &["--detach"], rest].concat()).map(drop)
    }

    /// The node on which the service with a lease runs.
    ///
    /// # Errors
    /// It does not run.
    pub fn node_of_writer(&self) -> Result<usize> {
        self.cluster.index_of(&self.cluster.wait_healthy(WRITER, 1, PATIENCE)?[0].node)
    }

    /// For each container with a lease that has started since the last call, the milliseconds in
    /// which another one still ran.
    ///
    /// # Errors
    /// Their file cannot be read.
    pub fn take_overlaps(&self) -> Result<Vec<u64>> {
        let Some(lock) = &self.lock else { return Ok(Vec::new()) };
        let lines = fs::read_to_string(lock)?;
        fs::write(lock, "")?;
        Ok(lines.lines().map(str::parse).collect::<Result<_, _>>()?)
    }

    /// Manager `index`.
    pub fn manager(&self, index: usize) -> &Daemon {
        self.cluster.manager(index)
    }

    /// Node `index`.
    pub fn node(&self, index: usize) -> &Node {
        self.cluster.node(index)
    }

    /// The host of manager `index`.
    pub fn manager_host(&self, index: usize) -> &Host {
        self.manager(index).seat().host().expect("a laboratory")
    }

    /// The host of node `index`.
    pub fn node_host(&self, index: usize) -> &Host {
        self.node(index).agent().seat().host().expect("a laboratory")
    }

    /// The ids of the untouched service's containers, by node.
    ///
    /// # Errors
    /// An engine does not answer.
    pub fn steady(&self) -> Result<Vec<Vec<String>>> {
        let nodes = self.cluster.nodes().iter();
        nodes
            .map(|node| {
                let ours = containers::on(node.engine(), STEADY)?.into_iter().filter(|found| found.running);
                let mut ids: Vec<String> = ours.map(|container| container.id).collect();
                ids.sort();
                Ok(ids)
            })
            .collect()
    }

    /// Waits until everything that was declared is so and stays so: managers, nodes, replicas, containers. Returns how
    /// long it took until it was so.
    ///
    /// # Errors
    /// Not within `limit`; the message says what was missing last.
    pub fn converge(
        &self,
        busy: u32,
        limit: Duration,
        mut meanwhile: impl FnMut() -> Result<()>,
    ) -> Result<Duration> {
        let mut declared = vec![(STEADY, STEADY_REPLICAS), (BUSY, busy as usize)];
        declared.extend(self.lock.is_some().then_some((WRITER, 1)));
        let waited = wait::until_calm((LOOK, CALM), "the cluster to be as declared", limit, || {
            meanwhile()?;
            self.cluster.as_declared(&declared)?;
            self.steady()
        });
        waited.map_err(|error| error.context(self.cluster.last_words()))
    }
}

/// Running containers by service and slot.
pub fn by_slot<'a>(
    running: impl Iterator<Item = &'a Container>,
) -> BTreeMap<(String, String), Vec<&'a Container>> {
    let mut slots: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for container in running {
        slots.entry((container.service.clone(), container.slot.clone())).or_default().push(container);
    }
    slots
}
