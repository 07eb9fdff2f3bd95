//! Why a token, or an issuer's key set, is not accepted.

use super::{LEEWAY, MAX_KEY_SET, MAX_KEYS};

/// Why a token is not accepted. No variant repeats the token or its signature; what a stranger wrote
/// is shown in part and quoted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// More than is read.
    #[error("the ID token has {bytes} bytes; at most {most} are read")]
    TooLong {
        /// Its length.
        bytes: usize,
        /// At most.
        most: usize,
    },
    /// Not three parts of base64url with JSON in the first two.
    #[error("this is not an ID token: it should have {0}")]
    Malformed(&'static str),
    /// `none`, a shared secret, or another algorithm than the key's.
    #[error(
        "the ID token says that it is signed by {0:?}; only the algorithm of the issuer's key is accepted: RS256, \
         PS256, ES256, EdDSA, or one of theirs with a longer hash"
    )]
    Algorithm(String),
    /// An access or logout token.
    #[error("this is a token of type {0:?}, not an ID token")]
    Kind(String),
    /// A header that says that readers have to know more than we do.
    #[error("the ID token has a critical extension (crit), and none is known")]
    Critical,
    /// No `kid`, where the issuer has several keys.
    #[error("the ID token does not name the key that it is signed with (kid), and the issuer has several")]
    NoKey,
    /// A `kid` that the issuer does not publish.
    #[error(
        "the ID token is signed with key {0:?}, which the issuer does not publish, or did not a minute ago"
    )]
    UnknownKey(String),
    /// The signature is not that key's.
    #[error("the ID token's signature is not the issuer's")]
    Signature,
    /// A claim that has to be there is missing or of another type.
    #[error("the ID token's claim {0} is missing or is not what it has to be")]
    Claim(&'static str),
    /// Of another issuer.
    #[error("the ID token is of issuer {found:?}, not of {expected:?}")]
    Issuer {
        /// In the token.
        found: String,
        /// Wanted.
        expected: String,
    },
    /// For another client, or for several and not issued to this one.
    #[error(
        "the ID token is for the audience {found:?}; it has to be for {expected:?} alone, or also name that in azp"
    )]
    Audience {
        /// In the token.
        found: String,
        /// Wanted.
        expected: String,
    },
    /// Issued, or valid from, later than now.
    #[error(
        "the ID token begins {seconds} s from now by this manager's clock (up to {LEEWAY} s are let pass): compare the clocks of \
         issuer and managers"
    )]
    NotYet {
        /// Until then.
        seconds: u64,
    },
    /// Its time is over.
    #[error(
        "the ID token expired {seconds} s ago by this manager's clock (up to {LEEWAY} s are let pass); take a fresh one, or \
         compare the clocks of issuer and managers"
    )]
    Expired {
        /// Since then.
        seconds: u64,
    },
    /// It would still be valid, but was issued too long ago.
    #[error(
        "the ID token was issued {seconds} s ago; at most {most} s are accepted, whatever it says itself"
    )]
    TooOld {
        /// Since then.
        seconds: u64,
        /// At most.
        most: u64,
    },
}

/// A document that is no key set, or holds no key that may be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum KeySetError {
    /// Beyond [`MAX_KEY_SET`].
    #[error("the issuer's key set has {0} bytes; at most {MAX_KEY_SET} are read")]
    TooLong(usize),
    /// Not an object with an array `keys`.
    #[error("the issuer's key set is not JSON with an array \"keys\", or is nested too deeply")]
    Malformed,
    /// Beyond [`MAX_KEYS`].
    #[error("the issuer's key set has {0} keys; at most {MAX_KEYS} are read")]
    TooMany(usize),
    /// Which of the two signs is unclear.
    #[error("the issuer's key set has two usable keys of the name {0:?} for one algorithm")]
    Twice(String),
    /// Nothing that a signature can be verified with.
    #[error(
        "the issuer's key set has no key to verify with: one is needed for signatures, with a kid unless it is the only \
         one, of kty RSA with 2048 bits or more, EC on P-256 or P-384, or OKP on Ed25519"
    )]
    NoneUsable,
}
