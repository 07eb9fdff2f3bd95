//! A UDP socket on all addresses. A client accepts a reply only from the address that it sent to, so that address is
//! read with each datagram and set with each reply.

use std::{
    io::{self, IoSlice, IoSliceMut},
    net::{IpAddr, Ipv4Addr, SocketAddr},
    os::fd::AsRawFd,
};

use nix::{
    cmsg_space, libc,
    sys::socket::{
        ControlMessage, ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, sendmsg, setsockopt, sockopt,
    },
};
use socket2::Socket;
use tokio::{io::Interest, net::UdpSocket};

/// Bytes of datagrams that wait to be read. The kernel gives no more than twice `net.core.rmem_max`.
const RECEIVE_BUFFER: usize = 4 << 20;

/// The two ends of a datagram.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Ends {
    pub client: SocketAddr,
    /// The destination address.
    pub local: IpAddr,
}

#[derive(Debug)]
pub struct Listener(UdpSocket);

impl Listener {
    pub fn new(socket: Socket) -> io::Result<Self> {
        match socket.local_addr()?.is_ipv6() {
            true => setsockopt(&socket, sockopt::Ipv6RecvPacketInfo, &true)?,
            false => setsockopt(&socket, sockopt::Ipv4PacketInfo, &true)?,
        }
        socket.set_recv_buffer_size(RECEIVE_BUFFER)?;
        Ok(Self(UdpSocket::from_std(socket.into())?))
    }

    /// Waits until a datagram may be there.
    pub async fn readable(&self) -> io::Result<()> {
        self.0.readable().await
    }

    /// Reads a datagram without waiting; its length and its ends.
    pub fn try_receive(&self, buffer: &mut [u8]) -> io::Result<(usize, Ends)> {
        self.0.try_io(Interest::READABLE, || {
            let (mut parts, mut space) = ([IoSliceMut::new(buffer)], cmsg_space!(libc::in6_pktinfo));
            let message = recvmsg::<SockaddrStorage>(
                self.0.as_raw_fd(),
                &mut parts,
                Some(&mut space),
                MsgFlags::empty(),
            )?;
            let local = message.cmsgs()?.find_map(|control| match control {
                ControlMessageOwned::Ipv4PacketInfo(info) => {
                    Some(IpAddr::from(info.ipi_addr.s_addr.to_ne_bytes()))
                }
                ControlMessageOwned::Ipv6PacketInfo(info) => Some(IpAddr::from(info.ipi6_addr.s6_addr)),
                _ => None,
            });
            let client = message.address.and_then(|address| {
                let v4 = address.as_sockaddr_in().map(|it| SocketAddr::from(*it));
                v4.or_else(|| address.as_sockaddr_in6().map(|it| SocketAddr::from(*it)))
            });
            let (client, local) = client.zip(local).ok_or(io::ErrorKind::InvalidData)?;
            Ok((message.bytes, Ends { client, local }))
        })
    }

    /// Sends a reply. One that cannot be sent at once is lost, as on any congested link.
    pub fn reply(&self, datagram: &[u8], ends: Ends) {
        let (parts, client) = ([IoSlice::new(datagram)], SockaddrStorage::from(ends.client));
        let send = |source: ControlMessage<'_>| {
            sendmsg(self.0.as_raw_fd(), &parts, &[source], MsgFlags::empty(), Some(&client))
        };
        let sent = match ends.local {
            IpAddr::V4(local) => {
                let raw = |address: Ipv4Addr| libc::in_addr { s_addr: u32::from_ne_bytes(address.octets()) };
                let info = libc::in_pktinfo {
                    ipi_ifindex: 0,
                    ipi_spec_dst: raw(local),
                    ipi_addr: raw(Ipv4Addr::UNSPECIFIED),
                };
                send(ControlMessage::Ipv4PacketInfo(&info))
            }
            IpAddr::V6(local) => {
                let info = libc::in6_pktinfo {
                    ipi6_addr: libc::in6_addr { s6_addr: local.octets() },
                    ipi6_ifindex: 0,
                };
                send(ControlMessage::Ipv6PacketInfo(&info))
            }
        };
        if let Err(error) = sent {
            tracing::trace!(%error, client = %ends.client, "a UDP reply was dropped");
        }
    }
}
