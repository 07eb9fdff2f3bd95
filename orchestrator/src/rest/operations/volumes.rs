//! Moves, backups and restores of volumes.

use declaration::operations::{BackUpVolume, MoveVolume, NoInput, RestoreVolume, SetVolumeHome, Snapshots};
use futures_util::StreamExt as _;
use model::{
    exec::{Exec, Frame, Work},
    message,
    request::{ApiError, ErrorCode, Request},
    volume::{BackedUp, DataTask, DataWork, Restored, Snapshot, chosen},
};
use serde::de::DeserializeOwned;

use super::change;
use crate::http::{Caller, Refusal};

pub(super) async fn move_volume(
    caller: Caller,
    volume: String,
    MoveVolume { to, replace }: MoveVolume,
) -> Result<(), Refusal> {
    change(&caller, Request::MoveVolume { volume, to: Some(to), replace }).await
}

pub(super) async fn cancel_volume_move(caller: Caller, volume: String, _: NoInput) -> Result<(), Refusal> {
    change(&caller, Request::MoveVolume { volume, to: None, replace: false }).await
}

pub(super) async fn set_volume_home(
    caller: Caller,
    volume: String,
    input: SetVolumeHome,
) -> Result<(), Refusal> {
    change(&caller, Request::SetVolumeHome { volume, node: input.node }).await
}

pub(super) async fn list_snapshots(caller: Caller, volume: String, _: NoInput) -> Result<Snapshots, Refusal> {
    Ok(Snapshots { items: on_node(&caller, volume, DataWork::default(), None).await? })
}

pub(super) async fn back_up_volume(
    caller: Caller,
    volume: String,
    input: BackUpVolume,
) -> Result<BackedUp, Refusal> {
    let BackUpVolume { hook, node, despite_freeze } = input;
    on_node(&caller, volume, DataWork { task: DataTask::Backup, node, hook, order: None }, despite_freeze)
        .await
}

pub(super) async fn restore_volume(
    mut caller: Caller,
    volume: String,
    input: RestoreVolume,
) -> Result<Restored, Refusal> {
    let RestoreVolume { snapshot, hook, node, mut replace, despite_freeze } = input;
    if replace && hook.is_some() {
        // With `replace` the managers suspend the volume's backups. A restore that cannot begin is
        // sent without it, and its node says why.
        let list = DataWork { node: node.clone(), ..DataWork::default() };
        let all: Vec<Snapshot> = on_node(&caller, volume.clone(), list, None).await?;
        replace = chosen(&all, &snapshot).is_some_and(|found| found.dump);
        caller.tell_apart(b"restore");
    }
    let work = DataWork { task: DataTask::Restore { snapshot, replace }, node, hook, order: None };
    on_node(&caller, volume, work, despite_freeze).await
}

/// Has the volume's node do the work, and waits for its answer.
async fn on_node<T: DeserializeOwned>(
    caller: &Caller,
    volume: String,
    work: DataWork,
    despite_freeze: Option<String>,
) -> Result<T, Refusal> {
    let exec = Exec { work: Work::Data(Box::new(work)), limit: None, despite_freeze };
    let (input, mut output) = caller.exec(volume, exec).await?;
    // If it cannot be sent, the output says why.
    let _ = input.send(Frame::Ready).await;
    let mut answer = Vec::new();
    let error = loop {
        match output.next().await {
            Some(Frame::Data { stderr: false, bytes }) => answer.extend_from_slice(&bytes),
            Some(Frame::Exited(_)) => match serde_json::from_slice(&answer) {
                Ok(answer) => return Ok(answer),
                Err(error) => break ApiError::internal(error.to_string()),
            },
            Some(Frame::Failed(detail)) => {
                break ApiError::new(ErrorCode::Conflict, message!(ExecFailed { detail }));
            }
            // It may have been done all the same.
            Some(Frame::Interrupted(why)) => break ApiError::new(ErrorCode::Deadline, why),
            None => break ApiError::new(ErrorCode::Deadline, message!(ExecLeaderLost)),
            Some(_) => {}
        }
    };
    Err(error.into())
}
