//! `check`: a plug-in of Nagios, Icinga and whatever else reads one line, an exit code and performance data.

use std::{cmp::Reverse, time::Duration};

use http::Method;
use model::{
    cluster::ObjectKind,
    overview::Level,
    request::{Request, Waiting},
    volume::Volume,
};
use serde::{Deserialize, Serialize};

use super::Session;
use crate::{
    args::Check,
    client::Client,
    exit::{Code, Failure},
};

/// Without `--timeout`. NRPE and Icinga's agent give a plug-in 10 s and more.
const LIMIT: Duration = Duration::from_secs(9);
/// Nagios reads so much of a line.
const MAX_LINE: usize = 1000;

/// As plug-ins say it by their exit code.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "UPPERCASE")]
enum State {
    Ok,
    Warning,
    Critical,
    Unknown,
}

impl State {
    fn word(self) -> &'static str {
        ["OK", "WARNING", "CRITICAL", "UNKNOWN"][self as usize]
    }
}

/// What is said.
#[derive(Debug, PartialEq, Eq, Serialize)]
struct Report {
    state: State,
    message: String,
    /// In the form `name=value;warning;critical;least;most`.
    performance: Vec<String>,
}

/// What is read of `/v1/overview`.
#[derive(Debug, Deserialize)]
struct Overview {
    summary: String,
    cut_off: bool,
    managers: Vec<Manager>,
    problems: Vec<Problem>,
    services: Vec<Service>,
    nodes: Vec<Node>,
}

#[derive(Debug, Deserialize)]
struct Manager {
    name: String,
    reachable: bool,
}

#[derive(Debug, Deserialize)]
struct Problem {
    level: Level,
    kind: String,
    name: String,
    summary: String,
    #[serde(default)]
    reasons: Vec<Waiting>,
    #[serde(default)]
    used_by: Vec<String>,
}

#[derive(Debug, Deserialize)]
struct Service {
    name: String,
    job: bool,
    wanted: u32,
    healthy: u32,
    level: Option<Level>,
}

#[derive(Debug, Deserialize)]
struct Node {
    name: String,
    state: String,
}

/// `check [SERVICE | KIND NAME]`
///
/// # Errors
/// None: whatever happens is said in the line.
pub async fn run(session: &Session, check: &Check) -> Result<Code, Failure> {
    let limit = session.global.timeout.unwrap_or(LIMIT);
    let asked = tokio::time::timeout(limit, look(session, &check.of, limit)).await;
    let report = asked.unwrap_or_else(|_elapsed| {
        let message = format!("no manager answers within {} s", limit.as_secs());
        Err(Failure::new(Code::DEADLINE, message))
    });
    let report = report.unwrap_or_else(|failure| Report::failed(&failure));
    session.print(&report, || report.line());
    Ok(Code(report.state as u8))
}

/// Says that the command line or the environment is wrong. The usual exit codes would be read as a
/// verdict on the cluster.
pub fn refuse(error: &str) -> Code {
    let report = Report::failed(&Failure::invalid(error.lines().next().unwrap_or_default()));
    crate::output::print(report.line());
    Code(report.state as u8)
}

fn absent(kind: &str, name: &str) -> Failure {
    Failure::invalid(format!("there is no {kind} \"{name}\""))
}

async fn overview(client: &Client) -> Result<Overview, Failure> {
    let (_, seen) = client.rest(Method::GET, "/v1/overview", None).await?;
    serde_json::from_value(seen).map_err(|error| Failure::invalid(format!("/v1/overview: {error}")))
}

/// What a manager says that knows a leader: the one that was asked may be cut off alone.
async fn of_others(client: &Client) -> Option<Overview> {
    for _ in 1..client.manager_count() {
        client.rotate();
        if let Some(seen) = overview(client).await.ok().filter(|seen| !seen.cut_off) {
            return Some(seen);
        }
    }
    None
}

async fn look(session: &Session, of: &[String], limit: Duration) -> Result<Report, Failure> {
    // Who has no context has made a mistake here, and says nothing of the cluster.
    let client = session.client().map_err(|failure| Failure { code: Code::INVALID, ..failure })?;
    let mut seen = overview(&client).await?;
    if seen.cut_off {
        seen = tokio::time::timeout(limit / 2, of_others(&client)).await.ok().flatten().unwrap_or(seen);
    }
    match of {
        [] => Ok(seen.all()),
        [service] => seen.one("service", service),
        // The overview has crons and volumes only among its problems.
        [kind, name, ..] if kind == "cron" && !seen.cut_off => {
            let crons = super::cron::crons(&client).await?;
            let cron = crons.iter().find(|cron| cron.spec.name == *name).ok_or_else(|| absent(kind, name))?;
            let report = seen.one(kind, name)?;
            let is_idle = cron.spec.suspended && report.state == State::Ok;
            Ok(if is_idle { Report { message: format!("{name}: is suspended"), ..report } } else { report })
        }
        [kind, name, ..] if kind == "volume" && !seen.cut_off => {
            let volumes: Vec<Volume> = client.ask(Request::List(ObjectKind::Volume)).await?;
            let is_there = volumes.iter().any(|volume| volume.spec.name == *name);
            if is_there { seen.one(kind, name) } else { Err(absent(kind, name)) }
        }
        [kind, name, ..] => seen.one(kind, name),
    }
}

impl Overview {
    fn all(&self) -> Report {
        let services = || self.services.iter().filter(|service| !service.job);
        let serving = services().filter(|service| service.level.is_none()).count();
        let ready = self.nodes.iter().filter(|node| node.state == "ready").count();
        let reachable = self.managers.iter().filter(|manager| manager.reachable).count();
        let performance = vec![
            format!("problems={};;;0", self.problems.len()),
            format!("services={serving};;;0;{}", services().count()),
            format!("nodes={ready};;;0;{}", self.nodes.len()),
            format!("managers={reachable};;;0;{}", self.managers.len()),
        ];
        let worst = self.problems.iter().min_by_key(|problem| Reverse(problem.state()));
        let (state, message) = match (worst, self.problems.len().saturating_sub(1)) {
            // Without a leader nothing can be changed or healed elsewhere.
            _ if self.cut_off => (State::Critical, self.summary.clone()),
            (None, _) => (State::Ok, self.summary.clone()),
            (Some(worst), 0) => (worst.state(), worst.text()),
            (Some(worst), more) => (worst.state(), format!("{} (and {more} more)", worst.text())),
        };
        Report { state, message, performance }
    }

    fn one(&self, kind: &str, name: &str) -> Result<Report, Failure> {
        let absent = || absent(kind, name);
        let (is_away, said, performance) = match kind {
            "service" => {
                let service = self.services.iter().find(|row| row.name == name).ok_or_else(absent)?;
                let Service { wanted, healthy, .. } = service;
                let said = format!("{healthy} of {wanted} replicas serve");
                let is_down = service.level == Some(Level::Down);
                (is_down, said, vec![format!("replicas={healthy};;;0;{wanted}")])
            }
            "node" => {
                let node = self.nodes.iter().find(|row| row.name == name).ok_or_else(absent)?;
                let is_down = node.state == "down";
                (is_down, if is_down { "is down".to_owned() } else { node.state.clone() }, Vec::new())
            }
            "manager" => {
                let manager = self.managers.iter().find(|row| row.name == name).ok_or_else(absent)?;
                let state = if manager.reachable { "reachable" } else { "is down" };
                (!manager.reachable, state.to_owned(), Vec::new())
            }
            "cron" => (false, "no run has failed since the last complete one".to_owned(), Vec::new()),
            "volume" => (false, "nothing is overdue or lost".to_owned(), Vec::new()),
            _ => {
                return Err(Failure::invalid(format!(
                    "{kind}: write service, cron, volume, node or manager"
                )));
            }
        };
        let own = self.problems.iter().find(|problem| problem.kind == kind && problem.name == name);
        let is_of_its_data =
            |it: &&Problem| matches!(kind, "service" | "cron") && it.used_by.iter().any(|user| user == name);
        let problem = own.or_else(|| self.problems.iter().find(is_of_its_data).filter(|_| !is_away));
        // For the whole it is one of many; who asks for it by name misses all of it.
        let (state, message) = match problem {
            _ if self.cut_off && kind == "manager" && is_away => (
                State::Critical,
                format!("{name}: not heard by the manager that answers, which knows no leader"),
            ),
            _ if self.cut_off => (State::Unknown, self.summary.clone()),
            _ if is_away => {
                (State::Critical, problem.map_or_else(|| format!("{name}: {said}"), Problem::text))
            }
            Some(problem) => (problem.state(), problem.text()),
            None => (State::Ok, format!("{name}: {said}")),
        };
        Ok(Report { state, message, performance })
    }
}

impl Problem {
    fn state(&self) -> State {
        // A leader that can commit nothing is no better than none.
        let stops_changes = self.reasons.iter().any(|reason| reason.stops_changes);
        if self.level == Level::Down || stops_changes { State::Critical } else { State::Warning }
    }

    fn text(&self) -> String {
        format!("{}: {}", self.name, self.summary)
    }
}

impl Report {
    /// The rules for plug-ins count what is mistaken in the command as unknown, and silence as critical.
    fn failed(failure: &Failure) -> Self {
        let is_silence = matches!(failure.code, Code::ERROR | Code::DEADLINE);
        let state = if is_silence { State::Critical } else { State::Unknown };
        Self { state, message: failure.to_string(), performance: Vec::new() }
    }

    /// One line; what stands behind a `|` is performance data.
    fn line(&self) -> String {
        let words: Vec<&str> = self.message.split_whitespace().collect();
        let message: String = words.join(" ").replace('|', "/").chars().take(MAX_LINE).collect();
        let line = format!("ORCH {} - {message}", self.state.word());
        if self.performance.is_empty() { line } else { format!("{line} | {}", self.performance.join(" ")) }
    }
}

#[cfg(test)]
mod tests {
    use model::{message, status::SubjectKind};
    use serde_json::json;

    use super::*;

    fn overview(problems: &serde_json::Value, cut_off: bool) -> Overview {
        serde_json::from_value(json!({
            "summary": "All 2 services serve", "cut_off": cut_off, "problems": problems,
            "managers": [{ "name": "m1", "reachable": true }, { "name": "m2", "reachable": false }],
            "services": [
                { "name": "web", "job": false, "wanted": 2, "healthy": 0, "level": "down" },
                { "name": "db", "job": false, "wanted": 1, "healthy": 1 },
            ],
            "nodes": [{ "name": "n1", "state": "ready" }, { "name": "n2", "state": "down" }],
        }))
        .expect("an overview")
    }

    #[test]
    fn one_line_says_the_worst_and_how_many_more_there_are() {
        let well = overview(&json!([]), false).all();
        let line =
            "ORCH OK - All 2 services serve | problems=0;;;0 services=1;;;0;2 nodes=1;;;0;2 managers=1;;;0;2";
        assert_eq!(well.line(), line);
        let problems = json!([
            { "level": "down", "kind": "service", "name": "web", "summary": "0 of 2 replicas serve; exit\ncode | 1" },
            { "level": "waits", "kind": "node", "name": "n2", "summary": "down" },
        ]);
        let seen = overview(&problems, false);
        let line = seen.all().line();
        assert!(
            line.starts_with(
                "ORCH CRITICAL - web: 0 of 2 replicas serve; exit code / 1 (and 1 more) | problems=2"
            ),
            "{line}"
        );
        assert_eq!(overview(&json!([]), true).all().state, State::Critical);
    }

    #[test]
    fn disks_are_critical_once_they_stop_changes() {
        let report = |why: &str, stops_changes: bool| {
            let reason = Waiting {
                stops_changes,
                ..Waiting::new(
                    SubjectKind::Manager.named("m1"),
                    message!(LoggedError { detail: why }),
                    model::time::ClusterTime(0),
                )
            };
            let problems = json!([
                { "level": "degraded", "kind": "node", "name": "n2", "summary": "down" },
                { "level": "degraded", "kind": "manager", "name": "m1", "summary": why, "reasons": [reason] },
            ]);
            overview(&problems, false).all()
        };
        assert_eq!(report("its disk does not answer: it does not lead", false).state, State::Warning);
        let line = report("in any words", true).line();
        assert!(line.starts_with("ORCH CRITICAL - m1: in any words"), "{line}");
    }

    #[test]
    fn one_thing_is_judged_by_itself() {
        let problems =
            json!([{ "level": "down", "kind": "service", "name": "web", "summary": "nobody serves" }]);
        let seen = overview(&problems, false);
        let state = |kind, name| seen.one(kind, name).map(|report| report.state).map_err(|error| error.code);
        assert_eq!(state("service", "web"), Ok(State::Critical));
        assert_eq!(state("service", "db"), Ok(State::Ok));
        let late =
            json!([{ "level": "waits", "kind": "volume", "name": "rows", "summary": "", "used_by": ["db"] }]);
        let of_data = |kind, name| overview(&late, false).one(kind, name).map(|report| report.state);
        assert_eq!(
            [of_data("service", "db"), of_data("volume", "rows")],
            [Ok(State::Warning), Ok(State::Warning)]
        );
        let starting = overview(&json!([]), false).one("service", "web");
        assert_eq!(starting.map(|report| report.state), Ok(State::Critical));
        assert_eq!([state("node", "n1"), state("node", "n2")], [Ok(State::Ok), Ok(State::Critical)]);
        assert_eq!(state("manager", "m2"), Ok(State::Critical));
        assert_eq!([state("service", "wbe"), state("nodes", "n1")], [Err(Code::INVALID); 2]);
        assert_eq!(overview(&problems, true).one("service", "db").map(|it| it.state), Ok(State::Unknown));
        assert_eq!(overview(&problems, true).one("manager", "m1").map(|it| it.state), Ok(State::Unknown));
    }

    #[test]
    fn silence_is_critical_and_a_mistake_unknown() {
        let failed = |code| Report::failed(&Failure::new(code, "x")).state;
        assert_eq!(
            [Code::ERROR, Code::DEADLINE, Code::DENIED, Code::INVALID].map(failed),
            [State::Critical, State::Critical, State::Unknown, State::Unknown]
        );
    }
}
