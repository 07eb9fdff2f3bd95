//! Every reason, with its fields and its words. The files of this folder are tables by subject, and
//! are joined into one enum here.
//!
//! A row is `Name { field: Type } => "format string", arguments;`. Names and fields are part of the
//! API and of stored data, so rows are only ever added. The words may change freely.

mod access;
mod cluster;
mod jobs;
mod nodes;
mod placement;
mod requests;
mod rollouts;
mod services;
mod stacks;
mod tasks;
mod traffic;
mod volumes;

use std::{collections::BTreeMap, fmt};

use self::{
    access::access, cluster::cluster, jobs::jobs, nodes::nodes, placement::placement, requests::requests,
    rollouts::rollouts, services::services, stacks::stacks, tasks::tasks, traffic::traffic, volumes::volumes,
};
use super::{
    message::Message,
    value::{Field, List, Value},
};

macro_rules! define {
    ([] $($name:ident $({ $($field:ident: $type:ty),* })? => $words:literal $(, $argument:expr)*;)*) => {
        /// Why something failed, waits or was refused. [`message!`](crate::message) makes one.
        #[expect(missing_docs, reason = "the words of a reason say what its fields are")]
        pub enum Reason {
            $(#[doc = concat!("`", $words, "`")] $name $({ $($field: $type),* })?,)*
            /// A reason of a later release, or a sentence of an earlier one that had no reasons.
            Unknown { code: String, metadata: BTreeMap<String, Value> },
        }

        /// A [`Reason`] without its fields.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        #[expect(missing_docs, reason = "documented at `Reason`")]
        pub enum ReasonCode {
            $($name,)*
            Unknown,
        }

        impl ReasonCode {
            /// Each reason's name, fields and format string, for the manual.
            pub const ALL: &[(&str, &[&str], &str)] =
                &[$((stringify!($name), &[$($(stringify!($field)),*)?], $words)),*];
        }

        impl Reason {
            /// The reason without its fields.
            pub fn code(&self) -> ReasonCode {
                match self {
                    $(Self::$name { .. } => ReasonCode::$name,)*
                    Self::Unknown { .. } => ReasonCode::Unknown,
                }
            }

            /// Calls `visit` with each field's name and value.
            pub(super) fn visit<'a>(&'a self, visit: &mut dyn FnMut(&'a str, &'a dyn Field)) {
                match self {
                    $(Self::$name { $($($field),*)? } => { $($(visit(stringify!($field), $field);)*)? })*
                    Self::Unknown { metadata, .. } => metadata.iter().for_each(|(name, value)| visit(name, value)),
                }
            }

            /// Reads a reason. A missing field gets its default, so that rows may gain fields.
            pub(super) fn from_parts(code: String, mut metadata: BTreeMap<String, Value>) -> Self {
                match code.as_str() {
                    $(stringify!($name) => Self::$name { $($($field: take(&mut metadata, stringify!($field))),*)? },)*
                    _ => Self::Unknown { code, metadata },
                }
            }
        }

        impl fmt::Display for Reason {
            #[expect(unused_variables, reason = "some fields are for programs only")]
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                match self {
                    $(Self::$name { $($($field),*)? } => write!(f, $words $(, $argument)*),)*
                    Self::Unknown { code, .. } => f.write_str(code),
                }
            }
        }
    };
}

requests! { [access cluster nodes services stacks tasks placement rollouts jobs volumes traffic define] }

impl Reason {
    /// The name that the API shows as `reason`.
    pub fn name(&self) -> &str {
        match self {
            Self::Unknown { code, .. } => code,
            known => ReasonCode::ALL[known.code() as usize].0,
        }
    }
}

fn take<T: Field + Default>(metadata: &mut BTreeMap<String, Value>, name: &str) -> T {
    metadata.remove(name).and_then(T::from_value).unwrap_or_default()
}

/// A part of a sentence that is left out while `field` is empty.
fn when(field: &dyn Field, words: fmt::Arguments<'_>) -> String {
    if field.is_empty() { String::new() } else { words.to_string() }
}
