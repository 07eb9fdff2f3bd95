//! The rules for a request about a stack.

use std::collections::BTreeSet;

use super::{validate_cron, validate_item, validate_network, validate_service};
use crate::{
    problems::{Problem, Problems},
    stack::{NAMESPACE, StackAction, StackObjectKind, StackRequest, is_of},
};

/// The limit of a label's value is higher, but no service's name could begin with a longer one.
const MAX_NAME: usize = 63;
/// Each revision stores the spared objects.
const MAX_SPARED: usize = 2_048;
const MAX_SPARED_NAME: usize = 256;

pub(super) fn validate_stack(StackRequest { name, action, .. }: &StackRequest) -> Vec<Problem> {
    let mut problems = Problems::default();
    if name.is_empty() || name.len() > MAX_NAME {
        problems.add("name", format!("a stack's name has 1 to {MAX_NAME} characters"));
    }
    let StackAction::Deploy { spec, .. } = action else { return problems.0 };
    if spec.services.is_empty() && spec.crons.is_empty() {
        problems.add("services", "a stack needs a service or a cron");
    }
    problems.at_most(spec.spared.len(), MAX_SPARED, "spared", "objects");
    problems.ensure(spec.spared.iter().all(|it| it.name.len() <= MAX_SPARED_NAME), "spared", || {
        format!("a name has at most {MAX_SPARED_NAME} characters")
    });
    let services = spec
        .services
        .iter()
        .map(|it| (StackObjectKind::Service.named(&it.name), &it.labels, validate_service(it)));
    let crons = spec
        .crons
        .iter()
        .map(|it| (StackObjectKind::Cron.named(&it.name), &it.job.labels, validate_cron(it)));
    let networks = spec
        .networks
        .iter()
        .map(|it| (StackObjectKind::Network.named(&it.name), &it.labels, validate_network(it)));
    let items = spec.items.iter().map(|it| {
        let found = validate_item(&it.spec, &it.value);
        (StackObjectKind::from(it.spec.kind).named(&it.spec.name), &it.spec.labels, found)
    });
    let mut seen = BTreeSet::new();
    for (object, labels, found) in services.chain(crons).chain(networks).chain(items) {
        let path = format!("{}s.{}", object.kind, object.name);
        problems.0.extend(found.into_iter().map(|it| Problem { path: format!("{path}.{}", it.path), ..it }));
        if !is_of(name, labels) {
            problems.add(&path, format!("its label {NAMESPACE} must be {name}"));
        }
        if !seen.insert(object) {
            problems.add(&path, "it is declared twice");
        }
    }
    problems.0
}
