//! The managers of the cluster: who votes, who may join, who leads next, and where the peers are.

pub(crate) mod announcements;
mod joiners;
pub(crate) mod views;
pub(crate) mod voters;

use std::collections::BTreeSet;

use model::{id::MemberId, time::Instant};

use crate::members::{announcements::LastNotified, joiners::Joiners, voters::Transfer};

#[derive(Default)]
pub(crate) struct Members {
    transfer: Option<Transfer>,
    notified: LastNotified,
    lead: Option<Lead>,
}

/// State that only a leader has.
#[derive(Default)]
struct Lead {
    /// Members whose address or version is being recorded.
    about: BTreeSet<MemberId>,
    /// When to check the membership again: a learner catches up without any event.
    membership_at: Instant,
    joiners: Joiners,
}

impl Members {
    pub(crate) fn begin_lead(&mut self) {
        self.lead = Some(Lead::default());
    }

    pub(crate) fn end_lead(&mut self) {
        self.lead = None;
    }

    pub(crate) fn leader_deadline(&self) -> Option<Instant> {
        self.lead.as_ref().map(|lead| lead.membership_at)
    }
}
