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
    cluster::Member,
    command::{Answer, Command},
    id::MemberId,
    request::{ApiError, ErrorCode, Reply, Response},
    sealed::KeyId,
    time::Instant,
};

use model::{message, status::Message};
use planted::Bug;

use crate::{Manager, lead::MEMBERSHIP_EVERY, proposal::Purpose};

/// More voters make every change slower and nothing safer; further members stay learners.
const MAX_VOTERS: usize = 5;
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

impl Manager {
    /// Proposes the next change of the membership, if one is wanted and none is under way.
    pub(crate) fn move_membership(&mut self) {
        let now = self.now.mono;
        let Some(lead) = &mut self.lead else { return };
        let members = || self.store.members().map(|member| member.id);
        let current = self.node.membership();
        let settled = current.learners.is_empty()
            && !current.is_joint()
            && current.voters.iter().copied().eq(members());
        let due = lead.membership_at <= now;
        if due {
            // A settled membership changes only with an entry, which brings us here anyway.
            lead.membership_at = now + if settled { Duration::from_secs(3_600) } else { MEMBERSHIP_EVERY };
        }
        if settled || self.node.has_pending_change() {
            return;
        }
        if !due {
            lead.membership_at = lead.membership_at.min(now + MEMBERSHIP_EVERY);
        }
        let members: BTreeSet<MemberId> = members().collect();
        if !members.contains(&self.config.member) {
            // It was removed, and votes until the voters have changed; another one has to lead that change.
            if due && let Some(to) = self.best_successor() {
                self.node.transfer_leader(to);
            }
            return;
        }
        if current.is_joint() {
            // The library leaves by itself, unless the lead changed in between.
            let _ = self.node.propose_change(&ConfChange::default());
            return;
        }
        let ready = self.caught_up();
        let members = &members | &self.kept_places(&ready);
        let (voters, learners) = target(current, &members, &ready, &self.node.matched(), self.config.member);
        let change = difference(current, &voters, &learners);
        if !change.changes.is_empty() && self.node.propose_change(&change).is_ok() {
            let names =
                |set: &BTreeSet<MemberId>| set.iter().map(MemberId::to_string).collect::<Vec<_>>().join(", ");
            self.notice(format!(
                "the managers become: voters {}; learners {}",
                names(&voters),
                names(&learners)
            ));
        }
    }

    /// Voters that are gone for good and wait for their successors.
    fn kept_places(&self, ready: &BTreeSet<MemberId>) -> BTreeSet<MemberId> {
        let voters = &self.node.membership().voters;
        let waiting = self.store.members().filter(|m| !ready.contains(&m.id) && !voters.contains(&m.id));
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
            let alive = self.alive();
            let is_open = |id: &MemberId| self.store.member(*id).is_none() && !alive.contains(id);
            let open: Vec<MemberId> = (voters - &kept).into_iter().filter(is_open).take(unknown).collect();
            kept.extend(open);
        }
        kept
    }

    /// Whether a manager that lost its log gets a new id: `Some` when it has got it already and was not heard under it.
    pub(crate) fn may_replace_member(&self, old: MemberId) -> Result<Option<MemberId>, ApiError> {
        if let Some(known) = self.store.unheard_successor(old) {
            return Ok(Some(known));
        }
        if self.store.member(old).is_none() {
            return Err(crate::admit::not_found("manager", &old.to_string()));
        }
        if old == self.config.member {
            let message = message!(LeaderCannotBeReplaced);
            return Err(ApiError::new(ErrorCode::Conflict, message));
        }
        let mut alive = self.alive();
        alive.remove(&old);
        if self.node.membership().has_quorum(&alive) {
            return Ok(None);
        }
        let message = message!(ReplacementLosesQuorum);
        Err(ApiError::new(ErrorCode::Unavailable, message))
    }

    fn caught_up(&self) -> BTreeSet<MemberId> {
        let last = self.node.committed();
        let alive = self.alive();
        let near = |matched: u64| matched > 0 && matched + CAUGHT_UP >= last;
        let matched = self.node.matched().into_iter();
        if planted::is(Bug::LearnerCounted) {
            return matched.map(|(id, _)| id).collect();
        }
        let fit = |id: MemberId| alive.contains(&id) && !self.disk_hangs_of(id) && self.keeps_active_key(id);
        matched.filter(|(id, matched)| near(*matched) && fit(*id)).map(|(id, _)| id).collect()
    }

    /// Whether a member can be removed without stopping the cluster.
    pub(crate) fn may_remove_member(&mut self, id: MemberId) -> Result<(), ApiError> {
        let Some(member) = self.store.member(id) else {
            return Err(crate::admit::not_found("manager", &id.to_string()));
        };
        let name = member.name.clone();
        let members: BTreeSet<MemberId> =
            self.store.members().map(|member| member.id).filter(|other| *other != id).collect();
        if members.is_empty() {
            let message = message!(OnlyManager { name });
            return Err(ApiError::new(ErrorCode::Conflict, message));
        }
        let mut alive = self.alive();
        if let Some(lost) = self.lost_key_words().filter(|_| member.key.is_some() && !alive.contains(&id)) {
            let message = message!(ManagerHasLastKey { cause: lost, name });
            return Err(ApiError::new(ErrorCode::Conflict, message));
        }
        alive.remove(&id);
        if id == self.config.member {
            // The lead stays where the next leader would refuse.
            let is_futile = self.best_successor().is_some() && !self.node.membership().has_quorum(&alive);
            return Err(if is_futile {
                self.no_majority(&name, &alive)
            } else {
                self.hand_over_before_removal()
            });
        }
        if self.node.membership().is_joint() || self.node.has_pending_change() {
            // It ends by itself, and nothing that began it has waited for that: clients ask again.
            let message = message!(MembershipChangeInProgress);
            return Err(ApiError::new(ErrorCode::Unavailable, message));
        }
        let current = self.node.membership();
        let (voters, learners) =
            target(current, &members, &self.caught_up(), &self.node.matched(), self.config.member);
        let after = Membership { voters, learners, ..Membership::default() };
        if current.has_quorum(&alive) && after.has_quorum(&alive) {
            return Ok(());
        }
        Err(self.no_majority(&name, &alive))
    }

    fn name_of(&self, id: MemberId) -> String {
        self.store.member(id).map_or_else(|| id.to_string(), |member| member.name.clone())
    }

    /// The refusal to remove a manager while only the others of `alive` are heard.
    fn no_majority(&self, name: &str, alive: &BTreeSet<MemberId>) -> ApiError {
        let up = alive.iter().map(|id| self.name_of(*id)).collect::<Vec<_>>().join(", ");
        let message = message!(RemovalLosesQuorum { name, up });
        ApiError::new(ErrorCode::Conflict, message)
    }

    fn hand_over_before_removal(&mut self) -> ApiError {
        match self.best_successor() {
            Some(to) => {
                self.node.transfer_leader(to);
                let message = message!(LeaderHandsOverFirst { to });
                ApiError::new(ErrorCode::Unavailable, message)
            }
            None => ApiError::new(ErrorCode::Conflict, message!(LeaderHasNoSuccessor)),
        }
    }

    /// The reachable voter whose log reaches furthest, one whose disk works if there is any.
    fn best_successor(&self) -> Option<MemberId> {
        let voters = &self.node.membership().voters;
        let alive = self.alive();
        let others = self
            .node
            .matched()
            .into_iter()
            .filter(|(id, _)| *id != self.config.member && alive.contains(id) && voters.contains(id));
        let works = |id: MemberId| self.disks.trouble_of(id, self.now.mono).is_none();
        others.max_by_key(|(id, matched)| (works(*id), *matched, std::cmp::Reverse(*id))).map(|(id, _)| id)
    }

    /// To whom the lead can be handed over now.
    pub(crate) fn may_transfer(&self, to: Option<MemberId>) -> Result<MemberId, ApiError> {
        if let Some(transfer) = &self.transfer {
            // A client's retry meets its own first attempt.
            let code = if to == Some(transfer.to) { ErrorCode::Unavailable } else { ErrorCode::Conflict };
            return Err(ApiError::new(code, message!(TransferInProgress)));
        }
        let Some(to) = to.or_else(|| self.best_successor()) else {
            let message = message!(NoTransferTarget);
            return Err(ApiError::new(ErrorCode::Conflict, message));
        };
        if self.store.member(to).is_none() {
            return Err(crate::admit::not_found("manager", &to.to_string()));
        }
        let name = self.name_of(to);
        if !self.node.membership().voters.contains(&to) {
            let message = message!(TransferToLearner { name });
            return Err(ApiError::new(ErrorCode::Conflict, message));
        }
        let heard = self.heard.get(&to).copied().max(self.lead.as_ref().map(|lead| lead.began));
        if to != self.config.member && heard.is_some_and(|at| self.now.mono.since(at) > TRANSFER_WITHIN) {
            let message = message!(TransferTargetUnreachable { name });
            return Err(ApiError::new(ErrorCode::Conflict, message));
        }
        if let Some((trouble, _)) = self.disks.trouble_of(to, self.now.mono) {
            let message = message!(TransferTargetDisk { name, trouble: trouble.words() });
            return Err(ApiError::new(ErrorCode::Conflict, message));
        }
        Ok(to)
    }

    pub(crate) fn begin_transfer(&mut self, handle: u64, to: Option<MemberId>) -> Result<(), ApiError> {
        let to = self.may_transfer(to)?;
        self.node.transfer_leader(to);
        self.transfer = Some(Transfer { handle, to, until: self.now.mono + TRANSFER_WITHIN });
        Ok(())
    }

    /// Answers the client that waits for a hand-over, once it is clear how it ended.
    pub(crate) fn watch_transfer(&mut self) {
        let Some(transfer) = &self.transfer else { return };
        let Transfer { handle, to, until } = *transfer;
        let leader = self.node.leader();
        let leads = self.node.role() == consensus::Role::Leader;
        let result = if leader == Some(to) {
            let index = self.node.applied();
            Ok(Reply { response: Response::Changed { answer: Answer::Done, index }, index, stale: false })
        } else if (leads && !self.node.is_transferring()) || self.now.mono >= until {
            let message = message!(TransferTimeout { name: self.name_of(to) });
            Err(ApiError::new(ErrorCode::Unavailable, message))
        } else {
            return;
        };
        self.transfer = None;
        self.reply(handle, result);
    }

    /// A follower says where it is reached and what it runs.
    pub(crate) fn on_about(
        &mut self,
        member: MemberId,
        address: String,
        version: String,
        key: Option<KeyId>,
    ) {
        let known = self.store.member(member);
        let Some(lead) = &mut self.lead else { return };
        let differs =
            |known: &Member| (&known.address, &known.version) != (&address, &version) || key > known.key;
        if known.is_some_and(differs) && lead.about.insert(member) {
            let command = Command::UpdateMember { id: member, address, version, key };
            self.propose_own(command, Purpose::About { member });
        }
    }

    pub(crate) fn record_own_address(&mut self) {
        let (address, version) = (self.config.address.clone(), self.config.version.clone());
        self.on_about(self.config.member, address, version, self.held_key());
    }

    pub(crate) fn on_about_recorded(&mut self, member: MemberId) {
        if let Some(lead) = &mut self.lead {
            lead.about.remove(&member);
        }
    }

    /// A voter that this leader does not hear.
    fn silent_voter(&self) -> Option<&Member> {
        let (alive, voters) = (self.alive(), &self.node.membership().voters);
        let silent = |member: &&Member| voters.contains(&member.id) && !alive.contains(&member.id);
        self.store.members().find(silent).filter(|_| self.lead.is_some())
    }

    /// What an admin must know about the number of managers; `None` when it is right.
    pub(crate) fn membership_advice(&self) -> Option<Message> {
        let members: BTreeMap<MemberId, ()> = self.store.members().map(|member| (member.id, ())).collect();
        let current = self.node.membership();
        let learners = current.learners.len();
        let text = match (members.len(), learners) {
            (_, 0) => return None,
            (2, _) => {
                message!(TwoManagers)
            }
            (count, _) if count > MAX_VOTERS => message!(TooManyVoters { count, max: MAX_VOTERS }),
            (count, _) if count.is_multiple_of(2) => match self.silent_voter() {
                Some(Member { id, name, .. }) => message!(VoterUnreachable { count, name, id }),
                None => message!(EvenManagerCount { count }),
            },
            (count, learners) => message!(LearnersCatchingUp { count, learners }),
        };
        Some(text)
    }
}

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
