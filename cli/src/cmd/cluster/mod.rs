//! Commands that administer the cluster and its machines.

pub(crate) mod alert;
pub(crate) mod backup;
pub(crate) mod context;
pub(crate) mod freeze;
pub(crate) mod manager;
pub(crate) mod node;
pub(crate) mod rebalance;
pub(crate) mod support;
