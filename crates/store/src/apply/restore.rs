//! A state that may be older than what the nodes have seen, and its confirmation by an admin.

use std::sync::Arc;

use model::{
    cluster::{Cluster, UNKNOWN_HOME, restore::PendingRestore},
    command::{Answer, Rejection, RestoreStep},
    message,
    time::ClusterTime,
    volume::MoveStep,
};

use crate::{requests::Outcome, write::Writer};

impl Writer<'_> {
    pub(super) fn restore_step(&mut self, step: &RestoreStep) -> Outcome {
        let mut cluster = self.next_cluster()?;
        match (step, cluster.pending_restore) {
            (RestoreStep::Detected { at, decisions }, _) => {
                self.mark_restored(&mut cluster, *at);
                self.put_cluster(cluster);
                for decision in decisions {
                    // A rejection means that a user has just changed the object, which takes precedence.
                    let _ = self.decide(decision);
                }
            }
            (_, None) => return Err(Rejection::Conflict(message!(NoRestorePending))),
            (RestoreStep::CredentialsChecked, Some(_)) => {
                let pending_restore = Some(PendingRestore { credentials_checked: true });
                self.put_cluster(Cluster { pending_restore, ..cluster });
            }
            (RestoreStep::Confirmed, Some(_)) => {
                // Nobody knows whether these join tokens were used up or revoked since.
                let old = self.store.tokens().filter(|token| Some(token.created) <= cluster.restored);
                for id in old.map(|token| token.id).collect::<Vec<_>>() {
                    self.revoke_token(id)?;
                }
                self.put_cluster(Cluster { pending_restore: None, ..cluster });
            }
        }
        Ok(Answer::Done)
    }

    /// Records that newer states may have existed. The caller stores `cluster`.
    pub(super) fn mark_restored(&mut self, cluster: &mut Cluster, at: ClusterTime) {
        (cluster.restored, cluster.pending_restore) = (Some(at), Some(PendingRestore::default()));
        // Their owners may have logged out since.
        cluster.dashboard_sessions = Arc::default();
        self.doubt_writers();
        // Nobody knows how these moves have ended. To go on would replace newer data.
        for volume in
            cluster.volumes.filter_mut(|it| it.spec.moving.is_some()).into_iter().map(|it| &mut it.spec)
        {
            let Some(moving) = volume.moving.as_deref_mut().filter(|moving| moving.is_under_way()) else {
                continue;
            };
            // This one goes on once a home is named. What it would set aside may be the live
            // data by now; its last step replaces nothing, and may be done twice.
            if moving.is_committed() {
                moving.step = MoveStep::Adopt;
            }
            let names = moving.secondary().into_iter().chain([volume.name.as_str()]);
            cluster.settings.volume_homes.extend(names.map(|name| (name.to_owned(), UNKNOWN_HOME)));
        }
    }
}
