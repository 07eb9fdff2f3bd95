//! Placement through the whole system, and a change for every node, with simulated agents.
//!
//! The agents share this machine with the manager, and one thread with each other. While something
//! is timed they start the tasks that they have heard of, and report it.

use std::{
    io::{Read, Write},
    net::{Ipv4Addr, TcpListener, TcpStream},
    sync::atomic::Ordering,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use model::{
    request::{ApiError, ClusterStatus, NodeView, Request, Response, ServiceView},
    service::{Mode, ServiceSpec},
    time::ClusterTime,
    validate::MAX_REPLICAS,
};
use tests::{cluster::Cluster, image::MIMIC_1, wait};
use tokio::sync::watch;

use super::{local, table::Table};
use crate::{
    client::{Client, block_on},
    hollow::Fleet,
    times::{Times, ratio, short},
    usage,
};

/// Tasks that are placed at once, for each node.
const TASKS_OF_A_NODE: u64 = 100;
/// Those of more nodes would be more than the mark is about.
const MOST_TASKS: u64 = 100_000;
/// Global services that are declared one after the other.
const CHANGES: usize = 5;
/// Between two questions to the manager while something is timed.
const LOOK: Duration = Duration::from_millis(20);
const PATIENCE: Duration = Duration::from_secs(180);
/// Connections of the floor, both of whose ends are files of this process. More agents take them
/// several times.
const BARE_CONNECTIONS: usize = 2_500;
/// Bytes of the floor's message; an assignment has more.
const BARE_MESSAGE: usize = 256;

/// Adds the rows.
///
/// # Errors
/// An agent cannot join, or a task does not reach it.
pub fn measure(table: &mut Table, agents: usize) -> Result<()> {
    let floor = bare_messages(agents)?;
    let cluster = local(1, 0)?;
    let client = Client::of(cluster.ctl().config(), &cluster.address(0))?;
    let fleet = Fleet::new(&cluster, &client, agents)?;
    let (end, ended) = watch::channel(false);
    thread::scope(|scope| {
        let living = scope.spawn(|| fleet.live(ended));
        let site = Site { cluster: &cluster, client: &client, fleet: &fleet, agents: agents as u64 };
        let measured = site.ready(|| living.is_finished()).and_then(|()| site.measure(table, &floor));
        end.send_replace(true);
        living.join().expect("an agent's panic is an error").and(measured)
    })
}

/// What the kernel takes for one message to each agent: one thread writes, another one reads.
fn bare_messages(agents: usize) -> Result<Times> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let connect = |_| {
        let writer = TcpStream::connect(listener.local_addr()?)?;
        writer.set_nodelay(true)?;
        Ok((writer, listener.accept()?.0))
    };
    let ends: Vec<_> = (0..agents.min(BARE_CONNECTIONS)).map(connect).collect::<Result<_>>()?;
    let each = || ends.iter().cycle().take(agents);
    let round = |_| {
        let begun = Instant::now();
        thread::scope(|scope| {
            let read = |mut reader: &TcpStream| reader.read_exact(&mut [0; BARE_MESSAGE]);
            let reading = scope.spawn(move || each().map(|(_, reader)| reader).try_for_each(read));
            each().map(|(writer, _)| writer).try_for_each(|mut it| it.write_all(&[0; BARE_MESSAGE]))?;
            reading.join().expect("a failure is an error")
        })?;
        Ok(begun.elapsed())
    };
    Ok(Times::new((0..CHANGES).map(round).collect::<Result<_>>()?))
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
        let are_ready = |status: ClusterStatus| u64::from(status.nodes_ready.0) == self.agents;
        let is_over = || (have_ended() || self.ask(&Request::GetStatus).is_ok_and(are_ready)).then_some(());
        wait::until_every(10 * LOOK, "every agent to join", PATIENCE, is_over)?;
        ensure!(!have_ended(), "not all agents are there");
        self.timed(self.agents, || self.create("first", Mode::Global)).map(drop)
    }

    fn measure(&self, table: &mut Table, floor: &Times) -> Result<()> {
        let agents = self.agents;
        let reach = |number| {
            self.timed(agents - agents / 100, || self.create(&format!("global-{number}"), Mode::Global))
        };
        let reached = Times::new((0..CHANGES).map(reach).collect::<Result<_>>()?);
        let what = format!("a global service reaches 99 % of {agents} simulated agents");
        let bare = format!("one message to each over bare TCP {}", floor.said());
        table.row(&what, reached.said(), bare, ratio(&reached, floor), "<= 200 ms at 10,000");
        let memory = format!("{:.0} MB RSS", usage::memory(self.cluster.manager(0))? / 1e6);
        let what = format!("leader of {agents} agents with {} tasks each", CHANGES + 1);
        table.row(&what, memory, "-".into(), "-".into(), "< 800 MB at 10,000");

        let tasks = (agents * TASKS_OF_A_NODE).min(MOST_TASKS);
        let services = tasks.div_ceil(MAX_REPLICAS.into());
        let each = u32::try_from(tasks / services)?;
        let create = |number| self.create(&format!("many-{number}"), Mode::Replicated(each));
        let tasks = services * u64::from(each);
        let mut committed = Duration::ZERO;
        let mut seen = ClusterTime::default();
        let arrived = self.timed(tasks, || {
            let begun = Instant::now();
            (0..services).try_for_each(create)?;
            seen = self.until_filled(CHANGES as u64 + 1 + tasks / agents)?;
            committed = begun.elapsed();
            Ok(())
        })?;
        // That node need not be the last to get its share.
        let newest = (0..services).map(|number| self.newest_task(&format!("many-{number}")));
        committed += newest.collect::<Result<Vec<_>>>()?.into_iter().fold(seen, Ord::max).since(seen);
        let lost = self.fleet.tally.sessions_lost.load(Ordering::Relaxed);
        ensure!(lost == 0, "{lost} sessions were lost");
        let what = format!("{tasks} tasks from their requests to their commit, on {agents} simulated agents");
        let heard = format!("heard by all agents after {}", short(arrived));
        table.row(&what, short(committed), "-".into(), heard, "100,000 in 1 s");
        let memory = format!("{:.0} MB RSS", usage::memory(self.cluster.manager(0))? / 1e6);
        table.row("the leader with all of them", memory, "-".into(), "-".into(), "< 800 MB");
        Ok(())
    }

    /// From the beginning of `ask` until agents have heard of so many more tasks. All earlier ones
    /// run before it begins.
    fn timed(&self, tasks: u64, ask: impl FnOnce() -> Result<()>) -> Result<Duration> {
        let runs = |status: ClusterStatus| status.tasks_running.0 == status.tasks_running.1;
        let is_calm = || self.ask(&Request::GetStatus).is_ok_and(runs).then_some(());
        wait::until_every(10 * LOOK, "all tasks to run", PATIENCE, is_calm)?;
        let (begun, wanted) = (Instant::now(), self.assigned() + tasks);
        ask()?;
        wait::until_true("the tasks to reach their agents", PATIENCE, || self.assigned() >= wanted)?;
        Ok(begun.elapsed())
    }

    /// Waits until the node that joined last has so many tasks; when the last of them was made.
    fn until_filled(&self, tasks: u64) -> Result<ClusterTime> {
        let question = Request::GetNode(format!("s{}", self.agents - 1));
        wait::until_every(LOOK, "the tasks to be placed", PATIENCE, || {
            let view: NodeView = self.ask(&question).ok()?;
            view.tasks.iter().map(|task| task.created).max().filter(|_| view.tasks.len() as u64 >= tasks)
        })
    }

    /// When the last task of a service was made.
    fn newest_task(&self, service: &str) -> Result<ClusterTime> {
        let view: ServiceView = self.ask(&Request::GetService(service.to_owned()))?;
        ensure!(view.tasks.iter().all(|task| task.node.is_some()), "tasks of {service} have no node");
        Ok(view.tasks.iter().map(|task| task.created).max().unwrap_or_default())
    }

    fn ask<T: TryFrom<Response, Error = ApiError>>(&self, request: &Request) -> Result<T> {
        Ok(block_on(self.client.call(request, PATIENCE))?.response.try_into()?)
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
