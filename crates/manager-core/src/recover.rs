//! A new cluster of one, when a majority is lost for good: from a survivor's disk, or from a backup.
//!
//! Everything on the disk is kept, what was never acknowledged included: an entry that others had acknowledged may look
//! like that here, and losing it would break a promise, while applying one more breaks none. The survivor gets a new Raft
//! id and a later term, so that the lost members, should they come back, are strangers.

use bytes::Bytes;
use consensus::{Body, Membership, SnapshotMeta};
use model::{
    command::{Command, Entry},
    id::MemberId,
    identity::Identity,
    time::WallTime,
};
use proto::codec::{Message, encode};

use crate::{RecoverError, Recovered, records};

/// Terms are raised by so many: the lost majority may have held elections that the survivor did not see.
const TERM_GAP: u64 = 1_000;
/// After a backup the log goes on so much further: clients and agents have seen what came after it, under numbers that must not
/// come again with other contents. A busy cluster needs months for as many entries.
const INDEX_GAP: u64 = 1_000_000_000;
/// Managers that joined after the backup are strangers as well.
const MEMBER_GAP: u64 = 1_000;

/// What recovery gives.
#[derive(Debug)]
pub struct Recovery {
    /// The new manager's Raft id: its certificate must name it.
    pub member: MemberId,
    /// To be written to an empty log, as the only contents.
    pub recovered: Recovered,
    /// The state, for its authority, which signs the new certificate.
    pub state: store::Store,
}

/// Rewrites what a survivor's disk has into a cluster of one. Pure: the disk is the caller's, and the old one should be
/// kept.
///
/// # Errors
/// The disk has no cluster, or what it has cannot be read.
pub fn recover(old: &Recovered, address: &str, wall: WallTime) -> Result<Recovery, RecoverError> {
    let (start, mut state) = records::start(old)?;
    let mut last = (start.snapshot.index, start.snapshot.term.max(start.hard_state.term));
    for entry in start.entries.iter().filter(|entry| entry.index > start.snapshot.index) {
        last = (entry.index, last.1.max(entry.term));
        if let Body::Normal(bytes) = &entry.body
            && !bytes.is_empty()
        {
            let what = format!("entry {}", entry.index);
            let read = Entry::from_bytes(bytes);
            state.apply(entry.index, &read.map_err(|source| RecoverError::Unreadable { what, source })?);
        }
    }
    alone(state, last, false, address, wall)
}

/// Makes a cluster of one from the state in a backup and the term of the leader that made it.
///
/// # Errors
/// The state cannot be read, or has no cluster.
pub fn restore(state: &[u8], term: u64, address: &str, wall: WallTime) -> Result<Recovery, RecoverError> {
    let what = "the backup's state".to_owned();
    let state = records::decode_state(state).map_err(|source| RecoverError::Unreadable { what, source })?;
    let last = (state.applied() + INDEX_GAP, term);
    alone(state, last, true, address, wall)
}

/// The only member has an id that nobody had before.
fn alone(
    mut state: store::Store,
    (index, term): (u64, u64),
    from_backup: bool,
    address: &str,
    wall: WallTime,
) -> Result<Recovery, RecoverError> {
    let Some(cluster) = state.cluster() else { return Err(RecoverError::Nothing) };
    let member = MemberId(cluster.last_member.0 + if from_backup { MEMBER_GAP } else { 1 });
    let (index, term) = (index + 1, term + TERM_GAP);
    let entry = Entry {
        at: state.time().next(wall),
        request: None,
        actor: Identity::Manager(member),
        command: Command::RecoverMembers { survivor: member, address: address.to_owned(), from_backup },
        origin: Default::default(),
    };
    state.apply(index, &entry);
    let meta = SnapshotMeta { index, term, membership: Membership::alone(member) };
    let hard_state = consensus::HardState { term, vote: 0, commit: index };
    let bytes: Bytes = records::encode_state(&state);
    let recovered = Recovered {
        hard_state: Some(encode(&hard_state)),
        snapshot: Some(records::blob(&meta, bytes)),
        entries: Vec::new(),
    };
    Ok(Recovery { member, recovered, state })
}
