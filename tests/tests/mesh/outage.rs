//! Two nodes that cannot reach each other for a while.

use std::{
    io::{ErrorKind, Read, Write},
    net::{TcpListener, TcpStream},
    time::Duration,
};

use mesh::control::MeshConfig;
use model::{
    id::{NodeId, ServiceId, TaskId},
    traffic::route::Endpoint,
};
use tests::require::{Need, can_run};

use super::{
    backend::Backend,
    client::Client,
    namespace::Namespace,
    remote::{at_home, from_afar, wait_until_served},
    stage::{Authority, LIMIT, Mesh, address_of, config, http, tcp, wait_for, withdrawn},
};

/// Where the second node is dialled.
const BETWEEN_NODES: u16 = 7421;
/// The published ports of a service with one replica, task 1, and its container's port.
const DATABASE: u16 = 3306;
const PAGES: u16 = 8080;
const TARGET: u16 = 9000;
/// The published port of a service with task 2 on the second node, and task 3 on a third.
const REPLICATED: u16 = 6379;

/// Clients come to the first node, and tasks 1 and 2 run on the second.
struct Site {
    here: (Mesh, MeshConfig),
    there: (Mesh, MeshConfig),
    backends: Vec<Backend>,
    namespace: Namespace,
}

impl Site {
    fn start(test: &str) -> Option<Self> {
        if !can_run(test, &[Need::Root, Need::Network]) {
            return None;
        }
        let namespace = Namespace::enter();
        let authority = Authority::found();
        let (mut here, mut there) = (Mesh::start(&authority, 1), Mesh::start(&authority, 2));
        let backends = vec![Backend::start(1, TARGET), Backend::start(2, TARGET)];
        let mut wanted = config(tcp(DATABASE, TARGET), &[1]);
        wanted.table.services[0].ports.push(http(PAGES, TARGET));
        let address = format!("127.0.0.1:{BETWEEN_NODES}");
        let mut home = MeshConfig { listen: Some(address.clone()), ..at_home(wanted.clone(), None) };
        let mut afar = from_afar(wanted, Some(address));

        let mut replicated = config(tcp(REPLICATED, TARGET), &[2]);
        replicated.locals[0].service = ServiceId(2);
        let mut route = replicated.table.services.remove(0);
        (route.service, route.endpoints) = (ServiceId(2), vec![endpoint(2, 2), endpoint(3, 3)]);
        home.locals.extend(replicated.locals);
        home.table.services.push(route.clone());
        afar.table.services.push(route);

        there.serve(&home);
        here.serve(&afar);
        wait_until_served(DATABASE);
        Some(Self { here: (here, afar), there: (there, home), backends, namespace })
    }

    /// Loses all packets between the nodes, until the first one has given up a connection to a
    /// replica that is one of several.
    fn lose_packets(&self) {
        let mut clients: Vec<Client> = (0..2).map(|_| connected(REPLICATED)).collect();
        self.namespace.nft(&format!(
            "add table inet outage; add chain inet outage in {{ type filter hook input priority 0; }}; \
             add rule inet outage in tcp dport {BETWEEN_NODES} drop; \
             add rule inet outage in tcp sport {BETWEEN_NODES} drop"
        ));
        assert!(clients.iter_mut().all(|client| client.is_closed(LIMIT)));
    }

    fn pass_packets(&self) {
        self.namespace.nft("delete table inet outage");
    }
}

fn endpoint(task: u64, node: u64) -> Endpoint {
    Endpoint {
        is_unheard: false,
        attempt: 1,
        listening: None,
        task: TaskId(task),
        node: NodeId(node),
        addresses: Vec::new(),
        targets: Vec::new(),
        hostname: String::new(),
        ..Endpoint::default()
    }
}

fn connected(port: u16) -> Client {
    let mut client = Client::connect(port).unwrap();
    assert_eq!(client.ask("GET", "/", "", "").unwrap().status, 200);
    client
}

/// Of each established connection whose data waits: how often it was sent again, and the time until
/// it is next.
fn retransmissions() -> Vec<(u64, Duration)> {
    let number = |text: &str| u64::from_str_radix(text, 16).unwrap();
    let waiting = |line: &str| match line.split_whitespace().collect::<Vec<_>>()[3..7] {
        ["01", _, timer, count] => {
            Some((number(count), Duration::from_millis(10 * number(timer.strip_prefix("01:")?))))
        }
        _ => None,
    };
    std::fs::read_to_string("/proc/thread-self/net/tcp").unwrap().lines().filter_map(waiting).collect()
}

#[test]
fn connections_to_the_only_replica_outlast_an_outage() {
    let Some(mut site) = Site::start("connections_to_the_only_replica_outlast_an_outage") else { return };
    let mut pool: Vec<Client> = (0..4).map(|_| connected(DATABASE)).collect();
    site.lose_packets();
    // The managers take the node for down meanwhile.
    let (here, afar) = &mut site.here;
    here.configure(&withdrawn(afar, 1));
    pool[0].send(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n").unwrap();
    site.there.0.process.wait_for_line("unreachable", LIMIT).unwrap();
    // TCP alone doubles its pauses, and would stay silent for as long again as the outage lasted.
    wait_for("data to be sent for the seventh time", || {
        let waiting = retransmissions();
        assert!(waiting.iter().all(|(_, pause)| pause.as_secs() < 10), "{waiting:?}");
        waiting.iter().any(|(count, _)| *count >= 7)
    });
    site.pass_packets();
    assert_eq!(pool[0].receive().unwrap().body, "task 1");
    for client in &mut pool {
        assert_eq!(client.ask("GET", "/", "", "").unwrap().body, "task 1");
    }
    site.here.0.configure(&site.here.1);
    wait_until_served(PAGES);
}

#[test]
fn a_connection_that_waits_for_its_node_ends_when_the_replica_is_replaced() {
    let Some(mut site) = Site::start("a_connection_that_waits_for_its_node_ends") else { return };
    let mut client = connected(DATABASE);
    site.lose_packets();
    assert!(!client.is_closed(LIMIT / 100));
    let (here, afar) = &mut site.here;
    afar.table.services[0].endpoints = vec![endpoint(4, 3)];
    here.configure(afar);
    assert!(client.is_closed(LIMIT));
}

#[test]
fn a_task_loses_its_clients_on_a_node_that_the_managers_gave_up() {
    let Some(mut site) = Site::start("a_task_loses_its_clients_on_a_node") else { return };
    drop(site.backends.remove(0));
    let listener = TcpListener::bind((address_of(1), TARGET)).unwrap();
    let mut client = TcpStream::connect(("127.0.0.1", DATABASE)).unwrap();
    let (mut task, _) = listener.accept().unwrap();
    client.write_all(b"!").unwrap();
    task.read_exact(&mut [0]).unwrap();
    site.lose_packets();
    let (there, home) = &mut site.there;
    there.process.wait_for_line("unreachable", LIMIT).unwrap();
    home.table.peers.clear();
    there.configure(home);
    task.set_read_timeout(Some(LIMIT / 30)).unwrap();
    let read = |task: &mut TcpStream| task.read(&mut [0]).map_err(|error| error.kind());
    assert_eq!(
        read(&mut task),
        Err(ErrorKind::WouldBlock),
        "after a switch has restarted, nodes come back one by one"
    );
    task.set_read_timeout(Some(LIMIT)).unwrap();
    assert_eq!(read(&mut task), Err(ErrorKind::ConnectionReset), "a database would keep its locks");
}
