//! `/services/{id}/logs` and `/tasks/{id}/logs`: lines of all containers, each in a frame that tells its stream.

use std::{
    collections::BTreeSet,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use axum::{
    body::{Body, Bytes},
    extract::Path,
    response::{IntoResponse, Response},
};
use futures_util::{Stream, StreamExt as _, stream};
use log_follow::Logs;
use model::{
    id::{NodeId, ServiceId, TaskId},
    node::session::{LogFrame, LogOptions},
    request::{ApiError, LogSource, ServiceView},
    service::task::{Observed, TaskState},
};
use time::{OffsetDateTime, format_description::well_known::Rfc3339};

use super::{Refusal, query::Params, services, tasks};
use crate::http::{
    Caller,
    follow::{Content, Start},
};

/// Nodes are asked for the lines of the last so long, and count from a later moment. A client that
/// goes on at the stamp of its last line would lose some: it is this much more, cut by the stamps.
const MARGIN: Duration = Duration::from_secs(5);

/// `GET /services/{id}/logs`
pub async fn of_service(caller: Caller, Path(id): Path<String>, params: Params) -> Result<Response, Refusal> {
    let view = services::view(&caller, &id).await?;
    let of = view.service.id.to_string();
    read(&caller, of, view.service.spec.template.container.runtime.tty, &view, &params).await
}

/// `GET /tasks/{id}/logs`
pub async fn of_task(caller: Caller, Path(id): Path<String>, params: Params) -> Result<Response, Refusal> {
    let (shown, service, task) = tasks::find(&caller, &id).await?;
    let view = services::view(&caller, &service.to_string()).await?;
    // The client expects frames by what the task says, which may be of an earlier release.
    let tty = shown["Spec"]["ContainerSpec"]["TTY"] == true;
    read(&caller, task.to_string(), tty, &view, &params).await
}

async fn read(
    caller: &Caller,
    of: String,
    tty: bool,
    view: &ServiceView,
    params: &Params,
) -> Result<Response, Refusal> {
    let (since, timestamps) = (since(params)?, params.flag("timestamps"));
    let shape = Shape {
        stdout: params.flag("stdout"),
        stderr: params.flag("stderr"),
        details: params.flag("details"),
        timestamps,
        framed: !tty,
        since: since.filter(|_| timestamps),
    };
    let back = |then| SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().saturating_sub(then);
    if !shape.stdout && !shape.stderr {
        let message = "Bad parameters: you must choose at least one stream";
        return Err(Refusal::new(::http::StatusCode::BAD_REQUEST, message));
    }
    let options = LogOptions {
        follow: params.flag("follow"),
        tail: params
            .text("tail")
            .filter(|text| *text != "all")
            .map(str::parse)
            .transpose()
            .map_err(|_| number("tail"))?,
        since: shape.since.map(|then| back(then) + MARGIN).or(since.map(back)),
        timestamps,
        replaced: true,
        ..LogOptions::default()
    };
    let service = view.service.id;
    let is_of_service = of == service.to_string();
    let start =
        if options.follow && is_of_service { Some(Start::read(caller, of.clone()).await?) } else { None };
    let (sources, frames) = caller.logs(of, options.clone()).await?;
    // A node keeps the lines of replaced tasks only for as long as it has room.
    let replaced = view.tasks.iter().filter(|task| is_of_service && !task.desired.has_container());
    let replaced: BTreeSet<TaskId> = replaced.map(|task| task.id).collect();
    let may_lack: Vec<bool> = sources.iter().map(|source| replaced.contains(&source.task)).collect();
    let frames = frames.map(move |(place, frame)| match frame {
        LogFrame::End(_) if may_lack.get(place) == Some(&true) => (place, LogFrame::End(None)),
        frame => (place, frame),
    });
    let gap = |source: &LogSource, why: &str| format!("{} on {}: {why}", source.label, source.node);
    let mut gaps: Vec<String> =
        sources.iter().filter_map(|source| Some(gap(source, source.missing.as_ref()?))).collect();
    if !gaps.is_empty() && gaps.len() == sources.len() {
        let message = format!("none of the logs can be read now: {}", gaps.join("; "));
        return Err(Refusal::new(::http::StatusCode::SERVICE_UNAVAILABLE, message));
    }
    if let Some(start) = start {
        let entries = start.follow(caller.clone(), options, Logs { sources, frames: frames.boxed() });
        let mut last_gap = None;
        let pieces = entries.map(Some).chain(stream::iter([None])).filter_map(move |next| {
            std::future::ready(match next {
                Some(Ok(entry)) => {
                    let (stderr, bytes) = match entry.content {
                        Content::Data { stderr, bytes } => (stderr, bytes),
                        // A line among those of the task: Docker's own way to warn ends the stream.
                        Content::Warning { text, is_loss } => {
                            let line = format!("warning: {text}\n");
                            last_gap = is_loss.then_some(text).or(last_gap.take());
                            (true, line.into())
                        }
                    };
                    let frame = LogFrame::Data { stderr, bytes, cursor: None };
                    shape.piece(&frame, &details(service, entry.source.task, entry.node))
                }
                Some(Err(error)) => {
                    last_gap = Some(error.to_string());
                    None
                }
                None => shape.incomplete(last_gap.as_slice()),
            })
        });
        return Ok(shape.response(pieces));
    }
    let node = |task: TaskId| view.tasks.iter().find(|it| it.id == task)?.node;
    let details: Vec<String> = sources.iter().map(|it| details(service, it.task, node(it.task))).collect();
    // A task that is still being prepared, or was refused then, has written nothing that could be
    // missing.
    let has_begun =
        |it: &Observed| it.attempt > 0 && (it.state != TaskState::Rejected || !it.attempts.is_empty());
    let begun = view.tasks.iter().filter(|task| has_begun(&task.observed));
    let begun: BTreeSet<TaskId> = begun.map(|task| task.id).collect();
    let pieces = frames.map(Some).chain(stream::iter([None])).filter_map(move |next| {
        let piece = match next {
            Some((source, LogFrame::End(Some(why)))) => {
                let source = sources.get(source).filter(|source| begun.contains(&source.task));
                gaps.extend(source.map(|source| gap(source, &why)));
                None
            }
            Some((source, frame)) => details.get(source).and_then(|details| shape.piece(&frame, details)),
            None => shape.incomplete(&gaps),
        };
        std::future::ready(piece)
    });
    Ok(shape.response(pieces))
}

/// What the client looks up to name the task and its node.
fn details(service: ServiceId, task: TaskId, node: Option<NodeId>) -> String {
    let node = node.map(|node| node.to_string()).unwrap_or_default();
    format!(
        "com.docker.swarm.node.id={node},com.docker.swarm.service.id={service},com.docker.swarm.task.id={task}"
    )
}

/// Seconds since 1970, with or without a fraction; only lines from then on.
fn since(params: &Params) -> Result<Option<Duration>, ApiError> {
    let Some(text) = params.text("since").filter(|text| *text != "0") else { return Ok(None) };
    let seconds: f64 = text.parse().map_err(|_| number("since"))?;
    let then = Duration::try_from_secs_f64(seconds).map_err(|_| number("since"))?;
    // Such a number is a little off in its last digits, and must not pass the line that it names.
    Ok(Some(then.saturating_sub(Duration::from_micros(1))))
}

fn number(name: &str) -> ApiError {
    ApiError::malformed(format!("{name}: a number is expected here"))
}

/// How lines are wanted.
#[derive(Debug, Clone, Copy)]
struct Shape {
    stdout: bool,
    stderr: bool,
    details: bool,
    timestamps: bool,
    framed: bool,
    /// Lines with an earlier time stamp are left out; since 1970.
    since: Option<Duration>,
}

impl Shape {
    fn response(self, pieces: impl Stream<Item = Bytes> + Send + 'static) -> Response {
        let kind = match self.framed {
            true => "application/vnd.docker.multiplexed-stream",
            false => "application/vnd.docker.raw-stream",
        };
        let body = Body::from_stream(pieces.map(Ok::<_, std::convert::Infallible>));
        ([("content-type", kind)], body).into_response()
    }

    /// The last frame when logs are missing, as Swarm sends it: `docker` prints it and fails.
    /// A terminal's log has no frames, and gets it as its last line.
    fn incomplete(self, gaps: &[String]) -> Option<Bytes> {
        /// The stream of the daemon's own errors.
        const SYSTEM_ERROR: u8 = 3;
        let text = format!("warning: incomplete log stream: {}\n", gaps.join("; "));
        let length = u32::try_from(text.len()).ok().filter(|_| !gaps.is_empty())?;
        if !self.framed {
            return Some(format!("\r\n{text}").into());
        }
        Some([&[SYSTEM_ERROR, 0, 0, 0], &length.to_be_bytes(), text.as_bytes()].concat().into())
    }

    /// The lines of a frame of ours, each in one of Docker's.
    fn piece(self, frame: &LogFrame, details: &str) -> Option<Bytes> {
        let LogFrame::Data { stderr, bytes, .. } = frame else { return None };
        if !(if *stderr { self.stderr } else { self.stdout }) {
            return None;
        }
        let mut piece = Vec::with_capacity(bytes.len() + 256);
        for line in bytes.split_inclusive(|byte| *byte == b'\n') {
            let (stamp, text) = match line.iter().position(|byte| *byte == b' ') {
                Some(space) if self.timestamps => line.split_at(space + 1),
                _ => (&line[..0], line),
            };
            if self.since.is_some_and(|since| time_of(stamp).is_some_and(|at| at < since)) {
                continue;
            }
            let details = if self.details { format!("{details} ") } else { String::new() };
            if self.framed {
                let length = u32::try_from(stamp.len() + details.len() + text.len()).unwrap_or(u32::MAX);
                piece.extend_from_slice(&[if *stderr { 2 } else { 1 }, 0, 0, 0]);
                piece.extend_from_slice(&length.to_be_bytes());
            }
            piece.extend_from_slice(stamp);
            piece.extend_from_slice(details.as_bytes());
            piece.extend_from_slice(text);
        }
        Some(piece.into())
    }
}

/// The time of a line's stamp, since 1970.
fn time_of(stamp: &[u8]) -> Option<Duration> {
    let at = OffsetDateTime::parse(str::from_utf8(stamp).ok()?.trim_end(), &Rfc3339).ok()?;
    (at - OffsetDateTime::UNIX_EPOCH).try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_line_has_a_frame_with_its_stream_and_what_it_is_about() {
        let shape =
            Shape { stdout: false, stderr: true, details: true, timestamps: true, framed: true, since: None };
        let frame = |stderr| LogFrame::Data {
            stderr,
            bytes: Bytes::from_static(b"12:00 one\n12:01 two\n"),
            cursor: None,
        };
        let piece = shape.piece(&frame(true), "a=b").expect("it was asked for");
        assert_eq!(&piece[..], b"\x02\0\0\0\0\0\0\x0e12:00 a=b one\n\x02\0\0\0\0\0\0\x0e12:01 a=b two\n");
        assert_eq!(shape.piece(&frame(false), "a=b"), None);
        assert_eq!(shape.incomplete(&[]), None);
        let last = shape.incomplete(&["x".into()]).expect("a frame");
        assert_eq!(&last[..], b"\x03\0\0\0\0\0\0\x22warning: incomplete log stream: x\n");
    }
}
