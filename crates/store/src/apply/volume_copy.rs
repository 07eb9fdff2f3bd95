//! Changes to the [states of volumes' copies](CopyState).

use std::sync::Arc;

use model::{
    cluster::{Cluster, ClusterSettings},
    command::Answer,
    id::NodeId,
    service::Mode,
    volume::copy::CopyState,
};

use crate::{requests::Outcome, write::Writer};

/// Keeps only those states of a volume's copies for which `keep` is true.
pub(crate) fn retain_copies(cluster: &mut Cluster, volume: &str, keep: impl Fn(NodeId, CopyState) -> bool) {
    let all = Arc::make_mut(&mut cluster.volume_copies);
    let Some(copies) = all.get_mut(volume) else { return };
    copies.retain(|node, state| keep(*node, *state));
    if copies.is_empty() {
        all.remove(volume);
    }
}

fn set_copy(cluster: &mut Cluster, volume: &str, node: NodeId, state: CopyState) {
    Arc::make_mut(&mut cluster.volume_copies).entry(volume.to_owned()).or_default().insert(node, state);
}

impl Writer<'_> {
    pub(super) fn note_copy(&mut self, volume: &str, node: NodeId, state: Option<CopyState>) -> Outcome {
        if self.store.copy_state(volume, node) != state {
            let mut cluster = (*self.cluster()?).clone();
            match state {
                Some(state) => set_copy(&mut cluster, volume, node, state),
                None => retain_copies(&mut cluster, volume, |other, _| other != node),
            }
            self.put_cluster(cluster);
        }
        Ok(Answer::Done)
    }

    pub(super) fn confirm_volume(
        &mut self,
        volume: &str,
        node: NodeId,
        is_home: bool,
        abandoned: &[NodeId],
    ) -> Outcome {
        self.known(node)?;
        if is_home {
            let volume_homes = [(volume.to_owned(), node)].into();
            self.set_settings(&ClusterSettings { volume_homes, ..self.cluster()?.settings.clone() })?;
        }
        let (mut cluster, store) = (self.next_cluster()?, &*self.store);
        let is_global = store.services_with(volume).any(|service| service.spec.mode == Mode::Global);
        let written = store.last_written_on(volume);
        retain_copies(&mut cluster, volume, |other, state| match state {
            // A global service uses each node's copy, whatever the home is.
            _ if is_home => is_global && store.node(other).is_some(),
            // This state only overrides a task that still points to the node.
            CopyState::Abandoned => written.contains(&other),
            CopyState::Lost | CopyState::Confirmed => true,
        });
        abandoned.iter().for_each(|other| set_copy(&mut cluster, volume, *other, CopyState::Abandoned));
        set_copy(&mut cluster, volume, node, CopyState::Confirmed);
        self.put_cluster(cluster);
        Ok(Answer::Done)
    }
}
