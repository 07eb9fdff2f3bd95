//! `scenario java`: a WildFly with its database lives through a site's week, helped by nobody; what each event cost a
//! beamline that writes all the time. It runs first from a [plain] Compose file, then with the commands of docs/java.md.

mod beamline;
pub mod cluster;
pub mod image;
mod plain;

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::Args;
use tests::cluster::ctl::Said;
use tests::cluster::{Cluster, Container, PATIENCE, Plan};
use tests::command;

use super::events::{Choice, Cost, Event, Figure, play};
use super::writer::{self, Writer};

/// The page that an administrator follows.
const PAGE: &str = include_str!("../../../../../docs/java.md");
const APPLICATION: &str = "ispyb";
const DATABASE: &str = "mariadb";
const PORT: u16 = 80;
/// For whatever has to come back by itself; on a busy machine several JVMs take their time.
const RECOVERY: Duration = Duration::from_secs(300);
/// Between an event and the next one, and until it is sure that nothing is lost any more.
const CALM: Duration = Duration::from_secs(4);

/// Options of `scenario java`.
#[derive(Args, Debug, Clone)]
pub struct Options {
    #[command(flatten)]
    choice: Choice,
    /// Good releases, one after the other
    #[arg(long, default_value_t = 10)]
    releases: usize,
}

/// One way to declare the application, and what happens to it.
struct Site {
    application: &'static str,
    database: &'static str,
    replicas: fn(&Options) -> usize,
    set_up: fn(&Cluster, &Options) -> Result<()>,
    events: &'static [Event<Stage>],
}

const GUIDE: Site = Site {
    application: APPLICATION,
    database: DATABASE,
    replicas: Options::replicas,
    set_up: follow_guide,
    events: &EVENTS,
};

/// What happens in a site's week. In the short form there are two nodes with a replica each.
const EVENTS: [Event<Stage>; 9] = [
    Event { name: "JVM killed", short: false, lost: Some(0), act: |stage| stage.hurt("KILL") },
    Event { name: "JVM frozen", short: false, lost: Some(2), act: |stage| stage.hurt("STOP") },
    Event { name: "database killed, no remedy", short: false, lost: None, act: without_remedy },
    Event { name: "database away for a minute", short: false, lost: None, act: away },
    Event { name: "database killed, with the remedy", short: false, lost: None, act: with_remedy },
    Event { name: "good releases, and back", short: false, lost: Some(0), act: released },
    Event { name: "broken release", short: false, lost: Some(0), act: broken },
    Event { name: "node shut down", short: false, lost: Some(0), act: shut_down },
    Event { name: "power cut of all nodes", short: false, lost: None, act: power_cut },
];

/// Everything that an event needs.
struct Stage {
    site: &'static Site,
    beamline: Writer,
    cluster: Cluster,
    options: Options,
    /// How long all replicas together took to start here.
    start: Duration,
}

/// Runs every event and prints what it cost.
///
/// # Errors
/// It cannot be set up, or something does not come back.
pub fn run(options: &Options) -> Result<ExitCode> {
    let is_chosen = |site: &&Site| site.events.iter().any(|event| options.choice.includes(event));
    let sites: Vec<&'static Site> = [&plain::SITE, &GUIDE].into_iter().filter(is_chosen).collect();
    ensure!(!sites.is_empty(), "no event has such a name");
    let mut faults = 0;
    for site in sites {
        faults += run_site(site, options)?;
    }
    Ok(if faults == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn follow_guide(cluster: &Cluster, options: &Options) -> Result<()> {
    let commands =
        ["network create", "secret create", "service create --name mariadb", "service create --name ispyb"];
    commands.into_iter().try_for_each(|command| ok(&type_in(cluster, options, command)?))
}

/// Returns how many rows were lost and marks were missed.
fn run_site(site: &'static Site, options: &Options) -> Result<usize> {
    let (archive, replicas) = (image::archive()?, (site.replicas)(options));
    let cluster =
        Cluster::start(Plan { release: !options.choice.debug, ..Plan::lab(1, options.replicas()) })?;
    cluster.load(&archive)?;
    std::fs::write(cluster.dir().join("password.txt"), "a secret of the site")?;
    (site.set_up)(&cluster, options)?;
    cluster.wait_healthy(site.application, replicas, RECOVERY)?;
    let start = start_time(&cluster, site.application)?;
    let beamline = beamline::start(&cluster, (cluster.lab().host(0).address(), PORT).into());
    let stage = Stage { site, beamline, cluster, options: options.clone(), start };
    println!(
        "a write every 0.2 s, 3 s patience, no second try; {replicas} JVMs started in {:.1} s",
        start.as_secs_f64()
    );
    let missed = play(site.events, &options.choice, |event| {
        live_through(&stage, event).with_context(|| stage.cluster.ctl().say(&["why", site.application]).all())
    })?;
    let gone = stage.missing_rows()?;
    println!(
        "{} rows stored, {gone} of them are not there; {missed} marks missed",
        stage.acknowledged().len()
    );
    Ok(gone + missed)
}

/// How long the slowest replica of a service took from its container's start until it was healthy.
fn start_time(cluster: &Cluster, service: &str) -> Result<Duration> {
    let rows = cluster.ctl().json(&["ps", "--service", service])?;
    let micros =
        |task: &serde_json::Value| task["healthy_since"].as_u64()?.checked_sub(task["since"].as_u64()?);
    let tasks = rows.as_array().into_iter().flatten().map(|row| &row["task"]);
    tasks.filter_map(micros).max().map(Duration::from_micros).context("no replica is healthy")
}

fn live_through(stage: &Stage, event: &Event<Stage>) -> Result<Cost> {
    stage.settle()?;
    let first = stage.beamline.writes().len();
    let figures = (event.act)(stage)?;
    stage.settle()?;
    let writes = stage.beamline.writes().split_off(first);
    let lost = writer::lost(&writes);
    let sent = format!("{:>5} sent {:>4} lost", writes.len(), lost.len());
    Ok(Cost { sent, count: lost.len(), lost, figures })
}

impl Options {
    /// One for each node.
    fn replicas(&self) -> usize {
        if self.choice.short { 2 } else { 3 }
    }
}

/// Types the command of the page that begins with these words. What the page has for a site's slow machines is shorter here.
fn type_in(cluster: &Cluster, options: &Options, words: &str) -> Result<Said> {
    let beginning = format!("orchctl {words}");
    let line = PAGE.lines().find(|line| line.starts_with(&beginning));
    let line = line.with_context(|| format!("the page has no {beginning:?}"))?;
    let line = line.replace("deadline=5m", "deadline=1m").replace("/opt/jboss/wildfly", "/opt/wildfly");
    let line = line.replace("--replicas 3", &format!("--replicas {}", options.replicas()));
    shell(cluster, &line)
}

/// Runs a line as an administrator's shell does.
fn shell(cluster: &Cluster, line: &str) -> Result<Said> {
    let ctl = cluster.ctl();
    let programs = ctl.program().parent().context("a program in a directory")?;
    let path = std::env::var("PATH").unwrap_or_default();
    let mut command = cluster.lab().switch().command("sh");
    command.arg("-ec").arg(line).current_dir(cluster.dir());
    command.env("PATH", format!("{}:{path}", programs.display())).env("ORCH_CONFIG", ctl.config());
    Ok(command::finish(&mut command)?.into())
}

fn ok(said: &Said) -> Result<()> {
    ensure!(said.code == 0, "exit {}\n{}", said.code, said.all());
    Ok(())
}

impl Stage {
    fn type_in(&self, words: &str) -> Result<Said> {
        type_in(&self.cluster, &self.options, words)
    }

    /// Waits until everything is as it was declared, and the beamline has lost no write for a while.
    fn settle(&self) -> Result<()> {
        let replicas = (self.site.replicas)(&self.options);
        self.cluster.wait_healthy(self.site.database, 1, RECOVERY)?;
        self.cluster.wait_healthy(self.site.application, replicas, RECOVERY)?;
        self.working_since(Instant::now())?;
        self.cluster.wait_one_per_slot(self.site.application, replicas, RECOVERY)?;
        self.cluster.wait_healthy(self.site.application, replicas, RECOVERY).map(drop)
    }

    /// Waits until no write has been lost for [`CALM`]; returns when the first of these was sent. With
    /// one dead replica of two, every other write is still accepted.
    fn working_since(&self, since: Instant) -> Result<Instant> {
        tests::wait::until("writes without a loss", RECOVERY, || {
            let writes = self.beamline.writes();
            let good = writes.iter().rev().take_while(|write| write.sent >= since && write.answer.is_ok());
            let (first, last) = (good.last()?.sent, writes.last()?.sent);
            (last >= first + CALM).then_some(first)
        })
    }

    /// The replica that the beamline has its session with.
    fn serving(&self) -> Result<Container> {
        let (_, host) = self.beamline.accepted(Instant::now(), PATIENCE)?;
        self.by_host_name()?.remove(&host).with_context(|| format!("no replica has the host name {host}"))
    }

    /// The running replicas, by the host name that the application reports.
    fn by_host_name(&self) -> Result<BTreeMap<String, Container>> {
        let running =
            self.cluster.containers(self.site.application).into_iter().filter(|found| found.running);
        let named = running.map(|found| {
            let (node, _) = self.cluster.locate(&found)?;
            Ok((node.engine().inspect(&found.id, "{{.Config.Hostname}}")?, found))
        });
        named.collect()
    }

    /// A signal to the JVM that the beamline writes to.
    fn hurt(&self, signal: &str) -> Result<Vec<Figure>> {
        let victim = self.serving()?;
        let (node, _) = self.cluster.locate(&victim)?;
        let processes = node.engine().lines(&["top", &victim.id, "-o", "pid,comm"])?;
        let jvm = processes.iter().find_map(|line| line.trim().strip_suffix(" java")).context("a JVM")?;
        // Between two writes: nobody can repeat a write that is under way when the JVM dies.
        let began = self.beamline.accepted(Instant::now(), PATIENCE)?.0;
        let mut kill = node.agent().seat().command("kill");
        self.beamline.between(|| command::run(kill.args([&format!("-{signal}"), jvm.trim()])))?;
        self.healthy_without(&victim)?;
        Ok(vec![Figure::new("all healthy after", began.elapsed())])
    }

    /// Waits until another container has taken this one's place and all are healthy.
    fn healthy_without(&self, gone: &Container) -> Result<()> {
        let what = format!("a successor of {}", gone.name);
        self.cluster.ask(&what, RECOVERY, || {
            let running = self.cluster.containers(&gone.service).into_iter().filter(|found| found.running);
            running.into_iter().all(|found| found.id != gone.id).then_some(())
        })?;
        let count = if gone.service == self.site.database { 1 } else { (self.site.replicas)(&self.options) };
        self.cluster.wait_healthy(&gone.service, count, RECOVERY).map(drop)
    }

    fn database(&self) -> Result<Container> {
        let running = self.cluster.containers(self.site.database).into_iter().find(|found| found.running);
        running.context("the database runs")
    }

    /// Kills the database; how long after its return writes are accepted again.
    fn without_database(&self, limit: Duration) -> Result<Vec<Figure>> {
        let database = self.database()?;
        self.cluster.kill(&database)?;
        self.healthy_without(&database)?;
        self.accepted_again(limit)
    }

    /// The database is back; how long until writes are accepted.
    fn accepted_again(&self, limit: Duration) -> Result<Vec<Figure>> {
        let returned = Instant::now();
        let accepted = self.working_since(returned)?;
        let again = Figure::new("accepted again after its return", accepted - returned).within(limit);
        self.cluster.wait_healthy(self.site.application, (self.site.replicas)(&self.options), RECOVERY)?;
        Ok(vec![again, Figure::new("all healthy", returned.elapsed())])
    }

    /// The containers of the application.
    fn replicas(&self) -> BTreeSet<String> {
        let running =
            self.cluster.containers(self.site.application).into_iter().filter(|found| found.running);
        running.map(|found| found.id).collect()
    }

    /// The numbers of the rows whose storage was acknowledged.
    fn acknowledged(&self) -> BTreeSet<usize> {
        let writes = self.beamline.writes().into_iter().enumerate();
        writes.filter(|(_, write)| write.answer.is_ok()).map(|(row, _)| row).collect()
    }

    /// How many acknowledged rows the table does not have.
    fn missing_rows(&self) -> Result<usize> {
        let acknowledged = self.acknowledged();
        let database = self.database()?;
        let (node, _) = self.cluster.locate(&database)?;
        let query = ["mariadb", "--socket=/tmp/mariadb.sock", "-N", "-e", "select row from ispyb.stored"];
        let rows = node.engine().lines(&[&["exec", database.id.as_str()], &query[..]].concat())?;
        let rows: BTreeSet<usize> = rows.iter().filter_map(|row| row.trim().parse().ok()).collect();
        Ok(acknowledged.difference(&rows).count())
    }
}

fn without_remedy(stage: &Stage) -> Result<Vec<Figure>> {
    stage.without_database(Duration::from_secs(20) + stage.start)
}

/// Somebody works on the database.
fn away(stage: &Stage) -> Result<Vec<Figure>> {
    stage.cluster.ctl().ok(&["scale", "mariadb=0"])?;
    std::thread::sleep(Duration::from_secs(60));
    stage.cluster.ctl().ok(&["scale", "mariadb=1"])?;
    stage.accepted_again(Duration::from_secs(20) + stage.start)
}

fn with_remedy(stage: &Stage) -> Result<Vec<Figure>> {
    ok(&stage.type_in("service update --remedy")?)?;
    stage.settle()?;
    stage.without_database(Duration::from_secs(15))
}

/// The release of the page and the page's way back, several times; once more with no replicas that stand by, as the peer.
fn released(stage: &Stage) -> Result<Vec<Figure>> {
    let (mut figures, mut back) = (Vec::new(), Vec::new());
    for _ in 0..stage.options.releases {
        let (released, left) = there_and_back(stage)?;
        figures.push(Figure::new("released", released));
        back.push(left);
    }
    back.sort();
    let half = back.get(back.len() / 2).copied().unwrap_or_default();
    figures.push(Figure::new("left again, p50", half).within(Duration::from_secs(1)));
    figures.push(Figure::new("at most", back.last().copied().unwrap_or_default()));
    stage.cluster.ctl().ok(&["service", "update", "--update-standby", "0", APPLICATION])?;
    figures.push(Figure::new("with nothing on standby", there_and_back(stage)?.1));
    stage.cluster.ctl().ok(&["service", "update", "--update-standby", "10m", APPLICATION])?;
    Ok(figures)
}

/// How long a release took, and from the command to go back until the last write that a replica of it accepted.
fn there_and_back(stage: &Stage) -> Result<(Duration, Duration)> {
    let (before, began) = (stage.replicas(), Instant::now());
    ok(&deploy(stage, "8.2")?)?;
    let released = began.elapsed();
    stage.settle()?;
    let mut left = stage.by_host_name()?;
    left.retain(|_, replica| !before.contains(&replica.id));
    let began = Instant::now();
    ok(&stage.type_in("service rollback ispyb")?)?;
    stage.settle()?;
    let by_left = |write: &writer::Write| {
        write.answer.as_ref().is_ok_and(|host| left.contains_key(host)) && write.ended > began
    };
    let last = stage.beamline.writes().into_iter().rfind(by_left);
    Ok((released, last.map_or(Duration::ZERO, |write| write.ended - began)))
}

/// The page's command for a release, with another one.
fn deploy(stage: &Stage, tag: &str) -> Result<Said> {
    let line = PAGE.lines().find(|line| line.starts_with("orchctl deploy ")).context("the page releases")?;
    shell(&stage.cluster, &line.replace(":8.2", &format!(":{tag}")))
}

fn broken(stage: &Stage) -> Result<Vec<Figure>> {
    let (before, began) = (stage.replicas(), Instant::now());
    let said = deploy(stage, image::BROKEN)?;
    ensure!(said.code == 3, "exit {} of a broken release\n{}", said.code, said.all());
    let back = Figure::new("rolled back after", began.elapsed());
    ensure!(said.all().contains("ispybDS (missing)"), "the cause is not told:\n{}", said.all());
    ensure!(stage.replicas().is_superset(&before), "a replica of the release before was touched");
    Ok(vec![back])
}

/// Has the host say that it is shut down, as a machine with systemd does before it stops the first service.
const STOPPING: &str = "
mkdir -p /run/systemd
mount -t tmpfs tmpfs /run/systemd
mkdir /run/systemd/system
printf '#!/bin/sh\\necho stopping\\n' >/run/systemd/systemctl
chmod +x /run/systemd/systemctl
mount --bind /run/systemd/systemctl $(command -v systemctl)";

/// A machine that is shut down in order, neither the beamline's way in nor the database's home.
fn shut_down(stage: &Stage) -> Result<Vec<Figure>> {
    let cluster = &stage.cluster;
    let home = cluster.locate(&stage.database()?)?.0.name().to_owned();
    let index = (1..cluster.nodes().len())
        .find(|index| cluster.node(*index).name() != home)
        .context("a third node")?;
    let (node, host) = (cluster.node(index), cluster.lab().host(index));
    command::run(host.command("sh").args(["-ec", STOPPING]))?;
    let began = Instant::now();
    node.agent().stop()?;
    host.engine().stop()?;
    host.power_off()?;
    let elsewhere = |tasks: &[tests::cluster::view::Task]| {
        let well = tasks.iter().filter(|task| task.is_healthy() && task.node != node.name());
        well.count() == stage.options.replicas()
    };
    cluster.wait_tasks("replicas elsewhere", APPLICATION, RECOVERY, elsewhere)?;
    let limit = Duration::from_secs(3) + stage.start;
    let elsewhere = Figure::new("replicas elsewhere after", began.elapsed()).within(limit);
    node.power_on()?;
    node.agent().start()?;
    cluster.wait_node(node.name(), "ready", PATIENCE)?;
    Ok(vec![elsewhere])
}

/// The machines boot, and what is enabled there starts.
fn power_cut(stage: &Stage) -> Result<Vec<Figure>> {
    let cluster = &stage.cluster;
    cluster.lab().hosts().iter().try_for_each(tests::hosts::Host::power_off)?;
    cluster.lab().host(cluster.nodes().len()).power_on()?;
    cluster.manager(0).start()?;
    for node in cluster.nodes() {
        node.power_on()?;
        node.agent().start()?;
    }
    let began = Instant::now();
    let (accepted, _) = stage.beamline.accepted(began, RECOVERY)?;
    cluster.wait_healthy(APPLICATION, stage.options.replicas(), RECOVERY)?;
    Ok(vec![
        Figure::new("accepted again after", accepted - began),
        Figure::new("all healthy", began.elapsed()),
    ])
}
