//! `events`: a watch that resumes by itself, and says so when it cannot.

use model::{
    event::{Event, Revision},
    request::Request,
};

use super::Session;
use crate::{
    args::Events,
    client::{Client, WatchItem},
    exit::{Code, Failure},
    output::{self, event, json, select::Rows},
    wait::{
        self,
        converge::{Nodes, node_name},
    },
};

/// Prints events.
///
/// # Errors
/// The watch was refused, or no manager can be reached.
pub async fn run(session: &Session, events: Events) -> Result<Code, Failure> {
    let client = session.client()?;
    let Events { filter, format, .. } = &events;
    // Headings would come with each of them.
    let format = format.as_deref().map(|format| format.strip_prefix("table ").unwrap_or(format));
    let is_chosen = !filter.is_empty() || format.is_some();
    // Whoever may not list nodes, such as a pipeline, is told their ids.
    let nodes = if is_chosen { wait::nodes(&client).await.unwrap_or_default() } else { Nodes::default() };
    // Also before a watch, which tries for ever: silence must not pass for "nothing has happened".
    let present = present(&client).await?;
    let has_end = events.after.is_some() && !events.follow;
    let mut watch =
        if has_end { client.read_events(events.after, present) } else { client.watch(events.after) };
    loop {
        let item = tokio::select! {
            item = watch.next() => item?,
            () = crate::terminal::interrupted() => return Ok(Code::INTERRUPTED),
            () = wait::sleep_until(client.deadline()) => {
                let cut = Failure::new(Code::DEADLINE, "not all events came in time");
                return if has_end { Err(cut) } else { Ok(Code::DONE) };
            }
        };
        match item {
            WatchItem::Events(events) if is_chosen => {
                for event in &events {
                    let table = event::row(event, |node| node_name(node, &nodes));
                    let rows = Rows { table, trees: vec![json::tree(event)] };
                    match (&rows.matching(filter)?[..], format) {
                        ([], _) => {}
                        (places, Some(format)) => output::print(rows.format(format, places)?),
                        (_, None) => print(session, event),
                    }
                }
            }
            WatchItem::Events(events) => events.iter().for_each(|event| print(session, event)),
            WatchItem::Resync(at) => resync(session, at),
            WatchItem::End => return Ok(Code::DONE),
        }
    }
}

fn print(session: &Session, event: &Event) {
    if session.global.json {
        json::line(event);
    } else {
        output::print(event::line(event));
    }
}

fn resync(session: &Session, at: Revision) {
    if session.global.json {
        json::line(&serde_json::json!({ "resync": at.to_string() }));
    } else {
        output::note(format!(
            "events before {at} are no longer kept: some were missed; read the state again"
        ));
    }
}

/// The applied index of now.
async fn present(client: &Client) -> Result<u64, Failure> {
    // What everybody may ask.
    Ok(client.call(Request::Whoami).await?.index)
}
