//! What the HTTP connections share beyond what all connections do, and one of them as it came in.

use std::{
    net::SocketAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use mesh::rate_limit::RateLimiter;
use rpc::admission::Place;

use super::{kept::Budget, pool::Pools, secure::Certificates};
use crate::mesh::{access::AccessLog, proxy::ProxyState};

/// A request's head comes in this time.
pub const HEAD: Duration = Duration::from_secs(10);
/// So long a connection is kept for the next request. Longer than clients and proxies keep theirs
/// (a minute): a request that crosses the close is lost.
pub const IDLE: Duration = Duration::from_secs(80);

/// Shared by all HTTP connections.
#[derive(Debug)]
pub struct HttpState {
    /// Idle connections to replicas.
    pub pools: Pools,
    /// For clients' bodies.
    pub kept: Budget,
    /// Certificates of published ports.
    pub certificates: Arc<Certificates>,
    /// What requests are written to.
    pub access: Arc<AccessLog>,
    rate_limiter: Mutex<RateLimiter>,
}

impl HttpState {
    /// With no connections and no certificates yet.
    pub fn new(access: AccessLog) -> Self {
        let (pools, kept, certificates) = Default::default();
        Self { pools, kept, certificates, access: Arc::new(access), rate_limiter: Mutex::default() }
    }

    /// The recent requests of clients on routes with a rate limit.
    pub fn rate_limiter(&self) -> MutexGuard<'_, RateLimiter> {
        self.rate_limiter.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A client's connection as its requests see it.
#[derive(Debug)]
pub struct Arrival {
    /// What all connections share.
    pub proxy: Arc<ProxyState>,
    /// What those that speak HTTP share.
    pub http: Arc<HttpState>,
    /// The published port.
    pub port: u16,
    /// From where.
    pub client: SocketAddr,
    /// Over TLS.
    pub secure: bool,
    /// Among all connections.
    pub place: Place,
}
