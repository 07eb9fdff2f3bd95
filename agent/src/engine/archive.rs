//! Files of containers, as tar archives, and where a container is reached.

use std::{io, net::IpAddr};

use bollard::{
    body_try_stream,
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

impl Engine {
    /// Makes ready for copies from and to a container that has started.
    ///
    /// # Errors
    /// The engine cannot be asked, or a place of the container is not there any more; in words.
    pub async fn prepare_copies(&self, container: &str) -> Result<(), String> {
        let Some(holds) = self.0.holds.clone() else { return Ok(()) };
        let view = self.look(container).await.map_err(|error| error.message)?;
        let name = super::calls::held_for(view.map(|view| view.labels));
        let places = format!("a mount of {name}");
        super::places::within(places, super::places::PATIENCE, move || holds.hold_again(&name)).await?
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
