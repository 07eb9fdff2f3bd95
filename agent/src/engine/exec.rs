//! Programs run inside a container.

use std::time::Duration;

use agent_core::engine::EngineError;
use bollard::{
    container::LogOutput,
    errors::Error as DockerError,
    exec::{CreateExecOptions, StartExecOptions, StartExecResults},
};
use futures_util::StreamExt;
use model::service::hook::LifecycleHook;
use tokio::{runtime::Handle, time::sleep};

use super::{
    Engine,
    error::{Doing, sorted},
    view,
};

/// Bytes of the output that are kept while it runs: the last ones. A JVM's threads are hundreds of
/// thousands.
pub(super) const MAX_OUTPUT: usize = 1 << 20;

/// For so long a program goes on that nobody waits for: a remedy may still help. Without an end,
/// those of a probe that hangs would fill the container's memory.
const OVERTIME: Duration = Duration::from_secs(20);

/// Ends a program, by its container and id, some time after this is dropped.
struct Abandoned(Option<(Engine, String, String)>);

impl Drop for Abandoned {
    fn drop(&mut self) {
        if let Some(((engine, container, id), runtime)) = self.0.take().zip(Handle::try_current().ok()) {
            runtime.spawn(async move {
                sleep(OVERTIME).await;
                let state = async { engine.client().await?.inspect_exec(&id).await };
                // What it has left in the background on purpose stays.
                if state.await.is_ok_and(|state| state.running == Some(true)) {
                    engine.end(&container, &id, false).await;
                }
            });
        }
    }
}

/// How a program ended.
#[derive(Debug)]
pub struct Executed {
    /// Its exit code.
    pub code: i64,
    /// The last line that it printed and that says something; may be empty.
    pub output: String,
}

impl Engine {
    /// Returns when the engine and its containerd have answered: for its version the engine asks
    /// that too, and for a ping it does not. It starts programs for it, so this is not cheap.
    ///
    /// # Errors
    /// The engine cannot be asked.
    pub async fn ping_runtime(&self) -> Result<(), EngineError> {
        let version = async { self.client().await?.version().await };
        version.await.map(drop).map_err(|error| sorted(Doing::Use, &error))
    }

    /// Runs a program in a container, as the container's user, and waits for its end. When the caller stops waiting, the program is
    /// ended [`OVERTIME`] later.
    ///
    /// # Errors
    /// The container does not run, or the engine cannot be asked. A program that is not there ends with 126 or 127.
    pub async fn execute(&self, container: &str, command: &[String]) -> Result<Executed, EngineError> {
        let mut printed = Vec::new();
        let code = self
            .run(
                container,
                &LifecycleHook { command: command.to_vec(), ..LifecycleHook::default() },
                false,
                &mut printed,
            )
            .await;
        let code = code.map_err(|error| sorted(Doing::Use, &error))?;
        let output = view::line(&String::from_utf8_lossy(&printed)).unwrap_or_default();
        Ok(Executed { code, output })
    }

    /// The same; `printed` has the end of what came until then, also when the caller stops waiting. Returns the exit code.
    /// `runs_on`: it is not ended then.
    pub(super) async fn run(
        &self,
        container: &str,
        program: &LifecycleHook,
        runs_on: bool,
        printed: &mut Vec<u8>,
    ) -> Result<i64, DockerError> {
        let client = self.client().await?;
        let options = CreateExecOptions {
            attach_stdout: Some(true),
            attach_stderr: Some(true),
            cmd: Some(program.command.clone()),
            user: program.user.clone(),
            working_dir: program.workdir.clone(),
            env: Some(program.env.iter().map(|(name, value)| format!("{name}={value}")).collect()),
            ..CreateExecOptions::default()
        };
        let id = client.create_exec(container, options).await?.id;
        let mut abandoned = Abandoned((!runs_on).then(|| (self.clone(), container.to_owned(), id.clone())));
        // Without options bollard would first ask the engine whether it has a terminal.
        let started = client.start_exec(&id, Some(StartExecOptions::default())).await?;
        if let StartExecResults::Attached { mut output, .. } = started {
            while let Some(piece) = output.next().await {
                let piece: LogOutput = piece?;
                printed.extend_from_slice(&piece.into_bytes());
                printed.drain(..printed.len().saturating_sub(MAX_OUTPUT));
            }
        }
        abandoned.0 = None;
        Ok(client.inspect_exec(&id).await?.exit_code.unwrap_or(-1))
    }
}
