//! What becomes of a stack's published ports and certificates between two deployments.

use tests::cluster::{Cluster, Plan};

use crate::stack_edits::{deploy, deploy_below, ends};
use crate::stack_history::spec;

/// A stack's secret with a new certificate, as the top level of a Compose file.
fn certificate(secret: &str) -> String {
    let made = rcgen::generate_simple_self_signed(["web.example".to_owned()]).expect("made");
    let pem = made.cert.pem() + &made.signing_key.serialize_pem();
    format!("secrets: {{ {secret}: {{ content: {pem:?} }} }}")
}

#[test]
fn a_new_certificate_is_announced_and_a_refused_deployment_stores_none() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    let run = |more: &str| {
        let fields = format!("x-orch: {{ publish: '8443:80,tls=s_tls' }}, {more}");
        deploy_below(&cluster, "s", &certificate("tls"), &fields)
    };
    ends(run(""), 0, "");
    ends(run("privileged: true"), 4, "nothing of stack s was changed");
    ends(run(""), 0, "present the new certificate s_tls at once");
    let secret = cluster.ctl().json(&["secret", "inspect", "s_tls"]).expect("a secret").to_string();
    assert!(secret.contains("\"number\":2") && !secret.contains("\"number\":3"), "{secret}");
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
    ends(deploy(&cluster, &[("a", "depends_on: [b]"), ("b", port)], &[]), 0, "");
    assert_eq!(spec(&cluster, "s_b")["ports"][0]["published"], 8080);
}

#[test]
fn rollback_removes_a_service_that_came_with_the_deployment() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    ends(deploy(&cluster, &[("web", "")], &[]), 0, "");
    ends(deploy(&cluster, &[("web", "environment: [A=1]"), ("api", "ports: ['8080:80']")], &[]), 0, "");
    ends(cluster.ctl().say(&["stack", "rollback", "s"]), 0, "s_api is not declared any more and was removed");
    assert!(cluster.service("s_api").is_err());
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
