//! Silences: for a while no alert tells of some services or nodes, such as during planned work.

use serde::{Deserialize, Serialize};

use crate::{
    cluster::{
        alert::{check_names, is_among},
        declared::{Declaration, Declared, Unit},
    },
    problems::{Problems, sentence},
    text,
    time::ClusterTime,
};

/// Silences of a cluster at most.
pub const MAX_SILENCES: usize = 64;

/// What no alert tells of until a time, such as during planned work.
///
/// What is still wrong then is told then. The dashboard, the status and the metrics show it all along.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(
    feature = "schema",
    derive(schemars::JsonSchema),
    schemars(extend("examples" = [{ "about": ["mx-*"], "until": "2100-01-01T20:00:00Z", "reason": "new disks" }]))
)]
#[serde(default)]
pub struct SilenceSpec {
    /// Unique in the cluster: a DNS label.
    pub name: String,
    /// Names of services, nodes and managers; `mx-*` for all that begin so, `*` for everything.
    pub about: Vec<String>,
    /// The first moment after it.
    pub until: ClusterTime,
    /// Why, for whoever misses an alert.
    pub reason: String,
}

impl SilenceSpec {
    /// Whether nothing is to be told of something of this name.
    pub fn covers(&self, name: &str, now: ClusterTime) -> bool {
        now < self.until && is_among(name, &self.about)
    }
}

impl Declaration for SilenceSpec {
    fn name(&self) -> &str {
        &self.name
    }

    fn units(&self) -> &'static [(&'static str, Unit)] {
        &[("until", Unit::Time)]
    }

    fn check(&self, problems: &mut Problems) {
        problems.judge("name", text::dns_label(&self.name));
        check_names(problems, &self.about);
        problems.ensure(!self.about.is_empty(), "about", || "name something, or \"*\" for everything".into());
        problems.ensure(self.until != ClusterTime::default(), "until", || {
            "say when it ends, such as 2026-11-23T08:00:00Z".into()
        });
        sentence(problems, "reason", &self.reason);
    }
}

/// A silence as the cluster keeps it.
pub type Silence = Declared<SilenceSpec>;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        cluster::{Object, ObjectKind},
        request::Request,
        validate::validate_request,
    };

    #[test]
    fn a_silence_covers_its_names_until_it_ends() {
        let spec = SilenceSpec { about: vec!["mx-*".into()], until: ClusterTime(10), ..Default::default() };
        let covered =
            [("mx-db", 9), ("mx-db", 10), ("web", 9)].map(|(name, at)| spec.covers(name, ClusterTime(at)));
        assert_eq!(covered, [true, false, false]);
    }

    #[test]
    fn a_silence_says_what_it_is_about_and_when_it_ends() {
        let problems = validate_request(&Request::put(ObjectKind::Silence.empty().unwrap()));
        let paths: Vec<&str> = problems.iter().map(|problem| problem.path.as_str()).collect();
        assert_eq!(paths, ["name", "about", "until"]);
        let is_taken = |about: &str| {
            let (name, reason) = ("s".into(), String::new());
            let spec = SilenceSpec { name, about: vec![about.into()], until: ClusterTime(1), reason };
            validate_request(&Request::put(Object::Silence(spec))).is_empty()
        };
        assert_eq!(["*", "mx-*", "db,web", "*-db"].map(is_taken), [true, true, false, false]);
    }
}
