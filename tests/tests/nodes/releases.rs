//! Deployments as a pipeline makes them: the command lines of deploy/gitlab, their exit codes, and what runs afterwards.

use std::net::SocketAddr;
use std::process::{Child, Stdio};
use std::time::Duration;

use serde_json::Value;
use tests::cluster::ctl::Said;
use tests::image::{MIMIC_1, MIMIC_2, MIMIC_BROKEN, MIMIC_CHECKED, MIMIC_FAILING};
use tests::load::{Load, Plan};
use tests::wait;

use super::{PATIENCE, Site};

const STATUS: &str =
    "http:8080/ispyb/ispyb-ws/rest/schema/status,body-not=Exception,interval=300ms,failures=2";
/// Two replicas that show what is wrong with a release, and go back by themselves.
const FLAGS: [&str; 10] = [
    "--restart-delay",
    "100ms",
    "--probe-readiness",
    STATUS,
    "--update-failure-action",
    "rollback",
    "--update-monitor",
    "1s",
    "--update-progress-deadline",
    "90s",
];

impl Site {
    fn deploy(&self, image: &str, more: &[&str]) -> Said {
        let args = [&["deploy", "web", "--image", image, "--wait"], more].concat();
        self.cluster.ctl().say(&args)
    }

    /// Deploys a release that has to go back, with more time for it where the machine needs that to
    /// show why. What came of each try; the last one says why.
    fn goes_back(&self, image: &str, why: &str) -> Vec<Said> {
        let update = |deadline: &str| {
            self.ok(&["service", "update", "web", "--update-progress-deadline", deadline, "--detach"]);
        };
        let mut tries: Vec<Said> = Vec::new();
        for deadline in ["15s", "60s"] {
            update(deadline);
            let said = self.deploy(image, &[]);
            assert!(said.code == 3 && said.err.contains("was rolled back"), "{}", said.all());
            let shown = said.err.contains(why);
            tries.push(said);
            if shown {
                break;
            }
        }
        update("90s");
        let last = tries.last().expect("a try");
        assert!(last.err.contains(why), "{why}: {}", last.all());
        tries
    }

    /// What each replica says that it is, once all answer that the engine lists.
    fn versions(&self) -> Vec<String> {
        wait::until_every(tests::cluster::ASK, "every replica to answer", PATIENCE, || self.answered())
            .expect("every replica answers")
    }

    /// The same, while replicas come and go; `None` when one does not answer.
    fn answered(&self) -> Option<Vec<String>> {
        let answers = self.running("web").into_iter().map(|container| {
            let answer = self.get(&container, "/version").ok()?;
            let body: Value = serde_json::from_str(&answer.body).ok()?;
            Some(body["version"].as_str()?.to_owned())
        });
        answers.collect()
    }

    /// Clients of port 80, once it answers.
    fn load(&self, keep_alive: bool) -> Load {
        let target = SocketAddr::from((self.host().address(), 80));
        let served = || self.host().get(target, "/version").is_ok_and(|answer| answer.status == 200);
        wait::until_true("the published port to answer", PATIENCE, served).expect("it answers");
        Load::start(Plan {
            namespace: self.cluster.lab().switch().namespace().to_owned(),
            targets: vec![target],
            method: "GET",
            path: "/version".into(),
            clients: 4,
            every: Duration::from_millis(40),
            keep_alive,
        })
    }

    fn releases(&self) -> Vec<(u64, String)> {
        let history = self.cluster.ctl().json(&["service", "history", "web"]).expect("a history");
        let releases = history.as_array().expect("a list").iter();
        let read = |r: &Value| {
            (r["number"].as_u64().expect("a number"), r["result"].as_str().expect("a result").to_owned())
        };
        releases.map(read).collect()
    }
}

fn results(releases: &[(u64, String)]) -> Vec<&str> {
    releases.iter().map(|(_, result)| result.as_str()).collect()
}

#[test]
fn good_release_lands_and_bad_ones_go_back_by_themselves_with_what_they_said() {
    let Some(site) = Site::shared("releases") else { return };
    site.create("web", 2, &FLAGS);

    let job = "https://gitlab.example/mx/ispyb/-/jobs/1";
    let good = site.deploy(MIMIC_2, &["--job", job]);
    assert_eq!(good.code, 0, "{}", good.all());
    assert_eq!(site.versions(), ["2", "2"]);
    let again = site.deploy(MIMIC_2, &[]);
    assert!(again.code == 0 && again.out.contains("already"), "{}", again.all());
    assert!(site.ok(&["service", "history", "web"]).contains(job));

    let before = site.ids("web");
    // Its last lines.
    let failing = site.goes_back(MIMIC_FAILING, "initialisation failed: no database");
    assert_eq!(site.versions(), ["2", "2"]);

    let broken = site.goes_back(MIMIC_BROKEN, "the body matches Exception");
    assert!(
        broken.iter().all(|said| !said.err.contains("code 3")),
        "that was the release before: {broken:?}"
    );
    assert_eq!(site.versions(), ["2", "2"]);
    // The new one came beside the old one, so that none of these had to go.
    site.has("web", &before);
    let bad = ["rolled-back", "done"].repeat(failing.len() + broken.len());
    assert_eq!(results(&site.releases()), [&["done", "done"][..], &bad].concat());

    // Back to the first one, whatever came since.
    site.ok(&["service", "rollback", "web", "--to", "1"]);
    assert_eq!(site.versions(), ["1", "1"]);
    let unknown = site.cluster.ctl().say(&["service", "rollback", "web", "--to", "99"]);
    assert!(unknown.code == 5 && unknown.err.contains("no release 99"), "{}", unknown.all());
}

#[test]
fn a_way_back_has_the_former_replicas_again_and_starts_none() {
    let Some(site) = Site::shared("standby") else { return };
    let flags = ["--limit-memory", "64m", "--publish", "published=80,target=8080,http,slow-start=0s"];
    site.create("web", 2, &[&FLAGS[..], &flags, &["--update-standby", "10m"]].concat());
    let old = site.ids("web");
    let good = site.deploy(MIMIC_2, &[]);
    assert_eq!(good.code, 0, "{}", good.all());
    assert_eq!(site.ids("web").len(), 4, "the former replicas run on");
    assert!(site.ok(&["service", "ps", "web"]).contains("running (healthy), stands by"));
    assert!(site.ok(&["why", "web"]).contains("2 replicas of the release before stand by"));

    let load = site.load(true);
    load.wait_for(100).expect("requests");
    site.ok(&["service", "rollback", "web"]);
    load.wait_for(100).expect("requests");
    let outcome = load.finish();
    assert_eq!(outcome.failed(), 0, "{:?}", outcome.failures);
    wait::until_true("the release that was left to end", PATIENCE, || site.ids("web") == old)
        .expect("only the old ones");
    assert_eq!(site.versions(), ["1", "1"]);
}

#[test]
fn no_replica_changes_before_the_pre_deploy_hook_has_succeeded() {
    let Some(site) = Site::shared("hooks") else { return };
    site.create("web", 2, &[&FLAGS[..], &["--pre-deploy", "/mimic help"]].concat());
    let good = site.deploy(MIMIC_2, &[]);
    assert_eq!(good.code, 0, "{}", good.all());
    assert_eq!(site.versions(), ["2", "2"]);
    assert!(site.ok(&["logs", "web.hook"]).contains("usage: mimic"), "its own command ran");

    // Nobody listens in its container, so that this one fails; twice, since it is tried again.
    let failing = ["--pre-deploy", "/mimic check", "--pre-deploy-retries", "1", "--pre-deploy-migration"];
    site.ok(&[&["service", "update", "web"][..], &failing].concat());
    let before = site.ids("web");
    let failed = site.deploy(MIMIC_1, &[]);
    assert_eq!(failed.code, 3, "{}", failed.all());
    assert!(failed.err.contains("the pre-deploy hook failed"), "{}", failed.all());
    assert!(failed.err.contains("| unhealthy: "), "its last lines: {}", failed.all());
    assert!(failed.err.contains("the migration of release 3 is not undone"), "{}", failed.all());
    // No replica was touched.
    site.has("web", &before);
    assert_eq!(results(&site.releases()), ["done", "done", "rolled-back", "done"]);

    // It outlasts its time: nothing waits for it beyond that.
    let slow = ["--pre-deploy", "/mimic serve", "--pre-deploy-timeout", "3s", "--pre-deploy-retries", "0"];
    site.ok(&[&["service", "update", "web"][..], &slow].concat());
    let late = site.deploy(MIMIC_1, &[]);
    assert!(late.code == 3 && late.err.contains("has not ended within its time"), "{}", late.all());
    site.has("web", &before);
    let asked = site.cluster.ctl().say(&["service", "rollback", "web", "--to", "1"]);
    assert!(asked.code == 2 && asked.err.contains("release 5 came with a migration"), "{}", asked.all());
    assert_eq!(site.ids("web"), before, "nothing has begun");
    let back = site.cluster.ctl().say(&["service", "rollback", "web", "--to", "1", "--keep-migration"]);
    assert!(back.code == 0 && back.err.contains("release 5 came with a migration"), "{}", back.all());
    assert_eq!(site.versions(), ["1", "1"]);
}

#[test]
fn second_deployment_is_told_who_is_busy_and_a_killed_runner_changes_nothing() {
    let Some(site) = Site::start("two deployments") else { return };
    site.create("web", 3, &FLAGS);
    // The release waits for a paused node, so it is under way however late the second one comes.
    site.ok(&["node", "pause", site.node().name()]);
    let mut runner = spawned(&site, &["deploy", "web", "--image", MIMIC_2, "--job", "pipeline 7"]);
    let busy = || {
        let status = site.cluster.ctl().json(&["deploy", "status", "web"]).ok()?;
        (status["rollout"]["state"] == "updating").then_some(())
    };
    site.cluster.ask("a deployment under way", PATIENCE, busy).expect("it began");
    let second = site.deploy(MIMIC_BROKEN, &[]);
    assert_eq!(second.code, 5, "{}", second.all());
    assert!(second.err.contains("pipeline 7") && second.err.contains(MIMIC_2), "{}", second.all());
    runner.kill().expect("killed");
    runner.wait().expect("it ended");
    site.ok(&["node", "activate", site.node().name()]);

    // The same again follows it; another one may wait for its end.
    let follower = site.deploy(MIMIC_2, &[]);
    assert_eq!(follower.code, 0, "{}", follower.all());
    assert_eq!(site.versions(), ["2", "2", "2"]);
    assert_eq!(results(&site.releases()), ["done", "done"]);

    let mut runner = spawned(&site, &["deploy", "web", "--image", MIMIC_1]);
    let has_begun = || (site.releases().len() == 3).then_some(());
    site.cluster.ask("the third release", PATIENCE, has_begun).expect("it began");
    let patient = site.deploy(MIMIC_2, &["--wait-busy", "90s", "--timeout", "90s"]);
    assert_eq!(patient.code, 0, "{}", patient.all());
    runner.wait().expect("it ended");
    assert_eq!(site.versions(), ["2", "2", "2"]);
    assert_eq!(results(&site.releases()), ["done", "done", "done", "done"]);
}

#[test]
fn canaries_wait_for_a_word_and_no_request_fails_meanwhile() {
    let Some(site) = Site::shared("canaries") else { return };
    site.create(
        "web",
        3,
        &[&FLAGS[..], &["--publish", "published=80,target=8080,slow-start=0s,http", "--drain", "5s"]]
            .concat(),
    );
    let load = site.load(false);

    let canary = site.deploy(MIMIC_2, &["--canary", "1", "--manual"]);
    assert_eq!(canary.code, 0, "{}", canary.all());
    assert!(canary.out.contains("orchctl deploy promote web"), "{}", canary.all());
    let mut versions = site.versions();
    versions.sort();
    assert_eq!(versions, ["1", "1", "2"]);
    let busy = site.deploy(MIMIC_BROKEN, &[]);
    assert_eq!(busy.code, 5, "canaries that wait are a deployment under way: {}", busy.all());
    assert_eq!(site.deploy(MIMIC_2, &["--canary", "1", "--manual"]).code, 0, "the same again");
    let for_all = site.deploy(MIMIC_2, &[]);
    assert!(for_all.code == 5 && for_all.err.contains("for its canaries only"), "{for_all:?}");
    site.ok(&["run", "--like", "web", "--name", "report", "--detach", "--", "work", "10", "0"]);
    let job = site.cluster.ctl().json(&["job", "inspect", "report"]).expect("the job");
    assert_eq!(job[0]["service"]["spec"]["template"]["container"]["image"], MIMIC_1, "it is not released");

    site.ok(&["deploy", "abort", "web"]);
    assert_eq!(site.versions(), ["1", "1", "1"]);
    assert_eq!(results(&site.releases()), ["done", "aborted", "done"]);

    site.ok(&["deploy", "web", "--image", MIMIC_2, "--canary", "34%", "--soak", "1s"]);
    assert_eq!(site.versions(), ["2", "2", "2"]);
    let outcome = load.finish();
    assert!(outcome.asked > 100 && outcome.failed() == 0, "{outcome:?}");
}

#[test]
fn way_back_leads_past_releases_that_were_never_done_and_is_taken_once() {
    let Some(site) = Site::shared("superseded releases") else { return };
    site.create("web", 1, &["--probe-readiness", STATUS, "--update-monitor", "100ms"]);
    site.ok(&["deploy", "web", "--image", MIMIC_2]);
    let mut waiting = spawned(&site, &["deploy", "web", "--image", MIMIC_BROKEN]);
    wait::until_true("release 3", PATIENCE, || site.releases().len() == 3).expect("it begins");
    site.ok(&["service", "update", "web", "--env-add", "STILL=broken", "--detach"]);
    assert_eq!(waiting.wait().expect("it ends").code(), Some(5), "it was superseded");
    for to in [&[][..], &[], &["--to", "2"]] {
        site.ok(&[&["service", "rollback", "web", "--once"], to].concat());
        assert_eq!((site.versions(), site.releases().len()), (vec!["2".to_owned()], 5));
    }

    // A rollback that is paused does not lead to what it leaves.
    site.ok(&["service", "rollback", "web", "--to", "3", "--detach"]);
    site.ok(&["deploy", "pause", "web"]);
    let refused = site.cluster.ctl().say(&["service", "rollback", "web"]);
    assert!(refused.code == 5 && refused.err.contains("deploy resume"), "{}", refused.all());
}

#[test]
fn why_names_a_target_port_on_which_nothing_listens() {
    let Some(site) = Site::shared("wrong target") else { return };
    site.declare("unchecked", &["--publish", "published=8080,target=82", MIMIC_1]);
    let waits = || site.cluster.ctl().say(&["why", "unchecked"]).out.contains("port 82").then_some(());
    wait::until_every(tests::cluster::ASK, "why to name the port", PATIENCE, waits).expect("told");
    site.ok(&["service", "rm", "unchecked"]);

    // A declared check decides about readiness, so only the proxy finds the port closed.
    site.create("web", 1, &["--publish", "published=80,target=81,http", MIMIC_CHECKED]);
    let target = SocketAddr::from((site.host().address(), 80));
    let is_told = || {
        drop(site.host().get(target, "/version"));
        let tells = |args: &[&str]| site.cluster.ctl().say(args).out.contains("program listen on port 81");
        tells(&["why", "web"]) && tells(&["check"])
    };
    wait::until_every(tests::cluster::ASK, "why to tell", PATIENCE, || is_told().then_some(()))
        .expect("told");
}

fn spawned(site: &Site, args: &[&str]) -> Child {
    let mut command = site.cluster.ctl().command(args);
    command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("orchctl starts")
}

#[test]
fn frozen_node_is_left_alone_until_its_freeze_ends_or_somebody_says_why_not() {
    let Some(site) = Site::start("a freeze") else { return };
    let node = site.node().name();
    site.ok(&["node", "update", "--label-add", "beamline=id23-1", "--label-add", "detector=yes", node]);
    site.create("web", 1, &[&FLAGS[..], &["--constraint", "node.labels.detector==yes"]].concat());
    let set = ["freeze", "set", "beam", "--nodes", "beamline=id23-1", "--for", "1h", "--reason", "MX-2345"];
    let mistyped = site
        .cluster
        .ctl()
        .say(&set.map(|word| if word == "beamline=id23-1" { "beamline=id23" } else { word }));
    assert!(mistyped.err.contains("covers no node"), "{}", mistyped.all());
    assert!(site.ok(&set).contains(node));

    let refused = site.deploy(MIMIC_2, &[]);
    assert!(refused.code == 6 && refused.err.contains("MX-2345"), "{}", refused.all());
    let drained = site.cluster.ctl().say(&["node", "drain", node]);
    assert!(drained.code == 6 && drained.err.contains("--despite-freeze"), "{}", drained.all());
    for (flag, value, why) in [
        ("--label-rm", "detector", "service web needs"),
        ("--label-add", "beamline=id30", "would not cover"),
        ("--class", "workstation", "published ports"),
    ] {
        let changed = site.cluster.ctl().say(&["node", "update", flag, value, node]);
        assert!(changed.code == 6 && changed.err.contains(why), "{}", changed.all());
    }
    site.ok(&["node", "update", "--label-add", "room=12", node]);
    assert_eq!(site.cluster.ctl().say(&["node", "rm", "--force", node]).code, 6);

    let queued = site.deploy(MIMIC_2, &["--at-next-window"]);
    assert!(queued.code == 0 && queued.out.contains("frozen"), "{}", queued.all());
    assert!(site.ok(&["why", "web"]).contains("MX-2345"));
    let behind = site.deploy(MIMIC_1, &["--at-next-window"]);
    assert!(behind.code == 5 && behind.err.contains("waits for node"), "{}", behind.all());
    let old = site.only("web");
    drop(site.get(&old, "/crash?code=1"));
    site.wait_successor("web", &old);
    site.cluster.wait_healthy("web", 1, PATIENCE).expect("a crash is healed");
    assert_eq!(site.versions(), ["1"], "with what ran before");
    site.ok(&["freeze", "rm", "beam"]);
    let landed = || site.answered().is_some_and(|versions| versions == ["2"]);
    wait::until_true("the release to land", PATIENCE, landed).expect("it follows");
    // Until the managers have heard of the old replica's end, they refuse the next deployment.
    let is_done = || site.releases().last().is_some_and(|(_, result)| result == "done").then_some(());
    site.cluster.ask("the release to be done", PATIENCE, is_done).expect("it ends");

    site.ok(&set);
    let urgent = site.deploy(MIMIC_1, &["--despite-freeze", "the door is open"]);
    assert_eq!(urgent.code, 0, "{}", urgent.all());
    assert_eq!(site.versions(), ["1"]);
    assert_eq!(site.deploy(MIMIC_2, &["--at-next-window"]).code, 0);
    let pushed = site.deploy(MIMIC_2, &["--despite-freeze", "it cannot wait"]);
    assert_eq!((pushed.code, site.versions()), (0, vec!["2".to_owned()]), "{}", pushed.all());
    site.ok(&["service", "rollback", "--detach", "web"]);
    site.ok(&["service", "rollback", "--despite-freeze", "it was worse", "web"]);
    // A hot fix that fails goes back to what ran, not to the release that waited.
    site.ok(&["service", "update", "--detach", "--image", MIMIC_2, "--env-add", "A=1", "web"]);
    let failed = site.deploy(tests::image::MIMIC_FAILING, &["--despite-freeze", "a guess"]);
    assert_eq!(failed.code, 3, "{}", failed.all());
    assert_eq!(site.versions(), ["1"]);
    let ill = ["freeze", "set", "beam", "--weekly", "Someday 08:00-Mon 09:00"];
    let ill = site.cluster.ctl().say(&ill);
    assert!(ill.code == 2 && ill.err.contains("--weekly"), "{}", ill.all());
}
