//! Verifies ID tokens of OpenID Connect: who signed one, for whom, and until when.
//!
//! `jsonwebtoken` reads tokens and keys, and verifies signatures [with ring](ring_provider). What is
//! here is what it leaves to its users: bounds, the claims that have to be there, and refusals that
//! say what to do. By which algorithm a key signs is said by the issuer's key set alone: a token's
//! header picks neither `none` nor a shared secret, for which the public key would be the secret.

mod claims;
mod refusal;
mod ring_provider;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, str::FromStr as _};

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use jsonwebtoken::{
    Algorithm, AlgorithmFamily, DecodingKey, DecodingKeyKind, Validation,
    dangerous::insecure_decode_claims,
    decode,
    errors::ErrorKind,
    jwk::{AlgorithmParameters, EllipticCurve, Jwk, KeyOperations, PublicKeyUse},
};
use serde::{Deserialize, de::IgnoredAny};
use serde_json::{Map, Value};

pub use claims::{Claims, Expected, LEEWAY};
pub use refusal::{KeySetError, Refusal};

/// Bytes of a job's token at most: those of known issuers have less than 4 KiB.
pub const MAX_TOKEN: usize = 16 * 1024;
/// Bytes of a key set's document at most: certificates may lie beside the keys.
pub const MAX_KEY_SET: usize = 128 * 1024;
/// Keys of a set at most, usable or not.
pub const MAX_KEYS: usize = 32;
/// Bytes of an RSA modulus at least; ring verifies with no shorter one.
const MIN_MODULUS: usize = 2048 / 8;
/// Letters of what is shown of a text that nobody has verified.
const SHOWN: usize = 128;

/// The usable keys of an issuer, by name, each with the algorithm that it signs by. OpenAM lists
/// one key under one name once for each of its algorithms.
#[derive(Debug, Clone)]
pub struct KeySet(BTreeMap<String, Vec<(Algorithm, DecodingKey)>>);

impl KeySet {
    /// Reads a JSON Web Key Set (RFC 7517). Keys that are not for signatures, and those of kinds
    /// that are not read, are passed over.
    ///
    /// # Errors
    /// It cannot be read or has nothing to verify with: fetch it again later.
    pub fn parse(document: &[u8]) -> Result<Self, KeySetError> {
        #[derive(Deserialize)]
        struct Document {
            keys: Vec<Value>,
        }
        if document.len() > MAX_KEY_SET {
            return Err(KeySetError::TooLong(document.len()));
        }
        let Document { keys: listed } =
            serde_json::from_slice(document).map_err(|_| KeySetError::Malformed)?;
        if listed.len() > MAX_KEYS {
            return Err(KeySetError::TooMany(listed.len()));
        }
        let mut keys: BTreeMap<String, Vec<(Algorithm, DecodingKey)>> = BTreeMap::new();
        let mut listed: Vec<_> = listed.into_iter().filter_map(usable).collect();
        // Only a single key may go without a name (OpenID Connect Core, 10.1).
        if listed.len() > 1 {
            listed.retain(|(name, _)| !name.is_empty());
        }
        for (name, (algorithm, key)) in listed {
            let named = keys.entry(name.clone()).or_default();
            if named.iter().any(|(other, _)| *other == algorithm) {
                return Err(KeySetError::Twice(name));
            }
            named.push((algorithm, key));
        }
        if keys.is_empty() { Err(KeySetError::NoneUsable) } else { Ok(Self(keys)) }
    }

    /// Whether it has a key of this name.
    pub fn has(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }
}

fn usable(key: Value) -> Option<(String, (Algorithm, DecodingKey))> {
    let key: Jwk = serde_json::from_value(key).ok()?;
    let name = key.common.key_id.clone().unwrap_or_default();
    // An issuer has to say what a key is for only if it also publishes keys for encryption (OpenID
    // Connect Discovery, 3).
    let signs = match (&key.common.public_key_use, &key.common.key_operations) {
        (Some(purpose), _) => *purpose == PublicKeyUse::Signature,
        (None, Some(operations)) => operations.contains(&KeyOperations::Verify),
        (None, None) => true,
    };
    if !signs {
        return None;
    }
    let usual = match &key.algorithm {
        AlgorithmParameters::RSA(_) => Algorithm::RS256,
        AlgorithmParameters::EllipticCurve(key) if key.curve == EllipticCurve::P256 => Algorithm::ES256,
        AlgorithmParameters::EllipticCurve(key) if key.curve == EllipticCurve::P384 => Algorithm::ES384,
        AlgorithmParameters::OctetKeyPair(key) if key.curve == EllipticCurve::Ed25519 => Algorithm::EdDSA,
        _ => return None,
    };
    let algorithm = key.common.key_algorithm.map_or(Some(usual), |named| named.try_into().ok())?;
    let fits = match algorithm.family() {
        AlgorithmFamily::Rsa => usual == Algorithm::RS256,
        _ => algorithm == usual,
    };
    let key = DecodingKey::from_jwk(&key).ok()?;
    let is_short =
        matches!(key.kind(), DecodingKeyKind::RsaModulusExponent { n, .. } if n.len() < MIN_MODULUS);
    (fits && !is_short).then_some((name, (algorithm, key)))
}

/// A token that is well formed. What it claims may still be anybody's invention: only
/// [`verify`](Self::verify) hands it out.
#[derive(Clone)]
pub struct IdToken {
    text: String,
    key: Option<String>,
    algorithm: String,
    issuer: String,
}

impl IdToken {
    /// Reads a token in its compact form. White space around it is dropped: it comes with files and
    /// variables.
    ///
    /// # Errors
    /// It is too long, no ID token, or signed by nobody's key.
    pub fn parse(text: &str) -> Result<Self, Refusal> {
        Self::parse_within(text, MAX_TOKEN)
    }

    /// The same for a token of `most` bytes at most.
    ///
    /// # Errors
    /// As [`parse`](Self::parse).
    pub fn parse_within(text: &str, most: usize) -> Result<Self, Refusal> {
        #[derive(Deserialize)]
        struct Header {
            #[serde(default)]
            alg: String,
            typ: Option<String>,
            kid: Option<String>,
            crit: Option<IgnoredAny>,
        }
        #[derive(Deserialize)]
        struct Unverified {
            #[serde(default)]
            iss: Value,
        }
        let text = text.trim();
        if text.len() > most {
            return Err(Refusal::TooLong { bytes: text.len(), most });
        }
        let header = text.split('.').next().and_then(|part| URL_SAFE_NO_PAD.decode(part).ok());
        let header: Header = header
            .and_then(|header| serde_json::from_slice(&header).ok())
            .ok_or(Refusal::Malformed("a header that is a JSON object"))?;
        let is_signed = |algorithm: Algorithm| algorithm.family() != AlgorithmFamily::Hmac;
        if !Algorithm::from_str(&header.alg).is_ok_and(is_signed) {
            return Err(Refusal::Algorithm(shown(&header.alg)));
        }
        // Other kinds of tokens of the same issuer are signed by the same keys.
        if let Some(kind) = header.typ.filter(|kind| !kind.eq_ignore_ascii_case("JWT")) {
            return Err(Refusal::Kind(shown(&kind)));
        }
        if header.crit.is_some() {
            return Err(Refusal::Critical);
        }
        let key = header.kid.filter(|key| !key.is_empty());
        let Unverified { iss } = insecure_decode_claims(text).map_err(|_| malformed())?;
        let issuer = iss.as_str().unwrap_or_default().to_owned();
        Ok(Self { text: text.to_owned(), key, algorithm: header.alg, issuer })
    }

    /// The issuer that it names, to choose whose keys to verify it with.
    pub fn unverified_issuer(&self) -> &str {
        &self.issuer
    }

    /// Whether a set has its key. Without a name, only the signature tells that the issuer changed it.
    pub fn has_key_in(&self, keys: &KeySet) -> bool {
        self.key.as_ref().map_or_else(|| self.signed(keys).is_ok(), |name| keys.has(name))
    }

    /// Verifies it at a time, in seconds since 1970, and hands out what it claims.
    ///
    /// # Errors
    /// [`Refusal::UnknownKey`]: a newer key set may have it. Any other: it is not to be accepted.
    pub fn verify(&self, keys: &KeySet, expected: &Expected<'_>, now: u64) -> Result<Claims, Refusal> {
        Claims::of(self.signed(keys)?, expected, now)
    }

    /// Its claims, if a key of the set has signed them.
    fn signed(&self, KeySet(keys): &KeySet) -> Result<Map<String, Value>, Refusal> {
        let named = match &self.key {
            Some(name) => keys.get(name).ok_or_else(|| Refusal::UnknownKey(shown(name)))?,
            None => keys.values().next().filter(|_| keys.len() == 1).ok_or(Refusal::NoKey)?,
        };
        let wanted = Algorithm::from_str(&self.algorithm).ok();
        let listed = named.iter().find(|(algorithm, _)| Some(*algorithm) == wanted);
        let (algorithm, key) = listed.ok_or_else(|| Refusal::Algorithm(self.algorithm.clone()))?;
        // Claims are looked at later: by the cluster's time, and with words that name both sides.
        let mut signature_only = Validation::new(*algorithm);
        signature_only.required_spec_claims.clear();
        (signature_only.validate_exp, signature_only.validate_aud) = (false, false);
        ring_provider::install();
        let verified = decode::<Map<String, Value>>(&self.text, key, &signature_only);
        let verified = verified.map_err(|error| match error.kind() {
            ErrorKind::InvalidSignature => Refusal::Signature,
            _ => malformed(),
        })?;
        Ok(verified.claims)
    }
}

fn malformed() -> Refusal {
    Refusal::Malformed("three parts of base64url, and claims that are a JSON object")
}

/// Text of a stranger, short enough to be shown.
fn shown(text: &str) -> String {
    text.chars().take(SHOWN).collect()
}
