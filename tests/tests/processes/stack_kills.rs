//! A deployment ends as the new revision or the last good one, whichever process is killed at whichever step.

use std::process::Stdio;

use serde_json::Value;
use tests::{
    cluster::{Cluster, Plan},
    image::{MIMIC_1, MIMIC_2, MIMIC_FAILING},
};

use crate::PATIENCE;

#[derive(Clone, Copy)]
enum Victim {
    Leader,
    Agent,
}

struct Site {
    cluster: Cluster,
    victim: Victim,
}

impl Site {
    /// Stack `shop` at revision 1, with a service `old` that later revisions prune.
    fn start(victim: Victim) -> Site {
        let site =
            Site { cluster: Cluster::start(Plan::preview(3, 1)).expect("managers and a node"), victim };
        let old = "environment: [MIMIC_IGNORE_TERM=1], stop_grace_period: 4s";
        let file = site.write(1, MIMIC_1, &service("old", MIMIC_1, old));
        site.cluster.ctl().ok(&["stack", "deploy", "-c", &file, "shop"]).expect("revision 1");
        site
    }

    /// The database changes first, then the migration runs, and then the application changes.
    fn write(&self, version: u32, app_image: &str, more: &str) -> String {
        let version = format!("environment: [VERSION={version}]");
        let needs = "depends_on: { migrate: { condition: service_completed_successfully } }";
        let services = [
            service("db", MIMIC_1, &version),
            service(
                "migrate",
                MIMIC_1,
                &format!("{version}, command: [work, '3000', '0'], depends_on: [db]"),
            ),
            service(
                "app",
                app_image,
                &format!("{version}, {needs}, x-orch: {{ update-failure-action: rollback }}"),
            ),
        ];
        let file = self.cluster.dir().join("compose.yaml");
        std::fs::write(&file, format!("services:\n{}{more}", services.concat())).expect("written");
        file.display().to_string()
    }

    fn has_version(&self, service: &str, version: u32) -> bool {
        let view = self.cluster.ctl().json(&["service", "inspect", &format!("shop_{service}")]);
        view.is_ok_and(|view| {
            view[0]["service"]["spec"]["template"]["container"]["env"]["VERSION"]
                == version.to_string().as_str()
        })
    }

    fn state(&self, revision: u32) -> Value {
        let history = self.cluster.ctl().json(&["stack", "history", "shop"]).unwrap_or_default();
        let found = history.as_array().into_iter().flatten().find(|it| it["revision"] == revision);
        found.map(|it| it["state"].clone()).unwrap_or_default()
    }

    /// Kills the victim when the deployment has reached a step, and starts it again.
    fn kill_at(&self, step: &str, is_reached: impl Fn() -> bool) {
        self.cluster.ask(step, PATIENCE, || is_reached().then_some(())).expect("the step is reached");
        let daemon = match self.victim {
            Victim::Leader => self.cluster.manager(self.cluster.leader().expect("a leader")),
            Victim::Agent => self.cluster.node(0).agent(),
        };
        daemon.kill().expect("killed");
        daemon.start().expect("started again");
    }

    /// Begins a deployment, and kills the client at its first step and the victim at each step up to the application's.
    fn deploy_with_kills(&self, version: u32, app_image: &str, more: &str) {
        let file = self.write(version, app_image, more);
        let mut command = self.cluster.ctl().command(&["stack", "deploy", "--prune", "-c", &file, "shop"]);
        let mut client = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("orchctl starts");
        self.kill_at("the database's update", || self.has_version("db", version));
        client.kill().expect("killed");
        client.wait().expect("it has ended");
        self.kill_at("the migration", || self.has_version("migrate", version));
        self.kill_at("the application's update", || {
            self.has_version("app", version) || self.state(version) != "running"
        });
    }

    fn wait_for(&self, revision: u32, state: &str) {
        self.cluster
            .ask(state, PATIENCE, || (self.state(revision) == state).then_some(()))
            .expect("the deployment ends");
    }

    fn assert_runs(&self, version: u32) {
        for name in ["db", "app"] {
            assert!(self.has_version(name, version), "{name}");
            self.cluster.wait_healthy(&format!("shop_{name}"), 1, PATIENCE).expect("it serves");
        }
        assert_eq!(self.cluster.ctl().say(&["stack", "drift", "shop"]).code, 0);
    }

    fn has(&self, service: &str) -> bool {
        self.cluster.ctl().ok(&["service", "ls"]).expect("a list").contains(&format!("shop_{service}"))
    }
}

fn service(name: &str, image: &str, fields: &str) -> String {
    format!("  {name}: {{ image: '{image}', network_mode: bridge, {fields} }}\n")
}

fn deploys_and_rolls_back(victim: Victim) {
    let site = Site::start(victim);
    site.deploy_with_kills(2, MIMIC_2, "");
    let is_pruned = || site.cluster.service("shop_old").is_ok_and(|view| view["service"]["removing"] == true);
    site.kill_at("the pruning", || is_pruned() || site.state(2) == "succeeded");
    site.wait_for(2, "succeeded");
    site.assert_runs(2);
    assert!(!site.has("old"));
    assert_eq!(
        site.cluster.history("shop_migrate").expect("its tasks").len(),
        1,
        "the migration has run once"
    );

    site.deploy_with_kills(3, MIMIC_FAILING, &service("new", MIMIC_1, "init: false"));
    site.kill_at("the rollback", || site.state(3) == "rolling-back" || site.state(3) == "rolled-back");
    site.wait_for(3, "rolled-back");
    site.assert_runs(2);
    assert!(!site.has("new"));
}

#[test]
fn the_client_and_the_leader_are_killed_at_each_step() {
    deploys_and_rolls_back(Victim::Leader);
}

#[test]
fn the_client_and_the_agent_are_killed_at_each_step() {
    deploys_and_rolls_back(Victim::Agent);
}
