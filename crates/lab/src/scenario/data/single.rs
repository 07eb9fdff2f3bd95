//! A database without a secondary, with the commands of docs/volumes.md: backups and moves.

use std::{
    fs,
    process::Command,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use model::{
    cluster::sealed::Clear,
    volume::repository::{RootSecret, variable},
};
use serde_json::Value;
use tests::{
    cluster::{Node, ctl::Ctl},
    command::run,
    small_disk::SmallDisk,
};

use super::{
    super::{
        events::{Figure, timed},
        writer::{Writer, longest_pause},
    },
    Database, RECOVERY, Stage, acknowledged, host,
    pair::Fault,
};

/// The page that an administrator follows.
const PAGE: &str = include_str!("../../../../../docs/volumes.md");
/// For how long rows are written before and after something happens to them.
const SOME: Duration = Duration::from_secs(2);
/// The marks: for how long a move may keep writers waiting, and a restore beside restic's own.
const AWAY: Duration = Duration::from_secs(5);
const RESTORE: f64 = 1.3;

impl Stage {
    /// A verified backup, a mistake, and the way back.
    pub fn drop_table(&self) -> Result<Vec<Figure>> {
        let (ctl, name) = (self.cluster.ctl(), self.database.name);
        let (writer, first) = self.write()?;
        let rows = acknowledged(writer, first);
        let began = Instant::now();
        let made = self.back_up()?;
        let verified = Figure::new("backed up and verified in", began.elapsed());
        let stored = self.ask("select count(*) from stored")?;
        ensure!(made["verified"] == stored.trim(), "{stored} rows, but the verification says {made}");
        let mut figures = vec![verified];
        for read in self.database.reads {
            self.ask("drop table stored")?;
            let restore = ["volume", "restore", name, "--hook", read, "--confirm", name];
            figures.push(Figure::new("restored in", timed(|| ctl.ok(&restore))?));
            let other = self.ask("select count(*) from other")?;
            ensure!(other.trim() == "1", "a table that was there had 1 row and has {other}");
            let back = self.ask("select count(*) from stored")?;
            ensure!(back == stored, "the table had {stored} rows and has {back}");
        }
        self.note(&rows, &self.numbers()?);
        Ok(figures)
    }

    /// To another node, while somebody writes; the figure of its pause comes last.
    pub fn relocate(&self) -> Result<Vec<Figure>> {
        let (writer, first) = self.write()?;
        let began = Instant::now();
        let took = Figure::new("moved in", timed(|| self.move_to(self.other_node()?))?);
        writer.accepted(Instant::now() + SOME, RECOVERY)?;
        let away = Figure::new("nobody could write for", longest_pause(&writer.writes(), began));
        self.note(&acknowledged(writer, first), &self.numbers()?);
        Ok(vec![took, away])
    }

    /// Its disk fills up. A move to a node without room changes nothing; the next one helps.
    pub fn fill_disks(&self) -> Result<Vec<Figure>> {
        let (ctl, name) = (self.cluster.ctl(), self.database.name);
        self.start()?;
        let (here, there) = (self.place(name, None)?, self.other_node()?);
        let directory = |node: &Node, volume: &str| {
            node.engine().docker(&["volume", "create", volume])?;
            node.engine().docker(&["volume", "inspect", "--format", "{{.Mountpoint}}", volume])
        };
        let (own, copy) = (directory(here, name)?, directory(there, &format!("{name}.moving"))?);
        self.stop()?;
        let disk = SmallDisk::under(host(here), own.as_ref(), 320 << 20)?;
        ctl.ok(&["scale", &format!("{name}=1")])?;
        let (writer, first) = self.write()?;
        disk.fill(host(here))?;
        // The copy lies beside the volume's directory.
        let around = copy.trim_end_matches("/_data");
        run(host(there).command("mount").args(["-t", "tmpfs", "-o", "size=4m", "tmpfs", around]))?;
        run(host(there).command("mkdir").arg(&copy))?;
        let refusal = self.move_to(there).err().context("it has moved to a full disk")?;
        ensure!(format!("{refusal:#}").contains("No space left"), "{refusal:#}");
        let left = run(host(there).command("find").args([around, "-name", "files"]))?;
        ensure!(left.trim().is_empty(), "the copy that failed still fills the disk: {left}");
        run(host(there).command("umount").arg(around))?;
        self.move_to(there)?;
        run(host(here).command("umount").arg(&own))?;
        writer.accepted(Instant::now() + SOME, RECOVERY)?;
        self.note(&acknowledged(writer, first), &self.numbers()?);
        Ok(Vec::new())
    }

    /// Its node loses its power, and another one goes on with the last verified backup: exactly
    /// what was written since is lost.
    pub fn lose_node(&self) -> Result<Vec<Figure>> {
        let (ctl, name) = (self.cluster.ctl(), self.database.name);
        self.start()?;
        let declare = ["service", "update", name, "--failover", "backup", "--failover-after", "5s"];
        ctl.ok(&[&declare[..], &["--lease", "15s", "--stop-grace-period", "10s"]].concat())?;
        let (writer, first) = self.write()?;
        let kept = acknowledged(writer, first);
        let made = self.back_up()?;
        let id = made["snapshot"].as_str().and_then(|id| id.get(..8)).context("a backup")?;
        let (writer, first) = self.write()?;
        let announced = acknowledged(writer, first);

        let (node, began) = (self.place(name, None)?, Instant::now());
        self.hurt(node, Fault::PowerCut)?;
        // It answers before it has read all of its backup, but gets no requests until then.
        let why = || ctl.ok(&["why", name]).ok().filter(|why| why.contains(&format!("backup {id}, made")));
        self.cluster.ask("another node, and the age of its data", RECOVERY, why)?;
        let took = Figure::new("went on after", began.elapsed());
        let found = self.numbers()?;
        self.note(&kept, &found);
        let gone = super::missing(&announced, &found);
        self.heal(node, Fault::PowerCut)?;
        let told = format!("{} rows since the backup, of which {gone} are gone", announced.len());
        Ok(vec![took, Figure::judged(told, gone == announced.len())])
    }

    /// A move with 5 GB in the table that is written to, and a restore of its files.
    pub fn large(&self) -> Result<Vec<Figure>> {
        let (ctl, name) = (self.cluster.ctl(), self.database.name);
        self.start()?;
        self.ask(self.database.fill)?;
        let mut figures = self.relocate()?;
        let away = figures.pop().context("a pause")?.within(AWAY);
        self.stop()?;
        let made = ctl.json(&["volume", "backup", name, "--files"])?;
        let (id, bytes) = made["snapshot"].as_str().zip(made["bytes"].as_f64()).context("a backup")?;
        let target = self.cluster.dir().join("by-hand");
        let mut restic = Command::new("sh");
        restic.args(["-c", r#"restic restore "$0" --target "$1" && sync -f "$1""#, id]).arg(&target);
        let root = super::repository(&self.cluster).map(|(name, value)| format!("{name}={value}\n"));
        let root = Clear::new(root.concat());
        let own = RootSecret::new(&root).context("text")?.of_volume(name);
        restic.envs(str::from_utf8(own.reveal())?.lines().filter_map(variable));
        let by_hand = timed(|| run(&mut restic))?;
        let ours = timed(|| ctl.ok(&["volume", "restore", name, "--confirm", name]))?;
        fs::remove_dir_all(target)?;
        ctl.ok(&["service", "rm", name])?;
        // A volume that disappears behind the managers' back would hold the next round's database.
        ctl.ok(&["volume", "rm", name, "--confirm", name])?;
        self.remove_volumes(name)?;
        let restored = Figure::new(&format!("{:.1} GB restored in", bytes / 1e9), ours);
        figures.extend([
            away,
            Figure::new("restic by hand", by_hand),
            restored.within(by_hand.mul_f64(RESTORE)),
        ]);
        Ok(figures)
    }

    /// Has a service with a database that answers.
    fn start(&self) -> Result<()> {
        let ctl = self.cluster.ctl();
        let Database { name, directory, hook, reads, verify, .. } = self.database;
        for command in [hook, verify].into_iter().chain(*reads) {
            ensure!(PAGE.contains(command), "the page has no {command}");
        }
        if ctl.say(&["service", "inspect", name]).code != 0 {
            let (mount, image) =
                (format!("type=volume,src={name},dst={directory}"), format!("orch/{name}:1"));
            let create = ["service", "create", "--name", name, "--mount", &mount, "--secret", "db-password"];
            ctl.ok(&[&create[..], &["--stop-grace-period", "30s", &image]].concat())?;
        }
        self.cluster.ask(&format!("{name} answers"), RECOVERY, || self.numbers().ok()).map(drop)
    }

    fn stop(&self) -> Result<()> {
        let name = self.database.name;
        self.cluster.ctl().ok(&["scale", &format!("{name}=0")])?;
        let ended = || self.cluster.containers(name).iter().all(|one| !one.running).then_some(());
        self.cluster.ask("its end", RECOVERY, ended)
    }

    /// Somebody who has written some rows and goes on; the number of the first.
    fn write(&self) -> Result<(Writer, usize)> {
        self.start()?;
        let (ctl, database, first) = (self.cluster.ctl().clone(), self.database, self.first_number());
        let insert = move |number| {
            ask(&ctl, database, &format!("insert into stored (number) values ({})", first + number))
        };
        let writer = Writer::start(&self.cluster, insert);
        writer.accepted(Instant::now() + SOME, RECOVERY)?;
        Ok((writer, first))
    }

    fn back_up(&self) -> Result<Value> {
        let (ctl, Database { name, hook, verify, .. }) = (self.cluster.ctl(), self.database);
        ctl.ok(&[
            "volume",
            "set",
            name,
            "--backup",
            "0 2 1 1 *",
            "--keep",
            "2",
            "--hook",
            hook,
            "--verify",
            verify,
        ])?;
        ctl.json(&["volume", "backup", name])
    }

    fn other_node(&self) -> Result<&Node> {
        let here = self.place(self.database.name, None)?.name();
        self.cluster.nodes().iter().find(|node| node.name() != here).context("another node")
    }

    fn move_to(&self, node: &Node) -> Result<String> {
        let name = self.database.name;
        self.cluster.ctl().ok(&["volume", "move", name, "--to", node.name(), "--confirm", name])
    }

    fn numbers(&self) -> Result<String> {
        self.ask("select number from stored where number > 0")
    }

    fn ask(&self, statement: &str) -> Result<String> {
        ask(self.cluster.ctl(), self.database, statement)
    }
}

/// Runs a statement; what it prints.
fn ask(ctl: &Ctl, database: &Database, statement: &str) -> Result<String> {
    ctl.ok(&["exec", database.name, "--", "sh", "-c", database.ask, statement])
}
