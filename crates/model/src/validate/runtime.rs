//! What the engine is told of a container besides its image and its limits.

use std::net::IpAddr;

use crate::{
    access::hidden::HIDDEN,
    problems::Problems,
    service::{
        container::MountSource,
        runtime::{HOST_GATEWAY, LogDriver, Runtime},
    },
    text,
    text::quote,
};

/// The C library asks no more.
const MAX_SERVERS: usize = 3;
const MAX_LIST: usize = 64;
const MAX_OOM: u64 = 1_000;
/// Settings that the kernel keeps for each container.
const NAMESPACED: [&str; 6] =
    ["net.", "kernel.msg", "kernel.sem", "kernel.shm", "fs.mqueue.", "kernel.domainname"];
const LOG_DRIVERS: [&str; 7] = ["json-file", "local", "gelf", "syslog", "journald", "fluentd", "none"];
/// Options of log drivers that name an address.
const ADDRESSES: [&str; 3] = ["gelf-address", "syslog-address", "fluentd-address"];
/// File systems that a volume of the engine's own driver may be on.
const SHARED: [&str; 4] = ["nfs", "nfs4", "cifs", "tmpfs"];

pub(super) fn runtime(problems: &mut Problems, path: &str, runtime: &Runtime) {
    let at = |field: &str| format!("{path}.{field}");
    let is_range = |range: &str| {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        first.parse::<u16>().ok().zip(last.parse::<u16>().ok()).is_some_and(|(first, last)| first <= last)
    };
    problems.ensure(
        runtime.cpuset.is_empty() || runtime.cpuset.split(',').all(is_range),
        at("cpuset"),
        || format!("{} is no list of cores; write 0-3 or 0,2", quote(&runtime.cpuset)),
    );
    problems.at_most(runtime.dns.len(), MAX_SERVERS, at("dns"), "name servers");
    for name in &runtime.dns_search {
        problems.judge(at("dns_search"), if name == "." { Ok(()) } else { text::host_name(name) });
    }
    for list in [&runtime.dns_search, &runtime.dns_options, &runtime.groups] {
        problems.at_most(list.len(), MAX_LIST, path, "entries of one list");
    }
    for option in &runtime.dns_options {
        let is_word = !option.is_empty() && option.bytes().all(|byte| byte.is_ascii_graphic());
        problems.ensure(is_word, at("dns_options"), || format!("{} is no option", quote(option)));
    }
    problems.at_most(runtime.hosts.len(), 4 * MAX_LIST, at("hosts"), "hosts");
    for (name, address) in &runtime.hosts {
        let path = at(&format!("hosts.{name}"));
        problems.judge(&path, text::host_name(&name.replace('_', "-")));
        let is_address = address == HOST_GATEWAY || address.parse::<IpAddr>().is_ok();
        problems.ensure(is_address, &path, || {
            format!("{} is no address; write one, or {HOST_GATEWAY} for the node's", quote(address))
        });
    }
    for group in &runtime.groups {
        problems.judge(at("groups"), text::user(group));
    }
    problems.at_most(runtime.sysctls.len(), MAX_LIST, at("sysctls"), "settings");
    for name in runtime.sysctls.keys() {
        let is_own = NAMESPACED.iter().any(|prefix| name.starts_with(prefix));
        problems.ensure(is_own, at("sysctls"), || {
            format!(
                "{} is a setting of the whole node; a container has its own of {}",
                quote(name),
                NAMESPACED.join(", ")
            )
        });
    }
    problems.ensure(runtime.oom_score_adj <= MAX_OOM, at("oom_score_adj"), || {
        format!(
            "{}; write 0 to {MAX_OOM} (a program that others are killed for is not allowed)",
            runtime.oom_score_adj
        )
    });
    if let Some(driver) = &runtime.log_driver {
        log_driver(problems, &at("log_driver"), driver);
    }
}

/// Options may name what is not the container's: sockets and files of the node.
fn log_driver(problems: &mut Problems, path: &str, driver: &LogDriver) {
    problems.ensure(LOG_DRIVERS.contains(&driver.name.as_str()), format!("{path}.name"), || {
        format!("{} is not known; known are {}", quote(&driver.name), LOG_DRIVERS.join(", "))
    });
    problems.at_most(driver.options.len(), MAX_LIST, format!("{path}.options"), "options");
    for (key, value) in &driver.options {
        // Engines read a scheme in any case.
        let is_path =
            key != "tag" && (value.to_ascii_lowercase().starts_with("unix") || value.starts_with('/'));
        let is_local = is_path || key.contains("tls-c");
        problems.ensure(!is_local, format!("{path}.options.{key}"), || {
            format!("{} names a file of the node; only addresses can be named", quote(value))
        });
        if ADDRESSES.contains(&key.as_str()) {
            problems.ensure(value.contains(':'), format!("{path}.options.{key}"), || {
                format!("{} is no address such as udp://logs.example.org:12201", quote(value))
            });
        }
    }
}

/// A volume that is no directory of a node. What the engine's own driver mounts may only be a shared file
/// system: with other options it would mount any directory of the node.
pub(super) fn remote_volume(problems: &mut Problems, path: &str, source: &MountSource) {
    let MountSource::Remote { name, driver, options } = source else { return };
    problems.judge(format!("{path}.name"), text::volume_name(name));
    // Plugins are named as images are.
    let is_driver = text::volume_name(driver).is_ok() || text::image(driver).is_ok();
    problems.ensure(is_driver, format!("{path}.driver"), || {
        format!("{} is no driver; write local, or a plugin as `docker plugin ls` names it", quote(driver))
    });
    problems.at_most(options.len(), MAX_LIST, format!("{path}.options"), "options");
    problems.ensure(!source.is_concealed(), format!("{path}.options"), || {
        format!("{HIDDEN} stands for a password that you may not see; write the password")
    });
    if driver != "local" {
        return;
    }
    let kind = options.get("type").map(String::as_str).unwrap_or_default();
    problems.ensure(SHARED.contains(&kind), format!("{path}.options.type"), || {
        format!(
            "{} is no shared file system ({}); for a directory of the node write a bind mount",
            quote(kind),
            SHARED.join(", ")
        )
    });
    let flags = options.get("o").map(String::as_str).unwrap_or_default();
    let mut names = flags.split(',').map(|flag| flag.split('=').next().unwrap_or_default());
    let is_local = names.any(|name| name.contains("bind") || name.starts_with("cred"));
    problems.ensure(!is_local, format!("{path}.options.o"), || {
        "bind and credentials name files of the node; write user= and password= for CIFS".into()
    });
}
