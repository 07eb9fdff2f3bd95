//! Reading secrets and configs: which there are, and who needs which version.

use std::collections::BTreeSet;

use model::{
    cluster::sealed::{DataKeys, KeyId},
    login::LoginMethod,
    message,
    service::{
        Service, ServiceSpec,
        item::{Item, ItemKind},
    },
    status::Message,
};

use crate::Store;

impl Store {
    /// One secret or config by its whole name.
    pub fn item(&self, kind: ItemKind, name: &str) -> Option<&Item> {
        self.items.get(&(kind, name.to_owned())).map(|item| &**item)
    }

    /// All secrets, then all configs, by name.
    pub fn items(&self) -> impl Iterator<Item = &Item> {
        self.items.values().map(|item| &**item)
    }

    /// The spec as a rollback restores it. A secret's value may have been replaced because it
    /// leaked, so no rollback brings an older version back.
    pub fn with_newest_secrets(&self, spec: &ServiceSpec) -> ServiceSpec {
        let mut spec = spec.clone();
        for mount in &mut spec.template.container.secrets {
            if let Some(secret) = self.item(ItemKind::Secret, &mount.name) {
                mount.version = Some(secret.newest().number);
            }
        }
        spec
    }

    /// What they are sealed with.
    pub fn data_keys(&self) -> Option<&DataKeys> {
        self.cluster().map(|cluster| &cluster.keys)
    }

    /// How many values are sealed with this key.
    pub fn sealed_with(&self, key: KeyId) -> usize {
        self.sealings().filter(|with| *with == Some(key)).count()
    }

    /// Of each value, with which key it is sealed; `None` in clear.
    pub fn sealings(&self) -> impl Iterator<Item = Option<KeyId>> {
        let versions = self.items().flat_map(|item| &item.versions);
        versions.map(|version| Some(version.value.key)).chain(self.other_sealings())
    }

    /// Whether anything lies in the state in clear, as in those of versions before 0.2.
    pub fn is_in_clear(&self) -> bool {
        self.other_sealings().any(|with| with.is_none())
    }

    /// Of what is no secret and no config.
    fn other_sealings(&self) -> impl Iterator<Item = Option<KeyId>> {
        let logins = self.registries().iter().filter_map(|registry| registry.spec.login_key());
        let authority =
            self.cluster().map(|cluster| cluster.authority.sealed.as_ref().map(|sealed| sealed.key));
        let accounts = self.login_methods().iter().filter_map(LoginMethod::key).map(Some);
        logins.chain(accounts).chain(authority)
    }

    /// The services whose published ports present this secret as their certificate.
    pub fn certified_by(&self, name: &str) -> impl Iterator<Item = &Service> {
        self.services().filter(move |service| service.spec.ports.iter().any(|port| port.presents(name)))
    }

    /// Who mounts an item or would after a way back, or presents it as a certificate, each in words. Linear in the number of kept releases.
    pub fn item_users(&self, kind: ItemKind, name: &str) -> impl Iterator<Item = Message> {
        let certified = self.certified_by(name).filter(move |_| kind == ItemKind::Secret);
        let certified = certified.map(|service| message!(UsedAsCertificate { service: service.spec.name }));
        let services = self.services().filter_map(move |service| user(service, kind, name));
        let crons = self
            .crons()
            .filter(move |cron| cron.spec.job.template.container.mounts_item(kind, name).next().is_some());
        let crons = crons.map(|cron| message!(MountedByCron { cron: cron.spec.name }));
        let pulling = self.services().flat_map(Service::specs).chain(self.crons().map(|cron| &cron.spec.job));
        let pulling = pulling
            .filter(move |spec| spec.pulls_with(kind, name))
            .map(|spec| message!(UsedByPull { user: spec.name }));
        certified.chain(services).chain(crons).chain(pulling).chain(self.own_uses_of_item(kind, name))
    }

    /// What the cluster itself needs an item for, each in words.
    pub fn own_uses_of_item(&self, kind: ItemKind, name: &str) -> impl Iterator<Item = Message> {
        let cluster = self.cluster().filter(|_| kind == ItemKind::Secret);
        let repository = cluster.filter(|cluster| cluster.settings.volume_repository == name);
        let repository = repository.map(|_| message!(UsedByRepository));
        let alerts = cluster.into_iter().flat_map(|cluster| cluster.alerts.iter());
        let alerts = alerts.filter(move |alert| alert.spec.secret.as_deref() == Some(name));
        let alerts = alerts.map(|alert| message!(UsedByAlert { alert: alert.spec.name }));
        let acme = cluster.into_iter().flat_map(|cluster| cluster.acme.iter());
        let acme = acme.filter(move |acme| acme.spec.key.as_deref() == Some(name));
        let acme = acme.map(|acme| message!(UsedByAcme { authority: acme.spec.name }));
        repository.into_iter().chain(alerts).chain(acme)
    }

    /// The versions of an item that something mounts, or would after a way back. Linear in the number of kept releases.
    pub fn item_versions_held(&self, kind: ItemKind, name: &str) -> BTreeSet<u64> {
        let services = self.services().flat_map(Service::containers);
        let crons = self.crons().map(|cron| &cron.spec.job.template.container);
        let mounted = services.chain(crons).flat_map(|container| container.mounts_item(kind, name));
        mounted.chain(self.versions_in_stacks(kind, name)).collect()
    }
}

fn user(service: &Service, kind: ItemKind, name: &str) -> Option<Message> {
    let of = &service.spec.name;
    if service.spec.template.container.mounts_item(kind, name).next().is_some() {
        return Some(message!(MountedByService { service: of }));
    }
    let mut releases = service.releases.iter();
    let kept =
        releases.find(|release| release.spec.template.container.mounts_item(kind, name).next().is_some());
    match kept {
        Some(release) => Some(message!(ItemKeptForRelease { service: of, release: release.number.0 })),
        None => {
            let mut containers = service.containers();
            let any = containers.any(|container| container.mounts_item(kind, name).next().is_some());
            any.then(|| message!(ItemKeptForRollback { service: of }))
        }
    }
}
