//! Copies of the managers' state, which the shell encrypts and writes.

use model::cluster::backup::{BackupView, SealTo};
use seal::Keyring;
use store::Store;

/// What a backup is made of.
#[derive(Debug, Clone)]
pub struct Backup {
    /// Whom to answer.
    pub handle: u64,
    /// Who will be able to open it.
    pub to: SealTo,
    /// What it tells of itself.
    pub view: BackupView,
    /// The data keys.
    pub keyring: Keyring,
    /// The state.
    pub state: Box<Store>,
}

/// A manager's own state, for a snapshot in its data directory.
#[derive(Debug, Clone)]
pub struct LocalSnapshot {
    /// A summary of the state.
    pub view: BackupView,
    /// The data keys.
    pub keyring: Keyring,
    /// The state.
    pub state: Box<Store>,
}
