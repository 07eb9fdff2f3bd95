//! Snapshots that every manager keeps of its own state, without any configuration.
//!
//! They lie in `DIR/snapshots` and are encrypted with the key that opens the directory's keyring, so
//! they are exactly as well protected as the directory. They help after a damaged log or a mistake;
//! the loss of all managers' disks needs a backup on another machine.

use std::{
    collections::BTreeSet,
    fs::{self, DirBuilder, File},
    io::Read as _,
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use anyhow::{Context as _, Result, ensure};
use manager_core::LocalSnapshot;
use seal::DataKey;
use tokio::{
    sync::{mpsc, oneshot},
    task::spawn_blocking,
    time::sleep,
};
use zeroize::Zeroizing;

use super::schedule::{dated, time_text};
use crate::{
    dir::{DataDir, write_durably},
    entropy,
    inputs::Input,
    keyring::{self, KeyFile},
};

const DIRECTORY: &str = "snapshots";
const PREFIX: &str = "orch-";
const SUFFIX: &str = ".snapshot";
/// Begins the file. A nonce and the encrypted contents of a backup follow.
const MAGIC: &[u8; 16] = b"orch snapshot 1\n";
const NONCE_LEN: usize = 12;

const HOUR: u64 = 3600;
const DAY: u64 = 24 * HOUR;
/// The newest snapshots are kept, and the first one of each of the last days: ten files at most.
const KEEP_NEWEST: usize = 3;
const KEEP_DAYS: usize = 7;
/// Between two checks whether a snapshot is due.
const CHECK: Duration = Duration::from_secs(60);
/// The same while the manager has not received the cluster's state and keys yet.
const CHECK_SOON: Duration = Duration::from_secs(1);
/// A snapshot leaves at least this much room, and twice its own size, for the log.
const MIN_FREE: u64 = 256 << 20;

/// Writes a snapshot every hour, for as long as it is polled.
pub async fn run(dir: DataDir, keys: Arc<KeyFile>, core: mpsc::Sender<Input>) {
    let directory = dir.root().join(DIRECTORY);
    let mut has_failed = false;
    loop {
        let written = write_if_due(&directory, &keys, &core).await;
        if let Err(error) = &written
            && !has_failed
        {
            tracing::warn!(
                error = format!("{error:#}"),
                "cannot write a local snapshot; retrying every minute"
            );
        }
        has_failed = written.is_err();
        sleep(written.unwrap_or(CHECK)).await;
    }
}

/// Returns when to check again.
async fn write_if_due(directory: &Path, keys: &Arc<KeyFile>, core: &mpsc::Sender<Input>) -> Result<Duration> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let (directory, keys) = (directory.to_owned(), keys.clone());
    let listed = directory.clone();
    if spawn_blocking(move || list(&listed))
        .await?
        .iter()
        .any(|(made, _)| (*made..made + HOUR).contains(&now))
    {
        return Ok(CHECK);
    }
    let (answer, answered) = oneshot::channel();
    core.send(Input::LocalSnapshot { answer }).await.ok().context("the manager is stopping")?;
    let Some(snapshot) = answered.await? else { return Ok(CHECK_SOON) };
    spawn_blocking(move || write(&directory, &snapshot, keys.key(), now)).await??;
    Ok(CHECK)
}

fn write(directory: &Path, snapshot: &LocalSnapshot, key: &DataKey, now: u64) -> Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    let mut contents = Zeroizing::new(Vec::new());
    let state = manager_core::encode_state(&snapshot.state);
    ::backup::write_contents((&snapshot.view, &snapshot.keyring, &state), &mut *contents)?;
    let disk = rustix::fs::statvfs(directory)?;
    let needed = MIN_FREE + 3 * contents.len() as u64;
    let has_room = disk.f_blocks == 0 || disk.f_bavail.saturating_mul(disk.f_frsize) >= needed;
    ensure!(has_room, "the disk of {} has less than {} MiB free", directory.display(), needed >> 20);
    let path = directory.join(format!("{PREFIX}{}{SUFFIX}", time_text(now)));
    encrypt(&path, &contents, key)?;
    let unfinished = dated(directory, &format!(".{PREFIX}"), &format!("{SUFFIX}.new"))?;
    for old in surplus(list(directory), now).into_iter().chain(unfinished.into_iter().map(|(_, path)| path)) {
        fs::remove_file(&old).with_context(|| format!("cannot remove {}", old.display()))?;
    }
    Ok(())
}

fn list(directory: &Path) -> Vec<(u64, PathBuf)> {
    dated(directory, PREFIX, SUFFIX).unwrap_or_default()
}

/// The snapshots to remove. The one of `now` always stays, also after the clock was set back.
fn surplus(mut all: Vec<(u64, PathBuf)>, now: u64) -> Vec<PathBuf> {
    all.sort();
    let times: Vec<u64> = all.iter().map(|(made, _)| *made).collect();
    let daily = times.chunk_by(|one, next| one / DAY == next / DAY).map(|day| day[0]).rev().take(KEEP_DAYS);
    let newest = times.iter().copied().filter(|made| *made <= now).rev().take(KEEP_NEWEST);
    let kept: BTreeSet<u64> = daily.chain(newest).collect();
    all.into_iter().filter(|(made, _)| !kept.contains(made)).map(|(_, path)| path).collect()
}

fn encrypt(path: &Path, contents: &[u8], key: &DataKey) -> Result<()> {
    let nonce = entropy::bytes::<NONCE_LEN>()?;
    write_durably(path, &[&MAGIC[..], &nonce, &key.seal(nonce, MAGIC, contents)].concat(), 0o600)
}

fn decrypt(path: &Path, key: &DataKey) -> Result<Zeroizing<Vec<u8>>> {
    let bytes = fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
    let parts = bytes.strip_prefix(MAGIC).and_then(|rest| rest.split_first_chunk::<NONCE_LEN>());
    let contents = parts.and_then(|(nonce, sealed)| key.open(*nonce, MAGIC, sealed.to_vec()));
    contents.with_context(|| format!("snapshot {} is damaged, or is another manager's", path.display()))
}

/// Whether a file is a local snapshot and not a backup.
pub fn is_snapshot(path: &Path) -> bool {
    let mut magic = [0; MAGIC.len()];
    File::open(path).and_then(|mut file| file.read_exact(&mut magic)).is_ok() && magic == *MAGIC
}

/// The data directory whose keyring opens a snapshot: `named`, or else the one that it lies in.
///
/// # Errors
/// That directory has no keyring.
pub fn data_dir_of(path: &Path, named: Option<&Path>) -> Result<DataDir> {
    let path = path.canonicalize().with_context(|| format!("cannot open {}", path.display()))?;
    named.or_else(|| path.parent()?.parent()).map(DataDir::new).filter(keyring::exists).with_context(|| {
        format!(
            "snapshot {} opens only with the keyring of the manager that wrote it: name that manager's data \
             directory with --identity",
            path.display()
        )
    })
}

/// Reads a snapshot.
///
/// # Errors
/// It is damaged or another manager's.
pub fn open(path: &Path, keys: &KeyFile) -> Result<::backup::Backup> {
    Ok(::backup::read_contents(&decrypt(path, keys.key())?[..])?)
}

/// Encrypts the snapshots with a new key after the directory's lock was changed. One that cannot be
/// converted is removed, so that the former key opens nothing any more.
///
/// # Errors
/// Such a snapshot cannot be removed.
pub fn change_key(dir: &DataDir, old: &DataKey, new: &DataKey) -> Result<()> {
    for (_, path) in list(&dir.root().join(DIRECTORY)) {
        if decrypt(&path, old).and_then(|contents| encrypt(&path, &contents, new)).is_err() {
            fs::remove_file(&path).with_context(|| format!("cannot remove {}", path.display()))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_month_of_hourly_snapshots_leaves_the_last_three_and_one_for_each_of_seven_days() {
        let mut all = Vec::new();
        for now in (0..30 * 24).map(|hour| hour * HOUR) {
            all.push((now, PathBuf::from(now.to_string())));
            let removed = surplus(all.clone(), now);
            all.retain(|(_, path)| !removed.contains(path));
        }
        let hours: Vec<u64> = all.iter().map(|(made, _)| made / HOUR).collect();
        assert_eq!(hours, [552, 576, 600, 624, 648, 672, 696, 717, 718, 719]);
    }
}
