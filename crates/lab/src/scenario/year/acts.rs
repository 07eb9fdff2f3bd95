//! What the administrator does, one command each.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use model::request::Request;
use model::service::{Mode, ServiceSpec};
use tests::client::{Client, block_on};
use tests::hosts::Host;
use tests::image::MIMIC_1;
use tests::site::PATIENCE;
use tests::small_disk::SmallDisk;

use super::super::events::{Figure, timed};
use super::{MANAGERS, SERVICE, Stage, images, start_engine};

pub type Act = fn(&Stage) -> Result<Vec<Figure>>;

/// Prints the agent's resident kB, and the milliseconds of processor time that it takes in 20 s.
const USAGE: &str = r#"
cd /proc/$(systemctl show --property MainPID --value orch-agent)
used() { awk '{ print ($14 + $15) * 10 }' stat; }
before=$(used); sleep 20
echo $(awk '/^VmRSS/ { print $2 }' status) $(($(used) - before))
"#;
/// Services in the backup, and the mark for their restore.
const SERVICES: usize = 1_000;
const RESTORED_WITHIN: Duration = Duration::from_secs(60);

/// How long some work takes, in which no container may end or be started anew.
pub fn untouched(stage: &Stage, what: &str, work: impl FnOnce() -> Result<()>) -> Result<Vec<Figure>> {
    let before = stage.site.containers(stage.nodes())?;
    let took = Figure::new(what, timed(work)?);
    let after = stage.site.containers(stage.nodes())?;
    let touched = before.iter().filter(|container| !after.contains(container)).count();
    Ok(vec![took, Figure::judged(format!("{touched} containers touched"), touched == 0)])
}

/// Every machine is emptied, patched and rebooted in turn.
pub fn patch_day(stage: &Stage) -> Result<Vec<Figure>> {
    let Stage { site, new, .. } = stage;
    site.lab().hosts().iter().try_for_each(|host| site.let_reboot(host))?;
    let took = timed(|| {
        // The command runs on the first host, and leaves that one's reboot to another machine.
        let own = site.lab().host(0).name();
        let said = site.say(new, &["node", "maintain", "--all", "--run", "true", "--reboot"])?;
        let left: Vec<&str> = said.out.lines().filter(|it| !it.ends_with("patched and rebooted")).collect();
        let is_due = format!("{own}: its reboot is still due");
        ensure!(said.code == 1 && matches!(left[..], [line] if line.starts_with(&is_due)), "{}", said.all());
        let (config, programs) = (site.config().to_string_lossy(), new.to_string_lossy());
        let script = "ORCH_CONFIG=$1 $2/orchctl node maintain $3 --reboot";
        site.sh(site.lab().host(1), script, &[&config, &programs, own], "")
    })?;
    Ok(vec![Figure::new("patched in", took)])
}

/// A manager comes back with an empty disk.
pub fn disk_replaced(stage: &Stage) -> Result<Vec<Figure>> {
    let Stage { site, new, .. } = stage;
    let host = follower(stage)?;
    site.sh(host, "systemctl stop orch-manager && rm -r /var/lib/orch-manager", &[], "")?;
    let other = site.lab().hosts()[..MANAGERS].iter().find(|other| other.name() != host.name());
    let other = other.context("another manager")?.address().to_string();
    let took = timed(|| {
        site.join_manager(new, &other, host)?;
        site.wait_voters(new, MANAGERS)
    })?;
    Ok(vec![Figure::new("votes again after", took)])
}

/// The power of the whole site fails. Nobody types anything afterwards.
pub fn all_off(stage: &Stage) -> Result<Vec<Figure>> {
    let Stage { site, new, .. } = stage;
    site.power_cut()?;
    let began = Instant::now();
    stage.nodes().iter().try_for_each(Host::start_engine_as_usual)?;
    site.wait_voters(new, MANAGERS)?;
    stage.wait_healthy()?;
    Ok(vec![Figure::new("normal after", began.elapsed())])
}

/// Hosts with nothing but an engine become nodes; what an agent with a replica takes of one.
pub fn workstations(stage: &Stage) -> Result<Vec<Figure>> {
    let hosts = stage.workstations();
    let small = hosts[0].disk().join("docker");
    std::fs::create_dir_all(&small)?;
    SmallDisk::under(&hosts[0], &small, images::SMALL_DISK)?;
    hosts.iter().try_for_each(start_engine)?;
    let names: Vec<&str> = hosts.iter().map(Host::name).collect();
    let took = timed(|| stage.install(&format!("node install --class workstation {}", names.join(" "))))?;
    stage.ok(&format!(
        "service create --name viewer --constraint node.hostname=={} --pull never {MIMIC_1}",
        names[1]
    ))?;
    let said = stage.site.sh(&hosts[1], USAGE, &[], "")?;
    let (memory, time) = said.trim().split_once(' ').context("two numbers")?;
    let (memory, share) = (memory.parse::<f64>()? * 1_024.0 / 1e6, time.parse::<f64>()? / 200.0);
    let told = format!("an agent takes {memory:.1} MB (at most 30) and {share:.2} % of a core (at most 1)");
    let is_right = !stage.is_optimised || memory < 30.0 && share < 1.0;
    Ok(vec![Figure::new("installed in", took), Figure::judged(told, is_right)])
}

/// All managers are gone. A spare machine gets the package, the address of one of them and a backup.
pub fn restore(stage: &Stage) -> Result<Vec<Figure>> {
    let (site, hosts) = (&stage.site, stage.site.lab().hosts());
    let (spare, address) = (hosts.last().context("a host")?, hosts[1].address().to_string());
    site.lab().uplink()?;
    block_on(declare(&Client::of(site.config(), &format!("{address}:7420"))?))?;
    let (file, phrase) = (site.lab().dir().join("orch.age").display().to_string(), "known to the admins\n");
    let [programs, config] = [&stage.new, site.config()].map(|path| path.display().to_string());
    let backup = r#"ORCH_CONFIG=$2 "$1/orchctl" backup --password-stdin "$3""#;
    site.sh(&hosts[0], backup, &[&programs, &config, &file], phrase)?;
    let services = stage.ok("service ls --quiet")?;
    // The administrator sits at the first one.
    site.sh(&hosts[0], "systemctl stop orch-manager", &[], "")?;
    hosts[1..MANAGERS].iter().try_for_each(Host::power_off)?;
    site.sh(spare, "ip address add $1/24 dev eth0", &[&address], "")?;
    // They would send to the former machine's network card for up to a minute.
    for host in stage.nodes().iter().chain([&hosts[0]]) {
        site.sh(host, "ip neighbour flush to $1", &[&address], "")?;
    }
    let packages = stage.packages.as_deref().context("packages")?;
    let mut figures = untouched(stage, &format!("{SERVICES} services are back after"), || {
        let restore = r#"dpkg --install "$1"/orch-manager_*.deb </dev/null &&
            orch-manager restore "$2" --address $3 && systemctl enable --now orch-manager"#;
        site.sh(spare, restore, &[packages, &file, &address], phrase)?;
        site.wait_voters(&stage.new, 1)?;
        ensure!(stage.ok("service ls --quiet")? == services, "it has other services than before");
        stage.ok("manager confirm-restore --keep-credentials")?;
        // Nodes have found it when they do what it says.
        stage.ok(&format!("scale {SERVICE}={}", 2 * stage.nodes().len())).map(drop)
    })?;
    let took = figures.remove(0).within(RESTORED_WITHIN);
    Ok([took].into_iter().chain(figures).collect())
}

/// Many services without replicas.
async fn declare(client: &Client) -> Result<()> {
    for number in 0..SERVICES {
        let mut spec =
            ServiceSpec { name: format!("s{number}"), mode: Mode::Replicated(0), ..ServiceSpec::default() };
        spec.template.container.image = MIMIC_1.into();
        client.call(&Request::CreateService(spec.into()), PATIENCE).await?;
    }
    Ok(())
}

/// A manager that does not lead.
fn follower(stage: &Stage) -> Result<&Host> {
    let members = stage.site.json(&stage.new, &["manager", "ls"])?;
    let leads = |host: &&Host| {
        let own = members.as_array().into_iter().flatten().find(|one| one["member"]["name"] == host.name());
        own.is_some_and(|one| one["leader"] == true)
    };
    let managers = &stage.site.lab().hosts()[..MANAGERS];
    managers.iter().rev().find(|host| !leads(host)).context("a manager that does not lead")
}
