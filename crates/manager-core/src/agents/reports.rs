//! What agents report: heartbeats stay with the leader, transitions go into the log once, folded per task.

use std::time::Duration;

use model::{
    command::Command,
    id::NodeId,
    message,
    node::{
        Facts,
        session::{AgentMessage, ManagerMessage, TaskReport},
    },
    service::task::Observed,
};
use store::Store;

use crate::{
    Action, SpaceState,
    agents::{
        Agents,
        files::{on_certificate_wish, on_file_wish},
        session::State,
    },
    effects::{Effects, Signal, proposals::Purpose},
    pki::Pki,
    raft::Raft,
};

/// Bytes of reports in one entry, roughly; the rest follows in the next. An entry that the log does
/// not take ends the leader.
const MAX_REPORTS: usize = 512 << 10;

/// About what a report takes in an entry.
fn bytes_of(observed: &Observed) -> usize {
    const NUMBERS: usize = 64;
    let exits = observed.exit.as_deref().into_iter().chain(observed.attempts.iter().map(|it| &it.exit));
    let messages = exits.map(|exit| &exit.message).chain([&observed.message]);
    let texts = [&*observed.container, &observed.image]
        .into_iter()
        .chain(observed.attempts.iter().map(|it| &*it.container));
    let storage = observed.storage.iter();
    let mounts = storage.flat_map(|it| it.volumes.keys().chain(it.volumes.values()).chain(&it.network));
    texts.chain(mounts.map(String::as_str)).map(|text| text.len() + NUMBERS).sum::<usize>()
        + messages.map(|message| message.size() + NUMBERS).sum::<usize>()
        + (observed.ports.len() + observed.addresses.len()) * NUMBERS
}

impl Agents {
    /// A message of a welcome agent.
    pub(super) fn on_session_message(
        &mut self,
        raft: &Raft,
        effects: &mut Effects,
        pki: &Pki,
        connection: u64,
        node: NodeId,
        message: AgentMessage,
    ) {
        let store = raft.store();
        let now = raft.now().mono;
        let Some(lead) = &mut self.lead else { return };
        match message {
            AgentMessage::Goodbye { hold } => return lead.liveness.goodbye(store, node, hold, now),
            _ => lead.liveness.beat(store, node, now),
        }
        match message {
            AgentMessage::Heartbeat { number, clock, .. } => {
                self.note_clock(raft, connection, clock);
                let message = ManagerMessage::HeartbeatAck {
                    number,
                    checkpoint: self.next_checkpoint(store, pki, connection),
                };
                effects.act(Action::SendAgent { connection, message });
            }
            AgentMessage::RenewLeases { number } => self.leases.asked(connection, node, number),
            AgentMessage::Report(reports) => self.take_reports(raft, effects, connection, reports),
            AgentMessage::Facts(facts) => self.take_facts(raft, effects, connection, facts),
            AgentMessage::NeedFullSet => {
                lead.dirty.mark_node(node);
                if let Some((_, session)) = self.sessions.of_node(node)
                    && let State::Open(open) = &mut session.state
                {
                    (open.whole, open.offered) = (true, None);
                }
            }
            AgentMessage::Seen(_)
            | AgentMessage::Counted { .. }
            | AgentMessage::Load(_)
            | AgentMessage::Routed(_)
            | AgentMessage::ImageResolved { .. }
            | AgentMessage::PullWish { .. }
            | AgentMessage::Fetched { .. }
            | AgentMessage::FetchDelayed { .. }
            | AgentMessage::PullEnded { .. } => {
                effects.signal(Signal::AgentMessage { connection, node, message: Box::new(message) });
            }
            AgentMessage::Pong => self.refuse_rival(raft, effects, pki, node),
            AgentMessage::Goodbye { .. } | AgentMessage::Hello { .. } => {}
            AgentMessage::FileWish { task } => on_file_wish(raft, effects, pki, connection, node, task),
            AgentMessage::CertificateWish { secret } => {
                on_certificate_wish(raft, effects, pki, connection, node, secret);
            }
        }
    }

    /// Keeps what is new of a node's own tasks.
    pub(super) fn take_reports(
        &mut self,
        raft: &Raft,
        effects: &mut Effects,
        connection: u64,
        reports: Vec<TaskReport>,
    ) {
        self.note_copies_in_reports(raft, effects, connection, &reports);
        let is_upgrading = !raft.runs_one_version();
        let Some(session) = self.sessions.by_connection.get_mut(&connection) else { return };
        for TaskReport { task: id, mut observed } in reports {
            let Some(task) = raft.store().task(id).filter(|task| task.node == Some(session.node)) else {
                continue;
            };
            session.known.insert(id);
            if task.observed.state.is_terminal() || bytes_of(&observed) > MAX_REPORTS {
                continue;
            }
            session.withheld.remove(&id);
            // An older manager would skip these fields, and hold another state than the leader.
            if is_upgrading {
                observed.listening = None;
                observed.attempts.iter_mut().for_each(|attempt| attempt.startup = Duration::ZERO);
            }
            if is_upgrading && observed.storage != task.observed.storage {
                session.withheld.insert(id, observed.clone());
                self.sessions.withholding.insert(connection);
                observed.storage.clone_from(&task.observed.storage);
            }
            if !task.is_changed_by(&observed) && !session.observing {
                session.reports.remove(&id);
            } else {
                session.reports.insert(id, observed);
            }
        }
        if !session.reports.is_empty() {
            self.sessions.reporting.insert(connection);
        }
    }

    fn take_facts(&mut self, raft: &Raft, effects: &mut Effects, connection: u64, facts: Facts) {
        if !model::validate::validate_facts(&facts).is_empty() {
            return;
        }
        let Some(node) = self.sessions.by_connection.get(&connection).map(|session| session.node) else {
            return;
        };
        let facts = self.facts_to_record(raft, effects, node, facts);
        let Some(session) = self.sessions.by_connection.get_mut(&connection) else { return };
        session.facts = Some(facts);
        self.sessions.reporting.insert(connection);
    }

    /// Returns an agent's facts as they go into the log, and notes the volumes that its node has lost.
    pub(super) fn facts_to_record(
        &mut self,
        raft: &Raft,
        effects: &mut Effects,
        node: NodeId,
        mut facts: Facts,
    ) -> Facts {
        let store = raft.store();
        let Some(known) = store.node(node).map(|node| &node.facts) else { return facts };
        facts.keep_engine_facts_of(known);
        // It would get what constraints bind to that name, with its secrets.
        if facts.hostname != known.hostname && store.nodes_by_name(&facts.hostname).next().is_some() {
            let taken = std::mem::replace(&mut facts.hostname, known.hostname.clone());
            facts.problems.push(message!(HostnameTaken { taken }));
        }
        self.sessions.withheld_volume_options.remove(&node);
        // An older manager would skip the field, and hold another state than the leader.
        if facts.volumes_with_options != known.volumes_with_options && !raft.runs_one_version() {
            let reported =
                std::mem::replace(&mut facts.volumes_with_options, known.volumes_with_options.clone());
            self.sessions.withheld_volume_options.insert(node, reported);
        }
        let lost: Vec<String> =
            known.volumes.iter().filter(|name| facts.lacks_volume(name)).cloned().collect();
        self.note_copies_in_facts(raft, effects, node, &facts);
        lost.into_iter().for_each(|volume| self.note_loss(store, effects, node, volume));
        facts
    }

    fn take_withheld_volume_options(&mut self, raft: &Raft, effects: &mut Effects) {
        for (node, volumes_with_options) in std::mem::take(&mut self.sessions.withheld_volume_options) {
            // A node without a session reports its facts when it connects.
            let Some((connection, session)) = self.sessions.of_node(node) else { continue };
            let newest = session.facts.clone().or_else(|| raft.store().node(node).map(|it| it.facts.clone()));
            if let Some(facts) = newest {
                self.take_facts(raft, effects, connection, Facts { volumes_with_options, ..facts });
            }
        }
    }

    /// One entry per node is on its way at a time; what comes meanwhile is folded into the next.
    pub(crate) fn propose_reports(&mut self, raft: &Raft, effects: &mut Effects) {
        if !self.sessions.withholding.is_empty() && raft.runs_one_version() {
            for connection in std::mem::take(&mut self.sessions.withholding) {
                let session = self.sessions.by_connection.get_mut(&connection);
                let withheld = session.into_iter().flat_map(|session| std::mem::take(&mut session.withheld));
                let reports = withheld.map(|(task, observed)| TaskReport { task, observed }).collect();
                self.take_reports(raft, effects, connection, reports);
            }
        }
        if !self.sessions.withheld_volume_options.is_empty() && raft.runs_one_version() {
            self.take_withheld_volume_options(raft, effects);
        }
        if self.sessions.reporting.is_empty() || raft.space() == SpaceState::Exhausted {
            return;
        }
        let connections = std::mem::take(&mut self.sessions.reporting);
        for connection in connections {
            for (command, purpose) in self.reports_of(raft.store(), effects, connection) {
                effects.propose_own(command, purpose);
            }
            self.note_heard(effects, connection);
        }
    }

    /// Tells the control loop when nothing that a node has reported is missing in the state.
    pub(super) fn note_heard(&self, effects: &mut Effects, connection: u64) {
        if let Some(session) = self.sessions.by_connection.get(&connection)
            && matches!(session.state, State::Open(_))
            && session.reports.is_empty()
            && !session.observing
        {
            effects.signal(Signal::NodeReported(session.node));
        }
    }

    fn reports_of(&mut self, store: &Store, effects: &Effects, connection: u64) -> Vec<(Command, Purpose)> {
        let mut commands = Vec::new();
        let Some(session) = self.sessions.by_connection.get_mut(&connection) else { return commands };
        let State::Open(open) = &session.state else { return commands };
        let (node, incarnation) = (session.node, open.fence.incarnation);
        if !session.observing {
            let reports = std::mem::take(&mut session.reports).into_iter();
            let news = reports
                .filter(|(id, observed)| store.task(*id).is_some_and(|task| task.is_changed_by(observed)));
            let (mut reports, mut bytes) = (Vec::new(), 0);
            for (task, observed) in news {
                if bytes > MAX_REPORTS {
                    session.reports.insert(task, observed);
                } else {
                    bytes += bytes_of(&observed);
                    reports.push(TaskReport { task, observed });
                }
            }
            if !reports.is_empty() {
                session.observing = true;
                commands.push((Command::Observe { node, incarnation, reports }, Purpose::Observe { node }));
            }
        }
        let known = store.node(node).map(|node| &node.facts);
        // A registration on its way brings older facts than those that the state has now.
        let registers =
            || effects.proposals().any(|of| matches!(of, Purpose::Register { node: own } if *own == node));
        if !session.recording
            && let Some(facts) = session.facts.take().filter(|facts| known != Some(facts) || registers())
        {
            session.recording = true;
            session.set_facts(facts.clone());
            commands.push((Command::NodeFacts { id: node, incarnation, facts }, Purpose::Facts { node }));
        }
        commands
    }

    pub(crate) fn on_observed(&mut self, effects: &mut Effects, node: NodeId) {
        if let Some((connection, session)) = self.sessions.of_node(node) {
            session.observing = false;
            if !session.reports.is_empty() {
                self.sessions.reporting.insert(connection);
            }
            self.note_heard(effects, connection);
        }
    }

    pub(crate) fn on_facts_recorded(&mut self, node: NodeId) {
        if let Some((connection, session)) = self.sessions.of_node(node) {
            session.recording = false;
            if session.facts.is_some() {
                self.sessions.reporting.insert(connection);
            }
        }
    }
}
