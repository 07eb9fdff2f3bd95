//! Accepted connections, handshake done, as a stream for tonic's `serve_with_incoming`.
//!
//! Handshakes run beside each other and beside the accept loop: one slow client must not keep the others waiting. They
//! are bounded in number and in time, and each belongs to the [`Incoming`] that accepted it: when that is dropped, so
//! are they.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    pin::{Pin, pin},
    task::{Context, Poll, ready},
    time::{Duration, Instant},
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::{TcpListener, TcpStream},
    sync::mpsc,
    task::JoinSet,
    time::{Sleep, sleep, timeout},
};
use tokio_rustls::{TlsAcceptor, server::TlsStream};
use tokio_stream::Stream;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tonic::transport::server::Connected;

use super::{Connections, HANDSHAKE_TIMEOUT, ServerTls, TlsError, connections::Listed, tune};
use crate::{
    admission::{Admission, Place},
    auth_backoff::AuthBackoff,
    identity::{Peer, PeerCertificate},
};

/// Connections that are being opened, and those without a certificate: machines that join, pipelines. Each costs up to 50 KiB. After a
/// power cut thousands of agents come back at once: what finds no place waits in the kernel's backlog.
const PLACES: usize = 1_024;

/// Besides, those of addresses that failed lately, most of which wait for their turn: they take no place of others.
const LATE_HANDSHAKES: usize = 64;

/// Who has no certificate and is allowed nothing for so long is cut off, however slowly it goes on sending.
const STRANGER_PATIENCE: Duration = Duration::from_secs(30);

/// Refusals that wait for who listens to them.
const REFUSED: usize = 256;

/// When the process is out of file descriptors or of places, trying again at once would only burn a core.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The stream of connections of one listener. It never ends and never fails: what goes wrong with one connection is
/// logged and concerns that one only.
#[derive(Debug)]
pub struct Incoming {
    listener: TcpListener,
    tls: ServerTls,
    handshakes: JoinSet<Result<TlsConnection, TlsError>>,
    /// Of addresses that failed lately.
    late: JoinSet<Result<TlsConnection, TlsError>>,
    admission: Admission,
    /// It waits for a place.
    next: Option<(TcpStream, SocketAddr)>,
    pause: Option<Pin<Box<Sleep>>>,
    connections: Connections,
    backoff: AuthBackoff,
    refused: Option<mpsc::Sender<(IpAddr, TlsError)>>,
    patience: Duration,
}

/// One accepted connection. Its [`Peer`] is in the extensions of every request that arrives on it.
#[derive(Debug)]
pub struct TlsConnection {
    stream: TlsStream<TcpStream>,
    peer: Peer,
    cut: Pin<Box<WaitForCancellationFutureOwned>>,
    patience: Option<Pin<Box<Sleep>>>,
    /// Of a peer without a certificate.
    place: Option<Place>,
    _listed: Listed,
}

impl Incoming {
    /// Accepts on `listener`.
    pub fn new(listener: TcpListener, tls: ServerTls) -> Self {
        Self {
            listener,
            tls,
            handshakes: JoinSet::new(),
            late: JoinSet::new(),
            admission: Admission::new(PLACES),
            next: None,
            pause: None,
            connections: Connections::default(),
            backoff: AuthBackoff::default(),
            refused: None,
            patience: STRANGER_PATIENCE,
        }
    }

    /// Cuts who has no certificate and is allowed nothing for so long, in place of 30 s.
    pub fn with_patience(self, patience: Duration) -> Self {
        Self { patience, ..self }
    }

    /// Who failed lately; a service that refuses a proof of its own, such as a token, notes it here. Take it before the server
    /// consumes the stream.
    pub fn backoff(&self) -> AuthBackoff {
        self.backoff.clone()
    }

    /// Who is refused from here on because of a certificate that proves nothing, and why. Whoever does not keep up misses some. Take it
    /// before the server consumes the stream.
    pub fn refused(&mut self) -> mpsc::Receiver<(IpAddr, TlsError)> {
        let (tell, refused) = mpsc::channel(REFUSED);
        self.refused = Some(tell);
        refused
    }

    /// The connections that are open, for revocation. Take it before the server consumes the stream.
    pub fn connections(&self) -> Connections {
        self.connections.clone()
    }

    /// Where it listens, for example after binding port 0.
    ///
    /// # Errors
    /// The operating system does not say.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    /// Accepts as long as there are clients and free places; registers for the next one.
    fn poll_accept(&mut self, cx: &mut Context<'_>) {
        loop {
            if let Some(pause) = self.pause.as_mut() {
                if pause.as_mut().poll(cx).is_pending() {
                    return;
                }
                self.pause = None;
            }
            if let Some((socket, address)) = self.next.take()
                && let Some(socket) = self.begin(socket, address)
            {
                self.next = Some((socket, address));
                self.pause = Some(Box::pin(sleep(ACCEPT_PAUSE)));
                continue;
            }
            match self.listener.poll_accept(cx) {
                Poll::Ready(Ok(accepted)) => self.next = Some(accepted),
                Poll::Ready(Err(error)) => {
                    tracing::warn!(%error, "cannot accept a connection");
                    self.pause = Some(Box::pin(sleep(ACCEPT_PAUSE)));
                }
                Poll::Pending => return,
            }
        }
    }
}

impl Incoming {
    /// Begins a handshake, at once or when it is the address's turn; hangs up when too many wait for theirs. Gives the socket back when
    /// there is no place for it.
    fn begin(&mut self, socket: TcpStream, address: SocketAddr) -> Option<TcpStream> {
        let cut = CancellationToken::new();
        let Some(place) = self.admission.enter(address.ip(), cut.clone()) else { return Some(socket) };
        let door = Door {
            tls: self.tls.clone(),
            connections: self.connections.clone(),
            backoff: self.backoff.clone(),
            refused: self.refused.clone(),
            patience: self.patience,
            place,
            cut,
        };
        let wait = self.backoff.turn_of_handshake(address.ip(), Instant::now());
        if wait.is_zero() {
            self.handshakes.spawn(door.shake_hands(socket, address));
        } else if self.late.len() < LATE_HANDSHAKES {
            self.late.spawn(async move {
                sleep(wait).await;
                door.shake_hands(socket, address).await
            });
        } else {
            tracing::debug!(peer = %address, "hung up on: its address fails too often");
        }
        None
    }
}

impl Stream for Incoming {
    type Item = io::Result<TlsConnection>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            self.poll_accept(cx);
            match ready!(self.poll_handshake(cx)) {
                Some(connection) => return Poll::Ready(Some(Ok(connection))),
                None => continue,
            }
        }
    }
}

impl Incoming {
    /// The next finished handshake; `None` when it failed and its place is free.
    fn poll_handshake(&mut self, cx: &mut Context<'_>) -> Poll<Option<TlsConnection>> {
        for handshakes in [&mut self.handshakes, &mut self.late] {
            match handshakes.poll_join_next(cx) {
                Poll::Ready(Some(Ok(Ok(connection)))) => return Poll::Ready(Some(connection)),
                Poll::Ready(Some(Ok(Err(_logged)))) => return Poll::Ready(None),
                Poll::Ready(Some(Err(error))) => {
                    tracing::error!(%error, "a TLS handshake panicked");
                    return Poll::Ready(None);
                }
                // Nobody is shaking hands: the listener alone wakes this task.
                Poll::Ready(None) | Poll::Pending => {}
            }
        }
        Poll::Pending
    }
}

/// What a handshake needs.
struct Door {
    tls: ServerTls,
    connections: Connections,
    backoff: AuthBackoff,
    refused: Option<mpsc::Sender<(IpAddr, TlsError)>>,
    patience: Duration,
    place: Place,
    /// The place is lost, or the peer removed.
    cut: CancellationToken,
}

impl Door {
    async fn shake_hands(self, socket: TcpStream, address: SocketAddr) -> Result<TlsConnection, TlsError> {
        let (backoff, refused, cut) = (self.backoff.clone(), self.refused.clone(), self.cut.clone());
        let result = cut.run_until_cancelled(self.accept(socket, address)).await;
        let result = result.unwrap_or(Err(TlsError::Crowded));
        if let Err(error) = &result {
            match error {
                // As the health check of a load balancer does, every second.
                TlsError::Closed => tracing::debug!(peer = %address, %error, "connection ended"),
                _ => tracing::info!(peer = %address, %error, "connection refused"),
            }
            if error.is_failed_proof() {
                backoff.note(address.ip(), Instant::now());
                if let Some(tell) = &refused {
                    let _ = tell.try_send((address.ip(), error.clone()));
                }
            }
        }
        result
    }

    async fn accept(self, socket: TcpStream, address: SocketAddr) -> Result<TlsConnection, TlsError> {
        tune(&socket).map_err(|error| TlsError::of_io(&error))?;
        let presented = self.tls.credentials.current();
        let handshake = TlsAcceptor::from(self.tls.config()).accept(socket);
        let stream = timeout(HANDSHAKE_TIMEOUT, handshake)
            .await
            .map_err(|_elapsed| TlsError::TimedOut { limit: HANDSHAKE_TIMEOUT })?
            .map_err(|error| TlsError::of_io(&error).with_clock_of(presented.as_deref()))?;
        let leaf = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        let certificate = leaf.map(|leaf| PeerCertificate::read(leaf.clone().into_owned())).transpose()?;
        // Who is known takes no place of those who are not.
        let place = certificate.is_none().then_some(self.place);
        let peer = Peer::new(address, certificate, self.cut);
        let cut = Box::pin(peer.cut().cancelled_owned());
        let listed = self.connections.list(peer.clone());
        let patience = peer.certificate().is_none().then(|| Box::pin(sleep(self.patience)));
        Ok(TlsConnection { stream, peer, cut, patience, place, _listed: listed })
    }
}

impl TlsConnection {
    /// Who is at the other end.
    pub fn peer(&self) -> &Peer {
        &self.peer
    }

    fn is_cut(&mut self, cx: &mut Context<'_>) -> bool {
        self.cut.as_mut().poll(cx).is_ready() || self.is_unwelcome(cx)
    }

    /// Whether the patience with somebody who has no certificate is at its end.
    fn is_unwelcome(&mut self, cx: &mut Context<'_>) -> bool {
        if let Some(place) = self.place.as_ref().filter(|_| self.peer.is_welcome()) {
            place.establish();
        }
        let Some(patience) = &mut self.patience else { return false };
        if patience.as_mut().poll(cx).is_pending() {
            return false;
        }
        self.patience = None;
        !self.peer.is_welcome()
    }
}

impl Connected for TlsConnection {
    type ConnectInfo = Peer;

    fn connect_info(&self) -> Peer {
        self.peer.clone()
    }
}

impl AsyncRead for TlsConnection {
    /// An HTTP/2 connection always waits in a read, so this is where a cut reaches it. One of HTTP/1.1 may wait in a write.
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.is_cut(cx) {
            return Poll::Ready(Err(cut_off()));
        }
        pin!(&mut self.stream).poll_read(cx, buf)
    }
}

impl AsyncWrite for TlsConnection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        if self.is_cut(cx) {
            return Poll::Ready(Err(cut_off()));
        }
        pin!(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        pin!(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        pin!(&mut self.stream).poll_shutdown(cx)
    }
}

fn cut_off() -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionAborted, "the connection was cut")
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use model::{
        access::identity::{CertName, Identity},
        id::{ClusterId, MemberId},
        time::WallTime,
    };
    use pki::{ClusterCa, KeyAndCsr};

    use super::*;
    use crate::tls::{CertReloader, ClientTls, Credentials, Refusal, Standing};

    const HOUR: Duration = Duration::from_secs(3600);

    #[tokio::test]
    async fn a_server_whose_certificate_expired_learns_it_from_a_client_that_refuses_it() {
        let now = SystemTime::UNIX_EPOCH.elapsed().expect("after 1970");
        let ago = |hours: u32| WallTime((now - HOUR * hours).as_micros() as u64);
        let ca = ClusterCa::generate(ClusterId(1), ago(9)).expect("an authority");
        let name = CertName { cluster: ca.cluster(), identity: Identity::Manager(MemberId(1)) };
        let pair = KeyAndCsr::generate().expect("a key");
        let leaf = ca.issue(pair.csr_pem.as_bytes(), &name, HOUR, ago(2), 1).expect("a certificate");
        let credentials = Credentials::from_pem(&leaf, ca.certificate_pem(), &pair.key_pem());
        let credentials = CertReloader::new(credentials.expect("credentials"));
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let there = listener.local_addr().expect("bound").to_string();
        let door = Door {
            tls: ServerTls::new(ca.certificate_pem(), credentials).expect("settings"),
            connections: Connections::default(),
            backoff: AuthBackoff::default(),
            refused: None,
            patience: STRANGER_PATIENCE,
            place: Admission::new(1)
                .enter(std::net::Ipv4Addr::LOCALHOST.into(), CancellationToken::new())
                .expect("the first"),
            cut: CancellationToken::new(),
        };
        let client = ClientTls::anonymous(ca.certificate_pem()).expect("settings");
        let accept = async {
            let (socket, address) = listener.accept().await.expect("a connection");
            door.accept(socket, address).await
        };

        let (accepted, connected) = tokio::join!(accept, client.connect(&there));

        assert!(matches!(connected, Err(TlsError::Expired { .. })), "{connected:?}");
        let error = accepted.expect_err("the client hung up");
        let TlsError::Refused(Refusal::Clock(Some(Standing::Expired { since }))) = error else {
            panic!("{error:?}")
        };
        assert!((3600..3700).contains(&since), "{since}");
    }
}
