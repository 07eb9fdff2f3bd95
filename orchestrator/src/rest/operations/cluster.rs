//! Settings, managers, and backups of their state.

use std::{collections::BTreeMap, io};

use axum::body::Body;
use declaration::operations::{
    BackUpCluster, ChangeSettings, ConfirmRestore, NewPool, NoInput, TransferLeader,
};
use futures_util::{StreamExt as _, stream};
use model::{
    cluster::{ClusterSettings, backup::SealTo, sealed::Clear},
    node::Patience,
    request::{ClusterStatus, Reply, Request, Response},
    traffic::network::AddressPool,
};

use super::{change, invalid, not_for_browsers};
use crate::http::{Caller, Refusal, unexpected};

pub(super) async fn read_settings(caller: Caller, _: String, _: NoInput) -> Result<ClusterSettings, Refusal> {
    Ok(ClusterStatus::try_from(caller.read_state(Request::GetStatus).await?)?.settings)
}

pub(super) async fn change_settings(
    caller: Caller,
    name: String,
    input: ChangeSettings,
) -> Result<ClusterSettings, Refusal> {
    let read = read_settings(caller.clone(), name.clone(), NoInput {}).await?;
    let read = ClusterSettings { volume_homes: BTreeMap::new(), ..read };
    let settings = ClusterSettings {
        patience: Patience {
            server: input.patience.server.unwrap_or(read.patience.server),
            workstation: input.patience.workstation.unwrap_or(read.patience.workstation),
        },
        pool: input.pool.map_or(read.pool, |NewPool { base, networks }| AddressPool { base, networks }),
        pulls: input.pulls.unwrap_or(read.pulls),
        default_registry: input.default_registry.unwrap_or_else(|| read.default_registry.clone()),
        volume_homes: BTreeMap::new(),
        volume_repository: input.volume_repository.unwrap_or_else(|| read.volume_repository.clone()),
        approve_managers: input.approve_managers.unwrap_or(read.approve_managers),
        ownership: input.ownership.unwrap_or(read.ownership),
        read: Some(Box::new(read)),
    };
    change(&caller, Request::SetSettings(settings)).await?;
    read_settings(caller, name, NoInput {}).await
}

pub(super) async fn transfer_leader(caller: Caller, _: String, input: TransferLeader) -> Result<(), Refusal> {
    change(&caller, Request::TransferLeader { to: input.to }).await
}

pub(super) async fn approve_joiner(caller: Caller, joiner: String, _: NoInput) -> Result<(), Refusal> {
    change(&caller, Request::JudgeJoiner { joiner, approve: true }).await
}

pub(super) async fn deny_joiner(caller: Caller, joiner: String, _: NoInput) -> Result<(), Refusal> {
    change(&caller, Request::JudgeJoiner { joiner, approve: false }).await
}

pub(super) async fn back_up_cluster(
    caller: Caller,
    _: String,
    input: BackUpCluster,
) -> Result<Body, Refusal> {
    not_for_browsers(&caller)?;
    let to = match (input.passphrase, input.recipients) {
        (Some(passphrase), recipients) if recipients.is_empty() => {
            SealTo::Passphrase(Clear::new(passphrase.reveal().as_bytes().to_vec()))
        }
        (None, recipients) if !recipients.is_empty() => SealTo::Recipients(recipients),
        _ => return Err(invalid("give either a passphrase or recipients")),
    };
    let mut answers = caller.stream(&Request::Backup(to)).await?.boxed();
    // A refusal may follow the first part, which is empty.
    let first = loop {
        let reply = answers.next().await.ok_or_else(unexpected)??;
        if !matches!(&reply.response, Response::Backup(part) if part.is_empty()) {
            break reply;
        }
    };
    let parts = stream::try_unfold(stream::iter([Ok(first)]).chain(answers), |mut answers| async {
        match answers.next().await {
            Some(Ok(Reply { response: Response::Backup(part), .. })) => Ok(Some((part, answers))),
            Some(Ok(Reply { response: Response::BackupEnd(_), .. })) => Ok(None),
            // This resets the response, so that no client takes a part for the whole.
            _ => Err(io::Error::from(io::ErrorKind::UnexpectedEof)),
        }
    });
    Ok(Body::from_stream(parts))
}

pub(super) async fn confirm_restore(caller: Caller, _: String, input: ConfirmRestore) -> Result<(), Refusal> {
    change(&caller, Request::ConfirmRestore { keep_credentials: input.keep_credentials }).await
}
