//! Secrets and configs: their versions, who mounts which, and the keys that they are sealed with.
//!
//! A version is kept while anything mounts it or a way back would: a rollback brings a config's old value back (invariant I12). What a
//! service mounts is in the state from the entry that declares it on; so nothing that runs can name a value that is not there.

use std::{collections::BTreeSet, sync::Arc};

use model::{
    access::share::Resource,
    cluster::{
        Cluster,
        sealed::{DataKeys, KeyId, KeyRecord, Sealed},
    },
    command::{Answer, Rejection},
    event::{EventKind, ObjectChange},
    message,
    service::{
        ReleaseNote, RolloutState, Service, ServiceSpec,
        container::ContainerSpec,
        cron::{Cron, CronSpec},
        item::{Item, ItemKind, ItemSpec, ItemVersion, MAX_ALL_VALUES, MAX_ITEMS, MAX_VERSIONS, NewVersion},
    },
    status::Message,
    traffic::route::IngressPort,
};

use super::release::left_behind;
use crate::{Store, requests::Outcome, resolve::missing, write::Writer};

impl Store {
    /// Checks that a value of so many bytes can be kept, as a new secret or config or as its next
    /// version.
    ///
    /// # Errors
    /// Which limit is reached, in words.
    pub fn room_for_value(&self, kind: ItemKind, name: &str, size: u32) -> Result<(), Message> {
        if self.items.len() >= MAX_ITEMS && self.item(kind, name).is_none() {
            return Err(message!(TooManyItems { max: MAX_ITEMS }));
        }
        let versions = self.items.values().flat_map(|item| &item.versions);
        let all: usize = versions.map(|version| version.size as usize).sum();
        if all + size as usize > MAX_ALL_VALUES {
            return Err(message!(ItemsTooLarge { all, max: MAX_ALL_VALUES }));
        }
        Ok(())
    }
}

impl Writer<'_> {
    pub(crate) fn create_item(&mut self, spec: &ItemSpec, version: &NewVersion) -> Outcome {
        let (kind, name) = (spec.kind, &spec.name);
        if self.store.item(kind, name).is_some() {
            return Err(Rejection::Exists { kind: kind.to_string(), name: name.clone() });
        }
        self.store.room_for_value(kind, name, version.size).map_err(Rejection::Conflict)?;
        let first = self.next_version(kind, name, 0, version)?;
        self.put_item(Item {
            spec: spec.clone(),
            generation: self.generation,
            versions: vec![first],
            created: self.at,
            updated: self.at,
        });
        self.item_event(kind, name, ObjectChange::Created, message!(Created));
        Ok(Answer::Item { version: 1, services: Vec::new() })
    }

    pub(crate) fn update_item(
        &mut self,
        kind: ItemKind,
        name: &str,
        version: &NewVersion,
        (except, except_crons): (&[String], &[String]),
        skipping: &[String],
    ) -> Outcome {
        let mut item = (*self.item(kind, name)?).clone();
        let old = item.newest().number;
        if version.number == old && version.value == item.newest().value {
            return Ok(Answer::Item { version: old, services: Vec::new() });
        }
        self.store.room_for_value(kind, name, version.size).map_err(Rejection::Conflict)?;
        let next = self.next_version(kind, name, old, version)?;
        item.versions.push(next);
        item.generation = self.generation;
        item.updated = self.at;
        self.put_item(item);
        let what = message!(ItemVersionChanged { kind, name, old, version: version.number });
        let services = self.roll_services(kind, name, version.number, &what, except, skipping);
        self.roll_crons(kind, name, version.number, except_crons);
        self.trim_item(kind, name);
        self.item_event(kind, name, ObjectChange::Updated, message!(ItemUpdated { version: version.number }));
        Ok(Answer::Item { version: version.number, services })
    }

    pub(crate) fn remove_item_of(&mut self, kind: ItemKind, name: &str) -> Outcome {
        let item = self.item(kind, name)?;
        if let Some(user) = self.store.item_users(kind, name).next() {
            return Err(Rejection::Conflict(message!(ItemInUse { kind, name, why: user })));
        }
        let version = item.newest().number;
        self.remove_item(kind, name);
        self.unshare(&Resource::new(kind, name));
        self.item_event(kind, name, ObjectChange::Removed, message!(Removed));
        Ok(Answer::Item { version, services: Vec::new() })
    }

    /// Checks that the spec's certificates and pull secret exist, that it mounts the newest version of each secret and config
    /// or the one that the service has, and that it mounts the secrets that its templates name.
    pub(super) fn files_are_there(&self, spec: &ServiceSpec, old: Option<&Service>) -> Result<(), Rejection> {
        for name in spec.ports.iter().filter_map(IngressPort::certificate).chain(spec.pull_secret.as_deref())
        {
            self.item(ItemKind::Secret, name)?;
        }
        let container = &spec.template.container;
        for (kind, mount) in container.files() {
            let name = &mount.name;
            let item = self.item(kind, name)?;
            let number = mount.version.unwrap_or_default();
            let held = old.is_some_and(|old| mounts(old.containers(), kind, name).contains(&number));
            let is_in_stack = || self.store.versions_in_stacks(kind, name).any(|it| it == number);
            if number != item.newest().number && !held && !is_in_stack() {
                return Err(Rejection::Conflict(message!(ItemChanged {
                    kind,
                    name,
                    newest: item.newest().number
                })));
            }
            let Some(version) = item.version(number) else {
                return Err(Rejection::Conflict(message!(ItemVersionGone { kind, name, number })));
            };
            let named = |secret: &&String| container.mounts_item(ItemKind::Secret, secret).next().is_none();
            if let Some(secret) = version.names.iter().find(named) {
                return Err(Rejection::Invalid(message!(ConfigNeedsSecret { name, secret })));
            }
        }
        Ok(())
    }

    /// Forgets the versions of what a service mounted that is gone now.
    pub(crate) fn trim_items_of(&mut self, service: &Service) {
        let names: BTreeSet<(ItemKind, String)> = service
            .containers()
            .flat_map(ContainerSpec::files)
            .map(|(kind, mount)| (kind, mount.name.clone()))
            .collect();
        for (kind, name) in names {
            self.trim_item(kind, &name);
        }
    }

    fn trim_item(&mut self, kind: ItemKind, name: &str) {
        // The newest stays anyway, and finding who holds others is linear in all services.
        let Some(old) = self.store.item(kind, name).filter(|it| it.versions.len() > 1) else { return };
        let newest = old.newest().number;
        let needed = self.store.item_versions_held(kind, name);
        let mut item = old.clone();
        item.versions.retain(|version| version.number == newest || needed.contains(&version.number));
        if item.versions.len() < old.versions.len() {
            self.put_item(item);
        }
    }

    fn roll_services(
        &mut self,
        kind: ItemKind,
        name: &str,
        number: u64,
        what: &Message,
        except: &[String],
        skipping: &[String],
    ) -> Vec<String> {
        let mounts = |service: &&Arc<Service>| {
            let container = &service.spec.template.container;
            let follows = !service.removing && service.job.is_none() && !except.contains(&service.spec.name);
            follows && container.mounts_item(kind, name).next().is_some()
        };
        let services: Vec<Arc<Service>> = self.store.services.values().filter(mounts).cloned().collect();
        for old in &services {
            let skips_unfinished = skipping.contains(&old.spec.name);
            let note = ReleaseNote { job: what.to_string(), skips_unfinished, ..ReleaseNote::default() };
            let mut service = (**old).clone();
            service.spec = old.spec.with_version(kind, name, number).into();
            service.updated = self.at;
            service.previous = left_behind(old, &note);
            self.supersede(&mut service);
            self.begin_rollout(&mut service, RolloutState::Updating, &note, None, &Message::NONE);
            let message = message!(UpdatedTemplate { release: service.template.0 }).because(what);
            self.rollout_event(&service, message.clone());
            self.finish(service, message);
        }
        services.iter().map(|service| service.spec.name.clone()).collect()
    }

    /// The runs that come after this have the new version.
    fn roll_crons(&mut self, kind: ItemKind, name: &str, number: u64, except: &[String]) {
        let mounts = |cron: &&Arc<Cron>| {
            !except.contains(&cron.spec.name)
                && cron.spec.job.template.container.mounts_item(kind, name).next().is_some()
        };
        let crons: Vec<Arc<Cron>> = self.store.crons.values().filter(mounts).cloned().collect();
        for old in crons {
            let job = old.spec.job.with_version(kind, name, number).into();
            let spec = Arc::new(CronSpec { job, ..(*old.spec).clone() });
            self.put_cron(Cron { spec, generation: self.generation, ..(*old).clone() });
        }
    }

    fn next_version(
        &self,
        kind: ItemKind,
        name: &str,
        newest: u64,
        version: &NewVersion,
    ) -> Result<Arc<ItemVersion>, Rejection> {
        if newest.checked_add(1) != Some(version.number) {
            let message = message!(ItemChanged { kind, name, newest });
            return Err(Rejection::Conflict(message));
        }
        let keys = self.keys()?;
        if keys.active == KeyId(0) {
            return Err(Rejection::Conflict(message!(NoDataKey)));
        }
        if version.value.key != keys.active {
            let message = message!(DataKeyChanged { active: keys.active });
            return Err(Rejection::Conflict(message));
        }
        let held = self.store.item_versions_held(kind, name);
        if held.len() >= MAX_VERSIONS {
            return Err(Rejection::Conflict(message!(TooManyItemVersions { kind, name, max: MAX_VERSIONS })));
        }
        let NewVersion { number, value, size, names } = version.clone();
        Ok(Arc::new(ItemVersion { number, value, size, names, by: self.actor.clone(), at: self.at }))
    }

    fn item(&self, kind: ItemKind, name: &str) -> Result<Arc<Item>, Rejection> {
        let item = self.store.items.get(&(kind, name.to_owned())).cloned();
        item.ok_or_else(|| missing(&kind.to_string(), name))
    }

    pub(super) fn add_key(&mut self, id: KeyId, fingerprint: u64) -> Outcome {
        let mut keys = self.keys()?;
        let last = keys.known.last().map(|record| record.id).max(Some(keys.active)).unwrap_or_default();
        if id <= last {
            return Err(Rejection::Conflict(message!(DataKeyIdTaken { id, last })));
        }
        // One that not every manager came to have before its maker was lost sealed nothing.
        let active = keys.active;
        keys.known.retain(|record| record.id <= active);
        keys.known.push(KeyRecord { id, fingerprint, made: self.at });
        self.put_keys(keys)
    }

    pub(super) fn use_key(&mut self, id: KeyId) -> Outcome {
        let mut keys = self.keys()?;
        if keys.next().is_none_or(|next| next.id != id) {
            return Err(Rejection::Conflict(message!(DataKeyNotNext { id })));
        }
        let lacks = self.store.members.values().find(|member| member.key.is_none_or(|held| held < id));
        if let Some(member) = lacks {
            let name = &member.name;
            return Err(Rejection::Conflict(message!(ManagerLacksDataKey { name, id })));
        }
        keys.active = id;
        self.put_keys(keys)
    }

    pub(super) fn reseal(
        &mut self,
        kind: ItemKind,
        name: &str,
        number: u64,
        from: KeyId,
        value: &Sealed,
    ) -> Outcome {
        let mut item = (*self.item(kind, name)?).clone();
        let active = self.keys()?.active;
        let version = item.versions.iter_mut().find(|version| version.number == number);
        let version = version.filter(|version| version.value.key == from && value.key == active);
        let Some(version) = version else {
            return Err(Rejection::Conflict(message!(ItemResealed { kind, name })));
        };
        *version = Arc::new(ItemVersion { value: value.clone(), ..(**version).clone() });
        self.put_item(item);
        Ok(Answer::Done)
    }

    pub(super) fn drop_key(&mut self, id: KeyId) -> Outcome {
        let mut keys = self.keys()?;
        if id >= keys.active || self.store.sealed_with(id) > 0 {
            return Err(Rejection::Conflict(message!(DataKeyInUse { id })));
        }
        keys.known.retain(|record| record.id != id);
        self.put_keys(keys)
    }

    fn keys(&self) -> Result<DataKeys, Rejection> {
        Ok(self.cluster()?.keys.clone())
    }

    fn put_keys(&mut self, keys: DataKeys) -> Outcome {
        self.put_cluster(Cluster { keys, ..self.next_cluster()? });
        Ok(Answer::Done)
    }

    fn item_event(&mut self, kind: ItemKind, name: &str, change: ObjectChange, message: impl Into<Message>) {
        self.event(EventKind::Item { kind, name: name.to_owned(), change }, message);
    }
}

fn mounts<'a>(
    containers: impl Iterator<Item = &'a ContainerSpec>,
    kind: ItemKind,
    name: &str,
) -> BTreeSet<u64> {
    containers.flat_map(|container| container.mounts_item(kind, name).collect::<Vec<_>>()).collect()
}
