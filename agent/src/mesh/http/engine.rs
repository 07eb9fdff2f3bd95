//! One request after the other: who is to answer it, the tries, the answer.
//!
//! A proxy needs no map of a head's fields, no message between tasks and no buffer for an idle
//! connection: a head is read where it lies in the thread's buffer and written anew for the other
//! side, and a short body is sent with it. That takes less than half of what a library for all
//! purposes needs.

use std::{
    cell::RefCell,
    sync::atomic::{AtomicBool, Ordering},
};

use mesh::{
    Table,
    balance::{Draw, Failure, HANGS, HANGS_SURELY},
    http as rules,
    http1::response::Added,
    retry::Body,
    table::{HttpRoute, HttpRoutes, Port, Replica},
};
use model::traffic::route::Backend;
use tokio::time::Instant;

use super::{
    answer::{Begun, SWITCHING, Terms},
    client::{Asked, Client, ClientStream, Next},
    conn::{ReplicaConn, Unanswered},
    entrance,
    http2::{conn::Http2Conn, replica::Http2Exchange},
    pool::since,
    pump,
    reply::{Reply, Unrouted, found, in_words},
    state::Arrival,
    tries::{Failed, Tries},
    upload::Upload,
    wait::Wait,
};
use crate::mesh::{
    access::{self, Note},
    proxy::{NEWER, Ticket},
};

/// A thread's buffer: a head fits, and so does a page.
pub const SCRATCH: usize = 64 * 1024;

thread_local! {
    pub static BUFFER: RefCell<Box<[u8]>> = RefCell::new(vec![0; SCRATCH].into_boxed_slice());
}

/// Serves a connection until it ends. One that speaks HTTP/2 is given back, with what was read of
/// it. `is_refused` is set ahead of our answer to a call of gRPC that no replica has begun with,
/// though one was sent some of it.
pub async fn serve<S: ClientStream>(
    arrival: &Arrival,
    stream: S,
    is_refused: Option<&AtomicBool>,
) -> Option<(Vec<u8>, S)> {
    let (mut client, mut is_first) = (Client::new(arrival, stream), true);
    loop {
        let goes_on = match client.next(std::mem::take(&mut is_first)).await {
            Next::Asked(asked) => {
                if !client.is_uploading() {
                    arrival.place.establish();
                }
                let goes_on = Box::pin(answer(arrival, &mut client, &asked, is_refused)).await;
                arrival.place.establish();
                if !goes_on && asked.has_body {
                    client.linger();
                }
                goes_on
            }
            Next::Refused(refusal) => client.refuse(refusal, None).await,
            Next::Http2 => return Some(client.into_parts()),
            Next::Over => false,
        };
        if !goes_on {
            client.close().await;
            return None;
        }
    }
}

/// Has one request answered; whether the client's connection takes another one.
async fn answer<S: ClientStream>(
    arrival: &Arrival,
    client: &mut Client<'_, S>,
    asked: &Asked,
    is_refused: Option<&AtomicBool>,
) -> bool {
    let proxy = &arrival.proxy;
    let first = proxy.table.load_full();
    if let Some(answer) = first.challenge(asked.request.path()) {
        return client.refuse(found(answer), Some(asked)).await;
    }
    let (admitted, mut note) = match find(&first, arrival, asked) {
        Ok(route) => {
            let mut note = note(arrival, route, asked);
            if let Some(refusal) = entrance::refusal(arrival, route, asked) {
                return refuse(client, route, refusal, asked, &mut note).await;
            }
            if route.service.endpoints.is_empty() {
                return refuse(client, route, Unrouted::NoReplica.refusal(), asked, &mut note).await;
            }
            (route, note)
        }
        // Without a request the connection ends: a proxy would go on to send cookies in clear, and
        // a new connection is served if the port is one of TCP by now.
        Err(why @ (Unrouted::Plain | Unrouted::Port)) => return client.refuse(why.refusal(), None).await,
        Err(why) => return client.refuse(why.refusal(), Some(asked)).await,
    };
    proxy.balancer().budget(admitted.service.id).deposit();
    let mut newer = None;
    let (mut failed, mut began) = (Failure::Unreachable, asked.began);
    // Tries the replicas of a table; when none of them takes the request, those of the next one.
    loop {
        let table = newer.as_ref().unwrap_or(&first);
        let route = if newer.is_some() { find(table, arrival, asked).ok() } else { Some(admitted) };
        // Newer routes may lead elsewhere, where other rules apply.
        let is_open = |route: &&HttpRoute| {
            route.key == admitted.key || entrance::refusal(arrival, route, asked).is_none()
        };
        let Some(route) = route.filter(is_open) else { break };
        let deadline = asked.began + route.settings.timeout;
        if !route.service.endpoints.is_empty() {
            let exchange = Exchange { arrival, table, route, asked, began, deadline };
            match exchange.run(client, &mut note).await {
                Ran::Answered { goes_on } => return goes_on,
                Ran::Failed(failure) => {
                    failed = failure;
                    break;
                }
                Ran::Untaken(failure) => failed = failure,
            }
        }
        match proxy.newer(table, deadline.min(asked.began + NEWER)).await {
            Some(table) => (newer, began) = (Some(table), Instant::now()),
            None => break,
        }
    }
    // No earlier try was carried out either: after one that may have been, a body that is passed
    // through gets no other.
    if let Some(is_refused) = is_refused
        && failed == Failure::Unreachable
        && client.upload.as_ref().is_some_and(|upload| upload.is_stream && upload.has_begun())
    {
        is_refused.store(true, Ordering::Relaxed);
    }
    refuse(client, admitted, in_words(failed), asked, &mut note).await
}

fn note(arrival: &Arrival, route: &HttpRoute, asked: &Asked) -> Note {
    if route.log.is_none() {
        return Note::default();
    }
    let request = &asked.request;
    let asked_for = access::Asked {
        client: asked.client,
        port: arrival.port,
        method: request.method(),
        host: request.host(),
        target: request.target(),
    };
    Note::begin(&arrival.http.access, &arrival.proxy.random, route, asked.began, asked_for)
}

/// Answers a request to a service in our own words, which is counted and noted.
async fn refuse<S: ClientStream>(
    client: &mut Client<'_, S>,
    route: &HttpRoute,
    mut refusal: Reply,
    asked: &Asked,
    note: &mut Note,
) -> bool {
    let status = refusal.status().as_u16();
    // Maintenance is no failure of the service.
    if route.service.maintenance.is_none() {
        client.arrival.proxy.balancer().refuse(route.service.id, status);
    }
    entrance::add_headers(route, &mut refusal);
    note.refused(status);
    if !asked.terms.to_head {
        note.passed(refusal.body().len());
    }
    note.is_whole();
    client.refuse(refusal, Some(asked)).await
}

/// The routes of a connection's port, unless that has changed so that the connection is of no use.
pub(super) fn routes<'a>(table: &'a Table, arrival: &Arrival) -> Result<&'a HttpRoutes, Unrouted> {
    let Some(Port::Http(routes)) = table.ports.get(&arrival.port) else { return Err(Unrouted::Port) };
    if !arrival.secure && !routes.certificates.is_empty() {
        return Err(Unrouted::Plain);
    }
    Ok(routes)
}

fn find<'a>(table: &'a Table, arrival: &Arrival, asked: &Asked) -> Result<&'a HttpRoute, Unrouted> {
    let host = rules::without_port(asked.request.host());
    routes(table, arrival)?.find(host, asked.request.path()).ok_or(Unrouted::Request)
}

/// A request and the replicas of one table.
struct Exchange<'a> {
    arrival: &'a Arrival,
    table: &'a Table,
    route: &'a HttpRoute,
    asked: &'a Asked,
    /// When the request came to this table: time spent on an earlier one is not taken from a try.
    began: Instant,
    deadline: Instant,
}

/// What came of a request.
enum Ran {
    /// The client has its answer; or nobody can give it one any more.
    Answered { goes_on: bool },
    /// No replica answered, and it may not be tried again.
    Failed(Failure),
    /// The last replica has not begun with it: those of a newer table may be asked.
    Untaken(Failure),
}

impl Exchange<'_> {
    async fn run<S: ClientStream>(&self, client: &mut Client<'_, S>, note: &mut Note) -> Ran {
        let proxy = &self.arrival.proxy;
        let service = &*self.route.service;
        let cookies = if self.route.settings.sticky { self.asked.request.cookies() } else { "".into() };
        let cookie = rules::cookie(&cookies, &service.cookie);
        let named = cookie.and_then(|cookie| service.named(cookie));
        let settings = &self.route.settings;
        let idempotent = !settings.no_retry
            && mesh::retry::is_idempotent(self.asked.request.method(), settings.retry_writes);
        let repeatable = idempotent && client.upload.is_none();
        let only_reads = matches!(self.asked.request.method(), "GET" | "HEAD" | "OPTIONS");
        let patience = if only_reads && named.is_none() { HANGS } else { HANGS_SURELY };
        let draw = cookie.map(|_| Draw::of_session(&cookies, self.asked.client.ip()));
        let mut tries = Tries::new(proxy, self.route, named.map(|replica| replica.task), draw);
        let mut now = self.began;
        let stripped = settings.strip_prefix.then(|| self.asked.request.without_prefix(&settings.path));
        let bytes = stripped.as_ref().unwrap_or(&self.asked.request.bytes);
        let headers = Some(&settings.response_headers).filter(|headers| !headers.is_empty());
        if let Some(upload) = &mut client.upload {
            let is_http2 = self.route.settings.backend == Backend::H2c;
            upload.is_stream = is_http2 && self.asked.request.is_grpc();
            if is_http2 {
                upload.keep(&self.arrival.http.kept);
            }
        }
        while let Some((replica, ticket)) = tries.next() {
            note.try_begins(replica.task);
            let pooled = if tries.only_new { None } else { self.pooled(&ticket, repeatable) };
            let is_pooled = pooled.is_some();
            let has_session = named.is_some_and(|named| named.task == replica.task);
            let conn = match pooled {
                Some(conn) => Ok(conn),
                None => {
                    let dialled = self.dial(replica, has_session || tries.is_last(replica)).await;
                    now = Instant::now();
                    dialled
                }
            };
            let (failure, had_ended) = match conn {
                Ok(mut conn) => {
                    let until = self.deadline.min(now + self.route.settings.try_timeout);
                    let moves_after = (repeatable && tries.is_first()).then_some(patience);
                    let mut wait = Wait::new(proxy, self.route, replica, moves_after, until);
                    if has_session && repeatable {
                        wait.keep_session(self.deadline);
                    }
                    let fresh = self.fresh_cookie(replica, cookie);
                    let added = Added { cookie: fresh.as_deref(), headers, ..Added::default() };
                    match conn.ask(client, self.asked, bytes, self.terms(), added, wait).await {
                        Ok(begun) => {
                            ticket.answered(begun.status);
                            let goes_on = self.pass_on(client, begun, conn, ticket, note).await;
                            return Ran::Answered { goes_on };
                        }
                        Err(Unanswered::Failed(failure)) => (failure, conn.had_ended()),
                        Err(Unanswered::Refused(refusal)) => {
                            let goes_on = refuse(client, self.route, refusal, self.asked, note).await;
                            return Ran::Answered { goes_on };
                        }
                        Err(Unanswered::ClientGone) => return Ran::Answered { goes_on: false },
                    }
                }
                Err(failure) => (failure, false),
            };
            let began = std::mem::replace(&mut now, Instant::now());
            let failed = Failed {
                failure,
                after: now - began,
                is_stale: is_pooled && had_ended && !matches!(failure, Failure::Late | Failure::Hung),
                body: sendable(client.upload.as_ref()),
                idempotent,
                has_time: client.upload.is_some() || now < self.deadline,
            };
            if !tries.go_on(replica, &ticket, failed) {
                break;
            }
        }
        match tries.failed {
            failure @ (Failure::Unreachable | Failure::Withdrawn)
                if sendable(client.upload.as_ref()) != Body::Begun =>
            {
                Ran::Untaken(failure)
            }
            failure => Ran::Failed(failure),
        }
    }

    fn pooled(&self, ticket: &Ticket, repeatable: bool) -> Option<ReplicaConn> {
        let (pools, port) = (&self.arrival.http.pools, self.route.target.of(ticket.task()));
        match self.route.settings.backend {
            Backend::Http1 => pools.http1().take(ticket.task(), port, since(self.asked.began, repeatable)),
            Backend::H2c => pools.http2.take(ticket.task(), port).map(|conn| self.over_http2(conn)),
        }
    }

    /// `is_awaited`: no other replica would do, so a full queue is waited for, as in a pause of the
    /// JVM.
    async fn dial(&self, replica: &Replica, is_awaited: bool) -> Result<ReplicaConn, Failure> {
        let (proxy, settings) = (&self.arrival.proxy, &self.route.settings);
        let port = self.route.target.of(replica.task);
        // Half of the request's time stays for another replica.
        let until = self.asked.began + HANGS_SURELY.min(settings.try_timeout).min(settings.timeout / 2);
        // The connection is kept for all clients, so it is not made in the network of this one.
        let client = std::net::SocketAddr::from(([0, 0, 0, 0], 0));
        let opened = proxy.open_until(is_awaited.then_some(until), self.table, replica, port, client).await?;
        match self.route.settings.backend {
            Backend::Http1 => Ok(ReplicaConn::new(opened)),
            Backend::H2c => {
                let conn = Http2Conn::new(proxy, opened).await?;
                self.arrival.http.pools.http2.put(proxy, replica.task, port, &conn);
                Ok(self.over_http2(conn))
            }
        }
    }

    fn over_http2(&self, conn: Http2Conn) -> ReplicaConn {
        let takes_trailers = self.asked.terms.takes_trailers;
        ReplicaConn::over_http2(Http2Exchange::new(conn, &self.route.service.name, takes_trailers))
    }

    fn terms(&self) -> Terms {
        let terms = self.asked.terms;
        Terms { closes: terms.closes || self.arrival.proxy.retiring.is_cancelled(), ..terms }
    }

    /// For a client that is to stay with this replica and does not say so yet.
    fn fresh_cookie(&self, replica: &Replica, cookie: Option<&str>) -> Option<String> {
        let settings = &self.route.settings;
        (settings.sticky && cookie != Some(&replica.opaque)).then(|| {
            let name = &self.route.service.cookie;
            rules::set_cookie(name, &replica.opaque, self.asked.secure)
        })
    }

    /// Passes an answer on; whether the client's connection takes another request.
    async fn pass_on<S: ClientStream>(
        &self,
        client: &mut Client<'_, S>,
        begun: Begun,
        conn: ReplicaConn,
        ticket: Ticket,
        note: &mut Note,
    ) -> bool {
        let Begun { status, out, data, body, is_kept, closes, is_endless } = begun;
        note.answered(status);
        note.passed(data);
        if status == SWITCHING {
            let _ticket = ticket.upgraded();
            if client.send(&out).await.is_ok() {
                Box::pin(conn.carry(client)).await;
                note.is_whole();
            }
            return false;
        }
        let mut uploading = None;
        let passed = match body {
            None if client.is_uploading() => {
                uploading = Some(conn);
                client.send(&out).await
            }
            None => {
                // Free for the next request before the client has this answer.
                self.give_back((is_kept && !client.is_unfinished()).then_some(conn), ticket);
                if closes { client.send_last(&out).await } else { client.send(&out).await }
            }
            Some(body) => match pump::pump(client, conn, body, out, note).await {
                Ok((conn, _)) if client.is_uploading() => {
                    uploading = Some(conn);
                    client.flush().await
                }
                Ok((conn, is_whole)) => {
                    let is_kept = is_kept && is_whole && !client.is_unfinished();
                    self.give_back(is_kept.then_some(conn), ticket);
                    client.flush().await
                }
                Err(error) => Err(error),
            },
        };
        if passed.is_ok() {
            note.is_whole();
            if let Some(conn) = uploading {
                Box::pin(conn.finish_upload(client, status)).await;
            }
        } else if is_endless && !(status >= 400 && client.is_unfinished()) {
            // A replica that refuses an upload resets its connection too, after all of its answer.
            client.is_cut = true;
        }
        passed.is_ok() && !closes
    }

    fn give_back(&self, conn: Option<ReplicaConn>, ticket: Ticket) {
        let Some(mut conn) = conn else { return };
        if conn.is_ready() {
            let (proxy, task) = (&self.arrival.proxy, ticket.task());
            self.arrival.http.pools.http1().put(proxy, task, self.route.target.of(task), conn);
        }
    }
}

/// What of a request's body is there to be sent again.
fn sendable(upload: Option<&Upload>) -> Body {
    match upload {
        None => Body::Kept,
        Some(upload) if upload.can_restart() => Body::Streamed,
        Some(_) => Body::Begun,
    }
}
