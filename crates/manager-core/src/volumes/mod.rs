//! Work on the data of named volumes: backups, restores, moves and failovers.

pub(crate) mod backups;
pub(crate) mod changes;
pub(crate) mod data;
pub(crate) mod failovers;
mod hooks;
pub(crate) mod move_checks;
mod moves;
pub(crate) mod owners;
mod repositories;

use control::Fetch;
use model::{status::Message, time::Instant};

use crate::volumes::{backups::VolumePlans, moves::VolumeMoves};

#[derive(Default)]
pub(crate) struct Volumes {
    lead: Option<Lead>,
}

/// State that only a leader has.
#[derive(Default)]
struct Lead {
    volume_plans: VolumePlans,
    volume_moves: VolumeMoves,
}

impl Volumes {
    pub(crate) fn begin_lead(&mut self) {
        self.lead = Some(Lead::default());
    }

    pub(crate) fn end_lead(&mut self) {
        self.lead = None;
    }

    pub(crate) fn leader_deadline(&self) -> Option<Instant> {
        let lead = self.lead.as_ref()?;
        lead.volume_plans.next_deadline().into_iter().chain(lead.volume_moves.next_deadline()).min()
    }

    /// The images that moves wait for on their target nodes.
    pub(crate) fn open_fetches(&self) -> impl Iterator<Item = Fetch> {
        self.lead.iter().flat_map(|lead| lead.volume_moves.fetches())
    }

    pub(crate) fn on_fetched(&mut self, fetch: &Fetch, outcome: &Result<(), Message>, now: Instant) {
        if let Some(lead) = &mut self.lead {
            lead.volume_moves.fetched(fetch, outcome, now);
        }
    }

    pub(crate) fn on_fetch_delayed(&mut self, fetch: &Fetch, why: &str) {
        if let Some(lead) = &mut self.lead {
            lead.volume_moves.fetch_delayed(fetch, why);
        }
    }
}
