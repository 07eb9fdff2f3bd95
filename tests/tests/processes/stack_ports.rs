//! What becomes of a stack's published ports and certificates between two deployments.

use tests::cluster::{Cluster, Plan};

use crate::stack_edits::{deploy, deploy_below, ends};

/// A stack's secret with a new certificate, as the top level of a Compose file.
fn certificate(secret: &str) -> String {
    let made = rcgen::generate_simple_self_signed(["web.example".to_owned()]).expect("made");
    let pem = made.cert.pem() + &made.signing_key.serialize_pem();
    format!("secrets: {{ {secret}: {{ content: {pem:?} }} }}")
}

#[test]
fn failed_deployment_says_that_its_certificate_stays() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    let run = |more: &str| {
        let fields = format!("x-orch: {{ publish: '8443:80,tls=s_tls' }}, {more}");
        deploy_below(&cluster, "s", &certificate("tls"), &fields)
    };
    ends(run(""), 0, "");
    let said = run("privileged: true");
    assert!(said.code != 0 && said.err.contains("new certificate s_tls; that is not taken back"), "{said:?}");
}

#[test]
fn prune_spares_the_certificate_of_the_way_back() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    let run = |secret: &str| {
        let fields = format!("x-orch: {{ publish: '8443:80,tls=s_{secret}' }}, environment: [A={secret}]");
        deploy_below(&cluster, "s", &certificate(secret), &fields)
    };
    ends(run("one"), 0, "");
    ends(run("two"), 0, "secret s_one stays");
    ends(run("three"), 0, "secret s_one is not declared any more and was removed");
    ends(cluster.ctl().say(&["stack", "rollback", "s"]), 0, "");
}

#[test]
fn port_moves_to_another_service_whatever_their_names() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    let port = "ports: ['8080:80']";
    for [a, b] in [[port, ""], ["", port], [port, ""]] {
        ends(deploy(&cluster, &[("a", a), ("b", b)], &[]), 0, "");
    }
    ends(
        deploy(&cluster, &[("a", "depends_on: [b]"), ("b", port)], &[]),
        5,
        "deploy once with it on neither",
    );
}

#[test]
fn rollback_says_how_a_service_goes_that_came_with_the_deployment() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    ends(deploy(&cluster, &[("web", "")], &[]), 0, "");
    ends(deploy(&cluster, &[("web", "environment: [A=1]"), ("api", "ports: ['8080:80']")], &[]), 0, "");
    ends(cluster.ctl().say(&["stack", "rollback", "s"]), 1, "orchctl service rm s_api");
}

#[test]
fn ports_move_along_a_chain_and_from_a_service_that_needs_a_third() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    for first in [8080, 8081] {
        let [a, b, c] = [0, 1, 2].map(|more| format!("ports: ['{}:80']", first + more));
        let b = b + ", depends_on: [d]";
        ends(deploy(&cluster, &[("a", &a), ("b", &b), ("c", &c), ("d", "")], &[]), 0, "");
    }
}
