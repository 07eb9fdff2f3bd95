//! The tries of one request: whom to ask next, and whether at all.

use std::{sync::Arc, time::Duration};

use mesh::{
    balance::{Draw, Failure},
    retry::{self, Attempt, Body},
    table::{HttpRoute, Replica},
};
use model::id::TaskId;

use crate::mesh::proxy::{ProxyState, Ticket};

/// A request's tries among the replicas of one table.
#[derive(Debug)]
pub struct Tries<'a> {
    proxy: &'a Arc<ProxyState>,
    route: &'a HttpRoute,
    tried: Vec<TaskId>,
    count: usize,
    /// The first one that was sent the request and failed.
    sent_to: Option<&'a Replica>,
    preferred: Option<TaskId>,
    /// That of a sticky client that has had a replica.
    draw: Option<Draw>,
    /// The next one goes over a connection that was not used before.
    pub only_new: bool,
    /// Why the last one failed.
    pub failed: Failure,
}

/// A try that failed.
#[derive(Debug, Clone, Copy)]
pub struct Failed {
    /// Why.
    pub failure: Failure,
    /// How long the replica had the request.
    pub after: Duration,
    /// It went over a connection that was idle and had ended: that says nothing about the replica.
    pub is_stale: bool,
    /// What of the request is there to be sent again.
    pub body: Body,
    /// Twice is as good as once.
    pub idempotent: bool,
    /// The time for all tries is not over.
    pub has_time: bool,
}

impl<'a> Tries<'a> {
    /// None so far; `preferred` is whom a sticky client was with.
    pub fn new(
        proxy: &'a Arc<ProxyState>,
        route: &'a HttpRoute,
        preferred: Option<TaskId>,
        draw: Option<Draw>,
    ) -> Self {
        Self {
            proxy,
            route,
            tried: Vec::new(),
            count: 0,
            sent_to: None,
            preferred,
            draw,
            only_new: false,
            failed: Failure::Unreachable,
        }
    }

    /// Whether nobody was asked before the present one.
    pub fn is_first(&self) -> bool {
        self.count <= 1
    }

    /// Whether the present one is the [last resort](ProxyState::is_last_resort).
    pub fn is_last(&self, replica: &Replica) -> bool {
        self.proxy.is_last_resort(&self.route.service, replica, self.count, self.tried.len())
    }

    /// Whom to ask next; `None` when all were asked.
    pub fn next(&mut self) -> Option<(&'a Replica, Ticket)> {
        let HttpRoute { service, target, .. } = self.route;
        let chosen = self.proxy.choose(service, target.declared, &self.tried, self.preferred, self.draw)?;
        self.count += 1;
        Some(chosen)
    }

    /// Notes a try that failed; whether there is to be another.
    pub fn go_on(&mut self, replica: &'a Replica, ticket: &Ticket, failed: Failed) -> bool {
        if !failed.is_stale {
            ticket.fail(failed.failure);
        }
        let attempt = Attempt { idempotent: failed.idempotent, body: failed.body, tries: self.count };
        self.failed = failed.failure;
        if !failed.has_time
            || self.is_suspect(replica, failed)
            || !retry::may_retry(failed.failure, attempt, self.proxy.balancer().budget(self.route.service.id))
        {
            return false;
        }
        self.only_new = failed.is_stale;
        self.preferred = failed.is_stale.then_some(ticket.task());
        if !failed.is_stale {
            self.tried.push(ticket.task());
        }
        true
    }

    /// Notes who had the request; whether it [may end replicas](retry::is_suspect).
    fn is_suspect(&mut self, replica: &'a Replica, failed: Failed) -> bool {
        if matches!(failed.failure, Failure::Unreachable | Failure::Withdrawn) {
            return false;
        }
        let first = *self.sent_to.get_or_insert(replica);
        // Two replicas of another node also fail together when the link to it does.
        let share_link = first.node == replica.node && replica.node != self.proxy.node;
        first.task != replica.task && !share_link && retry::is_suspect(failed.failure, failed.after)
    }
}
