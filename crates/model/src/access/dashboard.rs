//! Dashboard sessions and the single-use login tokens that open them.
//!
//! A browser never holds a private key. It shows a certificate, which says who it is, and a random
//! secret. The replicated state keeps a digest of the two, so every manager knows whether the session
//! is still open.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{
    access::{deployer::TokenDigest, identity::Identity},
    audit::Digest,
    time::ClusterTime,
};

/// Long enough to paste a login address into a browser on another machine.
pub const LOGIN_TOKEN_TTL: Duration = Duration::from_secs(120);
/// A working day. A session also ends with its certificate or its user.
pub const SESSION_TTL: Duration = Duration::from_secs(12 * 3600);
/// Sessions and tokens of one identity; a further one replaces its oldest.
pub const MAX_PER_IDENTITY: usize = 16;
/// Sessions and tokens of a cluster; a further one replaces the oldest.
pub const MAX_SESSIONS: usize = 2_048;

/// A session, or a login token that has not been used yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DashboardSession {
    /// See [`digest`].
    pub digest: TokenDigest,
    /// Who is logged in.
    pub identity: Identity,
    /// When it ends.
    pub expires: ClusterTime,
    /// It is a login token, which authenticates no request.
    pub is_token: bool,
}

/// A change of the caller's own sessions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SessionChange {
    /// Register a login token.
    CreateToken(TokenDigest),
    /// Open a session.
    Open {
        /// The new session.
        session: TokenDigest,
        /// The login token that this uses up; `None` after a login with a password.
        token: Option<TokenDigest>,
    },
    /// End a session. Idempotent.
    Close(TokenDigest),
}

impl SessionChange {
    /// The verb in the audit.
    pub fn verb(self) -> &'static str {
        match self {
            Self::CreateToken(_) => "request",
            Self::Open { .. } => "open",
            Self::Close(_) => "close",
        }
    }
}

/// What the managers keep of a secret and the certificate (DER) that it is valid with.
pub fn digest(certificate: &[u8], secret: &[u8; 32]) -> TokenDigest {
    TokenDigest(Digest::of(&[secret, certificate].concat()).into_bytes())
}
