//! A primary and its secondary as deploy/databases has them, and a client at their published port.
//! The node of one of the two fails, and comes back when the others have taken its place.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use tests::binaries::workspace;
use tests::cluster::Node;
use tests::command::run;
use tests::hosts::switch::Direction;
use tests::wait;

use super::super::events::Figure;
use super::super::writer::{Writer, longest_pause};
use super::{PASSWORD, RECOVERY, Stage};

/// Between two looks, each of which costs a process.
pub const LOOK: Duration = Duration::from_millis(500);

/// What happens to a node.
#[derive(Clone, Copy)]
pub enum Fault {
    PowerCut,
    /// Of its link, in one direction or both.
    Cut(Option<Direction>),
    /// Its containers and its traffic go on.
    AgentPaused,
}

/// Asks at the published port, of one node after the other while they fail.
pub struct Client {
    /// With the programs of the databases.
    root: PathBuf,
    line: &'static str,
    password: &'static str,
    nodes: Vec<String>,
    /// For an answer.
    patience: Duration,
}

impl Client {
    pub fn ask(&mut self, statement: &str) -> Result<String> {
        let mut command = Command::new("timeout");
        command.args([&self.patience.as_secs().to_string(), "chroot"]).arg(&self.root).args([
            "/bin/sh",
            "-c",
            self.line,
            statement,
            &self.nodes[0],
        ]);
        let answer = run(command.envs([("MYSQL_PWD", self.password), ("PGPASSWORD", self.password)]));
        answer.inspect_err(|_| self.nodes.rotate_left(1))
    }
}

impl Stage {
    /// Hurts the node of the `primary` or the `secondary`.
    pub fn fail_over(&self, role: &str, fault: Fault) -> Result<Vec<Figure>> {
        let (stack, witness) = self.pair()?;
        let node = self.place(&format!("{stack}_{role}"), None)?;
        // As a pool whose connections all wait for their commits: no later write releases them.
        let mut client = if role == "secondary" { self.patient_client()? } else { self.client() };
        let first = self.first_number();
        let insert = move |number| client.ask(&format!("insert into stored values ({})", first + number));
        let writer = Writer::start(&self.cluster, insert);
        let (began, _) = writer.accepted(Instant::now() + Duration::from_secs(1), RECOVERY)?;
        self.hurt(node, fault)?;
        for role in ["primary", "secondary"] {
            self.place(&format!("{stack}_{role}"), Some(node))?;
        }
        writer.accepted(Instant::now(), RECOVERY)?;
        self.heal(node, fault)?;
        writer.accepted(Instant::now() + Duration::from_secs(1), RECOVERY)?;
        let away = Figure::new("nobody could write for", longest_pause(&writer.writes(), began));
        let mut all = self.written.borrow_mut();
        all.extend(super::acknowledged(writer, first));
        self.note(&all, &self.insist("select number from stored")?);
        self.remove_volumes(".before-")?;

        let overlaps = fs::read_to_string(witness.join("overlaps"))?;
        let overlap: u64 = overlaps.lines().map(str::parse::<u64>).sum::<Result<_, _>>()?;
        let told = format!("{overlap} ms with two primaries in {} starts", overlaps.lines().count());
        Ok(vec![away, Figure::judged(told, overlap == 0)])
    }

    /// A verified backup of the primary, a mistake, and the way back, as the page has them.
    pub fn drop_table_of_pair(&self) -> Result<Vec<Figure>> {
        self.pair()?;
        let row = self.first_number();
        self.insist(&format!("insert into stored values ({row})"))?;
        let began = Instant::now();
        let made = self.back_up_pair()?;
        let verified = Figure::new("backed up and verified in", began.elapsed());
        ensure!(made.contains("1 tables"), "{made}");
        self.insist("drop table if exists stored")?;
        self.restore_pair()?;
        self.note(&[row], &self.insist("select number from stored")?);
        Ok(vec![verified])
    }

    /// Makes a verified backup of the primary; what is said of it.
    pub fn back_up_pair(&self) -> Result<String> {
        let (ctl, volume) = (self.cluster.ctl(), format!("{}_primary", self.pair()?.0));
        let commands = ["--hook", "sh /database.sh dump", "--verify", "sh /database.sh verify"];
        ctl.ok(&[&["volume", "set", &volume], &commands[..]].concat())?;
        ctl.ok(&["volume", "backup", &volume, "--timeout", "4m"])
    }

    /// Restores the primary's newest backup.
    pub fn restore_pair(&self) -> Result<String> {
        let (ctl, volume) = (self.cluster.ctl(), format!("{}_primary", self.pair()?.0));
        ctl.ok(&["volume", "restore", &volume, "--hook", "sh /database.sh restore", "--confirm", &volume])
    }

    /// The secret gets a new value, and then the one that the other events know. A row is
    /// acknowledged only if the secondary has got in as well.
    pub fn change_password(&self) -> Result<Vec<Figure>> {
        self.pair()?;
        let (first, began) = (self.first_number(), Instant::now());
        let rows = [first, first + 1];
        for (row, password) in rows.into_iter().zip(["a new secret of the site", PASSWORD]) {
            let update = ["secret", "update", "db-password", "-", "--timeout", "4m"];
            let said = self.cluster.ctl().say_to(&update, password);
            ensure!(said.code == 0, "{}", said.all());
            // A try that was not acknowledged in time may have left the row.
            let write = format!("delete from stored where number = {row}; insert into stored values ({row})");
            self.insist_with(password, &write)?;
        }
        let changed = Figure::new("changed twice in", began.elapsed());
        self.note(&rows, &self.insist("select number from stored")?);
        Ok(vec![changed])
    }

    /// The stack's name and the directory in which primaries note their starts; deploys it once.
    pub fn pair(&self) -> Result<(String, PathBuf)> {
        let stack = format!("{}-pair", self.database.name);
        let witness = self.cluster.dir().join(&stack);
        if !witness.exists() {
            fs::create_dir(&witness)?;
            self.deploy(&stack)?;
        }
        Ok((stack, witness))
    }

    fn deploy(&self, stack: &str) -> Result<()> {
        let (name, port) = (self.database.name, self.database.port);
        let files = ["-c", "deploy/databases/compose.yaml", "-c", "crates/lab/src/scenario/data/pair.yaml"];
        let mut deploy = self.cluster.ctl().command(&["stack", "deploy", stack, "--timeout", "4m"]);
        deploy.args(files).current_dir(workspace()).env("WITNESS", self.cluster.dir().join(stack));
        deploy.envs([("DATABASE", name), ("IMAGE", &format!("orch/{name}:1")), ("PORT", port)]);
        run(deploy.envs([("LEASE", "10s"), ("GRACE", "3s"), ("AFTER", "5s")]))?;
        self.insist("create table if not exists stored (number bigint primary key)").map(drop)
    }

    fn client(&self) -> Client {
        let nodes = self.cluster.nodes().iter().map(|node| node.address().to_string()).collect();
        Client {
            root: self.images.join("root"),
            line: self.database.ask_remote,
            password: PASSWORD,
            nodes,
            patience: Duration::from_secs(3),
        }
    }

    /// A client at the primary's node that outwaits a new secondary.
    pub fn patient_client(&self) -> Result<Client> {
        let primary = self.place(&format!("{}_primary", self.pair()?.0), None)?;
        Ok(Client { nodes: vec![primary.address().to_string()], patience: RECOVERY * 2, ..self.client() })
    }

    pub fn insist(&self, statement: &str) -> Result<String> {
        self.insist_with(PASSWORD, statement)
    }

    fn insist_with(&self, password: &'static str, statement: &str) -> Result<String> {
        let (mut client, mut last) = (Client { password, ..self.client() }, String::new());
        let ask = || client.ask(statement).map_err(|error| last = format!("{error:#}")).ok();
        let answer = self.cluster.lab().switch().within(|| wait::until_every(LOOK, statement, RECOVERY, ask));
        answer?.context(last)
    }

    /// Waits until a service is healthy, on a node besides this one; that node.
    pub fn place(&self, service: &str, but: Option<&Node>) -> Result<&Node> {
        let node = wait::until_every(LOOK, &format!("{service} to be healthy"), RECOVERY, || {
            let task = self.cluster.tasks(service).ok()?.into_iter().find(|task| task.is_healthy())?;
            Some(task.node).filter(|node| but.is_none_or(|but| but.name() != node))
        })?;
        Ok(self.cluster.node(self.cluster.index_of(&node)?))
    }

    pub fn hurt(&self, node: &Node, fault: Fault) -> Result<()> {
        match fault {
            Fault::PowerCut => node.power_off(),
            Fault::Cut(None) => super::host(node).cut(),
            Fault::Cut(Some(direction)) => super::host(node).cut_one_way(direction),
            Fault::AgentPaused => node.agent().freeze(),
        }
    }

    pub fn heal(&self, node: &Node, fault: Fault) -> Result<()> {
        match fault {
            Fault::PowerCut => node.power_on().and_then(|()| node.agent().start())?,
            Fault::Cut(_) => super::host(node).restore()?,
            Fault::AgentPaused => node.agent().thaw()?,
        }
        self.cluster.wait_node(node.name(), "ready", RECOVERY)
    }
}
