//! Actions and states as short lines.

use agent_core::{action::Action, engine::EngineCall, state::stored::StoreWrite};
use model::{
    node::session::AgentMessage,
    service::{
        probe::Check,
        task::{Health, Observed},
    },
};

pub fn action(action: &Action) -> Option<String> {
    Some(match action {
        Action::Connect { address, .. } => format!("connect {address}"),
        Action::Disconnect { reason, .. } => format!("disconnect: {reason}"),
        Action::Send { message, .. } => format!("say {}", message_of(message)?),
        Action::Engine { call, .. } => call_of(call),
        Action::CancelEngine { .. } => "cancel".to_owned(),
        Action::Leases(ends) => format!("leases of {} containers", ends.len()),
        Action::Store { write, .. } => format!("store {}", write_of(write)),
        Action::OpenLogs { containers, .. } => {
            let ids: Vec<&str> = containers.iter().map(|(_, id)| id.as_str()).collect();
            format!("logs {}", ids.join(" "))
        }
        Action::SearchLogs { service, .. } => format!("what is kept of the logs of {service}"),
        Action::MeasureLoad { cpu, requests } => {
            format!("measure the load of {} tasks", cpu.len() + requests.len())
        }
        Action::OpenStats { tasks, .. } => format!("what {} tasks use", tasks.len()),
        Action::OpenExec { container, .. } => {
            format!("run a command in {}", container.as_deref().unwrap_or("no container"))
        }
        Action::Mesh(config) => format!(
            "mesh: {} services, containers {}",
            config.table.services.len(),
            config.locals.iter().map(|local| local.task.0.to_string()).collect::<Vec<_>>().join(" ")
        ),
        Action::DrainTask { task, cut_after: None } => format!("drain {}", task.0),
        Action::DrainTask { task, cut_after: Some(after) } => {
            format!("drain {}, cut after {} s", task.0, after.as_secs())
        }
        Action::KeepFiles { task, files } => format!("keep {} files of {}", files.len(), task.0),
        Action::Authority { bundle, renew } => format!("trust {}, renew {renew}", bundle.trim_end()),
        Action::WipeFiles { task } => format!("wipe files of {}", task.0),
        Action::KeepCertificate { secret, version, .. } => format!("keep certificate {secret} {version}"),
        Action::WipeCertificate { secret } => format!("wipe certificate {secret}"),
        Action::Probe { request, .. } => match &request.check {
            Check::Exec(words) => format!("probe {} {}", request.container, words.join(" ")),
            other => format!("probe {} {other:?}", request.container),
        },
        Action::ListPorts { container, .. } => format!("list the ports of {container}"),
        Action::ScanData { container, .. } => format!("scan the data of {container}"),
        Action::Status(_) => return None,
        Action::Exit => "exit".to_owned(),
    })
}

fn message_of(message: &AgentMessage) -> Option<String> {
    Some(match message {
        AgentMessage::Hello { reports, fence, .. } => {
            let fence = fence.map_or("none".to_owned(), |f| format!("{}.{}", f.session, f.sequence));
            let reports: String =
                reports.iter().map(|r| format!("\n    {} {}", r.task.0, state(&r.observed))).collect();
            format!("hello, fence {fence}{reports}")
        }
        AgentMessage::Heartbeat { .. } => return None,
        AgentMessage::Report(reports) => reports
            .iter()
            .map(|r| format!("{} {}", r.task.0, state(&r.observed)))
            .collect::<Vec<_>>()
            .join("\n    "),
        AgentMessage::Facts(facts) if facts.engine_lost => "facts, engine lost".to_owned(),
        AgentMessage::Facts(facts) => format!("facts, engine ok {}", facts.engine_ok),
        AgentMessage::Pong => "here".to_owned(),
        AgentMessage::NeedFullSet => "need full set".to_owned(),
        AgentMessage::ImageResolved { image, outcome } => format!("{image} is {outcome:?}"),
        AgentMessage::Routed(version) => format!("routed by {}.{}", version.session, version.sequence),
        AgentMessage::Seen(seen) => format!("saw {} replicas that failed", seen.len()),
        AgentMessage::Load(samples) => format!("load of {} tasks", samples.len()),
        AgentMessage::Counted { services, .. } => format!("counted requests of {} services", services.len()),
        AgentMessage::Fetched { fetch, outcome, why } => {
            format!("fetched {fetch}: {:?}", outcome.as_ref().map_err(|_| why))
        }
        AgentMessage::FetchDelayed { fetch, why } => format!("{fetch} is delayed: {why}"),
        AgentMessage::PullWish { pull, image } => format!("may {pull} pull {image}?"),
        AgentMessage::PullEnded { pull, .. } => format!("{pull} pulls no more"),
        AgentMessage::Goodbye { .. } => "goodbye".to_owned(),
        AgentMessage::FileWish { task } => format!("files of {}?", task.0),
        AgentMessage::RenewLeases { .. } => "renew leases".to_owned(),
        AgentMessage::CertificateWish { secret } => format!("certificate {secret}?"),
    })
}

pub fn state(observed: &Observed) -> String {
    let mut text = format!("{} attempt {}", observed.state, observed.attempt);
    if observed.restarts > 0 {
        text += &format!(" restarts {}", observed.restarts);
    }
    match observed.health {
        Health::None => {}
        health => text += &format!(" {health:?}"),
    }
    if !observed.message.is_empty() {
        text += &format!(" ({:?})", observed.message);
    }
    text
}

fn call_of(call: &EngineCall) -> String {
    match call {
        EngineCall::Ping => "ping".to_owned(),
        EngineCall::Pull { image, login: None, .. } => format!("pull {image}"),
        EngineCall::Pull { image, login: Some(_), .. } => format!("pull {image} with a login"),
        EngineCall::Create(request) => format!("create {} from {}", short(&request.name), request.image),
        EngineCall::Start { container } => format!("start {container}"),
        EngineCall::Stop { container, .. } => format!("stop {container}"),
        EngineCall::Remove { container, .. } => format!("remove {container}"),
        EngineCall::RunHooks { container, .. } => format!("run hooks in {container}"),
        EngineCall::Diagnose { container, .. } => format!("diagnose {container}"),
        EngineCall::Inspect { container } => format!("inspect {}", short(container)),
        EngineCall::FindImage { images, binds } => {
            [&[format!("find {}", images.join(" or "))], &binds[..]].concat().join(" and ")
        }
        EngineCall::ResolveImage { image, .. } => format!("resolve {image}"),
    }
}

/// `orch-web.1.0000000000001.2` is task 1, attempt 2.
fn short(name: &str) -> String {
    match name.rsplitn(4, '.').collect::<Vec<_>>()[..] {
        [attempt, _, slot, _] => format!("task {slot} attempt {attempt}"),
        _ => name.to_owned(),
    }
}

fn write_of(write: &StoreWrite) -> String {
    let mut parts = Vec::new();
    if let Some(fence) = write.fence {
        parts.push(format!("fence {}.{}", fence.session, fence.sequence));
    }
    if write.managers.is_some() {
        parts.push("managers".to_owned());
    }
    parts.extend(write.assignments.iter().map(|a| format!("task {} {:?}", a.task.0, a.desired)));
    parts.extend(write.removed.iter().map(|task| format!("forget {}", task.0)));
    parts.extend(write.records.iter().map(|(task, r)| format!("record {} {}", task.0, r.observed.state)));
    parts.join(", ")
}
