//! `stack …`: applications from their Compose files.
//!
//! The managers deploy stacks. A command here reads the `files`, sends one request, and prints the answer: `deploy`
//! follows a deployment to its end, and `diff` shows a dry run or the drift.

mod deploy;
mod diff;
mod fields;
mod files;
mod logins;

use futures_util::future::join_all;
use model::{
    message,
    request::{ApiError, DeploymentView, ErrorCode, Request, ServiceRow, StackView, TaskFilter},
    service::cron::Cron,
    stack::{NAMESPACE, StackAction, StackRollback, is_of},
};

use super::{Session, logs, ps, service};
use crate::{
    args::{Get, ListFlags, Logs, OutputArg, StackCommand},
    client::{Client, unexpected},
    exit::{Code, Failure},
    output::{self, age, rows, table::Table},
};

/// Runs a command about stacks.
///
/// # Errors
/// Why it did not do what it was asked.
pub async fn run(session: &Session, command: StackCommand) -> Result<Code, Failure> {
    match command {
        StackCommand::Deploy { files, prune, with_registry_auth, wait } => {
            let mut stack = files::read(&files, prune)?;
            if with_registry_auth {
                logins::add(&mut stack)?;
            }
            deploy::run(
                session,
                &stack.name,
                StackAction::Deploy { spec: Box::new(stack.spec()), prune },
                &wait,
            )
            .await
        }
        StackCommand::Diff { files, prune, exit_code, values } => {
            let compared = async { diff::diff(session, &files::read(&files, prune)?, prune, values).await };
            match compared.await {
                Ok(changes) => Ok(if exit_code && changes { Code::ERROR } else { Code::DONE }),
                Err(failure) => Err(if exit_code { failure.of_comparison() } else { failure }),
            }
        }
        StackCommand::Check { files, all } => files::check(session, &files, all),
        StackCommand::Config { files } => files::config(session, &files),
        StackCommand::Ls(flags) => list(session, &flags).await,
        StackCommand::Ps { stack, all, list } => {
            let services = services(&session.client()?, &stack).await?;
            let filters = services.iter().map(|row| TaskFilter {
                service: Some(row.service.id.to_string()),
                all,
                ..TaskFilter::default()
            });
            ps::list(session, filters.collect(), &list).await
        }
        StackCommand::Services { stack, list } => {
            let client = session.client()?;
            let mut services = services(&client, &stack).await?;
            services.retain(|row| row.service.job.as_ref().is_none_or(|job| job.cron.is_none()));
            session.list(&list, &services, |row| row.service.id.to_string(), || rows::services(&services))?;
            let crons = crons(&client, &stack).await?;
            if !crons.is_empty()
                && !session.global.json
                && !list.quiet
                && list.format.is_none()
                && list.filter.is_empty()
            {
                output::print(format!("\n{}", output::jobs::crons(&crons, output::age::now())));
            }
            Ok(Code::DONE)
        }

        StackCommand::Drift { stack, values } => {
            diff::drift(session, &stack, values).await.map_err(Failure::of_comparison)
        }
        StackCommand::History { stack } => history(session, &stack).await,
        StackCommand::Logs(flags) => print_logs(session, flags).await,
        StackCommand::Rollback { stack, to, once, with_counts, with_secrets, migration, wait } => {
            let options = StackRollback {
                to,
                once,
                keep_migration: migration.keep_migration,
                with_counts,
                with_secrets,
            };
            deploy::run(session, &stack, StackAction::Rollback(options), &wait).await
        }
        StackCommand::Export { stack } => {
            services(&session.client()?, &stack).await?;
            let selector = Some(format!("{NAMESPACE}={stack}"));
            let (kind, output) = (Some("services,crons".to_owned()), Some(OutputArg::Toml));
            super::object::get(session, Get { kind, names: Vec::new(), output, selector }).await
        }

        StackCommand::Rm { stacks } => {
            let client = session.client()?;
            super::each(session, &stacks, async |stack| deploy::remove(&client, stack).await).await?;
            Ok(Code::DONE)
        }
    }
}

/// A stack with its details, and the index of the log at which it was so.
async fn view(client: &Client, stack: &str) -> Result<(StackView, u64), Failure> {
    let (mut views, index) =
        client.ask_at::<Vec<StackView>>(Request::GetStacks(Some(stack.to_owned()))).await?;
    Ok((views.pop().ok_or_else(unexpected)?, index))
}

async fn crons(client: &Client, stack: &str) -> Result<Vec<Cron>, Failure> {
    let mut crons = super::cron::crons(client).await?;
    crons.retain(|cron| is_of(stack, &cron.spec.job.labels));
    Ok(crons)
}

/// The services of a stack, with the jobs that its crons have made.
///
/// # Errors
/// There is no such stack.
async fn services(client: &Client, stack: &str) -> Result<Vec<ServiceRow>, Failure> {
    let mut rows = service::rows(client).await?;
    rows.retain(|row| is_of(stack, &row.service.spec.labels));
    if rows.is_empty() && crons(client, stack).await?.is_empty() {
        let message = message!(StackNotFound { stack });
        return Err(ApiError::new(ErrorCode::NotFound, message).into());
    }
    Ok(rows)
}

async fn list(session: &Session, flags: &ListFlags) -> Result<Code, Failure> {
    let stacks: Vec<StackView> = session.client()?.ask(Request::GetStacks(None)).await?;
    session.list(
        flags,
        &stacks,
        |stack| stack.name.clone(),
        || {
            let mut table = Table::new(["STACK", "SERVICES", "AS DECLARED", "REVISION", "LAST DEPLOYMENT"]);
            for StackView { name, services, as_declared, revision, deployments, .. } in &stacks {
                let state = deployments.last().map(|it| it.state.to_string()).unwrap_or_default();
                table.row([
                    name.clone(),
                    services.to_string(),
                    as_declared.to_string(),
                    revision.to_string(),
                    state,
                ]);
            }
            table
        },
    )?;
    Ok(Code::DONE)
}

async fn history(session: &Session, stack: &str) -> Result<Code, Failure> {
    let (view, _) = view(&session.client()?, stack).await?;
    session.print(&view.deployments, || {
        let mut table = Table::new(["REVISION", "AGE", "BY", "CAUSE", "STATE", "CHANGED", "MESSAGE"]);
        for DeploymentView { revision, by, trigger, created, state, message, changes, .. } in
            &view.deployments
        {
            let mark = if *revision == view.revision { " (current)" } else { "" };
            let changed = Vec::from_iter(changes.iter().map(|it| compose::short(&it.name, stack))).join(", ");
            let age = age::since(*created, age::now());
            table.row([
                format!("{revision}{mark}"),
                age,
                by.to_string(),
                trigger.to_string(),
                state.to_string(),
                changed,
                message.to_string(),
            ]);
        }
        table.to_string()
    });
    Ok(Code::DONE)
}

/// Prints the logs of all services side by side. A service whose logs cannot be read does not end the others'.
async fn print_logs(session: &Session, flags: Logs) -> Result<Code, Failure> {
    let client = session.client()?;
    let (stack, _) = view(&client, &flags.of).await?;
    let services = stack.details.map(|details| details.services).unwrap_or_default();
    let each = Vec::from_iter(
        services.iter().map(|row| Logs { of: row.service.spec.name.clone(), ..flags.clone() }),
    );
    let codes = join_all(each.iter().map(|flags| logs::print(session, &client, flags))).await;
    codes.into_iter().try_fold(Code::DONE, |worst, code| Ok(Code(worst.0.max(code?.0))))
}
