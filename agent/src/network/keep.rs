//! The node's networks in its kernel and its engine: made, mended and removed.

use std::{sync::atomic::Ordering, time::Duration};

use agent_core::event::{Event, Part};
use model::{
    message,
    traffic::{network::AddressPool, route::NetworkRoute},
};
use tokio::{
    sync::{mpsc, watch},
    time::timeout,
};

use super::{
    NetworkError, Networks,
    firewall::{Firewall, engine_problem},
    kernel, plan, ports,
    routing::{self, Isolated},
    rules,
};
use crate::engine::Engine;

/// An engine that is not there yet is no reason to wait.
const ASK_ENGINE: Duration = Duration::from_secs(3);

/// How often everything is looked at again: an admin's mistake lasts no longer.
const MEND: Duration = Duration::from_secs(5);

/// What of a pool's addresses this machine has other uses for, in words: routes, and networks of the engine whether they are up or not.
/// Nothing, where neither can be asked.
pub async fn overlaps(pool: &AddressPool, engine: &Engine) -> Vec<String> {
    let routes = match kernel::Kernel::open() {
        Ok(kernel) => kernel.overlaps(pool).await.unwrap_or_default(),
        Err(_) => Vec::new(),
    };
    let subnets = match timeout(ASK_ENGINE, engine.subnets()).await {
        Ok(Ok(subnets)) => subnets,
        _ => Vec::new(),
    };
    let networks: Vec<_> =
        subnets.into_iter().filter(|(_, base, length)| kernel::lies_in(pool, *base, *length, true)).collect();
    let unnamed = routes
        .iter()
        .filter(|(base, length)| !networks.iter().any(|(_, other, of)| (other, of) == (base, length)));
    let routes = unnamed.map(|(base, length)| format!("{base}/{length}, a route of this machine"));
    let named =
        networks.iter().map(|(name, base, length)| format!("{base}/{length}, the engine's network {name}"));
    routes.chain(named).collect()
}

impl Networks {
    /// Makes what is missing of these networks, and leaves what is there as it is.
    ///
    /// # Errors
    /// What stands in the way, in words.
    pub async fn make(&self, engine: &Engine, wanted: &[NetworkRoute]) -> Result<(), NetworkError> {
        if wanted.is_empty() {
            return Ok(());
        }
        let mut made = self.0.made.lock().await;
        let mut outcome = Ok(());
        for network in wanted {
            let one = self.make_one(engine, network).await;
            // One that an earlier agent has made keeps its rules, whatever stands in the way now.
            let has_bridge =
                || bridges(&[&plan::bridge_alias(self.0.ours.node)]).contains(&plan::bridge_name(network));
            if one.is_ok() || has_bridge() {
                made.insert(network.network, network.clone());
            }
            outcome = outcome.and(one.map_err(|error| NetworkError::Of(network.name.clone(), error.into())));
        }
        if made.is_empty() {
            return outcome;
        }
        outcome.and(
            rules::replace(
                self.0.ours.node,
                self.0.mesh_port,
                self.0.frees_dns_port.load(Ordering::Relaxed),
                made.values(),
            )
            .await
            .map_err(NetworkError::from),
        )
    }

    async fn make_one(&self, engine: &Engine, network: &NetworkRoute) -> Result<(), NetworkError> {
        let kernel = kernel::Kernel::open()?;
        let name = plan::bridge_name(network);
        let present = kernel::index(&name)?;
        let alias = plan::bridge_alias(self.0.ours.node);
        kernel.refuse_overlap(network, present, || bridges(&[&alias])).await?;
        let bridge = kernel.bridge(&name, alias, plan::bridge_address(network)).await?;
        engine.make_network(network, self.0.ours).await?;
        kernel.gateway(network, bridge).await?;
        // First: otherwise the local routes would reset the host's connections to those addresses.
        if !routing::is_separated(&name) {
            self.routing().reconcile(Isolated::Separate).await?;
        }
        Ok(kernel.routes(network, bridge).await?)
    }

    /// Removes what nobody wants any more. What containers still use stays until they are gone; whether anything is left.
    async fn tidy(&self, engine: &Engine, wanted: impl Fn() -> Vec<NetworkRoute>) -> Result<bool, String> {
        let mut made = self.0.made.lock().await;
        // One that was removed and declared again has the same name, and another bridge.
        let names = |network: &NetworkRoute| (plan::engine_name(network), plan::bridge_name(network));
        // Not before the lock: its last holder may have made a new one, for a container that does
        // not run yet.
        let wanted: Vec<(String, String)> = wanted().iter().map(names).collect();
        let mut left = Vec::new();
        for found in engine.networks(self.0.ours).await? {
            if wanted.contains(&found) || !engine.remove_network(&found.0).await {
                left.push(found);
                continue;
            }
            kernel::Kernel::open()?.remove_bridge(&found.1).await?;
            made.retain(|_, network| names(network) != found);
        }
        // An agent may have ended between a network's removal and its bridge's.
        for bridge in bridges(&[&plan::bridge_alias(self.0.ours.node)]) {
            if !wanted.iter().chain(&left).any(|(_, name)| *name == bridge) {
                kernel::Kernel::open()?.remove_bridge(&bridge).await?;
                made.retain(|_, network| plan::bridge_name(network) != bridge);
            }
        }
        if made.is_empty() && wanted.is_empty() && left.is_empty() {
            rules::remove(self.0.ours.node).await?;
        }
        Ok(!left.is_empty())
    }

    /// Keeps the wanted networks whole for as long as the agent lives. `is_heir`: `wanted` begins
    /// with what an earlier agent last wanted, so an empty list means none, not "not known yet".
    pub async fn keep(
        self,
        engine: Engine,
        mut wanted: watch::Receiver<Vec<NetworkRoute>>,
        mut is_heir: bool,
        events: mpsc::Sender<Event>,
    ) {
        let mut last: Vec<String> = Vec::new();
        let mut firewall = Firewall::default();
        let mut busy = false;
        loop {
            // That agent may have ended before it had removed the last one.
            if is_heir && let Ok(found) = engine.networks(self.0.ours).await {
                busy |= !found.is_empty() || !bridges(&[&plan::bridge_alias(self.0.ours.node)]).is_empty();
                is_heir = false;
            }
            let networks = wanted.borrow_and_update().clone();
            if busy || !networks.is_empty() {
                // Before the table is replaced, and its counters with it.
                firewall.note(&rules::list(self.0.ours.node).await);
                let made = self.make(&engine, &networks).await;
                // What is left of before may be what stands in the way.
                let mended = made
                    .map_err(|error| error.to_string())
                    .and(self.tidy(&engine, || wanted.borrow().clone()).await);
                busy = mended != Ok(false) || !networks.is_empty();
                let attached = reattach(&engine, &networks).await;
                let mut problems: Vec<String> = mended.err().into_iter().collect();
                if networks.is_empty() {
                    firewall = Firewall::default();
                } else if problems.is_empty() {
                    problems.extend(attached.err());
                    problems.extend(forwards().err());
                    problems.extend(firewall.problem());
                    problems.extend(engine_problem().await);
                }
                if problems != last {
                    last.clone_from(&problems);
                    for problem in &problems {
                        tracing::error!(problem, "a network of this node is not whole");
                    }
                    let problems =
                        problems.iter().map(|detail| message!(NetworkProblem { detail })).collect();
                    if events.send(Event::Problems { of: Part::Networks, problems }).await.is_err() {
                        return;
                    }
                }
            }
            tokio::select! {
                changed = wanted.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(MEND) => {}
            }
        }
    }

    /// Removes all of them, when the node leaves the cluster and its containers are gone.
    ///
    /// # Errors
    /// What could not be removed, in words.
    pub async fn remove_all(&self, engine: &Engine) -> Result<(), String> {
        // Other nodes of the same engine may have containers in it.
        engine.remove_network(crate::engine::ISOLATED).await;
        if !self.tidy(engine, Vec::new).await? {
            return self.routing().reconcile(Isolated::Release).await;
        }
        let left: Vec<String> =
            engine.networks(self.0.ours).await?.into_iter().map(|(name, _)| name).collect();
        Err(format!(
            "network {} is still in use: disconnect its containers, and repeat this",
            left.join(", ")
        ))
    }

    /// The same where the engine is gone, which would name the bridges: those that only a node's networks have.
    ///
    /// # Errors
    /// What could not be removed, in words.
    pub async fn remove_without_engine(&self) -> Result<(), String> {
        // Those of earlier versions have no alias.
        for name in bridges(&["", &plan::bridge_alias(self.0.ours.node)]) {
            kernel::Kernel::open()?.remove_bridge(&name).await?;
        }
        rules::remove(self.0.ours.node).await?;
        self.routing().reconcile(Isolated::Release).await
    }
}

/// Puts running containers back on their bridges, which the engine never does. It is asked only
/// while a port is detached.
async fn reattach(engine: &Engine, networks: &[NetworkRoute]) -> Result<(), String> {
    let mut detached = ports::detached();
    for network in networks {
        if detached.is_empty() {
            break;
        }
        let Some(bridge) = kernel::index(&plan::bridge_name(network))? else { continue };
        let name = plan::engine_name(network);
        let Ok(Some(endpoints)) = timeout(ASK_ENGINE, engine.endpoints(&name)).await else { break };
        for (address, container) in endpoints {
            let Some(port) = detached.remove(&address) else { continue };
            let attached = kernel::Kernel::open()?.attach(port, bridge).await;
            attached.map_err(|error| format!("container {container} is cut off from {name}: {error}"))?;
            tracing::warn!(container, network = name, "a container was put back on its bridge");
        }
    }
    Ok(())
}

/// The engine turns forwarding on when it starts; `sysctl --system` may turn it off again.
fn forwards() -> Result<(), String> {
    match std::fs::read_to_string("/proc/sys/net/ipv4/ip_forward") {
        Ok(value) if value.trim() == "0" => {
            Err("containers reach no other machine: set net.ipv4.ip_forward to 1".to_owned())
        }
        _ => Ok(()),
    }
}

/// The names of this machine's bridges for networks that have one of these aliases.
fn bridges(aliases: &[&str]) -> Vec<String> {
    let links = std::fs::read_dir("/sys/class/net").into_iter().flatten().flatten();
    let named = links.filter_map(|link| {
        let name = link.file_name().into_string().ok().filter(|name| plan::is_bridge_name(name))?;
        let alias = std::fs::read_to_string(link.path().join("ifalias")).unwrap_or_default();
        (link.path().join("bridge").is_dir() && aliases.contains(&alias.trim())).then_some(name)
    });
    named.collect()
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use futures_util::FutureExt as _;
    use model::id::{ClusterId, NetworkId, NodeId};
    use serde_json::json;

    use super::*;
    use crate::{engine::testing::scripted, ours::Ours};

    #[tokio::test]
    async fn network_that_is_made_for_a_container_while_others_are_mended_stays() {
        let ours = Ours { cluster: ClusterId(1), node: NodeId(u64::MAX) };
        let networks = Networks::new(ours, Path::new(""), false, 0);
        let (network, name, base) = (NetworkId(1), "shop".into(), [10, 128, 0, 0].into());
        let new = NetworkRoute { network, name, base, number: 1, internal: false };
        let options = json!({ "com.docker.network.bridge.name": plan::bridge_name(&new) });
        let listed = json!([{ "Name": plan::engine_name(&new), "Options": options }]);
        let (calls, heard) = std::sync::mpsc::channel();
        let engine = scripted(move |call| {
            calls.send(call.to_owned()).unwrap();
            if call.starts_with("GET") { (200, listed.clone()) } else { (403, json!({ "message": "no" })) }
        });
        let (wishes, wanted) = watch::channel(Vec::new());
        let making = networks.0.made.lock().await;
        let mut tidying = std::pin::pin!(networks.tidy(&engine, || wanted.borrow().clone()));
        assert_eq!(tidying.as_mut().now_or_never(), None);
        wishes.send(vec![new]).unwrap();
        drop(making);
        assert_eq!(tidying.await, Ok(true));
        assert_eq!(heard.try_iter().find(|call| call.starts_with("DELETE")), None);
    }
}
