//! The lane of processes: real managers on loopback, no engine. They are killed, frozen, removed and lied to while
//! clients write, and the recorded history is held against what was acknowledged.

mod alerts;
mod ansible;
mod at_once;
mod audit;
mod authority;
mod backup;
mod damage;
mod deploy_tokens;
mod diff_values;
mod docker;
mod faults;
mod id_tokens;
mod import;
mod input;
mod lifecycle;
mod login;
mod login_oidc;
mod membership;
mod metrics;
mod objects;
mod openapi;
mod policy;
mod reenrol;
mod rest;
mod rest_operations;
mod scripts;
mod secrets;
mod stack_edits;
mod stack_history;
mod stack_http;
mod stack_kills;
mod stack_ports;
mod stack_prunes;
mod stack_teams;
mod teams;
mod tokens;
mod trust;
mod units;
mod users;

use std::time::Duration;

/// For what a cluster on an idle machine does in a second.
const PATIENCE: Duration = Duration::from_secs(90);
