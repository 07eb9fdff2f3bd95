//! Limits the alert of a team to that team's objects.

use std::collections::BTreeSet;

use model::{
    access::Scope,
    cluster::ObjectKind,
    overview::{Overview, Problem},
    request::{ApiError, Request, ServiceRow},
    service::cron::Cron,
    stack::NAMESPACE,
};

use crate::http::Caller;

/// The services and crons of the cluster.
#[derive(Default)]
pub(super) struct Workloads {
    services: Vec<ServiceRow>,
    crons: Vec<Cron>,
}

impl Workloads {
    pub(super) async fn ask(caller: &Caller) -> Result<Self, ApiError> {
        let services = caller.ask(Request::ListServices).await?.try_into()?;
        Ok(Self { services, crons: caller.ask(Request::List(ObjectKind::Cron)).await?.try_into()? })
    }

    /// The overview with only the problems of a team's services, jobs, crons, stacks and volumes.
    pub(super) fn of_team(&self, all: &Overview, team: &Scope) -> Overview {
        let services =
            self.services.iter().map(|row| (false, &row.service.spec.name, &row.service.spec.labels));
        let crons = self.crons.iter().map(|cron| (true, &cron.spec.name, &cron.spec.job.labels));
        let (own, others): (Vec<_>, Vec<_>) =
            services.chain(crons).partition(|(_, name, labels)| team.covers(name, labels));
        let names: BTreeSet<_> = own.iter().map(|(is_cron, name, _)| (*is_cron, *name)).collect();
        let [stacks, foreign] = [own, others]
            .map(|all| BTreeSet::from_iter(all.into_iter().filter_map(|(.., labels)| labels.get(NAMESPACE))));
        let is_own = |Problem { kind, name, used_by, .. }: &&Problem| match kind.as_str() {
            "service" | "job" | "cron" => names.contains(&(kind == "cron", name)),
            "stack" => stacks.contains(name) && !foreign.contains(name),
            _ => used_by.iter().any(|user| names.contains(&(false, user)) || names.contains(&(true, user))),
        };
        Overview { problems: all.problems.iter().filter(is_own).cloned().collect(), ..all.clone() }
    }
}
