//! Sessions of pipelines: a job's ID token, which the shell has verified, for a deploy token that lives for an hour at most.
//!
//! Which keys verified it, which binding lets the job in and whether the token was used before are decided on one state; applying the
//! session asks again whether issuer and binding are still those.

use model::{
    access::binding::{Exchange, ExchangeRequest, MAX_SESSION, choose},
    command::Command,
    id::DeployTokenId,
    message,
    request::{ApiError, ErrorCode},
};

use crate::{effects::Effects, raft::Raft};

/// # Errors
/// Denied: no binding lets the job in; the message names the rule. Unavailable: nobody has verified the token.
pub(crate) fn exchange_id_token(
    raft: &Raft,
    effects: &mut Effects,
    exchange: ExchangeRequest,
) -> Result<Command, ApiError> {
    let ExchangeRequest { binding: named, digest, proof, .. } = exchange;
    let Some(proof) = proof else {
        // The lead came here after the shell had looked.
        return Err(ApiError::new(ErrorCode::Unavailable, message!(LeaderJustChanged)));
    };
    let bindings = raft.store().bindings();
    let chosen = choose(bindings, &proof.issuer, named.as_deref(), &proof.claims);
    let chosen = chosen.map_err(|why| {
        let message = message!(IdTokenRefused { detail: why });
        ApiError::new(ErrorCode::Denied, message)
    })?;
    let (binding, expected) = (chosen.spec.name.clone(), chosen.generation);
    let expires = proof.until.min(raft.cluster_time() + MAX_SESSION);
    Ok(Command::Exchange(Box::new(Exchange {
        id: DeployTokenId(effects.next_id()),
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
