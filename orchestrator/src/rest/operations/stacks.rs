//! Stacks from the text of Compose files.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use compose::{Remark, Upload, Verdict};
use declaration::operations::{DeployStack, NoInput, StackDiff, Stacks, StartedDeployment};
use model::{
    command::Answer,
    request::{ApiError, Request, Response},
    stack::{StackAction, StackPlan, StackRequest, StackRollback, StackView},
    validate::Problem,
};
use spec_flags::InputError;

use crate::http::{Caller, Refusal, unexpected};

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
    let (name, prune) = (name.to_owned(), input.prune);
    let read =
        tokio::task::spawn_blocking(move || read_stack_of(&name, input)).await.map_err(|_| unexpected())?;
    let stack = read.map_err(|InputError { message, problems, .. }| {
        if problems.is_empty() { vec![Problem::invalid("compose", message)] } else { problems }
    })?;
    let remark = |Remark { path, verdict }: &Remark| match verdict {
        Verdict::Honoured | Verdict::Refused(_) => None,
        Verdict::Mapped(how) => Some(format!("{path}: {how}")),
        Verdict::Ignored(instead) => Some(format!("{path} has no effect: {instead}")),
    };
    Ok((
        StackAction::Deploy { spec: Box::new(stack.spec()), prune },
        stack.remarks.iter().filter_map(remark).collect(),
    ))
}

fn read_stack_of(name: &str, input: DeployStack) -> Result<compose::Stack, InputError> {
    let DeployStack { compose, files, binary_files, variables, profiles, directory, prune } = input;
    let mut all = Vec::new();
    for (path, encoded) in binary_files {
        let contents = STANDARD
            .decode(encoded)
            .map_err(|_| vec![Problem::invalid(&format!("binary_files.{path}"), "it is not Base64")])?;
        all.push((path, contents));
    }
    all.extend(
        files
            .into_iter()
            .chain([("compose.yaml".to_owned(), compose)])
            .map(|(path, text)| (path, text.into_bytes())),
    );
    let stack = Upload::new(directory.as_deref(), all, variables).stack(name, profiles)?;
    stack.check_prune(prune)?;
    Ok(stack)
}
