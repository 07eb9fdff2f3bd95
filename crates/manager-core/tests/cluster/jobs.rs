//! Jobs and crons, as clients ask for them: whatever leads and falls, a time of a cron makes one job.

use std::time::Duration;

use manager_core::Knobs;
use model::{
    cluster::{Object, ObjectKind, sealed::Clear},
    request::{ErrorCode, Request},
    service::{
        RestartPolicy, ServiceSpec,
        container::{Healthcheck, Mount, MountSource},
        cron::{CronSpec, Overlap, RunState},
        item::{FileMount, ItemKind, ItemSpec},
        job::{JobPolicy, JobState},
        task::TaskState,
    },
    time::ClusterTime,
};

use crate::world::{ONE, World, admin, spec};

pub fn job(name: &str) -> ServiceSpec {
    let mut job = spec(name, 1);
    job.template.restart = RestartPolicy::retries(0);
    job.job = Some(JobPolicy::default());
    job
}

pub fn cron(schedule: &str, zone: &str) -> Request {
    let (schedule, zone) = (schedule.to_owned(), zone.to_owned());
    let job = job("any").into();
    Request::put(Object::Cron(
        CronSpec { name: "sync".into(), schedule, zone, job, ..CronSpec::default() }.into(),
    ))
}

#[test]
fn every_minute_makes_one_job_although_each_time_the_leader_dies_just_then() {
    let mut world = World::of_three(21);
    world.insist(admin(), cron("* * * * *", "Europe/Paris")).expect("declared");
    for _ in 0..3 {
        let leader = world.leader().expect("a leader");
        let next = world.store(leader).cron_by_name("sync").and_then(|cron| cron.next).expect("a next time");
        let sooner = Duration::from_millis(world.roll(100));
        world.until("the time has nearly come", |world| {
            world.leader().is_some_and(|id| {
                let idle = Duration::from_secs(3);
                world.manager(id).store().time() + idle + sooner >= next
            })
        });
        // Nothing is committed in a quiet cluster, so that its time says little: whoever leads falls again and again.
        for _ in 0..8 {
            let leader = world.leader();
            leader.into_iter().for_each(|id| world.crash(id));
            world.run_for(Duration::from_millis(400));
            leader.into_iter().for_each(|id| world.restart(id));
            world.until("one leads", |world| world.leader().is_some());
        }
        world.until("it was decided", |world| {
            let leader = world.leader().map(|id| world.store(id));
            let cron = leader.and_then(|store| store.cron_by_name("sync"));
            cron.is_some_and(|cron| cron.decided >= next)
        });
    }
    let store = world.store(world.leader().expect("a leader"));
    let runs = &store.cron_by_name("sync").expect("the cron").runs;
    let due: Vec<ClusterTime> = runs.iter().map(|run| run.due).collect();
    assert!(due.len() >= 3 && due.is_sorted_by(|one, other| one < other), "{due:?}");
    assert!(due.windows(2).all(|pair| pair[1].since(pair[0]) == Duration::from_secs(60)), "{due:?}");
    // Without a node the first job goes on, and those that are due meanwhile are left out.
    assert_eq!((runs[0].state, runs[1].state), (RunState::Running, RunState::Skipped));
    assert_eq!(store.services().filter(|service| service.job.is_some()).count(), 1);
}

#[test]
fn job_is_judged_as_soon_as_its_node_has_reported_to_a_leader_that_was_away() {
    for (reported, expected) in
        [(TaskState::Completed, JobState::Complete), (TaskState::Running, JobState::Failed)]
    {
        let mut world = World::new(29);
        let node = world.join_node();
        let mut spec = job("sums");
        spec.job = Some(JobPolicy { deadline: Duration::from_secs(40), ..JobPolicy::default() });
        world.admin(Request::CreateService(spec.into()));
        world.until("it runs", |world| world.store(ONE).tasks().any(|task| task.observed.is_healthy()));
        world.away.insert(node);
        world.crash(ONE);
        world
            .agents
            .get_mut(&node)
            .expect("an agent")
            .states
            .values_mut()
            .for_each(|state| *state = reported);
        world.run_for(Duration::from_secs(80));
        world.restart(ONE);
        world.run_for(Duration::from_secs(2));
        world.away.remove(&node);
        world.run_for(Duration::from_secs(2));
        let job = world.store(ONE).service_by_name("sums").and_then(|job| job.job.as_ref());
        assert_eq!(job.map(|job| job.state), Some(expected));
    }
}

#[test]
fn images_health_check_counts_for_a_service_and_not_for_a_job() {
    let mut world = World::new(30);
    let node = world.join_node();
    let own = Healthcheck { test: vec!["CMD".into(), "true".into()], ..Healthcheck::default() };
    let cases = [
        (job("plain"), None, Some(Healthcheck::off())),
        (job("checked"), Some(own.clone()), Some(own)),
        (spec("web", 1), None, None),
    ];
    for (mut spec, declared, expected) in cases {
        let name = spec.name.clone();
        spec.template.container.healthcheck = declared;
        world.admin(Request::CreateService(spec.into()));
        let told = |world: &World| {
            let assignment = world.agents[&node].held.values().find(|it| it.service_name == name);
            assignment.map(|it| it.container.healthcheck.clone())
        };
        world.until("its node is told", |world| told(world).is_some());
        assert_eq!(told(&world), Some(expected), "{name}");
    }
}

#[test]
fn a_schedule_or_a_zone_that_means_nothing_is_refused_with_its_path() {
    let mut world = World::new(22);
    let cases = [
        ("every night", "UTC", "schedule"),
        ("12 4 * * *", "Europe/Grenoble", "zone"),
        ("0 0 30 2 *", "UTC", "schedule"),
    ];
    for (schedule, zone, path) in cases {
        let refused = world.insist(admin(), cron(schedule, zone)).expect_err("refused");
        assert_eq!((refused.code, refused.problems[0].path.as_str()), (ErrorCode::Invalid, path));
    }
    let refused = world.insist(admin(), Request::RunCron("sync".into())).expect_err("there is none");
    assert_eq!(refused.code, ErrorCode::NotFound);
}

#[test]
fn a_config_that_would_break_a_crons_next_run_is_refused() {
    let mut world = World::new(24);
    for (kind, name) in [(ItemKind::Secret, "key"), (ItemKind::Config, "conf")] {
        let spec =
            ItemSpec { kind, name: name.into(), labels: [].into(), template: kind == ItemKind::Config };
        world.admin(Request::put(Object::Item { spec, value: Clear::new("plain") }));
    }
    let mut job = job("any");
    job.template.container.configs = vec![FileMount { name: "conf".into(), ..FileMount::default() }];
    let (name, schedule) = ("dump".into(), "0 3 * * *".into());
    world.admin(Request::put(Object::Cron(
        CronSpec { name, schedule, job: job.into(), ..CronSpec::default() }.into(),
    )));
    let update = Request::UpdateItem {
        kind: ItemKind::Config,
        name: "conf".into(),
        value: Clear::new("{{ secret \"key\" }}"),
        same: false,
        except: Vec::new(),
    };
    let refused = world.insist(admin(), update).expect_err("refused");
    assert!(
        refused.message.as_str().contains("cron dump mounts config conf but not secret key"),
        "{refused}"
    );
}

#[test]
fn a_run_is_not_missed_after_the_clock_was_set_forward() {
    let mut world = World::new(25);
    let now = world.now.wall.0 / 60_000_000 + 30;
    world.admin(cron(&format!("{} * * * *", now % 60), "UTC"));
    world.now.wall.0 += 300_000_000;
    world.run_for(Duration::from_secs(31 * 60));
    let runs = &world.store(ONE).cron_by_name("sync").expect("the cron").runs;
    assert_eq!(runs.iter().map(|run| run.state).collect::<Vec<_>>(), [RunState::Running]);
}

/// A manager is away while `changes` are made and for some quiet time, comes back, and is elected
/// before anything else is written. How far its stamps are then from the wall clock.
fn clock_error_after_absence(is_restarted: bool, changes: u32) -> Duration {
    let knobs = Knobs { snapshot_entries: 30, keep_entries: 5, ..Knobs::default() };
    let mut world = World::of_three_with(26, knobs);
    let leader = world.leader().expect("a leader");
    let away = *world.hosts.keys().find(|id| **id != leader).expect("a follower");
    match is_restarted {
        true => world.crash(away),
        false => drop(world.cut.insert(away)),
    }
    world.run_for(Duration::from_secs(20));
    for number in 0..changes {
        world.create(&format!("s{number}"), 0);
    }
    world.run_for(Duration::from_secs(20));
    match is_restarted {
        true => world.restart(away),
        false => world.cut.clear(),
    }
    world.run_for(Duration::from_secs(3));
    world.admin(Request::TransferLeader { to: Some(away) });
    world.until("it leads", |world| world.leader() == Some(away));
    world.create("last", 0);
    Duration::from_micros(world.store(away).time().0.abs_diff(world.now.wall.0))
}

#[test]
fn a_manager_that_catches_up_and_then_leads_has_the_right_time() {
    for (is_restarted, changes) in [(true, 1), (false, 1), (true, 60), (false, 60)] {
        let error = clock_error_after_absence(is_restarted, changes);
        assert!(error < Duration::from_secs(2), "{error:?}: restarted {is_restarted}, {changes} changes");
    }
}

#[test]
fn a_manager_that_was_started_in_a_quiet_cluster_does_not_lead_by_its_own_clock() {
    let mut world = World::of_three(28);
    world.run_for(Duration::from_secs(3));
    let leader = world.leader().expect("a leader");
    let followers: Vec<_> = world.hosts.keys().copied().filter(|id| *id != leader).collect();
    for follower in followers {
        world.crash(follower);
        world.restart(follower);
        world.run_for(Duration::from_secs(3));
    }
    let before = ClusterTime(world.now.wall.0);
    world.crash(leader);
    world.now.wall.0 += 86_400_000_000;
    world.until("another one leads", |world| world.leader().is_some());
    world.create("last", 0);
    let passed = world.store(world.leader().expect("a leader")).time().since(before);
    assert!(passed < Duration::from_secs(60), "{passed:?}");
}

#[test]
fn a_manager_that_is_elected_before_any_heartbeat_takes_the_time_of_its_voter() {
    let mut world = World::of_three(28);
    world.run_for(Duration::from_secs(3));
    let leader = world.leader().expect("a leader");
    let followers: Vec<_> = world.hosts.keys().copied().filter(|id| *id != leader).collect();
    let (voter, restarted) = (followers[0], followers[1]);
    // The voter lacks an entry, so that it cannot be elected.
    world.cut.insert(voter);
    world.create("first", 0);
    let before = ClusterTime(world.now.wall.0);
    world.crash(leader);
    world.crash(restarted);
    world.run_for(Duration::from_secs(1));
    world.now.wall.0 += 86_400_000_000;
    world.restart(restarted);
    world.cut.clear();
    world.until("it leads", |world| world.leader() == Some(restarted));
    world.create("last", 0);
    let passed = world.store(restarted).time().since(before);
    assert!(passed < Duration::from_secs(60), "{passed:?}");
}

#[test]
fn runs_that_may_overlap_do_not_write_to_one_volume() {
    let mut world = World::new(27);
    let declared = |overlap, shared| {
        let (source, target) = (MountSource::Volume("index".into()), "/index".into());
        let mut job = job("any");
        job.template.container.mounts = vec![Mount {
            source,
            target,
            read_only: false,
            cache: false,
            shared,
            subpath: String::new(),
            propagation: Default::default(),
        }];
        let (name, schedule) = ("index".into(), "0 3 * * *".into());
        Request::put(Object::Cron(
            CronSpec { name, schedule, overlap, job: job.into(), ..CronSpec::default() }.into(),
        ))
    };
    world.admin(declared(Overlap::Forbid, false));
    for overlap in [Overlap::Allow, Overlap::Replace] {
        let refused = world.insist(admin(), declared(overlap, false)).expect_err("two writers");
        assert_eq!(refused.problems[0].path, "overlap");
        world.admin(declared(overlap, true));
    }
}

#[test]
fn a_cron_that_is_removed_and_set_again_starts_no_run_beside_its_old_one() {
    let mut world = World::new(28);
    world.admin(cron("1 1 1 1 *", "UTC"));
    world.admin(Request::RunCron("sync".into()));
    world.admin(Request::delete(ObjectKind::Cron, "sync"));
    world.admin(cron("* * * * *", "UTC"));
    let refused = world.insist(admin(), Request::RunCron("sync".into())).expect_err("it goes on");
    assert_eq!(refused.code, ErrorCode::Conflict);
    world.run_for(Duration::from_secs(65));
    let runs = &world.store(ONE).cron_by_name("sync").expect("the cron").runs;
    assert_eq!(runs.first().map(|run| run.state), Some(RunState::Skipped), "{runs:?}");
}
