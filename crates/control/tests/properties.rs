//! Random clusters, random faults, and what must hold after every plan. Each plan is also compared with that of a control
//! loop without memory, and the kept view of the nodes with one built anew (see `common`).

mod common;

use std::{collections::BTreeMap, time::Duration};

use common::{World, facts};
use control::Control;
use model::{
    command::{Command, Decision},
    id::{NodeId, ServiceId, TaskId},
    node::{Availability, NodeSpec, NodeState},
    service::{
        FailureAction, Mode, RolloutState, Service, ServiceSpec, Slot, UpdateOrder,
        container::PortSpec,
        task::{DesiredState, Health, Task, TaskState},
    },
};
use proptest::prelude::*;

#[derive(Debug, Clone)]
enum Op {
    Down(usize),
    Up(usize),
    Availability(usize, Availability),
    Label(usize, bool),
    Engine(usize, bool),
    Join,
    Forget(usize),
    Create(Shape),
    Scale(usize, u32),
    Image(usize, &'static str),
    Rollback(usize),
    Remove(usize),
    Health(usize, Health),
    Crash(usize),
    Agents,
    Advance(u64),
    Decide,
}

/// A service to create.
#[derive(Debug, Clone, Default)]
struct Shape {
    global: bool,
    replicas: u32,
    start_first: bool,
    parallelism: u32,
    rollback: bool,
    monitor: u64,
    delay: u64,
    pinned: bool,
    spread: bool,
    port: bool,
    cpu: u64,
    max: u32,
    gpus: u32,
    licences: u32,
}

fn shape() -> impl Strategy<Value = Shape> {
    let flags = (
        prop::bool::weighted(0.2),
        any::<bool>(),
        any::<bool>(),
        prop::bool::weighted(0.2),
        any::<bool>(),
        prop::bool::weighted(0.2),
    );
    let numbers = (0u32..6, 1u32..3, 0u64..3, 0u64..3, 0u64..900, prop::sample::select(vec![0, 0, 0, 1, 2]));
    let counted = prop::sample::select(vec![(0, 0), (0, 0), (1, 0), (2, 0), (0, 1), (1, 2)]);
    (flags, numbers, counted).prop_map(|(flags, numbers, (gpus, licences))| Shape {
        global: flags.0,
        start_first: flags.1,
        rollback: flags.2,
        pinned: flags.3,
        spread: flags.4,
        port: flags.5,
        replicas: numbers.0,
        parallelism: numbers.1,
        monitor: numbers.2,
        delay: numbers.3,
        cpu: numbers.4,
        max: numbers.5,
        gpus,
        licences,
    })
}

fn op() -> impl Strategy<Value = Op> {
    use Availability::{Active, Drain, Pause};
    let images = vec!["app:1", "app:2", "app:3", "sick:1", "crashes:1", "refused:1", "slow:1"];
    prop_oneof![
        2 => (0usize..8).prop_map(Op::Down),
        2 => (0usize..8).prop_map(Op::Up),
        2 => (0usize..8, prop::sample::select(vec![Active, Active, Pause, Drain]))
            .prop_map(|(node, availability)| Op::Availability(node, availability)),
        1 => (0usize..8, any::<bool>()).prop_map(|(node, on)| Op::Label(node, on)),
        1 => (0usize..8, prop::bool::weighted(0.7)).prop_map(|(node, on)| Op::Engine(node, on)),
        1 => Just(Op::Join),
        1 => (0usize..8).prop_map(Op::Forget),
        2 => shape().prop_map(Op::Create),
        2 => (0usize..6, 0u32..7).prop_map(|(service, replicas)| Op::Scale(service, replicas)),
        3 => (0usize..6, prop::sample::select(images)).prop_map(|(service, image)| Op::Image(service, image)),
        1 => (0usize..6).prop_map(Op::Rollback),
        1 => (0usize..6).prop_map(Op::Remove),
        3 => (0usize..20, prop::sample::select(vec![Health::None, Health::Starting, Health::Unhealthy]))
            .prop_map(|(task, health)| Op::Health(task, health)),
        1 => (0usize..20).prop_map(Op::Crash),
        10 => Just(Op::Agents),
        5 => (1u64..20).prop_map(Op::Advance),
        14 => Just(Op::Decide),
    ]
}

fn spec(name: String, shape: &Shape) -> ServiceSpec {
    let mut spec = ServiceSpec { name, ..ServiceSpec::default() };
    spec.mode = if shape.global { Mode::Global } else { Mode::Replicated(shape.replicas) };
    let template = &mut spec.template;
    template.container.image = "app:1".into();
    template.container.resources.cpu_reserve_millis = shape.cpu;
    template.placement.max_per_node = shape.max;
    template.container.counted = [("gpu".into(), shape.gpus), ("licence".into(), shape.licences)].into();
    template.container.counted.retain(|_, count| *count > 0);
    if shape.port {
        template.container.ports =
            vec![PortSpec { target: 80, published: 8_080, protocol: Default::default(), address: None }];
    }
    if shape.pinned {
        template.placement.constraints.push("node.labels.on==yes".parse().expect("a constraint"));
    }
    if shape.spread {
        template.placement.spread.push("node.labels.rack".parse().expect("an attribute"));
    }
    spec.update.order = if shape.start_first { UpdateOrder::StartFirst } else { UpdateOrder::StopFirst };
    spec.update.parallelism = shape.parallelism;
    spec.update.monitor = Duration::from_secs(shape.monitor);
    spec.update.delay = Duration::from_secs(shape.delay);
    // Longer than any run: what is given up by a deadline is not counted, and is tested by scripts.
    spec.update.progress_deadline = Duration::from_secs(100_000);
    spec.update.failure_action = if shape.rollback { FailureAction::Rollback } else { FailureAction::Pause };
    spec
}

fn join(world: &mut World) {
    join_with(world, 2);
}

fn join_with(world: &mut World, licences: u32) {
    let number = world.store.node_count();
    let mut spec = NodeSpec::default();
    spec.labels.insert("rack".into(), (number % 2).to_string());
    spec.labels.insert("on".into(), "yes".into());
    spec.resources.insert("licence".into(), licences);
    let mut facts = facts(&format!("n{number}"), 4_000, 8_000);
    facts.devices = ["a.org/gpu=0", "b.org/gpu=0"].map(str::to_owned).into();
    world.join(facts, spec);
}

fn apply(world: &mut World, op: &Op) {
    let nodes: Vec<NodeId> = world.store.nodes().map(|node| node.id).collect();
    let services: Vec<ServiceId> =
        world.store.services().filter(|service| !service.removing).map(|service| service.id).collect();
    let node = |index: &usize| nodes.get(index % nodes.len().max(1)).copied();
    let service = |index: &usize| services.get(index % services.len().max(1)).copied();
    match op {
        Op::Down(index) => node(index).into_iter().for_each(|id| world.down(id)),
        Op::Up(index) => node(index).into_iter().for_each(|id| world.up(id)),
        Op::Availability(index, to) => {
            node(index).into_iter().for_each(|id| world.change_node(id, |spec| spec.availability = *to));
        }
        Op::Label(index, on) => node(index).into_iter().for_each(|id| {
            let value = if *on { "yes" } else { "no" };
            world.change_node(id, |spec| {
                spec.labels.insert("on".into(), value.into());
            });
        }),
        Op::Engine(index, on) => node(index).into_iter().for_each(|id| {
            let node = world.store.node(id).expect("listed").clone();
            let facts = model::node::Facts { engine_ok: *on, ..node.facts };
            world.must(Command::NodeFacts { id, incarnation: node.incarnation, facts });
        }),
        Op::Join if nodes.len() < 8 => join(world),
        Op::Forget(index) if nodes.len() > 2 => node(index).into_iter().for_each(|id| {
            world.must(Command::RemoveNode { id, force: true });
        }),
        Op::Create(shape) if services.len() < 6 => {
            let name = format!("s{}", world.now.0);
            world.create(spec(name, shape));
        }
        Op::Scale(index, replicas) => service(index).into_iter().for_each(|id| {
            let _ = world.commit(Command::ScaleServices(vec![(id, *replicas)]));
        }),
        Op::Image(index, image) => service(index).into_iter().for_each(|id| {
            world.update(id, |spec| spec.template.container.image = (*image).into());
        }),
        Op::Rollback(index) => service(index).into_iter().for_each(|id| {
            let _ = world.commit(Command::RollbackService { id, to: None, note: Default::default() });
        }),
        Op::Remove(index) => service(index).into_iter().for_each(|id| {
            world.must(Command::RemoveService { id });
        }),
        Op::Health(index, health) => running(world, *index).into_iter().for_each(|id| {
            world.report(id, |observed| observed.health = *health);
        }),
        Op::Crash(index) => running(world, *index).into_iter().for_each(|id| {
            world.report(id, |observed| {
                observed.state = TaskState::CrashLoop;
                observed.restarts += 1;
            });
        }),
        Op::Agents => {
            world.agents();
        }
        Op::Advance(seconds) => world.advance(Duration::from_secs(*seconds)),
        Op::Decide => decide(world),
        Op::Join | Op::Forget(_) | Op::Create(_) => {}
    }
}

fn running(world: &World, index: usize) -> Option<TaskId> {
    let heard = |task: &&Task| {
        let node = task.node.and_then(|id| world.store.node(id));
        task.observed.state == TaskState::Running && node.is_some_and(|node| node.state == NodeState::Ready)
    };
    world.store.tasks().filter(heard).nth(index).map(|task| task.id)
}

/// One plan, with everything that must hold for it.
fn decide(world: &mut World) {
    let before = world.store.clone();
    let healthy_before: BTreeMap<ServiceId, Vec<Task>> = before
        .services()
        .map(|service| {
            let tasks = before.tasks_of_service(service.id).filter(|task| world.is_healthy(task));
            (service.id, tasks.cloned().collect())
        })
        .collect();
    let (plan, rejected) = world.decide();
    assert!(rejected.is_empty(), "refused: {rejected:?} of {:?}", plan.decisions);
    placements_hold(world, &before, &plan.decisions);
    slots_are_single(world);
    containers_are_single(world);
    for (id, healthy) in healthy_before {
        availability_holds(world, &before, id, &healthy, &plan.decisions);
    }
}

/// Reservations, ports, limits per node, constraints.
fn placements_hold(world: &World, before: &store::Store, decisions: &[Decision]) {
    for node in world.store.nodes() {
        let (cpu, memory) = world.store.reserved_on(node.id);
        assert!(cpu <= node.facts.cpu_millis && memory <= node.facts.memory, "{} over-committed", node.id);
        let (mut ports, mut licences, mut devices) = (0, 0, Vec::new());
        for task in world.store.tasks_on_node(node.id).filter(|task| task.may_have_container()) {
            let template = world.service(task.service).template_of(task.template).expect("kept while in use");
            ports += template.container.ports.len();
            let asked = |name: &str| template.container.counted.get(name).copied().unwrap_or_default();
            licences += asked("licence");
            assert_eq!(task.devices.len(), asked("gpu") as usize, "task {} has other devices", task.id);
            devices.extend(&task.devices);
        }
        assert!(licences <= 2, "{licences} licences are given out on {}", node.id);
        let known = devices.iter().all(|device| node.facts.devices.contains(*device));
        let distinct: std::collections::BTreeSet<_> = devices.iter().collect();
        assert!(known && distinct.len() == devices.len(), "on {} {devices:?} are given out", node.id);
        assert!(ports <= 1, "port 8080 is given out {ports} times on {}", node.id);
    }
    for decision in decisions {
        let (id, node) = match decision {
            Decision::CreateTask { id, node: Some(node), .. } | Decision::AssignTask { id, node, .. } => {
                (id, node)
            }
            _ => continue,
        };
        let task = world.store.task(*id).expect("just decided");
        let node = before.node(*node).expect("chosen from the store");
        let template = world.service(task.service).template_of(task.template).expect("kept while in use");
        assert!(node.state == NodeState::Ready && node.spec.availability == Availability::Active);
        assert!(node.facts.engine_ok);
        assert!(template.placement.constraints.iter().all(|constraint| constraint.admits(node)));
        let most = template.placement.max_per_node as usize;
        let mine = |other: &&Task| other.service == task.service && other.may_have_container();
        assert!(most == 0 || world.store.tasks_on_node(node.id).filter(mine).count() <= most);
    }
}

/// I4: one active task per slot, two during a start-first replacement.
fn slots_are_single(world: &World) {
    for service in world.store.services() {
        let most = if service.spec.update.order == UpdateOrder::StartFirst { 2 } else { 1 };
        for (slot, tasks) in world.active(service.id) {
            assert!(
                tasks.len() <= most,
                "{} slot {slot} has {} active tasks",
                service.spec.name,
                tasks.len()
            );
        }
    }
}

/// I5: on nodes that can be heard, one container per slot may run, two during a start-first replacement. Not counted are
/// tasks that were replaced while their node was down and that its agent has not stopped yet since it is back.
/// Nor those that a drain or a start-first replacement has left behind on an engine that does not
/// answer.
fn containers_are_single(world: &World) {
    for service in world.store.services() {
        let start_first = service.spec.update.order == UpdateOrder::StartFirst;
        let most = if start_first { 2 } else { 1 };
        let mut slots: BTreeMap<Slot, usize> = BTreeMap::new();
        for task in world.store.tasks_of_service(service.id).filter(|task| task.may_have_container()) {
            let Some(node) = task.node.and_then(|id| world.store.node(id)) else { continue };
            let returned = task.desired == DesiredState::Stopped && task.created < node.since;
            let is_left = task.desired == DesiredState::Stopped
                && (start_first || node.spec.availability == Availability::Drain)
                && !node.facts.engine_ok;
            if node.state == NodeState::Ready && !returned && !is_left {
                *slots.entry(task.slot).or_default() += 1;
            }
        }
        for (slot, containers) in slots {
            assert!(containers <= most, "slot {slot} of {} may run {containers}", service.spec.name);
        }
    }
}

/// I11: the plan's own stops keep enough replicas healthy. Not counted are slots that wait for a
/// node that is down, and slots whose task no node can take; in a rollout only if they have had no
/// place since it began.
fn availability_holds(
    world: &World,
    before: &store::Store,
    id: ServiceId,
    healthy: &[Task],
    decisions: &[Decision],
) {
    let service = before.service(id).expect("listed");
    if service.removing || service.spec.mode == Mode::Global {
        return;
    }
    let stopped =
        |task: &&Task| decisions.iter().any(|d| matches!(d, Decision::StopTask { id, .. } if *id == task.id));
    let wanted = |task: &&Task| matches!(task.slot, Slot::Replica(number) if service.rank(number).is_some());
    let stops: Vec<&Task> = healthy.iter().filter(wanted).filter(stopped).collect();
    if stops.is_empty() {
        return;
    }
    let fit = |slot: Slot| world.store.tasks_of_slot(id, slot).any(|task| world.is_healthy(task));
    let updating = service
        .rollout
        .as_ref()
        .is_some_and(|rollout| matches!(rollout.state, RolloutState::Updating | RolloutState::RollingBack));
    let refused = |task: &Task| task.pending.as_ref().is_some_and(|reason| !reason.filters.is_empty());
    if service.spec.update.order == UpdateOrder::StartFirst {
        // A drained node ends empty although its task's successor has no room anywhere.
        let nowhere = |slot: Slot| {
            let mut active = before.tasks_of_slot(id, slot).filter(|task| task.is_active());
            !updating && active.any(|task| task.node.is_none() && refused(task))
        };
        for task in stops.iter().filter(|task| !nowhere(task.slot)) {
            assert!(fit(task.slot), "start-first left slot {} without a healthy task", task.slot);
        }
        return;
    }
    let down = |task: &Task| {
        task.node.and_then(|node| before.node(node)).is_some_and(|node| node.state == NodeState::Down)
    };
    let waits = |slot: Slot| {
        let mut active = before.tasks_of_slot(id, slot).filter(|task| task.is_active()).peekable();
        active.peek().is_some() && active.all(down)
    };
    let homeless = |slot: Slot| {
        let mut active = before.tasks_of_slot(id, slot).filter(|task| task.is_active()).peekable();
        let ended = before.tasks_of_slot(id, slot).filter(|task| !task.is_active());
        let had_no_room =
            ended.max_by_key(|task| (task.created, task.id)).is_some_and(|task| task.node.is_none());
        let started = service.rollout.as_ref().map(|rollout| rollout.started);
        let was_gone =
            |task: &Task| task.desired == DesiredState::Stopped && (Some(task.since) < started || down(task));
        let was_empty = before.tasks_of_slot(id, slot).all(|task| task.node.is_none() || was_gone(task));
        (!updating || had_no_room || was_empty)
            && active.peek().is_some()
            && active.all(|task| task.node.is_none() && refused(task))
    };
    let slots = service.slots().map(Slot::Replica);
    let counted: Vec<Slot> = slots.filter(|slot| !waits(*slot) && !homeless(*slot)).collect();
    let left = counted.iter().filter(|slot| fit(**slot)).count();
    let least = counted.len().saturating_sub(service.spec.update.parallelism as usize);
    let (of, tasks) = (counted.len(), || described(before, service));
    assert!(left >= least, "{left} healthy of {of}, at least {least} promised\n{}{decisions:?}", tasks());
}

/// The rollout and the tasks of a service, one a line.
fn described(store: &store::Store, service: &Service) -> String {
    let rollout = service.rollout.as_ref().map(|it| (it.state, it.target, it.started));
    let line = |task: &Task| {
        let Task { id, slot, template, node, desired, created, since, .. } = task;
        let state = task.observed.state;
        format!("{id} slot {slot} {template:?} on {node:?} {desired:?} {state} {} {}\n", created.0, since.0)
    };
    format!("{rollout:?}\n") + &store.tasks_of_service(service.id).map(line).collect::<String>()
}

/// Everything healed: every service is whole, and nobody has anything left to decide.
fn heal(world: &mut World) {
    // Room for the old and the new replicas of every service side by side.
    (0..2).for_each(|_| join(world));
    let nodes: Vec<NodeId> = world.store.nodes().map(|node| node.id).collect();
    for id in nodes {
        world.change_node(id, |spec| {
            spec.availability = Availability::Active;
            spec.labels.insert("on".into(), "yes".into());
        });
        let node = world.store.node(id).expect("listed").clone();
        let facts = model::node::Facts { engine_ok: true, ..node.facts };
        world.must(Command::NodeUp { id, incarnation: node.incarnation, facts });
    }
    let services: Vec<ServiceId> =
        world.store.services().filter(|service| !service.removing).map(|service| service.id).collect();
    for id in &services {
        world.update(*id, |spec| {
            spec.template.container.image = "app:final".into();
            spec.template.container.resources.cpu_reserve_millis = 10;
            spec.template.container.ports.clear();
            spec.template.container.counted.clear();
            spec.template.placement.max_per_node = 0;
            spec.update.order = UpdateOrder::StartFirst;
        });
    }
    for _ in 0..40 {
        world.settle();
        world.advance(Duration::from_secs(61));
    }
    for service in world.store.services() {
        assert!(!service.removing, "{} was never dropped", service.spec.name);
        let wanted = match service.spec.mode {
            Mode::Replicated(replicas) => replicas as usize,
            Mode::Global => world.store.node_count(),
        };
        assert_eq!(world.healthy(service.id), wanted, "{} is not whole", service.spec.name);
        assert_eq!(world.active(service.id).len(), wanted);
        let state = service.rollout.as_ref().map(|rollout| rollout.state);
        assert!(matches!(state, Some(RolloutState::Done)), "{} ended as {state:?}", service.spec.name);
        for slot in world.active(service.id).keys() {
            let ended =
                world.store.tasks_of_slot(service.id, *slot).filter(|t| t.observed.state.is_terminal());
            assert!(ended.count() <= 5, "history is bounded");
        }
    }
    assert!(world.plan().decisions.is_empty(), "converged, and still deciding");
    world.control.mark_all();
    assert!(world.plan().decisions.is_empty(), "a new leader decides something in a converged cluster");
    assert!(Control::new().decide(&world.store, world.now, &mut world.ids).decisions.is_empty());
}

proptest! {
    #![proptest_config(common::cases(128))]

    #[test]
    fn whatever_happens_no_promise_is_broken_and_it_heals(
        nodes in 1usize..5,
        shapes in prop::collection::vec(shape(), 1..4),
        ops in prop::collection::vec(op(), 0..150),
    ) {
        let mut world = World::new();
        (0..nodes).for_each(|_| join(&mut world));
        for (number, shape) in shapes.iter().enumerate() {
            world.create(spec(format!("first{number}"), shape));
        }
        ops.iter().for_each(|op| apply(&mut world, op));
        heal(&mut world);
    }

    #[test]
    fn equal_nodes_differ_by_one_replica_at_most(
        nodes in 1usize..90,
        replicas in prop::collection::vec(0u32..300, 1..4),
    ) {
        let mut world = World::new();
        (0..nodes).for_each(|number| { world.join(facts(&format!("n{number}"), 4_000, 8_000), NodeSpec::default()); });
        for (number, replicas) in replicas.into_iter().enumerate() {
            let mut spec = ServiceSpec { name: format!("s{number}"), ..ServiceSpec::default() };
            spec.mode = Mode::Replicated(replicas);
            let id = world.create(spec);
            world.decide_all();
            prop_assert!(difference(&world, Some(id)) <= 1);
            prop_assert!(difference(&world, None) <= 1);
        }
    }

    #[test]
    fn scaling_down_keeps_what_works_and_scaling_up_leaves_it_alone(
        nodes in 1usize..6,
        sick in prop::collection::vec(any::<bool>(), 1..20),
        left in 0u32..20,
        more in 0u32..5,
    ) {
        let mut world = World::new();
        (0..nodes).for_each(|number| { world.join(facts(&format!("n{number}"), 4_000, 8_000), NodeSpec::default()); });
        let mut spec = ServiceSpec { name: "web".into(), ..ServiceSpec::default() };
        spec.mode = Mode::Replicated(sick.len() as u32);
        let id = world.create(spec);
        world.settle();
        let tasks: Vec<TaskId> = world.store.tasks_of_service(id).map(|task| task.id).collect();
        for (task, _) in tasks.into_iter().zip(&sick).filter(|(_, sick)| **sick) {
            world.report(task, |observed| observed.health = Health::Unhealthy);
        }
        let healthy = world.healthy(id);
        let left = left.min(sick.len() as u32);
        world.must(Command::ScaleServices(vec![(id, left)]));
        world.settle();
        prop_assert_eq!(world.healthy(id), healthy.min(left as usize));
        let kept: Vec<Slot> = world.active(id).into_keys().collect();
        prop_assert_eq!(kept.len(), left as usize);
        world.must(Command::ScaleServices(vec![(id, left + more)]));
        world.settle();
        let now = world.active(id);
        prop_assert_eq!(now.len(), (left + more) as usize);
        prop_assert!(kept.iter().all(|slot| now.contains_key(slot)));
        // The lowest free numbers are filled first.
        let numbers = now.keys().map(|slot| if let Slot::Replica(number) = slot { *number } else { 0 });
        let highest = kept.iter().map(|slot| if let Slot::Replica(number) = slot { *number } else { 0 }).max();
        prop_assert!(numbers.max().unwrap_or(0) <= highest.unwrap_or(0).max(left + more));
    }

    #[test]
    fn a_rollout_leaves_the_replicas_spread(
        nodes in 1usize..9,
        replicas in 1u32..30,
        parallelism in 1u32..5,
        start_first in any::<bool>(),
    ) {
        let mut world = World::new();
        (0..nodes).for_each(|number| { world.join(facts(&format!("n{number}"), 4_000, 8_000), NodeSpec::default()); });
        let mut spec = ServiceSpec { name: "web".into(), ..ServiceSpec::default() };
        spec.mode = Mode::Replicated(replicas);
        spec.update.parallelism = parallelism;
        spec.update.monitor = Duration::ZERO;
        spec.update.order = if start_first { UpdateOrder::StartFirst } else { UpdateOrder::StopFirst };
        let id = world.create(spec);
        world.settle();
        world.update(id, |spec| spec.template.container.image = "app:2".into());
        world.settle();
        let state = world.service(id).rollout.as_ref().map(|rollout| rollout.state);
        prop_assert_eq!(state, Some(RolloutState::Done));
        prop_assert!(difference(&world, Some(id)) <= 1);
    }
}

/// How many more active tasks (of one service) the fullest node has than the emptiest.
fn difference(world: &World, id: Option<ServiceId>) -> u32 {
    let mut loads: BTreeMap<NodeId, u32> = world.store.nodes().map(|node| (node.id, 0)).collect();
    let counted = |task: &&Task| task.is_active() && id.is_none_or(|id| task.service == id);
    for task in world.store.tasks().filter(counted) {
        *loads.entry(task.node.expect("placed")).or_default() += 1;
    }
    loads.values().max().copied().unwrap_or(0) - loads.values().min().copied().unwrap_or(0)
}

#[test]
fn many_replicas_that_wait_hide_no_other_service() {
    let mut world = World::new();
    for (name, replicas) in [("many", 150), ("one", 1)] {
        let mut spec =
            ServiceSpec { name: name.into(), mode: Mode::Replicated(replicas), ..ServiceSpec::default() };
        spec.template.container.image = "web:1".into();
        world.create(spec);
    }
    world.settle();
    let waiting = control::waiting(&world.store);
    let last: Vec<&str> = waiting[99..].iter().map(|waiting| &*waiting.what).collect();
    assert_eq!(last, ["service many slot 100", "service one slot 1", "50 more replicas"]);
}

#[test]
fn a_problem_of_a_node_is_dated_from_its_own_beginning() {
    const DAY: Duration = Duration::from_secs(86_400);
    let mut world = World::new();
    let id = world.join(facts("a", 1_000, 1 << 30), NodeSpec::default());
    // The age of the problem in whole days, a day after the report.
    let mut report = |engine_ok, problems: &[&str]| {
        let node = world.store.node(id).expect("joined").clone();
        let problems = problems.iter().map(|problem| model::legacy::translate(problem)).collect();
        let facts = model::node::Facts { engine_ok, problems, ..node.facts };
        world.must(Command::NodeFacts { id, incarnation: node.incarnation, facts });
        world.advance(DAY);
        world.up(id);
        let since = control::waiting(&world.store).first()?.since;
        Some(world.store.time().since(since).as_secs() / DAY.as_secs())
    };
    assert_eq!(report(true, &[]), None);
    assert_eq!(report(true, &["port 80 is taken"]), Some(1));
    assert_eq!(report(true, &["port 80 is taken", "port 81 is taken"]), Some(2));
    assert_eq!(report(false, &["port 80 is taken"]), Some(1));
}

#[test]
fn replica_that_never_had_room_is_none_that_a_release_has_stopped() {
    use Op::{Agents, Decide, Image, Scale};
    let mut world = World::new();
    (0..3).for_each(|_| join(&mut world));
    world.create(spec("web".into(), &Shape { replicas: 3, parallelism: 1, max: 1, ..Shape::default() }));
    let ops = [Decide, Agents, Scale(0, 4), Image(0, "app:2"), Decide, Decide];
    ops.iter().for_each(|op| apply(&mut world, op));
    assert_eq!(world.healthy(ServiceId(1)), 2);
}

#[test]
fn skipped_replica_is_still_behind_when_its_late_successor_is_lost() {
    use Op::{Agents, Decide, Down, Image, Join};
    let plain = Shape { parallelism: 1, ..Shape::default() };
    let licensed = Shape { replicas: 2, max: 1, licences: 1, ..plain.clone() };
    let with_gpus = Shape { replicas: 3, start_first: true, rollback: true, gpus: 2, ..plain.clone() };
    let mut world = World::new();
    join(&mut world);
    for (number, shape) in [plain, licensed, with_gpus].iter().enumerate() {
        world.create(spec(format!("first{number}"), shape));
    }
    let fails = [Decide, Agents, Image(2, "sick:1"), Join, Decide, Agents, Decide, Decide, Decide, Agents];
    let goes_back = [Decide, Down(0), Agents, Decide, Decide, Join, Decide, Down(2), Decide];
    fails.iter().chain(&goes_back).for_each(|op| apply(&mut world, op));
    heal(&mut world);
}

/// A service that none of twenty new nodes takes, with reasons of which some hundreds fill a plan.
fn with_long_reasons(world: &mut World, replicas: u32) -> ServiceId {
    let mut web = spec("web".into(), &Shape { replicas, parallelism: 1, ..Shape::default() });
    for number in 0..20 {
        let host = format!("{number}-{}", "x".repeat(50));
        world.join(facts(&host, 1, 1), NodeSpec::default());
        web.template.placement.constraints.push(format!("node.hostname!={host}").parse().expect("valid"));
    }
    world.create(web)
}

#[test]
fn the_reasons_of_a_plan_fit_into_an_entry_of_the_log() {
    let mut world = World::new();
    with_long_reasons(&mut world, 5_000);
    let decided = world.decide().0.decisions.len();
    assert!((1..2_000).contains(&decided), "{decided}");
    assert!(!world.decide().0.decisions.is_empty(), "the rest follows");
}

#[test]
fn a_drain_is_not_forgotten_over_a_full_plan() {
    let mut world = World::new();
    let node = world.join(facts("a", 1, 1), NodeSpec::default());
    let web = with_long_reasons(&mut world, 1);
    world.settle();
    assert_eq!(world.healthy(web), 1);
    world.change_node(node, |spec| spec.availability = Availability::Drain);
    world.must(Command::ScaleServices(vec![(web, 800)]));
    world.decide_all();
    assert_eq!(world.healthy(web), 0);
}

#[test]
fn a_long_queue_gets_the_room_of_a_task_that_was_refused() {
    let mut world = World::new();
    join(&mut world);
    let whole_node = Shape { replicas: 1, parallelism: 1, cpu: 4_000, ..Shape::default() };
    let web = world.create(spec("web".into(), &whole_node));
    world.settle();
    let many = world.create(spec("many".into(), &Shape { replicas: 70, ..whole_node }));
    world.update(web, |spec| spec.template.container.image = "app:2".into());
    world.decide_all();
    world.agents();
    let successor = world.plan();
    world.must(Command::ScaleServices(vec![(web, 0)]));
    // Not by `decide`, which looks at everything after a refusal. A manager does not.
    assert!(!world.commit(Command::Decide(successor.decisions)).1.is_empty());
    world.settle();
    assert_eq!(world.healthy(many), 1);
}

#[test]
fn skipped_replica_is_still_behind_when_its_successor_gets_another_reason_to_wait() {
    use Op::{Agents, Create, Decide, Down, Image, Up};
    let gpu = Shape { global: true, parallelism: 1, gpus: 1, ..Shape::default() };
    let mut world = World::new();
    // Only the second node has room for a successor.
    [2, 4].into_iter().for_each(|licences| join_with(&mut world, licences));
    let web = world.create(spec("web".into(), &Shape { start_first: true, licences: 2, ..gpu.clone() }));
    [Decide, Agents, Down(0), Image(0, "app:2")].iter().for_each(|op| apply(&mut world, op));
    world.settle();
    [Up(0), Decide, Decide, Create(gpu), Decide, Decide].iter().for_each(|op| apply(&mut world, op));
    let message = &world.service(web).rollout.as_ref().expect("a rollout").message;
    assert!(message.as_str().starts_with("1 skipped"), "{message}");
    heal(&mut world);
}

#[test]
fn a_node_that_returns_and_is_lost_again_between_two_plans_is_looked_at() {
    use Op::{Decide, Down, Up};
    let mut world = World::new();
    (0..2).for_each(|_| join(&mut world));
    world.create(spec("web".into(), &Shape { replicas: 2, parallelism: 1, ..Shape::default() }));
    let ops = [Decide, Down(1), Down(0), Up(0), Decide, Up(1), Down(1), Decide];
    ops.iter().for_each(|op| apply(&mut world, op));
    heal(&mut world);
}

#[test]
fn a_paused_release_brings_back_the_replica_that_outlived_all_its_successors() {
    let mut world = World::new();
    (0..4).for_each(|_| join(&mut world));
    let shape = Shape { replicas: 1, parallelism: 1, start_first: true, ..Shape::default() };
    let web = world.create(spec("web".into(), &shape));
    world.settle();
    let old = world.store.tasks_of_service(web).next().expect("a replica").clone();
    // Enough successors to fill the history of the slot.
    for image in ["sick:1", "sick:2", "refused:1"] {
        apply(&mut world, &Op::Image(0, image));
        for _ in 0..10 {
            world.settle();
            world.advance(Duration::from_secs(5));
        }
    }
    world.must(Command::RemoveNode { id: old.node.expect("placed"), force: true });
    world.settle();
    assert_eq!(world.healthy(web), 1, "{}", described(&world.store, world.service(web)));
}

#[test]
fn a_release_notices_that_the_place_for_a_paused_replica_is_taken() {
    use Op::{Agents, Create, Decide, Image, Join};
    let one = Shape { replicas: 1, parallelism: 1, port: true, ..Shape::default() };
    let mut world = World::new();
    (0..2).for_each(|_| join(&mut world));
    world.create(spec("web".into(), &Shape { replicas: 2, ..one.clone() }));
    world.settle();
    let begins = [Op::Availability(1, Availability::Pause), Join, Image(0, "app:2"), Decide, Agents, Decide];
    // The first replica is up to date but not ready, so the paused one has to wait.
    let waits =
        [Agents, Op::Health(1, Health::Starting), Image(0, "app:3"), Image(0, "app:2"), Decide, Decide];
    begins.iter().chain(&waits).chain(&[Create(one), Decide, Decide]).for_each(|op| apply(&mut world, op));
    heal(&mut world);
}
