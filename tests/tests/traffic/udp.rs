//! UDP between nodes and at published ports, and replicas that reach each other before they are ready.

use std::collections::BTreeSet;
use std::net::UdpSocket;

use super::{networks::inside, *};

fn eventually(site: &Site, service: &str, words: &[&str]) -> String {
    let answer = wait::until(&words.join(" "), PATIENCE, || inside(site, service, words).ok());
    answer
        .unwrap_or_else(|_| panic!("{:?}\n{}", inside(site, service, words), site.cluster.last_words()))
        .trim()
        .to_owned()
}

/// The host name of the replica that echoes a datagram from this socket.
fn echo(socket: &UdpSocket) -> Option<String> {
    let mut buffer = [0; 100];
    socket.send(b"ping").ok()?;
    let length = socket.recv(&mut buffer).ok()?;
    Some(String::from_utf8_lossy(&buffer[..length]).strip_suffix(" ping")?.to_owned())
}

/// A client outside the cluster.
fn client(site: &Site, target: SocketAddr) -> UdpSocket {
    let socket = site
        .cluster
        .lab()
        .switch()
        .within(|| UdpSocket::bind("0.0.0.0:0"))
        .expect("the switch")
        .expect("a socket");
    socket.connect(target).expect("a route");
    socket.set_read_timeout(Some(Duration::from_millis(500))).expect("a timeout");
    socket
}

fn answered(site: &Site, port: u16, by: &str) {
    for target in site.everywhere(port) {
        let socket = client(site, target);
        wait::until_true(&format!("{by} at {target}"), PATIENCE, || echo(&socket).as_deref() == Some(by))
            .unwrap_or_else(|error| panic!("{error:#}\n{}", site.run("node ls")));
    }
}

#[test]
fn udp_reaches_a_service_wherever_its_ends_are() {
    let Some(site) = Site::start("udp", 2) else { return };
    let on = |index: usize| {
        format!("--network lab --constraint node.hostname=={}", site.cluster.node(index).name())
    };
    site.run("network create lab");
    site.create_with(
        "statsd",
        1,
        &format!("{} -e MIMIC_UDP=8125 --hostname one -p 8125:8125/udp -p 8125:8080", on(1)),
    );
    site.create_with("app", 1, &format!("{} -e MIMIC_UDP=514 --hostname two", on(0)));

    for (address, size) in [
        ("statsd:8125", "5"),
        ("statsd:8125", "0"),
        ("statsd:8125", "30000"),
        ("one:8125", "1400"),
        ("tasks.statsd:8125", "9"),
    ] {
        assert_eq!(eventually(&site, "app", &["udp", address, size]), "one", "{address}, {size} bytes");
    }
    assert_eq!(eventually(&site, "app", &["udp", "app:514", "5"]), "two", "on the same node");
    inside(&site, "app", &["udp", "statsd:8126", "5"]).expect_err("nothing listens on that port");
    answered(&site, 8125, "one");
    site.served(8125, "/version");

    // A client that keeps its socket follows the service to its next replica.
    let kept = client(&site, site.everywhere(8125)[0]);
    assert_eq!(echo(&kept).as_deref(), Some("one"));
    site.run("service update --hostname next --update-monitor 100ms statsd");
    wait::until_true("the next replica", PATIENCE, || echo(&kept).as_deref() == Some("next"))
        .expect("the flow moves");
    site.run("service update --publish-add 8125:8125/udp,allow=192.0.2.1 statsd");
    wait::until_true("silence", PATIENCE, || echo(&kept).is_none()).expect("the flow ends");
    assert_eq!(echo(&client(&site, site.everywhere(8125)[0])), None);

    // Port 53 can be a service's, and containers still find their names.
    site.run("policy set dns --service dns --grant-port 53");
    site.create_with(
        "dns",
        1,
        &format!("{} -e MIMIC_UDP=53 --hostname named -p 53:53/udp -p 53:8080", on(1)),
    );
    answered(&site, 53, "named");
    site.served(53, "/version");
    assert_eq!(eventually(&site, "app", &["udp", "dns:53", "40"]), "named");

    // A workstation only dials out.
    site.run(&format!("node update {} --class workstation", site.cluster.node(0).name()));
    wait::until_true("the closed port", PATIENCE, || echo(&client(&site, site.everywhere(53)[0])).is_none())
        .expect("a workstation");
    assert_eq!(eventually(&site, "app", &["udp", "statsd:8125", "5"]), "next");
    assert_eq!(eventually(&site, "statsd", &["udp", "app:514", "5"]), "two");
}

#[test]
fn replicas_find_and_reach_each_other_before_they_are_ready() {
    let Some(site) = Site::start("peers", 2) else { return };
    site.run("network create lab");
    let flags = "--network lab --replicas 2 --replicas-max-per-node 1 --probe-readiness tcp:9 -e MIMIC_UDP=7600 --detach";
    site.run(&format!("service create --name grid {flags} {MIMIC_1}"));

    let peers = |name: &str| -> BTreeSet<String> {
        inside(&site, "grid", &["resolve", name]).unwrap_or_default().lines().map(str::to_owned).collect()
    };
    wait::until_true("both replicas", PATIENCE, || peers("peers.grid").len() == 2)
        .expect("peers.NAME lists starting replicas");
    assert_eq!(peers("tasks.grid"), BTreeSet::new());
    for address in peers("peers.grid") {
        let hostname = eventually(&site, "grid", &["udp", &format!("{address}:7600"), "5"]);
        assert_eq!(peers(&hostname), BTreeSet::from([address.clone()]), "the generated host name");
        assert!(
            eventually(&site, "grid", &["get", &format!("{address}:8080"), "/version"]).contains(&hostname)
        );
    }
}
