//! The images that were loaded or built on this node under a name without a registry.

use std::{collections::BTreeSet, sync::atomic::Ordering};

use bollard::{models::ImageSummary, query_parameters::ListImagesOptions};
use model::{node::MAX_LOCAL_REPOSITORIES, registry::short_repository};

use crate::engine::Engine;

impl Engine {
    /// See [`Facts::local_repositories`](model::node::Facts::local_repositories); `None` if the engine does not answer.
    pub(in crate::engine) async fn local_repositories(&self) -> Option<BTreeSet<String>> {
        let images = self.client().await.ok()?.list_images(None::<ListImagesOptions>).await.ok()?;
        Some(repositories(&images, self.0.has_snapshotter.load(Ordering::Relaxed)))
    }
}

/// The classic image store has a digest only for the repository that an image was pulled from. The containerd store has
/// one for every name, so there each tag counts as local: nodes pull by digest, which makes no tag.
fn repositories(images: &[ImageSummary], has_snapshotter: bool) -> BTreeSet<String> {
    let local = images.iter().flat_map(|image| {
        let is_pulled = move |name: &str| {
            !has_snapshotter && image.repo_digests.iter().any(|digest| short_repository(digest) == Some(name))
        };
        let tags = image.repo_tags.iter().filter(|tag| !tag.contains(['<', '@']));
        tags.filter_map(|tag| short_repository(tag)).filter(move |name| !is_pulled(name))
    });
    local.collect::<BTreeSet<_>>().into_iter().take(MAX_LOCAL_REPOSITORIES).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn image_is_local_under_each_short_name_that_it_was_not_pulled_by() {
        let image = |tags: &[&str], digests: &[&str]| ImageSummary {
            repo_tags: tags.iter().map(|tag| (*tag).to_owned()).collect(),
            repo_digests: digests.iter().map(|name| format!("{name}@sha256:{}", "0".repeat(64))).collect(),
            ..ImageSummary::default()
        };
        let images = [
            image(&["lab/web:1", "registry.example/web:1"], &[]),
            image(&["nginx:1.27", "proxy:1"], &["nginx"]),
            image(&["<none>:<none>"], &["postgres"]),
        ];
        assert_eq!(Vec::from_iter(repositories(&images, false)), ["lab/web", "proxy"]);
        assert_eq!(Vec::from_iter(repositories(&images, true)), ["lab/web", "nginx", "proxy"]);
    }
}
