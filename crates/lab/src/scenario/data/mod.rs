//! `scenario data`: real databases are backed up, moved and hurt while somebody writes numbered rows.
//! What counts is rows that were acknowledged and are not there, beyond those that a failover
//! announces; the time with two primaries; and how long nobody could write.

mod contents;
pub(super) mod image;
mod pair;
mod single;

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::Args;
use tests::cluster::{Cluster, Node, Plan};
use tests::hosts::{Host, switch::Direction};
use tests::{command, packages};

use super::events::{Choice, Cost, Event, Figure, play};
use super::writer::Writer;
use pair::Fault;

/// For whatever has to come back by itself.
const RECOVERY: Duration = Duration::from_secs(240);
const PASSWORD: &str = "a secret of the site";
/// Numbers that one writer may use.
const NUMBERS: usize = 100_000;

/// Options of `scenario data`.
#[derive(Args, Debug, Clone)]
pub struct Options {
    #[command(flatten)]
    choice: Choice,
    /// Only this database; the short form has MariaDB
    #[arg(long, value_parser = ["mariadb", "postgres"])]
    database: Option<String>,
    /// How often each database lives through the events
    #[arg(long, default_value_t = 1)]
    repeat: usize,
}

/// How one talks to a database; a service and its volume have its name.
struct Database {
    name: &'static str,
    directory: &'static str,
    /// Runs a statement in the container.
    ask: &'static str,
    port: &'static str,
    /// Runs a statement at that port of an address.
    ask_remote: &'static str,
    /// Adds 5 GB of random bytes to the table.
    fill: &'static str,
    /// As the page has them.
    hook: &'static str,
    reads: &'static [&'static str],
    verify: &'static str,
    contents: contents::Contents,
}

const MARIADB: Database = Database {
    name: "mariadb",
    directory: "/var/lib/mysql",
    ask: r#"exec mariadb -p"$(cat /run/secrets/db-password)" --skip-column-names app --execute "$0""#,
    port: "3306",
    ask_remote: r#"exec mariadb --no-defaults -u root -h "$1" --skip-column-names app --execute "$0""#,
    fill: "insert into stored select cast(seq as signed) - 2000000, \
        concat(random_bytes(1000), random_bytes(1000), random_bytes(1000)) from seq_1_to_1600000",
    hook: r#"exec mariadb-dump --single-transaction -A --routines --events --flush-privileges -p"$(cat /run/secrets/db-password)""#,
    reads: &[
        r#"exec mariadb -p"$(cat /run/secrets/db-password)""#,
        r#"export MYSQL_PWD="$(cat /run/secrets/db-password)"
until mariadb-admin -h 127.0.0.1 ping; do sleep 1; done >&2
{ echo "CREATE TEMPORARY TABLE mysql.own SELECT * FROM mysql.global_priv WHERE User IN ('root', 'healthcheck');"
  cat
  echo "REPLACE mysql.global_priv SELECT * FROM mysql.own; FLUSH PRIVILEGES;"
} | mariadb"#,
    ],
    verify: r#"export MYSQL_PWD="$(cat /run/secrets/db-password)"
  until mariadb-admin -h 127.0.0.1 ping; do sleep 1; done >&2
  mariadb && mariadb -N -e "SELECT count(*) FROM app.stored""#,
    contents: contents::MARIADB,
};
const POSTGRES: Database = Database {
    name: "postgres",
    directory: "/var/lib/postgresql/data",
    ask: r#"exec psql --quiet -U postgres --no-align --tuples-only app --command "$0""#,
    port: "5432",
    ask_remote: r#"exec /usr/lib/postgresql/15/bin/psql -q -U postgres -h "$1" -At app --command "$0""#,
    fill: "insert into stored select n, pg_read_binary_file('/dev/urandom', 0, 1950) \
        from generate_series(-2500000, -1) n; commit; checkpoint",
    hook: "exec pg_dump --clean --if-exists -U postgres app",
    reads: &["exec psql -q -1 -v ON_ERROR_STOP=1 -U postgres app"],
    verify: r#"until pg_isready -h 127.0.0.1; do sleep 1; done >&2
  psql -q -1 -v ON_ERROR_STOP=1 -U postgres app >&2 &&
  psql -U postgres -At -c "SELECT count(*) FROM stored" app"#,
    contents: contents::POSTGRES,
};

const fn event(name: &'static str, short: bool, act: fn(&Stage) -> Result<Vec<Figure>>) -> Event<Stage> {
    Event { name, short, lost: Some(0), act }
}

const DEAF: Fault = Fault::Cut(Some(Direction::ToHost));
const MUTE: Fault = Fault::Cut(Some(Direction::FromHost));

const EVENTS: [Event<Stage>; 14] = [
    event("table dropped", true, Stage::drop_table),
    event("moved", true, Stage::relocate),
    event("full disks", false, Stage::fill_disks),
    event("node lost, with a backup", false, Stage::lose_node),
    event("5 GB", false, Stage::large),
    event("pair: table dropped", true, Stage::drop_table_of_pair),
    event("pair: unusual contents", false, Stage::keep_contents),
    event("pair: new password", false, Stage::change_password),
    event("pair: primary's agent paused", true, |stage| stage.fail_over("primary", Fault::AgentPaused)),
    event("pair: primary's power cut", false, |stage| stage.fail_over("primary", Fault::PowerCut)),
    event("pair: primary cut off", false, |stage| stage.fail_over("primary", Fault::Cut(None))),
    event("pair: primary hears nothing", false, |stage| stage.fail_over("primary", DEAF)),
    event("pair: primary is not heard", false, |stage| stage.fail_over("primary", MUTE)),
    event("pair: secondary's power cut", false, |stage| stage.fail_over("secondary", Fault::PowerCut)),
];

struct Stage {
    cluster: Cluster,
    database: &'static Database,
    /// See [`image::directory`].
    images: PathBuf,
    writers: Cell<usize>,
    /// All rows that the pair has acknowledged.
    written: RefCell<Vec<usize>>,
    /// Acknowledged rows that the present event has looked for, and those that are not there.
    rows: Cell<(usize, usize)>,
}

/// Runs every event and prints what it cost.
///
/// # Errors
/// It cannot be set up, or something does not come back.
pub fn run(options: &Options) -> Result<ExitCode> {
    packages::ensure(&packages::BACKUPS)?;
    let (images, mut missed) = (image::directory()?, 0);
    let only = options.database.as_deref().or(options.choice.short.then_some(MARIADB.name));
    for database in [&MARIADB, &POSTGRES].into_iter().filter(|it| only.is_none_or(|only| only == it.name)) {
        println!("{}", database.name);
        let stage = Stage::new(database, &images, !options.choice.debug)?;
        for _ in 0..options.repeat {
            missed += play(&EVENTS, &options.choice, |event| {
                let figures = (event.act)(&stage).with_context(|| stage.state())?;
                let (stored, gone) = stage.rows.take();
                let sent = format!("{stored:>5} rows acknowledged {gone:>4} lost");
                Ok(Cost { sent, lost: Vec::new(), count: gone, figures })
            })?;
        }
    }
    Ok(if missed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

impl Stage {
    fn new(database: &'static Database, images: &Path, release: bool) -> Result<Stage> {
        let cluster = Cluster::start(Plan { release, ..Plan::lab(1, 3) })?;
        cluster.load(&images.join(image::ARCHIVE))?;
        command::run(Command::new("restic").arg("init").envs(repository(&cluster)))?;
        let variables = repository(&cluster).map(|(name, value)| format!("{name}={value}\n")).concat();
        for (name, value) in [("db-password", PASSWORD), ("volume-snapshots", &variables)] {
            let said = cluster.ctl().say_to(&["secret", "create", name, "-"], value);
            ensure!(said.code == 0, "{}", said.all());
        }
        cluster.ctl().ok(&["volume", "repository", "volume-snapshots"])?;
        let (writers, written, rows) = Default::default();
        Ok(Stage { cluster, database, images: images.to_owned(), writers, written, rows })
    }

    /// For the next writer. A row that was refused may be there: no number is used again.
    fn first_number(&self) -> usize {
        self.writers.replace(self.writers.get() + 1) * NUMBERS + 1
    }

    /// Notes how many acknowledged rows are among the numbers that a database has printed.
    fn note(&self, acknowledged: &[usize], found: &str) {
        self.rows.set((acknowledged.len(), missing(acknowledged, found)));
    }

    /// Removes the volumes with this in their names that no container has.
    fn remove_volumes(&self, part: &str) -> Result<()> {
        for engine in self.cluster.nodes().iter().map(Node::engine) {
            let unused = engine.lines(&["volume", "ls", "--quiet", "--filter", "dangling=true"])?;
            for name in unused.iter().filter(|name| name.contains(part)) {
                engine.docker(&["volume", "rm", name])?;
            }
        }
        Ok(())
    }

    /// What the cluster and the databases say, for whoever reads of a failure.
    fn state(&self) -> String {
        let say = |words: &[&str]| self.cluster.ctl().say(words).all();
        let services =
            ["", "-pair_primary", "-pair_secondary"].map(|end| format!("{}{end}", self.database.name));
        let logs = services.map(|service| say(&["logs", &service, "--tail", "15"]));
        [say(&["status"]), say(&["volume", "ls"]), logs.join("\n")].join("\n")
    }
}

/// What restic is told.
fn repository(cluster: &Cluster) -> [(&'static str, String); 2] {
    let place = cluster.dir().join("repository").display().to_string();
    [("RESTIC_REPOSITORY", place), ("RESTIC_PASSWORD", "another one".into())]
}

/// Ends a writer whose numbers began at `first`.
fn acknowledged(writer: Writer, first: usize) -> Vec<usize> {
    (first..)
        .zip(writer.writes())
        .filter(|(_, write)| write.answer.is_ok())
        .map(|(number, _)| number)
        .collect()
}

fn missing(rows: &[usize], found: &str) -> usize {
    let found: BTreeSet<usize> = found.split_whitespace().filter_map(|number| number.parse().ok()).collect();
    rows.iter().filter(|number| !found.contains(number)).count()
}

fn host(node: &Node) -> &Host {
    node.agent().seat().host().expect("a laboratory")
}
