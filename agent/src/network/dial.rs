//! Connections from the agent and its proxy to containers of this node.

use std::{io, net::SocketAddr};

use model::traffic::route::VIRTUAL_PORT;
use nix::{libc, setsockopt_impl, sockopt_impl, sys::socket::setsockopt};
use socket2::{Domain, Socket, Type};
use tokio::net::{TcpSocket, TcpStream, UdpSocket};

sockopt_impl!(
    /// Leaves the choice of the local port to `connect`, which can share one among destinations.
    BindAddressNoPort,
    SetOnly,
    libc::IPPROTO_IP,
    libc::IP_BIND_ADDRESS_NO_PORT,
    bool
);

/// Connects to a container from the gateway address of its bridge. From any other address the
/// connection would be the host's own, and go to the site's machine with that address.
///
/// # Errors
/// As [`TcpStream::connect`].
pub async fn connect(container: impl Into<SocketAddr>) -> io::Result<TcpStream> {
    let container = container.into();
    if container.is_ipv6() {
        return TcpStream::connect(container).await;
    }
    let socket = TcpSocket::new_v4()?;
    setsockopt(&socket, BindAddressNoPort, &true)?;
    socket.bind(gateway(container)?)?;
    socket.connect(container).await
}

/// The same for UDP.
///
/// # Errors
/// The container has no route, or no port is free.
pub fn connect_udp(container: SocketAddr) -> io::Result<UdpSocket> {
    let socket = std::net::UdpSocket::bind(gateway(container)?)?;
    socket.connect(container)?;
    socket.set_nonblocking(true)?;
    UdpSocket::from_std(socket)
}

/// Asks the kernel, which needs no privilege: a routing rule leads UDP port [`VIRTUAL_PORT`] to the
/// bridges. No packet is sent.
fn gateway(container: SocketAddr) -> io::Result<SocketAddr> {
    let socket = Socket::new(Domain::IPV4, Type::DGRAM, None)?;
    socket.connect(&SocketAddr::new(container.ip(), VIRTUAL_PORT).into())?;
    let source = socket.local_addr()?.as_socket().ok_or(io::ErrorKind::AddrNotAvailable)?;
    Ok(SocketAddr::new(source.ip(), 0))
}
