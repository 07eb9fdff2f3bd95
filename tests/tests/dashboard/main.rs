//! The dashboard in a real browser, against real managers and agents with preview engines: every
//! page and every button once. The browser may ask nobody but the manager, and has nothing to
//! complain about.
//!
//! `PICTURE=FILE` writes what the first page shows; the README's is made so.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use tests::cluster::{Cluster, Plan};
use tests::directory::Directory;
use tests::http::get;
use tests::image::{MIMIC_1, MIMIC_CHECKED, MIMIC_CHECKED_2, MIMIC_FAILING};
use tests::require::{Need, can_run};

const PATIENCE: Duration = Duration::from_secs(90);
/// What a script does in a browser, until it says `done`.
fn browse(cluster: &Cluster, script: &str, words: &[&str]) {
    let said = tests::browser::browse(cluster, script, words).unwrap_or_else(|error| panic!("{error:#}"));
    assert!(said.ends_with("done"), "{said}");
}

fn create(cluster: &Cluster, name: &str, replicas: &str, image: &str, more: &[&str]) {
    let words = ["service", "create", "--name", name, "--replicas", replicas, "--quiet"];
    cluster.ctl().ok(&[&words[..], more, &[image]].concat()).expect("created");
}

/// A day at a synchrotron: a release waits for a word, a service fails, and a beamline has beam
/// time.
fn busy() -> Cluster {
    let cluster = Cluster::start(Plan::preview(3, 5)).expect("managers, agents and preview engines");
    let ctl = cluster.ctl();
    for (name, replicas) in
        [("data-portal", "2"), ("elog", "1"), ("exi", "2"), ("mxcube-web", "3"), ("sample-tracking", "2")]
    {
        let ports = ["--publish", "published=8081,target=8080,http", "--env", "MIMIC_FAIL_EVERY=20"];
        let more = match name {
            "exi" => &ports[..],
            "elog" => &["--label", "com.docker.stack.namespace=mx"],
            _ => &[],
        };
        create(&cluster, name, replicas, MIMIC_1, &[&["--detach"], more].concat());
    }
    let more = ["--update-monitor", "1s", "--publish", "published=8080,target=8080,http"];
    create(&cluster, "ispyb", "3", MIMIC_CHECKED, &more);
    let context = cluster.dir().join("ann.toml").display().to_string();
    ctl.ok(&["user", "create", "ann", "--role", "viewer", "--out", &context]).expect("a person");
    let cron =
        ["cron", "set", "--name", "nightly", "--schedule", "12 4 * * *", MIMIC_1, "work", "0", "0", "synced"];
    ctl.ok(&cron).and_then(|_| ctl.ok(&["cron", "run-now", "nightly"])).expect("a job that has ended");
    let beamline = cluster.node(4).name();
    ctl.ok(&["node", "update", beamline, "--label-add", "beamline=id23-1"]).expect("labelled");
    let freeze = [
        "freeze",
        "set",
        "id23-1",
        "--nodes",
        "beamline=id23-1",
        "--for",
        "6h",
        "--reason",
        "beam time MX-2521",
    ];
    ctl.ok(&freeze).expect("frozen");
    create(&cluster, "user-office-sync", "1", MIMIC_FAILING, &["--detach"]);
    let job = "https://gitlab.example/mx/ispyb/-/jobs/48213";
    let deploy = [
        "deploy",
        "ispyb",
        "--image",
        MIMIC_CHECKED_2,
        "--canary",
        "1",
        "--manual",
        "--detach",
        "--job",
        job,
        "--despite-freeze",
        "agreed with the beamline",
    ];
    ctl.ok(&deploy).expect("under way");
    for name in ["data-portal", "elog", "exi", "mxcube-web", "sample-tracking"] {
        let wanted = if name == "elog" {
            1
        } else if name == "mxcube-web" {
            3
        } else {
            2
        };
        cluster.wait_healthy(name, wanted, PATIENCE).expect("healthy");
    }
    let waits = || {
        let status = ctl.json(&["service", "inspect", "ispyb"]).ok()?;
        status.to_string().contains("awaiting-promotion").then_some(())
    };
    cluster.ask("the canary to be good", PATIENCE, waits).expect("it waits for a word");
    let fails = || ctl.ok(&["status"]).ok()?.contains("user-office-sync").then_some(());
    cluster.ask("the failing service to be told of", PATIENCE, fails).expect("told");
    cluster
}

#[test]
fn each_page_and_button_works_and_asks_nobody_but_the_manager() {
    if !can_run("dashboard", &[Need::Browser, Need::Python]) {
        return;
    }
    let cluster = busy();
    let link = tests::browser::login_link(&cluster).expect("a link");
    let picture = std::env::var("PICTURE").unwrap_or_default();
    let node = cluster.node(0).address();
    let (ends, is_over) = mpsc::channel::<()>();
    std::thread::scope(|scope| {
        scope.spawn(move || {
            for port in [8080, 8081].into_iter().cycle() {
                let _ = get((node, port).into(), "/version", Duration::from_secs(5));
                if is_over.recv_timeout(Duration::from_millis(20)) != Err(RecvTimeoutError::Timeout) {
                    break;
                }
            }
        });
        let _ends = ends;
        browse(&cluster, "tour", &[link.trim(), cluster.node(0).name(), &picture]);
    });
}

#[test]
fn people_log_in_with_their_password_and_see_no_button_that_is_not_theirs() {
    if !can_run("dashboard_login", &[Need::Browser, Need::Python, Need::Directory]) {
        return;
    }
    let place = tempfile::tempdir().expect("a directory");
    let directory = Directory::start(place.path()).expect("slapd");
    directory.person("ann", "ann-secret").expect("a person");
    directory.group("mx", &["ann"]).expect("a group");
    let cluster = Cluster::start(Plan::loopback(1)).expect("a manager");
    let method = directory.login_method();
    let method: Vec<&str> = method.iter().map(String::as_str).collect();
    let role = ["--role", "team:ispyb@cn=mx,ou=groups,dc=example"];
    cluster.ctl().ok(&[&method[..], &role].concat()).expect("declared");
    for name in ["ispyb", "shop"] {
        create(&cluster, name, "0", MIMIC_1, &["--detach"]);
    }
    let page = format!("https://{}/", cluster.address(0));
    let ready = place.path().join("ready");
    std::thread::scope(|scope| {
        let browsing = scope
            .spawn(|| browse(&cluster, "login", &[&page, "ann", "ann-secret", &ready.to_string_lossy()]));
        let has_looked = || (ready.exists() || browsing.is_finished()).then_some(());
        cluster.ask("ann to look around", 5 * PATIENCE, has_looked).expect("she did");
        cluster.ctl().ok(&["user", "update", "ldap:ann", "--disable"]).expect("disabled");
    });

    let manager = cluster.manager(0);
    manager.stop().expect("it ends");
    let config = manager.dir().join("manager.toml");
    let before = std::fs::read_to_string(&config).unwrap_or_default();
    std::fs::write(&config, format!("open_overview = true\n{before}")).expect("written");
    manager.start().expect("it starts");
    cluster.ask("a leader", PATIENCE, || cluster.ctl().ok(&["status"]).ok()).expect("it leads");
    browse(&cluster, "wall", &[&page]);
}
