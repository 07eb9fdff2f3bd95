//! Snapshots of a volume's data and the way back.
//!
//! What is restored goes into a new volume first. When all of it is there, the two volumes' directories
//! change places in one step: a restore that fails or is given up has changed nothing, and what was there
//! before lies in the other volume, until somebody removes it.

use std::{
    os::fd::AsFd as _,
    path::{Path, PathBuf},
    process::Stdio,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use bytes::Bytes;
use model::{
    exec::{Frame, MAX_DATA, Program},
    id::{ClusterId, NodeId},
    volume::{BackedUp, DataOrder, DataTask, DataWork, LATEST, Restored, Snapshot, chosen, unfinished_of},
};
use serde::{Deserialize, Serialize};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    process::{Child, ChildStderr, ChildStdin, ChildStdout, Command},
    time::{Instant, interval_at, timeout},
};

use super::{
    consistent::Source,
    repositories::Repositories,
    restic::{Listed, Restic},
    volume::{aside, is_free, sync},
};
use crate::{
    engine::{Attached, Engine, Output, VerifierId, exchange},
    exec::stream::{Cut, ToClient},
};

/// Signs of life while restic says nothing, so that nobody takes it for forgotten.
const SIGN_EVERY: Duration = Duration::from_secs(30);
/// Beside a volume's directory, where no container sees it; it goes with the volume.
const RESTORING: &str = "restoring";
/// Letters of an id that people read.
const SHORT: usize = 8;
/// Bytes of a hook's complaint that are told.
const MAX_SAID: usize = 1_000;
/// A verification has ended by then. Its command may wait for a database that never comes.
const VERIFIED_WITHIN: Duration = Duration::from_secs(4 * 3600);
/// A repository that does not answer keeps nobody from hearing why the work failed.
const UNLOCKED_WITHIN: Duration = Duration::from_secs(20);

/// Work that may begin.
pub struct Ready {
    restic: Restic,
    volume: String,
    keep: u32,
    step: Step,
    verifier: Option<Verifier>,
}

/// How a backup is verified.
struct Verifier {
    id: VerifierId,
    command: String,
    /// The container that its own is made like.
    like: String,
}

enum Step {
    List(Listed),
    /// Of the directory; `None`: of what the hook writes.
    Backup(Option<PathBuf>),
    /// Into a new volume, which takes the place of the old one.
    Files {
        snapshot: String,
        /// Has the files until all are there, so that what a crash leaves is named for what it is.
        unfinished: String,
        /// Has the old files in the end.
        beside: String,
        /// Also when that has data or is in use.
        replace: bool,
        in_place: AtomicBool,
    },
    /// Into the hook.
    Dump {
        snapshot: String,
    },
}

/// A line of `restic backup --json`.
#[derive(Deserialize)]
#[serde(tag = "message_type", rename_all = "snake_case")]
enum Line {
    Status {
        #[serde(default)]
        percent_done: f64,
        #[serde(default)]
        bytes_done: u64,
    },
    Summary {
        snapshot_id: String,
        total_bytes_processed: u64,
        data_added: u64,
    },
    #[serde(other)]
    Other,
}

/// A backup that reads what a hook writes. The process is dropped first, and killed by that: had it seen the end of its input before, half a
/// dump would be a snapshot.
struct Fed {
    process: Child,
    input: ChildStdin,
    /// Keeps the input open when the agent is killed, until it has killed the process.
    guard: Child,
}

impl Fed {
    fn new(mut process: Child) -> std::io::Result<Self> {
        let (input, id) = process.stdin.take().zip(process.id()).ok_or(std::io::ErrorKind::BrokenPipe)?;
        Ok(Self { guard: kill_with_agent(id, input.as_fd().try_clone_to_owned()?.into())?, process, input })
    }

    /// Ends the input.
    async fn finish(mut self) -> Child {
        let _ = self.guard.kill().await;
        self.process
    }
}

/// Starts a process that kills process `id` when the agent dies, and keeps `open` open until then.
fn kill_with_agent(id: u32, open: Stdio) -> std::io::Result<Child> {
    // Nothing is ever written to it: it reads until the agent is gone.
    let mut guard = Command::new("sh");
    guard.args(["-c", r#"read -r _; kill -KILL "$0""#, &id.to_string()]);
    guard.stdin(Stdio::piped()).stdout(open).stderr(Stdio::null()).kill_on_drop(true).spawn()
}

/// The line that follows a hook's dump, and is no part of it. Nothing else tells a whole dump from
/// one whose end the engine has dropped (`tests/upstream/docker-exec-drops-the-end-of-output.sh`).
const END_OF_DUMP: &str = "orch: end of dump 5f0c1d7e9a3b4c62\n";

/// Why a command that was to read a dump has failed, although its exit code was 0.
const UNREAD: &str = "it ended without reading all of the dump";

/// A hook's program.
pub fn program(hook: &str, task: &DataTask) -> Program {
    match task {
        DataTask::Restore { .. } => reader(hook),
        _ => shell(&[r#"sh -c "$1" && echo "$2""#, "sh", hook, END_OF_DUMP.trim_end()], false),
    }
}

/// A command that fails if it leaves input unread. The buffers on the way take a small dump whole,
/// so only the container can tell.
fn reader(command: &str) -> Program {
    // It outlasts a hangup for as long as the command does: its end would close the input, and half a
    // dump would look whole.
    let script = r#"trap : HUP; sh -c "$1" || exit
[ "$({ head -c 1 | wc -c; } 2>/dev/null)" != 1 ] || { echo "$2" >&2; exit 1; }"#;
    shell(&[script, "sh", command, UNREAD], true)
}

/// `words`: a script and its arguments.
fn shell(words: &[&str], stdin: bool) -> Program {
    let command = ["sh", "-c"].iter().chain(words).map(|word| (*word).to_owned()).collect();
    Program { command, stdin, ..Program::default() }
}

/// Looks whether the work can be done, and changes no data. `container`: that of the task that it
/// is done in.
pub async fn prepare(
    engine: &Engine,
    cluster: ClusterId,
    work: &DataWork,
    container: Option<&str>,
) -> Result<Ready, Cut> {
    let DataOrder { volume, keep, verify, is_failover, copy, .. } = work.order.clone().unwrap_or_default();
    let verifier =
        |(command, like): (String, &str)| Verifier { id: VerifierId::new(), command, like: like.to_owned() };
    let verifier = verify.zip(container).map(verifier);
    let mut repositories = Repositories::of(work.order.as_ref().unwrap_or(&DataOrder::default()), cluster)?;
    if work.task == DataTask::List {
        // A node that lost its power in the middle of a backup has left its lock.
        repositories.unlock().await;
    }
    let step = match &work.task {
        DataTask::List => Step::List(repositories.snapshots().await?),
        DataTask::Backup if work.hook.is_some() => Step::Backup(None),
        DataTask::Backup => {
            let directory = engine.volume_directory(&volume).await?;
            let missing = || Cut::Over(format!("this node has no volume {volume}"));
            Step::Backup(Some(directory.ok_or_else(missing)?))
        }
        DataTask::Restore { snapshot, replace } => {
            let found = choose(repositories.snapshots().await?, snapshot, &volume, copy)?;
            let (id, snapshot) = (short(&found.id), found.id.clone());
            match (found.dump, work.hook.is_some()) {
                (true, false) => {
                    let message = format!(
                        "snapshot {id} is what a hook wrote: say with --hook which command reads it, such as --hook mariadb"
                    );
                    return Err(Cut::Over(message));
                }
                (false, true) => {
                    return Err(Cut::Over(format!("snapshot {id} has the volume's files: leave --hook out")));
                }
                (true, true) if !replace => {
                    return Err(Cut::Over(format!("the hook changes data in use: --confirm {volume}")));
                }
                (true, true) => Step::Dump { snapshot },
                (false, false) => {
                    if !replace {
                        is_free(engine, &volume).await?;
                    }
                    let (beside, replace) = (aside(&volume), *replace);
                    let unfinished = unfinished_of(&beside);
                    Step::Files { snapshot, unfinished, beside, replace, in_place: false.into() }
                }
            }
        }
        _ => return Err(Cut::Over("this is not done with snapshots".into())),
    };
    let restic = open(repositories, &step, is_failover).await?;
    Ok(Ready { restic, volume, keep, step, verifier })
}

/// The repository that a step works on, prepared for it.
async fn open(repositories: Repositories, step: &Step, is_failover: bool) -> Result<Restic, String> {
    match step {
        Step::List(_) => Ok(repositories.into_own()),
        Step::Backup(_) => {
            let mut restic = repositories.into_writable().await?;
            restic.follow_newest().await;
            Ok(restic)
        }
        Step::Files { snapshot, .. } | Step::Dump { snapshot } => {
            let mut restic = repositories.into_holder_of(snapshot);
            // A hook changes data as it reads; files take their place only when all are there, and
            // a failover fills a new volume.
            restic.lock_if_possible(matches!(step, Step::Dump { .. }) && !is_failover).await?;
            Ok(restic)
        }
    }
}

fn short(id: &str) -> &str {
    id.get(..SHORT).unwrap_or(id)
}

/// `copy`: the node whose snapshots count, of those that are of one copy among several.
fn choose(listed: Listed, wanted: &str, volume: &str, copy: Option<NodeId>) -> Result<Snapshot, Cut> {
    let Listed { snapshots: mut all, unreadable } = listed;
    if let Some(why) = unreadable.filter(|_| wanted == LATEST) {
        return Err(Cut::Over(format!(
            "a snapshot that may be the newest cannot be read; name another one with --snapshot ({why})"
        )));
    }
    let is_of_other = |snapshot: &Snapshot| snapshot.copy.is_some() && snapshot.copy != copy;
    if wanted == LATEST && chosen(&all, wanted).is_some_and(is_of_other) {
        all.retain(|snapshot| !is_of_other(snapshot));
        // One of the time of a single copy may be far older than what is meant.
        if chosen(&all, wanted).is_none_or(|own| own.copy.is_none()) {
            return Err(Cut::Over(format!(
                "the newest snapshot may be of another replica's copy; name one with --snapshot: orchctl volume snapshots {volume}"
            )));
        }
    }
    let which = match wanted {
        LATEST if all.iter().any(|snapshot| !snapshot.foreign) => {
            "but partial ones and those whose verification failed"
        }
        LATEST if !all.is_empty() => "but those of another cluster; name one with --snapshot",
        _ => wanted,
    };
    let missing =
        || Cut::Over(format!("volume {volume} has no snapshot {which}: orchctl volume snapshots {volume}"));
    chosen(&all, wanted).cloned().ok_or_else(missing)
}

/// Does it. `hook`: what runs in the container for it.
pub async fn work(
    engine: &Engine,
    ready: &Ready,
    hook: Option<&mut Attached>,
    to: ToClient<'_>,
) -> Result<i64, Cut> {
    let Ready { restic, volume, keep, step, verifier } = ready;
    match (step, hook) {
        (Step::List(Listed { snapshots, unreadable }), _) => {
            if let Some(why) = unreadable {
                tell(&to, &format!("warning: snapshots may be missing here: {why}")).await?;
            }
            answer(&to, snapshots).await
        }
        (Step::Backup(directory), hook) => {
            restic.unlock().await?;
            let to_verify = verifier.is_some();
            let mut made = match (directory, hook) {
                (Some(directory), _) => back_up_files(engine, ready, directory, &to).await?,
                (None, Some(hook)) => {
                    let process = restic.back_up(volume, None, to_verify);
                    BackedUp { dump: true, ..back_up_output(engine, restic, process, hook, &to).await? }
                }
                (None, None) => return Err(Cut::Over("there is no hook to read from".into())),
            };
            if let Some(verifier) = verifier {
                made = verify(engine, ready, verifier, made, &to).await?;
            }
            if to_verify {
                made.snapshot = patiently(&to, restic.mark(&made.snapshot, true)).await??;
            }
            if *keep > 0 {
                remove_older(ready, &to).await?;
            }
            answer(&to, &made).await
        }
        (Step::Files { snapshot, unfinished, beside, replace, in_place }, _) => {
            // Not in the volume's own directory: a team may mount that, and restic would follow a
            // link that takes a directory's place meanwhile.
            let own = engine.make_volume(unfinished).await?;
            let below = own.with_file_name(RESTORING);
            let new = below.join(place(&own)?.1);
            patiently(&to, restic.restore(snapshot, &below)).await??;
            // Restic syncs nothing.
            patiently(&to, sync(&new)).await??;
            let place = engine.make_volume(beside).await?;
            // A service may have been started meanwhile.
            if !replace {
                is_free(engine, volume).await?;
            }
            let old = engine.make_volume(volume).await?;
            let failed =
                |error| Cut::Over(format!("the restored files could not take the volume's place: {error}"));
            exchange(&new, &place).and_then(|()| exchange(&place, &old)).map_err(failed)?;
            in_place.store(true, Ordering::Relaxed);
            // Whoever gives up now must not leave them with what is no longer the volume's.
            let (own, name) = (engine.clone(), volume.clone());
            let restarting = tokio::spawn(async move { own.restart_users(&name).await });
            // Left by an agent that ends now, it would say that nothing was replaced.
            let _ = engine.remove_volume(unfinished).await;
            let stopped = patiently(&to, restarting).await?.map_err(|error| error.to_string()).flatten();
            sync(&old).await?;
            let restarted = stopped.map_err(|why| {
                format!("the files are restored, but a container may go on with the former ones, in {beside}, until it is restarted: {why}")
            })?;
            let had_files = !place.read_dir().is_ok_and(|mut files| files.next().is_none());
            let former = had_files.then(|| beside.clone());
            if !had_files {
                let _ = engine.remove_volume(beside).await;
            }
            answer(&to, &Restored { snapshot: snapshot.clone(), former, restarted }).await
        }
        (Step::Dump { snapshot }, Some(hook)) => {
            let process = restic.dump(snapshot, volume)?;
            patiently(&to, feed(engine, restic, process, hook))
                .await?
                .map_err(|why| of_hook(&format!("{why}; a part of the dump may have been applied")))?;
            answer(&to, &Restored { snapshot: snapshot.clone(), former: None, restarted: 0 }).await
        }
        (Step::Dump { .. }, None) => Err(Cut::Over("there is no hook that reads".into())),
    }
}

/// Removes the snapshots that a new one makes surplus, or says why they stay.
///
/// # Errors
/// The repository lacks data, maybe of the new one.
async fn remove_older(ready: &Ready, to: &ToClient<'_>) -> Result<(), Cut> {
    let Ready { restic, volume, keep, .. } = ready;
    let removed = match patiently(to, restic.is_complete()).await? {
        Ok(true) => patiently(to, restic.keep(*keep)).await?,
        Ok(false) => {
            // The new one stays the latest: the damage may be another volume's, and a restore that
            // fails is better than one of old data.
            return Err(Cut::Over(
                "the repository lacks data that snapshots need, maybe the new one; none was removed. `restic \
                 check` says which, and how to repair it"
                    .into(),
            ));
        }
        Err(why) => Err(why),
    };
    let Err(why) = removed else { return Ok(()) };
    // Nobody listens to a scheduled backup.
    tracing::warn!(volume, reason = why, "older data still takes room");
    let _ = timeout(UNLOCKED_WITHIN, restic.unlock()).await;
    tell(to, &format!("older data still takes room in the repository: {why}")).await
}

/// Removes what a restore has left that did not come to its end, and what a backup was verified in.
/// `has_failed`: restic may have been killed.
pub async fn clean_up(engine: &Engine, ready: &Ready, has_failed: bool) {
    if let Some(verifier) = &ready.verifier {
        engine.end_verifier(&verifier.id).await;
    }
    if let Step::Files { unfinished, beside, in_place, .. } = &ready.step {
        let beside = (!in_place.load(Ordering::Relaxed)).then_some(beside);
        for volume in beside.into_iter().chain([unfinished]) {
            if let Err(reason) = engine.remove_volume(volume).await {
                tracing::warn!(volume, reason, "what was restored of a volume is left over");
            }
        }
    }
    // Only this node sees that the holder of the lock is dead; others would wait for half an hour.
    if has_failed && let Ok(Err(reason)) = timeout(UNLOCKED_WITHIN, ready.restic.unlock()).await {
        tracing::debug!(volume = ready.volume, reason, "a lock may be left in the repository");
    }
}

/// Restores a snapshot into a container of its own and runs the command there. A snapshot for which
/// that fails is kept, but does not take the place of older ones.
async fn verify(
    engine: &Engine,
    Ready { restic, volume, .. }: &Ready,
    verifier: &Verifier,
    made: BackedUp,
    to: &ToClient<'_>,
) -> Result<BackedUp, Cut> {
    tell(to, "the snapshot is there, and is verified in a container of its own").await?;
    let snapshot = &made.snapshot;
    let verifying = async {
        let own = engine.make_verifier(&verifier.id, &verifier.like, volume, !made.dump).await?;
        if !made.dump {
            has_room(&own.directory, made.bytes)?;
            restic.restore(snapshot, own.directory.parent().unwrap_or(&own.directory)).await?;
        }
        engine.start_verifier(&own).await?;
        let program = if made.dump { reader(&verifier.command) } else { shell(&[&verifier.command], false) };
        let mut asked = engine.attach(&own.container, &program).await?;
        if made.dump {
            return feed(engine, restic, restic.dump(snapshot, volume)?, &mut asked).await;
        }
        listen(engine, &asked.id, &mut asked.output).await
    };
    let verified = patiently(to, timeout(VERIFIED_WITHIN, verifying)).await?;
    let verified =
        verified.unwrap_or_else(|_| Err(format!("it took more than {} h", VERIFIED_WITHIN.as_secs() / 3600)));
    // Before the repository is asked again, which may take long.
    engine.end_verifier(&verifier.id).await;
    match verified {
        Ok(said) => Ok(BackedUp { verified: Some(said), ..made }),
        Err(why) => {
            let left = patiently(to, restic.forget_unverified()).await?;
            left.unwrap_or_else(|reason| tracing::warn!(volume, reason, "older snapshots are still there"));
            let id = short(snapshot);
            Err(Cut::Over(format!("snapshot {id} was made, but its verification failed: {why}")))
        }
    }
}

/// Nobody watches a verification, and a full disk would stop every service on it. Holes of files
/// come back as zeros.
fn has_room(directory: &Path, bytes: u64) -> Result<(), String> {
    let Ok(disk) = rustix::fs::statvfs(directory) else { return Ok(()) };
    let free = disk.f_bavail.saturating_mul(disk.f_frsize);
    if disk.f_blocks == 0 || bytes < free {
        return Ok(());
    }
    Err(format!(
        "its files take {} MB, and the engine's disk has {} MB free",
        bytes / 1_000_000,
        free / 1_000_000
    ))
}

/// A volume's directory as restic is to have it: with its name, so that its own owner and rights
/// are kept too.
fn place(directory: &Path) -> Result<(&Path, &str), Cut> {
    let place = directory.parent().zip(directory.file_name().and_then(|name| name.to_str()));
    place.ok_or_else(|| Cut::Over("the volume has no directory".into()))
}

/// Backs up a volume's files in a state that existed, or leaves no snapshot.
async fn back_up_files(
    engine: &Engine,
    Ready { restic, volume, verifier, .. }: &Ready,
    directory: &Path,
    to: &ToClient<'_>,
) -> Result<BackedUp, Cut> {
    let source = patiently(to, Source::prepare(engine, volume, directory)).await??;
    // A snapshot of live files counts as unverified until they are known to have stayed the same.
    let is_provisional = verifier.is_some() || source.is_live();
    let mut process = restic.back_up(volume, Some(place(source.path())?), is_provisional)?;
    // The next agent removes the copy, and a restic that read on would leave files out.
    let guard = process.id().map(|id| kill_with_agent(id, Stdio::null())).transpose();
    let guard = guard.map_err(|error| Cut::Over(format!("restic cannot be supervised: {error}")))?;
    let heard = follow(process.stdout.take(), process.stderr.take(), to).await?;
    if let Some(mut guard) = guard {
        let _ = guard.kill().await;
    }
    if let Err(why) = patiently(to, source.verify(volume)).await? {
        let _ = process.wait().await;
        if let Some(made) = &heard.0
            && let Err(reason) = patiently(to, restic.forget(&made.snapshot)).await?
        {
            tracing::warn!(volume, reason, "an inconsistent snapshot stays, marked as unverified");
        }
        return Err(Cut::Over(why));
    }
    let mut made = end(restic, process, heard, to).await?;
    if source.is_live() && verifier.is_none() {
        made.snapshot = patiently(to, restic.mark(&made.snapshot, false)).await??;
    }
    Ok(made)
}

async fn back_up_output(
    engine: &Engine,
    restic: &Restic,
    process: Result<Child, String>,
    hook: &mut Attached,
    to: &ToClient<'_>,
) -> Result<BackedUp, Cut> {
    let mut process = process?;
    let (stdout, stderr) = (process.stdout.take(), process.stderr.take());
    let mut fed = Fed::new(process).map_err(|error| Cut::Over(format!("restic cannot be fed: {error}")))?;
    let Attached { id, output, .. } = hook;
    let feeding = async move {
        let (mut said, mut last, mut some) = (Vec::new(), Vec::new(), false);
        while let Ok(Some((stderr, bytes))) = output.next().await {
            if stderr {
                remember(&mut said, &bytes);
                continue;
            }
            last.extend_from_slice(&bytes);
            let dump = last.len().saturating_sub(END_OF_DUMP.len());
            some |= dump > 0;
            if fed.input.write_all(&last[..dump]).await.is_err() {
                // Restic has ended, and says why.
                return Ok(fed.finish().await);
            }
            last.drain(..dump);
        }
        let code = engine.exit_code(id).await?;
        if code != 0 || !some {
            let how =
                if code == 0 { "wrote nothing".to_owned() } else { format!("ended with exit code {code}") };
            return Err(Cut::Over(format!("nothing was backed up: the hook {how}{}", line(&said))));
        }
        if last != END_OF_DUMP.as_bytes() {
            let why = "the engine has dropped the end of the dump, or a program of the hook wrote on after it had \
                       ended: end a hook that uses & with wait";
            return Err(Cut::Over(format!("nothing was backed up: {why}")));
        }
        // A pipe ends as its last program does, so this may be all that tells of a failed dump.
        if !said.trim_ascii().is_empty() {
            tell(to, &format!("the hook has ended well, and said{}", line(&said))).await?;
        }
        Ok(fed.finish().await)
    };
    let (process, heard) = tokio::try_join!(feeding, follow(stdout, stderr, to))?;
    end(restic, process, heard, to).await
}

/// Reads what a backup says to its end: what it has made, and what it complained of.
async fn follow(
    stdout: Option<ChildStdout>,
    stderr: Option<ChildStderr>,
    to: &ToClient<'_>,
) -> Result<(Option<BackedUp>, Vec<u8>), Cut> {
    let (Some(stdout), Some(mut stderr)) = (stdout, stderr) else { return Ok((None, Vec::new())) };
    let reading = async {
        let (mut lines, mut made) = (BufReader::new(stdout).lines(), None);
        while let Ok(Some(line)) = lines.next_line().await {
            match serde_json::from_str(&line) {
                Ok(Line::Status { percent_done, bytes_done }) if bytes_done > 0 => {
                    let percent = (percent_done * 100.0).floor();
                    let share = if percent > 0.0 { format!(", {percent} %") } else { String::new() };
                    tell(to, &format!("{} MB{share}", bytes_done / 1_000_000)).await?;
                }
                Ok(Line::Summary { snapshot_id, total_bytes_processed, data_added }) => {
                    let (bytes, added) = (total_bytes_processed, data_added);
                    made =
                        Some(BackedUp { snapshot: snapshot_id, bytes, added, dump: false, verified: None });
                }
                _ => {}
            }
        }
        Ok::<_, Cut>(made)
    };
    let mut complaint = Vec::new();
    let (made, _) = tokio::join!(reading, stderr.read_to_end(&mut complaint));
    Ok((made?, complaint))
}

async fn end(
    restic: &Restic,
    mut process: Child,
    heard: (Option<BackedUp>, Vec<u8>),
    to: &ToClient<'_>,
) -> Result<BackedUp, Cut> {
    let status = process.wait().await.map_err(|error| Cut::Over(error.to_string()))?;
    match heard {
        (Some(made), _) if status.success() => Ok(made),
        (Some(made), said) => {
            let why = restic.failure(&said);
            // Else it would be the one that is restored, and take the place of a whole one.
            let unmarked = patiently(to, restic.unverified(&made.snapshot)).await?.err();
            let unmarked =
                unmarked.map(|why| format!("; and it could not be marked so: {why}")).unwrap_or_default();
            Err(Cut::Over(format!(
                "the snapshot is not whole: some files could not be read: {why}{unmarked}"
            )))
        }
        (None, said) => Err(Cut::Over(restic.failure(&said))),
    }
}

/// Has a program read a snapshot. Returns the end of what it wrote. Its input ends only when it has
/// had all.
async fn feed(
    engine: &Engine,
    restic: &Restic,
    mut process: Child,
    program: &mut Attached,
) -> Result<String, String> {
    let Attached { id, output, input, awaits_input } = program;
    let pipes = process.stdout.take().zip(process.stderr.take());
    let (mut stdout, mut stderr) = pipes.ok_or("restic writes nothing")?;
    // Restic stands still when nobody reads what it says of its retries.
    let said = tokio::spawn(async move {
        let (mut said, mut piece) = (Vec::new(), [0; 4096]);
        while let Ok(length @ 1..) = stderr.read(&mut piece).await {
            said.extend_from_slice(&piece[..length]);
            said.drain(..said.len().saturating_sub(64 * MAX_SAID));
        }
        said
    });
    let writing = async {
        if tokio::io::copy(&mut stdout, input).await.is_err() {
            // It has ended, and its exit code says how.
            return Ok(false);
        }
        let status = process.wait().await.map_err(|error| error.to_string())?;
        if !status.success() {
            let said = said.await.unwrap_or_default();
            return Err(format!("it has read a part only: {}", restic.failure(&said)));
        }
        *awaits_input = false;
        let _ = input.shutdown().await;
        Ok(true)
    };
    match tokio::try_join!(writing, listen(engine, id, output)) {
        Ok((true, said)) => Ok(said),
        Err(why) if !why.ends_with(UNREAD) => Err(why),
        _ => Err(UNREAD.to_owned()),
    }
}

/// Waits for a program's end. Returns the end of what it wrote.
async fn listen(engine: &Engine, id: &str, output: &mut Output) -> Result<String, String> {
    let (mut said, mut complaint) = (Vec::new(), Vec::new());
    while let Ok(Some((stderr, bytes))) = output.next().await {
        remember(if stderr { &mut complaint } else { &mut said }, &bytes);
    }
    match engine.exit_code(id).await? {
        0 => Ok(String::from_utf8_lossy(&said).trim().to_owned()),
        code => {
            let said = if complaint.is_empty() { said } else { complaint };
            Err(format!("it ended with exit code {code}{}", line(&said)))
        }
    }
}

fn of_hook(why: &str) -> Cut {
    Cut::Over(format!("the hook failed: {why}"))
}

fn remember(said: &mut Vec<u8>, bytes: &[u8]) {
    said.extend_from_slice(bytes);
    said.drain(..said.len().saturating_sub(MAX_SAID));
}

fn line(said: &[u8]) -> String {
    let said = String::from_utf8_lossy(said).trim().replace('\n', "; ");
    if said.is_empty() { said } else { format!(": {said}") }
}

/// Does something that is silent, and says meanwhile that it goes on.
async fn patiently<T>(to: &ToClient<'_>, work: impl Future<Output = T>) -> Result<T, Cut> {
    let began = Instant::now();
    let mut signs = interval_at(began + SIGN_EVERY, SIGN_EVERY);
    let mut work = std::pin::pin!(work);
    loop {
        tokio::select! {
            done = &mut work => return Ok(done),
            _ = signs.tick() => tell(to, &format!("{} s so far", began.elapsed().as_secs())).await?,
        }
    }
}

/// A line for people.
async fn tell(to: &ToClient<'_>, line: &str) -> Result<(), Cut> {
    to.send(Frame::Data { stderr: true, bytes: format!("{line}\n").into() }).await
}

pub async fn answer<T: Serialize>(to: &ToClient<'_>, answer: &T) -> Result<i64, Cut> {
    let mut bytes = Bytes::from(serde_json::to_vec(answer).map_err(|error| Cut::Over(error.to_string()))?);
    while !bytes.is_empty() {
        let piece = bytes.split_to(bytes.len().min(MAX_DATA));
        to.send(Frame::Data { stderr: false, bytes: piece }).await?;
    }
    Ok(0)
}
