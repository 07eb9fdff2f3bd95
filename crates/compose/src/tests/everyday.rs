//! Jobs, directories, the resolved file, and what `stack check` adds.

use super::*;

fn checked(text: &str) -> Stack {
    let mut stack = one(text);
    stack.add_advice();
    stack
}

fn is_mapped(stack: &Stack, path: &str) -> bool {
    stack.remarks.iter().any(|remark| remark.path == path && matches!(remark.verdict, Verdict::Mapped(_)))
}

fn needs_grant(stack: &Stack, path: &str) -> bool {
    stack.remarks.iter().any(|remark| remark.path == path && matches!(remark.verdict, Verdict::NeedsGrant(_)))
}

#[test]
fn jobs_become_crons() {
    let stack = checked(
        r#"
jobs:
  backup:
    image: a:1
    privileged: true
    triggers: { schedule: ["0 3 * * *", { cron: "0 4 * * 0", timezone: Europe/Paris }] }
  report: { image: a:1, triggers: { manual: true } }
"#,
    );
    let mut crons = Vec::from_iter(stack.crons.iter().map(|cron| (&*cron.name, cron.suspended)));
    crons.sort_unstable();
    assert_eq!(crons, [("lab-backup", false), ("lab-backup-2", false), ("lab-report", true)]);
    assert!(stack.services.is_empty());
    assert!(needs_grant(&stack, "jobs.backup.privileged"), "{:?}", stack.remarks);
}

#[test]
fn directory_as_a_config_is_mounted_file_by_file() {
    let text = "services: { ioc: { image: a:1, configs: [{ source: ioc, target: /ioc }] } }\nconfigs: { ioc: { file: ./ioc } }";
    let stack =
        stack(&["compose.yaml"], &[("compose.yaml", text), ("ioc/st.cmd", "a"), ("ioc/db/motor.db", "b")])
            .unwrap();
    let value = |name: &str| &*stack.files.iter().find(|file| file.name == name).unwrap().value;
    let mounts = service(&stack, "lab_ioc").template.container.configs.iter();
    let files = Vec::from_iter(mounts.map(|mount| (mount.target.as_deref().unwrap(), value(&mount.name))));
    assert_eq!(files, [("/ioc/db/motor.db", &b"b"[..]), ("/ioc/st.cmd", b"a")]);
}

#[test]
fn only_missing_writable_relative_directories_are_created() {
    let stack = one(r"
services:
  web:
    image: a:1
    volumes:
      - ./data:/data
      - ./nginx.conf:/etc/nginx.conf
      - ./html:/html:ro
      - /srv/missing:/srv
      - { type: bind, source: ./site.org, target: /site, bind: { create_host_path: true } }
");
    let created = service(&stack, "lab_web").new_directories.iter();
    assert_eq!(Vec::from_iter(created.map(|path| path.rsplit('/').next().unwrap())), ["data", "site.org"]);
    assert!(is_mapped(&stack, "services.web.volumes[1]"));
}

#[test]
fn check_names_what_behaves_differently() {
    let text = r#"
services:
  web:
    image: nginx:1.27
    user: "1000"
    env_file: web.env
    cap_add: [SYS_ADMIN]
    volumes: ["/srv/data:/data", "./web.env:/etc/web.env:ro"]
    deploy: { replicas: 2 }
    x-orch: { autoscale: { min: 2, max: 4, cpu: 70% } }
  grid: { image: registry.example/wildfly:1, command: -c standalone-ha.xml }
"#;
    let mut stack =
        stack(&["compose.yaml"], &[("compose.yaml", text), ("web.env", "PW=pa$$word\n")]).unwrap();
    stack.add_advice();
    for path in ["web.image", "web.user", "web.env_file[0]", "web.deploy.replicas", "web.volumes[1]", "grid"]
    {
        assert!(is_mapped(&stack, &format!("services.{path}")), "{path}: {:?}", stack.remarks);
    }
    assert!(needs_grant(&stack, "services.web.cap_add") && needs_grant(&stack, "services.web.volumes"));
    assert!(!is_mapped(&stack, "services.grid.image"));
}

#[test]
fn only_copy_of_data_is_not_autoscaled() {
    let file = |min: u32, mount: &str| {
        let text = format!(
            "services: {{ db: {{ image: a:1, volumes: ['{mount}'], x-orch: {{ autoscale: {{ min: {min}, max: 4, cpu: 70% }} }} }} }}"
        );
        stack(&["compose.yaml"], &[("compose.yaml", &text)])
    };
    for mount in ["./data:/data", "/data"] {
        assert!(file(1, mount).unwrap_err().to_string().contains("autoscale.min"), "{mount}");
        file(2, mount).unwrap();
    }
}

#[test]
fn resolved_file_gives_the_same_stack_elsewhere() {
    let files = [
        (
            "compose.yaml",
            "include: [db/compose.yaml]\nservices: { web: { image: 'web:${TAG}', command: echo $$HOME } }",
        ),
        ("db/compose.yaml", "services: { db: { image: db:1, environment: [USER_NAME], env_file: db.env } }"),
        ("db/.env", "USER_NAME=admin\n"),
        ("db/db.env", "PW=${USER_NAME}$$1\n"),
    ];
    let stack = stack(&["compose.yaml"], &files).unwrap();
    assert_eq!(service(&stack, "lab_db").template.container.env["PW"], "admin$1");
    assert_eq!(one(&stack.to_yaml().unwrap()).services, stack.services);
    assert_eq!(one(&one(SHOP).to_yaml().unwrap()).services.len(), 3);
}
