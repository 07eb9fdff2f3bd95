//! Layer 7: each request of a client's connection goes to a replica of its own.
//!
//! Everything is HTTP/1.1 here. A library speaks HTTP/2, with clients and with replicas: each of
//! its streams is a connection of HTTP/1.1 with one request on it.
//!
//! Reading order: `state` (what connections share), `serve` (where they come in), `engine` (one
//! request after the other, and the replicas that are asked), `client` (a client's connection),
//! `upload` (a request's body that is passed through), `conn` and `pool` (connections to replicas),
//! `answer` and `pump` (what comes back), `tries` (the replicas in turn), `wait` (for an answer),
//! `kept` (bodies that are held back), `reply` (what we say ourselves), `patience` and `date`,
//! `http2`, `secure` (certificates).

mod answer;
mod client;
mod conn;
mod date;
mod engine;
mod entrance;
mod http2;
mod kept;
mod patience;
mod pool;
mod pump;
mod reply;
pub mod secure;
mod serve;
mod state;
mod tries;
mod upload;
mod wait;

pub use serve::{serve, serve_tls};
pub use state::{Arrival, HttpState};

/// Bytes of a request's head.
const MAX_HEAD: usize = 64 * 1024;
