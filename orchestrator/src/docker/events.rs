//! `/events`: one JSON object a line, as things happen.

use std::{
    collections::BTreeMap,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use axum::{
    body::{Body, Bytes},
    response::{IntoResponse, Response},
};
use futures_util::{Stream, StreamExt as _};
use model::{
    event::{Event, EventKind, ObjectChange, Revision, ServiceChange},
    id::ServiceId,
    request::{ClusterStatus, Reply, Request, Response as Answer},
    service::{RolloutState, item::ItemKind},
    status::{Message, Reason},
};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep_until};

use super::{
    Refusal, item_id,
    query::{Filters, Params},
};
use crate::http::Caller;

const FILTERS: [&str; 14] = [
    "config",
    "container",
    "daemon",
    "event",
    "image",
    "label",
    "network",
    "node",
    "plugin",
    "scope",
    "secret",
    "service",
    "type",
    "volume",
];

/// Nobody waits longer for a time to come, in seconds.
const MAX_WAIT: f64 = 1e9;

/// `GET /events`
pub async fn watch(caller: Caller, params: Params) -> Result<Response, Refusal> {
    let filters = params.filters(&FILTERS)?;
    let (since, until) = (params.seconds("since")?, params.seconds("until")?);
    let after = since.map(|_| Revision::default());
    let left = until.map(|until| Duration::from_secs_f64((until - seconds_now()).clamp(0.0, MAX_WAIT)));
    // What has happened until now is all that there is to tell then.
    let last = match left {
        Some(Duration::ZERO) => Some(applied(&caller).await?),
        _ => None,
    };
    let answers = Box::pin(caller.events(after, last).await?);
    let end = left.filter(|left| !left.is_zero()).map(|left| Instant::now() + left);
    let teller = Teller { filters, times: (since, until), removed: Vec::new(), versions: BTreeMap::new() };
    Ok(([("content-type", "application/json")], Body::from_stream(lines(answers, teller, end)))
        .into_response())
}

/// The log index of now.
async fn applied(caller: &Caller) -> Result<u64, Refusal> {
    let status: ClusterStatus = caller.look(Request::GetStatus).await?.try_into()?;
    Ok(status.applied)
}

fn lines(
    answers: impl Stream<Item = Result<Reply, model::request::ApiError>> + Send + Unpin,
    teller: Teller,
    end: Option<Instant>,
) -> impl Stream<Item = Result<Bytes, model::request::ApiError>> + Send {
    futures_util::stream::unfold((answers, teller), move |(mut answers, mut teller)| async move {
        loop {
            let answer = tokio::select! {
                answer = answers.next() => answer?,
                () = async { match end {
                    Some(end) => sleep_until(end).await,
                    None => std::future::pending().await,
                } } => return None,
            };
            let events = match answer {
                Ok(Reply { response: Answer::Events(events), .. }) => events,
                Ok(Reply { response: Answer::EventsEnd, .. }) => return None,
                Ok(_) => continue,
                Err(error) => return Some((Err(error), (answers, teller))),
            };
            let mut text = Vec::new();
            for event in &events {
                if let Some(told) = teller.told(event) {
                    text.extend_from_slice(told.to_string().as_bytes());
                    text.push(b'\n');
                }
            }
            if !text.is_empty() {
                return Some((Ok(text.into()), (answers, teller)));
            }
        }
    })
}

/// Puts events of ours in Docker's words.
struct Teller {
    filters: Filters,
    /// From when to when, in seconds since 1970.
    times: (Option<f64>, Option<f64>),
    /// Services whose removal was told, and that are still there.
    removed: Vec<ServiceId>,
    /// The last version that was seen of secrets and configs: their removal does not say it.
    versions: BTreeMap<(ItemKind, String), u64>,
}

impl Teller {
    fn told(&mut self, event: &Event) -> Option<Value> {
        let mut former_ids = Vec::new();
        let (kind, action, id, name, more) = match &event.kind {
            EventKind::Service { id, name, change } => {
                ("service", self.of_service(*id, *change, &event.message)?, id.to_string(), name, None)
            }
            EventKind::Rollout { service, name, state } => {
                ("service", "update", service.to_string(), name, Some(("updatestate.new", word(*state))))
            }
            EventKind::Node { id, name, change, .. } => ("node", action(*change), id.to_string(), name, None),
            EventKind::Network { id, name, change } => {
                ("network", action(*change), id.to_string(), name, None)
            }
            EventKind::Item { kind, name, change } => {
                let word = if *kind == ItemKind::Secret { "secret" } else { "config" };
                let seen = self.versions.remove(&(*kind, name.clone()));
                let said = match event.message.reason() {
                    Some(Reason::ItemUpdated { version }) => Some(*version),
                    _ => None,
                };
                let version: u64 = said.or(seen).unwrap_or(1);
                if *change == ObjectChange::Updated {
                    self.versions.insert((*kind, name.clone()), version);
                }
                // Who waits for a change knows only an id of before.
                former_ids.extend((1..version).map(|number| item_id(*kind, name, number)));
                (word, action(*change), item_id(*kind, name, version), name, None)
            }
            EventKind::Task { .. }
            | EventKind::Member { .. }
            | EventKind::Token { .. }
            | EventKind::Stack { .. } => return None,
        };
        let mut attributes = BTreeMap::from([("name".to_owned(), name.clone())]);
        attributes.extend(more.map(|(key, value)| (key.to_owned(), value.to_owned())));
        // As with Docker, a filter of one kind lets no events of other kinds through.
        let has_id = |value: &str| former_ids.iter().chain([&id]).any(|id| id.starts_with(value));
        let is_named =
            |of: &&str| self.filters.admits(of, |value| *of == kind && (name == value || has_id(value)));
        let is_wanted = self.filters.is("type", kind)
            && self.filters.is("event", action)
            && self.filters.is("scope", "swarm")
            && self.filters.labels("label", &attributes)
            && FILTERS.iter().filter(|of| !["type", "event", "scope", "label"].contains(of)).all(is_named)
            && self.times.0.is_none_or(|since| event.at.0 as f64 / 1e6 >= since)
            && self.times.1.is_none_or(|until| event.at.0 as f64 / 1e6 <= until);
        if !is_wanted {
            return None;
        }
        Some(json!({
            "Type": kind,
            "Action": action,
            "Actor": { "ID": id, "Attributes": attributes },
            "scope": "swarm",
            "time": event.at.0 / 1_000_000,
            "timeNano": event.at.0 * 1_000,
        }))
    }

    /// Ours also tell of what managers note in a service, and twice of its removal: when its tasks
    /// stop, and when they have. Only the message says which it was: the service may have changed
    /// again since, or be gone. A way back is told by the event of its rollout.
    fn of_service(&mut self, id: ServiceId, change: ObjectChange, message: &Message) -> Option<&'static str> {
        match change {
            ObjectChange::Created => Some("create"),
            ObjectChange::Removed => {
                let told = self.removed.iter().position(|removed| *removed == id);
                told.map(|told| self.removed.swap_remove(told)).is_none().then_some("remove")
            }
            ObjectChange::Updated => match ServiceChange::of(message)? {
                ServiceChange::Updated | ServiceChange::Scaled => Some("update"),
                ServiceChange::Removing => {
                    self.removed.push(id);
                    Some("remove")
                }
            },
        }
    }
}

fn action(change: ObjectChange) -> &'static str {
    match change {
        ObjectChange::Created => "create",
        ObjectChange::Updated => "update",
        ObjectChange::Removed => "remove",
    }
}

fn word(state: RolloutState) -> &'static str {
    match state {
        RolloutState::Updating | RolloutState::AwaitingPromotion => "updating",
        RolloutState::Paused => "paused",
        RolloutState::RollingBack => "rollback_started",
        RolloutState::Done => "completed",
        RolloutState::RolledBack => "rollback_completed",
    }
}

fn seconds_now() -> f64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64()
}

#[cfg(test)]
mod tests {
    use model::time::ClusterTime;

    use super::*;

    #[test]
    fn events_of_a_secret_have_the_id_of_its_version() {
        let filters = Params::default().filters(&FILTERS).expect("no filters");
        let mut teller =
            Teller { filters, times: (None, None), removed: Vec::new(), versions: BTreeMap::new() };
        for (change, message, version) in [
            (ObjectChange::Updated, "version 2", 2),
            (ObjectChange::Removed, "removed", 2),
            (ObjectChange::Created, "created", 1),
        ] {
            let kind = EventKind::Item { kind: ItemKind::Secret, name: "db".into(), change };
            let event = Event {
                revision: Revision::default(),
                at: ClusterTime(0),
                kind,
                message: model::legacy::translate(message),
            };
            let told = teller.told(&event).expect("it is told");
            assert_eq!(told["Actor"]["ID"], item_id(ItemKind::Secret, "db", version), "{message}");
        }
    }
}
