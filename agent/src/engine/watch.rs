//! The engine's events, without a gap: subscribe, list, then apply what came meanwhile; again after every break.
//!
//! The engine keeps only its last 256 events, so a listing, not a replay, is what makes up for a break. The
//! subscription asks for events from just before the listing on; what both say twice does no harm.

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    pin::pin,
    sync::atomic::Ordering,
    time::Duration,
};

use agent_core::{
    engine::{
        Cause, Change, CheckResult, ContainerChange, ContainerStatus, ContainerView, EngineError,
        EngineErrorKind, UnseenStop,
    },
    event::{EngineFacts, Event, Part},
};
use bollard::{
    Docker,
    errors::Error as DockerError,
    models::{ContainerSummary, EventActor, EventMessage, HealthStatusEnum, SystemInfo, Volume},
    query_parameters::{EventsOptionsBuilder, ListContainersOptionsBuilder, ListVolumesOptions},
};
use futures_util::{FutureExt, StreamExt, TryFutureExt, TryStreamExt, future, stream};
use model::{node::MAX_VOLUMES, service::task::Health};
use time::{OffsetDateTime, format_description::well_known::Rfc3339};
use tokio::{
    sync::mpsc,
    task::JoinSet,
    time::{Instant, timeout},
};

use super::{
    Engine,
    error::{Doing, chain, sorted},
    hidden, product, view,
};
use crate::{engine::logs::cause, kept::keeper::Keeper, ours::Ours};

/// The pauses between two tries.
const PAUSE: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(2));
/// To reach the engine and list its containers; a frozen one accepts and stays silent.
const GREETING: Duration = Duration::from_secs(20);
/// So much longer it is waited for before it is asked anew: a volume plugin may take its time.
const SLOW_GREETING: Duration = Duration::from_secs(120);
/// To tell of events that are past.
const PAST_EVENTS: Duration = Duration::from_secs(5);
/// Containers looked at together.
const LOOKS: usize = 4;
/// So long the others wait for one that the engine has locked.
const LOOK: Duration = Duration::from_secs(5);
/// How long an engine may take to clear up after a container, and to show the end of its log, before its end is acted upon.
const CLEARING: Duration = Duration::from_secs(1);
/// For how long its log is still waited for then, to tell the cause afterwards.
const LATE_CAUSE: Duration = Duration::from_secs(60);
/// Ends that are waited for together; the events keep their order.
const SETTLING: usize = 64;
/// Why nothing is relayed any more when nobody listens.
const GONE: &str = "the agent ends";
/// The only events of containers asked for: health checks alone would otherwise send six for each
/// check.
const ACTIONS: [&str; 9] =
    ["create", "start", "kill", "die", "oom", "health_status", "pause", "unpause", "destroy"];

/// Keeps the agent informed until it goes away: `EngineUp`, `EngineListed`, changes, `EngineDown`, and all over again.
/// `known`: the containers that an earlier agent had.
pub async fn watch(
    engine: Engine,
    ours: Ours,
    mut known: HashSet<String>,
    kept: Keeper,
    events: mpsc::Sender<Event>,
) {
    let mut pause = PAUSE.0;
    let mut told = String::new();
    let mut is_first = true;
    loop {
        let greeted = {
            let mut greeting =
                pin!(async { all_listed(engine.greet(ours, is_first).await?, &known, &events).await });
            match timeout(GREETING, &mut greeting).await {
                // An engine that is merely slow would never get further if it had to begin again.
                Err(_) if tell_down(late(), &mut told, &events).await => {
                    timeout(SLOW_GREETING, greeting).await
                }
                greeted => greeted,
            }
        };
        let broken = match greeted {
            Ok(Ok(greeting)) => {
                told.clear();
                is_first = false;
                known = greeting.containers.iter().map(|container| container.id.clone()).collect();
                let began = Instant::now();
                let (broken, ..) = tokio::join!(
                    relay(&engine, greeting, (&kept, &mut known), &events),
                    engine.end_former_verifiers(ours),
                    engine.finish_restores().inspect_err(|reason| {
                        tracing::warn!(reason, "a restore that was interrupted may be left unfinished");
                    })
                );
                // An engine that breaks again at once is not asked more and more often.
                if began.elapsed() > PAUSE.1 {
                    pause = PAUSE.0;
                }
                broken
            }
            Ok(Err(error)) => error.message,
            Err(_elapsed) => late(),
        };
        if !tell_down(broken, &mut told, &events).await {
            return;
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(PAUSE.1);
    }
}

fn late() -> String {
    format!("it did not list its volumes and containers within {} s", GREETING.as_secs())
}

/// Says why the engine cannot be used, unless that was `told` last. False when the agent is gone.
async fn tell_down(reason: String, told: &mut String, events: &mpsc::Sender<Event>) -> bool {
    if reason == *told {
        return true;
    }
    tracing::warn!(reason, "the engine is not reachable; containers go on, trying again");
    told.clone_from(&reason);
    events.send(Event::EngineDown { reason }).await.is_ok()
}

/// # Errors
/// One of the containers that were `known` before runs, and the engine does not list it.
async fn all_listed(
    greeting: Greeting,
    known: &HashSet<String>,
    events: &mpsc::Sender<Event>,
) -> Result<Greeting, EngineError> {
    let listed: HashSet<&String> = greeting.containers.iter().map(|container| &container.id).collect();
    let unlisted: Vec<String> = known.iter().filter(|id| !listed.contains(id)).cloned().collect();
    let problem = tokio::task::spawn_blocking(move || hidden::problem(&unlisted)).await.unwrap_or_default();
    let problems = problem.iter().cloned().collect();
    drop(events.send(Event::Problems { of: Part::Engine, problems }).await);
    problem.map_or(Ok(greeting), |problem| {
        Err(EngineError { kind: EngineErrorKind::Unavailable, message: problem.to_string() })
    })
}

type Messages = stream::BoxStream<'static, Result<EventMessage, DockerError>>;

/// An engine that was reached.
struct Greeting {
    facts: EngineFacts,
    containers: Vec<ContainerView>,
    /// Its containers outlive its restarts.
    has_live_restore: bool,
    /// What came while it listed, then everything that comes.
    changes: stream::BoxStream<'static, Result<Told, DockerError>>,
    /// Volumes that come and go, whoever makes them.
    volumes: Messages,
    images: Messages,
    /// Containers that run on without one of their networks.
    disconnected: stream::BoxStream<'static, ContainerChange>,
}

/// What the engine tells of a container.
struct Told {
    message: EventMessage,
    /// It ended, and its state says that memory was the cause. Not every engine has an event for
    /// that.
    out_of_memory: bool,
    /// It ended, and its log says why.
    cause: Option<Cause>,
    /// The engine to ask for that, where it has not answered in time.
    ask_later: Option<Docker>,
}

impl Engine {
    async fn greet(&self, ours: Ours, is_first: bool) -> Result<Greeting, EngineError> {
        let using = |error| sorted(Doing::Use, &error);
        let client = self.renegotiate().await.map_err(using)?;
        let version = client.version().await.map_err(using)?;
        product::judge(&version)
            .map_err(|message| EngineError { kind: EngineErrorKind::Unavailable, message })?;
        let info = client.info().await.map_err(using)?;
        product::judge_network(&info)
            .map_err(|message| EngineError { kind: EngineErrorKind::Unavailable, message })?;
        let listed = client.list_volumes(None::<ListVolumesOptions>).await.map_err(using)?;

        self.knows_root(info.docker_root_dir.as_deref());
        let mut store = info.driver_status.iter().flatten().flatten();
        self.0.has_snapshotter.store(store.any(|it| it == "io.containerd.snapshotter.v1"), Ordering::Relaxed);
        let images = subscribe(
            &client,
            &info,
            ("image", &["import", "load", "tag", "untag", "delete"]),
            HashMap::new(),
        );
        let local_repositories = self.local_repositories().await.unwrap_or_default();
        let facts =
            EngineFacts { volumes: named(listed.volumes), local_repositories, ..facts(&client, &info) };
        self.0.cpu_millis.store(facts.cpu_millis, Ordering::Relaxed);
        let has = |wanted: &str| info.security_options.iter().flatten().any(|option| option == wanted);
        self.0.remaps_users.store(has("name=userns"), Ordering::Relaxed);
        self.0.has_selinux.store(has("name=selinux"), Ordering::Relaxed);
        let mut changes = subscribe(&client, &info, ("container", &ACTIONS), ours.filters());
        // Docker 20.10 tells of no volume that it prunes
        // (tests/upstream/docker-prune-tells-no-destroy.sh).
        let volumes = subscribe(&client, &info, ("volume", &["create", "destroy", "prune"]), HashMap::new());
        let disconnects = subscribe(&client, &info, ("network", &["disconnect"]), HashMap::new());
        let disconnects = disconnects.take_while(|message| future::ready(message.is_ok()));
        let asked = client.clone();
        let disconnected = disconnects.map(move |message| disconnected(asked.clone(), message));
        let disconnected = disconnected.buffer_unordered(LOOKS).filter_map(future::ready).boxed();
        let mut meanwhile = Vec::new();
        let listing = self.list(&client, ours).and_then(|mut containers| async {
            note_signals(&client, &info, ours, &mut containers).await;
            if is_first {
                let _ = timeout(PAST_EVENTS, note_ends_with_engine(&client, &mut containers)).await;
            }
            Ok(containers)
        });
        let mut listing = pin!(listing);
        // The subscription is only sent to the engine when the stream is polled.
        let containers = loop {
            tokio::select! {
                biased;
                change = changes.next() => match change {
                    Some(change) => meanwhile.push(change),
                    None => return Err(EngineError {
                        kind: EngineErrorKind::Unavailable,
                        message: "its event stream ended at once".to_owned(),
                    }),
                },
                listed = &mut listing => break listed?,
            }
        };
        let changes = stream::iter(meanwhile).chain(changes);
        let asked = client.clone();
        let settled = changes.map(move |message| settled(asked.clone(), message)).buffered(SETTLING);
        let has_live_restore = info.live_restore_enabled == Some(true);
        Ok(Greeting {
            facts,
            containers,
            has_live_restore,
            changes: settled.boxed(),
            volumes,
            images,
            disconnected,
        })
    }

    /// All containers that carry our labels, running or not.
    ///
    /// # Errors
    /// The engine is not reachable, or does not know what it has.
    pub async fn containers(&self, ours: Ours) -> Result<Vec<ContainerView>, EngineError> {
        let client = self.renegotiate().await.map_err(|error| sorted(Doing::Use, &error))?;
        self.list(&client, ours).await
    }

    async fn list(&self, client: &Docker, ours: Ours) -> Result<Vec<ContainerView>, EngineError> {
        let options = ListContainersOptionsBuilder::new().all(true).filters(&ours.filters()).build();
        let listed =
            client.list_containers(Some(options)).await.map_err(|error| sorted(Doing::Use, &error))?;
        let views = self.look_at(listed.clone(), LOOK).await?;
        // Then it is the engine that is slow, or hangs.
        if views.len() > 1 && views.iter().all(|view| view.status == ContainerStatus::Unknown) {
            return self.look_at(listed, Duration::MAX).await;
        }
        Ok(views)
    }

    /// Containers of a list; one that takes longer than `limit` is unknown.
    async fn look_at(
        &self,
        listed: Vec<ContainerSummary>,
        limit: Duration,
    ) -> Result<Vec<ContainerView>, EngineError> {
        let looks = listed.into_iter().map(|summary| async move {
            let Some(id) = &summary.id else { return Ok(None) };
            match timeout(limit, self.look(id)).await {
                // Removed between the list and the look.
                Ok(Err(error)) if error.kind == EngineErrorKind::NotFound => Ok(None),
                Ok(other) => other,
                Err(_) => Ok(view::of_listed(summary, ContainerStatus::Unknown)),
            }
        });
        stream::iter(looks)
            .buffer_unordered(LOOKS)
            .try_filter_map(|view| async { Ok(view) })
            .try_collect()
            .await
    }
}

/// The message; of an end only once the engine has cleared up after it. An engine tells of an end first, and answers for
/// that container again when its network and file system are released; a successor that is made meanwhile gets in the way
/// of that and starts later, not earlier (Docker 20.10: 0.41 s after the kill, against 0.29 s).
async fn settled(client: Docker, message: Result<EventMessage, DockerError>) -> Result<Told, DockerError> {
    let message = message?;
    let (mut out_of_memory, mut cause, mut is_late) = (false, None, false);
    if let EventMessage { action: Some(action), actor: Some(EventActor { id: Some(id), .. }), .. } = &message
        && action == "die"
    {
        let look = async {
            let state = client.inspect_container(id, None).await.ok()?.state?;
            out_of_memory = state.oom_killed.unwrap_or_default();
            // Before the engine has cleared up, the last lines may not have reached the log.
            cause = cause::in_log(&client, id).await;
            Some(())
        };
        is_late = timeout(CLEARING, look).await.is_err();
    }
    Ok(Told { message, out_of_memory, cause, ask_later: is_late.then_some(client) })
}

/// What became of a container that has left a network; `None` when it has ended, as nearly all have.
async fn disconnected(client: Docker, message: Result<EventMessage, DockerError>) -> Option<ContainerChange> {
    let id = message.ok()?.actor?.attributes?.remove("container")?;
    let inspected = client.inspect_container(&id, None).await.ok()?;
    let ContainerView { labels, status, .. } = view::view(inspected, OffsetDateTime::now_utc())?;
    matches!(status, ContainerStatus::Running { check: CheckResult::Disconnected(_), .. })
        .then_some(ContainerChange { id, labels, change: Change::Health(Health::Unhealthy) })
}

/// Tells the cause of an end that was told without one, if the container's log has any.
async fn tell_cause(client: Docker, ended: ContainerChange, events: mpsc::Sender<Event>) {
    if let Ok(Some(cause)) = timeout(LATE_CAUSE, cause::in_log(&client, &ended.id)).await {
        let change = ContainerChange { change: Change::Cause(cause), ..ended };
        drop(events.send(Event::EngineChanged(change)).await);
    }
}

fn facts(client: &Docker, info: &SystemInfo) -> EngineFacts {
    let positive = |value: Option<i64>| value.and_then(|value| u64::try_from(value).ok()).unwrap_or_default();
    EngineFacts {
        version: info.server_version.clone().unwrap_or_default(),
        api: client.client_version().to_string(),
        cpu_millis: positive(info.ncpu) * 1_000,
        memory: positive(info.mem_total),
        volumes: BTreeSet::new(),
        local_repositories: BTreeSet::new(),
    }
}

/// Volumes that somebody named; the engine gives others a name of 64 digits.
pub(super) fn named(volumes: Option<Vec<Volume>>) -> BTreeSet<String> {
    let names = volumes.into_iter().flatten().map(|volume| volume.name);
    let is_named = |name: &String| name.len() != 64 || !name.bytes().all(|byte| byte.is_ascii_hexdigit());
    // Sorted first: the engine's order changes from call to call.
    let all: BTreeSet<String> = names.filter(is_named).collect();
    all.into_iter().take(MAX_VOLUMES).collect()
}

fn subscribe(
    client: &Docker,
    info: &SystemInfo,
    (kind, actions): (&str, &[&str]),
    mut filters: HashMap<String, Vec<String>>,
) -> Messages {
    filters.insert("type".to_owned(), vec![kind.to_owned()]);
    filters.insert("event".to_owned(), actions.iter().map(|action| (*action).to_owned()).collect());
    let mut options = EventsOptionsBuilder::new().filters(&filters);
    // By the engine's own clock; without it, only what happens after the subscription arrives, which is before the list.
    if let Some(now) = time_of(info) {
        options = options.since(&now);
    }
    client.events(Some(options.build())).boxed()
}

/// When the engine told of itself, by its own clock, as it takes times in a query.
fn time_of(info: &SystemInfo) -> Option<String> {
    let now = OffsetDateTime::parse(info.system_time.as_deref()?, &Rfc3339).ok()?;
    Some(format!("{}.{:09}", now.unix_timestamp(), now.nanosecond()))
}

/// Finds out which containers ended with 0 after a signal that nobody watched. An engine that
/// follows a killed one stops all containers before it listens, and only its events tell of that
/// (`tests/upstream/docker-stops-containers-before-it-listens.sh`).
async fn note_signals(client: &Docker, info: &SystemInfo, ours: Ours, containers: &mut [ContainerView]) {
    let Some(now) = time_of(info).filter(|_| containers.iter().any(ended_well)) else { return };
    let mut filters = ours.filters();
    filters.insert("event".to_owned(), vec!["kill".to_owned(), "die".to_owned()]);
    let options = EventsOptionsBuilder::new().filters(&filters).since("1").until(&now).build();
    let past = client.events(Some(options)).take_until(tokio::time::sleep(PAST_EVENTS));
    let past: Vec<EventMessage> = past.filter_map(|message| future::ready(message.ok())).collect().await;
    for container in containers.iter_mut().filter(|it| ended_well(it)) {
        let is_its = |message: &&EventMessage| {
            message.actor.as_ref().is_some_and(|it| it.id.as_ref() == Some(&container.id))
        };
        let last =
            |action| past.iter().filter(is_its).rfind(|it| it.action.as_deref() == Some(action))?.time_nano;
        let after = last("kill").zip(last("die")).map(|(signal, end)| (end - signal).max(0) / 1_000_000);
        container.unseen_stop = after.and_then(|after| after.try_into().ok()).map(UnseenStop::AfterSignal);
    }
}

/// Finds out which containers ended with 0 before this engine began. A machine that is shut down
/// stops the agent first, so nobody has seen whether the engine told them to end.
async fn note_ends_with_engine(client: &Docker, containers: &mut [ContainerView]) {
    if !containers.iter().any(ended_well) {
        return;
    }
    let began = began(client).await;
    for container in containers.iter_mut().filter(|it| ended_well(it) && it.unseen_stop.is_none()) {
        let found = client.inspect_container(&container.id, None).await.ok();
        let ended = found.and_then(|found| view::moment(&found.state?.finished_at?));
        container.unseen_stop = ended.filter(|at| *at < began).map(|_| UnseenStop::WithEngine);
    }
}

/// An engine tells no start time, but makes its default network anew when it starts without
/// containers. One that has no such network is no older than the machine's last start.
async fn began(client: &Docker) -> OffsetDateTime {
    let network = client.inspect_network("bridge", None).await.ok();
    let made = network.and_then(|network| view::moment(&network.created?));
    made.unwrap_or_else(|| OffsetDateTime::now_utc() - crate::host::clock::since_boot())
}

fn ended_well(container: &ContainerView) -> bool {
    matches!(&container.status, ContainerStatus::Ended { exit, .. } if exit.code == 0)
}

/// Tells the agent everything until the stream breaks; answers why it did.
async fn relay(
    engine: &Engine,
    greeting: Greeting,
    (kept, known): (&Keeper, &mut HashSet<String>),
    events: &mpsc::Sender<Event>,
) -> String {
    let Greeting { facts, containers, has_live_restore, changes, volumes, images, disconnected } = greeting;
    tracing::info!(version = %facts.version, api = %facts.api, containers = containers.len(), "the engine is ready");
    containers.iter().for_each(|container| kept.follow(&container.id));
    let adopted = containers.iter().filter(|_| has_live_restore).map(|it| it.id.clone()).collect();
    if events.send(Event::EngineUp(facts)).await.is_err()
        || events.send(Event::EngineListed { containers }).await.is_err()
    {
        return GONE.to_owned();
    }
    tokio::select! {
            broken = relay_containers(engine, changes, kept, known, events) => broken,
            () = engine.notice_unchecked(adopted, events).then(|()| future::pending()) => GONE.to_owned(),
            () = relay_volumes(engine, volumes, events) => GONE.to_owned(),
    () = relay_repositories(engine, images, events) => GONE.to_owned(),
            // A break of the engine is for the containers' stream to tell.
            () = disconnected.chain(stream::pending()).for_each(|change| async {
                drop(events.send(Event::EngineChanged(change)).await);
            }) => GONE.to_owned(),
        }
}

/// Managers place a replica where its volume is, also one that was made by hand or by a Swarm.
/// Returns when the agent is gone; a break of the engine is for the containers' stream to tell.
async fn relay_volumes(engine: &Engine, changes: Messages, events: &mpsc::Sender<Event>) {
    let changes = changes.take_while(|change| future::ready(change.is_ok())).chain(stream::pending());
    let mut bursts = changes.ready_chunks(SETTLING);
    loop {
        match engine.volumes_with_options().await {
            Ok(names) => drop(events.send(Event::EngineVolumesWithOptions(names)).await),
            Err(reason) => tracing::warn!(reason, "the engine does not list its volumes"),
        }
        if bursts.next().await.is_none() {
            return;
        }
        match engine.volume_names().await {
            Ok(names) => {
                if events.send(Event::EngineVolumes(names)).await.is_err() {
                    return;
                }
            }
            Err(reason) => tracing::warn!(reason, "the engine does not list its volumes"),
        }
    }
}

/// Reports which images were loaded or built here. Returns when the agent is gone.
async fn relay_repositories(engine: &Engine, changes: Messages, events: &mpsc::Sender<Event>) {
    let changes = changes.take_while(|change| future::ready(change.is_ok())).chain(stream::pending());
    let mut bursts = changes.ready_chunks(SETTLING);
    while bursts.next().await.is_some() {
        if let Some(names) = engine.local_repositories().await
            && events.send(Event::EngineRepositories(names)).await.is_err()
        {
            return;
        }
    }
}

async fn relay_containers(
    engine: &Engine,
    mut changes: stream::BoxStream<'static, Result<Told, DockerError>>,
    kept: &Keeper,
    known: &mut HashSet<String>,
    events: &mpsc::Sender<Event>,
) -> String {
    // The engine's flag stays for a container's life, so it is news only where no event said it.
    let mut told_of_memory = HashSet::new();
    let mut ends = JoinSet::new();
    known.iter().for_each(|id| drop(ends.spawn(engine.clone().notice_end(id.clone()))));
    loop {
        while ends.try_join_next().is_some() {}
        match changes.next().await {
            Some(Ok(Told { message, .. })) if engine.is_backup_pause_event(&message) => {}
            Some(Ok(Told { message, out_of_memory, cause, ask_later })) => {
                let Some(ended) = change(message) else { continue };
                let out_of_memory = out_of_memory && !told_of_memory.contains(&ended.id);
                match ended.change {
                    Change::Started => {
                        known.insert(ended.id.clone());
                        kept.follow(&ended.id);
                        ends.spawn(engine.clone().notice_end(ended.id.clone()));
                    }
                    Change::OutOfMemory => drop(told_of_memory.insert(ended.id.clone())),
                    Change::Destroyed => {
                        known.remove(&ended.id);
                        told_of_memory.remove(&ended.id);
                    }
                    _ => {}
                }
                let causes =
                    out_of_memory.then_some(Change::OutOfMemory).into_iter().chain(cause.map(Change::Cause));
                let of_it = |change| ContainerChange { change, ..ended.clone() };
                let causes: Vec<ContainerChange> = causes.map(of_it).collect();
                for change in causes.into_iter().chain([ended.clone()]) {
                    if events.send(Event::EngineChanged(change)).await.is_err() {
                        return GONE.to_owned();
                    }
                }
                if let Some(client) = ask_later {
                    tokio::spawn(tell_cause(client, ended, events.clone()));
                }
            }
            Some(Err(error)) => return chain(&error),
            None => return "its event stream ended".to_owned(),
        }
    }
}

/// `None` for what the agent need not know.
fn change(message: EventMessage) -> Option<ContainerChange> {
    let actor = message.actor?;
    let attributes = actor.attributes?;
    let change = match message.action?.as_str() {
        "create" => Change::Created,
        "start" => Change::Started,
        "kill" => Change::Signalled,
        "oom" => Change::OutOfMemory,
        "destroy" => Change::Destroyed,
        "pause" | "unpause" => Change::Health(Health::Unready),
        "die" => {
            Change::Died { code: attributes.get("exitCode").and_then(|code| code.parse().ok()).unwrap_or(-1) }
        }
        action => Change::Health(health(action.strip_prefix("health_status:")?.trim())),
    };
    Some(ContainerChange {
        id: actor.id?,
        labels: view::labels(&attributes, attributes.get("image"))?,
        change,
    })
}

fn health(word: &str) -> Health {
    view::health(match word {
        "healthy" => Some(HealthStatusEnum::HEALTHY),
        "unhealthy" => Some(HealthStatusEnum::UNHEALTHY),
        "starting" => Some(HealthStatusEnum::STARTING),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::testing::scripted;

    #[tokio::test]
    async fn an_engine_without_a_default_network_has_begun_with_its_machine() {
        let engine = scripted(|_| (404, serde_json::json!({ "message": "network bridge not found" })));
        let began = began(&engine.renegotiate().await.unwrap()).await;
        let uptime = std::fs::read_to_string("/proc/uptime").unwrap();
        let uptime: f64 = uptime.split(' ').next().unwrap().parse().unwrap();
        assert!(((OffsetDateTime::now_utc() - began).as_seconds_f64() - uptime).abs() < 10.0, "{began}");
    }
}
