//! Versions of the Docker Engine beside the machine's own, for hosts of a laboratory.
//!
//! Each is a suite of Debian with its engine: the packages and all that they need, checked with the keys that this
//! machine trusts, in a directory of their own. Nothing is installed. On a host that runs it, that directory's `/usr`
//! lies over the machine's.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

use anyhow::{Context, Result, bail, ensure};

use crate::command::{cached, call, run};
use crate::debian;

/// Names the version that hosts run where a test asks for none.
pub const VARIABLE: &str = "ORCH_ENGINE";
/// Set for the default suite, which must not depend on the [`MOVING`] suite.
pub const STABLE_ONLY: &str = "ORCH_STABLE_ONLY";
/// Debian's testing suite. Its packages change without notice, and previous ones are not kept.
const MOVING: &str = "forky";
/// The engine, and what a host's first process and the tests run there.
const PACKAGES: [&str; 13] = [
    "docker.io",
    "containerd",
    "iptables",
    "nftables",
    "iproute2",
    "kmod",
    "util-linux",
    "mount",
    "hostname",
    "coreutils",
    "dash",
    "grep",
    "procps",
];

/// A version of the engine, with one of the two kinds of image stores.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Version {
    /// With the number that the suite has now; and the store, if it is not the classic one.
    pub name: &'static str,
    suite: &'static str,
    /// containerd keeps the images, as with newly installed engines from 29 on.
    pub containerd_store: bool,
}

/// All that there are.
pub const ALL: [Version; 4] = [
    Version { name: "docker-20.10", suite: "bookworm", containerd_store: false },
    Version { name: "docker-26.1", suite: "trixie", containerd_store: false },
    Version { name: "docker-28.5", suite: MOVING, containerd_store: false },
    Version { name: "docker-28.5-containerd", suite: MOVING, containerd_store: true },
];

impl Version {
    /// The one of this name.
    ///
    /// # Errors
    /// There is none.
    pub fn named(name: &str) -> Result<Version> {
        let found = ALL.into_iter().find(|version| version.name == name);
        found.with_context(|| format!("{VARIABLE}: {name} is none of {}", ALL.map(|v| v.name).join(", ")))
    }

    /// What [`VARIABLE`] says; `None`: the machine's own.
    ///
    /// # Errors
    /// It names none that there is.
    pub fn asked_for() -> Result<Option<Version>> {
        let name = std::env::var(VARIABLE).unwrap_or_default();
        if name.is_empty() { Ok(None) } else { Version::named(&name).map(Some) }
    }

    /// Whether the machine's own engine is of this version.
    pub fn is_machines_own(self) -> bool {
        static OWN: LazyLock<String> = LazyLock::new(|| call("dockerd", &["--version"]).unwrap_or_default());
        OWN.contains(&self.name.replace("docker-", "version "))
    }

    /// Whether its packages can change without a commit of ours.
    pub fn is_moving(self) -> bool {
        self.suite == MOVING
    }

    /// A line for the summary of a run, if the suite has another engine by now than the name says.
    pub fn note_if_moved(self) -> Option<String> {
        let words = debian::program(&self.root().ok()?, "usr/sbin/dockerd").ok()?;
        let (loader, arguments) = words.split_first()?;
        self.note(&run(Command::new(loader).args(arguments).arg("--version")).ok()?)
    }

    /// `said`: by `dockerd --version`.
    fn note(self, said: &str) -> Option<String> {
        let Version { name, suite, .. } = self;
        let number = name.split('-').nth(1)?;
        (!said.contains(&format!("version {number}."))).then(|| {
            format!(
                "NOTE {name}: this lane does not test {number}: Debian {suite} now has {said}. \
                 Rename it in tests/src/versions.rs and correct the engines in docs/hosts.md"
            )
        })
    }

    /// The directory with it; made on first use, within a minute.
    ///
    /// # Errors
    /// Its packages cannot be had, or they move and [`STABLE_ONLY`] is set.
    pub fn root(self) -> Result<PathBuf> {
        ensure!(
            !self.is_moving() || std::env::var_os(STABLE_ONLY).is_none(),
            "{} comes from a Debian suite that moves: move this test to a lane of --full",
            self.name
        );
        cached("engines", self.suite, |root| {
            fetch(self.suite, root).with_context(|| format!("{} from Debian {}", self.name, self.suite))
        })
    }
}

/// The packages, with what their scripts would do.
fn fetch(suite: &str, root: &Path) -> Result<()> {
    debian::unpack(suite, &PACKAGES, root)?;
    // Packages of older suites still have files beside /usr; hosts see /usr alone.
    for directory in ["bin", "sbin", "lib", "lib64"] {
        let (beside, inside) = (root.join(directory), root.join("usr").join(directory));
        if beside.is_dir() && !beside.is_symlink() {
            fs::create_dir_all(&inside)?;
            run(Command::new("cp").arg("--archive").arg(beside.join(".")).arg(&inside))?;
        }
    }
    // What the package's own script would do.
    for name in
        ["iptables", "iptables-save", "iptables-restore", "ip6tables", "ip6tables-save", "ip6tables-restore"]
    {
        let link = root.join("usr/sbin").join(name);
        drop(fs::remove_file(&link));
        std::os::unix::fs::symlink("xtables-nft-multi", link)?;
    }
    if !root.join("usr/sbin/dockerd").exists() {
        bail!("{suite} has no dockerd");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_engine_that_is_not_of_its_name_is_noted() {
        for name in ["docker-28.5", "docker-28.5-containerd"] {
            let version = Version { name, ..ALL[2] };
            assert_eq!(version.note("Docker version 28.5.2+dfsg4, build 3ef3c07"), None);
            let note = version.note("Docker version 29.1.3+dfsg1, build 1a2b3c4").expect("it has moved");
            assert!(note.starts_with(&format!("NOTE {name}: ")) && note.contains("29.1.3"), "{note}");
        }
    }
}
