//! Refuses connections to a service's name while nothing listens there, as Docker's bridge would.
//!
//! The proxy cannot do that, because the kernel completes the handshake before the proxy sees a connection. A
//! wait-for-port script would take that for success. The rules have a table of their own, which changes with the
//! routes. If that table is lost, or the kernel is older than 5.11, the proxy still resets such connections.

use std::{collections::BTreeSet, fmt::Display, net::Ipv4Addr};

use mesh::control::MeshConfig;
use model::id::NodeId;
use tokio::sync::watch;

use super::{nft::apply, plan};

/// Ports from here on are opened on demand, sooner than a report could announce them.
const EPHEMERAL_PORTS: u16 = 32_768;

/// Loads each new version of the [`rules`]; of several that wait only the newest.
pub async fn keep(node: NodeId, mut wanted: watch::Receiver<Option<String>>) {
    while wanted.changed().await.is_ok() {
        let Some(rules) = wanted.borrow_and_update().clone() else { continue };
        let mut script = removal(node);
        if !rules.is_empty() {
            // Before the redirect: on a bridge, the kernel sends the reset without undoing a translation.
            let (name, hook) =
                (table_name(node), "type filter hook prerouting priority -120; policy accept;");
            script += &format!("table ip {name} {{\n  chain refuse {{\n    {hook}\n{rules}  }}\n}}\n");
        }
        if let Err(error) = apply(&script).await
            && !rules.is_empty()
        {
            tracing::warn!(error, "connections to services that do not listen are reset instead of refused");
            drop(apply(&removal(node)).await);
        }
    }
}

/// The script that removes the table, whether it exists or not.
pub(super) fn removal(node: NodeId) -> String {
    let name = table_name(node);
    format!("add table ip {name}\ndelete table ip {name}\n")
}

fn table_name(node: NodeId) -> String {
    format!("orch_{node}_refusals")
}

/// The rules for a configuration; empty if every service may be listening.
pub fn rules(config: &MeshConfig) -> String {
    let networks = &config.table.networks;
    let (mut closed, mut exempt, mut starting) = (Vec::new(), String::new(), String::new());
    for route in config.table.services.iter().filter(|_| !networks.is_empty()) {
        let Some(open) = route.open_ports() else { continue };
        let addresses = route.addresses.iter().map(|own| own.address);
        let addresses: Vec<Ipv4Addr> =
            addresses.filter(|address| networks.iter().any(|network| network.contains(*address))).collect();
        if addresses.is_empty() {
            continue;
        }
        let to_service = format!("ip daddr {}", set(&addresses));
        // A replica that is not ready reaches itself by its service's name, as in a health check.
        let own = config.locals.iter().filter(|local| local.service == route.service);
        let own: BTreeSet<Ipv4Addr> = own
            .flat_map(|local| {
                let all = config.members.iter().filter(|all| all.contains(&local.address));
                all.flatten().copied().chain([local.address])
            })
            .collect();
        if !own.is_empty() {
            exempt += &format!("    {to_service} ip saddr {} accept\n", set(&own));
        }
        if open.is_empty() {
            closed.extend(addresses);
        } else {
            starting += &format!(
                "    {to_service} tcp dport < {EPHEMERAL_PORTS} \
                 tcp dport != {} reject with tcp reset\n",
                set(&open)
            );
        }
    }
    if !closed.is_empty() {
        starting += &format!("    meta l4proto tcp ip daddr {} reject with tcp reset\n", set(&closed));
    }
    if starting.is_empty() {
        return String::new();
    }
    let bridges = set(networks.iter().map(|network| format!("\"{}\"", plan::bridge_name(network))));
    format!(
        "    meta l4proto != tcp accept\n    tcp flags & (syn | ack) != syn accept\n    \
         iifname != {bridges} accept\n{exempt}{starting}"
    )
}

fn set(items: impl IntoIterator<Item: Display>) -> String {
    let items: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    format!("{{ {} }}", items.join(", "))
}
