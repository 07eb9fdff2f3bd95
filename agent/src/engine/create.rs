//! A container's declaration in the engine's terms, with what is always set: no new privileges (unless granted), a limit of processes,
//! capped logs, and no restarts by the engine itself, since the agent decides those.

use std::{
    collections::{BTreeMap, HashMap},
    path::Path,
    time::Duration,
};

use agent_core::engine::{
    ContainerRequest,
    labels::{CLUSTER, NODE},
};
use bollard::models::{
    ContainerCreateBody, DeviceMapping, EndpointSettings, HealthConfig, HostConfig, HostConfigLogConfig,
    Mount as DockerMount, MountBindOptions, MountType, MountVolumeOptions, MountVolumeOptionsDriverConfig,
    NetworkingConfig, PortBinding, PortMap, ResourcesUlimits, RestartPolicy, RestartPolicyNameEnum,
};

use super::view;
use crate::network::plan::engine_name;
use model::{
    policy::places::clean,
    service::{
        container::{ContainerSpec, Healthcheck, Mount, MountSource, PortSpec, Tmpfs},
        security::{Device, Security},
    },
};

/// Processes and threads where the spec says nothing: plenty for a Java server, an end to a fork bomb.
const DEFAULT_PIDS: i64 = 4_096;
/// Where a container has the volumes of which it may see only a subpath.
pub(super) const MASKED_VOLUMES: &str = "/.orch-volumes";
/// What engines before Docker 26 mask by default. A container's own list replaces theirs.
const MASKED: [&str; 11] = [
    "/proc/acpi",
    "/proc/asound",
    "/proc/kcore",
    "/proc/keys",
    "/proc/latency_stats",
    "/proc/sched_debug",
    "/proc/scsi",
    "/proc/timer_list",
    "/proc/timer_stats",
    "/sys/devices/virtual/powercap",
    "/sys/firmware",
];
/// The engine's word for the node's own namespace.
const HOST: &str = "host";

/// Translates. `files`: its secrets and configs, and its socket of the managers. `cpu_millis`: what the machine has; the engine refuses limits beyond it, which would bind nobody.
/// `isolated`: the engine's network for one that is in none of the cluster's.
pub(super) fn body(
    request: &ContainerRequest,
    files: Vec<DockerMount>,
    cpu_millis: u64,
    isolated: Option<String>,
) -> ContainerCreateBody {
    let spec = &request.spec;
    let network_mode = network_mode(request).or(isolated);
    let further = request.networks.iter().skip(1).map(engine_name);
    let networks: Vec<String> =
        network_mode.iter().cloned().chain(further).filter(|name| name != HOST).collect();
    let own =
        [(view::IMAGE.to_owned(), request.image.clone()), (view::NETWORKS.to_owned(), networks.join(","))];
    ContainerCreateBody {
        image: Some(request.image.clone()),
        hostname: request.hostname.clone(),
        env: Some(request.env.iter().map(|(key, value)| format!("{key}={value}")).collect()),
        labels: Some(request.labels.clone().into_iter().chain(own).collect()),
        entrypoint: some(&spec.command),
        cmd: some(&spec.args),
        user: spec.user.clone(),
        working_dir: spec.workdir.clone(),
        exposed_ports: some(&spec.ports.iter().map(port_key).collect::<Vec<_>>()),
        healthcheck: spec.healthcheck.as_ref().map(health),
        tty: Some(spec.runtime.tty),
        open_stdin: Some(spec.runtime.stdin),
        stop_signal: spec.stop_signal.clone(),
        stop_timeout: Some(whole_seconds(spec.stop_grace())),
        host_config: Some(HostConfig { network_mode, ..host(request, files, cpu_millis) }),
        networking_config: request.networks.first().map(|network| NetworkingConfig {
            endpoints_config: Some(HashMap::from([(engine_name(network), EndpointSettings::default())])),
        }),
        ..Default::default()
    }
}

/// Rounded up: half a second must not become a kill at once.
pub(super) fn whole_seconds(grace: Duration) -> i64 {
    i64::try_from(grace.as_millis().div_ceil(1_000)).unwrap_or(i64::MAX)
}

fn host(request: &ContainerRequest, files: Vec<DockerMount>, cpu_millis: u64) -> HostConfig {
    let inherited = &request.data.storage.volumes;
    let declared = request.spec.mounts.iter().filter(|it| !inherited.contains_key(&clean(&it.target)));
    let inherited = inherited.iter().map(|(target, name)| DockerMount {
        typ: Some(MountType::VOLUME),
        source: Some(name.clone()),
        target: Some(target.clone()),
        read_only: request.spec.mount_at(target).map(|mount| mount.read_only),
        ..Default::default()
    });
    let mounts: Vec<_> =
        declared.filter_map(|it| mount(it, &request.labels)).chain(inherited).chain(files).collect();
    let spec = &request.spec;
    let (resources, runtime) = (&spec.resources, &spec.runtime);
    let security = &spec.security;
    let memory = limit(resources.memory_limit);
    let pids = i64::from(resources.pids_limit);
    HostConfig {
        memory,
        // The same number: no swap beside it, so the limit is the limit.
        memory_swap: memory,
        nano_cpus: limit(nano_cpus(resources.cpu_limit_millis, cpu_millis)),
        cpuset_cpus: Some(runtime.cpuset.clone()).filter(|cores| !cores.is_empty()),
        masked_paths: spec
            .mounts
            .iter()
            .any(|it| it.target.starts_with(MASKED_VOLUMES))
            .then(|| MASKED.into_iter().chain([MASKED_VOLUMES]).map(str::to_owned).collect()),
        pids_limit: Some(if pids == 0 { DEFAULT_PIDS } else { pids }),
        ulimits: some(&spec.ulimits.iter().map(ulimit).collect::<Vec<_>>()),
        init: Some(spec.init),
        readonly_rootfs: Some(spec.read_only),
        mounts: some(&mounts),
        tmpfs: Some(request.spec.mounts.iter().filter_map(tmpfs).collect()),
        port_bindings: Some(port_bindings(&spec.ports)),
        dns: some(&name_servers(request)),
        dns_search: some(&runtime.dns_search),
        dns_options: some(&runtime.dns_options),
        extra_hosts: some(&runtime.hosts.iter().map(|(name, to)| format!("{name}:{to}")).collect::<Vec<_>>()),
        group_add: some(&runtime.groups),
        sysctls: (!runtime.sysctls.is_empty()).then(|| runtime.sysctls.clone().into_iter().collect()),
        shm_size: limit(runtime.shm_size),
        oom_score_adj: limit(runtime.oom_score_adj),
        privileged: Some(security.privileged),
        cap_add: some(&security.cap_add),
        cap_drop: some(&security.cap_drop),
        devices: some(&security.devices.iter().map(device).collect::<Vec<_>>()),
        pid_mode: security.pid_host.then(|| HOST.to_owned()),
        ipc_mode: security.ipc_host.then(|| HOST.to_owned()),
        security_opt: Some(security_opt(security)),
        restart_policy: Some(RestartPolicy { name: Some(RestartPolicyNameEnum::NO), ..Default::default() }),
        log_config: Some(log_config(spec)),
        ..Default::default()
    }
}

/// In networks the node's own server answers, and asks the container's for what it does not know.
fn name_servers(request: &ContainerRequest) -> Vec<String> {
    if request.networks.is_empty() {
        return request.spec.runtime.dns.iter().map(ToString::to_string).collect();
    }
    request.networks.iter().map(|network| network.gateway().to_string()).collect()
}

/// Files of the node are capped, whichever driver writes them.
fn log_config(spec: &ContainerSpec) -> HostConfigLogConfig {
    let driver = spec.runtime.log_driver.as_ref();
    let name = driver.map_or("json-file", |driver| driver.name.as_str());
    let mut options: HashMap<String, String> = match name {
        "json-file" | "local" => HashMap::from([
            ("max-size".to_owned(), spec.log.max_size.to_string()),
            ("max-file".to_owned(), spec.log.max_files.max(1).to_string()),
        ]),
        _ => HashMap::new(),
    };
    options.extend(driver.into_iter().flat_map(|driver| driver.options.clone()));
    if name == "local" && options.get("max-file").is_some_and(|files| files == "1") {
        // It compresses rotated files unless it is told not to, and refuses to start without any.
        options.entry("compress".to_owned()).or_insert_with(|| "false".to_owned());
    }
    HostConfigLogConfig { typ: Some(name.to_owned()), config: Some(options) }
}

fn network_mode(request: &ContainerRequest) -> Option<String> {
    if request.spec.security.network_host {
        return Some(HOST.to_owned());
    }
    request.networks.first().map(engine_name)
}

/// The engine's profiles of seccomp and AppArmor are what it takes when nothing is said.
fn security_opt(security: &Security) -> Vec<String> {
    let options = [
        (!security.new_privileges, "no-new-privileges"),
        // An engine may be configured to forbid them where nothing is said.
        (security.new_privileges, "no-new-privileges=false"),
        (security.seccomp_unconfined, "seccomp=unconfined"),
        (security.apparmor_unconfined, "apparmor=unconfined"),
    ];
    options.into_iter().filter(|(set, _)| *set).map(|(_, option)| option.to_owned()).collect()
}

fn device(device: &Device) -> DeviceMapping {
    DeviceMapping {
        path_on_host: Some(device.host.clone()),
        path_in_container: Some(device.target().to_owned()),
        cgroup_permissions: Some(device.permissions().to_owned()),
    }
}

/// Whether the engine says that it does without a bound that every container has.
pub(super) fn is_security(warning: &str) -> bool {
    warning.to_ascii_lowercase().contains("pids limit")
}

fn nano_cpus(limit_millis: u64, machine_millis: u64) -> u64 {
    let most = if machine_millis == 0 { u64::MAX } else { machine_millis };
    limit_millis.min(most).saturating_mul(1_000_000)
}

fn limit(value: u64) -> Option<i64> {
    (value > 0).then(|| i64::try_from(value).unwrap_or(i64::MAX))
}

/// Empty means the image's own.
fn some<T: Clone>(items: &[T]) -> Option<Vec<T>> {
    (!items.is_empty()).then(|| items.to_vec())
}

fn ulimit(ulimit: &model::service::container::Ulimit) -> ResourcesUlimits {
    ResourcesUlimits { name: Some(ulimit.name.clone()), soft: Some(ulimit.soft), hard: Some(ulimit.hard) }
}

/// Who made a volume is on it, so that whoever removes the cluster finds it. The engine heeds that only when it makes the
/// volume: one that was there before stays whose it was.
pub(super) fn made_by(labels: &BTreeMap<String, String>) -> MountVolumeOptions {
    let ours = labels.iter().filter(|(key, _)| [CLUSTER, NODE].contains(&key.as_str()));
    MountVolumeOptions {
        labels: Some(ours.map(|(key, value)| (key.clone(), value.clone())).collect()),
        ..Default::default()
    }
}

/// What is in memory, by its place: the only form in which every engine takes all of its options.
fn tmpfs(mount: &Mount) -> Option<(String, String)> {
    let MountSource::Tmpfs(Tmpfs { size, mode, exec, uid, gid }) = &mount.source else { return None };
    let options = [
        Some(if mount.read_only { "ro" } else { "rw" }.to_owned()),
        exec.then(|| "exec".to_owned()),
        (*size > 0).then(|| format!("size={size}")),
        (*mode > 0).then(|| format!("mode={mode:o}")),
        uid.map(|uid| format!("uid={uid}")),
        gid.map(|gid| format!("gid={gid}")),
    ];
    Some((mount.target.clone(), options.into_iter().flatten().collect::<Vec<_>>().join(",")))
}

/// `None`: it comes with the files, or is in memory.
fn mount(mount: &Mount, labels: &BTreeMap<String, String>) -> Option<DockerMount> {
    let common = DockerMount {
        target: Some(mount.target.clone()),
        read_only: Some(mount.read_only),
        ..Default::default()
    };
    let subpath = Some(mount.subpath.clone()).filter(|path| !path.is_empty());
    Some(match &mount.source {
        MountSource::DockerApi | MountSource::Tmpfs(_) => return None,
        // A bind of this kind, unlike `-v`, fails when its source does not exist, instead of making an empty one.
        MountSource::Bind(path) => {
            let propagation =
                mount.propagation.to_string().parse().ok().filter(|_| !mount.propagation.is_private());
            let bind_options =
                propagation.map(|mode| MountBindOptions { propagation: Some(mode), ..Default::default() });
            DockerMount { typ: Some(MountType::BIND), source: Some(path.clone()), bind_options, ..common }
        }
        MountSource::Volume(name) => DockerMount {
            typ: Some(MountType::VOLUME),
            source: Some(name.clone()),
            volume_options: Some(MountVolumeOptions { subpath, ..made_by(labels) }),
            ..common
        },
        MountSource::Anonymous => {
            DockerMount { typ: Some(MountType::VOLUME), volume_options: Some(made_by(labels)), ..common }
        }
        MountSource::Remote { name, driver, options } => DockerMount {
            typ: Some(MountType::VOLUME),
            source: Some(name.clone()),
            volume_options: Some(MountVolumeOptions {
                driver_config: Some(MountVolumeOptionsDriverConfig {
                    name: Some(driver.clone()),
                    options: Some(options.clone().into_iter().collect()),
                }),
                subpath,
                ..made_by(labels)
            }),
            ..common
        },
    })
}

/// A secret or config, which the container only reads.
pub(super) fn file(source: &Path, target: String) -> DockerMount {
    DockerMount {
        typ: Some(MountType::BIND),
        source: Some(source.to_string_lossy().into_owned()),
        target: Some(target),
        read_only: Some(true),
        ..Default::default()
    }
}

fn port_key(port: &PortSpec) -> String {
    format!("{}/{}", port.target, port.protocol)
}

fn port_bindings(ports: &[PortSpec]) -> PortMap {
    let mut bindings = PortMap::new();
    for port in ports {
        let host_port = (port.published > 0).then(|| port.published.to_string());
        let binding = PortBinding {
            host_ip: port.address.map(|address| address.to_string()),
            host_port: Some(host_port.unwrap_or_default()),
        };
        bindings.entry(port_key(port)).or_default().get_or_insert_default().push(binding);
    }
    bindings
}

fn health(check: &Healthcheck) -> HealthConfig {
    let nanos = |duration: Duration| i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX);
    HealthConfig {
        test: Some(check.test.clone()),
        interval: Some(nanos(check.interval)),
        timeout: Some(nanos(check.timeout)),
        start_period: Some(nanos(check.start_period)),
        retries: Some(i64::from(check.retries)),
        start_interval: (!check.start_interval.is_zero()).then(|| nanos(check.start_interval)),
    }
}
