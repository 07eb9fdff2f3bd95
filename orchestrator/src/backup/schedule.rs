//! Backups at an interval: whoever leads writes them into a directory, and removes the oldest.
//!
//! What is due follows from the names of the files that are there, so that a new leader with the same directory, on a share, goes on
//! where the last one was, and one with a directory of its own begins with a backup at once.

use std::{
    fs,
    io::{ErrorKind, Write as _},
    path::{Path, PathBuf},
    sync::{Arc, atomic::Ordering},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use anyhow::{Context as _, Result, bail, ensure};
use backup::file::NewFile;
use manager_core::Event;
use model::{
    cluster::backup::SealTo,
    id::ClusterId,
    request::{Request, Response},
};
use serde::Deserialize;
use tokio::{
    sync::mpsc,
    time::{sleep, timeout},
};
use tokio_stream::StreamExt as _;

use crate::{
    grpc::control::Control,
    http::Caller,
    inputs::{Class, Input},
};

/// How often the directory is looked at, and a backup that failed is tried again.
const LOOK: Duration = Duration::from_secs(60);
/// A share whose server is away never says so.
const ANSWERS_WITHIN: Duration = Duration::from_secs(120);
/// Backups more often than this would fill the audit.
const SHORTEST: Duration = Duration::from_secs(60);
const DAY: Duration = Duration::from_secs(24 * 3600);
/// Parts that wait for the disk.
const AHEAD: usize = 4;

/// Seconds after which an unfinished file is that of a manager that died.
const ABANDONED: u64 = 6 * 3600;
/// Follows the manager's name in its status.
const UNWRITTEN: &str = "cannot write the backup that is due";

/// `[backup]`
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Schedule {
    /// Where they go.
    pub directory: PathBuf,
    /// Who can open them: public keys of age.
    pub recipients: Vec<String>,
    /// Between two of them, such as `12h`; default a day.
    pub every: Option<String>,
    /// So many of the newest are kept; default 14.
    pub keep: Option<usize>,
}

impl Schedule {
    /// # Errors
    /// A value is none that can be used.
    pub fn check(&self) -> Result<()> {
        ensure!(self.directory.is_absolute(), "backup.directory: write the whole path");
        ensure!(!self.recipients.is_empty(), "backup.recipients: name a public key, from age-keygen");
        ::backup::check(&self.to()).context("backup.recipients")?;
        ensure!(self.keep != Some(0), "backup.keep: keep at least 1");
        let every = self.every()?;
        ensure!(every >= SHORTEST, "backup.every: a minute is the shortest interval");
        Ok(())
    }

    fn every(&self) -> Result<Duration> {
        let every = self.every.as_deref().map_or(Ok(DAY), declaration::units::duration);
        every.map_err(|why| anyhow::anyhow!("backup.every: {why}"))
    }

    fn to(&self) -> SealTo {
        SealTo::Recipients(self.recipients.clone())
    }
}

/// Writes backups for as long as it is polled, whenever this manager leads.
pub async fn run(control: Arc<Control>, cluster: ClusterId, schedule: Schedule) {
    control.context.has_backups.store(true, Ordering::Relaxed);
    let caller = Caller::manager(control.clone());
    let mut standing = control.context.shared.standing.clone();
    let tell = async |problem: Option<String>| {
        if let Some(problem) = &problem {
            tracing::error!(directory = %schedule.directory.display(), problem, "scheduled backups need a person");
        }
        let event = Event::BackupTried { problem };
        let _ = control.context.inputs.of(Class::Raft).send(Input::Core(event)).await;
    };
    tell(None).await;
    let mut must_prune = false;
    while standing.wait_for(|standing| standing.is_leader).await.is_ok() {
        // It is never given up: each new try would leave another thread waiting.
        let mut looking = std::pin::pin!(look(&caller, cluster, &schedule, &mut must_prune));
        let tried = loop {
            match timeout(ANSWERS_WITHIN, &mut looking).await {
                Ok(tried) => break tried,
                Err(_) => {
                    tell(Some(format!("{UNWRITTEN}: {} does not answer", schedule.directory.display())))
                        .await;
                }
            }
        };
        tell(tried.err().map(|error| explained(&error))).await;
        sleep(LOOK).await;
    }
}

/// The error, and what the unit has to do with it where it may.
fn explained(error: &anyhow::Error) -> String {
    let hint = match error.downcast_ref::<std::io::Error>().map(std::io::Error::kind) {
        Some(ErrorKind::ReadOnlyFilesystem) => {
            "; the manager's unit writes only to ReadWritePaths= that were there at its start"
        }
        Some(ErrorKind::NotFound | ErrorKind::PermissionDenied) => {
            "; it has to belong to the manager's user, whose unit hides /home, /root, /tmp and /var/tmp"
        }
        _ => "",
    };
    format!("{error:#}{hint}")
}

/// Writes a backup if one is due, and removes the oldest. An error follows the manager's name.
///
/// `must_prune` is set when the cluster hands out a backup, also one that then finds no room, and
/// stays until the oldest are gone. A rehearsal hands out none, and so removes none of the real
/// cluster's.
async fn look(caller: &Caller, cluster: ClusterId, schedule: &Schedule, must_prune: &mut bool) -> Result<()> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let written = write_due(caller, cluster, schedule, now, must_prune).await.context(UNWRITTEN);
    if !*must_prune {
        return written;
    }
    let (directory, keep) = (schedule.directory.clone(), schedule.keep.unwrap_or(14));
    let pruned = tokio::task::spawn_blocking(move || prune(&directory, cluster, keep, now)).await?;
    *must_prune = pruned.is_err();
    written.and(pruned.context("keeps old backups"))
}

async fn write_due(
    caller: &Caller,
    cluster: ClusterId,
    schedule: &Schedule,
    now: u64,
    has_begun: &mut bool,
) -> Result<()> {
    let newest = &caller.control().context.newest_backup;
    let directory = schedule.directory.clone();
    let found = tokio::task::spawn_blocking(move || list(&directory, cluster)).await??;
    // A clock that was ahead for a while must not end the backups.
    let last = found.iter().map(|(made, _)| *made).filter(|made| *made <= now).max().unwrap_or(0);
    newest.store(last, Ordering::Relaxed);
    if now < last + schedule.every()?.as_secs() {
        return Ok(());
    }
    let path = schedule.directory.join(name(cluster, now));
    write(caller, schedule.to(), path.clone(), has_begun).await?;
    newest.store(now, Ordering::Relaxed);
    tracing::info!(file = %path.display(), "a backup was written");
    Ok(())
}

/// The file is begun first: a directory that cannot be written costs no record in the audit.
/// `has_begun` is set when the first part comes.
async fn write(caller: &Caller, to: SealTo, path: PathBuf, has_begun: &mut bool) -> Result<()> {
    let (parts, mut queue) = mpsc::channel::<Option<bytes::Bytes>>(AHEAD);
    let (begun, beginning) = tokio::sync::oneshot::channel();
    let shown = path.display().to_string();
    let writing = tokio::task::spawn_blocking(move || -> std::io::Result<()> {
        let mut file = NewFile::create(&path)?;
        let _ = begun.send(());
        while let Some(part) = queue.blocking_recv() {
            match part {
                Some(part) => file.write_all(&part)?,
                None => return file.keep(),
            }
        }
        Err(std::io::Error::other("the backup broke off"))
    });
    let asked = async {
        // Not begun: the writer says why.
        if beginning.await.is_err() {
            return Ok(());
        }
        let mut answers = std::pin::pin!(caller.stream(&Request::Backup(to)).await?);
        while let Some(answer) = answers.next().await {
            match answer?.response {
                Response::Backup(part) => {
                    *has_begun = true;
                    parts.send(Some(part)).await.unwrap_or_default();
                }
                Response::BackupEnd(_) => {
                    parts.send(None).await.unwrap_or_default();
                    return Ok(());
                }
                _ => bail!("an unexpected answer"),
            }
        }
        bail!("the leader broke off")
    };
    let asked = asked.await;
    drop(parts);
    let written = writing.await?.with_context(|| format!("cannot write {shown}"));
    asked.and(written)
}

fn name(cluster: ClusterId, made: u64) -> String {
    format!("{}{}.age", prefix(cluster), time_text(made))
}

fn prefix(cluster: ClusterId) -> String {
    format!("orch-{cluster}-")
}

/// `2026-12-24T080000Z`, which sorts by time. `scp` and `rsync` take a name with a colon for a
/// host's.
pub(super) fn time_text(made: u64) -> String {
    declaration::units::time_text(model::time::ClusterTime(made * 1_000_000)).replace(':', "")
}

/// Reads that, also with the colons that earlier names have.
fn time_of(text: &str) -> Option<u64> {
    let text = text.replace(':', "");
    let whole = format!("{}:{}:{}", text.get(..13)?, text.get(13..15)?, text.get(15..)?);
    declaration::units::time(&whole).ok().map(|made| made.0 / 1_000_000)
}

/// The backups of this cluster, each with when it was made.
fn list(directory: &Path, cluster: ClusterId) -> Result<Vec<(u64, PathBuf)>> {
    dated(directory, &prefix(cluster), ".age")
}

/// The files whose names have a time between these texts.
pub(super) fn dated(directory: &Path, before: &str, after: &str) -> Result<Vec<(u64, PathBuf)>> {
    let entries = fs::read_dir(directory).with_context(|| format!("cannot read {}", directory.display()))?;
    let made = |path: &Path| time_of(path.file_name()?.to_str()?.strip_prefix(before)?.strip_suffix(after)?);
    Ok(entries.flatten().filter_map(|entry| Some((made(&entry.path())?, entry.path()))).collect())
}

/// What a clock that was ahead has dated after `now` takes no other backup's place.
fn prune(directory: &Path, cluster: ClusterId, keep: usize, now: u64) -> Result<()> {
    let mut found = list(directory, cluster)?;
    found.retain(|(made, _)| *made <= now);
    found.sort();
    found.truncate(found.len().saturating_sub(keep));
    let unfinished = dated(directory, &format!(".{}", prefix(cluster)), ".age.new")?;
    found.extend(unfinished.into_iter().filter(|(begun, _)| begun + ABANDONED < now));
    // One that cannot be removed stays the oldest: the others go, or the disk would fill up.
    let mut outcome = Ok(());
    for (_, path) in &found {
        let removed = fs::remove_file(path).with_context(|| format!("cannot remove {}", path.display()));
        outcome = outcome.and(removed);
    }
    outcome
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_backups_of_this_cluster_go_and_nothing_else() {
        let dir = tempfile::tempdir().expect("a directory");
        let touch = |name: &str| fs::write(dir.path().join(name), "").expect("written");
        let (own, other) = (ClusterId(7), ClusterId(8));
        [1, 2, 3, 4, 99].into_iter().for_each(|day| touch(&name(own, day * 86_400)));
        touch(&name(other, 86_400));
        touch("notes.txt");
        touch(&format!("orch-{own}-1970-01-01T12:00:00Z.age"));
        [1, 4].into_iter().for_each(|day| touch(&format!(".{}.new", name(own, day * 86_400))));
        assert!(!name(own, 1).contains(':'), "scp and rsync would take it for a host's");
        prune(dir.path(), own, 2, 4 * 86_400).expect("pruned");
        let mut left: Vec<u64> =
            list(dir.path(), own).expect("listed").iter().map(|(made, _)| *made).collect();
        left.sort();
        assert_eq!(left, [3 * 86_400, 4 * 86_400, 99 * 86_400]);
        assert_eq!(fs::read_dir(dir.path()).expect("read").count(), 6, "one is being written");
    }

    #[test]
    fn a_backup_that_cannot_be_removed_is_named_and_keeps_no_other() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = |made| dir.path().join(name(ClusterId(7), made));
        // Not even root can unlink it.
        fs::create_dir(path(1)).expect("made");
        [2, 3].into_iter().for_each(|made| fs::write(path(made), "").expect("written"));
        let error = prune(dir.path(), ClusterId(7), 1, 3).expect_err("the oldest stays");
        assert_eq!(error.to_string(), format!("cannot remove {}", path(1).display()));
        assert!(!path(2).exists() && path(3).exists());
    }

    #[test]
    fn a_schedule_names_what_is_wrong() {
        let check = |text: &str| toml::from_str::<Schedule>(text).map(|schedule| schedule.check());
        let wrong = |text: &str| format!("{:#}", check(text).expect("parses").expect_err("wrong"));
        assert!(wrong("directory = \"/b\"\nrecipients = []").contains("backup.recipients"));
        assert!(wrong("directory = \"/b\"\nrecipients = [\"age1x\"]").contains("age1x"));
        assert!(wrong("directory = \"b\"\nrecipients = []").contains("backup.directory"));
        assert!(check("directory = \"/b\"").is_err());
    }
}
