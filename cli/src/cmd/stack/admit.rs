//! What would be refused of a stack is found before any of its services changes. The way back may be
//! refused too, and undoes neither a migration nor a removal.

use std::{collections::BTreeMap, sync::Arc};

use futures_util::future::join_all;
use model::{
    access::{UserRole, Whoami},
    cluster::ObjectKind,
    cron::CronSpec,
    item::ItemKind,
    obstacle::Obstacle,
    policy::{Breach, Policy, Quota, quota},
    request::{ApiError, ErrorCode, NodeView, Preview, Request},
    service::{Mode, Service, ServiceSpec},
};

use super::plan::{Change, Plan, Present, ServicePlan};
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
    services: BTreeMap<String, Arc<ServiceSpec>>,
    crons: Vec<ServiceSpec>,
    nodes: u64,
}

/// The first service for which no quota is left.
pub(super) struct Excess {
    service: String,
    breaches: Vec<Breach>,
}

impl Quotas {
    pub(super) async fn read(client: &Client) -> Result<Self, Failure> {
        let policies: Vec<Policy> = client.ask(Request::List(ObjectKind::Policy)).await?;
        if policies.iter().all(|policy| policy.spec.quota == Quota::default()) {
            return Ok(Self::default());
        }
        // Jobs end, so they are left to the managers: what is refused here would be refused there.
        let services = service::rows(client).await?.into_iter().map(|row| row.service);
        let services = services.filter(|service| !service.removing && service.job.is_none());
        let crons = cron::crons(client).await?.into_iter();
        let nodes: Vec<NodeView> = client.ask(Request::ListNodes).await?;
        Ok(Self {
            policies,
            services: services.map(|service| (service.spec.name.clone(), service.spec)).collect(),
            crons: crons
                .map(|it| ServiceSpec { name: it.spec.name.clone(), ..(*it.spec.job).clone() })
                .collect(),
            nodes: nodes.len() as u64,
        })
    }

    /// Goes through a plan in its order, after these services were removed.
    pub(super) fn excess(&self, plan: &Plan, removed: &[&Service]) -> Option<Excess> {
        let mut there: BTreeMap<&str, &ServiceSpec> =
            self.services.iter().map(|(name, spec)| (name.as_str(), &**spec)).collect();
        there.retain(|name, _| removed.iter().all(|service| service.spec.name != *name));
        changing(plan).find_map(|ServicePlan { name, spec, .. }| {
            let old = there.remove(name.as_str());
            let others: Vec<&ServiceSpec> = there.values().copied().chain(&self.crons).collect();
            let breaches = quota::judge(&self.policies, &[(old, spec)], &others, self.nodes);
            there.extend(spec.job.is_none().then_some((name.as_str(), spec)));
            (!breaches.is_empty()).then(|| Excess { service: name.clone(), breaches })
        })
    }
}

fn changing(plan: &Plan) -> impl Iterator<Item = &ServicePlan> {
    plan.services.iter().filter(|service| service.change != Change::Same)
}

/// Asks the managers about each service by itself.
///
/// # Errors
/// Roles, policies or quotas are against one, or its registry does not have its image.
pub(super) async fn ask_ahead(
    client: &Client,
    plan: &Plan,
    present: &Present,
    excess: Option<Excess>,
) -> Result<(), Failure> {
    let changes_mode = |service: &&ServicePlan| {
        let known = present.service(&service.name).filter(|_| service.change == Change::Update);
        known.is_some_and(|known| (known.spec.mode == Mode::Global) != (service.spec.mode == Mode::Global))
    };
    let previews = changing(plan).map(async |service| {
        let request = declaring(service.spec.clone(), service.change, present);
        let preview = client.ask::<Preview>(Request::Preview(Box::new(request.clone()))).await;
        let lacks_quota = excess.as_ref().is_some_and(|excess| excess.service == service.name);
        preview.is_err_and(|refusal| stays(&refusal, lacks_quota)).then_some((&service.name, request))
    });
    let (name, failure) = match (join_all(previews).await.into_iter().flatten().next(), &excess) {
        // A preview leaves no record of the refusal.
        (Some((name, request)), _) => match client.change(request).await {
            Err(failure) => (name, failure),
            Ok(_) => return Err(Failure::error("the cluster has just changed: deploy the stack again")),
        },
        (None, Some(Excess { service, breaches })) => {
            let breaches: Vec<String> = breaches.iter().map(ToString::to_string).collect();
            (service, ApiError::new(ErrorCode::Denied, breaches.join("; ")).into())
        }
        // Last, or somebody removes the service for a stack that is refused all the same.
        (None, None) => match changing(plan).find(changes_mode) {
            Some(ServicePlan { name, .. }) => {
                let advice = format!("give it another name, or first: orchctl service rm {name}");
                (name, Failure::invalid(format!("a service stays replicated or global; {advice}")))
            }
            None => return Ok(()),
        },
    };
    let message = format!("service {name}: {failure}\nno service of the stack was changed");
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
    // Each preview would be refused to a viewer, and stand in the audit as an attempt.
    let asks = client.ask::<Whoami>(Request::Whoami).await?.roles != [UserRole::Viewer];
    if !asks {
        output::note("a viewer is not told which replicas are replaced, nor what policies would refuse");
    }
    for service in changing(plan).filter(|_| asks) {
        let (spec, is_update) = (without_new_files(&service.spec, plan), service.change == Change::Update);
        let is_whole = spec == service.spec;
        let effect = match preview(client, declaring(spec, service.change, present), plan).await? {
            Some(Ok(preview)) if is_update && is_whole => Ok(preview),
            Some(Err(refusal)) if is_update || frees_nothing || stays(&refusal, false) => {
                Err(refusal.to_string())
            }
            _ => continue,
        };
        effects.insert(service.name.clone(), effect);
    }
    for (cron, _) in plan.crons.iter().filter(|_| asks) {
        let spec = CronSpec { job: Arc::new(without_new_files(&cron.job, plan)), ..cron.clone() };
        if let Some(Err(refusal)) = preview(client, Request::SetCron(Arc::new(spec)), plan).await? {
            effects.insert(cron.name.clone(), Err(refusal.to_string()));
        }
    }
    // Each may fit by itself, and not all of them.
    if frees_nothing && let Some(Excess { service, breaches }) = Quotas::read(client).await?.excess(plan, &[])
    {
        let breaches: Vec<String> = breaches.iter().map(ToString::to_string).collect();
        effects.entry(service).or_insert(Err(breaches.join("; ")));
    }
    Ok(effects)
}

fn declaring(spec: ServiceSpec, change: Change, present: &Present) -> Request {
    let spec = Arc::new(spec);
    match present.service(&spec.name).filter(|_| change == Change::Update) {
        Some(it) => Request::UpdateService { service: it.id.to_string(), expected: it.generation, spec },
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
        || refusal.problems.iter().any(|problem| Obstacle::Missing.is_in(&problem.message));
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
        _ => refusal.problems.iter().any(|problem| ["image", "mode", "ports"].contains(&&*problem.path)),
    }
}

/// Whether nothing but quotas stands against a change.
pub(super) fn is_of_quotas(refusal: &Failure) -> bool {
    match &refusal.problems[..] {
        [] => Obstacle::Quota.is_in(&refusal.message),
        problems => problems.iter().all(|problem| Obstacle::Quota.is_in(&problem.message)),
    }
}
