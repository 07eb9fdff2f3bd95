//! What clients ask before anything else, and what only single engines could answer.

use std::sync::Arc;

use axum::{
    Json, Router,
    response::IntoResponse,
    routing::{any, get},
};
use model::{request::ClusterStatus, time::ClusterTime};
use serde_json::{Value, json};

use super::{
    Answered, Refusal, VERSIONS,
    nodes::{self, Machine},
    time,
};
use crate::{grpc::control::Control, http::Caller};

/// Ended tasks that are shown of each slot, about.
const HISTORY: u64 = 5;

/// What clients warn of where an engine lacks it. Nodes without it are told so by their agents.
const ABILITIES: [&str; 11] = [
    "BridgeNfIp6tables",
    "BridgeNfIptables",
    "CPUSet",
    "CPUShares",
    "CpuCfsPeriod",
    "CpuCfsQuota",
    "IPv4Forwarding",
    "MemoryLimit",
    "OomKillDisable",
    "PidsLimit",
    "SwapLimit",
];

/// Answers everybody: a client chooses its version by the headers.
pub async fn ping() -> impl IntoResponse {
    let version = version_text(*VERSIONS.end());
    let headers = [("Api-Version", version), ("Ostype", "linux".into()), ("Swarm", "active/manager".into())];
    (headers, "OK")
}

/// `GET /version`
pub async fn version(caller: Caller) -> Answered {
    // Whoever may not even ask this is told so here, and not by an empty answer to the next question.
    nodes::all(&caller).await?;
    let [first, last] = [VERSIONS.start(), VERSIONS.end()].map(|minor| version_text(*minor));
    Ok(Json(json!({
        "Platform": { "Name": "Orch" },
        "Version": crate::VERSION,
        "ApiVersion": last,
        "MinAPIVersion": first,
        "Os": "linux",
        "Arch": architecture(),
        "GitCommit": "",
        "GoVersion": "",
        "BuildTime": "",
        "KernelVersion": "",
        "Components": [{
            "Name": "Engine",
            "Version": crate::VERSION,
            "Details": {
                "ApiVersion": last,
                "MinAPIVersion": first,
                "Os": "linux",
                "Arch": architecture(),
                "GitCommit": "",
                "GoVersion": "",
                "BuildTime": "",
                "Experimental": "false",
            },
        }],
    })))
}

/// `GET /info`
pub async fn info(caller: Caller) -> Answered {
    let (machines, status) = nodes::all(&caller).await?;
    let own = nodes::own(&machines, &status);
    let node = own.and_then(|machine| machine.node.as_ref());
    let facts = node.map(|node| node.facts.clone()).unwrap_or_default();
    let managers: Vec<Value> = status
        .members
        .iter()
        .map(|manager| {
            let of = |machine: &&Machine| {
                machine.manager.as_ref().is_some_and(|known| known.member.id == manager.member.id)
            };
            json!({ "NodeID": machines.iter().find(of).map(Machine::id), "Addr": manager.member.address })
        })
        .collect();
    let mut shown = json!({
        "ID": status.cluster,
        "Name": own.map(Machine::name),
        "ServerVersion": crate::VERSION,
        "OperatingSystem": "Orch",
        "OSType": "linux",
        "Architecture": if facts.arch.is_empty() { std::env::consts::ARCH } else { &facts.arch },
        "KernelVersion": facts.kernel,
        "NCPU": facts.cpu_millis / 1_000,
        "MemTotal": facts.memory,
        "Driver": "none",
        "LoggingDriver": "json-file",
        "CgroupDriver": "none",
        "Containers": status.tasks_running.0,
        "ContainersRunning": status.tasks_running.0,
        "ContainersPaused": 0,
        "ContainersStopped": 0,
        "Images": 0,
        "Labels": [],
        "Plugins": { "Volume": [], "Network": ["overlay"], "Authorization": null, "Log": [] },
        "RegistryConfig": { "InsecureRegistryCIDRs": [], "IndexConfigs": {}, "Mirrors": [] },
        "SecurityOptions": [],
        "Warnings": null,
        "SystemTime": time(status.time),
        "Swarm": {
            "NodeID": own.map(Machine::id),
            "NodeAddr": own.map(Machine::address),
            "LocalNodeState": "active",
            "ControlAvailable": true,
            "Error": "",
            "RemoteManagers": managers,
            "Nodes": machines.len(),
            "Managers": status.members.len(),
            "Cluster": cluster(&status),
        },
    });
    for ability in ABILITIES {
        shown[ability] = json!(true);
    }
    Ok(Json(shown))
}

/// `GET /swarm`
pub async fn swarm(caller: Caller) -> Answered {
    let (_, status) = nodes::all(&caller).await?;
    let mut shown = cluster(&status);
    // Ours are made one by one: orchctl token create.
    shown["JoinTokens"] = json!({ "Worker": "", "Manager": "" });
    Ok(Json(shown))
}

fn cluster(status: &ClusterStatus) -> Value {
    let founded = status.members.iter().map(|manager| manager.member.joined).min().unwrap_or(ClusterTime(0));
    json!({
        "ID": status.cluster,
        "Version": { "Index": status.applied },
        "CreatedAt": time(founded),
        "UpdatedAt": time(founded),
        "Spec": {
            "Name": "default",
            "Labels": {},
            "Orchestration": { "TaskHistoryRetentionLimit": HISTORY },
            "Raft": {
                "SnapshotInterval": 10_000, "KeepOldSnapshots": 0, "LogEntriesForSlowFollowers": 500,
                "ElectionTick": 10, "HeartbeatTick": 1,
            },
            "Dispatcher": { "HeartbeatPeriod": 5_000_000_000_u64 },
            "CAConfig": { "NodeCertExpiry": 7_776_000_000_000_000_u64 },
            "TaskDefaults": {},
            "EncryptionConfig": { "AutoLockManagers": false },
        },
        "TLSInfo": {},
        "RootRotationInProgress": false,
        "DataPathPort": 4789,
        "DefaultAddrPool": [status.settings.pool.to_string()],
        "SubnetSize": 16,
    })
}

/// What belongs to one engine, and what it takes to make a Swarm. Lists are empty, so that dashboards can draw their pages.
pub fn of_engines() -> Router<Arc<Control>> {
    let empty = || get(async || Json(json!([])));
    let mut routes = Router::new()
        .route("/containers/json", empty())
        .route("/images/json", empty())
        .route("/plugins", empty())
        .route("/volumes", get(async || Json(json!({ "Volumes": [], "Warnings": null }))))
        .route("/system/df", get(async || Json(json!({ "LayersSize": 0, "Images": [], "Containers": [], "Volumes": [], "BuildCache": [] }))));
    for kind in ["containers", "images", "volumes", "exec", "build", "commit", "plugins", "session"] {
        routes = routes.route(&format!("/{kind}/{{*rest}}"), any(async move || not_here(kind)));
    }
    routes
}

/// Says what to use instead.
pub fn not_here(kind: &str) -> Refusal {
    let instead = match kind {
        "swarm" => {
            "managers and nodes join with orch-manager join and orch-agent join, and tokens come from orchctl token create"
        }
        // Terraform waits for the containers of a service that it has removed, and goes on only
        // after the words "no such container".
        "exec" | "containers" => {
            "containers belong to the nodes' engines, so there is no such container here; \
             orchctl run starts one, and orchctl ps and logs show those of the cluster"
        }
        "images" | "build" | "commit" => "images are built and pushed elsewhere, and nodes pull them",
        "volumes" => "volumes belong to the nodes' engines; see orchctl volume",
        _ => "it belongs to single engines",
    };
    // `docker inspect NAME` asks for a container first, and goes on to services, tasks and the rest
    // after the words "not supported". With a 404 older clients would drop the advice.
    Refusal::unknown_here(format!("not supported, since managers are no Docker Engine: {instead}"))
}

fn version_text(minor: u32) -> String {
    format!("1.{minor}")
}

/// As Go names it.
fn architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_container_is_refused_in_words_that_terraform_takes_for_gone() {
        assert!(not_here("containers").message.contains("no such container"));
    }

    #[test]
    fn what_only_engines_have_is_refused_in_words_that_docker_inspect_passes_over() {
        for kind in ["containers", "images", "volumes", "plugins"] {
            assert!(not_here(kind).message.contains("not supported"), "{kind}");
        }
    }
}
