//! Fetches an issuer's keys: its discovery document, then the key set that this names.

use std::time::Duration;

use http::{StatusCode, Uri};
use https::Client;
use serde::Deserialize;

use super::{KeySet, MAX_KEY_SET};

/// Both documents together.
const LIMIT: Duration = Duration::from_secs(10);
/// Bytes of a discovery document; known ones have 2 to 5 KiB.
const MAX_DISCOVERY: usize = 64 << 10;
/// OpenID Connect Discovery 1.0, section 4.
const DISCOVERY: &str = "/.well-known/openid-configuration";

#[derive(Deserialize)]
struct Discovery {
    issuer: String,
    jwks_uri: String,
}

/// Fetches the keys.
///
/// # Errors
/// Why there are none, in words that a person can act on.
pub async fn keys(url: &str, authority: Option<&str>) -> Result<KeySet, String> {
    let late = |_elapsed| format!("it did not answer within {} s", LIMIT.as_secs());
    tokio::time::timeout(LIMIT, fetch(url, authority)).await.map_err(late)?
}

async fn fetch(url: &str, authority: Option<&str>) -> Result<KeySet, String> {
    let client = https::client(authority, crate::USER_AGENT);
    let client = client.map_err(|error| error.to_string())?;
    let own: Uri =
        format!("{}{DISCOVERY}", url.trim_end_matches('/')).parse().map_err(|_| no_address(url))?;
    let document = read(&client, &own, MAX_DISCOVERY).await?;
    let discovery: Discovery = serde_json::from_slice(&document)
        .map_err(|_| format!("{own} is no discovery document with issuer and jwks_uri"))?;
    if discovery.issuer != url {
        let found: String = discovery.issuer.chars().take(128).collect();
        return Err(format!("{own} is of issuer {found:?}, not of {url:?}"));
    }
    let keys: Uri = discovery.jwks_uri.parse().map_err(|_| no_address(&discovery.jwks_uri))?;
    // Any host may have them (Discovery, section 3): the issuer's own has vouched for the address.
    if keys.scheme_str() != Some("https") {
        return Err(format!("its keys are said to lie at {keys}, which is not over https"));
    }
    KeySet::parse(&read(&client, &keys, MAX_KEY_SET).await?).map_err(|error| error.to_string())
}

async fn read(client: &Client, uri: &Uri, most: usize) -> Result<bytes::Bytes, String> {
    let answer = https::ask(client.get(uri.to_string()), most).await;
    let answer = answer.map_err(|error| format!("{uri}: {error}"))?;
    match answer.status {
        StatusCode::OK => Ok(answer.body),
        status => Err(format!("{uri} answers {}", status.as_u16())),
    }
}

fn no_address(text: &str) -> String {
    let text: String = text.chars().take(128).collect();
    format!("{text:?} is no address")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::stand_in::{self, serve};

    #[tokio::test]
    async fn keys_may_be_on_another_host_over_trusted_https() {
        let set = json!({ "keys": [{ "kty": "RSA", "kid": "one", "n": "z".repeat(344), "e": "AQAB" }] });
        let (other, of_other) = serve(move |_, _, _| stand_in::json(200, "", &set)).await;
        let naming = |at: String| {
            serve(move |own, _, _| stand_in::json(200, "", &json!({ "issuer": own, "jwks_uri": at })))
        };
        let (issuer, of_issuer) = naming(other.clone()).await;
        assert!(keys(&issuer, Some(&format!("{of_issuer}{of_other}"))).await.expect("keys").has("one"));
        assert!(keys(&issuer, Some(&of_issuer)).await.is_err(), "the other host is not trusted");
        let (issuer, of_issuer) = naming(other.replace("https", "http")).await;
        let refused = keys(&issuer, Some(&of_issuer)).await.expect_err("not encrypted");
        assert!(refused.contains("not over https"), "{refused}");
    }
}
