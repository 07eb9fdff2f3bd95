//! Placement through the whole system, and a change for every node, with simulated agents.
//!
//! The agents share this machine with the managers, and one thread with each other. What is timed
//! ends when they have heard of their tasks, and meanwhile they start them and report it.

use std::{
    sync::atomic::Ordering,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use model::{
    request::Request,
    service::{Mode, ServiceSpec},
    validate::MAX_REPLICAS,
};
use tests::{cluster::Cluster, image::MIMIC_1, wait};
use tokio::sync::watch;

use super::{local, table::Table};
use crate::{
    client::{Client, block_on},
    hollow::{Fleet, missing},
    times::{Times, short},
    usage,
};

/// Tasks that are placed at once, for each node.
const TASKS_OF_A_NODE: u64 = 100;
/// Those of more nodes would be more than the mark is about.
const MOST_TASKS: u64 = 100_000;
/// Global services that are declared one after the other.
const CHANGES: usize = 5;
/// For the agents to start and report what the last one gave them.
const CALM: Duration = Duration::from_secs(3);
const PATIENCE: Duration = Duration::from_secs(180);

/// Adds the rows.
///
/// # Errors
/// An agent cannot join, or a task does not reach it.
pub fn measure(table: &mut Table, agents: usize) -> Result<()> {
    let cluster = local(1, 0)?;
    let client = Client::of(cluster.ctl().config(), &cluster.address(0))?;
    let fleet = Fleet::new(&cluster, &client, agents)?;
    let (end, ended) = watch::channel(false);
    thread::scope(|scope| {
        let living = scope.spawn(|| fleet.live(ended));
        let site = Site { cluster: &cluster, client: &client, fleet: &fleet, agents: agents as u64 };
        let measured = site.ready(|| living.is_finished()).and_then(|()| site.measure(table));
        end.send_replace(true);
        living.join().expect("an agent's panic is an error").and(measured)
    })
}

struct Site<'a> {
    cluster: &'a Cluster,
    client: &'a Client,
    fleet: &'a Fleet,
    agents: u64,
}

impl Site<'_> {
    /// Waits until every agent has a task, which also has the image looked up.
    fn ready(&self, have_ended: impl Fn() -> bool) -> Result<()> {
        self.create("first", Mode::Global)?;
        let is_over = || self.assigned() >= self.agents || have_ended();
        wait::until_true("every agent to join", PATIENCE, is_over)?;
        ensure!(!have_ended() && missing(self.client)?.is_empty(), "not all agents are there");
        Ok(())
    }

    fn measure(&self, table: &mut Table) -> Result<()> {
        let agents = self.agents;
        let reach = |number| {
            self.timed(agents - agents / 100, || self.create(&format!("global-{number}"), Mode::Global))
        };
        let reached = Times::new((0..CHANGES).map(reach).collect::<Result<_>>()?);
        let what = format!("a global service reaches 99 % of {agents} simulated agents");
        table.row(&what, reached.said(), "-".into(), "-".into(), "<= 200 ms at 10,000");
        let memory = format!("{:.0} MB RSS", usage::memory(self.cluster.manager(0))? / 1e6);
        let what = format!("leader of {agents} agents with {} tasks each", CHANGES + 1);
        table.row(&what, memory, "-".into(), "-".into(), "< 800 MB at 10,000");

        let tasks = (agents * TASKS_OF_A_NODE).min(MOST_TASKS);
        let services = tasks.div_ceil(MAX_REPLICAS.into());
        let each = u32::try_from(tasks / services)?;
        let create = |number| self.create(&format!("many-{number}"), Mode::Replicated(each));
        let tasks = services * u64::from(each);
        let before = self.assigned();
        // A leader that does not keep up is a missed mark, and the rows after this one are wanted.
        let ours = match self.timed(tasks, || (0..services).try_for_each(create)) {
            Ok(took) => short(took),
            Err(error) => format!("only {} of them: {error:#}", self.assigned() - before),
        };
        let what = format!("{tasks} tasks from their requests to {agents} simulated agents");
        let lost = format!("{} sessions lost", self.fleet.tally.sessions_lost.load(Ordering::Relaxed));
        table.row(&what, ours, "-".into(), lost, "100,000 committed in 1 s");
        Ok(())
    }

    /// From the beginning of `ask` until agents have heard of so many more tasks.
    fn timed(&self, tasks: u64, ask: impl FnOnce() -> Result<()>) -> Result<Duration> {
        thread::sleep(CALM);
        let (begun, wanted) = (Instant::now(), self.assigned() + tasks);
        ask()?;
        wait::until_true("the tasks to reach their agents", PATIENCE, || self.assigned() >= wanted)?;
        Ok(begun.elapsed())
    }

    fn assigned(&self) -> u64 {
        self.fleet.tally.assigned.load(Ordering::Relaxed)
    }

    fn create(&self, name: &str, mode: Mode) -> Result<()> {
        let mut spec = ServiceSpec { name: name.to_owned(), mode, ..ServiceSpec::default() };
        spec.template.container.image = MIMIC_1.to_owned();
        block_on(self.client.call(&Request::CreateService(spec.into()), PATIENCE)).map(drop)
    }
}
