//! What the agent reads from its host's kernel and files.

pub(crate) mod cdi;
pub(crate) mod clock;
pub(crate) mod entropy;
pub(crate) mod facts;
pub(crate) mod listener_group;
pub(crate) mod notify;
pub(crate) mod ports;
pub(crate) mod program;
pub(crate) mod resolvers;
pub(crate) mod sock_diag;
