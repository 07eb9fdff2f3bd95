//! Devices that a CDI specification describes: each container has its own, by whichever way its engine takes it.

use std::{fs, path::PathBuf, process::Command};

use serde_json::json;
use tests::{
    cluster::{Cluster, Plan, containers::Container},
    command::run,
    image::MIMIC_1,
    require::{LAB, can_run},
    versions::{self, Version},
};

use super::{PATIENCE, Site};

/// One that follows CDI specifications itself, once it is told to.
static FOLLOWS: [Version; 1] = [versions::ALL[2]];
const KIND: &str = "esrf.fr/camera";

/// Two cameras with a library that both need.
fn describe(site: &Site) -> PathBuf {
    let disk = site.host().disk();
    let (specifications, library) = (disk.join("cdi"), disk.join("sdk"));
    fs::create_dir_all(&specifications).expect("a directory");
    fs::create_dir_all(&library).expect("a directory");
    let camera = |name: &str, minor: &str| {
        let node = disk.join(name);
        run(Command::new("mknod").arg(&node).args(["c", "1", minor])).expect("a device");
        json!({ "name": name, "containerEdits": {
            "env": [format!("CAMERA={name}")],
            "deviceNodes": [{ "path": format!("/dev/camera-{name}"), "hostPath": node }],
        } })
    };
    // The numbers of /dev/null and /dev/zero.
    let specification = json!({
        "cdiVersion": "0.5.0",
        "kind": KIND,
        "containerEdits": { "mounts": [
            { "hostPath": library, "containerPath": "/opt/sdk", "options": ["ro", "rbind"] },
        ] },
        "devices": [camera("a", "3"), camera("b", "5")],
    });
    fs::write(specifications.join("camera.json"), specification.to_string()).expect("a specification");
    let agent = site.node().agent();
    let file = agent.dir().join("agent.toml");
    let config = fs::read_to_string(&file).expect("a configuration");
    fs::write(&file, format!("{config}cdi_dirs = [{specifications:?}]\n")).expect("a configuration");
    agent.stop().expect("stopped");
    agent.start().expect("started");
    site.ok(&["policy", "set", "cameras", "--service", "scan", "--service", "view", "--grant-device", KIND]);
    specifications
}

/// The camera that a container sees, if it sees one and all that belongs to it.
fn camera(site: &Site, container: &Container) -> Option<String> {
    let pid = site.node().engine().inspect(&container.id, "{{.State.Pid}}").ok()?;
    let look = format!("cd /proc/{} && tr '\\0' '\\n' < environ; ls root/dev root/opt", pid.trim());
    let seen = run(site.host().command("sh").args(["-c", &look])).ok()?;
    let has = |wanted: &str| seen.lines().any(|line| line == wanted);
    let name = seen.lines().find_map(|line| line.strip_prefix("CAMERA="))?.to_owned();
    let other = if name == "a" { "b" } else { "a" };
    assert!(has(&format!("camera-{name}")) && has("sdk"), "camera {name} is not whole: {seen}");
    assert!(!has(&format!("camera-{other}")), "it sees the other one, too: {seen}");
    Some(name)
}

/// Waits until the services' containers have these.
fn wait_cameras(site: &Site, services: &[&str], wanted: &[&str]) {
    let found = || {
        let all = services.iter().flat_map(|service| site.running(service));
        let mut cameras: Vec<String> = all.filter_map(|container| camera(site, &container)).collect();
        cameras.sort();
        cameras
    };
    let there =
        site.cluster.ask(&format!("cameras {wanted:?}"), PATIENCE, || (found() == wanted).then_some(()));
    there.unwrap_or_else(|error| panic!("{error:#}; {:?}\n{}", found(), site.cluster.last_words()));
}

#[test]
fn two_services_that_want_three_of_two_devices_take_turns() {
    let Some(site) = Site::start("devices") else { return };
    describe(&site);
    let device = format!("{KIND}=1");
    site.create("scan", 2, &["--device", &device, MIMIC_1]);
    wait_cameras(&site, &["scan"], &["a", "b"]);
    site.declare("view", &["--device", &device, MIMIC_1]);
    let taken = format!("2 of 2 {KIND} of h1 are taken by scan.1, scan.2");
    let why = site
        .cluster
        .ask("a reason", PATIENCE, || Some(site.ok(&["why", "view"])).filter(|why| why.contains(&taken)));
    why.unwrap_or_else(|error| panic!("{error}: {}", site.ok(&["why", "view"])));
    site.ok(&["scale", "scan=1"]);
    wait_cameras(&site, &["scan", "view"], &["a", "b"]);
    // A container that ends comes back with what it had.
    let only = site.only("view");
    let had = camera(&site, &only);
    site.node().engine().docker(&["kill", &only.id]).expect("killed");
    let next = site.wait_successor("view", &only);
    assert_eq!(camera(&site, &next), had);
}

#[test]
#[ignore = "needs other versions of Docker: cargo xtask test --lane mixed-engines"]
fn engine_that_follows_specifications_is_given_the_names() {
    if !can_run("nodes: an engine with CDI", &LAB) {
        return;
    }
    let cluster =
        Cluster::start(Plan { versions: &FOLLOWS, ..Plan::lab(1, 1) }).expect("a manager and a node");
    let site = Site { cluster };
    let directory = describe(&site);
    let more = json!({ "features": { "cdi": true }, "cdi-spec-dirs": [directory] });
    fs::write(site.host().disk().join("daemon.json"), more.to_string()).expect("a configuration");
    site.host().engine().restart().expect("restarted");
    site.cluster.load_mimic().expect("the mimic's images");
    site.create("scan", 1, &["--device", &format!("{KIND}=1"), MIMIC_1]);
    wait_cameras(&site, &["scan"], &["a"]);
    let asked = "{{range .HostConfig.DeviceRequests}}{{.Driver}} {{.DeviceIDs}}{{end}}";
    let asked = site.node().engine().inspect(&site.only("scan").id, asked).expect("an object");
    assert_eq!(asked.trim(), format!("cdi [{KIND}=a]"));
}
