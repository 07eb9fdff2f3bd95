//! Who may ask what. The identity comes from the connection or a verified token; what it may do comes from the state.
//!
//! [`need`] says for every request what it takes, [`names`] for every field of a declaration whose it is what it names. [`decide`] is
//! the one decision, a pure function of the identity, the request and the state; `can` asks it on behalf of `can-i` and `whoami`;
//! `matrix` is the table that tests hold it against. Deny by default: what no role names is refused.

mod can;
mod decide;
#[cfg(any(test, feature = "matrix"))]
pub mod matrix;
mod names;
mod need;
mod stacks;
mod team_objects;
#[cfg(test)]
mod tests;

pub(crate) use can::{can, rights};
pub(crate) use decide::{Person, decide, decide_for_team, roles, token_team};
pub(crate) use names::Foreign;
