//! `/metrics` of a node: what its containers use, what it has seen of requests, and how the agent is.
//!
//! Everything is read when somebody asks. Answers are in clear, at the address that agent.toml names; without one there are none.

use std::{
    collections::HashMap,
    convert::Infallible,
    fmt,
    net::SocketAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError, atomic::AtomicU64},
    time::Duration,
};

use bytes::Bytes;
use http::{HeaderValue, Method, Request, Response, StatusCode, header::CONTENT_TYPE};
use http_body_util::Full;
use hyper::{body::Incoming, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use mesh::control::{ServiceStats, TaskStats};
use model::traffic::WAITS_MS;
use pki::LeafCertificate;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeLabelSet, NoLabelSet},
    metrics::{MetricType, counter::Counter, family::Family, gauge::Gauge},
    registry::{Registry, Unit},
};
use telemetry::metrics::{self, gauge, number, single};
use tokio::{
    net::TcpListener,
    sync::{Semaphore, mpsc, oneshot},
    time::timeout,
};

use crate::{
    directory::Directory,
    engine::{Engine, Used},
    identity::Identity,
    ours::Ours,
    traffic::TrafficRequest,
};

/// Scrapes at once. Each asks the engine about every container.
const SCRAPES: usize = 4;
/// The engine and the traffic process answer within this, or their values are missing: Prometheus waits for 10 s.
const PATIENCE: Duration = Duration::from_secs(8);
/// Whoever has not read the answer by then gives up its place.
const READ_WITHIN: Duration = Duration::from_secs(90);
/// Until an address that cannot be listened on is tried again.
const LISTEN_AGAIN: Duration = Duration::from_secs(5);
/// Containers whose probes are remembered: more than a node has. While nobody scrapes, none is forgotten one by one.
const MAX_PROBED: usize = 4_096;

/// How long the newest probe of each container took, by the engine's id of the container.
#[derive(Debug, Clone, Default)]
pub struct Probes(Arc<Mutex<HashMap<String, Duration>>>);

impl Probes {
    /// A container was asked.
    pub fn took(&self, container: String, time: Duration) {
        let mut all = self.all();
        if all.len() >= MAX_PROBED {
            all.clear();
        }
        all.insert(container, time);
    }

    fn all(&self) -> MutexGuard<'_, HashMap<String, Duration>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Where the values come from.
#[derive(Debug, Clone)]
pub struct Sources {
    /// The engine, and whose containers in it.
    pub engine: (Engine, Ours),
    /// To the keeper of the traffic process.
    pub traffic: mpsc::UnboundedSender<TrafficRequest>,
    /// What the agent's probes took.
    pub probes: Probes,
    /// Where the node's certificate is.
    pub directory: Arc<Directory>,
}

/// What the traffic process has seen, by the names of services.
#[derive(Debug, Default)]
pub struct Counts {
    /// Of each replica, on whichever node.
    pub tasks: Vec<(String, TaskStats)>,
    /// Of each service.
    pub services: Vec<(String, ServiceStats)>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OfReplica {
    service: String,
    slot: String,
    task: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OfTask {
    service: String,
    task: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OfAnswer {
    service: String,
    task: String,
    code: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OfService {
    service: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Version {
    version: &'static str,
}

/// Answers for as long as it is polled.
pub async fn serve(address: SocketAddr, sources: Sources) {
    let listener = listen(address, LISTEN_AGAIN).await;
    let scrapes = Arc::new(Semaphore::new(SCRAPES));
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            // No file descriptor is free: others end.
            tokio::time::sleep(Duration::from_millis(100)).await;
            continue;
        };
        let Ok(place) = scrapes.clone().acquire_owned().await else { return };
        let sources = sources.clone();
        tokio::spawn(async move {
            let answer = service_fn(|request| answer(&sources, request));
            let mut server = hyper::server::conn::http1::Builder::new();
            // One answer for each connection, so that whoever is slow keeps a place for no longer than that.
            let server = server.timer(TokioTimer::new()).header_read_timeout(PATIENCE).keep_alive(false);
            drop(timeout(READ_WITHIN, server.serve_connection(TokioIo::new(stream), answer)).await);
            drop(place);
        });
    }
}

/// Waits for the address: any user of the machine can take the port, and the node works without it.
async fn listen(address: SocketAddr, pause: Duration) -> TcpListener {
    let mut told = false;
    loop {
        match TcpListener::bind(address).await {
            Ok(listener) => return listener,
            Err(error) if !told => tracing::error!(%address, %error, "metrics: cannot listen; trying again"),
            Err(_) => {}
        }
        told = true;
        tokio::time::sleep(pause).await;
    }
}

async fn answer(sources: &Sources, request: Request<Incoming>) -> Result<Response<Full<Bytes>>, Infallible> {
    let text = match (request.method(), request.uri().path()) {
        (&Method::GET, "/metrics") => text(sources).await,
        _ => return Ok(plain(StatusCode::NOT_FOUND, "only GET /metrics is answered here\n")),
    };
    let Ok(text) = text else {
        return Ok(plain(StatusCode::INTERNAL_SERVER_ERROR, "a value cannot be written\n"));
    };
    let mut response = Response::new(Full::from(text));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(metrics::CONTENT_TYPE));
    Ok(response)
}

fn plain(status: StatusCode, sentence: &'static str) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::from(sentence));
    *response.status_mut() = status;
    response
}

async fn text(sources: &Sources) -> Result<String, fmt::Error> {
    let mut registry = Registry::with_prefix("orch");
    let build = gauge(&mut registry, "agent_build_info", "The version of this agent", None);
    build.get_or_create(&Version { version: env!("CARGO_PKG_VERSION") }).set(1);
    let ends = Identity::load(&sources.directory).ok().flatten().and_then(|identity| {
        Some(LeafCertificate::from_pem(&identity.certificate).ok()?.validity.not_after.0 / 1_000_000)
    });
    let help = "When the node's certificate ends, unless the agent renews it before";
    single(&mut registry, "certificate_expiry_timestamp_seconds", help, number(ends.unwrap_or_default()));
    let (engine, ours) = &sources.engine;
    let (done, counted) = oneshot::channel();
    // Without a traffic process nobody answers.
    drop(sources.traffic.send(TrafficRequest::Count(done)));
    let (used, counted) =
        tokio::join!(timeout(PATIENCE, engine.usage(*ours, None)), timeout(PATIENCE, counted));
    containers(&mut registry, used.ok().and_then(Result::ok), &sources.probes);
    requests(&mut registry, counted.ok().and_then(Result::ok).unwrap_or_default());
    metrics::text(&registry)
}

fn containers(registry: &mut Registry, used: Option<Vec<Used>>, probes: &Probes) {
    single(registry, "engine_up", "Whether the container engine answers", used.is_some().into());
    let cpu = Family::<OfReplica, Counter<f64, AtomicU64>>::default();
    let throttled = Family::<OfReplica, Counter<f64, AtomicU64>>::default();
    let [throttled_periods, all_periods] = [(); 2].map(|()| Family::<OfReplica, Counter>::default());
    let (received, sent) = (Family::<OfReplica, Counter>::default(), Family::<OfReplica, Counter>::default());
    let memory = gauge(registry, "task_memory", "Memory in use", Some(Unit::Bytes));
    let limit = gauge(registry, "task_memory_limit", "Memory that it may use", Some(Unit::Bytes));
    let probe = Family::<OfReplica, Gauge<f64, AtomicU64>>::default();
    let used = used.unwrap_or_default();
    let mut probes = probes.all();
    probes.retain(|container, _| used.iter().any(|used| used.usage.container == *container));
    for Used { service, slot, task, throttled: waited, periods, usage } in used {
        let labels = OfReplica { service, slot, task };
        cpu.get_or_create(&labels).inc_by(Duration::from_nanos(usage.cpu_ns).as_secs_f64());
        throttled.get_or_create(&labels).inc_by(waited.as_secs_f64());
        throttled_periods.get_or_create(&labels).inc_by(periods.0);
        all_periods.get_or_create(&labels).inc_by(periods.1);
        received.get_or_create(&labels).inc_by(usage.received);
        sent.get_or_create(&labels).inc_by(usage.sent);
        memory.get_or_create(&labels).set(number(usage.memory));
        limit.get_or_create(&labels).set(number(usage.memory_limit));
        if let Some(took) = probes.get(&usage.container) {
            probe.get_or_create(&labels).set(took.as_secs_f64());
        }
    }
    let seconds = || Unit::Seconds;
    registry.register_with_unit("task_cpu", "Time on all cores together", seconds(), cpu);
    let help = "Time for which its limit kept it from running, on all cores together";
    registry.register_with_unit("task_cpu_throttled", help, seconds(), throttled);
    registry.register("task_cpu_periods", "Periods of its limit in which it ran", all_periods);
    registry.register("task_cpu_throttled_periods", "Those in which it reached the limit", throttled_periods);
    registry.register_with_unit("task_probe_duration", "What its newest probe took", seconds(), probe);
    registry.register_with_unit("task_network_received", "By its networks", Unit::Bytes, received);
    registry.register_with_unit("task_network_sent", "By its networks", Unit::Bytes, sent);
}

fn requests(registry: &mut Registry, counts: Counts) {
    let answers = Family::<OfAnswer, Counter>::default();
    let failed = Family::<OfTask, Counter>::default();
    let connections = gauge(registry, "task_connections", "Connections and requests under way", None);
    for (service, stats) in &counts.tasks {
        let task = stats.task.to_string();
        // Prometheus sees no rise in the first value of a series, and errors come in bursts.
        let is_told = |(class, count): &(usize, &u64)| **count > 0 || *class == 4;
        for (class, count) in stats.answers.iter().enumerate().filter(is_told) {
            let code = format!("{}xx", class + 1);
            let labels = OfAnswer { service: service.clone(), task: task.clone(), code };
            answers.get_or_create(&labels).inc_by(*count);
        }
        let labels = OfTask { service: service.clone(), task };
        failed.get_or_create(&labels).inc_by(stats.failed);
        connections.get_or_create(&labels).set(stats.in_flight.into());
    }
    for (service, stats) in &counts.services {
        let usual = [502, 503, 504].iter().map(|status| (status, &0));
        for (status, count) in usual.chain(&stats.refused) {
            let code = status.to_string();
            let labels = OfAnswer { service: service.clone(), task: String::new(), code };
            answers.get_or_create(&labels).inc_by(*count);
        }
    }
    let help = "Requests by the status that clients got; without a task no replica answered";
    registry.register("requests", help, answers);
    let help = "Connections and requests that a replica refused, broke or answered too late; most are tried again elsewhere";
    registry.register("task_failures", help, failed);
    registry.register_collector(Box::new(Waits(counts.services)));
}

/// How long answers took to begin: the buckets are filled already.
#[derive(Debug)]
struct Waits(Vec<(String, ServiceStats)>);

impl Collector for Waits {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let help = "From the choice of a replica to the beginning of its answer";
        let mut all = encoder.encode_descriptor(
            "request_duration",
            help,
            Some(&Unit::Seconds),
            MetricType::Histogram,
        )?;
        for (service, stats) in &self.0 {
            let bounds = WAITS_MS.iter().map(|bound| *bound as f64 / 1_000.0).chain([f64::INFINITY]);
            let buckets: Vec<_> = bounds.zip(stats.waits).collect();
            let (sum, count) = (stats.waited.as_secs_f64(), stats.waits.iter().sum());
            let labels = OfService { service: service.clone() };
            all.encode_family(&labels)?.encode_histogram::<NoLabelSet>(sum, count, &buckets, None)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn a_port_that_is_taken_is_listened_on_when_it_is_free() {
        let taken = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = taken.local_addr().unwrap();
        let mut listening = std::pin::pin!(listen(address, Duration::from_millis(1)));
        assert!(listening.as_mut().now_or_never().is_none());
        drop(taken);
        assert_eq!(listening.await.local_addr().unwrap(), address);
    }
}
