//! Rebalancing, endpoints, usage and crons.

use bytes::Bytes;
use declaration::operations::{NoInput, ReadStats, StartedJob};
use futures_util::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use model::{
    command::Answer,
    node::session::{LogFrame, Usage},
    request::{EndpointsView, Preview, Request, Response, ServiceView},
};
use serde_json::json;

use super::change;
use crate::http::{Caller, Refusal, unexpected};

pub(super) type Lines = BoxStream<'static, Bytes>;

pub(super) async fn preview_rebalance(caller: Caller, _: String, _: NoInput) -> Result<Preview, Refusal> {
    Ok(caller.ask(Request::Preview(Box::new(Request::Rebalance))).await?.try_into()?)
}

pub(super) async fn rebalance(caller: Caller, _: String, _: NoInput) -> Result<(), Refusal> {
    change(&caller, Request::Rebalance).await
}

pub(super) async fn read_endpoints(
    caller: Caller,
    service: String,
    _: NoInput,
) -> Result<EndpointsView, Refusal> {
    Ok(caller.ask(Request::GetEndpoints(service)).await?.try_into()?)
}

pub(super) async fn read_stats(
    caller: Caller,
    _: String,
    ReadStats { of, follow }: ReadStats,
) -> Result<Lines, Refusal> {
    let (sources, frames) = caller.read_from_nodes(Request::Stats { of, follow }).await?;
    let missing =
        sources.iter().enumerate().map(|(place, source)| (place, LogFrame::End(source.missing.clone())));
    let lines = stream::iter(missing.collect::<Vec<_>>()).chain(frames).filter_map(move |(place, frame)| {
        let node = sources.get(place).map(|source| &source.node);
        let line = match frame {
            LogFrame::Data { bytes, .. } => serde_json::from_slice::<Vec<Usage>>(&bytes)
                .ok()
                .map(|tasks| json!({ "node": node, "tasks": tasks })),
            LogFrame::End(Some(why)) => Some(json!({ "node": node, "end": why })),
            _ => None,
        };
        std::future::ready(line.map(|line| format!("{line}\n").into()))
    });
    Ok(lines.boxed())
}

pub(super) async fn run_cron(caller: Caller, cron: String, _: NoInput) -> Result<StartedJob, Refusal> {
    let Response::Changed { answer: Answer::Service { id, .. }, .. } =
        caller.ask(Request::RunCron(cron)).await?
    else {
        return Err(unexpected().into());
    };
    let view: ServiceView = caller.ask(Request::GetService(id.to_string())).await?.try_into()?;
    Ok(StartedJob { job: view.service.spec.name.clone() })
}

pub(super) async fn suspend_cron(caller: Caller, name: String, _: NoInput) -> Result<(), Refusal> {
    change(&caller, Request::SuspendCron { name, suspended: true }).await
}

pub(super) async fn resume_cron(caller: Caller, name: String, _: NoInput) -> Result<(), Refusal> {
    change(&caller, Request::SuspendCron { name, suspended: false }).await
}
