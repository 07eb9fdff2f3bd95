//! What the agent has been told to run, and what it keeps on disk.

pub(crate) mod assignment;
pub(crate) mod pending;
pub mod stored;
