//! One message: what is wrong with the sentence that says why, who released it, and its last lines; and what is over.

use std::{
    collections::VecDeque,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use declaration::units::time_text;
use futures_util::StreamExt as _;
use model::{
    cluster::alert::Told,
    node::session::{LogFrame, LogOptions},
    overview::{Level, Overview, Problem},
    printable::printable,
    request::{Request as Question, Response as Answer},
    status::ReasonCode,
    time::ClusterTime,
};
use serde::Serialize;
use tokio::time::timeout;

use super::news::News;
use crate::http::Caller;

/// Causes of a message with their releases and lines; of the others there is the sentence.
const DETAILED: usize = 5;
/// Last lines of a replica, and letters of each.
const LINES: u32 = 5;
const LETTERS: usize = 300;
/// A node that is away has no lines for us.
const LOGS_LIMIT: Duration = Duration::from_secs(3);
/// Ids of one receiver that are remembered.
const MAX_IDS: usize = 256;
/// The kind of the cause that no manager leads.
const LEADER: &str = "leader";

/// A message, as programs get it.
#[derive(Debug, Default, Serialize)]
pub struct Message {
    /// The same for the same news: a message may come twice when managers die.
    pub id: String,
    /// By which alert it comes.
    pub alert: String,
    /// The worst in one line.
    pub summary: String,
    /// All of it for people.
    pub text: String,
    new: Vec<Cause>,
    /// Causes beyond those.
    more: usize,
    over: Vec<Told>,
    /// The services and nodes among those that are not there any more.
    removed: Vec<String>,
}

#[derive(Debug, Serialize)]
struct Cause {
    level: Level,
    kind: String,
    name: String,
    summary: String,
    since: ClusterTime,
    /// When its newest reason began: a second outage is other news, whatever else has lasted since
    /// the first.
    #[serde(skip)]
    latest: ClusterTime,
    release: Option<Author>,
    logs: Vec<String>,
}

/// Who brought what runs.
#[derive(Debug, Serialize)]
struct Author {
    number: u64,
    image: String,
    by: Option<String>,
    job: String,
    at: ClusterTime,
}

impl Message {
    /// Asks for what belongs to the news.
    pub async fn new(caller: &Caller, alert: &str, seen: &Overview, news: &News<'_>) -> Self {
        let (mut new, now) = (Vec::new(), seen.time);
        for (place, problem) in news.new.iter().chain(&news.back).enumerate() {
            let (release, logs) = match place < DETAILED {
                true => tokio::join!(author(caller, problem), last_lines(caller, problem)),
                false => (None, Vec::new()),
            };
            let Problem { level, kind, name, summary, since, .. } = (*problem).clone();
            let is_back = place >= news.new.len() && !summary.is(ReasonCode::Removing);
            let summary = if is_back { format!("is back; still: {summary}") } else { summary.to_string() };
            let told = news.told.iter().find(|told| told.kind == kind && told.name == name);
            new.push(Cause {
                level,
                kind,
                name,
                summary: printable(&summary).into_owned(),
                since: told.filter(|_| place < news.new.len()).map_or(since, |told| told.since),
                latest: match place < news.new.len() {
                    true => problem.reasons.iter().map(|reason| reason.since).max().unwrap_or(since),
                    // Its reasons were told before, and receivers drop an id that they know.
                    false => now,
                },
                release,
                logs,
            });
        }
        let is_removed = |told: &&Told| match &*told.kind {
            "service" => seen.services.iter().all(|row| row.name != told.name),
            "node" => seen.nodes.iter().all(|node| node.name != told.name),
            _ => false,
        };
        let removed = news.over.iter().filter(is_removed).map(|told| told.name.clone()).collect();
        Self {
            alert: alert.into(),
            new,
            more: news.more,
            over: news.over.clone(),
            removed,
            ..Self::default()
        }
        .written(now)
    }

    /// With an id that is none of those `used` before. Some causes come back with the date that
    /// they had the first time, and receivers drop an id that they know.
    pub fn apart_from(mut self, used: &mut VecDeque<String>, now: ClusterTime) -> Self {
        if used.contains(&self.id) {
            self.id = format!("{}-{}", self.id, now.0);
        } else {
            used.push_front(self.id.clone());
            used.truncate(MAX_IDS);
        }
        self
    }

    /// With the id of one that may have arrived, if it has the same causes: their newest reasons
    /// begin anew with each crash.
    pub fn in_place_of(self, failed: Option<Self>) -> Self {
        let causes = |of: &Self| {
            of.new
                .iter()
                .map(|cause| (cause.kind.clone(), cause.name.clone(), cause.level))
                .collect::<Vec<_>>()
        };
        match failed.filter(|failed| causes(failed) == causes(&self) && failed.over == self.over) {
            Some(Self { id, .. }) => Self { id, ..self },
            None => self,
        }
    }

    /// That a manager has found no leader since a time.
    pub fn no_leader(alert: &str, manager: &str, since: ClusterTime) -> Self {
        let summary = "this manager finds no leader. Either it is cut off, or most managers are down: then containers \
                   keep running, but nothing can be changed and no lost replica is replaced";
        let cause = Cause {
            level: Level::Down,
            kind: LEADER.into(),
            name: manager.into(),
            summary: summary.into(),
            since,
            latest: since,
            release: None,
            logs: Vec::new(),
        };
        Self { alert: alert.into(), new: vec![cause], ..Self::default() }.written(since)
    }

    /// The end of [`no_leader`](Self::no_leader).
    pub fn leader_back(alert: &str, manager: &str, since: ClusterTime, now: ClusterTime) -> Self {
        let told = Told { kind: LEADER.into(), name: manager.into(), down: true, degraded: false, since };
        Self { alert: alert.into(), over: vec![told], ..Self::default() }.written(now)
    }

    /// One that asks nothing of anybody.
    pub fn test(alert: &str) -> Self {
        let text = format!("This is a test of the alert \"{alert}\" of Orch: nothing is wrong.");
        // Mail servers drop what they have seen before.
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_micros();
        Self {
            id: format!("test-{now}"),
            alert: alert.into(),
            summary: text.clone(),
            text,
            ..Self::default()
        }
    }

    fn written(mut self, now: ClusterTime) -> Self {
        let over = |told: &Told| {
            let minutes = now.since(told.since).as_secs().div_ceil(60);
            let is_removed = matches!(&*told.kind, "service" | "node") && self.removed.contains(&told.name);
            let how = if is_removed { "was removed" } else { "needs nobody any more" };
            format!("{} {how}, after {minutes} min", told.name)
        };
        let over: Vec<String> = self.over.iter().map(over).collect();
        let first = self.new.first().map(|cause| format!("{}: {}", cause.name, cause.summary));
        let others = (self.new.len() + self.more + over.len()).saturating_sub(1);
        self.summary = first.or_else(|| over.first().cloned()).unwrap_or_default();
        if others > 0 {
            self.summary.push_str(&format!(" (and {others} more)"));
        }
        let mut parts: Vec<String> = self.new.iter().map(Cause::text).collect();
        if self.more > 0 {
            parts.push(format!("{} more: orchctl status", self.more));
        }
        parts.extend((!over.is_empty()).then(|| over.join("\n")));
        self.text = parts.join("\n\n");
        let new = self.new.iter().map(|cause| (&cause.kind, &cause.name, cause.latest, cause.level));
        let ended = self.over.iter().map(|told| (&told.kind, &told.name, told.since));
        let told = format!("{:?} {:?} {:?}", self.alert, new.collect::<Vec<_>>(), ended.collect::<Vec<_>>());
        let digest = ring::digest::digest(&ring::digest::SHA256, told.as_bytes());
        self.id = digest.as_ref()[..16].iter().map(|byte| format!("{byte:02x}")).collect();
        self
    }
}

impl Cause {
    fn text(&self) -> String {
        let mut lines = vec![format!("{}: {}", self.name, self.summary)];
        let mut since = format!("since {}", second(self.since));
        if let Some(Author { number, image, by, job, at }) = &self.release {
            let by = by.as_ref().map(|by| format!(" by {by}")).unwrap_or_default();
            let job = if job.is_empty() { String::new() } else { format!(" ({job})") };
            since.push_str(&format!("; release {number}{by}{job} of {}: {image}", second(*at)));
        }
        lines.push(since);
        lines.extend(self.logs.iter().map(|line| format!("> {line}")));
        if matches!(&*self.kind, "service" | "job" | "cron" | "node") {
            lines.push(format!("orchctl why {}", self.name));
        }
        lines.join("\n")
    }
}

/// A time as people read it.
fn second(at: ClusterTime) -> String {
    time_text(ClusterTime(at.0 - at.0 % 1_000_000))
}

async fn author(caller: &Caller, problem: &Problem) -> Option<Author> {
    if problem.kind != "service" {
        return None;
    }
    let Answer::Service(view) = caller.look(Question::GetService(problem.name.clone())).await.ok()? else {
        return None;
    };
    let release = view.service.releases.last()?;
    Some(Author {
        number: release.number.0,
        image: release.spec.template.container.image.clone(),
        by: release.by.as_ref().map(ToString::to_string),
        job: release.job.clone(),
        at: release.at,
    })
}

async fn last_lines(caller: &Caller, problem: &Problem) -> Vec<String> {
    let Some(of) = problem.logs.clone() else { return Vec::new() };
    let options = LogOptions { tail: Some(LINES), ..LogOptions::default() };
    let read = async {
        let (_, frames) = caller.logs(of, options).await.ok()?;
        let pieces = frames.take(LINES as usize * 2).filter_map(|(_, frame)| async move {
            match frame {
                LogFrame::Data { bytes, .. } => Some(String::from_utf8_lossy(&bytes).into_owned()),
                _ => None,
            }
        });
        Some(pieces.collect::<Vec<_>>().await.concat())
    };
    let text = timeout(LOGS_LIMIT, read).await.ok().flatten().unwrap_or_default();
    let lines: Vec<&str> = text.lines().filter(|line| !line.trim().is_empty()).collect();
    let last = lines.iter().rev().take(LINES as usize).rev();
    last.map(|line| printable(line).chars().take(LETTERS).collect()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_says_what_why_since_when_by_whom_and_what_is_over() {
        let release = Author {
            number: 41,
            image: "registry.example/ispyb:41".into(),
            by: Some("user ann".into()),
            job: "https://gitlab.example/jobs/7".into(),
            at: ClusterTime(0),
        };
        let cause = Cause {
            level: Level::Down,
            kind: "service".into(),
            name: "ispyb".into(),
            summary: "0 of 2 replicas serve; slot 1 ends again and again".into(),
            since: ClusterTime(60_000_000),
            latest: ClusterTime(60_000_000),
            release: Some(release),
            logs: vec!["OutOfMemoryError".into()],
        };
        let over = Told {
            kind: "node".into(),
            name: "n1".into(),
            down: false,
            degraded: false,
            since: ClusterTime(60_000_000),
        };
        let news = || Message { new: vec![], over: vec![over.clone()], ..Message::default() };
        let message = Message { new: vec![cause], ..news() }.written(ClusterTime(660_000_000));
        assert_eq!(message.summary, "ispyb: 0 of 2 replicas serve; slot 1 ends again and again (and 1 more)");
        assert_eq!(
            message.text,
            "ispyb: 0 of 2 replicas serve; slot 1 ends again and again\n\
             since 1970-01-01T00:01:00Z; release 41 by user ann (https://gitlab.example/jobs/7) of 1970-01-01T00:00:00Z: \
             registry.example/ispyb:41\n> OutOfMemoryError\norchctl why ispyb\n\nn1 needs nobody any more, after 10 min"
        );
        let ids = [news(), news(), Message::default()].map(|news| news.written(ClusterTime(1)).id);
        assert!(ids[0] == ids[1] && ids[1] != ids[2], "{ids:?}");
        let after = |failed: Message| news().in_place_of(Some(Message { id: "first".into(), ..failed })).id;
        assert_eq!([after(news()), after(message)], ["first", ""]);
    }

    #[test]
    fn news_that_comes_again_with_the_same_date_has_another_id() {
        let mut used = VecDeque::new();
        let ids = [("wrong", 1), ("well", 2), ("wrong", 3), ("well", 4), ("wrong", 5)].map(|(id, now)| {
            Message { id: id.into(), ..Message::default() }.apart_from(&mut used, ClusterTime(now)).id
        });
        assert_eq!(ids, ["wrong", "well", "wrong-3", "well-4", "wrong-5"]);
    }
}
