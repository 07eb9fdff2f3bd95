//! Links and routes, through netlink.

use std::net::Ipv4Addr;

use futures_util::StreamExt;
use model::traffic::{network::AddressPool, route::NetworkRoute};
use rtnetlink::{
    Error, Handle, LinkBridge, LinkUnspec, RouteMessageBuilder, new_connection,
    packet_route::{
        self,
        link::LinkAttribute,
        route::{
            RouteAddress, RouteAttribute, RouteHeader, RouteMessage, RouteProtocol, RouteScope, RouteType,
        },
    },
    proto::NetlinkProtoError,
};
use rustix::{
    io::Errno,
    net::{
        AddressFamily, SocketType,
        netdevice::{index_to_name, name_to_index},
        socket,
    },
};

use super::{REMEDY, plan};
use crate::network::NetworkError;

/// No link has this index.
const NO_LINK: u32 = 0;
/// The table that says what is this host itself.
pub const LOCAL_TABLE: u32 = 255;
/// How often the routes are asked for while they keep changing.
const MAX_DUMPS: u32 = 5;
/// `NET_ADDR_SET` of linux/netdevice.h, as sysfs shows it.
const ADDRESS_IS_SET: &str = "3";

/// The kernel's network configuration of this process's namespace.
pub struct Kernel {
    handle: Handle,
    connection: tokio::task::AbortHandle,
}

impl Drop for Kernel {
    fn drop(&mut self) {
        self.connection.abort();
    }
}

impl Kernel {
    pub fn open() -> Result<Self, String> {
        let (connection, handle, _) = new_connection().map_err(|error| format!("netlink: {error}"))?;
        Ok(Self { handle, connection: tokio::spawn(connection).abort_handle() })
    }

    pub fn handle(&self) -> &Handle {
        &self.handle
    }

    /// The bridge of this name, up, made when it is missing; its index. It gets the alias if it
    /// has none, and a new one the MAC address.
    pub async fn bridge(&self, name: &str, alias: String, address: Vec<u8>) -> Result<u32, String> {
        let index = match index(name)? {
            Some(index) => index,
            None => {
                let bridge = LinkBridge::new(name).address(address).up().build();
                let made = self.handle.link().add(bridge).execute().await;
                made.or_else(|error| if is(&error, Errno::EXIST) { Ok(()) } else { Err(error) }).map_err(
                    |error| match is(&error, Errno::PERM) {
                        true => format!("bridge {name}: only an agent that runs as root can make networks"),
                        false => format!("bridge {name}: {error}"),
                    },
                )?;
                index(name)?.ok_or_else(|| format!("bridge {name} went as soon as it was made"))?
            }
        };
        let mut link = LinkUnspec::new_with_ifindex(index).up().build();
        // Not at every check: each setting of it wakes all programs that watch links.
        link.attributes.extend(lacks_alias(name).then_some(LinkAttribute::IfAlias(alias)));
        link.attributes.extend(changeable_address(name).map(LinkAttribute::Address));
        let up = self.handle.link().set(link).execute().await;
        up.map_err(|error| format!("bridge {name}: {error}"))?;
        Ok(index)
    }

    pub async fn remove_bridge(&self, name: &str) -> Result<(), String> {
        match index(name)? {
            Some(index) => self
                .handle
                .link()
                .del_ifindex(index)
                .execute()
                .await
                .map_err(|error| format!("bridge {name}: {error}")),
            None => Ok(()),
        }
    }

    /// Puts a port on a bridge, up. That its container has ended meanwhile is no error.
    pub async fn attach(&self, port: u32, bridge: u32) -> Result<(), String> {
        let link = LinkUnspec::new_with_ifindex(port).controller(bridge).up().build();
        match self.handle.link().set(link).execute().await {
            Err(error) if !is(&error, Errno::NODEV) => Err(error.to_string()),
            _ => Ok(()),
        }
    }

    /// Gives a bridge the gateway's address back. The engine sets it when it makes the network and
    /// when it starts; a network manager may flush it.
    pub async fn gateway(&self, network: &NetworkRoute, bridge: u32) -> Result<(), String> {
        let gateway = network.gateway();
        match self.handle.address().add_ip(bridge, gateway.into(), plan::LENGTH).execute().await {
            Err(error) if !is(&error, Errno::EXIST) => Err(format!("address {gateway}: {error}")),
            _ => Ok(()),
        }
    }

    /// Everything of the network but the node's own part is this host, on its bridge.
    pub async fn routes(&self, network: &NetworkRoute, bridge: u32) -> Result<(), String> {
        for (base, length) in plan::elsewhere(network) {
            let route = RouteMessageBuilder::<Ipv4Addr>::new_static()
                .destination_prefix(base, length)
                .output_interface(bridge)
                .table_id(LOCAL_TABLE)
                .kind(RouteType::Local)
                .scope(RouteScope::Host)
                .build();
            let set = self.handle.route().replace(route).execute().await;
            set.map_err(|error| format!("route to {base}/{length}: {error}"))?;
        }
        Ok(())
    }

    /// What this machine reaches by other ways of a pool's addresses. To be asked before it has any of the pool's networks.
    pub async fn overlaps(&self, pool: &AddressPool) -> Result<Vec<(Ipv4Addr, u8)>, String> {
        let mut found = Vec::new();
        for route in self.all_routes().await? {
            found.extend(
                foreign(&route, NO_LINK)
                    .filter(|(base, length)| lies_in(pool, *base, *length, is_connected(&route))),
            );
        }
        Ok(found)
    }

    /// A network cannot share addresses with a subnet of one of this machine's links. `own` names
    /// this node's bridges.
    pub async fn refuse_overlap(
        &self,
        network: &NetworkRoute,
        bridge: Option<u32>,
        own: impl Fn() -> Vec<String>,
    ) -> Result<(), NetworkError> {
        for route in self.all_routes().await? {
            if let Some((base, length)) = foreign(&route, bridge.unwrap_or(NO_LINK))
                && is_connected(&route)
                && clashes(network.base, base, length, true)
            {
                let leads_to = |name: &String| {
                    index(name)
                        .ok()
                        .flatten()
                        .is_some_and(|link| route.attributes.contains(&RouteAttribute::Oif(link)))
                };
                if own().iter().any(leads_to) {
                    return Err(NetworkError::StillTaken);
                }
                return Err(format!(
                    "its addresses, {}, overlap {base}/{length}, a subnet of this machine; {REMEDY}",
                    plan::whole(network)
                )
                .into());
            }
        }
        Ok(())
    }

    /// Those of IPv4, in all tables.
    pub async fn all_routes(&self) -> Result<Vec<RouteMessage>, String> {
        let dump = || self.handle.route().dump().match_family(packet_route::AddressFamily::Inet).execute();
        let mut tries = 1..MAX_DUMPS;
        loop {
            match readable(dump().collect().await) {
                // They have changed meanwhile.
                Err(Error::IncompleteDump) if tries.next().is_some() => {}
                routes => return routes.map_err(|error| format!("routes: {error}")),
            }
        }
    }
}

/// A route that the netlink library cannot read must not keep a machine out of all networks.
pub fn readable<T>(dump: Vec<Result<T, Error>>) -> Result<Vec<T>, Error> {
    let is_unread = |route: &_| {
        matches!(route, Err(Error::NetlinkProtoError(NetlinkProtoError::MalformedMessage { .. })))
    };
    dump.into_iter().filter(|route| !is_unread(route)).collect()
}

/// Whether addresses are among those of a pool, so that some of its networks could not be made here.
pub fn lies_in(pool: &AddressPool, base: Ipv4Addr, length: u8, connected: bool) -> bool {
    pool.bases().any(|network| clashes(network, base, length, connected))
}

/// A link's index; `None` when there is no such link. By name alone: the kernel tells more of a link than the netlink library reads.
pub fn index(name: &str) -> Result<Option<u32>, String> {
    let socket =
        socket(AddressFamily::INET, SocketType::DGRAM, None).map_err(|error| format!("a socket: {error}"))?;
    match name_to_index(&socket, name) {
        Ok(index) => Ok(Some(index)),
        Err(Errno::NODEV) => Ok(None),
        Err(error) => Err(format!("link {name}: {error}")),
    }
}

/// A link's name; `None` when the link is gone.
pub fn name(index: u32) -> Option<String> {
    index_to_name(socket(AddressFamily::INET, SocketType::DGRAM, None).ok()?, index).ok()
}

/// So it is with a new bridge, and with one that the engine has made again after a boot.
fn lacks_alias(name: &str) -> bool {
    std::fs::read_to_string(format!("/sys/class/net/{name}/ifalias")).unwrap_or_default().trim().is_empty()
}

/// The MAC address of a bridge that an earlier version made without one. Setting the one that it
/// has makes it stay, and disturbs nobody.
fn changeable_address(name: &str) -> Option<Vec<u8>> {
    let read = |file| std::fs::read_to_string(format!("/sys/class/net/{name}/{file}")).ok();
    if read("addr_assign_type")?.trim() == ADDRESS_IS_SET {
        return None;
    }
    let address = read("address")?;
    let bytes: Vec<u8> = address.trim().split(':').flat_map(|byte| u8::from_str_radix(byte, 16)).collect();
    // One that has lost its last port has none, and gets that of the next.
    bytes.iter().any(|byte| *byte != 0).then_some(bytes)
}

/// The smallest MTU of the links over which this machine reaches others.
pub async fn link_mtu() -> Option<u32> {
    let routes = Kernel::open().ok()?.all_routes().await.ok()?;
    let main = routes.iter().filter(|route| route.header.table == RouteHeader::RT_TABLE_MAIN);
    let links = main.flat_map(|route| &route.attributes).filter_map(|attribute| match attribute {
        RouteAttribute::Oif(index) => name(*index),
        _ => None,
    });
    let is_for_containers = |link: &str| {
        link.starts_with("docker") || link.starts_with("br-") || super::plan::is_bridge_name(link)
    };
    let mtu = |link: String| {
        std::fs::read_to_string(format!("/sys/class/net/{link}/mtu")).ok()?.trim().parse().ok()
    };
    links.filter(|link| link != "lo" && !is_for_containers(link)).filter_map(mtu).min()
}

/// A route that does not lead to our own bridge. Those of other tables than the main one, as VPNs
/// have them, count only until the bridge is there: they must not stop a network that works.
fn foreign(route: &RouteMessage, bridge: u32) -> Option<(Ipv4Addr, u8)> {
    let mut base = None;
    for attribute in &route.attributes {
        match attribute {
            RouteAttribute::Destination(RouteAddress::Inet(address)) => base = Some(*address),
            RouteAttribute::Oif(index) if *index == bridge => return None,
            _ => {}
        }
    }
    let main = route.header.table == RouteHeader::RT_TABLE_MAIN;
    let counts = main || (bridge == NO_LINK && route.header.kind == RouteType::Unicast);
    base.filter(|_| counts).map(|base| (base, route.header.destination_prefix_length))
}

/// Whether it is the subnet of an address of this machine. A VPN's routes have no gateway either.
fn is_connected(route: &RouteMessage) -> bool {
    route.header.scope == RouteScope::Link
        && matches!(route.header.protocol, RouteProtocol::Kernel | RouteProtocol::Dhcp)
}

/// A wide route by a gateway, such as a company's 10.0.0.0/8, is no clash: a more special one goes before it.
fn clashes(network: Ipv4Addr, base: Ipv4Addr, length: u8, connected: bool) -> bool {
    let shared = length.min(16);
    let mask = u32::MAX.checked_shl(u32::from(32 - shared)).unwrap_or(0);
    let same = (u32::from(base) ^ u32::from(network)) & mask == 0;
    same && length > 0 && (length >= 16 || connected)
}

/// Takes this error for success.
pub fn ignore(result: Result<(), Error>, number: Errno) -> Result<(), Error> {
    result.or_else(|error| if is(&error, number) { Ok(()) } else { Err(error) })
}

fn is(error: &Error, number: Errno) -> bool {
    matches!(error, Error::NetlinkError(error) if error.code == -number.raw_os_error())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_route_that_cannot_be_read_hides_no_other() {
        let (header, source) = (Default::default(), rtnetlink::sys::SocketAddr::new(0, 0));
        let unread = NetlinkProtoError::MalformedMessage { header, source, error: "too new".into() };
        let dump = vec![Err(Error::NetlinkProtoError(unread)), Ok(RouteMessage::default())];
        assert_eq!(readable(dump).unwrap().len(), 1);
        assert!(readable(vec![Ok(RouteMessage::default()), Err(Error::IncompleteDump)]).is_err());
    }

    #[test]
    fn a_route_into_a_tunnel_is_no_subnet_of_this_machine() {
        let made_by = |protocol| {
            RouteMessageBuilder::<Ipv4Addr>::new().scope(RouteScope::Link).protocol(protocol).build()
        };
        assert!(
            is_connected(&made_by(RouteProtocol::Kernel)) && !is_connected(&made_by(RouteProtocol::Boot))
        );
    }

    #[test]
    fn a_route_clashes_when_it_is_as_special_as_the_network_or_a_wire_of_this_machine() {
        let base = Ipv4Addr::new(10, 130, 0, 0);
        let at = |third: [u8; 4], length, connected| clashes(base, third.into(), length, connected);
        assert!(
            at([10, 130, 7, 0], 24, false) && at([10, 130, 0, 0], 16, false) && at([10, 128, 0, 0], 10, true)
        );
        assert!(
            !at([10, 0, 0, 0], 8, false) && !at([10, 131, 0, 0], 16, true) && !at([0, 0, 0, 0], 0, false)
        );
        let pool = AddressPool { base, networks: 2 };
        let inside = |base: [u8; 4], length| lies_in(&pool, base.into(), length, true);
        assert!(inside([10, 131, 255, 0], 24) && inside([10, 128, 0, 0], 9) && !inside([10, 132, 0, 0], 16));
    }
}
