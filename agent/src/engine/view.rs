//! A container as the engine describes it, as a [`ContainerView`].

use std::{collections::HashMap, net::Ipv4Addr, time::Duration};

use agent_core::engine::{CheckResult, ContainerStatus, ContainerView, MAX_CHECK_OUTPUT, labels::Labels};
use bollard::models::{
    ContainerInspectResponse, ContainerState, ContainerStateStatusEnum as Status, ContainerSummary,
    ContainerSummaryStateEnum as Listed, EndpointSettings, HealthStatusEnum, HealthcheckResult, MountPoint,
    PortMap,
};
use model::{
    message,
    policy::places::clean,
    printable::on_one_line,
    service::{
        container::Protocol,
        storage::Storage,
        task::{BoundPort, Exit, Health},
    },
    status::Message,
};
use time::{OffsetDateTime, format_description::well_known::Rfc3339};

use super::error::lacks_containerd;

/// The label with the image's name as it was given when the container was created.
pub(super) const IMAGE: &str = "orch.image";
/// The label with the engine's names of the networks that the container was put into, with commas.
pub(super) const NETWORKS: &str = "orch.networks";

/// Translates; `None` when it is not one of ours.
pub(super) fn view(inspected: ContainerInspectResponse, now: OffsetDateTime) -> Option<ContainerView> {
    let config = inspected.config?;
    let all = config.labels?;
    let labels = labels(&all, config.image.as_ref())?;
    let settings = inspected.network_settings.unwrap_or_default();
    let (ports, networks) = (settings.ports.unwrap_or_default(), settings.networks.unwrap_or_default());
    let mut status = status(inspected.state.unwrap_or_default(), now);
    let mut declared = all.get(NETWORKS).into_iter().flat_map(|names| names.split_terminator(','));
    if let ContainerStatus::Running { health, check, .. } = &mut status
        && let Some(name) = declared.find(|name| !networks.contains_key(*name))
    {
        (*health, *check) = (Health::Unhealthy, CheckResult::Disconnected(name.to_string()));
    }
    Some(ContainerView {
        id: inspected.id?,
        labels,
        status,
        image: inspected.image.unwrap_or_default(),
        ports: bound(&ports),
        addresses: addresses(networks),
        storage: anonymous_volumes(inspected.mounts.unwrap_or_default()),
        cause: None,
        unseen_stop: None,
    })
}

/// What a list tells of a container of ours that does not run. One that never ran has failed.
pub(super) fn of_ended(listed: ContainerSummary) -> Option<ContainerView> {
    listed.state.filter(|state| matches!(state, Listed::EXITED | Listed::CREATED))?;
    // As in "Exited (137) 2 hours ago".
    let code = listed.status.as_ref().and_then(|status| status.split(['(', ')']).nth(1)?.parse().ok());
    let exit = Exit { code: code.unwrap_or(-1), oom: false, message: Message::NONE };
    of_listed(listed, ContainerStatus::Ended { exit, ran: Duration::ZERO })
}

/// What a list tells of a container of ours, with this status.
pub(super) fn of_listed(listed: ContainerSummary, status: ContainerStatus) -> Option<ContainerView> {
    Some(ContainerView {
        id: listed.id?,
        // A list names the image by its id once the tag has moved, so no copy can be told.
        labels: labels(&listed.labels?, None)?,
        status,
        image: listed.image_id.unwrap_or_default(),
        ports: Vec::new(),
        addresses: Default::default(),
        storage: anonymous_volumes(listed.mounts.unwrap_or_default()),
        cause: None,
        unseen_stop: None,
    })
}

/// Whose a container is that was created from the image of this name; `None`: no agent's.
///
/// `docker commit` puts all labels into its image, and so into what somebody runs from that. Such a
/// copy has another image than its label says. Containers of 0.2 lack that label.
pub(super) fn labels(labels: &HashMap<String, String>, image: Option<&String>) -> Option<Labels> {
    let is_copy = labels.get(IMAGE).zip(image).is_some_and(|(own, image)| own != image);
    Labels::parse(|key| labels.get(key).map(String::as_str)).filter(|_| !is_copy)
}

fn status(state: ContainerState, now: OffsetDateTime) -> ContainerStatus {
    let started = state.started_at.as_deref().and_then(moment);
    let finished = state.finished_at.as_deref().and_then(moment);
    match state.status.unwrap_or(Status::EMPTY) {
        status @ (Status::RUNNING | Status::PAUSED | Status::RESTARTING) => {
            let checks = state.health.unwrap_or_default();
            let (health, check) = match (status, health(checks.status)) {
                (Status::PAUSED, _) => (Health::Unready, "it is paused (docker pause)".to_owned()),
                // So it stays after a pause until the next check, with no failure counted: what it
                // was before holds (tests/upstream/docker-pause-makes-unhealthy.sh).
                (_, Health::Unhealthy) if checks.failing_streak == Some(0) => {
                    let has_passed = checks.log.iter().flatten().any(|check| check.exit_code == Some(0));
                    (if has_passed { Health::Healthy } else { Health::Starting }, String::new())
                }
                // Not healthy: no event would tell of a check that fails afterwards.
                (_, Health::Unhealthy) if checks.log.iter().flatten().last().is_some_and(was_not_run) => (
                    Health::Unready,
                    "its engine cannot run its health check: containerd does not answer".to_owned(),
                ),
                (_, health) => (health, failed_check(&checks)),
            };
            let running_for = started.map_or(Duration::ZERO, |started| between(started, now));
            ContainerStatus::Running { health, check: CheckResult::Output(check), running_for }
        }
        Status::CREATED => ContainerStatus::Created,
        // Its code is 0, by which a job would have completed.
        Status::DEAD | Status::REMOVING if started.is_none() => {
            let message = message!(RemovedBeforeStart);
            ContainerStatus::Ended { exit: Exit { code: -1, oom: false, message }, ran: Duration::ZERO }
        }
        Status::EXITED
        | Status::DEAD
        | Status::REMOVING
        | Status::STOPPING
        | Status::STOPPED
        | Status::EMPTY => ContainerStatus::Ended {
            exit: Exit {
                code: state.exit_code.unwrap_or_default(),
                oom: state.oom_killed.unwrap_or_default(),
                message: Message::NONE,
            },
            ran: started
                .zip(finished)
                .map_or(Duration::ZERO, |(started, finished)| between(started, finished)),
        },
    }
}

pub(super) fn health(status: Option<HealthStatusEnum>) -> Health {
    match status {
        None | Some(HealthStatusEnum::EMPTY | HealthStatusEnum::NONE) => Health::None,
        Some(HealthStatusEnum::STARTING) => Health::Starting,
        Some(HealthStatusEnum::HEALTHY) => Health::Healthy,
        Some(HealthStatusEnum::UNHEALTHY) => Health::Unhealthy,
    }
}

fn was_not_run(check: &HealthcheckResult) -> bool {
    check.exit_code == Some(-1) && check.output.as_deref().is_some_and(lacks_containerd)
}

/// What the newest check said, where the container is unhealthy.
fn failed_check(state: &bollard::models::Health) -> String {
    let newest = state.log.as_ref().and_then(|log| log.last());
    match newest.filter(|_| state.status == Some(HealthStatusEnum::UNHEALTHY)) {
        Some(result) => line(result.output.as_deref().unwrap_or_default())
            .unwrap_or_else(|| format!("the check ended with code {}", result.exit_code.unwrap_or_default())),
        None => String::new(),
    }
}

/// The last line that says something, without control characters; of a long one the end, where causes are named.
pub(super) fn line(output: &str) -> Option<String> {
    let last = output.lines().rev().find(|line| !line.trim().is_empty())?;
    let mut clean = on_one_line(last.trim());
    if clean.len() > MAX_CHECK_OUTPUT {
        let from = clean.ceil_char_boundary(clean.len() - MAX_CHECK_OUTPUT + '…'.len_utf8());
        clean.replace_range(..from, "…");
    }
    Some(clean)
}

/// The engine writes year 1 for "never".
pub(super) fn moment(text: &str) -> Option<OffsetDateTime> {
    OffsetDateTime::parse(text, &Rfc3339).ok().filter(|moment| moment.year() > 1)
}

/// The span between two readings of a wall clock; zero when it was set back between them.
fn between(earlier: OffsetDateTime, later: OffsetDateTime) -> Duration {
    (later - earlier).try_into().unwrap_or_default()
}

/// By the engine's names of the networks, sorted; a container that does not run has none.
fn addresses(networks: HashMap<String, EndpointSettings>) -> Vec<(String, Ipv4Addr)> {
    let known =
        |(name, settings): (String, EndpointSettings)| Some((name, settings.ip_address?.parse().ok()?));
    let mut addresses: Vec<_> = networks.into_iter().filter_map(known).collect();
    addresses.sort();
    addresses
}

/// The volumes that the engine has named, with 64 hexadecimal digits.
fn anonymous_volumes(mounts: Vec<MountPoint>) -> Box<Storage> {
    let is_anonymous = |name: &String| name.len() == 64 && name.bytes().all(|byte| byte.is_ascii_hexdigit());
    let volume = |mount: MountPoint| Some((clean(&mount.destination?), mount.name.filter(is_anonymous)?));
    Box::new(Storage { volumes: mounts.into_iter().filter_map(volume).collect(), ..Storage::default() })
}

/// The engine lists a port once per address family.
fn bound(ports: &PortMap) -> Vec<BoundPort> {
    let mut bound: Vec<BoundPort> = ports
        .iter()
        .flat_map(|(port, bindings)| bindings.iter().flatten().map(move |b| (port, b)))
        .filter_map(|(port, binding)| {
            let (target, protocol) = port.split_once('/')?;
            let protocol = if protocol == "udp" { Protocol::Udp } else { Protocol::Tcp };
            let published = binding.host_port.as_ref()?.parse().ok()?;
            Some(BoundPort { target: target.parse().ok()?, published, protocol })
        })
        .collect();
    bound.sort();
    bound.dedup();
    bound
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_volumes_that_the_engine_has_named_are_anonymous() {
        let mount = |name: Option<String>, place: &str| MountPoint {
            name,
            destination: Some(place.into()),
            ..MountPoint::default()
        };
        let mounts =
            vec![mount(Some("db".into()), "/db"), mount(Some("0a".repeat(32)), "/own"), mount(None, "/bind")];
        assert_eq!(anonymous_volumes(mounts).volumes, [("/own".to_owned(), "0a".repeat(32))].into());
    }

    #[test]
    fn one_that_is_removed_before_it_ran_has_failed() {
        let state =
            serde_json::json!({ "Status": "removing", "ExitCode": 0, "StartedAt": "0001-01-01T00:00:00Z" });
        let found = status(serde_json::from_value(state).unwrap(), OffsetDateTime::UNIX_EPOCH);
        assert!(matches!(found, ContainerStatus::Ended { exit: Exit { code: -1, .. }, .. }), "{found:?}");
    }

    #[test]
    fn a_pause_makes_unready_and_leaves_the_last_verdict() {
        let health = |state: &str, streak: u32, last: i64| {
            let checks = serde_json::json!({ "Status": "unhealthy", "FailingStreak": streak, "Log": [{ "ExitCode": last }] });
            let state = serde_json::from_value(serde_json::json!({ "Status": state, "Health": checks }));
            let found = status(state.unwrap(), OffsetDateTime::UNIX_EPOCH);
            let ContainerStatus::Running { health, .. } = found else { panic!("{found:?}") };
            health
        };
        assert_eq!(health("paused", 0, 0), Health::Unready);
        assert_eq!(health("running", 0, 0), Health::Healthy);
        assert_eq!(health("running", 0, 1), Health::Starting);
        assert_eq!(health("running", 3, 1), Health::Unhealthy);
    }

    #[test]
    fn a_check_that_the_engine_could_not_run_makes_unready() {
        let health = |code: i64, output: &str| {
            let log = serde_json::json!([{ "ExitCode": code, "Output": output }]);
            let checks = serde_json::json!({ "Status": "unhealthy", "FailingStreak": 3, "Log": log });
            let state = serde_json::from_value(serde_json::json!({ "Status": "running", "Health": checks }));
            let found = status(state.unwrap(), OffsetDateTime::UNIX_EPOCH);
            let ContainerStatus::Running { health, .. } = found else { panic!("{found:?}") };
            health
        };
        let away =
            "transport: Error while dialing: dial unix /run/containerd/containerd.sock: connection refused";
        assert_eq!(health(-1, away), Health::Unready);
        assert_eq!(health(1, away), Health::Unhealthy);
        assert_eq!(health(-1, "Health check exceeded timeout (30s)"), Health::Unhealthy);
    }

    #[test]
    fn a_failed_check_is_told_by_its_last_line_and_never_by_a_page() {
        assert_eq!(line("trying\n  no such file\u{7}\n\n").as_deref(), Some("no such file"));
        assert_eq!(line("\u{1b}[31mno such file\u{1b}[0m").as_deref(), Some("no such file"));
        assert_eq!(line(" \n"), None);
        let long = format!("{}: the cause", "ä".repeat(1_000));
        let told = line(&long).unwrap();
        assert!(
            told.len() <= MAX_CHECK_OUTPUT && told.starts_with('…') && told.ends_with("the cause"),
            "{told}"
        );
    }
}
