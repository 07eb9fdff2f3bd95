//! Images of a real registry: what a tag means is asked once, by the managers; what they are told is what every node runs.

use std::collections::BTreeSet;

use tests::cluster::ctl::Said;
use tests::cluster::{Cluster, Plan};
use tests::image::{MIMIC_1, MIMIC_2};
use tests::registry::{self, Registry};
use tests::registry::{
    cosign::{Signer, Signing},
    sigstore::{Job, Sigstore},
};
use tests::require::{LAB, can_run};

use super::PATIENCE;

/// A manager, two nodes without images, and a registry with `mx/web:prod`.
struct Place {
    cluster: Cluster,
    registry: Registry,
    /// The digest of version 1.
    first: String,
}

impl Place {
    fn start(test: &str, plan: &registry::Plan) -> Option<Place> {
        if !can_run(&format!("nodes: {test}"), &LAB) {
            return None;
        }
        let cluster = Cluster::start(Plan::lab(1, 2)).expect("a manager and two nodes");
        let registry = Registry::start(cluster.lab(), plan).expect("a registry");
        cluster.node(0).engine().load(&tests::image::mimic_archive().expect("the mimic")).expect("loaded");
        let first = registry.push(cluster.node(0).engine(), MIMIC_1, "mx/web:prod").expect("pushed");
        Some(Place { cluster, registry, first })
    }

    /// The tag means version 2 from now on.
    fn move_tag(&self) -> String {
        self.registry.push(self.cluster.node(0).engine(), MIMIC_2, "mx/web:prod").expect("pushed")
    }

    fn say(&self, args: &[&str]) -> Said {
        self.cluster.ctl().say(args)
    }

    fn ok(&self, args: &[&str]) -> String {
        self.cluster.ctl().ok(args).expect("orchctl")
    }

    fn declare_plain(&self) {
        self.ok(&["registry", "set", &self.registry.address(), "--plain-http"]);
    }

    fn create(&self, replicas: usize, flags: &[&str]) {
        let (image, count) = (self.registry.image("mx/web:prod"), replicas.to_string());
        let args = ["service", "create", "--name", "web", "--replicas", &count, "--quiet"];
        self.ok(&[&args[..], flags, &[&image]].concat());
        self.cluster.wait_one_per_slot("web", replicas, PATIENCE).expect("running");
    }

    /// The image that all of the service's containers run, as their engines name it: once they do,
    /// since an engine lists a container for a while after its end.
    fn images(&self) -> BTreeSet<String> {
        let one = || Some(self.listed()).filter(|images| images.len() == 1);
        let one = self.cluster.ask("one image for all replicas", PATIENCE, one);
        one.unwrap_or_else(|error| panic!("{error:#}: {:?}", self.listed()))
    }

    fn listed(&self) -> BTreeSet<String> {
        let mut images = BTreeSet::new();
        for node in self.cluster.nodes() {
            for container in tests::cluster::containers::on(node.engine(), "web").expect("an engine") {
                if container.running {
                    images.insert(node.engine().inspect(&container.id, "{{.Image}}").expect("its image"));
                }
            }
        }
        images
    }

    /// Questions of the managers for a manifest.
    fn asked_by_managers(&self) -> usize {
        self.registry.asked("orch/")
    }
}

#[test]
fn moved_tag_splits_no_service_and_a_registry_that_is_down_stops_nobody() {
    let Some(place) = Place::start("moved tag", &registry::Plan::default()) else { return };
    let address = place.registry.address();
    let wrong = place.say(&["registry", "set", &address]);
    assert!(wrong.code == 2 && wrong.err.contains("--plain-http"), "{}", wrong.all());
    place.declare_plain();
    assert!(place.ok(&["registry", "ls"]).contains("answers"), "{}", place.ok(&["registry", "ls"]));

    let asked = place.asked_by_managers();
    place.create(
        2,
        &["--update-order", "stop-first", "--update-monitor", "100ms", "--restart-delay", "100ms"],
    );
    assert_eq!(place.asked_by_managers(), asked + 1, "once for the cluster");
    let before = place.images();
    let second = place.move_tag();
    assert_ne!(second, place.first);
    place.ok(&["scale", "web=4"]);
    assert_eq!(place.images(), before, "the tag means what it meant");
    place.ok(&["run", "--detach", "--name", "once", "--like", "web", "work", "0", "0", "done"]);
    let once = place.ok(&["job", "inspect", "once"]);
    assert!(once.contains(&place.first) && !once.contains(&second), "{once}");

    // What the registry does not have does not even begin.
    let unknown = place.registry.image("mx/web:nothing");
    let refused = place.say(&["deploy", "web", "--image", &unknown]);
    assert!(refused.code == 2 && refused.err.contains("does not have"), "{}", refused.all());
    let unknown = place.registry.image(&format!("mx/web@sha256:{}", "0".repeat(64)));
    let refused = place.say(&["deploy", "web", "--image", &unknown]);
    assert!(refused.code == 2 && refused.err.contains("does not have"), "{}", refused.all());

    let image = place.registry.image(&format!("mx/web@{second}"));
    place.ok(&["deploy", "web", "--image", &image]);
    let after = place.images();
    assert_ne!(after, before);

    place.registry.stop().expect("stopped");
    place.ok(&["scale", "web=6"]);
    assert_eq!(place.images(), after);
    let victim = place.cluster.containers("web").into_iter().find(|container| container.running);
    let victim = victim.expect("a container");
    let engine = place.cluster.nodes().iter().find(|node| node.engine().address(&victim.id).is_ok());
    engine.expect("its engine").engine().docker(&["kill", &victim.id]).expect("killed");
    place.cluster.wait_one_per_slot("web", 6, PATIENCE).expect("running again");
    place.ok(&["service", "rollback", "web"]);
    assert_eq!(place.images(), before, "from what is on the nodes");
}

#[test]
fn replica_whose_image_has_lost_its_names_comes_back_without_the_registry() {
    let Some(place) = Place::start("names removed", &registry::Plan::default()) else { return };
    place.declare_plain();
    place.create(1, &["--constraint", &format!("node.hostname=={}", place.cluster.node(1).name())]);
    let (engine, before) = (place.cluster.node(1).engine(), place.images());
    let image = place.registry.image(&format!("mx/web@{}", place.first));
    let running = || place.cluster.containers("web").into_iter().find(|container| container.running);
    let victim = running().expect("a container").id;
    engine.docker(&["rmi", "--force", &image]).expect("its names are removed");
    place.registry.stop().expect("stopped");
    engine.docker(&["kill", &victim]).expect("killed");
    let next = || running().filter(|container| container.id != victim);
    place.cluster.ask("another container", PATIENCE, next).expect("it comes back");
    assert_eq!(place.images(), before);
}

#[test]
fn stack_is_released_when_its_tag_has_moved_and_only_then() {
    let Some(place) = Place::start("moved tag of a stack", &registry::Plan::default()) else { return };
    place.declare_plain();
    let (file, image) = (place.cluster.dir().join("compose.yaml"), place.registry.image("mx/web:prod"));
    let idle = format!("{{ image: '{image}', deploy: {{ replicas: 0 }} }}");
    let web = format!("{{ image: '{image}', deploy: {{ update_config: {{ monitor: 100ms }} }} }}");
    std::fs::write(&file, format!("services: {{ web: {web}, idle: {idle} }}")).expect("written");
    let stack = |verb| place.say(&["stack", verb, "-c", file.to_str().expect("text"), "app"]).all();
    let running = || {
        place.cluster.wait_one_per_slot("app_web", 1, PATIENCE).expect("one replica");
        let image = place.cluster.nodes().iter().find_map(|node| {
            let all = tests::cluster::containers::on(node.engine(), "app_web").expect("an engine");
            node.engine().inspect(&all.iter().find(|it| it.running)?.id, "{{.Image}}").ok()
        });
        image.expect("its image")
    };
    stack("deploy");
    let first = running();
    assert!(stack("deploy").contains("is as declared"));
    place.move_tag();
    let said = stack("diff");
    assert!(said.contains(&format!("tag {image}")), "{said}");
    let said = stack("deploy");
    assert_ne!(running(), first, "{said}");
    assert!(stack("deploy").contains("is as declared"));
    place.ok(&["stack", "drift", "app"]);
    place.ok(&["stack", "rollback", "app"]);
    assert_eq!(running(), first);
}

#[test]
fn tag_is_not_said_to_run_already_while_its_registry_is_away() {
    let Some(place) = Place::start("tag without registry", &registry::Plan::default()) else { return };
    place.create(1, &[]);
    let image = place.registry.image("mx/web:prod");
    // Agents pull by digest; a node has the tag where somebody pulled or built it there.
    for node in place.cluster.nodes() {
        node.engine().docker(&["pull", &image]).expect("pulled");
    }
    let again = ["deploy", "web", "--image", &image];
    assert!(place.ok(&again).contains("already"));
    place.registry.stop().expect("stopped");
    let refused = place.say(&again);
    assert!(refused.code == 2 && refused.err.contains("nobody can say"), "{}", refused.all());

    // What only the nodes have does not depend on the registry whose name it bears.
    let own = place.registry.image("mx/own:1");
    for node in place.cluster.nodes() {
        node.engine().docker(&["tag", &image, &own]).expect("tagged");
    }
    let again = ["deploy", "web", "--image", &own];
    place.ok(&again);
    assert!(place.ok(&again).contains("already"));
}

#[test]
fn servers_of_a_site_download_an_image_once() {
    site_downloads_once("server");
}

#[test]
fn workstations_of_a_site_download_an_image_once() {
    site_downloads_once("workstation");
}

fn site_downloads_once(class: &str) {
    let Some(place) = Place::start("one download for a site", &registry::Plan::default()) else { return };
    place.declare_plain();
    // The node that pushed the image downloads it as any other.
    place.cluster.node(0).engine().docker(&["image", "prune", "--all", "--force"]).expect("pruned");
    for node in ["h1", "h2"] {
        place.ok(&["node", "update", "--label-add", "image-site=mx", "--class", class, node]);
    }
    // On a busy machine a node may count as silent just when the replicas are placed.
    place.create(2, &["--replicas-max-per-node", "1"]);

    assert_eq!(place.images().len(), 1);
    let image = place.registry.image(&format!("mx/web@{}", place.first));
    let names = |node: usize| {
        let engine = place.cluster.node(node).engine();
        engine.lines(&["images", "--all", "--digests", "--format", "{{.Repository}} {{.Tag}} {{.Digest}}"])
    };
    let (first, second) = (names(0).expect("images"), names(1).expect("images"));
    assert!(first.len() == 1 && first == second, "{first:?} and {second:?}");
    let layers = place.cluster.node(0).engine().inspect(&image, "{{len .RootFS.Layers}}").expect("layers");
    let layers: usize = layers.trim().parse().expect("a number");
    assert_eq!(place.registry.asked("/blobs/"), layers + 1, "each layer and the configuration, once");
}

#[test]
fn archive_that_is_pushed_comes_to_all_nodes_and_goes_on_where_it_was_cut() {
    if !can_run("nodes: an archive for all nodes", &LAB) {
        return;
    }
    let cluster = Cluster::start(Plan::lab(1, 2)).expect("a manager and two nodes");
    let archive = tests::image::mimic_archive().expect("the mimic");
    let digest = tests::image::sha256(&archive).expect("its digest");
    let whole = std::fs::read(&archive).expect("the archive");
    // Would it be sent from its beginning, the node would have one half too much and refuse it.
    let uploads = cluster.node(0).agent().dir().join("uploads");
    std::fs::create_dir(&uploads).expect("a directory");
    std::fs::write(uploads.join(&digest), &whole[..whole.len() / 2]).expect("the first half");

    let said = cluster.ctl().ok(&["image", "push", &archive.display().to_string()]).expect("pushed");
    for node in ["h1: ", "h2: "] {
        let line = said.lines().find(|line| line.starts_with(node)).expect("a line for each node");
        assert!(line.contains(MIMIC_1), "{said}");
    }
    assert_eq!(std::fs::read_dir(&uploads).expect("the directory").count(), 0, "nothing stays of it");
    let create = ["service", "create", "--name", "web", "--mode", "global", "--quiet", MIMIC_1];
    cluster.ctl().ok(&create).expect("running on both");
    let audit = cluster.ctl().ok(&["audit", "ls"]).expect("the audit");
    assert!(audit.contains("load images on"), "{audit}");
}

#[test]
fn login_is_given_at_pull_time_and_a_new_one_counts_at_once() {
    let plan = registry::Plan { login: Some(("ci", "first-secret")), ..registry::Plan::default() };
    let Some(place) = Place::start("logins", &plan) else { return };
    let address = place.registry.address();
    let set = |password: &str, more: &[&str]| {
        let args = ["registry", "set", &address, "--plain-http", "--username", "ci", "--password-stdin"];
        place.cluster.ctl().say_to(&[&args[..], more].concat(), &format!("{password}\n"))
    };
    let wrong = set("wrong-secret", &[]);
    assert!(wrong.code == 2 && wrong.err.contains("refuses the login of ci"), "{}", wrong.all());
    assert_eq!(set("wrong-secret", &["--no-check"]).code, 0);

    // No node has a login of its own: with the wrong one nothing is pulled, and what is said helps.
    let image = place.registry.image("mx/web:prod");
    let flags = ["--restart-delay", "100ms", "--update-order", "stop-first", "--update-monitor", "100ms"];
    let args = ["service", "create", "--name", "web", "--replicas", "2", "--detach"];
    place.ok(&[&args[..], &flags, &[&image]].concat());
    let advised =
        || place.ok(&["why", "web"]).contains(&format!("orchctl registry set {address}")).then_some(());
    place.cluster.ask("advice", PATIENCE, advised).expect("the reason and what helps");

    let right = set("first-secret", &[]);
    assert_eq!(right.code, 0, "{}", right.all());
    place.cluster.wait_one_per_slot("web", 2, PATIENCE).expect("running with the login");

    // The registry's login changes; the cluster's with it: the next image comes.
    // The question marks differ between base64 and base64url, which is what engines read.
    let second = place.move_tag();
    place.registry.set_login("ci", "second???secret").expect("changed");
    assert_eq!(set("second???secret", &[]).code, 0);
    let before = place.images();
    place.ok(&["deploy", "web", "--image", &place.registry.image(&format!("mx/web@{second}"))]);
    assert_ne!(place.images(), before);

    for secret in ["first-secret", "second???secret", "wrong-secret"] {
        for said in [
            place.ok(&["registry", "inspect", &address, "--json"]),
            place.ok(&["registry", "ls"]),
            place.ok(&["service", "inspect", "web", "--json"]),
            place.ok(&["events", "--after", "0.0", "--json"]),
        ] {
            assert!(!said.contains(secret), "{said}");
        }
        for log in
            place.cluster.managers().iter().chain(place.cluster.nodes().iter().map(|node| node.agent()))
        {
            assert!(!log.log_text().contains(secret), "in the log of {}", log.name());
        }
    }
}

#[test]
fn stack_brings_the_login_of_the_machine_that_deploys_it() {
    let plan = registry::Plan { login: Some(("ci", "first-secret")), ..registry::Plan::default() };
    let Some(place) = Place::start("registry auth", &plan) else { return };
    let (directory, image) = (place.cluster.dir(), place.registry.image("mx/web:prod"));
    // As `docker login` saves ci:first-secret.
    let login =
        serde_json::json!({ "auths": { place.registry.address(): { "auth": "Y2k6Zmlyc3Qtc2VjcmV0" } } });
    std::fs::write(directory.join("config.json"), login.to_string()).expect("a login");
    let file = directory.join("compose.yaml").display().to_string();
    let write = |image: &str| {
        let text = format!(
            "services: {{ web: {{ image: '{image}', deploy: {{ replicas: 2, update_config: {{ monitor: 100ms }} }} }} }}"
        );
        std::fs::write(&file, text).expect("a file");
    };
    let deploy = ["--timeout", "2m", "stack", "deploy", "--prune", "-c", &file, "lab"];
    write(&image);
    let mut command = place.cluster.ctl().command(&deploy);
    let output =
        command.arg("--with-registry-auth").env("DOCKER_CONFIG", directory).output().expect("orchctl");
    assert!(output.status.success(), "{output:?}");
    assert!(!place.ok(&["service", "inspect", "lab_web", "--json"]).contains("first-secret"));

    // The login stays for later deployments.
    write(&place.registry.image(&format!("mx/web@{}", place.move_tag())));
    place.ok(&deploy);
    place.cluster.wait_one_per_slot("lab_web", 2, PATIENCE).expect("both nodes have pulled the image");
    assert_ne!(place.say(&["secret", "rm", "lab_registry-auth"]).code, 0);
    place.ok(&["stack", "rm", "lab"]);
}

#[test]
fn stop_first_update_has_the_image_before_it_stops_anything() {
    let Some(place) = Place::start("fetch", &registry::Plan::default()) else { return };
    place.declare_plain();
    place.create(
        2,
        &["--update-order", "stop-first", "--update-monitor", "100ms", "--restart-delay", "100ms"],
    );
    let running = || -> BTreeSet<String> {
        let all = place.cluster.containers("web").into_iter().filter(|container| container.running);
        all.map(|container| container.id).collect()
    };
    let (before, images) = (running(), place.images());

    // The registry takes connections and says nothing: who pulls now waits.
    let image = place.registry.image(&format!("mx/web@{}", place.move_tag()));
    place.registry.freeze().expect("frozen");
    place.ok(&["deploy", "web", "--image", &image, "--detach"]);
    let told = || place.ok(&["why", "web"]).contains(&format!("fetches {image} on h")).then_some(());
    place.cluster.ask("the fetch", PATIENCE, told).expect("the rollout says what it waits for");
    tests::wait::steadily("the old replicas", super::CALM, || running() == before).expect("they go on");
    place.registry.thaw().expect("thawed");
    place.ok(&["deploy", "web", "--image", &image]);
    assert!(place.images().is_disjoint(&images));

    // Nobody but the nodes can say that this is not there, and nothing stops for it.
    let before = running();
    place.ok(&["registry", "rm", &place.registry.address()]);
    let unknown = place.registry.image("mx/web:nothing");
    let failed = place.say(&["deploy", "web", "--image", &unknown]);
    assert_eq!(failed.code, 3, "{}", failed.all());
    assert!(failed.err.contains("cannot fetch"), "{}", failed.all());
    assert_eq!(running(), before, "no replica was touched");
}

#[test]
fn stop_first_update_with_a_mistyped_path_stops_nothing() {
    let Some(place) = Place::start("mistyped", &registry::Plan::default()) else { return };
    place.declare_plain();
    place.create(1, &["--update-order", "stop-first", "--update-monitor", "100ms"]);
    let running = || -> Vec<String> {
        let all = place.cluster.containers("web").into_iter().filter(|container| container.running);
        all.map(|container| container.id).collect()
    };
    let before = running();
    let mount = "type=bind,src=/nowhere/at/all,dst=/data,ro";
    let failed = place.say(&["service", "update", "web", "--mount-add", mount]);
    assert_eq!(failed.code, 3, "{}", failed.all());
    assert!(failed.err.contains("/nowhere/at/all; create it"), "{}", failed.all());
    assert_eq!(running(), before, "no replica was touched");

    place.ok(&[
        "policy",
        "set",
        "web",
        "--service",
        "web",
        "--grant-device",
        "/dev/zero",
        "--grant-device",
        "/dev/ttyUSB77",
    ]);
    let failed = place.say(&["service", "update", "web", "--device", "/dev/ttyUSB77"]);
    assert!(failed.code == 3 && failed.err.contains("on this node: /dev/ttyUSB77"), "{}", failed.all());
    assert_eq!(running(), before, "nor for a device");
    place.ok(&["service", "update", "web", "--device", "/dev/zero"]);
}

#[test]
fn authority_of_ones_own_is_believed_by_the_managers_where_it_was_named() {
    let plan = registry::Plan { place: registry::Place::Host(0), tls: true, ..registry::Plan::default() };
    let Some(place) = Place::start("authority", &plan) else { return };
    let address = place.registry.address();
    let unknown = place.say(&["registry", "set", &address]);
    assert!(unknown.code == 2 && unknown.err.contains("--ca"), "{}", unknown.all());
    let authority = place.registry.authority().to_str().expect("a path");
    place.ok(&["registry", "set", &address, "--ca", authority]);
    assert!(place.ok(&["registry", "ls"]).contains("answers"));

    let missing = place.registry.image("mx/web:nothing");
    let refused = place.say(&["service", "create", "--name", "none", "--detach", &missing]);
    assert!(refused.code == 2 && refused.err.contains("does not have"), "{}", refused.all());
    // The node's engine has no such trust: what the tag means is known all the same, by the managers' own question.
    let image = place.registry.image("mx/web:prod");
    place.ok(&["service", "create", "--name", "web", "--detach", &image]);
    let known = || {
        let service = place.cluster.ctl().json(&["service", "inspect", "web"]).ok()?;
        service.to_string().contains(&place.first).then_some(())
    };
    place.cluster.ask("the tag's meaning", PATIENCE, known).expect("it was asked for");
}

#[test]
fn only_what_the_policys_key_signed_is_run_and_by_the_digest_that_it_signed() {
    let Some(place) = Place::start("signed images", &registry::Plan::default()) else { return };
    let (key, other) = (Signer::new(), Signer::new());
    let file = place.cluster.lab().dir().join("cosign.pub");
    key.write_public_key(&file).expect("written");
    let file = file.to_str().expect("a path");
    let policy = ["policy", "set", "team-mx", "--service", "web", "--contact", "mx-it@example.org"];
    place.ok(&[&policy[..], &["--require-signed-by", file]].concat());
    let shown = place.ok(&["policy", "inspect", "team-mx", "--spec"]);
    assert!(shown.contains("BEGIN PUBLIC KEY"), "{shown}");

    let tag = place.registry.image("mx/web:prod");
    let refused = |why: &str| {
        let said = place.say(&["service", "create", "--name", "web", "--detach", &tag]);
        assert_eq!(said.code, 4, "{}", said.all());
        for part in [why, "require.signed_by of policy \"team-mx\"", "mx-it@example.org"] {
            assert!(said.err.contains(part), "{part}: {}", said.all());
        }
    };
    refused("orchctl registry set");
    place.declare_plain();
    refused("its registry has no signature of it");
    place.registry.sign(&other, "mx/web", &place.first).expect("signed");
    refused("all by other keys");
    let (first, repository) = (place.first.clone(), place.registry.image("mx/web"));
    let mut copied = Signing { repository: "mx/web", beside: &first, names: &repository, digest: &first };
    let zeros = format!("sha256:{}", "0".repeat(64));
    copied.digest = &zeros;
    place.registry.put_signature(&key, copied).expect("put");
    refused("another image");
    let elsewhere = place.registry.image("mx/api");
    place.registry.put_signature(&key, Signing { names: &elsewhere, digest: &first, ..copied }).expect("put");
    refused("another repository");

    place.registry.sign(&key, "mx/web", &place.first).expect("signed");
    place.create(
        2,
        &["--update-order", "stop-first", "--update-monitor", "100ms", "--restart-delay", "100ms"],
    );
    let before = place.images();
    let shown = place.ok(&["service", "inspect", "web"]);
    assert!(shown.contains(&place.first) && shown.contains("signed by"), "{shown}");

    // The tag moves to what nobody signed: it is refused, and what runs and is made anew stays what was signed.
    let second = place.move_tag();
    let exact = place.registry.image(&format!("mx/web@{second}"));
    let said = place.say(&["deploy", "web", "--image", &exact]);
    assert!(said.code == 4 && said.err.contains("has no signature"), "{}", said.all());
    place.ok(&["scale", "web=3"]);
    assert_eq!(place.images(), before);
    place.registry.sign(&key, "mx/web", &second).expect("signed");
    place.ok(&["deploy", "web", "--image", &exact]);
    let after = place.images();
    assert_ne!(after, before);
    // The way back carries its signature, registry or no registry.
    place.registry.stop().expect("stopped");
    place.ok(&["service", "rollback", "web"]);
    assert_eq!(place.images(), before);
    let said = place.say(&["deploy", "web", "--image", &place.registry.image("mx/web:other")]);
    assert!(said.code == 4 && said.err.contains("did not say"), "{}", said.all());
}

#[test]
fn only_what_a_pipeline_of_the_policys_signed_is_run() {
    const GITLAB: &str = "https://gitlab.example";
    const PIPELINE: &str = "https://gitlab.example/mx/web//.gitlab-ci.yml@refs/heads/main";
    let Some(place) = Place::start("signed by identity", &registry::Plan::default()) else { return };
    place.declare_plain();
    let sigstore = Sigstore::new().expect("keys");
    let dir = place.cluster.lab().dir();
    sigstore.write(dir).expect("written");
    let signer = format!(
        "issuer={GITLAB},subject=https://gitlab.example/mx/web//*,authority={0}/authority.pem,log={0}/log.pub",
        dir.display()
    );
    let policy = ["policy", "set", "team-mx", "--service", "web", "--require-signed-by-identity"];
    place.ok(&[&policy[..], &[&signer]].concat());
    let shown = place.ok(&["policy", "inspect", "team-mx", "--spec"]);
    assert!(shown.contains("[[require.signed_by_identity]]"), "{shown}");
    let file = dir.join("team-mx.toml");
    std::fs::write(&file, shown).expect("written");
    place.ok(&["policy", "set", "--file", file.to_str().expect("a path")]);

    let tag = place.registry.image("mx/web:prod");
    let refused = |why: &str| {
        let said = place.say(&["service", "create", "--name", "web", "--detach", &tag]);
        assert!(said.code == 4 && said.err.contains(why), "{why}: {}", said.all());
    };
    refused("has no signature by https://gitlab.example/mx/web//* (https://gitlab.example)");
    let sign = |sigstore: &Sigstore, subject: &str| {
        let job = Job::new(GITLAB, subject);
        place.registry.sign_as(sigstore, job, "mx/web", &place.first).expect("signed");
    };
    let elsewhere = "https://gitlab.example/mx/other//.gitlab-ci.yml@refs/heads/main";
    sign(&sigstore, elsewhere);
    refused(&format!("its certificate is of {elsewhere}"));
    sign(&Sigstore::new().expect("keys"), PIPELINE);
    refused("it is of another log");
    sign(&sigstore, PIPELINE);
    place.create(1, &[]);
    let shown = place.ok(&["service", "inspect", "web"]);
    assert!(shown.contains(&place.first) && shown.contains("https://gitlab.example/mx/web//*"), "{shown}");
    // It goes with the declaration: what comes later asks nobody.
    place.registry.stop().expect("stopped");
    place.ok(&["scale", "web=2"]);
    place.images();
}

#[test]
fn nearly_full_disk_loses_old_releases_and_nothing_else() {
    let Some(place) = Place::start("old images", &registry::Plan::default()) else { return };
    place.declare_plain();
    let (builder, node) = (place.cluster.node(0).engine(), place.cluster.node(1));
    let config = node.agent().dir().join("agent.toml");
    let text = std::fs::read_to_string(&config).expect("its configuration") + "images_max_disk_percent = 1\n";
    std::fs::write(&config, text).expect("written");
    node.agent().stop().expect("stopped");
    node.agent().start().expect("again");
    // Somebody else's: it stays, whatever uses it.
    node.engine().load(&tests::image::mimic_archive().expect("the mimic")).expect("loaded");

    let container = builder.docker(&["create", MIMIC_1]).expect("a container");
    let releases = [1, 2, 3, 4].map(|release| {
        let (label, local) = (format!("LABEL release={release}"), format!("release:{release}"));
        builder.docker(&["commit", "--change", &label, container.trim(), &local]).expect("an image");
        let name = format!("mx/app:{release}");
        place.registry.push(builder, &local, &name).expect("pushed");
        place.registry.image(&name)
    });
    let on = format!("node.hostname=={}", node.name());
    place.ok(&["service", "create", "--name", "app", "--constraint", &on, "--quiet", &releases[0]]);
    for release in &releases[1..] {
        place.ok(&["deploy", "app", "--image", release]);
    }
    let images = node.engine().docker(&["images", "--digests", "--format", "{{.Repository}} {{.Digest}}"]);
    let images = images.expect("its images");
    let ours = images.lines().filter(|line| line.contains("mx/app")).count();
    assert_eq!(ours, 3, "the first release made room for the fourth: {images}");
    assert!(node.engine().docker(&["image", "inspect", MIMIC_2]).is_ok(), "{images}");
    // Releases that fail, each with a pull, leave the last good one there.
    for release in &releases[..3] {
        let stuck = ["--env-add", "MIMIC_FAIL_INIT=1", "--update-order", "stop-first", "--image", release];
        assert_eq!(place.say(&[&["service", "update", "app"][..], &stuck].concat()).code, 3);
    }
    place.registry.stop().expect("stopped");
    place.ok(&["service", "rollback", "app"]);
}

#[test]
fn job_of_a_stack_runs_again_when_its_own_tag_has_moved_and_only_then() {
    let Some(place) = Place::start("moved tag of a job", &registry::Plan::default()) else { return };
    place.declare_plain();
    let (file, image) = (place.cluster.dir().join("compose.yaml"), place.registry.image("mx/web:prod"));
    let job = format!("{{ image: '{image}', command: work 0 0, deploy: {{ mode: replicated-job }} }}");
    std::fs::write(&file, format!("services: {{ migrate: {job} }}")).expect("written");
    let deployed = || {
        let said = place.say(&["stack", "deploy", "-c", file.to_str().expect("text"), "app"]);
        assert!(said.code == 0 && !said.err.contains("warning"), "{said:?}");
        place.ok(&["job", "wait", "app_migrate"]);
        place.cluster.containers("app_migrate").into_iter().map(|container| container.id).collect::<Vec<_>>()
    };
    let first = deployed();
    assert_eq!(deployed(), first);
    place.move_tag();
    let second = deployed();
    assert!(second.iter().any(|id| !first.contains(id)), "{second:?}");
    assert!(deployed().iter().all(|id| second.contains(id)));
}

/// The migration runs only on a node that has a label, so that it can be held.
const MIGRATED: &str = r#"
services:
  migrate:
    image: ${IMAGE}
    command: "work 10 0 migration-${VERSION}"
    deploy: { placement: { constraints: ["node.labels.migrate==yes"] } }
  web:
    image: ${IMAGE}
    environment: { VERSION: "${VERSION}" }
    secrets: [password]
    deploy: { update_config: { monitor: 100ms } }
    depends_on: { migrate: { condition: service_completed_successfully } }
  dump:
    image: ${IMAGE}
    command: "work 0 0 dump-${VERSION}"
    secrets: [password]
    x-orch: { schedule: "0 3 1 1 *" }
secrets: { password: { external: true } }
"#;

#[test]
fn stack_that_waits_for_its_migration_keeps_its_image_and_a_new_password() {
    let Some(place) = Place::start("changes during a migration", &registry::Plan::default()) else { return };
    place.declare_plain();
    let (compose, node) = (place.cluster.dir().join("migrated.yaml"), place.cluster.node(0).name());
    std::fs::write(&compose, MIGRATED).expect("a file");
    let deploy = |version: &str| {
        let args = ["stack", "deploy", "--timeout", "3m", "-c", compose.to_str().expect("text"), "app"];
        let mut command = place.cluster.ctl().command(&args);
        command.env("VERSION", version).env("IMAGE", place.registry.image("mx/web:prod"));
        Said::from(tests::command::finish(&mut command).expect("orchctl starts"))
    };
    let secret = |args: &[&str], value| assert_eq!(place.cluster.ctl().say_to(args, value).code, 0);
    secret(&["secret", "create", "password", "-"], "old");
    place.ok(&["node", "update", node, "--label-add", "migrate=yes"]);
    assert_eq!(deploy("1").code, 0);

    place.ok(&["node", "update", node, "--label-rm", "migrate"]);
    let said = std::thread::scope(|scope| {
        let deploying = scope.spawn(|| deploy("2"));
        let is_held =
            || place.say(&["job", "inspect", "app_migrate"]).out.contains("migration-2").then_some(());
        place.cluster.ask("the second migration", PATIENCE, is_held).expect("it waits");
        place.move_tag();
        secret(&["secret", "update", "--detach", "password", "-"], "new");
        place.ok(&["node", "update", node, "--label-add", "migrate=yes"]);
        deploying.join().expect("no panic")
    });
    assert_eq!(said.code, 0, "{}", said.all());
    let history = place.ok(&["service", "history", "app_web"]);
    assert!(history.contains("password 1 -> 2") && !history.contains("2 -> 1"), "{history}");
    assert!(place.ok(&["service", "inspect", "app_web"]).contains(&place.first));
    assert!(place.ok(&["cron", "inspect", "app-dump", "--json"]).contains("dump-2"));
}
