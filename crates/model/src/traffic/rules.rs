//! Rules of a route: which clients may use it, how often, and what its responses carry.

use std::{net::IpAddr, time::Duration};

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

/// Response headers that frame a message or belong to one connection. Only the proxy and the replica set them.
pub const RESERVED_HEADERS: [&str; 9] = [
    "connection",
    "content-length",
    "date",
    "keep-alive",
    "set-cookie",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];

/// How many requests one client address may send to a route, counted on each server node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RateLimit {
    /// Requests in each period.
    pub requests: u32,
    /// The period.
    pub per: Duration,
    /// Requests that may arrive at once; 0 = as many as `requests`.
    #[serde(default)]
    pub burst: u32,
}

/// Whether a client may connect. An empty list allows every client.
pub fn allows(networks: &[IpNet], client: IpAddr) -> bool {
    networks.is_empty() || networks.iter().any(|network| network.contains(&client.to_canonical()))
}
