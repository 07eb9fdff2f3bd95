//! The way of a change: queued, stamped, proposed, and told when it is applied or lost.
//!
//! Group commit adapts by itself: while a write of entries is under way, new proposals wait in the queue and go out as
//! one batch when it is durable. An idle disk takes a proposal at once; a slow one gets larger batches. There is no timer.

use std::collections::{BTreeMap, VecDeque};

use model::{
    audit::Origin,
    backup::SealTo,
    command::{Answer, Command, Entry, Rejection},
    id::{MemberId, NodeId, ServiceId, UserId},
    identity::Identity,
    item::ItemKind,
    request::{ApiError, ErrorCode, Reply, Response},
    share::Resource,
    time::ClusterTime,
};
use proto::codec::Message as _;
use store::{Applied, Counted};

use model::message;
use planted::Bug;

use crate::{
    Manager,
    audit::{Asked, Refused},
    exec::Opening,
    issue::Issue,
};

/// Clients' changes that wait or are on their way; beyond it a client is refused, because it would only wait longer.
const MAX_CLIENT_PROPOSALS: usize = 4_096;
/// Bytes of one entry: a message with it still fits the transport, and no spec comes near.
const MAX_ENTRY: usize = 1024 * 1024;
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
    /// A client whose declaration writes to these volumes, counts towards quotas, changes this
    /// subject or holds these resources: until it is applied, the state shows none of that.
    Declare {
        handle: u64,
        volumes: Vec<String>,
        counted: Vec<Counted<'static>>,
        subject: Option<Subject>,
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
    /// Their addresses.
    Networks,
    Node(NodeId),
    Cron(String),
    Item(ItemKind, String),
    /// Its declaration or its rollout, not its count.
    Service(ServiceId),
}

impl Subject {
    pub(crate) fn of(command: &Command) -> Option<Self> {
        Some(match command {
            Command::SetSettings(_) => Self::Settings,
            Command::CreateNetwork { .. } => Self::Networks,
            Command::UpdateNode { id, .. } => Self::Node(*id),
            Command::SetCron { spec, .. } => Self::Cron(spec.name.clone()),
            Command::UpdateItem { kind, name, .. } => Self::Item(*kind, name.clone()),
            Command::UpdateService { id, .. }
            | Command::RollbackService { id, .. }
            | Command::SteerRollout { id, .. } => Self::Service(*id),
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

    pub(crate) fn take(&mut self, index: u64) -> Option<InFlight> {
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
        self.has_none(|purpose| matches!(purpose, Purpose::Declare { subject: Some(it), .. } if it == wanted))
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

impl Manager {
    /// Queues a decision of the managers' own.
    pub(crate) fn propose_own(&mut self, command: Command, purpose: Purpose) {
        let actor = Identity::Manager(self.config.member);
        let (at, origin) = (ClusterTime::default(), Origin::default());
        self.enqueue(Entry { at, request: None, actor, command, origin }, purpose);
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
            Command::Audit(_) => Identity::Manager(self.config.member),
            _ => identity.clone(),
        };
        self.enqueue(Entry { at: ClusterTime::default(), request, actor, command, origin }, purpose);
        Ok(())
    }

    fn enqueue(&mut self, entry: Entry, purpose: Purpose) {
        self.proposals.clients += usize::from(purpose.is_client());
        self.proposals.queue.push_back(Queued { entry, purpose });
    }

    /// Proposes what waits, unless a write of entries is under way. Says whether anything was proposed.
    pub(crate) fn flush_proposals(&mut self) -> bool {
        if !self.is_serving() || self.node.is_writing() {
            return false;
        }
        let (mut batch, mut taken, mut size) = (Vec::new(), Vec::new(), 0);
        while batch.len() < MAX_BATCH
            && size < MAX_ENTRY
            && let Some(Queued { mut entry, purpose }) = self.proposals.queue.pop_front()
        {
            entry.at = self.stamps.take(self.now);
            let bytes = entry.to_bytes();
            if bytes.len() > MAX_ENTRY && purpose.is_client() {
                self.proposals.clients -= 1;
                let message = message!(ChangeTooLarge { bytes: bytes.len(), max: MAX_ENTRY });
                self.answer_refused(purpose, ApiError::new(ErrorCode::Invalid, message));
                continue;
            }
            size += bytes.len();
            batch.push(bytes);
            taken.push(Queued { entry, purpose });
        }
        if batch.is_empty() {
            return false;
        }
        let Ok((first, term)) = self.node.propose(batch) else {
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

    /// Nothing that waits will be known to happen: this member does not lead any more.
    pub(crate) fn proposals_lost(&mut self) {
        if planted::is(Bug::TermCheckDropped) {
            return;
        }
        for purpose in self.proposals.drain() {
            self.on_lost(purpose);
        }
    }

    pub(crate) fn on_lost(&mut self, purpose: Purpose) {
        let message = message!(OutcomeUnknown);
        self.answer_refused(purpose, ApiError::new(ErrorCode::Unavailable, message));
    }

    fn answer_refused(&mut self, purpose: Purpose, error: ApiError) {
        match purpose {
            Purpose::Client { handle }
            | Purpose::Probe { handle, .. }
            | Purpose::ChangeUser { handle, .. }
            | Purpose::Declare { handle, .. }
            | Purpose::Transfer { handle, .. }
            | Purpose::Exec { handle, .. }
            | Purpose::Backup { handle, .. } => {
                self.reply(handle, Err(error));
            }
            Purpose::Issue(issue) => self.on_issue_refused(issue.handle, error),
            Purpose::Note(refused) => self.noting_lost(refused, &error),
            Purpose::Decide
            | Purpose::Register { .. }
            | Purpose::Observe { .. }
            | Purpose::Facts { .. }
            | Purpose::Down { .. }
            | Purpose::About { .. }
            | Purpose::Restore
            | Purpose::Keys
            | Purpose::Certificate
            | Purpose::VolumeMove
            | Purpose::VolumeLoss
            | Purpose::Forget(_)
            | Purpose::Nobody
            | Purpose::BeginAudit => {}
        }
    }

    /// An entry of ours is applied.
    pub(crate) fn on_applied(&mut self, purpose: Purpose, index: u64, entry: &Entry, applied: Applied) {
        match purpose {
            Purpose::Client { handle }
            | Purpose::ChangeUser { handle, .. }
            | Purpose::Declare { handle, .. } => {
                let result = applied.outcome.map_err(ApiError::from).map(|answer| changed(answer, index));
                self.reply(handle, result);
            }
            Purpose::Probe { handle, refusal } => {
                let result = match applied.outcome {
                    Ok(answer) if applied.replay => Ok(changed(answer, index)),
                    // The shell has made another attempt then, and only this answer leads to it.
                    Err(stale @ Rejection::Stale { .. }) if applied.replay => Err(stale.into()),
                    Ok(_) | Err(_) => Err(*refusal),
                };
                self.reply(handle, result);
            }
            Purpose::Issue(issue) => self.on_issue_applied(*issue, applied),
            Purpose::Decide => self.on_decided(&entry.command, &applied.rejected),
            Purpose::Register { node } => self.on_registered(node, applied.outcome),
            Purpose::Observe { node } => self.on_observed(node),
            Purpose::Facts { node } => self.on_facts_recorded(node),
            Purpose::Down { node } => self.on_down(node),
            Purpose::About { member } => self.on_about_recorded(member),
            Purpose::Restore => self.on_restore_recorded(),
            Purpose::Keys => self.on_key_step_applied(),
            Purpose::Certificate
            | Purpose::VolumeMove
            | Purpose::VolumeLoss
            | Purpose::Forget(_)
            | Purpose::Nobody => self.log_rejection(&entry.command, applied.outcome),
            Purpose::BeginAudit => {}
            Purpose::Note(refused) => self.on_noted(refused),
            Purpose::Exec { handle, opening } => self.begin_exec(handle, *opening),
            Purpose::Backup { handle, identity, to } => self.begin_backup(handle, &identity, to),
            Purpose::Transfer { handle, to } => {
                if let Err(error) = self.begin_transfer(handle, to) {
                    self.reply(handle, Err(error));
                }
            }
        }
    }

    fn log_rejection(&mut self, command: &Command, outcome: Result<Answer, Rejection>) {
        if let Err(rejection) = outcome {
            let name = match command {
                Command::Bootstrap { .. } => "founding the cluster",
                Command::NoteFault { .. } => "noting what routers saw",
                Command::PinImage { .. } => "recording an image's meaning",
                _ => "a decision of the managers",
            };
            self.notice(format!("{name} was rejected: {rejection}"));
        }
    }
}

fn changed(answer: Answer, index: u64) -> Reply {
    Reply { response: Response::Changed { answer, index }, index, stale: false }
}
