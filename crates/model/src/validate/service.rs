//! A service's declaration.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use super::{
    container::{container, container_bytes, words},
    job::job,
    placement::placement,
    probe::restarted,
    traffic::{ports, ports_bytes},
};
use crate::service::container::{Mount, MountSource};
use crate::{
    id::Reference,
    problems::{Problem, Problems, labels},
    service::{
        CanaryPolicy, Failover, FailoverTo, FailureAction, MAX_HISTORY, Mode, RestartPolicy, RollbackPolicy,
        ServiceSpec, Share, UpdatePolicy, autoscale::Autoscale, hook::Hook,
    },
    text::{absolute_path, address, object_name, quote},
    traffic::external::address_of,
    volume::MAX_HOOK,
};

/// Replicas of one service: what one plan of the managers places in one go.
pub const MAX_REPLICAS: u32 = 10_000;
/// All texts of one declaration together. It lies in one log entry, in the snapshot twice, and in every assignment.
pub const MAX_SPEC_BYTES: usize = 64 << 10;
/// A month: longer than any repair of a node.
const MAX_LOST_AFTER: std::time::Duration = std::time::Duration::from_hours(720);
/// Services that one service needs.
const MAX_NEEDS: usize = 32;
/// Other names of a service in one network.
const MAX_ALIASES: usize = 32;
/// External volumes of one service.
const MAX_EXTERNAL_VOLUMES: usize = 64;
/// Services scaled by one request.
const MAX_SCALES: usize = 1_000;
/// A hook that fails more often than this does not succeed by itself.
const MAX_HOOK_RETRIES: u32 = 10;
/// A pause or a window longer than this is a slip of the pen: nobody watches a rollout for days.
const DAY: Duration = Duration::from_secs(24 * 3600);
/// A crash loop that pauses longer than this looks like a service that is off.
const MAX_BACKOFF: Duration = Duration::from_secs(3600);

/// All that is wrong with a declaration; empty when it is valid.
pub fn validate_service(spec: &ServiceSpec) -> Vec<Problem> {
    let mut problems = Problems::default();
    problems.judge("name", object_name(&spec.name));
    labels(&mut problems, "labels", &spec.labels);
    if let Mode::Replicated(count) = spec.mode {
        replicas(&mut problems, "mode.replicated", count);
    }
    container(&mut problems, "template.container", &spec.template.container, &spec.name);
    placement(&mut problems, "template.placement", &spec.template.placement);
    restart(&mut problems, "template.restart", &spec.template.restart);
    restarted(&mut problems, &spec.template.container, &spec.template.restart);
    update(&mut problems, "update", &spec.update);
    if let Some(policy) = &spec.update.rollback {
        rollback(&mut problems, policy);
    }
    if let Some(name) = &spec.pull_secret {
        problems.judge("pull_secret", crate::text::item_name(name));
    }
    if let Some(policy) = &spec.autoscale {
        autoscale(&mut problems, spec, policy);
    }
    problems.at_most(spec.new_directories.len(), MAX_EXTERNAL_VOLUMES, "new_directories", "directories");
    spec.new_directories.iter().for_each(|path| problems.judge("new_directories", absolute_path(path)));
    ports(&mut problems, "ports", &spec.ports, &spec.template.container.ports);
    problems.ensure(!spec.template.container.security.network_host || spec.ports.is_empty(), "ports", || {
        "a container on its node's network has no address that routers could reach; leave out one of the two".into()
    });
    problems.ensure(spec.lost_after.is_none_or(|time| time <= MAX_LOST_AFTER), "lost_after", || {
        "must be at most 720h".into()
    });
    problems.at_most(spec.needs.len(), MAX_NEEDS, "needs", "services");
    for (index, name) in spec.needs.iter().enumerate() {
        problems
            .judge(format!("needs[{index}]"), address_of(name).map_or_else(|| object_name(name), address));
    }
    problems.at_most(spec.restart_with.len(), MAX_NEEDS, "restart_with", "services");
    for (index, name) in spec.restart_with.iter().enumerate() {
        problems.ensure(spec.needs.contains(name), format!("restart_with[{index}]"), || {
            format!("{} is not among the services in needs", quote(name))
        });
    }
    for (network, names) in &spec.aliases {
        let path = format!("aliases.{network}");
        problems.at_most(names.len(), MAX_ALIASES, &path, "names");
        names.iter().for_each(|name| problems.judge(&path, object_name(name)));
        problems.ensure(spec.template.container.networks.contains(network), &path, || {
            format!("the service is not in network {}", quote(network))
        });
    }
    problems.at_most(spec.external_volumes.len(), MAX_EXTERNAL_VOLUMES, "external_volumes", "volumes");
    if let Some(policy) = &spec.job {
        job(&mut problems, spec, policy);
    }
    if let Some(policy) = &spec.failover {
        failover(&mut problems, spec, policy);
    }
    let bytes = spec_bytes(spec);
    problems.ensure(bytes <= MAX_SPEC_BYTES, "", || {
        format!("the declaration has {bytes} bytes of text; at most {MAX_SPEC_BYTES} are allowed: mount large files instead")
    });
    problems.0
}

fn rollback(problems: &mut Problems, policy: &RollbackPolicy) {
    let (path, times) = ("update.rollback", [("delay", policy.delay), ("monitor", policy.monitor)]);
    at_most(problems, path, &times.map(|(name, time)| (name, time.unwrap_or_default(), DAY)));
    let is_count = policy.parallelism.is_none_or(|count| (1..=MAX_REPLICAS).contains(&count));
    problems.ensure(is_count, format!("{path}.parallelism"), || format!("write 1 to {MAX_REPLICAS}"));
    let is_action =
        matches!(policy.failure_action, None | Some(FailureAction::Pause | FailureAction::Continue));
    problems.ensure(is_action, format!("{path}.failure_action"), || "write pause or continue".into());
}

fn autoscale(problems: &mut Problems, spec: &ServiceSpec, policy: &Autoscale) {
    let container = &spec.template.container;
    let is_replicated = spec.mode != Mode::Global && spec.job.is_none();
    problems.ensure(is_replicated, "autoscale", || "only a replicated service can be scaled".into());
    problems.ensure(policy.min >= 1, "autoscale.min", || {
        "write at least 1; a service without replicas has no load".into()
    });
    problems.ensure((policy.min..=MAX_REPLICAS).contains(&policy.max), "autoscale.max", || {
        format!("write the most replicas, from min ({}) to {MAX_REPLICAS}", policy.min)
    });
    problems.ensure(policy.cpu_percent > 0 || policy.requests > 0, "autoscale", || {
        "a target is needed, such as cpu=70% or requests=20".into()
    });
    let has_traffic = spec.ports.iter().any(|port| port.protocol.is_tcp()) || !container.networks.is_empty();
    problems.ensure(policy.requests == 0 || has_traffic, "autoscale.requests", || {
        "requests are counted at published TCP ports and in networks, and the service has neither".into()
    });
    let has_one_writer = spec.failover.is_some()
        || (container.has_exclusive_volume() && spec.template.placement.max_per_node != 1);
    problems.ensure(policy.max <= 1 || !has_one_writer, "autoscale.max", || {
        "only one replica may write to the service's volume".into()
    });
    // The first step up would free the replica from the node with its data.
    let is_local = |mount: &Mount| {
        !mount.cache
            && !mount.shared
            && (mount.writable_path().is_some() || mount.source == MountSource::Anonymous)
    };
    let has_only_copy = policy.min <= 1 && !spec.movable && container.mounts.iter().any(is_local);
    problems.ensure(policy.max <= 1 || !has_only_copy, "autoscale.min", || {
        "a single replica keeps its data on its node, and further replicas would start without that data; if each replica may have its own, write min=2 or declare the service movable".into()
    });
    at_most(problems, "autoscale", &[("down_after", policy.down_after, DAY)]);
}

/// What is restored elsewhere is one volume of one replica, which surely runs nowhere else.
fn failover(problems: &mut Problems, spec: &ServiceSpec, policy: &Failover) {
    at_most(problems, "failover", &[("after", policy.after, 30 * DAY)]);
    let container = &spec.template.container;
    problems.ensure(container.lease.is_some(), "failover", || {
        "a node that is cut off would run its container on beside the new one: declare a lease as well, such as --lease 30s".into()
    });
    let volumes = container.volumes().collect::<BTreeSet<_>>().len();
    problems.ensure(volumes == 1, "failover", || {
        format!(
            "it replaces the data of one volume, and this service mounts {volumes} named volumes with data"
        )
    });
    let is_one = matches!(spec.mode, Mode::Replicated(0 | 1)) && spec.job.is_none();
    problems.ensure(is_one, "failover", || Failover::NEEDS_ONE_REPLICA.into());
    let peer = match (policy.to.of_peer(), &*policy.peer) {
        (None, "") => Ok(()),
        (None, _) => Err("a failover to a backup has no peer".into()),
        (Some(_), peer) if peer.is_empty() || peer == spec.name => {
            Err("name the other service of the pair: --failover-peer SERVICE".into())
        }
        (Some(_), peer) => object_name(peer),
    };
    problems.judge("failover.peer", peer);
    if policy.to != FailoverTo::Primary {
        problems
            .ensure(policy.hook.is_empty(), "failover.hook", || "it is the secondary that has a hook".into());
    } else if policy.hook.is_empty() {
        problems
            .judge("failover.hook", Err("say what finds its data complete: --failover-hook COMMAND".into()));
    } else {
        problems.line("failover.hook", &policy.hook, MAX_HOOK);
    }
}

/// Bytes of text in a declaration.
pub fn spec_bytes(spec: &ServiceSpec) -> usize {
    spec.name.len()
        + labels_bytes(&spec.labels)
        + container_bytes(&spec.template.container)
        + ports_bytes(&spec.ports)
        + spec.maintenance_page.len()
        + spec.new_directories.iter().map(String::len).sum::<usize>()
        + spec.update.pre_deploy.iter().flat_map(|hook| &hook.command).map(String::len).sum::<usize>()
}

/// All that is wrong with new replica counts.
pub fn validate_scale(scales: &[(Reference, u32)]) -> Vec<Problem> {
    let mut problems = Problems::default();
    problems.ensure(!scales.is_empty(), "", || "name a service and its replicas, such as web=3".into());
    problems.at_most(scales.len(), MAX_SCALES, "", "services in one request");
    let mut seen = BTreeSet::new();
    for (service, count) in scales {
        replicas(&mut problems, service, *count);
        problems.ensure(seen.insert(service), service, || format!("{} occurs twice", quote(service)));
    }
    problems.0
}

fn replicas(problems: &mut Problems, path: impl std::fmt::Display, count: u32) {
    problems.ensure(count <= MAX_REPLICAS, path, || {
        format!("{count} replicas; a service has at most {MAX_REPLICAS}")
    });
}

fn restart(problems: &mut Problems, path: &str, policy: &RestartPolicy) {
    let spans = [("delay", policy.delay, MAX_BACKOFF), ("max_delay", policy.max_delay, MAX_BACKOFF)];
    at_most(problems, path, &spans);
    at_most(
        problems,
        path,
        &[("window", policy.window, 30 * DAY), ("stable_after", policy.stable_after, DAY)],
    );
    problems.ensure(policy.delay <= policy.max_delay, format!("{path}.delay"), || {
        format!(
            "{:?} is longer than max_delay, {:?}, the cap that it grows to",
            policy.delay, policy.max_delay
        )
    });
    problems.ensure(policy.max_attempts != Some(0), format!("{path}.max_attempts"), || {
        "0 restarts; write condition: none instead, or leave it out to never give up".into()
    });
}

fn update(problems: &mut Problems, path: &str, policy: &UpdatePolicy) {
    problems.ensure((1..=MAX_REPLICAS).contains(&policy.parallelism), format!("{path}.parallelism"), || {
        format!("{}; write 1 to {MAX_REPLICAS} slots replaced at a time", policy.parallelism)
    });
    let deadline = policy.progress_deadline;
    at_most(
        problems,
        path,
        &[
            ("delay", policy.delay, DAY),
            ("monitor", policy.monitor, DAY),
            ("progress_deadline", deadline, DAY),
            ("standby", policy.standby_time(), DAY),
        ],
    );
    problems.ensure(deadline >= Duration::from_secs(1), format!("{path}.progress_deadline"), || {
        format!("{deadline:?}; no replica becomes healthy in less than a second")
    });
    if let Some(whole) = policy.deadline {
        at_most(problems, path, &[("deadline", whole, 7 * DAY)]);
        problems.ensure(whole >= deadline, format!("{path}.deadline"), || {
            format!("{whole:?} is shorter than progress_deadline, {deadline:?}, which one replica may take")
        });
    }
    if let Some(policy) = &policy.canary {
        canary(problems, &format!("{path}.canary"), policy);
    }
    problems.ensure(matches!(policy.max_errors, Share::Percent(_)), format!("{path}.max_errors"), || {
        format!(
            "{}; write a part of the requests, such as 25%; 100% = whatever routers see",
            policy.max_errors
        )
    });
    if let Some(declared) = &policy.pre_deploy {
        hook(problems, &format!("{path}.pre_deploy"), declared);
    }
    problems.ensure((1..=MAX_HISTORY).contains(&policy.history), format!("{path}.history"), || {
        format!("{} releases; 1 to {MAX_HISTORY} can be kept", policy.history)
    });
}

fn hook(problems: &mut Problems, path: &str, hook: &Hook) {
    let command = format!("{path}.command");
    problems.ensure(!hook.command.is_empty(), &command, || "the hook has no command".into());
    words(problems, &command, &hook.command);
    at_most(problems, path, &[("timeout", hook.timeout, DAY)]);
    problems.ensure(hook.timeout >= Duration::from_secs(1), format!("{path}.timeout"), || {
        format!("{:?}; no container ends in less than a second", hook.timeout)
    });
    problems.ensure(hook.retries <= MAX_HOOK_RETRIES, format!("{path}.retries"), || {
        format!("{}; write at most {MAX_HOOK_RETRIES}", hook.retries)
    });
}

/// A first part of a rollout.
pub(super) fn canary(problems: &mut Problems, path: &str, policy: &CanaryPolicy) {
    at_most(problems, path, &[("soak", policy.soak, 7 * DAY)]);
    let some = !matches!(policy.replicas, Share::Count(0) | Share::Percent(0));
    problems.ensure(some, format!("{path}.replicas"), || {
        "0 canaries; write 1 or more, a part such as 10%, or leave it out".into()
    });
}

/// Durations within their bounds.
pub(super) fn at_most(problems: &mut Problems, path: &str, spans: &[(&str, Duration, Duration)]) {
    for (name, span, bound) in spans {
        problems.ensure(span <= bound, format!("{path}.{name}"), || {
            format!("{span:?} is longer than the {bound:?} that are allowed")
        });
    }
}

pub(super) fn labels_bytes(labels: &BTreeMap<String, String>) -> usize {
    labels.iter().map(|(key, value)| key.len() + value.len()).sum()
}
