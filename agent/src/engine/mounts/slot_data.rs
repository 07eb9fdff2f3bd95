//! Finds out which mounts are on a network file system, and checks that a slot's data is still
//! there before its next container is created.

use std::{collections::BTreeSet, path::Path};

use agent_core::engine::{ContainerRequest, EngineError, EngineErrorKind, labels::SERVICE_NAME};
use bollard::models::ContainerInspectResponse;
use model::{
    policy::places::clean,
    service::{container::MountSource, storage::is_network_file_system},
};

use super::places::{PATIENCE, within};
use crate::engine::{
    Engine,
    error::{Doing, sorted},
};

impl Engine {
    /// Refuses a container that would start on an empty volume, or in the bare mount point of a
    /// network file system.
    pub(in crate::engine) async fn has_slot_data(
        &self,
        request: &ContainerRequest,
    ) -> Result<(), EngineError> {
        let missing = |fault: String| {
            let service = request.labels.get(SERVICE_NAME).map(String::as_str).unwrap_or_default();
            let message = format!(
                "{fault}; to start without this data: orchctl service update --movable {service}, and then \
                 --movable=false to protect the new data"
            );
            EngineError { kind: EngineErrorKind::MountMissing, message }
        };
        if let Some(fault) = self.replaced_data(request).await? {
            return Err(missing(fault));
        }
        if !request.data.is_required {
            return Ok(());
        }
        for (target, name) in &request.data.storage.volumes {
            let client = self.client().await.map_err(|error| sorted(Doing::Create, &error))?;
            match client.inspect_volume(name).await.map_err(|error| sorted(Doing::Use, &error)) {
                Err(error) if error.kind == EngineErrorKind::NotFound => {
                    return Err(missing(format!(
                        "the anonymous volume at {target} was removed from this node"
                    )));
                }
                found => drop(found?),
            }
        }
        for mount in request.data.storage.network.iter().filter_map(|target| request.spec.mount_at(target)) {
            let MountSource::Bind(source) = &mount.source else { continue };
            let path = source.clone();
            // The final dot makes an automounter mount the directory.
            let is_mounted = within(source.clone(), PATIENCE, move || {
                drop(std::fs::metadata(Path::new(&path).join(".")));
                let (path, table) =
                    (std::fs::canonicalize(path)?, std::fs::read_to_string("/proc/self/mountinfo")?);
                Ok::<_, std::io::Error>(is_on_network(&table, &path))
            });
            let is_mounted =
                is_mounted.await.map_err(|message| EngineError { kind: EngineErrorKind::Other, message })?;
            if !is_mounted.unwrap_or_default() {
                return Err(missing(format!(
                    "the network file system of {source} is not mounted on this node"
                )));
            }
        }
        Ok(())
    }
}

/// The paths in a running container whose writable bind mount is on a network file system. The
/// mount table answers even while the file server does not. If the table cannot be read, all mounts
/// count as local, which keeps the replica on its node.
pub(in crate::engine) async fn network_mounts(container: &ContainerInspectResponse) -> BTreeSet<String> {
    let binds = container.mounts.iter().flatten().filter(|it| it.name.is_none() && it.rw == Some(true));
    let mut targets: BTreeSet<String> =
        binds.filter_map(|mount| Some(clean(mount.destination.as_ref()?))).collect();
    let process = container.state.as_ref().and_then(|state| state.pid).filter(|_| !targets.is_empty());
    let Some(process) = process else { return BTreeSet::new() };
    let table = tokio::fs::read_to_string(format!("/proc/{process}/mountinfo")).await.unwrap_or_default();
    targets.retain(|target| is_on_network(&table, Path::new(target)));
    targets
}

/// Whether a path is on a network file system, by a table in the format of proc_pid_mountinfo(5).
fn is_on_network(table: &str, path: &Path) -> bool {
    let mounts = table.lines().filter_map(|line| {
        let (mount, file_system) = line.split_once(" - ")?;
        Some((mount.split(' ').nth(4)?.replace("\\040", " "), file_system.split(' ').next()?))
    });
    // Of several mounts on one directory, the last one is visible.
    let nearest = mounts.filter(|(point, _)| path.starts_with(point)).max_by_key(|(point, _)| point.len());
    nearest.is_some_and(|(_, kind)| is_network_file_system(kind))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nearest_visible_mount_decides_whether_a_path_is_on_the_network() {
        let table = "\
            22 1 8:1 / / rw shared:1 - ext4 /dev/sda1 rw\n\
            30 22 0:40 / /mnt/beam\\040time rw shared:9 - autofs systemd-1 rw\n\
            31 30 0:41 / /mnt/beam\\040time rw shared:10 - nfs4 nas:/export rw\n\
            32 31 0:42 / /mnt/beam\\040time/scratch rw - tmpfs tmpfs rw\n";
        let is_remote = |path: &str| is_on_network(table, Path::new(path));
        assert!(is_remote("/mnt/beam time") && is_remote("/mnt/beam time/db"));
        assert!(
            !is_remote("/mnt/beam time/scratch/x") && !is_remote("/mnt/beam times") && !is_remote("/srv")
        );
    }
}
