//! What holds without any check or policy: running is not ready, and a failed release goes back.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::TcpStream;

use tests::image::MIMIC_FAILING;

use super::{networks::inside, *};

impl Site {
    /// Updates a service; returns the exit code and the reasons of its conditions and its rollout, as JSON.
    fn update(&self, service: &str, flags: &[&str]) -> (i32, String) {
        let said = self.cluster.ctl().say(&[&["service", "update", service], flags].concat());
        let view = self.cluster.service(service).expect("the service");
        (said.code, format!("{}\n{}", view["service"]["rollout"], said.all()))
    }
}

#[test]
fn a_release_is_ready_when_it_listens_and_goes_back_if_it_never_does() {
    let Some(site) = Site::shared("listening") else { return };
    site.create("web", 2, &["--publish", "8080:8080", "--update-monitor", "1s"]);
    site.served(8080, "/version");
    let load = Load::start(site.clients(8080));
    let (code, said) = site.update("web", &["--args", "late 4000"]);
    assert_eq!(code, 0, "{said}");
    let (code, said) = site.update("web", &["--args", "late 600000", "--update-progress-deadline", "8s"]);
    assert!(code == 3 && said.contains("rolled-back") && said.contains("PortsNotListening"), "{said}");
    whole(&load.finish(), "a slow and a deaf release");
}

#[test]
fn a_name_refuses_connections_while_nothing_listens() {
    let Some(site) = Site::start("wait for a port", 2) else { return };
    site.ok(&["network", "create", "shop"]);
    let on = |node: usize| format!("node.hostname=={}", site.cluster.node(node).name());
    site.create("app", 1, &["--network", "shop", "--constraint", &on(0)]);
    let db = ["--name", "db", "--network", "shop", "--constraint", &on(1), MIMIC_1, "late", "600000"];
    site.ok(&[&["service", "create", "--update-monitor", "2s"], &db[..]].concat());
    let connects = |address: &str| inside(&site, "app", &["connect", address]);
    let is_refused = |address: &str| connects(address).is_err_and(|error| error.contains("refused"));
    assert!(is_refused("db:8080"), "{:?}", connects("db:8080"));
    site.ok(&["service", "update", "db", "--args", "serve", "--stop-grace-period", "1s"]);
    wait::until_true("the database's port", PATIENCE, || connects("db:8080").is_ok()).expect("it listens");
    assert!(is_refused("db:5432"), "{:?}", connects("db:5432"));
    site.ok(&["scale", "db=0"]);
    wait::until_true("a refusal", PATIENCE, || is_refused("db:8080")).expect("no replica");
}

#[test]
fn a_reset_arrives_as_a_reset_through_any_node() {
    let Some(site) = Site::shared("resets") else { return };
    site.create("web", 1, &["--publish", "8080:8080"]);
    site.served(8080, "/version");
    let container = site.cluster.containers("web").remove(0);
    let ends = site.host(0).within(|| {
        let mut clients: Vec<TcpStream> =
            site.everywhere(8080).iter().map(|to| TcpStream::connect(to).unwrap()).collect();
        for request in ["GET /slow?ms=600000 HTTP/1.1\r\nHost: web\r\n\r\n", "unread"] {
            clients.iter_mut().for_each(|client| client.write_all(request.as_bytes()).unwrap());
            std::thread::sleep(Duration::from_secs(2));
        }
        // The kernel resets the connections of a process that dies with unread bytes.
        site.cluster.kill(&container).expect("killed");
        Vec::from_iter(clients.iter_mut().map(|client| client.read(&mut [0]).map_err(|error| error.kind())))
    });
    assert_eq!(ends.expect("the clients"), [Err(ErrorKind::ConnectionReset); 2]);
}

#[test]
fn a_failed_release_goes_back_unless_it_has_changed_its_volume() {
    let Some(site) = Site::start("rollback with a volume", 1) else { return };
    let flags = ["--mount", "src=data,dst=/data", "--update-monitor", "1s", "--probe-readiness", "tcp:8080"];
    site.create("db", 1, &[&flags[..], &["--restart-delay", "50s"]].concat());
    let (code, said) = site.update("db", &["--image", MIMIC_FAILING]);
    assert!(code == 3 && said.contains("rolled-back"), "{said}");
    site.whole("db", 1);
    let (code, said) = site.update("db", &["--args", "write /data/table"]);
    assert!(code == 3 && said.contains("ReleaseChangedData"), "{said}");
}

#[test]
fn a_new_service_is_watched_as_long_as_an_update() {
    let Some(site) = Site::shared("first watch") else { return };
    let create =
        ["service", "create", "--name", "brief", "--restart-condition", "none", MIMIC_1, "work", "2000", "1"];
    let said = site.cluster.ctl().say(&create);
    assert_eq!(said.code, 1, "{}", said.all());
}

#[test]
fn a_silent_agent_does_not_cut_off_the_only_replica() {
    let Some(site) = Site::start("silent agent", 2) else { return };
    let node = site.cluster.node(1);
    site.create(
        "web",
        1,
        &["--publish", "8080:8080", "--constraint", &format!("node.hostname=={}", node.name())],
    );
    site.served(8080, "/version");
    let load = Load::start(site.clients(8080));
    node.agent().freeze().expect("stopped");
    site.cluster.wait_node(node.name(), "down", PATIENCE).expect("down");
    std::thread::sleep(Duration::from_secs(3));
    node.agent().thaw().expect("continued");
    whole(&load.finish(), "a silent agent");
}
