//! Certificates of published ports: read from files, and again when these change. The files lie in memory, where the agent keeps what is a
//! secret of the cluster; or, as 0.2 declared it, where an admin has put them.
//!
//! A file that cannot be read is a problem in words, and what was read before goes on. No port presents an identity of the cluster: whoever
//! connects there would take it for a manager or a node. A handshake picks the certificate by the
//! host that the client names, as requests are routed; without one of that name, the port's first.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt, fs, io,
    path::Path,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use anyhow::{Context, Result};
use mesh::{
    Table, http as rules,
    table::{HttpRoutes, Port},
};
use model::{
    message,
    status::Message,
    traffic::{acme, route::PortTls},
};
use pki::CaCertificate;
use rustls::{
    NamedGroup, ServerConfig,
    client::verify_server_name,
    server::{ClientHello, ParsedCertificate, ResolvesServerCert},
    sign::CertifiedKey,
};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem::PemObject};
use time::OffsetDateTime;
use tokio::net::TcpStream;
use tokio_rustls::{LazyConfigAcceptor, server::TlsStream};

use crate::{directory::is_of_identity, mesh::proxy::ProxyState};

/// So long before its end a certificate is told: longer than a weekend.
const SOON: Duration = Duration::from_secs(7 * 24 * 3600);
pub(super) const HTTP2: &[u8] = b"h2";
const HTTP1: &[u8] = b"http/1.1";
/// Some clients offer only this, and a handshake without a common protocol fails.
const HTTP1_0: &[u8] = b"http/1.0";

/// All certificates that some port uses.
#[derive(Debug, Default)]
pub struct Certificates(Mutex<Known>);

#[derive(Debug, Default)]
struct Known {
    loaded: BTreeMap<PortTls, Loaded>,
    /// By port and hosts, what was presented last: routes name a certificate before it has come.
    presented: BTreeMap<(u16, Vec<String>), Arc<CertifiedKey>>,
}

#[derive(Debug, Default)]
struct Loaded {
    /// When the files were written that were read last.
    written: Option<[SystemTime; 2]>,
    certified: Option<Arc<CertifiedKey>>,
    problem: Option<Message>,
}

impl Certificates {
    /// Reads what is new or has changed; says what cannot be used. `authority`: the [`bundle`](model::cluster::Authority::bundle) of the
    /// cluster's authority, whose certificates are identities.
    pub fn reconcile(&self, table: &Table, authority: &str) -> Vec<Message> {
        let Known { loaded: known, presented } = &mut *self.lock();
        let ports = table.ports.iter().filter_map(|(number, port)| match port {
            Port::Http(routes) => {
                Some(routes.certificates.iter().map(|(hosts, files)| (*number, hosts, files)))
            }
            Port::Tcp(_) => None,
        });
        let used: Vec<_> = ports.flatten().collect();
        // Each once: many routes may share one, and handshakes wait while this is done.
        let distinct: BTreeSet<&PortTls> = used.iter().map(|(.., files)| *files).collect();
        known.retain(|held, _| distinct.contains(held));
        let mut wrong: BTreeMap<&PortTls, Option<Message>> = BTreeMap::new();
        for files in distinct {
            let loaded = known.entry(files.clone()).or_default();
            loaded.refresh(files, authority);
            wrong.insert(files, loaded.problem.clone().or_else(|| loaded.ending(files, SystemTime::now())));
        }
        let (mut problems, before) = (Vec::new(), std::mem::take(presented));
        for (port, hosts, files) in used {
            let loaded = &known[files];
            let place = (port, hosts.clone());
            let meanwhile =
                || before.get(&place).filter(|_| !Path::new(&files.certificate).exists()).cloned();
            presented.extend(loaded.certified.clone().or_else(meanwhile).map(|it| (place, it)));
            problems.extend(wrong[files].clone().or_else(|| loaded.misnamed(files, hosts)));
        }
        problems
    }

    fn find(&self, port: u16, routes: &HttpRoutes, name: Option<&str>) -> Option<Arc<CertifiedKey>> {
        let known = self.lock();
        let certified = |hosts: &Vec<String>, files: &PortTls| {
            let own = known.loaded.get(files).and_then(|loaded| loaded.certified.as_ref());
            own.or_else(|| known.presented.get(&(port, hosts.clone()))).cloned()
        };
        // Who comes by an address names no host, and is for the route that has none.
        let name = name.unwrap_or_default();
        let ranked = routes
            .certificates
            .iter()
            .filter_map(|(hosts, files)| Some((rules::host_match(name, hosts)?, certified(hosts, files)?)));
        // Routes of one host may name several certificates, and one may be for another host.
        let best = ranked.max_by(|(rank, one), (other_rank, other)| {
            rank.cmp(other_rank).then_with(|| is_for(one, name).cmp(&is_for(other, name)))
        });
        let named = best.map(|(_, certified)| certified);
        named.or_else(|| routes.certificates.iter().find_map(|(hosts, files)| certified(hosts, files)))
    }

    fn lock(&self) -> MutexGuard<'_, Known> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Loaded {
    /// What is to be said of a certificate that has ended, or will soon: nobody renews it here.
    fn ending(&self, files: &PortTls, now: SystemTime) -> Option<Message> {
        if files.secret().is_some_and(acme::is_own) {
            // The managers renew it, and say so themselves when they cannot.
            return None;
        }
        let ends = pki::validity(self.certified.as_ref()?.end_entity_cert().ok()?).ok()?.not_after;
        let ends = UNIX_EPOCH + Duration::from_micros(ends.0);
        let (which, date) = (files.secret().unwrap_or(&files.certificate), OffsetDateTime::from(ends).date());
        match ends.duration_since(now) {
            Err(_) => Some(message!(CertificateExpired { certificate: which, date })),
            Ok(left) if left < SOON => Some(message!(CertificateExpiring { certificate: which, date })),
            Ok(_) => None,
        }
    }

    /// What is to be said of a certificate that is not for one of the hosts of its route.
    fn misnamed(&self, files: &PortTls, hosts: &[String]) -> Option<Message> {
        // The managers order a new one when a host is added.
        let certified = self.certified.as_ref().filter(|_| !files.secret().is_some_and(acme::is_own))?;
        // Which of the names below `*.example` are asked for, nobody knows here.
        let host = hosts.iter().find(|host| is_for(certified, host) == Some(false))?;
        let which = files.secret().unwrap_or(&files.certificate);
        Some(message!(CertificateWrongHost { certificate: which, host }))
    }

    fn refresh(&mut self, files: &PortTls, authority: &str) {
        let written = |path: &str| fs::metadata(path).and_then(|about| about.modified()).ok();
        let written = written(&files.certificate).zip(written(&files.key)).map(<[_; 2]>::from);
        if written.is_some() && written == self.written {
            return;
        }
        match load(files, authority) {
            Ok(certified) => *self = Self { written, certified: Some(Arc::new(certified)), problem: None },
            Err(error) => {
                let problem = message!(CertificateUnusable {
                    certificate: files.secret().unwrap_or_default(),
                    detail: format!("{error:#}")
                });
                // One that the managers have ordered is not there yet.
                let is_ordered = written.is_none() && files.secret().is_some_and(acme::is_own);
                (self.written, self.problem) = (None, (!is_ordered).then_some(problem));
            }
        }
    }
}

/// Whether a certificate names a host; `None`: one of them cannot be read.
fn is_for(certified: &CertifiedKey, host: &str) -> Option<bool> {
    let parsed = ParsedCertificate::try_from(certified.end_entity_cert().ok()?).ok()?;
    Some(verify_server_name(&parsed, &ServerName::try_from(host).ok()?).is_ok())
}

fn load(files: &PortTls, authority: &str) -> Result<CertifiedKey> {
    for path in [&files.certificate, &files.key] {
        let real = fs::canonicalize(path).with_context(|| path.clone())?;
        anyhow::ensure!(!is_of_identity(&real), "{path} is a part of an identity, which no port presents");
    }
    let chain: Vec<CertificateDer<'static>> = CertificateDer::pem_file_iter(&files.certificate)
        .and_then(Iterator::collect)
        .with_context(|| files.certificate.clone())?;
    anyhow::ensure!(!chain.is_empty(), "{} has no certificate", files.certificate);
    for authority in CaCertificate::all_from_pem(authority)? {
        let name = &files.certificate;
        anyhow::ensure!(
            !authority.issued(&chain[0]),
            "{name} is an identity of the cluster, which no port presents"
        );
    }
    let key = PrivateKeyDer::from_pem_file(&files.key).with_context(|| files.key.clone())?;
    let signer = https::provider().key_provider.load_private_key(key).with_context(|| files.key.clone())?;
    let certified = CertifiedKey::new(chain, signer);
    certified.keys_match().with_context(|| format!("{} and {}", files.certificate, files.key))?;
    Ok(certified)
}

/// Shakes hands on one port, by the table of the moment.
#[derive(Clone)]
pub struct Acceptor {
    /// Without P-384. A server of rustls that has it insists on it, at the price of a round trip
    /// and of four times the CPU time (`tests/upstream/rustls-server-insists-on-p384.sh`).
    usual: Arc<ServerConfig>,
    /// For a client that knows no other way to exchange keys.
    with_p384: Arc<ServerConfig>,
}

impl Acceptor {
    /// # Errors
    /// None with the algorithms that are compiled in.
    pub fn new(proxy: &Arc<ProxyState>, certificates: Arc<Certificates>, port: u16) -> Result<Self> {
        let resolver = Arc::new(OfPort { proxy: proxy.clone(), certificates, port });
        let config = |provider| {
            let mut config = ServerConfig::builder_with_provider(provider)
                // Clients are not ours, and some know only TLS 1.2, such as an early Java 8.
                .with_safe_default_protocol_versions()?
                .with_no_client_auth()
                .with_cert_resolver(resolver.clone());
            config.alpn_protocols = vec![HTTP2.to_vec(), HTTP1.to_vec(), HTTP1_0.to_vec()];
            anyhow::Ok(Arc::new(config))
        };
        Ok(Self { usual: config(rpc::tls::provider())?, with_p384: config(https::provider())? })
    }

    /// # Errors
    /// The handshake fails.
    pub async fn accept(self, socket: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        let begun = LazyConfigAcceptor::new(Default::default(), socket).await?;
        let is_usual = |offered: &[NamedGroup]| {
            self.usual.crypto_provider().kx_groups.iter().any(|own| offered.contains(&own.name()))
        };
        let is_usual = begun.client_hello().named_groups().is_none_or(is_usual);
        begun.into_stream(if is_usual { self.usual } else { self.with_p384 }).await
    }
}

struct OfPort {
    proxy: Arc<ProxyState>,
    certificates: Arc<Certificates>,
    port: u16,
}

impl ResolvesServerCert for OfPort {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        match self.proxy.table.load().ports.get(&self.port)? {
            Port::Http(routes) => self.certificates.find(self.port, routes, hello.server_name()),
            Port::Tcp(_) => None,
        }
    }
}

impl fmt::Debug for OfPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OfPort").field("port", &self.port).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_of_many_routes_is_looked_at_once() {
        let bytes_read = || {
            let counts = fs::read_to_string("/proc/thread-self/io").unwrap();
            counts.lines().find_map(|line| line.strip_prefix("rchar: ")).unwrap().parse::<u64>().unwrap()
        };
        // One that cannot be used is read at each look, so its bytes count the looks.
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, "no pem\n".repeat(1_000)).unwrap();
        let path = file.path().to_string_lossy().into_owned();
        let files = PortTls { certificate: path.clone(), key: path, ..PortTls::default() };
        let certificates = (0..100).map(|nth| (vec![format!("{nth}.example")], files.clone())).collect();
        let mut table = Table::default();
        table.ports.insert(443, Port::Http(HttpRoutes { routes: Vec::new(), certificates }));
        let before = bytes_read();
        let problems = Certificates::default().reconcile(&table, "");
        assert_eq!((bytes_read() - before) / 7_000, 1);
        assert!(problems[0].as_str().contains("has no certificate"), "{}", problems[0]);
    }
}
