//! The checkpoints that the leader gives to nodes, and the test whether one is from a lost history.
//!
//! Neither the term nor the log index can tell: both catch up again after a copied-back directory.
//! The newest event's index together with its time in microseconds does not recur.

use bytes::Bytes;
use model::{
    cluster::{restore::Checkpoint, sealed::Clear},
    event::Revision,
    time::ClusterTime,
};
use proto::codec::{decode, encode};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use store::Store;

use crate::{
    agents::{Agents, restore_credentials::CredentialList, session::State},
    pki::Pki,
};

/// The newest event of a state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Position {
    /// The state's last restore.
    pub(super) restored: Option<ClusterTime>,
    revision: Revision,
    at: ClusterTime,
}

impl Position {
    fn of(store: &Store) -> Option<Self> {
        let event = store.newest_event()?;
        Some(Self { restored: store.cluster()?.restored, revision: event.revision, at: event.at })
    }

    /// Whether `store` does not descend from the state of this position, and records no restore that
    /// explains it.
    pub(crate) fn is_lost(&self, store: &Store) -> bool {
        let restored = store.cluster().and_then(|cluster| cluster.restored);
        self.restored > restored
            || (self.restored == restored && !store.may_have_had_event(self.revision, self.at))
    }
}

/// The leader's current checkpoint, signed once for all nodes.
#[derive(Default)]
pub(crate) struct Issuer {
    /// `None`: the key and the credential list have to be derived again.
    key: Option<Clear>,
    /// The key that signed `signed`.
    signed_with: Option<Clear>,
    position: Option<Position>,
    credentials: Option<CredentialList>,
    signed: Checkpoint,
    version: Sent,
}

/// Counts the changes of each part, so that a node is sent only what it lacks.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Sent {
    position: u64,
    credentials: u64,
}

impl Issuer {
    /// The authority or a credential may have changed.
    pub(super) fn invalidate(&mut self) {
        self.key = None;
    }

    fn refresh_credentials(&mut self, store: &Store, key: Clear) {
        if self.signed_with.as_ref() != Some(&key) {
            (self.position, self.credentials, self.signed_with) = (None, None, Some(key.clone()));
        }
        let list = CredentialList::of(store);
        if self.credentials.as_ref().is_none_or(|old| !old.has_same_entries(&list)) {
            self.signed.credentials = sign(&key, &list);
            self.version.credentials += 1;
            self.credentials = Some(list);
        }
        self.key = Some(key);
    }

    fn refresh_position(&mut self, store: &Store) {
        let position = Position::of(store).filter(|position| self.position != Some(*position));
        if let Some((position, key)) = position.zip(self.key.as_ref()) {
            self.signed.position = sign(key, &position);
            self.version.position += 1;
            self.position = Some(position);
        }
    }

    fn changes_since(&self, sent: &mut Sent) -> Checkpoint {
        let before = std::mem::replace(sent, self.version);
        let part = |is_new: bool, bytes: &Bytes| if is_new { bytes.clone() } else { Bytes::new() };
        Checkpoint {
            position: part(before.position != self.version.position, &self.signed.position),
            credentials: part(before.credentials != self.version.credentials, &self.signed.credentials),
        }
    }
}

impl Agents {
    /// The parts of the current checkpoint that a session has not been sent. None during a pending
    /// restore: the next leader needs the nodes' old checkpoints too.
    pub(super) fn next_checkpoint(&mut self, store: &Store, pki: &Pki, connection: u64) -> Checkpoint {
        if self.is_restore_pending(store) {
            return Checkpoint::default();
        }
        let is_stale = self.lead.as_ref().is_some_and(|lead| lead.restore.issuer.key.is_none());
        let key = is_stale.then(|| checkpoint_key(store, pki)).flatten();
        let state = self.sessions.by_connection.get_mut(&connection).map(|session| &mut session.state);
        let (Some(lead), Some(State::Open(open))) = (&mut self.lead, state) else {
            return Checkpoint::default();
        };
        let issuer = &mut lead.restore.issuer;
        if let Some(key) = key {
            issuer.refresh_credentials(store, key);
        }
        issuer.refresh_position(store);
        issuer.changes_since(&mut open.checkpoint)
    }
}

/// Derived from the CA's key and not from a data key, which the lost history may have rotated.
/// After a CA rotation nodes do not connect to older managers at all.
pub(super) fn checkpoint_key(store: &Store, pki: &Pki) -> Option<Clear> {
    pki.authority_key(store).ok().map(|key| seal::derived(key.reveal(), "node checkpoints"))
}

fn sign(key: &Clear, value: &impl Serialize) -> Bytes {
    seal::signed::sign(key.reveal(), &encode(value)).into()
}

pub(crate) fn open<T: DeserializeOwned>(key: &Clear, signed: &[u8]) -> Option<T> {
    decode(seal::signed::verify(key.reveal(), signed)?).ok()
}
