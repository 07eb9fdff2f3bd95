//! The life of a volume's data: a program writes numbered lines, its volume is damaged, brought back from a snapshot and moved.

use std::fs;
use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Stdio};

use tests::cluster::{Cluster, Node, Plan};
use tests::command::run;
use tests::image::MIMIC_1;
use tests::require::{LAB, Need, can_run};
use tests::shell::{SHELL, shell_archive};
use tests::wait;

use super::{PATIENCE, Site};

const PASSWORD: &str = "canary-71c0de55c1a0";
/// Goes on counting where the file ends, so that any lost or foreign line leaves a gap.
const WRITER: &str =
    "cd /data; while :; do echo $(($(cat rows 2>/dev/null | wc -l) + 1)) >> rows; sleep 0.1; done";
/// Prints the number of rows if each has its own number.
const CHECK: &str = "awk '$0 != NR { exit 1 } END { print NR }' /data/rows";
/// Rows that a snapshot should at least have.
const SOME: usize = 20;

impl Site {
    /// How many rows the service has, when all of them are right.
    fn rows(&self) -> Option<usize> {
        let said = self.cluster.ctl().say(&["exec", "db", "--", "sh", "-c", CHECK]);
        (said.code == 0).then(|| said.out.parse().ok()).flatten()
    }

    fn wait_rows(&self, least: usize) -> usize {
        let rows = || self.rows().filter(|rows| *rows >= least);
        self.cluster.ask(&format!("{least} right rows"), PATIENCE, rows).expect("they are written")
    }

    /// A repository in a directory, and the secret that tells where.
    pub fn with_repository(&self, directory: &Path) {
        let repository = directory.join("repository");
        let repository = repository.to_str().expect("text");
        let variables = [("RESTIC_REPOSITORY", repository), ("RESTIC_PASSWORD", PASSWORD)];
        let secret = directory.join("secret");
        let lines = variables.map(|(name, value)| format!("{name}={value}\n")).concat();
        fs::write(&secret, lines).expect("written");
        self.ok(&["secret", "create", "snapshots", secret.to_str().expect("text")]);
        let named = self.cluster.ctl().say(&["volume", "repository", "snapshots"]);
        assert!(named.code == 0 && named.err.contains("restic init"), "{named:?}");
        run(Command::new("restic").arg("init").envs(variables)).expect("a repository");
        let refused = self.cluster.ctl().say(&["secret", "rm", "snapshots"]);
        assert!(refused.code != 0 && refused.err.contains("opens the snapshots"), "{refused:?}");
    }

    /// Volumes with options, and the end of volumes. A tmpfs stands in for what a server shares:
    /// not every kernel knows NFS.
    fn makes_volumes(&self) {
        let (ctl, host, node) = (self.cluster.ctl(), self.host(), self.node().name());
        let at = host.disk().join("nas");
        let place = at.to_str().expect("text");
        let refused = ctl.say(&["volume", "create", "raw", "--node", node, "--directory", place]);
        assert!(refused.code != 0 && refused.err.contains("of a directory of this node"), "{refused:?}");
        run(host.command("mkdir").arg("-p").arg(&at)).expect("a directory");
        let create = ["volume", "create", "raw", "--node", node, "--directory", place, "--mounted", place];
        let refused = ctl.say(&create);
        assert!(refused.code != 0 && refused.err.contains("nothing is mounted on"), "{refused:?}");
        run(host.command("mount").args(["-t", "tmpfs", "-o", "uid=1001,mode=0750", "nas", place]))
            .expect("mounted");
        self.ok(&create);
        assert!(self.ok(&["volume", "inspect", "raw"]).contains(place));
        let use_it = [
            "--mount",
            "type=volume,src=raw,dst=/raw",
            "--stop-grace-period",
            "1s",
            SHELL,
            "sh",
            "-c",
            "echo row > /raw/row; sleep 1000000",
        ];
        self.create("reader", 1, &use_it);
        let planned = ctl.say(&["volume", "set", "raw", "--backup", "0 2 1 1 *"]);
        assert!(planned.code == 0 && planned.err.contains("fail without a --hook"), "{planned:?}");
        self.ok(&["volume", "set", "raw", "--no-backup"]);
        let refused = ctl.say(&["volume", "move", "raw", "--to", node]);
        assert!(refused.code == 2 && refused.err.contains("volume set-home raw"), "{refused:?}");
        let refused = ctl.say(&["service", "update", "reader", "--failover", "backup", "--lease", "30s"]);
        assert!(refused.code != 0 && refused.err.contains("cannot fail over"), "{refused:?}");
        let owner = run(host.command("stat").args(["-c", "%u %a", place])).expect("it is there");
        assert_eq!(owner.trim(), "1001 750", "its owner and rights stay as they are");
        let refused = ctl.say(&["volume", "rm", "raw", "--confirm", "raw"]);
        assert!(refused.code != 0 && refused.err.contains("remove the service first"), "{refused:?}");
        let gone = || self.running("reader").is_empty();
        self.ok(&["service", "rm", "reader"]);
        wait::until_true("no reader", PATIENCE, gone).expect("it ends");
        let unmounted = || run(host.command("umount").arg(&at)).is_ok();
        wait::until_true("an end of the mount", PATIENCE, unmounted).expect("nobody has it");
        self.declare("reader", &use_it);
        let says_why = || ctl.say(&["why", "reader"]).all().contains("nothing is mounted on");
        wait::until_true("the reason", PATIENCE, says_why).expect("it is told");
        self.ok(&["service", "rm", "reader"]);
        let removed = || ctl.say(&["volume", "rm", "raw"]).code == 0;
        wait::until_true("an end of the volume", PATIENCE, removed).expect("no data is lost by it");

        let made = ctl.json(&["volume", "create", "scratch", "--node", node]).expect("made");
        let listed = || ctl.say(&["volume", "ls"]).out.contains("scratch");
        assert!(listed(), "the managers know what was made");
        let file = Path::new(made["directory"].as_str().expect("a directory")).join("row");
        run(host.command("touch").arg(file)).expect("written");
        let refused = ctl.say(&["volume", "rm", "scratch"]);
        assert!(refused.code != 0 && refused.err.contains("--confirm scratch"), "{refused:?}");
        self.ok(&["volume", "rm", "scratch", "--confirm", "scratch"]);
        assert!(!listed(), "the managers know what was removed");
    }

    /// Containers in which backups are verified, on one node.
    fn verifiers_on(node: &Node) -> usize {
        let list = ["ps", "--all", "--quiet", "--filter", "label=orch.verifier"];
        node.engine().lines(&list).expect("containers").len()
    }

    /// The same on all nodes.
    fn verifiers(&self) -> usize {
        self.cluster.nodes().iter().map(Self::verifiers_on).sum()
    }

    /// Who reads a dump does not see its end when the restore is given up halfway, and other nodes
    /// find no lock in the repository.
    fn gives_up_a_restore(&self, directory: &Path) {
        // More than the pipes on its way hold.
        self.ok(&["volume", "backup", "rows", "--hook", "head -c 20000000 /dev/zero"]);
        // It reads on when it is told to end, for as long as it is let.
        let read = "trap told=1 HUP; head -c 1 > /dev/null; echo $$ > /data/reader; \
            until [ $told ]; do sleep 0.1; done; trap '' HUP; cat > /dev/null; echo all > /data/seen";
        let restore = ["volume", "restore", "rows", "--confirm", "rows", "--hook", read];
        let mut restore = self.cluster.ctl().command(&restore).spawn().expect("orchctl");
        let is_so = |what: &str| self.cluster.ctl().say(&["exec", "db", "--", "sh", "-c", what]).code == 0;
        wait::until_true("a reader", PATIENCE, || is_so("test -s /data/reader")).expect("it begins");
        restore.kill().and_then(|()| restore.wait()).expect("killed");
        let ended = || is_so("! kill -0 $(cat /data/reader)");
        wait::until_true("no reader", PATIENCE, ended).expect("it is ended");
        assert!(is_so("! test -e /data/seen"), "half a dump was taken for a whole one");
        let is_unlocked =
            || fs::read_dir(directory.join("repository/volume-rows/locks")).expect("locks").count() == 0;
        wait::until_true("no lock", PATIENCE, is_unlocked).expect("its node removes it");
    }

    fn volumes(&self) -> usize {
        let of_node = |node: &Node| node.engine().lines(&["volume", "ls", "--quiet"]).expect("volumes").len();
        self.cluster.nodes().iter().map(of_node).sum()
    }

    /// Backups are restored into containers of their own, and only those count for which the
    /// command ends well.
    fn verifies_backups(&self, least: usize) {
        let ctl = self.cluster.ctl();
        let (volumes, daily) = (self.volumes(), "0 2 * * *");
        let set = |more: &[&str]| self.ok(&[&["volume", "set", "rows"], more].concat());
        let verified = |what: &str| {
            let made = ctl.json(&["volume", "backup", "rows"]).expect(what);
            made["verified"].as_str().and_then(|said| said.parse::<usize>().ok()).expect(what)
        };
        set(&["--backup", daily, "--verify", CHECK]);
        assert!(verified("files") >= least);
        set(&["--hook", "cat /data/rows", "--verify", "awk '$0 != NR { exit 1 } END { print NR }'"]);
        assert!(verified("a dump") >= least);
        set(&["--no-hook", "--verify", "echo of no use >&2; exit 3"]);
        let failed = ctl.say(&["volume", "backup", "rows"]);
        assert!(failed.code != 0 && failed.err.contains("exit code 3: of no use"), "{failed:?}");
        let all = ctl.json(&["volume", "snapshots", "rows"]).expect("a list");
        let all = all.as_array().expect("a list").iter().rev().map(|one| one["verified"].as_bool());
        assert_eq!(all.take(3).collect::<Vec<_>>(), [Some(false), Some(true), Some(true)]);
        assert_eq!((self.verifiers(), self.volumes()), (0, volumes), "nothing is left");
        let wrong = ctl.say(&[
            "volume",
            "restore",
            "rows",
            "--snapshot",
            "fff0",
            "--hook",
            "cat",
            "--confirm",
            "rows",
        ]);
        assert!(wrong.err.contains("has no snapshot") && !wrong.err.contains("suspended"), "{wrong:?}");
        // The newest one has files, which no hook reads; the good one before it is a dump.
        self.ok(&["volume", "restore", "rows", "--hook", "cat > /dev/null", "--confirm", "rows"]);

        let failed = ctl.say(&["volume", "restore", "rows", "--hook", "true", "--confirm", "rows"]);
        assert!(failed.code != 0 && failed.err.contains("failed: it ended without reading"), "{failed:?}");
        self.ok(&["volume", "restore", "rows", "--hook", "cat > /dev/null", "--confirm", "rows"]);

        // More than the buffers between them hold.
        set(&["--hook", "head -c 30000000 /dev/zero", "--verify", "true"]);
        let failed = ctl.say(&["volume", "backup", "rows"]);
        assert!(failed.code != 0 && failed.err.contains("without reading all of the dump"), "{failed:?}");
        set(&["--no-hook"]);

        // An agent that dies in the middle of it removes the rest when it is back.
        set(&["--verify", "sleep 1000"]);
        let mut backup = ctl.command(&["volume", "backup", "rows"]).spawn().expect("orchctl");
        wait::until_true("a verification", PATIENCE, || self.verifiers() == 1).expect("it begins");
        let node = self.cluster.nodes().iter().find(|node| Self::verifiers_on(node) == 1);
        let agent = node.expect("a node").agent();
        let open = format!("/proc/{}/fd", agent.pid().expect("it runs"));
        let open = run(Command::new("ls").args(["-l", &open])).expect("its files");
        assert!(open.contains(model::volume::AT_WORK), "an upgrade would not wait: {open}");
        agent.kill().expect("killed");
        assert!(!backup.wait().expect("it ends").success());
        agent.start().expect("started");
        wait::until_true("no container", PATIENCE, || (self.verifiers(), self.volumes()) == (0, volumes))
            .expect("removed");
        // That needed no manager, and work on volumes is refused until the agent has reached one.
        self.wait_rows(1);
        set(&["--no-backup", "--no-verify"]);
    }
}

impl Site {
    /// A node loses its power, and the other one goes on with the backup that was announced.
    fn fails_over(&self, lost: &str) {
        let ctl = self.cluster.ctl();
        self.ok(&["volume", "set", "rows", "--backup", "0 2 * * *", "--verify", CHECK]);
        let declare = ["service", "update", "db", "--failover", "backup", "--failover-after", "2s"];
        let refused = ctl.say(&declare);
        assert!(refused.code != 0 && refused.err.contains("--lease 30s"), "{refused:?}");
        self.ok(&[&declare[..], &["--lease", "10s"]].concat());
        let least = self.wait_rows(SOME);
        let made = ctl.json(&["volume", "backup", "rows"]).expect("a verified backup");
        let verified: usize =
            made["verified"].as_str().and_then(|said| said.parse().ok()).expect("a number of rows");
        assert!(verified >= least);
        let node = self.cluster.node(self.cluster.index_of(lost).expect("a node"));
        node.power_off().expect("off");
        self.cluster.wait_node(lost, "down", PATIENCE).expect("it is missed");
        assert!(self.wait_rows(verified) >= verified);
        let why = self.ok(&["why", "db"]);
        let id = made["snapshot"].as_str().and_then(|id| id.get(..8)).expect("an id");
        assert!(why.contains(&format!("backup {id}, made")), "{why}");

        // It is back, and neither runs the service again nor loses what only it has.
        node.power_on().expect("on");
        node.agent().start().expect("started");
        self.cluster.wait_node(lost, "ready", PATIENCE).expect("it is back");
        let ended = || {
            let all = tests::cluster::containers::on(node.engine(), "db");
            all.is_ok_and(|all| all.iter().all(|container| !container.running))
        };
        wait::until_true("no container there", PATIENCE, ended).expect("it has none");
        let kept = self.ok(&["volume", "ls"]);
        assert!(kept.contains("the data of before the failover"), "{kept}");
    }
}

#[test]
fn services_of_a_new_stack_that_share_volumes_run_on_one_node() {
    if !can_run("nodes: shared volumes", &LAB) {
        return;
    }
    let cluster = Cluster::start(Plan::lab(1, 2)).expect("a cluster");
    cluster.load_mimic().expect("the mimic's images");
    let last = cluster.node(1).name();
    let file = cluster.dir().join("compose.yaml");
    let text = format!(
        "services:
  app: {{ image: '{MIMIC_1}', volumes: ['static:/static'] }}
  certbot: {{ image: '{MIMIC_1}', volumes: ['certs:/certs'] }}
  nginx: {{ image: '{MIMIC_1}', volumes: ['static:/static:ro', 'certs:/certs:ro'], deploy: {{ replicas: 2 }} }}
  dump: {{ image: '{MIMIC_1}', volumes: ['rows:/rows:ro'] }}
  store:
    image: '{MIMIC_1}'
    volumes: ['rows:/rows']
    deploy: {{ placement: {{ constraints: ['node.hostname=={last}'] }} }}
volumes: {{ static: {{}}, certs: {{}}, rows: {{}} }}
"
    );
    fs::write(&file, text).expect("written");
    let deploy = ["stack", "deploy", "--timeout", "60s", "-c", file.to_str().expect("text"), "shop"];
    cluster.ctl().ok(&deploy).expect("all of it runs");
    let mut volumes: Vec<String> = Vec::new();
    for node in cluster.nodes() {
        let listed = node.engine().docker(&["volume", "ls", "--quiet"]).expect("listed");
        volumes.extend(listed.lines().map(str::to_owned));
    }
    volumes.sort();
    assert_eq!(volumes, ["shop_certs", "shop_rows", "shop_static"]);
}

#[test]
fn service_finds_its_volume_and_waits_for_whoever_ran_it_before() {
    let Some(site) = Site::start("from a Swarm") else { return };
    let (ctl, engine) = (site.cluster.ctl(), site.node().engine());
    let docker = |line: &str| drop(engine.docker(&line.split(' ').collect::<Vec<_>>()).expect(line));
    let run = |name: &str, options: &str| {
        docker(&format!("run --detach --name {name} {options} --volume shop_data:/data {MIMIC_1}"));
    };
    let says = |args: &[&str], text: &str| {
        site.cluster
            .ask(text, PATIENCE, || ctl.say(args).out.contains(text).then_some(()))
            .expect("it is said");
    };
    let waits = |text: &str| {
        says(&["why", "shop_db"], text);
        assert!(site.running("shop_db").is_empty());
    };
    run("swarm", "-l com.docker.swarm.service.name=shop_db");
    run("backup", "-l com.docker.swarm.service.name=shop_backup");
    says(&["node", "inspect", "--json", site.node().name()], "shop_data");
    site.declare("shop_db", &["--mount", "type=volume,src=shop_data,dst=/data", MIMIC_1]);
    waits("Docker Swarm still runs shop_db");
    run("composed", "--restart always -l com.docker.compose.service=db -l com.docker.compose.oneoff=False");
    docker("kill swarm");
    waits("Docker Compose still runs composed");
    docker("stop composed");
    waits("composed would start again at the next boot");
    run("orphan", "-l orch.node=former -l orch.service.name=shop_db");
    docker("rm composed");
    says(&["why", "shop_db"], "node former has left shop_db running here: docker stop orphan");
    docker("kill orphan");
    site.cluster.wait_one_per_slot("shop_db", 1, PATIENCE).expect("it runs");
}

#[test]
fn damaged_volume_comes_back_from_its_snapshot_with_every_row() {
    if !can_run("nodes: backups of volumes", &[&LAB[..], &[Need::Restic]].concat()) {
        return;
    }
    let cluster = Cluster::start(Plan::lab(1, 2)).expect("a manager and two nodes");
    cluster.load(&shell_archive().expect("an image with a shell")).expect("loaded");
    let site = Site { cluster };
    let ctl = site.cluster.ctl();
    let mount = "type=volume,src=rows,dst=/data";
    site.create("db", 1, &["--mount", mount, "--stop-grace-period", "1s", SHELL, "sh", "-c", WRITER]);
    let refused = ctl.say(&["volume", "backup", "rows"]);
    assert!(refused.code != 0 && refused.err.contains("orchctl volume repository"), "{refused:?}");
    let directory = tempfile::tempdir().expect("a directory");
    site.with_repository(directory.path());

    let least = site.wait_rows(SOME);
    let made = ctl.json(&["volume", "backup", "rows"]).expect("a snapshot");
    let id = made["snapshot"].as_str().expect("an id");
    site.ok(&["exec", "db", "--", "sh", "-c", "echo damage > /data/rows"]);
    assert_eq!(site.rows(), None, "the check finds damage");

    let refused = ctl.say(&["volume", "restore", "rows"]);
    assert!(refused.code != 0 && refused.err.contains("--confirm rows"), "{refused:?}");
    assert_eq!(site.rows(), None, "nothing was changed");
    let restored = ctl.json(&["volume", "restore", "rows", "--snapshot", id, "--confirm", "rows"]);
    let restored = restored.expect("it is restored");
    let former = restored["former"].as_str().expect("the damaged data is kept");
    assert!(site.ok(&["volume", "ls"]).contains(former), "the managers know {former}");
    assert!(site.wait_rows(least) >= least);

    // A hook's output in place of files; one that fails leaves no snapshot.
    let failed =
        ctl.say(&["volume", "backup", "rows", "--hook", "head -n 3 /data/rows; echo no >&2; exit 3"]);
    assert!(failed.code != 0 && failed.err.contains("exit code 3: no"), "{failed:?}");
    // Its end is not the last of its output.
    let late = "echo head; { while kill -0 $PPID 2> /dev/null; do :; done; echo more; } &";
    let failed = ctl.say(&["volume", "backup", "rows", "--hook", late]);
    assert!(failed.code != 0 && failed.err.contains("nothing was backed up"), "{failed:?}");
    let piped = ctl.say(&["volume", "backup", "rows", "--hook", "cat /data/rows /data/none | cat"]);
    assert!(piped.code == 0 && piped.err.contains("/data/none"), "{piped:?}");
    let all = ctl.json(&["volume", "snapshots", "rows"]).expect("a list");
    assert_eq!(all.as_array().map(Vec::len), Some(2), "{all}");
    let read = ["volume", "restore", "rows", "--hook", "cat > /data/read", "--confirm", "rows"];
    site.ok(&read);
    let check = CHECK.replace("rows", "read");
    let read: usize = site.ok(&["exec", "db", "--", "sh", "-c", &check]).parse().expect("right rows");
    assert!(read >= least, "{read} rows of {least}");

    site.gives_up_a_restore(directory.path());
    site.verifies_backups(least);
    site.makes_volumes();

    // To the other node, with its service, and every row.
    // `(db.1 on n1)`
    let home = |site: &Site| {
        let said = site.cluster.ctl().say(&["exec", "db", "true"]).err;
        said.trim_end_matches(')').rsplit(' ').next().expect("a node").to_owned()
    };
    let (first, least) = (home(&site), site.wait_rows(least));
    let nodes = ctl.json(&["node", "ls"]).expect("nodes");
    let names =
        nodes.as_array().expect("a list").iter().filter_map(|row| row["node"]["facts"]["hostname"].as_str());
    let other = names.into_iter().find(|name| *name != first).expect("another node");
    // The killed agent's restic may have left a lock, which only its own node knows to be stale.
    site.ok(&["volume", "snapshots", "rows"]);
    let engine = site.cluster.nodes().iter().find(|node| node.name() == first).expect("its home").engine();
    let by_hand =
        ["run", "-d", "--name", "look", "--network", "none", "-v", "rows:/data:ro", SHELL, "sleep", "600"];
    engine.docker(&by_hand).expect("somebody looks at the files");
    let container = || site.running("db").remove(0).id;
    let before = container();
    let refused = ctl.say(&["volume", "move", "rows", "--to", other]);
    assert!(refused.code != 0 && refused.err.contains("container look runs with"), "{refused:?}");
    assert_eq!(container(), before, "it was not stopped for nothing");
    engine.docker(&["rm", "-f", "look"]).expect("removed");
    site.ok(&["volume", "move", "rows", "--to", other]);
    assert!(site.wait_rows(least) >= least && home(&site) == other);
    let listed = site.ok(&["volume", "ls"]);
    assert!(listed.contains("declared its home") && listed.contains("an old copy"), "{listed}");
    let refused = ctl.say(&["volume", "backup", "rows", "--node", &first]);
    assert!(refused.code != 0 && refused.err.contains("would be taken for its newest"), "{refused:?}");
    site.fails_over(other);
    assert_eq!(home(&site), first);

    let audit = site.ok(&["audit", "ls", "--limit", "0"]);
    assert!(audit.contains("back up") && audit.contains("restore") && !audit.contains(PASSWORD), "{audit}");
}

/// A node whose service writes rows, and a repository in this directory.
fn with_rows(test: &str) -> Option<(Site, tempfile::TempDir)> {
    if !can_run(&format!("nodes: {test}"), &[&LAB[..], &[Need::Restic]].concat()) {
        return None;
    }
    let site = Site { cluster: Cluster::start(Plan::lab(1, 1)).expect("a manager and a node") };
    site.cluster.load(&shell_archive().expect("an image with a shell")).expect("loaded");
    let mount = "type=volume,src=rows,dst=/data";
    site.create("db", 1, &["--mount", mount, "--stop-grace-period", "1s", SHELL, "sh", "-c", WRITER]);
    let directory = tempfile::tempdir().expect("a directory");
    site.with_repository(directory.path());
    Some((site, directory))
}

/// Restic with the repository of volume `rows`, opened as the manual says.
fn restic(directory: &Path, args: &[&str]) -> Command {
    let derive = r#"printf volume-rows | openssl dgst -sha256 -hmac "$0" -r | cut -c1-64"#;
    let password = run(Command::new("sh").args(["-c", derive, PASSWORD])).expect("a password");
    restic_at(&directory.join("repository/volume-rows"), password.trim(), args)
}

fn restic_at(repository: &Path, password: &str, args: &[&str]) -> Command {
    let mut command = Command::new("restic");
    command.env("RESTIC_PASSWORD", password).args(["--no-cache", "--repo"]).arg(repository);
    command.arg("--quiet").args(args);
    command
}

/// Whether an agent's restic changes tags in the repository in a directory.
fn changes_tags(directory: &Path) -> bool {
    let directory = directory.to_str().expect("text");
    fs::read_dir("/proc").expect("processes").flatten().any(|process| {
        let has =
            |file, text| fs::read_to_string(process.path().join(file)).is_ok_and(|it| it.contains(text));
        has("cmdline", "\0tag\0") && has("environ", directory)
    })
}

#[test]
fn agent_that_is_killed_leaves_no_snapshot_of_half_a_dump() {
    let Some((site, directory)) = with_rows("half a dump") else { return };
    let (ctl, agent) = (site.cluster.ctl(), site.node().agent());
    // More than the pipes on its way hold: restic has read some of it.
    let hook = "head -c 20000000 /dev/zero; : > /data/half; sleep 1000";
    let mut backup = ctl.command(&["volume", "backup", "rows", "--hook", hook]).spawn().expect("orchctl");
    let is_half = || ctl.say(&["exec", "db", "--", "sh", "-c", "test -e /data/half"]).code == 0;
    wait::until_true("half a dump", PATIENCE, is_half).expect("it is written");
    agent.kill().expect("killed");
    assert!(!backup.wait().expect("it ends").success());
    agent.start().expect("started");
    // The lock goes with restic's own end, or with a listing after it was killed.
    let locks = directory.path().join("repository/volume-rows/locks");
    let has_ended = || {
        ctl.say(&["volume", "snapshots", "rows"]).code == 0
            && fs::read_dir(&locks).expect("locks").count() == 0
    };
    wait::until_true("an end of restic", PATIENCE, has_ended).expect("it ends");
    assert_eq!(ctl.json(&["volume", "snapshots", "rows"]).expect("a list"), serde_json::json!([]));
}

#[test]
fn backup_whose_data_the_repository_lacks_has_failed_and_removes_no_other() {
    let Some((site, directory)) = with_rows("a repository that lacks data") else { return };
    let inside = |path| fs::read_dir(path).expect("a directory").map(|entry| entry.expect("a file").path());
    let packs =
        || Vec::from_iter(inside(directory.path().join("repository/volume-rows/data")).flat_map(inside));
    let back_up = |hook| site.cluster.ctl().say(&["volume", "backup", "rows", "--hook", hook]);
    assert_eq!(back_up("echo good").code, 0);
    let good = packs();
    assert_eq!(back_up("head -c 100000 /dev/urandom").code, 0);
    let new = packs().into_iter().filter(|pack| !good.contains(pack));
    fs::remove_file(new.max_by_key(|pack| pack.metadata().expect("its size").len()).expect("a pack"))
        .expect("removed");
    site.ok(&["volume", "set", "rows", "--keep", "1", "--hook", "echo later"]);
    let said = site.cluster.ctl().say(&["volume", "backup", "rows"]);
    assert!(said.code == 1 && said.err.contains("lacks data"), "{said:?}");
    let listed = site.ok(&["volume", "snapshots", "rows"]);
    assert_eq!((listed.matches("of a hook").count(), listed.matches("failed").count()), (3, 0), "{listed}");
    // Without an index restic has other words for it.
    inside(directory.path().join("repository/volume-rows/index"))
        .for_each(|it| fs::remove_file(it).expect("removed"));
    let said = site.cluster.ctl().say(&["volume", "backup", "rows"]);
    assert!(said.code == 1 && said.err.contains("lacks data"), "{said:?}");
}

#[test]
fn each_replica_s_copy_has_snapshots_of_its_own() {
    if !can_run("nodes: snapshots of copies", &[&LAB[..], &[Need::Restic]].concat()) {
        return;
    }
    let site = Site { cluster: Cluster::start(Plan::lab(1, 2)).expect("a manager and two nodes") };
    site.cluster.load(&shell_archive().expect("an image with a shell")).expect("loaded");
    let own = ["--replicas-max-per-node", "1", "--mount", "type=volume,src=rows,dst=/data"];
    site.create("db", 2, &[&own[..], &["--stop-grace-period", "1s", SHELL, "sh", "-c", WRITER]].concat());
    let directory = tempfile::tempdir().expect("a directory");
    site.with_repository(directory.path());
    site.ok(&["volume", "set", "rows", "--keep", "1"]);
    let nodes = [0, 1].map(|node| site.cluster.node(node).name());
    let ask = |words: &[&str]| site.cluster.ctl().json(&[&["volume"], words].concat()).expect("it is done");
    let [first, second] = nodes.map(|node| ask(&["backup", "rows", "--node", node]));
    let restored = ask(&["restore", "rows", "--to", nodes[0], "--confirm", "rows"]);
    let id = |answer: &serde_json::Value| answer["snapshot"].as_str().expect("an id")[..8].to_owned();
    assert_eq!(id(&restored), id(&first));
    // Also after one that was made while the other replica was scaled away.
    site.ok(&["scale", "db=1"]);
    let last = ask(&["backup", "rows"]);
    let runs_on =
        |node: usize| site.cluster.node(node).engine().lines(&["ps", "--quiet"]).expect("listed").len();
    let (first, other) = if runs_on(0) > 0 { (last, second) } else { (first, last) };
    assert_eq!(id(&ask(&["restore", "rows", "--to", nodes[1], "--confirm", "rows"])), id(&other));
    // And when nothing but the snapshots tells of several.
    site.ok(&["service", "rm", "db"]);
    site.ok(&["volume", "rm", "rows", "--node", nodes[0], "--confirm", "rows"]);
    assert_eq!(id(&ask(&["restore", "rows", "--to", nodes[0]])), id(&first));
    // What a home has may have moved there from the other node.
    site.ok(&["volume", "set-home", "rows", nodes[0], "--confirm", "rows"]);
    let said = site.cluster.ctl().say(&["volume", "restore", "rows", "--to", nodes[0], "--confirm", "rows"]);
    assert!(said.code == 1 && said.err.contains("name one with --snapshot"), "{said:?}");
    let again =
        ["volume", "restore", "rows", "--to", nodes[0], "--confirm", "rows", "--snapshot", &id(&first)];
    let said = site.cluster.ctl().say(&again);
    assert!(said.code == 0 && !said.err.contains("set-home"), "that is its home: {said:?}");
}

#[test]
fn repository_is_shared_with_another_cluster_and_read_when_it_takes_no_lock() {
    let Some((site, directory)) = with_rows("a shared repository") else { return };
    let (ctl, directory) = (site.cluster.ctl(), directory.path());
    run(&mut restic(directory, &["init"])).expect("the other cluster's first backup creates it");
    let theirs = ["backup", "--tag", "volume:rows", "--tag", "cluster:other", "--stdin"];
    for _ in 0..2 {
        let mut theirs = restic(directory, &theirs);
        assert!(theirs.stdin(fs::File::open(directory.join("secret")).expect("a file")).status().is_ok());
    }
    let restore = ["volume", "restore", "rows", "--confirm", "rows"];
    let refused = ctl.say(&restore);
    assert!(refused.code != 0 && refused.err.contains("of another cluster"), "{refused:?}");

    // One of ours, of a time when the cluster's was ahead.
    let own =
        format!("cluster:{}", ctl.json(&["status"]).expect("shown")["cluster"].as_str().expect("an id"));
    let ahead = ["backup", "--tag", "volume:rows", "--tag", &own, "--tag", "verified", "--stdin"];
    let mut ahead = restic(directory, &[&ahead[..], &["--time", "2099-01-01 00:00:00"]].concat());
    assert!(
        ahead
            .stdin(fs::File::open(directory.join("secret")).expect("a file"))
            .status()
            .expect("restic")
            .success()
    );

    // Their next backup runs while ours is verified, and ends when ours has been refused a lock.
    let mut theirs = restic(directory, &theirs).stdin(Stdio::piped()).spawn().expect("restic");
    let locks = directory.join("repository/volume-rows/locks");
    let is_locked = || fs::read_dir(&locks).expect("locks").count() > 0;
    wait::until_true("their lock", PATIENCE, is_locked).expect("it is made");
    site.ok(&["volume", "set", "rows", "--keep", "1", "--verify", CHECK]);
    let least = site.wait_rows(1);
    let mut backup = ctl.command(&["volume", "backup", "rows"]).spawn().expect("orchctl");
    let tags = || changes_tags(directory);
    wait::until_true("a change of tags", PATIENCE, tags).expect("it is tried");
    wait::until_true("its end", PATIENCE, || !tags()).expect("it is refused");
    theirs.stdin.take().expect("its input").write_all(b"row").expect("written");
    assert!(theirs.wait().expect("it ends").success());
    assert!(backup.wait().expect("it ends").success());
    assert_eq!(site.ok(&["volume", "snapshots", "rows"]).matches("(another cluster)").count(), 3);

    let damaged = directory.join("repository/volume-rows/snapshots").join("a".repeat(64));
    fs::write(&damaged, [0; 100]).expect("written");
    let refused = ctl.say(&restore);
    assert!(refused.code != 0 && refused.err.contains("may be the newest"), "{refused:?}");
    let listed = ctl.say(&["volume", "snapshots", "rows"]);
    assert!(listed.code == 0 && listed.err.contains("may be missing"), "{listed:?}");
    fs::remove_file(damaged).expect("removed");

    // As on a disk that is full.
    fs::remove_dir(&locks).and_then(|()| fs::write(&locks, "")).expect("no directory");
    site.ok(&["exec", "db", "--", "sh", "-c", "echo damage > /data/rows"]);
    site.ok(&restore);
    assert!(site.wait_rows(least) >= least);
    assert_eq!(site.volumes(), 2, "its own, and what it had before");
}

#[test]
fn restore_that_its_agent_leaves_after_the_exchange_restarts_the_service() {
    let Some((site, _directory)) = with_rows("a restore without its last step") else { return };
    let (engine, agent) = (site.node().engine(), site.node().agent());
    site.wait_rows(SOME);
    let before = site.running("db");
    agent.kill().expect("killed");
    let directory = |name: &str| {
        engine.docker(&["volume", "create", name]).expect("a volume");
        engine
            .docker(&["volume", "inspect", "--format", "{{.Mountpoint}}", name])
            .expect("its place")
            .trim()
            .to_owned()
    };
    let [own, former, _] =
        ["rows", "rows.before-1800000000", "rows.before-1800000000.unfinished"].map(directory);
    let exchange = format!("rmdir {former} && mv {own} {former} && mkdir {own}");
    run(site.host().command("sh").args(["-c", &exchange])).expect("exchanged");
    agent.start().expect("started");
    let writes = || run(site.host().command("test").args(["-s", &format!("{own}/rows")])).is_ok();
    wait::until_true("rows in the volume itself", PATIENCE, writes).expect("it is restarted");
    assert_ne!(site.running("db"), before);
    wait::until_true("no unfinished volume", PATIENCE, || site.volumes() == 2).expect("it is removed");
}

#[test]
fn old_snapshots_in_the_root_are_restored_and_new_ones_lie_in_the_volumes_own_repository() {
    let Some((site, directory)) = with_rows("a repository for each volume") else { return };
    let (ctl, directory) = (site.cluster.ctl(), directory.path());
    let root = directory.join("repository");
    // As 0.3 wrote it.
    let dump = ["backup", "--tag", "volume:rows", "--tag", "dump", "--stdin", "--stdin-filename", "rows"];
    fs::write(directory.join("dump"), "old").expect("written");
    let input = fs::File::open(directory.join("dump")).expect("a file");
    assert!(restic_at(&root, PASSWORD, &dump).stdin(input).status().expect("restic").success());
    let listed = ctl.json(&["volume", "snapshots", "rows"]).expect("a list");
    let old = listed[0]["id"].as_str().expect("the old snapshot");
    let has_key = || ctl.say(&["audit", "ls"]).out.contains("end add a key to");
    wait::until_true("the nodes' key", PATIENCE, has_key).expect("it is added");
    assert_eq!(fs::read_dir(root.join("keys")).expect("keys").count(), 2);

    site.ok(&["volume", "backup", "rows", "--hook", "printf new"]);
    for (snapshot, expected) in [(old, "old"), ("latest", "new")] {
        let hook = ["--hook", "cat > /data/read", "--confirm", "rows"];
        site.ok(&[&["volume", "restore", "rows", "--snapshot", snapshot], &hook[..]].concat());
        assert_eq!(site.ok(&["exec", "db", "--", "cat", "/data/read"]), expected);
    }
    let read = ["dump", "latest", "rows"];
    assert_eq!(run(&mut restic(directory, &read)).expect("readable without Orch").trim(), "new");
    assert_eq!(run(&mut restic_at(&root, PASSWORD, &read)).expect("readable").trim(), "old");

    // As when the share is not mounted.
    fs::rename(&root, directory.join("away")).expect("moved");
    let refused = ctl.say(&["volume", "backup", "rows", "--hook", "printf lost"]);
    assert!(refused.code != 0 && refused.err.contains("restic init") && !root.exists(), "{refused:?}");
}
