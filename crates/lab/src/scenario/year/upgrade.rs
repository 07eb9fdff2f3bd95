//! The upgrade from the previous release, in which one node stays behind for its beam time.
//!
//! That node has the database, so its lease is renewed by every combination of versions: old agent
//! with old, mixed and new managers, and then across the agent's own upgrade.

use anyhow::{Context, Result, ensure};
use tests::cluster::containers::{self, Container};
use tests::cluster::view::Task;
use tests::hosts::Host;
use tests::image::{MIMIC_1, MIMIC_PORT};
use tests::site::{PATIENCE, PREVIOUS, version};
use tests::wait;

use super::super::events::Figure;
use super::acts::untouched;
use super::{LOOK, MANAGERS, Stage, database};

/// Argument: a version. A manager of any other version starts, works for a second, and fails.
const FAILS: &str = r#"
mkdir -p /run/systemd/system/orch-manager.service.d
cat > /run/systemd/system/orch-manager.service.d/fails.conf <<END
[Service]
ExecStartPost=sh -c 'orch-manager --version | grep -q $1 || { sleep 1; exit 1; }'
END
"#;

/// A service with one replica on a given node, in a network and with a published port.
#[derive(Clone, Copy)]
struct Pinned {
    name: &'static str,
    port: u16,
}

/// Runs on the frozen node since before the upgrade.
const DETECTOR: Pinned = Pinned { name: "detector", port: 8081 };
/// Is created on an upgraded node while the frozen node is outdated.
const ARCHIVE: Pinned = Pinned { name: "archive", port: 8082 };
/// Is created for the frozen node while that node is outdated.
const ANALYSIS: Pinned = Pinned { name: "analysis", port: 8083 };
const NETWORK: &str = "beamline";

/// Starts the services of the node that will be frozen, with the previous release.
pub fn prepare(stage: &Stage) -> Result<()> {
    let node = frozen_node(stage);
    stage.ok_with_previous(&format!("network create {NETWORK}"))?;
    stage.ok_with_previous(&DETECTOR.create(node, ""))?;
    database::create(stage, node)
}

/// The first manager does not stay up with the new version, and the previous version continues
/// with what the new one has written.
pub fn failed(stage: &Stage) -> Result<Vec<Figure>> {
    let Stage { site, old, new, .. } = stage;
    let on_managers = |script| {
        let managers = &site.lab().hosts()[..MANAGERS];
        managers.iter().try_for_each(|host| site.sh(host, script, &[PREVIOUS.0], "").map(drop))
    };
    on_managers(FAILS)?;
    undisturbed(stage, "back after", || {
        let said = site.say(new, &["upgrade"])?;
        ensure!(said.code == 1 && said.out.contains("the program of before runs again"), "{}", said.all());
        on_managers("rm -r /run/systemd/system/orch-manager.service.d")?;
        site.wait_voters(old, MANAGERS)
    })
}

/// The frozen node keeps the previous version. It gets no new task, and everything else works.
pub fn all_but_frozen_node(stage: &Stage) -> Result<Vec<Figure>> {
    let node = frozen_node(stage);
    stage.ok_with_previous(&format!("node update --label-add beamline=id30 {}", node.name()))?;
    stage.ok_with_previous("freeze set id30 --nodes beamline=id30 --for 1h --reason MX-1")?;
    database::while_inserting(stage, || {
        let others = || -> Result<Vec<String>> {
            let detector = running(node, DETECTOR.name)?.id;
            let all = stage.site.containers(stage.nodes())?;
            Ok(all.into_iter().filter(|container| !container.starts_with(&detector)).collect())
        };
        let before = others()?;
        let figures = untouched(stage, "upgraded in", || stage.install("upgrade").map(drop))?;
        let (members, nodes) = stage.site.versions(&stage.new)?;
        let previous = |versions: &[String]| versions.iter().filter(|has| *has == PREVIOUS.0).count();
        ensure!((previous(&members), previous(&nodes)) == (0, 1), "{members:?} {nodes:?}");
        ensure_outdated(stage, &[node.name()])?;

        stage.ok(&ANALYSIS.create(node, "--detach"))?;
        ensure_pending(stage)?;
        stage.ok(&ARCHIVE.create(&stage.nodes()[1], ""))?;
        ensure_routes(stage)?;
        ensure_restart(stage)?;
        ensure_routes(stage)?;
        ensure_stop(stage)?;

        // The node's version holds the task back, and not the freeze.
        stage.ok("freeze rm id30")?;
        database::outlive_lease(node)?;
        ensure_pending(stage)?;
        let after = stage.site.containers(stage.nodes())?;
        let stopped: Vec<_> = before.iter().filter(|container| !after.contains(container)).collect();
        ensure!(stopped.is_empty(), "containers were stopped or restarted: {stopped:?}");
        Ok(figures)
    })
}

/// After the freeze a second upgrade brings the node up to date, and the node takes tasks again.
pub fn remaining_node(stage: &Stage) -> Result<Vec<Figure>> {
    let figures = undisturbed(stage, "upgraded and one lease over after", || {
        stage.install("upgrade")?;
        let (members, nodes) = stage.site.versions(&stage.new)?;
        ensure!(members.iter().chain(&nodes).all(|has| *has == version(0)), "{members:?} {nodes:?}");
        ensure_outdated(stage, &[])?;
        wait_published(stage, &stage.nodes()[1], ANALYSIS)?;
        running(frozen_node(stage), ANALYSIS.name)?;
        database::outlive_lease(frozen_node(stage))
    })?;
    stage.ok(&format!("service rm {} {}", ANALYSIS.name, ARCHIVE.name))?;
    database::remove(stage)?;
    Ok(figures)
}

/// The previous release's `orchctl upgrade` is refused before anything is written.
pub fn downgrade(stage: &Stage) -> Result<Vec<Figure>> {
    let said = stage.site.say(&stage.old, &["upgrade"])?;
    ensure!(said.code == 2 && said.err.contains("Nothing was changed"), "{}", said.all());
    Ok(Vec::new())
}

impl Pinned {
    /// The `orchctl` command line that creates the service.
    fn create(self, node: &Host, flags: &str) -> String {
        format!(
            "service create --name {} --constraint node.hostname=={} --network {NETWORK} \
             --publish published={},target={MIMIC_PORT},http --restart-delay 0s {flags} --pull never {MIMIC_1}",
            self.name,
            node.name(),
            self.port
        )
    }
}

fn frozen_node(stage: &Stage) -> &Host {
    &stage.nodes()[0]
}

/// Times work during which no container may stop and no insert into the database may fail.
fn undisturbed(stage: &Stage, what: &str, work: impl FnOnce() -> Result<()>) -> Result<Vec<Figure>> {
    database::while_inserting(stage, || untouched(stage, what, work))
}

/// Exactly these nodes are shown as outdated, in the JSON and in the table of `node ls`.
fn ensure_outdated(stage: &Stage, expected: &[&str]) -> Result<()> {
    let views = stage.site.json(&stage.new, &["node", "ls"])?;
    let outdated =
        views.as_array().context("a list of nodes")?.iter().filter(|view| view["outdated"] == true);
    let names: Vec<&str> = outdated.filter_map(|view| view["node"]["facts"]["hostname"].as_str()).collect();
    ensure!(names == expected, "outdated nodes are {names:?}, expected {expected:?}");
    let table = stage.ok("node ls")?;
    for node in stage.nodes().iter().map(Host::name) {
        let row = table.lines().find(|row| row.split_whitespace().any(|cell| cell == node));
        let is_marked = row.is_some_and(|row| row.contains("outdated"));
        ensure!(is_marked == expected.contains(&node), "node {node} is shown wrongly:\n{table}");
    }
    Ok(())
}

/// The scheduler has refused the outdated node for [`ANALYSIS`], and says why.
fn ensure_pending(stage: &Stage) -> Result<()> {
    let task = || Task::read(&stage.site.json(&stage.new, &["ps", "--service", ANALYSIS.name])?[0]);
    let decided = || task().ok().filter(|task| !task.node.is_empty() || !task.message.is_empty());
    let task = wait::until_every(LOOK, "the scheduler's decision", PATIENCE, decided)?;
    ensure!(task.node.is_empty(), "the outdated node got a new task: {task:?}");
    ensure!(task.message.contains("outdated"), "the task is pending for another reason: {task:?}");
    let created = containers::on(frozen_node(stage).engine(), ANALYSIS.name)?;
    ensure!(created.is_empty(), "the outdated node created a container: {created:?}");
    Ok(())
}

/// Published ports and names in the network lead to the outdated node, and from it.
fn ensure_routes(stage: &Stage) -> Result<()> {
    let outdated = (frozen_node(stage), DETECTOR);
    let upgraded = (&stage.nodes()[1], ARCHIVE);
    for ((node, client), (_, server)) in [(outdated, upgraded), (upgraded, outdated)] {
        wait_published(stage, node, server)?;
        let (container, address) = (running(node, client.name)?.id, format!("{}:{MIMIC_PORT}", server.name));
        let get = || node.engine().docker(&["exec", &container, "/mimic", "get", &address, "/version"]);
        wait::until_every(LOOK, &format!("{} to reach {address}", client.name), PATIENCE, || get().ok())
            .with_context(|| format!("{:?}", get()))?;
    }
    Ok(())
}

/// The outdated node restarts a container that is killed.
fn ensure_restart(stage: &Stage) -> Result<()> {
    let node = frozen_node(stage);
    let killed = running(node, DETECTOR.name)?;
    node.engine().kill_container(&killed.id)?;
    let successor = || running(node, DETECTOR.name).ok().filter(|container| container.id != killed.id);
    wait::until("the outdated node to restart a killed container", PATIENCE, successor)
        .map(drop)
        .with_context(|| stage.site.last_words())
}

/// The outdated node stops the container of a service that is removed.
fn ensure_stop(stage: &Stage) -> Result<()> {
    stage.ok(&format!("service rm {}", DETECTOR.name))?;
    let is_stopped = || {
        let found = containers::on(frozen_node(stage).engine(), DETECTOR.name);
        found.is_ok_and(|found| found.iter().all(|container| !container.running))
    };
    wait::until_true("the outdated node to stop a removed service", PATIENCE, is_stopped)
}

/// Waits until a service answers at its published port on a node.
fn wait_published(stage: &Stage, node: &Host, service: Pinned) -> Result<()> {
    let get = || stage.site.lab().host(0).get((node.address(), service.port), "/version");
    let what = format!("service {} to answer on node {}", service.name, node.name());
    wait::until_true(&what, PATIENCE, || get().is_ok_and(|answer| answer.status == 200))
        .with_context(|| format!("{:?}\n{}", get(), stage.site.last_words()))
}

fn running(node: &Host, service: &str) -> Result<Container> {
    let found = containers::on(node.engine(), service)?.into_iter().find(|container| container.running);
    found.with_context(|| format!("service {service} has no running container on node {}", node.name()))
}
