//! Snapshots: taken every so many entries or bytes, or when a peer needs one; the log behind them is cut. How long they are says how large
//! the whole state is.

use bytes::Bytes;
use consensus::{MAX_SNAPSHOT, SnapshotMeta};
use model::{
    cluster::Object,
    message,
    request::{ApiError, ErrorCode, Request, Waiting},
    stack::StackAction,
    status::SubjectKind,
};

use crate::{
    Action, SpaceState,
    effects::Effects,
    raft::{Raft, records},
};

/// Bytes of a state that is written in a few milliseconds.
const SMALL: u64 = 1 << 20;
/// From here on the status says how large the state has become: a manager could not receive one of [`MAX_SNAPSHOT`].
const LARGE: u64 = MAX_SNAPSHOT / 4;
/// From here on nothing new is taken.
const FULL: u64 = MAX_SNAPSHOT / 4 * 3;

/// What has gathered since the last snapshot, and the one being encoded.
#[derive(Default)]
pub(crate) struct Snapshots {
    entries: u64,
    bytes: u64,
    encoding: Option<SnapshotMeta>,
    asked: bool,
    /// Bytes of the last one.
    size: u64,
}

impl Snapshots {
    pub(crate) fn count(&mut self, size: u64) {
        self.entries += 1;
        self.bytes += size;
    }

    /// The leader's snapshot replaced everything.
    pub(crate) fn restart(&mut self) {
        *self = Self::default();
    }
}

impl Raft {
    pub(crate) fn on_space(&mut self, effects: &mut Effects, space: SpaceState) {
        if space > self.space {
            self.snapshots.asked = true;
            effects.warn(format!(
                "the disk of the log has little room left ({space:?}): clients' changes are refused"
            ));
        }
        self.space = space;
        self.disks.space(space, self.now.mono);
    }

    pub(crate) fn take_due_snapshot(&mut self, effects: &mut Effects) {
        self.snapshots.asked |= self.node.take_snapshot_wanted();
        let knobs = &self.config.knobs;
        let Snapshots { entries, bytes, size, asked, .. } = self.snapshots;
        // A large state is not written again for a log that is much smaller than itself.
        let is_worth_it = 2 * bytes + SMALL >= size;
        let due =
            asked || (entries >= knobs.snapshot_entries && is_worth_it) || bytes >= knobs.snapshot_bytes;
        if !due || self.snapshots.encoding.is_some() {
            return;
        }
        let index = self.node.applied();
        let Some(term) = self.node.term_of(index).filter(|_| index > self.node.snapshot_index()) else {
            self.snapshots.asked = false;
            return;
        };
        let meta = SnapshotMeta { index, term, membership: self.node.membership().clone() };
        let conf = records::blob(&meta, Bytes::new()).conf;
        self.snapshots = Snapshots { encoding: Some(meta), size, ..Snapshots::default() };
        effects.act(Action::EncodeSnapshot { index, term, conf, state: Box::new(self.store.clone()) });
    }

    pub(crate) fn on_snapshot_encoded(&mut self, effects: &mut Effects, index: u64, bytes: Bytes) {
        let Some(meta) = self.snapshots.encoding.take_if(|meta| meta.index == index) else { return };
        self.snapshots.size = bytes.len() as u64;
        if let Some(write) = self.node.snapshot_taken(meta, bytes) {
            self.persist(effects, records::persist(&write));
        }
    }

    /// The state grows towards its bound.
    pub(crate) fn state_waits(&self) -> Option<Waiting> {
        let size = self.snapshots.size;
        (size >= LARGE).then(|| {
            let why = message!(StateLarge { megabytes: size >> 20, max_megabytes: FULL >> 20 });
            Waiting::new(SubjectKind::Cluster.named("cluster state"), why, self.store.time())
        })
    }

    /// # Errors
    /// It would add to a state that is full.
    pub(crate) fn check_state_size(&self, request: &Request) -> Result<(), ApiError> {
        let adds = matches!(
            request,
            Request::CreateService(_)
                | Request::Put { object: Object::Item { .. }, .. }
                | Request::UpdateItem { .. }
                | Request::Put { object: Object::Cron(_), .. }
        ) || matches!(request, Request::Stack(stack) if matches!(stack.action, StackAction::Deploy { .. }));
        if !adds || self.snapshots.size < FULL {
            return Ok(());
        }
        let message = message!(StateFull { megabytes: FULL >> 20 });
        Err(ApiError::new(ErrorCode::Exhausted, message))
    }
}
