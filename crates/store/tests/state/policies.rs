//! Policies in the state: what is refused when an entry is applied, whatever its proposer knew.

use std::sync::Arc;

use crate::common::{SERVICE, World, encode, load, spec};
use model::{
    access::identity::Identity,
    cluster::{Object, ObjectKind},
    command::{Command, Decision, Rejection},
    id::{CronId, Generation, ServiceId},
    message,
    policy::{PolicySpec, Refusal},
    service::{
        Mode, ReleaseNote, RolloutState, ServiceSpec, TemplateVersion,
        container::{Mount, MountSource},
        cron::{CronSpec, CronStep, RunState},
        job::JobPolicy,
    },
    status::{Message, SubjectKind},
    time::ClusterTime,
};

fn digests_only() -> PolicySpec {
    let mut spec = PolicySpec { name: "digests".into(), ..PolicySpec::default() };
    spec.require.digest = true;
    spec.caps.replicas = 5;
    spec
}

fn set(spec: PolicySpec) -> Command {
    Command::put(Object::Policy(Box::new(spec)))
}

fn by_digest() -> ServiceSpec {
    spec("web", &format!("web@sha256:{}", "a".repeat(64)), 3)
}

fn update(world: &World, spec: ServiceSpec) -> Command {
    let (expected, note) = (world.generation(), ReleaseNote::default());
    Command::UpdateService { id: SERVICE, expected, spec: Arc::new(spec), note }
}

fn refusal(rejection: Rejection) -> Refusal {
    match rejection {
        Rejection::Refused(refusal) => *refusal,
        other => panic!("refused by a policy, not {other}"),
    }
}

fn etc() -> ServiceSpec {
    let mut spec = by_digest();
    let source = MountSource::Bind("/etc".into());
    spec.template.container.mounts.push(Mount {
        source,
        target: "/host".into(),
        read_only: true,
        cache: false,
        shared: false,
        subpath: String::new(),
        propagation: Default::default(),
    });
    spec
}

#[test]
fn what_was_proposed_before_a_policy_came_is_refused_when_it_is_applied() {
    let mut world = World::new();
    let late = Command::CreateService { id: SERVICE, spec: Arc::new(spec("web", "web:1", 3)) };
    assert_eq!(world.store.admits(&Identity::Anonymous, &late), Ok(()), "the leader lets it through");
    world.done(set(digests_only()));
    assert_eq!(refusal(world.refused(late)).breaches[0].rule, "require.digest");
    world.create(by_digest());
    let late = update(&world, spec("web", "web:2", 3));
    assert_eq!(refusal(world.refused(late)).breaches[0].policy, "digests");
    let scale = |count| Command::ScaleServices(vec![(SERVICE, count)]);
    assert_eq!(refusal(world.refused(scale(6))).breaches[0].rule, "caps.replicas");
    world.done(scale(5));
}

#[test]
fn what_holds_by_default_holds_from_the_first_policy_on_and_after_the_last_one_is_gone() {
    let mut world = World::new();
    // As a version wrote it that knew of no policies: every version has to apply it alike.
    world.create(etc());
    world.done(set(digests_only()));
    world.done(Command::delete(ObjectKind::Policy, "digests"));
    assert_eq!(world.store.policies(), []);
    let mut again = etc();
    again.labels.insert("changed".into(), "yes".into());
    let change = update(&world, again);
    assert_eq!(refusal(world.refused(change)).breaches[0].rule, "grants.binds");
    let same = update(&world, etc());
    world.done(same);
    let checked = world.store.out_of_policy(world.store.policies(), false);
    assert_eq!(checked.iter().map(|(what, _)| what.to_string()).collect::<Vec<_>>(), ["service web"]);
}

#[test]
fn a_person_returns_only_to_what_is_allowed_today_and_a_failed_release_returns_all_the_same() {
    let mut world = World::new();
    world.create(spec("web", "web:1", 3));
    world.update(by_digest());
    world.done(set(digests_only()));
    let back = |to| Command::RollbackService { id: SERVICE, to, note: ReleaseNote::default() };
    for to in [None, Some(TemplateVersion(1))] {
        assert_eq!(refusal(world.refused(back(to))).breaches[0].rule, "require.digest");
    }
    let expected = world.generation();
    world
        .decide(Decision::RollBack {
            service: SERVICE,
            expected,
            reason: message!(LoggedError { detail: "failed" }),
            keeps_secrets: true,
        })
        .expect("it returns");
    assert_eq!(world.service().spec.template.container.image, "web:1");
    assert_eq!(
        world.service().rollout.as_ref().map(|rollout| rollout.state),
        Some(RolloutState::RollingBack)
    );
}

#[test]
fn a_rollback_does_not_write_again_where_that_takes_a_grant() {
    use model::policy::{Verb, host};
    let mut reads = etc();
    reads.template.container.mounts[0].source = MountSource::Bind("/data/x".into());
    let mut writes = reads.clone();
    writes.template.container.mounts[0].read_only = false;
    let own_ports = model::policy::ports::OwnPorts::new([], []);
    let site = host::Site { policies: &[], own_ports: &own_ports, is_admin: false, asks_owners: true };
    let breaches = |from, to| host::judge(Verb::Rollback, Some(from), to, &site).len();
    assert_eq!([breaches(&reads, &writes), breaches(&writes, &reads), breaches(&writes, &writes)], [1, 0, 0]);
}

#[test]
fn a_rollback_after_one_by_the_managers_tells_of_the_migration_that_it_passes() {
    let mut world = World::new();
    world.create(spec("web", "web:1", 0));
    let mut migrating = spec("web", "web:2", 0);
    migrating.update.pre_deploy.get_or_insert_default().migration = true;
    world.update(migrating);
    world.update(spec("web", "web:3", 0));
    let mut service = world.service().clone();
    for done in service.releases[..2].iter_mut().map(Arc::make_mut) {
        (done.result, done.hook_waits, done.unprepared) =
            (model::service::release::ReleaseResult::Done, false, false);
    }
    // As after a release that failed and went back by itself.
    Arc::make_mut(&mut service.releases[2]).returns_to = Some(TemplateVersion(2));
    service.previous = None;
    assert_eq!(service.migrations_that_stay(None), [TemplateVersion(2)]);
}

#[test]
fn a_suspended_cron_takes_the_same_grants_and_an_old_one_is_listed_and_resumed() {
    let mut world = World::new();
    let mut job = spec("", "job:1", 1);
    job.job = Some(JobPolicy::default());
    let source = MountSource::Bind("/home/ann".into());
    job.template.container.mounts = vec![Mount {
        source,
        target: "/data".into(),
        read_only: false,
        cache: false,
        shared: false,
        subpath: String::new(),
        propagation: Default::default(),
    }];
    let declare = |suspended| {
        let (name, schedule, job) = ("sync".into(), "@daily".into(), Arc::new(job.clone()));
        let spec = CronSpec { name, schedule, job, suspended, ..CronSpec::default() };
        Command::SetCron { id: CronId(5), spec: Arc::new(spec), next: None }
    };
    let may =
        |world: &World, suspended| world.store.may_propose(&Identity::Anonymous, &declare(suspended), &[]);
    assert_eq!(refusal(may(&world, true).unwrap_err()).breaches[0].rule, "grants.binds");
    // As 0.2 took it.
    world.done(declare(true));
    assert_eq!(world.store.out_of_policy(&[], false)[0].0, SubjectKind::Cron.named("sync"));
    assert_eq!((may(&world, false), may(&world, true)), (Ok(()), Ok(())));
}

#[test]
fn a_cron_is_judged_when_it_is_set_and_at_each_of_its_times_by_its_own_name() {
    let mut world = World::new();
    let mut job = spec("", "job:1", 1);
    job.job = Some(JobPolicy::default());
    let declare = |suspended| {
        let name = "sync".to_owned();
        let spec = CronSpec {
            name,
            schedule: "@daily".into(),
            job: Arc::new(job.clone()),
            suspended,
            ..CronSpec::default()
        };
        Command::SetCron { id: CronId(5), spec: Arc::new(spec), next: None }
    };
    world.done(declare(false));
    world.done(set(digests_only()));
    let by_hand = Command::RunCron { id: CronId(5), job: ServiceId(7) };
    assert!(refusal(world.refused(by_hand.clone())).what.contains("may not run job \"sync\""));
    let cron = |world: &World| world.store.cron(CronId(5)).expect("the cron").clone();
    let due = ClusterTime(world.now.0 + 1);
    let step =
        CronStep::Start { job: ServiceId(8), replaces: Vec::new(), message: Message::NONE, refusal: None };
    let (cron_id, expected) = (CronId(5), cron(&world).generation);
    world
        .decide(Decision::RunCron { cron: cron_id, expected, due, next: None, step })
        .expect("its time has come");
    let run = cron(&world).runs.pop().expect("a run");
    assert!(run.state == RunState::Failed && run.message.as_str().contains("require.digest"), "{run:?}");
    let mut other = declare(false);
    if let Command::SetCron { spec, .. } = &mut other {
        Arc::make_mut(spec).schedule = "@hourly".into();
    }
    assert_eq!(refusal(world.refused(other)).breaches[0].rule, "require.digest");
    world.done(declare(true));
    let mut lenient = digests_only();
    lenient.services.except = vec!["sync".into()];
    world.done(set(lenient));
    world.done(declare(false));
    world.done(by_hand);
}

#[test]
fn who_saw_an_older_policy_does_not_undo_what_came_since() {
    let mut world = World::new();
    let set_at = |spec: PolicySpec, at| Command::Put {
        object: Object::Policy(Box::new(spec)),
        expected: Some(Generation(at)),
    };
    world.done(set_at(digests_only(), 0));
    let first = world.store.policies()[0].generation;
    let mut more = digests_only();
    more.forbid.ports = vec!["22".parse().expect("a port")];
    assert!(matches!(world.refused(set_at(more.clone(), 0)), Rejection::Stale { .. }));
    world.done(set_at(more, first.0));
    assert!(matches!(world.refused(set_at(digests_only(), first.0)), Rejection::Stale { .. }));
    assert!(matches!(world.refused(Command::delete(ObjectKind::Policy, "none")), Rejection::Missing { .. }));
}

#[test]
fn policies_survive_a_snapshot_and_are_bounded() {
    let mut world = World::new();
    for number in 0..model::policy::MAX_POLICIES {
        world.done(set(PolicySpec { name: format!("p{number}"), ..PolicySpec::default() }));
    }
    let one_more = PolicySpec { name: "more".into(), ..PolicySpec::default() };
    assert!(matches!(world.refused(set(one_more)), Rejection::Conflict(_)));
    let loaded = load(&encode(&world.store));
    assert_eq!(loaded.policies(), world.store.policies());
    assert_eq!(loaded.objects_hash(), world.store.objects_hash());
}

#[test]
fn what_an_admitted_declaration_still_needs_is_made_whatever_the_policies_say_now() {
    let mut world = World::with_nodes(&[1]);
    world.create(spec("web", "web:1", 3));
    world.fill(1, 1, Some(1)).expect("placed");
    let mut none = digests_only();
    none.caps.replicas = 1;
    world.done(set(none));
    world.fill(2, 2, Some(1)).expect("placed although it would be refused today");
    assert_eq!(world.service().spec.mode, Mode::Replicated(3));
}
