//! Addresses outside the cluster that services need: the leader connects to each now and then, and
//! notes in the log when one can no longer be reached, or can again.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use model::{command::Command, time::Instant, traffic::external::address_of};

use crate::{
    Action,
    effects::{Effects, proposals::Purpose},
    raft::Raft,
    routing::Routing,
};

/// From one look to the next at an address that can be reached.
const WELL: Duration = Duration::from_secs(5);
/// At one that cannot, or has just been declared. One connection that fails may be chance.
const AWAY: Duration = Duration::from_secs(1);
/// Connections in a row that fail until an address counts as away.
const FAILURES: u32 = 2;

/// When to look at each address.
#[derive(Debug, Default)]
pub(crate) struct Externals {
    /// When the services were last asked for what they need.
    listed: Instant,
    looks: BTreeMap<String, Look>,
}

#[derive(Debug, Default)]
struct Look {
    /// `None` while the shell connects.
    at: Option<Instant>,
    failures: u32,
}

impl Externals {
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.looks.values().filter_map(|look| look.at).min()
    }
}

impl Routing {
    /// Connects to what is due.
    pub(crate) fn look_at_externals(&mut self, raft: &Raft, effects: &mut Effects) {
        let now = raft.now().mono;
        let Some(lead) = &mut self.lead else { return };
        let looks = &mut lead.externals.looks;
        if now.since(lead.externals.listed) >= AWAY {
            lead.externals.listed = now;
            let needs = raft.store().services().flat_map(|service| &service.spec.needs);
            let wanted: BTreeSet<&str> = needs.filter_map(|need| address_of(need)).collect();
            looks.retain(|address, _| wanted.contains(address.as_str()));
            for address in wanted {
                looks.entry(address.to_owned()).or_insert(Look { at: Some(now), failures: 0 });
            }
        }
        let due: Vec<String> = looks
            .iter_mut()
            .filter(|(_, look)| look.at.is_some_and(|at| at <= now))
            .map(|(address, look)| {
                look.at = None;
                address.clone()
            })
            .collect();
        due.into_iter().for_each(|address| effects.act(Action::Connect { address }));
    }

    /// The shell has connected to an address, or could not.
    pub(crate) fn on_external_checked(
        &mut self,
        raft: &Raft,
        effects: &mut Effects,
        address: String,
        outcome: Result<(), String>,
    ) {
        let now = raft.now().mono;
        let Some(look) = self.lead.as_mut().and_then(|lead| lead.externals.looks.get_mut(&address)) else {
            return;
        };
        look.failures = if outcome.is_ok() { 0 } else { look.failures.saturating_add(1) };
        look.at = Some(now + if outcome.is_ok() { WELL } else { AWAY });
        let is_sure = outcome.is_ok() || look.failures >= FAILURES;
        let problem = outcome.err().unwrap_or_default();
        let known = raft.store().external(&address);
        let is_known = known.is_some_and(|known| known.problem.is_empty() == problem.is_empty());
        if is_sure && !is_known {
            effects.propose_own(Command::NoteExternal { address, problem }, Purpose::Nobody);
        }
    }
}
