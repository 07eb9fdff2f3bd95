//! Packet rules: one table of our own for all networks, replaced as a whole. Another program's
//! tables are never changed.

use std::{collections::BTreeSet, net::Ipv4Addr};

use mesh::names::{DNS_PORT, MOVED_DNS_PORT};
use model::{
    id::NodeId,
    traffic::route::{NetworkRoute, VIRTUAL_PORT},
};
use tokio::process::Command;

use super::refusals;
use super::{
    nft::{Failure, apply, nft},
    plan,
};
use crate::config::MESH_PORT;

/// Replaces the table, for at least one network. `mesh_port`: where this node is dialled, or 0.
///
/// # Errors
/// `nft` is not there, or refuses; in words.
pub async fn replace(
    node: NodeId,
    mesh_port: u16,
    frees_dns_port: bool,
    networks: impl Iterator<Item = &NetworkRoute>,
) -> Result<(), String> {
    apply(&table(node, mesh_port, frees_dns_port, &Vec::from_iter(networks))).await
}

/// The table with what it has counted since it was replaced; empty if it cannot be read.
pub async fn list(node: NodeId) -> String {
    nft(&format!("list table ip {}\n", name(node))).await.unwrap_or_default()
}

/// All tables for IPv4 with the names of their chains; `None` if they cannot be read.
pub async fn chains() -> Option<String> {
    nft("list chains ip\n").await.ok()
}

/// The two chains of iptables that lead to the engine's, with their rules; empty if they cannot be
/// read.
pub async fn hooks() -> String {
    // One at a time: nft 1.0.6 does not find the first of two tables that one script lists
    // (tests/upstream/nft-lists-only-the-last-table.sh).
    let filter = nft("list chain ip filter FORWARD\n").await.unwrap_or_default();
    filter + &nft("list chain ip nat PREROUTING\n").await.unwrap_or_default()
}

/// The rules of iptables-legacy, which `nft` neither shows nor flushes. Empty if it has no table
/// `nat`, without which the engine does not use it; `None` if they cannot be read.
pub async fn legacy() -> Option<String> {
    let tables = std::fs::read_to_string("/proc/net/ip_tables_names").unwrap_or_default();
    if !tables.lines().any(|table| table == "nat") {
        return Some(String::new());
    }
    let saved = Command::new("iptables-legacy-save").kill_on_drop(true).output().await.ok()?;
    saved.status.success().then(|| String::from_utf8_lossy(&saved.stdout).into_owned())
}

/// Removes the tables, if there are any.
///
/// # Errors
/// As [`replace`], except that whoever cannot use `nft` has made no table, so that there is nothing to remove.
pub async fn remove(node: NodeId) -> Result<(), String> {
    let name = name(node);
    match nft(&format!("add table ip {name}\ndelete table ip {name}\n{}", refusals::removal(node))).await {
        Err(Failure::Unusable(why)) => {
            tracing::debug!(why, "no packet rules of ours can be here");
            Ok(())
        }
        other => other.map(drop).map_err(|error| error.to_string()),
    }
}

fn name(node: NodeId) -> String {
    format!("orch_{node}")
}

/// Adding before deleting makes the deletion succeed whether there was a table or not; the kernel takes all of it or nothing.
fn table(node: NodeId, mesh_port: u16, frees_dns_port: bool, networks: &[&NetworkRoute]) -> String {
    let name = name(node);
    let resolver = if frees_dns_port { moved_resolver(networks) } else { String::new() };
    let chains = tcp_and_guards(mesh_port, networks) + &udp(networks) + &resolver;
    format!("add table ip {name}\ndelete table ip {name}\ntable ip {name} {{\n{chains}}}\n")
}

fn chain(name: &str, hook: &str, rules: &str) -> String {
    format!("  chain {name} {{\n    type {hook}; policy accept;\n{rules}  }}\n")
}

fn list_of(networks: &[&NetworkRoute], part: fn(&NetworkRoute) -> String) -> String {
    networks.iter().map(|network| part(network)).collect::<Vec<_>>().join(", ")
}

/// Leads containers' datagrams to the proxy's one socket. Unlike TCP, UDP cannot ask for the destination before a
/// translation. So the port is copied into the header's identification field first, and from there over the first half
/// of the destination address, once the packet has been routed and has passed the firewall. That breaks the checksum,
/// which is switched off: the packet does not leave the host.
fn udp(networks: &[&NetworkRoute]) -> String {
    let (mut save, mut translate) = (String::new(), String::new());
    for network in networks {
        let (bridge, whole, own) = (plan::bridge_name(network), plan::whole(network), plan::own(network));
        let broadcast = network.base | Ipv4Addr::new(0, 0, 255, 255);
        let to_others = format!(
            "    meta l4proto udp iifname \"{bridge}\" ip saddr {own} ip daddr {whole} ip daddr != {{ {own}, {broadcast} }} ip hdrlength 5"
        );
        save += &format!("{to_others} ip id set @nh,176,16\n");
        translate += &format!("{to_others} dnat to ip daddr : {VIRTUAL_PORT}\n");
    }
    let tell =
        format!("    udp dport {VIRTUAL_PORT} ct status dnat @nh,128,16 set @nh,32,16 udp checksum set 0\n");
    chain(
        "save_udp_port",
        "filter hook prerouting priority -120",
        &format!("    meta l4proto != udp accept\n{save}"),
    ) + &chain("udp_to_services", "nat hook prerouting priority -111", &translate)
        + &chain("tell_udp_port", "filter hook input priority 1100", &tell)
}

/// Leads queries for the gateways' port 53 to the resolver's other port. The host's firewall still sees port 53.
/// `dnat to ip daddr` changes nothing, and keeps the engine from taking the queries for a container's host port.
fn moved_resolver(networks: &[&NetworkRoute]) -> String {
    let gateways = format!("{{ {} }}", list_of(networks, |network| network.gateway().to_string()));
    let keep =
        format!("    ip daddr {gateways} meta l4proto {{ tcp, udp }} th dport {DNS_PORT} dnat to ip daddr\n");
    let rewrite = |address: &str, port: &str, from: u16, to: u16| {
        ["tcp", "udp"]
            .map(|it| format!("    ip {address} {gateways} {it} {port} {from} {it} {port} set {to}\n"))
            .concat()
    };
    chain("keep_dns", "nat hook prerouting priority -112", &keep)
        + &chain(
            "dns_in",
            "filter hook input priority 1100",
            &rewrite("daddr", "dport", DNS_PORT, MOVED_DNS_PORT),
        )
        + &chain(
            "dns_out",
            "filter hook output priority -310",
            &rewrite("saddr", "sport", MOVED_DNS_PORT, DNS_PORT),
        )
}

/// The redirect of TCP, the guards of the proxy's ports, and the counters around the host's firewall.
fn tcp_and_guards(mesh_port: u16, networks: &[&NetworkRoute]) -> String {
    let all = |part| list_of(networks, part);
    // A container in several networks sends all that is not on a link of its own to one gateway. Whose it may be is for the mesh to say.
    let (wholes, owns) = (all(plan::whole), all(plan::own));
    // One rule for all bridges: with one for each, the table grows with the square of the networks,
    // and it is loaded for each new container and every few seconds.
    let bridges = all(|network| format!("\"{}\"", plan::bridge_name(network)));
    let redirects = format!(
        "    iifname {{ {bridges} }} ip daddr {{ {wholes} }} ip daddr != {{ {owns} }} \
         meta l4proto tcp redirect to :{VIRTUAL_PORT}\n"
    );
    let mut guards = String::new();
    for network in networks {
        let (bridge, whole, own) = (plan::bridge_name(network), plan::whole(network), plan::own(network));
        let gateway = network.gateway();
        guards += &format!("    iifname != {{ \"{bridge}\", \"lo\" }} ip daddr {gateway} drop\n");
        guards += &format!(
            "    iifname \"{bridge}\" ip daddr {whole} ip daddr != {{ {own}, {} }} meta l4proto != {{ tcp, udp }} reject\n",
            plan::virtuals(network)
        );
    }
    // Connections between nodes wait out an outage with short pauses between their tries
    // (`mesh::peers::outage`). "Unreachable", as after a failed ARP lookup, ends none of them, but
    // makes the kernel pause for up to two minutes.
    for port in BTreeSet::from([mesh_port, MESH_PORT]).into_iter().filter(|port| *port != 0) {
        guards += &format!(
            "    icmp type destination-unreachable icmp code {{ 0, 1 }} ct status seen-reply \
             ct original protocol 6 ct original proto-dst {port} drop\n"
        );
    }
    // Read by `firewall`. A host's firewall has priority 0 (iptables, ufw) to 10 (firewalld).
    let gateways = all(|network| network.gateway().to_string());
    let counters = format!(
        "    iifname {{ {bridges} }} ip daddr {{ {gateways} }} udp dport 53 counter\n\
\x20   iifname {{ {bridges} }} tcp dport {VIRTUAL_PORT} ct state new counter\n\
\x20   iifname {{ {bridges} }} udp dport {VIRTUAL_PORT} counter\n"
    );
    let unredirected =
        format!("    meta l4proto {{ tcp, udp }} th dport {VIRTUAL_PORT} ct status & dnat == 0 drop\n");
    chain("to_services", "nat hook prerouting priority -110", &redirects)
        + &chain("guard", "filter hook input priority -10", &(unredirected + &guards))
        + &chain("before_firewall", "filter hook input priority -9", &counters)
        + &chain("after_firewall", "filter hook input priority 1000", &counters)
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use model::id::NetworkId;

    use super::*;

    #[test]
    fn a_table_redirects_what_is_not_the_nodes_own_and_stands_alone() {
        let base = Ipv4Addr::new(10, 130, 0, 0);
        let network =
            NetworkRoute { network: NetworkId(1), name: "shop".into(), base, number: 3, internal: false };
        let text = table(NodeId(7), 0, true, &[&network]);
        assert!(text.contains(
            "ip daddr { 10.130.0.0/16 } ip daddr != { 10.130.3.0/24 } meta l4proto tcp redirect to :7422"
        ));
        assert!(text.starts_with("add table ip orch_0000000000007\ndelete table ip orch_0000000000007\n"));
        assert_eq!(text.matches(" counter\n").count(), 6);
        assert_eq!(text.matches('{').count(), text.matches('}').count());
    }

    #[test]
    fn a_network_is_named_no_more_often_because_there_are_others() {
        let network = |nth: u8| {
            let (network, base) = (NetworkId(nth.into()), Ipv4Addr::new(10, 128 + nth, 0, 0));
            NetworkRoute { network, name: "shop".into(), base, number: 3, internal: false }
        };
        let times = |count| {
            let networks: Vec<NetworkRoute> = (1..=count).map(network).collect();
            table(NodeId(7), 0, true, &Vec::from_iter(&networks)).matches("10.129.0.0/16").count()
        };
        assert_eq!([times(1), times(60)], [4, 4]);
    }
}
