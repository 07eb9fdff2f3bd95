//! Backups of the managers' state: who can open one, and what it tells of itself.

use serde::{Deserialize, Serialize};

use crate::{cluster::sealed::Clear, id::ClusterId, time::WallTime};

/// The shortest passphrase of a backup: whoever has the file can try as many as they like.
pub const MIN_PASSPHRASE: usize = 12;
/// The longest one.
pub const MAX_PASSPHRASE: usize = 1024;
/// Public keys of one backup.
pub const MAX_RECIPIENTS: usize = 32;
/// Bytes of one of them; a post-quantum one has 1,959.
pub const MAX_PUBLIC_KEY: usize = 2_048;

/// Who can open a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SealTo {
    /// Whoever knows it.
    Passphrase(Clear),
    /// Whoever has the private key of one of these public keys of age, `age1…`.
    Recipients(Vec<String>),
}

/// A public key as messages and the audit name it: its first 62 characters. That is all of a
/// classic key; a post-quantum one has 1,959.
pub fn short_key(key: &str) -> String {
    match key.char_indices().nth(62) {
        Some((end, _)) => format!("{}…", &key[..end]),
        None => key.to_owned(),
    }
}

/// What a backup holds, without anything secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BackupView {
    /// Of which cluster.
    pub cluster: ClusterId,
    /// The version of the manager that made it.
    pub version: String,
    /// When it was made, by that manager's clock.
    pub made: WallTime,
    /// The last entry of the managers' log that is in it.
    pub index: u64,
    /// The term of the leader that made it.
    pub term: u64,
    /// Where the managers were, `host:port`.
    pub managers: Vec<String>,
    /// How many objects of each kind.
    pub counts: BackupCounts,
}

impl Default for BackupView {
    fn default() -> Self {
        Self {
            cluster: ClusterId(0),
            version: String::new(),
            made: WallTime(0),
            index: 0,
            term: 0,
            managers: Vec::new(),
            counts: BackupCounts::default(),
        }
    }
}

/// How many there are of what people ask for first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BackupCounts {
    /// Services, running jobs included.
    pub services: usize,
    /// Crons.
    pub crons: usize,
    /// Nodes.
    pub nodes: usize,
    /// Networks.
    pub networks: usize,
    /// Secrets and configs.
    pub items: usize,
    /// Users.
    pub users: usize,
}
