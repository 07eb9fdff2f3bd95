//! The way of a question: who may ask, where the answer may come from, and that every handle is answered once.
//!
//! Linearizable reads are batched: all that wait while one round is under way share the next one. A round asks Raft for
//! the index that was committed when it began and confirms with a quorum that this member still leads; the answers come
//! from the state once that index is applied.

use std::{collections::VecDeque, time::Duration};

use model::{
    access::identity::Identity,
    message,
    request::{ApiError, Consistency, ErrorCode, Reply, Request},
};
use planted::Bug;
use store::Store;

use crate::{
    api::{
        Api, Parts,
        changes::submit,
        log_plans::{plan_logs, plan_stats},
        reads::{answer_listing, read_view},
        teams::add_team_label,
        watch::{Span, send_stream},
    },
    audit::Audit,
    auth::{authorize::authorize, users::about_oneself},
    effects::{
        Effects,
        ask::{Ask, Asked},
    },
    raft::Raft,
    views::hidden::shown_to,
};

/// Requests that wait for this leader to serve, or for a quorum to confirm a read.
#[derive(Default)]
pub(crate) struct Queries {
    /// Asked while this member leads but has not applied everything yet.
    parked: VecDeque<Ask>,
    /// Reads that the next round will answer.
    next: Vec<Ask>,
    /// The round under way.
    round: Option<(u64, Vec<Ask>)>,
    /// Confirmed, waiting for the index to be applied.
    confirmed: Vec<(u64, Vec<Ask>)>,
}

impl Api {
    pub(crate) fn on_request(&mut self, parts: &mut Parts<'_>, ask: Ask, deadline: Option<Duration>) {
        if parts.effects.open_request(ask.handle, parts.raft.now().mono, deadline) {
            self.route(parts, ask);
        }
    }

    /// Refuses, refers, parks or takes a request. Changes are judged by the leader alone, who can record a refusal.
    fn route(&mut self, parts: &mut Parts<'_>, mut ask: Ask) {
        if let Some(error) = not_verified_here(parts.raft, &ask.identity) {
            return parts.effects.reply(ask.handle, Err(error));
        }
        let change = !ask.request.is_read();
        if change && parts.raft.node().role() != consensus::Role::Leader {
            let error = parts.raft.refer();
            return parts.effects.reply(ask.handle, Err(error));
        }
        if change && !parts.raft.can_work() {
            return self.queries.parked.push_back(ask);
        }
        add_team_label(parts.raft.store(), &ask.identity, &mut ask.request);
        // What a user or a service may do is for whoever answers to decide: the state of a manager that refers to the leader may lag behind it.
        let stale = ask.consistency == Consistency::Stale && can_be_stale(&ask.request);
        let local = stale && knows(parts.raft.store(), &ask.identity);
        let is_of_state = matches!(ask.identity, Identity::User { .. } | Identity::Service { .. });
        let decides = local || parts.raft.is_serving() || !is_of_state;
        if let Err(error) = check_request(parts.raft, &ask, decides) {
            return parts.audit.refuse(parts.raft, parts.effects, &Asked::of(&ask), error);
        }
        if local {
            return self.answer(parts, ask, true);
        }
        if parts.raft.node().role() != consensus::Role::Leader {
            let error = parts.raft.refer();
            return parts.effects.reply(ask.handle, Err(error));
        }
        if !parts.raft.can_work() {
            self.queries.parked.push_back(ask);
        } else if ask.request.is_read() {
            self.queries.next.push(ask);
        } else if let Err(error) = parts.raft.check_not_upgrading(&ask) {
            parts.effects.reply(ask.handle, Err(error));
        } else if matches!(ask.request, Request::LogIn(_)) {
            parts.auth.log_in(parts.raft, parts.effects, parts.audit, parts.pki, ask);
        } else if matches!(ask.request, Request::Stack(_)) {
            self.queue_stack_request(parts, ask);
        } else if let Some(ask) =
            parts.images.resolve_image_first(parts.raft, parts.effects, parts.pki, parts.agents, ask)
        {
            submit(parts, ask);
        }
    }

    /// This member does not lead: what was parked goes to the leader.
    pub(crate) fn refer_parked(&mut self, raft: &Raft, effects: &mut Effects) {
        if self.queries.parked.is_empty() {
            return;
        }
        let error = raft.refer();
        for ask in std::mem::take(&mut self.queries.parked) {
            effects.reply(ask.handle, Err(error.clone()));
        }
    }

    pub(crate) fn take_parked(&mut self, parts: &mut Parts<'_>) {
        for ask in std::mem::take(&mut self.queries.parked) {
            if parts.effects.is_open(ask.handle) {
                self.route(parts, ask);
            }
        }
    }

    /// The lead ended: no read can be confirmed.
    pub(crate) fn end_reads(&mut self, raft: &Raft, effects: &mut Effects) {
        let queries = &mut self.queries;
        let mut asks = std::mem::take(&mut queries.next);
        asks.extend(queries.round.take().into_iter().flat_map(|(_, asks)| asks));
        asks.extend(std::mem::take(&mut queries.confirmed).into_iter().flat_map(|(_, asks)| asks));
        let error = raft.refer();
        for ask in asks {
            effects.reply(ask.handle, Err(error.clone()));
        }
    }

    pub(crate) fn begin_read_round(&mut self, parts: &mut Parts<'_>) {
        if !self.queries.parked.is_empty() {
            self.take_parked(parts);
        }
        if self.queries.round.is_some() || self.queries.next.is_empty() {
            return;
        }
        if planted::is(Bug::ReadWithoutQuorum) {
            let asks = std::mem::take(&mut self.queries.next);
            self.queries.confirmed.push((parts.raft.node().applied(), asks));
            return self.answer_reads(parts);
        }
        if let Some(number) = parts.raft.read_index() {
            self.queries.round = Some((number, std::mem::take(&mut self.queries.next)));
        }
    }

    pub(crate) fn on_read_index(&mut self, number: u64, index: u64) {
        if let Some((_, asks)) = self.queries.round.take_if(|(current, _)| *current == number) {
            self.queries.confirmed.push((index, asks));
        }
    }

    pub(crate) fn answer_reads(&mut self, parts: &mut Parts<'_>) {
        let applied = parts.raft.node().applied();
        let ready: Vec<_> = self.queries.confirmed.extract_if(.., |(index, _)| *index <= applied).collect();
        for ask in ready.into_iter().flat_map(|(_, asks)| asks) {
            self.answer(parts, ask, false);
        }
    }

    fn answer(&mut self, parts: &mut Parts<'_>, ask: Ask, stale: bool) {
        if !parts.effects.is_open(ask.handle) {
            return;
        }
        let Ask { handle, identity, request, .. } = ask;
        // Since it asked, what it may do can have changed.
        if let Err(error) = authorize(parts.raft, &identity, &request) {
            return parts.effects.reply(handle, Err(error));
        }
        match &request {
            Request::Watch { after, until, stack } => {
                self.hold(parts.raft, handle, &identity, &request);
                self.begin_watch(
                    parts.raft,
                    parts.effects,
                    handle,
                    Span { after: *after, until: *until, stack: stack.clone() },
                    identity,
                    stale,
                );
            }
            Request::Whoami | Request::CheckSession(_) | Request::CanI { .. } => {
                let result = about_oneself(parts.raft, &identity, &request);
                reply_with(parts.raft, parts.effects, handle, result, stale);
            }
            Request::Logs { .. } | Request::Stats { .. } => {
                let result = match &request {
                    Request::Logs { of, options } => {
                        plan_logs(parts.raft, parts.effects, parts.agents, &identity, of, options)
                    }
                    Request::Stats { of, follow } => {
                        plan_stats(parts.raft, parts.effects, parts.agents, of.as_deref(), *follow)
                    }
                    _ => return,
                };
                if let Ok(plan) = &result
                    && self.hold(parts.raft, handle, &identity, &request)
                {
                    parts.effects.lift_deadline(handle);
                    return send_stream(parts.raft, parts.effects, handle, plan.clone(), stale);
                }
                reply_with(parts.raft, parts.effects, handle, result, stale);
            }
            request => {
                if let Some(question) = self.question_of(parts, request) {
                    return answer_listing(parts.raft, parts.effects, handle, identity, question, stale);
                }
                let result = read_view(parts, request)
                    .map(|response| shown_to(parts.raft.store(), &identity, response));
                reply_with(parts.raft, parts.effects, handle, result, stale);
            }
        }
    }

    pub(crate) fn on_cancel(&mut self, effects: &mut Effects, handle: u64) {
        effects.close_request(handle);
        self.held.remove(handle);
        self.watchers.remove(handle);
    }
}

/// The shell has refused a change already.
pub(crate) fn on_refused(
    raft: &Raft,
    effects: &mut Effects,
    audit: &mut Audit,
    asked: &Asked,
    error: ApiError,
) {
    if !effects.open_request(asked.handle, raft.now().mono, None) {
        return;
    }
    if asked.about.is_some() && !raft.can_work() {
        // The lead went, or came, after the shell had looked: whoever leads now refuses and records it.
        let error = raft.refer();
        return effects.reply(asked.handle, Err(error));
    }
    audit.refuse(raft, effects, asked, error);
}

/// Whether this state has heard of an identity; it may lag behind the one that has.
fn knows(store: &Store, identity: &Identity) -> bool {
    match identity {
        Identity::User { id, .. } => store.user(*id).is_some(),
        Identity::Service { task, .. } => store.task(*task).is_some(),
        _ => true,
    }
}

/// Only the leader verifies deploy tokens, so that nobody else answers anything to their bearers.
fn not_verified_here(raft: &Raft, identity: &Identity) -> Option<ApiError> {
    let by_token = matches!(identity, Identity::Bearer(_) | Identity::Deployer { .. });
    let serves = raft.can_work();
    match (by_token, serves, identity) {
        (false, ..) | (true, true, Identity::Deployer { .. }) => None,
        (true, false, _) if raft.node().role() != consensus::Role::Leader => Some(raft.refer()),
        // The lead came here after the shell had looked.
        (true, ..) => Some(ApiError::new(ErrorCode::Unavailable, message!(LeaderJustChanged))),
    }
}

/// Whether the request may be asked, and is valid in itself.
fn check_request(raft: &Raft, ask: &Ask, decides: bool) -> Result<(), ApiError> {
    if decides {
        authorize(raft, &ask.identity, &ask.request)?;
    }
    let problems = model::validate::validate_request(&ask.request);
    if problems.is_empty() { Ok(()) } else { Err(problems.into()) }
}

fn reply_with(
    raft: &Raft,
    effects: &mut Effects,
    handle: u64,
    result: Result<model::request::Response, ApiError>,
    stale: bool,
) {
    let index = raft.node().applied();
    effects.reply(handle, result.map(|response| Reply { response, index, stale }));
}

/// What nodes are asked or tell needs the leader's sessions; everything else that reads can be read anywhere.
fn can_be_stale(request: &Request) -> bool {
    let is_leaders =
        matches!(request, Request::Logs { .. } | Request::Stats { .. } | Request::GetTraffic { .. });
    request.is_read() && !is_leaders
}
