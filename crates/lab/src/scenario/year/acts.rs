//! What the administrator does, one command each.

use std::time::Instant;

use anyhow::{Context, Result, ensure};
use tests::hosts::Host;
use tests::site::version;

use super::super::events::{Figure, timed};
use super::{MANAGERS, Stage};

pub type Act = fn(&Stage) -> Result<Vec<Figure>>;

/// To the new version everywhere; no container is started anew.
pub fn upgrade(stage: &Stage) -> Result<Vec<Figure>> {
    let Stage { site, new, .. } = stage;
    let before = site.containers(stage.nodes())?;
    let took = timed(|| site.ok(new, &["upgrade"]))?;
    let (members, nodes) = site.versions(new)?;
    ensure!(members.iter().chain(&nodes).all(|has| *has == version(1)), "{members:?} {nodes:?}");
    let touched = site.containers(stage.nodes())? != before;
    let touched = touched.then(|| Figure::wrong("containers were touched".to_owned()));
    Ok([Figure::new("upgraded in", took)].into_iter().chain(touched).collect())
}

/// Every machine is emptied, patched and rebooted in turn.
pub fn patch_day(stage: &Stage) -> Result<Vec<Figure>> {
    let Stage { site, new, .. } = stage;
    site.lab().hosts().iter().try_for_each(|host| site.let_reboot(host))?;
    let took = timed(|| site.ok(new, &["node", "maintain", "--all", "--run", "true", "--reboot"]))?;
    Ok(vec![Figure::new("patched in", took)])
}

/// Refused before anything is written.
pub fn downgrade(stage: &Stage) -> Result<Vec<Figure>> {
    let said = stage.site.say(&stage.old, &["upgrade"])?;
    ensure!(said.code == 2 && said.err.contains("Nothing was changed"), "{}", said.all());
    Ok(Vec::new())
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
