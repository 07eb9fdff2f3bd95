//! The read API: what every decision, answer and assignment is made from. Nothing here copies an object.

use std::{cmp::Reverse, collections::BTreeMap, time::Duration};

use model::{
    access::{User, identity::Identity},
    cluster::{Cluster, Member, Token, restore::PendingRestore},
    event::{Event, Revision},
    id::{CronId, MemberId, NetworkId, NodeId, ServiceId, TaskId, TokenId, UserId},
    login::LoginMethod,
    node::{Node, NodeClass, NodeState, Patience, freeze::Freeze, session::ManagerAddress},
    registry::{DefaultRegistry, ImageName, Registry, short_repository},
    service::{
        Rollout, Service, ServiceSpec, Slot, TaskTemplate, TemplateVersion,
        cron::Cron,
        release::ReleaseResult,
        task::{DesiredState, Task, TaskState},
    },
    time::ClusterTime,
    traffic::{external::External, network::Network},
    version::MinorVersion,
    volume::Volume,
};

use crate::{Resync, Store};

impl Store {
    /// The index of the last entry applied; 0 before the first.
    pub fn applied(&self) -> u64 {
        self.applied
    }

    /// The greatest stamp applied.
    pub fn time(&self) -> ClusterTime {
        self.time
    }

    /// The same state, looked at later than its last entry was made: what is said of ages, and of
    /// what is left of a time, is true only then.
    pub fn seen_at(&self, time: ClusterTime) -> Self {
        Self { time: time.max(self.time), ..self.clone() }
    }

    /// The cluster; `None` before its first entry.
    pub fn cluster(&self) -> Option<&Cluster> {
        self.cluster.as_deref()
    }

    /// Whether it is a [copy](Cluster::rehearsal) beside the real cluster.
    pub fn is_rehearsal(&self) -> bool {
        self.cluster().is_some_and(|cluster| cluster.rehearsal)
    }

    /// The restore that an admin has not confirmed yet.
    pub fn pending_restore(&self) -> Option<PendingRestore> {
        self.cluster()?.pending_restore
    }

    /// The record of a named volume.
    pub fn volume(&self, name: &str) -> Option<&Volume> {
        self.cluster()?.volumes.named(name)
    }

    /// A node's host name; empty if the node was removed.
    pub fn node_name(&self, id: NodeId) -> String {
        self.node(id).map(|node| node.facts.hostname.clone()).unwrap_or_default()
    }

    /// Whether a node exists and is ready.
    pub fn is_node_ready(&self, id: NodeId) -> bool {
        self.node(id).is_some_and(|node| node.state == NodeState::Ready)
    }

    /// The manager with this name and address.
    pub fn member_at(&self, name: &str, address: &str) -> Option<&Member> {
        self.members().find(|member| member.name == name && member.address == address)
    }

    /// The addresses of all managers, as agents receive them.
    pub fn manager_addresses(&self) -> Vec<ManagerAddress> {
        self.members()
            .map(|member| ManagerAddress { id: member.id, address: member.address.clone() })
            .collect()
    }

    /// How long a node of this class may be silent before it is down.
    pub fn patience(&self, class: NodeClass) -> Duration {
        self.cluster().map_or(&Patience::default(), |cluster| &cluster.settings.patience).of(class)
    }

    /// Nodes that were removed, the newest first: so many as are remembered at most.
    pub fn removed_nodes(&self) -> impl Iterator<Item = NodeId> {
        self.removed_nodes.iter().rev().copied()
    }

    /// One service.
    pub fn service(&self, id: ServiceId) -> Option<&Service> {
        self.services.get(&id).map(|service| &**service)
    }

    /// One service by its whole name.
    pub fn service_by_name(&self, name: &str) -> Option<&Service> {
        self.service(*self.index.service_names.get(name)?)
    }

    /// The services whose present declaration mounts a named volume, by id.
    pub fn services_with(&self, volume: &str) -> impl Iterator<Item = &Service> + use<'_> {
        let [first, last] = [0, u64::MAX].map(|id| (volume.to_owned(), ServiceId(id)));
        self.index.volumes.range(first..=last).filter_map(|(_, id)| self.service(*id))
    }

    /// All services, by id.
    pub fn services(&self) -> impl Iterator<Item = &Service> {
        self.services.values().map(|service| &**service)
    }

    /// How many services there are.
    pub fn service_count(&self) -> usize {
        self.services.len()
    }

    /// One task.
    pub fn task(&self, id: TaskId) -> Option<&Task> {
        self.tasks.get(&id).map(|task| &**task)
    }

    /// All tasks, ended ones included, by id.
    pub fn tasks(&self) -> impl Iterator<Item = &Task> {
        self.tasks.values().map(|task| &**task)
    }

    /// How many tasks there are, ended ones included.
    pub fn task_count(&self) -> usize {
        self.tasks.len()
    }

    /// A service's tasks, ended ones included, by slot, then by id.
    pub fn tasks_of_service(&self, service: ServiceId) -> impl Iterator<Item = &Task> {
        let (first, last) = (Slot::Replica(0), Slot::Node(NodeId(u64::MAX)));
        self.slot_range((service, first, TaskId(0)), (service, last, TaskId(u64::MAX)))
    }

    /// A service's slots that have tasks, in order. Cheaper than the tasks: it reads none of them.
    pub fn used_slots(&self, service: ServiceId) -> impl Iterator<Item = Slot> {
        let (first, last) = (Slot::Replica(0), Slot::Node(NodeId(u64::MAX)));
        let keys = self.index.slots.range((service, first, TaskId(0))..=(service, last, TaskId(u64::MAX)));
        let mut before = None;
        keys.map(|(_, slot, _)| *slot).filter(move |slot| before.replace(*slot) != Some(*slot))
    }

    /// As [`tasks_of_service`](Self::tasks_of_service), but for the pre-deploy hook: it is no replica.
    pub fn replicas_of_service(&self, service: ServiceId) -> impl Iterator<Item = &Task> {
        self.tasks_of_service(service).filter(|task| task.slot != Slot::HOOK)
    }

    /// A slot's tasks, ended ones included, by id.
    pub fn tasks_of_slot(&self, service: ServiceId, slot: Slot) -> impl Iterator<Item = &Task> {
        self.slot_range((service, slot, TaskId(0)), (service, slot, TaskId(u64::MAX)))
    }

    /// A node's tasks, ended ones included, by id.
    pub fn tasks_on_node(&self, node: NodeId) -> impl Iterator<Item = &Task> {
        let range = (node, TaskId(0))..=(node, TaskId(u64::MAX));
        self.index.on_node.range(range).filter_map(|(_, id)| self.task(*id))
    }

    /// A service's tasks that are [unready](Task::is_unready), by id.
    pub fn unready_tasks(&self, service: ServiceId) -> impl Iterator<Item = &Task> {
        let range = (service, TaskId(0))..=(service, TaskId(u64::MAX));
        self.index.unready.range(range).filter_map(|(_, id)| self.task(*id))
    }

    /// Tasks that wait for a node, by id.
    pub fn pending_tasks(&self) -> impl Iterator<Item = &Task> {
        self.index.pending.iter().filter_map(|id| self.task(*id))
    }

    /// One node.
    pub fn node(&self, id: NodeId) -> Option<&Node> {
        self.nodes.get(&id).map(|node| &**node)
    }

    /// One node by its host's name; of several with one name (a host that was set up anew) the one that joined last.
    pub fn node_by_name(&self, name: &str) -> Option<&Node> {
        self.nodes_by_name(name).max_by_key(|node| (node.joined, node.id))
    }

    /// All nodes whose host has this name, by id.
    pub fn nodes_by_name(&self, name: &str) -> impl Iterator<Item = &Node> {
        let range = (name.to_owned(), NodeId(0))..=(name.to_owned(), NodeId(u64::MAX));
        self.index.node_names.range(range).filter_map(|(_, id)| self.node(*id))
    }

    /// All nodes, by id.
    pub fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.nodes.values().map(|node| &**node)
    }

    /// Nodes whose certificate is of an authority that is being replaced, by id.
    pub fn nodes_behind(&self) -> impl Iterator<Item = &Node> {
        let authority = self.cluster().map(|cluster| &cluster.authority);
        self.nodes()
            .filter(move |node| authority.is_some_and(|of| of.is_behind(node.certificate, node.joined)))
    }

    /// Managers whose certificate is of an authority that is being replaced, by id.
    pub fn members_behind(&self) -> impl Iterator<Item = &Member> {
        let authority = self.cluster().map(|cluster| &cluster.authority);
        self.members()
            .filter(move |member| authority.is_some_and(|of| of.is_behind(member.certificate, member.joined)))
    }

    /// How many nodes there are.
    pub fn node_count(&self) -> usize {
        self.nodes.len()
    }

    /// All freezes, by name.
    pub fn freezes(&self) -> &[Freeze] {
        self.cluster().map(|cluster| &*cluster.freezes).unwrap_or_default()
    }

    /// An address outside the cluster, as managers last saw it.
    pub fn external(&self, address: &str) -> Option<&External> {
        self.cluster()?.externals.iter().find(|external| external.address == address)
    }

    /// All registries, by host.
    pub fn registries(&self) -> &[Registry] {
        self.cluster().map(|cluster| &*cluster.registries).unwrap_or_default()
    }

    /// All login methods, by name.
    pub fn login_methods(&self) -> &[LoginMethod] {
        self.cluster().map(|cluster| &*cluster.login_methods).unwrap_or_default()
    }

    /// One login method. Linear in their number, which is bounded.
    pub fn login_method(&self, name: &str) -> Option<&LoginMethod> {
        self.login_methods().iter().find(|method| method.spec.name == name)
    }

    /// All users, by name.
    pub fn users(&self) -> &[User] {
        self.cluster().map(|cluster| &*cluster.users).unwrap_or_default()
    }

    /// One user. Linear in the number of users, which is bounded.
    pub fn user(&self, id: UserId) -> Option<&User> {
        self.users().iter().find(|user| user.id == id)
    }

    /// Whether a node was named as the one that has a volume: by an admin, a move or a removal.
    pub fn has_home(&self, volume: &str) -> bool {
        self.cluster().is_some_and(|cluster| cluster.settings.volume_homes.contains_key(volume))
    }

    /// The registry of images whose names tell none.
    pub fn default_registry(&self) -> DefaultRegistry {
        self.cluster().map(|cluster| cluster.settings.default_registry.clone()).unwrap_or_default()
    }

    /// The default registry for one image. Unless an admin has declared it, Docker Hub is not asked for a repository that
    /// was loaded or built on any node: a stranger may have published an image of that name. Linear in the nodes.
    pub fn default_registry_for(&self, image: &str) -> DefaultRegistry {
        let is_local = |name| self.nodes().any(|node| node.facts.local_repositories.contains(name));
        match self.default_registry() {
            DefaultRegistry::Undeclared if short_repository(image).is_some_and(is_local) => {
                DefaultRegistry::Disabled
            }
            declared => declared,
        }
    }

    /// The declared registry of an image; of one that only nodes can have there is none.
    pub fn registry_of(&self, image: &str) -> Option<&Registry> {
        let name = self.default_registry_for(image).complete(image)?.into_owned();
        let host = ImageName::parse(&name)?.host;
        self.registries().iter().find(|registry| registry.spec.host.eq_ignore_ascii_case(host))
    }

    /// The freeze that a node is in, and until when: of several the one that lasts longest.
    pub fn freeze_of(&self, node: NodeId, now: ClusterTime) -> Option<(&Freeze, ClusterTime)> {
        let freezes = self.freezes();
        let node = self.node(node).filter(|_| !freezes.is_empty())?;
        let open = freezes.iter().filter(|freeze| freeze.covers(node));
        open.filter_map(|freeze| Some((freeze, freeze.open_until(now)?))).max_by_key(|(_, until)| *until)
    }

    /// One cron.
    pub fn cron(&self, id: CronId) -> Option<&Cron> {
        self.crons.get(&id).map(|cron| &**cron)
    }

    /// One cron by its whole name. Linear in the number of crons, which is bounded.
    pub fn cron_by_name(&self, name: &str) -> Option<&Cron> {
        self.crons().find(|cron| cron.spec.name == name)
    }

    /// All crons, by id.
    pub fn crons(&self) -> impl Iterator<Item = &Cron> {
        self.crons.values().map(|cron| &**cron)
    }

    /// The jobs of a cron that have not come to their end, oldest first.
    pub fn running_jobs(&self, cron: &Cron) -> impl Iterator<Item = &Service> {
        let jobs = cron.runs.iter().filter_map(|run| self.service(run.job.as_ref()?.0));
        jobs.filter(|service| !service.removing && service.job.as_ref().is_some_and(|job| !job.is_over()))
    }

    /// A run of a removed cron of this one's name that goes on. Linear in the services.
    pub fn run_of_former_cron(&self, cron: &Cron) -> Option<&Service> {
        self.services().find(|service| {
            let job = service.job.as_ref().filter(|job| !job.is_over() && !service.removing);
            job.and_then(|job| job.cron).is_some_and(|run| run.cron != cron.id)
                && self.declared_name(service) == cron.spec.name
        })
    }

    /// One network.
    pub fn network(&self, id: NetworkId) -> Option<&Network> {
        self.networks.get(&id).map(|network| &**network)
    }

    /// One network by its whole name. Linear in the number of networks, which the pool bounds.
    pub fn network_by_name(&self, name: &str) -> Option<&Network> {
        self.networks().find(|network| network.spec.name == name)
    }

    /// The networks for services with these labels that name none, that with the most labels first.
    pub fn default_networks(&self, labels: &BTreeMap<String, String>) -> Vec<&Network> {
        let is_theirs = |network: &&Network| {
            let spec = &network.spec;
            let has = |(key, value): (&String, &String)| labels.get(key) == Some(value);
            spec.default && !spec.labels.is_empty() && spec.labels.iter().all(has)
        };
        let mut found: Vec<&Network> = self.networks().filter(is_theirs).collect();
        found.sort_by_key(|network| Reverse(network.spec.labels.len()));
        found
    }

    /// The network of a declaration that names none. What was declared before, as `old`, stays in
    /// the default one that it had, or without, so that no other change moves it.
    pub fn default_network(&self, spec: &ServiceSpec, old: Option<&ServiceSpec>) -> Option<&Network> {
        let container = &spec.template.container;
        if !container.networks.is_empty() || container.security.network_host {
            return None;
        }
        let may_have = |name: &String| old.is_none_or(|old| old.template.container.networks.contains(name));
        self.default_networks(&spec.labels).into_iter().find(|network| may_have(&network.spec.name))
    }

    /// All networks, by id.
    pub fn networks(&self) -> impl Iterator<Item = &Network> {
        self.networks.values().map(|network| &**network)
    }

    /// All members, by id.
    pub fn members(&self) -> impl Iterator<Item = &Member> {
        self.members.values().map(|member| &**member)
    }

    /// One member.
    pub fn member(&self, id: MemberId) -> Option<&Member> {
        self.members.get(&id).map(|member| &**member)
    }

    /// All join tokens, by id, used-up and expired ones included.
    pub fn tokens(&self) -> impl Iterator<Item = &Token> {
        self.tokens.values().map(|token| &**token)
    }

    /// One join token.
    pub fn token(&self, id: TokenId) -> Option<&Token> {
        self.tokens.get(&id).map(|token| &**token)
    }

    /// Whether an identity with a valid certificate is refused all the same (invariant I19).
    ///
    /// A node is refused unless it is in the table; a manager is refused once it was removed. A manager with an id beyond
    /// [`Cluster::last_member`] is not: this state may lag behind the entry that admitted it, and refusing its Raft
    /// messages would keep it behind. For the same reason a state that lags may refuse a node that has just joined: only a
    /// leader may turn an agent or a user away for good. Before the first entry nobody is refused. A joiner's token is judged when
    /// the join is applied.
    pub fn is_revoked(&self, identity: &Identity) -> bool {
        let Some(cluster) = self.cluster() else { return false };
        match identity {
            Identity::Manager(id) => *id <= cluster.last_member && !self.members.contains_key(id),
            Identity::Node(id) => !self.nodes.contains_key(id),
            Identity::User { .. } => self.welcome(identity).is_err(),
            Identity::Operator { .. }
            | Identity::Joiner(_)
            | Identity::Anonymous
            | Identity::Bearer(_)
            | Identity::Deployer { .. }
            | Identity::Service { .. } => false,
        }
    }

    /// The id under which a manager that lost its log comes back, if it was not heard under it yet: until then it may ask
    /// for that id once more, in case the answer was lost.
    pub fn unheard_successor(&self, old: MemberId) -> Option<MemberId> {
        let successor = self.members.values().find(|member| member.replaces == Some(old));
        successor.filter(|member| member.is_unheard()).map(|member| member.id)
    }

    /// What the tasks that may have a container on a node reserve there: thousandths of a core, bytes.
    pub fn reserved_on(&self, node: NodeId) -> (u64, u64) {
        self.index.usage.get(&node).map_or((0, 0), |usage| usage.reserved())
    }

    /// How many tasks, ended ones included, carry a template.
    pub fn template_uses(&self, service: ServiceId, template: TemplateVersion) -> u32 {
        self.index.template_uses.get(&(service, template)).copied().unwrap_or(0)
    }

    /// The release of the oldest manager; `None` before any manager has reported its version.
    pub fn managers_version(&self) -> Option<MinorVersion> {
        self.members().filter_map(|member| MinorVersion::parse(&member.version)).min()
    }

    /// Whether a node's agent is of an earlier release than all managers. It may not know every
    /// field of a spec, so its node gets no new tasks.
    pub fn has_outdated_agent(&self, node: &Node) -> bool {
        self.managers_version().is_some_and(|managers| managers.is_newer_than(&node.facts.agent))
    }

    /// Whether updates of a service start a replica before they stop its predecessor.
    pub fn starts_first(&self, service: &Service) -> bool {
        service.rollout_spec().order_with(|| self.replicas_of_service(service.id)).start_first
    }

    /// Whether a task runs what its service declares now: the newest template, or one of the same contents and the same
    /// image (after a rollback the tasks that were never replaced), on a node where that may run. False when the service is gone.
    pub fn is_current(&self, task: &Task) -> bool {
        let Some(service) = self.service(task.service) else { return false };
        let contents = |version| service.template_of(version);
        let same_contents = || match (contents(task.template), contents(service.template)) {
            (Some(own), Some(wanted)) => own == wanted || self.differs_in_place(task, own, wanted),
            _ => false,
        };
        let same_pin = || service.pins.get(&task.template) == service.pins.get(&service.template);
        task.template == service.template
            || (same_contents() && same_pin() && self.may_take_over(service, task))
    }

    /// Whether the newest release may keep a replica of an earlier one with the same contents. A
    /// release judges only what it has made itself, so one that has failed would pass.
    fn may_take_over(&self, service: &Service, task: &Task) -> bool {
        // A release that tolerates failures is done while the replica before still serves.
        let is_before = |other: &Task| other.is_active() && other.created < task.created;
        if task.faulted.is_some() && self.tasks_of_slot(task.service, task.slot).any(is_before) {
            return false;
        }
        let Some(newest) = service.release(service.template) else { return task.faulted.is_none() };
        let mut since = service.releases.iter().filter(|it| it.number >= task.template);
        let canaries = service.rollout.as_ref().filter(|rollout| rollout.canary.is_some());
        // A release may have left the history. If it came after the last good one, it was not done.
        let is_known = |it: &Rollout| {
            service.release(task.template).is_some() || it.from.is_some_and(|from| from < task.template)
        };
        let is_untried = canaries.is_some_and(is_known) && !since.any(|it| it.result == ReleaseResult::Done);
        let has_failed = task.faulted.is_some() && !service.was_done(task.template);
        // A way back judges nothing.
        newest.returns_to.is_some() || !(has_failed || is_untried)
    }

    /// Whether templates differ only in where a task may run, and it runs where the newer one allows it too.
    fn differs_in_place(&self, task: &Task, own: &TaskTemplate, wanted: &TaskTemplate) -> bool {
        let TaskTemplate { container, placement, .. } = own;
        let same = own.differs_in_placement_at_most(wanted);
        let constraints = &wanted.placement.constraints;
        let node = task.node.and_then(|node| self.node(node));
        // No constraint takes a replica away from its data.
        let has_data = container.volumes().next().is_some();
        let is_admitted =
            node.is_some_and(|node| has_data || constraints.iter().all(|constraint| constraint.admits(node)));
        // What has completed does not run again for what becomes of its node after the release.
        let has_completed = task.observed.state == TaskState::Completed
            && self.service(task.service).is_some_and(Service::is_rolled_out);
        // With data, the limit in a replica's own template says whose the volume is.
        let most = wanted.placement.max_per_node;
        // One that stands by would need its place again.
        let has_ended = task.desired == DesiredState::Running && task.observed.state.is_terminal();
        let is_within =
            || !has_data && (most == 0 || has_ended || self.before_on_node(task, most) < most as usize);
        same && (is_admitted || has_completed) && (most == placement.max_per_node || is_within())
    }

    /// How many replicas of its service stay on a task's node rather than it, where `most` may:
    /// those that were placed under this limit, and those of lower slots.
    fn before_on_node(&self, task: &Task, most: u32) -> usize {
        let (Some(service), Some(node)) = (self.service(task.service), task.node) else { return 0 };
        let has_limit = |it: &Task| {
            service.template_of(it.template).is_some_and(|own| own.placement.max_per_node == most)
        };
        let others = self.tasks_on_node(node).filter(|it| it.service == task.service && it.is_active());
        let others = others.filter(|it| it.slot != task.slot && it.slot != Slot::HOOK);
        others.filter(|it| it.slot < task.slot || has_limit(it)).count()
    }

    /// The newest event's revision; zero before the first. A watch that begins now resumes after it.
    pub fn revision(&self) -> Revision {
        self.events.newest()
    }

    /// The events after a revision, oldest first; `None`: all that are kept.
    ///
    /// # Errors
    /// [`Resync`] when some of them are no longer kept, or when the revision lies beyond what was applied here (the
    /// watcher comes from a manager that was ahead of this one).
    pub fn events_after(&self, after: Option<Revision>) -> Result<impl Iterator<Item = &Event>, Resync> {
        self.events.after(after, self.applied)
    }

    /// A hash over everything that is replicated; equal on all managers at an equal [`applied`](Self::applied) index
    /// (invariant I3). Linear in the cluster's record the first time after that has changed, then O(1).
    pub fn hash(&self) -> u64 {
        let mut hash = model::hash::Fnv::new();
        hash.write_u64(self.sum_with_cluster());
        hash.write_u64(self.applied);
        hash.write_u64(self.time.0);
        hash.finish()
    }

    /// A hash over objects and events alone: what a rejected command leaves as it was. Linear in the number of
    /// remembered requests.
    pub fn objects_hash(&self) -> u64 {
        self.sum_with_cluster().wrapping_sub(self.requests.sum()).wrapping_sub(self.audit.sum())
    }

    fn sum_with_cluster(&self) -> u64 {
        self.sum.wrapping_add(*self.cluster_hash.get_or_init(|| self.rebuilt_cluster_hash()))
    }

    fn slot_range(&self, first: SlotKey, last: SlotKey) -> impl Iterator<Item = &Task> {
        self.index.slots.range(first..=last).filter_map(|(_, _, id)| self.task(*id))
    }
}

type SlotKey = (ServiceId, Slot, TaskId);
