//! The secrets and configs of tasks: asked for when a container is to start that mounts them, kept in the node's memory by the shell,
//! wiped when nothing here can need them again.
//!
//! They are never stored. While the machine runs they stay where the shell keeps them, so that a crash of a container, or of this
//! agent, needs no manager; after a reboot they are asked for again, and until they come the task waits and says for what. A value lies
//! here from the manager's answer to the next action and nowhere else.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use model::{
    id::TaskId,
    message,
    node::session::{AgentMessage, FileAnswer},
    service::{
        item::{ItemKind, TaskFile},
        task::TaskState,
    },
    time::Instant,
};

use crate::{
    action::{Action, KeptFile},
    agent::Agent,
    task::Task,
};

/// A manager that cannot give them yet is asked again after this.
const AGAIN: Duration = Duration::from_secs(2);
/// For the next part of an answer. Nothing is lost on a connection, but megabytes may be ahead of it,
/// and a second answer would get mixed with the first.
const NEXT_PART: Duration = Duration::from_secs(60);

/// How far the files of a task have come.
#[derive(Debug)]
enum Standing {
    /// Asked on this connection; what has come so far.
    Asked { connection: u64, until: Instant, files: Vec<TaskFile> },
    /// The manager cannot give them yet.
    Refused { until: Instant, why: String },
    /// The shell is keeping them.
    Keeping,
    /// They are there.
    Kept,
}

/// The files of all tasks.
#[derive(Debug, Default)]
pub(crate) struct Files {
    standings: BTreeMap<TaskId, Standing>,
    /// Those that were there when a container could not be made or started, until they are kept
    /// anew.
    doubted: BTreeSet<TaskId>,
}

impl Files {
    /// What the shell still has of a former life of this agent.
    pub(crate) fn new(kept: BTreeSet<TaskId>) -> Self {
        Self {
            standings: kept.into_iter().map(|task| (task, Standing::Kept)).collect(),
            doubted: BTreeSet::new(),
        }
    }
}

impl Files {
    /// A container could not be made or started: perhaps because what it mounts is gone. It is
    /// asked for anew if there is a manager to ask.
    pub(crate) fn doubt(&mut self, task: TaskId) {
        if matches!(self.standings.get(&task), Some(Standing::Kept)) {
            self.standings.remove(&task);
            self.doubted.insert(task);
        }
    }
}

impl Agent {
    /// Whether what a task mounts is there; until when to wait if not, `None` within: until something changes.
    pub(crate) fn files_ready(&mut self, id: TaskId, now: Instant) -> Result<(), Option<Instant>> {
        let Some(task) = self.tasks.get(&id) else { return Ok(()) };
        let Some(missing) = task.spec().filter(|spec| spec.has_files()).map(|_| words(task)) else {
            return Ok(());
        };
        let open = self.session.open();
        let (wait, message) = match (self.files.standings.get(&id), open) {
            (Some(Standing::Kept), _) => return Ok(()),
            (Some(Standing::Keeping), _) => (None, None),
            (_, None) if self.files.doubted.contains(&id) => return Ok(()),
            (Some(Standing::Asked { connection, until, .. }), Some(open))
                if *connection == open && *until > now =>
            {
                // The connection may end meanwhile.
                (Some(now + AGAIN), None)
            }
            (Some(Standing::Refused { until, why }), _) if *until > now => {
                (Some(*until), Some(message!(FilesRefused { files: missing, detail: why })))
            }
            (_, Some(connection)) => {
                let until = now + NEXT_PART;
                self.files.standings.insert(id, Standing::Asked { connection, until, files: Vec::new() });
                self.tell(AgentMessage::FileWish { task: id });
                (Some(now + AGAIN), None)
            }
            (_, None) => (None, Some(message!(WaitsForManagers { files: missing }))),
        };
        if let Some(task) = self.tasks.get_mut(&id) {
            task.observed.attempt = task.attempt;
            // A container that is made already is on its way.
            if task.observed.state != TaskState::Starting {
                task.observed.state = TaskState::Preparing;
            }
            let message = message.unwrap_or_else(|| message!(WaitsForFiles { files: missing }));
            // What is stored is logged, and without managers only the log tells of it.
            if open.is_none() && task.observed.message != message {
                task.unsaved = true;
                self.dirty.insert(id);
            }
            task.observed.message = message;
        }
        self.starts.release(id);
        Err(wait)
    }

    /// The manager's answer, or a part of it.
    pub(crate) fn files_answered(&mut self, id: TaskId, answer: FileAnswer, now: Instant) {
        let Some(Standing::Asked { files, until, .. }) = self.files.standings.get_mut(&id) else { return };
        *until = now + NEXT_PART;
        let Some(task) = self.tasks.get_mut(&id).filter(|task| task.is_wanted()) else { return };
        self.dirty.insert(id);
        match answer {
            FileAnswer::Some { files: part, more } => {
                files.extend(part);
                if more {
                    return;
                }
                let files = std::mem::take(files);
                if is_whole(task, &files) {
                    self.files.standings.insert(id, Standing::Keeping);
                    self.actions.push_back(Action::KeepFiles { task: id, files: marked(task, files) });
                } else {
                    let why = "what came was not what it mounts".to_owned();
                    self.files.standings.insert(id, Standing::Refused { until: now + AGAIN, why });
                }
            }
            FileAnswer::NotYet(why) => {
                self.files.standings.insert(id, Standing::Refused { until: now + AGAIN, why });
            }
            FileAnswer::Never(why) => task.reject(message!(FilesDenied { detail: why })),
        }
    }

    /// The shell has them where the engine finds them, or cannot. A node that cannot keep a secret in memory runs nothing that has one.
    pub(crate) fn files_kept(&mut self, id: TaskId, outcome: Result<(), String>) {
        let Some(standing) =
            self.files.standings.get_mut(&id).filter(|standing| matches!(standing, Standing::Keeping))
        else {
            // The task went meanwhile.
            self.actions.push_back(Action::WipeFiles { task: id });
            return;
        };
        self.dirty.insert(id);
        match outcome {
            Ok(()) => {
                *standing = Standing::Kept;
                self.files.doubted.remove(&id);
                // These are new files: their owners are set when a container is made.
                let made = self.tasks.get_mut(&id).into_iter().flat_map(|task| task.containers.values_mut());
                made.for_each(|container| container.is_complete = false);
            }
            Err(why) => {
                self.files.standings.remove(&id);
                if let Some(task) = self.tasks.get_mut(&id).filter(|task| task.is_wanted()) {
                    let what = words(task);
                    task.reject(message!(FilesNotKept { files: what, detail: why }));
                }
            }
        }
    }

    /// Wipes what nothing can need again: of tasks that ended for good or left, once no container of theirs runs.
    pub(crate) fn wipe_files(&mut self, id: TaskId) {
        if self.tasks.get(&id).is_some_and(|task| !task.is_over()) {
            return;
        }
        let was_doubted = self.files.doubted.remove(&id);
        if self.files.standings.remove(&id).is_some() || was_doubted {
            self.actions.push_back(Action::WipeFiles { task: id });
        }
    }

    /// The managers have said what is wanted here: what is left of other tasks goes.
    pub(crate) fn wipe_strange_files(&mut self) {
        let strange: Vec<TaskId> = self
            .files
            .standings
            .keys()
            .chain(&self.files.doubted)
            .filter(|id| !self.tasks.contains_key(*id))
            .copied()
            .collect();
        strange.into_iter().for_each(|id| self.wipe_files(id));
    }
}

/// Each of its files once, and nothing else.
fn is_whole(task: &Task, files: &[TaskFile]) -> bool {
    let count = task.spec().map_or(0, |spec| spec.files().count());
    let places: BTreeSet<u32> = files.iter().map(|file| file.place).collect();
    files.len() == count && places.len() == count && places.iter().all(|place| (*place as usize) < count)
}

/// With who may read each, as the container declares it.
fn marked(task: &Task, files: Vec<TaskFile>) -> Vec<KeptFile> {
    let mounts: Vec<_> = task.spec().into_iter().flat_map(|spec| spec.files()).collect();
    let marked = files.into_iter().filter_map(|file| {
        let (_, mount) = mounts.get(file.place as usize)?;
        Some(KeptFile {
            place: file.place,
            value: file.value,
            uid: mount.uid,
            gid: mount.gid,
            mode: mount.mode(),
        })
    });
    marked.collect()
}

/// What it mounts, in words: `secret db and 2 more`.
fn words(task: &Task) -> String {
    let mut files = task.spec().into_iter().flat_map(|spec| spec.files());
    let Some((kind, mount)) = files.next() else { return "nothing".into() };
    let first = match kind {
        ItemKind::Secret => format!("secret {}", mount.name),
        ItemKind::Config => format!("config {}", mount.name),
    };
    match files.count() {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}
