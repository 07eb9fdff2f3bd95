//! Which call does what.

use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use signal_hook::low_level::signal_name;
use time::OffsetDateTime;

use super::container::{Container, Run};
use super::filter::Filters;
use super::http::{self, Call, Refusal, Reply};
use super::image::{IMAGES, Image};
use super::{API_VERSION, Engine, State, events, exec, fresh_id, health, logs, process, stamp};

/// Seconds that Docker gives a container to stop where nobody says more.
const GRACE_S: u64 = 10;

type Outcome = Result<Reply, Refusal>;

/// Carries out the one call of a connection. Who went away needs no answer.
pub fn serve(engine: &Arc<Engine>, stream: &UnixStream) {
    if let Some(call) = Call::read(stream) {
        drop(http::answer(stream, carry_out(engine, &call, stream)));
    }
}

fn carry_out(engine: &Arc<Engine>, call: &Call, stream: &UnixStream) -> Outcome {
    let found = |document| Ok(Reply::Json(200, document));
    let path: Vec<&str> = call.path.trim_matches('/').split('/').collect();
    match (call.method.as_str(), path.as_slice()) {
        ("GET" | "HEAD", ["_ping"]) => Ok(Reply::Done(200)),
        ("GET", ["version"]) => found(version()),
        ("GET", ["info"]) => found(info(engine)),
        ("GET", ["events"]) => {
            let mut wanted = events::Wanted::new(call);
            engine.pour(stream, |state| (state.events.read(&mut wanted), !call.param("until").is_empty()))
        }
        ("GET", ["images", "json"]) => found(IMAGES.iter().map(Image::inspect).collect()),
        ("GET", ["images", name @ .., "json"]) => found(Image::find(&name.join("/"))?.inspect()),
        ("POST", ["images", "create"]) => {
            let name = [call.param("fromImage"), call.param("tag")].join(":");
            found(json!({ "status": "built in", "id": Image::find(name.trim_end_matches(':'))?.name }))
        }
        ("GET", ["distribution", ..]) => {
            Err(Refusal(404, "manifest unknown: a preview asks no registry".into()))
        }
        ("GET", ["containers", "json"]) => found(list(engine, call)),
        ("POST", ["containers", "create"]) => create(engine, call),
        ("GET", ["containers", name, "json"]) => found(engine.lock().find(name)?.inspect()),
        ("GET", ["containers", name, "logs"]) => pour_logs(engine, name, call, stream),
        ("POST", ["containers", name, "start"]) => start(engine, name),
        ("POST", ["containers", name, "stop"]) => stop(engine, name, call),
        ("POST", ["containers", name, "kill"]) => engine.lock().kill(name, call.param("signal")),
        ("POST", ["containers", name, "wait"]) => {
            let id = engine.lock().find(name)?.id.clone();
            found(json!({ "StatusCode": engine.ended(&id, None) }))
        }
        ("DELETE", ["containers", name]) => remove(engine, name, call),
        ("POST", ["containers", name, "exec"]) => exec::create(engine, name, call),
        ("POST", ["exec", id, "start"]) => exec::start(engine, id, stream),
        ("GET", ["exec", id, "json"]) => exec::inspect(engine, id),
        ("GET", ["volumes"]) => found(json!({ "Volumes": [] })),
        ("GET", ["networks"]) => found(json!([])),
        // Where its containers find this machine.
        ("GET", ["networks", "bridge"]) => {
            found(json!({ "Name": "bridge", "IPAM": { "Config": [{ "Gateway": engine.subnet.at(1) }] } }))
        }
        ("GET" | "DELETE", [kind, name]) => Err(Refusal(404, format!("No such {kind}: {name}"))),
        (_, [kind, ..]) => Err(Refusal(
            501,
            format!("the preview engine does not do this with {kind}: that needs a Docker Engine"),
        )),
        (_, []) => Err(Refusal(404, "page not found".into())),
    }
}

fn version() -> Value {
    let version = concat!(env!("CARGO_PKG_VERSION"), "-preview");
    json!({
        "Platform": { "Name": "Orch preview engine" }, "Components": [{ "Name": "Engine", "Version": version }],
        "Version": version, "ApiVersion": API_VERSION, "MinAPIVersion": "1.24", "Os": "linux", "Arch": std::env::consts::ARCH,
    })
}

fn info(engine: &Engine) -> Value {
    let system = rustix::system::sysinfo();
    json!({
        "Name": engine.name, "ServerVersion": version()["Version"], "OperatingSystem": "Orch preview engine",
        "NCPU": std::thread::available_parallelism().map_or(1, usize::from),
        "MemTotal": u64::from(system.mem_unit) * system.totalram, "DockerRootDir": engine.dir,
        "SystemTime": stamp(OffsetDateTime::now_utc()), "Containers": engine.lock().containers.len(),
    })
}

fn list(engine: &Engine, call: &Call) -> Value {
    let filters = Filters::read(call.param("filters"));
    let wanted = |container: &&Container| {
        (call.flag("all") || container.runs())
            && filters.admits("name", |name| container.name.contains(name))
            && filters.admits_labels(&container.labels)
    };
    engine.lock().containers.values().filter(wanted).map(Container::summary).collect()
}

fn create(engine: &Engine, call: &Call) -> Outcome {
    let id = fresh_id();
    let name = Some(call.param("name")).filter(|name| !name.is_empty()).unwrap_or(&id[..12]);
    let mut container = Container::new(&id, name, call.body.clone())?;
    let warnings: Vec<&str> = container.warnings().into_iter().collect();
    engine.change(|state| {
        if let Some(other) = state.containers.values().find(|other| other.name == name) {
            let message = format!(
                "Conflict. The container name \"/{name}\" is already in use by container \"{}\".",
                other.id
            );
            return Err(Refusal(409, message));
        }
        let is_free = |address: &_| state.containers.values().all(|other| other.address != *address);
        let address = (2..255).map(|last| engine.subnet.at(last)).find(is_free);
        container.address = address.ok_or_else(|| Refusal(500, "all 253 addresses are taken".into()))?;
        container.directory = engine.dir.join(&id[..12]);
        std::fs::create_dir(&container.directory)?;
        state.containers.insert(id.clone(), container);
        state.tell(&id, "create", None);
        Ok(Reply::Json(201, json!({ "Id": id, "Warnings": warnings })))
    })
}

fn start(engine: &Arc<Engine>, name: &str) -> Outcome {
    let (id, pieces) = engine.change(|state| {
        let container = state.find(name)?;
        if !matches!(container.run, Run::Created) {
            return Err(Refusal(409, "the preview engine starts a container once".into()));
        }
        let id = container.id.clone();
        let command = process::inside(container, &container.command);
        let (mut process, pieces) = process::start(command.map_err(|problem| Refusal(400, problem))?)?;
        let (_lifeline, started) = (process.stdin.take(), OffsetDateTime::now_utc());
        container.run = Run::Running { process, _lifeline, started };
        state.tell(&id, "start", None);
        Ok((id, pieces))
    })?;
    let (watching, watched) = (Arc::clone(engine), id.clone());
    std::thread::spawn(move || health::watch(&watching, &watched));
    let engine = Arc::clone(engine);
    std::thread::spawn(move || {
        for (source, text) in pieces {
            engine.change(|state| {
                if let Some(container) = state.running(&id) {
                    container.output.push(source, text);
                }
            });
        }
        engine.change(|state| {
            let code = state.running(&id).map_or(-1, Container::end);
            state.tell(&id, "die", Some(("exitCode", code.to_string())));
        });
    });
    Ok(Reply::Done(204))
}

fn stop(engine: &Engine, name: &str, call: &Call) -> Outcome {
    let (id, grace) = {
        let mut state = engine.lock();
        let container = state.find(name)?;
        if !container.runs() {
            return Ok(Reply::Done(304));
        }
        let (id, declared) = (container.id.clone(), &container.declared);
        let grace = call.param("t").parse().ok().or(declared["StopTimeout"].as_u64()).unwrap_or(GRACE_S);
        let signal = declared["StopSignal"].as_str().unwrap_or("SIGTERM").to_owned();
        state.kill(&id, &signal)?;
        (id, Duration::from_secs(grace))
    };
    if engine.ended(&id, Some(grace)).is_none() {
        end(engine, &id);
    }
    Ok(Reply::Done(204))
}

fn remove(engine: &Engine, name: &str, call: &Call) -> Outcome {
    let (id, runs) = engine.lock().find(name).map(|container| (container.id.clone(), container.runs()))?;
    if runs && !call.flag("force") {
        let message = format!(
            "You cannot remove a running container {id}. Stop the container before attempting removal or force remove"
        );
        return Err(Refusal(409, message));
    }
    end(engine, &id);
    engine.change(|state| {
        std::fs::remove_dir_all(&state.find(&id)?.directory)?;
        state.tell(&id, "destroy", None);
        state.containers.remove(&id);
        state.execs.retain(|_, exec| exec.container != id);
        Ok(Reply::Done(204))
    })
}

/// Kills a container, if it runs, and waits for its end.
fn end(engine: &Engine, id: &str) {
    drop(engine.lock().kill(id, "SIGKILL"));
    engine.ended(id, None);
}

fn pour_logs(engine: &Engine, name: &str, call: &Call, stream: &UnixStream) -> Outcome {
    let id = engine.lock().find(name)?.id.clone();
    let mut wanted = logs::Wanted::new(call);
    engine.pour(stream, |state| {
        let container = state.containers.get(&id);
        let is_last = !call.flag("follow") || !container.is_some_and(Container::runs);
        (container.map(|container| container.output.read(&mut wanted)).unwrap_or_default(), is_last)
    })
}

impl State {
    /// Sends a signal to a container's process. Under the state's lock nobody has waited for it, so its id is no other's.
    fn kill(&mut self, name: &str, wanted: &str) -> Outcome {
        let container = self.find(name)?;
        let Run::Running { process, .. } = &container.run else {
            return Err(Refusal(409, format!("Container {} is not running", container.id)));
        };
        let signal = signal(wanted).ok_or_else(|| Refusal(400, format!("Invalid signal: {wanted}")))?;
        kill_process(Pid::from_child(process), signal)?;
        Ok(Reply::Done(204))
    }
}

/// `SIGTERM`, `TERM` or `15`; without a word the one that nobody can ignore.
fn signal(word: &str) -> Option<Signal> {
    let short = word.trim_start_matches("SIG");
    let is_named = |number: &i32| signal_name(*number).is_some_and(|name| &name[3..] == short);
    match word {
        "" => Some(Signal::KILL),
        _ => Signal::from_named_raw(word.parse().ok().or_else(|| (1..32).find(is_named))?),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signals_are_known_by_name_and_number() {
        assert_eq!(["SIGTERM", "TERM", "15"].map(signal), [Some(Signal::TERM); 3]);
        assert_eq!((signal("SIGNONE"), signal("")), (None, Some(Signal::KILL)));
    }
}
