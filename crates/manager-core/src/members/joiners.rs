//! Managers that join: whether they take the place of one that is gone, and, where an administrator
//! has to approve them, who waits for that. They ask again and again.
//!
//! Who waits is the leader's own memory, and comes back with the next question; what was said of it is in the state.

use std::{collections::BTreeMap, time::Duration};

use model::{
    access::identity::JoinRole,
    audit::Origin,
    command::Command,
    message,
    request::{ApiError, ErrorCode, JoinRequest, JoinerView, Response},
    time::Instant,
};

use crate::{members::Members, raft::Raft};

/// Who waits at once: a token is made for each.
const MAX_WAITING: usize = 32;
/// Who was not heard for so long waits no more.
const FORGOTTEN: Duration = Duration::from_secs(30);

/// A member that was not heard for so long may have lost all it had. Many heartbeats, and no burden
/// for who joins again.
const GONE: Duration = Duration::from_secs(3);

/// Who waits, by fingerprint, and when it was last heard.
#[derive(Default)]
pub(crate) struct Joiners(BTreeMap<String, (JoinerView, Instant)>);

impl Members {
    /// What a joiner is told that has to wait; `None`: it need not.
    ///
    /// # Errors
    /// It was denied, or too many wait.
    pub(crate) fn await_approval(
        &mut self,
        raft: &Raft,
        join: &JoinRequest,
        origin: &Origin,
    ) -> Result<Option<Response>, ApiError> {
        let Some(cluster) = raft.store().cluster() else { return Ok(None) };
        if join.role != JoinRole::Manager {
            return Ok(None);
        }
        may_take_place(raft, join)?;
        if !cluster.settings.approve_managers {
            return Ok(None);
        }
        let (fingerprint, name) = (join.fingerprint(), &join.facts.hostname);
        let said = cluster.judged.iter().find(|judged| judged.fingerprint == fingerprint);
        // Under another name it could take the place of a member, which nobody has approved.
        if let Some(judged) = said.filter(|judged| judged.approved && judged.name != *name) {
            let message = message!(ApprovedUnderOtherName { name, fingerprint, approved: judged.name });
            return Err(ApiError::new(ErrorCode::Denied, message));
        }
        let said = said.map(|judged| (judged.approved, judged.by.to_string()));
        let (now, since) = (raft.now().mono, raft.cluster_time());
        let Some(lead) = &mut self.lead else { return Ok(None) };
        let waiting = &mut lead.joiners.0;
        match said {
            Some((true, _)) => {
                waiting.remove(&fingerprint);
                return Ok(None);
            }
            Some((false, by)) => {
                waiting.remove(&fingerprint);
                let message = message!(JoinDenied { name, fingerprint, by });
                return Err(ApiError::new(ErrorCode::Denied, message));
            }
            None => {}
        }
        waiting.retain(|_, (_, heard)| now.since(*heard) < FORGOTTEN);
        if waiting.len() >= MAX_WAITING && !waiting.contains_key(&fingerprint) {
            let message = message!(TooManyJoiners { max: MAX_WAITING });
            return Err(ApiError::new(ErrorCode::Exhausted, message));
        }
        let view = JoinerView {
            name: name.clone(),
            address: join.address.clone(),
            fingerprint: fingerprint.clone(),
            source: origin.source.clone(),
            since,
        };
        waiting.entry(fingerprint.clone()).or_insert((view, now)).1 = now;
        Ok(Some(Response::Waits { fingerprint }))
    }

    pub(crate) fn joiner_views(&self, raft: &Raft) -> Vec<JoinerView> {
        let now = raft.now().mono;
        let waiting = self.lead.iter().flat_map(|lead| lead.joiners.0.values());
        waiting.filter(|(_, heard)| now.since(*heard) < FORGOTTEN).map(|(view, _)| view.clone()).collect()
    }

    /// A word on one that waits, by its name or the beginning of its fingerprint.
    pub(crate) fn judge_joiner(
        &self,
        raft: &Raft,
        joiner: &str,
        approved: bool,
    ) -> Result<Command, ApiError> {
        let is = |view: &JoinerView| view.name == joiner || view.fingerprint.starts_with(joiner);
        let mut found = self.joiner_views(raft).into_iter().filter(is);
        match (found.next(), found.next()) {
            (Some(JoinerView { fingerprint, name, .. }), None) => {
                Ok(Command::JudgeJoiner { fingerprint, name, approved })
            }
            (None, _) => {
                let message = message!(NoSuchJoiner { joiner });
                Err(ApiError::new(ErrorCode::NotFound, message))
            }
            (Some(_), Some(_)) => {
                let message = message!(JoinerAmbiguous { joiner });
                Err(ApiError::new(ErrorCode::Conflict, message))
            }
        }
    }
}

/// Whoever joins under the name and address of a member is that one, after a loss of all its
/// data, and takes its place: unless the member was heard lately.
fn may_take_place(raft: &Raft, join: &JoinRequest) -> Result<(), ApiError> {
    let Some(former) = raft.store().member_at(&join.facts.hostname, &join.address) else { return Ok(()) };
    if former.id != raft.config().member && raft.silent_for(former.id) >= GONE {
        return Ok(());
    }
    let message =
        message!(FormerManagerAnswers { name: former.name, id: former.id, address: former.address });
    Err(ApiError::new(ErrorCode::Unavailable, message))
}
