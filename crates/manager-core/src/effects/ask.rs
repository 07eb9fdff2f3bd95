//! A client's request while the manager works on it.

use model::{
    access::identity::Identity,
    audit,
    audit::{About, Note, Origin, Verdict},
    id::{MemberId, RequestId},
    request::{Consistency, Request},
};

/// One request, as it was asked.
#[derive(Debug, Clone)]
pub(crate) struct Ask {
    pub(crate) handle: u64,
    pub(crate) identity: Identity,
    pub(crate) request_id: Option<RequestId>,
    pub(crate) consistency: Consistency,
    pub(crate) request: Request,
    /// Only what it would do is asked.
    pub(crate) is_preview: bool,
    pub(crate) origin: Origin,
}

/// What is told of a request that is refused.
#[derive(Debug, Clone)]
pub(crate) struct Asked {
    pub(crate) handle: u64,
    pub(crate) identity: Identity,
    pub(crate) request_id: Option<RequestId>,
    pub(crate) origin: Origin,
    /// `None` for a read or a dry run, which are not recorded.
    pub(crate) about: Option<About>,
}

impl Asked {
    pub(crate) fn of(ask: &Ask) -> Self {
        Self {
            handle: ask.handle,
            identity: ask.identity.clone(),
            request_id: ask.request_id,
            origin: ask.origin.clone(),
            about: audit::about::about(&ask.request).filter(|_| !ask.is_preview),
        }
    }

    /// What is told of somebody whom a manager refused before there was a request.
    pub(crate) fn at(handle: u64, manager: MemberId, who: Identity, source: String) -> Self {
        Self {
            handle,
            identity: who,
            request_id: None,
            origin: Origin::new(Some(source), None),
            about: Some(About::new("connect", "manager", manager)),
        }
    }

    /// The note of how it ended; `None` when there is to be none.
    pub(crate) fn note(&self, verdict: Verdict, reason: String) -> Option<Note> {
        let (who, origin) = (audit::holder(&self.identity), self.origin.clone());
        let about = self.about.clone()?;
        Some(Note { who, origin, request: self.request_id, about, verdict, reason })
    }
}
