//! Backups of volumes and the way back: which node does it, and what it needs for that. The stream between the client and
//! the agent is that of a command in a task (see `exec`), and so are its bounds and its records.

use std::collections::BTreeSet;

use model::{
    access::Scope,
    exec::{Exec, Work},
    id::{NodeId, TaskId},
    identity::Identity,
    message,
    node::NodeClass,
    request::{ApiError, ErrorCode, ExecPlace},
    service::{Mode, Service, Slot},
    status::Message,
    task::{DesiredState, Task, TaskState},
    volume::{BackupPlan, DataOrder, DataTask, DataWork, MoveStep, Volume, VolumeSpec},
};
use store::Owner;

use crate::{Manager, admit::not_found, exec::Opening};

fn conflict(message: Message) -> ApiError {
    ApiError::new(ErrorCode::Conflict, message)
}

fn writes(service: &Service, volume: &str) -> bool {
    service.spec.template.container.writes_volume(volume)
}

/// The only way, and what it costs.
pub(crate) fn how_to_end_backup(volume: &str) -> String {
    format!(
        "to end it: orchctl volume set {volume} --no-backup, and then declare the schedule again, which that removes"
    )
}

impl Manager {
    /// Chooses the node that works on a volume's data, and the container that its hook runs in.
    ///
    /// # Errors
    /// Nobody knows which node has the volume, it cannot be asked now, or the hook may not be run.
    pub(crate) fn place_data(
        &self,
        identity: &Identity,
        volume: &str,
        mut exec: Box<Exec>,
    ) -> Result<Opening, ApiError> {
        let Work::Data(work) = &mut exec.work else {
            return Err(ApiError::internal("a command in a task was taken for a backup"));
        };
        work.order = None;
        if work.task == DataTask::Backup && self.store.is_rehearsal() {
            return Err(conflict(message!(SnapshotOfRehearsal)));
        }
        if work.task == DataTask::Backup && work.node.is_none() && self.is_in_doubt(volume) {
            return Err(conflict(message!(BackupHomeUnknown { volume })));
        }
        if let Some(plan) = self.plan(volume).filter(|_| work.task == DataTask::Backup && work.hook.is_none())
        {
            work.hook.clone_from(&plan.hook);
            let (keep, verify) = (plan.keep, plan.verify.clone());
            work.order = Some(DataOrder { keep, verify, ..DataOrder::default() });
        }
        // Whoever names an empty one wants the files.
        work.hook = work.hook.take().filter(|hook| !hook.is_empty());
        let (has_copies, is_restore) =
            (self.has_copies(volume), matches!(work.task, DataTask::Restore { .. }));
        let on = match &work.node {
            Some(node) => self.store.resolve_node(node)?.id,
            // The one whose replica runs is the least likely to be meant.
            None if has_copies && is_restore => {
                let message = message!(RestoreTargetAmbiguous { volume });
                return Err(conflict(message));
            }
            None => self.node_with(volume, work)?,
        };
        let is_of_home = work.task == DataTask::Backup && !has_copies;
        let home = if is_of_home { self.node_with(volume, work).ok() } else { None };
        let is_of_copy = if is_restore { !self.store.has_home(volume) } else { self.may_have_copies(volume) };
        work.order.get_or_insert_default().copy = is_of_copy.then_some(on);
        if self.store.node(home.unwrap_or(on)).is_none() {
            return Err(conflict(message!(BackupHomeRemoved { volume })));
        }
        let node = self.node_name(on);
        if let Some(home) = home.filter(|home| *home != on) {
            return Err(conflict(message!(BackupOfOtherCopy { volume, home: self.node_name(home), node })));
        }
        if self.agent_of(Some(on)).is_none() {
            return Err(self.not_connected(Some(on), message!(NodeNotConnected { node })));
        }
        let moving = self.volume(volume).and_then(|volume| volume.spec.moving.as_deref());
        let moving = moving.filter(|moving| moving.is_under_way());
        let is_own = matches!(identity, Identity::Manager(_));
        if let Some(moving) = moving.filter(|_| !is_own && !work.task.is_read()) {
            let to = self.node_name(moving.to);
            return Err(conflict(message!(VolumeInTransit { volume, to })));
        }
        if !is_own {
            self.has_volume_to_itself(volume, &work.task, on)?;
        }
        // What a lost node took with it is healed in beam time too, and services that a move has
        // stopped are not left waiting.
        let is_urgent =
            is_own && moving.is_some_and(|it| it.failover.is_some() || it.step == MoveStep::CopyRest);
        if exec.despite_freeze.is_none() && !work.task.is_read() && !is_urgent {
            let hint = match work.task {
                _ if is_own && moving.is_some() => "Move it afterwards",
                DataTask::Create(_) | DataTask::Remove { .. } => "Do it afterwards",
                _ => "Whoever operates the cluster may say --despite-freeze REASON",
            };
            self.not_frozen(std::iter::once(on), hint)?;
        }
        let is_verified = work.order.as_ref().is_some_and(|order| order.verify.is_some());
        let task = match &work.hook {
            None if !is_verified => TaskId::default(),
            _ => self.task_for_hook(identity, volume, on)?,
        };
        let place = ExecPlace { stream: 0, task, label: volume.to_owned(), on, node, chosen: false };
        Ok(Opening { identity: identity.clone(), exec, place })
    }

    /// # Errors
    /// A backup beside a restore or a removal `on` its node would be of half of each, count as the
    /// newest one and push a good one out.
    pub(crate) fn has_volume_to_itself(
        &self,
        volume: &str,
        task: &DataTask,
        on: NodeId,
    ) -> Result<(), ApiError> {
        let replaces = matches!(task, DataTask::Restore { .. } | DataTask::Remove { .. });
        let backup = DataWork { task: DataTask::Backup, ..DataWork::default() };
        let is_other_copy = || self.node_with(volume, &backup).is_ok_and(|home| home != on);
        if !replaces && *task != DataTask::Backup || is_other_copy() {
            return Ok(());
        }
        self.execs.not_restoring(volume)?;
        // What runs once would be killed, or work on half of the data.
        if matches!(task, DataTask::Restore { .. })
            && let Some(user) = self.runs_once(volume, on).or_else(|| self.migration_of(volume))
        {
            return Err(conflict(message!(RestoreBlocked { volume, detail: user })));
        }
        let is_scheduled = self.lead.as_ref().is_some_and(|lead| lead.volume_plans.is_running(volume));
        let schedule = format!("its schedule; {}", how_to_end_backup(volume));
        match self.execs.backing_up(volume).or(is_scheduled.then_some(&*schedule)).filter(|_| replaces) {
            Some(whom) => Err(conflict(message!(BackupInProgress { volume, whom }))),
            None => Ok(()),
        }
    }

    /// Whether a volume has no home, and is written to on several nodes by what runs once on each,
    /// or was. Not one that a job has looked at on a second node.
    fn may_have_copies(&self, volume: &str) -> bool {
        let is_spread = |it: &Service| {
            writes(it, volume)
                && (it.spec.mode == Mode::Global || it.spec.template.placement.max_per_node == 1)
        };
        let was_spread = || {
            self.volume(volume).is_some_and(|known| known.spec.written_on.is_none())
                && self.store.nodes().filter(|node| node.facts.volumes.contains(volume)).count() > 1
        };
        !self.store.has_home(volume)
            && match self.store.last_written_on(volume).len() {
                0 => was_spread(),
                written => written > 1 && self.store.services_with(volume).any(is_spread),
            }
    }

    /// Whether it [may have copies](Self::may_have_copies), unless one of them is the one in use:
    /// that of a service with a single replica.
    pub(crate) fn has_copies(&self, volume: &str) -> bool {
        self.may_have_copies(volume) && self.writers_of(volume).all(|it| it.spec.mode != Mode::Replicated(1))
    }

    pub(crate) fn plan(&self, volume: &str) -> Option<&BackupPlan> {
        self.volume(volume)?.spec.backup.as_ref()
    }

    pub(crate) fn node_name(&self, node: NodeId) -> String {
        self.store.node(node).map(|node| node.facts.hostname.clone()).unwrap_or_default()
    }

    /// The node that has a volume: as an administrator said, else where it is used, else where it is.
    pub(crate) fn node_with(&self, volume: &str, work: &DataWork) -> Result<NodeId, ApiError> {
        if matches!(work.task, DataTask::Create(_)) {
            let mut nodes = self.store.nodes().map(|node| node.id);
            return match (nodes.next(), nodes.next()) {
                (Some(only), None) => Ok(only),
                _ => Err(conflict(message!(NodeRequired))),
            };
        }
        let home = self.store.cluster().and_then(|cluster| cluster.settings.volume_homes.get(volume));
        // A removal records no home where a reader runs on another node.
        let home = home.copied().or_else(|| {
            let written = self.store.last_written_on(volume);
            written.first().copied().filter(|_| written.iter().all(|node| self.store.node(*node).is_none()))
        });
        let used: BTreeSet<NodeId> = self.users_of(volume).filter_map(|(_, task)| task.node).collect();
        let has = self.store.nodes().filter(|node| node.facts.volumes.contains(volume));
        let has: BTreeSet<NodeId> = has.map(|node| node.id).collect();
        let nodes = match home {
            Some(home) => BTreeSet::from([home]),
            // A reader may have a copy of its own that nobody ever wrote to.
            None if !self.users_of(volume).any(|(service, _)| writes(service, volume)) => &has | &used,
            None => used,
        };
        let is_ready = |node: &NodeId| self.agent_of(Some(*node)).is_some();
        // Every node reaches the repository.
        if work.task == DataTask::List && !nodes.iter().any(is_ready) {
            // It gets the repository's secret: a workstation only if no server can.
            let ready = self.store.nodes().filter(|node| is_ready(&node.id));
            let ready = ready
                .min_by_key(|node| {
                    (self.store.has_outdated_agent(node), node.spec.class == NodeClass::Workstation)
                })
                .map(|node| node.id);
            let coming = self.store.nodes().map(|node| node.id).find(|node| self.is_coming(*node));
            let message = message!(NoNodeForRepository);
            return ready.ok_or_else(|| self.not_connected(coming, message));
        }
        match (nodes.len(), nodes.first()) {
            (1, Some(node)) => Ok(*node),
            (0, _) if matches!(work.task, DataTask::Restore { .. }) => {
                Err(conflict(message!(RestoreTargetRequired { volume })))
            }
            (0, _) => Err(not_found("volume", volume)),
            _ if work.task == DataTask::List => Ok(nodes.into_iter().find(is_ready).unwrap_or_default()),
            _ => {
                let names: Vec<String> = nodes.into_iter().map(|node| self.node_name(node)).collect();
                let names = names.join(" and ");
                // A home would stop all of their replicas but one.
                let advice = match self.with_copy_each(volume) {
                    Some(service) => format!(
                        "each replica of service {service} has its own, which cannot be moved or backed up by a \
                         schedule; for other work name one with --node"
                    ),
                    None => format!(
                        "name the one that is meant, or make it the home: orchctl volume set-home {volume} NODE"
                    ),
                };
                Err(conflict(message!(VolumeAmbiguous { names, volume, advice })))
            }
        }
    }

    /// The name of a service whose replicas write to a copy each.
    pub(crate) fn with_copy_each(&self, volume: &str) -> Option<&str> {
        self.writers_of(volume).find(|it| it.spec.has_a_node_each()).map(|it| &*it.spec.name)
    }

    /// The services that write to a volume, without jobs.
    fn writers_of<'s>(&'s self, volume: &str) -> impl Iterator<Item = &'s Service> {
        self.store.services_with(volume).filter(move |it| it.job.is_none() && writes(it, volume))
    }

    /// Replicas that run with a volume.
    fn users_of(&self, volume: &str) -> impl Iterator<Item = (&Service, &Task)> {
        let runs =
            |task: &&Task| task.observed.state == TaskState::Running && task.desired == DesiredState::Running;
        let all = self.store.services().flat_map(move |service| {
            self.store.tasks_of_service(service.id).filter(runs).map(move |task| (service, task))
        });
        all.filter(move |(service, task)| {
            let template = service.template_of(task.template);
            template.is_some_and(|template| template.container.volumes().any(|name| name == volume))
        })
    }

    /// Where a hook runs: whoever may change a volume need not be welcome in every container that uses it. A declared hook runs in the
    /// service that the volume belongs to, as its declaration was judged.
    fn task_for_hook(&self, identity: &Identity, volume: &str, on: NodeId) -> Result<TaskId, ApiError> {
        let owner = self.volume(volume).map_or("", |volume| &volume.spec.service);
        // A pre-deploy hook has the volume too, but no database runs in its container.
        let is_replica_here = |task: &Task| task.node == Some(on) && task.slot != Slot::HOOK;
        let mut users: Vec<_> = self.users_of(volume).filter(|(_, task)| is_replica_here(task)).collect();
        users.sort_by_key(|(service, _)| (service.spec.name != owner, !writes(service, volume)));
        let mut refusal = None;
        for (service, task) in users {
            let allowed = match identity {
                Identity::Manager(_) if service.spec.name == owner => {
                    self.volume(volume).map_or(Ok(()), |volume| {
                        self.has_its_teams(&volume.spec, service)?;
                        self.is_no_foreign_namesake(volume, service)
                    })
                }
                Identity::Manager(_) => {
                    let user = &service.spec.name;
                    return Err(conflict(message!(HookOwnerAbsent { owner, user, volume })));
                }
                _ => self.may_run_hook(identity, &service.spec_with(task.template)),
            };
            match allowed {
                Ok(()) => return Ok(task.id),
                Err(error) => refusal = Some(error),
            }
        }
        Err(refusal.unwrap_or_else(|| {
            let node = self.node_name(on);
            conflict(message!(HookNeedsReplica { node, volume }))
        }))
    }

    /// # Errors
    /// A team may declare a volume's hook, and has no part in the service that it would run in.
    pub(crate) fn has_its_teams(&self, volume: &VolumeSpec, service: &Service) -> Result<(), ApiError> {
        let owner = Owner { name: &volume.service, labels: &volume.labels };
        let is_foreign = |team: &&Scope| owner.is_in(team) && !Owner::of(&service.spec).is_in(team);
        self.store.teams().find(is_foreign).map_or(Ok(()), |team| {
            Err(conflict(message!(HookOfOtherTeam { team, service: service.spec.name })))
        })
    }

    /// # Errors
    /// The service was made after the hook was declared, and lacks a label of the volume that
    /// teams are known by. The team that declared the hook may have nobody left in it.
    fn is_no_foreign_namesake(&self, volume: &Volume, service: &Service) -> Result<(), ApiError> {
        let differs = |key: &str| {
            volume.spec.labels.get(key).is_some_and(|own| service.spec.labels.get(key) != Some(own))
        };
        let is_foreign = |team: &Scope| matches!(team, Scope::Label(label) if differs(&label.key));
        if service.created <= volume.set || !self.store.teams().any(is_foreign) {
            return Ok(());
        }
        Err(conflict(message!(HookOfFormerService { service: service.spec.name })))
    }

    /// The work with all that its agent needs.
    ///
    /// # Errors
    /// No repository is declared, or it cannot be opened.
    pub(crate) fn with_order(&self, place: &ExecPlace, mut exec: Box<Exec>) -> Result<Box<Exec>, ApiError> {
        let volume = place.label.as_str();
        let Work::Data(work) = &mut exec.work else { return Ok(exec) };
        if !work.task.needs_repository() {
            work.order = Some(DataOrder { volume: volume.to_owned(), ..DataOrder::default() });
            return Ok(exec);
        }
        let (repository, target) = self.repositories(volume, &work.task, place.on)?;
        // Copies that somebody asked for remove no others.
        let DataOrder { keep, verify, copy, .. } = work.order.take().unwrap_or_default();
        let (volume, at) = (volume.to_owned(), Some(self.cluster_time()));
        work.order =
            Some(DataOrder { volume, repository, target, keep, verify, is_failover: false, at, copy });
        Ok(exec)
    }
}
