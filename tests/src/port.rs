//! Ports for programs that a test starts later, or again.

use std::net::{Ipv4Addr, TcpListener};
use std::ops::Range;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};

/// Below those that the kernel gives to connections and to `bind` with port 0.
const PORTS: Range<u16> = 20_000..32_000;

/// A TCP port that is free on all addresses, and that no other test is given while this process
/// lives. One that the kernel chose could be any connection's by the time it is opened.
///
/// # Panics
/// There is none.
pub fn free() -> u16 {
    take(Ipv4Addr::UNSPECIFIED).expect("a free port").0
}

/// Listens on loopback at such a port, which nobody takes while the listener is closed.
pub(crate) fn listener() -> Option<TcpListener> {
    take(Ipv4Addr::LOCALHOST).map(|(_, listener)| listener)
}

fn take(address: Ipv4Addr) -> Option<(u16, TcpListener)> {
    PORTS.clone().find_map(|port| {
        let name = SocketAddr::from_abstract_name(format!("orch-test-port-{port}"));
        name.and_then(|name| UnixDatagram::bind_addr(&name)).map(std::mem::forget).ok()?;
        Some((port, TcpListener::bind((address, port)).ok()?))
    })
}
