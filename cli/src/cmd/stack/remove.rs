//! Removes a stack with all that is its, but for its volumes.

use std::time::{Duration, Instant};

use model::{
    cluster::ObjectKind,
    id::ServiceId,
    message,
    request::{ApiError, ErrorCode, Request},
    service::{Service, ServiceSpec, item::ItemKind},
};

use super::{
    deploy::{removal_denied, removals, remove_services},
    is_declared,
    plan::{Present, Surplus, is_of},
    present, services,
};
use crate::{
    client::Client,
    cmd::{Session, item::if_there},
    compose::Stack,
    exit::{Code, Failure, Failures},
    output::{self, progress::Progress},
    wait,
};

/// From the end of a stack's services to that of its networks, secrets and configs, unless `stack rm`
/// was interrupted.
const REST_GOES_WITHIN: Duration = Duration::from_secs(5);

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
    let mut all = Surplus {
        services: rows.into_iter().map(|row| row.service.spec.name.clone()).collect(),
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
    let remove = async |request: Request| match client.change(request).await {
        // Somebody else may remove the stack too.
        Err(failure) if failure.api != Some(ErrorCode::NotFound) => {
            Err(Failure { message: format!("{failure}; stack {stack} is removed in part"), ..failure })
        }
        _ => Ok(()),
    };
    // First, or a run could begin while its database stops.
    for cron in std::mem::take(&mut all.crons) {
        remove(Request::delete(ObjectKind::Cron, cron)).await?;
    }
    let runs = if_there(services(client, stack).await)?.into_iter().flatten().map(|row| row.service);
    let runs = runs.filter(|it| !is_declared(it) && !all.services.contains(&it.spec.name));
    all.services.extend(runs.map(|run| run.spec.name.clone()).collect::<Vec<_>>());
    remove_services(client, &all.services).await.map_err(|failure| Failure {
        message: format!("{failure}; for the rest of it, repeat: orchctl stack rm {stack}"),
        ..failure
    })?;
    wait::warn_of_needs(client, &Vec::from_iter(all.services.iter().map(String::as_str))).await;
    // A deployment during that wait has found the rest there, and counts on it.
    if super::present(client, stack).await?.services.iter().any(|it| !it.removing) {
        let message = message!(StackRedeployed { stack });
        return Err(ApiError::new(ErrorCode::Conflict, message).into());
    }
    // What another stack holds must not keep the rest, whose turn would never come.
    let mut failures = Failures::default();
    for (_, other) in removals(&all) {
        if remove(other).await.is_err_and(|failure| !failures.goes_on_after(failure)) {
            break;
        }
    }
    failures.into_result()
}

/// Takes the certificates from what is pruned without which a service of the stack could not go
/// back. The managers hold one only until the release is done.
pub(super) async fn spare_certificates(
    client: &Client,
    stack: &Stack,
    surplus: &mut Surplus,
) -> Result<(), Failure> {
    for ServiceSpec { name: service, .. } in &stack.services {
        if surplus.items.is_empty() {
            break;
        }
        let seen = if_there(wait::view(client, service.clone()).await)?;
        let Some(before) = seen.and_then(|(view, _)| view.service.previous) else { continue };
        let is_needed = |(kind, name): &mut (ItemKind, String)| {
            *kind == ItemKind::Secret && before.ports.iter().any(|port| port.presents(name))
        };
        for (_, name) in surplus.items.extract_if(.., is_needed) {
            output::warn(format!("secret {name} stays: a rollback of service {service} would present it"));
        }
    }
    Ok(())
}

/// What is there of a stack when the removals have ended that are in the way of its deployment.
pub(super) async fn after_removal(client: &Client, stack: &Stack) -> Result<Present, Failure> {
    let mut now = present(client, &stack.name).await?;
    let is_whole = now.services.iter().all(|old| old.removing);
    let is_in_the_way = |old: &&Service| {
        is_whole || (old.removing && stack.services.iter().any(|new| new.name == old.spec.name))
    };
    let leaving: Vec<ServiceId> = now.services.iter().filter(is_in_the_way).map(|old| old.id).collect();
    if leaving.is_empty() {
        return Ok(now);
    }
    output::note(format!("services of stack {} are being removed; waiting for that", stack.name));
    let mut progress = Progress::new(true);
    wait::bounded(client, "their removal", wait::removal(client, &leaving, 0, &mut progress)).await?;
    // Whoever removes the stack has waited for the same, and takes away the rest now.
    let until = Instant::now() + REST_GOES_WITHIN;
    loop {
        now = present(client, &stack.name).await?;
        let has_items = now.items.iter().any(|item| is_of(&stack.name, &item.spec.labels));
        let has_rest = has_items || now.networks_of(&stack.name).next().is_some();
        if !is_whole || !has_rest || Instant::now() >= until {
            return Ok(now);
        }
        tokio::time::sleep(REST_GOES_WITHIN / 50).await;
    }
}
