//! Permits to pull: before an image is fetched the manager is asked, which knows how many pulls the
//! cluster bears and how to log in to the registry.
//!
//! Nothing waits for managers that are away: without a session, or without an answer within a bounded time, the node pulls with
//! what it has itself. A registry's refusal of such a pull says nothing, since the login that was missing may be the cluster's:
//! it is tried again for as long as nobody permitted it. A login lies here from the answer to the
//! end of the pull and nowhere else.

use std::{collections::BTreeMap, time::Duration};

use model::{
    id::TaskId,
    node::session::{AgentMessage, ImageSource},
    registry::Login,
    time::Instant,
};

use crate::{
    agent::Agent,
    engine::{EngineError, EngineErrorKind},
    fetch::Fetching,
};

/// A manager answers at once; one that has just gone has a successor by then.
const ANSWER: Duration = Duration::from_secs(5);
/// So long a pull waits for its turn in the cluster, then it begins all the same: a bound that is lost somewhere must stop nobody.
const TURN: Duration = Duration::from_secs(1_800);

/// What became of the question.
#[derive(Debug, Clone, PartialEq, Eq)]
enum PullPermit {
    /// Asked on this connection, if on any.
    Asked {
        connection: Option<u64>,
        until: Instant,
    },
    /// Others pull first.
    Queued {
        until: Instant,
    },
    Given(Given),
}

/// What a manager gives with its permit.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Given {
    /// How to log in at the registry, if the cluster has a login.
    pub(crate) login: Option<Login>,
    /// A node that has the image, if the manager knows one nearby.
    pub(crate) from: Option<ImageSource>,
}

/// Every pull that a manager was asked for and that has not ended, by its task.
#[derive(Debug, Default)]
pub(crate) struct PullPermits(BTreeMap<TaskId, PullPermit>);

/// Whether a pull may begin.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PullDecision {
    /// Now.
    Begin,
    /// Not before it is answered, or this time has come. True: others pull first.
    Wait(Instant, bool),
}

/// How a pull began.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Begun {
    /// A manager permitted it, with the login that the cluster has.
    WithPermit,
    /// Nobody answered: with what the node has itself. Where it is not known, a further try is the lesser evil.
    #[default]
    Alone,
}

impl Begun {
    /// Whether a registry's refusal may be for want of the cluster's login. Registries deny that there is what they do not show.
    pub(crate) fn explains(self, error: &EngineError) -> bool {
        let refused = matches!(
            error.kind,
            EngineErrorKind::ImageMissing | EngineErrorKind::ImageDenied | EngineErrorKind::NotFound
        );
        self == Self::Alone && refused
    }
}

impl PullPermits {
    /// What came with the permit, if it was given.
    fn given(&self, pull: TaskId) -> Option<Given> {
        match self.0.get(&pull) {
            Some(PullPermit::Given(given)) => Some(given.clone()),
            _ => None,
        }
    }

    /// The session is over: its answers will not come. The next one has a little time to give them.
    pub(crate) fn session_ended(&mut self, now: Instant) {
        for permit in self.0.values_mut() {
            // Each dial that comes to nothing ends one; the time runs on, or it would never come.
            if matches!(permit, PullPermit::Asked { connection: Some(_), .. } | PullPermit::Queued { .. }) {
                *permit = PullPermit::Asked { connection: None, until: now + ANSWER };
            }
        }
    }

    /// Those that nobody is asked for at the moment.
    pub(crate) fn unasked(&self) -> Vec<TaskId> {
        let unasked = |(pull, permit): (&TaskId, &PullPermit)| {
            matches!(permit, PullPermit::Asked { connection: None, .. }).then_some(*pull)
        };
        self.0.iter().filter_map(unasked).collect()
    }
}

impl Agent {
    /// Asks for a pull once, and says whether it may begin.
    pub(crate) fn may_pull(&mut self, pull: TaskId, image: &str, now: Instant) -> PullDecision {
        let open = self.session.open();
        match (self.pull_permits.0.get(&pull), open) {
            (Some(PullPermit::Given(_)), _) | (None, None) => return PullDecision::Begin,
            (Some(PullPermit::Asked { until, .. } | PullPermit::Queued { until }), _) if *until <= now => {
                return PullDecision::Begin;
            }
            (Some(PullPermit::Queued { until }), _) => return PullDecision::Wait(*until, true),
            (Some(PullPermit::Asked { connection: Some(_), until }), _)
            | (Some(PullPermit::Asked { until, .. }), None) => return PullDecision::Wait(*until, false),
            (None | Some(PullPermit::Asked { connection: None, .. }), Some(_)) => {}
        }
        self.tell(AgentMessage::PullWish { pull, image: image.to_owned() });
        let until = now + ANSWER;
        self.pull_permits.0.insert(pull, PullPermit::Asked { connection: open, until });
        PullDecision::Wait(until, false)
    }

    /// What a pull that begins now has from a manager.
    pub(crate) fn begin_pull(&self, pull: TaskId) -> (Begun, Given) {
        match self.pull_permits.given(pull) {
            Some(given) => (Begun::WithPermit, given),
            None => (Begun::Alone, Given::default()),
        }
    }

    /// The pull has ended, or is not wanted any more.
    pub(crate) fn end_pull(&mut self, pull: TaskId) {
        if self.pull_permits.0.remove(&pull).is_some() && self.session.open().is_some() {
            let came = self.tasks.get(&pull).is_some_and(|task| task.prepare.pulled)
                || self.fetches.get(&pull).is_some_and(Fetching::has_come);
            self.tell(AgentMessage::PullEnded { pull, came });
        }
    }

    pub(crate) fn pull_granted(&mut self, pull: TaskId, mut given: Given) {
        if given.from.is_some() {
            self.traffic.give_images();
        }
        given.from = given.from.filter(|source| source.node != self.node);
        match self.pull_permits.0.get_mut(&pull) {
            Some(permit) => {
                *permit = PullPermit::Given(given);
                self.dirty.insert(pull);
            }
            // It was not wanted any more when the answer came: the turn is somebody else's.
            None => self.tell(AgentMessage::PullEnded { pull, came: false }),
        }
    }

    pub(crate) fn pull_queued(&mut self, pull: TaskId, now: Instant) {
        if let Some(permit @ PullPermit::Asked { .. }) = self.pull_permits.0.get_mut(&pull) {
            *permit = PullPermit::Queued { until: now + TURN };
            self.dirty.insert(pull);
        }
    }
}
