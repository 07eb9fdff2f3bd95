//! Sends what is kept to a collector of logs, by OpenTelemetry's protocol: OTLP over HTTP, as JSON.
//!
//! Lines are read back from the disk, so that they wait there while no collector answers, as long as there is room. A file says up
//! to which time all were taken. After a restart the last [`AGAIN`] before it are sent once more: another container's lines of that
//! time may have been written late.

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, Result};
use https::Client;
use logs::{Query, Search, Source, Stamp, Step, Store};
use serde::Deserialize;
use serde_json::{Value, json};
use time::{OffsetDateTime, format_description::well_known::Rfc3339};
use tokio::time::{sleep, timeout};

use super::blocking;

/// The file in the agent's directory that says how far the collector has the lines.
const TAKEN: &str = "logs-sent";
/// Lines sent once more after a restart are those of so long.
const AGAIN: Duration = Duration::from_secs(10);
/// Between two looks for new lines.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Lines of one request, and bytes of their text: collectors take 4 MiB at least.
const LINES: usize = 1_000;
const TEXT: usize = 1 << 20;
/// For a request.
const PATIENCE: Duration = Duration::from_secs(30);
/// Pauses after failed requests: the first, and the longest.
const PAUSES: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(60)];
/// Statuses after which the protocol has the same request sent again. Source: the OTLP specification, "Failures".
const AGAIN_LATER: [u16; 4] = [429, 502, 503, 504];
/// Statuses of a wrong login or address. The protocol gives such lines up, but an admin mends that.
const MISCONFIGURED: [u16; 3] = [401, 403, 404];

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
    pub fn shipper(&self, store: Store, agent: &Path, host: &str) -> Result<Shipper> {
        let authority = self
            .ca
            .as_ref()
            .map(|path| fs::read_to_string(path).with_context(|| format!("logs_to.ca: {}", path.display())));
        let client = https::client(authority.transpose()?.as_deref(), "orch-agent").context("logs_to.ca")?;
        self.request(&client).build().context("logs_to")?;
        Ok(Shipper {
            collector: self.clone(),
            client,
            store,
            taken: agent.join(TAKEN),
            host: host.to_owned(),
        })
    }

    fn request(&self, client: &Client) -> https::RequestBuilder {
        let request = client.post(&self.url).header("content-type", "application/json");
        self.headers.iter().fold(request, |request, (name, value)| request.header(name, value))
    }
}

/// Sends lines as they are kept.
pub struct Shipper {
    collector: Collector,
    client: Client,
    store: Store,
    taken: PathBuf,
    host: String,
}

impl Shipper {
    /// Sends until the agent ends.
    pub async fn run(self) {
        let mut search = self.begin().await;
        loop {
            let written = self.store.writes();
            loop {
                let (back, batch) = blocking(move || {
                    let batch = Batch::read(&mut search);
                    (search, batch)
                })
                .await;
                search = back;
                match batch {
                    Ok(batch) if batch.lines == 0 => break,
                    Ok(batch) => self.send(batch).await,
                    Err(error) => {
                        tracing::warn!(%error, "kept logs cannot be read to be sent");
                        sleep(PAUSES[1]).await;
                    }
                }
            }
            while self.store.writes() == written {
                sleep(LOOK_EVERY).await;
            }
            search = self.again(search).await;
        }
    }

    async fn begin(&self) -> Search {
        loop {
            let (store, taken) = (self.store.clone(), self.taken.clone());
            let begun = blocking(move || {
                let since = match fs::read_to_string(&taken) {
                    Ok(text) => {
                        OffsetDateTime::parse(text.trim(), &Rfc3339).map_err(io::Error::other)? - AGAIN
                    }
                    Err(error) if error.kind() == io::ErrorKind::NotFound => {
                        // Or a restart before the first answer would begin later.
                        let now = OffsetDateTime::now_utc();
                        fs::write(&taken, Stamp::from(now).as_str())?;
                        now
                    }
                    Err(error) => return Err(error),
                };
                Search::new(store, Query { since: Some(since.into()), ..Query::default() })
            });
            match begun.await {
                Ok(search) => return search,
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
    async fn send(&self, batch: Batch) {
        let body = batch.body(&self.host);
        let mut pause = PAUSES[0];
        loop {
            let request = self.collector.request(&self.client).body(body.clone());
            let problem = match timeout(PATIENCE, https::tell(request)).await {
                Ok(Ok(status)) if status.is_success() => break,
                Ok(Ok(status)) if is_final(status.as_u16()) => {
                    let lines = batch.lines;
                    tracing::warn!(%status, lines, "the collector of logs refuses lines; they are not sent again");
                    break;
                }
                Ok(Ok(status)) => format!("it answers {status}"),
                Ok(Err(error)) => error.to_string(),
                Err(_late) => "it does not answer".to_owned(),
            };
            if pause == PAUSES[0] {
                tracing::warn!(problem, "the collector of logs does not take lines; they wait on the disk");
            }
            sleep(pause).await;
            pause = (pause * 2).min(PAUSES[1]);
        }
        if pause != PAUSES[0] {
            tracing::info!("the collector of logs takes lines again");
        }
        if let Some(until) = batch.until {
            let taken = self.taken.clone();
            if let Err(error) = blocking(move || fs::write(taken, until.as_str())).await {
                tracing::warn!(%error, "how far logs were sent cannot be written");
            }
        }
    }
}

/// Whether a collector that answers so will never take these lines.
fn is_final(status: u16) -> bool {
    !AGAIN_LATER.contains(&status) && !MISCONFIGURED.contains(&status)
}

/// Lines of one request.
#[derive(Default)]
struct Batch {
    lines: usize,
    text: usize,
    until: Option<Stamp>,
    /// Lines that follow one another, by their source.
    of: Vec<(Source, Vec<Value>)>,
}

impl Batch {
    fn read(search: &mut Search) -> io::Result<Self> {
        let mut batch = Self::default();
        while batch.lines < LINES && batch.text < TEXT {
            match search.step()? {
                Some(Step::Line { source, stderr, at, text }) => batch.push(source, stderr, at, text),
                Some(Step::Reached(_)) => {}
                None => break,
            }
        }
        Ok(batch)
    }

    fn push(&mut self, source: &Source, stderr: bool, at: Stamp, text: &[u8]) {
        // A blank stands before it.
        let text = String::from_utf8_lossy(text.strip_prefix(b" ").unwrap_or(text));
        self.lines += 1;
        self.text += text.len();
        self.until = self.until.max(Some(at));
        let time =
            OffsetDateTime::parse(at.as_str(), &Rfc3339).map_or(0, OffsetDateTime::unix_timestamp_nanos);
        let record = json!({
            "timeUnixNano": time.to_string(),
            "body": { "stringValue": text },
            "attributes": if source.file.is_empty() {
                attributes([("log.iostream", if stderr { "stderr" } else { "stdout" })])
            } else {
                attributes([("log.file.name", source.file.as_str())])
            },
        });
        match self.of.last_mut() {
            Some((last, records)) if last == source => records.push(record),
            _ => self.of.push((source.clone(), vec![record])),
        }
    }

    /// As the protocol has it. Names are those of OpenTelemetry's conventions where there are any.
    fn body(&self, host: &str) -> String {
        let resources = self.of.iter().map(|(source, records)| {
            let Source { name, slot, release, task, attempt, .. } = source;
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
    use logs::{Limits, Writer};
    use model::id::{ServiceId, TaskId};

    use super::*;

    fn write(store: &Store, file: &str, lines: &[(&str, &str)]) {
        let source = Source {
            service: ServiceId(1),
            name: "ispyb".to_owned(),
            slot: "2".to_owned(),
            release: 41,
            task: TaskId(7),
            attempt: 1,
            file: file.to_owned(),
        };
        let (mut writer, _) = Writer::resume(store.clone(), source).unwrap();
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

    #[tokio::test]
    async fn lines_wait_over_a_restart_for_a_collector_that_has_never_answered() {
        let place = tempfile::tempdir().unwrap();
        let collector: Collector = toml::from_str("url = \"http://127.0.0.1:1/v1/logs\"").unwrap();
        let store = Store::new(place.path().join("logs"), Limits { total: 1 << 30, free: 0 });
        let shipper = collector.shipper(store.clone(), place.path(), "n1").unwrap();
        drop(shipper.begin().await);
        write(&store, "", &[(Stamp::from(OffsetDateTime::now_utc()).as_str(), "waits")]);
        assert_eq!(Batch::read(&mut shipper.begin().await).unwrap().lines, 1);
        assert!(!is_final(401) && is_final(400), "they wait for a login that is mended, too");
    }

    #[tokio::test]
    async fn lines_reach_a_collector_that_was_away_and_none_comes_twice() {
        let place = tempfile::tempdir().unwrap();
        let server = Issuer::start().unwrap();
        let ca = place.path().join("ca.pem");
        fs::write(&ca, server.authority()).unwrap();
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
        let shipper = collector.shipper(store.clone(), place.path(), "n1").unwrap();
        let sending = tokio::spawn(shipper.run());
        server.resume().unwrap();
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
