//! `service …`

mod change;

use model::{
    request::{EndpointsView, Request, ServiceRow, TaskFilter},
    service::{ReleaseNote, TemplateVersion},
};
use spec_flags::file;

pub use change::{keeps_migrations, remove, send, warn_of_way_back};

use super::{Session, inspect, logs, names, ps, scale};
use crate::{
    args::{ListFlags, ServiceCommand},
    client::Client,
    exit::{Code, Failure},
    output::{age, json, print, rows},
    wait,
};

/// Runs a command about services.
///
/// # Errors
/// Why it did not do what it was asked.
pub async fn run(session: &Session, command: ServiceCommand) -> Result<Code, Failure> {
    match command {
        ServiceCommand::Create(create) => change::create(session, &create).await,
        ServiceCommand::Update(update) => change::update(session, &update).await,
        ServiceCommand::Rollback { service, to, once, job, despite_freeze, migration, wait } => {
            let note = ReleaseNote { job: job.unwrap_or_default(), despite_freeze, ..ReleaseNote::default() };
            change::rollback(session, service, (to.map(TemplateVersion), once, migration), note, &wait).await
        }
        ServiceCommand::History { service } => history(session, service).await,
        ServiceCommand::Rm { services, wait } => change::remove(session, &services, &wait).await,
        ServiceCommand::Scale(scale) => scale::run(session, scale).await,
        ServiceCommand::Ls(flags) => list(session, &flags).await,
        ServiceCommand::Ps { services, all, list } => {
            let filter = |service| TaskFilter { service: Some(service), node: None, all };
            ps::list(session, services.into_iter().map(filter).collect(), &list).await
        }
        ServiceCommand::Inspect { services, spec } => inspect_all(session, &services, spec).await,
        ServiceCommand::Endpoints { service } => endpoints(session, service).await,
        ServiceCommand::Maintenance { service, state } => maintenance(session, &service, state == "on").await,
        ServiceCommand::Logs(logs) => logs::run(session, logs).await,
    }
}

async fn list(session: &Session, flags: &ListFlags) -> Result<Code, Failure> {
    let rows = rows(&session.client()?).await?;
    let mut rows: Vec<_> = rows.into_iter().filter(|row| row.service.job.is_none()).collect();
    rows.sort_by(|one, other| one.service.spec.name.cmp(&other.service.spec.name));
    session.list(flags, &rows, |row| row.service.id.to_string(), || rows::services(&rows))?;
    Ok(Code::DONE)
}

async fn maintenance(session: &Session, reference: &str, enabled: bool) -> Result<Code, Failure> {
    let client = session.client()?;
    let service = names::service_or_main(&client, reference).await?.0.service.spec.name.clone();
    client.change(Request::SetMaintenance { service: service.clone(), enabled }).await?;
    let state = if enabled { "on" } else { "off" };
    session.print(&serde_json::json!({ "service": service, "maintenance": enabled }), || {
        format!("{service}: maintenance is {state}")
    });
    Ok(Code::DONE)
}

async fn endpoints(session: &Session, service: String) -> Result<Code, Failure> {
    let view: EndpointsView = session.client()?.ask(Request::GetEndpoints(service)).await?;
    session.print(&view, || rows::endpoints(&view));
    Ok(Code::DONE)
}

async fn history(session: &Session, service: String) -> Result<Code, Failure> {
    let (view, _) = wait::view(&session.client()?, service).await?;
    let service = &view.service;
    session.print(&service.releases, || rows::releases(service, age::now()).to_string());
    Ok(Code::DONE)
}

/// All services, jobs among them.
///
/// # Errors
/// They cannot be read.
pub async fn rows(client: &Client) -> Result<Vec<ServiceRow>, Failure> {
    client.ask(Request::ListServices).await
}

/// `service inspect` and `job inspect`
///
/// # Errors
/// One of them cannot be read.
pub async fn inspect_all(session: &Session, services: &[String], spec: bool) -> Result<Code, Failure> {
    let client = session.client()?;
    if spec && client.is_bearer() {
        return Err(Failure::new(Code::DENIED, declaration::PARTIAL));
    }
    let mut views = Vec::new();
    for service in services {
        views.push(wait::view(&client, service.clone()).await?.0);
    }
    match (&views[..], spec, session.global.json) {
        ([only], true, true) => json::print(&file::tree(&only.service.spec)),
        (_, true, true) => {
            json::print(&views.iter().map(|view| file::tree(&view.service.spec)).collect::<Vec<_>>());
        }
        (_, true, false) => {
            let texts: Vec<String> = views.iter().map(|view| file::to_toml(&view.service.spec)).collect();
            print(texts.join("\n# ----\n").trim_end());
        }
        (_, false, true) => json::print(&views),
        (_, false, false) => {
            let now = age::now();
            let (mut nodes, mut texts) = (wait::converge::Nodes::new(), Vec::new());
            for view in &views {
                wait::refresh_nodes(&mut nodes, view);
                texts.push(inspect::service(view, &nodes, now, client.is_bearer()));
            }
            print(texts.join("\n\n"));
        }
    }
    Ok(Code::DONE)
}
