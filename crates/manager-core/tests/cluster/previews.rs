//! What a preview says of a change is what the change then does.

use std::{collections::BTreeSet, sync::Arc};

use model::{
    id::{Generation, ServiceId, TaskId},
    request::{PreviewedTask, Request, Response},
    service::{Mode, RolloutState, Service, ServiceSpec, Slot, UpdateOrder},
};

use crate::world::{ONE, World, spec};

const CHANGES: usize = 200;

fn service(world: &World, id: ServiceId) -> &Service {
    world.store(ONE).service(id).expect("the service")
}

/// The active replicas, by slot.
fn active(world: &World, id: ServiceId) -> BTreeSet<(Slot, TaskId)> {
    let tasks = world.store(ONE).replicas_of_service(id).filter(|task| task.is_active());
    tasks.map(|task| (task.slot, task.id)).collect()
}

/// Nothing is left to do for the service.
fn is_settled(world: &World, id: ServiceId) -> bool {
    let (store, service) = (world.store(ONE), service(world, id));
    let Mode::Replicated(wanted) = service.spec.mode else { return false };
    let tasks: Vec<_> = store.replicas_of_service(id).filter(|task| task.is_active()).collect();
    let is_over = service.rollout.as_ref().is_none_or(|rollout| rollout.state == RolloutState::Done);
    let fits = |task: &&model::service::task::Task| task.observed.is_healthy() && store.is_current(task);
    is_over && tasks.len() == wanted as usize && tasks.iter().all(fits)
}

/// Another declaration: one to three things are different, or nothing.
fn changed(world: &mut World, spec: &ServiceSpec, number: usize) -> ServiceSpec {
    let mut spec = spec.clone();
    for _ in 0..=world.roll(3) {
        let container = &mut spec.template.container;
        match world.roll(9) {
            0 => container.image = format!("app:{number}"),
            1 => drop(container.env.insert("N".into(), number.to_string())),
            2 => spec.mode = Mode::Replicated(1 + u32::try_from(world.roll(5)).expect("small")),
            3 => drop(spec.labels.insert("n".into(), number.to_string())),
            4 => spec.update.parallelism = 1 + u32::try_from(world.roll(3)).expect("small"),
            5 => spec.template.placement.constraints = vec!["node.hostname!=nowhere".parse().expect("one")],
            6 => spec.template.placement.constraints = Vec::new(),
            7 => spec.update.order = UpdateOrder::StartFirst,
            _ => spec.template.force += 1,
        }
    }
    spec
}

#[test]
fn a_preview_names_exactly_the_replicas_that_the_change_replaces_and_stops() {
    let mut world = World::new(44);
    for _ in 0..3 {
        world.join_node();
    }
    let mut first = spec("web", 3);
    first.update.monitor = Default::default();
    first.update.standby = Some(Default::default());
    world.admin(Request::CreateService(Arc::new(first)));
    let id = world.store(ONE).service_by_name("web").expect("made").id;
    world.until("it runs", |world| is_settled(world, id));
    for number in 0..CHANGES {
        let present = service(&world, id);
        let (expected, old) = (present.generation, present.spec.clone());
        let spec = Arc::new(changed(&mut world, &old, number));
        let change = Request::UpdateService {
            service: id.to_string(),
            expected,
            spec: spec.clone(),
            keeps_image: false,
        };
        let applied = world.store(ONE).applied();
        let Response::Preview(preview) = world.admin(Request::Preview(Box::new(change.clone()))) else {
            panic!("no preview")
        };
        assert_eq!(service(&world, id).generation, expected, "nothing was done");
        assert!(world.store(ONE).applied() - applied < 5, "nor recorded");

        let before = active(&world, id);
        world.admin(change);
        world.until("the change is done", |world| is_settled(world, id));
        let after = active(&world, id);
        let gone: BTreeSet<Slot> = before.difference(&after).map(|(slot, _)| *slot).collect();
        let slots: BTreeSet<Slot> = after.iter().map(|(slot, _)| *slot).collect();
        let told = |tasks: &[PreviewedTask]| tasks.iter().map(|task| task.slot).collect::<BTreeSet<_>>();
        let what = format!("change {number}: {:?} to {spec:?}", Generation(expected.0));
        assert_eq!(told(&preview.replaced), gone.intersection(&slots).copied().collect(), "{what}");
        assert_eq!(told(&preview.stopped), gone.difference(&slots).copied().collect(), "{what}");
    }
}

#[test]
fn a_preview_is_not_refused_for_the_generation_that_it_names() {
    let mut world = World::new(45);
    world.join_node();
    world.admin(Request::CreateService(Arc::new(spec("web", 1))));
    let id = world.store(ONE).service_by_name("web").expect("made").id;
    world.until("it runs", |world| is_settled(world, id));
    let mut next = ServiceSpec::clone(&service(&world, id).spec);
    next.template.force += 1;
    let next = Arc::new(next);
    let update = |expected| Request::UpdateService {
        service: "web".into(),
        expected,
        spec: next.clone(),
        keeps_image: false,
    };
    let before = service(&world, id).generation;
    world.admin(update(before));
    let Response::Preview(preview) = world.admin(Request::Preview(Box::new(update(before)))) else {
        panic!("no preview")
    };
    assert_eq!(preview.changes, Some(false));
}
