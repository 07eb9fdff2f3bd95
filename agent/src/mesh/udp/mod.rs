//! UDP: to published ports, to services by their addresses, and to containers on other nodes.
//!
//! The datagrams from one client to one address are a flow. A flow stays with one replica for as long as that is in
//! rotation. Between nodes it is a stream of the same TLS connections that carry TCP, so it needs no further port
//! and also works from a node that can only dial out.
//!
//! Reading order: `listener` (sockets), `flows` (one task for each client), `relay` (the way to a replica).

mod flows;
mod listener;
mod relay;

pub use flows::{Entrance, Limits, serve};
pub use relay::serve_stream;
