//! The commands of `orch-manager`.

pub(crate) mod init;
pub(crate) mod join;
pub(crate) mod membership;
pub(crate) mod reach;
pub(crate) mod recover;
pub(crate) mod replace;
pub(crate) mod restore;
pub(crate) mod run;
pub(crate) mod unlock;
