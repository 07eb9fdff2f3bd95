//! Whether this manager's disk does its work, and how a leader whose disk does not gives the lead
//! away.
//!
//! Heartbeats need no disk, so that the others go on to take such a leader for healthy, while no
//! change can be made. What is outstanding is timed here; a leader with nothing to write has its
//! disk try something now and then.
//!
//! The lead goes only to somebody who is better off. When its disk is in doubt a leader appends an
//! empty entry: whoever acknowledges it much sooner than the own disk returns has a disk that works
//! and lacks nothing. When nobody does, because all share the trouble or there is nobody else, the
//! lead stays where it is. Whoever has trouble with its disk asks for votes late, so that it leads
//! only if nobody else does.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use consensus::Role;
use model::{
    id::MemberId,
    message,
    request::Waiting,
    status::{Message, SubjectKind},
    time::Instant,
};
use serde::{Deserialize, Serialize};

use crate::{Action, Persist, SpaceState, effects::Effects, raft::Raft};

/// A disk that has returned nothing for so long hangs. With the pause between two tries and an
/// election the lead is elsewhere within two seconds.
const HANGS: Duration = Duration::from_secs(1);
/// After so long a leader asks whose disk is better.
const DOUBTFUL: Duration = Duration::from_millis(500);
/// A write that takes longer is slow; a good disk takes a hundredth of it.
const SLOW: Duration = Duration::from_millis(300);
/// A disk on which every write was slow for so long is slow, and not just busy for a moment.
const SLOW_FOR: Duration = Duration::from_secs(3);
/// What is known of a disk that is not written to counts so long.
const REMEMBERED: Duration = Duration::from_secs(10);
/// So long a full disk may take to get room by a snapshot, and the others to say that theirs are
/// full too.
const FULL_FOR: Duration = Duration::from_secs(1);
/// Large writes, those of snapshots, may take a second more for every so many bytes.
const BYTES_PER_SECOND: u64 = 8 << 20;
/// A leader that writes nothing has its disk tried so often.
const TRY_EVERY: Duration = Duration::from_millis(500);
/// While the leader's disk is in doubt the others are asked so often.
const ASK_EVERY: Duration = Duration::from_secs(2);
/// The next leader's disk is so many times faster, or two slow ones would pass the lead to and fro.
const BETTER: u32 = 4;
/// Hand-overs that may fail before a leader just stops to lead.
const HAND_OVERS: u32 = 2;
/// A leader in trouble looks again after so long.
const LOOK_AGAIN: Duration = Duration::from_millis(100);
/// What another manager said of its disk counts so long; it repeats it every second.
const HEARSAY: Duration = Duration::from_secs(3);

/// What it means that the leader has used up its reserve.
const STALLED: &str = "changes are refused, and lost replicas are not replaced until there is room";

/// What is wrong with a manager's disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum DiskTrouble {
    /// A write does not return.
    Hangs,
    /// Every write takes long.
    Slow,
    /// There is next to no room.
    Full,
}

impl DiskTrouble {
    pub(crate) fn words(self) -> &'static str {
        match self {
            Self::Hangs => "its disk does not answer",
            Self::Slow => "its disk is very slow",
            Self::Full => "its disk is nearly full",
        }
    }
}

struct Write {
    sequence: u64,
    at: Instant,
    /// For its size.
    allowed: Duration,
}

/// An entry that shows whose disk works.
struct Asked {
    index: u64,
    at: Instant,
    /// Who has it, and how long that took.
    answered: BTreeMap<MemberId, Duration>,
}

/// What is known of the managers' disks.
#[derive(Default)]
pub(crate) struct Disks {
    /// On their way to the own disk, in order.
    writes: VecDeque<Write>,
    /// A try is on its way.
    trying: Option<Instant>,
    /// When the disk last returned something.
    returned: Instant,
    /// How long that took.
    took: Duration,
    slow_since: Option<Instant>,
    full_since: Option<Instant>,
    asked: Option<Asked>,
    hand_overs: u32,
    /// What others said of theirs: what, since when, and when they said so last.
    others: BTreeMap<MemberId, (DiskTrouble, Instant, Instant)>,
    wake: Option<Instant>,
}

impl Disks {
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.wake
    }

    fn given(&mut self, step: &Persist, now: Instant) {
        let entries: usize = step.entries.iter().map(|entry| entry.payload.len()).sum();
        let bytes = entries + step.snapshot.as_ref().map_or(0, |snapshot| snapshot.bytes.len());
        let allowed = Duration::from_millis(bytes as u64 * 1_000 / BYTES_PER_SECOND);
        self.writes.push_back(Write { sequence: step.sequence, at: now, allowed });
    }

    /// Since when the disk has returned nothing although it should, and what it may take for the
    /// size of that.
    fn outstanding(&self) -> Option<(Instant, Duration)> {
        let first = [self.writes.front().map(|write| write.at), self.trying].into_iter().flatten().min()?;
        Some((first.max(self.returned), self.writes.iter().map(|write| write.allowed).sum()))
    }

    fn lag(&self, now: Instant) -> Duration {
        self.outstanding().map_or(Duration::ZERO, |(since, allowed)| now.since(since).saturating_sub(allowed))
    }

    pub(super) fn persisted(&mut self, sequence: u64, now: Instant) {
        let came_back = self.writes.front().is_some_and(|write| write.sequence <= sequence);
        self.note_return(came_back, now);
        while self.writes.pop_front_if(|write| write.sequence <= sequence).is_some() {}
    }

    pub(crate) fn tried(&mut self, now: Instant) {
        self.note_return(self.trying.is_some(), now);
        self.trying = None;
    }

    fn note_return(&mut self, came_back: bool, now: Instant) {
        let Some((began, _)) = self.outstanding().filter(|_| came_back) else { return };
        let took = self.lag(now);
        self.slow_since = if took < SLOW { None } else { self.slow_since.or(Some(began)) };
        (self.took, self.returned) = (took, now);
    }

    pub(crate) fn space(&mut self, space: SpaceState, now: Instant) {
        self.full_since = (space != SpaceState::Enough).then(|| self.full_since.unwrap_or(now));
    }

    /// This process stood still: whatever the disk did meanwhile is still to be heard.
    pub(crate) fn forgive_stall(&mut self, now: Instant) {
        self.returned = now;
    }

    /// What is wrong with the own disk, and since when.
    fn trouble(&self, now: Instant) -> Option<(DiskTrouble, Instant)> {
        let hangs = self.outstanding().filter(|_| self.lag(now) >= HANGS);
        let recent = now.since(self.returned) < REMEMBERED;
        // Time without writes says nothing of a disk.
        let known = if self.lag(now) >= SLOW { now } else { self.returned };
        let slow = self.slow_since.filter(|since| recent && known.since(*since) >= SLOW_FOR);
        let full = self.full_since.filter(|since| now.since(*since) >= FULL_FOR);
        let hangs = hangs.map(|(since, _)| (DiskTrouble::Hangs, since));
        // Whatever fills a disk also makes it slow, and only a full one refuses changes.
        hangs
            .or(full.map(|since| (DiskTrouble::Full, since)))
            .or(slow.map(|since| (DiskTrouble::Slow, since)))
    }

    /// Whether changes may have to wait for the own disk.
    pub(crate) fn is_doubtful(&self, now: Instant) -> bool {
        let slow = self.slow_since.is_some_and(|since| now.since(since) >= SLOW_FOR / 2);
        self.lag(now) >= DOUBTFUL || slow || self.full_since.is_some()
    }

    pub(super) fn hear(&mut self, member: MemberId, trouble: Option<DiskTrouble>, now: Instant) {
        match trouble {
            Some(trouble) => {
                let since = self.others.get(&member).filter(|known| known.0 == trouble).map(|known| known.1);
                self.others.insert(member, (trouble, since.unwrap_or(now), now));
            }
            None => {
                self.others.remove(&member);
            }
        }
    }

    /// What another manager said of its disk last, however long ago.
    pub(crate) fn last_word_of(&self, member: MemberId) -> Option<DiskTrouble> {
        self.others.get(&member).map(|(trouble, ..)| *trouble)
    }

    /// What another manager lately said of its disk.
    pub(crate) fn trouble_of(&self, member: MemberId, now: Instant) -> Option<(DiskTrouble, Instant)> {
        let known = self.others.get(&member).filter(|(.., last)| now.since(*last) < HEARSAY);
        known.map(|(trouble, since, _)| (*trouble, *since))
    }

    /// When something of the own disk falls due by itself, later than now.
    fn due(&self, now: Instant, watched: bool) -> Option<Instant> {
        let late = self.outstanding().map(|(since, allowed)| since + allowed);
        let next_try = (watched && late.is_none()).then(|| self.returned + TRY_EVERY);
        let steps = [
            late.map(|at| at + DOUBTFUL),
            late.map(|at| at + HANGS),
            self.slow_since.map(|at| at + SLOW_FOR),
            self.full_since.map(|at| at + FULL_FOR),
            next_try,
        ];
        steps.into_iter().flatten().filter(|at| *at > now).min()
    }
}

impl Raft {
    pub(crate) fn persist(&mut self, effects: &mut Effects, step: Persist) {
        self.disks.given(&step, self.now.mono);
        effects.act(Action::Persist(step));
    }

    /// What this manager says of its own disk.
    pub(crate) fn own_disk_trouble(&self) -> Option<DiskTrouble> {
        self.disks.trouble(self.now.mono).map(|(trouble, _)| trouble)
    }

    /// Whether the own disk has stopped answering. Nothing new is applied here meanwhile.
    pub(crate) fn disk_hangs(&self) -> bool {
        self.disk_hangs_of(self.config.member)
    }

    /// Whether the own disk has so little room that this manager would refuse changes as leader.
    pub(crate) fn disk_is_full(&self) -> bool {
        self.space != SpaceState::Enough
    }

    /// Looks at the own disk; gives the lead away when it does not serve and another one does.
    pub(crate) fn tend_disk(&mut self, effects: &mut Effects) {
        let now = self.now.mono;
        let trouble = self.disks.trouble(now);
        self.node.hesitate(trouble.is_some());
        let me = self.config.member;
        let others = self.node.membership().voters.iter().any(|id| *id != me);
        let watched = others && self.node.role() == Role::Leader;
        if !watched {
            (self.disks.asked, self.disks.hand_overs) = (None, 0);
            self.disks.wake = self.disks.due(now, false);
            return;
        }
        if self.disks.outstanding().is_none() && now.since(self.disks.returned) >= TRY_EVERY {
            self.disks.trying = Some(now);
            effects.act(Action::TryDisk);
        }
        if self.disks.is_doubtful(now) {
            self.ask_whose_disk_works();
        } else {
            self.disks.asked = None;
        }
        if let Some((trouble, _)) = trouble
            && !self.node.is_transferring()
            && let Some(to) = self.better_disk(trouble)
        {
            self.give_lead_away(effects, trouble, to);
        }
        let again = (trouble.is_some() || self.disks.asked.is_some()).then(|| now + LOOK_AGAIN);
        self.disks.wake = self.disks.due(now, true).into_iter().chain(again).min();
    }

    fn ask_whose_disk_works(&mut self) {
        let now = self.now.mono;
        if self.disks.asked.as_ref().is_none_or(|asked| now.since(asked.at) >= ASK_EVERY)
            && let Ok((index, _)) = self.node.propose(vec![bytes::Bytes::new()])
        {
            self.disks.asked = Some(Asked { index, at: now, answered: BTreeMap::new() });
        }
        let Some(asked) = &mut self.disks.asked else { return };
        for (id, _) in self.node.matched().into_iter().filter(|(_, matched)| *matched >= asked.index) {
            asked.answered.entry(id).or_insert(now.since(asked.at));
        }
    }

    /// The voter with the best disk, if that is much better than the own one.
    fn better_disk(&self, trouble: DiskTrouble) -> Option<MemberId> {
        let (now, disks) = (self.now.mono, &self.disks);
        let own = match trouble {
            DiskTrouble::Hangs => disks.lag(now),
            DiskTrouble::Slow => disks.lag(now).max(disks.took),
            DiskTrouble::Full => Duration::MAX,
        };
        let fit = self.could_lead(trouble);
        let answered = disks.asked.iter().flat_map(|asked| &asked.answered);
        let better = answered.filter(|(id, took)| fit.contains(id) && took.saturating_mul(BETTER) <= own);
        better.min_by_key(|(id, took)| (**took, **id)).map(|(id, _)| *id)
    }

    /// Other voters that are there and whose disks are better off than one with the `own` trouble.
    fn could_lead(&self, own: DiskTrouble) -> BTreeSet<MemberId> {
        let voters = &self.node.membership().voters;
        let is_less = |(other, _)| other == DiskTrouble::Slow && own != DiskTrouble::Slow;
        let works = |id: &MemberId| self.disks.trouble_of(*id, self.now.mono).is_none_or(is_less);
        let fit = |id: &MemberId| *id != self.config.member && voters.contains(id) && works(id);
        self.alive().into_iter().filter(fit).collect()
    }

    fn give_lead_away(&mut self, effects: &mut Effects, trouble: DiskTrouble, to: MemberId) {
        let why = trouble.words();
        if self.disks.hand_overs < HAND_OVERS {
            self.disks.hand_overs += 1;
            effects.warn(format!("this manager leads and {why}: manager {to} takes the lead"));
            self.node.transfer_leader(to);
        } else {
            effects.warn(format!("this manager leads and {why}: it stops to lead"));
            self.node.step_down();
        }
    }

    /// Whether another manager is about to take the lead because this one's disk is full.
    pub(crate) fn leaves_full_disk(&self) -> bool {
        let soon = self.disks.full_since.is_some_and(|since| self.now.mono.since(since) < 4 * FULL_FOR);
        soon && !self.could_lead(DiskTrouble::Full).is_empty()
    }

    /// Why nothing is decided, for `why`, if that is for want of room.
    pub(crate) fn stalled(&self) -> Option<Message> {
        let stalls = self.space == SpaceState::Exhausted && self.node.leader() == Some(self.config.member);
        stalls.then(|| message!(ClusterStalled))
    }

    fn disk_trouble_of(&self, id: MemberId) -> Option<(DiskTrouble, Instant)> {
        match id == self.config.member {
            true => self.disks.trouble(self.now.mono),
            false => self.disks.trouble_of(id, self.now.mono),
        }
    }

    /// Whether a manager's disk is known to hang.
    pub(crate) fn disk_hangs_of(&self, id: MemberId) -> bool {
        matches!(self.disk_trouble_of(id), Some((DiskTrouble::Hangs, _)))
    }

    /// Managers whose disks do not serve, for the status.
    pub(crate) fn disks_waiting(&self) -> Vec<Waiting> {
        let now = self.now.mono;
        let leads = |id: MemberId| self.node.leader() == Some(id);
        let mut storing = self.alive();
        storing.retain(|id| !self.disk_hangs_of(*id));
        // Followers do not hear from each other.
        let is_stopped = leads(self.config.member) && !self.node.membership().has_quorum(&storing);
        let waiting = |member: &model::cluster::Member| {
            let (trouble, since) = self.disk_trouble_of(member.id)?;
            let effect = match (leads(member.id), trouble) {
                (false, DiskTrouble::Full) => {
                    "it does not lead while another manager can, and stops when its log's reserve is used up; see df, \
                     and df -i for inodes"
                }
                (false, DiskTrouble::Hangs) if is_stopped => {
                    "changes wait, since too few managers can store them"
                }
                (false, _) => "it does not lead while another manager can",
                (true, DiskTrouble::Full) if self.stalled().is_some() => STALLED,
                (true, DiskTrouble::Full) => "changes are refused, and no other manager can take the lead",
                (true, _) => "changes wait for it, and no other manager can take the lead",
            };
            let why = message!(ManagerDiskTrouble { trouble: trouble.words(), effect });
            let what = SubjectKind::Manager.named(&member.name);
            let stops_changes = match trouble {
                DiskTrouble::Hangs => leads(member.id) || is_stopped,
                // A follower goes on storing in its reserve.
                DiskTrouble::Full => leads(member.id),
                DiskTrouble::Slow => false,
            };
            Some(Waiting { stops_changes, ..Waiting::new(what, why, self.time_before(now.since(since))) })
        };
        self.store.members().filter_map(waiting).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> Instant {
        Instant::from_millis(millis)
    }

    fn step(sequence: u64, bytes: usize) -> Persist {
        let payload = vec![0; bytes].into();
        let entry = crate::LogRecord { index: sequence, term: 1, kind: 0, payload };
        Persist {
            sequence,
            hard_state: None,
            truncate_from: None,
            entries: vec![entry],
            snapshot: None,
            reset_log: false,
            must_sync: true,
        }
    }

    #[test]
    fn one_slow_write_makes_no_slow_disk() {
        let mut disks = Disks::default();
        disks.given(&step(1, 10), at(1_000));
        disks.persisted(1, at(1_400));
        assert_eq!(disks.trouble(at(5_000)), None);
    }

    #[test]
    fn disk_that_is_full_and_slow_is_said_to_be_full() {
        let mut disks = Disks::default();
        disks.space(SpaceState::Low, at(1_000));
        disks.given(&step(1, 10), at(1_000));
        disks.persisted(1, at(4_500));
        assert_eq!(disks.trouble(at(5_000)), Some((DiskTrouble::Full, at(1_000))));
    }

    #[test]
    fn disk_hangs_when_it_returns_nothing_for_a_second() {
        let mut disks = Disks::default();
        disks.given(&step(1, 10), at(1_000));
        disks.given(&step(2, 10), at(1_100));
        assert_eq!(disks.trouble(at(1_999)), None);
        assert_eq!(disks.trouble(at(2_000)), Some((DiskTrouble::Hangs, at(1_000))));
        disks.persisted(1, at(2_500));
        assert_eq!(disks.trouble(at(2_600)), None, "what waited behind the first has its own second");
        disks.persisted(2, at(2_700));
        assert_eq!(disks.trouble(at(60_000)), None);
    }

    #[test]
    fn large_write_may_take_its_time() {
        let mut disks = Disks::default();
        disks.given(&step(1, 80 << 20), at(0));
        assert_eq!(disks.trouble(at(10_900)), None);
        assert!(disks.trouble(at(11_000)).is_some());
    }

    #[test]
    fn disk_is_slow_when_every_write_is_for_a_while() {
        let mut disks = Disks::default();
        let mut now = 1_000;
        for sequence in 1..12 {
            assert_eq!(disks.trouble(at(now)).is_some(), now >= 4_000, "at {now}");
            disks.given(&step(sequence, 10), at(now));
            now += 400;
            disks.persisted(sequence, at(now));
        }
        disks.given(&step(12, 10), at(now));
        disks.persisted(12, at(now + 10));
        assert_eq!(disks.trouble(at(now + 10)), None, "one quick write, and it is well again");
    }
}
