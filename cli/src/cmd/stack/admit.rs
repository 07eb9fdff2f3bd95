//! What would be refused of a stack is found before any of its services changes. The way back may be
//! refused too, and undoes neither a migration nor a removal.

use std::{collections::BTreeMap, sync::Arc};

use futures_util::future::join_all;
use model::{
    access::{UserRole, Whoami},
    cluster::{Object, ObjectKind},
    policy::{Breach, Policy, Quota, quota},
    request::{ApiError, ErrorCode, NodeView, Preview, Request},
    service::{Mode, Service, ServiceSpec, cron::CronSpec, item::ItemKind, job::JobStatus},
    status::{Message, ReasonCode},
};

use super::{
    deploy::competes,
    plan::{Change, Plan, Present, ServicePlan},
};
use crate::{
    client::Client,
    cmd::{cron, service},
    exit::Failure,
    output,
};

/// The cluster's quotas, and what they count.
#[derive(Default)]
pub(super) struct Quotas {
    policies: Vec<Policy>,
    services: Vec<Arc<ServiceSpec>>,
    crons: Vec<ServiceSpec>,
    nodes: u64,
}

/// The first service or cron for which no quota is left.
pub(super) struct Excess {
    kind: &'static str,
    name: String,
    breaches: Vec<Breach>,
}

impl Quotas {
    pub(super) async fn read(client: &Client) -> Result<Self, Failure> {
        let policies: Vec<Policy> = client.ask(Request::List(ObjectKind::Policy)).await?;
        if policies.iter().all(|policy| policy.spec.quota == Quota::default()) {
            return Ok(Self::default());
        }
        // A cron counts for its runs.
        let counts = |job: &JobStatus| !job.is_over() && job.cron.is_none();
        let services = service::rows(client).await?.into_iter().map(|row| row.service);
        let services =
            services.filter(|service| !service.removing && service.job.as_ref().is_none_or(counts));
        let crons = cron::crons(client).await?.into_iter();
        let nodes: Vec<NodeView> = client.ask(Request::ListNodes).await?;
        Ok(Self {
            policies,
            services: services.map(|service| service.spec).collect(),
            crons: crons.map(|cron| as_counted(&cron.spec)).collect(),
            nodes: nodes.len() as u64,
        })
    }

    /// Goes through a plan as a deployment does, after these services were removed.
    pub(super) fn excess(&self, plan: &Plan, present: &Present, removed: &[&Service]) -> Option<Excess> {
        let mut there: BTreeMap<_, &ServiceSpec> = BTreeMap::new();
        let stays = |spec: &&Arc<ServiceSpec>| removed.iter().all(|service| service.spec.name != spec.name);
        there.extend(self.services.iter().filter(stays).map(|spec| (("service", &spec.name), &**spec)));
        there.extend(self.crons.iter().map(|spec| (("cron", &spec.name), spec)));
        let mut services: Vec<&ServicePlan> = changing(plan).collect();
        services.sort_by_key(|service| !service.shrinks(present));
        let crons: Vec<ServiceSpec> = plan.crons.iter().map(|(cron, _)| as_counted(cron)).collect();
        let services = services.into_iter().map(|service| ("service", &service.spec));
        services.chain(crons.iter().map(|spec| ("cron", spec))).find_map(|(kind, spec)| {
            let old = there.remove(&(kind, &spec.name));
            let others: Vec<&ServiceSpec> = there.values().copied().collect();
            let breaches = quota::judge(&self.policies, &[(old, spec)], &others, self.nodes);
            there.extend((kind == "cron" || spec.job.is_none()).then_some(((kind, &spec.name), spec)));
            (!breaches.is_empty()).then(|| Excess { kind, name: spec.name.clone(), breaches })
        })
    }
}

impl Excess {
    fn why(&self) -> Message {
        Message::join(self.breaches.iter().map(|breach| breach.problem().with_path()))
    }
}

/// Quotas count a cron as its job under its own name.
fn as_counted(cron: &CronSpec) -> ServiceSpec {
    ServiceSpec { name: cron.name.clone(), ..(*cron.job).clone() }
}

fn changing(plan: &Plan) -> impl Iterator<Item = &ServicePlan> {
    plan.services.iter().filter(|service| service.change != Change::Same)
}

/// Asks the managers about each service and cron by itself.
///
/// # Errors
/// Roles, policies or quotas are against one, its registry does not have its image, or a service
/// outside the stack has its port or volume.
pub(super) async fn ask_ahead(
    client: &Client,
    plan: &Plan,
    present: &Present,
    excess: Option<Excess>,
) -> Result<(), Failure> {
    // Crons come last, where nothing is taken back for them.
    for (cron, _) in &plan.crons {
        let preview = client
            .ask::<Preview>(Request::Preview(Box::new(Request::put(Object::Cron(cron.clone().into())))));
        if let Some(refusal) = preview.await.err().filter(|it| !is_left_to_excess(it, plan)) {
            return Err(refusal);
        }
    }
    let changes_mode = |service: &&ServicePlan| {
        let known = present.service(&service.name).filter(|_| service.change == Change::Update);
        known.is_some_and(|known| (known.spec.mode == Mode::Global) != (service.spec.mode == Mode::Global))
    };
    let previews = changing(plan).map(async |service| {
        let request = declaring(service.spec.clone(), service.change, present);
        let preview = client.ask::<Preview>(Request::Preview(Box::new(request.clone()))).await;
        let lacks_quota = excess.as_ref().is_some_and(|it| it.kind == "service" && it.name == service.name);
        let refusal = preview.err()?;
        (stays(&refusal, lacks_quota) || is_for_outsider(client, &refusal, &service.spec, present).await)
            .then_some((&service.name, request))
    });
    let (kind, name, failure) = match (join_all(previews).await.into_iter().flatten().next(), &excess) {
        // A preview leaves no record of the refusal.
        (Some((name, request)), _) => match client.change(request).await {
            Err(failure) => ("service", name, failure),
            Ok(_) => return Err(Failure::error("the cluster has just changed: deploy the stack again")),
        },
        (None, Some(excess)) => {
            (excess.kind, &excess.name, ApiError::new(ErrorCode::Denied, excess.why()).into())
        }
        // Last, or somebody removes the service for a stack that is refused all the same.
        (None, None) => match changing(plan).find(changes_mode) {
            Some(ServicePlan { name, .. }) => {
                let advice = format!("give it another name, or first: orchctl service rm {name}");
                ("service", name, Failure::invalid(format!("a service stays replicated or global; {advice}")))
            }
            None => return Ok(()),
        },
    };
    let message = format!("{kind} {name}: {failure}\nno service of the stack was changed");
    Err(Failure { message, problems: Vec::new(), ..failure })
}

/// For `stack diff`, by name: what updates would do, and why a service or cron would be refused.
///
/// # Errors
/// The managers do not answer.
pub(super) async fn effects(
    client: &Client,
    plan: &Plan,
    present: &Present,
) -> Result<BTreeMap<String, Result<Preview, String>>, Failure> {
    let mut effects = BTreeMap::new();
    if !plan.changes_services() {
        return Ok(effects);
    }
    let frees_nothing =
        plan.surplus.services.is_empty() && changing(plan).all(|it| it.change == Change::Create);
    // Each preview would be refused to a viewer.
    let roles = client.ask::<Whoami>(Request::Whoami).await?.roles;
    let asks = !matches!(roles[..], [UserRole::Viewer | UserRole::TeamViewer(_)]);
    if !asks {
        output::note("a viewer is not told which replicas are replaced, nor what policies would refuse");
    }
    for service in changing(plan).filter(|_| asks) {
        let (spec, is_update) = (without_new_files(&service.spec, plan), service.change == Change::Update);
        let is_whole = spec == service.spec;
        let effect = match preview(client, declaring(spec, service.change, present), plan).await? {
            Some(Ok(preview)) if is_update && is_whole => Ok(preview),
            Some(Err(refusal)) if is_left_to_excess(&refusal, plan) => continue,
            Some(Err(refusal))
                if (is_update || frees_nothing || stays(&refusal, false))
                    || is_for_outsider(client, &refusal, &service.spec, present).await =>
            {
                Err(refusal.to_string())
            }
            _ => continue,
        };
        effects.insert(service.name.clone(), effect);
    }
    for (cron, _) in plan.crons.iter().filter(|_| asks) {
        let spec = CronSpec { job: Arc::new(without_new_files(&cron.job, plan)), ..cron.clone() };
        if let Some(Err(refusal)) = preview(client, Request::put(Object::Cron(Arc::new(spec))), plan).await?
            && !is_left_to_excess(&refusal, plan)
        {
            effects.insert(cron.name.clone(), Err(refusal.to_string()));
        }
    }
    // Each may fit by itself, and not all of them.
    let quotas = Quotas::read(client).await?;
    if let Some(excess) = quotas.excess(plan, present, &[]) {
        let surplus: Vec<&Service> =
            plan.surplus.services.iter().filter_map(|it| present.service(it)).collect();
        let unless =
            if quotas.excess(plan, present, &surplus).is_none() { ", unless with --prune" } else { "" };
        if effects.get(&excess.name).is_none_or(Result::is_ok) {
            effects.insert(excess.name.clone(), Err(format!("{}{unless}", excess.why())));
        }
    }
    Ok(effects)
}

fn declaring(spec: ServiceSpec, change: Change, present: &Present) -> Request {
    let spec = Arc::new(spec);
    match present.service(&spec.name).filter(|_| change == Change::Update) {
        Some(it) => Request::UpdateService {
            service: it.id.to_string(),
            expected: it.generation,
            spec,
            keeps_image: false,
        },
        None => Request::CreateService(spec),
    }
}

/// The managers look for secrets and configs before they ask the policies.
fn without_new_files(spec: &ServiceSpec, plan: &Plan) -> ServiceSpec {
    let is_new = |kind: ItemKind, name: &str| {
        plan.files.iter().any(|(file, is_new)| *is_new && file.kind == kind && file.name == name)
    };
    let mut spec = spec.clone();
    spec.template.container.secrets.retain(|mount| !is_new(ItemKind::Secret, &mount.name));
    spec.template.container.configs.retain(|mount| !is_new(ItemKind::Config, &mount.name));
    spec
}

/// What the managers say of a change; `None`: it only lacks what the deployment makes first.
async fn preview(
    client: &Client,
    change: Request,
    plan: &Plan,
) -> Result<Option<Result<Preview, Failure>>, Failure> {
    match client.ask::<Preview>(Request::Preview(Box::new(change))).await {
        Err(failure) if failure.api.is_none() => Err(failure),
        Err(refusal) if names_what_is_new(&refusal, plan) => Ok(None),
        answer => Ok(Some(answer)),
    }
}

/// Whether a refusal is for a secret, config or network that the plan is yet to make.
fn names_what_is_new(refusal: &Failure, plan: &Plan) -> bool {
    let files = plan.files.iter().filter(|(_, is_new)| *is_new).map(|(file, _)| &file.name);
    let mut new = files.chain(plan.networks.iter().map(|network| &network.name));
    let is_missing = refusal.api == Some(ErrorCode::NotFound)
        || refusal.problems.iter().any(|problem| problem.message.is(ReasonCode::ReferenceMissing));
    is_missing
        && new.any(|name| {
            refusal.names(name) || refusal.problems.iter().any(|it| it.path.ends_with(&format!(".{name}")))
        })
}

/// Whether a refusal will be the same when other services of the stack have changed. A port, a
/// volume or quota may be free by then.
fn stays(refusal: &Failure, lacks_quota: bool) -> bool {
    match refusal.api {
        Some(ErrorCode::Denied) => lacks_quota || !is_of_quotas(refusal),
        _ => refusal.problems.iter().any(|problem| {
            ["image", "mode", "ports", "failover"].contains(&&*problem.path)
                || problem.path.ends_with("].source")
        }),
    }
}

/// Whether a refusal is for a port or volume of a service that no deployment of the stack changes.
async fn is_for_outsider(client: &Client, refusal: &Failure, spec: &ServiceSpec, present: &Present) -> bool {
    if !matches!(refusal.api, Some(ErrorCode::Conflict | ErrorCode::Invalid)) {
        return false;
    }
    let mut others = service::rows(client).await.unwrap_or_default().into_iter().map(|row| row.service);
    others.any(|Service { spec: other, removing, job, .. }| {
        let may_end = removing || job.is_some() || present.service(&other.name).is_some();
        !may_end && competes(&other, spec) && refusal.names(&other.name)
    })
}

/// Whether only quotas are against a change, and other changes of the plan may make room.
fn is_left_to_excess(refusal: &Failure, plan: &Plan) -> bool {
    let changes = changing(plan).count() + plan.crons.len() + plan.surplus.services.len();
    refusal.api == Some(ErrorCode::Denied) && is_of_quotas(refusal) && changes > 1
}

/// Whether nothing but quotas stands against a change.
pub(super) fn is_of_quotas(refusal: &Failure) -> bool {
    match &refusal.problems[..] {
        [] => refusal.has(ReasonCode::QuotaExceeded),
        problems => problems.iter().all(|problem| problem.message.is(ReasonCode::QuotaExceeded)),
    }
}
