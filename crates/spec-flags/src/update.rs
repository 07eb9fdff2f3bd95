//! `service update`: a declaration changed by flags, or replaced by a file with flags on top.

use std::{collections::BTreeMap, path::Path};

use declaration::Problems;
use model::{
    service::{
        ServiceSpec,
        container::{ContainerSpec, PortSpec, Protocol},
        item::{FileMount, ItemKind},
        placement::Placement,
    },
    traffic::route::IngressPort,
};

use super::{constraint, file, flags, security, spread};
use crate::{
    InputError, Source,
    args::{Update, UpdateLists},
    env::env_pair,
    value::{self, Published},
};

/// The changed declaration, valid, and warnings about what else the change takes away.
///
/// # Errors
/// Everything that is wrong with the flags, the file, or the whole.
pub fn spec(
    update: &Update,
    current: &ServiceSpec,
    source: &dyn Source,
) -> Result<(ServiceSpec, Vec<String>), InputError> {
    let mut change = Change { problems: Problems::default(), warnings: Vec::new() };
    let mut spec = match &update.file {
        Some(path) => from_file(file::load(path, source)?, current, &mut change.problems),
        None => current.clone(),
    };
    let container = &mut spec.template.container;
    if let Some(image) = &update.image {
        container.image.clone_from(image);
    }
    if let Some(text) = &update.args
        && let Some(words) = change.problems.take("--args", value::words(text))
    {
        container.args = words;
    }
    change.container(&update.lists, container, source);
    change.absent_devices(&update.flags.security.device_rm, container);
    // Also of a network that the same command adds again: that is how to have none.
    spec.aliases.retain(|network, _| !update.lists.network_rm.contains(network));
    let added = update.lists.network_add.iter().map(|text| value::network_use(text));
    for (network, aliases) in added.filter(|(_, aliases)| !aliases.is_empty()) {
        let before = spec.aliases.insert(network, aliases.clone()).into_iter().flatten();
        let gone: Vec<String> = before.filter(|alias| !aliases.contains(alias)).collect();
        if !gone.is_empty() {
            change
                .warnings
                .push(format!("--network-add gives all aliases, so this is gone: {}", gone.join(", ")));
        }
    }
    let networks = &spec.template.container.networks;
    spec.aliases.retain(|network, _| networks.contains(network));
    change.ports(&update.lists, &mut spec);
    change.map("--label", &mut spec.labels, &update.lists.label_rm, &update.lists.label_add, value::pair);
    change.placement(&update.lists, &mut spec.template.placement);
    let before = spec.template.container.runtime.clone();
    flags::apply(&update.flags, &mut spec, &mut change.problems, source);
    change.warnings.extend(super::runtime::dropped(
        &update.flags.runtime,
        &before,
        &spec.template.container.runtime,
    ));
    let repeated =
        update.image.as_ref().filter(|it| **it == current.template.container.image && !it.contains('@'));
    let is_release = update.force || spec.template != current.template;
    if let Some(image) = repeated.filter(|_| !is_release) {
        let name = &current.name;
        change.warnings.push(format!(
            "it has {image} already; if that tag was moved: orchctl deploy {name} --image {image}"
        ));
    }
    // A raised count makes the managers resolve a repeated tag anew.
    if update.force || (repeated.is_some() && is_release) {
        spec.template.force = current.template.force.wrapping_add(1);
    }
    if spec.template.container.image.is_empty() {
        change.problems.add("--image", "a service needs an image");
    }
    Ok((change.problems.finish_spec(spec)?, change.warnings))
}

/// A file says everything but what it [leaves to the cluster](file::Loaded::over).
fn from_file(loaded: file::Loaded, current: &ServiceSpec, problems: &mut Problems) -> ServiceSpec {
    let mut spec = loaded.over(current, &[]);
    if spec.name.is_empty() {
        spec.name.clone_from(&current.name);
    } else if spec.name != current.name {
        problems
            .add("name", format!("the file is for \"{}\", the service is \"{}\"", spec.name, current.name));
    }
    spec
}

/// A change in the making.
struct Change {
    problems: Problems,
    warnings: Vec<String>,
}

impl Change {
    fn container(&mut self, lists: &UpdateLists, container: &mut ContainerSpec, source: &dyn Source) {
        self.map("--env", &mut container.env, &lists.env_rm, &lists.env_add, |text| env_pair(text, source));
        let (remove, add) = (&lists.container_label_rm, &lists.container_label_add);
        self.map("--container-label", &mut container.labels, remove, add, value::pair);

        // As paths, `/d/` is `/d`.
        self.remove("--mount-rm", &mut container.mounts, &lists.mount_rm, |mount, text| {
            Path::new(&mount.target) == Path::new(text)
        });
        for mount in self.problems.all("--mount-add", &lists.mount_add, value::mount) {
            put(&mut container.mounts, mount, |a, b| Path::new(&a.target) == Path::new(&b.target));
        }
        self.files(ItemKind::Secret, &mut container.secrets, &lists.secret_rm, &lists.secret_add);
        self.files(ItemKind::Config, &mut container.configs, &lists.config_rm, &lists.config_add);
        let left = |text: &&String| !security::leave_host_network(container, text);
        // One that is added again keeps its place: another order would replace every replica.
        let goes = |text: &&String| lists.network_add.iter().all(|it| value::network_use(it).0 != **text);
        let rest: Vec<String> = lists.network_rm.iter().filter(left).filter(goes).cloned().collect();
        self.remove("--network-rm", &mut container.networks, &rest, |network, text| network == text);
        self.problems.all("--network-add", &lists.network_add, value::check_network_use);
        for text in &lists.network_add {
            put(&mut container.networks, value::network_use(text).0, |a, b| a == b);
        }
        security::take_host_network(container);
        self.remove("--ulimit-rm", &mut container.ulimits, &lists.ulimit_rm, |limit, text| {
            limit.name == text
        });
        for limit in self.problems.all("--ulimit-add", &lists.ulimit_add, value::ulimit) {
            put(&mut container.ulimits, limit, |a, b| a.name == b.name);
        }
        self.remove("--log-file-rm", &mut container.log_files, &lists.log_file_rm, |file, text| file == text);
        for file in &lists.log_file_add {
            put(&mut container.log_files, file.clone(), |a, b| a == b);
        }
    }

    /// One that is mounted already keeps its version: only a new value brings another.
    fn files(&mut self, kind: ItemKind, files: &mut Vec<FileMount>, remove: &[String], add: &[String]) {
        self.remove(&format!("--{kind}-rm"), files, remove, |mount, text| mount.name == text);
        let mut added = self.problems.all(&format!("--{kind}-add"), add, value::file);
        for mount in &mut added {
            let known = files.iter().find(|known| known.name == mount.name);
            mount.version = known.and_then(|known| known.version);
        }
        put_at_paths(files, &added, |a, b| a.name == b.name, |a, b| a.path(kind) == b.path(kind));
    }

    /// Published ports of both kinds, told apart by the published number, and by host and path: one
    /// that is added takes the place of those that cannot be served beside it.
    fn ports(&mut self, lists: &UpdateLists, spec: &mut ServiceSpec) {
        let own = &mut spec.template.container.ports;
        for text in &lists.publish_rm {
            let before = own.len() + spec.ports.len();
            let meant = value::ports(text).unwrap_or_default();
            own.retain(|port| !meant.iter().any(|it| is_port(it, text, port.binding(), port.target)));
            spec.ports.retain(|port| {
                !meant.iter().any(|it| is_port(it, text, port.binding(), port.target) && is_route(it, port))
            });
            match before - own.len() - spec.ports.len() {
                0 => self.found_nothing("--publish-rm", text),
                all if all <= meant.len() => {}
                all => self
                    .warnings
                    .push(format!("--publish-rm {text} removes {all} ports; PUBLISHED:TARGET names one")),
            }
        }
        let before = spec.ports.clone();
        for port in self.problems.all("--publish-add", &lists.publish_add, value::ports).into_iter().flatten()
        {
            match port {
                Published::Host(port) => {
                    spec.ports.retain(|other| other.binding() != port.binding());
                    // Another order would be another template, and replace every replica.
                    let place = own.iter().position(|other| takes_place(other, &port));
                    own.retain(|other| !takes_place(other, &port));
                    own.insert(place.unwrap_or(own.len()), port);
                }
                Published::Ingress(port) => {
                    let IngressPort { published, target, protocol, .. } = *port;
                    let as_own = PortSpec { target, published, protocol, address: None };
                    own.retain(|other| !takes_place(other, &as_own));
                    let replaced = spec.ports.iter().filter(|other| other.clashes(&port));
                    for route in replaced.filter_map(|old| lost_route(old, &port)) {
                        self.warnings.push(format!("port {published} no longer has the route {route}"));
                    }
                    let place = spec.ports.iter().position(|other| other.clashes(&port));
                    spec.ports.retain(|other| !other.clashes(&port));
                    spec.ports.insert(place.unwrap_or(spec.ports.len()), *port);
                }
            }
        }
        if before != spec.ports {
            before.iter().for_each(|old| self.replaced_port(old, &spec.ports));
        }
    }

    /// Refuses, or warns of, what the ports that there are `now` do to the clients of an old one.
    fn replaced_port(&mut self, old: &IngressPort, now: &[IngressPort]) {
        let published = old.published;
        let same_number = || now.iter().filter(|new| new.binding() == old.binding());
        let speaks = |port: &IngressPort| {
            (port.http.as_ref().map(|it| it.backend).unwrap_or_default(), port.proxy_protocol)
        };
        match same_number().find(|new| hosts_and_path(new) == hosts_and_path(old)) {
Some(new) if !old.allow.is_empty() && new.allow.is_empty() => self.warnings.push(format!("port {published} now allows every client, because the new value has no allow=")),
            Some(new) if new.target != old.target && speaks(new) != speaks(old) => self.warnings.push(format!(
                "port {published}: backend and proxy-protocol change at once, also for replicas that keep \
                 target {} until they are replaced",
                old.target
            )),
            None if old.tls().is_some() && same_number().any(|new| new.http.is_some() && new.tls().is_none()) => {
                let why = format!(
                    "port {published} has routes with TLS, which this would end: add tls=, or --publish-rm {published}:{} too", old.target
                );
                self.problems.add("--publish-add", why);
            }
            _ => {}
        }
    }

    fn placement(&mut self, lists: &UpdateLists, placement: &mut Placement) {
        self.remove("--constraint-rm", &mut placement.constraints, &lists.constraint_rm, |have, text| {
            // One of before may be stored as it was typed.
            constraint(text).is_ok_and(|wanted| wanted == *have)
                || text.parse().is_ok_and(|typed| *have == typed)
        });
        for added in self.problems.all("--constraint-add", &lists.constraint_add, constraint) {
            put(&mut placement.constraints, added, |a, b| a == b);
        }
        self.remove("--placement-pref-rm", &mut placement.spread, &lists.placement_pref_rm, |have, text| {
            spread(text).is_ok_and(|wanted| wanted == *have)
        });
        for added in self.problems.all("--placement-pref-add", &lists.placement_pref_add, spread) {
            put(&mut placement.spread, added, |a, b| a == b);
        }
    }

    fn map(
        &mut self,
        flag: &str,
        map: &mut BTreeMap<String, String>,
        remove: &[String],
        add: &[String],
        read: impl Fn(&str) -> Result<(String, String), String>,
    ) {
        for key in remove {
            if map.remove(key).is_none() {
                self.found_nothing(&format!("{flag}-rm"), key);
            }
        }
        map.extend(self.problems.all(&format!("{flag}-add"), add, read));
    }

    fn remove<T>(&mut self, flag: &str, list: &mut Vec<T>, texts: &[String], is: impl Fn(&T, &str) -> bool) {
        for text in texts {
            let before = list.len();
            list.retain(|item| !is(item, text));
            if list.len() == before {
                self.found_nothing(flag, text);
            }
        }
    }

    fn absent_devices(&mut self, removed: &[String], container: &ContainerSpec) {
        for text in removed {
            let is_there = match security::is_kind(text) {
                true => container.counted.contains_key(text.as_str()),
                false => container.security.devices.iter().any(|device| device.host == *text),
            };
            if !is_there {
                self.found_nothing("--device-rm", text);
            }
        }
    }

    /// Whoever mistypes a removal would believe that the variable, mount or port is gone.
    fn found_nothing(&mut self, flag: &str, what: &str) {
        let name = what
            .split_once('=')
            .filter(|_| flag == "--env-rm")
            .map_or(what.to_owned(), |(name, _)| format!("{name}=…"));
        self.problems
            .add(flag, format!("the service has no \"{name}\"; check the name with orchctl service inspect"));
    }
}

/// Whether a port of a node goes when another one is added: it has the same number, or one that the engine chose for the same target.
fn takes_place(other: &PortSpec, added: &PortSpec) -> bool {
    let same_number = other.published == added.published && added.published != 0;
    let chosen = other.published == 0 && other.target == added.target;
    let overlaps = other.address.zip(added.address).is_none_or(|(other, added)| other == added);
    other.protocol == added.protocol && overlaps && (same_number || chosen)
}

/// Whether a port that `--publish-rm TEXT` names is this one. Without a protocol the short form names both.
fn is_port(meant: &Published, text: &str, (published, protocol): (u16, Protocol), target: u16) -> bool {
    let ((number, meant_protocol), meant_target) = match meant {
        Published::Host(port) => (port.binding(), port.target),
        Published::Ingress(port) => (port.binding(), port.target),
    };
    (number == published || number == 0)
        && meant_target == target
        && (meant_protocol == protocol || !text.contains(['=', '/']))
}

/// Whether a port has the hosts and the path that are meant; all have, if no HTTP is named.
fn is_route(meant: &Published, port: &IngressPort) -> bool {
    let Published::Ingress(meant) = meant else { return true };
    meant.http.is_none() || hosts_and_path(meant) == hosts_and_path(port)
}

/// The hosts and the path of a port that the one in its place does not name.
fn lost_route(old: &IngressPort, new: &IngressPort) -> Option<String> {
    let old = old.http.as_ref()?;
    let kept = new.http.as_ref().filter(|new| new.path == old.path).map(|new| &new.hosts);
    let lost = old.hosts.iter().filter(|host| kept.is_none_or(|kept| !kept.contains(host)));
    let lost = lost.map(String::as_str).collect::<Vec<_>>().join(",");
    let is_kept = kept.is_some_and(|kept| lost.is_empty() && kept.is_empty() == old.hosts.is_empty());
    (!is_kept).then(|| lost + &old.path)
}

fn hosts_and_path(port: &IngressPort) -> Option<(Vec<String>, String)> {
    port.http.as_ref().map(|http| (http.hosts.clone(), http.path.clone()))
}

/// Adds what may be at several paths of a container, such as a secret or a device. One that is there
/// once and added once moves; otherwise only the path tells which is meant.
pub(super) fn put_at_paths<T: Clone>(
    list: &mut Vec<T>,
    added: &[T],
    same_source: impl Fn(&T, &T) -> bool,
    same_path: impl Fn(&T, &T) -> bool,
) {
    for item in added {
        let is_once = |all: &[T]| all.iter().filter(|other| same_source(other, item)).count() == 1;
        let moves = is_once(list) && is_once(added);
        put(list, item.clone(), |a, b| same_source(a, b) && (moves || same_path(a, b)));
    }
}

/// In the place of the first that is the same, or else at the end: another order would be another
/// template, and replace every replica.
fn put<T>(list: &mut Vec<T>, item: T, same: impl Fn(&T, &T) -> bool) {
    match list.iter_mut().find(|other| same(other, &item)) {
        Some(other) => *other = item,
        None => list.push(item),
    }
}
