//! Backups that volumes declare: begun when they are due, once, again when they failed, and missed aloud.

use std::{collections::BTreeMap, time::Duration};

use model::{
    access::identity::Identity,
    cluster::{ClusterSettings, Object, sealed::Clear},
    exec::{Exec, Work},
    message,
    node::{
        Facts, NodeClass,
        session::{AgentMessage, LogOptions},
    },
    policy::PolicySpec,
    request::{ApiError, ErrorCode, ExecEnd, NodeChange, Request, Response},
    service::{
        FailoverTo, Slot,
        container::{Mount, MountSource},
        cron::CronSpec,
        item::{ItemKind, ItemSpec},
        task::TaskState,
    },
    volume::{BackupPlan, DataTask, DataWork, Snapshot, Volume, VolumeSpec},
};

use crate::world::{ONE, World, admin, spec, told};

const MINUTE: Duration = Duration::from_secs(60);

/// A service whose volume is to be backed up at each full ten minutes.
pub fn world(seed: u64) -> World {
    let mut world = World::new(seed);
    world.join_node();
    let (kind, name) = (ItemKind::Secret, "snapshots".into());
    let secret = ItemSpec { kind, name, labels: BTreeMap::new(), template: false };
    world.admin(Request::put(Object::Item { spec: secret, value: Clear::new("RESTIC_PASSWORD=x") }));
    let settings = world.store(ONE).cluster().expect("founded").settings.clone();
    world.admin(Request::SetSettings(ClusterSettings { volume_repository: "snapshots".into(), ..settings }));
    let mut db = spec("db", 1);
    let source = MountSource::Volume("data".into());
    let mount = Mount {
        source,
        target: "/data".into(),
        read_only: false,
        cache: false,
        shared: false,
        subpath: String::new(),
        propagation: Default::default(),
    };
    db.template.container.mounts.push(mount);
    world.admin(Request::CreateService(db.into()));
    let runs = |world: &World| world.store(ONE).tasks().any(|task| task.observed.state == TaskState::Running);
    world.until("it runs", runs);
    let plan = BackupPlan { schedule: "*/10 * * * *".into(), ..BackupPlan::default() };
    let planned = VolumeSpec { backup: Some(plan), ..volume(&world).spec };
    world.admin(Request::put(Object::Volume(planned.into())));
    world
}

pub fn volume(world: &World) -> Volume {
    world.store(ONE).cluster().expect("founded").volumes[0].clone()
}

/// Another service, whose volume has the same plan.
fn add_service(world: &mut World, service: &str, name: &str) {
    let mut other = (*world.store(ONE).service_by_name("db").expect("known").spec).clone();
    other.name = service.into();
    other.template.container.mounts[0].source = MountSource::Volume(name.into());
    world.admin(Request::CreateService(other.into()));
    let planned = VolumeSpec { name: name.into(), ..volume(world).spec };
    world.admin(Request::put(Object::Volume(planned.into())));
}

fn ended(world: &mut World, done: bool) {
    ended_as(world, done, true);
}

fn ended_as(world: &mut World, done: bool, declared: bool) {
    let (who, outcome) = (Identity::Manager(ONE), "as it may be".into());
    let end =
        ExecEnd { volume: true, done, declared, outcome, ..ExecEnd::new(who.clone(), "back up", "data") };
    world.insist(who, Request::NoteExec(Box::new(end))).expect("noted");
}

fn waiting(world: &mut World) -> String {
    let Ok(Response::Status(status)) = world.insist(admin(), Request::GetStatus) else { panic!("no status") };
    status.waiting.iter().map(|waiting| format!("{}: {}\n", waiting.what, waiting.why)).collect()
}

#[test]
fn backup_is_begun_when_it_is_due_and_the_next_one_at_its_time() {
    let mut world = world(301);
    assert!(world.volume_backups.is_empty());
    world.run_for(11 * MINUTE);
    assert_eq!(world.volume_backups, ["data"]);
    world.run_for(11 * MINUTE);
    assert_eq!(world.volume_backups.len(), 1, "it still runs");
    ended(&mut world, true);
    world.until("it is known", |world| volume(world).spec.backed_up.is_some());
    world.run_for(11 * MINUTE);
    assert_eq!(world.volume_backups.len(), 2);
}

#[test]
fn backup_in_a_freeze_has_not_failed_and_is_made_up_for_at_its_end() {
    use model::node::freeze::{FreezeSpec, Window};
    let mut world = world(301);
    let from = world.store(ONE).time();
    let windows = vec![Window { from, until: from + 35 * MINUTE }];
    world.admin(Request::put(Object::Freeze(FreezeSpec {
        name: "beam".into(),
        windows,
        ..FreezeSpec::default()
    })));
    world.run_for(34 * MINUTE);
    assert_eq!((world.volume_backups.len(), &*volume(&world).spec.backup_problem), (0, ""));
    assert_eq!(waiting(&mut world), "");
    world.run_for(2 * MINUTE);
    assert_eq!(world.volume_backups, ["data"]);
    assert_eq!(waiting(&mut world) + &volume(&world).spec.backup_problem, "", "it has only just begun");
}

#[test]
fn backup_on_a_workstation_that_is_off_fails_only_when_it_is_late() {
    let mut world = world(301);
    let node = world.store(ONE).nodes().next().expect("joined").id;
    let change = NodeChange { class: Some(NodeClass::Workstation), ..NodeChange::default() };
    world.admin(Request::UpdateNode { node: node.to_string(), change });
    world.run_for(Duration::from_secs(1));
    world.away.insert(node);
    world.hang_up(node);
    world.run_for(11 * MINUTE);
    assert_eq!(volume(&world).spec.backup_problem, "");
    world.run_for(20 * MINUTE);
    assert_ne!(volume(&world).spec.backup_problem, "");
}

#[test]
fn backups_that_are_due_together_follow_each_other_without_a_pause() {
    let mut world = world(302);
    add_service(&mut world, "wiki", "pages");
    for _ in 0..11 * 60 {
        if world.volume_backups.is_empty() {
            world.run_for(Duration::from_secs(1));
        }
    }
    ended(&mut world, true);
    world.run_for(Duration::from_secs(2));
    assert_eq!(world.volume_backups, ["data", "pages"]);
}

#[test]
fn two_backups_that_fail_slowly_do_not_keep_a_third_one_out() {
    let mut world = world(302);
    add_service(&mut world, "wiki", "pages");
    add_service(&mut world, "shop", "rows");
    for name in ["data", "pages"] {
        world.run_for(11 * MINUTE);
        let who = Identity::Manager(ONE);
        let new = ExecEnd::new(who.clone(), "back up", name);
        let end = ExecEnd { volume: true, done: false, outcome: "it took too long".into(), ..new };
        world.insist(who, Request::NoteExec(Box::new(end))).expect("noted");
    }
    world.run_for(Duration::from_secs(2));
    assert_eq!(world.volume_backups, ["data", "pages", "rows"]);
}

#[test]
fn backup_that_is_due_at_the_start_of_a_manager_begins_when_its_node_has_connected() {
    let mut world = world(309);
    world.crash(ONE);
    world.run_for(11 * MINUTE);
    world.restart(ONE);
    world.run_for(MINUTE);
    assert_eq!((world.volume_backups.len(), &*volume(&world).spec.backup_problem), (1, ""));
}

#[test]
fn new_leader_has_clients_ask_again_for_a_node_that_has_not_found_it_yet() {
    let mut world = world(310);
    world.away.extend(world.agents.keys());
    world.crash(ONE);
    world.restart(ONE);
    world.until("it leads", |world| world.leader().is_some());
    world.run_for(Duration::from_millis(500));
    let mut refusal = |request| {
        let handle = world.ask(ONE, admin(), Some(7), request);
        world.until("an answer", |world| world.answer(handle).is_some());
        world.answer(handle).cloned().expect("an answer").expect_err("nobody is connected")
    };
    let exec = Box::new(Exec { work: Work::Data(Box::default()), ..Exec::default() });
    let logs = Request::Logs { of: "db".into(), options: LogOptions::default() };
    for request in [Request::Exec { of: "data".into(), exec }, logs] {
        let ApiError { code, message, .. } = refusal(request);
        assert!(
            code == ErrorCode::Unavailable && message.as_str().contains("connected"),
            "{code:?}: {message}"
        );
    }
}

#[test]
fn clients_ask_again_while_an_agent_restarts_and_are_refused_if_it_stays_away() {
    let mut world = world(310);
    world.run_for(control::NODES_CONNECT);
    let node = *world.agents.keys().next().expect("a node");
    world.say(node, AgentMessage::Goodbye { hold: MINUTE });
    world.away.insert(node);
    world.hang_up(node);
    for (pause, expected) in [(2, ErrorCode::Unavailable), (10, ErrorCode::Conflict)] {
        world.run_for(Duration::from_secs(pause));
        let exec = Box::new(Exec { work: Work::Data(Box::default()), ..Exec::default() });
        let handle = world.ask(ONE, admin(), Some(pause), Request::Exec { of: "data".into(), exec });
        world.until("an answer", |world| world.answer(handle).is_some());
        let refusal = world.answer(handle).cloned().expect("an answer").expect_err("it is away");
        assert!(refusal.code == expected && refusal.message.as_str().contains("connected"), "{refusal:?}");
    }
}

#[test]
fn failed_backup_is_tried_again_and_told_when_two_are_missing() {
    let mut world = world(302);
    world.run_for(11 * MINUTE);
    ended(&mut world, false);
    assert_eq!((world.volume_backups.len(), volume(&world).spec.backed_up), (1, None));
    assert!(!waiting(&mut world).contains("volume data"), "one may fail");
    world.run_for(11 * MINUTE);
    assert_eq!(world.volume_backups.len(), 2);
    let late = "volume data: it was never backed up; the last try: as it may be";
    assert!(waiting(&mut world).contains(late));
    ended(&mut world, true);
    world.until("it is known", |world| volume(world).spec.backed_up.is_some());
    assert!(!waiting(&mut world).contains("volume data"));
}

#[test]
fn schedule_goes_on_at_once_after_a_good_backup() {
    let mut world = world(310);
    let known = volume(&world).spec;
    let plan = BackupPlan { schedule: "* * * * *".into(), ..BackupPlan::default() };
    world.admin(Request::put(Object::Volume(VolumeSpec { backup: Some(plan), ..known }.into())));
    world.run_for(2 * MINUTE);
    ended(&mut world, false);
    ended(&mut world, true);
    world.run_for(2 * MINUTE);
    assert_eq!(world.volume_backups.len(), 2);
}

#[test]
fn backup_that_was_not_verified_does_not_count_where_they_are_to_be() {
    let mut world = world(304);
    let known = volume(&world).spec;
    let plan =
        BackupPlan { verify: Some("test -s /data/rows".into()), ..known.backup.clone().expect("a plan") };
    world.admin(Request::put(Object::Volume(VolumeSpec { backup: Some(plan), ..known }.into())));
    ended_as(&mut world, true, false);
    world.run_for(MINUTE);
    assert_eq!(volume(&world).spec.backed_up, None);
    ended(&mut world, true);
    world.until("it is known", |world| volume(world).spec.backed_up.is_some());
}

#[test]
fn backup_does_not_count_for_a_verification_that_was_declared_while_it_ran() {
    let mut world = world(315);
    world.run_for(11 * MINUTE);
    let mut known = volume(&world).spec;
    known.backup.as_mut().expect("a plan").verify = Some("check".into());
    world.admin(Request::put(Object::Volume(known.into())));
    crate::volume_moves::work(&mut world, "back up", true);
    world.run_for(11 * MINUTE);
    assert_eq!(volume(&world).spec.backed_up, None);
    crate::volume_moves::work(&mut world, "back up", true);
    world.until("the next one counts", |world| volume(world).spec.backed_up.is_some());
}

#[test]
fn declaration_changes_neither_what_is_known_of_backups_nor_takes_a_schedule_without_meaning() {
    let mut world = world(303);
    ended(&mut world, true);
    world.until("it is known", |world| volume(world).spec.backed_up.is_some());
    let known = volume(&world).spec;
    world.admin(Request::put(Object::Volume(
        VolumeSpec { backed_up: None, backup: None, ..known.clone() }.into(),
    )));
    assert_eq!(volume(&world).spec.backed_up, known.backed_up);
    for schedule in ["at night", "0 2 30 2 *"] {
        let plan = BackupPlan { schedule: schedule.into(), ..BackupPlan::default() };
        let wrong = Object::Volume(VolumeSpec { backup: Some(plan), ..known.clone() }.into());
        let refused = world.insist(admin(), Request::put(wrong)).expect_err("no schedule");
        assert_eq!((refused.code, &*refused.problems[0].path), (ErrorCode::Invalid, "backup.schedule"));
    }
}

#[test]
fn backup_that_does_not_end_is_named_by_those_that_wait_and_ends_with_its_schedule() {
    let mut world = world(305);
    world.run_for(11 * MINUTE);
    let known = volume(&world).spec;
    world.admin(Request::put(Object::Volume(VolumeSpec { name: "other".into(), ..known.clone() }.into())));
    world.run_for(21 * MINUTE);
    let waits = "volume other: it was never backed up; the last try: another backup has not ended yet, that of volume data";
    assert!(waiting(&mut world).contains(waits), "{}", waiting(&mut world));
    assert!(waiting(&mut world).contains("the last try: it has not ended yet"), "{}", waiting(&mut world));
    let by_hand = Some(BackupPlan { hook: Some("dump".into()), ..BackupPlan::default() });
    world.admin(Request::put(Object::Volume(VolumeSpec { backup: by_hand, ..known }.into())));
    world.run_for(MINUTE);
    // It was its turn, and no node has it.
    assert!(!waiting(&mut world).contains("another backup"), "{}", waiting(&mut world));
}

#[test]
fn backup_ends_with_its_schedule_also_when_that_is_declared_again_at_once() {
    let mut world = world(314);
    world.run_for(11 * MINUTE);
    assert_eq!(world.volume_work.len(), 1);
    let known = volume(&world).spec;
    world.admin(Request::put(Object::Volume(VolumeSpec { backup: None, ..known.clone() }.into())));
    world.admin(Request::put(Object::Volume(known.into())));
    world.run_for(MINUTE);
    assert!(world.volume_work.is_empty(), "it still runs");
}

#[test]
fn backup_by_hand_that_fails_does_not_hold_up_the_schedule() {
    let mut world = world(306);
    let end = ExecEnd { volume: true, outcome: "no".into(), ..ExecEnd::new(admin(), "back up", "data") };
    while world.volume_backups.is_empty() {
        world.insist(Identity::Manager(ONE), Request::NoteExec(Box::new(end.clone()))).expect("noted");
        world.run_for(MINUTE);
        assert!(!waiting(&mut world).contains("volume data"), "it is late");
    }
}

#[test]
fn schedule_is_suspended_at_a_new_home_until_the_volume_is_restored_there() {
    let mut world = world(307);
    let first = world.store(ONE).nodes().next().expect("a node").id;
    let other = world.join_node();
    let settings = world.store(ONE).cluster().expect("founded").settings.clone();
    let volume_homes = [("data".into(), other)].into();
    world.admin(Request::SetSettings(ClusterSettings { volume_homes, ..settings }));
    for (node, backups) in [(first, 0), (other, 1)] {
        assert!(waiting(&mut world).contains("volume data: its scheduled backups are suspended"));
        let end = ExecEnd::new(admin(), "restore", "data");
        let end =
            ExecEnd { volume: true, node: Some(node), done: true, outcome: "exit code 0".into(), ..end };
        world.insist(Identity::Manager(ONE), Request::NoteExec(Box::new(end))).expect("noted");
        world.run_for(11 * MINUTE);
        assert_eq!((world.volume_backups.len(), volume(&world).spec.backed_up), (backups, None));
    }
    let end = ExecEnd::new(admin(), "remove", "data");
    let end = ExecEnd { volume: true, node: Some(other), done: true, outcome: "exit code 0".into(), ..end };
    world.insist(Identity::Manager(ONE), Request::NoteExec(Box::new(end))).expect("noted");
    world.until("it is suspended again", |world| volume(world).spec.backup_suspended);
}

#[test]
fn schedule_is_suspended_when_the_home_has_lost_the_volume() {
    let mut world = world(308);
    let home = world.store(ONE).nodes().next().expect("a node").id;
    let other = world.join_node();
    for (node, is_suspended) in [(other, false), (home, true)] {
        for volumes in [["data".to_owned()].into(), [].into()] {
            let known = world.store(ONE).node(node).expect("joined").facts.clone();
            let facts = Facts { engine: "28".into(), engine_ok: true, standby: true, volumes, ..known };
            world.say(node, AgentMessage::Facts(facts));
            world.run_for(Duration::from_secs(2));
        }
        assert_eq!(volume(&world).spec.backup_suspended, is_suspended);
        assert_eq!(waiting(&mut world).contains("the data of service db was removed"), is_suspended);
    }
    let end = ExecEnd::new(admin(), "restore", "data");
    let end = ExecEnd { volume: true, node: Some(home), done: true, outcome: "exit code 0".into(), ..end };
    world.insist(Identity::Manager(ONE), Request::NoteExec(Box::new(end))).expect("noted");
    assert!(!waiting(&mut world).contains("volume data"));
}

#[test]
fn schedule_is_suspended_from_the_start_of_a_restore_by_hook_until_one_has_ended_well() {
    let mut world = world(309);
    let home = world.store(ONE).nodes().next().expect("a node").id;
    let task = DataTask::Restore { snapshot: "latest".into(), replace: true };
    let work = DataWork { task, hook: Some("exec mariadb".into()), ..DataWork::default() };
    let exec = Box::new(Exec { work: Work::Data(Box::new(work)), ..Exec::default() });
    world.ask(ONE, admin(), Some(9_001), Request::Exec { of: "data".into(), exec });
    world.run_for(Duration::from_secs(1));
    let volume_homes = [("data".into(), world.join_node())].into();
    let settings = world.store(ONE).cluster().expect("founded").settings.clone();
    let refused = world.insist(admin(), Request::SetSettings(ClusterSettings { volume_homes, ..settings }));
    assert!(
        refused.expect_err("it would restore the old copy").message.as_str().contains("is being restored")
    );
    let deploy = Request::Deploy { service: "db".into(), image: "db:2".into(), note: Box::default() };
    for stops in [deploy, Request::ScaleServices(vec![("db".into(), 0)])] {
        let refused = world.insist(admin(), stops).expect_err("a part of the dump would stay");
        assert!(refused.message.as_str().contains("is being restored"), "{refused}");
    }
    for done in [false, true] {
        assert!(volume(&world).spec.backup_suspended);
        let end = ExecEnd::new(admin(), "restore", "data");
        let end = ExecEnd { volume: true, node: Some(home), done, outcome: "as it may be".into(), ..end };
        world.insist(Identity::Manager(ONE), Request::NoteExec(Box::new(end))).expect("noted");
    }
    assert!(!volume(&world).spec.backup_suspended);
}

#[test]
fn rehearsal_neither_begins_nor_misses_a_backup() {
    let mut world = world(309);
    let made = crate::backup::make(&mut world);
    crate::backup::bring_back_as(&mut world, &made, true);
    world.run_for(31 * MINUTE);
    let waiting = waiting(&mut world);
    assert!(world.volume_backups.is_empty() && !waiting.contains("volume data"), "{waiting}");
}

pub fn restore(hook: Option<&str>) -> Request {
    let task = DataTask::Restore { snapshot: "latest".into(), replace: true };
    let work = DataWork { task, hook: hook.map(Into::into), ..DataWork::default() };
    Request::Exec {
        of: "data".into(),
        exec: Box::new(Exec { work: Work::Data(Box::new(work)), ..Exec::default() }),
    }
}

/// Tells the leader that an admin's work at the volume's home has ended well.
pub fn done_by_hand(world: &mut World, task: &DataTask) {
    let (node, end) =
        (world.store(ONE).nodes().next().map(|it| it.id), ExecEnd::new(admin(), task.verb(), "data"));
    let end = ExecEnd { volume: true, node, done: true, outcome: "exit code 0".into(), ..end };
    world.insist(Identity::Manager(ONE), Request::NoteExec(Box::new(end))).expect("noted");
    world.run_for(Duration::from_secs(1));
}

#[test]
fn restore_by_hook_that_ends_with_its_leader_is_told_until_somebody_accepts_the_data() {
    let mut world = world(309);
    world.ask(ONE, admin(), Some(9_001), restore(Some("exec mariadb")));
    world.run_for(Duration::from_secs(1));
    assert_eq!(volume(&world).spec.load.map(|load| load.is_cut), Some(false));
    world.crash(ONE);
    world.restart(ONE);
    world.until("it is noted", |world| volume(world).spec.load.is_some_and(|load| load.is_cut));
    assert!(waiting(&mut world).contains("may have left a part of the data"));
    done_by_hand(&mut world, &DataTask::Backup);
    assert_eq!(volume(&world).spec.load, None);
}

#[test]
fn dump_is_read_only_when_the_next_leader_would_know_of_it() {
    let mut world = world(309);
    let asked = world.ask(ONE, admin(), Some(9_001), restore(Some("exec mariadb")));
    world.until("it begins", |world| world.answer(asked).is_some_and(Result::is_ok));
    let spec = volume(&world).spec;
    assert!(spec.backup_suspended && spec.load.is_some_and(|load| !load.is_cut));
    world.crash(ONE);
    world.restart(ONE);
    world.until("it leads", |world| world.leader().is_some());
    world.until("it is noted", |world| volume(world).spec.load.is_some_and(|load| load.is_cut));
}

#[test]
fn volume_is_neither_restored_nor_backed_up_by_its_schedule_during_a_migration() {
    let mut world = world(309);
    let db = world.store(ONE).service_by_name("db").expect("declared");
    let (mut spec, expected) = ((*db.spec).clone(), db.generation);
    spec.template.force += 1;
    let hook = spec.update.pre_deploy.insert(Default::default());
    (hook.command, hook.migration, hook.timeout) = (vec!["migrate".into()], true, 60 * MINUTE);
    world.admin(Request::UpdateService {
        service: "db".into(),
        expected,
        spec: spec.into(),
        keeps_image: false,
    });
    world.run_for(11 * MINUTE);
    assert!(world.volume_backups.is_empty());
    let refused = world.insist(admin(), restore(None)).expect_err("it would kill the migration");
    assert!(refused.message.as_str().contains("the pre-deploy hook of service db uses it"), "{refused}");
}

#[test]
fn snapshots_of_a_removed_volume_are_none_of_the_next_one_of_its_name() {
    let mut world = world(309);
    done_by_hand(&mut world, &DataTask::Backup);
    let time = "2001-01-01T00:00:00Z".into();
    let (id, host, verified) = ("old".into(), "h".into(), Some(true));
    let old = [Snapshot { id, time, host, verified, ..Snapshot::default() }];
    let is_used = |world: &World| control::failover::backup(&volume(world), FailoverTo::Backup, &old).is_ok();
    done_by_hand(&mut world, &DataTask::Remove { with_data: true });
    assert!(is_used(&world), "its service may wait for a failover");
    world.admin(Request::RemoveService("db".into()));
    world.until("it is gone", |world| world.store(ONE).services().next().is_none());
    let name = format!("volume/{}", volume(&world).spec.name);
    world.admin(Request::put(Object::Share(model::access::share::ShareSpec {
        name,
        with: vec![model::access::share::all_teams()],
    })));
    let mut settings = world.store(ONE).cluster().expect("founded").settings.clone();
    settings.volume_homes.extend(world.store(ONE).nodes().map(|node| ("data".into(), node.id)));
    world.admin(Request::SetSettings(settings));
    done_by_hand(&mut world, &DataTask::Remove { with_data: true });
    let cluster = world.store(ONE).cluster().expect("founded");
    assert!(cluster.shares.is_empty() && cluster.settings.volume_homes.is_empty(), "nor its share and home");
    assert!(!is_used(&world) && volume(&world).spec.backed_up.is_none());
}

#[test]
fn restore_of_files_is_on_record_for_as_long_as_it_takes() {
    let mut world = world(312);
    world.ask(ONE, admin(), Some(9_001), restore(None));
    world.run_for(Duration::from_secs(1));
    assert!(volume(&world).spec.restoring);
    world.crash(ONE);
    world.restart(ONE);
    world.until("it is over", |world| !volume(world).spec.restoring);
    let spec = volume(&world).spec;
    assert!(spec.load.is_none() && !spec.backup_suspended, "it has changed nothing");
}

#[test]
fn backup_by_hand_and_restore_of_files_end_with_the_lead_and_a_dump_is_read_on() {
    let work = DataWork { task: DataTask::Backup, ..DataWork::default() };
    let exec = Box::new(Exec { work: Work::Data(Box::new(work)), ..Exec::default() });
    let backup = Request::Exec { of: "data".into(), exec };
    for (request, ends) in [(backup, true), (restore(None), true), (restore(Some("exec mariadb")), false)] {
        let mut world = world(313);
        world.join_member();
        world.join_member();
        world.until("three vote", |world| {
            world.voters(ONE) == 3 && !world.manager(ONE).status().membership.is_joint()
        });
        let handle = world.ask(ONE, admin(), Some(9_001), request);
        world.run_for(Duration::from_secs(1));
        assert!(matches!(world.replies[&handle][..], [Ok(_)]), "{:?}", world.replies[&handle]);
        world.admin(Request::TransferLeader { to: None });
        world.run_for(Duration::from_secs(1));
        assert_eq!(world.replies[&handle].iter().any(Result::is_err), ends);
    }
}

#[test]
fn copy_whose_writer_is_held_back_after_a_restore_is_not_backed_up() {
    let mut world = world(312);
    let made = crate::backup::make(&mut world);
    let writer = world.store(ONE).tasks().find(|task| task.is_active()).expect("a writer");
    let (task, node) = (writer.id, writer.node.expect("placed"));
    crate::backup::bring_back_as(&mut world, &made, false);
    world.run_for(Duration::from_secs(5));
    let message = message!(ReplacedBeforeRestore { volume: "data", service: "db" });
    let observed = model::service::task::Observed {
        state: TaskState::Preparing,
        attempt: 2,
        message,
        ..Default::default()
    };
    world.say(node, AgentMessage::Report(vec![model::node::session::TaskReport { task, observed }]));
    world.run_for(31 * MINUTE);
    assert_eq!(world.volume_backups, [""; 0]);
    assert!(waiting(&mut world).contains("an old copy"), "nobody is told why");
}

fn backup_by_hook(volume: &str) -> Request {
    let work = DataWork { task: DataTask::Backup, hook: Some("dump".into()), ..DataWork::default() };
    let exec = Box::new(Exec { work: Work::Data(Box::new(work)), ..Exec::default() });
    Request::Exec { of: volume.into(), exec }
}

#[test]
fn hook_of_a_backup_does_not_run_in_a_cron_whose_policy_forbids_commands() {
    let mut world = world(314);
    let mut job = crate::jobs::job("");
    let source = MountSource::Volume("reports".into());
    let mount = Mount {
        source,
        target: "/out".into(),
        read_only: false,
        cache: false,
        shared: false,
        subpath: String::new(),
        propagation: Default::default(),
    };
    job.template.container.mounts.push(mount);
    let (name, schedule) = ("sync".into(), "1 1 1 1 *".into());
    world.admin(Request::put(Object::Cron(
        CronSpec { name, schedule, job: job.into(), ..CronSpec::default() }.into(),
    )));
    let mut policy = PolicySpec { name: "closed".into(), ..PolicySpec::default() };
    policy.services.names = vec!["sync".into()];
    policy.forbid.exec = true;
    world.admin(Request::put(Object::Policy(Box::new(policy))));
    world.admin(Request::RunCron("sync".into()));
    world.until("both run", |world| {
        world.store(ONE).tasks().filter(|task| task.observed.state == TaskState::Running).count() == 2
    });
    let refused = world.insist(admin(), backup_by_hook("reports")).expect_err("it is a command");
    assert!(told(&refused).contains("may not run commands"), "{refused}");
}

/// The slot in which a request is carried out while the pre-deploy hook of service db runs.
fn slot_beside_pre_deploy_hook(request: Request) -> Slot {
    let mut world = world(315);
    let db = world.store(ONE).service_by_name("db").expect("declared");
    let (mut spec, expected) = ((*db.spec).clone(), db.generation);
    spec.template.force += 1;
    spec.update.pre_deploy.get_or_insert_default().command = vec!["check".into()];
    world.admin(Request::UpdateService {
        service: "db".into(),
        expected,
        spec: spec.into(),
        keeps_image: false,
    });
    world.until("the hook runs", |world| {
        world
            .store(ONE)
            .tasks()
            .any(|task| task.slot == Slot::HOOK && task.observed.state == TaskState::Running)
    });
    let Response::Exec(place) = world.admin(request) else { panic!("no place") };
    world.store(ONE).task(place.task).expect("a task").slot
}

#[test]
fn hook_of_a_backup_runs_in_the_replica_and_not_in_the_pre_deploy_hook() {
    assert_eq!(slot_beside_pre_deploy_hook(backup_by_hook("data")), Slot::Replica(1));
}

#[test]
fn name_of_a_service_means_a_replica_while_its_pre_deploy_hook_runs() {
    for (of, slot) in [("db", Slot::Replica(1)), ("db.hook", Slot::HOOK)] {
        let exec = Box::new(Exec { work: Work::Read { path: "/data".into() }, ..Exec::default() });
        assert_eq!(slot_beside_pre_deploy_hook(Request::Exec { of: of.into(), exec }), slot);
    }
}
