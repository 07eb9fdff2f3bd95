//! How connections are tuned.

use std::{io, net::SocketAddr, os::fd::AsFd, time::Duration};

use nix::{libc, setsockopt_impl, sockopt_impl, sys::socket::setsockopt};
use rustix::net::sockopt;

/// Silent connections are probed after this long.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(10);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);
const KEEPALIVE_PROBES: u32 = 3;
/// A client may be out of reach for a minute, as between two access points or while its VPN
/// reconnects.
const CLIENT_KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
const CLIENT_KEEPALIVE_PROBES: u32 = 7;

sockopt_impl!(
    /// For how many seconds the kernel keeps a connection that has sent nothing from `accept`.
    DeferAccept,
    SetOnly,
    libc::IPPROTO_TCP,
    libc::TCP_DEFER_ACCEPT,
    usize
);

/// Has connections accepted only with their first bytes, or after a second without any: a thread is
/// then woken once for a new client, not twice. Not for protocols whose server speaks first.
pub fn defer_accept(listener: impl AsFd, defers: bool) -> io::Result<()> {
    Ok(setsockopt(&listener, DeferAccept, &defers.into())?)
}

/// For a published port. What is set on a listening socket holds for all that it accepts.
pub fn tune_listener(socket: impl AsFd) -> io::Result<()> {
    tune(&socket)?;
    sockopt::set_tcp_keepintvl(&socket, CLIENT_KEEPALIVE_INTERVAL)?;
    Ok(sockopt::set_tcp_keepcnt(&socket, CLIENT_KEEPALIVE_PROBES)?)
}

/// For containers: what is written leaves at once. They may read nothing for as long as they like,
/// as a database does during a long statement; one that is gone is noticed by its agent.
pub fn tune(socket: impl AsFd) -> io::Result<()> {
    sockopt::set_tcp_nodelay(&socket, true)?;
    sockopt::set_socket_keepalive(&socket, true)?;
    sockopt::set_tcp_keepidle(&socket, KEEPALIVE_IDLE)?;
    sockopt::set_tcp_keepintvl(&socket, KEEPALIVE_INTERVAL)?;
    Ok(sockopt::set_tcp_keepcnt(&socket, KEEPALIVE_PROBES)?)
}

/// Makes the closing of a socket reset its connection, so that the other end sees an error and not a clean end.
pub fn abort(socket: impl AsFd) {
    // It fails only for a connection that is gone already.
    let _ = sockopt::set_socket_linger(socket, Some(Duration::ZERO));
}

/// An address as people write it: IPv4 that came through an IPv6 socket is IPv4.
pub fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}
