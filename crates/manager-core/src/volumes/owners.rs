//! Whose a volume is gets noted before the declaration that brings it: a volume outlives its service, and stays its team's.

use std::{borrow::Cow, collections::BTreeSet};

use model::{
    access::share::{Resource, ResourceKind},
    cluster::{Object, ObjectKind},
    command::Command,
    id::Generation,
    node::Node,
    service::{Service, ServiceSpec},
    volume::{MAX_VOLUMES, VolumeSpec},
};
use store::Store;

use crate::effects::{Effects, proposals::Purpose};

/// Room for volumes whose declarations are on their way into the log together.
const SPARE: usize = 256;

pub(crate) fn note_owners(store: &Store, effects: &mut Effects, command: &Command) {
    let of_cron = |spec: &model::service::cron::CronSpec| {
        Cow::Owned(ServiceSpec { name: spec.name.clone(), ..(*spec.job).clone() })
    };
    let declared = |service: &Service| Cow::Owned((*service.spec).clone());
    let specs = command.parts().filter_map(|part| match part {
        Command::CreateService { spec, .. } | Command::UpdateService { spec, .. } => {
            Some(Cow::Borrowed(&**spec))
        }
        Command::SetCron { spec, .. } => Some(of_cron(spec)),
        Command::RemoveService { id } => store.service(*id).map(declared),
        Command::RemoveCron { id } => store.cron(*id).map(|cron| of_cron(&cron.spec)),
        _ => None,
    });
    let (specs, mut seen) = (Vec::from_iter(specs), BTreeSet::new());
    let new = specs.iter().flat_map(|spec| store.new_volumes(spec));
    let new = Vec::from_iter(new.filter(|volume| seen.insert(volume.name.clone())));
    for name in surplus_volumes(store, &specs, new.len()) {
        let purpose = Purpose::Forget(Resource::new(ResourceKind::Volume, &name));
        effects.propose_own(Command::delete(ObjectKind::Volume, name), purpose);
    }
    for volume in new {
        // Somebody's declaration of it may be on its way.
        let (object, expected) = (Object::Volume(volume.into()), Some(Generation(0)));
        effects.propose_own(Command::Put { object, expected }, Purpose::Nobody);
    }
}

/// Those to forget so that there is room for `more` volumes of a declaration. Each review stack
/// leaves some of which there is neither data nor a snapshot.
fn surplus_volumes(store: &Store, specs: &[Cow<'_, ServiceSpec>], more: usize) -> Vec<String> {
    let Some(cluster) = store.cluster().filter(|_| more > 0) else { return Vec::new() };
    let may_hide_some = |node: &Node| !node.facts.lists_all_volumes();
    if store.nodes().any(may_hide_some) {
        return Vec::new();
    }
    let is_unused = |volume: &&VolumeSpec| {
        (volume.backup.is_none() && !volume.may_have_snapshots())
            && !specs.iter().any(|spec| spec.template.container.has_volume(&volume.name))
            && store.may_forget_volume(&volume.name).is_ok()
    };
    let surplus = (cluster.volumes.len() + more).saturating_sub(MAX_VOLUMES - SPARE);
    if surplus == 0 {
        return Vec::new();
    }
    let mut unused: Vec<_> = cluster.volumes.iter().map(|volume| &volume.spec).filter(is_unused).collect();
    // The record of a loss goes with the volume's name, so those names go last.
    unused.sort_by_key(|volume| cluster.volume_copies.contains_key(&volume.name));
    unused.into_iter().take(surplus).map(|volume| volume.name.clone()).collect()
}
