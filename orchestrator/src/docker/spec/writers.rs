//! Which named volumes of a Docker client's service may have several writers.
//!
//! Docker's mounts cannot say that. As for a Compose file, a volume is shared if the declaration
//! shows several writers, and has one writer otherwise. A label of the service shares all its volumes.

use model::{
    message,
    request::ApiError,
    service::{
        Mode, ServiceSpec,
        container::{Mount, MountSource},
    },
    stack::NAMESPACE,
    status::Message,
};

use super::Known;

const LABEL: &str = "orch.shared-volumes";

/// The named volumes that a service of a stack writes to, each with the stack's name.
pub fn written_in_stack(spec: &ServiceSpec) -> impl Iterator<Item = (String, String)> {
    let container = &spec.template.container;
    let written = container.volumes().filter(|volume| container.writes_volume(volume));
    written.filter_map(|volume| Some((spec.labels.get(NAMESPACE)?.clone(), volume.to_owned())))
}

/// Decides for each named volume. One that `present` mounts stays as it is, or the replicas would be replaced.
pub(super) fn mark_shared(spec: &mut ServiceSpec, present: &[Mount], known: &Known) {
    let is_labelled = spec.labels.get(LABEL).is_some_and(|value| value == "true");
    let has_several = matches!(spec.mode, Mode::Replicated(2..)) && spec.template.placement.max_per_node != 1;
    let stack = spec.labels.get(NAMESPACE);
    for mount in &mut spec.template.container.mounts {
        let MountSource::Volume(name) = &mount.source else { continue };
        let has_other_writer =
            || known.stack_volumes.iter().any(|(of, volume)| Some(of) == stack && volume == name);
        let before =
            present.iter().find(|old| old.source == mount.source && old.read_only == mount.read_only);
        mount.shared =
            is_labelled || before.map_or_else(|| has_several || has_other_writer(), |old| old.shared);
    }
}

/// Adds Docker's way to allow several writers to a refusal that may be about them. `service`: how the
/// request names the service, which is the path of a problem with scaling.
pub fn with_advice(mut error: ApiError, service: &str, has_exclusive_volume: bool) -> ApiError {
    let is_about_writers =
        |path: &str| path.ends_with("].shared") || [service, "update.order"].contains(&path);
    let problem = error.problems.iter_mut().rfind(|problem| is_about_writers(&problem.path));
    if let Some(problem) = problem.filter(|_| has_exclusive_volume) {
        let advised = |cause: &Message| message!(DockerSharedLabel { cause, label: LABEL });
        problem.message = advised(&problem.message);
        error.message = advised(&error.message);
    }
    error
}
