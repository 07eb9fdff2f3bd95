//! `service create`: a declaration from flags, or from a file with flags on top.

use std::path::PathBuf;

use declaration::Problems;
use model::service::{Mode, ServiceSpec, item::ItemKind};

use super::{constraint, file, flags, security, spread};
use crate::{
    InputError, Source,
    args::{Create, CreateLists, ModeArg},
    env::{env_file, env_pair},
    value::{self, Published},
};

/// The declaration that a command line describes, valid.
///
/// # Errors
/// Everything that is wrong with the flags, the file, or the whole.
pub fn spec(create: &Create, source: &dyn Source) -> Result<ServiceSpec, InputError> {
    let (spec, problems) = draft(create, ServiceSpec::default(), source)?;
    Ok(problems.finish_spec(spec)?)
}

/// The same before it is looked at as a whole; `base` is what flags apply on top of without a file.
///
/// # Errors
/// The file cannot be read.
pub fn draft(
    create: &Create,
    base: ServiceSpec,
    source: &dyn Source,
) -> Result<(ServiceSpec, Problems), InputError> {
    let mut spec = match &create.file {
        Some(path) => file::load(path, source)?.spec,
        None => base,
    };
    let mut problems = Problems::default();
    if let Some(name) = &create.name {
        spec.name.clone_from(name);
    }
    if spec.name.is_empty() {
        problems.add("--name", "a name is needed");
    }
    if let Some(image) = &create.image {
        spec.template.container.image.clone_from(image);
    }
    if spec.template.container.image.is_empty() {
        problems.add("IMAGE", "a service needs an image");
    }
    if !create.args.is_empty() {
        spec.template.container.args.clone_from(&create.args);
    }
    match (create.mode, spec.mode) {
        (Some(ModeArg::Global), _) => spec.mode = Mode::Global,
        (Some(ModeArg::Replicated), Mode::Global) => spec.mode = Mode::default(),
        _ => {}
    }
    lists(&create.lists, &mut spec, &mut problems, source);
    // To docker this is the first device.
    for kind in create.flags.security.device.iter().filter_map(|text| text.strip_suffix("=0")) {
        if !spec.template.container.counted.contains_key(kind) {
            problems.add("--device", format!("the number says how many, not which: write {kind}=1"));
        }
    }
    flags::apply(&create.flags, &mut spec, &mut problems, source); // As for docker, an empty entry point takes that of the image away.
    let container = &mut spec.template.container;
    if create.flags.entrypoint.is_some() && container.command.is_empty() {
        container.command = std::mem::take(&mut container.args);
        if container.command.is_empty() {
            problems.add("--entrypoint", "an empty one needs a command after the image");
        }
    }
    Ok((spec, problems))
}

fn lists(lists: &CreateLists, spec: &mut ServiceSpec, problems: &mut Problems, source: &dyn Source) {
    let container = &mut spec.template.container;
    for path in &lists.env_file {
        container.env.extend(env_file(path, problems, None, source));
    }
    container.env.extend(problems.all("--env", &lists.env, |text| env_pair(text, source)));
    spec.labels.extend(problems.all("--label", &lists.label, value::pair));
    container.labels.extend(problems.all("--container-label", &lists.container_label, value::pair));
    let mut mounts = problems.all("--mount", &lists.mount, value::mount);
    mounts.extend(problems.all("--tmpfs", &lists.tmpfs, value::tmpfs));
    on_top(&mut container.mounts, mounts, |mount| PathBuf::from(&mount.target));
    let secrets = problems.all("--secret", &lists.secret, value::file);
    on_top(&mut container.secrets, secrets, |file| PathBuf::from(file.path(ItemKind::Secret)));
    let configs = problems.all("--config", &lists.config, value::file);
    on_top(&mut container.configs, configs, |file| PathBuf::from(file.path(ItemKind::Config)));
    let joined = container.networks.clone();
    problems.all("--network", &lists.network, value::check_network_use);
    for text in &lists.network {
        let (network, aliases) = value::network_use(text);
        if !aliases.is_empty() {
            spec.aliases.insert(network.clone(), aliases);
        }
        if !joined.contains(&network) {
            container.networks.push(network);
        }
    }
    security::take_host_network(container);
    for port in problems.all("--publish", &lists.publish, value::ports).into_iter().flatten() {
        match port {
            Published::Host(port) => container.ports.push(port),
            Published::Ingress(port) => spec.ports.push(*port),
        }
    }
    let ulimits = problems.all("--ulimit", &lists.ulimit, value::ulimit);
    on_top(&mut container.ulimits, ulimits, |limit| limit.name.clone());
    on_top(&mut container.log_files, lists.log_file.clone(), String::clone);
    let placement = &mut spec.template.placement;
    placement.constraints.extend(problems.all("--constraint", &lists.constraint, constraint));
    placement.spread.extend(problems.all("--placement-pref", &lists.placement_pref, spread));
}

/// What flags give replaces its like from the file, or from the service that `--like` names: no
/// flag could take that away, and both together are refused.
fn on_top<T, K: PartialEq>(list: &mut Vec<T>, given: Vec<T>, key: impl Fn(&T) -> K) {
    list.retain(|old| given.iter().all(|new| key(new) != key(old)));
    list.extend(given);
}
