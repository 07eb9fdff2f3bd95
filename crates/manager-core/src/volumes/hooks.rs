//! Which container runs a volume's backup hook, and who may declare one.

use model::{
    access::{Scope, identity::Identity},
    id::{NodeId, TaskId},
    message,
    request::{ApiError, Request},
    service::{Service, ServiceSpec, Slot, task::Task},
    volume::{Volume, VolumeSpec},
};
use store::{Owner, Store};

use crate::{
    auth::authorize::authorize,
    lookup::{
        conflict,
        volumes::{users_of, writes},
    },
    raft::Raft,
};

/// Where a hook runs: whoever may change a volume need not be welcome in every container that uses it. A declared hook runs in the
/// service that the volume belongs to, as its declaration was judged.
pub(super) fn task_for_hook(
    raft: &Raft,
    identity: &Identity,
    volume: &str,
    on: NodeId,
) -> Result<TaskId, ApiError> {
    let store = raft.store();
    let owner = store.volume(volume).map_or("", |volume| &volume.spec.service);
    // A pre-deploy hook has the volume too, but no database runs in its container.
    let is_replica_here = |task: &Task| task.node == Some(on) && task.slot != Slot::HOOK;
    let mut users: Vec<_> = users_of(store, volume).filter(|(_, task)| is_replica_here(task)).collect();
    users.sort_by_key(|(service, _)| (service.spec.name != owner, !writes(service, volume)));
    let mut refusal = None;
    for (service, task) in users {
        let allowed = match identity {
            Identity::Manager(_) if service.spec.name == owner => {
                store.volume(volume).map_or(Ok(()), |volume| {
                    has_its_teams(store, &volume.spec, service)?;
                    is_no_foreign_namesake(store, volume, service)
                })
            }
            Identity::Manager(_) => {
                let user = &service.spec.name;
                return Err(conflict(message!(HookOwnerAbsent { owner, user, volume })));
            }
            _ => may_run_hook(raft, identity, &service.spec_with(task.template)),
        };
        match allowed {
            Ok(()) => return Ok(task.id),
            Err(error) => refusal = Some(error),
        }
    }
    Err(refusal.unwrap_or_else(|| {
        let node = store.node_name(on);
        conflict(message!(HookNeedsReplica { node, volume }))
    }))
}

/// # Errors
/// A team may declare a volume's hook, and has no part in the service that it would run in.
pub(super) fn has_its_teams(store: &Store, volume: &VolumeSpec, service: &Service) -> Result<(), ApiError> {
    let owner = Owner { name: &volume.service, labels: &volume.labels };
    let is_foreign = |team: &&Scope| owner.is_in(team) && !Owner::of(&service.spec).is_in(team);
    store
        .teams()
        .find(is_foreign)
        .map_or(Ok(()), |team| Err(conflict(message!(HookOfOtherTeam { team, service: service.spec.name }))))
}

/// # Errors
/// The service was made after the hook was declared, and lacks a label of the volume that
/// teams are known by. The team that declared the hook may have nobody left in it.
fn is_no_foreign_namesake(store: &Store, volume: &Volume, service: &Service) -> Result<(), ApiError> {
    let differs =
        |key: &str| volume.spec.labels.get(key).is_some_and(|own| service.spec.labels.get(key) != Some(own));
    let is_foreign = |team: &Scope| matches!(team, Scope::Label(label) if differs(&label.key));
    if service.created <= volume.set || !store.teams().any(is_foreign) {
        return Ok(());
    }
    Err(conflict(message!(HookOfFormerService { service: service.spec.name })))
}

/// # Errors
/// Who says what is run in a service's containers must be welcome there.
pub(super) fn may_run_hook(raft: &Raft, identity: &Identity, spec: &ServiceSpec) -> Result<(), ApiError> {
    let store = raft.store();
    let request = Request::Exec { of: spec.name.clone(), exec: Box::default() };
    authorize(raft, identity, &request)?;
    // Policies know a run by the name of its cron.
    let service = store.service_by_name(&spec.name);
    let name = service.map_or(spec.name.as_str(), |service| store.declared_name(service));
    let spec = ServiceSpec { name: name.to_owned(), ..spec.clone() };
    Ok(store.admits_exec(identity, &spec, None)?)
}
