//! The data keys: how every manager comes to have them, and how one takes another's place.
//!
//! A data key lies in each manager's keyring, which its shell keeps sealed on disk, and never in the log or the state. The state holds
//! its number and fingerprint, and of each member up to which key it keeps them. Everything follows from comparing the two:
//!
//! - A member whose keyring lacks a key that the state knows asks the leader for it, or all others when it leads itself, over the
//!   managers' own connections. So newcomers, replaced members and those that were away come to have it in one way.
//! - It says that it keeps a key only when that is durable. A learner gets a vote only when it keeps the active key: the loss of any minority
//!   of voters must not be the loss of the key.
//! - A cluster is founded with its first key, so that its authority's key never enters the log in clear.
//! - A new key is kept by its maker before its number enters the log. It becomes active when every member keeps it, then all values
//!   are sealed anew, one entry each, and a key that nothing is sealed with is forgotten. Whoever leads goes on from what the state says.

use std::{collections::BTreeMap, time::Duration};

use model::{
    cluster::sealed::{Clear, DataKeys, KeyId},
    command::Command,
    id::MemberId,
    message,
    request::{ApiError, ErrorCode, KeysView},
    status::Message,
    time::Instant,
};
use rand_chacha::{
    ChaCha20Rng,
    rand_core::{Rng as _, SeedableRng as _},
};
use seal::{DataKey, Keyring, Of, Place};
use store::Store;

use crate::{
    Action,
    audit::Audit,
    config::Entropy,
    effects::{Effects, ask::Asked, proposals::Purpose},
    pki::Pki,
    raft::{
        Raft,
        peer::{PeerMessage, send_peer},
    },
};

/// A key that is missing is asked for again after this.
const ASK_AGAIN: Duration = Duration::from_secs(1);

/// A key that was made here, on its way into the keyring.
struct Making {
    id: KeyId,
    /// Who asked for it. `None`: the cluster's first one.
    client: Option<Asked>,
    /// The write that it is in.
    sequence: u64,
    /// Its number is on its way into the log.
    proposed: bool,
}

/// A manager's keys.
pub(crate) struct Keys {
    ring: Keyring,
    /// Its keys' fingerprints.
    prints: BTreeMap<KeyId, u64>,
    /// What of it is durable, by fingerprint.
    durable: BTreeMap<KeyId, u64>,
    /// Writes of the keyring so far.
    sequence: u64,
    making: Option<Making>,
    asked_at: Option<Instant>,
    rng: ChaCha20Rng,
}

impl Keys {
    pub(crate) fn new(ring: Keyring, entropy: &Entropy) -> Self {
        Self {
            prints: fingerprints(&ring),
            durable: fingerprints(&ring),
            ring,
            sequence: 0,
            making: None,
            asked_at: None,
            rng: ChaCha20Rng::from_seed(entropy.0),
        }
    }

    pub(super) fn ring(&self) -> &Keyring {
        &self.ring
    }

    /// Twelve bytes that were never used before.
    pub(crate) fn nonce(&mut self) -> [u8; 12] {
        let mut nonce = [0; 12];
        self.rng.fill_bytes(&mut nonce);
        nonce
    }
}

fn fingerprints(ring: &Keyring) -> BTreeMap<KeyId, u64> {
    ring.iter().map(|(id, key)| (id, key.fingerprint())).collect()
}

impl Pki {
    /// What a data key waits for, for the status.
    pub(crate) fn data_keys_wait(&self, raft: &Raft) -> Option<Message> {
        raft.store()
            .data_keys()
            .filter(|keys: &&DataKeys| !keys.is_empty())
            .and_then(|keys| self.keys_wait(raft, keys))
    }

    /// Up to which key this member durably keeps all that the state knows.
    pub(crate) fn held_key(&self, store: &Store) -> Option<KeyId> {
        let known = store.data_keys()?.known.iter();
        let held = known.take_while(|record| self.keys.durable.get(&record.id) == Some(&record.fingerprint));
        held.last().map(|record| record.id)
    }

    /// The oldest key of the state that this member's keyring lacks.
    fn missing_key(&self, store: &Store) -> Option<KeyId> {
        let mut known = store.data_keys()?.known.iter();
        known
            .find(|record| self.keys.prints.get(&record.id) != Some(&record.fingerprint))
            .map(|record| record.id)
    }

    /// The same among those that seal something: the next one does not yet.
    pub(crate) fn missing_key_in_use(&self, store: &Store) -> Option<KeyId> {
        self.missing_key(store).filter(|id| store.data_keys().is_some_and(|keys| *id <= keys.active))
    }

    /// Whether a value that is sealed some time from now may be refused, or cannot be sealed.
    pub(crate) fn is_sealing_unsure(&self, raft: &Raft) -> bool {
        key_to_use(raft.store()).is_some()
            || self.missing_key_in_use(raft.store()).is_some()
            || self.active_key(raft).is_err()
    }

    /// What this member lacks of the keys in use, for people.
    pub(crate) fn lost_key_words(&self, raft: &Raft) -> Option<Message> {
        let (name, id) = (&raft.config().name, self.missing_key_in_use(raft.store())?);
        Some(message!(DataKeyLost { name, id }))
    }

    /// Brings the keyring in line with the state: asks for what is missing, forgets what is gone.
    pub(crate) fn tend_keyring(&mut self, raft: &Raft, effects: &mut Effects) {
        if self.keys_deadline(raft).is_some_and(|at| at <= raft.now().mono) {
            self.keys.asked_at = Some(raft.now().mono);
            let me = raft.config().member;
            let others: Vec<MemberId> =
                raft.store().members().map(|member| member.id).filter(|id| *id != me).collect();
            let leader = raft.node().leader().filter(|leader| *leader != me);
            for member in leader.map_or(others, |leader| vec![leader]) {
                send_peer(effects, member, &PeerMessage::WantKeys);
            }
        }
        // A state that lags behind the keyring knows less than there is: only what it knows to be past goes.
        let serves = raft.is_leading() && raft.is_serving();
        let Some(DataKeys { active, known }) = raft.store().data_keys() else { return };
        let unknown = |id| known.iter().all(|record| record.id != id);
        let made = self.keys.making.as_ref().map(|making| making.id);
        // Who serves lags behind nobody: what it made and the log refused goes too.
        let last = known.last().map(|record| record.id);
        let past = |id| unknown(id) && (id < *active || (serves && Some(id) > last && Some(id) != made));
        if self.keys.ring.retain(|id| !past(id)) {
            self.keep_ring(effects);
        }
    }

    /// When a missing key is asked for again.
    pub(crate) fn keys_deadline(&self, raft: &Raft) -> Option<Instant> {
        let due = self.keys.asked_at.map_or(raft.now().mono, |at| at + ASK_AGAIN);
        self.missing_key(raft.store()).map(|_| due)
    }

    pub(crate) fn on_want_keys(&self, store: &Store, effects: &mut Effects, from: MemberId) {
        if store.member(from).is_none() {
            return;
        }
        let keys: Vec<(KeyId, Clear)> =
            self.keys.ring.iter().map(|(id, key)| (id, Clear::new(key.reveal().to_vec()))).collect();
        if !keys.is_empty() {
            send_peer(effects, from, &PeerMessage::Keys(keys));
        }
    }

    /// Only what the state knows by its fingerprint is taken.
    pub(crate) fn on_keys(&mut self, store: &Store, effects: &mut Effects, keys: &[(KeyId, Clear)]) {
        let Some(known) = store.data_keys().cloned() else { return };
        let mut news = false;
        for (id, bytes) in keys {
            let Some(key) = DataKey::from_slice(bytes.reveal()) else { continue };
            let right = known.record(*id).is_some_and(|record| record.fingerprint == key.fingerprint());
            if right && self.keys.ring.get(*id) != Some(&key) {
                self.keys.ring.insert(*id, key);
                news = true;
            }
        }
        if news {
            self.keep_ring(effects);
        }
    }

    fn keep_ring(&mut self, effects: &mut Effects) {
        self.keys.sequence += 1;
        self.keys.prints = fingerprints(&self.keys.ring);
        let (sequence, keyring) = (self.keys.sequence, self.keys.ring.clone());
        effects.act(Action::KeepKeys { sequence, keyring });
    }

    /// The keyring as it was at this write is durable.
    pub(crate) fn on_keys_kept(
        &mut self,
        raft: &Raft,
        effects: &mut Effects,
        audit: &mut Audit,
        sequence: u64,
    ) {
        if sequence != self.keys.sequence {
            return;
        }
        self.keys.durable = self.keys.prints.clone();
        let Some(making) = &mut self.keys.making else { return };
        if making.proposed || making.sequence > sequence {
            return;
        }
        making.proposed = true;
        let (id, client) = (making.id, making.client.clone());
        let Some(fingerprint) = self.keys.durable.get(&id).copied().filter(|_| raft.is_leading()) else {
            return;
        };
        let command = Command::AddKey { id, fingerprint };
        match client {
            None => self.propose_step(effects, command),
            Some(asked) => {
                let purpose = Purpose::Client { handle: asked.handle };
                if let Err(error) = effects.propose_for(&asked, command, purpose) {
                    self.keys.making = None;
                    audit.refuse(raft, effects, &asked, error);
                }
            }
        }
    }

    /// A new data key.
    ///
    /// # Errors
    /// There is no data key yet, or one is being created.
    pub(crate) fn rotate_key(
        &mut self,
        store: &Store,
        effects: &mut Effects,
        asked: &Asked,
    ) -> Result<(), ApiError> {
        if store.data_keys().is_none_or(DataKeys::is_empty) || self.keys.making.is_some() {
            let message = message!(DataKeyBeingMade);
            return Err(ApiError::new(ErrorCode::Unavailable, message));
        }
        self.make_key(store, effects, Some(asked.clone()));
        Ok(())
    }

    fn make_key(&mut self, store: &Store, effects: &mut Effects, client: Option<Asked>) {
        let keys = store.data_keys();
        let last = keys.and_then(|keys| keys.known.last()).map_or(KeyId(0), |record| record.id);
        let id = KeyId(last.0 + 1);
        let mut bytes = [0; seal::KEY_LEN];
        self.keys.rng.fill_bytes(&mut bytes);
        self.keys.ring.insert(id, DataKey::new(bytes));
        self.keep_ring(effects);
        self.keys.making = Some(Making { id, client, sequence: self.keys.sequence, proposed: false });
    }

    /// The number of a key has come into the log, or was refused there.
    pub(crate) fn on_key_added(&mut self) {
        self.keys.making.take_if(|making| making.proposed);
    }

    /// The lead ended: whoever leads makes one when it is asked again.
    pub(super) fn end_making(&mut self, effects: &mut Effects) {
        if let Some(asked) = self.keys.making.take().and_then(|making| making.client) {
            let message = message!(LeaderChanged);
            effects.reply(asked.handle, Err(ApiError::new(ErrorCode::Unavailable, message)));
        }
    }

    /// The next step of a key's way, one entry at a time.
    pub(crate) fn move_keys(&mut self, raft: &Raft, effects: &mut Effects, is_ordering_certificates: bool) {
        let store = raft.store();
        let Some(keys) = store.data_keys() else { return };
        if self.is_key_step_proposed || self.keys.making.is_some() {
            return;
        }
        if keys.is_empty() {
            if raft.all_report_own_version() {
                self.make_key(store, effects, None);
            }
            return;
        }
        if let Some(next) = keys.next() {
            // It was lost with its maker.
            let is_kept = store.members().any(|member| member.key >= Some(next.id));
            if !is_kept && self.missing_key(store) == Some(next.id) && raft.all_report_own_version() {
                return self.make_key(store, effects, None);
            }
            // A certificate that came before the step is applied would be sealed with the old key.
            if is_ordering_certificates {
                return;
            }
        }
        let sealed = !store.is_in_clear() || !raft.all_report_own_version();
        let settled = keys.known.len() == 1 && keys.next().is_none() && sealed;
        let Some(command) = (!settled).then(|| self.next_key_step(raft)).flatten() else { return };
        self.propose_step(effects, command);
    }

    fn propose_step(&mut self, effects: &mut Effects, command: Command) {
        self.is_key_step_proposed = true;
        effects.propose_own(command, Purpose::Keys);
    }

    fn next_key_step(&mut self, raft: &Raft) -> Option<Command> {
        let store = raft.store();
        let keys = store.data_keys()?.clone();
        if keys.next().is_some() {
            return key_to_use(store).map(|id| Command::UseKey { id });
        }
        if store.is_in_clear() && raft.all_report_own_version() {
            return self.reseal_other(raft, keys.active);
        }
        let old = keys.known.iter().map(|record| record.id).find(|id| *id < keys.active)?;
        match self.reseal_one(raft, keys.active) {
            Some(command) => Some(command),
            None => (store.sealed_with(old) == 0).then_some(Command::DropKey { id: old }),
        }
    }

    fn reseal_one(&mut self, raft: &Raft, active: KeyId) -> Option<Command> {
        let nonce = self.keys.nonce();
        let cluster = raft.config().cluster;
        let behind = raft.store().items().find_map(|item| {
            let version = item.versions.iter().find(|version| version.value.key != active)?;
            Some((item, version))
        });
        let Some((item, version)) = behind else { return self.reseal_other(raft, active) };
        let (kind, name) = (item.spec.kind, &item.spec.name);
        let place = Place { cluster, of: Of::Item { kind, name, version: version.number } };
        let opened = self.keys.ring.open(&place, &version.value);
        let sealed = opened.and_then(|value| self.keys.ring.seal(active, nonce, &place, value.reveal()));
        let value = sealed.ok()?;
        let (name, number, from) = (name.clone(), version.number, version.value.key);
        Some(Command::Reseal { kind, name, number, from, value })
    }

    pub(crate) fn on_key_step_applied(&mut self) {
        self.is_key_step_proposed = false;
    }

    pub(crate) fn keys_view(&self, raft: &Raft) -> KeysView {
        let keys = raft.store().data_keys().cloned().unwrap_or_default();
        let behind = raft.store().sealings().filter(|with| *with != Some(keys.active)).count();
        KeysView {
            active: keys.active,
            made: keys.record(keys.active).map(|record| record.made),
            next: keys.next().map(|next| next.id),
            behind: u32::try_from(behind).unwrap_or(u32::MAX),
            waits: self.keys_wait(raft, &keys).unwrap_or_default().to_string(),
        }
    }

    /// What a key waits for that does not come by itself.
    pub(super) fn keys_wait(&self, raft: &Raft, keys: &DataKeys) -> Option<Message> {
        let wanted = keys.next().map_or(keys.active, |next| next.id);
        let lacks = raft.store().members().filter(|member| wanted > KeyId(0) && member.key < Some(wanted));
        let names: Vec<&str> = lacks.map(|member| member.name.as_str()).collect();
        if names.is_empty() {
            return self.lost_key_words(raft);
        }
        Some(message!(DataKeyNotDistributed { wanted, managers: names.join(", ") }))
    }
}

/// Whether a member may vote as far as keys go.
pub(crate) fn keeps_active_key(store: &Store, id: MemberId) -> bool {
    let active = store.data_keys().map_or(KeyId(0), |keys| keys.active);
    active == KeyId(0) || store.member(id).is_some_and(|member| member.key >= Some(active))
}

/// The next key, once every member keeps it.
fn key_to_use(store: &Store) -> Option<KeyId> {
    let next = store.data_keys()?.next()?.id;
    store.members().all(|member| member.key >= Some(next)).then_some(next)
}
