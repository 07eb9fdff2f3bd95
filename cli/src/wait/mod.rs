//! Waiting until a change has arrived: read, judge, and read again whenever an event concerns it.
//!
//! The cluster does the work; waiting only looks. So Ctrl-C and `--timeout` end the looking and never the change.

pub mod converge;
pub mod pinned;

#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    future::Future,
    time::{Duration, Instant},
};

use converge::{Expected, Judgement, Nodes, Verdict};
use futures_util::FutureExt as _;
use model::{
    cluster::ObjectKind,
    event::{Event, EventKind, Revision},
    id::{NodeId, ServiceId, TaskId},
    node::{Availability, NodeState},
    printable::on_one_line,
    request::{EndpointsView, ErrorCode, NodeView, Request, ServiceRow, ServiceView, TaskFilter, TaskRow},
    service::{
        Rollout, Service, Slot,
        cron::{Cron, CronSpec},
        task::Task,
    },
    status::{Message, ReasonCode},
};

use crate::{
    client::{Client, WatchItem},
    exit::{Code, Failure},
    output::{
        self,
        progress::{Line, Progress},
    },
};

/// How long a change is waited for without `--timeout`: as long as a new replica may take by default.
const DEFAULT_WAIT: Duration = Duration::from_secs(600);
/// A node that has been down for so long is not just starting its agent anew.
const STAYS_DOWN: Duration = Duration::from_secs(10);
/// A drain that takes longer says why successors wait, for which all tasks have to be read.
const SLOW_DRAIN: Duration = Duration::from_secs(10);
/// The exit code after SIGKILL.
const KILLED: i64 = 137;
/// Reasons of pending tasks change without an event; the picture follows them at this pace.
const REFRESH: Duration = Duration::from_secs(2);
/// So many of what is unfinished are named when the time is over.
const UNFINISHED_TOLD: usize = 3;
/// The most that a stop of the process counts for in [`sleep_awake`].
const STEP: Duration = Duration::from_millis(250);

/// One service that is waited for.
#[derive(Debug, Clone)]
pub struct Target {
    /// Which.
    pub id: ServiceId,
    /// Its name.
    pub name: String,
    /// What is expected of it.
    pub expected: Expected,
}

/// Returns at that time; without one, never.
pub async fn sleep_until(end: Option<Instant>) {
    match end {
        Some(end) => tokio::time::sleep_until(end.into()).await,
        None => std::future::pending().await,
    }
}

/// Sleeps for so long, not counting the time in which the process is stopped (Ctrl-Z): nobody has
/// looked meanwhile, and what is waited for may have come long ago.
pub async fn sleep_awake(mut left: Duration) {
    while !left.is_zero() {
        tokio::time::sleep(left.min(STEP)).await;
        left = left.saturating_sub(STEP);
    }
}

/// Runs `work` until it is done, the time is over, or Ctrl-C. `what` names the change that goes on.
///
/// # Errors
/// Those of `work`; exit 7 or 130 with a message that says that the change goes on.
pub async fn bounded<T>(
    client: &Client,
    what: &str,
    work: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    bounded_by(client, Some(DEFAULT_WAIT), what, work).await
}

/// The same with another limit where the user says none; without any, what is waited for must end by itself.
///
/// # Errors
/// As for [`bounded`].
pub async fn bounded_by<T>(
    client: &Client,
    limit: Option<Duration>,
    what: &str,
    work: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    client.wait_longer();
    client.unfinished.set(String::new());
    let over = async {
        match (client.deadline(), limit) {
            (None, Some(limit)) => sleep_awake(limit).await,
            (end, _) => sleep_until(end).await,
        }
    };
    tokio::select! {
        biased;
        () = crate::terminal::interrupted() => Err(Failure::new(
            Code::INTERRUPTED,
            format!("no longer waiting; {what} goes on"),
        )),
        () = over => Err(Failure::new(
            Code::DEADLINE,
            format!("not finished in time; {what} goes on (orchctl status and orchctl why NAME say what it waits for){}", client.unfinished.take()),
        )),
        done = work => done.map_err(|failure| cut_off(failure, what)),
    }
}

/// Says that the change goes on, if only the wait for it has failed. Exit 1 would mean that a job
/// has failed, and a pipeline would run it again.
fn cut_off(mut failure: Failure, what: &str) -> Failure {
    let has_no_leader = matches!(failure.api, Some(ErrorCode::Unavailable | ErrorCode::NotLeader));
    let is_away =
        failure.code == Code::ERROR && (has_no_leader || failure.has(ReasonCode::NoManagerReachable));
    if is_away {
        failure.code = Code::DEADLINE;
    }
    if is_away || failure.api == Some(ErrorCode::Unauthenticated) {
        failure.message = format!("{}\nno longer waiting; {what} goes on", failure.message);
    }
    failure
}

/// Shows the lines, and keeps some that are not done for [`bounded`]. They outlast a look at which
/// all is well: a replica that only crashes is running most of the time.
pub fn show(client: &Client, progress: &mut Progress, lines: &[Line]) {
    progress.show(lines);
    let mut open: Vec<&Line> = lines.iter().filter(|line| !line.done).collect();
    // First those that give a reason.
    open.sort_by_key(|line| !line.text.contains(": "));
    let text = |line: &Line| format!("{}: {}", line.label, on_one_line(&line.text));
    let told: Vec<String> = open.into_iter().take(UNFINISHED_TOLD).map(text).collect();
    if !told.is_empty() {
        client.unfinished.set(format!("\nlast seen: {}", told.join("\nlast seen: ")));
    }
}

/// Waits until all services are as declared after log index `index`.
///
/// # Errors
/// Exit 3 when a rollout failed, 1 when tasks ended for good, and those of the calls.
pub async fn services(
    client: &Client,
    targets: &[Target],
    index: u64,
    progress: &mut Progress,
) -> Result<Vec<ServiceView>, Failure> {
    let ids: BTreeSet<ServiceId> = targets.iter().map(|target| target.id).collect();
    let mut nodes = Nodes::new();
    let mut watched = converge::Watched::default();
    let mut warned = BTreeSet::new();
    let mut look = async || {
        let mut views = Vec::new();
        let mut lines = Vec::new();
        let mut verdicts = Vec::new();
        let (mut seen, mut steady) = (u64::MAX, None);
        for target in targets {
            let (view, at) = get(client, target).await?;
            seen = seen.min(at);
            refresh_nodes(&mut nodes, &view);

            let Judgement { verdict, lines: more } = converge::judge(&view, &target.expected, &nodes);
            steady = steady.max(watched.until(&view, &target.expected, Instant::now()));
            if let Some(warning) = converge::unpinned(&view).filter(|_| warned.insert(target.id)) {
                progress.warn(warning);
            }
            lines.extend(more);
            verdicts.push((target.name.clone(), verdict));
            views.push(view);
        }
        show(client, progress, &lines);
        Ok((conclude(verdicts)?.then_some((views, steady)), seen))
    };
    loop {
        match until(client, index, |event| concerns(event, &ids), &mut look).await? {
            (views, None) => {
                views.iter().filter_map(pinned::notice).for_each(|notice| progress.warn(notice));
                return Ok(views);
            }
            (_, Some(steady)) => sleep_until(Some(steady.min(Instant::now() + REFRESH))).await,
        }
    }
}

/// Waits until no rollout of a service is under way; `or_held`: or until it awaits a person.
///
/// # Errors
/// Those of the calls.
pub async fn idle(client: &Client, id: ServiceId, index: u64, or_held: bool) -> Result<(), Failure> {
    let is_idle = |ServiceView { service, .. }: &ServiceView| {
        !service.is_rolling()
            || (or_held && service.rollout.as_ref().is_some_and(Rollout::awaits_manual_promotion))
    };
    service(client, id, index, is_idle).await
}

/// Waits until something holds of a service.
///
/// # Errors
/// Those of the calls; `NotFound` when it is gone.
pub async fn service(
    client: &Client,
    id: ServiceId,
    index: u64,
    holds: impl Fn(&ServiceView) -> bool,
) -> Result<(), Failure> {
    let ids = BTreeSet::from([id]);
    let look = async || {
        let (view, seen) = view(client, id.to_string()).await?;
        Ok((holds(&view).then_some(()), seen))
    };
    until(client, index, |event| concerns(event, &ids), look).await
}

/// Waits until services have no container any more.
///
/// # Errors
/// Those of the calls.
pub async fn stopped(client: &Client, ids: BTreeSet<ServiceId>, index: u64) -> Result<(), Failure> {
    let look = async || {
        let (mut running, mut seen) = (0, u64::MAX);
        for id in &ids {
            let (view, at) = view(client, id.to_string()).await?;
            running += view.tasks.iter().filter(|task| task.may_have_container()).count();
            seen = seen.min(at);
        }
        Ok(((running == 0).then_some(()), seen))
    };
    until(client, index, |event| concerns(event, &ids), look).await
}

/// Waits until a job has come to its end. With `speaks` it shows its own lines as soon as it runs.
///
/// # Errors
/// It was removed meanwhile; those of the calls.
pub async fn job(
    client: &Client,
    id: ServiceId,
    index: u64,
    speaks: bool,
    progress: &mut Progress,
) -> Result<ServiceView, Failure> {
    let ids = BTreeSet::from([id]);
    let mut nodes = Nodes::new();
    let target = Target { id, name: id.to_string(), expected: Expected::default() };
    until(
        client,
        index,
        |event| concerns(event, &ids),
        async || {
            let (view, seen) = get(client, &target).await?;
            refresh_nodes(&mut nodes, &view);
            show(client, progress, &converge::job(&view, &nodes));
            if speaks && view.tasks.iter().any(|task| task.observed.attempt > 0) {
                progress.retire();
            }
            let over = view.service.job.as_ref().is_none_or(|job| job.is_over());
            Ok((over.then_some(view), seen))
        },
    )
    .await
}

/// Asks for the removal of services; returns the index of the last change.
///
/// # Errors
/// Those of the calls.
pub async fn begin_removal(client: &Client, views: &[ServiceView]) -> Result<u64, Failure> {
    let mut index = 0;
    for (done, view) in views.iter().enumerate() {
        match client.change(Request::RemoveService(view.service.id.to_string())).await {
            Ok((_, at)) => index = at,
            // Such as the run of a cron that was removed a moment ago.
            Err(gone) if gone.api == Some(ErrorCode::NotFound) => continue,
            Err(failure) => {
                for ServiceView { service, .. } in &views[..done] {
                    output::note(format!("{} is being removed", service.spec.name));
                }
                return Err(failure);
            }
        }
        warn_of_removal(view);
    }
    Ok(index)
}

/// Warns of what the removal of a service leaves behind. `view` is of before the removal.
pub fn warn_of_removal(view: &ServiceView) {
    warn_of_replicas_out_of_reach(view, |_| true);
    for volume in volumes_of_removed_nodes(view) {
        output::warn(format!(
            "service {} waited for volume {volume} of a removed node; deployed again, it may begin with an \
             empty one without waiting",
            view.service.spec.name
        ));
    }
}

/// The volumes of a service of which a replica waits whose last container was on a removed node.
fn volumes_of_removed_nodes(view: &ServiceView) -> impl Iterator<Item = &str> {
    let was_on_removed = |waiting: &Task| {
        let ran = view.tasks.iter().filter(|it| it.slot == waiting.slot && !it.observed.container.is_empty());
        let node = ran.max_by_key(|it| it.created).and_then(|it| it.node);
        node.is_some_and(|node| view.nodes.iter().all(|known| known.id != node))
    };
    let mut waiting = view.tasks.iter().filter(|task| task.is_active() && task.node.is_none());
    let waits = waiting.any(was_on_removed);
    let container = &view.service.spec.template.container;
    container.volumes().filter(move |volume| waits && container.writes_volume(volume))
}

/// Warns of the tasks that are to go, as `goes` says, and whose node is down: nobody stops them or
/// waits for them.
pub fn warn_of_replicas_out_of_reach(view: &ServiceView, goes: impl Fn(&Task) -> bool) {
    for node in view.nodes.iter().filter(|node| node.state == NodeState::Down) {
        let there = view.tasks.iter().filter(|task| task.node == Some(node.id) && task.may_have_container());
        for task in there.filter(|task| goes(task)) {
            let (name, node) = (output::event::task_name(&view.service.spec.name, task.slot), &node.name);
            output::warn(format!(
                "{name} may still run on node {node}, which is down; it stops when {node} is back"
            ));
        }
    }
}

/// The same of nodes that went down while services were removed; `views` are of before that.
pub async fn warn_of_nodes_lost_since(client: &Client, views: &[ServiceView]) {
    if views.iter().all(|view| view.nodes.is_empty()) {
        return;
    }
    // Only a warning: the removal is done, whatever becomes of this question.
    let now = nodes(client).await.unwrap_or_default();
    for mut view in views.iter().cloned() {
        let is_down = |id| now.get(&id).is_some_and(|(_, is_down)| *is_down);
        view.nodes.retain(|node| node.state != NodeState::Down && is_down(node.id));
        view.nodes.iter_mut().for_each(|node| node.state = NodeState::Down);
        warn_of_replicas_out_of_reach(&view, |_| true);
    }
}

/// Waits until services are gone.
///
/// # Errors
/// Those of the calls.
pub async fn removal(
    client: &Client,
    ids: &[ServiceId],
    index: u64,
    progress: &mut Progress,
) -> Result<(), Failure> {
    let set: BTreeSet<ServiceId> = ids.iter().copied().collect();
    let mut nodes = Nodes::new();
    until(
        client,
        index,
        |event| concerns(event, &set),
        async || {
            let mut lines = Vec::new();
            let mut seen = u64::MAX;
            let mut left = 0;
            for id in ids {
                match view(client, id.to_string()).await {
                    Ok((view, at)) => {
                        seen = seen.min(at);
                        left += 1;
                        refresh_nodes(&mut nodes, &view);
                        lines.extend(converge::judge(&view, &Expected::default(), &nodes).lines);
                    }
                    Err(failure) if failure.api == Some(ErrorCode::NotFound) => {}
                    Err(failure) => return Err(failure),
                }
            }
            show(client, progress, &lines);
            Ok(((left == 0).then_some(()), if left == 0 { index } else { seen }))
        },
    )
    .await
}

/// Waits until a node holds no container of the cluster's any more, and warns of replicas that were
/// killed there or do not run elsewhere. `or_down`: it also ends when the node stays down.
///
/// # Errors
/// Those of the calls; somebody has ended the drain.
pub async fn drained(
    client: &Client,
    node: NodeId,
    (index, or_down): (u64, bool),
    progress: &mut Progress,
) -> Result<(), Failure> {
    let of_node = |event: &Event| match &event.kind {
        EventKind::Task { node: Some(on), .. } => *on == node,
        EventKind::Node { id, .. } => *id == node,
        _ => false,
    };
    let services = service_names(client).await?;
    let (mut left, mut heard, began) = (BTreeMap::new(), Instant::now(), Instant::now());
    until(client, index, of_node, async || {
        let (view, index) = client.ask_at::<NodeView>(Request::GetNode(node.to_string())).await?;
        if view.node.spec.availability != Availability::Drain {
            let message = format!("somebody has ended the drain of node {}", view.node.facts.hostname);
            return Err(Failure::new(Code::CONFLICT, message));
        }
        let tasks: Vec<_> = view.tasks.iter().filter(|task| task.may_have_container()).collect();
        left.extend(tasks.iter().map(|task| (task.id, (task.service, task.slot))));
        let others: Vec<TaskRow> = match began.elapsed() > SLOW_DRAIN {
            true => client.ask(Request::ListTasks(TaskFilter::default())).await?,
            false => Vec::new(),
        };
        let successor = |task: &Task| {
            let mut slot =
                others.iter().filter(|row| (row.task.service, row.task.slot) == (task.service, task.slot));
            let is_alone = task.is_active() && slot.clone().filter(|row| row.task.is_active()).count() == 1;
            match slot.find_map(|row| row.task.pending.as_deref().filter(|_| row.task.is_active())) {
                Some(why) => format!("; its successor waits: {}", why.message),
                None if is_alone => format!("; it waits: orchctl why {}", view.node.facts.hostname),
                None => String::new(),
            }
        };
        let waits = match (view.node.state, view.node.facts.engine_ok) {
            (NodeState::Down, _) => "; its node is down",
            (_, false) => "; the engine of its node does not answer",
            (_, true) => "",
        };
        if view.node.state != NodeState::Down {
            heard = Instant::now();
        }
        let lines: Vec<Line> = tasks
            .iter()
            .map(|task| Line {
                label: match services.get(&task.service) {
                    Some(service) => output::event::task_name(service, task.slot),
                    None => task.id.to_string(),
                },
                text: output::rows::state(&task.observed, task.desired) + waits + &successor(task),
                done: false,
            })
            .collect();
        show(client, progress, &lines);
        Ok(((tasks.is_empty() || (or_down && heard.elapsed() > STAYS_DOWN)).then_some(()), index))
    })
    .await?;
    progress.finish();
    let rows: Vec<TaskRow> =
        client.ask(Request::ListTasks(TaskFilter { all: true, ..TaskFilter::default() })).await?;
    after_drain(&rows, &left).into_iter().for_each(output::warn);
    Ok(())
}

/// What is not well with the tasks that have `left` a node, and with their successors.
fn after_drain(rows: &[TaskRow], left: &BTreeMap<TaskId, (ServiceId, Slot)>) -> Vec<String> {
    let mut told = Vec::new();
    // By its slot: a task is forgotten at once where many successors were rejected.
    for (id, place) in left {
        let slot = || rows.iter().filter(|row| (row.task.service, row.task.slot) == *place);
        let Some(TaskRow { service, .. }) = slot().next() else { continue };
        let name = output::event::task_name(service, place.1);
        let slot = || slot().map(|row| &row.task);
        let was_killed = |task: &&Task| task.observed.exit.as_ref().is_some_and(|exit| exit.code == KILLED);
        if let Some(task) = slot().find(|task| task.id == *id).filter(was_killed) {
            told.push(format!("{name}: {}", output::rows::why(&task.observed, None)));
        }
        let next = slot().filter(|it| it.is_active()).max_by_key(|it| it.observed.is_healthy());
        if let Some(next) = next.filter(|next| !next.observed.is_healthy()) {
            let state = output::rows::state(&next.observed, next.desired);
            told.push(format!("{name} has no healthy successor yet ({state}): orchctl why {service}"));
        }
    }
    told.sort();
    told.dedup();
    told
}

/// Warns of the services and crons that need those which were removed.
pub async fn warn_of_needs(client: &Client, removed: &[&str]) {
    if removed.is_empty() {
        return;
    }
    // The removal is done, whatever becomes of this question.
    let rows: Vec<ServiceRow> = client.ask(Request::ListServices).await.unwrap_or_default();
    for other in rows.iter().map(|row| &row.service).filter(|other| !other.removing && other.job.is_none()) {
        for gone in other.spec.needs.iter().filter(|name| removed.contains(&name.as_str())) {
            let name = &other.spec.name;
            output::warn(format!("service {name} needs {gone}, and starts no new replica without it"));
        }
    }
    let crons: Vec<Cron> = client.ask(Request::List(ObjectKind::Cron)).await.unwrap_or_default();
    for CronSpec { name, job, .. } in crons.iter().map(|cron| &*cron.spec) {
        for gone in job.needs.iter().filter(|name| removed.contains(&name.as_str())) {
            output::warn(format!("cron {name} needs {gone}, and its runs wait for it"));
        }
    }
}

/// Warns if nodes say that a port of a service serves nobody, which its replicas do not show.
pub async fn warn_of_closed_ports(client: &Client, service: &Service) {
    if service.spec.ports.is_empty() {
        return;
    }
    // The change is done, whatever becomes of this question.
    let view = client.ask::<EndpointsView>(Request::GetEndpoints(service.id.to_string())).await;
    warn_of_port_problems(&service.spec.name, view.into_iter().flat_map(|view| view.problems));
}

/// The same, of the problems that the nodes report.
pub fn warn_of_port_problems(name: &str, problems: impl Iterator<Item = Message>) {
    let is_closed = |problem: &Message| {
        [ReasonCode::PortNotOpened, ReasonCode::CertificateExpired, ReasonCode::CertificateWrongHost]
            .into_iter()
            .any(|code| problem.has(code))
    };
    let mut closed = problems.filter(is_closed);
    if let Some(first) = closed.next() {
        let more = closed.next().map(|_| format!("; for the other nodes: orchctl why {name}"));
        output::warn(format!("{name}: {first}{}", more.unwrap_or_default()));
    }
}

/// Waits until no replica is on its way to another node.
///
/// # Errors
/// Those of the calls.
pub async fn moved(client: &Client, index: u64, progress: &mut Progress) -> Result<(), Failure> {
    let of_task = |event: &Event| matches!(event.kind, EventKind::Task { .. });
    until(client, index, of_task, async || {
        let request = Request::ListTasks(TaskFilter::default());
        let (rows, index) = client.ask_at::<Vec<TaskRow>>(request).await?;
        let lines: Vec<Line> = rows
            .iter()
            .filter(|row| row.task.moves && row.task.may_have_container() && !row.node_down)
            .map(|row| Line {
                label: output::event::task_name(&row.service, row.task.slot),
                text: format!("leaves {} when its successor is good", row.node),
                done: false,
            })
            .collect();
        show(client, progress, &lines);
        Ok((lines.is_empty().then_some(()), index))
    })
    .await
}

/// A service as its identity tells it, with the applied index of the answer.
///
/// # Errors
/// Those of the call.
pub async fn view(client: &Client, reference: String) -> Result<(ServiceView, u64), Failure> {
    client.ask_at(Request::GetService(reference)).await
}

/// Looks until there is a result: at once, after each relevant event that the last look cannot have seen, and now and
/// then. `look` returns the result, if there is one, and the applied index that it saw.
async fn until<T>(
    client: &Client,
    index: u64,
    relevant: impl Fn(&Event) -> bool,
    mut look: impl AsyncFnMut() -> Result<(Option<T>, u64), Failure>,
) -> Result<T, Failure> {
    let mut watch = client.watch(Some(Revision { index, ordinal: u32::MAX }));
    loop {
        let (result, seen) = look().await?;
        if let Some(result) = result {
            return Ok(result);
        }
        let is_news = |item: WatchItem| match item {
            WatchItem::Events(events) => events.iter().any(|e| e.revision.index > seen && relevant(e)),
            WatchItem::Resync(_) | WatchItem::End => true,
        };
        let news = async {
            while !is_news(watch.next().await?) {}
            // Whatever has arrived with it is covered by the same look.
            while let Some(item) = watch.next().now_or_never() {
                item?;
            }
            Ok::<(), Failure>(())
        };
        if let Ok(news) = tokio::time::timeout(REFRESH, news).await {
            news?;
        }
    }
}

fn concerns(event: &Event, services: &BTreeSet<ServiceId>) -> bool {
    match &event.kind {
        EventKind::Service { id, .. }
        | EventKind::Rollout { service: id, .. }
        | EventKind::Task { service: id, .. } => services.contains(id),
        EventKind::Node { .. } => true,
        EventKind::Member { .. }
        | EventKind::Network { .. }
        | EventKind::Token { .. }
        | EventKind::Stack { .. }
        | EventKind::Item { .. } => false,
    }
}

async fn get(client: &Client, target: &Target) -> Result<(ServiceView, u64), Failure> {
    view(client, target.id.to_string()).await.map_err(|failure| match failure.api {
        Some(ErrorCode::NotFound) => Failure::error(format!("service {} was removed meanwhile", target.name)),
        _ => failure,
    })
}

/// Whether all are done.
///
/// # Errors
/// One cannot get there by itself; with how the others stand.
fn conclude(verdicts: Vec<(String, Verdict)>) -> Result<bool, Failure> {
    let (mut failures, mut working, mut held) = (Vec::new(), Vec::new(), Vec::new());
    for (name, verdict) in verdicts {
        match verdict {
            Verdict::Converged => {}
            Verdict::Working => working.push(name),
            Verdict::Held(why) => {
                held.push((Code::CONFLICT, format!("service {name} waits for a decision: {why}")))
            }
            Verdict::RolledBack(why) => {
                failures.push((Code::ROLLED_BACK, format!("service {name} was rolled back: {why}")))
            }
            Verdict::Paused(why) => {
                failures.push((Code::ROLLED_BACK, format!("service {name} is not updated: {why}")))
            }
            Verdict::Superseded => {
                let message = format!(
                    "another change of service {name} came before this one was done: orchctl service history {name}"
                );
                failures.push((Code::CONFLICT, message));
            }
            Verdict::Failed(why) => {
                failures.push((Code::ERROR, format!("service {name} has ended with a failure: {why}")))
            }
        }
    }
    // It is no failure of this change, which is waited for first.
    failures.extend(held.into_iter().filter(|_| working.is_empty()));
    let Some(&(code, _)) = failures.first() else { return Ok(working.is_empty()) };
    let unfinished = (!working.is_empty()).then(|| format!("{UNFINISHED}{}", working.join(", ")));
    let lines: Vec<String> = failures.into_iter().map(|(_, message)| message).chain(unfinished).collect();
    Err(Failure::new(code, lines.join("\n")))
}

/// Begins the last line of a failure, which names what was still being waited for.
const UNFINISHED: &str = "not finished at that moment: ";

/// Adds the names and states of the view's nodes.
pub fn refresh_nodes(nodes: &mut Nodes, view: &ServiceView) {
    for node in &view.nodes {
        nodes.insert(node.id, (node.name.clone(), node.state == NodeState::Down || node.engine_lost));
    }
}

/// The names of all services.
///
/// # Errors
/// Those of the call.
pub async fn service_names(client: &Client) -> Result<BTreeMap<ServiceId, String>, Failure> {
    let rows: Vec<ServiceRow> = client.ask(Request::ListServices).await?;
    Ok(rows.into_iter().map(|row| (row.service.id, row.service.spec.name.clone())).collect())
}

/// Names and states of all nodes.
///
/// # Errors
/// Those of the call.
pub async fn nodes(client: &Client) -> Result<Nodes, Failure> {
    let views: Vec<NodeView> = client.ask(Request::ListNodes).await?;
    Ok(views
        .into_iter()
        .map(|v| (v.node.id, (v.node.facts.hostname, v.node.state == NodeState::Down)))
        .collect())
}
