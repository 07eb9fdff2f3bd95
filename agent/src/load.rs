//! Measures the load of replicas for the managers' autoscaler.

use std::{collections::BTreeSet, time::Duration};

use model::{id::TaskId, service::autoscale::LoadSample};
use tokio::{
    sync::{mpsc, oneshot},
    time::timeout,
};

use crate::{engine::Engine, ours::Ours, traffic::TrafficRequest};

/// Less than the autoscaler's round.
const PATIENCE: Duration = Duration::from_secs(4);

/// The CPU time of the `cpu` tasks, and the requests in flight to the `requests` tasks. `None` if the engine or the
/// proxy does not answer: silence must not read as no load.
pub async fn measure(
    (engine, ours): (Engine, Ours),
    proxy: mpsc::UnboundedSender<TrafficRequest>,
    cpu: Vec<TaskId>,
    requests: Vec<TaskId>,
) -> Option<Vec<LoadSample>> {
    let of_engine = async {
        let wanted: BTreeSet<String> = cpu.iter().map(TaskId::to_string).collect();
        let used = if cpu.is_empty() { Vec::new() } else { engine.usage(ours, Some(&wanted)).await.ok()? };
        let samples = used.into_iter().filter_map(|used| {
            Some(LoadSample {
                task: used.task.parse().ok()?,
                cpu: Some((used.usage.cpu_ns, used.usage.at_ns)),
                in_flight: 0,
            })
        });
        Some(samples.collect::<Vec<_>>())
    };
    let of_proxy = async {
        if requests.is_empty() {
            return Some(Vec::new());
        }
        let (done, counted) = oneshot::channel();
        proxy.send(TrafficRequest::Count(done)).ok()?;
        let stats = counted.await.ok()?.tasks.into_iter().filter(|(_, stats)| requests.contains(&stats.task));
        Some(
            stats
                .map(|(_, stats)| LoadSample { task: stats.task, cpu: None, in_flight: stats.in_flight })
                .collect(),
        )
    };
    let (of_engine, of_proxy) = timeout(PATIENCE, async { tokio::join!(of_engine, of_proxy) }).await.ok()?;
    Some([of_engine?, of_proxy?].concat())
}
