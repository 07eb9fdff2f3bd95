//! I12: a rollback is always possible once there was an update.
//!
//! A refusal is right only when there is no previous declaration, when a rollback is under way or
//! paused, or when the service is being removed; one of the states between the question and its
//! answer must say so.

use model::{
    request::{ApiError, ErrorCode, Reply},
    service::{RolloutState, Service},
};

use super::RECENT;
use crate::{queue::Time, world::World};

impl World {
    pub(crate) fn check_rollback(&mut self, name: &str, invoked: Time, result: &Result<Reply, ApiError>) {
        let Err(error) = result else {
            self.checks.count("rollbacks");
            return;
        };
        // A port that another service's way back needs is not free for a rollback either.
        if error.code != ErrorCode::Conflict || error.message.contains("is needed again if") {
            return;
        }
        // Of older questions not every state is kept.
        if invoked + RECENT < self.now() || error.message.contains("until all managers are upgraded") {
            return;
        }
        self.checks.count("refused rollbacks judged");
        let since = self.checks.recent.iter().filter(|(until, _)| *until >= invoked);
        let mut states = since.map(|(_, state)| state).chain(self.checks.frontier());
        if states.all(|state| state.service_by_name(name).is_some_and(has_way_back)) {
            let what = format!("a rollback of {name} was refused: {}", error.message);
            self.violate("I12", what, vec![name.to_owned()]);
        }
    }
}

fn has_way_back(service: &Service) -> bool {
    let state = service.rollout.as_ref().map(|rollout| rollout.paused_from.unwrap_or(rollout.state));
    service.previous.is_some() && state != Some(RolloutState::RollingBack) && !service.removing
}
