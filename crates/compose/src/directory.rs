//! A directory as a config or secret: each of its files becomes an object, and is mounted at its own path.

use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
};

use model::{
    hash::Fnv,
    service::item::{FileMode, FileMount, ItemKind},
};

use super::Known;

/// The most files of one directory, which is all that a container mounts.
const MAX_FILES: usize = 64;

/// One file of a directory.
pub(super) struct Entry {
    /// The name of its object in the cluster.
    pub name: String,
    /// Its path in the directory.
    pub path: PathBuf,
    is_executable: bool,
}

/// The files of the directory that is called `name` in the cluster.
pub(super) fn entries(
    name: &str,
    listing: io::Result<BTreeMap<PathBuf, bool>>,
) -> Result<Vec<Entry>, String> {
    let listing = listing.map_err(|error| format!("cannot read the directory: {error}"))?;
    if !(1..=MAX_FILES).contains(&listing.len()) {
        return Err(format!(
            "the directory has {} files, and needs 1 to {MAX_FILES}; mount a volume for more",
            listing.len()
        ));
    }
    let entry = |(path, is_executable): (PathBuf, bool)| {
        // A path may be too long for a name, and have any character.
        let mut hash = Fnv::new();
        hash.write(path.as_os_str().as_encoded_bytes());
        Entry { name: format!("{name}.{:010x}", hash.finish_mixed() >> 24), path, is_executable }
    };
    Ok(listing.into_iter().map(entry).collect())
}

/// The mount itself, or one for each file if it names a directory.
pub(super) fn mounts(mount: FileMount, kind: ItemKind, known: &Known) -> Vec<FileMount> {
    let Some(entries) = known.directories.get(&(kind, mount.name.clone())) else { return vec![mount] };
    let directory = mount.path(kind);
    let of_file = |entry: &Entry| FileMount {
        name: entry.name.clone(),
        target: Some(Path::new(&directory).join(&entry.path).display().to_string()),
        mode: mount.mode.or(entry.is_executable.then_some(FileMode(0o555))),
        ..mount.clone()
    };
    entries.iter().map(of_file).collect()
}
