//! Certificates that the managers order for published ports: from which authorities, by ACME (RFC 8555), and how far each has come.
//!
//! A port that says [`AUTO`] in place of a secret has one. It lies in a secret of the managers' own ([`secret_of`]), whose name nobody can
//! declare or mount, and reaches the nodes as any certificate of a port does.

use std::{collections::BTreeSet, time::Duration};

use serde::{Deserialize, Serialize};

use crate::{
    cluster::{
        alert::is_https,
        declared::{Declaration, Declared},
        sealed::Clear,
    },
    problems::Problems,
    text,
    time::ClusterTime,
    traffic::route::IngressPort,
};

/// What a port says in place of a secret's name to have its certificate ordered.
pub const AUTO: &str = "auto";
/// Authorities of a cluster at most.
pub const MAX_AUTHORITIES: usize = 16;
/// Hosts or parents of hosts that one is for.
const MAX_HOSTS: usize = 64;
const MAX_TEXT: usize = 512;
/// Begins the names of the managers' own secrets. People's have no colon.
const PREFIX: &str = "acme:";
/// Nodes keep a certificate in a file of its secret's name.
pub(crate) const MAX_HOST: usize = 200;

/// The secret with the certificate for a port whose first host this is.
pub fn secret_of(host: &str) -> String {
    format!("{PREFIX}{host}")
}

/// The secret with the account at an authority. No host has such a name.
pub fn account_of(authority: &str) -> String {
    format!("{PREFIX}@{authority}")
}

/// Whether the managers made a secret and care for it.
pub fn is_own(secret: &str) -> bool {
    secret.starts_with(PREFIX)
}

impl IngressPort {
    /// The secret with its certificate, if the managers order that.
    pub fn ordered(&self) -> Option<String> {
        let http =
            self.http.as_ref().filter(|http| http.tls.as_ref().is_some_and(|tls| tls.secret == AUTO))?;
        http.hosts.first().map(|host| secret_of(host))
    }

    /// Whether its certificate lies in this secret.
    pub fn presents(&self, secret: &str) -> bool {
        self.certificate() == Some(secret) || self.ordered().is_some_and(|own| own == secret)
    }
}

/// An authority that issues certificates by ACME, as an admin declares it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct AcmeSpec {
    /// Unique in the cluster: a DNS label.
    pub name: String,
    /// The address of its directory: `https://…`.
    pub directory: String,
    /// Whom it writes to when something is wrong with a certificate.
    pub email: Option<String>,
    /// Certificates of the authorities that may vouch for the directory's own TLS, PEM, besides those that the managers' machines trust.
    pub authority: Option<String>,
    /// External account binding: the key's id, as the authority gave it.
    pub key_id: Option<String>,
    /// The secret of the cluster that holds that key, base64url as the authority gave it.
    pub key: Option<String>,
    /// The hosts that it is asked for: `ispyb.example`, or `*.example` for those below. All when there is none.
    pub hosts: Vec<String>,
}

/// One as the cluster keeps it.
pub type Acme = Declared<AcmeSpec>;

impl Declaration for AcmeSpec {
    fn name(&self) -> &str {
        &self.name
    }

    fn check(&self, problems: &mut Problems) {
        problems.judge("name", text::dns_label(&self.name));
        problems.ensure(is_https(&self.directory), "directory", || {
            format!(
                "{} is no address such as https://ca.example/acme/directory",
                text::quote(&self.directory)
            )
        });
        if let Some(email) = &self.email {
            problems.line("email", email, MAX_TEXT);
        }
        problems.ensure(self.key_id.is_some() == self.key.is_some(), "key", || {
            "an external account binding has a key id, and the secret that holds the key".into()
        });
        if let Some(id) = &self.key_id {
            problems.line("key_id", id, MAX_TEXT);
        }
        if let Some(key) = &self.key {
            problems.judge("key", text::item_name(key));
        }
        problems.at_most(self.hosts.len(), MAX_HOSTS, "hosts", "hosts");
        for host in &self.hosts {
            problems.judge("hosts", text::host_name(host.strip_prefix("*.").unwrap_or(host)));
        }
        problems.authority("authority", self.authority.as_deref());
    }
}

impl AcmeSpec {
    /// How particularly it is for a host: by the host itself, or else by its longest parent. `None`: it is not.
    fn rank(&self, host: &str) -> Option<usize> {
        let rank = |pattern: &String| match pattern.to_ascii_lowercase().strip_prefix('*') {
            Some(parent) => host.strip_suffix(parent).filter(|rest| !rest.is_empty()).map(|_| parent.len()),
            None => pattern.eq_ignore_ascii_case(host).then_some(usize::MAX),
        };
        if self.hosts.is_empty() { Some(0) } else { self.hosts.iter().filter_map(rank).max() }
    }
}

/// The authority that is asked for a host: the one that is declared for it most particularly, of several the first by name.
pub fn authority_for<'a>(all: &'a [Acme], host: &str) -> Option<&'a Acme> {
    let ranked = all.iter().rev().filter_map(|authority| Some((authority.spec.rank(host)?, authority)));
    ranked.max_by_key(|(rank, _)| *rank).map(|(_, authority)| authority)
}

/// How far the managers have come with a certificate.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Certificate {
    /// The secret that holds it.
    pub secret: String,
    /// The hosts that it was ordered for last.
    pub hosts: BTreeSet<String>,
    /// The authority that was asked last, by name.
    pub authority: String,
    /// The address of its directory.
    pub directory: String,
    /// When it was declared.
    pub declared: ClusterTime,
    /// When the present one ends; 0: there is none yet.
    pub ends: ClusterTime,
    /// The next one is not ordered before.
    pub due: ClusterTime,
    /// Orders that have failed since the present one came, with the one that is under way.
    pub failures: u32,
    /// Why the last one failed; empty: none has, or one is under way.
    pub problem: String,
    /// Since when it is so.
    pub since: ClusterTime,
}

/// An authority with the certificates that it is asked for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AcmeView {
    /// The authority.
    pub authority: Acme,
    /// Certificates, by their secrets.
    pub certificates: Vec<Certificate>,
}

/// What an authority looks for under `/.well-known/acme-challenge/`, at port 80 of a host that somebody wants a certificate for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Challenge {
    /// The last segment of the path.
    pub token: String,
    /// What is answered; no secret.
    pub answer: String,
}

/// What is needed to order a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Order {
    /// From whom.
    pub authority: AcmeSpec,
    /// The key of the external account binding.
    pub key: Option<Clear>,
    /// The account there, as an earlier order gave it back.
    pub account: Option<Clear>,
    /// For which hosts.
    pub hosts: BTreeSet<String>,
    /// The certificate that it renews, as in [`Issued::value`].
    pub replaces: Option<Clear>,
}

/// An authority's renewal information for a certificate (RFC 9773). Times count from its answer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Renewal {
    /// Start and end of the window in which to renew; `None`: the authority suggests none.
    pub window: Option<(Duration, Duration)>,
    /// When to ask again.
    pub retry_after: Option<Duration>,
}

/// What came of an order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ordered {
    /// The account, if it is a new one that was not handed over during the order.
    pub account: Option<Clear>,
    /// The certificate, or why there is none.
    pub outcome: Result<Issued, Refused>,
}

/// A certificate that was issued.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Issued {
    /// The chain and its key, PEM, one after the other.
    pub value: Clear,
    /// How long it lives, by the authority's clock.
    pub life: Duration,
    /// When it ends, by the authority's clock.
    pub ends: ClusterTime,
}

/// Why no certificate was issued.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refused {
    /// In words.
    pub why: String,
    /// The authority was asked too often.
    pub too_often: bool,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        access::identity::Identity, cluster::Object, id::Generation, request::Request,
        validate::validate_request,
    };

    fn spec(name: &str, hosts: &[&str]) -> AcmeSpec {
        let hosts = hosts.iter().map(ToString::to_string).collect();
        AcmeSpec {
            name: name.into(),
            directory: "https://ca.example/dir".into(),
            hosts,
            ..AcmeSpec::default()
        }
    }

    #[test]
    fn a_host_is_for_the_authority_that_is_declared_for_it_most_particularly() {
        let declared =
            |spec| Acme { spec, generation: Generation(0), by: Identity::Anonymous, set: ClusterTime(0) };
        let all =
            [spec("a", &[]), spec("b", &["*.Site.example"]), spec("c", &["X.site.example"])].map(declared);
        let chosen = |host| authority_for(&all, host).map(|authority| &*authority.spec.name);
        assert_eq!(
            ["x.site.example", "y.site.example", "site.example"].map(chosen),
            ["c", "b", "a"].map(Some)
        );
        assert_eq!(authority_for(&all[1..], "other.example"), None);
    }

    #[test]
    fn nobody_declares_or_mounts_a_secret_of_the_managers_own() {
        for own in [secret_of("ispyb.example"), account_of("site")] {
            assert!(is_own(&own) && text::item_name(&own).is_err(), "{own}");
        }
    }

    #[test]
    fn a_directory_is_reached_by_tls_and_a_binding_is_whole() {
        let wrong = |spec: AcmeSpec| -> Vec<String> {
            let put = Request::put(Object::AcmeAuthority(Box::new(spec)));
            validate_request(&put).into_iter().map(|problem| problem.path).collect()
        };
        assert_eq!(wrong(spec("site", &["*.site.example"])), [""; 0]);
        let bad =
            AcmeSpec { directory: "http://ca".into(), key_id: Some("1".into()), ..spec("site", &["a b"]) };
        assert_eq!(wrong(bad), ["directory", "key", "hosts"]);
    }
}
