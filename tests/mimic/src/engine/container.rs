//! A container: what was declared, the process if it has one, and what the API shows of both.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::{Child, ChildStdin};

use serde_json::{Value, json};
use time::OffsetDateTime;

use super::health::Health;
use super::http::Refusal;
use super::image::Image;
use super::logs::Output;
use super::{process, stamp};

/// What a process among all others of this machine cannot have, by its place in the declaration.
const REFUSED: [(&str, &str); 10] = [
    ("/HostConfig/Mounts", "mounts, secrets or configs"),
    ("/HostConfig/Binds", "mounts"),
    ("/HostConfig/PortBindings", "ports of the host (publish them without mode=host)"),
    ("/HostConfig/Devices", "devices"),
    ("/HostConfig/CapAdd", "capabilities"),
    ("/HostConfig/Privileged", "privileges"),
    ("/HostConfig/PidMode", "view of the host's processes"),
    ("/HostConfig/IpcMode", "share of the host's memory"),
    ("/User", "user of their own"),
    ("/WorkingDir", "directory of their choice"),
];

/// Bounds that are shown and not enforced.
const LIMITS: [&str; 3] = ["/HostConfig/Memory", "/HostConfig/NanoCpus", "/HostConfig/Ulimits"];

/// One container.
#[derive(Debug)]
pub struct Container {
    pub id: String,
    pub name: String,
    pub image: &'static Image,
    /// What its server listens on.
    pub address: Ipv4Addr,
    /// Where its process runs.
    pub directory: PathBuf,
    pub labels: BTreeMap<String, String>,
    pub environment: BTreeMap<String, String>,
    /// Program and arguments.
    pub command: Vec<String>,
    /// The declaration as it came.
    pub declared: Value,
    pub created: OffsetDateTime,
    pub run: Run,
    pub output: Output,
    pub health: Option<Health>,
}

/// What its process does.
#[derive(Debug)]
pub enum Run {
    Created,
    /// It ends when `_lifeline` is closed.
    Running {
        process: Child,
        _lifeline: Option<ChildStdin>,
        started: OffsetDateTime,
    },
    Ended {
        code: i64,
        started: OffsetDateTime,
        finished: OffsetDateTime,
    },
}

impl Container {
    /// A container of this declaration, the body of `POST /containers/create`; everything else is set by the caller.
    ///
    /// # Errors
    /// The image is none of ours, or the declaration asks for what only a Docker Engine can give.
    pub fn new(id: &str, name: &str, declared: Value) -> Result<Container, Refusal> {
        let image = Image::find(declared["Image"].as_str().unwrap_or_default())?;
        let refused = REFUSED.iter().find(|(place, _)| is_set(&declared, place)).map(|(_, what)| *what);
        let network = declared["HostConfig"]["NetworkMode"].as_str().unwrap_or_default();
        let refused = refused.or((!["", "default", "bridge"].contains(&network)).then_some("networks"));
        let config = image.config();
        let variables = [words(&config["Env"]), words(&declared["Env"])].concat();
        let pairs = variables.iter().filter_map(|pair| pair.split_once('='));
        let environment: BTreeMap<String, String> =
            pairs.map(|(name, value)| (name.into(), value.into())).collect();
        // Nothing isolates the process, and these would have it load what they name.
        let links = environment.keys().any(|name| name.starts_with("LD_"));
        if let Some(what) = refused.or(links.then_some("variables of the linker")) {
            let message =
                format!("the preview engine gives containers no {what}: that needs a Docker Engine");
            return Err(Refusal(400, message));
        }
        // A program of its own gets none of the image's arguments.
        let defaults = if is_set(&declared, "/Entrypoint") { &Value::Null } else { &config };
        let part = |name| {
            if is_set(&declared, name) { words(&declared[&name[1..]]) } else { words(&defaults[&name[1..]]) }
        };
        let labels = declared["Labels"].as_object().into_iter().flatten();
        Ok(Container {
            id: id.to_owned(),
            name: name.to_owned(),
            image,
            address: Ipv4Addr::LOCALHOST,
            directory: PathBuf::new(),
            labels: labels
                .filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned())))
                .collect(),
            environment,
            command: [part("/Entrypoint"), part("/Cmd")].concat(),
            health: Health::new(&declared["Healthcheck"], &config["Healthcheck"]),
            declared,
            created: OffsetDateTime::now_utc(),
            run: Run::Created,
            output: Output::default(),
        })
    }

    /// What of the declaration is shown and nothing more.
    pub fn warnings(&self) -> Option<&'static str> {
        let limited = LIMITS.iter().any(|place| is_set(&self.declared, place));
        limited.then_some("the preview engine enforces no limits of memory, CPU or files")
    }

    /// The declared host name, else the short id.
    pub fn hostname(&self) -> &str {
        self.declared["Hostname"].as_str().filter(|name| !name.is_empty()).unwrap_or(&self.id[..12])
    }

    /// Whether its process runs.
    pub fn runs(&self) -> bool {
        matches!(self.run, Run::Running { .. })
    }

    /// Notes the end of its process; returns the exit code.
    pub fn end(&mut self) -> i64 {
        let Run::Running { process, started, .. } = &mut self.run else { return -1 };
        let (code, started) = (process.wait().map_or(-1, process::exit_code), *started);
        self.run = Run::Ended { code, started, finished: OffsetDateTime::now_utc() };
        code
    }

    /// Its image, by the name or id that it was created with.
    pub fn image_as_named(&self) -> &str {
        self.declared["Image"].as_str().unwrap_or_default()
    }

    /// Its row in a list.
    pub fn summary(&self) -> Value {
        let state = self.state();
        let health = state["Health"]["Status"].as_str().filter(|_| self.runs());
        json!({
            "Id": self.id, "Names": [format!("/{}", self.name)], "Image": self.image.name, "Labels": self.labels,
            "Command": self.command.join(" "), "Created": self.created.unix_timestamp(), "Ports": [],
            "State": state["Status"], "Status": health.or(state["Status"].as_str()),
        })
    }

    /// Everything about it.
    pub fn inspect(&self) -> Value {
        let mut config = self.declared.clone();
        let host = config["HostConfig"].take();
        config["Env"] = self.environment.iter().map(|(name, value)| format!("{name}={value}")).collect();
        // Without a process there is no address, as in Docker.
        let address = if self.runs() { self.address.to_string() } else { String::new() };
        json!({
            "Id": self.id, "Name": format!("/{}", self.name), "Created": stamp(self.created),
            "Image": self.image.id(), "State": self.state(), "Config": config, "HostConfig": host,
            "NetworkSettings": { "Networks": { "bridge": { "IPAddress": address } } },
        })
    }

    fn state(&self) -> Value {
        let (status, pid, code, started, finished) = match &self.run {
            Run::Created => ("created", 0, 0, None, None),
            Run::Running { process, started, .. } => ("running", process.id(), 0, Some(*started), None),
            Run::Ended { code, started, finished } => ("exited", 0, *code, Some(*started), Some(*finished)),
        };
        let time = |time: Option<OffsetDateTime>| time.map_or("0001-01-01T00:00:00Z".to_owned(), stamp);
        json!({
            "Status": status, "Running": self.runs(), "Pid": pid, "ExitCode": code, "OOMKilled": false,
            "StartedAt": time(started), "FinishedAt": time(finished),
            "Health": self.health.as_ref().map(Health::inspect),
        })
    }
}

/// Whether a declaration asks for anything at this place.
fn is_set(declared: &Value, place: &str) -> bool {
    let nothing = [json!(null), json!(false), json!(0), json!(""), json!([]), json!({})];
    declared.pointer(place).is_some_and(|value| !nothing.contains(value))
}

/// A list of words; empty where nothing is said.
pub fn words(list: &Value) -> Vec<String> {
    list.as_array().into_iter().flatten().filter_map(Value::as_str).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn new(mut declared: Value) -> Result<Container, Refusal> {
        declared["Image"] = "orch/mimic:1".into();
        Container::new("0123456789abcdef", "web", declared)
    }

    #[test]
    fn what_needs_isolation_is_refused_by_name_and_limits_are_only_reported() {
        let mounts = json!({ "HostConfig": { "Mounts": [{ "Target": "/data" }] } });
        assert!(new(mounts).unwrap_err().1.contains("mounts"));
        assert!(new(json!({ "HostConfig": { "NetworkMode": "host" } })).unwrap_err().1.contains("networks"));
        assert!(new(json!({ "Env": ["LD_PRELOAD=/tmp/x.so"] })).is_err());
        let plain =
            json!({ "User": "", "HostConfig": { "PidsLimit": 4096, "Privileged": false, "CapAdd": [] } });
        assert_eq!(new(plain).unwrap().warnings(), None);
        let limited = new(json!({ "HostConfig": { "Memory": 64 } })).unwrap();
        assert!(limited.warnings().is_some() && limited.inspect()["HostConfig"]["Memory"] == 64);
    }

    #[test]
    fn the_images_part_is_filled_in_and_overridden() {
        let container = new(json!({ "Env": ["A=b"] })).unwrap();
        assert_eq!(container.command, ["/mimic", "serve"]);
        assert_eq!(container.inspect()["Config"]["Env"], json!(["A=b", "MIMIC_VERSION=1"]));
        let own = new(json!({ "Cmd": ["work", "0", "0"], "Env": ["MIMIC_VERSION=7"] })).unwrap();
        assert_eq!((own.command.len(), own.environment["MIMIC_VERSION"].as_str()), (4, "7"));
        assert_eq!(new(json!({ "Entrypoint": ["/bin/ls"] })).unwrap().command, ["/bin/ls"]);
    }
}
