//! `scale`, and the end that all changes of services have in common: wait, then say what there is now.

use declaration::Problems;
use model::{
    id::ServiceId,
    request::{Reference, Request, ServiceView},
    service::{Mode, RolloutState, Slot, task::Task},
};

use super::{Session, names};
use crate::{
    args::{Scale, WaitFlags},
    client::Client,
    exit::{Code, Failure},
    output::{self, json, progress::Progress},
    value,
    wait::{
        self, Target,
        converge::{Expected, how_to_promote, is_unheard},
    },
};

/// `scale a=3 b=2`
pub async fn run(session: &Session, scale: Scale) -> Result<Code, Failure> {
    let mut wanted = targets(&scale.targets)?;
    let client = session.client()?;
    let (mut targets, mut untried) = (Vec::new(), Vec::new());
    let mut problems = Problems::default();
    for (reference, count) in &mut wanted {
        let service = names::service_or_main(&client, reference).await?.0.service;
        reference.clone_from(&service.spec.name);
        if service.spec.mode == Mode::Global {
            problems.add(&*reference, "is global: it has one task on every node that fits, no count");
        }
        if targets.iter().any(|target: &Target| target.id == service.id) {
            problems.add(&*reference, "is named twice");
        }
        // A way back that is under way has not failed for this change.
        let rollback = service.rollout.as_ref().is_some_and(|it| it.state == RolloutState::RollingBack);
        if *count == 0 && service.is_rolling() && !rollback {
            untried.push(service.spec.name.clone());
        }
        let expected =
            Expected { before: service.rollout, rollback, replicas: Some(*count), ..Expected::default() };
        targets.push(Target { id: service.id, name: service.spec.name.clone(), expected });
    }
    problems.finish(())?;
    let (_, index) = client.change(Request::ScaleServices(wanted)).await?;
    for name in untried {
        output::warn(format!(
            "the release of {name} ends untried, and its next replicas start with it; to go back: orchctl \
             service rollback {name}"
        ));
    }
    finish(session, &client, targets, index, &scale.wait).await
}

fn targets(texts: &[String]) -> Result<Vec<(Reference, u32)>, Failure> {
    let mut problems = Problems::default();
    let targets = problems.all("SERVICE=REPLICAS", texts, |text| {
        let (name, count) = value::pair(text).map_err(|_| format!("\"{text}\" is no SERVICE=REPLICAS"))?;
        let count = count.parse().map_err(|_| format!("{text}: \"{count}\" is no number of replicas"))?;
        Ok((name, count))
    });
    Ok(problems.finish(targets)?)
}

/// Waits unless that is not wanted, then prints what there is now.
///
/// # Errors
/// The change did not arrive; it may still.
pub async fn finish(
    session: &Session,
    client: &Client,
    targets: Vec<Target>,
    index: u64,
    flags: &WaitFlags,
) -> Result<Code, Failure> {
    if flags.detach {
        return Ok(detached(session, &targets, index, flags.quiet));
    }
    let mut progress = Progress::new(flags.quiet || session.global.json);
    let waiting = wait::services(client, &targets, index, &mut progress);
    let waited = wait::bounded(client, "the change", waiting).await;
    progress.finish();
    let views = waited?;
    for view in &views {
        wait::warn_of_closed_ports(client, &view.service).await;
    }
    Ok(arrived(session, &views, index, flags))
}

/// Prints the services that are as declared now.
pub fn arrived(session: &Session, views: &[ServiceView], index: u64, flags: &WaitFlags) -> Code {
    let runs_nowhere = |view: &&ServiceView| {
        let spec = &view.service.spec;
        let runs = |task: &Task| task.is_active() && !is_unheard(view, task);
        spec.mode == Mode::Global && spec.job.is_none() && !view.tasks.iter().any(runs)
    };
    for name in views.iter().filter(runs_nowhere).map(|view| &view.service.spec.name) {
        output::warn(format!("{name} runs on no node: orchctl why {name}"));
    }
    for view in views {
        let is_surplus = |slot| matches!(slot, Slot::Replica(number) if view.service.rank(number).is_none());
        wait::warn_of_replicas_out_of_reach(view, |task| task.slot != Slot::HOOK && is_surplus(task.slot));
        warn_of_skipped(view);
        if view.service.rollout.as_ref().is_some_and(|it| it.awaits_manual_promotion()) {
            output::note(how_to_promote(&view.service));
        }
        if !session.global.json {
            output::print(if flags.quiet { view.service.id.to_string() } else { sentence(view) });
        }
    }
    if session.global.json {
        let waits = views
            .iter()
            .any(|view| view.service.rollout.as_ref().is_some_and(|it| it.awaits_manual_promotion()));
        let state = if waits { "awaiting-promotion" } else { "converged" };
        let services: Vec<_> = views.iter().map(summary).collect();
        json::print(&serde_json::json!({ "index": index, "state": state, "services": services }));
    }
    Code::DONE
}

/// Warns if a release is over, and some replicas do not have it.
pub fn warn_of_skipped(view: &ServiceView) {
    let done = view.service.rollout.as_ref().filter(|rollout| {
        rollout.state == RolloutState::Done
            || (rollout.state == RolloutState::RolledBack && rollout.has_skipped())
    });
    let is_behind = view.tasks.iter().any(|task| task.is_active() && !view.service.is_current(task.template));
    if let Some(rollout) = done.filter(|rollout| is_behind && !rollout.message.is_empty()) {
        output::warn(format!("{}: {}", view.service.spec.name, rollout.message));
    }
}

/// Prints the services whose change the managers have accepted.
pub fn detached(session: &Session, targets: &[Target], index: u64, quiet: bool) -> Code {
    if session.global.json {
        let services: Vec<serde_json::Value> =
            targets.iter().map(|t| serde_json::json!({ "id": t.id, "name": t.name })).collect();
        json::print(&serde_json::json!({ "index": index, "state": "accepted", "services": services }));
        return Code::DONE;
    }
    for target in targets {
        output::print(if quiet {
            target.id.to_string()
        } else {
            format!("{}: accepted ({})", target.name, target.id)
        });
    }
    Code::DONE
}

fn healthy(view: &ServiceView) -> usize {
    let healthy = view.tasks.iter().filter(|task| task.is_active() && task.observed.is_healthy());
    healthy.filter(|task| !is_unheard(view, task)).count()
}

fn sentence(view: &ServiceView) -> String {
    if let Some(job) = &view.service.job {
        return format!("{}: job {} ({})", view.service.spec.name, job.state, view.service.id);
    }
    let healthy = healthy(view);
    let word = if healthy == 1 { "task" } else { "tasks" };
    format!("{}: {healthy} {word} healthy ({})", view.service.spec.name, view.service.id)
}

fn summary(view: &ServiceView) -> serde_json::Value {
    let id: ServiceId = view.service.id;
    serde_json::json!({
        "id": id, "name": view.service.spec.name, "generation": view.service.generation, "healthy": healthy(view),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_wrong_target_is_reported() {
        let parse =
            |texts: &[&str]| targets(&texts.iter().map(|text| (*text).to_owned()).collect::<Vec<_>>());
        assert_eq!(parse(&["a=3", "b=0"]), Ok(vec![("a".into(), 3), ("b".into(), 0)]));
        assert_eq!(parse(&["a", "b=-1", "c=many", "d=1"]).unwrap_err().problems.len(), 3);
    }
}
