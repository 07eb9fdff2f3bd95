//! Images: what a tag means, whether it is signed, and which node may pull it from where.

mod fetches;
mod logins;
pub(crate) mod pins;
mod pulls;
mod registries;
mod signatures;
pub(crate) mod tags;

use model::{
    cluster::ObjectKind,
    id::{NodeId, ServiceId},
    service::{
        TemplateVersion,
        task::{Task, TaskState},
    },
    time::Instant,
};
use store::{Change, Store};

use crate::{
    agents::dispatch::{ImagePins, PinState},
    effects::Effects,
    images::{fetches::Told, pins::Pins, pulls::Pulls, registries::Registries},
    pki::Pki,
    raft::Raft,
};

#[derive(Default)]
pub(crate) struct Images {
    lead: Option<Lead>,
}

/// State that only a leader has.
#[derive(Default)]
struct Lead {
    pins: Pins,
    registries: Registries,
    pulls: Pulls,
    fetches: Told,
}

impl Images {
    pub(crate) fn begin_lead(&mut self) {
        self.lead = Some(Lead::default());
    }

    pub(crate) fn note_change(&mut self, store: &Store, change: &Change) {
        let Some(lead) = &mut self.lead else { return };
        match change {
            Change::Service(id) => lead.pins.service_changed(*id, store),
            Change::Cluster | Change::Object(ObjectKind::Registry, _) => {
                lead.registries.on_declaration_changed(&store.default_registry())
            }
            _ => {}
        }
    }

    pub(crate) fn leader_deadline(&self) -> Option<Instant> {
        let Lead { pins, registries, pulls, .. } = self.lead.as_ref()?;
        [pins.next_deadline(), registries.next_deadline(), pulls.next_deadline()].into_iter().flatten().min()
    }

    /// Forgets what a tag was last found to mean.
    pub(crate) fn forget_tag(&mut self, image: &str) {
        if let Some(lead) = &mut self.lead {
            lead.registries.forget(image);
        }
    }

    /// Ends the pulls of a node whose session has closed.
    pub(crate) fn forget_pulls(&mut self, node: NodeId) {
        if let Some(lead) = &mut self.lead {
            lead.pulls.forget_node(node);
        }
    }

    pub(crate) fn end_lead(&mut self, effects: &mut Effects) {
        self.end_registries(effects);
        self.lead = None;
    }
}

impl ImagePins for Images {
    fn pin_for(
        &mut self,
        raft: &Raft,
        effects: &mut Effects,
        pki: &Pki,
        task: &Task,
        connection: u64,
        fresh: bool,
    ) -> PinState {
        let begun = !fresh || task.observed.state != TaskState::Assigned;
        self.pin_of(raft, effects, pki, (task.service, task.template), connection, begun)
    }

    fn other_ids(&mut self, store: &Store, key: (ServiceId, TemplateVersion), node: NodeId) -> Vec<String> {
        self.ids_of_pin(store, key, node)
    }
}
