//! A declaration as Docker has it. Zeros are said: tools compare them with their own.

use std::{collections::BTreeMap, time::Duration};

use model::service::RollbackPolicy;
use model::{
    service::{
        FailureAction, Mode, RestartCondition, ServiceSpec, Share, TaskTemplate, UpdateOrder, UpdatePolicy,
        container::{ContainerSpec, Mount, MountSource, PortSpec, Protocol, Tmpfs},
        item::{FileMount, ItemKind},
        security::Security,
    },
    traffic::route::IngressPort,
};
use serde_json::{Value, json};

use super::{Known, labels};
use crate::docker::item_id;

/// How many slots an update replaces at once where Docker says 0, which means all.
pub const ALL_AT_ONCE: u32 = 1_000;

/// The whole declaration.
pub fn spec(spec: &ServiceSpec, known: &Known) -> Value {
    json!({
        "Name": spec.name,
        "Labels": labels(&spec.labels),
        "TaskTemplate": template(spec, &spec.template, known),
        "Mode": mode(spec),
        "UpdateConfig": update(spec), "RollbackConfig": spec.update.rollback.map(|policy| rollback(spec, &policy)),
        "EndpointSpec": { "Mode": "vip", "Ports": published(&spec.ports, &spec.template.container.ports) },
    })
}

fn mode(spec: &ServiceSpec) -> Value {
    match (spec.mode, &spec.job) {
        (Mode::Replicated(replicas), None) => json!({ "Replicated": { "Replicas": replicas } }),
        (Mode::Global, None) => json!({ "Global": {} }),
        (Mode::Replicated(total), Some(job)) => {
            let at_once = if job.concurrency == 0 { total } else { job.concurrency };
            json!({ "ReplicatedJob": { "MaxConcurrent": at_once, "TotalCompletions": total } })
        }
        (Mode::Global, Some(_)) => json!({ "GlobalJob": {} }),
    }
}

fn rollback(spec: &ServiceSpec, policy: &RollbackPolicy) -> Value {
    let failure_action = policy.failure_action.unwrap_or(FailureAction::Pause);
    update(&ServiceSpec {
        update: UpdatePolicy { failure_action, ..policy.over(&spec.update) },
        ..spec.clone()
    })
}

fn update(spec: &ServiceSpec) -> Value {
    let UpdatePolicy { parallelism, delay, monitor, failure_action, max_failures, order, .. } = &spec.update;
    let ratio = match max_failures {
        Share::Percent(percent) => f64::from(*percent) / 100.0,
        Share::Count(count) => f64::from(*count) / f64::from(replicas(spec).max(1)),
    };
    let start_first = match order {
        UpdateOrder::StartFirst => true,
        UpdateOrder::StopFirst => false,
        UpdateOrder::Auto => spec.order().start_first,
    };
    json!({
        "Parallelism": if *parallelism >= ALL_AT_ONCE { 0 } else { *parallelism },
        "Delay": nanos(*delay),
        "FailureAction": match failure_action {
            FailureAction::Pause => "pause",
            FailureAction::Continue => "continue",
            FailureAction::Rollback | FailureAction::Auto => "rollback",
        },
        "Monitor": nanos(*monitor),
        "MaxFailureRatio": ratio,
        "Order": if start_first { "start-first" } else { "stop-first" },
    })
}

fn replicas(spec: &ServiceSpec) -> u32 {
    match spec.mode {
        Mode::Replicated(replicas) => replicas,
        Mode::Global => 1,
    }
}

/// One of a service's templates: that of its newest declaration, or one that tasks still carry.
pub fn template(of: &ServiceSpec, template: &TaskTemplate, known: &Known) -> Value {
    let TaskTemplate { container, placement, restart, force } = template;
    let resources = &container.resources;
    let cores = |millis: u64| millis.saturating_mul(1_000_000);
    let constraints: Vec<String> = placement.constraints.iter().map(ToString::to_string).collect();
    let spread = |attribute| json!({ "Spread": { "SpreadDescriptor": attribute } });
    let preferences: Vec<Value> = placement.spread.iter().map(ToString::to_string).map(spread).collect();
    let mut shown = json!({
        "ContainerSpec": self::container(container),
        "Resources": {
            "Limits": {
                "NanoCPUs": cores(resources.cpu_limit_millis),
                "MemoryBytes": resources.memory_limit,
                "Pids": resources.pids_limit,
            },
            "Reservations": {
                "NanoCPUs": cores(resources.cpu_reserve_millis),
                "MemoryBytes": resources.memory_reserve,
            },
        },
        "RestartPolicy": {
            "Condition": match restart.condition {
                RestartCondition::None => "none",
                RestartCondition::OnFailure => "on-failure",
                RestartCondition::Any => "any",
            },
            "Delay": nanos(restart.delay),
            "MaxAttempts": restart.max_attempts.unwrap_or_default(),
            "Window": nanos(restart.window),
        },
        "Placement": {
            "Constraints": constraints,
            "Preferences": preferences,
            "MaxReplicas": placement.max_per_node,
        },
        "Networks": networks(container, &of.aliases, known),
        "ForceUpdate": force,
        "Runtime": "container",
    });
    if !container.counted.is_empty() {
        let one = |(name, count): (&String, &u32)| json!({ "DiscreteResourceSpec": { "Kind": name, "Value": count } });
        let all: Vec<Value> = container.counted.iter().map(one).collect();
        shown["Resources"]["Reservations"]["GenericResources"] = all.into();
    }
    if let Some(driver) = &container.runtime.log_driver {
        shown["LogDriver"] = json!({ "Name": driver.name, "Options": driver.options });
    }
    shown
}

fn networks(container: &ContainerSpec, aliases: &BTreeMap<String, Vec<String>>, known: &Known) -> Vec<Value> {
    if container.security.network_host {
        return vec![json!({ "Target": "host" })];
    }
    let network = |name: &String| {
        let id = known.network(name).map_or_else(|| name.clone(), |network| network.id.to_string());
        json!({ "Target": id, "Aliases": aliases.get(name).cloned().unwrap_or_default() })
    };
    container.networks.iter().map(network).collect()
}

fn container(container: &ContainerSpec) -> Value {
    let runtime = &container.runtime;
    let mut shown = json!({
        "Image": container.image,
        "Labels": container.labels,
        "Command": container.command,
        "Args": container.args,
        "Env": container.env.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>(),
        "ReadOnly": container.read_only,
        "Init": container.init,
        "TTY": runtime.tty,
        "OpenStdin": runtime.stdin,
        "Mounts": container.mounts.iter().map(mount).collect::<Vec<_>>(),
        "StopGracePeriod": nanos(container.stop_grace()),
        "DNSConfig": {
            "Nameservers": runtime.dns,
            "Search": runtime.dns_search,
            "Options": runtime.dns_options,
        },
        "Hosts": runtime.hosts.iter().map(|(name, address)| format!("{address} {name}")).collect::<Vec<_>>(),
        "Secrets": files(ItemKind::Secret, &container.secrets),
        "Configs": files(ItemKind::Config, &container.configs),
        "Sysctls": runtime.sysctls,
        "Isolation": "default",
        "CapabilityAdd": capabilities(&container.security.cap_add),
        "CapabilityDrop": capabilities(&container.security.cap_drop),
        "OomScoreAdj": runtime.oom_score_adj,
    });
    let texts = [
        ("Hostname", &container.hostname),
        ("Dir", &container.workdir),
        ("User", &container.user),
        ("StopSignal", &container.stop_signal),
    ];
    for (name, text) in texts {
        if let Some(text) = text {
            shown[name] = json!(text);
        }
    }
    // With an empty list docker-java reads no service
    // (`tests/upstream/docker-java-reads-no-groups.sh`).
    if !runtime.groups.is_empty() {
        shown["Groups"] = json!(runtime.groups);
    }
    let limit = |limit: &model::service::container::Ulimit| json!({ "Name": limit.name, "Soft": limit.soft, "Hard": limit.hard });
    shown["Ulimits"] = container.ulimits.iter().map(limit).collect();
    if let Some(check) = &container.healthcheck {
        let mut fields = json!({
            "Test": check.test,
            "Interval": nanos(check.interval),
            "Timeout": nanos(check.timeout),
            "StartPeriod": nanos(check.start_period),
            "StartInterval": nanos(check.start_interval),
            "Retries": check.retries,
        });
        // As Swarm does: Ansible compares the whole of it with what it was given.
        fields.as_object_mut().into_iter().for_each(|fields| fields.retain(|_, value| *value != 0));
        shown["Healthcheck"] = fields;
    }
    let Security { seccomp_unconfined, apparmor_unconfined, .. } = container.security;
    if seccomp_unconfined || apparmor_unconfined {
        shown["Privileges"] = json!({
            "Seccomp": { "Mode": if seccomp_unconfined { "unconfined" } else { "default" } },
            "AppArmor": { "Mode": if apparmor_unconfined { "disabled" } else { "default" } },
        });
    }
    shown
}

fn capabilities(names: &[String]) -> Vec<String> {
    names.iter().map(|name| if name == "ALL" { name.clone() } else { format!("CAP_{name}") }).collect()
}

fn mount(mount: &Mount) -> Value {
    let (kind, source) = match &mount.source {
        MountSource::Bind(path) => ("bind", path.as_str()),
        MountSource::Volume(name) | MountSource::Remote { name, .. } => ("volume", name.as_str()),
        MountSource::Anonymous => ("volume", ""),
        MountSource::Tmpfs(_) => ("tmpfs", ""),
        MountSource::DockerApi => ("bind", MountSource::DOCKER_SOCKET),
    };
    let mut shown = json!({ "Type": kind, "Target": mount.target, "ReadOnly": mount.read_only });
    match &mount.source {
        MountSource::Tmpfs(Tmpfs { size, mode, .. }) => {
            if (*size, *mode) != (0, 0) {
                // Clients fail on a whole list for one number that their type does not hold.
                let size = i64::try_from(*size).unwrap_or(i64::MAX);
                shown["TmpfsOptions"] = json!({ "SizeBytes": size, "Mode": mode });
            }
        }
        MountSource::Remote { driver, options, .. } => {
            shown["Source"] = json!(source);
            shown["VolumeOptions"] = json!({ "DriverConfig": { "Name": driver, "Options": options } });
        }
        MountSource::Bind(_) | MountSource::Volume(_) | MountSource::Anonymous | MountSource::DockerApi => {
            shown["Source"] = json!(source);
        }
    }
    if !mount.subpath.is_empty() {
        shown["VolumeOptions"]["Subpath"] = json!(mount.subpath);
    }
    if !mount.propagation.is_private() {
        shown["BindOptions"] = json!({ "Propagation": mount.propagation });
    }
    shown
}

fn files(kind: ItemKind, mounts: &[FileMount]) -> Vec<Value> {
    let (id, name) = match kind {
        ItemKind::Secret => ("SecretID", "SecretName"),
        ItemKind::Config => ("ConfigID", "ConfigName"),
    };
    let file = |mount: &FileMount| {
        let target = mount.target.clone().unwrap_or_else(|| match kind {
            ItemKind::Secret => mount.name.clone(),
            ItemKind::Config => mount.path(kind),
        });
        let owner = |number: Option<u32>| number.unwrap_or_default().to_string();
        json!({
            "File": { "Name": target, "UID": owner(mount.uid), "GID": owner(mount.gid), "Mode": mount.mode().0 },
            id: item_id(kind, &mount.name, mount.version.unwrap_or(1)),
            name: mount.name,
        })
    };
    mounts.iter().map(file).collect()
}

/// Ports, those of all ingress nodes first.
pub fn published(ingress: &[IngressPort], host: &[PortSpec]) -> Vec<Value> {
    let port = |protocol: Protocol, target: u16, published: u16, mode: &str| {
        // One that nobody chose is no number: Ansible compares it with none.
        let published = (published > 0).then_some(published);
        json!({ "Protocol": protocol, "TargetPort": target, "PublishedPort": published, "PublishMode": mode })
    };
    let ingress = ingress.iter().map(|at| port(at.protocol, at.target, at.published, "ingress"));
    ingress.chain(host.iter().map(|at| port(at.protocol, at.target, at.published, "host"))).collect()
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(i64::MAX as u64)
}
