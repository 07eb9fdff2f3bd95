//! The volumes into which somebody has a dump read on this node.
//!
//! A dump is read on after a change of leader. The next leader takes it for cut off, and advises
//! another restore or a backup: only this node knows that the first one still runs.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, PoisonError},
};

use model::volume::{DataTask, DataWork};

/// By name. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct Dumps(Arc<Mutex<BTreeSet<String>>>);

/// A dump is read until this is dropped.
#[derive(Debug)]
pub struct Reading {
    dumps: Dumps,
    volume: String,
}

impl Dumps {
    /// Lets work begin; `Some`: it reads a dump.
    ///
    /// # Errors
    /// It would back up half of a dump, or restore beside one.
    pub fn admit(&self, work: &DataWork) -> Result<Option<Reading>, String> {
        let restores = matches!(work.task, DataTask::Restore { .. });
        // A failover fills a new volume, and must not wait for its own earlier try.
        let order = work.order.as_ref().filter(|order| !order.is_failover);
        let Some(order) = order.filter(|_| restores || work.task == DataTask::Backup) else {
            return Ok(None);
        };
        let volume = order.volume.clone();
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if all.contains(&volume) {
            return Err(format!(
                "an earlier restore still reads its dump into volume {volume}: wait for its end"
            ));
        }
        if !restores || work.hook.is_none() {
            return Ok(None);
        }
        all.insert(volume.clone());
        Ok(Some(Reading { dumps: self.clone(), volume }))
    }
}

impl Drop for Reading {
    fn drop(&mut self) {
        self.dumps.0.lock().unwrap_or_else(PoisonError::into_inner).remove(&self.volume);
    }
}

#[cfg(test)]
mod tests {
    use model::volume::DataOrder;

    use super::*;

    #[test]
    fn volume_is_neither_backed_up_nor_restored_while_a_dump_is_read_into_it() {
        let work = |task, volume: &str| {
            let order = Some(DataOrder { volume: volume.into(), ..DataOrder::default() });
            DataWork { task, hook: Some("mariadb".into()), order, ..DataWork::default() }
        };
        let restore = || DataTask::Restore { snapshot: "latest".into(), replace: true };
        let dumps = Dumps::default();
        let first = dumps.admit(&work(restore(), "db")).expect("nothing is read");
        let admits = |task, volume: &str| dumps.admit(&work(task, volume)).is_ok();
        assert!(!admits(restore(), "db") && !admits(DataTask::Backup, "db"));
        assert!(admits(DataTask::List, "db") && admits(restore(), "wiki"));
        drop(first);
        assert!(admits(restore(), "db"));
    }
}
