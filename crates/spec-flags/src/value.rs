//! Values as people write them on a command line: `1m30s`, `512MiB`, `1.5` cores, `8080:80/tcp`, `type=bind,src=…`.
//!
//! Text in, the model's types or a sentence about what would be right out. A sentence, not a panic and not a default:
//! the caller collects all of them.

pub mod probe;

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr},
};

use ipnet::IpNet;
use model::{
    service::{
        container::{Mount, MountSource, PortSpec, Protocol, Tmpfs, Ulimit},
        item::FileMount,
    },
    traffic::{
        network::AddressPool,
        route::{Backend, HttpPort, IngressPort, PortTls},
    },
};

pub use declaration::units::{Wrong, bytes, bytes_text, duration, duration_text, share, share_text};

/// Reads cores such as `0.5` or `2` as thousandths.
///
/// # Errors
/// Not a positive number of cores.
pub fn cores(text: &str) -> Result<u64, Wrong> {
    match text.parse::<f64>() {
        Ok(number) if number.is_finite() && (0.0..1e6).contains(&number) => {
            // 0 would mean no limit.
            Ok(((number * 1000.0).round() as u64).max(u64::from(number > 0.0)))
        }
        _ => Err(format!("\"{text}\" is no number of cores; write such as 0.5 or 2")),
    }
}

/// Reads `KEY=VALUE`; the value may be empty.
///
/// # Errors
/// There is no `=` or no key.
pub fn pair(text: &str) -> Result<(String, String), Wrong> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        _ => Err(format!("\"{text}\" is no KEY=VALUE")),
    }
}

/// A port as `--publish` says it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Published {
    /// On the task's own node.
    Host(PortSpec),
    /// On every ingress node.
    Ingress(Box<IngressPort>),
}

/// Reads `PUBLISHED:TARGET[/PROTOCOL]` (TCP: every ingress node answers; UDP: the task's own node), `TARGET[/PROTOCOL]` (the task's
/// own node, on a port that its engine chooses), or `published=80,target=8080[,mode=host][,protocol=udp][,http…]`, for which
/// `80:8080[,http…]` does as well.
///
/// # Errors
/// Not a port.
pub fn port(text: &str) -> Result<Published, Wrong> {
    if text.contains(['=', ',']) {
        return port_long(text);
    }
    let (ports, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    let protocol = protocol_name(protocol)?;
    let Some((published, target)) = ports.rsplit_once(':') else {
        return Ok(Published::Host(PortSpec { target: port_number(ports)?, published: 0, protocol }));
    };
    let (published, target) = (port_number(published)?, port_number(target)?);
    Ok(match protocol {
        Protocol::Tcp => Published::Ingress(ingress(published, target).into()),
        Protocol::Udp => Published::Host(PortSpec { target, published, protocol }),
    })
}

fn ingress(published: u16, target: u16) -> IngressPort {
    IngressPort { published, target, http: None, proxy_protocol: false }
}

/// What the long form says, before it is known which kind of port it is.
#[derive(Default)]
struct LongPort {
    target: u16,
    published: u16,
    protocol: Protocol,
    host: bool,
    proxy_protocol: bool,
    http: Option<HttpPort>,
    secret: Option<String>,
    certificate: Option<String>,
    key: Option<String>,
    masks: Option<Vec<String>>,
}

fn port_long(text: &str) -> Result<Published, Wrong> {
    let mut port = LongPort::default();
    for field in text.split(',') {
        let (key, value) = field.split_once('=').unwrap_or((field, ""));
        port.take(key, value)?;
    }
    port.finish(text)
}

impl LongPort {
    fn take(&mut self, key: &str, value: &str) -> Result<(), Wrong> {
        match (key, value) {
            (ports, "") if ports.contains(':') => match port(ports)? {
                Published::Ingress(port) => (self.published, self.target) = (port.published, port.target),
                Published::Host(port) => {
                    (self.published, self.target, self.protocol) =
                        (port.published, port.target, port.protocol);
                }
            },
            ("target", _) => self.target = port_number(value)?,
            ("published", _) => self.published = port_number(value)?,
            ("protocol", _) => self.protocol = protocol_name(value)?,
            ("mode", "host") => self.host = true,
            ("mode", "ingress") => self.host = false,
            ("proxy-protocol", "" | "true") => self.proxy_protocol = true,
            ("http", "" | "true") => drop(self.http()),
            ("sticky", "" | "true") => self.http().sticky = true,
            ("no-retry", "" | "true") => self.http().no_retry = true,
            ("retry-writes", "" | "true") => self.http().retry_writes = true,
            ("host", _) => self.http().hosts.push(value.to_owned()),
            ("path", _) => value.clone_into(&mut self.http().path),
            ("timeout", _) => self.http().timeout = duration(value)?,
            ("try-timeout", _) => self.http().try_timeout = duration(value)?,
            ("slow-start", _) => self.http().slow_start = duration(value)?,
            ("trusted-proxy", _) => self.http().trusted_proxies.push(network(value)?),
            ("redirect-https", "" | "true") => self.http().redirect_https = Some(443),
            ("redirect-https", _) => self.http().redirect_https = Some(port_number(value)?),
            ("backend", _) => self.http().backend = backend(value)?,
            ("log", _) => self.http().log = share(value)?,
            ("log-mask", _) => {
                self.http();
                let masks = self.masks.get_or_insert_default();
                masks.extend((!value.is_empty()).then(|| value.to_owned()));
            }
            ("log-query", "" | "true") => self.http().log_query = true,
            ("tls", name) if !name.is_empty() => self.secret = Some(name.to_owned()),
            // How 0.2 had it: the managers say what to do instead.
            ("tls-cert", _) => self.certificate = Some(value.to_owned()),
            ("tls-key", _) => self.key = Some(value.to_owned()),
            _ => {
                return Err(format!(
                    "unknown part \"{key}\"; known are published=, target=, protocol=, mode=host, proxy-protocol, http, \
                     sticky, no-retry, retry-writes, host=, path=, timeout=, try-timeout=, slow-start=, \
                     trusted-proxy=, backend=, log=, log-mask=, log-query, tls= and redirect-https"
                ));
            }
        }
        Ok(())
    }

    fn http(&mut self) -> &mut HttpPort {
        self.http.get_or_insert_default()
    }

    fn finish(mut self, text: &str) -> Result<Published, Wrong> {
        if self.target == 0 {
            return Err(format!("\"{text}\" has no target"));
        }
        match (self.secret.take(), self.certificate.take(), self.key.take()) {
            (Some(secret), None, None) => self.http().tls = Some(PortTls::of_secret(&secret)),
            (None, Some(certificate), Some(key)) => {
                self.http().tls = Some(PortTls { certificate, key, ..PortTls::default() });
            }
            (None, None, None) => {}
            _ => return Err("write tls=SECRET, the secret that holds the certificate and its key".into()),
        }
        if let Some(masks) = self.masks.take() {
            self.http().log_mask = masks;
        }
        let (target, published, protocol) = (self.target, self.published, self.protocol);
        if self.host || published == 0 || protocol == Protocol::Udp {
            if self.http.is_some() || self.proxy_protocol {
                let why = "only a TCP port of the ingress nodes (published=, no mode=host) can be balanced by request";
                return Err(why.into());
            }
            return Ok(Published::Host(PortSpec { target, published, protocol }));
        }
        let port = ingress(published, target);
        let port = IngressPort { http: self.http, proxy_protocol: self.proxy_protocol, ..port };
        Ok(Published::Ingress(port.into()))
    }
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

fn port_number(text: &str) -> Result<u16, Wrong> {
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

/// Reads `10.64.0.0/10` as a pool of /16s.
///
/// # Errors
/// Not a prefix, or not one of /16s.
pub fn pool(text: &str) -> Result<AddressPool, Wrong> {
    let wrong = || format!("\"{text}\" is no prefix of networks; expected /8 to /16, as in 10.64.0.0/10");
    let (base, length) = text.split_once('/').ok_or_else(wrong)?;
    let (base, length): (Ipv4Addr, u32) =
        (base.parse().map_err(|_| wrong())?, length.parse().map_err(|_| wrong())?);
    if !(8..=16).contains(&length) {
        return Err(wrong());
    }
    let first = u32::from(base) & (u32::MAX << (32 - length));
    if first != u32::from(base) {
        return Err(format!("\"{text}\" begins within a prefix; {}/{length} is one", Ipv4Addr::from(first)));
    }
    Ok(AddressPool { base, networks: 1 << (16 - length) })
}

/// Reads `NETWORK` or `name=NETWORK,alias=NAME`, with as many aliases as one likes.
pub fn network_use(text: &str) -> (String, Vec<String>) {
    let mut network = text.to_owned();
    let mut aliases = Vec::new();
    for field in text.split(',') {
        match field.split_once('=') {
            Some(("name", name)) => name.clone_into(&mut network),
            Some(("alias", alias)) => aliases.push(alias.to_owned()),
            _ => {}
        }
    }
    (network, aliases)
}

/// Checks that [`network_use`] reads all of a text.
///
/// # Errors
/// It has a part other than `name=` and `alias=`.
pub fn check_network_use(text: &str) -> Result<(), Wrong> {
    let is_unknown = |field: &&str| !field.starts_with("name=") && !field.starts_with("alias=");
    match text.split(',').find(is_unknown).filter(|_| text.contains(['=', ','])) {
        Some(field) => Err(format!("unknown part \"{field}\"; write name=NETWORK,alias=NAME")),
        None => Ok(()),
    }
}

/// What stands between commas. As with docker, a field between double quotes may have commas
/// itself.
fn fields(mut text: &str) -> Result<Vec<&str>, Wrong> {
    let mut fields = Vec::new();
    loop {
        let (field, rest) = match text.strip_prefix('"') {
            None => text.split_once(',').map_or((text, None), |(field, rest)| (field, Some(rest))),
            Some(quoted) => match quoted.split_once("\",") {
                Some((field, rest)) => (field, Some(rest)),
                None => {
                    (quoted.strip_suffix('"').ok_or("a quote is not closed before a comma or the end")?, None)
                }
            },
        };
        fields.push(field);
        let Some(rest) = rest else { return Ok(fields) };
        text = rest;
    }
}

/// Reads `type=bind,src=/data,dst=/data,ro`; the type is `volume` when it is not said.
///
/// # Errors
/// An unknown key, or a missing source or target.
pub fn mount(text: &str) -> Result<Mount, Wrong> {
    let (mut kind, mut source, mut target) = ("volume", None, None);
    let (mut read_only, mut cache, mut shared) = (false, false, false);
    let (mut size, mut mode) = (0, 0);
    let (mut driver, mut options) = (None, BTreeMap::new());
    for field in fields(text)? {
        let (key, value) = field.split_once('=').map_or((field, None), |(key, value)| (key, Some(value)));
        match (key, value) {
            ("type", Some(value)) => kind = value,
            ("source" | "src", Some(value)) => source = Some(value.to_owned()),
            ("target" | "dst" | "destination", Some(value)) => target = Some(value.to_owned()),
            ("readonly" | "ro", None | Some("true" | "1")) => read_only = true,
            ("readonly" | "ro", Some("false" | "0")) => read_only = false,
            ("cache", None | Some("true" | "1")) => cache = true,
            ("cache", Some("false" | "0")) => cache = false,
            ("shared", None | Some("true" | "1")) => shared = true,
            ("shared", Some("false" | "0")) => shared = false,
            ("volume-driver", Some(value)) => driver = Some(value.to_owned()),
            ("volume-opt", Some(value)) => {
                let (name, value) = pair(value)?;
                if options.insert(name.clone(), value).is_some() {
                    return Err(format!(
                        "volume-opt {name} is there twice; write \"volume-opt={name}=A,B\" with the quotes"
                    ));
                }
            }
            ("tmpfs-size", Some(value)) => size = bytes(value)?,
            ("tmpfs-mode", Some(value)) => mode = octal(value)?,
            _ => {
                return Err(format!(
                    "unknown part \"{field}\"; known are type=, src=, dst=, ro, cache, shared, volume-driver=, volume-opt=NAME=VALUE, \
                     tmpfs-size= and tmpfs-mode="
                ));
            }
        }
    }
    if kind != "volume" && (driver.is_some() || !options.is_empty()) {
        return Err("volume-driver and volume-opt need type=volume".into());
    }
    if kind != "tmpfs" && (size, mode) != (0, 0) {
        return Err("tmpfs-size and tmpfs-mode need type=tmpfs".into());
    }
    if kind == "tmpfs" && source.is_some() {
        return Err("a tmpfs has no source; write type=volume or type=bind to keep files".into());
    }
    let usual = || (kind == "docker-api").then(|| MountSource::DOCKER_SOCKET.to_owned());
    let target = target.or_else(usual).ok_or_else(|| format!("\"{text}\" has no target (dst=/PATH)"))?;
    let needed = || source.clone().ok_or_else(|| format!("\"{text}\" has no source (src=…)"));
    let source = match kind {
        "bind" => MountSource::Bind(needed()?),
        "volume" if driver.is_some() || !options.is_empty() => {
            MountSource::Remote { name: needed()?, driver: driver.unwrap_or_else(|| "local".into()), options }
        }
        "volume" => source.clone().map_or(MountSource::Anonymous, MountSource::Volume),
        "tmpfs" => MountSource::Tmpfs(Tmpfs { size, mode, ..Tmpfs::default() }),
        "docker-api" => MountSource::DockerApi,
        _ => {
            return Err(format!(
                "\"{kind}\" is no type of mount; expected bind, volume, tmpfs or docker-api"
            ));
        }
    };
    if cache && !matches!(source, MountSource::Volume(_) | MountSource::Anonymous) {
        return Err(format!("\"{text}\": only a volume can be a cache"));
    }
    if shared && !matches!(source, MountSource::Volume(_) | MountSource::Remote { .. } | MountSource::Bind(_))
    {
        return Err(format!("\"{text}\": only a named volume or a bind mount can be shared"));
    }
    Ok(Mount { source, target, read_only, cache, shared })
}

/// Reads `NAME[,target=/PATH,uid=0,gid=0,mode=0400]`, a secret or config as a file; `source=NAME` as Docker has it.
///
/// # Errors
/// An unknown key, a value that is none, or no name.
pub fn file(text: &str) -> Result<FileMount, Wrong> {
    let mut mount = FileMount::default();
    let number = |key: &str, value: &str| {
        value
            .parse::<u32>()
            .map(Some)
            .map_err(|_| format!("{key}={value}: write the number that it has in the container"))
    };
    for (position, field) in fields(text)?.into_iter().enumerate() {
        match field.split_once('=') {
            None if position == 0 => mount.name = field.to_owned(),
            Some(("source" | "src", name)) => mount.name = name.to_owned(),
            Some(("target" | "dst", path)) => mount.target = Some(path.to_owned()),
            Some((key @ "uid", value)) => mount.uid = number(key, value)?,
            Some((key @ "gid", value)) => mount.gid = number(key, value)?,
            Some(("mode", value)) => mount.mode = Some(value.parse()?),
            _ => {
                return Err(format!(
                    "unknown part \"{field}\"; known are NAME, target=, uid=, gid= and mode="
                ));
            }
        }
    }
    if mount.name.is_empty() {
        return Err(format!("\"{text}\" names nothing; write NAME[,target=PATH,uid=UID,gid=GID,mode=0400]"));
    }
    Ok(mount)
}

/// Reads `/PATH[:size=64m,mode=1777,uid=1000,gid=1000,exec,ro]`.
///
/// # Errors
/// An unknown option.
pub fn tmpfs(text: &str) -> Result<Mount, Wrong> {
    let (target, options) = text.split_once(':').unwrap_or((text, ""));
    let (mut memory, mut read_only) = (Tmpfs::default(), false);
    let number = |value: &str| {
        value.parse().map(Some).map_err(|_| format!("\"{value}\" is no number of a user or group"))
    };
    for option in options.split(',').filter(|option| !option.is_empty()) {
        match option.split_once('=').unwrap_or((option, "")) {
            ("size", value) => memory.size = bytes(value)?,
            ("mode", value) => memory.mode = octal(value)?,
            ("uid", value) => memory.uid = number(value)?,
            ("gid", value) => memory.gid = number(value)?,
            ("exec", "") => memory.exec = true,
            ("noexec", "") => memory.exec = false,
            ("ro", "") => read_only = true,
            ("rw", "") => read_only = false,
            // As it is anyway, or without a meaning for memory.
            ("nosuid" | "nodev" | "noatime" | "relatime" | "async", "") => {}
            _ => {
                return Err(format!(
                    "unknown option \"{option}\"; known are size=, mode=, uid=, gid=, exec, noexec, ro and rw"
                ));
            }
        }
    }
    Ok(Mount {
        source: MountSource::Tmpfs(memory),
        target: target.to_owned(),
        read_only,
        cache: false,
        shared: false,
    })
}

fn octal(text: &str) -> Result<u32, Wrong> {
    u32::from_str_radix(text, 8).map_err(|_| format!("\"{text}\" is no octal mode such as 1777"))
}

/// Reads `NAME=SOFT[:HARD]`; `unlimited` or -1 lifts a limit.
///
/// # Errors
/// Not a limit.
pub fn ulimit(text: &str) -> Result<Ulimit, Wrong> {
    let (name, limits) = pair(text)?;
    let (soft, hard) = limits.split_once(':').unwrap_or((&limits, &limits));
    let number = |text: &str| match text {
        "unlimited" => Ok(-1),
        _ => {
            text.parse::<i64>().map_err(|_| format!("\"{text}\" is no limit; write such as nofile=1024:4096"))
        }
    };
    Ok(Ulimit { name, soft: number(soft)?, hard: number(hard)? })
}

/// Splits a command as a shell would, with quotes and backslashes and nothing else.
///
/// # Errors
/// A quote is not closed.
pub fn words(text: &str) -> Result<Vec<String>, Wrong> {
    words_with(text, |escaped| escaped)
}

/// The same, where `unescape` says what a letter behind a backslash stands for.
///
/// # Errors
/// A quote is not closed.
pub fn words_with(text: &str, unescape: fn(char) -> char) -> Result<Vec<String>, Wrong> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut quote = None;
    let mut letters = text.chars();
    while let Some(letter) = letters.next() {
        match (quote, letter) {
            (Some(open), _) if letter == open => quote = None,
            (Some('\''), _) => word.get_or_insert_default().push(letter),
            (_, '\\') => word.get_or_insert_default().extend(letters.next().map(unescape)),
            (Some(_), _) => word.get_or_insert_default().push(letter),
            (None, '\'' | '"') => {
                quote = Some(letter);
                word.get_or_insert_default();
            }
            (None, _) if letter.is_whitespace() => words.extend(word.take()),
            (None, _) => word.get_or_insert_default().push(letter),
        }
    }
    words.extend(word);
    if quote.is_some() {
        Err("a quote is not closed; close it, or escape it with a backslash".into())
    } else {
        Ok(words)
    }
}

/// Reads `NAME=N`; 0 is what takes it away.
pub fn counted(text: &str) -> Result<(String, u32), String> {
    let pair = text.rsplit_once('=').and_then(|(name, count)| Some((name.to_owned(), count.parse().ok()?)));
    pair.ok_or_else(|| format!("\"{text}\": write NAME=N, such as detector-license=1 or nvidia.com/gpu=2"))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn durations_read_back_from_what_is_written() {
        for (text, millis) in
            [("0", 0), ("500ms", 500), ("10s", 10_000), ("1m30s", 90_000), ("1.5h", 5_400_000)]
        {
            let value = duration(text).unwrap();
            assert_eq!(value, Duration::from_millis(millis), "{text}");
            assert_eq!(duration(&duration_text(value)).unwrap(), value);
        }
        assert_eq!(duration_text(Duration::from_millis(90_500)), "1m30s500ms");
        for text in ["", "10", "s", "-1s", "1y", "1s ", "99999999h"] {
            assert!(duration(text).is_err(), "{text}");
        }
    }

    #[test]
    fn sizes_are_powers_of_1024_and_read_back() {
        for (text, value) in
            [("100", 100), ("1k", 1024), ("512MiB", 512 << 20), ("1.5g", 3 << 29), ("2GB", 2 << 30)]
        {
            assert_eq!(bytes(text), Ok(value), "{text}");
            assert_eq!(bytes(&bytes_text(value)), Ok(value));
        }
        for text in ["", "m", "-1", "1x", "99999999t", "1.2.3m"] {
            assert!(bytes(text).is_err(), "{text}");
        }
        assert_eq!((cores("0.5"), cores("2"), cores("0.0004")), (Ok(500), Ok(2000), Ok(1)));
        assert!(cores("-1").is_err() && cores("NaN").is_err() && cores("two").is_err());
    }

    #[test]
    fn ports_in_both_of_dockers_forms() {
        let on_node =
            |target, published, protocol| Ok(Published::Host(PortSpec { target, published, protocol }));
        assert_eq!(port("80"), on_node(80, 0, Protocol::Tcp));
        assert_eq!(port("8080:80/udp"), on_node(80, 8080, Protocol::Udp));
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
        for text in
            ["0", "70000", "a:80", "80/sctp", "published=1", "target=80,http", "0:80", "target=80,x=1"]
        {
            assert!(port(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_pool_is_a_prefix_and_reads_back_from_what_is_written() {
        for (text, networks) in
            [("10.64.0.0/10", 64), ("172.16.0.0/12", 16), ("192.168.0.0/16", 1), ("10.0.0.0/8", 256)]
        {
            let read = pool(text).unwrap();
            assert_eq!((read.networks, read.to_string().as_str()), (networks, text));
        }
        for text in
            ["10.64.0.0", "10.64.0.0/17", "10.0.0.0/7", "10.64.0.1/10", "10.65.0.0/10", "a/10", "10.0.0.0/x"]
        {
            assert!(pool(text).is_err(), "{text}");
        }
        let odd = AddressPool { base: Ipv4Addr::new(10, 128, 0, 0), networks: 3 };
        assert_eq!(odd.to_string(), "10.128.0.0 to 10.130.255.255");
    }

    #[test]
    fn a_share_of_requests_reads_back_from_what_is_written() {
        for (text, every) in [("off", 0), ("all", 1), ("1/100", 100)] {
            assert_eq!((share(text), share_text(every)), (Ok(every), text.to_owned()));
        }
        for text in ["", "on", "0", "1/0", "2/3", "1/", "1/-1", "1/99999999999"] {
            assert!(share(text).is_err(), "{text}");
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
    fn mounts_in_dockers_words() {
        let bind = mount("type=bind,src=/a,dst=/b,ro").unwrap();
        let expected = Mount {
            source: MountSource::Bind("/a".into()),
            target: "/b".into(),
            read_only: true,
            cache: false,
            shared: false,
        };
        assert_eq!(bind, expected);
        assert_eq!(mount("source=data,target=/d").unwrap().source, MountSource::Volume("data".into()));
        assert!(mount("source=data,target=/d,shared").unwrap().shared);
        for share in
            [r#"src=n,"volume-opt=o=addr=nas,rw",dst=/d"#, r#"src=n,dst=/d,"volume-opt=o=addr=nas,rw""#]
        {
            let MountSource::Remote { options, .. } = mount(share).unwrap().source else { panic!("{share}") };
            assert_eq!(options["o"], "addr=nas,rw");
        }
        assert!(mount("src=n,dst=/d,volume-opt=o=rw,volume-opt=o=soft").unwrap_err().contains("twice"));
        assert!(mount(r#"src=n,dst=/d,"volume-opt=o=rw"#).unwrap_err().contains("quote"));
        assert!(mount("type=bind,source=/data,target=/d,shared").unwrap().shared);
        assert!(mount("type=tmpfs,target=/d,shared").unwrap_err().contains("can be shared"));
        assert_eq!(mount("target=/d").unwrap().source, MountSource::Anonymous);
        let memory = MountSource::Tmpfs(Tmpfs { size: 64 << 20, mode: 0o1777, ..Tmpfs::default() });
        assert_eq!(mount("type=tmpfs,dst=/t,tmpfs-size=64m,tmpfs-mode=1777").unwrap().source, memory);
        assert_eq!(tmpfs("/t:size=64m,mode=1777").unwrap().source, memory);
        assert_eq!(tmpfs("/t:rw,noexec,nosuid,nodev,size=65536k,mode=1777").unwrap().source, memory);
        let theirs = Tmpfs { exec: true, uid: Some(1_000), gid: Some(5), ..Tmpfs::default() };
        assert_eq!(tmpfs("/t:exec,uid=1000,gid=5").unwrap().source, MountSource::Tmpfs(theirs));
        assert!(tmpfs("/t:suid").unwrap_err().contains("unknown option"));
        for text in
            ["type=bind,dst=/b", "type=bind,src=/a", "type=npipe,src=a,dst=b", "src=a,dst=b,colour=red"]
        {
            assert!(mount(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_secret_is_mounted_by_its_name_or_in_dockers_words() {
        assert_eq!(file("db").unwrap().name, "db");
        let whole = file("source=db,target=/etc/db,uid=1000,gid=0,mode=0400").unwrap();
        assert_eq!(
            whole,
            FileMount {
                name: "db".into(),
                version: None,
                target: Some("/etc/db".into()),
                uid: Some(1000),
                gid: Some(0),
                mode: Some(model::service::item::FileMode(0o400)),
            }
        );
        assert_eq!(file("db,mode=0440").unwrap().mode, Some(model::service::item::FileMode(0o440)));
        assert_eq!(file(r#"db,"target=/etc/a,b",uid=1"#).unwrap().target.as_deref(), Some("/etc/a,b"));
        for text in ["", "target=/x", "db,uid=root", "db,mode=999", "db,colour=red", "db,other"] {
            assert!(file(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_command_is_split_as_a_shell_would() {
        let split = |text| words(text).unwrap();
        assert_eq!(split(r#"java -jar 'my app.jar' "" a\ b"#), ["java", "-jar", "my app.jar", "", "a b"]);
        assert!(split("  ").is_empty());
        assert!(words("say 'hello").is_err());
        let limit = ulimit("nofile=1024:unlimited").unwrap();
        assert_eq!((limit.soft, limit.hard), (1024, -1));
    }
}
