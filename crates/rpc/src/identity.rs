//! Who is at the other end of a connection, as the handshake proved it.
//!
//! A [`Peer`] travels in the extensions of every request that arrives over [`crate::tls::Incoming`]. The certificate
//! is optional, because a machine that joins has none yet; every service but Join must refuse
//! [`Identity::Anonymous`]. Whether the identity is still welcome (removed nodes, revoked serials) is the caller's
//! question, asked for every message, because a connection outlives such decisions.

use std::{
    fmt,
    net::{Ipv4Addr, SocketAddr},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use model::{
    access::identity::{CertName, Identity},
    time::WallTime,
};
use rustls_pki_types::CertificateDer;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Status};
use x509_parser::{certificate::X509Certificate, extensions::GeneralName, prelude::FromDer};

use crate::tls::error::TlsError;

const SCHEME: &str = "orch://";

/// The other end of one connection. Cheap to clone.
#[derive(Clone)]
pub struct Peer(Arc<Connection>);

struct Connection {
    address: SocketAddr,
    certificate: Option<PeerCertificate>,
    /// Whom the kernel vouches for, on a local socket, or for whom the certificate's holder speaks.
    speaks_for: Option<Identity>,
    cut: CancellationToken,
    welcome: Arc<AtomicBool>,
}

/// A client certificate that the cluster's authority signed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerCertificate {
    /// Whom it speaks for.
    pub name: CertName,
    /// The number under which it was issued, for revocation.
    pub serial: u64,
    /// Its last second.
    pub not_after: WallTime,
    /// All of it, for example to renew by proof of the same key.
    pub der: CertificateDer<'static>,
}

impl Peer {
    /// The peer of a request.
    ///
    /// # Errors
    /// The server was not started on [`crate::tls::Incoming`]: a fault in the daemon, so the request is refused.
    pub fn of<T>(request: &Request<T>) -> Result<&Self, Status> {
        let peer = request.extensions().get::<Self>();
        peer.ok_or_else(|| Status::internal("the connection carries no peer identity"))
    }

    /// Where the connection comes from; port 0 of the loopback address for a local socket.
    pub fn address(&self) -> SocketAddr {
        self.0.address
    }

    /// The verified client certificate, where one was presented.
    pub fn certificate(&self) -> Option<&PeerCertificate> {
        self.0.certificate.as_ref()
    }

    /// Who is asking.
    pub fn identity(&self) -> Identity {
        let certified = || self.certificate().map(|certificate| certificate.name.identity.clone());
        self.0.speaks_for.clone().or_else(certified).unwrap_or(Identity::Anonymous)
    }

    /// Notes that something that was asked here was allowed. A connection without a certificate of which that is not so is cut
    /// before long: see [`crate::tls::Incoming`].
    pub fn welcome(&self) {
        self.0.welcome.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_welcome(&self) -> bool {
        self.0.welcome.load(Ordering::Relaxed)
    }

    /// Cuts the connection with everything that runs on it. Idempotent.
    pub fn disconnect(&self) {
        self.0.cut.cancel();
    }

    /// It ends when `cut` is cancelled.
    pub(crate) fn new(
        address: SocketAddr,
        certificate: Option<PeerCertificate>,
        cut: CancellationToken,
    ) -> Self {
        let welcome = Arc::new(AtomicBool::new(certificate.is_some()));
        Self(Arc::new(Connection { address, certificate, speaks_for: None, cut, welcome }))
    }

    /// Somebody at the other end of the same connection who proved a certificate in a request, as
    /// browsers do that have none for the handshake. Whoever calls this has verified it.
    #[must_use]
    pub fn with_certificate(&self, certificate: PeerCertificate) -> Self {
        let Connection { address, cut, welcome, .. } = &*self.0;
        let (cut, welcome) = (cut.clone(), welcome.clone());
        Self(Arc::new(Connection {
            address: *address,
            certificate: Some(certificate),
            speaks_for: None,
            cut,
            welcome,
        }))
    }

    /// Somebody for whom the other end speaks, as a node does for its containers. Whoever judges a request of theirs has to find
    /// out whether it may.
    #[must_use]
    pub fn speaking_for(&self, identity: Identity) -> Self {
        let Connection { address, certificate, cut, welcome, .. } = &*self.0;
        let (certificate, cut, welcome) = (certificate.clone(), cut.clone(), welcome.clone());
        Self(Arc::new(Connection {
            address: *address,
            certificate,
            speaks_for: Some(identity),
            cut,
            welcome,
        }))
    }

    /// Somebody on this machine whom the kernel, or the daemon itself, vouches for.
    pub fn local(identity: Identity) -> Self {
        let (address, cut) = ((Ipv4Addr::LOCALHOST, 0).into(), CancellationToken::new());
        let welcome = Arc::new(AtomicBool::new(true));
        Self(Arc::new(Connection { address, certificate: None, speaks_for: Some(identity), cut, welcome }))
    }

    pub(crate) fn cut(&self) -> CancellationToken {
        self.0.cut.clone()
    }
}

impl fmt::Debug for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Peer({} at {})", self.identity(), self.address())
    }
}

impl PeerCertificate {
    /// Reads what the handshake verified.
    ///
    /// # Errors
    /// The certificate names nobody, or more than one holder.
    pub(crate) fn read(der: CertificateDer<'static>) -> Result<Self, TlsError> {
        let (name, serial, end) = {
            let (_, parsed) = X509Certificate::from_der(&der).map_err(nameless)?;
            (single_name(&parsed)?, serial_of(&parsed)?, parsed.validity().not_after.timestamp())
        };
        let not_after = WallTime(u64::try_from(end).unwrap_or(0).saturating_mul(1_000_000));
        Ok(Self { name, serial, not_after, der })
    }
}

fn single_name(parsed: &X509Certificate<'_>) -> Result<CertName, TlsError> {
    let names = parsed.subject_alternative_name().map_err(nameless)?;
    let uri = |name: &GeneralName<'_>| match name {
        GeneralName::URI(uri) if uri.starts_with(SCHEME) => Some((*uri).to_owned()),
        _ => None,
    };
    let mut ours = names.into_iter().flat_map(|names| &names.value.general_names).filter_map(uri);
    match (ours.next(), ours.next()) {
        (Some(uri), None) => uri.parse().map_err(nameless),
        (None, _) => Err(nameless(format!("it has no {SCHEME} name"))),
        (Some(_), Some(_)) => Err(nameless(format!("it has several {SCHEME} names"))),
    }
}

fn serial_of(parsed: &X509Certificate<'_>) -> Result<u64, TlsError> {
    let digits = parsed.serial.to_u64_digits();
    match digits.as_slice() {
        [serial] => Ok(*serial),
        _ => Err(nameless("its serial number is not one of ours")),
    }
}

fn nameless(reason: impl ToString) -> TlsError {
    TlsError::NoIdentity { reason: reason.to_string() }
}
