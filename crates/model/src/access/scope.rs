//! Teams: the services of one name or with one label.

use std::{collections::BTreeMap, fmt, str::FromStr};

/// `KEY=VALUE`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Label {
    /// The key.
    pub key: String,
    /// The value that it must have.
    pub value: String,
}

/// Which services are a team's. In text `SERVICE` or `LABEL=VALUE`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
#[cfg_attr(
    feature = "schema",
    derive(schemars::JsonSchema),
    schemars(rename = "Team", from = "String", into = "String")
)]
pub enum Scope {
    /// The service (or the cron, with its jobs) of exactly this name.
    Name(String),
    /// All services (crons, jobs) that carry this label.
    Label(Label),
}

impl Label {
    /// Whether these labels have it.
    pub fn is_in(&self, labels: &BTreeMap<String, String>) -> bool {
        labels.get(&self.key) == Some(&self.value)
    }
}

impl Scope {
    /// Whether a service of this name with these labels is in it.
    pub fn covers(&self, name: &str, labels: &BTreeMap<String, String>) -> bool {
        match self {
            Self::Name(own) => own == name,
            Self::Label(label) => label.is_in(labels),
        }
    }
}

impl fmt::Display for Label {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", self.key, self.value)
    }
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Name(name) => f.write_str(name),
            Self::Label(label) => label.fmt(f),
        }
    }
}

impl Label {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (key, value) =
            text.split_once('=').filter(|(key, value)| !key.is_empty() && !value.is_empty())?;
        Some(Self { key: key.to_owned(), value: value.to_owned() })
    }
}

impl Scope {
    pub(super) fn parse(text: &str) -> Option<Self> {
        match text.contains('=') {
            true => Label::parse(text).map(Self::Label),
            false => (!text.is_empty()).then(|| Self::Name(text.to_owned())),
        }
    }
}

/// Also reads the team's role, `team:LABEL=VALUE`.
impl FromStr for Scope {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::parse(text.strip_prefix("team:").unwrap_or(text))
            .ok_or("write a team as LABEL=VALUE or SERVICE, as in its role")
    }
}

stored_as_text!(Scope);
