//! Policies as TOML or JSON files, and from flags.

use std::path::Path;

use declaration::{Problems, find_unknown, prune, typed::from_tree};
use model::{
    policy::{BindGrant, PolicySpec, Quota, Selector},
    service::security::capability_name,
    validate::validate_policy,
};
use serde_json::{Map, Value};
use spec_flags::{
    Local, constraint,
    file::{read_text, tree_of_text},
};

use crate::{
    args::{GrantFlags, PolicySet},
    exit::Failure,
    value,
};

/// Fields that are sizes, by section.
const SIZES: [(&str, &str); 4] =
    [("caps", "memory"), ("caps", "memory_total"), ("quota", "memory"), ("quota", "state")];

/// Reads a policy; `-` is standard input.
///
/// # Errors
/// It cannot be read; or all unknown fields and wrong values, each with its path.
pub fn load(path: &Path) -> Result<PolicySpec, Failure> {
    let spec = parse(&read_text(path, &Local)?).map_err(|mut failure| {
        failure.message = format!("{}: {}", path.display(), failure.message);
        failure
    })?;
    valid(Problems::default(), spec)
}

/// Flags on top of what there is.
///
/// # Errors
/// Everything that is wrong.
pub fn apply(set: &PolicySet, mut spec: PolicySpec) -> Result<PolicySpec, Failure> {
    let mut problems = Problems::default();
    if let Some(name) = &set.name {
        spec.name.clone_from(name);
    }
    if let Some(contact) = &set.contact {
        spec.contact.clone_from(contact);
    }
    if set.file.is_none() && has_rules(&spec) {
        let Selector { names, labels, .. } = &spec.services;
        let freed =
            "the other services would be free of its rules; make another policy, or change it with --file";
        if names.is_empty() && !set.service.is_empty() {
            problems.add("--service", freed);
        }
        if set.label.iter().any(|(key, _)| !labels.contains_key(key)) {
            problems.add("--label", freed);
        }
    }
    add(&mut spec.services.names, &set.service);
    for (key, value) in &set.label {
        // The services that it was about would be free of it.
        if let Some(old) = spec.services.labels.insert(key.clone(), value.clone()).filter(|old| old != value)
        {
            let message = format!("it is about {key}={old} already; make another policy for {key}={value}");
            problems.add("--label", message);
        }
    }
    add(&mut spec.services.except, &set.except);
    add(&mut spec.require.images, &set.image);
    spec.require.digest = set.digest.unwrap_or(spec.require.digest);
    add(&mut spec.require.signed_by, &set.require_signed_by);
    add(&mut spec.require.signed_by_identity, &set.require_signed_by_identity);
    add(&mut spec.require.constraints, &problems.all("--constraint", &set.constraint, constraint));
    add(&mut spec.forbid.binds, &set.forbid_bind);
    add(&mut spec.forbid.ports, &set.forbid_port);
    add(&mut spec.forbid.node_labels, &set.forbid_node_label);
    spec.forbid.exec = set.forbid_exec.unwrap_or(spec.forbid.exec);
    let caps = &mut spec.caps;
    caps.replicas = set.max_replicas.unwrap_or(caps.replicas);
    caps.memory = set.max_memory.unwrap_or(caps.memory);
    caps.memory_total = set.max_memory_total.unwrap_or(caps.memory_total);
    caps.connections = set.max_connections.unwrap_or(caps.connections);
    let quota = &mut spec.quota;
    quota.services = set.quota_services.unwrap_or(quota.services);
    quota.replicas = set.quota_replicas.unwrap_or(quota.replicas);
    quota.memory = set.quota_memory.unwrap_or(quota.memory);
    quota.devices = set.quota_devices.unwrap_or(quota.devices);
    quota.connections = set.quota_connections.unwrap_or(quota.connections);
    quota.state = set.quota_state.unwrap_or(quota.state);
    grant(&set.grants, &mut spec);
    valid(problems, spec)
}

/// Whether it requires, forbids or limits anything.
fn has_rules(spec: &PolicySpec) -> bool {
    let none = PolicySpec::default();
    (&spec.require, &spec.forbid, &spec.caps, &spec.quota)
        != (&none.require, &none.forbid, &none.caps, &none.quota)
}

fn grant(flags: &GrantFlags, spec: &mut PolicySpec) {
    let grants = &mut spec.grants;
    grants.privileged |= flags.grant_privileged;
    grants.network_host |= flags.grant_network_host;
    grants.pid_host |= flags.grant_pid_host;
    grants.ipc_host |= flags.grant_ipc_host;
    grants.seccomp_unconfined |= flags.grant_seccomp_unconfined;
    grants.apparmor_unconfined |= flags.grant_apparmor_unconfined;
    grants.new_privileges |= flags.grant_new_privileges;
    grants.exec |= flags.grant_exec;
    let names: Vec<String> = flags.grant_cap.iter().map(|name| capability_name(name)).collect();
    add(&mut grants.capabilities, &names);
    add(&mut grants.devices, &flags.grant_device);
    // Beside a grant for writing, one for reading would mean nothing.
    let is_given = |old: &str| {
        let BindGrant { path, user, .. } = BindGrant::of(old);
        flags.grant_bind.iter().map(|new| BindGrant::of(new)).any(|new| (new.path, new.user) == (path, user))
    };
    grants.binds.retain(|old| flags.grant_bind.contains(old) || !is_given(old));
    add(&mut grants.binds, &flags.grant_bind);
    add(&mut grants.ports, &flags.grant_port);
    add(&mut grants.node_labels, &flags.grant_node_label);
    add(&mut grants.docker_api, &flags.grant_docker_api);
}

fn add<T: Clone + PartialEq>(list: &mut Vec<T>, more: &[T]) {
    for item in more {
        if !list.contains(item) {
            list.push(item.clone());
        }
    }
}

fn valid(mut problems: Problems, spec: PolicySpec) -> Result<PolicySpec, Failure> {
    for problem in validate_policy(&spec) {
        problems.add(&problem.path, problem.message);
    }
    Ok(problems.finish(spec)?)
}

fn parse(text: &str) -> Result<PolicySpec, Failure> {
    let mut tree = tree_of_text(text)?;
    let mut problems = Problems::default();
    read_sizes(&mut tree, &mut problems);
    each_alone(&tree, &mut problems);
    problems.finish(())?;
    from_tree(tree).map_err(|error| Failure::invalid(error.to_string()))
}

fn read_sizes(tree: &mut Value, problems: &mut Problems) {
    for (section, field) in SIZES {
        let size = tree.get_mut(section).and_then(|section| section.get_mut(field));
        if let Some(size) = size
            && let Value::String(text) = size
        {
            let bytes = problems.take(&format!("{section}.{field}"), value::bytes(text)).unwrap_or_default();
            *size = bytes.into();
        }
    }
}

/// Reads every field in an otherwise empty policy: those of a wrong type, and those that no policy has, are problems.
fn each_alone(tree: &Value, problems: &mut Problems) {
    let Value::Object(sections) = tree else { return };
    for (section, value) in sections {
        let fields = value.as_object().map_or_else(Vec::new, |fields| fields.iter().collect());
        let alone = |value: Value| Value::Object(Map::from_iter([(section.clone(), value)]));
        let parts: Vec<(String, Value)> = if fields.is_empty() {
            vec![(section.clone(), alone(value.clone()))]
        } else {
            let part = |(field, value): (&String, &Value)| {
                (
                    format!("{section}.{field}"),
                    alone(Value::Object(Map::from_iter([(field.clone(), value.clone())]))),
                )
            };
            fields.into_iter().map(part).collect()
        };
        for (path, part) in parts {
            match from_tree::<PolicySpec>(part.clone()) {
                Err(error) => problems.add(&path, error.inner()),
                Ok(mut spec) => {
                    // Zeros are left out of it, and known all the same.
                    spec.quota =
                        Quota { services: 1, replicas: 1, memory: 1, devices: 1, connections: 1, state: 1 };
                    let read = |tree: Value| from_tree::<PolicySpec>(tree).map(|it| plain(&it));
                    find_unknown(&part, &plain(&spec), &read, &mut String::new(), problems);
                }
            }
        }
    }
}

fn plain(spec: &PolicySpec) -> Value {
    serde_json::to_value(spec).expect("a policy is plain data")
}

/// The policy as a TOML file: without what equals the default.
pub fn to_toml(spec: &PolicySpec) -> String {
    let mut tree = plain(spec);
    prune(&mut tree, &plain(&PolicySpec::default()));
    for (section, field) in SIZES {
        let size = tree.get_mut(section).and_then(|section| section.get_mut(field));
        if let Some(size) = size
            && let Some(bytes) = size.as_u64().filter(|bytes| *bytes >= 1024)
        {
            *size = value::bytes_text(bytes).into();
        }
    }
    if let Value::Object(sections) = &mut tree {
        sections.retain(|_, section| section.as_object().is_none_or(|fields| !fields.is_empty()));
    }
    toml::to_string_pretty(&tree).expect("a tree without null is TOML")
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = r#"
name = "team-mx"
contact = "mx-it@example.org"

[services]
names = ["ispyb", "mx-*"]

[require]
images = ["registry.example/mx/*"]
digest = true
constraints = ["node.labels.beamline==id23-1"]

[grants]
capabilities = ["NET_ADMIN"]
binds = ["/etc/grid-security:ro"]

[forbid]
ports = ["1-1023"]

[caps]
replicas = 10
memory = "4GiB"

[quota]
services = 40
memory = "64GiB"
"#;

    #[test]
    fn a_file_reads_back_as_it_was_written() {
        let spec = parse(FILE).expect("a policy");
        assert_eq!((spec.caps.memory, spec.forbid.ports[0].last), (4 << 30, 1023));
        assert_eq!(parse(&to_toml(&spec)).expect("what we wrote"), spec);
        assert!(validate_policy(&spec).is_empty());
    }

    #[test]
    fn every_wrong_field_is_told_with_its_path() {
        let failure = parse("name = 3\n[caps]\nreplica = 1\nmemory = \"much\"\n[forbid]\nports = [\"0\"]")
            .expect_err("wrong");
        let paths: Vec<&str> = failure.problems.iter().map(|problem| problem.path.as_str()).collect();
        assert_eq!(paths, ["caps.memory", "caps.replica", "forbid.ports", "name"]);
    }

    #[test]
    fn flags_leave_no_team_out_and_no_grant_wider_than_they_say() {
        let before = "name = 'p'\nservices = { names = ['a'], labels = { app = 'mx' } }\ngrants.binds = ['/d/w', '/d/x']";
        let before = parse(before).expect("a policy");
        let other = PolicySet { label: vec![("app".into(), "shop".into())], ..PolicySet::default() };
        assert!(apply(&other, before.clone()).expect_err("another team").to_string().contains("app=mx"));
        let grants = GrantFlags { grant_bind: vec!["/d/w:ro".into()], ..GrantFlags::default() };
        let narrower = apply(&PolicySet { grants, ..PolicySet::default() }, before).expect("right flags");
        assert_eq!(narrower.grants.binds, ["/d/x", "/d/w:ro"]);
    }

    #[test]
    fn flags_add_to_what_there_is() {
        let before = parse(FILE).expect("a policy");
        let set = PolicySet {
            service: vec!["sync".into()],
            max_replicas: Some(0),
            grants: GrantFlags {
                grant_cap: vec!["cap_sys_time".into(), "net_admin".into()],
                ..GrantFlags::default()
            },
            ..PolicySet::default()
        };
        let spec = apply(&set, before).expect("right flags");
        assert_eq!(spec.services.names, ["ispyb", "mx-*", "sync"]);
        assert_eq!(spec.grants.capabilities, ["NET_ADMIN", "SYS_TIME"]);
        assert_eq!((spec.caps.replicas, spec.caps.memory), (0, 4 << 30));
        let unnamed = PolicySet { name: Some("x".into()), ..PolicySet::default() };
        let spec = PolicySpec { grants: spec.grants, ..PolicySpec::default() };
        assert!(apply(&unnamed, spec).is_err(), "a grant names its services");
    }
}
