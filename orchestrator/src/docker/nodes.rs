//! `/nodes`
//!
//! In Swarm managers are nodes. Here a manager is a program, beside an agent or alone: with one on its machine it is shown as that node's
//! role, alone as a drained node of its own.

use axum::{Json, body::Body, extract::Path};
use model::{
    hash::Fnv,
    id::NodeId,
    node::{Availability, Node, NodeState},
    request::{ApiError, ClusterStatus, MemberStatus, NodeChange, NodeView, Request},
    status::ReasonCode,
};
use serde_json::{Value, json};

use super::{
    Answered, Refusal, declaration,
    fields::{Fields, Notes},
    query::{Filters, Params},
    time,
};
use crate::http::Caller;

const FILTERS: [&str; 6] = ["id", "label", "membership", "name", "node.label", "role"];

/// A machine of the cluster.
pub struct Machine {
    /// It runs containers.
    pub node: Option<Node>,
    /// It has a manager.
    pub manager: Option<MemberStatus>,
}

/// How often a change is sent while that of another node is being committed, and the time between.
const ATTEMPTS: u32 = 50;
const PAUSE: std::time::Duration = std::time::Duration::from_millis(20);

/// `GET /nodes`
pub async fn list(caller: Caller, params: Params) -> Answered {
    let filters = params.filters(&FILTERS)?;
    let machines = as_the_leader_sees(&caller).await?;
    Ok(Json(machines.iter().filter(|machine| machine.is_asked_for(&filters)).map(Machine::shown).collect()))
}

/// `GET /nodes/{id}`
pub async fn inspect(caller: Caller, Path(id): Path<String>) -> Answered {
    Ok(Json(find(&caller, &id).await?.shown()))
}

/// `POST /nodes/{id}/update`
pub async fn update(
    caller: Caller,
    Path(id): Path<String>,
    params: Params,
    body: Body,
) -> Result<(), Refusal> {
    let given = declaration(&caller, body).await?;
    let machine = find(&caller, &id).await?;
    let Some(node) = &machine.node else { return Err(machine.runs_no_containers()) };
    // Against what a manager knew before it was cut off, a change might seem to be none.
    let NodeView { node, .. } = &caller.ask(Request::GetNode(node.id.to_string())).await?.try_into()?;
    if params.number("version")? != Some(node.generation.0) {
        let message = "rpc error: code = Unknown desc = update out of sequence";
        return Err(Refusal::new(::http::StatusCode::INTERNAL_SERVER_ERROR, message));
    }
    let change = wanted(&given, node, machine.role())?;
    if change == (NodeChange { if_room: change.if_room, ..NodeChange::default() }) {
        return Ok(());
    }
    let request = Request::UpdateNode { node: node.id.to_string(), change };
    // Nodes are judged one at a time, Ansible labels several at once, and no client asks again.
    for _ in 1..ATTEMPTS {
        match caller.ask(request.clone()).await {
            Err(error)
                if error.has(ReasonCode::NodeChangeInProgress) || error.has(ReasonCode::ChangeInProgress) =>
            {
                tokio::time::sleep(PAUSE).await
            }
            answer => return Ok(answer.map(drop)?),
        }
    }
    Ok(caller.ask(request).await.map(drop)?)
}

/// What a node's declaration changes.
fn wanted(given: &Value, node: &Node, present: &str) -> Result<NodeChange, ApiError> {
    let notes = Notes::default();
    let fields = Fields::new(given, &notes);
    let availability = match fields.text("Availability").as_deref() {
        Some("active") => Some(Availability::Active),
        Some("pause") => Some(Availability::Pause),
        Some("drain") => Some(Availability::Drain),
        other => {
            notes.problem(
                "Availability",
                format!("\"{}\" is none; write active, pause or drain", other.unwrap_or_default()),
            );
            None
        }
    };
    if fields.text("Role").is_some_and(|role| role != present) {
        notes.problem(
            "Role",
            "a manager is a program of its own here: see orch-manager join and orchctl manager rm",
        );
    }
    let labels = fields.map("Labels");
    let old = &node.spec.labels;
    let change = NodeChange {
        availability: availability.filter(|availability| *availability != node.spec.availability),
        remove_labels: old.keys().filter(|key| !labels.contains_key(*key)).cloned().collect(),
        // As in Swarm, a drain stops what has no other place.
        if_room: availability != Some(Availability::Drain) || node.spec.availability == Availability::Drain,
        set_labels: labels.into_iter().filter(|(key, value)| old.get(key) != Some(value)).collect(),
        ..NodeChange::default()
    };
    Ok(notes.finish(change)?.0)
}

/// `DELETE /nodes/{id}`
pub async fn remove(caller: Caller, Path(id): Path<String>, params: Params) -> Result<(), Refusal> {
    let machine = find(&caller, &id).await?;
    let Some(node) = &machine.node else { return Err(machine.runs_no_containers()) };
    caller.ask(Request::RemoveNode { node: node.id.to_string(), force: params.flag("force") }).await?;
    Ok(())
}

/// All machines, and how the cluster stands.
pub async fn all(caller: &Caller) -> Result<(Vec<Machine>, ClusterStatus), Refusal> {
    let nodes: Vec<NodeView> = caller.look(Request::ListNodes).await?.try_into()?;
    let status: ClusterStatus = caller.look(Request::GetStatus).await?.try_into()?;
    let mut managers = status.members.clone();
    let mut machines: Vec<Machine> = nodes
        .into_iter()
        .map(|view| {
            let here = managers.iter().position(|manager| is_on(manager, &view.node));
            Machine { node: Some(view.node), manager: here.map(|here| managers.remove(here)) }
        })
        .collect();
    machines.extend(managers.into_iter().map(|manager| Machine { node: None, manager: Some(manager) }));
    Ok((machines, status))
}

/// All machines, with the leader's word on which managers answer: followers do not know it.
async fn as_the_leader_sees(caller: &Caller) -> Result<Vec<Machine>, Refusal> {
    let (mut machines, own) = all(caller).await?;
    if own.members.iter().any(|manager| !manager.reachable) {
        let status: ClusterStatus = caller.see(Request::GetStatus, true).await?.response.try_into()?;
        for manager in machines.iter_mut().filter_map(|machine| machine.manager.as_mut()) {
            manager.reachable =
                status.members.iter().any(|it| it.member.id == manager.member.id && it.reachable);
        }
    }
    Ok(machines)
}

fn is_on(manager: &MemberStatus, node: &Node) -> bool {
    let host = host_of(&manager.member.address);
    manager.member.name == node.facts.hostname
        || host == node.facts.hostname
        || node.facts.mesh.as_deref().is_some_and(|mesh| host_of(mesh) == host)
}

/// By whole id, name, or beginning of the id.
async fn find(caller: &Caller, reference: &str) -> Result<Machine, Refusal> {
    let mut machines = as_the_leader_sees(caller).await?;
    let exact = machines.iter().position(|machine| machine.id() == reference || machine.name() == reference);
    let begin = || {
        let mut begin =
            machines.iter().enumerate().filter(|(_, machine)| machine.id().starts_with(reference));
        begin.next().filter(|_| begin.next().is_none()).map(|(at, _)| at)
    };
    match exact.or_else(begin) {
        Some(at) => Ok(machines.swap_remove(at)),
        None => Err(Refusal::missing("node", reference)),
    }
}

impl Machine {
    /// As every node's, also of one that is none.
    pub fn id(&self) -> String {
        let of_manager = |manager: &MemberStatus| {
            let mut hash = Fnv::new();
            hash.write(b"manager");
            hash.write_u64(manager.member.id.0);
            NodeId(hash.finish_mixed())
        };
        let id = self.node.as_ref().map(|node| node.id).or_else(|| self.manager.as_ref().map(of_manager));
        id.unwrap_or_default().to_string()
    }

    /// Its host's name.
    pub fn name(&self) -> &str {
        match (&self.node, &self.manager) {
            (Some(node), _) => &node.facts.hostname,
            (None, Some(manager)) => &manager.member.name,
            (None, None) => "",
        }
    }

    fn role(&self) -> &'static str {
        if self.manager.is_some() { "manager" } else { "worker" }
    }

    fn runs_no_containers(&self) -> Refusal {
        let name = self.name();
        Refusal::unknown_here(format!(
            "{name} has a manager and no agent: it runs no containers, and has neither labels nor an availability. See orchctl manager"
        ))
    }

    fn is_asked_for(&self, filters: &Filters) -> bool {
        let (spec, facts) =
            (self.node.as_ref().map(|node| &node.spec), self.node.as_ref().map(|node| &node.facts));
        let none = Default::default();
        filters.begins("id", &self.id())
            && filters.begins("name", self.name())
            && filters.is_word("role", self.role())
            && filters.is_word("membership", "accepted")
            && filters.labels("label", facts.map_or(&none, |facts| &facts.labels))
            && filters.labels("node.label", spec.map_or(&none, |spec| &spec.labels))
    }

    /// Where it is, for who wants to reach what runs there.
    pub fn address(&self) -> String {
        let of_manager = self.manager.as_ref().map(|manager| manager.member.address.as_str());
        let mesh = self.node.as_ref().and_then(|node| node.facts.mesh.as_deref());
        mesh.or(of_manager).map_or_else(|| self.name().to_owned(), |address| host_of(address).to_owned())
    }

    fn shown(&self) -> Value {
        let manager = self.manager.as_ref();
        let mut shown = match &self.node {
            Some(node) => self.shown_node(node),
            None => json!({
                "Version": { "Index": manager.map_or(1, |manager| manager.member.generation.0.max(1)) },
                "CreatedAt": manager.map(|manager| time(manager.member.joined)),
                "UpdatedAt": manager.map(|manager| time(manager.member.joined)),
                "Spec": { "Labels": {}, "Role": "manager", "Availability": "drain" },
                "Description": {
                    "Hostname": self.name(),
                    "Platform": { "OS": "linux", "Architecture": "" },
                    "Resources": {},
                    "Engine": { "EngineVersion": "" },
                },
                "Status": {
                    "State": if manager.is_some_and(|manager| manager.reachable || manager.leader) { "ready" } else { "unknown" },
                    "Addr": self.address(),
                },
            }),
        };
        shown["ID"] = json!(self.id());
        if let Some(manager) = manager {
            shown["ManagerStatus"] = json!({
                "Leader": manager.leader,
                "Reachability": if manager.reachable || manager.leader { "reachable" } else { "unreachable" },
                "Addr": manager.member.address,
            });
        }
        shown
    }

    fn shown_node(&self, node: &Node) -> Value {
        let facts = &node.facts;
        json!({
            "Version": { "Index": node.generation.0 },
            "CreatedAt": time(node.joined),
            "UpdatedAt": time(node.since),
            "Spec": {
                "Labels": node.spec.labels,
                "Role": self.role(),
                "Availability": node.spec.availability,
            },
            "Description": {
                "Hostname": facts.hostname,
                "Platform": { "OS": facts.os, "Architecture": facts.arch },
                "Resources": {
                    "NanoCPUs": facts.cpu_millis * 1_000_000,
                    "MemoryBytes": facts.memory,
                    "GenericResources": resources(node),
                },
                "Engine": { "EngineVersion": facts.engine, "Labels": facts.labels, "Plugins": [] },
                "TLSInfo": {},
            },
            "Status": {
                "State": match node.state {
                    NodeState::Joining => "unknown",
                    NodeState::Ready => "ready",
                    NodeState::Down => "down",
                },
                "Message": node.message.as_str(),
                "Addr": self.address(),
            },
        })
    }
}

/// Devices by name and resources by number.
fn resources(node: &Node) -> Vec<Value> {
    let counts = node.spec.resources.iter();
    let counts =
        counts.map(|(kind, value)| json!({ "DiscreteResourceSpec": { "Kind": kind, "Value": value } }));
    node.facts.devices.iter().filter_map(|device| named(device)).chain(counts).collect()
}

/// A device such as `nvidia.com/gpu=0`.
pub fn named(device: &str) -> Option<Value> {
    let (kind, name) = device.split_once('=')?;
    Some(json!({ "NamedResourceSpec": { "Kind": kind, "Value": name } }))
}

/// The host of `host:port`.
fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']'])
}

/// The machine of the manager that answers.
pub fn own<'a>(machines: &'a [Machine], status: &ClusterStatus) -> Option<&'a Machine> {
    let answers = |machine: &&Machine| {
        machine.manager.as_ref().is_some_and(|manager| manager.member.id == status.answered_by)
    };
    machines.iter().find(answers)
}
