//! `scenario faults`: ten faults that sites have, planted one after the other. Each time the first page, which is
//! `/v1/overview`, has to name the cause within five seconds of its being knowable: what a person reads at three in the
//! morning.
//!
//! What is stood in for: a JVM by a small server that hangs on request, a database by a listener that ends, a clock by a
//! library between the agent and the kernel.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::os::unix::net::UnixStream;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use clap::Args;
use serde_json::Value;
use tests::certificate;
use tests::cluster::daemon::Daemon;
use tests::cluster::{ASK, Cluster, Plan};
use tests::hosts::Host;
use tests::image::{MIMIC_1, MIMIC_FAILING};
use tests::registry::{self, Registry};
use tests::small_disk::SmallDisk;
use tests::wait;

use super::events::{Choice, Cost, Event, Figure, play};

const NODES: usize = 3;
/// From when it can be known until the page names it.
const LIMIT: Duration = Duration::from_secs(5);
/// For whatever takes its time on a busy machine.
const PATIENCE: Duration = Duration::from_secs(60);
/// A port that somebody else has.
const TAKEN: u16 = 8300;
const DATABASE: u16 = 3306;
/// What the mimic's status page says of its database.
const STATUS: &str =
    "http:8080/ispyb/ispyb-ws/rest/schema/status,body-not=Exception,interval=500ms,timeout=500ms,failures=2";
const ALIVE: &str = "http:8080/version,interval=500ms,timeout=500ms,failures=2";
/// Until these probes have failed as often as they allow.
const PROBED: Duration = Duration::from_secs(2);

/// Options of `scenario faults`.
#[derive(Args, Debug)]
pub struct Options {
    #[command(flatten)]
    choice: Choice,
}

const fn event(name: &'static str, act: fn(&Stage) -> Result<Vec<Figure>>) -> Event<Stage> {
    Event { name, short: true, lost: None, act }
}

const EVENTS: [Event<Stage>; 10] = [
    event("taken port", port),
    event("hung JVM", hung),
    event("broken release", release),
    event("expired certificate", expired),
    event("wrong clock", clock),
    event("full disk", disk),
    event("lost node", node),
    Event { short: false, ..event("impossible constraint", constraint) },
    Event { short: false, ..event("database away", database) },
    Event { short: false, ..event("missing registry login", login) },
];

struct Stage {
    disk: SmallDisk,
    cluster: Cluster,
}

/// Plants every fault and prints what the page said, and when.
///
/// # Errors
/// It cannot be set up, or something does not come back.
pub fn run(options: &Options) -> Result<ExitCode> {
    let plan = Plan { release: !options.choice.debug, ..Plan::lab(1, NODES) };
    let cluster = Cluster::start(plan)?;
    cluster.load_mimic()?;
    let disk = cluster.prepare_faults(&[0])?.pop().context("the manager's disk")?;
    let stage = Stage { disk, cluster };
    let missed = play(&EVENTS, &options.choice, |event| {
        let said = |stage: &Stage| format!("the page says {:#?}", stage.texts());
        let figures = (event.act)(&stage).with_context(|| said(&stage))?;
        let quiet = || stage.texts().is_ok_and(|texts| texts.is_empty());
        wait::until_true("the page to name nothing any more", PATIENCE, quiet)
            .with_context(|| said(&stage))?;
        Ok(Cost { sent: String::new(), lost: Vec::new(), count: 0, figures })
    })?;
    println!("{missed} marks missed");
    Ok(if missed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn constraint(stage: &Stage) -> Result<Vec<Figure>> {
    let began = Instant::now();
    stage.create("gpu", &["--constraint", "node.labels.gpu==yes"], MIMIC_1)?;
    let named = stage.named(&["gpu", "node.labels.gpu==yes"], began)?;
    stage.remove("gpu")?;
    Ok(named)
}

fn port(stage: &Stage) -> Result<Vec<Figure>> {
    let host = host_of(stage.cluster.node(0).agent());
    let holder = listen(host, TAKEN)?;
    let began = Instant::now();
    stage.create("web", &["--publish", &format!("{TAKEN}:8080")], MIMIC_1)?;
    let named =
        stage.named(&[stage.cluster.node(0).name(), &format!("port {TAKEN} cannot be opened")], began)?;
    drop(holder);
    stage.remove("web")?;
    Ok(named)
}

fn hung(stage: &Stage) -> Result<Vec<Figure>> {
    stage.create("jvm", &["--probe-readiness", ALIVE], MIMIC_1)?;
    stage.cluster.wait_healthy("jvm", 1, PATIENCE)?;
    stage.ask("jvm", "/hang")?;
    let named = stage.named(&["jvm", "no answer within 500ms"], Instant::now() + PROBED)?;
    stage.remove("jvm")?;
    Ok(named)
}

fn database(stage: &Stage) -> Result<Vec<Figure>> {
    let host = host_of(stage.cluster.node(0).agent());
    let listener = listen(host, DATABASE)?;
    let address = format!("tcp:{}:{DATABASE}", host.address());
    stage.create("ispyb", &["--needs", &address, "--probe-readiness", STATUS], MIMIC_1)?;
    stage.cluster.wait_healthy("ispyb", 1, PATIENCE)?;
    drop(listener);
    // As an application answers that has lost its database.
    stage.ask("ispyb", "/break")?;
    // Managers look every five seconds at what can be reached, and believe the second failure.
    let known = Instant::now() + Duration::from_secs(6);
    let named = stage.named(&["ispyb", "it needs", &address[4..]], known)?;
    stage.remove("ispyb")?;
    Ok(named)
}

fn release(stage: &Stage) -> Result<Vec<Figure>> {
    stage.create("web", &["--replicas", "2", "--update-failure-action", "pause"], MIMIC_1)?;
    stage.cluster.wait_healthy("web", 2, PATIENCE)?;
    stage.cluster.ctl().ok(&["deploy", "web", "--image", MIMIC_FAILING, "--detach"])?;
    let ended =
        || stage.cluster.history("web").is_ok_and(|tasks| tasks.iter().any(|task| task.exit == Some(3)));
    wait::until_true("a replica to end", PATIENCE, ended)?;
    let named = stage.named(&["web", "exited with code 3"], Instant::now())?;
    stage.remove("web")?;
    Ok(named)
}

fn expired(stage: &Stage) -> Result<Vec<Figure>> {
    let file = stage.cluster.dir().join("shop.pem");
    std::fs::write(&file, certificate::ended("shop.example")?)?;
    stage.cluster.ctl().ok(&["secret", "create", "shop-tls", &file.display().to_string()])?;
    stage.create("shop", &["--publish", "8443:8080,tls=shop-tls"], MIMIC_1)?;
    stage.cluster.wait_healthy("shop", 1, PATIENCE)?;
    let named = stage.named(&["certificate shop-tls ended on"], Instant::now())?;
    stage.remove("shop")?;
    stage.cluster.ctl().ok(&["secret", "rm", "shop-tls"])?;
    Ok(named)
}

fn clock(stage: &Stage) -> Result<Vec<Figure>> {
    let node = stage.cluster.node(1);
    let shim = node.agent().shim().context("every daemon has one")?;
    shim.set_clock(3600)?;
    let named = stage.named(&[node.name(), "its clock is 3", "s ahead of"], Instant::now())?;
    shim.set_clock(0)?;
    Ok(named)
}

fn disk(stage: &Stage) -> Result<Vec<Figure>> {
    let manager = stage.cluster.manager(0);
    stage.disk.fill(host_of(manager))?;
    let named = stage.named(&[manager.name(), "its disk is nearly full"], Instant::now())?;
    // Its log has room of its own, and the snapshot that it takes at the start can wait.
    manager.stop()?;
    stage.disk.fill(host_of(manager))?;
    manager.start()?;
    stage.cluster.ask("a manager with its reserve after a restart", PATIENCE, || {
        let status = stage.cluster.ctl().say(&["status"]).all();
        status.contains("changes are refused, and no other manager").then_some(())
    })?;
    stage.disk.empty(host_of(manager))?;
    Ok(named)
}

/// Servers count as down after 1 s.
fn node(stage: &Stage) -> Result<Vec<Figure>> {
    let node = stage.cluster.node(NODES - 1);
    host_of(node.agent()).cut()?;
    let named = stage.named(&[node.name(), "down: "], Instant::now() + Duration::from_secs(1))?;
    host_of(node.agent()).restore()?;
    Ok(named)
}

fn login(stage: &Stage) -> Result<Vec<Figure>> {
    let asks = registry::Plan { login: Some(("ci", "secret")), ..registry::Plan::default() };
    let registry = Registry::start(stage.cluster.lab(), &asks)?;
    registry.push(stage.cluster.node(0).engine(), MIMIC_1, "mx/notes:1")?;
    let began = Instant::now();
    stage.create("notes", &[], &registry.image("mx/notes:1"))?;
    let named = stage.named(&["notes", "login"], began)?;
    stage.remove("notes")?;
    Ok(named)
}

impl Stage {
    fn create(&self, name: &str, flags: &[&str], image: &str) -> Result<()> {
        let create = ["service", "create", "--name", name, "--detach"];
        self.cluster.ctl().ok(&[&create[..], flags, &[image]].concat()).map(drop)
    }

    fn remove(&self, name: &str) -> Result<()> {
        self.cluster.ctl().ok(&["service", "rm", name]).map(drop)
    }

    /// Asks the only replica.
    fn ask(&self, service: &str, path: &str) -> Result<()> {
        let containers = self.cluster.containers(service);
        let running = containers.iter().find(|container| container.running).context("a replica")?;
        self.cluster.get(running, path).map(drop)
    }

    /// Waits until one text of the page has all these words, and how long that took since it could be known.
    fn named(&self, words: &[&str], known: Instant) -> Result<Vec<Figure>> {
        let names = |text: &String| words.iter().all(|word| text.contains(word));
        let text = wait::until_every(ASK, "the page to name the cause", PATIENCE, || {
            self.texts().ok()?.into_iter().find(names)
        })?;
        let took = Instant::now().saturating_duration_since(known);
        Ok(vec![Figure::new(&format!("\"{text}\" after"), took).within(LIMIT)])
    }

    /// What the first page says under "Needs a person".
    fn texts(&self) -> Result<Vec<String>> {
        let manager = self.cluster.manager(0);
        // Its disk is mounted on its host only.
        let root = format!("/proc/{}/root", manager.pid().context("it runs")?);
        let socket = format!("{root}{}", manager.dir().join("manager.sock").display());
        let mut manager = UnixStream::connect(&socket).context(socket)?;
        manager.set_read_timeout(Some(LIMIT))?;
        manager.write_all(b"GET /v1/overview HTTP/1.1\r\nhost: orch\r\nconnection: close\r\n\r\n")?;
        let mut answer = String::new();
        manager.read_to_string(&mut answer)?;
        let (_, body) = answer.split_once("\r\n\r\n").context("an answer")?;
        let page: Value = serde_json::from_str(body)?;
        let problems = page["problems"].as_array().context("problems")?.iter();
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        Ok(problems
            .map(|problem| format!("{}: {}", text(&problem["name"]), text(&problem["summary"])))
            .collect())
    }
}

fn host_of(daemon: &Daemon) -> &Host {
    daemon.seat().host().expect("a laboratory")
}

/// Somebody else's program.
fn listen(host: &Host, port: u16) -> Result<TcpListener> {
    Ok(host.within(|| TcpListener::bind(SocketAddr::from(([0, 0, 0, 0], port))))??)
}
