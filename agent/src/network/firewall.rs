//! What a firewall of the host does to containers. It is only told: no rule of ours can undo
//! another table's drop, and the firewall is the admin's.

use super::rules;

/// A single packet may be between its two counters when they are read.
const ENOUGH: u64 = 2;

/// Whether the firewall closes the node's ports for names and for services to
/// containers. While no container tries one, the last finding stays.
#[derive(Debug, Default)]
pub struct Firewall {
    is_closed: [bool; 3],
}

impl Firewall {
    /// Takes note of our table as `nft` lists it, with its counters before and after the firewall.
    pub fn note(&mut self, table: &str) {
        let count = |rest: &str| rest.split(' ').next()?.parse::<u64>().ok();
        let counts: Vec<u64> = table.split("counter packets ").skip(1).filter_map(count).collect();
        let [dns, tcp, udp, dns_passed, tcp_passed, udp_passed] = counts[..] else { return };
        let packets = [(dns, dns_passed), (tcp, tcp_passed), (udp, udp_passed)];
        for (is_closed, (came, passed)) in self.is_closed.iter_mut().zip(packets) {
            *is_closed = passed == 0 && (*is_closed || came >= ENOUGH);
        }
    }

    /// What the admin is told.
    pub fn problem(&self) -> Option<String> {
        let ports = ["UDP port 53", "TCP port 7422", "UDP port 7422"].into_iter().zip(self.is_closed);
        let ports: Vec<&str> = ports.filter(|(_, is_closed)| *is_closed).map(|(port, _)| port).collect();
        (!ports.is_empty()).then(|| {
            format!(
                "its firewall keeps containers from services: allow input to {} from the bridges or*",
                ports.join(" and ")
            )
        })
    }
}

/// That the engine's rules are gone, as after `nft flush ruleset` or `iptables -F`. Only its start
/// makes them.
pub async fn engine_problem() -> Option<String> {
    let chains = rules::chains().await?;
    let are_gone =
        lacks_engine_rules(&chains, &rules::hooks().await) && lacks_legacy_rules(&rules::legacy().await?);
    are_gone.then(|| {
        "the engine's packet rules are gone, so containers reach no other machine and networks are not \
         kept apart: restart the engine, and take `flush ruleset` out of the firewall's configuration"
            .to_owned()
    })
}

/// `hooks`: see [`rules::hooks`]. `iptables -F` empties them, and leaves the engine's own chains.
fn lacks_engine_rules(chains: &str, hooks: &str) -> bool {
    let has = |wanted: &str| chains.lines().any(|line| line.trim() == wanted);
    let are_led_to = hooks.split("\tchain ").skip(1).all(|rules| rules.contains("jump DOCKER"));
    let has_iptables = has("chain DOCKER {") && are_led_to;
    !has_iptables && !has("table ip docker-bridges {")
}

/// The same for iptables-legacy. `saved`: see [`rules::legacy`].
fn lacks_legacy_rules(saved: &str) -> bool {
    let leads_there =
        |hook: &str| saved.lines().any(|rule| rule.starts_with(hook) && rule.contains(" -j DOCKER"));
    !(leads_there("-A FORWARD ") && leads_there("-A PREROUTING "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn engine_lacks_its_rules_when_no_backend_has_them() {
        let ours = "table ip orch_1 {\n\tchain guard {\n\t}\n}\n";
        assert!(lacks_engine_rules(ours, "") && lacks_legacy_rules(""));
        assert!(!lacks_engine_rules("table ip docker-bridges {\n}\n", ""));
        let engines = "table ip nat {\n\tchain DOCKER {\n\t}\n}\n";
        assert!(!lacks_engine_rules(engines, ""), "hooks that cannot be read are no alarm");
        let lacks = |filter: &str, nat: &str| {
            let hooks = format!(
                "table ip filter {{\n\tchain FORWARD {{\n{filter}\t}}\n}}\n\
                 table ip nat {{\n\tchain PREROUTING {{\n{nat}\t}}\n}}\n"
            );
            lacks_engine_rules(engines, &hooks)
        };
        let filter = "\t\tcounter packets 2 bytes 168 jump DOCKER-FORWARD\n";
        let nat = "\t\tfib daddr type local counter packets 2 bytes 168 jump DOCKER\n";
        assert!(!lacks(filter, nat));
        // After `iptables -F`, and `iptables -t nat -F`.
        assert!(lacks("", nat) && lacks(filter, ""));
    }

    #[test]
    fn flush_of_iptables_legacy_is_noticed() {
        let lacks = |filter: &str, nat: &str| {
            lacks_legacy_rules(&format!(
                "*filter\n:DOCKER-USER - [0:0]\n{filter}COMMIT\n*nat\n:DOCKER - [0:0]\n{nat}COMMIT\n"
            ))
        };
        let filter = "-A FORWARD -j DOCKER-USER\n";
        let nat = "-A PREROUTING -m addrtype --dst-type LOCAL -j DOCKER\n";
        assert!(!lacks(filter, nat));
        assert!(lacks("", nat) && lacks(filter, ""));
    }

    #[test]
    fn port_is_closed_from_when_no_packet_passes_until_one_does() {
        let mut firewall = Firewall::default();
        let mut after = |counts: &[u64]| {
            let rule =
                |count: &u64| format!("\t\tiifname \"or1\" udp dport 53 counter packets {count} bytes 58\n");
            firewall.note(&counts.iter().map(rule).collect::<String>());
            firewall.problem().unwrap_or_default()
        };
        assert_eq!(after(&[9, 1, 0, 3, 0, 0]), "");
        assert!(after(&[2, 2, 0, 0, 0, 0]).contains("to UDP port 53 and TCP port 7422 from"));
        assert!(after(&[1, 0, 0, 1, 0, 0]).contains("to TCP port 7422 from"));
        // The table was flushed.
        assert!(after(&[]).contains("to TCP port 7422 from"));
        assert!(after(&[0, 1, 2, 0, 1, 0]).contains("to UDP port 7422 from"));
        assert_eq!(after(&[0, 0, 1, 0, 0, 1]), "");
    }
}
