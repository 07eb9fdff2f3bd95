//! Logging in with an issuer of OpenID Connect: a person says yes in a browser, and this program gets an ID token for the managers.
//!
//! Two ways: a code that is typed in on any machine (RFC 8628), and a browser on this one (RFC 8252, with PKCE). Both ask for a
//! token that names the certificate request (`nonce`), so that whoever steals it can make nothing of it; not every issuer puts
//! that into tokens of the first way, and then managers take each token once.
//!
//! Read in this order: this file, `device`, `browser`, `peer`, `client`.

mod browser;
mod client;
mod device;
mod peer;

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use model::login::{Oidc, Password};
use serde::Deserialize;
use serde_json::Value;

use crate::{
    client::random,
    exit::{Code, Failure},
    output,
};
pub use browser::lead_to;
use client::{IssuerClient, read};

/// What an issuer says of itself (OpenID Connect Discovery 1.0).
#[derive(Deserialize)]
struct Discovery {
    issuer: String,
    authorization_endpoint: String,
    token_endpoint: String,
    device_authorization_endpoint: Option<String>,
}

/// What becomes of a person's yes.
#[derive(Deserialize)]
struct Tokens {
    id_token: Option<String>,
}

/// Why an issuer says no (RFC 6749, 5.2).
#[derive(Deserialize)]
struct Refusal {
    error: String,
    #[serde(default)]
    error_description: String,
}

/// An ID token for a certificate request.
///
/// # Errors
/// The issuer cannot be asked, or the person said no.
pub async fn token(issuer: &Oidc, csr: &str, browser: bool) -> Result<Password, Failure> {
    let client = IssuerClient::new(issuer.authority.as_deref())?;
    let at = format!("{}/.well-known/openid-configuration", issuer.url.trim_end_matches('/'));
    let discovery: Discovery = read(&client.get(&at).await?, &at)?;
    if discovery.issuer != issuer.url {
        return Err(Failure::error(format!("{at} is of another issuer, \"{}\"", discovery.issuer)));
    }
    let asking = Asking { issuer, client: &client, discovery: &discovery, nonce: nonce(csr) };
    let tokens = if browser { browser::ask(&asking).await? } else { device::ask(&asking).await? };
    let token = tokens.id_token.ok_or_else(|| {
        Failure::error(format!("{} gives no ID token: is the client allowed the scope openid?", issuer.url))
    })?;
    if leaves_out(&token, &issuer.groups_claim) {
        output::warn(
            "the issuer left your groups out of the ID token, as Entra ID does beyond 200, so \
             they give you no role: its admin can have only those named that are assigned to this \
             application",
        );
    }
    Ok(Password::new(token))
}

/// Whether a token only says where a claim could be fetched (OpenID Connect Core 1.0, 5.6.2).
/// Managers fetch none, and would take the person for one without groups. Nothing is verified
/// here, since only a warning hangs on it.
fn leaves_out(token: &str, claim: &str) -> bool {
    let claims = token.split('.').nth(1).and_then(|part| URL_SAFE_NO_PAD.decode(part).ok());
    let claims = claims.and_then(|claims| serde_json::from_slice::<Value>(&claims).ok());
    claims.is_some_and(|it| it.get(claim).is_none() && it["_claim_names"].get(claim).is_some())
}

/// What both ways need.
struct Asking<'a> {
    issuer: &'a Oidc,
    client: &'a IssuerClient,
    discovery: &'a Discovery,
    nonce: String,
}

impl Asking<'_> {
    fn scope(&self) -> String {
        std::iter::once("openid")
            .chain(self.issuer.scopes.iter().map(String::as_str))
            .collect::<Vec<_>>()
            .join(" ")
    }
}

/// What ties a token to a certificate request.
fn nonce(csr: &str) -> String {
    let digest = ring::digest::digest(&ring::digest::SHA256, csr.as_bytes());
    URL_SAFE_NO_PAD.encode(digest)
}

/// A text that nobody guesses.
fn secret() -> Result<String, Failure> {
    random::secret().map(|bytes| URL_SAFE_NO_PAD.encode(bytes))
}

/// A verifier and its challenge (PKCE, RFC 7636).
fn proof_key() -> Result<(String, String), Failure> {
    let verifier = secret()?;
    let challenge = URL_SAFE_NO_PAD.encode(ring::digest::digest(&ring::digest::SHA256, verifier.as_bytes()));
    Ok((verifier, challenge))
}

fn refused(refusal: &Refusal) -> Failure {
    let words: String =
        refusal.error_description.chars().filter(|letter| !letter.is_control()).take(200).collect();
    let more = if words.is_empty() { String::new() } else { format!(": {words}") };
    Failure::new(Code::DENIED, format!("the issuer says {}{more}", refusal.error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_that_were_too_many_for_a_token_are_told_from_none() {
        let token = |claims: &str| format!("e30.{}.c", URL_SAFE_NO_PAD.encode(claims));
        let too_many = token(r#"{"_claim_names":{"groups":"src1"}}"#);
        assert!(leaves_out(&too_many, "groups"));
        assert!(!leaves_out(&too_many, "roles"));
        for claims in [r#"{"groups":["a"]}"#, "{}", "[]", "no JSON"] {
            assert!(!leaves_out(&token(claims), "groups"), "{claims}");
        }
    }
}
