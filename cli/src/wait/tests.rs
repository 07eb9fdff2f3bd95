//! Judgements of hand-made views.

use std::{collections::BTreeMap, sync::Arc};

use model::{
    id::{Generation, NodeId, ServiceId, TaskId},
    message,
    node::{NodeClass, NodeState},
    request::{PreviewedMove, ServiceView, TaskNode, TaskRow},
    service::{
        Canary, CanaryPolicy, ImagePin, Mode, Promotion, Release, ReleaseResult, Rollout, RolloutState,
        Service, ServiceSpec, Slot, TaskTemplate, TemplateVersion,
        container::{Mount, MountSource},
        job::{JobPolicy, JobState, JobStatus},
        task::{
            DesiredState, Exit, FilterCount, Health, Inheritance, Observed, PendingReason, Task, TaskState,
        },
    },
    status::Message,
    time::ClusterTime,
};

use super::converge::{Expected, Judgement, Nodes, Verdict, Watched, judge, moved, unpinned};

fn service(replicas: u32) -> Service {
    let spec =
        ServiceSpec { name: "ispyb".into(), mode: Mode::Replicated(replicas), ..ServiceSpec::default() };
    Service {
        id: ServiceId(1),
        generation: Generation(1),
        spec: Arc::new(spec),
        template: TemplateVersion(2),
        templates: BTreeMap::new(),
        previous: None,
        pins: BTreeMap::new(),
        rollout: None,
        releases: Vec::new(),
        vacant: Vec::new(),
        job: None,
        created: ClusterTime(1),
        updated: ClusterTime(1),
        removing: false,
        maintenance: false,
        scaling_steps: Vec::new(),
    }
}

fn task(id: u64, slot: u32, template: u64, state: TaskState) -> Task {
    Task {
        id: TaskId(id),
        generation: Generation(1),
        service: ServiceId(1),
        slot: Slot::Replica(slot),
        template: TemplateVersion(template),
        node: Some(NodeId(1)),
        devices: Vec::new(),
        desired: DesiredState::Running,
        observed: Observed { state, ..Observed::default() },
        created: ClusterTime(id),
        since: ClusterTime(id),
        healthy_since: None,
        unfit_since: None,
        failing_since: None,
        pending: None,
        inherited: Inheritance::default(),
        moves: false,
        faulted: None,
    }
}

fn running(id: u64, slot: u32) -> Task {
    task(id, slot, 2, TaskState::Running)
}

fn stopping(id: u64, slot: u32) -> Task {
    Task { desired: DesiredState::Stopped, ..task(id, slot, 1, TaskState::Running) }
}

fn rollout(state: RolloutState) -> Rollout {
    Rollout {
        target: TemplateVersion(2),
        from: Some(TemplateVersion(1)),
        state,
        started: ClusterTime(5),
        since: ClusterTime(6),
        next_batch_at: ClusterTime(0),
        message: message!(LoggedError { detail: "replica 2 did not become healthy" }),
        deadline: None,
        counts_from: None,
        canary: None,
        resumed: None,
        paused_from: None,
        hook_waits: false,
        despite_freeze: None,
        hook: None,
    }
}

fn nodes(state: NodeState) -> Nodes {
    Nodes::from([(NodeId(1), ("h1".to_owned(), state == NodeState::Down))])
}

fn first_node(state: NodeState) -> TaskNode {
    let (id, name, class) = (NodeId(1), "h1".to_owned(), NodeClass::Server);
    TaskNode { id, name, state, frozen: false, engine_lost: false, engine_down: false, class }
}

/// A view as the managers make it.
fn view_of(service: Service, tasks: Vec<Task>, nodes: Vec<TaskNode>) -> ServiceView {
    let (conditions, slots, surplus) = Default::default();
    let view = ServiceView { service, tasks, nodes, wanted: None, conditions, slots, surplus };
    view.judged((0, 0), crate::output::age::now())
}

fn is_between_crashes(view: &ServiceView) -> bool {
    view.conditions.have(model::status::ReasonCode::ReplicaJustCrashed)
}

fn judged(service: Service, tasks: Vec<Task>, expected: &Expected) -> Judgement {
    judge(&view_of(service, tasks, Vec::new()), expected, &nodes(NodeState::Ready))
}

fn verdict(service: Service, tasks: Vec<Task>) -> Verdict {
    judged(service, tasks, &Expected::default()).verdict
}

#[test]
fn every_slot_healthy_on_the_current_template_is_converged() {
    assert_eq!(verdict(service(2), vec![running(1, 1), running(2, 2)]), Verdict::Converged);
    assert_eq!(verdict(service(0), vec![]), Verdict::Converged);
}

#[test]
fn slots_are_those_that_scaling_down_left() {
    let scaled = Service { vacant: vec![1, 3], ..service(2) };
    assert_eq!(verdict(scaled.clone(), vec![running(2, 2), running(4, 4)]), Verdict::Converged);
    assert_eq!(verdict(scaled, vec![running(2, 2)]), Verdict::Working);
}

#[test]
fn a_missing_an_old_and_an_unhealthy_task_are_waited_for() {
    assert_eq!(verdict(service(2), vec![running(1, 1)]), Verdict::Working);
    assert_eq!(verdict(service(1), vec![task(1, 1, 1, TaskState::Running)]), Verdict::Working);
    let mut starting = running(1, 1);
    starting.observed.health = Health::Starting;
    assert_eq!(verdict(service(1), vec![starting]), Verdict::Working);
    assert_eq!(verdict(service(1), vec![task(1, 1, 2, TaskState::CrashLoop)]), Verdict::Working);
}

#[test]
fn a_task_that_is_being_stopped_is_waited_for_unless_its_node_is_down() {
    let tasks = vec![Task { node: Some(NodeId(2)), ..running(2, 1) }, stopping(1, 1)];
    assert_eq!(verdict(service(1), tasks.clone()), Verdict::Working);
    let view = view_of(service(1), tasks, vec![first_node(NodeState::Down)]);
    let judgement = judge(&view, &Expected::default(), &nodes(NodeState::Down));
    assert_eq!(judgement.verdict, Verdict::Converged);
    let ended =
        Task { observed: Observed { state: TaskState::Stopped, ..Observed::default() }, ..stopping(1, 1) };
    assert_eq!(verdict(service(1), vec![running(2, 1), ended]), Verdict::Converged);
    let standby = Task { desired: DesiredState::Standby, ..stopping(1, 1) };
    let tasks = vec![running(2, 1), standby];
    let view = view_of(service(1), tasks, Vec::new());
    let release = Expected { release: true, ..Expected::default() };
    let judgement = judge(&view, &release, &nodes(NodeState::Ready));
    assert_eq!(judgement.verdict, Verdict::Converged);
    assert!(
        judgement.lines.iter().any(|line| line.done && line.text.contains("stands by")),
        "it is not gone"
    );
}

#[test]
fn after_a_scale_down_the_surplus_is_waited_for() {
    assert_eq!(verdict(service(1), vec![running(1, 1), running(2, 2)]), Verdict::Working);
}

#[test]
fn a_rollout_under_way_is_waited_for_and_its_end_decides() {
    let with = |state| Service { rollout: Some(rollout(state)), ..service(1) };
    let tasks = || vec![running(1, 1)];
    assert_eq!(verdict(with(RolloutState::Updating), tasks()), Verdict::Working);
    assert_eq!(verdict(with(RolloutState::RollingBack), tasks()), Verdict::Working);
    assert_eq!(verdict(with(RolloutState::Done), tasks()), Verdict::Converged);
    assert!(matches!(verdict(with(RolloutState::Paused), tasks()), Verdict::Paused(_)));
    assert!(matches!(verdict(with(RolloutState::RolledBack), tasks()), Verdict::RolledBack(_)));
    let wanted = Expected { rollback: true, ..Expected::default() };
    assert_eq!(judged(with(RolloutState::RolledBack), tasks(), &wanted).verdict, Verdict::Converged);
    let skipped = vec![task(1, 1, 1, TaskState::Running)];
    assert_eq!(judged(with(RolloutState::RolledBack), skipped, &wanted).verdict, Verdict::Converged);
}

#[test]
fn a_new_count_waits_neither_for_a_freeze_nor_for_the_time_of_canaries() {
    let verdict = |state, frozen, replicas| {
        let service = Service { rollout: Some(rollout(state)), ..service(2) };
        let tasks = vec![task(1, 1, 1, TaskState::Running), running(2, 2)];
        let node = TaskNode { frozen, ..first_node(NodeState::Ready) };
        let view = view_of(service, tasks, vec![node]);
        judge(&view, &Expected { replicas, ..Expected::default() }, &nodes(NodeState::Ready)).verdict
    };
    for (state, frozen) in [(RolloutState::Updating, true), (RolloutState::AwaitingPromotion, false)] {
        assert_eq!(verdict(state, frozen, Some(2)), Verdict::Converged);
        assert_eq!(verdict(state, frozen, None), Verdict::Working);
    }
    assert_eq!(verdict(RolloutState::Updating, false, Some(2)), Verdict::Working);
}

#[test]
fn why_a_release_went_back_is_not_taken_for_failures_of_the_way_back() {
    let after = |message: &str| {
        let back =
            Rollout { message: model::legacy::translate(message), ..rollout(RolloutState::RolledBack) };
        let wanted = Expected { rollback: true, ..Expected::default() };
        let old = vec![task(1, 1, 1, TaskState::Running)];
        judged(Service { rollout: Some(back), ..service(1) }, old, &wanted).verdict
    };
    let skipped = "1 skipped because their node is down or paused";
    for why in ["service \"web\" of the same deployment failed", "slot 1 on a is unhealthy: 2 failed"] {
        assert_eq!(after(&format!("{why}; {skipped}; they follow when it returns")), Verdict::Converged);
        assert_eq!(after(&format!("{why}; 1 failed")), Verdict::Working);
        assert_eq!(after(&format!("{why}; 1 failed, {skipped}")), Verdict::Working);
    }
}

#[test]
fn the_end_of_an_earlier_rollout_says_nothing_about_this_change() {
    for state in [RolloutState::Paused, RolloutState::RolledBack] {
        let service = Service { rollout: Some(rollout(state)), ..service(1) };
        let expected = Expected { before: service.rollout.clone(), ..Expected::default() };
        let old = task(1, 1, if state == RolloutState::Paused { 1 } else { 2 }, TaskState::Running);
        assert_eq!(judged(service, vec![old], &expected).verdict, Verdict::Converged, "{state:?}");
    }
}

#[test]
fn after_a_rollback_tasks_that_were_never_replaced_count_although_their_template_has_an_older_number() {
    let contents = |image: &str| {
        let mut template = TaskTemplate::default();
        template.container.image = image.into();
        Arc::new(template)
    };
    let templates =
        |old| BTreeMap::from([(TemplateVersion(1), contents(old)), (TemplateVersion(2), contents("a:1"))]);
    let old = || vec![task(1, 1, 1, TaskState::Running)];
    let same = Service { templates: templates("a:1"), ..service(1) };
    assert_eq!(verdict(same.clone(), old()), Verdict::Converged);
    let other = Service { templates: templates("a:0"), ..service(1) };
    assert_eq!(verdict(other, old()), Verdict::Working);
    let pins = BTreeMap::from([(TemplateVersion(2), ImagePin::LocalId("sha256:1".into()))]);
    assert_eq!(verdict(Service { pins, ..same }, old()), Verdict::Working, "the tag means another image now");
}

#[test]
fn a_failed_rollout_names_the_task_and_its_exit() {
    let service = Service { rollout: Some(rollout(RolloutState::Paused)), ..service(2) };
    let mut failed = task(2, 2, 2, TaskState::CrashLoop);
    failed.observed.message = message!(LoggedError { detail: "JBoss did not start" });
    failed.observed.exit = Some(Box::new(Exit { code: 3, oom: false, message: Message::NONE }));
    let Verdict::Paused(why) = verdict(service, vec![running(1, 1), failed]) else { panic!("it is paused") };
    for part in ["replica 2 did not become healthy", "ispyb.2", "h1", "JBoss did not start", "exit code 3"] {
        assert!(why.contains(part), "{part} in {why}");
    }
    assert!(why.ends_with("orchctl service rollback ispyb"), "{why}");
}

#[test]
fn a_hook_that_has_failed_is_named_and_no_replica_of_the_release_before() {
    // No replica ever had release 2, so the way back says that it comes from 1.
    let (target, from) = (TemplateVersion(3), Some(TemplateVersion(1)));
    let back = Rollout { target, from, ..rollout(RolloutState::RolledBack) };
    let hook = Task { slot: Slot::HOOK, ..task(2, 1, 2, TaskState::Failed) };
    let tasks = vec![task(1, 1, 1, TaskState::Failed), hook];
    let verdict = verdict(Service { rollout: Some(back), template: target, ..service(1) }, tasks);
    let Verdict::RolledBack(why) = verdict else { panic!("{verdict:?}") };
    assert!(why.contains("ispyb.hook") && !why.contains("ispyb.1"), "{why}");
}

#[test]
fn tasks_that_ended_for_good_end_the_waiting() {
    assert_eq!(verdict(service(1), vec![task(1, 1, 2, TaskState::Completed)]), Verdict::Converged);
    assert!(matches!(verdict(service(1), vec![task(1, 1, 2, TaskState::Failed)]), Verdict::Failed(_)));
    let mixed = vec![task(1, 1, 2, TaskState::Failed), task(2, 2, 2, TaskState::Starting)];
    assert_eq!(verdict(service(2), mixed), Verdict::Working);
}

#[test]
fn a_release_with_the_contents_of_an_earlier_one_counts_the_replicas_that_stayed() {
    let mut service = service(1);
    let templates = [(1, 0), (2, 1), (3, 0)];
    let template = |force| Arc::new(TaskTemplate { force, ..TaskTemplate::default() });
    service.templates = templates.map(|(version, force)| (TemplateVersion(version), template(force))).into();
    service.template = TemplateVersion(3);
    let tasks = vec![task(1, 1, 1, TaskState::Running)];
    let mut view = view_of(service, tasks, Vec::new());
    assert_eq!(moved(&view), (1, 1));
    view.nodes.push(first_node(NodeState::Down));
    assert_eq!(moved(&view), (1, 0), "one whose node is down is not known to be healthy");
}

#[test]
fn a_pending_task_shows_how_many_nodes_each_filter_removed() {
    let mut pending = task(1, 1, 2, TaskState::Pending);
    pending.node = None;
    pending.pending = Some(Box::new(PendingReason {
        message: message!(LoggedError { detail: "no node fits" }),
        nodes: 3,
        filters: vec![FilterCount { filter: message!(LoggedError { detail: "memory" }), nodes: 3 }],
    }));
    let judgement = judged(service(1), vec![pending], &Expected::default());
    assert_eq!(judgement.lines[0].label, "ispyb.1");
    assert_eq!(judgement.lines[0].text, "pending: no node fits (of 3 nodes, removed by memory: 3)");
}

#[test]
fn a_global_service_waits_for_as_many_tasks_as_the_managers_want() {
    let global = || {
        let mut service = service(0);
        service.spec =
            Arc::new(ServiceSpec { name: "probe".into(), mode: Mode::Global, ..ServiceSpec::default() });
        service
    };
    let on_node = || Task { slot: Slot::Node(NodeId(1)), ..running(1, 1) };
    let of_so_many = |wanted| {
        let view = ServiceView { wanted: Some(wanted), ..view_of(global(), vec![on_node()], Vec::new()) };
        judge(&view.judged((0, 0), ClusterTime(0)), &Expected::default(), &nodes(NodeState::Ready))
    };
    assert_eq!(of_so_many(2).verdict, Verdict::Working);
    let judgement = of_so_many(1);
    assert_eq!(judgement.verdict, Verdict::Converged);
    assert_eq!(judgement.lines[0].label, "probe@h1");
}

#[test]
fn replica_that_a_new_constraint_leaves_where_it_is_is_not_waited_for() {
    let old = model::service::TaskTemplate::default();
    let mut new = old.clone();
    new.placement.constraints.push("node.hostname==h1".parse().expect("a constraint"));
    let templates = BTreeMap::from([(TemplateVersion(1), old.into()), (TemplateVersion(2), new.into())]);
    let judged = |state| {
        let service = Service { templates: templates.clone(), rollout: Some(rollout(state)), ..service(1) };
        verdict(service, vec![task(1, 1, 1, TaskState::Running)])
    };
    assert_eq!(
        [RolloutState::Updating, RolloutState::Done].map(judged),
        [Verdict::Working, Verdict::Converged]
    );
}

#[test]
fn replica_that_a_finished_rollout_has_skipped_is_not_waited_for() {
    let after = |message: &str| {
        let done = Rollout { message: model::legacy::translate(message), ..rollout(RolloutState::Done) };
        let service = Service { rollout: Some(done), ..service(1) };
        judged(service, vec![task(1, 1, 1, TaskState::Running)], &Expected::default())
    };
    let skipped = after("1 skipped because their node is down or paused");
    assert!(skipped.verdict == Verdict::Converged && skipped.lines[0].text.ends_with("(old)"));
    assert_eq!(after("1 failed").verdict, Verdict::Failed("1 failed".into()));
}

#[test]
fn replica_that_stays_beside_a_faulted_successor_holds_up_no_later_change() {
    let done = Rollout {
        message: message!(ReplicasFailed { failed: 1_u64, skipped: 0_u64 }),
        ..rollout(RolloutState::Done)
    };
    let service = Service { rollout: Some(done), ..service(1) };
    let expected = Expected { before: service.rollout.clone(), ..Expected::default() };
    let fault = model::service::task::Fault { at: ClusterTime(6), message: Message::NONE };
    let successor = Task { faulted: Some(Box::new(fault)), ..running(2, 1) };
    let tasks = vec![task(1, 1, 1, TaskState::Running), successor];
    assert_eq!(judged(service, tasks, &expected).verdict, Verdict::Converged);
}

#[test]
fn crash_loop_that_a_finished_rollout_has_counted_is_not_waited_for() {
    let done = Rollout {
        message: message!(ReplicasFailed { failed: 1_u64, skipped: 0_u64 }),
        ..rollout(RolloutState::Done)
    };
    let service = Service { rollout: Some(done), ..service(1) };
    let again = Expected::again(service.rollout.clone());
    let alone = vec![task(1, 1, 2, TaskState::CrashLoop)];
    let beside_the_old = vec![task(1, 1, 1, TaskState::Running), task(2, 1, 2, TaskState::Restarting)];
    for (tasks, expected) in [(alone, Expected::default()), (beside_the_old, again)] {
        let judgement = judged(service.clone(), tasks, &expected);
        assert!(matches!(judgement.verdict, Verdict::Failed(_)), "{judgement:?}");
    }
}

#[test]
fn the_same_declaration_again_has_not_arrived_while_its_rollout_is_paused() {
    let service = Service { rollout: Some(rollout(RolloutState::Paused)), ..service(1) };
    let expected = Expected::again(service.rollout.clone());
    let judgement = judged(service, vec![task(1, 1, 1, TaskState::Running)], &expected);
    assert!(matches!(judgement.verdict, Verdict::Paused(_)), "{judgement:?}");
}

#[test]
fn the_same_declaration_again_does_not_pass_by_a_later_release() {
    let expected = Expected::again(Some(rollout(RolloutState::Updating)));
    let mut service = service(1);
    let repeated = Release {
        number: service.template,
        spec: service.spec.clone(),
        returns_to: None,
        by: None,
        job: String::new(),
        at: ClusterTime(5),
        ended: Some(ClusterTime(6)),
        result: ReleaseResult::Superseded,
        message: Message::NONE,
        unprepared: false,
        hook_waits: false,
        former_ports: Vec::new(),
        keeps_image: false,
        deployment: None,
        follows_migration: false,
    };
    (service.releases, service.template) = (vec![repeated.into()], TemplateVersion(3));
    service.rollout = Some(Rollout { target: service.template, ..rollout(RolloutState::Done) });
    let judgement = judged(service, vec![task(1, 1, 3, TaskState::Running)], &expected);
    assert_eq!(judgement.verdict, Verdict::Superseded);
}

#[test]
fn canaries_that_awaited_a_person_before_hold_no_other_change_up() {
    let policy = CanaryPolicy { promotion: Promotion::Manual, ..CanaryPolicy::default() };
    let canary = Some(Canary { policy, promoted: false });
    let before = Some(Rollout { canary, ..rollout(RolloutState::AwaitingPromotion) });
    let service = Service { rollout: before.clone(), ..service(2) };
    let after =
        |tasks| judged(service.clone(), tasks, &Expected { before: before.clone(), ..Expected::default() });
    assert_eq!(after(vec![running(1, 1)]).verdict, Verdict::Working);
    assert_eq!(after(vec![running(1, 1), task(2, 2, 1, TaskState::Running)]).verdict, Verdict::Converged);
}

#[test]
fn a_new_replica_that_has_crashed_has_to_run_for_the_monitor_time() {
    let (began, mut watched) = (std::time::Instant::now(), Watched::default());
    let mut is_steady = |attempt: u32, seconds| {
        let mut task = running(1, 1);
        (task.observed.attempt, task.observed.restarts) = (attempt, attempt - 1);
        let view = view_of(service(1), vec![task], Vec::new());
        watched.until(&view, &Expected::default(), began + std::time::Duration::from_secs(seconds)).is_none()
    };
    let seen = [(1, 0), (2, 0), (3, 4), (3, 8), (3, 9)].map(|(attempt, seconds)| is_steady(attempt, seconds));
    assert_eq!(seen, [true, false, false, false, true]);
}

#[test]
fn a_new_service_is_watched_for_the_monitor_time_once_it_is_ready() {
    let (began, first) = (std::time::Instant::now(), Expected { first: true, ..Expected::default() });
    let watched = |health| {
        let mut task = running(1, 1);
        task.observed.health = health;
        let view = view_of(service(1), vec![task], Vec::new());
        Watched::default().until(&view, &first, began).map(|end| (end - began).as_millis())
    };
    assert_eq!(
        [Health::None, Health::Healthy, Health::Starting].map(watched),
        [Some(5_000), Some(5_000), None]
    );
}

#[test]
fn a_first_deployment_that_is_repeated_between_two_crashes_has_not_arrived() {
    let seen = |ran: u64, healthy_since: ClusterTime| {
        let mut task = Task { healthy_since: Some(healthy_since), ..running(1, 1) };
        let ran = std::time::Duration::from_secs(ran);
        task.observed.attempts.push(model::service::task::Attempt { ran, ..Default::default() });
        let service = Service { updated: ClusterTime(2), ..service(1) };
        let view = view_of(service, vec![task], Vec::new());
        let is_steady = judge(&view, &Expected::default(), &Nodes::new()).verdict == Verdict::Converged;
        (is_between_crashes(&view), is_steady)
    };
    // Ahead, so that a slow machine changes nothing.
    let just_now = crate::output::age::now() + std::time::Duration::from_secs(600);
    assert_eq!(seen(3, just_now), (true, false));
    assert_eq!(seen(3, ClusterTime(1)), (false, true), "it has run well since");
    assert_eq!(seen(60, just_now), (false, true), "it had run well before");
}

#[test]
fn short_work_that_is_repeated_after_its_delay_has_arrived_once_it_has_ended_well() {
    let has_arrived = |state, code| {
        let mut service = service(1);
        let mut template = TaskTemplate::default();
        template.restart.delay = std::time::Duration::from_secs(60);
        service.templates.insert(service.template, Arc::new(template));
        let mut task = Task { healthy_since: Some(crate::output::age::now()), ..task(1, 1, 2, state) };
        let exit = Exit { code, ..Exit::default() };
        task.observed.attempts.push(model::service::task::Attempt { exit, ..Default::default() });
        task.observed.restarts = 1;
        let view = view_of(service, vec![task], Vec::new());
        let first = Expected { first: true, ..Expected::default() };
        judge(&view, &first, &Nodes::new()).verdict == Verdict::Converged
            && Watched::default().until(&view, &first, std::time::Instant::now()).is_none()
            && !is_between_crashes(&view)
    };
    for state in [TaskState::Restarting, TaskState::Running] {
        assert!(has_arrived(state, 0) && !has_arrived(state, 1), "{state}");
    }
}

#[test]
fn replica_that_may_run_another_image_than_its_release_is_warned_of() {
    let warns = |image: &str, runs: &str, pin: Option<ImagePin>| {
        let (mut service, mut task) = (service(1), running(1, 1));
        Arc::make_mut(&mut service.spec).template.container.image = image.into();
        service.pins.extend(pin.map(|pin| (service.template, pin)));
        task.observed.image = runs.into();
        let node = serde_json::json!({ "id": task.node, "name": "n1", "state": "ready", "frozen": false });
        let nodes = vec![serde_json::from_value(node).unwrap()];
        unpinned(&view_of(service, vec![task], nodes)).is_some()
    };
    let exact = format!("reg.example/web@sha256:{}", "a".repeat(64));
    assert!(warns("reg.example/web:prod", "sha256:1", None));
    assert!(!warns("reg.example/web:prod", "sha256:1", Some(ImagePin::Digest(exact.clone()))));
    assert!(!warns("reg.example/web:prod", "", None), "it has not begun");
    assert!(!warns("web:prod", "sha256:1", None), "the nodes' own");
    assert!(!warns(&exact, "sha256:1", None));
    let local = || Some(ImagePin::LocalId("sha256:1".into()));
    assert!(warns("web:prod", "sha256:2", local()), "its node went by the tag");
    assert!(!warns("web:prod", "sha256:1", local()) && !warns("web:prod", "", local()));
}

#[test]
fn nobody_waits_for_a_writer_that_is_held_since_a_restore() {
    let mut held = task(1, 1, 2, TaskState::Preparing);
    held.observed.message = message!(ReplacedBeforeRestore { volume: "rows", service: "web" });
    assert!(matches!(verdict(service(1), vec![held]), Verdict::Held(why) if why.contains("may have moved")));
}

#[test]
fn what_a_node_said_before_it_went_down_decides_nothing() {
    let on = |node: TaskNode, service, tasks| {
        let names = nodes(node.state);
        judge(&view_of(service, tasks, vec![node]), &Expected::default(), &names)
    };
    let when_down = |service, tasks| on(first_node(NodeState::Down), service, tasks);
    let without_engine = TaskNode { engine_down: true, ..first_node(NodeState::Ready) };
    assert_eq!(on(without_engine, service(1), vec![running(1, 1)]).verdict, Verdict::Working);
    let workstation = TaskNode { class: NodeClass::Workstation, ..first_node(NodeState::Down) };
    assert_eq!(on(workstation, service(1), vec![running(1, 1)]).verdict, Verdict::Converged);
    let alone = when_down(service(1), vec![running(1, 1)]);
    assert_eq!(alone.verdict, Verdict::Working);
    assert!(alone.lines[0].text.contains("h1, which does not answer"), "{:?}", alone.lines);
    let elsewhere = Task { node: Some(NodeId(2)), ..running(2, 2) };
    assert_eq!(when_down(service(2), vec![running(1, 1), elsewhere]).verdict, Verdict::Converged);
    let mut global = service(0);
    Arc::make_mut(&mut global.spec).mode = Mode::Global;
    let never_began = Task { slot: Slot::Node(NodeId(1)), ..task(1, 1, 2, TaskState::Assigned) };
    assert_eq!(when_down(global, vec![never_began]).verdict, Verdict::Converged);
}

fn row(task: Task, node: &str) -> TaskRow {
    let (service, node, image) = ("ispyb".into(), node.into(), String::new());
    TaskRow { task, service, node, node_down: false, engine_down: false, image }
}

#[test]
fn a_drain_warns_of_a_slot_whose_old_task_is_forgotten() {
    let left = [(TaskId(1), (ServiceId(1), Slot::Replica(1)))].into();
    let told = super::after_drain(&[row(task(7, 1, 2, TaskState::Pending), "")], &left);
    assert_eq!(told, ["ispyb.1 has no healthy successor yet (pending): orchctl why ispyb"]);
}

#[test]
fn a_rebalance_says_why_a_replica_has_stayed() {
    let mut rejected = task(2, 1, 2, TaskState::Rejected);
    rejected.observed.message = message!(LoggedError { detail: "no such directory" });
    let rows = [row(task(1, 1, 2, TaskState::Running), "h1"), row(rejected, "h2")];
    let mut moved = [PreviewedMove { replica: "ispyb.1".into(), from: "h1".into(), to: "h2".into() }];
    let told = crate::cmd::cluster::rebalance::correct(&mut moved, &rows);
    assert_eq!(
        told,
        ["ispyb.1 was to go to h2, and is on h1: its successor on h2 did not serve: no such directory"]
    );
    assert_eq!(moved[0].to, "h1");
}

#[test]
fn a_removal_names_the_volume_for_which_a_replica_waits_since_its_node_was_removed() {
    let (mut db, mut ran) = (service(1), stopping(1, 1));
    let source = MountSource::Volume("rows".into());
    let mount = Mount {
        source,
        target: "/data".into(),
        read_only: false,
        cache: false,
        shared: false,
        subpath: String::new(),
        propagation: Default::default(),
    };
    Arc::make_mut(&mut db.spec).template.container.mounts.push(mount);
    ran.observed.container = "c1".into();
    let tasks = vec![ran, Task { node: None, ..task(2, 1, 2, TaskState::Pending) }];
    let named = |view: &ServiceView| super::volumes_of_removed_nodes(view).collect::<String>();
    let mut view = view_of(db, tasks, Vec::new());
    assert_eq!(named(&view), "rows");
    view.tasks[1].node = Some(NodeId(2));
    assert_eq!(named(&view), "", "it has another home");
}

#[test]
fn a_wait_that_has_lost_the_managers_is_no_failure_of_the_job() {
    use super::{Code, Failure};
    let lost = super::cut_off(
        Failure::of(Code::ERROR, message!(NoManagerReachable { context: "site" })),
        "job seed",
    );
    assert!(lost.code == Code::DEADLINE && lost.message.ends_with("job seed goes on"), "{lost}");
    assert_eq!(super::cut_off(Failure::error("job seed was removed"), "job seed").code, Code::ERROR);
}

#[test]
fn a_job_that_has_failed_is_not_waited_for_although_its_task_was_only_stopped() {
    let mut job = JobStatus::begin(&JobPolicy::default(), ClusterTime(0), None);
    (job.state, job.message) = (JobState::Failed, message!(LoggedError { detail: "its time is over" }));
    let said = verdict(Service { job: Some(job), ..service(1) }, Vec::new());
    assert!(matches!(&said, Verdict::Failed(why) if why.ends_with("its time is over")), "{said:?}");
}

#[test]
fn a_deployment_that_is_done_does_not_wait_for_a_replica_that_has_no_place() {
    let filters = vec![FilterCount { filter: message!(LoggedError { detail: "host port" }), nodes: 1 }];
    let pending = Some(PendingReason { filters, ..PendingReason::default() }.into());
    let homeless = Task { node: None, pending, ..task(2, 2, 1, TaskState::Pending) };
    let judge = |state, release, first: Task| {
        let service = Service { rollout: Some(rollout(state)), ..service(2) };
        let homeless = Task { template: service.template, ..homeless.clone() };
        judged(service, vec![first, homeless], &Expected { release, ..Expected::default() }).verdict
    };
    assert_eq!(judge(RolloutState::Done, true, running(1, 1)), Verdict::Converged);
    assert_eq!(judge(RolloutState::Updating, true, running(1, 1)), Verdict::Working);
    assert_eq!(judge(RolloutState::Done, false, running(1, 1)), Verdict::Working, "it may be a scale-up");
    let old = Task { template: TemplateVersion(0), ..running(1, 1) };
    assert_eq!(judge(RolloutState::Done, true, old), Verdict::Working, "it was passed over too");
    let none = Task { id: TaskId(1), slot: Slot::Replica(1), ..homeless.clone() };
    assert_eq!(judge(RolloutState::Done, true, none), Verdict::Working, "nothing runs it");
}
