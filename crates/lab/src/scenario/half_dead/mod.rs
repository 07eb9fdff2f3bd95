//! `scenario half-dead`: disks, links, machines and servers that are neither dead nor alive. Each event is undone at its end, and then
//! everything has to come back by itself; what it cost those who change the cluster and those who use a service meanwhile.

mod acts;

use std::{
    collections::BTreeSet,
    process::ExitCode,
    time::{Duration, Instant},
};

use anyhow::Result;
use clap::Args;
use model::{cluster::sealed::Clear, request::Request, service::item::ItemKind};
use tests::{
    cluster::{Cluster, Node, PATIENCE, Plan, daemon::Daemon},
    hosts::{Host, switch::Direction},
    image::MIMIC_1,
    load::{Load, Plan as Clients},
    small_disk::SmallDisk,
    wait,
    workload::OwnClient,
};

use super::{
    events::{Choice, Cost, Event, Figure, play},
    writer::{self, Writer},
};

const MANAGERS: usize = 3;
const NODES: usize = 3;
/// What clients ask, on every node but the last, which is the one that is hurt.
const SERVICE: &str = "web";
const REPLICAS: usize = 3;
const PORT: u16 = 80;
/// What is written all the time: a config that nothing mounts.
const CONFIG: &str = "shift";
/// Who writes gives up after this time and writes the next value.
const WRITE: Duration = Duration::from_secs(2);
/// No event may stop writes for longer.
const PAUSE: Duration = Duration::from_secs(3);
/// A fault lasts until this many writes were accepted, five a second at most.
const WRITES: usize = 30;
/// For whatever has to come back by itself, on a busy machine.
const RECOVERY: Duration = Duration::from_secs(120);
/// Between two looks, each of which costs some processes; also what systemd waits before it starts a daemon again.
const LOOK: Duration = Duration::from_secs(1);
/// Longer than a new leader waits before it judges a node that has not come back.
const CALM: Duration = Duration::from_secs(4);

/// Options of `scenario half-dead`.
#[derive(Args, Debug)]
pub struct Options {
    #[command(flatten)]
    choice: Choice,
}

/// None of them is a reason to lose a request: clients ask nodes that nothing happens to.
const fn event(name: &'static str, act: fn(&Stage) -> Result<Vec<Figure>>) -> Event<Stage> {
    Event { name, short: false, lost: Some(0), act }
}

const EVENTS: [Event<Stage>; 11] = [
    Event { short: true, ..event("leader's disk hangs", acts::disk_hangs) },
    // Before the leader is cut off: after that, nodes are waited for longer for half a minute.
    Event { short: true, ..event("node silent, its logs are read", acts::silent) },
    event("leader's disk full", acts::disk_full),
    event("leader hears nobody", |stage| acts::cut(stage, Direction::ToHost)),
    event("nobody hears the leader", |stage| acts::cut(stage, Direction::FromHost)),
    event("leader 300 ms away", acts::far_away),
    event("leader's clock 90 s ahead", acts::clock),
    event("node cloned", acts::cloned),
    event("engine hangs", acts::engine_hangs),
    event("name server away, leader ends", acts::no_names),
    event("registry hangs, replica ends", acts::no_registry),
];

/// Everything that an event needs.
struct Stage {
    writer: Writer,
    /// Of the managers, in their order.
    disks: Vec<SmallDisk>,
    cluster: Cluster,
}

/// Runs every event and prints what it cost.
///
/// # Errors
/// It cannot be set up, or something does not come back.
pub fn run(options: &Options) -> Result<ExitCode> {
    let plan = Plan { release: !options.choice.debug, named: true, ..Plan::lab(MANAGERS, NODES) };
    let cluster = Cluster::start(plan)?;
    cluster.load_mimic()?;
    let disks = cluster.prepare_faults(&[0, 1, 2])?;
    let replicas = REPLICAS.to_string();
    let publish = format!("published={PORT},target=8080,http");
    let create = ["service", "create", "--name", SERVICE, "--replicas", &replicas, "--publish", &publish];
    cluster.ctl().ok(&[&create[..], &["--restart-delay", "0s", MIMIC_1]].concat())?;
    let first = cluster.dir().join(CONFIG);
    std::fs::write(&first, "nothing yet")?;
    cluster.ctl().ok(&["config", "create", CONFIG, &first.to_string_lossy()])?;
    let own = OwnClient::of(cluster.ctl().config());
    let writer = Writer::start(&cluster, move |number| {
        let value = Clear::new(format!("shift {number}").into_bytes());
        let request = Request::UpdateItem {
            kind: ItemKind::Config,
            name: CONFIG.to_owned(),
            value,
            same: false,
            except: Vec::new(),
        };
        own.change(request, WRITE).map(|()| String::new())
    });
    let stage = Stage { writer, disks, cluster };
    stage.normal()?;
    println!("a write every 0.2 s with 2 s patience, 20 requests a second with 3 s patience, no second try");
    let missed = play(&EVENTS, &options.choice, |event| live_through(&stage, event))?;
    println!("{missed} marks missed");
    Ok(if missed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn live_through(stage: &Stage, event: &Event<Stage>) -> Result<Cost> {
    let cluster = &stage.cluster;
    let load = Load::start(Clients {
        namespace: cluster.lab().switch().namespace().to_owned(),
        targets: (0..NODES - 1).map(|index| (cluster.lab().host(index).address(), PORT).into()).collect(),
        method: "GET",
        path: "/version".to_owned(),
        clients: 10,
        every: Duration::from_millis(500),
        keep_alive: true,
    });
    load.wait_for(20)?;
    let (first, began) = (stage.writer.writes().len(), Instant::now());
    let mut figures = (event.act)(stage)?;
    let normal = stage.normal()?;
    let writes = stage.writer.writes().split_off(first);
    let asked = load.finish();
    let refused = writer::lost(&writes);
    let sent = format!(
        "{:>4} writes accepted {:>3} refused, {:>4} requests {:>3} lost",
        writes.len() - refused.len(),
        refused.len(),
        asked.asked,
        asked.failed()
    );
    figures.insert(
        0,
        Figure::new("longest pause of writes", writer::longest_pause(&writes, began)).within(PAUSE),
    );
    figures.push(Figure::new("normal after", normal));
    let count = asked.failed();
    let lost = asked.failures.into_iter().chain(refused).collect();
    Ok(Cost { sent, lost, count, figures })
}

impl Stage {
    /// Waits until everything is as declared and stays so; how long it took.
    fn normal(&self) -> Result<Duration> {
        let took = wait::until_calm((LOOK, CALM), "everything to be as declared", RECOVERY, || {
            self.start_ended()?;
            self.cluster.as_declared(&[(SERVICE, REPLICAS)])
        });
        let took = took.map_err(|error| error.context(self.cluster.last_words()))?;
        self.writer.accepted(Instant::now(), PATIENCE)?;
        Ok(took)
    }

    /// Waits until the cluster has accepted writes while the fault lasts.
    fn live_with_it(&self) -> Result<()> {
        let began = Instant::now();
        wait::until_every(LOOK, "writes to be accepted during the fault", RECOVERY, || {
            self.start_ended().ok()?;
            let writes = self.writer.writes();
            let accepted = writes.iter().filter(|write| write.sent > began && write.answer.is_ok());
            (accepted.count() >= WRITES).then_some(())
        })?;
        self.start_ended()
    }

    /// Starts managers that have ended by themselves, as systemd does.
    fn start_ended(&self) -> Result<()> {
        self.cluster.managers().iter().filter(|manager| !manager.runs()).try_for_each(Daemon::start)
    }

    /// The leader, its host, and its disk.
    fn leader(&self) -> Result<(&Daemon, &Host, &SmallDisk)> {
        let leader = self.cluster.leader()?;
        let manager = self.cluster.manager(leader);
        Ok((manager, host_of(manager), &self.disks[leader]))
    }

    /// The node that is hurt, and its host.
    fn victim(&self) -> (&Node, &Host) {
        let node = self.cluster.node(NODES - 1);
        (node, host_of(node.agent()))
    }

    /// The ids of the service's running containers.
    fn running(&self) -> BTreeSet<String> {
        let running = self.cluster.containers(SERVICE).into_iter().filter(|found| found.running);
        running.map(|found| found.id).collect()
    }
}

fn host_of(daemon: &Daemon) -> &Host {
    daemon.seat().host().expect("a laboratory")
}
