//! What is wrong with a declaration, and the rules that many kinds of them share.

use std::{collections::BTreeMap, fmt};

use serde::{Deserialize, Serialize};

use crate::{message, status::Message, text::label_key};

/// Labels of one object.
const MAX_LABELS: usize = 256;
/// Bytes of one label's value.
pub const MAX_LABEL_VALUE: usize = 4096;
/// The label in which the Docker API notes how a client worded a service or a network. It says
/// nothing about whose that is.
pub const DOCKER_LABEL: &str = "orch.docker";
/// Bytes of a short text that is reported, such as a version or a kernel's release.
pub(crate) const MAX_FACT: usize = 256;
/// Bytes of the certificates of a server's authorities: a chain or two.
const MAX_AUTHORITY: usize = 32 << 10;
/// Bytes of a sentence, or of what brought a release: a URL, or a few words.
pub(crate) const MAX_JOB: usize = 512;

/// One thing that is wrong.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Problem {
    /// Where in the spec, such as `template.container.ports[0].target`.
    pub path: String,
    /// What, and what would be right.
    #[serde(flatten)]
    pub message: Message,
}

impl Problem {
    /// A field whose value is not valid.
    pub fn invalid(path: impl fmt::Display, detail: impl fmt::Display) -> Self {
        Self { path: path.to_string(), message: message!(InvalidValue { detail }) }
    }

    /// The message, after the path of the field.
    pub fn with_path(&self) -> Message {
        if self.path.is_empty() {
            return self.message.clone();
        }
        message!(InvalidField { path: self.path }).because(&self.message)
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.with_path().fmt(f)
    }
}

/// Problems as they are found.
#[derive(Default)]
pub struct Problems(pub(crate) Vec<Problem>);

impl Problems {
    pub(crate) fn add(&mut self, path: impl fmt::Display, message: impl Into<String>) {
        self.0.push(Problem::invalid(path, message.into()));
    }

    /// Adds the message when what must hold does not.
    pub(crate) fn ensure(&mut self, holds: bool, path: impl fmt::Display, message: impl FnOnce() -> String) {
        if !holds {
            self.add(path, message());
        }
    }

    /// Adds what a check of a text says against it.
    pub(crate) fn judge(&mut self, path: impl fmt::Display, verdict: Result<(), String>) {
        if let Err(message) = verdict {
            self.add(path, message);
        }
    }

    /// A script that has to be there, and may have several lines.
    pub(crate) fn script(&mut self, path: &str, text: &str, most: usize) {
        let is_text = !text.contains(|letter: char| letter.is_control() && letter != '\n');
        self.ensure(is_text && (1..=most).contains(&text.len()), path, || {
            format!("it has 1 to {most} bytes of text")
        });
    }

    /// A text that has to be there.
    pub(crate) fn line(&mut self, path: &str, text: &str, most: usize) {
        let right = (1..=most).contains(&text.len()) && !text.contains(char::is_control);
        self.ensure(right, path, || format!("it has 1 to {most} bytes on one line"));
    }

    /// The certificates that vouch for a server, if any are declared.
    pub(crate) fn authority(&mut self, path: &str, pem: Option<&str>) {
        let is_right = |pem: &str| pem.len() <= MAX_AUTHORITY && pem.contains("-----BEGIN CERTIFICATE-----");
        self.ensure(pem.is_none_or(is_right), path, || {
            format!("no PEM certificates, or more than {MAX_AUTHORITY} bytes of them")
        });
    }

    pub(crate) fn at_most(&mut self, count: usize, bound: usize, path: impl fmt::Display, what: &str) {
        self.ensure(count <= bound, path, || format!("{count} {what}; at most {bound} are allowed"));
    }
}

/// Labels of any object.
pub(crate) fn labels(problems: &mut Problems, path: &str, labels: &BTreeMap<String, String>) {
    problems.at_most(labels.len(), MAX_LABELS, path, "labels");
    for (key, value) in labels {
        problems.judge(path, label_key(key));
        problems.ensure(
            value.len() <= MAX_LABEL_VALUE && !value.contains('\0'),
            format!("{path}.{key}"),
            || format!("a label's value has at most {MAX_LABEL_VALUE} bytes and no zero byte"),
        );
    }
}

/// One line of bounded length.
pub(crate) fn sentence(problems: &mut Problems, path: &str, text: &str) {
    problems.ensure(text.len() <= MAX_JOB && !text.contains(char::is_control), path, || {
        format!("{} bytes; at most {MAX_JOB} in one line are kept", text.len())
    });
}
