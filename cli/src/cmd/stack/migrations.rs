//! Keeps a deployment's services in step with the jobs that run before them.

use std::{collections::BTreeMap, time::Duration};

use model::{
    id::ServiceId,
    message,
    node::NodeState,
    request::{ApiError, ErrorCode, Preview, Request, ServiceView},
    service::{
        Service, ServiceSpec,
        task::{Task, TaskState},
    },
};
use tokio::time::timeout;

use super::{
    deploy::await_job,
    plan::{Change, Plan, Present, ServicePlan},
};
use crate::{
    args::WaitFlags,
    client::Client,
    cmd::{Session, item::if_there},
    compose::Stack,
    exit::{Code, Failure},
    output::{self, progress::Progress},
    wait::{self, Target},
};

/// A release that a job has held back stops its first replica by then.
const NO_STOP_FOR: Duration = Duration::from_secs(2);

/// A migration must not run days before the service that needs it gets its release.
///
/// # Errors
/// Exit 6 when a freeze would hold that release back. `next`: only this job is asked about, whose
/// turn has come.
pub(super) async fn no_job_runs_ahead(
    client: &Client,
    plan: &Plan,
    present: &Present,
    next: Option<&str>,
) -> Result<(), Failure> {
    let runs = |job: &&ServicePlan| {
        job.spec.job.is_some() && job.change != Change::Same && next.is_none_or(|next| job.name == next)
    };
    let state = next.map_or(
        "No service of the stack was changed",
        |_| "What comes before it is deployed; deploy again then",
    );
    for service in plan.services.iter().filter(|service| service.spec.job.is_none()) {
        let known =
            present.service(&service.name).filter(|known| known.spec.template != service.spec.template);
        let job = plan.services.iter().filter(runs).find(|job| service.spec.needs.contains(&job.name));
        let Some((known, job)) = known.zip(job) else { continue };
        let (view, _) = wait::view(client, known.id.to_string()).await?;
        let has_replica = |id| view.tasks.iter().any(|task| task.is_active() && task.node == Some(id));
        if view.nodes.iter().any(|node| node.frozen && has_replica(node.id)) {
            let message = message!(JobBeforeFreezeEnds { job: job.name, service: service.name, state });
            return Err(ApiError::new(ErrorCode::Frozen, message).into());
        }
    }
    Ok(())
}

/// Waits for the jobs among the targets that a cron needs: none of its runs could begin.
///
/// # Errors
/// Those of [`await_job`].
pub(super) async fn await_jobs_of_crons(
    session: &Session,
    client: &Client,
    stack: &Stack,
    (targets, index): (&[Target], u64),
    flags: &WaitFlags,
) -> Result<(), Failure> {
    let is_needed = |job: &ServiceSpec| stack.crons.iter().any(|cron| cron.job.needs.contains(&job.name));
    for job in stack.services.iter().filter(|it| it.job.is_some() && is_needed(it) && !flags.detach) {
        let mut targets = targets.to_vec();
        targets.sort_by_key(|target| target.name == job.name);
        if targets.last().is_some_and(|last| last.name == job.name) {
            await_job(session, client, job, (&targets, index), flags).await?;
        }
    }
    Ok(())
}

/// Waits for the running jobs that the plan replaces and a service or cron needs, and says whether
/// it has waited. A migration that is stopped midway may leave a schema that no release fits.
///
/// # Errors
/// Those of the wait; exit 5 in its place with `detach`.
pub(super) async fn await_replaced_jobs(
    client: &Client,
    plan: &Plan,
    present: &Present,
    (prune, detach): (bool, bool),
) -> Result<bool, Failure> {
    let unchanged =
        |it: Failure| Failure { message: format!("{it}\nno service of the stack was changed"), ..it };
    // A new migration is needed by no service there until it has ended.
    let is_needed = |name: &String| {
        let services =
            present.services.iter().map(|it| &*it.spec).chain(plan.services.iter().map(|it| &it.spec));
        let crons = present.crons.iter().chain(plan.crons.iter().map(|(cron, _)| cron));
        services.chain(crons.map(|cron| &*cron.job)).any(|other| other.needs.contains(name))
    };
    // A job that is not declared any more may have got another name.
    let is_new =
        |it: &ServicePlan| it.spec.job.is_some() && it.change == Change::Create && is_needed(&it.name);
    let are_replaced = prune || plan.services.iter().any(is_new);
    let again = plan.services.iter().filter(|job| job.change == Change::Again).map(|job| &job.name);
    let is_job = |name: &&String| present.service(name).is_some_and(|known| known.job.is_some());
    let dropped = plan.surplus.services.iter().filter(|name| are_replaced && is_job(name));
    let mut has_waited = false;
    for name in again.chain(dropped) {
        let is_open = |known: &Service| known.job.as_ref().is_some_and(|job| !job.is_over());
        if present.service(name).is_some_and(is_open)
            && is_needed(name)
            && let Some((view, index)) = if_there(wait::view(client, name.clone()).await)?
            && view.tasks.iter().any(|task| task.is_active() && task.observed.state == TaskState::Running)
        {
            let runs = message!(JobStillRuns { name });
            if detach {
                return Err(unchanged(ApiError::new(ErrorCode::Conflict, runs).into()));
            }
            output::note(format!("{runs}; waiting for its end"));
            let (id, mut progress) = (view.service.id, Progress::new(true));
            let ended = wait::job(client, id, index, false, &mut progress);
            // Its removal is an end too.
            if let Err(failure) = wait::bounded(client, &format!("job {name}"), ended).await
                && (failure.code != Code::ERROR
                    || if_there(wait::view(client, id.to_string()).await)?.is_some())
            {
                return Err(unchanged(failure));
            }
            has_waited = true;
        }
        let needs_it = |other: &&Service| !detach && other.is_rolling() && other.spec.needs.contains(name);
        for Service { id, spec, .. } in present.services.iter().filter(needs_it) {
            let what = format!("the stop of a replica of {}", spec.name);
            if_there(wait::bounded(client, &what, await_stops(client, *id)).await).map_err(unchanged)?;
            has_waited = true;
        }
    }
    Ok(has_waited)
}

/// Waits until a service's release has no replica stopping. Its successor would have to wait for the
/// whole of the next job; the replicas after it stay as they are meanwhile.
async fn await_stops(client: &Client, id: ServiceId) -> Result<(), Failure> {
    loop {
        let (_, index) = wait::view(client, id.to_string()).await?;
        wait::service(client, id, index, |view| !has_stop(view)).await?;
        match timeout(NO_STOP_FOR, wait::service(client, id, index, has_stop)).await {
            Ok(begun) => begun?,
            Err(_) => return Ok(()),
        }
    }
}

/// Whether a replica is stopping on a node that can tell its end.
fn has_stop(view: &ServiceView) -> bool {
    let answers =
        |id| view.nodes.iter().any(|it| Some(it.id) == id && it.state != NodeState::Down && !it.engine_down);
    let stops =
        |task: &Task| !task.desired.has_container() && task.may_have_container() && answers(task.node);
    view.tasks.iter().any(stops)
}

/// What the tags mean of services that are updated only when a job has ended, by their names.
pub(super) async fn digests_before_jobs(
    client: &Client,
    plan: &Plan,
    present: &Present,
) -> BTreeMap<String, String> {
    let mut digests = BTreeMap::new();
    let later = plan.services.iter().skip_while(|it| it.spec.job.is_none() || it.change == Change::Same);
    for service in later.filter(|service| service.change == Change::Update) {
        let Some(known) = present.service(&service.name) else { continue };
        if known.spec.template != service.spec.template {
            digests
                .extend(digest_now(client, known, &service.spec).await.map(|it| (service.name.clone(), it)));
        }
    }
    digests
}

/// What a declared registry says of a declaration's tag.
async fn digest_now(client: &Client, known: &Service, spec: &ServiceSpec) -> Option<String> {
    let image = spec.template.container.image.clone();
    let deploy = Request::Deploy { service: known.id.to_string(), image, note: Box::default() };
    client.ask::<Preview>(Request::Preview(Box::new(deploy))).await.ok()?.image
}

/// The service with the image that its tag meant when the deployment began, if the tag has moved or
/// gone since: the migration that has run is that image's.
pub(super) async fn with_image_of_start(
    client: &Client,
    service: &ServicePlan,
    known: Option<&Service>,
    digest: Option<&String>,
) -> Option<ServicePlan> {
    let digest = digest?;
    if digest_now(client, known?, &service.spec).await.as_ref() == Some(digest) {
        return None;
    }
    let mut kept = service.clone();
    let tag = std::mem::replace(&mut kept.spec.template.container.image, digest.clone());
    output::warn(format!(
        "{tag} may not be what it was when this deployment began: service {} gets {digest}",
        service.name
    ));
    Some(kept)
}
