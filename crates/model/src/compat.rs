//! What a declaration may say that programs of an earlier version do not know. They skip unknown
//! fields in silence, so nothing of this may be left to them.
//!
//! Each `unknown_to` function names the first such setting in words, or returns `None`.

use crate::{
    container::{ContainerSpec, Mount, MountSource, Tmpfs},
    route::HttpPort,
    service::{ServiceSpec, UpdatePolicy},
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

/// What an `orchctl` of 0.2 drops from a declaration that it reads and sends back.
pub fn unknown_to_old_client(spec: &ServiceSpec) -> Option<&'static str> {
    let container = &spec.template.container;
    let probes = &container.probes;
    let slow_start = HttpPort::default().slow_start;
    let others = first([
        (container.mounts.iter().any(|mount| mount.cache), "a volume that is a cache"),
        (container.mounts.iter().any(|mount| mount.shared), "a volume that is shared"),
        (spec.update.standby.is_some(), "another time to stand by"),
        (!spec.needs.is_empty(), "a service that needs others"),
        (probes.remedy.is_some() || probes.restart_after.is_some(), "what helps a replica that is not ready"),
        (probes.warm_up.is_some(), "a warm-up"),
        (
            container.on_standby.is_some() || container.on_resume.is_some(),
            "what is run when a replica begins or ends to stand by",
        ),
        (
            container.healthcheck.as_ref().is_some_and(|check| !check.start_interval.is_zero()),
            "another interval of health checks at the start",
        ),
        (probes.declared().any(|(_, probe)| probe.parallel > 0), "a probe that asks several at once"),
        (has_http(spec, |http| http.slow_start != slow_start), "another slow start"),
        (!container.log_files.is_empty(), "a log file"),
        (!spec.aliases.is_empty(), "another name in a network"),
        (spec.failover.is_some(), "a failover"),
        (!container.counted.is_empty(), "a device or a counted resource"),
    ]);
    others.or_else(|| unknown_to_old_agent(container)).or_else(|| unknown_to_old_ingress(spec))
}

/// What managers of 0.1 or 0.2 could not keep.
pub fn unknown_to_old_manager(spec: &ServiceSpec) -> Option<&'static str> {
    let container = &spec.template.container;
    let is_plain = |letter: char| letter.is_ascii_lowercase() || letter.is_ascii_digit() || letter == '-';
    let others = first([
        (spec.job.is_some(), "a job"),
        (!container.security.is_default() || spec.connections > 0, "a field that policies judge"),
        (spec.update.canary.is_some(), "canaries"),
        (
            spec.update.max_errors != UpdatePolicy::default().max_errors,
            "a bound of the errors that routers see",
        ),
        (spec.update.pre_deploy.is_some(), "a pre-deploy hook"),
        (!spec.name.chars().all(is_plain), "such a name"),
    ]);
    others.or_else(|| unknown_to_old_client(spec))
}

/// Makes no try of a request longer than the whole, which means the same. Programs of 0.2 refuse a
/// declaration with a longer one, such as today's default.
pub fn shorten_tries(spec: &mut ServiceSpec) {
    for http in spec.ports.iter_mut().filter_map(|port| port.http.as_mut()) {
        http.try_timeout = http.try_timeout.min(http.timeout);
    }
}
