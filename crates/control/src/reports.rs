//! Which nodes a new leader has not heard yet.
//!
//! While no manager leads, containers go on ending and becoming healthy, and the stored state does
//! not say so. Judged by that state, a job that completed meanwhile would have missed its deadline,
//! and a good release would be rolled back. So rollouts, jobs and crons wait for the reports of
//! their nodes. Replicas that are lost or missing are replaced all the same.

use std::{collections::BTreeSet, time::Duration};

use model::{
    id::NodeId,
    node::NodeState,
    service::{Service, Slot, task::Task},
};

use crate::pass::{Key, Pass};

/// For so long after an election a node that is not connected is taken to be on its way.
pub const NODES_CONNECT: Duration = Duration::from_secs(15);

/// For so long one is waited for that the state has as ready. It reports or is found down sooner,
/// but not always within [`NODES_CONNECT`]: most may be silent, or it is a workstation.
pub(crate) const READY_NODES_REPORT: Duration = Duration::from_secs(60);

/// The first reports of one leadership.
#[derive(Default)]
pub(crate) struct FirstReports {
    /// Nodes whose greeting is in the state.
    pub(crate) heard: BTreeSet<NodeId>,
    /// What waits for another one.
    pub(crate) waiting: BTreeSet<Key>,
}

/// Whether the tasks of a service may be other than the state says; `key` is looked at again then.
pub(crate) fn are_awaited(pass: &mut Pass<'_>, service: &Service, key: Key) -> bool {
    let (store, began) = (pass.store, pass.began);
    let is_early = pass.now < began + NODES_CONNECT;
    let Some(first) = pass.first_reports.as_mut() else { return false };
    let is_awaited = |task: &Task| {
        let node = task.node.filter(|node| !first.heard.contains(node)).and_then(|node| store.node(node));
        // One that was down before may be back too. Only work that has an end is worth the wait:
        // some workstation is always off.
        let has_end = is_early && task.is_active() && (service.job.is_some() || task.slot == Slot::HOOK);
        task.may_have_container()
            && node.is_some_and(|node| node.state == NodeState::Ready || (has_end && node.since < began))
    };
    if !store.tasks_of_service(service.id).any(is_awaited) {
        return false;
    }
    first.waiting.insert(key);
    pass.wake(began + if is_early { NODES_CONNECT } else { READY_NODES_REPORT }, key);
    true
}
