//! The managers of the cluster: who votes, who may join, who leads next, and where the peers are.

pub(crate) mod announcements;
pub(crate) mod joiners;
pub(crate) mod views;
pub(crate) mod voters;

use std::collections::BTreeSet;

use model::{id::MemberId, time::Instant};

use crate::members::{announcements::LastNotified, joiners::Joiners, voters::Transfer};

#[derive(Default)]
pub(crate) struct Members {
    pub(crate) transfer: Option<Transfer>,
    pub(crate) notified: LastNotified,
    pub(crate) lead: Option<Lead>,
}

/// State that only a leader has.
#[derive(Default)]
pub(crate) struct Lead {
    /// Members whose address or version is being recorded.
    pub(crate) about: BTreeSet<MemberId>,
    /// When to check the membership again: a learner catches up without any event.
    pub(crate) membership_at: Instant,
    pub(crate) joiners: Joiners,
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
