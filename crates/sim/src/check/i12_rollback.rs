//! I12: a rollback is always possible once there was an update.
//!
//! A refusal is right only when there is no previous declaration, when a rollback is under way or
//! paused, when the service is being removed, or when the previous declaration has no node and the
//! present one has; one of the states between the question and its answer must say so.

use model::{
    request::{ApiError, ErrorCode, Reply},
    service::{RolloutState, Service, ServiceSpec},
    status::ReasonCode,
};
use store::Store;

use super::RECENT;
use crate::{queue::Time, world::World};

impl World {
    pub(crate) fn check_rollback(&mut self, name: &str, invoked: Time, result: &Result<Reply, ApiError>) {
        let Err(error) = result else {
            self.checks.count("rollbacks");
            return;
        };
        // A port that another service's way back needs is not free for a rollback either.
        if error.code != ErrorCode::Conflict || error.has(ReasonCode::PortKeptForRollback) {
            return;
        }
        // Of older questions not every state is kept.
        if invoked + RECENT < self.now() {
            return;
        }
        self.checks.count("refused rollbacks judged");
        let since = self.checks.recent.iter().filter(|(until, _)| *until >= invoked);
        let mut states = since.map(|(_, state)| state).chain(self.checks.frontier());
        if states.all(|state| state.service_by_name(name).is_some_and(|it| has_way_back(state, it))) {
            let what = format!("a rollback of {name} was refused: {}", error.message);
            self.violate("I12", what, vec![name.to_owned()]);
        }
    }
}

fn has_way_back(store: &Store, service: &Service) -> bool {
    let has_node = |spec: &ServiceSpec| store.nodes().any(|node| spec.template.placement.admits(node));
    let can_run = |previous: &ServiceSpec| has_node(previous) || !has_node(&service.spec);
    let state = service.rollout.as_ref().map(|rollout| rollout.paused_from.unwrap_or(rollout.state));
    service.previous.as_deref().is_some_and(can_run)
        && state != Some(RolloutState::RollingBack)
        && !service.removing
}
