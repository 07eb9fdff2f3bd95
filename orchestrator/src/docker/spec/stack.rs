//! `docker stack deploy` over a service that `orchctl stack deploy` has brought. The two read the
//! same file, but docker reads no `x-orch` and writes other labels.

use model::{
    registry::is_named,
    request::ApiError,
    service::{ImagePin, ServiceSpec},
    stack::NAMESPACE,
    traffic::route::IngressPort,
};

/// The label that only `docker stack deploy` writes.
const IMAGE: &str = "com.docker.stack.image";

/// Takes out of `next` what only differs between the two clients, and returns a warning if its
/// replicas or its update policy change all the same. `pin`: what the present image means. `given`:
/// what docker has sent.
///
/// # Errors
/// An HTTP route would go, which docker cannot have seen in the file.
pub fn after_orchctl(
    present: &ServiceSpec,
    pin: Option<&ImagePin>,

    next: &mut ServiceSpec,
) -> Result<Option<String>, ApiError> {
    // `docker service update` keeps the labels that it finds.
    if !present.labels.contains_key(NAMESPACE)
        || present.labels.contains_key(IMAGE)
        || !next.labels.contains_key(IMAGE)
    {
        return Ok(None);
    }
    let is_lost =
        |old: &&IngressPort| old.http.is_some() && !next.ports.iter().any(|new| new.http == old.http);
    if let Some(IngressPort { published, .. }) = present.ports.iter().find(is_lost) {
        let message = format!(
            "the HTTP route on port {published} would go, since docker does not read x-orch. Deploy with orchctl \
             stack deploy, or remove the port first with docker service update --publish-rm"
        );
        return Err(ApiError::malformed(message));
    }

    // Docker writes the digest behind the tag, which here is kept beside the declaration.
    let (tag, image) = (&present.template.container.image, &next.template.container.image);
    let digest_of = |image: &str| image.rsplit_once('@').map(|(_, digest)| digest.to_owned());
    let is_pin = matches!(pin, Some(ImagePin::Digest(pin)) if digest_of(pin) == digest_of(image));
    let mut with_tag = next.template.clone();
    with_tag.container.image.clone_from(tag);
    if is_pin && is_named(image, tag) && with_tag == present.template {
        next.template = with_tag;
    }
    let warning = "orchctl has deployed this before, and docker does not read x-orch: orchctl stack drift shows what differs now";
    Ok((next.template != present.template || next.update != present.update).then(|| warning.to_owned()))
}
