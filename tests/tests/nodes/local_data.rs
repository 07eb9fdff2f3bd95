//! Data outside named volumes, on real engines: an image's `VOLUME`, a directory of the node, the
//! host name, and a hook beside them.

use std::fs;

use serde_json::json;
use tests::cluster::containers::Container;
use tests::cluster::{Cluster, Plan, ctl::Said};
use tests::image::{MIMIC_1, archive_of, mimic_binary};
use tests::require::{LAB, can_run};
use tests::wait;

use super::{PATIENCE, Site};

const WITH_VOLUME: &str = "orch/with-volume:1";
const WITH_MOVED_VOLUME: &str = "orch/with-volume:2";

/// Loads images of the mimic that declare `VOLUME /data` and `VOLUME /moved`.
fn load_image(cluster: &Cluster) {
    let (work, archive) = (cluster.dir().join("image"), cluster.dir().join("with-volume.tar"));
    fs::create_dir_all(work.join("root")).unwrap();
    fs::copy(mimic_binary().unwrap(), work.join("root/mimic")).unwrap();
    let images = [(WITH_VOLUME, "/data"), (WITH_MOVED_VOLUME, "/moved")]
        .map(|(name, path)| json!({ "name": name, "config": { "Entrypoint": ["/mimic"], "Volumes": { path: {} } } }));
    archive_of(&work, &images, &archive).unwrap();
    cluster.load(&archive).unwrap();
}

impl Site {
    /// The engine's name of the container's only volume.
    fn volume_of(&self, container: &Container) -> String {
        self.node().engine().inspect(&container.id, "{{range .Mounts}}{{.Name}}{{end}}").unwrap()
    }

    fn hostname_of(&self, container: &Container) -> String {
        self.node().engine().inspect(&container.id, "{{.Config.Hostname}}").unwrap()
    }

    fn crash(&self, service: &str, container: &Container) -> Container {
        self.cluster.kill(container).unwrap();
        self.wait_successor(service, container)
    }
}

#[test]
fn an_image_volume_and_the_host_name_outlive_crashes_and_releases() {
    let Some(site) = Site::start("an image's volume") else { return };
    load_image(&site.cluster);
    let create = ["service", "create", "--name", "db", "--publish", "80:8080", "--update-monitor", "0s"];
    let created = site.cluster.ctl().say(&[&create[..], &["--restart-delay", "100ms", WITH_VOLUME]].concat());
    assert_eq!(created.err.matches("x-orch.movable").count(), 1, "{}", created.all());
    let first = site.only("db");
    let (volume, hostname) = (site.volume_of(&first), site.hostname_of(&first));
    let engine = site.node().engine();
    let (mark, copy) = (site.cluster.dir().join("mark"), site.cluster.dir().join("copy"));
    fs::write(&mark, "row 1").unwrap();
    engine.docker(&["cp", mark.to_str().unwrap(), &format!("{}:/data/mark", first.id)]).unwrap();

    let third = site.crash("db", &site.crash("db", &first));
    assert_eq!((site.volume_of(&third), site.hostname_of(&third)), (volume.clone(), hostname.clone()));
    let released = site.cluster.ctl().say(&["service", "update", "--env-add", "A=1", "db"]);
    assert!(released.code == 0 && !released.err.contains("movable"), "{}", released.all());
    site.ok(&["scale", "db=0"]);
    site.ok(&["scale", "db=1"]);
    let last = site.only("db");
    assert_eq!(site.hostname_of(&last), hostname);
    engine.docker(&["cp", &format!("{}:/data/mark", last.id), copy.to_str().unwrap()]).unwrap();
    assert_eq!(fs::read_to_string(copy).unwrap(), "row 1");

    let hidden = site.cluster.ctl().say(&["service", "update", "--mount-add", "src=new,dst=/data", "db"]);
    assert!(hidden.code == 2 && hidden.err.contains("anonymous volume at /data"), "{}", hidden.all());

    site.ok(&["scale", "db=0"]);
    wait::until_true("an unused volume", PATIENCE, || engine.docker(&["volume", "rm", &volume]).is_ok())
        .unwrap();
    site.ok(&["scale", "--detach", "db=1"]);
    let says_why = || site.ok(&["why", "db"]).contains("orchctl service update --movable db");
    wait::until_true("the reason", PATIENCE, says_why).unwrap();
    assert_eq!(site.ids("db"), Vec::<String>::new());
    site.ok(&["service", "update", "--detach", "--movable", "db"]);
    site.cluster.wait_one_per_slot("db", 1, PATIENCE).unwrap();
}

#[test]
fn a_release_does_not_put_empty_storage_in_place_of_data() {
    let Some(site) = Site::start("replaced data") else { return };
    load_image(&site.cluster);
    let [full, empty] = ["full", "empty"].map(|name| {
        fs::create_dir_all(site.cluster.dir().join(name)).unwrap();
        format!("type=bind,src={},dst=/data", site.cluster.dir().join(name).display())
    });
    fs::write(site.cluster.dir().join("full/rows"), "row 1").unwrap();
    let cases: [(&str, &[&str], &[&str]); 4] = [
        ("unmounted", &["--mount", "src=rows,dst=/data"], &["--mount-rm", "/data"]),
        ("moved", &[], &["--image", WITH_MOVED_VOLUME]),
        ("moved-named", &["--mount", "src=named,dst=/data"], &["--image", WITH_MOVED_VOLUME]),
        ("elsewhere", &["--mount", &full], &["--mount-add", &empty]),
    ];
    for (name, mounts, change) in cases {
        let create = ["service", "create", "--name", name, "--update-monitor", "0s"];
        site.ok(&[&create[..], mounts, &[WITH_VOLUME]].concat());
        let update = ["service", "update", "--update-failure-action", "rollback", name];
        let refused = site.cluster.ctl().say(&[&update[..], change].concat());
        assert!(refused.code != 0 && refused.all().contains("--movable"), "{name}: {}", refused.all());
        site.cluster.wait_healthy(name, 1, PATIENCE).unwrap();
        site.ok(&[&update[..], change, &["--movable"]].concat());
    }
}

#[test]
fn each_replica_has_its_own_anonymous_volume_and_jobs_leave_none() {
    let Some(site) = Site::start("anonymous volumes") else { return };
    load_image(&site.cluster);
    site.create("web", 2, &["--mount", "dst=/work", "--update-monitor", "0s"]);
    let volumes = || Vec::from_iter(site.running("web").iter().map(|container| site.volume_of(container)));
    let before = volumes();
    assert_ne!(before[0], before[1]);
    assert!(site.ok(&["service", "inspect", "web"]).contains("start-first"));
    site.ok(&["service", "update", "--env-add", "A=1", "web"]);
    site.cluster.wait_one_per_slot("web", 2, PATIENCE).unwrap();
    assert_eq!(volumes(), before);

    site.ok(&["job", "create", "--name", "once", WITH_VOLUME, "work", "0", "0"]);
    site.ok(&["job", "rm", "once"]);
    let count = || site.node().engine().lines(&["volume", "ls", "--quiet"]).unwrap().len();
    wait::until_true("only the replicas' volumes", PATIENCE, || count() == 2).unwrap();
}

#[test]
fn a_hook_never_writes_beside_the_replica() {
    let Some(site) = Site::start("a hook with the replica's directory") else { return };
    let directory = site.cluster.dir().join("hook-data");
    fs::create_dir_all(&directory).unwrap();
    let mount = format!("type=bind,src={},dst=/data", directory.display());
    site.create("db", 1, &["--mount", &mount, "--update-monitor", "0s"]);
    let old = site.only("db");
    let hook = ["--pre-deploy", "/mimic work 600000 0", "--stop-grace-period", "1s"];
    site.ok(&[&["service", "update", "--detach", "--env-add", "A=1"], &hook[..], &["db"]].concat());
    let hook_runs = || Some(site.running("db")).filter(|all| all.iter().any(|it| it.id != old.id));
    let running = site.cluster.ask("the hook", PATIENCE, hook_runs).unwrap();
    let is_running = site.node().engine().inspect(&old.id, "{{.State.Running}}");
    assert!(!is_running.is_ok_and(|state| state == "true"), "{running:?}");
    site.ok(&["deploy", "abort", "db"]);
    site.cluster.wait_healthy("db", 1, PATIENCE).unwrap();
}

#[test]
fn a_replica_with_a_directory_waits_for_its_node_until_it_is_movable() {
    if !can_run("nodes: a directory of the node", &LAB) {
        return;
    }
    let cluster = Cluster::start(Plan::lab(1, 2)).unwrap();
    cluster.load_mimic().unwrap();
    let directory = cluster.dir().join("data");
    fs::create_dir_all(&directory).unwrap();
    let mount = format!("type=bind,src={},dst=/data", directory.display());
    cluster.ctl().ok(&["service", "create", "--name", "db", "--mount", &mount, MIMIC_1]).unwrap();
    let has_it = |index: &usize| {
        !tests::cluster::containers::on(cluster.node(*index).engine(), "db").unwrap().is_empty()
    };
    let home = (0..2).find(has_it).unwrap();
    cluster.node(home).agent().freeze().unwrap();
    let why = || cluster.ctl().ok(&["why", "db"]).ok().filter(|why| why.contains("waits for node"));
    let why = cluster.ask("the reason", PATIENCE, why).unwrap();
    assert!(why.contains(directory.to_str().unwrap()) && why.contains("x-orch.movable"), "{why}");
    assert!(!has_it(&(1 - home)) && cluster.ctl().say(&["check"]).code != 0);
    cluster.ctl().ok(&["service", "update", "--detach", "--movable", "db"]).unwrap();
    wait::until_true("a replica on the other node", PATIENCE, || has_it(&(1 - home))).unwrap();
    cluster.node(home).agent().thaw().unwrap();
}

/// Deploys the stack `s` with one service, which has these further keys.
fn deploy_one(site: &Site, service: &str, keys: &str, flags: &[&str]) -> Said {
    let update = "deploy: { update_config: { monitor: 0s } }";
    let text = format!(
        "services: {{ {service}: {{ image: '{WITH_VOLUME}', {update}, {keys} }} }}\nvolumes: {{ old: {{}}, new: {{}} }}"
    );
    site.cluster.ctl().say_to(&[&["stack", "deploy", "-c", "-"], flags, &["s"]].concat(), &text)
}

#[test]
fn a_renamed_service_does_not_start_without_the_data_of_its_former_name() {
    let Some(site) = Site::start("a renamed service") else { return };
    load_image(&site.cluster);
    for (before, after, data) in [
        ("volumes: ['old:/data']", "volumes: ['new:/data']", "volume s_old"),
        ("", "", "an anonymous volume"),
    ] {
        assert_eq!(deploy_one(&site, "db", before, &[]).code, 0);
        let refused = deploy_one(&site, "postgres", after, &["--prune"]);
        assert!(refused.code == 2 && refused.err.contains(data), "{refused:?}");
        assert_eq!((site.running("s_db").len(), site.ids("s_postgres").len()), (1, 0));
        site.ok(&["service", "rm", "s_db"]);
        assert_eq!(deploy_one(&site, "postgres", after, &[]).code, 0);
        site.ok(&["stack", "rm", "s"]);
    }
}

#[test]
fn a_service_with_an_anonymous_volume_is_not_pruned_before_its_successor_is_good() {
    let Some(site) = Site::start("an early removal") else { return };
    load_image(&site.cluster);
    assert_eq!(deploy_one(&site, "db", "ports: ['80:8080']", &[]).code, 0);
    let text = format!("services: {{ web: {{ image: '{MIMIC_1}', ports: ['80:8080'] }} }}");
    let refused = site.cluster.ctl().say_to(&["stack", "deploy", "--prune", "-c", "-", "s"], &text);
    assert!(refused.code == 2 && refused.err.contains("orchctl service rm s_db"), "{refused:?}");
    assert_eq!(site.running("s_db").len(), 1);
}

#[test]
fn a_redeployed_stack_finds_the_unnamed_volume_of_release_0_3() {
    let Some(site) = Site::start("an unnamed volume of 0.3") else { return };
    load_image(&site.cluster);
    site.node().engine().docker(&["volume", "create", "s_db-data"]).unwrap();
    let is_reported = || site.ok(&["volume", "ls"]).contains("s_db-data");
    wait::until_true("the node's report", PATIENCE, is_reported).unwrap();
    for _ in 0..2 {
        assert_eq!(deploy_one(&site, "db", "volumes: ['/data']", &[]).code, 0);
        assert_eq!(site.volume_of(&site.only("s_db")), "s_db-data");
    }
}
