//! `stats`: what tasks use, from all nodes at once.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, IsTerminal as _},
    time::{Duration, Instant},
};

use model::{
    node::session::{LogFrame, Usage},
    request::Request,
};
use serde::Serialize;

use super::Session;
use crate::{
    args::Stats,
    client::LogStream,
    exit::{Code, Failure},
    output::{self, json, rows::size, table::Table},
};

/// As often as nodes say it anew.
const EVERY: Duration = Duration::from_secs(2);
/// All are asked anew so often: a stream has only the tasks and nodes that were there at its start.
const AGAIN: Duration = Duration::from_secs(20);
/// How long it goes on while no node can be asked: enough for an agent to restart.
const PATIENCE: Duration = Duration::from_secs(20);
/// Between two attempts in that time.
const RETRY: Duration = Duration::from_millis(500);
/// Clears a terminal.
const CLEAR: &[u8] = b"\x1b[H\x1b[2J";

/// A task as it is shown.
#[derive(Debug, Serialize)]
struct Row {
    task: String,
    node: String,
    /// Hundredths of a core.
    cpu_percent: f64,
    memory: u64,
    memory_limit: u64,
    received: u64,
    sent: u64,
    read: u64,
    written: u64,
}

/// Prints what tasks use.
///
/// # Errors
/// It was refused, or no node can be asked.
pub async fn run(session: &Session, stats: Stats) -> Result<Code, Failure> {
    let (client, follow) = (session.client()?, !stats.no_stream);
    let mut told = BTreeSet::new();
    let showing = async {
        let (mut last_shown, mut before) = (Instant::now(), BTreeMap::new());
        loop {
            let stream = client.logs(Request::Stats { of: stats.of.clone(), follow }).await?;
            for source in &stream.plan {
                if let Some(why) = &source.missing {
                    warn_once(&mut told, format!("nothing from {}: {why}", source.node));
                }
            }
            if stream.is_all_missing() {
                if !follow || last_shown.elapsed() > PATIENCE {
                    return Err(Failure::error("no node can be asked now"));
                }
                tokio::time::sleep(RETRY).await;
                continue;
            }
            show(session, stream, follow, &mut before, &mut told).await?;
            if !follow {
                return Ok(Code::DONE);
            }
            last_shown = Instant::now();
            client.wait_longer();
        }
    };
    tokio::select! {
        code = showing => code,
        () = crate::terminal::interrupted() => Ok(Code::INTERRUPTED),
    }
}

/// Prints what one stream brings. `before`: the last reading of each source, also of earlier
/// streams, so that the first of this one has its share of a core. `told`: the warnings so far.
async fn show(
    session: &Session,
    mut stream: LogStream,
    follow: bool,
    before: &mut BTreeMap<usize, Vec<Usage>>,
    told: &mut BTreeSet<String>,
) -> Result<(), Failure> {
    let mut open = stream.plan.iter().filter(|source| source.missing.is_none()).count();
    let (opened, mut is_cut) = (Instant::now(), open < stream.plan.len());
    let mut shown = BTreeMap::new();
    let mut turn = tokio::time::interval(EVERY);
    turn.reset();
    while open > 0 && !(follow && opened.elapsed() > AGAIN) {
        let item = tokio::select! {
            item = stream.next() => item,
            _ = turn.tick(), if follow => {
                print(session, &shown, true);
                continue;
            }
        };
        let item = match item {
            Ok(Some(item)) => item,
            Ok(None) => break,
            Err(why) if follow => {
                warn_once(told, format!("the connection broke: {why}; asking again"));
                break;
            }
            Err(why) => return Err(Failure::error(format!("the connection broke: {why}"))),
        };
        let node = stream.plan.get(item.source).map_or("", |source| &source.node);
        match item.frame {
            LogFrame::Data { bytes, .. } => {
                let used: Vec<Usage> =
                    serde_json::from_slice(&bytes).map_err(|error| Failure::error(error.to_string()))?;
                let earlier = before.insert(item.source, used.clone()).unwrap_or_default();
                shown.insert(item.source, rows(node, &earlier, used));
            }
            LogFrame::Found { .. } | LogFrame::Reached(_) | LogFrame::Gap => {}
            LogFrame::End(why) => {
                open -= 1;
                if let Some(why) = why {
                    warn_once(told, format!("nothing more from {node}: {why}"));
                    shown.remove(&item.source);
                    is_cut = true;
                }
            }
        }
    }
    if !follow {
        if is_cut && shown.is_empty() {
            return Err(Failure::error("no node has answered"));
        }
        print(session, &shown, false);
    } else {
        if stream.plan.is_empty() {
            print(session, &shown, true);
        }
        tokio::time::sleep(EVERY.saturating_sub(opened.elapsed())).await;
    }
    Ok(())
}

fn warn_once(told: &mut BTreeSet<String>, text: String) {
    if told.insert(text.clone()) {
        output::warn(text);
    }
}

fn rows(node: &str, earlier: &[Usage], used: Vec<Usage>) -> Vec<Row> {
    let row = |usage: Usage| {
        let before =
            earlier.iter().find(|before| before.label == usage.label && before.container == usage.container);
        Row {
            node: node.to_owned(),
            cpu_percent: before.map_or(0.0, |before| percent(before, &usage)),
            task: usage.label,
            memory: usage.memory,
            memory_limit: usage.memory_limit,
            received: usage.received,
            sent: usage.sent,
            read: usage.read,
            written: usage.written,
        }
    };
    used.into_iter().map(row).collect()
}

/// What a task had of a core between two readings. One that was restarted counts anew.
fn percent(before: &Usage, now: &Usage) -> f64 {
    // The node's clock may have been set back.
    let Some(span) = now.at_ns.checked_sub(before.at_ns).filter(|span| *span > 0) else { return 0.0 };
    now.cpu_ns.saturating_sub(before.cpu_ns) as f64 * 100.0 / span as f64
}

fn print(session: &Session, shown: &BTreeMap<usize, Vec<Row>>, again: bool) {
    let mut all: Vec<&Row> = shown.values().flatten().collect();
    all.sort_by(|a, b| a.task.cmp(&b.task));
    if session.global.json {
        return if again { json::line(&all) } else { json::print(&all) };
    }
    let mut table = Table::new([
        "TASK", "NODE", "CPU %", "MEMORY", "LIMIT", "MEM %", "NET IN", "NET OUT", "READ", "WRITTEN",
    ]);
    for row in all {
        let share = row.memory as f64 * 100.0 / row.memory_limit.max(1) as f64;
        table.row([
            row.task.clone(),
            row.node.clone(),
            format!("{:.1}", row.cpu_percent),
            size(row.memory),
            size(row.memory_limit),
            format!("{share:.1}"),
            size(row.received),
            size(row.sent),
            size(row.read),
            size(row.written),
        ]);
    }
    if again && io::stdout().is_terminal() {
        let _ = io::Write::write_all(&mut io::stdout(), CLEAR);
    }
    output::print(table.to_string());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tasks_share_of_a_core_is_the_difference_of_two_readings() {
        let read = |cpu_ns, at_ns| Usage { label: "web.1".into(), cpu_ns, at_ns, ..Usage::default() };
        let rows = rows("n1", &[read(1_000, 10_000)], vec![read(2_500, 11_000)]);
        assert_eq!((rows[0].cpu_percent, rows[0].node.as_str()), (150.0, "n1"));
        assert_eq!(percent(&read(9_000, 10_000), &read(5, 11_000)), 0.0, "it was restarted");
        assert_eq!(percent(&read(5, 11_000), &read(9_000, 10_000)), 0.0, "the clock was set back");
    }

    #[test]
    fn two_containers_of_a_slot_are_each_compared_with_itself() {
        let read = |container: &str, cpu_ns, at_ns| Usage {
            label: "web.1".into(),
            container: container.into(),
            cpu_ns,
            at_ns,
            ..Usage::default()
        };
        let earlier = [read("new", 0, 1_000), read("old", 9_000_000, 1_000)];
        let rows = rows("n1", &earlier, vec![read("old", 9_000_100, 2_000), read("new", 500, 2_000)]);
        assert_eq!((rows[0].cpu_percent, rows[1].cpu_percent), (10.0, 50.0));
    }
}
