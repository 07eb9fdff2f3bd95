//! How a release reaches the replicas: the policy that a user declares, and the stored cursor that any leader resumes from.

use std::{fmt, str::FromStr, time::Duration};

use serde::{Deserialize, Serialize};

use crate::{
    service::{
        Mode, ServiceSpec, TemplateVersion,
        container::{ContainerSpec, MountSource},
        hook::Hook,
        task::Task,
    },
    status::{Message, Reason, ReasonCode},
    time::ClusterTime,
};

/// Which replica comes first when one replaces another.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum UpdateOrder {
    /// The old one is stopped, then the new one starts: one replica fewer for the time of a start.
    StopFirst,
    /// The new one is healthy before the old one stops: two containers of one slot meanwhile.
    StartFirst,
    /// Start-first where two containers of one slot can live side by side; see [`ServiceSpec::order`].
    #[default]
    Auto,
}

/// The order that a declaration comes to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Chosen {
    /// The new replica comes first.
    pub start_first: bool,
    /// Why, in words.
    pub why: &'static str,
}

impl Chosen {
    const ANONYMOUS_VOLUME: Self =
        Self { start_first: false, why: "one container at a time writes to the replica's anonymous volume" };
}

impl ServiceSpec {
    /// How long a new replica is watched after it became healthy: where the old one is still there, until requests come to it in full.
    pub fn watched(&self) -> Duration {
        let ramps = self.ports.iter().filter_map(|port| Some(port.http.as_ref()?.slow_start));
        let ramp = ramps.max().filter(|_| self.order().start_first);
        self.update.monitor.max(ramp.unwrap_or_default())
    }

    /// How long a new replica may take to become healthy: the policy's `progress_deadline`. Where
    /// that is the default, no less than the start-up probe or the health check gives its start.
    pub fn healthy_within(&self) -> Duration {
        let (declared, container) = (self.update.progress_deadline, &self.template.container);
        if declared != UpdatePolicy::default().progress_deadline {
            return declared;
        }
        let probed = container.probes.startup.as_ref().map(|_| container.probes.start_deadline());
        let checked = container.healthcheck.as_ref().map(|check| check.start_period);
        declared.max(probed.max(checked).unwrap_or_default())
    }

    /// Whether replicas with this container may stand by once those of this declaration have replaced them: two can live side by side,
    /// and a way back is nothing but another route. Whether the nodes have room is for the managers to see.
    pub fn keeps_standby_of(&self, old: &ContainerSpec) -> bool {
        let new = &self.template.container;
        let migrates = self.update.pre_deploy.as_ref().is_some_and(|hook| hook.migration);
        let side_by_side = self.job.is_none() && self.order().start_first;
        let is_safe = !migrates && old.lease.is_none() && !old.writes_data() && !new.writes_data();
        // A secret changes where the old value is to count no more.
        let same_secrets = old.secrets == new.secrets;
        // What takes a service off a network is to end its access there, and to free the network.
        let keeps_networks = old.networks.iter().all(|name| new.networks.contains(name));
        // Nor could a config be removed that the release gives up.
        let keeps_configs = old.configs.iter().all(|own| new.configs.iter().any(|it| it.name == own.name));
        let has_memory = old.resources.memory() > 0;
        // A GPU is too dear to wait for a rollback.
        let has_devices = !old.counted.is_empty();
        // Out of every route, a replica still does its scheduled work with the old code.
        let is_asked_for = self.update.standby.is_some() || old.on_standby.is_some();
        !self.update.standby_time().is_zero()
            && is_asked_for
            && side_by_side
            && is_safe
            && same_secrets
            && keeps_networks
            && keeps_configs
            && has_memory
            && !has_devices
    }

    /// Which order `auto` comes to, and why. A function of the declaration alone, so that everybody comes to the same.
    ///
    /// Caveat: whether the nodes have room for a second replica is not known here. Where they have not, the managers stop
    /// the old one first, as long as `auto` chose and not the user.
    pub fn order(&self) -> Chosen {
        let (chosen, container) = (self.order_at_any_scale(), &self.template.container);
        if !chosen.start_first || !self.is_single_replica() {
            return chosen;
        }
        if !self.movable && container.mounts.iter().any(|it| it.source == MountSource::Anonymous && !it.cache)
        {
            return Chosen::ANONYMOUS_VOLUME;
        }
        if self.update.order == UpdateOrder::Auto && self.ports.is_empty() && container.ports.is_empty() {
            return Chosen {
                start_first: false,
                why: "a single replica without ports would do its work twice",
            };
        }
        chosen
    }

    /// Whether two replicas of a slot may run side by side on different nodes. That also holds where only a
    /// host port or a maximum per node makes updates stop first.
    pub fn may_overlap_across_nodes(&self) -> bool {
        let container = &self.template.container;
        let has_ports = !self.ports.is_empty() || !container.ports.is_empty();
        let is_stateless =
            container.lease.is_none() && !container.writes_data() && container.security.devices.is_empty();
        self.order().start_first
            || (self.update.order == UpdateOrder::Auto
                && is_stateless
                && (has_ports || !self.is_single_replica()))
    }

    /// The same with what the service's `replicas` have reported: only nodes know an image's volumes.
    pub fn order_with<'t, I: Iterator<Item = &'t Task>>(&self, replicas: impl FnOnce() -> I) -> Chosen {
        let chosen = self.order();
        let has_volume = |task: &Task| task.storage().volumes_of(&self.template.container).next().is_some();
        match chosen.start_first && self.protects_local_data() && replicas().any(has_volume) {
            true => Chosen::ANONYMOUS_VOLUME,
            false => chosen,
        }
    }

    /// The order without the rules for a single replica. Quotas count by this order, so that entries
    /// of existing logs keep their verdict.
    pub(crate) fn order_at_any_scale(&self) -> Chosen {
        let container = &self.template.container;
        let chosen = |start_first, why| Chosen { start_first, why };
        if container.lease.is_some() {
            return chosen(false, "one container at a time has the lease");
        }
        let has_port = container.ports.iter().any(|port| port.published != 0);
        let keeps_node = self.mode == Mode::Global || container.volumes().next().is_some();
        match self.update.order {
            UpdateOrder::StopFirst => return chosen(false, "declared"),
            UpdateOrder::StartFirst if container.has_exclusive_volume() => {
                return chosen(false, "one container at a time writes to its volume");
            }
            UpdateOrder::StartFirst if keeps_node && has_port => {
                return chosen(false, "the new replica needs the old one's node, and its port there");
            }
            UpdateOrder::StartFirst if keeps_node && self.template.placement.max_per_node == 1 => {
                return chosen(false, "the new replica needs the old one's node, which takes only one");
            }
            UpdateOrder::StartFirst => return chosen(true, "declared"),
            UpdateOrder::Auto => {}
        }
        if self.job.is_some() {
            return chosen(false, "a job's slot runs once at a time");
        }
        if self.mode == Mode::Global {
            return chosen(false, "a global service has one replica on a node");
        }
        if has_port {
            return chosen(false, "two replicas cannot have one port of a node");
        }
        if container.writes_data() {
            return chosen(false, "it writes to a mount, which two replicas might do at once");
        }
        if !container.security.devices.is_empty() {
            return chosen(false, "it has a device by its path, which two replicas might use at once");
        }
        if self.template.placement.max_per_node > 0 {
            return chosen(false, "a node has at most so many of its replicas");
        }
        chosen(true, "two replicas of a slot can live side by side")
    }
}

/// What a rollout does when new replicas fail.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum FailureAction {
    /// Stop here and wait for a person.
    Pause,
    /// Go on with the next slot.
    Continue,
    /// Return to the previous template.
    Rollback,
    /// Return to the previous template, but pause if a migration has run or a new replica has changed its data.
    #[default]
    Auto,
}

impl FailureAction {
    /// Whether this is the default, which is not stored.
    pub fn is_auto(&self) -> bool {
        *self == Self::Auto
    }

    /// Whether only a person may take back a release that came with a migration.
    pub fn pauses_after_migration(self) -> bool {
        matches!(self, Self::Pause | Self::Auto)
    }
}

/// A number of replicas, or a part of them: `2` or `10%`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(try_from = "String", into = "String")]
pub enum Share {
    /// So many.
    Count(u32),
    /// So many of a hundred, 0 to 100.
    Percent(u32),
}

impl Default for Share {
    fn default() -> Self {
        Self::Count(0)
    }
}

impl Share {
    /// So many of `total`, rounded down.
    pub fn of(self, total: u32) -> u32 {
        match self {
            Self::Count(count) => count,
            Self::Percent(percent) => (u64::from(total) * u64::from(percent) / 100) as u32,
        }
    }

    /// So many of `total`, rounded up, at least one and at most all.
    pub fn some_of(self, total: u32) -> u32 {
        let some = match self {
            Self::Count(count) => count,
            Self::Percent(percent) => (u64::from(total) * u64::from(percent)).div_ceil(100) as u32,
        };
        some.max(1).min(total)
    }
}

impl fmt::Display for Share {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Count(count) => count.fmt(f),
            Self::Percent(percent) => write!(f, "{percent}%"),
        }
    }
}

impl FromStr for Share {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let number = |digits: &str| {
            let digits = Some(digits).filter(|digits| digits.bytes().all(|byte| byte.is_ascii_digit()));
            digits.and_then(|digits| digits.parse().ok())
        };
        let read = match text.strip_suffix('%') {
            Some(digits) => number(digits).filter(|percent| *percent <= 100).map(Self::Percent),
            None => number(text).map(Self::Count),
        };
        read.ok_or_else(|| format!("\"{text}\" is neither a number of replicas nor a part of them: 2, 10%"))
    }
}

impl TryFrom<String> for Share {
    type Error = String;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl From<Share> for String {
    fn from(share: Share) -> Self {
        share.to_string()
    }
}

/// Who lets a rollout go on after its canaries.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Promotion {
    /// The managers, when the canaries were good for long enough.
    #[default]
    Automatic,
    /// A person: `orchctl deploy promote`.
    Manual,
}

/// A first part of the replicas, watched before the others follow.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct CanaryPolicy {
    /// How many, at least one: as a rule those in the lowest slots.
    pub replicas: Share,
    /// How long all of them must be good in a row.
    pub soak: Duration,
    /// Who decides then.
    pub promotion: Promotion,
}

impl Default for CanaryPolicy {
    fn default() -> Self {
        Self { replicas: Share::Count(1), soak: Duration::ZERO, promotion: Promotion::Automatic }
    }
}

/// How an update of the template replaces the replicas.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct UpdatePolicy {
    /// Slots replaced at the same time, at least 1.
    pub parallelism: u32,
    /// Which comes first.
    pub order: UpdateOrder,
    /// The pause between two batches.
    pub delay: Duration,
    /// How long a new replica is watched after it became healthy before it counts as good.
    pub monitor: Duration,
    /// How long a new replica may take to become healthy.
    pub progress_deadline: Duration,
    /// What happens when more fail than may.
    #[serde(skip_serializing_if = "FailureAction::is_auto")]
    pub failure_action: FailureAction,
    /// So many slots may fail and are given up before that happens.
    pub max_failures: Share,
    /// How long the whole rollout may take; `None` = what the other settings add up to.
    pub deadline: Option<Duration>,
    /// A first part that is watched before the others follow.
    pub canary: Option<CanaryPolicy>,
    /// Releases kept for `service history` and `rollback --to`.
    pub history: u32,
    /// What must succeed before the first replica changes.
    pub pre_deploy: Option<Hook>,
    /// Such a part of a new replica's requests may be seen to fail by routers while it is watched, in percent; 100 = all.
    pub max_errors: Share,
    /// How long the replicas of the release before run on beside the new ones, so that a rollback takes no start; zero = not.
    /// `None` = 10 min if they have an `on_standby` hook, else not.
    /// Only where that is safe; see [`ServiceSpec::keeps_standby_of`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub standby: Option<Duration>,
    /// What differs in a rollback to this declaration.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rollback: Option<RollbackPolicy>,
}

/// How a rollback replaces the replicas. Each field that is `None` is as in the [`UpdatePolicy`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct RollbackPolicy {
    /// Slots replaced at the same time, at least 1.
    pub parallelism: Option<u32>,
    /// Which comes first.
    pub order: Option<UpdateOrder>,
    /// The pause between two batches.
    pub delay: Option<Duration>,
    /// How long a replica is watched after it became healthy.
    pub monitor: Option<Duration>,
    /// `pause` or `continue`.
    pub failure_action: Option<FailureAction>,
    /// So many slots may fail before that happens.
    pub max_failures: Option<Share>,
}

impl RollbackPolicy {
    /// The update policy with these settings in place of its own.
    pub fn over(&self, update: &UpdatePolicy) -> UpdatePolicy {
        UpdatePolicy {
            parallelism: self.parallelism.unwrap_or(update.parallelism),
            order: self.order.unwrap_or(update.order),
            delay: self.delay.unwrap_or(update.delay),
            monitor: self.monitor.unwrap_or(update.monitor),
            failure_action: self.failure_action.unwrap_or(update.failure_action),
            max_failures: self.max_failures.unwrap_or(update.max_failures),
            rollback: None,
            ..update.clone()
        }
    }
}

impl UpdatePolicy {
    /// How long replicas stand by, where they do.
    pub fn standby_time(&self) -> Duration {
        self.standby.unwrap_or(STANDBY)
    }
}

impl Default for UpdatePolicy {
    fn default() -> Self {
        Self {
            parallelism: 1,
            order: UpdateOrder::Auto,
            delay: Duration::ZERO,
            // An image that ends at once is seen before the next replica follows.
            monitor: Duration::from_secs(5),
            progress_deadline: Duration::from_secs(600),
            failure_action: FailureAction::Auto,
            max_failures: Share::Count(0),
            deadline: None,
            canary: None,
            history: 10,
            pre_deploy: None,
            max_errors: Share::Percent(25),
            standby: None,
            rollback: None,
        }
    }
}

/// How long replicas stand by where nothing else is said.
const STANDBY: Duration = Duration::from_secs(600);

/// How far a rollout has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum RolloutState {
    /// Replacing.
    Updating,
    /// Stopped after a failure or on request; waits for `resume`, a new spec or a rollback.
    Paused,
    /// Returning to the previous template.
    RollingBack,
    /// Every slot runs the target.
    Done,
    /// Every slot runs the previous template again.
    RolledBack,
    /// The canaries are good; the others follow when they were so for long enough, or when a person says so.
    AwaitingPromotion,
}

impl RolloutState {
    /// Whether it is neither over nor stopped.
    pub fn is_under_way(self) -> bool {
        match self {
            Self::Updating | Self::RollingBack | Self::AwaitingPromotion => true,
            Self::Paused | Self::Done | Self::RolledBack => false,
        }
    }

    /// Whether the rollout has not come to its end: it is under way or paused.
    pub fn is_open(self) -> bool {
        self.is_under_way() || self == Self::Paused
    }
}

/// The canaries of one rollout.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Canary {
    /// As the service or the deployment declared them.
    pub policy: CanaryPolicy,
    /// The others follow: nothing is held back any more.
    pub promoted: bool,
}

/// The stored cursor of a rollout: any leader resumes from it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Rollout {
    /// What the slots are being moved to.
    pub target: TemplateVersion,
    /// What they came from; `None` for the first template.
    pub from: Option<TemplateVersion>,
    /// Where it stands.
    pub state: RolloutState,
    /// When it began.
    pub started: ClusterTime,
    /// When `state` last changed.
    pub since: ClusterTime,
    /// The earliest time of the next batch (the `delay` between batches).
    pub next_batch_at: ClusterTime,
    /// Why it is paused or was rolled back, in words.
    #[serde(flatten)]
    pub message: Message,
    /// When it fails as a whole. `None` until the managers have computed it: at the start, and anew after a pause.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deadline: Option<ClusterTime>,
    /// When the freeze, restore or migration ends that it waits for: its time counts from then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub counts_from: Option<ClusterTime>,
    /// Its canaries.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub canary: Option<Canary>,
    /// When a person let it go on after a pause: what was late has its whole time again from then on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resumed: Option<ClusterTime>,
    /// While it is paused: what it was doing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paused_from: Option<RolloutState>,
    /// Why no freeze holds it back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub despite_freeze: Option<String>,
    /// The hook that has not succeeded yet; `None` when it has, or when there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hook: Option<Hook>,
    /// Its hook is known not to have begun: it waits for a freeze, another release or a node.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub hook_waits: bool,
}

impl Rollout {
    /// Whether the rollout has ended with replicas that failed.
    pub fn counts_failures(&self) -> bool {
        self.message.parts().iter().any(|part| part.is(ReasonCode::ReplicasFailed))
    }

    /// Whether the rollout has ended without the replicas of nodes that are down or paused.
    pub fn has_skipped(&self) -> bool {
        self.message.parts().iter().any(|part| {
            matches!(
                part.reason(),
                Some(Reason::ReplicasSkipped { .. } | Reason::ReplicasFailed { skipped: 1.., .. })
            )
        })
    }

    /// Whether the rollout is done although replicas failed, as its policy allows.
    pub fn has_gone_past_failures(&self) -> bool {
        self.state == RolloutState::Done && self.message.is(ReasonCode::ReplicasFailed)
    }

    /// The hook that runs now: no replica changes before it has succeeded.
    pub fn awaited_hook(&self) -> Option<&Hook> {
        self.hook.as_ref().filter(|_| self.state == RolloutState::Updating)
    }

    /// When it began, or was last resumed: what failed before does not count any more.
    pub fn begun(&self) -> ClusterTime {
        self.resumed.unwrap_or(self.started).max(self.started)
    }

    /// The canaries that hold the other slots back.
    pub fn holding(&self) -> Option<&CanaryPolicy> {
        self.canary.as_ref().filter(|canary| !canary.promoted).map(|canary| &canary.policy)
    }

    /// Whether slots are kept from the target on purpose: it is paused, or with its canaries.
    pub fn is_held(&self) -> bool {
        self.state == RolloutState::Paused || (self.state.is_under_way() && self.holding().is_some())
    }

    /// Whether it was paused on its way back.
    pub fn is_paused_rollback(&self) -> bool {
        self.paused_from == Some(RolloutState::RollingBack)
    }

    /// Whether it is on its way forward, paused or not, and may still be taken back.
    pub fn is_unfinished(&self) -> bool {
        match self.state {
            RolloutState::Updating | RolloutState::AwaitingPromotion => true,
            RolloutState::Paused => !self.is_paused_rollback(),
            RolloutState::RollingBack | RolloutState::Done | RolloutState::RolledBack => false,
        }
    }
}

/// What a person does to a rollout.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RolloutStep {
    /// Stop here; every slot keeps what it runs.
    Pause,
    /// Go on after a pause.
    Resume,
    /// Return to the release before it.
    Abort,
    /// The canaries are good: the others follow.
    Promote,
    /// Nothing leads back from here any more: secrets, configs and networks that only a way back needs can be removed.
    Settle,
}

display_as_stored!(RolloutStep);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        service::{
            container::{Mount, PortSpec},
            probe::{Check, Diagnosis, DiagnosisBy, Probe},
        },
        traffic::route::IngressPort,
    };

    fn replicated() -> ServiceSpec {
        ServiceSpec { mode: Mode::Replicated(2), ..ServiceSpec::default() }
    }

    fn standing_by() -> ServiceSpec {
        ServiceSpec {
            update: UpdatePolicy { standby: Some(STANDBY), ..UpdatePolicy::default() },
            ..replicated()
        }
    }

    #[test]
    fn a_single_replica_stops_first_without_ports_or_with_an_anonymous_volume() {
        let mut spec = ServiceSpec::default();
        assert!(!spec.order().start_first);
        spec.ports.push(IngressPort {
            published: 80,
            target: 80,
            http: None,
            proxy_protocol: false,
            ..IngressPort::default()
        });
        assert!(spec.order().start_first);
        let (source, target) = (MountSource::Anonymous, "/data".into());
        spec.template.container.mounts.push(Mount {
            source,
            target,
            read_only: false,
            cache: false,
            shared: false,
            subpath: String::new(),
            propagation: Default::default(),
        });
        assert!(!spec.order().start_first);
        assert!(ServiceSpec { movable: true, ..spec.clone() }.order().start_first);
        assert!(ServiceSpec { mode: Mode::Replicated(2), ..spec }.order().start_first);
    }

    #[test]
    fn a_share_reads_back_and_rounds_to_the_safe_side() {
        for text in ["0", "2", "10%", "100%"] {
            assert_eq!(text.parse::<Share>().expect("a share").to_string(), text);
        }
        for text in ["", "%", "101%", "-1", "+1", "1.5", "2 %"] {
            assert!(text.parse::<Share>().is_err(), "{text}");
        }
        assert_eq!((Share::Percent(10).of(19), Share::Percent(10).some_of(19)), (1, 2));
        assert_eq!((Share::Percent(0).some_of(3), Share::Count(9).some_of(3)), (1, 3));
        assert_eq!(Share::Count(1).some_of(0), 0);
    }

    #[test]
    fn a_replica_stands_by_only_on_request() {
        let keeps = |change: fn(&mut ServiceSpec)| {
            let mut spec = replicated();
            spec.template.container.resources.memory_limit = 1 << 30;
            spec.template.container.probes.liveness = Some(Probe::of(Check::Tcp(80)));
            change(&mut spec);
            spec.keeps_standby_of(&spec.template.container)
        };
        assert!(!keeps(|_| {}));
        assert!(!keeps(|spec| spec.ports.push(IngressPort {
            published: 80,
            target: 80,
            http: None,
            proxy_protocol: false,
            ..IngressPort::default()
        })));
        assert!(keeps(|spec| spec.update.standby = Some(STANDBY)));
        assert!(keeps(|spec| {
            let by = DiagnosisBy::Exec(vec!["pause".into()]);
            spec.template.container.on_standby = Some(Diagnosis { by, within: Duration::ZERO });
        }));
    }

    #[test]
    fn replicas_stand_by_only_where_that_is_safe() {
        let old = || {
            let mut container = ContainerSpec::default();
            container.resources.memory_limit = 1 << 30;
            container.probes.readiness = Some(Probe::of(Check::Tcp(80)));
            container
        };
        let keeps = |change: fn(&mut ServiceSpec)| {
            let mut next = standing_by();
            next.template.container = old();
            change(&mut next);
            next.keeps_standby_of(&old())
        };
        assert!(keeps(|_| {}));
        assert!(keeps(|next| next.template.container.resources.memory_limit = 0));
        assert!(!standing_by().keeps_standby_of(&ContainerSpec::default()), "nobody said how much it needs");
        assert!(!keeps(|next| next.update.standby = Some(Duration::ZERO)));
        assert!(!keeps(|next| next.update.order = UpdateOrder::StopFirst));
        assert!(!keeps(|next| next
            .template
            .container
            .secrets
            .push(crate::service::item::FileMount::default())));
        let mut joined = standing_by();
        joined.template.container = ContainerSpec { networks: vec!["db".into()], ..old() };
        assert!(joined.keeps_standby_of(&old()) && joined.keeps_standby_of(&joined.template.container));
        assert!(!standing_by().keeps_standby_of(&joined.template.container), "it left a network");
        let with_config = |name: &str, version| {
            let mount = crate::service::item::FileMount { name: name.into(), version, ..Default::default() };
            ContainerSpec { configs: vec![mount], ..old() }
        };
        let mut configured = standing_by();
        configured.template.container = with_config("site", Some(2));
        assert!(configured.keeps_standby_of(&with_config("site", Some(1))));
        assert!(!configured.keeps_standby_of(&with_config("other", Some(1))), "it gave up a config");
        let migrates = |next: &mut ServiceSpec| {
            next.update.pre_deploy = Some(Hook { migration: true, ..Hook::default() });
        };
        assert!(!keeps(migrates));
        assert!(!keeps(|next| {
            next.update.order = UpdateOrder::StartFirst;
            let source = MountSource::Volume("data".into());
            let mount = Mount {
                source,
                target: "/data".into(),
                read_only: false,
                cache: false,
                shared: false,
                subpath: String::new(),
                propagation: Default::default(),
            };
            next.template.container.mounts.push(mount);
        }));
    }

    #[test]
    fn auto_starts_first_only_where_two_replicas_can_live_side_by_side() {
        let plain = replicated();
        assert!(plain.order().start_first);
        let changed = |change: fn(&mut ServiceSpec)| {
            let mut spec = replicated();
            change(&mut spec);
            spec.order().start_first
        };
        assert!(!changed(|spec| spec.mode = Mode::Global));
        assert!(!changed(|spec| {
            spec.template.container.security.devices.push(crate::service::security::Device::default());
        }));
        assert!(!changed(|spec| spec.template.placement.max_per_node = 1));
        assert!(!changed(|spec| spec.update.order = UpdateOrder::StopFirst));
        let mount = |read_only| Mount {
            source: MountSource::Volume("data".into()),
            target: "/data".into(),
            read_only,
            cache: false,
            shared: false,
            subpath: String::new(),
            propagation: Default::default(),
        };
        let with = |mount| {
            let mut spec = replicated();
            spec.template.container.mounts.push(mount);
            spec.order().start_first
        };
        assert!(!with(mount(false)));
        assert!(with(mount(true)));
        let port = |published| {
            let mut spec = replicated();
            let port = PortSpec { target: 80, published, protocol: Default::default(), address: None };
            spec.template.container.ports.push(port);
            spec.order().start_first
        };
        assert!(!port(8080) && port(0));
    }
}
