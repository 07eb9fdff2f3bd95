//! Declarations of services, there and back.
//!
//! Orch's declarations say more than Docker's (probes, canaries, HTTP routes), and a few things in other words. So what a client sends
//! back is compared with what it was given, and only the difference is carried over: see [`change`]. Texts that mean the same here but
//! read differently (`node.role == manager`) are given back as they came; a label keeps them.
//!
//! Read `show` (a declaration as Docker has it), then `read` (the way back).

mod merge;
mod read;
mod show;
pub mod stack;
#[cfg(test)]
mod tests;
mod wording;
pub mod writers;

use std::collections::BTreeMap;

use model::{
    registry::is_named,
    request::ApiError,
    service::{
        ServiceSpec, Share, UpdateOrder, container::ContainerSpec, item::MAX_VERSIONS, placement::Constraint,
    },
    traffic::{network::Network, route::IngressPort},
};
use serde_json::Value;

use super::{
    fields::{Fields, Notes},
    item_id,
};
pub use show::template;
pub use wording::LABEL;

/// What Docker's declarations name by id.
#[derive(Debug, Default)]
pub struct Known {
    /// The networks, as far as they are shown to the caller.
    pub networks: Vec<Network>,
    /// Ports that other services publish.
    pub taken: Vec<u16>,
    /// Short names of images mean a registry other than Docker Hub.
    pub has_own_default: bool,
    /// The volumes that other services of stacks write to, as (stack, volume).
    pub stack_volumes: Vec<(String, String)>,
}

impl Known {
    fn network(&self, reference: &str) -> Option<&Network> {
        let by_id = self.networks.iter().find(|network| network.id.to_string() == reference);
        by_id.or_else(|| self.networks.iter().find(|network| network.spec.name == reference))
    }
}

/// A declaration as clients get it.
pub fn shown(spec: &ServiceSpec, known: &Known) -> Value {
    let plain = show::spec(spec, known);
    if !spec.labels.contains_key(LABEL) {
        return plain;
    }
    let mut worded = plain.clone();
    wording::put_back(&mut worded, &spec.labels);
    // Whoever may declare the service may write the label, so it counts only where it means the
    // same.
    let meaning = |shown| read::spec(shown, known, Some(spec), &Notes::default());
    if meaning(&worded) == meaning(&plain) { worded } else { plain }
}

/// The ports of the declaration `shown`, each with the number that it has got. Terraform compares
/// these with its own, and not the declared ones.
pub fn served(spec: &ServiceSpec, shown: &Value) -> Vec<Value> {
    let mut ports = show::published(&spec.ports, &spec.template.container.ports);
    for (at, port) in ports.iter_mut().enumerate() {
        for name in ["Name", "PublishMode"] {
            if let Some(said) = shown["EndpointSpec"]["Ports"][at].get(name) {
                port[name] = said.clone();
            }
        }
    }
    ports
}

/// The architectures that `Platforms` allows, as nodes call them; `None`: all. Docker's client
/// fills the list from the image by itself.
pub fn architectures(given: &Value) -> Option<Vec<String>> {
    let notes = Notes::default();
    let placement = Fields::new(given, &notes).section("TaskTemplate").section("Placement");
    // To a Swarm, a platform without an architecture fits every node.
    let of_nodes = |platform: &Fields<'_>| {
        let constraint = format!("node.platform.arch=={}", platform.text("Architecture")?);
        Constraint::of_swarm(&constraint).ok().map(|it| it.value)
    };
    let all: Vec<String> = placement.sections("Platforms").iter().map(of_nodes).collect::<Option<_>>()?;
    (!all.is_empty()).then_some(all)
}

/// A new service, and what it does without.
///
/// # Errors
/// All that cannot be had here, each with its path.
pub fn create(given: &Value, known: &Known) -> Result<(ServiceSpec, Vec<String>), ApiError> {
    let (notes, given) = (Notes::default(), &with_full_image(given.clone(), None, known));
    let spec = read::spec(given, known, None, &notes);
    let (mut spec, warnings) = notes.finish(spec)?;
    writers::mark_shared(&mut spec, &[], known);
    wording::keep(given, &show::spec(&spec, known), &mut spec.labels);
    Ok((spec, warnings))
}

/// The declaration `present` with what differs between the one that was given out and the one that came back.
///
/// # Errors
/// As for [`create`]; what was there before is no reason to refuse.
pub fn change(
    present: &ServiceSpec,
    given: &Value,
    known: &Known,
) -> Result<(ServiceSpec, Vec<String>), ApiError> {
    let (before, after) = (Notes::default(), Notes::default());
    let given_out = shown(present, known);
    let mut given = with_full_image(in_order_of(&given_out, given, known), Some(present), known);
    let base = read::spec(&given_out, known, Some(present), &before);
    let theirs = read::spec(&given, known, Some(present), &after);
    let (problems, warnings) = (before.problems.into_inner(), before.warnings.into_inner());
    after.problems.borrow_mut().retain(|problem| !problems.contains(problem));
    after.warnings.borrow_mut().retain(|warning| !warnings.contains(warning));
    let (theirs, warnings) = after.finish(theirs)?;
    let mut spec = merge::specs(present, &base, &theirs)
        .map_err(|error| ApiError::internal(format!("the changed declaration: {error}")))?;
    take_newer_versions(&given, &mut spec.template.container);
    if base.ports != theirs.ports {
        spec.ports = ports(&present.ports, &theirs.ports);
    }
    spec.template.container.keep_named_volumes(&present.template.container);
    writers::mark_shared(&mut spec, &present.template.container.mounts, known);
    let (had, has) = (&present.template.container.ports, &mut spec.template.container.ports);
    // The docker CLI sorts all ports when it adds one, and another order would be a release.
    if had.len() == has.len() && had.iter().all(|port| has.contains(port)) {
        has.clone_from(had);
    }
    // `auto` is shown as what it meant, so nobody knows whether the client insists on that.
    // A new number of replicas alone changes what `auto` means, and must not end it.
    let unscaled = ServiceSpec { mode: present.mode, ..spec.clone() };
    if theirs.update.order == UpdateOrder::StopFirst && unscaled.order().start_first {
        spec.update.order = UpdateOrder::StopFirst;
    }
    if let (UpdateOrder::Auto, Some(Value::Object(update))) =
        (spec.update.order, given.get_mut("UpdateConfig"))
    {
        update.remove("Order");
    }
    // Docker has no word for the longest delay.
    spec.template.restart.max_delay = present.template.restart.max_delay.max(spec.template.restart.delay);
    // A count of failures is shown as a part of the replicas, which is no wording of the client's.
    if let (Share::Count(_), Some(Value::Object(update))) =
        (spec.update.max_failures, given.get_mut("UpdateConfig"))
    {
        update.remove("MaxFailureRatio");
    }
    wording::keep(&given, &show::spec(&spec, known), &mut spec.labels);
    Ok((spec, warnings))
}

/// Mounts the version of a secret or config whose id was sent, if that is newer than the mounted
/// one: so it is after a rollback, when the same files are deployed again.
fn take_newer_versions(given: &Value, container: &mut ContainerSpec) {
    let notes = Notes::default();
    let given = Fields::new(given, &notes).section("TaskTemplate").section("ContainerSpec");
    let ids = |list, id| given.sections(list).into_iter().filter_map(move |mount| mount.text(id));
    let sent: Vec<String> = ids("Secrets", "SecretID").chain(ids("Configs", "ConfigID")).collect();
    for (kind, mount) in container.files_mut() {
        let newer = mount.version.into_iter().flat_map(|own| (own + 1..).take(MAX_VERSIONS));
        let named = newer.filter(|number| sent.contains(&item_id(kind, &mount.name, *number))).last();
        mount.version = named.or(mount.version);
    }
}

/// Where `docker stack deploy` puts the image as its file has it.
const STACK_IMAGE: &str = "com.docker.stack.image";

/// What follows Docker Hub's name in the full name of one of its images. Not by `canonical_host`:
/// only these two names are taken away by Docker's client.
fn at_hub(name: &str) -> Option<&str> {
    name.strip_prefix("docker.io/").or(name.strip_prefix("index.docker.io/"))
}

/// `given` with the image as it was written. Docker's client takes `docker.io/` from every name
/// that it sends, and adds `:latest`. Here the short name is another image: one of the nodes, or of
/// the default registry.
fn with_full_image(mut given: Value, present: Option<&ServiceSpec>, known: &Known) -> Value {
    let of_file = given["Labels"][STACK_IMAGE].as_str().map(str::to_owned);
    let before = present.and_then(|spec| spec.labels.get(STACK_IMAGE));
    let is_renamed = before.zip(of_file.as_ref()).is_some_and(|(old, new)| old != new);
    let declared = present.map(|spec| spec.template.container.image.as_str()).filter(|_| !is_renamed);
    let unpinned = declared.and_then(|name| Some(name.split_once('@')?.0));
    let of_file = of_file.filter(|name| at_hub(name).is_some());
    if let Some(Value::String(image)) = given.pointer_mut("/TaskTemplate/ContainerSpec/Image") {
        let full = [declared, unpinned, of_file.as_deref()].into_iter().flatten().find_map(|name| {
            let sent = as_sent(name);
            let digest = image.strip_prefix(&sent).filter(|_| is_named(image, &sent))?;
            // The client has looked up the short name: the digest is that registry's.
            let is_foreign = !digest.is_empty() && at_hub(name).is_some() && known.has_own_default;
            (!is_foreign).then(|| format!("{name}{digest}"))
        });
        *image = full.unwrap_or_else(|| image.clone());
    }
    given
}

/// What Docker's client makes of the name of an image.
fn as_sent(name: &str) -> String {
    let path = at_hub(name).map_or(name, |path| {
        path.strip_prefix("library/").filter(|rest| !rest.contains('/')).unwrap_or(path)
    });
    let has_tag = path.rsplit('/').next().is_some_and(|last| last.contains(':'));
    format!("{path}{}", if has_tag { "" } else { ":latest" })
}

/// Lists that the docker CLI sorts whatever it is asked to change, each with what names an entry.
const SORTED: [(&str, &str); 7] = [
    ("/TaskTemplate/ContainerSpec/Mounts", "/Target"),
    ("/TaskTemplate/ContainerSpec/Ulimits", "/Name"),
    ("/TaskTemplate/ContainerSpec/Secrets", "/File/Name"),
    ("/TaskTemplate/ContainerSpec/Configs", "/File/Name"),
    ("/TaskTemplate/ContainerSpec/CapabilityAdd", ""),
    ("/TaskTemplate/ContainerSpec/CapabilityDrop", ""),
    (NETWORKS, "/Target"),
];
const NETWORKS: &str = "/TaskTemplate/Networks";

/// `given` with those lists in the order that they have in `before`, where they have the same
/// entries. Another order would be a release. Networks keep theirs also when one comes or goes:
/// the first decides what a name means.
fn in_order_of(before: &Value, given: &Value, known: &Known) -> Value {
    let mut given = given.clone();
    for (path, key) in SORTED {
        let (Some(Value::Array(old)), Some(Value::Array(new))) =
            (before.pointer(path), given.pointer_mut(path))
        else {
            continue;
        };
        let name = |entry: &Value| {
            let name = entry.pointer(key)?.as_str()?;
            let network = known.network(name).filter(|_| path == NETWORKS);
            Some(network.map_or(name, |network| &network.spec.name).to_owned())
        };
        let place = |entry: &Value| old.iter().position(|old| name(old) == name(entry));
        if path == NETWORKS || (old.len() == new.len() && new.iter().all(|entry| place(entry).is_some())) {
            new.sort_by_cached_key(|entry| place(entry).unwrap_or(usize::MAX));
        }
    }
    given
}

/// The published ports that a client wants, with what it does not see of them. To it several routes
/// of one port look alike, and the docker CLI keeps one of those.
fn ports(present: &[IngressPort], wanted: &[IngressPort]) -> Vec<IngressPort> {
    let numbers = |port: &IngressPort| (port.published, port.target, port.protocol);
    let has =
        |ports: &[IngressPort], port: &IngressPort| ports.iter().any(|other| numbers(other) == numbers(port));
    let mut ports: Vec<IngressPort> = Vec::new();
    for port in wanted {
        if has(&ports, port) {
            continue;
        }
        // One that is gone and shares a number with a new one was changed into that.
        let is_it = |old: &&IngressPort| match has(present, port) {
            true => numbers(old) == numbers(port),
            false => {
                !has(wanted, old)
                    && old.protocol == port.protocol
                    && (old.published == port.published || old.target == port.target)
            }
        };
        let (published, target, _) = numbers(port);
        for old in present.iter().filter(is_it) {
            let route = IngressPort { published, target, ..old.clone() };
            // Two former ports of one target may say the same.
            if !ports.contains(&route) {
                ports.push(route);
            }
        }
        if !has(&ports, port) {
            ports.push(port.clone());
        }
    }
    ports
}

/// Labels without what this API keeps in them.
pub fn labels(labels: &BTreeMap<String, String>) -> BTreeMap<&str, &str> {
    let shown = labels.iter().filter(|(key, _)| *key != wording::LABEL);
    shown.map(|(key, value)| (key.as_str(), value.as_str())).collect()
}
