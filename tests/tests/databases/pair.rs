//! Two hosts that run a script of deploy/databases the way its Compose file does.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::Duration;

use tests::binaries::workspace;
use tests::command::{finish, run};
use tests::hosts::{Host, Lab, Plan};
use tests::process::{Process, tail};
use tests::require::{Need, can_run};
use tests::wait;

use crate::version::{self, Database, Version};

pub const PATIENCE: Duration = Duration::from_secs(180);
const PASSWORD: &str = "a password";

/// Gives a host's next container its mounts. Arguments: the root directory, the volume, the script,
/// the primary's address and the password.
const MOUNT: &str = r#"
mkdir -p "$2"
mount --bind "$2" "$1/data"
mount --rbind /dev "$1/dev"
mount -t proc proc "$1/proc"
mount -t tmpfs tmpfs "$1/tmp"
mount -t tmpfs tmpfs "$1/run"
umask 022
mkdir "$1/run/secrets"
cat "$3" >"$1/run/database.sh"
printf '127.0.0.1 localhost\n%s primary\n' "$4" >"$1/run/hosts"
printf %s "$5" >"$1/run/secrets/db-password"
"#;

pub struct Pair {
    lab: Lab,
    root: PathBuf,
    pub database: Database,
}

/// A running script.
pub struct Server<'a> {
    pair: &'a Pair,
    pub host: &'a Host,
    pub process: Process,
}

impl Pair {
    /// `None` where the test cannot run.
    pub fn new(version: Version) -> Option<Pair> {
        let mut needs = vec![Need::Root, Need::Network];
        needs.extend(version.conda_package.map(|_| Need::Conda));
        can_run(&format!("databases: {}", version.name), &needs).then(|| Pair {
            root: version.root().expect("the database's packages"),
            lab: Lab::with(Plan { hosts: 2, engines: 0, versions: &[] }).expect("two hosts"),
            database: version.database,
        })
    }

    /// Starts both servers, with an empty table `stored`.
    pub fn start_both(&self) -> (Server<'_>, Server<'_>) {
        let primary = self.start_primary().ready();
        let secondary = self.start_secondary().ready();
        primary.sql("CREATE TABLE stored (number int PRIMARY KEY)");
        (primary, secondary)
    }

    pub fn start_primary(&self) -> Server<'_> {
        self.start(self.lab.host(0), "primary")
    }

    pub fn start_secondary(&self) -> Server<'_> {
        self.start(self.lab.host(1), "secondary")
    }

    /// Takes the steps of a failover, and returns the new primary.
    pub fn fail_over<'a>(&'a self, primary: Server<'a>, secondary: Server<'a>) -> Server<'a> {
        primary.host.power_off().expect("the primary's host stops");
        let secondary = secondary.ready();
        run(&mut secondary.script("complete")).expect("the failover hook succeeds");
        let host = secondary.host;
        secondary.stop();
        self.start(host, "primary").ready()
    }

    fn start<'a>(&'a self, host: &'a Host, role: &str) -> Server<'a> {
        let (script, options): (_, &[&str]) = match self.database {
            Database::MariaDb => ("mariadb.sh", &["--innodb-log-file-size=8M"]),
            Database::Postgres => ("postgres.sh", &["-c", "wal_keep_size=16MB"]),
        };
        let mut mount = host.command("sh");
        mount.args(["-ec", MOUNT, "sh"]).arg(&self.root).arg(volume(host));
        mount.arg(workspace().join("deploy/databases").join(script));
        run(mount.args([&self.lab.host(0).address().to_string(), PASSWORD])).expect("the mounts");
        let mut command = self.command(host, &["sh", "/run/database.sh", role]);
        command.args(options);
        Server { pair: self, host, process: host.spawn(role, command).expect("the script starts") }
    }

    fn command(&self, host: &Host, args: &[&str]) -> Command {
        let mut command = host.command("chroot");
        command.arg(&self.root).args(args).env("PATH", version::path()).env("LC_ALL", "C");
        command.envs([("MYSQL_PWD", PASSWORD), ("PGPASSWORD", PASSWORD)]).env_remove("TMPDIR");
        command
    }
}

/// The directory that the host's containers see as /data.
pub fn volume(host: &Host) -> PathBuf {
    host.disk().join("volume")
}

pub fn copy_directory(from: &Path, to: &Path) {
    run(Command::new("cp").arg("--archive").args([from, to])).expect("a copy");
}

impl Server<'_> {
    pub fn ready(self) -> Self {
        self.wait_until("the server to be ready", || self.is_ready());
        self
    }

    pub fn is_ready(&self) -> bool {
        run(&mut self.script("ready")).is_ok()
    }

    /// Stops the container: the script gets SIGTERM, then its other processes and its mounts go.
    pub fn stop(self) {
        self.process.terminate(PATIENCE).expect("the server stops");
        self.host.power_off().and_then(|()| self.host.power_on()).expect("the host restarts");
    }

    /// Runs a statement that has to succeed, and returns its output.
    pub fn sql(&self, statement: &str) -> String {
        run(&mut self.client(statement)).unwrap_or_else(|error| panic!("{error:#}\n{}", self.last_lines()))
    }

    pub fn try_sql(&self, statement: &str) -> Output {
        finish(&mut self.client(statement)).expect("the client starts")
    }

    pub fn rows(&self) -> Vec<u32> {
        let numbers = self.sql("SELECT number FROM stored ORDER BY number");
        numbers.lines().map(|number| number.parse().expect("a number")).collect()
    }

    /// Starts a client in the background.
    pub fn spawn_sql(&self, name: &str, statement: &str) -> Process {
        self.host.spawn(name, self.client(statement)).expect("the client starts")
    }

    /// Waits until `count` sessions are committing, and returns their ids, the oldest first.
    pub fn waiting_commits(&self, count: usize) -> Vec<String> {
        let query = match self.pair.database {
            Database::MariaDb => {
                "SELECT id FROM information_schema.processlist \
                 WHERE state = 'Commit' OR state LIKE 'Waiting for semi-sync ACK%' ORDER BY id"
            }
            Database::Postgres => {
                "SELECT pid FROM pg_stat_activity WHERE wait_event = 'SyncRep' ORDER BY backend_start"
            }
        };
        let ids = || self.sql(query).lines().map(str::to_owned).collect::<Vec<_>>();
        self.wait_until(&format!("{count} waiting commits"), || ids().len() == count);
        ids()
    }

    pub fn wait_until(&self, what: &str, mut condition: impl FnMut() -> bool) {
        let is_over = || (condition() || self.process.exited().is_some()).then_some(());
        let waited = wait::until_every(Duration::from_millis(500), what, PATIENCE, is_over);
        assert!(waited.is_ok() && self.process.exited().is_none(), "{what}:\n{}", self.last_lines());
    }

    fn client(&self, statement: &str) -> Command {
        let client = match self.pair.database {
            Database::MariaDb => "mariadb --no-defaults -uroot -S /tmp/mariadb.sock -N app -e",
            Database::Postgres => "psql -XAtq -h /tmp -U postgres -v ON_ERROR_STOP=1 app -c",
        };
        self.pair.command(self.host, &client.split(' ').chain([statement]).collect::<Vec<_>>())
    }

    fn script(&self, action: &str) -> Command {
        self.pair.command(self.host, &["sh", "/run/database.sh", action])
    }

    fn last_lines(&self) -> String {
        tail(&self.process.log_text(), 30)
    }
}
