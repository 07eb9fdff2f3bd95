//! Images as other nodes give and get them.

use bollard::query_parameters::{ExportImageOptions, InspectImageOptions};
use bytes::Bytes;
use futures_util::{Stream, StreamExt as _};

use super::load::words;
use crate::{engine::Engine, sharing::Offer};

/// What engines whose images are in containerd's store say of it.
const CONTAINERD: &str = "io.containerd.snapshotter.v1";

impl Engine {
    /// An image that this node has fetched for services.
    ///
    /// # Errors
    /// It has not, or the engine cannot be asked; in words.
    pub async fn offer(&self, image: &str) -> Result<Offer, String> {
        let own = self.0.images.as_ref().and_then(|images| images.fetched_as(image));
        let Some(image) = own.filter(|own| own.contains("@sha256:")) else {
            return Err("this node has not fetched it".to_owned());
        };
        let client = self.client().await.map_err(words)?;
        let id = client.inspect_image(&image, None::<InspectImageOptions>).await.map_err(words)?.id;
        let id = id.ok_or_else(|| "the engine tells no id".to_owned())?;
        Ok(Offer { id, as_published: self.keeps_published_layers().await? })
    }

    /// Whether an image that another node offers saves this one a download.
    ///
    /// # Errors
    /// The engine cannot be asked; in words.
    pub async fn has_use_for(&self, offer: &Offer) -> Result<bool, String> {
        // It came already, and the pull after it failed.
        if self
            .client()
            .await
            .map_err(words)?
            .inspect_image(&offer.id, None::<InspectImageOptions>)
            .await
            .is_ok()
        {
            return Ok(false);
        }
        Ok(offer.as_published || !self.keeps_published_layers().await?)
    }

    /// An image as an archive, in pieces.
    ///
    /// # Errors
    /// The engine cannot be asked; in words. So does an item that says what went wrong.
    pub async fn packed(
        &self,
        id: &str,
    ) -> Result<impl Stream<Item = Result<Bytes, String>> + Send + use<>, String> {
        let client = self.client().await.map_err(words)?;
        Ok(client.export_image(id, None::<ExportImageOptions>).map(|piece| piece.map_err(words)))
    }

    async fn keeps_published_layers(&self) -> Result<bool, String> {
        let info = self.client().await.map_err(words)?.info().await.map_err(words)?;
        Ok(info.driver_status.into_iter().flatten().flatten().any(|word| word == CONTAINERD))
    }
}
