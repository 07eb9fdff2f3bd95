//! `logs --follow`: connects the log follower to the managers and to the terminal.

use futures_util::{Stream, StreamExt as _, stream};
use log_follow::{Events, Follower, Host, Logs, Opened, Output, Subject};
use model::{
    event::Revision,
    id::{ServiceId, TaskId},
    node::session::LogOptions,
    request::{ErrorCode, Request, ServiceView},
    service::Slot,
};

use super::{Kept, Printer, Style};
use crate::{
    client::{Client, LogStream, WatchItem},
    exit::{Code, Failure},
    output::{self, progress::Progress},
    wait,
};

/// Whose logs are followed, and from where.
#[derive(Clone, Copy)]
pub struct Start {
    subject: Subject,
    /// Events after this index may tell of tasks that the first request does not cover.
    index: u64,
    /// The subject is a job, whose logs end with it.
    is_job: bool,
}

/// Finds out whose logs are meant, `SERVICE` or `SERVICE.SLOT`; to be asked before they are opened,
/// so that no task is missed in between. `None`: a task by its id, whose logs end with its
/// container.
///
/// # Errors
/// Those of the call.
pub async fn subject(client: &Client, of: &str) -> Result<Option<Start>, Failure> {
    let replica = of.rmatch_indices('.').map(|(at, _)| (&of[..at], Some(&of[at + 1..])));
    for (service, slot) in [(of, None)].into_iter().chain(replica) {
        let (view, index) = match wait::view(client, service.to_owned()).await {
            // A deploy token is refused every other name, whether there is such a service or not.
            Err(failure) if matches!(failure.api, Some(ErrorCode::NotFound | ErrorCode::Denied)) => continue,
            other => other?,
        };
        let is_job = view.service.job.is_some();
        let subject = |slot| Subject { service: view.service.id, slot, with_ended: is_job };
        match slot.map(|name| slot_named(&view, name)) {
            Some(None) => {}
            slot => return Ok(Some(Start { subject: subject(slot.flatten()), index, is_job })),
        }
    }
    Ok(None)
}

/// A replica by its number, or that of a global service by its node's name.
fn slot_named(view: &ServiceView, name: &str) -> Option<Slot> {
    let of_node = || view.nodes.iter().find(|node| node.name == name).map(|node| Slot::Node(node.id));
    name.parse().ok().map(Slot::Replica).or_else(of_node)
}

/// Follows until the service is removed, or the job is over.
///
/// # Errors
/// The watch was refused, no manager can be reached, or the job is over and nothing of it was read.
pub async fn follow(
    client: &Client,
    Start { subject, index, is_job }: Start,
    options: LogOptions,
    stream: Option<LogStream>,
    printer: Printer,
) -> Result<Code, Failure> {
    client.wait_longer();
    let mut follower = Follower::new(Terminal { client, printer }, subject, options, stream.map(logs));
    let mut silent = Progress::new(true);
    tokio::select! {
        removed = follower.follow(events(client, index)) => removed?,
        // A job that is gone is told by its event.
        Ok(view) = wait::job(client, subject.service, index, false, &mut silent), if is_job => {
            follower.finish(&view).await?;
            if follower.has_read_nothing() {
                return Err(Failure::error("none of the logs can be read now"));
            }
        }
    }
    Ok(Code::DONE)
}

/// Keeps the last lines of every task of a service that starts after an index of the log, for as long as it is polled: a task
/// that a failed rollout stopped has no container any more, and its lines are gone with it.
pub async fn keep(client: &Client, service: ServiceId, index: u64, kept: Kept) {
    let start = Start { subject: Subject { service, slot: None, with_ended: true }, index, is_job: false };
    let options = LogOptions { follow: true, timestamps: true, ..LogOptions::default() };
    // Lines are a help, not the matter: without them the deployment is followed all the same.
    let _ = follow(client, start, options, None, Printer::keeping(kept)).await;
    std::future::pending::<()>().await;
}

/// Prints what the tasks of a job write until it has come to its end, and then what is left of it. `done` resolves at the end.
/// Returns the job, and whether all of its lines have come.
///
/// # Errors
/// Those of `done`, and of following.
pub async fn until(
    client: &Client,
    service: ServiceId,
    index: u64,
    style: Style,
    done: impl Future<Output = Result<ServiceView, Failure>>,
) -> Result<(ServiceView, bool), Failure> {
    client.wait_longer();
    let subject = Subject { service, slot: None, with_ended: true };
    let options = LogOptions { follow: true, ..LogOptions::default() };
    let mut follower =
        Follower::new(Terminal { client, printer: Printer::new(style) }, subject, options, None);
    let mut done = std::pin::pin!(done);
    let view = tokio::select! {
        view = &mut done => view?,
        removed = follower.follow(events(client, index)) => {
            removed?;
            done.await?
        }
    };
    follower.finish(&view).await?;
    let mut ran = view.tasks.iter().filter(|task| !task.observed.container.is_empty());
    let is_cut = ran.any(|task| follower.lacks_lines_of(task.id));
    Ok((view, !is_cut))
}

fn events(client: &Client, index: u64) -> impl Stream<Item = Result<Events, Failure>> {
    let watch = client.watch(Some(Revision { index, ordinal: u32::MAX }));
    stream::unfold(watch, async |mut watch| {
        let events = watch.next().await.map(|item| match item {
            WatchItem::Events(events) => Events::Next(events),
            WatchItem::Resync(_) | WatchItem::End => Events::Gap,
        });
        Some((events, watch))
    })
}

fn logs(stream: LogStream) -> Logs {
    let sources = stream.plan.clone();
    let frames = stream::unfold(stream, |mut stream| async {
        let item = stream.next().await.ok()??;
        Some(((item.source, item.frame), stream))
    });
    Logs { sources, frames: frames.boxed() }
}

struct Terminal<'a> {
    client: &'a Client,
    printer: Printer,
}

impl Host for Terminal<'_> {
    type Error = Failure;

    async fn open(&mut self, task: TaskId, options: LogOptions) -> Result<Opened, Failure> {
        match self.client.logs(Request::Logs { of: task.to_string(), options }).await {
            Err(failure) if failure.api == Some(ErrorCode::NotFound) => Ok(Opened::Gone),
            stream => Ok(Opened::Logs(logs(stream?))),
        }
    }

    async fn view(&self, service: ServiceId) -> Result<Option<ServiceView>, Failure> {
        match wait::view(self.client, service.to_string()).await {
            Err(failure) if failure.api == Some(ErrorCode::NotFound) => Ok(None),
            view => Ok(Some(view?.0)),
        }
    }

    fn emit(&mut self, output: Output<'_>) {
        match output {
            Output::Sources(sources) => self.printer.add(sources),
            Output::Data { source, stderr, bytes } => self.printer.data(source, stderr, bytes),
            Output::EndOfLine(task) => self.printer.end(task),
            // Nobody has asked for lines that are only kept in case of a failure.
            Output::Warning(_) if self.printer.is_keeping() => {}
            Output::Warning(warning) => output::warn(warning.to_string()),
        }
    }
}
