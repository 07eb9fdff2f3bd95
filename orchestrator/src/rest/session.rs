//! `/v1/session`: who asks, and logins for browsers; see [`session`].

use ::http::{HeaderMap, StatusCode, header::SET_COOKIE};
use axum::{
    Json,
    body::Body,
    response::{IntoResponse, Response},
};
use model::{
    access::{Whoami, binding::ExchangeRequest, identity::Identity},
    command::Answer as Outcome,
    login::{LogInRequest, LoginOffer, OfferKind, Password, Proof},
    registry::Secret,
    request::{ApiError, Request as Question, Response as Answer},
};
use pki::{DeploySecret, DeployToken, KeyAndCsr, LeafCertificate};
use serde::Deserialize;
use serde_json::json;

use super::{Answered, Nothing, Params, invalid, unexpected};
use crate::{
    entropy,
    http::{Arrival, Caller, Refusal, session},
};

/// `GET /v1/session`: whoever is nobody is told how to log in.
pub async fn read(
    caller: Result<Caller, Response>,
    Arrival(arrival): Arrival,
    _: Params<Nothing>,
) -> Answered {
    let Some(caller) = caller.ok().filter(|caller| caller.identity() != Identity::Anonymous) else {
        let offers: Vec<LoginOffer> = arrival.see(Question::ListLogins, true).await?.response.try_into()?;
        let methods = offers.iter().map(|offer| {
            let takes = match offer.kind {
                OfferKind::Password => "password",
                OfferKind::IdToken(_) => "id-token",
            };
            json!({ "name": offer.method, "takes": takes })
        });
        let methods: Vec<_> = methods.collect();
        return Ok(Json(
            json!({ "identity": null, "methods": methods, "overview": arrival.shows_overview() }),
        )
        .into_response());
    };
    let me: Whoami = caller.see(Question::Whoami, false).await?.response.try_into()?;
    let by_browser = arrival.identity() == Identity::Anonymous;
    let identity = me.identity.to_string();
    Ok(Json(json!({ "identity": identity, "roles": me.roles, "rights": me.rights, "ends": by_browser }))
        .into_response())
}

/// What somebody proves oneself with.
#[derive(Deserialize)]
#[serde(untagged, deny_unknown_fields)]
enum LogIn {
    Password {
        method: String,
        user: String,
        password: Password,
    },
    /// The two parts of a login address of `orchctl dashboard`, in base64 for URLs.
    Token {
        certificate: String,
        token: Password,
    },
    /// Of a job of a pipeline.
    IdToken {
        id_token: Secret,
        binding: Option<String>,
    },
}

/// `POST /v1/session`: the answer sets a cookie, and has the `key` that every request shows beside
/// it from then on, as `Orch-Key`. Jobs of pipelines get a `token` in place of both, for
/// `Authorization: Bearer`.
pub async fn open(
    Arrival(arrival): Arrival,
    _: Params<Nothing>,
    headers: HeaderMap,
    given: Body,
) -> Answered {
    let body = arrival.read(given).await?;
    let expected = "expected are method, user and password, or certificate and token, or id_token";
    // What was given is not repeated: it holds a password.
    let given = serde_json::from_slice(&body).map_err(|_| invalid(expected))?;
    let (certificate, key) = match given {
        LogIn::Password { method, user, password } => {
            let certificate = log_in(&arrival, method, user, password).await?;
            let key = arrival.open_after_login(&certificate).await?;
            (certificate, key)
        }
        LogIn::Token { certificate, token } => {
            let token = session::read(token.reveal()).and_then(|token| token.try_into().ok());
            let (certificate, token) =
                session::read(&certificate).zip(token).ok_or_else(|| invalid(expected))?;
            let key = arrival.redeem_token(&certificate, &token).await?;
            (certificate, key)
        }
        LogIn::IdToken { id_token, binding } => {
            return Ok(Json(json!({ "token": exchange(&arrival, id_token, binding).await? })).into_response());
        }
    };
    let cookie = (SET_COOKIE, session::cookie(&headers, Some(&certificate)));
    Ok(([cookie], Json(json!({ "key": session::written(&key) }))).into_response())
}

/// The session that a job gets for its ID token, as the text of a deploy token.
async fn exchange(arrival: &Caller, id_token: Secret, binding: Option<String>) -> Result<String, Refusal> {
    let random = entropy::bytes().map_err(|error| ApiError::internal(error.to_string()))?;
    let secret = DeploySecret::from_bytes(random);
    let request = ExchangeRequest { id_token, binding, digest: secret.digest(), proof: None };
    let answer = arrival.ask(Question::Exchange(Box::new(request))).await?;
    let Answer::Changed { answer: Outcome::DeployToken { id, .. }, .. } = answer else {
        return Err(unexpected().into());
    };
    Ok(DeployToken::new(arrival.authority()?, id, secret).reveal())
}

/// The user's certificate (DER). Its private key is discarded: it would outlive a logout.
async fn log_in(
    arrival: &Caller,
    method: String,
    user: String,
    password: Password,
) -> Result<Vec<u8>, Refusal> {
    let internal = |error: &dyn std::fmt::Display| ApiError::internal(error.to_string());
    let pair = KeyAndCsr::generate().map_err(|error| internal(&error))?;
    let (proof, csr) = (Proof::Password { user, password }, pair.csr_pem.clone());
    let answer = arrival.ask(Question::LogIn(Box::new(LogInRequest { method, proof, csr }))).await?;
    let Answer::Joined { certificate, .. } = answer else { return Err(unexpected().into()) };
    let certificate = LeafCertificate::der_from_pem(&certificate).map_err(|error| internal(&error))?;
    Ok(certificate.to_vec())
}

/// `DELETE /v1/session`: the browser forgets its cookie even if the managers cannot end the session.
pub async fn close(caller: Result<Caller, Response>, headers: HeaderMap) -> impl IntoResponse {
    let closed = match caller {
        Ok(caller) => caller.close_session().await.map_err(|error| Refusal::from(error).into_response()),
        // The session has ended already.
        Err(refusal) if refusal.status() == StatusCode::UNAUTHORIZED => Ok(()),
        Err(refusal) => Err(refusal),
    };
    ([(SET_COOKIE, session::cookie(&headers, None))], closed.map(|()| Json(json!({}))))
}
