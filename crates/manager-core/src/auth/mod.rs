//! Who a caller is, and whether the caller may make a request: users, deploy tokens and logins.
//! The rules of the roles are in [`access`](crate::access).

pub(crate) mod authorize;
pub(crate) mod deploy_tokens;
pub(crate) mod exchange;
pub(crate) mod logins;
pub(crate) mod users;

use model::time::Instant;

use crate::{auth::logins::Logins, effects::Effects};

#[derive(Default)]
pub(crate) struct Auth {
    lead: Option<Lead>,
}

/// State that only a leader has.
#[derive(Default)]
struct Lead {
    logins: Logins,
}

impl Auth {
    pub(crate) fn begin_lead(&mut self) {
        self.lead = Some(Lead::default());
    }

    pub(crate) fn leader_deadline(&self) -> Option<Instant> {
        self.lead.as_ref()?.logins.next_deadline()
    }

    pub(crate) fn end_lead(&mut self, effects: &mut Effects) {
        self.end_logins(effects);
        self.lead = None;
    }
}
