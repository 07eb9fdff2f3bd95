//! The listeners of published ports: those that the table names, and no others.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    io,
    net::{IpAddr, SocketAddr},
    path::Path,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use anyhow::Result;
use mesh::{Table, table::Port};
use model::{message, service::container::Protocol, status::Message, traffic::rules::allows};
use rpc::admission::{Admission, Place};
use socket2::Socket;
use tokio::{
    net::{TcpListener, TcpStream},
    task::yield_now,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{
    claims::Claims,
    http::{self, Arrival, HttpState, secure},
    proxy::ProxyState,
    socket,
    sockets::Binding,
    tcp, udp,
};

/// Connections of clients at a time, over all published ports. Each costs two descriptors and a few KiB.
pub const MAX_CONNECTIONS: usize = 16_384;
/// At that bound, when no address has several of them, a client waits so long for a place until it is turned away.
const WAIT_FOR_A_PLACE: Duration = Duration::from_secs(1);
/// When the process is out of descriptors or of places, trying again at once would only burn a core.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// The listeners that are open.
#[derive(Debug)]
pub struct Ports {
    proxy: Arc<ProxyState>,
    http: Arc<HttpState>,
    places: Admission,
    flows: udp::Limits,
    address: Option<IpAddr>,
    open: Mutex<Open>,
}

#[derive(Debug)]
struct Open {
    ports: BTreeMap<Binding, Listening>,
    /// Those of others.
    claims: Claims,
}

/// Dropping it closes the listener; accepted connections go on.
#[derive(Debug)]
struct Listening {
    /// `None` for UDP.
    socket: Option<Socket>,
    stop: CancellationToken,
}

impl Ports {
    /// None so far. They will be on this address, or on all. `directory`: where is kept whose ports others are.
    pub fn new(
        proxy: Arc<ProxyState>,
        http: Arc<HttpState>,
        address: Option<IpAddr>,
        directory: &Path,
    ) -> Self {
        let open = Mutex::new(Open { ports: BTreeMap::new(), claims: Claims::load(directory, address) });
        Self {
            proxy,
            http,
            places: Admission::new(MAX_CONNECTIONS),
            flows: udp::Limits::default(),
            address,
            open,
        }
    }

    /// Opens and closes listeners until they are those of the table; says which cannot be opened.
    pub fn reconcile(&self, table: &Table) -> Vec<Message> {
        let mut open = self.lock();
        let Open { ports, claims } = &mut *open;
        let tcp = table.ports.keys().map(|port| (*port, Protocol::Tcp));
        let wanted: BTreeSet<Binding> =
            tcp.chain(table.udp_ports.keys().map(|port| (*port, Protocol::Udp))).collect();
        ports.retain(|port, _| wanted.contains(port));
        claims.keep(|port| wanted.contains(&port));
        let mut problems = Vec::new();
        for binding @ (port, protocol) in wanted {
            let Entry::Vacant(entry) = ports.entry(binding) else { continue };
            match self.open(binding, claims) {
                Ok(listening) => drop(entry.insert(listening)),
                Err(why) if protocol.is_tcp() => problems.push(message!(PortNotOpened { port, detail: why })),
                Err(why) => problems.push(message!(PortNotOpened { port, detail: format!("UDP: {why}") })),
            }
        }
        // Not only when it is opened: a port keeps its socket when it gets another protocol.
        for (port, listener) in ports.iter().filter_map(|((port, _), it)| Some((port, it.socket.as_ref()?))) {
            let is_http = matches!(table.ports.get(port), Some(Port::Http(_)));
            if let Err(error) = socket::defer_accept(listener, is_http) {
                tracing::debug!(port, %error, "TCP_DEFER_ACCEPT stays as it is");
            }
        }
        problems
    }

    fn open(&self, port: Binding, claims: &mut Claims) -> Result<Listening, String> {
        if let Some(whose) = claims.holder(port) {
            return Err(whose);
        }
        let opened = self.listen(port).map_err(|error| {
            let is_taken = |error: &io::Error| error.kind() == io::ErrorKind::AddrInUse;
            // After a change of `listen_address` the former process has it for a moment longer.
            let was_left = self.proxy.sockets.was_left(port, Instant::now());
            if error.downcast_ref::<io::Error>().is_some_and(is_taken) && !was_left {
                claims.note(port);
            }
            claims.holder(port).unwrap_or_else(|| format!("{error:#}"))
        })?;
        claims.forget(port);
        Ok(opened)
    }

    /// Closes all.
    pub fn close(&self) {
        self.lock().ports.clear();
    }

    fn listen(&self, (port, protocol): Binding) -> Result<Listening> {
        let (listener, held) = self.proxy.sockets.listen_for_clients(self.address, (port, protocol))?;
        let mut listening = Listening { socket: None, stop: CancellationToken::new() };
        if protocol == Protocol::Udp {
            let relaying = udp::serve(&self.proxy, listener, udp::Entrance::Published(port), &self.flows)?;
            let stopped = listening.stop.clone();
            self.proxy.connections.spawn(async move {
                let _held = held;
                stopped.run_until_cancelled(relaying).await;
            });
            return Ok(listening);
        }
        socket::tune_listener(&listener)?;
        let shared = Shared {
            proxy: self.proxy.clone(),
            http: self.http.clone(),
            places: self.places.clone(),
            acceptor: secure::Acceptor::new(&self.proxy, self.http.certificates.clone(), port)?,
            port,
        };
        let held = Arc::new(held);
        self.proxy.workers.spawn_on_each(|| {
            let (held, stopped) = (held.clone(), listening.stop.clone());
            let accepting = accept(shared.clone(), listener.try_clone()?);
            Ok(self.proxy.connections.track_future(async move {
                let _held = held;
                stopped.run_until_cancelled(accepting).await;
            }))
        })?;
        listening.socket = Some(listener);
        Ok(listening)
    }

    fn lock(&self) -> MutexGuard<'_, Open> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Listening {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

/// What a port's connections have in common.
#[derive(Clone)]
struct Shared {
    proxy: Arc<ProxyState>,
    http: Arc<HttpState>,
    places: Admission,
    acceptor: secure::Acceptor,
    port: u16,
}

async fn accept(shared: Shared, listener: Socket) {
    let port = shared.port;
    let listener = match TcpListener::from_std(listener.into()) {
        Ok(listener) => listener,
        Err(error) => return tracing::error!(port, %error, "connections cannot be accepted"),
    };
    loop {
        let (client, address) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(port, %error, "cannot accept a connection");
                sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let (served, address, lost) = (shared.clone(), socket::canonical(address), CancellationToken::new());
        let Ok(place) = timeout(WAIT_FOR_A_PLACE, place(&shared.places, address.ip(), &lost)).await else {
            tracing::warn!(port, "a client was turned away: {MAX_CONNECTIONS} connections are open");
            continue;
        };
        shared.proxy.workers.carry(&shared.proxy.connections, client, move |client| async move {
            lost.run_until_cancelled(serve(served, client, address, place)).await;
        });
        // The next one may as well be another thread's.
        yield_now().await;
    }
}

/// Waits for a place, which is lost when the token is cancelled.
pub async fn place(places: &Admission, address: IpAddr, lost: &CancellationToken) -> Place {
    loop {
        if let Some(place) = places.enter(address, lost.clone()) {
            return place;
        }
        sleep(ACCEPT_PAUSE).await;
    }
}

/// What only some connections need is boxed: each is as large as the largest of its ways.
async fn serve(shared: Shared, client: TcpStream, address: SocketAddr, place: Place) {
    let Shared { proxy, http, acceptor, port, .. } = shared;
    // A table is not held for as long as a connection lives.
    let understood = proxy.table.load().ports.get(&port).map(|port| match port {
        Port::Tcp(route) if !allows(&route.allow, address.ip()) => Understood::Denied,
        Port::Tcp(route) => Understood::AsBytes { proxy_protocol: route.proxy_protocol },
        Port::Http(routes) => Understood::AsHttp { secure: !routes.certificates.is_empty() },
    });
    match understood {
        Some(Understood::AsBytes { proxy_protocol }) => {
            place.establish();
            tcp::serve(&proxy, port, client, address, proxy_protocol).await;
        }
        Some(Understood::AsHttp { secure }) => {
            let arrival = Arrival { proxy, http, port, client: address, secure, place };
            if secure {
                Box::pin(http::serve_tls(arrival, acceptor, client)).await;
            } else {
                Box::pin(http::serve(arrival, client)).await;
            }
        }
        Some(Understood::Denied) => socket::abort(&client),
        // It was closed while the client waited.
        None => {}
    }
}

/// What a connection to a port is to the mesh.
enum Understood {
    AsBytes { proxy_protocol: bool },
    AsHttp { secure: bool },
    Denied,
}
