//! Replicas that speak HTTP/2 without TLS, gRPC among them.

use std::{
    convert::Infallible,
    net::SocketAddr,
    pin::{Pin, pin},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use http::{HeaderMap, Request, Response};
use http_body_util::BodyExt;
use hyper::{
    body::{Body, Frame, Incoming},
    client::conn::http2::{SendRequest, handshake},
    service::service_fn,
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use mesh::control::{AgentFrame, MeshConfig};
use model::{
    id::{NodeId, TaskId},
    traffic::route::{Backend, HttpPort, IngressPort},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::{Notify, mpsc},
    time::timeout,
};
use tokio_stream::wrappers::TcpListenerStream;
use tonic::Code;
use tonic_health::{
    ServingStatus,
    pb::{HealthCheckRequest, health_client::HealthClient},
    server::health_reporter,
};

use super::{
    client::Client,
    stage::{Authority, LIMIT, Mesh, address_of, config, free_port, http, peer, wait_for, withdrawn},
};

/// A port whose replicas speak HTTP/2.
fn h2c(published: u16, target: u16) -> IngressPort {
    let settings = HttpPort { backend: Backend::H2c, ..HttpPort::default() };
    IngressPort { http: Some(settings), ..http(published, target) }
}

/// A body whose frames come one by one.
struct Channel(mpsc::Receiver<Frame<Bytes>>);

impl Body for Channel {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        self.0.poll_recv(cx).map(|frame| frame.map(Ok))
    }
}

fn channel() -> (mpsc::Sender<Frame<Bytes>>, Channel) {
    let (sender, receiver) = mpsc::channel(1);
    (sender, Channel(receiver))
}

/// A server of HTTP/2 and nothing else: `/echo` answers each frame with itself and ends with trailers, everything else answers with
/// what was asked.
struct Replica {
    requests: Arc<AtomicUsize>,
    connections: Arc<AtomicUsize>,
    /// Ends its connections in order: they take no new request.
    retiring: Arc<Notify>,
    serving: tokio::task::JoinHandle<()>,
}

impl Replica {
    async fn start(task: u64, port: u16) -> Self {
        Self::taking(200, task, port).await
    }

    /// One that takes so many requests at a time on a connection.
    async fn taking(most: u32, task: u64, port: u16) -> Self {
        Self::on(TcpListener::bind((address_of(task), port)).await.unwrap(), most, task)
    }

    fn on(listener: TcpListener, most: u32, task: u64) -> Self {
        let (requests, connections): (Arc<AtomicUsize>, Arc<AtomicUsize>) = Default::default();
        let retiring = Arc::new(Notify::new());
        let (seen, opened, told) = (requests.clone(), connections.clone(), retiring.clone());
        let serving = tokio::spawn(async move {
            // Those that are open end with this one.
            let mut open = tokio::task::JoinSet::new();
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                opened.fetch_add(1, Ordering::SeqCst);
                let (seen, told) = (seen.clone(), told.clone());
                open.spawn(async move {
                    let service = service_fn(move |request| {
                        seen.fetch_add(1, Ordering::SeqCst);
                        answer(task, request)
                    });
                    let mut builder = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
                    builder.max_concurrent_streams(most);
                    let mut serving = pin!(builder.serve_connection(TokioIo::new(stream), service));
                    tokio::select! {
                        _ended = serving.as_mut() => return,
                        () = told.notified() => serving.as_mut().graceful_shutdown(),
                    }
                    drop(serving.await);
                });
            }
        });
        Self { requests, connections, retiring, serving }
    }

    fn requests(&self) -> usize {
        self.requests.load(Ordering::SeqCst)
    }
}

impl Drop for Replica {
    fn drop(&mut self) {
        self.serving.abort();
    }
}

/// Blocks that `/endless` has sent.
static ENDLESS_BLOCKS: AtomicUsize = AtomicUsize::new(0);

async fn answer(task: u64, request: Request<Incoming>) -> Result<Response<Channel>, Infallible> {
    let (sender, body) = channel();
    let mut response = Response::builder();
    if let Some(kind) = request.headers().get("content-type") {
        response = response.header("content-type", kind);
    }
    if let Some(length) = request.headers().get("x-length") {
        response = response.header("content-length", length);
    }
    if request.uri().path() == "/echo" {
        tokio::spawn(async move {
            let (mut incoming, mut count) = (request.into_body(), 0);
            while let Some(Ok(frame)) = incoming.frame().await {
                count += u64::from(frame.data_ref().is_some_and(|data| !data.is_empty()));
                if sender.send(frame).await.is_err() {
                    return;
                }
            }
            let mut trailers = HeaderMap::new();
            trailers.insert("grpc-status", count.into());
            drop(sender.send(Frame::trailers(trailers)).await);
        });
    } else if request.uri().path() == "/endless" {
        let block = Bytes::from_static(&[b'x'; 16 << 10]);
        tokio::spawn(async move {
            while sender.send(Frame::data(block.clone())).await.is_ok() {
                ENDLESS_BLOCKS.fetch_add(1, Ordering::SeqCst);
            }
        });
    } else {
        let head = format!("task {task} {:?} {} {:?}", request.version(), request.uri(), request.headers());
        let body = request.into_body().collect().await.map(|body| body.to_bytes().len()).unwrap_or(0);
        let text = format!("{head} body {body}");
        tokio::spawn(async move { drop(sender.send(Frame::data(text.into())).await) });
    }
    Ok(response.body(body).unwrap())
}

/// A client that speaks HTTP/2 with a published port.
async fn connect(port: u16) -> SendRequest<Channel> {
    let stream = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    let (sender, connection) = handshake(TokioExecutor::new(), TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection);
    sender
}

fn request(path: &str, body: Channel) -> Request<Channel> {
    let builder = Request::post(format!("http://grpc.example{path}"));
    builder.header("te", "trailers").header("content-type", "application/grpc").body(body).unwrap()
}

/// Within the time that a test has for one thing.
async fn soon<T>(work: impl Future<Output = T>) -> T {
    timeout(LIMIT, work).await.expect("it takes too long")
}

fn run<T>(test: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap().block_on(test)
}

/// Waits until a replica gets rid of no more blocks.
fn until_full(blocks: &AtomicUsize) {
    wait_for("every buffer on the way to be full", || {
        let before = blocks.load(Ordering::SeqCst);
        std::thread::sleep(Duration::from_millis(300));
        before == blocks.load(Ordering::SeqCst)
    });
}

/// Whether a message comes back before the next one is sent, and trailers at the end.
async fn check_both_ways(port: u16) {
    let mut client = connect(port).await;
    let (sender, body) = channel();
    let answering = tokio::spawn(async move { client.send_request(request("/echo", body)).await });
    soon(sender.send(Frame::data("first".into()))).await.unwrap();
    let response = soon(answering).await.unwrap().unwrap();
    assert_eq!(response.status(), 200);
    let mut body = response.into_body();
    for (sent, next) in [("first", Some("second")), ("second", Some("third")), ("third", None)] {
        let frame = soon(body.frame()).await.unwrap().unwrap();
        assert_eq!(frame.into_data().unwrap(), sent);
        if let Some(next) = next {
            soon(sender.send(Frame::data(next.into()))).await.unwrap();
        }
    }
    drop(sender);
    let end = soon(body.frame()).await.unwrap().unwrap();
    assert_eq!(end.into_trailers().unwrap()["grpc-status"], "3");
    assert!(soon(body.frame()).await.is_none());
}

#[test]
fn messages_go_both_ways_at_once_and_trailers_come_at_the_end() {
    run(async {
        let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
        let _replica = Replica::start(1, target).await;
        mesh.serve(&config(h2c(port, target), &[1]));
        check_both_ways(port).await;
    });
}

#[test]
fn the_leg_to_another_node_carries_them_as_well() {
    run(async {
        let authority = Authority::found();
        let (mut here, mut there) = (Mesh::start(&authority, 1), Mesh::start(&authority, 2));
        let (port, target) = (free_port(), free_port());
        let address = format!("127.0.0.1:{}", free_port());
        let _replica = Replica::start(1, target).await;
        let mut wanted = config(h2c(port, target), &[1]);
        wanted.table.services[0].endpoints[0].node = NodeId(2);
        let mut away = wanted.clone();
        (away.table.ingress, away.table.peers) = (false, vec![peer(1, None)]);
        there.serve(&MeshConfig { listen: Some(address.clone()), ..away });
        (wanted.locals, wanted.table.peers) = (Vec::new(), vec![peer(2, Some(address))]);
        here.serve(&wanted);
        let served = || Client::connect(port).and_then(|mut client| client.ask("GET", "/", "", ""));
        wait_for("the nodes to meet", || served().is_ok_and(|answer| answer.status == 200));
        check_both_ways(port).await;
    });
}

#[test]
fn grpc_goes_through_one_message_or_many_and_its_errors_too() {
    run(async {
        let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
        let (reporter, service) = health_reporter();
        reporter.set_service_status("ispyb", ServingStatus::Serving).await;
        let listener = TcpListener::bind(SocketAddr::from((address_of(1), target))).await.unwrap();
        let server = tonic::transport::Server::builder().add_service(service);
        let server = tokio::spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));
        mesh.serve(&config(h2c(port, target), &[1]));
        let endpoint = tonic::transport::Endpoint::from_shared(format!("http://127.0.0.1:{port}")).unwrap();
        let mut client = HealthClient::new(soon(endpoint.connect()).await.unwrap());
        let of = |service: &str| HealthCheckRequest { service: service.to_owned() };
        let checked = soon(client.check(of("ispyb"))).await.unwrap().into_inner();
        assert_eq!(checked.status, ServingStatus::Serving as i32);
        assert_eq!(soon(client.check(of("nobody"))).await.unwrap_err().code(), Code::NotFound);
        let mut watched = soon(client.watch(of("ispyb"))).await.unwrap().into_inner();
        for next in [ServingStatus::NotServing, ServingStatus::Serving] {
            let message = soon(watched.message()).await.unwrap().unwrap();
            assert_ne!(message.status, next as i32);
            reporter.set_service_status("ispyb", next).await;
        }
        // The replica dies: a client is told so in words that it understands, and nothing hangs.
        server.abort();
        drop(server.await);
        mesh.serve(&withdrawn(&config(h2c(port, target), &[1]), 1));
        assert_eq!(soon(client.check(of("ispyb"))).await.unwrap_err().code(), Code::Unavailable);
    });
}

#[test]
fn clients_of_http1_reach_such_a_replica_and_requests_share_a_connection() {
    run(async {
        let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
        let replica = Replica::start(1, target).await;
        mesh.serve(&config(h2c(port, target), &[1]));
        let asking = tokio::task::spawn_blocking(move || {
            let claims =
                "X-Forwarded-For: 1.2.3.4\r\nX-Kept: 1\r\nConnection: keep-alive, X-Gone\r\nX-Gone: 1\r\n";
            for _ in 0..10 {
                let mut client = Client::connect(port).unwrap();
                for extra in ["X-Kept: 1\r\n", claims] {
                    client.send(format!("PUT /a?b=c HTTP/1.1\r\nHost: h.example\r\nContent-Length: 5\r\n{extra}\r\nhello").as_bytes()).unwrap();
                    let answer = client.receive_chunked().unwrap();
                    for part in [
                        "task 1 HTTP/2.0 http://h.example/a?b=c",
                        "\"x-forwarded-for\": \"127.0.0.1\"",
                        "\"x-kept\": \"1\"",
                        "body 5",
                    ] {
                        assert!(answer.contains(part), "{part}: {answer}");
                    }
                    assert!(
                        !answer.contains("1.2.3.4")
                            && !answer.contains("x-gone")
                            && !answer.contains("\"te\""),
                        "{answer}"
                    );
                }
            }
            // With what is added on the way, they are more than are read.
            let many = "X: 1\r\n".repeat(97);
            let refused = Client::connect(port).unwrap().ask("GET", "/", &many, "").unwrap();
            assert_eq!(refused.status, 400, "{refused:?}");
            let mut last = Client::connect(port).unwrap();
            last.send(b"GET / HTTP/1.1\r\nHost: h\r\nConnection: close\r\n\r\n").unwrap();
            last.receive_chunked().unwrap();
            assert!(last.is_closed(LIMIT));
        });
        soon(asking).await.unwrap();
        assert_eq!(replica.requests(), 21);
        assert!(replica.connections.load(Ordering::SeqCst) <= 2, "{:?}", replica.connections);
    });
}

#[test]
fn clients_that_stop_reading_hold_up_nobody_who_shares_their_connection() {
    run(async {
        let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
        let replica = Replica::start(1, target).await;
        mesh.serve(&config(h2c(port, target), &[1]));
        let mut stalled = Vec::new();
        for number in 1..=40 {
            let mut client = Client::connect(port).unwrap();
            client.send(b"GET /endless HTTP/1.1\r\nHost: h\r\n\r\n").unwrap();
            stalled.push(client);
            wait_for("the request to arrive", || replica.requests() == number);
        }
        until_full(&ENDLESS_BLOCKS);
        check_both_ways(port).await;
        assert_eq!(replica.connections.load(Ordering::SeqCst), 1, "all of them shared it");
    });
}

#[test]
fn a_stream_holds_up_nobody_at_a_replica_that_takes_one_call_on_a_connection() {
    run(async {
        let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
        let _replica = Replica::taking(1, 1, target).await;
        mesh.serve(&config(h2c(port, target), &[1]));
        let (_sender, body) = channel();
        let _held = soon(connect(port).await.send_request(request("/echo", body))).await.unwrap();
        check_both_ways(port).await;
    });
}

#[test]
fn uploads_that_a_replica_does_not_read_hold_up_no_other_of_the_same_client() {
    run(async {
        let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
        let listener = TcpListener::bind((address_of(1), target)).await.unwrap();
        mesh.serve(&config(http(port, target), &[1]));
        let (mut client, mut stalled) = (connect(port).await, Vec::new());
        let block = Bytes::from_static(&[b'x'; 16 << 10]);
        // As many as a browser makes at a time without HTTP/2.
        for _ in 0..6 {
            let (sender, body) = channel();
            let answer = client.send_request(request("/", body));
            let send = || timeout(Duration::from_millis(300), sender.send(Frame::data(block.clone())));
            while send().await.is_ok_and(|sent| sent.is_ok()) {}
            stalled.push((sender, answer, soon(listener.accept()).await.unwrap()));
        }
        let (sender, body) = channel();
        let _answer = client.send_request(request("/", body));
        tokio::spawn(async move { while sender.send(Frame::data(block.clone())).await.is_ok() {} });
        let (mut read, _) = soon(listener.accept()).await.unwrap();
        soon(read.read_exact(&mut vec![0; 4 << 20])).await.unwrap();
    });
}

/// Frame by frame, since the library sends a ping ahead of the data that it is to follow.
#[test]
fn a_window_full_of_short_messages_that_wait_for_a_replica_does_not_close_the_connection() {
    run(async {
        let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
        let _unread = TcpListener::bind((address_of(1), target)).await.unwrap();
        mesh.serve(&config(h2c(port, target), &[1]));
        let (data, headers, settings, ping, window_update) = (0, 1, 4, 6, 8);
        let mut client = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        client.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.unwrap();
        client.write_all(&raw_frame(settings, 0, 0, &[])).await.unwrap();
        soon(read_until_frame(&mut client, window_update)).await;
        let call = [
            raw_frame(settings, 1, 0, &[]),
            // POST http://h/
            raw_frame(headers, 4, 1, b"\x83\x86\x84\x01\x01h"),
            raw_frame(data, 0, 1, &[0; 5]).repeat((256 << 10) / 5),
            raw_frame(ping, 0, 0, &[0; 8]),
        ];
        soon(client.write_all(&call.concat())).await.expect("the connection stays open");
        soon(read_until_frame(&mut client, ping)).await;
    });
}

/// Frame by frame, since the library does not send a request that is cancelled at once.
#[test]
fn calls_that_are_cancelled_together_do_not_close_the_connection() {
    run(async {
        let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
        let _replica = Replica::start(1, target).await;
        mesh.serve(&config(h2c(port, target), &[1]));
        let (headers, reset, settings, ping, cancel) = (1, 3, 4, 6, 8);
        let mut frames = vec![b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(), raw_frame(settings, 0, 0, &[])];
        for stream in (1..100).step_by(2) {
            // POST http://h/
            frames.push(raw_frame(headers, 4, stream, b"\x83\x86\x84\x01\x01h"));
            frames.push(raw_frame(reset, 0, stream, &[0, 0, 0, cancel]));
        }
        frames.push(raw_frame(ping, 0, 0, &[0; 8]));
        let mut client = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        client.write_all(&frames.concat()).await.unwrap();
        soon(read_until_frame(&mut client, ping)).await;
    });
}

/// RFC 9113, 4.1.
fn raw_frame(kind: u8, flags: u8, stream: u8, payload: &[u8]) -> Vec<u8> {
    let head = [0, 0, u8::try_from(payload.len()).unwrap(), kind, flags, 0, 0, 0, stream];
    [&head[..], payload].concat()
}

/// The length of its payload.
async fn read_until_frame(client: &mut TcpStream, kind: u8) -> usize {
    loop {
        let mut head = [0; 9];
        client.read_exact(&mut head).await.expect("the connection stays open");
        let mut payload = vec![0; usize::from(u16::from_be_bytes([head[1], head[2]]))];
        client.read_exact(&mut payload).await.unwrap();
        if head[3] == kind {
            return payload.len();
        }
    }
}

#[test]
fn a_request_that_a_closing_connection_does_not_take_goes_over_another() {
    run(async {
        let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
        let replica = Replica::start(1, target).await;
        mesh.serve(&config(h2c(port, target), &[1]));
        let mut client = connect(port).await;
        // Keeps the connection to the replica open.
        let (stream, body) = channel();
        stream.send(Frame::data("first".into())).await.unwrap();
        let mut held = soon(client.send_request(request("/echo", body))).await.unwrap().into_body();
        soon(held.frame()).await.unwrap().unwrap();
        replica.retiring.notify_waiters();
        // It comes back after the word that the connection closes, which is known by then.
        stream.send(Frame::data("second".into())).await.unwrap();
        soon(held.frame()).await.unwrap().unwrap();
        let mut client = Client::connect(port).unwrap();
        let head = "POST /a HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n";
        client.send(format!("{head}5\r\nhello\r\n0\r\n\r\n").as_bytes()).unwrap();
        let answer = client.receive_chunked().unwrap();
        assert!(answer.ends_with("body 5"), "{answer}");
        assert_eq!(replica.connections.load(Ordering::SeqCst), 2);
    });
}

/// The second call on a connection, whose replica reads `length` bytes of it and then closes the
/// connection with a GOAWAY; frame by frame, since the library names every call that it has seen.
/// The [`Replica`] gets what comes over later connections.
async fn call_that_meets_goaway(
    body: Channel,
    length: usize,
    is_taken: bool,
) -> (hyper::Result<Response<Incoming>>, Replica, Mesh) {
    let (data, headers, settings, goaway, window_update) = (0, 1, 4, 7, 8);
    let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
    let listener = TcpListener::bind((address_of(1), target)).await.unwrap();
    mesh.serve(&config(h2c(port, target), &[1]));
    let mut first = Client::connect(port).unwrap();
    first.send(b"GET / HTTP/1.1\r\nHost: h\r\n\r\n").unwrap();
    let (mut old, _) = soon(listener.accept()).await.unwrap();
    // The port cannot be bound again at once: a process that another test is starting may hold a copy of the socket.
    let replica = Replica::on(listener, 200, 1);
    soon(old.read_exact(&mut [0; 24])).await.unwrap();
    soon(read_until_frame(&mut old, headers)).await;
    // Windows of 1 MiB, and 200 for the first request.
    let opening = [
        raw_frame(settings, 0, 0, &[0, 4, 0, 16, 0, 0]),
        raw_frame(window_update, 0, 0, &[0, 16, 0, 0]),
        raw_frame(headers, 5, 1, b"\x88"),
    ];
    old.write_all(&opening.concat()).await.unwrap();
    let (mut client, mut call) = (connect(port).await, request("/echo", body));
    call.headers_mut().insert("trailer", "x-sum".parse().unwrap());
    let answering = tokio::spawn(async move { client.send_request(call).await });
    let mut read = 0;
    while read < length {
        read += soon(read_until_frame(&mut old, data)).await;
    }
    let last = if is_taken { 3 } else { 1 };
    old.write_all(&raw_frame(goaway, 0, 0, &[0, 0, 0, last, 0, 0, 0, 0])).await.unwrap();
    old.shutdown().await.unwrap();
    (soon(answering).await.unwrap(), replica, mesh)
}

#[test]
fn a_call_that_crosses_a_goaway_is_sent_again_whether_it_was_whole_or_not() {
    run(async {
        for before in [1, 3] {
            let sum = HeaderMap::from_iter([("x-sum".parse().unwrap(), 6.into())]);
            let mut frames = vec![Frame::data("one".into()), Frame::data("two".into()), Frame::trailers(sum)];
            let (sender, receiver) = mpsc::channel(3);
            frames.drain(..before).for_each(|frame| sender.try_send(frame).unwrap());
            let length = 3 * before.min(2);
            let (answer, replica, _mesh) = call_that_meets_goaway(Channel(receiver), length, false).await;
            for frame in frames {
                sender.try_send(frame).unwrap();
            }
            let all = soon(answer.unwrap().into_body().collect()).await.unwrap();
            assert_eq!(all.trailers().unwrap()["x-sum"], "6");
            assert_eq!(all.to_bytes(), "onetwo");
            assert_eq!(replica.requests(), 1);
        }
    });
}

#[test]
fn a_call_is_not_sent_again_if_the_goaway_names_it_or_it_was_too_long_to_keep() {
    run(async {
        for (length, is_taken) in [(3, true), (100_000, false)] {
            let (sender, body) = channel();
            sender.send(Frame::data(vec![0; length].into())).await.unwrap();
            let (answer, replica, _mesh) = call_that_meets_goaway(body, length, is_taken).await;
            if is_taken {
                assert_eq!(answer.unwrap().headers()["grpc-status"], "14");
            } else {
                assert_eq!(reason_of(&answer.unwrap_err()), Some(h2::Reason::REFUSED_STREAM));
            }
            assert_eq!(replica.requests(), 0);
        }
    });
}

fn reason_of(reset: &hyper::Error) -> Option<h2::Reason> {
    std::error::Error::source(reset)?.downcast_ref::<h2::Error>()?.reason()
}

#[test]
fn a_request_that_a_replica_refuses_is_sent_again_whatever_its_method() {
    run(async {
        let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
        let listener = TcpListener::bind((address_of(1), target)).await.unwrap();
        tokio::spawn(async move {
            loop {
                let mut conn = h2::server::handshake(listener.accept().await.unwrap().0).await.unwrap();
                tokio::spawn(async move {
                    // Each connection takes one request.
                    let mut is_first = true;
                    while let Some(Ok((_, mut answer))) = conn.accept().await {
                        match std::mem::take(&mut is_first) {
                            true => drop(answer.send_response(Response::new(()), true)),
                            false => answer.send_reset(h2::Reason::REFUSED_STREAM),
                        }
                    }
                });
            }
        });
        mesh.serve(&config(h2c(port, target), &[1]));
        for _ in 0..5 {
            assert_eq!(Client::connect(port).unwrap().ask("POST", "/", "", "").unwrap().status, 200);
        }
        assert!(!mesh.stats(1).unwrap().ejected);
    });
}

/// What a client gets of a call that its replica resets when it has the first message.
async fn call_that_is_reset(reason: h2::Reason) -> hyper::Result<Response<Incoming>> {
    let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
    let listener = TcpListener::bind((address_of(1), target)).await.unwrap();
    tokio::spawn(async move {
        let mut conn = h2::server::handshake(listener.accept().await.unwrap().0).await.unwrap();
        while let Some(Ok((mut call, mut answer))) = conn.accept().await {
            tokio::spawn(async move {
                call.body_mut().data().await.unwrap().unwrap();
                answer.send_reset(reason);
            });
        }
    });
    mesh.serve(&config(h2c(port, target), &[1]));
    let (mut client, (sender, body)) = (connect(port).await, channel());
    sender.send(Frame::data("one".into())).await.unwrap();
    drop(sender);
    soon(client.send_request(request("/", body))).await
}

#[test]
fn a_client_is_told_to_send_a_call_again_only_if_its_replica_has_refused_it() {
    run(async {
        let refused = call_that_is_reset(h2::Reason::REFUSED_STREAM).await.unwrap_err();
        assert_eq!(reason_of(&refused), Some(h2::Reason::REFUSED_STREAM));
        let broken = call_that_is_reset(h2::Reason::INTERNAL_ERROR).await.unwrap();
        assert_eq!(broken.headers()["grpc-status"], "14");
    });
}

#[test]
fn clients_of_http2_reach_a_replica_that_speaks_http1() {
    run(async {
        let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
        let _backend = super::backend::Backend::start(1, target);
        mesh.serve(&config(http(port, target), &[1]));
        let mut client = connect(port).await;
        let (sender, body) = channel();
        let sending = tokio::spawn(async move {
            for _ in 0..300 {
                sender.send(Frame::data(vec![b'x'; 10_000].into())).await.unwrap();
            }
        });
        let answer = soon(client.send_request(request("/length", body))).await.unwrap();
        assert_eq!(soon(answer.into_body().collect()).await.unwrap().to_bytes(), "3000000");
        soon(sending).await.unwrap();
        let (_, body) = channel();
        let mut head = request("/head", body);
        // Browsers send each by itself.
        let cookies: Vec<String> = (0..150).map(|index| format!("c{index}=1")).collect();
        for cookie in &cookies {
            head.headers_mut().append("cookie", cookie.parse().unwrap());
        }
        let cookies = format!("cookie: {}", cookies.join("; "));
        let answer = soon(client.send_request(head)).await.unwrap();
        let seen = soon(answer.into_body().collect()).await.unwrap().to_bytes();
        let seen = String::from_utf8(seen.to_vec()).unwrap().to_lowercase();
        for line in ["post /head http/1.1", "host: grpc.example", &cookies, "x-forwarded-for: 127.0.0.1"] {
            assert!(seen.lines().any(|known| known == line), "{line}: {seen}");
        }
        assert!(!seen.contains("\nte:") && !seen.contains("\nconnection:"), "{seen}");
    });
}

#[test]
fn a_stream_is_not_reset_when_its_answer_comes_before_the_end_of_its_upload() {
    run(async {
        let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
        let answer = "HTTP/1.1 413 Too Long\r\nContent-Length: 2\r\nConnection: close\r\n\r\nno";
        super::http::answer_early(target, answer, |mut rest| std::io::copy(&mut rest, &mut std::io::sink()));
        mesh.serve(&config(http(port, target), &[1]));
        let mut client = connect(port).await;
        let (sender, body) = channel();
        sender.send(Frame::data("first".into())).await.unwrap();
        let answer = soon(client.send_request(request("/", body))).await.unwrap();
        assert_eq!(answer.status(), 413);
        assert_eq!(soon(answer.into_body().collect()).await.unwrap().to_bytes(), "no");
        // More than the stream's window, so it has to be read; and for longer than a client may pause.
        for _ in 0..20 {
            tokio::time::sleep(Duration::from_millis(150)).await;
            soon(sender.send(Frame::data(vec![b'x'; 100_000].into()))).await.expect("no reset");
        }
    });
}

#[test]
fn a_drain_waits_for_a_stream_and_takes_no_new_one() {
    run(async {
        let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
        let replicas = [Replica::start(1, target).await, Replica::start(2, target).await];
        let both = config(h2c(port, target), &[1, 2]);
        mesh.serve(&withdrawn(&both, 2));
        let mut client = connect(port).await;
        let (sender, body) = channel();
        let mut second = client.clone();
        let answering = tokio::spawn(async move { second.send_request(request("/echo", body)).await });
        soon(sender.send(Frame::data("one".into()))).await.unwrap();
        let mut streamed = soon(answering).await.unwrap().unwrap().into_body();
        soon(streamed.frame()).await.unwrap().unwrap();
        mesh.serve(&withdrawn(&both, 1));
        mesh.drain(1);
        assert!(!mesh.is_drained(1, Duration::from_millis(300)));
        let before = replicas[0].requests();
        for _ in 0..10 {
            let (_, body) = channel();
            let answer = soon(client.send_request(request("/", body))).await.unwrap();
            let text = soon(answer.into_body().collect()).await.unwrap().to_bytes();
            assert!(text.starts_with(b"task 2 "), "{text:?}");
        }
        assert_eq!(replicas[0].requests(), before);
        soon(sender.send(Frame::data("two".into()))).await.unwrap();
        assert_eq!(soon(streamed.frame()).await.unwrap().unwrap().into_data().unwrap(), "two");
        drop(sender);
        assert!(soon(streamed.frame()).await.unwrap().unwrap().is_trailers());
        drop(streamed);
        assert!(mesh.is_drained(1, LIMIT));
    });
}

#[test]
fn a_replica_that_dies_costs_no_request_that_may_be_repeated() {
    run(async {
        let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
        let [first, _second] = [Replica::start(1, target).await, Replica::start(2, target).await];
        mesh.serve(&config(h2c(port, target), &[1, 2]));
        let mut client = connect(port).await;
        let mut first = Some(first);
        for number in 0..60 {
            if number == 30 {
                first.take();
            }
            let (_, body) = channel();
            let mut request = request("/", body);
            *request.method_mut() = http::Method::GET;
            assert_eq!(soon(client.send_request(request)).await.unwrap().status(), 200, "{number}");
        }
    });
}

/// The replica stands by, and what is still open to it is cut soon.
fn stand_by(mesh: &mut Mesh, wanted: &MeshConfig) {
    mesh.serve(&withdrawn(wanted, 1));
    mesh.send(&AgentFrame::Drain { task: TaskId(1), cut_after: Some(Duration::from_millis(200)) });
}

#[test]
fn a_call_ends_as_unavailable_when_its_replica_stands_by() {
    run(async {
        let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
        let (_replica, wanted) = (Replica::start(1, target).await, config(h2c(port, target), &[1]));
        mesh.serve(&wanted);
        let (_sender, body) = channel();
        let answer = soon(connect(port).await.send_request(request("/echo", body))).await.unwrap();
        stand_by(&mut mesh, &wanted);
        let all = soon(answer.into_body().collect()).await.unwrap();
        assert_eq!(all.trailers().unwrap()["grpc-status"], "14");
    });
}

#[test]
fn a_client_that_stops_reading_does_not_hold_a_replica_that_stands_by() {
    run(async {
        let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
        let (wanted, blocks) = (config(http(port, target), &[1]), Arc::new(AtomicUsize::new(0)));
        let (sent, head) = (blocks.clone(), "HTTP/1.1 200 OK\r\n\r\n");
        super::http::answer_early(target, head, move |reader| {
            while std::io::Write::write_all(&mut reader.get_ref(), &[b'x'; 16 << 10]).is_ok() {
                sent.fetch_add(1, Ordering::SeqCst);
            }
        });
        mesh.serve(&wanted);
        let (_, body) = channel();
        let _unread = soon(connect(port).await.send_request(request("/", body))).await.unwrap();
        until_full(&blocks);
        stand_by(&mut mesh, &wanted);
        assert!(mesh.is_drained(1, LIMIT));
    });
}

#[test]
fn trailers_follow_an_answer_that_states_its_length() {
    run(async {
        let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
        let _replica = Replica::start(1, target).await;
        mesh.serve(&config(h2c(port, target), &[1]));
        let (sender, body) = channel();
        let mut call = request("/echo", body);
        call.headers_mut().insert("x-length", 3.into());
        sender.send(Frame::data("one".into())).await.unwrap();
        drop(sender);
        let answer = soon(connect(port).await.send_request(call)).await.unwrap();
        let all = soon(answer.into_body().collect()).await.unwrap();
        assert_eq!(all.trailers().unwrap()["grpc-status"], "1");
    });
}

#[test]
fn a_connection_without_a_request_is_closed_and_one_with_a_quiet_call_is_not() {
    run(async {
        let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
        let _replica = Replica::start(1, target).await;
        mesh.serve(&config(h2c(port, target), &[1]));
        let (mut busy, (sender, body)) = (connect(port).await, channel());
        let mut answer = soon(busy.send_request(request("/echo", body))).await.unwrap().into_body();
        let unused = connect(port).await;
        wait_for("the unused connection to end", || unused.is_closed());
        sender.send(Frame::data("one".into())).await.unwrap();
        assert_eq!(soon(answer.frame()).await.unwrap().unwrap().into_data().unwrap(), "one");
        assert!(!busy.is_closed());
    });
}
