//! What a declaration may say that programs of an earlier version do not know. They skip unknown
//! fields in silence, so nothing of this may be left to them.
//!
//! Each `unknown_to` function names the first such setting in words, or returns `None`.

use crate::{
    container::{ContainerSpec, Mount, MountSource, Tmpfs},
    route::HttpPort,
    service::ServiceSpec,
};

fn first<const N: usize>(settings: [(bool, &'static str); N]) -> Option<&'static str> {
    settings.into_iter().find_map(|(is_used, what)| is_used.then_some(what))
}

fn has_http(spec: &ServiceSpec, is_it: impl Fn(&HttpPort) -> bool) -> bool {
    spec.ports.iter().filter_map(|port| port.http.as_ref()).any(is_it)
}

/// What an agent of 0.2 would start a container without. What it only fails to do beside a
/// container, such as keeping a log file, begins with its upgrade and is not named here.
pub fn unknown_to_old_agent(container: &ContainerSpec) -> Option<&'static str> {
    let is_remote = |mount: &Mount| matches!(mount.source, MountSource::Remote { .. });
    let is_more_than_memory = |mount: &Mount| {
        let MountSource::Tmpfs(tmpfs) = &mount.source else { return false };
        *tmpfs != Tmpfs { size: tmpfs.size, mode: tmpfs.mode, ..Tmpfs::default() }
    };
    first([
        (!container.runtime.is_default(), "a setting of names, the kernel or the log driver"),
        (container.mounts.iter().any(is_remote), "a remote volume"),
        (container.mounts.iter().any(is_more_than_memory), "a tmpfs with an owner or programs"),
        (container.has_docker_api(), "a socket of the managers' Docker API"),
        (container.lease.is_some(), "a lease"),
    ])
}

/// What an ingress node of 0.2 serves a published port without.
pub fn unknown_to_old_ingress(spec: &ServiceSpec) -> Option<&'static str> {
    let has_secret = |http: &HttpPort| http.tls.as_ref().is_some_and(|tls| tls.secret().is_some());
    first([
        (has_http(spec, has_secret), "a certificate that is a secret"),
        (has_http(spec, |http| http.redirect_https.is_some()), "a redirect to HTTPS"),
        (has_http(spec, |http| http.no_retry), "a port without retries"),
        (has_http(spec, |http| !http.trusted_proxies.is_empty()), "a trusted proxy"),
    ])
}
