//! What containers use, as the engine counts it.

use std::{
    collections::{BTreeSet, HashMap},
    time::{Duration, SystemTime},
};

use agent_core::engine::{
    EngineError,
    labels::{SERVICE_NAME, SLOT, TASK},
};
use bollard::{
    Docker,
    models::{ContainerMemoryStats, ContainerStatsResponse, ContainerSummary},
    query_parameters::{ListContainersOptionsBuilder, StatsOptionsBuilder},
};
use futures_util::{StreamExt, stream};
use model::node::session::Usage;

use super::{
    Engine,
    error::{Doing, PATIENCE, sorted, within},
    view,
};
use crate::ours::Ours;

/// Containers that are asked about together: Docker 20.10 answers once a second
/// (`tests/upstream/docker-one-shot-stats-wait-for-a-tick.sh`).
const LOOKS: usize = 64;
/// So long the others wait for one that the engine has locked; well below the limit of a scrape.
const LOOK: Duration = Duration::from_secs(3);

/// What a replica's container uses, and whose it is.
#[derive(Debug, Clone)]
pub struct Used {
    /// The service's name.
    pub service: String,
    /// Its slot, or the node that a global service's replica is on.
    pub slot: String,
    /// The task's id.
    pub task: String,
    /// Time that it was kept from running by its own limit, on all cores together.
    pub throttled: Duration,
    /// Periods of its limit in which it was throttled, and all in which it ran.
    pub periods: (u64, u64),
    /// All else.
    pub usage: Usage,
}

impl Engine {
    /// What the running containers of these tasks use, or of all on this node; in no order.
    ///
    /// # Errors
    /// The engine cannot be asked.
    pub async fn usage(
        &self,
        ours: Ours,
        tasks: Option<&BTreeSet<String>>,
    ) -> Result<Vec<Used>, EngineError> {
        let asking = |error| sorted(Doing::Use, &error);
        let listing = async {
            let client = self.client().await.map_err(asking)?;
            let options = ListContainersOptionsBuilder::new().filters(&ours.filters()).build();
            Ok((client.list_containers(Some(options)).await.map_err(asking)?, client))
        };
        let (running, client) = within(PATIENCE, listing).await?;
        // The answer about one that is being copied would hold up all.
        let is_free = |it: &ContainerSummary| !it.id.as_ref().is_some_and(|id| self.is_copying(id));
        let is_wanted = |it: &ContainerSummary| {
            let task = it.labels.as_ref().and_then(|labels| labels.get(TASK));
            tasks.zip(task).is_none_or(|(tasks, task)| tasks.contains(task))
        };
        let looks = running
            .into_iter()
            .filter(is_wanted)
            .filter(is_free)
            .map(async |container| tokio::time::timeout(LOOK, used_by(&client, container)).await.ok()?);
        Ok(stream::iter(looks).buffer_unordered(LOOKS).filter_map(std::future::ready).collect().await)
    }
}

/// `None`: it has ended meanwhile, or is no task's.
async fn used_by(client: &Docker, container: ContainerSummary) -> Option<Used> {
    let id = container.id?;
    let labels = container.labels.unwrap_or_default();
    if view::labels(&labels, container.image.as_ref()).is_none() {
        // Somebody's copy, or a list names the image by its id because the tag has moved.
        let image = client.inspect_container(&id, None).await.ok()?.config?.image;
        view::labels(&labels, image.as_ref())?;
    }
    // Otherwise the engine takes a second to compare two readings.
    let options = StatsOptionsBuilder::new().stream(false).one_shot(true).build();
    let stats = client.stats(&id, Some(options)).next().await?.ok()?;
    let label = |key| labels.get(key).cloned().unwrap_or_default();
    let (service, slot) = (label(SERVICE_NAME), label(SLOT));
    let throttling = stats.cpu_stats.as_ref().and_then(|cpu| cpu.throttling_data.as_ref());
    let throttled = throttling.and_then(|data| data.throttled_time).unwrap_or_default();
    Some(Used {
        task: label(TASK),
        throttled: Duration::from_nanos(throttled),
        periods: throttling
            .map(|data| (data.throttled_periods.unwrap_or_default(), data.periods.unwrap_or_default()))
            .unwrap_or_default(),
        usage: Usage { label: format!("{service}.{slot}"), container: id, ..read(stats) },
        service,
        slot,
    })
}

fn read(stats: ContainerStatsResponse) -> Usage {
    let used = stats.cpu_stats.and_then(|cpu| cpu.cpu_usage?.total_usage);
    let at = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    let memory = stats.memory_stats.unwrap_or_default();
    let networks = stats.networks.unwrap_or_default();
    let disks = stats.blkio_stats.and_then(|stats| stats.io_service_bytes_recursive).unwrap_or_default();
    let on_disks = |doing: &str| {
        let counted =
            disks.iter().filter(|entry| entry.op.as_deref().is_some_and(|op| op.eq_ignore_ascii_case(doing)));
        counted.filter_map(|entry| entry.value).sum()
    };
    Usage {
        cpu_ns: used.unwrap_or_default(),
        at_ns: u64::try_from(at.as_nanos()).unwrap_or(u64::MAX),
        memory: in_use(&memory),
        memory_limit: memory.limit.unwrap_or_default(),
        received: networks.values().filter_map(|network| network.rx_bytes).sum(),
        sent: networks.values().filter_map(|network| network.tx_bytes).sum(),
        read: on_disks("read"),
        written: on_disks("write"),
        ..Usage::default()
    }
}

fn in_use(memory: &ContainerMemoryStats) -> u64 {
    let usage = memory.usage.unwrap_or_default();
    let droppable = |stats: &HashMap<String, u64>| {
        // By the first and the second version of control groups.
        stats.get("total_inactive_file").or_else(|| stats.get("inactive_file")).copied()
    };
    let droppable = memory.stats.as_ref().and_then(droppable).filter(|bytes| *bytes < usage);
    usage - droppable.unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_that_the_kernel_can_drop_are_not_in_use() {
        let of = |pairs: &[(&str, u64)]| ContainerMemoryStats {
            usage: Some(100),
            stats: Some(pairs.iter().map(|(key, bytes)| ((*key).to_owned(), *bytes)).collect()),
            ..ContainerMemoryStats::default()
        };
        assert_eq!(in_use(&of(&[("inactive_file", 40)])), 60);
        assert_eq!(in_use(&of(&[("inactive_file", 1), ("total_inactive_file", 30)])), 70);
        assert_eq!(in_use(&of(&[("inactive_file", 400)])), 100);
    }
}
