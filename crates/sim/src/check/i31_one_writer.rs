//! I31: a single replica's directory, anonymous volume or shared storage has one running container,
//! hooks included. Whoever removes a node says that nothing runs there.

use crate::{
    engine::{Container, Happening},
    storage::{Place, SERVICE},
    world::World,
};

impl World {
    /// A container was started.
    pub(crate) fn check_one_writer(&mut self, node: usize, happening: &Happening) {
        let own = self.nodes[node].engine.containers.get(&happening.container).filter(|own| own.is_live());
        let Some((own, place)) = own.and_then(|own| Some((own, Place::of(&own.spec)?))) else { return };
        let is_member = |number: usize| {
            self.checks.frontier().is_some_and(|store| store.node(self.nodes[number].node).is_some())
        };
        let shares = |number: usize, other: &Container| {
            let is_same_data = match place {
                Place::Directory => number == node,
                Place::ImageVolume => number == node && other.storage.volumes == own.storage.volumes,
                Place::Network => is_member(number) && is_member(node),
            };
            (number, &other.id) != (node, &own.id) && Place::of(&other.spec).is_some() && is_same_data
        };
        let other = self.nodes.iter().enumerate().find_map(|(number, host)| {
            Some((number, host.engine.live().find(|other| shares(number, other))?.id.clone()))
        });
        self.checks.count("starts of single writers");
        if let Some((number, other)) = other {
            let what = format!(
                "{} was started on n{node} while {other} writes to its data on n{number}",
                happening.container
            );
            self.violate("I31", what, vec![happening.container.clone(), other, SERVICE.to_owned()]);
        }
    }
}
