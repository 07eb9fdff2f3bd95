//! Sessions of pipelines: a job's ID token, which the shell has verified, for a deploy token that lives for an hour at most.
//!
//! Which keys verified it, which binding lets the job in and whether the token was used before are decided on one state; applying the
//! session asks again whether issuer and binding are still those.

use std::time::Duration;

use model::{
    binding::{Exchange, ExchangeRequest, MAX_SESSION, choose},
    command::Command,
    id::{DeployTokenId, NodeId},
    message,
    request::{ApiError, ErrorCode},
    time::ClusterTime,
};
use store::Store;

use crate::Manager;

impl Manager {
    /// The time that the next entry would get: never before that of an entry, whichever manager's clock it was.
    pub fn cluster_time(&self) -> ClusterTime {
        self.stamps.peek(self.now)
    }

    /// The state as of now. The store's own time is that of its last entry, which in a quiet
    /// cluster may be from before a freeze began or ended.
    pub(crate) fn present(&self) -> Store {
        self.store.seen_at(self.cluster_time())
    }

    /// Whether a window of a freeze is open for a node now.
    pub(crate) fn is_frozen(&self, node: NodeId) -> bool {
        self.store.freeze_of(node, self.cluster_time()).is_some()
    }

    /// What the cluster's time was so long ago.
    pub(crate) fn time_before(&self, ago: Duration) -> ClusterTime {
        let ago = u64::try_from(ago.as_micros()).unwrap_or(u64::MAX);
        ClusterTime(self.cluster_time().0.saturating_sub(ago))
    }

    /// # Errors
    /// Denied: no binding lets the job in; the message names the rule. Unavailable: nobody has verified the token.
    pub(crate) fn exchange(&mut self, exchange: ExchangeRequest) -> Result<Command, ApiError> {
        let ExchangeRequest { binding: named, digest, proof, .. } = exchange;
        let Some(proof) = proof else {
            // The lead came here after the shell had looked.
            return Err(ApiError::new(ErrorCode::Unavailable, message!(LeaderJustChanged)));
        };
        let bindings = self.store.bindings();
        let chosen = choose(bindings, &proof.issuer, named.as_deref(), &proof.claims);
        let chosen = chosen.map_err(|why| {
            let message = message!(IdTokenRefused { detail: why });
            ApiError::new(ErrorCode::Denied, message)
        })?;
        let (binding, expected) = (chosen.spec.name.clone(), chosen.generation);
        let expires = proof.until.min(self.cluster_time() + MAX_SESSION);
        Ok(Command::Exchange(Box::new(Exchange {
            id: DeployTokenId(self.next_id()),
            binding,
            expected,
            issuer: proof.issuer,
            issuer_expected: proof.generation,
            id_token: proof.id_token,
            until: proof.until,
            digest,
            expires,
            job: proof.claims.words(),
        })))
    }
}
