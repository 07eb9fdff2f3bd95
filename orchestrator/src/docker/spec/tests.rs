//! What is given comes back, and what did not change stays.

use std::time::Duration;

use model::{
    id::{Generation, NetworkId},
    service::{
        CanaryPolicy, Mode, TaskTemplate, UpdatePolicy,
        container::{Mount, MountSource},
        item::FileMount,
        probe::Probes,
    },
    time::ClusterTime,
    traffic::{
        network::NetworkSpec,
        route::{HttpPort, IngressPort},
    },
};
use serde_json::json;

use super::*;
use crate::docker::fields::says_nothing;

fn known() -> Known {
    let network = |number: u64, name: &str| Network {
        id: NetworkId(number),
        generation: Generation(1),
        spec: NetworkSpec { name: name.into(), ..NetworkSpec::default() },
        base: [10, 128, 0, 0].into(),
        addresses: [].into(),
        last: 0,
        created: ClusterTime(1),
    };
    Known { networks: vec![network(7, "front"), network(8, "back")], taken: vec![30_000], ..Known::default() }
}

/// What Go's encoder leaves out of what it has read.
fn without_zeros(value: &Value) -> Value {
    let Value::Object(map) = value else { return value.clone() };
    // These are written in any case.
    let stays =
        |key: &str| ["Parallelism", "MaxFailureRatio", "Replicas", "Global", "MaxAttempts"].contains(&key);
    let kept = map.iter().filter(|(key, value)| stays(key) || !says_nothing(value));
    Value::Object(kept.map(|(key, value)| (key.clone(), without_zeros(value))).collect())
}

/// Every value of `given` is in `shown`.
fn contains(shown: &Value, given: &Value, path: &str) {
    match (shown, given) {
        (_, given) if says_nothing(given) => {}
        (Value::Object(shown), Value::Object(given)) => {
            for (key, value) in given {
                contains(shown.get(key).unwrap_or(&Value::Null), value, &format!("{path}.{key}"));
            }
        }
        (Value::Array(shown), Value::Array(given)) if given.iter().any(Value::is_object) => {
            assert_eq!(shown.len(), given.len(), "{path}");
            shown.iter().zip(given).for_each(|(shown, given)| contains(shown, given, path));
        }
        _ => assert_eq!(shown, given, "{path}"),
    }
}

fn everything() -> Value {
    json!({
        "Name": "shop_web",
        "Labels": { "com.docker.stack.namespace": "shop" },
        "TaskTemplate": {
            "ContainerSpec": {
                "Image": "kit/app:1", "Labels": { "b": "2" }, "Command": ["sh"], "Args": ["-c", "true"],
                "Env": ["Z=1", "A=b=c", "UNSET"], "Hostname": "h-{{.Task.Slot}}", "Dir": "/tmp", "User": "app", "Groups": ["10"],
                "StopSignal": "SIGTERM", "StopGracePeriod": 2_000_000_000_u64, "ReadOnly": true, "Init": true, "TTY": true,
                "Mounts": [
                    { "Type": "volume", "Source": "data", "Target": "/data", "VolumeOptions": { "Labels": { "l": "m" } } },
                    { "Type": "bind", "Source": "/srv", "Target": "/srv", "ReadOnly": true, "BindOptions": { "Propagation": "rprivate" } },
                    { "Type": "tmpfs", "Target": "/t", "TmpfsOptions": { "SizeBytes": 1000, "Mode": 448 } },
                ],
                "Healthcheck": { "Test": ["CMD", "true"], "Interval": 5_000_000_000_u64, "Retries": 2 },
                "Hosts": ["1.2.3.4 db"], "DNSConfig": { "Nameservers": ["1.1.1.1"], "Search": ["example.org"] },
                "Secrets": [{ "File": { "Name": "pw", "UID": "1000", "GID": "0", "Mode": 256 }, "SecretID": "x", "SecretName": "shop_pw" }],
                "CapabilityDrop": ["CAP_NET_RAW"], "Sysctls": { "net.core.somaxconn": "64" },
                "Ulimits": [{ "Name": "nofile", "Soft": 10, "Hard": 20 }],
            },
            "Resources": { "Limits": { "NanoCPUs": 500_000_000, "MemoryBytes": 67_108_864 }, "Reservations": {
                "MemoryBytes": 1024, "GenericResources": [{ "DiscreteResourceSpec": { "Kind": "licence", "Value": 2 } }],
            } },
            "RestartPolicy": { "Condition": "on-failure", "Delay": 3_000_000_000_u64, "MaxAttempts": 4, "Window": 1_000_000_000 },
            "Placement": {
                "Constraints": ["node.role == manager", "node.platform.os==linux"],
                "Preferences": [{ "Spread": { "SpreadDescriptor": "node.labels.zone" } }],
                "MaxReplicas": 2,
            },
            "Networks": [{ "Target": "0000000000007", "Aliases": ["web", "www"] }, { "Target": "0000000000008" }],
            "LogDriver": { "Name": "json-file", "Options": { "max-size": "1m" } },
            "ForceUpdate": 1,
        },
        "Mode": { "Replicated": { "Replicas": 2 } },
        "UpdateConfig": {
            "Parallelism": 0, "Delay": 1_000_000_000, "FailureAction": "rollback", "Monitor": 1_000_000_000,
            "MaxFailureRatio": 0.255, "Order": "start-first",
        },
        "RollbackConfig": { "Parallelism": 1, "Order": "stop-first" },
        "EndpointSpec": { "Mode": "dnsrr", "Ports": [
            { "Protocol": "tcp", "TargetPort": 80, "PublishedPort": 8080, "PublishMode": "ingress" },
            { "Protocol": "udp", "TargetPort": 53, "PublishedPort": 53, "PublishMode": "host" },
        ] },
    })
}

#[test]
fn every_value_that_is_given_comes_back() {
    let (given, known) = (everything(), known());
    let (spec, _) = create(&given, &known).expect("all of it is known here");
    contains(&shown(&spec, &known), &given, "");
    assert_eq!(spec.template.container.env.len(), 2, "a name alone sets nothing");
}

/// A service that says what Docker cannot.
fn ours() -> ServiceSpec {
    let mut spec = ServiceSpec { name: "web".into(), mode: Mode::Replicated(2), ..ServiceSpec::default() };
    let container = &mut spec.template.container;
    container.image = "web:1".into();
    container.probes = Probes { restart_after: Some(Duration::from_secs(9)), ..Probes::default() };
    container.networks = vec!["back".into(), "front".into()];
    container.mounts = vec![Mount {
        source: MountSource::Volume("data".into()),
        target: "/data".into(),
        read_only: false,
        cache: true,
        shared: false,
        subpath: String::new(),
        propagation: Default::default(),
    }];
    let http = Some(HttpPort { hosts: vec!["shop.example".into()], ..HttpPort::default() });
    spec.ports = vec![IngressPort {
        published: 80,
        target: 8080,
        http,
        proxy_protocol: false,
        ..IngressPort::default()
    }];
    spec.update = UpdatePolicy { canary: Some(CanaryPolicy::default()), ..UpdatePolicy::default() };
    spec.needs = vec!["db".into()];
    spec
}

#[test]
fn a_declaration_that_comes_back_unchanged_changes_nothing() {
    let known = known();
    let (theirs, _) = create(&everything(), &known).expect("valid");
    for present in [ours(), theirs] {
        let given_out = shown(&present, &known);
        for returned in [given_out.clone(), without_zeros(&given_out)] {
            let (spec, warnings) = change(&present, &returned, &known).expect("it was accepted before");
            assert_eq!(spec, present);
            assert!(warnings.is_empty(), "what was said once is not said again: {warnings:?}");
        }
    }
}

#[test]
fn only_what_differs_is_carried_over() {
    let (present, known) = (ours(), known());
    let mut given = without_zeros(&shown(&present, &known));
    given["Mode"]["Replicated"]["Replicas"] = json!(5);
    given["TaskTemplate"]["ContainerSpec"]["Image"] = json!("web:2");
    given["EndpointSpec"]["Ports"]
        .as_array_mut()
        .expect("ports")
        .insert(0, json!({ "Protocol": "tcp", "TargetPort": 9, "PublishedPort": 90 }));
    let (spec, _) = change(&present, &given, &known).expect("valid");
    let mut expected = present.clone();
    expected.mode = Mode::Replicated(5);
    expected.template.container.image = "web:2".into();
    expected.ports.insert(
        0,
        IngressPort { published: 90, target: 9, http: None, proxy_protocol: false, ..IngressPort::default() },
    );
    assert_eq!(spec, expected);
}

#[test]
fn names_are_read_as_go_reads_them() {
    let given = json!({
        "name": "py", "mode": { "replicated": { "replicas": 0 } }, "Unheard": 1,
        "taskTemplate": { "containerSpec": { "image": "app", "Command": null, "Args": null }, "Networks": null },
    });
    let (spec, _) = create(&given, &known()).expect("valid");
    let template = TaskTemplate::default();
    assert_eq!((spec.name.as_str(), spec.mode), ("py", Mode::Replicated(0)));
    assert_eq!(spec.template.container.image, "app");
    assert_eq!(spec.template.restart, template.restart);
}

#[test]
fn a_volume_without_a_name_is_its_slots_and_a_constraint_keeps_its_spaces() {
    let given = json!({ "Name": "shop_db", "TaskTemplate": {
        "ContainerSpec": { "Image": "app", "Mounts": [{ "Type": "volume", "Target": "/var/lib" }] },
        "Placement": { "Constraints": ["node.labels.site == Hall A"] },
    } });
    let (mut spec, _) = create(&given, &known()).expect("valid");
    assert_eq!(spec.template.container.mounts[0].source, MountSource::Anonymous);
    spec.template.container.mounts[0].source = MountSource::Volume("shop_db-var-lib".into());
    let (again, _) = change(&spec, &given, &known()).expect("valid");
    assert_eq!(again.template, spec.template, "a named volume at that path stays");
    assert_eq!(spec.template.placement.constraints[0].to_string(), "node.labels.site==Hall A");
}

#[test]
fn a_volume_without_a_name_and_options_of_a_network_come_back_as_they_were_given() {
    let options = json!({ "com.docker.network.endpoint.ifname": "eth9" });
    let mounts = json!([{ "Type": "volume", "Source": "", "Target": "/data" }]);
    let given = json!({ "Name": "db", "TaskTemplate": {
        "ContainerSpec": { "Image": "app", "Mounts": mounts },
        "Networks": [{ "Target": "front", "DriverOpts": options }],
    } });
    let refusal = create(&given, &known()).expect_err("a new service cannot have the options");
    assert_eq!(refusal.problems[0].path, "TaskTemplate.Networks[0].DriverOpts");
    // As 0.3 has stored it.
    let mut spec = read::spec(&given, &known(), None, &Notes::default());
    wording::keep(&given, &show::spec(&spec, &known()), &mut spec.labels);
    let given_out = shown(&spec, &known());
    assert_eq!(given_out["TaskTemplate"]["ContainerSpec"]["Mounts"][0]["Source"], "");
    assert_eq!(given_out["TaskTemplate"]["Networks"][0]["DriverOpts"], options);
    assert_eq!(change(&spec, &given_out, &known()).expect("valid"), (spec, Vec::new()));
}

#[test]
fn a_port_that_nobody_chose_is_free_and_stays() {
    let port = |published| {
        json!({ "Name": "a", "TaskTemplate": { "ContainerSpec": { "Image": "a" } },
        "EndpointSpec": { "Ports": [{ "TargetPort": 80, "PublishedPort": published }] } })
    };
    let (spec, _) = create(&port(0), &known()).expect("valid");
    assert_eq!(spec.ports[0].published, 30_001, "another service has the first one");
    assert_eq!(
        shown(&spec, &known())["EndpointSpec"]["Ports"][0]["PublishedPort"],
        Value::Null,
        "as it was declared"
    );
    let taken = Known { taken: Vec::new(), ..known() };
    assert_eq!(change(&spec, &port(0), &taken).expect("valid").0, spec);
}

#[test]
fn what_cannot_be_had_is_refused_by_its_field_and_the_rest_is_told() {
    let given = json!({
        "Name": "a",
        "TaskTemplate": {
            "ContainerSpec": {
                "Image": "a",
                "Privileges": { "CredentialSpec": { "File": "x" } },
            },
            "Networks": [{ "Target": "nowhere" }],
            "Resources": { "Reservations": { "GenericResources": [{}] } },
        },
        "EndpointSpec": { "Ports": [{ "TargetPort": "80" }] },
    });
    let refusal = create(&given, &known()).expect_err("four mistakes");
    let mut paths: Vec<&str> = refusal.problems.iter().map(|problem| problem.path.as_str()).collect();
    paths.sort_unstable();
    let container = "TaskTemplate.ContainerSpec";
    assert_eq!(
        paths,
        [
            "EndpointSpec.Ports[0].TargetPort",
            &format!("{container}.Privileges.CredentialSpec"),
            "TaskTemplate.Networks[0].Target",
            "TaskTemplate.Resources.Reservations.GenericResources",
        ]
    );
    let (_, warnings) = create(&everything(), &known()).expect("valid");
    assert_eq!(warnings.len(), 3, "a volume's labels, the role, and dnsrr: {warnings:?}");
}

#[test]
fn the_usual_socket_is_that_of_the_managers_and_shown_as_it_was_declared() {
    let mount = |source: &str| {
        let mounts =
            json!([{ "Type": "bind", "Source": source, "Target": "/var/run/docker.sock", "ReadOnly": true }]);
        json!({ "Name": "a", "TaskTemplate": { "ContainerSpec": { "Image": "a", "Mounts": mounts } } })
    };
    let (spec, _) = create(&mount("/var/run/docker.sock"), &known()).expect("valid");
    assert_eq!(spec.template.container.mounts[0].source, MountSource::DockerApi);
    let shown = shown(&spec, &known());
    assert_eq!(shown["TaskTemplate"]["ContainerSpec"]["Mounts"][0]["Source"], "/var/run/docker.sock");
    assert_eq!(change(&spec, &shown, &known()).expect("valid").0, spec);
    let (spec, _) = create(&mount("/run/docker.sock"), &known()).expect("valid");
    assert_eq!(spec.template.container.mounts[0].source, MountSource::Bind("/run/docker.sock".into()));
}

#[test]
fn no_number_is_too_large_to_be_refused_in_words() {
    let huge = u64::MAX;
    let given = json!({
        "Name": "a", "Mode": { "Replicated": { "Replicas": huge } },
        "TaskTemplate": {
            "ContainerSpec": { "Image": "a", "StopGracePeriod": huge, "Healthcheck": { "Interval": huge, "Retries": huge } },
            "Resources": { "Limits": { "NanoCPUs": huge, "MemoryBytes": huge, "Pids": huge } },
            "RestartPolicy": { "Delay": huge, "MaxAttempts": huge, "Window": huge }, "ForceUpdate": huge,
        },
        "UpdateConfig": { "Parallelism": huge, "Delay": huge, "Monitor": huge, "MaxFailureRatio": 1e300 },
    });
    let (spec, _) = create(&given, &known()).expect("the managers judge numbers");
    assert!(change(&spec, &shown(&spec, &known()), &known()).is_ok());
}

#[test]
fn routes_of_one_port_stay_when_a_client_that_takes_them_for_one_adds_another_port() {
    let (mut present, known) = (ours(), known());
    let http = Some(HttpPort { hosts: vec!["other.example".into()], ..HttpPort::default() });
    present.ports.push(IngressPort { http, ..present.ports[0].clone() });
    let mut given = shown(&present, &known);
    given["EndpointSpec"]["Ports"][1]["PublishedPort"] = json!(95);
    let (spec, _) = change(&present, &given, &known).expect("valid");
    present.ports.push(IngressPort {
        published: 95,
        target: 8080,
        http: None,
        proxy_protocol: false,
        ..IngressPort::default()
    });
    assert_eq!(spec.ports, present.ports);
}

#[test]
fn no_label_holds_a_value_of_the_environment_or_grows_beyond_its_limit() {
    let known = known();
    let declared = |env: &[String]| {
        let given = json!({ "Name": "a", "TaskTemplate": { "ContainerSpec": { "Image": "a", "Env": env } } });
        create(&given, &known).expect("valid").0
    };
    let env = |spec: &ServiceSpec| shown(spec, &known)["TaskTemplate"]["ContainerSpec"]["Env"].take();
    let given = ["USER=ann", "PASSWORD=hunter2", "UNSET"].map(str::to_owned);
    let mut spec = declared(&given);
    assert!(!spec.labels[LABEL].contains("hunter2"), "{:?}", spec.labels);
    assert_eq!(env(&spec), json!(given));
    spec.template.container.env.insert("MORE".into(), "1".into());
    assert_eq!(env(&spec), json!(["MORE=1", "PASSWORD=hunter2", "USER=ann"]));
    let many: Vec<String> = (0..300).rev().map(|number| format!("SOME_LONG_NAME_{number}=1")).collect();
    assert_eq!(model::validate::validate_service(&declared(&many)), []);
}

#[test]
fn a_label_that_says_something_else_than_the_declaration_is_not_believed() {
    let (mut present, known) = (ours(), known());
    let honest = shown(&present, &known);
    let label = json!({ "/TaskTemplate/ContainerSpec/Image": ["web:1", "other:1"] });
    present.labels.insert(LABEL.into(), label.to_string());
    assert_eq!(shown(&present, &known), honest);
}

#[test]
fn what_docker_has_no_word_for_stays_with_its_own_mount_secret_and_section() {
    let (mut present, known) = (ours(), known());
    let container = &mut present.template.container;
    let volume = |name: &str, target: &str, shared| {
        let source = MountSource::Volume(name.into());
        Mount {
            source,
            target: target.into(),
            read_only: false,
            cache: false,
            shared,
            subpath: String::new(),
            propagation: Default::default(),
        }
    };
    container.mounts.push(volume("db", "/db", false));
    let (name, target) = ("old".into(), Some("pw".into()));
    container.secrets = vec![FileMount { name, version: Some(7), target, uid: None, gid: None, mode: None }];
    (container.security.pid_host, container.runtime.shm_size) = (true, 1 << 30);

    let mut given = shown(&present, &known);
    let theirs = &mut given["TaskTemplate"]["ContainerSpec"];
    theirs["Mounts"][0] = json!({ "Type": "volume", "Source": "files", "Target": "/files" });
    theirs["Mounts"][1]["Target"] = json!("/var/db");
    theirs["Secrets"][0]["SecretName"] = json!("new");
    (theirs["CapabilityDrop"], theirs["Groups"]) = (json!(["CAP_NET_RAW"]), json!(["10"]));
    let (spec, _) = change(&present, &given, &known).expect("valid");

    let container = &spec.template.container;
    assert_eq!(container.mounts, [volume("files", "/files", true), volume("db", "/var/db", false)]);
    assert_eq!((&*container.secrets[0].name, container.secrets[0].version), ("new", None));
    assert!(container.security.pid_host && container.security.cap_drop.len() == 1);
    assert_eq!((container.runtime.shm_size, container.runtime.groups.len()), (1 << 30, 1));
}

#[test]
fn a_port_that_is_added_in_front_leaves_the_others_their_numbers() {
    let (before, _) = create(&with_ports(json!([{ "TargetPort": 80 }])), &known()).expect("read");
    let ports =
        json!([{ "TargetPort": 443 }, { "TargetPort": 80 }, { "TargetPort": 22, "PublishedPort": 30_002 }]);
    let (after, _) = change(&before, &with_ports(ports), &known()).expect("read");
    let mut ports: Vec<_> = after.ports.iter().map(|port| (port.published, port.target)).collect();
    ports.sort_unstable();
    assert_eq!(ports, [(30_001, 80), (30_002, 22), (30_003, 443)]);
}

#[test]
fn lists_that_a_client_has_only_sorted_change_nothing() {
    let (mut given, known) = (everything(), known());
    let container = &mut given["TaskTemplate"]["ContainerSpec"];
    container["Ulimits"]
        .as_array_mut()
        .expect("a list")
        .push(json!({ "Name": "core", "Soft": 1, "Hard": 1 }));
    container["CapabilityDrop"] = json!(["CAP_NET_RAW", "CAP_CHOWN"]);
    let (present, _) = create(&given, &known).expect("valid");
    let mut returned = shown(&present, &known);
    for (path, _) in SORTED {
        returned.pointer_mut(path).and_then(Value::as_array_mut).into_iter().for_each(|list| list.reverse());
    }
    assert_eq!(change(&present, &returned, &known).expect("valid").0, present);
}

#[test]
fn a_stack_of_orchctl_keeps_its_routes_and_replicas_when_docker_deploys_it() {
    let mut present = ours();
    present.labels.insert(model::stack::NAMESPACE.into(), "lab".into());
    let pin = model::service::ImagePin::Digest("web@sha256:11".into());
    let deployed = |image: &str, mut next: ServiceSpec| {
        next.template.container.image = image.into();
        next.labels.insert("com.docker.stack.image".into(), image.into());
        stack::after_orchctl(&present, Some(&pin), &mut next)
            .map(|warning| (next.template == present.template, warning.is_some()))
    };
    assert_eq!(deployed("web:1@sha256:11", ours()), Ok((true, false)));
    assert_eq!(deployed("web:1@sha256:22", ours()), Ok((false, true)));
    let refusal = deployed("web:1", ServiceSpec { ports: Vec::new(), ..ours() }).expect_err("the route");
    assert!(refusal.message.as_str().contains("route on port 80"), "{refusal:?}");
    let mut updated = ServiceSpec { ports: Vec::new(), ..present.clone() };
    stack::after_orchctl(&present, Some(&pin), &mut updated).expect("by --publish-rm");
}

#[test]
fn a_volume_has_one_writer_unless_the_declaration_shows_several() {
    let known = Known { stack_volumes: vec![("shop".into(), "data".into())], ..known() };
    let given = |replicas: u32, labels: Value| {
        let container =
            json!({ "Image": "db:1", "Mounts": [{ "Type": "volume", "Source": "data", "Target": "/d" }] });
        let mode = json!({ "Replicated": { "Replicas": replicas } });
        json!({ "Name": "db", "Labels": labels, "Mode": mode, "TaskTemplate": { "ContainerSpec": container } })
    };
    let created = |replicas, labels| create(&given(replicas, labels), &known).expect("valid").0;
    let is_shared = |spec: &ServiceSpec| spec.template.container.mounts[0].shared;
    let (of_stack, labelled) = ("com.docker.stack.namespace", json!({ "orch.shared-volumes": "true" }));
    let (single, several) = (created(1, json!({ of_stack: "wiki" })), created(2, json!({})));
    assert!(!is_shared(&single) && is_shared(&several));
    assert!(is_shared(&created(1, json!({ of_stack: "shop" }))) && is_shared(&created(1, labelled.clone())));

    // Scaling changes nothing, so the managers refuse a second replica of a database.
    let changed =
        |present, replicas, labels| change(present, &given(replicas, labels), &known).expect("valid").0;
    assert!(!is_shared(&changed(&single, 2, json!({}))) && is_shared(&changed(&several, 1, json!({}))));
    assert!(is_shared(&changed(&single, 2, labelled)));
}

#[test]
fn scaling_changes_nothing_else_whatever_failures_are_allowed() {
    for (max_failures, ratio) in [(Share::Count(1), json!(0.5)), (Share::Percent(100), json!(1))] {
        let (mut present, known) = (ours(), known());
        present.update.max_failures = max_failures;
        let mut given = shown(&present, &known);
        (given["Mode"]["Replicated"]["Replicas"], given["UpdateConfig"]["MaxFailureRatio"]) =
            (json!(3), ratio);
        let (scaled, _) = change(&present, &given, &known).expect("valid");
        assert_eq!(scaled, ServiceSpec { mode: Mode::Replicated(3), ..present });
    }
}

#[test]
fn a_change_leaves_what_docker_shows_in_part_or_in_another_order() {
    use model::service::container::{PortSpec, Protocol, Tmpfs};
    let (mut present, known) = (ours(), known());
    present.update = UpdatePolicy::default();
    present.template.restart.max_delay = Duration::from_secs(600);
    let container = &mut present.template.container;
    let tmpfs = |size| MountSource::Tmpfs(Tmpfs { size, exec: true, uid: Some(1_000), ..Tmpfs::default() });
    container.mounts[0].cache = false;
    container.mounts.push(Mount { source: tmpfs(0), target: "/tmp".into(), ..container.mounts[0].clone() });
    container.ports = [9_000, 8_000]
        .map(|port| PortSpec { target: port, published: port, protocol: Protocol::Udp, address: None })
        .into();
    let changed = |present: &ServiceSpec, edit: &dyn Fn(&mut Value)| {
        let mut given = shown(present, &known);
        edit(&mut given);
        change(present, &given, &known).expect("valid").0
    };
    let spec = changed(&present, &|given| {
        given["EndpointSpec"]["Ports"].as_array_mut().expect("ports").reverse();
        given["TaskTemplate"]["RestartPolicy"]["Delay"] = json!(120_000_000_000_u64);
        given["TaskTemplate"]["ContainerSpec"]["Mounts"][1]["TmpfsOptions"] = json!({ "SizeBytes": 4_096 });
    });
    assert_eq!(spec.template.container.ports, present.template.container.ports);
    assert_eq!(spec.template.container.mounts[1].source, tmpfs(4_096));
    assert_eq!(spec.template.restart.max_delay, Duration::from_secs(600));

    // Stop-first was shown, and the client may insist on it.
    present.template.container.ports.clear();
    assert!(!present.order().start_first);
    let spec = changed(&present, &|given| given["TaskTemplate"]["ContainerSpec"]["Mounts"] = json!([]));
    assert!(!spec.order().start_first);

    // That `auto` comes to mean something else is no wording of the client's.
    let container = json!({ "Image": "web:1" });
    let given = json!({
        "Name": "web", "TaskTemplate": { "ContainerSpec": container }, "RollbackConfig": { "Parallelism": 2 },
    });
    let spec = changed(&create(&given, &known).expect("valid").0, &|given| {
        let mounts = json!([{ "Type": "volume", "Source": "data", "Target": "/data" }]);
        given["TaskTemplate"]["ContainerSpec"]["Mounts"] = mounts;
    });
    assert_eq!(shown(&spec, &known)["RollbackConfig"]["Parallelism"], 2);
}

#[test]
fn a_health_check_is_shown_without_what_was_not_given() {
    let check = json!({ "Test": ["CMD", "true"], "Retries": 2 });
    let given = json!({ "Name": "web", "TaskTemplate": { "ContainerSpec": { "Image": "web:1", "Healthcheck": check } } });
    let (spec, _) = create(&given, &known()).expect("valid");
    assert_eq!(shown(&spec, &known())["TaskTemplate"]["ContainerSpec"]["Healthcheck"], check);
}

fn sent_with(present: &ServiceSpec, image: &str) -> Value {
    let mut sent = shown(present, &known());
    sent["TaskTemplate"]["ContainerSpec"]["Image"] = image.into();
    sent
}

#[test]
fn an_image_that_the_client_has_only_respelled_changes_nothing() {
    let digest = format!("@sha256:{}", "a".repeat(64));
    let (pinned, short_pinned) = (format!("docker.io/library/nginx:1{digest}"), format!("nginx:1{digest}"));
    for (declared, sent) in [
        ("docker.io/library/nginx:1.27", "nginx:1.27"),
        ("index.docker.io/library/nginx:1.27", "nginx:1.27"),
        ("docker.io/grafana/grafana", "grafana/grafana:latest"),
        ("registry.example:5000/mx/web", "registry.example:5000/mx/web:latest"),
        (&pinned, &short_pinned),
        (&format!("registry.example/web{digest}"), &format!("registry.example/web:latest{digest}")),
    ] {
        let mut present = ours();
        present.template.container.image = declared.into();
        assert_eq!(change(&present, &sent_with(&present, sent), &known()).expect("valid").0, present);
        let (other, _) = change(&present, &sent_with(&present, "nginx:1.270"), &known()).expect("valid");
        assert_eq!(other.template.container.image, "nginx:1.270");
    }
}

#[test]
fn a_stack_gets_the_image_that_its_file_names() {
    let deploy = |present: &ServiceSpec, (written, sent): (&str, &str), known: &Known| {
        let mut sent = sent_with(present, sent);
        sent["Labels"] = json!({ STACK_IMAGE: written });
        let (changed, _) = change(present, &sent, known).expect("valid");
        (changed, create(&sent, known).expect("valid").0)
    };
    let image = |spec: &ServiceSpec| spec.template.container.image.clone();
    let file = ("docker.io/library/traefik:3.5", "traefik:3.5");
    let (mut spec, new) = deploy(&ours(), file, &known());
    assert_eq!([image(&spec), image(&new)], [file.0; 2]);
    assert_eq!(image(&deploy(&spec, (file.1, file.1), &known()).0), file.1, "the file has changed");
    spec.template.container.image = "docker.io/library/traefik:3.6".into();
    assert_eq!(image(&deploy(&spec, file, &known()).0), file.0, "a pipeline has deployed another");
    spec.template.container.image = file.1.into();
    assert_eq!(deploy(&spec, file, &known()).0, spec, "it runs from the nodes' own images, and goes on so");

    let pinned = format!("nginx:latest@sha256:{}", "a".repeat(64));
    let file = ("docker.io/library/nginx", pinned.as_str());
    let (spec, _) = deploy(&ours(), file, &known());
    assert!(image(&spec).starts_with("docker.io/library/nginx@"), "{spec:?}");
    assert_eq!(deploy(&spec, file, &known()).0, spec);
    let mirrored = Known { has_own_default: true, ..known() };
    assert_eq!(image(&deploy(&ours(), file, &mirrored).0), pinned, "the digest is the mirror's");
}

#[test]
fn a_network_that_is_added_leaves_the_others_their_order() {
    let (present, mut known) = (ours(), known());
    let mut third = known.networks[0].clone();
    (third.id, third.spec.name) = (NetworkId(1), "third".into());
    known.networks.push(third);
    let mut sent = shown(&present, &known);
    let by_id = [1, 7, 8].map(|id| json!({ "Target": NetworkId(id).to_string() }));
    sent["TaskTemplate"]["Networks"] = json!(by_id);
    let (spec, _) = change(&present, &sent, &known).expect("valid");
    assert_eq!(spec.template.container.networks, ["back", "front", "third"]);
}

fn with_ports(ports: Value) -> Value {
    let template = json!({ "ContainerSpec": { "Image": "web:1" } });
    json!({ "Name": "web", "TaskTemplate": template, "EndpointSpec": { "Ports": ports } })
}

#[test]
fn a_port_without_a_number_leaves_another_of_its_target_its_own() {
    let mut given = with_ports(json!([{ "TargetPort": 80, "PublishedPort": 8080 }, { "TargetPort": 80 }]));
    let constraints = json!(["node.role == manager"]);
    given["TaskTemplate"]["Placement"] = json!({ "Constraints": constraints });
    let given_out = shown(&create(&given, &known()).expect("valid").0, &known());
    assert_eq!(given_out["TaskTemplate"]["Placement"]["Constraints"], constraints);
    let number = |at: usize| given_out["EndpointSpec"]["Ports"][at]["PublishedPort"].as_u64();
    assert_eq!([number(0), number(1)], [Some(8080), None]);
}

#[test]
fn two_ports_of_one_target_get_other_numbers() {
    let declared = |numbers: [u16; 2]| {
        with_ports(json!(numbers.map(|number| json!({ "TargetPort": 80, "PublishedPort": number }))))
    };
    let (before, _) = create(&declared([8080, 8081]), &known()).expect("valid");
    let (after, _) = change(&before, &declared([9080, 9081]), &known()).expect("valid");
    assert_eq!(after.ports.iter().map(|port| port.published).collect::<Vec<_>>(), [9080, 9081]);
}

#[test]
fn a_udp_port_without_a_mode_or_a_number_is_of_the_mode_ingress() {
    let (spec, _) =
        create(&with_ports(json!([{ "Protocol": "udp", "TargetPort": 53 }])), &known()).expect("valid");
    assert_eq!(shown(&spec, &known())["EndpointSpec"]["Ports"][0]["PublishMode"], "ingress");
}

#[test]
fn a_udp_port_keeps_its_mode_when_orchctl_adds_another_port() {
    let udp = json!({ "Protocol": "udp", "TargetPort": 53, "PublishedPort": 53, "PublishMode": "ingress" });
    let (mut spec, _) = create(&with_ports(json!([udp])), &known()).expect("valid");
    spec.ports.splice(..0, ours().ports);
    assert_eq!(shown(&spec, &known())["EndpointSpec"]["Ports"][1], udp);
}

#[test]
fn a_udp_port_comes_back_in_the_mode_that_it_was_given_in() {
    for mode in ["ingress", "host"] {
        let ports =
            json!([{ "Protocol": "udp", "TargetPort": 53, "PublishedPort": 53, "PublishMode": mode }]);
        let (spec, _) = create(&with_ports(ports.clone()), &known()).expect("valid");
        let given_out = shown(&spec, &known());
        assert_eq!(given_out["EndpointSpec"]["Ports"], ports);
        assert_eq!(change(&spec, &given_out, &known()).expect("valid").0, spec);
    }
}

#[test]
fn terraform_finds_its_ports_and_no_resources_that_it_has_not_asked_for() {
    let mut given = with_ports(json!([
        { "Name": "http", "Protocol": "tcp", "TargetPort": 80, "PublishMode": "ingress" },
        { "Protocol": "udp", "TargetPort": 53, "PublishedPort": 53, "PublishMode": "ingress" },
    ]));
    given["TaskTemplate"]["Resources"] = json!({ "Limits": { "MemoryBytes": 1 << 30 } });
    let (spec, _) = create(&given, &known()).expect("valid");
    let given_out = shown(&spec, &known());
    assert_eq!(given_out["TaskTemplate"]["Resources"]["Reservations"], Value::Null);
    assert_eq!(change(&spec, &given_out, &known()).expect("valid").0, spec);
    given["EndpointSpec"]["Ports"][0]["PublishedPort"] = json!(30_001);
    assert_eq!(json!(served(&spec, &given_out)), given["EndpointSpec"]["Ports"]);

    given["TaskTemplate"]["Resources"]["Reservations"] = json!({});
    let of_docker = shown(&create(&given, &known()).expect("valid").0, &known());
    assert!(of_docker["TaskTemplate"]["Resources"]["Reservations"].is_object());
}

#[test]
fn mode_and_protocol_of_a_port_may_have_capitals() {
    let read = |protocol: &str, mode: &str| {
        let port =
            json!({ "Protocol": protocol, "TargetPort": 53, "PublishedPort": 53, "PublishMode": mode });
        create(&with_ports(json!([port])), &known()).map(|(spec, _)| spec)
    };
    for protocol in ["tcp", "TCP", "udp"] {
        let spec = read(protocol, "Host").expect("valid");
        assert_eq!((spec.ports.len(), spec.template.container.ports.len()), (0, 1), "{protocol}");
        assert_eq!(shown(&spec, &known())["EndpointSpec"]["Ports"][0]["PublishMode"], "host");
    }
    assert!(read("tcp", "hots").is_err());
}

#[test]
fn templates_are_filled_in_as_those_of_a_compose_file() {
    let long = r#"{{index .Service.Labels "long"}}"#;
    let env = [r#"DB={{ index .Service.Labels "stack" }}_db"#.to_owned(), format!("LONG={long}")];
    let container = json!({ "Image": "web:1", "Hostname": "{{ .Node.Hostname }}", "Env": env });
    let labels = json!({ "stack": "shop", "long": "x".repeat(257) });
    let given = json!({ "Name": "web", "Labels": labels, "TaskTemplate": { "ContainerSpec": container } });
    let (spec, _) = create(&given, &known()).expect("valid");
    assert_eq!(model::validate::validate_service(&spec), []);
    assert_eq!(spec.template.container.env["DB"], "shop_db");
    assert_eq!(spec.template.container.env["LONG"], long);
    assert_eq!(change(&spec, &given, &known()).expect("valid").0, spec);
}

#[test]
fn attributes_and_roles_of_nodes_may_have_capitals() {
    let mut given = with_ports(json!([]));
    given["TaskTemplate"]["Placement"] = json!({
        "Constraints": ["node.Labels.Rack == A", "node.role == Manager"],
        "Preferences": [{ "Spread": { "SpreadDescriptor": "node.Labels.Room" } }],
    });
    let (spec, _) = create(&given, &known()).expect("valid");
    let read: Vec<String> = spec.template.placement.constraints.iter().map(ToString::to_string).collect();
    assert_eq!(read, ["node.labels.Rack==A", "node.class==server"]);
    contains(&shown(&spec, &known()), &given, "");
}

#[test]
fn a_job_may_say_a_part_of_its_restart_policy() {
    for (policy, attempts) in [
        (Value::Null, None),
        (json!({ "Condition": "on-failure" }), Some(3)),
        (json!({ "Condition": "any", "MaxAttempts": 2 }), Some(2)),
        (json!({ "Condition": "none" }), None),
    ] {
        let template = json!({ "ContainerSpec": { "Image": "db:1" }, "RestartPolicy": policy });
        let given = json!({ "Name": "seed", "Mode": { "ReplicatedJob": {} }, "TaskTemplate": template });
        let (spec, _) = create(&given, &known()).expect("valid");
        assert_eq!(model::validate::validate_service(&spec), []);
        assert_eq!(spec.template.restart.max_attempts, attempts);
        assert_eq!(change(&spec, &given, &known()).expect("valid").0, spec);
    }
}

#[test]
fn an_empty_entry_point_and_a_shell_check_of_several_words_are_taken() {
    let check = json!({ "Test": ["CMD-SHELL", "pg_isready", "-q"] });
    let container = json!({ "Image": "db:1", "Command": [""], "Args": ["run", "it"], "Healthcheck": check });
    let given = json!({ "Name": "db", "TaskTemplate": { "ContainerSpec": container } });
    let (spec, _) = create(&given, &known()).expect("valid");
    assert_eq!(model::validate::validate_service(&spec), []);
    assert_eq!(spec.template.container.command, ["run", "it"]);
    contains(&shown(&spec, &known()), &given, "");
    assert_eq!(change(&spec, &given, &known()).expect("valid").0, spec);
}

#[test]
fn what_has_no_effect_is_named() {
    let said = |container: Value, placement: Value| {
        let template = json!({ "ContainerSpec": container, "Placement": placement });
        create(&json!({ "Name": "web", "TaskTemplate": template }), &known()).expect("valid").1.concat()
    };
    let volume = |label: &str| json!({ "Source": "data", "Target": "/d", "VolumeOptions": { "Labels": { label: "x" } } });
    let options = json!({ "CreateMountpoint": true });
    let bind = json!({ "Type": "bind", "Source": "/srv", "Target": "/s", "BindOptions": options });
    let all = said(json!({ "Mounts": [volume("a"), bind] }), json!({ "Constraints": ["node.role==worker"] }));
    let names = "Labels CreateMountpoint node.role";
    assert!(names.split(' ').all(|name| all.contains(name)), "{all}");

    let zeros = json!({ "CredentialSpec": { "File": "" }, "SELinuxContext": { "Disable": false } });
    let usual = json!({ "Privileges": zeros, "Mounts": [volume("com.docker.stack.namespace")] });
    assert_eq!(said(usual, json!({ "Platforms": [{ "Architecture": "amd64" }] })), "");
}

#[test]
fn value_that_would_be_dropped_is_refused() {
    let mount = |kind: &str, field: &str, value: Value| {
        let source = if kind == "tmpfs" { "" } else { "/d" };
        json!({ "Mounts": [{ "Type": kind, "Source": source, "Target": "/d", field: value }] })
    };
    let driver = json!({ "DriverConfig": { "Options": { "o": "bind,noexec", "device": "/d" } } });
    for (container, field) in [
        (json!({ "Isolation": "hyperv" }), "Isolation"),
        (json!({ "Hosts": ["db:192.0.2.1"] }), "Hosts"),
        (json!({ "Hosts": ["192.0.2.1 db", "192.0.2.2 db"] }), "Hosts"),
        (json!({ "OomScoreAdj": -500 }), "OomScoreAdj"),
        (json!({ "ReadonlyRootfs": true }), "ReadonlyRootfs"),
        (mount("bind", "Read_only", json!(true)), "Read_only"),
        (mount("bind", "BindOptions", json!({ "NonRecursive": true })), "NonRecursive"),
        (mount("bind", "BindOptions", json!({ "ReadOnlyForceRecursive": true })), "ReadOnlyForceRecursive"),
        (mount("bind", "VolumeOptions", json!({ "Subpath": "a" })), "VolumeOptions"),
        (mount("volume", "VolumeOptions", json!({ "NoCopy": true })), "NoCopy"),
        (mount("volume", "VolumeOptions", driver), "DriverConfig.Options"),
        (mount("tmpfs", "TmpfsOptions", json!({ "Options": [["exec"]] })), "TmpfsOptions.Options"),
    ] {
        let given = json!({ "Name": "web", "TaskTemplate": { "ContainerSpec": container } });
        let problems = create(&given, &known()).expect_err(field).problems;
        assert!(matches!(&problems[..], [only] if only.path.ends_with(field)), "{field}: {problems:?}");
    }
    assert!(create(&with_ports(json!([{ "TargetPort": 80, "HostIp": "127.0.0.1" }])), &known()).is_err());
}

#[test]
fn platforms_are_read_as_nodes_call_them() {
    let of = |all: Value| architectures(&json!({ "TaskTemplate": { "Placement": { "Platforms": all } } }));
    assert_eq!(of(json!([{ "Architecture": "amd64" }])).expect("one"), ["x86_64"]);
    assert_eq!(of(json!([{ "Architecture": "amd64" }, { "OS": "linux" }])), None);
    assert_eq!(of(json!([])), None);
}

#[test]
fn docker_java_meets_no_empty_groups_and_leaves_no_label() {
    let mut given = shown(&ours(), &known());
    assert_eq!(given["TaskTemplate"]["ContainerSpec"].get("Groups"), None);
    given["Mode"]["mode"] = "REPLICATED".into();
    let (spec, _) = create(&given, &known()).expect("it was shown");
    assert!(spec.labels.values().all(|label| !label.contains("REPLICATED")), "{:?}", spec.labels);
}
