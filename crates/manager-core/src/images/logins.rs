//! The registry logins that services bring in their pull secrets.

use model::{
    cluster::sealed::Clear,
    registry::{ImageName, Login, login_in},
    request::Request,
    service::{ServiceSpec, item::ItemKind},
    stack::{StackAction, StackRequest},
};
use store::Store;

use crate::{pki::Pki, raft::Raft};

/// The login that a service's pull secret has for the registry of an image.
pub(super) fn own_login(raft: &Raft, pki: &Pki, spec: &ServiceSpec, image: &str) -> Option<Login> {
    let item = raft.store().item(ItemKind::Secret, spec.pull_secret.as_ref()?)?;
    login_for(raft.store(), &pki.unseal(raft, item, item.newest().number).ok()?, image)
}

/// The same for an image that a request deploys. A stack may bring a newer value of the secret.
pub(super) fn login_of_request(raft: &Raft, pki: &Pki, request: &Request, image: &str) -> Option<Login> {
    match request {
        Request::Deploy { service, .. } => {
            own_login(raft, pki, &raft.store().resolve_service(service).ok()?.spec, image)
        }
        Request::Stack(stack)
            if let StackRequest { action: StackAction::Deploy { spec, .. }, .. } = &**stack =>
        {
            let service = spec.services.iter().find(|service| service.template.container.image == image)?;
            let brought = spec.items.iter().find(|item| {
                item.spec.kind == ItemKind::Secret && Some(&item.spec.name) == service.pull_secret.as_ref()
            });
            // The request has not been admitted yet, so a stored secret counts only by the stored declaration.
            match brought {
                Some(item) => login_for(raft.store(), &item.value, image),
                None => own_login(raft, pki, &raft.store().resolve_service(&service.name).ok()?.spec, image),
            }
        }
        _ => None,
    }
}

fn login_for(store: &Store, secret: &Clear, image: &str) -> Option<Login> {
    login_in(secret, ImageName::parse(&store.default_registry_for(image).complete(image)?)?.host)
}
