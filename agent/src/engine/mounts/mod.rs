//! The volumes and directories that containers mount.

mod changes;
mod directories;
pub(crate) mod first_copy;
pub mod hold;
pub(crate) mod layers;
pub mod pause;
pub(crate) mod places;
pub(crate) mod replaced_data;
pub(crate) mod slot_data;
pub(crate) mod verifier;
pub(crate) mod volumes;
