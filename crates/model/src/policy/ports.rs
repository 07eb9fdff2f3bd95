//! Which ports a declaration may publish, on the ingress nodes or on a task's own: 80, 443, and those from 1024 on, but for the cluster's own.
//!
//! The others belong to the machines: whoever has port 22 while sshd restarts keeps its admin out. An admin allows more of them with a
//! grant, to some services or to all; the cluster's own are nobody's.
//!
//! Judged as part of what a declaration names of its nodes ([`host`](super::host)).

use std::{collections::BTreeMap, fmt};

use super::admit::Judge;
use crate::{service::container::Protocol, traffic::route::VIRTUAL_PORT};

/// Where managers and the meshes of nodes listen unless they are told otherwise.
const DEFAULTS: [(u16, Owner); 3] =
    [(7420, Owner::Managers), (7421, Owner::Nodes), (VIRTUAL_PORT, Owner::Names)];

/// TCP ports on which the cluster itself is reached.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OwnPorts(BTreeMap<u16, Owner>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Owner {
    Managers,
    Nodes,
    Names,
}

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Managers => "managers are reached",
            Self::Nodes => "nodes reach each other's containers",
            Self::Names => "every node takes connections to service names",
        })
    }
}

impl OwnPorts {
    /// Those of a cluster whose managers and nodes are reached at these addresses, `host:port`.
    pub fn new<'a>(
        managers: impl IntoIterator<Item = &'a str>,
        nodes: impl IntoIterator<Item = &'a str>,
    ) -> Self {
        let port = |address: &str| address.rsplit_once(':')?.1.parse::<u16>().ok();
        let managers = managers.into_iter().filter_map(|address| Some((port(address)?, Owner::Managers)));
        let nodes = nodes.into_iter().filter_map(|address| Some((port(address)?, Owner::Nodes)));
        Self(nodes.chain(managers).chain(DEFAULTS).collect())
    }
}

/// Whether a port may be published without a grant, if it is not the cluster's own.
pub fn is_common(port: u16) -> bool {
    matches!(port, 80 | 443 | 1024..)
}

impl Judge<'_> {
    /// Published ports, on the ingress nodes and on a task's own.
    pub(super) fn published(&mut self, own: &OwnPorts) {
        let new = self.new;
        let ingress = new.ports.iter().map(|port| port.binding());
        let ingress = ingress.enumerate().map(|(n, port)| (format!("ports[{n}].published"), port));
        let node = new.template.container.ports.iter().map(|port| port.binding());
        let node =
            node.enumerate().map(|(n, port)| (format!("template.container.ports[{n}].published"), port));
        // 0: the engine chooses one of its own range.
        for (at, (port, protocol)) in ingress.chain(node).filter(|(_, (port, _))| *port > 0) {
            if let Some(owner) = own.0.get(&port).filter(|_| protocol == Protocol::Tcp) {
                let message = format!("{port} is where {owner}");
                self.note("ports", None, at, message, "publish another port".into());
            } else if !is_common(port) && !self.grants_port(port) {
                let message = format!("port {port} is for services of the machines; it needs a grant");
                let flag = format!("--grant-port {port}");
                self.needs_grant(("grants.ports", &flag), None, at, message);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        access::identity::Identity,
        id::Generation,
        policy::{
            Grants, Policy, PolicySpec, Selector,
            admit::{Breach, Verb},
            host,
            host::Site,
        },
        service::{ServiceSpec, container::PortSpec},
        time::ClusterTime,
        traffic::route::IngressPort,
    };

    fn publishing(ports: &[u16]) -> ServiceSpec {
        let port = |published: &u16| IngressPort {
            published: *published,
            target: 80,
            http: None,
            proxy_protocol: false,
            ..IngressPort::default()
        };
        ServiceSpec { name: "web".into(), ports: ports.iter().map(port).collect(), ..ServiceSpec::default() }
    }

    fn own() -> OwnPorts {
        OwnPorts::new(["m1.example:7500", "[::1]:7501", "m3"], ["10.0.0.7:7600"])
    }

    fn findings(spec: &ServiceSpec, policies: &[Policy]) -> Vec<Breach> {
        host::findings(spec, &Site { policies, own_ports: &own(), is_admin: true, asks_owners: false })
    }

    fn refused(spec: &ServiceSpec, policies: &[Policy]) -> Vec<String> {
        findings(spec, policies).into_iter().map(|breach| breach.message).collect()
    }

    #[test]
    fn common_ports_are_free_and_others_take_a_grant() {
        assert_eq!(refused(&publishing(&[80, 443, 1024, 8080, 65_535]), &[]), [""; 0]);
        assert_eq!(refused(&publishing(&[22, 53, 1023]), &[]).len(), 3);
        let found = findings(&publishing(&[25]), &[]);
        assert!(
            found[0].ask.ends_with("orchctl policy set grants-web --service web --grant-port 25"),
            "{found:?}"
        );
        let grants = Grants { ports: vec!["1-100".parse().unwrap()], ..Grants::default() };
        let policy = |names: &[&str]| {
            let names = names.iter().map(|name| (*name).to_owned()).collect();
            let services = Selector { names, ..Selector::default() };
            let spec = PolicySpec {
                name: "ports".into(),
                services,
                grants: grants.clone(),
                ..PolicySpec::default()
            };
            Policy { spec, generation: Generation(1), by: Identity::Anonymous, set: ClusterTime(0) }
        };
        assert_eq!(refused(&publishing(&[22, 53]), &[policy(&["web"])]), [""; 0]);
        assert_eq!(refused(&publishing(&[22, 53]), &[policy(&[])]), [""; 0], "a range for all");
        assert_eq!(refused(&publishing(&[22]), &[policy(&["other"])]).len(), 1);
    }

    #[test]
    fn what_runs_gets_new_images_and_is_judged_when_more_of_it_changes() {
        let old = publishing(&[22, 7420]);
        let site = Site { policies: &[], own_ports: &own(), is_admin: true, asks_owners: false };
        let judged = |verb, new: &ServiceSpec| host::judge(verb, Some(&old), new, &site).len();
        let mut new = old.clone();
        new.template.container.image = "web:2".into();
        assert_eq!(judged(Verb::Update, &new), 0);
        new.template.container.env.insert("A".into(), "B".into());
        assert_eq!((judged(Verb::Update, &new), judged(Verb::Rollback, &new)), (2, 0));
        assert_eq!(
            judged(Verb::Rollback, &publishing(&[22, 23])),
            1,
            "a way back brings no port that is not there now"
        );
    }

    #[test]
    fn the_clusters_own_ports_are_nobodys() {
        for port in [7420, 7421, 7422, 7500, 7501, 7600] {
            assert_eq!(refused(&publishing(&[port]), &[]).len(), 1, "{port}");
        }
        let mut spec = publishing(&[]);
        let port = |protocol| PortSpec { target: 80, published: 7420, protocol, address: None };
        spec.template.container.ports = vec![port(Protocol::Tcp), port(Protocol::Udp)];
        let found = findings(&spec, &[]);
        let [breach] = &found[..] else { panic!("{found:?}") };
        assert_eq!(
            breach.to_string(),
            "template.container.ports[0].published: 7420 is where managers are reached (ports, by default); publish another port"
        );
    }
}
