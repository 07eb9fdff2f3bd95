//! Pauses the containers that write to a volume, for the last pass of a backup.
//!
//! A process of its own (`orch-agent pause`) pauses and resumes them, so that they are resumed on
//! time also when the agent is killed or hangs. The agent hides this pause from its own health
//! tracking: a replica stays ready, and its clients only wait a moment.

use std::{
    collections::HashMap,
    io::{self, Write as _},
    process::Stdio,
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use agent_core::engine::EngineErrorKind;
use bollard::models::{
    ContainerInspectResponse, ContainerStateStatusEnum as Status, ContainerSummary,
    ContainerSummaryStateEnum as Listed, EventMessage,
};
use futures_util::{FutureExt as _, future::join_all};
use tokio::{
    io::AsyncReadExt as _,
    process::{ChildStdin, ChildStdout, Command},
    signal::unix::SignalKind,
    sync::{Barrier, oneshot},
    task::JoinHandle,
    time::{sleep, timeout},
};

use crate::engine::{
    Engine,
    error::{Doing, sorted},
};

/// The longest pause of a writer.
pub const MAX_PAUSE: Duration = Duration::from_secs(2);
/// The part of [`MAX_PAUSE`] that is left for the engine to resume a container.
const RESUME_TIME: Duration = Duration::from_millis(200);
/// Between two attempts to resume a container while the engine does not answer.
const RETRY: Duration = Duration::from_millis(500);
/// A pause is remembered for this long, for probes and engine events that end or arrive late.
const REMEMBERED: Duration = Duration::from_secs(3600);

/// For each container that a backup has paused, when it was resumed; `None` while it is paused.
#[derive(Debug, Default)]
pub(in crate::engine) struct Pauses(Mutex<HashMap<String, Option<SystemTime>>>);

impl Pauses {
    fn lock(&self) -> MutexGuard<'_, HashMap<String, Option<SystemTime>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn set(&self, containers: &[String], resumed: Option<SystemTime>) {
        let mut all = self.lock();
        all.retain(|_, resumed| resumed.is_none_or(|at| at.elapsed().is_ok_and(|age| age < REMEMBERED)));
        all.extend(containers.iter().map(|container| (container.clone(), resumed)));
    }
}

/// Containers that are paused until this is dropped, for [`MAX_PAUSE`] at most.
pub struct Paused {
    /// The process resumes them when its input closes.
    input: ChildStdin,
    output: ChildStdout,
    resumed: JoinHandle<()>,
}

impl Paused {
    /// Returns when the time is over.
    pub async fn expired(&mut self) {
        // The process writes one byte when the pause begins, and one when it ends.
        let _ = self.output.read_u8().await;
    }

    /// Ends the pause, and returns when all containers run again.
    pub async fn resume(self) {
        drop(self.input);
        let _ = self.resumed.await;
    }
}

impl Engine {
    /// The running containers that mount a volume writable. Containers that are already paused are
    /// left out, so that they stay paused.
    ///
    /// # Errors
    /// The engine cannot be asked.
    pub async fn writers_of_volume(&self, name: &str) -> Result<Vec<String>, String> {
        let writes = |container: &ContainerSummary| {
            let mut mounts = container.mounts.iter().flatten();
            container.state == Some(Listed::RUNNING)
                && mounts.any(|mount| mount.name.as_deref() == Some(name) && mount.rw != Some(false))
        };
        Ok(self.running_with(name).await?.into_iter().filter(writes).filter_map(|it| it.id).collect())
    }

    /// Pauses containers. One that cannot be paused keeps running, so the caller has to verify that
    /// nothing was written.
    ///
    /// # Errors
    /// The process cannot be started.
    pub async fn pause(&self, containers: Vec<String>) -> io::Result<Paused> {
        let mut command = Command::from(crate::host::program::command("pause"));
        command.arg("--engine").arg(&self.0.address).args(&containers);
        let mut process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let pipes = process.stdin.take().zip(process.stdout.take());
        let (input, mut output) = pipes.ok_or(io::ErrorKind::BrokenPipe)?;
        self.0.pauses.set(&containers, None);
        let engine = self.clone();
        // Spawned, because a cancelled backup drops the handle and this has to finish.
        let resumed = tokio::spawn(async move {
            if !process.wait().await.is_ok_and(|status| status.success()) {
                engine.resume(&containers).await;
            }
            engine.0.pauses.set(&containers, Some(SystemTime::now()));
        });
        output.read_u8().await?;
        Ok(Paused { input, output, resumed })
    }

    /// Resumes those of the containers that are paused, however long the engine is away.
    pub async fn resume(&self, containers: &[String]) {
        let resume = async |container: &String| {
            while let Err(error) = self.try_resume(container).await {
                if sorted(Doing::Use, &error).kind == EngineErrorKind::NotFound {
                    return;
                }
                sleep(RETRY).await;
            }
        };
        join_all(containers.iter().map(resume)).await;
    }

    async fn try_resume(&self, container: &str) -> Result<(), bollard::errors::Error> {
        let client = self.client().await?;
        let Err(error) = client.unpause_container(container).await else { return Ok(()) };
        // The engine has no status code of its own for a container that is not paused.
        let state = client.inspect_container(container, None).await?.state;
        if state.is_some_and(|state| state.paused == Some(true)) { Err(error) } else { Ok(()) }
    }

    /// Whether a backup has had the container paused at any time since `since`.
    pub fn was_paused_for_backup(&self, container: &str, since: SystemTime) -> bool {
        self.0.pauses.lock().get(container).is_some_and(|resumed| resumed.is_none_or(|at| since <= at))
    }

    /// Whether an event only tells of the beginning or end of a backup's pause.
    pub(in crate::engine) fn is_backup_pause_event(&self, event: &EventMessage) -> bool {
        let nanos = event.time_nano.and_then(|nanos| u64::try_from(nanos).ok());
        let at = nanos.map_or_else(SystemTime::now, |nanos| UNIX_EPOCH + Duration::from_nanos(nanos));
        let container = event.actor.as_ref().and_then(|actor| actor.id.as_deref());
        matches!(event.action.as_deref(), Some("pause" | "unpause"))
            && container.is_some_and(|container| self.was_paused_for_backup(container, at))
    }

    /// Shows a container that a backup had paused when it was inspected as running.
    pub(in crate::engine) fn hide_backup_pause(
        &self,
        inspected: &mut ContainerInspectResponse,
        asked: SystemTime,
    ) {
        if inspected.id.as_deref().is_some_and(|id| self.was_paused_for_backup(id, asked))
            && let Some(state) = inspected.state.as_mut().filter(|state| state.status == Some(Status::PAUSED))
        {
            state.status = Some(Status::RUNNING);
        }
    }
}

/// `orch-agent pause`: keeps containers paused until standard input closes or the time is over.
///
/// # Errors
/// Logging or signal handling cannot be set up; nothing was paused.
pub async fn run(address: &str, containers: &[String]) -> anyhow::Result<()> {
    telemetry::init(&telemetry::LogConfig::default())?;
    // A signal for all of the agent's processes must not end this one before the containers run again.
    let _ignored = [SignalKind::terminate(), SignalKind::hangup()].map(tokio::signal::unix::signal);
    let engine = &Engine::new(address);
    let (closed, is_closed) = oneshot::channel::<()>();
    // A read of tokio's standard input would delay the end of the process.
    std::thread::spawn(move || {
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        drop(closed);
    });
    // The agent may be gone, and the containers have to be resumed all the same.
    let signal = || drop(io::stdout().write_all(b"\n"));
    pause_until(engine, containers, async { drop(is_closed.await) }, signal).await;
    Ok(())
}

/// Calls `signal` when all containers are paused, and again before each is resumed.
async fn pause_until(
    engine: &Engine,
    containers: &[String],
    release: impl Future<Output = ()>,
    signal: impl Fn(),
) {
    let (release, all_paused) = (release.shared(), Barrier::new(containers.len()));
    // Each container has its own timer: a slow answer about one must not prolong the pause of another.
    let hold = async |container: &String| {
        if let Ok(client) = engine.client().await
            && let Err(error) = client.pause_container(container).await
        {
            tracing::warn!(container, %error, "cannot pause a container for a backup");
        }
        let held = async {
            if all_paused.wait().await.is_leader() {
                signal();
            }
            release.clone().await;
        };
        let _ = timeout(MAX_PAUSE - RESUME_TIME, held).await;
        signal();
        engine.resume(std::slice::from_ref(container)).await;
    };
    join_all(containers.iter().map(hold)).await;
}

#[cfg(test)]
mod tests {
    use std::{future, sync::mpsc};

    use serde_json::json;

    use super::*;
    use crate::engine::testing::scripted;

    #[tokio::test]
    async fn container_is_resumed_when_nobody_ends_the_pause_and_the_engine_fails_once() {
        let (call, calls) = mpsc::channel();
        let failures = Mutex::new(1);
        let engine = scripted(move |asked| {
            call.send(asked.split('?').next().unwrap().to_owned()).unwrap();
            match asked {
                "POST /containers/db/unpause" if std::mem::take(&mut *failures.lock().unwrap()) > 0 => {
                    (500, json!({ "message": "containerd does not answer" }))
                }
                _ => (200, json!({ "State": { "Paused": true } })),
            }
        });
        pause_until(&engine, &["db".into()], future::pending(), || ()).await;
        let posts: Vec<String> = calls.try_iter().filter(|call| call.starts_with("POST")).collect();
        assert_eq!(posts, ["pause", "unpause", "unpause"].map(|verb| format!("POST /containers/db/{verb}")));
    }

    #[tokio::test]
    async fn only_running_containers_with_a_writable_mount_are_writers() {
        let container = |id, state, rw| json!({ "Id": id, "State": state, "Mounts": [{ "Name": "data", "RW": rw }, { "Name": "logs", "RW": true }] });
        let listed = [("writer", "running", true), ("reader", "running", false), ("paused", "paused", true)];
        let engine = scripted(move |_| (200, listed.map(|(id, state, rw)| container(id, state, rw)).into()));
        assert_eq!(engine.writers_of_volume("data").await.unwrap(), ["writer"]);
    }
}
