//! What members say to each other: Raft's messages, and a few words of our own.

use std::{collections::BTreeSet, time::Duration};

use bytes::Bytes;
use consensus::message::Kind;
use model::{
    access::identity::Identity,
    cluster::sealed::{Clear, KeyId},
    id::MemberId,
    message,
    request::{ApiError, ErrorCode},
};
use serde::{Deserialize, Serialize};

use crate::{
    Action,
    effects::Effects,
    raft::{Raft, disk::DiskTrouble, records},
};

/// One message between members.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum PeerMessage {
    /// Raft's.
    Raft(Box<consensus::Message>),
    /// A follower's address or version is not what the state says, and the leader records it; or
    /// its disk does not do its work. Also from a leader to those that do not answer it.
    About {
        /// Where the sender is reached.
        address: String,
        /// Its software.
        version: String,
        /// Up to which data key it durably keeps them.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        key: Option<KeyId>,
        /// What is wrong with its disk.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        disk: Option<DiskTrouble>,
        /// It writes backups when it leads.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        backs_up: bool,
    },
    /// The sender's state at an index, to the leader.
    Hash {
        /// The log index.
        index: u64,
        /// The state's hash there.
        hash: u64,
        /// The software that took it; empty from one that does not say so. What the state says of the sender may be older than
        /// its process.
        #[serde(default)]
        version: String,
    },
    /// The leader and a majority have another state there than the receiver.
    Diverged {
        /// The log index.
        index: u64,
        /// Their hash.
        hash: u64,
    },
    /// The sender lacks data keys that the state knows.
    WantKeys,
    /// The data keys that the sender has.
    Keys(Vec<(KeyId, Clear)>),
}

impl Raft {
    /// How long this leader has not heard a member; no longer than it leads.
    pub(crate) fn silent_for(&self, member: MemberId) -> Duration {
        let began = self.lead_began();
        let heard = self.heard.get(&member).copied().unwrap_or(began);
        self.now.mono.since(heard.max(began))
    }

    /// Heartbeats tell the time: a quiet cluster writes no entry for days, and a member that was
    /// started or woken meanwhile would lead by its own clock. Votes tell it too, for one that is
    /// elected before it has heard a heartbeat.
    pub(crate) fn send_raft(&mut self, effects: &mut Effects, to: MemberId, mut message: consensus::Message) {
        if let consensus::Message::Raft(raft) = &mut message {
            if raft.kind == Kind::Heartbeat && self.lead.is_some() {
                raft.time = Some(self.stamps.take(self.now));
            } else if raft.kind == Kind::RequestVoteResponse {
                raft.time = self.stamps.known(self.now);
            }
        }
        send_peer(effects, to, &PeerMessage::Raft(Box::new(message)));
    }

    pub(crate) fn on_raft(&mut self, effects: &mut Effects, from: MemberId, message: consensus::Message) {
        if let consensus::Message::Raft(raft) = &message
            && let Some(time) = raft.time
            && raft.term >= self.node.term()
            && self.lead.is_none()
            // A voter's time is no better than one that was heard here: it may have been cut off.
            && (raft.kind == Kind::Heartbeat || self.stamps.known(self.now).is_none())
        {
            self.stamps.hear_time(time, self.now);
        }
        let had = self.node.last_index();
        let stepped = self.node.step(from, message);
        // What comes committed already was missed, nobody knows how long ago.
        if self.node.committed() > had {
            self.old_until = self.old_until.max(self.node.committed());
        }
        let outcome = match stepped {
            Ok(None) => return,
            Ok(Some(snapshot)) => match records::decode_state(&snapshot.bytes) {
                Ok(state) => {
                    self.incoming = Some((snapshot.index(), state));
                    self.node.install(snapshot)
                }
                Err(error) => {
                    return effects.warn(format!("the snapshot of member {from} cannot be read: {error}"));
                }
            },
            Err(refused) => Err(refused),
        };
        match outcome {
            Ok(()) => {}
            Err(refused @ consensus::Refused::LostEntries { .. }) => effects.halt(refused.to_string()),
            Err(refused @ consensus::Refused::OutOfRange { .. }) => effects.warn(refused.to_string()),
        }
    }

    /// Decodes a peer's message. Returns `None` if it is unreadable or its sender was removed.
    pub(crate) fn receive(
        &mut self,
        effects: &mut Effects,
        from: MemberId,
        bytes: &Bytes,
    ) -> Option<PeerMessage> {
        self.heard.insert(from, self.now.mono);
        if self.is_gone(from) {
            return None;
        }
        let decoded = proto::codec::decode::<PeerMessage>(bytes);
        decoded.map_err(|error| effects.warn(format!("member {from} sent what cannot be read: {error}"))).ok()
    }

    pub(crate) fn on_peer_unreachable(&mut self, member: MemberId) {
        self.node.unreachable(member);
    }

    /// A peer has said how its disk is.
    pub(crate) fn on_peer_disk(&mut self, member: MemberId, trouble: Option<DiskTrouble>) {
        self.disks.hear(member, trouble, self.now.mono);
    }

    /// Who leads instead.
    pub(crate) fn refer(&self) -> ApiError {
        match self.node.leader().filter(|leader| *leader != self.config.member) {
            Some(leader) => ApiError {
                leader: Some(leader),
                ..ApiError::new(ErrorCode::NotLeader, message!(NotLeader { leader }))
            },
            None => ApiError::new(ErrorCode::Unavailable, message!(NoLeader)),
        }
    }

    /// The members that were heard lately, this one included. A leader hears each with every heartbeat.
    pub(crate) fn alive(&self) -> BTreeSet<MemberId> {
        let knobs = &self.config.knobs;
        let patience = knobs.tick * (knobs.election_ticks + knobs.election_spread);
        let lately = self.heard.iter().filter(|(_, at)| self.now.mono.since(**at) <= patience);
        lately.map(|(id, _)| *id).chain([self.config.member]).collect()
    }

    /// Whether a member's record went, and its vote too: the change of the voters may need the vote of the very member that
    /// it takes out, when another one fails just then. (A successor's record stands for the vote of one that lost its log.)
    pub(crate) fn is_gone(&self, id: MemberId) -> bool {
        let replaced = || self.store.members().any(|member| member.replaces == Some(id));
        let counts = || self.node.membership().contains(id) && !replaced();
        self.store.is_revoked(&Identity::Manager(id)) && !counts()
    }
}

pub(crate) fn send_peer(effects: &mut Effects, to: MemberId, message: &PeerMessage) {
    effects.act(Action::SendPeer { to, bytes: proto::codec::encode(message) });
}
