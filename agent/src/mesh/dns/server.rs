//! One network's sockets.

use std::{
    collections::BTreeMap,
    io,
    net::{IpAddr, Ipv4Addr, SocketAddrV4},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use mesh::names::{self, Reply};
use model::id::NetworkId;
use rpc::{
    admission::{Admission, Place},
    keyed_semaphore::KeyedSemaphore,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream, UdpSocket},
    sync::Semaphore,
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{forward::Forwarder, message::Question};
use crate::{
    host::resolvers::Resolvers,
    mesh::{ports, proxy::ProxyState, sockets::Kind},
};

/// Questions of a network that are forwarded at a time; what comes beyond is dropped, and the
/// asker asks again.
const QUESTIONS: usize = 4096;
/// Of these from one container: it leaves places to the others.
const QUESTIONS_OF_ONE: usize = 1024;
/// The same once most places are taken: the replicas of one service all ask alike.
const FEW_QUESTIONS: usize = 16;
/// Bytes of questions that wait to be read; the kernel counts about 1 KiB for each, and gives no
/// more than twice `net.core.rmem_max`.
const RECEIVE_BUFFER: usize = 1 << 20;
/// Connections of a network.
const STREAMS: usize = 64;
/// A connection that asks nothing for this long is closed.
const IDLE: Duration = Duration::from_secs(10);
/// How long the agent may take to tell of a container that has started.
const NEW_CONTAINER: Duration = Duration::from_secs(1);
/// A container that no agent tells of waits so seldom.
const NEXT_CONTAINER: Duration = Duration::from_secs(30);
const LONGEST_QUESTION: usize = 4096;
/// When the process is out of descriptors, accepting again at once would only burn a core.
const PAUSE: Duration = Duration::from_millis(100);

/// Answers for one network.
struct Server {
    proxy: Arc<ProxyState>,
    resolvers: Arc<Resolvers>,
    forwarder: Forwarder,
    network: NetworkId,
    questions: Arc<Semaphore>,
    askers: KeyedSemaphore<IpAddr>,
    streams: Admission,
    /// Until when questions wait, by the addresses of this node that the agent has not told of.
    /// Containers that are not ours stay here, and so wait only once.
    unknown: Mutex<BTreeMap<Ipv4Addr, Instant>>,
}

/// Begins to answer at an address; until the token is cancelled.
///
/// # Errors
/// The port is taken.
pub fn start(
    proxy: &Arc<ProxyState>,
    resolvers: &Arc<Resolvers>,
    network: NetworkId,
    address: SocketAddrV4,
) -> io::Result<CancellationToken> {
    let (datagrams, held) = proxy.sockets.at_gateway(Kind::Datagram, address)?;
    datagrams.set_recv_buffer_size(RECEIVE_BUFFER)?;
    let (listener, also_held) = proxy.sockets.at_gateway(Kind::Stream, address)?;
    let (datagrams, listener) =
        (UdpSocket::from_std(datagrams.into())?, TcpListener::from_std(listener.into())?);
    let server = Arc::new(Server {
        proxy: proxy.clone(),
        resolvers: resolvers.clone(),
        forwarder: Forwarder::default(),
        network,
        questions: Arc::new(Semaphore::new(QUESTIONS)),
        askers: KeyedSemaphore::default(),
        streams: Admission::new(STREAMS),
        unknown: Mutex::default(),
    });
    let stop = CancellationToken::new();
    let (stopped, other) = (stop.clone(), server.clone());
    proxy.connections.spawn(async move {
        let _held = held;
        stopped.run_until_cancelled(receive(server, Arc::new(datagrams))).await
    });
    let stopped = stop.clone();
    tokio::spawn(async move {
        let _held = also_held;
        stopped.run_until_cancelled(accept(other, listener)).await
    });
    Ok(stop)
}

async fn receive(server: Arc<Server>, socket: Arc<UdpSocket>) {
    let mut bytes = vec![0; LONGEST_QUESTION];
    loop {
        let Ok((length, asker)) = socket.recv_from(&mut bytes).await else { continue };
        // The cluster's names need no place: a silent resolver may have all of them taken.
        let question = Question::read(&bytes[..length]).filter(|_| server.waits_until(asker.ip()).is_none());
        if let Some(answer) = question.and_then(|question| server.own_answer(&question, asker.ip(), false)) {
            drop(socket.send_to(&answer, asker).await);
            continue;
        }
        let is_crowded = server.questions.available_permits() <= QUESTIONS_OF_ONE;
        let most = if is_crowded { FEW_QUESTIONS } else { QUESTIONS_OF_ONE };
        let Some(own) = server.askers.take(&asker.ip(), most) else { continue };
        let Ok(place) = server.questions.clone().try_acquire_owned() else { continue };
        // The process ends only after the answer: the asker would wait seconds to ask again.
        let under_way = &server.proxy.connections;
        let (server, socket, question) = (server.clone(), socket.clone(), bytes[..length].to_vec());
        under_way.spawn(async move {
            if let Some(answer) = server.answer(&question, asker.ip(), false).await {
                // Who is gone asks again if he comes back.
                drop(socket.send_to(&answer, asker).await);
            }
            drop((place, own));
        });
    }
}

async fn accept(server: Arc<Server>, listener: TcpListener) {
    loop {
        match listener.accept().await {
            Ok((stream, asker)) => {
                let (server, lost) = (server.clone(), CancellationToken::new());
                let place = ports::place(&server.streams, asker.ip(), &lost).await;
                tokio::spawn(async move {
                    // A connection that breaks or falls silent is over.
                    drop(lost.run_until_cancelled(converse(&server, stream, asker.ip(), &place)).await);
                });
            }
            Err(_) => sleep(PAUSE).await,
        }
    }
}

async fn converse(server: &Server, mut stream: TcpStream, asker: IpAddr, place: &Place) -> io::Result<()> {
    loop {
        let length = timeout(IDLE, stream.read_u16()).await??;
        let mut question = vec![0; usize::from(length)];
        timeout(IDLE, stream.read_exact(&mut question)).await??;
        place.establish();
        let Some(answer) = server.answer(&question, asker, true).await else { return Ok(()) };
        let length = u16::try_from(answer.len()).map_err(io::Error::other)?;
        timeout(IDLE, stream.write_all(&[&length.to_be_bytes(), &answer[..]].concat())).await??;
    }
}

impl Server {
    /// The answer to a question; `None` when it was none.
    async fn answer(&self, bytes: &[u8], asker: IpAddr, by_tcp: bool) -> Option<Vec<u8>> {
        let question = Question::read(bytes)?;
        let mut table = self.proxy.table.load_full();
        while let Some(until) = self.waits_until(asker)
            && let Some(newer) = self.proxy.newer(&table, until).await
        {
            table = newer;
        }
        if let Some(answer) = self.own_answer(&question, asker, by_tcp) {
            return Some(answer);
        }
        let number = self.proxy.random.next() as u16;
        let changed = question.without_cookie();
        let bytes = changed.as_deref().unwrap_or(bytes);
        let forwarded = self.forwarder.ask(self.resolvers_of(asker), bytes, by_tcp, number).await;
        forwarded.or_else(|| question.failure())
    }

    /// A container runs before its agent has its addresses, and the answer depends on them: on its
    /// other networks, and on name servers of its own.
    fn waits_until(&self, asker: IpAddr) -> Option<Instant> {
        let IpAddr::V4(asker) = asker.to_canonical() else { return None };
        let table = self.proxy.table.load();
        let network = table.networks.iter().find(|network| network.route.network == self.network)?;
        let mut unknown = self.unknown.lock().unwrap_or_else(PoisonError::into_inner);
        if table.has_container(asker) || !network.route.is_local(asker) {
            unknown.remove(&asker);
            return None;
        }
        let now = Instant::now();
        let until = unknown.entry(asker).or_insert(now + NEW_CONTAINER);
        // The engine may have given the address to another container by now.
        if *until + NEXT_CONTAINER < now {
            *until = now + NEW_CONTAINER;
        }
        Some(*until).filter(|until| *until > now)
    }

    /// `None`: the question is for a resolver.
    fn own_answer(&self, question: &Question, asker: IpAddr, by_tcp: bool) -> Option<Vec<u8>> {
        let reply = match (asker.to_canonical(), question.kind()) {
            (IpAddr::V4(asker), kind) => self.decide(asker, question, kind),
            (IpAddr::V6(_), _) => Reply::Refused,
        };
        question.answer(&reply, by_tcp)
    }

    fn resolvers_of(&self, asker: IpAddr) -> Vec<IpAddr> {
        let table = self.proxy.table.load();
        let own = match asker.to_canonical() {
            IpAddr::V4(asker) => table.resolvers_of(asker),
            IpAddr::V6(_) => None,
        };
        own.map_or_else(|| self.resolvers.list(), <[IpAddr]>::to_vec)
    }

    fn decide(&self, asker: Ipv4Addr, question: &Question, kind: Option<names::Kind>) -> Reply {
        let table = self.proxy.table.load();
        let network = table.networks.iter().find(|network| network.route.network == self.network);
        let Some(network) = network else { return Reply::Refused };
        match kind {
            Some(kind) => {
                names::resolve(&table, network, asker, &question.name(), kind, self.proxy.random.next())
            }
            None if network.route.contains(asker) && !network.route.internal => Reply::Forward,
            None => Reply::Refused,
        }
    }
}
