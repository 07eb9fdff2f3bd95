//! The states of a slot during a rollout. [`Standing`](super::standing::Standing) works them out.

/// How far a slot has come with the wanted template.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SlotState {
    /// An ended task keeps the slot: one of an older template, or one that is to be tried again.
    EndedOutdated,
    /// The slot has no task of the wanted template yet, or that task is still being monitored.
    Pending,
    /// The new task is being monitored, but its node's engine does not answer.
    Unobserved,
    /// The new task has not become healthy in time, or the old one does not stop.
    Overdue,
    /// The new task has been healthy for long enough.
    Ready,
    /// The new task has run to its end.
    Completed,
}

impl SlotState {
    /// Whether the wanted template has proved itself in the slot.
    pub(super) fn is_good(self) -> bool {
        matches!(self, Self::Ready | Self::Completed)
    }
}

/// Whether a replacement is under way in a slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Activity {
    Idle,
    /// The replacement has begun and is not over.
    InFlight,
    /// The present plan has decided something in the slot, which the store does not show yet.
    Decided,
}

/// Whether a slot counts towards the rollout's limits and its end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Participation {
    Counted,
    /// Passed over, because its node is unreachable or it has no room.
    Skipped,
    /// The new template did not become healthy in the slot, and the rollout goes on without it.
    GivenUp,
}

/// What keeps a slot's successor from being started, from the least to the most specific.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Blocker {
    None,
    /// The node is paused, lacks a label, or lacks the new image.
    Node,
    /// The successor can only go to a node whose agent is outdated.
    Upgrade,
    /// The drain was not forced, and no other node has room.
    Room,
}

/// What the slot's tasks and nodes show, whatever its state.
#[derive(Debug, Clone, Copy)]
pub(super) struct Observations {
    /// Some task of the slot is known to be healthy.
    pub(super) healthy: bool,
    /// The old task must leave its node.
    pub(super) leaves: bool,
    /// The slot's node is down.
    pub(super) is_lost: bool,
    /// A container is still stopping, so a third one must not start.
    pub(super) stopping: bool,
    /// The rollout waits for its canaries, and this slot is not one of them.
    pub(super) held: bool,
    /// A server runs the old task, or a successor that is not known to be healthy.
    pub(super) is_untried_on_server: bool,
    /// The successor was healthy when last heard, and its node or engine has been down since.
    pub(super) was_interrupted: bool,
    /// The successor has no room but the old replica's, and start-first was not asked for.
    pub(super) needs_its_room: bool,
    /// The unhealthy task is not from this rollout, so it neither fails nor delays the rollout.
    pub(super) old_failure: bool,
}
