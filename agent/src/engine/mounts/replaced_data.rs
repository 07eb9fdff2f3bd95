//! Detects a release that would give a single replica empty storage in place of its data. The
//! managers cannot see that: it depends on the image's `VOLUME`s and on the node's directories.

use std::collections::BTreeSet;

use agent_core::engine::{ContainerRequest, EngineError, EngineErrorKind};
use bollard::query_parameters::InspectImageOptions;
use model::{
    policy::places::{clean, is_under},
    service::{
        container::{ContainerSpec, MountSource},
        storage::PreviousRun,
    },
};

use super::places::{PATIENCE, within};
use crate::engine::{
    Engine,
    error::{Doing, sorted},
};

type Paths = BTreeSet<String>;

impl Engine {
    /// Describes the empty storage that would replace data of the previous release, if there is any.
    pub(in crate::engine) async fn replaced_data(
        &self,
        request: &ContainerRequest,
    ) -> Result<Option<String>, EngineError> {
        let Some(previous) = &request.data.previous else { return Ok(None) };
        let anonymous = request.data.storage.volumes.keys().cloned().collect();
        let old = match self.image_volumes(&previous.image).await {
            Err(error) if error.kind == EngineErrorKind::NotFound => Paths::new(),
            found => found?,
        };
        let new = self.image_volumes(&request.image).await?;
        match replacing_volume(previous, &request.spec, &anonymous, (&old, &new)) {
            Some(fault) => Ok(Some(fault)),
            None => replacing_directory(previous, &request.spec).await,
        }
    }

    async fn image_volumes(&self, image: &str) -> Result<Paths, EngineError> {
        if image.is_empty() {
            return Ok(Paths::new());
        }
        let client = self.client().await.map_err(|error| sorted(Doing::Create, &error))?;
        let found = client.inspect_image(image, None::<InspectImageOptions>).await;
        let config = found.map_err(|error| sorted(Doing::Use, &error))?.config;
        Ok(config.and_then(|config| config.volumes).iter().flatten().map(|path| clean(path)).collect())
    }
}

/// `anonymous`: the paths of the slot's anonymous volumes. `old`, `new`: the `VOLUME`s of the images.
fn replacing_volume(
    previous: &PreviousRun,
    spec: &ContainerSpec,
    anonymous: &Paths,
    (old, new): (&Paths, &Paths),
) -> Option<String> {
    let mut empty = new.iter().filter(|path| spec.mount_at(path).is_none() && !anonymous.contains(*path));
    empty.find_map(|path| {
        let targets = || previous.mounts.iter().map(|mount| clean(&mount.target));
        let is_unmounted = |target: &String| spec.mount_at(target).is_none() && is_under(target, path);
        if let Some(target) = targets().find(is_unmounted) {
            return Some(format!(
                "the mount at {target} was removed, and the image's VOLUME {path} would start empty"
            ));
        }
        let of_image = anonymous.iter().filter(|target| spec.mount_at(target).is_none()).cloned();
        let mut declared = targets().filter(|target| old.contains(target)).chain(of_image);
        let moved = declared.find(|target| !new.contains(target)).filter(|_| !old.contains(path))?;
        Some(format!("the image's VOLUME has moved from {moved} to {path}, which would start empty"))
    })
}

/// A directory may be renamed between releases, so only an empty one in place of a full one counts.
async fn replacing_directory(
    previous: &PreviousRun,
    spec: &ContainerSpec,
) -> Result<Option<String>, EngineError> {
    for mount in &previous.mounts {
        let next = spec.mount_at(&mount.target).filter(|next| next.holds_data()).map(|next| &next.source);
        let (MountSource::Bind(old), Some(MountSource::Bind(new))) = (&mount.source, next) else { continue };
        if old == new {
            continue;
        }
        let paths = [old.clone(), new.clone()];
        let has_files = |path: String| std::fs::read_dir(path).ok().map(|mut files| files.next().is_some());
        let found = within(format!("{old} or {new}"), PATIENCE, move || paths.map(has_files)).await;
        let found = found.map_err(|message| EngineError { kind: EngineErrorKind::Other, message })?;
        if found == [Some(true), Some(false)] {
            return Ok(Some(format!("the empty directory {new} would replace {old}, which has files")));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use model::service::container::Mount;

    use super::*;

    /// `mounted`: the paths of named volumes, before and after the release.
    fn is_refused(mounted: [&[&str]; 2], anonymous: &[&str], images: [&[&str]; 2]) -> bool {
        let mount = |target: &&str| Mount {
            source: MountSource::Volume("data".into()),
            target: (*target).into(),
            read_only: false,
            cache: false,
            shared: false,
            subpath: String::new(),
            propagation: Default::default(),
        };
        let paths = |all: &[&str]| all.iter().map(|path| (*path).to_owned()).collect::<Paths>();
        let [before, after] = mounted.map(|all| all.iter().map(mount).collect());
        let previous = PreviousRun { image: String::new(), mounts: before };
        let spec = ContainerSpec { mounts: after, ..ContainerSpec::default() };
        replacing_volume(&previous, &spec, &paths(anonymous), (&paths(images[0]), &paths(images[1])))
            .is_some()
    }

    #[test]
    fn an_image_volume_does_not_take_the_place_of_a_removed_mount() {
        assert!(is_refused([&["/db"], &[]], &[], [&["/db"], &["/db"]]));
        assert!(is_refused([&["/db/data"], &[]], &[], [&[], &["/db"]]));
        assert!(!is_refused([&["/logs"], &[]], &["/db"], [&["/db"], &["/db"]]));
        assert!(!is_refused([&["/db"], &[]], &["/db"], [&["/db"], &["/db"]]), "a rollback finds its volume");
    }

    #[test]
    fn an_image_may_add_a_volume_but_not_move_one_with_data() {
        assert!(is_refused([&[], &[]], &["/a"], [&["/a"], &["/b"]]));
        assert!(is_refused([&["/a"], &["/a"]], &[], [&["/a"], &["/b"]]));
        assert!(!is_refused([&["/a"], &["/b"]], &[], [&["/a"], &["/b"]]), "the mount has moved too");
        assert!(!is_refused([&[], &[]], &["/a"], [&["/a"], &["/a", "/b"]]));
        assert!(!is_refused([&["/a"], &["/a"]], &[], [&[], &["/tmp"]]));
    }
}
