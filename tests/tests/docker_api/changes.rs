//! Services, secrets and networks, made and changed by `docker`.

use tests::image::{MIMIC_1, MIMIC_2};
use tests::process::Process;

use super::{PATIENCE, Site};

const CREATE: [&str; 6] = ["service", "create", "--no-resolve-image", "--update-monitor", "1s", "--name"];

#[test]
fn every_manager_takes_what_docker_asks_and_knows_it_at_once() {
    let Some(site) = Site::start("every manager", 3, &[]) else { return };
    let nodes = site.docker(0, &["node", "ls", "--format", "{{.Hostname}} {{.Status}} {{.ManagerStatus}}"]);
    assert_eq!(nodes.matches("Leader").count(), 1, "{nodes}");
    assert_eq!(nodes.lines().count(), 4, "three managers and a node: {nodes}");
    for manager in 0..3 {
        let network = format!("net{manager}");
        site.docker(manager, &["network", "create", "--driver", "overlay", &network]);
        let driver = ["network", "inspect", "--format", "{{.Driver}} {{.Scope}}", &network];
        assert_eq!(site.docker(manager, &driver), "overlay swarm");
    }
    let follower = (site.cluster.leader().expect("a leader") + 1) % 3;
    let web = [&CREATE[..], &["Shop_web", "--replicas", "2", "--detach=false", "--network", "net0", MIMIC_1]]
        .concat();
    let said = site.say(follower, &web);
    assert!(said.code == 0 && said.all().contains("converged"), "{said:?}");
    let first = site.running("Shop_web");
    assert_eq!(first.len(), 2);
    let background = |manager, args: &[&str]| {
        let mut command = site.client("docker", manager);
        command.args(args);
        Process::spawn(&format!("docker-{}-{manager}", args[0]), site.cluster.dir(), command).expect("docker")
    };
    let followed = background(follower, &["service", "logs", "--follow", "Shop_web"]);
    let watchers = [0, 1, 2].map(|manager| background(manager, &["events", "--since", "1"]));

    site.docker(follower, &["service", "scale", "--detach=false", "Shop_web=3"]);
    let third = site.running("Shop_web");
    assert!(third.len() == 3 && first.iter().all(|id| third.contains(id)), "scaling keeps the others");
    site.docker(follower, &["service", "update", "--label-add", "team=mx", "Shop_web"]);
    assert_eq!(site.running("Shop_web"), third, "a label replaces nothing");
    site.docker(
        follower,
        &["service", "update", "--no-resolve-image", "--detach=false", "--image", MIMIC_2, "Shop_web"],
    );
    site.cluster.wait_one_per_slot("Shop_web", 3, PATIENCE).expect("three");
    assert!(site.running("Shop_web").iter().all(|id| !third.contains(id)), "another image replaces all");
    let told = site.docker(
        follower,
        &["service", "ps", "--format", "{{.Name}} {{.Image}} {{.DesiredState}}", "Shop_web"],
    );
    assert!(told.contains(&format!("Shop_web.1 {MIMIC_2} Running")), "{told}");
    let ended =
        site.docker(follower, &["service", "ps", "-q", "--filter", "desired-state=shutdown", "Shop_web"]);
    let addresses = ["inspect", "--type", "task", "--format", "{{len .NetworksAttachments}}"];
    let addresses = Vec::from_iter(addresses.into_iter().chain(ended.lines()));
    let are_free = || site.docker(follower, &addresses).lines().all(|count| count == "0").then_some(());
    site.cluster.ask("tasks that have ended to have no address", PATIENCE, are_free).expect("none has");
    let managers = || site.docker(follower, &["node", "ls", "--format", "{{.ManagerStatus}}"]);
    let are_heard = || (managers().matches("Reachable").count() == 2).then_some(());
    site.cluster.ask("both followers to be reachable", PATIENCE, are_heard).expect("as the leader says");
    let names = site.docker(follower, &["node", "ls", "--format", "{{.Hostname}}"]);
    let node_ps = ["node", "ps", "--format", "{{.Image}}"];
    let images = site.docker(follower, &node_ps.into_iter().chain(names.lines()).collect::<Vec<_>>());
    assert!(images.contains(MIMIC_1) && images.contains(MIMIC_2), "of each task that a node had: {images}");
    let on =
        |name| site.docker(follower, &["service", "ps", "-q", "-f", &format!("node={name}"), "Shop_web"]);
    assert!(names.lines().any(|name| !on(name).is_empty()), "a node is found by its name");
    let each = || {
        let logs = site.docker(follower, &["service", "logs", "--tail", "1", "Shop_web"]);
        (logs.lines().filter(|line| line.starts_with("Shop_web.")).count() == 6).then_some(())
    };
    site.cluster.ask("a line of each task, also of those replaced", PATIENCE, each).expect("six lines");
    let begun = || followed.log_text().matches(" starting, ").count();
    site.cluster
        .ask("the first line of each container of both releases", PATIENCE, || (begun() >= 6).then_some(()))
        .expect("followed");

    let taken = site.say(follower, &[&CREATE[..], &["Shop_web", MIMIC_1]].concat());
    assert!(taken.code != 0 && taken.err.contains("already exists"), "{taken:?}");
    site.docker(follower, &["service", "rm", "Shop_web"]);
    let gone = site.say(follower, &["service", "inspect", "Shop_web"]);
    assert!(gone.err.contains("no such service"), "{gone:?}");
    assert!(followed.wait_exit(PATIENCE).expect("it ends with its service").success());
    assert_eq!(begun(), 6, "no line comes twice: {}", followed.log_text());
    // It is in use until the last task has stopped, which is for the managers to wait for.
    site.docker(follower, &["network", "rm", "net0"]);
    let now = std::time::UNIX_EPOCH.elapsed().expect("a time").as_secs().to_string();
    let past = ["events", "--since", "1", "--until", &now, "--filter", "service=Shop_web"];
    let past = site.docker(follower, &past);
    assert!(past.contains("service create") && !past.contains("network create"), "{past}");

    // Docker's client does not ask again, so a follower waits for what a new leader puts off.
    site.docker(follower, &[&CREATE[..], &["late", "--detach=false", MIMIC_1]].concat());
    site.cluster.node(0).agent().freeze().expect("frozen");
    let former = site.cluster.leader().expect("a leader");
    site.cluster.manager(former).kill().expect("killed");
    let next = || site.cluster.leader().ok().filter(|leader| *leader != former);
    let next = site.cluster.ask("another leader", PATIENCE, next).expect("one is elected");
    let said = site.say(3 - former - next, &["service", "logs", "late"]);
    assert!(!said.err.contains("not connected to the new leader"), "{said:?}");
    site.docker(next, &["network", "create", "--driver", "overlay", "afterwards"]);
    for watcher in [next, 3 - former - next].map(|manager| &watchers[manager]) {
        watcher.wait_for_line("name=afterwards", PATIENCE).expect("events go on with the next leader");
        assert_eq!(watcher.log_text().matches("name=net1").count(), 1, "{}", watcher.log_text());
    }

    // Also when that is shut down, as in an upgrade.
    site.cluster.manager(former).start().expect("it starts");
    let is_back = || site.say(former, &["network", "ls"]).out.contains("afterwards").then_some(());
    site.cluster.ask("it to catch up", PATIENCE, is_back).expect("back");
    site.cluster.manager(next).stop().expect("stopped");
    site.docker(former, &["network", "create", "--driver", "overlay", "last"]);
    watchers[3 - former - next].wait_for_line("name=last", PATIENCE).expect("events go on");
}

#[test]
fn what_docker_cannot_say_outlives_its_updates_and_a_secret_can_be_exchanged() {
    let Some(site) = Site::start("updates", 1, &[]) else { return };
    let ctl = site.cluster.ctl();
    for secret in ["old", "new"] {
        assert_eq!(ctl.say_to(&["secret", "create", secret, "-"], secret).code, 0);
    }
    let web = [
        "service",
        "create",
        "--quiet",
        "--name",
        "web",
        "--secret",
        "old",
        "--update-monitor",
        "1s",
        "--update-parallelism",
        "2",
        "--probe-readiness",
        "http:8080/ispyb/ispyb-ws/rest/schema/status,body-not=Exception,interval=300ms,failures=2",
    ];
    ctl.ok(&[&web[..], &[MIMIC_1]].concat()).expect("healthy");
    let before = ctl.json(&["service", "inspect", "web"]).expect("it is there");
    let first = site.running("web");
    let previous = ["service", "inspect", "-f", "{{.PreviousSpec.TaskTemplate.ContainerSpec.Image}}", "web"];
    assert_eq!(site.docker(0, &previous), MIMIC_1, "Shepherd asks so, also where nothing has changed");
    site.docker(0, &["service", "scale", "--detach=false", "web=2"]);
    let after = ctl.json(&["service", "inspect", "web"]).expect("it is there");
    let [old, new] = [&before, &after].map(|view| view[0]["service"]["spec"]["template"].clone());
    assert!(new["container"]["probes"].is_object(), "{new}");
    assert_eq!(old, new, "scaling changes no template");
    assert!(site.running("web").contains(&first[0]), "and replaces no container");

    let login = site.say(0, &["login", "--username", "ann", "--password", "pw", "reg.example"]);
    assert!(login.err.contains("declared registries only"), "{login:?}");

    let in_use = site.say(0, &["secret", "rm", "old"]);
    assert!(in_use.err.contains("in use by"), "{in_use:?}");
    let exchange = [
        "service",
        "update",
        "--detach=false",
        "--secret-rm",
        "old",
        "--secret-add",
        "source=new,target=old",
        "web",
    ];
    site.docker(0, &exchange);
    site.docker(0, &["secret", "rm", "old"]);
    assert_eq!(site.docker(0, &["secret", "ls", "--format", "{{.Name}}"]), "new");

    // The replicas that outlive a failed release are of an earlier one than the way back.
    assert_eq!(ctl.say_to(&["secret", "create", "bad", "-"], "bad").code, 0);
    let failing = ["--secret-add", "bad", "--env-add", "MIMIC_FAIL_INIT=1", "--update-order", "start-first"];
    let update = ["service", "update", "web", "--update-failure-action", "rollback"];
    assert_eq!(ctl.say(&[&update[..], &failing[..]].concat()).code, 3);
    site.docker(0, &["secret", "rm", "bad"]);
}

#[test]
fn a_paused_release_stays_in_sight_and_a_rollback_passes_no_migration() {
    let Some(site) = Site::start("migration", 1, &[]) else { return };
    let ctl = site.cluster.ctl();
    let hook = ["--pre-deploy", "migrate", "--pre-deploy-migration=true", "--replicas", "0", MIMIC_1];
    ctl.ok(&[&["service", "create", "--name", "web"], &hook[..]].concat()).expect("declared");
    assert_eq!(
        ctl.say(&["service", "update", "web", "--env-add", "A=1"]).code,
        3,
        "there is no such command"
    );
    site.docker(0, &["service", "update", "--detach", "--label-add", "a=b", "web"]);
    assert_eq!(
        site.docker(0, &["service", "inspect", "--format", "{{.UpdateStatus.State}}", "web"]),
        "paused"
    );
    let refused = site.say(0, &["service", "rollback", "--detach", "web"]);
    assert!(refused.code != 0 && refused.err.contains("--keep-migration"), "{refused:?}");
}

#[test]
fn roles_and_policies_hold_for_docker_too() {
    let Some(site) = Site::start("roles", 1, &[]) else { return };
    let power = site.say(0, &[&CREATE[..], &["web", "--cap-add", "NET_ADMIN", MIMIC_1]].concat());
    assert!(power.err.contains("needs a grant"), "{power:?}");
    // What is beyond a new cap can be scaled towards it.
    site.docker(0, &[&CREATE[..], &["old", "--replicas", "3", MIMIC_1]].concat());
    site.cluster.ctl().ok(&["policy", "set", "few", "--max-replicas", "1"]).expect("a cap");
    site.docker(0, &["service", "scale", "--detach", "old=2"]);
    assert_ne!(site.say(0, &["service", "scale", "--detach", "old=3"]).code, 0);
    site.docker(0, &["service", "rm", "old"]);
    let file = site.cluster.dir().join("ann.toml");
    let context = file.display().to_string();
    site.cluster
        .ctl()
        .ok(&["user", "create", "ann", "--role", "viewer", "--out", &context])
        .expect("a viewer");
    let dir = site.certificate.display().to_string();
    let ann = site.cluster.ctl().with_config(file);
    ann.ok(&["context", "docker", "--dir", &dir]).expect("her certificate");
    assert_eq!(site.docker(0, &["service", "ls", "--quiet"]), "");
    let refused = site.say(0, &[&CREATE[..], &["web", MIMIC_1]].concat());
    assert!(refused.code != 0 && refused.err.contains("ann"), "{refused:?}");
}

#[test]
fn replica_on_a_node_that_is_down_is_not_passed_over_in_silence() {
    let Some(site) = Site::start("node down", 1, &[]) else { return };
    let ctl = site.cluster.ctl();
    let node = site.cluster.node(0).agent().name();
    site.docker(0, &["node", "update", "--label-add", "web=yes", node]);
    let create =
        ["service", "create", "--name", "web", "--constraint", "node.labels.web==yes", "--quiet", MIMIC_1];
    ctl.ok(&create).expect("running");
    let stranded = site.say(0, &["node", "update", "--label-rm", "web", node]);
    assert!(stranded.code != 0 && stranded.err.contains("--force"), "{stranded:?}");
    site.cluster.node(0).agent().kill().expect("killed");
    let is_down =
        || site.docker(0, &["node", "ls", "--format", "{{.Status}}"]).contains("Down").then_some(());
    site.cluster.ask("the node to be down", PATIENCE, is_down).expect("down");
    let routed = site.docker(0, &["service", "ps", "--quiet", "--filter", "desired-state=running", "web"]);
    assert_eq!(routed.trim(), "", "Traefik would send it requests");
    let logs = site.say(0, &["service", "logs", "web"]);
    assert!(logs.code != 0 && logs.err.contains("is not connected"), "{logs:?}");
    let removed = ctl.say(&["service", "rm", "web"]);
    assert!(removed.code == 0 && removed.err.contains("web.1 may still run"), "{}", removed.all());
}
