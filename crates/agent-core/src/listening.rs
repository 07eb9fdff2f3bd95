//! Finds out when a container without a health check has begun to listen.
//!
//! A running process is not a ready one. A replica with published ports is first ready when it listens on one
//! of their targets. In a network its open ports are also reported while it may still be starting, so that
//! connections to its service's other ports are refused, as wait-for-port scripts expect.
//!
//! The ports are read from the kernel's table of sockets. MariaDB counts a connection that is only opened and
//! closed as an error, and blocks the client's address after a hundred.

use std::time::Duration;

use model::{
    id::TaskId,
    message,
    node::session::Assignment,
    service::task::{Health, MAX_LISTENING},
    status::Message,
    time::Instant,
};

use crate::{action::Action, agent::Agent, container::Phase, event::Listeners};

/// The pause between two looks is a quarter of the container's age, within these limits.
const MIN_INTERVAL: Duration = Duration::from_millis(20);
const MAX_INTERVAL: Duration = Duration::from_secs(1);
/// A server whose ports have not changed for this long has started. RabbitMQ opens its main port half a
/// minute after its first one.
const SETTLED_AFTER: Duration = Duration::from_secs(60);
/// A container that has opened no port for this long is no server.
const MAX_START: Duration = Duration::from_secs(600);

/// The search for one container's ports.
#[derive(Debug)]
pub(crate) struct Listening {
    /// One of these has to be open; empty once that was so.
    awaited: Vec<u16>,
    /// `None` once the search is over.
    open: Option<Vec<u16>>,
    is_in_network: bool,
    began: Instant,
    changed: Instant,
    /// When to look again; `None` while a look is under way.
    next: Option<Instant>,
    has_answer: bool,
}

impl Listening {
    fn new(assignment: &Assignment, now: Instant) -> Option<Self> {
        let (spec, awaited) = (&assignment.container, assignment.target_ports.clone());
        let is_probed = spec.probes.startup.is_some() || spec.probes.readiness.is_some();
        let is_in_network = !spec.networks.is_empty();
        (assignment.is_replica && !is_probed && (is_in_network || !awaited.is_empty())).then(|| Self {
            awaited,
            open: Some(Vec::new()),
            is_in_network,
            began: now,
            changed: now,
            next: Some(now),
            has_answer: false,
        })
    }

    /// Why the container is not ready yet, if that is so.
    pub(crate) fn waits(&self) -> Option<Message> {
        let ports = || Vec::from_iter(self.awaited.iter().map(u16::to_string)).join(" or ");
        (!self.awaited.is_empty()).then(|| message!(PortsNotListening { ports: ports() }))
    }

    /// Whether the container's readiness depends on a first look.
    pub(crate) fn lacks_answer(&self) -> bool {
        !self.has_answer && !self.awaited.is_empty()
    }

    /// See [`Observed::listening`](model::service::task::Observed::listening).
    pub(crate) fn reported(&self) -> Option<Box<[u16]>> {
        let open = self.open.as_deref().filter(|_| self.is_in_network && self.awaited.is_empty());
        open.filter(|ports| ports.len() <= MAX_LISTENING).map(Box::from)
    }

    fn take(&mut self, answer: Listeners, now: Instant) {
        let age = now.since(self.began);
        self.next = Some(now + (age / 4).clamp(MIN_INTERVAL, MAX_INTERVAL));
        let ports = match answer {
            Listeners::Ports(ports) => ports,
            Listeners::Hidden => {
                (self.awaited, self.open) = (Vec::new(), None);
                return;
            }
            Listeners::Unknown => return,
        };
        self.has_answer = true;
        if self.awaited.iter().any(|port| ports.contains(port)) {
            self.awaited.clear();
        }
        if self.open.as_ref() != Some(&ports) {
            self.changed = now;
        }
        let has_started = age >= MAX_START || (!ports.is_empty() && now.since(self.changed) >= SETTLED_AFTER);
        let is_over = self.awaited.is_empty() && (has_started || !self.is_in_network);
        self.open = (!is_over).then_some(ports);
    }
}

impl Agent {
    /// Asks for the ports of a task's running container, when that is due.
    pub(crate) fn list_ports(&mut self, id: TaskId, now: Instant) {
        let Some(task) = self.tasks.get_mut(&id).filter(|task| task.is_wanted()) else { return };
        let Some(assignment) = &task.assignment else { return };
        let current = task.containers.iter_mut().find(|(_, container)| container.attempt == task.attempt);
        let Some((name, container)) = current.filter(|(_, it)| it.phase == Phase::Running && !it.doubted)
        else {
            return;
        };
        // A port that is published later does not take a running container out of rotation.
        let is_starting = task.observed.container != *name || task.starting == *name;
        if container.listening.is_none()
            && is_starting
            && container.health == Health::None
            && !container.was_ready
        {
            container.listening = Listening::new(assignment, now).map(Box::new);
        }
        let Some(listening) = container.listening.as_mut().filter(|it| it.open.is_some()) else { return };
        if !listening.awaited.is_empty() {
            // A wrong target port can be corrected without a new container.
            listening.awaited.clone_from(&assignment.target_ports);
        }
        match listening.next {
            Some(at) if at <= now => {
                listening.next = None;
                self.actions.push_back(Action::ListPorts { task: id, container: name.clone() });
            }
            Some(at) => self.timers.extend([(at, id)]),
            None => {}
        }
    }

    pub(crate) fn ports_listed(&mut self, id: TaskId, container: &str, answer: Listeners, now: Instant) {
        let container = self.tasks.get_mut(&id).and_then(|task| task.containers.get_mut(container));
        if let Some(listening) = container.and_then(|container| container.listening.as_mut()) {
            listening.take(answer, now);
            self.dirty.insert(id);
        }
    }
}
