//! A MariaDB with a lease, and a client that inserts rows while the cluster is upgraded.
//!
//! The node stops a container whose lease is not renewed, so the database survives only if agents
//! and managers of both versions keep renewing the lease.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use tests::cluster::containers;
use tests::command::run;
use tests::hosts::Host;
use tests::site::PATIENCE;
use tests::wait;

use super::super::data::image::ARCHIVE;
use super::super::events::Figure;
use super::super::writer::{self, Writer};
use super::{LOOK, Stage};

const SERVICE: &str = "mariadb";
const PORT: u16 = 3306;
const PASSWORD: &str = "site-password";
/// Close to the shortest lease, so that even a short gap in the renewals stops the container.
const LEASE_S: u64 = 12;
const STOP_GRACE_S: u64 = 2;
/// A client waits so many seconds for an answer, and does not retry.
const TIMEOUT_S: &str = "10";

/// Starts the database on a node with the previous release's `orchctl`.
pub fn create(stage: &Stage, node: &Host) -> Result<()> {
    node.engine().load(&stage.database_images.join(ARCHIVE))?;
    let password = stage.site.lab().dir().join("db-password");
    std::fs::write(&password, PASSWORD)?;
    stage.ok_with_previous(&format!("secret create db-password {}", password.display()))?;
    stage.ok_with_previous(&format!(
        "service create --name {SERVICE} --constraint node.hostname=={} --secret db-password \
         --lease {LEASE_S}s --stop-grace-period {STOP_GRACE_S}s \
         --mount type=volume,src={SERVICE},dst=/var/lib/mysql --publish {PORT}:{PORT} \
         --probe-readiness tcp:{PORT},interval=1s --pull never orch/mariadb:1",
        node.name()
    ))?;
    let grant = format!("grant all on app.* to app identified by '{PASSWORD}'");
    let password = format!("--password={PASSWORD}");
    stage.site.ok(&stage.old, &["exec", SERVICE, "--", "mariadb", &password, "--execute", &grant])?;
    let answers = || stage.nodes().iter().all(|node| ask(stage, node, "select 1").is_ok()).then_some(());
    wait::until_every(LOOK, "the database to answer on every node", PATIENCE, answers)
}

/// Checks that the database runs for a whole lease from now, which takes renewals.
pub fn outlive_lease(node: &Host) -> Result<()> {
    let mut last = Ok(Vec::new());
    let runs = || {
        last = containers::on(node.engine(), SERVICE);
        last.as_ref().is_ok_and(|all| all.iter().any(|container| container.running))
    };
    let outlived = wait::steadily("the database runs", Duration::from_secs(LEASE_S), runs);
    outlived.map_err(|error| anyhow!("{error}; the engine lists {last:?}"))
}

/// Removes the database, which would keep its node from being drained.
pub fn remove(stage: &Stage) -> Result<()> {
    stage.ok(&format!("service rm {SERVICE}")).map(drop)
}

/// Runs `work` while a client inserts rows through each node in turn. Adds a figure that is missed
/// if an insert fails or an acknowledged row is absent afterwards.
pub fn while_inserting(stage: &Stage, work: impl FnOnce() -> Result<Vec<Figure>>) -> Result<Vec<Figure>> {
    let node = &stage.nodes()[0];
    let first: usize = ask(stage, node, "select coalesce(max(number), 0) + 1 from stored")?.parse()?;
    let images = stage.database_images.clone();
    let addresses: Vec<String> = stage.nodes().iter().map(|node| node.address().to_string()).collect();
    let began = Instant::now();
    let client = Writer::start_in(stage.site.lab(), move |index| {
        let insert = format!("insert into stored (number) values ({})", first + index);
        run(&mut statement(&images, &addresses[index % addresses.len()], &insert))
    });
    client.accepted(began, PATIENCE)?;
    let mut figures = work().map_err(|error| anyhow!("{error:#}\n{}", diagnosis(stage)))?;
    client.accepted(Instant::now(), PATIENCE).context("the database takes no more rows")?;
    let writes = client.writes();
    drop(client);

    let stored = ask(stage, node, "select number from stored")?;
    let stored: BTreeSet<usize> = stored.lines().map(str::parse).collect::<Result<_, _>>()?;
    let acknowledged = (first..).zip(&writes).filter(|(_, write)| write.answer.is_ok());
    let missing: Vec<usize> = acknowledged.map(|(row, _)| row).filter(|row| !stored.contains(row)).collect();
    ensure!(missing.is_empty(), "the database lost acknowledged rows {missing:?}");
    let failed = writer::lost(&writes);
    for (after, error) in failed.iter().take(5) {
        println!("    insert at {:.1} s: {error}", after.as_secs_f64());
    }
    let summary = format!("{} of {} inserts failed", failed.len(), writes.len());
    figures.push(Figure::judged(summary, failed.is_empty()));
    Ok(figures)
}

/// What explains a stopped container: the tasks, the nodes' state changes and the daemons' logs.
fn diagnosis(stage: &Stage) -> String {
    let lists =
        ["ps --all", "events --after 0.0 --filter kind=node"].map(|line| stage.ok(line).unwrap_or_default());
    format!("{}\n{}", lists.join("\n"), stage.site.last_words())
}

/// Runs a statement through a node's published port.
fn ask(stage: &Stage, node: &Host, sql: &str) -> Result<String> {
    let mut command = statement(&stage.database_images, &node.address().to_string(), sql);
    stage.site.lab().switch().within(|| run(&mut command))?
}

/// The image's own client, since the machine has none.
fn statement(images: &Path, address: &str, sql: &str) -> Command {
    let mut command = Command::new("timeout");
    command.args([TIMEOUT_S, "chroot"]).arg(images.join("root"));
    command.args(["mariadb", "--no-defaults", "--skip-column-names", "--user=app", "--host", address]);
    command.args(["app", "--execute", sql]).env("MYSQL_PWD", PASSWORD);
    command
}
