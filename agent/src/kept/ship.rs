//! Sends what is kept to a collector of logs, by OpenTelemetry's protocol: OTLP over HTTP, as JSON.
//!
//! Lines are read back from the disk, so that they wait there while no collector answers, as long as there is room. A file says up
//! to which time all were taken. After a restart the last [`AGAIN`] before it are sent once more: another container's lines of that
//! time may have been written late.
//!
//! Lines that wait for long, or are refused, are a problem of the node.

use std::{
    collections::BTreeMap,
    fs, io,
    ops::Range,
    path::{Path, PathBuf},
    time::Duration,
};

use agent_core::event::{Event, Part};
use anyhow::{Context as _, Result};
use http::StatusCode;
use https::{Answer, Client};
use logs::{Query, Search, Source, Stamp, Step, Store};
use model::message;
use serde::Deserialize;
use serde_json::{Value, json};
use time::{OffsetDateTime, format_description::well_known::Rfc3339};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep, timeout},
};

use super::blocking;

/// The file in the agent's directory that says how far the collector has the lines.
const TAKEN: &str = "logs-sent";
/// Lines sent once more after a restart are those of so long.
const AGAIN: Duration = Duration::from_secs(10);
/// Between two looks for new lines.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Lines of one request, and bytes of their text: nginx takes 1 MiB by default, with the JSON.
const LINES: usize = 1_000;
const TEXT: usize = 512 << 10;
/// Bytes of an answer that are read, and letters of it that are logged.
const MAX_ANSWER: usize = 1 << 20;
const MAX_SAID: usize = 300;
/// For a request.
const PATIENCE: Duration = Duration::from_secs(30);
/// Pauses after failed requests: the first, and the longest.
const PAUSES: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(60)];
/// Lines that wait for longer are a problem of the node, and so are refused ones for this long
/// after.
const WAITING_IS_TOLD: Duration = Duration::from_secs(60);
const LOSS_IS_TOLD: Duration = Duration::from_secs(3600);
/// A 500 may be about these lines or about the collector: they hold up the others for so long.
const DOUBT: Duration = Duration::from_secs(300);

/// Where lines are sent.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Collector {
    /// The whole address, such as `http://collector.example:4318/v1/logs`.
    url: String,
    /// Sent with each request, such as a login.
    #[serde(default)]
    headers: BTreeMap<String, String>,
    /// A file with the certificates of authorities that vouch for it beside the machine's own (PEM).
    ca: Option<PathBuf>,
}

impl Collector {
    /// What sends a node's lines there: from now on at the first start.
    ///
    /// # Errors
    /// The declared address, headers or certificates are none.
    pub fn shipper(
        &self,
        store: Store,
        agent: &Path,
        host: &str,
        events: mpsc::Sender<Event>,
    ) -> Result<Shipper> {
        let client = self.client()?;
        self.request(&client).build().context("logs_to")?;
        Ok(Shipper {
            collector: self.clone(),
            client,
            store,
            taken: agent.join(TAKEN),
            host: host.to_owned(),
            events,
            lost: None,
            told: None,
            has_begun: false,
        })
    }

    /// With the authorities that the file and the machine have now.
    fn client(&self) -> Result<Client> {
        let authority = self
            .ca
            .as_ref()
            .map(|path| fs::read_to_string(path).with_context(|| format!("logs_to.ca: {}", path.display())));
        let client = https::client(authority.transpose()?.as_deref(), "orch-agent");
        let field = if matches!(client, Err(https::Error::Proxy(_))) { "logs_to" } else { "logs_to.ca" };
        client.context(field)
    }

    fn request(&self, client: &Client) -> https::RequestBuilder {
        let request = client.post(&self.url).header("content-type", "application/json");
        // As bytes: a text would have to be ASCII.
        self.headers.iter().fold(request, |request, (name, value)| request.header(name, value.as_bytes()))
    }
}

/// Sends lines as they are kept.
pub struct Shipper {
    collector: Collector,
    client: Client,
    store: Store,
    taken: PathBuf,
    host: String,
    events: mpsc::Sender<Event>,
    /// When lines were last refused.
    lost: Option<Instant>,
    /// The problem that the agent knows of.
    told: Option<String>,
    /// This process has offered lines.
    has_begun: bool,
}

impl Shipper {
    /// Sends until the agent ends.
    pub async fn run(mut self) {
        let mut complete = self.complete_until();
        // Before the search lists the segments: it misses one that is begun meanwhile.
        let mut written = self.store.writes();
        let (mut search, mut since) = self.begin().await;
        loop {
            loop {
                let (back, batch) = blocking(move || {
                    let batch = Batch::read(&mut search);
                    (search, batch)
                })
                .await;
                search = back;
                if let Some(until) = batch.until {
                    self.send(&batch).await;
                    self.note_taken(until.min(complete)).await;
                }
                match &batch.failure {
                    Some(error) => {
                        tracing::warn!(%error, "kept logs cannot be read to be sent");
                        sleep(PAUSES[1]).await;
                    }
                    None if batch.until.is_none() => break,
                    None => {}
                }
            }
            while self.store.writes() == written {
                self.tell(None).await;
                sleep(LOOK_EVERY).await;
            }
            (complete, written) = (self.complete_until(), self.store.writes());
            // After the clock was set back, new lines are older than what the search asks for.
            if OffsetDateTime::now_utc() < since {
                (search, since) = self.begin().await;
            } else {
                search = self.again(search).await;
            }
        }
    }

    /// Up to which time the store has all lines. A search that begins now may miss later ones:
    /// those of a container that writes faster than they are stored come long after their time.
    fn complete_until(&self) -> Stamp {
        let now = OffsetDateTime::now_utc().into();
        Query::default().behind(&self.store, now).map_or(now, |(_, from)| from)
    }

    /// A search, and from when on it has lines.
    async fn begin(&self) -> (Search, OffsetDateTime) {
        loop {
            let (store, taken) = (self.store.clone(), self.taken.clone());
            let begun = blocking(move || {
                let now = OffsetDateTime::now_utc();
                let since = match fs::read_to_string(&taken) {
                    Ok(text) => match OffsetDateTime::parse(text.trim(), &Rfc3339) {
                        Ok(until) => until.min(now) - AGAIN,
                        // A loss of power may empty it.
                        Err(_) => OffsetDateTime::from(fs::metadata(&taken)?.modified()?).min(now) - AGAIN,
                    },
                    Err(error) if error.kind() == io::ErrorKind::NotFound => {
                        // Or a restart before the first answer would begin later.
                        fs::write(&taken, Stamp::from(now).as_str())?;
                        now
                    }
                    Err(error) => return Err(error),
                };
                Ok((Search::new(store, Query { since: Some(since.into()), ..Query::default() })?, since))
            });
            match begun.await {
                Ok(begun) => return begun,
                Err(error) => tracing::warn!(%error, "kept logs cannot be read to be sent"),
            }
            sleep(PAUSES[1]).await;
        }
    }

    async fn again(&self, mut search: Search) -> Search {
        loop {
            let (back, looked) = blocking(move || {
                let looked = search.again();
                (search, looked)
            })
            .await;
            search = back;
            match looked {
                Ok(()) => return search,
                Err(error) => tracing::warn!(%error, "kept logs cannot be read to be sent"),
            }
            sleep(PAUSES[1]).await;
        }
    }

    /// Sends until the collector has them, or will never take them.
    async fn send(&mut self, batch: &Batch) {
        // Later ones are old also while a backlog is taken well, but for a refusal now and then.
        let since = batch.since.filter(|_| !std::mem::replace(&mut self.has_begun, true));
        let mut parts = Vec::new();
        parts.push(0..batch.records.len());
        while let Some(part) = parts.pop() {
            let (lines, said) = match self.offer(batch.body(part.clone(), &self.host), since).await {
                Verdict::TooLarge if part.len() > 1 => {
                    let middle = part.start.midpoint(part.end);
                    parts.extend([middle..part.end, part.start..middle]);
                    continue;
                }
                Verdict::Taken => continue,
                Verdict::TooLarge => (1, "it is too large".to_owned()),
                Verdict::Refused { lines, said } => (lines.unwrap_or(part.len()), said),
            };
            tracing::warn!(lines, said, "the collector of logs refuses lines; they are not sent again");
            self.lost = Some(Instant::now());
        }
        self.tell(None).await;
    }

    /// Sends one request until there is a verdict on it. `since`: when its lines began to wait,
    /// which may be before the agent's restart.
    async fn offer(&mut self, body: String, since: Option<OffsetDateTime>) -> Verdict {
        let waited =
            since.and_then(|at| Duration::try_from(OffsetDateTime::now_utc() - at).ok()).unwrap_or_default();
        let (began, mut pause) = (Instant::now(), PAUSES[0]);
        let mut same: Option<(StatusCode, Instant)> = None;
        loop {
            let request = self.collector.request(&self.client).body(body.clone());
            let answer = timeout(PATIENCE, https::ask(request, MAX_ANSWER)).await;
            let status = answer.iter().flatten().map(|answer| answer.status).next();
            same = same.filter(|(last, _)| Some(*last) == status).or(status.map(|it| (it, Instant::now())));
            let lasts = same.map_or(Duration::ZERO, |(_, since)| since.elapsed());
            let problem = match answer {
                Ok(Ok(answer)) => match Verdict::of(&answer, lasts) {
                    Some(verdict) if pause == PAUSES[0] => return verdict,
                    Some(verdict) => {
                        tracing::info!("the collector of logs answers again");
                        return verdict;
                    }
                    None => format!("it answers {}", answer.status),
                },
                Ok(Err(error)) => error.to_string(),
                Err(_late) => "it does not answer".to_owned(),
            };
            if pause == PAUSES[0] {
                tracing::warn!(problem, "the collector of logs does not take lines; they wait on the disk");
            }
            if waited + began.elapsed() > WAITING_IS_TOLD {
                self.tell(Some(&problem)).await;
            }
            sleep(pause).await;
            pause = (pause * 2).min(PAUSES[1]);
            // The collector may have a certificate of an authority that was put there since.
            let collector = self.collector.clone();
            match blocking(move || collector.client()).await {
                Ok(client) => self.client = client,
                Err(error) => {
                    tracing::warn!(error = %format!("{error:#}"), "the old authorities stay in use");
                }
            }
        }
    }

    /// Tells the agent when the node's problem changes. `waiting`: why lines wait, if they do.
    async fn tell(&mut self, waiting: Option<&str>) {
        let waiting =
            waiting.map(|why| format!("takes no lines, and they wait as long as there is room: {why}"));
        let lost = self.lost.filter(|lost| lost.elapsed() < LOSS_IS_TOLD);
        let lost =
            || lost.map(|_| "has refused lines within the last hour; the agent's log says why".to_owned());
        let problem = waiting.or_else(lost).map(|what| format!("the collector of logs {what}"));
        if self.told != problem {
            self.told.clone_from(&problem);
            let problems = Vec::from_iter(problem.map(|detail| message!(CollectorProblem { detail })));
            drop(self.events.send(Event::Problems { of: Part::Collector, problems }).await);
        }
    }

    /// Notes that the collector has all lines before this time.
    async fn note_taken(&self, until: Stamp) {
        let (taken, new) = (self.taken.clone(), self.taken.with_extension("new"));
        let write = move || fs::write(&new, until.as_str()).and_then(|()| fs::rename(new, taken));
        if let Err(error) = blocking(write).await {
            tracing::warn!(%error, "how far logs were sent cannot be written");
        }
    }
}

/// What a collector has said of a request for good.
#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Taken,
    TooLarge,
    /// So many lines, or all, with its words.
    Refused {
        lines: Option<usize>,
        said: String,
    },
}

impl Verdict {
    /// `None`: the request is sent again. `tried`: for how long it has had this status. The OTLP
    /// specification ("Failures") repeats only after 429, 502, 503 and 504; but an admin mends a
    /// wrong login or address.
    fn of(answer: &Answer, tried: Duration) -> Option<Self> {
        let cut = |text: &str| text.trim().chars().take(MAX_SAID).collect::<String>();
        match answer.status.as_u16() {
            200..300 => {
                let body: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
                let partial = &body["partialSuccess"];
                // A number of 64 bits may be written as a text.
                let lines = partial["rejectedLogRecords"].to_string().trim_matches('"').parse().ok();
                let said = cut(partial["errorMessage"].as_str().unwrap_or_default());
                Some(if lines > Some(0) { Self::Refused { lines, said } } else { Self::Taken })
            }
            413 => Some(Self::TooLarge),
            300..=399 | 401 | 403..=405 | 407 | 408 | 415 | 429 | 502..=504 => None,
            500.. if tried < DOUBT => None,
            _ => {
                let said = format!("{}: {}", answer.status, cut(&String::from_utf8_lossy(&answer.body)));
                Some(Self::Refused { lines: None, said })
            }
        }
    }
}

/// Lines of one request.
#[derive(Default)]
struct Batch {
    text: usize,
    until: Option<Stamp>,
    /// The time of its oldest line.
    since: Option<OffsetDateTime>,
    sources: Vec<Source>,
    /// Each with the place of its source.
    records: Vec<(usize, Value)>,
    /// Why a segment after these could not be read.
    failure: Option<io::Error>,
}

impl Batch {
    fn read(search: &mut Search) -> Self {
        let mut batch = Self::default();
        while batch.records.len() < LINES && batch.text < TEXT && batch.failure.is_none() {
            match search.step() {
                Ok(Some(Step::Line { source, stderr, at, text })) => batch.push(source, stderr, at, text),
                Ok(Some(Step::Reached(_))) => {}
                Ok(None) => break,
                Err(error) => batch.failure = Some(error),
            }
        }
        batch
    }

    fn push(&mut self, source: &Source, stderr: bool, at: Stamp, text: &[u8]) {
        // A blank stands before it.
        let text = String::from_utf8_lossy(text.strip_prefix(b" ").unwrap_or(text));
        self.text += text.len();
        self.until = self.until.max(Some(at));
        let time = OffsetDateTime::parse(at.as_str(), &Rfc3339).ok();
        self.since = self.since.into_iter().chain(time).min();
        let record = json!({
            "timeUnixNano": time.map_or(0, OffsetDateTime::unix_timestamp_nanos).to_string(),
            "body": { "stringValue": text },
            "attributes": if source.file.is_empty() {
                attributes([("log.iostream", if stderr { "stderr" } else { "stdout" })])
            } else {
                attributes([("log.file.name", source.file.as_str())])
            },
        });
        if self.sources.last() != Some(source) {
            self.sources.push(source.clone());
        }
        self.records.push((self.sources.len() - 1, record));
    }

    /// A part as the protocol has it. Names are those of OpenTelemetry's conventions where there
    /// are any.
    fn body(&self, part: Range<usize>, host: &str) -> String {
        let resources = self.records[part].chunk_by(|one, next| one.0 == next.0).map(|run| {
            let Source { name, slot, release, task, attempt, .. } = &self.sources[run[0].0];
            let records: Vec<&Value> = run.iter().map(|(_, record)| record).collect();
            let attributes = attributes([
                ("service.name", name.as_str()),
                ("service.instance.id", &format!("{name}.{slot}")),
                ("host.name", host),
                ("orch.release", &release.to_string()),
                ("orch.task", &task.to_string()),
                ("orch.attempt", &attempt.to_string()),
            ]);
            json!({
                "resource": { "attributes": attributes },
                "scopeLogs": [{ "scope": { "name": "orch" }, "logRecords": records }],
            })
        });
        json!({ "resourceLogs": resources.collect::<Vec<_>>() }).to_string()
    }
}

fn attributes<const N: usize>(pairs: [(&str, &str); N]) -> Value {
    pairs.iter().map(|(key, value)| json!({ "key": key, "value": { "stringValue": value } })).collect()
}

#[cfg(test)]
mod tests {
    use ::tests::issuer::Issuer;
    use futures_util::FutureExt as _;
    use http_body_util::BodyExt as _;
    use hyper_util::rt::TokioIo;
    use logs::{Limits, Writer};
    use model::id::{ServiceId, TaskId};
    use tokio::{net::TcpListener, runtime::Builder};

    use super::*;

    fn source(file: &str) -> Source {
        Source {
            service: ServiceId(1),
            name: "ispyb".to_owned(),
            slot: "2".to_owned(),
            release: 41,
            task: TaskId(7),
            attempt: 1,
            file: file.to_owned(),
        }
    }

    fn write(store: &Store, file: &str, lines: &[(&str, &str)]) {
        let (mut writer, _) = Writer::resume(store.clone(), source(file)).unwrap();
        let mut batch = logs::Batch::default();
        for (at, text) in lines {
            batch.push(Stamp::of(at.as_bytes()).unwrap(), true, text.as_bytes());
        }
        writer.append(&batch).unwrap();
    }

    fn texts(collector: &Issuer) -> Vec<String> {
        let posted = collector.posted();
        let resources = posted.iter().flat_map(|(_, body)| body["resourceLogs"].as_array().unwrap());
        let records = resources.flat_map(|logs| logs["scopeLogs"][0]["logRecords"].as_array().unwrap());
        records.map(|record| record["body"]["stringValue"].as_str().unwrap().to_owned()).collect()
    }

    #[test]
    fn a_header_for_the_collector_need_not_be_ascii() {
        let declared = "url = 'http://127.0.0.1:1/v1/logs'\nheaders = { X-Site = 'Zürich' }";
        let collector: Collector = toml::from_str(declared).unwrap();
        let request = collector.request(&collector.client().unwrap()).build().unwrap();
        assert_eq!(request.headers()["x-site"].as_bytes(), "Zürich".as_bytes());
    }

    #[tokio::test]
    async fn lines_wait_over_a_restart_for_a_collector_that_has_never_answered() {
        let place = tempfile::tempdir().unwrap();
        let collector: Collector = toml::from_str("url = \"http://127.0.0.1:1/v1/logs\"").unwrap();
        let store = Store::new(place.path().join("logs"), Limits { total: 1 << 30, free: 0 });
        let shipper = collector.shipper(store.clone(), place.path(), "n1", mpsc::channel(1).0).unwrap();
        drop(shipper.begin().await);
        write(&store, "", &[(Stamp::from(OffsetDateTime::now_utc()).as_str(), "waits")]);
        assert_eq!(Batch::read(&mut shipper.begin().await.0).records.len(), 1);
        fs::write(place.path().join(TAKEN), "2999-01-01T00:00:00Z").unwrap();
        assert_eq!(Batch::read(&mut shipper.begin().await.0).records.len(), 1, "the clock was ahead");
        fs::write(place.path().join(TAKEN), "").unwrap();
        let (mut search, _) = timeout(PATIENCE, shipper.begin()).await.expect("an empty file stops nothing");
        assert_eq!(Batch::read(&mut search).records.len(), 1);
    }

    #[tokio::test]
    async fn lines_that_waited_before_a_restart_are_a_problem_at_the_first_failure() {
        let (place, (events, mut heard)) = (tempfile::tempdir().unwrap(), mpsc::channel(1));
        let collector: Collector = toml::from_str("url = \"http://127.0.0.1:1/v1/logs\"").unwrap();
        let store = Store::new(place.path().join("logs"), Limits { total: 1 << 30, free: 0 });
        fs::write(place.path().join(TAKEN), "2026-01-01T00:00:00.000000000Z").unwrap();
        write(&store, "", &[("2026-01-01T00:05:00.000000000Z", "waits")]);
        let shipper = collector.shipper(store, place.path(), "n1", events).unwrap();
        let event = tokio::select! {
            () = shipper.run() => None,
            event = timeout(WAITING_IS_TOLD / 2, heard.recv()) => event.expect("it is told"),
        };
        assert!(
            matches!(event, Some(Event::Problems { problems, .. }) if problems[0].as_str().contains("takes no"))
        );
    }

    #[test]
    fn lines_are_given_up_only_when_the_answer_is_about_them() {
        let of = |status: u16, body: &'static str, tried| {
            let (status, headers) = (status.try_into().unwrap(), http::HeaderMap::new());
            Verdict::of(&Answer { status, headers, body: body.into() }, tried)
        };
        for status in [308, 401, 408, 503] {
            assert_eq!(of(status, "", DOUBT), None, "{status}");
        }
        assert!(of(500, "", Duration::ZERO).is_none() && of(500, "", DOUBT).is_some());
        assert_eq!(of(200, r#"{"partialSuccess":{}}"#, DOUBT), Some(Verdict::Taken));
        let partial = r#"{"partialSuccess":{"rejectedLogRecords":"2","errorMessage":"too old"}}"#;
        assert_eq!(
            of(200, partial, DOUBT),
            Some(Verdict::Refused { lines: Some(2), said: "too old".into() })
        );
    }

    /// A collector that takes requests of 2,000 bytes at most, and passes their bodies on.
    async fn small_collector(listener: TcpListener, taken: mpsc::UnboundedSender<String>) {
        let answer = async |request: http::Request<hyper::body::Incoming>| {
            let body = request.into_body().collect().await.unwrap().to_bytes();
            let fits = body.len() <= 2_000;
            if fits {
                taken.send(String::from_utf8_lossy(&body).into_owned()).unwrap();
            }
            http::Response::builder().status(if fits { 200 } else { 413 }).body(String::new())
        };
        while let Ok((stream, _)) = listener.accept().await {
            let service = hyper::service::service_fn(&answer);
            drop(
                hyper::server::conn::http1::Builder::new()
                    .serve_connection(TokioIo::new(stream), service)
                    .await,
            );
        }
    }

    #[tokio::test]
    async fn large_request_is_split_and_no_line_that_is_still_to_be_stored_counts_as_taken() {
        let (place, listener) =
            (tempfile::tempdir().unwrap(), TcpListener::bind("127.0.0.1:0").await.unwrap());
        let url = format!("url = \"http://{}/v1/logs\"", listener.local_addr().unwrap());
        let collector: Collector = toml::from_str(&url).unwrap();
        let store = Store::new(place.path().join("logs"), Limits { total: 1 << 30, free: 0 });
        let [behind, at] = ["2026-01-01T00:00:20.000000000Z", "2026-01-01T00:05:00.000000000Z"];
        fs::write(place.path().join(TAKEN), "2026-01-01T00:00:00.000000000Z").unwrap();
        let backlog = store.backlog(Source { task: TaskId(8), ..source("") });
        backlog.set(Stamp::of(behind.as_bytes()));
        write(&store, "", &[(at, "first"), (at, &"long".repeat(1_000)), (at, "last")]);

        let ((events, mut heard), (taken, mut bodies)) =
            (mpsc::channel(1), mpsc::unbounded_channel::<String>());
        let shipper = collector.shipper(store, place.path(), "n1", events).unwrap();
        let checks = async {
            assert!(
                bodies.recv().await.unwrap().contains("first")
                    && bodies.recv().await.unwrap().contains("last")
            );
            let Some(Event::Problems { problems, .. }) = heard.recv().await else { panic!("no problem") };
            assert!(problems[0].as_str().contains("has refused lines"), "{problems:?}");
            while fs::read_to_string(place.path().join(TAKEN)).unwrap() != behind {
                sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::select! {
            () = small_collector(listener, taken) => {}
            () = shipper.run() => {}
            checked = timeout(PATIENCE, checks) => checked.expect("all of it comes"),
        }
    }

    #[test]
    fn a_first_line_that_is_written_while_a_search_begins_waits_for_no_other() {
        // With one thread, the line is written after the segments were listed.
        let runtime = Builder::new_current_thread().enable_all().max_blocking_threads(1).build().unwrap();
        let place = tempfile::tempdir().unwrap();
        runtime.block_on(async {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let url = format!("url = \"http://{}/v1/logs\"", listener.local_addr().unwrap());
            let collector: Collector = toml::from_str(&url).unwrap();
            let store = Store::new(place.path().join("logs"), Limits { total: 1 << 30, free: 0 });
            let shipper = collector.shipper(store.clone(), place.path(), "n1", mpsc::channel(1).0).unwrap();
            let mut running = Box::pin(shipper.run());
            assert!(running.as_mut().now_or_never().is_none());
            blocking(move || {
                write(&store, "", &[(Stamp::from(OffsetDateTime::now_utc()).as_str(), "alone")]);
            })
            .await;
            let (taken, mut bodies) = mpsc::unbounded_channel::<String>();
            let body = tokio::select! {
                () = small_collector(listener, taken) => None,
                () = running => None,
                body = timeout(PATIENCE, bodies.recv()) => body.expect("it is sent"),
            };
            assert!(body.unwrap().contains("alone"));
        });
    }

    #[tokio::test]
    async fn lines_reach_a_collector_that_was_away_and_none_comes_twice() {
        let place = tempfile::tempdir().unwrap();
        let server = Issuer::start().unwrap();
        let ca = place.path().join("ca.pem");
        fs::write(&ca, "").unwrap();
        let declared = format!(
            "url = \"{}/hooks/logs\"\nca = {ca:?}\nheaders = {{ Authorization = \"Bearer secret\" }}",
            server.url()
        );
        let collector: Collector = toml::from_str(&declared).unwrap();
        let store = Store::new(place.path().join("logs"), Limits { total: 1 << 30, free: 0 });
        fs::write(place.path().join(TAKEN), "2026-01-01T00:00:20.000000000Z").unwrap();
        let (old, late) = ("2026-01-01T00:00:05.000000000Z", "2026-01-01T00:00:15.000000000Z");
        write(
            &store,
            "",
            &[(old, "taken"), (late, "written late"), ("2026-01-01T00:00:25.000000000Z", "new")],
        );

        server.stop();
        let shipper = collector.shipper(store.clone(), place.path(), "n1", mpsc::channel(1).0).unwrap();
        // Its authority comes only after the agent's start.
        fs::write(&ca, server.authority()).unwrap();
        let sending = tokio::spawn(shipper.run());
        // A process that another test is starting has the old socket too, until its `exec`.
        ::tests::wait::until_true("the port to be free", Duration::from_secs(60), || server.resume().is_ok())
            .unwrap();
        let comes = async |expected: &[&str]| {
            let come = async {
                while texts(&server) != expected {
                    sleep(Duration::from_millis(20)).await;
                }
            };
            let came = timeout(Duration::from_secs(60), come).await;
            assert!(came.is_ok(), "{:?}", server.posted());
        };
        comes(&["written late", "new"]).await;
        write(&store, "server.log", &[("2026-01-01T00:00:26.000000000Z", "of a file")]);
        comes(&["written late", "new", "of a file"]).await;
        sending.abort();

        let (shown, first) = &server.posted()[0];
        assert_eq!(shown, "Bearer secret");
        let resource = &first["resourceLogs"][0];
        assert_eq!(resource["resource"]["attributes"][0]["value"]["stringValue"], "ispyb");
        let record = &resource["scopeLogs"][0]["logRecords"][1];
        assert_eq!(record["timeUnixNano"], "1767225625000000000");
        assert_eq!(record["attributes"], attributes([("log.iostream", "stderr")]));
    }
}
