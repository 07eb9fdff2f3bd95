//! Stacks from the text of Compose files.

use declaration::operations::{DeployStack, NoInput, StackDiff, Stacks, StartedDeployment};
use model::{
    command::Answer,
    request::{ApiError, Request, Response, StackPlan, StackView},
    stack::{StackAction, StackRequest, StackRollback},
};

use crate::{
    http::{Caller, Refusal, unexpected},
    uploads,
};

pub(super) async fn list_stacks(caller: Caller, _: String, _: NoInput) -> Result<Stacks, Refusal> {
    Ok(Stacks { items: caller.read_state(Request::GetStacks(None)).await?.try_into()? })
}

pub(super) async fn read_stack(caller: Caller, name: String, _: NoInput) -> Result<StackView, Refusal> {
    let mut views: Vec<StackView> = caller.read_state(Request::GetStacks(Some(name))).await?.try_into()?;
    Ok(views.pop().ok_or_else(unexpected)?)
}

pub(super) async fn deploy_stack(
    caller: Caller,
    name: String,
    input: DeployStack,
) -> Result<StartedDeployment, Refusal> {
    let (action, remarks) = read_files(&caller, &name, input).await?;
    Ok(StartedDeployment { revision: begin(&caller, name, action).await?, remarks })
}

pub(super) async fn diff_stack(
    caller: Caller,
    name: String,
    input: DeployStack,
) -> Result<StackDiff, Refusal> {
    let (action, remarks) = read_files(&caller, &name, input).await?;
    let request = Request::Stack(Box::new(StackRequest { name, action, dry_run: true }));
    let StackPlan { differences, notes, refusal, .. } = caller.ask(request).await?.try_into()?;
    Ok(StackDiff { differences, warnings: notes, remarks, refusal: refusal.map(|error| error.message) })
}

pub(super) async fn roll_back_stack(
    caller: Caller,
    name: String,
    options: StackRollback,
) -> Result<StartedDeployment, Refusal> {
    Ok(StartedDeployment {
        revision: begin(&caller, name, StackAction::Rollback(options)).await?,
        remarks: Vec::new(),
    })
}

pub(super) async fn remove_stack(caller: Caller, name: String, _: NoInput) -> Result<(), Refusal> {
    begin(&caller, name, StackAction::Remove).await.map(drop)
}

async fn begin(caller: &Caller, name: String, action: StackAction) -> Result<u64, Refusal> {
    match caller.ask(Request::Stack(Box::new(StackRequest { name, action, dry_run: false }))).await? {
        Response::Changed { answer: Answer::Stack { revision }, .. } => Ok(revision),
        _ => Err(unexpected().into()),
    }
}

/// The deployment that the files describe, and the remarks about their keys.
async fn read_files(
    caller: &Caller,
    name: &str,
    input: DeployStack,
) -> Result<(StackAction, Vec<String>), ApiError> {
    // No YAML is parsed for a caller who has not logged in.
    caller.look(Request::Whoami).await?;
    let (spec, remarks) = uploads::read(name, &input).await?;
    Ok((StackAction::Deploy { spec: Box::new(spec), prune: input.prune }, remarks))
}
