//! Removes a stack with all that is its, but for its volumes.

use model::{
    request::{ApiError, ErrorCode, Request},
    service::Service,
};

use super::{
    deploy::{await_ended_runs, removal_denied, removals, remove_services},
    plan::{Surplus, is_of},
    present, services,
};
use crate::{
    client::Client,
    cmd::{Session, item::if_there},
    exit::{Code, Failure, Failures},
};

/// `stack rm`
pub(super) async fn remove(session: &Session, stacks: &[String]) -> Result<Code, Failure> {
    let client = session.client()?;
    crate::cmd::each(session, stacks, async |stack| remove_one(&client, stack).await).await?;
    Ok(Code::DONE)
}

async fn remove_one(client: &Client, stack: &str) -> Result<(), Failure> {
    // With the jobs of its crons, which would go on to their end.
    let rows = services(client, stack).await;
    let present = present(client, stack).await?;
    let own = present.networks_of(stack).cloned();
    let items = present.items.iter().filter(|item| is_of(stack, &item.spec.labels));
    // A first deployment that was refused leaves only these.
    let has_more = items.clone().next().is_some() || present.networks_of(stack).next().is_some();
    let rows = if has_more && present.services.is_empty() { rows.unwrap_or_default() } else { rows? };
    let all = Surplus {
        services: users_first(rows.into_iter().map(|row| row.service).collect()),
        crons: present.crons.iter().map(|cron| cron.name.clone()).collect(),
        networks: own.collect(),
        items: items.map(|item| (item.spec.kind, item.spec.name.clone())).collect(),
    };
    for service in &all.services {
        if let Some(denial) = removal_denied(client, service).await? {
            return Err(Failure {
                message: format!("{denial}; nothing of stack {stack} was removed"),
                ..denial
            });
        }
    }
    let remove = async |(_, request): (String, Request)| match client.change(request).await {
        // Somebody else may remove the stack too.
        Err(failure) if failure.api != Some(ErrorCode::NotFound) => {
            Err(Failure { message: format!("{failure}; stack {stack} is removed in part"), ..failure })
        }
        _ => Ok(()),
    };
    remove_services(client, &all.services).await?;
    // A deployment during that wait has found the rest there, and counts on it.
    if super::present(client, stack).await?.services.iter().any(|it| !it.removing) {
        let message = format!(
            "stack {stack} was deployed again while its services stopped; its crons, networks, secrets \
             and configs stay"
        );
        return Err(ApiError::new(ErrorCode::Conflict, message).into());
    }
    let mut removals = removals(&all);
    for cron in removals.by_ref().take(all.crons.len()) {
        remove(cron).await?;
    }
    if !all.crons.is_empty() {
        // Runs that began while the services stopped.
        let rows = if_there(services(client, stack).await)?.into_iter().flatten().map(|row| row.service);
        let runs = rows.filter(|it| !it.removing && it.job.as_ref().is_some_and(|job| job.cron.is_some()));
        remove_services(client, &runs.map(|run| run.spec.name.clone()).collect::<Vec<_>>()).await?;
        await_ended_runs(client, stack).await?;
    }
    // What another stack holds must not keep the rest, whose turn would never come.
    let mut failures = Failures::default();
    for other in removals {
        if remove(other).await.is_err_and(|failure| !failures.goes_on_after(failure)) {
            break;
        }
    }
    failures.into_result()
}

/// Their names, each after those that need it, and otherwise those with a volume last. The managers
/// let a removed service run on only for those that were removed before it.
fn users_first(mut left: Vec<Service>) -> Vec<String> {
    let mut names = Vec::new();
    while !left.is_empty() {
        let turn = |Service { spec, .. }: &Service| {
            let is_needed = left.iter().any(|other| other.spec.needs.contains(&spec.name));
            (is_needed, spec.template.container.volume_names().next().is_some())
        };
        let first = left.iter().map(turn).min();
        names.extend(left.iter().filter(|it| Some(turn(it)) == first).map(|it| it.spec.name.clone()));
        left.retain(|service| !names.contains(&service.spec.name));
    }
    names
}
