//! What others are told when it changes: the shell of the leader, the peers and the revoked; the leader of this member.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use model::{access::identity::Identity, id::MemberId, time::Instant};
use store::Store;

use crate::{
    Action,
    effects::Effects,
    members::Members,
    pki::Pki,
    raft::{
        Raft,
        peer::{PeerMessage, send_peer},
    },
};

/// A member repeats where it is and what it runs so often, while somebody may not know it.
const ABOUT_AGAIN: Duration = Duration::from_secs(1);

/// What the shell was told last, so that it is told only changes.
#[derive(Default)]
pub(crate) struct LastNotified {
    leader: Option<(bool, u64, Option<MemberId>)>,
    peers: Option<Vec<(MemberId, String)>>,
    /// Where members said they are, against the state; with the address that the state had then.
    announced: BTreeMap<MemberId, (String, Option<String>)>,
    about_at: Option<Instant>,
    /// This member has led its own removal, and ends when another one says that it is over.
    is_leaving: bool,
    revoked: BTreeSet<MemberId>,
}

impl Members {
    pub(crate) fn tell_leader(&mut self, raft: &Raft, effects: &mut Effects, serving: bool) {
        let told = (serving, raft.node().term(), raft.node().leader());
        if self.notified.leader != Some(told) {
            self.notified.leader = Some(told);
            self.notified.about_at = None;
            let (is_leader, term, leader) = told;
            effects.act(Action::Leader { is_leader, term, leader });
        }
    }

    /// A member says where it is reached. The state cannot be waited for: it comes to say so only
    /// through an election or a leader that this member has to answer first.
    pub(crate) fn note_address(&mut self, store: &Store, member: MemberId, address: &str) {
        let recorded = store.member(member).map(|known| known.address.clone());
        if recorded.as_deref() == Some(address) {
            self.notified.announced.remove(&member);
        } else {
            self.notified.announced.insert(member, (address.to_owned(), recorded));
        }
    }

    /// Tells the shell whom it should be connected to.
    pub(crate) fn tell_peers(&mut self, raft: &Raft, effects: &mut Effects) {
        if !self.notified.announced.is_empty() {
            let mut announced = std::mem::take(&mut self.notified.announced);
            announced.retain(|id, (_, recorded)| {
                !raft.is_gone(*id)
                    && raft.store().member(*id).map(|known| &known.address) == recorded.as_ref()
            });
            self.notified.announced = announced;
        }
        let told = self.notified.peers.as_ref();
        if told.is_some_and(|told| told.iter().map(|(id, address)| (*id, address)).eq(self.peers(raft))) {
            return;
        }
        let peers: Vec<(MemberId, String)> =
            self.peers(raft).map(|(id, address)| (id, address.clone())).collect();
        self.notified.peers = Some(peers.clone());
        effects.act(Action::Peers(peers));
    }

    /// All other members of the state, before it has any the configured ones. One that was removed has to hear of it, or it
    /// would never end: its link goes when Raft lets it go.
    fn peers<'s>(&'s self, raft: &'s Raft) -> impl Iterator<Item = (MemberId, &'s String)> {
        let (store, membership) = (raft.store(), raft.node().membership());
        let has_members = store.members().next().is_some();
        let seeds = raft.config().seeds.iter().filter(move |_| !has_members);
        let told = self.notified.peers.iter().flatten().filter(move |_| has_members);
        let leaving = told.filter(|(id, _)| store.member(*id).is_none() && membership.contains(*id));
        let members = store.members().map(|member| (member.id, &member.address));
        let others = members.chain(leaving.chain(seeds).map(|(id, address)| (*id, address)));
        let announced = &self.notified.announced;
        let others = others.filter(|(id, _)| !announced.contains_key(id));
        let all = others.chain(announced.iter().map(|(id, (address, _))| (*id, address)));
        all.filter(|(id, _)| *id != raft.config().member)
    }

    /// Without a leader it is said as well: one that was removed and has not seen it yet, a learner above all, asks for no
    /// votes, and so would never come to hear that it was.
    fn about_is_due(&self, raft: &Raft, pki: &Pki) -> bool {
        let leader = raft.node().leader();
        if leader == Some(raft.config().member) {
            return self.notified.peers.as_ref().is_some_and(|peers| !peers.is_empty());
        }
        let me = raft.store().member(raft.config().member);
        let outdated = me.is_some_and(|me| {
            (&me.address, &me.version) != (&raft.config().address, &raft.config().version)
                || pki.held_key(raft.store()) > me.key
        });
        leader.is_none() || outdated || self.notified.is_leaving || raft.own_disk_trouble().is_some()
    }

    pub(crate) fn tell_about_me(&mut self, raft: &Raft, effects: &mut Effects, pki: &Pki, backs_up: bool) {
        if self.about_deadline(raft, pki, backs_up).is_none_or(|at| at > raft.now().mono) {
            return;
        }
        self.notified.about_at = Some(raft.now().mono);
        let others = self.notified.peers.iter().flatten().map(|(id, _)| *id);
        let told: Vec<MemberId> = match raft.node().leader() {
            // One that was away while this member joined or moved does not know where to answer.
            Some(leader) if leader == raft.config().member => {
                let alive = raft.alive();
                others.filter(|id| !alive.contains(id)).collect()
            }
            Some(leader) => vec![leader],
            // A leader that looks for this member at its old address is not heard here.
            None => others.collect(),
        };
        for member in told {
            let (address, version) = (raft.config().address.clone(), raft.config().version.clone());
            let (key, disk) = (pki.held_key(raft.store()), raft.own_disk_trouble());

            send_peer(effects, member, &PeerMessage::About { address, version, key, disk, backs_up });
        }
    }

    /// When others are to be told again; `None` when they know.
    pub(crate) fn about_deadline(&self, raft: &Raft, pki: &Pki, backs_up: bool) -> Option<Instant> {
        let pause = match self.about_is_due(raft, pki) {
            true => ABOUT_AGAIN,
            false => backs_up.then_some(TELL_SCHEDULE)?,
        };
        Some(self.notified.about_at.map_or(raft.now().mono, |at| at + pause))
    }

    /// Members that are gone for good: this one ends itself, of others the shell is told. Called when a record went and when
    /// the voters changed.
    pub(crate) fn part_with_removed(&mut self, raft: &Raft, effects: &mut Effects) {
        if raft.is_gone(raft.config().member) {
            // Of what it has committed as leader the others may not know, and need its vote still.
            // At a start it is not known whether it led.
            let led = self.notified.leader.is_none_or(|(.., leader)| leader == Some(raft.config().member));
            self.notified.is_leaving |= led;
            if !self.notified.is_leaving {
                retire(raft, effects, "it has seen its own removal");
            }
            return;
        }
        self.tell_revoked_members(raft, effects);
    }

    /// Members that were removed and of whom the shell does not know it yet. Ids are given out in order and never again.
    /// Whoever lost its log may have to ask for its new id again, and is not told of before it was heard under that.
    pub(crate) fn tell_revoked_members(&mut self, raft: &Raft, effects: &mut Effects) {
        let last = raft.store().cluster().map_or(MemberId(0), |cluster| cluster.last_member);
        let gone = (1..=last.0).map(MemberId).filter(|id| raft.is_gone(*id));
        let known = |id: &MemberId| {
            self.notified.revoked.contains(id) || raft.store().unheard_successor(*id).is_some()
        };
        let new: Vec<MemberId> = gone.filter(|id| !known(id)).collect();
        if !new.is_empty() {
            self.notified.revoked.extend(&new);
            effects.act(Action::Revoked(new.into_iter().map(Identity::Manager).collect()));
        }
    }
}

/// A member with a valid certificate says that this one was removed. Started again by mistake, with a log that ends
/// before its removal, it hears so from nobody else: no member counts it or sends to it any more.
pub(crate) fn on_disowned(raft: &Raft, effects: &mut Effects, by: MemberId) {
    retire(raft, effects, &format!("manager {by} says so"));
}

fn retire(raft: &Raft, effects: &mut Effects, how: &str) {
    let id = raft.config().member;
    let reason = format!(
        "this manager ({id}) was removed from the cluster ({how}) and cannot come back under its old identity: remove \
             its data directory and `orch-manager join` anew, or disable its service"
    );
    effects.end(Action::Retire { reason });
}

/// A follower that would write backups tells its leader so often, and is believed for three times
/// as long.
pub(crate) const TELL_SCHEDULE: Duration = Duration::from_secs(10);
