//! Debian packages that the demo and the tests install on a machine that has only Rust.
//!
//! It depends on the standard library alone, since `cargo xtask` installs them while everything else compiles.

use std::fmt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Mutex;

/// Why a program is still missing, and what would help.
#[derive(Debug)]
pub struct Error(String);

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Error {}

/// A program and the package that brings it.
#[derive(Debug, Clone, Copy)]
pub struct Wanted {
    /// Its name in the usual places, or the absolute path of a file.
    pub program: &'static str,
    /// As apt knows it.
    pub package: &'static str,
}

const fn wanted(program: &'static str, package: &'static str) -> Wanted {
    Wanted { program, package }
}

/// The package of the engine's client where the engine's own does not bring it.
const CLIENT: &str = "docker-cli";

/// The engine. Newer releases of Debian ship the client apart from it, so it is named after the engine and installed
/// only when the engine's package did not bring it.
pub const ENGINE: [Wanted; 4] = [
    wanted("dockerd", "docker.io"),
    wanted("containerd", "containerd"),
    wanted("docker", CLIENT),
    wanted("iptables", "iptables"),
];

/// Links, namespaces and filters.
pub const NETWORK: [Wanted; 3] =
    [wanted("ip", "iproute2"), wanted("nft", "nftables"), wanted("nsenter", "util-linux")];

/// What reads systemd's units.
pub const UNITS: [Wanted; 1] = [wanted("systemd-analyze", "systemd")];

/// What lets people and programs in from other hosts.
pub const SSH: [Wanted; 2] = [wanted("sshd", "openssh-server"), wanted("ssh", "openssh-client")];

/// What makes packages of Debian and of systems with RPM.
pub const PACKAGING: [Wanted; 2] = [wanted("dpkg-gencontrol", "dpkg-dev"), wanted("rpmbuild", "rpm")];

/// What makes a whole system in a directory.
pub const SYSTEMS: [Wanted; 1] = [wanted("mmdebstrap", "mmdebstrap")];

/// The keys that sign Debian's archive, from which the tests' images are built; Ubuntu lacks them.
pub const ARCHIVE_KEYS: [Wanted; 1] =
    [wanted("/usr/share/keyrings/debian-archive-keyring.gpg", "debian-archive-keyring")];

/// File systems on loop files, for the power-cut tests.
pub const DISKS: [Wanted; 1] = [wanted("mkfs.ext4", "e2fsprogs")];

/// What compiles a library in C that a peer of the benchmarks has.
pub const CMAKE: [Wanted; 2] = [wanted("cmake", "cmake"), wanted("make", "make")];

/// A name server.
pub const NAMES: [Wanted; 1] = [wanted("dnsmasq", "dnsmasq-base")];

/// A registry of images, and what makes its logins.
pub const REGISTRY: [Wanted; 2] =
    [wanted("docker-registry", "docker-registry"), wanted("htpasswd", "apache2-utils")];

/// An authority that issues certificates by ACME: Let's Encrypt's own, for tests.
pub const ACME: [Wanted; 1] = [wanted("pebble", "pebble")];

/// A directory, and what changes it.
pub const DIRECTORY: [Wanted; 2] = [wanted("slapd", "slapd"), wanted("ldapmodify", "ldap-utils")];

/// What gets an archive out of a Maven repository.
pub const MAVEN: [Wanted; 2] = [wanted("mvn", "maven"), wanted("unzip", "unzip")];

/// What installs libraries of Python.
pub const PYTHON: [Wanted; 2] = [wanted("python3", "python3"), wanted("pip3", "python3-pip")];

/// A browser, and what drives it.
pub const BROWSER: [Wanted; 2] = [wanted("chromium", "chromium"), wanted("chromedriver", "chromium-driver")];

/// What counts instructions.
pub const COUNTERS: [Wanted; 1] = [wanted("valgrind", "valgrind")];

/// What keeps snapshots of volumes.
pub const BACKUPS: [Wanted; 1] = [wanted("restic", "restic")];

/// Where packages put programs; a user's PATH often lacks the sbin half.
const PLACES: [&str; 6] = ["/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin", "/sbin", "/bin"];

/// One installation at a time; a second one would find apt's lock held.
static INSTALLING: Mutex<()> = Mutex::new(());

/// Installs what is missing of `wanted`. Idempotent; without effect when nothing is missing.
///
/// # Errors
/// Something is missing and this process is not root, or apt-get fails; the message names the programs.
pub fn ensure(wanted: &[Wanted]) -> Result<(), Error> {
    let _one = INSTALLING.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
    let missing = || wanted.iter().filter(|item| !present(item.program)).collect::<Vec<_>>();
    let first = missing();
    if first.is_empty() {
        return Ok(());
    }
    if !is_root() {
        let names = |name: fn(&Wanted) -> &str| first.iter().map(|item| name(item)).collect::<Vec<_>>();
        let (programs, packages) = (names(|item| item.program), names(|item| item.package));
        return Err(Error(format!(
            "{} missing; try: sudo apt-get install {}",
            programs.join(", "),
            packages.join(" ")
        )));
    }
    apt(&["update"])?;
    // Together, since apt takes seconds for each call. The client comes after the engine: only newer releases of
    // Debian have a package of its own for it.
    let together: Vec<&str> =
        first.iter().map(|item| item.package).filter(|package| *package != CLIENT).collect();
    if !together.is_empty() {
        install(&together)?;
    }
    for item in missing() {
        install(&[item.package])?;
        if !present(item.program) {
            return Err(Error(format!(
                "{} was installed and {} is still missing",
                item.package, item.program
            )));
        }
    }
    Ok(())
}

/// Whether a program is in one of the usual places or in PATH.
pub fn present(program: &str) -> bool {
    let path = std::env::var("PATH").unwrap_or_default();
    PLACES.into_iter().chain(path.split(':')).any(|place| Path::new(place).join(program).is_file())
}

/// Whether this process is root, without a system call of our own.
pub fn is_root() -> bool {
    std::fs::metadata("/proc/self").is_ok_and(|process| process.uid() == 0)
}

fn install(packages: &[&str]) -> Result<(), Error> {
    apt(&[&["install", "--yes", "--no-install-recommends"], packages].concat())
}

fn apt(args: &[&str]) -> Result<(), Error> {
    let mut command = Command::new("apt-get");
    command
        .args(["--quiet", "-o", "DPkg::Lock::Timeout=120"])
        .args(args)
        .env("DEBIAN_FRONTEND", "noninteractive")
        // Packages of servers start them; what is needed here is started here, where nobody else is.
        .env("SYSTEMD_OFFLINE", "1")
        .env("RUNLEVEL", "1")
        .stdin(Stdio::null());
    let line = format!("apt-get {}", args.join(" "));
    let done = command.output().map_err(|error| Error(format!("{line}: {error}")))?;
    if done.status.success() {
        return Ok(());
    }
    let said = [done.stdout, done.stderr].concat();
    Err(Error(format!("{line}: {}\n{}", done.status, String::from_utf8_lossy(&said).trim_end())))
}
