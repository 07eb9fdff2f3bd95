//! `run`: something once, as if it ran here.
//!
//! Its lines come as it writes them, and the exit code is its own. The cluster runs it, not this process: Ctrl-C, or a terminal that
//! goes away, ends the looking only.

use model::{
    access::{Scope, UserRole, Whoami},
    id::ServiceId,
    request::{ErrorCode, ItemView, Request, ServiceView, TaskNode},
    service::{
        ImagePin, Mode, ReleaseResult, Rollout, ServiceSpec,
        container::{Mount, MountSource},
        job::{JobState, JobStatus},
        task::{Task, TaskState},
    },
    status::ReasonCode,
};
use spec_flags::Local;

use super::{Session, job, logs, made};
use crate::{
    args::Run,
    client::{Client, random, unexpected},
    exit::{Code, Failure},
    output::{self, json, progress::Progress},
    wait,
};

/// Runs something once.
///
/// # Errors
/// It did not run, or nobody knows how it ended.
pub async fn run(session: &Session, run: Run) -> Result<Code, Failure> {
    let client = session.client()?;
    let view = match &run.like {
        Some(service) => Some(wait::view(&client, service.clone()).await?.0),
        None => None,
    };
    let like = view.as_ref().map(as_it_runs);
    let tail = tail();
    let mut spec = spec_flags::job::run(&run, like.as_ref(), &tail, &Local)?;
    if let Some(view) = &view {
        keep_beside(view, &mut spec);
    }
    if let Some(like) = &like {
        // Only the service itself may go on with a value that it was rolled back to.
        for (kind, mount) in like.template.container.files() {
            let item = client.ask::<ItemView>(Request::GetItem { kind, name: mount.name.clone() }).await;
            let newest = item.ok().and_then(|item| Some(item.versions.last()?.number));
            if let Some(newest) = newest.filter(|newest| mount.version.is_some_and(|own| own != *newest)) {
                let (name, service) = (&mount.name, &like.name);
                output::warn(format!(
                    "it gets version {newest} of {kind} {name}, and {service} has an older one"
                ));
                spec = spec.with_version(kind, name, newest);
            }
        }
        // Only the labels that make it the team's: others would put it into a stack, or behind a proxy.
        for role in client.ask::<Whoami>(Request::Whoami).await?.roles {
            if let UserRole::Team(Scope::Label(label)) = role
                && label.is_in(&like.labels)
            {
                spec.labels.entry(label.key).or_insert(label.value);
            }
        }
    }
    let name = spec.name.clone();
    let created = client.change(Request::CreateService(spec.clone().into())).await;
    let (answer, index) = created.map_err(|mut failure| {
        if name.ends_with(&tail) && failure.has(ReasonCode::GrantRequired) {
            failure.message += &format!("\na grant is for one name: run it again with --name {name}");
        }
        failure
    })?;
    let id = made(&answer)?;
    if run.create.wait.detach {
        return job::begun(session, &client, (id, &name), index, &run.create.wait).await;
    }
    let (view, has_all_lines) = attached(session, &client, (id, &spec), index, run.create.wait.quiet).await?;
    let code = end(session, &view);
    if run.rm && has_all_lines {
        remove(&client, id).await?;
    } else if run.rm {
        output::warn(format!("job {name} stays for a minute, for its logs: orchctl logs {name}"));
    }
    code
}

/// A service's declaration with the digest that it runs: its tag may mean another image by now.
/// While replicas are left from before a release that is not done, it is theirs: that release may
/// have failed, and the job gets the service's real data.
fn as_it_runs(ServiceView { service, tasks, .. }: &ServiceView) -> ServiceSpec {
    let is_open = service.rollout.as_ref().is_some_and(Rollout::is_unfinished);
    let left = tasks.iter().filter(|task| is_open && task.is_active() && !service.is_current(task.template));
    let left = left.map(|task| task.template);
    // A release that is done may have passed over a replica of a still older one.
    let is_done = |version: &_| service.release(*version).is_some_and(|it| it.result == ReleaseResult::Done);
    let before = left.clone().filter(is_done).max().or_else(|| left.min());
    if let Some(before) = before {
        let (name, newest) = (&service.spec.name, service.template.0);
        output::note(format!("release {newest} of {name} is not done: this runs release {}", before.0));
    }
    let version = before.unwrap_or(service.template);
    let mut spec = service.spec_with(version);
    let image = &mut spec.template.container.image;
    if let Some(ImagePin::Digest(pin)) = service.pins.get(&version)
        && let Some((_, digest)) = pin.split_once('@').filter(|_| !image.contains('@'))
    {
        *image = format!("{image}@{digest}");
    }
    spec
}

/// Keeps a job that mounts a directory of a service on the node that has all its replicas, unless
/// the user says where: another node may have a directory of that name with other files.
fn keep_beside(view: &ServiceView, job: &mut ServiceSpec) {
    let (like, own) = (&view.service.spec.template, &mut job.template);
    let is_its = |mount: &Mount| like.container.mounts.iter().any(|it| it.source == mount.source);
    let path = own.container.mounts.iter().find_map(|mount| match &mount.source {
        MountSource::Bind(path) if is_its(mount) => Some(path),
        _ => None,
    });
    let runs = |task: &&Task| task.is_active() && task.observed.state == TaskState::Running;
    let has_replica = |node: &&TaskNode| view.tasks.iter().filter(runs).any(|it| it.node == Some(node.id));
    let nodes: Vec<&TaskNode> = view.nodes.iter().filter(has_replica).collect();
    let (Some(path), [node]) = (path, &nodes[..]) else { return };
    if own.placement.constraints == like.placement.constraints {
        let (name, service) = (&node.name, &view.service.spec.name);
        output::note(format!(
            "it runs on node {name}, whose {path} {service} has; --constraint chooses another"
        ));
        own.placement.constraints.extend(format!("node.id=={}", node.id).parse());
    }
}

/// Five letters that tell the runs of one image apart.
fn tail() -> String {
    let id = ServiceId(random::id()).to_string();
    id[id.len() - 5..].to_owned()
}

/// Prints what it writes until it has ended; says whether that was all.
async fn attached(
    session: &Session,
    client: &Client,
    (id, spec): (ServiceId, &ServiceSpec),
    index: u64,
    quiet: bool,
) -> Result<(ServiceView, bool), Failure> {
    let mut progress = Progress::new(quiet || session.global.json);
    let done = wait::job(client, id, index, true, &mut progress);
    let style = match session.global.json {
        true => logs::Style::Json,
        // A terminal has put a carriage return before each line end.
        false if is_alone(spec) && spec.template.container.runtime.tty => logs::Style::Bare,
        false if is_alone(spec) => logs::Style::Exact,
        false => logs::Style::Prefixed,
    };
    let all = logs::until(client, id, index, style, done);
    let name = &spec.name;
    let what = format!("job {name}");
    let waited = wait::bounded_by(client, None, &what, all).await;
    progress.finish();
    waited.map_err(|mut failure| {
        if matches!(failure.code, Code::INTERRUPTED | Code::DEADLINE) {
            failure.message = format!(
                "{}\nfollow it: orchctl logs --follow {name}; its end: orchctl job wait {name}; stop it: orchctl job rm {name}",
                failure.message
            );
        }
        failure
    })
}

fn is_alone(spec: &ServiceSpec) -> bool {
    spec.mode == Mode::Replicated(1)
}

/// The exit code of its container; 1 where there is none to take it from, and the job has failed.
fn end(session: &Session, view: &ServiceView) -> Result<Code, Failure> {
    let Some(status) = &view.service.job else { return Err(unexpected()) };
    let exit = exit(view, status);
    if session.global.json {
        let (id, name) = (view.service.id, &view.service.spec.name);
        json::line(&serde_json::json!({ "id": id, "name": name, "job": status, "exit": exit.0 }));
        return Ok(exit);
    }
    if status.state != JobState::Complete {
        output::note(format!("job {} has failed: {}", view.service.spec.name, status.message));
    } else if !status.message.is_empty() {
        output::warn(status.message.as_str());
    }
    Ok(exit)
}

fn exit(view: &ServiceView, status: &JobStatus) -> Code {
    if status.state == JobState::Complete {
        return Code::DONE;
    }
    let failed = view.tasks.iter().filter(|task| task.observed.state == TaskState::Failed);
    let code = |task: &Task| u8::try_from(task.observed.exit.as_ref()?.code).ok().filter(|code| *code != 0);
    failed.max_by_key(|task| task.since).and_then(code).map_or(Code::ERROR, Code)
}

async fn remove(client: &Client, id: ServiceId) -> Result<(), Failure> {
    let removed = client.change(Request::RemoveService(id.to_string())).await;
    match removed {
        // The managers were first.
        Err(failure) if failure.api == Some(ErrorCode::NotFound) => Ok(()),
        other => other.map(|_| ()),
    }
}
