//! Refuses a deployment that would start a service without its data, where only the files show
//! that: an external volume that does not exist, or a service that was renamed.

use std::collections::BTreeSet;

use model::{
    legacy::unnamed_volume,
    registry::ImageName,
    request::{ClusterStatus, NodeView, Request},
    service::{
        Service, ServiceSpec,
        container::{ContainerSpec, Mount, MountSource},
    },
    volume::copy::confirm_command,
};

use super::plan::{Present, surplus};
use crate::{client::Client, compose::Stack, exit::Failure, wait};

/// A message for each such case. `prune`: the deployment removes the services that the files have dropped.
///
/// # Errors
/// The managers do not answer.
pub(super) async fn refusals(
    client: &Client,
    stack: &Stack,
    present: &Present,
    prune: bool,
) -> Result<Vec<String>, Failure> {
    let mut refusals = missing_external(stack, present);
    let dropped = surplus(stack, present).services;
    let dropped = dropped.iter().filter_map(|name| present.service(name));
    let created: Vec<_> = created(stack, present).collect();
    for old in dropped.filter(|old| !created.is_empty() && old.job.is_none() && !old.removing) {
        let data = data_of(client, old).await?;
        let pairs = created.iter().flat_map(|new| data.iter().map(move |mount| (*new, mount)));
        refusals.extend(pairs.filter_map(|(new, mount)| left_behind(stack, (&old.spec, mount), new, prune)));
    }
    if refusals.iter().any(|refusal| refusal.volume.is_some()) {
        let status: ClusterStatus = client.ask(Request::GetStatus).await?;
        let mut usable = existing_volumes(client).await?;
        usable.extend(status.confirmed_volumes);
        refusals.retain(|refusal| refusal.volume.as_ref().is_none_or(|volume| !usable.contains(volume)));
    }
    Ok(refusals.into_iter().map(|refusal| refusal.message).collect())
}

/// The volumes in which release 0.3 kept the unnamed volumes of services that the deployment creates.
///
/// # Errors
/// The managers do not answer.
pub(super) async fn legacy_volumes(
    client: &Client,
    stack: &Stack,
    present: &Present,
) -> Result<BTreeSet<String>, Failure> {
    let mut names = BTreeSet::new();
    for spec in created(stack, present).filter(|spec| spec.is_single_replica()) {
        let unnamed = spec.template.container.mounts.iter().filter(|it| it.source == MountSource::Anonymous);
        names.extend(unnamed.map(|mount| unnamed_volume(&spec.name, &mount.target)));
    }
    Ok(if names.is_empty() { names } else { &names & &existing_volumes(client).await? })
}

/// # Errors
/// One of these services, which the deployment removes before the others have proved good, has an
/// anonymous volume: a rollback would recreate the service with an empty volume.
pub(super) async fn check_early_removals(client: &Client, services: &[&Service]) -> Result<(), Failure> {
    for service in services {
        let data = data_of(client, service).await?;
        if let Some(Mount { target, .. }) = data.iter().find(|mount| mount.source == MountSource::Anonymous) {
            let name = &service.spec.name;
            return Err(Failure::invalid(format!(
                "service {name} has to be removed before the new services start, and a rollback could not bring \
                 back its anonymous volume at {target}; confirm that with orchctl service rm {name}"
            )));
        }
    }
    Ok(())
}

struct Refusal {
    /// The volume whose existence, or whose confirmed fresh start, lifts the refusal.
    volume: Option<String>,
    message: String,
}

async fn existing_volumes(client: &Client) -> Result<BTreeSet<String>, Failure> {
    let nodes: Vec<NodeView> = client.ask(Request::ListNodes).await?;
    Ok(nodes.iter().flat_map(|view| view.node.facts.volumes.iter().cloned()).collect())
}

fn created<'s>(stack: &'s Stack, present: &Present) -> impl Iterator<Item = &'s ServiceSpec> {
    stack.services.iter().filter(|spec| spec.job.is_none() && present.service(&spec.name).is_none())
}

/// An engine would create an empty volume for a mistyped name. For a volume that the stack mounts
/// already, the managers hold its tasks back.
fn missing_external(stack: &Stack, present: &Present) -> Vec<Refusal> {
    let wanted = mounted(stack.services.iter().chain(stack.crons.iter().map(|cron| &*cron.job)));
    let services = present.services.iter().map(|service| &*service.spec);
    let deployed = mounted(services.chain(present.crons.iter().map(|cron| &*cron.job)));
    let refusal = |name: &&str| Refusal {
        volume: Some((*name).to_owned()),
        message: format!(
            "external volume {name} not found on any node: check its name in orchctl volume ls, or start with an \
             empty volume: {}",
            confirm_command(name, "NODE")
        ),
    };
    wanted.difference(&deployed).filter(|name| stack.external_volumes.contains(**name)).map(refusal).collect()
}

fn mounted<'s>(specs: impl Iterator<Item = &'s ServiceSpec>) -> BTreeSet<&'s str> {
    specs.flat_map(|spec| spec.template.container.volumes()).collect()
}

/// The mounts in which a service has written data, its image's volumes included.
async fn data_of(client: &Client, service: &Service) -> Result<Vec<Mount>, Failure> {
    let (view, _) = wait::view(client, service.id.to_string()).await?;
    let Some(last) = view.tasks.iter().filter(|task| task.has_run()).max_by_key(|task| task.created) else {
        return Ok(Vec::new());
    };
    let (container, is_protected) = (&service.spec.template.container, service.spec.protects_local_data());
    let is_data = |mount: &&Mount| match mount.source {
        MountSource::Volume(_) => !mount.read_only && !mount.cache,
        _ if mount.is_remote_share() => is_protected && !mount.read_only && !mount.shared,
        _ => is_protected && mount.writable_path().is_some(),
    };
    let anonymous = last.storage().volumes_of(container).filter(|_| is_protected).map(|(target, _)| {
        let (source, target) = (MountSource::Anonymous, target.clone());
        Mount { source, target, read_only: false, cache: false, shared: false }
    });
    Ok(container.mounts.iter().filter(is_data).cloned().chain(anonymous).collect())
}

/// Why `new` must not be created, if it looks like `old` under another name and lacks the data of `mount`.
fn left_behind(
    stack: &Stack,
    (old, mount): (&ServiceSpec, &Mount),
    new: &ServiceSpec,
    prune: bool,
) -> Option<Refusal> {
    let (container, name, target) = (&new.template.container, &old.name, &mount.target);
    let successor = container.mount_at(target);
    let is_same = is_same_program(&old.template.container, container);
    let is_renamed = match successor {
        Some(successor) => !successor.cache && (prune || is_same),
        // One image often serves several roles, of which only some mount the data.
        None => is_same && old.template.container.mount_at(target).is_none(),
    };
    if !is_renamed {
        return None;
    }
    let mut mounts = stack.services.iter().flat_map(|spec| &spec.template.container.mounts);
    let is_kept = mounts.any(|other| other.source == mount.source);
    let has_it = container.mounts.iter().any(|own| own.source == mount.source && !own.read_only)
        || mount.writable_path().is_some_and(|path| container.uses_directory(path));
    let (data, advice) = match &mount.source {
        MountSource::Anonymous => ("an anonymous volume".to_owned(), format!("keep the name {name}")),
        // The managers refuse a second writer of a named volume themselves.
        MountSource::Bind(_) | MountSource::Remote { .. } if has_it && !prune => {
            let message =
                format!("services {name} and {} would both write to {target}: add --prune", new.name);
            return Some(Refusal { volume: None, message });
        }
        _ if has_it || is_kept => return None,
        MountSource::Volume(volume) | MountSource::Remote { name: volume, .. } => {
            (format!("volume {volume}"), format!("mount a volume with `name: {volume}`"))
        }
        MountSource::Bind(path) => (format!("directory {path}"), format!("mount {path}")),
        MountSource::Tmpfs(_) | MountSource::DockerApi => return None,
    };
    let volume = successor.and_then(Mount::exclusive_volume).map(str::to_owned);
    let message = format!(
        "service {} would start without the data that service {name} has in {data} at {target}: {advice}, or \
         confirm a fresh start with orchctl service rm {name}",
        new.name
    );
    Some(Refusal { volume, message })
}

fn is_same_program(one: &ContainerSpec, other: &ContainerSpec) -> bool {
    let [one, other] = [one, other].map(|it| ImageName::parse(&it.image).map(|name| name.repository()));
    one.is_some() && one == other
}
