//! `/v1/services/NAME/logs` and `/v1/tasks/NAME/logs`: lines of all replicas, each a JSON object on
//! a line of its own.

use std::time::Duration;

use axum::{body::Bytes, response::Response};
use futures_util::{StreamExt as _, stream};
use log_follow::Logs;
use model::{
    node::session::{LogFrame, LogOptions, LogOrigin, LogSearch},
    request::{ApiError, LogSource},
};
use serde::Deserialize;
use serde_json::json;

use super::{Params, Path, json_lines, missing};
use crate::http::{
    Caller, Refusal,
    follow::{Content, Entry, Start},
};

/// Which lines.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Lines {
    /// So many of each replica; all that are kept if it is not said.
    tail: Option<u32>,
    /// Of the last so many seconds. With this or one of those below, what nodes keep is searched, also of containers that are gone.
    since: Option<u64>,
    /// Older than so many seconds.
    until: Option<u64>,
    /// Whose text matches a regular expression.
    grep: Option<String>,
    release: Option<u64>,
    slot: Option<String>,
    node: Option<String>,
    follow: bool,
}

impl Lines {
    fn options(self) -> LogOptions {
        let Self { tail, since, until, grep, release, slot, node, follow } = self;
        let (since, until) = (since.map(Duration::from_secs), until.map(Duration::from_secs));
        let search = LogSearch { until, grep, release, slot, node, task: None };
        let search = (since.is_some() || search != LogSearch::default()).then_some(search);
        LogOptions { follow, tail, since, timestamps: true, search, ..LogOptions::default() }
    }
}

/// `GET /v1/{kind}/{name}/logs`
pub async fn read(
    caller: Caller,
    Path((kind, name)): Path<(String, String)>,
    Params(lines): Params<Lines>,
) -> Result<Response, Refusal> {
    if kind != "services" && kind != "tasks" {
        return Err(missing(&kind, "logs"));
    }
    let options = lines.options();
    // A search is followed by the nodes.
    let start = match kind == "services" && options.follow && options.search.is_none() {
        true => Some(Start::read(&caller, name.clone()).await?),
        false => None,
    };
    let (sources, frames) = caller.logs(name, options.clone()).await?;
    let away = sources.iter().filter_map(|source| Some(end(source, source.missing.as_deref()?)));
    let away: Vec<Bytes> = away.collect();
    let pieces = match start {
        Some(start) => {
            start.follow(caller, options, Logs { sources, frames: frames.boxed() }).map(followed).boxed()
        }
        None => frames.map(move |(place, frame)| written(sources.get(place)?, &frame)).boxed(),
    };
    Ok(json_lines(stream::iter(away).chain(pieces.filter_map(std::future::ready))))
}

fn followed(entry: Result<Entry, ApiError>) -> Option<Bytes> {
    match entry {
        Ok(Entry { source, content: Content::Data { stderr, bytes }, .. }) => {
            written(&source, &LogFrame::Data { stderr, bytes, cursor: None })
        }
        Ok(Entry { source, content: Content::Warning { text, .. }, .. }) => Some(end(&source, &text)),
        Err(error) => {
            Some(format!("{}\n", json!({ "task": "", "node": "", "end": error.to_string() })).into())
        }
    }
}

/// Why a replica has no (more) lines.
fn end(source: &LogSource, why: &str) -> Bytes {
    format!("{}\n", json!({ "task": source.label, "node": source.node, "end": why })).into()
}

fn written(source: &LogSource, frame: &LogFrame) -> Option<Bytes> {
    let own = LogOrigin { label: source.label.clone(), ..LogOrigin::default() };
    let (of, stderr, bytes) = match frame {
        LogFrame::Data { stderr, bytes, .. } => (&own, *stderr, bytes),
        LogFrame::Found { of, stderr, bytes } => (of, *stderr, bytes),
        LogFrame::End(why) => return Some(end(source, why.as_deref()?)),
        LogFrame::Reached(_) | LogFrame::Gap => return None,
    };
    let mut text = String::new();
    for line in bytes.split_inclusive(|byte| *byte == b'\n') {
        let line = String::from_utf8_lossy(line);
        let (at, line) = line.trim_end_matches(['\r', '\n']).split_once(' ').unwrap_or(("", &line));
        let mut line =
            json!({ "task": of.label, "node": source.node, "at": at, "stderr": stderr, "line": line });
        if of.release > 0 {
            line["release"] = of.release.into();
        }
        if !of.file.is_empty() {
            line["file"] = of.file.as_str().into();
        }
        text.push_str(&line.to_string());
        text.push('\n');
    }
    Some(text.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_line_is_an_object_that_says_whose_it_is() {
        let source = LogSource {
            stream: None,
            task: model::id::TaskId(1),
            label: "web.2".into(),
            node: "n1".into(),
            missing: None,
        };
        let bytes = Bytes::from_static(b"2026-01-01T00:00:00Z a \"b\"\r\n2026-01-01T00:00:01Z \xff\n");
        let text = written(&source, &LogFrame::Data { stderr: true, bytes, cursor: None }).expect("lines");
        let text = String::from_utf8(text.to_vec()).expect("text");
        let lines: Vec<serde_json::Value> =
            text.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
        let first = json!({ "task": "web.2", "node": "n1", "at": "2026-01-01T00:00:00Z", "stderr": true, "line": "a \"b\"" });
        assert_eq!((lines.len(), &lines[0], &lines[1]["line"]), (2, &first, &json!("\u{fffd}")));
        assert_eq!(written(&source, &LogFrame::End(None)), None);
    }
}
