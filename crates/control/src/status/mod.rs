//! What state an object is in, and why.

pub(crate) mod explain;
pub(crate) mod explain_jobs;
pub(crate) mod explain_restarts;
pub(crate) mod explain_traffic;
pub(crate) mod service;
pub(crate) mod stacks;
