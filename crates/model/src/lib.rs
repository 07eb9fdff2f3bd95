//! The vocabulary of Orch: ids, times, objects as spec and status, commands, the control API and the agents' conversation.
//!
//! Plain values only. What comes in: text and bytes of users and peers, as serde values; what goes out: types that cannot
//! be wrong, and [`validate`]'s list of everything that is. Not here: how state changes (`store`), what is decided
//! (`control`), how any of it travels (`proto`).
//!
//! Every type is encoded with its field names, so that an older program skips fields that it does not know and a newer
//! one fills what is missing with the default; a change of meaning needs a new field or a new format version.
//!
//! Start with [`service`] and [`node`], then [`request`] (what clients ask), [`command`] (what the log
//! keeps) and [`status`] (reasons and conditions). [`legacy`] reads what earlier releases stored.

/// Text for people is what is stored: serde writes a variant's name into a formatter.
macro_rules! display_as_stored {
    ($name:ident) => {
        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                serde::Serialize::serialize(self, f)
            }
        }
    };
}

/// Stored as the text that `Display` writes and `FromStr` reads. With a number's type and its
/// method of `Serializer`: as that number, in formats that are not for people.
macro_rules! stored_as_text {
    ($name:ident $(, $number:ident, $write:ident)?) => {
        impl serde::Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                $(if !serializer.is_human_readable() {
                    return serializer.$write(self.0);
                })?
                serializer.collect_str(self)
            }
        }

        impl<'de> serde::Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                $(if !deserializer.is_human_readable() {
                    return <$number as serde::Deserialize>::deserialize(deserializer).map(Self);
                })?
                let text: String = serde::Deserialize::deserialize(deserializer)?;
                text.parse().map_err(serde::de::Error::custom)
            }
        }
    };
}

pub mod access;
pub mod audit;
pub mod cluster;
pub mod command;
pub mod event;
pub mod exec;
pub mod hash;
pub mod id;
pub mod legacy;
pub mod login;
pub mod node;

pub mod overview;
pub mod policy;
pub mod printable;
mod problems;
pub mod registry;
pub mod request;
pub mod service;
pub mod signature;
pub mod stack;
pub mod status;
mod text;
pub mod time;
pub mod traffic;
pub mod validate;
pub mod version;
pub mod volume;
