//! Upgrades: in some worlds all daemons begin with the previous release.
//!
//! Some seconds into the faults the managers are restarted as the current release, one after the
//! other, and changes pause meanwhile. Most agents stay outdated until the faults end; then all are
//! upgraded, and the cluster must converge. A newer manager's state has a field that an older one does
//! not know, so their hashes differ at every entry.

use crate::{
    queue::{SEC, Time},
    rng::SimRng,
    world::{Phase, World},
};

/// In worlds of one version.
pub(crate) const USUAL: &str = "sim";
const OLDER: &str = "0.3.0-sim-1";
const NEWER: &str = "0.4.0-sim-2";
/// Of a thousand restarts of an older agent, this many are upgrades.
const AGENT_UPGRADES: u32 = 150;

/// Who is upgraded when.
pub(crate) struct Versions {
    mixed: bool,
    rng: SimRng,
    /// When the next manager is restarted, counted from the beginning of the faults.
    next_step: Time,
    /// The upgrade has begun: a manager that starts has the new version.
    is_upgrading: bool,
}

impl Versions {
    pub(crate) fn new(mixed: bool, mut rng: SimRng) -> Self {
        Self { mixed, next_step: rng.millis(3_000, 12_000), rng, is_upgrading: false }
    }
}

impl World {
    /// The version of a manager that starts.
    pub(crate) fn manager_version(&self) -> &'static str {
        match (self.versions.mixed, self.versions.is_upgrading) {
            (false, _) => USUAL,
            (true, false) => OLDER,
            (true, true) => NEWER,
        }
    }

    /// The version of a node's agent that starts.
    pub(crate) fn agent_version(&mut self, node: usize) -> &'static str {
        match self.phase {
            _ if !self.versions.mixed => USUAL,
            Phase::Setup => OLDER,
            Phase::Storm if !self.versions.rng.permille(AGENT_UPGRADES) => self.nodes[node].version,
            Phase::Storm | Phase::Calm(_) | Phase::Over => NEWER,
        }
    }

    /// Restarts the next older manager when its turn has come.
    pub(crate) fn upgrade_next_manager(&mut self) {
        let elapsed = self.now() - self.checks.began();
        if !self.versions.mixed || elapsed < self.versions.next_step {
            return;
        }
        self.versions.is_upgrading = true;
        let older = self.managers.iter().position(|host| host.version == OLDER && host.process.is_some());
        if let Some(manager) = older {
            self.versions.next_step = elapsed + SEC;
            self.checks.count("managers upgraded");
            self.restart_manager(manager);
        }
    }

    /// Stops every older agent. The end of the faults starts it with the new version.
    pub(crate) fn stop_older_agents(&mut self) {
        for node in 0..self.nodes.len() {
            if self.nodes[node].version == OLDER {
                self.checks.count("agents outdated until the end");
                self.crash_agent(node, "for its upgrade", true);
            }
        }
    }
}
