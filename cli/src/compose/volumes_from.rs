//! `volumes_from`: a service gets the mounts of another service of the stack.
//!
//! Compose runs both on one machine. Here only a named volume is certain to have the same files in
//! both, and it keeps them on one node, so every other case is refused.

use std::path::Path;

use model::{
    container::{Mount, MountSource},
    service::ServiceSpec,
};

use super::{
    Known,
    section::{Notes, Section},
};

const KEY: &str = "volumes_from";

/// One entry of `volumes_from`, with the services' names in the cluster.
pub(super) struct VolumesFrom {
    service: String,
    source: String,
    read_only: bool,
    /// Where the entry is in the files.
    path: String,
}

/// Reads the entries of a service, which then depends on their sources, as in Compose.
pub(super) fn read(section: &mut Section<'_>, spec: &mut ServiceSpec, known: &Known) -> Vec<VolumesFrom> {
    let mut entries = Vec::new();
    for (position, text) in section.texts(KEY).iter().enumerate() {
        let path = format!("{}[{position}]", section.at(KEY));
        let Some((name, read_only)) = section.notes.check(&path, parse(text, known)) else { continue };
        let source = known.scoped(name);
        if !spec.needs.contains(&source) {
            spec.needs.push(source.clone());
        }
        entries.push(VolumesFrom { service: spec.name.clone(), source, read_only, path });
    }
    entries
}

fn parse<'a>(text: &'a str, known: &Known) -> Result<(&'a str, bool), String> {
    let (name, mode) = text.split_once(':').unwrap_or((text, "rw"));
    if !known.services.contains(name) {
        return Err(format!(
            "\"{text}\" is not an enabled service of this stack; list its volumes under volumes"
        ));
    }
    match mode {
        "ro" | "rw" => Ok((name, mode == "ro")),
        _ => Err(format!("unknown access mode \"{mode}\"; write {name}:ro or {name}:rw")),
    }
}

/// Adds the inherited mounts. Entries in a cycle are skipped: the cycle is refused as one of
/// dependencies.
pub(super) fn apply(mut entries: Vec<VolumesFrom>, specs: &mut [ServiceSpec], known: &Known, notes: &Notes) {
    // A source may inherit too, so it is completed first. Going backwards lets the last entry win a
    // target, as in Docker.
    let is_ready = |entry: &VolumesFrom, all: &[VolumesFrom]| all.iter().all(|it| it.service != entry.source);
    while let Some(last) = entries.iter().rposition(|entry| {
        entries.iter().filter(|it| it.service == entry.service).all(|it| is_ready(it, &entries))
    }) {
        let entry = entries.remove(last);
        let Some(source) = specs.iter().find(|spec| spec.name == entry.source) else { continue };
        let Some(inherited) = notes.check(&entry.path, inheritable(source, known)) else { continue };
        let Some(spec) = specs.iter_mut().find(|spec| spec.name == entry.service) else { continue };
        let mounts = &mut spec.template.container.mounts;
        for mount in inherited {
            if mounts.iter().all(|own| Path::new(&own.target) != Path::new(&mount.target)) {
                mounts.push(Mount { read_only: mount.read_only || entry.read_only, ..mount });
            }
        }
    }
}

/// The mounts of `source` that another service inherits. Docker does not pass on a tmpfs.
fn inheritable(source: &ServiceSpec, known: &Known) -> Result<Vec<Mount>, String> {
    let name = super::short(&source.name, &known.stack);
    let container = &source.template.container;
    let refuse = |cause: String| {
        Err(format!("service \"{name}\" {cause}; declare a named volume and mount it in both services"))
    };
    let is_on_node = container.volumes().next().is_some();
    let mut mounts = Vec::new();
    for mount in &container.mounts {
        let target = &mount.target;
        match &mount.source {
            MountSource::Tmpfs(_) => continue,
            MountSource::Anonymous => {
                return refuse(format!("has a volume at {target} that is not declared under volumes"));
            }
            MountSource::Volume(_) if mount.cache || source.has_a_node_each() => {
                return refuse(format!("has a separate volume at {target} on each node"));
            }
            MountSource::Bind(_) if !is_on_node => {
                return refuse(format!("mounts a directory at {target}, and may run on another node"));
            }
            MountSource::Volume(_)
            | MountSource::Remote { .. }
            | MountSource::Bind(_)
            | MountSource::DockerApi => mounts.push(mount.clone()),
        }
    }
    if container.volume_names().next().is_none() {
        return refuse("mounts no volume, and a VOLUME of its image cannot be shared".to_owned());
    }
    Ok(mounts)
}
