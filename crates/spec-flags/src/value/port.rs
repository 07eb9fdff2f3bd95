//! Published ports, as `--publish` and Compose files write them.

use std::{net::IpAddr, time::Duration};

use ipnet::IpNet;
use model::{
    service::container::{PortSpec, Protocol},
    traffic::{
        route::{Backend, HttpPort, IngressPort, PortTls},
        rules::RateLimit,
    },
};

use super::{Wrong, duration, fields, share};

/// The most ports of one range.
const MAX_RANGE: u16 = 4_096;

/// One published port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Published {
    /// On the task's own node.
    Host(PortSpec),
    /// On every ingress node.
    Ingress(Box<IngressPort>),
}

/// Reads `[[ADDRESS:]PUBLISHED:]TARGET[/PROTOCOL]`, where ports may be ranges, and options after commas. The first part
/// may also be written as options: `published=80,target=8080`.
///
/// # Errors
/// A part is unknown or invalid.
pub fn ports(text: &str) -> Result<Vec<Published>, Wrong> {
    let mut entry = PortEntry::default();
    for field in fields(text)? {
        match field.split_once('=') {
            Some((key, value)) => entry.set(key, value)?,
            None if field.starts_with(|first: char| first.is_ascii_alphabetic())
                && text.contains(['=', ',']) =>
            {
                entry.set(field, "")?
            }
            None => entry.set_short(field)?,
        }
    }
    entry.finish()
}

/// One `--publish`, or one entry of `ports` in a Compose file.
#[derive(Debug, Default)]
pub struct PortEntry {
    address: Option<IpAddr>,
    published: Vec<u16>,
    targets: Vec<u16>,
    protocol: Protocol,
    on_host: bool,
    proxy_protocol: bool,
    allow: Vec<IpNet>,
    http: Option<HttpPort>,
    burst: Option<u32>,
    secret: Option<String>,
    certificate: Option<String>,
    key: Option<String>,
    masks: Option<Vec<String>>,
}

impl PortEntry {
    /// Reads `[[ADDRESS:]PUBLISHED:]TARGET[/PROTOCOL]`.
    ///
    /// # Errors
    /// A part is invalid.
    pub fn set_short(&mut self, text: &str) -> Result<(), Wrong> {
        let (rest, protocol) = text.split_once('/').unwrap_or((text, ""));
        let (rest, target) = rest.rsplit_once(':').unwrap_or(("", rest));
        let (address, published) = match rest.rsplit_once(':') {
            Some(both) => both,
            None if rest.contains('.') => (rest, ""),
            None => ("", rest),
        };
        let parts = [("address", address), ("published", published), ("protocol", protocol)];
        self.set("target", target)?;
        parts
            .into_iter()
            .filter(|(_, value)| !value.is_empty())
            .try_for_each(|(key, value)| self.set(key, value))
    }

    /// Reads one option. Options that take lists may be repeated.
    ///
    /// # Errors
    /// The option is unknown or its value is invalid.
    pub fn set(&mut self, key: &str, value: &str) -> Result<(), Wrong> {
        match (key, value) {
            ("target", _) => self.targets = range(value)?,
            ("published", "0") => self.published.clear(),
            ("published", _) => self.published = range(value)?,
            ("protocol", _) => self.protocol = protocol_name(&value.to_ascii_lowercase())?,
            ("address", _) => {
                let address: IpAddr = value
                    .trim_matches(['[', ']'])
                    .parse()
                    .map_err(|_| format!("\"{value}\" is no IP address"))?;
                self.address = Some(address).filter(|address| !address.is_unspecified());
            }
            ("mode", _) => self.on_host = declaration::swarm::is_host_mode(value)?,
            ("allow", _) => self.allow.push(network(value)?),
            ("proxy-protocol", "" | "true") => self.proxy_protocol = true,
            ("tls", name) if !name.is_empty() => self.secret = Some(name.to_owned()),
            // How 0.2 had it: the managers say what to do instead.
            ("tls-cert", _) => self.certificate = Some(value.to_owned()),
            ("tls-key", _) => self.key = Some(value.to_owned()),
            ("burst", _) => {
                let burst = value.parse().ok().filter(|burst| *burst > 0);
                self.burst =
                    Some(burst.ok_or_else(|| format!("burst=\"{value}\" is no number of requests"))?);
            }
            ("log-mask", _) => {
                self.http.get_or_insert_default();
                self.masks.get_or_insert_default().extend((!value.is_empty()).then(|| value.to_owned()));
            }
            _ => set_http(self.http.get_or_insert_default(), key, value)?,
        }
        Ok(())
    }

    /// Whether the ports are to be on every server node, by TCP.
    pub fn is_tcp_ingress(&self) -> bool {
        self.protocol.is_tcp() && !self.is_on_host()
    }

    /// Whether the port is to be on every server node, but has no number.
    pub fn lacks_number(&self) -> bool {
        self.published.is_empty() && !self.on_host
    }

    /// A port without a number, or on one address, can only be opened on the replica's node.
    fn is_on_host(&self) -> bool {
        self.on_host || self.published.is_empty() || self.address.is_some()
    }

    /// The ports of the entry.
    ///
    /// # Errors
    /// The options contradict each other.
    pub fn finish(mut self) -> Result<Vec<Published>, Wrong> {
        let http = self.take_http()?;
        let Self { address, protocol, proxy_protocol, .. } = self;
        let on_host = self.is_on_host();
        if (on_host || !protocol.is_tcp()) && (http.is_some() || proxy_protocol) {
            return Err(
                "only a TCP port of the ingress nodes (published=, no mode=host) can be balanced by request"
                    .into(),
            );
        }
        if on_host && !self.allow.is_empty() {
            return Err(
                "allow needs a port of the server nodes: a published number, no address and no mode=host"
                    .into(),
            );
        }
        let pairs: Vec<(u16, u16)> = match (&self.published[..], &self.targets[..]) {
            (_, []) => return Err("the port has no target".into()),
            ([], targets) => targets.iter().map(|target| (0, *target)).collect(),
            // Each of them leads there, as in Swarm.
            (published, [target]) => published.iter().map(|port| (*port, *target)).collect(),
            (published, targets) if published.len() == targets.len() => {
                published.iter().copied().zip(targets.iter().copied()).collect()
            }
            (published, targets) => {
                return Err(format!(
                    "{} published ports and {} targets are not as many ports",
                    published.len(),
                    targets.len()
                ));
            }
        };
        let one = |(published, target)| match on_host {
            true => Published::Host(PortSpec { target, published, protocol, address }),
            false => {
                let (http, allow) = (http.clone(), self.allow.clone());
                Published::Ingress(
                    IngressPort { published, target, http, proxy_protocol, protocol, allow }.into(),
                )
            }
        };
        Ok(pairs.into_iter().map(one).collect())
    }

    fn take_http(&mut self) -> Result<Option<HttpPort>, Wrong> {
        let mut http = self.http.take();
        let tls = match (self.secret.take(), self.certificate.take(), self.key.take()) {
            (Some(secret), None, None) => Some(PortTls::of_secret(&secret)),
            (None, Some(certificate), Some(key)) => Some(PortTls { certificate, key, ..PortTls::default() }),
            (None, None, None) => None,
            _ => return Err("write tls=SECRET, the secret that holds the certificate and its key".into()),
        };
        if tls.is_some() {
            http.get_or_insert_default().tls = tls;
        }
        if let Some(masks) = self.masks.take() {
            http.get_or_insert_default().log_mask = masks;
        }
        if let Some(burst) = self.burst {
            let limit = http.as_mut().and_then(|http| http.rate_limit.as_mut());
            limit.ok_or("burst needs a rate-limit, such as rate-limit=10/s")?.burst = burst;
        }
        Ok(http)
    }
}

fn set_http(http: &mut HttpPort, key: &str, value: &str) -> Result<(), Wrong> {
    match (key, value) {
        ("http", "" | "true") => {}
        ("sticky", "" | "true") => http.sticky = true,
        ("no-retry", "" | "true") => http.no_retry = true,
        ("retry-writes", "" | "true") => http.retry_writes = true,
        ("strip-prefix", "" | "true") => http.strip_prefix = true,
        ("log-query", "" | "true") => http.log_query = true,
        ("host", _) => http.hosts.push(value.to_owned()),
        ("path", _) => value.clone_into(&mut http.path),
        ("timeout", _) => http.timeout = duration(value)?,
        ("try-timeout", _) => http.try_timeout = duration(value)?,
        ("slow-start", _) => http.slow_start = duration(value)?,
        ("trusted-proxy", _) => http.trusted_proxies.push(network(value)?),
        ("redirect-https", "" | "true") => http.redirect_https = Some(443),
        ("redirect-https", _) => http.redirect_https = Some(port_number(value)?),
        ("backend", _) => http.backend = backend(value)?,
        ("log", _) => http.log = share(value)?,
        ("rate-limit", _) => http.rate_limit = Some(rate_limit(value)?),
        ("header", _) => {
            let (name, value) =
                value.split_once(':').ok_or_else(|| format!("header \"{value}\" is not NAME:VALUE"))?;
            if http
                .response_headers
                .insert(name.trim().to_ascii_lowercase(), value.trim().to_owned())
                .is_some()
            {
                return Err(format!("header {name} is set twice"));
            }
        }
        _ => {
            return Err(format!(
                "unknown part \"{key}\"; known are published=, target=, protocol=, address=, mode=host, allow=, \
                 proxy-protocol, http, sticky, no-retry, retry-writes, host=, path=, strip-prefix, header=, \
                 rate-limit=, burst=, timeout=, try-timeout=, slow-start=, trusted-proxy=, backend=, log=, \
                 log-mask=, log-query, tls= and redirect-https"
            ));
        }
    }
    Ok(())
}

/// Reads `100/s`, `600/m` or `5/10s`.
fn rate_limit(text: &str) -> Result<RateLimit, Wrong> {
    let read = |(requests, period): (&str, &str)| {
        let per: Duration = duration(period).or_else(|_| duration(&format!("1{period}"))).ok()?;
        Some(RateLimit { requests: requests.parse().ok()?, per, burst: 0 })
    };
    let limit =
        text.split_once('/').filter(|(_, period)| period.ends_with(char::is_alphabetic)).and_then(read);
    limit.ok_or_else(|| format!("\"{text}\" is no rate limit; write 100/s, 600/m or 5/10s"))
}

fn range(text: &str) -> Result<Vec<u16>, Wrong> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let (first, last) = (port_number(first)?, port_number(last)?);
    if last < first || last - first >= MAX_RANGE {
        return Err(format!(
            "{text} is no range of at most {MAX_RANGE} ports; write a smaller one, or use the host network"
        ));
    }
    Ok((first..=last).collect())
}

/// A network such as 10.1.0.0/16, or one address.
fn network(text: &str) -> Result<IpNet, Wrong> {
    let parsed = text.parse().or_else(|_| text.parse::<IpAddr>().map(IpNet::from));
    match parsed {
        // Clients of IPv4 are compared as such, whichever socket they come by.
        Ok(IpNet::V6(network)) if network.addr().to_ipv4_mapped().is_some() => {
            Err(format!("\"{text}\" would match no client: write it as IPv4, without ::ffff:"))
        }
        Ok(network) => Ok(network),
        Err(_) => Err(format!("\"{text}\" is no address or network, such as 10.1.0.5 or 10.1.0.0/16")),
    }
}

pub(super) fn port_number(text: &str) -> Result<u16, Wrong> {
    text.parse::<u16>()
        .ok()
        .filter(|port| *port != 0)
        .ok_or_else(|| format!("\"{text}\" is no port; expected 1-65535, as in 8080:80 or 8080:80/udp"))
}

fn protocol_name(text: &str) -> Result<Protocol, Wrong> {
    match text {
        "tcp" => Ok(Protocol::Tcp),
        "udp" => Ok(Protocol::Udp),
        _ => Err(format!("\"{text}\" is no protocol; expected tcp or udp")),
    }
}

fn backend(text: &str) -> Result<Backend, Wrong> {
    match text {
        "http1" => Ok(Backend::Http1),
        "h2c" => Ok(Backend::H2c),
        _ => Err(format!("\"{text}\" is nothing that containers are spoken to in; expected http1 or h2c")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn port(text: &str) -> Result<Published, Wrong> {
        ports(text).map(|mut all| all.remove(0))
    }

    fn ingress(published: u16, target: u16) -> IngressPort {
        IngressPort { published, target, ..IngressPort::default() }
    }

    #[test]
    fn ports_in_both_of_dockers_forms() {
        let on_node = |target, published, protocol| {
            Ok(Published::Host(PortSpec { target, published, protocol, address: None }))
        };
        assert_eq!(port("80"), on_node(80, 0, Protocol::Tcp));
        assert_eq!(
            port("8080:80/udp"),
            Ok(Published::Ingress(IngressPort { protocol: Protocol::Udp, ..ingress(8080, 80) }.into()))
        );
        assert_eq!(port("published=8080,target=80,mode=host"), on_node(80, 8080, Protocol::Tcp));
        assert_eq!(port("8080:80"), Ok(Published::Ingress(ingress(8080, 80).into())));
        let http = HttpPort {
            hosts: vec!["a.example".into()],
            path: "/b".into(),
            sticky: true,
            ..HttpPort::default()
        };
        let expected = IngressPort { http: Some(http), ..ingress(80, 8080) };
        let long = "published=80,target=8080,http,host=a.example,path=/b,sticky";
        assert_eq!(port(long), Ok(Published::Ingress(expected.into())));
        for (text, to) in [("80:8080,redirect-https", 443), ("80:8080,redirect-https=8443", 8443)] {
            let http = Some(HttpPort { redirect_https: Some(to), ..HttpPort::default() });
            assert_eq!(port(text), Ok(Published::Ingress(IngressPort { http, ..ingress(80, 8080) }.into())));
        }
        let secured = HttpPort { tls: Some(PortTls::of_secret("web-tls")), ..HttpPort::default() };
        let expected = IngressPort { http: Some(secured), ..ingress(443, 8080) };
        assert_eq!(port("443:8080,tls=web-tls"), Ok(Published::Ingress(expected.clone().into())));
        assert_eq!(port("published=443,target=8080,tls=web-tls"), Ok(Published::Ingress(expected.into())));
        assert!(port("443:8080,tls=a,tls-cert=/b,tls-key=/c").is_err() && port("443:8080,tls").is_err());
        for text in [
            "0",
            "70000",
            "a:80",
            "80/sctp",
            "published=1",
            "target=80,http",
            "514:514/udp,http",
            "80,allow=10.0.0.1",
            "1-3:1-2",
            "80:80,burst=3",
            "80:80,rate-limit=5",
            "target=80,x=1",
        ] {
            assert!(port(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_pattern_that_is_given_takes_the_place_of_the_one_that_is_not() {
        let masks = |text: &str| match port(&format!("published=80,target=80,{text}")) {
            Ok(Published::Ingress(port)) => port.http.map(|http| (http.log, http.log_mask)),
            _ => None,
        };
        let given = |log, masks: &[&str]| Some((log, masks.iter().map(|mask| (*mask).to_owned()).collect()));
        assert_eq!(masks("log=1/10"), given(10, &["rest/*"]));
        assert_eq!(masks("log=all,log-mask=a/*,log-mask=/b/*"), given(1, &["a/*", "/b/*"]));
        assert_eq!(masks("log=all,log-mask="), given(1, &[]));
    }

    #[test]
    fn port_on_one_address_is_a_host_port_and_ranges_pair_up() {
        let address = "127.0.0.1".parse().ok();
        assert_eq!(
            port("127.0.0.1:8080:80"),
            Ok(Published::Host(PortSpec { target: 80, published: 8080, address, ..PortSpec::default() }))
        );
        assert_eq!(port("0.0.0.0:8080:80"), port("8080:80"));
        let range = ports("10000-12999:20000-22999").unwrap();
        assert_eq!(
            (range.len(), &range[2_999]),
            (3_000, &Published::Ingress(ingress(12_999, 22_999).into()))
        );
    }

    #[test]
    fn rules_of_a_route() {
        let text = r#"80:8080,path=/ws,strip-prefix,allow=10.1.0.0/16,rate-limit=5/10s,burst=2,"header=Cache-Control: a, b""#;
        let http = HttpPort {
            path: "/ws".into(),
            strip_prefix: true,
            rate_limit: Some(RateLimit { requests: 5, per: Duration::from_secs(10), burst: 2 }),
            response_headers: [("cache-control".into(), "a, b".into())].into(),
            ..HttpPort::default()
        };
        let allow = vec!["10.1.0.0/16".parse().unwrap()];
        assert_eq!(
            port(text),
            Ok(Published::Ingress(IngressPort { http: Some(http), allow, ..ingress(80, 8080) }.into()))
        );
    }
}
