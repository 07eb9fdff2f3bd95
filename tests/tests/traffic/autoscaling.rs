//! The managers choose the number of replicas.

use std::io::Write as _;
use std::net::TcpStream;

use super::*;

fn replicas(site: &Site, service: &str) -> u64 {
    let view = site.cluster.service(service).expect("the service");
    let spec = if view["spec"].is_null() { &view["service"]["spec"] } else { &view["spec"] };
    spec["mode"]["replicated"].as_u64().expect("a count")
}

fn wait_for(site: &Site, service: &str, count: u64, reason: &str) {
    let why = || site.run(&format!("why {service}"));
    wait::until_true(&format!("{count} replicas: {reason}"), PATIENCE, || {
        replicas(site, service) == count && why().contains(reason)
    })
    .unwrap_or_else(|error| panic!("{error:#}\n{}", why()));
}

#[test]
fn replicas_follow_the_load_within_quotas() {
    let Some(site) = Site::start("autoscaling", 2) else { return };
    site.run("policy set small --service web --quota-replicas 3");
    site.create_with("web", 1, "-p 8080:8080,http,timeout=10m --update-order stop-first --autoscale min=1,max=6,requests=2,down-after=1s");
    // Its further replicas never become ready, since they lack the file.
    let flags = "--limit-cpu 0.1 --autoscale min=1,max=6,cpu=60% --detach";
    let probe = ["--probe-readiness", "exec:/mimic show /ready,interval=2s"];
    site.ok(&[
        &["service", "create", "--name", "busy"],
        &Vec::from_iter(flags.split(' '))[..],
        &probe,
        &[MIMIC_1, "spin"],
    ]
    .concat());
    wait::until("the first replica", PATIENCE, || {
        networks::inside(&site, "busy", &["append", "/ready", "yes"]).ok()
    })
    .expect("ready");
    site.served(8080, "/version");

    let request = |target: SocketAddr| {
        let mut stream = site
            .cluster
            .lab()
            .switch()
            .within(|| TcpStream::connect(target))
            .expect("the switch")
            .expect("a connection");
        stream
            .write_all(b"POST /slow?ms=500000 HTTP/1.1\r\nhost: web\r\ncontent-length: 0\r\n\r\n")
            .expect("a request");
        stream
    };
    let requests = Vec::from_iter(site.everywhere(8080).into_iter().cycle().take(8).map(request));
    wait_for(&site, "web", 3, "to 3 replicas");
    wait_for(&site, "busy", 2, "autoscaled from 1 to 2 replicas");
    wait_for(&site, "web", 3, "although the load needs 4");

    drop(requests);
    wait_for(&site, "web", 2, "autoscaled from 3 to 2 replicas");
    assert_eq!(replicas(&site, "busy"), 2, "a replica that is still starting asks for no further one");
}
