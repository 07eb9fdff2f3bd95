//! The lines of the page: what is wrong, what is being released, and how services do.

use model::{
    overview::{Level, Overview, Problem, Released, Row},
    printable::on_one_line,
    service::{ReleaseResult, rollout::RolloutState},
    time::ClusterTime,
    traffic::{ServiceTraffic, Traffic},
};

use super::Seen;
use crate::output::{age, table::Table};

/// Characters from the lowest to the highest.
const BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
/// The last minutes that a curve has.
const MINUTES: usize = 30;

/// How a line looks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Look {
    Plain,
    /// Headings of tables.
    Quiet,
    Title,
    Bad,
    Warn,
}

/// A line of the page.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Line {
    pub text: String,
    pub look: Look,
    /// The service or node that it is about, for whoever wants to know more.
    pub about: Option<String>,
}

/// The whole page, or of its tables what has `filter` in it.
pub fn lines(seen: &Seen, filter: &str) -> Vec<Line> {
    let Overview { summary, level, managers, nodes, problems, releases, services, time, cut_off, .. } =
        &seen.overview;
    let plain = |text: String, look| Line { text, look, about: None };
    let reachable = managers.iter().filter(|manager| manager.reachable).count();
    let ready = nodes.iter().filter(|node| node.state == model::node::NodeState::Ready).count();
    let mut lines = vec![
        plain(on_one_line(summary.as_str()).to_string(), look(*level)),
        plain(format!("managers {reachable}/{}, nodes {ready}/{}", managers.len(), nodes.len()), Look::Quiet),
    ];
    if *cut_off {
        let old = "This manager has no contact with the others: what you see may be old.";
        lines.push(plain(old.to_owned(), Look::Warn));
    }
    let mut table = Table::new(["NEEDS A PERSON", "SINCE", "RESTARTS", "WHY"]);
    problems.iter().for_each(|problem| table.row(problem_row(problem, *time)));
    let looks = problems.iter().map(|problem| (Some(&*problem.name), look(Some(problem.level))));
    section(&mut lines, &table, looks, filter);

    let mut table = Table::new(["RELEASES SINCE YESTERDAY", "NUMBER", "CAME", "BY", "STATE", "WHY"]);
    releases.iter().for_each(|release| table.row(release_row(release, *time)));
    let looks = releases.iter().map(|release| (Some(&*release.service), look_of(release.result)));
    section(&mut lines, &table, looks, filter);

    let mut table = Table::new(["SERVICE", "SERVE", "REQUESTS", "95 % WITHIN", "ERRORS", "30 MINUTES", "ON"]);
    services.iter().for_each(|row| table.row(service_row(row, seen.traffic.as_ref())));
    let looks = services.iter().map(|row| {
        let look = match row.level {
            None => Look::Plain,
            Some(Level::Down) => Look::Bad,
            Some(_) => Look::Warn,
        };
        (Some(&*row.name), look)
    });
    section(&mut lines, &table, looks, filter);
    lines
}

/// A table with a blank line before it, unless nothing of it is left.
fn section<'a>(
    lines: &mut Vec<Line>,
    table: &Table,
    rows: impl Iterator<Item = (Option<&'a str>, Look)>,
    filter: &str,
) {
    let text = table.to_string();
    let mut texts = text.lines().map(str::to_owned);
    let Some(heading) = texts.next() else { return };
    let filter = filter.to_lowercase();
    let found = texts.zip(rows).filter(|(text, _)| text.to_lowercase().contains(&filter));
    let found: Vec<Line> =
        found.map(|(text, (about, look))| Line { text, look, about: about.map(str::to_owned) }).collect();
    if !found.is_empty() {
        lines.push(Line { text: String::new(), look: Look::Plain, about: None });
        lines.push(Line { text: heading, look: Look::Title, about: None });
        lines.extend(found);
    }
}

fn look(level: Option<Level>) -> Look {
    match level {
        Some(Level::Down) => Look::Bad,
        Some(Level::Degraded) => Look::Warn,
        Some(Level::Waits) | None => Look::Plain,
    }
}

fn look_of(result: ReleaseResult) -> Look {
    match result {
        ReleaseResult::Running | ReleaseResult::Done | ReleaseResult::Superseded => Look::Plain,
        ReleaseResult::Paused | ReleaseResult::RolledBack | ReleaseResult::Aborted => Look::Warn,
    }
}

fn problem_row(problem: &Problem, now: ClusterTime) -> [String; 4] {
    let restarts = if problem.restarts > 0 { problem.restarts.to_string() } else { String::new() };
    [
        format!("{} {}", problem.kind, problem.name),
        age::since(problem.since, now),
        restarts,
        problem.summary.to_string(),
    ]
}

fn release_row(release: &Released, now: ClusterTime) -> [String; 6] {
    let state = match (release.result, release.state, release.replicas) {
        (ReleaseResult::Running, Some(RolloutState::AwaitingPromotion), _) => {
            "waits for promotion".to_owned()
        }
        (ReleaseResult::Running, _, Some((moved, all))) => format!("{moved} of {all} replicas"),
        (result, ..) => result.to_string(),
    };
    [
        release.service.clone(),
        release.number.to_string(),
        format!("{} ago", age::since(release.at, now)),
        release.by.clone().unwrap_or_default(),
        state,
        release.message.to_string(),
    ]
}

fn service_row(row: &Row, traffic: Option<&Traffic>) -> [String; 7] {
    let counted = traffic.and_then(|all| {
        let own = all.services.iter().find(|service| service.service == row.name)?;
        Some(numbers(own, all.step_seconds))
    });
    let [requests, slow, errors, curve] = counted.unwrap_or_default();
    let mut nodes: Vec<&str> = row.replicas.iter().map(|replica| &*replica.node).collect();
    nodes.sort_unstable();
    nodes.dedup();
    let serve = format!("{}/{}", row.healthy, row.wanted);
    [row.name.clone(), serve, requests, slow, errors, curve, nodes.join(" ")]
}

fn numbers(of: &ServiceTraffic, step: u32) -> [String; 4] {
    let last = of.requests.last().copied().unwrap_or_default();
    let rate = f64::from(last) / f64::from(step.max(1));
    let errors = f64::from(of.errors.last().copied().unwrap_or_default()) * 100.0 / f64::from(last.max(1));
    // It is 0 when no replica has answered.
    let slow = of.slow_ms.last().filter(|slow| **slow > 0 && last > 0).map(|slow| format!("{slow} ms"));
    [format!("{rate:.1}/s"), slow.unwrap_or_default(), format!("{errors:.1} %"), bars(&of.requests)]
}

fn bars(numbers: &[u32]) -> String {
    let last = &numbers[numbers.len().saturating_sub(MINUTES)..];
    let most = last.iter().copied().max().unwrap_or_default().max(1) as usize;
    last.iter().map(|number| BARS[*number as usize * (BARS.len() - 1) / most]).collect()
}

#[cfg(test)]
pub mod tests {
    use serde_json::json;

    use super::*;

    pub fn seen() -> Seen {
        let row = |name: &str, healthy: u32| {
            let level = (healthy == 0).then_some("down");
            json!({ "name": name, "image": "i", "job": false, "wanted": 2, "healthy": healthy, "level": level, "may": [], "replicas": [] })
        };
        let problem = json!({
            "level": "down", "kind": "service", "name": "sync", "summary": "slot 1 ends again\nand again", "since": 0,
            "restarts": 4, "reasons": [], "logs": null, "frozen": false,
        });
        let overview = json!({
            "summary": "sync: it fails", "level": "down", "index": 1, "time": 60_000_000, "cut_off": false, "managers": [],
            "problems": [problem], "releases": [], "services": [row("elog", 2), row("sync", 0)], "nodes": [],
        });
        let elog = ServiceTraffic {
            service: "elog".into(),
            requests: vec![0, 600],
            errors: vec![0, 6],
            median_ms: vec![0, 2],
            slow_ms: vec![0, 7],
        };
        let traffic = Traffic { step_seconds: 60, services: vec![elog], ..Traffic::default() };
        Seen { overview: serde_json::from_value(overview).expect("an overview"), traffic: Some(traffic) }
    }

    #[test]
    fn the_page_has_the_worst_first_and_what_services_do() {
        let lines = lines(&seen(), "");
        assert_eq!((&*lines[0].text, lines[0].look), ("sync: it fails", Look::Bad));
        let line = |start: &str| lines.iter().find(|line| line.text.starts_with(start)).expect("a line");
        let cells = line("service sync").text.split("  ").map(str::trim).filter(|cell| !cell.is_empty());
        assert_eq!(cells.collect::<Vec<_>>(), ["service sync", "60s", "4", "slot 1 ends again and again"]);
        let elog = line("elog");
        assert!(elog.text.contains("10.0/s") && elog.text.contains("7 ms") && elog.text.contains("1.0 %"));
        assert!(elog.text.contains("▁█"), "{}", elog.text);
        assert_eq!((line("sync ").look, line("sync ").about.as_deref()), (Look::Bad, Some("sync")));
    }

    #[test]
    fn an_outage_of_the_last_minute_is_not_diluted_by_the_hour() {
        let (requests, errors, slow_ms) = (vec![6_000, 60], vec![0, 60], vec![7, 0]);
        let of = ServiceTraffic { service: "elog".into(), requests, errors, median_ms: vec![2, 0], slow_ms };
        assert_eq!(numbers(&of, 60)[..3], ["1.0/s", "", "100.0 %"]);
    }

    #[test]
    fn a_filter_leaves_what_has_its_word() {
        let lines = lines(&seen(), "ELOG");
        let about: Vec<&str> = lines.iter().filter_map(|line| line.about.as_deref()).collect();
        assert_eq!(about, ["elog"]);
        assert!(!lines.iter().any(|line| line.text.contains("NEEDS A PERSON")));
    }
}
