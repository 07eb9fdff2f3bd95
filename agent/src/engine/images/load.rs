//! Archives of images that the engine loads.

use std::{io, path::Path};

use bollard::{errors::Error as DockerError, query_parameters::ImportImageOptionsBuilder};
use bytes::Bytes;
use futures_util::{Stream, TryStreamExt as _};

use crate::engine::{
    Engine, Images,
    error::{DISK_FULL, Doing, sorted},
};

impl Engine {
    /// Where its agent has its files; `None`: it is the engine of no node.
    pub fn agent_directory(&self) -> Option<&Path> {
        self.0.images.as_ref().map(Images::directory)
    }

    /// Loads the images of an archive; returns their names, or ids where they have none. It makes
    /// room as a pull does.
    ///
    /// # Errors
    /// It is none, or the disk is full; in words.
    pub async fn load(
        &self,
        archive: impl Stream<Item = io::Result<Bytes>> + Send + 'static,
    ) -> Result<Vec<String>, String> {
        self.make_room().await;
        let loaded = self.import(archive).await;
        if loaded.as_ref().is_err_and(|why| why.contains(DISK_FULL)) {
            self.make_all_room().await;
        }
        loaded
    }

    async fn import(
        &self,
        archive: impl Stream<Item = io::Result<Bytes>> + Send + 'static,
    ) -> Result<Vec<String>, String> {
        let client = self.client().await.map_err(words)?;
        let mut loaded = Vec::new();
        let options = ImportImageOptionsBuilder::new().quiet(true).build();
        let mut steps = std::pin::pin!(client.import_image_stream(options, archive, None));
        while let Some(step) = steps.try_next().await.map_err(words)? {
            if let Some(message) = step.error_detail.and_then(|detail| detail.message) {
                return Err(message);
            }
            // Such as "Loaded image: lab/web:1".
            let said = step.stream.unwrap_or_default();
            // The containerd image store says this among the names, and reports no error
            // (`tests/upstream/docker-load-ends-well-on-a-full-disk.sh`).
            if said.starts_with("Error unpacking image ") {
                return Err(said.trim().to_owned());
            }
            loaded.extend(said.trim().split_once(": ").map(|(_, name)| name.to_owned()));
        }
        if let Some(images) = &self.0.images {
            // No registry need have what these names mean now, so they are never removed.
            for name in loaded.iter().filter_map(|name| images.fetched_as(name)) {
                images.forget(&name).await;
            }
        }
        Ok(loaded)
    }
}

/// What went wrong, for people.
pub(in crate::engine) fn words(error: DockerError) -> String {
    sorted(Doing::Use, &error).message
}

#[cfg(test)]
mod tests {
    use futures_util::stream::empty;
    use serde_json::json;

    use super::Images;
    use crate::engine::testing::scripted;

    #[tokio::test]
    async fn an_image_that_is_loaded_over_a_pulled_tag_is_not_the_nodes_to_remove() {
        let place = tempfile::tempdir().unwrap();
        let mut engine = scripted(|_| (200, json!({ "stream": "Loaded image: lab/web:1\n" })));
        std::sync::Arc::get_mut(&mut engine.0).unwrap().images = Some(Images::new(place.path(), 85));
        let images = engine.0.images.as_ref().unwrap();
        images.fetched("lab/web:1").await;
        images.fetched("lab/web:2").await;
        engine.load(empty()).await.unwrap();
        assert!(images.fetched_as("lab/web:1").is_none() && images.fetched_as("lab/web:2").is_some());
    }

    #[tokio::test]
    async fn an_image_that_cannot_be_unpacked_is_not_loaded() {
        let engine = |line: &'static str| scripted(move |_| (200, json!({ "stream": format!("{line}\n") })));
        assert_eq!(engine("Loaded image: lab/web:1").load(empty()).await.unwrap(), ["lab/web:1"]);
        let full = "Error unpacking image lab/web:1: write /var/lib/containerd/x: no space left on device";
        assert_eq!(engine(full).load(empty()).await.unwrap_err(), full);
    }
}
