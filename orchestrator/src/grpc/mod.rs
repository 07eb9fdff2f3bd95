//! The services on the managers' one port: [`control`] for clients and joiners, [`agents`] for nodes, [`peers`] for members.
//!
//! They decode, take the identity from the connection, hand over to the core's loop and encode its answers. Whether an
//! identity may do something is the core's decision.

pub mod agents;
pub mod bearer;
pub mod bounds;
mod certificates;
pub mod control;
pub mod forward;
pub mod metrics;
pub mod peers;
pub mod rounds;
pub mod weights;

use std::{
    net::IpAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use model::{
    access::identity::Identity,
    message,
    request::{ApiError, ErrorCode},
    time::WallTime,
};
use pki::Validity;
use rpc::{auth_backoff::AuthBackoff, identity::Peer};
use tokio::sync::{Semaphore, mpsc};
use tonic::{Request, Status};

use self::{bounds::Bounds, weights::Weights};
use crate::{
    grpc::{metrics::Metrics, rounds::Rounds},
    inputs::Inputs,
    rejections::Refused,
    shared::Shared,
    streams::{Execs, LogStreams},
};

/// Calls that wait at a time because their addresses failed; each costs its message.
const WAITING: usize = 64;

/// The largest call of a client: the largest declaration is some hundred kilobytes.
pub const MAX_CALL: usize = 4 << 20;

/// What every service needs.
#[derive(Clone)]
pub struct Context {
    /// The core's queue.
    pub inputs: Inputs,
    /// What the loop shares.
    pub shared: Shared,
    /// Log streams between agents and clients.
    pub streams: LogStreams,
    /// Streams of commands between them.
    pub execs: Execs,
    /// Who failed to prove an identity lately.
    pub backoff: AuthBackoff,
    /// Tells of those who were refused.
    rejections: mpsc::Sender<Refused>,
    /// Places for calls that wait because of it.
    waiting: Arc<Semaphore>,
    /// What each caller has under way.
    pub bounds: Bounds,
    /// What each address was answered lately.
    weights: Weights,
    /// Judges certificates that come with a call.
    verifier: Arc<certificates::Verifier>,
    /// What is counted between two scrapes.
    pub metrics: Metrics,
    /// Answers that many ask for at once.
    pub rounds: Rounds,
    /// Whoever reaches this manager may see the overview, without a login.
    pub open_overview: bool,
    /// When the newest backup was made by itself, in seconds of Unix time; 0: never.
    pub newest_backup: Arc<AtomicU64>,
    /// Whether it has a schedule for them.
    pub has_backups: Arc<AtomicBool>,
    /// The log index of the newest change that this manager has acknowledged to anybody.
    pub acknowledged: Arc<AtomicU64>,
    numbers: Arc<AtomicU64>,
}

impl Context {
    /// Puts it together.
    pub fn new(
        inputs: Inputs,
        shared: Shared,
        streams: LogStreams,
        backoff: AuthBackoff,
        rejections: mpsc::Sender<Refused>,
        execs: Execs,
    ) -> Self {
        let (waiting, numbers) = (Arc::new(Semaphore::new(WAITING)), Arc::new(AtomicU64::new(1)));
        Self {
            inputs,
            shared,
            streams,
            execs,
            verifier: Arc::default(),
            backoff,
            rejections,
            waiting,
            bounds: Bounds::default(),
            weights: Weights::default(),
            metrics: Metrics::default(),
            rounds: Rounds::default(),
            open_overview: false,
            newest_backup: Arc::default(),
            has_backups: Arc::default(),
            acknowledged: Arc::default(),
            numbers,
        }
    }

    /// A number never given before in this process: a request's handle or a connection.
    pub fn number(&self) -> u64 {
        self.numbers.fetch_add(1, Ordering::Relaxed)
    }

    /// Who sends a request, unless it is revoked.
    pub fn identity<T>(&self, request: &Request<T>) -> Result<Identity, Status> {
        self.admitted(Peer::of(request)?)
    }

    /// Who is at the other end of a connection, unless it is revoked.
    pub fn admitted(&self, peer: &Peer) -> Result<Identity, Status> {
        let identity = peer.identity();
        if self.shared.revoked.load().contains(&identity) {
            return Err(Status::unauthenticated(format!("{identity} was removed from this cluster")));
        }
        Ok(identity)
    }

    /// A connection outlives the certificate of its handshake. Daemons renew theirs over it.
    ///
    /// # Errors
    /// A person's has ended. The connection is then closed, so that a client with a newer
    /// certificate shows that.
    pub fn has_not_expired(&self, peer: &Peer) -> Result<(), Status> {
        let who = peer.identity();
        let is_person = matches!(who, Identity::User { .. } | Identity::Operator { .. });
        let Some(certificate) = peer.certificate().filter(|_| is_person) else { return Ok(()) };
        let validity = Validity { not_before: WallTime(0), not_after: certificate.not_after };
        // In whole seconds, as at a handshake.
        let now = crate::shared::now(Instant::now()).wall.0;
        let Err(why) = validity.check(WallTime(now - now % 1_000_000)) else { return Ok(()) };
        let closed = peer.clone();
        tokio::spawn(async move {
            tokio::time::sleep(LAST_ANSWER).await;
            closed.disconnect();
        });
        Err(self.reject(peer.address().ip(), who, Status::unauthenticated(why.to_string())))
    }

    /// Refuses a call before it is a request, and puts that on record.
    pub fn reject(&self, address: IpAddr, who: Identity, refusal: Status) -> Status {
        let _ = self.rejections.try_send(Refused::inside(address, who, &refusal));
        refusal
    }

    /// The same for a call of a service that is not for everybody.
    pub fn turn_away_from<T>(&self, request: &Request<T>, refusal: Status) -> Status {
        match Peer::of(request) {
            Ok(peer) => self.reject(peer.address().ip(), peer.identity(), refusal),
            Err(_) => refusal,
        }
    }

    /// Notes what an answer weighs.
    pub fn answered(&self, address: IpAddr, bytes: usize) {
        self.metrics.answered(bytes);
        self.weights.note(address, bytes, Instant::now());
    }

    /// Waits until an address may have another answer.
    pub async fn share(&self, address: IpAddr) -> Result<(), ApiError> {
        let wait = self.weights.wait(address, Instant::now())?;
        if !wait.is_zero() {
            tokio::time::sleep(wait).await;
        }
        Ok(())
    }

    /// Waits for the turn of a caller whose certificate proves nothing, if its address failed lately.
    pub async fn turn(&self, address: IpAddr) -> Result<(), Status> {
        let wait = self.backoff.turn(address, Instant::now());
        if wait.is_zero() {
            return Ok(());
        }
        let _place = self.waiting.try_acquire().map_err(|_| {
            Status::resource_exhausted("too many calls that failed to prove who they are: try again later")
        })?;
        tokio::time::sleep(wait).await;
        Ok(())
    }
}

/// How long a refusal may take to leave before its connection is closed.
const LAST_ANSWER: Duration = Duration::from_secs(1);

/// A refusal by this daemon while it ends.
pub fn ending() -> ApiError {
    ApiError::new(ErrorCode::Unavailable, message!(ManagerShuttingDown))
}
