//! Dashboard sessions and login tokens. Each belongs to the actor of the entry that created it.

use std::sync::Arc;

use model::{
    access::{
        dashboard::{
            DashboardSession, LOGIN_TOKEN_TTL, MAX_PER_IDENTITY, MAX_SESSIONS, SESSION_TTL, SessionChange,
        },
        deployer::TokenDigest,
        identity::Identity,
    },
    command::{Answer, Rejection},
    message,
    time::ClusterTime,
};

use crate::{Store, requests::Outcome, write::Writer};

impl Store {
    /// Whether an identity has an open dashboard session with this digest.
    pub fn has_dashboard_session(&self, identity: &Identity, digest: &TokenDigest, now: ClusterTime) -> bool {
        let mut sessions = self.cluster().into_iter().flat_map(|cluster| cluster.dashboard_sessions.iter());
        sessions
            .any(|it| it.digest == *digest && it.identity == *identity && !it.is_token && it.expires > now)
    }
}

impl Writer<'_> {
    pub(super) fn change_session(&mut self, change: SessionChange) -> Outcome {
        let mut cluster = self.next_cluster()?;
        let sessions = Arc::make_mut(&mut cluster.dashboard_sessions);
        sessions.retain(|session| session.expires > self.at);
        let new = |digest, ttl, is_token| DashboardSession {
            digest,
            identity: self.actor.clone(),
            expires: self.at + ttl,
            is_token,
        };
        let is_own = |it: &DashboardSession, digest| it.identity == *self.actor && it.digest == digest;
        match change {
            SessionChange::CreateToken(token) => insert(sessions, new(token, LOGIN_TOKEN_TTL, true)),
            SessionChange::Open { session, token } => {
                if let Some(token) = token {
                    let position = sessions.iter().position(|it| it.is_token && is_own(it, token));
                    sessions.remove(position.ok_or_else(unusable_token)?);
                }
                insert(sessions, new(session, SESSION_TTL, false));
            }
            SessionChange::Close(session) => sessions.retain(|it| !is_own(it, session)),
        }
        self.put_cluster(cluster);
        Ok(Answer::Done)
    }
}

fn insert(sessions: &mut Vec<DashboardSession>, new: DashboardSession) {
    let own = || sessions.iter().enumerate().filter(|(_, it)| it.identity == new.identity);
    let oldest_own = own().next().filter(|_| own().count() >= MAX_PER_IDENTITY).map(|(position, _)| position);
    if let Some(evicted) = oldest_own.or((sessions.len() >= MAX_SESSIONS).then_some(0)) {
        sessions.remove(evicted);
    }
    sessions.push(new);
}

fn unusable_token() -> Rejection {
    Rejection::Unwelcome(message!(LoginAddressUsed))
}
