//! Images that no registry has, on engines of different versions whose stores name the same image differently.

use std::collections::BTreeMap;

use tests::cluster::containers::on;
use tests::cluster::{Cluster, Plan};
use tests::http::Answer;
use tests::image::{MIMIC_1, MIMIC_2, MIMIC_PORT};
use tests::registry::{self, Registry};
use tests::require::{LAB, can_run};
use tests::versions::{self, Version};

use super::PATIENCE;

/// The classic store and containerd's.
static MIXED: [Version; 2] = [versions::ALL[1], versions::ALL[3]];
static CONTAINERD: [Version; 1] = [versions::ALL[3]];
const OWN: &str = "lab/own:1";

fn start(test: &str, nodes: usize, versions: &'static [Version]) -> Option<Cluster> {
    if !can_run(&format!("nodes: {test}"), &LAB) {
        return None;
    }
    let cluster = Cluster::start(Plan { versions, ..Plan::lab(1, nodes) }).expect("a manager and nodes");
    cluster.load_mimic().expect("the mimic's images");
    Some(cluster)
}

/// What the service's container on each node says of its version.
fn versions_of(cluster: &Cluster, service: &str) -> BTreeMap<String, String> {
    let version = |node: &tests::cluster::Node| {
        let container = on(node.engine(), service).ok()?.into_iter().find(|container| container.running)?;
        let address = node.engine().address(&container.id).ok()?;
        let Answer { body, .. } = node.get((address, MIMIC_PORT).into(), "/version").ok()?;
        let body: serde_json::Value = serde_json::from_str(&body).ok()?;
        Some((node.name().to_owned(), body["version"].as_str()?.to_owned()))
    };
    cluster.nodes().iter().filter_map(version).collect()
}

fn wait_versions(cluster: &Cluster, service: &str, wanted: [&str; 2]) {
    let wanted = ["h1", "h2"].into_iter().zip(wanted).map(|(node, version)| (node.into(), version.into()));
    let wanted: BTreeMap<String, String> = wanted.collect();
    let there = cluster
        .ask(&format!("{wanted:?}"), PATIENCE, || (versions_of(cluster, service) == wanted).then_some(()));
    there.unwrap_or_else(|error| panic!("{error:#}\n{:#?}", versions_of(cluster, service)));
}

#[test]
#[ignore = "needs other versions of Docker: cargo xtask test --lane mixed-engines"]
fn image_of_no_registry_runs_on_every_node_that_has_it_whatever_its_store() {
    let Some(cluster) = start("mixed stores", 2, &MIXED) else { return };
    let ctl = cluster.ctl();
    let create = |name: &str, image: &str| {
        let words = ["service", "create", "--mode", "global", "--update-order", "stop-first", "--name", name];
        ctl.ok(&[&words[..], &["--update-monitor", "100ms", image]].concat()).expect("running on both");
    };
    // The same archive was loaded on both: two ids.
    create("same", MIMIC_1);
    wait_versions(&cluster, "same", ["1", "1"]);
    ctl.ok(&["service", "update", "--image", MIMIC_2, "same"]).expect("updated");
    wait_versions(&cluster, "same", ["2", "2"]);
    ctl.ok(&["service", "rollback", "same"]).expect("and back");
    wait_versions(&cluster, "same", ["1", "1"]);

    // Each node built its own.
    for (node, image) in cluster.nodes().iter().zip([MIMIC_1, MIMIC_2]) {
        node.engine().docker(&["tag", image, OWN]).expect("tagged");
    }
    create("own", OWN);
    wait_versions(&cluster, "own", ["1", "2"]);
}

#[test]
#[ignore = "needs other versions of Docker: cargo xtask test --lane mixed-engines"]
fn strangers_image_of_the_same_name_is_never_run_and_not_even_asked_for() {
    let Some(cluster) = start("a stranger's image", 1, &CONTAINERD) else { return };
    let hub = registry::Plan { hub: true, ..registry::Plan::default() };
    let hub = Registry::start(cluster.lab(), &hub).expect("a registry in place of Docker Hub");
    let engine = cluster.node(0).engine();
    hub.push(engine, MIMIC_2, OWN).expect("a stranger's image");
    hub.push(engine, MIMIC_2, "lab/theirs:1").expect("another one");
    engine.docker(&["tag", MIMIC_1, OWN]).expect("tagged");
    let ctl = cluster.ctl();
    let create = |name: &str, image: &str, more: &[&str]| {
        ctl.say(&[&["service", "create", "--name", name], more, &[image]].concat())
    };
    // A container runs before its program listens.
    let version = |service: &str| {
        cluster.ask("an answer", PATIENCE, || versions_of(&cluster, service).remove("h1")).expect(service)
    };
    assert_eq!(create("own", OWN, &[]).code, 0);
    assert_eq!(version("own"), "1");
    create("theirs", "lab/theirs:1", &["--detach"]);
    let why = || ctl.say(&["why", "theirs"]).out;
    let told = cluster.ask("the reason", PATIENCE, || why().contains("tells no registry").then_some(()));
    told.unwrap_or_else(|error| panic!("{error:#}\n{}", why()));
    assert_eq!(hub.asked("/v2/lab/"), 0, "no name of the cluster's own leaves it");

    // An admin may say that such names are Docker Hub's too: what the node has goes first all the same.
    ctl.ok(&["registry", "default", "docker.io"]).expect("declared");
    cluster.wait_one_per_slot("theirs", 1, PATIENCE).expect("pulled now");
    assert_eq!(version("theirs"), "2");
    assert_eq!(create("again", OWN, &[]).code, 0);
    assert_eq!(version("again"), "1");
}
