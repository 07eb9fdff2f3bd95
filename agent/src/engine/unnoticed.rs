//! Containers whose end their engine has missed: one that ends while containerd is away for long
//! "runs" until somebody stops it (`findings/docker-misses-an-end-without-containerd.sh`).

use std::{path::PathBuf, time::Duration};

use agent_core::engine::EngineCall;
use tokio::time::sleep;

use super::Engine;

/// Between two looks at a process, or at containerd.
const LOOK_EVERY: Duration = Duration::from_secs(5);
/// An engine on an overloaded machine has told of an end by then.
const NOTICED_WITHIN: Duration = Duration::from_secs(20);

impl Engine {
    /// Waits for the end of a container's process, and stops the container if the engine does not
    /// notice. It then counts as stopped from outside, which is wanted: its exit code may be a false
    /// 0. `None`: there was nothing to do, or this agent does not see the process.
    pub(super) async fn notice_end(self, container: String) -> Option<()> {
        let process = self.process_of(&container).await?;
        let place = PathBuf::from(format!("/proc/{process}"));
        // In another namespace of processes the number means another one.
        tokio::fs::read_to_string(place.join("cgroup")).await.ok()?.contains(&container).then_some(())?;
        while place.exists() {
            sleep(LOOK_EVERY).await;
        }
        sleep(NOTICED_WITHIN).await;
        (self.process_of(&container).await? == process).then_some(())?;
        tracing::warn!(container, "the engine has missed the end of a container");
        while self.process_of(&container).await? == process {
            // After a stop that began without containerd, Docker 20.10 carried out no other.
            if self.reaches_containerd().await {
                drop(
                    self.call(EngineCall::Stop { container: container.clone(), grace: Some(Duration::ZERO) })
                        .await,
                );
            }
            sleep(LOOK_EVERY).await;
        }
        Some(())
    }

    async fn reaches_containerd(&self) -> bool {
        let version = async { self.client().await?.version().await }.await;
        version.is_ok_and(|version| version.components.iter().flatten().any(|part| part.name == "containerd"))
    }

    /// The first process of a container that runs, as the engine says.
    pub(super) async fn process_of(&self, container: &str) -> Option<i64> {
        let inspected = self.client().await.ok()?.inspect_container(container, None).await.ok()?;
        inspected.state?.pid.filter(|process| *process > 0)
    }
}
