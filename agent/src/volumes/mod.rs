//! Backups, restores and moves of the volumes of this node.

pub(crate) mod consistent;
pub(crate) mod data;
pub(crate) mod dumps;
pub(crate) mod repositories;
pub(crate) mod restic;
pub(crate) mod transfer;
pub(crate) mod volume;
