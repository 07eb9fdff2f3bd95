//! Makes the spec of a service, job or cron from flags and files, and reports all their mistakes at once. `orchctl`
//! reads its command line with it, and the crate `compose` the section `x-orch`.
//!
//! [`args`] are the flags, and [`value`] parses their values. [`create`] makes a spec, [`update`] changes one, and
//! [`job`] makes jobs and crons. [`flags`], [`runtime`] and [`security`] apply the flags that these share.
//! [`mod@file`] reads and writes specs as TOML or JSON. All files and variables come from a [`Source`].

pub mod args;
pub mod create;
pub mod env;
mod error;
pub mod file;
pub mod flags;
pub mod job;
pub mod runtime;
pub mod security;
mod source;
pub mod update;
pub mod value;
pub mod yaml;

pub use error::{InputError, without_excerpt};
pub use source::{Local, Source};

/// Reads `spread=ATTRIBUTE`.
fn spread(text: &str) -> Result<model::service::placement::Attribute, String> {
    let attribute = text
        .strip_prefix("spread=")
        .ok_or_else(|| format!("\"{text}\" is no preference; write spread=node.labels.KEY"))?;
    attribute.parse().map_err(|error: model::service::placement::ParsePlacementError| error.to_string())
}

/// Reads a constraint.
///
/// # Errors
/// What is wrong with its text.
pub fn constraint(text: &str) -> Result<model::service::placement::Constraint, String> {
    model::service::placement::Constraint::of_swarm(text).map_err(|error| error.to_string())
}
