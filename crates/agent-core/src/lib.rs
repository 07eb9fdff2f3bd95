//! An agent without I/O: it makes one node's container engine match what the managers assigned, with or without them.
//!
//! In come [`event::Event`]s and the time; out go [`action::Action`]s and the next time to be woken. Not here: sockets,
//! the engine's API, files, clocks (the daemon in `agent/`, and the simulator, have those).
//!
//! Read in this order: [`event`], [`action`], [`engine`], [`stored`], [`labels`], [`agent`]; then what the agent is made
//! of: `managers` (conversation), `assignment` (fences and sets), `containers` (what the engine says), `task` and
//! `container` (the picture of one task), `reconcile` (picture to next call), `answer` (answer to picture), `prepare` and `restart` (tries
//! and pauses), `work` and `queue` (calls and turns), `pending` (writes first), `report`,
//! `session`, `health`; `files` (secrets and configs); `lease` (containers that end when managers
//! do not renew it); [`probes`] (what the agent asks containers itself), `traffic` (routes, and the
//! wait before a stop).

pub mod action;
pub mod agent;
mod certificates;
mod container;
mod data_changes;
pub mod engine;
pub mod event;
mod fetch;
mod files;
mod lease;
mod listening;
mod managers;
mod prepare;
pub mod probes;
mod pulls;
mod queue;
mod reconcile;
mod report;
mod restart;
mod session;
mod slot_data;
pub mod state;
mod task;
#[cfg(test)]
mod testing;
mod traffic;
mod work;
