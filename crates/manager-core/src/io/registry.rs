//! What the shell asks an image registry, and the answer.

use std::fmt;

use model::{registry::RegistrySpec, signature::FoundSignature};

/// A question to a registry. It holds the login: it is not to be kept longer than the question is asked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RegistryQuestion {
    /// Which one, and how.
    pub registry: RegistrySpec,
    /// What.
    pub wish: RegistryRequest,
}

/// What a registry is asked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RegistryRequest {
    /// Is the login right?
    LogIn,
    /// Which contents has this image?
    Digest {
        /// Its path there, such as `library/nginx`.
        repository: String,
        /// Its tag or digest.
        reference: String,
    },
    /// Which contents has this image, and who signed them?
    Signatures {
        /// Its path there.
        repository: String,
        /// Its tag or digest.
        reference: String,
    },
}

/// What a registry says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RegistryResponse {
    /// The login is right.
    Accepted,
    /// The digest (`sha256:…`) of what was asked for.
    Digest(String),
    /// The digest, and every signature of it that there is.
    Signatures(String, Vec<FoundSignature>),
}

/// Why a registry gave no answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RegistryRefusal {
    /// It does not know the image.
    Missing(String),
    /// It does not let us.
    Denied(String),
    /// It could not be asked.
    Unreachable(String),
}

impl fmt::Display for RegistryRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Missing(why) | Self::Denied(why) | Self::Unreachable(why) => f.write_str(why),
        }
    }
}

/// What a registry answers.
pub type RegistryAnswer = Result<RegistryResponse, RegistryRefusal>;
