//! Registries of images. What they say is for the manager that leads to ask.

use model::{
    access::Verb,
    audit::Digest,
    cluster::{Cluster, table::Table},
    command::Rejection,
    registry::{ImageName, MAX_REGISTRIES, Registry, RegistrySpec},
    request::{RegistryView, Response},
    service::ImagePin,
};

use super::{Access, Rules};
use crate::{Store, apply::sealed_now, audit::digest};

impl Rules for RegistrySpec {
    const MOST: usize = MAX_REGISTRIES;
    type Kept = Registry;

    fn all(store: &Store) -> &[Registry] {
        store.registries()
    }

    fn table(cluster: &mut Cluster) -> &mut Table<Registry> {
        &mut cluster.registries
    }

    fn access(_: Option<&Registry>, _: Option<&Self>) -> Access {
        Access::Admin(Verb::Registries)
    }

    fn settle(old: Option<&Registry>, new: Option<&Self>, cluster: &mut Cluster) -> Result<(), Rejection> {
        let sealed = new.and_then(|new| new.sealed.as_ref());
        let kept = old.and_then(|old| old.spec.sealed.as_ref()) == sealed;
        if kept { Ok(()) } else { sealed_now(cluster, sealed.map(|login| &login.value)) }
    }

    /// Who knows all of a declaration but its password could try passwords on a digest with it. The time at which it was
    /// declared makes two logins differ instead.
    fn digest(Registry { spec, set, .. }: &Registry) -> Option<Digest> {
        digest(&(&spec.host, spec.login_kind(), &spec.authority, spec.plain_http, set))
    }

    fn view(store: &Store) -> Response {
        let default = store.default_registry();
        let services = |host: &str| {
            let theirs = store.services().filter(|service| {
                let image = match service.pins.get(&service.template) {
                    Some(ImagePin::Digest(image)) => Some(image.into()),
                    _ => default.complete(&service.spec.template.container.image),
                };
                image
                    .as_deref()
                    .and_then(ImageName::parse)
                    .is_some_and(|name| name.host.eq_ignore_ascii_case(host))
            });
            theirs.map(|service| service.spec.name.clone()).collect()
        };
        let view = |Registry { spec, by, set, .. }: &Registry| RegistryView {
            host: spec.host.clone(),
            login: spec.login_kind(),
            authority: spec.authority.clone(),
            plain_http: spec.plain_http,
            by: by.clone(),
            set: *set,
            said: None,
            services: services(&spec.host),
        };
        Response::Registries(store.registries().iter().map(view).collect())
    }
}
