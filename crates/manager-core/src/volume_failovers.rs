//! Services whose node is lost with their data go on with a backup elsewhere, as they declare it.
//! That is a [move](crate::volume_moves) of the volume whose first copy is the backup: each step is
//! in the log, and until the last one the old node has the data, should it come back.
//!
//! A dump is read by the service itself: it runs on the other node by then, and gets no requests
//! until all of the dump is there.

use std::{collections::BTreeMap, time::Duration};

use control::failover::{self, Lost};
use model::{
    id::NodeId,
    time::Instant,
    volume::{MoveStep, Snapshot, Volume, VolumeFailover, VolumeMove},
};

use crate::Manager;

/// A node that could not take a volume over is asked again after so long.
const AGAIN: Duration = Duration::from_secs(600);

/// What a leader knows of failovers.
#[derive(Default)]
pub(crate) struct Failovers {
    /// Some service waits for one.
    pub(crate) any: bool,
    /// Nodes that could not take a volume over, and until when they are left alone.
    failed: BTreeMap<(String, NodeId), Instant>,
}

impl Manager {
    /// Begins the next failover that is due.
    pub(crate) fn begin_failover(&mut self) {
        let (now, time) = (self.now.mono, self.cluster_time());
        let lost = failover::lost(&self.store);
        let Some(lead) = &mut self.lead else { return };
        let failovers = &mut lead.volume_moves.failovers;
        failovers.any = !lost.is_empty();
        failovers.failed.retain(|_, until| *until > now);
        let failed: Vec<(String, NodeId)> = failovers.failed.keys().cloned().collect();
        let rests = |volume: &Volume| !volume.spec.moving.as_deref().is_some_and(VolumeMove::is_under_way);
        let is_due = |lost: &Lost| lost.due <= time && self.volume(&lost.volume).is_some_and(rests);
        let successor = |lost: Lost| {
            let tried = failed.iter().filter(|(volume, _)| *volume == lost.volume);
            let tried: Vec<NodeId> = tried.map(|(_, node)| *node).collect();
            // Where no node fits, `orchctl why` says so.
            Some((failover::successor(&self.store, &lost, &tried).ok()?, lost))
        };
        let next = lost.into_iter().filter(is_due).find_map(successor);
        let Some((to, lost)) = next.filter(|_| self.other_version().is_none()) else { return };
        let Lost { service, volume, node: from, since, .. } = lost;
        let moving = VolumeMove {
            from,
            to,
            // What was there is kept beside it.
            replace: true,
            step: MoveStep::Choose,
            services: Vec::new(),
            problem: String::new(),
            failover: Some(VolumeFailover { service, lost: since, backup: None }),
        };
        let names = [from, to].map(|node| self.node_name(node));
        self.warn(format!("node {} takes volume {volume} over from node {}", names[1], names[0]));
        self.note_move(volume, moving);
    }

    /// Chooses among the backups that the other node sees.
    ///
    /// # Errors
    /// None of them will do; in words.
    pub(crate) fn choose_backup(
        &self,
        volume: &str,
        moving: &mut VolumeMove,
        all: &[Snapshot],
    ) -> Result<(), String> {
        let begun = moving.failover.as_mut().ok_or("it is no failover")?;
        let declared = self.store.service(begun.service).and_then(|service| service.spec.failover.as_ref());
        let declared = declared.ok_or("its service does not declare a failover any more")?;
        let known = self.volume(volume).ok_or("the volume is not known any more")?;
        begun.backup = Some(failover::backup(known, declared.to, all)?);
        Ok(())
    }

    /// Another node is tried before this one is again.
    pub(crate) fn failover_failed(&mut self, volume: &str, node: NodeId) {
        let until = self.now.mono + AGAIN;
        if let Some(lead) = &mut self.lead {
            lead.volume_moves.failovers.failed.insert((volume.to_owned(), node), until);
        }
    }
}
