//! `volume move`: the managers see to it; here is told how far they are.
//!
//! The node that has the data keeps it. So when the copy fails, everything goes back to where it was.

use std::time::Duration;

use model::{
    cluster::ObjectKind,
    node::{Facts, NodeState},
    request::{ClusterStatus, ErrorCode, NodeView, Request, ServiceRow},
    status::ReasonCode,
    volume::{MoveStep, Volume, VolumeMove, copy_of, set_aside_of},
};

use super::{Session, check_confirmation, data::has_options};
use crate::{
    client::Client,
    cmd::{cron::crons, get_node},
    exit::{Code, Failure},
    output::{self, progress::Progress},
    wait::{self, Target, converge::Expected},
};

const ASK_EVERY: Duration = Duration::from_secs(1);
const HOW_TO_SAVE: &str = "No container sees it: on that machine, copy files/. of the volume's directory";

/// Which volume goes where.
pub(super) struct Move {
    pub(super) name: String,
    pub(super) to: String,
    pub(super) confirm: Option<String>,
}

pub(super) async fn run(session: &Session, client: &Client, wanted: Move) -> Result<(), Failure> {
    let Move { name, to, confirm } = wanted;
    check_confirmation(confirm.as_deref(), &name)?;
    let target = get_node(client, to.clone()).await?.node;
    let host = &target.facts.hostname;
    if has_options(session, client, &name).await {
        return Err(Failure::invalid(format!(
            "volume {name} was made with a directory, options or a driver, and Orch moves no such files. If {host} \
             reaches them too, make it there (orchctl volume create {name} --node {host} …), then: orchctl volume \
             set-home {name} {host}"
        )));
    }
    let request = |to| Request::MoveVolume { volume: name.clone(), to, replace: confirm.is_some() };
    client.change(request(Some(target.id.to_string()))).await?;
    client.wait_longer();
    let moved = tokio::select! {
        moved = follow(client, &name, host) => moved?,
        () = crate::terminal::interrupted() => {
            // A lost session is nobody's wish to give up hours of copying.
            if crate::terminal::ending_signal().is_some() {
                let message = format!(
                    "no longer waiting; the move goes on. Give it up: orchctl volume move {name} --cancel"
                );
                return Err(Failure::new(Code::INTERRUPTED, message));
            }
            output::note("the move is being given up; another Ctrl-C ends only this command");
            let message = tokio::select! {
                ended = client.change(request(None)) => {
                    ended.map(|_| format!("{name} stays where it was, with its services"))?
                }
                () = crate::terminal::interrupted() => format!(
                    "no manager has answered, and the move of {name} may go on: `orchctl volume ls` tells"
                ),
            };
            return Err(Failure::new(Code::INTERRUPTED, message));
        }
    };
    // A volume keeps only its last move, which may be another one by now.
    if let Some(failover) = moved.failover.as_ref().filter(|_| moved.problem.is_empty()) {
        let data = failover.data();
        return Err(Failure::error(format!("{name} has not moved, but failed over: {data}")));
    }
    if moved.to != target.id {
        let message =
            format!("another move of {name} has followed this one: `orchctl volume ls` tells where it is");
        return Err(Failure::new(Code::CONFLICT, message));
    }
    if !moved.problem.is_empty() {
        let copy = copy_of(&name);
        let receiver = get_node(client, target.id.to_string()).await;
        let has_copy = receiver.is_ok_and(|it| it.node.facts.volumes.contains(&copy));
        let source = match get_node(client, moved.from.to_string()).await {
            // The node was removed: the copy may be all that is left.
            Err(failure) if failure.api == Some(ErrorCode::NotFound) => {
                if has_copy {
                    output::note(format!("save what has come, in volume {copy} on {host}. {HOW_TO_SAVE}"));
                }
                return Err(Failure::error(format!("{name} has not moved: {}", moved.problem)));
            }
            source => source?.node,
        };
        let Facts { hostname: from, volumes, .. } = source.facts;
        let known: Vec<Volume> = client.ask(Request::List(ObjectKind::Volume)).await?;
        let is_lost =
            !volumes.contains(&name) || known.iter().any(|it| it.spec.name == name && it.spec.lost.is_some());
        if has_copy {
            output::note(match is_lost {
                true => {
                    format!(
                        "{from} has lost {name}: save what has come of it, in volume {copy} on {host}. {HOW_TO_SAVE}"
                    )
                }
                false if source.state != NodeState::Ready => {
                    format!("{from} is away: keep what has come, in volume {copy} on {host}")
                }
                false => format!(
                    "{host} keeps what has come, for the next try; to remove it: orchctl volume rm {copy} --node {host} --confirm {copy}"
                ),
            });
        }
        let message = match is_lost {
            true => format!("{name} has not moved, and its services are on {from}: {}", moved.problem),
            false => format!("{name} stays on {from}, with its services: {}", moved.problem),
        };
        return Err(Failure::error(message));
    }
    starts(client, &name, &moved).await?;
    // Not refused: with two nodes there is no other way for the two to change places.
    let waiting = client.ask::<ClusterStatus>(Request::GetStatus).await.map(|status| status.waiting);
    for waiting in waiting.unwrap_or_default().iter().filter(|it| it.why.has(ReasonCode::SecondaryOnSameNode))
    {
        output::warn(format!("{}: {}", waiting.what, waiting.why));
    }
    // The move is done, whatever becomes of these questions.
    drop(tell_of_the_rest(client, &name, &target.id.to_string()).await);
    session.print(&target.id, || format!("{name} is on {host}; the other node keeps its old copy"));
    Ok(())
}

/// Names the copies that a node has set aside, and the volumes of crons that it lacks.
async fn tell_of_the_rest(client: &Client, name: &str, node: &str) -> Result<(), Failure> {
    let Facts { hostname: host, volumes, .. } = get_node(client, node.to_owned()).await?.node.facts;
    let is_former = |other: &&String| set_aside_of(other) == Some(name);
    for former in volumes.iter().filter(is_former) {
        output::note(format!(
            "{host} keeps what it had before as {former}: orchctl volume rm {former} --node {host} --confirm {former}"
        ));
    }
    let nodes: Vec<NodeView> = client.ask(Request::ListNodes).await?;
    let is_elsewhere = |other: &&str| {
        *other != name
            && !volumes.contains(*other)
            && nodes.iter().any(|view| view.node.facts.volumes.contains(*other))
    };
    for cron in crons(client).await? {
        let container = &cron.spec.job.template.container;
        for other in container.volumes().filter(|_| container.has_volume(name)).filter(is_elsewhere) {
            output::warn(format!(
                "cron {} mounts volume {other} too, and waits until that follows: orchctl volume move {other} --to {host}",
                cron.spec.name
            ));
        }
    }
    Ok(())
}

/// Tells of each step until the last one.
async fn follow(client: &Client, name: &str, host: &str) -> Result<VolumeMove, Failure> {
    let mut told = None;
    loop {
        let volumes: Vec<Volume> = client.ask(Request::List(ObjectKind::Volume)).await?;
        let moving = volumes.into_iter().find(|volume| volume.spec.name == name);
        let moving = moving.and_then(|volume| volume.spec.moving);
        let moving = moving.ok_or_else(|| Failure::error(format!("volume {name} is gone")))?;
        if told != Some(moving.step) {
            told = Some(moving.step);
            let line = match moving.step {
                MoveStep::Copy => format!("is copied to {host}, while its services run"),
                MoveStep::CatchUp => "what they have written meanwhile is copied".to_owned(),
                MoveStep::Stop => "its services stop".to_owned(),
                MoveStep::CopyRest => "what has changed since is copied".to_owned(),
                MoveStep::Done => return Ok(*moving),
                _ => "its node was lost, and it fails over".to_owned(),
            };
            output::note(format!("{name}: {line}"));
        }
        tokio::time::sleep(ASK_EVERY).await;
    }
}

/// Waits until the services run with the volume at its new place.
async fn starts(client: &Client, name: &str, moved: &VolumeMove) -> Result<(), Failure> {
    let (rows, index) = client.ask_at::<Vec<ServiceRow>>(Request::ListServices).await?;
    let is_user = |row: &&ServiceRow| moved.services.iter().any(|(id, _)| *id == row.service.id);
    let target = |row: &ServiceRow| Target {
        id: row.service.id,
        name: row.service.spec.name.clone(),
        expected: Expected { before: row.service.rollout.clone(), ..Expected::default() },
    };
    let targets: Vec<Target> = rows.iter().filter(is_user).map(target).collect();
    // Asked now: after a wait that took all the time there is none left for it.
    let from = get_node(client, moved.from.to_string()).await?.node.facts.hostname;
    let mut progress = Progress::new(true);
    let waiting = wait::services(client, &targets, index, &mut progress);
    let started = wait::bounded(client, "the start of its services", waiting).await;
    if started.is_err() {
        // Some of them may have written there already: only a person can give that up.
        output::note(format!(
            "{name} has moved; back to its data of before: orchctl volume set-home {name} {from}"
        ));
    }
    started.map(drop)
}
