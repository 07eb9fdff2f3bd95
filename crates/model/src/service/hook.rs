//! The pre-deploy hook: one container of the new release that must succeed before the first replica changes, such as a
//! migration of the database.
//!
//! It fills [`Slot::HOOK`](crate::service::Slot::HOOK) of its own service, so that its placement, logs and history are those of
//! any task. It runs once: when nobody can say what became of it, it counts as failed rather than being started again.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{
    node::counted::Counts,
    service::{
        RestartCondition, RestartPolicy, TaskTemplate,
        container::{ContainerSpec, Healthcheck},
        placement::Placement,
        probe::Probes,
    },
};

/// What runs before a release.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Hook {
    /// The command, without a shell, in a container that is otherwise the new release's: image, environment, mounts, networks,
    /// limits. It has no ports, no probes, no devices, and takes no traffic.
    pub command: Vec<String>,
    /// How long it may take, its image's pull and its retries included; at most a day.
    pub timeout: Duration,
    /// How often it is started again after a non-zero exit; at most 10.
    pub retries: u32,
    /// It changes data that a rollback does not change back: whoever goes back is told.
    pub migration: bool,
}

impl Default for Hook {
    fn default() -> Self {
        Self { command: Vec::new(), timeout: Duration::from_secs(600), retries: 0, migration: false }
    }
}

/// A command that runs in a replica's own container, after its start or before its stop.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct LifecycleHook {
    /// The program and its arguments.
    pub command: Vec<String>,
    /// `USER[:GROUP]`; `None`: the container's user.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The working directory; `None`: the container's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub workdir: Option<String>,
    /// Variables beside those of the container.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub env: BTreeMap<String, String>,
}

impl Hook {
    /// The container of the hook, made from that of the release's replicas.
    pub fn container(&self, replica: &ContainerSpec) -> ContainerSpec {
        let mut resources = replica.resources;
        if replica.volumes().next().is_some() || replica.mounts.iter().any(|it| it.writable_path().is_some())
        {
            // The hook has to run on the node with the replica's data, whatever room is left there.
            (resources.cpu_reserve_millis, resources.memory_reserve) = (0, 0);
        }
        ContainerSpec {
            resources,
            command: self.command.clone(),
            args: Vec::new(),
            ports: Vec::new(),
            counted: Counts::new(),
            healthcheck: Some(Healthcheck::off()),
            probes: Probes::default(),
            on_standby: None,
            on_resume: None,
            post_start: Vec::new(),
            pre_stop: Vec::new(),
            ..replica.clone()
        }
    }

    /// What happens when it ends: that depends on nothing but its exit code.
    pub fn restart(&self) -> RestartPolicy {
        let condition = if self.retries == 0 { RestartCondition::None } else { RestartCondition::OnFailure };
        RestartPolicy { condition, max_attempts: Some(self.retries.max(1)), ..RestartPolicy::default() }
    }

    /// What its task is made from: it is no replica, so that no maximum of replicas on a node is its own.
    pub fn template(&self, release: &TaskTemplate) -> TaskTemplate {
        TaskTemplate {
            container: self.container(&release.container),
            restart: self.restart(),
            placement: Placement { max_per_node: 0, ..release.placement.clone() },
            ..release.clone()
        }
    }
}
