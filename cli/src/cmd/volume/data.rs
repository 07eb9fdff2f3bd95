//! Backups of volumes and the way back: the agent of the volume's node does it, and tells how far it is.

use std::time::Duration;

use model::{
    cluster::{Object, ObjectKind},
    exec::{Exec, Frame, Work},
    node::Facts,
    request::{ClusterStatus, ErrorCode, ExecPlace, Request},
    volume::{
        BackedUp, BackupPlan, DataTask, DataWork, Restored, Snapshot, Volume, VolumeFacts, VolumeOptions,
        VolumeSpec, chosen,
    },
};
use serde::de::DeserializeOwned;

use super::{Session, check_confirmation};
use crate::{
    args::{ListFlags, VolumeBackup, VolumeCreate, VolumeRestore, VolumeSet},
    client::Client,
    cmd::get_node,
    exit::{Code, Failure},
    output::{self, rows::size, table::Table},
};

/// Letters of an id that tell snapshots apart.
const SHORT: usize = 8;
/// Others may change a volume between our reading and our writing; so often we look again.
const ATTEMPTS: usize = 5;
/// Restic itself tries a server that is away for minutes.
const OPENS_WITHIN: Duration = Duration::from_secs(15);
/// So long, and at this pace, a change of volumes is looked for among the facts of their node.
const HEARD_WITHIN: Duration = Duration::from_secs(10);
const LOOK_AGAIN: Duration = Duration::from_millis(50);

pub(super) async fn backup(session: &Session, client: &Client, backup: VolumeBackup) -> Result<(), Failure> {
    let VolumeBackup { name, hook, files, node, despite_freeze } = backup;
    let hook = hook.or_else(|| files.then(String::new));
    let work = DataWork { task: DataTask::Backup, node, hook, order: None };
    let (made, _): (BackedUp, _) = ask(session, client, &name, work, despite_freeze).await?;
    session.print(&made, || {
        let size = |bytes| if bytes < 1 << 20 { format!("{bytes} bytes") } else { size(bytes) };
        let (id, bytes, added) = (short(&made.snapshot), size(made.bytes), size(made.added));
        let verified = match made.verified.as_deref() {
            None => String::new(),
            Some("") => "; verified".to_owned(),
            Some(said) => format!("; verified: {said}"),
        };
        format!("{name}: snapshot {id} of {bytes}, {added} more in the repository{verified}")
    });
    if !made.dump {
        output::note(
            "the snapshot has the files of one moment, as after a power cut; --hook backs up a dump instead",
        );
    }
    Ok(())
}

pub(super) async fn create(session: &Session, client: &Client, create: VolumeCreate) -> Result<(), Failure> {
    let VolumeCreate { name, node, directory, driver, opt, mounted } = create;
    let bind = |directory: String| {
        let options = [("type", "none".to_owned()), ("o", "bind".to_owned()), ("device", directory)];
        options.map(|(key, value)| (key.to_owned(), value)).to_vec()
    };
    let options = directory.map_or(opt, bind).into_iter().collect();
    let (driver, mounted) = (driver.unwrap_or_default(), mounted.unwrap_or_default());
    let task = DataTask::Create(VolumeOptions { driver, options, mounted });
    let work = DataWork { task, node, ..DataWork::default() };
    let (facts, place): (VolumeFacts, _) = ask(session, client, &name, work, None).await?;
    until_heard(client, &place, |known| !known.lacks_volume(&name)).await;
    session.print(&facts, || format!("{name} is on {}", place.node));
    Ok(())
}

pub(super) async fn inspect(
    session: &Session,
    client: &Client,
    name: String,
    node: Option<String>,
) -> Result<(), Failure> {
    let work = DataWork { task: DataTask::Inspect, node, ..DataWork::default() };
    let (facts, place): (VolumeFacts, _) = ask(session, client, &name, work, None).await?;
    session.print(&facts, || {
        let VolumeFacts { made, directory, has_files, containers } = &facts;
        let options: Vec<String> = made.options.iter().map(|(key, value)| format!("{key}={value}")).collect();
        let mut table = Table::new(["VOLUME", &name]);
        let mut row = |what: &str, value: String| {
            if !value.is_empty() {
                table.row([what.to_owned(), value]);
            }
        };
        row("node", place.node.clone());
        row("driver", made.driver.clone());
        row("options", options.join(" "));
        row("only while mounted", made.mounted.clone());
        row("directory", directory.clone());
        let has_files = has_files.map(|has| if has { "yes" } else { "none" });
        row("files", has_files.unwrap_or_default().to_owned());
        row("containers", containers.join(", "));
        table.to_string()
    });
    Ok(())
}

pub(super) async fn remove(
    session: &Session,
    client: &Client,
    (name, node): (String, Option<String>),
    confirm: Option<String>,
) -> Result<(), Failure> {
    check_confirmation(confirm.as_deref(), &name)?;
    let task = DataTask::Remove { with_data: confirm.is_some() };
    let work = DataWork { task, node, ..DataWork::default() };
    let (facts, place): (VolumeFacts, _) = ask(session, client, &name, work, None).await?;
    until_heard(client, &place, |known| !known.volumes.contains(&name)).await;
    session.print(&facts, || format!("{name} is gone from {}", place.node));
    Ok(())
}

pub(super) async fn snapshots(
    session: &Session,
    client: &Client,
    name: String,
    flags: &ListFlags,
) -> Result<(), Failure> {
    let (found, _): (Vec<Snapshot>, _) = ask(session, client, &name, DataWork::default(), None).await?;
    session.list(flags, &found, |snapshot| snapshot.id.clone(), || table(&found))
}

/// Has a node open the repository, so that a mistake shows now and not at the first backup.
pub(super) async fn try_repository(session: &Session, client: &Client) {
    let listing = ask::<Vec<Snapshot>>(session, client, "any", DataWork::default(), None);
    let why = match tokio::time::timeout(OPENS_WITHIN, listing).await {
        Ok(Ok(_)) => return,
        Ok(Err(failure)) => failure.to_string(),
        Err(_) => format!("no answer within {} s", OPENS_WITHIN.as_secs()),
    };
    output::note(format!("no backup will work until a node can open the repository: {why}"));
}

pub(super) async fn restore(
    session: &Session,
    client: &Client,
    restore: VolumeRestore,
) -> Result<(), Failure> {
    let VolumeRestore { name, snapshot, to, hook, confirm, despite_freeze } = restore;
    check_confirmation(confirm.as_deref(), &name)?;
    let mut replace = confirm.is_some();
    if replace && hook.is_some() {
        // Once confirmed, managers take the volume for changed and suspend its backups. So one that
        // cannot begin is asked for without that, and its node says why.
        let list = DataWork { node: to.clone(), ..DataWork::default() };
        match ask::<Vec<Snapshot>>(session, client, &name, list, None).await {
            Ok((all, _)) => replace = chosen(&all, &snapshot).is_some_and(|found| found.dump),
            Err(failure) if failure.api.is_none() => return Err(failure),
            Err(_) => {}
        }
    }
    let task = DataTask::Restore { snapshot, replace };
    let (is_read, is_elsewhere) = (hook.is_some(), to.is_some() && hook.is_none());
    let work = DataWork { task, node: to, hook, order: None };
    let asked = ask(session, client, &name, work, despite_freeze).await;
    if is_read && asked.as_ref().is_err_and(|failure| failure.api.is_none()) {
        let volumes: Vec<Volume> = client.ask(Request::List(ObjectKind::Volume)).await.unwrap_or_default();
        let own = volumes.iter().filter(|volume| volume.spec.name == name);
        own.filter_map(|volume| volume.spec.why_suspended()).for_each(|why| output::warn(why.as_str()));
    }
    let (restored, place): (Restored, _) = asked?;
    let is_heard = |known: &Facts| !restored.former.iter().chain([&name]).any(|it| known.lacks_volume(it));
    until_heard(client, &place, is_heard).await;
    let node = place.node;
    let is_home = |status: ClusterStatus| status.settings.volume_homes.get(&name) == Some(&place.on);
    if is_elsewhere && !client.ask(Request::GetStatus).await.is_ok_and(is_home) {
        output::note(format!(
            "services that ran on another node use it after: orchctl volume set-home {name} {node}. Not so where \
             each replica has its own copy"
        ));
    }
    session.print(&restored, || {
        let id = short(&restored.snapshot);
        let mut text = match is_read {
            true => format!("{name}: the hook has ended well with snapshot {id}"),
            false => format!("{name} on {node} is as in snapshot {id}"),
        };
        if let Some(former) = &restored.former {
            text += &format!("; what was there before is in volume {former}");
        }
        text
    });
    Ok(())
}

/// # Errors
/// Exit 5 when somebody has changed the volume since it was read.
async fn change_plan(client: &Client, set: &VolumeSet) -> Result<VolumeSpec, Failure> {
    let VolumeSet { name, backup, zone, keep, hook, no_hook, verify, no_verify, no_backup } = set.clone();
    let volumes: Vec<Volume> = client.ask(Request::List(ObjectKind::Volume)).await?;
    let known = volumes.into_iter().find(|volume| volume.spec.name == name);
    let missing = || {
        Failure::invalid(format!(
            "no service has mounted a volume {name} yet: create that first, or update one that 0.2 has declared"
        ))
    };
    let Volume { mut spec, generation, .. } = known.ok_or_else(missing)?;
    let mut plan = spec.backup.take().unwrap_or_default();
    plan.schedule = if no_backup { String::new() } else { backup.unwrap_or(plan.schedule) };
    plan.zone = zone.unwrap_or(plan.zone);
    plan.keep = keep.unwrap_or(plan.keep);
    plan.hook = hook.or(plan.hook).filter(|_| !no_hook);
    plan.verify = verify.or(plan.verify).filter(|_| !no_verify);
    spec.backup = Some(plan).filter(|plan| *plan != BackupPlan::default());
    let object = Object::Volume(spec.clone().into());
    client.change(Request::Put { object, expected: Some(generation), check: false }).await?;
    Ok(spec)
}

pub(super) async fn set(session: &Session, client: &Client, set: VolumeSet) -> Result<(), Failure> {
    let mut attempt = 1;
    let spec = loop {
        match change_plan(client, &set).await {
            Err(failure) if failure.api == Some(ErrorCode::Conflict) && attempt < ATTEMPTS => attempt += 1,
            done => break done?,
        }
    };
    let (name, plan) = (&spec.name, spec.backup.clone().unwrap_or_default());
    if spec.scheduled().is_some_and(|plan| plan.hook.is_none()) && has_options(session, client, name).await {
        output::warn(format!(
            "volume {name} was made with a directory, options or a driver: its backups fail without a --hook"
        ));
    }
    session.print(&spec, || {
        let BackupPlan { schedule, zone, keep, hook, verify } = &plan;
        let when = match &**schedule {
            "" => "when somebody asks for it".to_owned(),
            _ => format!("at \"{schedule}\" ({zone})"),
        };
        let what = if hook.is_some() { "what its hook writes" } else { "its files" };
        let kept = if *keep == 0 { "all snapshots".into() } else { format!("{keep} snapshots") };
        let verified = if verify.is_some() { "; each is verified" } else { "" };
        format!("{name} is backed up {when}: {what}, and {kept} are kept{verified}")
    });
    Ok(())
}

/// Whether a volume was made with a directory, options or a driver. Only its node knows; `false`
/// if that does not answer.
pub(super) async fn has_options(session: &Session, client: &Client, volume: &str) -> bool {
    let inspect = DataWork { task: DataTask::Inspect, ..DataWork::default() };
    let asked = tokio::time::timeout(HEARD_WITHIN, ask(session, client, volume, inspect, None)).await;
    matches!(asked, Ok(Ok((VolumeFacts { made, .. }, _))) if made.driver != "local" || !made.options.is_empty())
}

/// Has something done with a volume's data, and reads what comes of it; with where it was done.
pub(super) async fn ask<T: DeserializeOwned>(
    session: &Session,
    client: &Client,
    volume: &str,
    work: DataWork,
    despite_freeze: Option<String>,
) -> Result<(T, ExecPlace), Failure> {
    let (doubt, is_restore) = (doubt(&work, volume), matches!(work.task, DataTask::Restore { .. }));
    let exec = Exec { work: Work::Data(Box::new(work)), limit: session.global.timeout, despite_freeze };
    let mut stream = client.exec(Request::Exec { of: volume.to_owned(), exec: Box::new(exec) }).await?;
    let mut answer = Vec::new();
    let mut interrupted = std::pin::pin!(crate::terminal::interrupted());
    loop {
        let frame = tokio::select! {
            frame = stream.output.next() => frame,
            () = &mut interrupted, if is_restore => {
                return Err(Failure::new(Code::INTERRUPTED, format!("interrupted{doubt}")));
            }
        };
        match frame.map_err(|why| Failure::error(format!("the connection broke: {why}{doubt}")))? {
            Frame::Data { stderr: false, bytes } => answer.extend_from_slice(&bytes),
            Frame::Data { bytes, .. } => output::note(String::from_utf8_lossy(&bytes).trim_end()),
            Frame::Exited(_) => break,
            Frame::Interrupted(why) => return Err(Failure::error(format!("{why}{doubt}"))),
            Frame::Failed(why) => return Err(Failure::error(why)),
            Frame::Ready | Frame::Found { .. } | Frame::Has(_) | Frame::End | Frame::Resize(_) => {}
        }
    }
    let answer = serde_json::from_slice(&answer);
    let answer =
        answer.map_err(|error| Failure::error(format!("the node's answer is not understood: {error}")))?;
    Ok((answer, stream.place))
}

/// The managers hear which volumes a node has by another way than its answer, and the next command
/// asks them. The work is done, whatever becomes of this wait.
async fn until_heard(client: &Client, place: &ExecPlace, is_heard: impl Fn(&Facts) -> bool) {
    let heard = async {
        while get_node(client, place.on.to_string()).await.is_ok_and(|view| !is_heard(&view.node.facts)) {
            tokio::time::sleep(LOOK_AGAIN).await;
        }
    };
    let _ = tokio::time::timeout(HEARD_WITHIN, heard).await;
}

/// What may have become of a volume when the work is cut off before the node has answered.
fn doubt(work: &DataWork, volume: &str) -> String {
    match (&work.task, &work.hook) {
        (DataTask::Restore { .. }, Some(_)) => {
            "\nthe hook may have been stopped with a part of the dump read: restore again".into()
        }
        (DataTask::Restore { .. }, None) => format!(
            "\nthe data may be replaced already; then `orchctl volume ls` shows what was there as {volume}.before-…"
        ),
        (task, _) if task.is_read() => String::new(),
        _ => "\nit may have been done all the same".into(),
    }
}

fn short(id: &str) -> &str {
    id.get(..SHORT).unwrap_or(id)
}

fn table(snapshots: &[Snapshot]) -> Table {
    let mut table = Table::new(["SNAPSHOT", "MADE", "BY", "WHAT", "VERIFIED"]);
    for snapshot in snapshots {
        table.row([
            short(&snapshot.id).to_owned(),
            snapshot.time.get(..19).unwrap_or(&snapshot.time).replace('T', " ")
                + if snapshot.time.ends_with('Z') { " UTC" } else { "" },
            snapshot.host.clone() + if snapshot.foreign { " (another cluster)" } else { "" },
            match (snapshot.dump, snapshot.partial) {
                (true, _) => "output of a hook".into(),
                (false, true) => "files, without some that went meanwhile".into(),
                (false, false) => "files".into(),
            },
            match snapshot.verified {
                None => "no".into(),
                Some(true) => "yes".into(),
                Some(false) => "failed, or not yet".into(),
            },
        ]);
    }
    table
}
