//! What all handlers of requests that are no gRPC have in common: who asks, and refusals.
//!
//! The connection says who asks. A handler takes a [`Caller`], whose questions go the way of every other request: one decision
//! about access, one audit, and the leader answers what only it can.

mod browser;
pub mod follow;
pub mod session;

use std::{sync::Arc, time::Duration};

use ::http::{
    HeaderMap, HeaderValue, Method, StatusCode,
    header::{self, AUTHORIZATION, CACHE_CONTROL, IF_MATCH},
    request::Parts,
};
use axum::{
    Json,
    body::{Body, Bytes},
    extract::FromRequestParts,
    response::{IntoResponse, Response},
};
use futures_util::{
    Stream, StreamExt,
    stream::{self, BoxStream},
};
use http_body_util::BodyExt as _;
use model::{
    access::{deployer::TokenDigest, identity::Identity},
    event::Revision,
    exec::{Exec, Frame},
    message,
    node::session::{LogFrame, LogOptions},
    request::{ApiError, Consistency, ErrorCode, LogSource, Reply, Request as Question, Response as Answer},
    service::{Service, TemplateVersion},
    status::Reason,
    validate::Problem,
};
use pki::{CaCertificate, Fingerprint};
use rpc::identity::Peer;
use serde_json::json;
use tokio::{sync::mpsc, time::timeout};

use crate::grpc::{
    MAX_CALL,
    bounds::SMALL_CALL,
    control::{Asker, Control},
    rounds::Rounds,
};

/// The body of a request has to arrive within so long: whoever sends it drop by drop holds memory for no longer.
const BODY_PATIENCE: Duration = Duration::from_secs(30);

/// Whoever looks at the overview sees what this manager knows when the leader says nothing for so
/// long.
const LEADER_PATIENCE: Duration = Duration::from_secs(1);
/// So many times the bound are read of a body that is too large.
const MAX_EXCESS: usize = 8;

/// Who asks, and the way to an answer.
#[derive(Clone)]
pub struct Caller {
    control: Arc<Control>,
    who: Asker,
    /// It reads with `Cache-Control: max-stale`: what this manager has will do.
    takes_stale: bool,
    /// The dashboard session that authenticates it, if any.
    session: Option<TokenDigest>,
}

impl FromRequestParts<Arc<Control>> for Caller {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, control: &Arc<Control>) -> Result<Self, Response> {
        let mut peer = peer_of(parts).map_err(IntoResponse::into_response)?;
        let refused = |error| Refusal::from(error).into_response();
        let login = session::shown(&parts.headers).filter(|_| peer.identity() == Identity::Anonymous);
        let mut session = None;
        if let Some((certificate, key)) = login {
            let digest = model::access::dashboard::digest(&certificate, &key);
            peer = browser::authenticate(control, &peer, &certificate, digest).await.map_err(refused)?;
            session = Some(digest);
        }
        let shown = parts.headers.get(AUTHORIZATION).map(|value| value.as_bytes());
        let token = control.token(&peer, shown).await;
        let token = token.map_err(refused)?;
        let request_id = request_id(&parts.headers, parts.uri.path());
        let takes_stale = parts.method == Method::GET
            && parts.headers.get(CACHE_CONTROL).is_some_and(|value| value == "max-stale");
        Ok(Self { control: control.clone(), who: Asker { peer, token, request_id }, takes_stale, session })
    }
}

fn peer_of(parts: &Parts) -> Result<Peer, StatusCode> {
    parts.extensions.get::<Peer>().cloned().ok_or(StatusCode::INTERNAL_SERVER_ERROR)
}

/// The number of a request that may come again: `Idempotency-Key`, for this path and this generation. A repetition gets the first
/// one's answer.
fn request_id(headers: &HeaderMap, path: &str) -> Option<u64> {
    let generation = headers.get(IF_MATCH).map_or(&b""[..], |tag| tag.as_bytes());
    let what = [path.as_bytes(), generation].concat();
    Some(number(headers.get("idempotency-key")?.as_bytes(), &what))
}

fn number(key: &[u8], what: &[u8]) -> u64 {
    let mut hash = ring::digest::Context::new(&ring::digest::SHA256);
    [key, b"\0", what].iter().for_each(|part| hash.update(part));
    let first = hash.finish().as_ref().first_chunk().copied().map_or(0, u64::from_le_bytes);
    // Zero is no number.
    first.max(1)
}

/// The cluster answered something else than was asked: a defect of ours.
pub fn unexpected() -> ApiError {
    ApiError::internal("an unexpected answer of the cluster")
}

/// Who asks by the handshake alone, whatever the request shows beside it: for whoever logs in.
pub struct Arrival(pub Caller);

impl FromRequestParts<Arc<Control>> for Arrival {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, control: &Arc<Control>) -> Result<Self, Response> {
        let peer = peer_of(parts).map_err(IntoResponse::into_response)?;
        let who = Asker { peer, token: None, request_id: None };
        Ok(Self(Caller { control: control.clone(), who, takes_stale: false, session: None }))
    }
}

/// Who may see the overview: whoever is known, and everybody where an admin of this manager's
/// machine allows it.
pub struct Viewer(pub Caller);

impl FromRequestParts<Arc<Control>> for Viewer {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, control: &Arc<Control>) -> Result<Self, Response> {
        let caller = Caller::from_request_parts(parts, control).await;
        let is_known = |caller: &Caller| caller.is_bearer() || caller.identity() != Identity::Anonymous;
        if control.context.open_overview && !caller.as_ref().is_ok_and(is_known) {
            return Ok(Self(Caller::manager(control.clone())));
        }
        caller.map(Self)
    }
}

impl Caller {
    /// This manager itself, which may look at everything.
    pub fn manager(control: Arc<Control>) -> Self {
        let peer = Peer::local(Identity::Manager(control.member));
        Self {
            control,
            who: Asker { peer, token: None, request_id: None },
            takes_stale: false,
            session: None,
        }
    }

    /// Answers that go on.
    ///
    /// # Errors
    /// As for [`Control::watch_for`].
    pub async fn stream(
        &self,
        request: &Question,
    ) -> Result<impl Stream<Item = Result<Reply, ApiError>> + Send + use<>, ApiError> {
        self.control.watch_for(&self.who, request).await
    }

    /// What answers it.
    pub fn control(&self) -> &Control {
        &self.control
    }

    /// The fingerprint of the cluster's authority.
    ///
    /// # Errors
    /// This manager does not know it yet.
    pub fn authority(&self) -> Result<Fingerprint, ApiError> {
        let news = self.control.context.shared.authority.borrow().clone();
        let known = news.and_then(|news| CaCertificate::all_from_pem(&news.bundle).ok());
        let first = known.as_ref().and_then(|all| all.first()).map(CaCertificate::fingerprint);
        first.ok_or_else(|| ApiError::new(ErrorCode::Unavailable, message!(ManagerStarting)))
    }

    /// Whether everybody may see the overview.
    pub fn shows_overview(&self) -> bool {
        self.control.context.open_overview
    }

    /// Answers that many ask for at once.
    pub fn rounds(&self) -> &Rounds {
        &self.control.context.rounds
    }

    /// A question with all that who asks may do, in words, and the index of the log that is applied here: whoever may do the same gets
    /// the same answers.
    ///
    /// # Errors
    /// The cluster's refusal.
    pub async fn with_rights(&self, question: &str) -> Result<(String, u64), ApiError> {
        match self.see(Question::Whoami, false).await? {
            Reply { response: Answer::Whoami(me), index, .. } => {
                Ok((format!("{question} {:?} {:?} {:?}", me.rights, me.newer_rights, me.grant), index))
            }
            _ => Err(unexpected()),
        }
    }

    /// What was proven of who asks, before anything is decided about it.
    pub fn identity(&self) -> Identity {
        self.who.peer.identity()
    }

    /// Whether a dashboard session authenticates the request.
    pub fn is_browser(&self) -> bool {
        self.session.is_some()
    }

    /// Whether a deploy token asks, which sees only a part of its service.
    pub fn is_bearer(&self) -> bool {
        self.who.token.is_some()
    }

    /// The answer that reflects every change acknowledged before.
    ///
    /// # Errors
    /// The cluster's refusal.
    pub async fn ask(&self, question: Question) -> Result<Answer, ApiError> {
        let reply = self.control.answer(&self.who, &question, Consistency::Linearizable).await?;
        Ok(reply.response)
    }

    /// As [`ask`](Self::ask), except for a `GET` that accepts a stale answer.
    ///
    /// # Errors
    /// The cluster's refusal.
    pub async fn read_state(&self, question: Question) -> Result<Answer, ApiError> {
        if self.takes_stale { Ok(self.ask_stale(question).await?.response) } else { self.ask(question).await }
    }

    /// What this manager knows, which includes every change that it has acknowledged: enough for lists, and cheap.
    ///
    /// # Errors
    /// The cluster's refusal.
    pub async fn look(&self, question: Question) -> Result<Answer, ApiError> {
        if self.takes_stale {
            return Ok(self.ask_stale(question).await?.response);
        }
        // The others do not hear from each other.
        if matches!(question, Question::ListMembers) {
            return self.ask(question).await;
        }
        Ok(self.control.look(&self.who, &question).await?.response)
    }

    /// As [`ask`](Self::ask) where `fresh`, else as [`look`](Self::look); and while nobody leads
    /// what this manager last knew.
    ///
    /// # Errors
    /// The cluster's refusal.
    pub async fn see(&self, question: Question, fresh: bool) -> Result<Reply, ApiError> {
        if self.control.context.shared.standing.borrow().leader.is_some() {
            let asked = async {
                match fresh {
                    true => self.control.answer(&self.who, &question, Consistency::Linearizable).await,
                    false => self.control.look(&self.who, &question).await,
                }
            };
            if let Ok(answer) = timeout(LEADER_PATIENCE, asked).await {
                return answer;
            }
        }
        self.ask_stale(question).await
    }

    /// This manager's own answer, however far it is behind.
    ///
    /// # Errors
    /// The cluster's refusal.
    pub async fn ask_stale(&self, question: Question) -> Result<Reply, ApiError> {
        self.control.answer(&self.who, &question, Consistency::Stale).await
    }

    /// Answers as they come, to a [`Watch`](Question::Watch).
    ///
    /// # Errors
    /// The cluster's refusal.
    pub async fn watch(
        &self,
        question: Question,
    ) -> Result<impl Stream<Item = Result<Reply, ApiError>> + Send + use<>, ApiError> {
        // `events` resumes a watch that has ended, also one that a logout has ended.
        self.check_session().await?;
        let answers = self.control.watch_for(&self.who, &question).await?;
        Ok(answers.take_until(self.session_end()))
    }

    /// Events behind `after` (`None`: from now on) up to the log index `until`. They go on without
    /// a gap when the manager that told them is lost: Docker's clients do not resume.
    ///
    /// # Errors
    /// As for [`watch`](Self::watch).
    pub async fn events(
        &self,
        after: Option<Revision>,
        until: Option<u64>,
    ) -> Result<impl Stream<Item = Result<Reply, ApiError>> + Send + use<>, ApiError> {
        let first = self.watch(Question::Watch { after, until, stack: None }).await?.boxed();
        Ok(stream::unfold(Some((self.clone(), first, after)), move |open| async move {
            let (caller, mut answers, after) = open?;
            let is_lost =
                |error: &ApiError| matches!(error.code, ErrorCode::Unavailable | ErrorCode::NotLeader);
            // A leader that is shut down ends its streams without an error.
            let answer = match answers.next().await.filter(|answer| !answer.as_ref().is_err_and(is_lost)) {
                Some(answer) => answer,
                None => match caller.watch(Question::Watch { after, until, stack: None }).await {
                    Ok(again) => {
                        answers = again.boxed();
                        answers.next().await?
                    }
                    Err(error) => Err(error),
                },
            };
            let after = match &answer {
                Ok(Reply { response: Answer::Events(events), index, .. }) => {
                    let begun = Revision { index: *index, ordinal: u32::MAX };
                    events.last().map(|last| last.revision).or(after).or(Some(begun))
                }
                Ok(Reply { response: Answer::Resync { at }, .. }) => Some(*at),
                _ => return Some((answer, None)),
            };
            Some((answer, Some((caller, answers, after))))
        }))
    }

    /// Lines of a service or task, each frame with its source's place in the list.
    ///
    /// # Errors
    /// The cluster's refusal.
    pub async fn logs(
        &self,
        of: String,
        options: LogOptions,
    ) -> Result<(Vec<LogSource>, impl Stream<Item = (usize, LogFrame)> + Send + use<>), ApiError> {
        self.read_from_nodes(Question::Logs { of, options }).await
    }

    /// The same for any request that nodes answer: logs, or what containers use.
    ///
    /// # Errors
    /// The cluster's refusal.
    pub async fn read_from_nodes(
        &self,
        question: Question,
    ) -> Result<(Vec<LogSource>, impl Stream<Item = (usize, LogFrame)> + Send + use<>), ApiError> {
        let (sources, frames) = self.control.logs_for(&self.who, &question).await?;
        Ok((sources, frames.take_until(self.session_end())))
    }

    /// Prepares work in a task or on a volume; returns its input and its output. The work begins with
    /// [`Frame::Ready`], and ends when either is dropped.
    ///
    /// # Errors
    /// The cluster's refusal.
    pub async fn exec(
        &self,
        of: String,
        exec: Exec,
    ) -> Result<(mpsc::Sender<Frame>, BoxStream<'static, Frame>), ApiError> {
        let (input, unsent) = mpsc::channel(1);
        let output =
            self.control.exec_for(&self.who, &Question::Exec { of, exec: Box::new(exec) }, unsent).await?;
        Ok((input, output.take_until(self.session_end()).boxed()))
    }

    /// Whether the request may come again, under an `Idempotency-Key`.
    pub fn has_key(&self) -> bool {
        self.who.request_id.is_some()
    }

    /// Under one key, a request with another body is another request.
    pub fn tell_apart(&mut self, body: &[u8]) {
        self.who.request_id = self.who.request_id.map(|id| number(&id.to_le_bytes(), body));
    }

    /// The whole of a request's body.
    ///
    /// # Errors
    /// It is larger than any declaration, or does not arrive in time.
    pub async fn read(&self, body: Body) -> Result<Bytes, Refusal> {
        let limit = if self.who.peer.identity() == Identity::Anonymous { SMALL_CALL } else { MAX_CALL };
        let refused = |message| ApiError::new(ErrorCode::Invalid, message);
        let read = timeout(BODY_PATIENCE, read(body, limit)).await;
        let read = read.map_err(|_elapsed| refused(message!(BodyTimeout)))?;
        let read = read.map_err(|error| refused(message!(BodyUnreadable { error })))?;
        read.ok_or_else(|| Refusal {
            status: StatusCode::PAYLOAD_TOO_LARGE,
            error: refused(message!(BodyTooLarge { limit })),
        })
    }
}

/// `None`: it is larger. The rest of it is read and dropped, since clients over HTTP/2 hear no answer before they have sent
/// everything; whoever sends far too much hears none.
async fn read(mut body: Body, limit: usize) -> Result<Option<Bytes>, axum::Error> {
    let mut kept = Vec::new();
    let mut length = 0;
    while let Some(frame) = body.frame().await {
        let Ok(data) = frame?.into_data() else { continue };
        length += data.len();
        if length <= limit {
            kept.extend_from_slice(&data);
        } else if length > limit * MAX_EXCESS {
            break;
        }
    }
    Ok((length <= limit).then(|| kept.into()))
}

/// A refusal as problem details.
#[derive(Debug)]
pub struct Refusal {
    pub status: StatusCode,
    pub error: ApiError,
}

impl From<ApiError> for Refusal {
    fn from(error: ApiError) -> Self {
        let status = match error.code {
            ErrorCode::Invalid => StatusCode::BAD_REQUEST,
            ErrorCode::NotFound => StatusCode::NOT_FOUND,
            ErrorCode::AlreadyExists | ErrorCode::Conflict => StatusCode::CONFLICT,
            ErrorCode::Denied => StatusCode::FORBIDDEN,
            ErrorCode::Unauthenticated => StatusCode::UNAUTHORIZED,
            ErrorCode::Frozen => StatusCode::LOCKED,
            ErrorCode::Deadline => StatusCode::GATEWAY_TIMEOUT,
            ErrorCode::Unavailable | ErrorCode::NotLeader => StatusCode::SERVICE_UNAVAILABLE,
            ErrorCode::Exhausted => StatusCode::TOO_MANY_REQUESTS,
            ErrorCode::Internal => StatusCode::INTERNAL_SERVER_ERROR,
        };
        Self { status, error }
    }
}

impl From<Vec<Problem>> for Refusal {
    fn from(problems: Vec<Problem>) -> Self {
        ApiError::from(problems).into()
    }
}

/// The page of the manual that has an entry for each reason.
const REASONS: &str = "/docs/reasons.md";

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        let Self { status, error } = self;
        let reason =
            error.message.reason().map(Reason::name).filter(|name| !name.is_empty()).unwrap_or("Unknown");
        let mut details = json!({
        "type": format!("{REASONS}#{}", reason.to_ascii_lowercase()),
        "title": status.canonical_reason(),
        "status": status.as_u16(),
        "detail": error.message.as_str(),
        "code": error.code,
        "reason": reason,
        "metadata": {},
        "problems": error.problems,
        });
        let fields = json!(error.message).as_object().cloned().unwrap_or_default();
        fields
            .into_iter()
            .filter(|(name, _)| name != "message")
            .for_each(|(name, value)| details[name] = value);
        let mut response = (status, Json(details)).into_response();
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/problem+json"));
        if status == StatusCode::SERVICE_UNAVAILABLE {
            headers.insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
        }
        response
    }
}

/// A way back (`to`: to which release, or the one before) must not lead past a migration unasked.
///
/// # Errors
/// It would; the message ends with `instead`, which says how to ask for it.
pub fn passes_no_migration(
    service: &Service,
    to: Option<TemplateVersion>,
    instead: &str,
) -> Result<(), ApiError> {
    let Some(TemplateVersion(number)) = service.migrations_that_stay(to).pop() else { return Ok(()) };
    let message = format!(
        "release {number} came with a migration, which is not undone. Nothing was changed; if the older release \
         works with the database as it is now, {instead}"
    );
    Err(ApiError::malformed(message))
}
