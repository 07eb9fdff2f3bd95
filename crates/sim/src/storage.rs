//! A service with one replica that keeps data outside named volumes. Operators release it, with and
//! without a hook, scale it to zero and back, and remove it.

use std::{sync::Arc, time::Duration};

use agent_core::engine::ContainerRequest;
use model::{
    request::Request,
    service::{
        FailureAction, ServiceSpec,
        container::{ContainerSpec, Mount, MountSource},
        hook::Hook,
        storage::Storage,
    },
};
use store::Store;

use crate::{engine::app::Behaviour, rng::SimRng};

/// The service's name.
pub(crate) const SERVICE: &str = "files";
/// Where its containers have their data.
pub(crate) const TARGET: &str = "/data";
/// The variable that stands for a `VOLUME` of the image.
const IMAGE_VOLUME: &str = "VOLUME";
/// A directory that each node has for itself.
const LOCAL: &str = "/srv/files";
/// A directory on a file server.
const NETWORK: &str = "/nfs/files";

/// Where the data is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Place {
    Directory,
    ImageVolume,
    Network,
}

impl Place {
    /// Where a container keeps its data; `None` for the containers of other services.
    pub(crate) fn of(spec: &ContainerSpec) -> Option<Self> {
        match spec.binds().next() {
            Some(LOCAL) => Some(Self::Directory),
            Some(NETWORK) => Some(Self::Network),
            _ => spec.env.contains_key(IMAGE_VOLUME).then_some(Self::ImageVolume),
        }
    }
}

/// The storage that an engine gives to a new container.
pub(crate) fn of_container(id: &str, request: &ContainerRequest) -> Storage {
    let mut storage = Storage { volumes: request.data.storage.volumes.clone(), ..Storage::default() };
    match Place::of(&request.spec) {
        Some(Place::ImageVolume) if storage.volumes.is_empty() => {
            storage.volumes.insert(TARGET.to_owned(), format!("volume of {id}"));
        }
        Some(Place::Network) => storage.network = [TARGET.to_owned()].into(),
        Some(Place::ImageVolume | Place::Directory) | None => {}
    }
    storage
}

/// The operators' choices.
pub(crate) struct StorageWorkload {
    rng: SimRng,
    place: Place,
    releases: u64,
}

impl StorageWorkload {
    pub(crate) fn new(seed: u64) -> Self {
        let mut rng = SimRng::new(seed, "storage");
        let place = [Place::Directory, Place::ImageVolume, Place::Network][rng.below(3)];
        Self { rng, place, releases: 0 }
    }

    /// The next request, if this step is about the service.
    pub(crate) fn step(&mut self, store: &Store) -> Option<Request> {
        let Some(known) = store.service_by_name(SERVICE) else {
            return Some(Request::CreateService(self.spec()));
        };
        let scale = |replicas| Request::ScaleServices(vec![(SERVICE.to_owned(), replicas)]);
        Some(match self.rng.range(0, 99) {
            0..12 if !known.is_rolling() => Request::UpdateService {
                service: SERVICE.into(),
                expected: known.generation,
                spec: self.spec(),
                keeps_image: false,
            },
            12..14 => scale(0),
            14..22 => scale(1),
            22 => Request::RemoveService(SERVICE.into()),
            23 => Request::RollbackService(SERVICE.into()),
            _ => return None,
        })
    }

    fn spec(&mut self) -> Arc<ServiceSpec> {
        self.releases += 1;
        let mut spec = ServiceSpec { name: SERVICE.into(), ..ServiceSpec::default() };
        let container = &mut spec.template.container;
        let behaviour = if self.rng.permille(150) { Behaviour::Crash } else { Behaviour::Serve };
        container.image = "app:v1".into();
        container.command = behaviour.command(self.rng.range(50, 3_000));
        container.stop_grace = Some(self.rng.span(600, 2_000));
        container.env.insert("TAG".into(), self.releases.to_string());
        let bind = |path: &str| {
            let (source, target) = (MountSource::Bind(path.into()), TARGET.into());
            Mount {
                source,
                target,
                read_only: false,
                cache: false,
                shared: false,
                subpath: String::new(),
                propagation: Default::default(),
            }
        };
        match self.place {
            Place::Directory => container.mounts.push(bind(LOCAL)),
            Place::Network => container.mounts.push(bind(NETWORK)),
            Place::ImageVolume => container.env.extend([(IMAGE_VOLUME.into(), TARGET.into())]),
        }
        spec.template.restart.max_delay = Duration::from_secs(4);
        spec.update.monitor = Duration::ZERO;
        spec.update.progress_deadline = Duration::from_secs(10);
        spec.update.failure_action = *self
            .rng
            .pick(&[FailureAction::Rollback, FailureAction::Pause, FailureAction::Auto])
            .expect("three");
        spec.update.pre_deploy = self.rng.permille(500).then(|| {
            let behaviour = if self.rng.permille(200) { Behaviour::Crash } else { Behaviour::Job };
            let command = behaviour.command(self.rng.range(50, 2_000));
            Hook { command, timeout: Duration::from_secs(10), ..Hook::default() }
        });
        Arc::new(spec)
    }
}
