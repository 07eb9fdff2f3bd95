//! `/v1/services/NAME`: declarations are written as in the files of `orchctl service create --file`.

use ::http::{HeaderMap, StatusCode};
use axum::{body::Body, response::IntoResponse};
use model::{
    id::{Generation, ServiceId},
    message,
    request::{ApiError, ErrorCode, Request as Question, Response as Answer, ServiceView},
    service::{Rollout, RolloutStep, Service, ServiceSpec, TemplateVersion, release::ReleaseNote},
    status::ReasonCode,
};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Value, json};

use super::{
    Answered, Nothing, Params, Path, body, check, invalid, json as answer, missing,
    objects::{Options, View, foresee, foretell},
    tagged, unexpected,
};
use crate::http::{Caller, Refusal, passes_no_migration};

/// How often a declaration is compared with what is there while a release takes its steps.
const ATTEMPTS: u8 = 5;
/// Makes the key of a restart's next attempt: under its own, the refusal would be repeated.
const AGAIN: &[u8] = b"again";

/// Leaves out of a service what repeats its declaration, and writes that as people do.
pub fn shorten(service: &mut Value) {
    let Value::Object(fields) = service else { return };
    for repeated in ["templates", "previous", "vacant"] {
        fields.remove(repeated);
    }
    for release in fields.get_mut("releases").and_then(Value::as_array_mut).into_iter().flatten() {
        release.as_object_mut().map(|release| release.remove("spec"));
    }
    let spec = fields.get("spec").cloned().and_then(|spec| serde_json::from_value::<ServiceSpec>(spec).ok());
    if let Some(spec) = spec {
        fields.insert("spec".into(), declaration::tree(&spec));
    }
}

/// A service of exactly this name: a change must not reach another one whose id begins so.
async fn find(caller: &Caller, name: &str) -> Result<Option<ServiceView>, Refusal> {
    match caller.read_state(Question::GetService(name.to_owned())).await {
        Ok(Answer::Service(view)) => Ok(Some(*view).filter(|view| view.service.spec.name == name)),
        Ok(_) => Err(unexpected().into()),
        Err(error) if error.code == ErrorCode::NotFound => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// What a service's `ETag` says: when it was last declared. Its generation also counts the steps of a release, and who changes a
/// declaration should not have to read it again because a replica became ready.
fn declared_at(service: &Service) -> Generation {
    Generation(service.updated.0)
}

/// The declaration as people write it, with its kind.
fn declaration(spec: &ServiceSpec) -> Value {
    let mut tree = declaration::tree(spec);
    tree["kind"] = "service".into();
    tree
}

async fn shown(caller: &Caller, name: &str) -> Answered {
    let view = find(caller, name).await?.ok_or_else(|| missing("services", name))?;
    let declared = declared_at(&view.service);
    let mut view = serde_json::to_value(view).map_err(|error| invalid(error.to_string()))?;
    shorten(&mut view["service"]);
    tagged(Some(declared.0), view)
}

/// `GET /v1/services/{name}`
pub async fn read(caller: Caller, Path(name): Path<String>, Params(view): Params<View>) -> Answered {
    if view.spec {
        if caller.is_bearer() {
            return Err(ApiError::new(
                ErrorCode::Denied,
                message!(PartialDeclaration { detail: declaration::PARTIAL }),
            )
            .into());
        }
        let view = find(&caller, &name).await?.ok_or_else(|| missing("services", &name))?;
        return tagged(Some(declared_at(&view.service).0), declaration(&view.service.spec));
    }
    // A whole id stands for the name.
    let by_id = match name.parse::<ServiceId>() {
        Ok(id) => caller
            .read_state(Question::GetService(name.clone()))
            .await
            .and_then(ServiceView::try_from)
            .ok()
            .filter(|view| view.service.id == id),
        Err(_) => None,
    };
    shown(&caller, by_id.as_ref().map_or(&name, |view| &view.service.spec.name)).await
}

/// `GET /v1/services/{name}/releases/{number}`: a release with its declaration, and that of the one before.
pub async fn release(
    caller: Caller,
    Path((name, number)): Path<(String, u64)>,
    _: Params<Nothing>,
) -> Answered {
    let view = find(&caller, &name).await?.ok_or_else(|| missing("services", &name))?;
    let releases = &view.service.releases;
    let place = releases.iter().position(|release| release.number.0 == number);
    let place = place.ok_or_else(|| missing(&format!("releases of {name}"), &number.to_string()))?;
    let declared = |place: usize| releases.get(place).map(|release| declaration(&release.spec));
    let mut release = serde_json::to_value(&releases[place]).map_err(|error| invalid(error.to_string()))?;
    release.as_object_mut().map(|release| release.remove("spec"));
    let before = place.checked_sub(1).and_then(declared);
    answer(json!({ "release": release, "declaration": declared(place), "before": before }))
}

/// How a service's declaration is taken.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct Redeclaring {
    /// Say what it would do, and do nothing.
    dry_run: bool,
    /// Of which it gets the newest versions, such as `secret/db,config/app`.
    newest: String,
}

/// `PUT /v1/services/{name}`
pub async fn put(
    mut caller: Caller,
    Path(name): Path<String>,
    Params(options): Params<Redeclaring>,
    headers: HeaderMap,
    declared: Body,
) -> Answered {
    let mut tree = body(&mut caller, declared).await?;
    if let Some(kind) = tree.as_object_mut().and_then(|fields| fields.remove("kind"))
        && kind != "service"
    {
        return Err(invalid(format!("kind: the body is for a {kind}, the path for a service")));
    }
    let mut loaded = declaration::read(tree)?;
    let spec = &mut loaded.spec;
    if spec.name.is_empty() {
        spec.name.clone_from(&name);
    } else if spec.name != name {
        return Err(invalid(format!("name: the body is for \"{}\", the path for \"{name}\"", spec.name)));
    }
    let newest: Vec<&str> = options.newest.split_terminator(',').collect();
    for attempt in 0..ATTEMPTS {
        if attempt > 0 {
            // Under its key, the refusal before is the answer to the same request.
            caller.tell_apart(&[attempt]);
        }
        let before = find(&caller, &name).await?.map(|view| view.service);
        check(&headers, &name, before.as_ref().map(declared_at))?;
        let spec = before
            .as_ref()
            .map_or_else(|| loaded.spec.clone(), |service| loaded.over(&service.spec, &newest));
        let change = match &before {
            None => Question::CreateService(spec.clone().into()),
            Some(service) => {
                let (service, expected) = (name.clone(), service.generation);
                Question::UpdateService { service, expected, spec: spec.clone().into(), keeps_image: false }
            }
        };
        if options.dry_run {
            let warning = before.as_ref().and_then(|service| service.spreads_paused_image(&spec));
            let before = before.map(|service| declaration(&service.spec));
            let mut told = foresee(&caller, Some(change), (before, Some(declaration(&spec)))).await?;
            told["warnings"] = json!(Vec::from_iter(warning));
            return answer(told);
        }
        match caller.ask(change).await {
            Ok(_) => {
                let mut response = shown(&caller, &name).await?;
                if before.is_none() {
                    *response.status_mut() = StatusCode::CREATED;
                }
                return Ok(response);
            }
            Err(error) if error.code == ErrorCode::Conflict => {
                // A release under way took its next step between the question and the change.
                let now = find(&caller, &name).await?.map(|view| view.service.generation);
                if now == before.map(|service| service.generation) {
                    return Err(error.into());
                }
            }
            Err(error) => return Err(error.into()),
        }
    }
    let message = message!(ServiceChangedMeanwhile { name, attempts: ATTEMPTS });
    Err(ApiError::new(ErrorCode::Conflict, message).into())
}

/// `DELETE /v1/services/{name}`
pub async fn delete(
    caller: Caller,
    Path(name): Path<String>,
    Params(options): Params<Options>,
    headers: HeaderMap,
) -> Answered {
    let view = find(&caller, &name).await?.ok_or_else(|| missing("services", &name))?;
    check(&headers, &name, Some(declared_at(&view.service)))?;
    let change = Question::RemoveService(name);
    if options.dry_run {
        return foretell(&caller, Some(change), (Some(declaration(&view.service.spec)), None)).await;
    }
    caller.ask(change).await?;
    // Its tasks stop first.
    Ok(StatusCode::ACCEPTED.into_response())
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Deploy {
    image: String,
    #[serde(default)]
    job: String,
}

/// `POST /v1/services/{name}/deploy`
pub async fn deploy(verb: Verb, given: Body) -> Answered {
    act(verb, given, |service, Deploy { image, job }| {
        let note = Box::new(ReleaseNote { job, ..ReleaseNote::default() });
        Ok(Question::Deploy { service: service.spec.name.clone(), image, note })
    })
    .await
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Scale {
    replicas: u32,
}

/// `POST /v1/services/{name}/scale`
pub async fn scale(verb: Verb, given: Body) -> Answered {
    act(verb, given, |service, Scale { replicas }| {
        Ok(Question::ScaleServices(vec![(service.spec.name.clone(), replicas)]))
    })
    .await
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Maintenance {
    enabled: bool,
}

/// `POST /v1/services/{name}/maintenance`
pub async fn maintenance(verb: Verb, given: Body) -> Answered {
    act(verb, given, |service, Maintenance { enabled }| {
        Ok(Question::SetMaintenance { service: service.spec.name.clone(), enabled })
    })
    .await
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Back {
    release: Option<u64>,
    keep_migration: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Abort {
    keep_migration: bool,
}

/// How one asks for a way back past a migration. The dashboard shows this beside a line of orchctl.
const KEEP_MIGRATION: &str = "add --keep-migration to orchctl's line, or send \"keep_migration\": true";

/// `POST /v1/services/{name}/rollback`: to a release, or to the one before.
pub async fn roll_back(verb: Verb, given: Body) -> Answered {
    act(verb, given, |service, Back { release, keep_migration }| {
        let release = release.map(TemplateVersion);
        if let Some(why) = service.unclear_way_back().filter(|_| release.is_none()) {
            return Err(ApiError::new(ErrorCode::Conflict, message!(RollbackNeedsRelease { detail: why })));
        }
        if !keep_migration {
            passes_no_migration(service, release, KEEP_MIGRATION)?;
        }
        // What was checked here holds for this release, not for one that comes in between.
        let note = Box::new(ReleaseNote { after: Some(service.template), ..ReleaseNote::default() });
        Ok(Question::ReturnTo { service: service.spec.name.clone(), release, note })
    })
    .await
}

/// `POST /v1/services/{name}/abort`: back to the release before.
pub async fn abort(verb: Verb, given: Body) -> Answered {
    act(verb, given, |service, Abort { keep_migration }| {
        if !keep_migration && !service.is_rolled_out() {
            passes_no_migration(service, None, KEEP_MIGRATION)?;
        }
        Ok(steer(service, RolloutStep::Abort))
    })
    .await
}

fn steer(service: &Service, step: RolloutStep) -> Question {
    Question::SteerRollout { service: service.spec.name.clone(), release: Some(service.template), step }
}

/// `POST /v1/services/{name}/restart`: all replicas are replaced as by an update, although nothing
/// changed.
pub async fn restart((mut caller, Path(name), _, headers): Verb, given: Body) -> Answered {
    let Nothing {} = serde_json::from_value(body(&mut caller, given).await?)
        .map_err(|error| invalid(format!("the body: {error}")))?;
    for _ in 1..ATTEMPTS {
        match restart_once(&caller, &name, &headers).await {
            // A release under way took its next step between the question and the change.
            Err(refusal) if refusal.error.has(ReasonCode::GenerationChanged) => caller.tell_apart(AGAIN),
            answer => return answer,
        }
    }
    restart_once(&caller, &name, &headers).await
}

async fn restart_once(caller: &Caller, name: &str, headers: &HeaderMap) -> Answered {
    let view = find(caller, name).await?.ok_or_else(|| missing("services", name))?;
    if let Err(refusal) = check(headers, name, Some(declared_at(&view.service))) {
        return if is_done(caller, &view.service, None).await {
            accepted(caller, name).await
        } else {
            Err(refusal)
        };
    }
    if view.service.rollout.as_ref().is_some_and(Rollout::is_held) {
        // That release may be this very restart.
        let force = view.service.spec.template.force;
        let is_restart = view.service.previous.as_ref().is_some_and(|before| before.template.force != force);
        if is_restart && is_done(caller, &view.service, None).await {
            return accepted(caller, name).await;
        }
        let message = message!(RestartWouldPromote { view: view.service.template.0, name });
        return Err(ApiError::new(ErrorCode::Conflict, message).into());
    }
    let mut spec = (*view.service.spec).clone();
    spec.template.force = spec.template.force.wrapping_add(1);
    let expected = view.service.generation;
    caller
        .ask(Question::UpdateService {
            service: name.to_owned(),
            expected,
            spec: spec.into(),
            keeps_image: true,
        })
        .await?;
    accepted(caller, name).await
}

macro_rules! steps {
    ($($(#[$doc:meta])* $name:ident $step:ident,)*) => {
        $($(#[$doc])*
        pub async fn $name(verb: Verb, given: Body) -> Answered {
            act(verb, given, |service, Nothing {}| Ok(steer(service, RolloutStep::$step))).await
        })*
    };
}

steps! {
    /// `POST /v1/services/{name}/promote`: the others follow the canaries.
    promote Promote,
    /// `POST /v1/services/{name}/pause`: every replica keeps what it runs.
    pause Pause,
    /// `POST /v1/services/{name}/resume`
    resume Resume,
}

/// Whether the request repeats one that has succeeded. It asks under the same idempotency key for a
/// change that names release or generation 0: the cluster repeats its first answer, or refuses.
async fn is_done(caller: &Caller, service: &Service, mut wish: Option<Question>) -> bool {
    // A deploy token may ask for these, and for no update.
    match &mut wish {
        Some(Question::Deploy { note, .. } | Question::ReturnTo { note, .. }) => {
            note.after = Some(TemplateVersion(0));
        }
        Some(Question::SteerRollout { release, .. }) => *release = Some(TemplateVersion(0)),
        _ => wish = None,
    }
    let change = wish.unwrap_or_else(|| Question::UpdateService {
        service: service.spec.name.clone(),
        expected: Generation(0),
        spec: service.spec.clone(),
        keeps_image: false,
    });
    caller.has_key() && caller.ask(change).await.is_ok()
}

/// Whose word it is, about which service, and which generation of it.
type Verb = (Caller, Path<String>, Params<Nothing>, HeaderMap);

/// Does what a word and its fields ask for; answers with the service, where that is under way from now on.
async fn act<T: DeserializeOwned>(
    (mut caller, Path(name), _, headers): Verb,
    given: Body,
    question: impl FnOnce(&Service, T) -> Result<Question, ApiError>,
) -> Answered {
    let fields = serde_json::from_value(body(&mut caller, given).await?);
    let fields = fields.map_err(|error| invalid(format!("the body: {error}")))?;
    let view = find(&caller, &name).await?.ok_or_else(|| missing("services", &name))?;
    let wish = question(&view.service, fields);
    if let Err(refusal) = check(&headers, &name, Some(declared_at(&view.service))) {
        if !is_done(&caller, &view.service, wish.ok()).await {
            return Err(refusal);
        }
    } else {
        caller.ask(wish?).await?;
    }
    accepted(&caller, &name).await
}

/// The service, where what was asked for is under way.
async fn accepted(caller: &Caller, name: &str) -> Answered {
    let mut response = shown(caller, name).await?;
    *response.status_mut() = StatusCode::ACCEPTED;
    Ok(response)
}
