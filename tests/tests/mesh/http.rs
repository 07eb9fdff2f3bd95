//! Layer 7.

use std::{
    collections::BTreeSet,
    io::{BufRead, BufReader, Write},
    net::{TcpListener, TcpStream},
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use mesh::control::AgentFrame;
use model::{
    id::{ServiceId, TaskId},
    traffic::route::{HttpPort, IngressPort},
};
use tests::wait;

use super::{
    backend::Backend,
    client::{Client, Load, get},
    stage::{LIMIT, Mesh, address_of, config, free_port, http, sticky, tcp},
};

fn two(target: u16) -> [Backend; 2] {
    [1, 2].map(|task| Backend::start(task, target))
}

#[test]
fn requests_of_one_connection_are_spread_over_the_replicas() {
    let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
    let backends = two(target);
    mesh.serve(&config(http(port, target), &[1, 2]));
    let mut client = Client::connect(port).unwrap();
    for _ in 0..60 {
        assert_eq!(client.ask("GET", "/", "", "").unwrap().status, 200);
    }
    assert!(backends.iter().all(|backend| backend.requests() >= 10), "{:?}", backends.map(|b| b.requests()));
    // A connection to a replica is kept for the next request. Who is slow is asked on another one
    // whether he answers at all.
    assert!(backends.iter().all(|backend| backend.connections() <= 2 + backend.asked()));
}

#[test]
fn no_repeatable_request_fails_when_a_replica_is_killed_under_load() {
    let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
    let backends = two(target);
    let mut published = http(port, target);
    published.http.as_mut().unwrap().retry_writes = true;
    mesh.serve(&config(published, &[1, 2]));
    let loads = ["GET", "PUT"].map(|method| Load::start(port, 3, method, false));
    loads.iter().for_each(|load| load.wait_for(300));
    backends[0].kill();
    loads.iter().for_each(|load| load.wait_for(600));
    // It is left out for a while only, and anew when a request has tried it.
    wait::until_true("it to be left out", LIMIT, || mesh.stats(1).unwrap().ejected).unwrap();
    for load in loads {
        let (done, failed) = load.stop();
        assert!(failed.is_empty(), "{} of {done}: {failed:?}", failed.len());
    }
}

#[test]
fn twenty_of_twenty_clients_stay_with_their_replica() {
    let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
    let _backends = two(target);
    mesh.serve(&config(sticky(port, target), &[1, 2]));
    let mut replicas = BTreeSet::new();
    for client in 0..20 {
        let first = get(port, "/");
        let cookie = first.cookie().expect("a cookie");
        replicas.insert(first.body.clone());
        for _ in 0..5 {
            let mut again = Client::connect(port).unwrap();
            let headers = format!("Cookie: JSESSIONID=7; {cookie}\r\n");
            let answer = again.ask("GET", "/", &headers, "").unwrap();
            assert_eq!((&answer.body, answer.cookie()), (&first.body, None), "client {client}");
        }
    }
    assert_eq!(replicas.len(), 2);
}

#[test]
fn a_port_on_which_nothing_listens_takes_no_replica_out_of_another_one() {
    let (mut mesh, [port, target, dead, unused]) = (Mesh::alone(), [(); 4].map(|()| free_port()));
    let _backends = two(target);
    let mut both = config(http(port, target), &[1, 2]);
    both.table.services[0].ports.push(http(dead, unused));
    // Only the first one listens at both.
    let _management = Backend::start(1, unused);
    mesh.serve(&both);
    let mut is_left_out = || get(dead, "/").status == 200 && mesh.stats(2).is_some_and(|it| it.ejected);
    wait::until_true("it to be left out", LIMIT, &mut is_left_out).unwrap();
    // Each round uses up the next try, as a monitor does.
    assert!((0..40).any(|_| is_left_out() && get(port, "/").body == "task 2"));
}

#[test]
fn a_sticky_client_moves_when_its_replica_is_gone_and_the_cookie_says_nothing() {
    let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
    let _backends = two(target);
    let both = config(sticky(port, target), &[1, 2]);
    mesh.serve(&both);
    let first = get(port, "/session");
    let ours = first.head.lines().find(|line| line.contains("orch_")).expect("a cookie");
    assert!(ours.ends_with("; Path=/; HttpOnly"), "{ours}");
    assert!(first.head.contains("JSESSIONID=1.a"), "{}", first.head);
    let cookie = first.cookie().unwrap();
    let headers = format!("Cookie: {cookie}\r\n");
    let on = Client::connect(port).unwrap().ask("GET", "/", &headers, "").unwrap().body;
    let task: u64 = on.strip_prefix("task ").unwrap().parse().unwrap();
    let value = cookie.split_once('=').unwrap().1;
    assert!(!value.contains(&TaskId(task).to_string()) && value.len() == 18, "{value}");
    mesh.serve(&super::stage::withdrawn(&both, task));
    let moved = Client::connect(port).unwrap().ask("GET", "/", &headers, "").unwrap();
    assert_ne!(moved.body, on);
    assert!(moved.cookie().is_some_and(|fresh| fresh != cookie));
}

#[test]
fn requests_of_one_page_move_to_one_replica_and_clients_to_all() {
    let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
    let (_backends, own) = (two(target), Backend::start(3, target));
    mesh.serve(&config(sticky(port, target), &[3]));
    let cookie = get(port, "/").cookie().unwrap();
    own.kill();
    let mut all = BTreeSet::new();
    for session in 0..30 {
        // While the routes still name it, and afterwards.
        mesh.serve(&config(sticky(port, target), if session < 15 { &[1, 2, 3] } else { &[1, 2] }));
        let headers = format!("Cookie: JSESSIONID={session}; {cookie}\r\n");
        let ask = |_| Client::connect(port).unwrap().ask("GET", "/", &headers, "").unwrap().body;
        let replicas: BTreeSet<String> = (0..6).map(ask).collect();
        assert_eq!(replicas.len(), 1, "{replicas:?}");
        all.extend(replicas);
    }
    assert_eq!(all.len(), 2);
}

#[test]
fn a_slow_page_does_not_move_a_sticky_client() {
    // On a busy machine the replica may seem silent.
    wait::until_true("the answer of its own replica", LIMIT, stays_beyond_the_time_of_a_try).unwrap();
}

fn stays_beyond_the_time_of_a_try() -> bool {
    let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
    let [own, other] = two(target);
    other.release();
    let settings = HttpPort { sticky: true, try_timeout: Duration::from_millis(300), ..HttpPort::default() };
    let published = IngressPort { http: Some(settings), ..http(port, target) };
    mesh.serve(&config(published.clone(), &[1]));
    let Some(cookie) = get(port, "/").cookie() else { return false };
    mesh.serve(&config(published, &[1, 2]));
    let mut client = Client::connect(port).unwrap();
    client.send(format!("GET /held HTTP/1.1\r\nHost: a\r\nCookie: {cookie}\r\n\r\n").as_bytes()).unwrap();
    // It is asked for the second time when the try is over.
    super::stage::wait_for("the end of the try", || own.asked() >= 2 || other.requests() > 0);
    own.release();
    let answer = client.receive().unwrap();
    answer.body == "task 1" && answer.cookie().is_none()
}

#[test]
fn a_sticky_client_waits_one_try_for_a_silent_replica_that_is_the_only_one() {
    let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
    let own = Backend::start(1, target);
    mesh.serve(&config(sticky(port, target), &[1]));
    let cookie = format!("Cookie: {}\r\n", get(port, "/").cookie().unwrap());
    // The client gives up before `timeout`.
    let (try_timeout, timeout) = (Duration::from_millis(200), 2 * LIMIT);
    let settings = HttpPort { sticky: true, try_timeout, timeout, ..HttpPort::default() };
    mesh.serve(&config(IngressPort { http: Some(settings), ..http(port, target) }, &[1]));
    own.freeze();
    // It is asked at the end of the first one, so it has been silent for all of the second.
    for headers in ["", cookie.as_str()] {
        assert_eq!(Client::connect(port).unwrap().ask("GET", "/", headers, "").unwrap().status, 504);
    }
}

#[test]
fn a_sticky_client_waits_for_a_replica_whose_queue_is_full() {
    let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
    let (own, _other) = (Backend::start(1, target), Backend::start(2, target));
    mesh.serve(&config(sticky(port, target), &[1]));
    let cookie = get(port, "/").cookie().unwrap();
    mesh.serve(&config(sticky(port, target), &[1, 2]));
    drop(own);
    is_answered_after_full_queue(port, target, &cookie);
}

#[test]
fn everybody_waits_for_the_only_replica_while_its_queue_is_full() {
    for kind in [http, tcp] {
        let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
        mesh.serve(&config(kind(port, target), &[1]));
        is_answered_after_full_queue(port, target, "none=0");
    }
}

/// Task 1 takes no connection for a while.
pub fn is_answered_after_full_queue(port: u16, target: u16, cookie: &str) {
    let listener = TcpListener::bind((address_of(1), target)).unwrap();
    rustix::net::listen(&listener, 0).unwrap();
    let _queued = TcpStream::connect((address_of(1), target)).unwrap();
    let mut client = Client::connect(port).unwrap();
    client.send(format!("GET / HTTP/1.1\r\nHost: a\r\nCookie: {cookie}\r\n\r\n").as_bytes()).unwrap();
    thread::spawn(move || {
        // The pause: longer than one connect may take.
        thread::sleep(Duration::from_millis(700));
        let mut reader = BufReader::new(listener.incoming().nth(1).unwrap().unwrap());
        super::backend::read(&mut reader).unwrap();
        reader.get_ref().write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\nown").unwrap();
    });
    assert_eq!(client.receive().unwrap().body, "own");
}

#[test]
fn a_stream_of_events_ends_when_its_replica_stands_by() {
    let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
    let answer = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n";
    answer_early(target, answer, |mut reader| drop(reader.read_line(&mut String::new())));
    mesh.serve(&config(http(port, target), &[1]));
    let mut client = Client::connect(port).unwrap();
    client.send(b"GET /events HTTP/1.1\r\nHost: a\r\n\r\n").unwrap();
    assert_eq!(client.receive_head().unwrap().status, 200);
    mesh.serve(&config(http(port, target), &[2]));
    mesh.send(&AgentFrame::Drain { task: TaskId(1), cut_after: Some(Duration::from_millis(200)) });
    assert!(client.is_closed(LIMIT));
}

#[test]
fn an_upload_ends_when_its_replica_stands_by() {
    let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
    let backend = Backend::start(1, target);
    mesh.serve(&config(http(port, target), &[1]));
    let mut client = Client::connect(port).unwrap();
    client.send(b"POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n1\r\na\r\n").unwrap();
    super::stage::wait_for("the connection", || backend.connections() == 1);
    mesh.send(&AgentFrame::Drain { task: TaskId(1), cut_after: Some(Duration::from_millis(200)) });
    assert_eq!(client.receive().unwrap().status, 502);
}

#[test]
fn the_answer_to_a_long_upload_has_the_ports_timeout() {
    let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
    let _backend = Backend::start(1, target);
    let mut published = http(port, target);
    published.http = Some(HttpPort { timeout: Duration::from_millis(500), ..HttpPort::default() });
    mesh.serve(&config(published, &[1]));
    let answer = Client::connect(port).unwrap().ask("POST", "/never", "", &"x".repeat(100_000));
    assert_eq!(answer.unwrap().status, 504);
}

#[test]
fn a_client_that_reads_only_after_its_upload_gets_an_early_answer() {
    let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
    answer_early(target, "HTTP/1.1 401 Unauthorized\r\nContent-Length: 0\r\n\r\n", drop);
    mesh.serve(&config(http(port, target), &[1]));
    let mut client = Client::connect(port).unwrap();
    client.send(b"POST / HTTP/1.1\r\nHost: h\r\nContent-Length: 3500000\r\n\r\n").unwrap();
    // A slow line.
    for _ in 0..35 {
        client.send(&[b'x'; 100_000]).expect("not reset");
        thread::sleep(Duration::from_millis(100));
    }
    assert_eq!(client.receive().unwrap().status, 401);
}

#[test]
fn without_a_replica_the_answer_is_503_at_once() {
    let (mut mesh, port) = (Mesh::alone(), free_port());
    mesh.serve(&config(http(port, free_port()), &[]));
    let answer = wait::until_quick("an answer", Duration::from_secs(1), LIMIT, || get(port, "/")).unwrap();
    assert_eq!((answer.status, answer.header("retry-after")), (503, Some("1")));
}

#[test]
fn with_dead_replicas_only_the_answer_is_503() {
    let (mut mesh, port) = (Mesh::alone(), free_port());
    mesh.serve(&config(http(port, free_port()), &[1, 2]));
    assert_eq!(get(port, "/").status, 503);
}

#[test]
fn a_replica_that_never_answers_costs_504_in_the_given_time() {
    let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
    let backend = Backend::start(1, target);
    let mut published = http(port, target);
    let millis = Duration::from_millis;
    published.http = Some(HttpPort { try_timeout: millis(200), timeout: millis(500), ..HttpPort::default() });
    mesh.serve(&config(published, &[1]));
    let begun = Instant::now();
    assert_eq!(get(port, "/never").status, 504);
    let usual = HttpPort::default().timeout;
    assert!(begun.elapsed() >= millis(200) && begun.elapsed() < usual, "{:?}", begun.elapsed());
    wait::until_true("the replica to read it", LIMIT, || backend.requests() > 0).unwrap();
    assert_eq!(backend.requests(), 1);
}

#[test]
fn a_replica_of_newer_routes_has_the_whole_time_of_a_try() {
    // On a busy machine an answer may take longer than the try.
    wait::until_true("the answer", LIMIT, is_answered_by_newer_routes).unwrap();
}

fn is_answered_by_newer_routes() -> bool {
    let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
    let _backend = Backend::start(2, target);
    // Task 1 takes no connection, and finding that out takes longer than a try may.
    let listener = TcpListener::bind((address_of(1), target)).unwrap();
    rustix::net::listen(&listener, 0).unwrap();
    let _queued = TcpStream::connect((address_of(1), target)).unwrap();
    let settings = HttpPort { try_timeout: Duration::from_millis(250), ..HttpPort::default() };
    let newer = config(IngressPort { http: Some(settings), ..http(port, target) }, &[2]);
    let stuck = HttpPort { path: "/stuck".into(), ..HttpPort::default() };
    let mut older = config(IngressPort { http: Some(stuck), ..http(port, target) }, &[1]);
    older.table.services[0].service = ServiceId(2);
    older.table.services.extend(newer.table.services.clone());
    older.locals.extend(newer.locals.clone());
    mesh.serve(&older);
    // This leaves an idle connection to task 2.
    let mut client = Client::connect(port).unwrap();
    if client.ask("GET", "/", "", "").unwrap().status != 200 {
        return false;
    }
    client.send(b"GET /stuck HTTP/1.1\r\nHost: a\r\n\r\n").unwrap();
    super::stage::wait_for("the first try", || mesh.stats(1).is_some());
    mesh.serve(&newer);
    client.receive().unwrap().status == 200
}

#[test]
fn a_request_that_two_replicas_break_on_reaches_no_third() {
    let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
    let backends = [1, 2, 3].map(|task| Backend::start(task, target));
    mesh.serve(&config(http(port, target), &[1, 2, 3]));
    let asking = thread::spawn(move || get(port, "/never").status);
    let reached = || backends.iter().filter(|backend| backend.requests() > 0);
    for count in 1..=2 {
        wait::until_true("the next try", LIMIT, || reached().count() == count).unwrap();
        thread::sleep(Duration::from_millis(300));
        // Not the one that gets it because of this.
        let holding: Vec<&Backend> = reached().collect();
        holding.into_iter().for_each(Backend::release);
    }
    backends.iter().for_each(Backend::release);
    assert_eq!((asking.join().unwrap(), reached().count()), (502, 2));
}

#[test]
fn without_retries_a_request_that_was_sent_reaches_one_replica() {
    let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
    let backends = two(target);
    let mut published = http(port, target);
    published.http.as_mut().unwrap().no_retry = true;
    // Nobody listens for the third: what was never sent is still tried again.
    mesh.serve(&config(published, &[1, 2, 3]));
    (0..10).for_each(|_| assert_eq!(get(port, "/").status, 200));
    assert_eq!(get(port, "/break").status, 502);
    assert_eq!(backends.iter().map(Backend::requests).sum::<usize>(), 11);
}

#[test]
fn a_put_that_was_sent_reaches_one_replica() {
    let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
    let backends = two(target);
    mesh.serve(&config(http(port, target), &[1, 2]));
    assert_eq!(Client::connect(port).unwrap().ask("PUT", "/break", "", "a row").unwrap().status, 502);
    assert_eq!(backends.iter().map(Backend::requests).sum::<usize>(), 1);
}

#[test]
fn a_slow_answer_is_waited_for() {
    // The mesh gives a replica half a second to say that it works: on a busy machine that may take
    // another try.
    wait::until_true("a slow request to be made once", 3 * LIMIT, is_asked_for_once).unwrap();
}

fn is_asked_for_once() -> bool {
    let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
    let backends = two(target);
    mesh.serve(&config(http(port, target), &[1, 2]));
    let mut client = Client::connect(port).unwrap();
    client.send(b"GET /held HTTP/1.1\r\nHost: a\r\n\r\n").unwrap();
    let asked = || backends.iter().any(|backend| backend.asked() > 1);
    wait::until_true("the second look", LIMIT, asked).unwrap();
    backends.iter().for_each(Backend::release);
    assert_eq!(client.receive().unwrap().status, 200);
    backends.iter().map(Backend::requests).sum::<usize>() == 1
}

#[test]
fn a_replica_that_hangs_loses_what_may_be_asked_twice_and_gets_nothing_new() {
    let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
    let backends = two(target);
    mesh.serve(&config(http(port, target), &[1, 2]));
    backends[0].freeze();
    for _ in 0..20 {
        assert_eq!(get(port, "/").body, "task 2");
    }
    assert_eq!(backends[0].requests(), 1, "the first that came is the only one");
    for _ in 0..20 {
        assert_eq!(Client::connect(port).unwrap().ask("POST", "/", "", "one").unwrap().status, 200);
    }
    backends[0].release();
    wait::until_true("it to be used again", LIMIT, || get(port, "/").body == "task 1").unwrap();
}

#[test]
fn a_replica_that_hung_and_left_meanwhile_is_used_again_when_it_is_back() {
    let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
    let backends = two(target);
    mesh.serve(&config(http(port, target), &[1]));
    backends[0].freeze();
    let mut client = Client::connect(port).unwrap();
    client.send(b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 0\r\n\r\n").unwrap();
    wait::until_true("the first question", LIMIT, || backends[0].asked() > 0).unwrap();
    // The next question about the other one comes after the one that is now left out.
    mesh.serve(&config(http(port, target), &[2]));
    backends[1].freeze();
    let mut other = Client::connect(port).unwrap();
    other.send(b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 0\r\n\r\n").unwrap();
    wait::until_true("time to pass", LIMIT, || backends[1].asked() > 1).unwrap();
    drop(client);
    wait::until_true("the request's end", LIMIT, || mesh.stats(1).is_some_and(|it| it.in_flight == 0))
        .unwrap();
    backends.iter().for_each(Backend::release);
    assert_eq!(other.receive().unwrap().status, 200);
    mesh.serve(&config(http(port, target), &[1, 2]));
    wait::until_true("it to be used again", LIMIT, || get(port, "/").body == "task 1").unwrap();
}

#[test]
fn a_session_outlasts_a_pause_of_its_replica() {
    let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
    let backends = two(target);
    mesh.serve(&config(sticky(port, target), &[1, 2]));
    let first = get(port, "/");
    let cookie = format!("Cookie: {}\r\n", first.cookie().unwrap());
    let own = &backends[usize::from(first.body == "task 2")];
    own.freeze();
    let ask = |method: &'static str| {
        let cookie = cookie.clone();
        thread::spawn(move || Client::connect(port).unwrap().ask(method, "/", &cookie, "").unwrap())
    };
    let early = ask("GET");
    wait::until_true("the first question", LIMIT, || own.asked() > 0).unwrap();
    let late = ask("POST");
    // By then a request that belongs to no session has moved.
    wait::until_true("the second question", LIMIT, || own.asked() > 1).unwrap();
    own.release();
    for answer in [early, late].map(|asked| asked.join().unwrap()) {
        assert_eq!((&answer.body, answer.cookie()), (&first.body, None));
    }
}

#[test]
fn what_a_trusted_proxy_says_of_the_client_is_passed_on() {
    let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
    let _backend = Backend::start(1, target);
    let mut published = http(port, target);
    mesh.serve(&config(published.clone(), &[1]));
    // A proxy keeps its connections, also while an admin declares it.
    let mut proxy = Client::connect(port).unwrap();
    proxy.ask("GET", "/", "", "").unwrap();
    let trusted_proxies = vec!["127.0.0.0/8".parse().unwrap()];
    published.http = Some(HttpPort { trusted_proxies, ..HttpPort::default() });
    mesh.serve(&config(published, &[1]));
    let told = "X-Forwarded-For: 6.6.6.6, 192.0.2.7\r\nX-Forwarded-Proto: https\r\n";
    let head = proxy.ask("GET", "/head", told, "").unwrap().body.to_lowercase();
    for expected in ["x-forwarded-for: 192.0.2.7", "x-forwarded-proto: https"] {
        assert!(head.lines().any(|line| line == expected), "{expected}: {head}");
    }
}

#[test]
fn a_port_that_redirects_passes_on_only_what_came_with_tls() {
    let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
    let backend = Backend::start(1, target);
    let redirecting = |to: u16, proxy: &str| {
        let trusted_proxies = vec![proxy.parse().unwrap()];
        let settings = HttpPort { redirect_https: Some(to), trusted_proxies, ..HttpPort::default() };
        config(IngressPort { http: Some(settings), ..http(port, target) }, &[1])
    };
    let ask = |told: &str| Client::connect(port).unwrap().ask("POST", "/a%20b?c=d", told, "body").unwrap();
    let with_tls = "X-Forwarded-Proto: https\r\n";

    mesh.serve(&redirecting(443, "192.0.2.0/24"));
    for answer in [ask(""), ask(with_tls)] {
        assert_eq!(
            (answer.status, answer.header("location")),
            (308, Some("https://ispyb.example/a%20b?c=d"))
        );
    }
    mesh.serve(&redirecting(8443, "127.0.0.0/8"));
    assert_eq!(ask("").header("location"), Some("https://ispyb.example:8443/a%20b?c=d"));
    assert_eq!(backend.requests(), 0);
    assert_eq!(ask(with_tls).status, 200, "behind a proxy that ends TLS it would never end");
}

#[test]
fn what_may_have_been_done_is_not_done_twice() {
    let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
    let backends = two(target);
    mesh.serve(&config(http(port, target), &[1, 2]));
    let answer = Client::connect(port).unwrap().ask("POST", "/break", "", "order one").unwrap();
    assert_eq!(answer.status, 502);
    assert_eq!(backends.iter().map(Backend::requests).sum::<usize>(), 1);
    assert_eq!(get(port, "/break").status, 502);
    assert_eq!(backends.iter().map(Backend::requests).sum::<usize>(), 3, "both were tried");
}

#[test]
fn a_write_that_was_never_sent_goes_to_another_replica() {
    let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
    let _backend = Backend::start(2, target);
    mesh.serve(&config(http(port, target), &[1, 2]));
    for _ in 0..10 {
        let answer = Client::connect(port).unwrap().ask("POST", "/length", "", "order one").unwrap();
        assert_eq!((answer.status, answer.body.as_str()), (200, "9"));
    }
}

#[test]
fn a_replica_sees_the_client_and_not_what_the_client_claims() {
    let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
    let _backend = Backend::start(1, target);
    mesh.serve(&config(http(port, target), &[1]));
    let claims = "X-Forwarded-For: 1.2.3.4\r\nX_Forwarded_For: 1.2.3.4\r\nX-Original-URL: /1.2.3.4\r\n\
                  Forwarded: for=1.2.3.4\r\nProxy: 1.2.3.4\r\n";
    for options in ["", "Connection: X-Gone\r\nX-Gone: 1\r\n"] {
        let fields = format!("{claims}{options}");
        let answer = Client::connect(port).unwrap().ask("GET", "/head?q=1", &fields, "").unwrap();
        let head = answer.body.to_lowercase();
        assert!(head.starts_with("get /head?q=1 http/1.1\r\n"), "{head}");
        for expected in [
            "host: ispyb.example",
            "x-forwarded-for: 127.0.0.1",
            "x-forwarded-proto: http",
            "x-forwarded-host: ispyb.example",
        ] {
            assert!(head.lines().any(|line| line == expected), "{expected}: {head}");
        }
        assert!(!head.contains("1.2.3.4") && !head.contains("x-gone"), "{head}");
    }
}

#[test]
fn several_services_share_a_port_by_path() {
    let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
    let _backends = two(target);
    let mut wanted = config(http(port, target), &[1]);
    let mut other = config(http(port, target), &[2]).table.services.remove(0);
    other.service = ServiceId(2);
    other.ports[0].http = Some(HttpPort { path: "/exi".into(), ..HttpPort::default() });
    wanted.table.services.push(other);
    wanted.locals.extend(config(http(port, target), &[2]).locals);
    mesh.serve(&wanted);
    for (path, name) in [("/", "task 1"), ("/exi", "task 2"), ("/exi/a", "task 2"), ("/exit", "task 1")] {
        assert_eq!(get(port, path).body, name, "{path}");
    }
}

#[test]
fn a_large_upload_in_chunks_arrives_whole() {
    let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
    let _backend = Backend::start(1, target);
    mesh.serve(&config(http(port, target), &[1]));
    let mut client = Client::connect(port).unwrap();
    client.send(b"POST /length HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n").unwrap();
    let chunk = [b"10000\r\n".as_slice(), &[b'x'; 0x10000], b"\r\n"].concat();
    for _ in 0..200 {
        client.send(&chunk).unwrap();
    }
    client.send(b"0\r\n\r\n").unwrap();
    assert_eq!(client.receive().unwrap().body, (200 * 0x10000).to_string());
    let body = "y".repeat(3 << 20);
    assert_eq!(client.ask("PUT", "/length", "", &body).unwrap().body, body.len().to_string());
}

#[test]
fn a_client_that_asks_first_is_told_to_send_its_body_if_anybody_wants_it() {
    let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
    let _backend = Backend::start(1, target);
    let mut published = http(port, target);
    published.http.as_mut().unwrap().path = "/length".into();
    mesh.serve(&config(published, &[1]));
    let mut client = Client::connect(port).unwrap();
    for (length, body) in
        [("Content-Length: 5", "hello"), ("Transfer-Encoding: chunked", "5\r\nhello\r\n0\r\n\r\n")]
    {
        let head = format!("PUT /length HTTP/1.1\r\nHost: h\r\nExpect: 100-continue\r\n{length}\r\n\r\n");
        client.send(head.as_bytes()).unwrap();
        assert_eq!(client.receive_head().unwrap().status, 100, "{length}");
        client.send(body.as_bytes()).unwrap();
        assert_eq!(client.receive().unwrap().body, "5", "{length}");
    }
    // One that does not wait is not told so after its answer.
    let head =
        "PUT /length HTTP/1.1\r\nHost: h\r\nExpect: 100-continue\r\nTransfer-Encoding: chunked\r\n\r\n";
    client.send(format!("{head}5\r\nhello\r\n0\r\n\r\n").as_bytes()).unwrap();
    assert_eq!(client.receive().unwrap().body, "5");
    let head = "PUT /other HTTP/1.1\r\nHost: h\r\nExpect: 100-continue\r\nContent-Length: 100000\r\n\r\n";
    client.send(head.as_bytes()).unwrap();
    let refused = client.receive().unwrap();
    assert_eq!((refused.status, refused.header("connection")), (404, Some("close")));
}

/// A replica that answers a request's head and then sees what becomes of it.
pub fn answer_early<T: Send + 'static>(
    target: u16,
    answer: &'static str,
    then: impl FnOnce(BufReader<TcpStream>) -> T + Send + 'static,
) -> JoinHandle<T> {
    let listener = TcpListener::bind((address_of(1), target)).unwrap();
    thread::spawn(move || {
        let mut reader = BufReader::new(listener.accept().unwrap().0);
        let mut line = String::new();
        while reader.read_line(&mut line).unwrap() > 2 {
            line.clear();
        }
        reader.get_ref().write_all(answer.as_bytes()).unwrap();
        then(reader)
    })
}

#[test]
fn an_answer_that_comes_before_the_end_of_its_upload_reaches_the_client() {
    let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
    let answer = "HTTP/1.1 413 Too Long\r\nContent-Length: 2\r\nConnection: close\r\n\r\nno";
    let replica = answer_early(target, answer, drop);
    mesh.serve(&config(http(port, target), &[1]));
    let mut client = Client::connect(port).unwrap();
    client.send(b"PUT / HTTP/1.1\r\nHost: h\r\nContent-Length: 100000000\r\n\r\n").unwrap();
    // More than the sockets between them hold, so that some of it is unread when the replica hangs up.
    while client.send(&[b'x'; 100_000]).is_ok() && !replica.is_finished() {}
    let refused = client.receive().unwrap();
    assert_eq!((refused.status, refused.body.as_str()), (413, "no"));
    assert_eq!(refused.header("connection"), Some("close"));
}

#[test]
fn a_replica_that_accepts_an_upload_before_its_end_gets_all_of_it() {
    let chunked = "HTTP/1.1 202 Accepted\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n";
    for answer in ["HTTP/1.1 202 Accepted\r\nContent-Length: 0\r\n\r\n", chunked] {
        let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
        let count = |mut reader| std::io::copy(&mut reader, &mut std::io::sink()).unwrap();
        let replica = answer_early(target, answer, count);
        mesh.serve(&config(http(port, target), &[1]));
        let mut client = Client::connect(port).unwrap();
        client.send(b"PUT / HTTP/1.1\r\nHost: h\r\nContent-Length: 2000000\r\n\r\n").unwrap();
        assert_eq!(client.receive_head().unwrap().status, 202);
        client.send(&vec![b'x'; 2_000_000]).unwrap();
        assert_eq!(replica.join().unwrap(), 2_000_000);
    }
}

#[test]
fn a_client_of_http_1_0_learns_by_a_reset_that_its_answer_broke_off() {
    for (rest, is_whole) in [("", false), ("0\r\n\r\n", true)] {
        let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
        let answer = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n4\r\nsome\r\n";
        answer_early(target, answer, move |mut reader| reader.get_mut().write_all(rest.as_bytes()));
        mesh.serve(&config(http(port, target), &[1]));
        let mut client = TcpStream::connect(("127.0.0.1", port)).unwrap();
        client.write_all(b"GET / HTTP/1.0\r\nHost: h\r\n\r\n").unwrap();
        assert_eq!(std::io::copy(&mut client, &mut std::io::sink()).is_ok(), is_whole);
    }
}

#[test]
fn an_upload_over_http_2_that_is_reset_without_an_error_code_is_not_whole() {
    let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
    let (heard, head) = std::sync::mpsc::channel();
    let replica = answer_early(target, "", move |reader| {
        heard.send(()).unwrap();
        std::io::read_to_string(reader).unwrap_or_default()
    });
    mesh.serve(&config(http(port, target), &[1]));
    let frame = |kind, flags, stream, bytes: &[u8]| {
        [&[0, 0, bytes.len() as u8, kind, flags, 0, 0, 0, stream], bytes].concat()
    };
    let mut client = Client::connect(port).unwrap();
    client.send(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").unwrap();
    // SETTINGS; HEADERS of a POST to http://h/; DATA; and later RST_STREAM.
    client
        .send(
            &[frame(4, 0, 0, b""), frame(1, 4, 1, b"\x83\x86\x84\x01\x01h"), frame(0, 0, 1, b"some")]
                .concat(),
        )
        .unwrap();
    head.recv().unwrap();
    client.send(&frame(3, 0, 1, &[0; 4])).unwrap();
    let body = replica.join().unwrap();
    assert!(!body.ends_with("0\r\n\r\n"), "{body:?}");
}

#[test]
fn a_request_and_its_answer_go_both_ways_at_once() {
    let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
    let answer = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n";
    // What comes in chunks goes back as it came.
    let replica = answer_early(target, answer, |mut reader| {
        let mut stream = reader.get_ref().try_clone().unwrap();
        drop(std::io::copy(&mut reader, &mut stream));
    });
    mesh.serve(&config(http(port, target), &[1]));
    let mut client = Client::connect(port).unwrap();
    client.send(b"POST / HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n").unwrap();
    assert_eq!(client.receive_head().unwrap().status, 200);
    for chunk in ["3\r\none\r\n", "5\r\nthree\r\n", "0\r\n\r\n"] {
        client.send(chunk.as_bytes()).unwrap();
        assert_eq!(client.read(chunk.len()).unwrap(), chunk.as_bytes());
    }
    replica.join().unwrap();
}

#[test]
fn a_connection_changes_its_protocol_and_carries_both_ways() {
    let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
    let _backend = Backend::start(1, target);
    mesh.serve(&config(sticky(port, target), &[1]));
    let mut client = Client::connect(port).unwrap();
    let answer = client.ask("GET", "/socket", "Connection: Upgrade\r\nUpgrade: websocket\r\n", "").unwrap();
    assert_eq!((answer.status, answer.header("upgrade")), (101, Some("websocket")));
    assert!(answer.cookie().is_some(), "its next requests are to reach this replica: {answer:?}");
    for message in ["one", "two"] {
        client.send(message.as_bytes()).unwrap();
        assert_eq!(client.read(3).unwrap(), message.as_bytes());
    }
    assert_eq!(mesh.stats(1).unwrap().in_flight, 1);
}

#[test]
fn who_sends_a_head_too_slowly_is_cut_off_and_who_sends_too_much_is_refused() {
    let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
    let backend = Backend::start(1, target);
    mesh.serve(&config(http(port, target), &[1]));
    let mut kept = Client::connect(port).unwrap();
    kept.ask("GET", "/", "", "").unwrap();
    let mut slow = Client::connect(port).unwrap();
    slow.send(b"GET / HTTP/1.1\r\nHost: a\r\n").unwrap();
    let mut silent = Client::connect(port).unwrap();
    let many: String = (0..150).map(|number| format!("X-{number}: 1\r\n")).collect();
    assert_eq!(Client::connect(port).unwrap().ask("GET", "/", &many, "").unwrap().status, 431);
    let long = format!("X-Long: {}\r\n", "x".repeat(70_000));
    // It may hang up before all was sent.
    let refused = Client::connect(port).unwrap().ask("GET", "/", &long, "");
    assert!(refused.is_err() || refused.is_ok_and(|answer| answer.status == 431));
    let begun = Instant::now();
    // What comes before the end is the refusal in words.
    let told = slow.receive();
    assert!(told.is_err() || told.is_ok_and(|answer| answer.status == 408));
    assert!(silent.is_closed(LIMIT));
    assert!(begun.elapsed() < Duration::from_secs(60), "{:?}", begun.elapsed());
    assert_eq!(backend.requests(), 1);
    assert_eq!(kept.ask("POST", "/", "", "").unwrap().status, 200, "between requests it has longer");
}

#[test]
fn an_answer_to_head_has_its_length_and_no_body() {
    let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
    let _backend = Backend::start(1, target);
    mesh.serve(&config(http(port, target), &[1]));
    let mut client = Client::connect(port).unwrap();
    for _ in 0..3 {
        client.send(b"HEAD / HTTP/1.1\r\nHost: a\r\n\r\n").unwrap();
        let head = client.receive_head().unwrap();
        assert_eq!((head.status, head.header("content-length")), (200, Some("6")));
        assert_eq!(client.ask("GET", "/", "", "").unwrap().body, "task 1");
    }
}
