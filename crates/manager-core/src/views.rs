//! Answers made from the state: lists, single objects, the status, where logs come from. Those that
//! read many tasks are in `listing`.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use consensus::Role;
use control::routes;
use model::{
    cluster::Member,
    command::Rejection,
    id::{MemberId, NodeId, TaskId},
    identity::Identity,
    message,
    node::NodeState,
    request::{
        ApiError, ClusterStatus, EndpointRow, EndpointsView, ErrorCode, LogSource, MemberStatus, Request,
        Response, Waiting,
    },
    service::Service,
    session::{LogOptions, ManagerMessage},
    status::{Message, SubjectKind},
    task::Task,
};

use crate::{
    Action, Manager,
    access::{Person, roles},
    seen::FEW,
};

/// Log streams of one request: more cannot be read, and each is a stream of its own.
pub(crate) const MAX_LOG_STREAMS: usize = 256;

impl Manager {
    /// The answer to a read, from the state as it is applied here.
    pub(crate) fn view(&self, request: &Request) -> Result<Response, ApiError> {
        Ok(match request {
            Request::List(kind) => self.list(*kind),
            Request::ListCrons => Response::Crons(self.store.crons().cloned().collect()),
            Request::GetEndpoints(reference) => {
                Response::Endpoints(Box::new(self.endpoints(self.store.resolve_service(reference)?)))
            }
            Request::ListMembers => Response::Members(self.member_rows()),
            Request::ListTokens => Response::Tokens(self.store.tokens().cloned().collect()),
            Request::ListDeployTokens => Response::DeployTokens(self.deploy_token_views()),
            Request::GetTraffic { of, span } => Response::Traffic(self.traffic(of.as_deref(), *span)?),
            Request::ListUsers => Response::Users(self.store.users().to_vec()),
            Request::GetAudit { after } => self.audit_page(*after)?,
            Request::ListItems(kind) => self.item_views(*kind),
            Request::GetItem { kind, name } => self.item_with_value(*kind, name)?,
            Request::GetKeys => Response::Keys(self.keys_view()),
            Request::ListLoginMethods => Response::LoginMethods(self.login_method_views()),
            Request::ListLogins => Response::Logins(self.login_offers()),
            Request::ListJoiners => Response::Joiners(self.joiner_views()),
            Request::GetAuthority => Response::Authority(Box::new(self.authority_view()?)),
            // Changes, and what is answered with more than the state.
            _ => {
                return Err(ApiError::internal("this request has no view"));
            }
        })
    }

    fn late(&self, task: TaskId) -> u64 {
        self.lead.as_ref().map_or(0, |lead| lead.outliers.late(task))
    }

    /// Of a service: what its clients were not given, because it took too long or nothing answers.
    pub(crate) fn failed_requests(&self, reference: &str) -> Vec<Message> {
        let Ok(service) = self.store.resolve_service(reference) else { return Vec::new() };
        let late: u64 = self.store.replicas_of_service(service.id).map(|task| self.late(task.id)).sum();
        let sentence = message!(RequestsTimedOut { late });
        (late > 0).then_some(sentence).into_iter().chain(self.never_answered(service, 1)).collect()
    }

    /// That at least so many requests failed at replicas that have answered none well.
    fn never_answered(&self, service: &Service, at_least: u64) -> Option<Message> {
        let failed: u64 = self.store.replicas_of_service(service.id).map(|task| self.all_failed(task)).sum();
        let targets: BTreeSet<String> =
            service.spec.ports.iter().map(|port| port.target.to_string()).collect();
        let targets: Vec<String> = targets.into_iter().collect();
        (failed >= at_least && !targets.is_empty())
            .then(|| message!(NoRequestAnswered { failed, ports: targets.join(", ") }))
    }

    fn all_failed(&self, task: &Task) -> u64 {
        self.lead.as_ref().map_or(0, |lead| lead.outliers.all_failed(task.id, self.cluster_time()))
    }

    /// Services whose replicas are all healthy, and answer no request.
    pub(crate) fn unanswered_waiting(&self) -> Vec<Waiting> {
        let failing = self.lead.iter().flat_map(|lead| lead.outliers.failing());
        let services: BTreeSet<_> = failing.filter_map(|task| Some(self.store.task(task)?.service)).collect();
        let waiting = |service: &Service| {
            let active = || self.store.replicas_of_service(service.id).filter(|task| task.is_active());
            let fails = |task: &Task| task.observed.is_healthy() && self.all_failed(task) > 0;
            let is_useless = active().next().is_some() && active().all(fails);
            let why = self.never_answered(service, FEW).filter(|_| is_useless)?;
            Some(Waiting::new(control::subject(service), why, service.updated))
        };
        services.into_iter().filter_map(|id| waiting(self.store.service(id)?)).collect()
    }

    fn endpoints(&self, service: &Service) -> EndpointsView {
        let hostname = |id| self.store.node(id).map(|node| node.facts.hostname.clone());
        let present =
            self.store.replicas_of_service(service.id).filter(|task| !task.observed.state.is_terminal());
        let rows = present.map(|task| {
            let why = routes::out_of_rotation(&self.store, task);
            EndpointRow {
                task: task.id,
                slot: task.slot,
                node: task.node.and_then(hostname).unwrap_or_default(),
                ready: why.is_none(),
                why: why.unwrap_or_default(),
                addresses: task.observed.addresses.iter().map(|address| address.address).collect(),
                late: self.late(task.id),
            }
        });
        let up = self.store.nodes().filter(|node| node.state == NodeState::Ready && routes::is_ingress(node));
        let ingress = up.filter(|_| !service.spec.ports.is_empty());
        EndpointsView {
            service: service.spec.name.clone(),
            ports: service.spec.ports.clone(),
            addresses: routes::networks_of(&self.store, service)
                .filter_map(|network| Some((network.spec.name.clone(), network.address_of(service.id)?)))
                .collect(),
            endpoints: rows.collect(),
            ingress: ingress.map(|node| (node.facts.hostname.clone(), node.facts.mesh.clone())).collect(),
            problems: control::problems_on_nodes(&self.store, service),
            behind: self.routers_behind(),
        }
    }

    fn member_rows(&self) -> Vec<MemberStatus> {
        let matched = self.node.matched();
        let leader = self.node.leader();
        let alive = self.alive();
        let row = |member: &Member| self.member_row(member, leader, &matched, &alive);
        self.store.members().map(row).collect()
    }

    fn member_row(
        &self,
        member: &Member,
        leader: Option<MemberId>,
        matched: &BTreeMap<MemberId, u64>,
        alive: &BTreeSet<MemberId>,
    ) -> MemberStatus {
        let id = member.id;
        let me = id == self.config.member;
        let known = matched.get(&id).copied();
        MemberStatus {
            member: member.clone(),
            voter: self.node.membership().votes_now(id),
            leader: leader == Some(id),
            reachable: alive.contains(&id),
            disk_hangs: self.disk_hangs_of(id),
            matched: known.unwrap_or(if me { self.node.last_index() } else { 0 }),
        }
    }

    /// Without what it takes all tasks or services to say: a [`Listing`](crate::Listing) adds that.
    pub(crate) fn cluster_status(&self) -> Result<ClusterStatus, ApiError> {
        let Some(cluster) = self.store.cluster() else {
            return Err(ApiError::new(ErrorCode::Unavailable, message!(StateNotReceived)));
        };
        let nodes = self.store.nodes();
        let ready = nodes.filter(|node| node.state == NodeState::Ready).count();
        Ok(ClusterStatus {
            cluster: cluster.id,
            settings: cluster.settings.clone(),
            answered_by: self.config.member,
            leader: self.node.leader(),
            term: self.node.term(),
            applied: self.node.applied(),
            time: self.cluster_time(),
            members: self.member_rows(),
            nodes_ready: (to_u32(ready), to_u32(self.store.node_count())),
            services: to_u32(self.store.service_count()),
            tasks_running: (0, 0),
            waiting: self.managers_waiting(),
            volumes_without_backup: Vec::new(),
            confirmed_volumes: (cluster.volume_copies.keys())
                .filter(|volume| self.store.confirmed_nodes(volume).next().is_some())
                .cloned()
                .collect(),
        })
    }

    /// What waits for people among the managers themselves.
    fn managers_waiting(&self) -> Vec<Waiting> {
        let newest = self.store.members().map(|member| member.joined).max().unwrap_or_default();
        let waiting = |part: &str, why| Waiting::new(SubjectKind::Cluster.named(part), why, newest);
        let mut list = self.restore_waiting();
        list.extend(self.membership_advice().map(|why| waiting("managers", why)));
        list.extend(self.data_keys_wait().map(|why| waiting("secrets", why)));
        list.extend(self.rotation_waits());
        list.extend(self.state_waits());
        list.extend(self.backups_wait());
        let rehearsal = message!(Rehearsal);
        list.extend(self.store.is_rehearsal().then(|| waiting("cluster", rehearsal)));
        list.extend(self.logins_waiting());
        list.extend(self.registries_waiting());
        list.extend(self.joiner_views().into_iter().map(|view| {
            let why = message!(JoinerWaits { name: view.name });
            Waiting::new(SubjectKind::Manager.named(&view.name), why, view.since)
        }));
        if self.node.role() == Role::Leader {
            let silent = self.member_rows().into_iter().filter(|row| !row.reachable);
            list.extend(silent.map(|row| {
                let Member { id, name, address, joined, .. } = row.member;
                let since = self.time_before(self.silent_for(id));
                let is_new = since < joined;
                let start = if is_new { " It has joined, and may not be started yet." } else { "" };
                let disk =
                    self.disks.last_word_of(id).map(|it| format!(" It last said that {}.", it.words()));
                let disk = disk.unwrap_or_default();
                let why = message!(ManagerUnreachable { address, start, disk, id });
                Waiting::new(SubjectKind::Manager.named(name), why, since.max(joined))
            }));
        }
        list.extend(self.disks_waiting());
        list.extend(self.doubles_waiting());
        list.extend(self.time_waiting());
        list.extend(self.clocks_waiting());
        list
    }

    /// Opens a stream at each agent concerned and says which.
    pub(crate) fn plan_logs(
        &mut self,
        identity: &Identity,
        of: &str,
        options: &LogOptions,
    ) -> Result<Response, ApiError> {
        if let Some(search) = &options.search {
            return self.plan_search(identity, of, search, options);
        }
        let tasks = self.tasks_with_logs(of)?;
        if tasks.len() > MAX_LOG_STREAMS {
            let message = message!(TooManyTasksForLogs { of, tasks: tasks.len(), max: MAX_LOG_STREAMS });
            return Err(ApiError::new(ErrorCode::Exhausted, message));
        }
        self.have_reconnected(tasks.iter().filter_map(|task| task.node))?;
        let mut sources = Vec::new();
        if options.replaced {
            let once = LogOptions { follow: false, ..options.clone() };
            let replaced = self.replaced_tasks(identity, of)?.into_iter().take(MAX_LOG_STREAMS - tasks.len());
            sources.extend(replaced.map(|task| self.log_source(&task, &once)));
        }
        sources.extend(tasks.into_iter().map(|task| self.log_source(&task, options)));
        Ok(Response::LogPlan(sources))
    }

    /// The replaced tasks of a service whose lines `identity` can read now, the newest first.
    fn replaced_tasks(&self, identity: &Identity, of: &str) -> Result<Vec<Task>, ApiError> {
        let Ok(service) = self.store.resolve_service(of) else { return Ok(Vec::new()) };
        let person = Person { store: &self.store, identity, roles: &roles(&self.store, identity)? };
        let is_readable = |task: &&Task| {
            let node = task.node.and_then(|node| self.store.node(node));
            self.agent_of(task.node).is_some()
                && node.is_some_and(|node| node.facts.engine_ok && person.searches(service, node))
        };
        let replaced = |task: &&Task| !task.desired.has_container() && task.observed.attempt > 0;
        let tasks = self.store.tasks_of_service(service.id).filter(replaced).filter(is_readable);
        let mut tasks: Vec<Task> = tasks.cloned().collect();
        tasks.sort_by_key(|task| Reverse(task.since));
        Ok(tasks)
    }

    /// Opens a stream at each agent concerned, which tells what its tasks use.
    pub(crate) fn plan_stats(&mut self, of: Option<&str>, follow: bool) -> Result<Response, ApiError> {
        let tasks = match of {
            Some(of) => self.tasks_with_logs(of)?,
            None => self.store.tasks().filter(|task| task.desired.has_container()).cloned().collect(),
        };
        let mut by_node: BTreeMap<NodeId, Vec<TaskId>> = BTreeMap::new();
        for task in tasks {
            by_node.entry(task.node.unwrap_or_default()).or_default().push(task.id);
        }
        // Some have no node yet, and ended jobs outlast theirs.
        by_node.retain(|node, _| self.store.node(*node).is_some());
        if by_node.len() > MAX_LOG_STREAMS {
            let message = message!(TooManyNodesForStats { nodes: by_node.len(), max: MAX_LOG_STREAMS });
            return Err(ApiError::new(ErrorCode::Exhausted, message));
        }
        self.have_reconnected(by_node.keys().copied())?;
        let sources =
            by_node.into_iter().map(|(node, tasks)| self.stats_source(node, tasks, follow)).collect();
        Ok(Response::LogPlan(sources))
    }

    fn stats_source(&mut self, node: NodeId, tasks: Vec<TaskId>, follow: bool) -> LogSource {
        let name = self.store.node(node).map(|node| node.facts.hostname.clone()).unwrap_or_default();
        let task = tasks.first().copied().unwrap_or_default();
        let (stream, missing) = match self.agent_of(Some(node)) {
            Some((connection, _)) => {
                let stream = self.next_id();
                let message = ManagerMessage::OpenStats { stream, tasks, follow };
                self.act(Action::SendAgent { connection, message });
                (Some(stream), None)
            }
            None => (None, Some(format!("node \"{name}\" is not connected"))),
        };
        LogSource { stream, task, label: name.clone(), node: name, missing }
    }

    /// Of a service the tasks that have a container; of a task itself.
    fn tasks_with_logs(&self, of: &str) -> Result<Vec<Task>, ApiError> {
        match self.store.resolve_service(of) {
            Ok(service) => {
                let tasks = self.store.tasks_of_service(service.id);
                let shown = tasks.filter(|task| task.node.is_some() && task.desired.has_container());
                Ok(shown.cloned().collect())
            }
            Err(Rejection::Missing { .. }) => match self.store.resolve_task(of) {
                Ok(task) => Ok(vec![task.clone()]),
                Err(Rejection::Missing { .. }) => Err(crate::admit::not_found("service or task", of)),
                Err(other) => Err(other.into()),
            },
            Err(other) => Err(other.into()),
        }
    }

    fn log_source(&mut self, task: &Task, options: &LogOptions) -> LogSource {
        let service = self.store.service(task.service).map(|service| service.spec.name.clone());
        let node = task.node.and_then(|node| self.store.node(node)).map(|node| node.facts.hostname.clone());
        let connection = self.agent_of(task.node).map(|(connection, _)| connection);
        let stream = connection.map(|connection| {
            let stream = self.next_id();
            let message = ManagerMessage::OpenLogs { stream, task: task.id, options: options.clone() };
            self.act(Action::SendAgent { connection, message });
            stream
        });
        let missing = stream.is_none().then(|| match &node {
            Some(name) => format!("node \"{name}\" is not connected"),
            None if task.node.is_some() => "its node was removed".to_owned(),
            None => "the task has no node yet".to_owned(),
        });
        LogSource {
            stream,
            task: task.id,
            label: format!("{}.{}", service.unwrap_or_default(), task.slot),
            node: node.or_else(|| task.node.map(|id| id.to_string())).unwrap_or_default(),
            missing,
        }
    }
}

pub(crate) fn to_u32(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}
