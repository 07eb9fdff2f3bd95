//! Streams to other nodes, each to one task, over few connections that are kept.
//!
//! Every pair of nodes has [`CONNS`] connections with room, TLS with both certificates and yamux
//! within. Who made a connection does not matter: streams are opened from either end, so that a
//! node that can only dial out is reached over the connections that it made. A stream ends at the
//! task's own node, which refuses at once what is not there: an answer within one round trip.
//!
//! Reading order: `set` (all connections), `conn` (one), `stream` (a stream), `inbound` (streams
//! that others open), `outage` (while a node is unreachable), `dialler` (which connections there
//! should be), `listener`, `images` (what agents say to each other).

pub mod conn;
mod dialler;
pub mod images;
mod inbound;
mod listener;
mod outage;
pub mod set;
pub mod stream;

pub use dialler::{expected, keep_links};

pub use listener::Listener;

/// Connections to a node: a second one, so that one stalled by bulk does not hold up the rest.
const CONNS: usize = 2;
/// As they fill up there are more, up to so many: room for all that ports and names may have open.
const MOST_CONNS: usize = 64;
