//! Where containers ask for names.
//!
//! The engine's own resolver answers with the host names and names of all containers on the same
//! bridge, so one container could hide a service or a machine of the site from its neighbours.
//! Containers therefore bypass it: those in a network ask this node's name server, and the others,
//! which share one bridge across all teams, ask the node's upstream servers.

use std::{
    fs::{DirBuilder, Permissions},
    io,
    net::{IpAddr, Ipv4Addr},
    os::unix::fs::{DirBuilderExt, PermissionsExt},
    path::{Path, PathBuf},
};

use model::{hash::Fnv, service::runtime::Runtime, traffic::route::NetworkRoute};

use crate::host::resolvers::Resolvers;

/// Below the agent's directory.
pub const DIRECTORY: &str = "resolvers";
const HOST_FILE: &str = "/etc/resolv.conf";
/// systemd-resolved's address, and the file in which it lists the servers that it asks.
const RESOLVED: (Ipv4Addr, &str) = (Ipv4Addr::new(127, 0, 0, 53), "/run/systemd/resolve/resolv.conf");

/// The name servers of a container in these networks. Empty: the node has only servers that the
/// container cannot reach, so the engine has to forward its queries.
pub fn servers(networks: &[NetworkRoute], runtime: &Runtime) -> Vec<IpAddr> {
    match networks.first() {
        // The first one knows the names of all. musl asks every server at once, and of a name that two
        // networks have would take whichever answer comes first.
        Some(network) => vec![network.gateway().into()],
        None if runtime.dns.is_empty() => upstream(Path::new(HOST_FILE), Path::new(RESOLVED.1)),
        None => runtime.dns.clone(),
    }
}

/// The node's name servers that a container reaches: it has its own loopback, and no IPv6.
fn upstream(host_file: &Path, resolved_file: &Path) -> Vec<IpAddr> {
    let mut servers = Resolvers::new(host_file).list();
    if servers == [RESOLVED.0] {
        servers = Resolvers::new(resolved_file).list();
    }
    servers.retain(|server| server.is_ipv4() && !server.is_loopback() && !server.is_unspecified());
    servers
}

/// The file that a container with these [`servers`] gets as its `/etc/resolv.conf`. It stays, since the
/// container may start again after the machine has.
///
/// # Errors
/// The disk is full or fails.
pub fn file(agent: &Path, servers: &[IpAddr], runtime: &Runtime) -> io::Result<PathBuf> {
    let directory = agent.join(DIRECTORY);
    DirBuilder::new().recursive(true).mode(0o755).create(&directory)?;
    let servers: Vec<String> = servers.iter().map(ToString::to_string).collect();
    let host = std::fs::read_to_string(HOST_FILE).unwrap_or_default();
    let text = text(&servers, &host, runtime);
    let mut hash = Fnv::new();
    hash.write(text.as_bytes());
    let path = directory.join(format!("{}-{:016x}", servers.join("-"), hash.finish()));
    // An earlier release did not sync it, and a loss of power may have emptied it.
    if std::fs::read(&path).is_ok_and(|there| there == text.as_bytes()) {
        return Ok(path);
    }
    let fresh = path.with_extension("fresh");
    std::fs::write(&fresh, text)?;
    std::fs::set_permissions(&fresh, Permissions::from_mode(0o644))?;
    std::fs::File::open(&fresh)?.sync_all()?;
    std::fs::rename(&fresh, &path)?;
    Ok(path)
}

/// Search domains and options are the host's, as with the engine's own file, unless the service brings some.
fn text(servers: &[String], host: &str, runtime: &Runtime) -> String {
    let of_host =
        |keys: &'static [&str]| host.lines().map(str::trim).filter(|line| keys.contains(&word(line)));
    // A lone dot means none, and systemd-resolved writes one; musl would append it to names.
    let kept = of_host(&["search", "domain"]).filter(|_| runtime.dns_search.is_empty()).filter_map(|line| {
        let words: Vec<&str> = line.split_whitespace().filter(|word| *word != ".").collect();
        (words.len() > 1).then(|| words.join(" "))
    });
    let search: Vec<&str> =
        runtime.dns_search.iter().map(String::as_str).filter(|name| *name != ".").collect();
    let search = (!search.is_empty()).then(|| format!("search {}", search.join(" ")));
    let is_ndots = |option: &&str| option.starts_with("ndots:");
    let mut options: Vec<&str> = runtime.dns_options.iter().map(String::as_str).collect();
    if options.is_empty() {
        let all = of_host(&["options"]).flat_map(|line| line.split_whitespace().skip(1));
        options.extend(all.filter(|option| !is_ndots(option)));
    }
    if !options.iter().any(is_ndots) {
        options.push("ndots:0");
    }
    let servers = servers.iter().map(|server| format!("nameserver {server}"));
    // In one line: Netty reads only the first.
    let options = format!("options {}", options.join(" "));
    let lines: Vec<String> = servers.chain(kept).chain(search).chain([options]).collect();
    lines.join("\n") + "\n"
}

fn word(line: &str) -> &str {
    line.split_whitespace().next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_that_was_emptied_is_written_again() {
        let agent = tempfile::tempdir().unwrap();
        let file = || file(agent.path(), &[], &Runtime::default()).unwrap();
        std::fs::write(file(), "").unwrap();
        assert!(std::fs::read_to_string(file()).unwrap().contains("options"));
    }

    #[test]
    fn names_are_asked_for_at_the_gateways_in_the_hosts_domains() {
        let host = "# by NetworkManager\nsearch site.example lab.example\nnameserver 192.0.2.1\noptions edns0 ndots:2\n";
        assert_eq!(
            text(&["10.128.3.1".to_owned()], host, &Runtime::default()),
            "nameserver 10.128.3.1\nsearch site.example lab.example\noptions edns0 ndots:0\n"
        );
        let own = Runtime { dns_search: vec!["app.example".into()], ..Runtime::default() };
        assert_eq!(
            text(&["10.128.3.1".to_owned()], host, &own),
            "nameserver 10.128.3.1\nsearch app.example\noptions edns0 ndots:0\n"
        );
        let own = Runtime { dns_options: vec!["ndots:1".into()], ..Runtime::default() };
        assert_eq!(text(&[], "", &own), "options ndots:1\n");
        assert_eq!(text(&[], "search .\n", &own), "options ndots:1\n");
        assert_eq!(text(&[], "search a.example .\n", &own), "search a.example\noptions ndots:1\n");
    }

    #[test]
    fn container_in_several_networks_asks_only_its_first_gateway() {
        let networks = [1, 2].map(|nth| NetworkRoute {
            network: model::id::NetworkId(nth.into()),
            name: "shop".into(),
            base: Ipv4Addr::new(10, 128 + nth, 0, 0),
            number: 3,
            internal: false,
        });
        let own = Runtime { dns: vec![[192, 0, 2, 1].into()], ..Runtime::default() };
        assert_eq!(servers(&networks, &own), [Ipv4Addr::new(10, 129, 3, 1)]);
        assert_eq!(servers(&[], &own), own.dns);
    }

    #[test]
    fn container_without_a_network_asks_the_upstream_servers_that_it_reaches() {
        let directory = tempfile::tempdir().unwrap();
        let [host, resolved] = ["host", "resolved"].map(|name| directory.path().join(name));
        std::fs::write(&resolved, "nameserver 192.0.2.9\n").unwrap();
        for (text, expected) in [
            ("nameserver 127.0.0.1\nnameserver 2001:db8::1\nnameserver 192.0.2.1\n", "[192.0.2.1]"),
            ("nameserver 127.0.0.53\n", "[192.0.2.9]"),
            ("nameserver 127.0.0.1\n", "[]"),
        ] {
            std::fs::write(&host, text).unwrap();
            assert_eq!(format!("{:?}", upstream(&host, &resolved)), expected);
        }
    }
}
