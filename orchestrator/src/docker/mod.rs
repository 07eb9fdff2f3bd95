//! The API of Docker Swarm, translated into requests of this cluster: `docker`, docker-py, Ansible, Prometheus and Traefik work as they do
//! with a Swarm.
//!
//! In come calls of Docker's API, out go [`model::request::Request`]s of the same caller, through [`Caller`]: what `orchctl` may not do is
//! refused here as well. Nothing is stored that is Docker's own, but for a label (see `spec::wording`). What has no counterpart is
//! refused, or, if it changes neither data nor access, done without and named in `Warnings`.
//!
//! Ids are those that `orchctl` shows; a secret or config has one for each of its versions.
//!
//! Read in this order: this file (paths, versions, refusals), `query` and `fields` (how clients write), `spec` (declarations of services,
//! there and back), then a file for each kind of object.

mod events;
mod fields;
mod images;
mod items;
mod logs;
mod networks;
mod nodes;
mod query;
mod services;
mod spec;
mod system;
mod tasks;

use std::{sync::Arc, time::Duration};

use ::http::{StatusCode, Uri};
use axum::{
    Extension, Json, Router,
    body::Body,
    extract::Request,
    response::{IntoResponse, Response},
    routing::{any, get, post},
};
use model::{
    access::{Verb, Verdict},
    cluster::ObjectKind,
    hash::Fnv,
    id::ServiceId,
    request::{ApiError, ErrorCode, Request as Question, Response as Answer, ServiceRow, ServiceView},
    service::{RolloutStep, Service, container::ContainerSpec, cron::Cron, item::ItemKind, task::Task},
    stack::{KEPT_FOR_USERS, NAMESPACE},
    time::ClusterTime,
};
use serde_json::{Value, json};
use tokio::{sync::Mutex, time::Instant};
use tower::ServiceExt as _;

use crate::{
    grpc::control::Control,
    http::{Caller, unexpected},
};

/// The first and the last version that paths may name, 1.24 and 1.51. Clients send only what the last
/// one has: `--oom-score-adj` came with 1.46. What left the API since 1.24 concerned single engines.
const VERSIONS: std::ops::RangeInclusive<u32> = 24..=51;

/// Docker frees the name of a service, and what it used, as soon as it is removed; here its tasks stop first. Whoever needs the name waits
/// for their drain and grace, and so much longer.
const REMOVAL: Duration = Duration::from_secs(90);
/// Between two looks at what is being removed.
const LOOK: Duration = Duration::from_millis(200);

type Answered = Result<Json<Value>, Refusal>;

/// Everything that it answers, with a version before the path and without.
pub fn router(control: Arc<Control>) -> Router {
    let listed = Arc::new(Mutex::new(services::Listed::default()));
    let outdated = Extension(services::Outdated::default());
    let api: Router = Router::new()
        .route("/_ping", get(system::ping))
        .route("/version", get(system::version))
        .route("/info", get(system::info))
        .route("/events", get(events::watch))
        .route("/swarm", get(system::swarm))
        .route("/swarm/{verb}", any(async || system::not_here("swarm")))
        .route("/auth", post(images::log_in))
        .route("/distribution/{*image}", get(images::inspect))
        .route("/nodes", get(nodes::list))
        .route("/nodes/{id}", get(nodes::inspect).delete(nodes::remove))
        .route("/nodes/{id}/update", post(nodes::update))
        .route("/services", get(services::list).layer(Extension(listed)))
        .route("/services/create", post(services::create))
        .route("/services/{id}", get(services::inspect).layer(outdated.clone()).delete(services::remove))
        .route("/services/{id}/update", post(services::update).layer(outdated))
        .route("/services/{id}/logs", get(logs::of_service))
        .route("/tasks", get(tasks::list))
        .route("/tasks/{id}", get(tasks::inspect))
        .route("/tasks/{id}/logs", get(logs::of_task))
        .route("/networks", get(networks::list))
        .route("/networks/create", post(networks::create))
        .route("/networks/{id}", get(networks::inspect).delete(networks::remove))
        .merge(items::routes("secrets", ItemKind::Secret))
        .merge(items::routes("configs", ItemKind::Config))
        .merge(system::of_engines())
        .fallback(async || Refusal::new(StatusCode::NOT_FOUND, "page not found"))
        .method_not_allowed_fallback(async || {
            Refusal::new(StatusCode::METHOD_NOT_ALLOWED, "method not allowed")
        })
        .with_state(control);
    Router::new().fallback(move |request: Request| {
        let api = api.clone();
        async move {
            match without_version(request).and_then(without_dry_run) {
                Ok(request) => api.oneshot(request).await.into_response(),
                Err(refusal) => refusal.into_response(),
            }
        }
    })
}

/// Refuses a dry run that would be carried out: it is meant for our own API, on the same port. Only
/// `orchctl import` asks for one here, of what it would create.
fn without_dry_run(request: Request) -> Result<Request, Refusal> {
    let uri = request.uri();
    let is_dry = uri.query().is_some_and(|query| query.split('&').any(|pair| pair.starts_with("dry-run")));
    if is_dry
        && !["/services/create", "/networks/create", "/configs/create", "/secrets/create"]
            .contains(&uri.path())
    {
        return Err(Refusal::new(StatusCode::BAD_REQUEST, "dry-run: the Docker API has none; use /v1/…"));
    }
    Ok(request)
}

/// The request as the newest version knows it.
fn without_version(mut request: Request) -> Result<Request, Refusal> {
    let target = request.uri().path_and_query().map_or("/", |target| target.as_str());
    let Some((minor, rest)) = target.strip_prefix("/v1.").and_then(|rest| rest.split_once('/')) else {
        return Ok(request);
    };
    let (first, last) = VERSIONS.into_inner();
    let problem = match minor.parse::<u32>() {
        Ok(minor) if minor < first => {
            format!("client version 1.{minor} is too old. Minimum supported API version is 1.{first}")
        }
        Ok(minor) if minor > last => {
            format!("client version 1.{minor} is too new. Maximum supported API version is 1.{last}")
        }
        Ok(_) => {
            let uri = Uri::try_from(format!("/{rest}"));
            *request.uri_mut() = uri.map_err(|error| Refusal::new(StatusCode::BAD_REQUEST, error))?;
            return Ok(request);
        }
        Err(_) => format!("1.{minor} is no version of the API"),
    };
    Err(Refusal::new(StatusCode::BAD_REQUEST, problem))
}

/// A refusal as Docker's clients read it.
#[derive(Debug)]
pub struct Refusal {
    status: StatusCode,
    message: String,
}

impl Refusal {
    fn new(status: StatusCode, message: impl ToString) -> Self {
        Self { status, message: message.to_string() }
    }

    fn missing(kind: &str, reference: &str) -> Self {
        Self::new(StatusCode::NOT_FOUND, format!("{kind} {reference} not found"))
    }

    /// Of something that there is, and that this cluster has no word for.
    fn unknown_here(message: impl ToString) -> Self {
        Self::new(StatusCode::NOT_IMPLEMENTED, message)
    }
}

impl From<ApiError> for Refusal {
    fn from(error: ApiError) -> Self {
        let status = match error.code {
            ErrorCode::Conflict => StatusCode::BAD_REQUEST,
            ErrorCode::Frozen => StatusCode::FORBIDDEN,
            _ => crate::http::Refusal::from(error.clone()).status,
        };
        // Clients show the message and nothing else.
        let message = match &error.problems[..] {
            [] | [_] => error.message.to_string(),
            all => all.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "),
        };
        Self { status, message }
    }
}

impl From<crate::http::Refusal> for Refusal {
    fn from(refusal: crate::http::Refusal) -> Self {
        Self::new(refusal.status, refusal.error)
    }
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        (self.status, Json(json!({ "message": self.message }))).into_response()
    }
}

/// A body that is JSON; an empty one is an empty object.
async fn declaration(caller: &Caller, body: Body) -> Result<Value, Refusal> {
    let bytes = caller.read(body).await?;
    if bytes.is_empty() {
        return Ok(json!({}));
    }
    serde_json::from_slice(&bytes)
        .map_err(|error| Refusal::new(StatusCode::BAD_REQUEST, format!("the body: {error}")))
}

/// Changes something.
async fn change(caller: &Caller, question: Question) -> Result<model::command::Answer, ApiError> {
    match caller.ask(question).await? {
        Answer::Changed { answer, .. } => Ok(answer),
        _ => Err(unexpected()),
    }
}

/// Waits until services that are being removed are out of the way.
async fn wait_out(caller: &Caller, is_in_the_way: impl Fn(&Service) -> bool) -> Result<(), ApiError> {
    let began = Instant::now();
    loop {
        let rows: Vec<ServiceRow> = caller.look(Question::ListServices).await?.try_into()?;
        let leaving = rows.iter().map(|row| &row.service).filter(|it| it.removing && is_in_the_way(it));
        let stops = leaving.map(|Service { spec, .. }| {
            let held = if spec.labels.contains_key(NAMESPACE) { KEPT_FOR_USERS } else { Duration::ZERO };
            held + spec.template.container.drain() + spec.template.container.stop_grace()
        });
        if stops.max().is_none_or(|longest| began.elapsed() > longest + REMOVAL) {
            return Ok(());
        }
        tokio::time::sleep(LOOK).await;
    }
}

/// Removes what services may use, or have used. Swarm looks at their present declarations alone: so ways back that would need it are
/// forgotten.
async fn remove(
    caller: &Caller,
    question: Question,
    uses: impl Fn(&ContainerSpec) -> bool,
) -> Result<(), ApiError> {
    // Of one with earlier releases it is not known here what those use.
    wait_out(caller, |service| uses(&service.spec.template.container) || service.rollout.is_some()).await?;
    let rows = services::rows(caller).await?;
    let crons: Vec<Cron> = caller.look(Question::List(ObjectKind::Cron)).await?.try_into()?;
    // Nothing is forgotten for a removal that is refused anyway.
    let preview = caller.ask(Question::Preview(Box::new(question.clone()))).await;
    let may_help = preview.is_err_and(|error| error.message.is_kept_for_rollback());
    let mut declared =
        rows.iter().map(|row| &row.service.spec).chain(crons.iter().map(|cron| &cron.spec.job));
    if may_help && !declared.any(|spec| uses(&spec.template.container)) {
        for step in settlements(caller, &rows, &uses).await? {
            change(caller, step).await?;
        }
    }
    change(caller, question).await.map(drop)
}

/// What has all services forget their earlier releases if one of those uses something, once none of
/// their tasks runs. Nothing if one of the services would keep them.
async fn settlements(
    caller: &Caller,
    rows: &[ServiceRow],
    uses: impl Fn(&ContainerSpec) -> bool,
) -> Result<Vec<Question>, ApiError> {
    let mut steps = Vec::new();
    for row in rows.iter().filter(|row| row.service.rollout.is_some()) {
        let (id, deadline) = (row.service.id.to_string(), Instant::now() + REMOVAL);
        loop {
            let view: ServiceView = caller.look(Question::GetService(id.clone())).await?.try_into()?;
            let service = &view.service;
            if !service.containers().any(&uses) {
                break;
            }
            let may = Question::CanI { verb: Verb::Deploy, object: Some(id.clone()) };
            let may: Verdict = caller.look(may).await?.try_into()?;
            let is_paused = !service.is_rolling() && !service.is_rolled_out();
            if !may.allowed || is_paused || Instant::now() > deadline {
                return Ok(Vec::new());
            }
            // After a rollback, replicas of an earlier release with the same contents run for good.
            let runs = |task: &Task| !service.is_current(task.template) && !task.observed.state.is_terminal();
            if service.is_rolled_out() && !view.tasks.iter().any(runs) {
                let release = Some(service.template);
                steps.push(Question::SteerRollout { service: id, release, step: RolloutStep::Settle });
                break;
            }
            tokio::time::sleep(LOOK).await;
        }
    }
    Ok(steps)
}

/// RFC 3339, in UTC.
fn time(at: ClusterTime) -> String {
    let stamp = time::OffsetDateTime::from_unix_timestamp_nanos(i128::from(at.0) * 1_000);
    let text = stamp.ok().and_then(|stamp| stamp.format(&time::format_description::well_known::Rfc3339).ok());
    text.unwrap_or_else(|| "1970-01-01T00:00:00Z".into())
}

/// The id of one version, as ids of ours are written.
fn item_id(kind: ItemKind, name: &str, version: u64) -> String {
    let mut hash = Fnv::new();
    hash.write(format!("{kind} {name} {version}").as_bytes());
    ServiceId(hash.finish_mixed()).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dry_run_that_would_be_carried_out_is_refused() {
        let passes = |uri| without_dry_run(Request::delete(uri).body(Default::default()).unwrap()).is_ok();
        assert!(passes("/services/web?force=1") && passes("/services/create?dry-run=1"));
        assert!(!passes("/services/web?force=1&dry-run=true"));
    }
}
