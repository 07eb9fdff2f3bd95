//! Where containers ask for names.
//!
//! The engine's own resolver takes every container's host name for a name in its networks, so that a
//! container that is called `mariadb` would hide the service of that name from its neighbours. So
//! containers in a network ask this node's name server, without the engine's in between.

use std::{
    fs::{DirBuilder, Permissions},
    io,
    os::unix::fs::{DirBuilderExt, PermissionsExt},
    path::{Path, PathBuf},
};

use model::{hash::Fnv, route::NetworkRoute, runtime::Runtime};

/// Below the agent's directory.
pub const DIRECTORY: &str = "resolvers";

/// The file that a container in these networks gets as its `/etc/resolv.conf`. It stays, since the
/// container may start again after the machine has.
///
/// # Errors
/// The disk is full or fails.
pub fn file(agent: &Path, networks: &[NetworkRoute], runtime: &Runtime) -> io::Result<PathBuf> {
    let directory = agent.join(DIRECTORY);
    DirBuilder::new().recursive(true).mode(0o755).create(&directory)?;
    let gateways: Vec<String> = networks.iter().map(|network| network.gateway().to_string()).collect();
    let host = std::fs::read_to_string("/etc/resolv.conf").unwrap_or_default();
    let text = text(&gateways, &host, runtime);
    let mut hash = Fnv::new();
    hash.write(text.as_bytes());
    let path = directory.join(format!("{}-{:016x}", gateways.join("-"), hash.finish()));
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
fn text(gateways: &[String], host: &str, runtime: &Runtime) -> String {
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
    // The first one knows the names of all. musl asks every server at once, and of a name that two
    // networks have would take whichever answer comes first.
    let servers = gateways.iter().take(1).map(|gateway| format!("nameserver {gateway}"));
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
        let four: Vec<String> = (1..5).map(|number| format!("10.128.{number}.1")).collect();
        assert_eq!(text(&four, "", &Runtime::default()).matches("nameserver").count(), 1);
    }
}
