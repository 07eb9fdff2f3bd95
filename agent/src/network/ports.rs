//! The node's ends of containers' veth pairs that are on no bridge.
//!
//! The engine attaches a port once, when its container starts. The pair outlives a deleted bridge,
//! and only the MAC address of the container's end tells whose it is.

use std::collections::BTreeMap;

use rtnetlink::{
    LinkUnspec,
    packet_core::{Emitable as _, NLM_F_REQUEST, NetlinkBuffer, NetlinkMessage, NlasIterator},
    packet_route::{RouteNetlinkMessage, link::LinkAttribute},
    sys::Socket,
};

use super::kernel;

// Of linux/netlink.h, linux/rtnetlink.h and linux/if_link.h.
const NETLINK_ROUTE: i32 = 0;
const RTM_NEWLINK: u16 = 16;
const IFLA_ADDRESS: u16 = 1;
const IFLA_LINK: u16 = 5;
const IFLA_LINK_NETNSID: u16 = 37;
/// Bytes of `ifinfomsg`, which comes before the attributes.
const LINK_HEADER: usize = 16;

/// Their indexes, by the container's MAC address as the engine writes it.
pub fn detached() -> BTreeMap<String, u32> {
    let links = std::fs::read_dir("/sys/class/net").into_iter().flatten().flatten();
    let ports = links.filter_map(|link| {
        let name = link.file_name().into_string().ok()?;
        if !name.starts_with("veth") || link.path().join("master").exists() {
            return None;
        }
        let port = kernel::index(&name).ok()??;
        Some((peer_address(port)?, port))
    });
    ports.collect()
}

/// `None`: the other end is gone, or in no container.
fn peer_address(port: u32) -> Option<String> {
    let own = attributes(port, None)?;
    let peer = u32::from_ne_bytes(*own.get(&IFLA_LINK)?.first_chunk()?);
    let namespace = i32::from_ne_bytes(*own.get(&IFLA_LINK_NETNSID)?.first_chunk()?);
    let address = attributes(peer, Some(namespace))?.remove(&IFLA_ADDRESS)?;
    Some(address.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().join(":"))
}

/// Those of a link, as bytes: the kernel tells more of one than the netlink library reads. Does not
/// wait: the kernel answers while it is asked.
fn attributes(index: u32, namespace: Option<i32>) -> Option<BTreeMap<u16, Vec<u8>>> {
    let mut link = LinkUnspec::new_with_ifindex(index).build();
    link.attributes.extend(namespace.map(LinkAttribute::IfNetNsId));
    let mut message = NetlinkMessage::from(RouteNetlinkMessage::GetLink(link));
    message.header.flags = NLM_F_REQUEST;
    let mut bytes = Vec::new();
    message.emit(&mut bytes).ok()?;

    let socket = Socket::new(NETLINK_ROUTE).ok()?;
    socket.send(&bytes, 0).ok()?;
    let (bytes, _) = socket.recv_from_full().ok()?;
    let answer = NetlinkBuffer::new(bytes.as_slice()).ok()?;
    if answer.message_type() != RTM_NEWLINK {
        return None;
    }
    let all = NlasIterator::new(answer.payload().get(LINK_HEADER..)?).ok()?;
    Some(all.map(|attribute| (attribute.kind_bare(), attribute.value().to_vec())).collect())
}
