//! An ID token, judged by its issuer's keys: signature, issuer, audience and time, and that it was made for this login.
//!
//! A token that names the certificate request (`nonce`) is of use to nobody else. One that names none, as issuers give them for codes
//! that are typed in, is taken once, and only while it is young.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use manager_core::{LoginAnswer, LoginRefusal, Proven};
use model::login::{Oidc, Password};
use ring::digest::{SHA256, digest};
use serde_json::Value;

use crate::issuers::{Claims, Expected, IdToken, Keys, Refusal};

/// A person has just said yes.
const MAX_AGE: Duration = Duration::from_secs(600);
/// Groups of one person.
const MAX_GROUPS: usize = 1_000;
/// Bytes of a token, as many as a login may bring: a person's token names every group.
const MAX_TOKEN: usize = 32 << 10;

/// Judges a token.
pub(super) async fn judge(keys: &Keys, issuer: &Oidc, token: &Password, csr: &str) -> LoginAnswer {
    let wrong = |refusal: Refusal| LoginRefusal::Wrong(refusal.to_string());
    let parsed = IdToken::parse_within(token.reveal(), MAX_TOKEN).map_err(wrong)?;
    let keys = keys.of(&issuer.url, issuer.authority.as_deref(), &parsed).await;
    let keys = keys.map_err(LoginRefusal::Unreachable)?;
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let expected = Expected { issuer: &issuer.url, audience: &issuer.client, max_age: MAX_AGE };
    let claims = parsed.verify(&keys, &expected, now).map_err(wrong)?;
    let once = match claims.rest.get("nonce") {
        Some(Value::String(nonce)) if *nonce == nonce_of(csr) => None,
        Some(_) => {
            return Err(LoginRefusal::Wrong("the ID token was made for another login (nonce)".into()));
        }
        None => Some(once(token.reveal())),
    };
    let user = match issuer.name_claim.as_str() {
        "sub" => Some(claims.subject.as_str()),
        name => claims.text(name),
    };
    let user = user.map(str::to_owned).ok_or_else(|| {
        let (claim, hint) = (&issuer.name_claim, scope_hint(issuer));
        LoginRefusal::Wrong(format!("the ID token names nobody: it has no claim \"{claim}\"{hint}"))
    })?;
    let groups = groups(&claims, &issuer.groups_claim);
    Ok(Proven { user: plain(&user), subject: claims.subject, groups, once })
}

/// A name without the signs that Entra ID and mail addresses allow and a user's name does not
/// (`o'brien`, `#EXT#`). Two people who are then called alike stay apart by their subjects.
fn plain(name: &str) -> String {
    name.replace(['\'', '#', '+', '!', '^', '~'], "_")
}

/// What `orchctl` asks an issuer to put into the token.
fn nonce_of(csr: &str) -> String {
    URL_SAFE_NO_PAD.encode(digest(&SHA256, csr.as_bytes()))
}

/// Entra ID gives a name only with its scope. That is not asked for unless it was declared: other
/// issuers refuse a scope that the client was not allowed.
fn scope_hint(issuer: &Oidc) -> String {
    let scope = match issuer.name_claim.as_str() {
        "preferred_username" | "upn" | "oid" => "profile",
        "email" => "email",
        _ => return String::new(),
    };
    if issuer.scopes.iter().any(|asked| asked == scope) {
        return String::new();
    }
    format!("; an admin of the cluster declares the login method with --scope {scope}")
}

/// Tells a token from every other: what is signed, since the signature could be written in several ways.
fn once(token: &str) -> String {
    let signed = token.trim().rsplit_once('.').map_or("", |(signed, _)| signed);
    URL_SAFE_NO_PAD.encode(digest(&SHA256, signed.as_bytes()))
}

/// A claim, or a claim in a claim (`realm_access.roles`), that is a text or a list of texts.
fn groups(claims: &Claims, name: &str) -> Vec<String> {
    let nested = || {
        let mut parts = name.split('.');
        let first = claims.rest.get(parts.next()?)?;
        parts.try_fold(first, |value, part| value.get(part))
    };
    match claims.rest.get(name).or_else(nested) {
        Some(Value::String(group)) => vec![group.clone()],
        Some(Value::Array(groups)) => {
            groups.iter().filter_map(Value::as_str).take(MAX_GROUPS).map(str::to_owned).collect()
        }
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_is_missing_points_to_the_scope_that_was_not_asked_for() {
        let mut issuer = Oidc { name_claim: "preferred_username".into(), ..Oidc::default() };
        assert!(scope_hint(&issuer).ends_with("--scope profile"));
        issuer.scopes.push("profile".into());
        assert_eq!(scope_hint(&issuer), "");
    }

    #[tokio::test]
    async fn a_token_with_hundreds_of_groups_is_read() {
        let groups = vec!["/site/groups/experiments/mx-2026-proposal-0001"; 400];
        let parts =
            [serde_json::json!({ "alg": "RS256", "kid": "k" }), serde_json::json!({ "groups": groups })];
        let parts = parts.map(|part| URL_SAFE_NO_PAD.encode(part.to_string()));
        let token = Password::new(format!("{}.AAAA", parts.join(".")));
        // It gets as far as the keys of the issuer, which has no address.
        let judged = judge(&Keys::default(), &Oidc::default(), &token, "").await;
        assert!(matches!(judged, Err(LoginRefusal::Unreachable(_))), "{judged:?}");
    }

    #[test]
    fn groups_are_texts_wherever_an_issuer_puts_them() {
        let rest = serde_json::json!({
            "groups": ["a", 1, "b"], "role": "c", "realm_access": { "roles": ["d"] }, "x.y": ["e"], "n": 1,
        });
        let Value::Object(rest) = rest else { panic!("an object") };
        let (issuer, subject) = (String::new(), String::new());
        let claims = Claims { issuer, subject, id: None, issued: 0, expires: 0, rest };
        for (name, expected) in [
            ("groups", vec!["a", "b"]),
            ("role", vec!["c"]),
            ("realm_access.roles", vec!["d"]),
            ("x.y", vec!["e"]),
            ("n", vec![]),
            ("none", vec![]),
        ] {
            assert_eq!(groups(&claims, name), expected, "{name}");
        }
    }

    #[test]
    fn names_with_the_signs_of_mail_addresses_can_log_in() {
        let called = |name: &str| model::login::user_name("sso", &plain(name));
        for (name, expected) in [
            ("Ann.Lee@site.example", "sso:Ann.Lee@site.example"),
            ("sean.o'brien@site.example", "sso:sean.o_brien@site.example"),
            ("ann+mx@site.example", "sso:ann_mx@site.example"),
            ("ann_x.example#EXT#@site.example", "sso:ann_x.example_EXT_@site.example"),
        ] {
            assert_eq!(called(name).as_deref(), Ok(expected));
        }
        assert!(called("ann/../admin").is_err());
    }

    #[test]
    fn a_token_is_the_same_however_its_signature_is_written() {
        assert_eq!(once("a.b.c"), once(" a.b.d\n"));
        assert_ne!(once("a.b.c"), once("a.c.c"));
    }
}
