//! What the shell gives a manager, and what it carries out for the manager.

pub(crate) mod action;
pub(crate) mod backup;
pub mod event;
pub(crate) mod login;
pub(crate) mod registry;
