//! The node's networks in its kernel and its engine: made, mended and removed.

use std::time::Duration;

use agent_core::event::{Event, Part};
use model::{network::AddressPool, route::NetworkRoute};
use tokio::{
    sync::{mpsc, watch},
    time::timeout,
};

use super::{Networks, kernel, plan, rules};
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
    pub async fn make(&self, engine: &Engine, wanted: &[NetworkRoute]) -> Result<(), String> {
        if wanted.is_empty() {
            return Ok(());
        }
        let mut made = self.0.made.lock().await;
        for network in wanted {
            self.make_one(engine, network)
                .await
                .map_err(|error| format!("network {}: {error}", network.name))?;
            made.insert(network.network, network.clone());
        }
        rules::replace(self.0.ours.node, made.values()).await
    }

    async fn make_one(&self, engine: &Engine, network: &NetworkRoute) -> Result<(), String> {
        let kernel = kernel::Kernel::open()?;
        let bridge = kernel.bridge(&plan::bridge_name(network)).await?;
        kernel.refuse_overlap(network, bridge).await?;
        engine.make_network(network, self.0.ours).await?;
        kernel.routes(network, bridge).await
    }

    /// Removes what nobody wants any more. What containers still use stays until they are gone; whether anything is left.
    async fn tidy(&self, engine: &Engine, wanted: &[NetworkRoute]) -> Result<bool, String> {
        let mut made = self.0.made.lock().await;
        let names: Vec<String> = wanted.iter().map(plan::engine_name).collect();
        let mut left = false;
        for (name, bridge) in engine.networks(self.0.ours).await? {
            if names.contains(&name) || !engine.remove_network(&name).await {
                left = true;
                continue;
            }
            kernel::Kernel::open()?.remove_bridge(&bridge).await?;
            made.retain(|_, network| plan::engine_name(network) != name);
        }
        if made.is_empty() {
            rules::remove(self.0.ours.node).await?;
        }
        Ok(left)
    }

    /// Keeps the wanted networks whole for as long as the agent lives.
    pub async fn keep(
        self,
        engine: Engine,
        mut wanted: watch::Receiver<Vec<NetworkRoute>>,
        events: mpsc::Sender<Event>,
    ) {
        let mut last = Ok(());
        let mut busy = false;
        loop {
            let networks = wanted.borrow_and_update().clone();
            if busy || !networks.is_empty() {
                let mended = match self.make(&engine, &networks).await {
                    Ok(()) => self.tidy(&engine, &networks).await,
                    Err(error) => Err(error),
                };
                busy = mended != Ok(false);
                let outcome = mended.map(drop);
                if outcome != last {
                    let problems: Vec<String> = outcome.clone().err().into_iter().collect();
                    for problem in &problems {
                        tracing::error!(problem, "a network of this node is not whole");
                    }
                    if events.send(Event::Problems { of: Part::Networks, problems }).await.is_err() {
                        return;
                    }
                }
                last = outcome;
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
        self.tidy(engine, &[]).await.map(drop)
    }

    /// The same where the engine is gone, which would name the bridges: those that only a node's networks have.
    ///
    /// # Errors
    /// What could not be removed, in words.
    pub async fn remove_without_engine(&self) -> Result<(), String> {
        let links = std::fs::read_dir("/sys/class/net").into_iter().flatten().flatten();
        let bridges = links.filter(|link| link.path().join("bridge").is_dir());
        for name in bridges.filter_map(|bridge| bridge.file_name().into_string().ok()) {
            if plan::is_bridge_name(&name) {
                kernel::Kernel::open()?.remove_bridge(&name).await?;
            }
        }
        rules::remove(self.0.ours.node).await
    }
}
