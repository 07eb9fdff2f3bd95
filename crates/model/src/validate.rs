//! Everything that is wrong with a request, at once, each with its path; and what is not wrong but will hurt.
//!
//! A manager validates before it proposes; a client may do so before it asks. The replicated state never does: two
//! versions of the software may know different rules, and must still apply one log the same way.
//!
//! Every bound is here because something behind it is finite: the log entry, the snapshot, the engine's own limits, a
//! terminal's width. Read in this order: `problems` and `text` (the forms of names) beside this
//! folder; then `service`, `container`, `traffic`, `placement`, `resources`, `runtime`, `security`,
//! `item`, `job` for specs, `policy` and `signer`, `login` for login methods, `cluster` for everything
//! else, `lint` for warnings.

mod cluster;
mod container;
mod item;
mod job;
mod lint;
mod login;
mod placement;
mod policy;
mod probe;
mod resources;
mod runtime;
mod security;
pub(crate) mod service;
mod signer;
mod stack;
mod traffic;

pub use crate::problems::{DOCKER_LABEL, MAX_LABEL_VALUE, Problem};
pub use cluster::{
    MAX_TOKEN_TTL, MAX_TOKEN_USES, validate_address, validate_facts, validate_node_change,
    validate_node_spec, validate_request, validate_settings, validate_token,
};
pub use item::{
    is_certificate_for, validate_certificate, validate_certificate_dates, validate_item, validate_template,
    validate_value,
};
pub use job::validate_cron;
pub use lint::lint_service;
pub use policy::validate_policy;
pub use service::{MAX_REPLICAS, MAX_SPEC_BYTES, spec_bytes, validate_scale, validate_service};
pub use traffic::validate_network;
