//! The one loop around the core: waits for an input or the core's own deadline, feeds it, carries out what it says.
//!
//! It has a thread of its own, so that no socket's work delays a heartbeat. It decides nothing about services, tasks or
//! nodes; it only knows where an action goes.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

use arc_swap::ArcSwap;
use bytes::Bytes;
use manager_core::{Action, Event, Manager, Notice, SnapshotBlob, encode_state};
use model::{
    access::{binding::ExchangeRequest, identity::Identity},
    audit::About,
    cluster::sealed::Clear,
    command::Answer,
    id::MemberId,
    message,
    node::session::ManagerMessage,
    request::{ApiError, ErrorCode, ExecEnd, ReenrolRequest, Reply, Request, Response, Successor},
};
use pki::{ClusterCa, DeployToken, Subject};
use tokio::{
    net::lookup_host,
    sync::{Mutex, mpsc, watch},
    time::timeout,
};
use tokio_util::task::AbortOnDropHandle;

use crate::{
    acme::{Orders, renewal},
    backup,
    cmd::reach,
    edge,
    grpc::control::exec::attend,
    inputs::{Class, Input, Inputs, Queues, ReplySink},
    issuers,
    keyring::KeyFile,
    login,
    peers::Peers,
    registry,
    shared::{AuthorityNews, Shared, Standing, now},
    storage::{Storage, Written},
    streams::Execs,
};

/// Certificates of managers and nodes live so long; they are renewed at half of it.
pub const CERTIFICATE_LIFE: Duration = Duration::from_secs(30 * 24 * 3600);
/// Whoever does not take a connection within this time cannot be reached.
const CONNECT: Duration = Duration::from_secs(2);
/// A certificate for one call that is handed to the leader.
const CALL_LIFE: Duration = Duration::from_secs(600);

/// Serial numbers of certificates that managers sign for themselves, drawn: far above those that the log counts, and above those of
/// `init` and `recover`.
const OWN_SERIALS: u64 = (1 << 62) + (1 << 61);

/// Cuts the connections of these identities.
pub type Cutter = Box<dyn Fn(&[Identity]) + Send>;

/// The loop with what it needs to carry out actions.
pub struct CoreLoop {
    manager: Manager,
    /// Dropped before `storage`, which joins a thread that may be waiting for room in a queue.
    inputs: Queues,
    storage: Storage,
    peers: Peers,
    own: mpsc::Sender<Input>,
    standing: watch::Sender<Standing>,
    revoked: Arc<ArcSwap<BTreeSet<Identity>>>,
    authority_news: watch::Sender<Option<AuthorityNews>>,
    cut: Cutter,
    replies: HashMap<u64, ReplySink>,
    agents: HashMap<u64, mpsc::Sender<Box<ManagerMessage>>>,
    /// Its key is opened once and stays in memory.
    authority: Option<Arc<ClusterCa>>,
    sockets: tokio::runtime::Handle,
    key_file: Arc<KeyFile>,
    issuer_keys: issuers::Keys,
    execs: Execs,
    /// Work on volumes whose client this manager is, by volume.
    attended: HashMap<String, AbortOnDropHandle<()>>,
    orders: Orders,
    /// Held while the answer to a [`Listing`](manager_core::Listing) is made.
    listing: HashMap<Class, Arc<Mutex<()>>>,
    origin: std::time::Instant,
    stopping: Option<std::time::Instant>,
}

/// How the loop ended.
#[derive(Debug, PartialEq, Eq)]
pub enum Ended {
    /// As asked.
    Stopped,
    /// It must not go on.
    Halted(String),
    /// It was removed: it has no place to come back to.
    Retired(String),
}

/// A planned stop waits so long for another manager to take the lead.
const HAND_OVER: Duration = Duration::from_secs(1);
/// The handle of the loop's own request to hand the lead over; clients' handles count from 1.
const HAND_OVER_HANDLE: u64 = 0;

/// What a loop is made of.
pub struct Parts {
    /// The core.
    pub manager: Manager,
    /// The log's thread.
    pub storage: Storage,
    /// The other members.
    pub peers: Peers,
    /// Where inputs come in, and where the loop takes them.
    pub inputs: (Inputs, Queues),
    /// Cuts the connections of these identities.
    pub cut: Cutter,
    /// Where work with sockets runs.
    pub sockets: tokio::runtime::Handle,
    /// Where the data keys are kept.
    pub key_file: Arc<KeyFile>,
    /// Where agents' streams of commands arrive.
    pub execs: Execs,
    /// The origin of the core's monotonic clock.
    pub origin: std::time::Instant,
}

impl CoreLoop {
    /// Puts the loop together.
    pub fn new(parts: Parts) -> (Self, Shared) {
        let (standing, watch) = watch::channel(Standing::default());
        let revoked = Arc::new(ArcSwap::from_pointee(BTreeSet::new()));
        let (authority_news, heard) = watch::channel(None);
        let shared = Shared { standing: watch, revoked: revoked.clone(), authority: heard };
        let core_loop = Self {
            manager: parts.manager,
            inputs: parts.inputs.1,
            storage: parts.storage,
            peers: parts.peers,
            own: parts.inputs.0.of(Class::Raft).clone(),
            standing,
            revoked,
            authority_news,
            cut: parts.cut,
            replies: HashMap::new(),
            agents: HashMap::new(),
            authority: None,
            sockets: parts.sockets,
            key_file: parts.key_file,
            issuer_keys: issuers::Keys::default(),
            execs: parts.execs,
            attended: HashMap::new(),
            orders: Orders::default(),
            listing: HashMap::new(),
            origin: parts.origin,
            stopping: None,
        };
        (core_loop, shared)
    }

    /// Runs until asked to stop, or until the core or the log says that it must not go on.
    pub async fn run(mut self) -> Ended {
        loop {
            if let Some(ended) = self.carry_out().await {
                return ended;
            }
            let hangs = self.manager.disk_hangs();
            self.standing.send_if_modified(|s| std::mem::replace(&mut s.disk_hangs, hangs) != hangs);
            let full = self.manager.disk_is_full();
            self.standing.send_if_modified(|s| std::mem::replace(&mut s.disk_is_full, full) != full);
            if self.stopping.is_some_and(|since| !self.leads() || since.elapsed() > HAND_OVER) {
                return Ended::Stopped;
            }
            let deadline = self.manager.poll_timeout().map(|at| self.origin + Duration::from_nanos(at.0));
            tokio::select! {
                biased;
                () = sleep_until(deadline) => {
                    let now = now(self.origin);
                    self.manager.handle_timeout(now);
                }
                input = self.inputs.next() => {
                    let Some(input) = input else { return Ended::Stopped };
                    if let Some(ended) = self.take(input) {
                        return ended;
                    }
                    for input in self.inputs.turn() {
                        if let Some(ended) = self.take(input) {
                            return ended;
                        }
                    }
                }
            }
        }
    }

    fn leads(&self) -> bool {
        self.standing.borrow().is_leader && !self.standing.borrow().addresses.is_empty()
    }

    fn take(&mut self, input: Input) -> Option<Ended> {
        let event = match input {
            Input::Core(event) => event,
            Input::Written(Written::Persisted(sequence)) => Event::Persisted { sequence },
            Input::Written(Written::Tried) => Event::DiskTried,
            Input::Written(Written::Space(space)) => Event::Space(space),
            Input::Written(Written::Failed(reason)) => return Some(Ended::Halted(reason)),
            Input::AgentOpened { connection, identity, sink } => {
                self.agents.insert(connection, sink);
                Event::AgentOpened { connection, identity }
            }
            Input::Request { event, sink, token, unshown } => {
                self.request(event, sink, token.as_deref(), unshown)?
            }
            Input::OwnCertificate { member, identity, aliases, csr, answer } => {
                // Whoever asked may have gone.
                let _ = answer.send(self.own_certificate(member, identity, &aliases, &csr));
                return None;
            }
            Input::LocalSnapshot { answer } => {
                let _ = answer.send(self.manager.local_snapshot());
                return None;
            }
            Input::RunsOneVersion { answer } => {
                let _ = answer.send(self.manager.runs_one_version());
                return None;
            }
            Input::OpenSecret { name, answer } => {
                let _ = answer.send(self.manager.secret(&name));
                return None;
            }
            Input::Stop => {
                self.stopping = Some(std::time::Instant::now());
                if !self.leads() {
                    return None;
                }
                hand_over()
            }
        };
        match &event {
            Event::AgentClosed { connection } => drop(self.agents.remove(connection)),
            // The core answers it no more.
            Event::Cancel { handle } => drop(self.replies.remove(handle)),
            _ => {}
        }
        self.manager.handle_event(event, now(self.origin));
        None
    }

    /// Registers a request, or its refusal; `None`: what it proves is looked at first.
    fn request(
        &mut self,
        event: Event,
        sink: ReplySink,
        token: Option<&DeployToken>,
        unshown: Option<MemberId>,
    ) -> Option<Event> {
        let Event::Request { handle, identity, request_id, consistency, deadline, request, origin } = event
        else {
            return Some(event);
        };
        let about = model::audit::about::about(&request);
        if let Some(member) = unshown {
            let message = message!(ForwardedIdentityUnproven { member, identity });
            let error = ApiError::new(ErrorCode::Denied, message);
            self.replies.insert(handle, sink);
            let identity = Identity::Manager(member);
            return Some(Event::Refused { handle, identity, request_id, origin, about, error });
        }
        let verified = match request {
            Request::Join(join) => {
                self.verify(identity.clone(), *join).map(|(i, join)| (i, Request::Join(join.into())))
            }
            Request::Exchange(exchange) if self.standing.borrow().is_leader => {
                self.replies.insert(handle, sink);
                self.judge_job(*exchange, move |judged| match judged {
                    Ok(proven) => {
                        let request = Request::Exchange(Box::new(proven));
                        let request_id = request_id.map(|id| edge::bound_request_id(&identity, &request, id));
                        Event::Request {
                            handle,
                            identity,
                            request_id,
                            consistency,
                            deadline,
                            request,
                            origin,
                        }
                    }
                    Err(error) => Event::Refused { handle, identity, request_id, origin, about, error },
                });
                return None;
            }
            Request::Reenrol(reenrol) => self
                .verify_reenrol(identity.clone(), *reenrol)
                .map(|(identity, reenrol)| (identity, Request::Reenrol(reenrol.into()))),
            other => self
                .prove(identity.clone(), token)
                .and_then(|identity| Ok((identity, self.completed(other)?))),
        };
        self.replies.insert(handle, sink);
        match verified {
            Ok((identity, mut request)) => {
                let request_id = request_id.map(|id| edge::bound_request_id(&identity, &request, id));
                if let Request::NoteExec(end) = &request {
                    // As in the record of its start.
                    let id = end.request.map(|id| edge::bound_request_id(&end.who, &request, id));
                    request = Request::NoteExec(Box::new(ExecEnd { request: id, ..(**end).clone() }));
                }
                let asked =
                    Event::Request { handle, identity, request_id, consistency, deadline, request, origin };
                self.ask_back(asked, about)
            }
            Err(error) => Some(Event::Refused { handle, identity, request_id, origin, about, error }),
        }
    }

    /// Sees whether a manager that joins is reached where it says; `None`: the answer comes as an
    /// input.
    fn ask_back(&self, asked: Event, about: Option<About>) -> Option<Event> {
        // Only where its secret was verified: nobody else has this manager dial addresses.
        let Event::Request { identity: Identity::Joiner(_), request: Request::Join(join), .. } = &asked
        else {
            return Some(asked);
        };
        if !join.listens {
            return Some(asked);
        }
        let (address, fingerprint, own) = (join.address.clone(), join.fingerprint(), self.own.clone());
        self.sockets.spawn(async move {
            let event = match (reach::ask(&address, &fingerprint).await, asked) {
                (Err(why), Event::Request { handle, identity, request_id, origin, .. }) => {
                    let message = message!(JoinerUnreachable { address, detail: why });
                    let error = ApiError::new(ErrorCode::Invalid, message);
                    Event::Refused { handle, identity, request_id, origin, about, error }
                }
                (_, asked) => asked,
            };
            let _ = own.send(Input::Core(event)).await;
        });
        None
    }

    /// Has a job's ID token verified, for which its issuer may have to be asked; what becomes of it comes
    /// as an input.
    fn judge_job(
        &self,
        exchange: ExchangeRequest,
        event: impl FnOnce(Result<ExchangeRequest, ApiError>) -> Event + Send + 'static,
    ) {
        let (own, keys) = (self.own.clone(), self.issuer_keys.clone());
        let (issuers, at) = (self.manager.store().issuers().to_vec(), self.manager.cluster_time());
        self.sockets.spawn(async move {
            let judged = issuers::judge(exchange, &issuers, &keys, at).await;
            let _ = own.send(Input::Core(event(judged))).await;
        });
    }

    /// Checks a joiner's secret where this manager leads; elsewhere the core refers to the leader.
    fn verify(
        &mut self,
        identity: Identity,
        join: model::request::JoinRequest,
    ) -> Result<(Identity, model::request::JoinRequest), ApiError> {
        if !self.standing.borrow().is_leader {
            return Ok((identity, join));
        }
        let authority = self.authority()?;
        edge::verify_join(&authority, join)
    }

    /// Checks a returning node's proof where this manager leads; elsewhere the core refers to the leader. Whatever the caller proved
    /// otherwise does not count here.
    fn verify_reenrol(
        &mut self,
        identity: Identity,
        reenrol: ReenrolRequest,
    ) -> Result<(Identity, ReenrolRequest), ApiError> {
        if !self.standing.borrow().is_leader {
            return Ok((Identity::Anonymous, reenrol));
        }
        if !matches!(identity, Identity::Anonymous | Identity::Node(_)) {
            let message = message!(ReenrolNotNode { identity });
            return Err(ApiError::new(ErrorCode::Denied, message));
        }
        edge::verify_reenrol(&self.manager, reenrol)
    }

    /// Puts in what only the shell knows.
    fn completed(&mut self, request: Request) -> Result<Request, ApiError> {
        // Also where this manager does not lead yet: it may when the core looks, and a node whose key nobody noted cannot come back after
        // its authority was replaced.
        if let Request::RenewCertificate { csr, .. } = request {
            let key = edge::key_of(&csr);
            return Ok(Request::RenewCertificate { csr, key });
        }
        if !self.standing.borrow().is_leader {
            return Ok(request);
        }
        Ok(match request {
            Request::RotateAuthority { current, .. } => {
                let successor = Some(Box::new(self.successor()?));
                Request::RotateAuthority { current, successor }
            }
            other => other,
        })
    }

    /// The authority that takes the present one's place if the request is admitted.
    fn successor(&mut self) -> Result<Successor, ApiError> {
        let made = self.authority()?.successor(now(self.origin).wall);
        let (next, bridge) = made.map_err(|error| ApiError::internal(error.to_string()))?;
        let (certificate, key) = (next.certificate_pem().to_owned(), Clear::new(next.key_pem()));
        Ok(Successor { certificate, bridge, key })
    }

    /// Verifies a deploy token where this manager leads; elsewhere the core refers to the leader.
    fn prove(&mut self, identity: Identity, token: Option<&DeployToken>) -> Result<Identity, ApiError> {
        if !matches!(identity, Identity::Bearer(_)) || !self.standing.borrow().is_leader {
            return Ok(identity);
        }
        let authority = self.authority()?;
        edge::verify_bearer(&authority, &self.manager, token)
    }

    /// Every manager holds the authority, and signs for itself when all certificates of the managers may have run out. One that was removed
    /// gains nothing: the others refuse its id.
    fn own_certificate(
        &mut self,
        member: MemberId,
        identity: Identity,
        aliases: &[String],
        csr: &str,
    ) -> Result<String, ApiError> {
        let store = self.manager.store();
        if store.cluster().is_none() || store.is_revoked(&Identity::Manager(member)) {
            let message = message!(ManagerUnknownOnDisk { member });
            return Err(ApiError::new(ErrorCode::Denied, message));
        }
        let authority = self.authority()?;
        let internal = |error: &dyn std::fmt::Display| ApiError::internal(error.to_string());
        let serial = OWN_SERIALS + (crate::entropy::number().map_err(|error| internal(&error))? >> 4);
        let name = model::access::identity::CertName { cluster: authority.cluster(), identity };
        let wall = now(self.origin).wall;
        let life = match &name.identity {
            Identity::Manager(_) => CERTIFICATE_LIFE,
            _ => CALL_LIFE,
        };
        let address = self.address_of(&name.identity);
        let subject = Subject { name: &name, address: address.as_deref(), aliases };
        let issued = authority.issue(csr.as_bytes(), subject, life, wall, serial);
        issued.map_err(|error| internal(&error))
    }

    /// Where a manager is reached; nobody else has an address in a certificate.
    fn address_of(&self, identity: &Identity) -> Option<String> {
        let Identity::Manager(member) = identity else { return None };
        self.manager.store().member(*member).map(|member| member.address.clone())
    }

    fn authority(&mut self) -> Result<Arc<ClusterCa>, ApiError> {
        let cluster = self.manager.store().cluster();
        let cluster =
            cluster.ok_or_else(|| ApiError::new(ErrorCode::Unavailable, message!(NotFoundedYet)))?;
        let certificate = &cluster.authority.certificate;
        if let Some(known) = self.authority.as_ref().filter(|known| known.certificate_pem() == certificate) {
            return Ok(known.clone());
        }
        let broken = |why: String| ApiError::internal(format!("the authority: {why}"));
        let key = self.manager.authority_key()?;
        let key = std::str::from_utf8(key.reveal()).map_err(|error| broken(error.to_string()))?;
        let read = ClusterCa::from_pem(certificate, key);
        let read = read.map_err(|error| broken(error.to_string()))?;
        Ok(self.authority.insert(Arc::new(read)).clone())
    }

    async fn carry_out(&mut self) -> Option<Ended> {
        while let Some(action) = self.manager.poll_action() {
            match action {
                Action::Persist(persist) => self.storage.persist(persist),
                Action::TryDisk => self.storage.try_disk(),
                Action::Compact { index } => self.storage.compact(index),
                Action::EncodeSnapshot { index, term, conf, state } => {
                    let prepare = self.storage.snapshot_preparer();
                    self.in_background(move || {
                        let blob = SnapshotBlob { index, term, conf, bytes: encode_state(&state) };
                        prepare(&blob);
                        Event::SnapshotEncoded { index, bytes: blob.bytes }
                    });
                }
                Action::SendPeer { to, bytes } => self.send_peer(to, bytes),
                Action::Peers(peers) => self.set_peers(peers),
                Action::Reply { handle, result, more } => self.reply(handle, result, more),
                Action::SendAgent { connection, message } => self.send_agent(connection, message),
                Action::CloseAgent { connection, reason } => {
                    tracing::debug!(connection, reason, "closing an agent's session");
                    self.agents.remove(&connection);
                }
                Action::Sign { job, csr, identity, serial, life } => {
                    self.sign(job, csr, identity, serial, life.unwrap_or(CERTIFICATE_LIFE));
                }
                Action::AskRegistry { job, question } => self.ask_registry(job, *question),
                Action::AskLogin { job, question } => self.ask_login(job, *question),
                Action::Connect { address } => self.connect(address),
                Action::Backup(backup) => self.back_up(*backup),
                Action::List(listing) => self.list(listing),
                Action::AttendData { streams, end } => {
                    let volume = end.task.clone();
                    let task = self.sockets.spawn(attend(self.execs.clone(), streams, end));
                    self.attended.retain(|_, task| !task.is_finished());
                    self.attended.insert(volume, AbortOnDropHandle::new(task));
                }
                Action::EndData { volume } => drop(self.attended.remove(&volume)),
                Action::OrderCertificate { job, order } => {
                    self.orders.begin(&self.sockets, job, *order, self.own.clone());
                }
                Action::AskRenewal { job, authority, certificate } => {
                    self.sockets.spawn(renewal::report(job, *authority, certificate, self.own.clone()));
                }
                Action::ChallengesServed { job } => self.orders.go_on(job),
                Action::KeepKeys { sequence, keyring } => self.keep_keys(sequence, keyring),
                Action::Revoked(identities) => {
                    (self.cut)(&identities);
                    self.revoked
                        .rcu(|known| known.iter().chain(&identities).cloned().collect::<BTreeSet<_>>());
                }
                Action::Authority { bundle, renew } => {
                    self.authority_news.send_replace(Some(AuthorityNews { bundle, renew }));
                }
                Action::Leader { is_leader, term, leader } => {
                    tracing::info!(is_leader, term, leader = ?leader, "leadership");
                    if !is_leader {
                        // The next leader begins it anew.
                        self.attended.clear();
                    }
                    self.standing.send_modify(|s| {
                        (s.is_leader, s.term, s.leader) = (is_leader, term, leader);
                        let since = || s.leaderless.unwrap_or_else(std::time::Instant::now);
                        s.leaderless = leader.is_none().then(since);
                    });
                }
                Action::Notice(Notice { warning: true, text }) => tracing::warn!("{text}"),
                Action::Notice(Notice { warning: false, text }) => tracing::info!("{text}"),
                Action::Halt { reason } => return Some(Ended::Halted(reason)),
                Action::Retire { reason } => return Some(Ended::Retired(reason)),
            }
        }
        None
    }

    fn send_peer(&mut self, to: MemberId, bytes: Bytes) {
        self.peers.send(to, bytes);
    }

    fn set_peers(&mut self, peers: Vec<(MemberId, String)>) {
        self.standing.send_modify(|s| s.addresses = peers.iter().cloned().collect());
        self.peers.set(peers);
    }

    fn reply(&mut self, handle: u64, result: Result<Reply, ApiError>, more: bool) {
        let result = self.compose(result);
        let Some(sink) = self.replies.get(&handle) else { return };
        // A client that does not read its watch loses it; it resumes from its last revision.
        let gone = sink.try_send(result).is_err();
        if gone && more {
            self.manager.handle_event(Event::Cancel { handle }, now(self.origin));
        }
        if gone || !more {
            self.replies.remove(&handle);
        }
    }

    /// Puts in what only the shell knows: the text of a new token.
    fn compose(&mut self, result: Result<Reply, ApiError>) -> Result<Reply, ApiError> {
        let Ok(Reply {
            response: Response::Changed { answer: Answer::Token { id, expires }, .. },
            index,
            stale,
        }) = result
        else {
            return result;
        };
        let authority = self.authority()?;
        let gone = || ApiError::new(ErrorCode::NotFound, message!(TokenEndedEarly));
        let role = self.manager.store().token(id).ok_or_else(gone)?.role;
        let text = authority.join_token(role, id).reveal();
        Ok(Reply { response: Response::Token { text, expires }, index, stale })
    }

    fn send_agent(&mut self, connection: u64, message: ManagerMessage) {
        let Some(sink) = self.agents.get(&connection) else { return };
        // Its containers run on, and only its own log would tell. It asks every few minutes.
        if let ManagerMessage::Refused { message, again: None } = &message {
            tracing::warn!(reason = message, "a node is refused");
        }
        if sink.try_send(Box::new(message)).is_err() {
            // It does not read, or it is gone: dropping the sink ends the stream, and the agent comes back afresh.
            self.agents.remove(&connection);
            self.manager.handle_event(Event::AgentClosed { connection }, now(self.origin));
        }
    }

    fn sign(&mut self, job: u64, csr: String, identity: Identity, serial: u64, life: Duration) {
        let authority = self.authority();
        let address = self.address_of(&identity);
        let wall = now(self.origin).wall;
        self.in_background(move || {
            let certificate = authority.map_err(|error| error.to_string()).and_then(|authority| {
                let name = model::access::identity::CertName { cluster: authority.cluster(), identity };
                let subject = Subject { name: &name, address: address.as_deref(), aliases: &[] };
                let issued = authority.issue(csr.as_bytes(), subject, life, wall, serial);
                issued.map_err(|e| e.to_string())
            });
            Event::Signed { job, certificate }
        });
    }

    fn ask_registry(&self, job: u64, question: manager_core::RegistryQuestion) {
        let own = self.own.clone();
        self.sockets.spawn(async move {
            let answer = registry::ask(question).await;
            let _ = own.send(Input::Core(Event::RegistryAnswered { job, answer })).await;
        });
    }

    /// Looks whether somebody listens there.
    fn connect(&self, address: String) {
        let own = self.own.clone();
        self.sockets.spawn(async move {
            let connecting = async {
                // By the resolver's own limits: its second server is asked after 5 s.
                let found: Vec<_> = lookup_host(&address).await.map_err(|error| error.to_string())?.collect();
                let connected = timeout(CONNECT, rpc::tls::connect_to_any(&found)).await;
                let connected = connected.map_err(|_| format!("no answer within {CONNECT:?}"))?;
                connected.map(drop).map_err(|error| error.to_string())
            };
            let outcome = connecting.await;
            let _ = own.send(Input::Core(Event::Connected { address, outcome })).await;
        });
    }

    fn ask_login(&self, job: u64, question: manager_core::LoginQuestion) {
        let (own, keys) = (self.own.clone(), self.issuer_keys.clone());
        self.sockets.spawn(async move {
            let answer = login::judge(question, keys).await;
            let _ = own.send(Input::Core(Event::LoginAnswered { job, answer })).await;
        });
    }

    /// One at a time for each class of callers: a flood of one class makes only that class wait.
    fn list(&mut self, listing: Box<manager_core::Listing>) {
        let Some(sink) = self.replies.remove(&listing.handle) else { return };
        let turn = self.listing.entry(Class::of(&listing.identity)).or_default().clone();
        self.sockets.spawn(async move {
            let Ok(_turn) = timeout(listing.patience, turn.lock()).await else {
                let late = message!(TooManyLargeLists);
                return drop(sink.try_send(Err(ApiError::new(ErrorCode::Deadline, late))));
            };
            if !sink.is_closed() {
                let _ = tokio::task::spawn_blocking(move || sink.try_send(listing.answer()).is_ok()).await;
            }
        });
    }

    /// The client reads what another thread writes.
    fn back_up(&mut self, backup: manager_core::Backup) {
        let Some(sink) = self.replies.remove(&backup.handle) else { return };
        let sockets = self.sockets.clone();
        tokio::task::spawn_blocking(move || backup::send(backup, sink, sockets));
    }

    /// A keyring that cannot be kept ends the process, as a log does that cannot be written.
    fn keep_keys(&self, sequence: u64, keyring: seal::Keyring) {
        let (own, file) = (self.own.clone(), self.key_file.clone());
        tokio::task::spawn_blocking(move || {
            let input = match file.keep(sequence, &keyring) {
                Ok(()) => Input::Core(Event::KeysKept { sequence }),
                Err(error) => {
                    Input::Written(Written::Failed(format!("the keyring cannot be kept: {error:#}")))
                }
            };
            let _ = own.blocking_send(input);
        });
    }

    /// Runs work that takes long on another thread; its event comes back as an input.
    fn in_background(&self, work: impl FnOnce() -> Event + Send + 'static) {
        let own = self.own.clone();
        tokio::task::spawn_blocking(move || {
            let _ = own.blocking_send(Input::Core(work()));
        });
    }
}

fn hand_over() -> Event {
    Event::Request {
        handle: HAND_OVER_HANDLE,
        identity: Identity::Operator { name: "shutdown".into(), role: model::access::identity::Role::Admin },
        request_id: None,
        consistency: model::request::Consistency::Stale,
        deadline: Some(HAND_OVER),
        request: Request::TransferLeader { to: None },
        origin: Default::default(),
    }
}

async fn sleep_until(deadline: Option<std::time::Instant>) {
    match deadline {
        Some(at) => tokio::time::sleep_until(at.into()).await,
        None => std::future::pending().await,
    }
}
