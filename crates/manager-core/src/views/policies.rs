//! Policies: how they come, and what they say about what is there.

use std::{borrow::Cow, collections::BTreeSet};

use model::{
    access::{UserRole, identity::Identity},
    id::Generation,
    message,
    policy::{Breach, Policy, PolicySpec, Refusal},
    request::{PolicyVerdict, Waiting},
    service::ServiceSpec,
    status::{ObjectRef, SubjectKind},
    time::ClusterTime,
};
use store::{Owner, Store};

use crate::access::{Foreign, Person};

/// Services that `status` names; `policy check` names all.
const MAX_NAMED: usize = 10;

/// What would be refused if it came today, or under a policy that is only thought of.
pub(crate) fn policy_check(store: &Store, with: Option<&PolicySpec>, ownership: bool) -> Vec<PolicyVerdict> {
    let mut policies = Cow::Borrowed(store.policies());
    if let Some(spec) = with {
        let policies = policies.to_mut();
        policies.retain(|policy| policy.spec.name != spec.name);
        let (generation, set) = (Generation(0), store.time());
        policies.push(Policy { spec: spec.clone(), generation, by: Identity::Anonymous, set });
    }
    let verdicts = store.out_of_policy(&policies, ownership).into_iter();
    let verdicts = verdicts.chain(store.beyond_quotas(&policies));
    let of_others = if ownership { named_of_others(store) } else { Vec::new() };
    verdicts
        .map(|(object, refusal)| PolicyVerdict { what: object.to_string(), object, refusal })
        .chain(of_others)
        .collect()
}

/// Teams' services that name what is another team's.
fn named_of_others(store: &Store) -> Vec<PolicyVerdict> {
    let verdict = |object: ObjectRef, owner: Owner<'_>, spec: &ServiceSpec| {
        let teams = store.teams().filter(|team| owner.is_in(team)).cloned();
        let roles: Vec<UserRole> = teams.map(UserRole::Team).collect();
        let team = roles.first()?;
        let person = Person { store, identity: &Identity::Anonymous, roles: &roles };
        let breach = |foreign: Foreign| Breach {
            rule: "ownership".into(),
            policy: String::new(),
            path: String::new(),
            message: format!("{team} may not {}", foreign.doing),
            ask: format!("share it: {}", foreign.share_command(store, Some(team.clone()))),
            can_be_granted: false,
        };
        let breaches: Vec<Breach> = person.foreign_names(spec).into_iter().map(breach).collect();
        (!breaches.is_empty()).then(|| PolicyVerdict {
            what: object.to_string(),
            refusal: Refusal { what: object.to_string(), breaches },
            object,
        })
    };
    let services = store.services().filter(|service| !service.removing);
    let services = services.filter_map(|service| {
        verdict(SubjectKind::Service.named(&service.spec.name), Owner::of(&service.spec), &service.spec)
    });
    let crons = store.crons().filter_map(|cron| {
        verdict(SubjectKind::Cron.named(&cron.spec.name), Owner::of_cron(&cron.spec), &cron.spec.job)
    });
    services.chain(crons).collect()
}

/// The first of [`against_policies`].
pub(crate) fn policy_waiting(store: &Store, last_entry: ClusterTime) -> Vec<Waiting> {
    against_policies(store, last_entry).take(MAX_NAMED).collect()
}

/// What is declared against today's policies. A service goes on, and its next change is refused; a
/// cron's runs are judged each. Crons that have stopped running come first.
pub(crate) fn against_policies(store: &Store, last_entry: ClusterTime) -> impl Iterator<Item = Waiting> {
    let policies = store.policies();
    let since = policies.iter().map(|policy| policy.set).max().unwrap_or(last_entry);
    let has_stopped = |what: &ObjectRef| {
        let cron = store.cron_by_name(&what.name).filter(|_| what.kind == SubjectKind::Cron);
        cron.is_some_and(|cron| store.admits_run(&Identity::Anonymous, cron).is_err())
    };
    let mut verdicts = store.out_of_policy(policies, false);
    verdicts.sort_by_cached_key(|(what, _)| !has_stopped(what));
    let for_all = if verdicts.is_empty() { Vec::new() } else { store.out_of_policy_for_admins() };
    let for_all: BTreeSet<ObjectRef> = for_all.into_iter().map(|(what, _)| what).collect();
    verdicts.into_iter().map(move |(what, refusal)| {
        let mut rules: Vec<&str> = refusal.breaches.iter().map(|breach| breach.rule.as_str()).collect();
        rules.dedup();
        let refused = match has_stopped(&what) {
            true => "its runs are refused",
            false if for_all.contains(&what) => "runs, and a change of it would be refused",
            false => "runs, and unless an admin makes it, a change of it would be refused",
        };
        let why = message!(ViolatesPolicy { refused, rules: rules.join(", ") });
        Waiting::new(what, why, since)
    })
}
