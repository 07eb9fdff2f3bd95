//! What the daemons say about themselves: logs on standard error, in the form that whoever reads them wants.
//!
//! In goes a [`LogConfig`] and the process's environment; out come log lines, a panic hook that ends the process after
//! the last one, and [`Secret`], which keeps its value out of all of them; [`forbid_core_dumps`] keeps them all out of what a
//! crash leaves; [`metrics`] writes what Prometheus reads. Not here: what is worth logging and counting.
//!
//! Reading order: `config` decides the layout, `logging` sets it up, `key_value` writes the
//! one-line form and `stderr` sends it; `panic`, `secret`, `core_dump`, `hangup` and `output`
//! (what commands print) stand alone.

mod config;
mod core_dump;
mod hangup;
mod key_value;
mod logging;
pub mod metrics;
pub mod output;
mod panic;
mod secret;
mod stderr;

pub use config::{LogConfig, LogFormat, UnknownFormat};
pub use core_dump::forbid_core_dumps;
pub use hangup::outlive_hangups;
pub use logging::{LogError, init};
pub use panic::abort_on_panic;
pub use secret::Secret;
