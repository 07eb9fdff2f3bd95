//! What a deployment has to change: the files beside what is there. Pure.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use model::{
    hash::Fnv,
    legacy::unnamed_volume,
    request::{ErrorCode, ItemView},
    service::{
        Mode, Service, ServiceSpec,
        container::MountSource::{Anonymous, Bind, Volume},
        cron::CronSpec,
        item::{FileMount, ItemKind},
        job::JobState,
    },
    stack::{DEPLOYED, DIGEST, REMOVED},
    traffic::{network::NetworkSpec, route::IngressPort},
};
use serde::Serialize;
use serde_json::Value;

use crate::{
    cmd::item::newer,
    compose::{NAMESPACE, Stack, StackFile, cron_name},
    exit::Failure,
    spec::file,
};

/// Names of removed services, or of crons, that one label holds.
const MAX_NOTED: usize = 16;
/// The label with the crons that a service's deployment changes at its end, separated by commas.
const CRONS: &str = "orch.stack.crons";

/// What of a stack is in the cluster.
#[derive(Debug, Default)]
pub struct Present {
    /// Its services.
    pub services: Vec<Service>,
    /// The names of those that lack replicas, crash or scale down, or whose release or work is not
    /// done.
    pub unsettled: BTreeSet<String>,
    /// The names of those whose tag means another image by now.
    pub outdated: BTreeSet<String>,
    /// Volumes in which release 0.3 left the data of unnamed volumes of services that are absent.
    pub legacy_volumes: BTreeSet<String>,
    /// All networks.
    pub networks: Vec<NetworkSpec>,
    /// All secrets and configs.
    pub items: Vec<ItemView>,
    /// Its crons.
    pub crons: Vec<CronSpec>,
}

/// What has to change.
#[derive(Debug, Default)]
pub struct Plan {
    /// Networks to make.
    pub networks: Vec<NetworkSpec>,
    /// Secrets and configs, and whether each is new. A value that is the same changes nothing.
    pub files: Vec<(StackFile, bool)>,
    /// Services, in the order in which they start.
    pub services: Vec<ServicePlan>,
    /// Crons that are new or get another declaration, each with the fields that change.
    pub crons: Vec<(CronSpec, Vec<Field>)>,
    /// What the files do not declare any more.
    pub surplus: Surplus,
}

/// What was declared before and is not any more.
#[derive(Debug, Default, Serialize)]
pub struct Surplus {
    /// Services.
    pub services: Vec<String>,
    /// Crons.
    pub crons: Vec<String>,
    /// Networks.
    pub networks: Vec<String>,
    /// Secrets and configs.
    pub items: Vec<(ItemKind, String)>,
}

/// A service and what becomes of it.
#[derive(Debug, Clone, Serialize)]
pub struct ServicePlan {
    /// The declaration that it is to have.
    #[serde(skip)]
    pub spec: ServiceSpec,
    /// Its name.
    pub name: String,
    /// What.
    pub change: Change,
    /// Each field that changes, with its value before and after.
    pub fields: Vec<Field>,
}

/// What becomes of a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Change {
    /// It is new.
    Create,
    /// It gets another declaration.
    Update,
    /// A job cannot be changed: it is removed and runs again.
    Again,
    /// Nothing.
    Same,
}

/// A field of a declaration that changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Field {
    /// Such as `template.container.image`.
    pub path: String,
    /// `None`: the default.
    pub before: Option<Value>,
    /// `None`: the default.
    pub after: Option<Value>,
}

/// The deployment that brought a declaration; later ones have higher numbers.
pub fn stamp(spec: &ServiceSpec) -> Option<u64> {
    spec.labels.get(DEPLOYED)?.parse().ok()
}

/// Whether something with these labels belongs to a stack.
pub fn is_of(stack: &str, labels: &BTreeMap<String, String>) -> bool {
    labels.get(NAMESPACE).is_some_and(|name| name == stack)
}

impl ServicePlan {
    /// Whether it is to have a port that `other` has now.
    pub fn wants_port_of(&self, other: &Self, present: &Present) -> bool {
        let mut held = present.service(&other.name).into_iter().flat_map(|other| &other.spec.ports);
        held.any(|held| self.spec.ports.iter().any(|port| port.clashes(held)))
    }

    /// Whether a service keeps its template and gets fewer replicas.
    pub fn shrinks(&self, present: &Present) -> bool {
        let known = present.service(&self.name).filter(|known| known.spec.template == self.spec.template);
        let modes =
            known.filter(|_| self.change == Change::Update).map(|known| (known.spec.mode, self.spec.mode));
        matches!(modes, Some((Mode::Replicated(old), Mode::Replicated(new))) if new < old)
    }
}

impl Surplus {
    /// Each of them with its kind, such as `service web`.
    pub fn names(&self) -> impl Iterator<Item = String> {
        let kinds = [("service", &self.services), ("cron", &self.crons), ("network", &self.networks)];
        let named =
            kinds.into_iter().flat_map(|(kind, all)| all.iter().map(move |name| format!("{kind} {name}")));
        named.chain(self.items.iter().map(|(kind, name)| format!("{kind} {name}")))
    }

    /// Leaves out what was removed, replaced or changed since `before`, and returns its names.
    pub fn spare_changed(&mut self, before: &Present, now: &Present) -> Vec<String> {
        let all: Vec<String> = self.names().collect();
        let both = [before, now];
        self.services.retain(|name| agree(both.map(|it| it.service(name).map(|service| service.id))));
        self.crons.retain(|name| agree(both.map(|it| it.crons.iter().find(|cron| cron.name == *name))));
        self.networks.retain(|name| agree(both.map(|it| it.networks.iter().find(|net| net.name == *name))));
        self.items.retain(|(kind, name)| agree(both.map(|it| it.item(*kind, name).map(|item| item.updated))));
        all.into_iter().filter(|name| self.names().all(|left| left != *name)).collect()
    }
}

fn agree<T: PartialEq>([one, other]: [T; 2]) -> bool {
    one == other
}

impl Present {
    /// The number of the newest version of a secret or config.
    pub fn newest(&self, kind: ItemKind, name: &str) -> Option<u64> {
        Some(self.item(kind, name)?.versions.last()?.number)
    }

    fn item(&self, kind: ItemKind, name: &str) -> Option<&ItemView> {
        self.items.iter().find(|item| (item.spec.kind, &*item.spec.name) == (kind, name))
    }

    /// The [`stamp`] of the last deployment, if that was to change a cron and has not come so far,
    /// as after `--timeout`. Whoever repeats it finishes it: as a deployment of its own, the cron's
    /// change would stand in the way of `stack rollback`.
    fn owing(&self, cron: &str) -> Option<u64> {
        let last = self.services.iter().map(|service| &service.spec).max_by_key(|spec| stamp(spec))?;
        let is_noted = last.labels.get(CRONS)?.split(',').any(|name| name == cron);
        let own = self.crons.iter().find(|known| known.name == cron).and_then(|known| stamp(&known.job));
        stamp(last).filter(|last| is_noted && own < Some(*last))
    }

    /// A service by its name.
    pub fn service(&self, name: &str) -> Option<&Service> {
        self.services.iter().find(|service| service.spec.name == name)
    }

    /// Whether a secret or config of this name is there, and not the stack's.
    pub fn is_foreign(&self, stack: &str, file: &StackFile) -> bool {
        self.item(file.kind, &file.name).is_some_and(|item| !is_of(stack, &item.spec.labels))
    }

    /// Says in the words of the files why a new value was refused.
    pub fn explain(&self, stack: &str, file: &StackFile, refusal: Failure) -> Failure {
        if refusal.api != Some(ErrorCode::Invalid) || !self.is_foreign(stack, file) {
            return refusal;
        }
        let StackFile { kind, name, .. } = file;
        Failure::invalid(format!(
            "there is a {kind} {name} with another value that is not of this stack: give yours another name, or \
             write external: true"
        ))
    }

    /// The names of a stack's networks.
    pub fn networks_of<'a>(&'a self, stack: &'a str) -> impl Iterator<Item = &'a String> {
        self.networks.iter().filter(move |network| is_of(stack, &network.labels)).map(|network| &network.name)
    }

    /// The crons that somebody has suspended, and the files do not.
    pub fn suspended<'a>(&'a self, stack: &'a Stack) -> impl Iterator<Item = &'a String> {
        let is_wanted = |own: &&CronSpec| stack.crons.iter().any(|it| it.name == own.name && !it.suspended);
        self.crons.iter().filter(|own| own.suspended).filter(is_wanted).map(|own| &own.name)
    }

    /// The external networks, secrets and configs that services or crons name and the cluster does
    /// not have, each with what makes it.
    pub fn lacking(&self, stack: &Stack) -> BTreeSet<String> {
        let mut lacking = BTreeSet::new();
        let jobs = stack.crons.iter().map(|cron| &*cron.job);
        for container in stack.services.iter().chain(jobs).map(|spec| &spec.template.container) {
            for name in &container.networks {
                if self.networks.iter().chain(&stack.networks).all(|network| network.name != *name) {
                    lacking.insert(format!("there is no network {name}: orchctl network create {name}"));
                }
            }
            for (kind, mounts) in
                [(ItemKind::Secret, &container.secrets), (ItemKind::Config, &container.configs)]
            {
                for FileMount { name, .. } in mounts {
                    let is_own = stack.files.iter().any(|file| file.kind == kind && file.name == *name);
                    if !is_own && self.newest(kind, name).is_none() {
                        lacking
                            .insert(format!("there is no {kind} {name}: orchctl {kind} create {name} FILE"));
                    }
                }
            }
        }
        lacking
    }

    /// A warning for each label that the files give one of the stack's networks too late. Not for
    /// those that it would have from the services, such as a version: they may change every day.
    pub fn late_labels(&self, stack: &Stack) -> Vec<String> {
        let mut warnings = Vec::new();
        for known in self.networks.iter().filter(|known| is_of(&stack.name, &known.labels)) {
            let wanted = stack.networks.iter().filter(|wanted| wanted.name == known.name);
            for (key, value) in wanted.flat_map(|wanted| &wanted.labels) {
                if known.labels.get(key) != Some(value) && stack.labels.get(key) != Some(value) {
                    warnings.push(format!(
                        "network {} does not get the label {key}={value}: it keeps those that it was \
                         made with; give it another name in the files",
                        known.name
                    ));
                }
            }
        }
        warnings
    }

    /// A warning for each volume or directory with data that another one takes the place of.
    pub fn left_volumes(&self, stack: &Stack) -> Vec<String> {
        let mut warnings = Vec::new();
        let surplus = surplus(stack, self).services;
        for ServiceSpec { name, template, .. } in &stack.services {
            // A new one may be any of those that go, under another name.
            let former = if self.service(name).is_some() { std::slice::from_ref(name) } else { &surplus };
            let before = former.iter().filter_map(|name| self.service(name));
            let after = &template.container.mounts;
            let before = before.flat_map(|known| &known.spec.template.container.mounts);
            for old in before.filter(|old| !old.cache && !old.read_only) {
                let new = after.iter().find(|new| new.target == old.target).map(|new| &new.source);
                let Some(new) = new.filter(|_| after.iter().all(|new| new.source != old.source)) else {
                    continue;
                };
                let target = &old.target;
                warnings.push(match (&old.source, new) {
                    (Volume(left), Volume(new)) => format!(
                        "service {name} gets volume {new} at {target}; its data and their backup schedule stay \
                         with volume {left}. To go on with them, give the volume `name: {left}` in the files"
                    ),
                    // A service that exists keeps its named volume.
                    (Volume(left), Anonymous) if self.service(name).is_none() => format!(
                        "service {name} gets an anonymous volume at {target}; its data stays in volume {left}. \
                         To keep using it, name the mount and give the volume `name: {left}` in the files"
                    ),
                    // Also by `driver_opts` that come or go, under the same name.
                    (Volume(left), Bind(path)) => format!(
                        "service {name} gets directory {path} at {target}; its data and their backup schedule \
                         stay with volume {left}"
                    ),
                    (Bind(path), Volume(new)) => format!(
                        "service {name} gets volume {new} at {target}; its files stay in directory {path}"
                    ),
                    _ => continue,
                });
            }
        }
        warnings
    }

    /// A warning for each service that goes on with an older secret or config after the `plan`: its
    /// profile is left out, or it was rolled back to one that is external.
    pub fn older_values(&self, stack: &Stack, plan: &Plan) -> Vec<String> {
        let left_out = stack.left_out.iter().filter_map(|name| Some(&*self.service(name)?.spec));
        let mut warnings = Vec::new();
        for spec in plan.services.iter().map(|it| &it.spec).chain(left_out).filter(|it| it.job.is_none()) {
            for (kind, mount @ FileMount { name, version, .. }) in spec.template.container.files() {
                if let Some((own, newest)) =
                    version.zip(self.item(kind, name).and_then(|it| newer(it, mount)))
                {
                    warnings.push(format!(
                        "service {} keeps version {own} of {kind} {name}, whose newest is {newest}; orchctl {kind} \
                         update with that value brings it",
                        spec.name
                    ));
                }
            }
        }
        warnings
    }

    /// What of the stack takes a new value without a release, in words: ports that present it as
    /// their certificate, and crons.
    pub fn taken_at_once(&self, StackFile { kind, name, .. }: &StackFile) -> Vec<String> {
        let presents = |port: &IngressPort| *kind == ItemKind::Secret && port.certificate() == Some(name);
        let services = self.services.iter().filter(|service| service.spec.ports.iter().any(presents));
        let services = services.map(|service| service.spec.name.as_str()).collect::<Vec<_>>().join(", ");
        let ports = format!("the ports of {services} present the new certificate {name}");
        let mounts = |cron: &&CronSpec| cron.job.template.container.mounts_item(*kind, name).next().is_some();
        let crons = self.crons.iter().filter(mounts);
        let runs = crons.map(|cron| format!("runs of cron {} get the new value of {kind} {name}", cron.name));
        (!services.is_empty()).then_some(ports).into_iter().chain(runs).collect()
    }

    /// Whether the networks that are there can stay as they are.
    ///
    /// # Errors
    /// The files make one internal, or no longer so.
    pub fn keeps_networks(&self, stack: &Stack) -> Result<(), Failure> {
        let differs = |wanted: &&NetworkSpec| {
            self.networks.iter().any(|known| known.name == wanted.name && known.internal != wanted.internal)
        };
        let Some(NetworkSpec { name, internal, .. }) = stack.networks.iter().find(differs) else {
            return Ok(());
        };
        Err(Failure::invalid(format!(
            "network {name} cannot change to internal: {internal}; give it another name in the files, or remove the stack first"
        )))
    }
}

impl Plan {
    /// Puts a service that gives up a port before the one that takes it, with those that it needs.
    /// The order stays where that goes in a circle.
    pub fn free_ports_first(&mut self, present: &Present) {
        let mut order = Vec::new();
        if self.services.iter().all(|service| self.take_turn(service, present, &mut Vec::new(), &mut order)) {
            self.services.sort_by_key(|service| order.iter().position(|name| *name == service.name));
        }
    }

    /// Adds a service to the `order` behind those that it waits for; `false`: one of them is
    /// `waiting` for it.
    fn take_turn<'a>(
        &'a self,
        service: &'a ServicePlan,
        present: &Present,
        waiting: &mut Vec<&'a str>,
        order: &mut Vec<String>,
    ) -> bool {
        if order.contains(&service.name) || waiting.contains(&&*service.name) {
            return order.contains(&service.name);
        }
        // In its own turn it has its needs behind it, or only gives up replicas.
        let is_early = !waiting.is_empty();
        let others = || self.services.iter().filter(|other| other.name != service.name);
        let needed = others().filter(|other| is_early && service.spec.needs.contains(&other.name));
        let mut before = needed.chain(others().filter(|other| service.wants_port_of(other, present)));
        waiting.push(&service.name);
        let has_turn = before.all(|other| self.take_turn(other, present, waiting, order));
        waiting.pop();
        order.push(service.name.clone());
        has_turn
    }

    /// Compares. `now`: seconds since 1970.
    pub fn new(stack: &Stack, present: &Present, now: u64) -> Self {
        let is_new = |network: &&NetworkSpec| present.networks.iter().all(|known| known.name != network.name);
        let known = |file: &StackFile| present.item(file.kind, &file.name).is_some();
        // Two deployments within a second, or by a clock that is behind, still have their order.
        let specs = present.services.iter().flat_map(|service| {
            let released = service.releases.iter().map(|release| &release.spec);
            released.chain(&service.previous).chain([&service.spec])
        });
        let specs = specs.chain(present.crons.iter().map(|cron| &cron.job));
        let now = specs.filter_map(|spec| stamp(spec)).map(|last| last.saturating_add(1)).fold(now, u64::max);
        // What the files have now is the newest version; what is external stays as it is mounted.
        let own_item = |kind: ItemKind, name: &str| {
            let file = stack.files.iter().find(|file| (file.kind, &*file.name) == (kind, name))?;
            present.item(kind, &file.name)
        };
        // A migration runs again with the application whose image it has.
        let is_outdated = |spec: &ServiceSpec| {
            let mut outdated = stack.services.iter().filter(|other| present.outdated.contains(&other.name));
            let image = &spec.template.container.image;
            let has_its_image = |other: &ServiceSpec| other.template.container.image == *image;
            present.outdated.contains(&spec.name) || (spec.job.is_some() && outdated.any(has_its_image))
        };
        let services = stack.services.iter().map(|spec| sharing_with_left_out(spec, stack, present));
        let services = services.map(|mut spec| {
            for mount in
                spec.template.container.mounts.iter_mut().filter(|it| it.source == Anonymous && !it.cache)
            {
                let name = unnamed_volume(&spec.name, &mount.target);
                if present.legacy_volumes.contains(&name) {
                    mount.source = Volume(name);
                }
            }
            let known = present.service(&spec.name);
            let whole = in_default_network(&spec, known.map(|known| &*known.spec), present);
            let mut plan = service(&whole, known, is_outdated(&spec), own_item, now);
            // To name it would take a share.
            plan.spec.template.container.networks = spec.template.container.networks;
            plan
        });
        let mut services: Vec<ServicePlan> = services.collect();
        let is_repeated = services.iter().all(|service| service.change == Change::Same);
        let crons = stack.crons.iter().filter_map(|cron| {
            self::cron(cron, present, present.owing(&cron.name).filter(|_| is_repeated).unwrap_or(now))
        });
        let crons: Vec<_> = crons.collect();
        note(&mut services, CRONS, crons.iter().map(|(cron, _)| &cron.name));
        Self {
            networks: stack.networks.iter().filter(is_new).cloned().collect(),
            files: stack.files.iter().map(|file| (file.clone(), !known(file))).collect(),
            services,
            crons,
            surplus: surplus(stack, present),
        }
    }

    /// Notes in the services that change which others end with this deployment, or with a `--prune`
    /// after it.
    pub fn note_removals(&mut self, present: &Present) {
        let replaced = self.services.iter().filter(|service| service.change == Change::Again);
        let gone = replaced.map(|service| &service.name).chain(&self.surplus.services);
        let gone = gone.filter(|name| present.service(name).is_some_and(|known| known.job.is_none()));
        let gone: Vec<String> = gone.cloned().collect();
        note(&mut self.services, REMOVED, &gone);
    }

    /// A service to which a later deployment than those of `before` has given another declaration
    /// than this one does, or that it declares and this one is to remove.
    pub fn overtaken<'s>(&self, before: &Present, now: &'s [Service], prune: bool) -> Option<&'s str> {
        let last = before.services.iter().filter_map(|service| stamp(&service.spec)).max();
        let differs = |spec: &&ServiceSpec| match self.services.iter().find(|own| own.name == spec.name) {
            Some(own) => spec.labels.get(DIGEST).is_some_and(|it| Some(it) != own.spec.labels.get(DIGEST)),
            None => prune && self.surplus.services.contains(&spec.name),
        };
        let mut later = now.iter().map(|service| &*service.spec).filter(|spec| stamp(spec) > last);
        later.find(differs).map(|spec| spec.name.as_str())
    }

    /// Whether services or crons change.
    pub fn changes_services(&self) -> bool {
        !self.crons.is_empty() || self.services.iter().any(|service| service.change != Change::Same)
    }
}

/// Gives services a label with these names, if there are any.
fn note<'a>(services: &mut [ServicePlan], label: &str, names: impl IntoIterator<Item = &'a String>) {
    let names = names.into_iter().map(String::as_str).take(MAX_NOTED).collect::<Vec<_>>().join(",");
    for service in services.iter_mut().filter(|_| !names.is_empty()) {
        service.spec.labels.insert(label.to_owned(), names.clone());
    }
}

/// A service of a profile that is not asked for goes on, and so does the sharing of its volumes.
fn sharing_with_left_out(spec: &ServiceSpec, stack: &Stack, present: &Present) -> ServiceSpec {
    let services = present.services.iter().filter(|service| stack.left_out.contains(&service.spec.name));
    let crons = present.crons.iter().filter(|cron| is_left_out(stack, cron)).map(|cron| &cron.job);
    let others = services.map(|service| &service.spec).chain(crons);
    let theirs = others.flat_map(|other| &other.template.container.mounts).filter(|mount| mount.shared);
    let mut spec = spec.clone();
    for mount in &mut spec.template.container.mounts {
        mount.shared |=
            mount.exclusive_volume().is_some() && theirs.clone().any(|it| it.source == mount.source);
    }
    spec
}

/// With the network that the managers add to a declaration without any, which is no change.
fn in_default_network(spec: &ServiceSpec, known: Option<&ServiceSpec>, present: &Present) -> ServiceSpec {
    let (mut spec, known) = (spec.clone(), known.map(|known| &known.template.container.networks));
    let fits = |network: &&NetworkSpec| {
        (network.default && !network.labels.is_empty() && known.is_none_or(|had| had.contains(&network.name)))
            && network.labels.iter().all(|(key, value)| spec.labels.get(key) == Some(value))
    };
    let fitting =
        present.networks.iter().filter(fits).min_by_key(|network| std::cmp::Reverse(network.labels.len()));
    let container = &mut spec.template.container;
    if container.networks.is_empty() && !container.security.network_host {
        container.networks.extend(fitting.map(|network| network.name.clone()));
    }
    spec
}

/// Whether a cron is of a profile that is not asked for.
fn is_left_out(stack: &Stack, cron: &CronSpec) -> bool {
    stack.left_out.iter().any(|name| cron_name(name) == cron.name)
}

/// What the cluster has of a stack and the files do not declare.
pub(super) fn surplus(stack: &Stack, present: &Present) -> Surplus {
    let services: BTreeSet<&str> = stack.services.iter().map(|spec| spec.name.as_str()).collect();
    let is_ours = |item: &&ItemView| is_of(&stack.name, &item.spec.labels);
    let stays = |item: &ItemView| stack.declared_files.contains(&(item.spec.kind, item.spec.name.clone()));
    let gone = present.services.iter().map(|service| &service.spec.name);
    let own = present.networks_of(&stack.name);
    let items = present.items.iter().filter(is_ours).filter(|item| !stays(item));
    Surplus {
        services: gone
            .filter(|name| !services.contains(name.as_str()) && !stack.left_out.contains(*name))
            .cloned()
            .collect(),
        crons: present
            .crons
            .iter()
            .filter(|cron| !stack.crons.iter().any(|wanted| wanted.name == cron.name))
            .filter(|cron| !is_left_out(stack, cron))
            .map(|cron| cron.name.clone())
            .collect(),
        networks: own.filter(|name| !stack.declared_networks.contains(*name)).cloned().collect(),
        items: items.map(|item| (item.spec.kind, item.spec.name.clone())).collect(),
    }
}

/// `own_item`: a secret or config, if the stack declares its value.
fn service<'p>(
    wanted: &ServiceSpec,
    present: Option<&Service>,
    is_outdated: bool,
    own_item: impl Fn(ItemKind, &str) -> Option<&'p ItemView>,
    now: u64,
) -> ServicePlan {
    let name = wanted.name.clone();
    let stamped = |mut spec: ServiceSpec| {
        let digest = digest(&spec);
        spec.labels.insert(DIGEST.to_owned(), digest);
        spec.labels.insert(DEPLOYED.to_owned(), now.to_string());
        spec
    };
    let Some(present) = present else {
        return ServicePlan {
            spec: stamped(wanted.clone()),
            name,
            change: Change::Create,
            fields: Vec::new(),
        };
    };
    let mut spec = on_top(wanted, &present.spec);
    let mut fields = differences(&present.spec, &spec);
    // A change of when a job may start, or start again, is no reason to repeat it.
    let is_guard = |Field { path, .. }: &Field| {
        ["job.on_lost", "external_volumes"].contains(&path.as_str())
            || path.starts_with("template.restart.")
            || (path.starts_with("template.container.mounts[") && path.ends_with("].shared"))
    };
    if present.job.as_ref().is_some_and(|job| job.state != JobState::Failed) && fields.iter().all(is_guard) {
        fields.clear();
    }
    if is_outdated {
        let (container, image) = (&mut spec.template.container, &wanted.template.container.image);
        (container.image, container.signatures) = (image.clone(), Default::default());
        spec.template.force = spec.template.force.wrapping_add(1);
        let (before, after) = (Some("an earlier image".into()), Some("what it is now".into()));
        fields.push(Field { path: format!("tag {image}"), before, after });
    }
    if present.job.as_ref().is_some_and(|job| job.state == JobState::Failed) {
        fields.push(Field {
            path: "state".into(),
            before: Some("failed".into()),
            after: Some("running".into()),
        });
    }
    let newer = |kind, mount: &FileMount| newer(own_item(kind, &mount.name)?, mount);
    // A job runs again for another config, which may be its script, but not for a new password
    // alone.
    let is_new_config = |mount: &FileMount| newer(ItemKind::Config, mount).is_some();
    if present.job.is_none()
        || !fields.is_empty()
        || spec.template.container.configs.iter().any(is_new_config)
    {
        for (kind, mount) in spec.template.container.files_mut() {
            let Some((old, new)) = mount.version.zip(newer(kind, mount)) else { continue };
            mount.version = Some(new);
            let path = format!("version of {kind} {}", mount.name);
            fields.push(Field { path, before: Some(old.into()), after: Some(new.into()) });
        }
    }
    let change = match (fields.is_empty(), present.job.is_some() || spec.job.is_some()) {
        (true, _) => Change::Same,
        (false, true) => Change::Again,
        (false, false) => Change::Update,
    };
    if change == Change::Again {
        // What is new gets the newest values, also of what is external.
        let newest = |kind, name: &str| Some(own_item(kind, name)?.versions.last()?.number);
        let mounts = spec.template.container.files_mut();
        mounts.for_each(|(kind, mount)| mount.version = newest(kind, &mount.name));
    }
    ServicePlan { spec: stamped(spec), name, change, fields }
}

/// `None`: it is as declared.
fn cron(wanted: &CronSpec, present: &Present, now: u64) -> Option<(CronSpec, Vec<Field>)> {
    let mut wanted = wanted.clone();
    Arc::make_mut(&mut wanted.job).labels.insert(DEPLOYED.to_owned(), now.to_string());
    let Some(known) = present.crons.iter().find(|cron| cron.name == wanted.name) else {
        return Some((wanted, Vec::new()));
    };
    // Whoever suspended it had a reason.
    let job = on_top(&in_default_network(&wanted.job, Some(&known.job), present), &known.job).into();
    let mut spec = CronSpec { job, suspended: wanted.suspended || known.suspended, ..wanted.clone() };
    let mut fields = differences(&known.job, &spec.job);
    let own = |cron: &CronSpec| {
        let mut tree = serde_json::to_value(cron).unwrap_or_default();
        tree.as_object_mut().map(|fields| fields.remove("job"));
        let mut fields = BTreeMap::new();
        flatten(&mut fields, String::new(), tree);
        fields
    };
    let (before, after) = (own(known), own(&spec));
    let changed = after.into_iter().filter(|(path, value)| before.get(path) != Some(value));
    fields.extend(changed.map(|(path, value)| Field {
        before: before.get(&path).cloned(),
        after: Some(value),
        path,
    }));
    // The managers look at a signed tag anew.
    let (container, declared) =
        (&mut Arc::make_mut(&mut spec.job).template.container, &wanted.job.template.container);
    (container.image, container.signatures) = (declared.image.clone(), declared.signatures.clone());
    // It has the newest values, which may be others when the release is over.
    container.files_mut().for_each(|(_, mount)| mount.version = None);
    (!fields.is_empty()).then_some((spec, fields))
}

/// A declaration with what the managers have written into the one before it: the versions of its files,
/// the signatures of its image, the count of forced updates.
fn on_top(wanted: &ServiceSpec, present: &ServiceSpec) -> ServiceSpec {
    let mut spec = wanted.clone();
    let before = &present.template.container;
    let container = &mut spec.template.container;
    container.keep_named_volumes(before);
    if before.has_image(&container.image) {
        container.image.clone_from(&before.image);
        container.signatures.clone_from(&before.signatures);
    }
    for (kind, mount) in container.files_mut() {
        let known = before.files().find(|(of, known)| *of == kind && known.name == mount.name);
        mount.version = known.and_then(|(_, known)| known.version);
    }
    spec.template.force = present.template.force;
    spec
}

/// The fields in which two declarations differ, without what this file notes in them.
pub fn differences(before: &ServiceSpec, after: &ServiceSpec) -> Vec<Field> {
    let (before, after) = (flat(before), flat(after));
    let paths: BTreeSet<&String> = before.keys().chain(after.keys()).collect();
    let differ = paths.into_iter().filter(|path| before.get(*path) != after.get(*path));
    differ
        .map(|path| Field {
            path: path.clone(),
            before: before.get(path).cloned(),
            after: after.get(path).cloned(),
        })
        .collect()
}

/// Tells whether a service is still as it was deployed.
pub fn digest(spec: &ServiceSpec) -> String {
    let mut hash = Fnv::new();
    for (path, value) in flat(spec) {
        hash.write(format!("{path}={value}\n").as_bytes());
    }
    format!("{:016x}", hash.finish())
}

/// Every value of a declaration that is no default, by its path. Versions of files change by themselves.
fn flat(spec: &ServiceSpec) -> BTreeMap<String, Value> {
    let mut spec = spec.clone();
    spec.labels.retain(|key, _| ![DIGEST, DEPLOYED, REMOVED, CRONS].contains(&key.as_str()));
    spec.template.container.files_mut().for_each(|(_, mount)| mount.version = None);
    let mut fields = BTreeMap::new();
    flatten(&mut fields, String::new(), file::tree(&spec));
    fields
}

fn flatten(fields: &mut BTreeMap<String, Value>, path: String, value: Value) {
    let below = |key: &str| if path.is_empty() { key.to_owned() } else { format!("{path}.{key}") };
    match value {
        Value::Object(map) => map.into_iter().for_each(|(key, value)| flatten(fields, below(&key), value)),
        Value::Array(list) if list.iter().any(Value::is_object) => {
            let all = list.into_iter().enumerate();
            all.for_each(|(at, value)| flatten(fields, format!("{path}[{at}]"), value));
        }
        value => drop(fields.insert(path, value)),
    }
}
