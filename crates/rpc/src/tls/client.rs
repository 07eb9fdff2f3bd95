//! The dialling side: settings, one connection, and a gRPC channel that dials again by itself.

use std::{
    collections::BTreeMap,
    fmt, io,
    net::SocketAddr,
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
    task::{Context, Poll},
    time::Duration,
};

use arc_swap::ArcSwap;
use hyper_util::rt::TokioIo;
use model::access::identity::MANAGER_SERVER_NAME;
use rustls::{
    ClientConfig, ConfigBuilder, WantsVerifier,
    client::{Resumption, WebPkiServerVerifier},
    sign::CertifiedKey,
};
use rustls_pki_types::{CertificateDer, ServerName};
use socket2::SockRef;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
    task::JoinSet,
    time::timeout,
};
use tokio_rustls::{TlsConnector, client::TlsStream};
use tonic::transport::{Channel, Endpoint};

use super::{
    ALPN, CertReloader, TlsError, late_clock::verify_despite_late_clock, names::Names, pinned::pinned,
    provider, roots_of, tune, verifier::verifier,
};

/// For the address, TCP and TLS together. Two lost SYNs (1 s and 2 s) are survived; a machine that is gone is given up
/// soon enough for the next manager to be tried.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);
/// How long one address of a name is tried alone.
const NEXT_ADDRESS: Duration = Duration::from_millis(250);

/// Between two pings, from either end.
pub const PING_INTERVAL: Duration = Duration::from_secs(5);
/// A peer that answers no ping for this long is dead: its streams end. A client dials another manager, and whoever reads the logs of a
/// silent node through a manager is told.
pub const PING_TIMEOUT: Duration = Duration::from_secs(5);

/// Of HTTP/2, in bytes. Each stream that nobody reads keeps 2 MiB of it, as a watch does that a
/// manager hands on for a stalled client: with hyper's 5 MiB, three would hold up all other calls.
const CONNECTION_WINDOW: u32 = 1 << 30;

/// Where managers listen unless told otherwise.
pub const MANAGER_PORT: u16 = 7420;

/// A manager's address with that port where none is written.
pub fn with_port(address: &str) -> String {
    if address.parse::<std::net::Ipv6Addr>().is_ok() {
        return format!("[{address}]:{MANAGER_PORT}");
    }
    let has_port = address.rsplit_once(':').is_some_and(|(host, port)| {
        port.parse::<u16>().is_ok() && (!host.contains(':') || host.ends_with(']'))
    });
    if has_port { address.to_owned() } else { format!("{address}:{MANAGER_PORT}") }
}

/// How a client dials. Cheap to clone; clones trust alike.
#[derive(Clone)]
pub struct ClientTls {
    config: Arc<ArcSwap<ClientConfig>>,
    /// What is presented; nothing for a client without a certificate.
    credentials: CertReloader,
    accepts_early: bool,
    names: Names,
    /// Of the newest connection to each address.
    refusals: Arc<Mutex<BTreeMap<String, Verdict>>>,
}

/// Why a server refused a connection, once that is known.
type Verdict = Arc<OnceLock<TlsError>>;

impl ClientTls {
    /// Presents the reloader's certificate and accepts the managers of the authority's cluster.
    ///
    /// # Errors
    /// The authority's certificate is unusable.
    pub fn mutual(ca_pem: &str, credentials: CertReloader) -> Result<Self, TlsError> {
        Self::of_bundle(ca_pem, credentials, false)
    }

    /// The same for a node, whose clock may be behind: a manager's certificate may begin in its future.
    /// With an empty reloader it presents nothing.
    ///
    /// # Errors
    /// The authority's certificate is unusable.
    pub fn of_node(ca_pem: &str, credentials: CertReloader) -> Result<Self, TlsError> {
        Self::of_bundle(ca_pem, credentials, true)
    }

    /// Trusts this bundle from the next handshake on, and presents the reloader's certificate; for a client that was made with
    /// [`mutual`](Self::mutual) or [`of_node`](Self::of_node). Open connections are not touched.
    ///
    /// # Errors
    /// The bundle is unusable; the old one stays.
    pub fn trust(&self, ca_pem: &str) -> Result<(), TlsError> {
        self.config.store(Arc::new(config_of(ca_pem, &self.credentials, self.accepts_early)?));
        Ok(())
    }

    /// Presents no certificate and accepts the managers of the authority's cluster.
    ///
    /// # Errors
    /// The authority's certificate is unusable.
    pub fn anonymous(ca_pem: &str) -> Result<Self, TlsError> {
        Self::mutual(ca_pem, CertReloader::default())
    }

    /// For the Join call: presents no certificate and accepts the managers of the cluster whose authority's
    /// certificate has this SHA-256 fingerprint.
    ///
    /// # Errors
    /// The crypto library lacks TLS 1.3: stop.
    pub fn pinned(fingerprint: [u8; 32]) -> Result<Self, TlsError> {
        let verifier = pinned(fingerprint);
        let config = builder()?.dangerous().with_custom_certificate_verifier(verifier).with_no_client_auth();
        Ok(Self::new(finished(config), CertReloader::default()))
    }

    /// Dials `address` (`host:port`) and shakes hands.
    ///
    /// A server judges the client's certificate after the client is done with its handshake; its refusal arrives with
    /// the first read.
    ///
    /// # Errors
    /// Retry on [`TlsError::Unreachable`], [`TlsError::TimedOut`] and [`TlsError::Closed`]; the others need a person.
    pub async fn connect(&self, address: &str) -> Result<ClientStream, TlsError> {
        let dialled = timeout(CONNECT_TIMEOUT, self.dial(address)).await;
        dialled.map_err(|_elapsed| TlsError::TimedOut { limit: CONNECT_TIMEOUT })?
    }

    /// Asks a name server for the name in `address` (`host:port`), so that it can be dialled later while none answers. Returns at once;
    /// to be called within a runtime.
    pub fn learn(&self, address: &str) {
        self.names.learn(address);
    }

    /// Why the server at `address` refused the newest connection, if it did.
    ///
    /// A refusal that ends a connection before a call is on it does not reach that call: HTTP/2
    /// only says that the connection is closed.
    pub fn refusal_by(&self, address: &str) -> Option<TlsError> {
        self.refusals().get(address)?.get().cloned()
    }

    fn refusals(&self) -> MutexGuard<'_, BTreeMap<String, Verdict>> {
        self.refusals.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn dial(&self, address: &str) -> Result<ClientStream, TlsError> {
        let refusal = Verdict::default();
        self.refusals().insert(address.to_owned(), refusal.clone());
        let unreachable =
            |error| TlsError::Unreachable { address: address.to_owned(), source: Arc::new(error) };
        let addresses = self.names.find(address).await.map_err(unreachable)?;
        let socket = connect_to_any(&addresses).await.map_err(unreachable)?;
        tune(&socket).map_err(unreachable)?;
        let name = ServerName::try_from(MANAGER_SERVER_NAME).expect("the managers' name is a DNS name");
        let presented = self.credentials.current();
        let stream = TlsConnector::from(self.config.load_full()).connect(name, socket).await;
        let stream = stream.map_err(|error| TlsError::of_io(&error))?;
        Ok(ClientStream { stream, presented, refusal })
    }

    fn of_bundle(ca_pem: &str, credentials: CertReloader, accepts_early: bool) -> Result<Self, TlsError> {
        let config = config_of(ca_pem, &credentials, accepts_early)?;
        Ok(Self { accepts_early, ..Self::new(config, credentials) })
    }

    fn new(config: ClientConfig, credentials: CertReloader) -> Self {
        let config = Arc::new(ArcSwap::from_pointee(config));
        Self { config, credentials, accepts_early: false, names: Names::default(), refusals: Arc::default() }
    }
}

/// A name may stand for several servers, of which the first is silent: the next address is tried
/// beside it after a moment (RFC 8305, section 5).
///
/// # Errors
/// That of the last one to fail, when all have.
pub async fn connect_to_any(addresses: &[SocketAddr]) -> io::Result<TcpStream> {
    if let [only] = addresses {
        return TcpStream::connect(only).await;
    }
    let (mut rest, mut tries) = (addresses.iter().copied(), JoinSet::new());
    let mut last = io::Error::other("the name has no address");
    loop {
        if let Some(address) = rest.next() {
            tries.spawn(TcpStream::connect(address));
        }
        match timeout(NEXT_ADDRESS, tries.join_next()).await {
            Ok(Some(Ok(Ok(socket)))) => return Ok(socket),
            Ok(Some(Ok(Err(error)))) => last = error,
            Ok(None) => return Err(last),
            Ok(Some(Err(_))) | Err(_) => {}
        }
    }
}

fn config_of(
    ca_pem: &str,
    credentials: &CertReloader,
    accepts_early: bool,
) -> Result<ClientConfig, TlsError> {
    let resolver = Arc::new(credentials.clone());
    let managers = WebPkiServerVerifier::builder_with_provider(roots_of(ca_pem)?, provider())
        .build()
        .map_err(|error| TlsError::Credentials { reason: error.to_string() })?;
    let managers = verifier(move |chain, now| match accepts_early {
        true => verify_despite_late_clock(now, |now| chain.verify(&*managers, now)),
        false => chain.verify(&*managers, now),
    });
    let config = builder()?.dangerous().with_custom_certificate_verifier(managers);
    Ok(finished(config.with_client_cert_resolver(resolver)))
}

fn finished(mut config: ClientConfig) -> ClientConfig {
    // A resumed session would present the identity of the certificate before the last swap.
    config.resumption = Resumption::disabled();
    config.alpn_protocols = vec![ALPN.to_vec()];
    config
}

impl fmt::Debug for ClientTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClientTls")
    }
}

/// A gRPC channel to `address` (`host:port`).
///
/// It dials at the first call and again after a failure, without any pause of its own: the caller paces its retries.
/// [`TlsError::in_chain`] on a failed call's status tells why the connection could not be made.
pub fn channel(address: &str, tls: ClientTls) -> Channel {
    let address: Arc<str> = address.into();
    let connector = tower::service_fn(move |_authority: http::Uri| {
        let (tls, address) = (tls.clone(), address.clone());
        async move { tls.connect(&address).await.map(TokioIo::new) }
    });
    // The name that is verified, in place of the address that is dialled: requests carry it as their authority.
    Endpoint::from_shared(format!("https://{MANAGER_SERVER_NAME}"))
        .expect("the managers' name makes a URL")
        .http2_keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_TIMEOUT)
        .keep_alive_while_idle(true)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .connect_with_connector_lazy(connector)
}

/// A dialled connection.
#[derive(Debug)]
pub struct ClientStream {
    stream: TlsStream<TcpStream>,
    presented: Option<Arc<CertifiedKey>>,
    refusal: Verdict,
}

impl ClientStream {
    /// What the server presented: its own certificate, then its authority's.
    pub fn server_certificates(&self) -> &[CertificateDer<'static>] {
        self.stream.get_ref().1.peer_certificates().unwrap_or_default()
    }

    /// Puts a server's late refusal into our words, because HTTP/2 keeps nothing else of it.
    ///
    /// The server hangs up after its alert. If we have written meanwhile, the next write fails
    /// before the alert is read; it still lies in the socket.
    fn explain(&mut self, error: io::Error) -> io::Error {
        let (socket, tls) = self.stream.get_mut();
        // Not through the runtime, which may not know yet that there is something to read.
        let _ = tls.read_tls(&mut &*SockRef::from(&*socket));
        let alert = tls.process_new_packets().err();
        let why = alert.as_ref().map_or_else(|| TlsError::of_io(&error), TlsError::from);
        match why.with_clock_of(self.presented.as_deref()) {
            refused @ TlsError::Refused(_) => {
                io::Error::new(error.kind(), self.refusal.get_or_init(|| refused).clone())
            }
            _ => error,
        }
    }
}

impl AsyncRead for ClientStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buf).map_err(|error| self.explain(error))
    }
}

impl AsyncWrite for ClientStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf).map_err(|error| self.explain(error))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx).map_err(|error| self.explain(error))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

pub(super) fn builder() -> Result<ConfigBuilder<ClientConfig, WantsVerifier>, TlsError> {
    ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(|error| TlsError::Credentials { reason: error.to_string() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_silent_address_of_a_name_hides_no_other() {
        // A listener whose queue is full answers no further connection.
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let full = socket.listen(0).unwrap();
        let silent = full.local_addr().unwrap();
        let _queued = TcpStream::connect(silent).await.unwrap();
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let open = listener.local_addr().unwrap();
        let connected = timeout(Duration::from_secs(60), connect_to_any(&[silent, open])).await.unwrap();
        assert_eq!(connected.unwrap().peer_addr().unwrap(), open);
        assert!(connect_to_any(&[]).await.is_err());
    }

    #[test]
    fn a_host_without_a_port_gets_the_default_one() {
        assert_eq!(with_port("m1.example"), "m1.example:7420");
        assert_eq!(with_port("m1.example:99"), "m1.example:99");
        assert_eq!(with_port("[::1]:99"), "[::1]:99");
        assert_eq!(with_port("[::1]"), "[::1]:7420");
        assert_eq!(with_port("fd00::1"), "[fd00::1]:7420");
    }
}
