//! Images that managers want here before a task needs them.
//!
//! A look says whether the image and the paths to mount are there; an image that is not is pulled,
//! in turn with the tasks' pulls. A refusal that another try will not change is told and ends it;
//! everything else is told too, and tried for as long as the managers want it.

use std::{borrow::Cow, collections::BTreeMap};

use model::{
    id::TaskId,
    message,
    node::session::{AgentMessage, FetchWish},
    status::Message,
    time::Instant,
};

use crate::{
    action::Action,
    agent::{Agent, Owner},
    engine::{EngineCall, EngineError, EngineErrorKind, OpOutcome},
    prepare::{self, Image},
    pulls::{Begun, Given, PullDecision},
};

/// Wishes at a time; managers have as many rollouts under way on one node at most.
const MAX_FETCHES: usize = 64;
/// A login may be on its way to the registry, or another image on its way out; then a refusal is
/// one.
const MAX_REFUSALS: u32 = 2;

/// One wish and how far it came.
#[derive(Debug)]
pub(crate) struct Fetching {
    wish: FetchWish,
    /// The engine said that it does not have it.
    missing: bool,
    op: Option<u64>,
    /// How the last pull began.
    begun: Begun,
    failures: u32,
    /// Failures that only a person's doing would change.
    refusals: u32,
    retry_at: Option<Instant>,
    /// Why it takes longer, once the last try failed.
    delayed: Option<String>,
    outcome: Option<Result<(), Message>>,
}

impl Fetching {
    fn new(wish: FetchWish) -> Self {
        let missing = Image::wished(&wish).is_always_pulled() && wish.binds.is_empty();
        Self {
            wish,
            missing,
            op: None,
            begun: Begun::default(),
            failures: 0,
            refusals: 0,
            retry_at: None,
            delayed: None,
            outcome: None,
        }
    }

    /// Whether the image is here.
    pub(crate) fn has_come(&self) -> bool {
        self.outcome == Some(Ok(()))
    }

    /// Whether another try will not change it.
    fn lasts(&mut self, error: &EngineError) -> bool {
        if self.begun.explains(error) {
            return false;
        }
        match error.kind {
            EngineErrorKind::ImageMissing | EngineErrorKind::NotFound | EngineErrorKind::Invalid => true,
            EngineErrorKind::ImageDenied | EngineErrorKind::PullBlocked => {
                self.refusals += 1;
                self.refusals >= MAX_REFUSALS
            }
            _ => false,
        }
    }
}

/// Ports, times and ids differ from try to try.
fn says_the_same(one: &str, other: &str) -> bool {
    let is_plain = |word: &&str| !word.contains(|c: char| c.is_ascii_digit());
    one.split(' ').filter(is_plain).eq(other.split(' ').filter(is_plain))
}

/// All wishes, by name.
pub(crate) type Fetches = BTreeMap<TaskId, Fetching>;

impl Agent {
    /// The managers' whole list.
    pub(crate) fn fetch(&mut self, wishes: Vec<FetchWish>) {
        let mut old = std::mem::take(&mut self.fetches);
        for wish in wishes.into_iter().take(MAX_FETCHES) {
            let name = wish.fetch;
            let known = old.remove(&name).filter(|fetching| fetching.wish == wish);
            if let Some(outcome) = known.as_ref().and_then(|known| known.outcome.clone()) {
                self.tell_outcome(name, outcome);
            } else if let Some(why) = known.as_ref().and_then(|known| known.delayed.clone()) {
                self.tell_delay(name, why);
            }
            self.fetches.insert(name, known.unwrap_or_else(|| Fetching::new(wish)));
            self.dirty.insert(name);
        }
        for (name, fetching) in old {
            self.pulls.release(name);
            self.end_pull(name);
            if let Some(op) = fetching.op {
                self.ops.remove(&op);
                self.actions.push_back(Action::CancelEngine { op });
            }
        }
    }

    /// The next step of a fetch: a look, its turn, the manager's leave, the pull.
    pub(crate) fn step_fetch(&mut self, name: TaskId, now: Instant) {
        let Some(fetching) = self.fetches.get(&name) else { return };
        if fetching.op.is_some() || fetching.outcome.is_some() {
            return;
        }
        if !self.engine.is_ready() {
            // Others need its turn meanwhile; it lines up again when the engine is there.
            self.pulls.release(name);
            return self.end_pull(name);
        }
        if let Some(at) = fetching.retry_at.filter(|at| *at > now) {
            self.timers.insert((at, name));
            return;
        }
        let wanted = Image::wished(&fetching.wish);
        if !fetching.missing {
            let images = wanted.names().into_iter().map(Cow::into_owned).collect();
            let binds = fetching.wish.binds.clone();
            return self.call_for(name, EngineCall::FindImage { images, binds });
        }
        let Some(image) = wanted.pullable().map(Cow::into_owned) else {
            return self.fetched(name, Err(message!(FetchImpossible { why: wanted.why_not() })));
        };
        let service = fetching.wish.service;
        self.pulls.request(name, service, false);
        if !self.pulls.holds(name) {
            return;
        }
        match self.may_pull(name, &image, now) {
            PullDecision::Begin => {
                let (begun, Given { login, from }) = self.begin_pull(name);
                self.fetches.entry(name).and_modify(|fetching| fetching.begun = begun);
                self.call_for(name, EngineCall::Pull { image, login, from });
            }
            PullDecision::Wait(until, _) => {
                self.timers.insert((until, name));
            }
        }
    }

    fn call_for(&mut self, name: TaskId, call: EngineCall) {
        self.next_op += 1;
        let op = self.next_op;
        self.fetches.entry(name).and_modify(|fetching| fetching.op = Some(op));
        self.ops.insert(op, Owner::Fetch(name));
        self.actions.push_back(Action::Engine { op, call });
    }

    /// The engine answered.
    pub(crate) fn fetch_answered(
        &mut self,
        name: TaskId,
        outcome: Result<OpOutcome, EngineError>,
        now: Instant,
    ) {
        let Some(fetching) = self.fetches.get_mut(&name) else { return };
        fetching.op = None;
        let looked = !fetching.missing;
        match outcome {
            Ok(OpOutcome::Found(found)) if !found || Image::wished(&fetching.wish).is_always_pulled() => {
                fetching.missing = true;
            }
            Ok(_) => return self.fetched(name, Ok(())),
            Err(error) => {
                fetching.failures += 1;
                let lasting = matches!(
                    error.kind,
                    EngineErrorKind::MountMissing
                        | EngineErrorKind::BindMissing
                        | EngineErrorKind::DeviceUnavailable
                ) || (!looked && fetching.lasts(&error));
                fetching.retry_at = Some(now + prepare::pull_pause(fetching.failures));
                if lasting {
                    return self.fetched(name, Err(error.to_message()));
                }
                if fetching.delayed.as_ref().is_none_or(|told| !says_the_same(told, &error.message)) {
                    fetching.delayed = Some(error.message.clone());
                    self.tell_delay(name, error.message);
                }
                self.pulls.release(name);
                self.end_pull(name);
            }
        }
        self.dirty.insert(name);
    }

    fn tell_outcome(&mut self, fetch: TaskId, outcome: Result<(), Message>) {
        let why = Message::from(outcome.as_ref().err());
        self.tell(AgentMessage::Fetched { fetch, outcome: outcome.map_err(|why| why.to_string()), why });
    }

    fn tell_delay(&mut self, fetch: TaskId, why: String) {
        if self.session.open().is_some() {
            self.tell(AgentMessage::FetchDelayed { fetch, why });
        }
    }

    fn fetched(&mut self, name: TaskId, outcome: Result<(), Message>) {
        if let Some(fetching) = self.fetches.get_mut(&name) {
            fetching.outcome = Some(outcome.clone());
        }
        self.pulls.release(name);
        self.end_pull(name);
        self.tell_outcome(name, outcome);
    }
}
