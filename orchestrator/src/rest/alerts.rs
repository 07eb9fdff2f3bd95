//! `/v1/alerts/NAME/test`: whether a receiver hears us.

use ::http::StatusCode;
use axum::response::IntoResponse;
use model::{
    cluster::{
        Object, ObjectKind,
        alert::{AlertView, TEST},
    },
    message,
    request::{ApiError, ErrorCode, ExecEnd, Request as Question},
};

use super::{Answered, Nothing, Params, Path, missing};
use crate::{alerts, http::Caller};

/// `POST /v1/alerts/{name}/test`: for whoever may declare it.
pub async fn test(caller: Caller, Path(name): Path<String>, _: Params<Nothing>) -> Answered {
    let views: Vec<AlertView> = caller.ask(Question::List(ObjectKind::Alert)).await?.try_into()?;
    let view = views.into_iter().find(|view| view.alert.spec.name == name);
    let alert = view.ok_or_else(|| missing("alerts", &name))?.alert;
    let declared = Question::put(Object::Alert(Box::new(alert.spec.clone())));
    caller.ask(Question::Preview(Box::new(declared))).await?;
    // First: whoever hangs up ends this function, but does not get the message back.
    let note =
        ExecEnd { outcome: "a message is sent".into(), ..ExecEnd::new(caller.identity(), TEST, &name) };
    let _ = caller.control().context.execs.ended.send(Question::NoteExec(Box::new(note))).await;
    let sent = alerts::test(&caller, &alert).await;
    sent.map_err(|why| ApiError::new(ErrorCode::Conflict, message!(AlertTestFailed { name, detail: why })))?;
    Ok(StatusCode::NO_CONTENT.into_response())
}
