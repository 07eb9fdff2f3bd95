//! What the real Prometheus makes of the metrics, and of the rules in deploy/prometheus.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::Result;
use tests::binaries::workspace;
use tests::cluster::{Cluster, PATIENCE, Plan};
use tests::command::{cached, run};
use tests::shim::Shim;
use tests::{debian, http, wait};

/// The programs of Debian's package, unpacked on first use.
fn programs() -> Result<PathBuf> {
    let root = cached("debian", "prometheus", |root| debian::unpack("bookworm", &["prometheus"], root))?;
    Ok(root.join("usr/bin"))
}

/// Beside a manager, whose address no other test has.
fn beside(cluster: &Cluster, index: usize, number: u16) -> SocketAddr {
    let manager: SocketAddr = cluster.address(index).parse().expect("an address");
    SocketAddr::new(manager.ip(), manager.port() + number)
}

/// Restarts a manager with metrics; where they are.
fn with_metrics(cluster: &Cluster, index: usize) -> SocketAddr {
    let (address, manager) = (beside(cluster, index, 8), cluster.manager(index));
    manager.stop().expect("stopped");
    let config = manager.dir().join("manager.toml");
    let before = fs::read_to_string(&config).unwrap_or_default();
    fs::write(&config, format!("metrics = \"{address}\"\n{before}")).expect("written");
    manager.start().expect("started");
    address
}

/// A Prometheus that reads one address every second; ends with the test.
struct Prometheus {
    server: Child,
    address: SocketAddr,
}

impl Drop for Prometheus {
    fn drop(&mut self) {
        drop(self.server.kill());
        drop(self.server.wait());
    }
}

impl Prometheus {
    /// One at `address` that reads from `target`.
    fn start(
        programs: &Path,
        directory: &Path,
        [address, target]: [SocketAddr; 2],
        rules: &Path,
    ) -> Prometheus {
        let config = format!(
            "global: {{ scrape_interval: 1s, evaluation_interval: 1s }}\nrule_files: [{}]\n\
             scrape_configs: [{{ job_name: orch, static_configs: [{{ targets: [\"{target}\"] }}] }}]\n",
            rules.display()
        );
        let file = directory.join("prometheus.yml");
        fs::write(&file, config).expect("written");
        let server = Command::new(programs.join("prometheus"))
            .arg(format!("--config.file={}", file.display()))
            .arg(format!("--storage.tsdb.path={}", directory.join("data").display()))
            .arg(format!("--web.listen-address={address}"))
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn();
        Prometheus { server: server.expect("Prometheus starts"), address }
    }

    /// The value of an expression once it has one.
    fn value(&self, expression: &str) -> String {
        let found = wait::until(expression, PATIENCE, || {
            let path = format!("/api/v1/query?query={expression}");
            let answer = http::send("GET", self.address, &path, &[], PATIENCE).ok()?;
            let said: serde_json::Value = serde_json::from_str(&answer.body).ok()?;
            Some(said["data"]["result"][0]["value"][1].as_str()?.to_owned())
        });
        found.expect("a value")
    }
}

#[test]
fn prometheus_reads_the_metrics_and_its_rules_name_only_what_is_there() {
    let programs = programs().expect("Prometheus");
    let rules = workspace().join("deploy/prometheus/orch.rules.yaml");
    let check = run(Command::new(programs.join("promtool")).args(["check", "rules"]).arg(&rules));
    check.expect("rules that Prometheus loads");
    let cases = workspace().join("tests/tests/processes/rules.yaml");
    run(Command::new(programs.join("promtool")).args(["test", "rules"]).arg(cases)).expect("they fire");

    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    let address = with_metrics(&cluster, 0);
    let create =
        ["service", "create", "--name", "web", "--replicas", "2", "--detach", "registry.example/web:1"];
    cluster.ctl().ok(&create).expect("a service that waits for a node");

    cluster
        .ctl()
        .ok(&["job", "create", "--name", "dump", "--detach", "registry.example/web:1"])
        .expect("a job");

    let cron = ["cron", "set", "--name", "nightly", "--schedule", "0 3 29 2 *", "--deadline", "1s", "app:1"];
    cluster.ctl().ok(&cron).expect("a cron");
    assert_eq!(cluster.ctl().say(&["check", "cron", "nightly"]).code, 0);
    assert_eq!(cluster.ctl().say(&["check", "cron", "nigthly"]).code, 3);
    assert_ne!(
        cluster.ctl().say(&["cron", "run-now", "--timeout", "30s", "nightly"]).code,
        0,
        "it has no node"
    );
    // Until its task is stopped, what that waits for is told first.
    let is_told =
        || Some(cluster.ctl().say(&["check", "cron", "nightly"])).filter(|it| it.out.contains("failed"));
    let checked = cluster.ask("the failed run to be told", PATIENCE, is_told).expect("it is");
    assert!([1, 2].contains(&checked.code), "{checked:?}");

    let directory = tempfile::tempdir().expect("a directory");
    let prometheus =
        Prometheus::start(&programs, directory.path(), [beside(&cluster, 0, 2), address], &rules);
    assert_eq!(prometheus.value("orch_service_replicas_wanted"), "2");
    assert_eq!(prometheus.value("orch_service_replicas_ready"), "0", "what is 0 is there");
    assert_eq!(prometheus.value("orch_has_leader"), "1");
    assert_eq!(prometheus.value("orch_cron_failed"), "1");
    assert_ne!(prometheus.value("orch_answers_bytes_total"), "0", "orchctl had answers");

    let text = http::send("GET", address, "/metrics", &[], PATIENCE).expect("metrics").body;
    assert!(!text.contains("dump"), "a job is no service that is down\n{text}");
    let rules = fs::read_to_string(rules).expect("rules");
    // The others are of the metrics of nodes, which the lane of traffic has.
    let (rules, _) = rules.split_once("name: orch-nodes").expect("two groups");
    let is_letter = |letter: char| letter.is_ascii_alphanumeric() || letter == '_';
    let expressions = rules.lines().filter_map(|line| line.trim().strip_prefix("expr: "));
    for name in expressions.flat_map(|line| line.split(|letter| !is_letter(letter))) {
        // There is no node and no volume here, and so nothing is said of them.
        let is_said = |name: &str| !["orch_node_", "orch_volume_"].iter().any(|of| name.starts_with(of));
        if name.starts_with("orch_") && is_said(name) {
            let family = name.trim_end_matches("_bucket").trim_end_matches("_total");
            assert!(text.contains(&format!("# TYPE {family} ")), "a rule names {name}\n{text}");
        }
    }
}

#[test]
fn no_healthy_manager_is_said_to_be_down_and_the_last_one_says_that_nobody_leads() {
    let cluster = Cluster::start(Plan::loopback(3)).expect("three managers");
    let library = Shim::compile(cluster.dir()).expect("a library");
    for manager in cluster.managers() {
        let orders = cluster.dir().join(format!("{}.orders", manager.name()));
        manager.set_shim(Shim::new(&library, orders).expect("a shim"));
    }
    let addresses = [0, 1, 2].map(|index| with_metrics(&cluster, index));
    let scrape = |index: usize| {
        let answer = http::send("GET", addresses[index], "/metrics", &[], PATIENCE).ok()?;
        Some(answer.body)
    };
    let all_up = || {
        let all: String = (0..3).filter_map(scrape).collect();
        let up: Vec<&str> = all.lines().filter(|line| line.starts_with("orch_manager_up{")).collect();
        all.matches("\norch_has_leader 1\n").count() == 3
            && !up.is_empty()
            && up.iter().all(|line| line.ends_with(" 1"))
    };
    // Followers have heard from each other in the last election.
    let steadily = || wait::steadily("all are up", Duration::from_secs(1), all_up).is_ok();
    wait::until_true("all managers to be up for all who say so", PATIENCE, steadily).expect("they are");

    // The rules take the maximum, so old numbers of one manager would hide an outage.
    let leader = cluster.leader().expect("a leader");
    let follower = (leader + 1) % 3;
    let disk = cluster.manager(follower).shim().expect("set above");
    disk.hang_syncs(true).expect("hangs");
    let created = cluster.manager_says(leader, &["service", "create", "--name", "web", "--detach", "app:1"]);
    assert_eq!(created.code, 0, "{created:?}");
    let current = || scrape(follower).filter(|text| text.contains("orch_service_replicas_wanted{"));
    wait::until("a follower whose disk hangs to tell of it", PATIENCE, current).expect("it asks the leader");
    let says_so = || scrape(follower).is_some_and(|text| text.contains("\norch_disk_hangs 1\n"));
    wait::until_true("it to say that its disk hangs", PATIENCE, says_so).expect("it does");
    disk.hang_syncs(false).expect("goes on");

    for index in [1, 2] {
        cluster.manager(index).stop().expect("stopped");
    }
    let alone = || scrape(0).filter(|text| text.contains("\norch_has_leader 0\n"));
    let text = wait::until("a scrape without a leader", PATIENCE, alone).expect("it answers");
    assert!(!text.contains("orch_service_"), "{text}");
}

#[test]
fn a_dead_manager_is_down_although_its_replacement_has_its_name() {
    let cluster = Cluster::start(Plan::loopback(3)).expect("three managers");
    let addresses = [0, 1, 2].map(|index| with_metrics(&cluster, index));
    let leader = cluster.leader().expect("a leader");
    let lost = (leader + 1) % 3;
    let (manager, elsewhere) = (cluster.manager(lost), beside(&cluster, lost, 7421).to_string());
    manager.kill().expect("killed");
    fs::remove_dir_all(manager.dir()).expect("removed");
    let (token, known) = (cluster.token("manager", 1).expect("a token"), cluster.address(leader));
    let join = ["join", "--manager", &known, "--token", &token, "--name", manager.name()];
    let said = manager.call(&[&join[..], &["--address", &elsewhere, "--listen", &elsewhere]].concat());
    assert_eq!(said.expect("it ends").code, 0);
    manager.start().expect("started");
    let heard = || {
        let rows = cluster.ctl().json(&["manager", "ls"]).ok()?;
        (rows.as_array()?.iter().filter(|row| row["reachable"] == true).count() == 3).then_some(())
    };
    cluster.ask("the replacement to be heard", PATIENCE, heard).expect("it is");
    let line = format!("\norch_manager_up{{manager=\"{}\"}} 0\n", manager.name());
    let scrape = |at: &SocketAddr| http::send("GET", *at, "/metrics", &[], PATIENCE).ok();
    let is_down = || addresses.iter().filter_map(scrape).any(|answer| answer.body.contains(&line));
    wait::until_true("the dead one to be down", PATIENCE, is_down).expect("it is");
    wait::steadily("the dead one is down", Duration::from_secs(2), is_down).expect("it stays so");
}
