//! Status and errors as values: why something failed, waits or was refused.
//!
//! Code decides by a [`Reason`], never by its words. The tables in `reasons/` are the one place that
//! puts reasons into words; a [`Message`] carries both.
//!
//! Read in this order: `reasons`, `message`, [`wire`], `object`.

mod message;
mod object;
mod reasons;
mod value;
pub mod wire;

pub use message::{Message, scramble_messages};
pub use object::{ObjectRef, SubjectKind};
pub use reasons::{Reason, ReasonCode};
pub use value::{FieldValue, List, optional};

pub(crate) use message::words;
