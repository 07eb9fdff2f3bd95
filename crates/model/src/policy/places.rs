//! Which paths of a node a service may have, in two steps. [`protected`]: places whose owner owns the node; they take a grant, whoever asks.
//! [`system`]: everything else that belongs to the system, its users and its programs, for which somebody who is no admin needs a grant too.
//! What is left is the site's own data.
//!
//! Managers judge the path that is declared; an agent judges, by the same functions, where it leads there, since only the node knows its
//! symbolic links. What [`protected`] lists is a part of how entries are applied, so that it stays as it is: managers of two versions would
//! judge one entry differently. [`system`] is asked before an entry is proposed, and never again.

use std::collections::{BTreeMap, BTreeSet};

/// The kernel's own files, the machine's secrets, the engines, ourselves.
const PLACES: [&str; 23] = [
    "/etc",
    "/proc",
    "/sys",
    "/dev",
    "/boot",
    "/root",
    "/run/containerd",
    "/run/crio",
    "/run/dbus",
    "/run/docker",
    "/run/docker.sock",
    "/run/orch",
    "/run/podman",
    "/run/systemd",
    "/var/lib/containerd",
    "/var/lib/containers",
    "/var/lib/docker",
    "/var/lib/kubelet",
    "/var/lib/orch-agent",
    "/var/lib/orch-manager",
    "/var/lib/systemd",
    "/var/log/audit",
    "/var/spool/cron",
];
/// What the machine runs: everybody may read it.
const PROGRAMS: [&str; 7] = ["/bin", "/lib", "/lib32", "/lib64", "/opt/containerd", "/sbin", "/usr"];
/// What of [`PLACES`] everybody may read: containers often need it, and it holds no secret.
const READABLE: [&str; 14] = [
    "/etc/ca-certificates",
    "/etc/grid-security/certificates",
    "/etc/group",
    "/etc/hosts",
    "/etc/krb5.conf",
    "/etc/localtime",
    "/etc/machine-id",
    "/etc/nsswitch.conf",
    "/etc/passwd",
    "/etc/pki/ca-trust",
    "/etc/resolv.conf",
    "/etc/ssl/certs",
    "/etc/timezone",
    "/run/systemd/resolve",
];
/// Directories at the root of a file system that are no place for a site's data: those of the Filesystem Hierarchy Standard but `/srv`,
/// `/mnt` and `/media`, and what distributions put beside them.
const SYSTEM: [&str; 29] = [
    "bin",
    "boot",
    "dev",
    "efi",
    "etc",
    "gnu",
    "home",
    "init",
    "lib",
    "lib32",
    "lib64",
    "libexec",
    "libx32",
    "lost+found",
    "nix",
    "opt",
    "ostree",
    "proc",
    "root",
    "run",
    "sbin",
    "selinux",
    "snap",
    "sys",
    "sysroot",
    "system",
    "tmp",
    "usr",
    "var",
];
/// Our own directories and those of keys, by the name that they have wherever they lie.
const NAMES: [&str; 4] = ["orch-agent", "orch-manager", ".ssh", ".gnupg"];
/// How files are called whose other end is a program.
const SOCKET_ENDS: [&str; 2] = [".sock", ".socket"];
/// Engines' sockets, wherever they are.
const SOCKETS: [&str; 4] = ["docker.sock", "containerd.sock", "podman.sock", "crio.sock"];

/// A path without what does not change its meaning: double slashes, `.`, `..`, a slash at the end; `/var/run` is `/run`.
pub fn clean(path: &str) -> String {
    let mut parts: Vec<&str> = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()),
            part => parts.push(part),
        }
    }
    if parts.starts_with(&["var", "run"]) {
        parts.remove(0);
    }
    if parts.is_empty() { "/".into() } else { parts.iter().flat_map(|part| ["/", part]).collect() }
}

/// The same of a directory of a node, or of a server (`HOST:/PATH`).
pub fn clean_place(place: &str) -> String {
    match place.split_once(":/") {
        Some((server, path)) if !server.starts_with('/') => format!("{server}:{}", clean(path)),
        _ => clean(place),
    }
}

/// What a volume that lies on a server is called where directories are: `HOST:/PATH`, or `DRIVER:/NAME` of a driver that is not the
/// engine's own.
pub fn remote(name: &str, driver: &str, options: &BTreeMap<String, String>) -> String {
    if driver != "local" {
        return format!("{}:{}", driver.trim_start_matches('/'), clean(name));
    }
    let option = |key: &str| options.get(key).map(String::as_str).unwrap_or_default();
    // As the kernel reads it, which goes by the type and not by what it looks like.
    let device = option("device");
    let share = device.replace('\\', "/");
    let (server, path) = match (share.strip_prefix("//"), device.find("]:")) {
        (Some(share), _) if option("type") == "cifs" => share.split_once('/').unwrap_or((share, "")),
        (_, Some(end)) if device.starts_with('[') => (&device[..=end], &device[end + 2..]),
        _ => device.split_once(':').unwrap_or(("", device)),
    };
    // The kernel connects to an address among the options, whatever the device says. Of several,
    // file systems choose differently: no grant for one of them fits then. Nor does it where an
    // option replaces the share, or has another server say which directory the path is.
    let flags = option("o").split(',').filter_map(|flag| flag.split_once('='));
    let addresses = flags.clone().filter(|(key, _)| matches!(*key, "addr" | "ip"));
    let mut named: BTreeSet<&str> = addresses.map(|(_, value)| value).collect();
    if named.is_empty() {
        named.insert(server);
    }
    named.extend(flags.filter(|(key, _)| matches!(*key, "source" | "mountaddr")).map(|(_, value)| value));
    let server = Vec::from_iter(named).join("+");
    format!("{}:{}", server.replace('/', "%2F"), clean(path))
}

/// Whether a clean path is a clean place or lies in it.
pub fn is_under(path: &str, place: &str) -> bool {
    place == "/" || path.strip_prefix(place).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// The place that a [clean](clean) path leads into, or holds; `None`: it needs no grant.
pub fn protected(path: &str, read_only: bool) -> Option<&'static str> {
    if read_only && READABLE.iter().any(|place| is_under(path, place)) {
        return None;
    }
    let file = path.rsplit('/').next().unwrap_or_default();
    if let Some(socket) = SOCKETS.iter().find(|socket| **socket == file) {
        return Some(socket);
    }
    let meets = |place: &&&str| is_under(path, place) || is_under(place, path);
    let found = PLACES.iter().find(meets);
    found.or_else(|| PROGRAMS.iter().filter(|_| !read_only).find(meets)).copied()
}

/// Whether everybody may read a [clean](clean) path: programs, and files that hold no secret.
pub fn is_public(path: &str) -> bool {
    READABLE.iter().chain(&PROGRAMS).any(|place| is_under(path, place))
}

/// The directory of the system's own, or the kind of file, that a [clean](clean) path leads into or holds; `None`: it is data, which anybody
/// may declare. Programs, and the files of `/etc` that hold no secret, are free for reading.
pub fn system(path: &str, read_only: bool) -> Option<&'static str> {
    if read_only && is_public(path) {
        return None;
    }
    let mut parts = path.split('/').filter(|part| !part.is_empty()).peekable();
    let Some(top) = parts.peek() else { return Some("/") };
    let found = SYSTEM.iter().find(|name| *name == top);
    let own = || parts.clone().find_map(|part| NAMES.iter().find(|name| **name == part));
    let socket = || SOCKET_ENDS.iter().find(|end| path.ends_with(**end));
    found.or_else(own).or_else(socket).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ways_to_write_a_path_are_one_path() {
        for (written, clean_path) in [
            ("/data/", "/data"),
            ("//var/run//docker.sock", "/run/docker.sock"),
            ("/srv/../etc/./shadow", "/etc/shadow"),
            ("/../..", "/"),
            ("/var/running", "/var/running"),
        ] {
            assert_eq!(clean(written), clean_path);
        }
    }

    #[test]
    fn a_directory_of_a_server_is_the_one_that_the_kernel_mounts() {
        for (kind, device, flags, place) in [
            ("nfs", ":/mx", "addr=nas,mountaddr=nas", "nas:/mx"),
            ("nfs", "[fd00::1]:/mx", "", "[fd00::1]:/mx"),
            ("nfs", "//nas/mx/x:/shop", "addr=nas", "nas:/shop"),
            ("nfs", "[:/mx/]:/shop", "addr=nas", "nas:/shop"),
            ("nfs", ":/mx", "addr=nas,mountaddr=other", "nas+other:/mx"),
            ("cifs", "//nas/mx", "", "nas:/mx"),
            ("cifs", r"//nas/data/mx/..\shop", "", "nas:/data/shop"),
            ("cifs", "//nas/mx", "source=//nas/shop", "%2F%2Fnas%2Fshop+nas:/mx"),
        ] {
            let options = [("type", kind), ("device", device), ("o", flags)];
            let options = options.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
            assert_eq!(remote("mx", "local", &options), place, "{device} {flags}");
        }
    }

    #[test]
    fn places_that_own_the_node_are_told_from_data() {
        let refused = [
            "/",
            "/etc",
            "/etc/shadow",
            "/proc/1",
            "/sys",
            "/dev/mem",
            "/var",
            "/var/lib",
            "/run",
            "/var/lib/docker/x",
            "/run/docker.sock",
            "/srv/x/docker.sock",
            "/run/containerd/containerd.sock",
            "/var/lib/orch-agent",
            "/root/.ssh",
        ];
        for path in refused {
            assert!(protected(path, true).is_some(), "{path}");
        }
        for path in
            ["/data", "/srv/etc", "/home/ann", "/var/lib/mysql", "/var/log/app", "/etcetera", "/run/munge"]
        {
            assert_eq!(protected(path, false), None, "{path}");
        }
        for path in ["/etc/localtime", "/etc/ssl/certs", "/usr/share/zoneinfo", "/etc/passwd"] {
            assert_eq!(protected(path, true), None, "{path}");
            assert!(protected(path, false).is_some(), "{path}, to write");
        }
    }
    #[test]
    fn what_belongs_to_the_system_is_told_from_a_sites_data_however_it_is_written() {
        // As somebody writes it, and whether it may be declared without a grant: to write, to read.
        let table = [
            ("/", false, false),
            ("//", false, false),
            ("/.", false, false),
            ("/data/..", false, false),
            ("/data/../..", false, false),
            // People, and what runs as them.
            ("/home", false, false),
            ("/home/", false, false),
            ("/home/ann/.ssh/authorized_keys", false, false),
            ("/data/../home/ann", false, false),
            ("//home//ann/.", false, false),
            ("/root", false, false),
            ("/data/ann/.ssh", false, false),
            ("/export/ann/.gnupg/private-keys-v1.d", false, false),
            // What root's programs read or run.
            ("/var", false, false),
            ("/var/", false, false),
            ("/var/lib", false, false),
            ("/var/lib/dpkg/info", false, false),
            ("/var/lib/cloud", false, false),
            ("/var/lib/snapd", false, false),
            ("/var/lib/sss", false, false),
            ("/var/lib/polkit-1", false, false),
            ("/var/lib/mysql", false, false),
            ("/var/spool/at", false, false),
            ("/var/spool/cron/crontabs", false, false),
            ("/var/backups", false, false),
            ("/var/log", false, false),
            ("/var/tmp", false, false),
            ("/var/www/../lib/dpkg", false, false),
            ("/etc", false, false),
            ("/etc/cron.d", false, false),
            ("/etc/../etc/sudoers.d", false, false),
            ("/opt", false, false),
            ("/opt/monitoring/bin", false, false),
            ("/snap/core/current", false, false),
            ("/nix/store", false, false),
            ("/boot/efi", false, false),
            ("/efi/EFI", false, false),
            ("/lost+found", false, false),
            // The kernel, devices, sockets.
            ("/proc/1/root", false, false),
            ("/sys/fs/cgroup", false, false),
            ("/dev/shm", false, false),
            ("/run", false, false),
            ("/run/munge", false, false),
            ("/run/user/1000", false, false),
            ("/run/user/1000/bus", false, false),
            ("/var/run/munge/munge.socket.2", false, false),
            ("/run/systemd/private", false, false),
            ("/tmp", false, false),
            ("/tmp/.X11-unix", false, false),
            ("/tmp/ssh-XXXX/agent.1", false, false),
            ("/data/app/admin.sock", false, false),
            ("/srv/db/mysqld.socket", false, false),
            ("/data/docker.sock", false, false),
            // Ours, wherever they lie.
            ("/var/lib/orch-manager", false, false),
            ("/srv/orch-manager", false, false),
            ("/srv/orch-manager/key.pem", false, false),
            ("/data/state/orch-agent/mesh.sock", false, false),
            ("/opt/orch/manager", false, false),
            // Programs, and files that hold no secret, are read by everybody and written by nobody.
            ("/usr", false, true),
            ("/usr/share/zoneinfo", false, true),
            ("/usr/local/bin", false, true),
            ("/bin", false, true),
            ("/lib/modules", false, true),
            ("/lib64", false, true),
            ("/etc/localtime", false, true),
            ("/etc/ssl/certs/", false, true),
            ("/etc/ssl/private", false, false),
            ("/etc/ssl/certs/../private", false, false),
            // Data.
            ("/data", true, true),
            ("/data/mx/2026", true, true),
            ("/data/home", true, true),
            ("/data/var/lib", true, true),
            ("/srv/web", true, true),
            ("/mnt/nfs/mx", true, true),
            ("/media/disk", true, true),
            ("/gpfs/scratch", true, true),
            ("/homes", true, true),
            ("/variables", true, true),
            ("/library", true, true),
            ("/users", true, true),
            ("/data/socks", true, true),
            ("/home/../data", true, true),
        ];
        for (written, to_write, to_read) in table {
            let path = clean(written);
            let is_free =
                |read_only| protected(&path, read_only).is_none() && system(&path, read_only).is_none();
            assert_eq!((is_free(false), is_free(true)), (to_write, to_read), "{written}");
        }
    }
}
