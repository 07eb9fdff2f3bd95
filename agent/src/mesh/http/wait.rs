//! The wait for a replica's answer.
//!
//! How long an answer takes is the application's business: a report may need a minute. But a process
//! that hangs takes requests for ever. So a replica that lets a request wait for a second is asked
//! something that every server answers at once. Until it does, other replicas are preferred, and what
//! may be asked twice moves to one of them. A server that is merely busy answers when it has time.

use std::{
    net::{Ipv4Addr, SocketAddr, SocketAddrV4},
    sync::Arc,
    time::Duration,
};

use mesh::peer_stream::Kind;
use mesh::{
    balance::{Failure, HANGS},
    table::{HttpRoute, Replica},
};
use model::traffic::route::Backend;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    time::{Instant, sleep_until, timeout},
};

use crate::mesh::proxy::ProxyState;

/// Most answers have begun by then.
const SLOW: Duration = Duration::from_secs(1);
/// Nobody is asked sooner, however short a try is.
const SOONEST: Duration = Duration::from_millis(50);
/// A question that was not answered is asked again after this time, over another connection.
const AGAIN: Duration = Duration::from_secs(2);
/// Each further question is waited for twice as long, up to this.
const LONGEST_QUESTION: Duration = Duration::from_secs(16);
/// A replica that takes no more requests is not asked, and counts as silent only after this time:
/// more than the defaults for a drain and a stop. Routes do not say whether it leaves or hangs.
const LEAVING: Duration = Duration::from_secs(30);
/// The client of a question.
const NOBODY: SocketAddr = SocketAddr::V4(SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, 0));
/// How HTTP/2 begins, with settings that change nothing; the server's own settings are its answer.
const HTTP2_OPENING: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

/// One request that waits for one replica.
pub struct Wait<'a> {
    proxy: &'a Arc<ProxyState>,
    route: &'a HttpRoute,
    replica: &'a Replica,
    /// After how long a silence of the replica it may go to another one; `None`: never.
    moves_after: Option<Duration>,
    began: Instant,
    look: Instant,
    until: Instant,
    /// What becomes of `until` when that is reached, unless the replica hangs.
    prolonged: Option<Instant>,
}

impl<'a> Wait<'a> {
    /// From now on, `until` at the latest.
    pub fn new(
        proxy: &'a Arc<ProxyState>,
        route: &'a HttpRoute,
        replica: &'a Replica,
        moves_after: Option<Duration>,
        until: Instant,
    ) -> Self {
        let began = Instant::now();
        Self { proxy, route, replica, moves_after, began, look: began + SLOW, until, prolonged: None }
    }

    /// The replica has the client's session, which another one's answer would replace with a new
    /// one. So it has until `deadline`, unless it is silent when the time of a try is over.
    pub fn keep_session(&mut self, deadline: Instant) {
        if deadline > self.until {
            self.prolonged = Some(deadline);
            // It must have been asked by then.
            self.look = self.began + (self.timeout() / 2).clamp(SOONEST, SLOW);
        }
    }

    /// The request has only now been sent in full: the replica has the time of one try from here.
    pub fn begin_again(&mut self) {
        self.began = Instant::now();
        (self.look, self.until) = (self.began + SLOW, self.began + self.timeout());
    }

    /// How long the replica may take.
    pub fn timeout(&self) -> Duration {
        self.route.settings.try_timeout.min(self.route.settings.timeout)
    }

    /// When to look next.
    pub fn next(&self) -> Instant {
        self.look.min(self.until)
    }

    /// There is no answer, and it is time to look.
    ///
    /// # Errors
    /// The request is not to wait for this replica any longer.
    pub fn look(&mut self) -> Result<(), Failure> {
        if self.look >= self.until
            && let Some(deadline) = self.prolonged.take()
            && !self.is_silent(HANGS.min(self.timeout() / 4))
        {
            (self.look, self.until) = (self.until, deadline);
        }
        let is_over = self.look >= self.until;
        if !is_over && self.moves_after.is_some_and(|patience| self.hangs_alone(patience)) {
            return Err(Failure::Hung);
        }
        let now = self.proxy.clock.now();
        if self.proxy.balancer().ask(self.replica.task, now) {
            let question = Question::of(self.route, self.replica);
            tokio::spawn(ask(self.proxy.clone(), self.replica.clone(), question));
        }
        if is_over {
            return Err(Failure::Late);
        }
        // After 1, 2, 4 … seconds: a long answer costs its replica few questions.
        self.look += (self.look - self.began).max(SOONEST);
        Ok(())
    }

    fn is_silent(&self, patience: Duration) -> bool {
        let now = self.proxy.clock.now();
        self.proxy.balancer().is_silent(self.replica.task, patience, now)
    }

    fn hangs_alone(&self, patience: Duration) -> bool {
        let now = self.proxy.clock.now();
        let service = &self.route.service;
        let others = service.endpoints.iter().map(|replica| replica.task);
        let mut balancer = self.proxy.balancer();
        balancer.hangs_alone(self.replica.task, others, self.route.target.declared, patience, now)
            && balancer.budget(service.id).has_one()
    }
}

/// What is asked, and where.
struct Question {
    port: u16,
    /// That of the service, by which failures are counted.
    declared: u16,
    bytes: Vec<u8>,
}

impl Question {
    fn of(route: &HttpRoute, replica: &Replica) -> Self {
        // Applications complain of a host that they do not know.
        let host =
            route.settings.hosts.iter().find(|host| !host.starts_with('*')).unwrap_or(&route.service.name);
        let bytes = match route.settings.backend {
            Backend::H2c => HTTP2_OPENING.to_vec(),
            Backend::Http1 => format!(
                "HEAD {} HTTP/1.1\r\nhost: {}\r\nuser-agent: orch-agent (does it answer)\r\nconnection: close\r\n\r\n",
                if route.settings.strip_prefix { "/" } else { &route.settings.path }, host
            )
            .into_bytes(),
        };
        Self { port: route.target.of(replica.task), declared: route.target.declared, bytes }
    }
}

/// Asks a replica until it answers anything at all, or is forgotten. While it takes no requests it
/// is not asked, but may come back: nothing else would end the suspicion then.
async fn ask(proxy: Arc<ProxyState>, replica: Replica, question: Question) {
    let (mut is_first, mut patience) = (true, AGAIN);
    loop {
        let until = Instant::now() + AGAIN;
        match timeout(patience, answers(&proxy, &replica, &question)).await {
            Ok(Ok(())) => return proxy.balancer().succeed(replica.task, question.declared),
            // It was never asked. Unless its node is gone, it most likely finishes what it has.
            Ok(Err(Failure::Withdrawn))
                if is_first && node_answers(&proxy, &replica, question.port).await =>
            {
                proxy.balancer().put_off_question(replica.task, LEAVING);
            }
            Ok(Err(_)) => {}
            // The page that is asked for may be slow, and would never be waited for.
            Err(_) => patience = (2 * patience).min(LONGEST_QUESTION),
        }
        is_first = false;
        sleep_until(until).await;
        if !proxy.balancer().is_asked(replica.task) || proxy.retiring.is_cancelled() {
            return;
        }
    }
}

/// Whether the node of a replica that takes no requests says so now. A node that has just fallen
/// silent still counts as reachable when the managers withdraw its replicas.
async fn node_answers(proxy: &ProxyState, replica: &Replica, port: u16) -> bool {
    replica.node == proxy.node
        || matches!(
            proxy.peers.open(replica.node, replica.task, port, NOBODY, Kind::Service).await,
            Ok(_) | Err(Failure::Withdrawn)
        )
}

async fn answers(proxy: &ProxyState, replica: &Replica, question: &Question) -> Result<(), Failure> {
    if !proxy.welcomes(replica.task) {
        return Err(Failure::Withdrawn);
    }
    let table = proxy.table.load_full();
    let mut opened = proxy.open(&table, replica, question.port, NOBODY).await?;
    let asking = async {
        opened.transport.write_all(&question.bytes).await?;
        opened.transport.flush().await?;
        opened.transport.read_u8().await
    };
    asking.await.map(drop).map_err(|_| Failure::Broken)
}
