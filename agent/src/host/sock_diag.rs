//! What the kernel tells of this machine's sockets (sock_diag(7)).

use std::{io, net::SocketAddr, time::Duration};

use netlink_packet_core::{
    NLM_F_DUMP, NLM_F_REQUEST, NetlinkBuffer, NetlinkHeader, NetlinkMessage, NetlinkPayload,
};
use netlink_packet_sock_diag::{
    SockDiagMessage,
    constants::{AF_INET, AF_INET6, IPPROTO_TCP},
    inet::{ExtensionFlags, InetRequest, InetResponse, SocketId, StateFlags, nlas::Nla},
};
use rtnetlink::sys::Socket;

/// Of linux/netlink.h.
const NETLINK_SOCK_DIAG: i32 = 4;
/// `INET_DIAG_NOCOOKIE`: the socket with these addresses, whichever it is.
const ANY_COOKIE: [u8; 8] = [0xff; 8];
/// Where `tcpi_last_data_recv` and `tcpi_last_ack_recv` are in `tcp_info` of linux/tcp.h:
/// milliseconds, four bytes each.
const LAST_RECEIVED: [usize; 2] = [52, 56];
/// Where `tcpi_backoff` is: how often the pause between tries was doubled, one byte.
const BACKOFF: usize = 4;

/// How a TCP connection fares.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TcpProgress {
    /// For how long neither data nor an acknowledgement has arrived.
    pub quiet: Duration,
    /// Data waits that the other end has not taken at the first try.
    pub is_retrying: bool,
}

/// `None`: the connection has ended, or this kernel does not tell.
pub fn progress(local: SocketAddr, remote: SocketAddr) -> Option<TcpProgress> {
    let request = InetRequest {
        family: if local.is_ipv4() { AF_INET } else { AF_INET6 },
        protocol: IPPROTO_TCP,
        extensions: ExtensionFlags::INFO,
        states: StateFlags::all(),
        socket_id: SocketId {
            source_port: local.port(),
            destination_port: remote.port(),
            source_address: local.ip(),
            destination_address: remote.ip(),
            interface_id: 0,
            cookie: ANY_COOKIE,
        },
    };
    let found = ask(request, NLM_F_REQUEST, |_| true).ok()??;
    // Once the connection has ended, the kernel answers with the listener of its port.
    if found.header.socket_id.destination_port != remote.port() {
        return None;
    }
    let info = found.nlas.iter().find_map(|attribute| match attribute {
        Nla::TcpInfo(info) => Some(info),
        _ => None,
    })?;
    let [data, ack] = LAST_RECEIVED.map(|at| Some(u32::from_ne_bytes(*info.get(at..)?.first_chunk()?)));
    let quiet = Duration::from_millis(data?.min(ack?).into());
    Some(TcpProgress { quiet, is_retrying: info[BACKOFF] > 0 && found.header.send_queue > 0 })
}

/// The first of the sockets of a family, protocol and state that has this port.
///
/// # Errors
/// This kernel does not tell.
pub fn with_port(
    port: u16,
    family: u8,
    protocol: u8,
    states: StateFlags,
) -> io::Result<Option<Box<InetResponse>>> {
    let socket_id = if family == AF_INET { SocketId::new_v4() } else { SocketId::new_v6() };
    let request = InetRequest { family, protocol, extensions: ExtensionFlags::empty(), states, socket_id };
    ask(request, NLM_F_REQUEST | NLM_F_DUMP, |socket| socket.header.socket_id.source_port == port)
}

/// Does not wait: the kernel answers while it is asked.
fn ask(
    request: InetRequest,
    flags: u16,
    is_wanted: impl Fn(&InetResponse) -> bool,
) -> io::Result<Option<Box<InetResponse>>> {
    let mut header = NetlinkHeader::default();
    header.flags = flags;
    let mut message = NetlinkMessage::new(header, SockDiagMessage::InetRequest(request).into());
    message.finalize();
    let mut bytes = vec![0; message.buffer_len()];
    message.serialize(&mut bytes);

    let socket = Socket::new(NETLINK_SOCK_DIAG)?;
    socket.send(&bytes, 0)?;
    loop {
        let (answer, _) = socket.recv_from_full()?;
        let mut rest = &answer[..];
        while !rest.is_empty() {
            let message = NetlinkMessage::<SockDiagMessage>::deserialize(rest).map_err(io::Error::other)?;
            match message.payload {
                NetlinkPayload::InnerMessage(SockDiagMessage::InetResponse(socket)) if is_wanted(&socket) => {
                    return Ok(Some(socket));
                }
                NetlinkPayload::InnerMessage(_) => {}
                _ => return Ok(None),
            }
            let length = NetlinkBuffer::new(rest).length() as usize;
            rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{
        io::{Read, Write},
        net::{TcpListener, TcpStream},
    };

    use ::tests::wait;

    use super::*;

    const QUIET: Duration = Duration::from_millis(100);

    #[test]
    fn a_connection_is_quiet_until_something_arrives() {
        // The second listener, where there is IPv6, takes IPv4 under mapped addresses.
        for listener in ["127.0.0.1:0", "[::]:0"].into_iter().flat_map(TcpListener::bind) {
            let mut dialled =
                TcpStream::connect(("127.0.0.1", listener.local_addr().unwrap().port())).unwrap();
            let (mut accepted, remote) = listener.accept().unwrap();
            let local = accepted.local_addr().unwrap();
            let is_quiet = || progress(local, remote).unwrap().quiet >= QUIET;
            wait::until_true("a quiet connection", Duration::from_secs(60), is_quiet).unwrap();
            let is_heard = || {
                dialled.write_all(b"!").unwrap();
                accepted.read_exact(&mut [0]).unwrap();
                !is_quiet()
            };
            wait::until_true("a byte to count", Duration::from_secs(60), is_heard).unwrap();
            assert_eq!(progress(local, SocketAddr::new(remote.ip(), 1)), None);
        }
    }
}
