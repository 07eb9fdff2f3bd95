//! `/v1`: the cluster's objects as JSON, for scripts and programs that have no `orchctl`.
//!
//! A kind of object is a path, such as `/v1/services`; what is listed, read, declared and deleted there goes the way of every other
//! request, through [`Caller`]. Refusals are problem details (RFC 9457). The generation of an object is its `ETag`.
//!
//! The routes come from two tables in the crate `declaration`: `kinds` (served by `objects`, `declare`
//! and `services`) and `operations`.

mod alerts;
#[cfg(test)]
mod coverage;
mod declare;
mod description;
mod events;
mod exec;
mod kind;
mod logs;
mod objects;
mod operations;
mod services;
mod session;
mod traffic;

use std::{convert::Infallible, sync::Arc};

use ::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::{
    Json, Router,
    body::{Body, Bytes},
    extract::{self, FromRequestParts, Query},
    response::{IntoResponse, Response},
    routing::{get, post, put},
};
use futures_util::{Stream, StreamExt as _};
use http::request::Parts;
use model::{
    access::identity::Identity,
    audit::Page,
    id::Generation,
    message,
    request::{ApiError, ClusterStatus, ErrorCode, Request as Question},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::{Value, json};

use crate::{
    grpc::control::Control,
    http::{Caller, Refusal, Viewer, unexpected},
    overview,
};

type Answered = Result<Response, Refusal>;

/// The header of a stream: without it nginx passes nothing on before its buffer is full.
const UNBUFFERED: (&str, &str) = ("x-accel-buffering", "no");

/// All of it, below `/v1`.
pub fn router(control: Arc<Control>) -> Router {
    let paths = operations::routes()
        .route("/", get(objects::kinds))
        .route("/status", get(status))
        .route("/overview", get(overview))
        .route("/traffic", get(traffic::read))
        .route("/session", get(session::read).post(session::open).delete(session::close))
        .route("/audit", get(audit))
        .route("/events", get(events::watch))
        .route("/openapi.json", get(description::document))
        .route("/docs", get(description::page))
        .route("/services/{name}", get(services::read).put(services::put).delete(services::delete))
        .route("/services/{name}/releases/{number}", get(services::release))
        .route("/services/{name}/deploy", post(services::deploy))
        .route("/services/{name}/scale", post(services::scale))
        .route("/services/{name}/maintenance", post(services::maintenance))
        .route("/services/{name}/rollback", post(services::roll_back))
        .route("/services/{name}/restart", post(services::restart))
        .route("/services/{name}/promote", post(services::promote))
        .route("/services/{name}/abort", post(services::abort))
        .route("/services/{name}/pause", post(services::pause))
        .route("/services/{name}/resume", post(services::resume))
        .route("/nodes/{name}/availability", put(objects::availability))
        .route("/alerts/{name}/test", post(alerts::test))
        .route("/services/{name}/exec", get(exec::connect))
        .route("/tasks/{name}/exec", get(exec::connect))
        .route("/{kind}/{name}/why", get(objects::why))
        .route("/{kind}/{name}/logs", get(logs::read))
        .route("/{kind}", get(objects::list))
        .route("/{kind}/{name}", get(objects::read).put(objects::put).delete(objects::delete))
        .method_not_allowed_fallback(async || Refusal {
            status: StatusCode::METHOD_NOT_ALLOWED,
            error: ApiError::new(ErrorCode::Invalid, message!(MethodNotAllowed)),
        })
        .fallback(async || {
            let message = message!(PathNotFound);
            Refusal::from(ApiError::new(ErrorCode::NotFound, message))
        })
        .with_state(control);
    Router::new().nest("/v1", paths).route("/v1/", get(objects::kinds))
}

/// `GET /v1/status`
async fn status(caller: Caller, _: Params<Nothing>) -> Answered {
    let status: ClusterStatus = caller.ask(Question::GetStatus).await?.try_into()?;
    json(status)
}

/// `GET /v1/overview`
async fn overview(Viewer(caller): Viewer, _: Params<Nothing>) -> Answered {
    // Who has not logged in asks as this manager, and must not share a viewer's answer.
    let is_open = matches!(caller.identity(), Identity::Manager(_));
    let question = caller.with_rights(if is_open { "open overview" } else { "overview" }).await?;
    let made = async {
        let mut overview = overview::with_releases(&caller).await?;
        if is_open {
            overview::hide_all_output(&mut overview);
        }
        serde_json::to_vec(&overview).map(Bytes::from).map_err(|_| Refusal::from(unexpected()))
    };
    Ok(written(caller.rounds().answer(question, made).await?))
}

/// Where to go on.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct After {
    after: u64,
}

/// `GET /v1/audit`: the next part after a record's number; 0: from the first that is kept.
async fn audit(caller: Caller, Params(After { after }): Params<After>) -> Answered {
    let page: Page = caller.ask(Question::GetAudit { after }).await?.try_into()?;
    Ok(Json(page).into_response())
}

/// What can only be read there.
fn only_read(message: String) -> Answered {
    let refusal = Refusal { status: StatusCode::METHOD_NOT_ALLOWED, ..invalid(message) };
    Ok(([(header::ALLOW, "GET, HEAD")], refusal).into_response())
}

/// JSON that was written already.
fn written(text: Bytes) -> Response {
    ([(header::CONTENT_TYPE, "application/json")], text).into_response()
}

/// A stream with a JSON object on each line.
fn json_lines(lines: impl Stream<Item = Bytes> + Send + 'static) -> Response {
    let body = Body::from_stream(lines.map(Ok::<_, Infallible>));
    ([("content-type", "application/x-ndjson"), UNBUFFERED], body).into_response()
}

fn invalid(message: impl Into<String>) -> Refusal {
    ApiError::malformed(message.into()).into()
}

fn missing(kind: &str, name: &str) -> Refusal {
    ApiError::new(ErrorCode::NotFound, message!(NotInList { name, kind })).into()
}

/// The names in a path.
struct Path<T>(T);

impl<S: Send + Sync, T: DeserializeOwned + Send> FromRequestParts<S> for Path<T> {
    type Rejection = Refusal;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Refusal> {
        let read = extract::Path::from_request_parts(parts, state).await;
        read.map(|extract::Path(names)| Self(names)).map_err(|error| invalid(error.body_text()))
    }
}

/// What stands behind the `?`. An unknown parameter is refused: a filter with a mistake in its name would list everything.
struct Params<T>(T);

impl<S: Sync, T: DeserializeOwned> FromRequestParts<S> for Params<T> {
    type Rejection = Refusal;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Refusal> {
        let read = Query::try_from_uri(&parts.uri);
        read.map(|Query(params)| Self(params)).map_err(|error| invalid(error.body_text()))
    }
}

/// A path that takes no parameters: one that is dropped in silence, such as `dry-run`, would do what was not to be done.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Nothing {}

/// A body, whatever the caller says of its type; an empty one is an empty object.
async fn body(caller: &mut Caller, body: Body) -> Result<Value, Refusal> {
    Ok(optional_body(caller, body).await?.unwrap_or_else(|| json!({})))
}

/// The same; `None` for an empty one.
async fn optional_body(caller: &mut Caller, body: Body) -> Result<Option<Value>, Refusal> {
    let bytes = caller.read(body).await?;
    caller.tell_apart(&bytes);
    if bytes.is_empty() {
        return Ok(None);
    }
    match serde_json::from_slice(&bytes) {
        Ok(tree @ Value::Object(_)) => Ok(Some(tree)),
        // What some generated clients send for no body.
        Ok(Value::Null) => Ok(None),
        Ok(_) => Err(invalid("the body is no JSON object")),
        Err(error) => Err(invalid(format!("the body is no JSON: {error}"))),
    }
}

/// An answer, with spans of time as people write them.
fn json(shown: impl Serialize) -> Answered {
    let mut shown = serde_json::to_value(shown).map_err(|_| Refusal::from(unexpected()))?;
    declaration::write_durations(&mut shown);
    Ok(Json(shown).into_response())
}

/// An answer with the generation of what it shows.
fn tagged(generation: Option<u64>, shown: Value) -> Answered {
    let mut response = json(shown)?;
    if let Some(generation) = generation {
        let tag = HeaderValue::from_str(&format!("\"{generation}\"")).expect("digits");
        response.headers_mut().insert(header::ETAG, tag);
    }
    Ok(response)
}

/// What a change is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Expected {
    /// `If-Match: *`: whichever there is.
    Any,
    /// `If-Match: "12"`.
    This(Generation),
    /// `If-None-Match: *`.
    None,
}

impl Expected {
    /// As the cluster compares it.
    fn generation(self) -> Option<Generation> {
        match self {
            Self::Any => None,
            Self::This(generation) => Some(generation),
            Self::None => Some(Generation(0)),
        }
    }
}

fn expected(headers: &HeaderMap) -> Result<Option<Expected>, Refusal> {
    let text = |name| headers.get(name).map(|value| value.to_str().unwrap_or_default().trim());
    match (text(header::IF_MATCH), text(header::IF_NONE_MATCH)) {
        (None, None) => Ok(None),
        (None, Some("*")) => Ok(Some(Expected::None)),
        (Some("*"), None) => Ok(Some(Expected::Any)),
        (Some(tag), None) => {
            let number = tag.trim_start_matches("W/").trim_matches('"').parse().map_err(|_| {
                invalid(format!("If-Match: {tag} is no generation; take the ETag of an earlier answer"))
            })?;
            Ok(Some(Expected::This(Generation(number))))
        }
        _ => Err(invalid("If-Match takes an ETag or *, If-None-Match only *, and not both at once")),
    }
}

/// Refuses a change of something that is not as the caller saw it. `now` is `None` where there is nothing.
fn check(headers: &HeaderMap, name: &str, now: Option<Generation>) -> Result<(), Refusal> {
    let message = match (expected(headers)?, now) {
        (Some(Expected::Any | Expected::This(_)), None) => message!(PreconditionAbsent { name }),
        (Some(Expected::None), Some(_)) => message!(PreconditionPresent { name }),
        (Some(Expected::This(expected)), Some(now)) if expected != now => {
            message!(PreconditionFailed { name, now, expected })
        }
        _ => return Ok(()),
    };
    Err(Refusal {
        status: StatusCode::PRECONDITION_FAILED,
        error: ApiError::new(ErrorCode::Conflict, message),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(header::HeaderName, &'static str)]) -> HeaderMap {
        pairs.iter().map(|(name, value)| (name.clone(), HeaderValue::from_static(value))).collect()
    }

    #[test]
    fn preconditions_name_a_generation_or_that_there_is_none() {
        let read = |pairs: &[(header::HeaderName, &'static str)]| expected(&headers(pairs)).ok();
        assert_eq!(read(&[]), Some(None));
        assert_eq!(read(&[(header::IF_MATCH, "\"12\"")]), Some(Some(Expected::This(Generation(12)))));
        assert_eq!(read(&[(header::IF_MATCH, "*")]), Some(Some(Expected::Any)));
        assert_eq!(read(&[(header::IF_NONE_MATCH, "*")]), Some(Some(Expected::None)));
        for wrong in [
            &[(header::IF_MATCH, "twelve")][..],
            &[(header::IF_NONE_MATCH, "\"12\"")],
            &[(header::IF_MATCH, "\"12\""), (header::IF_NONE_MATCH, "*")],
        ] {
            assert_eq!(read(wrong), None, "{wrong:?}");
        }
    }
}
