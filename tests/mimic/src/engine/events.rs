//! What happened to containers, for those who want to hear of it.

use std::collections::{BTreeMap, VecDeque};

use serde_json::json;
use time::OffsetDateTime;

use super::container::Container;
use super::filter::Filters;
use super::http::Call;
use super::moment;

/// As many as Docker keeps.
const KEPT: usize = 256;

#[derive(Debug)]
struct Event {
    time: OffsetDateTime,
    action: String,
    container: String,
    /// The container's labels and name, and what belongs to the action.
    attributes: BTreeMap<String, String>,
}

/// The last events.
#[derive(Debug, Default)]
pub struct Events {
    kept: VecDeque<Event>,
    told: usize,
}

/// What a client wants to hear.
#[derive(Debug)]
pub struct Wanted {
    filters: Filters,
    since: OffsetDateTime,
    /// The number of the next event.
    next: usize,
}

impl Wanted {
    /// Without a time everything from now on.
    pub fn new(call: &Call) -> Wanted {
        let since = moment(call.param("since")).unwrap_or_else(OffsetDateTime::now_utc);
        Wanted { filters: Filters::read(call.param("filters")), since, next: 0 }
    }

    fn fits(&self, event: &Event) -> bool {
        let action = event.action.split(':').next();
        event.time >= self.since
            && self.filters.admits("type", |kind| kind == "container")
            && self.filters.admits("event", |wanted| action == Some(wanted))
            && self.filters.admits_labels(&event.attributes)
    }
}

impl Events {
    /// Tells of a container.
    pub fn tell(&mut self, container: &Container, action: &str, more: Option<(&str, String)>) {
        let mut attributes = container.labels.clone();
        let own = [("name", container.name.clone()), ("image", container.image_as_named().to_owned())];
        attributes.extend(own.into_iter().chain(more).map(|(key, value)| (key.to_owned(), value)));
        let (action, container) = (action.to_owned(), container.id.clone());
        self.kept.push_back(Event { time: OffsetDateTime::now_utc(), action, container, attributes });
        self.told += 1;
        if self.kept.len() > KEPT {
            self.kept.pop_front();
        }
    }

    /// The wanted events that were not read yet, one a line.
    pub fn read(&self, wanted: &mut Wanted) -> Vec<u8> {
        let first = self.told - self.kept.len();
        let unread = self.kept.iter().skip(wanted.next.saturating_sub(first));
        let lines = unread.filter(|event| wanted.fits(event)).map(|event| {
            let nanos = i64::try_from(event.time.unix_timestamp_nanos()).unwrap_or(i64::MAX);
            let actor = json!({ "ID": event.container, "Attributes": event.attributes });
            let event = json!({
                "Type": "container", "Action": event.action, "Actor": actor, "scope": "local",
                "time": event.time.unix_timestamp(), "timeNano": nanos,
            });
            format!("{event}\n")
        });
        let lines: String = lines.collect();
        wanted.next = self.told;
        lines.into_bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_are_filtered_by_their_first_word_and_read_once() {
        let declared = json!({ "Image": "orch/mimic:1", "Labels": { "a": "b" } });
        let container = Container::new("0123456789abcdef", "web", declared).unwrap();
        let mut events = Events::default();
        (0..KEPT + 2).for_each(|_| events.tell(&container, "start", None));
        events.tell(&container, "health_status: healthy", None);
        for (text, lines) in [
            ("", KEPT),
            (r#"{"event":["health_status","die"],"label":["a=b"],"type":["container"]}"#, 1),
            (r#"{"event":["health"]}"#, 0),
            (r#"{"type":["image"]}"#, 0),
            (r#"{"label":["a=c"]}"#, 0),
        ] {
            let since = OffsetDateTime::UNIX_EPOCH;
            let mut wanted = Wanted { filters: Filters::read(text), since, next: 0 };
            let read = events.read(&mut wanted);
            assert_eq!(read.iter().filter(|byte| **byte == b'\n').count(), lines, "{text}");
            assert!(events.read(&mut wanted).is_empty());
        }
    }
}
