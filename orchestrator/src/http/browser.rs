//! Callers that a [dashboard session](model::access::dashboard) authenticates, from login to logout.

use std::{sync::Arc, time::Duration};

use futures_util::{FutureExt as _, future::BoxFuture};
use model::{
    access::{dashboard, dashboard::SessionChange, deployer::TokenDigest},
    message,
    request::{ApiError, ErrorCode, Request},
};
use rpc::identity::Peer;

use super::Caller;
use crate::{
    entropy,
    grpc::control::{Asker, Control},
};

/// How often an open stream checks that its session has not ended.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The holder of a certificate (DER), if the managers know the session as that holder's.
///
/// The leader is asked, so that a logout through another manager holds for the next request. Without
/// a leader this manager's own state decides: the dashboard is needed most during an outage.
pub(super) async fn authenticate(
    control: &Arc<Control>,
    peer: &Peer,
    certificate: &[u8],
    session: TokenDigest,
) -> Result<Peer, ApiError> {
    let holder = claimed_by(control, peer, certificate).await?;
    match holder.see(Request::CheckSession(session), true).await {
        Ok(_) => Ok(holder.who.peer),
        Err(error) if error.code == ErrorCode::NotFound => Err(control.refuse_login(peer).await),
        Err(error) => Err(error),
    }
}

/// A caller that has proven nothing yet. It must not leave this module.
async fn claimed_by(control: &Arc<Control>, peer: &Peer, certificate: &[u8]) -> Result<Caller, ApiError> {
    let who = Asker { peer: control.claimed_by(peer, certificate).await?, token: None, request_id: None };
    Ok(Caller { control: control.clone(), who, takes_stale: false, session: None })
}

impl Caller {
    /// Opens a session in exchange for a login token, and returns its key.
    ///
    /// # Errors
    /// The token is unknown, used or expired, or no manager leads.
    pub async fn redeem_token(&self, certificate: &[u8], token: &[u8; 32]) -> Result<[u8; 32], ApiError> {
        // A wrong token costs a log entry, so an address that has failed waits first.
        let turn = self.control.context.turn(self.who.peer.address().ip()).await;
        turn.map_err(|refusal| {
            ApiError::new(ErrorCode::Exhausted, message!(TooManyAttempts { detail: refusal.message() }))
        })?;
        let opened = self.open_session(certificate, Some(dashboard::digest(certificate, token))).await;
        if opened.as_ref().is_err_and(|error| error.code == ErrorCode::Unauthenticated) {
            self.control.refuse_login(&self.who.peer).await;
        }
        opened
    }

    /// Opens a session for a certificate that was just issued for a password, and returns its key.
    ///
    /// # Errors
    /// The cluster's refusal.
    pub async fn open_after_login(&self, certificate: &[u8]) -> Result<[u8; 32], ApiError> {
        self.open_session(certificate, None).await
    }

    /// Ends the caller's session on all managers, if it has one.
    ///
    /// # Errors
    /// No manager leads.
    pub async fn close_session(&self) -> Result<(), ApiError> {
        let Some(session) = self.session else { return Ok(()) };
        self.ask(Request::ChangeSession(SessionChange::Close(session))).await.map(drop)
    }

    /// # Errors
    /// The caller's session has ended.
    pub(super) async fn check_session(&self) -> Result<(), ApiError> {
        let Some(session) = self.session else { return Ok(()) };
        match self.see(Request::CheckSession(session), false).await {
            Err(error) if matches!(error.code, ErrorCode::NotFound | ErrorCode::Unauthenticated) => {
                Err(ApiError::new(ErrorCode::Unauthenticated, message!(DashboardSessionEnded)))
            }
            _ => Ok(()),
        }
    }

    /// Completes when the caller's session has ended; never for a caller without one.
    pub(super) fn session_end(&self) -> BoxFuture<'static, ()> {
        if self.session.is_none() {
            return std::future::pending().boxed();
        }
        let caller = self.clone();
        let ended = async move {
            tokio::time::sleep(CHECK_INTERVAL).await;
            while caller.check_session().await.is_ok() {
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
        };
        ended.boxed()
    }

    async fn open_session(
        &self,
        certificate: &[u8],
        token: Option<TokenDigest>,
    ) -> Result<[u8; 32], ApiError> {
        let key = entropy::bytes().map_err(|error| ApiError::internal(error.to_string()))?;
        let change = SessionChange::Open { session: dashboard::digest(certificate, &key), token };
        let holder = claimed_by(&self.control, &self.who.peer, certificate).await?;
        holder.ask(Request::ChangeSession(change)).await?;
        Ok(key)
    }
}
