//! Freezes: times in which nodes are left alone.

use model::{
    cluster::{Cluster, table::Table},
    node::freeze::{Freeze, FreezeSpec, FreezeView, MAX_FREEZES},
    request::Response,
    time::ClusterTime,
};

use super::{Access, Rules};
use crate::Store;

impl Rules for FreezeSpec {
    const MOST: usize = MAX_FREEZES;
    type Kept = Freeze;

    fn all(store: &Store) -> &[Freeze] {
        store.freezes()
    }

    fn table(cluster: &mut Cluster) -> &mut Table<Freeze> {
        &mut cluster.freezes
    }

    /// It may be a beamline's when neither it nor the one that it replaces can cover other nodes.
    fn access(old: Option<&Freeze>, new: Option<&Self>) -> Access {
        Access::Nodes(
            new.into_iter().chain(old.map(|old| &old.spec)).map(|spec| spec.nodes.clone()).collect(),
        )
    }

    /// Or a calendar that is read every week would fill the list up.
    fn is_over(kept: &Freeze, at: ClusterTime) -> bool {
        kept.spec.windows.iter().all(|window| window.until <= at)
    }

    fn view(store: &Store) -> Response {
        let now = store.time();
        let view = |freeze: &Freeze| FreezeView {
            nodes: store
                .nodes()
                .filter(|node| freeze.covers(node))
                .map(|node| (node.id, node.facts.hostname.clone()))
                .collect(),
            open_until: freeze.open_until(now),
            next: freeze.next(now),
            freeze: freeze.clone(),
        };
        Response::Freezes(store.freezes().iter().map(view).collect())
    }
}

#[cfg(test)]
mod tests {
    use model::{
        cluster::{Object, ObjectKind},
        command::Command,
        id::NodeId,
        node::freeze::Window,
        time::ClusterTime,
    };

    use super::*;
    use crate::testing::World;

    fn freeze(name: &str, from: u64, until: u64) -> FreezeSpec {
        let windows = vec![Window { from: ClusterTime(from), until: ClusterTime(until) }];
        FreezeSpec { name: name.into(), windows, ..FreezeSpec::default() }
    }

    #[test]
    fn a_freeze_is_replaced_by_its_name_forgotten_when_it_is_over_and_about_the_nodes_with_its_labels() {
        let mut world = World::with_nodes(&[1, 2]);
        let now = world.store.time().0;
        world.done(Command::put(Object::Freeze(freeze("over", now + 1, now + 2))));
        let mut beam = freeze("beam", now, now + 1_000_000_000);
        world.done(Command::put(Object::Freeze(beam.clone())));
        let names =
            |world: &World| world.store.freezes().iter().map(|f| f.spec.name.clone()).collect::<Vec<_>>();
        assert_eq!(names(&world), ["beam"]);
        let at = ClusterTime(now + 5);
        assert!(world.store.freeze_of(NodeId(1), at).is_some());
        beam.nodes.insert("beamline".into(), "id23".into());
        world.done(Command::put(Object::Freeze(beam)));
        assert!(world.store.freeze_of(NodeId(1), at).is_none(), "it has no such label");
        let mut spec = world.store.node(NodeId(1)).expect("known").spec.clone();
        spec.labels.insert("beamline".into(), "id23".into());
        world.done(Command::UpdateNode { id: NodeId(1), expected: None, spec });
        assert!(world.store.freeze_of(NodeId(1), at).is_some());
        assert!(world.store.freeze_of(NodeId(2), at).is_none());
        world.refused(Command::delete(ObjectKind::Freeze, "beams"));
        world.done(Command::delete(ObjectKind::Freeze, "beam"));
        for number in 0..MAX_FREEZES {
            world.done(Command::put(Object::Freeze(freeze(&format!("f{number}"), now, u64::MAX))));
        }
        world.refused(Command::put(Object::Freeze(freeze("more", now, u64::MAX))));
    }

    #[test]
    fn a_freeze_that_comes_in_place_of_another_takes_the_nodes_of_both() {
        let mut world = World::new();
        let on = |line: &str| {
            let nodes = [("line".to_owned(), line.to_owned())].into();
            FreezeSpec { nodes, ..freeze("beam", 0, u64::MAX) }
        };
        let covered = |access: Access| {
            let Access::Nodes(selections) = access else { panic!("{access:?}") };
            selections.iter().flat_map(|nodes| nodes.values().cloned()).collect::<Vec<_>>()
        };
        let (old, new) = (on("id23"), Object::Freeze(on("id1")));
        assert_eq!(covered(world.store.may_put(&new)), ["id1"]);
        world.done(Command::put(Object::Freeze(old)));
        assert_eq!(covered(world.store.may_put(&new)), ["id1", "id23"]);
        assert_eq!(covered(world.store.may_delete(ObjectKind::Freeze, "beam")), ["id23"]);
    }
}
