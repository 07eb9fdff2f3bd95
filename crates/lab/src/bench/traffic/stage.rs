//! Three hosts, two replicas, and what stands between them and the clients.

use std::{
    fmt,
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use mesh::control::{LocalTask, MeshConfig};
use model::{
    id::{NodeId, ServiceId, TaskId},
    traffic::route::{Endpoint, HttpPort, IngressPort, PortTls, RouteTable, ServiceRoute},
};
use tests::{
    binaries::Binaries,
    command::{cached, finish, run},
    debian,
    hosts::{Host, Lab, Plan},
    mesh::{Agent, Authority},
    process::Process,
    wait,
};

use super::pingora;
use crate::usage;

/// The suite of Debian with HAProxy's long-term release and the newest nginx.
const SUITE: &str = "forky";
/// The peers, and loads for all of them.
const PACKAGES: [&str; 4] = ["haproxy", "nginx", "wrk", "nghttp2-client"];
const HAPROXY: &str = "usr/sbin/haproxy";
const NGINX: &str = "usr/sbin/nginx";
/// What each proxy listens on, and the replicas.
const HTTP: u16 = 8_000;
const BULK: u16 = 9_000;
/// What the replicas answer with a page of [`PAGE_BYTES`], in place of 200 bytes.
pub const PAGE: &str = "/page";
const PAGE_BYTES: usize = 64 << 10;
const LIMIT: Duration = Duration::from_secs(20);
/// What a host of servers has: ports enough for as many connections as a round makes.
const SETTINGS: &str = "
    echo '1024 65535' > /proc/sys/net/ipv4/ip_local_port_range
    echo 1 > /proc/sys/net/ipv4/tcp_tw_reuse
    echo 262144 > /proc/sys/net/ipv4/tcp_max_tw_buckets
    echo 8192 > /proc/sys/net/core/somaxconn";

/// How clients reach a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Way {
    /// Nothing is between.
    Direct,
    /// Network address translation.
    Kernel,
    /// Ours, request by request.
    MeshHttp,
    /// The same with TLS 1.3.
    MeshTls,
    /// Ours, connection by connection.
    MeshTcp,
    /// The same, for bulk.
    MeshBulk,
    /// HAProxy, request by request.
    HaproxyHttp,
    /// The same with TLS 1.3.
    HaproxyTls,
    /// HAProxy, connection by connection.
    HaproxyTcp,
    /// The same, for bulk.
    HaproxyBulk,
    /// nginx, request by request.
    Nginx,
    /// The same with TLS 1.3.
    NginxTls,
    /// Pingora, request by request.
    Pingora,
    /// The same with TLS 1.3.
    PingoraTls,
}

impl fmt::Display for Way {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Direct => "direct",
            Self::Kernel => "kernel",
            Self::MeshHttp | Self::MeshTls | Self::MeshTcp | Self::MeshBulk => "mesh",
            Self::HaproxyHttp | Self::HaproxyTls | Self::HaproxyTcp | Self::HaproxyBulk => "HAProxy",
            Self::Nginx | Self::NginxTls => "nginx",
            Self::Pingora | Self::PingoraTls => "Pingora",
        })
    }
}

impl Way {
    fn port(self) -> u16 {
        match self {
            Self::Direct => HTTP,
            Self::Kernel => BULK,
            Self::MeshHttp => 8_001,
            Self::MeshTcp => 8_002,
            Self::MeshBulk => 8_003,
            Self::MeshTls => 8_004,
            Self::HaproxyHttp => 8_011,
            Self::HaproxyTcp => 8_012,
            Self::HaproxyBulk => 8_013,
            Self::HaproxyTls => 8_014,
            Self::Nginx => 8_021,
            Self::NginxTls => 8_024,
            Self::Pingora => 8_031,
            Self::PingoraTls => 8_034,
        }
    }

    /// Of its URLs.
    pub fn scheme(self) -> &'static str {
        let has_tls = matches!(self, Self::MeshTls | Self::HaproxyTls | Self::NginxTls | Self::PingoraTls);
        if has_tls { "https" } else { "http" }
    }
}

/// Hosts and everything on them but the mesh.
pub struct Stage {
    // Order matters: processes end before their hosts go.
    haproxy: Process,
    nginx: Process,
    pingora: Process,
    _replicas: Process,
    lab: Lab,
    /// With the peers' programs.
    root: PathBuf,
    /// The peers' versions: HAProxy's, nginx's.
    versions: [String; 2],
}

/// A running mesh process.
pub struct Mesh {
    process: Process,
    _agent: Agent,
}

impl Stage {
    /// Sets all of it up.
    ///
    /// # Errors
    /// Something does not start.
    pub fn set() -> Result<Self> {
        let name = format!("{SUITE}-{}", PACKAGES.join("-"));
        let root = cached("proxies", &name, |root| debian::unpack(SUITE, &PACKAGES, root))?;
        let versions = [version(&root, HAPROXY)?, version(&root, NGINX)?];
        let pingora = pingora::program().with_context(|| format!("Pingora {}", pingora::RELEASE))?;
        let lab = Lab::with(Plan { hosts: 3, engines: 0, versions: &[] })?;
        for host in lab.hosts() {
            run(host.command("sh").args(["-c", SETTINGS]))?;
        }
        let second = format!("{}/24", replicas(&lab)[1]);
        run(lab.host(2).command("ip").args(["addr", "add", &second, "dev", "eth0"]))?;
        std::fs::write(lab.host(2).disk().join(&PAGE[1..]), "x".repeat(PAGE_BYTES))?;
        let (chain, key) = Authority::found()?.host(1)?;
        std::fs::write(certificate(&lab), chain + &key)?;
        let replicas = start(&lab, 2, (&root, NGINX), "replicas", &replicas_config())?;
        let nginx = start(&lab, 1, (&root, NGINX), "nginx", &nginx_config(&lab))?;
        let haproxy = start(&lab, 1, (&root, HAPROXY), "haproxy", &haproxy_config(&lab))?;
        let pingora = start_pingora(&lab, &pingora)?;
        let stage = Self { haproxy, nginx, pingora, _replicas: replicas, lab, root, versions };
        for way in [Way::Direct, Way::HaproxyHttp, Way::HaproxyTcp, Way::Nginx, Way::Pingora] {
            let answers =
                || stage.clients().get(stage.address(way), "/").is_ok_and(|answer| answer.status == 200);
            let words = || [&stage.haproxy, &stage.nginx, &stage.pingora].map(Process::log_text).join("\n");
            wait::until_true(&format!("{way:?} to answer"), LIMIT, answers).with_context(words)?;
        }
        Ok(stage)
    }

    /// Starts the mesh and waits until it answers. One at a time.
    ///
    /// # Errors
    /// It does not.
    pub fn mesh(&self) -> Result<Mesh> {
        let directory = self.lab.host(1).disk().join("mesh");
        if directory.exists() {
            std::fs::remove_dir_all(&directory)?;
        }
        std::fs::create_dir_all(&directory)?;
        Authority::found()?.enrol(&directory, NodeId(1))?;
        let mut command = self.lab.host(1).command(Binaries::release()?.agent);
        command
            .arg("mesh")
            .arg("--dir")
            .arg(&directory)
            .arg("--resolv-conf")
            .arg(directory.join("resolv.conf"));
        let process = self.lab.host(1).spawn("mesh", command)?;
        let mut agent = Agent::connect(&directory, LIMIT)?;
        let problems = agent.configure(&config(&self.lab))?;
        ensure!(problems.is_empty(), "the mesh: {problems:?}");
        Ok(Mesh { process, _agent: agent })
    }

    /// A command of the peers' suite on a host.
    ///
    /// # Errors
    /// The suite has no such program.
    pub fn program(&self, host: &Host, path: &str) -> Result<Command> {
        command(host, &self.root, path)
    }

    /// What a way is called in the table: a peer's name with its version.
    pub fn name_of(&self, way: Way) -> String {
        let [haproxy, nginx] = &self.versions;
        match way {
            Way::HaproxyHttp | Way::HaproxyTls | Way::HaproxyTcp | Way::HaproxyBulk => {
                format!("{way} {haproxy}")
            }
            Way::Nginx | Way::NginxTls => format!("{way} {nginx}"),
            Way::Pingora | Way::PingoraTls => format!("{way} {}", pingora::RELEASE),
            Way::Direct | Way::Kernel | Way::MeshHttp | Way::MeshTls | Way::MeshTcp | Way::MeshBulk => {
                way.to_string()
            }
        }
    }

    /// Where clients are.
    pub fn clients(&self) -> &Host {
        self.lab.host(0)
    }

    /// Where replicas are.
    pub fn servers(&self) -> &Host {
        self.lab.host(2)
    }

    /// Where bulk comes from.
    pub fn source(&self) -> SocketAddr {
        (self.servers().address(), BULK).into()
    }

    /// Whom clients ask.
    pub fn address(&self, way: Way) -> SocketAddr {
        let host = if way == Way::Direct { 2 } else { 1 };
        (self.lab.host(host).address(), way.port()).into()
    }

    /// Seconds of CPU that the processes of a way have had.
    ///
    /// # Errors
    /// They are gone.
    pub fn cpu(&self, mesh: &Mesh, way: Way) -> Result<f64> {
        let process = match way {
            Way::Direct | Way::Kernel => return Ok(0.0),
            Way::MeshHttp | Way::MeshTls | Way::MeshTcp | Way::MeshBulk => &mesh.process,
            Way::HaproxyHttp | Way::HaproxyTls | Way::HaproxyTcp | Way::HaproxyBulk => &self.haproxy,
            Way::Nginx | Way::NginxTls => &self.nginx,
            Way::Pingora | Way::PingoraTls => &self.pingora,
        };
        let pid = process.pid();
        let children = std::fs::read_to_string(format!("/proc/{pid}/task/{pid}/children"))?;
        let children = children.split_whitespace().filter_map(|child| child.parse().ok());
        [pid].into_iter().chain(children).map(usage::cpu_of).sum()
    }

    /// Forwards by the kernel while `work` runs. It tracks connections then, which would cost the others as well.
    ///
    /// # Errors
    /// The kernel has no nftables, or `work` fails.
    pub fn forwarding<T>(&self, work: impl FnOnce() -> Result<T>) -> Result<T> {
        let rules = format!(
            "table ip bench {{
                chain there {{ type nat hook prerouting priority dstnat; tcp dport {BULK} dnat to {}; }}
                chain back {{ type nat hook postrouting priority srcnat; tcp dport {BULK} masquerade; }}
            }}",
            self.source()
        );
        let nft = |rules: &str| run(self.lab.host(1).command("nft").arg(rules));
        nft(&rules)?;
        let done = work();
        nft("delete table ip bench")?;
        done
    }
}

impl Mesh {
    /// Bytes resident.
    ///
    /// # Errors
    /// It is gone.
    pub fn memory(&self) -> Result<f64> {
        usage::memory_of(self.process.pid())
    }
}

fn replicas(lab: &Lab) -> [Ipv4Addr; 2] {
    let first = lab.host(2).address();
    let [a, b, c, d] = first.octets();
    [first, Ipv4Addr::new(a, b, c, d + 100)]
}

/// The file with the certificate of all proxies, and its key.
fn certificate(lab: &Lab) -> String {
    lab.host(1).disk().join("site.pem").display().to_string()
}

fn command(host: &Host, root: &Path, path: &str) -> Result<Command> {
    let words = debian::program(root, path)?;
    let mut command = host.command(&words[0]);
    // The settings of this machine's OpenSSL may prefer a slower exchange of keys.
    command.args(&words[1..]).env("OPENSSL_CONF", "/dev/null");
    Ok(command)
}

/// `3.2.26` of what a program says of itself.
fn version(root: &Path, path: &str) -> Result<String> {
    let words = debian::program(root, path)?;
    let said = finish(Command::new(&words[0]).args(&words[1..]).arg("-v"))?;
    let said = [said.stdout, said.stderr].concat();
    let said = String::from_utf8_lossy(&said);
    let mut words = said.split(|letter: char| letter.is_whitespace() || "/-".contains(letter));
    let found = words.find(|word| word.starts_with(|first: char| first.is_ascii_digit()));
    Ok(found.with_context(|| format!("{path} says no version: {said}"))?.to_owned())
}

fn start(
    lab: &Lab,
    host: usize,
    (root, program): (&Path, &str),
    name: &str,
    config: &str,
) -> Result<Process> {
    let host = lab.host(host);
    let path: PathBuf = host.disk().join(format!("{name}.conf"));
    std::fs::write(&path, config).with_context(|| path.display().to_string())?;
    let mut command = command(host, root, program)?;
    match program {
        NGINX => command.arg("-p").arg(host.disk()).arg("-e").arg("/dev/stderr").arg("-c").arg(&path),
        _ => command.arg("-db").arg("-f").arg(&path),
    };
    host.spawn(name, command)
}

fn start_pingora(lab: &Lab, program: &Path) -> Result<Process> {
    let mut command = lab.host(1).command(program);
    command.args([Way::Pingora, Way::PingoraTls].map(|way| way.port().to_string())).arg(certificate(lab));
    command.args(replicas(lab).map(|address| format!("{address}:{HTTP}")));
    lab.host(1).spawn("pingora", command)
}

const NGINX_HEAD: &str = "
user root;
daemon off;
pid nginx-NAME.pid;
error_log stderr error;
worker_rlimit_nofile 20000;
events { worker_connections 8192; }
";
/// Where it keeps bodies: below its directory, since the package's own places are not there.
const NGINX_PLACES: &str = "
    client_body_temp_path body;
    proxy_temp_path proxy;
    fastcgi_temp_path fastcgi;
    uwsgi_temp_path uwsgi;
    scgi_temp_path scgi;
";

fn replicas_config() -> String {
    let body = "x".repeat(200);
    format!(
        "{}worker_processes 1;
http {{{NGINX_PLACES}
    access_log off;
    keepalive_requests 100000000;
    keepalive_timeout 600s;
    server {{
        listen {HTTP} backlog=8192;
        location / {{ return 200 '{body}'; }}
        location {PAGE} {{ root .; sendfile on; open_file_cache max=1; }}
    }}
}}",
        NGINX_HEAD.replace("NAME", "replicas")
    )
}

fn nginx_config(lab: &Lab) -> String {
    let servers = replicas(lab).map(|address| format!("server {address}:{HTTP};")).join(" ");
    format!(
        "{}worker_processes 2;
http {{{NGINX_PLACES}
    access_log off;
    keepalive_requests 100000000;
    keepalive_timeout 600s;
    upstream replicas {{ least_conn; {servers} keepalive 128; keepalive_requests 100000000; }}
    server {{
        listen {} backlog=8192;
        listen {} backlog=8192 ssl;
        http2 on;
        ssl_protocols TLSv1.3;
        ssl_ecdh_curve X25519;
        ssl_certificate {certificate};
        ssl_certificate_key {certificate};
        # Bodies stay in memory, as with the others.
        client_body_buffer_size 128k;
        proxy_buffer_size 64k;
        proxy_buffers 4 64k;
        location / {{
            proxy_pass http://replicas;
            proxy_http_version 1.1;
            proxy_set_header Connection '';
            proxy_set_header Host $http_host;
            proxy_set_header X-Forwarded-For $remote_addr;
            proxy_set_header X-Forwarded-Proto $scheme;
            proxy_set_header X-Forwarded-Host $http_host;
        }}
    }}
}}",
        NGINX_HEAD.replace("NAME", "proxy"),
        Way::Nginx.port(),
        Way::NginxTls.port(),
        certificate = certificate(lab),
    )
}

fn haproxy_config(lab: &Lab) -> String {
    let servers = |port: u16| {
        let [first, second] = replicas(lab);
        format!("    server one {first}:{port}\n    server two {second}:{port}\n")
    };
    format!(
        "global
    nbthread 2
    maxconn 4000
defaults
    timeout connect 1s
    timeout client 600s
    timeout server 600s
    balance leastconn
listen http
    mode http
    bind :{} backlog 8192
    bind :{} backlog 8192 ssl crt {} ssl-min-ver TLSv1.3 curves X25519 alpn h2,http/1.1
    option forwardfor
    http-request set-header X-Forwarded-Proto http
    http-request set-header X-Forwarded-Host %[req.hdr(host)]
    http-reuse always
{}listen tcp
    mode tcp
    bind :{} backlog 8192
{}listen bulk
    mode tcp
    bind :{}
    option splice-auto
{}",
        Way::HaproxyHttp.port(),
        Way::HaproxyTls.port(),
        certificate(lab),
        servers(HTTP),
        Way::HaproxyTcp.port(),
        servers(HTTP),
        Way::HaproxyBulk.port(),
        format_args!("    server one {}:{BULK}\n", replicas(lab)[0]),
    )
}

/// One service for requests with both replicas, and one for bulk with the first.
fn config(lab: &Lab) -> MeshConfig {
    let port = |way: Way, target, http| IngressPort {
        published: way.port(),
        target,
        http,
        proxy_protocol: false,
        ..IngressPort::default()
    };
    let service = |id: u64, tasks: &[u64], ports| ServiceRoute {
        service: ServiceId(id),
        name: format!("bench{id}"),
        addresses: Vec::new(),
        ports,
        endpoints: tasks
            .iter()
            .map(|task| Endpoint {
                is_unheard: false,
                attempt: 1,
                listening: None,
                task: TaskId(*task),
                node: NodeId(1),
                addresses: Vec::new(),
                targets: Vec::new(),
                hostname: String::new(),
                ..Endpoint::default()
            })
            .collect(),
        ..ServiceRoute::default()
    };
    let tls = PortTls { certificate: certificate(lab), key: certificate(lab), ..PortTls::default() };
    let requests = vec![
        port(Way::MeshHttp, HTTP, Some(HttpPort::default())),
        port(Way::MeshTls, HTTP, Some(HttpPort { tls: Some(tls), ..HttpPort::default() })),
        port(Way::MeshTcp, HTTP, None),
    ];
    let services =
        vec![service(1, &[1, 2], requests), service(2, &[3], vec![port(Way::MeshBulk, BULK, None)])];
    let [first, second] = replicas(lab);
    let local = |(task, address)| LocalTask {
        task: TaskId(task),
        service: ServiceId::default(),
        address,
        attempt: 1,
        unready: false,
    };
    MeshConfig {
        table: RouteTable { ingress: true, services, ..RouteTable::default() },
        locals: [(1, first), (2, second), (3, first)].map(local).into(),
        ..MeshConfig::default()
    }
}
