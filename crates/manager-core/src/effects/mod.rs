//! What a part of the manager can cause: actions of the shell, proposals for the log, replies to
//! clients, and signals to the parts above it.

pub(crate) mod ask;
pub(crate) mod certificate_request;
pub(crate) mod execs;
pub(crate) mod proposals;
pub(crate) mod requests;

use std::collections::VecDeque;

use control::IdSource;
use model::{
    id::{MemberId, NodeId},
    node::session::{AgentMessage, Fence},
    request::ApiError,
};
use rand_chacha::{
    ChaCha8Rng,
    rand_core::{Rng as _, SeedableRng as _},
};

use crate::{
    Action, Notice,
    effects::{
        ask::Ask,
        execs::{Execs, Running},
        proposals::{Proposals, Purpose},
        requests::OpenRequests,
    },
};

/// The outputs of all parts.
pub(crate) struct Effects {
    member: MemberId,
    rng: ChaCha8Rng,
    actions: VecDeque<Action>,
    signals: VecDeque<Signal>,
    halted: bool,
    proposals: Proposals,
    requests: OpenRequests,
    execs: Execs,
}

/// Something that has happened in one part and concerns a part that it cannot call. The loop
/// delivers it before the next input.
pub(crate) enum Signal {
    /// An agent was welcomed.
    SessionOpened { connection: u64, node: NodeId, fence: Fence },
    /// A connection of an agent has ended. `was_open`: the agent had been welcomed.
    SessionClosed { connection: u64, node: NodeId, was_open: bool },
    /// A message of an agent about images or traffic.
    AgentMessage { connection: u64, node: NodeId, message: Box<AgentMessage> },
    /// The state has all that a node has reported.
    NodeReported(NodeId),
    /// A registry could not even be asked.
    RegistryUnreachable { job: u64, why: String },
    /// A change that waited for a registry or a node can go on.
    Resume(Box<Ask>),
    /// A change that waited for a registry is refused.
    Refuse { ask: Box<Ask>, error: Box<ApiError> },
    /// A proposal was refused before it reached the log.
    ProposalRefused { purpose: Box<Purpose>, error: Box<ApiError> },
}

impl Effects {
    pub(crate) fn new(member: MemberId, seed: u64) -> Self {
        Self {
            member,
            rng: ChaCha8Rng::seed_from_u64(seed),
            actions: VecDeque::new(),
            signals: VecDeque::new(),
            halted: false,
            proposals: Proposals::default(),
            requests: OpenRequests::default(),
            execs: Execs::default(),
        }
    }

    pub(crate) fn act(&mut self, action: Action) {
        self.actions.push_back(action);
    }

    pub(crate) fn has_actions(&self) -> bool {
        !self.actions.is_empty()
    }

    pub(crate) fn next_action(&mut self) -> Option<Action> {
        self.actions.pop_front()
    }

    pub(crate) fn signal(&mut self, signal: Signal) {
        self.signals.push_back(signal);
    }

    pub(crate) fn next_signal(&mut self) -> Option<Signal> {
        self.signals.pop_front()
    }

    pub(crate) fn warn(&mut self, text: String) {
        self.act(Action::Notice(Notice { warning: true, text }));
    }

    pub(crate) fn notice(&mut self, text: String) {
        self.act(Action::Notice(Notice { warning: false, text }));
    }

    /// Stops the manager because of a fault.
    pub(crate) fn halt(&mut self, reason: String) {
        self.end(Action::Halt { reason });
    }

    /// Stops the manager after this action.
    pub(crate) fn end(&mut self, last: Action) {
        if !self.halted {
            self.halted = true;
            self.act(last);
        }
    }

    pub(crate) fn is_halted(&self) -> bool {
        self.halted
    }

    /// A random id, never zero.
    pub(crate) fn next_id(&mut self) -> u64 {
        self.rng.next_u64().max(1)
    }

    /// A random number, for jitter.
    pub(crate) fn random(&mut self) -> u32 {
        self.rng.next_u32()
    }

    /// The proposals that are not applied yet.
    pub(crate) fn proposals(&self) -> &Proposals {
        &self.proposals
    }

    /// The commands that clients run.
    pub(crate) fn execs(&self) -> &Execs {
        &self.execs
    }

    /// Records a command until its request ends.
    pub(crate) fn begin_running(&mut self, handle: u64, running: Running) {
        self.execs.insert(handle, running);
    }
}

/// Ids of new tasks come from the manager's seeded generator.
impl IdSource for Effects {
    fn next(&mut self) -> u64 {
        self.next_id()
    }
}
