//! ID tokens of pipelines, judged by the keys of the issuers that are declared.
//!
//! Read in this order: this file, [`id_token`], [`keys`], [`fetch`].

mod fetch;
mod id_token;
mod keys;

use std::time::Duration;

use model::{
    access::{
        binding::{ExchangeRequest, JobClaims, Proof},
        deployer::TokenDigest,
        issuer::Issuer,
    },
    message,
    registry::Secret,
    request::{ApiError, ErrorCode},
    time::ClusterTime,
};
use ring::digest;
use serde_json::Value;

use self::id_token::{LEEWAY, MAX_KEY_SET};
pub use self::{
    id_token::{Claims, Expected, IdToken, KeySet, Refusal},
    keys::Keys,
};

/// How old an ID token may be, whatever it says: jobs that run longer ask at their beginning.
const MAX_AGE: Duration = Duration::from_secs(6 * 3600);
/// Less than a client waits for one try, or it would take the manager for silent.
const PATIENCE: Duration = Duration::from_secs(3);

/// Verifies a job's ID token, and puts what it proves in its place.
///
/// # Errors
/// It is not accepted, or its issuer's keys cannot be fetched.
pub async fn judge(
    exchange: ExchangeRequest,
    issuers: &[Issuer],
    keys: &Keys,
    at: ClusterTime,
) -> Result<ExchangeRequest, ApiError> {
    let token = IdToken::parse(exchange.id_token.reveal()).map_err(refused)?;
    let named = token.unverified_issuer();
    let issuer = issuers.iter().find(|issuer| issuer.spec.url == named).ok_or_else(|| {
        let named: String = named.chars().take(128).collect();
        let message = message!(IssuerUnknown { named: format!("{named:?}") });
        ApiError::new(ErrorCode::Unauthenticated, message)
    })?;
    let spec = &issuer.spec;
    // The fetch goes on for the caller's next try.
    let (keys, of, shown) = (keys.clone(), spec.clone(), token.clone());
    let fetch = tokio::spawn(async move { keys.of(&of.url, of.authority.as_deref(), &shown).await });
    let fetched = tokio::time::timeout(PATIENCE, fetch).await.ok().and_then(Result::ok);
    let keys = fetched.unwrap_or_else(|| Err("it has not answered yet".into())).map_err(|why| {
        let message = message!(IssuerUnreachable { name: spec.name, detail: why });
        ApiError::new(ErrorCode::Unavailable, message)
    })?;
    let expected = Expected { issuer: &spec.url, audience: &spec.audience, max_age: MAX_AGE };
    let claims = token.verify(&keys, &expected, at.0 / 1_000_000).map_err(refused)?;
    let id = claims.id.as_deref().ok_or_else(|| refused(Refusal::Claim("jti")))?;
    let proof = Proof {
        issuer: spec.name.clone(),
        generation: issuer.generation,
        id_token: digest_of(&spec.url, id),
        claims: job_of(&claims),
        until: ClusterTime((claims.expires + LEEWAY).saturating_mul(1_000_000)),
    };
    Ok(ExchangeRequest { id_token: Secret::default(), proof: Some(Box::new(proof)), ..exchange })
}

fn refused(refusal: Refusal) -> ApiError {
    ApiError::new(ErrorCode::Unauthenticated, message!(IdTokenInvalid { detail: refusal }))
}

/// Tells one ID token of one issuer from every other.
fn digest_of(issuer: &str, id: &str) -> TokenDigest {
    let mut context = digest::Context::new(&digest::SHA256);
    for text in [issuer, id] {
        context.update(&(text.len() as u64).to_be_bytes());
        context.update(text.as_bytes());
    }
    TokenDigest(context.finish().as_ref().try_into().expect("SHA-256 yields 32 bytes"))
}

/// GitLab writes numbers as text.
fn job_of(claims: &Claims) -> JobClaims {
    let text = |name: &str| claims.text(name).unwrap_or_default().to_owned();
    let number = |name: &str| match claims.rest.get(name)? {
        Value::String(text) if text.bytes().all(|byte| byte.is_ascii_digit()) => text.parse().ok(),
        Value::Number(number) => number.as_u64(),
        _ => None,
    };
    // A number that is there and cannot be read is some other project's.
    let job_project = claims.rest.get("job_project_id").map(|_| number("job_project_id").unwrap_or(0));
    JobClaims {
        project_id: number("project_id"),
        project_path: text("project_path"),
        job_project_id: job_project,
        job_id: text("job_id"),
        ref_name: text("ref"),
        ref_type: text("ref_type"),
        ref_protected: text("ref_protected"),
        pipeline_source: text("pipeline_source"),
        environment: claims.text("environment").map(str::to_owned),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_token_is_told_from_others_by_issuer_and_id() {
        let digests = [digest_of("a", "b"), digest_of("ab", ""), digest_of("", "ab"), digest_of("a", "c")];
        let distinct: std::collections::BTreeSet<_> = digests.iter().map(|digest| digest.0).collect();
        assert_eq!(distinct.len(), digests.len());
    }
}
