//! Notices containers that do not replace their connections after another service's restart.
//!
//! The proxy carries both the connections that a container opens to other services and those of its clients. A
//! container is [disconnected](Disconnected) when all of this holds:
//!
//! 1. Its last connections to a service were cut: the other side ended them, and that replica is gone or its
//!    node was unreachable. A server that closes idle connections cuts nothing.
//! 2. The service accepts connections again.
//! 3. The container has had clients over [`GRACE`] since then, and has not tried to connect.
//!
//! Its next connection to the service ends that state.

use std::{collections::BTreeMap, time::Duration};

use model::{
    id::{NodeId, ServiceId, TaskId},
    time::Instant,
};

use crate::{Table, control::Disconnected};

/// A pool that checks its connections has replaced them after so many seconds of requests.
pub const GRACE: Duration = Duration::from_secs(10);
/// The routes show the end of a replica within this time after its connections have ended.
const ROUTES_FOLLOW: Duration = Duration::from_secs(15);

/// The connections of one container to one service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Caller {
    /// The task that connects.
    pub task: TaskId,
    /// The number of its container.
    pub attempt: u32,
    /// The service that it connects to.
    pub service: ServiceId,
}

/// The container at the other end of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Server {
    /// Its task.
    pub task: TaskId,
    /// Its number.
    pub attempt: u32,
    /// Its node.
    pub node: NodeId,
    /// The port that was connected to.
    pub port: u16,
}

/// Who has ended a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EndedBy {
    /// The container that opened it.
    Client,
    /// The other side, with a clean end or a reset.
    Server,
    /// The proxy, because the other node does not answer.
    Outage,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Connected,
    /// The other side has ended a connection, which may be its usual behaviour.
    Closed {
        server: Server,
        at: Instant,
        is_outage: bool,
    },
    Cut {
        port: u16,
        clients_since: Option<Instant>,
    },
    Disconnected,
}

#[derive(Debug)]
struct Connections {
    open: u32,
    state: State,
}

/// The outgoing connections of this node's containers.
#[derive(Debug, Default)]
pub struct Reconnects {
    callers: BTreeMap<Caller, Connections>,
    /// When a connection with another node broke last.
    outages: BTreeMap<NodeId, Instant>,
}

impl Reconnects {
    /// A connection was established.
    pub fn opened(&mut self, caller: Caller) {
        let own = self.callers.entry(caller).or_insert(Connections { open: 0, state: State::Connected });
        (own.open, own.state) = (own.open + 1, State::Connected);
    }

    /// A connection could not be established: the container is trying.
    pub fn refused(&mut self, caller: Caller) {
        if let Some(Connections { state: State::Cut { clients_since, .. }, .. }) =
            self.callers.get_mut(&caller)
        {
            *clients_since = None;
        }
    }

    /// A connection has ended; called once for each that was [opened](Self::opened).
    pub fn ended(&mut self, caller: Caller, server: Server, by: EndedBy, now: Instant) {
        let Some(own) = self.callers.get_mut(&caller) else { return };
        own.open = own.open.saturating_sub(1);
        if by != EndedBy::Client {
            own.state = State::Closed { server, at: now, is_outage: by == EndedBy::Outage };
        }
    }

    /// A connection with another node has broken, with all that it carried.
    pub fn outage(&mut self, node: NodeId, now: Instant) {
        self.outages.insert(node, now);
    }

    /// Returns the disconnected containers. `had_clients`: since the last call. Linear in the callers.
    pub fn judge(
        &mut self,
        table: &Table,
        now: Instant,
        had_clients: impl Fn(TaskId) -> bool,
    ) -> Vec<Disconnected> {
        let mut found = Vec::new();
        self.callers.retain(|caller, own| {
            let runs = table.local_attempt(caller.task) == Some(caller.attempt);
            let Some(service) = table.service(caller.service).filter(|_| runs) else { return false };
            if let State::Closed { server, at, is_outage } = own.state {
                let was_unreachable =
                    self.outages.get(&server.node).is_some_and(|it| *it + ROUTES_FOLLOW >= at);
                let is_gone = table.attempt_of(server.task) != Some(server.attempt);
                if own.open == 0 && (is_outage || was_unreachable || is_gone) {
                    own.state = State::Cut { port: server.port, clients_since: None };
                } else if now.since(at) > ROUTES_FOLLOW {
                    own.state = State::Connected;
                }
            } else if let State::Cut { port, clients_since } = &mut own.state {
                if !table.accepts(service, *port) {
                    *clients_since = None;
                } else if had_clients(caller.task) && now.since(*clients_since.get_or_insert(now)) >= GRACE {
                    own.state = State::Disconnected;
                }
            }
            if own.state == State::Disconnected {
                found.push(Disconnected {
                    task: caller.task,
                    attempt: caller.attempt,
                    service: service.name.clone(),
                });
            }
            own.open > 0 || own.state != State::Connected
        });
        self.outages.retain(|_, at| now.since(*at) <= 2 * ROUTES_FOLLOW);
        found
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use model::traffic::route::{Endpoint, RouteTable, ServiceRoute};

    use super::*;
    use crate::control::{LocalTask, MeshConfig};

    const APP: Caller = Caller { task: TaskId(1), attempt: 1, service: ServiceId(2) };
    const DB: Server = Server { task: TaskId(2), attempt: 1, node: NodeId(2), port: 3306 };

    /// The routes while this attempt of the database listens on these ports.
    fn table(attempt: u32, listening: Option<&[u16]>) -> Table {
        let endpoint = Endpoint {
            task: DB.task,
            node: DB.node,
            addresses: Vec::new(),
            targets: Vec::new(),
            hostname: String::new(),
            is_unheard: false,
            listening: listening.map(Box::from),
            attempt,
            ..Endpoint::default()
        };
        let route = ServiceRoute {
            service: APP.service,
            name: "db".into(),
            endpoints: vec![endpoint],
            ..Default::default()
        };
        let address = Ipv4Addr::new(10, 128, 1, 2);
        let config = MeshConfig {
            table: RouteTable { services: vec![route], ..RouteTable::default() },
            locals: vec![LocalTask {
                task: APP.task,
                service: ServiceId(1),
                address,
                unready: false,
                attempt: 1,
            }],
            ..MeshConfig::default()
        };
        Table::compile(&config, &|_, _| String::new()).0
    }

    /// A pool of two connections, of which so many have ended.
    fn pool(ended: usize, by: EndedBy) -> Reconnects {
        let mut reconnects = Reconnects::default();
        (0..2).for_each(|_| reconnects.opened(APP));
        (0..ended).for_each(|_| reconnects.ended(APP, DB, by, Instant::ZERO));
        reconnects
    }

    /// The first second at which the application counts as disconnected.
    fn found_at(reconnects: &mut Reconnects, table: &Table, has_clients: bool) -> Option<u64> {
        (0..60).find(|second| {
            !reconnects.judge(table, Instant::from_millis(second * 1_000), |_| has_clients).is_empty()
        })
    }

    #[test]
    fn a_dead_pool_is_found_after_ten_seconds_of_clients_until_it_connects() {
        let (mut reconnects, restarted) = (pool(2, EndedBy::Server), table(2, None));
        assert_eq!(found_at(&mut reconnects, &restarted, true), Some(11));
        reconnects.opened(APP);
        assert_eq!(found_at(&mut reconnects, &restarted, true), None);
    }

    #[test]
    fn an_outage_between_nodes_cuts_connections_without_a_restart() {
        assert_eq!(found_at(&mut pool(2, EndedBy::Outage), &table(1, None), true), Some(11));
        let mut reconnects = pool(2, EndedBy::Server);
        reconnects.outage(DB.node, Instant::ZERO);
        assert_eq!(found_at(&mut reconnects, &table(1, None), true), Some(11));
    }

    #[test]
    fn nothing_is_found_without_every_sign() {
        let restarted = table(2, None);
        assert_eq!(found_at(&mut pool(2, EndedBy::Server), &restarted, false), None, "no clients");
        assert_eq!(found_at(&mut pool(2, EndedBy::Client), &restarted, true), None, "closed by the client");
        assert_eq!(found_at(&mut pool(1, EndedBy::Server), &restarted, true), None, "one still works");
        assert_eq!(found_at(&mut pool(2, EndedBy::Server), &table(1, None), true), None, "an idle timeout");
        assert_eq!(found_at(&mut pool(2, EndedBy::Server), &table(2, Some(&[])), true), None, "not back yet");
    }
}
