//! Files of containers, as tar archives, and where a container is reached.

use std::{
    io,
    net::IpAddr,
    path::Path,
    sync::{MutexGuard, PoisonError},
};

use bollard::{
    body_try_stream,
    models::ContainerInspectResponse,
    query_parameters::{
        ContainerArchiveInfoOptionsBuilder, DownloadFromContainerOptionsBuilder,
        UploadToContainerOptionsBuilder,
    },
};
use bytes::Bytes;
use futures_util::{Stream, StreamExt as _};

use super::{
    Engine,
    error::{Doing, sorted},
};

/// The bit by which the engine says that a file is a directory.
const DIRECTORY: u32 = 1 << 31;

/// A tmpfs of every container, with `/dev/shm` in it.
const DEVICES: &str = "/dev";

/// A copy that is under way, until this is dropped.
pub struct Copying(Engine, String);

impl Drop for Copying {
    fn drop(&mut self) {
        let mut copies = self.0.copies();
        if let Some(place) = copies.iter().position(|container| *container == self.1) {
            copies.swap_remove(place);
        }
    }
}

impl Engine {
    fn copies(&self) -> MutexGuard<'_, Vec<String>> {
        self.0.copies.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether files of a container are being copied. Other calls about it wait meanwhile.
    pub fn is_copying(&self, container: &str) -> bool {
        self.copies().iter().any(|known| known == container)
    }

    /// Makes ready for a copy from or to a path of a container that has started.
    ///
    /// # Errors
    /// The engine cannot be asked, the path is in a tmpfs, or a place of the container is not there
    /// any more; in words.
    pub async fn begin_copy(&self, container: &str, path: &str) -> Result<Copying, String> {
        let failed = |error| sorted(Doing::Use, &error).message;
        let client = self.client().await.map_err(failed)?;
        let found = client.inspect_container(container, None).await.map_err(failed)?;
        if let Some(place) = tmpfs_of(found, path) {
            return Err(format!(
                "{place} is a tmpfs, and the engine would copy to or from the directory under it; while the task \
                 runs, use orchctl exec with cat or tar"
            ));
        }
        self.hold_places(container).await?;
        self.copies().push(container.to_owned());
        Ok(Copying(self.clone(), container.to_owned()))
    }

    async fn hold_places(&self, container: &str) -> Result<(), String> {
        let Some(holds) = self.0.holds.clone() else { return Ok(()) };
        let view = self.look(container).await.map_err(|error| error.message)?;
        let name = super::calls::held_for(view.map(|view| view.labels));
        let places = format!("a mount of {name}");
        crate::engine::mounts::places::within(places, crate::engine::mounts::places::PATIENCE, move || {
            holds.hold_again(&name)
        })
        .await?
    }

    /// What lies at a path, in pieces of an archive.
    ///
    /// # Errors
    /// The engine cannot be asked; in words. So does an item that says what went wrong.
    pub async fn read_archive(
        &self,
        container: &str,
        path: &str,
    ) -> Result<impl Stream<Item = Result<Bytes, String>> + Send + use<>, String> {
        let client = self.client().await.map_err(|error| sorted(Doing::Use, &error).message)?;
        let options = DownloadFromContainerOptionsBuilder::new().path(path).build();
        let pieces = client.download_from_container(container, Some(options));
        Ok(pieces.map(|piece| piece.map_err(|error| sorted(Doing::Use, &error).message)))
    }

    /// Unpacks an archive in a directory.
    ///
    /// # Errors
    /// There is no such directory, it may not be written, or the archive is none; in words.
    pub async fn write_archive(
        &self,
        container: &str,
        directory: &str,
        archive: impl Stream<Item = io::Result<Bytes>> + Send + 'static,
    ) -> Result<(), String> {
        let failed = |error| sorted(Doing::Use, &error).message;
        // Else a file takes the place of a directory of its name, with all that is in it.
        let options =
            UploadToContainerOptionsBuilder::new().path(directory).no_overwrite_dir_non_dir("true").build();
        let client = self.client().await.map_err(failed)?;
        client.upload_to_container(container, Some(options), body_try_stream(archive)).await.map_err(failed)
    }

    /// Whether a path leads to a directory; not when there is nothing.
    pub async fn is_directory(&self, container: &str, path: &str) -> bool {
        let Ok(client) = self.client().await else { return false };
        // A link to a directory is as good as one.
        let path = format!("{}/.", path.trim_end_matches('/'));
        let options = ContainerArchiveInfoOptionsBuilder::new().path(&path).build();
        let found = client.get_container_archive_info(container, Some(options)).await;
        found.is_ok_and(|found| found.file_mode & DIRECTORY != 0)
    }

    /// Where a container's ports are reached from this machine.
    ///
    /// # Errors
    /// It has no network, or the engine cannot be asked; in words.
    pub async fn address(&self, container: &str) -> Result<IpAddr, String> {
        let failed = |error| sorted(Doing::Use, &error).message;
        let client = self.client().await.map_err(failed)?;
        let found = client.inspect_container(container, None).await.map_err(failed)?;
        let mode = found.host_config.and_then(|config| config.network_mode);
        if mode.as_deref() == Some("host") {
            return Ok(IpAddr::from([127, 0, 0, 1]));
        }
        let networks = found.network_settings.and_then(|settings| settings.networks).unwrap_or_default();
        let mut addresses = networks.into_values().filter_map(|network| network.ip_address?.parse().ok());
        addresses.next().ok_or_else(|| "the task is in no network".to_owned())
    }

    /// Waits until a container does not run, or the engine does not tell any more.
    pub async fn until_ended(&self, container: &str) {
        if let Ok(client) = self.client().await {
            client.wait_container(container, None).next().await;
        }
    }
}

/// The tmpfs of a container in which a path lies, unless another mount within that has it.
fn tmpfs_of(container: ContainerInspectResponse, path: &str) -> Option<String> {
    let by_option = container.host_config.and_then(|config| config.tmpfs).unwrap_or_default().into_keys();
    let in_memory = by_option.chain([DEVICES.to_owned()]).map(|place| (place, true));
    let mounts = container
        .mounts
        .into_iter()
        .flatten()
        .filter_map(|mount| Some((mount.destination?, mount.typ.is_some_and(|kind| kind == "tmpfs"))));
    // Only the engine knows where such a path leads.
    let path = Some(Path::new("/").join(path)).filter(|path| path.iter().all(|part| part != ".."))?;
    let around = in_memory.chain(mounts).filter(|(place, _)| path.starts_with(place));
    around.max_by_key(|(place, _)| place.len()).and_then(|(place, is_tmpfs)| is_tmpfs.then_some(place))
}
