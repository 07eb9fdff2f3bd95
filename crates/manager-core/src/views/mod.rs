//! Answers that follow from the replicated state and the reader's roles alone.

pub(crate) mod deployer;
pub(crate) mod hidden;
pub(crate) mod listing;
pub(crate) mod policies;
pub(crate) mod redact;
mod stacks;
pub(crate) mod unprotected;
