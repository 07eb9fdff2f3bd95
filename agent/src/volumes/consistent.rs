//! A volume's files in a state that existed, for a backup without a hook.
//!
//! The volume is copied beside itself in passes. A pass during which no inode changed has copied
//! such a state; if there is none, the writers are paused for one more pass. Where the disk has no
//! room for the copy, the volume is read in place, and the snapshot counts only if nothing changed.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, Result, bail};
use tokio::{
    sync::Mutex,
    task::spawn_blocking,
    time::{Instant, sleep},
};

use super::{
    transfer::local::{Staging, Survey},
    volume::sync,
};
use crate::engine::{
    Engine,
    mounts::{hold::ForBackup, pause::MAX_PAUSE},
};

/// Passes before the pause. Each copies what was written during the one before.
const MAX_PASSES: usize = 4;
/// After a pass this short, another one would not shorten the pause.
const SHORT_PASS: Duration = Duration::from_millis(200);
/// File times come from a clock that ticks every 10 ms at worst. After this long, the writers' last
/// changes are dated before the pass.
const CLOCK_TICK: Duration = Duration::from_millis(20);
/// Between two attempts to get the staging directory, or an answer of the engine.
const RETRY: Duration = Duration::from_millis(250);
/// In the staging directory while containers are paused: their ids, one a line.
const PAUSED: &str = "paused";

/// What a backup reads.
pub enum Source {
    /// A copy, which is removed when this is dropped.
    Copy { path: PathBuf, _staging: Staging },
    /// The volume itself.
    InPlace { held: ForBackup, before: Survey },
}

impl Source {
    /// Prepares the backup of the volume `name` in `directory`.
    ///
    /// # Errors
    /// The volume changes too fast, or cannot be copied.
    pub async fn prepare(engine: &Engine, name: &str, directory: &Path) -> Result<Self, String> {
        let prepared = async {
            // It fails on a disk that is full, or that the agent's unit may not write to.
            if let Ok(staging) = lock(engine, directory).await
                && survey(directory).await?.can_be_copied_beside(directory)
            {
                copy(engine, name, &staging).await?;
                return Ok(Self::Copy { path: staging.finish()?, _staging: staging });
            }
            // A write to a mapped page changes the file's time only if that page was clean.
            sync(directory).await.map_err(anyhow::Error::msg)?;
            let held = engine.hold_for_backup(name, directory).await.map_err(anyhow::Error::msg)?;
            anyhow::Ok(Self::InPlace { held, before: survey(directory).await? })
        };
        prepared
            .await
            .map_err(|error| failure(name, &crate::exec::stream::with_unit_hint(format!("{error:#}"))))
    }

    /// The directory to back up. It has the name of the volume's own.
    pub fn path(&self) -> &Path {
        match self {
            Self::Copy { path, .. } => path,
            Self::InPlace { held, .. } => &held.path,
        }
    }

    /// Whether containers can change what is read, so that [`verify`](Self::verify) may fail.
    pub fn is_live(&self) -> bool {
        matches!(self, Self::InPlace { .. })
    }

    /// Checks, after everything was read, that it was a single state.
    ///
    /// # Errors
    /// The volume was read in place and has changed.
    pub async fn verify(&self, name: &str) -> Result<(), String> {
        let Self::InPlace { held, before } = self else { return Ok(()) };
        let after = survey(&held.path).await.map_err(|error| failure(name, &format!("{error:#}")))?;
        let why = "its files changed during the backup and cannot be copied first: the disk lacks room for a \
                   second copy or is not in ReadWritePaths=, or there are device files";
        if after.is_same_as(before) { Ok(()) } else { Err(failure(name, why)) }
    }
}

/// The advice comes before the cause, because the audit keeps only the beginning.
fn failure(volume: &str, cause: &str) -> String {
    format!("volume {volume} was not backed up; use --hook with a command that writes a dump. Cause: {cause}")
}

async fn survey(directory: &Path) -> Result<Survey> {
    let directory = directory.to_owned();
    spawn_blocking(move || Survey::of(&directory)).await?
}

/// Waits for a volume's staging directory and empties it.
async fn lock(engine: &Engine, directory: &Path) -> Result<Staging> {
    let staging = loop {
        match Staging::try_lock(directory)? {
            Some(staging) => break staging,
            None => sleep(RETRY).await,
        }
    };
    // Left only if the agent was killed together with the process that resumes them.
    let paused = fs::read_to_string(staging.root().join(PAUSED)).unwrap_or_default();
    engine.resume(&paused.lines().map(str::to_owned).collect::<Vec<_>>()).await;
    Ok(spawn_blocking(move || staging.clear().map(|()| staging)).await??)
}

async fn copy(engine: &Engine, name: &str, staging: &Staging) -> Result<()> {
    for _ in 0..MAX_PASSES {
        let began = Instant::now();
        if staging.pass(false).await? {
            return Ok(());
        }
        if began.elapsed() < SHORT_PASS {
            break;
        }
    }
    // Two volumes may have a writer in common, which one backup must not resume under the other.
    static ONE_PAUSE: Mutex<()> = Mutex::const_new(());
    let _turn = ONE_PAUSE.lock().await;
    let writers = engine.writers_of_volume(name).await.map_err(anyhow::Error::msg)?;
    let is_unchanged = match writers.is_empty() {
        true => staging.pass(true).await?,
        false => pass_while_paused(engine, writers, staging).await?,
    };
    anyhow::ensure!(is_unchanged, "a process that could not be paused is writing to it");
    Ok(())
}

async fn pass_while_paused(engine: &Engine, writers: Vec<String>, staging: &Staging) -> Result<bool> {
    let record = staging.root().join(PAUSED);
    fs::write(&record, writers.join("\n"))?;
    let mut paused = engine.pause(writers).await.context("its writers cannot be paused")?;
    let pass = async {
        sleep(CLOCK_TICK).await;
        staging.pass(true).await
    };
    let outcome = tokio::select! {
        biased;
        () = paused.expired() => None,
        outcome = pass => Some(outcome),
    };
    paused.resume().await;
    fs::remove_file(record)?;
    let Some(outcome) = outcome else {
        bail!(
            "its writers were paused for {} s, which was not enough to copy their changes",
            MAX_PAUSE.as_secs()
        );
    };
    outcome
}

/// Resumes the containers and removes the copies that the backups of a killed agent have left.
pub async fn clean_up_backups(engine: Engine) {
    let directories = loop {
        match engine.volume_mountpoints().await {
            Ok(directories) => break directories,
            Err(_) => sleep(RETRY * 4).await,
        }
    };
    for directory in directories.iter().filter(|directory| Staging::path_of(directory).exists()) {
        if let Err(error) = lock(&engine, directory).await {
            tracing::warn!(directory = %directory.display(), %error, "cannot remove the staging copy of a backup");
        }
    }
}
