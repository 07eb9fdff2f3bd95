//! Creates and removes networks.

use std::{
    collections::BTreeSet,
    net::{Ipv4Addr, SocketAddrV4},
};

use model::{
    command::{Command, Rejection},
    id::NetworkId,
    message,
    request::{ApiError, ErrorCode},
    traffic::network::{NetworkSpec, base_of},
};
use store::Store;

use crate::effects::Effects;

/// A new network gets the first /16 of the pool that no other has, and in which no manager
/// or node is: nodes would take its address for a container's.
pub(super) fn new_network(
    store: &Store,
    effects: &mut Effects,
    spec: NetworkSpec,
) -> Result<Command, ApiError> {
    if spec.default {
        let mut others = store.default_networks(&spec.labels).into_iter().map(|other| &other.spec);
        if let Some(other) = others.find(|other| other.labels == spec.labels && other.name != spec.name) {
            let message = message!(DefaultNetworkTaken { network: other.name });
            return Err(ApiError::new(ErrorCode::Conflict, message));
        }
    }
    let pool = store.cluster().map(|cluster| cluster.settings.pool).unwrap_or_default();
    let managers = store.members().map(|member| member.address.as_str());
    let machines = managers.chain(store.nodes().filter_map(|node| node.facts.mesh.as_deref()));
    let machines = machines.filter_map(|address| Some(*address.parse::<SocketAddrV4>().ok()?.ip()));
    let taken = machines.chain(store.networks().map(|network| network.base));
    let taken: BTreeSet<Ipv4Addr> = taken.map(base_of).collect();
    let free = pool.bases().find(|base| !taken.contains(base));
    let base = free.ok_or_else(|| {
        // Who creates it twice must not be advised to make room for it.
        if store.network_by_name(&spec.name).is_some() {
            let name = spec.name.clone();
            return ApiError::from(Rejection::Exists { kind: "network".into(), name });
        }
        let message = message!(PoolExhausted { networks: pool.networks, base: pool.base });
        ApiError::new(ErrorCode::Exhausted, message)
    })?;
    Ok(Command::CreateNetwork { id: NetworkId(effects.next_id()), base, spec })
}

/// Its services are asked for when the entry is applied; its crons here, because old log
/// entries must still apply without that check.
pub(super) fn remove_network(store: &Store, reference: &str) -> Result<Command, ApiError> {
    let network = store.resolve_network(reference)?;
    let name = &network.spec.name;
    if let Some(cron) = store.crons().find(|cron| cron.spec.job.template.container.networks.contains(name)) {
        let message = message!(NetworkUsedByCron { cron: cron.spec.name, name });
        return Err(ApiError::new(ErrorCode::Conflict, message));
    }
    Ok(Command::RemoveNetwork { id: network.id })
}
