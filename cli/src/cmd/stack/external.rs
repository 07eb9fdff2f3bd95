//! External volumes must exist before a stack is deployed: an engine would create an empty volume
//! for a mistyped name.

use std::collections::BTreeSet;

use model::{
    request::{ClusterStatus, NodeView, Request},
    service::ServiceSpec,
    volume_copy::confirm_command,
};

use super::plan::Present;
use crate::{client::Client, compose::Stack, exit::Failure};

/// A message for each external volume that the stack starts to mount and that no node has. For a
/// volume that it mounts already, the managers hold its tasks back.
///
/// # Errors
/// The managers do not answer.
pub(super) async fn missing_volumes(
    client: &Client,
    stack: &Stack,
    present: &Present,
) -> Result<Vec<String>, Failure> {
    let wanted = mounted(stack.services.iter().chain(stack.crons.iter().map(|cron| &*cron.job)));
    let services = present.services.iter().map(|service| &*service.spec);
    let deployed = mounted(services.chain(present.crons.iter().map(|cron| &*cron.job)));
    let mut missing: Vec<&str> = wanted.difference(&deployed).copied().collect();
    missing.retain(|name| stack.external_volumes.contains(*name));
    if missing.is_empty() {
        return Ok(Vec::new());
    }
    let nodes: Vec<NodeView> = client.ask(Request::ListNodes).await?;
    let status: ClusterStatus = client.ask(Request::GetStatus).await?;
    missing.retain(|name| {
        !nodes.iter().any(|view| view.node.facts.volumes.contains(*name))
            && !status.confirmed_volumes.iter().any(|confirmed| confirmed == name)
    });
    let message = |name| {
        format!(
            "external volume {name} not found on any node: check its name in orchctl volume ls, or start with an \
             empty volume: {}",
            confirm_command(name, "NODE")
        )
    };
    Ok(missing.into_iter().map(message).collect())
}

fn mounted<'s>(specs: impl Iterator<Item = &'s ServiceSpec>) -> BTreeSet<&'s str> {
    specs.flat_map(|spec| spec.template.container.volumes()).collect()
}
