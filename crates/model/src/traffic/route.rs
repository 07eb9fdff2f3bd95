//! Traffic: what a node must know to reach every service that it may reach, and how a request is treated on its way.
//!
//! A manager derives a [`RouteTable`] for each node from the state; the node's mesh serves the last one for as long as no
//! newer comes, managers or not. Nothing here is stored in the log: it follows from services, tasks, nodes and networks.

use std::{collections::BTreeMap, net::Ipv4Addr, time::Duration};

use ipnet::IpNet;
use serde::{Deserialize, Serialize, Serializer, ser::SerializeStruct};

use crate::{
    cluster::sealed::Clear,
    id::{NetworkId, NodeId, ServiceId, TaskId},
    policy::places::is_under,
    service::container::Protocol,
    time::ClusterTime,
    traffic::{
        acme::{AUTO, Challenge},
        rules::RateLimit,
    },
};

/// Orders the tables that one node is given; of two tables the greater is the newer one. Compared in the order of the fields.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct RouteVersion {
    /// The leader's term.
    pub term: u64,
    /// The leader's count of sessions.
    pub session: u64,
    /// Counts the tables of the session, from 1.
    pub sequence: u64,
}

/// Everything that one node's mesh serves.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RouteTable {
    /// Its place in the order.
    pub version: RouteVersion,
    /// Whether this node answers on published ports.
    pub ingress: bool,
    /// The other nodes do not dial this one: it dials them.
    pub outbound: bool,
    /// Services that the node may reach, sorted by id: those with published ports on an ingress node, and those that share a
    /// network with one of the node's tasks.
    pub services: Vec<ServiceRoute>,
    /// Nodes that run one of their tasks, or that reach ours, sorted by id.
    pub peers: Vec<PeerRoute>,
    /// Networks of the node's tasks, sorted by id.
    pub networks: Vec<NetworkRoute>,
    /// Nodes that were removed lately, oldest first: their certificates are refused although they have not expired.
    pub removed: Vec<NodeId>,
    /// What sticky cookies are made with: the same on every node, and known to nobody else. Empty until all nodes know what it is for.
    pub cookies: Clear,
    /// What this node answers to authorities that are to issue certificates for its ports.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub challenges: Vec<Challenge>,
}

/// One service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceRoute {
    /// Which.
    pub service: ServiceId,
    /// Its name.
    pub name: String,
    /// Its other names, each in one network. Where it has no address any more, they keep its stack
    /// from finding another service by them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub aliases: Vec<(NetworkId, String)>,
    /// Its stack, whose containers find it by a name that other services have too; empty for none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub stack: String,
    /// When it was made: all others find the oldest service that has such a name.
    #[serde(default)]
    pub created: ClusterTime,
    /// The host names of wanted replicas that are no endpoint now. Nobody is found by them
    /// meanwhile, or production would reach staging during each update.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub absent_hosts: Vec<String>,
    /// Its address in each of its networks, the same for its whole life.
    #[serde(default)]
    pub addresses: Vec<NetworkAddress>,
    /// Ports published on every ingress node.
    #[serde(default)]
    pub ports: Vec<IngressPort>,
    /// Tasks that take new connections and requests, sorted by task. A task that is not here gets none, whatever cookie a
    /// client shows; what it has under way goes on.
    #[serde(default)]
    pub endpoints: Vec<Endpoint>,
    /// The other running replicas in its networks, sorted by task. They are reached only at their own addresses.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unready: Vec<Endpoint>,
    /// The page that its HTTP ports show during maintenance; an empty text stands for the default page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub maintenance: Option<String>,
}

/// An address in a network.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NetworkAddress {
    /// In which network.
    pub network: NetworkId,
    /// Which.
    pub address: Ipv4Addr,
}

impl ServiceRoute {
    /// All running replicas, the ready ones first.
    pub fn replicas(&self) -> impl Iterator<Item = &Endpoint> {
        self.endpoints.iter().chain(&self.unready)
    }

    /// The route for an outdated agent, which would serve a UDP port as TCP and ignore rules and maintenance. Those ports stay
    /// closed, also for the service's other routes, which would get the restricted requests.
    pub fn for_outdated_agent(&self) -> Self {
        let ruled = self.ports.iter().filter(|port| port.protocol.is_tcp() && port.has_rules());
        let ruled: std::collections::BTreeSet<u16> = ruled.map(|port| port.published).collect();
        let is_kept = |port: &IngressPort| {
            port.protocol.is_tcp()
                && !ruled.contains(&port.published)
                && (port.http.is_none() || self.maintenance.is_none())
        };
        let mut route = self.clone();
        for endpoint in &mut route.endpoints {
            let mut ports = self.ports.iter();
            endpoint.targets.retain(|_| ports.next().is_some_and(is_kept));
        }
        route.ports.retain(is_kept);
        route
    }

    /// The ports on which any replica accepts connections; `None` if some replica may listen on any port.
    pub fn open_ports(&self) -> Option<std::collections::BTreeSet<u16>> {
        let mut ports = std::collections::BTreeSet::new();
        for endpoint in &self.endpoints {
            ports.extend(endpoint.listening.as_deref()?);
        }
        Some(ports)
    }
}

/// A running replica.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Endpoint {
    /// Which.
    pub task: TaskId,
    /// Where it runs.
    pub node: NodeId,
    /// Its container's addresses in the service's networks, for `tasks.NAME`.
    #[serde(default)]
    pub addresses: Vec<NetworkAddress>,
    /// Where each of the service's [`ports`](ServiceRoute::ports) leads in its container, while it
    /// is of a release that listens elsewhere. Empty: to their targets.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub targets: Vec<u16>,
    /// Its container's host name in lower case, by which it is found at its `addresses`. Empty: by
    /// none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub hostname: String,
    /// Its node is down, and it stays in the route only because no other replica takes traffic.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unheard: bool,
    /// See [`Observed::listening`](crate::service::task::Observed::listening).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub listening: Option<Box<[u16]>>,
    /// The number of its container, which tells a restart from a connection that was merely closed.
    #[serde(default)]
    pub attempt: u32,
    /// The host names that its container may have if the service declares none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub generated_names: Vec<String>,
    /// It stands by or is being stopped, so `peers.NAME` does not list it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_leaving: bool,
}

impl Endpoint {
    /// The host names by which its container is found.
    pub fn host_names(&self) -> impl Iterator<Item = &String> {
        std::iter::once(&self.hostname).filter(|name| !name.is_empty()).chain(&self.generated_names)
    }
}

/// A port that every ingress node answers on.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct IngressPort {
    /// On the nodes.
    pub published: u16,
    /// In the container.
    pub target: u16,
    /// Understood as HTTP, request by request; `None`: TCP, connection by connection.
    #[serde(default)]
    pub http: Option<HttpPort>,
    /// Each connection to the container begins with a PROXY protocol v2 header that names the client (TCP only).
    #[serde(default)]
    pub proxy_protocol: bool,
    /// TCP or UDP.
    #[serde(default, skip_serializing_if = "Protocol::is_tcp")]
    pub protocol: Protocol,
    /// The addresses and networks of the clients that may connect; empty: all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(feature = "schema", schemars(with = "Vec<String>"))]
    pub allow: Vec<IpNet>,
}

impl IngressPort {
    /// The port that it occupies on the nodes.
    pub fn binding(&self) -> (u16, Protocol) {
        (self.published, self.protocol)
    }

    /// Whether it restricts clients or changes their requests or responses.
    pub fn has_rules(&self) -> bool {
        let of_http = |http: &HttpPort| {
            http.rate_limit.is_some() || http.strip_prefix || !http.response_headers.is_empty()
        };
        !self.allow.is_empty() || self.http.as_ref().is_some_and(of_http)
    }

    /// The certificate that is presented on it.
    pub fn tls(&self) -> Option<&PortTls> {
        self.http.as_ref()?.tls.as_ref()
    }

    /// The secret that holds its certificate, if that is somebody's. The managers' own: [`ordered`](Self::ordered).
    pub fn certificate(&self) -> Option<&str> {
        self.tls()?.secret().filter(|secret| *secret != AUTO)
    }

    /// Whether both cannot be served at once: the same published port, unless both speak HTTP the same way and differ in a host or
    /// in the path.
    pub fn clashes(&self, other: &Self) -> bool {
        if self.binding() != other.binding() {
            return false;
        }
        let (Some(one), Some(two)) = (&self.http, &other.http) else { return true };
        let hosts = one.hosts == two.hosts || one.hosts.iter().any(|host| two.hosts.contains(host));
        let differ = match (&one.tls, &two.tls) {
            // As 0.2 judged it: its log entries must still apply in the same way.
            (Some(one), Some(two)) if one.secret.is_empty() && two.secret.is_empty() => one != two,
            // Each host has a certificate of its own.
            (one, two) => one.is_some() != two.is_some(),
        };
        differ || (hosts && one.path == two.path)
    }

    /// Where the same port leads in another declaration; its own target if that has no such port.
    pub fn target_among(&self, others: &[Self]) -> u16 {
        let same = || others.iter().filter(|other| other.clashes(self)).map(|other| other.target);
        same().find(|target| *target == self.target).or_else(|| same().next()).unwrap_or(self.target)
    }

    /// Whether it answers requests that another one on the same port would answer without it: the more particular host goes before,
    /// and of one host the longer path.
    pub fn takes_from(&self, other: &Self) -> bool {
        let (Some(own), Some(theirs)) = (&self.http, &other.http) else { return false };
        let under = |path: &str, parent: &str| is_under(path, parent.trim_end_matches('/'));
        let takes = |host: Option<&str>, from: Option<&str>| match host == from {
            true => own.path != theirs.path && under(&own.path, &theirs.path),
            false => covers(from, host) && (under(&own.path, &theirs.path) || under(&theirs.path, &own.path)),
        };
        let (of_own, of_theirs) = (own.host_patterns(), theirs.host_patterns());
        self.published == other.published
            && of_own.iter().any(|host| of_theirs.iter().any(|from| takes(*host, *from)))
    }

    /// Whether it has port 80 and would answer there for a host that another one names on 443: by
    /// a `*`, a shorter path, or for all hosts. Not where one of `present` goes before it.
    pub fn covers_plain_side_of(&self, other: &Self, present: &[&Self]) -> bool {
        let theirs =
            other.http.as_ref().filter(|_| (self.binding(), other.published) == ((80, Protocol::Tcp), 443));
        let Some(theirs) = theirs else { return false };
        // Plain TCP gets all requests.
        let own = Self { http: Some(self.http.clone().unwrap_or_default()), ..self.clone() };
        theirs.hosts.iter().any(|host| {
            let http = Some(HttpPort { hosts: vec![host.clone()], ..theirs.clone() });
            let plain = Self { http, ..self.clone() };
            let answers = |http: &HttpPort| {
                is_under(&theirs.path, http.path.trim_end_matches('/'))
                    && http.host_patterns().into_iter().any(|pattern| covers(pattern, Some(host.as_str())))
            };
            plain.takes_from(&own)
                && !present.iter().any(|it| it.takes_from(&own) && it.http.as_ref().is_some_and(answers))
        })
    }
}

/// A port of `now` with a target that `earlier` lacked, and one of `earlier` whose target is gone:
/// replicas that were published as `earlier` may not answer on the first.
pub fn changed_target<'a>(
    earlier: &'a [IngressPort],
    now: &'a [IngressPort],
) -> Option<(&'a IngressPort, &'a IngressPort)> {
    let only_in = |one: &'a [IngressPort], other: &[IngressPort]| {
        one.iter().find(|port| other.iter().all(|it| it.target != port.target))
    };
    only_in(now, earlier).zip(only_in(earlier, now))
}

/// Whether requests that come for the second pattern of hosts come for the first one too; `None`: any host.
fn covers(host: Option<&str>, other: Option<&str>) -> bool {
    let Some(host) = host else { return true };
    other.is_some_and(|other| {
        let below = host.strip_prefix('*').and_then(|parent| other.strip_suffix(parent));
        host == other || below.is_some_and(|rest| !rest.is_empty())
    })
}

/// Where every node takes connections to service names; never published.
pub const VIRTUAL_PORT: u16 = 7422;

/// How HTTP requests are treated.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct HttpPort {
    /// Only requests for one of these hosts (without port, lower case; `*.example.org` for its children); empty: any. With
    /// hosts or a path, several services may share one published port.
    pub hosts: Vec<String>,
    /// Only requests whose path lies under this one: `/` or `/ispyb`. The longest match wins.
    pub path: String,
    /// A client stays with its replica for as long as that takes requests, by a cookie of our own.
    pub sticky: bool,
    /// A request that was sent to a replica goes to no other one, whatever its method: for
    /// applications that a single request can bring down.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub no_retry: bool,
    /// A PUT or DELETE that was sent to a replica may go to another one, as a GET does.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub retry_writes: bool,
    /// How long one replica may take until its answer begins; then another one is tried, if the request
    /// allows it. One that hangs is left before. By default only `timeout` counts.
    pub try_timeout: Duration,
    /// How long all tries together may take until an answer begins; then 504. WebSockets and answers
    /// that have begun may go on for as long as they move.
    pub timeout: Duration,
    /// Proxies of the site, by address or network, that requests come through: what they say of the
    /// client's address, scheme and host is passed on. Nobody else is believed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(feature = "schema", schemars(with = "Vec<String>"))]
    pub trusted_proxies: Vec<IpNet>,
    /// A replica that has just become ready gets a small share of the requests, which grows for so long, while another one can answer.
    /// Zero: its whole share at once.
    #[serde(skip_serializing_if = "is_usual_slow_start")]
    pub slow_start: Duration,
    /// Its certificate. `None`: plain HTTP.
    pub tls: Option<PortTls>,
    /// A request that came without TLS gets 308 to the same host and path on this port, with
    /// `https`. One that a trusted proxy received with TLS is passed on. `None`: all are.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub redirect_https: Option<u16>,
    /// What the replicas speak on the target port.
    pub backend: Backend,
    /// One of so many requests is written to the access log of the node that it came to; 0: none, 1: all.
    #[cfg_attr(feature = "schema", schemars(extend("x-unit" = "Share")))]
    pub log: u32,
    /// What is left out of their paths: the segments that are `*` here. With `/` at its beginning a pattern is for the beginning of
    /// a path, else for any part of it.
    pub log_mask: Vec<String>,
    /// Queries are written as well; else only that there was one.
    pub log_query: bool,
    /// A client that sends more requests gets 429.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rate_limit: Option<RateLimit>,
    /// Replicas get the request without `path`, and `path` in `X-Forwarded-Prefix`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub strip_prefix: bool,
    /// Headers of every response, by their names in lower case. Each replaces the replica's; an empty value only removes it.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub response_headers: BTreeMap<String, String>,
}

impl HttpPort {
    /// Its hosts, or `None` for any.
    fn host_patterns(&self) -> Vec<Option<&str>> {
        if self.hosts.is_empty() { vec![None] } else { self.hosts.iter().map(|host| Some(&**host)).collect() }
    }
}

/// What a replica speaks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Backend {
    /// HTTP/1.1.
    #[default]
    Http1,
    /// HTTP/2 without TLS and from the first byte, as gRPC does; many requests share a connection.
    H2c,
}

/// What the access log leaves out of paths unless something else is said: the token of REST services that take it there.
pub const LOG_MASK: &str = "rest/*";

/// The longest time that an answer may be declared to take until it begins.
pub const MAX_ANSWER: Duration = Duration::from_secs(3600);

/// How long a replica's share of the requests grows where nothing else is said.
const SLOW_START: Duration = Duration::from_secs(30);

fn is_usual_slow_start(slow_start: &Duration) -> bool {
    *slow_start == SLOW_START
}

impl Default for HttpPort {
    fn default() -> Self {
        Self {
            hosts: Vec::new(),
            path: "/".to_owned(),
            sticky: false,
            no_retry: false,
            retry_writes: false,
            try_timeout: MAX_ANSWER,
            timeout: Duration::from_secs(60),
            trusted_proxies: Vec::new(),
            slow_start: SLOW_START,
            tls: None,
            redirect_https: None,
            backend: Backend::Http1,
            log: 0,
            log_mask: vec![LOG_MASK.to_owned()],
            log_query: false,
            rate_limit: None,
            strip_prefix: false,
            response_headers: BTreeMap::new(),
        }
    }
}

/// Where a published port's certificate and key come from: a secret of the cluster. Until 0.2 they were files of the ingress nodes; such
/// ports are served as before, and new ones are refused (see [`policy::host`](crate::policy::host)).
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct PortTls {
    /// The name of a secret that holds the certificate chain and its key, PEM, one after the other. Its newest version is served.
    /// `auto`: the managers order a certificate for the port's hosts by ACME, and renew it.
    pub secret: String,
    /// The newest version of that secret, in what nodes are told; 0 in declarations.
    pub version: u64,
    /// Without a secret: the path of the certificate chain on every ingress node.
    pub certificate: String,
    /// Without a secret: the path of the key.
    pub key: String,
}

impl PortTls {
    /// A certificate that is a secret of the cluster.
    pub fn of_secret(name: &str) -> Self {
        Self { secret: name.to_owned(), ..Self::default() }
    }

    /// The secret's name; `None`: files of the nodes.
    pub fn secret(&self) -> Option<&str> {
        (!self.secret.is_empty()).then_some(&*self.secret)
    }

    /// Bytes of its texts.
    pub fn bytes(&self) -> usize {
        self.secret.len() + self.certificate.len() + self.key.len()
    }
}

/// The two paths are part of the stored format and of its hash, even when they are empty.
impl Serialize for PortTls {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let says_files = self.secret.is_empty() || !serializer.is_human_readable();
        let of_secret = !self.secret.is_empty();
        let has_version = self.version > 0;
        let count = usize::from(says_files) * 2 + usize::from(of_secret) + usize::from(has_version);
        let mut fields = serializer.serialize_struct("PortTls", count)?;
        if says_files {
            fields.serialize_field("certificate", &self.certificate)?;
            fields.serialize_field("key", &self.key)?;
        }
        if of_secret {
            fields.serialize_field("secret", &self.secret)?;
        }
        if has_version {
            fields.serialize_field("version", &self.version)?;
        }
        fields.end()
    }
}

/// Another node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerRoute {
    /// Which.
    pub node: NodeId,
    /// Its host name, for people.
    pub name: String,
    /// Where its mesh is dialled, `host:port`; `None`: it only dials out itself.
    #[serde(default)]
    pub mesh: Option<String>,
}

/// A network as one node has it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkRoute {
    /// Which.
    pub network: NetworkId,
    /// Its name.
    pub name: String,
    /// The first address of its /16.
    pub base: Ipv4Addr,
    /// This node's /24 in it, 1 to 250: containers get `base.number.2` and up, the node itself is `base.number.1`.
    pub number: u8,
    /// Its containers reach nothing outside their networks.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub internal: bool,
}

/// The third byte of virtual addresses: `base.255.1` to `base.255.254`.
pub const VIRTUAL: u8 = 255;
/// The highest number of a node's /24.
pub const MAX_NODE_NUMBER: u8 = 250;

impl NetworkRoute {
    /// The node's own address, where its containers find their names.
    pub fn gateway(&self) -> Ipv4Addr {
        self.host(self.number, 1)
    }

    /// Whether an address is of this network.
    pub fn contains(&self, address: Ipv4Addr) -> bool {
        self.base.octets()[..2] == address.octets()[..2]
    }

    /// Whether an address is that of one of this node's containers, or of the node.
    pub fn is_local(&self, address: Ipv4Addr) -> bool {
        self.contains(address) && address.octets()[2] == self.number
    }

    fn host(&self, third: u8, fourth: u8) -> Ipv4Addr {
        let [first, second, ..] = self.base.octets();
        Ipv4Addr::new(first, second, third, fourth)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn port(host: &str, tls: Option<PortTls>) -> IngressPort {
        let http = HttpPort { hosts: vec![host.to_owned()], tls, ..HttpPort::default() };
        IngressPort {
            published: 443,
            target: 8080,
            http: Some(http),
            proxy_protocol: false,
            ..IngressPort::default()
        }
    }

    fn files(name: &str) -> PortTls {
        PortTls { certificate: format!("/{name}.pem"), key: format!("/{name}.key"), ..PortTls::default() }
    }

    #[test]
    fn each_host_of_a_port_has_its_own_certificate_and_all_have_one() {
        let secret = |name| Some(PortTls::of_secret(name));
        assert!(!port("a.example", secret("a")).clashes(&port("b.example", secret("b"))));
        assert!(!port("a.example", secret("a")).clashes(&port("b.example", Some(files("b")))));
        assert!(port("a.example", secret("a")).clashes(&port("a.example", secret("b"))));
        assert!(port("a.example", secret("a")).clashes(&port("b.example", None)));
        // Entries of 0.2 are applied as they were.
        assert!(port("a.example", Some(files("a"))).clashes(&port("b.example", Some(files("b")))));
        assert!(!port("a.example", Some(files("a"))).clashes(&port("b.example", Some(files("a")))));
    }
}
