//! A new cluster of one, when a majority is lost for good: from a survivor's disk, or from a backup.
//!
//! Everything on the disk is kept, what was never acknowledged included: an entry that others had acknowledged may look
//! like that here, and losing it would break a promise, while applying one more breaks none. The survivor gets a new Raft
//! id and a later term, so that the lost members, should they come back, are strangers.

use bytes::Bytes;
use consensus::{Body, Membership, SnapshotMeta};
use control::jobs::schedule::Schedule;
use model::{
    access::identity::Identity,
    command::{Command, Decision, Entry},
    id::MemberId,
    message,
    service::{
        Rollout, RolloutState,
        cron::CronStep,
        job::{JobState, OnLost},
    },
    time::{ClusterTime, WallTime},
};
use proto::codec::{Message as _, encode};

use crate::{RecoverError, Recovered, raft::records};

/// Terms are raised by so many: the lost majority may have held elections that the survivor did not see.
pub(crate) const TERM_GAP: u64 = 1_000;
/// Managers that joined after the backup, or unknown to the survivor, are strangers as well.
const MEMBER_GAP: u64 = 1_000;

/// What recovery gives.
#[derive(Debug)]
pub struct Recovery {
    /// The new manager's Raft id: its certificate must name it.
    pub member: MemberId,
    /// To be written to an empty log, as the only contents.
    pub recovered: Recovered,
    /// The state, for its authority, which signs the new certificate.
    pub state: store::Store,
    /// What was under way in it and does not go on by itself, a sentence each.
    pub held: Vec<String>,
}

#[derive(Clone, Copy)]
enum Source {
    Disk,
    Backup { rehearsal: bool },
}

/// Rewrites what a survivor's disk has into a cluster of one. Pure: the disk is the caller's, and the old one should be
/// kept.
///
/// # Errors
/// The disk has no cluster, or what it has cannot be read.
pub fn recover(old: &Recovered, address: &str, wall: WallTime) -> Result<Recovery, RecoverError> {
    let (start, mut state) = records::start(old)?;
    let mut last = (start.snapshot.index, start.snapshot.term.max(start.hard_state.term));
    for entry in start.entries.iter().filter(|entry| entry.index > start.snapshot.index) {
        last = (entry.index, last.1.max(entry.term));
        if let Body::Normal(bytes) = &entry.body
            && !bytes.is_empty()
        {
            let what = format!("entry {}", entry.index);
            let read = Entry::from_bytes(bytes);
            state.apply(entry.index, &read.map_err(|source| RecoverError::Unreadable { what, source })?);
        }
    }
    alone(state, last, Source::Disk, address, wall)
}

/// Makes a cluster of one from the state in a backup and the term of the leader that made it.
/// `rehearsal`: see [`Cluster::rehearsal`](model::cluster::Cluster::rehearsal).
///
/// # Errors
/// The state cannot be read, or has no cluster.
pub fn restore(
    state: &[u8],
    term: u64,
    address: &str,
    rehearsal: bool,
    wall: WallTime,
) -> Result<Recovery, RecoverError> {
    let what = "the backup's state".to_owned();
    let state = records::decode_state(state).map_err(|source| RecoverError::Unreadable { what, source })?;
    // A term for each millisecond of the cluster's age: agents must be able to tell a second
    // restore, of this or another backup, from the first.
    let age = state.cluster().map(|cluster| state.time().next(wall).since(cluster.created));
    let term = term.max(u64::try_from(age.unwrap_or_default().as_millis()).unwrap_or_default());
    let last = (state.applied(), term);
    alone(state, last, Source::Backup { rehearsal }, address, wall)
}

/// The only member has an id that nobody had before.
fn alone(
    mut state: store::Store,
    (index, term): (u64, u64),
    source: Source,
    address: &str,
    wall: WallTime,
) -> Result<Recovery, RecoverError> {
    let Some(cluster) = state.cluster() else { return Err(RecoverError::Nothing) };
    let index = index + store::INDEX_GAP;
    let (from_backup, rehearsal) = match source {
        Source::Disk => (false, false),
        Source::Backup { rehearsal } => (true, rehearsal),
    };
    let member = MemberId(cluster.last_member.0 + MEMBER_GAP);
    let (at, actor) = (state.time().next(wall), || Identity::Manager(member));
    let entry = |command| Entry {
        at,
        request: None,
        actor: actor(),
        command,
        origin: Default::default(),
        is_admitted: false,
    };
    let address = address.to_owned();
    state.apply(
        index + 1,
        &entry(Command::RecoverMembers { survivor: member, address, from_backup, rehearsal }),
    );
    let restored = state.cluster().and_then(|cluster| cluster.restored).filter(|it| *it == state.time());
    let (decisions, held) = restored.into_iter().flat_map(|now| under_way(&state, now, from_backup)).unzip();
    let (index, term) = (index + 2, term + TERM_GAP);
    state.apply(index, &entry(Command::Decide(decisions)));
    let meta = SnapshotMeta { index, term, membership: Membership::alone(member) };
    let hard_state = consensus::HardState { term, vote: 0, commit: index };
    let bytes: Bytes = records::encode_state(&state);
    let recovered = Recovered {
        hard_state: Some(encode(&hard_state)),
        snapshot: Some(records::blob(&meta, bytes)),
        entries: Vec::new(),
    };
    Ok(Recovery { member, recovered, state, held })
}

/// Stops what the lost managers may have finished since, each with a sentence for whoever recovers.
/// A release would start an older image, or its migration, on the data of a newer one. A survivor's
/// disk is rarely behind, so its jobs go on.
pub(crate) fn under_way(
    state: &store::Store,
    now: ClusterTime,
    from_backup: bool,
) -> Vec<(Decision, String)> {
    let mut held = Vec::new();
    for known in state.services().filter(|service| !service.removing) {
        let (service, expected, name) = (known.id, known.generation, &known.spec.name);
        let goes_back = known.rollout.as_ref().is_some_and(|it| it.state == RolloutState::RollingBack);
        // A rollback runs no hook, and flees from a bad release.
        let is_harmless = goes_back && !known.spec.template.container.has_exclusive_volume();
        // The hook of one that was paused may have run since.
        let is_doubtful = |it: &&Rollout| (it.state.is_under_way() && !is_harmless) || it.hook_waits;
        if let Some(rollout) = known.rollout.as_ref().filter(is_doubtful) {
            let rollout = Rollout {
                state: RolloutState::Paused,
                paused_from: rollout.paused_from.or(Some(rollout.state)),
                hook_waits: false,
                since: now,
                message: message!(PausedByRestore),
                ..rollout.clone()
            };
            let said = match goes_back {
                true => format!("the rollback of service {name} is paused: orchctl deploy resume {name}"),
                false => {
                    format!("the release of service {name} is paused: orchctl deploy resume|abort {name}")
                }
            };
            held.push((Decision::SetRollout { service, expected, rollout }, said));
        }
        let runs_once = known.spec.job.as_ref().is_some_and(|job| job.on_lost == OnLost::Fail);
        if from_backup && runs_once && known.job.as_ref().is_some_and(|job| !job.is_over()) {
            let message = message!(JobInterruptedByRestore);
            let said =
                format!("job {name} has failed, as if its node were lost: what still runs of it is stopped");
            held.push((Decision::EndJob { service, expected, state: JobState::Failed, message }, said));
        }
    }
    for cron in state.crons().filter(|cron| !cron.spec.suspended) {
        let Some(due) = cron.next.filter(|due| *due <= now) else { continue };
        let Ok(schedule) = Schedule::parse(&cron.spec.schedule, &cron.spec.zone) else { continue };
        let step = CronStep::Skip { message: message!(RunSkippedByRestore) };
        let said =
            format!("cron {} does not make up for times that have passed: it may have run", cron.spec.name);
        let (cron, expected, next) = (cron.id, cron.generation, schedule.next(now));
        held.push((Decision::RunCron { cron, expected, due, next, step }, said));
    }
    held
}
