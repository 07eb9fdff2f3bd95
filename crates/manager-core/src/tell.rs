//! What others are told when it changes: the shell of the leader, the peers and the revoked; the leader of this member.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use model::{id::MemberId, identity::Identity, time::Instant};

use crate::{Action, Manager, peer::PeerMessage};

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
    /// What the authority is, and whether this member needs another certificate.
    pub(crate) authority: Option<(String, bool)>,
    /// It may have changed.
    pub(crate) authority_due: bool,
}

impl Manager {
    pub(crate) fn tell_leader(&mut self, serving: bool) {
        let told = (serving, self.node.term(), self.node.leader());
        if self.notified.leader != Some(told) {
            self.notified.leader = Some(told);
            self.notified.about_at = None;
            let (is_leader, term, leader) = told;
            self.act(Action::Leader { is_leader, term, leader });
        }
    }

    /// The members that were heard lately, this one included. A leader hears each with every heartbeat.
    pub(crate) fn alive(&self) -> BTreeSet<MemberId> {
        let knobs = &self.config.knobs;
        let patience = knobs.tick * (knobs.election_ticks + knobs.election_spread);
        let lately = self.heard.iter().filter(|(_, at)| self.now.mono.since(**at) <= patience);
        lately.map(|(id, _)| *id).chain([self.config.member]).collect()
    }

    /// A member says where it is reached. The state cannot be waited for: it comes to say so only
    /// through an election or a leader that this member has to answer first.
    pub(crate) fn note_address(&mut self, member: MemberId, address: &str) {
        let recorded = self.store.member(member).map(|known| known.address.clone());
        if recorded.as_deref() == Some(address) {
            self.notified.announced.remove(&member);
        } else {
            self.notified.announced.insert(member, (address.to_owned(), recorded));
        }
    }

    /// Tells the shell whom it should be connected to.
    pub(crate) fn tell_peers(&mut self) {
        if !self.notified.announced.is_empty() {
            let mut announced = std::mem::take(&mut self.notified.announced);
            announced.retain(|id, (_, recorded)| {
                !self.is_gone(*id) && self.store.member(*id).map(|known| &known.address) == recorded.as_ref()
            });
            self.notified.announced = announced;
        }
        let told = self.notified.peers.as_ref();
        if told.is_some_and(|told| told.iter().map(|(id, address)| (*id, address)).eq(self.peers())) {
            return;
        }
        let peers: Vec<(MemberId, String)> =
            self.peers().map(|(id, address)| (id, address.clone())).collect();
        self.notified.peers = Some(peers.clone());
        self.act(Action::Peers(peers));
    }

    /// All other members of the state, before it has any the configured ones. One that was removed has to hear of it, or it
    /// would never end: its link goes when Raft lets it go.
    fn peers(&self) -> impl Iterator<Item = (MemberId, &String)> {
        let (store, raft) = (&self.store, self.node.membership());
        let has_members = store.members().next().is_some();
        let seeds = self.config.seeds.iter().filter(move |_| !has_members);
        let told = self.notified.peers.iter().flatten().filter(move |_| has_members);
        let leaving = told.filter(|(id, _)| store.member(*id).is_none() && raft.contains(*id));
        let members = store.members().map(|member| (member.id, &member.address));
        let others = members.chain(leaving.chain(seeds).map(|(id, address)| (*id, address)));
        let announced = &self.notified.announced;
        let others = others.filter(|(id, _)| !announced.contains_key(id));
        let all = others.chain(announced.iter().map(|(id, (address, _))| (*id, address)));
        all.filter(|(id, _)| *id != self.config.member)
    }

    /// Without a leader it is said as well: one that was removed and has not seen it yet, a learner above all, asks for no
    /// votes, and so would never come to hear that it was.
    fn about_is_due(&self) -> bool {
        let leader = self.node.leader();
        if leader == Some(self.config.member) {
            return self.notified.peers.as_ref().is_some_and(|peers| !peers.is_empty());
        }
        let me = self.store.member(self.config.member);
        let outdated = me.is_some_and(|me| {
            (&me.address, &me.version) != (&self.config.address, &self.config.version)
                || self.held_key() > me.key
        });
        leader.is_none() || outdated || self.notified.is_leaving || self.own_disk_trouble().is_some()
    }

    pub(crate) fn tell_about_me(&mut self) {
        if self.about_deadline().is_none_or(|at| at > self.now.mono) {
            return;
        }
        self.notified.about_at = Some(self.now.mono);
        let others = self.notified.peers.iter().flatten().map(|(id, _)| *id);
        let told: Vec<MemberId> = match self.node.leader() {
            // One that was away while this member joined or moved does not know where to answer.
            Some(leader) if leader == self.config.member => {
                let alive = self.alive();
                others.filter(|id| !alive.contains(id)).collect()
            }
            Some(leader) => vec![leader],
            // A leader that looks for this member at its old address is not heard here.
            None => others.collect(),
        };
        for member in told {
            let (address, version) = (self.config.address.clone(), self.config.version.clone());
            let (key, disk) = (self.held_key(), self.own_disk_trouble());
            let backs_up = self.backups.is_scheduled;
            self.send_peer(member, &PeerMessage::About { address, version, key, disk, backs_up });
        }
    }

    /// When others are to be told again; `None` when they know.
    pub(crate) fn about_deadline(&self) -> Option<Instant> {
        let pause = match self.about_is_due() {
            true => ABOUT_AGAIN,
            false => self.backups.is_scheduled.then_some(crate::backup::TELL_SCHEDULE)?,
        };
        Some(self.notified.about_at.map_or(self.now.mono, |at| at + pause))
    }

    /// A member came, changed or went.
    pub(crate) fn on_member_changed(&mut self) {
        self.notified.authority_due = true;
        self.sessions.managers_changed = true;
        self.part_with_removed();
    }

    /// Members that are gone for good: this one ends itself, of others the shell is told. Called when a record went and when
    /// the voters changed.
    pub(crate) fn part_with_removed(&mut self) {
        if self.is_gone(self.config.member) {
            // Of what it has committed as leader the others may not know, and need its vote still.
            // At a start it is not known whether it led.
            let led = self.notified.leader.is_none_or(|(.., leader)| leader == Some(self.config.member));
            self.notified.is_leaving |= led;
            if !self.notified.is_leaving {
                self.retire("it has seen its own removal");
            }
            return;
        }
        self.tell_revoked_members();
    }

    /// Whether a member's record went, and its vote too: the change of the voters may need the vote of the very member that
    /// it takes out, when another one fails just then. (A successor's record stands for the vote of one that lost its log.)
    pub(crate) fn is_gone(&self, id: MemberId) -> bool {
        let replaced = || self.store.members().any(|member| member.replaces == Some(id));
        let counts = || self.node.membership().contains(id) && !replaced();
        self.store.is_revoked(&Identity::Manager(id)) && !counts()
    }

    /// A member with a valid certificate says that this one was removed. Started again by mistake, with a log that ends
    /// before its removal, it hears so from nobody else: no member counts it or sends to it any more.
    pub(crate) fn on_disowned(&mut self, by: MemberId) {
        self.retire(&format!("manager {by} says so"));
    }

    fn retire(&mut self, how: &str) {
        let id = self.config.member;
        let reason = format!(
            "this manager ({id}) was removed from the cluster ({how}) and cannot come back under its old identity: remove \
             its data directory and `orch-manager join` anew, or disable its service"
        );
        self.end(Action::Retire { reason });
    }

    /// Members that were removed and of whom the shell does not know it yet. Ids are given out in order and never again.
    /// Whoever lost its log may have to ask for its new id again, and is not told of before it was heard under that.
    pub(crate) fn tell_revoked_members(&mut self) {
        let last = self.store.cluster().map_or(MemberId(0), |cluster| cluster.last_member);
        let gone = (1..=last.0).map(MemberId).filter(|id| self.is_gone(*id));
        let known =
            |id: &MemberId| self.notified.revoked.contains(id) || self.store.unheard_successor(*id).is_some();
        let new: Vec<MemberId> = gone.filter(|id| !known(id)).collect();
        if !new.is_empty() {
            self.notified.revoked.extend(&new);
            self.act(Action::Revoked(new.into_iter().map(Identity::Manager).collect()));
        }
    }
}
