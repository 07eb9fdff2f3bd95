//! Registries of images: where they are, how managers and nodes log in there, and which images are theirs.
//!
//! Managers talk to registries that were declared here, and to no other: what a service's image names must not make them
//! connect to wherever somebody likes. Images of other registries are the nodes' business.
//!
//! A login is sealed with the managers' data key before it enters the log. It is never shown again, and is given to a node only for an
//! image of that registry that the node is to run.
//!
//! An image whose name tells no registry, such as `lab/web:1`, is first of all one that the nodes
//! have. Otherwise it comes from the [`DefaultRegistry`].

use std::{borrow::Cow, fmt};

use serde::{Deserialize, Serialize};

pub use crate::text::{HUB, canonical_host};
use crate::{
    cluster::{
        declared::{Declaration, Declared},
        sealed::{Clear, KeyId, Sealed},
    },
    problems::{MAX_FACT, Problems},
    text,
};

/// Registries of a cluster at most.
pub const MAX_REGISTRIES: usize = 64;

/// A password or token. It has no words for people.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(transparent)]
pub struct Secret(String);

impl Secret {
    /// Takes one.
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    /// The text itself, for the one place that needs it.
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("<redacted>")
    }
}

/// How to log in.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Login {
    /// A name and a password.
    Password {
        /// The name.
        username: String,
        /// The password, or what the registry takes for one, such as a deploy token.
        password: Secret,
    },
    /// An identity token (OAuth2 refresh token), as `docker login` keeps it for registries that give one.
    Token(Secret),
}

impl Login {
    /// What may be shown.
    pub fn kind(&self) -> LoginKind {
        match self {
            Self::Password { username, .. } => LoginKind::Password { username: username.clone() },
            Self::Token(_) => LoginKind::Token,
        }
    }

    /// Its secret part.
    pub fn secret(&self) -> &Secret {
        match self {
            Self::Password { password, .. } => password,
            Self::Token(token) => token,
        }
    }
}

/// A login without its secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum LoginKind {
    /// A name and a password.
    Password {
        /// The name.
        username: String,
    },
    /// An identity token.
    Token,
}

impl LoginKind {
    /// The login with this secret; `None` when the secret is no text.
    pub fn with(&self, secret: &Clear) -> Option<Login> {
        let secret = Secret::new(std::str::from_utf8(secret.reveal()).ok()?);
        Some(match self {
            Self::Password { username } => Login::Password { username: username.clone(), password: secret },
            Self::Token => Login::Token(secret),
        })
    }
}

/// A login whose secret only who has the data key can read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SealedLogin {
    /// What may be shown.
    pub kind: LoginKind,
    /// The secret.
    pub value: Sealed,
}

/// A password or token of a registry; identity tokens have some KiB.
const MAX_LOGIN: usize = 8 << 10;

/// What a user declares.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct RegistrySpec {
    /// `host` or `host:port` as images name it; [`HUB`] for Docker's own. Unique in the cluster.
    pub host: String,
    /// How to log in, in clear: on its way to the leader, to the registry and to a node, and in states of versions before 0.2. `None`
    /// without `sealed`: it asks nobody.
    pub login: Option<Login>,
    /// Certificates of the authorities that may vouch for it, PEM, besides those that the managers' machines trust.
    pub authority: Option<String>,
    /// It speaks plain HTTP: everybody on the way reads and changes what is fetched, the login included.
    pub plain_http: bool,
    /// How to log in, as the cluster keeps it. Nobody declares that.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(skip))]
    pub sealed: Option<SealedLogin>,
    /// The login stays the one that the cluster keeps, which has to be this one: for who declares again what was shown. Never stored.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(skip))]
    pub kept_login: Option<LoginKind>,
}

impl Declaration for RegistrySpec {
    fn name(&self) -> &str {
        &self.host
    }

    /// What a problem says of a secret is that it is wrong, never what it is.
    fn check(&self, problems: &mut Problems) {
        problems.judge("host", text::registry_host(&self.host));
        problems
            .ensure(self.sealed.is_none(), "sealed", || "the managers seal logins: declare `login`".into());
        problems.ensure(self.login.is_none() || self.kept_login.is_none(), "login", || {
            "it is either a new one or the one that is kept".into()
        });
        let secret = |problems: &mut Problems, path: &str, secret: &Secret| {
            let text = secret.reveal();
            let right = (1..=MAX_LOGIN).contains(&text.len()) && !text.contains(char::is_control);
            problems.ensure(right, path, || format!("it has 1 to {MAX_LOGIN} bytes on one line"));
        };
        match &self.login {
            Some(Login::Password { username, password }) => {
                let right = (1..=MAX_FACT).contains(&username.len())
                    && !username.contains(|letter: char| letter.is_control() || letter == ':');
                problems.ensure(right, "login.username", || {
                    format!("it has 1 to {MAX_FACT} bytes on one line, without a colon")
                });
                secret(problems, "login.password", password);
            }
            Some(Login::Token(token)) => secret(problems, "login.token", token),
            None => {}
        }
        problems.authority("authority", self.authority.as_deref());
        problems.ensure(self.authority.is_none() || !self.plain_http, "authority", || {
            "plain HTTP has no certificates: choose one of the two".into()
        });
    }
}

impl RegistrySpec {
    /// What may be shown of the login.
    pub fn login_kind(&self) -> Option<LoginKind> {
        let clear = self.login.as_ref().map(Login::kind);
        clear.or_else(|| self.sealed.as_ref().map(|login| login.kind.clone()))
    }

    /// With which key the login is sealed: `None` without a login, `Some(None)` in clear.
    pub fn login_key(&self) -> Option<Option<KeyId>> {
        match (&self.login, &self.sealed) {
            (Some(_), _) => Some(None),
            (None, Some(login)) => Some(Some(login.value.key)),
            (None, None) => None,
        }
    }
}

/// A registry as the cluster keeps it.
pub type Registry = Declared<RegistrySpec>;

/// Where an image whose name tells no registry is looked for when a node does not have it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum DefaultRegistry {
    /// Nobody has said: at [`HUB`], except for a repository of which some node has an image that was loaded or built there.
    #[default]
    Undeclared,
    /// Nowhere.
    Disabled,
    /// At this host.
    Host(String),
}

impl DefaultRegistry {
    /// Its host; `None`: there is none.
    pub fn host(&self) -> Option<&str> {
        match self {
            Self::Undeclared => Some(HUB),
            Self::Disabled => None,
            Self::Host(host) => Some(host),
        }
    }

    /// The name to ask a registry for; `None` for an image that only nodes can have. Names of
    /// [`HUB`] stay short: engines and registries read them so.
    pub fn complete<'a>(&self, image: &'a str) -> Option<Cow<'a, str>> {
        ImageName::parse(image)?;
        if tells_registry(image) {
            return Some(image.into());
        }
        self.host().map(|host| if host == HUB { image.into() } else { format!("{host}/{image}").into() })
    }
}

/// The repository of an image without a registry, such as `lab/web` or `nginx`.
pub fn short_repository(image: &str) -> Option<&str> {
    let path = ImageName::parse(image).filter(|_| !tells_registry(image))?.path;
    Some(path.strip_prefix("library/").unwrap_or(path))
}

/// The user name by which Docker's credential helpers mark an identity token.
pub const TOKEN_USER: &str = "<token>";

/// The login for a registry in a [pull secret](crate::service::ServiceSpec::pull_secret).
pub fn login_in(secret: &Clear, host: &str) -> Option<Login> {
    let mut lines =
        std::str::from_utf8(secret.reveal()).ok()?.lines().filter_map(|line| line.split_once(' '));
    let (username, password) =
        lines.find(|(of, _)| canonical_host(of).eq_ignore_ascii_case(host))?.1.split_once(':')?;
    Some(match username {
        TOKEN_USER => Login::Token(Secret::new(password)),
        _ => Login::Password { username: username.to_owned(), password: Secret::new(password) },
    })
}

/// Whether an image's name says which registry it is from.
pub fn tells_registry(image: &str) -> bool {
    image.split_once('/').is_some_and(|(host, _)| is_host(host))
}

/// One spelling for all names of an image: with its registry, and without a tag beside a digest.
pub fn full_name(image: &str) -> String {
    ImageName::parse(image).map_or_else(|| image.to_owned(), |name| name.in_full())
}

/// What a user can do about an image on no node whose name tells no registry.
pub fn where_from(image: &str) -> String {
    let name = full_name(image);
    format!(
        "its name tells no registry, and the cluster has no default registry or has images of that name that were loaded by hand: \
         load it on the nodes, or write {name} if it is Docker Hub's"
    )
}

/// Docker's rule: what stands before the first `/` is a host if it looks like one.
fn is_host(text: &str) -> bool {
    text.contains(['.', ':']) || text == "localhost"
}

/// An image's name, taken apart as Docker does it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImageName<'a> {
    /// Its registry's host; [`HUB`] where the name tells none.
    pub host: &'a str,
    /// Its path there; `library/` is left out where the name leaves it out.
    pub path: &'a str,
    /// The tag or digest (`sha256:…`) to ask for.
    pub reference: &'a str,
}

impl<'a> ImageName<'a> {
    /// Takes a name apart; `None` for an image's id, which no registry knows.
    pub fn parse(image: &'a str) -> Option<Self> {
        if image.is_empty() || image.starts_with("sha256:") {
            return None;
        }
        let (name, digest) = image.split_once('@').map_or((image, None), |(name, d)| (name, Some(d)));
        let (name, tag) = match name.rsplit_once(':') {
            Some((name, tag)) if !tag.contains('/') => (name, Some(tag)),
            _ => (name, None),
        };
        let (host, path) = match name.split_once('/') {
            Some((host, path)) if is_host(host) => (canonical_host(host), path),
            _ => (HUB, name),
        };
        Some(Self { host, path, reference: digest.or(tag).unwrap_or("latest") })
    }

    /// The path that the registry is asked for.
    pub fn repository(&self) -> String {
        let official = self.host == HUB && !self.path.contains('/');
        if official { format!("library/{}", self.path) } else { self.path.to_owned() }
    }

    /// The name with nothing left out.
    pub fn in_full(&self) -> String {
        let mark = if self.is_digest() { '@' } else { ':' };
        format!("{}/{}{mark}{}", self.host, self.repository(), self.reference)
    }

    /// Whether it names contents rather than a tag.
    pub fn is_digest(&self) -> bool {
        self.reference.starts_with("sha256:")
    }
}

/// Whether an image is named by digest or by an engine's id, and so means the same everywhere and
/// for ever.
pub fn names_contents(image: &str) -> bool {
    image.contains("@sha256:") || image.starts_with("sha256:")
}

/// Whether a text is `sha256:` and 64 hex digits.
pub fn is_digest(text: &str) -> bool {
    let digits = text.strip_prefix("sha256:");
    digits.is_some_and(|digits| digits.len() == 64 && digits.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

/// Whether a declared image is what somebody names: letter by letter, or without the digest that it was found to have.
pub fn is_named(image: &str, name: &str) -> bool {
    image.strip_prefix(name).is_some_and(|rest| rest.is_empty() || rest.starts_with("@sha256:"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_images_are_taken_apart_as_docker_does_it() {
        let hex = "a".repeat(64);
        let (digest, pinned) = (format!("sha256:{hex}"), format!("reg.example:5000/mx/web:1@sha256:{hex}"));
        for (image, host, repository, reference) in [
            ("nginx", "docker.io", "library/nginx", "latest"),
            ("nginx:1.27", "docker.io", "library/nginx", "1.27"),
            ("team/app", "docker.io", "team/app", "latest"),
            ("index.docker.io/library/nginx", "docker.io", "library/nginx", "latest"),
            ("localhost/app", "localhost", "app", "latest"),
            ("localhost:5000/app", "localhost:5000", "app", "latest"),
            ("reg.example:5000/mx/web:prod", "reg.example:5000", "mx/web", "prod"),
            (&pinned, "reg.example:5000", "mx/web", &digest),
        ] {
            let name = ImageName::parse(image).expect(image);
            assert_eq!(
                (name.host, name.repository().as_str(), name.reference),
                (host, repository, reference)
            );
        }
        assert_eq!(ImageName::parse(&digest), None);
    }

    #[test]
    fn name_without_a_registry_is_completed_by_the_declared_one_only() {
        let own = DefaultRegistry::Host("reg.example".into());
        let id = format!("sha256:{}", "a".repeat(64));
        for (image, undeclared, disabled, declared) in [
            ("nginx:1", Some("nginx:1"), None, Some("reg.example/nginx:1")),
            ("lab/web:1", Some("lab/web:1"), None, Some("reg.example/lab/web:1")),
            (
                "docker.io/nginx:1",
                Some("docker.io/nginx:1"),
                Some("docker.io/nginx:1"),
                Some("docker.io/nginx:1"),
            ),
            ("localhost/web:1", Some("localhost/web:1"), Some("localhost/web:1"), Some("localhost/web:1")),
            (&id, None, None, None),
        ] {
            let complete = |default: &DefaultRegistry| default.complete(image).map(Cow::into_owned);
            assert_eq!(complete(&DefaultRegistry::Undeclared).as_deref(), undeclared, "{image}");
            assert_eq!(complete(&DefaultRegistry::Disabled).as_deref(), disabled, "{image}");
            assert_eq!(complete(&own).as_deref(), declared, "{image}");
        }
        assert!(where_from("nginx:1").contains("write docker.io/library/nginx:1 "));
        assert!(where_from("lab/web").contains("write docker.io/lab/web:latest "));
    }

    #[test]
    fn nothing_that_is_printed_of_a_registry_holds_its_secret() {
        let password = Login::Password { username: "ci".into(), password: Secret::new("hunter2") };
        for login in [password, Login::Token(Secret::new("hunter2"))] {
            let spec =
                RegistrySpec { host: "r.example".into(), login: Some(login), ..RegistrySpec::default() };
            assert!(!format!("{spec:?}").contains("hunter2"));
        }
    }
}
