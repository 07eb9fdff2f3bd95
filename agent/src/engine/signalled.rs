//! Which containers have had their stop signal, noted for the next agent.
//!
//! Each stop of the engine sends the signal anew, and to many workers a second one means "now": they
//! give up the job that they were finishing. The engine's events do not tell the next agent of the
//! first one, since it keeps only the last 256.

use std::{
    collections::HashMap,
    path::PathBuf,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use bollard::{Docker, query_parameters::EventsOptionsBuilder};
use futures_util::StreamExt as _;
use tokio::fs;

use super::Engine;

/// In the agent's directory: a file for each container, with the time of its start.
const DIRECTORY: &str = "signalled";
/// Most stops are over by then, and cost nothing more.
const SLOW: Duration = Duration::from_millis(500);
/// A note that is not read by then counts as none.
const READ_WITHIN: Duration = Duration::from_secs(2);

impl Engine {
    /// Notes the signal of a stop that begins now, once the engine has sent it. Never ends.
    pub(super) async fn note_signal(&self, client: &Docker, container: &str) {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let since = format!("{}.{:09}", since.as_secs(), since.subsec_nanos());
        tokio::time::sleep(SLOW).await;
        let filters = HashMap::from([("container", vec![container]), ("event", vec!["kill"])]);
        let options = EventsOptionsBuilder::new().filters(&filters).since(&since).build();
        if let Some(file) = self.note_of(container)
            && let Some(Ok(_)) = client.events(Some(options)).next().await
            && let Some(start) = start_of(client, container).await
        {
            let _ = fs::create_dir_all(file.with_file_name("")).await;
            if let Err(error) = fs::write(file, start).await {
                tracing::warn!(container, %error, "the next agent may send a second stop signal");
            }
        }
        std::future::pending().await
    }

    /// How long ago the present run of a container had its stop signal.
    pub(super) async fn signalled_before(&self, client: &Docker, container: &str) -> Option<Duration> {
        let file = self.note_of(container)?;
        // A disk that hangs must not hold up a stop.
        let noted = tokio::time::timeout(READ_WITHIN, fs::read_to_string(&file)).await.ok()?.ok()?;
        // Somebody may have started it again.
        start_of(client, container).await.filter(|start| *start == noted)?;
        Some(fs::metadata(file).await.ok()?.modified().ok()?.elapsed().unwrap_or_default())
    }

    /// The container is removed.
    pub(super) async fn forget_signal(&self, container: &str) {
        // Even the removal of a file that is not there waits for a frozen file system.
        if let Some(file) = self.note_of(container)
            && fs::try_exists(&file).await.unwrap_or(false)
        {
            let _ = fs::remove_file(file).await;
        }
    }

    fn note_of(&self, container: &str) -> Option<PathBuf> {
        Some(self.agent_directory()?.join(DIRECTORY).join(container))
    }
}

async fn start_of(client: &Docker, container: &str) -> Option<String> {
    client.inspect_container(container, None).await.ok()?.state?.started_at
}
