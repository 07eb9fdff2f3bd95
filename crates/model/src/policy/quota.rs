//! Quotas: how much all services of a policy may have together. Judged by the leader before a change is proposed, and never when an
//! entry is applied. What is there goes on, and may become less.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use super::{
    Policy,
    admit::{Breach, Judge, at_most},
};
use crate::{
    node::counted::is_device,
    service::{Mode, ServiceSpec, UpdateOrder, container::ContainerSpec},
    validate::service::spec_bytes,
};

/// Of all services that a policy is about, with its crons; 0 = no quota.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Quota {
    /// Services, jobs and crons.
    #[serde(skip_serializing_if = "is_zero")]
    pub services: u64,
    /// Containers that run at a time, with those that updates start first.
    #[serde(skip_serializing_if = "is_zero")]
    pub replicas: u64,
    /// Bytes of their memory limits or reservations, the higher one; a service that declares neither counts as nothing.
    #[serde(skip_serializing_if = "is_zero")]
    pub memory: u64,
    /// GPUs and other devices that managers choose.
    #[serde(skip_serializing_if = "is_zero")]
    pub devices: u64,
    /// Connections to databases, as services declare them.
    #[serde(skip_serializing_if = "is_zero")]
    pub connections: u64,
    /// Bytes of text in their declarations, which every manager keeps.
    #[serde(skip_serializing_if = "is_zero")]
    pub state: u64,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "the form that serde asks for")]
fn is_zero(number: &u64) -> bool {
    *number == 0
}

impl Quota {
    /// What one service has; a global one has a replica on each of so many nodes.
    fn used_by(spec: &ServiceSpec, nodes: u64) -> Self {
        let replicas = at_most(spec).unwrap_or(nodes);
        // Unless told otherwise, an update stops a replica first where there is no spare device.
        let with_devices = match (spec.update.order, spec.mode) {
            (UpdateOrder::Auto, Mode::Replicated(declared)) => replicas.min(declared.into()),
            _ => replicas,
        };
        Self {
            services: 1,
            replicas,
            memory: replicas.saturating_mul(spec.template.container.resources.memory()),
            devices: with_devices.saturating_mul(devices(&spec.template.container)),
            connections: replicas.saturating_mul(spec.connections.into()),
            state: spec_bytes(spec) as u64,
        }
    }

    /// Each with its rule, where in a declaration it comes from, and its unit.
    fn fields(self) -> [(&'static str, &'static str, &'static str, u64); 6] {
        [
            ("quota.services", "name", "services", self.services),
            ("quota.replicas", "mode", "replicas", self.replicas),
            ("quota.memory", "template.container.resources", "bytes of memory", self.memory),
            ("quota.devices", "template.container.counted", "devices", self.devices),
            ("quota.connections", "connections", "connections", self.connections),
            ("quota.state", "template", "bytes of declarations", self.state),
        ]
    }
}

/// A declaration that changes: what there is, and what comes in its place.
pub type Change<'a> = (Option<&'a ServiceSpec>, &'a ServiceSpec);

/// Whether one declaration takes more replicas, memory, devices or connections than another.
pub fn uses_more(one: &ServiceSpec, other: &ServiceSpec, nodes: u64) -> bool {
    let [one, other] = [one, other].map(|spec| Quota { state: 0, ..Quota::used_by(spec, nodes) }.fields());
    one.into_iter().zip(other).any(|((.., one), (.., other))| one > other)
}

/// `spec` with the most memory and devices that it or one of `others` gives a replica; `None` if
/// none of them gives more.
pub fn with_largest<'a>(
    spec: &ServiceSpec,
    others: impl Iterator<Item = &'a ContainerSpec>,
) -> Option<ServiceSpec> {
    let mut largest = Cow::Borrowed(spec);
    for other in others {
        if other.resources.memory() > largest.template.container.resources.memory() {
            largest.to_mut().template.container.resources.memory_limit = other.resources.memory();
        }
        if devices(other) > devices(&largest.template.container) {
            largest.to_mut().template.container.counted.clone_from(&other.counted);
        }
    }
    matches!(largest, Cow::Owned(_)).then(|| largest.into_owned())
}

/// Of one replica.
fn devices(container: &ContainerSpec) -> u64 {
    container.counted.iter().filter(|(name, _)| is_device(name)).map(|(_, count)| u64::from(*count)).sum()
}

/// What quotas have against changes that come together, beside all other declarations.
pub fn judge(
    policies: &[Policy],
    changes: &[Change<'_>],
    others: &[&ServiceSpec],
    nodes: u64,
) -> Vec<Breach> {
    let Some((_, first)) = changes.first() else { return Vec::new() };
    let mut judge = Judge::new(None, first, policies);
    for policy in policies.iter().filter(|policy| policy.spec.quota != Quota::default()) {
        let covers = |spec: &&ServiceSpec| policy.spec.services.covers(spec);
        let sum = |specs: &mut dyn Iterator<Item = &ServiceSpec>| {
            let used = specs.map(|spec| Quota::used_by(spec, nodes).fields().map(|(.., used)| used));
            used.fold([0; 6], |sum: [u64; 6], used| std::array::from_fn(|n| sum[n].saturating_add(used[n])))
        };
        let rest = sum(&mut others.iter().copied().filter(covers));
        let before = sum(&mut changes.iter().filter_map(|(old, _)| *old).filter(covers));
        let after = sum(&mut changes.iter().map(|(_, new)| *new).filter(covers));
        for (n, (rule, path, what, most)) in policy.spec.quota.fields().into_iter().enumerate() {
            let total = rest[n].saturating_add(after[n]);
            if most > 0 && total > most && after[n] > before[n] {
                let mut message =
                    format!("all together would have {total} {what}; at most {most} are allowed");
                let starts_first =
                    changes.iter().any(|(_, new)| covers(new) && new.order_at_any_scale().start_first);
                if starts_first && rule == "quota.replicas" {
                    message.push_str("; those count that updates start first (--update-order)");
                }
                judge.asks(rule, policy, path, message);
            }
        }
    }
    judge.breaches
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        access::identity::Identity,
        id::Generation,
        policy::{PolicySpec, Selector},
        status::ReasonCode,
        time::ClusterTime,
    };

    fn service(name: &str, replicas: u32) -> ServiceSpec {
        let mut spec = ServiceSpec { name: name.into(), ..ServiceSpec::default() };
        spec.mode = Mode::Replicated(replicas);
        spec.template.container.resources.memory_limit = 100;
        spec.update.order = UpdateOrder::StopFirst;
        spec
    }

    fn refused(quota: Quota, old: Option<&ServiceSpec>, new: &ServiceSpec) -> Vec<String> {
        let services = Selector { names: vec!["mx-*".into()], ..Selector::default() };
        let spec = PolicySpec { name: "mx".into(), services, quota, ..PolicySpec::default() };
        let policy = Policy { spec, generation: Generation(1), by: Identity::Anonymous, set: ClusterTime(0) };
        let others = [service("mx-web", 4), service("shop", 50)];
        let found = judge(&[policy], &[(old, new)], &others.each_ref(), 3);
        assert!(
            found.iter().all(|breach| breach.problem().message.is(ReasonCode::QuotaExceeded)),
            "{found:?}"
        );
        found.into_iter().map(|breach| format!("{}: {}", breach.rule, breach.message)).collect()
    }

    #[test]
    fn quota_of_one_device_is_enough_for_one_replica() {
        let mut scan = service("mx-scan", 1);
        scan.template.container.counted.insert("site.example/camera".into(), 1);
        let one = Quota { devices: 1, ..Quota::default() };
        for (order, refusals) in [(UpdateOrder::Auto, 0), (UpdateOrder::StartFirst, 1)] {
            scan.update.order = order;
            assert_eq!(refused(one, None, &scan).len(), refusals, "{order:?}");
        }
    }

    #[test]
    fn all_services_of_a_policy_count_together_and_what_is_there_may_become_less() {
        let quota = Quota { replicas: 6, memory: 600, services: 2, ..Quota::default() };
        assert_eq!(refused(quota, None, &service("mx-db", 2)), [""; 0]);
        assert_eq!(
            refused(quota, None, &service("mx-db", 3)),
            [
                "quota.replicas: all together would have 7 replicas; at most 6 are allowed",
                "quota.memory: all together would have 700 bytes of memory; at most 600 are allowed"
            ]
        );
        assert_eq!(refused(quota, None, &service("other", 99)), [""; 0]);
        assert_eq!(refused(quota, Some(&service("mx-db", 9)), &service("mx-db", 8)), [""; 0]);
        let one = Quota { services: 1, ..Quota::default() };
        assert_eq!(refused(one, None, &service("mx-db", 1)).len(), 1);
        assert_eq!(refused(one, Some(&service("mx-db", 1)), &service("mx-db", 2)), [""; 0]);
    }
}
