//! How a [`Message`] is stored and sent: as the fields `message`, `reason`, `metadata`, `cause` and
//! `notes` of the object that has it, with `#[serde(flatten)]`.
//!
//! The modules here are for `#[serde(with)]`, where the words have had another name than `message`
//! since an earlier release. Words without a reason are from such a release, and are
//! [translated](crate::legacy::translate).

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{
    message::{Message, Parts},
    reasons::Reason,
    value::Value,
};
use crate::legacy::sentences::translate;

/// The fields that a message adds to an object. The state hash leaves them out: words may change
/// between releases, and an earlier release drops the reasons.
pub const FIELDS: [&str; 8] =
    ["message", "reason", "metadata", "cause", "notes", "filter", "problems", "problem_reasons"];

fn metadata(reason: &Reason) -> BTreeMap<&str, Value> {
    let mut all = BTreeMap::new();
    reason.visit(&mut |name, field| drop(all.insert(name, field.to_value())));
    all
}

macro_rules! forms {
    ($($(#[$doc:meta])* $module:ident: $text:literal, $reason:literal, $schema:literal;)*) => {$(
        $(#[$doc])*
        pub mod $module {
            use super::*;

            #[derive(Serialize)]
            struct Borrowed<'a> {
                #[serde(rename = $text)]
                text: &'a str,
                #[serde(rename = $reason, skip_serializing_if = "str::is_empty")]
                reason: &'a str,
                #[serde(skip_serializing_if = "BTreeMap::is_empty")]
                metadata: BTreeMap<&'a str, Value>,
                #[serde(skip_serializing_if = "Option::is_none")]
                cause: Option<&'a Message>,
                #[serde(skip_serializing_if = "<[_]>::is_empty")]
                notes: &'a [Message],
            }

            /// A reason for programs, with its words for people.
            #[derive(Deserialize)]
            #[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = $schema))]
            pub struct Fields {
                /// The words, for people. They may change in any release; empty where there is nothing to say.
                #[serde(rename = $text, default)]
                text: String,
                /// The reason, for programs: see docs/reasons.md. Later releases add reasons.
                #[serde(rename = $reason, default, skip_serializing_if = "String::is_empty")]
                reason: String,
                /// The fields of the reason.
                #[cfg_attr(feature = "schema", schemars(with = "BTreeMap<String, serde_json::Value>"))]
                #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
                metadata: BTreeMap<String, Value>,
                /// What has led to the reason.
                #[serde(default, skip_serializing_if = "Message::is_empty")]
                cause: Message,
                /// Further reasons, and next steps.
                #[serde(default, skip_serializing_if = "Vec::is_empty")]
                notes: Vec<Message>,
            }

            /// # Errors
            /// Those of the serializer.
            pub fn serialize<S: Serializer>(message: &Message, serializer: S) -> Result<S::Ok, S::Error> {
                let parts = message.contents();
                let fields = Borrowed {
                    text: message.as_str(),
                    reason: parts.map_or("", |parts| parts.reason.name()),
                    metadata: parts.map(|parts| metadata(&parts.reason)).unwrap_or_default(),
                    cause: parts.and_then(|parts| parts.cause.some()),
                    notes: parts.map_or(&[], |parts| &parts.notes),
                };
                fields.serialize(serializer)
            }

            /// # Errors
            /// A field has another type.
            pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Message, D::Error> {
                let Fields { text, reason, metadata, cause, notes } = Fields::deserialize(deserializer)?;
                if reason.is_empty() && cause.is_empty() && notes.is_empty() {
                    return Ok(translate(&text));
                }
                let reason = Arc::new(Reason::from_parts(reason, metadata));
                Ok(Message::of(Parts { text, reason, cause, notes }))
            }
        }
    )*};
}

forms! {
    /// The words in `message`.
    message: "message", "reason", "Message";
    /// The words in `why`.
    why: "why", "reason", "Why";
    /// The words in `filter`.
    filter: "filter", "reason", "Filter";
    /// The words in `reason`, and the reason in `code`: decisions in the log.
    decision: "reason", "code", "DecisionReason";
}

impl Serialize for Message {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        message::serialize(self, serializer)
    }
}

impl<'de> Deserialize<'de> for Message {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        message::deserialize(deserializer)
    }
}

#[cfg(feature = "schema")]
impl schemars::JsonSchema for Message {
    fn schema_name() -> std::borrow::Cow<'static, str> {
        message::Fields::schema_name()
    }

    fn json_schema(generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
        message::Fields::json_schema(generator)
    }
}

/// The words alone, where an earlier release has left no room for more.
pub mod text {
    use super::*;

    /// # Errors
    /// Those of the serializer.
    pub fn serialize<S: Serializer>(message: &Message, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(message.as_str())
    }

    /// # Errors
    /// The value is not a string.
    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Message, D::Error> {
        String::deserialize(deserializer).map(|text| translate(&text))
    }
}

/// The words of each message of a list.
pub mod texts {
    use super::*;

    /// # Errors
    /// Those of the serializer.
    pub fn serialize<S: Serializer>(all: &[Message], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(all.iter().map(Message::as_str))
    }

    /// # Errors
    /// The value is not a list of strings.
    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Message>, D::Error> {
        Ok(Vec::<String>::deserialize(deserializer)?.iter().map(|text| translate(text)).collect())
    }
}

/// Reads a list of messages that an earlier release has written as a list of sentences.
///
/// # Errors
/// An element is neither.
pub fn messages_or_texts<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Message>, D::Error> {
    let message = |value| match value {
        Value::Message(message) => Ok(message),
        Value::Text(text) => Ok(translate(&text)),
        _ => Err(serde::de::Error::custom("expected a message")),
    };
    Vec::<Value>::deserialize(deserializer)?.into_iter().map(message).collect()
}

/// A node's problems: their words in `problems`, and the whole messages in `problem_reasons`.
pub mod problems {
    use super::*;

    /// The problems of a node.
    #[derive(Serialize, Deserialize, Default)]
    #[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "NodeProblems"))]
    #[serde(default)]
    pub struct Fields {
        /// What the node's agent cannot do at the moment, in words.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        problems: Vec<String>,
        /// The same problems with their reasons.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        problem_reasons: Vec<Message>,
    }

    /// # Errors
    /// Those of the serializer.
    pub fn serialize<S: Serializer>(all: &[Message], serializer: S) -> Result<S::Ok, S::Error> {
        let problems = all.iter().map(Message::to_string).collect();
        Fields { problems, problem_reasons: all.to_vec() }.serialize(serializer)
    }

    /// # Errors
    /// A field has another type.
    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Message>, D::Error> {
        let Fields { problems, problem_reasons } = Fields::deserialize(deserializer)?;
        Ok(match problem_reasons.is_empty() {
            true => problems.iter().map(|text| translate(text)).collect(),
            false => problem_reasons,
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::status::ReasonCode;

    #[test]
    fn a_message_shows_its_reason_and_fields_beside_its_words() {
        let message =
            crate::message!(NotFound { kind: "service", name: "web" }).because(crate::message!(PullingImage));
        let stored = serde_json::to_value(&message).unwrap();
        assert_eq!(stored["reason"], "NotFound");
        assert_eq!(stored["metadata"], json!({ "kind": "service", "name": "web" }));
        let read: Message = serde_json::from_value(stored).unwrap();
        assert_eq!((format!("{read:?}"), read), (format!("{message:?}"), message));
    }

    #[test]
    fn a_reason_of_a_later_release_is_passed_on_whole() {
        let stored =
            json!({ "message": "new words", "reason": "Later", "metadata": { "count": 3, "name": "a" } });
        let read: Message = serde_json::from_value(stored.clone()).unwrap();
        assert!(read.is(ReasonCode::Unknown));
        assert_eq!(serde_json::to_value(&read).unwrap(), stored);
    }
}
