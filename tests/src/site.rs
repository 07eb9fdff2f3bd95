//! An administrator's site: hosts with systemd and sshd, and an `orchctl` on the first of them that reaches the others by ssh.
//!
//! What [`Cluster`](crate::cluster::Cluster) does with processes of its own, systemd does here, as on the machines of users.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::binaries::{Binaries, workspace};
use crate::cluster::boot::set_managers;
use crate::cluster::ctl::Said;
use crate::command::{cached, cargo, finish, finish_with, run};
use crate::hosts::{Host, Lab, Plan, system};
use crate::process::Process;
use crate::wait;

/// For what takes seconds on an idle machine.
pub const PATIENCE: Duration = Duration::from_secs(90);

/// Argument: a directory with programs and units. As docs/cluster.md tells it.
const MANAGER: &str = r#"
set -eu
install "$1/orch-manager" "$1/orchctl" /usr/bin/
install -m 644 "$1/orch-manager.service" /etc/systemd/system/
install -D -m 644 "$1/orch-manager.sysusers" /usr/lib/sysusers.d/orch-manager.conf
systemd-sysusers
systemctl daemon-reload
"#;

/// Arguments: the same, and the managers. Reads the join token from standard input.
const AGENT: &str = r#"
set -eu
install "$1/orch-agent" /usr/bin/
install -m 644 "$1/orch-agent.service" /etc/systemd/system/
install -D -m 644 "$1/orch-agent.sysusers" /usr/lib/sysusers.d/orch-agent.conf
systemd-sysusers
systemctl daemon-reload
orch-agent join --manager "$2" --token-file -
systemctl enable --now orch-agent
"#;

/// The release before this one, and its commit.
pub const PREVIOUS: (&str, &str) = ("0.3.0", "fda9306512365622e1e894ffcc4f48df3fa12378");

/// Arguments: the repository, and a commit. Extracts the commit into `sources`. A shallow clone
/// fetches the commit first.
const CHECK_OUT: &str = r#"
git -C "$1" cat-file -e "$2" || git -C "$1" fetch origin "$2"
git -C "$1" archive --prefix=sources/ "$2" | tar -x
"#;

/// Its kernel is the machine's and goes on: what a reboot changes for others is another boot id, and daemons that start anew.
const REBOOTS: &str = r#"
set -eu
cat /proc/sys/kernel/random/uuid > /run/boot-id
mount --bind /run/boot-id /proc/sys/kernel/random/boot_id
[ ! -e /usr/bin/systemctl.real ] || exit 0
mv /usr/bin/systemctl /usr/bin/systemctl.real
cat > /usr/bin/systemctl <<'END'
#!/bin/sh
[ "$1" = reboot ] || exec systemctl.real "$@"
rm -f /run/reboot-required
cat /proc/sys/kernel/random/uuid > /run/boot-id
for daemon in orch-manager orch-agent; do
  if systemctl.real is-active --quiet $daemon; then systemctl.real restart $daemon; fi
done
END
chmod 755 /usr/bin/systemctl
"#;

/// What lies beside the programs of a release.
const UNITS: [&str; 4] =
    ["orch-manager.service", "orch-manager.sysusers", "orch-agent.service", "orch-agent.sysusers"];

/// The hosts, and the admin's context.
#[derive(Debug)]
pub struct Site {
    // Order matters: daemons end before their hosts.
    sshds: Mutex<Vec<Process>>,
    lab: Lab,
    config: PathBuf,
}

impl Site {
    /// Boots so many hosts, which know each other's names and let the first one in. With `disks`, what is installed survives their power.
    ///
    /// # Errors
    /// systemd or sshd does not come up on one of them.
    pub fn boot(hosts: usize, disks: bool) -> Result<Site> {
        let lab = Lab::with(Plan { hosts, engines: 0, versions: &[] })?;
        let site = Site { sshds: Mutex::default(), config: lab.dir().join("context.toml"), lab };
        system::key(&site.file("key"))?;
        if disks {
            site.lab.hosts().iter().try_for_each(Host::keep_system)?;
        }
        site.all_at_once(Host::become_machine)?;
        site.serve_ssh()?;
        Ok(site)
    }

    /// Takes the power of all hosts at once, and gives it back. Engines are for the caller to start.
    ///
    /// # Errors
    /// One does not come up again.
    pub fn power_cut(&self) -> Result<()> {
        self.all_at_once(Host::power_off)?;
        self.sshds().clear();
        self.all_at_once(Host::boot_machine)?;
        self.serve_ssh()
    }

    fn all_at_once(&self, act: fn(&Host) -> Result<()>) -> Result<()> {
        std::thread::scope(|scope| {
            let acts: Vec<_> = self.lab.hosts().iter().map(|host| scope.spawn(move || act(host))).collect();
            acts.into_iter().try_for_each(|act| act.join().expect("a host does not panic"))
        })
    }

    /// Starts `sshd` on every host, and tells each how to reach them all.
    fn serve_ssh(&self) -> Result<()> {
        let public = std::fs::read_to_string(self.file("key.pub"))?;
        let (mut known, mut config) = (String::new(), String::new());
        for host in self.lab.hosts() {
            self.sshds().push(host.serve_ssh(public.trim())?);
            known += &host.known_as()?;
            config += &format!("Host {}\n  HostName {}\n", host.name(), host.address());
        }
        let [key, known_hosts] = ["key", "known_hosts"].map(|file| self.file(file).display().to_string());
        std::fs::write(&known_hosts, known)?;
        config += &format!("Host *\n  IdentityFile {key}\n  UserKnownHostsFile {known_hosts}\n");
        std::fs::write(self.ssh_config(), config)?;
        let include = format!("Include {}\n", self.ssh_config().display());
        let script = "mkdir -p -m 700 /root/.ssh; cat > /root/.ssh/config";
        self.lab.hosts().iter().try_for_each(|host| self.sh(host, script, &[], &include).map(drop))
    }

    fn sshds(&self) -> std::sync::MutexGuard<'_, Vec<Process>> {
        self.sshds.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn file(&self, name: &str) -> PathBuf {
        self.lab.dir().join(name)
    }

    /// The hosts.
    pub fn lab(&self) -> &Lab {
        &self.lab
    }

    /// The admin's context.
    pub fn config(&self) -> &Path {
        &self.config
    }

    /// What `ssh -F` takes, on the hosts and on the switch.
    pub fn ssh_config(&self) -> PathBuf {
        self.file("ssh_config")
    }

    /// Makes managers of the first hosts, as docs/cluster.md tells it; waits until all of them vote.
    ///
    /// # Errors
    /// One does not come along.
    pub fn found(&self, programs: &Path, managers: usize) -> Result<()> {
        let hosts = &self.lab.hosts()[..managers];
        let addresses: Vec<String> = hosts.iter().map(|host| host.address().to_string()).collect();
        for (host, address) in hosts.iter().zip(&addresses) {
            self.sh(host, MANAGER, &[programs.to_str().context("UTF-8")?], "")?;
            if host.name() == hosts[0].name() {
                let config = self.config.to_str().context("UTF-8")?;
                self.sh(host, "orch-manager init --address $1 --context-out $2", &[address, config], "")?;
                self.sh(host, "systemctl enable --now orch-manager", &[], "")?;
            } else {
                self.join_manager(programs, &addresses[0], host)?;
            }
        }
        let all: Vec<String> = addresses.iter().map(|address| format!("{address}:7420")).collect();
        set_managers(&self.config, &all)?;
        self.wait_voters(programs, managers)
    }

    /// Makes a node of a host with an engine, by hand.
    ///
    /// # Errors
    /// It is refused.
    pub fn join_node(&self, programs: &Path, host: &Host) -> Result<()> {
        let token = self.ok(programs, &["token", "create", "--role", "agent", "--quiet"])?;
        let manager = format!("{}:7420", self.lab.host(0).address());
        self.sh(host, AGENT, &[programs.to_str().context("UTF-8")?, &manager], &token).map(drop)
    }

    /// Makes a host with the programs one more manager.
    ///
    /// # Errors
    /// It is refused.
    pub fn join_manager(&self, programs: &Path, first: &str, host: &Host) -> Result<()> {
        let token = self.ok(programs, &["token", "create", "--role", "manager", "--quiet"])?;
        let join = "orch-manager join --manager $1 --address $2 --token-file - && systemctl enable --now orch-manager";
        self.sh(host, join, &[first, &host.address().to_string()], &token).map(drop)
    }

    /// Waits until exactly so many managers vote.
    ///
    /// # Errors
    /// Not in time; with what they wrote last.
    pub fn wait_voters(&self, programs: &Path, count: usize) -> Result<()> {
        let vote = || {
            let said = self.say(programs, &["manager", "ls", "--json"]).ok()?;
            let members: Value = serde_json::from_str(&said.out).ok()?;
            let voters =
                members.as_array()?.iter().filter(|one| one["voter"] == true && one["reachable"] == true);
            (voters.count() == count).then_some(())
        };
        let waited = wait::until(&format!("{count} managers to vote"), PATIENCE, vote);
        waited.with_context(|| self.last_words())
    }

    /// Gives a host a boot id of its own, and a `systemctl reboot` that others take for one.
    ///
    /// # Errors
    /// The host is off.
    pub fn let_reboot(&self, host: &Host) -> Result<()> {
        self.sh(host, REBOOTS, &[], "").map(drop)
    }

    /// Runs a script in a host's own shell; what it printed.
    ///
    /// # Errors
    /// It fails; with both outputs.
    pub fn sh(&self, host: &Host, script: &str, arguments: &[&str], input: &str) -> Result<String> {
        let mut command = host.command("sh");
        command.args(["-c", script, "sh"]).args(arguments);
        let said = Said::from(finish_with(&mut command, input)?);
        ensure!(said.code == 0, "{}: {script}\n{}", host.name(), said.all());
        Ok(said.out)
    }

    /// Runs the `orchctl` of a directory with programs, as the admin.
    ///
    /// # Errors
    /// It cannot be started.
    pub fn say(&self, programs: &Path, args: &[&str]) -> Result<Said> {
        let mut command = self.lab.host(0).command(programs.join("orchctl"));
        finish(command.args(args).env("ORCH_CONFIG", &self.config)).map(Said::from)
    }

    /// The same, which has to succeed; what it printed.
    ///
    /// # Errors
    /// It fails; with what the managers wrote last.
    pub fn ok(&self, programs: &Path, args: &[&str]) -> Result<String> {
        let said = self.say(programs, args)?;
        ensure!(said.code == 0, "orchctl {}\n{}\n{}", args.join(" "), said.all(), self.last_words());
        Ok(said.out)
    }

    /// The same with `--json`.
    ///
    /// # Errors
    /// As [`Site::ok`].
    pub fn json(&self, programs: &Path, args: &[&str]) -> Result<Value> {
        Ok(serde_json::from_str(&self.ok(programs, &[args, &["--json"]].concat())?)?)
    }

    /// What the daemons wrote last.
    pub fn last_words(&self) -> String {
        let journal =
            ["-c", "hostname; journalctl --unit orch-manager --unit orch-agent --output cat --lines 40"];
        let said = |host: &Host| finish(host.command("sh").args(journal)).map(|said| Said::from(said).all());
        self.lab.hosts().iter().filter_map(|host| said(host).ok()).collect()
    }

    /// Versions of all managers, and of the nodes by name.
    ///
    /// # Errors
    /// As [`Site::ok`].
    pub fn versions(&self, programs: &Path) -> Result<(Vec<String>, Vec<String>)> {
        let texts = |list: Value, version: &str| {
            let text = |one: &Value| one.pointer(version).and_then(Value::as_str).map(str::to_owned);
            let texts: Option<Vec<String>> = list.as_array()?.iter().map(text).collect();
            texts.map(|mut texts| {
                texts.sort();
                texts
            })
        };
        let members = texts(self.json(programs, &["manager", "ls"])?, "/member/version");
        let nodes = texts(self.json(programs, &["node", "ls"])?, "/node/facts/agent");
        members.zip(nodes).context("a member or node without a version")
    }

    /// Every container of these hosts' engines, with the time at which it was started.
    ///
    /// # Errors
    /// An engine does not answer.
    pub fn containers(&self, hosts: &[Host]) -> Result<Vec<String>> {
        let mut started = Vec::new();
        for engine in hosts.iter().map(Host::engine) {
            for id in engine.lines(&["ps", "--quiet", "--no-trunc"])? {
                started.push(format!("{id} {}", engine.inspect(&id, "{{.State.StartedAt}}")?));
            }
        }
        Ok(started)
    }
}

/// The workspace's version, with another last digit.
pub fn version(later: u8) -> String {
    let own = env!("CARGO_PKG_VERSION");
    let (rest, last) = own.split_at(own.len() - 1);
    let last: u8 = last.parse().expect("a release's version");
    format!("{rest}{}", (last + later) % 10)
}

/// Puts the programs and units into a directory, as a release of [`version(later)`](version) would have them.
///
/// # Errors
/// The disk is full.
pub fn release(built: &Binaries, dir: &Path, later: u8) -> Result<PathBuf> {
    let release = dir.join(version(later));
    std::fs::create_dir_all(&release)?;
    for program in [&built.manager, &built.agent, &built.ctl] {
        let to = release.join(program.file_name().context("a name")?);
        run(Command::new("strip").arg("-o").arg(&to).arg(program))?;
        let change = format!("s/{}/{}/g", version(0).replace('.', r"\."), version(later));
        if later > 0 {
            run(Command::new("sed").env("LC_ALL", "C").args(["-i", &change]).arg(&to))?;
        }
    }
    for unit in UNITS {
        std::fs::copy(workspace().join("deploy/systemd").join(unit), release.join(unit))?;
    }
    Ok(release)
}

/// Puts the real programs and units of the [`PREVIOUS`] release into a directory. They are compiled
/// from the repository's history, without optimisation, once per machine.
///
/// # Errors
/// The sources have no git history, or the release does not compile.
pub fn previous_release(dir: &Path) -> Result<PathBuf> {
    let (previous, commit) = PREVIOUS;
    ensure!(
        version(0) != previous,
        "the workspace still has version {previous}; raise it to test an upgrade"
    );
    let built = cached("releases", commit, compile_previous_release)?;
    let release = dir.join(previous);
    run(Command::new("cp").arg("--recursive").arg(built).arg(&release))?;
    Ok(release)
}

fn compile_previous_release(into: &Path) -> Result<()> {
    let (version, commit) = PREVIOUS;
    let mut check_out = Command::new("sh");
    run(check_out.args(["-ec", CHECK_OUT, "sh"]).arg(workspace()).arg(commit).current_dir(into))
        .with_context(|| {
            format!(
                "release {version} (commit {commit}) not found in the git history; \
                 run the upgrade scenario from a clone, not from a source archive"
            )
        })?;
    println!("compiling Orch {version}, once per machine; this takes several minutes");
    let sources = into.join("sources");
    let build = "build --locked --target-dir target -p orchestrator -p agent -p cli";
    run(cargo().args(build.split(' ')).env("CARGO_INCREMENTAL", "0").current_dir(&sources))?;
    for program in ["orch-manager", "orch-agent", "orchctl"] {
        let built = sources.join("target/debug").join(program);
        run(Command::new("strip").arg("-o").arg(into.join(program)).arg(built))?;
    }
    for unit in UNITS {
        std::fs::copy(sources.join("deploy/systemd").join(unit), into.join(unit))?;
    }
    Ok(std::fs::remove_dir_all(sources)?)
}
