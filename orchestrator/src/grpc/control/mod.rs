//! The control API: any manager takes any call. What only the leader can answer is handed to it, again and again within
//! the caller's deadline, under the same request id.

pub mod exec;
mod logs;
mod merge;
mod stale;
mod wire;

use std::{
    pin::Pin,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use manager_core::Event;
use model::{
    access::identity::Identity,
    audit::Origin,
    id::{MemberId, RequestId},
    message,
    request::{ApiError, Consistency, ErrorCode, Reply, Request as ApiRequest, Response as ApiResponse},
};
use pki::{DeployToken, KeyAndCsr, LeafCertificate};
use proto::{
    codec::Message as _,
    v1::{CallReply, CallRequest, ExecPiece, ExecReply, LogsReply, call_reply::Outcome, control_server},
};
use rpc::{
    identity::{Peer, PeerCertificate},
    keyed_semaphore::KeyedPermit,
};
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::Instant,
};
use tokio_stream::{Stream, StreamExt, wrappers::ReceiverStream};
use tonic::{Request, Response, Status, Streaming};

use self::wire::{
    error_of, malformed, of_reply, refused, refused_status, status_of, to_reply, unreachable_leader, weight,
};
use super::{
    Context, bearer,
    bounds::{Caller, SMALL_CALL},
    certificates::Verdict,
    ending,
    forward::Forwarder,
};
use crate::{
    inputs::{Class, Input},
    shared::{Standing, now},
};

/// How long a caller waits who does not say.
const DEFAULT_DEADLINE: Duration = Duration::from_secs(30);
/// No caller waits longer: a bound on what a lost caller costs.
const MAX_DEADLINE: Duration = Duration::from_secs(600);
/// Between two attempts while the leadership is in motion; a change of it ends the pause at once.
const PAUSE: Duration = Duration::from_millis(100);
/// A caller that tries again by itself is told after so long why it waits: `orchctl` gives one try
/// 4 s, and would take the manager for silent.
const TELLS_WHY: Duration = Duration::from_millis(2_500);
/// Without a leader for longer, a majority is away, and the next moment is unlikely to bring one.
const LONGEST_ELECTION: Duration = Duration::from_secs(10);
/// Answers that wait for a slow reader of a watch; one that is behind by more is cut and resumes from its revision.
const WATCH_QUEUE: usize = 256;
/// Parts of a backup that wait for its reader; the one that makes them waits as well.
const BACKUP_QUEUE: usize = 4;

/// The service.
pub struct Control {
    /// What every service needs.
    pub context: Context,
    /// Which manager this is.
    pub member: MemberId,
    /// The way to the other managers.
    pub forwarder: Forwarder,
}

type Answers<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// Who asks by other means than gRPC.
#[derive(Clone)]
pub struct Asker {
    /// What the connection proved.
    pub peer: Peer,
    /// What was presented beside it.
    pub token: Option<Arc<DeployToken>>,
    /// Under which number a change is known, so that it happens once although it is asked for again; `None`: it is not asked for again.
    pub request_id: Option<u64>,
}

/// A call as it came, decoded as far as this manager needs it.
struct Call {
    raw: CallRequest,
    identity: Identity,
    /// What a deployer presents.
    token: Option<Arc<DeployToken>>,
    request: ApiRequest,
    deadline: Instant,
    /// Until then it is tried again while the leader calls it unavailable.
    retried_until: Instant,
    /// The manager that speaks for the caller and shows no certificate of the caller's.
    unshown: Option<MemberId>,
    /// Among the caller's calls under way; a call that was handed on has its own where it came in.
    place: Option<KeyedPermit<Caller>>,
    peer: Peer,
    origin: Origin,
}

#[tonic::async_trait]
impl control_server::Control for Control {
    type WatchStream = Answers<CallReply>;
    type LogsStream = Answers<LogsReply>;
    type ExecStream = Answers<ExecReply>;

    async fn call(&self, request: Request<CallRequest>) -> Result<Response<CallReply>, Status> {
        let mut call = self.read(request).await?;
        if matches!(
            call.request,
            ApiRequest::Watch { .. }
                | ApiRequest::Backup(_)
                | ApiRequest::Logs { .. }
                | ApiRequest::Stats { .. }
                | ApiRequest::Exec { .. }
        ) {
            return Err(Status::invalid_argument(
                "watches, backups, logs and commands have methods of their own",
            ));
        }
        let reply = to_reply(self.once_unless_stale(&mut call).await);
        if call.place.is_some() {
            self.context.answered(call.peer.address().ip(), weight(&reply));
        }
        Ok(Response::new(reply))
    }

    async fn watch(&self, request: Request<CallRequest>) -> Result<Response<Self::WatchStream>, Status> {
        let call = self.read(request).await?;
        if !matches!(call.request, ApiRequest::Watch { .. } | ApiRequest::Backup(_)) {
            return Err(Status::invalid_argument("this method only watches and backs up"));
        }
        self.watching(call).await.map(Response::new)
    }

    async fn logs(&self, request: Request<CallRequest>) -> Result<Response<Self::LogsStream>, Status> {
        let call = self.read(request).await?;
        if !matches!(call.request, ApiRequest::Logs { .. } | ApiRequest::Stats { .. }) {
            return Err(Status::invalid_argument("this method only reads logs and what tasks use"));
        };
        self.reading_logs(call).await.map(Response::new)
    }

    async fn exec(
        &self,
        request: Request<Streaming<ExecPiece>>,
    ) -> Result<Response<Self::ExecStream>, Status> {
        self.execute(request).await.map(Response::new)
    }
}

/// For callers that speak something else than gRPC, such as the HTTP APIs: the same path, from who asks to the last retry.
impl Control {
    /// One answer to one request.
    ///
    /// # Errors
    /// What a gRPC client would be told.
    pub async fn answer(
        &self,
        who: &Asker,
        request: &ApiRequest,
        consistency: Consistency,
    ) -> Result<Reply, ApiError> {
        let mut call = self.call_of(who, request, consistency).await?;
        self.once_unless_stale(&mut call).await
    }

    /// What this manager has applied, if it keeps up with a leader and has every change that it has
    /// acknowledged; else as for [`answer`](Self::answer).
    ///
    /// # Errors
    /// As for [`answer`](Self::answer).
    pub async fn look(&self, who: &Asker, request: &ApiRequest) -> Result<Reply, ApiError> {
        // Only the leader knows what a token is worth.
        if who.token.is_none() && self.context.shared.standing.borrow().is_current() {
            let acknowledged = self.context.acknowledged.load(Ordering::Relaxed);
            match self.answer(who, request, Consistency::Stale).await {
                Ok(reply) if reply.index < acknowledged => {}
                // It has no index, and may be of what this manager has just had made.
                Err(error) if error.code == ErrorCode::NotFound => {}
                answer => return answer,
            }
        }
        self.answer(who, request, Consistency::Linearizable).await
    }

    /// The answers to a [`Watch`](ApiRequest::Watch) or a [`Backup`](ApiRequest::Backup), as they come.
    ///
    /// # Errors
    /// As for [`answer`](Self::answer); refusals of the watch itself are its first item.
    pub async fn watch_for(
        &self,
        who: &Asker,
        request: &ApiRequest,
    ) -> Result<impl Stream<Item = Result<Reply, ApiError>> + Send + use<>, ApiError> {
        let call = self.call_of(who, request, Consistency::Linearizable).await?;
        let answers = self.watching(call).await.map_err(error_of)?;
        Ok(answers.map(|answer| answer.map_err(error_of).and_then(of_reply)))
    }

    /// The deploy token in an `authorization` header. Whoever presents something else waits longer with each try.
    ///
    /// # Errors
    /// It is none.
    pub async fn token(
        &self,
        peer: &Peer,
        shown: Option<&[u8]>,
    ) -> Result<Option<Arc<DeployToken>>, ApiError> {
        self.presented(peer, shown).await.map_err(error_of)
    }

    /// The holder of a certificate (DER) that a browser shows. Certificates are public, so the caller
    /// must still check the browser's secret before it acts as this peer.
    ///
    /// # Errors
    /// The certificate is no valid one of a person.
    pub async fn claimed_by(&self, peer: &Peer, certificate: &[u8]) -> Result<Peer, ApiError> {
        match self.verify(certificate).map_err(error_of)? {
            Ok(LeafCertificate { name, serial, validity, .. })
                if matches!(name.identity, Identity::User { .. } | Identity::Operator { .. }) =>
            {
                let (der, not_after) = (certificate.to_vec().into(), validity.not_after);
                Ok(peer.with_certificate(PeerCertificate { name, serial, not_after, der }))
            }
            _ => Err(self.refuse_login(peer).await),
        }
    }

    /// The error for a browser whose session is not valid. Its address waits longer with each try.
    pub async fn refuse_login(&self, peer: &Peer) -> ApiError {
        let from = peer.address().ip();
        self.context.backoff.note(from, std::time::Instant::now());
        let ended = ApiError::new(ErrorCode::Unauthenticated, message!(LoginOver));
        self.context.turn(from).await.map_or_else(error_of, |()| ended)
    }

    async fn call_of(
        &self,
        who: &Asker,
        request: &ApiRequest,
        consistency: Consistency,
    ) -> Result<Call, ApiError> {
        let internal = |error: &dyn std::fmt::Display| ApiError::internal(error.to_string());
        let request_id = match (request.is_read(), who.request_id) {
            (true, _) => 0,
            (false, Some(id)) => id,
            (false, None) => crate::entropy::number().map_err(|error| internal(&error))?,
        };
        let raw = CallRequest {
            request: request.to_bytes(),
            request_id,
            stale: consistency == Consistency::Stale,
            ..CallRequest::default()
        };
        let call = self.admit(who.peer.clone(), who.token.clone(), raw).await.map_err(error_of)?;
        // Who brings no key, such as the docker CLI, does not try again.
        Ok(if who.request_id.is_none() { Call { retried_until: call.deadline, ..call } } else { call })
    }
}

impl Control {
    /// The one answer to a call, from here or from the leader.
    async fn once(&self, call: &Call) -> Result<Reply, ApiError> {
        let began = Instant::now();
        let reply = loop {
            let error = match self.here(call).await {
                Ok(reply) => break Ok(reply),
                Err(error) => error,
            };
            let error = match self.leader(&error) {
                Some(leader) => {
                    let mut client = self.forwarder.client(leader.member, &leader.address);
                    let answer =
                        leader.answer(call, async { client.call(self.onward(call).await?).await }).await;
                    match answer.and_then(of_reply) {
                        Ok(reply) => break Ok(reply),
                        Err(error) => error,
                    }
                }
                None => error,
            };
            if !self.may_retry(call, &error).await {
                break Err(self.refusal(call, error));
            }
        };
        if !call.request.is_read() && call.raw.on_behalf_of.is_empty() {
            self.context.metrics.changed(reply.is_ok(), began.elapsed());
        }
        if let Ok(reply) = &reply {
            call.peer.welcome();
            if let ApiResponse::Changed { index, .. } = reply.response {
                self.context.acknowledged.fetch_max(index, Ordering::Relaxed);
            }
        }
        reply
    }

    async fn watching(&self, call: Call) -> Result<Answers<CallReply>, Status> {
        loop {
            let queue = if call.request.is_read() { WATCH_QUEUE } else { BACKUP_QUEUE };
            let (mut answers, handle) = self.ask(&call, queue).await.map_err(status_of)?;
            let first = answers.recv().await.unwrap_or_else(|| Err(ending()));
            let error = match first {
                Err(error) => error,
                first => {
                    let end = self.cancel_on_drop(&call, handle);
                    let rest = ReceiverStream::new(answers).map(move |answer| {
                        let _held = &end;
                        Ok(to_reply(answer))
                    });
                    let all = tokio_stream::once(Ok(to_reply(first))).chain(rest);
                    return Ok(call.holding(all));
                }
            };
            let error = match self.leader(&error) {
                Some(leader) => {
                    let mut client = self.forwarder.client(leader.member, &leader.address);
                    let watching = async { client.watch(self.onward(&call).await?).await };
                    match leader.stream(&call, watching, |first| Some(first)).await {
                        Ok(answers) => return Ok(call.holding(answers)),
                        Err(error) => error,
                    }
                }
                None => error,
            };
            if !self.may_retry(&call, &error).await {
                let refusal = to_reply(Err(self.refusal(&call, error)));
                return Ok(Box::pin(tokio_stream::once(Ok(refusal))));
            }
        }
    }

    async fn read(&self, request: Request<CallRequest>) -> Result<Call, Status> {
        let (peer, token) = self.caller(&request).await?;
        let raw = request.into_inner();
        // Daemons send no version. Neither does an orchctl before 0.3, which reads a spec and sends
        // it back without the fields that it does not know.
        let is_user = token.is_some()
            || !matches!(peer.identity(), Identity::Manager(_) | Identity::Node(_) | Identity::Anonymous);
        if is_user && raw.version.is_empty() && raw.on_behalf_of.is_empty() {
            return Err(Status::invalid_argument(format!(
                "orchctl 0.2 and older are not supported; upgrade orchctl to version {}",
                crate::VERSION
            )));
        }
        self.admit(peer, token, raw).await
    }

    /// Who calls, and what is presented beside the connection.
    async fn caller<T>(&self, request: &Request<T>) -> Result<(Peer, Option<Arc<DeployToken>>), Status> {
        let peer = Peer::of(request)?.clone();
        let shown = request.metadata().get(bearer::HEADER).map(|value| value.as_encoded_bytes().to_vec());
        let token = self.presented(&peer, shown.as_deref()).await?;
        Ok((peer, token))
    }

    async fn presented(&self, peer: &Peer, shown: Option<&[u8]>) -> Result<Option<Arc<DeployToken>>, Status> {
        let refused = match bearer::presented(shown) {
            Ok(token) => return Ok(token.map(Arc::new)),
            Err(refused) => refused,
        };
        let from = peer.address().ip();
        self.context.backoff.note(from, std::time::Instant::now());
        self.context.turn(from).await?;
        Err(self.context.reject(from, peer.identity(), refused))
    }

    /// Who asks, what, and for how long.
    async fn admit(
        &self,
        peer: Peer,
        token: Option<Arc<DeployToken>>,
        raw: CallRequest,
    ) -> Result<Call, Status> {
        self.context.has_not_expired(&peer)?;
        let admitted = self.context.admitted(&peer).map(drop);
        let certified = peer.identity();
        let from = peer.address().ip();
        let handed_on = !raw.on_behalf_of.is_empty();
        let place = match &certified {
            Identity::Manager(_) if handed_on => None,
            _ => Some(self.context.bounds.enter(&certified, from).map_err(refused)?),
        };
        if place.is_some() {
            self.context.share(from).await.map_err(refused)?;
        }
        if certified == Identity::Anonymous && raw.request.len() > SMALL_CALL {
            let message =
                format!("{} bytes without a certificate: the bound is {SMALL_CALL}", raw.request.len());
            return Err(Status::resource_exhausted(message));
        }
        let mut unshown = None;
        let mut source = from.to_canonical().to_string();
        let (identity, token) = match (certified, handed_on) {
            (Identity::Manager(member), true) => {
                let vouched = admitted.clone().and_then(|()| vouched(&raw.on_behalf_of, token));
                let shown = vouched.and_then(|(identity, token)| {
                    unshown = self.lacks_certificate(&identity, &raw.certificate)?.then_some(member);
                    Ok((identity, token))
                });
                let refuse = |refused| self.context.reject(from, Identity::Manager(member), refused);
                let (identity, token) = shown.map_err(refuse)?;
                source = match needs_certificate(&identity) {
                    true => format!("{} via manager {member}", raw.source),
                    false => raw.source.clone(),
                };
                (identity, token)
            }
            (who, true) => {
                let refused = Status::permission_denied("only managers speak on behalf of others");
                return Err(self.context.reject(from, who, refused));
            }
            (Identity::Anonymous, false) => {
                (token.as_ref().map_or(Identity::Anonymous, |token| Identity::Bearer(token.id())), token)
            }
            (who, false) if token.is_some() => {
                let why = "a call comes with a certificate or with a deploy token, not with both";
                return Err(self.context.reject(from, who, Status::invalid_argument(why)));
            }
            (identity, false) => (identity, None),
        };
        let request = ApiRequest::from_bytes(&raw.request).map_err(|error| match &*raw.version {
            "" | crate::VERSION => malformed(error),
            other => Status::invalid_argument(format!(
                "managers of version {} do not understand this request of orchctl {other}; use orchctl {0}",
                crate::VERSION
            )),
        })?;
        // Whoever was removed may read nothing, but its changes go to the leader, whose refusals are on record.
        if request.is_read() {
            admitted?;
        }
        let wanted = match raw.deadline_ms {
            0 => DEFAULT_DEADLINE,
            millis => Duration::from_millis(millis).min(MAX_DEADLINE),
        };
        let origin = Origin::new(Some(source), Some(raw.job.clone()));
        let deadline = Instant::now() + wanted;
        let is_one_try = Duration::from_millis(raw.deadline_ms) < 2 * TELLS_WHY;
        let retried_until = if is_one_try { Instant::now() + TELLS_WHY } else { deadline };
        let call =
            Call { raw, identity, token, request, deadline, retried_until, unshown, place, peer, origin };
        if call.is_unproven() {
            self.context.turn(from).await?;
        }
        Ok(call)
    }

    /// The last word to a client. A proof that failed makes the next tries of its address wait.
    fn refusal(&self, call: &Call, error: ApiError) -> ApiError {
        if call.is_unproven() && call.has_failed(&error) {
            let address = call.peer.address().ip();
            self.context.backoff.note(address, std::time::Instant::now());
            // A pipeline reads first, and no refused read has a record of its own.
            if matches!(call.identity, Identity::Bearer(_)) && call.request.is_read() {
                self.context.reject(
                    address,
                    call.identity.clone(),
                    Status::unauthenticated(error.message.as_str()),
                );
            }
        }
        error.without_referral()
    }

    /// Hands the call to the core; returns where its answers come from, and its handle.
    async fn ask(
        &self,
        call: &Call,
        queue: usize,
    ) -> Result<(mpsc::Receiver<Result<Reply, ApiError>>, u64), ApiError> {
        let (sink, answers) = mpsc::channel(queue);
        let handle = self.context.number();
        let event = Event::Request {
            handle,
            identity: call.identity.clone(),
            request_id: (call.raw.request_id != 0).then_some(RequestId(call.raw.request_id)),
            consistency: if call.raw.stale { Consistency::Stale } else { Consistency::Linearizable },
            deadline: Some(call.deadline.saturating_duration_since(Instant::now())),
            request: call.request.clone(),
            origin: call.origin.clone(),
        };
        let inputs = self.context.inputs.of(Class::of(&call.identity));
        let token = call.token.clone();
        inputs
            .send(Input::Request { event, sink, token, unshown: call.unshown })
            .await
            .map_err(|_| ending())?;
        Ok((answers, handle))
    }

    /// Whether a caller for whom another manager speaks is without a certificate here. One that is shown has to be the caller's.
    fn lacks_certificate(&self, identity: &Identity, certificate: &[u8]) -> Result<bool, Status> {
        if !needs_certificate(identity) || certificate.is_empty() {
            return Ok(needs_certificate(identity));
        }
        let shown = self.verify(certificate)?;
        if shown.is_ok_and(|shown| shown.name.identity == identity.certified()) {
            return Ok(false);
        }
        Err(Status::permission_denied(format!("what is shown is no certificate of {identity}")))
    }

    /// Who a certificate (DER) that did not come by a handshake speaks for, and why it does not.
    fn verify(&self, certificate: &[u8]) -> Result<Verdict, Status> {
        let news = self.context.shared.authority.borrow().clone();
        let authorities = news.as_ref().map_or("", |news| &news.bundle);
        let verdict =
            self.context.verifier.verify(authorities, certificate, now(std::time::Instant::now()).wall);
        verdict.map_err(|error| Status::internal(error.to_string()))
    }

    /// The call as it is handed on: with what proves to the leader who asks, since it takes no manager's word for that.
    async fn onward(&self, call: &Call) -> Result<Request<CallRequest>, Status> {
        let handed_on = !call.raw.on_behalf_of.is_empty();
        let certificate = match call.peer.certificate() {
            // The peer is another manager, and its certificate none of the caller's.
            _ if handed_on => call.raw.certificate.to_vec(),
            Some(certificate) => certificate.der.to_vec(),
            None if needs_certificate(&call.identity) => self.certify(call.identity.clone()).await?,
            None => Vec::new(),
        };
        Ok(call.onward(certificate))
    }

    /// Root on this machine has no certificate. Its manager signs one, as root itself could.
    async fn certify(&self, identity: Identity) -> Result<Vec<u8>, Status> {
        let broken = |error: &dyn std::fmt::Display| Status::internal(error.to_string());
        let csr = KeyAndCsr::generate().map_err(|error| broken(&error))?.csr_pem;
        let (answer, answered) = oneshot::channel();
        let input = Input::OwnCertificate { member: self.member, identity, aliases: Vec::new(), csr, answer };
        let core = self.context.inputs.of(Class::Raft);
        core.send(input).await.map_err(|_| status_of(ending()))?;
        let certificate = answered.await.map_err(|_| status_of(ending()))?.map_err(status_of)?;
        let der = LeafCertificate::der_from_pem(&certificate).map_err(|error| broken(&error))?;
        Ok(der.to_vec())
    }

    /// The core's one answer.
    async fn here(&self, call: &Call) -> Result<Reply, ApiError> {
        let (mut answers, handle) = self.ask(call, 1).await?;
        let mut end = self.cancel_on_drop(call, handle);
        let answer = answers.recv().await;
        // What is over needs no cancellation, which would wake the core once more for every call.
        end.inputs = None;
        answer.unwrap_or_else(|| Err(ending()))
    }

    /// Who else can answer, by the core's refusal.
    fn leader(&self, error: &ApiError) -> Option<Leader> {
        if error.code != ErrorCode::NotLeader {
            return None;
        }
        let mut changes = self.context.shared.standing.clone();
        let standing = changes.borrow_and_update();
        let member = error.leader.or(standing.leader)?;
        let address = standing.addresses.get(&member)?.clone();
        drop(standing);
        Some(Leader { member, address, changes })
    }

    /// Waits for another attempt if one can help: nobody leads yet, or the outcome is unknown and a request id makes the
    /// repetition harmless.
    async fn may_retry(&self, call: &Call, error: &ApiError) -> bool {
        let passing = match error.code {
            ErrorCode::NotLeader => true,
            // An issuer that is away stays so for a while: its callers, whom nobody knows, wait at their own cost.
            ErrorCode::Unavailable if matches!(call.request, ApiRequest::Exchange(_)) => false,
            ErrorCode::Unavailable if Instant::now() >= call.retried_until => false,
            ErrorCode::Unavailable => call.request.is_read() || call.raw.request_id != 0,
            _ => false,
        };
        let forwarded = !call.raw.on_behalf_of.is_empty();
        if !passing || forwarded || Instant::now() + PAUSE >= call.deadline {
            return false;
        }
        let mut standing = self.context.shared.standing.clone();
        // Whoever has named no deadline, such as the docker CLI, shows nothing while it waits.
        let leaderless = standing.borrow_and_update().leaderless;
        if call.raw.deadline_ms == 0 && leaderless.is_some_and(|since| since.elapsed() > LONGEST_ELECTION) {
            return false;
        }
        let _ = tokio::time::timeout(PAUSE, standing.changed()).await;
        true
    }

    fn cancel_on_drop(&self, call: &Call, handle: u64) -> CancelOnDrop {
        CancelOnDrop { inputs: Some(self.context.inputs.of(Class::of(&call.identity)).clone()), handle }
    }
}

/// Another manager that leads, as far as this one knows.
struct Leader {
    member: MemberId,
    address: String,
    /// What changed since.
    changes: watch::Receiver<Standing>,
}

impl Leader {
    /// Waits for a stream of it to begin. A refusal is its first item, in which `reply` finds it.
    /// That becomes the error, since only the manager that was asked first tries again.
    async fn stream<T: Send + 'static>(
        self,
        call: &Call,
        opening: impl Future<Output = Result<Response<Streaming<T>>, Status>>,
        reply: fn(&T) -> Option<&CallReply>,
    ) -> Result<Answers<T>, ApiError> {
        let begun = async {
            let mut items = opening.await?.into_inner();
            Ok(Response::new((items.message().await?, items)))
        };
        let (first, rest) = self.answer(call, begun).await?;
        if let Some(refusal @ CallReply { outcome: Some(Outcome::Error(_)) }) = first.as_ref().and_then(reply)
        {
            of_reply(refusal.clone())?;
        }
        Ok(Box::pin(tokio_stream::iter(first.map(Ok)).chain(rest)))
    }

    /// Waits for what it answers, no longer than it leads (a frozen one never answers) nor than the caller waits.
    async fn answer<T>(
        mut self,
        call: &Call,
        answer: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<T, ApiError> {
        let Self { member, address, changes } = &mut self;
        let deposed = async {
            while changes.changed().await.is_ok() && changes.borrow_and_update().leader == Some(*member) {}
        };
        tokio::select! {
            answer = answer => match answer {
                Ok(answer) => Ok(answer.into_inner()),
                Err(status) => Err(unreachable_leader(*member, address, &status)),
            },
            () = deposed => {
                Err(ApiError::new(ErrorCode::Unavailable, message!(LeaderGone { member, address })))
            }
            () = tokio::time::sleep_until(call.deadline) => {
                let why = message!(LeaderSilent { member, address });
                Err(ApiError::new(ErrorCode::Deadline, why))
            }
        }
    }
}

impl Call {
    /// Answers that keep the caller's place until the last one was read or nobody reads any more.
    fn holding<T: 'static>(
        self,
        answers: impl Stream<Item = Result<T, Status>> + Send + 'static,
    ) -> Answers<T> {
        self.peer.welcome();
        Box::pin(answers.map(move |answer| {
            let _held = &self.place;
            answer
        }))
    }

    fn onward(&self, certificate: Vec<u8>) -> Request<CallRequest> {
        let left = self.deadline.saturating_duration_since(Instant::now());
        let mut raw = self.raw.clone();
        raw.on_behalf_of = self.identity.to_bytes();
        raw.certificate = certificate.into();
        raw.source = self.origin.source.clone().unwrap_or_default();
        raw.deadline_ms = u64::try_from(left.as_millis()).unwrap_or(u64::MAX).max(1);
        let mut onward = Request::new(raw);
        if let Some(token) = &self.token {
            bearer::present(&mut onward, token);
        }
        onward
    }

    /// Whether its sender has no certificate, so that what the call itself holds is all the proof there is.
    fn is_unproven(&self) -> bool {
        matches!(self.identity, Identity::Anonymous | Identity::Bearer(_)) && self.raw.on_behalf_of.is_empty()
    }

    /// Whether a refusal means that what the call holds proves nothing.
    fn has_failed(&self, refusal: &ApiError) -> bool {
        match refusal.code {
            ErrorCode::Unauthenticated => true,
            // A join token is all that one who joins is asked about; a deploy token may be right and allow less than was asked, and
            // whoever logs in with the right password may have no role.
            ErrorCode::Denied => {
                self.identity == Identity::Anonymous && !matches!(self.request, ApiRequest::LogIn(_))
            }
            _ => false,
        }
    }
}

/// Whether somebody is known by a certificate. Whoever joins, logs in or has a token proves that in the call itself.
fn needs_certificate(identity: &Identity) -> bool {
    !matches!(identity, Identity::Anonymous | Identity::Bearer(_))
}

/// For whom another manager speaks. What it cannot vouch for, the leader verifies itself.
fn vouched(
    encoded: &[u8],
    token: Option<Arc<DeployToken>>,
) -> Result<(Identity, Option<Arc<DeployToken>>), Status> {
    match Identity::from_bytes(encoded).map_err(malformed)? {
        Identity::Deployer { .. } => {
            Err(Status::permission_denied("only the leader says whose a deploy token is"))
        }
        Identity::Bearer(id) if token.as_ref().is_none_or(|token| token.id() != id) => {
            Err(Status::unauthenticated(bearer::REFUSED))
        }
        identity @ Identity::Bearer(_) => Ok((identity, token)),
        identity => Ok((identity, None)),
    }
}

/// Tells the core that nobody waits any more.
struct CancelOnDrop {
    inputs: Option<mpsc::Sender<Input>>,
    handle: u64,
}

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        // It must arrive: nothing else ends a command, a backup or a restore in the core.
        let cancel = Input::Core(Event::Cancel { handle: self.handle });
        if let Some(inputs) = self.inputs.take()
            && let Err(mpsc::error::TrySendError::Full(cancel)) = inputs.try_send(cancel)
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            runtime.spawn(async move { inputs.send(cancel).await.is_ok() });
        }
    }
}

/// Says it in words for a client, who cannot use a member's id.
trait WithoutReferral {
    fn without_referral(self) -> Self;
}

impl WithoutReferral for ApiError {
    fn without_referral(self) -> Self {
        if self.code != ErrorCode::NotLeader {
            return self;
        }
        let message = message!(NoQuorum);
        Self::new(ErrorCode::Unavailable, message)
    }
}
