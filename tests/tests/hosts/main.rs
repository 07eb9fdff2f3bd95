//! The hosts lane: several hosts on one switch.

mod beamline;
mod firewalld;
mod ground;
mod ssh;

use anyhow::{Context, Result};
use tests::cluster::{Cluster, Container, Node, containers};

/// Runs `orchctl` with words that are separated by spaces.
fn ctl(cluster: &Cluster, line: &str) -> Result<String> {
    cluster.ctl().ok(&Vec::from_iter(line.split_whitespace()))
}

/// A running container of a service, and its node. [`Cluster::locate`] finds none on the host's network.
fn running<'a>(cluster: &'a Cluster, service: &str) -> Result<(&'a Node, Container)> {
    let found = cluster.nodes().iter().find_map(|node| {
        let on_node = containers::on(node.engine(), service).ok()?;
        Some((node, on_node.into_iter().find(|container| container.running)?))
    });
    found.with_context(|| format!("no container of {service} runs"))
}

/// Runs a command in a running container of a service.
fn inside(cluster: &Cluster, service: &str, line: &str) -> Result<String> {
    let (node, container) = running(cluster, service)?;
    let words = Vec::from_iter(["exec", &container.id].into_iter().chain(line.split_whitespace()));
    node.engine().docker(&words)
}
