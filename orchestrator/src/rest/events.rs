//! `/v1/events`: what happens, as server-sent events that resume where a client was cut off.

use std::convert::Infallible;

use ::http::HeaderMap;
use axum::response::{
    IntoResponse as _,
    sse::{Event, KeepAlive, Sse},
};
use futures_util::{StreamExt as _, stream};
use model::{
    event::Revision,
    request::{ApiError, Reply, Response as Answer},
};
use serde::Deserialize;
use serde_json::json;

use super::{Answered, Params, UNBUFFERED, invalid};
use crate::http::Caller;

/// Where to begin.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Begin {
    after: Option<String>,
}

/// `GET /v1/events`
pub async fn watch(caller: Caller, Params(begin): Params<Begin>, headers: HeaderMap) -> Answered {
    let last = headers.get("last-event-id").and_then(|id| id.to_str().ok()).map(str::to_owned);
    let after = last.or(begin.after).map(|text| text.parse::<Revision>()).transpose().map_err(invalid)?;
    let mut answers = Box::pin(caller.events(after, None).await?);
    // The first answer comes at once, and says whether there will be others.
    let first = answers.next().await.transpose()?;
    // Who is cut off before the first event needs a place to go on from, too.
    let begun = first.as_ref().filter(|_| after.is_none()).map(|reply| {
        let now = Revision { index: reply.index, ordinal: u32::MAX };
        Event::default().id(now.to_string())
    });
    let all = stream::iter(first.map(Ok)).chain(answers).flat_map(|answer| stream::iter(told(answer)));
    let events = Sse::new(stream::iter(begun).chain(all).map(Ok::<_, Infallible>));
    Ok(([UNBUFFERED], events.keep_alive(KeepAlive::default())).into_response())
}

fn told(answer: Result<Reply, ApiError>) -> Vec<Event> {
    let named = |name, data| Event::default().event(name).data(serde_json::Value::to_string(&data));
    match answer {
        Ok(Reply { response: Answer::Events(events), .. }) => events
            .iter()
            .filter_map(|event| Event::default().id(event.revision.to_string()).json_data(event).ok())
            .collect(),
        Ok(Reply { response: Answer::Resync { at }, .. }) => {
            // What was missed is not kept any more.
            vec![named("resync", json!({ "at": at })).id(at.to_string())]
        }
        Ok(_) => Vec::new(),
        Err(error) => vec![named("problem", json!({ "code": error.code, "detail": error.message.as_str() }))],
    }
}
