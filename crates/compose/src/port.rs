//! Published ports.

use declaration::swarm;
use model::{
    service::{
        ServiceSpec,
        container::{PortSpec, Protocol},
    },
    traffic::route::{Backend, HttpPort, IngressPort},
};
use serde_json::Value;

use super::{
    keys,
    section::{Section, Verdict, scalar},
};
use spec_flags::value::Published;

/// The most ports of one range.
const MAX_RANGE: u16 = 128;

/// The ports of one entry: `8080:80`, `127.0.0.1:8080:80/udp`, `9000-9002:9000-9002`, or a mapping.
pub(super) fn entry(value: Value, service: &Section<'_>, position: usize) -> Vec<Published> {
    let path = format!("{}[{position}]", service.at("ports"));
    let notes = service.notes;
    let parsed = match scalar(&value) {
        Some(text) => short(&text),
        None => {
            let mut section = Section::new(&path, value, notes);
            let port = Port {
                address: section.text("host_ip"),
                published: section.text("published").unwrap_or_default(),
                target: section.text("target").unwrap_or_default(),
                protocol: section.text("protocol").unwrap_or_default(),
                on_host: section.read("mode", swarm::is_host_mode).unwrap_or_default(),
                app_protocol: section.text("app_protocol").unwrap_or_default().to_lowercase(),
            };
            section.ignore(keys::IGNORED_PORT);
            section.finish();
            Ok(port)
        }
    };
    let Some(port) = notes.check(&path, parsed) else { return Vec::new() };
    if let Some(address) = port.address.as_deref().filter(|address| !["", "0.0.0.0", "::"].contains(address))
    {
        // Opened on every node it would be reached by those whom the address kept out.
        let text = format!(
            "a port cannot be published on {address} only. Remove the address to open it on every server node; or \
             remove the entry, and use the service's name or orchctl port-forward"
        );
        notes.problem(&path, text);
        return Vec::new();
    }
    let published = notes.check(&path, port.all());
    let published = published.unwrap_or_default();
    let is_proxied =
        published.iter().any(|port| matches!(port, Published::Ingress(port) if port.http.is_some()));
    if !port.app_protocol.is_empty() && !is_proxied {
        let why =
            "only http and h2c have an effect, on a TCP port with a published number and without mode: host";
        notes.remark(&format!("{path}.app_protocol"), Verdict::Ignored(why.to_owned()));
    }
    if published.iter().any(|port| matches!(port, Published::Host(port) if port.protocol == Protocol::Udp)) {
        let text = "UDP is published on the nodes that have a replica";
        notes.remark(&path, Verdict::Mapped(text.to_owned()));
    } else if port.published.is_empty() && !port.on_host {
        let text = "it has no number, so the node of each replica chooses one; with a number it is on every server node";
        notes.remark(&path, Verdict::Mapped(text.to_owned()));
    }
    published
}

/// Says once what `app_protocol` would bring, if the health check asks a plain port by HTTP.
pub(super) fn suggest_http(spec: &ServiceSpec, service: &Section<'_>) {
    let test = spec.template.container.healthcheck.iter().flat_map(|check| &check.test);
    let urls = test.flat_map(|word| word.split("http://").skip(1));
    let asked = Vec::from_iter(urls.map(|url| {
        let authority = url.split(['/', ' ', '"', '\'', '?']).next().unwrap_or_default();
        authority.rsplit_once(':').and_then(|(_, port)| port.parse().ok()).unwrap_or(80)
    }));
    let is_plain = |port: &&IngressPort| port.http.is_none() && !port.proxy_protocol;
    if let Some(port) = spec.ports.iter().filter(is_plain).find(|port| asked.contains(&port.target)) {
        let text = format!(
            "port {} is passed on as TCP. With app_protocol: http, requests are counted and retried, and a \
             release is judged by its answers",
            port.published
        );
        service.notes.remark(&service.at("ports"), Verdict::Mapped(text));
    }
}

struct Port {
    address: Option<String>,
    published: String,
    target: String,
    protocol: String,
    on_host: bool,
    app_protocol: String,
}

fn short(text: &str) -> Result<Port, String> {
    let (rest, protocol) = text.split_once('/').unwrap_or((text, ""));
    let (rest, target) = rest.rsplit_once(':').unwrap_or(("", rest));
    let (address, published) = match rest.rsplit_once(':') {
        Some((address, published)) => (Some(address.trim_matches(['[', ']']).to_owned()), published),
        None if rest.contains('.') => (Some(rest.to_owned()), ""),
        None => (None, rest),
    };
    let (published, target) = (published.to_owned(), target.to_owned());
    Ok(Port {
        address,
        published,
        target,
        protocol: protocol.to_owned(),
        on_host: false,
        app_protocol: String::new(),
    })
}

impl Port {
    fn all(&self) -> Result<Vec<Published>, String> {
        let protocol = match self.protocol.to_lowercase().as_str() {
            "" | "tcp" => Protocol::Tcp,
            "udp" => Protocol::Udp,
            other => return Err(format!("\"{other}\" is no protocol; write tcp or udp")),
        };
        let mut targets = range(&self.target)?;
        let published = if matches!(&*self.published, "" | "0") {
            vec![0; targets.len()]
        } else {
            range(&self.published)?
        };
        if let [target] = targets[..] {
            // Each of them leads there, as in Swarm.
            targets = vec![target; published.len()];
        }
        if published.len() != targets.len() {
            return Err(format!("{} and {} are not as many ports", self.published, self.target));
        }
        let http = match self.app_protocol.as_str() {
            "http" => Some(HttpPort::default()),
            "h2c" => Some(HttpPort { backend: Backend::H2c, ..HttpPort::default() }),
            _ => None,
        };
        let one = |(published, target): (u16, u16)| match protocol {
            Protocol::Tcp if published > 0 && !self.on_host => Published::Ingress(Box::new(IngressPort {
                published,
                target,
                http: http.clone(),
                proxy_protocol: false,
            })),
            _ => Published::Host(PortSpec { target, published, protocol }),
        };
        Ok(published.into_iter().zip(targets).map(one).collect())
    }
}

fn range(text: &str) -> Result<Vec<u16>, String> {
    let port = |text: &str| {
        text.parse::<u16>().ok().filter(|port| *port > 0).ok_or_else(|| format!("\"{text}\" is no port"))
    };
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let (first, last) = (port(first)?, port(last)?);
    if last < first || last - first >= MAX_RANGE {
        return Err(format!(
            "{text} is no range of at most {MAX_RANGE} ports; write a smaller one, or network_mode: host"
        ));
    }
    Ok((first..=last).collect())
}
