//! Records in the log which copies of volumes are lost, and when they are in order again.
//!
//! Each note is proposed before the facts, report or removal that it follows from, so no state
//! shows a volume as absent without showing it as lost. `control` holds the tasks back.

use model::{
    command::Command,
    id::NodeId,
    node::{Facts, NodeState, session::TaskReport},
    request::ExecEnd,
    service::task::{Task, TaskState},
    volume::{DataTask, VolumeOptions, copy::CopyState},
};
use store::Store;

use crate::{
    agents::Agents,
    effects::{Effects, proposals::Purpose},
    lookup::volumes::kept_on,
    raft::Raft,
};

/// Unlike [`Facts::lacks_volume`], this also holds while the engine is slow to answer: its last list
/// is still the only evidence of the loss.
fn is_absent(facts: &Facts, volume: &str) -> bool {
    facts.lists_all_volumes() && !facts.engine.is_empty() && !facts.volumes.contains(volume)
}

fn note(volume: &str, node: NodeId, state: Option<CopyState>) -> Command {
    Command::NoteCopy { volume: volume.to_owned(), node, state }
}

impl Agents {
    /// Compares a node's new list of volumes with its previous one.
    pub(super) fn note_copies_in_facts(
        &self,
        raft: &Raft,
        effects: &mut Effects,
        node: NodeId,
        facts: &Facts,
    ) {
        let store = raft.store();
        let session = self.sessions.by_node.get(&node).and_then(|it| self.sessions.by_connection.get(it));
        let stored = store.node(node).map(|node| &node.facts);
        let Some(before) = session.map(|session| session.latest_facts()).or(stored) else { return };
        let mut notes = Vec::new();
        for volume in before.volumes.iter().filter(|volume| is_absent(facts, volume)) {
            if self.lead.as_ref().is_some_and(|lead| lead.requested_removals.contains(volume)) {
                notes.extend(notes_of_requested_removal(store, volume, node));
            } else if store.is_current_copy(volume, node) {
                notes.push(note(volume, node, Some(CopyState::Lost)));
            }
        }
        // A container may be reported before its volume. And a list that was taken just before the
        // container was created looks like a loss, whose note may still be on its way into the log.
        let is_noting = effects.proposals().any(|purpose| matches!(purpose, Purpose::VolumeLoss));
        for volume in facts.volumes.difference(&before.volumes) {
            let has_state = is_noting || store.copy_state(volume, node).is_some();
            let runs_with_it = |task: &Task| {
                task.observed.state == TaskState::Running && volumes_of(store, task).any(|own| own == volume)
            };
            if has_state && store.tasks_on_node(node).any(runs_with_it) {
                notes.push(note(volume, node, None));
            }
        }
        propose_notes(raft, effects, notes);
    }

    /// A container that runs uses up a confirmation. One that has run proves a loss even if the
    /// volume was created and removed while no manager was listening.
    pub(super) fn note_copies_in_reports(
        &self,
        raft: &Raft,
        effects: &mut Effects,
        connection: u64,
        reports: &[TaskReport],
    ) {
        let store = raft.store();
        let Some(session) = self.sessions.by_connection.get(&connection) else { return };
        let (node, facts, mut notes) = (session.node, session.latest_facts(), Vec::new());
        for TaskReport { task, observed } in reports.iter().filter(|it| !it.observed.container.is_empty()) {
            let is_open = |task: &&Task| task.node == Some(node) && !task.observed.state.is_terminal();
            let Some(task) = store.task(*task).filter(is_open) else { continue };
            for volume in volumes_of(store, task) {
                let state = store.copy_state(volume, node);
                match observed.state {
                    TaskState::Running | TaskState::Completed if facts.volumes.contains(volume) => {
                        notes.extend(state.map(|_| note(volume, node, None)));
                    }
                    // A container that exists holds its volumes, and a stopped task was reported before.
                    TaskState::Running | TaskState::Stopping | TaskState::Stopped => {}
                    // A confirmation covers the containers that were known when it was given.
                    _ if state.is_some() && !task.observed.container.is_empty() => {}
                    _ if is_absent(facts, volume) && store.is_current_copy(volume, node) => {
                        notes.push(note(volume, node, Some(CopyState::Lost)));
                    }
                    _ => {}
                }
            }
        }
        propose_notes(raft, effects, notes);
    }

    /// A client has begun to remove a volume, so its absence will be no loss.
    pub(crate) fn expect_volume_removal(&mut self, volume: String) {
        if let Some(lead) = &mut self.lead {
            lead.requested_removals.insert(volume);
        }
    }

    /// Work on a volume has failed, so no removal of it is expected.
    pub(crate) fn cancel_volume_removal(&mut self, volume: &str) {
        if let Some(lead) = &mut self.lead {
            lead.requested_removals.remove(volume);
        }
    }

    /// A node no longer has a volume, by a new disk or by hand. If it is the volume's home, its
    /// backups are suspended and the loss is reported.
    pub(super) fn note_loss(&mut self, store: &Store, effects: &mut Effects, node: NodeId, volume: String) {
        suspend_backups_on(store, effects, node, &volume);
        let was_asked = self.lead.as_mut().is_some_and(|lead| lead.requested_removals.remove(&volume));
        if !was_asked && kept_on(store, node, &volume).is_some() {
            effects.propose_own(Command::NoteLoss { volume, lost: true }, Purpose::Nobody);
        }
    }
}

/// `orchctl volume rm` frees the name, but must not make an older copy the current one.
fn notes_of_requested_removal(store: &Store, volume: &str, node: NodeId) -> Vec<Command> {
    if store.leaves_older_copy(volume, node) {
        return vec![note(volume, node, Some(CopyState::Lost))];
    }
    let was_lost = store.volume(volume).is_some_and(|known| known.spec.lost.is_some())
        && store.is_current_copy(volume, node);
    let forgets_loss = was_lost.then(|| Command::NoteLoss { volume: volume.to_owned(), lost: false });
    let forgets_state = store.copy_state(volume, node).map(|_| note(volume, node, None));
    forgets_state.into_iter().chain(forgets_loss).collect()
}

/// Records the losses that a removal causes, or of which it removes the last evidence.
pub(crate) fn note_copies_lost_by(raft: &Raft, effects: &mut Effects, command: &Command) {
    let store = raft.store();
    let is_down = |id| store.node(id).is_some_and(|node| node.state == NodeState::Down);
    let notes = match command {
        Command::RemoveNode { id, force } if *force || is_down(*id) => store.losses_of_node_removal(*id),
        Command::RemoveService { id } => {
            store.service(*id).map(|it| store.losses_of_service_removal(it)).unwrap_or_default()
        }
        _ => return,
    };
    propose_notes(raft, effects, notes);
}

/// A copy that somebody has restored or created on request is the one to start with.
pub(crate) fn note_copy_provided(raft: &Raft, effects: &mut Effects, end: &ExecEnd) {
    let restore = DataTask::Restore { snapshot: String::new(), replace: false };
    let provides = [restore.verb(), DataTask::Create(VolumeOptions::default()).verb()].contains(&&*end.verb);
    let node = end.node.filter(|_| end.done && provides);
    if let Some(node) = node.filter(|node| raft.store().copy_state(&end.task, *node) == Some(CopyState::Lost))
    {
        propose_notes(raft, effects, vec![note(&end.task, node, Some(CopyState::Confirmed))]);
    }
}

fn volumes_of<'s>(store: &'s Store, task: &Task) -> impl Iterator<Item = &'s str> + use<'s> {
    let template = store.service(task.service).and_then(|it| it.template_of(task.template));
    template.into_iter().flat_map(|template| template.container.volumes())
}

/// Managers of an earlier release cannot read these entries. During an upgrade the volume's
/// [`lost`](model::volume::VolumeSpec::lost) time and its home hold its tasks back.
fn propose_notes(raft: &Raft, effects: &mut Effects, notes: Vec<Command>) {
    if !notes.is_empty() && raft.all_report_own_version() {
        notes.into_iter().for_each(|note| effects.propose_own(note, Purpose::VolumeLoss));
    }
}

/// Suspends the schedule of a volume whose data on a node is none or a part, if that is its
/// home: its snapshots would take the place of the good ones.
pub(crate) fn suspend_backups_on(store: &Store, effects: &mut Effects, node: NodeId, volume: &str) {
    if kept_on(store, node, volume).is_some_and(|spec| spec.scheduled().is_some() && !spec.backup_suspended) {
        let volume = volume.to_owned();
        effects.propose_own(Command::SuspendBackups { volume, suspended: true }, Purpose::Nobody);
    }
}
