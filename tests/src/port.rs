//! Ports for programs that a test starts later.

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
    let take = |port: &u16| {
        let name = SocketAddr::from_abstract_name(format!("orch-test-port-{port}"));
        let held = name.and_then(|name| UnixDatagram::bind_addr(&name)).map(std::mem::forget);
        held.is_ok() && TcpListener::bind((Ipv4Addr::UNSPECIFIED, *port)).is_ok()
    };
    PORTS.clone().find(take).expect("a free port")
}
