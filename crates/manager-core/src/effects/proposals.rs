//! The way of a change: queued, stamped, proposed, and told when it is applied or lost.
//!
//! Group commit adapts by itself: while a write of entries is under way, new proposals wait in the queue and go out as
//! one batch when it is durable. An idle disk takes a proposal at once; a slow one gets larger batches. There is no timer.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use model::{
    access::{identity::Identity, share::Resource},
    audit::Origin,
    cluster::{Object, ObjectKind, backup::SealTo},
    command::{Command, Entry},
    id::{MemberId, NodeId, ServiceId, UserId},
    message,
    request::{ApiError, ErrorCode},
    service::item::ItemKind,
    time::ClusterTime,
};
use planted::Bug;
use proto::codec::Message as _;
use store::Counted;

use crate::effects::{Effects, Signal, ask::Asked, certificate_request::Issue, execs::Opening};

/// Clients' changes that wait or are on their way; beyond it a client is refused, because it would only wait longer.
const MAX_CLIENT_PROPOSALS: usize = 4_096;
/// Bytes of one entry: a message with it still fits the transport, and no spec comes near.
const MAX_ENTRY: usize = 1024 * 1024;
/// A stack's entry has its revision, the state to roll back to, its first steps and the values of its secrets.
const MAX_STACK_ENTRY: usize = 16 * MAX_ENTRY;
/// Entries of one batch, so that a batch is a step and not a pause. It also ends when it has as many
/// bytes as one entry may.
const MAX_BATCH: usize = 1_024;

/// Who waits for an entry.
#[derive(Debug, Clone)]
pub(crate) enum Purpose {
    /// A client.
    Client { handle: u64 },
    /// A client whose request names something that is not there: perhaps because its first attempt removed it. The
    /// entry finds out whether the request was applied; if not, this is the answer.
    Probe { handle: u64, refusal: Box<ApiError> },
    /// A join or a renewal.
    Issue(Box<Issue>),
    /// A client that changes a user: until it is applied, what that user asks waits.
    ChangeUser { handle: u64, user: UserId },
    /// A client whose declaration writes to these volumes, counts towards quotas, changes these
    /// subjects or holds these resources: until it is applied, the state shows none of that.
    Declare {
        /// `None`: the step of a stack's deployment, for which no client waits.
        handle: Option<u64>,
        volumes: Vec<String>,
        counted: Vec<Counted<'static>>,
        subjects: Vec<Subject>,
        holds: Vec<Resource>,
    },
    /// The control loop.
    Decide,
    /// An agent's registration.
    Register { node: NodeId },
    /// What an agent reported.
    Observe { node: NodeId },
    /// A node's facts.
    Facts { node: NodeId },
    /// A node's silence.
    Down { node: NodeId },
    /// A member's address or version.
    About { member: MemberId },
    /// A restore that a node has revealed.
    Restore,
    /// The data keys.
    Keys,
    /// How far a certificate has come.
    Certificate,
    /// How far a volume has come on its way to another node, or with a dump.
    VolumeMove,
    /// The state of a node's copy of a volume.
    VolumeLoss,
    /// A volume that makes room for others: until it is applied, a share of it waits.
    Forget(Resource),
    /// Nobody.
    Nobody,
    /// The audit.
    BeginAudit,
    /// Those who were refused.
    Note(Vec<Refused>),
    /// Who wants another leader, and which.
    Transfer { handle: u64, to: Option<MemberId> },
    /// Who runs a command, and where.
    Exec { handle: u64, opening: Box<Opening> },
    /// Who wants a backup, and who can open it.
    Backup { handle: u64, identity: Identity, to: SealTo },
}

impl Purpose {
    fn is_client(&self) -> bool {
        matches!(
            self,
            Self::Client { .. }
                | Self::Probe { .. }
                | Self::Issue(_)
                | Self::ChangeUser { .. }
                | Self::Declare { .. }
                | Self::Transfer { .. }
                | Self::Exec { .. }
                | Self::Backup { .. }
        )
    }
}

/// What the leader makes a command of as it is now: a second change has to wait until the first
/// one is applied, or it would undo that or be rejected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Subject {
    Settings,
    /// Any of them. No command is judged by policies that are about to change.
    Policies,
    /// Their addresses.
    Networks,
    Node(NodeId),
    Cron(String),
    Item(ItemKind, String),
    /// Its declaration or its rollout, not its count.
    Service(ServiceId),
    Stack(String),
}

impl Subject {
    pub(crate) fn of(command: &Command) -> Option<Self> {
        Some(match command {
            Command::SetSettings(_) => Self::Settings,
            Command::Put { object: Object::Policy(_), .. }
            | Command::Delete { kind: ObjectKind::Policy, .. } => Self::Policies,
            Command::CreateNetwork { .. } => Self::Networks,
            Command::UpdateNode { id, .. } => Self::Node(*id),
            Command::SetCron { spec, .. } => Self::Cron(spec.name.clone()),
            Command::UpdateItem { kind, name, .. } => Self::Item(*kind, name.clone()),
            Command::UpdateService { id, .. }
            | Command::RollbackService { id, .. }
            | Command::SteerRollout { id, .. } => Self::Service(*id),
            Command::Stack(change) => Self::Stack(change.name.clone()),
            _ => return None,
        })
    }
}

struct Queued {
    /// It gets its time when it is proposed.
    entry: Entry,
    purpose: Purpose,
}

pub(crate) struct InFlight {
    pub(crate) term: u64,
    pub(crate) purpose: Purpose,
}

/// What waits to be proposed, and what was proposed.
#[derive(Default)]
pub(crate) struct Proposals {
    queue: VecDeque<Queued>,
    flight: BTreeMap<u64, InFlight>,
    clients: usize,
}

impl Proposals {
    pub(crate) fn len(&self) -> usize {
        self.queue.len() + self.flight.len()
    }

    /// Whether a proposal waits to be handed to consensus.
    pub(crate) fn has_queued(&self) -> bool {
        !self.queue.is_empty()
    }

    /// Whether a change of the policies is not applied yet.
    pub(crate) fn changes_policies(&self) -> bool {
        self.has_no_change_of(&Subject::Policies).is_err() && !planted::is(Bug::PolicyNotAsked)
    }

    fn take(&mut self, index: u64) -> Option<InFlight> {
        let flight = self.flight.remove(&index)?;
        self.clients -= usize::from(flight.purpose.is_client());
        Some(flight)
    }

    /// Whether something of this purpose waits, or is on its way into the log.
    pub(crate) fn any(&self, is: impl Fn(&Purpose) -> bool) -> bool {
        self.purposes().any(is)
    }

    /// # Errors
    /// A change of it is not applied yet; clients ask again.
    pub(crate) fn has_no_change_of(&self, wanted: &Subject) -> Result<(), ApiError> {
        self.has_none(
            |purpose| matches!(purpose, Purpose::Declare { subjects, .. } if subjects.contains(wanted)),
        )
    }

    /// # Errors
    /// Its removal, or a cron that names it, is not applied yet; clients ask again.
    pub(crate) fn has_no_holder_of(&self, wanted: &Resource) -> Result<(), ApiError> {
        self.has_none(|purpose| match purpose {
            Purpose::Declare { holds, .. } => holds.contains(wanted),
            Purpose::Forget(volume) => volume == wanted,
            _ => false,
        })
    }

    fn has_none(&self, is: impl Fn(&Purpose) -> bool) -> Result<(), ApiError> {
        if !self.any(is) {
            return Ok(());
        }
        Err(ApiError::new(ErrorCode::Unavailable, message!(ChangeInProgress)))
    }

    /// Of all that is not applied yet, oldest first.
    pub(crate) fn purposes(&self) -> impl Iterator<Item = &Purpose> {
        let queued = self.queue.iter().map(|queued| &queued.purpose);
        self.flight.values().map(|flight| &flight.purpose).chain(queued)
    }

    /// Everything that waits, in order; nothing is left.
    fn drain(&mut self) -> Vec<Purpose> {
        self.clients = 0;
        let flight = std::mem::take(&mut self.flight).into_values().map(|flight| flight.purpose);
        flight.chain(std::mem::take(&mut self.queue).into_iter().map(|queued| queued.purpose)).collect()
    }
}

impl Effects {
    /// Queues a decision of the managers' own.
    pub(crate) fn propose_own(&mut self, command: Command, purpose: Purpose) {
        let actor = Identity::Manager(self.member);
        let (at, origin) = (ClusterTime::default(), Origin::default());
        self.enqueue(Entry { at, request: None, actor, command, origin, is_admitted: false }, purpose);
    }

    /// Queues a client's change.
    ///
    /// # Errors
    /// Too many wait already, or it is too large.
    pub(crate) fn propose_for(
        &mut self,
        asked: &Asked,
        command: Command,
        purpose: Purpose,
    ) -> Result<(), ApiError> {
        if self.proposals.clients >= MAX_CLIENT_PROPOSALS {
            let message = message!(TooManyChanges { max: MAX_CLIENT_PROPOSALS });
            return Err(ApiError::new(ErrorCode::Exhausted, message));
        }
        let Asked { identity, request_id, origin, .. } = asked;
        // These begin anew at each request, so each has a record; its note has the id.
        let begins_anew = matches!(purpose, Purpose::Exec { .. } | Purpose::Backup { .. });
        let (request, origin) = (request_id.filter(|_| !begins_anew), origin.clone());
        // Notes name who asked themselves, and may be of somebody who is not welcome.
        let actor = match command {
            Command::Audit(_) => Identity::Manager(self.member),
            _ => identity.clone(),
        };
        self.enqueue(
            Entry { at: ClusterTime::default(), request, actor, command, origin, is_admitted: false },
            purpose,
        );
        Ok(())
    }

    fn enqueue(&mut self, entry: Entry, purpose: Purpose) {
        self.proposals.clients += usize::from(purpose.is_client());
        self.proposals.queue.push_back(Queued { entry, purpose });
    }

    /// Hands the queued entries to `propose` as one batch, each completed by `stamp`. `propose`
    /// returns the index of the first entry and the term. Returns whether anything was proposed.
    pub(crate) fn propose_batch(
        &mut self,
        mut stamp: impl FnMut(&mut Entry),
        propose: impl FnOnce(Vec<Bytes>) -> Option<(u64, u64)>,
    ) -> bool {
        let (mut batch, mut taken, mut size) = (Vec::new(), Vec::new(), 0);
        while batch.len() < MAX_BATCH
            && size < MAX_ENTRY
            && let Some(Queued { mut entry, purpose }) = self.proposals.queue.pop_front()
        {
            stamp(&mut entry);
            let bytes = entry.to_bytes();
            let max = if matches!(entry.command, Command::Stack(_)) { MAX_STACK_ENTRY } else { MAX_ENTRY };
            if bytes.len() > max && purpose.is_client() {
                self.proposals.clients -= 1;
                let message = message!(ChangeTooLarge { bytes: bytes.len(), max });
                let error = Box::new(ApiError::new(ErrorCode::Invalid, message));
                self.signal(Signal::ProposalRefused { purpose: Box::new(purpose), error });
                continue;
            }
            size += bytes.len();
            batch.push(bytes);
            taken.push(Queued { entry, purpose });
        }
        if batch.is_empty() {
            return false;
        }
        let Some((first, term)) = propose(batch) else {
            // The lead is being handed over, or too many bytes are on their way: they go out later,
            // or are lost with the lead.
            taken.into_iter().rev().for_each(|again| self.proposals.queue.push_front(again));
            return false;
        };
        for (index, Queued { purpose, .. }) in (first..).zip(taken) {
            self.proposals.flight.insert(index, InFlight { term, purpose });
        }
        true
    }

    /// The proposal that this manager made for an index of the log.
    pub(crate) fn take_proposal(&mut self, index: u64) -> Option<InFlight> {
        self.proposals.take(index)
    }

    /// Gives up all proposals, and returns their purposes in order.
    pub(crate) fn drain_proposals(&mut self) -> Vec<Purpose> {
        self.proposals.drain()
    }
}

/// A refusal that is answered when its note is on record.
#[derive(Debug, Clone)]
pub(crate) struct Refused {
    /// One for each attempt of the request that waits.
    pub(crate) handles: Vec<u64>,
    pub(crate) error: ApiError,
}
