//! The daemons' programs on a host: what is there, how others take their place, and the way back.
//!
//! The files of before stay beside the new ones, as `*.before`, until the managers have seen the new daemon at work. Nothing of the old
//! program is touched before the new one has answered on that host.

use std::path::{Path, PathBuf};

use semver::Version;

use crate::{
    exit::Failure,
    ssh::{Host, Input},
};

/// A daemon, as its program, its unit and its package are called.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Daemon {
    /// On nodes.
    Agent,
    /// On managers.
    Manager,
}

impl Daemon {
    /// Its name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Agent => "orch-agent",
            Self::Manager => "orch-manager",
        }
    }

    /// What lies beside its program: content, and where it goes.
    fn files(self) -> [(&'static str, &'static str); 2] {
        match self {
            Self::Agent => [
                (
                    include_str!("../../../../deploy/systemd/orch-agent.service"),
                    "/etc/systemd/system/orch-agent.service",
                ),
                (
                    include_str!("../../../../deploy/systemd/orch-agent.sysusers"),
                    "/usr/lib/sysusers.d/orch-agent.conf",
                ),
            ],
            Self::Manager => [
                (
                    include_str!("../../../../deploy/systemd/orch-manager.service"),
                    "/etc/systemd/system/orch-manager.service",
                ),
                (
                    include_str!("../../../../deploy/systemd/orch-manager.sysusers"),
                    "/usr/lib/sysusers.d/orch-manager.conf",
                ),
            ],
        }
    }
}

/// Goes before a script, which then waits for another one that has lost its connection and goes on.
/// Else that one could install a program after the way back has been taken. It waits twice as long
/// as [`PATIENTLY`]; a host without util-linux's `flock` goes on at once.
const IN_TURN: &str = r#"
(umask 077; : >>/run/orchctl.lock)
exec 9>>/run/orchctl.lock
flock --timeout 600 --conflict-exit-code 75 9 2>/dev/null
if [ $? = 75 ]; then
  echo "an earlier command of orchctl still runs there; this shows which: fuser -v /run/orchctl.lock" >&2
  exit 1
fi
"#;

/// Goes before a script that calls `patiently COMMAND…`, which waits five minutes for the lock that
/// automatic updates hold. dpkg and `apt-get update` never wait, rpm only in a terminal.
pub const PATIENTLY: &str = r#"
patiently() {
  tries=0
  until said=$(LC_ALL=C DEBIAN_FRONTEND=noninteractive "$@" 2>&1); do
    tries=$((tries + 1))
    case $said in
      *"locked by another process"* | *"Could not get lock"* | *"transaction lock"*"temporarily unavailable"*)
        [ $tries -gt 150 ] || { sleep 2; continue; } ;;
    esac
    printf '%s\n' "$said" >&2
    return 1
  done
}
"#;

/// Argument: the daemon. Prints `key=value`, and nothing of what is secret in an identity.
const LOOK: &str = r#"
echo "arch=$(uname -m)"
[ -d /run/systemd/system ] && echo "systemd=yes"
if command -v dockerd >/dev/null 2>&1 || [ -S /var/run/docker.sock ]; then echo "engine=yes"; fi
if [ -s /var/lib/dpkg/status ]; then echo "packages=deb"; elif command -v rpm >/dev/null 2>&1; then echo "packages=rpm"; fi
if [ -x "/usr/bin/$1" ]; then
  echo "version=$("/usr/bin/$1" --version 2>/dev/null | cut -d' ' -f2)"
  if dpkg -S "/usr/bin/$1" >/dev/null 2>&1 || rpm -qf "/usr/bin/$1" >/dev/null 2>&1; then echo "packaged=yes"; fi
fi
sed -n 's/^ *"\(node\|cluster\)": "\([^"]*\)".*/\1=\2/p' /var/lib/orch-agent/identity.json 2>/dev/null
sed -n 's/^member = "\{0,1\}\([^"]*\)"\{0,1\}$/member=\1/p' /var/lib/orch-manager/identity.toml 2>/dev/null | head -n 1
true
"#;

/// Arguments: the daemon, and a package or nothing. Where there was no program before, nothing is kept.
const SWAP: &str = r#"
set -eu
name=$1 package=${2:-}
if [ -z "$package" ]; then
  "/usr/bin/$name.next" --version >/dev/null || { echo "the new $name does not run there" >&2; exit 1; }
fi
own=/etc/systemd/system/$name.service
unit=$(systemctl show --property FragmentPath --value "$name.service" 2>/dev/null || true)
for file in "/usr/bin/$name" "/usr/lib/sysusers.d/$name.conf" "${unit:-$own}"; do
  if [ -f "$file" ]; then cp -pf "$file" "$file.before"; fi
done
if [ -n "$package" ]; then
  # The package has a unit of its own, which this one would hide.
  rm -f "$own"
  case $package in
    *.deb) patiently dpkg --force-confold --install "$package" ;;
    *) patiently rpm --upgrade --replacepkgs "$package" ;;
  esac
  rm -f "$package"
else
  for file in "/usr/bin/$name" "/usr/lib/sysusers.d/$name.conf" "$own"; do mv -f "$file.next" "$file"; done
fi
systemd-sysusers "/usr/lib/sysusers.d/$name.conf" >&2
systemctl daemon-reload
"#;

/// Argument: the daemon. Both ends of a change: with `back` as the second one, the files of before are the daemon's again.
const SETTLE: &str = r#"
set -eu
name=$1 moved=
for file in "/usr/bin/$name" "/usr/lib/sysusers.d/$name.conf" "/etc/systemd/system/$name.service" \
  "/usr/lib/systemd/system/$name.service" "/lib/systemd/system/$name.service"; do
  rm -f "$file.next"
  [ -f "$file.before" ] || continue
  if [ "${2:-}" = back ]; then mv -f "$file.before" "$file"; moved=yes; else rm -f "$file.before"; fi
done
if [ -n "$moved" ]; then
  systemctl daemon-reload
  systemctl reset-failed "$name" 2>/dev/null || true
  systemctl restart "$name"
fi
"#;

/// Argument: the daemon.
const RESTART: &str = r#"
systemctl restart "$1" && exit
journalctl --unit "$1" --lines 8 --output cat --no-pager >&2
exit 1
"#;

/// Ends with 0 while the agent runs.
pub const AGENT_RUNS: &str = "systemctl is-active --quiet orch-agent";

/// Where a package lies until it is installed. Only root may write there: whoever can put a file in
/// its place has it installed.
const PACKAGE: &str = "/var/cache/orch-package";

/// What a host said of itself.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct Facts {
    /// As `uname -m` has it.
    pub arch: String,
    /// systemd runs there.
    pub systemd: bool,
    /// There is a Docker Engine.
    pub engine: bool,
    /// `deb` or `rpm`.
    pub packages: Option<String>,
    /// Of the daemon's program, if there is one.
    pub version: Option<String>,
    /// The program came with a package.
    pub packaged: bool,
    /// The id of the node that the host is.
    pub node: Option<String>,
    /// The id of that node's cluster.
    pub cluster: Option<String>,
    /// The id of the manager that the host is.
    pub member: Option<String>,
}

impl Facts {
    /// Asks a host.
    ///
    /// # Errors
    /// It cannot be asked.
    pub async fn of(host: &Host, daemon: Daemon) -> Result<Self, crate::ssh::Error> {
        Ok(Self::read(&host.run(&[IN_TURN, LOOK].concat(), &[daemon.name()]).await?))
    }

    fn read(text: &str) -> Self {
        let mut facts = Self::default();
        for (key, value) in text.lines().filter_map(|line| line.split_once('=')) {
            let value = value.trim();
            let said = || Some(value.to_owned()).filter(|value| !value.is_empty());
            match key {
                "arch" => value.clone_into(&mut facts.arch),
                "systemd" => facts.systemd = true,
                "engine" => facts.engine = true,
                "packages" => facts.packages = said(),
                "version" => facts.version = said(),
                "packaged" => facts.packaged = true,
                "node" => facts.node = said(),
                "cluster" => facts.cluster = said(),
                "member" => facts.member = said(),
                _ => {}
            }
        }
        facts
    }
}

/// Where the programs come from.
#[derive(Debug)]
pub struct Programs {
    directory: PathBuf,
    are_packages: bool,
}

impl Programs {
    /// Those of a directory with packages, or else those beside this program.
    ///
    /// # Errors
    /// This program does not know where it lies.
    pub fn new(packages: Option<&Path>) -> Result<Self, Failure> {
        if let Some(directory) = packages {
            return Ok(Self { directory: directory.to_owned(), are_packages: true });
        }
        let own = std::env::current_exe().ok().and_then(|path| path.parent().map(Path::to_owned));
        let directory = own.ok_or_else(|| {
            Failure::error("cannot tell where orchctl lies, and the other programs with it: give --packages")
        })?;
        Ok(Self { directory, are_packages: false })
    }

    /// The version of a daemon's program.
    ///
    /// # Errors
    /// There is none, or it does not run here.
    pub fn version(&self, daemon: Daemon) -> Result<Version, Failure> {
        if self.are_packages {
            let newest = self.packages(daemon)?.into_iter().map(|(version, ..)| version).max();
            return newest.ok_or_else(|| self.missing(daemon, "package"));
        }
        let program = self.directory.join(daemon.name());
        let output = std::process::Command::new(&program).arg("--version").output();
        let output = output.map_err(|_| self.missing(daemon, "program"))?;
        let text = String::from_utf8_lossy(&output.stdout);
        let version = text.trim().rsplit(' ').next().and_then(|word| Version::parse(word).ok());
        version
            .ok_or_else(|| Failure::error(format!("{} --version does not say a version", program.display())))
    }

    /// Copies a daemon's program to a host, for [`install`]. Returns where it lies, if it is a
    /// package.
    ///
    /// # Errors
    /// The host is of another kind than the programs, or something fails there; the old program is as it was.
    pub async fn upload(
        &self,
        host: &Host,
        daemon: Daemon,
        facts: &Facts,
    ) -> Result<Option<String>, Failure> {
        if self.are_packages {
            let package = self.package(daemon, facts)?;
            let extension = package.extension().unwrap_or_default().to_string_lossy().into_owned();
            let to = format!("{PACKAGE}-{}.{extension}", daemon.name());
            host.put(Input::File(&package), &to, "600").await?;
            return Ok(Some(to));
        }
        if facts.packaged {
            return Err(Failure::error(format!(
                "{} came with a package there: give --packages DIR with the new one",
                daemon.name()
            )));
        }
        if facts.arch != std::env::consts::ARCH {
            return Err(Failure::error(format!(
                "its architecture is {}, and the programs beside orchctl are for {}: give --packages DIR with packages for it",
                facts.arch,
                std::env::consts::ARCH
            )));
        }
        let program = self.directory.join(daemon.name());
        host.put(Input::File(&program), &format!("/usr/bin/{}.next", daemon.name()), "755").await?;
        for (content, to) in daemon.files() {
            host.put(Input::Bytes(content.as_bytes()), &format!("{to}.next"), "644").await?;
        }
        Ok(None)
    }

    fn missing(&self, daemon: Daemon, what: &str) -> Failure {
        Failure::error(format!("there is no {what} {} in {}", daemon.name(), self.directory.display()))
    }

    /// The newest package that fits a host.
    fn package(&self, daemon: Daemon, facts: &Facts) -> Result<PathBuf, Failure> {
        let Some(format) = &facts.packages else {
            return Err(Failure::error("it knows neither .deb nor .rpm packages: leave out --packages"));
        };
        let fits = |arch: &str| match facts.arch.as_str() {
            "x86_64" => ["amd64", "x86_64"].contains(&arch),
            "aarch64" => ["arm64", "aarch64"].contains(&arch),
            other => arch == other,
        };
        let packages = self.packages(daemon)?.into_iter();
        let fitting = packages.filter(|(_, arch, path)| {
            fits(arch) && path.extension().is_some_and(|extension| extension == format.as_str())
        });
        let newest = fitting.max_by(|one, other| one.0.cmp(&other.0)).map(|(.., path)| path);
        newest.ok_or_else(|| self.missing(daemon, &format!(".{format} for {} of", facts.arch)))
    }

    /// Packages of a daemon: version, architecture, file.
    fn packages(&self, daemon: Daemon) -> Result<Vec<(Version, String, PathBuf)>, Failure> {
        let unreadable = |error: std::io::Error| Failure::file("read", &self.directory, &error);
        let mut found = Vec::new();
        for entry in std::fs::read_dir(&self.directory).map_err(unreadable)? {
            let entry = entry.map_err(unreadable)?;
            if let Some((version, arch)) = parse_package(daemon, &entry.file_name().to_string_lossy()) {
                found.push((version, arch, entry.path()));
            }
        }
        Ok(found)
    }
}

/// `orch-agent_0.3.0_amd64.deb` and `orch-agent-0.3.0-1.x86_64.rpm`.
fn parse_package(daemon: Daemon, file: &str) -> Option<(Version, String)> {
    let rest = file.strip_prefix(daemon.name())?;
    let (version, arch) = match rest.strip_suffix(".deb") {
        Some(rest) => rest.strip_prefix('_')?.rsplit_once('_')?,
        None => rest.strip_suffix(".rpm")?.strip_prefix('-')?.rsplit_once('.')?,
    };
    // A package's own revision comes last; `~` is how packages write what precedes a release.
    let version = version.rsplit_once('-').map_or(version, |(version, _)| version).replace('~', "-");
    Some((Version::parse(&version).ok()?, arch.to_owned()))
}

/// Puts what was [uploaded](Programs::upload) in place of the daemon's program, which is kept. The
/// daemon is not started.
///
/// # Errors
/// Something fails there.
pub async fn install(host: &Host, daemon: Daemon, package: Option<String>) -> Result<(), Failure> {
    let arguments = [daemon.name(), package.as_deref().unwrap_or_default()];
    host.run(&[IN_TURN, PATIENTLY, SWAP].concat(), &arguments).await?;
    Ok(())
}

/// Restarts a daemon and waits until it says that it is there.
///
/// # Errors
/// It does not come up, with the last lines that it wrote.
pub async fn restart(host: &Host, daemon: Daemon) -> Result<(), Failure> {
    host.run(RESTART, &[daemon.name()]).await?;
    Ok(())
}

/// Forgets the program of before.
///
/// # Errors
/// The host cannot be reached.
pub async fn keep(host: &Host, daemon: Daemon) -> Result<(), Failure> {
    host.run(&[IN_TURN, SETTLE].concat(), &[daemon.name()]).await?;
    Ok(())
}

/// Takes the program of before again, and restarts the daemon with it.
///
/// # Errors
/// The host cannot be reached, or that one does not start either.
pub async fn go_back(host: &Host, daemon: Daemon) -> Result<(), Failure> {
    host.run(&[IN_TURN, SETTLE].concat(), &[daemon.name(), "back"]).await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packages_are_known_by_their_names() {
        let named =
            |file| parse_package(Daemon::Agent, file).map(|(version, arch)| format!("{version} {arch}"));
        assert_eq!(named("orch-agent_0.3.0_amd64.deb").as_deref(), Some("0.3.0 amd64"));
        assert_eq!(named("orch-agent_0.3.0~rc1-1_arm64.deb").as_deref(), Some("0.3.0-rc1 arm64"));
        assert_eq!(named("orch-agent-0.3.0-1.x86_64.rpm").as_deref(), Some("0.3.0 x86_64"));
        assert_eq!(named("orch-manager_0.3.0_amd64.deb"), None);
        assert_eq!(named("orch-agent.txt"), None);
    }

    #[test]
    fn a_package_waits_where_no_user_can_replace_it() {
        assert!(!["/tmp", "/var/tmp", "/dev/shm"].iter().any(|open| Path::new(PACKAGE).starts_with(open)));
    }

    #[test]
    fn a_script_keeps_the_next_one_waiting_until_it_ends() {
        let dir = tempfile::tempdir().expect("a directory");
        let script = [IN_TURN, "flock --nonblock /run/orchctl.lock true || echo taken"].concat();
        let mut sh = std::process::Command::new("sh");
        let output = sh.args(["-c", &script.replace("/run/", "./")]).current_dir(&dir).output().expect("sh");
        assert_eq!((&*output.stdout, &*output.stderr), (&b"taken\n"[..], &b""[..]));
    }

    #[test]
    fn a_script_does_not_wait_for_ever_for_one_that_hangs() {
        let dir = tempfile::tempdir().expect("a directory");
        let script = ["exec 8>>/run/orchctl.lock; flock 8", IN_TURN, "echo ran"].concat();
        let script = script.replace("/run/", "./").replace("--timeout 600", "--timeout 0");
        let mut sh = std::process::Command::new("timeout");
        let output = sh.args(["10", "sh", "-c", &script]).current_dir(&dir).output().expect("sh");
        assert_eq!((output.status.code(), &*output.stdout), (Some(1), &b""[..]), "{output:?}");
    }

    #[test]
    fn a_host_says_what_it_has_and_the_rest_is_absent() {
        let facts = Facts::read("arch=x86_64\nengine=yes\npackages=deb\nversion=\nnode=n1\n");
        assert!(facts.engine && !facts.systemd && !facts.packaged);
        assert_eq!((facts.version, facts.node.as_deref()), (None, Some("n1")));
    }
}
