//! Jobs, crons and one-off runs, as somebody types them, and what the engine ran for it.

use std::io::{BufRead, BufReader};
use std::process::Stdio;
use std::thread::sleep;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tests::cluster::ctl::Said;
use tests::cluster::{Cluster, Container, Node, Plan};
use tests::image::MIMIC_1;
use tests::require::{LAB, can_run};
use tests::wait;

use super::{PATIENCE, Site};

/// So much before a minute its leader dies: it may just have decided, or not.
const BEFORE: Duration = Duration::from_millis(150);
/// Seconds for declaring a cron before its first run is due.
const LEAD_S: u64 = 10;

impl Site {
    fn say(&self, args: &[&str]) -> Said {
        self.cluster.ctl().say(args)
    }

    /// The slots of all containers that a job had, each as often as it had one.
    fn slots(&self, job: &str) -> Vec<String> {
        let mut slots: Vec<String> = self.cluster.containers(job).into_iter().map(|c| c.slot).collect();
        slots.sort();
        slots
    }

    /// Has the server in a job's container end well, and waits until the engine's list shows it.
    fn complete(&self, container: &Container) {
        let ended = || {
            // It may not listen yet, and may end before it can answer.
            drop(self.get(container, "/crash?code=0"));
            self.running(&container.service).iter().all(|other| other.id != container.id)
        };
        wait::until_true("its end", PATIENCE, ended).expect("it ended");
    }

    fn job(&self, name: &str) -> Value {
        let view = self.cluster.ctl().json(&["job", "inspect", name]).expect("a job");
        view[0]["service"]["job"].clone()
    }
}

#[test]
fn job_completes_every_slot_once_a_few_at_a_time() {
    let Some(site) = Site::shared("a job") else { return };
    let mut create = site
        .cluster
        .ctl()
        .command(&["job", "create", "--name", "sums", "--completions", "4", "--concurrency", "2"])
        .arg(MIMIC_1)
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .expect("orchctl starts");
    // Each works until it is told that it is done, so that two are seen at a time however slow the
    // engine is.
    for left in (1..=4).rev() {
        let begun = site.cluster.ask("as many as may run", PATIENCE, || {
            let running = site.running("sums");
            assert!(running.len() <= 2, "too many at a time: {running:?}");
            (running.len() == left.min(2)).then_some(running)
        });
        site.complete(&begun.expect("running")[0]);
    }
    let code = site.cluster.ask("the job's end", PATIENCE, || create.try_wait().expect("a child"));
    assert_eq!(code.expect("it ended").code(), Some(0));
    assert_eq!(site.slots("sums"), ["1", "2", "3", "4"]);
    assert!(site.ok(&["job", "ls"]).contains("complete"), "{}", site.ok(&["job", "ls"]));
    assert!(!site.ok(&["service", "ls"]).contains("sums"), "a job is no service in a list");
    assert!(site.ok(&["why", "sums"]).contains("complete"));
    assert_eq!(site.ok(&["job", "logs", "--no-prefix", "sums"]).matches(" starting, ").count(), 4);
    // It is over: nothing changes it, and nothing of it runs again.
    for refused in [
        &["scale", "sums=5"][..],
        &["service", "update", "--image", "orch/mimic:2", "sums"],
        &["deploy", "sums", "--image", "orch/mimic:2"],
    ] {
        let said = site.say(refused);
        assert!(said.code == 2 && said.err.contains("is a job"), "{}", said.all());
    }
    site.ok(&["job", "rm", "sums"]);
    let gone = || site.cluster.containers("sums").is_empty().then_some(());
    site.cluster.ask("its containers to be gone", PATIENCE, gone).expect("removed");
}

#[test]
fn job_that_fails_says_why_after_its_retries_and_one_that_is_late_is_stopped() {
    let Some(site) = Site::shared("failing jobs") else { return };
    let flags = ["job", "create", "--name", "bad", "--retries", "2", "--restart-delay", "100ms"];
    let said = site.say(&[&flags[..], &[MIMIC_1, "work", "0", "3"]].concat());
    assert_eq!(said.code, 1, "{}", said.all());
    assert!(
        said.err.contains("job bad has failed") && said.err.contains("failed: exited with code 3"),
        "{}",
        said.all()
    );
    let task = &site.cluster.history("bad").expect("tasks")[0];
    assert_eq!(task.restarts, 2, "{task:?}");

    let flags = ["job", "create", "--name", "late", "--deadline", "3s", "--stop-grace-period", "1s"];
    let said = site.say(&[&flags[..], &[MIMIC_1, "serve"]].concat());
    assert!(said.code == 1 && said.err.contains("its deadline"), "{}", said.all());
    site.cluster
        .ask("its container to stop", PATIENCE, || site.running("late").is_empty().then_some(()))
        .expect("stopped");
    assert_eq!(site.job("late")["state"], "failed");

    let said =
        site.say(&["job", "create", "--name", "nowhere", "--pull", "never", "--detach", "orch/none:1"]);
    assert_eq!(said.code, 0, "{}", said.all());
    let waited = site.say(&["job", "wait", "nowhere"]);
    assert!(waited.code == 1 && waited.err.contains("orch/none:1"), "{}", waited.all());
}

/// Reads so many numbered lines of `run`, with a pause after the first.
fn read_with_pause(site: &Site, lines: u32, pause: impl Fn(Pid)) {
    let mut run = site.cluster.ctl().command(&["run", MIMIC_1, "lines", &lines.to_string()]);
    let mut run = run.stdout(Stdio::piped()).spawn().expect("orchctl starts");
    let mut read = 0;
    for line in BufReader::new(run.stdout.take().expect("piped")).lines() {
        assert_eq!(line.expect("text"), format!("{read:099}"));
        read += 1;
        if read == 1 {
            pause(Pid::from_child(&run));
        }
    }
    assert_eq!(read, lines);
    assert!(run.wait().expect("it ends").success());
}

/// Longer than any ping may stay unanswered, and than the job runs.
const PAUSE: Duration = Duration::from_secs(14);

#[test]
fn run_gives_a_slow_reader_every_line() {
    let Some(site) = Site::shared("slow reader") else { return };
    site.create("web", 1, &[]);
    read_with_pause(&site, 60_000, |_| sleep(PAUSE));
}

#[test]
fn run_gives_every_line_once_though_it_was_stopped_or_lost_its_manager() {
    let Some(site) = Site::start("broken reader") else { return };
    read_with_pause(&site, 60_000, |run| {
        kill_process(run, Signal::STOP).expect("stopped");
        sleep(PAUSE);
        kill_process(run, Signal::CONT).expect("continued");
    });
    read_with_pause(&site, 60_000, |_| {
        site.cluster.manager(0).kill().expect("killed");
        site.cluster.manager(0).start().expect("started");
    });
}

#[test]
fn run_prints_what_it_writes_and_ends_as_it_does() {
    let Some(site) = Site::with_web("run", 1, &["--env", "MIMIC_VERSION=like"]) else { return };
    let good = site.say(&["run", "--rm", "--name", "hello", MIMIC_1, "work", "300", "0", "hello", "world"]);
    assert_eq!((good.code, good.out.as_str()), (0, "hello world"), "{}", good.all());
    site.cluster
        .ask("nothing left of it", PATIENCE, || site.cluster.containers("hello").is_empty().then_some(()))
        .expect("removed");

    let bad = site.say(&["run", MIMIC_1, "work", "0", "7", "oops"]);
    assert_eq!((bad.code, bad.out.as_str()), (7, "oops"), "{}", bad.all());
    assert!(bad.err.contains("the work failed with 7"), "{}", bad.all());

    // As the service, but without what only a service has.
    let like = site.say(&["run", "--like", "web", "work", "0", "0", "as", "web"]);
    assert_eq!((like.code, like.out.as_str()), (0, "as web"), "{}", like.all());
    let data = site.host().disk().join("data");
    std::fs::create_dir_all(&data).expect("a directory");
    let mount = format!("type=bind,src={},dst=/data", data.display());
    assert_eq!(site.say(&["service", "update", "web", "--mount-add", &mount]).code, 0);
    let beside = site.say(&["run", "--name", "beside", "--like", "web", "work", "0", "0", "there"]);
    assert!(beside.code == 0 && beside.err.contains("it runs on node"), "{}", beside.all());
    assert!(site.say(&["job", "inspect", "beside", "--json"]).out.contains("node.id=="));

    // Whoever goes away leaves it running.
    let mut left = site
        .cluster
        .ctl()
        .command(&["run", "--name", "left", MIMIC_1])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("orchctl starts");
    site.cluster
        .ask("it to run", PATIENCE, || (!site.running("left").is_empty()).then_some(()))
        .expect("running");
    kill_process(Pid::from_child(&left), Signal::INT).expect("interrupted");
    wait::until_true("its end", PATIENCE, || left.try_wait().expect("a child").is_some()).expect("it ended");
    let said: Said = left.wait_with_output().expect("its output").into();
    assert!(said.code == 130 && said.err.contains("orchctl job wait left"), "{}", said.all());
    site.complete(&site.only("left"));
    for of in ["left", "left.1"] {
        let followed = site.ok(&["logs", "--follow", "--no-prefix", of]);
        assert_eq!(followed.matches(" starting, ").count(), 1, "it ends with the job: {followed}");
    }
    assert_eq!(site.say(&["job", "wait", "left"]).code, 0);
    assert!(site.ok(&["logs", "--no-prefix", "left"]).contains(" starting, "));
}

#[test]
fn cron_runs_once_although_the_leader_dies_when_it_is_due() {
    if !can_run("nodes: a cron and a dying leader", &LAB) {
        return;
    }
    let cluster = Cluster::start(Plan::lab(3, 1)).expect("three managers and a node");
    cluster.load_mimic().expect("the mimic's images");
    cluster.prepare_faults(&[]).expect("clocks that can be set");
    let site = Site { cluster };
    let now = set_clocks_before_a_minute(&site.cluster);
    let cron = ["cron", "set", "--name", "sync", "--schedule", "* * * * *", "--tz", "Europe/Paris"];
    site.ok(&[&cron[..], &[MIMIC_1, "work", "200", "0", "synced"]].concat());
    let leader = site.cluster.leader().expect("a leader");
    let due = next_minute(now());
    wait::until_true("the moment before", Duration::from_secs(70), || now() >= due - BEFORE)
        .expect("time passes");
    site.cluster.manager(leader).kill().expect("killed");
    let runs = site.cluster.ask("the run of that minute", PATIENCE, || {
        let runs = runs(&site).into_iter().filter(|run| run["due"].as_u64() == Some(micros(due)));
        let runs: Vec<Value> = runs.collect();
        (!runs.is_empty() && runs.iter().all(|run| run["state"] == "complete")).then_some(runs)
    });
    let runs = runs.expect("it ran");
    assert_eq!(runs.len(), 1, "{runs:?}");
    let job = format!("sync-{}", due.as_secs() / 60);
    assert_eq!(runs[0]["job"][1], job.as_str());
    assert_eq!(site.slots(&job), ["1"], "one container, once");
    assert_eq!(site.ok(&["logs", "--no-prefix", &job]), "synced");
    assert!(site.ok(&["why", "sync"]).contains("complete"));
    site.ok(&["cron", "suspend", "sync"]);
    assert!(site.ok(&["cron", "inspect", "sync"]).contains("suspended"));
    site.ok(&["cron", "run-now", "sync"]);
    site.ok(&["cron", "rm", "sync"]);
    site.cluster
        .ask("its jobs to go with it", PATIENCE, || site.cluster.containers(&job).is_empty().then_some(()))
        .expect("gone");
}

fn runs(site: &Site) -> Vec<Value> {
    let cron = site.cluster.ctl().json(&["cron", "inspect", "sync"]).unwrap_or_default();
    cron["runs"].as_array().cloned().unwrap_or_default()
}

/// Sets the clocks of all daemons ahead to [`LEAD_S`] before a whole minute, and returns their clock.
fn set_clocks_before_a_minute(cluster: &Cluster) -> impl Fn() -> Duration + use<> {
    let now = || SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970");
    let ahead_s = (120 - LEAD_S - now().as_secs() % 60) % 60;
    for daemon in cluster.managers().iter().chain(cluster.nodes().iter().map(Node::agent)) {
        daemon.shim().expect("a shim").set_clock(ahead_s.cast_signed()).expect("set");
    }
    move || now() + Duration::from_secs(ahead_s)
}

/// The first whole minute that is at least three seconds away.
fn next_minute(now: Duration) -> Duration {
    Duration::from_secs(((now.as_secs() + 3) / 60 + 1) * 60)
}

fn micros(at: Duration) -> u64 {
    u64::try_from(at.as_micros()).expect("of this century")
}

#[test]
fn run_prints_each_attempt_once_though_their_containers_are_removed_meanwhile() {
    let Some(site) = Site::shared("attempts of a run") else { return };
    let retries = ["--retries", "12", "--restart-delay", "100ms", "--restart-max-delay", "100ms"];
    let ran = site.say(&[&["run"], &retries[..], &[MIMIC_1, "work", "200", "7", "hello"]].concat());
    assert_eq!((ran.code, ran.out.lines().count()), (7, 13), "{}", ran.all());
    assert!(!ran.err.contains("warning"), "{}", ran.err);
}

#[test]
fn a_job_that_a_reboot_ends_with_0_has_failed_and_one_that_ends_without_its_agent_is_complete() {
    let Some(site) = Site::start("a job and a reboot") else { return };
    let (agent, engine) = (site.cluster.node(0).agent(), site.host().engine());
    site.create("seed", 1, &["--restart-condition", "none", MIMIC_1]);
    for (job, reboots, code) in [("done", false, 0), ("cut", true, 1)] {
        site.ok(&["job", "create", "--detach", "--name", job, "--retries", "0", MIMIC_1]);
        let serves = || site.running(job).pop().filter(|container| site.get(container, "/version").is_ok());
        let container = site.cluster.ask("it to run", PATIENCE, serves).expect("running");
        agent.stop().expect("stopped");
        match reboots {
            true => engine.restart().expect("restarted"),
            false => site.complete(&container),
        }
        assert_eq!(engine.inspect(&container.id, "{{.State.ExitCode}}").expect("it is there"), "0");
        agent.start().expect("started");
        let said = site.say(&["job", "wait", job]);
        assert_eq!(said.code, code, "{}", said.all());
    }
    let is_told = || site.ok(&["why", "seed"]).contains("failed: exited with code 0 (often: its machine");
    wait::until_true("the end of what runs once", PATIENCE, is_told).expect("it is told");
}

#[test]
fn run_gives_a_pipe_the_line_ends_that_were_written() {
    let Some(site) = Site::shared("the bytes of a run") else { return };
    let ran = site.cluster.ctl().command(&["run", MIMIC_1, "work", "0", "0", "a,b\r\nend"]).output();
    assert_eq!(ran.expect("orchctl starts").stdout, b"a,b\r\nend\n");
}
