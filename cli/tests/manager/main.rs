//! `orchctl` against a manager that answers from a script: waiting, retrying, refusals and their exit codes.

mod dev;
mod fake;
mod hosts;
mod interruptions;
mod nodes;
mod objects;
mod refusals;
mod stacks;

use std::{
    process::Stdio,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use fake::{Ended, Manager, Site, service_event, task_runs, within};
use model::{
    command::Answer,
    event::ObjectChange,
    id::{Generation, TaskId},
    message,
    node::session::LogFrame,
    request::{ApiError, ErrorCode, LogSource, Request, Response},
    service::{Canary, CanaryPolicy, Promotion, Rollout, RolloutState, task::TaskState},
    validate::Problem,
};
use objects::{changed, failed, node, service, source, view, with_migration, with_new_secret};
use rustix::process::Signal;
use tokio::io::{AsyncBufReadExt as _, BufReader};

const CREATE: &str = "service create --name ispyb ispyb:1.2";
/// Nobody listens there. A port that was free a moment ago may go to the manager of another test.
const NOBODY: &str = "127.0.0.1:1";

fn unexpected(request: &Request) -> Result<Response, ApiError> {
    Err(ApiError::internal(format!("not in the script: {request:?}")))
}

/// A manager whose service stands as `view` says.
fn standing(
    view: impl Fn() -> model::request::ServiceView + Send + Sync + 'static,
) -> impl Fn(&Request, usize) -> Result<Response, ApiError> + Send + Sync + 'static {
    move |request, _| match request {
        Request::GetService(_) => Ok(Response::Service(Box::new(view()))),
        Request::ListNodes => Ok(Response::Nodes(Vec::new())),
        request if !request.is_read() => Ok(changed()),
        request => unexpected(request),
    }
}

#[tokio::test]
async fn create_waits_until_the_service_is_healthy_and_tells_each_change() {
    let site = Site::new();
    let healthy = Arc::new(AtomicBool::new(false));
    let script = {
        let healthy = healthy.clone();
        standing(move || {
            view(if healthy.load(Ordering::SeqCst) { TaskState::Running } else { TaskState::Starting })
        })
    };
    let manager = site.manager(Vec::new(), script).await;
    let mut orchctl = site.start(&manager, CREATE);
    let mut lines = BufReader::new(orchctl.stderr()).lines();
    // Warnings about the declaration come first; then the state that it waits in.
    let mut seen = Vec::new();
    while let Some(line) = within(lines.next_line()).await.expect("readable") {
        let ready = line.contains("ispyb.1: starting");
        seen.push(line);
        if ready {
            healthy.store(true, Ordering::SeqCst);
            manager.tell(vec![service_event(8, ObjectChange::Updated)]);
        }
    }
    orchctl.end().await.check(0, &["ispyb: 1 task healthy"]);
    assert!(seen.iter().any(|line| line == "ispyb.1: running"), "{seen:?}");
}

#[tokio::test]
async fn a_failed_rollout_exits_3_with_the_reason_and_the_exit_of_the_task() {
    for (state, words) in [(RolloutState::Paused, "rollback"), (RolloutState::RolledBack, "was rolled back")]
    {
        let site = Site::new();
        let updated = AtomicBool::new(false);
        let manager = site
            .manager(Vec::new(), move |request, number| {
                if matches!(request, Request::UpdateService { .. }) {
                    updated.store(true, Ordering::SeqCst);
                }
                let now =
                    if updated.load(Ordering::SeqCst) { failed(state) } else { view(TaskState::Running) };
                standing(move || now.clone())(request, number)
            })
            .await;
        let ended = site.run(&manager, "service update ispyb --image ispyb:1.3").await;
        ended.check(3, &[words, "replica 1 crashed", "exit code 9"]);
    }
}

#[tokio::test]
async fn the_same_value_again_fails_while_replicas_have_failed_with_it() {
    let mut view = failed(RolloutState::Done);
    view.service.rollout.as_mut().expect("a rollout").message =
        message!(ReplicasFailed { failed: 1_u64, skipped: 0_u64 });
    let secret = with_new_secret(&mut view.service);
    let others = standing(move || view.clone());
    let script = move |request: &Request, number| match request {
        Request::GetItem { .. } => Ok(Response::Item(Box::new(secret.clone()))),
        Request::UpdateItem { .. } => {
            let answer = Answer::Item { version: 2, services: Vec::new() };
            Ok(Response::Changed { answer, index: 5 })
        }
        request => others(request, number),
    };
    let site = Site::new();
    let manager = site.manager(Vec::new(), script).await;
    let file = site.dir.path().join("value");
    std::fs::write(&file, "two").expect("written");
    let ended = site.run(&manager, &format!("secret update db {}", file.display())).await;
    ended.check(1, &["it had this value already", "1 failed"]);
}

#[tokio::test]
async fn the_same_value_again_reaches_a_service_whose_rollback_takes_a_step() {
    let mut back = view(TaskState::Running);
    let secret = with_new_secret(&mut back.service);
    back.service.spec = back.service.previous.take().expect("the value before");
    let script = move |request: &Request, number: usize| match request {
        Request::GetItem { .. } => Ok(Response::Item(Box::new(secret.clone()))),
        Request::UpdateItem { .. } => {
            Ok(Response::Changed { answer: Answer::Item { version: 2, services: Vec::new() }, index: 5 })
        }
        Request::UpdateService { expected: Generation(1), .. } => {
            Err(ApiError::new(ErrorCode::Conflict, message!(LoggedError { detail: "it has changed" })))
        }
        request => {
            let mut now = back.clone();
            now.service.generation = Generation(if number < 2 { 1 } else { 2 });
            standing(move || now.clone())(request, number)
        }
    };
    let site = Site::new();
    let manager = site.manager(Vec::new(), script).await;
    let file = site.dir.path().join("value");
    std::fs::write(&file, "two").expect("written");
    site.run(&manager, &format!("secret update db {} --detach", file.display())).await.check(0, &[]);
}

#[tokio::test]
async fn an_update_that_ends_a_pause_says_which_image_goes_to_all() {
    let mut paused = view(TaskState::Running);
    paused.service = with_migration();
    let site = Site::new();
    let manager = site.manager(Vec::new(), standing(move || paused.clone())).await;
    for (flag, warns) in [("--force", true), ("--image ispyb:1.4", false), ("--replicas 2", false)] {
        let ended = site.run(&manager, &format!("service update ispyb --detach {flag}")).await;
        ended.check(0, &[]);
        assert_eq!(ended.err.contains("brings its image ispyb:1.3 to all replicas"), warns, "{flag}");
    }
}

#[tokio::test]
async fn a_change_that_ends_with_canaries_says_how_the_others_follow() {
    let mut waits = view(TaskState::Running);
    let policy = CanaryPolicy { promotion: Promotion::Manual, ..CanaryPolicy::default() };
    let rollout = failed(RolloutState::AwaitingPromotion).service.rollout;
    waits.service.rollout =
        rollout.map(|rollout| Rollout { canary: Some(Canary { policy, promoted: false }), ..rollout });
    let site = Site::new();
    let manager = site.manager(Vec::new(), standing(move || waits.clone())).await;
    site.run(&manager, "scale ispyb=1").await.check(0, &["orchctl deploy promote ispyb"]);
    site.run(&manager, "scale ispyb=1 --json").await.check(0, &[r#""state": "awaiting-promotion""#]);
}

#[tokio::test]
async fn a_scale_to_0_says_that_it_ends_a_release_untried() {
    for (state, replicas, warns) in [
        (RolloutState::Updating, 0, true),
        (RolloutState::Updating, 1, false),
        (RolloutState::RollingBack, 0, false),
    ] {
        let site = Site::new();
        let manager = site.manager(Vec::new(), standing(move || failed(state))).await;
        let ended = site.run(&manager, &format!("scale ispyb={replicas} --detach")).await;
        assert_eq!(ended.err.contains("orchctl service rollback ispyb"), warns, "{state:?} {replicas}");
    }
}

#[tokio::test]
async fn a_scale_that_somebody_else_has_undone_exits_5() {
    let site = Site::new();
    let manager = site.manager(Vec::new(), standing(|| view(TaskState::Running))).await;
    site.run(&manager, "scale ispyb=3").await.check(5, &["another change of service ispyb"]);
}

/// A way back over a migration needs a word, and without it nothing is asked of the cluster.
#[tokio::test]
async fn a_way_back_says_which_migration_stays_before_anything_changes() {
    let mut migrated = view(TaskState::Running);
    migrated.service = with_migration();
    let site = Site::new();
    let manager = site.manager(Vec::new(), standing(move || migrated.clone())).await;
    let changes = || manager.asked().into_iter().filter(|(_, request)| !request.is_read()).count();
    for line in ["service rollback ispyb", "service rollback ispyb --to 1", "deploy abort ispyb"] {
        let parts = [
            "release 2 came with a migration",
            "\"migrate --all\"",
            "nothing was changed",
            "--keep-migration",
        ];
        site.run(&manager, line).await.check(2, &parts);
        assert_eq!(changes(), 0, "{line}");
    }
    let back = site.run(&manager, "service rollback ispyb --keep-migration --detach").await;
    back.check(0, &["release 2 came with a migration"]);
    assert_eq!(changes(), 1);
}

#[tokio::test]
async fn an_upgrade_stops_at_a_manager_that_has_the_new_version_and_does_not_answer() {
    let (site, dir) = (Site::new(), tempfile::tempdir().expect("a directory"));
    for package in ["orch-manager_9.0.0_amd64.deb", "orch-agent_9.0.0_amd64.deb"] {
        std::fs::write(dir.path().join(package), "").expect("written");
    }
    let script = |request: &Request, _| match request {
        Request::ListMembers => Ok(Response::Members(vec![objects::silent_manager("9.0.0")])),
        Request::ListNodes => Ok(Response::Nodes(vec![node()])),
        request => unexpected(request),
    };
    let manager = site.manager(Vec::new(), script).await;
    let ended = site.run(&manager, &format!("upgrade --packages {}", dir.path().display())).await;
    ended.check(1, &["manager m2: has version 9.0.0 and does not answer", "h1: not begun"]);
}

#[tokio::test]
async fn a_drain_asks_for_room_elsewhere_unless_it_is_forced() {
    let site = Site::new();
    let manager = site
        .manager(Vec::new(), |request, _| match request {
            Request::GetNode(_) => Ok(Response::Node(Box::new(node()))),
            Request::UpdateNode { change, .. } if change.if_room => {
                let problem = Problem {
                    path: "ispyb.1".into(),
                    message: message!(LoggedError { detail: "there is no other node" }),
                };
                let error = ApiError::new(
                    ErrorCode::Conflict,
                    message!(LoggedError { detail: "node h1 is not drained" }),
                );
                Err(ApiError { problems: vec![problem], ..error })
            }
            Request::UpdateNode { .. } => Ok(changed()),
            request => unexpected(request),
        })
        .await;
    let refused = site.run(&manager, "node drain h1").await;
    refused.check(5, &["node h1 is not drained", "ispyb.1: there is no other node"]);
    site.run(&manager, "--json node drain h1").await.check(5, &["\"path\":\"ispyb.1\""]);
    site.run(&manager, "node drain h1 --force --detach").await.check(0, &["h1"]);
    // As it was in 0.2.
    site.run(&manager, "node update --availability drain h1").await.check(0, &["h1"]);
}

#[tokio::test]
async fn a_drain_that_neither_asks_nor_waits_warns_of_the_replicas() {
    let site = Site::new();
    let manager = site
        .manager(Vec::new(), |request, _| match request {
            Request::GetNode(_) => {
                let mut node = node();
                node.tasks = view(TaskState::Running).tasks;
                Ok(Response::Node(Box::new(node)))
            }
            Request::UpdateNode { .. } => Ok(changed()),
            request => unexpected(request),
        })
        .await;
    let drained = site.run(&manager, "node update --availability drain h1").await;
    drained.check(0, &["the replicas on h1 stop even if no other node has room"]);
}

#[tokio::test]
async fn a_timeout_names_the_crash_also_without_progress() {
    let crashing = || {
        let mut view = view(TaskState::Restarting);
        view.tasks[0].observed.message = message!(LoggedError { detail: "exited with code 3" });
        view
    };
    let site = Site::new();
    let manager = site.manager(Vec::new(), standing(crashing)).await;
    let says = ["last seen: ispyb.1", "exited with code 3"];
    late(&site, &manager, &format!("--json {CREATE}"), &says).await.check(7, &says);
}

#[tokio::test]
async fn a_timeout_exits_7_and_says_that_the_change_goes_on() {
    let site = Site::new();
    let manager = site.manager(Vec::new(), standing(|| view(TaskState::Starting))).await;
    late(&site, &manager, CREATE, &["goes on"]).await.check(7, &["goes on"]);
    let detached = site.run(&manager, "--json service create --detach --name ispyb ispyb:1.2").await;
    detached.check(0, &["\"accepted\""]);
}

#[tokio::test]
async fn ctrl_c_exits_130_and_changes_nothing() {
    interrupt(Signal::INT, Stdio::null(), Some(130)).await;
}

#[tokio::test]
async fn sigterm_says_what_goes_on_and_ends_by_the_signal() {
    interrupt(Signal::TERM, Stdio::null(), None).await;
}

#[tokio::test]
async fn ctrl_c_at_a_terminal_ends_by_the_signal_so_that_a_script_ends_too() {
    interrupt(Signal::INT, std::fs::File::open("/dev/ptmx").expect("a terminal").into(), None).await;
}

#[tokio::test]
async fn ctrl_c_after_a_wait_still_ends_the_command() {
    let (site, mut running) = (Site::new(), view(TaskState::Running));
    let node = serde_json::json!({ "id": node().node.id, "name": "ws1", "state": node().node.state, "frozen": false });
    running.nodes = vec![serde_json::from_value(node).expect("a node")];
    let is_asked = Arc::new(tokio::sync::Notify::new());
    let (tell, is_gone) = (is_asked.clone(), AtomicBool::new(false));
    let script = move |request: &Request, number| match request {
        Request::GetService(_) if number == 0 => Ok(Response::Service(Box::new(running.clone()))),
        Request::GetService(_) => {
            is_gone.store(true, Ordering::SeqCst);
            Err(ApiError::new(ErrorCode::NotFound, message!(LoggedError { detail: "gone" })))
        }
        // The question that follows the wait.
        Request::ListNodes if is_gone.load(Ordering::SeqCst) => {
            tell.notify_one();
            Err(ApiError::new(ErrorCode::Unavailable, message!(LoggedError { detail: "there is no quorum" })))
        }
        Request::RemoveService(_) => Ok(changed()),
        request => unexpected(request),
    };
    let manager = site.manager(Vec::new(), script).await;
    let orchctl = site.start(&manager, "service rm ispyb");
    within(is_asked.notified()).await;
    let pid = rustix::process::Pid::from_raw(orchctl.pid()).expect("it runs");
    rustix::process::kill_process(pid, Signal::INT).expect("interrupted");
    assert_eq!(orchctl.end().await.code, None);
}

#[tokio::test]
async fn a_token_that_is_gone_does_not_keep_the_next_one_valid() {
    let site = Site::new();
    let script = |_: &Request, number| match number {
        0 => Err(ApiError::new(ErrorCode::NotFound, message!(LoggedError { detail: "used up" }))),
        _ => Ok(changed()),
    };
    let manager = site.manager(Vec::new(), script).await;
    let [first, second] = [1, 2].map(model::id::TokenId);
    site.run(&manager, &format!("token revoke {first} {second}")).await.check(1, &["used up"]);
    assert_eq!(manager.asked()[1].1, Request::RevokeToken(second));
}

async fn interrupt(signal: Signal, input: Stdio, code: Option<i32>) {
    let site = Site::new();
    let manager = site.manager(Vec::new(), standing(|| view(TaskState::Starting))).await;
    let mut orchctl = site.start_on(input, &[&manager.address], CREATE);
    let mut lines = BufReader::new(orchctl.stderr()).lines();
    let mut said = String::new();
    while let Some(line) = within(lines.next_line()).await.expect("readable") {
        if line.contains("starting") {
            let pid = rustix::process::Pid::from_raw(orchctl.pid()).expect("it runs");
            rustix::process::kill_process(pid, signal).expect("interrupted");
        }
        said.push_str(&line);
    }
    assert_eq!(orchctl.end().await.code, code);
    assert!(said.contains("goes on"), "{said}");
    let changes = manager.asked().into_iter().filter(|(_, request)| !request.is_read()).count();
    assert_eq!(changes, 1, "nothing but the creation was sent");
}

#[tokio::test]
async fn a_change_is_tried_again_under_the_same_request_id() {
    let site = Site::new();
    let manager = site
        .manager(Vec::new(), |_, number| match number {
            0 | 1 => Err(ApiError::new(
                ErrorCode::Unavailable,
                message!(LoggedError { detail: "an election is under way" }),
            )),
            _ => Ok(changed()),
        })
        .await;
    site.run(&manager, &format!("{CREATE} --detach")).await.check(0, &["accepted"]);
    let asked = manager.asked();
    assert_eq!(asked.len(), 3);
    assert!(asked.iter().all(|(id, _)| *id == asked[0].0 && *id != 0), "{asked:?}");
}

#[tokio::test]
async fn a_stale_answer_is_marked_as_such() {
    let site = Site::new();
    let manager = site.manager(Vec::new(), |_, _| Ok(Response::Services(Vec::new()))).await;
    site.run(&manager, "service ls --stale").await.check(0, &["newer changes may be missing"]);
    let fresh = site.run(&manager, "service ls").await;
    fresh.check(0, &["HEALTHY"]);
    assert_eq!(fresh.err, "");
}

#[tokio::test]
async fn a_manager_that_is_away_is_passed_over() {
    let site = Site::new();
    let manager = site.manager(Vec::new(), standing(|| view(TaskState::Running))).await;
    let orchctl = site.start_with(&[NOBODY, &manager.address], CREATE);
    orchctl.end().await.check(0, &["1 task healthy"]);
}

/// It takes connections as a stopped process does: the kernel does, and nobody answers.
#[tokio::test]
async fn a_manager_that_is_frozen_costs_a_moment() {
    let site = Site::new();
    let manager = site.manager(Vec::new(), standing(|| view(TaskState::Running))).await;
    let frozen = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let frozen = frozen.local_addr().expect("bound").to_string();
    for (line, says) in [("node ls", &[][..]), (CREATE, &["1 task healthy"][..])] {
        // A busy machine can make anything slow, and nothing fast.
        let mut took = Duration::MAX;
        for _ in 0..10 {
            let began = std::time::Instant::now();
            site.start_with(&[&frozen, &manager.address], line).end().await.check(0, says);
            took = took.min(began.elapsed());
            if took < Duration::from_secs(3) {
                break;
            }
        }
        assert!(took < Duration::from_secs(3), "{line} took {took:?}");
    }
}

#[tokio::test]
async fn when_no_manager_can_be_reached_each_address_is_named_with_the_cause() {
    let site = Site::new();
    let ended = site.start_with(&[NOBODY], "status --timeout 1s").end().await;
    ended.check(1, &["no manager of context \"test\" can be reached", NOBODY, "refused"]);
}

#[tokio::test]
async fn a_manager_of_another_cluster_is_refused_as_such() {
    let site = Site::new();
    let other = Site::new().manager(Vec::new(), standing(|| view(TaskState::Running))).await;
    site.run(&other, "status").await.check(4, &[&other.address, "wrong CA"]);
}

#[tokio::test]
async fn every_refusal_has_its_exit_code() {
    let refusals = [
        (ErrorCode::Invalid, 2),
        (ErrorCode::NotFound, 1),
        (ErrorCode::AlreadyExists, 5),
        (ErrorCode::Denied, 4),
        (ErrorCode::Frozen, 6),
        (ErrorCode::Deadline, 7),
        (ErrorCode::Exhausted, 1),
    ];
    for (code, exit) in refusals {
        let site = Site::new();
        let manager = site
            .manager(Vec::new(), move |_, _| {
                Err(ApiError::new(code, message!(LoggedError { detail: "because of that" })))
            })
            .await;
        site.run(&manager, &format!("{CREATE} --timeout 5s")).await.check(exit, &["because of that"]);
    }
}

#[tokio::test]
async fn a_conflict_with_the_clusters_own_bookkeeping_is_resolved_and_one_with_a_person_is_told() {
    for by_a_person in [false, true] {
        let site = Site::new();
        let manager = site
            .manager(Vec::new(), move |request, number| match request {
                Request::GetService(_) => {
                    let mut view = view(TaskState::Running);
                    view.service = service(if number == 0 { 1 } else { 2 });
                    if by_a_person && number > 0 {
                        let mut spec = (*view.service.spec).clone();
                        spec.template.container.image = "another:2".into();
                        view.service.spec = spec.into();
                    }
                    Ok(Response::Service(Box::new(view)))
                }
                Request::UpdateService { expected, .. } if *expected == Generation(2) => Ok(changed()),
                Request::UpdateService { .. } => Err(ApiError::new(
                    ErrorCode::Conflict,
                    message!(LoggedError { detail: "it has changed" }),
                )),
                request => unexpected(request),
            })
            .await;
        let ended = site.run(&manager, "service update ispyb --env-add A=1 --detach").await;
        ended.check(
            if by_a_person { 5 } else { 0 },
            &[if by_a_person { "it has changed" } else { "accepted" }],
        );
    }
}

#[tokio::test]
async fn logs_print_what_they_can_and_name_the_node_that_is_away() {
    let frames = vec![(0, line("hello\nwor")), (0, line("ld\n")), (0, LogFrame::End(None))];
    let site = Site::new();
    let partial = site
        .manager(frames, |_, _| {
            Ok(Response::LogPlan(vec![source("ispyb.1", None), source("ispyb.2", Some("the node is down"))]))
        })
        .await;
    let ended = site.run(&partial, "logs ispyb").await;
    ended.check(0, &["ispyb.2 on node-of-ispyb.2: the node is down"]);
    let lines: Vec<&str> = ended.out.lines().collect();
    assert_eq!(lines, ["ispyb.1@node-of-ispyb.1 | hello", "ispyb.1@node-of-ispyb.1 | world"]);

    let nothing = site
        .manager(Vec::new(), |_, _| Ok(Response::LogPlan(vec![source("ispyb.2", Some("the node is down"))])))
        .await;
    site.run(&nothing, "logs ispyb").await.check(1, &["node-of-ispyb.2", "none of the logs"]);
}

#[tokio::test]
async fn logs_end_in_time_and_name_the_node_that_fell_silent() {
    let frames = vec![(0, LogFrame::End(None)), (1, line("hello\n"))];
    let site = Site::new();
    let manager = site
        .manager(frames, |_, _| Ok(Response::LogPlan(vec![source("ispyb.1", None), source("ispyb.2", None)])))
        .await;
    let told = ["logs of ispyb.2 on node-of-ispyb.2 end here: the time is over", "| hello"];
    let ended = late(&site, &manager, "logs ispyb", &told).await;
    ended.check(7, &told);
    assert!(!ended.err.contains("ispyb.1 "), "{}", ended.err);
    assert_eq!(ended.out, "ispyb.2@node-of-ispyb.2 | hello\n");
}

#[tokio::test]
async fn following_logs_picks_up_tasks_that_start_later_until_the_service_is_removed() {
    let site = Site::new();
    let frames = vec![(0, line("hello\n")), (0, LogFrame::End(None))];
    let manager = site
        .manager(frames, |request, _| match request {
            Request::Logs { of, .. } if of == "ispyb" => Ok(Response::LogPlan(vec![source("ispyb.1", None)])),
            Request::Logs { of, .. } if *of == TaskId(2).to_string() => {
                Ok(Response::LogPlan(vec![LogSource { task: TaskId(2), ..source("ispyb.2", None) }]))
            }
            Request::GetService(_) => Ok(Response::Service(Box::new(view(TaskState::Running)))),
            request => unexpected(request),
        })
        .await;
    let mut orchctl = site.start(&manager, "logs --follow ispyb");
    let mut lines = BufReader::new(orchctl.stdout()).lines();
    let mut next = async || within(lines.next_line()).await.expect("readable");
    assert_eq!(next().await.as_deref(), Some("ispyb.1@node-of-ispyb.1 | hello"));
    within(manager.watched()).await;
    manager.tell(vec![task_runs(8, TaskId(2))]);
    assert_eq!(next().await.as_deref(), Some("ispyb.2@node-of-ispyb.2 | hello"));
    manager.tell(vec![service_event(9, ObjectChange::Removed)]);
    assert_eq!(next().await, None);
    assert_eq!(orchctl.end().await.code, Some(0));
}

/// Output without a cursor, as of a log that is not followed.
fn line(text: &'static str) -> LogFrame {
    LogFrame::Data { stderr: false, bytes: text.as_bytes().into(), cursor: None }
}

/// A manager whose streams of logs have these frames. It gives so many, and then refuses with the
/// cursor that it was asked for.
async fn with_streams(site: &Site, count: usize, frames: Vec<LogFrame>) -> Manager {
    let frames = frames.into_iter().map(|frame| (0, frame)).collect();
    site.manager(frames, move |request, number| match request {
        Request::Logs { .. } if number <= count => Ok(Response::LogPlan(vec![source("ispyb.1", None)])),
        Request::Logs { options, .. } => Err(ApiError::new(
            ErrorCode::Conflict,
            message!(LoggedError { detail: format!("after {:?}", options.after) }),
        )),
        Request::GetService(_) => Ok(Response::Service(Box::new(view(TaskState::Running)))),
        request => unexpected(request),
    })
    .await
}

#[tokio::test]
async fn a_follower_goes_on_at_its_cursor_or_says_that_lines_may_be_missing() {
    let site = Site::new();
    let broken = LogFrame::End(Some("the connection to the node broke".into()));
    let half = LogFrame::Data { stderr: false, bytes: "one\ntw".into(), cursor: Some("c".into()) };

    let manager = with_streams(&site, 2, vec![half.clone(), broken.clone()]).await;
    let ended = site.run(&manager, "logs --follow --no-prefix ispyb").await;
    assert_eq!(ended.out, "one\ntwone\n", "the line that was begun goes on");
    assert!(ended.err.contains("after Some(\"c\")") && !ended.err.contains("missing"), "{}", ended.err);

    let manager = with_streams(&site, 2, vec![LogFrame::Gap, half, broken.clone()]).await;
    let ended = site.run(&manager, "logs --follow ispyb").await;
    assert_eq!(ended.err.matches("missing here: its node has dropped").count(), 2, "{}", ended.err);

    let manager = with_streams(&site, 3, vec![broken.clone()]).await;
    let ended = site.run(&manager, "logs --follow ispyb").await;
    assert_eq!(ended.err.matches("interrupted, trying again").count(), 1, "{}", ended.err);

    let manager = with_streams(&site, 1, vec![line("one\n"), broken]).await;
    site.run(&manager, "logs ispyb").await.check(1, &["one", "none of the logs was read to its end"]);
}

#[tokio::test]
async fn a_declaration_that_is_inspected_can_be_sent_back() {
    let site = Site::new();
    let manager = site.manager(Vec::new(), standing(|| view(TaskState::Running))).await;
    let printed = site.run(&manager, "service inspect ispyb --spec").await;
    printed.check(0, &["image = \"ispyb:1.2\""]);
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("ispyb.toml");
    std::fs::write(&path, printed.out.replace("1.2", "1.3")).expect("written");
    let line = format!("service update ispyb --detach --file {}", path.display());
    site.run(&manager, &line).await.check(0, &["accepted"]);
    let sent = manager.asked().into_iter().find_map(|(_, request)| match request {
        Request::UpdateService { spec, .. } => Some(spec),
        _ => None,
    });
    assert_eq!(sent.expect("an update").template.container.image, "ispyb:1.3");
}

/// Runs a line until its time is over, which has to be enough for all that it says before.
async fn late(site: &Site, manager: &Manager, line: &str, says: &[&str]) -> Ended {
    for seconds in [1, 5] {
        let ended = site.run(manager, &format!("{line} --timeout {seconds}s")).await;
        let said = format!("{}{}", ended.out, ended.err);
        if ended.code == Some(7) && says.iter().all(|part| said.contains(part)) {
            return ended;
        }
    }
    site.run(manager, &format!("{line} --timeout 30s")).await
}
