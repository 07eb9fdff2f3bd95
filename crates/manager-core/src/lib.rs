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
//! Read in this order: [`event`], [`action`], [`config`], `manager` (the loop), `lead` (what a
//! leader does), then the way of a change (`access`, `registries`, `signatures`, `admit`,
//! `release`, `users`, `logins`, `proposal`, `issue`), of an agent (`session`, `report`,
//! `dispatch`, `routes`, `traffic`, `pins`, `files`), of a question (`query`, `deployer`, `views`, `listing`, `hidden`,
//! `items`, `watch`, `held`, `exec`, `audit`), of a member (`membership`, `disk`, `peer`, `hashes`,
//! `snapshots`, `keys`, `tell`), `backup`, [`replace`], [`mod@recover`] and `restore_guard`.

mod access;
mod action;
mod admit;
mod agents;
mod api;
mod ask;
mod audit;
mod auth;
mod authority;
mod authorize;
mod backup;
mod backup_data;
mod certificate_request;
mod certificates;
mod checkpoint;
mod clock;
mod clock_skew;
pub mod config;
mod crons;
mod deployer;
mod deployer_view;
mod disk;
mod dispatch;
mod effects;
mod endpoints;
pub mod event;
mod exchange;
mod exec;
mod externals;
mod fetches;
mod files;
mod hashes;
mod held;
mod hidden;
mod images;
mod issue;
mod items;
mod joiners;
mod keys;
mod leases;
mod listing;
mod liveness;
mod log;
mod log_plans;
mod log_search;
mod login_question;
mod logins;
mod lookup;
mod manager;
mod manager_entries;
mod manager_inputs;
mod manager_status;
mod member_views;
mod members;
mod membership;
mod networks;
mod nodes;
mod parts;
mod peer;
mod pins;
mod pki;
mod policies;
mod preview;
mod proposal;
mod pulls;
mod query;
mod raft;
mod records;
pub mod recover;
mod redact;
mod registries;
mod registry_question;
mod release;
pub mod replace;
mod report;
mod requests;
mod restore_credentials;
mod restore_differences;
mod restore_guard;
mod restore_homes;
mod routes;
mod routing;
mod running_execs;
mod scheduler;
mod sealing;
mod seen;
mod services;
mod session;
mod signatures;
mod snapshots;
mod tags;
mod tell;
mod time;
mod traffic;
mod unprotected;
mod users;
mod versions;
mod views;
mod volume_changes;
mod volume_copies;
mod volume_data;
mod volume_failovers;
mod volume_homes;
mod volume_hooks;
mod volume_keys;
mod volume_move_checks;
mod volume_moves;
mod volume_owners;
mod volume_plans;
mod volumes;
mod watch;

#[cfg(feature = "matrix")]
pub use access::matrix;
pub use action::{Action, LogRecord, Notice, Persist, SnapshotBlob};
pub use backup_data::{Backup, LocalSnapshot};
pub use config::{Bootstrap, Config, Entropy, Knobs};
pub use control::{NODES_CONNECT, waiting_cron};
pub use event::{Event, Recovered, SpaceState};
pub use listing::Listing;
pub use login_question::{LoginAnswer, LoginQuestion, LoginRefusal, Proven, WRONG};
pub use manager::Manager;
pub use manager_status::ManagerStatus;
pub use records::{RecoverError, decode_state, encode_state};
pub use recover::{Recovery, recover, restore};
pub use registry_question::{
    RegistryAnswer, RegistryQuestion, RegistryRefusal, RegistryRequest, RegistryResponse,
};
pub use sealing::authority_key;
