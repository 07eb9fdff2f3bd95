//! The vocabulary of Orch: ids, times, objects as spec and status, commands, the control API and the agents' conversation.
//!
//! Plain values only. What comes in: text and bytes of users and peers, as serde values; what goes out: types that cannot
//! be wrong, and [`validate`]'s list of everything that is. Not here: how state changes (`store`), what is decided
//! (`control`), how any of it travels (`proto`).
//!
//! Every type is encoded with its field names, so that an older program skips fields that it does not know and a newer
//! one fills what is missing with the default; a change of meaning needs a new field or a new format version.
//!
//! Read in this order: [`id`], [`time`], [`service`], [`rollout`], [`release`], [`hook`], [`job`], [`cron`], [`container`], [`counted`], [`security`], [`probe`], [`network`], [`placement`], [`node`], [`task`], [`declared`], [`cluster`], [`sealed`], [`item`], [`template`], [`volume`], [`share`], [`registry`], [`signature`], [`policy`], [`access`], [`deployer`],
//! [`route`], [`acme`], [`command`], [`session`], [`request`], [`status`], [`event`], [`identity`], [`audit`], [`validate`], [`hidden`], [`printable`], [`version`], [`legacy`].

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
pub mod acme;
pub mod alert;
pub mod audit;
pub mod backup;
pub mod binding;
pub mod cluster;
pub mod command;
pub mod container;
pub mod counted;
pub mod cron;
pub mod dashboard;
pub mod declared;
pub mod deployer;
pub mod event;
pub mod exec;
pub mod external;
pub mod freeze;
pub mod hash;
pub mod hidden;
pub mod hook;
pub mod id;
pub mod identity;
pub mod issuer;
pub mod item;
pub mod job;
pub mod legacy;
pub mod login;
pub mod network;
pub mod node;

pub mod overview;
pub mod placement;
pub mod policy;
pub mod printable;
pub mod probe;
mod problems;
pub mod registry;
pub mod release;
pub mod repository;
pub mod request;
pub mod restore;
pub mod rollout;
pub mod route;
pub mod runtime;
pub mod sealed;
pub mod security;
pub mod service;
pub mod session;
pub mod share;
pub mod signature;
pub mod silence;
pub mod stack;
pub mod status;
pub mod storage;
pub mod task;
pub mod template;
mod text;
pub mod time;
pub mod traffic;
pub mod validate;
pub mod version;
pub mod volume;
pub mod volume_copy;
