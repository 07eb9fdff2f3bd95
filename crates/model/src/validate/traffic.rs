//! Published ports of services, and networks.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use super::service::at_most;
use crate::{
    problems::{Problem, Problems, labels},
    service::container::PortSpec,
    text,
    traffic::{
        acme::{AUTO, MAX_HOST},
        network::NetworkSpec,
        route::{HttpPort, IngressPort, MAX_ANSWER, PortTls, VIRTUAL_PORT},
        rules::RESERVED_HEADERS,
    },
};

/// Published ports of one service.
const MAX_PORTS: usize = 4_096;
/// Those with HTTP, counting each host and path.
const MAX_ROUTES: usize = 128;
/// Addresses and networks that one port allows, and what one of them takes in a stored declaration.
const MAX_ALLOWED: usize = 256;
const ALLOWED_BYTES: usize = 20;
/// Response headers of one route.
const MAX_HEADERS: usize = 32;
/// The longest period of a rate limit.
const MAX_PERIOD: Duration = Duration::from_hours(24);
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
    let routes = ports.iter().filter(|port| port.http.is_some()).count();
    problems.at_most(routes, MAX_ROUTES, path, "ports with HTTP");
    let on_host: BTreeSet<_> = own.iter().map(PortSpec::binding).collect();
    let mut seen = BTreeMap::<_, Vec<usize>>::new();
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
        let is_plain = port.http.is_none() && !port.proxy_protocol;
        problems.ensure(port.protocol.is_tcp() || is_plain, format!("{path}.protocol"), || {
            "HTTP and the PROXY protocol need a TCP port".into()
        });
        problems.at_most(port.allow.len(), MAX_ALLOWED, format!("{path}.allow"), "networks");
        if let Some(http) = &port.http {
            rules(problems, &format!("{path}.http"), http);
            http_port(problems, &format!("{path}.http"), http);
            // A proxy in front may have the same number with TLS.
            let is_own = http.redirect_https == Some(port.published) && http.trusted_proxies.is_empty();
            problems.ensure(!is_own || http.tls.is_some(), format!("{path}.http.redirect_https"), || {
                format!("port {} would redirect to itself; is tls= missing?", port.published)
            });
        }
        let same_number = seen.entry(port.binding()).or_default();
        if let Some(earlier) = same_number.iter().find(|earlier| ports[**earlier].clashes(port)) {
            problems.add(
                &path,
                format!("claims the same as ports[{earlier}]: each host and path of a port once"),
            );
        }
        same_number.push(position);
        problems.ensure(!on_host.contains(&port.binding()), format!("{path}.published"), || {
            format!(
                "{} is published on the task's own node as well (template.container.ports)",
                port.published
            )
        });
    }
}

fn rules(problems: &mut Problems, path: &str, http: &HttpPort) {
    if let Some(limit) = http.rate_limit {
        let is_valid = limit.requests > 0 && (Duration::from_millis(1)..=MAX_PERIOD).contains(&limit.per);
        problems.ensure(is_valid, format!("{path}.rate_limit"), || {
            "write at least 1 request in a period of at most 24h, such as 100/s".into()
        });
    }
    problems.ensure(!http.strip_prefix || http.path != "/", format!("{path}.strip_prefix"), || {
        "the route has no prefix to strip; add path=/PREFIX".into()
    });
    let path = format!("{path}.response_headers");
    problems.at_most(http.response_headers.len(), MAX_HEADERS, &path, "headers");
    for (name, value) in &http.response_headers {
        let is_letter =
            |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-_".contains(&byte);
        problems.ensure(!name.is_empty() && name.bytes().all(is_letter), &path, || {
            format!("{} is no header name in lower case", text::quote(name))
        });
        problems.ensure(!RESERVED_HEADERS.contains(&name.as_str()), &path, || {
            format!("header {name} cannot be set on a route")
        });
        problems.ensure(value.bytes().all(|byte| (b' '..=b'~').contains(&byte)), &path, || {
            format!("the value of header {} must be one line of ASCII", text::quote(name))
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
        let headers = http.response_headers.iter().flat_map(|(name, value)| [name, value]);
        let texts = http.hosts.iter().chain(&http.log_mask).chain(headers);
        texts.map(String::len).sum::<usize>() + http.path.len() + tls
    })
    .chain(ports.iter().map(|port| port.allow.len() * ALLOWED_BYTES))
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
