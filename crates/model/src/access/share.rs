//! Shares: what belongs to one team and another may name in its declarations.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

use crate::{
    access::{Scope, UserRole},
    cluster::declared::{Declaration, Declared},
    problems::Problems,
    service::item::ItemKind,
    text,
};

/// Shares of a cluster at most.
pub const MAX_SHARES: usize = 512;
/// Teams of one share at most.
pub const MAX_TEAMS: usize = 64;

/// What a declaration names outside its own container, and a team can have.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ResourceKind {
    /// A named volume.
    Volume,
    /// A network.
    Network,
    /// A service's name, hosts and paths.
    Service,
    /// A secret.
    Secret,
    /// A config.
    Config,
}

impl ResourceKind {
    const WORDS: [(Self, &str); 5] = [
        (Self::Volume, "volume"),
        (Self::Network, "network"),
        (Self::Service, "service"),
        (Self::Secret, "secret"),
        (Self::Config, "config"),
    ];
}

impl From<ItemKind> for ResourceKind {
    fn from(kind: ItemKind) -> Self {
        match kind {
            ItemKind::Secret => Self::Secret,
            ItemKind::Config => Self::Config,
        }
    }
}

impl fmt::Display for ResourceKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(Self::WORDS.iter().find(|(kind, _)| kind == self).map_or("", |(_, word)| word))
    }
}

/// One of them, in text `KIND/NAME`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Resource {
    /// Of which kind.
    pub kind: ResourceKind,
    /// Its whole name.
    pub name: String,
}

impl Resource {
    /// The one of this name.
    pub fn new(kind: impl Into<ResourceKind>, name: &str) -> Self {
        Self { kind: kind.into(), name: name.to_owned() }
    }
}

impl fmt::Display for Resource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.kind, self.name)
    }
}

impl FromStr for Resource {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (word, name) = text.split_once('/').unwrap_or_default();
        let kind = ResourceKind::WORDS.iter().find(|(_, known)| *known == word);
        match kind.filter(|_| !name.is_empty()) {
            Some((kind, _)) => Ok(Self::new(*kind, name)),
            None => {
                let known = ResourceKind::WORDS.map(|(_, word)| format!("{word}/NAME")).join(", ");
                Err(format!("{} is nothing that can be shared; write one of {known}", text::quote(text)))
            }
        }
    }
}

/// What the owner declares.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ShareSpec {
    /// What is shared: a [`Resource`] in text.
    pub name: String,
    /// With which teams, such as `team:app=mx`; `team:*` means all. At least one.
    pub with: Vec<UserRole>,
}

/// `team:*`, which stands for every team in a share.
pub fn all_teams() -> UserRole {
    UserRole::Team(Scope::Name("*".into()))
}

impl ShareSpec {
    /// Whether every team may use the resource. Shares of 0.3 say that with an empty list.
    pub fn is_with_all(&self) -> bool {
        self.with.is_empty() || self.with.contains(&all_teams())
    }
}

impl Declaration for ShareSpec {
    fn name(&self) -> &str {
        &self.name
    }

    fn check(&self, problems: &mut Problems) {
        problems.judge("name", self.name.parse::<Resource>().map(drop));
        problems.ensure(!self.with.is_empty(), "with", || {
            "the share names no team; list teams such as team:app=mx, or team:* for all teams".into()
        });
        problems.at_most(self.with.len(), MAX_TEAMS, "with", "teams");
        for (position, role) in self.with.iter().enumerate() {
            problems.ensure(matches!(role, UserRole::Team(_)), format!("with[{position}]"), || {
                format!("{role} is no team; write team:SERVICE or team:LABEL=VALUE")
            });
        }
    }
}

/// A share as the cluster keeps it.
pub type Share = Declared<ShareSpec>;

impl Share {
    /// Whether a team may name what is shared.
    pub fn is_with(&self, team: &Scope) -> bool {
        let is_it = |role: &UserRole| matches!(role, UserRole::Team(scope) if scope == team);
        self.spec.is_with_all() || self.spec.with.iter().any(is_it)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{cluster::Object, request::Request, validate::validate_request};

    #[test]
    fn a_resource_reads_back_from_its_text_and_nothing_else_is_one() {
        for text in ["volume/ispyb_db", "network/front", "service/web", "secret/key.pem", "config/a/b"] {
            assert_eq!(text.parse::<Resource>().map(|resource| resource.to_string()), Ok(text.to_owned()));
        }
        for text in ["", "front", "network/", "/front", "node/n1"] {
            assert!(text.parse::<Resource>().unwrap_err().contains("network/NAME"), "{text}");
        }
    }

    #[test]
    fn only_teams_are_shared_with() {
        let spec = ShareSpec {
            name: "network/front".into(),
            with: vec!["team:app=mx".parse().unwrap(), UserRole::Viewer],
        };
        let problems = validate_request(&Request::put(Object::Share(spec)));
        assert_eq!(problems.iter().map(|problem| &*problem.path).collect::<Vec<_>>(), ["with[1]"]);
    }
}
