//! What members say to each other: Raft's messages, and a few words of our own.

use bytes::Bytes;
use consensus::message::Kind;
use model::{
    id::MemberId,
    sealed::{Clear, KeyId},
};
use serde::{Deserialize, Serialize};

use crate::{Action, Manager, disk::DiskTrouble, hashes::Report, records};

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

impl Manager {
    pub(crate) fn send_peer(&mut self, to: MemberId, message: &PeerMessage) {
        self.act(Action::SendPeer { to, bytes: proto::codec::encode(message) });
    }

    /// Heartbeats tell the time: a quiet cluster writes no entry for days, and a member that was
    /// started or woken meanwhile would lead by its own clock. Votes tell it too, for one that is
    /// elected before it has heard a heartbeat.
    pub(crate) fn send_raft(&mut self, to: MemberId, mut message: consensus::Message) {
        if let consensus::Message::Raft(raft) = &mut message {
            if raft.kind == Kind::Heartbeat && self.lead.is_some() {
                raft.time = Some(self.stamps.take(self.now));
            } else if raft.kind == Kind::RequestVoteResponse {
                raft.time = self.stamps.known(self.now);
            }
        }
        self.send_peer(to, &PeerMessage::Raft(Box::new(message)));
    }

    pub(crate) fn on_peer(&mut self, from: MemberId, bytes: &Bytes) {
        if self.is_gone(from) {
            return;
        }
        let message = match proto::codec::decode::<PeerMessage>(bytes) {
            Ok(message) => message,
            Err(error) => return self.warn(format!("member {from} sent what cannot be read: {error}")),
        };
        match message {
            PeerMessage::Raft(message) => {
                self.on_raft(from, *message);
                self.halt_under_unsupported_leader();
            }
            PeerMessage::About { address, version, key, disk, backs_up } => {
                if backs_up {
                    self.on_schedule_heard();
                }
                self.disks.hear(from, disk, self.now.mono);
                self.note_address(from, &address);
                self.on_about(from, address, version, key);
            }
            PeerMessage::Hash { index, hash, version } => self.on_hash(from, index, Report { hash, version }),
            PeerMessage::Diverged { index, hash } => self.on_diverged(index, hash),
            PeerMessage::WantKeys => self.on_want_keys(from),
            PeerMessage::Keys(keys) => self.on_keys(&keys),
        }
    }

    fn on_raft(&mut self, from: MemberId, message: consensus::Message) {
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
                    return self.warn(format!("the snapshot of member {from} cannot be read: {error}"));
                }
            },
            Err(refused) => Err(refused),
        };
        match outcome {
            Ok(()) => {}
            Err(refused @ consensus::Refused::LostEntries { .. }) => self.halt(refused.to_string()),
            Err(refused @ consensus::Refused::OutOfRange { .. }) => self.warn(refused.to_string()),
        }
    }
}
