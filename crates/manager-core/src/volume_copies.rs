//! Records in the log which copies of volumes are lost, and when they are in order again.
//!
//! Each note is proposed before the facts, report or removal that it follows from, so no state
//! shows a volume as absent without showing it as lost. `control` holds the tasks back.

use model::{
    command::Command,
    id::NodeId,
    node::{Facts, NodeState},
    request::{ApiError, ExecEnd},
    session::TaskReport,
    task::{Task, TaskState},
    volume::{DataTask, VolumeOptions},
    volume_copy::CopyState,
};

use crate::{Manager, proposal::Purpose};

/// Unlike [`Facts::lacks_volume`], this also holds while the engine is slow to answer: its last list
/// is still the only evidence of the loss.
fn is_absent(facts: &Facts, volume: &str) -> bool {
    facts.lists_all_volumes() && !facts.engine.is_empty() && !facts.volumes.contains(volume)
}

fn note(volume: &str, node: NodeId, state: Option<CopyState>) -> Command {
    Command::NoteCopy { volume: volume.to_owned(), node, state }
}

impl Manager {
    /// # Errors
    /// The node is not found, or a restore or move of the volume is under way.
    pub(crate) fn set_volume_home(&self, volume: &str, node: &str) -> Result<Command, ApiError> {
        let node = self.store.resolve_node(node)?.id;
        self.execs.not_restoring_elsewhere(volume, node)?;
        self.keeps_home_while_moved(volume, node)?;
        Ok(self.store.confirmation(volume, node))
    }

    /// Compares a node's new list of volumes with its previous one.
    pub(crate) fn note_copies_in_facts(&mut self, node: NodeId, facts: &Facts) {
        let session = self.sessions.by_node.get(&node).and_then(|it| self.sessions.by_connection.get(it));
        let stored = self.store.node(node).map(|node| &node.facts);
        let Some(before) = session.map(|session| session.latest_facts()).or(stored) else { return };
        let mut notes = Vec::new();
        for volume in before.volumes.iter().filter(|volume| is_absent(facts, volume)) {
            if self.lead.as_ref().is_some_and(|lead| lead.volume_plans.removed.contains(volume)) {
                notes.extend(self.notes_of_requested_removal(volume, node));
            } else if self.store.is_current_copy(volume, node) {
                notes.push(note(volume, node, Some(CopyState::Lost)));
            }
        }
        // A container may be reported before its volume. And a list that was taken just before the
        // container was created looks like a loss, whose note may still be on its way into the log.
        let is_noting = self.proposals.any(|purpose| matches!(purpose, Purpose::VolumeLoss));
        for volume in facts.volumes.difference(&before.volumes) {
            let has_state = is_noting || self.store.copy_state(volume, node).is_some();
            let runs_with_it = |task: &Task| {
                task.observed.state == TaskState::Running && self.volumes_of(task).any(|own| own == volume)
            };
            if has_state && self.store.tasks_on_node(node).any(runs_with_it) {
                notes.push(note(volume, node, None));
            }
        }
        self.propose_notes(notes);
    }

    /// `orchctl volume rm` frees the name, but must not make an older copy the current one.
    fn notes_of_requested_removal(&self, volume: &str, node: NodeId) -> Vec<Command> {
        if self.store.leaves_older_copy(volume, node) {
            return vec![note(volume, node, Some(CopyState::Lost))];
        }
        let was_lost = self.volume(volume).is_some_and(|known| known.spec.lost.is_some())
            && self.store.is_current_copy(volume, node);
        let forgets_loss = was_lost.then(|| Command::NoteLoss { volume: volume.to_owned(), lost: false });
        let forgets_state = self.store.copy_state(volume, node).map(|_| note(volume, node, None));
        forgets_state.into_iter().chain(forgets_loss).collect()
    }

    /// A container that runs uses up a confirmation. One that has run proves a loss even if the
    /// volume was created and removed while no manager was listening.
    pub(crate) fn note_copies_in_reports(&mut self, connection: u64, reports: &[TaskReport]) {
        let Some(session) = self.sessions.by_connection.get(&connection) else { return };
        let (node, facts, mut notes) = (session.node, session.latest_facts(), Vec::new());
        for TaskReport { task, observed } in reports.iter().filter(|it| !it.observed.container.is_empty()) {
            let is_open = |task: &&Task| task.node == Some(node) && !task.observed.state.is_terminal();
            let Some(task) = self.store.task(*task).filter(is_open) else { continue };
            for volume in self.volumes_of(task) {
                let state = self.store.copy_state(volume, node);
                match observed.state {
                    TaskState::Running | TaskState::Completed if facts.volumes.contains(volume) => {
                        notes.extend(state.map(|_| note(volume, node, None)));
                    }
                    // A container that exists holds its volumes, and a stopped task was reported before.
                    TaskState::Running | TaskState::Stopping | TaskState::Stopped => {}
                    // A confirmation covers the containers that were known when it was given.
                    _ if state.is_some() && !task.observed.container.is_empty() => {}
                    _ if is_absent(facts, volume) && self.store.is_current_copy(volume, node) => {
                        notes.push(note(volume, node, Some(CopyState::Lost)));
                    }
                    _ => {}
                }
            }
        }
        self.propose_notes(notes);
    }

    /// Records the losses that a removal causes, or of which it removes the last evidence.
    pub(crate) fn note_copies_lost_by(&mut self, command: &Command) {
        let is_down = |id| self.store.node(id).is_some_and(|node| node.state == NodeState::Down);
        let notes = match command {
            Command::RemoveNode { id, force } if *force || is_down(*id) => {
                self.store.losses_of_node_removal(*id)
            }
            Command::RemoveService { id } => {
                self.store.service(*id).map(|it| self.store.losses_of_service_removal(it)).unwrap_or_default()
            }
            _ => return,
        };
        self.propose_notes(notes);
    }

    /// A copy that somebody has restored or created on request is the one to start with.
    pub(crate) fn note_copy_provided(&mut self, end: &ExecEnd) {
        let restore = DataTask::Restore { snapshot: String::new(), replace: false };
        let provides =
            [restore.verb(), DataTask::Create(VolumeOptions::default()).verb()].contains(&&*end.verb);
        let node = end.node.filter(|_| end.done && provides);
        if let Some(node) =
            node.filter(|node| self.store.copy_state(&end.task, *node) == Some(CopyState::Lost))
        {
            self.propose_notes(vec![note(&end.task, node, Some(CopyState::Confirmed))]);
        }
    }

    fn volumes_of(&self, task: &Task) -> impl Iterator<Item = &str> + use<'_> {
        let template = self.store.service(task.service).and_then(|it| it.template_of(task.template));
        template.into_iter().flat_map(|template| template.container.volumes())
    }

    /// Managers of an earlier release cannot read these entries. During an upgrade the volume's
    /// [`lost`](model::volume::VolumeSpec::lost) time and its home hold its tasks back.
    fn propose_notes(&mut self, notes: Vec<Command>) {
        if !notes.is_empty() && self.all_report_own_version() {
            notes.into_iter().for_each(|note| self.propose_own(note, Purpose::VolumeLoss));
        }
    }
}
