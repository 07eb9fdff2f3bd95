//! The loop that maintains policy routing for as long as the agent runs.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::Isolated;
use crate::{engine::Engine, network::Networks};

/// The kernel puts a bridge's route back into the main table when the bridge comes up again.
const INTERVAL: Duration = Duration::from_secs(5);
/// Only for containers that others start or stop: the agent's own starts are reported at once.
const ENGINE_INTERVAL: Duration = Duration::from_secs(30);
/// An engine that hangs must not hold up repairs.
const ENGINE_TIMEOUT: Duration = Duration::from_secs(10);
/// Containers often start in batches, and one pass serves them all.
const MIN_PAUSE: Duration = Duration::from_millis(200);

impl Networks {
    /// Reconciles policy routing. Never returns.
    pub async fn keep_routing(self, engine: Engine) {
        if !rustix::process::geteuid().is_root() {
            return std::future::pending().await;
        }
        let routing = self.routing();
        let (mut ask_engine_at, mut last_error) = (Instant::now(), None);
        loop {
            if Instant::now() >= ask_engine_at
                && let Ok(Some(state)) = timeout(ENGINE_TIMEOUT, engine.routing_state()).await
            {
                routing.state.lock().await.engine = Some(state);
                ask_engine_at = Instant::now() + ENGINE_INTERVAL;
            }
            let error = routing.reconcile(Isolated::Separate).await.err();
            if error.is_some() && error != last_error {
                tracing::error!(
                    error,
                    "policy routing failed; container networks may hide machines of the site"
                );
            }
            last_error = error;
            sleep(MIN_PAUSE).await;
            if timeout(INTERVAL, routing.container_started.notified()).await.is_ok() {
                ask_engine_at = Instant::now();
            }
        }
    }
}
