//! The sessions of pipelines.
//!
//! An ID token opens one session. It is remembered until nobody would accept it any more, also when its session has ended before: a
//! binding that is removed and made again must not let yesterday's job in again.

use std::sync::Arc;

use model::{
    access::{
        binding::{Exchange, MAX_SESSIONS, Session},
        deployer::DeployToken,
    },
    command::{Answer, Rejection},
    message,
};
use planted::Bug;

use super::expect_generation;
use crate::{requests::Outcome, resolve::missing, write::Writer};

impl Writer<'_> {
    pub(super) fn exchange(&mut self, exchange: &Exchange) -> Outcome {
        let Exchange { binding: name, issuer, job, .. } = exchange;
        let Exchange { id, id_token, until, digest, expires, .. } = *exchange;
        let mut cluster = self.next_cluster()?;
        let known = cluster.issuers.iter().find(|known| known.spec.name == *issuer);
        let known = known.ok_or_else(|| missing("issuer", issuer))?;
        expect_generation("issuer", issuer, exchange.issuer_expected, known.generation)?;
        let mut bindings = cluster.bindings.clone();
        let binding = bindings.find_mut(|binding| binding.spec.name == *name);
        let binding = binding.ok_or_else(|| missing("deploy binding", name))?;
        expect_generation("deploy binding", name, exchange.expected, binding.generation)?;
        // Who comes when the token has ended is told so; what is forgotten here can be remembered by nobody's showing it.
        if expires <= self.at || until <= self.at {
            return Err(Rejection::Unwelcome(message!(IdTokenExpired)));
        }
        let mut sessions: Vec<Session> =
            cluster.sessions.iter().filter(|session| session.until > self.at).cloned().collect();
        let used = sessions.iter().any(|session| session.id_token == id_token);
        if used && !planted::is(Bug::IdTokenForgotten) {
            let message = message!(IdTokenUsed);
            return Err(Rejection::Unwelcome(message));
        }
        if sessions.len() >= MAX_SESSIONS {
            let message = message!(TooManyPipelineSessions { max: MAX_SESSIONS });
            return Err(Rejection::Conflict(message));
        }
        let token = DeployToken {
            id,
            spec: binding.spec.grant(),
            digest,
            by: binding.by.clone(),
            created: self.at,
            expires,
            used: None,
            job: Some(job.clone()),
        };
        binding.used = Some(self.at);
        sessions.push(Session { id_token, until, issuer: issuer.clone(), token: Some(token) });
        (cluster.bindings, cluster.sessions) = (bindings, Arc::new(sessions));
        self.put_cluster(cluster);
        Ok(Answer::DeployToken { id, expires })
    }
}

/// The sessions, some of which end; their ID tokens stay known.
pub(crate) fn ended(sessions: &Arc<Vec<Session>>, ends: impl Fn(&Session) -> bool) -> Arc<Vec<Session>> {
    let after = |session: &Session| match ends(session) {
        true => Session { token: None, ..session.clone() },
        false => session.clone(),
    };
    Arc::new(sessions.iter().map(after).collect())
}
