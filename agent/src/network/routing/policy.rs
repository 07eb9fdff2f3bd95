//! The routing rules (`ip rule`) that decide which packets use the bridges' routes.

use std::{collections::BTreeSet, net::IpAddr};

use futures_util::StreamExt;
use model::{service::container::Protocol, traffic::route::VIRTUAL_PORT};
use rtnetlink::packet_route::{
    AddressFamily, IpProtocol,
    route::RouteProtocol,
    rule::{RuleAction, RuleAttribute, RuleFlags, RuleMessage, RulePortRange, RuleUidRange},
};
use rustix::io::Errno;

use super::{Bridge, GROUP, HostPort, MARK, Subnet, TABLE};
use crate::network::{
    kernel::{self, Kernel, LOCAL_TABLE},
    plan,
};

/// The priority of the kernel's rule for the main table.
const MAIN_PRIORITY: u32 = 32_766;
/// After the kernel's last rule.
const FALLBACK_PRIORITY: u32 = 32_800;

/// A rule for the local table or for [`TABLE`].
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Rule {
    priority: u32,
    selector: Selector,
}

/// The kernel deletes the first rule that has the given attributes, so no selector may be a part of
/// another one with the same table and priority.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Selector {
    /// The kernel's own rule for the local table.
    Local,
    /// Replaces that rule, and ignores the routes of [`GROUP`].
    LocalWithoutBridges,
    /// Containers reach their gateway and the addresses of services, in the local table. Those
    /// without a network only within their subnet: a network's addresses are the site's to them.
    FromBridge(String, Option<Subnet>),
    /// Forwarded packets: replies to containers, and host ports.
    Forwarded,
    /// What the host sends from an address of the bridge: the proxy, probes and the name server.
    Source(Subnet),
    /// Connections between a container and another address of the host; see `filter`.
    Marked,
    /// A protocol and port, at one address or any.
    Port(Option<Subnet>, i32, u16),
    /// Everything, while a proxy of 0.3 serves.
    LegacyProxy,
    /// Addresses for which the host has no route. A marked packet needs some route to be sent at all.
    Fallback,
}

/// The rules that the kernel has.
pub(super) struct Installed {
    rules: BTreeSet<Rule>,
    /// The lowest priority of other programs' rules.
    first_foreign: u32,
}

impl Installed {
    pub async fn read(kernel: &Kernel) -> Result<Self, String> {
        let dump = kernel.handle().rule().dump().match_family(AddressFamily::Inet).execute().collect().await;
        let messages =
            kernel::readable(dump).map_err(|error| format!("cannot read routing rules: {error}"))?;
        let foreign = messages.iter().filter(|message| Rule::parse(message).is_none()).map(priority);
        let first_foreign = foreign.filter(|priority| *priority > 0).fold(MAIN_PRIORITY, u32::min);
        Ok(Self { rules: messages.iter().filter_map(Rule::parse).collect(), first_foreign })
    }

    /// Whether none of them is ours.
    pub fn is_empty(&self) -> bool {
        self.rules.iter().all(|rule| rule.selector == Selector::Local)
    }

    pub fn allows_legacy_proxy(&self) -> bool {
        self.rules.iter().any(|rule| rule.selector == Selector::LegacyProxy)
    }

    /// Installs the rules for these bridges. Without `host_ports`, the rules of host ports stay.
    pub async fn update(
        &self,
        kernel: &Kernel,
        bridges: &[Bridge],
        host_ports: Option<&[HostPort]>,
        has_legacy_proxy: bool,
    ) -> Result<(), String> {
        self.replace(kernel, &self.desired(bridges, host_ports, has_legacy_proxy)).await
    }

    /// Leaves the rules as they were without Orch.
    pub async fn remove(&self, kernel: &Kernel) -> Result<(), String> {
        self.replace(kernel, &self.local_rules(&Selector::Local).collect()).await
    }

    fn desired(&self, bridges: &[Bridge], host_ports: Option<&[HostPort]>, legacy: bool) -> BTreeSet<Rule> {
        // Before the rules of a VPN, whose default route would take the containers' packets.
        let first = self.first_foreign.saturating_sub(2).max(1);
        let mut selectors = vec![Selector::Forwarded, Selector::Marked];
        // For `dial`.
        selectors.push(Selector::Port(None, IpProtocol::Udp.into(), VIRTUAL_PORT));
        selectors.extend(bridges.iter().map(|bridge| Selector::Source(bridge.subnet)));
        selectors.extend(legacy.then_some(Selector::LegacyProxy));
        // The engine's docker-proxy connects like any program of the host.
        let is_ours =
            |port: &&HostPort| bridges.iter().any(|bridge| bridge.containers.contains(port.container));
        match host_ports {
            Some(ports) => selectors.extend(ports.iter().filter(is_ours).map(Selector::of_host_port)),
            None => {
                let installed = self.rules.iter().map(|rule| rule.selector.clone());
                selectors.extend(installed.filter(|selector| matches!(selector, Selector::Port(..))));
            }
        }
        let from_bridges = bridges.iter().map(|bridge| {
            let limit = (!plan::is_bridge_name(&bridge.name)).then_some(bridge.subnet);
            (first, Selector::FromBridge(bridge.name.clone(), limit))
        });
        from_bridges
            .chain(selectors.into_iter().map(|selector| (first + 1, selector)))
            .chain([(FALLBACK_PRIORITY, Selector::Fallback)])
            .map(|(priority, selector)| Rule { priority, selector })
            .chain(self.local_rules(&Selector::LocalWithoutBridges))
            .collect()
    }

    /// The rule for the local table with this selector, at its present priority: hosts with VRFs move it.
    fn local_rules(&self, selector: &Selector) -> impl Iterator<Item = Rule> {
        let present = self.rules.iter().filter(|rule| rule.selector.is_for_all_local_traffic());
        present.map(|rule| Rule { priority: rule.priority, selector: selector.clone() })
    }

    async fn replace(&self, kernel: &Kernel, desired: &BTreeSet<Rule>) -> Result<(), String> {
        for rule in desired.difference(&self.rules) {
            rule.add(kernel).await?;
        }
        // The rule for the local table changes when the other rules are in place, and before they go.
        let (local, others): (Vec<_>, Vec<_>) =
            self.rules.difference(desired).partition(|rule| rule.selector.is_for_all_local_traffic());
        for rule in local {
            let present = Self::read(kernel).await?.rules;
            let Some(successor) = desired.iter().find(|other| rule.is_replaced_by(other)) else { continue };
            // Without one of the two the host would receive nothing. A second agent that deletes at
            // the same moment can take the successor too, so that is added again.
            if present.contains(rule) && present.contains(successor) {
                rule.delete(kernel).await?;
                successor.add(kernel).await?;
            }
        }
        for rule in others {
            rule.delete(kernel).await?;
        }
        Ok(())
    }
}

impl Selector {
    fn of_host_port(port: &HostPort) -> Self {
        let protocol = match port.protocol {
            Protocol::Tcp => IpProtocol::Tcp,
            Protocol::Udp => IpProtocol::Udp,
        };
        Self::Port(Some(Subnet::around(port.container, 32)), protocol.into(), port.target)
    }

    fn is_for_all_local_traffic(&self) -> bool {
        matches!(self, Self::Local | Self::LocalWithoutBridges)
    }
}

impl Rule {
    fn is_replaced_by(&self, other: &Self) -> bool {
        other.priority == self.priority && other.selector.is_for_all_local_traffic()
    }

    async fn add(&self, kernel: &Kernel) -> Result<(), String> {
        let mut message = self.message();
        // systemd-networkd removes the rules of other programs, except those of the kernel.
        message.attributes.push(RuleAttribute::Protocol(RouteProtocol::Kernel));
        let added = kernel.handle().rule().add(message).execute().await;
        kernel::ignore(added, Errno::EXIST).map_err(|error| format!("cannot add a routing rule: {error}"))
    }

    async fn delete(&self, kernel: &Kernel) -> Result<(), String> {
        let deleted = kernel.handle().rule().del(self.message()).execute().await;
        kernel::ignore(deleted, Errno::NOENT)
            .map_err(|error| format!("cannot delete a routing rule: {error}"))
    }

    fn message(&self) -> RuleMessage {
        let mut message = RuleMessage::default();
        let RuleMessage { header, attributes, .. } = &mut message;
        header.family = AddressFamily::Inet;
        header.action = RuleAction::ToTable;
        let is_local =
            self.selector.is_for_all_local_traffic() || matches!(self.selector, Selector::FromBridge(..));
        attributes.push(RuleAttribute::Table(if is_local { LOCAL_TABLE } else { TABLE }));
        attributes.push(RuleAttribute::Priority(self.priority));
        match &self.selector {
            Selector::Local | Selector::Fallback => {}
            Selector::LocalWithoutBridges => attributes.push(RuleAttribute::SuppressIfGroup(GROUP)),
            Selector::FromBridge(name, limit) => {
                header.dst_len = limit.map_or(0, |subnet| subnet.length);
                attributes.extend(limit.map(|subnet| RuleAttribute::Destination(subnet.base.into())));
                attributes.push(RuleAttribute::IifName(name.clone()));
            }
            Selector::Forwarded => {
                header.flags = RuleFlags::Invert;
                attributes.push(RuleAttribute::IifName("lo".to_owned()));
            }
            Selector::Source(subnet) => {
                header.src_len = subnet.length;
                attributes.push(RuleAttribute::Source(subnet.base.into()));
            }
            Selector::Marked => attributes.extend([RuleAttribute::FwMark(MARK), RuleAttribute::FwMask(MARK)]),
            Selector::Port(address, protocol, port) => {
                header.dst_len = address.map_or(0, |address| address.length);
                attributes.extend(address.map(|address| RuleAttribute::Destination(address.base.into())));
                attributes.push(RuleAttribute::IpProtocol((*protocol).into()));
                attributes.push(RuleAttribute::DestinationPortRange(RulePortRange::new(*port, *port)));
            }
            // The range of all users only tells this rule from the others.
            Selector::LegacyProxy => {
                attributes.push(RuleAttribute::UidRange(RuleUidRange::new(0, u32::MAX - 1)))
            }
        }
        message
    }

    /// `None` for a rule of another program.
    fn parse(message: &RuleMessage) -> Option<Self> {
        let RuleMessage { header, attributes, .. } = message;
        let has = |attribute| attributes.contains(&attribute);
        let (mut selectors, mut destination, mut protocol) = (Vec::new(), None, 0);
        for attribute in attributes {
            match attribute {
                RuleAttribute::Table(_)
                | RuleAttribute::Priority(_)
                | RuleAttribute::Protocol(_)
                | RuleAttribute::SuppressPrefixLen(u32::MAX)
                | RuleAttribute::DestinationPortMask(_)
                | RuleAttribute::FwMask(MARK) => {}
                RuleAttribute::Destination(IpAddr::V4(base)) => {
                    destination = Some(Subnet { base: *base, length: header.dst_len });
                }
                RuleAttribute::IpProtocol(number) => protocol = (*number).into(),
                selector => selectors.push(selector),
            }
        }
        let is_local = has(RuleAttribute::Table(LOCAL_TABLE)) && destination.is_none() && protocol == 0;
        let selector = match selectors[..] {
            [] if is_local => Selector::Local,
            [RuleAttribute::SuppressIfGroup(GROUP)] if is_local => Selector::LocalWithoutBridges,
            [RuleAttribute::IifName(name)]
                if has(RuleAttribute::Table(LOCAL_TABLE))
                    && has(RuleAttribute::Protocol(RouteProtocol::Kernel)) =>
            {
                Selector::FromBridge(name.clone(), destination)
            }
            _ if !has(RuleAttribute::Table(TABLE)) => return None,
            [] => Selector::Fallback,
            [RuleAttribute::IifName(_)] => Selector::Forwarded,
            [RuleAttribute::Source(IpAddr::V4(base))] => {
                Selector::Source(Subnet { base: *base, length: header.src_len })
            }
            [RuleAttribute::FwMark(MARK)] => Selector::Marked,
            [RuleAttribute::DestinationPortRange(ports)] => {
                Selector::Port(destination, protocol, ports.start)
            }
            [RuleAttribute::UidRange(_)] => Selector::LegacyProxy,
            _ => return None,
        };
        Some(Self { priority: priority(message), selector })
    }
}

fn priority(message: &RuleMessage) -> u32 {
    let priority = |attribute: &_| {
        if let RuleAttribute::Priority(priority) = attribute { Some(*priority) } else { None }
    };
    message.attributes.iter().find_map(priority).unwrap_or(0)
}
