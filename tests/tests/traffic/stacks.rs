//! Applications from their Compose files, on real engines.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, Stdio};

use tests::{
    cluster::ctl::Said,
    command::finish,
    image::{MIMIC_2, MIMIC_FAILING},
};

use super::{networks::inside, *};

/// A front and a database in the usual shape; `IMAGE` is a variable.
const SHOP: &str = r#"
services:
  web:
    image: ${IMAGE}
    networks: [front, back]
    depends_on: [db]
    ports: ["${PORT}:8080"]
    configs: [{ source: app.conf, target: /etc/app.conf }]
    deploy: { replicas: 2, update_config: { order: start-first, monitor: 2s } }
  db:
    image: ${DB:-orch/mimic:1}
    networks: [back]
    volumes: ["data:/data"]
    stop_grace_period: 2s
  nightly:
    image: ${IMAGE}
    networks: [back]
    x-orch: { schedule: "0 3 * * *", tz: Europe/Paris }
networks: { front: , back: { internal: true } }
volumes: { data: }
configs: { app.conf: { content: "a=1" } }
"#;

/// Runs a command on stacks with variables; its exit code and what it said.
fn stack(site: &Site, variables: &[(&str, &str)], args: &[&str]) -> (i32, String) {
    let file = site.cluster.dir().join("variables");
    let lines: Vec<String> = variables.iter().map(|(name, value)| format!("{name}={value}\n")).collect();
    std::fs::write(&file, lines.concat()).expect("a file");
    let compose = site.cluster.dir().join("compose.yaml");
    std::fs::write(&compose, SHOP).expect("a file");
    let (compose, file) = (compose.display().to_string(), file.display().to_string());
    let mut all = vec!["stack"];
    all.extend(args);
    if ["deploy", "diff"].contains(&args[0]) {
        all.extend(["-c", &compose, "--env-file", &file]);
    }
    let said = site.cluster.ctl().say(&all);
    (said.code, said.all())
}

#[test]
fn a_stack_is_deployed_changed_broken_taken_back_and_removed() {
    let Some(site) = Site::start("stacks", 2) else { return };
    let first = |port| [("IMAGE", MIMIC_1), ("PORT", port)];
    // Two stacks of one file: each has its own db.
    for (name, port) in [("lab", "8080"), ("Shop_2", "8081")] {
        let (code, said) = stack(&site, &first(port), &["deploy", name]);
        assert_eq!(code, 0, "{said}");
    }
    let address = |stack: &str, name: &str| {
        let service = format!("{stack}_web");
        wait::until("a name", PATIENCE, || inside(&site, &service, &["resolve", name]).ok()).expect(name)
    };
    assert_eq!(address("lab", "db"), address("lab", "lab_db"));
    assert_ne!(address("lab", "db"), address("Shop_2", "db"), "two stacks, two databases");
    site.served(8080, "/version");
    let services = site.ok(&["stack", "services", "lab"]);
    assert!(services.contains("lab-nightly") && services.contains("0 3 * * *"), "{services}");
    assert_eq!(stack(&site, &first("8080"), &["diff", "--exit-code", "lab"]).0, 0);

    let second = [("IMAGE", MIMIC_2), ("PORT", "8080")];
    let (code, said) = stack(&site, &second, &["diff", "--exit-code", "lab"]);
    assert!(code == 1 && said.contains("orch/mimic:1 -> orch/mimic:2"), "{said}");
    let (code, said) = stack(&site, &second, &["deploy", "lab"]);
    assert_eq!(code, 0, "{said}");
    assert!(!said.contains("lab_db"), "what does not change is left alone: {said}");

    // The third release breaks one service: both are as they were before.
    let broken = [("IMAGE", MIMIC_1), ("PORT", "8080"), ("DB", MIMIC_FAILING)];
    let (code, said) = stack(&site, &broken, &["deploy", "lab"]);
    assert_eq!(code, 3, "{said}");
    let images = || {
        let export = site.ok(&["get", "services", "-l", "com.docker.stack.namespace=lab", "-o", "toml"]);
        export.lines().filter(|line| line.starts_with("image =")).collect::<Vec<_>>().join(" ")
    };
    wait::until_true("the whole stack to go back", PATIENCE, || {
        let images = images();
        images.contains(MIMIC_2) && !images.contains(MIMIC_FAILING)
    })
    .unwrap_or_else(|error| panic!("{error:#}: {}\n{said}", images()));
    site.whole("lab_web", 2);
    site.whole("lab_db", 1);
    let crons = site.ok(&["cron", "inspect", "lab-nightly"]);
    assert!(crons.contains(MIMIC_2), "the cron is as it was: {crons}");

    // The same, and its client does not wait for it.
    let (code, said) = stack(&site, &broken, &["deploy", "--detach", "lab"]);
    assert_eq!(code, 0, "{said}");
    wait::until_true("the managers to take all of it back", PATIENCE, || {
        let images = images();
        images.contains(MIMIC_2) && !images.contains(MIMIC_FAILING)
    })
    .unwrap_or_else(|error| panic!("{error:#}: {}\n{said}", images()));
    // Healthy replicas do not say that the way back has ended: they are watched for a while.
    let has_ended = || site.ok(&["why", "lab"]).contains("revision 4 of stack lab: rolled-back");
    wait::until_true("the rollback to end", PATIENCE, has_ended).expect("an end");
    let (code, said) = stack(&site, &[], &["rollback", "lab"]);
    assert!(code == 0 && !images().contains(MIMIC_2), "back to the first deployment: {said}");

    assert_eq!(stack(&site, &[], &["drift", "lab"]).0, 0);
    site.ok(&["scale", "lab_web=1"]);
    let (code, said) = stack(&site, &[], &["drift", "lab"]);
    assert!(code == 1 && said.contains("mode.replicated: 2 -> 1"), "{said}");

    let (code, said) = stack(&site, &[], &["rm", "lab", "Shop_2"]);
    assert_eq!(code, 0, "{said}");
    assert!(site.ok(&["stack", "ls"]).lines().count() == 1 && !site.ok(&["network", "ls"]).contains("lab_"));
    assert_eq!(site.ok(&["cron", "ls", "--quiet"]), "", "its crons go with it");
    let volumes = site.cluster.nodes().iter().map(|node| node.engine().docker(&["volume", "ls", "-q"]));
    let volumes: Vec<String> = volumes.map(|said| said.expect("volumes")).collect();
    assert!(volumes.concat().contains("lab_data"), "data stays: {volumes:?}");
}

/// A migration, and a service that stops its replica before the next one starts.
const MIGRATED: &str = r#"
services:
  migrate: { image: "orch/mimic:1", command: "work ${MS:-10} ${CODE} migration-${VERSION}", configs: [script] }
  web:
    image: ${IMAGE}
    environment: { VERSION: "${VERSION}" }
    volumes: ["data:/data"]
    deploy: { update_config: { monitor: 1s } }
    depends_on: { migrate: { condition: service_completed_successfully } }
volumes: { data: }
configs: { script: { content: "${SCRIPT:-good}" } }
networks: { default: { internal: "${INTERNAL:-false}" } }
"#;

#[test]
fn a_migration_that_fails_stops_no_replica_and_no_deployment_loses_its_job() {
    let Some(site) = Site::start("a migration", 1) else { return };
    let compose = site.cluster.dir().join("migrated.yaml");
    std::fs::write(&compose, MIGRATED).expect("a file");
    let deploy = |variables: &[(&str, &str)]| {
        let args = ["stack", "deploy", "-c", compose.to_str().expect("text"), "app"];
        let mut command = site.cluster.ctl().command(&args);
        command.envs([("CODE", "0"), ("VERSION", "1"), ("IMAGE", MIMIC_1)]).envs(variables.iter().copied());
        Said::from(finish(&mut command).expect("orchctl starts"))
    };
    let ends = |code, variables: &[(&str, &str)]| {
        let said = deploy(variables);
        assert_eq!(said.code, code, "{variables:?}: {}", said.all());
        said.all()
    };
    // Neither a retry nor a mended job ends well before the replica runs.
    ends(1, &[("CODE", "9")]);
    ends(3, &[("CODE", "9")]);
    ends(0, &[]);
    let running = || {
        let containers = site.cluster.containers("app_web").into_iter();
        containers.filter(|container| container.running).map(|container| container.id).collect::<Vec<_>>()
    };
    let first = running();
    assert_eq!(first.len(), 1, "the service that did not change was waited for");

    let said = ends(3, &[("CODE", "9"), ("VERSION", "2")]);
    assert!(said.contains("migration-2"), "{said}");
    assert_eq!(running(), first);
    // The same when nothing but the job changes.
    ends(3, &[("CODE", "9")]);
    assert!(ends(3, &[("CODE", "9"), ("SCRIPT", "bad")]).contains("was rolled back"));
    assert!(ends(0, &[]).contains("app_migrate"), "the failed job is replaced");
    assert_eq!(running(), first);

    // In beam time the migration would run days before the service gets its release.
    site.ok(&["freeze", "set", "beam", "--until", "2099-01-01T00:00"]);
    assert!(ends(6, &[("VERSION", "2")]).contains("job app_migrate would run now"));
    let mut diff =
        site.cluster.ctl().command(&["stack", "diff", "-c", compose.to_str().expect("text"), "app"]);
    diff.envs([("CODE", "0"), ("VERSION", "2"), ("IMAGE", MIMIC_1)]);
    let said = Said::from(finish(&mut diff).expect("orchctl starts"));
    assert!(said.code == 0 && said.out.contains("refused: job app_migrate would run now"), "{said:?}");
    site.ok(&["freeze", "rm", "beam"]);
    assert!(ends(0, &[]).contains("is as declared"));

    ends(3, &[("IMAGE", MIMIC_FAILING), ("VERSION", "3")]);
    site.ok(&["job", "wait", "app_migrate"]);
    site.ok(&["stack", "rollback", "app", "--keep-migration"]);
    site.whole("app_web", 1);
    assert!(ends(2, &[("INTERNAL", "true")]).contains("cannot change to internal"));

    // A migration is not stopped midway.
    let args = ["stack", "deploy", "--detach", "-c", compose.to_str().expect("text"), "app"];
    let slow = [("CODE", "0"), ("VERSION", "1"), ("IMAGE", MIMIC_1), ("MS", "600000")];
    assert!(finish(site.cluster.ctl().command(&args).envs(slow)).expect("orchctl starts").status.success());
    let runs = || site.ok(&["job", "ps", "app_migrate"]).contains("running");
    wait::until_true("the migration", PATIENCE, runs).expect("it runs");
    let detached = finish(site.cluster.ctl().command(&args).envs(slow).env("MS", "10"));
    let detached = Said::from(detached.expect("orchctl starts"));
    assert!(
        detached.code == 0 && site.ok(&["why", "app"]).contains("app_migrate still runs"),
        "{detached:?}"
    );
    let mut next = site.cluster.ctl().command(&["stack", "deploy", "-c", args[4], "app"]);
    let mut next = next.envs(slow).env("MS", "10").stderr(Stdio::piped()).spawn().expect("orchctl starts");
    let mut said = BufReader::new(next.stderr.take().expect("piped")).lines().map_while(Result::ok);
    assert!(said.any(|line| line.contains("app_migrate still runs")) && runs());
    site.ok(&["job", "rm", "app_migrate"]);
    let rest: Vec<String> = said.collect();
    assert!(next.wait().expect("it ends").success(), "{rest:?}");

    // What had failed for good before does not cut the next deployment short.
    let seeded = r#"services:
      seed: { image: '${IMAGE}', command: [work, '10', '4'], restart: 'no', healthcheck: { test: [CMD, /none] } }
      nightly: { image: '${IMAGE}', x-orch: { schedule: '0 3 * * *' } }"#;
    std::fs::write(&compose, seeded).expect("a file");
    site.ok(&["stack", "rm", "app"]);
    for _ in 0..2 {
        assert!(ends(1, &[]).contains("service app_seed has ended with a failure"));
    }
    site.ok(&["cron", "inspect", "app-nightly"]);
}

#[test]
fn a_release_waits_for_its_database_and_does_not_come_if_that_is_rolled_back() {
    let Some(site) = Site::start("the order of releases", 1) else { return };
    let deploy = |image, flags: &[&str]| {
        let variables = [("IMAGE", image), ("DB", image), ("PORT", "8080")];
        let (code, said) = stack(&site, &variables, &[&["deploy", "lab"], flags].concat());
        assert_eq!(code, 0, "{said}");
    };
    deploy(MIMIC_1, &[]);
    site.ok(&["freeze", "set", "beam", "--until", "2099-01-01T00:00"]);
    deploy(MIMIC_2, &["--detach"]);
    let says = |words| site.ok(&["why", "lab"]).contains(words).then_some(());
    wait::until("its wait", PATIENCE, || says("waiting for service lab_db")).expect("it waits");
    site.ok(&["deploy", "abort", "lab_db"]);
    wait::until("the rollback", PATIENCE, || says("revision 2 of stack lab: rolled-back")).expect("it ends");
    assert_eq!(site.cluster.service("lab_web").expect("a service")["service"]["template"], 1);
    site.ok(&["freeze", "rm", "beam"]);
    deploy(MIMIC_2, &[]);
    assert!(site.ok(&["deploy", "status", "lab_web"]).contains("2 replicas run it"));
}

/// Has the container of a service end with 0.
fn end(site: &Site, service: &str) {
    let running = || site.cluster.containers(service).into_iter().find(|container| container.running);
    let container = wait::until("its container", PATIENCE, running).expect("it runs");
    let has_ended = || {
        let crash = ["exec", &container.id, "/mimic", "get", "127.0.0.1:8080", "/crash?code=0"];
        drop(site.cluster.node(0).engine().docker(&crash));
        running().is_none_or(|other| other.id != container.id)
    };
    wait::until_true("its end", PATIENCE, has_ended).expect("it ends");
}

/// Begins `orchctl stack WORDS app` with a Compose file on its standard input.
fn begin(site: &Site, words: &[&str], text: &str) -> (Child, impl Iterator<Item = String> + use<>) {
    let mut command = site.cluster.ctl().command(&[&["stack"], words, &["app"]].concat());
    let mut child = command.stdin(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("orchctl starts");
    child.stdin.take().expect("piped").write_all(text.as_bytes()).expect("written");
    let said = BufReader::new(child.stderr.take().expect("piped")).lines().map_while(Result::ok);
    (child, said)
}

#[test]
fn a_deployment_waits_for_a_new_migration_and_for_the_release_behind_one() {
    let Some(site) = Site::start("one migration after the other", 1) else { return };
    let text = |version: u8| {
        let own = format!("image: {MIMIC_1}, environment: [V={version}, MIMIC_IGNORE_TERM=1]");
        let order = "stop_grace_period: 3s, deploy: { update_config: { order: stop-first, monitor: 1s } }";
        let after = "depends_on: { migrate: { condition: service_completed_successfully } }";
        match version {
            0 => format!("services: {{ web: {{ {own}, {order} }} }}"),
            _ => format!("services: {{ migrate: {{ {own} }}, web: {{ {own}, {order}, {after} }} }}"),
        }
    };
    let deploy = |version, flag| {
        site.cluster.ctl().say_to(&["stack", "deploy", "-c", "-", flag, "app"], &text(version))
    };
    let migrates = || site.cluster.ctl().say(&["job", "ps", "app_migrate"]).out.contains("running");
    assert_eq!(deploy(0, "--quiet").code, 0);
    let (mut first, _said) = begin(&site, &["deploy", "-c", "-"], &text(1));
    wait::until_true("the migration", PATIENCE, migrates).expect("it runs");
    first.kill().and_then(|()| first.wait()).expect("killed");
    assert_eq!(deploy(2, "--detach").code, 0);
    assert!(site.ok(&["why", "app"]).contains("app_migrate still runs") && migrates());

    assert_eq!(deploy(1, "--detach").code, 0);
    let (mut next, mut said) = begin(&site, &["deploy", "-c", "-"], &text(2));
    assert!(said.any(|line| line.contains("app_migrate still runs")));
    end(&site, "app_migrate");
    wait::until_true("the next migration", PATIENCE, || {
        site.cluster.ctl().say(&["job", "inspect", "--spec", "app_migrate"]).out.contains(r#"V = "2""#)
            && migrates()
    })
    .expect("it runs");
    let status = site.ok(&["deploy", "status", "app_web"]);
    assert!(status.contains("1 of them healthy"), "its release has not waited for this one too: {status}");
    end(&site, "app_migrate");
    let rest: Vec<String> = said.collect();
    assert!(next.wait().expect("it ends").success(), "{rest:?}");
}

#[test]
fn a_removal_ends_crons_first_and_a_deployment_waits_for_all_of_it() {
    let Some(site) = Site::start("a deployment during a removal", 1) else { return };
    let text = format!(
        "configs: {{ c: {{ content: x }} }}\nservices:\n  \
         web: {{ image: {MIMIC_1}, configs: [c], environment: [MIMIC_IGNORE_TERM=1], stop_grace_period: 2m }}\n  \
         nightly: {{ image: {MIMIC_1}, x-orch: {{ schedule: '0 3 1 1 *' }} }}"
    );
    assert_eq!(site.cluster.ctl().say_to(&["stack", "deploy", "-c", "-", "app"], &text).code, 0);
    let (mut removal, removing) = begin(&site, &["rm"], "");
    let stops = || site.ok(&["why", "app_web"]).contains("is being removed");
    wait::until_true("its stop", PATIENCE, stops).expect("it begins");
    assert_eq!(site.ok(&["cron", "ls", "--quiet"]), "");
    let (mut deployment, mut said) = begin(&site, &["deploy", "-c", "-"], &text);
    assert!(said.any(|line| line.contains("waiting for service app_web")));
    end(&site, "app_web");
    let said: Vec<String> = removing.chain(said).collect();
    let codes = [&mut removal, &mut deployment].map(|it| it.wait().expect("it ends").code());
    assert_eq!(codes, [Some(5), Some(0)], "the deployment supersedes the removal: {said:?}");
    site.ok(&["cron", "inspect", "app-nightly"]);
}

#[test]
fn a_migration_is_waited_for_if_only_a_cron_needs_it_and_if_it_is_renamed() {
    let Some(site) = Site::start("a migration of a cron", 1) else { return };
    let compose = site.cluster.dir().join("nightly.yaml");
    let deploy = |job: &str, [millis, code]: [&str; 2], more: &[&str]| {
        let text = format!(
            "services:
  {job}: {{ image: '{MIMIC_1}', command: [work, '{millis}', '{code}'], restart: 'no' }}
  report:
    image: '{MIMIC_1}'
    depends_on: {{ {job}: {{ condition: service_completed_successfully }} }}
    x-orch: {{ schedule: '0 3 1 1 *' }}"
        );
        std::fs::write(&compose, text).expect("a file");
        let args = ["stack", "deploy", "-c", compose.to_str().expect("text"), "app"];
        site.cluster.ctl().say(&[&args, more].concat())
    };
    let failed = deploy("migrate", ["2000", "9"], &[]);
    assert!(failed.code != 0 && failed.err.contains("job app_migrate has failed"), "{failed:?}");
    assert!(!site.ok(&["job", "ls"]).contains("app-report"));

    assert_eq!(deploy("migrate", ["600000", "0"], &["--detach"]).code, 0);
    let runs = || site.ok(&["job", "ps", "app_migrate"]).contains("running");
    wait::until_true("the migration", PATIENCE, runs).expect("it runs");
    for job in ["migrate", "upgrade"] {
        let waiting = deploy(job, ["10", "0"], &["--timeout", "3s", "--prune"]);
        assert!(waiting.code == 7 && waiting.err.contains("app_migrate still runs") && runs(), "{waiting:?}");
    }
}
