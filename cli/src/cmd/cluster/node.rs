//! `node …`

use model::{
    id::NodeId,
    node::{Availability, Node, NodeClass, NodeState, Patience},
    request::{ClusterStatus, NodeChange, NodeView, Request, ServiceRow},
    service::{Mode, Slot, task::Task},
};

use crate::{
    args::{NodeCommand, NodeUpdate, WaitFlags},
    client::Client,
    cmd::{Session, cron, get_node, hosts, inspect, network},
    exit::{Code, Failure},
    output::{self, age, progress::Progress, rows},
    value, wait,
};

/// Runs a command about nodes.
///
/// # Errors
/// Why it did not do what it was asked.
pub async fn run(session: &Session, command: NodeCommand) -> Result<Code, Failure> {
    let client = session.client()?;
    match command {
        NodeCommand::Ls(flags) => {
            let nodes: Vec<NodeView> = client.ask(Request::ListNodes).await?;
            session.list(
                &flags,
                &nodes,
                |view| view.node.id.to_string(),
                || rows::nodes(&nodes, age::now()),
            )?;
            Ok(Code::DONE)
        }
        NodeCommand::Inspect { node } => {
            let view = get_node(&client, node).await?;
            let services = wait::service_names(&client).await?;
            session.print(&view, || inspect::node(&view, &services, age::now()));
            Ok(Code::DONE)
        }
        NodeCommand::Update(update) => {
            let wait = WaitFlags { detach: true, quiet: false };
            change(session, &client, update.node.clone(), from_flags(update)?, &wait).await
        }
        NodeCommand::Drain { node, despite_freeze, force, wait } => {
            let drain = NodeChange { despite_freeze, if_room: !force, ..availability(Availability::Drain) };
            change(session, &client, node, drain, &wait).await
        }
        NodeCommand::Activate { node } => {
            change(session, &client, node, availability(Availability::Active), &WaitFlags::default()).await
        }
        NodeCommand::Pause { node } => {
            change(session, &client, node, availability(Availability::Pause), &WaitFlags::default()).await
        }
        NodeCommand::Patience { server, workstation } => {
            let mut settings = network::settings(&client).await?;
            let patience = Patience {
                server: server.unwrap_or(settings.patience.server),
                workstation: workstation.unwrap_or(settings.patience.workstation),
            };
            if patience != settings.patience {
                settings.patience = patience.clone();
                client.change(Request::SetSettings(settings)).await?;
            }
            let [server, workstation] = [patience.server, patience.workstation].map(value::duration_text);
            session.print(&patience, || {
                format!("a server is down after {server} of silence, a workstation after {workstation}")
            });
            Ok(Code::DONE)
        }
        NodeCommand::Maintain(flags) => hosts::maintain(session, &client, &flags).await,
        NodeCommand::Install(flags) => hosts::install(session, &client, &flags).await,
        NodeCommand::Uninstall(flags) => hosts::uninstall(session, &client, &flags).await,
        NodeCommand::Rm { nodes, force } => remove(session, &client, &nodes, force).await,
    }
}

fn availability(availability: Availability) -> NodeChange {
    NodeChange { availability: Some(availability), ..NodeChange::default() }
}

fn from_flags(update: NodeUpdate) -> Result<NodeChange, Failure> {
    let change = NodeChange {
        availability: update.availability.map(Into::into),
        class: update.class.map(Into::into),
        set_labels: update.label_add,
        remove_labels: update.label_rm,
        resources: update.resource.into_iter().collect(),
        despite_freeze: update.despite_freeze,
        if_room: false,
    };
    if change == (NodeChange { despite_freeze: change.despite_freeze.clone(), ..NodeChange::default() }) {
        return Err(Failure::invalid(
            "nothing to change: give --availability, --class, --label-add, --label-rm or --resource",
        ));
    }
    // As with `docker node update`, a drain by this command is not refused.
    let if_room = !update.force && change.availability != Some(Availability::Drain);
    Ok(NodeChange { if_room, ..change })
}

async fn change(
    session: &Session,
    client: &Client,
    node: String,
    change: NodeChange,
    flags: &WaitFlags,
) -> Result<Code, Failure> {
    let NodeView { node: Node { id, state, spec, facts, .. }, tasks, .. } = get_node(client, node).await?;
    if let Some(label) = change.remove_labels.iter().find(|label| !spec.labels.contains_key(*label)) {
        let host = &facts.hostname;
        return Err(Failure::invalid(format!(
            "node {host} has no label {label}; see orchctl node inspect {host}"
        )));
    }
    let drains = change.availability == Some(Availability::Drain);
    let is_unchecked = drains && !change.if_room && flags.detach;
    let (_, index) = client.change(Request::UpdateNode { node: id.to_string(), change }).await?;
    let is_replica = |task: &Task| task.is_active() && matches!(task.slot, Slot::Replica(_));
    if is_unchecked && tasks.iter().any(is_replica) {
        output::warn(format!(
            "the replicas on {} stop even if no other node has room for them; orchctl status names those that wait",
            facts.hostname
        ));
    }
    if drains && state != NodeState::Down && !flags.detach {
        wait_until_empty(session, client, id, index, flags).await?;
    }
    let view = get_node(client, id.to_string()).await?;
    let host = &facts.hostname;
    if drains && view.node.state == NodeState::Down {
        output::note(format!("{host} is down: what still runs there stops when it is back"));
    }
    if drains {
        for (volume, used) in used_volumes(client, &view).await? {
            output::note(match used {
                Use::Copy => {
                    format!("the copy of volume {volume} stays on {host}, and its replica waits for it")
                }
                Use::Home | Use::Failover(_) => format!(
                    "volume {volume} stays on {host}; to another node, with the services that use it: orchctl volume \
                     move {volume} --to NODE"
                ),
            });
        }
    }
    if (spec.class, view.node.spec.class) == (NodeClass::Server, NodeClass::Workstation) {
        output::warn(format!("{host} does not answer on published ports any more: only servers do"));
    }
    session.print(&view, || if flags.quiet { id.to_string() } else { sentence(&view) });
    Ok(Code::DONE)
}

async fn wait_until_empty(
    session: &Session,
    client: &Client,
    node: NodeId,
    index: u64,
    flags: &WaitFlags,
) -> Result<(), Failure> {
    let mut progress = Progress::new(flags.quiet || session.global.json);
    let waited =
        wait::bounded(client, "the drain", wait::drained(client, node, (index, true), &mut progress)).await;
    progress.finish();
    waited
}

/// How services use a volume of a node.
enum Use {
    /// They wait for it when the node is drained or gone.
    Home,
    /// It is one replica's own copy.
    Copy,
    /// This service goes on elsewhere when the node is gone.
    Failover(String),
}

/// The volumes of a node that are in use there, or at home.
async fn used_volumes(client: &Client, view: &NodeView) -> Result<Vec<(String, Use)>, Failure> {
    let NodeView { node, tasks, .. } = view;
    if node.facts.volumes.is_empty() {
        return Ok(Vec::new());
    }
    let mut services: Vec<ServiceRow> = client.ask(Request::ListServices).await?;
    // Of a global service's volume, and of a cache, every node has its own.
    services.retain(|row| {
        row.service.spec.mode != Mode::Global && tasks.iter().any(|task| task.service == row.service.id)
    });
    // Between its runs a cron has no task there.
    let mut crons = cron::crons(client).await.unwrap_or_default();
    crons.retain(|cron| cron.spec.job.mode != Mode::Global);
    let homes = client.ask::<ClusterStatus>(Request::GetStatus).await?.settings.volume_homes;
    let used = |volume: &String| {
        let specs = services.iter().map(|row| &row.service.spec).chain(crons.iter().map(|it| &it.spec.job));
        let users = specs.filter(|spec| spec.template.container.volumes().any(|it| it == volume));
        let mut writers = users.clone().filter(|spec| spec.template.container.writes_volume(volume));
        let home = homes.get(volume);
        home.map_or(users.count() > 0, |home| *home == node.id).then_some(())?;
        let special = writers.find_map(|spec| match &spec.failover {
            Some(_) if spec.mode != Mode::Replicated(0) => Some(Use::Failover(spec.name.clone())),
            _ => (home.is_none() && spec.has_a_node_each()).then_some(Use::Copy),
        });
        Some((volume.clone(), special.unwrap_or(Use::Home)))
    };
    Ok(node.facts.volumes.iter().filter_map(used).collect())
}

fn sentence(view: &NodeView) -> String {
    let tasks = view.tasks.iter().filter(|task| task.may_have_container()).count();
    let spec = &view.node.spec;
    let labels = if spec.labels.is_empty() { "none".into() } else { rows::pairs(&spec.labels) };
    format!(
        "{}: {}, {}, labels {labels}, {tasks} tasks",
        view.node.facts.hostname, spec.availability, spec.class
    )
}

async fn remove(session: &Session, client: &Client, nodes: &[String], force: bool) -> Result<Code, Failure> {
    // A mistyped name removes none of them.
    let mut views = Vec::new();
    for node in nodes {
        views.push(get_node(client, node.clone()).await?);
    }
    for (name, view) in nodes.iter().zip(views) {
        client.change(Request::RemoveNode { node: view.node.id.to_string(), force }).await?;
        if !session.global.json {
            output::step(name);
        }
        let spec = &view.node.spec;
        if !spec.labels.is_empty() {
            output::note(format!(
                "{name} had the labels {}, by which constraints and freezes chose it; a machine that joins in its place \
                 has none of them",
                rows::pairs(&spec.labels)
            ));
        }
        // Only its removal makes it the home of some. That is done, whatever becomes of this question.
        for (volume, used) in used_volumes(client, &view).await.unwrap_or_default() {
            let advice = match used {
                Use::Copy => "Its replica waits: orchctl why SERVICE".to_owned(),
                Use::Failover(service) => format!(
                    "Service {service} fails over to other data (orchctl why {service}), unless it is scaled to 0"
                ),
                Use::Home => format!(
                    "What mounts it waits for orchctl volume set-home {volume} NODE, and then starts with what that \
                     node has; to bring its files there first: orchctl volume restore {volume} --to NODE"
                ),
            };
            output::warn(format!("volume {volume} was on {name}, whose disk still has it. {advice}"));
        }
        if view.tasks.iter().any(Task::may_have_container) && view.node.state == NodeState::Ready {
            output::warn(format!(
                "the containers of {name} still run: stop its agent, then orch-agent leave"
            ));
        }
    }
    if session.global.json {
        output::json::print(nodes);
    }
    Ok(Code::DONE)
}
