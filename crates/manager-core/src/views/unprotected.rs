//! Volumes with data that no backup has. They are named for information: many hold only caches.

use std::collections::BTreeSet;

use model::{
    message,
    service::{ServiceSpec, container::Mount},
    status::Message,
};
use store::Store;

/// The volumes that services and crons write to and that were never backed up, by name.
pub(crate) fn volumes_without_backup(store: &Store) -> Vec<String> {
    let specs =
        store.services().map(|service| &*service.spec).chain(store.crons().map(|cron| &*cron.spec.job));
    without_backup(store, specs).into_iter().map(str::to_owned).collect()
}

/// A sentence for each such volume of one service, for `why`.
pub(crate) fn explain_missing_backups(store: &Store, reference: &str) -> Vec<Message> {
    let spec = store.resolve_service(reference).ok().map(|service| &*service.spec);
    let sentence = |name| message!(NoBackup { volume: name });
    without_backup(store, spec.into_iter()).into_iter().map(sentence).collect()
}

fn without_backup<'a>(store: &'a Store, specs: impl Iterator<Item = &'a ServiceSpec>) -> BTreeSet<&'a str> {
    let mounts = specs.flat_map(|spec| &spec.template.container.mounts);
    let mut names: BTreeSet<&str> = mounts.filter_map(Mount::exclusive_volume).collect();
    for volume in store.cluster().iter().flat_map(|cluster| cluster.volumes.iter()) {
        if volume.spec.backed_up.is_some() {
            names.remove(volume.spec.name.as_str());
        }
    }
    names
}
