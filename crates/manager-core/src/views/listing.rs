//! Answers that read many tasks. They are made from a copy of the state, which costs nothing; in a
//! large cluster on another thread, since no change and no heartbeat is to wait for a reader.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use model::{
    access::identity::Identity,
    id::{NodeId, ServiceId},
    node::{Node, NodeClass, NodeState},
    policy::PolicySpec,
    request::{
        ApiError, ClusterStatus, NetworkView, NodeView, Reference, Reply, Response, ServiceRow, ServiceView,
        TaskFilter, TaskNode, TaskRow, Waiting,
    },
    service::{
        Mode, Service,
        task::{DesiredState, Task, TaskState},
    },
    status::{Conditions, Message, convergence::Replicas},
    time::ClusterTime,
    traffic::network::Network,
};
use store::Store;

use crate::{
    lookup::to_u32,
    views::{
        hidden::{explained_to, shown_to},
        policies::{against_policies, policy_check, policy_waiting},
        stacks::{explain_stack, stack_views},
        unprotected::{explain_missing_backups, volumes_without_backup},
    },
};

/// An answer that is still to be made.
#[derive(Debug, Clone)]
pub struct Listing {
    /// The request that it answers.
    pub handle: u64,
    /// Who asks.
    pub identity: Identity,
    /// For how much longer that one waits.
    pub patience: Duration,
    pub(crate) question: Question,
    pub(crate) store: Store,
    /// The time of its newest entry; its own is that of the question.
    pub(crate) last_entry: ClusterTime,
    pub(crate) index: u64,
    pub(crate) stale: bool,
}

/// What is asked, with what only the manager itself knows of the answer.
#[derive(Debug, Clone)]
pub(crate) enum Question {
    Services,
    Service(Reference),
    Stacks(Option<String>),
    Tasks(TaskFilter),
    Nodes,
    Node(Reference),
    Networks,
    Network(Reference),
    Policies { with: Option<Box<PolicySpec>>, ownership: bool },
    Status { status: Result<Box<ClusterStatus>, ApiError>, unanswered: Vec<Waiting> },
    Explain { reference: Reference, failed: Vec<Message>, stalled: Option<Message> },
}

/// The replicas of a service, as [`ServiceRow`] counts them.
struct Counts {
    healthy: u32,
    running: u32,
    wanted: u32,
    completed: u32,
}

impl Listing {
    /// The answer, as of when the listing was made. Linear in the tasks that it is about.
    ///
    /// # Errors
    /// What it names is not there.
    pub fn answer(&self) -> Result<Reply, ApiError> {
        let store = &self.store;
        let response = match &self.question {
            Question::Services => Response::Services(self.service_rows().collect()),
            Question::Service(reference) => {
                Response::Service(Box::new(self.service_view(store.resolve_service(reference)?)))
            }
            Question::Stacks(name) => Response::Stacks(stack_views(
                store,
                name.as_deref(),
                || self.service_rows(),
                |it| self.service_view(it),
            )?),
            Question::Tasks(filter) => Response::Tasks(self.task_rows(filter)?),
            Question::Nodes => Response::Nodes(store.nodes().map(|node| self.node_view(node)).collect()),
            Question::Node(reference) => {
                Response::Node(Box::new(self.node_view(store.resolve_node(reference)?)))
            }
            Question::Networks => {
                Response::Networks(store.networks().map(|network| self.network_view(network)).collect())
            }
            Question::Network(reference) => {
                Response::Networks(vec![self.network_view(store.resolve_network(reference)?)])
            }
            Question::Policies { with, ownership } => {
                Response::PolicyCheck(policy_check(store, with.as_deref(), *ownership))
            }
            Question::Status { status, unanswered } => {
                let mut status = status.clone()?;
                let down = self.down_nodes();
                let counts = store.services().map(|service| self.counts(service, &down));
                status.tasks_running = counts.fold((0, 0), |sum, it| (sum.0 + it.running, sum.1 + it.wanted));
                status.waiting.splice(..0, control::waiting(store));
                status.waiting.extend(policy_waiting(store, self.last_entry));
                status.waiting.extend_from_slice(unanswered);
                status.volumes_without_backup = volumes_without_backup(store);
                Response::Status(status)
            }
            Question::Explain { reference, failed, stalled } => {
                let mut sentences = control::explain(store, reference);
                if !sentences.is_empty() {
                    sentences.splice(..0, stalled.clone());
                    let is_it = |waiting: &Waiting| waiting.object.name == *reference;
                    sentences.extend(against_policies(store, self.last_entry).filter(is_it).map(|it| it.why));
                }
                sentences.extend_from_slice(failed);
                sentences.extend(explain_missing_backups(store, reference));
                explained_to(store, &self.identity, reference, &mut sentences);
                sentences.extend(explain_stack(store, &self.identity, reference, |it| self.service_view(it)));
                Response::Explanation(sentences)
            }
        };
        Ok(Reply {
            response: shown_to(store, &self.identity, response),
            index: self.index,
            stale: self.stale,
        })
    }

    fn service_rows(&self) -> impl Iterator<Item = ServiceRow> {
        let (store, down) = (&self.store, self.down_nodes());
        let nodes = store.nodes().map(|node| control::task_node(&self.store, node));
        let troubled = nodes.filter(|node| {
            node.state == NodeState::Down || node.engine_down || node.engine_lost || node.frozen
        });
        let troubled: BTreeMap<NodeId, TaskNode> = troubled.map(|node| (node.id, node)).collect();
        store.services().map(move |service| {
            let Counts { healthy, running, wanted, completed } = self.counts(service, &down);
            let replicas = Replicas {
                service,
                tasks: store.tasks_of_service(service.id).collect(),
                nodes: &troubled,
                global_tasks: wanted,
                serving: (healthy, wanted),
                now: store.time(),
            };
            // A list leaves out the history, which is most of a service's size.
            let service = Service {
                releases: Vec::new(),
                templates: BTreeMap::new(),
                previous: None,
                ..service.clone()
            };
            ServiceRow {
                service,
                healthy,
                running,
                wanted,
                completed,
                conditions: replicas.judge().conditions,
            }
        })
    }

    /// The nodes whose last reports say nothing.
    fn down_nodes(&self) -> BTreeMap<NodeId, &Node> {
        self.store.nodes().filter(|node| !node.has_current_reports()).map(|node| (node.id, node)).collect()
    }

    fn service_view(&self, service: &Service) -> ServiceView {
        let tasks: Vec<Task> = self.store.tasks_of_service(service.id).cloned().collect();

        let nodes: BTreeSet<_> = tasks.iter().filter_map(|task| task.node).collect();
        let nodes = || nodes.iter().filter_map(|id| self.store.node(*id));
        let down = nodes().filter(|node| !node.has_current_reports()).map(|node| (node.id, node)).collect();
        let counts = self.counts(service, &down);
        let view = ServiceView {
            nodes: nodes().map(|node| control::task_node(&self.store, node)).collect(),
            wanted: Some(control::wanted_tasks(&self.store, service)),
            service: service.clone(),
            tasks,
            conditions: Conditions::default(),
            slots: Vec::new(),
            surplus: Vec::new(),
        };
        view.judged((counts.healthy, counts.wanted), self.store.time())
    }

    /// What a node said last does not count if it is `down`, or its engine is.
    fn counts(&self, service: &Service, down: &BTreeMap<NodeId, &Node>) -> Counts {
        let [mut active, mut healthy, mut running, mut completed] = [0; 4];
        for task in self.store.replicas_of_service(service.id) {
            let lost = task.node.and_then(|node| down.get(&node));
            let is_heard = lost.is_none();
            // Being off is normal for a workstation: a global service lacks nothing there.
            let is_off = service.spec.mode == Mode::Global
                && lost
                    .is_some_and(|it| it.state == NodeState::Down && it.spec.class == NodeClass::Workstation);
            active +=
                u32::from((task.is_active() || control::is_given_up(&self.store, service, task)) && !is_off);
            healthy += u32::from(is_heard && task.is_active() && task.observed.is_healthy());
            running += u32::from(is_heard && !task.stands_by() && task.observed.state == TaskState::Running);
            let counts = || service.job.is_some() || control::keeps_slot(&self.store, service, task);
            completed += u32::from(task.observed.state == TaskState::Completed && counts());
        }
        if control::failover::is_filling(&self.store, service) {
            healthy = 0;
        }
        // Of the others only active tasks are wanted anyway.
        let done = if service.job.is_none() && service.spec.mode != Mode::Global { completed } else { 0 };
        Counts {
            healthy,
            running,
            wanted: control::wanted_beside(&self.store, service, active).saturating_sub(done),
            completed,
        }
    }

    fn task_rows(&self, filter: &TaskFilter) -> Result<Vec<TaskRow>, ApiError> {
        let service =
            filter.service.as_ref().map(|reference| self.store.resolve_service(reference)).transpose()?;
        let node = filter.node.as_ref().map(|reference| self.store.resolve_node(reference)).transpose()?;
        let (service, node) = (service.map(|service| service.id), node.map(|node| node.id));
        let wanted = |task: &&Task| {
            let of_job = || self.store.service(task.service).is_some_and(|service| service.job.is_some());
            let ended =
                task.observed.state.is_terminal() && (task.desired == DesiredState::Stopped || of_job());
            (filter.all || !ended)
                && service.is_none_or(|service| task.service == service)
                && node.is_none_or(|node| task.node == Some(node))
        };
        let row = |task: &Task| self.task_row(task);
        Ok(match (service, node) {
            (Some(service), _) => self.store.tasks_of_service(service).filter(wanted).map(row).collect(),
            (None, Some(node)) => self.store.tasks_on_node(node).filter(wanted).map(row).collect(),
            (None, None) => self.store.tasks().filter(wanted).map(row).collect(),
        })
    }

    fn task_row(&self, task: &Task) -> TaskRow {
        let service = self.store.service(task.service);
        let template = service.and_then(|service| service.template_of(task.template));
        let node = task.node.and_then(|node| self.store.node(node));
        TaskRow {
            task: task.clone(),
            service: service.map(|service| service.spec.name.clone()).unwrap_or_default(),
            node: node.map(|node| node.facts.hostname.clone()).unwrap_or_default(),
            node_down: node.is_some_and(|node| node.state == NodeState::Down),
            engine_down: node.is_some_and(|node| !node.facts.engine_ok),
            image: template.map(|template| template.container.image.clone()).unwrap_or_default(),
        }
    }

    fn network_view(&self, network: &Network) -> NetworkView {
        let name = |id: &ServiceId| self.store.service(*id).map(|service| service.spec.name.clone());
        let mut services: Vec<_> =
            network.addresses.keys().filter_map(|id| Some((name(id)?, network.address_of(*id)?))).collect();
        services.sort();
        let tasks = network.addresses.keys().flat_map(|id| self.store.tasks_of_service(*id));
        let nodes: BTreeSet<_> =
            tasks.filter(|task| !task.observed.state.is_terminal()).filter_map(|task| task.node).collect();
        NetworkView { network: network.clone(), services, nodes: to_u32(nodes.len()) }
    }

    fn node_view(&self, node: &Node) -> NodeView {
        NodeView {
            node: node.clone(),
            tasks: self.store.tasks_on_node(node.id).cloned().collect(),
            reserved: self.store.reserved_on(node.id),
            outdated: self.store.has_outdated_agent(node),
        }
    }
}
