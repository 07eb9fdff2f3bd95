//! A manager without I/O: Raft, the replicated state, the decisions and the agents' sessions as one plain value.
//!
//! In come [`Event`]s and the time; out go [`Action`]s. The shell waits, feeds and carries out:
//!
//! ```text
//! loop { wait until poll_timeout() or an event; handle_event / handle_timeout; while let Some(a) = poll_action() { do a } }
//! ```
//!
//! Not here: sockets, files, clocks, entropy, keys (the shell signs), the state machine (`store`), the decisions
//! (`control`), the Raft library (`consensus`).
//!
//! Start with `manager`, the loop. Its parts have private state, and each calls only those before it:
//! `effects`, `raft`, `audit`, `pki`, `members`, `auth`, `agents`, `scheduler`, `images`, `routing`,
//! `volumes`, `api`. The modules `access`, `views` and `lookup` are functions of the replicated state.

mod access;
mod agents;
mod api;
mod audit;
mod auth;
pub mod config;
mod effects;
mod images;
pub mod io;
mod lookup;
mod manager;
mod members;
mod pki;
mod raft;
pub mod recover;
pub mod replace;
mod routing;
mod scheduler;
mod views;
mod volumes;

#[cfg(feature = "matrix")]
pub use access::matrix;
pub use config::{Bootstrap, Config, Entropy, Knobs};
pub use control::{NODES_CONNECT, waiting_cron};
pub use io::{
    action::{Action, LogRecord, Notice, Persist, SnapshotBlob},
    backup::{Backup, LocalSnapshot},
    event::{Event, Recovered, SpaceState},
    login::{LoginAnswer, LoginQuestion, LoginRefusal, Proven, WRONG},
    registry::{RegistryAnswer, RegistryQuestion, RegistryRefusal, RegistryRequest, RegistryResponse},
};
pub use manager::{Manager, status::ManagerStatus};
pub use pki::sealing::authority_key;
pub use raft::records::{RecoverError, decode_state, encode_state};
pub use recover::{Recovery, recover, restore};
pub use views::listing::Listing;
