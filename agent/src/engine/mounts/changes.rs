//! Finds out whether a container has changed any file in its mounts.

use std::{
    fs::{self, Metadata},
    io,
    os::unix::fs::MetadataExt,
    path::PathBuf,
    time::{Duration, Instant},
};

use model::policy::places::clean;
use tokio::time::timeout;

use super::places::within;
use crate::engine::{Engine, view::moment};

/// The report of a failure waits for the answer. Mounts with too many files for this time count as changed.
const TIMEOUT: Duration = Duration::from_secs(5);

impl Engine {
    /// Whether a file at these paths of a container has changed since the container was created. True
    /// as well if that cannot be ruled out.
    pub async fn has_changed_data(&self, container: &str, paths: &[String]) -> bool {
        let Ok(Some((sources, since))) = timeout(TIMEOUT, self.sources(container, paths)).await else {
            return true;
        };
        let (deadline, places) = (Instant::now() + TIMEOUT, format!("{sources:?}"));
        let scanned = within(places, TIMEOUT, move || is_changed(sources, since, deadline)).await;
        !matches!(scanned, Ok(Ok(false)))
    }

    /// Where the mounts are on this node, and when the container was created, in nanoseconds since 1970.
    async fn sources(&self, container: &str, paths: &[String]) -> Option<(Vec<PathBuf>, i128)> {
        let client = self.client().await.ok()?;
        let inspected = client.inspect_container(container, None).await.ok()?;
        let mut sources = Vec::new();
        for mount in inspected.mounts.into_iter().flatten() {
            if !paths.contains(&clean(&mount.destination?)) {
                continue;
            }
            if let Some(name) = &mount.name {
                // Any other volume is mounted only while a container runs.
                let volume = client.inspect_volume(name).await.ok()?;
                (volume.driver == "local" && volume.options.is_empty()).then_some(())?;
            }
            sources.push(mount.source?.into());
        }
        Some((sources, moment(&inspected.created?)?.unix_timestamp_nanos()))
    }
}

fn is_changed(roots: Vec<PathBuf>, since: i128, deadline: Instant) -> io::Result<bool> {
    let mut directories = Vec::new();
    for root in roots {
        let metadata = fs::metadata(&root)?;
        if changed_at(&metadata) >= since {
            return Ok(true);
        }
        directories.extend(metadata.is_dir().then_some(root));
    }
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            let metadata = entry.metadata()?;
            if changed_at(&metadata) >= since || Instant::now() > deadline {
                return Ok(true);
            }
            directories.extend(metadata.is_dir().then(|| entry.path()));
        }
    }
    Ok(false)
}

/// Programs can set a file's mtime back, but not its ctime. A directory's ctime also changes when the
/// engine or an entrypoint sets its owner.
fn changed_at(metadata: &Metadata) -> i128 {
    let (seconds, nanoseconds) = match metadata.is_dir() {
        true => (metadata.mtime(), metadata.mtime_nsec()),
        false => (metadata.ctime(), metadata.ctime_nsec()),
    };
    i128::from(seconds) * 1_000_000_000 + i128::from(nanoseconds)
}
