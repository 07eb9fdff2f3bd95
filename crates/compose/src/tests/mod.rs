mod everyday;
mod merging;
mod refusals;
mod saved;
mod unusual;

use std::time::Duration;

use model::service::{
    Mode, RestartCondition, UpdateOrder,
    container::{MountSource, Protocol},
};

use super::*;

/// A stack from files by name; the first ones are given to the command.
fn stack(given: &[&str], files: &[(&str, &str)]) -> Result<Stack, InputError> {
    let directory = tempfile::tempdir().unwrap();
    for (name, text) in files {
        let path = directory.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }
    let options = Options {
        files: given.iter().map(|name| directory.path().join(name)).collect(),
        name: "lab".into(),
        variables: [("TAG".to_owned(), "8.1".to_owned())].into(),
        ..Options::default()
    };
    read(&options, &spec_flags::Local)
}

fn one(text: &str) -> Stack {
    stack(&["compose.yaml"], &[("compose.yaml", text)]).unwrap()
}

fn service<'a>(stack: &'a Stack, name: &str) -> &'a ServiceSpec {
    stack.services.iter().find(|spec| spec.name == name).unwrap()
}

fn verdict<'a>(stack: &'a Stack, path: &str) -> &'a Verdict {
    &stack.remarks.iter().find(|remark| remark.path == path).expect(path).verdict
}

const SHOP: &str = r#"
version: "3.8"
x-common: &common
  restart: always
  logging: { driver: gelf, options: { gelf-address: "udp://logs.example.org:12201" } }
services:
  web:
    <<: *common
    image: registry.example/web:${TAG}
    depends_on:
      db: { condition: service_healthy }
      schema: { condition: service_completed_successfully }
    environment:
      - DEBUG=yes
      - URL=http://${HOST:-localhost}/$$x
    ports: ["8080:80", "53:53/udp", "7000-7001:7000-7001"]
    networks: { front: { aliases: [shop] }, back: }
    configs: [{ source: app.conf, target: /etc/app.conf, mode: 0440 }]
    secrets: [password]
    deploy:
      replicas: 3
      update_config: { order: start-first, delay: 10s, failure_action: rollback }
      placement: { constraints: [node.role == manager, node.labels.disk == ssd] }
      resources: { limits: { cpus: "0.5", memory: 512M } }
    x-orch:
      probe-readiness: http:80/health,interval=2s
      update-monitor: 20s
  db:
    image: mariadb:10.11
    restart: on-failure:5
    networks: [back]
    volumes: [data:/var/lib/mysql, ./init:/docker-entrypoint-initdb.d:ro, /run/x]
    stop_grace_period: 1m30s
    healthcheck: { test: mysqladmin ping, interval: 5s }
    ulimits: { nofile: { soft: 1024, hard: 4096 } }
    dns: 192.0.2.53
    extra_hosts: ["old-db:192.0.2.9"]
    shm_size: 64m
  schema:
    image: registry.example/schema:${TAG}
    command: flyway -url="jdbc:mysql://db/x y" migrate
    networks: [back]
networks:
  front:
  back: { internal: true }
volumes:
  data:
configs:
  app.conf: { content: "a=1" }
secrets:
  password: { external: true, name: db-password }
"#;

#[test]
fn a_file_becomes_services_in_the_order_in_which_they_start() {
    let stack = one(SHOP);
    let names: Vec<&str> = stack.services.iter().map(|spec| spec.name.as_str()).collect();
    assert_eq!(names, ["lab_db", "lab_schema", "lab_web"]);
    let web = service(&stack, "lab_web");
    let container = &web.template.container;
    assert_eq!(container.image, "registry.example/web:8.1");
    assert_eq!(container.env["DEBUG"], "yes");
    assert_eq!(container.env["URL"], "http://localhost/$x");
    assert_eq!(web.needs, ["lab_db", "lab_schema"]);
    assert_eq!(web.mode, Mode::Replicated(3));
    assert_eq!(web.aliases["lab_front"], ["shop", "web"]);
    assert_eq!((web.update.order, web.update.delay), (UpdateOrder::StartFirst, Duration::from_secs(10)));
    assert_eq!(web.update.monitor, Duration::from_secs(20), "from x-orch");
    assert!(container.probes.readiness.is_some());
    let ports: Vec<(u16, u16)> = web.ports.iter().map(|port| (port.published, port.target)).collect();
    assert_eq!(ports, [(8080, 80), (53, 53), (7000, 7000), (7001, 7001)]);
    assert_eq!(web.ports[1].protocol, Protocol::Udp);
    assert_eq!((container.configs[0].name.as_str(), container.configs[0].mode().0), ("lab_app.conf", 0o440));
    assert_eq!(container.secrets[0].name, "db-password");
    assert_eq!(container.secrets[0].target.as_deref(), Some("password"));
    assert_eq!(container.resources.cpu_limit_millis, 500);
    assert!(matches!(verdict(&stack, "services.web.deploy.placement.constraints"), Verdict::Mapped(_)));

    let db = service(&stack, "lab_db");
    assert_eq!(db.template.restart.condition, RestartCondition::OnFailure);
    assert_eq!(db.template.container.stop_grace, Some(Duration::from_secs(90)));
    assert_eq!(db.template.container.runtime.hosts["old-db"], "192.0.2.9");
    let sources: Vec<&MountSource> = db.template.container.mounts.iter().map(|mount| &mount.source).collect();
    assert_eq!(sources[0], &MountSource::Volume("lab_data".into()));
    assert!(
        matches!(sources[1], MountSource::Bind(path) if path.starts_with('/') && path.ends_with("/init"))
    );
    assert_eq!(sources[2], &MountSource::Anonymous);

    let schema = service(&stack, "lab_schema");
    assert!(schema.job.is_some(), "others wait for its end");
    assert_eq!(schema.template.container.args, ["flyway", "-url=jdbc:mysql://db/x y", "migrate"]);
    assert_eq!(stack.networks.iter().filter(|network| network.internal).count(), 1);
    assert_eq!(stack.files.len(), 1);
}

#[test]
fn gpus_and_counted_resources_are_asked_for_and_the_managers_choose() {
    let text = "services:
  a:
    image: 'a:1'
    deploy:
      resources:
        reservations:
          devices: [{ driver: nvidia, count: 2, capabilities: [gpu] }]
          generic_resources: [{ discrete_resource_spec: { kind: licence, value: 3 } }]
  b: { image: 'b:1', gpus: all }
  c:
    image: 'c:1'
    deploy: { resources: { reservations: { devices: [{ driver: cdi, device_ids: ['amd.com/gpu=0'] }] } } }
  d: { image: 'd:1', gpus: [{ device_ids: ['0', '3'], capabilities: [gpu] }] }
  e: { image: 'e:1', devices: ['nvidia.com/gpu=all'] }
";
    let stack = one(text);
    let counted = |name: &str| -> Vec<(String, u32)> {
        service(&stack, name).template.container.counted.clone().into_iter().collect()
    };
    assert_eq!(counted("lab_a"), [("licence".to_owned(), 3), ("nvidia.com/gpu".to_owned(), 2)]);
    assert_eq!(counted("lab_b"), [("gpu".to_owned(), 1)]);
    assert_eq!(counted("lab_c"), [("amd.com/gpu".to_owned(), 1)]);
    assert_eq!(counted("lab_d"), [("gpu".to_owned(), 2)]);
    assert_eq!(counted("lab_e"), [("nvidia.com/gpu".to_owned(), 1)]);
    let devices = "deploy.resources.reservations.devices";
    assert_eq!(verdict(&stack, &format!("services.a.{devices}")), &Verdict::Honoured);
    for path in ["services.b.gpus", &format!("services.c.{devices}"), "services.d.gpus"] {
        assert!(matches!(verdict(&stack, path), Verdict::Mapped(_)), "{path}");
    }
}

#[test]
fn services_that_wait_for_each_other_or_for_nobody_are_refused() {
    let text = "services:\n  front: { image: 'f:1', depends_on: [a] }\n  a: { image: 'a:1', depends_on: [b] }\n  b: { image: 'b:1', depends_on: [a, typo] }\n";
    let failure = stack(&["c.yaml"], &[("c.yaml", text)]).unwrap_err();
    let told: Vec<&str> =
        failure.problems.iter().filter_map(|it| it.message.as_str().split(" (in ").next()).collect();
    assert_eq!(told, ["there is no service typo", "none of them can start: a waits for b waits for a"]);
}

#[test]
fn values_of_variables_may_name_other_variables() {
    let files = [
        ("c.yaml", "services:\n  web: { image: 'web:1', env_file: web.env, environment: { P: '${P}' } }\n"),
        (".env", "P=${COMPOSE_PROJECT_NAME:-none}-${TAG}\n"),
        ("web.env", "A=${TAG:-1}\nB=\"$A \\$A\"\nC='$A'\nD=${P}\nE=pa$$$$word\n"),
    ];
    let web = stack(&["c.yaml"], &files).unwrap().services.remove(0);
    let env: Vec<&str> = web.template.container.env.values().map(String::as_str).collect();
    assert_eq!(env, ["8.1", "8.1 $A", "$A", "lab-8.1", "pa$$word", "lab-8.1"]);
}

#[test]
fn one_anchor_may_be_used_in_many_services() {
    let services: Vec<String> =
        (0..150).map(|n| format!("  s{n}: {{ image: 's:1', environment: *all }}\n")).collect();
    let text = format!("x-all: &all {{ A: 1 }}\nservices:\n{}", services.concat());
    assert_eq!(one(&text).services.len(), 150);
}

#[test]
fn files_are_found_by_their_usual_names() {
    let among = |names: &[&str]| {
        usual_files(&Upload::new(
            None,
            names.iter().map(|name| (name.to_string(), Vec::new())),
            BTreeMap::new(),
        ))
    };
    assert!(among(&[]).is_empty());
    let names = ["docker-compose.yml", "compose.override.yaml"];
    assert_eq!(among(&names), names.map(PathBuf::from));
}

#[test]
fn no_key_is_ignored_in_silence() {
    let all = one(
        "services:\n  web:\n    image: web:1\n    build: .\n    cpu_shares: 2\n    container_name: shop\n",
    );
    assert!(matches!(verdict(&all, "services.web.build"), Verdict::Ignored(_)));
    assert!(matches!(verdict(&all, "services.web.container_name"), Verdict::Mapped(_)));
    assert_eq!(verdict(&all, "services.web.image"), &Verdict::Honoured);
    let wrong = "services:\n  web:\n    image: web:1\n    prots: ['80:80']\n    networks: [nowhere]\n    volumes: ['data:/data']\n  other: {}\n";
    let failure = stack(&["c.yaml"], &[("c.yaml", wrong)]).unwrap_err();
    let paths: Vec<&str> = failure.problems.iter().map(|problem| problem.path.as_str()).collect();
    for path in
        ["services.web.prots", "services.web.networks", "services.web.volumes[0]", "services.other.image"]
    {
        assert!(paths.contains(&path), "{path}: {paths:?}");
    }
    let slip = stack(&["c.yaml"], &[("c.yaml", "services:\n  web:\n image: x\n")]).unwrap_err();
    assert!(slip.message.contains("c.yaml") && slip.message.contains("3"), "{}", slip.message);
}

#[test]
fn two_writers_of_a_volume_are_declared_and_a_share_is_mounted_everywhere() {
    let text = "services:\n  a: { image: 'a:1', volumes: ['up:/up', 'nas:/nas', 'local:/local'] }\n  b: { image: 'b:1', volumes: ['up:/up'] }\nvolumes:\n  up:\n  nas: { driver_opts: { type: nfs, o: 'addr=192.0.2.4,rw', device: ':/export' } }\n  local: { driver_opts: { type: none, o: bind, device: /srv/data } }\n";
    let stack = one(text);
    let mounts = &service(&stack, "lab_a").template.container.mounts;
    assert!(mounts[0].shared);
    assert!(matches!(&mounts[1].source, MountSource::Remote { name, .. } if name == "lab_nas"));
    assert_eq!(mounts[2].source, MountSource::Bind("/srv/data".into()));
}

#[test]
fn the_usual_socket_is_that_of_the_managers_with_a_remark() {
    let socket = "/var/run/docker.sock:/var/run/docker.sock:ro";
    let text =
        format!("services:\n  a: {{ image: 'a:1', volumes: ['{socket}', '/run/docker.sock:/engine'] }}\n");
    let stack = one(&text);
    let mounts = &service(&stack, "lab_a").template.container.mounts;
    assert_eq!(mounts[0].source, MountSource::DockerApi);
    assert_eq!(mounts[1].source, MountSource::Bind("/run/docker.sock".into()));
    assert!(
        matches!(verdict(&stack, "services.a.volumes[0]"), Verdict::Mapped(text) if text.contains("grant"))
    );
}

#[test]
fn a_service_with_a_schedule_is_a_cron_and_nobody_waits_for_it() {
    let night = "n: { image: 'a:1', restart: always, x-orch: { schedule: '0 3 * * *', tz: Europe/Paris, retries: 2 } }";
    let stack = one(&format!("services:\n  web: {{ image: 'a:1' }}\n  {night}\n"));
    let [cron] = &stack.crons[..] else { panic!("{:?}", stack.crons) };
    assert_eq!((stack.services.len(), cron.name.as_str(), cron.zone.as_str()), (1, "lab-n", "Europe/Paris"));
    assert_eq!(cron.job.template.restart.max_attempts, Some(2));
    assert_eq!(cron.job.labels[NAMESPACE], "lab");
    let waits = format!("services:\n  web: {{ image: 'a:1', depends_on: [n] }}\n  {night}\n");
    let refused = stack_of(&waits).unwrap_err();
    assert!(
        refused.problems.iter().any(|problem| problem.message.as_str().contains("by a schedule")),
        "{refused:?}"
    );
    let refused = stack_of(&format!("services:\n  a_{night}\n  a-{night}\n")).unwrap_err();
    assert!(
        refused.problems.iter().any(|problem| problem.message.as_str().contains("rename one")),
        "{refused:?}"
    );
}

/// All keys of a service in the specification's schema of July 2026.
const KEYS: &str = "annotations attach blkio_config build cap_add cap_drop cgroup cgroup_parent command configs container_name \
    cpu_count cpu_percent cpu_period cpu_quota cpu_rt_period cpu_rt_runtime cpu_shares cpus cpuset credential_spec depends_on \
    deploy develop device_cgroup_rules devices dns dns_opt dns_search domainname entrypoint env_file environment expose extends \
    external_links extra_hosts gpus group_add healthcheck hostname image init ipc isolation label_file labels links logging \
    mac_address mem_limit mem_reservation mem_swappiness memswap_limit models network_mode networks oom_kill_disable \
    oom_score_adj pid pids_limit platform ports post_start pre_start pre_stop privileged profiles provider pull_policy \
    pull_refresh_after read_only restart runtime scale secrets security_opt shm_size stdin_open stop_grace_period stop_signal \
    storage_opt sysctls tmpfs tty ulimits use_api_socket user userns_mode uts volumes volumes_from working_dir";

#[test]
fn every_key_of_the_specification_is_known() {
    let keys = KEYS.split_whitespace().filter(|key| !["image", "extends"].contains(key));
    let lines: String = keys.map(|key| format!("    {key}:\n")).collect();
    let read = stack_of(&format!("services:\n  web:\n    image: web:1\n{lines}"));
    assert_eq!(read.map(|stack| stack.services.len()).map_err(|failure| failure.problems), Ok(1));
}

#[test]
fn values_may_be_written_as_compose_takes_them() {
    let text = r#"
services:
  web:
    image: web:1
    platform: linux/amd64
    pull_policy: every_12h
    hostname: "{{.Service.Name}}_{{.Task.Slot}}"
    entrypoint: ""
    command: [sh, -c, date]
    ulimits: { nofile: { soft: "${SOFT:-1024}", hard: 2048 }, memlock: -1, nproc: "65535" }
    tmpfs: ["/run:rw,noexec,nosuid,size=64m", "/tmp:exec,uid=1000,gid=1000"]
    ports: ["3000-3002:80"]
    links: ["db:mysql"]
    deploy: { restart_policy: { condition: unless-stopped } }
  db:
    image: db:1
    networks: [default, proxy]
networks: { proxy: { external: { name: edge } } }
"#;
    let stack = one(text);
    let web = service(&stack, "lab_web");
    let container = &web.template.container;
    assert_eq!(web.template.placement.constraints[1].to_string(), "node.platform.arch==x86_64");
    assert_eq!((container.command.join(" ").as_str(), container.args.len()), ("sh -c date", 0));
    let limits: Vec<(i64, i64)> = container.ulimits.iter().map(|limit| (limit.soft, limit.hard)).collect();
    assert_eq!(limits, [(-1, -1), (1024, 2048), (65535, 65535)]);
    assert!(
        matches!(&container.mounts[1].source, MountSource::Tmpfs(tmpfs) if tmpfs.exec && tmpfs.uid == Some(1_000))
    );
    let ports: Vec<(u16, u16)> = web.ports.iter().map(|port| (port.published, port.target)).collect();
    assert_eq!(ports, [(3000, 80), (3001, 80), (3002, 80)]);
    let db = service(&stack, "lab_db");
    assert_eq!(
        (&db.aliases["lab_default"], &db.aliases["edge"]),
        (&vec!["db".into(), "mysql".into()], &vec!["db".into()])
    );
}

#[test]
fn a_list_loses_nothing_that_is_no_text() {
    let text = "services:\n  web:\n    image: web:1\n    command:\n      - --level: debug\n    environment:\n      - A: 1\n    \
                extra_hosts: { db: ['192.0.2.1', ['192.0.2.2']] }\n    volumes: [{ type: volume, source: d, target: /d, volume: { subpath: [x] } }]\nvolumes: { d: {} }\n";
    let paths: Vec<String> =
        stack_of(text).unwrap_err().problems.into_iter().map(|problem| problem.path).collect();
    let service = |path: &str| format!("services.web.{path}");
    for path in ["command[0]", "environment[0]", "extra_hosts.db", "volumes[0].volume.subpath"] {
        assert!(paths.contains(&service(path)), "{path}: {paths:?}");
    }
}

fn env_of(stack: &Stack, name: &str) -> String {
    let env = service(stack, name).template.container.env.iter();
    env.map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(" ")
}

/// What is expected in this test and the next three is what `docker compose config` 5.5 prints.
#[test]
fn files_of_variables_see_the_project_the_service_and_those_before_them() {
    let files = [
        (
            "c.yaml",
            "include: [i/c.yaml]\nservices:\n  web: { image: 'w:1', env_file: [a.env, b.env], environment: { C: 3 } }\n",
        ),
        (".env", "H=first\nH=dot\n"),
        ("a.env", "\u{feff}H=a\nG=a\nX=${H}${G}\n"),
        ("b.env", "Y=${H}${G}${C}\nG=b\nZ=${G}\nH\nNOPE\nQ: r\nW='a\\n\\'s'\nP=$2y$10\n"),
        ("i/c.yaml", "services:\n  part: { image: 'p:1', env_file: p.env, environment: [PW] }\n"),
        ("i/.env", "PW=theirs\n"),
        ("i/p.env", "U=${PW}\n"),
    ];
    let stack = stack(&["c.yaml"], &files).unwrap();
    assert_eq!(env_of(&stack, "lab_web"), "C=3 G=b H=dot P=$2y$10 Q=r W=a\\n's X=dota Y=dota3 Z=b");
    assert_eq!(env_of(&stack, "lab_part"), "PW=theirs U=theirs");
    let ignored = stack.remarks.iter().filter(|remark| matches!(remark.verdict, Verdict::Ignored(_)));
    assert_eq!(Vec::from_iter(ignored.map(|remark| remark.path.as_str())), ["b.env:5"]);
}

#[test]
fn the_name_in_the_file_is_that_of_the_project() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("c.yaml");
    std::fs::write(&file, "name: shop\nservices:\n  web: { image: 'web:${COMPOSE_PROJECT_NAME}' }\n")
        .unwrap();
    let stack = read(&Options { files: vec![file], ..Options::default() }, &spec_flags::Local).unwrap();
    assert_eq!(service(&stack, "shop_web").template.container.image, "web:shop");
}

#[test]
fn what_is_empty_or_unused_stops_nothing_and_what_is_lost_is_said() {
    let text = "services:\n  web:\n    image: web:1\n    user: ${U:-}\n    labels: { a: own }\n    label_file: labels\n    \
                extra_hosts: ['six=[::1]', 'two:192.0.2.1']\n    networks: [lan]\n\
                networks: { lan: { driver_opts: { encrypted: '' } } }\nsecrets: { unused: { file: missing } }\n";
    let stack = stack(&["c.yaml"], &[("c.yaml", text), ("labels", "a=file\n")]).unwrap();
    let container = &service(&stack, "lab_web").template.container;
    assert_eq!((&container.user, &*container.labels["a"]), (&None, "own"));
    assert_eq!(container.runtime.hosts.values().collect::<Vec<_>>(), ["::1", "192.0.2.1"]);
    for path in ["networks.lan.driver_opts", "secrets.unused.file"] {
        assert_ne!(verdict(&stack, path), &Verdict::Honoured, "{path}");
    }
    let needed =
        stack_of("services:\n  web: { image: 'web:1', secrets: [s] }\nsecrets: { s: { file: missing } }\n");
    assert!(needed.unwrap_err().to_string().contains("cannot read"));
}

#[test]
fn a_project_has_the_name_of_its_directory_however_that_is_reached() {
    let directory = tempfile::tempdir().unwrap();
    let shop = directory.path().join("shop");
    std::fs::create_dir_all(shop.join("sub")).unwrap();
    std::fs::write(shop.join("c.yaml"), "include: [sub/c.yaml]\n").unwrap();
    std::fs::write(shop.join("sub/c.yaml"), "name: other\nservices: { web: { image: 'web:1' } }\n").unwrap();
    let by_variable = [("COMPOSE_FILE".to_owned(), shop.join("c.yaml").display().to_string())].into();
    for options in [
        Options { files: vec![shop.join("c.yaml")], ..Options::default() },
        Options { files: vec![shop.join("sub/../c.yaml")], ..Options::default() },
        Options { variables: by_variable, ..Options::default() },
    ] {
        assert_eq!(read(&options, &spec_flags::Local).unwrap().name, "shop");
    }
}

#[test]
fn a_service_may_have_the_name_of_a_key() {
    let base = "services: { dns: { image: 'dns:1' }, web: { image: 'web:1', depends_on: { dns: {} } } }";
    let over =
        "services: { dns: { environment: { A: b } }, web: { depends_on: { dns: { required: true } } } }";
    let stack = stack(&["a.yaml", "b.yaml"], &[("a.yaml", base), ("b.yaml", over)]).unwrap();
    assert_eq!(env_of(&stack, "lab_dns"), "A=b");
}

#[test]
fn a_volume_is_the_one_that_the_file_means() {
    let source = |declared: &str| {
        let text = format!(
            "services: {{ db: {{ image: 'db:1', volumes: ['data:/d'] }} }}\nvolumes: {{ data: {declared} }}"
        );
        stack_of(&text).map(|stack| stack.services[0].template.container.mounts[0].source.clone())
    };
    assert_eq!(source("{ external: yes }").unwrap(), MountSource::Volume("data".into()));
    assert!(source("{ external: perhaps }").is_err());
    let bound = source("{ driver_opts: { type: none, o: bind, device: ./data } }").unwrap();
    assert!(matches!(&bound, MountSource::Bind(path) if path.starts_with('/')), "{bound:?}");
}

#[test]
fn a_service_lists_its_external_volumes() {
    let text = "services: { db: { image: 'db:1', volumes: ['data:/d', 'own:/o'] } }\n\
                volumes: { data: { external: true }, own: }";
    assert_eq!(Vec::from_iter(&stack_of(text).unwrap().services[0].external_volumes), ["data"]);
}

#[test]
fn options_of_a_volume_are_read_one_by_one() {
    let mount = |options: &str| {
        let db = "{ image: 'db:1', volumes: ['data:/d'] }";
        let stack =
            one(&format!("services: {{ db: {db} }}\nvolumes: {{ data: {{ driver_opts: {options} }} }}"));
        stack.services[0].template.container.mounts[0].clone()
    };
    assert!(mount("{ type: none, o: 'bind,ro', device: /srv/b }").read_only);
    let share = mount("{ type: cifs, o: 'username=ldapbind', device: //nas/share }");
    assert!(matches!(share.source, MountSource::Remote { .. }), "{share:?}");
}

#[test]
fn a_job_runs_as_often_as_its_restart_says() {
    for (restart, retries) in [("no", 0), ("on-failure:1", 1), ("on-failure", 3), ("always", 0)] {
        let job = format!("{{ image: 'job:1', restart: '{restart}', deploy: {{ mode: replicated-job }} }}");
        let stack = one(&format!("services: {{ job: {job} }}"));
        assert_eq!(stack.services[0].template.restart, model::service::RestartPolicy::retries(retries));
        let web = "{ image: 'web:1', depends_on: { job: { condition: service_completed_successfully } } }";
        let awaited =
            one(&format!("services: {{ web: {web}, job: {{ image: 'job:1', restart: '{restart}' }} }}"));
        assert_eq!(service(&awaited, "lab_job").template.restart, stack.services[0].template.restart);
    }
}

#[test]
fn a_number_of_attempts_alone_allows_the_retries_of_a_job() {
    let deploy = "{ mode: replicated-job, restart_policy: { max_attempts: 2 } }";
    let stack = one(&format!("services: {{ job: {{ image: 'job:1', deploy: {deploy} }} }}"));
    assert_eq!(stack.services[0].template.restart, model::service::RestartPolicy::retries(2));
}

#[test]
fn a_job_that_others_wait_for_keeps_the_pause_between_its_tries() {
    let web = "{ image: 'web:1', depends_on: { job: { condition: service_completed_successfully } } }";
    let job = "{ image: 'job:1', deploy: { restart_policy: { delay: 90s } } }";
    let stack = one(&format!("services: {{ web: {web}, job: {job} }}"));
    let restart = &service(&stack, "lab_job").template.restart;
    assert_eq!((restart.delay.as_secs(), restart.max_delay.as_secs()), (90, 90));
}

#[test]
fn a_cron_is_tried_again_as_its_restart_says() {
    for (restart, retries) in [("no", 0), ("always", 0), ("on-failure", 3), ("on-failure:4", 4)] {
        let night = format!("{{ image: 'a:1', restart: '{restart}', x-orch: {{ schedule: '0 3 * * *' }} }}");
        let stack = one(&format!("services: {{ n: {night} }}"));
        assert_eq!(stack.crons[0].job.template.restart, model::service::RestartPolicy::retries(retries));
    }
}

#[test]
fn a_limit_of_no_restarts_is_no_limit() {
    let stack = one("services: { a: { image: 'a:1', restart: 'on-failure:0' } }");
    assert_eq!(stack.services[0].template.restart.max_attempts, None);
}

#[test]
fn a_ratio_of_failures_is_the_percentage_that_was_written() {
    let stack =
        one("services: { a: { image: 'a:1', deploy: { update_config: { max_failure_ratio: 0.58 } } } }");
    assert_eq!(stack.services[0].update.max_failures.to_string(), "58%");
}

#[test]
fn a_mapping_in_place_of_a_flags_text_is_refused() {
    for flags in ["{ probe-readiness: { http: 8080 } }", "{ env: [{ A: b }] }", "{ nonsense: { a: b } }"] {
        let refused = stack_of(&format!("services: {{ web: {{ image: 'web:1', x-orch: {flags} }} }}"));
        assert!(refused.unwrap_err().to_string().contains("no mapping"), "{flags}");
    }
}

fn stack_of(text: &str) -> Result<Stack, InputError> {
    stack(&["compose.yaml"], &[("compose.yaml", text)])
}

#[test]
fn values_that_look_like_numbers_are_what_they_are_to_compose() {
    let text = "# é\nservices:\n  a:\n    image: a:1\n    environment:\n      A: 1234e567\n      B: 0089\n      C: 12e3\n      \
                D: 1.50\n      E: 9e999\n      F: ${F}\n      G: ${G}\n      H: 123456789012345678901\n";
    let stack = stack(&["c.yaml"], &[("c.yaml", text), (".env", "F=1234e567\nG=0089\n")]).unwrap();
    let values: Vec<&str> = stack.services[0].template.container.env.values().map(String::as_str).collect();
    assert_eq!(
        values,
        ["1234e567", "89", "12000", "1.5", "9e999", "1234e567", "0089", "123456789012345678901"]
    );
}

#[test]
fn a_command_has_the_line_ends_of_compose() {
    let text = r#"
services:
  a: { image: 'a:1', command: 'sh -c "printf ''a\nb\tc'' > conf && run"' }
  b:
    image: b:1
    command: migrate 'a\nb'
"#;
    let stack = one(text);
    let args = |name| &service(&stack, name).template.container.args;
    assert_eq!(args("lab_a")[2], "printf 'a\nb\tc' > conf && run");
    assert_eq!(args("lab_b")[1], "a\\nb");
    assert_eq!(verdict(&stack, "services.a.command"), &Verdict::Honoured);
}

#[test]
fn what_may_be_meant_to_run_once_is_told_that_it_is_started_again() {
    let text = "services:\n  db: { image: 'db:1' }\n  web: { image: 'web:1', ports: ['8080:80'] }\n  \
                seed: { image: 'seed:1', depends_on: [db] }\n  once: { image: 'seed:1', restart: 'no' }\n";
    let told = one(text).remarks.into_iter().filter(|remark| remark.verdict != Verdict::Honoured);
    let told: Vec<String> = told.map(|remark| remark.path).filter(|path| path.ends_with("restart")).collect();
    assert_eq!(told, ["services.seed.restart"]);
}

#[test]
fn a_migration_stays_a_job_when_a_profile_leaves_out_what_waits_for_it() {
    let text = "services: { migrate: { image: m:1 }, web: { image: web:1, profiles: [app], \
                depends_on: { migrate: { condition: service_completed_successfully } } } }";
    let stack = stack_of(text).unwrap();
    assert!(matches!(&stack.services[..], [migrate] if migrate.job.is_some()), "{:?}", stack.services);
}

#[test]
fn what_compose_takes_for_the_same_or_for_nothing_is_not_refused() {
    let base = r#"
services:
  web:
    image: web:1
    entrypoint: [""]
    command: [serve]
    ports: ["0.0.0.0:80:80", "[::]:80:80", "80-81:80-81", "53:53/UDP", "[::]:53:53/udp", "0:90"]
    healthcheck: { test: [CMD-SHELL, pg_isready, -d, shop] }
    devices: ["/dev/a:/dev/x", "/dev/c:r", "/dev/usb-0:1"]
  load:
    image: web:1
    network_mode: bridge
    deploy: { mode: replicated-job, restart_policy: { condition: any, delay: 5s } }
"#;
    let over = "services: { web: { devices: [{ source: /dev/b, target: /dev/x }, '/dev/c:/dev/c:rw', '/dev/usb-0:2'] } }";
    let stack = stack(&["a.yaml", "b.yaml"], &[("a.yaml", base), ("b.yaml", over)]).unwrap();
    let (web, load) = (service(&stack, "lab_web"), &service(&stack, "lab_load").template.restart);
    let container = &web.template.container;
    assert_eq!(container.command, ["serve"]);
    assert_eq!(web.ports.iter().map(|port| port.published).collect::<Vec<_>>(), [80, 81, 53]);
    assert_eq!(container.ports.iter().map(|port| port.published).collect::<Vec<_>>(), [0]);
    assert_eq!(container.healthcheck.as_ref().unwrap().test.join(" "), "CMD /bin/sh -c pg_isready -d shop");
    let devices = format!("{:?}", container.security.devices);
    assert!(container.security.devices.len() == 4 && !devices.contains("/dev/a"), "{devices}");
    assert_eq!((load.max_attempts, load.delay), (None, Duration::from_secs(5)));
    for path in ["services.web.healthcheck.test", "services.load.network_mode"] {
        assert_ne!(verdict(&stack, path), &Verdict::Honoured, "{path}");
    }
}

#[test]
fn variables_choose_the_files_of_variables_and_a_name_that_compose_changes_is_told() {
    let directory = tempfile::tempdir().unwrap();
    let at = |name: &str| directory.path().join(name);
    let text = "name: MyApp\nservices: { web: { image: 'web:${TAG:-none}' } }\n";
    for (name, text) in [("c.yaml", text), (".env", "TAG=dev\n"), ("prod.env", "TAG=prod\n")] {
        std::fs::write(at(name), text).unwrap();
    }
    let with = |name: &str, value: &str| {
        let variables = [(name.to_owned(), value.to_owned())].into();
        let stack =
            read(&Options { files: vec![at("c.yaml")], variables, ..Options::default() }, &spec_flags::Local)
                .unwrap();
        assert!(matches!(verdict(&stack, "name"), Verdict::Mapped(how) if how.contains("myapp")));
        stack.services[0].template.container.image.clone()
    };
    assert_eq!(with("COMPOSE_ENV_FILES", at("prod.env").to_str().unwrap()), "web:prod");
    assert_eq!(with("COMPOSE_DISABLE_ENV_FILE", "true"), "web:none");
    assert_eq!(with("COMPOSE_DISABLE_ENV_FILE", "0"), "web:dev");
    assert_eq!(project_name("_My.App"), "myapp");
}

#[test]
fn what_is_left_empty_is_unset_and_resolvers_keep_their_order() {
    let base = r#"
services:
  web:
    image: web:${NEXT:-latest}
    restart: ${RESTART:-}
    network_mode: ${MODE:-}
    mem_limit: 512 MB
    dns: [192.0.2.1, 192.0.2.2, "${DNS:-}"]
    depends_on: [db]
    volumes: [{ type: volume, source: "", target: /d, volume: { subpath: "" } }]
  db: { image: "db:1" }
"#;
    let over = "services: { web: { dns: [192.0.2.3, 192.0.2.1], depends_on: { db: { condition: service_healthy } } } }";
    let files = [("a.yaml", base), ("b.yaml", over), (".env", "export\t NEXT=2\nPASSWORD=#a$CUT\n")];
    let stack = stack(&["a.yaml", "b.yaml"], &files).unwrap();
    let container = &service(&stack, "lab_web").template.container;
    assert_eq!((&*container.image, container.resources.memory_limit), ("web:2", 512 << 20));
    assert_eq!(format!("{:?}", container.runtime.dns), "[192.0.2.1, 192.0.2.2, 192.0.2.3]");
    assert_ne!(verdict(&stack, "${CUT}"), &Verdict::Honoured);
    assert_ne!(verdict(&stack, "services.web.volumes[0].source"), &Verdict::Honoured);
    assert!(stack.remarks.iter().all(|remark| !remark.path.ends_with("required")));
}

#[test]
fn a_wrong_variable_is_told_without_the_value_around_it() {
    let told = |image: &str, env: &str| {
        let text = format!("services: {{ web: {{ image: '{image}' }} }}");
        let failure = stack(&["c.yaml"], &[("c.yaml", text.as_str()), (".env", env)]).unwrap_err();
        failure.to_string()
    };
    for (image, env, says) in [
        ("web:1", "PW=hunter${x hunter\n", "single quotes"),
        ("web:1", "URL=hunter@${HOST:?}\n", "variable HOST needs a value: set it"),
        ("hunter:${NEXT:?a tag}", "", "variable NEXT needs a value (a tag): set it"),
    ] {
        let text = told(image, env);
        assert!(text.contains(says) && !text.contains("hunter"), "{text}");
    }
}

#[test]
fn a_service_knows_its_stack_by_the_template_of_swarm() {
    let text = r#"
services:
  web:
    image: web:1
    hostname: "web-{{ .Task.Slot }}"
    environment:
      DB: '{{ index .Service.Labels "com.docker.stack.namespace" }}_db:{{index .Service.Labels "port"}}'
      OWN: '{{ index .Values "port" }} {{ .Task.Slot }} {{'
    deploy: { labels: { port: 5432 } }
"#;
    let stack = one(text);
    let container = &service(&stack, "lab_web").template.container;
    assert_eq!(container.env["DB"], "lab_db:5432");
    assert_eq!(container.env["OWN"], r#"{{ index .Values "port" }} {{ .Task.Slot }} {{"#);
    assert_eq!(container.hostname.as_deref(), Some("web-{{.Task.Slot}}"));
    let told = verdict(&stack, "services.web.hostname");
    assert!(matches!(told, Verdict::Mapped(how) if how.contains("others find the replica")), "{told:?}");
    let slots =
        "services: { db: { image: 'db:1', volumes: ['d:/d'] } }\nvolumes: { d: { name: 'd{{.Task.Slot}}' } }";
    assert!(stack_of(slots).unwrap_err().to_string().contains("max_replicas_per_node"));
}

#[test]
fn no_remark_hides_another_and_no_mode_is_dropped() {
    let text = "services: { web: { image: 'web:1', volumes: ['/a:/b:z,cached'], \
                ports: [{ target: 80, published: 80, mode: Host }], deploy: { mode: global } } }";
    let stack = one(text);
    assert_eq!(stack.remarks.iter().filter(|remark| remark.path == "services.web.volumes[0]").count(), 2);
    assert!(service(&stack, "lab_web").ports.is_empty(), "it is not on every node");
    assert!(stack_of(&text.replace("Host", "hots")).unwrap_err().to_string().contains("host or ingress"));
}

#[test]
fn attributes_of_nodes_may_have_capitals_and_no_network_is_not_the_hosts() {
    let text = "services: { db: { image: 'db:1', deploy: { placement: { preferences: [{ spread: node.Labels.Room }], \
                constraints: ['node.Labels.Rack == A', 'Node.Hostname != B', 'node.role == Manager'] } } } }";
    let stack = one(text);
    let constraints = &service(&stack, "lab_db").template.placement.constraints;
    let read: Vec<String> = constraints.iter().map(ToString::to_string).collect();
    assert_eq!(read, ["node.labels.Rack==A", "node.hostname!=B", "node.class==server"]);
    let alone = stack_of("services: { db: { image: 'db:1', network_mode: none } }");
    assert!(alone.unwrap_err().to_string().contains("internal: true"));
}

#[test]
fn rarer_spellings_of_hosts_networks_ipc_and_gpus_are_taken() {
    let stack = one("services: { a: { image: 'a:1', extra_hosts: { db: ['192.0.2.1'] }, \
                     network_mode: default, ipc: none, gpus: [{ count: 2, capabilities: [compute] }] } }");
    let container = &service(&stack, "lab_a").template.container;
    assert_eq!(container.runtime.hosts["db"], "192.0.2.1");
    assert!(container.networks.is_empty() && !container.security.ipc_host);
    assert_eq!(container.counted.get("gpu"), Some(&2));
    for key in ["network_mode", "ipc"] {
        assert!(matches!(verdict(&stack, &format!("services.a.{key}")), Verdict::Mapped(_)), "{key}");
    }
}

#[test]
fn platform_may_be_an_architecture_alone_or_empty() {
    let stack = one("services: { a: { image: 'a:1', platform: amd64 }, b: { image: 'b:1', platform: '' } }");
    let constraints = &service(&stack, "lab_a").template.placement.constraints;
    let read: Vec<String> = constraints.iter().map(ToString::to_string).collect();
    assert_eq!(read, ["node.platform.os==linux", "node.platform.arch==x86_64"]);
    assert_eq!(verdict(&stack, "services.b.platform"), &Verdict::Honoured);
}

#[test]
fn key_in_a_wrong_shape_or_place_is_not_dropped_in_silence() {
    let web = |fields: &str| stack_of(&format!("services: {{ web: {{ image: 'web:1', {fields} }} }}"));
    for (fields, advice) in [
        ("profiles: debug", "write [NAME]"),
        ("command: { echo ready: now }", "in quotes"),
        ("healthcheck: { test: { curl -H Host: web } }", "in quotes"),
        ("deploy: { x-orch: { update-monitor: 20s } }", "move x-orch into a service"),
    ] {
        assert!(web(fields).unwrap_err().to_string().contains(advice), "{fields}");
    }
}

#[test]
fn refusals_of_what_compose_projects_have_say_what_to_write() {
    let long = "a".repeat(60);
    for (name, fields, advice) in [
        ("web", "env_file: gone.env", "required: false"),
        ("web", "label_file: gone.labels", "label_file: cannot read"),
        ("web", "volumes: ['${UNSET}:/data']", "set its variable"),
        ("web", "volumes: ['conf/web:/data']", "./conf/web"),
        ("web", "pre_start: [{ command: [migrate] }]", "pre-deploy"),
        ("web", "network_mode: 'container:vpn'", "nor a tunnel"),
        (long.as_str(), "init: true", "the stack's name"),
    ] {
        let said = stack_of(&format!("services: {{ {name}: {{ image: 'web:1', {fields} }} }}")).unwrap_err();
        assert!(said.to_string().contains(advice), "{said}");
    }
}

#[test]
fn a_mistake_in_the_yaml_is_told_by_its_line_without_the_passwords_there() {
    for wrong in ["X: @1", "X: *hunter", "X: a${hunter 2"] {
        let text = format!("services:\n  db:\n    environment:\n      PW: hunter\n      {wrong}\n");
        let told = stack_of(&text).unwrap_err().to_string();
        assert!(told.contains("line 5") && !told.contains("hunter"), "{told}");
    }
}

#[test]
fn wrong_shape_deeper_in_a_key_is_not_dropped_in_silence() {
    let file = |fields: &str, top: &str| {
        stack_of(&format!("services: {{ web: {{ image: 'web:1', {fields} }} }}\n{top}"))
    };
    let external = "secrets: { key: { external: true } }";
    for (fields, top, said) in [
        ("devices: [{ source: /dev/sda, target: /dev/sda, permission: r }]", "", "devices.permission:"),
        ("secrets: [{ source: key, mode: [0400] }]", external, "is no mode of a file"),
        ("secrets: [key]", "secrets: { key: { external: { nam: other } } }", "external.nam:"),
        ("volumes: [{ type: tmpfs, target: /t, tmpfs: { mode: '1777' } }]", "", "without quotes"),
        ("deploy: { update_config: { max_failure_ratio: 30 } }", "", "between 0 and 1"),
        ("profiles: [[debug]]", "", "profiles[0]:"),
        ("container_name: [shop]", "", "container_name: a text"),
        ("extends: { service: base, file: [other.yaml] }", "", "one path"),
        ("init: true", "name: [shop]", "name: a text"),
        ("init: true", "include: [{ path: a.yaml, env_file: [{ path: a.env }] }]", "env_file: a path"),
    ] {
        let error = file(fields, top).unwrap_err().to_string();
        assert!(error.contains(said), "{fields} {top}: {error}");
    }
    let error = file("network_mode: host, networks: [back]", "networks: { back: {} }").unwrap_err();
    assert_eq!(error.problems[0].path, "services.web.networks");
}

#[test]
fn app_protocol_makes_an_http_port_and_is_suggested_for_one_that_speaks_http() {
    let stack = one(r#"
services:
  web: { image: a, ports: [{ target: 8080, published: 80, app_protocol: http }] }
  tls: { image: a, ports: [{ target: 8443, published: 443, app_protocol: https }] }
  plain:
    image: a
    ports: ["9990:9990", "8081:8080"]
    healthcheck: { test: "curl -f http://localhost:8080/ispyb/" }
"#);
    assert!(service(&stack, "lab_web").ports[0].http.is_some());
    assert!(service(&stack, "lab_tls").ports[0].http.is_none());
    assert!(matches!(verdict(&stack, "services.tls.ports[0].app_protocol"), Verdict::Ignored(_)));
    let hint = verdict(&stack, "services.plain.ports");
    assert!(matches!(hint, Verdict::Mapped(text) if text.starts_with("port 8081 ")), "{hint:?}");
    assert_eq!(*verdict(&stack, "services.web.ports"), Verdict::Honoured);
}
