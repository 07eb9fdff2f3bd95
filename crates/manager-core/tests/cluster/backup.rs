//! Backups: what is in one, and that its cluster goes on with everybody who knew it.

use std::time::Duration;

use manager_core::{Backup, Config, Event, restore};
use model::{
    access::identity::Identity,
    cluster::{ClusterSettings, Object, backup::SealTo},
    id::{MemberId, TaskId},
    message,
    node::session::{AgentMessage, TaskReport},
    request::{ErrorCode, Request},
    service::{
        RolloutState, ServiceSpec, UpdateOrder,
        cron::RunState,
        job::{JobPolicy, OnLost},
        task::{Observed, TaskState},
    },
};

use crate::{
    jobs, volume_moves,
    world::{ONE, World, admin, spec, text},
};

fn backup() -> Request {
    Request::Backup(SealTo::Recipients(vec!["age1somebody".into()]))
}

pub fn make(world: &mut World) -> Backup {
    let leader = world.leader().expect("a leader");
    world.ask(leader, admin(), Some(4711), backup());
    world.until("a backup", |world| !world.backups.is_empty());
    world.backups.remove(0)
}

/// Loses all managers, restores one, and confirms the restore.
fn bring_back(world: &mut World, made: &Backup) -> MemberId {
    bring_back_as(world, made, false)
}

pub fn bring_back_as(world: &mut World, made: &Backup, rehearsal: bool) -> MemberId {
    let member = restore_unconfirmed(world, made, rehearsal);
    if !rehearsal {
        world.admin(Request::ConfirmRestore { keep_credentials: true });
    }
    member
}

pub fn restore_unconfirmed(world: &mut World, made: &Backup, rehearsal: bool) -> MemberId {
    let all: Vec<MemberId> = world.running().map(|(id, _)| id).collect();
    all.into_iter().for_each(|id| world.crash(id));
    let state = proto::codec::encode(&made.state);
    let recovery =
        restore(&state, made.view.term, "elsewhere:7443", rehearsal, world.now.wall).expect("restored");
    let config = Config { keyring: made.keyring.clone(), ..world.config(recovery.member) };
    world.boot(config, recovery.recovered);
    recovery.member
}

#[test]
fn a_backup_becomes_the_same_cluster_and_agents_take_its_word_although_they_saw_more() {
    let mut world = World::of_three(91);
    let node = world.join_node();
    world.create("web", 1);
    world.until("its task", |world| world.agents[&node].held.len() == 1);
    let made = make(&mut world);
    assert!(made.state.service_by_name("web").is_some(), "acknowledged before");
    assert_eq!((made.view.counts.services, made.view.managers.len()), (1, 3));
    let before: Vec<TaskId> = world.agents[&node].held.keys().copied().collect();

    // After it: another service, leader, and manager.
    world.create("late", 1);
    world.until("its task", |world| world.agents[&node].held.len() == 2);
    let late = world.join_member();
    let first = world.leader().expect("a leader");
    let seen = world.store(first).events_after(None).expect("kept").last().expect("some").revision;
    world.crash(first);
    world.until("another leader", |world| world.leader().is_some_and(|leader| leader != first));

    let member = bring_back(&mut world, &made);
    assert!(world.store(member).is_revoked(&Identity::Manager(late)), "the state has never heard of it");
    world.until("it leads", |world| world.leader() == Some(member));
    world.until("the node to have what the backup knows", |world| {
        world.agents[&node].held.keys().copied().eq(before.iter().copied())
    });
    assert!(world.store(member).service_by_name("late").is_none());
    assert!(world.store(member).events_after(Some(seen)).is_err(), "a watcher keeps what is lost");
    assert!(
        world.agents[&node].authority.as_ref().is_some_and(|(_, renew)| *renew),
        "it may have a newer key"
    );
    world.create("more", 1);
    world.until("its task", |world| world.agents[&node].held.len() == 2);
    for (task, wanted) in &world.agents[&node].held {
        assert_eq!(wanted.is_restored, before.contains(task));
    }
}

#[test]
fn what_was_under_way_at_the_backup_does_not_happen_a_second_time() {
    let mut world = World::new(96);
    world.create("db", 1);
    let mut second = spec("db", 1);
    second.template.container.image = "app:2".into();
    let expected = world.store(ONE).service_by_name("db").expect("known").generation;
    world.admin(Request::UpdateService {
        service: "db".into(),
        expected,
        spec: second.into(),
        keeps_image: false,
    });
    for (name, on_lost) in [("once", OnLost::Fail), ("again", OnLost::RunAgain)] {
        let job = Some(JobPolicy { on_lost, ..JobPolicy::default() });
        world.admin(Request::CreateService(ServiceSpec { job, ..jobs::job(name) }.into()));
    }
    world.admin(jobs::cron("* * * * *", "UTC"));
    let made = make(&mut world);
    world.run_for(Duration::from_secs(61));
    let member = bring_back(&mut world, &made);
    world.until("it leads", |world| world.leader() == Some(member));
    let store = world.store(member);
    let service = |name| store.service_by_name(name).expect("known");
    assert_eq!(service("db").rollout.as_ref().map(|rollout| rollout.state), Some(RolloutState::Paused));
    let is_over = |name| service(name).job.as_ref().expect("a job").is_over();
    assert_eq!((is_over("once"), is_over("again")), (true, false));
    let runs = &store.cron_by_name("sync").expect("known").runs;
    assert!(runs[0].state == RunState::Skipped && runs[0].message.as_str().contains("restored"), "{runs:?}");
}

#[test]
fn a_slot_that_was_empty_at_the_backup_does_not_start_the_release_before() {
    let mut world = World::new(97);
    let node = world.join_node();
    world.create("db", 1);
    world.until("it runs", |world| world.store(ONE).tasks().any(|task| task.observed.attempt == 1));
    let mut second = spec("db", 1);
    second.template.container.image = "app:2".into();
    second.update.order = UpdateOrder::StopFirst;
    let expected = world.store(ONE).service_by_name("db").expect("known").generation;
    world.admin(Request::UpdateService {
        service: "db".into(),
        expected,
        spec: second.into(),
        keeps_image: false,
    });
    world.until("it is to stop", |world| !world.store(ONE).tasks().any(|task| task.is_active()));
    let made = Backup { state: world.store(ONE).clone().into(), ..make(&mut world) };
    let member = bring_back(&mut world, &made);
    let new = |world: &World| world.store(member).tasks().find(|task| task.is_active()).map(|task| task.id);
    world
        .until("a new task", |world| new(world).is_some_and(|id| world.agents[&node].held.contains_key(&id)));
    assert!(world.agents[&node].held[&new(&world).expect("seen")].is_restored);
}

#[test]
fn a_node_is_believed_of_a_restored_task_that_had_restarted_and_that_it_has_forgotten() {
    let mut world = World::new(93);
    let node = world.join_node();
    world.create("db", 1);
    world.until("its task", |world| world.agents[&node].held.len() == 1);
    let task = *world.agents[&node].held.keys().next().expect("one");
    let observed = Observed { state: TaskState::Running, attempt: 3, ..Observed::default() };
    world.say(node, AgentMessage::Report(vec![TaskReport { task, observed }]));
    let attempt = |world: &World| Some(world.store(world.leader()?).task(task)?.observed.attempt);
    world.until("its restarts", |world| attempt(world) == Some(3));
    let made = make(&mut world);
    world.admin(Request::RemoveService("db".into()));
    world.say(
        node,
        AgentMessage::Report(vec![TaskReport {
            task,
            observed: Observed { state: TaskState::Stopped, attempt: 3, ..Observed::default() },
        }]),
    );
    world.until("the node to forget it", |world| world.agents[&node].held.is_empty());
    bring_back(&mut world, &made);
    world.until("the node's word to count", |world| attempt(world) == Some(1));
}

#[test]
fn a_node_that_has_forgotten_a_restored_task_registers_anew() {
    let mut world = World::new(94);
    let node = world.join_node();
    world.create("db", 1);
    world.until("it runs", |world| world.store(ONE).tasks().any(|task| task.observed.attempt == 1));
    let made = make(&mut world);
    let before = made.state.node(node).expect("known").incarnation;
    world.admin(Request::RemoveService("db".into()));
    world.until("the node to forget it", |world| world.agents[&node].held.is_empty());
    let member = bring_back(&mut world, &made);
    // Only then does a report count that names no attempt, as of a task that the node never had.
    let is_anew =
        |world: &World| world.store(member).node(node).is_some_and(|node| node.incarnation > before);
    world.until("it to register anew", is_anew);
}

#[test]
fn a_volume_that_has_moved_since_the_backup_waits_for_its_home_to_be_named() {
    for was_under_way in [false, true] {
        let (mut world, other) = volume_moves::world(95);
        let has_copy =
            |world: &mut World| world.agents.get_mut(&other).expect("known").volumes = vec!["data".into()];
        if was_under_way {
            let to = Some(other.to_string());
            world.admin(Request::MoveVolume { volume: "data".into(), to, replace: true });
        }
        let made = make(&mut world);
        if !was_under_way {
            has_copy(&mut world);
        }
        world.volume_work.clear();
        let member = bring_back(&mut world, &made);
        let why = |world: &World| text(&control::explain(world.store(member), "db"));
        world.until("the doubt", |world| why(world).contains("may have moved before the managers' restore"));
        world.run_for(Duration::from_secs(30));
        let runs = |world: &World| world.store(member).tasks().find(|task| task.is_active())?.node;
        assert_eq!((runs(&world), world.volume_work.len()), (None, 0), "{}", why(&world));

        let to = Some(other.to_string());
        let moved = world.insist(admin(), Request::MoveVolume { volume: "data".into(), to, replace: true });
        assert!(moved.is_err_and(|refusal| refusal.message.as_str().contains("volume set-home data")));

        let settings = world.store(member).cluster().expect("known").settings.clone();
        let volume_homes = [("data".into(), other)].into();
        world.admin(Request::SetSettings(ClusterSettings { volume_homes, ..settings }));
        world.until("it to run there", |world| runs(world) == Some(other));

        bring_back(&mut world, &made);
        world.until("the same after a second restore", |world| why(world).contains("may have moved before"));
    }
}

#[test]
fn the_home_of_a_writer_that_its_node_has_forgotten_is_doubted_whatever_other_nodes_show() {
    for (has_copy, is_replaced) in [(true, true), (true, false), (false, true)] {
        let (mut world, other) = volume_moves::world(97);
        if has_copy {
            world.agents.get_mut(&other).expect("known").volumes = vec!["data".into()];
            let facts = world.agents[&other].facts();
            world.say(other, AgentMessage::Facts(facts));
        }
        world.run_for(Duration::from_secs(5));
        let made = make(&mut world);
        assert_eq!(made.state.node(other).expect("known").facts.volumes.contains("data"), has_copy);
        // As for a move to that node, which shows no replica for it or has not come yet.
        if is_replaced {
            world.admin(Request::ScaleServices(vec![("db".into(), 0)]));
            world.until("its end", |world| world.agents.values().all(|agent| agent.held.is_empty()));
        }
        let member = bring_back(&mut world, &made);
        world.run_for(Duration::from_secs(15));
        let home = world.store(member).cluster().expect("known").settings.volume_homes.get("data").copied();
        assert_eq!(home == Some(model::cluster::UNKNOWN_HOME), is_replaced);
    }
}

#[test]
fn a_volume_that_only_a_cron_mounts_is_doubted_too() {
    let (mut world, other) = volume_moves::world(95);
    let mut job = (*world.store(ONE).service_by_name("db").expect("declared").spec).clone();
    (job.name, job.job) = (String::new(), Some(Default::default()));
    job.template.restart = model::service::RestartPolicy::retries(0);
    world.admin(Request::RemoveService("db".into()));
    world.until("it is gone", |world| world.store(ONE).services().next().is_none());
    let (name, schedule) = ("dump".into(), "1 1 1 1 *".into());
    world.admin(Request::put(Object::Cron(
        model::service::cron::CronSpec { name, schedule, job: job.into(), ..Default::default() }.into(),
    )));
    let own = world.agents.keys().copied().find(|node| *node != other).expect("its node");
    let has_it =
        |world: &mut World, node| world.agents.get_mut(&node).expect("known").volumes = vec!["data".into()];
    has_it(&mut world, own);
    world.hang_up(own);
    world.run_for(Duration::from_secs(5));
    let made = make(&mut world);
    has_it(&mut world, other);
    let member = bring_back(&mut world, &made);
    let home = |world: &World| world.store(member).cluster()?.settings.volume_homes.get("data").copied();
    world.until("the doubt", |world| home(world) == Some(model::cluster::UNKNOWN_HOME));
}

#[test]
fn a_backup_is_on_record_before_it_is_made_and_a_followers_client_is_sent_to_the_leader() {
    let mut world = World::of_three(92);
    let made = make(&mut world);
    let notes: Vec<_> = made.state.audit_after(0).filter(|record| record.verb == "back up").collect();
    assert_eq!(notes.len(), 1);
    let again = make(&mut world).state;
    assert_eq!(
        again.audit_after(0).filter(|record| record.verb == "back up").count(),
        2,
        "under the same id"
    );
    let leader = world.leader().expect("a leader");
    let follower = world.running().map(|(id, _)| id).find(|id| *id != leader).expect("a follower");
    let handle = world.ask(follower, admin(), Some(4712), backup());
    world.until("an answer", |world| world.answer(handle).is_some());
    let error = world.answer(handle).expect("just seen").as_ref().expect_err("it does not lead");
    assert_eq!((error.code, error.leader), (ErrorCode::NotLeader, Some(leader)));
}

#[test]
fn a_volume_whose_writer_is_held_back_after_a_restore_is_not_moved() {
    let (mut world, other) = volume_moves::world(96);
    let made = make(&mut world);
    let member = bring_back(&mut world, &made);
    world.run_for(Duration::from_secs(5));
    let to = Some(other.to_string());
    world.admin(Request::MoveVolume { volume: "data".into(), to: to.clone(), replace: true });
    let writer = world.store(member).tasks().find(|task| task.is_active()).expect("a writer");
    let (task, node) = (writer.id, writer.node.expect("placed"));
    let message = message!(ReplacedBeforeRestore { volume: "data", service: "db" });
    let observed = Observed { state: TaskState::Preparing, attempt: 2, message, ..Observed::default() };
    world.say(node, AgentMessage::Report(vec![TaskReport { task, observed }]));
    world.run_for(Duration::from_secs(2));
    let begun = world.store(member).cluster().expect("known").volumes[0].spec.moving.clone();
    assert_eq!(begun.expect("begun").problem, "the managers were restored or recovered");
    let moved = world.insist(admin(), Request::MoveVolume { volume: "data".into(), to, replace: true });
    assert!(moved.is_err_and(|refusal| refusal.message.as_str().contains("volume set-home data")));
}

#[test]
fn a_cron_that_lost_managers_may_have_run_is_not_run_again_by_a_survivor() {
    let mut world = World::of_three(98);
    world.admin(jobs::cron("* * * * *", "UTC"));
    world.run_for(Duration::from_secs(1));
    let disk = world.hosts[&ONE].disk.recovered();
    world.run_for(Duration::from_secs(61));
    let recovery = manager_core::recover(&disk, "elsewhere:7443", world.now.wall).expect("recovered");
    let runs = &recovery.state.cron_by_name("sync").expect("known").runs;
    assert_eq!(runs.last().map(|run| run.state), Some(RunState::Skipped), "{runs:?}");
    assert!(recovery.held.concat().contains("cron sync"), "{:?}", recovery.held);
}

#[test]
fn a_hook_of_the_backup_is_marked_for_its_node_and_a_rehearsal_is_not_backed_up() {
    let mut world = World::new(98);
    let node = world.join_node();
    world.create("db", 1);
    let mut second = spec("db", 1);
    second.template.container.image = "app:2".into();
    second.update.pre_deploy =
        Some(model::service::hook::Hook { command: vec!["migrate".into()], ..Default::default() });
    let expected = world.store(ONE).service_by_name("db").expect("known").generation;
    world.admin(Request::UpdateService {
        service: "db".into(),
        expected,
        spec: second.into(),
        keeps_image: false,
    });
    let hook = |world: &World| {
        world.agents[&node]
            .held
            .values()
            .find(|it| it.slot == model::service::Slot::HOOK)
            .map(|it| it.is_restored)
    };
    world.until("the hook", |world| hook(world) == Some(false));
    let made = make(&mut world);
    world.admin(Request::RemoveService("db".into()));
    world.until("its node has forgotten it", |world| hook(world).is_none());
    bring_back_as(&mut world, &made, true);
    world.until("it is marked", |world| hook(world) == Some(true));
    assert!(
        world.insist(admin(), backup()).is_err_and(|refusal| refusal.message.as_str().contains("rehearsal"))
    );
}

#[test]
fn a_leader_without_the_schedule_of_the_others_says_that_no_backup_is_written() {
    let mut world = World::of_three(9);
    let leader = world.leader().expect("a leader");
    let other = world.running().map(|(id, _)| id).find(|id| *id != leader).expect("a follower");
    let is_missed = |world: &mut World| {
        world.run_for(Duration::from_secs(60));
        format!("{:?}", world.admin(Request::GetStatus)).contains("has no [backup]")
    };
    world.feed(other, Event::BackupTried { problem: None });
    assert!(is_missed(&mut world));
    world.crash(other);
    world.restart(other);
    assert!(!is_missed(&mut world), "nobody has one any more");
    [leader, other].into_iter().for_each(|id| world.feed(id, Event::BackupTried { problem: None }));
    assert!(!is_missed(&mut world));
}
