//! Whose is what a declaration names outside its own container: the one lookup for access, advice and lists.

use std::collections::BTreeMap;

use model::{
    access::{
        Scope, UserRole,
        share::{Resource, ResourceKind, Share, ShareSpec},
    },
    cluster::Ownership,
    node::Node,
    service::{
        Service, ServiceSpec,
        cron::{Cron, CronSpec},
        item::{Item, ItemKind, ItemSpec},
        task::Task,
    },
    traffic::{
        network::NetworkSpec,
        route::{HttpPort, IngressPort},
    },
    volume::{Volume, VolumeSpec, origin_of},
};

use crate::{Store, objects::Rules};

/// Whether one has port 80 and the other 443, and the first answers for a host and path that the
/// second names. Browsers choose between the two by themselves, and send their cookies to both.
fn takes_other_scheme(port: &IngressPort, other: &IngressPort) -> bool {
    let (Some(own), Some(theirs)) = (&port.http, &other.http) else { return false };
    if !matches!((port.published, other.published), (80, 443) | (443, 80)) || theirs.hosts.is_empty() {
        return false;
    }
    let is_same = own.path == theirs.path && own.hosts.iter().any(|host| theirs.hosts.contains(host));
    is_same || IngressPort { published: other.published, ..port.clone() }.takes_from(other)
}

/// Whether the first brings another certificate for a host that the second names. One is chosen
/// before the path is known, so it would be presented for all paths.
fn replaces_certificate(port: &IngressPort, other: &IngressPort) -> bool {
    let (Some(own), Some(theirs)) = (&port.http, &other.http) else { return false };
    let is_another = port.certificate().is_some() && port.certificate() != other.certificate();
    if !is_another || port.published != other.published || theirs.hosts.is_empty() {
        return false;
    }
    let http = Some(HttpPort { path: theirs.path.clone(), ..own.clone() });
    let is_same = own.hosts.iter().any(|host| theirs.hosts.contains(host));
    is_same || IngressPort { http, ..port.clone() }.takes_from(other)
}

/// Whose something is: a [scope](Scope) covers a service, cron, network, secret or config by its name and labels.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Owner<'a> {
    /// Its name; empty: nobody knows whose it is.
    pub name: &'a str,
    /// Its labels.
    pub labels: &'a BTreeMap<String, String>,
}

impl<'a> Owner<'a> {
    /// Of a service.
    pub fn of(spec: &'a ServiceSpec) -> Self {
        Self { name: &spec.name, labels: &spec.labels }
    }

    /// Of a cron, with its jobs.
    pub fn of_cron(spec: &'a CronSpec) -> Self {
        Self { name: &spec.name, labels: &spec.job.labels }
    }

    /// Of a network.
    pub fn of_network(spec: &'a NetworkSpec) -> Self {
        Self { name: &spec.name, labels: &spec.labels }
    }

    /// Of a secret or config.
    pub fn of_item(spec: &'a ItemSpec) -> Self {
        Self { name: &spec.name, labels: &spec.labels }
    }

    /// Whether a team is the owner.
    pub fn is_in(self, team: &Scope) -> bool {
        team.covers(self.name, self.labels)
    }
}

static NO_LABELS: BTreeMap<String, String> = BTreeMap::new();

impl Store {
    /// Who has a resource; nobody: whoever comes first may have it.
    pub fn owners(&self, resource: &Resource) -> Vec<Owner<'_>> {
        let name = resource.name.as_str();
        match resource.kind {
            ResourceKind::Volume => self.owners_of_volume(name),
            ResourceKind::Network => self.owners_of_network(name),
            ResourceKind::Service => {
                self.service_by_name(name).map(|service| Owner::of(&service.spec)).into_iter().collect()
            }
            ResourceKind::Secret | ResourceKind::Config => {
                let is_it = |item: &&Item| item.spec.name == name && resource.kind == item.spec.kind.into();
                self.items().find(is_it).map(|item| Owner::of_item(&item.spec)).into_iter().collect()
            }
        }
    }

    /// What was noted when it was declared; before that was done, whoever mounts it, oldest first. What lies on some node and
    /// nobody declared is somebody's all the same.
    fn owners_of_volume(&self, name: &str) -> Vec<Owner<'_>> {
        if let Some(Volume { spec, .. }) = VolumeSpec::named(name, self) {
            return vec![Owner { name: &spec.service, labels: &spec.labels }];
        }
        let mounts = |service: &&Service| service.containers().any(|container| container.has_volume(name));
        let services = self.services().filter(mounts).map(|it| (it.created, Owner::of(&it.spec)));
        let crons = self.crons().filter(|cron| cron.spec.job.template.container.has_volume(name));
        let mut owners: Vec<_> =
            services.chain(crons.map(|it| (it.created, Owner::of_cron(&it.spec)))).collect();
        owners.sort_by_key(|(created, _)| *created);
        let owners: Vec<Owner<'_>> = owners.into_iter().map(|(_, owner)| owner).collect();
        // Nodes make these of it, and nobody else may have their names beforehand.
        let origin = origin_of(name).filter(|origin| VolumeSpec::named(origin, self).is_some());
        if let Some(origin) = origin.filter(|_| owners.is_empty()) {
            return self.owners_of_volume(origin);
        }
        if owners.is_empty() && self.data_of_volume(name).is_some() {
            return vec![Owner { name: "", labels: &NO_LABELS }];
        }
        owners
    }

    /// A node with a volume's data, and the name that it has there: the volume's own, or that of a
    /// copy which goes to whoever has the volume.
    pub(crate) fn data_of_volume(&self, name: &str) -> Option<(&Node, &str)> {
        let is_its = |found: &&String| {
            *found == name || (origin_of(found) == Some(name) && VolumeSpec::named(found, self).is_none())
        };
        self.nodes().find_map(|node| {
            let alike = node.facts.volumes.range(name.to_owned()..);
            let found = alike.take_while(|found| found.starts_with(name)).find(is_its)?;
            Some((node, found.as_str()))
        })
    }

    /// One with labels belongs to those whose labels they are, any other to the services and crons
    /// that are in it.
    fn owners_of_network(&self, name: &str) -> Vec<Owner<'_>> {
        let Some(network) = self.network_by_name(name) else { return Vec::new() };
        if network.spec.labels.keys().any(|key| key != model::validate::DOCKER_LABEL) {
            return vec![Owner::of_network(&network.spec)];
        }
        let services = network.addresses.keys().filter_map(|id| self.service(*id));
        let services = services.map(|it| Owner { name: self.declared_name(it), labels: &it.spec.labels });
        let is_in = |cron: &&Cron| cron.spec.job.template.container.networks.contains(&network.spec.name);
        services.chain(self.crons().filter(is_in).map(|cron| Owner::of_cron(&cron.spec))).collect()
    }

    /// The services that are found by a name in a network, which ignores case as DNS does.
    pub fn found_as<'a>(&'a self, network: &'a str, name: &'a str) -> impl Iterator<Item = &'a ServiceSpec> {
        let is_it = move |own: &String| own.eq_ignore_ascii_case(name);
        let is_called = move |service: &&Service| {
            let had_it = |(of, names): (&String, &Vec<String>)| of == network && names.iter().any(is_it);
            let is_there = |task: &Task| {
                let networks = service.template_of(task.template).map(|it| &it.container.networks);
                task.is_active() && networks.is_some_and(|all| all.iter().any(|own| own == network))
            };
            service.spec.names_in(network).any(is_it)
                || (service.former_aliases(|_| true).into_iter().any(had_it)
                    && self.tasks_of_service(service.id).any(is_there))
        };
        self.attached_to(network).filter(is_called).map(|service| &*service.spec)
    }

    /// The services that have an address in a network.
    pub fn services_in(&self, network: &str) -> impl Iterator<Item = &ServiceSpec> + use<'_> {
        self.attached_to(network).map(|service| &*service.spec)
    }

    fn attached_to(&self, network: &str) -> impl Iterator<Item = &Service> + use<'_> {
        let ids = self.network_by_name(network).into_iter().flat_map(|network| network.addresses.keys());
        ids.filter_map(|id| self.service(*id))
    }

    /// The services that would lose requests to a published port.
    pub fn losing_to(&self, port: &IngressPort) -> Vec<&ServiceSpec> {
        if port.http.is_none() && port.published != 80 {
            return Vec::new();
        }
        let specs = || self.services().filter(|service| !service.removing).map(|service| &*service.spec);
        let present: Vec<&IngressPort> = specs().flat_map(|spec| &spec.ports).collect();
        let takes = |own: &IngressPort| {
            port.takes_from(own) || takes_other_scheme(port, own) || port.covers_plain_side_of(own, &present)
        };
        specs().filter(|spec| spec.ports.iter().any(takes)).collect()
    }

    /// The services for whose hosts a port would bring another certificate. Not where a secret of
    /// the same people is presented already: they can give that any value.
    pub fn losing_certificate_to(
        &self,
        port: &IngressPort,
        is_theirs: impl Fn(Owner<'_>) -> bool,
    ) -> Vec<&ServiceSpec> {
        if port.certificate().is_none() {
            return Vec::new();
        }
        let specs = || self.services().filter(|service| !service.removing).map(|service| &*service.spec);
        let has_their_secret = |other: &IngressPort| {
            let secret = other.certificate().and_then(|name| self.item(ItemKind::Secret, name));
            other.published == port.published && secret.is_some_and(|it| is_theirs(Owner::of_item(&it.spec)))
        };
        let mut rest = port.clone();
        for other in specs().flat_map(|spec| &spec.ports) {
            if let (Some(own), Some(had)) = (&mut rest.http, &other.http)
                && has_their_secret(other)
            {
                own.hosts.retain(|host| !had.hosts.contains(host));
            }
        }
        specs().filter(|spec| spec.ports.iter().any(|own| replaces_certificate(&rest, own))).collect()
    }

    /// The services whose ordered certificate would be for a further host of this port too. Ports
    /// with the same first host have one, whatever their numbers, and one bad host fails its order.
    pub fn ordering_with(&self, port: &IngressPort) -> Vec<&ServiceSpec> {
        let (Some(secret), Some(http)) = (port.ordered(), &port.http) else { return Vec::new() };
        let services = self.certified_by(&secret).filter(|service| !service.removing);
        let all: Vec<&ServiceSpec> = services.map(|service| &*service.spec).collect();
        let ports = || all.iter().flat_map(|spec| &spec.ports).filter(|own| own.presents(&secret));
        let is_ordered =
            |host: &String| ports().flat_map(|own| &own.http).any(|own| own.hosts.contains(host));
        if http.hosts.iter().all(is_ordered) { Vec::new() } else { all }
    }

    /// Every team that somebody is in, or would be after a login.
    pub fn teams(&self) -> impl Iterator<Item = &Scope> {
        let of_users = self.users().iter().flat_map(|user| &user.spec.roles);
        let of_logins = self.login_methods().iter().flat_map(|method| &method.spec.rules);
        of_users.chain(of_logins.map(|rule| &rule.role)).filter_map(|role| match role {
            UserRole::Team(scope) => Some(scope),
            _ => None,
        })
    }

    /// Whose a removed service or cron was, while rights go by its name: those would pass to
    /// whoever takes it.
    pub fn former_owner(&self, name: &str) -> Option<Owner<'_>> {
        let former = self.cluster()?.former_owners.iter().find(|former| former.name == name)?;
        Some(Owner { name: &former.name, labels: &former.labels })
    }

    /// Whether a team's declaration may name only what is its own, shared or granted.
    pub fn asks_owners(&self) -> bool {
        self.cluster().is_some_and(|cluster| cluster.settings.ownership == Ownership::On)
    }

    /// With whom a resource is shared, if it is.
    pub fn share(&self, resource: &Resource) -> Option<&Share> {
        ShareSpec::named(&resource.to_string(), self)
    }

    /// The owners of a declaration's volumes, as far as they are not noted yet.
    pub fn new_volumes(&self, spec: &ServiceSpec) -> Vec<VolumeSpec> {
        let mut names: Vec<&str> = spec.template.container.volume_names().collect();
        names.sort_unstable();
        names.dedup();
        let unknown = names.into_iter().filter(|name| VolumeSpec::named(name, self).is_none());
        let note = |name: &str| {
            let present = self.owners_of_volume(name).into_iter().find(|owner| !owner.name.is_empty());
            let Owner { name: service, labels } = present.unwrap_or(Owner::of(spec));
            let (name, service, labels) = (name.to_owned(), service.to_owned(), labels.clone());
            VolumeSpec { name, service, labels, ..VolumeSpec::default() }
        };
        unknown.map(note).collect()
    }
}
