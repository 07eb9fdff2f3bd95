//! The packet rules of policy routing, for what a routing rule cannot tell from addresses alone.

use std::collections::BTreeSet;

use model::service::container::Protocol;

use super::{Bridge, GROUP, HostPort, MARK};
use crate::network::nft;

/// Adding the table first makes its deletion succeed in any case.
const DELETE: &str = "add table ip orch_routing\ndelete table ip orch_routing\n";

pub(super) async fn replace(bridges: &[Bridge], host_ports: &[HostPort]) -> Result<(), String> {
    nft::apply(&table(bridges, host_ports)).await
}

pub(super) async fn remove() -> Result<(), String> {
    nft::apply(DELETE).await
}

/// - `from_containers` and `to_containers` mark connections between a container and another address
///   of the host, whose replies look like the host's own traffic to the site.
/// - `dnat to ip daddr` changes nothing, and keeps the engine's DNAT from a connection. In `to_site`
///   the engine would take an address of a network for one of the host. In `from_site` the replies
///   of a container could not reach the client, so docker-proxy has to carry the connection.
/// - `keep_apart` repeats the engine's isolation of the bridges, which Docker before 28 does not
///   restore after a reload of firewalld (CVE-2025-54410). Host ports are left to the engine.
fn table(bridges: &[Bridge], host_ports: &[HostPort]) -> String {
    let subnets = set(bridges.iter().map(|bridge| bridge.subnet.to_string()));
    let ports = set(host_ports.iter().map(|port| match port.protocol {
        Protocol::Tcp => format!("tcp . {}", port.published),
        Protocol::Udp => format!("udp . {}", port.published),
    }));
    let from_site = match host_ports {
        [] => String::new(),
        _ => format!(
            "iifgroup != {GROUP} ip saddr {subnets} fib daddr type local meta l4proto . th dport {ports} \
             dnat to ip daddr"
        ),
    };
    let from_other_bridges: String = bridges
        .iter()
        .map(|Bridge { name, .. }| format!("    oifname \"{name}\" iifname != \"{name}\" drop\n"))
        .collect();
    format!(
        "{DELETE}table ip orch_routing {{
  chain from_containers {{
    type filter hook prerouting priority -140;
    iifgroup {GROUP} fib daddr type local ct mark set ct mark | {MARK} meta mark set meta mark | {MARK}
  }}
  chain to_containers {{
    type route hook output priority -90;
    oifgroup {GROUP} return
    ct mark & {MARK} != 0 meta mark set meta mark | {MARK}
    ct status dnat ct direction original ip daddr {subnets} meta mark set meta mark | {MARK}
  }}
  chain to_site {{
    type nat hook output priority -110;
    oifgroup != {GROUP} ip daddr {subnets} dnat to ip daddr
  }}
  chain from_site {{
    type nat hook prerouting priority -110;
    {from_site}
  }}
  chain keep_apart {{
    type filter hook forward priority -10;
    iifgroup != {GROUP} accept
    oifgroup != {GROUP} accept
    ct status dnat accept
{from_other_bridges}  }}
}}
"
    )
}

fn set(elements: impl Iterator<Item = String>) -> String {
    format!("{{ {} }}", Vec::from_iter(BTreeSet::from_iter(elements)).join(", "))
}
