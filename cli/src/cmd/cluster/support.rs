//! `support-bundle`: what somebody who helps from afar asks for, in one file that holds no secret.
//!
//! Everything comes through the API that everybody uses, so that nothing is in it that its owner may not read. What is known to
//! hold passwords is replaced by `(hidden)`: environments, command lines, checks, hooks and labels
//! of containers, options of mounts and log drivers, queries, and all of an address behind its
//! host.

use std::{
    fs::OpenOptions, io::Write as _, os::unix::fs::OpenOptionsExt as _, path::PathBuf, sync::LazyLock,
    time::Duration,
};

use flate2::{Compression, write::GzEncoder};
use http::Method;
use model::{
    access::hidden::{HIDDEN, without_passwords},
    printable::printable,
    request::Request,
};
use regex::Regex;
use serde_json::{Value, json};
use tokio::{process::Command, time::timeout};

use crate::{
    args::SupportBundle,
    client::{Client, WatchItem},
    cmd::Session,
    exit::{Code, Failure},
    output::{self, table::Table},
};

/// Fields whose texts are hidden wherever they stand, with all below them. Names of variables and labels stay.
const HIDES: [&str; 16] = [
    model::legacy::STACK_DIGEST,
    model::validate::DOCKER_LABEL,
    "env",
    "args",
    "command",
    "test",
    "exec",
    "headers",
    "body",
    "body_not",
    "json",
    "on_standby",
    "on_resume",
    "remedy",
    "hook",
    "verify",
];
/// Services whose releases are told, and pages of each list.
const MOST_SERVICES: usize = 200;
const MOST_PAGES: usize = 20;
/// For the events that are kept.
const EVENTS_LIMIT: Duration = Duration::from_secs(10);
/// Last lines of the daemons of this machine.
const LINES: &str = "2000";

/// Its files, and what could not be had.
#[derive(Default)]
struct Bundle {
    files: Vec<(String, Vec<u8>)>,
    missing: Vec<String>,
}

/// `support-bundle`
///
/// # Errors
/// No manager answers, or the file cannot be written.
pub async fn run(session: &Session, flags: SupportBundle) -> Result<Code, Failure> {
    let client = session.client()?;
    let mut bundle = Bundle::default();
    bundle.ask(&client, "status", "/v1/status").await?;
    bundle.ask(&client, "overview", "/v1/overview").await?;
    bundle.objects(&client).await?;
    bundle.events(&client).await;
    bundle.metrics(&client).await;
    bundle.journal().await;
    let at = jiff::Timestamp::now().strftime("%Y-%m-%dT%H%M%SZ").to_string();
    let path = flags.output.unwrap_or_else(|| PathBuf::from(format!("orch-support-{at}.tar.gz")));
    bundle.about(&at);
    bundle.write(&path, &format!("orch-support-{at}"))?;
    let mut table = Table::new(["FILE", "BYTES"]);
    bundle.files.iter().for_each(|(name, bytes)| table.row([name.clone(), bytes.len().to_string()]));
    let files: Vec<&String> = bundle.files.iter().map(|(name, _)| name).collect();
    let told = json!({ "path": path, "files": files, "missing": bundle.missing });
    session.print(&told, || format!("{table}\n\n{}", path.display()));
    if !session.global.json {
        bundle.missing.iter().for_each(|missing| output::note(format!("not in it: {missing}")));
        output::note(
            "look it through before you send it: texts that containers and people wrote stand as they are",
        );
    }
    Ok(Code::DONE)
}

impl Bundle {
    fn add(&mut self, name: &str, mut tree: Value) {
        hide(&mut tree, false);
        let text = serde_json::to_vec_pretty(&tree).unwrap_or_default();
        self.files.push((format!("{name}.json"), text));
    }

    async fn ask(&mut self, client: &Client, name: &str, path: &str) -> Result<(), Failure> {
        let (_, tree) = client.rest(Method::GET, path, None).await?;
        self.add(name, tree);
        Ok(())
    }

    /// Every kind that there is, so that no list here has to be kept, and what became of each release.
    async fn objects(&mut self, client: &Client) -> Result<(), Failure> {
        let (_, kinds) = client.rest(Method::GET, "/v1", None).await?;
        for kind in kinds["kinds"].as_array().into_iter().flatten() {
            let path = kind["path"].as_str().unwrap_or_default();
            match list(client, path).await {
                Ok(items) => {
                    if path == "services" {
                        self.releases(client, &items).await;
                    }
                    self.add(path, Value::Array(items));
                }
                Err(failure) => self.missing.push(format!("{path}: {failure}")),
            }
        }
        Ok(())
    }

    async fn releases(&mut self, client: &Client, services: &[Value]) {
        let mut all = serde_json::Map::new();
        for row in services.iter().take(MOST_SERVICES) {
            let name = row["service"]["spec"]["name"].as_str().unwrap_or_default();
            if let Ok((_, view)) = client.rest(Method::GET, &format!("/v1/services/{name}"), None).await {
                all.insert(name.to_owned(), view["service"]["releases"].clone());
            }
        }
        self.add("releases", Value::Object(all));
    }

    async fn events(&mut self, client: &Client) {
        let read = async {
            let until = client.call(Request::Whoami).await?.index;
            let mut watch = client.read_events("0.0".parse().ok(), until);
            let mut all = Vec::new();
            loop {
                match watch.next().await? {
                    WatchItem::Events(events) => all.extend(events.iter().map(output::json::tree)),
                    WatchItem::Resync(_) => {}
                    WatchItem::End => return Ok::<_, Failure>(all),
                }
            }
        };
        match timeout(EVENTS_LIMIT, read).await {
            Ok(Ok(events)) => self.add("events", Value::Array(events)),
            Ok(Err(failure)) => self.missing.push(format!("events: {failure}")),
            Err(_elapsed) => self.missing.push("events: they took too long".into()),
        }
    }

    async fn metrics(&mut self, client: &Client) {
        match client.text("/metrics").await {
            Ok(text) => self.files.push(("metrics.txt".into(), text.into())),
            Err(failure) => self.missing.push(format!("metrics: {failure}")),
        }
    }

    /// What the daemons of this machine wrote last, where there are any.
    async fn journal(&mut self) {
        let mut command = Command::new("journalctl");
        command.args(["--no-pager", "--quiet", "--output", "short-iso", "--lines", LINES]);
        let said = command.args(["--unit", "orch-manager", "--unit", "orch-agent"]).output().await;
        match said {
            Ok(said) if !said.stdout.is_empty() => {
                let text = printable(&String::from_utf8_lossy(&said.stdout)).into_owned();
                let lines: Vec<String> = text.lines().map(without_secrets).collect();
                self.files.push(("journal.txt".into(), lines.join("\n").into()));
            }
            _ => {
                let why = "no daemon of this machine writes to its journal, or you may not read it";
                self.missing.push(format!("log lines of the daemons: {why}; run this as root on a manager"));
            }
        }
    }

    fn about(&mut self, at: &str) {
        let missing: Vec<String> =
            self.missing.iter().map(|missing| format!("not in it: {missing}\n")).collect();
        let text = format!(
            "Made at {at} by orchctl {}.\nNo secret, value of an environment, command line or log line of a container is in it.\n{}",
            env!("CARGO_PKG_VERSION"),
            missing.concat()
        );
        self.files.insert(0, ("about.txt".into(), text.into()));
    }

    fn write(&self, path: &std::path::Path, top: &str) -> Result<(), Failure> {
        let failed = |error| Failure::file("write", path, &error);
        let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path).map_err(failed)?;
        let now = u64::try_from(jiff::Timestamp::now().as_second()).unwrap_or_default();
        let mut archive = tar::Builder::new(GzEncoder::new(file, Compression::default()));
        for (name, bytes) in &self.files {
            let mut header = tar::Header::new_gnu();
            header.set_size(bytes.len() as u64);
            header.set_mode(0o600);
            header.set_mtime(now);
            archive.append_data(&mut header, format!("{top}/{name}"), &bytes[..]).map_err(failed)?;
        }
        let mut file = archive.into_inner().and_then(GzEncoder::finish).map_err(failed)?;
        file.flush().map_err(failed)
    }
}

async fn list(client: &Client, path: &str) -> Result<Vec<Value>, Failure> {
    let (mut all, mut after) = (Vec::new(), String::new());
    for _ in 0..MOST_PAGES {
        let (_, mut page) = client.rest(Method::GET, &format!("/v1/{path}{after}"), None).await?;
        all.extend(page["items"].as_array_mut().into_iter().flatten().map(Value::take));
        let Some(next) = page["next"].as_str() else { break };
        after = format!("?after={}", crate::cmd::object::escaped(next));
    }
    Ok(all)
}

/// Replaces texts that may hold a password.
fn hide(tree: &mut Value, hides: bool) {
    match tree {
        Value::String(text) if hides => HIDDEN.clone_into(text),
        Value::String(text) => *text = without_secrets(text),
        Value::Array(items) => items.iter_mut().for_each(|item| hide(item, hides)),
        Value::Object(fields) => {
            // A container's labels configure proxies, also with passwords.
            let is_container = fields.contains_key("image");
            for (name, value) in fields.iter_mut() {
                if let (false, "options", Value::Object(options)) = (hides, name.as_str(), &mut *value) {
                    // What is mounted, and where logs go, is what a helper asks first.
                    let tells = |name: &str| matches!(name, "type" | "device") || name.ends_with("-address");
                    options.iter_mut().for_each(|(name, value)| hide(value, !tells(name)));
                    continue;
                }
                hide(value, hides || HIDES.contains(&&**name) || (is_container && name == "labels"));
            }
        }
        Value::Number(_) | Value::Bool(_) | Value::Null => {}
    }
}

/// A text without what may be secret in addresses and options, which messages quote too, and
/// without the command lines and the output of checks and hooks.
fn without_secrets(text: &str) -> String {
    static SECRET: LazyLock<Regex> = LazyLock::new(|| {
        let addresses = r#"(?<host>https?://[^/\s"]+/)[^\s"]+|(?<query>/[^\s?]*\?)[^\s"]+"#;
        let said = r"(?<said>(?:probe|check) says: |hook failed: |hook wrote nothing: |ended with exit code [0-9]+: )[^\n]+";
        Regex::new(&format!("{addresses}|{said}")).expect("a pattern")
    });
    SECRET.replace_all(&without_passwords(text), format!("${{host}}${{query}}${{said}}{HIDDEN}")).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_check_or_a_hook_has_said_is_hidden() {
        for text in
            ["its readiness probe says: ping -ppa55", "the hook ended with exit code 2: + dump -ppa55"]
        {
            assert!(without_secrets(text).ends_with(": (hidden)"), "{text}");
        }
    }
}
