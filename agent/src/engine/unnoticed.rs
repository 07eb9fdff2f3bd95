//! What an engine does not notice. A container that ends while containerd is away for long "runs"
//! until somebody stops it (`tests/upstream/docker-misses-an-end-without-containerd.sh`), and
//! Docker 20.10 checks none that has outlived its restart
//! (`tests/upstream/docker-live-restore-ends-health-checks.sh`).

use std::{path::PathBuf, time::Duration};

use agent_core::{
    engine::EngineCall,
    event::{Event, Part},
};
use bollard::models::ContainerInspectResponse;
use model::message;
use time::OffsetDateTime;
use tokio::{sync::mpsc, time::sleep};

use super::Engine;

/// Between two looks at a process, or at containerd.
const LOOK_EVERY: Duration = Duration::from_secs(5);
/// An engine on an overloaded machine has told of an end by then.
const NOTICED_WITHIN: Duration = Duration::from_secs(20);

/// Between two looks at the health checks of containers that ran before their engine was reached.
const CHECKS_EVERY: Duration = Duration::from_secs(30);
/// The engine's own interval of a health check, and its time limit.
const DEFAULT_CHECK: Duration = Duration::from_secs(30);

/// Whether a container's health check has not run for much longer than it should.
fn is_unchecked(container: &ContainerInspectResponse, now: OffsetDateTime) -> Option<bool> {
    let state = container.state.as_ref().filter(|state| state.running == Some(true))?;
    let check = container.config.as_ref()?.healthcheck.as_ref()?;
    let time = |nanos: Option<i64>| {
        nanos
            .and_then(|it| u64::try_from(it).ok())
            .filter(|it| *it > 0)
            .map_or(DEFAULT_CHECK, Duration::from_nanos)
    };
    let last = state.health.as_ref()?.log.iter().flatten().last().and_then(|check| check.end.as_deref());
    let last = super::view::moment(last.or(state.started_at.as_deref())?)?;
    Some(
        state.paused != Some(true)
            && now - last > (time(check.interval) + time(check.timeout)) * 2 + NOTICED_WITHIN,
    )
}

impl Engine {
    /// Reports as a problem of the node which of these containers are no longer checked, for as
    /// long as one of them runs.
    pub(super) async fn notice_unchecked(&self, mut containers: Vec<String>, events: &mpsc::Sender<Event>) {
        while !containers.is_empty() {
            sleep(CHECKS_EVERY).await;
            let Ok(client) = self.client().await else { continue };
            let mut unchecked = Vec::new();
            for container in std::mem::take(&mut containers) {
                let Ok(found) = client.inspect_container(&container, None).await else { continue };
                let Some(is_so) = is_unchecked(&found, OffsetDateTime::now_utc()) else { continue };
                unchecked.extend(found.name.filter(|_| is_so));
                containers.push(container);
            }
            let problem = |first: &String| {
                let (first, all) = (first.trim_start_matches('/'), unchecked.len());
                message!(HealthChecksStopped { container: first, all })
            };
            let problems = unchecked.first().map(problem).into_iter().collect();
            drop(events.send(Event::Problems { of: Part::Engine, problems }).await);
        }
    }

    /// Waits for the end of a container's process, and stops the container if the engine does not
    /// notice. It then counts as stopped from outside, which is wanted: its exit code may be a
    /// false 0. `None`: there was nothing to do, or this agent does not see the process.
    pub(super) async fn notice_end(self, container: String) -> Option<()> {
        let process = self.process_of(&container).await?;
        let place = PathBuf::from(format!("/proc/{process}"));
        // In another namespace of processes the number means another one.
        tokio::fs::read_to_string(place.join("cgroup")).await.ok()?.contains(&container).then_some(())?;
        // Not a pidfd: tokio's safe way to wait for one is deprecated.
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_check_is_missed_after_twice_its_time() {
        let after = |seconds: i64, running: bool| {
            let health = serde_json::json!({ "Log": [{ "End": "1970-01-02T00:00:00Z" }] });
            let config = serde_json::json!({ "Healthcheck": { "Interval": 10_000_000_000u64 } });
            let found =
                serde_json::json!({ "Config": config, "State": { "Running": running, "Health": health } });
            let now = OffsetDateTime::from_unix_timestamp(86_400 + seconds).unwrap();
            is_unchecked(&serde_json::from_value(found).unwrap(), now)
        };
        assert_eq!([after(100, true), after(101, true), after(101, false)], [Some(false), Some(true), None]);
    }
}
