//! Services whose node is lost with their data: they go on elsewhere with the newest good backup, and
//! with all of their data when the node is back before that.

use std::{sync::Arc, time::Duration};

use model::{
    cluster::{ClusterSettings, Object},
    id::NodeId,
    node::{Availability, Facts, session::AgentMessage},
    request::{NodeChange, Request, Response},
    service::{
        Failover, FailoverTo, ServiceSpec, UpdateOrder,
        container::MountSource,
        task::{Task, TaskState},
    },
    volume::{BackupPlan, MoveStep, Snapshot, VolumeSpec},
};

use crate::{
    volume_moves::{moving, work, work_of},
    volume_plans::{restore, volume},
    world::{ONE, World, admin, text, told},
};

const AFTER: Duration = Duration::from_secs(30);

/// A database that runs on one of two nodes; that node and the other one.
fn world(seed: u64, hook: Option<&str>) -> (World, NodeId, NodeId) {
    let (mut world, other) = crate::volume_moves::world(seed);
    let declared = failover(&world, Some(Duration::from_secs(30)));
    world.admin(declared);
    let plan = BackupPlan {
        schedule: "0 2 * * *".into(),
        hook: hook.map(Into::into),
        verify: Some("check".into()),
        ..BackupPlan::default()
    };
    let spec = VolumeSpec { backup: Some(plan), ..volume(&world).spec };
    world.admin(Request::put(Object::Volume(spec.into())));
    let own = world.store(ONE).nodes().map(|node| node.id).find(|node| *node != other).expect("a node");
    let leased = |task: &Task| runs(task, own) && task.template.0 > 1;
    world.until("it runs with a lease", |world| world.store(ONE).tasks().any(leased));
    (world, own, other)
}

fn failover(world: &World, lease: Option<Duration>) -> Request {
    let service = world.store(ONE).services().next().expect("a service");
    let mut spec: ServiceSpec = (*service.spec).clone();
    spec.template.container.lease = lease;
    spec.failover = Some(Failover { after: AFTER, ..Failover::default() });
    Request::UpdateService {
        service: service.spec.name.clone(),
        expected: service.generation,
        spec: Arc::new(spec),
        keeps_image: false,
    }
}

fn runs(task: &Task, node: NodeId) -> bool {
    task.node == Some(node) && task.observed.state == TaskState::Running && task.is_active()
}

fn lose(world: &mut World, node: NodeId) {
    world.away.insert(node);
    world.hang_up(node);
}

fn snapshot(id: &str, dump: bool, verified: Option<bool>) -> Snapshot {
    Snapshot {
        id: id.into(),
        time: "1970-01-01T00:00:00Z".into(),
        host: "n1".into(),
        dump,
        verified,
        ..Snapshot::default()
    }
}

fn why(world: &mut World) -> String {
    match world.insist(admin(), Request::Explain("db".into())) {
        Ok(Response::Explanation(lines)) => text(&lines),
        other => panic!("{other:?}"),
    }
}

#[test]
fn service_goes_on_with_the_newest_verified_backup_and_says_how_old_it_is() {
    let (mut world, own, other) = world(321, None);
    lose(&mut world, own);
    world.run_for(AFTER - Duration::from_secs(10));
    assert_eq!(world.volume_work, [], "it may be back in time");
    assert!(why(&mut world).contains("another node takes over with a backup"));
    let seen = [("old", Some(true)), ("good", Some(true)), ("bad", Some(false)), ("copy", None)];
    let mut seen = seen.map(|(id, verified)| snapshot(id, false, verified)).to_vec();
    seen.push(Snapshot { foreign: true, ..snapshot("staging", false, Some(true)) });
    // It once had two replicas, with a copy each.
    seen[1].copy = Some(own);
    seen.push(Snapshot { copy: Some(other), ..snapshot("replica 2", false, Some(true)) });
    work_of(&mut world, "list snapshots of", true, seen);
    // Whoever leads next goes on there.
    world.until("a node restores it", |world| !world.volume_work.is_empty());
    world.crash(ONE);
    world.volume_work.clear();
    world.restart(ONE);
    work(&mut world, "restore", true);
    world.until("it runs there", |world| world.store(ONE).tasks().any(|task| runs(task, other)));
    let failover = moving(&world).failover.expect("it was one");
    assert_eq!(failover.backup.as_ref().map(|backup| &*backup.snapshot), Some("good"));
    assert!(failover.data().contains("backup good, made"));
    world.admin(Request::RemoveNode { node: own.to_string(), force: false });
    assert!(why(&mut world).contains("which was removed: "));
}

#[test]
fn backup_of_before_there_were_copies_does_not_stand_in_for_theirs() {
    let (mut world, own, other) = world(321, None);
    lose(&mut world, own);
    let newer = Snapshot { copy: Some(other), ..snapshot("replica 2", false, Some(true)) };
    work_of(&mut world, "list snapshots of", true, vec![snapshot("ancient", false, Some(true)), newer]);
    world.until("it is refused", |world| moving(world).problem.contains("copies of former replicas"));
}

#[test]
fn service_that_fails_over_is_not_scaled_up() {
    let (mut world, ..) = world(322, None);
    let refused = world.insist(admin(), Request::ScaleServices(vec![("db".into(), 2)])).expect_err("refused");
    assert!(told(&refused).contains("one replica can fail over"), "{refused}");
}

#[test]
fn job_that_has_no_container_holds_up_no_failover_and_waits_for_its_end() {
    let (mut world, own, other) = world(322, Some("dump"));
    lose(&mut world, own);
    world.run_for(AFTER / 2);
    let mut job = (*world.store(ONE).service_by_name("db").expect("declared").spec).clone();
    (job.name, job.job, job.failover) = ("clean".into(), Some(Default::default()), None);
    job.template.restart = model::service::RestartPolicy::retries(0);
    job.template.container.lease = None;
    job.template.container.mounts[0].shared = true;
    world.admin(Request::CreateService(job.into()));
    work_of(&mut world, "list snapshots of", true, vec![snapshot("dump", true, Some(true))]);
    work(&mut world, "set aside", true);
    world.until("it reads", |world| !world.volume_work.is_empty());
    world.run_for(Duration::from_secs(5));
    let running = |world: &World| world.store(ONE).tasks().filter(|task| runs(task, other)).count();
    assert_eq!(running(&world), 1, "the job would find half of the data");
    work(&mut world, "restore", true);
    world.until("the job runs too", |world| running(world) == 2);
}

#[test]
fn a_second_writer_is_told_before_it_stands_in_the_way_of_a_failover() {
    let (mut world, ..) = world(322, None);
    let mut side = (*world.store(ONE).service_by_name("db").expect("declared").spec).clone();
    (side.name, side.failover, side.template.container.lease) = ("side".into(), None, None);
    side.template.container.mounts[0].shared = true;
    assert!(!why(&mut world).contains("could not fail over"));
    world.admin(Request::CreateService(side.into()));
    assert!(why(&mut world).contains("could not fail over: service side writes"));
}

#[test]
fn node_that_came_back_while_no_manager_led_keeps_its_service() {
    let (mut world, own, _) = world(331, None);
    lose(&mut world, own);
    world.run_for(AFTER / 2);
    world.crash(ONE);
    world.run_for(AFTER * 2);
    world.restart(ONE);
    world.run_for(Duration::from_secs(5));
    world.away.remove(&own);
    world.run_for(AFTER);
    assert_eq!((volume(&world).spec.moving, &world.volume_work[..]), (None, &[][..]));
}

#[test]
fn dump_is_read_by_the_service_before_it_gets_requests() {
    let (mut world, own, other) = world(322, Some("dump"));
    lose(&mut world, own);
    let seen = vec![snapshot("dump", true, Some(true)), snapshot("files", false, Some(true))];
    work_of(&mut world, "list snapshots of", true, seen);
    work(&mut world, "set aside", true);
    world.until("it reads", |world| !world.volume_work.is_empty());
    let store = world.store(ONE);
    let task = store.tasks().find(|task| runs(task, other)).expect("it runs there");
    assert!(
        control::routes::out_of_rotation(store, task)
            .is_some_and(|why| why.as_str().contains("from a backup"))
    );
    let id = task.id;
    assert!(why(&mut world).contains("its service reads a backup"));
    let model::request::Response::Services(rows) = world.admin(Request::ListServices) else {
        panic!("no list")
    };
    assert_eq!((rows[0].running, rows[0].healthy), (1, 0));
    let mut app = crate::world::spec("app", 1);
    app.needs = vec!["db".into()];
    world.admin(Request::CreateService(app.into()));
    world.run_for(Duration::from_secs(5));
    let placed = |world: &World| {
        world.store(ONE).tasks().filter(|task| task.is_active() && task.node.is_some()).count()
    };
    assert_eq!(placed(&world), 1, "it would not reach its database");
    work(&mut world, "restore", true);
    world.until("the application starts", |world| placed(world) == 2);
    world.until("it is done", |world| !moving(world).is_under_way());
    let store = world.store(ONE);
    assert_eq!(control::routes::out_of_rotation(store, store.task(id).expect("it runs")), None);
}

#[test]
fn release_and_its_hook_wait_until_the_dump_is_read() {
    for has_hook in [false, true] {
        let (mut world, own, other) = world(351, Some("dump"));
        world.until("its release to be done", |world| !world.store(ONE).services().any(|it| it.is_rolling()));
        let release = |world: &mut World| {
            let service = world.store(ONE).service_by_name("db").expect("declared");
            let (mut spec, expected) = ((*service.spec).clone(), service.generation);
            spec.template.force += 1;
            if has_hook {
                spec.update.pre_deploy.get_or_insert_default().command = vec!["migrate".into()];
            }
            world.admin(Request::UpdateService {
                service: "db".into(),
                expected,
                spec: spec.into(),
                keeps_image: false,
            });
        };
        lose(&mut world, own);
        world.run_for(AFTER / 2);
        // It waits for the volume's home, which is another node before the data is there.
        if has_hook {
            release(&mut world);
        }
        work_of(&mut world, "list snapshots of", true, vec![snapshot("dump", true, Some(true))]);
        work(&mut world, "set aside", true);
        world.until("it reads", |world| !world.volume_work.is_empty());
        if !has_hook {
            release(&mut world);
        }
        world.run_for(Duration::from_secs(10));
        let placed = |world: &World| world.store(ONE).tasks_on_node(other).count();
        assert_eq!(placed(&world), 1, "only the replica that reads; with a hook: {has_hook}");
        work(&mut world, "restore", true);
        world.until("the release goes on", |world| placed(world) > 1);
    }
}

#[test]
fn node_that_is_back_before_the_end_keeps_its_service_and_all_of_its_data() {
    let (mut world, own, other) = world(323, Some("dump"));
    lose(&mut world, own);
    work_of(&mut world, "list snapshots of", true, vec![snapshot("dump", true, Some(true))]);
    work(&mut world, "set aside", true);
    world.until("it reads", |world| !world.volume_work.is_empty());
    assert!(world.store(ONE).tasks().any(|task| runs(task, other)));
    world.away.remove(&own);
    world.until("it is given up", |world| !moving(world).is_under_way());
    assert!(moving(&world).problem.contains("is back"));
    world.until("it runs where it was", |world| {
        let store = world.store(ONE);
        store.tasks().any(|task| runs(task, own)) && !store.tasks().any(|task| runs(task, other))
    });
}

#[test]
fn next_leader_reads_no_dump_into_a_database_that_has_a_part_of_it() {
    let (mut world, own, other) = world(352, Some("dump"));
    let begins = |world: &mut World| {
        work_of(world, "list snapshots of", true, vec![snapshot("dump", true, Some(true))]);
        work(world, "set aside", true);
        world.until("it reads", |world| !world.volume_work.is_empty());
    };
    lose(&mut world, own);
    begins(&mut world);
    world.join_node();
    world.crash(ONE);
    world.volume_work.clear();
    world.restart(ONE);
    world.run_for(AFTER);
    begins(&mut world);
    work(&mut world, "restore", true);
    world.until("it is done", |world| !moving(world).is_under_way());
    assert_eq!((&*moving(&world).problem, moving(&world).to), ("", other));
}

#[test]
fn service_waits_for_its_node_when_no_backup_will_do_and_says_so() {
    let (mut world, own, _) = world(324, None);
    lose(&mut world, own);
    work_of(&mut world, "list snapshots of", true, vec![snapshot("bad", false, Some(false))]);
    world.until("it is given up", |world| moving(world).step == MoveStep::Done);
    for pause in [30, 60] {
        world.run_for(Duration::from_secs(pause - 5));
        assert!(why(&mut world).contains("it sees no verified backup of volume data"));
        assert_eq!(world.volume_work, []);
        world.run_for(Duration::from_secs(10));
        assert_eq!(world.volume_work.len(), 1, "it is tried again");
        work_of(&mut world, "list snapshots of", true, Vec::new());
    }
    let refused = world.insist(admin(), failover(&world, None)).expect_err("two could write");
    assert!(told(&refused).contains("--lease 30s"), "{}", told(&refused));
}

/// `db` with a secondary `copy` that names `primary`; their nodes, and a third one.
fn pair(seed: u64, primary: &str) -> (World, [NodeId; 3]) {
    let (mut world, own, other) = world(seed, None);
    let service = world.store(ONE).services().next().expect("a service").clone();
    let declared = |to, peer: &str, hook: &str| {
        let failover = Some(Failover { to, after: Duration::ZERO, peer: peer.into(), hook: hook.into() });
        ServiceSpec { failover, ..(*service.spec).clone() }
    };
    let spec = declared(FailoverTo::Secondary, "copy", "").into();
    world.admin(Request::UpdateService {
        service: "db".into(),
        expected: service.generation,
        spec,
        keeps_image: false,
    });
    assert!(why(&mut world).contains("could not take over now: there is no service copy"));
    let mut copy = ServiceSpec { name: "copy".into(), ..declared(FailoverTo::Primary, primary, "check") };
    copy.template.container.mounts[0].source = MountSource::Volume("data2".into());
    world.admin(Request::CreateService(copy.into()));
    runs_on(&mut world, "copy", other);
    let third = world.join_node();
    (world, [own, other, third])
}

fn runs_on(world: &mut World, service: &str, node: NodeId) {
    let id = world.store(ONE).service_by_name(service).expect("a service").id;
    world.until(service, |world| world.store(ONE).tasks_of_service(id).any(|task| runs(task, node)));
}

#[test]
fn primary_gets_the_volume_of_its_secondary_when_its_lease_has_ended() {
    let (mut world, [own, other, third]) = pair(325, "db");
    assert!(!why(&mut world).contains("could not take over"));
    lose(&mut world, own);
    world.run_for(Duration::from_secs(35));
    assert_eq!(world.volume_work, [], "it may still write");
    for verb in ["exec", "set aside", "fail over"] {
        // Whoever leads next goes on there.
        world.until(verb, |world| !world.volume_work.is_empty());
        world.crash(ONE);
        world.volume_work.clear();
        world.restart(ONE);
        work(&mut world, verb, true);
    }
    world.run_for(Duration::from_secs(30));
    runs_on(&mut world, "db", other);
    work(&mut world, "set aside", true);
    runs_on(&mut world, "copy", third);
}

#[test]
fn secondary_under_a_new_name_takes_over() {
    let (mut world, [_, other, _]) = pair(325, "db");
    let [db, copy] =
        ["db", "copy"].map(|name| world.store(ONE).service_by_name(name).expect("known").clone());
    world.admin(Request::RemoveService("copy".into()));
    world.until("it is gone", |world| world.store(ONE).service(copy.id).is_none());
    world.admin(Request::CreateService(ServiceSpec { name: "spare".into(), ..(*copy.spec).clone() }.into()));
    let mut spec = (*db.spec).clone();
    spec.failover.iter_mut().for_each(|failover| failover.peer = "spare".into());
    let expected = world.store(ONE).service(db.id).expect("known").generation;
    world.admin(Request::UpdateService {
        service: "db".into(),
        expected,
        spec: spec.into(),
        keeps_image: false,
    });
    runs_on(&mut world, "spare", other);
    assert!(!why(&mut world).contains("could not take over"), "{}", why(&mut world));
}

#[test]
fn primary_stays_stopped_when_its_node_is_back_during_the_hook() {
    let (mut world, [own, other, _]) = pair(326, "db");
    lose(&mut world, own);
    world.run_for(Duration::from_secs(45));
    world.away.remove(&own);
    world.run_for(Duration::from_secs(20));
    assert!(!world.store(ONE).tasks().any(|task| runs(task, own)));
    for verb in ["exec", "set aside", "fail over"] {
        work(&mut world, verb, true);
    }
    runs_on(&mut world, "db", other);
    world.run_for(Duration::from_secs(5));
    assert!(!world.store(ONE).tasks().any(|task| runs(task, own)), "it may have a copy of earlier times");
    work(&mut world, "set aside", true);
    runs_on(&mut world, "copy", own);
}

#[test]
fn restore_that_was_cut_off_is_still_told_when_the_secondary_has_taken_over() {
    let (mut world, [own, other, _]) = pair(353, "db");
    world.ask(ONE, admin(), Some(9_001), restore(Some("exec mariadb")));
    world.run_for(Duration::from_secs(1));
    world.crash(ONE);
    world.restart(ONE);
    world.until("it is noted", |world| volume(world).spec.why_partial().is_some());
    world.run_for(Duration::from_secs(10));
    lose(&mut world, own);
    world.run_for(Duration::from_secs(45));
    for verb in ["exec", "set aside", "fail over"] {
        work(&mut world, verb, true);
    }
    runs_on(&mut world, "db", other);
    let spec = volume(&world).spec;
    assert!(spec.why_partial().is_some(), "the secondary had the same part of the dump");
    assert!(spec.backup_suspended, "its snapshots would push the good ones out");
}

#[test]
fn primary_that_has_lost_its_volume_points_to_its_secondary() {
    let (mut world, [own, ..]) = pair(327, "db");
    let facts = world.store(ONE).node(own).expect("known").facts.clone();
    for volumes in [["data".to_owned()].into(), [].into()] {
        world.say(own, AgentMessage::Facts(Facts { volumes, ..facts.clone() }));
        world.run_for(Duration::from_secs(1));
    }
    assert!(why(&mut world).contains("its secondary copy may have all of the data"), "{}", why(&mut world));
}

#[test]
fn primary_waits_for_its_node_when_the_hook_fails() {
    let (mut world, [own, other, _]) = pair(327, "db");
    lose(&mut world, own);
    world.run_for(Duration::from_secs(45));
    world.until("the hook runs", |world| !world.volume_work.is_empty());
    let db = world.store(ONE).service_by_name("db").expect("declared");
    let same = Request::UpdateService {
        service: "db".into(),
        expected: db.generation,
        spec: db.spec.clone(),
        keeps_image: false,
    };
    for stop in [same, Request::ScaleServices(vec![("db".into(), 0)])] {
        let asked = world.ask(ONE, admin(), None, stop);
        world.until("an answer", |world| world.answer(asked).is_some());
        let refused = world.answer(asked).cloned().expect("an answer").expect_err("the end would undo it");
        assert!(refused.message.as_str().contains("service db is stopped until volume data"), "{refused}");
    }
    work(&mut world, "exec", false);
    world.run_for(Duration::from_secs(10));
    assert!(why(&mut world).contains("the secondary's hook failed"), "{}", why(&mut world));
    world.away.remove(&own);
    runs_on(&mut world, "db", own);
    runs_on(&mut world, "copy", other);
}

#[test]
fn secondary_is_not_stopped_while_its_node_is_paused() {
    let (mut world, [own, other, _]) = pair(355, "db");
    let set = |world: &mut World, availability| {
        let change = NodeChange { availability: Some(availability), ..NodeChange::default() };
        world.admin(Request::UpdateNode { node: other.to_string(), change });
    };
    set(&mut world, Availability::Pause);
    assert!(why(&mut world).contains("take over now: service db could not start on node"));
    lose(&mut world, own);
    world.run_for(Duration::from_secs(90));
    assert_eq!(world.volume_work, []);
    set(&mut world, Availability::Active);
    world.until("the hook runs", |world| !world.volume_work.is_empty());
    set(&mut world, Availability::Pause);
    work(&mut world, "exec", true);
    world.until("it is given up", |world| !moving(world).is_under_way());
    assert!(moving(&world).problem.contains("paused or drained"));
    runs_on(&mut world, "copy", other);
}

#[test]
fn node_of_a_stopped_secondary_is_neither_paused_nor_drained_until_it_has_taken_over() {
    let (mut world, [own, other, _]) = pair(330, "db");
    let set = |availability: Availability| {
        let change = NodeChange { availability: Some(availability), if_room: true, ..NodeChange::default() };
        Request::UpdateNode { node: other.to_string(), change }
    };
    lose(&mut world, own);
    world.run_for(Duration::from_secs(45));
    work(&mut world, "exec", true);
    work(&mut world, "set aside", true);
    for availability in [Availability::Pause, Availability::Drain] {
        let asked = world.ask(ONE, admin(), None, set(availability));
        world.until("an answer", |world| world.answer(asked).is_some());
        let refused = world.answer(asked).cloned().expect("an answer").expect_err("both would be down");
        assert!(refused.message.as_str().contains("is taking over volume data"), "{refused}");
    }
    work(&mut world, "fail over", true);
    runs_on(&mut world, "db", other);
    world.admin(set(Availability::Pause));
}

fn reserve(world: &mut World, name: &str, node: NodeId, bytes: u64) {
    let service = world.store(ONE).service_by_name(name).expect("declared");
    let (mut spec, expected) = ((*service.spec).clone(), service.generation);
    spec.template.container.resources.memory_reserve = bytes;
    world.admin(Request::UpdateService {
        service: name.into(),
        expected,
        spec: spec.into(),
        keeps_image: false,
    });
    world.run_for(AFTER);
    runs_on(world, name, node);
}

/// A service that reserves memory, and runs on that node only.
fn tied_to(name: &str, node: NodeId, bytes: u64) -> ServiceSpec {
    let mut spec = crate::world::spec(name, 1);
    spec.template.container.resources.memory_reserve = bytes;
    spec.template.placement.constraints.push(format!("node.id=={node}").parse().expect("a constraint"));
    spec
}

#[test]
fn replica_that_stands_by_holds_up_no_failover_to_a_secondary() {
    let (mut world, [own, other, _]) = pair(356, "db");
    let memory = world.store(ONE).node(other).expect("known").facts.memory;
    reserve(&mut world, "db", own, memory / 4 * 3);
    let mut web = tied_to("web", other, memory / 5);
    web.update.order = UpdateOrder::StartFirst;
    web.update.standby = Some(web.update.standby_time());
    world.admin(Request::CreateService(web.clone().into()));
    runs_on(&mut world, "web", other);
    let expected = world.store(ONE).service_by_name("web").expect("declared").generation;
    web.template.container.image = "app:2".into();
    world.admin(Request::UpdateService {
        service: "web".into(),
        expected,
        spec: web.into(),
        keeps_image: false,
    });
    world.until("it stands by", |world| world.store(ONE).tasks().any(Task::stands_by));
    lose(&mut world, own);
    world.run_for(Duration::from_secs(45));
    for verb in ["exec", "set aside", "fail over"] {
        work(&mut world, verb, true);
    }
    runs_on(&mut world, "db", other);
}

#[test]
fn room_of_a_stopped_secondary_is_kept_for_its_primary() {
    for is_job in [false, true] {
        let (mut world, [own, other, _]) = pair(356, "db");
        let most = world.store(ONE).node(other).expect("known").facts.memory / 4 * 3;
        reserve(&mut world, "db", own, most);
        reserve(&mut world, "copy", other, most);
        let mut waiting = tied_to("waiting", other, most);
        if is_job {
            waiting.job = Some(Default::default());
            waiting.template.restart = model::service::RestartPolicy::retries(0);
        }
        world.admin(Request::CreateService(waiting.into()));
        lose(&mut world, own);
        world.run_for(Duration::from_secs(45));
        for verb in ["exec", "set aside", "fail over"] {
            work(&mut world, verb, true);
        }
        runs_on(&mut world, "db", other);
    }
}

#[test]
fn job_leaves_the_room_to_a_failover_that_is_due_or_under_way() {
    let (mut world, own, other) = world(356, None);
    let most = world.store(ONE).node(other).expect("known").facts.memory / 4 * 3;
    reserve(&mut world, "db", own, most);
    for name in ["first", "next"] {
        let mut job = tied_to(name, other, most);
        job.job = Some(Default::default());
        job.template.restart = model::service::RestartPolicy::retries(0);
        world.admin(Request::CreateService(job.into()));
        runs_on(&mut world, "first", other);
    }
    lose(&mut world, own);
    world.run_for(AFTER * 2);
    assert_eq!(world.volume_work, [], "no node has room");
    world.admin(Request::RemoveService("first".into()));
    work_of(&mut world, "list snapshots of", true, vec![snapshot("good", false, Some(true))]);
    work(&mut world, "restore", true);
    runs_on(&mut world, "db", other);
}

#[test]
fn primary_may_count_on_the_room_of_its_secondary_only() {
    let (mut world, [own, other, _]) = pair(356, "db");
    let facts = world.store(ONE).node(other).expect("known").facts.clone();
    let most = facts.memory / 4 * 3;
    reserve(&mut world, "db", own, most);
    reserve(&mut world, "copy", other, most);
    assert!(!why(&mut world).contains("could not take over"));
    reserve(&mut world, "copy", other, 0);
    world.say(other, AgentMessage::Facts(Facts { memory: most / 2, ..facts }));
    world.run_for(Duration::from_secs(2));
    assert!(why(&mut world).contains("short of memory"), "{}", why(&mut world));
}

#[test]
fn nobody_gets_the_volume_of_a_service_that_names_another_one() {
    let (mut world, [own, ..]) = pair(328, "another");
    lose(&mut world, own);
    world.run_for(Duration::from_secs(90));
    assert_eq!(world.volume_work, []);
    assert!(why(&mut world).contains("service copy does not declare --failover primary --failover-peer db"));
}

#[test]
fn secondary_keeps_its_data_while_its_primary_is_lost_too() {
    let (mut world, [own, other, _]) = pair(329, "db");
    lose(&mut world, own);
    world.run_for(Duration::from_secs(5));
    lose(&mut world, other);
    world.run_for(Duration::from_secs(90));
    assert_eq!(world.volume_work, []);
    world.away.remove(&other);
    work(&mut world, "exec", true);
}

#[test]
fn failover_goes_on_once_the_secondary_is_stopped_whatever_fails_or_is_declared() {
    let (mut world, [own, other, _]) = pair(330, "db");
    lose(&mut world, own);
    world.run_for(Duration::from_secs(45));
    work(&mut world, "exec", true);
    work(&mut world, "set aside", true);
    world.admin(Request::ScaleServices(vec![("db".into(), 1), ("copy".into(), 1)]));
    work(&mut world, "fail over", false);
    world.run_for(Duration::from_secs(10));
    assert!(!world.store(ONE).tasks().any(|task| runs(task, other)), "its files are being taken");
    assert!(why(&mut world).contains("last try: as it may be"), "{}", why(&mut world));
    work(&mut world, "fail over", true);
    runs_on(&mut world, "db", other);
}

#[test]
fn failover_from_before_a_restore_sets_nothing_aside_and_keeps_the_home_that_is_named() {
    for went_on in [false, true] {
        let (mut world, [own, other, third]) = pair(357, "db");
        lose(&mut world, own);
        world.run_for(Duration::from_secs(45));
        work(&mut world, "exec", true);
        world.until("it sets aside", |world| !world.volume_work.is_empty());
        let made = crate::backup::make(&mut world);
        world.volume_work.clear();
        let member = crate::backup::bring_back_as(&mut world, &made, false);
        world.run_for(AFTER);
        let settings = |world: &World| world.store(member).cluster().expect("known").settings.clone();
        let home = if went_on { third } else { other };
        let volume_homes = [("data".into(), home)].into();
        world.admin(Request::SetSettings(ClusterSettings { volume_homes, ..settings(&world) }));
        if !went_on {
            // The lost node is no way back any more.
            world.away.remove(&own);
            world.run_for(Duration::from_secs(20));
            work(&mut world, "fail over", false);
            work(&mut world, "fail over", true);
        }
        world.until("it is over", |world| {
            control::failover::moving(world.store(member), "data").is_some_and(|it| !it.is_under_way())
        });
        assert_eq!(settings(&world).volume_homes["data"], home);
    }
}

#[test]
fn failover_ends_when_the_node_of_the_stopped_secondary_is_removed() {
    let (mut world, [own, other, third]) = pair(354, "db");
    lose(&mut world, own);
    world.run_for(Duration::from_secs(45));
    work(&mut world, "exec", true);
    work(&mut world, "set aside", true);
    lose(&mut world, other);
    world.run_for(Duration::from_secs(30));
    assert!(moving(&world).is_under_way(), "it may come back");
    for node in [own, other] {
        world.admin(Request::RemoveNode { node: node.to_string(), force: true });
    }
    world.until("it is over", |world| !moving(world).is_under_way());
    let mut settings = world.store(ONE).cluster().expect("founded").settings.clone();
    settings.volume_homes.insert("data".into(), third);
    world.admin(Request::SetSettings(settings));
    runs_on(&mut world, "db", third);
}

#[test]
fn failover_does_not_wait_for_the_backup_of_another_volume() {
    let (mut world, own, other) = world(330, None);
    let backup = Some(BackupPlan { schedule: "* * * * *".into(), ..BackupPlan::default() });
    let uploads =
        VolumeSpec { name: "uploads".into(), service: "db".into(), backup, ..VolumeSpec::default() };
    let mut settings = world.store(ONE).cluster().expect("founded").settings.clone();
    settings.volume_homes.insert("uploads".into(), other);
    world.admin(Request::SetSettings(settings));
    world.admin(Request::put(Object::Volume(uploads.into())));
    world.run_for(Duration::from_secs(75));
    assert_eq!(world.volume_backups, ["uploads"]);
    lose(&mut world, own);
    world.run_for(AFTER);
    world.until("it begins", |world| world.volume_work.iter().any(|work| work.verb == "list snapshots of"));

    // One that has found no snapshot lets the next backup run to its end.
    for _ in 0..3 {
        world.volume_work.retain(|work| work.task != "uploads");
        work_of(&mut world, "list snapshots of", true, Vec::new());
        world.run_for(Duration::from_secs(125));
    }
    assert_eq!(world.volume_backups.iter().filter(|volume| *volume == "uploads").count(), 2);
}

#[test]
fn reader_with_a_volume_of_its_own_holds_no_failover_back() {
    let (mut world, own, _) = world(349, None);
    let mut spec = ServiceSpec {
        name: "report".into(),
        ..(*world.store(ONE).services().next().expect("db").spec).clone()
    };
    (spec.failover, spec.template.container.lease) = (None, None);
    let mounts = &mut spec.template.container.mounts;
    let source = MountSource::Volume("reports".into());
    mounts.push(model::service::container::Mount { source, target: "/reports".into(), ..mounts[0].clone() });
    mounts[0].read_only = true;
    world.admin(Request::CreateService(Arc::new(spec)));
    lose(&mut world, own);
    world.run_for(AFTER * 2);
    assert!(moving(&world).failover.is_some(), "{}", why(&mut world));
}

#[test]
fn failover_comes_to_nothing_when_it_is_called_off_or_its_node_is_paused_meanwhile() {
    for is_called_off in [true, false] {
        let (mut world, own, other) = world(350, None);
        lose(&mut world, own);
        work_of(&mut world, "list snapshots of", true, vec![snapshot("good", false, Some(true))]);
        world.until("a node restores it", |world| !world.volume_work.is_empty());
        if is_called_off {
            let service = world.store(ONE).services().next().expect("db").clone();
            let spec = Arc::new(ServiceSpec { failover: None, ..(*service.spec).clone() });
            world.admin(Request::UpdateService {
                service: "db".into(),
                expected: service.generation,
                spec,
                keeps_image: false,
            });
        } else {
            let change = NodeChange { availability: Some(Availability::Pause), ..NodeChange::default() };
            world.admin(Request::UpdateNode { node: other.to_string(), change });
            work(&mut world, "restore", true);
        }
        world.until("it is over", |world| !moving(world).is_under_way());
        let homes = &world.store(ONE).cluster().expect("founded").settings.volume_homes;
        assert_ne!(homes.get("data"), Some(&other), "{:?}", moving(&world));
    }
}

#[test]
fn scale_to_zero_calls_off_a_failover_to_a_backup() {
    let (mut world, own, other) = world(350, None);
    lose(&mut world, own);
    work_of(&mut world, "list snapshots of", true, vec![snapshot("good", false, Some(true))]);
    world.until("a node restores it", |world| !world.volume_work.is_empty());
    world.admin(Request::ScaleServices(vec![("db".into(), 0)]));
    world.until("it is over", |world| !moving(world).is_under_way());
    assert_eq!(moving(&world).problem, "its service was scaled to 0");
    let homes = &world.store(ONE).cluster().expect("founded").settings.volume_homes;
    assert_ne!(homes.get("data"), Some(&other));
}

#[test]
fn writer_that_no_node_has_confirmed_since_a_restore_waits_after_a_failover_from_files() {
    for (is_dump, step) in [(false, "restore"), (true, "set aside")] {
        let (mut world, own, other) = world(341, is_dump.then_some("dump"));
        // A release that a restore pauses holds its writers anyway.
        world.until("its release to be done", |world| !world.store(ONE).services().any(|it| it.is_rolling()));
        let made = crate::backup::make(&mut world);
        lose(&mut world, own);
        crate::backup::bring_back_as(&mut world, &made, false);
        world.run_for(AFTER * 2);
        work_of(&mut world, "list snapshots of", true, vec![snapshot("newer", is_dump, Some(true))]);
        work(&mut world, step, true);
        world.until("it is placed", |world| !world.agents[&other].held.is_empty());
        assert!(world.agents[&other].held.values().all(|it| it.is_restored != is_dump), "{step}");
    }
}

#[test]
fn failover_ends_a_loss_and_is_not_told_once_the_former_data_counts_again() {
    let (mut world, own, other) = world(342, None);
    let facts = world.store(ONE).node(own).expect("known").facts.clone();
    for volumes in [vec!["data".to_owned()], Vec::new(), vec!["data".to_owned()]] {
        world
            .say(own, AgentMessage::Facts(Facts { volumes: volumes.into_iter().collect(), ..facts.clone() }));
        world.run_for(Duration::from_secs(1));
    }
    assert!(volume(&world).spec.lost.is_some());
    lose(&mut world, own);
    work_of(&mut world, "list snapshots of", true, vec![snapshot("good", false, Some(true))]);
    work(&mut world, "restore", true);
    world.until("it runs there", |world| world.store(ONE).tasks().any(|task| runs(task, other)));
    assert_eq!(volume(&world).spec.lost, None);
    let told = [(["data".to_owned()].into(), "orchctl volume rm data"), ([].into(), "keep the former data")];
    for (volumes, advice) in told {
        let facts = world.store(ONE).node(other).expect("known").facts.clone();
        world.say(other, AgentMessage::Facts(Facts { volumes, ..facts }));
        world.run_for(Duration::from_secs(1));
        assert!(why(&mut world).contains(advice), "{advice}");
    }
    let settings = world.store(ONE).cluster().expect("founded").settings.clone();
    world.admin(Request::SetSettings(ClusterSettings {
        volume_homes: [("data".into(), own)].into(),
        ..settings
    }));
    assert!(!why(&mut world).contains("orchctl volume rm data"), "that is the one in use");
    assert_eq!(volume(&world).spec.lost, None);
}
