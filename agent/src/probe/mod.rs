//! Asks containers what their probes ask: over the node's own way to them, or by a program inside.
//!
//! Each question is work of its own with a limit; what it found is one short line. Nothing is decided here.

mod exec;
mod grpc;
mod http;

use std::{
    net::SocketAddrV4,
    time::{Duration, SystemTime},
};

use agent_core::{engine::EngineCall, probes::ProbeRequest};
use futures_util::future::try_join_all;
use model::service::probe::{Check, program_of};
use tokio::{net::TcpStream, time::timeout};

use crate::{
    engine::{Engine, lacks_containerd},
    network::dial,
};

/// The least time that an engine has to show that it answers.
const ENGINE_ANSWERS: Duration = Duration::from_secs(1);

/// Asks; an error says in words that the container did not answer in time, or not as the check
/// wants. `None`: the question goes through the engine, and that does not answer, or is copying
/// files of the container; or a backup has paused the container meanwhile.
pub async fn ask(engine: Engine, request: ProbeRequest) -> Option<Result<(), String>> {
    let limit = request.timeout;
    let is_held_up = || matches!(request.check, Check::Exec(_)) && engine.is_copying(&request.container);
    if is_held_up() {
        // A warm-up would ask again at once.
        tokio::time::sleep(limit).await;
        return None;
    }
    let began = SystemTime::now();
    let answers = (0..request.parallel).map(|_| answer(&engine, &request));
    let answers = timeout(limit, try_join_all(answers)).await;
    if !matches!(answers, Ok(Ok(_))) && engine.was_paused_for_backup(&request.container, began) {
        // A warm-up would ask again at once.
        tokio::time::sleep(limit.min(ENGINE_ANSWERS)).await;
        return None;
    }
    // Containers serve on while their engine hangs; else all of them would fail at once.
    if matches!(request.check, Check::Exec(_)) {
        let limit = limit.max(ENGINE_ANSWERS);
        match &answers {
            Ok(Ok(_)) => {}
            Ok(Err(why)) if lacks_containerd(why) => return None,
            Ok(Err(_)) => drop(timeout(limit, engine.call(EngineCall::Ping)).await.ok()?.ok()?),
            Err(_elapsed) if is_held_up() => return None,
            Err(_elapsed) => timeout(limit, engine.ping_runtime()).await.ok()?.ok()?,
        }
    }
    let late = || Err(format!("{}: no answer within {limit:?}", name(&request.check)));
    Some(answers.map_or_else(|_elapsed| late(), |answers| answers.map(drop)))
}

async fn answer(engine: &Engine, request: &ProbeRequest) -> Result<(), String> {
    let at = |port| request.address.map(|address| SocketAddrV4::new(address, port));
    let nowhere = || format!("{}: the container has no address that this node reaches", name(&request.check));
    let answer = match &request.check {
        Check::Http(check) => http::ask(at(check.port).ok_or_else(nowhere)?, check).await,
        Check::Tcp(port) => connect(at(*port).ok_or_else(nowhere)?).await.map(drop),
        Check::Grpc(check) => grpc::ask(at(check.port).ok_or_else(nowhere)?, &check.service).await,
        Check::Exec(command) => exec::ask(engine, &request.container, command).await,
    };
    answer.map_err(|why| format!("{}: {why}", name(&request.check)))
}

async fn connect(address: SocketAddrV4) -> Result<TcpStream, String> {
    dial::connect(address).await.map_err(|error| match error.kind() {
        std::io::ErrorKind::ConnectionRefused => "connection refused".to_owned(),
        _ => error.to_string(),
    })
}

/// What was asked, in few words.
fn name(check: &Check) -> String {
    match check {
        Check::Http(check) => {
            let method = if check.method.is_empty() { "GET" } else { &check.method };
            format!("{method} :{}{}", check.port, http::path(check))
        }
        Check::Tcp(port) => format!("TCP :{port}"),
        Check::Grpc(check) if check.service.is_empty() => format!("gRPC :{}", check.port),
        Check::Grpc(check) => format!("gRPC :{} {}", check.port, check.service),
        Check::Exec(command) => program_of(command).to_owned(),
    }
}
