//! Several files as one: later ones, `extends`, `include` and tags.

use super::*;

#[test]
fn later_files_and_extended_services_go_on_top() {
    let files = [
        (
            "compose.yaml",
            "include: [more.yaml]\nservices:\n  web:\n    extends: { file: base.yaml, service: app }\n    environment: { A: 2 }\n    ports: ['80:80']\n",
        ),
        (
            "prod.yaml",
            "services:\n  web:\n    command: [run]\n    environment: [B=3]\n    volumes: ['./new:/data']\n",
        ),
        (
            "base.yaml",
            "services:\n  app:\n    image: app:1\n    command: [a, b]\n    environment: { A: 1, C: 4 }\n    volumes: ['./old:/data']\n",
        ),
        ("more.yaml", "services:\n  other: { image: 'other:1' }\n"),
        (".env", "TAG=ignored\nUSED=5\n"),
    ];
    let stack = stack(&["compose.yaml", "prod.yaml"], &files).unwrap();
    assert_eq!(stack.services.len(), 2);
    let container = &service(&stack, "lab_web").template.container;
    assert_eq!(container.args, ["run"]);
    let env: Vec<(&str, &str)> =
        container.env.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect();
    assert_eq!(env, [("A", "2"), ("B", "3"), ("C", "4")]);
    assert!(
        matches!(&container.mounts[..], [only] if matches!(&only.source, MountSource::Bind(path) if path.ends_with("/new")))
    );
}

#[test]
fn a_later_file_takes_keys_away_and_replaces_whole_lists() {
    let files = [
        ("a.yaml", "services:\n  web: { image: 'web:1', ports: ['80:80'], command: [run], user: '5' }\n"),
        (
            "b.yaml",
            "services:\n  web:\n    ports: !override ['81:81']\n    command: !reset []\n    user: !reset\n    volumes: !override ['./new:/data']\n",
        ),
    ];
    let alone = stack(
        &["c.yaml"],
        &[(
            "c.yaml",
            "services:\n  web: { image: 'web:1' }\n  db:\n    image: 'db:1'\n    ports: !override []\n    user: !reset\n",
        )],
    );
    assert_eq!(alone.unwrap().services.len(), 2);
    let web = stack(&["a.yaml", "b.yaml"], &files).unwrap().services.remove(0);
    assert_eq!(web.ports.iter().map(|port| port.published).collect::<Vec<_>>(), [81]);
    let container = &web.template.container;
    assert_eq!((container.args.len(), &container.user), (0, &None));
    assert!(matches!(&container.mounts[0].source, MountSource::Bind(path) if path.starts_with('/')));
}

#[test]
fn an_included_file_has_a_directory_and_variables_of_its_own() {
    let files = [
        (
            "compose.yaml",
            "include:\n  - { path: part.yaml, project_directory: /srv/part, env_file: part.env }\nservices: {}\n",
        ),
        ("part.yaml", "services:\n  db: { image: 'db:${VERSION}-${TAG}', volumes: ['./data:/data'] }\n"),
        ("part.env", "MAJOR=10\nVERSION=${MAJOR}.11\nTAG=from-below\n"),
    ];
    let db = stack(&["compose.yaml"], &files).unwrap().services.remove(0);
    assert_eq!(db.template.container.image, "db:10.11-8.1");
    assert_eq!(db.template.container.mounts[0].source, MountSource::Bind("/srv/part/data".into()));
}

#[test]
fn of_two_files_for_one_path_the_last_one_counts() {
    let text = "services:\n  web:\n    image: 'web:1'\n    configs: [{ source: a, target: /x }, { source: b, target: /x }]\nconfigs: { a: { content: a }, b: { content: b } }\n";
    let web = one(text).services.remove(0);
    let names: Vec<&str> = web.template.container.configs.iter().map(|file| file.name.as_str()).collect();
    assert_eq!(names, ["lab_b"]);
}

#[test]
fn a_later_file_adds_to_what_is_written_in_another_form() {
    let files = [
        (
            "a.yaml",
            "services:\n  web:\n    image: web:1\n    depends_on: [db]\n    networks: [front]\n    env_file: a.env\n    dns: 192.0.2.1\n    \
             logging: { driver: json-file, options: { max-size: 10m } }\n    deploy: { labels: [a=1] }\n  \
             db: { image: 'db:1', networks: [back] }\nnetworks: { front: {}, back: {} }\n",
        ),
        (
            "b.yaml",
            "services:\n  web:\n    depends_on: { cache: { condition: service_started } }\n    networks: { back: { aliases: [w] } }\n    \
             env_file: [b.env, { path: raw.env, format: raw }, { path: none.env, required: false }]\n    dns: [192.0.2.2]\n    \
             logging: { driver: syslog, options: { syslog-address: 'udp://192.0.2.3:514' } }\n    deploy: { labels: { b: 2 } }\n  \
             cache: { image: 'cache:1', networks: [back] }\n",
        ),
        ("a.env", "A=1\nKEY=\"-----BEGIN\nxyz\n-----END\"\n"),
        ("b.env", "B = 2\n"),
        ("raw.env", "# as it is\nR=\"$A\" # b\n"),
    ];
    let stack = stack(&["a.yaml", "b.yaml"], &files).unwrap();
    let web = service(&stack, "lab_web");
    let container = &web.template.container;
    assert_eq!(web.needs, ["lab_cache", "lab_db"]);
    assert_eq!(container.networks, ["lab_back", "lab_front"]);
    let env: Vec<&str> = container.env.values().map(String::as_str).collect();
    assert_eq!(env, ["1", "2", "-----BEGIN\nxyz\n-----END", "\"$A\" # b"]);
    assert_eq!(container.runtime.dns.len(), 2);
    assert_eq!(container.runtime.log_driver.as_ref().unwrap().options.len(), 1);
    assert_eq!((&*web.labels["a"], &*web.labels["b"]), ("1", "2"));
}

#[test]
fn a_later_file_starts_its_paths_at_the_first_one_and_replaces_what_means_the_same() {
    let base = "services:\n  web:\n    image: web:1\n    command: [a]\n    environment: { A: 1, TAG: 2 }\n    \
                ports: ['82:80', '83:80']\n    secrets: [s]\nsecrets: { s: { external: true }, t: { external: true } }\n";
    let over = "services:\n  web:\n    command: null\n    environment: [A, TAG]\n    env_file: top.env\n    \
                ports: ['82:80/tcp', { published: 83, target: 80 }]\n    secrets: [{ source: t, target: /run/secrets/s }]\n";
    let files =
        [("c.yaml", base), ("prod/c.yaml", over), ("top.env", "AT=top\n"), ("prod/top.env", "AT=prod\n")];
    let stack = stack(&["c.yaml", "prod/c.yaml"], &files).unwrap();
    let web = service(&stack, "lab_web");
    assert_eq!(env_of(&stack, "lab_web"), "AT=top TAG=8.1");
    assert_eq!((web.ports.len(), web.template.container.args.len()), (2, 0));
    assert_eq!(web.template.container.secrets.iter().map(|mount| &*mount.name).collect::<Vec<_>>(), ["t"]);
}

#[test]
fn tags_count_through_aliases_and_extends_and_for_one_file_only() {
    let base = "services: { web: { image: 'web:1', ports: ['80:80'] } }";
    let extended = "{ extends: { file: b.yaml, service: b }, ports: !override ['81:81'] }";
    let cases: [(String, &[u16]); 9] = [
        ("services: { web: { ports: [{ target: 81, published: !override 81 }] } }".into(), &[80, 81]),
        (format!("services: {{ web: {extended} }}"), &[81]),
        ("x-no: &no !reset []\nservices: { web: { ports: *no } }".into(), &[]),
        ("services:\n  web:\n    ports: # ours\n      !override ['81:81']".into(), &[81]),
        (
            "x-no: &no { ports: !reset [] }\nservices: { web: { <<: *no, ports: ['81:81'] } }".into(),
            &[80, 81],
        ),
        ("services: !override { b: { image: 'b:1', ports: ['81:81'] }, web: { extends: b } }".into(), &[81]),
        (
            "services: { b: !override { image: 'b:1', ports: ['81:81'] }, web: { extends: b } }".into(),
            &[80, 81],
        ),
        (
            "services: { web: !override { image: 'w:1', ports: !override ['81:81'] } }\n---\n\
             services: { web: { ports: ['82:82'] } }"
                .into(),
            &[81, 82],
        ),
        ("services:\n  web:\n    ports: !reset\n    init: !override true".into(), &[]),
    ];
    for (over, expected) in cases {
        let other = "services: { b: { ports: ['89:89'] } }";
        let files = [("a.yaml", base), ("over.yaml", &over), ("b.yaml", other)];
        let stack = stack(&["a.yaml", "over.yaml"], &files).expect(&over);
        let ports: Vec<u16> = service(&stack, "lab_web").ports.iter().map(|port| port.published).collect();
        assert_eq!(ports, expected, "{over}");
    }
    let text = one("services: { web: { image: 'w:1', environment: { H: 'type: !reset now' } } }");
    assert_eq!(env_of(&text, "lab_web"), "H=type: !reset now");
}

#[test]
fn a_later_file_keeps_the_order_of_env_files_and_resets_a_condition() {
    let base = "services:\n  db: { image: 'db:1' }\n  web:\n    image: web:1\n    environment: [N]\n    \
                env_file: [a.env, b.env, { path: none.env }]\n    \
                depends_on: { db: { condition: service_completed_successfully } }\n";
    let over =
        "services: { web: { env_file: [a.env, { path: none.env, required: false }], depends_on: [db] } }";
    let files = [("c.yaml", base), ("o.yaml", over), ("a.env", "A=a\nN=a\n"), ("b.env", "A=b\n")];
    let stack = stack(&["c.yaml", "o.yaml"], &files).unwrap();
    assert_eq!(env_of(&stack, "lab_web"), "A=b");
    assert!(service(&stack, "lab_db").job.is_none());
}

#[test]
fn mistakes_in_include_and_extends_are_told() {
    let refusal = |text| stack(&["c.yaml"], &[("c.yaml", text)]).unwrap_err().to_string();
    assert!(refusal("include: [{ paht: db.yaml }]").contains("include[0]: there is no key paht"));
    assert!(refusal("services: { a: { extends: { service: b, fiel: b.yaml } } }").contains("no key fiel"));
    let files = [
        ("c.yaml", "include: [one.yaml, two.yaml]"),
        ("one.yaml", "services: { db: { image: 'db:1' } }"),
        ("two.yaml", "services: { db: { image: 'db:2' } }"),
    ];
    let error = stack(&["c.yaml"], &files).unwrap_err().to_string();
    assert!(["services.db: ", "one.yaml", "two.yaml"].iter().all(|part| error.contains(part)), "{error}");
}

#[test]
fn tags_count_however_they_are_written() {
    let base = "services:\n  web: { image: 'web:1', ports: ['80:80'], labels: { a.b: 1, c: 2 } }\n---\n";
    for ports in [
        "ports:  !override ['81:81']",
        "ports: &p !override ['81:81']",
        "ports:\n      !override\n      - 81:81",
    ] {
        let stack =
            one(&format!("{base}services:\n  web:\n    {ports}\n    labels:\n      \"a.b\": !reset null\n"));
        let web = service(&stack, "lab_web");
        assert_eq!(web.ports.iter().map(|port| port.published).collect::<Vec<_>>(), [81], "{ports}");
        assert_eq!(web.template.container.labels.keys().collect::<Vec<_>>(), ["c", NAMESPACE]);
    }
}

#[test]
fn a_service_may_extend_one_of_its_own_file_by_that_files_name() {
    let extends = |name| format!("{{ extends: {{ file: compose.yaml, service: {name} }} }}");
    let stack = one(&format!("services: {{ a: {{ image: 'web:1' }}, b: {} }}", extends("a")));
    assert_eq!(service(&stack, "lab_b").template.container.image, "web:1");
    let circle = stack_of(&format!("services: {{ a: {}, b: {} }}", extends("b"), extends("a")));
    assert!(circle.unwrap_err().to_string().contains("in a circle"));
}

#[test]
fn a_later_file_replaces_what_is_mounted_at_the_same_place() {
    let base = "services: { a: { image: 'a:1', tmpfs: ['/t:size=1m'], volumes: ['/srv/one:/data'] } }";
    let over = "services: { a: { tmpfs: ['/t:size=2m'], volumes: ['/srv/two:/data/'] } }";
    let stack = stack(&["a.yaml", "b.yaml"], &[("a.yaml", base), ("b.yaml", over)]).unwrap();
    let [data, tmpfs] = &stack.services[0].template.container.mounts[..] else { panic!("two mounts") };
    assert_eq!(data.source, MountSource::Bind("/srv/two".into()));
    assert!(matches!(&tmpfs.source, MountSource::Tmpfs(tmpfs) if tmpfs.size == 2 << 20), "{tmpfs:?}");
}

#[test]
fn a_secret_of_an_included_file_has_the_variables_of_that_project() {
    let part = "services: { a: { image: 'a:1', secrets: [pw] } }\nsecrets: { pw: { environment: PW } }";
    let files = [("c.yaml", "include: [sub/c.yaml]"), ("sub/c.yaml", part), ("sub/.env", "PW=abc\n")];
    assert_eq!(stack(&["c.yaml"], &files).unwrap().files[0].value, b"abc");
    assert_eq!(stack(&["c.yaml"], &files[..2]).unwrap_err().problems[0].path, "secrets.pw.environment");
}

#[test]
fn needs_of_flags_come_beside_depends_on() {
    for flags in ["needs: 'tcp:ldap:636'", "needs: 'tcp:ldap:636, lab_db', schedule: '0 3 * * *'"] {
        let web = format!("{{ image: 'web:1', depends_on: [db], x-orch: {{ {flags} }} }}");
        let stack = one(&format!("services: {{ db: {{ image: 'db:1' }}, web: {web} }}"));
        let web = stack.crons.first().map_or_else(|| service(&stack, "lab_web"), |cron| &*cron.job);
        assert_eq!(web.needs, ["tcp:ldap:636", "lab_db"]);
    }
}

#[test]
fn a_key_that_another_one_overrules_is_refused() {
    let web = "{ image: 'web:1', depends_on: { a: { condition: service_completed_successfully } } }";
    for (name, key, fields) in [
        ("a", "ports", "ports: ['80:80']"),
        ("b", "ports", "ports: ['80:80'], x-orch: { schedule: '0 3 * * *' }"),
        ("b", "scale", "scale: 3, deploy: { mode: global }"),
        ("b", "scale", "scale: 1, deploy: { replicas: 2 }"),
        ("b", "cpus", "cpus: 1, deploy: { resources: { limits: { cpus: 2 } } }"),
        ("b", "mem_limit", "mem_limit: 1g, deploy: { resources: { limits: { memory: 2g } } }"),
        (
            "b",
            "deploy.resources.limits.pids",
            "pids_limit: 99, deploy: { resources: { limits: { pids: 50 } } }",
        ),
        ("b", "x-orch", "extra_hosts: ['db:192.0.2.1'], x-orch: { host: 'ldap:192.0.2.2' }"),
    ] {
        let other = if name == "a" { web } else { "{ image: 'web:1' }" };
        let text = format!("services: {{ web: {other}, {name}: {{ image: 'a:1', {fields} }} }}");
        assert_eq!(
            stack_of(&text).unwrap_err().problems[0].path,
            format!("services.{name}.{key}"),
            "{fields}"
        );
    }
    let stack = one(
        "services: { b: { image: a:1, restart: 'on-failure:1', deploy: { restart_policy: { delay: 5s } } } }",
    );
    assert!(matches!(verdict(&stack, "services.b.restart"), Verdict::Mapped(_)), "as in Compose");
}

#[test]
fn what_becomes_a_job_keeps_its_stable_time_and_is_told_of_its_window() {
    let web = "web: { image: 'web:1', depends_on: { a: { condition: service_completed_successfully } } }";
    let job = "image: 'a:1', deploy: { restart_policy: { max_attempts: 2, window: 1m } }";
    let awaited = format!("a: {{ {job}, x-orch: {{ restart-stable-after: 5s }} }}");
    let night = format!("b: {{ {job}, x-orch: {{ schedule: '0 3 * * *' }} }}");
    let stack = one(&format!("services: {{ {web}, {awaited}, {night} }}"));
    assert_eq!(service(&stack, "lab_a").template.restart.stable_after, Duration::from_secs(5));
    for name in ["a", "b"] {
        let path = format!("services.{name}.deploy.restart_policy.window");
        assert!(matches!(verdict(&stack, &path), Verdict::Ignored(_)), "{name}");
    }
}

#[test]
fn an_alias_of_flags_comes_beside_the_name_of_the_service() {
    let stack = one("services: { db: { image: 'db:1', x-orch: { network: 'name=lab_default,alias=sql' } } }");
    assert_eq!(service(&stack, "lab_db").aliases["lab_default"], ["sql", "db"]);
}

#[test]
fn a_file_of_flags_tells_that_it_replaces_the_other_keys() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("db.toml");
    std::fs::write(&path, "name = 'lab_db'\n[template.container]\nimage = 'db:2'\n").unwrap();
    let db = format!("{{ image: 'db:1', x-orch: {{ file: '{}' }} }}", path.display());
    let stack = one(&format!("services: {{ db: {db} }}"));
    assert!(matches!(verdict(&stack, "services.db.x-orch"), Verdict::Mapped(_)));
}

#[test]
fn files_of_flags_are_found_beside_the_compose_file() {
    let files = [
        (
            "compose.yaml",
            "services: { db: { image: 'db:1', x-orch: { file: db.toml, env-file: [db.env] } } }",
        ),
        ("db.toml", "name = 'lab_db'\n[template.container]\nimage = 'db:2'\n"),
        ("db.env", "A=1\n"),
    ];
    let stack = stack(&["compose.yaml"], &files).unwrap();
    let container = &service(&stack, "lab_db").template.container;
    assert_eq!((container.image.as_str(), container.env["A"].as_str()), ("db:2", "1"));
}

#[test]
fn the_directory_of_a_project_may_have_colons() {
    let files = [
        ("10:30/a.yaml", "services: { db: { image: 'db:1', volumes: ['./a:/a', './b:/b'] } }"),
        ("10:30/b.yaml", "services: { db: { volumes: ['./c:/b:ro'] } }"),
    ];
    let stack = stack(&["10:30/a.yaml", "10:30/b.yaml"], &files).unwrap();
    let container = &service(&stack, "lab_db").template.container;
    let sources: Vec<&str> = container.binds().filter_map(|path| path.rsplit("/10:30/").next()).collect();
    assert_eq!(sources, ["a", "c"]);
    assert_eq!((container.mounts[1].target.as_str(), container.mounts[1].read_only), ("/b", true));
}

#[test]
fn a_service_extends_all_of_an_included_one() {
    let part = "services: { web: { image: 'web:1', environment: { A: 1 }, volumes: ['./data:/data'] } }";
    for (own, expected) in [("", "A=1"), (", web: { environment: [B=2] }", "A=1 B=2")] {
        let text = format!("include: [sub/c.yaml]\nservices: {{ worker: {{ extends: web }}{own} }}");
        let stack = stack(&["c.yaml"], &[("c.yaml", text.as_str()), ("sub/c.yaml", part)]).unwrap();
        assert_eq!(env_of(&stack, "lab_worker"), expected);
        let source = &service(&stack, "lab_worker").template.container.mounts[0].source;
        assert!(matches!(source, MountSource::Bind(path) if path.ends_with("/sub/data")), "{source:?}");
    }
}

#[test]
fn a_name_that_two_services_have_in_one_network_is_refused() {
    let linked = |other: &str| {
        stack_of(&format!(
            "services: {{ a: {{ image: 'a:1', links: ['one:db'] }}, b: {{ image: 'b:1', links: ['{other}'] }}, \
             one: {{ image: 'db:1' }}, two: {{ image: 'db:1' }} }}"
        ))
    };
    let error = linked("two:DB").unwrap_err().to_string();
    assert!(error.starts_with("services.two.networks.default: one and two are called db"), "{error}");
    assert!(linked("one:db").unwrap().remarks.iter().all(|remark| remark.path != "networks.default"));
}

#[test]
fn an_empty_name_of_a_network_is_as_good_as_none() {
    let stack = one("services: { web: { image: 'web:1', networks: [back, edge] } }\n\
         networks: { back: { name: '${UNSET}' }, edge: { name: '${UNSET}', external: true } }");
    assert_eq!(service(&stack, "lab_web").template.container.networks, ["lab_back", "edge"]);
}

#[test]
fn a_wait_for_a_service_without_replicas_is_told() {
    let stack = one("services: { web: { image: 'web:1', depends_on: [mail] }, \
         mail: { image: 'mail:1', deploy: { replicas: 0 } }, \
         sender: { image: 'mail:1', scale: 0, depends_on: [mail] } }");
    assert!(matches!(verdict(&stack, "services.web.depends_on"), Verdict::Mapped(_)));
    assert_eq!(verdict(&stack, "services.sender.depends_on"), &Verdict::Honoured);
}
