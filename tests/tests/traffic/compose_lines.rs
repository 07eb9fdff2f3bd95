//! Everyday lines of Compose files, on real engines.

use std::fs;

use super::{networks::inside, *};

const FILE: &str = r#"
services:
  app:
    image: orch/mimic:1
    cpuset: "0"
    environment: { INSTANCE: "{{.Task.Name}}" }
    ports: ["127.0.0.1:8090:8080", "20000-21999:8080"]
    configs: [{ source: ioc, target: /ioc }]
    post_start: [{ command: /mimic append /data/log started }]
    pre_stop: [{ command: [/mimic, append, /data/log, stopping] }]
    volumes:
      - ./new/data:/data
      - ./shared:/shared:rslave
      - { type: volume, source: settings, target: /etc/app, volume: { subpath: app } }
    deploy: { update_config: { monitor: 100ms }, rollback_config: { parallelism: 0 } }
  filter:
    image: orch/mimic:1
    read_only: true
    tmpfs: [/run]
    volumes: ["/var/run/docker.sock:/var/run/docker.sock:ro"]
    deploy: { update_config: { monitor: 100ms } }
jobs:
  report: { image: orch/mimic:1, command: work 1 0, triggers: { manual: true } }
configs: { ioc: { file: ./ioc } }
volumes: { settings: }
"#;

#[test]
fn everyday_lines_are_carried_out() {
    let Some(site) = Site::start("compose lines", 2) else { return };
    let project = site.cluster.dir().join("project");
    for directory in ["ioc/db", "shared/later"] {
        fs::create_dir_all(project.join(directory)).expect("a directory");
    }
    for (name, text) in [("compose.yaml", FILE), ("ioc/st.cmd", "iocInit"), ("ioc/db/motor.db", "record")] {
        fs::write(project.join(name), text).expect("a file");
    }
    let (shared, mount) = (project.join("shared").display().to_string(), |host: &Host, words: &[&str]| {
        assert!(host.command("mount").args(words).status().expect("mount").success());
    });
    // As systemd makes all mounts of a machine.
    (0..2).for_each(|index| mount(site.host(index), &["--bind", "--make-shared", &shared, &shared]));
    site.run("policy set socket --service lab_filter --grant-docker-api");
    site.run(&format!("--timeout 2m stack deploy -c {} lab", project.join("compose.yaml").display()));
    let show = |path: &str| inside(&site, "lab_app", &["show", path]).expect(path).trim().to_owned();

    let container = site.cluster.containers("lab_app").remove(0);
    let (node, _) = site.cluster.locate(&container).expect("its node");
    let inspect = |template: &str| node.engine().inspect(&container.id, template).expect("the container");
    assert_eq!(inspect("{{.HostConfig.CpusetCpus}}"), "0");
    assert!(inspect("{{.Config.Env}}").contains(&format!("INSTANCE=lab_app.1.{}", container.task)));
    let host = site.host(site.cluster.index_of(node.name()).expect("its host"));
    mount(host, &["--bind", &project.join("ioc/db").display().to_string(), &format!("{shared}/later")]);
    assert_eq!(show("/shared/later"), "motor.db", "a later mount of the node");
    assert_eq!(
        [show("/ioc"), show("/ioc/db/motor.db"), show("/data/log")],
        ["db st.cmd", "record", "started"]
    );

    assert_eq!(node.get(([127, 0, 0, 1], 8090).into(), "/version").expect("open on loopback").status, 200);
    node.get((node.address(), 8090).into(), "/version").expect_err("closed on the node's other addresses");
    site.served(20_000, "/version");
    site.served(21_999, "/version");

    inside(&site, "lab_app", &["append", "/etc/app/settings", "a=1"]).expect("a writable subpath");
    assert_eq!(show("/.orch-volumes"), "", "the rest of the volume is hidden");
    let whole =
        ["run", "--rm", "--network", "none", "-v", "lab_settings:/all", MIMIC_1, "show", "/all/app/settings"];
    assert_eq!(node.engine().docker(&whole).expect("the volume").trim(), "a=1");
    node.engine().docker(&["volume", "rm", "lab_settings"]).expect_err("the engine knows that it is in use");

    // The socket outlives the agent that has opened it.
    let asks = || {
        inside(&site, "lab_filter", &["unix", "/var/run/docker.sock", "/services"])
            .is_ok_and(|it| it.contains("lab_app"))
    };
    assert!(asks());
    let filter = site.cluster.containers("lab_filter").remove(0);
    let agent = site.cluster.locate(&filter).expect("its node").0.agent();
    agent.kill().and_then(|()| agent.start()).expect("another agent");
    wait::until_true("the Docker API", PATIENCE, asks).unwrap_or_else(|_| panic!("{}", agent.last_words()));
    assert_eq!(site.cluster.containers("lab_filter")[0].id, filter.id);

    site.run("cron run-now lab-report");

    // A directory is made at the first start only.
    site.run("scale lab_app=0");
    assert_eq!(fs::read_to_string(project.join("new/data/log")).expect("the log"), "started\nstopping\n");
    fs::remove_dir_all(project.join("new")).expect("the data is lost");
    site.run("scale lab_app=1 --detach");
    wait::until_true("the reason", PATIENCE, || site.run("why lab_app").contains("new/data"))
        .expect("it does not start");
    assert!(!project.join("new").exists());
}

#[test]
fn failing_post_start_hook_fails_the_release() {
    let Some(site) = Site::shared("post_start") else { return };
    site.create_with("hooked", 1, "--update-monitor 100ms");
    let said = site.cluster.ctl().say(&["service", "update", "--post-start", "/mimic work 1 3", "hooked"]);
    assert!(said.code != 0 && said.all().contains("post_start"), "{}", said.all());
}

#[test]
fn rollback_follows_its_own_policy() {
    let Some(site) = Site::shared("rollback policy") else { return };
    site.create_with("undone", 2, "--update-monitor 100ms --update-delay 1h --rollback-delay 0s");
    site.run("service update --update-delay 0s --env-add UNDONE=1 undone");
    // With the delay of the restored update policy, the second replica would wait for an hour.
    site.run("--timeout 2m service rollback undone");
    let is_restored = |container: &_| {
        let Ok((node, _)) = site.cluster.locate(container) else { return false };
        node.engine()
            .inspect(&container.id, "{{.Config.Env}}")
            .is_ok_and(|variables| !variables.contains("UNDONE=1"))
    };
    wait::until_true("the former variables", PATIENCE, || {
        let containers = site.cluster.containers("undone");
        containers.len() == 2 && containers.iter().all(is_restored)
    })
    .expect("both replicas are rolled back");
}
