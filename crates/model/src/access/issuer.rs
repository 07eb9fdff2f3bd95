//! Issuers of ID tokens: who may say who somebody is, such as a GitLab that says which job of which project asks.

use serde::{Deserialize, Serialize};

use crate::{
    access::identity::Identity,
    cluster::declared::{Declaration, Declared},
    problems::Problems,
    text,
    time::ClusterTime,
};

/// Issuers of a cluster at most.
pub const MAX_ISSUERS: usize = 16;
/// Bytes of an issuer's URL and of an audience.
const MAX_URL: usize = 256;

/// What an admin declares.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct IssuerSpec {
    /// Unique in the cluster.
    pub name: String,
    /// Its tokens' `iss`, to the letter, and where its keys are found: `https://gitlab.example`.
    pub url: String,
    /// The tokens' `aud` that means this cluster.
    pub audience: String,
    /// Certificates of the authorities that may vouch for it, PEM, besides those that the managers' machines trust.
    pub authority: Option<String>,
}

impl Declaration for IssuerSpec {
    fn name(&self) -> &str {
        &self.name
    }

    fn has_generation(&self) -> bool {
        true
    }

    fn check(&self, problems: &mut Problems) {
        problems.judge("name", text::dns_label(&self.name));
        problems.ensure(is_url(&self.url), "url", || {
            format!(
                "{} is no issuer: write its tokens' iss, to the letter, such as https://gitlab.example",
                text::quote(&self.url)
            )
        });
        problems.line("audience", &self.audience, MAX_URL);
        problems.authority("authority", self.authority.as_deref());
    }
}

/// `https`, a host, perhaps a port and a path; no login, query or fragment.
fn is_url(url: &str) -> bool {
    let Some(rest) = url.strip_prefix("https://").filter(|_| url.len() <= MAX_URL) else { return false };
    let (authority, path) = rest.split_once('/').map_or((rest, ""), |(authority, path)| (authority, path));
    let host = |byte: u8| byte.is_ascii_alphanumeric() || b".-:[]".contains(&byte);
    let step = |byte: u8| byte.is_ascii_alphanumeric() || b".-_~/".contains(&byte);
    !authority.is_empty()
        && !authority.starts_with(':')
        && authority.bytes().all(host)
        && path.bytes().all(step)
        && !path.split('/').any(|part| part == "..")
}

/// An issuer as the cluster keeps it.
pub type Issuer = Declared<IssuerSpec>;

/// An issuer as it is shown.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct IssuerView {
    /// Its name here.
    pub name: String,
    /// Its tokens' `iss`.
    pub url: String,
    /// Its tokens' `aud`.
    pub audience: String,
    /// Certificates of its own authorities, PEM.
    pub authority: Option<String>,
    /// Who declared it.
    pub by: Identity,
    /// When.
    pub set: ClusterTime,
}

impl Issuer {
    /// What may be shown.
    pub fn view(&self) -> IssuerView {
        let IssuerSpec { name, url, audience, authority } = self.spec.clone();
        IssuerView { name, url, audience, authority, by: self.by.clone(), set: self.set }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn issuers_are_https_and_named_to_the_letter() {
        for url in ["https://gitlab.example", "https://[::1]:8443/", "https://sso.example/realms/mx"] {
            assert!(is_url(url), "{url}");
        }
        for url in [
            "",
            "http://gitlab.example",
            "https://",
            "https://a@b",
            "https://a?b",
            "https://a/../b",
            "https://:1",
        ] {
            assert!(!is_url(url), "{url}");
        }
    }
}
