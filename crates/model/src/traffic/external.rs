//! Addresses outside the cluster that services need: a database on a machine of its own, a directory.
//!
//! The leader connects to each now and then. What it finds is in the log only when it changes.

use serde::{Deserialize, Serialize};

use crate::time::ClusterTime;

/// An address that some service needs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct External {
    /// `host:port`.
    pub address: String,
    /// Since when it has been so.
    pub since: ClusterTime,
    /// Why managers cannot connect to it; empty: they can.
    pub problem: String,
}

/// What a need names when it is no service: `host:port` of `tcp:host:port`.
pub fn address_of(need: &str) -> Option<&str> {
    need.strip_prefix("tcp:")
}
