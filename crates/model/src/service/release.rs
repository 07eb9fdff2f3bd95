//! Releases: every template that a service had, with who brought it and what became of it.

use std::{fmt, sync::Arc};

use serde::{Deserialize, Serialize};

use crate::{
    access::identity::Identity,
    service::{ServiceSpec, TemplateVersion, rollout::CanaryPolicy},
    status::Message,
    time::ClusterTime,
    traffic::route::IngressPort,
};

/// Releases kept of one service at most: each lies in the state with its whole declaration.
pub const MAX_HISTORY: u32 = 50;

/// What became of a release.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum ReleaseResult {
    /// Its rollout is under way.
    Running,
    /// Every slot came to run it, but for those that its message names.
    Done,
    /// The release before it took its place again.
    RolledBack,
    /// Its rollout stopped and waits for a person.
    Paused,
    /// A person ended its rollout, and the release before it took its place again.
    Aborted,
    /// The next one came before it was done.
    Superseded,
}

impl fmt::Display for ReleaseResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Running => "running",
            Self::Done => "done",
            Self::RolledBack => "rolled back",
            Self::Paused => "paused",
            Self::Aborted => "aborted",
            Self::Superseded => "superseded",
        })
    }
}

/// One release. What its tag meant is in [`pins`](crate::service::Service::pins) under its number.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Release {
    /// The number of its template.
    pub number: TemplateVersion,
    /// The whole declaration, as it was when it came.
    pub spec: Arc<ServiceSpec>,
    /// It brought this release's contents back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub returns_to: Option<TemplateVersion>,
    /// Who brought it; a manager when it came by itself. `None`: nobody wrote it down at the time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<Identity>,
    /// What brought it, such as the URL of a CI job; empty for nothing.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub job: String,
    /// When it came.
    pub at: ClusterTime,
    /// When its rollout ended or paused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended: Option<ClusterTime>,
    /// What became of it.
    pub result: ReleaseResult,
    /// Why, in words.
    #[serde(flatten)]
    pub message: Message,
    /// Its pre-deploy hook has not succeeded: no replica has ever run it, and none may.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unprepared: bool,
    /// Its hook is known not to have begun, so that it has changed no data.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub hook_waits: bool,
    /// The published ports just before it, if it gave one of them another target; else empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former_ports: Vec<IngressPort>,
    /// It runs the image of the release before it, whatever the tag means by now.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keeps_image: bool,
    /// The revision of its stack whose deployment made it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deployment: Option<u64>,
    /// The same deployment has run a job that the service waits for. Such a job counts as a migration.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub follows_migration: bool,
}

impl Release {
    /// Whether a migration has run for this release, or may have. A rollback does not undo that.
    pub fn has_migrated(&self) -> bool {
        let has_hook = self.spec.update.pre_deploy.as_ref().is_some_and(|hook| hook.migration);
        // The first release is no rollout, and a rollback runs no hook.
        (self.follows_migration || (has_hook && !self.hook_waits))
            && self.number.0 > 1
            && self.returns_to.is_none()
    }

    /// Where a port led before this release, if that gave it its target; else its target.
    pub fn target_before(&self, port: &IngressPort) -> u16 {
        // The port may have got another number or host since.
        let leading_there = self.spec.ports.iter().filter(|own| own.target == port.target);
        let own = leading_there.max_by_key(|own| own.clashes(port));
        own.map_or(port.target, |own| own.target_among(&self.former_ports))
    }
}

/// What comes with a change that makes a release, beside the declaration.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReleaseNote {
    /// What brings it, such as the URL of a CI job.
    pub job: String,
    /// Only if this is the newest release: of two deployments at once one is refused.
    pub after: Option<TemplateVersion>,
    /// Canaries of this rollout alone; `None` = as the service declares.
    pub canary: Option<CanaryPolicy>,
    /// What a freeze holds back follows when its window ends, instead of the whole being refused.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub at_next_window: bool,
    /// Why this is done although nodes are frozen: no freeze holds it back.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub despite_freeze: Option<String>,
    /// The way back from this release leads past one that it supersedes, to the last that was done.
    /// The leader says so once all managers know it: entries of before are applied as they were.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub skips_unfinished: bool,
    /// A release notes the [former ports](Release::former_ports), and a change without a release
    /// leaves the way back those ports that it does not touch. The leader says so once all managers
    /// know it, as above.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub keeps_targets: bool,
    /// Why the release that a rollback leaves was paused, for its history. The leader says so, as
    /// above.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub paused_for: String,
    /// A rollback mounts the newest version of each secret. Set by the leader; entries of 0.3 lack
    /// it and restore the old versions.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub keeps_secrets: bool,
    /// See [`Release::keeps_image`]. Set by the leader.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub keeps_image: bool,
}

impl ReleaseNote {
    /// Whether it says nothing.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}
