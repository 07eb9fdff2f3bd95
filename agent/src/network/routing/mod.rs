//! Policy routing that keeps Orch's bridges out of the host's own traffic.
//!
//! A site may use the addresses of a network behind its router, where no node can see them. With a
//! bridge's routes in the usual tables, the host would lose those machines. So:
//!
//! - The route to a bridge's containers moves from the main table to [`TABLE`].
//! - The bridge's local routes, the gateway's among them, stay in the local table, because
//!   firewalls such as ufw drop input to any other address. The bridge joins the link group
//!   [`GROUP`], and the rule for the local table ignores that group. That rule is replaced and
//!   nothing is put before it: `ip rule add` derives its default priority from the second rule.
//! - Further rules lead only the bridges' own traffic to these routes.
//!
//! Published ports, probes and forwarded packets need no packet mark, so they outlast a flush of
//! the firewall. The state is derived from the kernel's routes and is the same for every agent of a
//! host; what belongs to a deleted bridge goes with the next pass.
//!
//! Read in this order: `policy` (the routing rules), `filter` (the packet rules), this file, `keep`.

mod filter;
mod keep;
mod policy;

use std::{
    collections::BTreeSet,
    fmt, fs,
    net::Ipv4Addr,
    sync::OnceLock,
    time::{Duration, Instant},
};

use model::service::container::Protocol;
use rtnetlink::{
    LinkUnspec, RouteMessageBuilder,
    packet_route::{
        link::{AfSpecInet, AfSpecUnspec, InetDevConfRequest, LinkAttribute},
        route::{RouteAddress, RouteAttribute, RouteHeader, RouteMessage, RouteProtocol, RouteScope},
    },
};
use rustix::io::Errno;
use tokio::sync::{Mutex, Notify};

use super::{
    kernel::{self, Kernel},
    plan,
};

/// The routing table of the bridges.
const TABLE: u32 = 7422;
/// The link group of the bridges.
const GROUP: u32 = 7422;
/// The bit of packet and connection marks for traffic between a container and another address of
/// the host. Kubernetes, Calico, Tailscale and wg-quick use other bits.
const MARK: u32 = 0x1000;
/// How long a proxy may still connect to containers after its handover, for requests under way.
const HANDOVER_GRACE: Duration = Duration::from_secs(60);

/// What only the engine knows.
#[derive(Debug, Default)]
pub struct EngineState {
    /// The bridge of `orch-isolated`.
    pub isolated_bridge: Option<String>,
    pub host_ports: Vec<HostPort>,
}

/// A port that the engine publishes for a container.
#[derive(Debug, Clone, Copy)]
pub struct HostPort {
    pub protocol: Protocol,
    pub published: u16,
    pub container: Ipv4Addr,
    pub target: u16,
}

/// The host's policy routing.
#[derive(Debug, Default)]
pub struct Routing {
    state: Mutex<State>,
    /// When a proxy of this build began to serve.
    proxy_started: OnceLock<Instant>,
    container_started: Notify,
}

#[derive(Debug, Default)]
struct State {
    /// `None` until the engine has answered.
    engine: Option<EngineState>,
    /// Whether a proxy of 0.3 may serve, which does not connect from the gateway address. `None`
    /// until the first pass.
    has_legacy_proxy: Option<bool>,
}

/// What becomes of the bridge of `orch-isolated`, which can outlast the node.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Isolated {
    Separate,
    /// Gets its route in the main table back.
    Release,
}

impl Routing {
    /// `had_proxy`: an earlier agent has configured a proxy, which may still run.
    pub fn new(had_proxy: bool) -> Self {
        let state = State { engine: None, has_legacy_proxy: (!had_proxy).then_some(false) };
        Self { state: Mutex::new(state), ..Self::default() }
    }

    /// Notes that a proxy of this build serves.
    pub fn proxy_started(&self) {
        self.proxy_started.get_or_init(Instant::now);
    }

    /// Asks for a pass, since a new container may have a host port or the first isolated bridge.
    pub fn container_started(&self) {
        self.container_started.notify_one();
    }

    /// Brings routes and rules in line with the bridges that exist. Idempotent, and ordered so that
    /// containers are reachable after every step.
    ///
    /// # Errors
    /// The kernel or `nft` refuses a change.
    pub async fn reconcile(&self, isolated: Isolated) -> Result<(), String> {
        let mut state = self.state.lock().await;
        let kernel = Kernel::open()?;
        let (routes, installed) = (kernel.all_routes().await?, policy::Installed::read(&kernel).await?);
        let is_upgrade = || installed.allows_legacy_proxy() || (installed.is_empty() && has_containers());
        let has_legacy_proxy = *state.has_legacy_proxy.get_or_insert_with(is_upgrade)
            && self.proxy_started.get().is_none_or(|started| started.elapsed() < HANDOVER_GRACE);

        let engine = state.engine.as_ref();
        let isolated_name = engine.and_then(|engine| engine.isolated_bridge.as_deref());
        let found = routes.iter().filter_map(|route| Bridge::of(route, isolated_name));
        let (bridges, released): (Vec<_>, Vec<_>) =
            found.partition(|bridge| isolated == Isolated::Separate || plan::is_bridge_name(&bridge.name));
        for bridge in released.iter().filter(|bridge| !bridge.is_in_main_table) {
            bridge.release(&kernel).await?;
        }
        if bridges.is_empty() {
            if !installed.is_empty() {
                filter::remove().await?;
                installed.remove(&kernel).await?;
            }
            return Ok(());
        }

        let host_ports = engine.map(|engine| &engine.host_ports[..]);
        filter::replace(&bridges, host_ports.unwrap_or_default()).await?;
        for bridge in bridges.iter().filter(|bridge| bridge.is_in_main_table) {
            bridge.add_route(&kernel, TABLE).await?;
        }
        installed.update(&kernel, &bridges, host_ports, has_legacy_proxy).await?;
        for bridge in &bridges {
            bridge.separate(&kernel).await?;
        }
        Ok(())
    }
}

/// Whether the host's own traffic avoids a bridge.
pub fn is_separated(bridge: &str) -> bool {
    let main_table = fs::read_to_string("/proc/net/route").unwrap_or_default();
    is_in_group(bridge) && !main_table.lines().any(|route| route.split('\t').next() == Some(bridge))
}

/// The links without a route to a subnet: they are down, or have no address.
pub async fn unrouted_links() -> BTreeSet<String> {
    let mut names: BTreeSet<String> = link_names().collect();
    let Ok(routes) = async { Kernel::open()?.all_routes().await }.await else { return BTreeSet::new() };
    for routed in routes.iter().filter_map(SubnetRoute::of).filter_map(|route| kernel::name(route.link)) {
        names.remove(&routed);
    }
    names
}

fn is_in_group(bridge: &str) -> bool {
    let group = fs::read_to_string(format!("/sys/class/net/{bridge}/netdev_group"));
    group.is_ok_and(|group| group.trim().parse() == Ok(GROUP))
}

fn has_containers() -> bool {
    link_names().any(|name| name.starts_with("veth"))
}

fn link_names() -> impl Iterator<Item = String> {
    let links = fs::read_dir("/sys/class/net").into_iter().flatten().flatten();
    links.filter_map(|link| link.file_name().into_string().ok())
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Subnet {
    base: Ipv4Addr,
    length: u8,
}

impl Subnet {
    fn around(address: Ipv4Addr, length: u8) -> Self {
        let mask = u32::MAX.checked_shl(u32::from(32 - length)).unwrap_or(0);
        Self { base: (address.to_bits() & mask).into(), length }
    }

    fn contains(self, address: Ipv4Addr) -> bool {
        Self::around(address, self.length) == self
    }
}

impl fmt::Display for Subnet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.base, self.length)
    }
}

/// The route that the kernel adds for an address of a link, or its counterpart in [`TABLE`].
struct SubnetRoute {
    link: u32,
    address: Ipv4Addr,
    length: u8,
    is_in_main_table: bool,
}

impl SubnetRoute {
    fn of(route: &RouteMessage) -> Option<Self> {
        let is_in_main_table = route.header.table == RouteHeader::RT_TABLE_MAIN;
        let is_in_our_table = route.attributes.contains(&RouteAttribute::Table(TABLE));
        if route.header.protocol != RouteProtocol::Kernel || !(is_in_main_table || is_in_our_table) {
            return None;
        }
        let (mut link, mut address) = (None, None);
        for attribute in &route.attributes {
            match attribute {
                RouteAttribute::Oif(index) => link = Some(*index),
                RouteAttribute::PrefSource(RouteAddress::Inet(source)) => address = Some(*source),
                _ => {}
            }
        }
        let length = route.header.destination_prefix_length;
        Some(Self { link: link?, address: address?, length, is_in_main_table })
    }
}

/// The bridge of a network or of `orch-isolated`.
#[derive(Debug)]
struct Bridge {
    name: String,
    index: u32,
    gateway: Ipv4Addr,
    /// What its containers take for their link.
    subnet: Subnet,
    /// The part that has this node's containers.
    containers: Subnet,
    is_in_main_table: bool,
}

impl Bridge {
    fn of(route: &RouteMessage, isolated_name: Option<&str>) -> Option<Self> {
        let SubnetRoute { link: index, address: gateway, length, is_in_main_table } = SubnetRoute::of(route)?;
        let name = kernel::name(index)?;
        let (subnet, containers) = if plan::is_bridge_name(&name) {
            (plan::LENGTH, plan::NODE_LENGTH)
        } else if !is_in_main_table || isolated_name == Some(&name) {
            (length, length)
        } else {
            return None;
        };
        let (subnet, containers) = (Subnet::around(gateway, subnet), Subnet::around(gateway, containers));
        Some(Self { name, index, gateway, subnet, containers, is_in_main_table })
    }

    /// Hides the bridge from the host's own traffic.
    async fn separate(&self, kernel: &Kernel) -> Result<(), String> {
        if !is_in_group(&self.name) {
            self.set_group(kernel, GROUP).await?;
        }
        if self.is_in_main_table {
            self.delete_route(kernel, RouteHeader::RT_TABLE_MAIN.into()).await?;
        }
        Ok(())
    }

    async fn release(&self, kernel: &Kernel) -> Result<(), String> {
        self.add_route(kernel, RouteHeader::RT_TABLE_MAIN.into()).await?;
        self.set_group(kernel, 0).await?;
        self.delete_route(kernel, TABLE).await
    }

    /// With `src_valid_mark`, a strict `rp_filter` finds the return route to a container by its [`MARK`].
    async fn set_group(&self, kernel: &Kernel, group: u32) -> Result<(), String> {
        let settings =
            AfSpecInet::DevConfRequest(vec![InetDevConfRequest::SrcVmark((group == GROUP).into())]);
        let mut link = LinkUnspec::new_with_ifindex(self.index).build();
        link.attributes.push(LinkAttribute::Group(group));
        link.attributes.push(LinkAttribute::AfSpecUnspec(vec![AfSpecUnspec::Inet(vec![settings])]));
        let set = kernel.handle().link().set(link).execute().await;
        set.map_err(|error| format!("cannot set the group of bridge {}: {error}", self.name))
    }

    async fn add_route(&self, kernel: &Kernel, table: u32) -> Result<(), String> {
        let added = kernel.handle().route().append(self.route(table)).execute().await;
        kernel::ignore(added, Errno::EXIST)
            .map_err(|error| format!("cannot add the route of bridge {}: {error}", self.name))
    }

    async fn delete_route(&self, kernel: &Kernel, table: u32) -> Result<(), String> {
        let deleted = kernel.handle().route().del(self.route(table)).execute().await;
        kernel::ignore(deleted, Errno::SRCH)
            .map_err(|error| format!("cannot delete the route of bridge {}: {error}", self.name))
    }

    fn route(&self, table: u32) -> RouteMessage {
        let Subnet { base, length } = if table == TABLE { self.containers } else { self.subnet };
        RouteMessageBuilder::<Ipv4Addr>::new_static()
            .destination_prefix(base, length)
            .output_interface(self.index)
            .pref_source(self.gateway)
            .table_id(table)
            .protocol(RouteProtocol::Kernel)
            .scope(RouteScope::Link)
            .build()
    }
}
