//! The types that a reason's fields may have, and how they appear in `metadata`.

use std::fmt::{self, Display};

use serde::{Deserialize, Serialize};

use super::message::Message;

/// A value in `metadata`.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Value {
    Text(String),
    Number(u64),
    Flag(bool),
    Message(Message),
    List(Vec<Message>),
}

/// Messages that a sentence lists with commas.
#[derive(Debug, Clone, Default)]
pub struct List(pub Vec<Message>);

impl Display for List {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&Vec::from_iter(self.0.iter().map(Message::as_str)).join(", "))
    }
}

/// A type that a reason's field may have.
pub(super) trait Field {
    fn to_value(&self) -> Value;

    fn from_value(value: Value) -> Option<Self>
    where
        Self: Sized;

    /// Whether an optional part of a sentence is left out for this value.
    fn is_empty(&self) -> bool;

    /// The messages that the value consists of.
    fn messages(&self) -> &[Message] {
        &[]
    }
}

macro_rules! fields {
    ($($type:ty: $variant:ident, |$own:ident| $is_empty:expr $(, $messages:expr)?;)*) => {$(
        impl Field for $type {
            fn to_value(&self) -> Value {
                Value::$variant(self.to_owned().into())
            }

            fn from_value(value: Value) -> Option<Self> {
                if let Value::$variant(value) = value { Some(value.into()) } else { None }
            }

            fn is_empty(&self) -> bool {
                let $own = self;
                $is_empty
            }

            $(fn messages(&self) -> &[Message] {
                let $own = self;
                $messages
            })?
        }
    )*};
}

fields! {
    String: Text, |text| text.is_empty();
    u64: Number, |number| *number == 0;
    bool: Flag, |flag| !*flag;
    Message: Message, |message| message.is_empty(), std::slice::from_ref(message);
    List: List, |list| list.0.is_empty(), &list.0;
}

impl From<Vec<Message>> for List {
    fn from(messages: Vec<Message>) -> Self {
        Self(messages)
    }
}

impl From<List> for Vec<Message> {
    fn from(list: List) -> Self {
        list.0
    }
}

impl Field for Value {
    fn to_value(&self) -> Value {
        self.clone()
    }

    fn from_value(value: Value) -> Option<Self> {
        Some(value)
    }

    fn is_empty(&self) -> bool {
        false
    }
}

/// What [`message!`](crate::message) accepts for a field of this type.
pub trait FieldValue<V: ?Sized> {
    /// Copies the value.
    fn of(value: &V) -> Self;
}

impl<V: Display + ?Sized> FieldValue<V> for String {
    fn of(value: &V) -> Self {
        value.to_string()
    }
}

impl<V: Copy + TryInto<u64>> FieldValue<V> for u64 {
    fn of(value: &V) -> Self {
        (*value).try_into().unwrap_or(u64::MAX)
    }
}

impl FieldValue<bool> for bool {
    fn of(value: &bool) -> Self {
        *value
    }
}

impl<V: Clone + Into<Message>> FieldValue<V> for Message {
    fn of(value: &V) -> Self {
        value.clone().into()
    }
}

impl FieldValue<Vec<Message>> for List {
    fn of(value: &Vec<Message>) -> Self {
        Self(value.clone())
    }
}

/// The text of a field that may be absent.
pub fn optional(value: Option<impl Display>) -> String {
    value.map(|value| value.to_string()).unwrap_or_default()
}

impl Value {
    /// About the bytes that the value takes when it is stored.
    pub(super) fn size(&self) -> usize {
        match self {
            Self::Text(text) => text.len(),
            Self::Number(_) | Self::Flag(_) => size_of::<u64>(),
            Self::Message(message) => message.size(),
            Self::List(messages) => messages.iter().map(|message| message.size() + 1).sum(),
        }
    }
}

/// Shows messages by their reasons.
impl Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(text) => f.write_str(text),
            Self::Number(number) => number.fmt(f),
            Self::Flag(flag) => flag.fmt(f),
            Self::Message(message) => write!(f, "{message:?}"),
            Self::List(messages) => write!(f, "{messages:?}"),
        }
    }
}
