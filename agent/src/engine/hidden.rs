//! Containers that run although their engine does not list them: with `live-restore` they outlive a
//! restart of dockerd with another image store or data root
//! (`tests/upstream/docker-store-change-hides-running-containers.sh`). Taken for gone, each would
//! get a successor on the same volumes.

use std::{fs, path::Path};

use model::{message, status::Message};

/// Where the kernel shows control groups, of both versions.
const CGROUPS: &str = "/sys/fs/cgroup";
/// A controller, a slice or two, and the container's own group.
const DEPTH: usize = 4;

/// Why the engine is not to be used, if one of these containers has a process. Reads the machine's
/// control groups unless there is no container.
pub(super) fn problem(unlisted: &[String]) -> Option<Message> {
    let runs = !unlisted.is_empty() && any_runs(Path::new(CGROUPS), unlisted, DEPTH);
    runs.then(|| message!(HiddenContainers))
}

fn any_runs(group: &Path, ids: &[String], depth: usize) -> bool {
    let entries = fs::read_dir(group).into_iter().flatten().flatten();
    entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir())).any(|entry| {
        let (name, path) = (entry.file_name(), entry.path());
        match ids.iter().any(|id| name.to_string_lossy().contains(id)) {
            true => fs::read(path.join("cgroup.procs")).is_ok_and(|processes| !processes.is_empty()),
            false => depth > 1 && any_runs(&path, ids, depth - 1),
        }
    })
}
