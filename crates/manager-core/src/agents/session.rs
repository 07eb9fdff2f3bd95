//! Agents' sessions: greeting, registration, welcome, farewell.
//!
//! Only a serving leader has sessions; everywhere else an agent is redirected. A session's fence holds the term and the
//! leader's count of sessions, so that whatever an older connection or a deposed leader still sends is refused by the
//! agent. A node is registered in the log before it is welcomed, because its incarnation is part of the fence.
//!
//! One node is one machine. Who greets as a node whose agent is connected may be that agent,
//! started anew or on a new connection, or a machine with a copy of its directory. Nothing that
//! lies on a disk tells them apart, so the older one is asked whether it is there: while it
//! answers, the newcomer is refused.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use model::{
    access::identity::Identity,
    cluster::restore::{Checkpoint, RunningTask},
    command::{Answer, Command, Rejection},
    id::{NodeId, TaskId},
    message,
    node::{
        Facts, Incarnation, Node, NodeState,
        session::{AgentMessage, Fence, ManagerAddress, ManagerMessage, PROTOCOL, TaskReport},
    },
    request::Waiting,
    service::task::Observed,
    status::SubjectKind,
    time::Instant,
};
use store::Store;

use crate::{
    Action,
    agents::{
        Agents, checkpoint,
        clock_skew::ClockError,
        dispatch::Sent,
        restore_homes::{has_forgotten_tasks, is_from_before},
    },
    effects::{Effects, Signal, proposals::Purpose},
    lookup::to_u32,
    pki::Pki,
    raft::Raft,
};

/// Agents connected to one leader: the size that it is measured for, twice over.
const MAX_SESSIONS: usize = 20_000;
/// Every agent beats at least so often within the patience with its node.
const LEAST_BEATS: u32 = 5;
/// From so many agents on, nodes with a long patience beat more rarely, as Nomad's do.
const MANY_SESSIONS: u32 = 1_000;
/// Then each of them adds so much to the time between two beats.
const HEARTBEAT_PER_SESSION: Duration = Duration::from_millis(1);
/// Such an agent still beats so often within its patience. It gives a silent leader up after four
/// beats, and has to find the next one in the rest.
const BEATS_WITHIN_PATIENCE: u32 = 10;
/// An agent that says nothing for so long after it connected is cut off.
const HELLO_WITHIN: Duration = Duration::from_secs(10);
/// An agent that is there answers within this time. Less than agents wait for their welcome, and
/// than a node may be silent.
const PONG_WITHIN: Duration = Duration::from_millis(700);
/// Who was refused because another machine is that node may ask again after so long: the other one
/// may have gone.
const RIVAL_AGAIN: Duration = Duration::from_secs(10);
/// A refused machine that does not ask again for so long has gone.
const RIVAL_GONE: Duration = Duration::from_secs(30);
/// A node registers so often within [`REGISTRATION_TIME`], each time with an entry of the log;
/// agents that crash again and again need less.
const REGISTRATIONS: u32 = 10;
/// See [`REGISTRATIONS`].
const REGISTRATION_TIME: Duration = Duration::from_secs(10);

/// What an agent said of itself first.
#[derive(Debug, Clone)]
pub(crate) struct Hello {
    protocol: u32,
    pub(super) facts: Facts,
    pub(super) fence: Option<Fence>,
    pub(super) hash: u64,
    incarnation: Option<Incarnation>,
    pub(super) reports: Vec<TaskReport>,
    run: u64,
    pub(super) writers: Vec<(TaskId, String)>,
    pub(super) checkpoint: Box<Checkpoint>,
    pub(super) running: Vec<RunningTask>,
    /// The agent has had no session since the last restore. Derived by the leader.
    pub(super) is_from_before: bool,
}

/// A session in which assignments flow.
#[derive(Debug, Clone)]
pub(crate) struct Open {
    pub(super) fence: Fence,
    pub(super) sent: Sent,
    /// The hash that the agent offered: if it is that of the whole set, nothing needs to be sent.
    pub(super) offered: Option<u64>,
    /// The next set is a whole one.
    pub(super) whole: bool,
    pub(super) checkpoint: checkpoint::Sent,
    /// The time between two beats that it was asked for.
    pub(super) heartbeat: Duration,
}

pub(crate) enum State {
    /// No hello yet.
    Opening,
    /// This member leads but does not serve yet.
    Waiting(Box<Hello>),
    /// Another connection of the same node is asked whether its agent is there.
    Doubted(Box<Hello>),
    /// The node's registration is on its way through the log.
    Registering(Box<Hello>, Incarnation),
    /// Welcome.
    Open(Box<Open>),
}

/// One connection of one agent.
pub(crate) struct Session {
    pub(super) node: NodeId,
    pub(super) state: State,
    /// Tasks that the agent itself has spoken of: it knows how they ended.
    pub(super) known: BTreeSet<TaskId>,
    /// Transitions that are not in the log yet, folded per task.
    pub(super) reports: BTreeMap<TaskId, Observed>,
    /// Reports that were logged without their storage, because the managers' versions differ.
    pub(super) withheld: BTreeMap<TaskId, Observed>,
    pub(super) observing: bool,
    pub(super) facts: Option<Facts>,
    pub(super) recording: bool,
    last_facts: Facts,
    again: bool,
    run: u64,
    /// How wrong the node's clock is, where it is, and since when.
    pub(super) clock: Option<(ClockError, Instant)>,
}

impl Session {
    /// What the node registers with when it has to register again.
    pub(super) fn set_facts(&mut self, facts: Facts) {
        self.last_facts = facts;
    }

    /// The newest facts that the agent has sent, which may not be in the log yet.
    pub(super) fn latest_facts(&self) -> &Facts {
        self.facts.as_ref().unwrap_or(&self.last_facts)
    }
}

/// Somebody who greeted as a node that is connected.
struct Rival {
    connection: u64,
    /// When it is let in unless the older one has answered.
    until: Instant,
}

/// A machine that is refused because another one is that node.
pub(crate) struct Double {
    hostname: String,
    since: Instant,
    last: Instant,
}

/// All connections of agents.
#[derive(Default)]
pub(crate) struct Sessions {
    pub(super) by_connection: BTreeMap<u64, Session>,
    pub(super) by_node: BTreeMap<NodeId, u64>,
    /// Connections with something to record.
    pub(super) reporting: BTreeSet<u64>,
    /// Connections with [withheld](Session::withheld) reports.
    pub(super) withholding: BTreeSet<u64>,
    /// [`Facts::volumes_with_options`] that are recorded once all managers run one release.
    pub(super) withheld_volume_options: BTreeMap<NodeId, BTreeSet<String>>,
    silent_until: BTreeSet<(Instant, u64)>,
    rivals: BTreeMap<NodeId, Rival>,
    doubles: BTreeMap<NodeId, Double>,
    /// How often each node registered, since when.
    registrations: BTreeMap<NodeId, (u32, Instant)>,
    /// The list of managers changed: agents are told.
    pub(super) managers_changed: bool,
}

impl Sessions {
    pub(crate) fn len(&self) -> usize {
        self.by_connection.len()
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        let rivals = self.rivals.values().map(|rival| rival.until);
        self.silent_until.first().map(|(at, _)| *at).into_iter().chain(rivals).min()
    }

    /// Whether a node may be registered once more.
    fn may_register(&mut self, node: NodeId, now: Instant) -> bool {
        let (count, since) = self.registrations.entry(node).or_insert((0, now));
        if now.since(*since) >= REGISTRATION_TIME {
            (*count, *since) = (0, now);
        }
        *count += 1;
        *count <= REGISTRATIONS
    }

    /// The current connection of a node.
    pub(crate) fn of_node(&mut self, node: NodeId) -> Option<(u64, &mut Session)> {
        let connection = *self.by_node.get(&node)?;
        self.by_connection.get_mut(&connection).map(|session| (connection, session))
    }

    fn remove(&mut self, connection: u64) -> Option<Session> {
        let session = self.by_connection.remove(&connection)?;
        self.reporting.remove(&connection);
        self.silent_until.retain(|(_, silent)| *silent != connection);
        if self.by_node.get(&session.node) == Some(&connection) {
            self.by_node.remove(&session.node);
        }
        Some(session)
    }
}

impl Agents {
    /// Tells an agent whose session is open what the authority is, unless it has been the only one ever.
    /// `is_stale`: the state may have an older key of the node, which then has to get a new one.
    fn tell_agent_of_authority(&self, store: &Store, effects: &mut Effects, connection: u64, is_stale: bool) {
        let Some(cluster) = store.cluster() else { return };
        let Some(session) = self.sessions.by_connection.get(&connection) else { return };
        if !matches!(session.state, State::Open(_)) || (cluster.authority.former.is_empty() && !is_stale) {
            return;
        }
        let behind = |node: &Node| cluster.authority.is_behind(node.certificate, node.joined);
        let renew = is_stale || store.node(session.node).is_some_and(behind);
        let message = ManagerMessage::Authority { bundle: cluster.authority.bundle(), renew };
        effects.act(Action::SendAgent { connection, message });
    }

    pub(crate) fn on_agent_opened(
        &mut self,
        raft: &Raft,
        effects: &mut Effects,
        connection: u64,
        identity: Identity,
    ) {
        let Identity::Node(node) = identity else {
            return close_agent(effects, connection, "only agents open sessions");
        };
        if self.sessions.len() >= MAX_SESSIONS {
            return close_agent(effects, connection, "too many agents are connected to this manager");
        }
        self.sessions.silent_until.insert((raft.now().mono + HELLO_WITHIN, connection));
        let session = Session {
            node,
            state: State::Opening,
            known: BTreeSet::new(),
            reports: BTreeMap::new(),
            withheld: BTreeMap::new(),
            observing: false,
            facts: None,
            recording: false,
            last_facts: Facts::default(),
            again: false,
            run: 0,
            clock: None,
        };
        self.sessions.by_connection.insert(connection, session);
    }

    pub(crate) fn on_agent_closed(&mut self, raft: &Raft, effects: &mut Effects, pki: &Pki, connection: u64) {
        let Some(session) = self.sessions.remove(connection) else { return };
        let node = session.node;
        effects.signal(Signal::SessionClosed {
            connection,
            node,
            was_open: matches!(session.state, State::Open(_)),
        });
        if self.sessions.rivals.get(&node).is_some_and(|rival| rival.connection == connection) {
            self.sessions.rivals.remove(&node);
        }
        if !self.sessions.by_node.contains_key(&node) {
            if let Some(lead) = &mut self.lead {
                lead.liveness.closed(node);
            }
            self.admit_rival(raft, effects, pki, node);
        }
    }

    pub(crate) fn on_agent_message(
        &mut self,
        raft: &Raft,
        effects: &mut Effects,
        pki: &Pki,
        connection: u64,
        message: AgentMessage,
    ) {
        let Some(session) = self.sessions.by_connection.get(&connection) else { return };
        let node = session.node;
        match (&session.state, message) {
            (
                State::Opening,
                AgentMessage::Hello {
                    protocol,
                    facts,
                    fence,
                    hash,
                    incarnation,
                    reports,
                    run,
                    writers,
                    checkpoint,
                    running,
                },
            ) => {
                self.sessions.silent_until.retain(|(_, silent)| *silent != connection);
                let hello = Hello {
                    protocol,
                    facts,
                    fence,
                    hash,
                    incarnation,
                    reports,
                    run,
                    writers,
                    checkpoint,
                    running,
                    is_from_before: false,
                };
                self.on_hello(raft, effects, pki, connection, Box::new(hello));
            }
            (State::Opening, _) => {
                self.drop_session(raft, effects, pki, connection, "an agent says hello first")
            }
            (_, AgentMessage::Hello { .. }) => {
                self.drop_session(raft, effects, pki, connection, "a second hello")
            }
            (State::Waiting(_) | State::Doubted(_) | State::Registering(..), _) => {}
            // Not counted as heard, so that it is waited for with the patience that it had.
            (State::Open(open), message)
                if open.heartbeat > usual_heartbeat(raft, node)
                    && !matches!(message, AgentMessage::Goodbye { .. } | AgentMessage::Pong)
                    && open.heartbeat > longest_heartbeat(raft.store(), node) =>
            {
                self.drop_session(raft, effects, pki, connection, "it has to beat more often from now on");
            }
            (State::Open(_), message) => {
                self.on_session_message(raft, effects, pki, connection, node, message)
            }
        }
    }

    fn on_hello(
        &mut self,
        raft: &Raft,
        effects: &mut Effects,
        pki: &Pki,
        connection: u64,
        hello: Box<Hello>,
    ) {
        if raft.node().role() != consensus::Role::Leader {
            return self.redirect(raft, effects, pki, connection);
        }
        if raft.can_work() {
            return self.admit_session(raft, effects, pki, connection, hello);
        }
        if let Some(session) = self.sessions.by_connection.get_mut(&connection) {
            session.state = State::Waiting(hello);
        }
    }

    /// The lead began: those that wait are admitted.
    pub(crate) fn admit_waiting_sessions(&mut self, raft: &Raft, effects: &mut Effects, pki: &Pki) {
        let waiting = |(connection, session): (&u64, &Session)| {
            matches!(session.state, State::Waiting(_)).then_some(*connection)
        };
        let connections: Vec<u64> = self.sessions.by_connection.iter().filter_map(waiting).collect();
        for connection in connections {
            let Some(session) = self.sessions.by_connection.get_mut(&connection) else { continue };
            if let State::Waiting(hello) = std::mem::replace(&mut session.state, State::Opening) {
                self.on_hello(raft, effects, pki, connection, hello);
            }
        }
    }

    fn admit_session(
        &mut self,
        raft: &Raft,
        effects: &mut Effects,
        pki: &Pki,
        connection: u64,
        mut hello: Box<Hello>,
    ) {
        let store = raft.store();
        let Some(id) = self.sessions.by_connection.get(&connection).map(|session| session.node) else {
            return;
        };
        let problems = model::validate::validate_facts(&hello.facts);
        if let Some(problem) = problems.first() {
            return self.reject(
                raft,
                effects,
                pki,
                connection,
                format!("the facts of the node are not valid: {problem}"),
            );
        }
        hello.is_from_before = is_from_before(raft, hello.fence);
        if !self.check_checkpoint(raft, effects, pki, id, &mut hello) {
            if let Some(session) = self.sessions.by_connection.get_mut(&connection) {
                session.state = State::Waiting(hello);
            }
            return;
        }
        if store.node(id).is_none() {
            let host = &hello.facts.hostname;
            let message = format!(
                "node {id} ({host}) is not (or no longer) of this cluster; run `orch-agent leave` there, and join again"
            );
            return self.reject(raft, effects, pki, connection, message);
        }
        if hello.protocol < PROTOCOL {
            let message = format!(
                "orch-agent {} is not supported; its containers keep running. Upgrade it to version {}: orchctl upgrade",
                hello.facts.agent,
                raft.config().version
            );
            return self.reject(raft, effects, pki, connection, message);
        }
        if let Some(older) = self.rival_of(id, connection, hello.run) {
            let until = raft.now().mono + PONG_WITHIN;
            // One of the two is there.
            if let Some(lead) = &mut self.lead {
                lead.liveness.beat(store, id, raft.now().mono);
            }
            if let Some(session) = self.sessions.by_connection.get_mut(&connection) {
                session.state = State::Doubted(hello);
            }
            if let Some(other) = self.sessions.rivals.insert(id, Rival { connection, until }) {
                self.drop_session(raft, effects, pki, other.connection, "the agent has connected anew");
            }
            return effects.act(Action::SendAgent { connection: older, message: ManagerMessage::Ping });
        }
        hello.facts = self.facts_to_record(raft, effects, id, hello.facts);
        let Some(node) = store.node(id) else { return };
        let incarnation = self.next_incarnation(raft, node, &hello);
        let registered = node.state == NodeState::Ready && node.incarnation == incarnation;
        // A registration on its way may be that of the last connection, with older facts: these come after it.
        let overtaken = effects.proposals().any(|of| matches!(of, Purpose::Register { node } if *node == id));
        let settled = registered && node.facts == hello.facts && !overtaken;
        if !settled && !self.sessions.may_register(id, raft.now().mono) {
            return self.drop_session(raft, effects, pki, connection, "the node registers too often");
        }
        if let Some(old) = self.sessions.by_node.insert(id, connection).filter(|old| *old != connection) {
            self.drop_session(raft, effects, pki, old, "the agent has connected anew");
        }
        let Some(session) = self.sessions.by_connection.get_mut(&connection) else { return };
        session.last_facts = hello.facts.clone();
        session.run = hello.run;
        self.doubt_homes(store, effects, id, &hello);
        if settled {
            return self.welcome(raft, effects, connection, &hello, incarnation);
        }
        let Some(session) = self.sessions.by_connection.get_mut(&connection) else { return };
        let facts = hello.facts.clone();
        session.state = State::Registering(hello, incarnation);
        effects.propose_own(Command::NodeUp { id, incarnation, facts }, Purpose::Register { node: id });
    }

    /// The older connection of a node, if that may be another machine's.
    fn rival_of(&self, node: NodeId, connection: u64, run: u64) -> Option<u64> {
        let older = *self.sessions.by_node.get(&node).filter(|older| **older != connection)?;
        let session = self.sessions.by_connection.get(&older)?;
        (matches!(session.state, State::Open(_)) && run != session.run).then_some(older)
    }

    /// The older agent is there: the newcomer is another machine.
    pub(super) fn refuse_rival(&mut self, raft: &Raft, effects: &mut Effects, pki: &Pki, node: NodeId) {
        let Some(Rival { connection, .. }) = self.sessions.rivals.remove(&node) else { return };
        let Some(session) = self.sessions.by_connection.get(&connection) else { return };
        let State::Doubted(hello) = &session.state else { return };
        let (hostname, now) = (hello.facts.hostname.clone(), raft.now().mono);
        let name = raft.store().node(node).map(|node| node.facts.hostname.clone()).unwrap_or_default();
        self.sessions.doubles.retain(|_, double| now.since(double.last) < RIVAL_GONE);
        let since = self.sessions.doubles.get(&node).map(|double| double.since);
        if since.is_none() {
            effects.warn(format!(
                "a machine called {hostname} has a copy of the identity of node {name} and is refused"
            ));
        }
        self.sessions.doubles.insert(node, Double { hostname, since: since.unwrap_or(now), last: now });
        let message = format!(
            "this machine has a copy of the identity of node {name} ({node}), which runs elsewhere. To make it a node of its own: \
             orch-agent leave, then orch-agent join with a fresh token; do not remove node {name}"
        );
        effects.act(Action::SendAgent {
            connection,
            message: ManagerMessage::Refused { message, again: Some(RIVAL_AGAIN) },
        });
        self.drop_session(raft, effects, pki, connection, "another machine is this node");
    }

    /// The older connection of the node is gone.
    fn admit_rival(&mut self, raft: &Raft, effects: &mut Effects, pki: &Pki, node: NodeId) {
        let Some(Rival { connection, .. }) = self.sessions.rivals.remove(&node) else { return };
        let Some(session) = self.sessions.by_connection.get_mut(&connection) else { return };
        if let State::Doubted(hello) = std::mem::replace(&mut session.state, State::Opening) {
            self.on_hello(raft, effects, pki, connection, hello);
        }
    }

    /// Machines that are refused because they are copies, for the status.
    pub(crate) fn doubles_waiting(&self, raft: &Raft) -> Vec<Waiting> {
        let now = raft.now().mono;
        let lately = self.sessions.doubles.iter().filter(|(_, double)| now.since(double.last) < RIVAL_GONE);
        let waiting = |(node, double): (&NodeId, &Double)| {
            let name = &raft.store().node(*node)?.facts.hostname;
            let why = message!(IdentityCopied { hostname: double.hostname });
            let since = raft.time_before(now.since(double.since));
            Some(Waiting::new(SubjectKind::Node.named(name), why, since))
        };
        lately.filter_map(waiting).collect()
    }

    /// Under which registration a node goes on: its own while it remembers it and our fences are ahead of what it has
    /// stored; a new one after a loss of its memory, and after a recovery that took this cluster back in time.
    fn next_incarnation(&self, raft: &Raft, node: &Node, hello: &Hello) -> Incarnation {
        let stored = node.incarnation;
        let next = |incarnation: Incarnation| Incarnation(incarnation.0.saturating_add(1));
        let own = match hello.incarnation {
            Some(held) if held >= stored && held.0 > 0 => held,
            Some(_) | None => next(stored),
        };
        let cluster = raft.config().cluster;
        let behind = hello.fence.filter(|fence| {
            // A VM snapshot with memory repeats a term together with its session numbers.
            let next_session = self.lead.as_ref().map_or(0, |lead| lead.session) + 1;
            fence.cluster == cluster
                && (fence.incarnation, fence.term, fence.session) >= (own, raft.node().term(), next_session)
        });
        match behind {
            Some(fence) => next(fence.incarnation),
            None if own == stored && has_forgotten_tasks(raft.store(), node, hello) => next(own),
            None => own,
        }
    }

    pub(crate) fn on_registered(
        &mut self,
        raft: &Raft,
        effects: &mut Effects,
        pki: &Pki,
        node: NodeId,
        outcome: Result<Answer, Rejection>,
    ) {
        let current = raft.store().node(node).map(|node| (node.state, node.incarnation));
        // Its agent may be gone again, and without a lease it would be ready for ever.
        if let (Some((NodeState::Ready, _)), Some(lead)) = (current, &mut self.lead)
            && lead.liveness.silence(node, raft.now().mono).is_none()
        {
            lead.liveness.beat(raft.store(), node, raft.now().mono);
        }
        let Some((connection, session)) = self.sessions.of_node(node) else { return };
        session.again = false;
        let State::Registering(_, wanted) = &session.state else { return };
        let wanted = *wanted;
        if current == Some((NodeState::Ready, wanted)) {
            if let State::Registering(hello, _) = std::mem::replace(&mut session.state, State::Opening) {
                self.welcome(raft, effects, connection, &hello, wanted);
            }
            return;
        }
        match outcome {
            Err(Rejection::Missing { .. }) => {
                self.reject(raft, effects, pki, connection, "the node was removed".into())
            }
            Ok(_) | Err(_) => self.drop_session(
                raft,
                effects,
                pki,
                connection,
                "the registration was overtaken; connect again",
            ),
        }
    }

    /// A connected node that the state has as down: recorded as up once more.
    pub(super) fn register_again(&mut self, effects: &mut Effects, node: NodeId) {
        let Some((_, session)) = self.sessions.of_node(node) else { return };
        let State::Open(open) = &session.state else { return };
        if std::mem::replace(&mut session.again, true) {
            return;
        }
        let (incarnation, facts) = (open.fence.incarnation, session.last_facts.clone());
        effects.propose_own(Command::NodeUp { id: node, incarnation, facts }, Purpose::Register { node });
    }

    fn welcome(
        &mut self,
        raft: &Raft,
        effects: &mut Effects,
        connection: u64,
        hello: &Hello,
        incarnation: Incarnation,
    ) {
        let store = raft.store();
        let now = raft.now().mono;
        let managers = store.manager_addresses();
        let Some(node) = self.sessions.by_connection.get(&connection).map(|session| session.node) else {
            return;
        };
        let heartbeat = self.heartbeat_for(raft, node);
        let Some(lead) = &mut self.lead else { return };
        let Some(session) = self.sessions.by_connection.get_mut(&connection) else { return };
        lead.session += 1;
        lead.liveness.beat(store, node, now);
        lead.dirty.mark_node(node);
        let fence = Fence {
            cluster: raft.config().cluster,
            incarnation,
            term: raft.lead_term(),
            session: lead.session,
            sequence: 0,
        };
        session.known.extend(hello.reports.iter().map(|report| report.task));
        // What the agent said in its last session may still be on its way into the log: what it says now comes after it, and
        // is compared with what is known then.
        session.observing = effects
            .proposals()
            .any(|purpose| matches!(purpose, Purpose::Observe { node: of } if *of == node));
        session.recording =
            effects.proposals().any(|purpose| matches!(purpose, Purpose::Facts { node: of } if *of == node));
        session.facts = session.recording.then(|| hello.facts.clone());
        session.state = State::Open(Box::new(Open {
            fence,
            sent: Sent::default(),
            offered: Some(hello.hash),
            whole: true,

            checkpoint: checkpoint::Sent::default(),
            heartbeat,
        }));
        effects.signal(Signal::SessionOpened { connection, node, fence });
        let message = ManagerMessage::Welcome { protocol: PROTOCOL, fence, heartbeat, managers };
        effects.act(Action::SendAgent { connection, message });
        self.tell_agent_of_authority(store, effects, connection, hello.is_from_before);
        self.take_reports(raft, effects, connection, hello.reports.clone());
        self.note_heard(effects, connection);
    }

    /// The time between two beats for a node that is welcomed now.
    fn heartbeat_for(&self, raft: &Raft, node: NodeId) -> Duration {
        let (usual, sessions) = (usual_heartbeat(raft, node), to_u32(self.sessions.len()));
        if sessions <= MANY_SESSIONS {
            return usual;
        }
        usual.max(longest_heartbeat(raft.store(), node).min(HEARTBEAT_PER_SESSION * sessions))
    }

    /// Told to all when a manager came, went or moved.
    pub(crate) fn tell_managers(&mut self, store: &Store, effects: &mut Effects) {
        if !std::mem::take(&mut self.sessions.managers_changed) {
            return;
        }
        let managers = store.manager_addresses();
        let open = |(connection, session): (&u64, &Session)| {
            matches!(session.state, State::Open(_)).then_some(*connection)
        };
        let connections: Vec<u64> = self.sessions.by_connection.iter().filter_map(open).collect();
        for connection in connections {
            let message = ManagerMessage::Managers(managers.clone());
            effects.act(Action::SendAgent { connection, message });
        }
    }

    fn redirect(&mut self, raft: &Raft, effects: &mut Effects, pki: &Pki, connection: u64) {
        let leader = raft.node().leader().filter(|leader| *leader != raft.config().member);
        let leader = leader.and_then(|id| raft.store().member(id));
        let leader = leader.map(|member| ManagerAddress { id: member.id, address: member.address.clone() });
        let message = ManagerMessage::Redirect { leader, managers: raft.store().manager_addresses() };
        effects.act(Action::SendAgent { connection, message });
        self.drop_session(raft, effects, pki, connection, "this manager does not lead");
    }

    fn reject(&mut self, raft: &Raft, effects: &mut Effects, pki: &Pki, connection: u64, message: String) {
        let message = ManagerMessage::Refused { message, again: None };
        effects.act(Action::SendAgent { connection, message });
        self.drop_session(raft, effects, pki, connection, "refused");
    }

    /// This member does not lead: those that waited for it to begin go elsewhere.
    pub(crate) fn redirect_waiting(&mut self, raft: &Raft, effects: &mut Effects, pki: &Pki) {
        let greeted = |(connection, session): (&u64, &Session)| {
            (!matches!(session.state, State::Opening)).then_some(*connection)
        };
        let connections: Vec<u64> = self.sessions.by_connection.iter().filter_map(greeted).collect();
        for connection in connections {
            self.redirect(raft, effects, pki, connection);
        }
    }

    /// The lead ended: every agent is sent to the next one.
    pub(super) fn end_sessions(&mut self, raft: &Raft, effects: &mut Effects, pki: &Pki) {
        self.sessions.rivals.clear();
        let connections: Vec<u64> = self.sessions.by_connection.keys().copied().collect();
        for connection in connections {
            self.redirect(raft, effects, pki, connection);
        }
    }

    pub(crate) fn on_node_removed(&mut self, raft: &Raft, effects: &mut Effects, pki: &Pki, node: NodeId) {
        self.sessions.registrations.remove(&node);
        if let Some((connection, _)) = self.sessions.of_node(node) {
            self.reject(raft, effects, pki, connection, "the node was removed from the cluster".into());
        }
        effects.act(Action::Revoked(vec![Identity::Node(node)]));
    }

    pub(super) fn close_silent(
        &mut self,
        raft: &Raft,
        effects: &mut Effects,
        pki: &Pki,
        node: NodeId,
        message: &str,
    ) {
        if let Some((connection, _)) = self.sessions.of_node(node) {
            self.drop_session(raft, effects, pki, connection, message);
        }
    }

    pub(crate) fn expire_sessions(&mut self, raft: &Raft, effects: &mut Effects, pki: &Pki) {
        while let Some((_, connection)) =
            self.sessions.silent_until.first().copied().filter(|(at, _)| *at <= raft.now().mono)
        {
            self.drop_session(raft, effects, pki, connection, "no hello");
        }
        let late = |(node, rival): (&NodeId, &Rival)| (rival.until <= raft.now().mono).then_some(*node);
        let nodes: Vec<NodeId> = self.sessions.rivals.iter().filter_map(late).collect();
        for node in nodes {
            match self.sessions.by_node.get(&node) {
                Some(older) => self.drop_session(
                    raft,
                    effects,
                    pki,
                    *older,
                    "its agent does not answer, and has connected anew",
                ),
                None => self.admit_rival(raft, effects, pki, node),
            }
        }
    }

    /// Ends a connection from our side: no `AgentClosed` is needed.
    pub(super) fn drop_session(
        &mut self,
        raft: &Raft,
        effects: &mut Effects,
        pki: &Pki,
        connection: u64,
        reason: &str,
    ) {
        self.on_agent_closed(raft, effects, pki, connection);
        close_agent(effects, connection, reason);
    }

    /// Tells all agents about a new CA bundle.
    pub(crate) fn tell_agents_of_authority(&self, store: &Store, effects: &mut Effects) {
        for connection in self.sessions.by_connection.keys() {
            self.tell_agent_of_authority(store, effects, *connection, false);
        }
    }
}

fn usual_heartbeat(raft: &Raft, node: NodeId) -> Duration {
    raft.config().knobs.agent_heartbeat.min(patience_with(raft.store(), node) / LEAST_BEATS)
}

fn patience_with(store: &Store, node: NodeId) -> Duration {
    store.patience(store.node(node).map(|node| node.spec.class).unwrap_or_default())
}

/// Zero where a container has a lease: its node has to notice soon that a leader is silent.
fn longest_heartbeat(store: &Store, id: NodeId) -> Duration {
    let mut templates =
        store.tasks_on_node(id).filter_map(|task| store.service(task.service)?.template_of(task.template));
    match templates.any(|template| template.container.lease.is_some()) {
        true => Duration::ZERO,
        false => patience_with(store, id) / BEATS_WITHIN_PATIENCE,
    }
}

fn close_agent(effects: &mut Effects, connection: u64, reason: &str) {
    effects.act(Action::CloseAgent { connection, reason: reason.to_owned() });
}
