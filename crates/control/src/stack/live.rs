//! The objects of a stack as they are now.

use std::{borrow::Cow, collections::BTreeSet, sync::Arc};

use model::{
    access::identity::Identity,
    id::Generation,
    legacy,
    service::{Service, cron::Cron},
    stack::{
        Cause, Deployment, DeploymentState, NAMESPACE, Progress, Revision, Stack, StackObject,
        StackObjectKind, StackService, is_of,
    },
};
use store::Store;

/// All services with the stack's label, also the runs of its crons and those that are being removed.
pub fn labelled<'s>(store: &'s Store, stack: &str) -> impl Iterator<Item = &'s Service> {
    store.services().filter(move |service| is_of(stack, &service.spec.labels))
}

/// Whether somebody has declared this service, and it is not being removed.
pub fn is_declared(service: &Service) -> bool {
    !service.removing && service.job.as_ref().is_none_or(|job| job.cron.is_none())
}

/// The stack's services and jobs.
pub fn services<'s>(store: &'s Store, stack: &str) -> impl Iterator<Item = &'s Service> {
    labelled(store, stack).filter(|service| is_declared(service))
}

/// One of them by its name.
pub fn service<'s>(store: &'s Store, stack: &str, name: &str) -> Option<&'s Service> {
    store.service_by_name(name).filter(|service| is_declared(service) && is_of(stack, &service.spec.labels))
}

/// The stack's crons.
pub fn crons<'s>(store: &'s Store, stack: &str) -> impl Iterator<Item = &'s Cron> {
    store.crons().filter(move |cron| is_of(stack, &cron.spec.job.labels))
}

/// All objects of the stack, but for the runs of its crons.
pub fn objects(store: &Store, stack: &str) -> BTreeSet<StackObject> {
    let services = services(store, stack).map(|it| StackObjectKind::Service.named(&it.spec.name));
    let crons = crons(store, stack).map(|it| StackObjectKind::Cron.named(&it.spec.name));
    let networks = store.networks().filter(|it| is_of(stack, &it.spec.labels));
    let items = store.items().filter(|it| is_of(stack, &it.spec.labels));
    (services.chain(crons))
        .chain(networks.map(|it| StackObjectKind::Network.named(&it.spec.name)))
        .chain(items.map(|it| StackObjectKind::from(it.spec.kind).named(&it.spec.name)))
        .collect()
}

/// Whether nothing has the stack's label.
pub fn is_empty(store: &Store, stack: &str) -> bool {
    labelled(store, stack).next().is_none() && objects(store, stack).is_empty()
}

/// The names of all stacks, also of those that exist only as labels.
pub fn names(store: &Store) -> BTreeSet<&str> {
    let specs = store.services().filter(|it| is_declared(it)).map(|it| &it.spec);
    let labelled =
        specs.chain(store.crons().map(|it| &it.spec.job)).filter_map(|it| it.labels.get(NAMESPACE));
    labelled.chain(store.stacks().map(|stack| &stack.name)).map(String::as_str).collect()
}

/// A stack by its name. One that exists only as labels has its present state as revision 1, and is stored with
/// its next deployment.
pub fn find<'s>(store: &'s Store, name: &str) -> Option<Cow<'s, Stack>> {
    if let Some(stack) = store.stack(name) {
        return Some(Cow::Borrowed(stack));
    }
    if is_empty(store, name) {
        return None;
    }
    let revision = Arc::new(snapshot(store, name, None));
    let (state, started) = (DeploymentState::Succeeded, revision.at);
    let progress = Progress { state, started, ended: Some(started), is_good: true, ..Progress::default() };
    let deployments = vec![Deployment { revision, base: None, progress }];
    Some(Cow::Owned(Stack { name: name.to_owned(), generation: Generation(0), deployments }))
}

/// The present state as a revision. What only the Compose files know is taken from the `current` revision.
pub(super) fn snapshot(store: &Store, stack: &str, current: Option<&Revision>) -> Revision {
    let service = |live: &Service| {
        let declared = current.and_then(|revision| revision.service(&live.spec.name));
        StackService {
            spec: live.spec.clone(),
            pin: live.pins.get(&live.template).cloned(),
            file_image: declared.map_or_else(|| legacy::file_image(live), |it| &it.file_image).to_owned(),
            is_counted: declared.is_some_and(|it| it.is_counted),
        }
    };
    let mut live: Vec<&Service> = services(store, stack).collect();
    live.sort_by_key(|service| &service.spec.name);
    let newest = live.iter().filter_map(|service| service.releases.last()).max_by_key(|release| release.at);
    let networks = store.networks().filter(|it| is_of(stack, &it.spec.labels));
    Revision {
        stack: stack.to_owned(),
        number: current.map_or(1, |revision| revision.number),
        by: newest.and_then(|release| release.by.clone()).unwrap_or(Identity::Anonymous),
        at: live
            .iter()
            .map(|it| it.updated)
            .chain(crons(store, stack).map(|it| it.updated))
            .max()
            .unwrap_or_default(),
        team: None,
        cause: Cause::Adopted,
        changes: BTreeSet::new(),
        services: live.into_iter().map(service).collect(),
        crons: crons(store, stack).map(|cron| cron.spec.clone()).collect(),
        networks: networks.map(|network| network.spec.clone()).collect(),
        others: objects(store, stack).into_iter().filter(|object| object.kind.item().is_some()).collect(),
    }
}
