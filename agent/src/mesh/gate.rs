//! The way to this node's own tasks, shared by all connections: what it decides is decided in [`mesh::gate`], and who waits for a drain
//! is told here.

use std::sync::atomic::{AtomicBool, Ordering};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use mesh::gate;
use model::id::TaskId;
use tokio::sync::oneshot;
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

/// All gates of this node. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct Gates(Arc<Mutex<Shared>>);

#[derive(Debug, Default)]
struct Shared {
    gates: gate::Gates,
    waiting: BTreeMap<TaskId, Vec<oneshot::Sender<()>>>,
    /// Ends what is open to a task.
    cuts: BTreeMap<TaskId, CancellationToken>,
    /// Whether a client has connected to a task, or sent it anything, since that was last asked.
    active: BTreeMap<TaskId, Arc<AtomicBool>>,
    /// What cuts each drain when its time is over.
    timers: Vec<(TaskId, AbortOnDropHandle<()>)>,
}

/// One connection to a local task, for as long as it lives.
#[derive(Debug)]
pub struct ConnPermit {
    gates: Gates,
    task: TaskId,
    cut: CancellationToken,
    active: Arc<AtomicBool>,
}

impl ConnPermit {
    /// Notes that the client has sent something.
    pub fn note_request(&self) {
        // Threads share the flag's cache line for as long as nobody writes to it.
        if !self.active.load(Ordering::Relaxed) {
            self.active.store(true, Ordering::Relaxed);
        }
    }

    /// Waits until the connection has to end, whatever it carries.
    pub fn cut(&self) -> impl Future<Output = ()> + use<> {
        self.cut.clone().cancelled_owned()
    }
}

impl Gates {
    /// Lets a connection through; `None` when the task drains.
    pub fn pass(&self, task: TaskId) -> Option<ConnPermit> {
        let mut shared = self.lock();
        let cut = shared.gates.pass(task).then(|| shared.cuts.entry(task).or_default().clone())?;
        let active = shared.active.entry(task).or_default().clone();
        active.store(true, Ordering::Relaxed);
        Some(ConnPermit { gates: self.clone(), task, cut, active })
    }

    /// The tasks that have had clients since the last call.
    pub fn take_active(&self) -> BTreeSet<TaskId> {
        let shared = self.lock();
        shared
            .active
            .iter()
            .filter(|(_, it)| it.swap(false, Ordering::Relaxed))
            .map(|(task, _)| *task)
            .collect()
    }

    /// Ends what is still open to a task, unless it is wanted again by now.
    pub fn cut(&self, task: TaskId) {
        let mut shared = self.lock();
        if shared.gates.is_draining(task) {
            shared.end_all(task);
        }
    }

    /// Runs the timer of a task's drain, until the task is wanted again: a later drain has a time
    /// of its own.
    pub fn start_timer(&self, task: TaskId, timer: impl Future<Output = ()> + Send + 'static) {
        let timer = AbortOnDropHandle::new(tokio::spawn(timer));
        self.lock().timers.push((task, timer));
    }

    /// Ends what is open to a task, which may be opened again.
    pub fn end_all(&self, task: TaskId) {
        self.lock().end_all(task);
    }

    /// Closes the gate of a task. The receiver hears when nothing is open.
    pub fn drain(&self, task: TaskId) -> oneshot::Receiver<()> {
        let (sender, receiver) = oneshot::channel();
        let mut shared = self.lock();
        shared.waiting.entry(task).or_default().push(sender);
        if shared.gates.drain(task) {
            shared.tell(task);
        }
        receiver
    }

    /// Whether a task drains.
    pub fn is_draining(&self, task: TaskId) -> bool {
        self.lock().gates.is_draining(task)
    }

    /// Goes by the tasks that are reached from now on; see [`gate::Gates::retain`].
    pub fn retain(&self, locals: &BTreeSet<TaskId>) {
        let mut shared = self.lock();
        shared.gates.retain(locals);
        shared.timers.retain(|(task, timer)| !locals.contains(task) && !timer.is_finished());
        let Shared { gates, cuts, active, .. } = &mut *shared;
        active.retain(|task, _| locals.contains(task));
        cuts.retain(|task, _| gates.knows(*task));
    }

    /// A panic elsewhere cannot leave a count half-changed.
    fn lock(&self) -> MutexGuard<'_, Shared> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Shared {
    fn end_all(&mut self, task: TaskId) {
        if let Some(cut) = self.cuts.remove(&task) {
            cut.cancel();
        }
    }

    fn tell(&mut self, task: TaskId) {
        // Who does not wait any more has no use for the news.
        for waiting in self.waiting.remove(&task).into_iter().flatten() {
            let _ = waiting.send(());
        }
    }
}

impl Drop for ConnPermit {
    fn drop(&mut self) {
        let mut shared = self.gates.lock();
        if shared.gates.leave(self.task) {
            shared.tell(self.task);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TASK: TaskId = TaskId(1);

    #[test]
    fn a_drain_is_over_when_the_last_connection_ends() {
        let gates = Gates::default();
        let permits = [gates.pass(TASK).unwrap(), gates.pass(TASK).unwrap()];
        let mut over = gates.drain(TASK);
        assert!(gates.pass(TASK).is_none() && gates.pass(TaskId(2)).is_some());
        let [first, second] = permits;
        drop(first);
        assert!(over.try_recv().is_err());
        drop(second);
        assert!(over.try_recv().is_ok());
    }

    #[test]
    fn a_task_without_connections_is_drained_at_once_and_stays_closed() {
        let gates = Gates::default();
        assert!(gates.drain(TASK).try_recv().is_ok());
        assert!(gates.pass(TASK).is_none());
        gates.retain(&BTreeSet::new());
        assert!(gates.pass(TASK).is_some());
    }

    #[tokio::test]
    async fn what_is_open_to_a_drained_task_can_be_cut_unless_it_is_wanted_again() {
        let gates = Gates::default();
        let permit = gates.pass(TASK).unwrap();
        drop(gates.drain(TASK));
        gates.retain(&BTreeSet::from([TASK]));
        gates.cut(TASK);
        assert!(!permit.cut.is_cancelled(), "it is wanted again");
        drop(gates.drain(TASK));
        gates.cut(TASK);
        permit.cut().await;
        gates.retain(&BTreeSet::from([TASK]));
        assert!(!gates.pass(TASK).unwrap().cut.is_cancelled(), "the next one is another connection");
    }

    #[tokio::test]
    async fn the_timer_of_a_drain_ends_when_its_task_is_wanted_again() {
        let gates = Gates::default();
        let [wanted, other] = [TASK, TaskId(2)].map(|task| {
            let (fire, fired) = oneshot::channel();
            gates.start_timer(task, async move { fire.send(()).unwrap() });
            fired
        });
        gates.retain(&BTreeSet::from([TASK]));
        assert!(wanted.await.is_err() && other.await.is_ok());
    }
}
