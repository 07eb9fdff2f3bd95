//! What comes in between while a command runs.

use std::sync::Arc;

use cli::context::{Context, Contexts};
use model::{
    id::ClusterId,
    message,
    node::session::LogFrame,
    request::{ApiError, ErrorCode, Request, Response, ServiceView},
    service::{Release, ReleaseResult, RolloutState, TemplateVersion, task::TaskState},
};
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt as _, BufReader};

use crate::{
    fake::{Ended, Site, within},
    objects::{failed, source, view, with_migration},
    standing, unexpected,
};

#[tokio::test]
async fn a_renewal_does_not_undo_a_logout_during_its_call() {
    let site = Site::new();
    let path = site.dir.path().join("config.toml");
    let config = path.clone();
    let manager = site
        .manager(Vec::new(), move |_, _| {
            let before = Contexts::change(&config, |contexts| {
                let before = contexts.contexts[0].clone();
                let (certificate, key, method) = (String::new(), String::new(), Some("site".into()));
                contexts.put(Context { certificate, key, method, ..before.clone() });
                Ok(before)
            });
            let Context { certificate, ca: authority, .. } = before.expect("logged out");
            let (cluster, managers) = (ClusterId(1), Vec::new());
            Ok(Response::Joined {
                certificate,
                authority,
                cluster,
                node: None,
                member: None,
                managers,
                pool: None,
            })
        })
        .await;
    let ended = site.run(&manager, "context renew").await;
    assert!(ended.code != Some(0) && ended.err.contains("is logged out"), "{ended:?}");
    assert!(Contexts::load(&path).expect("readable").contexts[0].key.is_empty());
}

#[tokio::test]
async fn followers_ask_again_while_the_only_agent_restarts() {
    let site = Site::new();
    for line in ["logs --follow ispyb", "stats"] {
        let manager = site
            .manager(Vec::new(), |request, number| match (request, number) {
                (Request::GetService(_), _) => Ok(Response::Service(Box::new(view(TaskState::Running)))),
                (Request::Logs { .. }, 1) | (Request::Stats { .. }, 0) => {
                    Ok(Response::LogPlan(vec![source("ispyb.1", Some("it is not connected"))]))
                }
                // The second attempt ends the command.
                _ => Err(ApiError::new(ErrorCode::Conflict, message!(LoggedError { detail: "asked again" }))),
            })
            .await;
        let ended = site.run(&manager, line).await;
        assert!(ended.err.contains("not connected") && ended.err.contains("asked again"), "{ended:?}");
    }
}

#[tokio::test]
async fn stats_goes_on_while_there_is_no_task() {
    let site = Site::new();
    let manager = site.manager(Vec::new(), |_, _| Ok(Response::LogPlan(Vec::new()))).await;
    let mut orchctl = site.start(&manager, "stats --json");
    let mut lines = BufReader::new(orchctl.stdout()).lines();
    assert_eq!(within(lines.next_line()).await.expect("readable").as_deref(), Some("[]"));
    kill_process(Pid::from_raw(orchctl.pid()).expect("it runs"), Signal::KILL).expect("killed");
    assert_eq!(orchctl.end().await.code, None, "it had not ended by itself");
}

#[tokio::test]
async fn an_interrupted_backup_leaves_no_file() {
    let (site, target) = (Site::new(), tempfile::tempdir().expect("a directory"));
    let passphrase = site.dir.path().join("passphrase");
    std::fs::write(&passphrase, "a long enough passphrase\n").expect("written");
    let input = std::fs::File::open(passphrase).expect("readable");
    let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = silent.local_addr().expect("bound").to_string();
    let line = format!("backup --password-stdin {}/state", target.path().display());
    let files = || std::fs::read_dir(target.path()).expect("readable").count();

    let orchctl = site.start_on(input.into(), &[&address], &line);
    let _connection = within(silent.accept()).await.expect("it asks");
    assert_eq!(files(), 1);
    kill_process(Pid::from_raw(orchctl.pid()).expect("it runs"), Signal::INT).expect("interrupted");

    orchctl.end().await.check(130, &["no backup was written"]);
    assert_eq!(files(), 0);
}

#[tokio::test]
async fn a_release_that_was_taken_back_fails_although_a_later_one_succeeds() {
    for result in [ReleaseResult::RolledBack, ReleaseResult::Aborted] {
        let ended = after_change(view(TaskState::Running), overtaken(result), "--image ispyb:1.3").await;
        ended.check(5, &["another change of service ispyb"]);
    }
}

#[tokio::test]
async fn a_release_that_a_short_history_has_dropped_does_not_pass_by_the_next() {
    let mut now = overtaken(ReleaseResult::Done);
    Arc::make_mut(&mut now.service.releases[0]).number = now.service.template;
    let ended = after_change(view(TaskState::Running), now, "--image ispyb:1.3").await;
    ended.check(5, &["another change of service ispyb"]);
}

#[tokio::test]
async fn a_change_during_a_release_depends_on_it_only_if_it_repeats_it() {
    use RolloutState::{RollingBack, Updating};
    for (state, flags, code) in
        [(Updating, "--label-add a=b", 0), (Updating, "--replicas 1", 5), (RollingBack, "--replicas 1", 5)]
    {
        let mut before = failed(state);
        before.service.rollout.iter_mut().for_each(|rollout| rollout.target = TemplateVersion(2));
        after_change(before, overtaken(ReleaseResult::Superseded), flags).await.check(code, &[]);
    }
}

/// How a `service update` ends that finds a service so, and then so.
async fn after_change(before: ServiceView, after: ServiceView, flags: &str) -> Ended {
    let (before, after) = (standing(move || before.clone()), standing(move || after.clone()));
    let script = move |request: &Request, number: usize| match number {
        0 => before(request, number),
        _ => after(request, number),
    };
    let site = Site::new();
    let manager = site.manager(Vec::new(), script).await;
    site.run(&manager, &format!("service update ispyb {flags}")).await
}

#[tokio::test]
async fn a_rollback_fails_when_another_release_takes_its_place() {
    let script = |request: &Request, number: usize| {
        let mut now = view(TaskState::Running);
        // It reads, asks, reads again, and then waits.
        match number {
            0 | 1 => {}
            2 => now.service.template = TemplateVersion(2),
            _ => now = overtaken(ReleaseResult::Superseded),
        }
        standing(move || now.clone())(request, number)
    };
    let site = Site::new();
    let manager = site.manager(Vec::new(), script).await;
    site.run(&manager, "service rollback ispyb").await.check(5, &["another change of service ispyb"]);
}

/// A service whose release 2 has ended so, and whose release 4 is done.
fn overtaken(result: ReleaseResult) -> ServiceView {
    let mut now = view(TaskState::Running);
    let second = Release { result, ..Release::clone(&with_migration().releases[1]) };
    now.service.releases = vec![Arc::new(second)];
    now.service.rollout = failed(RolloutState::Done).service.rollout;
    now.service.template = TemplateVersion(4);
    now.tasks[0].template = TemplateVersion(4);
    now
}

#[tokio::test]
async fn a_service_that_goes_between_its_reading_and_its_removal_is_removed() {
    let script = |request: &Request, number| match request {
        Request::GetService(_) if number == 0 => Ok(Response::Service(Box::new(view(TaskState::Running)))),
        Request::GetService(_) | Request::RemoveService(_) => {
            Err(ApiError::new(ErrorCode::NotFound, message!(LoggedError { detail: "gone" })))
        }
        request => unexpected(request),
    };
    let site = Site::new();
    let manager = site.manager(Vec::new(), script).await;
    site.run(&manager, "service rm ispyb").await.check(0, &[]);
}

#[tokio::test]
async fn a_log_that_breaks_off_is_an_error_although_another_one_is_whole() {
    let site = Site::new();
    let frames = vec![(0, LogFrame::End(None)), (1, LogFrame::End(Some(model::exec::NODE_LOST.into())))];
    let plan = |_: &Request, _| Ok(Response::LogPlan(vec![source("ispyb.1", None), source("ispyb.2", None)]));
    let manager = site.manager(frames, plan).await;
    site.run(&manager, "logs ispyb").await.check(1, &["lines are missing"]);
}
