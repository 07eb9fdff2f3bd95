//! Volumes on their way to another node: the services are away for the last part only, and never
//! stay stopped.

use model::{
    access::identity::Identity,
    cluster::{Object, sealed::Clear},
    exec::{Exec, Work},
    id::NodeId,
    node::{Availability, Facts, session::AgentMessage},
    request::{ErrorCode, ExecEnd, NodeChange, Request},
    service::{
        Mode, ServiceSpec,
        container::{Mount, MountSource},
        item::{FileMount, ItemKind, ItemSpec},
        task::{DesiredState, Task, TaskState},
    },
    status::ReasonCode,
    volume::{BackupPlan, DataTask, DataWork, MoveStep, Snapshot, VolumeMove, VolumeSpec},
};

use crate::{
    volume_plans,
    world::{ONE, World, admin},
};

/// A service `db` that runs with a volume `data`, and another node.
pub fn world(seed: u64) -> (World, NodeId) {
    let mut world = volume_plans::world(seed);
    let spec = VolumeSpec { backup: None, ..volume_plans::volume(&world).spec };
    world.admin(Request::put(Object::Volume(spec.into())));
    let other = world.join_node();
    (world, other)
}

pub fn moving(world: &World) -> VolumeMove {
    *volume_plans::volume(world).spec.moving.expect("it was moved")
}

fn replicas(world: &World) -> Mode {
    world.store(ONE).services().next().expect("a service").spec.mode
}

fn ask(to: Option<NodeId>) -> Request {
    Request::MoveVolume { volume: "data".into(), to: to.map(|to| to.to_string()), replace: false }
}

/// Waits until a node is asked for the next piece of work, and lets it end.
pub fn work(world: &mut World, verb: &str, done: bool) {
    work_of(world, verb, done, Vec::new());
}

/// The same, with the snapshots that the node sees.
pub fn work_of(world: &mut World, verb: &str, done: bool, snapshots: Vec<Snapshot>) -> ExecEnd {
    world.until(verb, |world| !world.volume_work.is_empty());
    let [begun] = &world.volume_work.split_off(0)[..] else { panic!("more than one at a time") };
    assert_eq!(begun.verb, verb);
    let end = ExecEnd { done, outcome: "as it may be".into(), snapshots, ..begun.clone() };
    tell(world, &end);
    end
}

fn tell(world: &mut World, end: &ExecEnd) {
    let (manager, _) = world.running().next().expect("a manager");
    world.insist(Identity::Manager(manager), Request::NoteExec(Box::new(end.clone()))).expect("noted");
}

#[test]
fn services_stop_for_the_rest_of_the_data_and_start_where_it_is() {
    let (mut world, other) = world(311);
    world.admin(ask(Some(other)));
    let refused = world.insist(admin(), ask(Some(other))).expect_err("one at a time");
    assert_eq!(refused.code, ErrorCode::Conflict);
    for verb in ["copy", "copy"] {
        assert_eq!(replicas(&world), Mode::Replicated(1), "{verb}");
        work(&mut world, verb, true);
    }
    world.until("they stop", |world| moving(world).step >= MoveStep::Stop);
    assert_eq!(replicas(&world), Mode::Replicated(0));
    work(&mut world, "copy", true);
    world.until("it is done", |world| !moving(world).is_under_way());
    assert_eq!((moving(&world).problem, replicas(&world)), (String::new(), Mode::Replicated(1)));
    let homes = &world.store(ONE).cluster().expect("founded").settings.volume_homes;
    assert_eq!(homes.get("data"), Some(&other));
    let runs = |world: &World| world.store(ONE).tasks().any(|task| task.node == Some(other));
    world.until("it runs there", runs);
}

#[test]
fn freeze_that_opens_during_a_move_stops_no_service_and_leaves_none_stopped() {
    use model::node::freeze::{FreezeSpec, Window};
    for is_stopped in [false, true] {
        let (mut world, other) = world(311);
        world.admin(ask(Some(other)));
        work(&mut world, "copy", true);
        world.until("it catches up", |world| !world.volume_work.is_empty());
        if is_stopped {
            work(&mut world, "copy", true);
        }
        let from = world.store(ONE).time();
        let windows = vec![Window { from, until: from + std::time::Duration::from_secs(3600) }];
        let freeze = FreezeSpec { name: "beam".into(), windows, ..FreezeSpec::default() };
        world.admin(Request::put(Object::Freeze(freeze)));
        work(&mut world, "copy", true);
        world.until("it is over", |world| !moving(world).is_under_way());
        let VolumeMove { problem, services, .. } = moving(&world);
        assert_eq!((problem.is_empty(), !services.is_empty()), (is_stopped, is_stopped), "{problem}");
    }
}

#[test]
fn next_leader_goes_on_and_services_start_again_when_something_fails() {
    let (mut world, other) = world(312);
    world.admin(ask(Some(other)));
    work(&mut world, "copy", true);
    work(&mut world, "copy", true);
    world.until("a node copies the rest", |world| !world.volume_work.is_empty());
    world.crash(ONE);
    world.volume_work.clear();
    world.restart(ONE);
    work(&mut world, "copy", false);
    world.until("it is over", |world| !moving(world).is_under_way());
    assert_eq!((&*moving(&world).problem, replicas(&world)), ("as it may be", Mode::Replicated(1)));
    let homes = &world.store(ONE).cluster().expect("founded").settings.volume_homes;
    assert_eq!(homes.get("data"), Some(&moving(&world).from));
}

#[test]
fn move_that_is_given_up_starts_the_services_where_they_were() {
    let (mut world, other) = world(313);
    world.insist(admin(), ask(None)).expect_err("there is none");
    world.admin(ask(Some(other)));
    work(&mut world, "copy", true);
    work(&mut world, "copy", true);
    world.until("they stop", |world| moving(world).step >= MoveStep::Stop);
    world.admin(ask(None));
    assert_eq!((moving(&world).step, replicas(&world)), (MoveStep::Done, Mode::Replicated(1)));
    let runs =
        |task: &Task| task.observed.state == TaskState::Running && task.desired == DesiredState::Running;
    world.until("it runs again", |world| world.store(ONE).tasks().any(runs));
    world.admin(ask(Some(other)));
}

#[test]
fn move_that_follows_one_that_was_given_up_does_its_own_copy() {
    let (mut world, other) = world(313);
    world.admin(ask(Some(other)));
    world.until("a copy", |world| !world.volume_work.is_empty());
    let first = world.volume_work[0].stream;
    world.admin(ask(None));
    world.admin(ask(Some(other)));
    world.until("another copy", |world| matches!(&world.volume_work[..], [work] if work.stream != first));
}

#[test]
fn services_start_again_when_the_other_node_falls_silent_during_the_last_copy() {
    let (mut world, other) = world(314);
    world.admin(ask(Some(other)));
    work(&mut world, "copy", true);
    work(&mut world, "copy", true);
    world.until("the rest is copied", |world| !world.volume_work.is_empty());
    world.away.insert(other);
    world.hang_up(other);
    world.until("the copy is ended", |world| world.volume_work.is_empty());
    assert!(moving(&world).problem.ends_with("was lost"));
    assert_eq!(replicas(&world), Mode::Replicated(1));
}

#[test]
fn move_ends_when_the_node_of_the_volume_is_removed_and_no_other_begins() {
    let (mut world, other) = world(314);
    world.admin(ask(Some(other)));
    (0..2).for_each(|_| work(&mut world, "copy", true));
    world.until("the rest is copied", |world| !world.volume_work.is_empty());
    world.admin(Request::RemoveNode { node: moving(&world).from.to_string(), force: true });
    world.until("it is over", |world| !moving(world).is_under_way());
    assert_eq!((&*moving(&world).problem, replicas(&world)), ("its node was removed", Mode::Replicated(1)));
    let refused = world.insist(admin(), ask(Some(other))).expect_err("there is nothing to copy");
    assert!(refused.message.as_str().contains("was removed; to go on from a backup"), "{refused}");
}

#[test]
fn old_copy_is_neither_moved_nor_backed_up_for_the_volume_of_a_removed_node() {
    let (mut world, other) = world(314);
    let own = world.store(ONE).tasks().find_map(|task| task.node).expect("it runs");
    for node in [own, other] {
        let known = world.store(ONE).node(node).expect("joined").facts.clone();
        world.say(node, AgentMessage::Facts(Facts { volumes: ["data".into()].into(), ..known }));
    }
    world.until("both have it", |world| world.store(ONE).nodes().all(|it| it.facts.volumes.contains("data")));
    world.admin(Request::RemoveNode { node: own.to_string(), force: true });
    let third = world.join_node();
    let refused = world.insist(admin(), ask(Some(third))).expect_err("the service would start with it");
    assert!(refused.message.as_str().contains("was removed"), "{refused}");
    for node in [None, Some(other.to_string())] {
        let work = DataWork { task: DataTask::Backup, node, ..DataWork::default() };
        let exec = Box::new(Exec { work: Work::Data(Box::new(work)), ..Exec::default() });
        let refused =
            world.insist(admin(), Request::Exec { of: "data".into(), exec }).expect_err("it is old");
        assert!(refused.message.as_str().contains("was removed"), "{refused}");
    }
}

#[test]
fn move_of_a_volume_that_two_nodes_have_says_how_to_name_its_home() {
    let (mut world, other) = world(314);
    let own = world.store(ONE).tasks().find_map(|task| task.node).expect("it runs");
    for node in [own, other] {
        let known = world.store(ONE).node(node).expect("joined").facts.clone();
        world.say(node, AgentMessage::Facts(Facts { volumes: ["data".into()].into(), ..known }));
    }
    world.admin(Request::ScaleServices(vec![("db".into(), 0)]));
    world.run_for(std::time::Duration::from_secs(5));
    let refused = world.insist(admin(), ask(Some(other))).expect_err("either may be meant");
    assert!(refused.message.as_str().contains("orchctl volume set-home data NODE"), "{refused}");

    let mut each = (*world.store(ONE).service_by_name("db").expect("known").spec).clone();
    (each.name, each.mode, each.template.placement.max_per_node) = ("each".into(), Mode::Replicated(2), 1);
    world.admin(Request::RemoveService("db".into()));
    world.until("it is gone", |world| world.store(ONE).services().next().is_none());
    world.admin(Request::CreateService(each.into()));
    let refused = world.insist(admin(), ask(Some(other))).expect_err("either may be meant").message;
    assert!(
        refused.as_str().contains("service each has its own") && !refused.as_str().contains("set-home"),
        "{refused}"
    );
}

#[test]
fn copies_of_replicas_take_no_schedule_and_a_restore_names_its_node() {
    let (mut world, _) = world(314);
    let db = world.store(ONE).service_by_name("db").expect("known").clone();
    let mut each = (*db.spec).clone();
    (each.mode, each.template.placement.max_per_node) = (Mode::Replicated(2), 1);
    world.admin(Request::UpdateService {
        service: "db".into(),
        expected: db.generation,
        spec: each.into(),
        keeps_image: false,
    });
    world.until("both run", |world| world.store(ONE).last_written_on("data").len() == 2);
    let backup = Some(BackupPlan { schedule: "0 2 * * *".into(), ..BackupPlan::default() });
    let planned =
        Request::put(Object::Volume(VolumeSpec { backup, ..volume_plans::volume(&world).spec }.into()));
    let refused = world.insist(admin(), planned).expect_err("it would fail each time");
    assert!(refused.message.has(ReasonCode::ScheduleForCopies), "{refused}");

    let task = DataTask::Restore { snapshot: "latest".into(), replace: true };
    let exec =
        Exec { work: Work::Data(Box::new(DataWork { task, ..DataWork::default() })), ..Exec::default() };
    let restore = Request::Exec { of: "data".into(), exec: Box::new(exec) };
    for (replicas, has_copies) in [(2, true), (0, true), (1, false)] {
        world.admin(Request::ScaleServices(vec![("db".into(), replicas)]));
        world.run_for(std::time::Duration::from_secs(5));
        let asks =
            world.insist(admin(), restore.clone()).is_err_and(|it| it.message.as_str().contains("--to NODE"));
        assert_eq!(asks, has_copies, "{replicas} replicas");
    }
}

#[test]
fn service_is_not_moved_away_from_its_other_volume() {
    let (mut world, other) = world(315);
    let service = world.store(ONE).services().next().expect("a service").clone();
    let mut spec = (*service.spec).clone();
    let mounts = &mut spec.template.container.mounts;
    mounts.push(Mount {
        source: MountSource::Volume("logs".into()),
        target: "/logs".into(),
        ..mounts[0].clone()
    });
    world.admin(Request::UpdateService {
        service: "db".into(),
        expected: service.generation,
        spec: spec.into(),
        keeps_image: false,
    });
    world.run_for(std::time::Duration::from_secs(30));
    let refused = world.insist(admin(), ask(Some(other))).expect_err("one would be empty");
    assert!(refused.message.has(ReasonCode::MoveLeavesVolumes), "{refused:?}");

    // Stopped it may, and whatever the other node has of the second volume is not taken for it.
    let own = world.store(ONE).nodes().find(|node| node.id != other).expect("a node").clone();
    world.say(
        own.id,
        AgentMessage::Facts(Facts { volumes: ["data".into(), "logs".into()].into(), ..own.facts }),
    );
    world.admin(Request::ScaleServices(vec![("db".into(), 0)]));
    world.run_for(std::time::Duration::from_secs(5));
    world.admin(ask(Some(other)));
    while moving(&world).is_under_way() {
        work(&mut world, "copy", true);
        world.run_for(std::time::Duration::from_secs(5));
    }
    let homes = &world.store(ONE).cluster().expect("founded").settings.volume_homes;
    assert_eq!([homes.get("data"), homes.get("logs")], [Some(&other), Some(&own.id)]);
}

#[test]
fn end_of_a_copy_that_is_told_once_more_is_not_that_of_the_last_one() {
    let (mut world, other) = world(316);
    world.admin(ask(Some(other)));
    work(&mut world, "copy", true);
    let earlier = work_of(&mut world, "copy", true, Vec::new());
    world.until("the rest is copied", |world| !world.volume_work.is_empty());
    tell(&mut world, &earlier);
    world.run_for(std::time::Duration::from_secs(2));
    assert_eq!(moving(&world).step, MoveStep::CopyRest);
}

#[test]
fn services_start_again_when_a_move_is_given_up_while_they_are_being_stopped() {
    let (mut world, other) = world(317);
    world.admin(ask(Some(other)));
    work(&mut world, "copy", true);
    world.until("the second copy", |world| !world.volume_work.is_empty());
    let end = ExecEnd { done: true, outcome: "done".into(), ..world.volume_work.remove(0) };
    world.ask(ONE, Identity::Manager(ONE), Some(9_001), Request::NoteExec(Box::new(end)));
    world.ask(ONE, admin(), Some(9_002), ask(None));
    world.until("it is over", |world| !moving(world).is_under_way());
    assert_eq!((moving(&world).services.len(), replicas(&world)), (1, Mode::Replicated(1)));
}

#[test]
fn node_keeps_its_volumes_and_size_while_its_agent_has_not_reached_the_engine() {
    let (mut world, other) = world(318);
    let mut says = |engine: &str, volumes: &[&str]| {
        let volumes = volumes.iter().map(|name| (*name).to_owned()).collect();
        let known = world.store(ONE).node(other).expect("joined").facts.clone();
        let memory = if engine.is_empty() { 0 } else { 8 << 30 };
        world.say(other, AgentMessage::Facts(Facts { engine: engine.into(), volumes, memory, ..known }));
        world.run_for(std::time::Duration::from_secs(2));
        let facts = &world.store(ONE).node(other).expect("joined").facts;
        assert_eq!(facts.memory, 8 << 30);
        facts.volumes.len()
    };
    assert_eq!([says("28", &["wiki"]), says("", &[]), says("28", &[])], [1, 1, 0]);
}

#[test]
fn volume_that_is_lost_on_its_way_is_missed_and_its_copy_is_not_overwritten() {
    let (mut world, other) = world(341);
    let own = world.store(ONE).nodes().map(|node| node.id).find(|node| *node != other).expect("a node");
    let has = |world: &mut World, node, volumes: &[&str]| {
        let volumes = volumes.iter().map(|name| (*name).to_owned()).collect();
        let known = world.store(ONE).node(node).expect("joined").facts.clone();
        world.say(node, AgentMessage::Facts(Facts { engine: "28".into(), standby: true, volumes, ..known }));
        world.run_for(std::time::Duration::from_secs(2));
    };
    has(&mut world, own, &["data"]);
    world.admin(ask(Some(other)));
    has(&mut world, other, &["data.moving"]);
    has(&mut world, own, &[]);
    assert!(volume_plans::volume(&world).spec.lost.is_some());
    world.admin(ask(None));
    let refused = world.insist(admin(), ask(Some(other))).expect_err("the only copy");
    assert!(refused.message.as_str().contains("volume data.moving"), "{refused}");
    assert!(
        refused.message.as_str().contains("files/."),
        "a copy of the volume itself has only a link: {refused}"
    );
}

#[test]
fn volume_is_not_moved_to_a_node_where_its_service_could_not_start() {
    let (mut world, other) = world(331);
    let change = NodeChange { availability: Some(Availability::Pause), ..NodeChange::default() };
    world.admin(Request::UpdateNode { node: other.to_string(), change });
    let refused = world.insist(admin(), ask(Some(other))).expect_err("it would stay down");
    assert!(refused.message.as_str().starts_with("service db could not start on node"), "{refused:?}");
}

#[test]
fn volume_is_not_moved_to_a_node_where_its_cron_could_not_run() {
    let (mut world, other) = world(331);
    let mut job = (*world.store(ONE).service_by_name("db").expect("declared").spec).clone();
    (job.name, job.job) = (String::new(), Some(Default::default()));
    job.template.restart = model::service::RestartPolicy::retries(0);
    job.template.container.mounts[0].read_only = true;
    job.template.placement.constraints = vec![format!("node.id!={other}").parse().expect("a constraint")];
    let (name, schedule) = ("dump".into(), "1 1 1 1 *".into());
    world.admin(Request::put(Object::Cron(
        model::service::cron::CronSpec { name, schedule, job: job.into(), ..Default::default() }.into(),
    )));
    let refused = world.insist(admin(), ask(Some(other))).expect_err("every run would fail");
    assert!(refused.message.as_str().starts_with("cron dump could not run on node"), "{refused:?}");
}

#[test]
fn volume_is_neither_restored_nor_given_a_home_on_its_way() {
    let (mut world, other) = world(319);
    world.admin(ask(Some(other)));
    let mut settings = world.store(ONE).cluster().expect("founded").settings.clone();
    settings.volume_homes.insert("data".into(), other);
    let refused = world.insist(admin(), Request::SetSettings(settings)).expect_err("its end would undo that");
    assert!(refused.message.as_str().contains("is on its way"), "{refused}");
    let task = DataTask::Restore { snapshot: "latest".into(), replace: true };
    let exec =
        Exec { work: Work::Data(Box::new(DataWork { task, ..DataWork::default() })), ..Exec::default() };
    let refused = world.insist(admin(), Request::Exec { of: "data".into(), exec: Box::new(exec) });
    assert!(refused.expect_err("it would be the old copy").message.as_str().contains("is on its way"));
}

#[test]
fn volume_is_not_moved_while_it_is_restored() {
    let (mut world, other) = world(332);
    let task = DataTask::Restore { snapshot: "latest".into(), replace: true };
    let exec =
        Exec { work: Work::Data(Box::new(DataWork { task, ..DataWork::default() })), ..Exec::default() };
    world.ask(ONE, admin(), Some(9_001), Request::Exec { of: "data".into(), exec: Box::new(exec) });
    world.run_for(std::time::Duration::from_secs(1));
    let refused = world.insist(admin(), ask(Some(other))).expect_err("half of it would be copied");
    assert!(refused.message.as_str().contains("is being restored"), "{refused:?}");
}

fn db(world: &World, change: impl FnOnce(&mut ServiceSpec)) -> Request {
    let service = world.store(ONE).service_by_name("db").expect("declared");
    let mut spec = (*service.spec).clone();
    change(&mut spec);
    Request::UpdateService {
        service: "db".into(),
        expected: service.generation,
        spec: spec.into(),
        keeps_image: false,
    }
}

#[test]
fn service_with_a_volume_that_is_created_twice_exists_already() {
    let (mut world, _) = world(328);
    let spec = world.store(ONE).service_by_name("db").expect("declared").spec.clone();
    let mut refusal = |spec| world.insist(admin(), Request::CreateService(spec)).expect_err("refused").code;
    assert_eq!(refusal(spec.clone()), ErrorCode::AlreadyExists);
    assert_eq!(refusal(ServiceSpec { name: "other".into(), ..(*spec).clone() }.into()), ErrorCode::Invalid);
}

#[test]
fn move_ends_when_its_services_could_no_longer_start_on_the_other_node() {
    for copies_before in [1, 2] {
        let (mut world, other) = world(321);
        world.admin(ask(Some(other)));
        (0..copies_before).for_each(|_| work(&mut world, "copy", true));
        let change = NodeChange { availability: Some(Availability::Drain), ..NodeChange::default() };
        world.until("the next copy", |world| !world.volume_work.is_empty());
        world.admin(Request::UpdateNode { node: other.to_string(), change });
        work(&mut world, "copy", true);
        world.until("it is over", |world| !moving(world).is_under_way());
        assert!(moving(&world).problem.contains("could not start"), "{:?}", moving(&world));
        assert_eq!(replicas(&world), Mode::Replicated(1));
    }
}

#[test]
fn move_does_not_stop_a_service_that_might_not_start_again() {
    let refusal = |change: fn(&mut World)| {
        let (mut world, other) = world(323);
        change(&mut world);
        world.insist(admin(), ask(Some(other))).expect_err("refused").message
    };
    let needs = refusal(|world| drop(world.admin(db(world, |spec| spec.needs = vec!["ldap".into()]))));
    assert!(needs.as_str().contains("it needs service ldap"), "{needs}");
    let paused_node = refusal(|world| {
        let node = world.store(ONE).tasks().find_map(|task| task.node).expect("placed").to_string();
        let change = NodeChange { availability: Some(Availability::Pause), ..NodeChange::default() };
        world.admin(Request::UpdateNode { node, change });
    });
    assert!(paused_node.as_str().contains("orchctl node activate"), "{paused_node}");
    let paused_release = refusal(|world| {
        world.admin(db(world, |spec| {
            spec.template.force += 1;
            spec.update.pre_deploy.get_or_insert_default().command = vec!["migrate".into()];
        }));
        let step = model::service::RolloutStep::Pause;
        world.admin(Request::SteerRollout { service: "db".into(), release: None, step });
    });
    assert!(paused_release.as_str().contains("a release of service db is paused"), "{paused_release}");
}

#[test]
fn move_does_not_stop_a_service_whose_release_is_being_judged() {
    let (mut world, other) = world(322);
    world.admin(ask(Some(other)));
    work(&mut world, "copy", true);
    world.admin(db(&world, |spec| {
        spec.template.force += 1;
        spec.update.monitor = std::time::Duration::from_secs(300);
    }));
    world.run_for(std::time::Duration::from_secs(10));
    work(&mut world, "copy", true);
    world.until("it is over", |world| !moving(world).is_under_way());
    assert!(moving(&world).problem.contains("a release of service db"), "{:?}", moving(&world));
}

#[test]
fn what_the_end_of_a_move_would_undo_or_not_judge_waits_for_it() {
    let (mut world, other) = world(323);
    world.admin(ask(Some(other)));
    (0..2).for_each(|_| work(&mut world, "copy", true));
    world.until("they stop", |world| moving(world).step >= MoveStep::Stop);
    let stop = || Request::ScaleServices(vec![("db".into(), 0)]);
    let declared = db(&world, |spec| spec.mode = Mode::Replicated(0));
    for request in [stop(), declared, db(&world, |spec| spec.template.force += 1)] {
        let asked = world.ask(ONE, admin(), None, request);
        world.until("an answer", |world| world.answer(asked).is_some());
        let refused = world.answer(asked).cloned().expect("answered").expect_err("not now");
        assert_eq!(refused.code, ErrorCode::Unavailable, "{refused:?}");
    }
    work(&mut world, "copy", true);
    world.until("it is done", |world| !moving(world).is_under_way());
    world.admin(stop());
}

#[test]
fn service_that_is_stopped_for_a_move_keeps_its_part_of_a_quota() {
    use model::policy::{PolicySpec, Quota};
    let (mut world, other) = world(323);
    let quota = Quota { replicas: 1, ..Quota::default() };
    let policy = PolicySpec { name: "all".into(), quota, ..PolicySpec::default() };
    world.admin(Request::put(Object::Policy(Box::new(policy))));
    world.admin(ask(Some(other)));
    (0..2).for_each(|_| work(&mut world, "copy", true));
    world.until("they stop", |world| moving(world).step >= MoveStep::Stop);
    let mut web = crate::world::spec("web", 1);
    web.update.order = model::service::UpdateOrder::StopFirst;
    let refused = world.insist(admin(), Request::CreateService(web.into())).expect_err("db comes back");
    assert!(crate::world::told(&refused).contains("quota.replicas"), "{refused}");
}

#[test]
fn new_value_of_a_secret_waits_for_the_move_that_has_stopped_its_service() {
    let (mut world, other) = world(327);
    let (kind, name) = (ItemKind::Secret, "password");
    let spec = ItemSpec { kind, name: name.into(), labels: [].into(), template: false };
    world.admin(Request::put(Object::Item { spec, value: Clear::new("old") }));
    let mount = FileMount { name: name.into(), ..FileMount::default() };
    world.admin(db(&world, |spec| spec.template.container.secrets.push(mount)));
    world.until("its release to be done", |world| !world.store(ONE).services().any(|it| it.is_rolling()));
    world.admin(ask(Some(other)));
    (0..2).for_each(|_| work(&mut world, "copy", true));
    world.until("they stop", |world| moving(world).step >= MoveStep::Stop);
    let value = Clear::new("new");
    let update = Request::UpdateItem { kind, name: name.into(), value, same: false, except: Vec::new() };
    let asked = world.ask(ONE, admin(), None, update.clone());
    world.until("an answer", |world| world.answer(asked).is_some());
    let refused = world.answer(asked).cloned().expect("answered").expect_err("nobody would judge it");
    assert_eq!(refused.code, ErrorCode::Unavailable, "{refused:?}");
    work(&mut world, "copy", true);
    world.until("it is done", |world| !moving(world).is_under_way());
    world.admin(update);
}

#[test]
fn volume_of_a_service_that_waits_anyway_is_moved_to_its_other_one() {
    let (mut world, other) = world(324);
    let own = world.store(ONE).nodes().find(|node| node.id != other).expect("a node").id;
    world.admin(db(&world, |spec| {
        let mounts = &mut spec.template.container.mounts;
        let source = MountSource::Volume("logs".into());
        mounts.push(Mount { source, target: "/logs".into(), ..mounts[0].clone() });
    }));
    world.run_for(std::time::Duration::from_secs(30));
    let volume_homes = [("data".into(), own), ("logs".into(), other)].into();
    let settings = world.store(ONE).cluster().expect("founded").settings.clone();
    world.admin(Request::SetSettings(model::cluster::ClusterSettings { volume_homes, ..settings }));
    world.run_for(std::time::Duration::from_secs(30));
    world.admin(ask(Some(other)));
    (0..3).for_each(|_| work(&mut world, "copy", true));
    let runs = |world: &World| world.store(ONE).tasks().any(|task| task.node == Some(other));
    world.until("it runs there", runs);
}

#[test]
fn move_ends_when_a_job_may_still_write_to_the_volume() {
    let (mut world, other) = world(325);
    world.admin(ask(Some(other)));
    work(&mut world, "copy", true);
    let mut spec = (*world.store(ONE).service_by_name("db").expect("declared").spec).clone();
    (spec.name, spec.job) = ("clean".into(), Some(Default::default()));
    spec.template.restart = model::service::RestartPolicy::retries(0);
    spec.template.container.mounts[0].shared = true;
    world.admin(Request::CreateService(spec.into()));
    world.run_for(std::time::Duration::from_secs(5));
    work(&mut world, "copy", true);
    world.until("it is over", |world| !moving(world).is_under_way());
    assert!(moving(&world).problem.starts_with("job clean uses it"), "{:?}", moving(&world));
}

#[test]
fn move_stops_no_database_under_the_migration_of_another_service() {
    let (mut world, other) = world(325);
    let mut app = ServiceSpec { needs: vec!["db".into()], ..crate::world::spec("app", 1) };
    world.admin(Request::CreateService(app.clone().into()));
    world.run_for(std::time::Duration::from_secs(30));
    world.admin(ask(Some(other)));
    work(&mut world, "copy", true);
    app.template.force += 1;
    let hook = app.update.pre_deploy.insert(Default::default());
    (hook.command, hook.migration) = (vec!["migrate".into()], true);
    let expected = world.store(ONE).service_by_name("app").expect("declared").generation;
    world.admin(Request::UpdateService {
        service: "app".into(),
        expected,
        spec: app.into(),
        keeps_image: false,
    });
    world.until("it migrates", |world| control::migrates(world.store(ONE), "data").is_some());
    work(&mut world, "copy", true);
    world.until("it has caught up", |world| moving(world).step > MoveStep::CatchUp);
    let VolumeMove { problem, services, .. } = moving(&world);
    assert_eq!(problem, "the migration of service app uses it");
    assert!(services.is_empty(), "{services:?}");
}

#[test]
fn backup_and_restore_of_one_volume_do_not_run_together() {
    let restore = || DataTask::Restore { snapshot: "latest".into(), replace: true };
    for (first, second) in [(restore(), DataTask::Backup), (DataTask::Backup, restore())] {
        let (mut world, _) = world(326);
        let [_, later] = [first, second].map(|task| {
            let work = Work::Data(Box::new(DataWork { task, ..DataWork::default() }));
            let exec = Box::new(Exec { work, ..Exec::default() });
            world.ask(ONE, admin(), None, Request::Exec { of: "data".into(), exec })
        });
        world.run_for(std::time::Duration::from_secs(1));
        let refused = world.answer(later).cloned().expect("answered").expect_err("not now");
        assert!(refused.message.as_str().starts_with("volume data is being"), "{refused:?}");
    }
}

#[test]
fn no_service_stops_for_a_node_that_does_not_get_its_image() {
    for (fetched, why) in
        [(Some(Err("manifest unknown".to_owned())), "manifest unknown"), (None, "no route to host")]
    {
        let (mut world, other) = world(319);
        let is_away = fetched.is_none();
        world.agents.get_mut(&other).expect("an agent").fetched = fetched;
        world.admin(ask(Some(other)));
        world.run_for(std::time::Duration::from_secs(if is_away { 610 } else { 5 }));
        let VolumeMove { step, problem, .. } = moving(&world);
        assert!(step == MoveStep::Done && problem.ends_with(why), "{step:?}: {problem}");
        assert_eq!(replicas(&world), Mode::Replicated(1));
    }
}
