//! Serves the table in `declaration::operations`. A handler gets the caller, the name in the path (empty
//! if the path has none) and the input.

mod access;
mod cluster;
mod stacks;
mod volumes;
mod workloads;

use std::sync::Arc;

use ::http::{Method, StatusCode};
use axum::{
    Router,
    body::Body,
    extract::{FromRequestParts as _, RawPathParams, Request},
    response::IntoResponse as _,
    routing,
};
use model::{
    message,
    request::{ApiError, ErrorCode, Request as Question},
};
use serde::{Serialize, de::DeserializeOwned};

use self::{access::*, cluster::*, stacks::*, volumes::*, workloads::*};
use super::{Answered, Nothing, Params, Path, body, invalid, json, json_lines as stream_lines, objects};
use crate::{
    grpc::control::Control,
    http::{Caller, Refusal},
};

macro_rules! route_all {
    ($($summary:literal $method:ident $path:literal $handler:ident($input:ident) -> $shape:ident $(<$answer:ty>)?;)*) => {
        fn operations() -> Router<Arc<Control>> {
            Router::new()$(.route($path, routing::$method(|mut caller: Caller, request: Request| async move {
                let (name, input) = read::<declaration::operations::$input>(&mut caller, request).await?;
                let answer $(: $answer)? = $handler(caller, name, input).await?;
                $shape(answer)
            })))*
        }
    };
}

declaration::with_operations!(route_all);

/// The routes of all operations.
pub fn routes() -> Router<Arc<Control>> {
    // The route of `POST /tokens` hides `GET /{kind}` for that path.
    declaration::kinds::all().filter(|kind| kind.is_posted()).fold(operations(), |router, kind| {
        let list = move |caller, filter| objects::list(caller, Path(kind.path.to_owned()), filter);
        router.route(&format!("/{}", kind.path), routing::get(list))
    })
}

/// The name in the path, and the input from the query or the body.
async fn read<T: Serialize + DeserializeOwned>(
    caller: &mut Caller,
    request: Request,
) -> Result<(String, T), Refusal> {
    let (mut parts, given) = request.into_parts();
    let names = RawPathParams::from_request_parts(&mut parts, &())
        .await
        .map_err(|error| invalid(error.body_text()))?;
    let name = names.iter().next().map(|(_, name)| name.to_owned()).unwrap_or_default();
    if matches!(parts.method, Method::GET | Method::HEAD | Method::DELETE) {
        let Params(input) = Params::from_request_parts(&mut parts, &()).await?;
        return Ok((name, input));
    }
    Params::<Nothing>::from_request_parts(&mut parts, &()).await?;
    Ok((name, declaration::operations::read(body(caller, given).await?)?))
}

/// A dashboard session ends with its logout, so it gets no credential that would outlive it.
fn not_for_browsers(caller: &Caller) -> Result<(), ApiError> {
    if caller.is_browser() {
        let message = message!(NotInDashboardSession);
        return Err(ApiError::new(ErrorCode::Denied, message));
    }
    Ok(())
}

/// Makes a change whose answer says nothing more than that it was accepted.
async fn change(caller: &Caller, question: Question) -> Result<(), Refusal> {
    caller.ask(question).await?;
    Ok(())
}

#[expect(clippy::unnecessary_wraps, reason = "all shapes of answers have one signature")]
fn accepted((): ()) -> Answered {
    Ok(StatusCode::ACCEPTED.into_response())
}

#[expect(clippy::unnecessary_wraps, reason = "all shapes of answers have one signature")]
fn lines(lines: Lines) -> Answered {
    Ok(stream_lines(lines))
}

#[expect(clippy::unnecessary_wraps, reason = "all shapes of answers have one signature")]
fn file(content: Body) -> Answered {
    Ok(([("content-type", "application/octet-stream")], content).into_response())
}
