//! Listening sockets: made here, or taken over from the process that served before.
//!
//! A copy of each is kept for as long as it is used, so that the next process can have it: the queue of connections that wait
//! belongs to the socket, and whoever holds it accepts them. No connection is refused while one process follows another.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV4},
    os::fd::OwnedFd,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use model::service::container;
use serde::{Deserialize, Serialize};
use socket2::{Domain, Protocol, SockAddr, Socket, Type};
use tokio::net::TcpListener;

/// The kernel holds this many connections that are not yet accepted: a burst after a link came back.
const BACKLOG: i32 = 4_096;
/// The former process closes its sockets when it hears that this one serves: within this time, also
/// on a busy machine.
const FORMER_CLOSES: Duration = Duration::from_secs(10);

/// What a socket listens for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// Connections.
    Stream,
    /// Datagrams.
    Datagram,
}

/// A port with its protocol.
pub type Binding = (u16, container::Protocol);

impl From<container::Protocol> for Kind {
    fn from(protocol: container::Protocol) -> Self {
        if protocol.is_tcp() { Self::Stream } else { Self::Datagram }
    }
}

/// Whether this machine must have a socket's address already.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Address {
    Present,
    MayCome,
}

/// A socket's identity.
pub type Key = (Kind, SocketAddr);

/// All listening sockets. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct Sockets(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    inherited: BTreeMap<Key, OwnedFd>,
    /// Ports of what was taken over and not used, and when the former process has closed them.
    left: Option<(BTreeSet<(Kind, u16)>, Instant)>,
    open: BTreeMap<Key, (u64, OwnedFd)>,
    made: u64,
}

/// Keeps the copy for as long as the socket is used; numbered, because the next socket at the same address may be there before
/// the last one's user has gone.
#[derive(Debug)]
pub struct Held(Sockets, Key, u64);

impl Sockets {
    /// Listens on a port of an address, or of all: IPv4 and, where the kernel has it, IPv6. What is returned belongs to no reactor yet.
    ///
    /// # Errors
    /// The port is taken or not allowed.
    pub fn listen_for_clients(
        &self,
        address: Option<IpAddr>,
        (port, protocol): Binding,
    ) -> io::Result<(Socket, Held)> {
        let listen = |address: IpAddr| self.open((protocol.into(), (address, port).into()), Address::Present);
        match address.map_or_else(|| listen(Ipv6Addr::UNSPECIFIED.into()), listen) {
            Err(error) if address.is_none() && is_without_ipv6(&error) => {
                listen(Ipv4Addr::UNSPECIFIED.into())
            }
            other => other,
        }
    }

    /// Whether a port could be listened on. Nobody is kept from it by the question: a socket that is bound and does not listen gives way to
    /// one that does.
    pub fn is_free(address: Option<IpAddr>, (port, protocol): Binding) -> bool {
        let free = |address: IpAddr| bound((protocol.into(), (address, port).into()), Address::Present);
        match address.map_or_else(|| free(Ipv6Addr::UNSPECIFIED.into()), free) {
            Err(error) if address.is_none() && is_without_ipv6(&error) => {
                free(Ipv4Addr::UNSPECIFIED.into()).is_ok()
            }
            other => other.is_ok(),
        }
    }

    /// Listens on an address.
    ///
    /// # Errors
    /// It is taken, not allowed, or not of this machine.
    pub fn listen(&self, address: SocketAddr) -> io::Result<(TcpListener, Held)> {
        let (socket, held) = self.open((Kind::Stream, address), Address::Present)?;
        Ok((TcpListener::from_std(socket.into())?, held))
    }

    /// A socket at the gateway of a network, whose bridge may be made later.
    ///
    /// # Errors
    /// The port is taken or not allowed.
    pub fn at_gateway(&self, kind: Kind, address: SocketAddrV4) -> io::Result<(Socket, Held)> {
        self.open((kind, address.into()), Address::MayCome)
    }

    /// Takes over what another process had.
    pub fn inherit(&self, sockets: Vec<(Key, OwnedFd)>) {
        self.lock().inherited.extend(sockets);
    }

    /// Whether this process or the former one may still listen on a port, at an address that is no longer wanted.
    pub fn was_left(&self, (port, protocol): Binding, now: Instant) -> bool {
        let (state, port) = (self.lock(), (protocol.into(), port));
        state.inherited_ports().contains(&port)
            || state.open.keys().any(|(kind, address)| (*kind, address.port()) == port)
            || state.left.as_ref().is_some_and(|(ports, closed)| now < *closed && ports.contains(&port))
    }

    /// Closes what was taken over and is not used.
    pub fn drop_unused(&self) {
        let mut state = self.lock();
        state.left = Some((state.inherited_ports(), Instant::now() + FORMER_CLOSES));
        state.inherited.clear();
    }

    /// Copies of all, for another process.
    ///
    /// # Errors
    /// Out of descriptors.
    pub fn copies(&self) -> io::Result<Vec<(Key, OwnedFd)>> {
        self.lock().open.iter().map(|(key, (_, socket))| Ok((*key, socket.try_clone()?))).collect()
    }

    fn open(&self, key: Key, address: Address) -> io::Result<(Socket, Held)> {
        let inherited = self.lock().inherited.remove(&key);
        let socket = inherited.map_or_else(|| make(key, address), |socket| Ok(Socket::from(socket)))?;
        let copy = OwnedFd::from(socket.try_clone()?);
        let mut state = self.lock();
        state.made += 1;
        let number = state.made;
        state.open.insert(key, (number, copy));
        Ok((socket, Held(self.clone(), key, number)))
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn inherited_ports(&self) -> BTreeSet<(Kind, u16)> {
        self.inherited.keys().map(|(kind, address)| (*kind, address.port())).collect()
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        let mut state = self.0.lock();
        if state.open.get(&self.1).is_some_and(|(number, _)| *number == self.2) {
            state.open.remove(&self.1);
        }
    }
}

fn make(key: Key, address: Address) -> io::Result<Socket> {
    let socket = bound(key, address)?;
    if key.0 == Kind::Stream {
        socket.listen(BACKLOG)?;
    }
    Ok(socket)
}

fn bound((kind, address): Key, wanted: Address) -> io::Result<Socket> {
    let (kind, protocol) = match kind {
        Kind::Stream => (Type::STREAM, Protocol::TCP),
        Kind::Datagram => (Type::DGRAM, Protocol::UDP),
    };
    let socket = Socket::new(Domain::for_address(address), kind, Some(protocol))?;
    if address.is_ipv6() {
        socket.set_only_v6(false)?;
    }
    socket.set_nonblocking(true)?;
    if kind == Type::STREAM {
        socket.set_reuse_address(true)?;
    }
    if wanted == Address::MayCome {
        socket.set_freebind_v4(true)?;
    }
    socket.bind(&SockAddr::from(address))?;
    Ok(socket)
}

fn is_without_ipv6(error: &io::Error) -> bool {
    let errno = rustix::io::Errno::from_io_error(error);
    matches!(errno, Some(rustix::io::Errno::AFNOSUPPORT | rustix::io::Errno::ADDRNOTAVAIL))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_counts_as_left_until_the_former_process_has_had_time_to_close_it() {
        let (former, sockets, begun) = (Sockets::default(), Sockets::default(), Instant::now());
        let port = ::tests::port::free();
        let _listening = former.listen_for_clients(None, (port, container::Protocol::Tcp)).unwrap();
        sockets.inherit(former.copies().unwrap());
        assert!(sockets.was_left((port, container::Protocol::Tcp), begun));
        sockets.drop_unused();
        assert!(
            sockets.was_left((port, container::Protocol::Tcp), begun)
                && !sockets.was_left((port, container::Protocol::Udp), begun)
        );
        assert!(!sockets.was_left((port, container::Protocol::Tcp), Instant::now() + FORMER_CLOSES));
    }
}
