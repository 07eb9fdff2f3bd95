//! The managers as `orchctl manager ls` and `orchctl status` show them.

use std::collections::{BTreeMap, BTreeSet};

use model::{cluster::Member, id::MemberId, message, request::MemberStatus, status::Message};

use crate::{
    members::{Members, voters::MAX_VOTERS},
    raft::Raft,
};

impl Members {
    /// A voter that this leader does not hear.
    fn silent_voter<'s>(&'s self, raft: &'s Raft) -> Option<&'s Member> {
        let (alive, voters) = (raft.alive(), &raft.node().membership().voters);
        let silent = |member: &&Member| voters.contains(&member.id) && !alive.contains(&member.id);
        raft.store().members().find(silent).filter(|_| self.lead.is_some())
    }

    /// What an admin must know about the number of managers; `None` when it is right.
    pub(crate) fn membership_advice(&self, raft: &Raft) -> Option<Message> {
        let members: BTreeMap<MemberId, ()> = raft.store().members().map(|member| (member.id, ())).collect();
        let current = raft.node().membership();
        let learners = current.learners.len();
        let text = match (members.len(), learners) {
            (_, 0) => return None,
            (2, _) => {
                message!(TwoManagers)
            }
            (count, _) if count > MAX_VOTERS => message!(TooManyVoters { count, max: MAX_VOTERS }),
            (count, _) if count.is_multiple_of(2) => match self.silent_voter(raft) {
                Some(Member { id, name, .. }) => message!(VoterUnreachable { count, name, id }),
                None => message!(EvenManagerCount { count }),
            },
            (count, learners) => message!(LearnersCatchingUp { count, learners }),
        };
        Some(text)
    }
}

pub(crate) fn member_rows(raft: &Raft) -> Vec<MemberStatus> {
    let matched = raft.node().matched();
    let leader = raft.node().leader();
    let alive = raft.alive();
    let row = |member: &Member| member_row(raft, member, leader, &matched, &alive);
    raft.store().members().map(row).collect()
}

fn member_row(
    raft: &Raft,
    member: &Member,
    leader: Option<MemberId>,
    matched: &BTreeMap<MemberId, u64>,
    alive: &BTreeSet<MemberId>,
) -> MemberStatus {
    let id = member.id;
    let me = id == raft.config().member;
    let known = matched.get(&id).copied();
    MemberStatus {
        member: member.clone(),
        voter: raft.node().membership().votes_now(id),
        leader: leader == Some(id),
        reachable: alive.contains(&id),
        disk_hangs: raft.disk_hangs_of(id),
        matched: known.unwrap_or(if me { raft.node().last_index() } else { 0 }),
    }
}
