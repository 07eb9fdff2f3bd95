//! Work on volumes that a manager attends: what the shells of the manager and of the agents do for
//! it (`orchestrator/src/grpc/control/exec.rs`, `agent/src/exec`).
//!
//! Work takes effect at one moment, some time after it began. An agent that was paused or cut off
//! meanwhile may do it although nobody waits for it any more, and its end may reach the leader late
//! or twice.

use std::collections::BTreeMap;

use agent_core::event::Event as Input;
use model::{
    exec::{Exec, Work},
    id::NodeId,
    request::{ExecEnd, Request},
    volume::{DataTask, Snapshot, copy_of},
};

use crate::{
    client::Purpose,
    engine::{Files, Power},
    queue::{SEC, Time},
    rng::SimRng,
    workload::Wish,
    world::{AgentInput, Event, Phase, World},
};

/// A manager waits so long for an agent's stream.
const OPENS_WITHIN: Time = 5 * SEC;
/// Both ends give up a stream whose other end has been silent for so long.
const SILENCE: Time = 10 * SEC;

/// All work under way, and the repository.
pub(crate) struct DataWork {
    rng: SimRng,
    /// By the number of its first stream.
    attended: BTreeMap<u64, Attended>,
    /// Oldest first, with their volumes.
    pub(crate) snapshots: Vec<(String, Snapshot, Files)>,
}

struct Attended {
    /// With its life; `None`: it has closed the streams.
    manager: Option<(usize, u64)>,
    streams: Vec<(NodeId, u64)>,
    /// What the leader is told, but for how it ended.
    end: ExecEnd,
    /// What the agents have begun, in the order of the streams.
    parts: BTreeMap<usize, Part>,
    /// When the manager and the agents last heard each other.
    heard: Time,
    progress: Progress,
}

#[derive(Clone)]
struct Part {
    node: usize,
    life: u64,
    container: Option<String>,
    exec: Box<Exec>,
}

enum Progress {
    Opening,
    /// Until then, with the files that it read when it began.
    Working(Time, Option<Files>),
    Ended(Result<(), String>),
}

impl DataWork {
    pub(crate) fn new(seed: u64) -> Self {
        Self { rng: SimRng::new(seed, "data work"), attended: BTreeMap::new(), snapshots: Vec::new() }
    }

    /// A manager closes its streams of a volume, or all of them.
    pub(crate) fn close(&mut self, manager: usize, volume: Option<&str>) {
        for attended in self.attended.values_mut().filter(|it| volume.is_none_or(|name| name == it.end.task))
        {
            attended.manager.take_if(|(number, _)| *number == manager);
        }
    }
}

impl Part {
    /// `None`: it is a command, the hook of a secondary.
    fn task(&self) -> Option<&DataTask> {
        if let Work::Data(work) = &self.exec.work { Some(&work.task) } else { None }
    }

    fn has_hook(&self) -> bool {
        matches!(&self.exec.work, Work::Data(work) if work.hook.is_some())
    }
}

impl World {
    /// A manager waits for the streams of agents.
    pub(crate) fn attend(&mut self, manager: usize, streams: Vec<(NodeId, u64)>, end: ExecEnd) {
        self.data.close(manager, Some(&end.task));
        let (id, heard, parts) = (end.stream, self.now(), BTreeMap::new());
        self.trace.line(heard, || format!("m{manager} attends work {id:x}: {} {}", end.verb, end.task));
        let manager = Some((manager, self.managers[manager].lives));
        let progress = Progress::Opening;
        self.data.attended.insert(id, Attended { manager, streams, end, parts, heard, progress });
        self.queue.after(self.data.rng.millis(1, 50), Event::DataWork(id));
    }

    /// An agent opens its stream; it begins nothing for which nobody waits.
    pub(crate) fn open_exec(&mut self, node: usize, stream: u64, container: Option<String>, exec: Box<Exec>) {
        let (own, life) = ((self.nodes[node].node, stream), self.nodes[node].life());
        let mut waiting = self.data.attended.values_mut().filter(|attended| attended.manager.is_some());
        let found = waiting.find_map(|it| Some((it.streams.iter().position(|other| *other == own)?, it)));
        let part = Part { node, life, container, exec };
        match found {
            Some((place, attended)) => drop(attended.parts.insert(place, part)),
            None => self.end_part(&part),
        }
    }

    /// Tells an agent that its container reads a dump no more.
    fn end_part(&mut self, part: &Part) {
        let is_told = part.exec.work.reads_dump() && self.nodes[part.node].life() == part.life;
        if let Some(container) = part.container.clone().filter(|_| is_told) {
            self.later_agent(part.node, 1, AgentInput::Core(Input::ReadEnded { container }));
        }
    }

    /// Work goes on, as far as its hosts and links allow.
    pub(crate) fn data_work(&mut self, id: u64) {
        let parts = self.data.attended.get(&id).map(|work| work.parts.clone()).unwrap_or_default();
        self.advance_data(id);
        if !self.data.attended.contains_key(&id) {
            parts.values().for_each(|part| self.end_part(part));
        }
    }

    fn advance_data(&mut self, id: u64) {
        let Some(mut work) = self.data.attended.remove(&id) else { return };
        let now = self.now();
        let lives = |(manager, life): &(usize, u64)| {
            self.managers[*manager].process.as_ref().is_some_and(|process| process.life == *life)
        };
        let manager = work.manager.filter(lives).map(|(manager, _)| manager);
        let hears = |part: &Part| {
            let (host, is_awake) = (self.node_host(part.node), self.nodes[part.node].is_awake());
            let is_linked =
                |manager| !self.network.is_cut(manager, host) && !self.network.is_cut(host, manager);
            is_awake && manager.is_some_and(|it| self.managers[it].paused.is_none() && is_linked(it))
        };
        let is_open = work.parts.len() == work.streams.len();
        let is_heard = is_open && work.parts.values().all(hears);
        let is_broken = work.parts.values().any(|part| self.nodes[part.node].life() != part.life);
        let is_awake = work.parts.values().all(|part| self.nodes[part.node].is_awake());
        let answers = work.parts.values().all(|part| self.nodes[part.node].engine.power != Power::Hung);
        if is_heard {
            work.heard = now;
        }
        let is_silent = now > work.heard + if is_open { SILENCE } else { OPENS_WITHIN };
        match &mut work.progress {
            Progress::Ended(outcome) if is_heard => return self.note_end(work.end, outcome.clone()),
            _ if manager.is_some() && (is_broken || is_silent) => {
                work.manager = None;
                self.note_end(work.end.clone(), Err("the connection to the node broke".into()));
            }
            Progress::Opening if is_heard => {
                work.progress = match self.begin_data(&work) {
                    Ok(files) => Progress::Working(now + self.data.rng.millis(20, 3_000), files),
                    Err(why) => Progress::Ended(Err(why)),
                };
            }
            // Files cross the manager; all else an agent does alone.
            Progress::Working(until, files)
                if *until <= now
                    && !is_broken
                    && is_awake
                    && answers
                    && (is_heard || work.parts.len() == 1) =>
            {
                let files = files.take();
                let outcome = self.do_data(&mut work, files);
                self.trace.line(now, || format!("work {id:x} on {} has ended: {outcome:?}", work.end.task));
                work.progress = Progress::Ended(outcome);
            }
            // An agent notices a closed stream at once, or when it has been silent for long enough.
            Progress::Working(..) if manager.is_none() && !is_broken && !is_awake => {}
            Progress::Working(..) if manager.is_none() && !is_broken && !is_silent && self.is_stormy(900) => {
            }
            _ if manager.is_none() => return,
            _ => {}
        }
        self.data.attended.insert(id, work);
        self.queue.after(self.data.rng.millis(5, 150), Event::DataWork(id));
    }

    /// True in so many of a thousand cases, while there are faults.
    fn is_stormy(&mut self, chance: u32) -> bool {
        self.phase == Phase::Storm && self.knobs.is_rough() && self.data.rng.permille(chance)
    }

    fn note_end(&mut self, end: ExecEnd, outcome: Result<(), String>) {
        let end =
            ExecEnd { done: outcome.is_ok(), outcome: outcome.err().unwrap_or_else(|| "done".into()), ..end };
        self.tell_end(Box::new(end));
    }

    /// A manager's shell calls the leader; once more where the answer is lost.
    pub(crate) fn tell_end(&mut self, end: Box<ExecEnd>) {
        if self.is_stormy(50) {
            self.queue.after(self.data.rng.millis(500, 5_000), Event::TellEnd(end.clone()));
        }
        self.submit(Purpose::Note, end.who.clone(), Wish { request: Request::NoteExec(end), on: None });
    }

    /// What agents look at before they begin; the files that are copied or backed up.
    fn begin_data(&mut self, work: &Attended) -> Result<Option<Files>, String> {
        let (volume, mut files) = (&*work.end.task, None);
        for part in work.parts.values() {
            let engine = &self.nodes[part.node].engine;
            match part.task() {
                Some(DataTask::Send { last }) => {
                    files = engine.volumes.get(volume).ok_or("this node has no such volume")?.clone();
                    if *last {
                        engine.is_unused(volume)?;
                    }
                }
                Some(DataTask::Receive { replace: false, .. }) if engine.files(volume).is_some() => {
                    return Err(format!("volume {volume} has data on this node"));
                }
                Some(DataTask::Receive { last, .. }) => {
                    // The index of a copy is there only between two passes.
                    let index = self.nodes[part.node].engine.volume(&copy_of(volume)).take();
                    if *last && index.is_none() {
                        return Err("the copy was interrupted".into());
                    }
                }
                Some(DataTask::Backup) => {
                    files = Some(engine.files(volume).ok_or("this node has no such volume")?.clone());
                    self.check_rows(volume, part.node, "is backed up");
                }
                _ => {}
            }
        }
        Ok(files)
    }

    /// What the last of its agents does.
    fn do_data(&mut self, work: &mut Attended, files: Option<Files>) -> Result<(), String> {
        if self.is_stormy(50) {
            return Err("No space left on device".into());
        }
        let (volume, now) = (&*work.end.task, self.now());
        let part = work.parts.values().next_back().expect("it has begun");
        let (engine, snapshots) = (&mut self.nodes[part.node].engine, &mut self.data.snapshots);
        if engine.power == Power::Down {
            return Err("the engine is not reachable".into());
        }
        let container = part.container.as_ref().and_then(|id| engine.containers.get(id));
        let container = container.filter(|container| container.is_live()).ok_or("its container has ended");
        match part.task() {
            None if container?.is_healthy() => {}
            None => return Err("it has not caught up with its primary".into()),
            Some(DataTask::List) => {
                let own = snapshots.iter().filter(|(name, ..)| name == volume);
                work.end.snapshots = own.map(|(_, snapshot, _)| snapshot.clone()).collect();
            }
            Some(DataTask::Backup) => {
                let (minutes, dump, verified) =
                    (now / SEC / 60, container.map(|_| part.has_hook())?, Some(true));
                let time = format!("2026-01-01T{:02}:{:02}:00Z", minutes / 60, minutes % 60);
                let (id, host) = (format!("{:08x}", snapshots.len()), String::new());
                let snapshot = Snapshot { id, time, host, dump, verified, ..Snapshot::default() };
                snapshots.push((volume.to_owned(), snapshot, files.unwrap_or_default()));
            }
            Some(DataTask::Restore { snapshot, .. }) => {
                if part.has_hook() {
                    container?;
                }
                let (.., files) =
                    snapshots.iter().find(|(_, it, _)| it.id == *snapshot).ok_or("no snapshot")?;
                *engine.volume(volume) = Some(files.clone());
            }
            Some(DataTask::Receive { last: false, .. }) => {
                *engine.volume(&copy_of(volume)) = Some(Files::default());
            }
            Some(DataTask::Receive { .. } | DataTask::SetAside) => {
                engine.is_unused(volume)?;
                *engine.volume(volume) = files;
            }
            Some(DataTask::Adopt { from }) => {
                engine.is_unused(from)?;
                match (engine.files(from).cloned(), engine.files(volume)) {
                    (Some(files), None) => {
                        engine.is_unused(volume)?;
                        *engine.volume(from) = None;
                        *engine.volume(volume) = Some(Files { timeline: files.timeline + 1, ..files });
                    }
                    (None, Some(_)) => {}
                    _ => return Err(format!("none or both of {from} and {volume} have data")),
                }
            }
            Some(task) => unreachable!("no manager asks for {task:?}"),
        }
        self.tell_of_volumes(part.node);
        Ok(())
    }
}
