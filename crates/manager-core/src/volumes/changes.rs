//! Refuses declarations that would leave a service without the data that it is expected to have.

use model::{
    id::NodeId,
    message,
    request::ApiError,
    service::{
        ServiceSpec,
        container::{Mount, MountSource},
    },
    status::Message,
    validate::Problem,
    volume::copy::{CopyState, confirm_command},
};
use store::Store;

fn describe(source: &MountSource) -> Option<String> {
    match source {
        MountSource::Volume(name) | MountSource::Remote { name, .. } => Some(format!("volume {name}")),
        MountSource::Bind(path) => Some(format!("directory {path}")),
        MountSource::Anonymous => Some("an anonymous volume".to_owned()),
        MountSource::Tmpfs(_) | MountSource::DockerApi => None,
    }
}

/// `owner`: the name of the service or cron.
///
/// # Errors
/// A mount with data is replaced by a volume that does not exist; or a volume
/// is replaced by storage whose contents the managers cannot see. Nobody has confirmed that.
pub(crate) fn check_replaced_volumes(
    store: &Store,
    owner: &str,
    old: &ServiceSpec,
    new: &ServiceSpec,
) -> Result<(), ApiError> {
    let mounts = &new.template.container.mounts;
    // Whoever keeps the old source at another path is migrating the data.
    let is_dropped = |before: &&Mount| !before.cache && mounts.iter().all(|it| it.source != before.source);
    let problems =
        mounts.iter().enumerate().filter(|(_, mount)| !mount.cache).filter_map(|(index, mount)| {
            let dropped = || old.template.container.mounts.iter().filter(is_dropped);
            // A volume may be renamed together with its path, as for a new major version.
            let is_moved = |it: &&Mount| {
                (it.exclusive_volume().and(mount.exclusive_volume())).is_some()
                    && new.template.container.mount_at(&it.target).is_none()
                    && old.template.container.mounts.iter().all(|had| had.source != mount.source)
            };
            let before =
                dropped().find(|it| it.target == mount.target).or_else(|| dropped().find(is_moved))?;
            let message = unconfirmed_replacement(store, owner, before, mount).or_else(|| {
                anonymous_replacement(store, owner, before, mount).filter(|_| new.protects_local_data())
            })?;
            Some(Problem { path: format!("template.container.mounts[{index}].source"), message })
        });
    let problems: Vec<Problem> = problems.collect();
    if problems.is_empty() { Ok(()) } else { Err(problems.into()) }
}

/// # Errors
/// The declaration adds a failover for a volume that cannot fail over. An existing one is
/// reported by `orchctl status`, and does not block the service's releases.
pub(crate) fn check_failover_volume(
    store: &Store,
    old: Option<&ServiceSpec>,
    new: &ServiceSpec,
) -> Result<(), ApiError> {
    let problem = |spec| control::failover::unsupported_volume(store, spec);
    match problem(new) {
        Some(message) if old.and_then(problem).as_ref() != Some(&message) => {
            Err(vec![Problem { path: "failover".into(), message }].into())
        }
        _ => Ok(()),
    }
}

fn unconfirmed_replacement(store: &Store, owner: &str, before: &Mount, after: &Mount) -> Option<Message> {
    let (volume, effect) = match (&before.source, &after.source) {
        (_, MountSource::Volume(name)) => {
            let is_known = store.nodes_with_volume(name).next().is_some() || store.has_home(name);
            ((!is_known).then_some(name)?, "does not exist and would start empty")
        }
        (MountSource::Volume(name), _) => (name, "may be empty"),
        // A plugin finds its data by the volume's name; the local driver by the options.
        (_, MountSource::Remote { name, driver, .. }) if driver != "local" => {
            let is_same = matches!(&before.source, MountSource::Remote { name: old, .. } if old == name);
            let is_known = is_same || store.nodes_with_volume(name).next().is_some();
            ((!is_known).then_some(name)?, "may be empty")
        }
        _ => return None,
    };
    if store.confirmed_nodes(volume).next().is_some() {
        return None;
    }
    let node = store.node_name(node_with_data(store, owner, before)?);
    let (left, taken) = (describe(&before.source)?, describe(&after.source)?);
    Some(message!(VolumeReplaced {
        taken,
        left,
        target: after.target,
        effect,
        command: confirm_command(volume, if node.is_empty() { "NODE" } else { &node })
    }))
}

fn anonymous_replacement(store: &Store, owner: &str, before: &Mount, after: &Mount) -> Option<Message> {
    let has_data = before.writable_path().is_some() || (before.is_remote_share() && !before.read_only);
    node_with_data(store, owner, before).filter(|_| has_data && after.source == MountSource::Anonymous)?;
    let left = describe(&before.source)?;
    Some(message!(AnonymousVolumeReplaces { left, target: after.target }))
}

/// A node on which a mount has or had data; `None`: the mount was never used.
fn node_with_data(store: &Store, owner: &str, mount: &Mount) -> Option<NodeId> {
    let services = store.services().filter(|service| store.declared_name(service) == owner);
    let tasks = services.flat_map(|service| store.tasks_of_service(service.id));
    let last = tasks.filter(|task| !task.observed.container.is_empty()).max_by_key(|task| task.created);
    last.and_then(|task| task.node).or_else(|| {
        let MountSource::Volume(name) = &mount.source else { return None };
        let lost = store.copy_states(name).filter(|(_, state)| *state == CopyState::Lost);
        store.nodes_with_volume(name).chain(lost.map(|(node, _)| node)).next()
    })
}
