//! `import swarm`: the declarations of a Docker Swarm, in this cluster.
//!
//! It asks an engine of the Swarm what is declared there, and hands that to a manager as Docker's own client would: the managers say what
//! differs. What runs is not touched. A volume may have one writer only, and a port one owner, so services are made without replicas, to be
//! started when the Swarm's have stopped.

use std::{collections::BTreeMap, path::Path};

use declaration::swarm;
use http_body_util::{BodyExt as _, Empty};
use hyper_util::rt::TokioIo;
use model::{
    cluster::ObjectKind,
    node::Availability,
    request::{ItemView, NetworkView, NodeChange, NodeView, Request, ServiceRow},
    service::{
        item::ItemKind,
        placement::{Attribute, Constraint},
    },
    stack::NAMESPACE,
};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, json};
use tokio::net::UnixStream;

use super::Session;
use crate::{
    args::ImportCommand,
    client::Client,
    exit::{Code, Failure},
    output::{self, table::Table},
};

/// What became of one object, or would.
#[derive(Debug, Serialize)]
struct Step {
    kind: &'static str,
    name: String,
    /// `create`, `there`, `skipped`, `missing`, `refused`.
    what: &'static str,
    /// What differs, or what to do.
    remarks: Vec<String>,
}

/// Runs a command about what comes from elsewhere.
///
/// # Errors
/// The other side or the cluster cannot be asked.
pub async fn run(session: &Session, command: ImportCommand) -> Result<Code, Failure> {
    let ImportCommand::Swarm { from, stack, start, dry_run } = command;
    let swarm = Swarm::read(&from).await?;
    let import = Import { swarm, client: session.client()?, stacks: stack, start, dry_run };
    let is_there =
        |stack: &&String| import.swarm.services.iter().any(|it| it["Spec"]["Labels"][NAMESPACE] == **stack);
    if let Some(stack) = import.stacks.iter().find(|stack| !is_there(stack)) {
        return Err(Failure::invalid(format!(
            "--stack {stack}: the Swarm has none of that name (docker stack ls)"
        )));
    }
    let mut steps = import.networks().await?;
    steps.extend(import.items().await?);
    steps.extend(import.labels().await?);
    let (services, replicas) = import.services(&steps).await?;
    steps.extend(services);
    session.print(&steps, || {
        let mut table = Table::new(["KIND", "NAME", "", "REMARK"]);
        for step in &steps {
            table.row([
                step.kind.to_owned(),
                step.name.clone(),
                step.what.to_owned(),
                step.remarks.join("; "),
            ]);
        }
        if table.is_empty() { "there is nothing to import".to_owned() } else { table.to_string() }
    });
    if dry_run {
        output::note("nothing was changed");
    } else if !replicas.is_empty() {
        output::note(format!("when the Swarm's services have stopped: orchctl scale {}", replicas.join(" ")));
    }
    let is_whole = steps.iter().all(|step| !["missing", "refused"].contains(&step.what));
    Ok(if is_whole { Code::DONE } else { Code::ERROR })
}

/// What a Swarm's manager says.
struct Swarm {
    services: Vec<Value>,
    networks: Vec<Value>,
    configs: Vec<Value>,
    secrets: Vec<Value>,
    nodes: Vec<Value>,
}

impl Swarm {
    async fn read(from: &str) -> Result<Self, Failure> {
        let Some(socket) = from.strip_prefix("unix://").map(Path::new) else {
            return Err(Failure::invalid(format!(
                "--from {from}: write unix:// and the path of the engine's socket"
            )));
        };
        let mut swarm = Self {
            services: ask(socket, "/services").await?,
            networks: ask(socket, "/networks").await?,
            configs: ask(socket, "/configs").await?,
            secrets: ask(socket, "/secrets").await?,
            nodes: ask(socket, "/nodes").await?,
        };
        let lists = swarm.services.iter().filter_map(|it| it["Spec"]["TaskTemplate"]["Networks"].as_array());
        for id in lists.flatten().map(|network| text(network, "/Target")) {
            // The host's network has a second id in the Swarm, which no list shows.
            if !swarm.networks.iter().any(|known| known["Id"] == id) {
                let found = ask(socket, &format!("/networks/{id}?scope=swarm")).await;
                swarm.networks.extend(found.ok());
            }
        }
        Ok(swarm)
    }

    /// A service's declaration, with what the Swarm knows beside it written into it.
    fn spec_of(&self, service: &Value) -> Value {
        let mut spec = service["Spec"].clone();
        for network in entries(&mut spec, "/TaskTemplate/Networks") {
            if let Some(known) = self.networks.iter().find(|known| known["Id"] == network["Target"]) {
                network["Target"] = known["Name"].clone();
            }
        }
        // Clients know the numbers that the Swarm chose. It keeps the order of the ports.
        let served = service["Endpoint"]["Ports"].as_array().into_iter().flatten();
        for (port, served) in entries(&mut spec, "/EndpointSpec/Ports").zip(served) {
            let is_chosen = port["PublishedPort"].as_u64().unwrap_or(0) == 0;
            if is_chosen && port["TargetPort"] == served["TargetPort"] && served["PublishedPort"].is_u64() {
                port["PublishedPort"] = served["PublishedPort"].clone();
            }
        }
        // What has run alone so far must not get a second replica beside it by our default.
        if spec["UpdateConfig"]["Order"].as_str().is_none_or(str::is_empty)
            && spec["Mode"]["Replicated"].is_object()
        {
            spec["UpdateConfig"]["Order"] = "stop-first".into();
        }
        for constraint in entries(&mut spec, "/TaskTemplate/Placement/Constraints") {
            if let Some(spelled) = constraint.as_str().and_then(|text| self.spelled(text)) {
                *constraint = spelled.into();
            }
        }
        spec
    }

    /// A constraint with its value as the nodes spell it: a Swarm compares without case.
    fn spelled(&self, text: &str) -> Option<String> {
        let constraint = swarm::constraint(text).ok()?;
        let values = self.nodes.iter().filter_map(|node| match &constraint.attribute {
            Attribute::Hostname => node["Description"]["Hostname"].as_str(),
            Attribute::Label(key) => node["Spec"]["Labels"][key].as_str(),
            Attribute::EngineLabel(key) => node["Description"]["Engine"]["Labels"][key].as_str(),
            _ => None,
        });
        let same = values.filter(|value| value.eq_ignore_ascii_case(&constraint.value));
        let value = same.max_by_key(|value| **value == constraint.value)?.to_owned();
        Some(Constraint { value, ..constraint }.to_string())
    }
}

/// The entries of a list in a declaration; none if it has no such list.
fn entries<'a>(spec: &'a mut Value, path: &str) -> impl Iterator<Item = &'a mut Value> + use<'a> {
    spec.pointer_mut(path).and_then(Value::as_array_mut).into_iter().flatten()
}

/// What an engine answers to a GET.
async fn ask<T: DeserializeOwned>(socket: &Path, path: &str) -> Result<T, Failure> {
    let failed =
        |error: &dyn std::fmt::Display| Failure::error(format!("{}{path}: {error}", socket.display()));
    let stream = UnixStream::connect(socket).await.map_err(|error| failed(&error))?;
    let handshake = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await;
    let (mut sender, connection) = handshake.map_err(|error| failed(&error))?;
    let request = http::Request::get(path).header("host", "docker").body(Empty::<bytes::Bytes>::new());
    let request = request.map_err(|error| failed(&error))?;
    let answer = async {
        let answer = sender.send_request(request).await?;
        let status = answer.status();
        Ok::<_, hyper::Error>((status, answer.into_body().collect().await?.to_bytes()))
    };
    // The connection is driven for as long as the answer takes.
    let (status, body) = tokio::select! {
        answer = answer => answer.map_err(|error| failed(&error))?,
        ended = connection => return Err(failed(&ended.err().map_or_else(|| "it hung up".into(), |error| error.to_string()))),
    };
    let body: Value = serde_json::from_slice(&body).map_err(|error| failed(&error))?;
    if !status.is_success() {
        return Err(failed(&text(&body, "/message")));
    }
    serde_json::from_value(body).map_err(|error| failed(&error))
}

struct Import {
    swarm: Swarm,
    client: Client,
    /// Only these; all when empty.
    stacks: Vec<String>,
    start: bool,
    dry_run: bool,
}

impl Import {
    /// Whether something with these labels is to come.
    fn is_wanted(&self, labels: &Value) -> bool {
        self.stacks.is_empty()
            || labels[NAMESPACE].as_str().is_some_and(|stack| self.stacks.iter().any(|one| one == stack))
    }

    /// Whether a service that is to come names this id in a `list` of its template, as its `key`.
    fn is_used(&self, list: &str, key: &str, id: &Value) -> bool {
        let specs = self.swarm.services.iter().map(|service| &service["Spec"]);
        let lists = specs.filter(|spec| self.is_wanted(&spec["Labels"]));
        let mut named = lists.filter_map(|spec| spec["TaskTemplate"].pointer(list)?.as_array()).flatten();
        named.any(|entry| entry.get(key) == Some(id))
    }

    /// Hands a declaration to a manager, if there is none of that name.
    async fn create(
        &self,
        kind: &'static str,
        there: &[String],
        name: String,
        declared: &Value,
    ) -> Result<Step, Failure> {
        if there.contains(&name) {
            return Ok(Step { kind, name, what: "there", remarks: Vec::new() });
        }
        self.post(kind, name, declared, self.dry_run).await
    }

    async fn post(
        &self,
        kind: &'static str,
        name: String,
        declared: &Value,
        dry_run: bool,
    ) -> Result<Step, Failure> {
        let query = if dry_run { "?dry-run=1" } else { "" };
        let (status, answer) = self.client.post(&format!("/{kind}s/create{query}"), declared).await?;
        let warnings = answer["Warnings"].as_array().into_iter().flatten().chain([&answer["Warning"]]);
        let said =
            warnings.chain([&answer["message"]]).filter_map(Value::as_str).filter(|text| !text.is_empty());
        let remarks = said.map(str::to_owned).collect();
        Ok(Step { kind, name, what: if status.is_success() { "create" } else { "refused" }, remarks })
    }

    async fn networks(&self) -> Result<Vec<Step>, Failure> {
        let there: Vec<NetworkView> = self.client.ask(Request::List(ObjectKind::Network)).await?;
        let there: Vec<String> = there.into_iter().map(|view| view.network.spec.name).collect();
        let mut steps = Vec::new();
        for network in &self.swarm.networks {
            let is_own = network["Driver"] == "overlay" && network["Ingress"] != true;
            if is_own
                && (self.is_wanted(&network["Labels"]) || self.is_used("/Networks", "Target", &network["Id"]))
            {
                let [name, labels, internal] = ["Name", "Labels", "Internal"].map(|key| &network[key]);
                let declared = json!({
                    "Name": name, "Driver": "overlay", "Labels": labels, "Internal": internal,
                    "EnableIPv6": network["EnableIPv6"],
                });
                steps.push(self.create("network", &there, text(network, "/Name"), &declared).await?);
            }
        }
        Ok(steps)
    }

    /// Configs; of secrets nobody knows the value.
    async fn items(&self) -> Result<Vec<Step>, Failure> {
        let mut steps = Vec::new();
        for (kind, all) in [(ItemKind::Config, &self.swarm.configs), (ItemKind::Secret, &self.swarm.secrets)]
        {
            let there: Vec<ItemView> = self.client.ask(Request::List(ObjectKind::Item(kind))).await?;
            let there: Vec<String> = there.into_iter().map(|item| item.spec.name).collect();
            let (list, key) = match kind {
                ItemKind::Config => ("/ContainerSpec/Configs", "ConfigID"),
                ItemKind::Secret => ("/ContainerSpec/Secrets", "SecretID"),
            };
            let comes = |item: &&Value| {
                self.is_wanted(&item["Spec"]["Labels"]) || self.is_used(list, key, &item["ID"])
            };
            for item in all.iter().filter(comes) {
                let name = text(item, "/Spec/Name");
                if kind == ItemKind::Config || there.contains(&name) {
                    let kind = if kind == ItemKind::Config { "config" } else { "secret" };
                    let mut step = self.create(kind, &there, name, &item["Spec"]).await?;
                    if item["Spec"]["Templating"].is_object() && step.what != "there" {
                        step.remarks
                            .push("of Go's templates only {{ secret \"NAME\" }} is the same here".to_owned());
                    }
                    steps.push(step);
                    continue;
                }
                let remarks =
                    vec![format!("a Swarm does not tell its value: orchctl secret create {name} FILE")];
                steps.push(Step { kind: "secret", name, what: "missing", remarks });
            }
        }
        Ok(steps)
    }

    /// Labels of the machines that are in both.
    async fn labels(&self) -> Result<Vec<Step>, Failure> {
        let nodes: Vec<NodeView> = self.client.ask(Request::ListNodes).await?;
        let mut steps = Vec::new();
        // A machine that has left and joined again is listed twice, once with the labels of before.
        let mut records: Vec<_> = self.swarm.nodes.iter().collect();
        records.sort_by_key(|it| (it["Status"]["State"] == "ready", text(it, "/CreatedAt")));
        let machines: BTreeMap<_, _> =
            records.into_iter().map(|it| (text(it, "/Description/Hostname"), it)).collect();
        for (name, theirs) in machines {
            let labels: BTreeMap<String, String> =
                serde_json::from_value(theirs["Spec"]["Labels"].clone()).unwrap_or_default();
            let Some(ours) = nodes.iter().find(|view| view.node.facts.hostname == name) else {
                let remarks = vec!["it has no agent of this cluster: orch-agent join".to_owned()];
                steps.push(Step { kind: "node", name, what: "missing", remarks });
                continue;
            };
            let availability = text(theirs, "/Spec/Availability");
            if ["drain", "pause"].contains(&&*availability)
                && ours.node.spec.availability == Availability::Active
            {
                let remark = format!(
                    "it takes tasks here, and none in the Swarm: orchctl node update --availability {availability} {name}"
                );
                steps.push(Step { kind: "node", name: name.clone(), what: "skipped", remarks: vec![remark] });
            }
            let of_engine: BTreeMap<String, String> =
                serde_json::from_value(theirs["Description"]["Engine"]["Labels"].clone()).unwrap_or_default();
            let lacking =
                of_engine.iter().filter(|(key, value)| ours.node.facts.labels.get(*key) != Some(value));
            let remarks: Vec<String> = lacking
                .map(|(key, value)| {
                    format!("its engine's label {key}={value} counts only among the labels in its agent.toml")
                })
                .collect();
            if !remarks.is_empty() {
                steps.push(Step { kind: "node", name: name.clone(), what: "skipped", remarks });
            }
            let known = &ours.node.spec.labels;
            let set_labels: Vec<(String, String)> =
                labels.into_iter().filter(|(key, value)| known.get(key) != Some(value)).collect();
            if set_labels.is_empty() {
                continue;
            }
            let remarks = set_labels.iter().map(|(key, value)| format!("label {key}={value}")).collect();
            if !self.dry_run {
                let change = NodeChange { set_labels, ..NodeChange::default() };
                self.client.change(Request::UpdateNode { node: ours.node.id.to_string(), change }).await?;
            }
            steps.push(Step { kind: "node", name, what: "create", remarks });
        }
        Ok(steps)
    }

    /// Whether the managers would accept a service with all its replicas, after the `earlier` steps.
    async fn predict(&self, name: String, mut spec: Value, earlier: &[Step]) -> Result<Step, Failure> {
        let mut lacking = Vec::new();
        for (kind, list, key) in [
            ("network", "/Networks", "Target"),
            ("config", "/ContainerSpec/Configs", "ConfigName"),
            ("secret", "/ContainerSpec/Secrets", "SecretName"),
        ] {
            let Some(Value::Array(entries)) = spec["TaskTemplate"].pointer_mut(list) else { continue };
            // The managers are asked only about what exists; the rest has rows of its own.
            entries.retain(|entry| {
                match earlier.iter().find(|step| step.kind == kind && entry[key] == step.name) {
                    Some(step) if step.what == "create" => !self.dry_run,
                    Some(step) if step.what != "there" => {
                        lacking.push(format!("it needs {kind} {}", step.name));
                        false
                    }
                    _ => true,
                }
            });
        }
        let step = self.post("service", name, &spec, true).await?;
        let what = if lacking.is_empty() { step.what } else { "refused" };
        Ok(Step { what, remarks: [lacking, step.remarks].concat(), ..step })
    }

    /// Services, and how many replicas those had that are made without. Each is first checked as it runs in the Swarm,
    /// also one that is not imported now, so that no refusal comes after the Swarm's stack is gone.
    async fn services(&self, earlier: &[Step]) -> Result<(Vec<Step>, Vec<String>), Failure> {
        let rows: Vec<ServiceRow> = self.client.ask(Request::ListServices).await?;
        let there: Vec<String> = rows.iter().map(|row| row.service.spec.name.clone()).collect();
        let (mut steps, mut replicas) = (Vec::new(), Vec::new());
        for service in self.swarm.services.iter().filter(|service| self.is_wanted(&service["Spec"]["Labels"]))
        {
            let name = text(service, "/Spec/Name");
            let mut spec = self.swarm.spec_of(service);
            if !there.contains(&name) {
                let predicted = self.predict(name.clone(), spec.clone(), earlier).await?;
                if predicted.what == "refused" {
                    steps.push(predicted);
                    continue;
                }
            }
            if ["ReplicatedJob", "GlobalJob"].iter().any(|mode| spec["Mode"].get(mode).is_some()) {
                let remarks = vec!["it is a job, and would run a second time".to_owned()];
                steps.push(Step { kind: "service", name, what: "skipped", remarks });
                continue;
            }
            let count = spec.pointer("/Mode/Replicated/Replicas").map(|count| format!("{name}={count}"));
            // An import before this one may have made it.
            let waits = rows
                .iter()
                .find(|row| row.service.spec.name == name)
                .map_or(!self.start, |row| row.wanted + row.completed == 0);
            if !self.start && !there.contains(&name) {
                let Some(count) = spec.pointer_mut("/Mode/Replicated/Replicas") else {
                    let remark = "it is global, and would start at once: import it with --start while the \
                                  Swarm has it, or deploy its Compose file afterwards";
                    let remarks = vec![remark.to_owned()];
                    steps.push(Step { kind: "service", name, what: "missing", remarks });
                    continue;
                };
                *count = json!(0);
            }
            let step = match self.dry_run && !there.contains(&name) {
                true => self.predict(name, spec, earlier).await?,
                false => self.create("service", &there, name, &spec).await?,
            };
            replicas.extend(count.filter(|_| waits && step.what != "refused"));
            steps.push(step);
        }
        Ok((steps, replicas))
    }
}

fn text(value: &Value, path: &str) -> String {
    value.pointer(path).and_then(Value::as_str).unwrap_or_default().to_owned()
}
