//! Streams that end with the right to them: what a user or a deploy token's bearer watches and reads
//! ends within a second of the user, the role or the token, however that ends; anybody's command in
//! a task also when a policy forbids it. A token's are held by the leader only; with the lead they
//! end too, and the next leader verifies the token anew.

use std::time::Duration;

use model::{
    access::identity::Identity,
    exec::Work,
    id::ServiceId,
    message,
    request::{ApiError, ErrorCode, Request},
    time::Instant,
};
use store::Store;

use crate::{
    api::{Api, exec::policies_allow},
    auth::authorize::authorize,
    effects::{Effects, requests::ByHandle},
    raft::Raft,
};

/// Tokens expire without an entry in the log: so often is looked while somebody holds a stream.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// Whose a stream is, what was asked, and for logs the service that they are of.
type Held = (Identity, Request, Option<ServiceId>);

/// The open ones.
#[derive(Default)]
pub(crate) struct OpenStreams {
    open: ByHandle<Held>,
    /// Identities changed since the last look.
    stale: bool,
    look_at: Instant,
}

impl OpenStreams {
    pub(crate) fn remove(&mut self, handle: u64) {
        self.open.remove(&handle);
    }

    /// Tokens or users were made, changed or ended.
    pub(super) fn identities_changed(&mut self) {
        self.stale = true;
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        (!self.open.is_empty()).then_some(self.look_at)
    }
}

impl Api {
    /// From now on a stream ends when its owner may not have it any more; says whether it is of such a one.
    pub(crate) fn hold(&mut self, raft: &Raft, handle: u64, identity: &Identity, request: &Request) -> bool {
        // Policies may forbid commands to admins too.
        let held = matches!(request, Request::Exec { .. })
            || identity.is_init_admin()
            || matches!(
                identity,
                Identity::Deployer { .. } | Identity::User { .. } | Identity::Service { .. }
            );
        if held {
            if self.held.open.is_empty() {
                self.held.look_at = raft.now().mono + LOOK_EVERY;
            }
            self.held
                .open
                .insert(handle, (identity.clone(), request.clone(), logs_of(raft.store(), request)));
        }
        held
    }

    /// Ends the streams of those who may not have them any more. Free while nothing has changed and nothing is due.
    pub(crate) fn end_forbidden_streams(&mut self, raft: &Raft, effects: &mut Effects) {
        let store = raft.store();
        if self.held.open.is_empty() || (!self.held.stale && self.held.look_at > raft.now().mono) {
            return;
        }
        (self.held.stale, self.held.look_at) = (false, raft.now().mono + LOOK_EVERY);
        self.held.open.retain(|handle, _| effects.is_open(*handle));
        let refusal = |(handle, (identity, request, service)): (&u64, &Held)| {
            // The right to the logs of another service says nothing of these.
            if logs_of(store, request).is_some_and(|meant| Some(meant) != *service) {
                let message = message!(NameMeansOther);
                return Some((*handle, ApiError::new(ErrorCode::Conflict, message)));
            }
            let allowed = authorize(raft, identity, request).and_then(|()| match request {
                Request::Exec { of, exec } if !matches!(exec.work, Work::Data(_) | Work::Load(_)) => {
                    let task = of.parse().ok().and_then(|task| store.task(task));
                    task.map_or(Ok(()), |task| policies_allow(store, identity, task, &exec.work))
                }
                _ => Ok(()),
            });
            allowed.err().map(|error| (*handle, error))
        };
        let refused: Vec<_> = self.held.open.iter().filter_map(refusal).collect();
        for (handle, error) in refused {
            self.end_stream(effects, handle, error);
        }
    }

    /// The lead ended, and with it what only a leader verifies.
    pub(crate) fn end_held(&mut self, effects: &mut Effects) {
        let by_token = |identity: &Identity| matches!(identity, Identity::Deployer { .. });
        let open = self.held.open.iter().filter(|(_, (identity, ..))| by_token(identity));
        for handle in open.map(|(handle, _)| *handle).collect::<Vec<_>>() {
            let message = message!(StreamLeaderChanged);
            self.end_stream(effects, handle, ApiError::new(ErrorCode::Unavailable, message));
        }
    }

    pub(super) fn end_stream(&mut self, effects: &mut Effects, handle: u64, error: ApiError) {
        self.held.remove(handle);
        self.watchers.remove(handle);
        effects.reply(handle, Err(error));
    }
}

/// The service whose logs a request means now.
fn logs_of(store: &Store, request: &Request) -> Option<ServiceId> {
    let Request::Logs { of, .. } = request else { return None };
    let service = store.resolve_service(of).map(|service| service.id);
    service.or_else(|_| store.resolve_task(of).map(|task| task.service)).ok()
}
