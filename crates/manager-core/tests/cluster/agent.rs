//! An agent without an engine: holds assignments, runs them at once, and remembers every start.

use std::collections::BTreeMap;

use model::{
    cluster::restore::{Checkpoint, RunningTask},
    id::{NetworkId, NodeId, ServiceId, TaskId},
    message,
    node::{
        Facts, Incarnation,
        session::{
            AgentMessage, Assignment, AssignmentSet, Fence, FetchWish, FileAnswer, ManagerMessage, PROTOCOL,
            RouteChange, TaskReport, set_hash,
        },
    },
    registry::{DefaultRegistry, Login},
    service::{
        ImagePin,
        task::{DesiredState, Observed, TaskState},
    },
    status::Message,
    traffic::route::{RouteVersion, ServiceRoute},
};

pub struct Agent {
    pub node: NodeId,
    /// Held on disk.
    pub fence: Option<Fence>,
    pub checkpoint: Checkpoint,
    pub held: BTreeMap<TaskId, Assignment>,
    pub states: BTreeMap<TaskId, TaskState>,
    /// Containers ever started.
    pub starts: BTreeMap<TaskId, u32>,
    /// The open session's fence, once welcome.
    pub session: Option<Fence>,
    pub refused: bool,
    pub whole_sets: u32,
    /// The parts so far of a set that is arriving.
    arriving: Option<AssignmentSet>,
    /// Answers what an image means.
    pub resolves: bool,
    /// Images that its engine has of no registry, by name, with their ids.
    pub images: BTreeMap<String, String>,
    /// Which of those each task began with.
    ran: BTreeMap<TaskId, String>,
    /// Its engine can ask registries what they have.
    pub reaches_registries: bool,
    /// The digit of the digest that its own tags have, which it tells when no registry answers.
    pub stale_digit: Option<&'static str>,
    /// What becomes of images that it is to fetch; `None`: it tries for ever.
    pub fetched: Option<Result<(), String>>,
    /// Of which digit the digests are that registries have for it.
    pub digit: &'static str,
    /// Times that it was asked so.
    pub asked: u32,
    /// What it was answered about files.
    pub files: Vec<(TaskId, FileAnswer)>,
    /// The certificates that it was given, by secret and version.
    pub certificates: Vec<(String, u64)>,
    /// The work on volumes that it was given.
    pub data_work: Vec<model::volume::DataWork>,
    /// Pulls that it got leave for.
    pub granted: Vec<TaskId>,
    /// With which logins.
    pub logins: Vec<Option<Login>>,
    /// From which nodes it was to get the images, as it was told.
    pub sources: Vec<Option<NodeId>>,
    /// Where other nodes dial it.
    pub mesh: Option<String>,
    beats: u64,
    /// What it says of its engine.
    pub engine_ok: bool,
    pub volumes: Vec<String>,
    /// The routes that it goes by.
    pub routes: BTreeMap<ServiceId, ServiceRoute>,
    pub routed: Option<RouteVersion>,
    /// Nodes that it has nothing to do with any more.
    pub removed: Vec<NodeId>,
    /// The nodes that it was told of.
    pub peers: Vec<NodeId>,
    /// The networks that it was told of.
    networks: Vec<NetworkId>,
    /// Those that it knew when it last started a container.
    pub started_with: Vec<NetworkId>,
    /// It answers to routes.
    pub routes_at_once: bool,
    /// Parts of a change of the routes that is arriving.
    routes_arriving: Vec<RouteChange>,
    /// What it was last told of the authority, and whether it is to have another certificate.
    pub authority: Option<(String, bool)>,
    pub protocol: u32,
    /// The version of its program.
    pub version: &'static str,
    /// Which process it is.
    pub run: u64,
}

impl Agent {
    pub fn new(node: NodeId) -> Self {
        Self {
            node,
            fence: None,
            checkpoint: Checkpoint::default(),
            held: BTreeMap::new(),
            states: BTreeMap::new(),
            starts: BTreeMap::new(),
            session: None,
            refused: false,
            whole_sets: 0,
            arriving: None,
            resolves: true,
            images: BTreeMap::new(),
            ran: BTreeMap::new(),
            reaches_registries: true,
            stale_digit: None,
            volumes: Vec::new(),
            fetched: Some(Ok(())),
            digit: "0",
            asked: 0,
            files: Vec::new(),
            certificates: Vec::new(),
            data_work: Vec::new(),
            granted: Vec::new(),
            logins: Vec::new(),
            sources: Vec::new(),
            mesh: None,
            beats: 0,
            engine_ok: true,
            routes: BTreeMap::new(),
            routed: None,
            removed: Vec::new(),
            peers: Vec::new(),
            networks: Vec::new(),
            started_with: Vec::new(),
            routes_at_once: true,
            routes_arriving: Vec::new(),
            protocol: PROTOCOL,
            version: "0.4.0",
            authority: None,
            run: 1,
        }
    }

    /// What an image means here: what its engine has under that name, else what a registry has.
    fn resolve(&self, image: &str, registry: &DefaultRegistry, current: bool) -> Result<ImagePin, String> {
        if let Some(id) = self.images.get(image) {
            return Ok(ImagePin::LocalId(id.clone()));
        }
        let digit =
            if self.reaches_registries { Some(self.digit) } else { self.stale_digit.filter(|_| !current) };
        let (complete, digit) = registry.complete(image).zip(digit).ok_or("it is not on this node")?;
        let name = complete.rsplit_once(':').map_or(&*complete, |(name, _)| name);
        Ok(ImagePin::Digest(format!("{name}@sha256:{}", digit.repeat(64))))
    }

    pub fn facts(&self) -> Facts {
        Facts {
            hostname: format!("host-{}", self.node.0 % 1_000),
            os: "linux".into(),
            arch: "x86_64".into(),
            engine: "28".into(),
            engine_ok: self.engine_ok,
            volumes: self.volumes.iter().cloned().collect(),
            local_repositories: self
                .images
                .keys()
                .filter_map(|image| model::registry::short_repository(image))
                .map(str::to_owned)
                .collect(),
            cpu_millis: 64_000,
            memory: 1 << 40,
            files: true,
            agent: self.version.into(),
            signatures: true,
            standby: true,
            mesh: self.mesh.clone(),
            ..Facts::default()
        }
    }

    pub fn hello(&self) -> AgentMessage {
        AgentMessage::Hello {
            protocol: self.protocol,
            facts: self.facts(),
            fence: self.fence,
            hash: set_hash(self.held.values()),
            incarnation: self.fence.map(|fence| fence.incarnation),
            reports: self.states.iter().map(|(id, state)| report(*id, *state)).collect(),
            run: self.run,
            writers: Vec::new(),
            checkpoint: Box::new(self.checkpoint.clone()),
            running: (self.held.values().filter(|it| it.desired.has_container()))
                .map(|it| RunningTask {
                    task: it.task,
                    service: it.service_name.clone(),
                    release: it.template,
                    image: it.container.image.clone(),
                })
                .collect(),
        }
    }

    pub fn beat(&mut self) -> AgentMessage {
        self.beats += 1;
        AgentMessage::Heartbeat { number: self.beats, engine_age_ms: Some(1), clock: None }
    }

    /// Takes a message; what it says to it.
    pub fn take(&mut self, message: ManagerMessage) -> Vec<AgentMessage> {
        match message {
            ManagerMessage::Welcome { fence, .. } => {
                assert!(self.fence.is_none_or(|held| held < fence), "{:?} then {fence:?}", self.fence);
                self.session = Some(fence);
                self.fence = Some(fence);
                self.routes_arriving.clear();
                Vec::new()
            }
            ManagerMessage::Assign(set) => {
                self.checkpoint.merge(&set.checkpoint);
                self.assign(set)
            }
            ManagerMessage::HeartbeatAck { checkpoint, .. } => {
                self.checkpoint.merge(&checkpoint);
                Vec::new()
            }
            ManagerMessage::Routes(change) => self.route(*change),
            ManagerMessage::ResolveImage { image, registry, current, .. } => {
                self.asked += 1;
                if !self.resolves {
                    return Vec::new();
                }
                let outcome = self.resolve(&image, &registry, current);
                vec![AgentMessage::ImageResolved { image, outcome }]
            }
            ManagerMessage::Fetch(wishes) => {
                let says = |wish: FetchWish| match &self.fetched {
                    // It has no paths.
                    _ if !wish.binds.is_empty() => AgentMessage::Fetched {
                        fetch: wish.fetch,
                        outcome: Err("no such path".into()),
                        why: message!(BindSourceMissing { path: wish.binds[0] }),
                    },
                    Some(outcome) => AgentMessage::Fetched {
                        fetch: wish.fetch,
                        outcome: outcome.clone(),
                        why: Message::NONE,
                    },
                    None => AgentMessage::FetchDelayed { fetch: wish.fetch, why: "no route to host".into() },
                };
                wishes.into_iter().map(says).collect()
            }
            ManagerMessage::PullGranted { pull, login, from } => {
                self.sources.push(from.map(|source| source.node));
                self.granted.push(pull);
                self.logins.push(login);
                Vec::new()
            }
            ManagerMessage::Files { task, answer } => {
                self.files.push((task, answer));
                Vec::new()
            }
            ManagerMessage::Certificate { secret, answer } => {
                let version = answer.expect("the managers have their data key").version;
                self.certificates.push((secret, version));
                Vec::new()
            }
            ManagerMessage::Authority { bundle, renew } => {
                self.authority = Some((bundle, renew));
                Vec::new()
            }
            ManagerMessage::OpenExec { exec, .. } => {
                if let model::exec::Work::Data(work) = exec.work {
                    self.data_work.push(*work);
                }
                Vec::new()
            }
            ManagerMessage::Ping => vec![AgentMessage::Pong],
            ManagerMessage::Refused { .. } => {
                self.refused = true;
                Vec::new()
            }
            _ => Vec::new(),
        }
    }

    fn route(&mut self, change: RouteChange) -> Vec<AgentMessage> {
        let (version, more) = (change.version, change.more);
        assert!(self.routed.is_none_or(|routed| routed < version), "{:?} then {version:?}", self.routed);
        let session = self.session.expect("routes follow a welcome");
        assert_eq!((version.term, version.session), (session.term, session.session));
        assert_eq!(change.whole, version.sequence == 1);
        self.routes_arriving.push(change);
        if more {
            return Vec::new();
        }
        let parts = std::mem::take(&mut self.routes_arriving);
        if parts[0].whole {
            self.routes.clear();
        }
        for part in parts {
            assert_eq!(part.version, version, "parts of one change");
            self.removed = part.removed.unwrap_or_else(|| std::mem::take(&mut self.removed));
            if let Some(peers) = part.peers {
                self.peers = peers.iter().map(|peer| peer.node).collect();
            }
            if let Some(networks) = part.networks {
                self.networks = networks.iter().map(|network| network.network).collect();
            }
            part.remove.iter().for_each(|id| drop(self.routes.remove(id)));
            self.routes.extend(part.upsert.into_iter().map(|route| (route.service, route)));
        }
        self.routed = Some(version);
        if self.routes_at_once { vec![AgentMessage::Routed(version)] } else { Vec::new() }
    }

    fn assign(&mut self, part: AssignmentSet) -> Vec<AgentMessage> {
        let mut set = self.arriving.take().filter(|_| part.part > 0).unwrap_or_else(|| AssignmentSet {
            upsert: Vec::new(),
            remove: Vec::new(),
            ..part.clone()
        });
        assert_eq!((set.fence, set.base), (part.fence, part.base), "parts of one set");
        set.upsert.extend(part.upsert);
        set.remove.extend(part.remove);
        if part.more {
            self.arriving = Some(set);
            return Vec::new();
        }
        let held = self.fence.expect("a set follows a welcome");
        assert!(set.fence > held, "a stale set: {:?} after {held:?}", set.fence);
        match set.base {
            None => {
                self.whole_sets += 1;
                self.held.clear();
            }
            Some(base) => assert_eq!(base, held.sequence),
        }
        self.fence = Some(set.fence);
        for task in &set.remove {
            self.held.remove(task);
        }
        self.held.extend(set.upsert.into_iter().map(|assignment| (assignment.task, assignment)));
        assert_eq!(set_hash(self.held.values()), set.hash);
        vec![AgentMessage::Report(self.reconcile())]
    }

    fn reconcile(&mut self) -> Vec<TaskReport> {
        let mut reports = Vec::new();
        for (id, assignment) in &self.held {
            let state = self.states.get(id).copied();
            let next = match assignment.desired {
                DesiredState::Running | DesiredState::Standby if state.is_none() => {
                    *self.starts.entry(*id).or_default() += 1;
                    self.started_with.clone_from(&self.networks);
                    TaskState::Running
                }
                DesiredState::Stopped if state != Some(TaskState::Stopped) => TaskState::Stopped,
                DesiredState::Running | DesiredState::Standby | DesiredState::Stopped => continue,
            };
            self.states.insert(*id, next);
            let mut report = report(*id, next);
            let tagged = self.images.get(&assignment.container.image).cloned().unwrap_or_default();
            report.observed.image = self.ran.entry(*id).or_insert(tagged).as_str().into();
            reports.push(report);
        }
        self.states.retain(|id, _| self.held.contains_key(id));
        reports
    }

    pub fn running(&self) -> usize {
        self.states.values().filter(|state| **state == TaskState::Running).count()
    }

    pub fn incarnation(&self) -> Option<Incarnation> {
        self.fence.map(|fence| fence.incarnation)
    }
}

pub fn report(task: TaskId, state: TaskState) -> TaskReport {
    TaskReport {
        task,
        observed: Observed { state, attempt: 1, container: task.to_string(), ..Observed::default() },
    }
}
