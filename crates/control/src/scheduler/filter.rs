//! The filters in their order, each with the number of nodes that it removed: a refusal that explains itself.

use std::sync::Arc;

use model::{
    id::ServiceId,
    message,
    node::counted::Counts,
    service::{
        TaskTemplate,
        container::Protocol,
        placement::{Attribute, Constraint},
        task::{FilterCount, PendingReason},
    },
    status::{Message, ReasonCode},
};

use super::{
    bits::Bits,
    load::{HostPort, host_ports},
    nodes::Nodes,
};

/// Nodes that are candidates for a template, and how the others fell away.
pub(crate) struct Filtered {
    pub(crate) nodes: Bits,
    /// No other node is looked at: a filter that it passes costs no look at the whole set.
    only: Option<u32>,
    looked_at: u32,
    counts: Vec<FilterCount>,
}

impl Filtered {
    fn new(present: &Bits, only: Option<u32>) -> Self {
        let (nodes, looked_at) = match only {
            Some(number) => {
                let mut alone = Bits::default();
                alone.set(number, present.contains(number));
                (alone, u32::from(present.contains(number)))
            }
            None => (present.clone(), present.count()),
        };
        Self { nodes, only, looked_at, counts: Vec::new() }
    }

    fn keep(&mut self, name: impl FnOnce() -> Message, passing: &Bits) {
        if self.only.is_some_and(|number| passing.contains(number)) {
            return;
        }
        let before = self.nodes.count();
        self.nodes.keep(passing);
        let removed = before - self.nodes.count();
        if removed > 0 {
            self.counts.push(FilterCount { filter: name(), nodes: removed });
        }
    }

    pub(super) fn reject(&mut self, name: impl FnOnce() -> Message, failing: impl Fn(u32) -> bool) {
        if self.only.is_some_and(|number| !failing(number)) {
            return;
        }
        let gone: Vec<u32> = self.nodes.iter().filter(|number| failing(*number)).collect();
        if !gone.is_empty() {
            self.counts.push(FilterCount { filter: name(), nodes: gone.len() as u32 });
            gone.into_iter().for_each(|number| self.nodes.remove(number));
        }
    }

    /// The refusal in words and counts.
    pub(crate) fn into_reason(self) -> PendingReason {
        let filters = || {
            Vec::from_iter(
                self.counts
                    .iter()
                    .map(|count| message!(NodesFiltered { nodes: count.nodes, filter: count.filter })),
            )
        };
        let message = match (self.looked_at, self.counts.is_empty()) {
            (0, _) => message!(NoNodes),
            (nodes, true) => message!(NoRoom { nodes }),
            (1, _) => message!(OnlyNodeDoesNotFit { filter: self.counts[0].filter }),
            (nodes, _) => message!(NoNodeFits { nodes, filters: filters() }),
        };
        PendingReason { message, nodes: self.looked_at, filters: self.counts }
    }
}

/// The filters that do not depend on load: ready, availability, platform, constraints one by one, engine reachable.
/// With `only`, that node alone is looked at.
pub(crate) fn lasting(nodes: &mut Nodes, template: &TaskTemplate, only: Option<u32>) -> Filtered {
    let mut filtered = Filtered::new(&nodes.present, only);
    filtered.keep(|| message!(NodeNotReady), &nodes.ready);
    filtered.keep(|| message!(NodeNotActive), &nodes.active);
    let (platform, others): (Vec<&Constraint>, Vec<_>) =
        template.placement.constraints.iter().partition(|constraint| is_platform(constraint));
    for constraint in platform {
        filtered.keep(|| message!(PlatformNotMet { constraint }), nodes.admitted(constraint));
    }
    for constraint in others {
        filtered.keep(|| message!(ConstraintNotMet { constraint }), nodes.admitted(constraint));
    }
    // A task that has to run on one node, as for its data, may do so on a workstation.
    if only.is_none() && !template.asks_for_workstations() && !nodes.servers.is_empty() {
        filtered.keep(|| message!(NodeIsWorkstation), &nodes.servers);
    }
    filtered.keep(|| message!(NodeWithoutEngine), &nodes.engine);
    filtered
}

/// The nodes that [`lasting`] leaves, without the counts; kept from one class to the next.
pub(crate) fn candidates(nodes: &mut Nodes, template: &TaskTemplate) -> Arc<Bits> {
    nodes.lasting(&template.placement.constraints, template.asks_for_workstations(), |nodes| {
        lasting(nodes, template, None).nodes
    })
}

/// Removes the nodes that secrets, a lease, an outdated agent, a published port or the
/// maximum per node exclude; reservations are checked node by node.
pub(crate) fn narrow(nodes: &Nodes, candidates: &mut Bits, service: ServiceId, template: &TaskTemplate) {
    if template.container.has_files() || template.container.lease.is_some() {
        candidates.keep(&nodes.files);
    }
    candidates.keep(&nodes.up_to_date);
    for port in host_ports(template) {
        candidates.drop_all(&nodes.with_port(&port));
    }
    let most = template.placement.max_per_node;
    if let (1.., Some(load)) = (most, nodes.service(service)) {
        let full = load.nodes().filter(|number| load.on(*number) >= most);
        full.for_each(|number| candidates.remove(number));
    }
}

/// The filter of outdated agents, which a [restart](crate::upgrade) skips.
pub(crate) fn up_to_date(nodes: &Nodes, filtered: &mut Filtered) {
    filtered.keep(|| message!(NodeAgentOutdated), &nodes.up_to_date);
}

/// The filters that depend on what runs, and on what few templates need: memory for secrets and
/// leases, published port, maximum per node, CPU and memory
/// reservations, devices and counted resources.
pub(crate) fn passing(nodes: &Nodes, filtered: &mut Filtered, service: ServiceId, template: &TaskTemplate) {
    if template.container.has_files() {
        filtered.keep(|| message!(NoMemoryForSecrets), &nodes.files);
    }
    if template.container.lease.is_some() {
        filtered.keep(|| message!(NoMemoryForLeases), &nodes.files);
    }
    for port in host_ports(template) {
        let is_taken = |number| nodes.port_taken(number, &[port]);
        filtered.reject(|| message!(HostPortTaken { port: port_text(port) }), is_taken);
    }
    let most = template.placement.max_per_node;
    if let (1.., Some(load)) = (most, nodes.service(service)) {
        let full = |number| load.on(number) >= most;
        filtered.reject(|| message!(MaxReplicasPerNode { max: most }), full);
    }
    let needs = &template.container.resources;
    filtered.reject(|| message!(InsufficientCpu), |number| !nodes.usage(number).fits_cpu(needs));
    filtered.reject(|| message!(InsufficientMemory), |number| !nodes.usage(number).fits_memory(needs));
    // One name after the other: two of them may ask for the same devices.
    let mut asked = Counts::new();
    for (name, count) in &template.container.counted {
        asked.insert(name.clone(), *count);
        filtered.reject(
            || message!(InsufficientResource { resource: name }),
            |number| nodes.choose(number, &asked).is_none(),
        );
    }
}

fn is_platform(constraint: &Constraint) -> bool {
    matches!(constraint.attribute, Attribute::Os | Attribute::Arch)
}

fn port_text((port, protocol): HostPort) -> String {
    match protocol {
        Protocol::Tcp => format!("{port}/tcp"),
        Protocol::Udp => format!("{port}/udp"),
    }
}

/// Whether a filter says that a node has too little left to reserve.
pub(crate) fn is_short(filter: &Message) -> bool {
    [ReasonCode::InsufficientCpu, ReasonCode::InsufficientMemory, ReasonCode::InsufficientResource]
        .into_iter()
        .any(|code| filter.is(code))
}
