//! `/services`

use std::{collections::BTreeMap, sync::Arc};

use ::http::{HeaderMap, StatusCode, header::CONTENT_TYPE};
use axum::{Extension, Json, body::Body, extract::Path, response::IntoResponse};
use model::service::ImagePin;
use model::{
    command::Answer as Outcome,
    id::{Generation, ServiceId},
    message,
    registry::HUB,
    request::{ApiError, ClusterStatus, ErrorCode, NodeView, Request, Response, ServiceRow, ServiceView},
    service::{
        Mode, Rollout, RolloutState, Service, ServiceSpec,
        task::{Task, TaskState},
    },
    time::ClusterTime,
    traffic::network::Network,
};
use serde_json::{Value, json};
use tokio::sync::Mutex;

use super::{
    Answered, Refusal, change, declaration, images, networks,
    query::Params,
    spec::{self, Known},
    time, unexpected, wait_out,
};
use crate::http::{Caller, passes_no_migration};

/// Managers may touch a service between our reading and our writing; so often we look again.
const ATTEMPTS: usize = 10;

/// The JSON of the services as they were last listed. Clients list several times a second, and
/// making it anew is most of what that costs.
#[derive(Default)]
pub struct Listed {
    known: Known,
    texts: BTreeMap<ServiceId, (Service, String)>,
}

impl Listed {
    /// Forgets each text that was made of something else. Callers differ in what they may see, so
    /// whole services are compared, and not their generations.
    fn keep_for(&mut self, rows: &[ServiceRow], networks: Vec<Network>) {
        if self.known.networks != networks {
            *self = Self { known: Known { networks, ..Known::default() }, ..Self::default() };
        }
        let now: BTreeMap<ServiceId, &Service> =
            rows.iter().map(|row| (row.service.id, &row.service)).collect();
        self.texts.retain(|id, (was, _)| now.get(id).is_some_and(|is| *is == was));
    }

    /// A service's object without its closing brace, so that fields can follow.
    fn fields(&mut self, of: Service) -> &str {
        let (_, text) = self.texts.entry(of.id).or_insert_with(|| {
            let mut text = service(&of, &self.known).to_string();
            text.pop();
            (of, text)
        });
        text
    }
}

/// Completed updates that are no longer shown, by their service and end.
///
/// Swarm forgets the last update with the next one, also if that changes nothing. The docker CLI
/// would otherwise take the old completion for its own success, and not look at the tasks. An
/// update without a change leaves nothing in the log, so only the manager that got it knows.
#[derive(Clone, Default)]
pub struct Outdated(Arc<Mutex<BTreeMap<ServiceId, ClusterTime>>>);

impl Outdated {
    async fn has(&self, service: &Service) -> bool {
        let since = self.0.lock().await.get(&service.id).copied();
        service.rollout.as_ref().is_some_and(|it| it.state == RolloutState::Done && Some(it.since) == since)
    }

    /// An update has changed nothing. Of a service that is well the client need not look at the
    /// tasks: it would wait for ever for those of workstations that are off.
    async fn note(&self, caller: &Caller, service: &Service) -> Result<(), Refusal> {
        let Some(done) = service.rollout.as_ref().filter(|it| it.state == RolloutState::Done) else {
            return Ok(());
        };
        let (rows, view) = (rows(caller).await?, view(caller, &service.id.to_string()).await?);
        let active = view.tasks.iter().filter(|task| task.is_active());
        let ended_well = |task: &Task| task.observed.attempts.last().is_some_and(|it| it.exit.code == 0);
        let resting =
            active.clone().filter(|it| it.observed.state == TaskState::Restarting && ended_well(it));
        let is_short = |row: &ServiceRow| {
            row.conditions.is_degraded() && row.healthy as usize + resting.count() < row.wanted as usize
        };
        let crashes = active.clone().any(|task| task.failing_since.is_some() && !ended_well(task));
        let mut all = self.0.lock().await;
        all.retain(|id, _| *id != service.id && rows.iter().any(|row| row.service.id == *id));
        if crashes || rows.iter().find(|row| row.service.id == service.id).is_some_and(is_short) {
            all.insert(service.id, done.since);
        }
        Ok(())
    }
}

/// `GET /services`
pub async fn list(
    caller: Caller,
    params: Params,
    Extension(listed): Extension<Arc<Mutex<Listed>>>,
) -> Result<impl IntoResponse, Refusal> {
    let filters = params.filters(&["id", "label", "mode", "name", "runtime"])?;
    let (networks, rows) = (networks::all(&caller).await?, rows(&caller).await?);
    let mut listed = listed.lock().await;
    listed.keep_for(&rows, networks);
    let shown = rows.into_iter().filter(|row| {
        let (id, spec) = (row.service.id.to_string(), &row.service.spec);
        filters.begins("id", &id)
            && filters.begins("name", &spec.name)
            && filters.labels("label", &spec.labels)
            && filters.is("mode", mode(&row.service))
            && filters.is("runtime", "container")
    });
    let with_status = params.flag("status");
    let mut body = String::from("[");
    for (position, row) in shown.enumerate() {
        let desired = row.wanted + if mode(&row.service) == "replicated" { row.completed } else { 0 };
        if position > 0 {
            body.push(',');
        }
        body += listed.fields(row.service);
        if with_status {
            let status = json!({ "RunningTasks": row.healthy, "DesiredTasks": desired, "CompletedTasks": row.completed });
            body += r#","ServiceStatus":"#;
            body += &status.to_string();
        }
        body.push('}');
    }
    Ok(([(CONTENT_TYPE, "application/json")], body + "]"))
}

/// `GET /services/{id}`
pub async fn inspect(
    caller: Caller,
    Path(id): Path<String>,
    Extension(outdated): Extension<Outdated>,
) -> Answered {
    let known = Known { networks: networks::all(&caller).await?, ..Known::default() };
    let view = view(&caller, &id).await?;
    let mut shown = service(&view.service, &known);
    // Swarm has one after any update, also one that changes nothing and so leaves no trace here.
    // Updaters such as Shepherd read its image then, and end where there is none.
    if view.service.previous.is_none() {
        shown["PreviousSpec"] = shown["Spec"].clone();
    }
    if outdated.has(&view.service).await {
        shown.as_object_mut().map(|fields| fields.remove("UpdateStatus"));
    }
    Ok(Json(shown))
}

/// `POST /services/create`
pub async fn create(
    caller: Caller,
    params: Params,
    headers: HeaderMap,
    body: Body,
) -> Result<(StatusCode, Json<Value>), Refusal> {
    let given = declaration(&caller, body).await?;
    let mut before = known(&caller, None).await?;
    for _ in 1..ATTEMPTS {
        let refusal = match create_with(&caller, (&params, &headers), given.clone(), &before).await {
            Err(refusal) if refusal.status == StatusCode::BAD_REQUEST => refusal,
            done => return done,
        };
        // A port that was chosen for it may have become another's meanwhile.
        let now = taken(&caller, None).await?;
        if now == before.taken {
            return Err(refusal);
        }
        before.taken = now;
    }
    create_with(&caller, (&params, &headers), given, &before).await
}

async fn create_with(
    caller: &Caller,
    (params, headers): (&Params, &HeaderMap),
    mut given: Value,
    known: &Known,
) -> Result<(StatusCode, Json<Value>), Refusal> {
    let (mut spec, mut warnings) = spec::create(&given, known)?;
    if let Some(fields) = given.as_object_mut().filter(|_| spec.name.is_empty()) {
        // Read again, since volumes are named after it.
        fields.retain(|key, _| !key.eq_ignore_ascii_case("Name"));
        fields.insert("Name".into(), unnamed(&spec.template.container.image)?.into());
        (spec, warnings) = spec::create(&given, known)?;
    }
    warnings.extend(images::unused_login(caller, headers, &spec.template.container.image).await?);
    warnings.extend(unheeded_platforms(caller, &given, &spec).await);
    let name = spec.name.clone();
    let clashes = |old: &Service| {
        old.spec.name == name
            || old.spec.ports.iter().any(|old| spec.ports.iter().any(|new| new.clashes(old)))
    };
    let is_exclusive = spec.template.container.has_exclusive_volume();
    let advised = |error| spec::writers::with_advice(error, &name, is_exclusive);
    if params.flag("dry-run") {
        // Ours alone: `orchctl import` asks what would differ.
        caller.ask(Request::Preview(Box::new(Request::CreateService(spec.into())))).await.map_err(advised)?;
        return Ok((StatusCode::OK, Json(json!({ "Warnings": said(warnings) }))));
    }
    wait_out(caller, clashes).await?;
    let created =
        change(caller, Request::CreateService(spec.into())).await.map_err(|error| match error.code {
            ErrorCode::AlreadyExists => {
                let message = message!(ServiceExists { name });
                ApiError::new(ErrorCode::AlreadyExists, message)
            }
            _ => advised(error),
        });
    let Outcome::Service { id, .. } = created? else { return Err(unexpected().into()) };
    Ok((StatusCode::CREATED, Json(json!({ "ID": id, "Warnings": said(warnings) }))))
}

/// `POST /services/{id}/update`
pub async fn update(
    caller: Caller,
    Path(id): Path<String>,
    params: Params,
    Extension(outdated): Extension<Outdated>,
    body: Body,
) -> Answered {
    let given = declaration(&caller, body).await?;
    let version = params.number("version")?;
    let goes_back = params.one_of("rollback", &["previous", "none"])? == Some("previous");
    for _ in 0..ATTEMPTS {
        let service = current(&caller, &id).await?;
        if version != Some(service.updated.0) {
            break;
        }
        let reference = service.id.to_string();
        let (mut avoided, mut is_exclusive) = (None, false);
        let (request, warnings) = if goes_back {
            // The client sends the present declaration with it.
            if service.previous.is_none() {
                let message = format!("service {} does not have a previous spec", service.spec.name);
                return Err(Refusal::new(StatusCode::BAD_REQUEST, message));
            }
            let instead = format!("say orchctl service rollback {} --keep-migration", service.spec.name);
            if let Some(why) = service.unclear_way_back() {
                return Err(
                    ApiError::new(ErrorCode::Conflict, message!(MigrationNotKept { detail: why })).into()
                );
            }
            passes_no_migration(&service, None, &instead)?;
            (Request::RollbackService(reference), Vec::new())
        } else {
            let known = known(&caller, Some(&service)).await?;
            let (mut spec, mut warnings) = spec::change(&service.spec, &given, &known)?;
            (avoided, is_exclusive) = (Some(known.taken), spec.template.container.has_exclusive_volume());
            warnings.extend(unheeded_platforms(&caller, &given, &spec).await);
            warnings.extend(spec::stack::after_orchctl(
                &service.spec,
                service.pins.get(&service.template),
                &mut spec,
            )?);
            if spec == *service.spec {
                outdated.note(&caller, &service).await?;
                // Swarm resumes it; each pipeline that is repeated would then cost a replica.
                let is_paused = service.rollout.as_ref().is_some_and(|it| it.state == RolloutState::Paused);
                warnings.extend(is_paused.then(|| {
                    let name = &spec.name;
                    format!("the update of {name} stays paused: orchctl deploy resume {name} goes on with it")
                }));
                return Ok(Json(json!({ "Warnings": said(warnings) })));
            }
            warnings.extend(service.spreads_paused_image(&spec));
            let is_same_else = ServiceSpec { mode: service.spec.mode, ..spec.clone() } == *service.spec;
            let expected: Generation = service.generation;
            match spec.mode {
                // Docker has no call for scaling, which policies judge more mildly than a declaration.
                Mode::Replicated(count) if is_same_else => {
                    (Request::ScaleServices(vec![(reference, count)]), warnings)
                }
                _ => (
                    Request::UpdateService {
                        service: reference,
                        expected,
                        spec: spec.into(),
                        // As in Swarm, `--force` picks up a rebuilt image only where no digest pins it.
                        keeps_image: matches!(service.pins.get(&service.template), Some(ImagePin::Digest(_))),
                    },
                    warnings,
                ),
            }
        };
        match caller.ask(request).await {
            Ok(_) => return Ok(Json(json!({ "Warnings": said(warnings) }))),
            // The version that clients know is that of the declaration: what else has changed is no reason to send them away.
            Err(error) if error.code == ErrorCode::Conflict && has_moved(&caller, &service).await? => {}
            // Nor is a port that was chosen for it and has become another's.
            Err(error)
                if error.code == ErrorCode::Conflict
                    && let Some(avoided) = avoided =>
            {
                if avoided == taken(&caller, Some(&service)).await? {
                    return Err(error.into());
                }
            }
            Err(error) => {
                return Err(spec::writers::with_advice(error, &service.id.to_string(), is_exclusive).into());
            }
        }
    }
    // Clients know this by its text, with the status that Swarm gives it.
    Err(Refusal::new(
        StatusCode::INTERNAL_SERVER_ERROR,
        "rpc error: code = Unknown desc = update out of sequence",
    ))
}

/// `DELETE /services/{id}`
pub async fn remove(caller: Caller, Path(id): Path<String>) -> Result<(), Refusal> {
    let service = current(&caller, &id).await?;
    caller.ask(Request::RemoveService(service.id.to_string())).await?;
    Ok(())
}

async fn has_moved(caller: &Caller, before: &Service) -> Result<bool, Refusal> {
    Ok(current(caller, &before.id.to_string()).await?.generation != before.generation)
}

/// All services but those that are being removed.
pub async fn rows(caller: &Caller) -> Result<Vec<ServiceRow>, ApiError> {
    let mut rows: Vec<ServiceRow> = caller.look(Request::ListServices).await?.try_into()?;
    rows.retain(|row| !row.service.removing);
    Ok(rows)
}

/// A service with its tasks, by its name, its id or the beginning of that.
pub async fn view(caller: &Caller, reference: &str) -> Result<ServiceView, Refusal> {
    let found = caller.look(Request::GetService(reference.to_owned())).await;
    only(found, reference)
}

/// The same as the leader has it.
async fn current(caller: &Caller, reference: &str) -> Result<Service, Refusal> {
    let found = caller.ask(Request::GetService(reference.to_owned())).await;
    Ok(only(found, reference)?.service)
}

fn only(found: Result<Response, ApiError>, reference: &str) -> Result<ServiceView, Refusal> {
    match found {
        Ok(Response::Service(view)) if !view.service.removing => Ok(*view),
        Ok(Response::Service(_)) => Err(Refusal::missing("service", reference)),
        Err(error) if error.code == ErrorCode::NotFound => Err(Refusal::missing("service", reference)),
        Err(error) => Err(error.into()),
        Ok(_) => Err(unexpected().into()),
    }
}

/// What a declaration may name; `of`: the service that it is for.
async fn known(caller: &Caller, of: Option<&Service>) -> Result<Known, ApiError> {
    let status: ClusterStatus = caller.look(Request::GetStatus).await?.try_into()?;
    let has_own_default = status.settings.default_registry.host().is_some_and(|host| host != HUB);
    let others = others(caller, of).await?;
    let stack_volumes = others.iter().flat_map(|it| spec::writers::written_in_stack(&it.spec)).collect();
    Ok(Known {
        networks: networks::all(caller).await?,
        taken: ports_of(&others),
        has_own_default,
        stack_volumes,
    })
}

/// Warns where `Platforms` would have kept a service from a node that it may get here.
async fn unheeded_platforms(caller: &Caller, given: &Value, declared: &ServiceSpec) -> Option<String> {
    let allowed = spec::architectures(given)?;
    let views: Vec<NodeView> = caller.look(Request::ListNodes).await.ok()?.try_into().ok()?;
    let admitted = views.iter().filter(|view| declared.template.placement.admits(&view.node));
    let mut facts = admitted.map(|view| &view.node.facts);
    let other = facts.find(|it| !it.arch.is_empty() && !allowed.contains(&it.arch))?;
    Some(format!(
        "Platforms has no effect, and node {} is {}, which it does not list: constrain node.platform.arch",
        other.hostname, other.arch
    ))
}

/// The other services, as the leader has them.
async fn others(caller: &Caller, of: Option<&Service>) -> Result<Vec<Service>, ApiError> {
    let rows: Vec<ServiceRow> = caller.ask(Request::ListServices).await?.try_into()?;
    let services = rows.into_iter().map(|row| row.service);
    Ok(services.filter(|it| !it.removing && of.is_none_or(|of| of.id != it.id)).collect())
}

fn ports_of(services: &[Service]) -> Vec<u16> {
    services.iter().flat_map(|service| &service.spec.ports).map(|port| port.published).collect()
}

/// The ports that other services publish.
async fn taken(caller: &Caller, of: Option<&Service>) -> Result<Vec<u16>, ApiError> {
    Ok(ports_of(&others(caller, of).await?))
}

/// A name for a service that nobody named: of its image, and letters that no other has.
fn unnamed(image: &str) -> Result<String, ApiError> {
    let number = crate::entropy::number().map_err(|error| ApiError::internal(error.to_string()))?;
    let image = image.rsplit('/').next().unwrap_or_default();
    let word: String = image.chars().take_while(char::is_ascii_alphanumeric).take(20).collect();
    let word = if word.is_empty() { "service".to_owned() } else { word.to_lowercase() };
    Ok(format!("{word}-{:06x}", number & 0xff_ffff))
}

fn said(warnings: Vec<String>) -> Value {
    if warnings.is_empty() { Value::Null } else { json!(warnings) }
}

fn mode(service: &Service) -> &'static str {
    match (service.spec.mode, &service.spec.job) {
        (Mode::Replicated(_), None) => "replicated",
        (Mode::Global, None) => "global",
        (Mode::Replicated(_), Some(_)) => "replicated-job",
        (Mode::Global, Some(_)) => "global-job",
    }
}

fn service(service: &Service, known: &Known) -> Value {
    let address = |network: &Network| {
        let address = network.address_of(service.id)?;
        Some(json!({ "NetworkID": network.id, "Addr": format!("{address}/16") }))
    };
    let spec = spec::shown(&service.spec, known);
    let mut shown = json!({
        "ID": service.id,
        // Of the declaration alone: a rollout that moves on is no reason to refuse a change.
        "Version": { "Index": service.updated.0 },
        "CreatedAt": time(service.created),
        "UpdatedAt": time(service.updated),
        "Endpoint": {
            "Spec": spec["EndpointSpec"],
            "Ports": spec::served(&service.spec, &spec),
            "VirtualIPs": known.networks.iter().filter_map(address).collect::<Vec<_>>(),
        },
        "Spec": spec,
    });
    if let Some(previous) = &service.previous {
        shown["PreviousSpec"] = spec::shown(previous, known);
    }
    if service.job.is_some() {
        // A job runs once; clients compare this with its tasks.
        shown["JobStatus"] =
            json!({ "JobIteration": { "Index": 0 }, "LastExecution": time(service.created) });
    }
    // Another declaration begins a story of its own, and clients take the end of the last one for its end.
    let told = service
        .rollout
        .as_ref()
        .filter(|rollout| rollout.since >= service.updated || rollout.state.is_open());
    if let Some(rollout) = told {
        shown["UpdateStatus"] = status(rollout);
    }
    shown
}

fn status(rollout: &Rollout) -> Value {
    let goes_back = rollout.is_paused_rollback();
    let state = match rollout.state {
        RolloutState::Updating | RolloutState::AwaitingPromotion => "updating",
        RolloutState::Paused if goes_back => "rollback_paused",
        RolloutState::Paused => "paused",
        RolloutState::RollingBack => "rollback_started",
        RolloutState::Done => "completed",
        RolloutState::RolledBack => "rollback_completed",
    };
    let message = match (rollout.message.as_str(), rollout.state) {
        ("", RolloutState::Done) => "update completed",
        ("", RolloutState::RolledBack) => "rollback completed",
        ("", RolloutState::AwaitingPromotion) => "its canaries wait to be promoted: see orchctl why",
        ("", _) => "update in progress",
        (message, _) => message,
    };
    let mut shown = json!({ "State": state, "StartedAt": time(rollout.started), "Message": message });
    if !rollout.state.is_under_way() {
        shown["CompletedAt"] = json!(time(rollout.since));
    }
    shown
}

#[cfg(test)]
mod tests {
    use model::{id::NetworkId, service::TemplateVersion, traffic::network::NetworkSpec};

    use super::*;

    #[test]
    fn a_changed_network_renews_the_text_of_a_service_that_has_not_changed() {
        let service = Service {
            id: ServiceId(1),
            generation: Generation(1),
            spec: Arc::new(ServiceSpec::default()),
            template: TemplateVersion(1),
            templates: BTreeMap::new(),
            previous: None,
            pins: BTreeMap::new(),
            rollout: None,
            releases: Vec::new(),
            job: None,
            maintenance: false,
            scaling_steps: Vec::new(),
            vacant: Vec::new(),
            created: ClusterTime(1),
            updated: ClusterTime(1),
            removing: false,
        };
        let rows = [ServiceRow {
            service,
            healthy: 0,
            running: 0,
            wanted: 0,
            completed: 0,
            conditions: model::status::Conditions::default(),
        }];
        let mut network = Network {
            id: NetworkId(7),
            generation: Generation(1),
            spec: NetworkSpec::default(),
            base: [10, 128, 0, 0].into(),
            addresses: BTreeMap::new(),
            last: 0,
            created: ClusterTime(1),
        };
        let mut listed = Listed::default();
        let mut has_address = |network: &Network| {
            listed.keep_for(&rows, vec![network.clone()]);
            listed.fields(rows[0].service.clone()).contains("10.128.")
        };
        assert!(!has_address(&network));
        assert!(network.attach(ServiceId(1)));
        assert!(has_address(&network));
    }
}
