//! What a container's question for a name is answered.
//!
//! A service's own address never changes, so its answer may be kept for a while; those of `tasks.NAME` (ready replicas) and
//! `peers.NAME` (starting ones too) change with the replicas.
//! So does that of a replica's host name, which counts only where no service has the name.
//! A name of one label that is not ours is answered "no" at once: asking outside would take seconds and could only mislead. A
//! question for IPv6 of a name that has only IPv4 is answered "nothing of this kind", else C libraries give the name up.

use std::{net::Ipv4Addr, time::Duration};

use crate::table::{Names, Network, Table};

/// The port to which containers send their queries.
pub const DNS_PORT: u16 = 53;
/// Where the resolver listens on a node whose port 53 is for a service. Packet rules lead the queries there.
pub const MOVED_DNS_PORT: u16 = 7423;

/// A service's address may be kept this long.
const SERVICE_TTL: Duration = Duration::from_secs(30);
/// The addresses of its replicas: a client that asks anew sees a change soon.
const TASKS_TTL: Duration = Duration::from_secs(2);
/// "No such name" may be kept this long: the service may be made in the next second.
pub const NEGATIVE_TTL: Duration = Duration::from_secs(2);
/// More replicas are not told at once: a message has at most 64 KiB.
const MOST_ADDRESSES: usize = 500;

/// What is asked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// IPv4 addresses.
    A,
    /// Anything else.
    Other,
}

/// What is answered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    /// These addresses, in this order.
    Addresses {
        /// Which.
        addresses: Vec<Ipv4Addr>,
        /// How long they may be kept.
        ttl: Duration,
    },
    /// The name exists and has nothing of this kind.
    Nothing,
    /// There is no such name.
    Unknown,
    /// Not ours: ask the host's resolvers.
    Forward,
    /// The asker is not of this network.
    Refused,
}

/// Answers a question that came to a network's gateway. A container in several networks asks one gateway for the names of all of them;
/// of one that several services have, that of its own stack goes first, then that of the asked
/// network.
pub fn resolve(
    table: &Table,
    network: &Network,
    asker: Ipv4Addr,
    name: &str,
    kind: Kind,
    random: u64,
) -> Reply {
    if !network.route.contains(asker) {
        return Reply::Refused;
    }
    let others = table.networks.iter().filter(|other| table.is_member(asker, &other.route));
    let networks = std::iter::once(network).chain(others);
    let is_inside = networks.clone().all(|network| network.route.internal);
    let name = name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase();
    let stack = table.stack_of(asker);
    let own = networks.clone().filter_map(|network| network.by_stack.get(stack?));
    let all = networks.clone().map(|network| &network.names);
    // Its own `db` is in other networks by now, and it has yet to follow.
    let has_left = |names: &Names| names.left.contains(listed_service(&name).unwrap_or(&name));
    let found = look_up(own.clone(), &name, random)
        .or_else(|| look_up(all, &name, random).filter(|_| !own.clone().any(has_left)));
    match found {
        Some((addresses, ttl)) if kind == Kind::A && !addresses.is_empty() => {
            Reply::Addresses { addresses, ttl }
        }
        Some(_) => Reply::Nothing,
        None if is_inside || is_ours(&name) || is_reverse_of(network, table, &name) => Reply::Unknown,
        None => Reply::Forward,
    }
}

/// The addresses of a name and their TTL. Services go before host names.
fn look_up<'a>(
    mut known: impl Iterator<Item = &'a Names> + Clone,
    name: &str,
    random: u64,
) -> Option<(Vec<Ipv4Addr>, Duration)> {
    let find = |name: &str| known.clone().find_map(|names| names.services.get(name));
    let found = match listed_service(name).and_then(find) {
        Some(service) if name.starts_with("peers.") => Some((rotated(&service.peers, random), TASKS_TTL)),
        Some(service) => Some((rotated(&service.tasks, random), TASKS_TTL)),
        // A name or an alias may begin with `tasks.` itself.
        None => find(name).map(|service| (service.address.into_iter().collect(), SERVICE_TTL)),
    };
    found.or_else(|| {
        let (_, addresses) = known.find_map(|names| names.hosts.get(name))?;
        Some((rotated(addresses, random), TASKS_TTL))
    })
}

/// The service in `tasks.NAME` or `peers.NAME`.
fn listed_service(name: &str) -> Option<&str> {
    name.strip_prefix("tasks.").or_else(|| name.strip_prefix("peers."))
}

/// Names that nobody outside could know.
fn is_ours(name: &str) -> bool {
    !name.is_empty() && !name.contains('.') || listed_service(name).is_some_and(|rest| !rest.contains('.'))
}

/// Whether it asks for the name of an address in one of our networks. Servers that look up their
/// clients would wait for the site's resolvers, which cannot know it.
fn is_reverse_of(asked: &Network, table: &Table, name: &str) -> bool {
    let reversed = name.strip_suffix(".in-addr.arpa").and_then(|rest| rest.parse::<Ipv4Addr>().ok());
    let Some(address) = reversed.map(|it| Ipv4Addr::from_bits(it.to_bits().swap_bytes())) else {
        return false;
    };
    std::iter::once(asked).chain(&table.networks).any(|network| network.route.contains(address))
}

fn rotated(addresses: &[Ipv4Addr], random: u64) -> Vec<Ipv4Addr> {
    let start = (random % addresses.len().max(1) as u64) as usize;
    addresses.iter().cycle().skip(start).take(addresses.len().min(MOST_ADDRESSES)).copied().collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use model::{id::NetworkId, traffic::route::NetworkRoute};

    use super::*;
    use crate::table::{Name, Names};

    fn check(name: &str, kind: Kind, asker: [u8; 4], random: u64) -> Reply {
        resolve(&Table::default(), &network(false), Ipv4Addr::from(asker), name, kind, random)
    }

    fn network(internal: bool) -> Network {
        let route = NetworkRoute {
            network: NetworkId(1),
            name: "back".into(),
            base: Ipv4Addr::new(10, 20, 0, 0),
            number: 3,
            internal,
        };
        let ispyb = Name {
            peers: Vec::new(),
            address: Some(Ipv4Addr::new(10, 20, 255, 1)),
            tasks: (2..5).map(|last| Ipv4Addr::new(10, 20, 3, last)).collect(),
        };
        let names = Names { services: [("ispyb".to_owned(), ispyb)].into(), ..Names::default() };
        Network { route, names, by_stack: BTreeMap::new() }
    }

    const HERE: [u8; 4] = [10, 20, 3, 9];

    #[test]
    fn a_service_has_one_address_however_its_name_is_written() {
        for name in ["ispyb", "ispyb.", "ISPyB."] {
            let Reply::Addresses { addresses, ttl } = check(name, Kind::A, HERE, 7) else { panic!("{name}") };
            assert_eq!((addresses, ttl), (vec![Ipv4Addr::new(10, 20, 255, 1)], SERVICE_TTL));
        }
    }

    #[test]
    fn tasks_are_told_in_changing_order_for_a_short_time() {
        let first = |random| match check("tasks.ispyb", Kind::A, HERE, random) {
            Reply::Addresses { addresses, ttl: TASKS_TTL } if addresses.len() == 3 => {
                addresses[0].octets()[3]
            }
            other => panic!("{other:?}"),
        };
        assert_eq!([first(0), first(1), first(2), first(3)], [2, 3, 4, 2]);
    }

    #[test]
    fn a_name_that_begins_like_a_list_of_tasks_is_found() {
        let (mut network, address) = (network(false), Ipv4Addr::new(10, 20, 255, 2));
        network
            .names
            .services
            .insert("tasks.site.example".into(), Name { address: Some(address), ..Name::default() });
        let reply = resolve(&Table::default(), &network, HERE.into(), "tasks.site.example", Kind::A, 0);
        assert_eq!(reply, Reply::Addresses { addresses: vec![address], ttl: SERVICE_TTL });
    }

    #[test]
    fn a_known_name_has_nothing_of_another_kind() {
        assert_eq!(check("ispyb", Kind::Other, HERE, 0), Reply::Nothing);
    }

    #[test]
    fn an_unknown_single_label_is_refused_here_and_a_longer_name_is_asked_outside() {
        assert_eq!(check("mariadb", Kind::A, HERE, 0), Reply::Unknown);
        assert_eq!(check("tasks.mariadb", Kind::A, HERE, 0), Reply::Unknown);
        assert_eq!(check("www.example.org", Kind::A, HERE, 0), Reply::Forward);
        assert_eq!(check("", Kind::Other, HERE, 0), Reply::Forward);
    }

    #[test]
    fn nothing_is_asked_outside_of_our_addresses_or_from_an_internal_network() {
        assert_eq!(check("1.7.20.10.in-addr.arpa.", Kind::Other, HERE, 0), Reply::Unknown);
        assert_eq!(check("20.10.0.192.in-addr.arpa.", Kind::Other, HERE, 0), Reply::Forward);
        let ask = |name| resolve(&Table::default(), &network(true), HERE.into(), name, Kind::A, 0);
        assert_eq!(ask("www.example.org"), Reply::Unknown);
        assert!(matches!(ask("ispyb"), Reply::Addresses { .. }));
    }

    #[test]
    fn nobody_from_another_network_is_answered() {
        assert_eq!(check("ispyb", Kind::A, [10, 21, 3, 9], 0), Reply::Refused);
    }
}
