//! `logs`: lines of all tasks as they come, each with its task; nodes that are away are named, the others are printed.
//!
//! [`once`] prints what there is. [`follow`] goes on, with tasks that start later, too. [`printer`] makes lines.

mod follow;
mod last;
mod printer;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Instant,
};

use model::{
    cluster::ObjectKind,
    exec::NODE_LOST,
    node::session::{LogFrame, LogOptions, LogSearch},
    request::{ErrorCode, LogSource, Request},
    service::cron::Cron,
    stack::main_service,
};
use printer::Printer;

pub use follow::{keep, until};
pub use last::{Kept, telling};
pub use printer::Style;

use super::{Session, names};
use crate::{
    args::Logs,
    client::{Client, LogStream},
    exit::{Code, Failure},
    output, wait,
};

/// Prints logs.
///
/// # Errors
/// They were refused, or none of them can be read.
pub async fn run(session: &Session, logs: Logs) -> Result<Code, Failure> {
    let client = session.client()?;
    match print(session, &client, &logs).await {
        Err(failure) if failure.api == Some(ErrorCode::NotFound) => {
            match names::service_or_main(&client, &logs.of).await {
                Ok((view, _)) if view.service.spec.name == main_service(&logs.of) => {
                    print(session, &client, &Logs { of: main_service(&logs.of), ..logs }).await
                }
                _ => Err(failure),
            }
        }
        printed => printed,
    }
}

/// Prints the logs of exactly the service or task that is named.
///
/// # Errors
/// As for [`run`].
pub async fn print(session: &Session, client: &Client, logs: &Logs) -> Result<Code, Failure> {
    let options = options(logs);
    // A search is followed by the nodes.
    let subject =
        if logs.follow && options.search.is_none() { follow::subject(client, &logs.of).await? } else { None };
    let stream = match client.logs(Request::Logs { of: logs.of.clone(), options: options.clone() }).await {
        Err(mut failure) if failure.api == Some(ErrorCode::NotFound) => {
            let (name, crons) = (&logs.of, client.ask::<Vec<Cron>>(Request::List(ObjectKind::Cron)).await);
            if crons.is_ok_and(|crons| crons.iter().any(|cron| cron.spec.name == *name)) {
                failure.message = format!(
                    "{name} is a cron, and its jobs have the logs: `orchctl cron inspect {name}` names them"
                );
            }
            return Err(failure);
        }
        stream => stream?,
    };
    if stream.plan.is_empty() && !logs.follow {
        output::note(format!(
            "{} has no container with a log; with --since, lines of ended ones are shown too",
            logs.of
        ));
        return Ok(Code::DONE);
    }
    name_missing(&stream.plan);
    // A follower of a service asks again until the nodes are back.
    if subject.is_none() && stream.is_all_missing() {
        return Err(Failure::error("none of the logs can be read now"));
    }
    let style = match (session.global.json, logs.no_prefix) {
        (true, _) => Style::Json,
        (false, true) => Style::Bare,
        (false, false) => Style::Prefixed,
    };
    let printer = Printer::new(style).with_times(logs.timestamps);
    let printing = async {
        match subject {
            Some(subject) => follow::follow(client, subject, options, Some(stream), printer).await,
            None => once(stream, printer, logs.follow, client.deadline().filter(|_| !logs.follow)).await,
        }
    };
    let over = wait::sleep_until(client.deadline().filter(|_| logs.follow));
    tokio::select! {
        code = printing => code,
        () = crate::terminal::interrupted() => Ok(Code::INTERRUPTED),
        () = over => Ok(Code::DONE),
    }
}

/// What nodes keep is searched when more is asked for than the lines of the containers that there are.
fn options(logs: &Logs) -> LogOptions {
    let Logs { until, grep, release, slot, node, .. } = logs.clone();
    let search = LogSearch { until, grep, release, slot, node, task: None };
    let is_search = search != LogSearch::default() || (logs.since.is_some() && !logs.follow);
    LogOptions {
        follow: logs.follow,
        tail: logs.tail,
        since: logs.since,
        timestamps: logs.timestamps,
        search: is_search.then_some(search),
        ..LogOptions::default()
    }
}

/// Names what cannot be read now.
fn name_missing(plan: &[LogSource]) {
    // Of a search, each source is a node.
    let mut nodes: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for source in plan {
        match &source.missing {
            Some(why) if source.label == source.node => nodes.entry(why).or_default().push(&source.node),
            Some(why) => output::warn(format!("no logs of {} on {}: {why}", source.label, source.node)),
            None => {}
        }
    }
    for (why, nodes) in nodes {
        output::warn(format!("no logs of {}: {why}", nodes.join(", ")));
    }
}

async fn once(
    mut stream: LogStream,
    mut printer: Printer,
    is_followed: bool,
    deadline: Option<Instant>,
) -> Result<Code, Failure> {
    printer.add(&stream.plan);
    let mut open: BTreeSet<usize> = (0..stream.plan.len()).collect();
    let (mut is_cut, mut is_any_whole, mut has_lost_node) = (false, false, false);
    let broken = loop {
        let next = match deadline {
            Some(deadline) => tokio::time::timeout_at(deadline.into(), stream.next()).await,
            None => Ok(stream.next().await),
        };
        let Ok(next) = next else {
            for source in open {
                printer.end(stream.plan[source].task);
                name_end(&stream.plan[source], "the time is over");
            }
            return Err(Failure::new(Code::DEADLINE, "not all lines came in time"));
        };
        let item = match next {
            Ok(Some(item)) => item,
            Ok(None) => break None,
            Err(why) => break Some(why),
        };
        let Some(source) = stream.plan.get(item.source) else { continue };
        match item.frame {
            LogFrame::Data { stderr, bytes, .. } => printer.data(source, stderr, &bytes),
            LogFrame::Found { of, stderr, bytes } => printer.found(&source.node, &of, stderr, &bytes),
            LogFrame::Reached(_) | LogFrame::Gap => {}
            LogFrame::End(why) => {
                printer.end(source.task);
                open.remove(&item.source);
                if let Some(why) = why {
                    name_end(source, &why);
                    is_cut = true;
                    has_lost_node |= why == NODE_LOST;
                } else if source.missing.is_none() {
                    is_any_whole = true;
                }
            }
        }
    };
    stream.plan.iter().for_each(|source| printer.end(source.task));
    match broken {
        None if is_cut && is_followed => Err(Failure::error("no node sends more")),
        None if is_cut && !is_any_whole => Err(Failure::error("none of the logs was read to its end")),
        None if has_lost_node => Err(Failure::error("lines are missing: ask again")),
        None => Ok(Code::DONE),
        Some(why) => Err(Failure::error(format!("the connection broke: {why}"))),
    }
}

fn name_end(source: &LogSource, why: &str) {
    let of = if source.label == source.node { String::new() } else { format!("of {} ", source.label) };
    output::warn(format!("logs {of}on {} end here: {why}", source.node));
}
