//! Services: what a user declares, and what the cluster keeps about it.

pub mod autoscale;
pub mod container;
pub mod cron;
pub mod hook;
pub mod item;
pub mod job;
pub mod placement;
pub mod probe;
pub mod release;
pub mod rollout;
pub mod runtime;
pub mod security;
pub mod storage;
pub mod task;
pub mod template;

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use serde::{Deserialize, Serialize};

use crate::{
    id::{Generation, NodeId, ServiceId},
    service::{
        autoscale::{Autoscale, ScalingStep},
        container::ContainerSpec,
        hook::Hook,
        job::{JobPolicy, JobStatus},
        placement::Placement,
    },
    time::ClusterTime,
    traffic::route::IngressPort,
};

pub use crate::service::{
    release::{MAX_HISTORY, Release, ReleaseNote, ReleaseResult},
    rollout::{
        Canary, CanaryPolicy, Chosen, FailureAction, Promotion, RollbackPolicy, Rollout, RolloutState,
        RolloutStep, Share, UpdateOrder, UpdatePolicy,
    },
};

/// How many replicas, and where from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Mode {
    /// So many replicas, each in a [slot](Service::slots) of its own.
    Replicated(u32),
    /// One task on every eligible node.
    Global,
}

impl Default for Mode {
    fn default() -> Self {
        Self::Replicated(1)
    }
}

/// When a container that ended is started again.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum RestartCondition {
    /// Never.
    None,
    /// After a non-zero exit, a signal, an OOM kill or an unhealthy check.
    OnFailure,
    /// Always.
    #[default]
    Any,
}

/// The restart policy: exponential backoff with jitter up to a cap, reset after a stable period.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct RestartPolicy {
    /// When to restart at all.
    pub condition: RestartCondition,
    /// The pause before the second attempt in a row; the first restart after a stable period is immediate. Doubles
    /// with every further failure. One of 30 s or more is also kept after each run that ends well.
    pub delay: Duration,
    /// The cap of the doubling.
    pub max_delay: Duration,
    /// Give up after so many restarts within `window`; `None` never gives up.
    pub max_attempts: Option<u32>,
    /// The span that `max_attempts` counts in; zero counts for ever.
    pub window: Duration,
    /// After running so long the failures count as past and the backoff starts anew.
    pub stable_after: Duration,
}

impl RestartPolicy {
    /// Whether the delay is kept between runs that end well: Swarm's users repeat work that way.
    pub fn is_periodic(&self) -> bool {
        self.delay >= Duration::from_secs(30)
    }
}

impl Default for RestartPolicy {
    fn default() -> Self {
        Self {
            condition: RestartCondition::Any,
            delay: Duration::from_secs(1),
            max_delay: Duration::from_secs(60),
            max_attempts: None,
            window: Duration::ZERO,
            stable_after: Duration::from_secs(30),
        }
    }
}

/// What every task of a service is made from; a change of it replaces the tasks, a change of anything else does not.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct TaskTemplate {
    /// The container.
    pub container: ContainerSpec,
    /// Where it may and should run.
    pub placement: Placement,
    /// What happens when it ends.
    pub restart: RestartPolicy,
    /// Raised by `--force`: replaces the tasks although nothing else changed. In a declaration
    /// that is applied, only a higher number than the present one counts.
    pub force: u64,
}

impl TaskTemplate {
    /// Whether new replicas may go to workstations, which people switch off. A request for a device picks
    /// nodes as a constraint does.
    pub fn asks_for_workstations(&self) -> bool {
        let container = &self.container;
        self.placement.picks_nodes()
            || !container.counted.is_empty()
            || !container.security.devices.is_empty()
    }

    /// Whether a task of the one would be the same with the other, on a node that both allow.
    pub fn differs_in_placement_at_most(&self, other: &Self) -> bool {
        let Self { container, placement: _, restart, force } = self;
        (container, restart, force) == (&other.container, &other.restart, &other.force)
    }
}

/// What a user declares.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ServiceSpec {
    /// Unique in the cluster: letters, digits, `_`, `.` and `-`; at most 63.
    pub name: String,
    /// Free labels of the service itself, not of its containers.
    pub labels: BTreeMap<String, String>,
    /// How many.
    pub mode: Mode,
    /// Of what.
    pub template: TaskTemplate,
    /// How it is replaced.
    pub update: UpdatePolicy,
    /// Ports that every ingress node answers on, whichever node its replicas run on. A change replaces no task.
    pub ports: Vec<IngressPort>,
    /// What makes it a job; `None` = it is to run for ever.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub job: Option<JobPolicy>,
    /// Connections to databases that a replica makes at most, the size of its pool; 0 = not said. Nobody enforces it: policies cap the sum.
    #[serde(skip_serializing_if = "is_zero")]
    pub connections: u32,
    /// Services, by name, without which it cannot work: its tasks start once each of them has a healthy replica, or is a complete job.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub needs: Vec<String>,
    /// Services after whose restart or update its replicas are replaced, as with Compose's
    /// `depends_on.restart`. Each must be in `needs` too.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub restart_with: Vec<String>,
    /// Other names that it is found by, by network. A change replaces no task.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub aliases: BTreeMap<String, Vec<String>>,
    /// What happens when the node is lost that has its data; `None`: it waits for that node. A change replaces no task.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failover: Option<Failover>,
    /// A single replica may start on another node without the data in its node's directories and in
    /// its anonymous volumes. A change replaces no task.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub movable: bool,
    /// Named volumes that must exist on a node before a task starts there, as `external` ones of a
    /// Compose file. A change replaces no task.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub external_volumes: BTreeSet<String>,
    /// How long a replica's node may be silent before the replica is replaced. `None`: no longer than the
    /// node's heartbeat timeout if two replicas of a slot may run side by side, else 15 s. A change replaces no task.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lost_after: Option<Duration>,
    /// The HTML page that its HTTP ports show during maintenance; empty: the default page. A change replaces no task.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub maintenance_page: String,
    /// Directories of bind mounts that a node creates, if they are missing, when the service first starts there. A change
    /// replaces no task.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub new_directories: BTreeSet<String>,
    /// Lets the managers choose the number of replicas. A change replaces no task.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub autoscale: Option<Autoscale>,
    /// A secret with logins for pulling its image, one `HOST USERNAME:PASSWORD` on each line. They go before the cluster's
    /// logins. A change replaces no task.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pull_secret: Option<String>,
}

impl ServiceSpec {
    /// Whether it has several tasks, or may have, and never two on one node.
    pub fn has_a_node_each(&self) -> bool {
        match self.mode {
            Mode::Global => true,
            Mode::Replicated(count) => count > 1 && self.template.placement.max_per_node == 1,
        }
    }

    /// Whether its replicas of this template are work that is repeated after the restart delay.
    /// What has ports or checks is a server, which is not meant to end.
    pub fn repeats(&self, template: &TaskTemplate) -> bool {
        let has_ports = !template.container.ports.is_empty() || !self.ports.is_empty();
        template.restart.is_periodic() && !has_ports && !template.container.is_checked()
    }

    /// What it is called in one of its networks: its name, then its aliases there.
    pub fn names_in(&self, network: &str) -> impl Iterator<Item = &String> {
        std::iter::once(&self.name).chain(self.aliases.get(network).into_iter().flatten())
    }

    /// Does to the aliases of a way back what was done between `before` and `after`, without a
    /// release: one that was given up may be another service's by now.
    fn follow_aliases(&mut self, before: &Self, after: &Self) {
        for network in &self.template.container.networks {
            let has = |spec: &Self, name: &String| spec.names_in(network).any(|own| own == name);
            let mut names = self.aliases.remove(network).unwrap_or_default();
            names.retain(|name| has(after, name) || !has(before, name));
            let gained = after.names_in(network).filter(|name| !has(before, name) && !names.contains(name));
            names.extend(gained.cloned().collect::<Vec<_>>());
            self.aliases.extend((!names.is_empty()).then(|| (network.clone(), names)));
        }
    }

    /// Takes over the settings that belong to no release, where they have changed from `before` to `after`.
    pub fn follow_settings(&mut self, before: &Self, after: &Self) {
        fn follow<T: PartialEq + Clone>(own: &mut T, before: &T, after: &T) {
            if before != after {
                own.clone_from(after);
            }
        }
        follow(&mut self.autoscale, &before.autoscale, &after.autoscale);
        follow(&mut self.maintenance_page, &before.maintenance_page, &after.maintenance_page);
        follow(&mut self.pull_secret, &before.pull_secret, &after.pull_secret);
        if before.aliases != after.aliases {
            self.follow_aliases(before, after);
        }
    }

    /// Whether this is its pull secret.
    pub fn pulls_with(&self, kind: crate::service::item::ItemKind, name: &str) -> bool {
        kind == crate::service::item::ItemKind::Secret && self.pull_secret.as_deref() == Some(name)
    }

    /// The same with another version of a secret or config, wherever it mounts that.
    pub fn with_version(&self, kind: crate::service::item::ItemKind, name: &str, number: u64) -> Self {
        let mut spec = self.clone();
        for (of, mount) in spec.template.container.files_mut() {
            if of == kind && mount.name == name {
                mount.version = Some(number);
            }
        }
        spec
    }
}

/// When a service whose data lies on a lost node starts on another one, and with what.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Failover {
    /// The data that it starts with.
    pub to: FailoverTo,
    /// How long the node has to be away.
    pub after: Duration,
    /// The other service of a primary and its secondary, which has to name this one in turn.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub peer: String,
    /// Of a secondary: a command for `sh` in its container, before its data becomes the primary's.
    /// Any exit code but 0 prevents that. It may be run more than once.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub hook: String,
}

impl Failover {
    /// Why a service with several replicas has none.
    pub const NEEDS_ONE_REPLICA: &str = "only a service with one replica can fail over";
}

impl Default for Failover {
    fn default() -> Self {
        Self {
            to: FailoverTo::Backup,
            after: Duration::from_secs(600),
            peer: String::new(),
            hook: String::new(),
        }
    }
}

/// What takes the place of data on a lost node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum FailoverTo {
    /// The newest verified backup.
    #[default]
    Backup,
    /// The newest verified backup; without one the newest backup whose verification did not fail.
    AnyBackup,
    /// For a primary: the volume of its peer, which the database itself keeps up to date.
    Secondary,
    /// For a secondary: an empty volume, which it fills from its peer.
    Primary,
}

impl FailoverTo {
    /// What the peer declares; `None`: there is no peer.
    pub fn of_peer(self) -> Option<Self> {
        match self {
            Self::Backup | Self::AnyBackup => None,
            Self::Secondary => Some(Self::Primary),
            Self::Primary => Some(Self::Secondary),
        }
    }
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde asks so")]
fn is_zero(number: &u32) -> bool {
    *number == 0
}

/// Counts the templates of one service, from 1; a rollback makes an old template the newest again under a new number.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(transparent)]
pub struct TemplateVersion(pub u64);

/// What a tag meant when it was first resolved: the same contents on every node.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum ImagePin {
    /// `repository@sha256:…`, pulled by digest everywhere.
    Digest(String),
    /// An image that no registry knows: the engine's image id. A node without it cannot run the task.
    LocalId(String),
}

/// A service as the cluster keeps it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Service {
    /// Its identity.
    pub id: ServiceId,
    /// Index of the last change of the spec, the pin or the rollout.
    pub generation: Generation,
    /// The newest declaration.
    pub spec: Arc<ServiceSpec>,
    /// The number of `spec.template`.
    pub template: TemplateVersion,
    /// Templates that tasks still carry or a rollback may need, the current one included.
    pub templates: BTreeMap<TemplateVersion, Arc<TaskTemplate>>,
    /// The whole previous declaration, for `rollback`.
    pub previous: Option<Arc<ServiceSpec>>,
    /// What each kept template's tag was resolved to, once.
    pub pins: BTreeMap<TemplateVersion, ImagePin>,
    /// The newest rollout; `None` until the first update of the template.
    pub rollout: Option<Rollout>,
    /// The last releases, oldest first; the newest one is numbered [`template`](Self::template). What 0.1.0 wrote has none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub releases: Vec<Arc<Release>>,
    /// How it stands, if it is a job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job: Option<JobStatus>,
    /// Slot numbers below its highest one that no replica has since it was scaled down, ascending. Empty: its slots are `1..=n`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub vacant: Vec<u32>,
    /// When it was created.
    pub created: ClusterTime,
    /// When its spec was last changed.
    pub updated: ClusterTime,
    /// Set by `service rm`: its tasks are stopped, then it goes.
    pub removing: bool,
    /// Its HTTP ports show the maintenance page. No deployment changes this.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub maintenance: bool,
    /// The autoscaler's last steps, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub scaling_steps: Vec<ScalingStep>,
}

impl Service {
    /// The numbers of its replicas' slots, ascending; none for a global service.
    pub fn slots(&self) -> impl Iterator<Item = u32> {
        let numbers = (1..).filter(|number| self.vacant.binary_search(number).is_err());
        numbers.take(self.replicas() as usize)
    }

    /// Which of its replicas' slots this is, from 0, lowest number first; `None`: it has no slot of this number.
    pub fn rank(&self, number: u32) -> Option<u32> {
        let vacant_below = self.vacant.binary_search(&number).err()?;
        let rank = number.checked_sub(1)? - u32::try_from(vacant_below).ok()?;
        (rank < self.replicas()).then_some(rank)
    }

    fn replicas(&self) -> u32 {
        match self.spec.mode {
            Mode::Replicated(replicas) => replicas,
            Mode::Global => 0,
        }
    }

    /// The template that a task carries.
    pub fn template_of(&self, version: TemplateVersion) -> Option<&Arc<TaskTemplate>> {
        self.templates.get(&version)
    }

    /// Whether a task of this template runs what is declared now, as far as a client can tell. A
    /// rollback leaves tasks alone whose older template has the same contents and image. So does a
    /// change of the placement those that run where it allows them, which are all that are left
    /// when its rollout is over.
    pub fn is_current(&self, version: TemplateVersion) -> bool {
        let is_over = self
            .rollout
            .as_ref()
            .is_none_or(|it| matches!(it.state, RolloutState::Done | RolloutState::RolledBack));
        let same_contents = || {
            self.template_of(version).zip(self.template_of(self.template)).is_some_and(|(own, wanted)| {
                own.differs_in_placement_at_most(wanted) && (is_over || own.placement == wanted.placement)
            })
        };
        version == self.template
            || (same_contents() && self.pins.get(&version) == self.pins.get(&self.template))
    }

    /// Its declaration with that template, as a task of it runs; with the present one if that is gone.
    pub fn spec_with(&self, version: TemplateVersion) -> ServiceSpec {
        let template = self.template_of(version).map_or(&self.spec.template, |template| template);
        ServiceSpec { template: template.clone(), ..(*self.spec).clone() }
    }

    /// Its published ports, with the targets that replicas of this release listen on: what later
    /// releases have changed of those is undone, and what was changed without a release stays.
    pub fn ports_of(&self, number: TemplateVersion) -> Cow<'_, [IngressPort]> {
        let mut ports = Cow::Borrowed(&self.spec.ports[..]);
        let later = self.releases.iter().rev().take_while(|release| release.number > number);
        for release in later.filter(|release| !release.former_ports.is_empty()) {
            ports.to_mut().iter_mut().for_each(|port| port.target = release.target_before(port));
        }
        ports
    }

    /// The TCP ports of a release's containers that published ports lead to, ascending.
    pub fn target_ports(&self, number: TemplateVersion) -> Vec<u16> {
        let on_host = self.template_of(number).into_iter().flat_map(|template| &template.container.ports);
        let on_host =
            on_host.filter(|port| port.protocol == container::Protocol::Tcp).map(|port| port.target);
        let published = self.ports_of(number);
        let published = published.iter().filter(|port| port.protocol.is_tcp()).map(|port| port.target);
        let ports: BTreeSet<u16> = published.chain(on_host).collect();
        ports.into_iter().collect()
    }

    /// The declaration that a way back to a kept release brings. The count and the ports stay as
    /// they are now.
    pub fn spec_back_to(&self, number: TemplateVersion) -> Option<ServiceSpec> {
        let mut spec = (*self.release(number)?.spec).clone();
        (spec.mode, spec.ports) = (self.spec.mode, self.ports_of(number).into_owned());
        Some(spec)
    }

    /// Its aliases in each network that it does not declare any more, and that the way back or a
    /// release that `runs` is in.
    pub fn former_aliases(&self, runs: impl Fn(TemplateVersion) -> bool) -> BTreeMap<&String, &Vec<String>> {
        let is_kept =
            |number: &TemplateVersion| *number != self.template && self.templates.contains_key(number);
        let kept = self.releases.iter().filter(|release| is_kept(&release.number) && runs(release.number));
        let specs = kept.map(|release| &release.spec).chain(&self.previous);
        let declared = &self.spec.template.container.networks;
        specs.flat_map(|spec| &spec.aliases).filter(|(network, _)| !declared.contains(network)).collect()
    }

    /// Its spec, and those that a rollback may return to.
    pub fn specs(&self) -> impl Iterator<Item = &Arc<ServiceSpec>> {
        std::iter::once(&self.spec)
            .chain(&self.previous)
            .chain(self.releases.iter().map(|release| &release.spec))
    }

    /// A kept release.
    pub fn release(&self, number: TemplateVersion) -> Option<&Arc<Release>> {
        self.releases.iter().find(|release| release.number == number)
    }

    /// Whether a release is kept, was done, and has not been taken back.
    pub fn was_done(&self, number: TemplateVersion) -> bool {
        self.release(number).is_some_and(|release| release.result == ReleaseResult::Done)
    }

    /// The release that a way back leads to where the declaration before is not kept, as after the managers went back by themselves:
    /// the newest that was done before the one whose contents the service has.
    pub fn earlier(&self) -> Option<&Arc<Release>> {
        let present = self.release(self.template)?;
        let present = present.returns_to.unwrap_or(present.number);
        let is_one = |release: &&Arc<Release>| {
            release.number < present
                && release.result == ReleaseResult::Done
                && !release.unprepared
                && release.spec.template != self.spec.template
        };
        self.releases.iter().rev().find(is_one)
    }

    /// The kept template that a rollback would return to: the newest one, besides the current, with the previous contents.
    pub fn previous_template(&self) -> Option<TemplateVersion> {
        let previous = self.previous.as_ref()?;
        let mut kept = self.templates.iter().rev();
        let found =
            kept.find(|(version, template)| **version != self.template && ***template == previous.template);
        found.map(|(version, _)| *version)
    }

    /// The releases whose migrations stay when the service goes back to a release, or (`None`) to its previous declaration.
    pub fn migrations_that_stay(&self, to: Option<TemplateVersion>) -> Vec<TemplateVersion> {
        let earlier = || Some(self.earlier().filter(|_| self.previous.is_none())?.number);
        self.migrations_after(to.or_else(earlier).unwrap_or_else(|| self.release_before()))
    }

    fn release_before(&self) -> TemplateVersion {
        self.previous_template().unwrap_or(TemplateVersion(self.template.0.saturating_sub(1)))
    }

    /// Whether only a person may take its newest release back: that came with a migration, and the
    /// service pauses where a release fails.
    pub fn is_held_by_migration(&self) -> bool {
        self.spec.update.failure_action.pauses_after_migration()
            && !self.migrations_after(self.release_before()).is_empty()
    }

    /// Whether the default policy leaves a rollback to a person, because one of `tasks` has changed data that
    /// the previous release would get.
    pub fn is_held_by_data<'t>(&self, mut tasks: impl Iterator<Item = &'t task::Task>) -> bool {
        self.spec.update.failure_action.is_auto()
            && tasks.any(|task| task.observed.changed_data && task.template > self.release_before())
    }

    /// Whether it stays when the rest of its stack goes back. A release that has not failed stays only if its
    /// image is another one, which may have changed the format of the data.
    pub fn stays_with_data<'t>(&self, tasks: impl Iterator<Item = &'t task::Task>) -> bool {
        let image = |number| Some((&self.template_of(number)?.container.image, self.pins.get(&number)));
        let is_paused = self.rollout.as_ref().is_some_and(|rollout| rollout.state == RolloutState::Paused);
        self.is_held_by_data(tasks) && (is_paused || image(self.template) != image(self.release_before()))
    }

    /// Why a rollback needs a release's number: the previous release never finished, and the last
    /// one that did mounts other secrets, which may have been taken away on purpose.
    pub fn unclear_way_back(&self) -> Option<String> {
        let previous = self.previous_template().and_then(|number| self.release(number));
        let left = previous.filter(|release| release.result == ReleaseResult::Superseded);
        let (left, done) = left.zip(self.earlier())?;
        let differs = !left.spec.template.container.mounts_same_secrets(&done.spec.template.container);
        let (name, left, done) = (&self.spec.name, left.number.0, done.number.0);
        differs.then(|| {
            format!(
                "the way back of service {name} leads to release {left}, which was never done, and release {done} has \
                 other secrets: choose with orchctl service rollback {name} --to {left} or --to {done}"
            )
        })
    }

    /// A warning if the next declaration ends the pause of a release and keeps its image.
    pub fn spreads_paused_image(&self, next: &ServiceSpec) -> Option<String> {
        let rollout = self.rollout.as_ref().filter(|rollout| rollout.state == RolloutState::Paused)?;
        let (name, image) = (&self.spec.name, &self.spec.template.container.image);
        // Canaries stay what they are through an update.
        let spreads = rollout.holding().is_none()
            && !rollout.is_paused_rollback()
            && next.template != self.spec.template
            && next.template.container.image == *image
            && self.previous.as_ref()?.template.container.image != *image;
        spreads.then(|| {
            format!(
                "release {} was paused, and this update brings its image {image} to all replicas; orchctl service \
                 history {name} shows the releases to go back to",
                self.template.0
            )
        })
    }

    /// Kept releases after this one that came with a migration, oldest first.
    fn migrations_after(&self, number: TemplateVersion) -> Vec<TemplateVersion> {
        let migrated =
            self.releases.iter().filter(|release| release.number > number && release.has_migrated());
        migrated.map(|release| release.number).collect()
    }

    /// The hook that the tasks of a release in [`Slot::HOOK`] run.
    pub fn hook_of(&self, version: TemplateVersion) -> Option<&Hook> {
        // That of the rollout may have been corrected since.
        let awaited = self.rollout.as_ref().filter(|rollout| rollout.target == version);
        let declared = || self.release(version)?.spec.update.pre_deploy.as_ref();
        awaited.and_then(|rollout| rollout.hook.as_ref()).or_else(declared)
    }

    /// The policy that its rollout follows: the update policy, with the rollback policy on top during a rollback.
    pub fn rollout_policy(&self) -> Cow<'_, UpdatePolicy> {
        match self.rollback_policy() {
            Some(rollback) => Cow::Owned(rollback.over(&self.spec.update)),
            None => Cow::Borrowed(&self.spec.update),
        }
    }

    /// Its declaration with the [`rollout_policy`](Self::rollout_policy).
    pub fn rollout_spec(&self) -> Cow<'_, ServiceSpec> {
        match self.rollout_policy() {
            Cow::Owned(update) => Cow::Owned(ServiceSpec { update, ..(*self.spec).clone() }),
            Cow::Borrowed(_) => Cow::Borrowed(&self.spec),
        }
    }

    fn rollback_policy(&self) -> Option<&RollbackPolicy> {
        let goes_back =
            |rollout: &Rollout| rollout.state == RolloutState::RollingBack || rollout.is_paused_rollback();
        self.spec.update.rollback.as_ref().filter(|_| self.rollout.as_ref().is_some_and(goes_back))
    }

    /// Whether a rollout is under way: it replaces, returns, or watches its canaries.
    pub fn is_rolling(&self) -> bool {
        self.rollout.as_ref().is_some_and(|rollout| rollout.state.is_under_way())
    }

    /// Whether its rollout goes on despite freezes. That ends with it: whoever follows later may
    /// meet a freeze that nobody has thought of.
    pub fn overrides_freezes(&self) -> bool {
        self.rollout.as_ref().is_some_and(|rollout| rollout.despite_freeze.is_some()) && !self.is_rolled_out()
    }

    /// Whether its last rollout is done or rolled back. Replicas that it passed over may be behind.
    pub fn is_rolled_out(&self) -> bool {
        let state = self.rollout.as_ref().map(|rollout| rollout.state);
        matches!(state, Some(RolloutState::Done | RolloutState::RolledBack))
    }
}

/// Which of a service's places a task fills.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Slot {
    /// Slot `1..` of a replicated service; [`HOOK`](Self::HOOK) of any.
    Replica(u32),
    /// The one task of a global service on this node.
    Node(NodeId),
}

impl Slot {
    /// The place of the [pre-deploy hook](crate::service::hook): no replica has the number 0.
    pub const HOOK: Self = Self::Replica(0);
    /// How people write it.
    pub const HOOK_NAME: &str = "hook";
}

impl std::fmt::Display for Slot {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            &Self::HOOK => f.write_str(Self::HOOK_NAME),
            Self::Replica(number) => number.fmt(f),
            Self::Node(node) => node.fmt(f),
        }
    }
}
