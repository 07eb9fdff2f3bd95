//! The requests that clients wait for, with their deadlines.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use model::{
    message,
    request::{ApiError, ErrorCode, Reply},
    time::Instant,
};

use crate::{Action, effects::Effects};

/// Values by the handle of a request.
pub(crate) type ByHandle<T> = BTreeMap<u64, T>;

#[derive(Default)]
pub(crate) struct OpenRequests {
    /// Deadlines of open handles; `None` for a stream, which has none.
    open: ByHandle<Option<Instant>>,
    deadlines: BTreeSet<(Instant, u64)>,
}

/// A client that names no deadline waits so long.
const DEADLINE: Duration = Duration::from_secs(30);

/// Handles open at once, watches included: each costs a few hundred bytes, and a client that is refused retries.
const MAX_OPEN: usize = 16_384;

impl Effects {
    /// Begins to track a request. Returns false after refusing it, if too many are open.
    pub(crate) fn open_request(&mut self, handle: u64, now: Instant, deadline: Option<Duration>) -> bool {
        if self.requests.open.len() >= MAX_OPEN {
            let message = message!(TooManyRequests { max: MAX_OPEN });
            let result = Err(ApiError::new(ErrorCode::Exhausted, message));
            self.act(Action::Reply { handle, result, more: false });
            return false;
        }
        let at = now + deadline.unwrap_or(DEADLINE);
        self.requests.open.insert(handle, Some(at));
        self.requests.deadlines.insert((at, handle));
        true
    }

    pub(crate) fn is_open(&self, handle: u64) -> bool {
        self.requests.open.contains_key(&handle)
    }

    pub(crate) fn request_deadline(&self, handle: u64) -> Option<Instant> {
        *self.requests.open.get(&handle)?
    }

    pub(crate) fn next_request_deadline(&self) -> Option<Instant> {
        self.requests.deadlines.first().map(|(at, _)| *at)
    }

    /// Lets a stream stay open for as long as its client wants.
    pub(crate) fn lift_deadline(&mut self, handle: u64) {
        if let Some(at) = self.requests.open.get_mut(&handle).and_then(Option::take) {
            self.requests.deadlines.remove(&(at, handle));
        }
    }

    /// Forgets a request without a reply. Returns whether the request was open.
    pub(crate) fn close_request(&mut self, handle: u64) -> bool {
        self.execs.remove(handle);
        let Some(deadline) = self.requests.open.remove(&handle) else { return false };
        if let Some(at) = deadline {
            self.requests.deadlines.remove(&(at, handle));
        }
        true
    }

    /// Sends the last reply to a request, if its client still waits.
    pub(crate) fn reply(&mut self, handle: u64, result: Result<Reply, ApiError>) {
        if self.close_request(handle) {
            self.act(Action::Reply { handle, result, more: false });
        }
    }

    pub(crate) fn expire_requests(&mut self, now: Instant) {
        while let Some((_, handle)) = self.requests.deadlines.first().copied().filter(|(at, _)| *at <= now) {
            self.reply(handle, Err(ApiError::new(ErrorCode::Deadline, message!(DeadlineExceeded))));
        }
    }
}
