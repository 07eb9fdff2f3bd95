//! Status and errors as values: why something failed, waits or was refused.
//!
//! Code decides by a [`Reason`], never by its words. The tables in `reasons/` are the one place that
//! puts reasons into words; a [`Message`] carries both.
//!
//! A [`Condition`] says whether an object is ready. The managers work it out, with [`convergence`] for
//! services and [`readiness`] for all other kinds; clients only read it.

mod condition;
pub mod convergence;
pub(crate) mod message;
mod object;
pub mod readiness;
mod reasons;
mod value;
pub mod wire;

pub use condition::{Condition, ConditionStatus, ConditionType, Conditions};
pub use message::{Message, scramble_messages};
pub use object::{ObjectRef, SubjectKind};
pub use reasons::{Reason, ReasonCode};
pub use value::{FieldValue, List, optional};

pub(crate) use message::words;
