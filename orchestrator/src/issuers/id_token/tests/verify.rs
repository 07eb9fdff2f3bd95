//! Tokens that an issuer signed, and what others would like to be taken for one.

use std::time::Duration;

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use ring::{
    hmac,
    rand::SystemRandom,
    signature::{
        ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, Ed25519KeyPair, KeyPair as _, RSA_PSS_SHA256,
    },
};
use serde_json::{Value, json};

use super::super::{Claims, Expected, IdToken, KeySet, Refusal};
use super::issuer::{AUDIENCE, ISSUER, Key, NOW, ONE, TWO, claims, header, set};

const EXPECTED: Expected<'_> =
    Expected { issuer: ISSUER, audience: AUDIENCE, max_age: Duration::from_secs(24 * 3600) };

fn keys() -> KeySet {
    KeySet::parse(&set(&[Key::new(ONE).jwk("one")])).expect("a key set")
}

fn check(text: &str) -> Result<Claims, Refusal> {
    IdToken::parse(text)?.verify(&keys(), &EXPECTED, NOW)
}

fn signed(header: &Value, claims: &Value) -> Result<Claims, Refusal> {
    check(&Key::new(ONE).sign(header, claims))
}

fn with(mut object: Value, name: &str, value: Value) -> Value {
    object[name] = value;
    object
}

fn without(mut object: Value, name: &str) -> Value {
    object.as_object_mut().expect("an object").remove(name);
    object
}

#[test]
fn token_of_the_issuer_for_us_is_accepted_with_all_that_it_claims() {
    let read = signed(&header(), &claims()).expect("accepted");
    assert_eq!((read.issuer.as_str(), read.id.as_deref()), (ISSUER, Some("6f2b")));
    assert_eq!((read.issued, read.expires), (NOW - 10, NOW + 3600));
    assert_eq!(read.text("project_id"), Some("42"));
    let one = with(claims(), "aud", json!([AUDIENCE]));
    assert!(signed(&header(), &one).is_ok());
    let text = Key::new(ONE).sign(&header(), &claims());
    assert!(check(&format!("\n {text}\n")).is_ok(), "as it comes out of a file");
}

#[test]
fn algorithm_is_not_the_tokens_to_choose() {
    let header_of = |algorithm: &str| with(header(), "alg", json!(algorithm));
    let unsigned = |algorithm: &str, signature: &[u8]| {
        let parts = [header_of(algorithm).to_string().into_bytes(), claims().to_string().into_bytes()];
        let parts: Vec<String> = parts.iter().map(|part| URL_SAFE_NO_PAD.encode(part)).collect();
        format!("{}.{}", parts.join("."), URL_SAFE_NO_PAD.encode(signature))
    };
    for algorithm in ["none", "None", "HS256", "RS512", "PS256", "ES256", "rs256", ""] {
        let refused = Refusal::Algorithm(algorithm.into());
        assert_eq!(check(&unsigned(algorithm, b"")), Err(refused.clone()));
        assert_eq!(signed(&header_of(algorithm), &claims()), Err(refused));
    }
    // The public key as the shared secret.
    let text = unsigned("HS256", b"");
    let key = hmac::Key::new(hmac::HMAC_SHA256, &Key::new(ONE).modulus());
    let tag = hmac::sign(&key, text.trim_end_matches('.').as_bytes());
    let forged = format!("{text}{}", URL_SAFE_NO_PAD.encode(tag));
    assert_eq!(check(&forged), Err(Refusal::Algorithm("HS256".into())));
    assert!(matches!(signed(&without(header(), "alg"), &claims()), Err(Refusal::Algorithm(_))));
}

/// A key of another kind: how it is published, and how it signs.
type Other = (Value, Box<dyn Fn(&[u8]) -> Vec<u8>>);

fn others() -> Vec<Other> {
    let random = SystemRandom::new();
    let text = |bytes: &[u8]| json!(URL_SAFE_NO_PAD.encode(bytes));
    let curve = &ECDSA_P256_SHA256_FIXED_SIGNING;
    let p256 = EcdsaKeyPair::generate_pkcs8(curve, &random).expect("a key");
    let p256 = EcdsaKeyPair::from_pkcs8(curve, p256.as_ref(), &random).expect("a key");
    let (x, y) = p256.public_key().as_ref()[1..].split_at(32);
    let p256_public = json!({ "kty": "EC", "crv": "P-256", "alg": "ES256", "x": text(x), "y": text(y) });
    let edwards = Ed25519KeyPair::generate_pkcs8(&random).expect("a key");
    let edwards = Ed25519KeyPair::from_pkcs8(edwards.as_ref()).expect("a key");
    let edwards_public =
        json!({ "kty": "OKP", "crv": "Ed25519", "alg": "EdDSA", "x": text(edwards.public_key().as_ref()) });
    let pss = with(Key::new(ONE).jwk("one"), "alg", json!("PS256"));
    vec![
        (
            p256_public,
            Box::new(move |text| p256.sign(&SystemRandom::new(), text).expect("signed").as_ref().to_vec()),
        ),
        (edwards_public, Box::new(move |text| edwards.sign(text).as_ref().to_vec())),
        (pss, Box::new(|text| Key::new(ONE).signature(&RSA_PSS_SHA256, text))),
    ]
}

#[test]
fn keys_of_other_kinds_sign_by_their_own_algorithm_alone() {
    for (key, sign) in others() {
        let algorithm = key["alg"].clone();
        let key = with(with(key, "kid", json!("one")), "use", json!("sig"));
        let keys = KeySet::parse(&set(&[key])).expect("a key set");
        let token = |algorithm: &Value| {
            let header = with(header(), "alg", algorithm.clone());
            let parts = [header, claims()].map(|part| URL_SAFE_NO_PAD.encode(part.to_string()));
            let text = parts.join(".");
            format!("{text}.{}", URL_SAFE_NO_PAD.encode(sign(text.as_bytes())))
        };
        let check = |text: &str| IdToken::parse(text)?.verify(&keys, &EXPECTED, NOW);
        let good = token(&algorithm);
        assert!(check(&good).is_ok(), "{algorithm}: {:?}", check(&good));
        let (text, _) = good.rsplit_once('.').expect("parts");
        assert_eq!(check(&format!("{text}.{}", "A".repeat(86))), Err(Refusal::Signature), "{algorithm}");
        assert_eq!(check(&token(&json!("RS256"))), Err(Refusal::Algorithm("RS256".into())), "{algorithm}");
    }
}

#[test]
fn key_that_is_listed_once_for_each_algorithm_signs_by_those_listed() {
    let key = Key::new(ONE);
    let listed = ["PS256", "RS256", "RS512"].map(|algorithm| with(key.jwk("one"), "alg", json!(algorithm)));
    let keys = KeySet::parse(&set(&listed)).expect("a key set");
    let check = |header: &Value| IdToken::parse(&key.sign(header, &claims()))?.verify(&keys, &EXPECTED, NOW);
    assert!(check(&header()).is_ok());
    assert_eq!(check(&with(header(), "alg", json!("RS384"))), Err(Refusal::Algorithm("RS384".into())));
}

#[test]
fn signature_is_of_a_published_key_over_exactly_this_text() {
    assert_eq!(check(&Key::new(TWO).sign(&header(), &claims())), Err(Refusal::Signature));
    let other = with(header(), "kid", json!("two"));
    assert_eq!(signed(&other, &claims()), Err(Refusal::UnknownKey("two".into())));
    let own = with(other, "jwk", Key::new(TWO).jwk("two"));
    assert_eq!(check(&Key::new(TWO).sign(&own, &claims())), Err(Refusal::UnknownKey("two".into())));

    let good = Key::new(ONE).sign(&header(), &claims());
    let (signed, signature) = good.rsplit_once('.').expect("parts");
    let (head, _) = signed.split_once('.').expect("parts");
    let more = URL_SAFE_NO_PAD.encode(with(claims(), "project_id", json!("43")).to_string());
    assert_eq!(check(&format!("{head}.{more}.{signature}")), Err(Refusal::Signature));
    assert_eq!(check(&format!("{signed}.")), Err(Refusal::Signature));
}

#[test]
fn issuer_and_audience_are_exact() {
    for found in
        ["https://gitlab.example/", "https://gitlab.example.evil", "HTTPS://gitlab.example", "gitlab.example"]
    {
        let refused = signed(&header(), &with(claims(), "iss", json!(found)));
        assert_eq!(refused, Err(Refusal::Issuer { found: found.into(), expected: ISSUER.into() }));
    }
    for found in
        [json!("other"), json!([]), json!(["other"]), json!([AUDIENCE, "other"]), json!("orch.example ")]
    {
        let refused = signed(&header(), &with(claims(), "aud", found.clone()));
        assert!(matches!(refused, Err(Refusal::Audience { .. })), "{found}: {refused:?}");
    }
    for (name, value) in [("iss", json!(["x"])), ("aud", json!(7)), ("aud", json!([7])), ("sub", json!(""))] {
        assert_eq!(signed(&header(), &with(claims(), name, value)), Err(Refusal::Claim(name)));
    }
}

#[test]
fn further_audiences_are_accepted_in_a_token_that_was_issued_to_us() {
    let of = |audiences: Value, party: Value| {
        signed(&header(), &with(with(claims(), "aud", audiences), "azp", party))
    };
    assert!(of(json!(["project", AUDIENCE]), json!(AUDIENCE)).is_ok());
    for (audiences, party) in [
        (json!(["project", AUDIENCE]), json!("project")),
        (json!(["project", AUDIENCE]), json!([AUDIENCE])),
        (json!(["project", "other"]), json!(AUDIENCE)),
    ] {
        assert!(matches!(of(audiences, party), Err(Refusal::Audience { .. })));
    }
}

#[test]
fn key_needs_no_name_if_it_is_the_only_one() {
    let token = IdToken::parse(&Key::new(ONE).sign(&without(header(), "kid"), &claims())).expect("a token");
    let check = |listed: &[Value]| {
        let keys = KeySet::parse(&set(listed)).expect("a key set");
        (token.verify(&keys, &EXPECTED, NOW).err(), token.has_key_in(&keys))
    };
    let (one, two) = (Key::new(ONE).jwk("one"), Key::new(TWO).jwk("two"));
    assert_eq!(check(std::slice::from_ref(&one)), (None, true));
    assert_eq!(check(&[without(one.clone(), "kid")]), (None, true));
    assert_eq!(check(&[without(two.clone(), "kid")]), (Some(Refusal::Signature), false), "fetched again");
    assert_eq!(check(&[one, two]), (Some(Refusal::NoKey), false));
}

#[test]
fn times_are_kept_within_a_minute_and_the_difference_is_said() {
    let at = |name: &str, time: i64| {
        let time = NOW.checked_add_signed(time).expect("a time");
        signed(&header(), &with(claims(), name, json!(time)))
    };
    assert!(at("exp", -59).is_ok() && at("nbf", 60).is_ok() && at("iat", 60).is_ok());
    assert_eq!(at("exp", -60), Err(Refusal::Expired { seconds: 60 }));
    assert_eq!(at("nbf", 61), Err(Refusal::NotYet { seconds: 61 }));
    assert_eq!(at("iat", 300), Err(Refusal::NotYet { seconds: 300 }));
    let old = Refusal::TooOld { seconds: 24 * 3600 + 60, most: 24 * 3600 };
    assert_eq!(at("iat", -24 * 3600 - 60), Err(old));
    let said = Refusal::Expired { seconds: 75 }.to_string();
    assert!(said.contains("75 s") && said.contains("clock"), "{said}");

    // Issuers write fractions, too; a life that never ends is ended for them.
    assert!(signed(&header(), &with(claims(), "exp", json!(NOW as f64 + 0.5))).is_ok());
    let long = signed(&header(), &with(claims(), "exp", json!(u64::MAX))).expect("valid");
    assert_eq!(long.expires, NOW - 10 + 24 * 3600);
    for name in ["exp", "iat", "iss", "aud", "sub"] {
        assert_eq!(signed(&header(), &without(claims(), name)), Err(Refusal::Claim(name)), "without {name}");
    }
    for (name, value) in
        [("exp", json!("soon")), ("exp", json!(-1)), ("iat", json!(1e300)), ("nbf", Value::Null)]
    {
        assert_eq!(signed(&header(), &with(claims(), name, value)), Err(Refusal::Claim(name)));
    }
}

#[test]
fn size_and_nesting_are_bounded() {
    let padding = |length: usize| with(claims(), "padding", json!("x".repeat(length)));
    assert!(matches!(signed(&header(), &padding(13_000)), Err(Refusal::TooLong { .. })));
    assert!(signed(&header(), &padding(10_000)).is_ok());
    let nested = format!("{}{}", "[".repeat(3_000), "]".repeat(3_000));
    let text = claims().to_string();
    let nested = format!("{},\"deep\":{nested}}}", text.trim_end_matches('}'));
    assert!(matches!(
        check(&Key::new(ONE).sign_text(&header().to_string(), &nested)),
        Err(Refusal::Malformed(_))
    ));
}

#[test]
fn what_is_no_id_token_is_refused() {
    for text in ["", ".", "..", "...", "a.b.c", "ORCHD1-abc", "e30.e30.", "\u{fc}.\u{fc}.\u{fc}"] {
        assert!(check(text).is_err(), "{text:?}");
    }
    let good = Key::new(ONE).sign(&header(), &claims());
    for text in [format!("{good}.more"), format!("{good}="), good.replace('.', ". ")] {
        assert!(matches!(check(&text), Err(Refusal::Malformed(_))), "{text}");
    }
    let refused = signed(&with(header(), "typ", json!("at+jwt")), &claims());
    assert_eq!(refused, Err(Refusal::Kind("at+jwt".into())));
    assert_eq!(signed(&with(header(), "crit", json!(["b64"])), &claims()), Err(Refusal::Critical));
    assert!(signed(&without(header(), "typ"), &claims()).is_ok());
}
