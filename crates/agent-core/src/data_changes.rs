//! Finds out whether a new release has changed its replica's data, which decides if it can be rolled back.
//!
//! The managers act on the first report of a failure. That report therefore waits for a scan that began after the
//! failure. A container that goes on running is scanned from time to time, until a change is found.

use std::time::Duration;

use model::{id::TaskId, service::task::Health, time::Instant};

use crate::{
    action::Action,
    agent::Agent,
    container::{Container, Phase},
    task::Task,
};

/// The pause between two scans is a quarter of the container's age, within these limits.
const MIN_INTERVAL: Duration = Duration::from_secs(1);
const MAX_INTERVAL: Duration = Duration::from_secs(60);

/// What a container was doing when a scan began.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    Running,
    Failing,
    Ended,
}

/// The scans of one task.
#[derive(Debug, Default)]
pub(crate) struct Scans {
    under_way: Option<Stage>,
    next: Option<Instant>,
}

impl Container {
    fn stage(&self) -> Option<Stage> {
        match self.phase {
            Phase::Created => None,
            Phase::Ended => Some(Stage::Ended),
            Phase::Running if matches!(self.fitness().0, Health::Unhealthy | Health::Unready) => {
                Some(Stage::Failing)
            }
            Phase::Running => Some(Stage::Running),
        }
    }

    fn lacks_scan(&self) -> bool {
        self.stage().is_some_and(|stage| stage != Stage::Running && self.scanned != Some(stage))
    }
}

impl Task {
    /// Whether a report would show a failure, and not yet what became of the data.
    pub(crate) fn awaits_scan(&self) -> bool {
        self.scans.under_way.is_some() && self.containers.values().any(Container::lacks_scan)
    }
}

impl Agent {
    /// Asks for a scan of a task's watched paths, when one is due.
    pub(crate) fn scan_data(&mut self, id: TaskId, now: Instant) {
        let Some(task) = self.tasks.get_mut(&id).filter(|task| task.is_kept()) else { return };
        let Some(paths) = task.assignment.as_ref().map(|assignment| &assignment.data.watched) else { return };
        if paths.is_empty() || task.observed.changed_data || task.scans.under_way.is_some() {
            return;
        }
        let failed =
            task.containers.iter().filter(|(_, it)| it.lacks_scan()).min_by_key(|(_, it)| it.attempt);
        let running = task.containers.iter().find(|(_, it)| it.phase == Phase::Running);
        let Some((name, container)) = failed.or(running) else { return };
        let due = *task.scans.next.get_or_insert(now + MIN_INTERVAL);
        if failed.is_none() && due > now {
            self.timers.insert((due, id));
            return;
        }
        let age = now.since(container.started.unwrap_or(now));
        task.scans = Scans {
            under_way: container.stage(),
            next: Some(now + (age / 4).clamp(MIN_INTERVAL, MAX_INTERVAL)),
        };
        self.actions.push_back(Action::ScanData { task: id, container: name.clone(), paths: paths.clone() });
    }

    pub(crate) fn data_scanned(&mut self, id: TaskId, container: &str, is_changed: bool) {
        let Some(task) = self.tasks.get_mut(&id) else { return };
        let stage = task.scans.under_way.take();
        if let Some(container) = task.containers.get_mut(container) {
            container.scanned = stage;
        }
        task.observed.changed_data |= is_changed;
        task.unsaved |= is_changed;
        self.dirty.insert(id);
    }
}
