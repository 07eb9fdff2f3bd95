//! What behaves differently here although its key is carried out.

use model::{
    policy::{
        admit::review,
        host::{Site, findings},
        ports::OwnPorts,
    },
    registry::{full_name, short_repository},
    service::ServiceSpec,
};

use super::{Remark, Stack, Verdict, short};

/// Parts of variables and commands by which programs are told to find each other by multicast or broadcast.
const DISCOVERY: [&str; 7] = [
    "standalone-ha.xml",
    "standalone-full-ha.xml",
    "multicast",
    "mping",
    "cache-stack=udp",
    "cache_stack=udp",
    "epics_ca_auto_addr_list=yes",
];
/// UDP ports of protocols that rely on them: DHCP, NetBIOS, SSDP, WS-Discovery, EPICS, mDNS.
const DISCOVERY_PORTS: [u16; 8] = [67, 137, 138, 1900, 3702, 5064, 5076, 5353];

/// A remark if a service evidently needs multicast or broadcast, which do not pass between nodes.
pub(super) fn discovery(spec: &ServiceSpec) -> Option<Verdict> {
    let container = &spec.template.container;
    let variables = container.env.iter().map(|(name, value)| format!("{name}={value}"));
    let texts: Vec<String> = variables
        .chain(container.command.iter().chain(&container.args).cloned())
        .map(|text| text.to_lowercase())
        .collect();
    let names_peers = texts.iter().any(|text| text.contains("peers.") || text.contains("tasks."));
    let is_group = |word: &str| word.parse().is_ok_and(|address: std::net::Ipv4Addr| address.is_multicast());
    let has_sign = |text: &String| {
        (!text.ends_with("=false") && DISCOVERY.iter().any(|sign| text.contains(sign)))
            || text.split(['=', ':', '/', ' ', ',']).any(is_group)
    };
    let ingress = spec.ports.iter().map(|port| (port.target, port.protocol));
    let mut ports = ingress.chain(container.ports.iter().map(|port| (port.target, port.protocol)));
    let has_port = ports.any(|(port, protocol)| !protocol.is_tcp() && DISCOVERY_PORTS.contains(&port));
    let how = "it seems to use multicast or broadcast, which do not pass between nodes; find the replicas by the name \
               peers.SERVICE, or write network_mode: host";
    (!container.security.network_host && (has_port || !names_peers && texts.iter().any(has_sign)))
        .then(|| Verdict::Mapped(how.to_owned()))
}

impl Stack {
    /// Adds the remarks that a deployment does not need, because the cluster then says what applies: grants, images
    /// without a registry, and set-uid programs.
    pub fn add_advice(&mut self) {
        let crons = self
            .crons
            .iter()
            .zip(&self.cron_services)
            .map(|(cron, name)| (name, ServiceSpec { name: cron.name.clone(), ..(*cron.job).clone() }));
        for (name, spec) in self.services.iter().map(|spec| (&spec.name, spec.clone())).chain(crons) {
            let name = short(name, &self.name);
            let service = format!(
                "{}.{name}",
                if self.resolved["services"][name].is_null() { "jobs" } else { "services" }
            );
            for (key, verdict) in advice(&spec) {
                let path = if key.is_empty() { service.clone() } else { format!("{service}.{key}") };
                self.remarks.retain(|it| {
                    it.path != path || (it.verdict != Verdict::Honoured && it.verdict != verdict)
                });
                self.remarks.push(Remark { path, verdict });
            }
        }
    }
}

fn advice(spec: &ServiceSpec) -> Vec<(&'static str, Verdict)> {
    let container = &spec.template.container;
    let site = Site { policies: &[], own_ports: &OwnPorts::new([], []), is_admin: false, asks_owners: true };
    let breaches =
        review(spec, &[]).into_iter().chain(findings(spec, &site)).filter(|breach| breach.can_be_granted);
    let mut all = Vec::from_iter(breaches.map(|breach| {
        (key_of(&breach.path), Verdict::NeedsGrant(format!("{}; {}", breach.message, breach.ask)))
    }));
    if short_repository(&container.image).is_some() {
        let how = format!(
            "without a registry: an image that was loaded on the nodes, else {}, or the cluster's default registry",
            full_name(&container.image)
        );
        all.push(("image", Verdict::Mapped(how)));
    }
    let is_root = |user: &String| matches!(user.split(':').next(), Some("0" | "root"));
    if container.user.as_ref().is_some_and(|user| !is_root(user)) && !container.security.new_privileges {
        let how = "set-uid programs such as sudo gain no privileges; if the image needs them, write security_opt: \
                   [no-new-privileges:false], which needs a grant";
        all.push(("user", Verdict::Mapped(how.to_owned())));
    }
    all
}

/// The key of a Compose file that sets a field of a declaration; empty if there is no single one.
fn key_of(path: &str) -> &'static str {
    let keys = [
        ("ports", "ports"),
        ("mounts", "volumes"),
        ("privileged", "privileged"),
        ("cap_add", "cap_add"),
        ("devices", "devices"),
        ("network_host", "network_mode"),
        ("pid_host", "pid"),
        ("ipc_host", "ipc"),
        ("ulimits", "ulimits"),
        ("security", "security_opt"),
    ];
    keys.into_iter()
        .find(|(field, _)| path.split(['.', '[']).any(|part| part == *field))
        .map_or("", |(_, key)| key)
}
