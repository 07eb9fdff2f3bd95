//! One manager with its log in real files, and nodes without engines, each with services that run.
//!
//! Time stands still and everything random has a seed: whatever happens follows from what the manager is told.

use std::{
    collections::{BTreeMap, VecDeque},
    path::Path,
    sync::Arc,
    time::Duration,
};

use manager_core::{Action, Bootstrap, Config, Event, Knobs, Manager};
use model::{
    access::identity::{Identity, JoinRole},
    cluster::{Authority, ClusterSettings},
    command::Answer,
    id::{ClusterId, MemberId, RequestId, TaskId, TokenId},
    node::{
        Facts, NodeSpec,
        session::{AgentMessage, AssignmentSet, ManagerMessage, PROTOCOL, TaskReport, set_hash},
    },
    request::{Consistency, JoinRequest, Request, Response},
    service::{
        ImagePin, Mode, ServiceSpec,
        task::{Health, Observed, TaskState},
    },
    time::{Instant, Now, WallTime},
};
use store::Store;
use wal::FileDisk;

use crate::{disk::Writer, manager::entropy, setup::CSR, world::World};

/// Large enough that work which grows with the cluster stands out in every piece.
const NODES: u64 = 100;
const SERVICES: u32 = 300;
const REPLICAS: u32 = 3;
/// The log of a whole run fits, so that no piece begins a new segment.
const SEGMENT_BYTES: u64 = 16 << 20;
const SEED: u64 = 1;
const NOW: Now = Now { mono: Instant::from_millis(1_000), wall: WallTime(1_800_000_000_000_000) };
const DEADLINE: Duration = Duration::from_secs(10);

/// See the module's head.
pub(super) struct Site {
    manager: Manager,
    writer: Writer,
    /// What the manager will be told next.
    events: VecDeque<Event>,
    /// Requests so far; the newest one's handle.
    asked: u64,
    answered: u64,
    answer: Option<Response>,
    /// What nodes were told to run since [`Site::run_assigned`], by connection; a node's connection has its id.
    assigned: Vec<(u64, AssignmentSet)>,
}

impl Site {
    /// A cluster whose services all run.
    pub(super) fn found(directory: &Path) -> Self {
        let disk = FileDisk::open(directory).expect("the directory can be written");
        let (writer, recovered) =
            Writer::open(Arc::new(disk), SEGMENT_BYTES, SEED, true).expect("the directory is empty");
        let authority =
            Authority { certificate: "certificate".into(), key: "key".into(), ..Authority::default() };
        let config = Config {
            member: MemberId(1),
            cluster: ClusterId(1),
            name: "m".to_owned(),
            address: "m:7420".to_owned(),
            version: crate::versions::USUAL.to_owned(),
            rng_seed: SEED,
            seeds: Vec::new(),
            bootstrap: Some(Bootstrap { authority, settings: ClusterSettings::default() }),
            keyring: seal::Keyring::default(),
            entropy: entropy(SEED),
            // Which piece meets the turn to compare states would be chance.
            knobs: Knobs { hash_every: 0, ..Knobs::default() },
        };
        let manager = Manager::new(config, recovered, NOW).expect("an empty log can be used");
        let mut site = Self {
            manager,
            writer,
            events: VecDeque::new(),
            asked: 0,
            answered: 0,
            answer: None,
            assigned: Vec::new(),
        };
        site.drain();
        site.settle();
        site.join_nodes();
        site.create_services();
        site.writer.tend().expect("the disk works");
        site
    }

    pub(super) fn manager(&self) -> &Manager {
        &self.manager
    }

    /// A request of an operator, to be fed.
    pub(super) fn request(&mut self, request: Request) -> Event {
        self.request_of(World::operator(), request)
    }

    fn request_of(&mut self, identity: Identity, request: Request) -> Event {
        self.asked += 1;
        Event::Request {
            handle: self.asked,
            identity,
            request_id: Some(RequestId(self.asked)),
            consistency: Consistency::Linearizable,
            deadline: Some(DEADLINE),
            request,
            origin: Default::default(),
        }
    }

    /// Tells the manager something. What it wants done is begun.
    pub(super) fn feed(&mut self, event: Event) {
        self.manager.handle_event(event, NOW);
        self.drain();
    }

    /// Goes on until nothing is left to be done.
    pub(super) fn settle(&mut self) {
        loop {
            let event = match self.events.pop_front() {
                Some(event) => event,
                None if self.writer.is_writing() => {
                    let sequence = self.writer.write().expect("the disk works");
                    self.writer.begin();
                    Event::Persisted { sequence }
                }
                None => return,
            };
            self.feed(event);
        }
    }

    pub(super) fn unanswered(&self) -> u64 {
        self.asked - self.answered
    }

    /// Replicas that nodes were told to run lately.
    pub(super) fn assigned(&self) -> usize {
        self.assigned.iter().map(|(_, set)| set.upsert.len()).sum()
    }

    /// The state in the newest snapshot.
    pub(super) fn read_snapshot(&self) -> Store {
        let snapshot = self.writer.read_snapshot().expect("the disk works").expect("there is one");
        manager_core::decode_state(&snapshot.bytes).expect("it was written by this program")
    }

    fn drain(&mut self) {
        while let Some(action) = self.manager.poll_action() {
            self.carry_out(action);
        }
    }

    fn carry_out(&mut self, action: Action) {
        let next = match action {
            Action::Persist(step) => {
                self.writer.push(step);
                return;
            }
            Action::Compact { index } => return self.writer.compact(index),
            Action::Reply { result, .. } => {
                self.answered += 1;
                self.answer = Some(result.expect("nothing is refused").response);
                return;
            }
            Action::SendAgent { connection, message: ManagerMessage::Assign(set) } => {
                return self.assigned.push((connection, set));
            }
            Action::Halt { reason } | Action::Retire { reason } => panic!("the manager ends: {reason}"),
            Action::SendAgent { connection, message: ManagerMessage::Routes(change) } if !change.more => {
                Event::AgentMessage { connection, message: AgentMessage::Routed(change.version) }
            }
            Action::SendAgent { connection, message: ManagerMessage::ResolveImage { image, .. } } => {
                let outcome = Ok(ImagePin::LocalId(format!("sha256:{:064x}", 7)));
                Event::AgentMessage { connection, message: AgentMessage::ImageResolved { image, outcome } }
            }
            Action::EncodeSnapshot { index, state, .. } => {
                Event::SnapshotEncoded { index, bytes: manager_core::encode_state(&state) }
            }
            Action::Sign { job, identity, .. } => {
                Event::Signed { job, certificate: Ok(format!("certificate of {identity}")) }
            }
            Action::KeepKeys { sequence, .. } => Event::KeysKept { sequence },
            Action::TryDisk => Event::DiskTried,
            // There are no other managers, registries and logins, and nobody asks for a backup or a list.
            Action::Backup(_)
            | Action::List(_)
            | Action::SendAgent { .. }
            | Action::CloseAgent { .. }
            | Action::SendPeer { .. }
            | Action::Peers(_)
            | Action::AskRegistry { .. }
            | Action::Connect { .. }
            | Action::AttendData { .. }
            | Action::EndData { .. }
            | Action::OrderCertificate { .. }
            | Action::AskRenewal { .. }
            | Action::ChallengesServed { .. }
            | Action::AskLogin { .. }
            | Action::Authority { .. }
            | Action::Revoked(_)
            | Action::Leader { .. }
            | Action::Notice(_) => return,
        };
        self.events.push_back(next);
    }

    fn ask(&mut self, identity: Identity, request: Request) -> Response {
        let event = self.request_of(identity, request);
        self.feed(event);
        self.settle();
        self.answer.take().expect("every request is answered")
    }

    fn join_nodes(&mut self) {
        let request = Request::CreateToken {
            role: JoinRole::Agent,
            ttl: Duration::from_secs(86_400),
            uses: u32::try_from(NODES).expect("few nodes"),
            node_spec: NodeSpec::default(),
        };
        let Response::Changed { answer: Answer::Token { id, .. }, .. } = self.ask(World::operator(), request)
        else {
            panic!("a token is answered with a token");
        };
        for number in 0..NODES {
            self.join_node(id, number);
        }
    }

    fn join_node(&mut self, token: TokenId, number: u64) {
        let facts = Facts {
            hostname: format!("n{number}"),
            cpu_millis: 64_000,
            memory: 256 << 30,
            engine_ok: true,
            files: true,
            signatures: true,
            standby: true,
            ..Facts::default()
        };
        let join = JoinRequest {
            role: JoinRole::Agent,
            token,
            secret: Vec::new(),
            csr: CSR.to_owned(),
            facts: facts.clone(),
            address: String::new(),
            listens: false,
            key: None,
        };
        let Response::Joined { node: Some(node), .. } =
            self.ask(Identity::Joiner(token), Request::Join(Box::new(join)))
        else {
            panic!("an agent's join is answered with its node");
        };
        let hello = AgentMessage::Hello {
            protocol: PROTOCOL,
            facts,
            fence: None,
            hash: set_hash([]),
            incarnation: None,
            reports: Vec::new(),
            run: 1,
            writers: Vec::new(),
            checkpoint: Default::default(),
            running: Vec::new(),
        };
        self.events.push_back(Event::AgentOpened { connection: node.0, identity: Identity::Node(node) });
        self.events.push_back(Event::AgentMessage { connection: node.0, message: hello });
        self.settle();
    }

    fn create_services(&mut self) {
        for number in 0..SERVICES {
            let create = Request::CreateService(spec(&format!("s{number}"), REPLICAS).into());
            let event = self.request(create);
            self.feed(event);
        }
        self.settle();
        self.run_assigned();
        let tasks = self.manager.store().task_count();
        assert!(self.all_run() && tasks == (SERVICES * REPLICAS) as usize, "every replica runs");
    }

    pub(super) fn all_run(&self) -> bool {
        self.manager.store().tasks().all(|task| task.observed.state == TaskState::Running)
    }

    /// The nodes run what they were told to.
    pub(super) fn run_assigned(&mut self) {
        let mut reports: BTreeMap<u64, Vec<TaskReport>> = BTreeMap::new();
        for (connection, set) in std::mem::take(&mut self.assigned) {
            let running = |task: TaskId| TaskReport { task, observed: running(task, 1) };
            let tasks = set.upsert.iter().map(|assignment| running(assignment.task));
            reports.entry(connection).or_default().extend(tasks);
        }
        for (connection, reports) in reports {
            self.feed(Event::AgentMessage { connection, message: AgentMessage::Report(reports) });
        }
        self.settle();
    }
}

/// A service that reserves what it needs, with an image that nobody has to be asked about.
pub(super) fn spec(name: &str, replicas: u32) -> ServiceSpec {
    let mut spec =
        ServiceSpec { name: name.to_owned(), mode: Mode::Replicated(replicas), ..ServiceSpec::default() };
    let container = &mut spec.template.container;
    container.image = format!("registry.example/{name}@sha256:{:064x}", 7);
    container.env = [("JAVA_OPTS", "-Xmx512m"), ("DB_HOST", "mariadb")]
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .into();
    container.resources.cpu_reserve_millis = 100;
    container.resources.memory_reserve = 512 << 20;
    spec
}

/// What an agent says of a container that runs.
pub(super) fn running(task: TaskId, attempt: u32) -> Observed {
    Observed {
        state: TaskState::Running,
        health: Health::Healthy,
        attempt,
        container: format!("{:064x}", task.0 ^ u64::from(attempt)),
        image: format!("sha256:{:064x}", 7).into(),
        ..Observed::default()
    }
}
