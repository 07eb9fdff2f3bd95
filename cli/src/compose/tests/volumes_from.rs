//! `volumes_from`

use super::*;

fn with(services: &str) -> Result<Stack, Failure> {
    stack_of(&format!(
        "x-a: &a {{ image: 'a:1' }}\nservices: {{ {services} }}\nvolumes: {{ data: , other: }}"
    ))
}

/// The mounts of a service as `SOURCE:TARGET:MODE`.
fn mounts(spec: &ServiceSpec) -> Vec<String> {
    let text = |mount: &model::container::Mount| {
        let (MountSource::Volume(source) | MountSource::Bind(source)) = &mount.source else {
            panic!("{mount:?}")
        };
        format!("{source}:{}:{}", mount.target, if mount.read_only { "ro" } else { "rw" })
    };
    spec.template.container.mounts.iter().map(text).collect()
}

const DB: &str = "db: { <<: *a, volumes: ['data:/data', '/srv/conf:/conf:ro'], tmpfs: /run }";

#[test]
fn companion_gets_the_volumes_of_its_source_and_starts_after_it() {
    for (mode, expected) in [("", "rw"), (":rw", "rw"), (":ro", "ro")] {
        let stack = with(&format!("{DB}, backup: {{ <<: *a, volumes_from: ['db{mode}'] }}")).unwrap();
        let backup = service(&stack, "lab_backup");
        assert_eq!(mounts(backup), [format!("lab_data:/data:{expected}"), "/srv/conf:/conf:ro".to_owned()]);
        assert_eq!(backup.needs, ["lab_db"]);
    }
}

#[test]
fn own_mount_wins_and_inherited_mounts_are_passed_on_to_a_cron() {
    let middle = "middle: { <<: *a, volumes_from: [db], volumes: ['other:/conf/'] }";
    let nightly = "a: { <<: *a, volumes_from: ['middle:ro'], x-orch: { schedule: '0 3 * * *' } }";
    let stack = with(&format!("{DB}, {middle}, {nightly}")).unwrap();
    assert_eq!(mounts(&stack.crons[0].job), ["lab_other:/conf/:ro", "lab_data:/data:ro"]);
}

#[test]
fn source_whose_files_the_companion_might_not_see_is_refused() {
    for (source, entry, cause) in [
        ("init: true", "db", "VOLUME of its image"),
        ("volumes: ['/data']", "db", "not declared"),
        ("volumes: ['/srv/data:/data']", "db", "another node"),
        ("volumes: ['data:/data'], deploy: { mode: global }", "db", "on each node"),
        ("volumes: ['data:/data']", "db:readonly", "db:ro"),
        ("volumes: ['data:/data']", "container:db", "not an enabled service"),
        ("volumes: ['data:/data'], profiles: [off]", "db", "not an enabled service"),
    ] {
        let services = format!("db: {{ <<: *a, {source} }}, backup: {{ <<: *a, volumes_from: ['{entry}'] }}");
        let error = with(&services).unwrap_err().to_string();
        assert!(error.starts_with("services.backup.volumes_from[0]: ") && error.contains(cause), "{error}");
    }
    let cycle = with("a: { <<: *a, volumes_from: [b] }, b: { <<: *a, volumes_from: [a] }");
    assert!(cycle.unwrap_err().to_string().contains("a waits for b waits for a"));
}
