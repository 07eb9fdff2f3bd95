//! Where tasks may and should run: constraints, preferences, limits per node.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

use crate::node::Node;

/// What a constraint or a preference looks at.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(from = "String", into = "String"))]
pub enum Attribute {
    /// `node.id`
    Id,
    /// `node.hostname`
    Hostname,
    /// `node.class`: `server` or `workstation`
    Class,
    /// `node.platform.os`
    Os,
    /// `node.platform.arch`
    Arch,
    /// `node.labels.KEY`, set by an admin
    Label(String),
    /// `engine.labels.KEY`, from the agent's config
    EngineLabel(String),
}

impl Attribute {
    /// The node's value; `None` where a label is absent.
    pub fn of(&self, node: &Node) -> Option<String> {
        match self {
            Self::Id => Some(node.id.to_string()),
            Self::Hostname => Some(node.facts.hostname.clone()),
            Self::Class => Some(node.spec.class.to_string()),
            Self::Os => Some(node.facts.os.clone()),
            Self::Arch => Some(node.facts.arch.clone()),
            Self::Label(key) => node.spec.labels.get(key).cloned(),
            Self::EngineLabel(key) => node.facts.labels.get(key).cloned(),
        }
    }
}

impl fmt::Display for Attribute {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Id => f.write_str("node.id"),
            Self::Hostname => f.write_str("node.hostname"),
            Self::Class => f.write_str("node.class"),
            Self::Os => f.write_str("node.platform.os"),
            Self::Arch => f.write_str("node.platform.arch"),
            Self::Label(key) => write!(f, "node.labels.{key}"),
            Self::EngineLabel(key) => write!(f, "engine.labels.{key}"),
        }
    }
}

/// A text that is no attribute or no constraint, with what would be one.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ParsePlacementError(String);

impl FromStr for Attribute {
    type Err = ParsePlacementError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let label = |prefix| text.strip_prefix(prefix).filter(|key: &&str| !key.is_empty());
        Ok(match text {
            "node.id" => Self::Id,
            "node.hostname" => Self::Hostname,
            "node.class" | "node.role" => Self::Class,
            "node.platform.os" => Self::Os,
            "node.platform.arch" => Self::Arch,
            _ => match (label("node.labels."), label("engine.labels.")) {
                (Some(key), _) => Self::Label(key.to_owned()),
                (_, Some(key)) => Self::EngineLabel(key.to_owned()),
                _ => {
                    return Err(ParsePlacementError(format!(
                        "unknown attribute \"{text}\"; known are node.id, node.hostname, node.class (or node.role), \
                         node.platform.os, node.platform.arch, node.labels.KEY and engine.labels.KEY"
                    )));
                }
            },
        })
    }
}

/// One condition on a node: `ATTRIBUTE == VALUE` or `ATTRIBUTE != VALUE`. An absent label equals nothing.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(from = "String", into = "String", extend("pattern" = "^[^=!]+[=!]=.+$")))]
pub struct Constraint {
    /// What it looks at.
    pub attribute: Attribute,
    /// `==` when true, `!=` when false.
    pub equal: bool,
    /// What it compares with.
    pub value: String,
}

impl Constraint {
    /// Whether the node passes.
    pub fn admits(&self, node: &Node) -> bool {
        (self.attribute.of(node).as_deref() == Some(&self.value)) == self.equal
    }

    /// Reads what was written for Swarm or Compose, where `Linux` is `linux` and images are for `amd64`.
    ///
    /// # Errors
    /// As for any other constraint.
    pub fn of_swarm(text: &str) -> Result<Self, ParsePlacementError> {
        let mut constraint: Self = text.parse()?;
        if matches!(constraint.attribute, Attribute::Os | Attribute::Arch) {
            let value = constraint.value.to_ascii_lowercase();
            constraint.value = match value.as_str() {
                "amd64" => "x86_64".to_owned(),
                "arm64" => "aarch64".to_owned(),
                _ => value,
            };
        }
        Ok(constraint)
    }
}

impl fmt::Display for Constraint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}{}", self.attribute, if self.equal { "==" } else { "!=" }, self.value)
    }
}

impl FromStr for Constraint {
    type Err = ParsePlacementError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (name, equal, value) = match (text.split_once("!="), text.split_once("==")) {
            (Some((name, value)), None) => (name, false, value),
            (None, Some((name, value))) => (name, true, value),
            _ => {
                return Err(ParsePlacementError(format!(
                    "\"{text}\" is no constraint; write ATTRIBUTE==VALUE or ATTRIBUTE!=VALUE"
                )));
            }
        };
        let value = value.trim();
        if value.is_empty() {
            return Err(ParsePlacementError(format!("\"{text}\" compares with nothing")));
        }
        Ok(Self { attribute: name.trim().parse()?, equal, value: value.to_owned() })
    }
}

stored_as_text!(Attribute);
stored_as_text!(Constraint);

/// Where tasks may and should run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Placement {
    /// All must hold.
    pub constraints: Vec<Constraint>,
    /// Spread evenly over the values of each, most significant first; nodes without the label form a value of their own.
    pub spread: Vec<Attribute>,
    /// At most so many replicas of the service on one node; 0 = no limit.
    pub max_per_node: u32,
}

impl Placement {
    /// Whether a constraint picks nodes. One that only excludes some, or names a platform, does not.
    pub fn picks_nodes(&self) -> bool {
        self.constraints.iter().any(|constraint| match constraint.attribute {
            Attribute::Class => true,
            Attribute::Os | Attribute::Arch => false,
            _ => constraint.equal,
        })
    }

    /// Whether a node meets all constraints.
    pub fn admits(&self, node: &Node) -> bool {
        self.constraints.iter().all(|constraint| constraint.admits(node))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_constraint_reads_back_from_its_text() {
        for text in ["node.labels.beamline==id23-1", "node.hostname!=h1", "engine.labels.gpu==a100"] {
            assert_eq!(text.parse::<Constraint>().expect(text).to_string(), text);
        }
    }

    #[test]
    fn platforms_are_known_by_the_names_that_images_have() {
        let read = |text: &str| Constraint::of_swarm(text).expect(text).to_string();
        assert_eq!(read("node.platform.os == Linux"), "node.platform.os==linux");
        assert_eq!(read("node.platform.arch == amd64"), "node.platform.arch==x86_64");
        assert_eq!(read("node.labels.kind == Linux"), "node.labels.kind==Linux");
    }

    #[test]
    fn a_wrong_constraint_says_what_would_be_right() {
        let unknown = "node.nmae==x".parse::<Constraint>().expect_err("unknown attribute");
        assert!(unknown.to_string().contains("node.hostname"), "{unknown}");
        assert!("node.id=x".parse::<Constraint>().is_err());
        assert!("node.id==".parse::<Constraint>().is_err());
    }
}
