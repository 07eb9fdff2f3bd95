//! What a declaration names outside its own container, and who may name it: the second table beside
//! [`need`](super::need). A new field of a declaration does not compile until it has a line here.
//!
//! A team may name what is its team's, what another team [shares](model::access::share) with it, what nobody has yet, and
//! what its declaration named before. What belongs to the site (directories, devices, ports, labels of nodes,
//! images, power over a node) takes grants instead: see `model::policy::host` and `model::policy::admit`.

use std::collections::BTreeMap;

use super::decide::Person;
use model::{
    access::{
        UserRole,
        share::{Resource, ResourceKind},
    },
    message,
    request::ApiError,
    service::{
        ServiceSpec, TaskTemplate,
        container::{ContainerSpec, MountSource},
        item::ItemKind,
    },
    stack::NAMESPACE,
    traffic::route::IngressPort,
};
use store::{Owner, Store};

/// One name in a declaration.
#[derive(Debug, PartialEq, Eq)]
enum Name<'a> {
    /// A secret or config that it mounts.
    File(ItemKind, &'a str),
    /// A secret that is the certificate of a published port.
    Certificate(&'a str),
    Volume(&'a str),
    /// A volume that it does not only read.
    Written(&'a str),
    Network(&'a str),
    /// The service whose data it gets in a failover, or gives its own to.
    Peer(&'a str),
    /// What others in a network find it by.
    Host {
        network: &'a str,
        name: &'a str,
    },
    /// Hosts and paths whose requests it gets.
    Port(&'a IngressPort),
}

impl Name<'_> {
    /// Where a port's requests go, and how long they may take, is nobody else's business.
    fn is_same(&self, other: &Name<'_>) -> bool {
        let (Name::Port(one), Name::Port(two)) = (self, other) else { return self == other };
        let (Some(a), Some(b)) = (&one.http, &two.http) else {
            return (one.binding(), &one.http) == (two.binding(), &two.http);
        };
        (one.published, &a.hosts, &a.path, &a.tls) == (two.published, &b.hosts, &b.path, &b.tls)
    }
}

fn names(spec: &ServiceSpec) -> Vec<Name<'_>> {
    let ServiceSpec {
        name,
        template,
        ports,
        aliases,
        // Whoever may declare them is judged by name and labels; for a stack's, see `joins_stack`.
        labels: _,
        // Amounts are for policies.
        mode: _,
        job: _,
        connections: _,
        movable: _,
        lost_after: _,
        external_volumes: _,
        maintenance_page: _,
        new_directories: _,
        autoscale: _,
        pull_secret,
        // Whether another service is well is no secret, and nothing else is asked of it.
        needs: _,
        restart_with: _,
        failover,
        // The hook runs in such a container too.
        update: _,
    } = spec;
    // Labels of nodes are for policies.
    let TaskTemplate { container, placement: _, restart: _, force: _ } = template;
    let own = container.networks.iter().map(|network| Name::Host { network, name });
    let others = aliases
        .iter()
        .flat_map(|(network, names)| names.iter().map(move |name| Name::Host { network, name }));
    let hostname = container.hostname.iter().filter(|name| can_shadow(name));
    let hosts =
        hostname.flat_map(|name| container.networks.iter().map(move |network| Name::Host { network, name }));
    let certificates = ports.iter().filter_map(IngressPort::certificate).map(Name::Certificate);
    let mut all = in_container(container);
    all.extend(pull_secret.iter().map(|name| Name::File(ItemKind::Secret, name)));
    all.extend(own.chain(others).chain(hosts).chain(certificates).chain(ports.iter().map(Name::Port)));
    all.extend(failover.iter().filter(|it| !it.peer.is_empty()).map(|it| Name::Peer(&it.peer)));
    all
}

/// Whether a host name may be a name that others look up. The engine answers with it on the bridges
/// of its networks. A template makes it the replica's own, except in front of a domain.
fn can_shadow(hostname: &str) -> bool {
    let mut literals = hostname.split("}}").filter_map(|part| part.split("{{").next());
    !hostname.contains("{{") || literals.any(|text| text.contains('.'))
}

fn in_container(container: &ContainerSpec) -> Vec<Name<'_>> {
    let ContainerSpec {
        networks,
        // Secrets and configs are files, see below.
        secrets: _,
        configs: _,
        // Volumes, see below; directories take grants.
        mounts: _,
        // Repositories, power and the nodes' own ports are for policies.
        image: _,
        signatures: _,
        security: _,
        ports: _,
        resources: _,
        // Devices take grants or count to quotas; resources are whoever's comes first.
        counted: _,
        // Addresses of collectors and name servers, which are nobody's (docs/security.md).
        runtime: _,
        // A name in its networks, see `names`.
        hostname: _,
        // The container's own.
        pull: _,
        command: _,
        args: _,
        env: _,
        labels: _,
        user: _,
        workdir: _,
        healthcheck: _,
        probes: _,
        on_standby: _,
        on_resume: _,
        post_start: _,
        pre_stop: _,
        stop_signal: _,
        stop_grace: _,
        drain: _,
        lease: _,
        init: _,
        read_only: _,
        ulimits: _,
        log: _,
        log_files: _,
    } = container;
    let files = container.files().map(|(kind, mount)| Name::File(kind, &mount.name));
    let volumes = container.volume_names().map(Name::Volume);
    let written = container.mounts.iter().filter_map(|mount| match &mount.source {
        MountSource::Volume(name) | MountSource::Remote { name, .. } if !mount.read_only => {
            Some(Name::Written(name))
        }
        _ => None,
    });
    files.chain(volumes).chain(written).chain(networks.iter().map(|network| Name::Network(network))).collect()
}

/// What a declaration names and another team has.
#[derive(Debug)]
pub(crate) struct Foreign {
    /// What the declaration would do, in words: `mount volume "shop", which is shop's`.
    pub(crate) doing: String,
    /// What would have to be shared.
    pub(crate) resource: Resource,
}

impl Foreign {
    /// The command that shares it with a team too: a share that is set replaces the one before.
    pub(crate) fn share_command(&self, store: &Store, team: Option<UserRole>) -> String {
        share_command(store, &self.resource, team)
    }
}

fn share_command(store: &Store, resource: &Resource, team: Option<UserRole>) -> String {
    let present = store.share(resource).into_iter().flat_map(|share| share.spec.with.iter().cloned());
    let teams: String = present.chain(team).map(|team| format!(" --with {team}")).collect();
    format!("orchctl share set {resource}{}", if teams.is_empty() { " --with TEAM" } else { &teams })
}

impl Person<'_> {
    /// Whether a declaration may name what it names in place of an old one.
    ///
    /// # Errors
    /// Something is another team's.
    pub(super) fn names(&self, old: Option<&ServiceSpec>, new: &ServiceSpec) -> Result<(), ApiError> {
        self.mounts_nothing_reserved(old, new)?;
        if self.operates() {
            return Ok(());
        }
        if old.is_none_or(|old| old.labels.get(NAMESPACE) != new.labels.get(NAMESPACE)) {
            self.joins_stack(&new.labels)?;
        }
        if self.store.asks_owners() {
            self.fails_over_own(old, new)?;
            self.has_plain_paths(old, new)?;
        }
        let had = old.map(names).unwrap_or_default();
        let mut all = names(new);
        let default = self.store.default_network(new, old);
        all.extend(default.map(|network| Name::Host { network: &network.spec.name, name: &new.name }));
        all.retain(|name| !had.iter().any(|old| old.is_same(name)));
        all.into_iter().try_for_each(|name| match name {
            Name::File(kind, name) => self.uses_item("mount", kind, name),
            Name::Certificate(name) => self.uses_item("present", ItemKind::Secret, name),
            // It would go before the name server's answer, for all who are in the network.
            Name::Host { network, name }
                if self.store.asks_owners() && name.contains('.') && self.is_guest(network) =>
            {
                self.refuse(
                    &format!("be called \"{name}\" in another team's network \"{network}\""),
                    "operator",
                )
            }
            // Versions up to 0.2 asked for nothing else.
            name if self.store.asks_owners() => {
                self.foreign(&name).or_else(|| self.widened(&name, new)).map_or(Ok(()), |foreign| {
                    let team = self.scopes().find(|team| Owner::of(new).is_in(team)).or(self.scopes().next());
                    let command = foreign.share_command(self.store, team.cloned().map(UserRole::Team));
                    let role = format!("operator, or its team's word (`{command}`)");
                    self.refuse(&foreign.doing, &role)
                })
            }
            _ => Ok(()),
        })
    }

    /// # Errors
    /// A declaration begins to mount a secret that is the admins', and they are none.
    pub(super) fn mounts_nothing_reserved(
        &self,
        old: Option<&ServiceSpec>,
        new: &ServiceSpec,
    ) -> Result<(), ApiError> {
        let had = |kind, name| {
            old.is_some_and(|old| old.template.container.mounts_item(kind, name).next().is_some())
        };
        let mut added = new.template.container.files().filter(|(kind, mount)| !had(*kind, &mount.name));
        added.try_for_each(|(kind, mount)| self.spares_reserved("mount", kind, &mount.name))
    }

    /// A stack is only a label, but its services go back together, and its next deployment writes
    /// to the secrets that have the label.
    ///
    /// # Errors
    /// The labels name a stack whose services and crons are all other people's.
    pub(super) fn joins_stack(&self, labels: &BTreeMap<String, String>) -> Result<(), ApiError> {
        let is_asked = self.store.asks_owners() && !self.operates();
        let Some(stack) = labels.get(NAMESPACE).filter(|_| is_asked) else { return Ok(()) };
        let services = self.store.services().map(|service| Owner::of(&service.spec));
        let all = services.chain(self.store.crons().map(|cron| Owner::of_cron(&cron.spec)));
        let mut members = all.filter(|owner| owner.labels.get(NAMESPACE) == Some(stack)).peekable();
        if members.peek().is_none() || members.any(|owner| self.has(owner)) {
            return Ok(());
        }
        self.refuse(&format!("add to stack \"{stack}\", which is another team's"), "operator")
    }

    /// A failover moves a volume and replaces its data, which a share gives no right to.
    fn fails_over_own(&self, old: Option<&ServiceSpec>, new: &ServiceSpec) -> Result<(), ApiError> {
        let kept = old.filter(|old| old.failover == new.failover);
        let is_new =
            |volume: &&str| kept.is_none_or(|old| old.template.container.volumes().all(|it| it != *volume));
        let is_foreign = |volume: &&str| {
            let owners = self.store.owners(&Resource::new(ResourceKind::Volume, volume));
            owners.into_iter().any(|owner| !self.has(owner))
        };
        let volumes = new.template.container.volumes().filter(|_| new.failover.is_some());
        volumes.filter(is_new).find(is_foreign).map_or(Ok(()), |volume| {
            self.refuse(&format!("declare a failover of another team's volume \"{volume}\""), "operator")
        })
    }

    /// Owners of paths are found by their text, and the proxy resolves escapes and doubled slashes.
    fn has_plain_paths(&self, old: Option<&ServiceSpec>, new: &ServiceSpec) -> Result<(), ApiError> {
        let is_new = |path: &&str| old.is_none_or(|old| paths(old).all(|had| had != *path));
        let is_odd = |path: &&str| path.contains(['%', '\\']) || path.contains("//");
        paths(new).filter(is_odd).find(is_new).map_or(Ok(()), |path| {
            let doing = format!("publish path \"{path}\", which may be another way to write another team's");
            self.refuse(&doing, "operator")
        })
    }

    /// All that a declaration names and another team has.
    pub(crate) fn foreign_names(&self, spec: &ServiceSpec) -> Vec<Foreign> {
        names(spec).iter().filter_map(|name| self.foreign(name)).collect()
    }

    fn uses_item(&self, doing: &str, kind: ItemKind, name: &str) -> Result<(), ApiError> {
        let resource = Resource::new(kind, name);
        if self.is_shared(&resource) {
            return Ok(());
        }
        self.item(doing, kind, name).map_err(|mut refusal| {
            if let Some(team) = self.scopes().next().cloned().map(UserRole::Team) {
                let command = share_command(self.store, &resource, Some(team));
                refusal.message = message!(AskOwningTeam { cause: refusal.message, command });
            }
            refusal
        })
    }

    fn foreign(&self, name: &Name<'_>) -> Option<Foreign> {
        let beside = |doing: &str, others: Vec<&ServiceSpec>| {
            others.iter().find_map(|it| self.of_others(doing, Resource::new(ResourceKind::Service, &it.name)))
        };
        match name {
            // Judged by who may change them.
            Name::File(..) | Name::Certificate(_) => None,
            // Said of its mount.
            Name::Written(_) => None,
            Name::Volume(name) => self.of_others("mount", Resource::new(ResourceKind::Volume, name)),
            Name::Peer(name) => self.of_others("fail over with", Resource::new(ResourceKind::Service, name)),
            Name::Network(name) => self.of_others("join", Resource::new(ResourceKind::Network, name)),
            Name::Host { network, name } => {
                let doing = format!("be called \"{name}\" in network \"{network}\"");
                // Whoever is in it asks for the names of all its networks there.
                let mut asking = BTreeMap::new();
                for member in self.store.services_in(network).filter(|member| !self.has(Owner::of(member))) {
                    asking.extend(member.template.container.networks.iter().map(|it| (it, &member.name)));
                }
                let found = |network| self.store.found_as(network, name).collect();
                beside(&format!("{doing} as is"), found(network)).or_else(|| {
                    asking.into_iter().find_map(|(other, member)| {
                        beside(&format!("{doing}, where \"{member}\" means by that name"), found(other))
                    })
                })
            }
            Name::Port(port) => {
                let doing = format!("take requests on port {} from", port.published);
                let replaced = || self.store.losing_certificate_to(port, |owner| self.has(owner));
                beside(&doing, self.store.losing_to(port))
                    .or_else(|| beside("present another certificate for a host of", replaced()))
                    .or_else(|| beside("add a host to the certificate of", self.store.ordering_with(port)))
            }
        }
    }

    /// What a guest would gain in a volume or a network that it has kept since their share ended.
    fn widened(&self, name: &Name<'_>, spec: &ServiceSpec) -> Option<Foreign> {
        match name {
            Name::Written(name) => self.of_others("write to", Resource::new(ResourceKind::Volume, name)),
            Name::Host { network, name } if *name != spec.name => {
                let network = Resource::new(ResourceKind::Network, network);
                // One without labels is that of all who are in it.
                let is_theirs = self.store.owners(&network).iter().any(|owner| self.has(*owner));
                self.of_others(&format!("be called \"{name}\" in"), network).filter(|_| !is_theirs)
            }
            _ => None,
        }
    }

    /// Whether a network is another team's.
    fn is_guest(&self, network: &str) -> bool {
        let owners = self.store.owners(&Resource::new(ResourceKind::Network, network));
        owners.iter().any(|owner| !self.has(*owner))
    }

    /// Unless it is theirs, nobody's, or shared.
    fn of_others(&self, doing: &str, resource: Resource) -> Option<Foreign> {
        let owners = self.store.owners(&resource);
        let other = owners.iter().find(|owner| !self.has(**owner))?;
        if self.is_shared(&resource) {
            return None;
        }
        let Resource { kind, name } = &resource;
        let whose = match other.name {
            "" => ", of which nobody knows whose it is".to_owned(),
            other if other == name => String::new(),
            other => format!(", which is {other}'s"),
        };
        Some(Foreign { doing: format!("{doing} {kind} \"{name}\"{whose}"), resource })
    }

    /// Whether another team lets one of theirs name it.
    fn is_shared(&self, resource: &Resource) -> bool {
        self.store.share(resource).is_some_and(|share| self.scopes().any(|team| share.is_with(team)))
    }
}

fn paths(spec: &ServiceSpec) -> impl Iterator<Item = &str> {
    spec.ports.iter().filter_map(|port| Some(port.http.as_ref()?.path.as_str()))
}
