//! Images that no service needs any more: removed when the engine's disk is nearly full, as kubelet does.
//!
//! Only what this node fetched for services is ever removed. What a container has stays, also a
//! stopped one's, and so do the image that its service's rollback goes to, the last two of each
//! repository, and one that waits for its container.

pub(crate) mod credentials;
pub(crate) mod load;
mod local;
pub(crate) mod share;

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    fs, io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError, atomic::Ordering},
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use agent_core::engine::labels::{PREVIOUS_IMAGE, SERVICE_NAME};
use bollard::{
    errors::Error as DockerError,
    models::ContainerSummary,
    query_parameters::{InspectImageOptions, ListContainersOptionsBuilder, RemoveImageOptions},
};
use model::registry::full_name;

use super::Engine;

/// Where containerd reads it unless its unit says otherwise.
const CONTAINERD_CONFIG: &str = "/etc/containerd/config.toml";
/// How full the engine's disk may be, in percent, unless the admin says otherwise: kubelet's figure.
pub const MAX_USED: u8 = 85;
/// Images are removed until the disk is less full by so many percent.
const ROOM: u8 = 5;
/// Images of each repository that stay.
const KEPT: usize = 2;
/// How long an image waits for its container: the replica before has to drain and stop first.
const AWAITED: Duration = Duration::from_secs(600);
/// In the agent's directory.
const FILE: &str = "images.json";

/// What this node fetched for services.
#[derive(Debug)]
pub struct Images {
    file: PathBuf,
    max_used: u8,
    /// By reference: when a container was last made of it, or it was fetched, in seconds since 1970. No two are
    /// the same: releases may follow each other within a second.
    wanted: Arc<Mutex<BTreeMap<String, u64>>>,
    /// By full name: since when a container is about to be made of it.
    awaited: Mutex<BTreeMap<String, Instant>>,
}

impl Images {
    /// What an earlier agent noted in this directory; above `max_used` percent images are removed, never
    /// at 100.
    pub fn new(directory: &Path, max_used: u8) -> Self {
        let file = directory.join(FILE);
        // Whatever is not known to be ours stays.
        let known = fs::read(&file).ok().and_then(|text| serde_json::from_slice(&text).ok());
        let wanted = Arc::new(Mutex::new(known.unwrap_or_default()));
        Self { file, max_used, wanted, awaited: Mutex::default() }
    }

    /// The agent's directory.
    pub fn directory(&self) -> &Path {
        self.file.parent().unwrap_or(&self.file)
    }

    /// The name by which this image was fetched, unless it has been removed since.
    pub fn fetched_as(&self, image: &str) -> Option<String> {
        let image = full_name(image);
        self.wanted().keys().find(|own| full_name(own) == image).cloned()
    }

    /// An image that was not here was fetched.
    pub async fn fetched(&self, image: &str) {
        let when = after_all(&self.wanted());
        self.wanted().insert(image.to_owned(), when);
        self.save().await;
    }

    /// A container is made of it, or was stopped.
    pub async fn used(&self, image: &str) {
        self.awaited().remove(&full_name(image));
        self.touch(image).await;
    }

    /// Makes it the last one used, if it was fetched here.
    async fn touch(&self, image: &str) {
        let is_older = {
            let wanted = self.wanted();
            wanted.get(image).is_some_and(|when| wanted.values().any(|other| other > when))
        };
        if is_older {
            self.fetched(image).await;
        }
    }

    /// What may go, the longest unused first; `in_use` says what a container has.
    fn unneeded(&self, in_use: &BTreeSet<String>) -> Vec<String> {
        unneeded(&self.wanted(), in_use)
    }

    pub(super) async fn forget(&self, image: &str) {
        self.wanted().remove(image);
        self.save().await;
    }

    fn wanted(&self) -> MutexGuard<'_, BTreeMap<String, u64>> {
        self.wanted.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn awaited(&self) -> MutexGuard<'_, BTreeMap<String, Instant>> {
        let mut awaited = self.awaited.lock().unwrap_or_else(PoisonError::into_inner);
        awaited.retain(|_, since| since.elapsed() < AWAITED);
        awaited
    }

    /// On a thread of its own: a pull has just saturated the disk, and heartbeats must go on.
    async fn save(&self) {
        let (file, wanted) = (self.file.clone(), self.wanted.clone());
        let written = tokio::task::spawn_blocking(move || {
            // Whoever writes last has read last.
            static WRITING: Mutex<()> = Mutex::new(());
            let _one_at_a_time = WRITING.lock();
            let text = serde_json::to_vec(&*wanted.lock().unwrap_or_else(PoisonError::into_inner))?;
            let fresh = file.with_extension("new");
            fs::write(&fresh, text)?;
            fs::rename(&fresh, &file)
        });
        if let Err(error) = written.await.unwrap_or_else(|error| Err(io::Error::from(error))) {
            tracing::warn!(%error, "which images were fetched is not noted: they will stay");
        }
    }
}

impl Engine {
    /// A directory on the disk that has the images, once the engine has said where its own is.
    pub fn image_root(&self) -> Option<String> {
        let root = self.root()?;
        let is_apart = self.0.has_snapshotter.load(Ordering::Relaxed);
        Some(is_apart.then(|| containerd_root(&root, CONTAINERD_CONFIG)).flatten().unwrap_or(root))
    }

    /// Keeps an image from making room for other pulls until a container is made of it.
    pub(super) fn reserve_image(&self, image: &str) {
        if let Some(images) = &self.0.images {
            images.awaited().insert(full_name(image), Instant::now());
        }
    }

    /// Removes images that no service needs, if the disk is too full. What cannot be done is logged: the
    /// pull that follows says what is wrong.
    pub(super) async fn make_room(&self) {
        let (Some(images), Some(root)) = (self.0.images.as_ref(), self.image_root()) else { return };
        if !is_above(&root, images.max_used) {
            return;
        }
        log_removal(self.remove_unneeded(images, Some(&root)).await);
    }

    /// Removes all images that no service needs, after a pull that did not fit. The engine has
    /// given back what came of it, so the disk may not look full, and nobody says how much was
    /// missing.
    pub(super) async fn make_all_room(&self) {
        if let Some(images) = self.0.images.as_ref().filter(|images| images.max_used < 100) {
            log_removal(self.remove_unneeded(images, None).await);
        }
    }

    /// Until the disk of `root` has room again; without one, all of them.
    async fn remove_unneeded(&self, images: &Images, root: Option<&str>) -> Result<usize, DockerError> {
        let client = self.client().await?;
        let all = ListContainersOptionsBuilder::new().all(true).build();
        let containers = client.list_containers(Some(all)).await?;
        let mut in_use = for_rollbacks(&containers);
        // It may have been fetched under another name: with a tag, or with its registry left out.
        let awaited: Vec<String> = images.awaited().keys().cloned().collect();
        let digests: BTreeSet<String> = in_use
            .iter()
            .chain(&awaited)
            .filter_map(|name| Some(name.split_once('@')?.1.to_owned()))
            .collect();
        let is_needed = |name: &String| name.split_once('@').is_some_and(|(_, it)| digests.contains(it));
        let ids: BTreeSet<String> =
            containers.into_iter().filter_map(|container| container.image_id).collect();
        let known: Vec<String> = images.wanted().keys().cloned().collect();
        for image in known {
            match client.inspect_image(&image, None::<InspectImageOptions>).await {
                Ok(found) => {
                    let has_container = found.id.as_ref().is_some_and(|id| ids.contains(id));
                    // It is used now. Its stop would note that, but the next release may come before
                    // the engine has answered the stop.
                    if has_container {
                        images.touch(&image).await;
                    }
                    // Removed by its id, it would take along a tag that somebody has given it.
                    let is_tagged = found.id.as_ref() == Some(&image)
                        && found.repo_tags.is_some_and(|tags| !tags.is_empty());
                    // Nor does it go by its id while it is noted by a name, which has its own turn.
                    in_use.extend(found.id.filter(|id| *id != image));
                    if has_container || is_tagged || found.repo_digests.iter().flatten().any(is_needed) {
                        in_use.insert(image);
                    }
                }
                // Somebody else removed it.
                Err(DockerError::DockerResponseServerError { status_code: 404, .. }) => {
                    images.forget(&image).await
                }
                Err(error @ DockerError::DockerResponseServerError { .. }) => {
                    tracing::warn!(image, %error, "an image cannot be looked at, and stays");
                    in_use.insert(image);
                }
                Err(error) => return Err(error),
            }
        }
        let mut removed = 0;
        for image in images.unneeded(&in_use) {
            // Not before: it may have been asked for while others were removed.
            if images.awaited().contains_key(&full_name(&image)) {
                continue;
            }
            match client.remove_image(&image, None::<RemoveImageOptions>, None).await {
                Ok(_) => removed += 1,
                // Another image is built on it, or a container was made of it just now.
                Err(DockerError::DockerResponseServerError { status_code: 409, .. }) => continue,
                // As the oldest one it would stand before all others for ever.
                Err(error @ DockerError::DockerResponseServerError { .. }) => {
                    tracing::warn!(image, %error, "an image that no service needs cannot be removed");
                    continue;
                }
                Err(error) => return Err(error),
            }
            tracing::info!(image, "removed an image that no service needs");
            images.forget(&image).await;
            if root.is_some_and(|root| !is_above(root, images.max_used.saturating_sub(ROOM))) {
                break;
            }
        }
        Ok(removed)
    }
}

fn log_removal(outcome: Result<usize, DockerError>) {
    match outcome {
        Ok(0) => {}
        Ok(removed) => {
            tracing::info!(removed, "images that no service needs were removed: the disk is nearly full");
        }
        Err(error) => tracing::warn!(%error, "images that no service needs could not be removed"),
    }
}

/// Where the machine's containerd keeps its data, which `data-root` does not move. `None`: the
/// engine runs one of its own, or it is not to be found.
fn containerd_root(engine_root: &str, config: &str) -> Option<String> {
    if Path::new(engine_root).join("containerd/daemon").exists() {
        return None;
    }
    let config = fs::read_to_string(config).ok().and_then(|text| text.parse::<toml::Table>().ok());
    let named = config.as_ref().and_then(|config| config.get("root")?.as_str());
    Some(named.unwrap_or("/var/lib/containerd").to_owned()).filter(|root| Path::new(root).exists())
}

/// The images that the services' rollbacks go to, as the newest container of each says.
fn for_rollbacks(containers: &[ContainerSummary]) -> BTreeSet<String> {
    let mut oldest_first: Vec<&ContainerSummary> = containers.iter().collect();
    oldest_first.sort_by_key(|container| container.created);
    let labels = oldest_first.into_iter().filter_map(|container| container.labels.as_ref());
    let of_service: BTreeMap<&String, &String> =
        labels.filter_map(|labels| labels.get(SERVICE_NAME).zip(labels.get(PREVIOUS_IMAGE))).collect();
    of_service.into_values().cloned().collect()
}

fn unneeded(wanted: &BTreeMap<String, u64>, in_use: &BTreeSet<String>) -> Vec<String> {
    let mut of_repository: BTreeMap<&str, Vec<(Reverse<u64>, &String)>> = BTreeMap::new();
    for (image, when) in wanted {
        of_repository.entry(repository(image)).or_default().push((Reverse(*when), image));
    }
    let mut unneeded: Vec<_> = of_repository
        .into_values()
        .flat_map(|mut images| {
            images.sort_unstable();
            images.into_iter().skip(KEPT)
        })
        .filter(|(_, image)| !in_use.contains(*image))
        .collect();
    unneeded.sort_unstable_by(|one, other| other.cmp(one));
    unneeded.into_iter().map(|(_, image)| image.clone()).collect()
}

/// Whether a directory's disk is fuller than this. One that does not say so counts as empty.
fn is_above(directory: &str, percent: u8) -> bool {
    rustix::fs::statvfs(directory).is_ok_and(|disk| {
        // As df counts: what is reserved for root is nobody's.
        let used = disk.f_blocks.saturating_sub(disk.f_bfree);
        u128::from(used) * 100 > u128::from(used + disk.f_bavail) * u128::from(percent)
    })
}

/// Now, or later than all that is noted.
fn after_all(wanted: &BTreeMap<String, u64>) -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs());
    wanted.values().max().map_or(now, |latest| now.max(latest.saturating_add(1)))
}

/// `registry:5000/team/app:1` is `registry:5000/team/app`.
pub fn repository(image: &str) -> &str {
    let name_at = image.rfind('/').map_or(0, |slash| slash + 1);
    match image[name_at..].find([':', '@']) {
        Some(end) => &image[..name_at + end],
        None => image,
    }
}

#[cfg(test)]
mod tests {
    use agent_core::engine::EngineCall;
    use serde_json::json;

    use super::*;
    use crate::engine::testing::scripted;

    #[test]
    fn images_of_containerds_store_lie_where_that_says_unless_the_engine_runs_its_own() {
        let dir = tempfile::tempdir().unwrap();
        let [engine, data, config] =
            ["docker", "data", "config.toml"].map(|name| format!("{}/{name}", dir.path().display()));
        fs::create_dir(&data).unwrap();
        fs::write(&config, format!("version = 2\nroot = \"{data}\"\n")).unwrap();
        assert_eq!(containerd_root(&engine, &config), Some(data));
        fs::create_dir_all(format!("{engine}/containerd/daemon")).unwrap();
        assert_eq!(containerd_root(&engine, &config), None);
    }

    #[test]
    fn the_last_two_of_a_repository_and_what_containers_have_stay() {
        let wanted = [
            ("r/web:1", 10),
            ("r/web:2", 20),
            ("r/web:3", 30),
            ("r/web:4", 40),
            ("r/web:5", 50),
            ("db:1", 1),
        ];
        let wanted = wanted.map(|(image, when)| (image.to_owned(), when)).into();
        assert_eq!(unneeded(&wanted, &BTreeSet::new()), ["r/web:1", "r/web:2", "r/web:3"]);
        assert_eq!(unneeded(&wanted, &["r/web:2".to_owned()].into()), ["r/web:1", "r/web:3"]);
    }

    #[tokio::test]
    async fn a_release_whose_replica_is_still_stopping_is_one_of_the_last_two() {
        let place = tempfile::tempdir().unwrap();
        let images = Images::new(place.path(), MAX_USED);
        // The first release was stopped after the second had started.
        for image in ["r/app:2", "r/app:1", "r/app:3"] {
            images.fetched(image).await;
        }
        let engine = scripted(|call| match call.strip_prefix("GET /images/") {
            Some(rest) => {
                (200, json!({ "Id": rest.strip_suffix("/json").map(|name| format!("id of {name}")) }))
            }
            None if call.starts_with("GET /containers/json") => {
                (200, json!([{ "ImageID": "id of r/app:2" }, { "ImageID": "id of r/app:3" }]))
            }
            None => (200, json!([])),
        });
        assert_eq!(engine.remove_unneeded(&images, None).await.unwrap(), 1);
        assert_eq!(images.fetched_as("r/app:1"), None);
    }

    #[tokio::test]
    async fn the_image_of_a_rollback_stays_whatever_name_it_was_fetched_by() {
        for (previous, removed) in [("docker.io/library/web:1@sha256:1", 0), ("web@sha256:2", 1)] {
            let place = tempfile::tempdir().unwrap();
            let images = Images::new(place.path(), MAX_USED);
            for image in ["web@sha256:1", "web@sha256:2", "web@sha256:3"] {
                images.fetched(image).await;
            }
            let containers = json!([{ "Labels": { SERVICE_NAME: "web", PREVIOUS_IMAGE: previous } }]);
            let engine = scripted(move |call| match call.strip_prefix("GET /images/") {
                Some(rest) => (200, json!({ "RepoDigests": [rest.split('/').next()] })),
                None if call.starts_with("GET /containers/json") => (200, containers.clone()),
                None => (200, json!([])),
            });
            assert_eq!(
                engine.remove_unneeded(&images, Some("/nowhere")).await.unwrap(),
                removed,
                "{previous}"
            );
        }
    }

    #[tokio::test]
    async fn an_image_that_was_found_or_pulled_stays_until_a_container_is_made_of_it() {
        let place = tempfile::tempdir().unwrap();
        let mut engine = scripted(|call| {
            let is_list = call.starts_with("GET /containers/json") || call.starts_with("DELETE");
            (200, if is_list { json!([]) } else { json!({}) })
        });
        Arc::get_mut(&mut engine.0).unwrap().images = Some(Images::new(place.path(), MAX_USED));
        let images = engine.0.images.as_ref().unwrap();
        let [found, pulled, third, fourth] = ["r/app:web", "r/app:worker", "r/app:cron", "r/app:mail"];
        for image in [found, pulled, third, fourth] {
            images.fetched(image).await;
        }
        engine.call(EngineCall::FindImage { images: vec![found.into()], binds: Vec::new() }).await.unwrap();
        engine.call(EngineCall::Pull { image: pulled.into(), login: None, from: None }).await.unwrap();
        assert_eq!(engine.remove_unneeded(images, Some("/nowhere")).await.unwrap(), 0);
        for image in [found, third, fourth] {
            images.used(image).await;
        }
        assert_eq!(engine.remove_unneeded(images, Some("/nowhere")).await.unwrap(), 1);
        assert_eq!(images.fetched_as(found), None);
    }

    #[tokio::test]
    async fn what_a_tag_meant_before_it_moved_goes_unless_it_has_another() {
        let place = tempfile::tempdir().unwrap();
        let pulls = std::sync::atomic::AtomicUsize::new(0);
        let mut engine = scripted(move |call| match call.strip_prefix("GET /images/") {
            Some(rest) if rest.starts_with("sha256:0") => {
                (200, json!({ "Id": "sha256:0", "RepoTags": ["mine:1"] }))
            }
            Some(rest) if rest.starts_with("sha256:") => (200, json!({ "Id": rest.split('/').next() })),
            Some(_) => (200, json!({ "Id": format!("sha256:{}", pulls.load(Ordering::Relaxed)) })),
            None if call.starts_with("POST /images/create") => {
                pulls.fetch_add(1, Ordering::Relaxed);
                (200, json!({}))
            }
            None if call.starts_with("GET /containers/json") || call.starts_with("DELETE") => {
                (200, json!([]))
            }
            None => (200, json!({})),
        });
        Arc::get_mut(&mut engine.0).unwrap().images = Some(Images::new(place.path(), MAX_USED));
        let images = engine.0.images.as_ref().unwrap();
        images.fetched("r/web:main").await;
        for _ in 0..4 {
            engine
                .call(EngineCall::Pull { image: "r/web:main".into(), login: None, from: None })
                .await
                .unwrap();
        }
        assert_eq!(engine.remove_unneeded(images, None).await.unwrap(), 1);
        let left: Vec<String> = images.wanted().keys().cloned().collect();
        assert_eq!(left, ["r/web:main", "sha256:0", "sha256:2", "sha256:3"]);
    }

    #[tokio::test]
    async fn an_image_that_lost_its_tag_stays_while_it_is_wanted_by_its_digest() {
        let place = tempfile::tempdir().unwrap();
        let images = Images::new(place.path(), MAX_USED);
        for image in ["r/app@sha256:d1", "sha256:1", "sha256:2", "sha256:3", "sha256:4", "sha256:5"] {
            images.fetched(image).await;
        }
        images.awaited().insert(full_name("r/app:main@sha256:d2"), Instant::now());
        let engine =
            scripted(|call| match call.strip_suffix("/json").and_then(|it| it.chars().next_back()) {
                Some(number) if call.starts_with("GET /images/") => {
                    let (id, name) = (format!("sha256:{number}"), format!("r/app@sha256:d{number}"));
                    (200, json!({ "Id": id, "RepoDigests": [name] }))
                }
                _ => (200, json!([])),
            });
        assert_eq!(engine.remove_unneeded(&images, None).await.unwrap(), 1);
        assert_eq!(images.fetched_as("sha256:3"), None);
    }

    #[tokio::test]
    async fn a_pull_or_load_that_does_not_fit_makes_room_for_the_next_try() {
        let full = "write /var/lib/docker/tmp/x: no space left on device";
        let cases = [(full, MAX_USED, 2), (full, 100, 4), ("no such host", MAX_USED, 4)];
        for ((message, max_used, left), loads) in
            cases.into_iter().flat_map(|case| [(case, false), (case, true)])
        {
            let place = tempfile::tempdir().unwrap();
            let mut engine = scripted(move |call| match call {
                _ if call.starts_with("POST") => (500, json!({ "message": message })),
                _ if call.starts_with("GET /images/") => (200, json!({})),
                _ => (200, json!([])),
            });
            Arc::get_mut(&mut engine.0).unwrap().images = Some(Images::new(place.path(), max_used));
            let images = engine.0.images.as_ref().unwrap();
            for image in ["r/web:1", "r/web:2", "r/web:3", "r/web:4"] {
                images.fetched(image).await;
            }
            if loads {
                engine.load(futures_util::stream::empty()).await.unwrap_err();
            } else {
                let pull = EngineCall::Pull { image: "r/web:5".into(), login: None, from: None };
                engine.call(pull).await.unwrap_err();
            }
            assert_eq!(images.wanted().len(), left, "{message}, {max_used} %, loads: {loads}");
        }
    }

    #[tokio::test]
    async fn releases_of_one_second_keep_their_order() {
        let place = tempfile::tempdir().unwrap();
        let images = Images::new(place.path(), MAX_USED);
        for image in ["r/web:3", "r/web:2", "r/web:1", "r/web:4"] {
            images.fetched(image).await;
        }
        images.used("r/web:3").await;
        assert_eq!(images.unneeded(&BTreeSet::new()), ["r/web:2", "r/web:1"]);
    }

    #[tokio::test]
    async fn an_image_is_found_with_or_without_a_tag_beside_its_digest() {
        let place = tempfile::tempdir().unwrap();
        let images = Images::new(place.path(), MAX_USED);
        images.fetched("web@sha256:1").await;
        assert_eq!(images.fetched_as("docker.io/library/web:1@sha256:1").as_deref(), Some("web@sha256:1"));
        assert_eq!(images.fetched_as("web:1@sha256:2"), None);
        assert_eq!(images.fetched_as("other@sha256:1"), None);
    }

    #[tokio::test]
    async fn another_agent_knows_what_was_fetched() {
        let place = tempfile::tempdir().unwrap();
        Images::new(place.path(), MAX_USED).fetched("r/web:1").await;
        let images = Images::new(place.path(), MAX_USED);
        assert!(images.wanted().contains_key("r/web:1"));
        images.forget("r/web:1").await;
        assert!(Images::new(place.path(), MAX_USED).wanted().is_empty());
    }
}
