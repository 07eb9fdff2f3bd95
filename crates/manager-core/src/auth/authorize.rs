//! The one check that every request passes, and passes again when it has waited.

use model::{
    access::{Scope, identity::Identity},
    cluster::restore::{CONFIRM_COMMAND, PendingRestore},
    message,
    request::{ApiError, ErrorCode, Request},
};
use store::Store;

use crate::{
    access::{decide, decide_for_team},
    auth::deploy_tokens::authorize_deployer,
    raft::Raft,
};

/// Whether an identity may ask something, as the state is applied here. Asked again when a request that had to wait goes on.
///
/// # Errors
/// Why not, which role it takes, and whom to ask.
pub(crate) fn authorize(raft: &Raft, identity: &Identity, request: &Request) -> Result<(), ApiError> {
    let store = raft.store();
    check_pending_restore(store, identity, request)?;
    if let Identity::Deployer { .. } = identity {
        return authorize_deployer(raft, identity, request);
    }
    let asks_again = matches!(
        (identity, request),
        (Identity::Manager(old), Request::ReplaceMember { .. }) if store.unheard_successor(*old).is_some()
    );
    // A login may have ended since the last entry.
    let now = raft.expiry_time();
    store.welcome_at(identity, now)?;
    if store.is_revoked(identity) && raft.is_serving() && !asks_again {
        let advice = match identity {
            Identity::Manager(_) => {
                "remove its data directory and join again, with a fresh token of orchctl token create --role manager"
            }
            _ => "join again, with a fresh token of orchctl token create",
        };
        let message = message!(NotOfCluster { identity, advice });
        return Err(ApiError::new(ErrorCode::Unauthenticated, message));
    }
    decide(store, identity, request)
}

/// Whether the author of a stack's revision may take a step of its deployment. The author's login or connection
/// may have ended since.
///
/// # Errors
/// The author's present roles do not allow it.
pub(crate) fn authorize_step(
    store: &Store,
    (author, team): (&Identity, Option<&Scope>),
    request: &Request,
) -> Result<(), ApiError> {
    match team {
        Some(team) => decide_for_team(store, author, team, request),
        None => decide(store, author, request),
    }
}

/// Restricts requests during a pending restore: only admins change anything, and credentials
/// that may have been revoked only read the cluster's overview.
///
/// # Errors
/// Conflict: the request has to wait for the confirmation.
fn check_pending_restore(store: &Store, identity: &Identity, request: &Request) -> Result<(), ApiError> {
    let Some(PendingRestore { credentials_checked }) = store.pending_restore() else { return Ok(()) };
    let is_admin = || decide(store, identity, &Request::ConfirmRestore { keep_credentials: false }).is_ok();
    let is_allowed = match (identity, request) {
        (Identity::Manager(_) | Identity::Node(_), _) => true,
        (Identity::Joiner(token), _) => {
            let restored = store.cluster().and_then(|cluster| cluster.restored);
            store.token(*token).is_none_or(|token| Some(token.created) > restored)
        }
        (_, Request::Logs { .. } | Request::GetItem { .. } | Request::GetAudit { .. })
        | (_, Request::LogIn(_) | Request::RenewCertificate { .. } | Request::ChangeSession(_)) => {
            credentials_checked || matches!(identity, Identity::Operator { .. })
        }
        (_, Request::ConfirmRestore { .. } | Request::Join(_) | Request::Reenrol(_)) => true,
        _ if request.is_read() => true,
        (Identity::Operator { .. }, _) => is_admin(),
        (Identity::User { .. }, _) => credentials_checked && is_admin(),
        _ => false,
    };
    if is_allowed {
        return Ok(());
    }
    let message = message!(RefusedDuringRestore { command: CONFIRM_COMMAND });
    Err(ApiError::new(ErrorCode::Conflict, message))
}
