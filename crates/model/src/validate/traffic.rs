//! Published ports of services, and networks.

use std::time::Duration;

use super::service::at_most;
use crate::{
    problems::{Problem, Problems, labels},
    service::container::{PortSpec, Protocol},
    text,
    traffic::{
        acme::{AUTO, MAX_HOST},
        network::NetworkSpec,
        route::{HttpPort, IngressPort, MAX_ANSWER, PortTls, VIRTUAL_PORT},
    },
};

/// Published ports of one service, counting each host and path.
const MAX_PORTS: usize = 128;
/// Hosts of one port.
const MAX_HOSTS: usize = 32;
/// Patterns for the access log of one port, and the bytes of one.
const MAX_MASKS: usize = 32;
const MAX_MASK: usize = 256;
/// Fewer of the requests are as good as none.
const MAX_LOG: u32 = 1_000_000;
/// Proxies that one port trusts.
const MAX_PROXIES: usize = 64;

pub(super) fn ports(problems: &mut Problems, path: &str, ports: &[IngressPort], own: &[PortSpec]) {
    problems.at_most(ports.len(), MAX_PORTS, path, "ports");
    for (position, port) in ports.iter().enumerate() {
        let path = format!("{path}[{position}]");
        for (field, number) in [("published", port.published), ("target", port.target)] {
            problems.ensure(number != 0, format!("{path}.{field}"), || "0; write 1 to 65535".into());
        }
        problems.ensure(port.published != VIRTUAL_PORT, format!("{path}.published"), || {
            format!("{VIRTUAL_PORT} is where every node takes connections to service names; choose another")
        });
        problems.ensure(
            port.http.is_none() || !port.proxy_protocol,
            format!("{path}.proxy_protocol"),
            || "only for TCP: HTTP requests name their client in X-Forwarded-For".into(),
        );
        if let Some(http) = &port.http {
            http_port(problems, &format!("{path}.http"), http);
            // A proxy in front may have the same number with TLS.
            let is_own = http.redirect_https == Some(port.published) && http.trusted_proxies.is_empty();
            problems.ensure(!is_own || http.tls.is_some(), format!("{path}.http.redirect_https"), || {
                format!("port {} would redirect to itself; is tls= missing?", port.published)
            });
        }
        if let Some(earlier) = ports[..position].iter().position(|earlier| earlier.clashes(port)) {
            problems.add(
                &path,
                format!("claims the same as ports[{earlier}]: each host and path of a port once"),
            );
        }
        let host = own.iter().any(|own| own.published == port.published && own.protocol == Protocol::Tcp);
        problems.ensure(!host, format!("{path}.published"), || {
            format!(
                "{} is published on the task's own node as well (template.container.ports)",
                port.published
            )
        });
    }
}

fn http_port(problems: &mut Problems, path: &str, http: &HttpPort) {
    problems.at_most(http.hosts.len(), MAX_HOSTS, format!("{path}.hosts"), "hosts");
    for (position, host) in http.hosts.iter().enumerate() {
        let name = host.strip_prefix("*.").unwrap_or(host);
        let path = format!("{path}.hosts[{position}]");
        problems.judge(&path, text::host_name(name));
        problems.ensure(name.to_ascii_lowercase() == *name, path, || "write it in lower case".into());
    }
    let good = http.path.starts_with('/')
        && http.path.len() <= 1024
        && (http.path == "/" || !http.path.ends_with('/'))
        && http
            .path
            .bytes()
            .all(|byte| byte.is_ascii_graphic() && !matches!(byte, b'?' | b'#' | b'"' | b';'));
    problems.ensure(good, format!("{path}.path"), || {
        format!("{} is no path such as / or /ispyb (without / at its end)", text::quote(&http.path))
    });
    let spans = [("try_timeout", http.try_timeout, MAX_ANSWER), ("timeout", http.timeout, MAX_ANSWER)];
    at_most(problems, path, &spans);
    at_most(problems, path, &[("slow_start", http.slow_start, MAX_ANSWER)]);
    problems.at_most(http.trusted_proxies.len(), MAX_PROXIES, format!("{path}.trusted_proxies"), "proxies");
    for (field, span, _) in spans {
        problems.ensure(span >= Duration::from_millis(10), format!("{path}.{field}"), || {
            format!("{span:?}; at least 10 ms")
        });
    }
    problems.ensure(http.log <= MAX_LOG, format!("{path}.log"), || {
        format!("one of {} requests; write off, all, or 1/2 to 1/{MAX_LOG}", http.log)
    });
    problems.at_most(http.log_mask.len(), MAX_MASKS, format!("{path}.log_mask"), "patterns");
    for (position, mask) in http.log_mask.iter().enumerate() {
        problems.ensure(is_mask(mask), format!("{path}.log_mask[{position}]"), || {
            format!(
                "{} is no pattern such as rest/* or /api/*/keys/*: whole segments are *",
                text::quote(mask)
            )
        });
    }
    if let Some(port) = http.redirect_https {
        let path = format!("{path}.redirect_https");
        problems.ensure(port != 0, &path, || "0; write 1 to 65535".into());
        problems.ensure(http.tls.is_none(), path, || {
            "this port has TLS itself; write it at a second one without, such as 80".into()
        });
    }
    if let Some(tls) = &http.tls {
        certificate(problems, &format!("{path}.tls"), tls);
        let fits = |host: &String| !host.starts_with('*') && host.len() <= MAX_HOST;
        let has_names = !http.hosts.is_empty() && http.hosts.iter().all(fits);
        problems.ensure(tls.secret != AUTO || has_names, format!("{path}.tls.secret"), || {
            "a certificate is ordered for hosts: write host=NAME, without a * in it, or name a secret that holds one".into()
        });
    }
}

fn certificate(problems: &mut Problems, path: &str, tls: &PortTls) {
    let Some(secret) = tls.secret() else {
        // What 0.2 declared is still valid; whether anything new may say so is the policies' to judge.
        problems.judge(format!("{path}.certificate"), text::absolute_path(&tls.certificate));
        problems.judge(format!("{path}.key"), text::absolute_path(&tls.key));
        return;
    };
    problems.judge(format!("{path}.secret"), text::item_name(secret));
    problems.ensure(tls.certificate.is_empty() && tls.key.is_empty(), path, || {
        "the secret holds the certificate and its key; leave the files out".into()
    });
    problems.ensure(tls.version == 0, format!("{path}.version"), || {
        "the newest version is served; leave it out".into()
    });
}

/// Segments between slashes, some of which are `*` as a whole.
fn is_mask(mask: &str) -> bool {
    let mut segments = mask.strip_prefix('/').unwrap_or(mask).split('/');
    let is_plain = |byte: u8| byte.is_ascii_graphic() && !matches!(byte, b'?' | b'#' | b'%' | b';');
    mask.len() <= MAX_MASK
        && segments.clone().any(|segment| segment == "*")
        && segments.all(|segment| {
            !segment.is_empty() && (segment == "*" || !segment.contains('*') && segment.bytes().all(is_plain))
        })
}

/// Bytes of all texts.
pub(super) fn ports_bytes(ports: &[IngressPort]) -> usize {
    let http = ports.iter().filter_map(|port| port.http.as_ref());
    http.map(|http| {
        let tls = http.tls.as_ref().map_or(0, PortTls::bytes);
        let texts = http.hosts.iter().chain(&http.log_mask);
        texts.map(String::len).sum::<usize>() + http.path.len() + tls
    })
    .sum()
}

/// All that is wrong with a network's declaration.
pub fn validate_network(spec: &NetworkSpec) -> Vec<Problem> {
    let mut problems = Problems::default();
    problems.judge("name", text::object_name(&spec.name));
    problems.ensure(!matches!(&*spec.name, "host" | "none" | "bridge" | "default"), "name", || {
        format!("{} is a network of the engine's own; choose another name", text::quote(&spec.name))
    });
    labels(&mut problems, "labels", &spec.labels);
    problems.ensure(!spec.default || !spec.labels.is_empty(), "default", || {
        "is for the services that have the network's labels: give it one".into()
    });
    problems.0
}
