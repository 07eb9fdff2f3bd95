//! One call of the agent, carried out. Each has a time limit that says when its outcome counts as unknown.

use std::{collections::HashMap, path::Path, sync::atomic::Ordering, time::Duration};

use agent_core::engine::{
    ContainerRequest, ContainerStatus, ContainerView, DiscardVolumes, EngineCall, EngineError,
    EngineErrorKind, OpOutcome, labels::Labels,
};
use bollard::{
    Docker,
    errors::Error as DockerError,
    models::{ImageInspect, Mount as DockerMount},
    query_parameters::{
        CreateContainerOptionsBuilder, CreateImageOptionsBuilder, InspectImageOptions,
        ListContainersOptionsBuilder, RemoveContainerOptionsBuilder, StopContainerOptionsBuilder,
    },
};
use futures_util::TryStreamExt;
use model::{
    node::session::ImageSource,
    registry::{DefaultRegistry, ImageName, where_from},
    service::ImagePin,
};
use rustix::fs::{XattrFlags, setxattr};
use time::OffsetDateTime;

use super::{
    CREATE_TIMEOUT, Engine, create,
    error::{DISK_FULL, Doing, sorted, within},
    images::repository,
    view,
};
use crate::{
    docker_api::DockerApi,
    engine::{
        images::{credentials, credentials::Login},
        logs::cause,
        mounts::{hold::Holds, places, slot_data},
    },
    host::ports::are_free_for,
    sharing,
};

/// An engine that lives answers a ping in milliseconds.
const PING: Duration = Duration::from_secs(5);
/// Reading and removing take tens of milliseconds, seconds on a machine that is overloaded.
const SHORT: Duration = Duration::from_secs(60);
/// Starts queue in the engine.
const START: Duration = Duration::from_secs(120);
/// What a stop may take beyond its grace.
const STOP_MARGIN: Duration = Duration::from_secs(30);
/// The engine's own default.
const DEFAULT_GRACE: Duration = Duration::from_secs(10);
/// What SELinux lets containers read, as `docker run -v …:z` labels it.
const CONTAINER_FILE: &[u8] = b"system_u:object_r:container_file_t:s0";
/// A large image over a slow line.
const PULL: Duration = Duration::from_secs(3_600);
/// An engine says nothing while layers wait for those of other pulls, or a large one is unpacked.
const STALLED: Duration = Duration::from_secs(900);
/// A registry that does not answer must not hold up a service whose image is here.
const RESOLVE: Duration = Duration::from_secs(15);

const RESOLV_CONF: &str = "/etc/resolv.conf";

type Outcome = Result<OpOutcome, EngineError>;

impl Engine {
    /// Carries out a call. Dropping the future abandons it; the engine may finish it all the same.
    pub async fn call(&self, call: EngineCall) -> Outcome {
        match call {
            EngineCall::Ping => within(PING, self.ping()).await,
            EngineCall::Pull { image, login, from } => within(PULL, self.pull(&image, login, from)).await,
            EngineCall::Create(request) => within(CREATE_TIMEOUT, self.create(&request)).await,
            EngineCall::Start { container } => within(START, self.start(&container)).await,
            EngineCall::Stop { container, grace } => {
                let grace = match grace {
                    Some(grace) => grace,
                    None => within(SHORT, self.own_grace(&container)).await?,
                };
                within(grace + STOP_MARGIN, self.stop(&container, grace)).await
            }
            EngineCall::Remove { container, keep, force, volumes } => {
                if let Some(attempt) = keep {
                    self.keep_last_words(&container, attempt).await;
                }
                within(SHORT, self.remove(&container, force, volumes)).await
            }
            EngineCall::Diagnose { container, diagnosis, attempt, runs_on } => {
                self.diagnose(&container, &diagnosis, attempt, runs_on).await
            }
            EngineCall::RunHooks { container, hooks, within, attempt } => {
                self.run_hooks(&container, &hooks, within, attempt).await
            }
            EngineCall::Inspect { container } => within(SHORT, self.examine(&container)).await,
            EngineCall::FindImage { images, binds } => within(SHORT, self.find(&images, binds)).await,
            EngineCall::ResolveImage { image, registry, current, login } => {
                self.resolve(&image, &registry, current, login).await.map(OpOutcome::Resolved)
            }
        }
    }

    async fn ping(&self) -> Outcome {
        self.client().await.map_err(using)?.ping().await.map_err(using)?;
        Ok(OpOutcome::Done)
    }

    async fn pull(
        &self,
        image: &str,
        given: Option<model::registry::Login>,
        from: Option<ImageSource>,
    ) -> Outcome {
        let login = given.map_or_else(|| self.0.logins.of(image), |login| Login::given(image, login));
        let pulling = |error| {
            let EngineError { kind, message } = sorted(Doing::Pull, &error);
            EngineError { kind, message: login.explain(credentials::advised(image, kind, message)) }
        };
        let client = self.client().await.map_err(pulling)?;
        self.reserve_image(image);
        let before =
            client.inspect_image(image, None::<InspectImageOptions>).await.ok().map(|found| found.id);
        let was_here = before.is_some();
        self.make_room().await;
        if let Some((source, directory)) = from.zip(self.agent_directory()).filter(|_| !was_here)
            && let Err(error) = sharing::take(self, directory, &source, image).await
        {
            let error = format!("{error:#}");
            tracing::info!(image, node = %source.node, error, "the registry is asked for all layers");
        }
        let options = CreateImageOptionsBuilder::new().from_image(&with_tag(image)).build();
        let mut progress = client.create_image(Some(options), None, login.credentials.clone());
        let stalled = |_| EngineError {
            kind: EngineErrorKind::Timeout,
            message: format!("the pull has made no progress for {} s", STALLED.as_secs()),
        };
        let failure: Option<EngineError> = loop {
            match tokio::time::timeout(STALLED, progress.try_next()).await {
                Ok(Ok(Some(step))) => {
                    if let Some(error) = step.error_detail.and_then(|detail| detail.message) {
                        break Some(pulling(DockerError::DockerStreamError { error }));
                    }
                }
                Ok(Ok(None)) => break None,
                Ok(Err(error)) => break Some(pulling(error)),
                Err(elapsed) => break Some(stalled(elapsed)),
            }
        };
        if let Some(error) = failure {
            if error.message.contains(DISK_FULL) {
                self.make_all_room().await;
            }
            return Err(error);
        }
        // Again: the pull may have taken long.
        self.reserve_image(image);
        if let Some(images) = self.0.images.as_ref().filter(|_| !was_here) {
            images.fetched(image).await;
        }
        // The tag has moved, and what it meant is now known by its id alone.
        if let Some(images) = self.0.images.as_ref().filter(|images| images.fetched_as(image).is_some())
            && let Some(old) = before.flatten()
            && client
                .inspect_image(image, None::<InspectImageOptions>)
                .await
                .is_ok_and(|now| now.id.as_ref() != Some(&old))
        {
            images.fetched(&old).await;
        }
        Ok(OpOutcome::Done)
    }

    async fn find(&self, images: &[String], binds: Vec<String>) -> Outcome {
        let (devices, binds): (Vec<_>, Vec<_>) =
            binds.into_iter().partition(|path| path.starts_with("/dev/"));
        if !binds.is_empty() {
            let look = places::within(binds.join(" or "), places::PATIENCE, move || places::exist(&binds));
            look.await.map_err(|message| EngineError { kind: EngineErrorKind::Other, message })??;
        }
        let client = self.client().await.map_err(using)?;
        for device in &devices {
            places::exists_for_engine(&client, device).await?;
        }
        for image in images {
            self.reserve_image(image);
            match client.inspect_image(image, None::<InspectImageOptions>).await {
                Ok(_) => return Ok(OpOutcome::Found(true)),
                Err(error) => match sorted(Doing::Use, &error) {
                    error if error.kind == EngineErrorKind::NotFound => {}
                    error => return Err(error),
                },
            }
        }
        Ok(OpOutcome::Found(false))
    }

    async fn create(&self, request: &ContainerRequest) -> Outcome {
        let creating = |error| sorted(Doing::Create, &error);
        let client = self.client().await.map_err(creating)?;
        if let Some(networks) = &self.0.networks {
            let made = networks.make(self, &request.networks).await;
            made.map_err(|error| {
                let kind = if error.is_temporary() { EngineErrorKind::InUse } else { EngineErrorKind::Other };
                EngineError { kind, message: error.to_string() }
            })?;
        }
        let options = CreateContainerOptionsBuilder::new().name(&request.name).build();
        let mut files = self.files(request)?;
        self.is_what_was_signed(request).await?;
        self.has_free_ports(request).await?;
        self.are_mounted(request).await?;
        self.has_slot_data(request).await?;
        self.has_no_predecessor(request).await?;
        self.make_directories(request).await?;
        let request = self.with_places(request).await?;
        // From here on something is held for the container, and a refusal has to let go of it.
        let made = async {
            let with_subpaths = self.with_subpaths(&client, &request, &held_for(labels_of(&request))).await?;
            let request = with_subpaths.as_ref().unwrap_or(&request);
            let is_alone = request.networks.is_empty() && !request.spec.security.network_host;
            let isolated =
                if is_alone { self.isolated(&request.labels).await.map_err(creating)? } else { None };
            // On the default bridge and in the node's network the engine answers no names.
            if isolated.is_some() || !request.networks.is_empty() {
                files.extend(self.resolver(request).await?);
            }
            files.extend(self.docker_api(request, &held_for(labels_of(request)))?);
            let mut body = create::body(request, files, self.cpu_millis(), isolated);
            self.hand_over(&client, &request.devices, &mut body).await?;
            let create = async { client.create_container(Some(options), body).await.map_err(creating) };
            self.with_complete_volumes(request, create).await
        };
        let created = match made.await {
            Ok(created) => {
                if let Some(images) = &self.0.images {
                    images.used(&request.image).await;
                }
                created
            }
            Err(error) => {
                // One that may be there all the same still gets its places.
                if let Some(labels) = labels_of(&request)
                    && !self.may_be_made(&request.name, error.kind).await
                {
                    self.withdraw_docker_api(&held_for(Some(labels)));
                    self.release(labels, Holds::forget).await;
                }
                return Err(error);
            }
        };
        // Such as a memory limit on a kernel that cannot enforce it.
        for warning in created.warnings {
            tracing::warn!(container = %request.name, %warning, "the engine could not do all that was asked");
            if create::is_security(&warning) {
                // Without it the container would be less bounded than it was promised to be.
                self.remove(&created.id, true, DiscardVolumes::All).await?;
                let message = format!("this node cannot hold the container as it has to: {warning}");
                return Err(EngineError { kind: EngineErrorKind::Invalid, message });
            }
        }
        self.connect(&created.id, request.networks.get(1..).unwrap_or_default()).await.map_err(creating)?;
        self.link_docker_api(&created.id, &request.spec).await?;
        Ok(OpOutcome::Created { id: created.id })
    }

    /// Whether a container may be there, or still come, although its create has failed so.
    pub(super) async fn may_be_made(&self, name: &str, failure: EngineErrorKind) -> bool {
        if failure != EngineErrorKind::Other {
            return failure.is_uncertain();
        }
        // The call is over, so a look settles it. No removal follows for what was never made.
        !self.inspect(name).await.is_err_and(|error| error.kind == EngineErrorKind::NotFound)
    }

    /// Off the runtime's thread: each port takes milliseconds, and there may be a hundred.
    async fn has_free_ports(&self, request: &ContainerRequest) -> Result<(), EngineError> {
        if request.spec.ports.is_empty() {
            return Ok(());
        }
        let (engine, request) = (self.clone(), request.clone());
        let look = tokio::task::spawn_blocking(move || are_free_for(&request, &engine.0.refused));
        look.await
            .map_err(|error| EngineError { kind: EngineErrorKind::Other, message: error.to_string() })?
    }

    /// The mount by which a container bypasses the engine's resolver, unless its service brings its own.
    async fn resolver(&self, request: &ContainerRequest) -> Result<Option<DockerMount>, EngineError> {
        let brings_own = request.spec.mounts.iter().any(|mount| mount.target == RESOLV_CONF)
            || request.spec.files().any(|(kind, file)| file.path(kind) == RESOLV_CONF);
        let networks = self.0.networks.as_ref().filter(|_| !brings_own);
        // An engine on another machine does not find the file.
        let Some(networks) = networks.filter(|_| self.0.address.starts_with("unix://")) else {
            return Ok(None);
        };
        let file = networks.resolver(&request.networks, &request.spec.runtime).await.map_err(|error| {
            EngineError {
                kind: EngineErrorKind::Other,
                message: format!("writing the container's {RESOLV_CONF}: {error}"),
            }
        })?;
        Ok(file.map(|file| self.own_file(&file, RESOLV_CONF.to_owned())))
    }

    /// The request with the places of this machine that its container is to get, held for it until it has started.
    async fn with_places(&self, request: &ContainerRequest) -> Result<ContainerRequest, EngineError> {
        let binds: Vec<&str> = request.spec.binds().collect();
        if binds.is_empty() && request.spec.mounts.iter().all(|mount| mount.subpath.is_empty()) {
            return Ok(request.clone());
        }
        let (engine, request) = (self.clone(), request.clone());
        let look = places::within(binds.join(" or "), places::PATIENCE, move || {
            let own: Vec<String> = engine.own_places().into_iter().chain(places::of_managers()).collect();
            let container = held_for(labels_of(&request));
            if let Some(holds) = &engine.0.holds {
                // What an earlier try left.
                holds.forget(&container);
            }
            places::resolved(&request, &container, &own, engine.0.holds.as_ref())
        });
        look.await.map_err(|message| EngineError { kind: EngineErrorKind::Other, message })?
    }

    /// Lets go of the places that were held for a container, by [`Holds::release`] or
    /// [`Holds::forget`].
    async fn release(&self, labels: Labels, how: fn(&Holds, &str)) {
        let Some(holds) = self.0.holds.clone() else { return };
        let release = tokio::task::spawn_blocking(move || how(&holds, &held_for(Some(labels))));
        if let Err(error) = release.await {
            tracing::error!(%error, "places of a container are still held");
        }
    }

    /// Of a signed image the engine's has to be the one that the signatures name.
    async fn is_what_was_signed(&self, request: &ContainerRequest) -> Result<(), EngineError> {
        if request.spec.signatures.is_empty() {
            return Ok(());
        }
        let creating = |error| sorted(Doing::Create, &error);
        let digest = ImageName::parse(&request.spec.image).filter(ImageName::is_digest);
        let digest = digest.map_or("no digest", |name| name.reference);
        let client = self.client().await.map_err(creating)?;
        let image =
            client.inspect_image(&request.image, None::<InspectImageOptions>).await.map_err(creating)?;
        let known = image.repo_digests.unwrap_or_default();
        if known.iter().any(|known| known.split_once('@').is_some_and(|(_, known)| known == digest)) {
            return Ok(());
        }
        let message = format!(
            "the engine's image {} is not the one that was signed, {digest}, but {}",
            request.image,
            if known.is_empty() { "of no registry".to_owned() } else { known.join(", ") }
        );
        Err(EngineError { kind: EngineErrorKind::Invalid, message })
    }

    /// The container's secrets and configs as mounts. Without one of them it is not made.
    fn files(&self, request: &ContainerRequest) -> Result<Vec<DockerMount>, EngineError> {
        let Some(task) = request.files else { return Ok(Vec::new()) };
        let mounts = request.spec.files().zip(0u32..).map(|((kind, mount), place)| {
            let path = self.0.files.as_ref().and_then(|files| files.path(task, place));
            let path = path.filter(|path| path.exists()).ok_or_else(|| EngineError {
                kind: EngineErrorKind::Other,
                message: format!("{kind} {} is not in this node's memory any more", mount.name),
            })?;
            // A declaration names owners by their numbers in the container.
            if let Some((user, group)) = self.remapped_root() {
                let shifted = |first: u32, own: Option<u32>| Some(first.saturating_add(own.unwrap_or(0)));
                let given =
                    std::os::unix::fs::chown(&path, shifted(user, mount.uid), shifted(group, mount.gid));
                given.map_err(|error| EngineError {
                    kind: EngineErrorKind::Other,
                    message: format!("{kind} {} cannot be given to its owner: {error}", mount.name),
                })?;
            }
            Ok(self.own_file(&path, mount.path(kind)))
        });
        mounts.collect()
    }

    /// The mount of a file that the agent has written. The engine labels no mount of this kind for
    /// SELinux. A failure stops nothing: the machine may be permissive.
    fn own_file(&self, path: &Path, target: String) -> DockerMount {
        if self.0.has_selinux.load(Ordering::Relaxed)
            && let Err(error) = setxattr(path, "security.selinux", CONTAINER_FILE, XattrFlags::empty())
        {
            tracing::warn!(path = %path.display(), %error, "SELinux may keep its container from reading a file");
        }
        create::file(path, target)
    }

    async fn start(&self, container: &str) -> Outcome {
        let client = self.client().await.map_err(using)?;
        if let Err(error) = client.start_container(container, None).await.map_err(using) {
            return Err(self.without_places(container).await.unwrap_or(error));
        }
        if let Some(networks) = &self.0.networks {
            networks.routing().container_started();
        }
        let outcome = self.inspect(container).await;
        if let Ok(OpOutcome::Container(view)) = &outcome {
            self.release(view.labels, Holds::release).await;
        }
        outcome
    }

    /// A container that was made before the machine started again, and whose places are not held any more: it goes, so that another one is
    /// made.
    async fn without_places(&self, container: &str) -> Option<EngineError> {
        let holds = self.0.holds.as_ref()?;
        let inspected = self.client().await.ok()?.inspect_container(container, None).await.ok()?;
        let mounts = inspected.host_config?.mounts.unwrap_or_default();
        let sources = mounts.into_iter().filter_map(|mount| mount.source);
        let held: Vec<String> = sources.filter(|source| holds.is_own(Path::new(source))).collect();
        // One that is there may be of a file server that is away.
        let is_gone = |source: &String| matches!(Path::new(source).try_exists(), Ok(false));
        let look =
            places::within(held.join(" or "), places::PATIENCE, move || held.into_iter().find(is_gone));
        let gone = look.await.ok()??;
        self.remove(container, true, DiscardVolumes::All).await.ok()?;
        let message = format!("container {container} was made for {gone}, which is not held any more");
        Some(EngineError { kind: EngineErrorKind::NotFound, message })
    }

    /// The grace that a container was made with.
    async fn own_grace(&self, container: &str) -> Result<Duration, EngineError> {
        let client = self.client().await.map_err(using)?;
        let found = client.inspect_container(container, None).await.map_err(using)?;
        let seconds = found.config.and_then(|config| u64::try_from(config.stop_timeout?).ok());
        Ok(seconds.map_or(DEFAULT_GRACE, Duration::from_secs))
    }

    async fn stop(&self, container: &str, mut grace: Duration) -> Outcome {
        let client = self.client().await.map_err(using)?;
        let before = self.signalled_before(&client, container).await;
        if let Some(ago) = before {
            let end = tokio::time::Instant::now() + grace.saturating_sub(ago);
            let _ = tokio::time::timeout_at(end, self.until_ended(container)).await;
            // Nothing is left of it unless the wait broke.
            grace = end.saturating_duration_since(tokio::time::Instant::now());
        }
        let seconds = i32::try_from(create::whole_seconds(grace)).unwrap_or(i32::MAX);
        let options = StopContainerOptionsBuilder::new().t(seconds);
        tokio::select! {
            stopped = client.stop_container(container, Some(options.build())) => stopped.map(drop).map_err(using)?,
            () = self.note_signal(&client, container), if before.is_none() => {}
        }
        if let Some(images) = &self.0.images
            && let Ok(found) = client.inspect_container(container, None).await
            && let Some(image) = found.config.and_then(|config| config.image)
        {
            // What ran until now is the way back, not a release that failed in between.
            images.used(&image).await;
        }
        self.inspect(container).await
    }

    async fn remove(&self, container: &str, force: bool, volumes: DiscardVolumes) -> Outcome {
        let client = self.client().await.map_err(using)?;
        self.forget_signal(container).await;
        // `v` spares the volumes that were mounted by name.
        let options =
            RemoveContainerOptionsBuilder::new().force(force).v(volumes == DiscardVolumes::All).build();
        // One that never started may have places held for it, and any may have a socket.
        let has_any = self.0.holds.as_ref().is_some_and(Holds::has_any)
            || self.0.docker_api.as_ref().is_some_and(DockerApi::has_any);
        let held = if has_any { self.look(container).await.ok().flatten() } else { None };
        let (engine, container, is_held) = (self.clone(), container.to_owned(), held.is_some());
        let removal = async move {
            client.remove_container(&container, Some(options)).await.map_err(using)?;
            if let DiscardVolumes::Only(names) = volumes {
                for volume in names {
                    if let Err(error) = engine.remove_volume(&volume).await {
                        tracing::warn!(volume, error, "a cache volume was not removed");
                    }
                }
            }
            if let Some(view) = held {
                engine.withdraw_docker_api(&held_for(Some(view.labels)));
                engine.release(view.labels, Holds::forget).await;
            }
            Outcome::Ok(OpOutcome::Done)
        };
        if !is_held {
            return removal.await;
        }
        // The engine finishes a removal that is given up, and no other one follows then. With an
        // engine that hangs it does not get past the look, so these tasks do not pile up.
        tokio::spawn(removal)
            .await
            .map_err(|error| EngineError { kind: EngineErrorKind::Other, message: error.to_string() })?
    }

    /// A look, with what its log says of why it does not answer.
    async fn examine(&self, container: &str) -> Outcome {
        let mut outcome = self.inspect(container).await?;
        if let OpOutcome::Container(view) = &mut outcome
            && matches!(view.status, ContainerStatus::Running { .. })
        {
            view.cause = cause::in_log(&self.client().await.map_err(using)?, &view.id).await.map(Box::new);
        }
        Ok(outcome)
    }

    async fn inspect(&self, container: &str) -> Outcome {
        match self.look(container).await? {
            Some(view) => Ok(OpOutcome::Container(view)),
            None => Err(EngineError {
                kind: EngineErrorKind::Conflict,
                message: format!("container {container} does not carry this agent's labels"),
            }),
        }
    }

    /// A container, one that ended with what its log names as the cause; `None` when it is not one of ours.
    pub(super) async fn look(&self, container: &str) -> Result<Option<ContainerView>, EngineError> {
        let client = self.client().await.map_err(using)?;
        let asked = std::time::SystemTime::now();
        let mut inspected = match client.inspect_container(container, None).await.map_err(using) {
            Err(error) if error.kind == EngineErrorKind::Other => {
                return damaged(&client, container).await.map(Some).ok_or(error);
            }
            inspected => inspected?,
        };
        let network = slot_data::network_mounts(&inspected).await;
        self.hide_backup_pause(&mut inspected, asked);
        let mut view = view::view(inspected, OffsetDateTime::now_utc());
        if let Some(view) = &mut view {
            view.storage.network = network;
        }
        if let Some(view) = view.as_mut().filter(|view| matches!(view.status, ContainerStatus::Ended { .. }))
        {
            view.cause = cause::in_log(&client, &view.id).await.map(Box::new);
        }
        Ok(view)
    }

    /// What a reference means. An image of this node is what it is under its tag, unless it is a
    /// registry's too: then what that has under the tag now. `default`: the only registry that is
    /// asked about a name which tells none. `current`: not what it had under the tag earlier.
    async fn resolve(
        &self,
        image: &str,
        default: &DefaultRegistry,
        current: bool,
        given: Option<model::registry::Login>,
    ) -> Result<ImagePin, EngineError> {
        if image.contains("@sha256:") {
            return Ok(ImagePin::Digest(image.to_owned()));
        }
        let client = self.client().await.map_err(using)?;
        let local = match client.inspect_image(image, None::<InspectImageOptions>).await {
            Ok(local) => Some(local),
            Err(error) => match using(error) {
                error if error.kind == EngineErrorKind::NotFound => None,
                error => return Err(error),
            },
        };
        let id = local.as_ref().and_then(|local| local.id.clone());
        let missing = |why: &str| EngineError {
            kind: EngineErrorKind::ImageMissing,
            message: format!("image {image} is not on this node, and {why}"),
        };
        let Some(name) = default.complete(image) else {
            return id.map(ImagePin::LocalId).ok_or_else(|| missing(&where_from(image)));
        };
        let login = given.map_or_else(|| self.0.logins.of(&name), |login| Login::given(&name, login));
        let registry = RegistryOf { client: &client, login, repository: repository(&name) };
        let refused = |refusal: EngineError| EngineError {
            kind: EngineErrorKind::ImageMissing,
            message: format!("its registry says: {}", refusal.message),
        };
        let known = match local.zip(id) {
            Some((local, id)) => match registry.knows(&local, &id).await {
                Ok(Some(known)) => Some(known),
                Err(refusal) if current => return Err(refused(refusal)),
                Ok(None) | Err(_) => return Ok(ImagePin::LocalId(id)),
            },
            None => None,
        };
        match (registry.digest(&name).await, known) {
            (Err(refusal), Some(_)) if current => Err(refused(refusal)),
            (Ok(digest), _) | (Err(_), Some(digest)) => Ok(ImagePin::Digest(digest)),
            (Err(refusal), None) => Err(missing(&refused(refusal).message)),
        }
    }
}

/// A container of ours that does not run and that the engine only lists, as when a power cut has
/// cost it its layer.
async fn damaged(client: &Docker, container: &str) -> Option<ContainerView> {
    let filters = HashMap::from([("id", vec![container])]);
    let options = ListContainersOptionsBuilder::new().all(true).filters(&filters).build();
    view::of_ended(client.list_containers(Some(options)).await.ok()?.pop()?)
}

/// The registry of one image, as the engine reaches it.
struct RegistryOf<'a> {
    client: &'a Docker,
    login: Login,
    repository: &'a str,
}

impl RegistryOf<'_> {
    /// The digest by which the registry has an image of this node; `None`: it was only built or
    /// loaded here.
    ///
    /// # Errors
    /// Only the registry can tell, and it is away or refuses the login.
    async fn knows(&self, local: &ImageInspect, id: &str) -> Result<Option<String>, EngineError> {
        let mut digests = local.repo_digests.iter().flatten();
        let is_id = |known: &String| known.split_once('@').is_some_and(|(_, digest)| digest == id);
        if digests.clone().any(is_id) {
            // The containerd image store: an image's id is its manifest's digest, and each image
            // has one, wherever it is from.
            return match self.digest(&format!("{}@{id}", self.repository)).await {
                Err(refusal) if refusal.kind == EngineErrorKind::ImageMissing => Ok(None),
                answer => answer.map(Some),
            };
        }
        Ok(digests.find(|known| same_repository(known, self.repository)).cloned())
    }

    /// What the registry has under a name, by its digest; or why not.
    async fn digest(&self, name: &str) -> Result<String, EngineError> {
        let asking = self.client.inspect_registry_image(name, self.login.credentials.clone());
        let asked = tokio::time::timeout(RESOLVE, asking).await;
        let answer = asked.unwrap_or(Err(DockerError::RequestTimeoutError)).map_err(|error| {
            let EngineError { kind, message } = sorted(Doing::Pull, &error);
            EngineError { kind, message: self.login.explain(message) }
        })?;
        let digest = answer.descriptor.digest.ok_or_else(|| EngineError {
            kind: EngineErrorKind::Other,
            message: "it names no digest".to_owned(),
        })?;
        Ok(format!("{}@{digest}", self.repository))
    }
}

/// Engines name images of Docker Hub in short.
fn same_repository(image: &str, repository: &str) -> bool {
    let place = |image| ImageName::parse(image).map(|name| (name.host, name.repository()));
    place(image) == place(repository)
}

fn labels_of(request: &ContainerRequest) -> Option<Labels> {
    Labels::parse(|key| request.labels.get(key).map(String::as_str))
}

/// What names the places that are held for a container: its task and attempt.
pub(super) fn held_for(labels: Option<Labels>) -> String {
    labels.map_or_else(|| "unknown".to_owned(), |labels| format!("{}.{}", labels.task, labels.attempt))
}

fn using(error: DockerError) -> EngineError {
    sorted(Doing::Use, &error)
}

/// Without a tag the engine would fetch every tag there is.
fn with_tag(image: &str) -> String {
    if repository(image).len() == image.len() { format!("{image}:latest") } else { image.to_owned() }
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeMap, sync::Arc};

    use agent_core::action::KeptFile;
    use model::{
        cluster::sealed::Clear,
        id::{NodeId, TaskId},
        service::{
            container::ContainerSpec,
            item::{FileMode, FileMount},
        },
    };

    use super::*;
    use crate::{engine::Parts, files::Files};

    #[test]
    fn a_secret_is_labelled_for_containers_where_the_engine_has_selinux() {
        if !rustix::process::geteuid().is_root() {
            eprintln!("not run as root: nothing is labelled");
            return;
        }
        let memory = tempfile::tempdir_in("/dev/shm").unwrap();
        let (files, task) = (Files::new(Some(memory.path()), NodeId(7)), TaskId(9));
        let value = Clear::new(b"secret".to_vec());
        files
            .keep(task, &[KeptFile { place: 0, value, uid: None, gid: None, mode: FileMode(0o444) }])
            .unwrap();
        let path = files.path(task, 0).unwrap();
        let engine = Engine::of_node("unix:///nowhere", Parts { files: Some(files), ..Parts::default() });
        let secrets = vec![FileMount { name: "password".into(), ..FileMount::default() }];
        let request = ContainerRequest {
            name: "web".into(),
            image: "web:1".into(),
            hostname: None,
            env: BTreeMap::new(),
            labels: BTreeMap::new(),
            files: Some(task),
            data: Default::default(),
            devices: Vec::new(),
            networks: Vec::new(),
            required_volumes: Vec::new(),
            spec: Arc::new(ContainerSpec { secrets, ..ContainerSpec::default() }),
        };
        for has_selinux in [false, true] {
            engine.0.has_selinux.store(has_selinux, Ordering::Relaxed);
            engine.files(&request).unwrap();
            let mut label = [0u8; 64];
            let length = rustix::fs::getxattr(&path, "security.selinux", &mut label[..]).unwrap_or(0);
            assert_eq!(label[..length].starts_with(CONTAINER_FILE), has_selinux);
        }
    }

    #[test]
    fn a_repository_is_the_reference_without_tag_and_digest() {
        for (image, expected) in [
            ("app", "app"),
            ("app:1", "app"),
            ("registry:5000/team/app", "registry:5000/team/app"),
            ("registry:5000/team/app:1", "registry:5000/team/app"),
            ("app@sha256:00", "app"),
        ] {
            assert_eq!(repository(image), expected);
        }
        assert_eq!(with_tag("registry:5000/app"), "registry:5000/app:latest");
        assert_eq!(with_tag("app@sha256:00"), "app@sha256:00");
    }
}
