//! Who votes: moved towards what the members' records say, one change at a time.
//!
//! The rule: the number of voters is odd, always. A manager that joins learns first. One learner beside one voter stays a
//! learner, because two voters stop when either fails, which is worse than one; when a third has caught up, both are
//! promoted in one joint change. The same rule works backwards: when one of three voters is removed and no learner can
//! take its place, one of the remaining two becomes a learner in the same joint change, and the status says so.
//!
//! A manager that lost its log comes back under a new id, as a learner. Its old id stays among the voters until the new
//! one has caught up, although nobody answers under it any more: were it dropped at once, the rule above would leave one
//! voter of three, and for a while one disk would hold all that is acknowledged.
//!
//! A member that was removed votes until the voters have changed without it: the change has to be committed by a majority of
//! the old voters too, and when another one fails just then, the removed one's vote is part of that majority.
//!
//! A member's record in the state is the intent, the membership of Raft follows it: any leader resumes where the last one
//! stopped.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use consensus::{ConfChange, ConfKind, Membership};
use model::{
    audit::Verdict,
    cluster::{Member, sealed::KeyId},
    command::{Answer, Command},
    id::MemberId,
    message,
    request::{ApiError, ErrorCode, Reply, Response},
    time::Instant,
};
use planted::Bug;
use store::Store;

use crate::{
    SpaceState,
    effects::{Effects, ask::Asked, proposals::Purpose},
    lookup::not_found,
    members::Members,
    pki::{Pki, keys::keeps_active_key},
    raft::Raft,
};

/// More voters make every change slower and nothing safer; further members stay learners.
pub(super) const MAX_VOTERS: usize = 5;
/// A learner that lacks fewer entries than this has caught up: they are under way already.
const CAUGHT_UP: u64 = 64;
/// A hand-over that takes longer has failed.
const TRANSFER_WITHIN: Duration = Duration::from_secs(3);

/// A hand-over of the lead that a client waits for.
pub(crate) struct Transfer {
    handle: u64,
    to: MemberId,
    until: Instant,
}

/// The membership that should be: see the module's head. `ready` are those that have caught up,
/// `matched` says how far each one's log reaches.
fn target(
    now: &Membership,
    members: &BTreeSet<MemberId>,
    ready: &BTreeSet<MemberId>,
    matched: &BTreeMap<MemberId, u64>,
    leader: MemberId,
) -> (BTreeSet<MemberId>, BTreeSet<MemberId>) {
    let mut order: Vec<MemberId> = now.voters.intersection(members).copied().collect();
    // The last one may lose its vote: rather one that is away than one that a majority would need.
    // Then one that lags: in a quiet cluster the removal is the first write that a disk hangs on,
    // and nobody has said so yet.
    order.sort_by_key(|id| (*id != leader, !ready.contains(id), Reverse(matched.get(id).copied()), *id));
    order.extend(now.learners.intersection(members).filter(|id| ready.contains(id)));
    let most = order.len().min(MAX_VOTERS);
    let odd = if most.is_multiple_of(2) { most.saturating_sub(1) } else { most };
    let voters: BTreeSet<MemberId> = order.into_iter().take(odd.max(1)).collect();
    let learners = members.difference(&voters).copied().collect();
    (voters, learners)
}

fn difference(now: &Membership, voters: &BTreeSet<MemberId>, learners: &BTreeSet<MemberId>) -> ConfChange {
    let promoted = voters.difference(&now.voters).map(|id| (ConfKind::Voter, *id));
    let demoted = learners.difference(&now.learners).map(|id| (ConfKind::Learner, *id));
    let members = now.members();
    let gone = members.iter().filter(|id| !voters.contains(id) && !learners.contains(id));
    ConfChange { changes: promoted.chain(demoted).chain(gone.map(|id| (ConfKind::Gone, *id))).collect() }
}

impl Members {
    /// The lead is handed over when it is on record who wanted it: afterwards this member writes
    /// nothing any more. A disk that does not do its work is the reason to hand it over, and
    /// nothing waits for it.
    pub(crate) fn note_transfer(
        &mut self,
        raft: &mut Raft,
        effects: &mut Effects,
        asked: &Asked,
        to: Option<MemberId>,
    ) -> Result<(), ApiError> {
        self.may_transfer(raft, to)?;
        let writes = raft.space() == SpaceState::Enough && !raft.disks().is_doubtful(raft.now().mono);
        let recorded = raft.store().audit_ends().is_some() && writes;
        let note = asked.note(Verdict::Accepted, String::new()).filter(|_| recorded);
        let Some(note) = note else { return self.begin_transfer(raft, asked.handle, to) };
        let purpose = Purpose::Transfer { handle: asked.handle, to };
        effects.propose_for(asked, Command::Audit(vec![note]), purpose)
    }

    /// Proposes the next change of the membership, if one is wanted and none is under way.
    pub(crate) fn move_membership(&mut self, raft: &mut Raft, effects: &mut Effects) {
        let now = raft.now().mono;
        let Some(lead) = &mut self.lead else { return };
        let members = || raft.store().members().map(|member| member.id);
        let current = raft.node().membership();
        let settled = current.learners.is_empty()
            && !current.is_joint()
            && current.voters.iter().copied().eq(members());
        let due = lead.membership_at <= now;
        if due {
            // A settled membership changes only with an entry, which brings us here anyway.
            lead.membership_at = now + if settled { Duration::from_secs(3_600) } else { MEMBERSHIP_EVERY };
        }
        if settled || raft.node().has_pending_change() {
            return;
        }
        if !due {
            lead.membership_at = lead.membership_at.min(now + MEMBERSHIP_EVERY);
        }
        let members: BTreeSet<MemberId> = members().collect();
        if !members.contains(&raft.config().member) {
            // It was removed, and votes until the voters have changed; another one has to lead that change.
            if due && let Some(to) = best_successor(raft) {
                raft.transfer_leader(to);
            }
            return;
        }
        if current.is_joint() {
            // The library leaves by itself, unless the lead changed in between.
            raft.propose_conf_change(&ConfChange::default());
            return;
        }
        let ready = caught_up(raft);
        let members = &members | &kept_places(raft, &ready);
        let (voters, learners) =
            target(current, &members, &ready, &raft.node().matched(), raft.config().member);
        let change = difference(current, &voters, &learners);
        if !change.changes.is_empty() && raft.propose_conf_change(&change) {
            let names =
                |set: &BTreeSet<MemberId>| set.iter().map(MemberId::to_string).collect::<Vec<_>>().join(", ");
            effects.notice(format!(
                "the managers become: voters {}; learners {}",
                names(&voters),
                names(&learners)
            ));
        }
    }

    /// To whom the lead can be handed over now.
    fn may_transfer(&self, raft: &Raft, to: Option<MemberId>) -> Result<MemberId, ApiError> {
        if let Some(transfer) = &self.transfer {
            // A client's retry meets its own first attempt.
            let code = if to == Some(transfer.to) { ErrorCode::Unavailable } else { ErrorCode::Conflict };
            return Err(ApiError::new(code, message!(TransferInProgress)));
        }
        let Some(to) = to.or_else(|| best_successor(raft)) else {
            let message = message!(NoTransferTarget);
            return Err(ApiError::new(ErrorCode::Conflict, message));
        };
        if raft.store().member(to).is_none() {
            return Err(not_found("manager", &to.to_string()));
        }
        let name = name_of(raft.store(), to);
        if !raft.node().membership().voters.contains(&to) {
            let message = message!(TransferToLearner { name });
            return Err(ApiError::new(ErrorCode::Conflict, message));
        }
        if to != raft.config().member && raft.silent_for(to) > TRANSFER_WITHIN {
            let message = message!(TransferTargetUnreachable { name });
            return Err(ApiError::new(ErrorCode::Conflict, message));
        }
        if let Some((trouble, _)) = raft.disks().trouble_of(to, raft.now().mono) {
            let message = message!(TransferTargetDisk { name, trouble: trouble.words() });
            return Err(ApiError::new(ErrorCode::Conflict, message));
        }
        Ok(to)
    }

    pub(crate) fn begin_transfer(
        &mut self,
        raft: &mut Raft,
        handle: u64,
        to: Option<MemberId>,
    ) -> Result<(), ApiError> {
        let to = self.may_transfer(raft, to)?;
        raft.transfer_leader(to);
        self.transfer = Some(Transfer { handle, to, until: raft.now().mono + TRANSFER_WITHIN });
        Ok(())
    }

    /// Answers the client that waits for a hand-over, once it is clear how it ended.
    pub(crate) fn watch_transfer(&mut self, raft: &Raft, effects: &mut Effects) {
        let Some(transfer) = &self.transfer else { return };
        let Transfer { handle, to, until } = *transfer;
        let leader = raft.node().leader();
        let leads = raft.node().role() == consensus::Role::Leader;
        let result = if leader == Some(to) {
            let index = raft.node().applied();
            Ok(Reply { response: Response::Changed { answer: Answer::Done, index }, index, stale: false })
        } else if (leads && !raft.node().is_transferring()) || raft.now().mono >= until {
            let message = message!(TransferTimeout { name: name_of(raft.store(), to) });
            Err(ApiError::new(ErrorCode::Unavailable, message))
        } else {
            return;
        };
        self.transfer = None;
        effects.reply(handle, result);
    }

    /// A follower says where it is reached and what it runs.
    pub(crate) fn on_about(
        &mut self,
        store: &Store,
        effects: &mut Effects,
        member: MemberId,
        address: String,
        version: String,
        key: Option<KeyId>,
    ) {
        let known = store.member(member);
        let Some(lead) = &mut self.lead else { return };
        let differs =
            |known: &Member| (&known.address, &known.version) != (&address, &version) || key > known.key;
        if known.is_some_and(differs) && lead.about.insert(member) {
            let command = Command::UpdateMember { id: member, address, version, key };
            effects.propose_own(command, Purpose::About { member });
        }
    }

    pub(crate) fn record_own_address(&mut self, raft: &Raft, effects: &mut Effects, pki: &Pki) {
        let (address, version) = (raft.config().address.clone(), raft.config().version.clone());
        self.on_about(
            raft.store(),
            effects,
            raft.config().member,
            address,
            version,
            pki.held_key(raft.store()),
        );
    }

    pub(crate) fn on_about_recorded(&mut self, member: MemberId) {
        if let Some(lead) = &mut self.lead {
            lead.about.remove(&member);
        }
    }
}

/// Voters that are gone for good and wait for their successors.
fn kept_places(raft: &Raft, ready: &BTreeSet<MemberId>) -> BTreeSet<MemberId> {
    let voters = &raft.node().membership().voters;
    let waiting = raft.store().members().filter(|m| !ready.contains(&m.id) && !voters.contains(&m.id));
    let (mut kept, mut unknown) = (BTreeSet::new(), 0);
    for (member, old) in waiting.filter_map(|member| Some((member, member.replaces?))) {
        if voters.contains(&old) {
            kept.insert(old);
        } else if member.key.is_none() {
            // The successor of a successor does not say whose place it takes. One that has a
            // key had caught up once, and is just a learner.
            unknown += 1;
        }
    }
    if unknown > 0 && ready.is_subset(voters) {
        let alive = raft.alive();
        let is_open = |id: &MemberId| raft.store().member(*id).is_none() && !alive.contains(id);
        let open: Vec<MemberId> = (voters - &kept).into_iter().filter(is_open).take(unknown).collect();
        kept.extend(open);
    }
    kept
}

/// Whether a manager that lost its log gets a new id: `Some` when it has got it already and was not heard under it.
pub(crate) fn may_replace_member(raft: &Raft, old: MemberId) -> Result<Option<MemberId>, ApiError> {
    if let Some(known) = raft.store().unheard_successor(old) {
        return Ok(Some(known));
    }
    if raft.store().member(old).is_none() {
        return Err(not_found("manager", &old.to_string()));
    }
    if old == raft.config().member {
        let message = message!(LeaderCannotBeReplaced);
        return Err(ApiError::new(ErrorCode::Conflict, message));
    }
    let mut alive = raft.alive();
    alive.remove(&old);
    if raft.node().membership().has_quorum(&alive) {
        return Ok(None);
    }
    let message = message!(ReplacementLosesQuorum);
    Err(ApiError::new(ErrorCode::Unavailable, message))
}

fn caught_up(raft: &Raft) -> BTreeSet<MemberId> {
    let last = raft.node().committed();
    let alive = raft.alive();
    let near = |matched: u64| matched > 0 && matched + CAUGHT_UP >= last;
    let matched = raft.node().matched().into_iter();
    if planted::is(Bug::LearnerCounted) {
        return matched.map(|(id, _)| id).collect();
    }
    let fit =
        |id: MemberId| alive.contains(&id) && !raft.disk_hangs_of(id) && keeps_active_key(raft.store(), id);
    matched.filter(|(id, matched)| near(*matched) && fit(*id)).map(|(id, _)| id).collect()
}

/// Whether a member can be removed without stopping the cluster.
pub(crate) fn may_remove_member(raft: &mut Raft, pki: &Pki, id: MemberId) -> Result<(), ApiError> {
    let Some(member) = raft.store().member(id) else {
        return Err(not_found("manager", &id.to_string()));
    };
    let name = member.name.clone();
    let members: BTreeSet<MemberId> =
        raft.store().members().map(|member| member.id).filter(|other| *other != id).collect();
    if members.is_empty() {
        let message = message!(OnlyManager { name });
        return Err(ApiError::new(ErrorCode::Conflict, message));
    }
    let mut alive = raft.alive();
    if let Some(lost) = pki.lost_key_words(raft).filter(|_| member.key.is_some() && !alive.contains(&id)) {
        let message = message!(ManagerHasLastKey { cause: lost, name });
        return Err(ApiError::new(ErrorCode::Conflict, message));
    }
    alive.remove(&id);
    if id == raft.config().member {
        // The lead stays where the next leader would refuse.
        let is_futile = best_successor(raft).is_some() && !raft.node().membership().has_quorum(&alive);
        return Err(if is_futile {
            no_majority(raft.store(), &name, &alive)
        } else {
            hand_over_before_removal(raft)
        });
    }
    if raft.node().membership().is_joint() || raft.node().has_pending_change() {
        // It ends by itself, and nothing that began it has waited for that: clients ask again.
        let message = message!(MembershipChangeInProgress);
        return Err(ApiError::new(ErrorCode::Unavailable, message));
    }
    let current = raft.node().membership();
    let (voters, learners) =
        target(current, &members, &caught_up(raft), &raft.node().matched(), raft.config().member);
    let after = Membership { voters, learners, ..Membership::default() };
    if current.has_quorum(&alive) && after.has_quorum(&alive) {
        return Ok(());
    }
    Err(no_majority(raft.store(), &name, &alive))
}

fn name_of(store: &Store, id: MemberId) -> String {
    store.member(id).map_or_else(|| id.to_string(), |member| member.name.clone())
}

/// The refusal to remove a manager while only the others of `alive` are heard.
fn no_majority(store: &Store, name: &str, alive: &BTreeSet<MemberId>) -> ApiError {
    let up = alive.iter().map(|id| name_of(store, *id)).collect::<Vec<_>>().join(", ");
    let message = message!(RemovalLosesQuorum { name, up });
    ApiError::new(ErrorCode::Conflict, message)
}

fn hand_over_before_removal(raft: &mut Raft) -> ApiError {
    match best_successor(raft) {
        Some(to) => {
            raft.transfer_leader(to);
            let message = message!(LeaderHandsOverFirst { to });
            ApiError::new(ErrorCode::Unavailable, message)
        }
        None => ApiError::new(ErrorCode::Conflict, message!(LeaderHasNoSuccessor)),
    }
}

/// The reachable voter whose log reaches furthest, one whose disk works if there is any.
fn best_successor(raft: &Raft) -> Option<MemberId> {
    let voters = &raft.node().membership().voters;
    let alive = raft.alive();
    let others = raft
        .node()
        .matched()
        .into_iter()
        .filter(|(id, _)| *id != raft.config().member && alive.contains(id) && voters.contains(id));
    let works = |id: MemberId| raft.disks().trouble_of(id, raft.now().mono).is_none();
    others.max_by_key(|(id, matched)| (works(*id), *matched, std::cmp::Reverse(*id))).map(|(id, _)| id)
}

/// How often the leader looks whether a learner has caught up.
pub(super) const MEMBERSHIP_EVERY: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(list: &[u64]) -> BTreeSet<MemberId> {
        list.iter().copied().map(MemberId).collect()
    }

    fn check(voters: &[u64], learners: &[u64], members: &[u64], ready: &[u64], expect: &[u64]) {
        let now = Membership { voters: ids(voters), learners: ids(learners), ..Membership::default() };
        let (next, others) = target(&now, &ids(members), &ids(ready), &BTreeMap::new(), MemberId(voters[0]));
        assert_eq!(next, ids(expect), "of {voters:?} + {learners:?}, members {members:?}, ready {ready:?}");
        assert_eq!(next.len() % 2, 1);
        assert_eq!(&next | &others, ids(members));
    }

    #[test]
    fn the_number_of_voters_is_always_odd() {
        check(&[1], &[], &[1], &[], &[1]);
        check(&[1], &[2], &[1, 2], &[2], &[1]);
        check(&[1], &[2, 3], &[1, 2, 3], &[2], &[1]);
        check(&[1], &[2, 3], &[1, 2, 3], &[2, 3], &[1, 2, 3]);
        check(&[1, 2, 3], &[4], &[1, 2, 3, 4], &[4], &[1, 2, 3]);
        check(&[1, 2, 3], &[4, 5], &[1, 2, 3, 4, 5], &[4, 5], &[1, 2, 3, 4, 5]);
        check(&[1, 2, 3, 4, 5], &[6, 7], &[1, 2, 3, 4, 5, 6, 7], &[6, 7], &[1, 2, 3, 4, 5]);
    }

    #[test]
    fn a_learner_that_has_caught_up_takes_a_removed_voters_place() {
        check(&[1, 2, 3], &[4], &[1, 2, 4], &[4], &[1, 2, 4]);
    }

    #[test]
    fn without_a_substitute_a_removal_from_three_leaves_the_leader_and_a_learner() {
        check(&[2, 1, 3], &[], &[1, 2], &[], &[2]);
        check(&[1, 2, 3, 4, 5], &[], &[1, 2, 3, 4], &[], &[1, 2, 3]);
    }

    #[test]
    fn the_voter_that_becomes_a_learner_is_one_that_is_away() {
        check(&[1, 2, 3, 4, 5], &[], &[1, 2, 3, 4], &[1, 3, 4, 5], &[1, 3, 4]);
    }
}
